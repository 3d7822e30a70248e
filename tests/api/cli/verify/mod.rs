//! `majorityd verify`: each guarantee is reported as violated when it is, and a run leaves nothing behind.
//! `tests/servers/verify.rs` has the runs on real servers.

mod relay;
mod single_lies;

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use harness::verify::Verify;
use majorityd::client::reason::Retry;
use majorityd::consensus::register::RegisterError;
use majorityd::grpc::status::ServiceError;
use majorityd::proto::v1;
use majorityd::security::access::bearer;
use serde_json::Value;

use self::relay::{Exchange, verify_behind};
use super::*;

type Lie = fn(&mut Exchange);

fn url_of(daemon: &InProcess) -> String {
    format!("http://{}", daemon.address)
}

/// Runs `verify` behind a relay that lies, until it reports a violation with these words.
fn ends_with(lie: Lie, words: &str) -> (i32, Value) {
    let (mut verify, _running) = verify_behind(lie, &["--ttl=1s", "--rate=200"]);
    verify.until_shown(words);
    verify.stop()
}

fn finds(lie: Lie, guarantee: &str, words: &str) {
    expect_violated(ends_with(lie, words), guarantee, words);
}

fn expect_violated(ended: (i32, Value), guarantee: &str, words: &str) {
    let calls = proof(ended, guarantee, words);
    assert!((2..=4).contains(&calls.len()), "{calls:#?}");
}

/// The calls that prove the first violation of the guarantee.
fn proof((code, report): (i32, Value), guarantee: &str, words: &str) -> Vec<Value> {
    assert_eq!((code, &report["verdict"]), (1, &"violated".into()));
    let finding = finding(&report, guarantee);
    let proof = &finding["proofs"][0];
    assert!(
        finding["verdict"] == "violated" && proof["text"].as_str().unwrap().contains(words),
        "{finding:#}"
    );
    proof["calls"].as_array().unwrap().clone()
}

fn finding<'a>(report: &'a Value, guarantee: &str) -> &'a Value {
    report["guarantees"].as_array().unwrap().iter().find(|finding| finding["guarantee"] == guarantee).unwrap()
}

#[test]
fn finds_a_holder_too_many() {
    let lie: Lie = |call| {
        call.change_request("LockService/Acquire", |it: &mut v1::AcquireRequest| {
            it.limit = it.limit.map(|limit| limit + 1)
        })
    };
    finds(lie, "holders", "valid leases at once");
}

#[test]
fn finds_a_token_that_falls() {
    let lie: Lie = |call| {
        call.change_answer("LockService/Acquire", |it: &mut v1::AcquireResponse| {
            if let Some(v1::acquire_response::Outcome::Lease(lease)) = &mut it.outcome {
                lease.fencing_token = (1 << 53) - lease.fencing_token;
            }
        });
    };
    finds(lie, "tokens", "got the token");
}

#[test]
fn finds_a_stale_read() {
    static CACHE: Mutex<Option<v1::KeyValue>> = Mutex::new(None);
    let lie: Lie = |call| {
        call.change_answer("KvService/Get", |it: &mut v1::GetResponse| {
            if let Some(found) = it.key_value.as_mut().filter(|found| found.key.ends_with("/key")) {
                *found = CACHE.lock().unwrap().get_or_insert(found.clone()).clone();
            }
        });
    };
    finds(lie, "keys", "went back to an earlier state");
}

#[test]
fn finds_an_increment_that_counts_twice() {
    let lie: Lie = |call| {
        call.change_request("KvService/Increment", |it: &mut v1::IncrementRequest| it.request_id = None)
    };
    finds(lie, "keys", "has counted to");
}

#[test]
fn finds_one_surplus_in_the_shared_counter() {
    static HAS_LIED: AtomicBool = AtomicBool::new(false);
    let lie: Lie = |call| {
        call.change_request("KvService/Increment", |it: &mut v1::IncrementRequest| {
            if it.key.contains("/shared/") && !HAS_LIED.swap(true, Ordering::Relaxed) {
                it.delta = Some(2);
            }
        })
    };
    finds(lie, "keys", "increments were made");
}

#[test]
fn finds_a_lost_item() {
    let lie: Lie = |call| {
        let outcome = Some(v1::put_response::result::Outcome::Put(Default::default()));
        if call.names("/items") {
            call.swallow(
                "QueueService/Put",
                v1::PutResponse { results: vec![v1::put_response::Result { outcome }] },
            );
        }
    };
    finds(lie, "no-item-lost", "no client has acked it");
}

#[test]
fn finds_an_item_that_comes_again() {
    let lie: Lie = |call| {
        let result = Some(v1::settle_result::Result::Outcome(v1::LeaseOutcome::Ok.into()));
        call.swallow(
            "QueueService/Ack",
            v1::AckResponse { results: vec![v1::SettleResult { result, ..Default::default() }] },
        );
    };
    finds(lie, "ack-is-final", "was delivered after its ack");
}

#[test]
fn finds_a_group_out_of_order() {
    let lie: Lie =
        |call| call.change_request("QueueService/Put", |it: &mut v1::PutRequest| it.items[0].group = None);
    finds(lie, "group-order", "of its group was acked");
}

#[test]
fn finds_a_missing_effect() {
    let lie: Lie =
        |call| call.change_request("QueueService/AckThen", |it: &mut v1::AckThenRequest| it.effects.clear());
    finds(lie, "effects-once", "but the counter is 0");
}

#[test]
fn finds_a_refused_write_that_took_effect() {
    let lie: Lie = |call| {
        if call.method == "KvService/Set" && call.names("/key") && call.answer.is_some() {
            call.answer = Some(Err(RegisterError::Overloaded { waiting: 1, max: 1 }.status(Retry::Safe)));
        }
    };
    finds(lie, "not-applied", "was reported as not applied");
}

#[test]
fn finds_an_early_timer() {
    let lie: Lie =
        |call| call.change_request("QueueService/Put", |it: &mut v1::PutRequest| it.items[0].delay = None);
    finds(lie, "timers", "but ended within");
}

#[test]
fn finds_a_late_timer() {
    let lie: Lie = |call| call.change_request("KvService/Set", |it: &mut v1::SetRequest| it.ttl = None);
    finds(lie, "timers", "but had not ended after");
}

#[test]
fn finds_losses_at_rest_when_it_ends() {
    static STORED: AtomicBool = AtomicBool::new(false);
    let lie: Lie = |call| {
        if call.names("/resting/") {
            STORED.fetch_or(call.names("/resting/3") && call.method == "QueueService/Put", Ordering::Relaxed);
            call.change_answer("KvService/Get", |it: &mut v1::GetResponse| it.key_value = None);
            call.change_answer("QueueService/GetItem", |it: &mut v1::GetItemResponse| {
                it.item = Some(Default::default())
            });
            call.change_answer("LockService/GetLock", |it: &mut v1::GetLockResponse| {
                it.lock = Some(Default::default())
            });
        }
    };
    let (mut verify, _running) = verify_behind(lie, &[]);
    verify.until("the last write", |_| STORED.load(Ordering::Relaxed));
    verify.until_shown("lacks a lease that is still valid");
    let ended = verify.stop();
    expect_violated(ended.clone(), "keys", "was lost while it rested");
    expect_violated(ended, "no-item-lost", "has changed while it rested");
}

#[test]
fn finds_a_refused_acquire_that_took_effect() {
    let lie: Lie = |call| {
        call.change_answer("LockService/Acquire", |it: &mut v1::AcquireResponse| {
            it.outcome = Some(v1::acquire_response::Outcome::Contention(Default::default()))
        })
    };
    finds(lie, "not-applied", "whose acquire was refused");
}

#[test]
fn finds_a_wrong_payload() {
    let lie: Lie = |call| {
        call.change_answer("QueueService/Reserve", |it: &mut v1::ReserveResponse| {
            it.items.iter_mut().for_each(|item| item.payload = "wrong".into())
        })
    };
    let words = "with another payload";
    let calls = proof(ends_with(lie, words), "no-item-lost", words);
    let mut verbs: Vec<_> =
        calls.iter().filter_map(|call| call["request"].as_str()?.split(' ').next()).collect();
    // A reserve that waits can be sent before the put. If its answer also comes first, it alone is the proof.
    verbs.sort();
    assert!(verbs == ["Put", "Reserve"] || verbs == ["Reserve"], "{calls:#?}");
}

#[test]
fn finds_two_clusters_and_cleans_up_both() {
    let (one, other) = (daemon(), daemon());
    let mut verify =
        Verify::start(&["--endpoint", &format!("{},{}", url_of(&one), url_of(&other)), "--prefix=<i>&\"/"]);
    verify.until_shown("VIOLATED  All daemons belong to one cluster");
    expect_violated(verify.stop(), "one-cluster", "does not");
    [one, other].iter().for_each(|daemon| expect_empty(&url_of(daemon), &[]));
    let page = verify.read("page.html");
    assert!(page.contains("&lt;i&gt;&amp;") && !page.contains("<i>"), "{page}");
}

fn expect_empty(url: &str, flags: &[&str]) {
    for (noun, field) in [("lock", "locks"), ("queue", "queues"), ("kv", "keys")] {
        let listed = json_of(majorityd(&[&[noun, "ls", "--endpoint", url], flags].concat()));
        assert_eq!(listed[field], serde_json::json!([]), "{listed}");
    }
}

#[test]
fn rights_on_the_prefix_are_enough_and_nothing_is_left() {
    let folder = tempfile::tempdir().unwrap();
    let mut rules = String::new();
    for (name, prefix, rights) in [
        ("all", "verify/", "'read', 'use', 'force', 'admin'"),
        ("user", "verify/", "'read', 'use'"),
        ("reader", "", "'read'"),
    ] {
        std::fs::write(folder.path().join(name), name).unwrap();
        let hash = bearer::hash_text(&bearer::hash(name));
        let grant =
            format!("services = ['locks', 'queues', 'keys'], prefixes = ['{prefix}'], rights = [{rights}]");
        rules +=
            &format!("[[identity]]\nname = '{name}'\ntoken_sha256 = ['{hash}']\ngrants = [{{ {grant} }}]\n");
    }
    let path = |name: &str| folder.path().join(name).display().to_string();
    std::fs::write(path("access.toml"), rules).unwrap();
    let mut settings = Settings::default();
    settings.access.file = Some(path("access.toml").into());
    let daemon = InProcess::embedded(&settings);

    expect(
        majorityd(&["verify", "--endpoint", &url_of(&daemon), "--token-file", &path("user")]),
        69,
        "`verify` needs",
    );
    let mut verify =
        Verify::start(&["--endpoint", &url_of(&daemon), "--token-file", &path("all"), "--ttl=1s"]);
    verify.expect_held();
    expect_empty(&url_of(&daemon), &["--token-file", &path("reader")]);
}

#[test]
fn short_run_shows_nothing() {
    let daemon = daemon();
    expect(
        majorityd(&["verify", "--endpoint", &url_of(&daemon), "--duration=1s"]),
        3,
        "not shown: needs 20 checks",
    );
    expect_empty(&url_of(&daemon), &[]);
}

#[test]
fn mistakes_are_refused_before_the_run() {
    let daemon = daemon();
    for (flags, code, words) in [
        (&["--report=/no/such/folder/page.html"][..], 64, "can't write /no/such/folder"),
        (&["--faults=kill"], 64, "--local"),
        (&["--local", "--servers=4"], 64, "must be 3, 5 or 7"),
        (&["--local", "--daemons=1"], 64, "2..=64"),
        (&["--ttl=1h"], 69, "Choose another --ttl"),
        (&["--prefix=a\tb"], 69, "Choose another --prefix"),
        (&["--local", "--redis-server=no-such-server"], 69, "needs redis-server"),
    ] {
        expect(majorityd(&[&["verify", "--endpoint", &url_of(&daemon)], flags].concat()), code, words);
    }
    expect_empty(&url_of(&daemon), &[]);
}
