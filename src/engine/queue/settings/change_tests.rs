//! Tests of [`super::change`] and of the stored form.

use std::time::Duration;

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

const NO_QUEUE: QueueAnswer = QueueAnswer { before: None, options: None, spreading: None };

fn changed_to(options: QueueOptions) -> QueueAnswer {
    QueueAnswer { before: Some(QueueOptions::default()), options: Some(options), spreading: None }
}

fn stays(options: QueueOptions) -> QueueAnswer {
    QueueAnswer { before: Some(options.clone()), options: Some(options), spreading: None }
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
    assert_eq!(answer, QueueAnswer { before: None, options: Some(QueueOptions::default()), spreading: None });
    let Verdict::Changed(bounded, answer) = apply(&configure(Some(9)), &created) else {
        panic!("the settings did not change")
    };
    let options = QueueOptions { max_items: 9, ..QueueOptions::default() };
    let spreading = Some(ballot().token);
    assert_eq!(answer, QueueAnswer { spreading, ..changed_to(options.clone()) });
    let repeat = Verdict::Unchanged(QueueAnswer { spreading, ..stays(options.clone()) });
    assert_eq!(apply(&configure(Some(9)), &bounded), repeat);
    assert_eq!(apply(&QueueChange::Spread(Token::ZERO), &bounded), repeat);
    let Verdict::Changed(bounded, _) = apply(&QueueChange::Spread(ballot().token), &bounded) else {
        panic!("the change is still spreading")
    };
    assert_eq!(apply(&configure(None), &bounded), Verdict::Unchanged(stays(options)));
    assert!(QueueKind::is_listed(&bounded));
    let Verdict::Changed(paused, _) = apply(&QueueChange::Pause(true), &bounded) else {
        panic!("the queue was not paused")
    };
    let expected = QueueOptions { max_items: 9, is_paused: true, ..QueueOptions::default() };
    assert_eq!(apply(&configure(None), &paused), Verdict::Unchanged(stays(expected)));
    let removed = Verdict::Changed(
        QueueValue::default(),
        QueueAnswer { before: bounded.options.clone(), options: None, spreading: None },
    );
    assert_eq!(apply(&QueueChange::Remove, &bounded), removed);
    let nothing = QueueValue::default();
    assert_eq!(apply(&QueueChange::Remove, &nothing), Verdict::Unchanged(NO_QUEUE));
    assert!(!QueueKind::is_listed(&nothing));
    assert_eq!(apply(&QueueChange::Pause(true), &nothing), Verdict::Unchanged(NO_QUEUE));
}

#[test]
fn encoded_settings_decode_unchanged() {
    let options = QueueOptions { max_items: 7, ..QueueOptions::default() };
    let value = QueueValue { options: Some(options), used: None, spreading: Some(ballot().token) };
    assert_eq!(QueueValue::decode(&record_of::<QueueKind>(ballot(), &value)), Ok(value));
}

#[test]
fn restore_keeps_existing_settings_unless_it_overwrites() {
    let ages = Ages::unknown(ClusterSize::new(3).expect("a size"));
    let options = QueueOptions { max_items: 9, ..QueueOptions::default() };
    let restore = |overwrite, old: &QueueValue| {
        let change = QueueChange::Restore { options: options.clone(), overwrite };
        QueueKind::apply(&change, old, &Attempt::new(ballot(), &ages))
    };
    let existing = QueueValue { options: Some(QueueOptions::default()), ..Default::default() };
    let restored = QueueValue { options: Some(options.clone()), ..Default::default() };
    let created = QueueAnswer { before: None, options: Some(options.clone()), spreading: None };
    assert_eq!(restore(false, &QueueValue::default()), Verdict::Changed(restored.clone(), created));
    assert_eq!(restore(false, &existing), Verdict::Unchanged(stays(QueueOptions::default())));
    assert_eq!(restore(true, &existing), Verdict::Changed(restored, changed_to(options.clone())));
}

#[test]
fn queue_expires_only_if_it_was_not_used_since() {
    let ages = Ages::unknown(ClusterSize::new(3).expect("a size"));
    let apply = |change, old: &QueueValue, token| {
        let ballot = Ballot { token: Token::new(token).expect("a small number"), ..ballot() };
        QueueKind::apply(&change, old, &Attempt::new(ballot, &ages))
    };
    let options = QueueOptions { idle_expiry: Duration::from_secs(60), ..QueueOptions::default() };
    let Verdict::Changed(created, _) =
        apply(QueueChange::Configure(options.in_use()), &QueueValue::default(), 1)
    else {
        panic!("the queue was not created")
    };
    let Verdict::Changed(touched, _) = apply(QueueChange::Touch, &created, 2) else {
        panic!("no use was noted")
    };
    let expire = || QueueChange::Expire(created.used.expect("the queue can expire"));
    let removed = QueueAnswer { before: Some(options.clone()), options: None, spreading: None };
    assert_eq!(apply(expire(), &created, 3), Verdict::Changed(QueueValue::default(), removed));
    assert_eq!(apply(expire(), &touched, 3), Verdict::Unchanged(stays(options)));
    assert_eq!(apply(QueueChange::Touch, &QueueValue::default(), 3), Verdict::Unchanged(NO_QUEUE));
}

#[test]
fn stored_bytes_stay_as_they_were_released() {
    let ms = Duration::from_millis;
    let zero = QueueOptions {
        lease_ttl: ms(0),
        max_attempts: 0,
        backoff_min: ms(0),
        backoff_max: ms(0),
        done_retention: ms(0),
        ..QueueOptions::default()
    };
    let mut numbered = QueueOptions { is_paused: true, ..QueueOptions::default() };
    (numbered.lease_ttl, numbered.max_attempts, numbered.backoff_min) = (ms(1), 2, ms(3));
    (numbered.backoff_max, numbered.max_items, numbered.done_retention) = (ms(4), 5, ms(6));
    (numbered.max_in_flight, numbered.rate_limit) = (8, 9);
    (numbered.rate_period, numbered.idle_expiry) = (ms(10), ms(11));
    // The version, the length, and for each field eight times its tag and its value.
    let all = [3, 22, 8, 1, 16, 2, 24, 3, 32, 4, 40, 5, 48, 6, 56, 1, 64, 8, 72, 9, 80, 10, 88, 11];
    for (options, bytes) in [(zero, &[3, 0][..]), (numbered, &all)] {
        let value = QueueValue { options: Some(options), ..Default::default() };
        assert_eq!(value.encode(), bytes);
        assert_eq!(QueueValue::decode(&record_of::<QueueKind>(ballot(), &value)), Ok(value));
    }
}
