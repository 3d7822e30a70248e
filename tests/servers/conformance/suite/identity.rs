//! When a node loses its data: after its server was a replica. And member lists of other
//! clusters.

use std::num::NonZeroU64;

use majorityd::consensus::members::{LeaseLimits, Member as Listed, MemberList, MemberState, RecoveryLoss};
use majorityd::types::ids::ClusterId;

use super::*;

pub(super) async fn former_replica_has_lost_its_data(subject: &dyn Subject) {
    let connection = member(subject).await;
    connection.run(put("a", ballot(1, 1), "x")).await;
    let before = subject.dump();
    subject.replicate();
    assert_eq!(subject.dump(), before, "the data is the same");
    assert_eq!(connection.read_plain(founding(), &["a"]).await, BatchReply::Foreign);
    assert_eq!(connection.send(founding(), &[read("a")]).await, Ok(BatchReply::Foreign));
    assert_eq!(connection.send(founding(), &[put("a", ballot(2, 1), "y")]).await, Ok(BatchReply::Foreign));
    assert_eq!(subject.dump(), before, "the batch changed nothing");
    let again = subject.connect(ProposerId(1)).await;
    assert_eq!(again.met().await, (None, founding()));
}

/// An accept of the member list of a cluster.
fn list_of(cluster: u64, ballot: Ballot) -> Operation {
    let list = MemberList {
        id: ClusterId(NonZeroU64::new(cluster).expect("not zero")),
        entries: vec![Listed { state: MemberState::Member, incarnation: INCARNATION }; NODES],
        founding: false,
        ttl_max_ms: 1_000,
        leases: LeaseLimits::default(),
        recovery: None,
        wait_ms: None,
        loss: RecoveryLoss::None,
        before: Vec::new(),
        level: Default::default(),
        servers: Default::default(),
        absences: Vec::new(),
        weak_disks: Vec::new(),
    };
    let accept = accept(RegisterKey::members(), ballot, "");
    Operation::Accept(Arc::new(Accept { value: list.encode().into(), ..accept }))
}

pub(super) async fn list_of_another_cluster_is_refused(subject: &dyn Subject) {
    let connection = subject.connect(ProposerId(1)).await;
    assert_eq!(connection.ungated(list_of(1, ballot(1, 1))).await, Answer::Accepted);
    assert_eq!(
        connection.ungated(list_of(2, ballot(2, 1))).await,
        Answer::Accepted,
        "the node belongs to no cluster yet"
    );
    let found = Operation::Found { founding: ballot(2, 1), incarnation: INCARNATION.0, run: String::new() };
    assert_eq!(connection.ungated(found).await, Answer::Accepted);
    let before = subject.dump();
    for other in [list_of(1, ballot(3, 1)), list(ballot(3, 1))] {
        let Answer::Failed { message } = connection.ungated(other).await else { panic!("it was taken") };
        assert!(message.contains("0000000000000002"), "{message}");
    }
    assert_eq!(subject.dump(), before, "the batch changed nothing");
    assert_eq!(connection.ungated(list_of(2, ballot(3, 1))).await, Answer::Accepted);
    // Also after a restart.
    let connection = restarted(subject).await;
    assert!(matches!(connection.ungated(list_of(1, ballot(4, 1))).await, Answer::Failed { .. }));
}
