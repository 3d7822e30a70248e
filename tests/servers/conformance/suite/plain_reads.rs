//! Reads without the script ([`majorityd::node::plain_read`]): they return the same as reads by the
//! script, and check the member list in the same way.

use majorityd::node::operation::{RecordBatch, StoredRecord};
use majorityd::node::plain_read::PlainRead;

use super::*;

impl NodeConnection {
    /// Result of a plain read of these locks for a daemon that uses this member list.
    pub(super) async fn read_plain(&self, list: Ballot, names: &[&str]) -> BatchReply {
        let keys: Vec<_> = names.iter().map(|name| lock(name)).collect();
        let question = PlainRead::about(&keys);
        let peeked = self.node.read_plain(question.clone()).await.expect("it answers");
        question.judge(self.node.identity(), INDEX, list, &[], &peeked).expect("it can be read")
    }

    async fn records_of(&self, names: &[&str]) -> RecordBatch {
        match self.read_plain(founding(), names).await {
            BatchReply::Done { answers, .. } => match answers.into_iter().next() {
                Some(Some(Answer::Records(records_of))) => records_of,
                other => panic!("a plain read answered {other:?}"),
            },
            other => panic!("a plain read answered {other:?}"),
        }
    }

    /// Whether a plain read leaves these locks to the script. In cluster mode it does so if one is
    /// missing, because that one may have been migrated.
    async fn postpones(&self, names: &[&str]) -> bool {
        let reply = self.read_plain(founding(), names).await;
        matches!(reply, BatchReply::Done { answers, .. } if answers == [Some(Answer::Postponed)])
    }

    /// Checks that a plain read is refused exactly when a read by the script is. Returns the node's
    /// incarnation and list, and the refusal if there is one.
    async fn gate(&self, list: Ballot) -> (Option<Incarnation>, Ballot, Option<Option<Answer>>) {
        let gate = |reply| match reply {
            BatchReply::Done { incarnation, list, mut answers, .. } => {
                let shut = answers.pop().expect("one answer").map(|answer| match answer {
                    Answer::Record(_) | Answer::Records(_) | Answer::Postponed => None,
                    other => Some(other),
                });
                (incarnation, list, shut)
            }
            other => panic!("it came to {other:?}"),
        };
        let read = gate(self.send(list, &[read("a")]).await.expect("it answers"));
        assert_eq!(gate(self.read_plain(list, &["a"]).await), read, "under {list}");
        read
    }
}

pub(super) async fn plain_reads_match_script_reads(subject: &dyn Subject) {
    let connection = member(subject).await;
    let stamped = Accept {
        stamps: vec![stamp(ballot(3, 1)), Stamp { ordinal: 1, ..stamp(ballot(3, 1)) }],
        ..accept(lock("stamped"), ballot(3, 1), "s")
    };
    connection.run(Operation::Accept(Arc::new(stamped))).await;
    connection.run(put("plain", ballot(2, u64::MAX), "x")).await;
    connection.run(put("large", ballot(2, 1), &"x".repeat(200_000))).await;
    connection.run(prepare("plain", ballot(5, 2))).await;
    connection.run(prepare("bare", ballot(4, 2))).await;
    subject.set_time(START + 7);
    let mut names = vec!["plain", "none", "stamped", "bare", "large"];
    assert_eq!(connection.postpones(&names).await, subject.is_clustered());
    names.retain(|name| *name != "none" || !subject.is_clustered());
    let before = subject.dump();
    let RecordBatch { now_us, rows, .. } = connection.records_of(&names).await;
    assert_eq!(now_us / 1_000_000, START + 7);
    assert_eq!(rows.len(), names.len());
    for (name, shown) in names.iter().zip(&rows) {
        let decode = |shown: &StoredRecord| shown.record(now_us).expect("as it is stored");
        let record = shown.as_ref().map(decode);
        let head =
            shown.as_ref().map(|StoredRecord { promise, ballot, copied, .. }| (*promise, *ballot, *copied));
        assert_eq!(head, record.as_ref().map(|record| (record.promise, record.ballot, record.copied)));
        assert_eq!(connection.record(name).await, record, "{name}");
    }
    assert_eq!(connection.records_of(&[]).await.rows, [], "a read of no keys");
    assert_eq!(subject.dump(), before, "a plain read changes nothing");
}

pub(super) async fn plain_reads_check_the_member_list(subject: &dyn Subject) {
    let connection = subject.connect(ProposerId(1)).await;
    let lists = [Ballot::ZERO, founding(), ballot(7, 7)];
    for list in lists {
        assert_eq!(connection.gate(list).await, (None, Ballot::ZERO, None), "there is no list yet");
    }
    let [list, found] = found();
    connection.done(Ballot::ZERO, &[list]).await;
    assert_eq!(connection.gate(founding()).await, (None, founding(), Some(Some(Answer::NotServing))));
    connection.done(Ballot::ZERO, &[found]).await;
    for list in lists {
        let open = (list == founding()).then_some(None);
        assert_eq!(connection.gate(list).await, (Some(INCARNATION), founding(), open));
    }
    // During a join and after it.
    let next = ballot(10, 9);
    let incarnation = Incarnation(0xbeef);
    let list = accept(RegisterKey::members(), next, "list");
    connection.ungated(Operation::Accept(Arc::new(list))).await;
    connection.ungated(Operation::BeginJoin { list: next, incarnation, recovery: None }).await;
    assert_eq!(connection.gate(next).await, (Some(incarnation), next, Some(Some(Answer::NotServing))));
    let merge = Operation::Merge { incarnation, floor: Ballot::ZERO, rows: Vec::new() };
    while connection.ungated(merge.clone()).await == Answer::Wiping {}
    assert_eq!(connection.gate(next).await, (Some(incarnation), next, Some(Some(Answer::NotServing))));
    connection.ungated(Operation::EndJoin { incarnation }).await;
    assert_eq!(connection.gate(next).await, (Some(incarnation), next, Some(None)));
    // A restart loses the incarnation.
    let connection = restarted(subject).await;
    assert_eq!(connection.gate(next).await, (None, next, Some(Some(Answer::NotServing))));
}

pub(super) async fn plain_read_of_a_foreign_node_is_refused(subject: &dyn Subject) {
    let connection = member(subject).await;
    for record in [foreign_record(subject), StoredValue::Bytes(Bytes::from_static(b"x"))] {
        subject.put(NODE_KEY.as_bytes(), record);
        assert_eq!(connection.read_plain(founding(), &["a"]).await, BatchReply::Foreign);
    }
    subject.wipe();
    assert_eq!(connection.read_plain(founding(), &["a"]).await, BatchReply::NoRecord);
}

pub(super) async fn plain_read_ignores_other_values(subject: &dyn Subject) {
    let connection = member(subject).await;
    connection.run(put("plain", ballot(2, 1), "x")).await;
    subject.put(b"{majorityd}:r:l:odd", StoredValue::Sorted(["member".to_owned()].into_iter().collect()));
    if subject.is_clustered() {
        assert!(connection.postpones(&["odd", "plain"]).await);
    } else {
        let rows = connection.records_of(&["odd", "none", "plain"]).await.rows;
        assert_eq!(rows.iter().map(Option::is_some).collect::<Vec<_>>(), [false, false, true]);
    }
    subject.put(b"{majorityd}:r:l:odd", StoredValue::Bytes("no record".into()));
    let keys = [lock("odd")];
    let question = PlainRead::about(&keys);
    let peeked = connection.node.read_plain(question.clone()).await.expect("it answers");
    let judged = question.judge(connection.node.identity(), INDEX, founding(), &[], &peeked);
    let Ok(BatchReply::Done { answers, .. }) = judged else { panic!("{judged:?}") };
    let [Some(Answer::Records(records_of))] = &answers[..] else { panic!("{answers:?}") };
    assert_eq!(
        records_of.rows[0].as_ref().map(|shown| shown.ballot),
        Some(Ballot::MAX),
        "a damaged record has the highest ballot, which no other node has"
    );
}
