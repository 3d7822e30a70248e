//! The queue of the daemons that compete for a register: `turn`.

use majorityd::node::operation::TurnRequest::{self, Leave};
use majorityd::node::operation::Urgency;

use super::*;

const ENTER: TurnRequest = TurnRequest::Enter(Urgency::Normal);
const URGE: TurnRequest = TurnRequest::Enter(Urgency::Urgent);
const PRESS: TurnRequest = TurnRequest::Enter(Urgency::Pressing);
/// Daemons from this id on have turns of 2.4 s.
const SLOW: u64 = 1_000;

async fn ask(connection: &NodeConnection, daemon: u64, request: TurnRequest) -> u64 {
    let key = lock("a");
    let caller = ballot(77, daemon);
    let length = Duration::from_millis(if daemon < SLOW { 50 } else { 2_400 });
    match connection
        .run(Operation::Turn { key, caller, number: 5, request, rival: None, limit: None, length })
        .await
    {
        Answer::Turn { others, .. } => others,
        other => panic!("{other:?}"),
    }
}

pub(super) async fn turns_pass_in_order_and_end(subject: &dyn Subject) {
    let connection = member(subject).await;
    let mut woken = subject.connect(ProposerId(4)).await;
    subject.set_full(true);
    for (second, daemon, request, others) in [
        (0, 1, ENTER, 0),
        (0, 2, ENTER, 1),
        (0, 3, ENTER, 2),
        (0, 2, ENTER, 1),
        (0, 4, URGE, 1),
        (0, 3, URGE, 2),
        (0, 1, Leave, 3),
        // Daemon 4 has died in its turn, and daemon 3 has stopped asking.
        (1, 2, ENTER, 1),
        (3, 6, ENTER, 0),
        (3, 6, Leave, 0),
    ] {
        subject.set_time(START + second);
        assert_eq!(ask(&connection, daemon, request).await, others, "{daemon}: {request:?}");
    }
    assert_eq!(woken.hint().await, Hint::Wake(format!("t:5:{}", ballot(77, 1).token.get()).into()));
    subject.set_full(false);
}

pub(super) async fn waiters_for_turns_have_a_limit_and_are_swept(subject: &dyn Subject) {
    let connection = member(subject).await;
    for daemon in 0..=256 {
        assert_eq!(ask(&connection, daemon, ENTER).await, daemon % 256);
    }
    ask(&connection, 255, Leave).await;
    let key = lock("a");
    let caller = ballot(77, 999);
    let length = Duration::ZERO;
    connection
        .run(Operation::Turn {
            key,
            caller,
            number: 5,
            request: ENTER,
            rival: None,
            limit: Some(255),
            length,
        })
        .await;
    assert_eq!(ask(&connection, 255, Leave).await, 255, "a daemon has entered beyond its own limit");
    let stored = || {
        ["{majorityd}:i:turns", "{majorityd}:i:t:l:a"].map(|key| subject.dump().get(key.as_bytes()).is_some())
    };
    for second in [START + 10, START - 10] {
        ask(&connection, 1, ENTER).await;
        connection.report(DaemonReport::default()).await;
        assert_eq!(stored(), [true; 2]);
        subject.set_time(second);
        connection.report(DaemonReport::default()).await;
        assert_eq!(stored(), [false; 2]);
    }
}

pub(super) async fn quick_daemons_pass_slow_ones(subject: &dyn Subject) {
    let connection = member(subject).await;
    for (second, daemon, request, others) in [
        (0, SLOW, ENTER, 0),
        (0, SLOW + 1, ENTER, 1),
        (0, SLOW + 2, ENTER, 2),
        (0, 1, ENTER, 1),
        (0, SLOW + 3, URGE, 2),
        // The slow turn has taken a second, and leaves a gap behind daemon 1.
        (1, SLOW, Leave, 5),
        (1, 1, Leave, 4),
        (1, 2, ENTER, 0),
        (1, 2, Leave, 4),
        (1, SLOW + 3, URGE, 1),
        (3, SLOW + 3, URGE, 0),
        (3, 1, URGE, 1),
        (3, 1, PRESS, 0),
    ] {
        subject.set_time(START + second);
        assert_eq!(ask(&connection, daemon, request).await, others, "second {second}, {daemon}: {request:?}");
    }
}
