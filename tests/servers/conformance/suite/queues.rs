//! Operations on queues: the sets that hold a queue's items on a node, `claim` and `census`.

use std::collections::BTreeSet;

use majorityd::node::operation::{
    Census, CensusRequest, ClaimAnswer, ClaimRequest, ForgetRequest, ItemOrder, MemberPosition,
    QueuePosition, RecordSummary, member_to_text, text_to_member,
};

use super::*;
use crate::conformance::set_named;

pub(super) const QUEUE: &str = "jobs";
const MARK: Duration = Duration::from_secs(5);

fn item_of(queue: &str, id: &str) -> RegisterKey {
    RegisterKey::new('q', &format!("{queue}{}{id}", QueuePosition::SEPARATOR))
}

pub(super) fn item(id: &str) -> RegisterKey {
    item_of(QUEUE, id)
}

/// Member of a queue's sets for the item at this place.
fn member(at: usize, id: &str) -> String {
    order(at).member(id)
}

fn order(order: usize) -> ItemOrder {
    let mut bytes = ItemOrder::default();
    bytes.0[3..].copy_from_slice(&order.to_be_bytes());
    bytes
}

fn place(set: char, at: usize, due: Duration) -> Option<QueuePosition> {
    Some(QueuePosition { set: set_named(set), order: order(at), due })
}

/// An accept of an item. An item that becomes due by itself has a stamp.
pub(super) fn standing(ballot: Ballot, set: char, order: usize, id: &str, due: Duration) -> Accept {
    Accept {
        stamps: if due.is_zero() { Vec::new() } else { vec![stamp(ballot)] },
        listed: set != 'x',
        place: place(set, order, due),
        ..accept(item(id), ballot, &format!("value of {id}"))
    }
}

fn claim_of(queue: &str, count: usize, ballot: Ballot) -> ClaimRequest {
    // The daemon still leases everything that it has claimed.
    ClaimRequest {
        queue: queue.into(),
        count,
        bytes: 1 << 20,
        mark: MARK,
        ends_marks_except: None,
        caller: ballot,
        before: None,
        idle: Default::default(),
    }
}

pub(super) fn claim(count: usize, ballot: Ballot) -> ClaimRequest {
    claim_of(QUEUE, count, ballot)
}

fn census_request(set: char, limit: usize) -> CensusRequest {
    CensusRequest {
        queue: QUEUE.into(),
        set: set_named(set),
        limit,
        after: None,
        from_back: false,
        kept_for: Duration::ZERO,
    }
}

pub(super) fn census_of(set: char, limit: usize) -> Operation {
    Operation::Census(census_request(set, limit))
}

impl NodeConnection {
    async fn stand(&self, ballot: Ballot, set: char, order: usize, id: &str, due: Duration) {
        let accept = Arc::new(standing(ballot, set, order, id, due));
        assert_eq!(self.run(Operation::Accept(accept)).await, Answer::Accepted, "{id}");
    }

    async fn ready(&self, order: usize, id: &str) {
        self.stand(ballot(1, 1), 'r', order, id, Duration::ZERO).await;
    }

    async fn claim(&self, request: ClaimRequest) -> ClaimAnswer {
        match self.run(Operation::Claim(request)).await {
            Answer::Claimed(claimed) => claimed,
            other => panic!("claim answered {other:?}"),
        }
    }

    /// Number of ready, delayed, leased, dead and done items.
    async fn counts(&self) -> [u64; 5] {
        let Census { ready, delayed, leased, dead, done, .. } = self.census('r', 0).await;
        [ready, delayed, leased, dead, done]
    }

    async fn census(&self, set: char, limit: usize) -> Census {
        self.census_with(census_request(set, limit)).await
    }

    async fn census_with(&self, request: CensusRequest) -> Census {
        match self.run(Operation::Census(request)).await {
            Answer::Census(census) => census,
            other => panic!("census answered {other:?}"),
        }
    }

    async fn item(&self, id: &str) -> Option<Record> {
        match self.run(Operation::Read { key: item(id) }).await {
            Answer::Record(record) => record,
            other => panic!("read answered {other:?}"),
        }
    }
}

fn ids(claimed: &ClaimAnswer) -> Vec<&str> {
    claimed.items.iter().map(|(member, _)| &member[ItemOrder::TEXT_LENGTH..]).collect()
}

/// The name of the queue's index on the server.
fn index() -> Vec<u8> {
    format!("{{majorityd}}:i:q:{QUEUE}").into()
}

/// The members of the queue's index: the letter of the state, the member, and the time when it is
/// due, all in the order of the states. Marked items come last, without a time.
fn sets(subject: &dyn Subject) -> Vec<(char, String, u64)> {
    let dump = subject.dump();
    let Some(StoredValue::Sorted(sorted)) = dump.get(&index()) else { return Vec::new() };
    let members = sorted.iter().map(|(score, member)| match u64::try_from(score) {
        Ok(score) => {
            let state = usize::try_from(score >> 50).expect("a state");
            (char::from(b"rwldx"[state]), member_to_text(member), score % (1 << 50))
        }
        Err(_) => ('m', member_to_text(member), 0),
    });
    let mut members: Vec<_> = members.collect();
    members.sort_by_key(|(set, ..)| *set == 'm');
    members
}

fn milliseconds(seconds: u64) -> u64 {
    (START + seconds) * 1_000
}

pub(super) async fn claim_marks_first_ready_items_in_order(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    assert_eq!(connection.claim(claim(3, ballot(2, 1))).await.items, [], "there is no such queue");
    for (order, id) in [(7, "c"), (5, "z"), (6, "b"), (8, "a")] {
        connection.ready(order, id).await;
    }
    let claimed = connection.claim(claim(3, ballot(9, 7))).await;
    assert_eq!(ids(&claimed), ["z", "b", "c"]);
    assert!(!claimed.contended);
    connection.stand(ballot(9, 7), 'l', 5, "z", Duration::from_secs(30)).await;
    assert_eq!(connection.counts().await, [3, 0, 1, 0, 0]);
}

pub(super) async fn batch_announces_each_queue_once(subject: &dyn Subject) {
    let first = super::member(subject).await;
    let mut second = subject.connect(ProposerId(2)).await;
    second.node.subscribe(&[Topic::Queue("a").channels(), Topic::Queue("b").channels()].concat(), true);
    let put = |queue: &str, order: usize, token: u64| {
        let id = format!("{order}");
        let place = place('r', order, Duration::ZERO);
        let accept = Accept { announce: true, place, ..accept(item_of(queue, &id), ballot(token, 1), "x") };
        Operation::Accept(Arc::new(accept))
    };
    let end = |token| {
        let accept = Accept { wake: vec![ProposerId(2)], ..accept(lock("end"), ballot(token, 1), "x") };
        Operation::Accept(Arc::new(accept))
    };
    for token in 1.. {
        let batch =
            [put("a", 1, token), put("a", 2, token), put("b", 1, token), put("a", 3, token), end(token)];
        let (_, _, answers) = first.done(founding(), &batch).await;
        assert!(answers.iter().all(|answer| *answer == Some(Answer::Accepted)), "{answers:?}");
        let mut heard = Vec::new();
        loop {
            match second.hint().await {
                Hint::Wake(_) => break,
                Hint::Changed(key) => heard.push(key),
                Hint::Subscribed(_) | Hint::State => {}
            }
        }
        if !heard.is_empty() {
            let author = ProposerId(1).to_string();
            assert_eq!(heard, [item_of("a", &author).as_bytes(), item_of("b", &author).as_bytes()]);
            break;
        }
        // The subscription has not reached the server yet.
        subject.pause().await;
        assert!(token < 3_000, "changes are never heard");
    }
}

pub(super) async fn claims_are_limited(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    for order in 0..6 {
        connection.ready(order, &format!("{order}")).await;
    }
    let some = connection.claim(ClaimRequest { bytes: 1, ..claim(5, ballot(2, 1)) }).await;
    assert_eq!((ids(&some), some.is_cut_short), (vec!["0"], true), "at least one item is returned");
    let size = |id: &str| {
        let key = [RECORD_PREFIX.as_bytes(), item(id).as_bytes()].concat();
        match subject.dump().get(&key) {
            Some(StoredValue::Bytes(record)) => record.len(),
            other => panic!("{other:?}"),
        }
    };
    // An item that does not fit is not marked as claimed.
    let bytes = size("1") + 1;
    let some = connection.claim(ClaimRequest { bytes, ..claim(5, ballot(3, 1)) }).await;
    assert_eq!(ids(&some), ["1", "2"]);
    assert_eq!(ids(&connection.claim(claim(2, ballot(4, 1))).await), ["3", "4"]);
    assert_eq!(ids(&connection.claim(claim(2, ballot(5, 1))).await), ["5"]);
}

/// The place of an item among those of this priority.
fn urgent(priority: u8, at: usize) -> ItemOrder {
    let mut order = order(at);
    order.0[0] = priority;
    order
}

/// Puts delayed items that are due at the same moment: many, and then two with a higher priority.
async fn put_backlog(connection: &NodeConnection, count: usize) {
    let delayed = |order, id: &str| {
        let due = Duration::from_secs(1);
        let place = Some(QueuePosition { set: set_named('w'), order, due });
        let accept = Accept { place, ..standing(ballot(1, 1), 'w', 0, id, due) };
        Operation::Accept(Arc::new(accept))
    };
    let backlog: Vec<_> = (0..count).map(|at| delayed(urgent(9, at), &at.to_string())).collect();
    for batch in backlog.chunks(100) {
        connection.done(founding(), batch).await;
    }
    connection.run(delayed(urgent(7, 1), "urgent")).await;
    connection.run(delayed(urgent(8, 0), "soon")).await;
}

pub(super) async fn due_items_are_found_by_priority(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    put_backlog(&connection, 1_500).await;
    connection.stand(ballot(1, 1), 'w', 0, "later", Duration::from_secs(60)).await;
    assert_eq!(connection.counts().await, [0, 1_503, 0, 0, 0]);
    assert_eq!(connection.claim(claim(1, ballot(2, 1))).await.items, []);
    subject.set_time(START + 2);
    assert_eq!(connection.counts().await, [1_502, 1, 0, 0, 0], "all that are due count as ready");
    assert_eq!(ids(&connection.claim(claim(3, ballot(3, 1))).await), ["urgent", "soon", "0"]);
    let ready = |sets: Vec<(char, String, u64)>| sets.iter().filter(|(set, ..)| *set == 'r').count();
    assert!(ready(sets(subject)) < 10, "a claim does not move the others");
    assert_eq!(connection.census('w', 9).await.members, [member(0, "later")]);
    // Items that changed their state are no longer found.
    connection.stand(ballot(4, 1), 'd', 0, "later", Duration::ZERO).await;
    subject.set_time(START + 70);
    assert_eq!(connection.counts().await, [1_502, 0, 0, 1, 0]);
}

pub(super) async fn due_items_without_entries_are_found(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    put_backlog(&connection, 20).await;
    // In stored data, entries by priority may be absent or left over.
    let entries = format!("{{majorityd}}:i:d:{QUEUE}");
    let stale = b"\x01\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\x01gone".as_slice();
    subject.put(entries.as_bytes(), StoredValue::Sorted([stale].into_iter().collect()));
    subject.set_time(START + 2);
    assert_eq!(ids(&connection.claim(claim(3, ballot(3, 1))).await), ["urgent", "soon", "0"]);
    assert!(subject.dump().get(entries.as_bytes()).is_none(), "outdated entries are removed");
}

pub(super) async fn claimed_items_are_hidden_from_others_briefly(subject: &dyn Subject) {
    let first = super::member(subject).await;
    let second = subject.connect(ProposerId(2)).await;
    for (order, id) in [(1, "a"), (2, "b"), (3, "c")] {
        first.ready(order, id).await;
    }
    assert_eq!(ids(&first.claim(claim(2, ballot(5, 1))).await), ["a", "b"]);
    let others = second.claim(claim(2, ballot(6, 2))).await;
    assert_eq!((ids(&others), others.contended, others.next_due), (vec!["c"], true, Some(MARK)));
    assert_eq!(first.counts().await, [3, 0, 0, 0, 0], "marked items count as ready");
    // A mark of 5 s has not expired after exactly 5 s.
    subject.set_time(START + 5);
    let none = second.claim(claim(2, ballot(7, 2))).await;
    assert_eq!((none.items.len(), none.contended, none.next_due), (0, true, Some(Duration::ZERO)));
    // One item was leased and one returned. Both lose their marks.
    first.stand(ballot(5, 1), 'l', 1, "a", Duration::from_secs(60)).await;
    first.stand(ballot(5, 1), 'r', 2, "b", Duration::ZERO).await;
    let next = second.claim(claim(9, ballot(8, 2))).await;
    assert_eq!((ids(&next), next.contended), (vec!["b"], false), "the third is marked by the same daemon");
    subject.set_time(START + 6);
    let next = first.claim(claim(9, ballot(9, 1))).await;
    assert_eq!((ids(&next), next.contended), (vec!["c"], true), "the mark has expired");
    subject.set_time(START + 13);
    let next = second.claim(claim(9, ballot(10, 2))).await;
    assert_eq!((ids(&next), next.contended), (vec!["b", "c"], false));
    assert_eq!(next.next_due, Some(MARK), "the daemon's own marks are the next to expire");
}

pub(super) async fn daemon_can_reclaim_items_it_did_not_lease(subject: &dyn Subject) {
    let first = super::member(subject).await;
    let second = subject.connect(ProposerId(2)).await;
    for (order, id) in [(1, "a"), (2, "b"), (3, "c"), (4, "d")] {
        first.ready(order, id).await;
    }
    let keeping = |items: &[usize], request| ClaimRequest {
        ends_marks_except: Some(items.iter().copied().map(order).collect()),
        ..request
    };
    assert_eq!(ids(&first.claim(claim(1, ballot(5, 1))).await), ["a"]);
    assert_eq!(ids(&second.claim(claim(1, ballot(6, 2))).await), ["b"]);
    assert_eq!(ids(&first.claim(keeping(&[1], claim(1, ballot(7, 1)))).await), ["c"]);
    let some = first.claim(keeping(&[3], claim(9, ballot(8, 1)))).await;
    assert_eq!(ids(&some), ["a", "d"], "only the second mark is still in use");
    assert_eq!(BTreeSet::from_iter(some.marked), [order(2), order(3)].into());
    let all = first.claim(keeping(&[], claim(9, ballot(9, 1)))).await;
    assert_eq!(
        (ids(&all), all.contended),
        (vec!["a", "c", "d"], true),
        "all its own marks have ended, but b is marked by another daemon"
    );
}

pub(super) async fn claim_shows_the_promise_to_outbid(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    for (order, id) in [(1, "a"), (2, "b"), (3, "c")] {
        connection.ready(order, id).await;
    }
    connection.run(Operation::Prepare { key: item("b"), ballot: ballot(9, 2), soft: false }).await;
    let claimed = connection.claim(claim(3, ballot(5, 10))).await;
    assert_eq!((ids(&claimed), claimed.promised), (vec!["a", "b", "c"], ballot(9, 2).token));
    assert_eq!(connection.claim(claim(3, ballot(20, 1))).await.items, [], "all are marked");
    subject.set_time(START + 6);
    assert_eq!(ids(&connection.claim(claim(3, ballot(21, 1))).await), ["a", "b", "c"]);
}

pub(super) async fn item_is_in_one_set_at_a_time(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    let seconds = Duration::from_secs;
    let steps = [
        ('r', 0),
        ('w', 7),
        ('r', 0),
        ('l', 30),
        ('l', 60),
        ('w', 9),
        ('l', 5),
        ('r', 0),
        ('d', 0),
        ('r', 0),
        ('l', 5),
        ('x', 0),
    ];
    for (token, (set, due)) in (1..).zip(steps) {
        connection.stand(ballot(token, 1), set, 4, "a", seconds(due)).await;
        // The score is the next whole millisecond.
        let score = if due > 0 { milliseconds(due) + 1 } else { 0 };
        assert_eq!(sets(subject), [(set, member(4, "a"), score)], "step {token}");
    }
    // Another place, as for a new item with the same id.
    connection.stand(ballot(20, 1), 'r', 9, "a", Duration::ZERO).await;
    assert_eq!(sets(subject), [('r', member(9, "a"), 0)]);
    // A refused accept moves nothing. An accept without a place removes the item from its set.
    let late = standing(ballot(19, 1), 'd', 9, "a", Duration::ZERO);
    assert_eq!(connection.run(Operation::Accept(Arc::new(late))).await, conflict(ballot(20, 1)));
    assert_eq!(sets(subject), [('r', member(9, "a"), 0)]);
    let nowhere = Accept { place: None, ..accept(item("a"), ballot(21, 1), "x") };
    connection.run(Operation::Accept(Arc::new(nowhere))).await;
    assert_eq!(sets(subject), []);
    connection.stand(ballot(22, 1), 'x', 9, "a", Duration::ZERO).await;
    let gone = ForgetRequest { key: item("a"), ballot: ballot(22, 1), promise: ballot(22, 1).token };
    assert_eq!(connection.run(Operation::Forget { records: vec![gone] }).await, Answer::Forgotten(1));
    assert_eq!(sets(subject), [], "an empty set has no Redis key");
}

pub(super) async fn items_leave_their_sets_despite_stale_records(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    let seconds = Duration::from_secs;
    // The claim below marks two items: the record of the first says that it is leased, that of the
    // second that it is ready.
    connection.stand(ballot(1, 1), 'l', 1, "due, marked", seconds(1)).await;
    connection.ready(2, "marked").await;
    connection.stand(ballot(1, 1), 'l', 3, "due", seconds(1)).await;
    connection.ready(4, "ready").await;
    connection.stand(ballot(1, 1), 'l', 5, "leased", seconds(60)).await;
    subject.set_time(START + 2);
    let claimed = connection.claim(claim(2, ballot(2, 1))).await;
    assert_eq!(ids(&claimed), ["due, marked", "marked"]);
    let stand: Vec<_> = sets(subject).into_iter().map(|(set, member, _)| (set, member)).collect();
    let expected = [
        ('r', member(3, "due")),
        ('r', member(4, "ready")),
        ('l', member(5, "leased")),
        ('m', member(1, "due, marked")),
        ('m', member(2, "marked")),
    ];
    assert_eq!(stand, expected);
    let done = |(order, id): (usize, &str)| {
        Operation::Accept(Arc::new(standing(ballot(3, 1), 'x', order, id, Duration::ZERO)))
    };
    let items = [(1, "due, marked"), (2, "marked"), (3, "due"), (4, "ready"), (5, "leased")];
    let (_, _, answers) = connection.done(founding(), &items.map(done)).await;
    assert!(answers.iter().all(|answer| *answer == Some(Answer::Accepted)), "{answers:?}");
    assert_eq!(sets(subject), items.map(|(order, id)| ('x', member(order, id), 0)));
}

pub(super) async fn partial_failure_does_not_affect_later_operations(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    connection.stand(ballot(1, 1), 'x', 1, "a", Duration::ZERO).await;
    // The index is no longer a sorted set, so nothing can be removed from it.
    subject.put(&index(), StoredValue::Bytes("none of ours".into()));
    let gone = ForgetRequest { key: item("a"), ballot: ballot(1, 1), promise: ballot(1, 1).token };
    let batch = [Operation::Forget { records: vec![gone] }, put("b", ballot(2, 1), "x")];
    let (_, _, answers) = connection.done(founding(), &batch).await;
    assert!(matches!(answers[0], Some(Answer::Failed { .. })), "{answers:?}");
    assert_eq!(answers[1], Some(Answer::Accepted));
}

pub(super) async fn due_items_are_ready_by_the_nodes_clock(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    let seconds = Duration::from_secs;
    connection.stand(ballot(1, 1), 'w', 1, "delayed", seconds(5)).await;
    connection.stand(ballot(1, 1), 'l', 2, "leased", seconds(8)).await;
    let none = connection.claim(claim(9, ballot(2, 1))).await;
    assert_eq!((none.items.len(), none.next_due), (0, Some(Duration::from_millis(5_001))));
    subject.set_time(START + 3);
    // A stamp that the record already had keeps its time, and the item its due time. A new stamp
    // starts anew.
    let same =
        Accept { stamps: vec![stamp(ballot(1, 1))], ..standing(ballot(3, 1), 'w', 1, "delayed", seconds(5)) };
    connection.run(Operation::Accept(Arc::new(same))).await;
    subject.set_time(START + 5);
    assert_eq!(connection.counts().await, [0, 1, 1, 0, 0], "a delay of 5 s has not ended after exactly 5 s");
    assert_eq!(connection.claim(claim(9, ballot(4, 1))).await.next_due, Some(Duration::from_millis(1)));
    subject.set_time(START + 6);
    assert_eq!(connection.counts().await, [1, 0, 1, 0, 0]);
    let claimed = connection.claim(claim(9, ballot(5, 1))).await;
    assert_eq!((ids(&claimed), claimed.next_due), (vec!["delayed"], Some(Duration::from_millis(2_001))));
    // The record is unchanged. Whether the delay has ended is decided by consensus.
    assert_eq!(
        connection.item("delayed").await.expect("stored").place,
        place('w', 1, seconds(5)).map(Into::into)
    );
    connection.stand(ballot(6, 1), 'l', 2, "leased", seconds(8)).await;
    subject.set_time(START + 9);
    assert_eq!(connection.claim(claim(9, ballot(7, 1))).await.items, [], "it was extended");
    // An item that is due and marked leaves both sets when it is done.
    connection.stand(ballot(8, 1), 'x', 1, "delayed", seconds(60)).await;
    assert_eq!(connection.counts().await, [0, 0, 1, 0, 1]);
    subject.set_time(START + 15);
    assert_eq!(ids(&connection.claim(claim(9, ballot(9, 1))).await), ["leased"]);
}

pub(super) async fn set_members_without_records_are_dropped(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    connection.ready(1, "a").await;
    connection.stand(ballot(1, 1), 'x', 2, "done", Duration::from_secs(60)).await;
    connection.stand(ballot(1, 1), 'd', 3, "dead", Duration::ZERO).await;
    connection.ready(4, "moved").await;
    let nowhere = Accept { place: None, ..accept(item("nowhere"), ballot(1, 1), "x") };
    connection.run(Operation::Accept(Arc::new(nowhere))).await;
    connection.run(Operation::Prepare { key: item("bare"), ballot: ballot(1, 1), soft: false }).await;
    let stale = [
        member(0, "none"),
        member(2, "done"),
        member(3, "dead"),
        member(5, "moved"),
        member(6, "nowhere"),
        member(7, "bare"),
        "short".to_owned(),
    ];
    let real = [member(1, "a"), member(4, "moved")];
    let all = stale.into_iter().chain(real).map(|member| text_to_member(&member));
    subject.put(&index(), StoredValue::Sorted(all.collect()));
    assert_eq!(connection.counts().await[0], 9);
    let claimed = connection.claim(claim(9, ballot(2, 1))).await;
    assert_eq!(ids(&claimed), ["a", "moved"]);
    assert_eq!(claimed.items[1].0, member(4, "moved"));
    assert_eq!(connection.item("none").await, None, "a claim promises nothing for what is not there");
    assert_eq!(connection.item("bare").await.expect("a bare promise").promise, ballot(1, 1));
    assert_eq!(
        connection.counts().await,
        [2, 0, 0, 1, 1],
        "stale members are removed, and wrong states corrected"
    );
}

pub(super) async fn blocked_items_are_found_by_group_and_by_age(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    let one = Duration::from_millis(1);
    let two = Duration::from_millis((1 << 40) - 1);
    for (order, id, group) in [(3, "c", one), (2, "b", one), (1, "a", two)] {
        connection.stand(ballot(1, 1), 'b', order, id, group).await;
    }
    let first = async |due, with_record| match connection
        .run(Operation::FirstBlocked { queue: QUEUE.into(), due, with_record })
        .await
    {
        Answer::FirstBlocked(first) => {
            first.map(|(member, record)| (member, record.map(|record| record.value)))
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(first(one, true).await, Some((member(2, "b"), Some("value of b".into()))));
    assert_eq!(first(two, false).await, Some((member(1, "a"), None)));
    assert_eq!(connection.census('r', 0).await.oldest_blocked, Some(member(1, "a")));
    connection.stand(ballot(2, 1), 'r', 9, "a", Duration::ZERO).await;
    assert_eq!(first(two, true).await, None);
    assert_eq!(connection.census('r', 0).await.oldest_blocked, Some(member(2, "b")));
}

pub(super) async fn lists_have_marked_items_and_continue_after_one_that_has_moved(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    for (order, id) in [(1, "a"), (2, "b"), (3, "c")] {
        connection.ready(order, id).await;
    }
    connection.claim(claim(1, ballot(2, 1))).await;
    assert_eq!(connection.census('m', 9).await.members, [member(1, "a")]);
    connection.stand(ballot(2, 1), 'd', 2, "b", Duration::ZERO).await;
    let after = Some(MemberPosition { member: member(2, "b"), due_unix_ms: 0 });
    let rest = connection.census_with(CensusRequest { after, ..census_request('r', 9) }).await;
    assert_eq!(rest.members, [member(3, "c")]);
}

pub(super) async fn reminders_come_until_they_are_deleted(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    let accept = Accept {
        reminder: Some("note".into()),
        ..standing(ballot(1, 1), 'l', 1, "a", Duration::from_secs(5))
    };
    connection.run(Operation::Accept(Arc::new(accept))).await;
    let due = async |done: &[&str]| {
        let done = done.iter().map(|text| (*text).to_owned()).collect();
        match connection.run(Operation::Reminders { done, limit: 9 }).await {
            Answer::Names(due) => due,
            other => panic!("{other:?}"),
        }
    };
    assert!(due(&[]).await.is_empty());
    subject.set_time(START + 2);
    assert_eq!(due(&[]).await, ["note"]);
    assert!(due(&[]).await.is_empty(), "it is postponed");
    subject.set_time(START - 60);
    assert_eq!(due(&[]).await, ["note"], "also after the clock went back");
    subject.set_time(START + 9);
    assert_eq!(connection.census('r', 0).await.reminders, 2, "the lease has expired");
    assert_eq!(due(&["note"]).await, ["0\u{1f}jobs\u{1f}a\u{1f}"]);
}

pub(super) async fn census_counts_all_and_lists_the_first(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    assert_eq!(connection.census('r', 9).await, Census::default());
    let seconds = Duration::from_secs;
    for (order, id) in [(3, "c"), (1, "a"), (2, "b")] {
        connection.ready(order, id).await;
    }
    for (order, id) in [(12, "v"), (11, "u")] {
        connection.stand(ballot(1, 1), 'd', order, id, Duration::ZERO).await;
    }
    connection.stand(ballot(1, 1), 'w', 4, "w", seconds(9)).await;
    connection.stand(ballot(1, 1), 'l', 5, "l", seconds(9)).await;
    connection.stand(ballot(1, 1), 'x', 6, "x", seconds(9)).await;
    connection.stand(ballot(1, 1), 'x', 7, "forgotten", Duration::ZERO).await;
    let expected = Census { ready: 3, delayed: 1, leased: 1, dead: 2, done: 1, kept: 1, ..Census::default() };
    let shows = |set, limit, members: Vec<String>| (set, limit, Census { members, ..expected.clone() });
    for (set, limit, expected) in [
        shows('r', 0, vec![]),
        shows('r', 2, vec![member(1, "a"), member(2, "b")]),
        shows('r', 9, vec![member(1, "a"), member(2, "b"), member(3, "c")]),
        shows('d', 9, vec![member(11, "u"), member(12, "v")]),
        shows('w', 9, vec![member(4, "w")]),
        shows('k', 9, vec![member(6, "x")]),
    ] {
        // Nodes round the time up.
        let dues = Vec::from_iter((set == 'w').then_some(START * 1_000 + 9_001));
        assert_eq!(connection.census(set, limit).await, Census { dues, ..expected }, "{set}, {limit}");
    }
    // A claimed item still counts as ready, but is not the next to be delivered.
    connection.claim(claim(1, ballot(2, 1))).await;
    let census = connection.census('r', 9).await;
    assert_eq!(census.ready, 3);
    assert_eq!(census.members, [member(2, "b"), member(3, "c")]);
    let kept = async |kept_for| {
        connection.census_with(CensusRequest { kept_for, ..census_request('r', 0) }).await.kept
    };
    assert_eq!((kept(seconds(8)).await, kept(seconds(10)).await), (1, 0));
}

pub(super) async fn census_continues_after_a_member(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    for order in 1..=4 {
        connection.stand(ballot(1, 1), 'd', order, &format!("d{order}"), Duration::ZERO).await;
        // Those that were put last are due first.
        let due = Duration::from_secs(100 - order as u64);
        connection.stand(ballot(1, 1), 'w', order, &format!("w{order}"), due).await;
    }
    let after = async |set, member: String, due_unix_ms| {
        let after = Some(MemberPosition { member, due_unix_ms });
        connection.census_with(CensusRequest { after, ..census_request(set, 2) }).await.members
    };
    let last = async |end: Option<String>| {
        let after = end.map(|member| MemberPosition { member, due_unix_ms: 0 });
        connection
            .census_with(CensusRequest { after, from_back: true, ..census_request('d', 2) })
            .await
            .members
    };
    assert_eq!(last(None).await, [member(3, "d3"), member(4, "d4")]);
    assert_eq!(last(Some(member(3, "d3"))).await, [member(2, "d2"), member(3, "d3")]);
    assert_eq!(last(Some(member(1, "gone"))).await, [member(1, "d1")]);
    assert_eq!(after('d', member(1, "d1"), 0).await, [member(2, "d2"), member(3, "d3")]);
    assert_eq!(after('d', member(2, "gone"), 0).await, [member(3, "d3"), member(4, "d4")]);
    assert_eq!(after('w', member(3, "w3"), START * 1_000 + 96_500).await, [member(2, "w2"), member(1, "w1")]);
    assert_eq!(after('w', member(1, "w1"), 0).await, Vec::<String>::new());
    // The clock may have gone back.
    assert_eq!(after('w', member(2, "w2"), (START + 500) * 1_000).await, [member(1, "w1")]);
    // The member has left the set or is due later, so its time counts.
    let due_unix_ms = START * 1_000 + 97_500;
    for last in [member(9, "gone"), member(1, "w1")] {
        assert_eq!(after('w', last, due_unix_ms).await, [member(2, "w2"), member(1, "w1")]);
    }
}

pub(super) async fn queues_are_separate(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    for queue in ["jobs", "job", "jobs:", "j"] {
        let place = place('r', 1, Duration::ZERO);
        let accept = Accept { place, ..accept(item_of(queue, "s:x"), ballot(1, 1), queue) };
        connection.run(Operation::Accept(Arc::new(accept))).await;
    }
    for queue in ["job", "jobs:", "jobs"] {
        let claimed = connection.claim(claim_of(queue, 9, ballot(2, 1))).await;
        assert_eq!(ids(&claimed), ["s:x"]);
    }
    assert_eq!(connection.counts().await[0], 1);
}

pub(super) async fn claims_and_censuses_check_the_member_list(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    connection.ready(1, "a").await;
    let before = subject.dump();
    for list in [Ballot::ZERO, ballot(7, 7)] {
        assert_eq!(connection.run_by(list, Operation::Claim(claim(1, ballot(2, 1)))).await, None);
        assert_eq!(connection.run_by(list, census_of('r', 1)).await, None);
    }
    assert_eq!(subject.dump(), before);
    // A joining node refuses both.
    let next = ballot(10, 9);
    let incarnation = Incarnation(0xbeef);
    connection.ungated(list(next)).await;
    connection.ungated(Operation::BeginJoin { list: next, incarnation, recovery: None }).await;
    for operation in [Operation::Claim(claim(1, ballot(2, 1))), census_of('r', 1)] {
        assert_eq!(connection.run_by(next, operation).await, Some(Answer::NotServing));
    }
}

pub(super) async fn merge_moves_items_and_restarts_their_times(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    let seconds = Duration::from_secs;
    connection.stand(ballot(1, 1), 'r', 8, "old", Duration::ZERO).await;
    subject.set_time(START + 100);
    let next = ballot(10, 9);
    let incarnation = Incarnation(0xbeef);
    connection.ungated(list(next)).await;
    connection.ungated(Operation::BeginJoin { list: next, incarnation, recovery: None }).await;
    let source = |set, order, id: &str, token, due: Duration| {
        let stamps = if due.is_zero() { vec![] } else { vec![(stamp(ballot(token, 1)), START * 1_000_000)] };
        let place = place(set, order, due);
        (
            item(id),
            SourceRecord { stamps, place, listed: set != 'x', ..SourceRecord::new(ballot(token, 1), id) }
                .raw_of(item(id)),
        )
    };
    let merge = async |rows| {
        let merge = Operation::Merge { incarnation, floor: Ballot::ZERO, rows };
        while connection.ungated(merge.clone()).await == Answer::Wiping {}
    };
    merge(vec![
        source('r', 1, "ready", 2, Duration::ZERO),
        source('w', 2, "delayed", 2, seconds(5)),
        source('l', 3, "leased", 2, seconds(9)),
        source('x', 4, "done", 2, Duration::ZERO),
    ])
    .await;
    let delayed = milliseconds(105) + 1;
    let leased = milliseconds(109) + 1;
    let first = [
        ('r', member(1, "ready"), 0),
        ('w', member(2, "delayed"), delayed),
        ('l', member(3, "leased"), leased),
        ('x', member(4, "done"), 0),
    ];
    assert_eq!(sets(subject), first, "the old items are removed");
    subject.set_time(START + 101);
    // A merge with an older record changes nothing, one with a newer record moves the item.
    merge(vec![
        source('d', 2, "delayed", 1, Duration::ZERO),
        source('l', 1, "ready", 3, seconds(4)),
        source('x', 3, "leased", 3, Duration::ZERO),
    ])
    .await;
    let second = [
        ('w', member(2, "delayed"), delayed),
        ('l', member(1, "ready"), milliseconds(105) + 1),
        ('x', member(3, "leased"), 0),
        ('x', member(4, "done"), 0),
    ];
    assert_eq!(sets(subject), second);
    assert_eq!(connection.ungated(Operation::EndJoin { incarnation }).await, Answer::Accepted);
    subject.set_time(START + 106);
    let Some(Answer::Claimed(claimed)) =
        connection.run_by(next, Operation::Claim(claim(9, ballot(11, 1)))).await
    else {
        panic!("a member serves")
    };
    assert_eq!(ids(&claimed), ["ready", "delayed"]);
}

pub(super) async fn done_items_are_guarded_until_retention_ends(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    let kept = Duration::from_secs(10);
    let done = |guard| {
        let stamps = vec![stamp(ballot(1, 1))];
        Accept { stamps, guard, ..standing(ballot(1, 1), 'x', 1, "kept", Duration::ZERO) }
    };
    connection.run(Operation::Accept(Arc::new(done(kept)))).await;
    connection.stand(ballot(1, 1), 'x', 2, "plain", Duration::ZERO).await;
    // A lease has a stamp, too, but guards nothing.
    connection.stand(ballot(1, 1), 'l', 3, "leased", kept).await;
    let look = async || {
        let keys = ["kept", "plain", "leased", "none"].map(item).to_vec();
        match connection.run(Operation::Ballots { keys }).await {
            Answer::Ballots(held) => {
                let flags = |held: RecordSummary| (held.listed, held.guarded, held.guard_expired);
                held.into_iter().map(|held| held.map(flags)).collect::<Vec<_>>()
            }
            other => panic!("ballots answered {other:?}"),
        }
    };
    let others = [Some((false, false, false)), Some((true, false, false)), None];
    for (later, guarded) in [(0, true), (10, true), (11, false)] {
        subject.set_time(START + later);
        let found = look().await;
        assert_eq!(
            found[0],
            Some((false, guarded, !guarded)),
            "after {later} s: the guard lasts longer than 10 s"
        );
        assert_eq!(found[1..], others);
    }
    // If the clock was set back, the guard counts as expired. The next promise restarts its time.
    subject.set_time(START - 5);
    assert_eq!(look().await[0], Some((false, false, true)));
    connection.run(Operation::Prepare { key: item("kept"), ballot: ballot(2, 1), soft: false }).await;
    assert_eq!(look().await[0], Some((false, true, false)));
}

pub(super) async fn claim_changes_no_record(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    connection.ready(1, "a").await;
    let before = connection.item("a").await;
    let claim = Operation::Claim(claim(1, ballot(9, 1)));
    assert_eq!(connection.writes(founding(), &[census_of('r', 1), claim]).await, None);
    assert_eq!(connection.item("a").await, before);
}

pub(super) async fn occupied_queues_have_items_that_are_or_get_ready(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    let queues = ["other", QUEUE].map(|queue| RegisterKey::new('c', queue)).to_vec();
    for (token, set) in (1..).zip("rwldx".chars()) {
        connection.stand(ballot(token, 1), set, 1, "a", Duration::from_secs(u64::from(set != 'r'))).await;
        let expected = "rwl".contains(set).then(|| QUEUE.to_owned());
        let answer = connection.run(super::hints::poll(queues.clone(), 1)).await;
        assert_eq!(answer, Answer::Names(Vec::from_iter(expected)), "{set}");
    }
}

pub(super) async fn sizes_have_bytes_and_the_oldest_item_of_any_priority(subject: &dyn Subject) {
    let connection = super::member(subject).await;
    let at = |priority: usize, age: usize| priority << 56 | age;
    for (priority, first) in [(1, 200), (2, 300), (3, 100), (4, 400)] {
        for age in first..first + 10 {
            connection.ready(at(priority, age), &age.to_string()).await;
        }
    }
    let dead =
        Accept { value: vec![0; 100_000].into(), ..standing(ballot(1, 1), 'd', 1, "dead", Duration::ZERO) };
    connection.run(Operation::Accept(dead.into())).await;
    let sizes = async |queues| match connection.run(Operation::Sizes { queues, is_thorough: true }).await {
        Answer::Sizes(sizes) => sizes,
        other => panic!("{other:?}"),
    };
    let [empty, size] = &sizes(vec!["other".into(), QUEUE.into()]).await[..] else { panic!("not two sizes") };
    assert_eq!(
        (empty, size.dead, &size.oldest_ready),
        (&Default::default(), 1, &Some(member(at(3, 100), "100")))
    );
    assert!((110_000..130_000).contains(&size.bytes), "{size:?}");
    assert!((1..100).contains(&sizes(vec![QUEUE.into(); 1_000]).await.len()), "an answer has a limit");
}
