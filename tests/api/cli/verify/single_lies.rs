//! The relay lies once in a run of 20 s, about any call of one kind. `verify` must notice that in 9 of 10 runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::waiting::now;
use majorityd::proto::v1;
use majorityd::proto::v1::acquire_response::Outcome;
use prost::Message;

use super::relay::{Exchange, verify_behind};

const RUN: Duration = Duration::from_secs(20);
/// An answer that has left the relay so long ago has reached `verify`.
const ARRIVED_AFTER: Duration = Duration::from_millis(100);

/// The true answers of the daemon.
#[derive(Default)]
struct Truth {
    requests: BTreeSet<Bytes>,
    /// The values of each key, each with the time of its first read.
    values: BTreeMap<String, Vec<(Instant, v1::KeyValue)>>,
    highest_version: u64,
    leases: BTreeMap<String, v1::Lease>,
}

impl Truth {
    fn note(&mut self, call: &Exchange) {
        if call.answer.is_none() {
            return;
        }
        self.requests.insert(call.request.clone());
        let mut call = call.clone();
        call.change_answer("KvService/Get", |it: &mut v1::GetResponse| {
            let Some(found) = it.key_value.take() else { return };
            let values = self.values.entry(found.key.clone()).or_default();
            if values.last().is_none_or(|(_, last)| last.version < found.version) {
                values.push((now(), found));
            }
        });
        call.change_answer("KvService/Set", |it: &mut v1::SetResponse| {
            self.highest_version = self.highest_version.max(it.key_value.as_ref().unwrap().version)
        });
        call.change_answer("LockService/Acquire", |it: &mut v1::AcquireResponse| {
            if let Some(Outcome::Lease(lease)) = it.outcome.take() {
                self.leases.insert(lease.lease_id.clone(), lease);
            }
        });
    }
}

/// Changes each call that it can lie about.
type Lie = fn(&mut Exchange, &Truth);

struct Liar {
    truth: Truth,
    /// The lie comes after this time, and after `chances_to_skip` further calls that would allow one.
    from: Instant,
    chances_to_skip: u8,
    told: Option<String>,
}

impl Liar {
    fn pass_on(&mut self, call: &mut Exchange, lie: Lie) {
        let mut changed = call.clone();
        lie(&mut changed, &self.truth);
        self.truth.note(call);
        let bytes = |call: &Exchange| (call.request.clone(), call.answer.clone().and_then(Result::ok));
        if self.told.is_some() || now() < self.from || bytes(&changed) == bytes(call) {
            return;
        }
        match self.chances_to_skip.checked_sub(1) {
            Some(left) => self.chances_to_skip = left,
            None => {
                self.told = Some(format!("{} {:?}", call.method, call.request));
                *call = changed;
            }
        }
    }
}

/// Returns the call that the relay has lied about, and whether `verify` has reported a violation.
fn run(lie: Lie, seed: u64) -> (Option<String>, bool) {
    let mut random = fastrand::Rng::with_seed(seed);
    let from = now() + Duration::from_millis(random.u64(2_000..12_000));
    let liar = Liar { truth: Truth::default(), from, chances_to_skip: random.u8(..4), told: None };
    let liar = Arc::new(Mutex::new(liar));
    let of_relay = liar.clone();
    let (mut verify, _running) =
        verify_behind(move |call| of_relay.lock().unwrap().pass_on(call, lie), &[&format!("--seed={seed}")]);
    let end = now() + RUN;
    verify.until("the end of the run", |verify| now() > end || verify.read("log").contains("VIOLATED"));
    let told = liar.lock().unwrap().told.clone();
    let is_violated = verify.read("log").contains("VIOLATED") || verify.stop().0 == 1;
    assert!(told.is_some() || !is_violated, "a false alarm:\n{}", verify.read("log"));
    (told, is_violated)
}

fn is_caught(lie: Lie) {
    // A slow run may have no chance to lie.
    let runs = (0..30).map(|seed| run(lie, seed)).filter_map(|(told, is_caught)| Some((told?, is_caught)));
    let (caught, missed): (Vec<_>, Vec<_>) = runs.take(10).partition(|(_, is_caught)| *is_caught);
    println!("caught {}, missed {missed:?}", caught.len());
    assert!(caught.len() >= 9);
}

fn request_of<M: Message + Default>(call: &Exchange, method: &str) -> Option<M> {
    (call.method == method).then(|| M::decode(call.request.clone()).unwrap())
}

#[test]
#[ignore = "tests/run --long"]
fn no_lie_is_no_violation() {
    (0..10).for_each(|seed| assert_eq!(run(|_, _| {}, seed), (None, false)));
}

#[test]
#[ignore = "tests/run --long"]
fn doubled_increment() {
    is_caught(|call, truth| {
        if !truth.requests.contains(&call.request) {
            call.change_request("KvService/Increment", |it: &mut v1::IncrementRequest| it.delta = Some(2));
        }
    });
}

#[test]
#[ignore = "tests/run --long"]
fn dropped_put() {
    is_caught(|call, _| {
        let outcome = Some(v1::put_response::result::Outcome::Put(Default::default()));
        if call.answer.is_none() {
            call.swallow(
                "QueueService/Put",
                v1::PutResponse { results: vec![v1::put_response::Result { outcome }] },
            );
        }
    });
}

#[test]
#[ignore = "tests/run --long"]
fn dropped_ack() {
    is_caught(|call, _| {
        let result = Some(v1::settle_result::Result::Outcome(v1::LeaseOutcome::Ok.into()));
        let results = vec![v1::SettleResult { result, ..Default::default() }];
        if call.answer.is_none() {
            call.swallow("QueueService/Ack", v1::AckResponse { results });
        }
    });
}

#[test]
#[ignore = "tests/run --long"]
fn dropped_effect() {
    is_caught(|call, _| {
        call.change_request("QueueService/AckThen", |it: &mut v1::AckThenRequest| it.effects.clear())
    });
}

#[test]
#[ignore = "tests/run --long"]
fn stale_read() {
    is_caught(|call, truth| {
        let Some(values) =
            request_of(call, "KvService/Get").and_then(|it: v1::GetRequest| truth.values.get(&it.key))
        else {
            return;
        };
        if let Some(pair) = values.windows(2).rfind(|pair| pair[1].0 + ARRIVED_AFTER < call.arrived) {
            call.change_answer("KvService/Get", |it: &mut v1::GetResponse| {
                it.key_value = Some(pair[0].1.clone())
            });
        }
    });
}

#[test]
#[ignore = "tests/run --long"]
fn dropped_set() {
    is_caught(|call, truth| {
        let key_value = Some(v1::KeyValue { version: truth.highest_version + 1, ..Default::default() });
        if call.answer.is_none() {
            call.swallow("KvService/Set", v1::SetResponse { key_value, ..Default::default() });
        }
    });
}

#[test]
#[ignore = "tests/run --long"]
fn lower_token() {
    is_caught(|call, _| {
        call.change_answer("LockService/Acquire", |it: &mut v1::AcquireResponse| {
            if let Some(Outcome::Lease(lease)) = &mut it.outcome {
                lease.fencing_token -= 1;
            }
        })
    });
}

#[test]
#[ignore = "tests/run --long"]
fn second_grant() {
    is_caught(|call, _| {
        let Some(request) = request_of::<v1::AcquireRequest>(call, "LockService/Acquire") else { return };
        call.change_answer("LockService/Acquire", |it: &mut v1::AcquireResponse| {
            if let Some(Outcome::Contention(v1::Contention { holder: Some(holder), .. })) = &it.outcome {
                it.outcome = Some(Outcome::Lease(v1::Lease {
                    name: request.name,
                    owner: request.owner.unwrap(),
                    lease_id: "1".repeat(32),
                    fencing_token: holder.fencing_token + 1,
                    ttl: request.ttl,
                    remaining: request.ttl,
                }));
            }
        })
    });
}

#[test]
#[ignore = "tests/run --long"]
fn refused_acquire_that_was_applied() {
    is_caught(|call, _| {
        call.change_answer("LockService/Acquire", |it: &mut v1::AcquireResponse| {
            if let Some(Outcome::Lease(_)) = it.outcome {
                it.outcome = Some(Outcome::Contention(Default::default()));
            }
        })
    });
}

#[test]
#[ignore = "tests/run --long"]
fn dropped_extend() {
    is_caught(|call, truth| {
        if let Some(request) = request_of::<v1::ExtendRequest>(call, "LockService/Extend")
            && let (Some(lease), None) = (truth.leases.get(&request.lease_id), &call.answer)
        {
            let lease = Some(v1::Lease { ttl: request.ttl, remaining: request.ttl, ..lease.clone() });
            call.swallow("LockService/Extend", v1::ExtendResponse { lease });
        }
    });
}

#[test]
#[ignore = "tests/run --long"]
fn wrong_payload() {
    is_caught(|call, _| {
        call.change_answer("QueueService/Reserve", |it: &mut v1::ReserveResponse| {
            it.items.iter_mut().take(1).for_each(|item| item.payload = "wrong".into())
        })
    });
}
