//! The headers of requests and answers.

use harness::in_process::told;

use super::{SERVER, Stage, expect};

#[test]
fn flags_set_headers() {
    let stage = Stage::with(&[("job", "status=400")]);
    let flags = [
        "--drain",
        "--details",
        "--content-type=application/json",
        "--header=Host: shop",
        "--header=x-shop:a b",
        "--header=authorization: Bearer hunter2",
    ];
    expect(stage.worker(&flags, &SERVER), 1, "HTTP status 400");
    let headers = stage.item("job", "DEAD")["details"].to_string();
    for (part, count) in [
        ("host: shop", 1),
        ("x-shop: a b", 1),
        ("Bearer [token]", 1),
        ("type: application/json", 1),
        ("localhost", 0),
    ] {
        assert_eq!(headers.matches(part).count(), count, "{part}: {headers}");
    }
    expect(stage.worker(&["--header=content-length: 1"], &SERVER), 64, "--header");
}

#[test]
fn failed_item_says_why() {
    let stage = Stage::with(&[
        ("named", "status=500 majorityd-reason=relay-is-away"),
        ("moved", "status=301 location=/job/"),
        ("late", "status=504 majorityd-reason=bank-is-slow"),
    ]);
    let (_, _, said) = told(stage.worker(&["--drain"], &SERVER).output().unwrap());
    assert_eq!(stage.item("late", "DEAD")["reason"], "bank-is-slow");
    let found = stage.run(&["dead", "q", "--reason=relay"]).to_string();
    assert!(found.contains("named") && !found.contains("moved"), "{found}");
    let moved = stage.item("moved", "DEAD");
    assert_eq!(moved["reason"], "HTTP status 301");
    assert!(said.contains("  | redirected to /job/\n"), "{said}");
    assert!(!stage.log().contains("restart"));
}

#[test]
fn output_of_a_failed_job_is_only_in_the_log() {
    for (steps, output, subject) in [
        ("status=500", "x-card: 4111", r#"the end of the answer for "job""#),
        ("status=302 location=/login?code=4711", "code=4711", r#"the end of the answer for "job""#),
        ("crash", "out of ink", r#"the request for "job" failed"#),
    ] {
        let stage = Stage::with(&[("job", steps)]);
        let flags = ["--drain", "--header=x-card: 4111", "--header=x-key: hunter2"];
        let (_, _, said) = told(stage.worker(&flags, &SERVER).output().unwrap());
        assert!(said.contains(output) && said.contains(subject) && !said.contains("hunter2"), "{said}");
        let item = stage.item("job", "DEAD");
        let failure = format!("{} {}", item["reason"], item["details"]);
        assert!(!failure.contains(output) && failure.contains("in the log of the worker"), "{item}");
    }
}

#[test]
fn handler_can_return_an_item_without_an_attempt() {
    for rest in ["status=503", "retry-after=0"] {
        let stage = Stage::with(&[("job", &format!("majorityd-without-attempt=true {rest}"))]);
        stage.run(&["configure", "q", "--backoff-min=1ms", "--backoff-max=1ms"]);
        let began = harness::waiting::now();
        let mut worker = stage.start(&["--max-items=3"], 3);
        // A busy machine only makes it longer.
        assert!((harness::waiting::now() - began).as_secs() >= 2, "the item spins");
        assert!(worker.wait().unwrap().success());
        assert_eq!(stage.run(&["item", "q", "job"])["item"]["attempts"], 0, "{rest}");
    }
}
