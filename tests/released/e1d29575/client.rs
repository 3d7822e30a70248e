//! A program that uses what the crate `majorityd_client` added for version 1.0, with the same types. It must
//! compile, and run. The programs for earlier versions have the rest.

use std::path::Path;
use std::time::Duration;

use majorityd_client::proto::v1;
use majorityd_client::{
    Client, ClientError, LeaseState, RECOVERY_HEADER, Refused, Security, Settlement, TlsFiles, Verdict,
    WorkContext, WorkEvent, WorkOptions, WorkerBuilder, consumer_name, recovery_id, text,
};
use tonic::Status;

/// Runs the program with the daemon at `http://HOST:PORT`.
pub async fn run(endpoint: &str) {
    let connect = |files| Client::with_tls_files([endpoint], &Security::default(), files, |_: String| {});
    let absent = Path::new("absent.pem");
    let files = TlsFiles::default().authorities(absent).certificate(absent, "absent.key");
    assert!(matches!(connect(files), Err(ClientError::Unfit { .. })));
    assert!(text::read_bytes(absent).is_err() && text::reread(absent).await.is_err());
    let client: Client = connect(TlsFiles::default()).unwrap();
    let changed: Result<(), ClientError> = client.set_token_if_known("two\nlines").await;
    assert!(changed.is_err());
    assert_eq!(
        (RECOVERY_HEADER, recovery_id(&Status::unavailable(""))),
        ("majorityd-recovery", None::<String>)
    );

    let Verdict { settlement, is_dead, details, .. } = Settlement::Ack.into();
    assert_eq!((settlement, is_dead, details), (Settlement::Ack, false, String::new()));
    assert!(!Verdict::from(Refused::from("later")).is_dead);
    fail_for_good(&client).await;
}

async fn fail_for_good(client: &Client) {
    let content = Some(v1::new_item::Content::Text("hello".into()));
    let items = vec![v1::NewItem { id: Some("a".into()), content, ..Default::default() }];
    client.queues().put(v1::PutRequest { queue: "mail".into(), items }).await.unwrap();
    let handler = |_: v1::ReservedItem, WorkContext { lease, stopping, .. }| async move {
        let (lease, is_stopping): (LeaseState, bool) = (*lease.borrow(), *stopping.borrow());
        assert!(lease.loss.is_none() && !is_stopping);
        Verdict::dead("no such user").with_details("line 7")
    };
    let worker: WorkerBuilder<'_> = client.worker("mail", WorkOptions { drain: true, ..Default::default() });
    let worker = worker.timeout(Duration::from_secs(600));
    worker.run(handler, |_: WorkEvent| {}, std::future::pending()).await.unwrap();
    let item = client.daemons().wait_for_item("mail", "a", Duration::ZERO).await.unwrap();
    assert_eq!(
        (item.state(), item.details(), item.consumer()),
        (v1::ItemState::Dead, "line 7", &*consumer_name())
    );
}
