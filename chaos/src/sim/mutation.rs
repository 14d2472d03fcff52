//! Bugs that can be put back, one at a time, to prove that the checkers find them. Each is a rule of the protocol that
//! looks superfluous.

crate::bugs! {
    /// Expired allowances free their room before the time that has passed is credited.
    ExpiryBeforeRefill = "expiry-before-refill",
    /// Reports free their room before the time that has passed is credited.
    ReportsBeforeRefill = "reports-before-refill",
    /// A new leader assumes that no leases were granted before it.
    NoNewLeaderRule = "no-new-leader-rule",
    /// The leader books a grant when it answers, after `read_index` was taken.
    GrantBookedAfterReadIndex = "grant-booked-after-read-index",
    /// A removed member is forgotten with its removal.
    RemovedForgottenAtOnce = "removed-forgotten-at-once",
    /// A request takes its View before it looks at the lease.
    ViewBeforeLease = "view-before-lease",
    /// A node reports a state as enforced when it is applied, before workers see it.
    AppliedBeforePublished = "applied-before-published",
    /// An allowance is spent whatever the clock says.
    SpendAfterExpiry = "spend-after-expiry",
    /// A request spends what arrived after it had read the clock.
    SpendWhatCameLater = "spend-what-came-later",
    /// A lease counts from when its answer arrived.
    LeaseFromReply = "lease-from-reply",
    /// An allowance counts from when its answer arrived.
    AllowanceFromReply = "allowance-from-reply",
    /// Requests read a clock that another thread refreshes.
    CachedClock = "cached-clock",
    /// A new leader puts the cluster's time forward.
    TickJumpsForward = "tick-jumps-forward",
    /// Cluster time runs at the speed of the leader's clock.
    TickUnscaled = "tick-unscaled",
    /// Reports say what was spent since the last one.
    DeltaReports = "delta-reports",
    /// A node takes any answer for the one that it waits for.
    DuplicateAnswerAccepted = "duplicate-answer-accepted",
    /// A restarted node goes on with the allowances it had.
    AllowanceReusedAfterRestart = "allowance-reused-after-restart",
    /// A leader grants a lease without asking a majority whether it still leads.
    NoQuorumRound = "no-quorum-round",
    /// A leader grants a lease before an entry of its own term is committed.
    AuthorityBeforeOwnTerm = "authority-before-own-term",
    /// The leader waits for a lease exactly as long as it lasts.
    NoLeaseMargin = "no-lease-margin",
    /// What an allowance of one window did not spend goes into the next.
    QuotaReturnsIntoNextWindow = "quota-returns-into-next-window",
    /// A bucket refills at the limit's whole rate beside its shares.
    BucketKeepsShareRate = "bucket-keeps-share-rate",
    /// A bucket refills to the limit's whole burst beside its shares.
    BucketKeepsShareRoom = "bucket-keeps-share-room",
    /// A share is granted for which the bucket has no room.
    ShareBeyondRoom = "share-beyond-room",
    /// The close of a share that is gone returns tokens.
    UnknownCloseReturns = "unknown-close-returns",
    /// An old request may say that its node holds no share.
    OldRequestDisowns = "old-request-disowns",
    /// The table of sessions alone decides who may say that a node holds no share.
    SessionDecides = "session-decides",
    /// Any process of a node may say that the node holds no share.
    AnyProcessDisowns = "any-process-disowns",
    /// A new process of a node ends the shares of the one before it at once.
    NewProcessEndsShares = "new-process-ends-shares",
    /// A share of a quota lasts to the end of the window by the clock of who holds it.
    ShareToWindowEnd = "share-to-window-end",
    /// A share that its node never received stays recorded.
    NeverDisowned = "never-disowned",
    /// The leader grants leases to a node whose tenancy it is about to end.
    LeaseWhileEnding = "lease-while-ending",
    /// The end of a tenancy that was looked at in one term is written in a later one.
    EndInAnotherTerm = "end-in-another-term",
    /// An entry is stamped before the reports in it have arrived.
    StampedBeforeReports = "stamped-before-reports",
    /// The leader remembers leases by node, not by process.
    LeasesByNode = "leases-by-node",
    /// Shares are never recalled.
    NoRecalls = "no-recalls",
    /// A share is spent without a lease.
    ShareWithoutLease = "share-without-lease",
    /// A share is taken before the lease is looked at.
    ShareBeforeLease = "share-before-lease",
    /// A lease comes into force before the state that it asks for is enforced.
    LeaseWithoutIndex = "lease-without-index",
    /// A node keeps its shares when its tenancy has ended.
    ShareOutlivesTenancy = "share-outlives-tenancy",
    /// A node drops its shares after the lease that waited for that has come into force.
    ShareDroppedAfterLease = "share-dropped-after-lease",
    /// A share refills from when it was asked for.
    ShareRefillsFromSending = "share-refills-from-sending",
    /// A share refills at the speed of its node's clock.
    ShareRefillsUnscaled = "share-refills-unscaled",
    /// What is left of a share is reported before it is closed.
    ReportedBeforeClosed = "reported-before-closed",
    /// Tokens of a request that another limit refuses are returned to a share by subtracting.
    UndoneBySubtracting = "undone-by-subtracting",
    /// A node keeps a share by a rule that has changed.
    KeepsOldRule = "keeps-old-rule",
    /// A node takes a share by a rule that has changed.
    TakesOldRule = "takes-old-rule",
    /// A node says that it does not hold a recalled share while a request is under way that brings it.
    DisownsTooEarly = "disowns-too-early",
    /// A call returns twice what it did not use.
    SettledTwice = "settled-twice",
    /// A call whose allowance has ended returns what it did not use to another.
    ReturnedAfterItsEnd = "returned-after-its-end",
    /// A restarted node closes the allowances that it had as if no call had reserved anything of them.
    ReservationForgottenAtRestart = "reservation-forgotten-at-restart",
    /// What a call costs beyond its reservation is not owed.
    DebtDropped = "debt-dropped",
    /// A node says that it holds no share while it holds one.
    AsksWhileHolding = "asks-while-holding",
}
