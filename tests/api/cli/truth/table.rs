//! One row for each command, method and function. A new one gets the checks that can apply to it: a partial failure, a
//! wait that ends badly, an empty argument, output that can't be written, and a list with more than one page.

use std::future::pending;
use std::time::Duration;

use majorityd::client::{Client, LockOptions, Refused, Then, WorkOptions};
use majorityd::proto::v1;

use super::Check::{self, Answers, Calls, Ends, Exact, Fails, Like, Lists, Pages, Prints, Returns};
use super::{MANY, MANY_QUEUES, MANY_SCHEDULES};

/// A function of a client whose result is shown in its debug form.
macro_rules! call {
    (|$client:ident| $body:expr) => {
        |$client: Client| Box::pin(async move { format!("{:?}", $body) })
    };
}

const SHORT: Duration = Duration::from_millis(100);

#[rustfmt::skip]
pub(super) const TABLE: &[(&str, &[Check])] = &[
    ("queue work", &[
        Calls("m queue work w --drain -- true"),
        Ends("m queue configure w1 --backoff-min 1h --backoff-max 1h; m queue put w1 x; m queue work w1 --drain -- false", 75, "wait for a retry: 1"),
        Ends("m queue put w2 x; m queue work w2 --drain --dead-exit-code 1 -- false", 1, "are dead: 1"),
        // The failures of others, and those that a retry has repaired, don't count.
        Ends("m queue configure w2 --backoff-min 1ms --backoff-max 1ms; m queue put w2 x
              m queue work w2 --drain --max-items 2 -- sh -c 'test $MAJORITYD_ATTEMPT = 2'", 0, "exit status 1"),
        Ends("m queue put w4 x; m queue work w4 --drain -- sh -c 'kill $PPID; sleep 1'", 75, "was stopped"),
        Ends("m queue work w --url unix:///nowhere:/job -- true", 64, "--content-type"),
    ]),
    ("verify", &[Calls("m verify"), Prints("m verify --duration 1s --rate 10")]),
    ("bench", &[Calls("m bench locks"), Prints("m bench locks --duration 100ms --callers 1"), Ends("m bench queue --prefix ''", 64, "--prefix")]),
    ("serve", &[Ends("m serve", 2, "nodes.addresses")]),
    ("dev", &[Ends("m dev --set grpc.listen=${MAJORITYD_ENDPOINT#*//} --set http.listen=127.0.0.1:0", 1, "in use")]),
    ("check", &[Ends("m check --set nodes.addresses=redis://$NO_SERVER", 2, "refused"), Prints("m check --set nodes.addresses=redis://$NO_SERVER")]),
    ("status", &[Calls("m status"), Calls("m status --wait 100ms"), Prints("m status"), Prints("m status --watch")]),
    ("probe", &[Calls("m probe")]),
    ("export", &[Calls("m export"), Ends("m export /dev/fd/1 --prefix none | m import -", 0, " stored"), Prints("m export --prefix kept"), Ends("m export --service keys --prefix many/ | grep -c '\"key\":'", 0, "1001")]),
    ("import", &[
        Ends("m export --prefix kept | m import - --endpoint http://$NO_SERVER", 69, "Connection refused"),
        Ends("m export --prefix none | sed '$d' | m import -", 1, "Nothing is imported"),
        Ends("m import - --overwrite", 1, "Nothing is imported"),
        Prints("m export --prefix none | m import -"),
    ]),
    ("token", &[Prints("m token"), Ends("m token --write /dev/full", 1, "can't write")]),
    ("completions", &[Prints("m completions bash"), Prints("m --help"), Ends("m completions bash 1</dev/null", 1, "can't write to stdout")]),
    ("man", &[Prints("m man"), Ends("m man --all /dev/full", 1, "can't write")]),
    // Its output is longer than a pipe's buffer.
    ("openapi", &[Prints("m openapi"), Ends("{ m openapi || echo code $? >&2; } | true", 0, "code 141")]),

    ("lock run", &[Calls("m lock l -- true"), Ends("m lock kept --wait 100ms -- true", 75, "held by"), Ends("m lock l1 kept -- true", 75, "held by")]),
    ("lock ls", &[Calls("m lock ls"), Prints("m lock ls kept"), Lists("m lock ls many", MANY)]),
    ("lock get", &[Calls("m lock get kept"), Prints("m lock get kept")]),
    ("lock release", &[
        Calls("m lock release kept --fencing-token 1"),
        Ends("m lock release kept --fencing-token 0", 64, "INVALID_FENCING_TOKEN"),
        Ends("m lock release kept --fencing-token 1", 1, "TOKEN_NOT_HELD"),
        Prints("t=$(m lock l2 --min-hold 1m -- printenv MAJORITYD_FENCING_TOKEN); m lock release l2 --fencing-token $t"),
    ]),
    ("once", &[Calls("m once o --every 1h -- true"), Ends("m once o --every 1h -- false", 1, "the command failed")]),
    ("elect", &[Ends("m elect e -- sh -c 'exit 3'", 3, "leader"), Ends("m elect '' -- true", 64, "INVALID_NAME")]),

    ("kv get", &[
        Calls("m kv get kept"), Prints("m kv get kept"), Prints("m kv get kept --raw"), Ends("m kv get none", 1, "no value"),
        Exact(r"printf '\377\t\033' | m kv set k1 - >/dev/null; m kv get k1", b"\xff\t\x1b\n"),
    ]),
    ("kv set", &[Calls("m kv set k2 1"), Prints("m kv set k2 1"), Ends("m kv set kept 2 --absent", 1, "PRECONDITION_FAILED")]),
    ("kv del", &[Calls("m kv del k3"), Prints("m kv set k3 1; m kv del k3"), Ends("m kv del ''", 64, "INVALID_NAME"), Ends("m kv del none", 1, "no value")]),
    ("kv incr", &[Calls("m kv incr k4"), Prints("m kv incr k4"), Ends("m kv incr many/0", 1, "NOT_AN_INTEGER")]),
    ("kv touch", &[Calls("m kv touch k5"), Prints("m kv set k5 1; m kv touch k5"), Ends("m kv touch none", 1, "no value")]),
    ("kv ls", &[
        Calls("m kv ls"), Prints("m kv ls kept"), Lists("m kv ls many", MANY),
        Ends(r"printf '\377\t\n' | m kv set k6 -; m kv ls k6 --values", 0, r#""\xff\t\n""#),
        Ends("printf %070000dx 0 | m kv set k7 -; m kv ls k7 --values", 0, "0x\n"),
    ]),
    ("kv watch", &[Calls("m kv watch kept"), Prints("m kv watch kept")]),

    ("queue put", &[
        Calls("m queue put p x"), Prints("m queue put p x"), Prints("echo x | m queue put p --lines"),
        Ends("m queue put kept x --id ready", 0, "ready"),
        Ends(r"m queue configure p1 --max-items 1; printf 'a\nb\n' | m queue put p1 --lines", 75, "line 2"),
        Ends("m queue put p2 x --id i; m queue cancel p2 i; m queue put p2 y --id i", 1, "ITEM_REMOVED"),
        Ends("m queue put p2 x --id j; m queue purge p2 --yes; m queue put p2 y --id j -o json", 1, "was purged"),
        Ends("m queue cancel p2 i --forget-ids; m queue put p2 y --id i; m queue item p2 i", 0, "ready"),
        Ends("m queue ack p2 i $(lease p2); m queue put p2 y --id i", 0, "is done"),
        Ends("echo a | gzip | m queue put kept --lines", 64, "compressed"),
        Ends(r"printf 'a\0\n\0' | m queue put kept --lines", 64, "UTF-16"),
        Ends(r"printf '\077\004\n\0\077\004\n\0' | m queue put kept --lines", 64, "UTF-16"),
        Ends(r"printf '\377\376\0\0a\0\0\0' | m queue put kept --lines", 64, "UTF-32"),
        Ends(r"printf '\377\376a\0b' | m queue put kept --lines", 64, "damaged"),
    ]),
    ("queue reserve", &[
        Calls("m queue reserve r"), Prints("m queue put r x; m queue reserve r"), Ends("m queue reserve none --wait 100ms", 75, "no ready item"),
        Ends(r"printf 'a\tb' | m queue put r1 -; m queue reserve r1", 0, r#""a\tb""#),
    ]),
    ("queue ack", &[
        Calls("m queue ack kept ready 0"), Prints("m queue put a x --id i; m queue ack a i $(lease a) -o json"),
        Ends("m queue ack kept ready $(printf %032d 1)", 1, "lease"),
        Ends("m queue put a1 x --id i; m queue ack a1 i $(lease a1) --put full=x", 75, "QUEUE_FULL"),
    ]),
    ("queue nack", &[
        Calls("m queue nack kept ready 0"), Prints("m queue put n x --id i; m queue nack n i $(lease n) -o json"),
        Ends("m queue nack kept ready $(printf %032d 1)", 1, "lease"),
    ]),
    ("queue extend", &[
        Calls("m queue extend kept ready 0"), Prints("m queue put e x --id i; m queue extend e i $(lease e)"),
        Ends("m queue extend kept ready $(printf %032d 1)", 1, "lease"),
    ]),
    ("queue then put", &[Ends("MAJORITYD_THEN_FILE=/dev/full m queue then put q x", 1, "can't write")]),
    ("queue then set", &[Ends("MAJORITYD_THEN_FILE=/dev/full m queue then set k x", 1, "can't write")]),
    ("queue then incr", &[Ends("MAJORITYD_THEN_FILE=/dev/full m queue then incr k", 1, "can't write")]),
    ("queue then delete", &[Ends("MAJORITYD_THEN_FILE=/dev/full m queue then delete k", 1, "can't write")]),
    ("queue then result", &[Ends("MAJORITYD_THEN_FILE=/dev/full m queue then result x", 1, "can't write")]),
    ("queue get", &[Calls("m queue get kept"), Prints("m queue get kept"), Ends("m queue get none", 1, "NO_SUCH_QUEUE")]),
    ("queue ls", &[Calls("m queue ls"), Prints("m queue ls kept"), Lists("m queue ls many", MANY_QUEUES)]),
    ("queue item", &[
        Calls("m queue item kept ready"), Prints("m queue item kept ready"), Prints("m queue item kept ready --raw"),
        Ends("m queue item kept ready --wait 100ms", 75, "still ready"),
        Ends("m queue item kept dead --wait 100ms --result", 1, "no result"),
        Ends("m queue put i x --id i; m queue cancel i i; m queue item i i --wait 1m", 1, "was cancelled"),
        Exact(r"printf '\377\n' | m queue put i - --id j >/dev/null; m queue item i j --raw", b"\xff\n"),
    ]),
    ("queue items", &[Calls("m queue items kept"), Prints("m queue items kept"), Lists("m queue items ready", MANY), Exact("m queue items ready --limit 2 | grep -c many", b"2\n")]),
    ("queue dead", &[Calls("m queue dead kept"), Prints("m queue dead kept"), Lists("m queue dead dead", MANY), Ends("m queue dead dead --by-reason", 0, "1001")]),
    ("queue configure", &[Calls("m queue configure c --max-items 1"), Prints("m queue configure c --max-items 1")]),
    ("queue pause", &[Calls("m queue pause kept"), Prints("m queue put c1 x; m queue pause c1"), Ends("m queue pause ''", 64, "INVALID_NAME")]),
    ("queue resume", &[Calls("m queue resume kept"), Prints("m queue put c2 x; m queue resume c2"), Ends("m queue resume ''", 64, "INVALID_NAME")]),
    ("queue redrive", &[
        Calls("m queue redrive kept --all"), Prints("m queue put d x; m queue redrive d --all"), Lists("m queue redrive dead --all --dry-run", MANY),
        Ends("m queue redrive kept", 64, "required"), Ends("m queue redrive kept ''", 64, "INVALID_ITEM_ID"),
        Ends("m queue redrive kept --reason ''", 64, "--reason"), Ends("m queue redrive kept --group ''", 64, "--group"),
        Ends("m queue redrive kept ready", 1, "had not died"),
        Ends("m queue put d1 x --id i; m queue nack d1 i $(lease d1) --dead; m queue redrive d1 i none", 1, "no item \"none\""),
        Ends("m queue nack d1 i $(lease d1) --dead; m queue redrive d1 i i", 0, "1 redriven"),
    ]),
    ("queue reschedule", &[
        Calls("m queue reschedule kept ready"), Prints("m queue put s1 x --id i; m queue reschedule s1 i"),
        Ends("m queue reschedule s1 i none", 1, "i: rescheduled"), Ends("m queue reschedule kept", 64, "required"),
    ]),
    ("queue cancel", &[
        Calls("m queue cancel kept ready"), Prints("m queue put x x --id i; m queue cancel x i"),
        Ends("m queue put x x --id j; m queue cancel x j none", 1, "j: cancelled"), Ends("m queue cancel kept", 64, "required"),
        Ends("m queue cancel kept --reason ''", 64, "--reason"), Ends("m queue cancel kept --group ''", 64, "--group"),
    ]),
    ("queue purge", &[
        Calls("m queue purge kept --yes"), Prints("m queue put x1 x; m queue purge x1 --yes"),
        Ends("m queue purge kept --state '' --yes", 64, "--state"), Ends("m queue purge '' --yes", 64, "INVALID_NAME"),
    ]),
    ("queue delete", &[Calls("m queue delete kept --yes"), Prints("m queue put x2 x; m queue delete x2 --yes"), Ends("m queue delete '' --yes", 64, "INVALID_NAME")]),

    ("schedule put", &[Calls("m schedule put s --queue s --every 1h"), Prints("m schedule put s --queue s --every 1h"), Ends("m schedule put kept --queue s --cron ''", 64, "INVALID_SCHEDULE")]),
    ("schedule get", &[Calls("m schedule get kept"), Prints("m schedule get kept"), Ends("m schedule get none", 1, "NO_SUCH_SCHEDULE")]),
    ("schedule ls", &[Calls("m schedule ls"), Prints("m schedule ls kept"), Lists("m schedule ls many", MANY_SCHEDULES)]),
    ("schedule pause", &[Calls("m schedule pause kept"), Prints("m schedule pause many/1"), Ends("m schedule pause ''", 64, "INVALID_NAME")]),
    ("schedule resume", &[Calls("m schedule resume kept"), Prints("m schedule resume many/2"), Ends("m schedule resume ''", 64, "INVALID_NAME")]),
    ("schedule run", &[
        Calls("m schedule run kept"), Prints("m schedule run many/3"),
        Ends("m schedule put s1 --queue full --cron '0 0 29 2 *'; m schedule run s1", 75, "QUEUE_FULL"),
    ]),
    ("schedule delete", &[Calls("m schedule delete kept"), Prints("m schedule put s2 --queue s --every 1h; m schedule delete s2"), Ends("m schedule delete ''", 64, "INVALID_NAME")]),

    ("cluster ls", &[Calls("m cluster ls"), Prints("m cluster ls")]),
    ("cluster add", &[Calls("m cluster add redis://$NO_SERVER"), Ends("m cluster add ''", 64, "")]),
    ("cluster remove", &[Calls("m cluster remove redis://$NO_SERVER"), Ends("m cluster remove ''", 64, "")]),
    ("cluster replace", &[Calls("m cluster replace redis://$NO_SERVER redis://$NO_SERVER"), Ends("m cluster replace '' redis://$NO_SERVER", 64, "")]),
    ("cluster bootstrap", &[Calls("m cluster bootstrap"), Prints("m cluster bootstrap")]),
    ("cluster recover", &[Calls("m cluster recover"), Prints("m cluster recover")]),
    ("cluster lower-ttl-max", &[Calls("m cluster lower-ttl-max --yes"), Prints("m cluster lower-ttl-max --yes"), Ends("m cluster lower-ttl-max", 1, "nothing was changed")]),
    ("cluster upgrade", &[Calls("m cluster upgrade"), Prints("m cluster upgrade")]),
    ("cluster adopt", &[Ends("m cluster adopt --set nodes.addresses=", 2, "nodes.addresses")]),
    ("cluster migrate", &[Ends("m cluster migrate --set nodes.addresses=", 2, "nodes.addresses")]),

    ("LockService/Acquire", &[Answers(r#"{"name": "kept", "waitTimeout": "0.1s"}"#, 200, "contention"), NO_NAME]),
    ("LockService/AcquireAll", &[Answers(r#"{"names": ["m1", "kept"]}"#, 200, "contended"), Answers("{}", 400, "names")]),
    ("LockService/Hold", &[Answers(r#"{"name": "kept", "clientExtends": true, "waitTimeout": "0.1s"}"#, 200, "timedOut")]),
    ("LockService/Extend", &[Answers(r#"{"name": "kept"}"#, 400, "INVALID_LEASE_ID")]),
    ("LockService/ExtendAll", &[Answers(r#"{"names": ["kept"], "leaseId": "00000000000000000000000000000001"}"#, 400, "LEASE_LOST")]),
    ("LockService/Release", &[Answers(r#"{"name": "kept"}"#, 400, "INVALID_LEASE_ID")]),
    ("LockService/ReleaseAll", &[Answers(r#"{"leaseId": "00000000000000000000000000000001"}"#, 400, "names")]),
    ("LockService/ForceRelease", &[Answers(r#"{"name": "kept"}"#, 400, "INVALID_FENCING_TOKEN")]),
    ("LockService/CheckToken", &[Answers(r#"{"name": "kept"}"#, 400, "INVALID_FENCING_TOKEN")]),
    ("LockService/GetLock", &[NO_NAME]),
    ("LockService/WatchLock", &[Answers("{}", 200, "INVALID_NAME")]),
    ("LockService/ListLocks", &[Pages(MANY_NAMES, "locks", MANY)]),

    ("QueueService/Put", &[
        Answers(r#"{"queue": "full", "items": [{"id": "first", "text": ""}, {"text": ""}]}"#, 422, "QUEUE_FULL"),
        Answers(r#"{"queue": "full", "items": [{"id": "first", "text": ""}]}"#, 200, r#""duplicate":true"#),
        Answers(r#"{"queue": "full", "items": [{"text": ""}]}"#, 429, "QUEUE_FULL"),
    ]),
    ("QueueService/Reserve", &[Answers(r#"{"queue": "none", "waitTimeout": "0.1s"}"#, 200, r#""items":[]"#)]),
    ("QueueService/Consume", &[Like("QueueService/Reserve"), Like("QueueService/Ack"), Like("QueueService/Nack")]),
    ("QueueService/Extend", &[NOTHING_TO_DO, Answers(LOST_LEASES, 200, "LEASE_LOST")]),
    ("QueueService/Ack", &[NOTHING_TO_DO, Answers(LOST_LEASES, 200, "LEASE_LOST")]),
    ("QueueService/AckThen", &[Answers(KEPT, 400, "lease")]),
    ("QueueService/Nack", &[NOTHING_TO_DO]),
    ("QueueService/GetItem", &[Answers(r#"{"queue": "kept", "id": "none"}"#, 404, "NO_SUCH_ITEM")]),
    ("QueueService/WaitForItem", &[Answers(r#"{"queue": "kept", "id": "none", "waitTimeout": "0.1s"}"#, 404, "NO_SUCH_ITEM")]),
    ("QueueService/ListItems", &[Pages(r#"{"queue": "ready", "state": "ITEM_STATE_READY", "pageSize": 1000}"#, "items", MANY)]),
    ("QueueService/Reschedule", &[NOTHING_TO_DO, Answers(r#"{"queue": "full", "ids": ["first", "none"]}"#, 422, "NO_SUCH_ITEM")]),
    ("QueueService/Cancel", &[
        NOTHING_TO_DO,
        Ends("m queue put m x --id i", 0, ""), Answers(r#"{"queue": "m", "ids": ["i", "none"]}"#, 422, "NO_SUCH_ITEM"),
    ]),
    ("QueueService/Redrive", &[Answers(KEPT, 400, "`all`"), Answers(r#"{"queue": "kept", "ids": ["dead"], "all": true}"#, 400, "`all`")]),
    ("QueueService/Purge", &[Answers(KEPT, 400, "INVALID_STATE"), Answers(r#"{"queue": "kept", "forgetIds": true}"#, 400, "INVALID_STATE")]),
    ("QueueService/GetQueue", &[NO_NAME]),
    ("QueueService/ListQueues", &[Pages(r#"{"prefix": "many/"}"#, "queues", MANY_QUEUES)]),
    ("QueueService/ConfigureQueue", &[NO_NAME]),
    ("QueueService/PauseQueue", &[NO_NAME]),
    ("QueueService/ResumeQueue", &[NO_NAME]),
    ("QueueService/DeleteQueue", &[NO_NAME]),

    ("ScheduleService/PutSchedule", &[Answers(r#"{"name": "kept", "queue": "kept"}"#, 400, "INVALID_SCHEDULE")]),
    ("ScheduleService/GetSchedule", &[NO_NAME]),
    ("ScheduleService/ListSchedules", &[Pages(MANY_NAMES, "schedules", MANY_SCHEDULES)]),
    ("ScheduleService/PauseSchedule", &[NO_NAME]),
    ("ScheduleService/ResumeSchedule", &[NO_NAME]),
    ("ScheduleService/RunSchedule", &[NO_NAME]),
    ("ScheduleService/DeleteSchedule", &[NO_NAME]),

    ("KvService/Get", &[NO_NAME]),
    ("KvService/BatchGet", &[
        Answers(r#"{"keys": ["kept", "none"]}"#, 200, "absent"),
        Ends("printf %01000000d 0 | m kv set large -", 0, ""), Answers(r#"{"keys": ["large", "large", "large", "large", "large"]}"#, 422, "ANSWER_FULL"),
    ]),
    ("KvService/ListKeys", &[Pages(MANY_NAMES, "keys", MANY)]),
    ("KvService/Watch", &[Answers("{}", 200, "INVALID_NAME")]),
    ("KvService/Set", &[Answers(r#"{"key": "kept"}"#, 400, "INVALID_VALUE")]),
    ("KvService/Delete", &[NO_NAME]),
    ("KvService/Increment", &[NO_NAME]),
    ("KvService/Touch", &[NO_NAME]),
    ("KvService/BatchSet", &[Answers(r#"{"items": [{"key": "m", "text": ""}, {"key": "kept", "text": "", "absent": true}]}"#, 422, "PRECONDITION_FAILED")]),

    ("ClusterService/GetStatus", &[Like("status")]),
    ("ClusterService/WatchStatus", &[Like("status")]),
    ("ClusterService/BootstrapCluster", &[Answers("{}", 200, r#""endedWait":false"#)]),
    ("ClusterService/UpgradeCluster", &[Like("cluster upgrade")]),
    ("ClusterService/ResizeCluster", &[Answers("{}", 400, "INVALID_ADDRESS")]),
    ("ClusterService/GetRecovery", &[Like("cluster recover")]),
    ("ClusterService/RecoverCluster", &[Answers("{}", 400, "INVALID_RECOVERY_ID")]),
    ("ClusterService/EndRecoveryWait", &[Answers("{}", 400, "INVALID_RECOVERY_ID")]),
    ("ClusterService/LowerTtlMax", &[Like("cluster lower-ttl-max")]),
    ("BackupService/Export", &[Like("export")]),
    ("BackupService/Import", &[Answers(r#"{"overwrite": true}"#, 200, r#""stored":"0""#)]),
    ("SessionService/Session", &[Like("LockService/Acquire"), Like("QueueService/Put"), Like("KvService/Set")]),

    ("Client::get", &[Fails(call!(|client| client.get("kept").await))]),
    ("Client::set", &[Fails(call!(|client| client.set("f", "").await))]),
    ("Client::delete", &[Returns(call!(|client| client.delete("").await), "InvalidArgument")]),
    ("Client::increment", &[Returns(call!(|client| client.increment("many/0", 1).await), "FailedPrecondition")]),
    ("Client::write", &[Returns(call!(|client| client.write(v1::DeleteRequest::default()).await), "InvalidArgument")]),
    ("Client::update", &[Fails(call!(|client| client.update("f", |_| vec![]).await))]),
    ("Client::put", &[
        Fails(call!(|client| client.put("f", vec![item("i")]).await)),
        Returns(call!(|client| client.put("full", vec![item("first"), item("i")]).await), "}), Err(Status { code: ResourceExhausted"),
        Ends("m queue put f1 x --id i; m queue cancel f1 i", 0, ""),
        Returns(call!(|client| client.put("f1", vec![item("i")]).await), "ITEM_REMOVED"),
    ]),
    ("Client::wait_for_item", &[
        Returns(call!(|client| client.wait_for_item("kept", "ready", SHORT).await), "state: Ready"),
        Returns(call!(|client| client.wait_for_item("kept", "none", SHORT).await), "NotFound"),
    ]),
    ("Client::ack_then", &[Returns(call!(|client| client.ack_then("kept", &lost_item(), Then::default().delete("kept")).await), "LeaseLost")]),
    ("Client::ack_with_effects", &[Like("Client::ack_then")]),
    ("Client::work", &[Returns(call!(|client| client.work("", 1, async |_| Ok(()), pending()).await), "InvalidArgument")]),
    ("Client::work_with_events", &[Like("Client::work")]),
    ("WorkerBuilder::run", &[Fails(call!(|client| {
        let options = WorkOptions { drain: true, fail_without_daemon: true, ..WorkOptions::default() };
        client.worker("f", options).run(async |_, _| Refused::from(""), drop, pending()).await
    }))]),
    ("Client::lock", &[Returns(call!(|client| client.lock("kept", LockOptions { wait: SHORT, ..LockOptions::default() }).await.err()), "Contended")]),
    ("Client::lock_all", &[
        Returns(call!(|client| client.lock_all(&["f".into(), "kept".into()], LockOptions::default()).await.err()), "Contended"),
        Returns(call!(|client| client.lock_all(&[], LockOptions::default()).await.err()), "InvalidArgument"),
    ]),
    ("Client::lock_with_events", &[Like("Client::lock")]),
    // The lock must stay with its holder.
    ("Client::withdraw", &[Returns(call!(|client| client.withdraw(&mut client.daemons(), &["kept".into()], LockOptions::default()).await), "()")]),
    ("Client::lead", &[Returns(call!(|client| client.lead("", LockOptions::default(), async |_| ()).await), "InvalidArgument")]),
    ("Client::set_token_if_known", &[Returns(call!(|client| client.set_token_if_known("").await), "Err(")]),
    ("Lock::lost", &[Returns(call!(|client| lost_lock(&client, "f1").await.lost().await), "Taken")]),
    ("Lock::confirm", &[Returns(call!(|client| lost_lock(&client, "f2").await.confirm().await), "Err(Taken)")]),
    ("Lock::release", &[Returns(call!(|client| lost_lock(&client, "f3").await.release().await), "false")]),
    ("Lock::finish", &[Returns(call!(|client| lost_lock(&client, "f4").await.finish().await), "WasLost")]),
];

const KEPT: &str = r#"{"queue": "kept"}"#;
const MANY_NAMES: &str = r#"{"prefix": "many/", "pageSize": 1000}"#;
const LOST_LEASES: &str =
    r#"{"queue": "kept", "leases": [{"id": "ready", "leaseId": "00000000000000000000000000000001"}]}"#;
const NO_NAME: Check = Answers("{}", 400, "INVALID_NAME");
const NOTHING_TO_DO: Check = Answers(KEPT, 200, r#""results":[]"#);

fn item(id: &str) -> v1::NewItem {
    v1::NewItem {
        id: Some(id.to_owned()),
        content: Some(v1::new_item::Content::Text(String::new())),
        ..Default::default()
    }
}

fn lost_item() -> v1::ReservedItem {
    v1::ReservedItem { id: "ready".to_owned(), lease_id: format!("{:032}", 1), ..Default::default() }
}

/// A lock that an operator has taken away, as its holder has learned.
async fn lost_lock(client: &Client, name: &str) -> majorityd::client::Lock {
    let lock = client.lock(name, LockOptions::default()).await.unwrap();
    let request = v1::ForceReleaseRequest { name: name.to_owned(), fencing_token: lock.fencing_token() };
    client.locks().force_release(request).await.unwrap();
    lock.lost().await;
    lock
}
