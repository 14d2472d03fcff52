//! What a leader still writes while disks are low. Any small command may use the reserve, and its priority decides only
//! how much of the reserve it must leave. The rest of the disk is for allowances, on which traffic depends.

use crate::session::date::PENDING_NOTE;
use machine::{Actor, Command, Proposal, consumer::ConsumerEdit, member::MemberStanding, operator::Role};
use std::time::Duration;
use tokio::time::Instant;

/// The size of the reserve.
pub(super) const RESERVE_BYTES: u64 = 8 * 1024 * 1024;
/// The largest command that does not withdraw access. It fits an identity provider's largest key set, and keeps a bulk
/// import from using up the reserve.
const COMMAND_BYTES_MAX: u64 = 80 * 1024;
/// What a command takes in the log beside its own bytes, rounded up.
const ENTRY_OVERHEAD_BYTES: u64 = 256;
/// What returns to the reserve after each [`REFILL_INTERVAL`]. Otherwise the canary, which writes about 50 KiB an hour,
/// would stop the rest of the upkeep within days. Compaction frees that space.
const REFILL_BYTES: u64 = 128 * 1024;
const REFILL_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// How far a command may use the reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WritePriority {
    /// Changes of resources, keys and usage, whose number depends on the customers.
    Routine,
    /// The cluster's own writes and its administration, such as providers' keys, logins and new members.
    Upkeep,
    /// Commands that withdraw access.
    Withdrawal,
}

impl WritePriority {
    pub(super) fn of(Proposal { actor, command, .. }: &Proposal) -> Self {
        if withdraws_access(command) {
            Self::Withdrawal
        } else if command.is_own_report() {
            Self::Routine
        } else if matches!(actor, Actor::Node(_))
            || command.role_needed() != Role::Operator
            // Clients can cause suspensions, and must not use up what revocations need.
            || matches!(command, Command::Suspend(_))
        {
            Self::Upkeep
        } else {
            Self::Routine
        }
    }

    /// The most that may be spent after a command of this priority. INVARIANT: half of the reserve stays for withdrawals
    /// (`each_priority_leaves_room_for_the_next`).
    const fn spent_bytes_max(self) -> u64 {
        match self {
            Self::Routine => RESERVE_BYTES / 8 * 3,
            Self::Upkeep => RESERVE_BYTES / 2,
            Self::Withdrawal => RESERVE_BYTES,
        }
    }
}

/// Whether a command withdraws access, or is a step on the way there.
fn withdraws_access(command: &Command) -> bool {
    match command {
        // An empty import asks for the outcome of an earlier attempt.
        Command::ImportKeys(keys) => keys.is_empty(),
        // Tokens cannot be revoked up to a large step of the date until it is accepted.
        Command::PutNote { name, .. } => {
            [PENDING_NOTE, machine::usage_ledger::DATE_ACCEPTED_NOTE].contains(&name.as_str())
        }
        Command::SetConsumerEnabled { enabled, .. } => !enabled,
        Command::SetKeyPause { pause, .. } => pause.is_some(),
        Command::RotateKey { overlap_ms, .. } => *overlap_ms == 0,
        Command::ReissueOperator { revoke_earlier, .. } => *revoke_earlier,
        Command::SetStanding { standing, .. } => *standing != MemberStanding::Eligible,
        Command::RevokeKey { .. }
        | Command::Revoke { .. }
        | Command::RevokeOperator { .. }
        | Command::RevokeJoinToken { .. }
        | Command::EditConsumer { edit: ConsumerEdit::Delete { .. }, .. }
        | Command::EraseConsumer { .. }
        | Command::RemoveAuthority { .. }
        | Command::RemoveMember { .. }
        | Command::ForgetMember { .. } => true,
        _ => false,
    }
}

/// The use of the reserve since disks last had room.
pub(super) struct CommandReserve {
    spent_bytes: u64,
    refilled_at: Instant,
}

impl CommandReserve {
    pub(super) const fn new(now: Instant) -> Self {
        Self { spent_bytes: 0, refilled_at: now }
    }

    /// Counts a command of this size, if it fits.
    pub(super) fn spend(&mut self, priority: WritePriority, bytes: u64, now: Instant) -> bool {
        while now.duration_since(self.refilled_at) >= REFILL_INTERVAL {
            self.refilled_at += REFILL_INTERVAL;
            self.spent_bytes = self.spent_bytes.saturating_sub(REFILL_BYTES);
        }
        let spent_bytes = self.spent_bytes.saturating_add(bytes).saturating_add(ENTRY_OVERHEAD_BYTES);
        let is_small = bytes <= COMMAND_BYTES_MAX || priority == WritePriority::Withdrawal;
        let fits = is_small && spent_bytes <= priority.spent_bytes_max();
        if fits {
            self.spent_bytes = spent_bytes;
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::{WritePriority::*, *};
    use machine::cap::{KEY_SET_BYTES_MAX, KEY_SET_SOURCE_BYTES_MAX};

    /// Spends the reserve in commands that take 1 KiB of the log, and returns their number.
    fn exhaust(reserve: &mut CommandReserve, priority: WritePriority, now: Instant) -> usize {
        (0..100_000).take_while(|_| reserve.spend(priority, 1024 - ENTRY_OVERHEAD_BYTES, now)).count()
    }

    #[test]
    fn each_priority_leaves_room_for_the_next() {
        let now = Instant::now();
        let mut reserve = CommandReserve::new(now);
        assert!(!reserve.spend(Routine, COMMAND_BYTES_MAX + 1, now));
        let accepted = [Routine, Upkeep, Withdrawal].map(|priority| exhaust(&mut reserve, priority, now));
        assert_eq!(accepted, [3 * 1024, 1024, 4 * 1024]);
    }

    #[test]
    fn the_largest_key_set_fits_after_a_month_of_other_writes() {
        let began = Instant::now();
        let (mut reserve, mut now) = (CommandReserve::new(began), began);
        for _ in 0..30 * 24 * 60 {
            now += Duration::from_secs(60);
            exhaust(&mut reserve, Routine, now);
            assert!(reserve.spend(Upkeep, 200, now) && reserve.spend(Upkeep, 200, now), "the canary");
        }
        assert!(reserve.spend(Upkeep, (KEY_SET_BYTES_MAX + KEY_SET_SOURCE_BYTES_MAX + 1024) as u64, now));
    }
}
