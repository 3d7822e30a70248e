//! Every reason why a call can fail. The one table below defines them all: name, gRPC code, whether
//! the call may have changed something, when to retry, and advice for people.
//!
//! The daemon builds its errors from this table and the command line prints its advice.
//! `docs/reference/errors.md` shows the same table; `tests/repository/reasons.rs` compares them.

use std::time::Duration;

use tonic::Code;

/// Whether a failed call may have changed something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// The call has changed nothing and will change nothing.
    NotApplied,
    /// The change may have been applied, may still be applied, or may never be.
    Unknown,
}

/// Whether a caller may retry a call whose first attempt may have been applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// A retry has no further outcome: the call named its owner, lease or request id, or only reads.
    Safe,
    /// A retry may apply the change twice: nothing in the call shows that it is the same change.
    Unsafe,
}

/// One row of the table.
struct Row {
    name: &'static str,
    code: Code,
    outcome: CallOutcome,
    /// How long to wait before a retry; `None` if a retry of the same call does not help.
    retry_after: Option<Duration>,
    advice: &'static str,
}

/// A retry of the same call does not help.
const NEVER: Option<Duration> = None;

/// A retry after this time may help.
const fn after_ms(ms: u64) -> Option<Duration> {
    Some(Duration::from_millis(ms))
}

/// Makes the enum [`Reason`], the list of all reasons, and the row of each.
macro_rules! reasons {
    ($($(#[$doc:meta])* $reason:ident = $name:literal, $code:ident, $outcome:ident, $retry_after:expr, $advice:literal;)*) => {
        /// Why a call was refused or failed. Clients branch on it; the names are stable.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Reason { $($(#[$doc])* $reason,)* }

        impl Reason {
            /// All reasons, in the order of `docs/reference/errors.md`.
            pub const ALL: &'static [Reason] = &[$(Reason::$reason,)*];

            fn row(self) -> Row {
                match self {
                    $(Reason::$reason => Row {
                        name: $name,
                        code: Code::$code,
                        outcome: CallOutcome::$outcome,
                        retry_after: $retry_after,
                        advice: $advice,
                    },)*
                }
            }
        }
    };
}

reasons! {
    // Reason = name, gRPC code, outcome, when to retry, advice.

    /// A name or prefix breaks the rules for names.
    InvalidName = "INVALID_NAME", InvalidArgument, NotApplied, NEVER,
        "Fix the name or prefix: 1 to 512 bytes of UTF-8 without control characters (Unicode \
         category Cc, U+2028, U+2029). A prefix may be empty.";
    /// An owner breaks the rules for owners.
    InvalidOwner = "INVALID_OWNER", InvalidArgument, NotApplied, NEVER,
        "Fix the owner, or omit it: 1 to 512 bytes of UTF-8 without control characters (Unicode \
         category Cc, U+2028, U+2029).";
    /// A TTL is malformed or out of range.
    InvalidTtl = "INVALID_TTL", InvalidArgument, NotApplied, NEVER,
        "Choose a TTL within the range that the message names.";
    /// A wait timeout is malformed or negative.
    InvalidWaitTimeout = "INVALID_WAIT_TIMEOUT", InvalidArgument, NotApplied, NEVER,
        "Choose a well-formed duration of zero or more.";
    /// A lease id is not 32 hexadecimal digits.
    InvalidLeaseId = "INVALID_LEASE_ID", InvalidArgument, NotApplied, NEVER,
        "Send the `lease_id` exactly as the daemon returned it: 32 hexadecimal digits.";
    /// There are too many attributes, or one has an empty key or a control character.
    InvalidAttributes = "INVALID_ATTRIBUTES", InvalidArgument, NotApplied, NEVER,
        "Send at most 16 attributes, without empty keys and without control characters (Unicode \
         category Cc, U+2028, U+2029).";
    /// A page size is negative.
    InvalidPageSize = "INVALID_PAGE_SIZE", InvalidArgument, NotApplied, NEVER,
        "Choose a page size of zero (the default size) or more.";
    /// A page token was not made by this API for this list.
    InvalidPageToken = "INVALID_PAGE_TOKEN", InvalidArgument, NotApplied, NEVER,
        "Send the `next_page_token` of the previous answer unchanged and with the same prefix, \
         or start again from the first page.";
    /// A fencing token is out of range.
    InvalidFencingToken = "INVALID_FENCING_TOKEN", InvalidArgument, NotApplied, NEVER,
        "Send the fencing token of a lease: a number from 1 to 2^53 - 1.";
    /// The rank of a waiter is out of range.
    InvalidRank = "INVALID_RANK", InvalidArgument, NotApplied, NEVER,
        "Send the `rank` from an earlier wait for the lock, or omit it.";
    /// A hold limit is malformed or not above zero.
    InvalidHoldLimit = "INVALID_HOLD_LIMIT", InvalidArgument, NotApplied, NEVER,
        "Choose a well-formed duration above zero, or omit it. Omit it with `client_extends`.";
    /// A limit of holders is out of range, or the request also wants to share the lock.
    InvalidLimit = "INVALID_LIMIT", InvalidArgument, NotApplied, NEVER,
        "Choose a limit from 1 to 1,000, or `shared`, but not both.";
    /// The API has no such disconnect policy.
    InvalidDisconnectPolicy = "INVALID_DISCONNECT_POLICY", InvalidArgument, NotApplied, NEVER,
        "Choose one of the values in the `.proto` file.";
    /// An interval is malformed or negative.
    InvalidInterval = "INVALID_INTERVAL", InvalidArgument, NotApplied, NEVER,
        "Choose a well-formed duration of zero or more, or omit it.";
    /// A write has no value.
    InvalidValue = "INVALID_VALUE", InvalidArgument, NotApplied, NEVER,
        "Set `value` (for an item `payload`) or `text`. An empty value is allowed.";
    /// A precondition is set to false.
    InvalidPrecondition = "INVALID_PRECONDITION", InvalidArgument, NotApplied, NEVER,
        "Set `absent` or `present` to true, or omit it.";
    /// A version is out of range.
    InvalidVersion = "INVALID_VERSION", InvalidArgument, NotApplied, NEVER,
        "Send the version that was read: a number below 2^53, or 0 for a missing key.";
    /// A request id is not a UUID.
    InvalidRequestId = "INVALID_REQUEST_ID", InvalidArgument, NotApplied, NEVER,
        "Send a UUID, or omit the request id.";
    /// A batch asks for previous values.
    InvalidReturnPrevious = "INVALID_RETURN_PREVIOUS", InvalidArgument, NotApplied, NEVER,
        "Use a single `Set` to get the previous value. Batches do not return it.";
    /// The id of an item breaks the rules for ids.
    InvalidItemId = "INVALID_ITEM_ID", InvalidArgument, NotApplied, NEVER,
        "Fix the id: 1 to 512 bytes of UTF-8 without control characters (Unicode category Cc, \
         U+2028, U+2029). A put may omit it.";
    /// A delay, a back-off, a retention time or another pause is malformed or out of range.
    InvalidDelay = "INVALID_DELAY", InvalidArgument, NotApplied, NEVER,
        "Choose a time within the range that the message names.";
    /// A number of items, attempts or locks is out of range.
    InvalidCount = "INVALID_COUNT", InvalidArgument, NotApplied, NEVER,
        "Choose a number of items, attempts or locks within the range that the message names.";
    /// The times of a schedule are missing or invalid.
    InvalidSchedule = "INVALID_SCHEDULE", InvalidArgument, NotApplied, NEVER,
        "Set either `cron`, with five fields and optionally a `zone` such as `Europe/Berlin`, or `every`.";
    /// No item state is given, or one that this call does not accept.
    InvalidState = "INVALID_STATE", InvalidArgument, NotApplied, NEVER,
        "Name at least one of the states that the `.proto` file lists for the call.";
    /// A message does not belong at this place of a stream.
    InvalidCommand = "INVALID_COMMAND", InvalidArgument, NotApplied, NEVER,
        "Start a `Consume` stream with `open`, and send only `ack` and `nack` after it. Otherwise the \
         daemon closes the stream, and delivers the items that were in flight again after their \
         leases expire. In a session, choose a `call` in each entry of `calls`.";
    /// The request is not a message of this API.
    InvalidMessage = "INVALID_MESSAGE", InvalidArgument, NotApplied, NEVER,
        "Fix the client. The request has the wrong content type, does not match the `.proto` file, \
         contains text that is not UTF-8, is compressed without saying how, or is incomplete. For \
         JSON, the message names the field.";
    /// The daemon has no such method, or does not offer it in this way.
    NotSupported = "NOT_SUPPORTED", Unimplemented, NotApplied, NEVER,
        "Check the name of the method; a new one may need a newer daemon. Otherwise the message says which \
         protocol or compression to use.";
    /// A batch, or the effects of an ack, write a key twice.
    DuplicateKey = "DUPLICATE_KEY", InvalidArgument, NotApplied, NEVER,
        "Write each key only once per batch or ack: combine its changes into one.";
    /// A batch puts an item id twice.
    DuplicateItem = "DUPLICATE_ITEM", InvalidArgument, NotApplied, NEVER,
        "Use each item id only once per batch. Equal ids mean the same item.";
    /// A request names a lock twice.
    DuplicateLock = "DUPLICATE_LOCK", InvalidArgument, NotApplied, NEVER,
        "Name each lock only once.";
    /// A field, a batch, a request or its headers are larger than allowed.
    TooLarge = "TOO_LARGE", InvalidArgument, NotApplied, NEVER,
        "Send less. The message names the size and the limit. The code is `RESOURCE_EXHAUSTED` if a \
         whole request, or its headers, are too large.";
    /// The call has neither a token nor a client certificate.
    NoCredentials = "NO_CREDENTIALS", Unauthenticated, NotApplied, NEVER,
        "Authenticate: send `authorization: Bearer TOKEN` (`--token-file` on the command line) \
         or use a client certificate (`--tls-cert`). `docs/guides/security.md` has the steps.";
    /// The daemon's access rules do not contain the token or certificate.
    UnknownCredentials = "UNKNOWN_CREDENTIALS", Unauthenticated, NotApplied, NEVER,
        "Use a token or certificate that is listed in the `access.file` of this daemon. The \
         token may have been replaced.";
    /// The client certificate of the connection is no longer valid.
    CertificateLapsed = "CERTIFICATE_LAPSED", Unauthenticated, NotApplied, NEVER,
        "Reconnect with a valid certificate. The certificate of this connection has expired or \
         is no longer accepted, and the daemon closes the connection soon.";
    /// The caller lacks the right that the call needs.
    AccessDenied = "ACCESS_DENIED", PermissionDenied, NotApplied, NEVER,
        "Ask an operator to grant the permission that the message names, in the `access.file` of \
         this daemon. If the message names an `origin`, the request came from a web page: see \
         \"Browsers\" in `docs/guides/security.md`.";
    /// The lease has ended or belongs to another client.
    LeaseLost = "LEASE_LOST", FailedPrecondition, NotApplied, NEVER,
        "Check that the `lease_id` is right. If it is, the lease has ended: stop the work that \
         it protects, and acquire again if the work is still needed. A recovery of the cluster \
         (see `majorityd status`) can also end a lease; no other client gets the lock or item \
         before the lease would have expired.";
    /// Clients that use the lock have named another limit.
    LimitMismatch = "LIMIT_MISMATCH", FailedPrecondition, NotApplied, NEVER,
        "Use the same `limit` in all clients of a lock. To change it, wait until the lock is free: \
         the message names the limit of the clients that use it now.";
    /// The lock is not held under the given fencing token.
    TokenNotHeld = "TOKEN_NOT_HELD", FailedPrecondition, NotApplied, NEVER,
        "Read who holds the lock, then decide. After a retry, this error can mean that the \
         first attempt succeeded.";
    /// The key is not in the state that the write requires.
    PreconditionFailed = "PRECONDITION_FAILED", FailedPrecondition, NotApplied, NEVER,
        "Read the key, then decide. After a retry, this error can mean that the first attempt \
         succeeded.";
    /// The value to increment is not an integer.
    NotAnInteger = "NOT_AN_INTEGER", FailedPrecondition, NotApplied, NEVER,
        "Use another key as the counter, or set this one to a decimal number first.";
    /// The sum does not fit into 64 bits.
    IntegerOverflow = "INTEGER_OVERFLOW", OutOfRange, NotApplied, NEVER,
        "Add less, or set the key to a smaller number. The sum does not fit into 64 bits.";
    /// A later holder of the lock has written the key.
    Fenced = "FENCED", FailedPrecondition, NotApplied, NEVER,
        "Stop the work that this lease protects: a later holder of the lock has already written \
         the key.";
    /// The request id belongs to a different request.
    RequestIdReused = "REQUEST_ID_REUSED", FailedPrecondition, NotApplied, NEVER,
        "Use a new UUID for each request. This one belongs to a different request.";
    /// The id of a put belongs to an item that was removed without an ack. Clients make this error.
    ItemRemoved = "ITEM_REMOVED", FailedPrecondition, NotApplied, NEVER,
        "Use another id, or free this one with `majorityd queue cancel QUEUE ID --forget-ids`.";
    /// Some entries of a batch in JSON, or some effects of an ack, have succeeded, and others have not.
    PartialFailure = "PARTIAL_FAILURE", FailedPrecondition, Unknown, NEVER,
        "Don't repeat the whole call: a part of it has succeeded. In a batch, each entry that has failed has \
         its own `error`. After an ack, the message names the effects that were left out.";
    /// The queue does not exist.
    NoSuchQueue = "NO_SUCH_QUEUE", NotFound, NotApplied, NEVER,
        "Put an item or configure the queue to create it. After a retry of `DeleteQueue`, this \
         error can mean that the first attempt succeeded.";
    /// The queue has no item with this id.
    NoSuchItem = "NO_SUCH_ITEM", NotFound, NotApplied, NEVER,
        "Check the id. The item was never put, or it was done or removed and its `done_retention` has \
         passed.";
    /// There is no schedule with this name.
    NoSuchSchedule = "NO_SUCH_SCHEDULE", NotFound, NotApplied, NEVER,
        "Check the name with `majorityd schedule ls`. After a retry of `DeleteSchedule`, this error can \
         mean that the first attempt succeeded.";
    /// Too few nodes are available, or other daemons have won every round for a contended record.
    NoQuorum = "NO_QUORUM", Unavailable, NotApplied, after_ms(1000),
        "Retry later. Operators: the message names the cause, and the problem of each node that is not available.";
    /// The daemon grants no leases yet, because leases from before a recovery may still be valid.
    Recovering = "RECOVERING", Unavailable, NotApplied, after_ms(1000),
        "Retry later: the message says when all earlier leases have expired, and how operators can end \
         the wait. A holder whose lease is still valid repeats its `Extend` with the header \
         `majorityd-recovery` of this error.";
    /// The daemon is shutting down.
    ShuttingDown = "SHUTTING_DOWN", Unavailable, NotApplied, after_ms(100),
        "Retry at another daemon. Leases stay valid and can be extended there.";
    /// The write was sent to the nodes, but not confirmed.
    OutcomeUnknown = "OUTCOME_UNKNOWN", Unavailable, Unknown, after_ms(200),
        "If the code is `UNAVAILABLE`, retry the same call: that is safe. If it is `UNKNOWN`, \
         read the current state first, then decide: a retry could apply the change twice. \
         `UNKNOWN` is used for an acquire or hold without an owner, a key write without \
         `request_id` and `version`, a put without an item id, and a call whose answer was \
         dropped because the client reads too slowly. It is also used if a key can no longer \
         tell whether it has applied the `request_id`. A lease that was acquired unnoticed \
         expires by itself.";
    /// The wait queue of a lock or a queue is full.
    TooManyWaiters = "TOO_MANY_WAITERS", ResourceExhausted, NotApplied, after_ms(1000),
        "Let fewer calls wait at the same time, or raise `locks.waiters_per_name_max` or \
         `locks.waiters_max` (for a queue `queues.waiters_per_name_max`).";
    /// The queue has reached its `max_items`.
    QueueFull = "QUEUE_FULL", ResourceExhausted, NotApplied, after_ms(1000),
        "Retry when consumers have finished some items, or raise the queue's `max_items`.";
    /// The prefix of a watch matches too many keys.
    TooManyKeys = "TOO_MANY_KEYS", ResourceExhausted, NotApplied, NEVER,
        "Watch a longer prefix that matches fewer keys.";
    /// The answer to a batch has no space for this value.
    AnswerFull = "ANSWER_FULL", ResourceExhausted, NotApplied, NEVER,
        "Ask again for the keys that did not fit. This error occurs only inside the answer to a \
         `BatchGet`.";
    /// The nodes have no memory left for new data.
    OutOfMemory = "OUT_OF_MEMORY", ResourceExhausted, NotApplied, after_ms(5000),
        "Retry later. Operators: raise `maxmemory` of the Redis servers that the message names, \
         delete keys, or drain or purge the largest queues. A purge keeps the items' ids; \
         `--forget-ids` frees them too, but a repeated put then runs again. Calls that need no \
         more memory still work: release, extend, ack, nack, delete.";
    /// Changes arrive faster than the nodes can apply them.
    Overloaded = "OVERLOADED", ResourceExhausted, NotApplied, after_ms(500),
        "Slow down. Changes to this record, or bytes of values and payloads at this daemon, \
         arrive faster than the nodes can store them.";
    /// The client or the daemon has reached a limit for calls, connections or bytes in flight.
    RateLimited = "RATE_LIMITED", ResourceExhausted, NotApplied, after_ms(500),
        "Make fewer calls at the same time, send less data at once, read answers sooner, or \
         spread the calls over more connections or daemons. The message names the limit and its \
         current value; see \"Memory of a daemon\" in `docs/guides/operations.md`.";
    /// The deadline of the call passed before anything was changed.
    DeadlineExceeded = "DEADLINE_EXCEEDED", DeadlineExceeded, NotApplied, NEVER,
        "Give the call a longer deadline. The request itself must arrive within 30 s in any \
         case. A `Hold` that ends like this after `acquired` has treated its lease as the \
         disconnect policy says.";
    /// The client has withdrawn a call of its session.
    Withdrawn = "WITHDRAWN", Cancelled, NotApplied, NEVER,
        "Nothing: the client has ended this wait with `withdraw`. A lease that was granted meanwhile is \
         given back, or expires.";
    /// The call adds data, and too few nodes sync each write.
    NotDurable = "NOT_DURABLE", FailedPrecondition, NotApplied, NEVER,
        "Operators: make a majority of the Redis servers sync each write, or set `nodes.allow_data_loss`. \
         Locks, reads, acks, nacks and removals still work.";
    /// Older daemons in the cluster could not read what the call stores.
    LevelTooLow = "LEVEL_TOO_LOW", FailedPrecondition, NotApplied, NEVER,
        "Operators: upgrade all daemons, then run `majorityd cluster upgrade`.";
    /// An operator declared a cluster new that has lost data, has recovered, or runs on other servers.
    ClusterNotNew = "CLUSTER_NOT_NEW", FailedPrecondition, NotApplied, NEVER,
        "Wait for the time that the message names. Leases from before may still be valid, and the cluster \
         grants locks by itself when they have expired. If the message names other servers, put those into \
         `nodes.addresses`.";
    /// Some daemons must be upgraded before the cluster's level can be raised.
    DaemonsOutdated = "DAEMONS_OUTDATED", FailedPrecondition, NotApplied, NEVER,
        "Operators: upgrade the daemons that the message names, then run the command again.";
    /// The address of a Redis server is missing or invalid.
    InvalidAddress = "INVALID_ADDRESS", InvalidArgument, NotApplied, NEVER,
        "Send an address such as `redis://host:6379`, without user and password.";
    /// The cluster or the server does not allow this resize now.
    ResizeRefused = "RESIZE_REFUSED", FailedPrecondition, NotApplied, NEVER,
        "Operators: correct what the message names. `majorityd cluster ls` shows the nodes.";
    /// The id of a recovery's plan or wait is missing or too long.
    InvalidRecoveryId = "INVALID_RECOVERY_ID", InvalidArgument, NotApplied, NEVER,
        "Send the `id` that `GetRecovery` has returned.";
    /// The servers don't allow this recovery or a lower `ttl_max`, or the cluster has changed since it was planned.
    RecoveryRefused = "RECOVERY_REFUSED", FailedPrecondition, NotApplied, NEVER,
        "Operators: correct what the message names. Before a recovery, `majorityd cluster recover` shows what each server has.";
    /// An item of a group may have run during a purge, which has removed an earlier one.
    GroupGap = "GROUP_GAP", FailedPrecondition, Unknown, NEVER,
        "Check the job that the message names: it runs without an earlier item of its group. Then \
         pause the queue, and repeat the call to remove the rest.";
    /// An export can't show that it has the jobs which were finished while it ran.
    ExportIncomplete = "EXPORT_INCOMPLETE", FailedPrecondition, NotApplied, NEVER,
        "Repeat the export. Its records are valid, but jobs that moved from one queue to the next \
         meanwhile may be missing.";
    /// A record is damaged or was written by a newer version.
    UnreadableRecord = "UNREADABLE_RECORD", Internal, NotApplied, NEVER,
        "Operators: if a newer version wrote the record, upgrade this daemon. If the record is \
         damaged on a majority of the nodes, see \"A damaged record\" in \
         `docs/guides/operations.md`. The message says which.";
    /// The change would break an invariant of its lock, key or item.
    InvariantViolated = "INVARIANT_VIOLATED", Internal, NotApplied, NEVER,
        "Operators: the daemon has a bug, or the record is wrong. Report it with the daemon's log. You can \
         still force the lock, delete the key or cancel the item.";
    /// The daemon has a bug.
    InternalError = "INTERNAL_ERROR", Internal, Unknown, NEVER,
        "Read the current state first, then decide. Operators: this is a bug in the daemon; \
         please report it with the daemon's log.";
}

impl Reason {
    /// The reason with this name; `None` if a newer daemon or another server made it up.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.as_str() == name)
    }

    /// The name in `google.rpc.ErrorInfo`, such as `LEASE_LOST`.
    pub fn as_str(self) -> &'static str {
        self.row().name
    }

    /// What to do next, for people.
    pub fn advice(self) -> &'static str {
        self.row().advice
    }

    /// Whether the call may have changed something.
    pub fn outcome(self) -> CallOutcome {
        self.row().outcome
    }

    /// How long to wait before a retry; `None` if a retry of the same call does not help.
    pub fn retry_after(self) -> Option<Duration> {
        self.row().retry_after
    }

    /// The gRPC code. Client libraries and proxies retry UNAVAILABLE by themselves, so a call with
    /// an unknown outcome gets UNKNOWN instead if a retry could apply its change twice.
    pub fn code(self, retry: Retry) -> Code {
        let Row { code, outcome, .. } = self.row();
        match (code, outcome, retry) {
            (Code::Unavailable, CallOutcome::Unknown, Retry::Unsafe) => Code::Unknown,
            _ => code,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_parse_back() {
        for &reason in Reason::ALL {
            assert_eq!(Reason::parse(reason.as_str()), Some(reason));
        }
        assert_eq!(Reason::parse("NOT_A_REASON"), None);
    }

    #[test]
    fn unavailable_is_always_safe_to_retry() {
        for &reason in Reason::ALL {
            let retried_by_libraries = reason.code(Retry::Unsafe) == Code::Unavailable;
            assert!(!retried_by_libraries || reason.outcome() == CallOutcome::NotApplied, "{reason:?}");
        }
    }
}
