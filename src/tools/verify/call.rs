//! [`SeenCall`]: one call as its client saw it. A few of them prove a violation.

use std::rc::Rc;
use std::time::Duration;

use serde::{Serialize, Serializer};

/// A moment of the run, from its start. All clients read the same clock: `sent` before a request leaves, and
/// `answered` after its answer has come. A pause of this process only makes calls seem longer, so it can hide
/// a violation, but can't fake one.
pub type Time = Duration;

#[derive(Debug, Default, Serialize)]
pub struct SeenCall {
    #[serde(rename = "sentSeconds", serialize_with = "seconds")]
    pub sent: Time,
    #[serde(rename = "answeredSeconds", serialize_with = "seconds")]
    pub answered: Time,
    pub daemon: String,
    /// For people, as is `answer`. Neither has a lease id.
    pub request: String,
    pub answer: String,
}

/// What became of a call.
#[derive(Debug)]
pub enum Outcome<A> {
    Done(A),
    /// The daemon says that nothing happened.
    Refused(tonic::Status),
    Unknown,
}

impl<A> Outcome<A> {
    pub fn map<B>(self, change: impl FnOnce(A) -> B) -> Outcome<B> {
        match self {
            Self::Done(answer) => Outcome::Done(change(answer)),
            Self::Refused(status) => Outcome::Refused(status),
            Self::Unknown => Outcome::Unknown,
        }
    }
}

/// A call with its outcome.
pub type Seen<A> = (Outcome<A>, Rc<SeenCall>);

/// For fields of the report.
pub fn seconds<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(time.as_micros() as f64 / 1e6)
}

/// A length for people, such as `250 ms` or `1.5 s`.
pub fn length(time: Duration) -> String {
    match time.as_millis() {
        millis @ ..1_000 => format!("{millis} ms"),
        _ => format!("{:.1} s", time.as_secs_f64()),
    }
}

/// A moment for people, such as `1:05` or `2:01:05`.
pub fn clock_time(time: Time) -> String {
    match time.as_secs() {
        all @ ..3_600 => format!("{}:{:02}", all / 60, all % 60),
        all => format!("{}:{:02}:{:02}", all / 3_600, all / 60 % 60, all % 60),
    }
}
