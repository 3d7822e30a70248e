//! Tests of [`super::change`] and of the stored form.

use super::change::{QueueAnswer, QueueChange, QueueKind};
use super::value::{QueueOptions, QueueOptionsPatch, QueueValue};
use crate::consensus::register::stored::record_of;
use crate::consensus::register::{Ages, Attempt, Kind, Verdict};
use crate::types::ids::ProposerId;
use crate::types::quorum::ClusterSize;
use crate::types::token::{Ballot, Token};

fn ballot() -> Ballot {
    Ballot { token: Token::new(100).expect("a small number"), proposer: ProposerId(1) }
}

#[test]
fn configure_creates_queue_and_keeps_other_settings() {
    let ages = Ages::unknown(ClusterSize::new(3).expect("a size"));
    let apply = |change: &QueueChange, old: &QueueValue| {
        QueueKind::apply(change, old, &Attempt::new(ballot(), &ages))
    };
    let configure =
        |max_items| QueueChange::Configure(QueueOptionsPatch { max_items, ..QueueOptionsPatch::default() });
    let Verdict::Changed(created, answer) = apply(&configure(None), &QueueValue::default()) else {
        panic!("the queue was not created")
    };
    assert_eq!(answer, QueueAnswer::Options(QueueOptions::default()));
    let Verdict::Changed(bounded, answer) = apply(&configure(Some(9)), &created) else {
        panic!("the settings did not change")
    };
    let options = QueueOptions { max_items: 9, ..QueueOptions::default() };
    assert_eq!(answer, QueueAnswer::Options(options.clone()));
    assert_eq!(apply(&configure(None), &bounded), Verdict::Unchanged(QueueAnswer::Options(options)));
    assert!(QueueKind::is_listed(&bounded));
    let Verdict::Changed(paused, _) = apply(&QueueChange::Pause(true), &bounded) else {
        panic!("the queue was not paused")
    };
    let expected = QueueOptions { max_items: 9, is_paused: true, ..QueueOptions::default() };
    assert_eq!(apply(&configure(None), &paused), Verdict::Unchanged(QueueAnswer::Options(expected)));
    let removed = Verdict::Changed(QueueValue::default(), QueueAnswer::Removed(true));
    assert_eq!(apply(&QueueChange::Remove, &bounded), removed);
    let nothing = QueueValue::default();
    assert_eq!(apply(&QueueChange::Remove, &nothing), Verdict::Unchanged(QueueAnswer::Removed(false)));
    assert!(!QueueKind::is_listed(&nothing));
    assert_eq!(apply(&QueueChange::Pause(true), &nothing), Verdict::Unchanged(QueueAnswer::NoSuchQueue));
}

#[test]
fn encoded_settings_decode_unchanged() {
    let options = QueueOptions { max_items: 7, ..QueueOptions::default() };
    let value = QueueValue { options: Some(options), ..Default::default() };
    assert_eq!(QueueValue::decode(&record_of::<QueueKind>(ballot(), &value)), Ok(value));
}
