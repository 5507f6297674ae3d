//! Deliberate bugs, one for each rule of replication, failure handling and standby clusters. Tests
//! turn them on to show that they would notice. Release builds leave them out.

/// A way to break a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each is explained by the rule that it breaks")]
pub enum Mutant {
    AckBeforeSync,
    PromoteLearner,
    CommitBelowMinIsr,
    WaitWithoutEpoch,
    NoIndexRule,
    NoInSyncLease,
    NoWaitAfterFailover,
    HandoverBeforeCommit,
    NoCatchUpAcrossEpochs,
    PendingIgnoredForCommits,
    PendingIgnoredForLease,
    PendingForgotten,
    ExpandWhileLagging,
    NoIncarnationCheck,
    ShrinkWhenProposed,
    AnyRestoredDataCounts,
    MarkerRevived,
    LostMemberBlocksItsNode,
    RecreateLostGroup,
    SwitchKeepsProposals,
    DiscardWhileInSync,
    DiscardWhileExpanding,
    ReassignWhileApplying,
    AckWhileApplying,
    ActivateBeforeYield,
    IgnoredHistory,
    IgnoredRollback,
    UnknownHistoryIsCopied,
    DivergenceIsForgotten,
    IgnoredLogId,
    IgnoredPreviousLogId,
    SkippedEpochKeepsLogId,
    FailoverRenewsLogId,
    SealDropsLogIds,
    IgnoredWriteTime,
    RestartKeepsContinuity,
    UnreplicatedCopy,
    FenceOnlyByPolling,
    GuardIgnoresDetached,
    LossCheckedOnlyAtStart,
    ResumePartialGroup,
    AnySealResumes,
    ResumeAtUnreplicatedSeal,
    CopyWhileDraining,
    NoExtraMemoryForStandby,
    NoOverdraftForStandby,
    FullStandbyIsNotCopied,
    NoRecordsForSuccessor,
    NoAsyncCatchUp,
    PlacementIgnoresLinks,
    AnyReplyProvesLink,
    MinorityRemovesReplicas,
    CutOffPrimaryStays,
    NoRelayedHandover,
    ReadyWithBrokenLink,
    LeaderIsNeverChallenged,
    LeaselessIsGone,
    CaughtUpIsIgnored,
    BusyReplicaBlocksSync,
    LatePositionIsIgnored,
    SilentReplicaBlocksFailover,
    DrainDropsNeededCopy,
    UnheardVotersRefuse,
    WithdrawnSuspectsSilent,
    LeaselessRemovesReplicas,
    PartitionedRemovesReplicas,
    FailedLogRemovesReplicas,
    FailingPrimaryStays,
    SidelinedPrimaryWaits,
    RepairsComeFirst,
    ShorterLogSucceeds,
    FaultyReplicaSucceeds,
    CutOffPrimaryAwaitsSoundReplica,
    FaultyVotersAllowTakeover,
    TakeoverIgnoresLearners,
    FaultyLeaderStays,
    OnlyBestVoterChallenges,
    StalledPrimaryKeepsReplicas,
    OutdatedRemovalIsProposed,
    EachAttemptIsAFault,
    OnlyWithdrawalsBackOff,
    AbsenceRepairsLink,
}

thread_local! {
    /// The mutant that is on in this thread.
    pub static ACTIVE: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

impl Mutant {
    /// Whether a test has turned this bug on.
    #[inline(always)]
    pub fn is_on(self) -> bool {
        cfg!(any(test, debug_assertions)) && ACTIVE.get() == Some(self)
    }
}
