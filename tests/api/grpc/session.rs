//! `SessionService`: many calls over one stream.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join, join_all};
use majorityd::client::{CALL_TIMEOUT, Client, Security, Session, Then};
use majorityd::proto::v1;
use majorityd::proto::v1::acquire_response::Outcome;
use majorityd::proto::v1::session_answer::failure::Lease as Failed;
use majorityd::proto::v1::session_answer::{Item, Result as Answer};
use majorityd::proto::v1::session_call::Call;
use majorityd::proto::v1::session_service_client::SessionServiceClient;
use prost::Message;
use tokio_stream::StreamExt;
use tonic::Code;

use super::access::{Guarded, grant, identity};
use super::metrics::{Scrape, scraped};
use super::queue::{item, patiently, put, queue_pair, reason_in, reserving};
use super::stage::*;

async fn session(served: &Served) -> Session {
    let client = Client::new([format!("http://{}", served.address)]).unwrap();
    within(Session::open(&client)).await.unwrap()
}

async fn acquired(session: &Session, name: &str) -> v1::Lease {
    let answer = within(session.acquire(asking(name, "ann"), CALL_TIMEOUT)).await.unwrap();
    let Some(Outcome::Lease(lease)) = answer.outcome else { panic!("{answer:?}") };
    lease
}

fn releasing(lease: &v1::Lease) -> v1::ReleaseRequest {
    v1::ReleaseRequest { name: lease.name.clone(), lease_id: lease.lease_id.clone() }
}

#[tokio::test]
async fn calls_do_the_same_as_outside_of_a_session() {
    let (_cluster, served, [mut queues, _]) = queue_pair().await;
    let here = session(&served[0]).await;
    let mut elsewhere = served[1].client().await;
    let held = acquired(&here, "orders").await;
    assert_eq!(get(&mut elsewhere, "orders").await.holders[0].fencing_token, held.fencing_token);
    let refused = within(here.acquire(asking("orders", "bob"), CALL_TIMEOUT)).await.unwrap();
    assert!(matches!(refused.outcome, Some(Outcome::Contention(_))), "{refused:?}");
    let extend =
        v1::ExtendRequest { name: held.name.clone(), lease_id: held.lease_id.clone(), ttl: seconds(9) };
    assert_eq!(within(here.extend(extend, CALL_TIMEOUT)).await.unwrap().lease.unwrap().ttl, seconds(9));
    assert!(within(here.release(releasing(&held), CALL_TIMEOUT)).await.unwrap().released());
    assert_eq!(get(&mut elsewhere, "orders").await.holders, []);

    let put = v1::PutRequest { queue: "mail".into(), items: vec![item("a", "x"), item("b", "y")] };
    assert_eq!(within(here.put(put, CALL_TIMEOUT)).await.unwrap().results.len(), 2);
    let reserve = v1::ReserveRequest { queue: "mail".into(), max_items: Some(2), ..Default::default() };
    let mut taken = within(here.reserve(reserve.clone(), CALL_TIMEOUT)).await.unwrap().items;
    while taken.len() < 2 {
        taken.extend(within(here.reserve(reserve.clone(), CALL_TIMEOUT)).await.unwrap().items);
    }
    let lease =
        |item: &v1::ReservedItem| v1::ItemLease { id: item.id.clone(), lease_id: item.lease_id.clone() };
    let ack = v1::AckRequest { queue: "mail".into(), leases: vec![lease(&taken[0])] };
    assert_eq!(within(here.ack(ack, CALL_TIMEOUT)).await.unwrap().results.len(), 1);
    let v1::ItemLease { id, lease_id } = lease(&taken[1]);
    let items = vec![v1::ItemNack { id: id.clone(), lease_id, delay: seconds(0), ..Default::default() }];
    assert_eq!(
        within(here.nack(v1::NackRequest { queue: "mail".into(), items }, CALL_TIMEOUT))
            .await
            .unwrap()
            .results
            .len(),
        1
    );
    let left = v1::ReserveRequest { queue: "mail".into(), wait_timeout: seconds(20), ..Default::default() };
    let left = within(queues.reserve(left)).await.unwrap().into_inner().items;
    assert_eq!((left.len(), left[0].id.as_str()), (1, id.as_str()));
}

/// The client goes away while a call in its session waits for a lock.
#[tokio::test]
async fn call_ends_with_its_client() {
    let (_cluster, served, [mut client, _]) = pair().await;
    lease(&mut client, asking("busy", "ann")).await;
    let waiting = v1::AcquireRequest { wait_timeout: seconds(600), ..asking("busy", "bob") };
    let call = Some(v1::session_call::Call::Acquire(waiting));
    let calls = vec![v1::SessionCall { id: 1, timeout: None, call }];
    let (sender, sent) = futures::channel::mpsc::unbounded();
    sender.unbounded_send(v1::SessionRequest { calls }).unwrap();
    let mut raw = SessionServiceClient::new(served[0].channel().await);
    let answers = within(raw.session(sent)).await.unwrap().into_inner();
    let in_flight = |now: &Scrape| now.sum("majorityd_grpc_calls_in_flight", &[("method", "Acquire")]);
    scraped(&served[0], |now| in_flight(now) == 1.0).await;
    drop((sender, answers));
    scraped(&served[0], |now| in_flight(now) == 0.0).await;
}

#[tokio::test]
async fn heartbeat_extends_all_leases_and_names_the_lost_ones() {
    let (cluster, served, _) = queue_pair().await;
    let here = session(&served[0]).await;
    let mut elsewhere = served[1].client().await;
    let beat = async || within(here.heartbeat(CALL_TIMEOUT)).await.unwrap();
    assert_eq!(beat().await, Default::default(), "there is nothing to extend");
    let held = [acquired(&here, "a").await, acquired(&here, "b").await, acquired(&here, "c").await];
    let put = v1::PutRequest { queue: "mail".into(), items: vec![item("x", "x"), item("y", "y")] };
    within(here.put(put, CALL_TIMEOUT)).await.unwrap();
    let reserve =
        v1::ReserveRequest { queue: "mail".into(), wait_timeout: seconds(20), ..Default::default() };
    let mut taken = Vec::new();
    for _ in 0..2 {
        taken.extend(within(here.reserve(reserve.clone(), CALL_TIMEOUT)).await.unwrap().items);
    }
    let all = beat().await;
    assert_eq!((all.extended, all.failures.len()), (5, 0), "{all:?}");
    assert!(length(&all.remaining) > Duration::from_secs(1));

    force(&mut elsewhere, "a", held[0].fencing_token).await.unwrap();
    within(here.release(releasing(&held[1]), CALL_TIMEOUT)).await.unwrap();
    let [ended, kept] = &taken[..] else { panic!("{taken:?}") };
    let leases = vec![v1::ItemLease { id: ended.id.clone(), lease_id: ended.lease_id.clone() }];
    let mut queues = served[1].queues().await;
    within(queues.ack(v1::AckRequest { queue: "mail".into(), leases })).await.unwrap();
    let some = beat().await;
    assert_eq!(some.extended, 2, "{some:?}");
    let lost: Vec<_> = some.failures.iter().map(|failure| failure.lease.clone().unwrap()).collect();
    assert_eq!(
        lost,
        [Failed::Lock("a".into()), Failed::Item(Item { queue: "mail".into(), id: ended.id.clone() })]
    );
    for failure in &some.failures {
        assert_eq!(reason_in(failure.error.as_ref().unwrap()), "LEASE_LOST");
    }
    assert_eq!(beat().await.extended, 2, "lost leases are reported once");

    // Without a quorum nothing is lost yet.
    cluster.stop_servers(&[0, 1]);
    let none = within(here.heartbeat(Duration::from_secs(1))).await.unwrap();
    assert_eq!((none.extended, none.failures.len(), none.remaining), (0, 2, None));
    assert!(none.failures.iter().all(|failure| reason_in(failure.error.as_ref().unwrap()) != "LEASE_LOST"));
    assert_eq!(kept.attempt, 1);
}

/// gRPC clients refuse messages above 4 MiB.
#[tokio::test]
async fn heartbeat_reports_many_lost_leases_in_parts() {
    const ITEMS: usize = 600;
    let (_cluster, served, [_, mut elsewhere]) = queue_pair().await;
    let here = session(&served[0]).await;
    acquired(&here, "kept").await;
    for queue in ["a".repeat(512), "b".repeat(512)] {
        let items = (0..ITEMS).map(|number| item(&format!("{number:x>512}"), "")).collect();
        within(here.put(v1::PutRequest { queue: queue.clone(), items }, CALL_TIMEOUT)).await.unwrap();
        let mut leases = Vec::new();
        while leases.len() < ITEMS {
            let taken = within(here.reserve(patiently(reserving(&queue, 1_000)), LIMIT)).await.unwrap().items;
            leases
                .extend(taken.into_iter().map(|item| v1::ItemLease { id: item.id, lease_id: item.lease_id }));
        }
        within(elsewhere.ack(v1::AckRequest { queue, leases })).await.unwrap();
    }

    let first = within(here.heartbeat(CALL_TIMEOUT)).await.unwrap();
    let bytes = first.encoded_len();
    assert!(
        bytes < 4 << 20 && first.failures.len() < 2 * ITEMS,
        "{bytes} bytes, {} failures",
        first.failures.len()
    );
    assert_eq!((first.extended, first.remaining), (1, None), "more leases may be lost");
    let second = within(here.heartbeat(CALL_TIMEOUT)).await.unwrap();
    assert_eq!(first.failures.len() + second.failures.len(), 2 * ITEMS);
    assert!(second.remaining.is_some());
}

#[tokio::test]
async fn heartbeat_extends_each_lease_of_a_semaphore() {
    let (_cluster, served, [mut elsewhere, _]) = pair().await;
    let here = session(&served[0]).await;
    let mut held = Vec::new();
    for owner in ["ann", "bob"] {
        let asked = v1::AcquireRequest { limit: Some(2), ..asking("three at a time", owner) };
        let answer = within(here.acquire(asked, CALL_TIMEOUT)).await.unwrap();
        let Some(Outcome::Lease(lease)) = answer.outcome else { panic!("{answer:?}") };
        held.push(lease);
    }
    let beat = async || within(here.heartbeat(CALL_TIMEOUT)).await.unwrap();
    assert_eq!(beat().await.extended, 2);
    force(&mut elsewhere, "three at a time", held[0].fencing_token).await.unwrap();
    let beat = beat().await;
    assert_eq!((beat.extended, beat.failures.len()), (1, 1), "{beat:?}");
}

#[tokio::test]
async fn heartbeat_extends_more_locks_than_calls_may_be_in_flight() {
    let mut cluster = Cluster::new();
    cluster.grpc.calls_per_connection_max = 3;
    let served = cluster.daemon().await;
    let here = session(&served).await;
    for number in 0..9 {
        acquired(&here, &format!("lock {number}")).await;
    }
    let beat = within(here.heartbeat(CALL_TIMEOUT)).await.unwrap();
    assert_eq!((beat.extended, beat.failures), (9, vec![]));
}

#[tokio::test]
async fn lease_of_a_dropped_call_is_given_back() {
    let (_cluster, served, [mut client, _]) = pair().await;
    let here = session(&served[0]).await;
    let busy = lease(&mut client, asking("busy", "ann")).await;
    let reserve =
        v1::ReserveRequest { queue: "mail".into(), wait_timeout: seconds(60), ..Default::default() };
    let mut calls =
        Box::pin(join(here.acquire(waiting("busy", ""), LIMIT), here.reserve(reserve.clone(), LIMIT)));
    assert!((&mut calls).now_or_never().is_none());
    until(&client, "busy", |lock| lock.waiters == 1).await;
    assert!(release(&mut client, &busy).await);
    let put = v1::PutRequest { queue: "mail".into(), items: vec![item("a", "x")] };
    within(here.put(put, CALL_TIMEOUT)).await.unwrap();
    drop(calls);
    until(&client, "busy", |lock| lock.holders.is_empty() && lock.waiters == 0).await;
    let taken = within(here.reserve(reserve, LIMIT)).await.unwrap().items;
    assert_eq!(taken[0].id, "a");
}

#[tokio::test]
async fn calls_run_at_the_same_time() {
    let (_cluster, served, [mut client, _]) = pair().await;
    let here = session(&served[0]).await;
    let first = lease(&mut client, asking("busy", "ann")).await;
    let waiting = (0..200).map(|number| {
        let here = here.clone();
        async move {
            let answer = here.acquire(waiting("busy", &number.to_string()), LIMIT).await.unwrap();
            let Some(Outcome::Lease(lease)) = answer.outcome else { panic!("{answer:?}") };
            here.release(releasing(&lease), CALL_TIMEOUT).await.unwrap();
        }
    });
    let all = start(join_all(waiting.collect::<Vec<_>>()));
    until(&client, "busy", |lock| lock.waiters == 200).await;
    acquired(&here, "another").await;
    assert!(release(&mut client, &first).await);
    within(all).await.unwrap();
}

#[tokio::test]
async fn invalid_calls_are_answered_and_the_session_goes_on() {
    let (_cluster, served, _) = pair().await;
    let mut raw = SessionServiceClient::new(served[0].channel().await);
    let call = |id, timeout, name: &str| {
        let call = v1::session_call::Call::Acquire(asking(name, "ann"));
        v1::SessionCall { id, timeout, call: Some(call) }
    };
    let calls = [
        vec![v1::SessionCall { id: 1, ..Default::default() }, call(2, seconds(0), "a"), call(3, None, "")],
        vec![],
        vec![call(u64::MAX, seconds(5), "good")],
    ];
    let sent = calls.map(|calls| v1::SessionRequest { calls });
    let answers = within(raw.session(tokio_stream::iter(sent))).await.unwrap().into_inner();
    let responses = within(answers.collect::<Vec<_>>()).await;
    let mut answers: Vec<_> = responses.into_iter().flat_map(|response| response.unwrap().answers).collect();
    answers.sort_by_key(|answer| answer.id);
    let reasons = answers.iter().map(|answer| match answer.result.as_ref().unwrap() {
        Answer::Error(error) => (answer.id, reason_in(error)),
        other => (answer.id, format!("{other:?}").chars().take(7).collect()),
    });
    let expected =
        [(1, "INVALID_COMMAND"), (2, "INVALID_WAIT_TIMEOUT"), (3, "INVALID_NAME"), (u64::MAX, "Acquire")];
    assert_eq!(reasons.collect::<Vec<_>>(), expected.map(|(id, text)| (id, text.to_owned())));
}

#[tokio::test]
async fn unreadable_message_ends_the_session_after_earlier_answers() {
    let (_cluster, served, [mut client, _]) = pair().await;
    lease(&mut client, asking("busy", "ann")).await;
    let mut raw = SessionServiceClient::new(served[0].channel().await);
    let message = |call| {
        let calls = vec![v1::SessionCall { id: 1, timeout: None, call: Some(call) }];
        v1::SessionRequest { calls }
    };
    let mut slow = asking("busy", "bob");
    slow.wait_timeout = Some(prost_types::Duration { seconds: 0, nanos: 500_000_000 });
    let items = vec![item("a", &"x".repeat(8 << 20))];
    let too_long = v1::PutRequest { queue: "mail".into(), items };
    let sent = [v1::session_call::Call::Acquire(slow), v1::session_call::Call::Put(too_long)].map(message);
    let responses = within(raw.session(tokio_stream::iter(sent))).await.unwrap().into_inner();
    let responses = within(responses.collect::<Vec<_>>()).await;
    let [Ok(first), Err(_)] = &responses[..] else { panic!("{responses:?}") };
    assert!(matches!(first.answers[0].result, Some(Answer::Acquire(_))), "{first:?}");
}

/// The limit for the lists of a request holds for each call, not for their message.
#[tokio::test]
async fn message_has_any_number_of_calls() {
    let (_cluster, served, _client) = alone().await;
    let leases = vec![v1::ItemLease::default(); 60_000];
    let ack = Call::Ack(v1::AckRequest { queue: "mail".into(), leases });
    let calls = vec![(1, ack.clone()), (2, ack), (3, Call::Heartbeat(Default::default()))];
    let answers = RawSession::open(&served).await.send(calls, 3).await;
    assert!(matches!(answers[..], [Answer::Error(_), Answer::Error(_), Answer::Heartbeat(_)]), "{answers:?}");
}

#[tokio::test]
async fn ack_with_an_old_lease_keeps_the_new_one_alive() {
    let (_cluster, served, _) = queue_pair().await;
    let here = session(&served[0]).await;
    let put = v1::PutRequest { queue: "mail".into(), items: vec![item("x", "x")] };
    within(here.put(put, CALL_TIMEOUT)).await.unwrap();
    let reserve =
        v1::ReserveRequest { queue: "mail".into(), wait_timeout: seconds(20), ..Default::default() };
    let taken = within(here.reserve(reserve, CALL_TIMEOUT)).await.unwrap().items;
    let old = v1::ItemLease { id: "x".into(), lease_id: "0".repeat(taken[0].lease_id.len()) };
    let _ = within(here.ack(v1::AckRequest { queue: "mail".into(), leases: vec![old] }, CALL_TIMEOUT)).await;
    assert_eq!(within(here.heartbeat(CALL_TIMEOUT)).await.unwrap().extended, 1);
}

#[tokio::test]
async fn shutdown_ends_the_session_and_keeps_the_leases() {
    let (_cluster, [first, second], _) = pair().await;
    let here = session(&first).await;
    let held = acquired(&here, "orders").await;
    first.stop.send(()).unwrap();
    let status = within(async {
        loop {
            match here.heartbeat(CALL_TIMEOUT).await {
                Ok(_) => pause().await,
                Err(status) => break status,
            }
        }
    })
    .await;
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    let mut elsewhere = second.client().await;
    assert_eq!(extend(&mut elsewhere, &held).await.unwrap().fencing_token, held.fencing_token);
}

#[tokio::test]
async fn each_call_is_checked_by_the_rules_of_its_moment() {
    let only_locks = identity("ann", &[&grant("\"locks\"", "\"mine/\"", "\"use\"")]);
    let guarded = Guarded::new(&only_locks);
    let served = guarded.cluster.daemon().await;
    let security = Security { token: Some("ann".into()), allow_plaintext_token: true, ..Default::default() };
    let client = Client::secured([format!("http://{}", served.address)], &security).unwrap();
    let here = within(Session::open(&client)).await.unwrap();
    acquired(&here, "mine/a").await;
    let denied = async |name: &str| {
        let answer = within(here.acquire(asking(name, "ann"), CALL_TIMEOUT)).await;
        answer.map_or_else(|status| reason(&status), |_| String::new())
    };
    assert_eq!(denied("yours").await, "ACCESS_DENIED");
    let put = v1::PutRequest { queue: "mine/q".into(), items: vec![item("", "x")] };
    assert_eq!(reason(&within(here.put(put, CALL_TIMEOUT)).await.unwrap_err()), "ACCESS_DENIED");
    // The session goes on when the rules change, and its next calls follow them.
    let others = identity("ann", &[&grant("\"locks\"", "\"other/\"", "\"use\"")]);
    guarded.change(&served, &others).await;
    assert_eq!((denied("mine/b").await.as_str(), denied("other/a").await.as_str()), ("ACCESS_DENIED", ""));
    let stranger = Client::new([format!("http://{}", served.address)]).unwrap();
    let refused = within(Session::open(&stranger)).await.map(drop).unwrap_err();
    assert_eq!((refused.code(), reason(&refused).as_str()), (Code::Unauthenticated, "NO_CREDENTIALS"));
}

/// A session without the client, to send any calls.
struct RawSession {
    calls: futures::channel::mpsc::UnboundedSender<v1::SessionRequest>,
    answers: futures::stream::BoxStream<'static, v1::SessionAnswer>,
}

impl RawSession {
    async fn open(served: &Served) -> Self {
        let (calls, sent) = futures::channel::mpsc::unbounded();
        let responses = within(SessionServiceClient::new(served.channel().await).session(sent)).await;
        let answers =
            |response: Result<v1::SessionResponse, _>| tokio_stream::iter(response.unwrap().answers);
        Self {
            calls,
            answers: Box::pin(futures::StreamExt::flat_map(responses.unwrap().into_inner(), answers)),
        }
    }

    /// Sends these calls in one message. Returns the next `count` answers, by id.
    async fn send(&mut self, calls: Vec<(u64, Call)>, count: usize) -> Vec<Answer> {
        let calls =
            calls.into_iter().map(|(id, call)| v1::SessionCall { id, timeout: None, call: Some(call) });
        self.calls.unbounded_send(v1::SessionRequest { calls: calls.collect() }).unwrap();
        let mut answers: Vec<_> = within((&mut self.answers).take(count).collect()).await;
        answers.sort_by_key(|answer: &v1::SessionAnswer| answer.id);
        answers.into_iter().map(|answer| answer.result.unwrap()).collect()
    }
}

#[tokio::test]
async fn waiting_call_can_be_withdrawn() {
    let (_cluster, served, [mut client, _]) = pair().await;
    let mut raw = RawSession::open(&served[0]).await;
    let withdraw = |id| Call::Withdraw(v1::session_call::Withdraw { id, ..Default::default() });
    let withdrawn = |withdrawn| Answer::Withdraw(v1::session_answer::Withdrawal { withdrawn });
    let is_withdrawn = |answers: Vec<Answer>| {
        let [Answer::Error(error), withdrawal] = &answers[..] else { panic!("{answers:?}") };
        assert_eq!((reason_in(error).as_str(), withdrawal), ("WITHDRAWN", &withdrawn(true)));
    };
    let busy = lease(&mut client, asking("busy", "ann")).await;
    raw.send(vec![(1, Call::Acquire(waiting("busy", "bob")))], 0).await;
    until(&client, "busy", |lock| lock.waiters == 1).await;
    is_withdrawn(raw.send(vec![(2, withdraw(1))], 2).await);
    assert_eq!(raw.send(vec![(3, withdraw(1))], 1).await, [withdrawn(false)]);
    assert!(release(&mut client, &busy).await);
    assert_eq!(lease(&mut client, waiting("busy", "cy")).await.owner, "cy");
    // In the same message as the call.
    let reserve = Call::Reserve(patiently(reserving("mail", 1)));
    is_withdrawn(raw.send(vec![(4, reserve), (5, withdraw(4))], 2).await);
}

#[tokio::test]
async fn dropped_call_leaves_the_wait_queue() {
    let (_cluster, served, [mut client, _]) = pair().await;
    let here = session(&served[0]).await;
    lease(&mut client, asking("busy", "ann")).await;
    let mut call = Box::pin(here.acquire(waiting("busy", "bob"), 10 * LIMIT));
    assert!((&mut call).now_or_never().is_none());
    until(&client, "busy", |lock| lock.waiters == 1).await;
    drop(call);
    until(&client, "busy", |lock| lock.waiters == 0).await;
}

/// The daemon has granted the lock when the client drops its call.
#[tokio::test]
async fn unread_grant_is_not_extended() {
    let (_cluster, served, [client, _]) = pair().await;
    let here = session(&served[0]).await;
    let kept = acquired(&here, "held before").await;
    for (name, owner) in [("unnamed", ""), ("named", "bob"), ("held before", "ann")] {
        let attributes = [("unread".to_owned(), String::new())].into();
        let asked = v1::AcquireRequest { attributes, ..asking(name, owner) };
        let mut call = Box::pin(here.acquire(asked, LIMIT));
        assert!((&mut call).now_or_never().is_none());
        until(&client, name, |lock| lock.holders.iter().any(|holder| !holder.attributes.is_empty())).await;
    }
    until(&client, "unnamed", |lock| lock.holders.is_empty()).await;
    within(async {
        loop {
            let beat = here.heartbeat(CALL_TIMEOUT).await.unwrap();
            assert_eq!(beat.failures, []);
            if beat.extended == 1 {
                break;
            }
        }
    })
    .await;
    until(&client, "held before", |lock| lock.holders[0].fencing_token == kept.fencing_token).await;
}

#[tokio::test]
async fn refused_calls_keep_their_leases() {
    let (_cluster, served, [mut queues, _]) = queue_pair().await;
    let here = session(&served[0]).await;
    let full = v1::ConfigureQueueRequest { queue: "full".into(), max_items: Some(1), ..Default::default() };
    within(queues.configure_queue(full)).await.unwrap();
    for queue in ["mail", "full"] {
        put(&mut queues, queue, vec![item("a", "x")]).await;
    }
    let taken = within(here.reserve(patiently(reserving("mail", 1)), LIMIT)).await.unwrap().items.remove(0);
    let lease = v1::ItemLease { id: taken.id.clone(), lease_id: taken.lease_id.clone() };
    let extended = async || within(here.heartbeat(CALL_TIMEOUT)).await.unwrap().extended;

    let then = Then::default().put("full", "y").request("mail", lease.clone());
    assert_eq!(reason(&within(here.ack_then(then, CALL_TIMEOUT)).await.unwrap_err()), "QUEUE_FULL");
    assert_eq!(extended().await, 1);
    let nack =
        v1::ItemNack { id: taken.id, lease_id: taken.lease_id, delay: seconds(-1), ..Default::default() };
    let nack = v1::NackRequest { queue: "mail".into(), items: vec![nack] };
    assert_eq!(reason(&within(here.nack(nack, CALL_TIMEOUT)).await.unwrap_err()), "INVALID_DELAY");
    assert_eq!(extended().await, 1);
    let ack = v1::AckRequest { queue: "mail".into(), leases: vec![lease.clone(), Default::default()] };
    within(here.ack(ack, CALL_TIMEOUT)).await.unwrap_err();
    assert_eq!(extended().await, 1);
    within(here.ack_then(Then::default().request("mail", lease), CALL_TIMEOUT)).await.unwrap();
    assert_eq!(within(here.heartbeat(CALL_TIMEOUT)).await.unwrap(), Default::default());
}
