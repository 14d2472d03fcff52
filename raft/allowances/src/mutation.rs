//! Injectable bugs, which prove that a `chaos` run detects them (`chaos/src/mutations.rs` lists how each is detected).
//! They exist only in test builds with the feature `mutations`, where `QUORATE_MUTATION` names the bug. In every other
//! build [`is`] is `false` and the bugs are compiled out.

#[cfg(all(feature = "mutations", not(debug_assertions)))]
compile_error!("the feature `mutations` puts bugs back: it is for debug builds, never for a release");

/// Marks where a bug can be injected: `inject_bug!(StaleReads, return Ok(self.view()))`, or with an extra condition,
/// `inject_bug!(SkipsStates if index == 10, …)`. Ignore these lines when reading the production code.
#[macro_export]
macro_rules! inject_bug {
    ($bug:ident $(if $condition:expr)?, $effect:expr) => {
        if $crate::mutation::is($crate::mutation::Mutation::$bug) $(&& $condition)? {
            $effect;
        }
    };
}

/// An injectable bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// Workers admit requests without checking the lease.
    IgnoresTheLease,
    /// A node holds one token more than it was granted.
    OneTokenTooMany,
    /// A write is acknowledged as enforced everywhere without waiting for its fence.
    AcknowledgesBeforeTheFence,
    /// The log index counts as enforced before the workers have the state.
    EnforcedBeforePublished,
    /// One state in ten never reaches the workers but counts as enforced.
    SkipsStates,
    /// Reads are served from the node's local state, which may be stale.
    StaleReads,
    /// A write is acknowledged with its predicted outcome before it is committed.
    AcknowledgesBeforeTheCommit,
    /// The result of applying an entry depends on the process that applies it.
    AppliesInItsOwnWay,
    /// The first entry after a start is not applied.
    SkipsAnEntryAfterAStart,
    /// The ids of completed requests are not remembered.
    ForgetsRequests,
    /// The secrets of new keys are logged.
    LogsSecrets,
    /// A node reports that it enforces entries it has not applied.
    SaysItEnforcesTheLog,
    /// The leader grants leases without confirming its leadership with a majority.
    GrantsWithoutAMajority,
    /// Leases expire before a leader change completes.
    ShortLeases,
    /// A lease takes effect before the state it requires is enforced.
    LeaseBeforeTheState,
    /// A node whose session broke does not reconnect.
    StaysAlone,
    /// A node reports every allowance and share that it closes as fully spent.
    ClosesAsSpent,
    /// A new leader assumes that the leases of earlier leaders are no longer than its own.
    ForgetsEarlierLeases,
    /// Guarded requests go on after the node's wait for a lease is over.
    KeepsStreamsWhenCutOff,
}

impl Mutation {
    /// Every bug and its name.
    pub const ALL: [(Self, &'static str); 19] = [
        (Self::IgnoresTheLease, "ignores-the-lease"),
        (Self::OneTokenTooMany, "one-token-too-many"),
        (Self::AcknowledgesBeforeTheFence, "acknowledges-before-the-fence"),
        (Self::EnforcedBeforePublished, "enforced-before-published"),
        (Self::SkipsStates, "skips-states"),
        (Self::StaleReads, "stale-reads"),
        (Self::AcknowledgesBeforeTheCommit, "acknowledges-before-the-commit"),
        (Self::AppliesInItsOwnWay, "applies-in-its-own-way"),
        (Self::SkipsAnEntryAfterAStart, "skips-an-entry-after-a-start"),
        (Self::ForgetsRequests, "forgets-requests"),
        (Self::LogsSecrets, "logs-secrets"),
        (Self::SaysItEnforcesTheLog, "says-it-enforces-the-log"),
        (Self::GrantsWithoutAMajority, "grants-without-a-majority"),
        (Self::ShortLeases, "short-leases"),
        (Self::LeaseBeforeTheState, "lease-before-the-state"),
        (Self::StaysAlone, "stays-alone"),
        (Self::ClosesAsSpent, "closes-as-spent"),
        (Self::ForgetsEarlierLeases, "forgets-earlier-leases"),
        (Self::KeepsStreamsWhenCutOff, "keeps-streams-when-cut-off"),
    ];
}

/// Whether this bug is injected.
#[cfg(not(feature = "mutations"))]
#[must_use]
#[inline(always)]
#[expect(clippy::inline_always, reason = "nothing of it is to be left in what requests pass through")]
pub const fn is(_: Mutation) -> bool {
    false
}

/// Whether this bug is injected. The variable is read once. An unknown name exits the process, so that a typo cannot
/// pass for a test of the bug.
#[cfg(feature = "mutations")]
#[must_use]
pub fn is(mutation: Mutation) -> bool {
    use std::sync::OnceLock;
    static CHOSEN: OnceLock<Option<Mutation>> = OnceLock::new();
    let read = || {
        let name = std::env::var("QUORATE_MUTATION").ok().filter(|name| !name.is_empty())?;
        let known = Mutation::ALL.iter().find(|(_, known)| *known == name);
        let Some((mutation, _)) = known else {
            tracing::error!(name, "QUORATE_MUTATION names no bug");
            std::process::exit(64);
        };
        tracing::warn!(name, "QUORATE_MUTATION: this node has a bug that a test wants found");
        Some(*mutation)
    };
    *CHOSEN.get_or_init(read) == Some(mutation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_mutation_is_active_by_default() {
        assert!(Mutation::ALL.iter().all(|(mutation, _)| !is(*mutation)));
    }

    #[test]
    fn mutation_names_are_unique() {
        for (place, (_, name)) in Mutation::ALL.iter().enumerate() {
            assert_eq!(Mutation::ALL.iter().position(|(_, other)| other == name), Some(place));
        }
    }
}
