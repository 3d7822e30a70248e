//! Channels and idle lists: `announce.lua`, `wake_ups.lua` and `idle.lua`.

use majorityd::node::operation::{ClaimRequest, IdlePlace, IdleStanding, IdleTerms};
use majorityd::node::topic::Channel;

use super::queues::{QUEUE, claim, standing};
use super::*;

const SOON: Duration = Duration::from_secs(4);

/// The daemon with the lowest id is first.
fn standing_of(daemon: u64) -> IdleStanding {
    IdleStanding::new(0, 1_000_000 - daemon)
}

fn terms(daemon: u64) -> IdleTerms {
    IdleTerms { standing: Some(standing_of(daemon)), wakes: 2, soon: SOON }
}

pub(super) fn poll(queues: Vec<RegisterKey>, daemon: u64) -> Operation {
    Operation::Occupied { queues, daemon: ProposerId(daemon), standing: standing_of(daemon), soon: SOON }
}

async fn enter(connection: &NodeConnection, daemon: u64) -> Answer {
    let caller = ballot(1, daemon);
    connection
        .run(Operation::Idle { queue: QUEUE.into(), caller, terms: terms(daemon), ends_marks: false })
        .await
}

fn idle_list(subject: &dyn Subject) -> Vec<u64> {
    let id = |name: &Bytes| u64::from_str_radix(&String::from_utf8_lossy(name), 16).expect("an id");
    match subject.dump().get(format!("{{majorityd}}:i:w:{QUEUE}").as_bytes()) {
        Some(StoredValue::Sorted(list)) => list.iter().map(|(_, name)| id(name)).collect(),
        _ => Vec::new(),
    }
}

/// Writes a register as daemon 1, with an announcement.
async fn write(connection: &NodeConnection, accept: Accept) {
    let accept = Accept { announce: true, ..accept };
    assert_eq!(connection.run(Operation::Accept(accept.into())).await, Answer::Accepted);
}

fn item(token: u64) -> Accept {
    standing(ballot(token, 1), 'r', token as usize, &token.to_string(), Duration::ZERO)
}

/// A daemon and what it has heard.
struct Listener {
    id: ProposerId,
    connection: NodeConnection,
    token: u64,
}

impl Listener {
    /// Returns when the server has the subscriptions.
    async fn new(subject: &dyn Subject, writer: &NodeConnection, id: u64, channels: &[Channel]) -> Self {
        let id = ProposerId(id);
        let mut listener = Self { id, connection: subject.connect(id).await, token: 0 };
        if channels.is_empty() {
            return listener;
        }
        // The channels of one call reach the server together.
        let probe = Topic::Lock("probe").channels().pop().into_iter().chain(channels.iter().cloned());
        listener.connection.node.subscribe(&probe.collect::<Vec<_>>(), true);
        listener.connection.node.subscribe(&Topic::Lock("probe").channels(), true);
        for token in 1..3_000 {
            write(writer, accept(lock("probe"), ballot(3_000 * id.0 + token, 1), "x")).await;
            if !listener.take(writer).await.is_empty() {
                return listener;
            }
            subject.pause().await;
        }
        panic!("the subscription never began");
    }

    /// The messages so far, without those of other daemons' probes.
    async fn heard(&mut self, writer: &NodeConnection) -> Vec<String> {
        let mut messages = self.take(writer).await;
        messages.retain(|message| message != "l:probe");
        messages
    }

    /// Hints arrive in order, so a last wake-up shows that no other one is on its way.
    async fn take(&mut self, writer: &NodeConnection) -> Vec<String> {
        self.token += 1;
        let end = accept(lock(&format!("end {}", self.id)), ballot(self.token, 1), "x");
        writer.run(Operation::Accept(Accept { wake: vec![self.id], ..end }.into())).await;
        let mut messages = Vec::new();
        while let Hint::Wake(message) | Hint::Changed(message) = self.connection.hint().await
            && !message.starts_with(b"l:end")
        {
            messages.push(String::from_utf8_lossy(&message).into_owned());
        }
        messages
    }
}

pub(super) async fn changes_reach_only_their_topics(subject: &dyn Subject) {
    let writer = member(subject).await;
    let cases: [(Topic<'_>, &[&str]); 6] = [
        (Topic::Lock("app/a"), &["l:app/a"]),
        (Topic::Key("app/a"), &["k:app/a"]),
        (Topic::Prefix("app/"), &["k:app/a", "k:app/b:c.d_e-f"]),
        (Topic::Prefix("app/b:c.d_e-"), &["k:app/b:c.d_e-f"]),
        (Topic::Prefix("o"), &["k:app/a", "k:app/b:c.d_e-f", "k:other"]),
        (Topic::Permits, &[]),
    ];
    let mut listeners = Vec::new();
    for (id, (topic, _)) in (2..).zip(cases) {
        listeners.push(Listener::new(subject, &writer, id, &topic.channels()).await);
    }
    for (kind, name) in [('l', "app/a"), ('k', "app/a"), ('k', "app/b:c.d_e-f"), ('k', "other")] {
        write(&writer, accept(RegisterKey::new(kind, name), ballot(1, 1), "x")).await;
    }
    write(&writer, item(1)).await;
    for (listener, (topic, expected)) in listeners.iter_mut().zip(cases) {
        assert_eq!(listener.heard(&writer).await, expected, "{topic:?}");
    }
}

pub(super) async fn put_wakes_the_first_idle_daemon_and_its_deputy(subject: &dyn Subject) {
    let writer = member(subject).await;
    let mut listeners = Vec::new();
    for id in 3..=7 {
        listeners.push(Listener::new(subject, &writer, id, &[]).await);
    }
    subject.set_full(true);
    assert_eq!(enter(&writer, 3).await, Answer::Idle(IdlePlace::Front));
    for daemon in [4, 5, 6, 7] {
        enter(&writer, daemon).await;
    }
    // Daemon 1 is the author, and daemon 2 has died.
    for daemon in [1, 2] {
        enter(&writer, daemon).await;
    }
    assert_eq!(enter(&writer, 3).await, Answer::Idle(IdlePlace::Behind));
    write(&writer, item(10)).await;
    assert_eq!(idle_list(subject), [3, 1, 4, 5, 6, 7]);
    subject.set_full(false);

    // The claim of daemon 3 will find this item, too. But it is full, and leaves one.
    write(&writer, item(11)).await;
    let leave = |daemon| Operation::Idle {
        queue: QUEUE.into(),
        caller: ballot(1, daemon),
        terms: IdleTerms::default(),
        ends_marks: false,
    };
    writer.run(leave(1)).await;
    writer.run(Operation::Claim(ClaimRequest { idle: terms(3), ..claim(1, ballot(20, 3)) })).await;
    assert_eq!(idle_list(subject), [4, 5, 6, 7]);

    // Daemon 4 does not claim, and daemon 5 leaves the front.
    subject.set_time(START + 1);
    writer.run(leave(5)).await;
    assert_eq!(idle_list(subject), [6, 7]);
    let message = |letter, token| format!("{letter}:{}:{QUEUE}", ballot(token, 1).token.get());
    let expected = [
        vec![message('w', 10)],
        vec![message('d', 10), message('d', 11), message('d', 1), message('w', 20)],
        vec![message('d', 20)],
        vec![message('d', 1)],
        vec![],
    ];
    for (listener, expected) in listeners.iter_mut().zip(expected) {
        assert_eq!(listener.heard(&writer).await, expected, "daemon {}", listener.id);
    }
}

pub(super) async fn polls_leave_new_items_to_the_front(subject: &dyn Subject) {
    let connection = member(subject).await;
    let _others = [subject.connect(ProposerId(2)).await, subject.connect(ProposerId(3)).await];
    let must_claim = async |daemon| {
        connection.run(poll(vec![RegisterKey::new('c', QUEUE)], daemon)).await != Answer::Names(Vec::new())
    };
    for daemon in 1..=3 {
        assert!(!must_claim(daemon).await, "the queue is empty");
    }
    assert_eq!(idle_list(subject), [1, 2, 3], "a poll fills a list again");
    connection.run(Operation::Accept(standing(ballot(1, 1), 'w', 1, "a", SOON * 2).into())).await;
    for (second, front, behind) in [(0, false, false), (5, true, false), (8, true, false), (9, true, true)] {
        subject.set_time(START + second);
        assert_eq!([must_claim(2).await, must_claim(3).await], [front, behind], "after {second} s");
    }
}

pub(super) async fn idle_lists_lose_dead_daemons_and_end(subject: &dyn Subject) {
    let connection = member(subject).await;
    for daemon in 1..=300 {
        enter(&connection, daemon).await;
    }
    let list = idle_list(subject);
    assert!(list.contains(&1) && list.len() <= 10, "only daemon 1 lives, but the list is {list:?}");
    for second in [START + 600, START - 600] {
        enter(&connection, 1).await;
        connection.report(DaemonReport::default()).await;
        assert!(!idle_list(subject).is_empty(), "a list that is in use was removed");
        subject.set_time(second);
        connection.report(DaemonReport::default()).await;
        assert_eq!(idle_list(subject), [0; 0]);
        assert!(subject.dump().get(b"{majorityd}:i:idle").is_none());
    }
}
