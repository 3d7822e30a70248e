//! No operation stalls a server: a call reads few of the largest records, whatever is in its batch
//! (`src/engine/node/lua/records.lua`). Only embedded nodes count these bytes.

use majorityd::node::operation::{DueRequest, ForgetRequest};
use majorityd::types::limits::{BATCH_BYTES_MAX, VALUE_BYTES_MAX};

use super::queues::{census_of, claim, item, standing};
use super::*;

const COUNT: usize = 24;
const LEASE: Duration = Duration::from_secs(5);
/// The budget, and the records that are read at once.
const READ_MAX: usize = BATCH_BYTES_MAX + 2 * VALUE_BYTES_MAX;

fn names() -> impl Iterator<Item = String> {
    (0..COUNT).map(|number| format!("{number:02}"))
}

fn locks() -> Vec<RegisterKey> {
    names().map(|name| lock(&name)).collect()
}

fn many(operation: &Operation) -> Vec<Operation> {
    vec![operation.clone(); COUNT]
}

/// A member with locks and items of the largest size. The items are in this state.
async fn filled(subject: &EmbeddedSubject, set: char, due: Duration) -> NodeConnection {
    let connection = member(subject).await;
    let at = ballot(1, 1);
    let value = Bytes::from(vec![b'x'; VALUE_BYTES_MAX]);
    for (order, name) in names().enumerate() {
        let lock =
            Accept { listed: true, stamps: vec![stamp(at)], guard: LEASE, ..accept(lock(&name), at, "") };
        for accept in [lock, standing(at, set, order, &name, due)] {
            let accept = Operation::Accept(Arc::new(Accept { value: value.clone(), ..accept }));
            assert_eq!(connection.run(accept).await, Answer::Accepted);
        }
    }
    connection
}

/// Runs a batch that must read large records, but few of them. Its first operation is never postponed.
async fn costs_little(
    subject: &EmbeddedSubject,
    connection: &NodeConnection,
    batch: &[Operation],
) -> Vec<Answer> {
    subject.server.edit_stats(|stats| stats.bytes_read = 0);
    let answers: Vec<_> = connection.done(founding(), batch).await.2.into_iter().flatten().collect();
    let mut read = 0;
    let name = format!("{:.80}", format!("{:?}", batch[batch.len() - 1]));
    subject.server.edit_stats(|stats| read = stats.bytes_read);
    assert!((VALUE_BYTES_MAX..READ_MAX).contains(&read), "{name} has read {read} bytes");
    assert!(!matches!(answers[0], Answer::Postponed | Answer::Failed { .. }), "{name}: {:?}", answers[0]);
    answers
}

#[tokio::test]
async fn operations_on_registers_read_few_large_records() {
    let subject = EmbeddedSubject::default();
    let connection = filled(&subject, 'r', Duration::ZERO).await;
    let kinds: [fn(&str) -> Operation; 4] = [
        read,
        |name| soft(name, ballot(2, 1)),
        |name| prepare(name, ballot(3, 1)),
        |name| put(name, ballot(4, 1), "small"),
    ];
    for kind in kinds {
        let batch: Vec<_> = names().map(|name| kind(&name)).collect();
        costs_little(&subject, &connection, &batch).await;
        // After another kind of operation, they run one by one.
        let late = [&[Operation::ReadReports { is_gated: false }], &batch[COUNT / 2..]].concat();
        costs_little(&subject, &connection, &late).await;
    }
}

#[tokio::test]
async fn maintenance_reads_few_large_records() {
    let subject = EmbeddedSubject::default();
    let connection = filled(&subject, 'r', Duration::ZERO).await;
    subject.set_time(START + 3_600);
    let page = |keys| {
        let cursor = PageRequest::START;
        let bytes = BATCH_BYTES_MAX;
        Operation::Page(PageRequest { cursor, count: 100, bytes, recovery: None, with_values: true, keys })
    };
    let forget = |key| ForgetRequest { key, ballot: ballot(9, 1), promise: Token::ZERO };
    for operation in [
        names_from(""),
        Operation::Inventory { limit: 10 },
        page(Vec::new()),
        page(locks()),
        Operation::Ballots { keys: locks() },
        Operation::Backdate { rows: locks().into_iter().map(|key| (key, Vec::new())).collect() },
        Operation::Due(DueRequest { bare: Vec::new(), limit: 100, late: Duration::ZERO, may_remove: true }),
        Operation::Forget { records: locks().into_iter().map(forget).collect() },
        hints::poll(locks(), 1),
        Operation::Discard { key: lock("00"), incarnation: Some(INCARNATION) },
    ] {
        costs_little(&subject, &connection, &many(&operation)).await;
    }
}

#[tokio::test]
async fn merge_over_large_records_is_done_in_parts() {
    let subject = EmbeddedSubject::default();
    let connection = filled(&subject, 'r', Duration::ZERO).await;
    let recovery = ballot(50, 1);
    let incarnation = Incarnation(0xbeef);
    connection
        .ungated(Operation::Prepare { key: RegisterKey::members(), ballot: recovery, soft: false })
        .await;
    connection
        .ungated(Operation::BeginJoin { list: founding(), incarnation, recovery: Some(recovery) })
        .await;
    let small = |key: RegisterKey| (key.clone(), SourceRecord::new(ballot(2, 1), "small").raw_of(key));
    let rows = locks().into_iter().map(small).collect();
    let mut merge = Operation::Merge { incarnation, floor: Ballot::ZERO, rows };
    while let [Answer::Partly(done)] = costs_little(&subject, &connection, &[merge.clone()]).await[..] {
        merge = merge.without_rows(done);
    }
    connection.ungated(Operation::EndJoin { incarnation }).await;
    for name in names() {
        assert_eq!(connection.record(&name).await.expect("it is stored").value, "small", "{name}");
    }
}

#[tokio::test]
async fn operations_on_queues_read_few_large_records() {
    let claims = many(&Operation::Claim(claim(COUNT, ballot(2, 1))));
    let subject = EmbeddedSubject::default();
    costs_little(&subject, &filled(&subject, 'r', Duration::ZERO).await, &claims).await;

    let subject = EmbeddedSubject::default();
    let first = Operation::FirstBlocked { queue: "jobs".into(), due: LEASE, with_record: true };
    costs_little(&subject, &filled(&subject, 'b', LEASE).await, &many(&first)).await;

    // After the clock has gone back, the scores are corrected by the records.
    let subject = EmbeddedSubject::default();
    let connection = filled(&subject, 'w', LEASE).await;
    connection.report(DaemonReport::default()).await;
    subject.set_time(START - 3_600);
    connection.report(DaemonReport::default()).await;
    costs_little(&subject, &connection, &many(&census_of('r', 10))).await;
}

#[tokio::test]
async fn lists_hold_up_no_other_kind_of_operation() {
    let subject = EmbeddedSubject::default();
    let connection = filled(&subject, 'r', Duration::ZERO).await;
    // After small records, the node reads many at once.
    for name in (0..7).map(|number| format!("!{number}")) {
        connection.run(listed(&name, ballot(1, 1), true)).await;
    }
    let list = Operation::List { index: "l".into(), prefix: String::new(), after: String::new(), limit: 100 };
    let others = [census_of('r', 10), Operation::Read { key: item("none") }];
    let (_, _, answers) = connection.done(founding(), &[&many(&list)[..], &others].concat()).await;
    let postponed: Vec<_> = answers.iter().map(|answer| *answer == Some(Answer::Postponed)).collect();
    assert_eq!(postponed, [&[false][..], &[true; COUNT - 1], &[false; 2]].concat());
}

/// All items have one score. The large ones came after the setback, so theirs is right.
#[tokio::test]
async fn large_items_do_not_keep_a_small_one_late() {
    let subject = EmbeddedSubject::default();
    let connection = member(&subject).await;
    let put = async |order: usize, seconds, length| {
        let item = standing(ballot(1, 1), 'w', order, &order.to_string(), Duration::from_secs(seconds));
        let accept = Accept { value: Bytes::from(vec![b'x'; length]), ..item };
        assert_eq!(connection.run(Operation::Accept(Arc::new(accept))).await, Answer::Accepted);
    };
    subject.set_time(START + 100);
    put(9, 5, 1).await;
    connection.report(DaemonReport::default()).await;
    subject.set_time(START);
    connection.report(DaemonReport::default()).await;
    for order in 0..4 {
        put(order, 105, VALUE_BYTES_MAX).await;
    }
    subject.set_time(START + 6);
    let mut claimed = 0;
    for token in 2..9 {
        if let Answer::Claimed(answer) = connection.run(Operation::Claim(claim(1, ballot(token, 1)))).await {
            claimed += answer.items.len();
        }
    }
    assert_ne!(claimed, 0, "the small item is due");
}
