//! A program that uses what the crate `majorityd_client` added for version 1.1, with the same types. It must
//! compile, and run. The programs for earlier versions have the rest.

use majorityd_client::proto::v1;
use majorityd_client::tonic::Status;
use majorityd_client::{
    CALL_TIMEOUT, Client, Daemons, FINAL_HEADER, KeyRequest, KeyStub, REPEAT_HEADER, to_proto,
};

/// Runs the program with the daemon at `http://HOST:PORT`.
pub async fn run(endpoint: &str) {
    assert_eq!([REPEAT_HEADER, FINAL_HEADER], ["majorityd-repeat", "majorityd-final"]);
    let client = Client::new([endpoint]).unwrap();
    use_keys(&client).await.unwrap();
    use_requests(&client).await.unwrap();
}

async fn use_keys(client: &Client) -> Result<(), Status> {
    let version: u64 = client.set("visits", "40").await?;
    let found: Option<v1::KeyValue> = client.get("visits").await?;
    assert_eq!(found.map(|found| found.version), Some(version));
    assert_eq!(client.increment("visits", 2_i64).await?, 42_i64);
    assert!(client.delete("visits").await?);
    assert_eq!(client.get("visits").await?, None);
    Ok(())
}

async fn write<R: KeyRequest>(client: &Client, message: R) -> Result<R::Response, Status> {
    client.write(message).await
}

async fn use_requests(client: &Client) -> Result<(), Status> {
    let key = || "jobs".to_owned();
    let content = Some(v1::set_request::Content::Text("1".into()));
    let _: v1::SetResponse =
        write(client, v1::SetRequest { key: key(), content, ..Default::default() }).await?;
    assert_eq!(write(client, v1::IncrementRequest { key: key(), ..Default::default() }).await?.number, 2);
    let ttl = Some(to_proto(std::time::Duration::from_secs(600)));
    assert!(write(client, v1::TouchRequest { key: key(), ttl, ..Default::default() }).await?.found);

    let mut daemons = client.daemons();
    let delete = v1::DeleteRequest { key: key(), ..Default::default() };
    assert!(daemons.write(delete.clone()).await?.deleted);
    let call = |mut keys: KeyStub, request| async move { keys.delete(request).await };
    let (answer, doubt) = daemons.ask_with_doubt(Daemons::keys, delete, CALL_TIMEOUT, call).await;
    assert!(!answer?.deleted && !doubt.exists());
    Ok(())
}
