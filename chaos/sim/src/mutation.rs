//! Bugs that can be injected, one at a time, to prove that the checkers find them. Each removes a protocol rule that
//! looks unnecessary.

crate::bugs! {
    /// Expired allowances free their capacity before the elapsed time is credited.
    ExpiryBeforeRefill = "expiry-before-refill",
    /// Reports free their capacity before the elapsed time is credited.
    ReportsBeforeRefill = "reports-before-refill",
    /// A new leader assumes that no leases were granted before it.
    NoNewLeaderRule = "no-new-leader-rule",
    /// The leader records a grant when it replies, after `read_index` was taken.
    GrantBookedAfterReadIndex = "grant-booked-after-read-index",
    /// A removed member is forgotten immediately.
    RemovedForgottenAtOnce = "removed-forgotten-at-once",
    /// A request takes its View before it checks the lease.
    ViewBeforeLease = "view-before-lease",
    /// A node reports a state as enforced when it is applied, before workers see it.
    AppliedBeforePublished = "applied-before-published",
    /// An allowance is spent after its expiry.
    SpendAfterExpiry = "spend-after-expiry",
    /// A request spends tokens that arrived after it read the clock.
    SpendWhatCameLater = "spend-what-came-later",
    /// A lease is measured from the arrival of the reply.
    LeaseFromReply = "lease-from-reply",
    /// An allowance is measured from the arrival of the reply.
    AllowanceFromReply = "allowance-from-reply",
    /// Requests read a clock that another thread refreshes.
    CachedClock = "cached-clock",
    /// A new leader moves cluster time forward.
    TickJumpsForward = "tick-jumps-forward",
    /// Cluster time runs at the speed of the leader's clock.
    TickUnscaled = "tick-unscaled",
    /// Reports carry deltas instead of cumulative totals.
    DeltaReports = "delta-reports",
    /// A node accepts any reply as the one that it is waiting for.
    DuplicateAnswerAccepted = "duplicate-answer-accepted",
    /// A restarted node keeps using its old allowances.
    AllowanceReusedAfterRestart = "allowance-reused-after-restart",
    /// A leader grants a lease without asking a majority whether it still leads.
    NoQuorumRound = "no-quorum-round",
    /// A leader grants a lease before an entry of its own term is committed.
    AuthorityBeforeOwnTerm = "authority-before-own-term",
    /// The leader waits out a lease with no drift margin.
    NoLeaseMargin = "no-lease-margin",
    /// An allowance's unspent quota is returned into the next window.
    QuotaReturnsIntoNextWindow = "quota-returns-into-next-window",
    /// A bucket refills at the limit's full rate in addition to its shares.
    BucketKeepsShareRate = "bucket-keeps-share-rate",
    /// A bucket refills to the limit's full burst in addition to its shares.
    BucketKeepsShareRoom = "bucket-keeps-share-room",
    /// A share is granted although the bucket has no capacity for it.
    ShareBeyondRoom = "share-beyond-room",
    /// Closing a share that no longer exists returns tokens.
    UnknownCloseReturns = "unknown-close-returns",
    /// An old request may declare that its node holds no share.
    OldRequestDisowns = "old-request-disowns",
    /// The session table alone decides which request may declare that a node holds no share.
    SessionDecides = "session-decides",
    /// Any process of a node may declare that the node holds no share.
    AnyProcessDisowns = "any-process-disowns",
    /// A node's new process immediately ends its predecessor's shares.
    NewProcessEndsShares = "new-process-ends-shares",
    /// A quota share lasts until the end of the window on its holder's clock.
    ShareToWindowEnd = "share-to-window-end",
    /// A share that its node never received stays recorded.
    NeverDisowned = "never-disowned",
    /// The leader grants leases to a node whose tenancy it is about to end.
    LeaseWhileEnding = "lease-while-ending",
    /// The end of a tenancy is decided in one term and written in a later one.
    EndInAnotherTerm = "end-in-another-term",
    /// An entry is stamped before the reports in it have arrived.
    StampedBeforeReports = "stamped-before-reports",
    /// The leader remembers leases by node, not by process.
    LeasesByNode = "leases-by-node",
    /// Shares are never recalled.
    NoRecalls = "no-recalls",
    /// A share is spent without a lease.
    ShareWithoutLease = "share-without-lease",
    /// A share is spent before the lease is checked.
    ShareBeforeLease = "share-before-lease",
    /// A lease takes effect before its read index is enforced.
    LeaseWithoutIndex = "lease-without-index",
    /// A node keeps its shares when its tenancy has ended.
    ShareOutlivesTenancy = "share-outlives-tenancy",
    /// A node drops its shares only after the lease that depends on that has taken effect.
    ShareDroppedAfterLease = "share-dropped-after-lease",
    /// A share refills from the time it was requested.
    ShareRefillsFromSending = "share-refills-from-sending",
    /// A share refills at the speed of its node's clock.
    ShareRefillsUnscaled = "share-refills-unscaled",
    /// A share's remaining tokens are reported before it is closed.
    ReportedBeforeClosed = "reported-before-closed",
    /// When another limit rejects a request, its tokens are returned to the share by subtraction.
    UndoneBySubtracting = "undone-by-subtracting",
    /// A node keeps a share that was granted under an old rule.
    KeepsOldRule = "keeps-old-rule",
    /// A node accepts a share that was granted under an old rule.
    TakesOldRule = "takes-old-rule",
    /// A node disowns a recalled share while the request that delivers it is still in flight.
    DisownsTooEarly = "disowns-too-early",
    /// A call returns its unused tokens twice.
    SettledTwice = "settled-twice",
    /// A call whose allowance has ended returns its unused tokens to another allowance.
    ReturnedAfterItsEnd = "returned-after-its-end",
    /// A restarted node closes its old allowances as if no call had reserved from them.
    ReservationForgottenAtRestart = "reservation-forgotten-at-restart",
    /// A call's cost beyond its reservation is not recorded as debt.
    DebtDropped = "debt-dropped",
    /// A node declares that it holds no share while it holds one.
    AsksWhileHolding = "asks-while-holding",
    /// A restarted node closes its predecessor's unconfirmed shares.
    LateCloseByAnotherProcess = "late-close-by-another-process",
    /// A late close returns its tokens twice.
    LateCloseCountedTwice = "late-close-counted-twice",
    /// A late close returns its tokens into the next window.
    LateCloseIntoNextWindow = "late-close-into-next-window",
    /// A late close returns tokens that an operator has already forgiven.
    LateCloseAfterReset = "late-close-after-reset",
    /// A node sends the late close of a share that it can still spend.
    LateCloseWhileSpendable = "late-close-while-spendable",
    /// A request for a share erases the unconfirmed one whose close is on its way.
    AskingErasesUnconfirmed = "asking-erases-unconfirmed",
    /// A quota's share is closed as if no call in flight had reserved from it.
    CloseIgnoresReservations = "close-ignores-reservations",
    /// A quota's share is sized by the quota, not by demand.
    ShareSizedByQuota = "share-sized-by-quota",
    /// Spending from a quota's share is reported only by its close.
    ShareNeverReported = "share-never-reported",
    /// A grant whose reply was lost stays unconfirmed.
    LostGrantNotVoided = "lost-grant-not-voided",
    /// A repeated charge counts again.
    ChargedTwice = "charged-twice",
    /// Places are free as soon as their tenancy has ended.
    PlacesFreeWithTenancy = "places-free-with-tenancy",
    /// A node that is cut off goes on relaying the requests that hold places.
    PlacesKeptWhenCutOff = "places-kept-when-cut-off",
    /// A new lease is enough to keep the places of an ended tenancy.
    PlacesKeptInDoubt = "places-kept-in-doubt",
    /// A node keeps its places when its tenancy has ended.
    PlacesOutliveTenancy = "places-outlive-tenancy",
    /// A late report lowers a process's places, although later requests were granted more.
    OldReportReturnsPlaces = "old-report-returns-places",
    /// A node reuses its places although the limit was lowered, or another node has none.
    PlacesAlwaysReused = "places-always-reused",
    /// A node never returns a place.
    PlacesNeverReturned = "places-never-returned",
    /// A request is rejected as soon as the cluster has no free place.
    DeniedWithoutRecall = "denied-without-recall",
    /// A request is rejected once every holder has replied to one recall.
    DeniedAfterOneRound = "denied-after-one-round",
    /// The seat of an ended tenancy keeps its floor.
    CrashLeavesFullShare = "crash-leaves-full-share",
    /// A seat is vacated while its node's lease may still be valid.
    SeatEndsBeforeLease = "seat-ends-before-lease",
    /// A node spends implicit shares of a subject that has a bucket.
    SpendsBesideBucket = "spends-beside-bucket",
    /// The close of an implicit share counts for a later bucket of its subject.
    CloseNamesNoBirth = "close-names-no-birth",
    /// A bucket is deleted while it lists implicit shares.
    SweptWhileHeld = "swept-while-held",
    /// A rate is divided again without what the earlier seats lack.
    DivisionForgetsFloors = "division-forgets-floors",
    /// A new bucket gets all tokens of the vacant seats.
    BucketIgnoresFloor = "bucket-ignores-floor",
    /// A returned seat counts as full for the subjects that are not named.
    ReturnForgetsUnnamed = "return-forgets-unnamed",
    /// A node forgets what a subject has spent before its close is applied.
    ForgetsBeforeClose = "forgets-before-close",
    /// A node keeps its seat after the burst was lowered.
    SeatKeepsOldRule = "seat-keeps-old-rule",
}
