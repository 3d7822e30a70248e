//! Mutants: switches with which tests remove one rule of the protocol at a time.
//!
//! A test that finds no error proves little unless it would find one if a rule were missing. So a
//! `mutant!` statement stands beside each rule, and some test must fail when it is switched on.
//! These statements do nothing in builds without debug assertions. To read the protocol, skip them.
//!
//! Switches apply to one thread: a simulation runs on one thread, so tests can run in parallel.
//! Several can be on at once, because rules back each other up. Mutants of the Lua scripts must be
//! on before the nodes are created.

/// If the mutant is on, runs the expression or replaces the variable.
macro_rules! point {
    ($name:ident, let $variable:ident = $value:expr) => {
        let is_on = $crate::runtime::mutant::is_on($crate::runtime::mutant::Mutant::$name);
        let $variable = if is_on { $value } else { $variable };
    };
    ($name:ident, $effect:expr) => {
        if $crate::runtime::mutant::is_on($crate::runtime::mutant::Mutant::$name) {
            $effect;
        }
    };
}
pub(crate) use point;

macro_rules! mutants {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// A missing rule. Each comment says what is different, what goes wrong then, and which
        /// section of the protocol or its design notes explains the rule. "Liveness only" means that calls
        /// may hang, but data stays correct.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Mutant {
            $($(#[$doc])* $variant,)*
        }

        impl Mutant {
            /// All mutants.
            pub const ALL: &'static [Mutant] = &[$(Mutant::$variant,)*];

            /// The name for command lines and messages.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Mutant::$variant => $name,)*
                }
            }
        }
    };
}

mutants! {
    // Rules in the nodes' Lua scripts.

    /// Nodes accept ballots below their promise. A late accept then overwrites a newer value.
    /// See `docs/internals/protocol.md#registers`.
    AcceptIgnoresPromise = "accept-ignores-promise",
    /// An accept does not raise the node's promise. An older accept that arrives later then
    /// overwrites the value.
    /// See `docs/internals/protocol.md#registers`.
    AcceptRaisesNoPromise = "accept-raises-no-promise",
    /// An accept does not promise the proposer its next ballot. The next change on the warm path
    /// may then overwrite a value that the daemon has never seen.
    /// See `docs/internals/protocol.md#the-warm-path`.
    NextNotPromised = "next-not-promised",
    /// A node finds setbacks by its reports alone. An item that was leased while the clock was ahead between two reports
    /// then stays away until the clock has caught up. Liveness only.
    /// See `docs/internals/design/clocks.md#clock-jumps`.
    JumpsByReports = "jumps-by-reports",
    /// Nodes run batches of daemons that have another member list. Answers given under different
    /// lists can then add up to a quorum that is none.
    /// See `docs/internals/protocol.md#membership`.
    GateOpen = "gate-open",
    /// Nodes without an incarnation id serve operations. A node that lost its data then votes as if it
    /// remembered.
    /// See `docs/internals/protocol.md#membership`.
    ServesWithoutIncarnation = "serves-without-incarnation",
    /// `prepare` compares whole ballots instead of tokens alone. Two daemons can then grant leases
    /// with the same fencing token.
    /// See `docs/internals/protocol.md#registers`.
    PrepareByBallot = "prepare-by-ballot",
    /// Nodes accept ballots at or below the floor for deleted registers. A late message then brings
    /// a deleted value back.
    /// See `docs/internals/protocol.md#garbage-collection`.
    FloorIgnored = "floor-ignored",
    /// Nodes take the `found` message without checks. A late copy of it then replaces the incarnation id
    /// of a member that is serving.
    /// See `docs/internals/design/identity.md#founding`.
    FoundUnchecked = "found-unchecked",
    /// The handshake does not notice that a server was restarted. The server then counts, although
    /// it may have lost its latest promises.
    /// See `docs/internals/design/data-loss.md#the-handshake`.
    RestartUnnoticed = "restart-unnoticed",
    /// A server that was a replica for a while keeps its incarnation id. It then counts, although it
    /// holds its master's data, which may be older.
    /// See `docs/internals/design/data-loss.md#the-handshake`.
    CopiesUnnoticed = "copies-unnoticed",
    /// The handshake accepts a server of another cluster with the same name. The two clusters then
    /// overwrite each other's data.
    /// See `docs/internals/design/identity.md#two-clusters-of-one-name`.
    OtherClustersJoin = "other-clusters-join",
    /// A server that has only the member list of another cluster is connected again and again, without advice.
    /// See `docs/reference/split-brain.md#what-the-status-says`.
    ForeignListUnnamed = "foreign-list-unnamed",
    /// Nodes accept the member list of another cluster. A daemon with one wrong address then takes
    /// a node away from its cluster.
    /// See `docs/internals/design/identity.md#two-clusters-of-one-name`.
    OtherListsTaken = "other-lists-taken",
    /// The gate ignores the count of writes. A server that was restored with its RAM then counts
    /// with older data.
    /// See `docs/internals/design/data-loss.md#rollback-detection`.
    GoesBackUnnoticed = "goes-back-unnoticed",
    /// The same for reads without the script.
    /// See `docs/internals/design/data-loss.md#rollback-detection`.
    ReadsOfThePast = "reads-of-the-past",
    /// A server that has evicted or migrated keys keeps its incarnation id. Locks are then granted again, and
    /// keys are gone.
    /// See `docs/internals/design/data-loss.md#eviction-detection`.
    EvictionUnnoticed = "eviction-unnoticed",
    /// A server loses its incarnation id when it evicts keys with a TTL, which are not the cluster's.
    /// See `docs/internals/design/data-loss.md#eviction-detection`.
    AnyEvictionCounts = "any-eviction-counts",
    /// A server with a volatile policy keeps its incarnation id after two changes of its settings. It may have evicted
    /// locks in between.
    /// See `docs/internals/design/data-loss.md#eviction-detection`.
    BriefEvictionExcused = "brief-eviction-excused",
    /// A server keeps its incarnation id when its statistics are reset, which may hide an eviction.
    /// See `docs/internals/design/data-loss.md#eviction-detection`.
    ResetExcused = "reset-excused",
    /// A node relies on the statistics in its node record, and misses the evictions before their renewal.
    /// See `docs/internals/design/data-loss.md#eviction-detection`.
    EarlierStatisticsTrusted = "earlier-statistics-trusted",
    /// Operators don't learn why a node is suspected of having lost keys.
    /// See `docs/internals/design/data-loss.md#eviction-detection`.
    KeyLossUnnamed = "key-loss-unnamed",
    /// A read without the script takes an evicted record for an absent one.
    /// See `docs/internals/design/data-loss.md#eviction-detection`.
    ReadsOfEvicted = "reads-of-evicted",
    /// A node without an incarnation id counts its writes. The prepare of a recovery then makes up for a lost
    /// batch.
    /// See `docs/internals/design/recovery.md#evidence`.
    RecoveryCounts = "recovery-counts",
    /// A recovery says that nothing was lost, although its daemon knows of a later write.
    /// See `docs/internals/design/recovery.md#evidence`.
    LossDenied = "loss-denied",
    /// A warm promise is used after a recovery. The next change then builds on a value that was lost.
    /// See `docs/internals/design/recovery.md#caches-after-a-recovery`.
    WarmOutlivesRecovery = "warm-outlives-recovery",
    /// A watch does not report a value with a lower version. After a recovery, its client keeps a value
    /// that was lost.
    /// See `docs/internals/design/recovery.md#caches-after-a-recovery`.
    WatchOutlivesRecovery = "watch-outlives-recovery",
    /// A value counts although its checksum is wrong. A flipped bit then spreads to all nodes.
    /// See `docs/internals/design/data-loss.md#damaged-records`.
    ChecksumIgnored = "checksum-ignored",
    /// A recovery takes a record that is stored under another name.
    /// See `docs/internals/design/data-loss.md#damaged-records`.
    NameUnchecked = "name-unchecked",
    /// A damaged record is not repaired. The next failure of another node then makes the register
    /// unreadable.
    /// See `docs/internals/design/data-loss.md#damaged-records`.
    DamageStays = "damage-stays",
    /// A joining node keeps a damaged record, although another source has the same one intact.
    /// See `docs/internals/design/data-loss.md#damage-during-a-join`.
    StubsStay = "stubs-stay",
    /// A record counts although the checksum of its header is wrong. Two sources of a join then contradict each
    /// other, and nothing shows which one is right.
    /// See `docs/internals/design/data-loss.md#damaged-records`.
    HeaderUnchecked = "header-unchecked",
    /// A record counts although its promise is below its ballot. The node then accepts an older value over an
    /// agreed one.
    /// See `docs/internals/design/data-loss.md#damaged-records`.
    PromiseUnchecked = "promise-unchecked",
    /// A join believes the ballot in a damaged record. An older value of another source then replaces the
    /// latest one.
    /// See `docs/internals/design/data-loss.md#damage-during-a-join`.
    DamagedBallotTrusted = "damaged-ballot-trusted",
    /// A join takes the record of its first source without comparing it. A flipped bit in a record of an earlier
    /// version then spreads to all nodes.
    /// See `docs/internals/design/data-loss.md#damaged-records`.
    JoinsUncompared = "joins-uncompared",
    /// Anti-entropy compares only ballots, so damage stays until a second fault.
    /// See `docs/internals/design/data-loss.md#damaged-records`.
    ContentsUncompared = "contents-uncompared",
    /// A read or a change uses one of two different values with the same ballot.
    /// See `docs/internals/design/data-loss.md#damaged-records`.
    ValuesUncompared = "values-uncompared",
    /// A repair copies the header of a record instead of deriving it from the value.
    /// See `docs/reference/old-data.md#records-without-a-seal`.
    HeadersCopied = "headers-copied",
    /// If two records of an item have different orders, a repair does not ask the indexes which one is right. The
    /// damage then stays. Liveness only.
    /// See `docs/reference/old-data.md#records-without-a-seal`.
    IndexUnasked = "index-unasked",
    /// The status is HEALTHY although damage is not repaired. The next restart then destroys the last good copy.
    /// See `docs/internals/design/data-loss.md#damage-during-a-join`.
    DamageUnreported = "damage-unreported",
    /// A round finishes a value with a fast ballot that a node has refused. After an import, its token may be
    /// below those of the backup.
    /// See `docs/reference/old-data.md#fast-ballots`.
    FinishesAnyCreation = "finishes-any-creation",
    /// A new stamp inherits the age of an earlier one. An extended lease then expires too early.
    /// See `docs/internals/protocol.md#expiry`.
    StampsInheritTime = "stamps-inherit-time",
    /// Every accept resets the age of all stamps. A lease in a record that changes often then never
    /// expires. Liveness only.
    /// See `docs/internals/protocol.md#expiry`.
    StampsRestart = "stamps-restart",
    /// A node keeps stamps that are ahead of its clock. After the clock was set back, a lease then
    /// does not expire until the clock catches up. Liveness only.
    /// See `docs/internals/design/clocks.md#clock-jumps`.
    StampsFromTheFuture = "stamps-from-the-future",
    /// Leases end by the nodes' wall clocks. If these step forward, a second client gets the lock early.
    /// See `docs/internals/design/clocks.md#measured-ages`.
    LeasesByWallClock = "leases-by-wall-clock",
    /// The `lost_delay` after a forced release ends by the nodes' wall clocks.
    /// See `docs/internals/design/locks.md#reserved-slots`.
    ForcedDelayByWallClock = "forced-delay-by-wall-clock",
    /// A new daemon believes the node how much time has passed since the last report. A step while no
    /// daemon ran then ends leases early.
    /// See `docs/internals/design/clocks.md#shared-checkpoints`.
    AbsenceCounts = "absence-counts",
    /// A node does not add up the setbacks of its clock. A lease that was granted between a setback and a
    /// step forward ends early.
    /// See `docs/internals/design/clocks.md#measured-ages`.
    SetbacksUncounted = "setbacks-uncounted",
    /// A daemon's first batch leaves no doubt. Other daemons miss a setback around its grant, and end the lease
    /// early.
    /// See `docs/internals/design/clocks.md#doubts`.
    NewcomersVouch = "newcomers-vouch",
    /// The same for a daemon whose only reply was slow.
    /// See `docs/internals/design/clocks.md#doubts`.
    VagueDaemonsVouch = "vague-daemons-vouch",
    /// A holder relies on its whole lease, although its daemon may have missed a setback as long as a round trip.
    /// See `docs/internals/design/clocks.md#slack`.
    SlackIgnored = "slack-ignored",
    /// Daemons keep their checkpoints after a doubt.
    /// See `docs/internals/design/clocks.md#doubts`.
    DoubtsIgnored = "doubts-ignored",
    /// A daemon trusts its reading from before a doubt. After a delayed batch, it ends a newcomer's lease early.
    /// See `docs/internals/design/clocks.md#doubts`.
    DoubtedReadingKept = "doubted-reading-kept",
    /// A report stores checkpoints that a doubt has not lowered yet.
    /// See `docs/internals/design/clocks.md#doubts`.
    DoubtedCheckpointsShared = "doubted-checkpoints-shared",
    /// Request ids, ids of done items, fences and `min_hold` follow the wall clocks. After a step, a repeat
    /// counts twice.
    /// See `docs/internals/design/clocks.md#measured-ages`.
    RepeatsByWallClock = "repeats-by-wall-clock",
    /// Garbage collection removes done items by the wall clocks.
    /// See `docs/internals/design/clocks.md#indexes-and-measured-ages`.
    DoneCollectedByWallClock = "done-collected-by-wall-clock",
    /// No daemon lingers. If all are short-lived, a dead holder's lease hardly ends. Liveness only.
    /// See `docs/internals/design/clocks.md#lingering`.
    OverdueUnnoted = "overdue-unnoted",
    /// A daemon that stops takes its latest measurements with it. Liveness only.
    /// See `docs/internals/design/clocks.md#lingering`.
    NoLastReport = "no-last-report",
    /// Reports store no checkpoints. At a daemon that has just started, every lease then lasts a whole TTL.
    /// See `docs/internals/design/clocks.md#shared-checkpoints`.
    CheckpointsUnshared = "checkpoints-unshared",
    /// A report replaces stored checkpoints that prove more. The lingering of another daemon is then lost.
    /// See `docs/internals/design/clocks.md#shared-checkpoints`.
    CheckpointsReplaced = "checkpoints-replaced",
    /// A claim returns leased items that are due by the wall clock. After a step, they hide the ready ones.
    /// See `docs/internals/design/clocks.md#indexes-and-measured-ages`.
    ClaimsByWallClock = "claims-by-wall-clock",
    /// A node that joins learns the ages of leases by the wall clocks of its sources. It then takes a step
    /// for time that has passed.
    /// See `docs/internals/design/clocks.md#timers-keep-their-age`.
    BackdatesByWallClock = "backdates-by-wall-clock",
    /// No daemon notes that the wait after a recovery is over. After a setback, new daemons wait again.
    /// See `docs/internals/design/clocks.md#indexes-and-measured-ages`.
    WaitRepeats = "wait-repeats",
    /// A soft prepare reports a promise although the node only showed its record. A daemon then
    /// proposes without any promise.
    /// See `docs/internals/design/batches.md#soft-prepares`.
    SoftPreparePromises = "soft-prepare-promises",
    /// A joining node keeps its old data. Registers that were deleted in the meantime then come
    /// back.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    KeepsOldData = "keeps-old-data",
    /// A node can begin a join twice with the same incarnation id. It then deletes what was already
    /// copied to it, and still becomes a member.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    BegunTwice = "begun-twice",
    /// A node begins a join without checking its member list. A late message then deletes the data
    /// of a member.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    BegunUnderAnyList = "begun-under-any-list",
    /// A node accepts copied records after its join has ended. A late copy then overwrites the data
    /// of a member.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    MergeAfterEnd = "merge-after-end",
    /// A joining node does not copy the floor. Late messages then bring deleted registers back on
    /// this node.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    MergeForgetsFloor = "merge-forgets-floor",
    /// A joining node does not copy promises. It then accepts ballots that the old node had
    /// promised to refuse.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    MergeForgetsPromise = "merge-forgets-promise",
    /// Copied records are not marked as copied. Readers then count a node that took no part in the
    /// round.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    MergeUnmarked = "merge-unmarked",
    /// Copied stamps keep their age from the source node. A node then confirms ages that its own
    /// clock has not measured.
    /// See `docs/internals/design/clocks.md#timers-keep-their-age`.
    MergeKeepsTimes = "merge-keeps-times",
    /// Stamps start again on a node that gets them by a join, a recovery or a repair. Restarts in turn
    /// then delay every timer, and expired values come back.
    /// See `docs/internals/design/clocks.md#timers-keep-their-age`.
    CopiesRestartTimers = "copies-restart-timers",
    /// A copy does not repeat ages that were slow to arrive. The delays of several joins then add up.
    /// See `docs/internals/design/clocks.md#timers-keep-their-age`.
    SlowAgesKept = "slow-ages-kept",
    /// A node that is being added is not told of the timers that are set after its copy, so they start again.
    /// See `docs/internals/design/clocks.md#timers-keep-their-age`.
    AddedNodeUnnoted = "added-node-unnoted",
    /// A join ends without the timers that were set after its copy, if one question about them gets no answer.
    /// See `docs/internals/design/clocks.md#timers-keep-their-age`.
    NotesAskedOnce = "notes-asked-once",
    /// A node takes the age of a stamp from a single other node. One clock that jumps then counts twice,
    /// and ends a lease early.
    /// See `docs/internals/design/clocks.md#timers-keep-their-age`.
    AgeFromOne = "age-from-one",
    /// A joining node serves operations. It then votes before its copy is complete.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    ServesWhileJoining = "serves-while-joining",
    /// Deleting a register does not raise the floor. A late message then brings the register back.
    /// See `docs/internals/protocol.md#garbage-collection`.
    ForgetsWithoutFloor = "forgets-without-floor",
    /// A node deletes a register although it has changed since it was checked. The new value is
    /// then lost.
    /// See `docs/internals/protocol.md#garbage-collection`.
    ForgetsChanged = "forgets-changed",
    /// A node deletes a done item whose retention has not passed. A repeated put then makes a new item.
    /// See `docs/internals/design/maintenance.md#a-daemons-own-garbage`.
    ForgetsGuarded = "forgets-guarded",
    /// A record that its writer will remove gets no entry in the due index. If the writer dies, the record stays.
    /// Liveness only.
    /// See `docs/internals/design/maintenance.md#a-daemons-own-garbage`.
    OwnGarbageNeverDue = "own-garbage-never-due",
    /// The due index leaves a writer no time, so garbage is also collected the costly way. Liveness only.
    /// See `docs/internals/design/maintenance.md#a-daemons-own-garbage`.
    OwnGarbageDueEarly = "own-garbage-due-early",
    /// A daemon draws tokens by its own clock, however far ahead that is. One wrong clock then pushes
    /// the tokens of all daemons ahead for good.
    /// See `docs/internals/design/clocks.md#tokens-under-wrong-clocks`.
    TokensFarAhead = "tokens-far-ahead",

    // Agreement on one register.

    /// A round forgets the member list between its two bundles. Its accept then relies on promises from before a
    /// recovery.
    /// See `docs/internals/design/batches.md#one-script-call-for-many-operations`.
    BundledPromisesForgetList = "bundled-promises-forget-list",
    /// A round gets a whole timeout in each bundle, so a change may be applied long after its deadline.
    /// See `docs/internals/design/batches.md#one-script-call-for-many-operations`.
    BundlesIgnoreDeadline = "bundles-ignore-deadline",
    /// A quorum is N/2 nodes. Two quorums then need not share a node, and both can decide.
    /// See `docs/internals/protocol.md#assumptions`.
    SmallQuorum = "small-quorum",
    /// A proposer takes the value of the first answer, instead of the one with the highest ballot.
    /// A committed value is then lost.
    /// See `docs/internals/protocol.md#a-change`.
    NotTheHighest = "not-the-highest",
    /// A change is answered although fewer than q nodes hold the value. A later read may then
    /// return an older value.
    /// See `docs/internals/protocol.md#a-change`.
    AnswersUnfinished = "answers-unfinished",
    /// Records marked as copied count in a read. A value then looks committed although too few
    /// nodes accepted it.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    CopiedCounts = "copied-counts",
    /// A change is proposed after a soft prepare that only showed records. It then overwrites
    /// changes that came in between.
    /// See `docs/internals/design/batches.md#soft-prepares`.
    ProposesOnShown = "proposes-on-shown",
    /// A half-written value is written again although a node has only shown its record. It then overwrites a
    /// value that was agreed on in between.
    /// See `docs/internals/design/batches.md#soft-prepares`.
    FinishesOnShown = "finishes-on-shown",
    /// A retry always applies the change again. A change whose first attempt succeeded then happens
    /// twice.
    /// See `docs/internals/protocol.md#the-retry-rule`.
    RetryAppliesAgain = "retry-applies-again",
    /// A retry that started from an absent register does not check whether nodes have deleted
    /// something since. A change may then happen twice.
    /// See `docs/internals/protocol.md#the-retry-rule`.
    RetryIgnoresFloor = "retry-ignores-floor",
    /// A retry looks for its attempt in the latest value alone. Another daemon's later change then hides it.
    /// See `docs/internals/protocol.md#the-retry-rule`.
    RetryIgnoresHistory = "retry-ignores-history",
    /// A retry takes any history for complete. A change happens twice if its record was removed meanwhile.
    /// See `docs/internals/protocol.md#the-retry-rule`.
    RetryAssumesHistory = "retry-assumes-history",
    /// A retry takes any value for proof that the register was not absent, also one from after a removal.
    /// See `docs/internals/protocol.md#the-retry-rule`.
    RetryTrustsNewRecord = "retry-trusts-new-record",
    /// The history only has to reach back before the last attempt. If the first one was committed, the
    /// change is applied twice.
    /// See `docs/internals/protocol.md#the-retry-rule`.
    RetryCountsFromLast = "retry-counts-from-last",
    /// A fast ballot in the history counts as older than every attempt. A change is applied twice.
    /// See `docs/internals/protocol.md#the-retry-rule`.
    RetryTrustsFastBallot = "retry-trusts-fast-ballot",
    /// A daemon also removes other daemons' vids from the middle of the history. Their changes are
    /// applied twice.
    /// See `docs/internals/protocol.md#the-history`.
    HistoryDropsOthers = "history-drops-others",
    /// A daemon keeps its own vids in the history. One busy daemon then makes the others' outcomes
    /// unknown.
    /// See `docs/internals/protocol.md#the-history`.
    HistoryKeepsOwn = "history-keeps-own",
    /// A daemon also removes its own vids from the oldest places. Another daemon's first write then
    /// ends as unknown.
    /// See `docs/internals/protocol.md#the-history`.
    HistoryDropsOldest = "history-drops-oldest",
    /// A round that has sent an accept and lost to other daemons gets no more time. Its outcome is
    /// unknown on healthy nodes.
    /// See `docs/internals/protocol.md#contention`.
    LoserGivesUpEarly = "loser-gives-up-early",
    /// An acquire with an unknown outcome is repeated under the same lease id. The daemon then abandons
    /// a lease that its client relies on.
    /// See `docs/internals/protocol.md#contention`.
    RepeatedTryKeepsLeaseId = "repeated-try-keeps-lease-id",
    /// A daemon sends whatever the rules of a kind have made. A fault in them then reaches the nodes.
    /// See `docs/internals/protocol.md#invariants`.
    InvariantsUnchecked = "invariants-unchecked",
    /// A read takes a fast ballot on q nodes for a committed value, which may still be lost.
    /// See `docs/reference/old-data.md#fast-ballots`.
    FastReadByQuorum = "fast-read-by-quorum",
    /// An accept does not skip the tokens that the changes of its group received. A later write
    /// can then get the same version.
    /// See `docs/internals/design/keys.md#versions`.
    TokensNotSkipped = "tokens-not-skipped",
    /// After an accept was sent, a retry answers without another accept. The old one, stored on a
    /// single node, may then surface later.
    /// See `docs/internals/protocol.md#the-retry-rule`.
    AnswersWithoutAccept = "answers-without-accept",
    /// On the warm path, a change that changes nothing is answered from the daemon's cache. The
    /// answer may then be outdated.
    /// See `docs/internals/protocol.md#the-warm-path`.
    WarmAnswers = "warm-answers",
    /// A warm promise can be used twice. Two different values then have the same ballot.
    /// See `docs/internals/protocol.md#the-warm-path`.
    WarmTwice = "warm-twice",
    /// A change can be withdrawn after its accept was sent. The client then hears "not applied"
    /// although the change was applied.
    /// See `docs/internals/protocol.md#the-retry-rule`.
    ChangesetThaws = "changeset-thaws",
    /// A lost message counts as a refusal. The client then hears "not applied" although the change
    /// was applied.
    /// See `docs/internals/protocol.md#the-retry-rule`.
    LostIsRefused = "lost-is-refused",
    /// A late answer counts in the current round, even if it belongs to an earlier one. A value
    /// then looks committed although too few nodes accepted it.
    /// See `docs/internals/protocol.md#a-change`.
    LateAnswersCount = "late-answers-count",
    /// Answers given under different member lists count in one round. They can then add up to a
    /// quorum that is none.
    /// See `docs/internals/protocol.md#membership`.
    MixedLists = "mixed-lists",
    /// A round continues under the member list of a recovery. It may then build on data that was
    /// lost.
    /// See `docs/internals/protocol.md#when-a-majority-loses-its-data`.
    RoundsCrossRecovery = "rounds-cross-recovery",
    /// Daemons ignore the tokens in answers. A daemon whose clock is behind then never gets a
    /// promise. Liveness only.
    /// See `docs/internals/protocol.md#registers`.
    TokensUnobserved = "tokens-unobserved",

    // Ages and leases.

    /// A stamp counts as expired when a single node says so. One wrong clock then ends a lease
    /// early.
    /// See `docs/internals/protocol.md#expiry`.
    ExpiredByOne = "expired-by-one",
    /// The age of any stamp counts for the one in question. An extended lease then expires with its
    /// old stamp.
    /// See `docs/internals/protocol.md#expiry`.
    ExpiredByAnyStamp = "expired-by-any-stamp",
    /// A stamp counts as expired after half its time. Another client then gets the lock while the
    /// holder's lease is still valid.
    /// See `docs/internals/protocol.md#expiry`.
    ExpiredEarly = "expired-early",
    /// A lease counts from the answer, instead of from before its accept was sent. The holder then
    /// believes in it for too long.
    /// See `docs/internals/protocol.md#leases`.
    LeaseFromAnswer = "lease-from-answer",
    /// Leases have no margin for clock drift. Two holders can then overlap if their clocks run at
    /// different speeds.
    /// See `docs/internals/protocol.md#leases`.
    NoDriftMargin = "no-drift-margin",

    // The member list.

    /// Answers count without checking the node's incarnation id. A node that lost its data then votes as
    /// if it remembered.
    /// See `docs/internals/protocol.md#membership`.
    IncarnationIgnored = "incarnation-ignored",
    /// A daemon uses a member list that is not committed. Two daemons can then use lists whose
    /// quorums share no node.
    /// See `docs/internals/protocol.md#membership`.
    ListUncommitted = "list-uncommitted",
    /// With `cluster.bootstrap`, a founding grants locks at once although the nodes held data
    /// before. A client may then get a lock that another still holds.
    /// See `docs/internals/design/identity.md#the-wait-after-a-founding`.
    FoundingTrusted = "founding-trusted",
    /// A daemon that has seen a member list treats emptied nodes as a new cluster. It then grants
    /// locks that clients still hold.
    /// See `docs/internals/design/identity.md#the-wait-after-a-founding`.
    FoundsAgain = "founds-again",
    /// A cluster is founded by q nodes instead of all. The nodes left out may belong to an existing
    /// cluster.
    /// See `docs/internals/design/identity.md#founding`.
    FoundsWithQuorum = "founds-with-quorum",
    /// Daemons use a founding that is not confirmed. It may still be started over, and acknowledged
    /// data is then lost.
    /// See `docs/internals/design/identity.md#founding`.
    FoundingServed = "founding-served",
    /// A joining node becomes a member before its copy is complete. It then votes without data that
    /// a quorum had accepted.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    PromotedEarly = "promoted-early",
    /// A joining node copies from one node instead of q. It then misses values that this node does
    /// not have.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    CopiedFromOne = "copied-from-one",
    /// A joining node gets only the keys that the first source has.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    JoinsByFirstKeys = "joins-by-first-keys",
    /// A joining node gets only the first source's record of a key, although another source has a later one.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    JoinsByFirstValues = "joins-by-first-values",
    /// A merged record lacks the promise that a source without the record has in its floor. A quorum can then accept a
    /// lower ballot, and a committed write is lost.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    MergeIgnoresFloors = "merge-ignores-floors",
    /// A join starts over if a source is silent for some seconds. Liveness only.
    /// See `docs/internals/design/membership.md#interrupted-joins`.
    JoinGivesUp = "join-gives-up",
    /// A daemon starts a join over that has only waited for the cluster's quorum. Liveness only.
    /// See `docs/internals/design/membership.md#interrupted-joins`.
    OutageCountsAsStall = "outage-counts-as-stall",
    /// Unreachable nodes are never put out of the member list. No register can then be deleted on
    /// the other nodes. Liveness only.
    /// See `docs/internals/protocol.md#nodes-that-stay-away`.
    NeverOut = "never-out",
    /// A node is put out although fewer than q members remain. The cluster then stays down even if
    /// the node comes back in time. Liveness only.
    /// See `docs/internals/protocol.md#nodes-that-stay-away`.
    OutBelowQuorum = "out-below-quorum",
    /// A recovery trusts every node with the right incarnation id, even if the node lost its latest
    /// writes. Acknowledged data is then lost.
    /// See `docs/internals/protocol.md#when-a-majority-loses-its-data`.
    CountsIgnored = "counts-ignored",
    /// Accepts stay out of the append-only file, like promises. A power cut then loses acknowledged writes.
    /// See `docs/internals/design/durability.md#unsaved-promises`.
    AcceptsUnsaved = "accepts-unsaved",
    /// A recovery expects unsaved batches on a node's disk. It then trusts no node, and reports a loss that
    /// has not happened.
    /// See `docs/internals/design/durability.md#unsaved-promises`.
    ExpectsUnsavedWrites = "expects-unsaved-writes",
    /// The count of writes on a disk leaves out unsaved batches for ever, with the same result.
    /// See `docs/internals/design/durability.md#unsaved-promises`.
    SavedCountLags = "saved-count-lags",
    /// Unsaved batches are not counted. A server that is restored with its RAM then forgets promises
    /// unnoticed.
    /// See `docs/internals/design/durability.md#unsaved-promises`.
    UnsavedUncounted = "unsaved-uncounted",
    /// A daemon knows only the counts of writes that it has seen itself, so an idle or new one misses
    /// a loss.
    /// See `docs/internals/design/data-loss.md#rollback-detection`.
    OwnCountsOnly = "own-counts-only",
    /// A daemon uses an older member list again. If all servers were restored with their RAM, it
    /// then serves old data.
    /// See `docs/internals/design/data-loss.md#rollback-detection`.
    ListGoesBack = "list-goes-back",
    /// A daemon recovers, or takes a server of, a cluster that other daemons are using. There are two
    /// clusters then.
    /// See `docs/internals/design/identity.md#a-recovery-needs-the-right-servers`.
    LivingClusterTaken = "living-cluster-taken",
    /// Reports of a node that joins or is out pass for a quorum in use, so no recovery or adoption ever begins.
    /// See `docs/internals/design/identity.md#a-recovery-needs-the-right-servers`.
    OwnReportsBlockRecovery = "own-reports-block-recovery",
    /// A recovery takes any servers for members. The real ones go on as a second cluster.
    /// See `docs/internals/design/identity.md#a-recovery-needs-the-right-servers`.
    RecoversAnywhere = "recovers-anywhere",
    /// A copy that has run by itself passes for its original, and their data is merged.
    /// See `docs/internals/design/identity.md#a-copy-is-another-cluster`.
    CopiesMerge = "copies-merge",
    /// A repair writes the member list like any register: by an old view, or to a server of another lineage.
    /// See `docs/internals/design/identity.md#a-copy-is-another-cluster`.
    ListRepaired = "list-repaired",
    /// A server joins in the place of a member that is in use. Two servers then push each other out
    /// for ever. Liveness only.
    /// See `docs/internals/design/identity.md#locations-and-nodes-in-use`.
    PlaceTakenOver = "place-taken-over",
    /// A starting daemon does not wait for the first report about a new member, and lets another server
    /// join in its place.
    /// See `docs/internals/design/identity.md#locations-and-nodes-in-use`.
    NewPlaceTakenOver = "new-place-taken-over",
    /// A node becomes a member before its location is stored. After a power cut, the recovery may take it for a stranger,
    /// and wait for an operator. Liveness only.
    /// See `docs/internals/design/identity.md#locations-and-nodes-in-use`.
    PromotedUnsighted = "promoted-unsighted",
    /// A node counts as unused although daemons in standby have yet to notice that they are needed. A
    /// daemon with wrong servers then recovers a second cluster.
    /// See `docs/internals/design/maintenance.md#duty-and-standby`.
    StandbyOverlooked = "standby-overlooked",
    /// A daemon in standby never takes over from daemons on duty that have died. Liveness only.
    /// See `docs/internals/design/maintenance.md#duty-and-standby`.
    StandsByForever = "stands-by-forever",
    /// A daemon stays in standby after it has written, so the nodes don't learn what one of them has missed.
    /// Liveness only.
    /// See `docs/internals/design/maintenance.md#duty-and-standby`.
    WritesInStandby = "writes-in-standby",
    /// Daemons repeat lost changes of the member list at once. Hundreds of them then keep each other from
    /// finishing. Liveness only.
    /// See `docs/internals/design/maintenance.md#many-daemons-change-the-list`.
    NoListBackoff = "no-list-backoff",
    /// An adoption takes a member from a cluster that goes on without it.
    /// See `docs/internals/design/identity.md#adoption`.
    AdoptsMembers = "adopts-members",
    /// A daemon follows the locations in a copy's list, and writes to the original.
    /// See `docs/internals/design/membership.md#finding-the-servers`.
    FollowsCopies = "follows-copies",
    /// A daemon of another cluster follows the list of its one mistyped server, while its own are
    /// stopped or empty.
    /// See `docs/internals/design/membership.md#finding-the-servers`.
    FollowsMinority = "follows-minority",
    /// A daemon stays with the servers of a list that a power cut has lost, so no recovery begins. Liveness
    /// only.
    /// See `docs/internals/design/membership.md#finding-the-servers`.
    UndoneResizeIgnored = "undone-resize-ignored",
    /// The first resize stores a mistyped address, and all daemons lose a server. Liveness only.
    /// See `docs/internals/design/membership.md#finding-the-servers`.
    StoresUnchecked = "stores-unchecked",
    /// A cancellation that comes after the end of its resize begins the opposite one, without any check. Liveness only.
    /// See `docs/internals/design/membership.md#one-resize-at-a-time`.
    LateCancelResizes = "late-cancel-resizes",
    /// A daemon forgets its cluster at a restart, and founds or revives a second one.
    /// See `docs/internals/design/identity.md#founding-on-empty-servers`.
    NoteIgnored = "note-ignored",
    /// A daemon ignores `cluster.founding`, and founds a second cluster.
    /// See `docs/internals/design/identity.md#founding-on-empty-servers`.
    FoundsUnasked = "founds-unasked",
    /// A recovery is confirmed before the data of its nodes is merged. Values that only one of them
    /// had saved are then lost.
    /// See `docs/internals/protocol.md#when-a-majority-loses-its-data`.
    RecoversUnmerged = "recovers-unmerged",
    /// A recovery continues with q nodes without the operator's permission. Data that only the
    /// other nodes have is then lost.
    /// See `docs/internals/protocol.md#when-a-majority-loses-its-data`.
    RecoversWithQuorum = "recovers-with-quorum",
    /// A register is deleted when q members agree, instead of all. The other nodes can then bring
    /// the old value back.
    /// See `docs/internals/protocol.md#garbage-collection`.
    ForgottenByQuorum = "forgotten-by-quorum",
    /// Registers are deleted while a node is joining. The copy can then bring deleted registers
    /// back.
    /// See `docs/internals/protocol.md#garbage-collection`.
    ForgottenWhileJoining = "forgotten-while-joining",
    /// A daemon removes a record that one member has not accepted. That member's older value comes back.
    /// See `docs/internals/design/maintenance.md#a-daemons-own-garbage`.
    NotedByQuorum = "noted-by-quorum",
    /// The same if a server with another incarnation id has answered in that member's place.
    /// See `docs/internals/design/maintenance.md#a-daemons-own-garbage`.
    NotedWithoutIncarnation = "noted-without-incarnation",
    /// A daemon removes a record under another list than it was written under. A node that has joined meanwhile may
    /// have an older value.
    /// See `docs/internals/design/maintenance.md#a-daemons-own-garbage`.
    NotesOutliveList = "notes-outlive-list",
    /// A daemon removes done items after one node's clock went back. That node keeps them, and their ids come back.
    /// See `docs/internals/design/maintenance.md#a-daemons-own-garbage`.
    NotesOutliveSetback = "notes-outlive-setback",
    /// A daemon removes a record although a member may lack it on its disk. A recovery brings the older value back.
    /// See `docs/internals/design/maintenance.md#a-daemons-own-garbage`.
    ForgottenBeforeSync = "forgotten-before-sync",
    /// A daemon removes its own garbage at once. A repeated put then makes a new item.
    /// See `docs/internals/design/maintenance.md#a-daemons-own-garbage`.
    OwnGarbageRemovedEarly = "own-garbage-removed-early",
    /// Garbage is due late while a member is away or a server is full, so it fills the servers. Liveness only.
    /// See `docs/internals/design/maintenance.md#a-daemons-own-garbage`.
    NotedInAnOutage = "noted-in-an-outage",
    /// The notes of a daemon's own garbage exceed their budget. Liveness only.
    /// See `docs/internals/design/maintenance.md#a-daemons-own-garbage`.
    GarbageNotesUnlimited = "garbage-notes-unlimited",
    /// Garbage collection trusts clocks that have just stepped forward. A short mistake of a time service then
    /// ends all TTLs.
    /// See `docs/internals/design/clocks.md#clock-jumps`.
    SweptAfterClockStep = "swept-after-clock-step",
    /// Maintenance does not remove expired entries. Locks of crashed clients that nobody asks for
    /// then stay in the lists. Liveness only.
    /// See `docs/internals/protocol.md#repair-and-anti-entropy`.
    NeverSwept = "never-swept",
    /// Locks are granted before the wait after a recovery is over. A client may then get a lock
    /// that another still holds.
    /// See `docs/internals/protocol.md#when-a-majority-loses-its-data`.
    GrantsWhileRecovering = "grants-while-recovering",

    /// `BootstrapCluster` also ends the wait after a recovery. A client may then get a lock that another
    /// still holds.
    /// See `docs/internals/design/identity.md#the-wait-after-a-founding`.
    RecoveredIsNew = "recovered-is-new",

    /// During the wait after a recovery, leases are extended even if they may have expired. Another
    /// client may then hold the lock by a grant that was lost.
    /// See `docs/internals/protocol.md#when-a-majority-loses-its-data`.
    ExtendsWhileRecovering = "extends-while-recovering",

    /// The id of any recovery reclaims a lease, as a plain flag would. A late copy of such a call then revives a lease
    /// that has expired.
    /// See `docs/internals/design/recovery.md#reclaiming-a-lease`.
    AnyRecoveryReclaims = "any-recovery-reclaims",

    /// A stream gets several items whose leases keep expiring. One that crashes its consumer then makes the others dead.
    /// See `docs/internals/design/queues.md#items-that-crash-their-consumer`.
    SuspectsMeet = "suspects-meet",

    /// A daemon exits while it takes or returns a lease. The item then uses an attempt, and a lock waits for its TTL.
    /// See `docs/internals/design/queues.md#a-daemon-stops`.
    StopLeavesLeases = "stop-leaves-leases",

    /// A stopping daemon ends a stream right behind an item. A client that drops unread events loses that item.
    /// See `docs/internals/design/queues.md#a-daemon-stops`.
    StopCutsStream = "stop-cuts-stream",

    /// Daemons that compete for a register only pause at random, and keep outbidding each other. Liveness only.
    /// See `docs/internals/design/turns.md#taking-turns`.
    NoTurns = "no-turns",
    /// A join leaves out the flag "copied" if its sources have the same ballot, even as copies. After two joins, a
    /// read then returns a value that only one node has accepted.
    /// See `docs/internals/protocol.md#when-a-node-loses-its-data`.
    EqualBallotsSuffice = "equal-ballots-suffice",
    /// Reserve and margin of full nodes have no end. Locks and results then grow a server until it is killed.
    /// See `docs/internals/design/full-servers.md#the-reserve`.
    FullNodesUnbounded = "full-nodes-unbounded",
    /// Nodes that don't sync take new data, and a power cut loses acknowledged writes.
    /// See `docs/internals/design/durability.md#nodes-that-dont-sync`.
    UnsyncedNodesTakeData = "unsynced-nodes-take-data",
    /// A node that hides its settings passes for one that syncs each write.
    /// See `docs/internals/design/durability.md#nodes-that-dont-sync`.
    HiddenPolicyUnnoted = "hidden-policy-unnoted",
    /// A daemon that starts takes new data by the member list alone, although the settings have changed since.
    /// See `docs/internals/design/durability.md#nodes-that-dont-sync`.
    ServesBeforeLook = "serves-before-look",
    /// A server that a resize has added passes for one that syncs each write, until a daemon next reads its settings.
    /// See `docs/internals/design/durability.md#nodes-that-dont-sync`.
    NewServerPassesForSyncing = "new-server-passes-for-syncing",
    /// Adopted servers that sync each write pass for having the latest data.
    /// See `docs/internals/design/recovery.md#evidence`.
    AdoptedVouch = "adopted-vouch",

    /// A watch does not read again when its subscription has begun. It then misses a change until its next poll.
    /// Liveness only.
    /// See `docs/internals/design/hints.md#channels`.
    NoReadAfterSubscribing = "no-read-after-subscribing",

    /// A daemon that wins every race never learns that others wait, and starves them. Liveness only.
    /// See `docs/internals/design/turns.md#taking-turns`.
    RivalIsNotAsked = "rival-is-not-asked",

    /// Extensions wait for their turn like other changes, so leases of a busy lock may expire. Liveness only.
    /// See `docs/internals/design/turns.md#urgent-changes`.
    NoUrgentTurns = "no-urgent-turns",

    /// Quick daemons wait behind all slow ones, so their calls take seconds. Liveness only.
    /// See `docs/internals/design/turns.md#slow-daemons`.
    SlowDaemonsKeepPlaces = "slow-daemons-keep-places",

    /// An extension waits for the turn of a slow daemon even if its lease expires meanwhile. Liveness only.
    /// See `docs/internals/design/turns.md#slow-daemons`.
    ExtensionsNeverPress = "extensions-never-press",

    /// One slow turn follows the next, so nearly each call at a quick daemon waits for one. Liveness only.
    /// See `docs/internals/design/turns.md#slow-daemons`.
    NoGaps = "no-gaps",

    /// Daemons queue at the first node even if it is slow, which slows down every turn. Liveness only.
    /// See `docs/internals/design/turns.md#when-turns-fail`.
    TurnsAtSlowNode = "turns-at-slow-node",

    /// No daemon covers for the one that was woken. If that is frozen, its item waits for a poll. Liveness only.
    /// See `docs/internals/design/hints.md#the-idle-list`.
    NoDeputy = "no-deputy",

    /// A daemon without waiters keeps a wake-up to itself. Liveness only.
    /// See `docs/internals/design/hints.md#the-idle-list`.
    WakeUpsNotPassedOn = "wake-ups-not-passed-on",

    /// A full claim wakes no further daemon, so most items of a burst wait. Liveness only.
    /// See `docs/internals/design/hints.md#the-idle-list`.
    ClaimsWakeNoDaemon = "claims-wake-no-daemon",

    /// A daemon without waiters keeps the marks that it has not used. Their items wait for a second. Liveness only.
    /// See `docs/internals/design/queues.md#marks`.
    SpareMarksStay = "spare-marks-stay",

    /// The daemon that has delivered last gets all items until it is full. Liveness only.
    /// See `docs/internals/design/hints.md#the-order-of-the-list`.
    IdleListIgnoresLoad = "idle-list-ignores-load",

    /// A daemon that hears of no items still leases its own without a claim, and overtakes those of others.
    /// See `docs/internals/design/hints.md#daemons-that-keep-putting`.
    DeafDaemonsTakeShortcuts = "deaf-daemons-take-shortcuts",

    /// Daemons with long round trips claim the items that others are about to lease. Liveness only.
    /// See `docs/internals/design/queues.md#consumers-at-several-daemons`.
    GraceIgnoresRoundTrips = "grace-ignores-round-trips",

    /// All daemons that see a free permit lease an item for it. Liveness only.
    /// See `docs/internals/design/turns.md#fewer-leases-in-vain`.
    AllDaemonsClaim = "all-daemons-claim",

    /// A lock waiter's poll takes a turn, although it changes nothing. Liveness only.
    /// See `docs/internals/design/turns.md#rounds-that-are-left-out`.
    PollsPrepare = "polls-prepare",
    /// The timer of a wake-up fires although the attempt has been made, which costs a read. Liveness only.
    /// See `docs/internals/design/locks.md#offers`.
    HintWakesTwice = "hint-wakes-twice",
    /// A daemon with an offer tries its outdated warm promise first, which costs a round trip. Liveness only.
    /// See `docs/internals/design/locks.md#offers`.
    OfferIsReadFirst = "offer-is-read-first",
    /// A daemon with an offer defeats the next write of the releasing one. Liveness only.
    /// See `docs/internals/design/locks.md#offers`.
    NoHeadStart = "no-head-start",
    /// A daemon with an offer pauses after its first conflict. Liveness only.
    /// See `docs/internals/design/locks.md#offers`.
    OfferPauses = "offer-pauses",

    /// A daemon takes a turn to remove an entry that its grant has removed already. Liveness only.
    /// See `docs/internals/design/turns.md#rounds-that-are-left-out`.
    LeavesAfterGrant = "leaves-after-grant",

    /// Reading a limiter takes a turn to remove expired deliveries. Liveness only.
    /// See `docs/internals/design/turns.md#rounds-that-are-left-out`.
    LimiterPollWrites = "limiter-poll-writes",

    /// A lease is granted before the member list allows its length. A recovery then does not wait
    /// until it has expired.
    /// See `docs/internals/design/recovery.md#the-longest-lease`.
    LeaseBeforeRaise = "lease-before-raise",
    /// Longer leases are granted before a quorum has saved the new limit to disk. After a power
    /// cut, the recovery then does not wait until they have expired.
    /// See `docs/internals/design/durability.md#when-the-member-list-is-on-disk`.
    RaiseNotSaved = "raise-not-saved",
    /// A node that is rewriting its append-only file counts as having saved a longer limit. After a power cut, the
    /// recovery relies on its older one.
    /// See `docs/internals/design/durability.md#when-the-member-list-is-on-disk`.
    RewriteCountsAsSaved = "rewrite-counts-as-saved",
    /// A node whose clock has gone back counts as having synced within a second.
    /// See `docs/internals/design/durability.md#when-the-member-list-is-on-disk`.
    SetbackSyncs = "setback-syncs",
    /// A node with `no-appendfsync-on-rewrite yes` counts as one that syncs.
    /// See `docs/internals/design/durability.md#settings-of-the-servers`.
    SkippedSyncsIgnored = "skipped-syncs-ignored",
    /// Every server with I/O threads counts as syncing before it answers. A recovery then denies a loss.
    /// See `docs/internals/design/durability.md#settings-of-the-servers`.
    ThreadsIgnored = "threads-ignored",
    /// A recovery trusts the settings after the restart, although they were weaker before.
    /// See `docs/internals/design/recovery.md#settings-from-before-the-restart`.
    WeakDisksForgotten = "weak-disks-forgotten",
    /// A recovery takes the length of its wait from files that are known to lack writes.
    /// See `docs/internals/design/recovery.md#evidence`.
    ShortFilesTrusted = "short-files-trusted",
    /// The same for a copy of the files, which may be of any age.
    /// See `docs/internals/design/recovery.md#evidence`.
    CopiesVouch = "copies-vouch",
    /// The same for a replica that has taken its master's place, or a server that has loaded a snapshot.
    /// See `docs/internals/design/recovery.md#replicas-and-snapshots`.
    ReplicasVouch = "replicas-vouch",
    /// A recovery takes its wait from the files alone, although the daemon's settings allow longer leases.
    /// See `docs/internals/design/recovery.md#why-a-recovery-is-safe`.
    OwnLimitsIgnored = "own-limits-ignored",
    /// A daemon that has paused goes on with its recovery or founding on servers that have restarted since. The wait
    /// then counts from before the leases that the servers have lost.
    /// See `docs/internals/design/recovery.md#an-attempt-that-has-paused`.
    AttemptOutlastsRestart = "attempt-outlasts-restart",
    /// A recovery that loses nothing erases the report of an earlier loss.
    /// See `docs/internals/design/recovery.md#earlier-losses`.
    EarlierLossForgotten = "earlier-loss-forgotten",
    /// A daemon serves a lower level, and stores values that the other daemons misread.
    /// See `docs/internals/design/membership.md#the-level`.
    LowerLevelServed = "lower-level-served",
    /// A daemon raises the level while an outdated one runs, which then stops serving.
    /// See `docs/internals/design/membership.md#the-level`.
    RaiseIgnoresDaemons = "raise-ignores-daemons",
    /// A daemon raises the level of a list that it must not serve. The new list hides a rollback of the servers.
    /// See `docs/internals/design/membership.md#the-level`.
    AnyListRaised = "any-list-raised",
    /// A recovery keeps a lower level. Daemons that misread its absences can then serve.
    /// See `docs/internals/design/membership.md#the-level`.
    RecoveryKeepsLevel = "recovery-keeps-level",
    /// A daemon accepts a wait that is too short for the leases of its last list.
    /// See `docs/internals/design/recovery.md#a-daemon-that-knows-a-later-list`.
    WaitNotProlonged = "wait-not-prolonged",
    /// A daemon trusts servers that have lost the list in its note, and grants a held lock.
    /// See `docs/internals/design/recovery.md#a-daemon-that-knows-a-later-list`.
    NotedListForgotten = "noted-list-forgotten",
    /// An item gets a longer lease than `locks.ttl_max`, which outlasts the wait after a recovery.
    /// See `docs/internals/design/recovery.md#the-longest-lease`.
    ItemLeaseUnlimited = "item-lease-unlimited",
    /// A late copy of `RecoverCluster` begins the recovery of a later outage, without its missing nodes.
    /// See `docs/internals/design/calls.md#late-calls`.
    PlanOutlastsOutage = "plan-outlasts-outage",
    /// A late copy of `EndRecoveryWait` ends the wait of a later recovery.
    /// See `docs/internals/design/calls.md#late-calls`.
    AnyWaitEnded = "any-wait-ended",
    /// An operator's end of the wait removes the recovery's stamp. A paused daemon then uses promises that were lost.
    /// See `docs/internals/design/recovery.md#an-operators-recovery`.
    CutWaitDropsStamp = "cut-wait-drops-stamp",
    /// Garbage is removed while a node is out and not drained. A recovery then brings it back.
    /// See `docs/internals/design/membership.md#nodes-that-are-out`.
    ForgottenBeforeDrain = "forgotten-before-drain",
    /// A node that was put out is emptied for a join before its drain has ended. One more failure then loses writes.
    /// See `docs/internals/design/membership.md#nodes-that-are-out`.
    EmptiedBeforeDrain = "emptied-before-drain",
    /// The list that makes a drained node a member also ends its absence. A recovery from a member that has missed this
    /// list then leaves out what only that node and one other have.
    /// See `docs/internals/design/membership.md#nodes-that-are-out`.
    PromotedWhileAbsent = "promoted-while-absent",
    /// A recovery merges the old records of a drained node, so removed data is back.
    /// See `docs/internals/design/membership.md#nodes-that-are-out`.
    DrainedNodeMerged = "drained-node-merged",
    /// A recovery that starts over trusts a node that the first attempt has begun to empty.
    /// See `docs/internals/design/recovery.md#interrupted-attempts`.
    HalfFilledTrusted = "half-filled-trusted",
    /// An attempt's list lacks the ids that the attempt before it has given to the sources. The next one then trusts no
    /// node, and removed data is back.
    /// See `docs/internals/design/recovery.md#interrupted-attempts`.
    AttemptForgetsIds = "attempt-forgets-ids",
    /// An attempt's list does not say which nodes it has distrusted. Its merges make them look complete, so the next
    /// attempt has other sources.
    /// See `docs/internals/design/recovery.md#interrupted-attempts`.
    DistrustForgotten = "distrust-forgotten",
    /// If a node is missing, the next attempt distrusts the sources whose merge has ended, and removed data is back.
    /// See `docs/internals/design/recovery.md#interrupted-attempts`.
    MergedSourceDistrusted = "merged-source-distrusted",
    /// A recovery reports a loss, and needs an operator, because servers are rewriting their files.
    /// See `docs/internals/design/recovery.md#consent-to-a-loss`.
    RewriteHidesPolicy = "rewrite-hides-policy",
    /// The same because the power has failed again before the first report after a recovery.
    /// See `docs/internals/design/recovery.md#consent-to-a-loss`.
    ReportsNeeded = "reports-needed",
    /// With default settings, a recovery or a second founding serves old data, and no operator has agreed.
    /// See `docs/internals/design/recovery.md#consent-to-a-loss`.
    LossNeedsNoConsent = "loss-needs-no-consent",
    /// An attempt goes on without an operator although servers have lost their data since the daemon decided on it.
    /// See `docs/internals/design/recovery.md#consent-to-a-loss`.
    LossJudgedOnce = "loss-judged-once",
    /// A recovery that takes long reports more than the loss of a second, because the files have grown old meanwhile.
    /// See `docs/internals/design/recovery.md#interrupted-attempts`.
    FilesAgeInRecovery = "files-age-in-recovery",
    /// Many attempts push the earlier lists out of the history, so a daemon can't prove that its last one was lost.
    /// See `docs/internals/design/recovery.md#interrupted-attempts`.
    AttemptsFillHistory = "attempts-fill-history",
    /// The repeat of an adoption that had only empty servers left begins anew. It then makes another cluster id, and may
    /// take complete data for incomplete.
    /// See `docs/internals/design/identity.md#adoption`.
    AdoptedAgain = "adopted-again",
    /// An adoption may write empty servers first. If it is interrupted, they can recover without those that have data.
    /// See `docs/internals/design/identity.md#adoption`.
    AdoptedInOrder = "adopted-in-order",
    /// Attempts that fail quickly, one after another, keep all other daemons from recovering. Liveness only.
    /// See `docs/internals/design/recovery.md#one-attempt-at-a-time`.
    FailuresCountAsProgress = "failures-count-as-progress",
    /// A daemon with `cluster.bootstrap` that finishes another one's founding waits for leases, although it has just
    /// seen all nodes empty. Liveness only.
    /// See `docs/internals/design/identity.md#the-wait-after-a-founding`.
    CleanNodesUnnoted = "clean-nodes-unnoted",
    /// An attempt that fails changes the id of the operator's plan, so no other follows. Liveness only.
    /// See `docs/internals/design/recovery.md#an-operators-recovery`.
    AttemptOutdatesPlan = "attempt-outdates-plan",
    /// A daemon outbids another one's attempt before or after its merge. Liveness only.
    /// See `docs/internals/design/recovery.md#one-attempt-at-a-time`.
    AttemptsOutbid = "attempts-outbid",
    /// A daemon begins an attempt after its random pause, although another one has begun meanwhile. Liveness only.
    /// See `docs/internals/design/recovery.md#one-attempt-at-a-time`.
    NoSecondLook = "no-second-look",
    /// A put trusts the lower of two counts, which may be that of a stale node, and exceeds `max_items`.
    /// See `docs/internals/design/queues.md#claims`.
    LowerCountTaken = "lower-count-taken",
    /// The limit for running leases is lowered before the last long lease has expired. A recovery
    /// then does not wait for it.
    /// See `docs/internals/design/recovery.md#the-longest-lease`.
    LowersTooSoon = "lowers-too-soon",

    // Locks.

    /// Stamps are numbered, instead of named after the ballot of their attempt. A late message can
    /// then pass for a newer extension.
    /// See `docs/internals/protocol.md#expiry`.
    StampsWithoutBallot = "stamps-without-ballot",
    /// If the same owner acquires a lock again, the lease id stays the same. A late release of the
    /// first call then ends the new lease.
    /// See `docs/internals/design/locks.md#repeated-and-abandoned-acquires`.
    KeepsLeaseId = "keeps-lease-id",
    /// Abandoning an acquire also frees a lease that was granted to another call. That call then
    /// loses its lock.
    /// See `docs/internals/design/locks.md#repeated-and-abandoned-acquires`.
    AbandonIgnoresFirst = "abandon-ignores-first",
    /// A lease can be abandoned by its first call even after a later call of the same owner has
    /// taken it over. The later call then loses its lock.
    /// See `docs/internals/design/locks.md#repeated-and-abandoned-acquires`.
    FirstStays = "first-stays",
    /// A lease that the same owner has acquired again does not remember what it was before. If the
    /// second call is given up, the lock stays in the client's name, and a client that polls shuts
    /// others out. Liveness only.
    /// See `docs/internals/design/locks.md#repeated-and-abandoned-acquires`.
    GivenUpLeasesStay = "given-up-leases-stay",
    /// If the same owner acquires a lock again with a shorter TTL, the lease gets shorter. An
    /// answer for the longer lease may still be trusted.
    /// See `docs/internals/design/locks.md#repeated-and-abandoned-acquires`.
    TakenShorter = "taken-shorter",
    /// An extension with a shorter TTL shortens the lease of a lock or item. If it arrives after a longer
    /// one, a second client gets the lock early.
    /// See `docs/internals/design/calls.md#late-calls`.
    ExtendShortens = "extend-shortens",
    /// Only the latest lease id of an owner extends its lease. An acquire that arrives late then takes the
    /// lock from its own client.
    /// See `docs/internals/design/calls.md#late-calls`.
    FormerIdsInvalid = "former-ids-invalid",
    /// A late extension makes its lease id the one that a lease returns to. A late release with that id
    /// then frees the lock under its holder.
    /// See `docs/internals/design/calls.md#late-calls`.
    ExtendRevivesId = "extend-revives-id",
    /// A stream that releases on disconnect ends a lease that another call of its owner relies on. Two
    /// clients then hold the lock.
    /// See `docs/internals/design/calls.md#late-calls`.
    DisconnectEndsAll = "disconnect-ends-all",
    /// A release does not check the lease id. A late release then frees the lock of another holder.
    /// See `docs/internals/design/locks.md#lease-ids`.
    ReleaseByAnyone = "release-by-anyone",
    /// An extension does not check the lease id. A former holder then believes that it still holds
    /// the lock.
    /// See `docs/internals/design/locks.md#lease-ids`.
    ExtendByAnyone = "extend-by-anyone",
    /// All leases that one round grants have the same fencing token. Storage can then not tell
    /// their holders apart.
    /// See `docs/internals/protocol.md#a-change`.
    SecondTokenInRound = "second-token-in-round",
    /// A free lock goes to any client that asks. Waiters may then never get it.
    /// See `docs/internals/design/locks.md#the-wait-queue`.
    WaitQueueIgnored = "wait-queue-ignored",
    /// A lock can have any number of holders.
    /// See `docs/internals/design/locks.md#holders-and-the-limit`.
    LimitIgnored = "limit-ignored",
    /// A client with another limit can acquire a lock that is in use. It then gets in beside
    /// holders that rely on a lower limit.
    /// See `docs/internals/design/locks.md#holders-and-the-limit`.
    OtherLimitAccepted = "other-limit-accepted",
    /// A client shares a lock that another client has for itself alone.
    /// See `docs/internals/design/locks.md#holders-and-the-limit`.
    ReaderBesideWriter = "reader-beside-writer",
    /// Clients that share a lock pass waiters that want it for themselves alone. These may then
    /// never get it.
    /// See `docs/internals/design/locks.md#the-wait-queue`.
    ReadersPassWriters = "readers-pass-writers",
    /// Leases that share a stamp use the earliest one instead of the latest. They then expire too
    /// early.
    /// See `docs/internals/design/locks.md#many-holders`.
    EarliestStampShared = "earliest-stamp-shared",
    /// Others can have a lock before `min_hold` has passed.
    /// See `docs/internals/design/locks.md#reserved-slots`.
    MinHoldIgnored = "min-hold-ignored",
    /// `min_hold` counts from an attempt whose outcome was unknown, so it may be over when the client gets
    /// the lock.
    /// See `docs/internals/design/locks.md#reserved-slots`.
    MinHoldFromLostGrant = "min-hold-from-lost-grant",
    /// After one call of an owner has released the lock, abandoning another one ends its `min_hold`.
    /// See `docs/internals/design/locks.md#reserved-slots`.
    AbandonEndsMinHold = "abandon-ends-min-hold",
    /// If an owner acquires a lock after its lease has expired, `min_hold` counts from the old grant.
    /// See `docs/internals/design/locks.md#reserved-slots`.
    MinHoldFromExpiredLease = "min-hold-from-expired-lease",
    /// `min_hold` passes while a call for several locks waits for the last one.
    /// See `docs/internals/design/locks.md#reserved-slots`.
    MinHoldPassesInWait = "min-hold-passes-in-wait",
    /// A repeated forced release ends the `lost_delay` that the first one has begun.
    /// See `docs/internals/design/locks.md#reserved-slots`.
    ForceEndsLostDelay = "force-ends-lost-delay",
    /// Others can have a lost lock before `lost_delay` has passed.
    /// See `docs/internals/design/locks.md#reserved-slots`.
    LostDelayIgnored = "lost-delay-ignored",
    /// A call for several locks acquires them in the order of the request. Two such calls may then
    /// wait for each other for ever.
    /// See `docs/internals/design/locks.md#several-locks`.
    LocksInAnyOrder = "locks-in-any-order",
    /// A release starts an attempt for a waiter that has one under way. If the first attempt succeeds and
    /// that lease ends, the second grants the same lease id again.
    /// See `docs/internals/design/calls.md#late-calls`.
    SecondAttemptForWaiter = "second-attempt-for-waiter",
    /// A call that gets only some of its locks keeps them.
    /// See `docs/internals/design/locks.md#several-locks`.
    AcquiresSome = "acquires-some",
    /// A session remembers only the latest lease of each lock. Its heartbeats then let the other
    /// leases of a semaphore expire without a word, and their holders work on.
    /// See `docs/internals/design/locks.md#lease-ids`.
    OneLeaseOfEachLock = "one-lease-of-each-lock",
    /// Entries in the wait queue never expire. The waiters of a crashed daemon then block all
    /// others. Liveness only.
    /// See `docs/internals/design/locks.md#the-wait-queue`.
    EntriesNeverExpire = "entries-never-expire",
    /// Offers never expire. An offer to a crashed daemon then blocks the lock. Liveness only.
    /// See `docs/internals/design/locks.md#offers`.
    OffersNeverExpire = "offers-never-expire",
    /// Waiting calls do not check the lock themselves. After a lost notification they then wait
    /// until their deadline. Liveness only.
    /// See `docs/internals/design/locks.md#offers`.
    NeverPolls = "never-polls",
    /// A lock that was acquired for a disconnected client is not released. It then stays blocked
    /// until its lease expires. Liveness only.
    /// See `docs/internals/design/locks.md#repeated-and-abandoned-acquires`.
    NoAbandon = "no-abandon",
    /// The daemon extends leases of clients that do not answer. A client that hangs then blocks its
    /// lock for ever. Liveness only.
    /// See `docs/internals/design/calls.md#streams-and-pings`.
    ExtendsForTheSilent = "extends-for-the-silent",

    // Queues.

    /// An item from a node's index is leased without checking its agreed value. It may be leased or
    /// done already.
    /// See `docs/internals/design/queues.md#claims`.
    IndexTrusted = "index-trusted",
    /// An ack does not check the lease id. A consumer that lost its lease can then finish an item
    /// that another is working on.
    /// See `docs/internals/design/queues.md#leases-and-attempts`.
    AckByAnyone = "ack-by-anyone",
    /// Finished items are deleted at once. A repeated put then adds the item a second time.
    /// See `docs/internals/design/queues.md#puts`.
    DoneForgottenEarly = "done-forgotten-early",
    /// A lease that reached no consumer counts as an attempt. Items can then be dead without anyone
    /// having seen them. Liveness only.
    /// See `docs/internals/design/queues.md#leases-and-attempts`.
    LostClaimsCount = "lost-claims-count",
    /// A put with a known id replaces the item. A finished item is then delivered again.
    /// See `docs/internals/design/queues.md#puts`.
    PutsAgain = "puts-again",
    /// A new lease of an item keeps the fencing token of the previous one. Storage can then not
    /// tell the two consumers apart.
    /// See `docs/internals/design/queues.md#leases-and-attempts`.
    ItemTokenStays = "item-token-stays",
    /// An item that may expire is removed although its time is not over. It is then lost.
    /// See `docs/internals/design/queues.md#leases-and-attempts`.
    ExpiresAtOnce = "expires-at-once",
    /// An item is handed to a waiting consumer although earlier items may be ready. Items then
    /// arrive in the wrong order. Order only.
    /// See `docs/internals/design/queues.md#handoff`.
    HandsOffPastReady = "hands-off-past-ready",
    /// Nodes keep a daemon's marks on items that it does not need any more. Later items then
    /// overtake the marked ones. Order only.
    /// See `docs/internals/design/queues.md#marks`.
    MarksOutlastUse = "marks-outlast-use",
    /// After one yes and one conflict, a round waits for a third node that hangs, until it times out. Liveness only.
    /// See `docs/internals/protocol.md#a-change`.
    SplitVoteWaits = "split-vote-waits",
    /// A node deals although it hangs or is far away. Each claim then waits for it. Liveness only.
    /// See `docs/internals/design/queues.md#the-dealer`.
    SlowNodeDeals = "slow-node-deals",
    /// A daemon whose consumers wait asks only the dealer. An item that the dealer lacks then stays. Liveness only.
    /// See `docs/internals/design/queues.md#audits`.
    NoAudits = "no-audits",
    /// A `Reserve` that does not wait believes the dealer that the queue is empty.
    /// See `docs/internals/design/queues.md#audits`.
    DealerSaysEmpty = "dealer-says-empty",
    /// A `Reserve` whose deadline comes before the answers of a quorum says that the queue is empty.
    /// See `docs/internals/design/queues.md#audits`.
    DeadlineSaysEmpty = "deadline-says-empty",
    /// An audit does not look behind the items that the dealer has marked, and misses one that the dealer lacks.
    /// See `docs/internals/design/queues.md#audits`.
    MarksFillAudits = "marks-fill-audits",
    /// A node begins to deal with the marks that audits have left on it. They hide items for a second. Liveness only.
    /// See `docs/internals/design/queues.md#audits`.
    NewDealerKeepsMarks = "new-dealer-keeps-marks",
    /// An audit takes the items that the dealer has given to other daemons, and defeats their ballots. Liveness only.
    /// See `docs/internals/design/queues.md#audits`.
    AuditsIgnoreMarks = "audits-ignore-marks",
    /// The suggestions of an outdated node come first, and a daemon tries them one by one. Liveness only.
    /// See `docs/internals/design/queues.md#audits`.
    OutdatedNodeTrusted = "outdated-node-trusted",
    /// A node that misses an accept is not remembered if it answers after the quorum. It then lacks the value
    /// until anti-entropy. Liveness only.
    /// See `docs/internals/protocol.md#repair-and-anti-entropy`.
    LateMissesIgnored = "late-misses-ignored",
    /// A daemon leases items that it has put although others may come first. They then overtake an item
    /// that was given back. Order only.
    /// See `docs/internals/design/queues.md#own-items`.
    OwnItemsFirst = "own-items-first",
    /// A daemon goes on leasing the items that it has put when another item has come between them. Order
    /// only.
    /// See `docs/internals/design/queues.md#own-items`.
    OwnItemsKept = "own-items-kept",
    /// The items of one put are sent in the wrong order. Order only.
    /// See `docs/internals/design/queues.md#puts`.
    PutsScattered = "puts-scattered",

    // Growing and shrinking.
    /// A node leaves without a drain. Breaks: an acknowledged write is never lost.
    /// See `docs/internals/design/membership.md#the-drain`.
    RemovedUndrained = "removed-undrained",
    /// A drain compares accepted ballots, but no promises. Breaks: an acknowledged write is never lost.
    /// See `docs/internals/design/membership.md#the-drain`.
    DrainIgnoresPromises = "drain-ignores-promises",
    /// A node leaves while a value is only half-written. Breaks: an acknowledged write is never lost.
    /// See `docs/internals/design/membership.md#the-drain`.
    DrainWithoutAgreement = "drain-without-agreement",
    /// A drain leaves the floors as they are. Breaks: tokens only grow.
    /// See `docs/internals/design/membership.md#the-drain`.
    DrainIgnoresFloors = "drain-ignores-floors",
    /// A round counts by the size that the cluster had when it began. Breaks: an acknowledged write is
    /// never lost.
    /// See `docs/internals/protocol.md#reconfiguration`.
    RoundKeepsSize = "round-keeps-size",
    /// A new node is one of the N before it has its copy. One failure then stops a cluster of three.
    /// Liveness only.
    /// See `docs/internals/protocol.md#reconfiguration`.
    NewNodeCountedEarly = "new-node-counted-early",
    /// A resize replaces one that is under way, so that a node without a copy is one of the N. Liveness
    /// only.
    /// See `docs/internals/design/membership.md#one-resize-at-a-time`.
    ResizesOverlap = "resizes-overlap",

    // Export and import.
    /// An export reads the keys of one member. Breaks: it has every acknowledged write.
    /// See `docs/internals/design/backup.md#export`.
    ExportsFromOne = "exports-from-one",
    /// An ack during an export drops its item. The backup then lacks both the job and its successor.
    /// See `docs/internals/design/backup.md#jobs-that-move`.
    AcksIgnoreExports = "acks-ignore-exports",
    /// An export ignores an ack that was staged before it began. If that arrives late, the backup lacks the job.
    /// See `docs/internals/design/backup.md#jobs-that-move`.
    LateAcksEscapeExports = "late-acks-escape-exports",
    /// An export succeeds although its lease has expired. The backup may lack jobs.
    /// See `docs/internals/design/backup.md#jobs-that-move`.
    LapsedExportsPass = "lapsed-exports-pass",
    /// An import relies on the clock for new tokens. Breaks: tokens only grow.
    /// See `docs/internals/design/backup.md#import`.
    ImportIgnoresTokens = "import-ignores-tokens",

    // Effects, schedules, groups and limits.

    /// An effect needs no ticket. Breaks: each effect happens once.
    /// See `docs/internals/design/workflows.md#effects`.
    EffectsWithoutTicket = "effects-without-ticket",
    /// The effects of a failed ack are carried out. Breaks: a failed ack has no effects.
    /// See `docs/internals/design/workflows.md#effects`.
    EffectsWithoutCommit = "effects-without-commit",
    /// A plan is dropped while its ack may still succeed. Breaks: each effect happens once.
    /// See `docs/internals/design/workflows.md#effects`.
    OpenPlansDropped = "open-plans-dropped",
    /// Garbage collection removes tickets of plans that exist. Breaks: each effect happens once.
    /// See `docs/internals/design/workflows.md#effects`.
    LiveTicketsSwept = "live-tickets-swept",
    /// No daemon finishes what another one began. Breaks: each effect happens once.
    /// See `docs/internals/design/workflows.md#chores`.
    NoChores = "no-chores",
    /// Chores are done in the order of the nodes, so one team's schedules delay another's.
    /// See `docs/internals/design/workflows.md#chores`.
    ChoresInOneOrder = "chores-in-one-order",
    /// A schedule commits an occurrence that another daemon has put. Breaks: one item for each occurrence.
    /// See `docs/internals/design/workflows.md#schedules`.
    OccurrenceUnchecked = "occurrence-unchecked",
    /// A daemon's clock decides whether an occurrence is due. Breaks: no occurrence is early.
    /// See `docs/internals/design/workflows.md#schedules`.
    ScheduleByOwnClock = "schedule-by-own-clock",
    /// A schedule does not check its last item. Breaks: no overlap if it skips overlapping occurrences.
    /// See `docs/internals/design/workflows.md#overlapping-occurrences`.
    OverlapIgnored = "overlap-ignored",
    /// An item that is committed, but not in its queue yet, counts as finished. Breaks: the same.
    /// See `docs/internals/design/workflows.md#overlapping-occurrences`.
    PendingPutIgnored = "pending-put-ignored",
    /// The turn is passed on although another daemon has done so. Breaks: one item of a group at a time.
    /// See `docs/internals/design/groups.md#turns`.
    TurnUnchecked = "turn-unchecked",
    /// An item that was given back loses its turn. Breaks: order within a group.
    /// See `docs/internals/design/groups.md#turns`.
    TurnEndsAtNack = "turn-ends-at-nack",
    /// The next item does not wait for the effects of an ack. Breaks: order within a group.
    /// See `docs/internals/design/groups.md#turns`.
    TurnEndsBeforeEffects = "turn-ends-before-effects",
    /// The daemons' clocks order the items of a group. Breaks: order within a group.
    /// See `docs/internals/design/groups.md#turns`.
    OrderByClock = "order-by-clock",
    /// The next item of a group is taken from one scan of the indexes. Breaks: order within a group.
    /// See `docs/internals/design/groups.md#turns`.
    FirstScanTrusted = "first-scan-trusted",
    /// Accepts leave no reminders. A group then stands still after an interrupted call. Liveness only.
    /// See `docs/internals/design/groups.md#reminders`.
    NoReminders = "no-reminders",
    /// A put takes the turn that was given in advance, however late. Breaks: one item of a group at a time.
    /// See `docs/internals/design/groups.md#the-turn-in-advance`.
    LateTurnTaken = "late-turn-taken",
    /// A turn whose item is missing is passed on without a write to that item. Breaks: one item of a group
    /// at a time.
    /// See `docs/internals/design/groups.md#the-turn-in-advance`.
    TurnUnfenced = "turn-unfenced",
    /// A put takes the turn of an idle group although items are blocked. Breaks: the order of a group.
    /// See `docs/internals/design/groups.md#the-turn-in-advance`.
    TurnPastBlocked = "turn-past-blocked",
    /// An item gets the turn although the one before it in its call is still a draft. Breaks: the order of a
    /// call.
    /// See `docs/internals/design/groups.md#puts-of-several-items`.
    LinksIgnored = "links-ignored",
    /// Drafts are confirmed although an earlier item of their call was not stored. Breaks: the order of a
    /// call.
    /// See `docs/internals/design/groups.md#puts-of-several-items`.
    GapsConfirmed = "gaps-confirmed",
    /// A put whose draft was removed takes a done item from an earlier use of the id for its own. Breaks: no
    /// acknowledged item is lost.
    /// See `docs/internals/design/groups.md#puts-of-several-items`.
    EarlierItemConfirms = "earlier-item-confirms",
    /// A put draws one order, whatever its number of items. Breaks: the order of a group.
    /// See `docs/internals/design/groups.md#puts-of-several-items`.
    OrdersNotRaised = "orders-not-raised",
    /// A turn ends when an effect puts the id of its item again. Breaks: the next item sees all effects.
    /// See `docs/internals/design/groups.md#turns`.
    NewItemEndsTurn = "new-item-ends-turn",
    /// An item whose last lease has expired is ready until a consumer asks for it.
    /// See `docs/internals/design/queues.md#leases-and-attempts`.
    LastLeaseStaysReady = "last-lease-stays-ready",
    /// A purge or redrive of all items also changes those that came after it began.
    /// See `docs/internals/design/queues.md#purge-and-redrive`.
    LaterItemsEdited = "later-items-edited",
    /// A purge removes the first blocked items first. A consumer then gets items whose predecessors never ran.
    /// See `docs/internals/design/groups.md#removing-a-group`.
    GroupsPurgedFromFront = "groups-purged-from-front",
    /// A purge succeeds although an item has run without its predecessor.
    /// See `docs/internals/design/groups.md#removing-a-group`.
    GapsUnreported = "gaps-unreported",
    /// A pause, a deletion or a change of settings returns while other daemons have the old settings.
    /// See `docs/internals/design/queues.md#changes-of-settings`.
    SettingsUnawaited = "settings-unawaited",
    /// A slow lease is delivered by the settings from before it. A job then begins in a paused queue.
    /// See `docs/internals/design/queues.md#changes-of-settings`.
    OldSettingsDeliver = "old-settings-deliver",
    /// A slow put relies on the settings from before it. Its item is then in a queue that no list shows.
    /// See `docs/internals/design/queues.md#changes-of-settings`.
    SlowPutsHide = "slow-puts-hide",
    /// An item that gets the turn keeps the place of its put. Breaks: groups take turns.
    /// See `docs/internals/design/groups.md#turns`.
    TurnKeepsPlace = "turn-keeps-place",
    /// A redriven item does not wait for the turn. Breaks: one item of a group at a time.
    /// See `docs/internals/design/groups.md#turns`.
    RedriveKeepsTurn = "redrive-keeps-turn",
    /// Only the read before a claim checks the limits of a queue. Breaks: limits hold over all daemons.
    /// See `docs/internals/design/limits.md#permits`.
    LimitsUnchecked = "limits-unchecked",
    /// The slot of an expired lease is freed while the lease can be extended. Breaks: limits hold over all
    /// daemons.
    /// See `docs/internals/design/limits.md#permits`.
    ExpiredLeaseStays = "expired-lease-stays",
    /// The limiter of a queue does not count its shares. Breaks: limits hold over all daemons.
    /// See `docs/internals/design/limits.md#shares`.
    SharesUncounted = "shares-uncounted",
    /// A daemon delivers items under a share that has expired. Breaks: limits hold over all daemons.
    /// See `docs/internals/design/limits.md#when-a-share-shrinks-or-ends`.
    ExpiredShareUsed = "expired-share-used",
    /// A daemon uses its share after the limits have changed. Breaks: limits hold over all daemons.
    /// See `docs/internals/design/limits.md#when-a-share-shrinks-or-ends`.
    ShareOutlastsSettings = "share-outlasts-settings",
    /// A daemon ignores that the holder of a share knows of a lower limit. Breaks: limits hold over all daemons.
    /// See `docs/internals/design/limits.md#when-a-share-shrinks-or-ends`.
    HigherLimitUsed = "higher-limit-used",
    /// A share shrinks below what its holder uses. Breaks: limits hold over all daemons.
    /// See `docs/internals/design/limits.md#when-a-share-shrinks-or-ends`.
    ShareShrinksAtOnce = "share-shrinks-at-once",
    /// A closed share is removed while its items still count. Breaks: limits hold over all daemons.
    /// See `docs/internals/design/limits.md#when-a-share-shrinks-or-ends`.
    ClosedShareForgotten = "closed-share-forgotten",
    /// A share is trimmed although it was opened again. Breaks: limits hold over all daemons.
    /// See `docs/internals/design/limits.md#when-a-share-shrinks-or-ends`.
    TrimUnchecked = "trim-unchecked",

    // Keys.

    /// A read trusts the first answer. It may then miss an acknowledged write.
    /// See `docs/internals/protocol.md#reading`.
    ReadsFromOne = "reads-from-one",
    /// An expired value is reported as absent before its removal is committed. The next read may
    /// then return it again.
    /// See `docs/internals/design/keys.md#expiry-of-a-key`.
    AbsentUnagreed = "absent-unagreed",
    /// Request ids are ignored. A repeated request is then applied twice.
    /// See `docs/internals/design/keys.md#request-ids`.
    RequestIdIgnored = "request-id-ignored",
    /// A write with a lower fencing token than the key has seen is applied. A former lock holder
    /// can then overwrite the new holder's data.
    /// See `docs/internals/design/keys.md#fences`.
    FenceIgnored = "fence-ignored",
    /// A write with the same fencing token as the previous one is refused. A lock holder can then
    /// write only once. Liveness only.
    /// See `docs/internals/design/keys.md#fences`.
    FenceRefusesEqual = "fence-refuses-equal",
    /// Fencing tokens are deleted together with the value. A former lock holder can then write the
    /// key again.
    /// See `docs/internals/design/keys.md#fences`.
    FencesGoWithValue = "fences-go-with-value",
    /// A request that changed nothing is not remembered. Its repetition may then change something.
    /// See `docs/internals/design/keys.md#request-ids`.
    NoOpUnremembered = "no-op-unremembered",
    /// Request ids are remembered for ever. Deleted keys then take up memory for ever. Liveness
    /// only.
    /// See `docs/internals/design/keys.md#request-ids`.
    RequestsNeverExpire = "requests-never-expire",
    /// A watch only reads keys after a notification. If one gets lost, the watcher then misses the
    /// change. Liveness only.
    /// See `docs/internals/design/keys.md#watches`.
    WatchNeverScans = "watch-never-scans",
    /// A watch reports version zero for the removal of a key whose register was deleted. Versions
    /// then go backwards.
    /// See `docs/internals/design/keys.md#watches`.
    WatchForgetsVersions = "watch-forgets-versions",
    /// If the outcome of a request is unknown and its last repetition was not applied, the request
    /// is reported as not applied. An earlier attempt may have succeeded.
    /// See `docs/internals/protocol.md#the-retry-rule`.
    RepeatForgetsDoubt = "repeat-forgets-doubt",
    /// A daemon repeats a write whose id may have been pushed out of the list. It is applied twice.
    /// See `docs/internals/design/keys.md#the-daemons-own-repeat`.
    RepeatTrustsFullList = "repeat-trusts-full-list",
    /// The old version in the answer to a touch counts as proof that the list reaches back far enough.
    /// A write is applied twice.
    /// See `docs/internals/design/keys.md#the-daemons-own-repeat`.
    RepeatTrustsTouch = "repeat-trusts-touch",
    /// The list only has to reach back to the repeat, and not to the first accept. A write is applied
    /// twice.
    /// See `docs/internals/design/keys.md#the-daemons-own-repeat`.
    RepeatCountsFromNow = "repeat-counts-from-now",
    /// A repeat is refused without an accept. The first attempt can then surface from a single node.
    /// See `docs/internals/design/keys.md#the-daemons-own-repeat`.
    RepeatAnswersWithoutAccept = "repeat-answers-without-accept",
    /// A repeat on an absent key needs a floor below its first accept. After an old warm ballot, it
    /// never succeeds. Liveness only.
    /// See `docs/internals/design/keys.md#the-daemons-own-repeat`.
    RepeatNeedsLowFloor = "repeat-needs-low-floor",
    /// A write to a key always uses an old warm ballot. One slow node then makes it unknown, without
    /// any contention.
    /// See `docs/internals/design/keys.md#the-daemons-own-repeat`.
    KeyWriteStartsOld = "key-write-starts-old",
    /// A request replaces all entries of its caller. A list that has overflowed then looks short, and a
    /// daemon's own repeat is applied twice.
    /// See `docs/internals/design/keys.md#numbered-ids`.
    RequestsShrink = "requests-shrink",
    /// The mark is the latest number that was pushed out, and not the highest. A repeat is applied
    /// twice.
    /// See `docs/internals/design/keys.md#numbered-ids`.
    MarkFalls = "mark-falls",
    /// A repeat whose number equals the mark is applied, for the second time.
    /// See `docs/internals/design/keys.md#numbered-ids`.
    MarkAdmitsEqual = "mark-admits-equal",
    /// A late original is applied after its repeat.
    /// See `docs/internals/design/keys.md#numbered-ids`.
    PinsIgnored = "pins-ignored",
    /// A key pushes out young plain ids that the archive lacks. Their repeats are applied again.
    /// See `docs/internals/design/keys.md#plain-ids`.
    PlainIdsUnarchived = "plain-ids-unarchived",
    /// One look into the archive counts for ever. Another copy of the request may have passed through the list since.
    /// See `docs/internals/design/keys.md#plain-ids`.
    LookupsNeverExpire = "lookups-never-expire",
    /// A key takes any token of a lock that it does not remember. A late holder then writes.
    /// See `docs/internals/design/keys.md#forgotten-fences`.
    ForgottenFencesPass = "forgotten-fences-pass",
    /// A lock's confirmation counts for ever. The fence of its next holder may have passed through the list since.
    /// See `docs/internals/design/keys.md#forgotten-fences`.
    ConfirmationsNeverExpire = "confirmations-never-expire",
    /// A write leaves the bookmarks of its id and lock. A late copy, or a late holder, then writes.
    /// See `docs/internals/design/keys.md#bookmarks`.
    BookmarksOutlastWrites = "bookmarks-outlast-writes",
    /// A repeat goes on although there is no room for its pin. Its late original is applied, too.
    /// See `docs/internals/design/keys.md#numbered-ids`.
    FullPinsAdmit = "full-pins-admit",
    /// A late copy is applied again after a later call of its caller has replaced its entry.
    /// See `docs/internals/design/keys.md#numbered-ids`.
    CallerOrderIgnored = "caller-order-ignored",
    /// Fence and precondition come first, and a refused repeat pins nothing. A call is both refused and
    /// applied.
    /// See `docs/internals/design/keys.md#numbered-ids`.
    RefusalBeforeAdmission = "refusal-before-admission",
    /// Marks and pins stay for ever, and make all later repeats unknown.
    /// See `docs/internals/design/keys.md#numbered-ids`.
    GenerationsNeverExpire = "generations-never-expire",
    /// The open generation expires with the closed one. A recent request is applied twice.
    /// See `docs/internals/design/keys.md#numbered-ids`.
    GenerationsExpireTogether = "generations-expire-together",
    /// Versions are counted instead of taken from ballots. After a key was deleted, its versions
    /// then start again.
    /// See `docs/internals/design/keys.md#versions`.
    VersionsCounted = "versions-counted",
    /// The warm path never checks whether something has expired. In a key that is written often,
    /// values and requests then never expire.
    /// See `docs/internals/protocol.md#the-warm-path`.
    WarmNeverExpires = "warm-never-expires",
}

impl Mutant {
    /// Finds a mutant by its name.
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|mutant| mutant.name() == name)
    }
}

impl std::fmt::Display for Mutant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// One of the two Lua scripts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptKind {
    /// The script that runs batches of operations.
    Batch,
    /// The script of the handshake.
    Hello,
}

#[cfg(any(test, debug_assertions))]
pub use switched::{MutantGuard, is_on, lua, switch_on};

/// Whether the rule is missing. Always false in this build.
#[cfg(not(any(test, debug_assertions)))]
pub const fn is_on(_: Mutant) -> bool {
    false
}

/// Applies the mutants that are on to a script. There are none in this build.
#[cfg(not(any(test, debug_assertions)))]
pub fn lua(_: ScriptKind, text: String) -> String {
    text
}

#[cfg(any(test, debug_assertions))]
mod switched {
    use std::cell::Cell;
    use std::marker::PhantomData;

    use crate::runtime::mutant::{Mutant, ScriptKind};

    thread_local! {
        /// Which mutants are on, in the order of the enum.
        static ON: [Cell<bool>; Mutant::ALL.len()] =
            const { [const { Cell::new(false) }; Mutant::ALL.len()] };
    }

    /// Whether the rule is missing on this thread.
    pub fn is_on(mutant: Mutant) -> bool {
        ON.with(|on| on[mutant as usize].get())
    }

    /// Removes a rule on this thread until the guard is dropped.
    #[must_use = "dropping the guard restores the rule"]
    pub fn switch_on(mutant: Mutant) -> MutantGuard {
        let was_on = ON.with(|on| on[mutant as usize].replace(true));
        MutantGuard { added: (!was_on).then_some(mutant), _here: PhantomData }
    }

    /// Restores the rule when it is dropped.
    #[derive(Debug)]
    pub struct MutantGuard {
        /// `None` if the rule was already missing.
        added: Option<Mutant>,
        /// Keeps the guard on its thread.
        _here: PhantomData<*const ()>,
    }

    impl Drop for MutantGuard {
        fn drop(&mut self) {
            if let Some(mutant) = self.added {
                ON.with(|on| on[mutant as usize].set(false));
            }
        }
    }

    /// Applies the mutants that are on to a script, by replacing a part of its text.
    ///
    /// # Panics
    /// If the part to replace is not there exactly once. Then the script has changed, and the
    /// mutant must follow.
    pub fn lua(script: ScriptKind, mut text: String) -> String {
        for mutant in Mutant::ALL.iter().filter(|mutant| is_on(**mutant)) {
            let Some((of, old, new)) = mutant.replacement().filter(|(of, ..)| *of == script) else {
                continue;
            };
            assert_eq!(text.matches(old).count(), 1, "{mutant}: {old:?} in the script {of:?}");
            text = text.replacen(old, new, 1);
        }
        text
    }

    impl Mutant {
        /// For mutants of a Lua script: which script, the text to replace, and the new text.
        pub(super) fn replacement(self) -> Option<(ScriptKind, &'static str, &'static str)> {
            use ScriptKind::{Batch, Hello};
            Some(match self {
                Mutant::AcceptIgnoresPromise => {
                    (Batch, "if sub(raw, 1, 16) ~= ballot and below(ballot, raw, 16) then", "if false then")
                }
                Mutant::AcceptRaisesNoPromise => (
                    Batch,
                    "return ACCEPTED, record .. times",
                    "return ACCEPTED, sub(raw or ZERO, 1, 16) .. sub(record, BALLOT) .. times",
                ),
                Mutant::StampsFromTheFuture => (Batch, "return after_jump(since) or now", "return since"),
                Mutant::SetbacksUncounted => {
                    (Batch, "is_on_line and lowest_time - now_us - setback or 0", "0")
                }
                Mutant::NewcomersVouch => (
                    Batch,
                    "local is_on_line =",
                    "if seen_line ~= line then seen_line = nil end local is_on_line =",
                ),
                Mutant::DoubtedCheckpointsShared => (Batch, "seen_doubt ~= old_doubt", "false"),
                Mutant::DoneCollectedByWallClock => (Batch, " or is_remembered(record)", ""),
                Mutant::CheckpointsUnshared => (Batch, "if checkpoints then", "if false then"),
                Mutant::CheckpointsReplaced => (Batch, "with_stored(stored[4])", "checkpoints"),
                Mutant::ClaimsByWallClock => (Batch, "and score_measured(raw, state)", "and score_now(raw)"),
                Mutant::JumpsByReports => (Batch, "if fell_from > reported + STEP_MAX then", "if false then"),
                Mutant::SlowDaemonsKeepPlaces => (Batch, "local SLOWER = 4", "local SLOWER = math.huge"),
                Mutant::NoGaps => (Batch, "if most == 0 and ended", "if false and ended"),
                Mutant::GateOpen => (Batch, " or daemons_list ~= nodes_list", ""),
                Mutant::ServesWithoutIncarnation => (Batch, "if id == '' then", "if false then"),
                Mutant::PrepareByBallot => {
                    (Batch, "if below(raw, ballot, 8) then", "if below(raw, ballot, 16) then")
                }
                Mutant::FloorIgnored => (Batch, "return not below(floor, ballot, 8)", "return false"),
                Mutant::FoundUnchecked => (
                    Batch,
                    "if own_list ~= founding or sub(list, 1, 16) ~= founding or incarnation ~= '' or",
                    "if",
                ),
                Mutant::RestartUnnoticed => (Hello, "and node[NODE_RUN] ~= run then", "and false then"),
                Mutant::CopiesUnnoticed => (Batch, " or not has_kept then", " then"),
                Mutant::GoesBackUnnoticed => (Batch, "if expected and", "if false and"),
                Mutant::SavedCountLags => {
                    (Batch, "'MSET', WRITES_KEY, writes + 1,", "'INCR', WRITES_KEY) redis.call('MSET',")
                }
                Mutant::UnsavedUncounted => {
                    (Batch, "is_counted = wrote and", "is_counted = wrote and is_saved and")
                }
                Mutant::RecoveryCounts => (Batch, "wrote and incarnation ~= ''", "wrote"),
                Mutant::EvictionUnnoticed => (Batch, "if loss and (incarnation", "if false and (incarnation"),
                Mutant::BriefEvictionExcused => {
                    (Batch, "was[STATS_CHANGES] <= changes_max", "was[STATS_CHANGES] <= 9")
                }
                Mutant::ResetExcused => (Batch, "loss = LOSS_RESET", ""),
                Mutant::EarlierStatisticsTrusted => (Batch, "\nstats = own_stats", ""),
                Mutant::AnyEvictionCounts => (Batch, " and not is_harmless", ""),
                Mutant::PromiseUnchecked => (Batch, " or promise < head_of(record, BALLOT)", ""),
                Mutant::OtherListsTaken => {
                    (Batch, "if key == MEMBERS and code >= ACCEPT and cluster_id ~= '' and", "if false and")
                }
                Mutant::StampsInheritTime => (
                    Batch,
                    "ONE_NEW_STAMP and argument .. now",
                    "ONE_NEW_STAMP and argument .. (raw and byte(raw, STAMPS + 1) > 0 and sub(raw, -8) or now)",
                ),
                Mutant::StampsRestart => {
                    (Batch, "times[i] = time_now(sub(was, since, since + TIME_LENGTH - 1))", "times[i] = now")
                }
                Mutant::SoftPreparePromises => (
                    Batch,
                    "return { HELD, record_now(raw) }",
                    "return { PROMISED, ballot .. sub(raw, BALLOT), floor }",
                ),
                Mutant::KeepsOldData => (Batch, "= WIPING, '0', ''", "= MERGING, '0', ''"),
                Mutant::BegunTwice => (Batch, " or node[NODE_BEGUN] == id then", " then"),
                Mutant::BegunUnderAnyList => (Batch, "if own_list ~= vid or", "if"),
                Mutant::MergeAfterEnd => {
                    (Batch, "return incarnation ~= id or phase == SERVING or", "return incarnation ~= id or")
                }
                Mutant::MergeForgetsFloor => (Batch, "raise_floor(their_floor)", ""),
                Mutant::MergeForgetsPromise => {
                    (Batch, "if own and below(promise, own, 16) then", "if own then")
                }
                Mutant::MergeUnmarked => (Batch, "string.char(state + COPIED)", "string.char(state)"),
                Mutant::MergeKeepsTimes => (
                    Batch,
                    "sub(theirs, GUARD, #theirs - TIME_LENGTH * count) .. times_of(theirs, own)",
                    "sub(theirs, GUARD)",
                ),
                Mutant::ServesWhileJoining => (Batch, "if join_phase ~= SERVING then", "if false then"),
                Mutant::ForgetsWithoutFloor => (Batch, "raise_floor(highest)", ""),
                Mutant::ForgetsGuarded => (Batch, " and not is_kept(record) then", " then"),
                Mutant::OwnGarbageNeverDue => (
                    Batch,
                    "return math.max(guard / 1000, FORGET_LAG) + LEFT_TO_WRITER, false, true",
                    "return nil",
                ),
                Mutant::OwnGarbageDueEarly => (Batch, "if notes_garbage and (", "if false and ("),
                Mutant::ForgetsChanged => (
                    Batch,
                    "if is_same and key ~= MEMBERS and not below(token, record, 8) and not is_gone[key] and not is_kept(record)",
                    "if record and key ~= MEMBERS and not is_gone[key]",
                ),
                _ => return None,
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::{DaemonIdentity, embedded, script, wire};
    use crate::types::ids::{NodeIndex, ProposerId};
    use crate::types::token::Ballot;

    #[test]
    fn mutants_have_unique_names() {
        for mutant in Mutant::ALL {
            assert_eq!(Mutant::by_name(mutant.name()), Some(*mutant));
            assert!(mutant.name().bytes().all(|b| b.is_ascii_lowercase() || b == b'-'), "{mutant}");
        }
        assert_eq!(Mutant::by_name("none-of-them"), None);
    }

    #[test]
    fn switches_last_until_dropped_on_one_thread() {
        let (one, other) = (Mutant::GateOpen, Mutant::FloorIgnored);
        let outer = switch_on(one);
        {
            let _again = switch_on(one);
            let _other = switch_on(other);
            assert!(is_on(one) && is_on(other));
            assert!(!std::thread::spawn(move || is_on(one)).join().unwrap());
        }
        assert!(is_on(one) && !is_on(other), "the outer guard is still there");
        drop(outer);
        assert!(!is_on(one));
    }

    #[test]
    fn mutated_scripts_still_run() {
        let identity = DaemonIdentity {
            cluster: "blue".into(),
            nodes: 3,
            daemon: ProposerId(1),
            known: Default::default(),
        };
        let texts = || (script::batch(&identity, NodeIndex(0)), script::hello(&identity, NodeIndex(0)));
        let plain = texts();
        let empty = wire::encode(Ballot::ZERO, [].into_iter());
        for mutant in Mutant::ALL.iter().filter(|mutant| mutant.replacement().is_some()) {
            let _on = switch_on(*mutant);
            let mutated = texts();
            assert_ne!(plain, mutated, "{mutant}");
            for text in [mutated.0, mutated.1] {
                // The handshake ignores the batch.
                assert!(embedded::eval(&text, &empty.keys, &empty.args).is_ok(), "{mutant}");
            }
        }
        assert_eq!(plain, texts(), "all are back");
    }
}
