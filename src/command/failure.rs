//! Why a command failed: the message for the user, with advice, and the exit code.

use majorityd_client::Daemons;
use majorityd_client::reason::Reason;
use tonic::{Code, Status, TimeoutExpired};
use tonic_types::StatusExt as _;

use crate::exit_code::{EXIT_FAILURE, EXIT_TRY_LATER, EXIT_UNAVAILABLE, EXIT_USAGE};
use crate::output::printable;

/// Why a command could not do what it was asked.
#[derive(Debug)]
pub enum Failed {
    /// An argument can't be used.
    Usage(String),
    /// A daemon refused the call, or no daemon answered.
    Call(Status),
}

impl From<Status> for Failed {
    fn from(status: Status) -> Self {
        Self::Call(status)
    }
}

impl Failed {
    /// Prints the error of a call to the current one of `daemons`. Returns the exit code.
    pub fn print(self, daemons: &Daemons) -> u8 {
        match self {
            Self::Usage(message) => {
                eprintln!("majorityd: {message}");
                EXIT_USAGE
            }
            Self::Call(status) => {
                eprintln!("majorityd: {}", explain(&status, daemons.address()));
                exit_code(&status)
            }
        }
    }
}

/// The reason that the daemon gave. `None` if no daemon has answered, or if a newer one gave an
/// unknown reason.
pub fn reason(status: &Status) -> Option<Reason> {
    Reason::parse(&reason_name(status)?)
}

/// The name of the reason that the daemon gave.
pub fn reason_name(status: &Status) -> Option<String> {
    status.get_details_error_info().map(|info| info.reason)
}

/// An error for the user: what happened, the reason or gRPC code, the daemon, and what to do next.
pub fn explain(status: &Status, address: &str) -> String {
    let message = describe(status, address);
    // After an unknown outcome, the last attempt may show what to correct. Its advice to retry would be wrong.
    let last = std::error::Error::source(status).and_then(|cause| cause.downcast_ref::<Status>());
    let of_last = last.filter(|last| !advises_retry(last)).and_then(|last| advice(last, &message));
    let lines =
        [Some(message.as_str()), advice(status, &message), of_last.filter(|text| *text != SLOW_ADVICE)];
    lines.into_iter().flatten().collect::<Vec<_>>().join("\n  ")
}

/// The same without advice, for an error after which the command goes on.
pub fn describe(status: &Status, address: &str) -> String {
    let code = reason_name(status).unwrap_or_else(|| format!("{:?}", status.code()));
    format!("{} ({code} from {address})", printable(&with_causes(status)))
}

/// Whether a daemon's advice is to try again.
pub fn advises_retry(status: &Status) -> bool {
    reason_name(status).is_some() && matches!(exit_code(status), EXIT_UNAVAILABLE | EXIT_TRY_LATER)
}

/// For an error after which the command tries again. Leaves out the advice to do just that.
pub fn explain_retry(status: &Status, address: &str) -> String {
    if advises_retry(status) { describe(status, address) } else { explain(status, address) }
}

/// The message with the causes that the transport adds.
fn with_causes(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) && cause_text != "transport error" && !cause.is::<Status>() {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}

/// Parts of the transport's messages, and what to do.
const TRANSPORT_ADVICE: [(&str, &str); 9] = [
    (
        "Permission denied (os error",
        "This user may not connect there. For a Unix socket, check the permissions of its folder, and the daemon's setting grpc.unix_socket_access.",
    ),
    (
        "received corrupt message",
        "The daemon does not use TLS. Use http:// in --endpoint, or give the daemon a certificate (setting grpc.tls.cert_file).",
    ),
    ("UnknownIssuer", "Set --tls-ca to the CA that signed the daemon's certificate."),
    (
        "CaUsedAsEndEntity",
        "The daemon shows the certificate of a CA. Give it one that a CA has signed, or add `-addext basicConstraints=CA:FALSE` to `openssl req -x509`.",
    ),
    ("not valid for name", "Use a host name that the daemon's certificate contains."),
    ("certificate expired", "Renew the daemon's certificate, or correct this machine's clock."),
    (
        "invalid peer certificate",
        "Check --tls-ca and this machine's clock. On the daemon's machine, `majorityd check` examines its certificate.",
    ),
    ("CertificateRequired", "Set --tls-cert and --tls-key to a client certificate."),
    (
        "received fatal alert",
        "The TLS handshake has failed: the daemon rejected the client certificate. Check --tls-cert.",
    ),
];

const SLOW_ADVICE: &str = "The daemon or the network is slow. Retry later.";

fn advice(status: &Status, message: &str) -> Option<&'static str> {
    // The general advice depends on the gRPC code, which commands don't print.
    if status.code() == Code::Unknown && reason(status) == Some(Reason::OutcomeUnknown) {
        return Some("Read the current state first: running the command again could apply the change twice.");
    }
    if reason_name(status).is_some() {
        return reason(status).map(Reason::advice);
    }
    if let Some((_, advice)) = TRANSPORT_ADVICE.iter().find(|(part, _)| message.contains(part)) {
        return Some(advice);
    }
    match status.code() {
        // A TLS port answers plaintext calls like this. A daemon's own refusal has a reason.
        Code::PermissionDenied => Some("Use https:// in --endpoint."),
        Code::Unavailable | Code::Unknown | Code::Internal => Some(
            "Check that a daemon is running there. Start one with `majorityd serve`, or set --endpoint to another one.",
        ),
        Code::DeadlineExceeded => Some(SLOW_ADVICE),
        // The transport reports its own time limit like this.
        Code::Cancelled if status.message() == TimeoutExpired(()).to_string() => Some(SLOW_ADVICE),
        Code::Unimplemented => Some("This is not a majorityd daemon, or an older version."),
        // Such as the daemon's HTTP port. With TLS 1.3, the close can overtake the alert about a certificate.
        Code::Cancelled => Some(
            "The daemon has just stopped, or this is not the gRPC port of a daemon (7480 by default), or it needs a valid client certificate (--tls-cert).",
        ),
        _ => None,
    }
}

/// The exit code for the error of a call.
pub fn exit_code(status: &Status) -> u8 {
    match status.code() {
        // The same request would be refused again.
        Code::ResourceExhausted if reason(status) == Some(Reason::TooLarge) => EXIT_USAGE,
        // No daemon has answered; see `advice`.
        Code::PermissionDenied if reason_name(status).is_none() => EXIT_UNAVAILABLE,
        Code::InvalidArgument => EXIT_USAGE,
        Code::ResourceExhausted | Code::DeadlineExceeded | Code::Aborted => EXIT_TRY_LATER,
        Code::Unavailable | Code::Unknown | Code::Internal | Code::Unimplemented => EXIT_UNAVAILABLE,
        Code::FailedPrecondition | Code::NotFound | Code::AlreadyExists | Code::OutOfRange => EXIT_FAILURE,
        Code::Unauthenticated | Code::PermissionDenied | Code::DataLoss => EXIT_FAILURE,
        Code::Cancelled | Code::Ok => EXIT_FAILURE,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use tonic_types::ErrorDetails;

    use super::*;

    #[test]
    fn error_has_message_reason_address_and_advice() {
        let details = ErrorDetails::with_error_info("NO_QUORUM", "majorityd", HashMap::new());
        let status = Status::with_error_details(Code::Unavailable, "1 of 3 nodes answer", details);
        let text = explain(&status, "http://a:1");
        assert!(text.starts_with("1 of 3 nodes answer (NO_QUORUM from http://a:1)\n  Retry"), "{text}");
        let text = explain(&Status::unavailable("refused"), "http://a:1");
        assert!(text.contains("majorityd serve"), "{text}");
        let denied = std::io::Error::from_raw_os_error(rustix::io::Errno::ACCESS.raw_os_error());
        let text = explain(&Status::unavailable(denied.to_string()), "unix:///a");
        assert!(text.ends_with("grpc.unix_socket_access."), "{text}");
        let text = explain(&Status::cancelled("connection closed"), "http://a:7481");
        assert!(text.contains("not the gRPC port"), "{text}");
        let text = explain(&Status::from_error(Box::new(TimeoutExpired(()))), "http://a:1");
        assert!(text.ends_with(SLOW_ADVICE), "{text}");
    }

    #[test]
    fn unsafe_retry_is_not_advised() {
        let details = ErrorDetails::with_error_info("OUTCOME_UNKNOWN", "majorityd", HashMap::new());
        let text = explain(&Status::with_error_details(Code::Unknown, "", details), "http://a:1");
        assert!(text.contains("Read the current state") && !text.contains("safe"), "{text}");
    }

    #[test]
    fn advice_does_not_mention_metadata() {
        for reason in Reason::ALL {
            assert!(!reason.advice().contains("metadata"), "commands print no metadata: {reason:?}");
        }
    }
}
