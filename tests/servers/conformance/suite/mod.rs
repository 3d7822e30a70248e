//! What every node must do: cases of operations with their expected answers, one for each rule in
//! the headers of `src/engine/node/lua/`.
//!
//! Embedded nodes run the cases in unit tests, real Redis servers in `tests/servers/conformance/mod.rs`. So an
//! embedded node behaves as the simulation assumes that Redis does. A [`Subject`] is an empty
//! server whose clock the case sets. A case sends batches and checks answers and stored data:
//!
//! ```text
//! let connection = member(subject).await;                       // a node that is a member
//! connection.run(put("a", ballot(1, 1), "x")).await;            // accept a value
//! subject.set_time(START + 5);                                  // five seconds later
//! ```
//!
//! This file covers the consensus operations. The submodules cover queues, reads without the
//! script, joins, record pages and reports. `tests/servers/conformance/mod.rs` also compares random batches,
//! with [`without_run`] and [`same_answers`].

mod cost;
mod hints;
mod identity;
mod joining;
mod plain_reads;
mod queues;
mod records;
mod reports;
mod turns;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::channel::mpsc;
use futures::future::BoxFuture;
use majorityd::node::embedded::{After, EmbeddedNode, EmbeddedServer, Keyspace, Shortage, StoredValue};
use majorityd::node::keyspace::{FLOOR_KEY, NODE_KEY, RECORD_PREFIX, WRITES_KEY};
use majorityd::node::operation::{
    Accept, Answer, DaemonReport, ForgetRequest, NameList, Operation, PageRequest, QueuePosition, Record,
    RecordPage, RegisterKey, ReportAnswer, Stamp,
};
use majorityd::node::topic::Topic;
use majorityd::node::wire::{self, BatchReply};
use majorityd::node::{CallError, DaemonIdentity, Hint, Node, NodeState};
use majorityd::types::ids::{Incarnation, NodeIndex, ProposerId};
use majorityd::types::token::{Ballot, Token};

/// Start time of a subject's clock, in seconds of Unix time.
pub const START: u64 = 1_795_000_000;
/// Name of the cluster.
pub const CLUSTER: &str = "conformance";
/// Configured number of nodes.
pub const NODES: usize = 3;
/// Index of the node under test.
pub const INDEX: NodeIndex = NodeIndex(1);

/// A server under test.
pub trait Subject: Send + Sync {
    /// Connects a daemon. The connection is ready when the future completes.
    fn connect(&self, daemon: ProposerId) -> BoxFuture<'_, NodeConnection>;
    /// Sets the server's clock, in seconds of Unix time. It does not advance by itself.
    fn set_time(&self, unix_seconds: u64);
    /// Returns all data, [`without_observations`].
    fn dump(&self) -> Keyspace;
    /// Overwrites a Redis key.
    fn put(&self, key: &[u8], entry: StoredValue);
    /// Runs `FLUSHALL`.
    fn wipe(&self);
    /// Makes the server a replica and then a master again, with the same data.
    fn replicate(&self);
    /// Makes the server exceed its `maxmemory`, or ends that.
    fn set_full(&self, is_full: bool);
    /// Waits a moment in which hints may arrive.
    fn pause(&self) -> BoxFuture<'_, ()>;
    /// Whether the server runs in cluster mode.
    fn is_clustered(&self) -> bool {
        false
    }
}

/// A daemon's connection and the hints that it received.
pub struct NodeConnection {
    /// The node.
    pub node: Arc<dyn Node>,
    /// Received hints.
    pub hints: mpsc::UnboundedReceiver<Hint>,
}

/// Identity that a daemon of the suite presents.
pub fn identity(daemon: ProposerId) -> DaemonIdentity {
    DaemonIdentity { cluster: CLUSTER.into(), nodes: NODES, daemon, known: Default::default() }
}

/// An embedded server as a subject.
pub struct EmbeddedSubject {
    server: Arc<EmbeddedServer>,
    seconds: Arc<std::sync::atomic::AtomicU64>,
}

impl Default for EmbeddedSubject {
    fn default() -> Self {
        let seconds = Arc::new(std::sync::atomic::AtomicU64::new(START));
        let clock = Arc::clone(&seconds);
        let now = move || clock.load(std::sync::atomic::Ordering::Relaxed) * 1_000_000;
        let server = EmbeddedServer::new(1, Arc::new(now));
        // The real server that it is compared with has not loaded an append-only file either.
        server.edit_stats(|stats| stats.reworded = Some(("aof_enabled:1", "aof_enabled:0")));
        Self { server, seconds }
    }
}

impl EmbeddedSubject {
    /// Restarts the server with what it has saved.
    pub fn restart(&self) {
        self.server.restart(After::Kept);
    }
}

impl Subject for EmbeddedSubject {
    fn connect(&self, daemon: ProposerId) -> BoxFuture<'_, NodeConnection> {
        let (sink, hints) = mpsc::unbounded();
        let sink = Arc::new(move |_: NodeIndex, hint: Hint| drop(sink.unbounded_send(hint)));
        let node = EmbeddedNode::new(self.server.clone(), identity(daemon), INDEX, sink);
        Box::pin(async move { NodeConnection { node, hints } })
    }

    fn set_time(&self, unix_seconds: u64) {
        self.seconds.store(unix_seconds, std::sync::atomic::Ordering::Relaxed);
    }

    fn dump(&self) -> Keyspace {
        without_observations(self.server.keyspace())
    }

    fn put(&self, key: &[u8], entry: StoredValue) {
        self.server.edit(|keyspace| keyspace.insert(Bytes::copy_from_slice(key), entry));
    }

    fn wipe(&self) {
        self.server.edit(|keyspace| *keyspace = Keyspace::default());
    }

    fn replicate(&self) {
        self.server.replicate(self.server.keyspace());
    }

    fn set_full(&self, is_full: bool) {
        self.server.set_shortage(if is_full { Shortage::Memory } else { Shortage::None });
    }

    fn pause(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

// ---------------------------------------------------------------------------------------------
// Helpers for cases

/// A ballot whose token is `token` above the one for the start of the clock.
pub fn ballot(token: u64, proposer: u64) -> Ballot {
    let start = Token::at_unix_ms(START * 1000).get();
    Ballot { token: Token::new(start + token).expect("far below the bound"), proposer: ProposerId(proposer) }
}

/// Register of a lock.
pub fn lock(name: &str) -> RegisterKey {
    RegisterKey::new('l', name)
}

/// An accept with only a value.
pub fn accept(key: RegisterKey, ballot: Ballot, value: &str) -> Accept {
    Accept {
        key,
        ballot,
        value: Bytes::copy_from_slice(value.as_bytes()),
        vid: ballot,
        recent: Vec::new(),
        stamps: Vec::new(),
        guard: Duration::ZERO,
        listed: false,
        next: Token::ZERO,
        announce: false,
        reminder: None,
        wake: Vec::new(),
        place: None,
    }
}

/// A record as another node would send it for a merge.
pub struct SourceRecord {
    /// Highest promise.
    pub promise: Ballot,
    /// Ballot of the value, which is also its version id.
    pub ballot: Ballot,
    /// The value.
    pub value: Bytes,
    /// Stamps, and since when the source holds each, in microseconds of its clock.
    pub stamps: Vec<(Stamp, u64)>,
    /// Whether the name is in the index.
    pub listed: bool,
    /// Position of an item in its queue.
    pub place: Option<QueuePosition>,
}

impl SourceRecord {
    /// A record with only a value.
    pub fn new(ballot: Ballot, value: &str) -> Self {
        let value = Bytes::copy_from_slice(value.as_bytes());
        Self { promise: ballot, ballot, value, stamps: Vec::new(), listed: false, place: None }
    }

    /// The stored form of a lock.
    pub fn raw(&self) -> Bytes {
        self.raw_of(lock(""))
    }

    /// The stored form of any register.
    pub fn raw_of(&self, key: RegisterKey) -> Bytes {
        let (stamps, times): (Vec<_>, Vec<_>) = self.stamps.iter().copied().unzip();
        let accept = Accept {
            stamps,
            listed: self.listed,
            place: self.place,
            next: self.promise.token,
            value: self.value.clone(),
            ..accept(key, self.ballot, "")
        };
        let record = wire::record::stored_record(&accept, &times);
        [&self.promise.to_bytes()[..], &record[Ballot::BYTES..]].concat().into()
    }
}

fn prepare(key: &str, ballot: Ballot) -> Operation {
    Operation::Prepare { key: lock(key), ballot, soft: false }
}

fn soft(key: &str, ballot: Ballot) -> Operation {
    Operation::Prepare { key: lock(key), ballot, soft: true }
}

fn read(key: &str) -> Operation {
    Operation::Read { key: lock(key) }
}

fn put(key: &str, ballot: Ballot, value: &str) -> Operation {
    Operation::Accept(Arc::new(accept(lock(key), ballot, value)))
}

fn stamp(ballot: Ballot) -> Stamp {
    Stamp { ballot, ordinal: 0 }
}

/// Ballot of the suite's founding.
pub fn founding() -> Ballot {
    ballot(0, 9)
}

/// Incarnation id that the suite's founding gives.
pub const INCARNATION: Incarnation = Incarnation(0xfeed);

/// The batch that makes a new node a member. To be sent without a list (`Ballot::ZERO`).
pub fn found() -> [Operation; 2] {
    let list = accept(RegisterKey::members(), founding(), "list");
    [
        Operation::Accept(Arc::new(list)),
        Operation::Found { founding: founding(), incarnation: INCARNATION.0, run: String::new() },
    ]
}

impl NodeConnection {
    /// Sends a batch of a daemon that uses this member list.
    ///
    /// # Errors
    /// The error of the call.
    pub async fn send(&self, list: Ballot, operations: &[Operation]) -> Result<BatchReply, CallError> {
        let operations: Vec<_> = operations.iter().map(Operation::encode).collect();
        let reply = self.node.call(wire::encode(list, operations.iter())).await?;
        Ok(wire::decode(&reply).expect("the script's reply can be read"))
    }

    async fn done(
        &self,
        list: Ballot,
        operations: &[Operation],
    ) -> (Option<Incarnation>, Ballot, Vec<Option<Answer>>) {
        match self.send(list, operations).await {
            Ok(BatchReply::Done { incarnation, list, answers, .. }) => (incarnation, list, answers),
            other => panic!("the batch was not run: {other:?}"),
        }
    }

    /// Runs one operation under a list. Returns `None` if the node refuses the list.
    async fn run_by(&self, list: Ballot, operation: Operation) -> Option<Answer> {
        let (_, _, mut answers) = self.done(list, &[operation]).await;
        answers.pop().expect("one answer")
    }

    /// Runs one operation under the founding's list.
    async fn run(&self, operation: Operation) -> Answer {
        self.run_by(founding(), operation).await.expect("the gate is open")
    }

    /// Runs one operation that needs no list.
    async fn ungated(&self, operation: Operation) -> Answer {
        self.run_by(Ballot::ZERO, operation).await.expect("there is no gate")
    }

    /// Incarnation id and list that the node has.
    async fn met(&self) -> (Option<Incarnation>, Ballot) {
        let (incarnation, list, _) = self.done(Ballot::ZERO, &[]).await;
        (incarnation, list)
    }

    /// Number of batches that changed something, as the reply to this batch reports it.
    async fn writes(&self, list: Ballot, operations: &[Operation]) -> Option<u64> {
        match self.send(list, operations).await {
            Ok(BatchReply::Done { writes, .. }) => writes,
            other => panic!("the batch was not run: {other:?}"),
        }
    }

    async fn page(&self, list: Ballot, request: PageRequest) -> RecordPage {
        match self.run_by(list, Operation::Page(request)).await {
            Some(Answer::Page(page)) => page,
            other => panic!("page answered {other:?}"),
        }
    }

    async fn report(&self, report: DaemonReport) -> ReportAnswer {
        match self.ungated(Operation::Report(report)).await {
            Answer::Reported(reported) => reported,
            other => panic!("report answered {other:?}"),
        }
    }

    async fn record(&self, key: &str) -> Option<Record> {
        match self.run(read(key)).await {
            Answer::Record(record) => record,
            other => panic!("read answered {other:?}"),
        }
    }

    /// The next hint that is not about the state of the connection.
    async fn hint(&mut self) -> Hint {
        loop {
            match self.hints.next().await.expect("the node lives") {
                Hint::Subscribed(_) | Hint::State => {}
                hint => return hint,
            }
        }
    }
}

/// Connects to a new node and makes it a member.
async fn member(subject: &dyn Subject) -> NodeConnection {
    let connection = subject.connect(ProposerId(1)).await;
    let (_, _, answers) = connection.done(Ballot::ZERO, &found()).await;
    assert_eq!(answers, [Some(Answer::Accepted), Some(Answer::Accepted)]);
    connection
}

/// Connects to the server as if it had restarted with its data: the run id in the node record is
/// not that of the server.
///
/// # Panics
/// If there is no node record.
pub async fn restarted(subject: &dyn Subject) -> NodeConnection {
    let keyspace = without_run(&subject.dump());
    subject.put(NODE_KEY.as_bytes(), keyspace.get(NODE_KEY.as_bytes()).expect("a node record").clone());
    subject.connect(ProposerId(1)).await
}

/// An accept of a member list.
fn list(ballot: Ballot) -> Operation {
    Operation::Accept(Arc::new(accept(RegisterKey::members(), ballot, "list")))
}

fn listed(key: &str, ballot: Ballot, listed: bool) -> Operation {
    Operation::Accept(Arc::new(Accept { listed, ..accept(lock(key), ballot, "x") }))
}

fn names_from(after: &str) -> Operation {
    Operation::List { index: "l".into(), prefix: String::new(), after: after.into(), limit: 100 }
}

fn list_of(names: &[&str]) -> Answer {
    Answer::Listing(NameList { names: names.iter().map(|name| (*name).to_owned()).collect(), last: None })
}

fn floor_entry(floor: Ballot) -> StoredValue {
    StoredValue::Bytes(Bytes::copy_from_slice(&floor.to_bytes()))
}

fn conflict(promise: Ballot) -> Answer {
    Answer::Conflict { promise }
}

fn is_bare(answer: &Answer, promised: Ballot) -> bool {
    matches!(answer, Answer::Promised { record, .. }
        if record.promise == promised && record.ballot == Ballot::ZERO && record.value.is_empty())
}

// ---------------------------------------------------------------------------------------------
// Cases

/// A conformance case.
pub type Case = for<'a> fn(&'a dyn Subject) -> BoxFuture<'a, ()>;

macro_rules! cases {
    ($($name:path),* $(,)?) => {
        /// All cases by name. Each needs an empty server whose clock is at [`START`].
        pub const CASES: &[(&str, Case)] = &[$((stringify!($name), |subject| Box::pin($name(subject)))),*];
    };
}

cases! {
    without_a_list_only_the_list_is_served,
    founding_gives_an_incarnation_once,
    superseded_founding_gives_no_incarnation,
    other_lists_and_missing_incarnation_are_refused,
    promises_compare_tokens_only,
    accepts_compare_ballots,
    repeated_accept_changes_nothing,
    accept_promises_the_next_token,
    stamps_keep_their_start_time,
    stamps_are_found_only_at_their_boundaries,
    soft_prepare_only_shows_guarded_records,
    ballots_do_not_depend_on_the_clock,
    stamps_can_only_be_made_older,
    stamps_keep_their_age_when_the_clock_goes_back,
    ballots_below_the_floor_are_refused,
    copied_record_is_overwritten_by_its_own_ballot,
    listings_are_sorted_and_limited,
    hints_reach_subscribers,
    values_of_other_types_count_as_absent,
    damaged_record_refuses_all_operations,
    lacking_names_the_keys_without_a_record,
    large_records_are_postponed,
    full_server_accepts_writes_and_reports_it,
    full_server_can_be_founded,
    flushed_node_refuses_and_loses_its_data,
    node_with_another_index_refuses,
    any_bytes_in_names_and_values_survive,
    unreadable_batch_is_refused_as_a_whole,
    joining::join_begins_only_under_its_own_list,
    joining::join_takes_effect_within_its_batch,
    joining::join_begins_once_per_incarnation_id,
    joining::join_removes_old_data_in_slices,
    joining::join_clears_the_floor_at_once,
    joining::recovery_keeps_existing_data,
    joining::recovery_ends_when_another_prepares_the_list,
    joining::merge_keeps_highest_ballot_and_promise,
    joining::merge_restarts_stamps,
    joining::merge_keeps_the_highest_floor,
    joining::merge_updates_the_index,
    joining::merges_need_the_joining_incarnation,
    joining::end_of_join_can_be_repeated,
    joining::joining_node_serves_only_the_list,
    joining::restart_ends_a_join,
    joining::restart_keeps_incarnation_set_aside_by_recovery,
    joining::pages_can_be_merged,
    queues::claim_marks_first_ready_items_in_order,
    queues::claims_are_limited,
    queues::due_items_are_found_by_priority,
    queues::due_items_without_entries_are_found,
    queues::claimed_items_are_hidden_from_others_briefly,
    queues::daemon_can_reclaim_items_it_did_not_lease,
    queues::claim_shows_the_promise_to_outbid,
    queues::item_is_in_one_set_at_a_time,
    queues::items_leave_their_sets_despite_stale_records,
    queues::partial_failure_does_not_affect_later_operations,
    queues::due_items_are_ready_by_the_nodes_clock,
    queues::set_members_without_records_are_dropped,
    queues::blocked_items_are_found_by_group_and_by_age,
    queues::lists_have_marked_items_and_continue_after_one_that_has_moved,
    queues::reminders_come_until_they_are_deleted,
    hints::changes_reach_only_their_topics,
    hints::put_wakes_the_first_idle_daemon_and_its_deputy,
    hints::polls_leave_new_items_to_the_front,
    hints::idle_lists_lose_dead_daemons_and_end,
    turns::quick_daemons_pass_slow_ones,
    turns::turns_pass_in_order_and_end,
    turns::waiters_for_turns_have_a_limit_and_are_swept,
    queues::census_counts_all_and_lists_the_first,
    queues::sizes_have_bytes_and_the_oldest_item_of_any_priority,
    queues::census_continues_after_a_member,
    queues::queues_are_separate,
    queues::occupied_queues_have_items_that_are_or_get_ready,
    records::due_registers_are_handed_out_until_they_are_removed,
    queues::batch_announces_each_queue_once,
    queues::claims_and_censuses_check_the_member_list,
    queues::merge_moves_items_and_restarts_their_times,
    queues::done_items_are_guarded_until_retention_ends,
    queues::claim_changes_no_record,
    records::pages_contain_every_record,
    records::large_values_are_fetched_by_key,
    records::page_of_keys_keeps_their_order,
    records::pages_check_the_list_or_the_recovery,
    plain_reads::plain_reads_match_script_reads,
    plain_reads::plain_reads_check_the_member_list,
    plain_reads::plain_read_of_a_foreign_node_is_refused,
    identity::former_replica_has_lost_its_data,
    identity::list_of_another_cluster_is_refused,
    plain_reads::plain_read_ignores_other_values,
    records::ballots_are_returned_without_values,
    records::ballots_of_large_records_come_in_parts,
    records::guards_expire_by_the_nodes_clock,
    records::only_unchanged_records_are_removed,
    records::removing_records_raises_the_floor,
    records::member_list_is_never_removed,
    reports::report_ages_use_the_nodes_clock,
    reports::inventory_lists_daemons_that_reported_last,
    reports::roster_keeps_the_first_daemons_while_they_report,
    reports::daemon_in_standby_counts_as_running,
    reports::highest_write_count_per_incarnation_is_kept,
    reports::highest_saved_count_is_kept,
    reports::short_report_changes_nothing_else,
    reports::missed_writes_are_noted_until_repaired,
    reports::notes_of_missed_writes_are_limited,
    reports::node_reports_progress_of_its_join,
    reports::batches_with_changes_are_counted,
    reports::lower_count_of_writes_ends_the_incarnation,
    reports::latest_sightings_are_kept,
}

async fn without_a_list_only_the_list_is_served(subject: &dyn Subject) {
    let connection = subject.connect(ProposerId(1)).await;
    let operations = [
        read("a"),
        prepare("a", ballot(1, 1)),
        put("a", ballot(1, 1), "x"),
        Operation::List { index: "l".into(), prefix: String::new(), after: String::new(), limit: 9 },
        Operation::Read { key: RegisterKey::members() },
    ];
    let (incarnation, list, answers) = connection.done(Ballot::ZERO, &operations).await;
    assert_eq!((incarnation, list), (None, Ballot::ZERO));
    assert_eq!(answers, [None, None, None, None, Some(Answer::Record(None))]);
    let (_, _, answers) = connection.done(ballot(1, 1), &operations[..1]).await;
    assert_eq!(answers, [None]);
    assert_eq!(subject.dump().len(), 1, "only the node record is stored");
    // A promise without a value is not a list.
    let promise = Operation::Prepare { key: RegisterKey::members(), ballot: ballot(1, 1), soft: false };
    connection.done(Ballot::ZERO, &[promise]).await;
    let (_, list, answers) = connection.done(Ballot::ZERO, &operations[..1]).await;
    assert_eq!((list, answers), (Ballot::ZERO, vec![None]));
}

async fn founding_gives_an_incarnation_once(subject: &dyn Subject) {
    let connection = subject.connect(ProposerId(1)).await;
    let [list, found] = found();
    let (incarnation, _, answers) = connection.done(Ballot::ZERO, std::slice::from_ref(&found)).await;
    assert_eq!((incarnation, answers), (None, vec![Some(conflict(Ballot::ZERO))]));
    let (incarnation, list, answers) = connection.done(Ballot::ZERO, &[list, found.clone()]).await;
    assert_eq!(answers, [Some(Answer::Accepted), Some(Answer::Accepted)]);
    assert_eq!(incarnation, Some(INCARNATION));
    assert_eq!(list, founding());
    let (incarnation, list, answers) = connection.done(founding(), &[found]).await;
    assert_eq!((incarnation, list), (Some(INCARNATION), founding()));
    assert_eq!(answers, [Some(conflict(founding()))]);
}

async fn superseded_founding_gives_no_incarnation(subject: &dyn Subject) {
    let connection = subject.connect(ProposerId(1)).await;
    let [list, found] = found();
    let over = Operation::Prepare { key: RegisterKey::members(), ballot: ballot(5, 2), soft: false };
    let (incarnation, _, answers) = connection.done(Ballot::ZERO, &[list, over, found]).await;
    assert_eq!(incarnation, None);
    assert_eq!(answers[2], Some(conflict(ballot(5, 2))));
    let other = Operation::Found { founding: ballot(5, 2), incarnation: 7, run: String::new() };
    let (_, _, answers) = connection.done(Ballot::ZERO, &[other]).await;
    assert_eq!(answers, [Some(conflict(ballot(5, 2)))], "the list is that of another founding");
}

async fn other_lists_and_missing_incarnation_are_refused(subject: &dyn Subject) {
    let connection = subject.connect(ProposerId(1)).await;
    let [list, found] = found();
    connection.done(Ballot::ZERO, &[list]).await;
    let (_, held, answers) = connection.done(founding(), &[put("a", ballot(1, 1), "x")]).await;
    assert_eq!((held, answers), (founding(), vec![Some(Answer::NotServing)]));
    connection.done(founding(), &[found]).await;
    let members = Operation::Read { key: RegisterKey::members() };
    for list in [Ballot::ZERO, ballot(0, 8), ballot(1, 9)] {
        let (_, held, answers) = connection.done(list, &[put("a", ballot(1, 1), "x"), members.clone()]).await;
        assert_eq!(held, founding());
        assert_eq!(answers[0], None);
        assert!(matches!(answers[1], Some(Answer::Record(Some(_)))));
    }
    assert_eq!(connection.record("a").await, None);
}

async fn promises_compare_tokens_only(subject: &dyn Subject) {
    let connection = member(subject).await;
    assert!(is_bare(&connection.run(prepare("a", ballot(5, 5))).await, ballot(5, 5)));
    for refused in [ballot(4, 9), ballot(5, 4), ballot(5, 6)] {
        assert_eq!(connection.run(prepare("a", refused)).await, conflict(ballot(5, 5)), "{refused}");
    }
    assert!(is_bare(&connection.run(prepare("a", ballot(5, 5))).await, ballot(5, 5)), "a repeat");
    assert!(is_bare(&connection.run(prepare("a", ballot(6, 1))).await, ballot(6, 1)));
    connection.run(put("a", ballot(6, 1), "x")).await;
    let Answer::Promised { record, floor } = connection.run(prepare("a", ballot(7, 3))).await else {
        panic!("a higher token is promised")
    };
    assert_eq!((record.promise, record.ballot, floor), (ballot(7, 3), ballot(6, 1), Ballot::ZERO));
    assert_eq!(record.value, "x");
}

async fn accepts_compare_ballots(subject: &dyn Subject) {
    let connection = member(subject).await;
    assert_eq!(connection.run(put("a", ballot(5, 5), "never prepared")).await, Answer::Accepted);
    connection.run(prepare("a", ballot(7, 5))).await;
    for refused in [ballot(6, 9), ballot(7, 4)] {
        assert_eq!(connection.run(put("a", refused, "low")).await, conflict(ballot(7, 5)), "{refused}");
    }
    assert_eq!(connection.run(put("a", ballot(7, 5), "equal")).await, Answer::Accepted);
    assert_eq!(connection.run(put("a", ballot(7, 6), "higher proposer")).await, Answer::Accepted);
    let written = Accept {
        vid: ballot(7, 5),
        recent: vec![ballot(6, 1), ballot(5, 5)],
        ..accept(lock("a"), ballot(8, 1), "a write-back")
    };
    assert_eq!(connection.run(Operation::Accept(Arc::new(written))).await, Answer::Accepted);
    let record = connection.record("a").await.expect("stored");
    assert_eq!((record.promise, record.ballot, record.vid), (ballot(8, 1), ballot(8, 1), ballot(7, 5)));
    assert_eq!(record.recent, [ballot(6, 1), ballot(5, 5)]);
    assert_eq!((record.value.as_ref(), record.copied), (&b"a write-back"[..], false));
}

async fn repeated_accept_changes_nothing(subject: &dyn Subject) {
    let connection = member(subject).await;
    connection.run(put("a", ballot(1, 1), "x")).await;
    connection.run(prepare("a", ballot(3, 2))).await;
    let before = subject.dump();
    assert_eq!(connection.run(put("a", ballot(1, 1), "x")).await, Answer::Accepted);
    assert_eq!(subject.dump(), before);
}

async fn accept_promises_the_next_token(subject: &dyn Subject) {
    let connection = member(subject).await;
    let with_next = |token, next: Ballot| {
        let accept = Accept { next: next.token, ..accept(lock("a"), ballot(token, 1), "x") };
        Operation::Accept(Arc::new(accept))
    };
    assert_eq!(connection.run(with_next(1, ballot(4, 1))).await, Answer::Accepted);
    assert_eq!(connection.record("a").await.expect("stored").promise, ballot(4, 1));
    assert_eq!(connection.run(prepare("a", ballot(4, 2))).await, conflict(ballot(4, 1)));
    assert_eq!(connection.run(put("a", ballot(3, 9), "y")).await, conflict(ballot(4, 1)));
    // `next` promises nothing unless it is above the ballot.
    assert_eq!(connection.run(with_next(4, ballot(2, 1))).await, Answer::Accepted);
    assert_eq!(connection.record("a").await.expect("stored").promise, ballot(4, 1));
}

async fn stamps_keep_their_start_time(subject: &dyn Subject) {
    let connection = member(subject).await;
    let (first, second) = (stamp(ballot(1, 1)), stamp(ballot(2, 1)));
    let with = |token, stamps: &[Stamp]| {
        let accept = Accept { stamps: stamps.to_vec(), ..accept(lock("a"), ballot(token, 1), "x") };
        Operation::Accept(Arc::new(accept))
    };
    let ages = async || connection.record("a").await.expect("stored").ages;
    let seconds = Duration::from_secs;
    connection.run(with(1, &[first])).await;
    subject.set_time(START + 5);
    connection.run(with(2, &[second, first])).await;
    assert_eq!(ages().await, [(second, seconds(0)), (first, seconds(5))]);
    subject.set_time(START + 6);
    assert_eq!(ages().await, [(second, seconds(1)), (first, seconds(6))]);
    connection.run(with(3, &[second])).await;
    connection.run(with(4, &[second, first])).await;
    assert_eq!(
        ages().await,
        [(second, seconds(1)), (first, seconds(0))],
        "a stamp that was dropped and set again starts anew"
    );
    subject.set_time(START);
    assert_eq!(ages().await, [(second, seconds(0)), (first, seconds(0))], "the clock was set back");
}

/// A record stores the names of its stamps in a row. The bytes of another stamp may occur in it across
/// the end of one name.
async fn stamps_are_found_only_at_their_boundaries(subject: &dyn Subject) {
    let connection = member(subject).await;
    let held = [stamp(ballot(1, 7)), stamp(ballot(2, 8))];
    let names = held.map(Stamp::to_bytes).concat();
    let across = Stamp::from_bytes(&names[8..8 + Stamp::BYTES]).expect("the proposer is a small number");
    for (token, seconds, stamps) in [(3, 0, held.to_vec()), (4, 5, vec![across, held[1]])] {
        subject.set_time(START + seconds);
        let accept = Accept { stamps, ..accept(lock("a"), ballot(token, 1), "x") };
        assert_eq!(connection.run(Operation::Accept(Arc::new(accept))).await, Answer::Accepted);
    }
    let ages = connection.record("a").await.expect("stored").ages;
    assert_eq!(ages, [(across, Duration::ZERO), (held[1], Duration::from_secs(5))]);
}

async fn soft_prepare_only_shows_guarded_records(subject: &dyn Subject) {
    let connection = member(subject).await;
    let guarded = Accept {
        stamps: vec![stamp(ballot(1, 1))],
        guard: Duration::from_secs(10),
        ..accept(lock("a"), ballot(1, 1), "held")
    };
    connection.run(Operation::Accept(Arc::new(guarded))).await;
    let held = |answer: &Answer| matches!(answer, Answer::Held { record } if record.promise == ballot(1, 1));
    // A guard of 10 s has not expired after exactly 10 s.
    for later in [0, 5, 10] {
        subject.set_time(START + later);
        assert!(held(&connection.run(soft("a", ballot(2, 2))).await), "after {later} s");
    }
    assert!(held(&connection.run(soft("a", ballot(0, 2))).await), "a ballot that is too low");
    subject.set_time(START + 11);
    let answer = connection.run(soft("a", ballot(2, 2))).await;
    assert!(matches!(answer, Answer::Promised { .. }), "after expiry: {answer:?}");
    subject.set_time(START);
    let answer = connection.run(prepare("a", ballot(3, 2))).await;
    assert!(matches!(answer, Answer::Promised { .. }), "a hard one: {answer:?}");
    connection.run(put("b", ballot(1, 1), "unguarded")).await;
    let answer = connection.run(soft("b", ballot(2, 2))).await;
    assert!(matches!(answer, Answer::Promised { .. }), "unguarded: {answer:?}");
    assert!(is_bare(&connection.run(soft("c", ballot(2, 2))).await, ballot(2, 2)), "absent");
}

async fn ballots_do_not_depend_on_the_clock(subject: &dyn Subject) {
    let connection = member(subject).await;
    let next_year = ballot(365 * 86_400_000 * 4096, 1);
    assert!(is_bare(&connection.run(prepare("a", next_year)).await, next_year));
}

/// Stores a value with two stamps. Returns them.
async fn put_stamps(connection: &NodeConnection) -> [Stamp; 2] {
    let stamps = [0, 1].map(|ordinal| Stamp { ballot: ballot(1, 1), ordinal });
    let accept = Accept { stamps: stamps.into(), ..accept(lock("a"), ballot(1, 1), "x") };
    assert_eq!(connection.run(Operation::Accept(Arc::new(accept))).await, Answer::Accepted);
    stamps
}

/// The ages of these stamps, rounded to seconds.
async fn seconds_held(connection: &NodeConnection) -> Vec<u128> {
    let keys = vec![lock("absent"), lock("a")];
    let page = connection.page(founding(), PageRequest::of_records(keys)).await;
    assert_eq!((&page.rows[0].1, page.examined), (&None, 2));
    let record = wire::decode_record(page.rows[1].1.as_ref().unwrap(), page.now_us).unwrap();
    record.ages.iter().map(|(_, age)| (age.as_millis() + 500) / 1_000).collect()
}

async fn stamps_can_only_be_made_older(subject: &dyn Subject) {
    let connection = member(subject).await;
    let [first, second] = put_stamps(&connection).await;
    subject.set_time(START + 10);
    let unknown = Stamp { ordinal: 2, ..first };
    let ages =
        [(first, 5), (second, 60), (unknown, 99)].map(|(stamp, age)| (stamp, Duration::from_secs(age)));
    let rows = vec![(lock("absent"), ages.into()), (lock("a"), ages.into())];
    assert_eq!(connection.run(Operation::Backdate { rows }).await, Answer::Accepted);
    assert_eq!(seconds_held(&connection).await, [10, 60]);
}

async fn stamps_keep_their_age_when_the_clock_goes_back(subject: &dyn Subject) {
    let connection = member(subject).await;
    let ages_at = async |time: u64| {
        subject.set_time(time);
        connection.report(DaemonReport::default()).await;
        seconds_held(&connection).await
    };
    subject.set_time(START + 100_000);
    put_stamps(&connection).await;
    assert_eq!(ages_at(START + 100_007).await, [7, 7]);
    assert_eq!(ages_at(START + 8).await, [7, 7], "the time between two reports is lost");
    assert_eq!(ages_at(START + 20).await, [19, 19]);
    assert_eq!(ages_at(START + 100_021).await, [21, 21], "the first time was the right one");
}

async fn ballots_below_the_floor_are_refused(subject: &dyn Subject) {
    let connection = member(subject).await;
    connection.run(put("old", ballot(1, 1), "x")).await;
    let floor = ballot(5, 5);
    subject.put(FLOOR_KEY.as_bytes(), floor_entry(floor));
    for refused in [ballot(4, 9), ballot(5, 4), ballot(5, 5), ballot(5, 9)] {
        assert_eq!(connection.run(prepare("a", refused)).await, conflict(floor), "{refused}");
        assert_eq!(connection.run(put("a", refused, "x")).await, conflict(floor), "{refused}");
    }
    assert_eq!(connection.record("a").await, None);
    let Answer::Promised { floor: reported, .. } = connection.run(prepare("a", ballot(6, 1))).await else {
        panic!("above the floor")
    };
    assert_eq!(reported, floor);
    assert_eq!(connection.run(put("b", ballot(6, 1), "x")).await, Answer::Accepted);
    assert_eq!(
        connection.run(put("old", ballot(2, 1), "y")).await,
        Answer::Accepted,
        "an existing record is not affected by the floor"
    );
    let members = Operation::Prepare { key: RegisterKey::members(), ballot: ballot(3, 1), soft: false };
    let answer = connection.run(members).await;
    assert!(
        matches!(answer, Answer::Promised { .. }),
        "the floor does not apply to the member list: {answer:?}"
    );
}

async fn copied_record_is_overwritten_by_its_own_ballot(subject: &dyn Subject) {
    let connection = member(subject).await;
    connection.run(put("a", ballot(1, 1), "x")).await;
    let key = [RECORD_PREFIX.as_bytes(), b"l:a"].concat();
    let Some(StoredValue::Bytes(record)) = subject.dump().get(&key).cloned() else { panic!("a record") };
    // Two ballots of 16 bytes each and the format come first.
    let mut copied = record.to_vec();
    copied[33] += 128;
    subject.put(&key, StoredValue::Bytes(copied.into()));
    assert!(connection.record("a").await.expect("there").copied);
    assert_eq!(connection.run(put("a", ballot(1, 1), "x")).await, Answer::Accepted);
    assert!(!connection.record("a").await.expect("there").copied);
}

async fn listings_are_sorted_and_limited(subject: &dyn Subject) {
    let connection = member(subject).await;
    let listed = |name: &str, token, listed| {
        let accept = Accept { listed, ..accept(lock(name), ballot(token, 1), "x") };
        Operation::Accept(Arc::new(accept))
    };
    for name in ["b", "a/2", "a", "a/1", "ü", "Z"] {
        assert_eq!(connection.run(listed(name, 1, true)).await, Answer::Accepted);
    }
    connection.run(listed("hidden", 1, false)).await;
    connection.run(listed("b", 2, true)).await;
    let list = async |prefix: &str, after: &str, limit| {
        let list = Operation::List { index: "l".into(), prefix: prefix.into(), after: after.into(), limit };
        match connection.run(list).await {
            Answer::Listing(list) => list.names,
            other => panic!("list answered {other:?}"),
        }
    };
    assert_eq!(list("", "", 100).await, ["Z", "a", "a/1", "a/2", "b", "ü"]);
    assert_eq!(list("a/", "", 100).await, ["a/1", "a/2"]);
    assert_eq!(list("", "a", 2).await, ["a/1", "a/2"]);
    assert_eq!(list("a", "a/1", 100).await, ["a/2"]);
    assert_eq!(list("none", "", 100).await, [""; 0]);
    connection.run(listed("a/1", 2, false)).await;
    assert_eq!(list("a/", "", 100).await, ["a/2"]);
    // Names stay in the index until their records are removed.
    let names = ["b", "a/2", "a", "ü", "Z", "a/1", "hidden"];
    for name in names {
        connection.run(listed(name, 3, false)).await;
    }
    assert_eq!(list("", "", 100).await, [""; 0]);
    let request = |name: &str| ForgetRequest { key: lock(name), ballot: ballot(3, 1), promise: Token::MAX };
    let records = names.map(request).to_vec();
    assert_eq!(connection.run(Operation::Forget { records }).await, Answer::Forgotten(7));
    assert!(subject.dump().get(b"{majorityd}:i:l").is_none(), "an empty index has no Redis key");
}

async fn hints_reach_subscribers(subject: &dyn Subject) {
    let mut first = member(subject).await;
    let mut second = subject.connect(ProposerId(2)).await;
    let wake = |token, name: &str, daemon| {
        let accept = Accept { wake: vec![ProposerId(daemon)], ..accept(lock(name), ballot(token, 1), "x") };
        Operation::Accept(Arc::new(accept))
    };
    let announce = |token| {
        let accept = Accept { announce: true, ..accept(lock("loud"), ballot(token, 1), "x") };
        Operation::Accept(Arc::new(accept))
    };
    first.run(announce(1)).await;
    first.run(wake(1, "a", 2)).await;
    assert_eq!(second.hint().await, Hint::Wake("l:a".into()), "wake hints need no subscription to changes");

    second.node.subscribe(&Topic::Lock("loud").channels(), true);
    let mut token = 1;
    let heard = loop {
        token += 1;
        first.run(announce(token)).await;
        subject.pause().await;
        let mut arrived = std::iter::from_fn(|| second.hints.try_recv().ok());
        if let Some(hint) = arrived.find(|hint| !matches!(hint, Hint::Subscribed(_) | Hint::State)) {
            break hint;
        }
        assert!(token < 3_000, "no change was announced");
    };
    assert_eq!(heard, Hint::Changed("l:loud".into()));

    second.node.subscribe(&Topic::Lock("loud").channels(), false);
    loop {
        token += 1;
        first.run(announce(token)).await;
        first.run(wake(token, "end", 2)).await;
        // Hints arrive in order, so `end` arrives after everything that was announced before it.
        match second.hint().await {
            Hint::Wake(key) => {
                assert_eq!(key, "l:end");
                break;
            }
            Hint::Changed(_) => assert_eq!(second.hint().await, Hint::Wake("l:end".into())),
            Hint::Subscribed(_) | Hint::State => {}
        }
        subject.pause().await;
        assert!(token < 6_000, "changes are still announced after unsubscribing");
    }
    first.run(wake(1, "b", 1)).await;
    assert_eq!(first.hint().await, Hint::Wake("l:b".into()), "hints for another daemon must not arrive");
}

async fn values_of_other_types_count_as_absent(subject: &dyn Subject) {
    let connection = member(subject).await;
    let set = StoredValue::Sorted(["x"].into_iter().collect());
    subject.put(b"{majorityd}:r:l:bad", set);
    let operations = [put("a", ballot(1, 1), "x"), read("bad"), prepare("bad", ballot(1, 1)), read("a")];
    let (_, _, answers) = connection.done(founding(), &operations).await;
    assert_eq!(answers[0], Some(Answer::Accepted));
    assert_eq!(answers[1], Some(Answer::Record(None)));
    assert!(matches!(answers[2], Some(Answer::Promised { .. })));
    assert!(matches!(answers[3], Some(Answer::Record(Some(_)))));
}

async fn large_records_are_postponed(subject: &dyn Subject) {
    let connection = member(subject).await;
    let value = "x".repeat(100_000);
    let names: Vec<String> = (0..20).map(|number| number.to_string()).collect();
    for name in &names {
        let accept = Accept { listed: true, ..accept(lock(name), ballot(1, 1), &value) };
        connection.run(Operation::Accept(Arc::new(accept))).await;
    }
    connection.run(put("small", ballot(1, 1), "x")).await;
    let page = Operation::Page(PageRequest {
        cursor: PageRequest::START,
        count: 1,
        bytes: 1,
        recovery: None,
        with_values: true,
        keys: vec![lock("small")],
    });
    // The operations after the reads of all names, and whether they are done.
    let others = [
        (read("small"), true),
        (prepare("19", ballot(2, 1)), false),
        (put("18", ballot(2, 1), "y"), false),
        (read("0"), false),
        (page, true),
    ];
    let reads = names.iter().take(18).map(|name| read(name));
    let batch: Vec<_> = reads.chain(others.iter().map(|(operation, _)| operation.clone())).collect();
    let (_, _, answers) = connection.done(founding(), &batch).await;
    let is_done: Vec<_> = answers.iter().map(|answer| *answer != Some(Answer::Postponed)).collect();
    // Eleven records exceed 1 MiB.
    let expected: Vec<_> = (0..18).map(|i| i < 11).chain(others.map(|(_, is_done)| is_done)).collect();
    assert_eq!(is_done, expected);
    assert_eq!(connection.record("19").await.expect("it is stored").promise, ballot(1, 1));
    // A list ends early, because it reads the records as a whole.
    let Answer::Listing(list) = connection.run(names_from("")).await else { panic!("a list") };
    assert!((11..19).contains(&list.names.len()) && list.last.is_some(), "{list:?}");
}

async fn damaged_record_refuses_all_operations(subject: &dyn Subject) {
    let connection = member(subject).await;
    connection.run(put("a", ballot(5, 1), "x")).await;
    let Some(StoredValue::Bytes(stored)) = subject.dump().get(b"{majorityd}:r:l:a").cloned() else {
        panic!("a record")
    };
    for damaged in [&b"\x7f\x01"[..], b"garbage", b"", &stored[..stored.len() / 2], &stored[1..]] {
        subject.put(b"{majorityd}:r:l:a", StoredValue::Bytes(Bytes::copy_from_slice(damaged)));
        // Operations that a readable record would refuse fail, too: a damaged record no longer
        // shows what was promised.
        let batch = [
            put("b", ballot(1, 1), "x"),
            read("a"),
            prepare("a", ballot(9, 1)),
            put("a", ballot(9, 1), "y"),
            put("c", ballot(1, 1), "x"),
        ];
        let (_, _, answers) = connection.done(founding(), &batch).await;
        let is_damaged = |answer: &Option<Answer>| matches!(answer, Some(Answer::Damaged { .. }));
        assert!(answers[1..4].iter().all(is_damaged), "{damaged:?}: {answers:?}");
        assert_eq!([&answers[0], &answers[4]], [&Some(Answer::Accepted); 2], "{damaged:?}");
        let dumped = subject.dump();
        assert_eq!(
            dumped.get(b"{majorityd}:r:l:a"),
            Some(&StoredValue::Bytes(Bytes::copy_from_slice(damaged)))
        );
    }
}

async fn lacking_names_the_keys_without_a_record(subject: &dyn Subject) {
    let connection = member(subject).await;
    connection.run(Operation::Accept(Arc::new(accept(lock("a"), ballot(5, 1), "x")))).await;
    for (keys, lacking) in [(vec![], vec![]), (vec!["a", "a"], vec![]), (vec!["b", "a", "c"], vec!["b", "c"])]
    {
        let [keys, lacking] = [keys, lacking].map(|names| names.into_iter().map(lock).collect());
        assert_eq!(connection.run(Operation::Lacking { keys }).await, Answer::Lacking(lacking));
    }
}

/// Whether a reply says that the server is full. Panics unless all operations were done.
fn fullness(reply: Result<BatchReply, CallError>) -> Option<bool> {
    let Ok(BatchReply::Done { answers, memory, .. }) = reply else { panic!("{reply:?}") };
    let failed = |answer: &Option<Answer>| matches!(answer, None | Some(Answer::Failed { .. }));
    assert!(!answers.iter().any(failed), "{answers:?}");
    memory.map(|memory| memory.is_err())
}

async fn full_server_accepts_writes_and_reports_it(subject: &dyn Subject) {
    let connection = member(subject).await;
    let send = async |operations: &[Operation]| fullness(connection.send(founding(), operations).await);
    let forget = Operation::Forget {
        records: vec![ForgetRequest { key: lock("a"), ballot: ballot(1, 1), promise: ballot(1, 1).token }],
    };
    let report = || Operation::Report(DaemonReport::default());
    assert_eq!(send(&[put("a", ballot(1, 1), "x")]).await, Some(false));
    assert_eq!(send(&[report()]).await, Some(false));
    assert_eq!(send(&[read("a")]).await, None, "only replies to writes report it");
    subject.set_full(true);
    assert_eq!(send(&[put("b", ballot(1, 1), "x"), read("a"), prepare("c", ballot(1, 1))]).await, Some(true));
    assert_eq!(connection.record("b").await.expect("stored").value, "x");
    assert_eq!(send(&[report()]).await, Some(true));
    assert_eq!(send(&[forget]).await, Some(true));
    assert_eq!(connection.record("a").await, None);
    subject.set_full(false);
    assert_eq!(send(&[put("b", ballot(2, 1), "y")]).await, Some(false));
}

async fn full_server_can_be_founded(subject: &dyn Subject) {
    subject.set_full(true);
    let connection = member(subject).await;
    assert_eq!(connection.run(put("a", ballot(1, 1), "x")).await, Answer::Accepted);
    subject.set_full(false);
}

async fn flushed_node_refuses_and_loses_its_data(subject: &dyn Subject) {
    let connection = member(subject).await;
    subject.wipe();
    let reply = connection.send(founding(), &[put("a", ballot(1, 1), "x")]).await;
    assert_eq!(reply, Ok(BatchReply::NoRecord));
    assert!(subject.dump().is_empty());
    let again = subject.connect(ProposerId(1)).await;
    let NodeState::Ready(welcome) = again.node.state() else { panic!("ready") };
    assert_eq!(welcome.incarnation, None);
}

/// The node record with another node index.
fn foreign_record(subject: &dyn Subject) -> StoredValue {
    let Some(StoredValue::Bytes(node)) = subject.dump().get(NODE_KEY.as_bytes()).cloned() else {
        panic!("a node record")
    };
    // Before the index: format, length and text of the name, and N.
    let at = 1 + 1 + 1 + CLUSTER.len() + 1;
    let mut foreign = node.to_vec();
    assert_eq!(foreign[at], INDEX.0);
    foreign[at] = 2;
    StoredValue::Bytes(foreign.into())
}

async fn node_with_another_index_refuses(subject: &dyn Subject) {
    let connection = member(subject).await;
    subject.put(NODE_KEY.as_bytes(), foreign_record(subject));
    let before = subject.dump();
    let reply = connection.send(founding(), &[put("a", ballot(1, 1), "x")]).await;
    assert_eq!(reply, Ok(BatchReply::Foreign));
    assert_eq!(subject.dump(), before);
}

async fn any_bytes_in_names_and_values_survive(subject: &dyn Subject) {
    let connection = member(subject).await;
    for length in [0, 1, 31, 32, 255, 256, 65_535, 65_536, 200_000] {
        let value: Bytes = (0..length).map(|i: u32| (i % 251) as u8 ^ 0xff).collect();
        let token = u64::from(length) + 1;
        let accept = Accept { value: value.clone(), ..accept(lock("a"), ballot(token, 1), "") };
        assert_eq!(connection.run(Operation::Accept(Arc::new(accept))).await, Answer::Accepted);
        assert_eq!(connection.record("a").await.expect("stored").value, value, "{length} bytes");
    }
    let name = "ü".repeat(256);
    connection.run(put(&name, ballot(1, u64::MAX), "long")).await;
    let record = connection.record(&name).await.expect("stored");
    assert_eq!((record.value.as_ref(), record.ballot), (&b"long"[..], ballot(1, u64::MAX)));
}

async fn unreadable_batch_is_refused_as_a_whole(subject: &dyn Subject) {
    let connection = member(subject).await;
    let before = subject.dump();
    let put = put("a", ballot(1, 1), "x").encode();
    let batch = wire::encode(founding(), [&put].into_iter());
    for head in [&[0x92][..], &[0xc1], &[0x01]] {
        let mut batch = batch.clone();
        batch.args[0] = Bytes::copy_from_slice(head);
        let result = connection.node.call(batch).await;
        assert!(result.is_err(), "{head:?}: {result:?}");
        while !matches!(connection.node.state(), NodeState::Ready(_)) {
            subject.pause().await;
        }
    }
    assert_eq!(subject.dump(), before);
}

// ---------------------------------------------------------------------------------------------
// Comparing two nodes

/// Whether two nodes gave the same answers. Texts of errors inside the script and the order of
/// records in a page may differ.
pub fn same_answers(one: &BatchReply, other: &BatchReply) -> bool {
    let (
        BatchReply::Done { incarnation, list, now_us, answers, writes, memory, trial, clock },
        BatchReply::Done { .. },
    ) = (one, other)
    else {
        return one == other;
    };
    let in_order = |page: &RecordPage| {
        let mut page = page.clone();
        page.rows.sort();
        page
    };
    let alike = |(one, other): (&Option<Answer>, &Option<Answer>)| match (one, other) {
        (Some(Answer::Failed { .. }), Some(Answer::Failed { .. })) => true,
        (Some(Answer::Page(one)), Some(Answer::Page(other))) => in_order(one) == in_order(other),
        (one, other) => one == other,
    };
    let BatchReply::Done {
        incarnation: incarnation2,
        list: list2,
        now_us: now2,
        answers: answers2,
        writes: writes2,
        memory: memory2,
        trial: trial2,
        clock: clock2,
    } = other
    else {
        return false;
    };
    (incarnation, list, now_us, writes, memory, trial)
        == (incarnation2, list2, now2, writes2, memory2, trial2)
        && clock == clock2
        && answers.len() == answers2.len()
        && answers.iter().zip(answers2).all(alike)
}

/// The data without what any batch may note about the server itself: its clock and its statistics.
pub fn without_observations(mut keyspace: Keyspace) -> Keyspace {
    keyspace.remove(b"{majorityd}:time");
    keyspace.remove(b"{majorityd}:measured");
    keyspace.remove(b"{majorityd}:stats");
    if let Some(StoredValue::Bytes(node)) = keyspace.get(NODE_KEY.as_bytes()) {
        // The statistics are the last field: an array of eight that begins with a run id.
        if let Some(at) = node.windows(3).position(|bytes| bytes == [0x98, 0xd9, 40]) {
            let node = [&[node[0] - 1], &node[1..at]].concat();
            keyspace.insert(NODE_KEY.as_bytes(), StoredValue::Bytes(node.into()));
        }
    }
    keyspace
}

/// A copy of the data without the run id in the node record, which differs between servers.
pub fn without_run(keyspace: &Keyspace) -> Keyspace {
    let mut keyspace = keyspace.clone();
    if let Some(StoredValue::Bytes(node)) = keyspace.get(NODE_KEY.as_bytes()) {
        let mut node = node.to_vec();
        // Before the run id of 80 bytes: format, name, N, index, a short string and a header of two
        // bytes.
        let id = 1 + 1 + 1 + CLUSTER.len() + 1 + 1;
        let run = id + 1 + usize::from(node[id] & 0x1f) + 2;
        node[run..run + 80].fill(b'0');
        keyspace.insert(NODE_KEY.as_bytes(), StoredValue::Bytes(node.into()));
    }
    keyspace
}

#[cfg(debug_assertions)]
#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use majorityd::runtime::mutant::{Mutant, switch_on};

    use super::*;

    fn run(case: Case) {
        futures::executor::block_on(case(&EmbeddedSubject::default()));
    }

    fn fails(case: Case) -> bool {
        catch_unwind(AssertUnwindSafe(|| run(case))).is_err()
    }

    #[test]
    fn embedded_nodes_conform() {
        let failed: Vec<_> = CASES.iter().filter(|(_, case)| fails(*case)).map(|(name, _)| name).collect();
        assert!(failed.is_empty(), "failed cases: {failed:?}");
    }

    #[test]
    fn mutants_fail_conformance() {
        // Each mutant with a case for the mechanism that it switches off. Other cases may fail,
        // too.
        let caught = [
            (Mutant::KeepsOldData, "join_removes_old_data_in_slices"),
            (Mutant::BegunTwice, "join_begins_once_per_incarnation_id"),
            (Mutant::BegunUnderAnyList, "join_begins_only_under_its_own_list"),
            (Mutant::MergeAfterEnd, "merges_need_the_joining_incarnation"),
            (Mutant::MergeForgetsFloor, "merge_keeps_the_highest_floor"),
            (Mutant::MergeForgetsPromise, "merge_keeps_highest_ballot_and_promise"),
            (Mutant::MergeUnmarked, "merge_keeps_highest_ballot_and_promise"),
            (Mutant::MergeKeepsTimes, "merge_restarts_stamps"),
            (Mutant::ServesWhileJoining, "joining_node_serves_only_the_list"),
            (Mutant::CopiesUnnoticed, "former_replica_has_lost_its_data"),
            (Mutant::OtherListsTaken, "list_of_another_cluster_is_refused"),
            (Mutant::ForgetsWithoutFloor, "removing_records_raises_the_floor"),
            (Mutant::ForgetsChanged, "only_unchanged_records_are_removed"),
        ];
        for (mutant, name) in caught {
            let of_name = CASES.iter().find(|(path, _)| path.ends_with(name));
            let (_, case) = of_name.unwrap_or_else(|| panic!("there is no case {name}"));
            run(*case);
            let _out = switch_on(mutant);
            assert!(fails(*case), "{name} does not catch {mutant}");
        }
    }
}
