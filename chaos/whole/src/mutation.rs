//! Bugs that can be injected at the boundary between product and simulation, one at a time, to prove that the checkers
//! find them. Bugs in the protocol itself are injected in the simulation of the pure core.

sim::bugs! {
    /// The disk reports a sync without performing it.
    SyncLeftOut = "sync-left-out",
    /// Any number of nodes restart with a disk image from a few seconds earlier, during other faults.
    OldDisk = "old-disk",
    /// A node that starts from an older disk cannot learn where the other voters' logs end.
    SurveyUnanswered = "survey-unanswered",
    /// A leader stays although the others cannot dial it.
    UnreachableLeaderStays = "unreachable-leader-stays",
    /// A node without a lease waits until a leader dials it.
    MovedNodeWaits = "moved-node-waits",
    /// The leader gives a vote to any node that reports, even in a crash loop.
    PromotedAtOnce = "promoted-at-once",
    /// A node keeps tokens of a quota that a request on another node waits for.
    RecalledAllowanceKept = "recalled-allowance-kept",
    /// Workers admit requests without checking the lease.
    LeaseIgnored = "lease-ignored",
    /// A worker takes its View before it checks the lease.
    ViewBeforeLease = "view-before-lease",
    /// A node reports a state as enforced before its workers have it, so fences end too early.
    EnforcedEarly = "enforced-early",
    /// A restarted node reuses its old allowances, at their full granted amounts.
    AllowanceReusedAfterRestart = "allowance-reused-after-restart",
    /// A partitioned node's clock runs at half speed, beyond the drift that leases and allowances tolerate.
    SlowClock = "slow-clock",
    /// A worker takes a quota's token twice for one request.
    ChargedTwice = "charged-twice",
    /// A worker sometimes puts back the token of an implicit share, although it has admitted the request.
    ImplicitTokenPutBack = "implicit-token-put-back",
    /// A leader's appends name the shortest lease, so its successor waits only for leases like its own.
    LeaseLengthHidden = "lease-length-hidden",
    /// A restarted node has lost its record of the leases that it confirmed.
    LeaseLengthForgotten = "lease-length-forgotten",
    /// A stream goes on when the workers get the revocation of its key.
    StreamOutlivesItsKey = "stream-outlives-its-key",
    /// A stream goes on while its node is cut off.
    StreamOutlivesTheLease = "stream-outlives-the-lease",
    /// A stream ends at the instant at which its node's lease expires.
    StreamEndsWithTheLease = "stream-ends-with-the-lease",
}

impl Mutation {
    /// Whether the bug stops service. It needs no plan of its own.
    pub(super) const fn is_of_liveness(self) -> bool {
        matches!(
            self,
            Self::UnreachableLeaderStays | Self::MovedNodeWaits | Self::PromotedAtOnce | Self::RecalledAllowanceKept
        )
    }
}
