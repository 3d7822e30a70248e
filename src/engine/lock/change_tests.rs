//! Tests of [`super::change`] and [`super::rules`]: case by case, and with random sequences of
//! changes.
//!
//! Lock values are written as text, so that a case fits on one line:
//!
//! ```text
//! H=ann/1@10~30     held by ann under lease 1, with token 10, for 30 s
//! H=ann/1-@10~30    another call of ann may rely on the lease, too
//! H=ann/2-@10~30,r1 that call had lease 1, for 30 s
//! H=ann/_@10~30     released by ann; the slot stays reserved for 30 s
//! H=ann/1@10~30,s   shared; with `,d5` a lost_delay of 5 s, with `,m60` a min_hold of 60 s
//! L=3               up to three holders; otherwise one
//! O=2               on offer to daemon 2
//! W=2:12x3          daemon 2 has three waiters, the first with rank 12
//! W=2:12-15x3       the first wants to share the lock, and the one with rank 15 does not
//! W=2:12-x3         all of them want to share it
//! T=10  F=9         highest token, and token that was ended by force
//! ```
//!
//! A `!` before the `=` means that the stamp has expired, a `*` that this attempt has set it.
//! Attempts are those of daemon 1 with token 100 unless a case says otherwise.

use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;

use super::calls::{Calls, ReplacedLease};
use super::change::{Acquire, LockAnswer, LockChange, LockKind};
use super::value::{Holder, LockValue, MinHold, Offer, WaitRequest, WaitingDaemon};
use super::{Terms, rules};
use crate::consensus::register::stored::record_of;
use crate::consensus::register::{Ages, Attempt, Kind, Verdict};
use crate::node::operation::{Record, Stamp, Urgency};
use crate::types::ids::{LeaseId, Owner, ProposerId};
use crate::types::limits;
use crate::types::quorum::ClusterSize;
use crate::types::token::{Ballot, Token};

const NOW: u64 = 100;
const GRACE: Duration = Duration::from_secs(2);
const ENTRY_TTL: Duration = Duration::from_secs(16);
const DAY: Duration = Duration::from_secs(86_400);

fn token(value: u64) -> Token {
    Token::new(value).expect("small")
}

fn lease(number: u8) -> LeaseId {
    LeaseId::from_bytes([number; 16])
}

fn ballot(value: u64, daemon: u64) -> Ballot {
    Ballot { token: token(value), proposer: ProposerId(daemon) }
}

fn number_of(id: LeaseId) -> u8 {
    u8::from_str_radix(&id.expose()[..2], 16).expect("hexadecimal")
}

fn owner(name: &str) -> Owner {
    Owner::parse(name).expect("a good owner")
}

/// Parses a value. Also returns the stamps that have expired.
fn value(words: &str) -> (LockValue, Vec<Stamp>) {
    let mut value = LockValue::default();
    let mut expired = Vec::new();
    let mut offers = Vec::new();
    let number = |text: &str| text.parse::<u64>().expect("a number");
    for word in words.split_whitespace() {
        let (field, content) = word.split_once('=').expect("field=content");
        let (field, is_expired) = field.strip_suffix('!').map_or((field, false), |field| (field, true));
        let stamp = match field {
            "H" => {
                let holder = holder(content);
                let stamp = holder.stamp;
                value.holders.push(holder);
                stamp
            }
            "O" => {
                let stamp = Stamp { ballot: ballot(2, number(content)), ordinal: 1 };
                offers.push((ProposerId(number(content)), stamp));
                stamp
            }
            "W" => {
                let entry = entry(content);
                value.wait_queue.push(entry);
                entry.stamp
            }
            "L" => {
                value.limit = number(content) as u32;
                continue;
            }
            "T" => {
                value.highest_token = token(number(content));
                continue;
            }
            "F" => {
                value.forced_token = token(number(content));
                continue;
            }
            _ => panic!("{word}"),
        };
        if is_expired {
            expired.push(stamp);
        }
    }
    for (daemon, stamp) in offers {
        let entry = value.wait_queue.iter_mut().find(|entry| entry.daemon == daemon).expect("it waits");
        entry.offer = Some(Offer { stamp, grace_ms: GRACE.as_millis() as u64 });
    }
    value.limit = value.limit.max(1);
    (value, expired)
}

fn holder(text: &str) -> Holder {
    let number = |text: &str| text.parse::<u64>().expect("a number");
    let (owner, rest) = text.split_once('/').expect("owner/lease");
    let (id, rest) = rest.split_once('@').expect("lease@token");
    let (granted, rest) = rest.split_once('~').expect("token~ttl");
    let mut parts = rest.split(',');
    let ttl = number(parts.next().expect("a ttl"));
    let stamp = Stamp { ballot: ballot(1, number(granted)), ordinal: 0 };
    let mut holder = Holder {
        lease_id: (id != "_").then(|| lease(number(id.trim_end_matches('-')) as u8)),
        calls: Calls { is_original: !id.ends_with('-'), ..Calls::ONE },
        owner: self::owner(owner),
        token: token(number(granted)),
        is_shared: false,
        ttl_ms: ttl * 1_000,
        lost_delay_ms: 0,
        stamp,
        shares_stamp: false,
        min_hold: None,
        attributes: vec![],
        extended_by: None,
    };
    for part in parts {
        match part.split_at(1) {
            ("s", _) => holder.is_shared = true,
            ("d", seconds) => holder.lost_delay_ms = number(seconds) * 1_000,
            ("r", id) => {
                holder.calls.replaced = Some(ReplacedLease {
                    lease_id: lease(number(id.trim_end_matches('-')) as u8),
                    is_original: !id.ends_with('-'),
                    ttl_ms: 30_000,
                    stamp: Stamp { ordinal: 8, ..stamp },
                });
            }
            ("m", seconds) => {
                let granted = Stamp { ordinal: 7, ..stamp };
                holder.min_hold =
                    Some(MinHold { granted, length_ms: number(seconds) * 1_000, is_relied_on: false });
            }
            _ => panic!("{part}"),
        }
    }
    holder
}

fn entry(text: &str) -> WaitingDaemon {
    let number = |text: &str| text.parse::<u64>().expect("a number");
    let (daemon, rest) = text.split_once(':').expect("daemon:rank");
    let (ranks, count) = rest.split_once('x').expect("rank x count");
    let (rank, exclusive) = ranks.split_once('-').unwrap_or((ranks, ranks));
    WaitingDaemon {
        daemon: ProposerId(number(daemon)),
        rank: token(number(rank)),
        exclusive: (!exclusive.is_empty()).then(|| token(number(exclusive))),
        count: number(count) as u32,
        stamp: Stamp { ballot: ballot(3, number(daemon)), ordinal: 2 },
        ttl_ms: ENTRY_TTL.as_millis() as u64,
        offer: None,
    }
}

/// Writes a value as text, with a `*` where this ballot set the stamp.
fn text_of(value: &LockValue, attempt: Ballot) -> String {
    let mut words = Vec::new();
    let mark = |stamp: Stamp, ordinal: u8| {
        if stamp.ballot != attempt {
            ""
        } else if stamp.ordinal == ordinal {
            "*"
        } else {
            "?"
        }
    };
    if value.is_used() && value.limit > 1 {
        words.push(format!("L={}", value.limit));
    }
    for h in &value.holders {
        let id = h.lease_id.map_or("_".to_owned(), |id| number_of(id).to_string());
        let taken_over = if h.calls.is_original { "" } else { "-" };
        let mut word =
            format!("H{}={}/{id}{taken_over}@{}~{}", mark(h.stamp, 0), h.owner, h.token, h.ttl_ms / 1_000);
        if h.is_shared {
            word += ",s";
        }
        if h.lost_delay_ms > 0 {
            word += &format!(",d{}", h.lost_delay_ms / 1_000);
        }
        if let Some(min) = h.min_hold {
            word += &format!(",m{}", min.length_ms / 1_000);
        }
        if let Some(replaced) = h.calls.replaced {
            let taken_over = if replaced.is_original { "" } else { "-" };
            word += &format!(",r{}{taken_over}", number_of(replaced.lease_id));
        }
        words.push(word);
    }
    for entry in &value.wait_queue {
        if let Some(offer) = entry.offer {
            words.push(format!("O{}={}", mark(offer.stamp, 1), entry.daemon.0));
        }
    }
    for entry in &value.wait_queue {
        let mark = mark(entry.stamp, 2);
        let exclusive = match entry.exclusive {
            Some(rank) if rank == entry.rank => String::new(),
            Some(rank) => format!("-{rank}"),
            None => "-".to_owned(),
        };
        words.push(format!("W{mark}={}:{}{exclusive}x{}", entry.daemon.0, entry.rank, entry.count));
    }
    words.push(format!("T={}", value.highest_token));
    if value.forced_token != Token::ZERO {
        words.push(format!("F={}", value.forced_token));
    }
    words.join(" ")
}

fn answer_text(answer: &LockAnswer) -> String {
    let holder = |contention: &super::Contention| match &contention.holder {
        Some(holder) => format!("{}@{}", holder.owner, holder.token),
        None => "free".to_owned(),
    };
    match answer {
        LockAnswer::Held { lease_id, token, owner, ttl, .. } => {
            format!("held {owner}/{}@{token}~{}", number_of(*lease_id), ttl.as_secs())
        }
        LockAnswer::OtherLimit { limit } => format!("limit {limit}"),
        LockAnswer::Contended(c) => format!("contended {} {}", holder(c), c.waiters),
        LockAnswer::Waiting { contention: c, ahead, .. } => {
            format!("waiting {} {} behind {ahead}", holder(c), c.waiters)
        }
        LockAnswer::Lost { forced_token } => format!("lost {forced_token}"),
        LockAnswer::Ended => "ended".to_owned(),
        LockAnswer::NothingToEnd { highest_token } => format!("nothing {highest_token}"),
    }
}

fn ages(value: &LockValue, expired: &[Stamp]) -> Ages {
    let age = |(stamp, _)| (stamp, if expired.contains(&stamp) { DAY } else { Duration::ZERO });
    let reserved = value.holders.iter().flat_map(Holder::timers);
    let answer: Vec<_> = LockKind::stamps(value).into_iter().chain(reserved).map(age).collect();
    Ages::of(ClusterSize::new(3).expect("three"), vec![answer.clone(), answer], 1)
}

/// Applies a change; returns the new value and the answer as text.
fn apply(old: &str, change: &LockChange) -> (String, String) {
    apply_as(old, change, ballot(NOW, 1))
}

fn apply_as(old: &str, change: &LockChange, ballot: Ballot) -> (String, String) {
    let (old, expired) = value(old);
    let ages = ages(&old, &expired);
    match LockKind::apply(change, &old, &Attempt::new(ballot, &ages)) {
        Verdict::Unchanged(answer) => ("same".to_owned(), answer_text(&answer)),
        Verdict::Changed(new, answer) => {
            check(&new);
            (text_of(&new, ballot), answer_text(&answer))
        }
    }
}

/// The invariants of every value that a change returns.
fn check(value: &LockValue) {
    let shown = text_of(value, Ballot::ZERO);
    let key = |entry: &WaitingDaemon| (entry.rank, entry.daemon);
    assert!(value.wait_queue.is_sorted_by_key(key), "the wait queue is not sorted by rank: {shown}");
    for entry in &value.wait_queue {
        let entries = value.wait_queue.iter().filter(|other| other.daemon == entry.daemon).count();
        assert_eq!(entries, 1, "a daemon has two entries: {shown}");
    }
    for entry in &value.wait_queue {
        let is_next = rules::is_next_daemon(entry, value);
        assert_eq!(entry.offer.is_some(), is_next, "offers are not for the waiters that are next: {shown}");
    }
    let (shared, alone): (Vec<_>, Vec<_>) = value.holders.iter().partition(|holder| holder.is_shared);
    assert!(shared.is_empty() || alone.is_empty(), "a holder that does not share has company: {shown}");
    assert!(alone.len() <= value.limit as usize, "too many holders: {shown}");
    assert!(value.holders.is_sorted_by(|a, b| a.token < b.token), "two holders have one token: {shown}");
    let known = value.holders.iter().all(|holder| holder.token <= value.highest_token);
    assert!(known && value.forced_token <= value.highest_token, "highest_token is not the highest: {shown}");
    assert_eq!(
        LockValue::decode(&record_of::<LockKind>(ballot(200, 1), value)).as_ref(),
        Ok(value),
        "changed by encoding and decoding: {shown}"
    );
}

/// Checks a change on several values. Each row has the old value, the new value and the answer.
fn table(change: &LockChange, rows: &[(&str, &str, &str)]) {
    for (old, new, answer) in rows {
        let expected = ((*new).to_owned(), (*answer).to_owned());
        assert_eq!(apply(old, change), expected, "\n{change:?}\non {old}");
    }
}

/// Bob tries once, under lease 7, for 60 s.
fn once() -> Acquire {
    Acquire {
        lease_id: lease(7),
        owner: owner("bob"),
        terms: Terms::exclusive(Duration::from_secs(60)),
        attributes: vec![],
        grace: GRACE,
        waiting: None,
        extended_by: None,
    }
}

/// The only waiter of daemon 1, with rank 50.
fn first() -> WaitRequest {
    WaitRequest {
        daemon: ProposerId(1),
        rank: token(50),
        first: true,
        next: None,
        next_exclusive: None,
        count: 1,
        entry_ttl: ENTRY_TTL,
        renew: false,
    }
}

fn wait(waiting: WaitRequest) -> LockChange {
    LockChange::Acquire(Acquire { waiting: Some(waiting), ..once() })
}

#[test]
fn single_try_never_overtakes_waiters() {
    table(
        &LockChange::Acquire(once()),
        &[
            ("", "H*=bob/7@100~60 T=100", "held bob/7@100~60"),
            ("T=99", "H*=bob/7@100~60 T=100", "held bob/7@100~60"),
            // Held by another client, whose lease has expired or not.
            ("H=ann/1@10~30 T=10", "same", "contended ann@10 0"),
            ("H=ann/1@10~30 W=2:12x3 W=3:13x1 T=10", "same", "contended ann@10 4"),
            ("H!=ann/1@10~30 T=10", "H*=bob/7@100~60 T=100", "held bob/7@100~60"),
            // Another client waits: the lock is offered to it.
            ("H!=ann/1@10~30 W=2:12x3 T=10", "O*=2 W=2:12x3 T=10", "contended free 3"),
            ("H!=ann/1@10~30 W=1:12x3 T=10", "O*=1 W=1:12x3 T=10", "contended free 3"),
            ("O=2 W=2:12x3 T=10", "same", "contended free 3"),
            ("O=1 W=1:12x3 T=10", "same", "contended free 3"),
            // A daemon that let its offer expire leaves the queue. If no other waits, the lock is
            // free.
            ("O!=2 W=2:12x3 W=3:13x1 T=10", "O*=3 W=3:13x1 T=10", "contended free 1"),
            ("O!=2 W=2:12x3 T=10", "H*=bob/7@100~60 T=100", "held bob/7@100~60"),
            // Expired entries are removed, together with an offer to their daemon.
            ("O=2 W!=2:12x3 T=10", "H*=bob/7@100~60 T=100", "held bob/7@100~60"),
            ("O=2 W!=2:12x3 W=3:13x1 T=10", "O*=3 W=3:13x1 T=10", "contended free 1"),
            ("H!=ann/1@10~30 W!=2:12x3 T=10", "H*=bob/7@100~60 T=100", "held bob/7@100~60"),
            // While the lock is held, a single try removes nothing.
            ("H=ann/1@10~30 W!=2:12x3 T=10", "same", "contended ann@10 3"),
            // The token that an operator ended is kept.
            ("T=10 F=10", "H*=bob/7@100~60 T=100 F=10", "held bob/7@100~60"),
        ],
    );
}

#[test]
fn same_owner_gets_its_lease_under_a_new_id() {
    let rows = [
        ("H=bob/1@10~30 T=10", "H*=bob/7-@10~60,r1 T=10", "held bob/7@10~60"),
        // Also after it expired, if no other client has held the lock since.
        ("H!=bob/1@10~30 T=10", "H*=bob/7@10~60 T=10", "held bob/7@10~60"),
        ("H!=bob/1@10~30 W=2:12x3 T=10", "H*=bob/7@10~60 W=2:12x3 T=10", "held bob/7@10~60"),
        // The owner may still rely on the longer TTL of the earlier call.
        ("H=bob/1@10~90 T=10", "H*=bob/7-@10~90,r1 T=10", "held bob/7@10~60"),
        // A repeat of the same attempt keeps the original lease id.
        ("H=bob/7@10~60 T=10", "H*=bob/7@10~60 T=10", "held bob/7@10~60"),
        ("H=bob/7-@10~60 T=10", "H*=bob/7-@10~60 T=10", "held bob/7@10~60"),
        ("H=bob/7-@10~60,r1 T=10", "H*=bob/7-@10~60,r1 T=10", "held bob/7@10~60"),
        // The attempt was late, and another call of the owner has come in between.
        ("H=bob/1-@10~30,r7 T=10", "H*=bob/7-@10~60,r1 T=10", "held bob/7@10~60"),
        ("H=bob/2-@10~30,r1 T=10", "H*=bob/7-@10~60,r2- T=10", "held bob/7@10~60"),
    ];
    table(&LockChange::Acquire(once()), &rows);
    table(&wait(first()), &rows);
    table(
        &wait(WaitRequest { next: Some(token(60)), next_exclusive: Some(token(60)), count: 2, ..first() }),
        &[
            (
                "H=bob/1@10~30 W=1:50x2 W=2:55x1 T=10",
                "H*=bob/7-@10~60,r1 W=2:55x1 W*=1:60x1 T=10",
                "held bob/7@10~60",
            ),
            (
                "H=bob/1@10~30 W=1:50x2 W=2:65x1 T=10",
                "H*=bob/7-@10~60,r1 W*=1:60x1 W=2:65x1 T=10",
                "held bob/7@10~60",
            ),
        ],
    );
}

#[test]
fn reacquire_keeps_attributes_unless_given_new_ones() {
    let (mut old, _) = value("H=bob/1@10~30 T=10");
    let pair = |text: &str| vec![("on".to_owned(), text.to_owned())];
    old.holders[0].attributes = pair("here");
    let ages = ages(&old, &[]);
    let attempt = Attempt::new(ballot(NOW, 1), &ages);
    for (given, kept) in [(vec![], pair("here")), (pair("there"), pair("there"))] {
        let change = LockChange::Acquire(Acquire { attributes: given, ..once() });
        let Verdict::Changed(new, _) = LockKind::apply(&change, &old, &attempt) else { panic!("held") };
        assert_eq!(new.holders[0].attributes, kept);
    }
}

#[test]
fn lock_goes_to_lowest_rank() {
    let got = "held bob/7@100~60";
    table(
        &wait(first()),
        &[
            ("", "H*=bob/7@100~60 T=100", got),
            ("H!=ann/1@10~30 T=10", "H*=bob/7@100~60 T=100", got),
            // The daemon's own entry is removed with the grant; others stay.
            ("H!=ann/1@10~30 W=1:50x1 T=10", "H*=bob/7@100~60 T=100", got),
            ("H!=ann/1@10~30 W=1:50x1 W=2:60x2 T=10", "H*=bob/7@100~60 W=2:60x2 T=100", got),
            ("O=1 W=1:50x1 W=2:60x2 T=10", "H*=bob/7@100~60 W=2:60x2 T=100", got),
            // A lower rank of another daemon is served first; a higher one is not.
            ("H!=ann/1@10~30 W=2:40x2 T=10", "O*=2 W=2:40x2 W*=1:50x1 T=10", "waiting free 3 behind 2"),
            ("H!=ann/1@10~30 W=2:60x2 T=10", "H*=bob/7@100~60 W=2:60x2 T=100", got),
            // On offer to another daemon; the offer has expired or not.
            ("O=2 W=2:40x2 W=1:50x1 T=10", "same", "waiting free 3 behind 2"),
            ("O=2 W=2:40x2 T=10", "O=2 W=2:40x2 W*=1:50x1 T=10", "waiting free 3 behind 2"),
            ("O!=2 W=2:40x2 W=1:50x1 T=10", "H*=bob/7@100~60 T=100", got),
            (
                "O!=2 W=2:40x2 W=3:45x1 W=1:50x1 T=10",
                "O*=3 W=3:45x1 W=1:50x1 T=10",
                "waiting free 2 behind 1",
            ),
            // A lower rank arrives late, when the lock is on offer already.
            ("O=2 W=2:60x2 T=10", "H*=bob/7@100~60 W=2:60x2 T=100", got),
            // Our own offer has expired: we still get the lock if no other waiter is ahead.
            ("O!=1 W=1:50x1 T=10", "H*=bob/7@100~60 T=100", got),
            ("O!=1 W=2:40x1 W=1:50x1 T=10", "O*=2 W=2:40x1 W*=1:50x1 T=10", "waiting free 2 behind 1"),
            // Expired entries are not ahead of us.
            ("H!=ann/1@10~30 W!=2:40x2 T=10", "H*=bob/7@100~60 T=100", got),
            ("O=2 W!=2:40x2 W=1:50x1 T=10", "H*=bob/7@100~60 T=100", got),
        ],
    );
}

#[test]
fn grant_passes_entry_to_next_waiter_of_daemon() {
    let change =
        wait(WaitRequest { next: Some(token(60)), next_exclusive: Some(token(60)), count: 3, ..first() });
    let got = "held bob/7@100~60";
    table(
        &change,
        &[
            ("", "H*=bob/7@100~60 W*=1:60x2 T=100", got),
            ("O=1 W=1:50x3 W=2:55x1 W=3:65x1 T=10", "H*=bob/7@100~60 W=2:55x1 W*=1:60x2 W=3:65x1 T=100", got),
        ],
    );
}

#[test]
fn daemon_has_one_entry_with_its_lowest_rank() {
    table(
        &wait(first()),
        &[
            ("H=ann/1@10~30 T=10", "H=ann/1@10~30 W*=1:50x1 T=10", "waiting ann@10 1 behind 0"),
            ("H=ann/1@10~30 W=1:50x1 T=10", "same", "waiting ann@10 1 behind 0"),
            (
                "H=ann/1@10~30 W=2:40x2 W=3:60x1 T=10",
                "H=ann/1@10~30 W=2:40x2 W*=1:50x1 W=3:60x1 T=10",
                "waiting ann@10 4 behind 2",
            ),
            // The daemon's first waiter has left: the entry takes our rank.
            (
                "H=ann/1@10~30 W=1:30x2 W=2:40x1 T=10",
                "H=ann/1@10~30 W=2:40x1 W*=1:50x1 T=10",
                "waiting ann@10 2 behind 1",
            ),
            ("H=ann/1@10~30 W=1:70x2 T=10", "H=ann/1@10~30 W*=1:50x1 T=10", "waiting ann@10 1 behind 0"),
        ],
    );
    table(
        &wait(WaitRequest { renew: true, count: 4, ..first() }),
        &[("H=ann/1@10~30 W=1:50x1 T=10", "H=ann/1@10~30 W*=1:50x4 T=10", "waiting ann@10 4 behind 0")],
    );
    // A waiter that is not its daemon's first neither raises the rank nor gets the lock earlier.
    let later = wait(WaitRequest { first: false, ..first() });
    table(
        &later,
        &[
            ("H=ann/1@10~30 W=1:40x1 T=10", "same", "waiting ann@10 1 behind 0"),
            ("H=ann/1@10~30 W=1:60x1 T=10", "H=ann/1@10~30 W*=1:50x1 T=10", "waiting ann@10 1 behind 0"),
            ("H=ann/1@10~30 T=10", "H=ann/1@10~30 W*=1:50x1 T=10", "waiting ann@10 1 behind 0"),
            ("O=1 W=1:40x1 T=10", "same", "waiting free 1 behind 0"),
            ("H!=ann/1@10~30 W=1:40x1 T=10", "O*=1 W=1:40x1 T=10", "waiting free 1 behind 0"),
        ],
    );
    let renewed = wait(WaitRequest { first: false, renew: true, ..first() });
    let row = ("H=ann/1@10~30 W=1:40x1 T=10", "H=ann/1@10~30 W*=1:40x1 T=10", "waiting ann@10 1 behind 0");
    table(&renewed, &[row]);
}

#[test]
fn each_grant_of_a_round_has_its_own_token() {
    let (old, _) = value("T=10");
    let ages = ages(&old, &[]);
    let attempt = Attempt::new(ballot(NOW, 1), &ages);
    let mut new = old;
    let changes = [
        LockChange::Acquire(once()),
        LockChange::Release { lease_id: lease(7), grace: GRACE },
        LockChange::Acquire(Acquire { owner: owner("eve"), ..once() }),
    ];
    for (change, place) in changes.iter().zip(0..) {
        let Verdict::Changed(next, _) = LockKind::apply(change, &new, &Attempt { place, ..attempt }) else {
            panic!("{change:?} changes the lock")
        };
        new = next;
    }
    assert_eq!(text_of(&new, ballot(NOW, 1)), "H*=eve/7@102~60 T=102");
}

/// Bob tries once, on these terms.
fn on(terms: Terms) -> LockChange {
    LockChange::Acquire(Acquire { terms: Terms { ttl: once().terms.ttl, ..terms }, ..once() })
}

#[test]
fn semaphore_is_full_at_its_limit() {
    let two = Terms { limit: 2, ..once().terms };
    table(
        &on(two),
        &[
            ("", "L=2 H*=bob/7@100~60 T=100", "held bob/7@100~60"),
            ("L=2 H=ann/1@10~30 T=10", "L=2 H=ann/1@10~30 H*=bob/7@100~60 T=100", "held bob/7@100~60"),
            ("L=2 H=ann/1@10~30 H=cy/2@11~30 T=11", "same", "contended ann@10 0"),
            (
                "L=2 H=ann/1@10~30 H!=cy/2@11~30 T=11",
                "L=2 H=ann/1@10~30 H*=bob/7@100~60 T=100",
                "held bob/7@100~60",
            ),
            // A waiter comes first, also if there is room for one client only.
            ("L=2 H=ann/1@10~30 O=2 W=2:12x1 T=10", "same", "contended ann@10 1"),
            // The limit can change when no client uses the lock.
            ("L=3 H=ann/1@10~30 T=10", "same", "limit 3"),
            ("H=ann/1@10~30 T=10", "same", "limit 1"),
            ("L=3 O=2 W=2:12x1 T=10", "same", "limit 3"),
            ("L=3 H!=ann/1@10~30 T=10", "L=2 H*=bob/7@100~60 T=100", "held bob/7@100~60"),
            ("L=3 H=bob/1@10~30 T=10", "same", "limit 3"),
        ],
    );
}

#[test]
fn free_slots_are_offered_to_several_daemons() {
    let release = LockChange::Release { lease_id: lease(1), grace: GRACE };
    table(
        &release,
        &[
            // Every daemon whose first waiter arrived before all waiters without an offer has one.
            (
                "L=2 H=ann/1@10~30 H=cy/2@11~30 W=2:12x1 W=3:13x1 T=11",
                "L=2 H=cy/2@11~30 O*=2 W=2:12x1 W=3:13x1 T=11",
                "ended",
            ),
            (
                "H=ann/1@10~30 W=2:12-x1 W=3:13-x2 W=4:14x1 T=10",
                "O*=2 O*=3 W=2:12-x1 W=3:13-x2 W=4:14x1 T=10",
                "ended",
            ),
            ("H=ann/1@10~30 W=2:12x1 W=3:13-x2 T=10", "O*=2 W=2:12x1 W=3:13-x2 T=10", "ended"),
        ],
    );
}

#[test]
fn readers_share_and_writers_are_alone() {
    let shared = Terms { is_shared: true, ..once().terms };
    table(
        &on(shared),
        &[
            ("", "H*=bob/7@100~60,s T=100", "held bob/7@100~60"),
            ("H=ann/1@10~30,s T=10", "H=ann/1@10~30,s H*=bob/7@100~60,s T=100", "held bob/7@100~60"),
            ("H=ann/1@10~30 T=10", "same", "contended ann@10 0"),
            // A reader passes waiting readers, but no waiting writer.
            (
                "H=ann/1@10~30,s O=2 W=2:12-x1 T=10",
                "H=ann/1@10~30,s H*=bob/7@100~60,s O=2 W=2:12-x1 T=100",
                "held bob/7@100~60",
            ),
            ("H=ann/1@10~30,s W=2:12x1 T=10", "same", "contended ann@10 1"),
            ("H=ann/1@10~30,s O=2 W=2:12-13x2 T=10", "same", "contended ann@10 2"),
            // An owner that has the lock to itself alone waits for itself.
            ("H=bob/1@10~30 T=10", "same", "contended bob@10 0"),
            ("H=bob/1@10~30,s T=10", "H*=bob/7-@10~60,s,r1 T=10", "held bob/7@10~60"),
        ],
    );
    table(
        &LockChange::Acquire(once()),
        &[
            ("H=ann/1@10~30,s T=10", "same", "contended ann@10 0"),
            ("H!=ann/1@10~30,s H=cy/2@11~30,s T=11", "same", "contended cy@11 0"),
            ("H!=ann/1@10~30,s H!=cy/2@11~30,s T=11", "H*=bob/7@100~60 T=100", "held bob/7@100~60"),
        ],
    );
}

#[test]
fn slot_stays_reserved_as_long_as_its_holder_asked() {
    let minute = Duration::from_secs(60);
    let terms = Terms { min_hold: minute, lost_delay: minute / 2, ..once().terms };
    table(&on(terms), &[("", "H*=bob/7@100~60,d30,m60 T=100", "held bob/7@100~60")]);
    let release = LockChange::Release { lease_id: lease(1), grace: GRACE };
    table(
        &release,
        &[
            // Only `min_hold` matters after a release. The slot is no longer a lease.
            ("H=ann/1@10~30,d5 T=10", "T=10", "ended"),
            ("H=ann/1@10~30,d5,m60 T=10", "H=ann/_@10~60 T=10", "ended"),
            ("H=ann/1@10~30,m60 W=2:12x1 T=10", "H=ann/_@10~60 W=2:12x1 T=10", "ended"),
            ("H=ann/_@10~60 T=10", "same", "nothing 10"),
        ],
    );
    let force = LockChange::Force { token: token(10), grace: GRACE };
    table(
        &force,
        &[
            // A client that loses its lease may still be working. An operator can end that, too.
            ("H=ann/1@10~30,d5,m60 T=10", "H*=ann/_@10~0,d5 T=10 F=10", "ended"),
            ("H=ann/_@10~60 T=10", "T=10 F=10", "ended"),
        ],
    );
    // Others wait, the owner too.
    table(&LockChange::Acquire(once()), &[("H=bob/_@10~60 T=10", "same", "contended bob@10 0")]);
}

#[test]
fn extend_needs_a_lease_id_of_the_holder() {
    let extend = |ttl: Option<u64>| LockChange::Extend {
        lease_id: lease(1),
        ttl: ttl.map(Duration::from_secs),
        urgency: Urgency::Urgent,
    };
    table(
        &extend(None),
        &[
            ("H=ann/1@10~30 T=10", "H*=ann/1@10~30 T=10", "held ann/1@10~30"),
            ("H!=ann/1@10~30 T=10", "H*=ann/1@10~30 T=10", "held ann/1@10~30"),
            ("H=ann/1-@10~30 W=2:12x1 T=10", "H*=ann/1-@10~30 W=2:12x1 T=10", "held ann/1@10~30"),
            // No call of the owner was answered with this id.
            ("H=ann/2-@10~30 T=10", "same", "lost 0"),
            ("H=bob/7@20~30 T=20", "same", "lost 0"),
            ("T=10", "same", "lost 0"),
            ("", "same", "lost 0"),
            ("T=10 F=10", "same", "lost 10"),
            ("H=bob/7@20~30 T=20 F=10", "same", "lost 10"),
            ("O=2 W=2:12x1 T=10", "same", "lost 0"),
        ],
    );
    table(
        &extend(Some(5)),
        &[
            ("H=ann/1@10~30 T=10", "H*=ann/1@10~30 T=10", "held ann/1@10~5"),
            ("H!=ann/1@10~30 T=10", "H*=ann/1@10~5 T=10", "held ann/1@10~5"),
        ],
    );
}

/// Values with lease 1 and token 10, and what is left when that lease ends.
const ENDINGS: [(&str, &str); 8] = [
    ("H=ann/1@10~30 T=10", "T=10"),
    ("H!=ann/1@10~30 T=10", "T=10"),
    ("H=ann/1@10~30 W=2:12x3 T=10", "O*=2 W=2:12x3 T=10"),
    ("H=ann/1@10~30 W=3:11x1 W=2:12x3 T=10", "O*=3 W=3:11x1 W=2:12x3 T=10"),
    ("H=ann/1@10~30 W=1:11x1 W=2:12x3 T=10", "O*=1 W=1:11x1 W=2:12x3 T=10"),
    ("H=ann/1@10~30 W!=3:11x1 W=2:12x3 T=10", "O*=2 W=2:12x3 T=10"),
    ("H=ann/1@10~30 W!=3:11x1 W!=2:12x3 T=10", "T=10"),
    ("H!=ann/1@10~30 W=2:12x3 T=10", "O*=2 W=2:12x3 T=10"),
];

/// Values without lease 1 and token 10.
const NO_ENDINGS: [&str; 4] = ["", "T=20", "O=2 W=2:12x1 T=20", "H=bob/7@20~30 W!=2:12x1 T=20"];

#[test]
fn ended_lease_offers_lock_to_lowest_rank() {
    let release = LockChange::Release { lease_id: lease(1), grace: GRACE };
    let abandon = LockChange::Abandon { lease_id: lease(1), grace: GRACE };
    let force = LockChange::Force { token: token(10), grace: GRACE };
    for (old, new) in ENDINGS {
        table(&release, &[(old, new, "ended")]);
        table(&abandon, &[(old, new, "ended")]);
        table(&force, &[(old, &format!("{new} F=10"), "ended")]);
    }
    for change in [release, abandon, force] {
        for old in NO_ENDINGS {
            let highest = if old.is_empty() { "nothing 0" } else { "nothing 20" };
            table(&change, &[(old, "same", highest)]);
        }
    }
}

#[test]
fn replaced_lease_id_ends_nothing() {
    let release = LockChange::Release { lease_id: lease(1), grace: GRACE };
    let abandon = LockChange::Abandon { lease_id: lease(1), grace: GRACE };
    let force = LockChange::Force { token: token(10), grace: GRACE };
    for (old, released, abandoned, forced) in [
        ("H=ann/1@10~30 T=10", "T=10", "T=10", "T=10 F=10"),
        // The owner acquired again under another id, and then under the first id once more.
        ("H=ann/2-@10~30 T=10", "same", "same", "T=10 F=10"),
        ("H=ann/1-@10~30 T=10", "T=10", "same", "T=10 F=10"),
        ("H=ann/1@11~30 T=11", "T=11", "T=11", "same"),
    ] {
        assert_eq!(apply(old, &release).0, released, "release {old}");
        assert_eq!(apply(old, &abandon).0, abandoned, "abandon {old}");
        assert_eq!(apply(old, &force).0, forced, "force {old}");
    }
}

#[test]
fn lease_stays_until_both_calls_have_given_it_up() {
    let abandon = |id| LockChange::Abandon { lease_id: lease(id), grace: GRACE };
    let both = "H=ann/2-@10~60,r1 W=3:12x1 T=10";
    table(&abandon(2), &[(both, "H=ann/1@10~30 W=3:12x1 T=10", "ended")]);
    table(
        &abandon(1),
        &[(both, "H=ann/2@10~60 W=3:12x1 T=10", "ended"), ("H=ann/2-@10~60 T=10", "same", "nothing 10")],
    );
    table(&abandon(3), &[(both, "same", "nothing 10")]);
    // The owner has released the lease of the first call, and relies on the second.
    let release = LockChange::Release { lease_id: lease(1), grace: GRACE };
    table(&release, &[(both, "H=ann/2@10~60 W=3:12x1 T=10", "nothing 10")]);
    // Not every call is known.
    table(&abandon(2), &[("H=ann/2-@10~60,r1- T=10", "H=ann/1-@10~30 T=10", "ended")]);
    table(&abandon(1), &[("H=ann/2-@10~60,r1- T=10", "H=ann/2-@10~60 T=10", "ended")]);
}

/// A stored value may lack the lease that was replaced.
#[test]
fn lease_of_unknown_calls_can_not_be_abandoned() {
    let (mut value, _) = value("H=ann/2-@10~60,r1 T=10");
    value.holders[0].calls.replaced = None;
    let ages = ages(&value, &[]);
    let abandon = LockChange::Abandon { lease_id: lease(2), grace: GRACE };
    let verdict = LockKind::apply(&abandon, &value, &Attempt::new(ballot(NOW, 1), &ages));
    assert!(matches!(verdict, Verdict::Unchanged(_)), "{verdict:?}");
}

#[test]
fn leave_removes_entry_and_passes_offer_on() {
    let leave = LockChange::Leave { daemon: ProposerId(1), grace: GRACE };
    table(
        &leave,
        &[
            ("", "same", "nothing 0"),
            ("H=ann/1@10~30 W=2:12x1 T=10", "same", "nothing 10"),
            ("H=ann/1@10~30 W=1:11x2 W=2:12x1 T=10", "H=ann/1@10~30 W=2:12x1 T=10", "ended"),
            ("O=1 W=1:11x2 T=10", "T=10", "ended"),
            ("O=1 W=1:11x2 W=2:12x1 T=10", "O*=2 W=2:12x1 T=10", "ended"),
            ("O=1 W=1:11x2 W!=3:12x1 W=2:13x1 T=10", "O*=2 W=2:13x1 T=10", "ended"),
            // On offer to another daemon.
            ("O=2 W=2:11x1 T=10", "same", "nothing 10"),
            ("O=2 W=2:11x1 W=1:12x2 T=10", "O=2 W=2:11x1 T=10", "ended"),
            ("O!=2 W=2:11x1 W=1:12x2 W=3:13x1 T=10", "O*=3 W=3:13x1 T=10", "ended"),
            ("O!=2 W=2:11x1 W=1:12x2 T=10", "T=10", "ended"),
            // Expired entries of other daemons are removed, too.
            ("H=ann/1@10~30 W=1:11x2 W!=2:12x1 T=10", "H=ann/1@10~30 T=10", "ended"),
        ],
    );
}

#[test]
fn only_a_single_try_is_soft() {
    assert!(LockKind::is_soft(&LockChange::Acquire(once())));
    let others = [
        wait(first()),
        LockChange::Extend { lease_id: lease(1), ttl: None, urgency: Urgency::Urgent },
        LockChange::Release { lease_id: lease(1), grace: GRACE },
        LockChange::Abandon { lease_id: lease(1), grace: GRACE },
        LockChange::Force { token: token(1), grace: GRACE },
        LockChange::Leave { daemon: ProposerId(1), grace: GRACE },
    ];
    for change in others {
        assert!(!LockKind::is_soft(&change), "{change:?}");
    }
}

#[test]
fn tidy_removes_what_has_expired() {
    table(
        &LockChange::Tidy { grace: GRACE },
        &[
            ("", "same", "nothing 0"),
            ("T=10 F=10", "same", "nothing 10"),
            ("H=ann/1@10~30 W=2:12x3 T=10", "same", "nothing 10"),
            ("O=2 W=2:12x1 W=3:13x1 T=10", "same", "nothing 10"),
            // An expired holder.
            ("H!=ann/1@10~30 T=10", "T=10", "ended"),
            ("H!=ann/1@10~30 T=10 F=9", "T=10 F=9", "ended"),
            ("H!=ann/1@10~30 W=2:12x3 T=10", "O*=2 W=2:12x3 T=10", "ended"),
            ("H!=ann/1@10~30 W!=2:12x3 W=3:13x1 T=10", "O*=3 W=3:13x1 T=10", "ended"),
            ("H!=ann/1@10~30 W!=2:12x3 W!=3:13x1 T=10", "T=10", "ended"),
            // Expired entries while the lock is held.
            ("H=ann/1@10~30 W!=2:12x3 W=3:13x1 T=10", "H=ann/1@10~30 W=3:13x1 T=10", "ended"),
            // Expired offers.
            ("O!=2 W=2:12x1 T=10", "T=10", "ended"),
            ("O!=2 W=2:12x1 W=3:13x1 T=10", "O*=3 W=3:13x1 T=10", "ended"),
            ("O!=2 W=2:12x1 W!=3:13x1 T=10", "T=10", "ended"),
            ("O=2 W!=2:12x1 W=3:13x1 T=10", "O*=3 W=3:13x1 T=10", "ended"),
        ],
    );
}

#[test]
fn publishes_holder_changes_and_offers() {
    let all = ["", "T=10", "H=ann/1@10~30 T=10", "H=ann/2-@10~30 T=10", "H=bob/7@20~30 T=20"];
    for (old, new, announce) in [
        (all[0], all[1], false),
        (all[0], all[2], true),
        (all[2], all[1], true),
        (all[2], all[3], false),
        (all[2], all[4], true),
        ("H=ann/1@10~30 T=10", "H=ann/1@10~30 W=2:12x1 T=10", false),
    ] {
        let publish = LockKind::publish(&value(old).0, &value(new).0);
        assert_eq!((publish.announce, publish.wake), (announce, vec![]), "{old} -> {new}");
    }
    let (held, _) = value("H=ann/1@10~30 W=2:12x1 T=10");
    let (offered, _) = value("O=2 W=2:12x1 T=10");
    assert_eq!(LockKind::publish(&held, &offered).wake, [ProposerId(2)]);
    assert!(LockKind::publish(&offered, &offered).wake.is_empty());
    // A second offer to the same daemon wakes it again.
    let mut again = offered.clone();
    again.wait_queue[0].offer.as_mut().expect("offered").stamp.ballot = ballot(NOW, 1);
    assert_eq!(LockKind::publish(&offered, &again).wake, [ProposerId(2)]);
}

#[test]
fn end_of_lease_wakes_daemon_that_extends_it() {
    let extended = |words, daemon| {
        let (mut value, _) = value(words);
        value.holders[0].extended_by = Some(ProposerId(daemon));
        value
    };
    let held = extended("H=ann/1@10~30 W=2:12x1 T=10", 3);
    for (new, wake) in [
        // Still the same lease.
        ("H=ann/1@10~60 W=2:12x1 T=10", vec![]),
        ("H=ann/1@10~30 T=10", vec![]),
        // Released, acquired again by its owner, and granted to another client.
        ("T=10", vec![3]),
        ("H=ann/4-@10~30 T=10", vec![3]),
        ("H=bob/7@20~30 T=20", vec![3]),
        // Ended and offered to the next waiter.
        ("O=2 W=2:12x1 T=10 F=10", vec![2, 3]),
        ("O=3 W=3:12x1 T=10 F=10", vec![3]),
    ] {
        let publish = LockKind::publish(&held, &value(new).0);
        assert_eq!(publish.wake, wake.into_iter().map(ProposerId).collect::<Vec<_>>(), "{new}");
    }
}

#[test]
fn read_changes_nothing() {
    table(
        &LockChange::Read,
        &[
            ("", "same", "contended free 0"),
            ("H=ann/1@10~30 W=2:12x3 W=3:13x1 T=10", "same", "contended ann@10 4"),
            ("H!=ann/1@10~30 W!=2:12x3 T=10", "same", "contended free 3"),
            ("O!=2 W=2:12x3 T=10", "same", "contended free 3"),
        ],
    );
}

#[test]
fn guarded_and_listed_while_in_use() {
    for (words, guarded, listed) in [
        ("", false, false),
        ("T=10 F=10", false, false),
        ("H=ann/1@10~30 T=10", true, true),
        ("O=2 W=2:12x1 T=10", true, true),
        ("H=ann/1@10~30 W=2:12x1 T=10", true, true),
    ] {
        let (value, _) = value(words);
        assert_eq!((LockKind::is_guarded(&value), LockKind::is_listed(&value)), (guarded, listed), "{words}");
        if guarded {
            let first = LockKind::stamps(&value)[0].0;
            let offer = value.wait_queue.iter().find_map(|entry| entry.offer).map(|offer| offer.stamp);
            let guard = value.holders.first().map(|holder| holder.stamp).or(offer);
            assert_eq!(Some(first), guard, "the stamp of the guard is not the first");
        }
    }
}

#[test]
fn unknown_version_and_damaged_values_are_refused() {
    let record = record_of::<LockKind>(ballot(12, 1), &value("H=ann/1@10~30 W=2:12x1 T=10").0);
    let decode =
        |value: &[u8]| LockValue::decode(&Record { value: Bytes::copy_from_slice(value), ..record.clone() });
    assert_eq!(decode(&[]), Ok(LockValue::default()));
    assert_eq!(decode(&[9, 0]), Err("unknown version 9 of a lock".to_owned()));
    for end in 1..record.value.len() {
        assert!(decode(&record.value[..end]).is_err(), "cut at {end}");
    }
}

/// Daemons of different versions share the nodes, so the stored format must not change unnoticed.
#[test]
fn stored_format_is_stable() {
    let (value, _) = value("L=2 H=ann/1@10~30 W=2:12x3 T=12 F=9");
    let holder = [&[0x12, 29, 0x0a, 16][..], &[1; 16], &[0x12, 3], b"ann", &[0x18, 2, 0x20, 0xb0, 0xea, 1]];
    // Tokens are distances from the ballot, in the zigzag encoding: 12 is the ballot's.
    let waiting = [0x1a, 11, 0x10, 2, 0x18, 2, 0x20, 3, 0x28, 1, 0x30, 0x80, 0x7d];
    let tokens = [0x20, 2, 0x28, 5];
    let daemons = [&[0x32, 8][..], &2u64.to_le_bytes()].concat();
    let message = [&[0x08, 2][..], &holder.concat(), &waiting, &tokens, &daemons].concat();
    assert_eq!(value.encode(ballot(12, 1)), [&[3, message.len() as u8][..], &message].concat());
}

#[test]
fn thousand_holders_take_up_less_than_64_kib() {
    let mut value = LockValue { limit: limits::HOLDERS_MAX, ..LockValue::default() };
    let start = Token::at_unix_ms(1_800_000_000_000).get();
    for number in 0..u64::from(limits::HOLDERS_MAX) {
        let unknown = Ages::unknown(ClusterSize::new(3).expect("three"));
        // One grant every 10 ms, by three daemons in turn.
        let ballot = ballot(start + number * 40_960, number % 3);
        let change = LockChange::Acquire(Acquire {
            lease_id: LeaseId::from_bytes([0xff; 16]),
            owner: Owner::unique(u128::from(number) << 64),
            terms: Terms { limit: limits::HOLDERS_MAX, ..once().terms },
            extended_by: Some(ballot.proposer),
            ..once()
        });
        let Verdict::Changed(new, _) = LockKind::apply(&change, &value, &Attempt::new(ballot, &unknown))
        else {
            panic!("there is room for holder {number}")
        };
        value = new;
    }
    let stamps = LockKind::stamps(&value).len();
    assert!(stamps < 100, "each of {stamps} stamps costs node time");
    let bytes = value.encode(ballot(start, 1)).len();
    assert!(bytes < 64 << 10, "{bytes} bytes");
}

// ---------------------------------------------------------------------------------------------------------------------
// Random sequences

/// One step of a random sequence.
#[derive(Clone, Debug)]
struct Step {
    daemon: u64,
    kind: StepKind,
    /// One bit per stamp in the value: whether it has expired.
    expired: u16,
    /// In the same round as the step before, so under the same ballot.
    same_round: bool,
}

#[derive(Clone, Debug)]
enum StepKind {
    Once { lease: u8, terms: TermKind },
    Wait { lease: u8, rank: u64, next: Option<u64>, first: bool, renew: bool, terms: TermKind },
    Extend { lease: u8 },
    Release { lease: u8 },
    Abandon { lease: u8 },
    Force { current: bool, token: u64 },
    Tidy,
    Leave,
}

#[derive(Clone, Copy, Debug)]
enum TermKind {
    Exclusive,
    Shared,
    Limit(u32),
    Delayed,
}

impl TermKind {
    fn terms(self) -> Terms {
        let terms = Terms::exclusive(Duration::from_secs(60));
        match self {
            TermKind::Exclusive => terms,
            TermKind::Shared => Terms { is_shared: true, ..terms },
            TermKind::Limit(limit) => Terms { limit, ..terms },
            TermKind::Delayed => Terms { min_hold: GRACE, lost_delay: GRACE, ..terms },
        }
    }
}

fn term_kind() -> impl Strategy<Value = TermKind> {
    prop_oneof![
        3 => Just(TermKind::Exclusive),
        3 => Just(TermKind::Shared),
        4 => Just(TermKind::Limit(3)),
        1 => Just(TermKind::Limit(2)),
        1 => Just(TermKind::Delayed),
    ]
}

fn step_kind() -> impl Strategy<Value = StepKind> {
    let lease = 0..8u8;
    prop_oneof![
        2 => (lease.clone(), term_kind()).prop_map(|(lease, terms)| StepKind::Once { lease, terms }),
        6 => (
            (lease.clone(), 1..40u64, prop::option::of(1..40u64)),
            (any::<bool>(), any::<bool>(), term_kind()),
        )
            .prop_map(|((lease, rank, next), (first, renew, terms))| {
                StepKind::Wait { lease, rank, next, first, renew, terms }
            }),
        1 => lease.clone().prop_map(|lease| StepKind::Extend { lease }),
        2 => lease.clone().prop_map(|lease| StepKind::Release { lease }),
        1 => lease.prop_map(|lease| StepKind::Abandon { lease }),
        1 => (any::<bool>(), 1..200u64).prop_map(|(current, token)| StepKind::Force { current, token }),
        1 => Just(StepKind::Tidy),
        1 => Just(StepKind::Leave),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    // In most steps nothing has expired.
    let expired = prop_oneof![3 => Just(0), 2 => any::<u16>()];
    let same_round = prop::bool::weighted(0.3);
    (1..=3u64, step_kind(), expired, same_round).prop_map(|(daemon, kind, expired, same_round)| Step {
        daemon,
        kind,
        expired,
        same_round,
    })
}

fn change_of(step: &Step, value: &LockValue) -> LockChange {
    // A lease id belongs to one owner, and each owner has two.
    let acquire = |id: u8, terms: TermKind| Acquire {
        lease_id: lease(id),
        owner: owner(&format!("owner-{}", id % 4)),
        terms: terms.terms(),
        ..once()
    };
    match step.kind {
        StepKind::Once { lease, terms } => LockChange::Acquire(acquire(lease, terms)),
        StepKind::Wait { lease, rank, next, first, renew, terms } => {
            let daemon = ProposerId(step.daemon);
            let next = next.map(|after| token(rank + after));
            let count = 1 + u32::from(next.is_some());
            let rank = token(rank);
            let next_exclusive = next.filter(|_| !renew);
            let waiting =
                WaitRequest { daemon, rank, first, next, next_exclusive, count, entry_ttl: ENTRY_TTL, renew };
            LockChange::Acquire(Acquire { waiting: Some(waiting), ..acquire(lease, terms) })
        }
        StepKind::Extend { lease: id } => {
            LockChange::Extend { lease_id: lease(id), ttl: None, urgency: Urgency::Urgent }
        }
        StepKind::Release { lease: id } => LockChange::Release { lease_id: lease(id), grace: GRACE },
        StepKind::Abandon { lease: id } => LockChange::Abandon { lease_id: lease(id), grace: GRACE },
        StepKind::Force { current: true, .. } => {
            LockChange::Force { token: value.highest_token, grace: GRACE }
        }
        StepKind::Force { token: number, .. } => LockChange::Force { token: token(number), grace: GRACE },
        StepKind::Tidy => LockChange::Tidy { grace: GRACE },
        StepKind::Leave => LockChange::Leave { daemon: ProposerId(step.daemon), grace: GRACE },
    }
}

/// The invariants from one value to the next.
fn check_step(old: &LockValue, new: &LockValue, change: &LockChange, answer: &LockAnswer, expired: &[Stamp]) {
    check(new);
    assert!(new.highest_token >= old.highest_token && new.forced_token >= Token::ZERO);
    let find = |value: &LockValue, token| value.holders.iter().find(|holder| holder.token == token).cloned();
    for holder in &old.holders {
        let are_expired =
            |timers: &[(Stamp, Duration)]| timers.iter().all(|(stamp, _)| expired.contains(stamp));
        let has_expired = are_expired(&holder.timers().collect::<Vec<_>>());
        let has_replaced_expired = are_expired(&holder.replaced_timers().collect::<Vec<_>>());
        // If the latest call is abandoned, no client relies on a `min_hold` that began with it.
        let is_only_call = holder.calls.is_original
            || holder.calls.replaced.is_some_and(|replaced| {
                let is_own =
                    holder.min_hold.is_some_and(|min| !min.is_relied_on && min.granted > replaced.stamp);
                has_replaced_expired || is_own && expired.contains(&replaced.stamp)
            });
        let given_up = match change {
            LockChange::Release { lease_id, .. }
            | LockChange::Disconnect { lease_id, .. }
            | LockChange::Abandon { lease_id, .. } => Some(*lease_id),
            _ => None,
        };
        let may_end = match change {
            LockChange::Release { .. } => holder.lease_id == given_up,
            LockChange::Disconnect { .. } => holder.lease_id == given_up && holder.calls.is_original,
            LockChange::Abandon { .. } => holder.lease_id == given_up && is_only_call,
            LockChange::Force { token, .. } => holder.token == *token,
            LockChange::Extend { .. } | LockChange::Leave { .. } | LockChange::Read => false,
            LockChange::Acquire(_) | LockChange::Tidy { .. } => false,
        };
        let may_expire =
            !matches!(change, LockChange::Extend { .. } | LockChange::Leave { .. } | LockChange::Read);
        let Some(after) = find(new, holder.token) else {
            assert!(
                may_end || may_expire && has_expired,
                "a valid lease was ended without its lease id or token"
            );
            let is_held_back = holder.min_hold.is_some_and(|min| !expired.contains(&min.granted));
            let is_released = matches!(change, LockChange::Release { .. });
            assert!(!is_released || !is_held_back, "a released slot was free before min_hold had passed");
            continue;
        };
        let taken_over = holder.lease_id != after.lease_id;
        assert!(!taken_over || after.lease_id.is_some() || may_end, "a valid lease was ended");
        let is_given_up = taken_over && holder.lease_id == given_up;
        if after.calls.is_original && after.lease_id.is_some() {
            let is_over = !taken_over || has_expired || is_given_up;
            let replaced = holder.calls.replaced.filter(|replaced| Some(replaced.lease_id) != after.lease_id);
            let is_replaced_over =
                replaced.is_none_or(|replaced| has_replaced_expired || Some(replaced.lease_id) == given_up);
            assert!(is_over && is_replaced_over, "another call may rely on the lease, but is forgotten");
        }
        let is_extended = matches!(change, LockChange::Extend { .. });
        let may_shorten =
            is_extended && expired.contains(&holder.stamp) || after.lease_id.is_none() || is_given_up;
        assert!(after.ttl_ms >= holder.ttl_ms || may_shorten, "a lease was shortened without its lease id");
    }
    let is_new = |holder: &&Holder| find(old, holder.token).is_none();
    let granted: Vec<&Holder> = new.holders.iter().filter(is_new).collect();
    assert!(
        granted.len() <= 1
            && granted.iter().all(|holder| holder.token > old.highest_token && holder.calls.is_original)
    );
    let granted = !granted.is_empty();
    match (answer, change) {
        (LockAnswer::Held { lease_id, token, owner, ttl, .. }, _) => {
            let holder = new.holders.iter().find(|holder| rules::may_extend(holder, *lease_id));
            let holder = holder.expect("it is held");
            assert_eq!((holder.token, &holder.owner), (*token, owner));
            assert!(holder.ttl() >= *ttl, "the answer promises more than is stored");
        }
        (LockAnswer::Waiting { contention, ahead, .. }, LockChange::Acquire(acquire)) => {
            let waiting = acquire.waiting.expect("answered Waiting to a single try");
            let entry = new.entry_of(waiting.daemon).expect("the daemon of a waiter has an entry");
            assert!(entry.rank <= waiting.rank, "the entry is behind a waiter of its daemon");
            assert!(*ahead <= contention.waiters);
        }
        (LockAnswer::Contended(contention), _) => assert_eq!(contention.waiters, new.waiters()),
        // The owner has acquired the lock again since.
        (LockAnswer::NothingToEnd { .. }, LockChange::Release { .. }) => {
            assert_eq!(old.holders.len(), new.holders.len());
        }
        (LockAnswer::Lost { .. } | LockAnswer::NothingToEnd { .. } | LockAnswer::OtherLimit { .. }, _) => {
            assert_eq!(old, new)
        }
        (LockAnswer::Ended, LockChange::Leave { daemon, .. }) => assert!(new.entry_of(*daemon).is_none()),
        (LockAnswer::Ended, LockChange::Tidy { .. }) => assert!(!granted && old != new),
        (LockAnswer::Ended, _) => assert_ne!(old, new),
        (LockAnswer::Waiting { .. }, _) => panic!("only an acquire waits"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn random_changes_keep_the_invariants(
        steps in prop::collection::vec(step(), 1..60),
    ) {
        let mut value = LockValue::default();
        let mut current = ballot(NOW, 1);
        let mut place = 0;
        for (index, step) in steps.iter().enumerate() {
            // All changes of a round come from one daemon.
            let mut step = step.clone();
            if step.same_round {
                step.daemon = current.proposer.0;
            } else {
                current = ballot(NOW + 100 * (1 + index as u64), step.daemon);
            }
            // A stamp can't expire in the round that set it.
            let stamps = LockKind::stamps(&value).into_iter().map(|(stamp, _)| stamp).enumerate();
            let expired: Vec<Stamp> = stamps
                .filter(|(bit, stamp)| step.expired >> bit & 1 == 1 && stamp.ballot != current)
                .map(|(_, stamp)| stamp)
                .collect();
            let ages = ages(&value, &expired);
            let change = change_of(&step, &value);
            place = if step.same_round { place + 1 } else { 0 };
            match LockKind::apply(&change, &value, &Attempt { place, ..Attempt::new(current, &ages) }) {
                Verdict::Unchanged(answer) => check_step(&value, &value, &change, &answer, &expired),
                Verdict::Changed(new, answer) => {
                    check_step(&value, &new, &change, &answer, &expired);
                    value = new;
                }
            }
        }
    }
}
