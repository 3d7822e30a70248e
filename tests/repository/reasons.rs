//! `docs/reference/errors.md` shows the table of reasons.

use majorityd::client::reason::{CallOutcome, Reason, Retry};
use tonic::Code;

/// If this fails, replace the table in the document by the one that the test prints.
#[test]
fn document_has_the_same_table() {
    let document = include_str!("../../docs/reference/errors.md");
    let documented: Vec<&str> = document.lines().filter(|line| line.starts_with("| `")).collect();
    let expected: Vec<String> = Reason::ALL.iter().map(|&reason| document_row(reason)).collect();
    assert!(documented == expected, "docs/reference/errors.md needs these rows:\n{}", expected.join("\n"));
    let unknown = Reason::ALL.iter().filter(|reason| reason.outcome() == CallOutcome::Unknown);
    let unknown: Vec<String> = unknown.map(|reason| format!("`{}`", reason.as_str())).collect();
    let (last, others) = unknown.split_last().unwrap();
    assert!(
        document.contains(&format!("The outcome of {} and {last} is unknown.", others.join(", "))),
        "{unknown:?}"
    );
}

fn document_row(reason: Reason) -> String {
    let mut codes = vec![wire_name(reason.code(Retry::Safe)), wire_name(reason.code(Retry::Unsafe))];
    codes.dedup();
    format!("| `{}` | {} | {} |", reason.as_str(), codes.join(" or "), reason.advice())
}

/// The code's name in the gRPC specification.
fn wire_name(code: Code) -> &'static str {
    match code {
        Code::InvalidArgument => "`INVALID_ARGUMENT`",
        Code::FailedPrecondition => "`FAILED_PRECONDITION`",
        Code::OutOfRange => "`OUT_OF_RANGE`",
        Code::NotFound => "`NOT_FOUND`",
        Code::Unavailable => "`UNAVAILABLE`",
        Code::Unknown => "`UNKNOWN`",
        Code::ResourceExhausted => "`RESOURCE_EXHAUSTED`",
        Code::DeadlineExceeded => "`DEADLINE_EXCEEDED`",
        Code::Cancelled => "`CANCELLED`",
        Code::Internal => "`INTERNAL`",
        Code::Unimplemented => "`UNIMPLEMENTED`",
        Code::Unauthenticated => "`UNAUTHENTICATED`",
        Code::PermissionDenied => "`PERMISSION_DENIED`",
        other => panic!("no reason has the code {other:?}"),
    }
}
