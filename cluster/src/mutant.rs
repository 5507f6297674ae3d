//! Deliberate bugs, one for each safety rule of synchronous replication and of standby clusters.
//! The simulations turn them on to show that they would notice. Outside this crate's unit tests
//! they are compiled out.

/// A way to break a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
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
    IgnoredRecreation,
    ResumePartialGroup,
    AnySealResumes,
    CopyWhileDraining,
}

#[cfg(test)]
thread_local! {
    pub(crate) static ACTIVE: std::cell::Cell<Option<Mutant>> = Default::default();
}

impl Mutant {
    #[cfg(test)]
    pub(crate) fn is_on(self) -> bool {
        ACTIVE.get() == Some(self)
    }

    #[cfg(not(test))]
    #[inline(always)]
    pub(crate) const fn is_on(self) -> bool {
        false
    }
}
