//! A program that uses everything that the crate `majorityd_client` added in version 45d6bacc, with the
//! same types. It must compile, and run. The programs for earlier versions have the rest.

use std::time::Duration;

use majorityd_client::proto::v1;
use majorityd_client::{AttemptEnd, Attempts, Client, Daemons, HEARTBEAT_INTERVAL, KeyStub, is_broken};
use tonic::{Code, Status};

const MINUTE: Duration = Duration::from_secs(60);

/// Runs the program with the daemon at `http://HOST:PORT`.
pub async fn run(endpoint: &str) {
    let client = Client::new([endpoint]).unwrap();
    let mut daemons: Daemons = client.daemons().with_new_connections();
    let get = || v1::GetRequest { key: "absent".into() };
    let ask = |mut keys: KeyStub, request| async move { keys.get(request).await };
    assert_eq!(daemons.ask_or_repeat(Daemons::keys, get(), MINUTE, ask).await.unwrap().key_value, None);

    let mut attempts = Attempts::of_call(MINUTE);
    let found = attempts
        .call(&mut daemons, |daemons, _wait: Duration| ask(daemons.keys(), tonic::Request::new(get())));
    assert_eq!(found.await.unwrap().key_value, None);
    assert!(!attempts.was_cut() && HEARTBEAT_INTERVAL < MINUTE);

    let (mut attempts, refusal) = (Attempts::of_stream(), Status::invalid_argument("no"));
    attempts.on_message();
    assert!(attempts.on_error(&mut daemons, &refusal).await == AttemptEnd::Final && !is_broken(&refusal));

    let missing: Result<v1::Item, Status> = daemons.wait_for_item("mail", "absent", Duration::ZERO).await;
    assert_eq!(missing.unwrap_err().code(), Code::NotFound);
    let acked: Result<v1::AckThenResponse, Status> =
        client.ack_with_effects(&mut daemons, v1::AckThenRequest::default(), |_: &Status| {}).await;
    assert_eq!(acked.unwrap_err().code(), Code::InvalidArgument);
}
