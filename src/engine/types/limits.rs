//! Limits that are not settings, and the defaults of those that are. Each has the reason for its
//! value.

use std::time::Duration;

/// Length of a name of a lock, queue or key, in bytes. Long enough for a path; short enough that a
/// thousand names fit in a batch.
pub const NAME_BYTES_MAX: usize = 512;
/// The command `once` has a lock and a key with this prefix. Full servers keep a reserve for them.
pub const ONCE_PREFIX: &str = "once/";
/// Length of an owner, in bytes. Enough for a host name, a pod name and a thread.
pub const OWNER_BYTES_MAX: usize = 512;
/// Number of attributes of a lease or an item. They are for people who want to know who holds a
/// lock.
pub const ATTRIBUTES_MAX: usize = 16;
/// Size of all attributes of a lease or an item, keys and values, in bytes. Every accept of the
/// record carries them.
pub const ATTRIBUTES_BYTES_MAX: usize = 4096;
/// Default maximum size of a value, in bytes. Each write sends the value to every node.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Highest maximum size of a value that may be configured, in bytes. A Redis script holds several
/// copies of it while it runs.
pub const VALUE_BYTES_CEILING: usize = 16 << 20;
/// Size of a request to import, in bytes, whatever the settings: the largest value that any cluster can have,
/// and smaller records beside it.
pub const IMPORT_BYTES_MAX: usize = VALUE_BYTES_CEILING + (1 << 20);
/// Longest TTL of a key that may be configured. Ten years in microseconds are far below 2^53.
pub const KEY_TTL_MAX: Duration = Duration::from_secs(3_650 * 86_400);
/// Default maximum TTL of a key. Values that should live longer can be stored without a TTL.
pub const KEY_TTL_MAX_DEFAULT: Duration = Duration::from_secs(365 * 86_400);
/// Number of entries in a batch request.
pub const BATCH_ITEMS_MAX: usize = 1_000;
/// Total size of a batch request, in bytes: the default message limit of gRPC servers.
pub const BATCH_BYTES_TOTAL_MAX: usize = 4 << 20;
/// Number of request ids that a key remembers. That many other callers may write between a request
/// and its repetition. Each id adds about 40 bytes to every accept of the key.
pub const REQUESTS_MAX: usize = 128;
/// How long a key remembers request ids after the last one. No client retries for longer.
pub const REQUESTS_KEPT: Duration = Duration::from_secs(600);
/// Number of repeats that a key pins. Enough for the calls that one daemon loses when it dies. Each adds 16
/// bytes to every accept of the key.
pub const PINS_MAX: usize = 256;
/// How long a daemon repeats a write at most. Half of [`REQUESTS_KEPT`], so that its id can't expire meanwhile.
pub const REPEATS_FOR: Duration = Duration::from_secs(300);
/// Number of locks whose tokens fence one key: the latest that it was written under. Every accept of the
/// key carries the tokens.
pub const FENCES_MAX: usize = 16;
/// How long a deleted key remembers its fencing tokens. A holder that was paused comes back within
/// this time.
pub const FENCES_KEPT: Duration = Duration::from_secs(86_400);
/// Number of keys that one watch of a prefix follows. The daemon needs about 100 bytes plus the
/// name for each.
pub const WATCH_KEYS_MAX: usize = 100_000;
/// Number of changed keys that one watch has still to read. With more, the watch reads all its keys
/// again instead.
pub const WATCH_PENDING_MAX: usize = 4_096;
/// Total size of the values on one page of keys, in bytes, so that clients accept the message.
pub const LIST_BYTES_MAX: usize = 3 << 20;
/// Default maximum size of an item's payload, in bytes. The reasons are those of
/// [`VALUE_BYTES_MAX`].
pub const PAYLOAD_BYTES_MAX: usize = VALUE_BYTES_MAX;
/// Longest delay of a nack, and longest time after which an item expires. Queues are not calendars.
pub const DELAY_MAX: Duration = Duration::from_secs(7 * 86_400);
/// Longest delay of a new or rescheduled item: a reminder for the same day next year.
pub const ITEM_DELAY_MAX: Duration = Duration::from_secs(366 * 86_400);
/// Longest name of a consumer, in bytes: enough for the name of a pod and a process id.
pub const CONSUMER_BYTES_MAX: usize = 128;
/// So many bytes of a failure's details stay with an item: about ten frames of a traceback.
pub const DETAILS_BYTES_MAX: usize = 2_048;
/// Shortest time after which an item can expire. Nodes measure it with the precision of leases.
pub const EXPIRY_MIN: Duration = Duration::from_secs(1);
/// Length of the reason for a nack, in bytes: the last lines of an error. Every accept of the item
/// carries it.
pub const NACK_REASON_BYTES_MAX: usize = 1_024;
/// Number of items that one call may reserve, and that one stream may have in progress. The daemon
/// has to extend the lease of each.
pub const RESERVE_ITEMS_MAX: usize = 1_000;
/// Number of effects of one ack. They are carried out one after the other.
pub const EFFECTS_MAX: usize = 16;

/// Size of the effects and the result of one ack, and of the item of a schedule, in bytes. One record
/// holds them all.
pub const EFFECTS_BYTES_MAX: usize = 64 << 10;

/// Length of the name of a schedule, in bytes. With a time, it is the id of the schedule's items.
pub const SCHEDULE_NAME_BYTES_MAX: usize = NAME_BYTES_MAX - 32;

/// Shortest and longest interval of a schedule. The ids of its items count whole seconds.
pub const SCHEDULE_INTERVALS: (Duration, Duration) =
    (Duration::from_secs(1), Duration::from_secs(365 * 86_400));

/// Number of schedules on a page. With the largest items, they fit into a message that clients accept.
pub const SCHEDULES_PAGE_SIZE_MAX: usize = 50;

/// Age from which garbage collection checks a register that waits for a change of another one. Calls and
/// chores have long finished by then, unless their daemon died.
pub const RECHECK_AFTER: Duration = Duration::from_secs(30);

/// Number of dead items on a page. With the largest attributes and reasons, they still fit into a
/// message that clients accept.
pub const ITEMS_PAGE_SIZE_MAX: usize = 500;
/// Number of nodes in a cluster. With more than seven, each round trip costs more than the
/// redundancy is worth.
pub const NODES_MAX: usize = 7;
/// Number of node indexes. A new node joins before the one that it replaces leaves.
pub const NODE_INDEXES: usize = NODES_MAX + 1;
/// Default minimum TTL. Below a second, a pause of the client's garbage collector could lose the
/// lease.
pub const TTL_MIN: Duration = Duration::from_secs(1);
/// Default maximum TTL. A crashed holder blocks its lock for this long.
pub const TTL_MAX: Duration = Duration::from_secs(300);
/// TTL of a lease if the client requests none.
pub const TTL_DEFAULT: Duration = Duration::from_secs(30);
/// How long the cluster keeps allowing long leases after a client requested one. (After a recovery,
/// locks wait for the longest allowed lease.) At least an hour, because all daemons must read the
/// member list again after each change of this limit.
pub const TTL_KEEP: Duration = Duration::from_secs(3_600);
/// Number of clients that may hold one lock at the same time. Every change of the lock sends all of
/// them to the nodes: about 60 KiB for this many.
pub const HOLDERS_MAX: u32 = 1_000;
/// Size of the owner and attributes of a client that holds a lock together with others, in bytes.
/// A full lock then takes up less than 1 MiB.
pub const CO_HOLDER_BYTES_MAX: usize = 768;
/// Longest `min_hold` and `lost_delay`. Longer than that, the state of a job belongs into a key.
pub const HOLD_BACK_MAX: Duration = Duration::from_secs(7 * 86_400);
/// Number of locks that one call can acquire together.
pub const LOCKS_TOGETHER_MAX: usize = 64;
/// Shortest TTL that may be configured. A lease has to outlast the round trips that grant it.
pub const TTL_FLOOR: Duration = Duration::from_millis(100);
/// Longest TTL that may be configured. With a day, all sums of milliseconds stay far below 2^53.
pub const TTL_CEILING: Duration = Duration::from_secs(86_400);
/// Default maximum number of client connections. Each needs a file descriptor, and about 30 KB
/// when idle (`benches/memory`).
pub const CONNECTIONS_MAX: usize = 10_000;
/// Number of files that a daemon needs besides client connections: connections to nodes and
/// operators, listeners and the runtime, with a reserve.
pub const OPEN_FILES_SPARE: u64 = 256;
/// How long a new connection may take to start HTTP/2. Two round trips are enough, also from
/// another continent.
pub const OPENING_TIMEOUT: Duration = Duration::from_secs(10);
/// With access rules, one connection in this many is reserved for clients that have not made an
/// authenticated call yet. By default that is 1,250, and a client needs its place only for two
/// round trips.
pub const NEWCOMERS_PART: usize = 8;
/// How long a client may stay connected without an authenticated call. Clients often connect at
/// startup and call later. Clients that call even later have to reconnect.
pub const NEWCOMER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a request may take to arrive, whatever its deadline. The largest batch arrives in this
/// time at 2 Mbit/s.
pub const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client may leave responses unread: as long as it may leave a ping unanswered.
pub const READING_TIMEOUT: Duration = Duration::from_secs(30);
/// Size of the headers of one call, in bytes as HTTP/2 counts them. Enough for a token and for what
/// proxies add.
pub const HEADERS_BYTES_MAX: usize = 16 << 10;
/// Size of the headers that are read to answer with a precise error, in bytes. For longer ones HTTP/2
/// answers with status 431.
pub const HEADERS_BYTES_READ: u32 = 32 << 10;
/// Number of health and reflection calls on one connection. A client needs one or two; a proxy may
/// forward those of many clients.
pub const OPEN_CALLS_PER_CONNECTION_MAX: usize = 100;
/// Number of health and reflection calls in one daemon. Each needs about 10 KiB, and no
/// credentials.
pub const OPEN_CALLS_MAX: usize = 4_096;
/// Size of a message that a client sends on a stream, in bytes. Several times what valid names,
/// owners, attributes and reasons add up to, so that slightly too large ones get a precise error.
/// This much memory is reserved before the message arrives.
pub const STREAM_REQUEST_BYTES_MAX: usize = 64 << 10;
/// Number of acks and nacks in one message of a `Consume`. Decoded, this many need less memory than
/// the longest message, even if they are empty. The client libraries have the same number.
pub const CONSUME_COMMANDS_MAX: usize = 128;
/// Requests up to this size, in bytes, are not counted while they arrive. All calls together have
/// at most 0.5 GiB of them.
pub const ARRIVING_SMALL_BYTES: usize = 4 << 10;
/// Responses up to this size, in bytes, are not counted while they wait to be read.
pub const LEAVING_SMALL_BYTES: usize = 4 << 10;
/// Default maximum number of waiters for one lock, and for one queue, in one daemon.
pub const WAITERS_PER_NAME_MAX: usize = 4_096;
/// Default maximum number of waiters for locks in one daemon.
pub const WAITERS_MAX: usize = 65_536;
/// Number of operations in one batch. A node runs one batch at a time and needs about 1.8 ms for
/// this many.
pub const BATCH_OPERATIONS_MAX: usize = 128;
/// Size of one batch, in bytes, unless a single operation is larger.
pub const BATCH_BYTES_MAX: usize = 1 << 20;
/// Operations above this size, in bytes, are rationed: others do not wait for all of them.
pub const OPERATION_LARGE_BYTES: usize = 32 << 10;
/// Number of such operations in one batch.
pub const BATCH_LARGE_MAX: usize = 16;
/// Number of unanswered batches per node: one on its way there, one running, one on its way back.
pub const BATCHES_IN_FLIGHT_MAX: usize = 3;
/// A batch is sent this long after the previous one even if that is still unanswered, because then
/// the network is slow. On a fast network it is better to wait and send more at once: that saves
/// servers and daemons 10 to 20 %.
pub const BATCHES_OVERLAP_AFTER: Duration = Duration::from_millis(1);
/// Number of operations that may wait for one node. Further ones are refused at once instead of
/// timing out in the queue.
pub const OPERATIONS_QUEUED_MAX: usize = 65_536;
/// Size of the operations that may wait for one node after their rounds have ended, in bytes. A slower node
/// misses the oldest, and is repaired later.
pub const ENDED_QUEUED_BYTES_MAX: usize = 8 << 20;
/// Number of unanswered plain reads per node. A node that was silent answers all of them at once.
pub const PLAIN_READS_IN_FLIGHT_MAX: usize = 8;
/// Number of concurrent batch reads. The reasons are those of [`BATCHES_IN_FLIGHT_MAX`].
pub const BATCH_READS_IN_FLIGHT_MAX: usize = BATCHES_IN_FLIGHT_MAX;
/// Size of a record up to which any batch read can have it, in bytes.
pub const BATCH_READ_SMALL_BYTES: usize = BATCH_READ_BYTES_MAX / BATCH_OPERATIONS_MAX;
/// Total size of the records that one batch read fetches from each node, in bytes, unless a single
/// record is larger. Locks use the same connection, so they wait for no more than this.
pub const BATCH_READ_BYTES_MAX: usize = BATCH_BYTES_MAX;

/// This many of a group's first blocked items are removed one by one, because a consumer may get to them meanwhile.
pub const GROUP_REMOVAL_MARGIN: usize = 32;

/// How many of a group's last blocked items may be removed at the same time, if it has this many. Enough stay before
/// them that no consumer gets there meanwhile.
pub fn removable_at_once(blocked: usize) -> usize {
    blocked.saturating_sub(GROUP_REMOVAL_MARGIN.max(blocked / 2)).max(1)
}

/// The number of names whose records one operation reads to find out which ones are listed. A node does nothing else
/// meanwhile.
pub const NAMES_EXAMINED_MAX: usize = 1_000;
/// Number of changes of one register that one round applies together.
pub const CHANGESET_MAX: usize = 128;
/// Number of changes that may wait for one register in one daemon.
pub const CHANGES_QUEUED_MAX: usize = 16_384;
/// Number of earlier vids that a value remembers; the retry rule
/// (`docs/internals/protocol.md#the-retry-rule`) needs them. Each daemon takes about one place of
/// 11 bytes, so this many can write at the same time.
pub const RECENT_MAX: usize = 32;
/// The same for the member list.
pub const RECENT_SHORT_MAX: usize = 16;
/// Maximum number of entries on a list page.
pub const PAGE_SIZE_MAX: usize = 1_000;
/// Number of entries on a list page if the client requests none.
pub const PAGE_SIZE_DEFAULT: usize = 100;
/// Number of registers that a daemon remembers to have missed a node, until it has reported them to
/// the other nodes. About one second's work.
pub const MISSES_MAX: usize = 10_000;
/// How long an empty register stays untouched between its check and its removal.
/// This keeps the floor (the highest deleted promise) below the ballots in use, even if clocks
/// differ a little.
pub const FORGET_LAG: Duration = Duration::from_secs(5);
/// Number of leases whose end a daemon remembers, to extend them after a recovery. About 5 MiB.
pub const RUNNING_MAX: usize = 131_072;
/// Default limit for the records that a join copies per second. No server reaches it, so their load sets the pace.
pub const JOIN_RATE: usize = 1_000_000;
/// Default average time between two anti-entropy scans of all nodes. No client waits for their results.
pub const COMPARE_INTERVAL: Duration = Duration::from_secs(600);
/// Default number of registers that anti-entropy reads per second: far below one percent of a
/// node's capacity.
pub const COMPARE_RATE: usize = 1_000;
/// Default time after which a node that no daemon can reach is put out of the member list.
pub const OUT_AFTER: Duration = Duration::from_secs(600);
/// How many daemons look after the cluster while the others are idle. If two of them die together, the third
/// still does the chores on time.
pub const ROSTER_SIZE: usize = 3;
/// How many bytes are read from one connection before it is another's turn: about a hundred calls,
/// or a millisecond's work.
pub const READ_IN_TURN_BYTES: usize = 32 << 10;
