//! Rejections that this node has not reported to the cluster yet. Most callers are rejected once or twice and cost the
//! cluster nothing.
//!
//! Callers are kept in two generations, like the slots in [`crate::admission::limit`]. Using an entry moves it to the young
//! generation. The old one is dropped after 15 minutes, or when there are too many callers, so recently rejected
//! callers stay.

use machine::{Name, suspension::Suspended};
use resources::compile::CompiledSuspension;
use std::collections::{HashMap, VecDeque};

/// How long a generation lasts, unless it fills up first.
const GENERATION_US: u64 = 15 * 60 * 1_000_000;
/// Maximum callers in one generation: a few megabytes in total.
const CALLERS_MAX: usize = 5_000;
/// How many of the most recent credentials are remembered for each address.
const CREDENTIALS_MAX: usize = 32;
/// Maximum new callers reported to the cluster per minute. Each gets a bucket in the cluster's state for some minutes,
/// so this bounds how much of the log and of the node's ledger an attacker with many addresses can fill.
const NEW_PER_MINUTE_MAX: u32 = 6_000;
const MINUTE_US: u64 = 60 * 1_000_000;

/// Rejection counts, by rule and caller.
#[derive(Default)]
pub(crate) struct RejectionCounts {
    young: CountsByCaller,
    old: CountsByCaller,
    /// When the young generation began.
    since_us: u64,
    minute_us: u64,
    new_in_minute: u32,
}

type CountsByCaller = HashMap<(Name, Suspended), CallerRejections>;

/// A rejected request.
pub(crate) struct RejectedRequest {
    /// The caller that the rejection counts against.
    pub(crate) who: Suspended,
    /// The credential that the request presented, if each credential counts only once.
    pub(crate) once_per: Option<[u8; 16]>,
}

#[derive(Default)]
struct CallerRejections {
    /// Rejections not yet reported to the cluster.
    untold: u64,
    is_known: bool,
    credentials: VecDeque<[u8; 16]>,
}

/// Too many new callers have already been reported to the cluster in this minute.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TooManyCallers;

impl RejectionCounts {
    /// Drops the counts of deleted consumers.
    pub(crate) fn forget(&mut self, is_deleted: impl Fn(&Suspended) -> bool) {
        self.young.retain(|(_, who), _| !is_deleted(who));
        self.old.retain(|(_, who), _| !is_deleted(who));
    }

    /// Counts a rejection. Returns how many rejections to report to the cluster now, or 0 for none.
    pub(crate) fn count(
        &mut self,
        rule: &CompiledSuspension,
        refused: RejectedRequest,
        now_us: u64,
    ) -> Result<u64, TooManyCallers> {
        let age_us = now_us.saturating_sub(self.since_us);
        if age_us > GENERATION_US || self.young.len() >= CALLERS_MAX {
            self.old = std::mem::take(&mut self.young);
            if age_us > 2 * GENERATION_US {
                // No request was rejected for a whole generation.
                self.old.clear();
            }
            self.since_us = now_us;
        }
        let caller = (rule.name.clone(), refused.who);
        let before = self.old.remove(&caller);
        let rejections = self.young.entry(caller).or_insert_with(|| before.unwrap_or_default());
        if let Some(credential) = refused.once_per {
            if rejections.credentials.contains(&credential) {
                return Ok(0);
            }
            if rejections.credentials.len() == CREDENTIALS_MAX {
                rejections.credentials.pop_front();
            }
            rejections.credentials.push_back(credential);
        }
        rejections.untold += 1;
        if rejections.untold < rule.lot {
            return Ok(0);
        }
        if !rejections.is_known {
            if now_us.saturating_sub(self.minute_us) > MINUTE_US {
                (self.minute_us, self.new_in_minute) = (now_us, 0);
            }
            if self.new_in_minute >= NEW_PER_MINUTE_MAX {
                return Err(TooManyCallers);
            }
            self.new_in_minute += 1;
            rejections.is_known = true;
        }
        Ok(std::mem::take(&mut rejections.untold))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use resources::document::{LimitMode, RejectionKind, SuspendedBy, SuspensionDocument, SuspensionExceptions};
    use units::Span;

    fn rule(lot: u64) -> CompiledSuspension {
        let document = SuspensionDocument {
            after: (20, MINUTE_US),
            of: vec![RejectionKind::Unauthenticated],
            statuses: Vec::new(),
            routes: Vec::new(),
            per: SuspendedBy::Ip,
            lasts: Span::from_ms(1),
            suspended_max: None,
            mode: LimitMode::Enforce,
            notify: false,
            except: SuspensionExceptions::default(),
        };
        CompiledSuspension { name: Name::new("r").unwrap(), revision: 1, document, lot }
    }

    fn refused(caller: u32, credential: Option<u8>) -> RejectedRequest {
        RejectedRequest { who: Suspended::Ipv4(caller.to_be_bytes()), once_per: credential.map(|byte| [byte; 16]) }
    }

    #[test]
    fn rejections_are_reported_in_batches() {
        let (mut counts, rule) = (RejectionCounts::default(), rule(3));
        let told: Vec<_> = (0..7).map(|_| counts.count(&rule, refused(1, None), 0).unwrap()).collect();
        assert_eq!(told, [0, 0, 3, 0, 0, 3, 0]);
        assert_eq!(counts.count(&rule, refused(2, None), 0), Ok(0), "each caller is counted by itself");
    }

    #[test]
    fn a_credential_counts_once_for_an_address() {
        let (mut counts, rule) = (RejectionCounts::default(), rule(1));
        let mut told = |credential| counts.count(&rule, refused(1, Some(credential)), 0).unwrap();
        assert_eq!([told(1), told(1), told(2), told(1)], [1, 0, 1, 0]);
    }

    #[test]
    fn counts_expire_without_further_rejections() {
        let (mut counts, rule) = (RejectionCounts::default(), rule(2));
        let mut told = |now_us| counts.count(&rule, refused(1, None), now_us).unwrap();
        assert_eq!([told(0), told(GENERATION_US), told(GENERATION_US + 1)], [0, 2, 0]);
        assert_eq!([told(3 * GENERATION_US), told(5 * GENERATION_US + 9), told(8 * GENERATION_US)], [2, 0, 0]);
    }

    /// Under a flood of addresses the oldest are dropped, and only a bounded number is reported to the cluster.
    #[test]
    fn many_callers_are_bounded() {
        let (mut counts, rule) = (RejectionCounts::default(), rule(1));
        let told = (0..100_000).filter(|caller| counts.count(&rule, refused(*caller, None), 1) == Ok(1)).count();
        assert_eq!(told, NEW_PER_MINUTE_MAX as usize);
        assert!(counts.young.len() + counts.old.len() <= 2 * CALLERS_MAX);
        assert_eq!(counts.count(&rule, refused(7, None), 2 * MINUTE_US), Ok(1), "another minute");
    }
}
