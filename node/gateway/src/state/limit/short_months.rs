//! What a subject's window lacks of a whole month's amount, after a change of its billing day. Only its account knows
//! that, and reading one takes a lock that all workers share. So each worker remembers the result for a second.

use allowances::Allowances;
use machine::{Name, Wall, allowance::BucketId, plan::LimitSource};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};

/// The subjects that one worker remembers of one limit. Further ones are read for each request.
const SUBJECTS_MAX: usize = 4_096;

/// One worker's results for one limit.
#[derive(Default)]
pub(crate) struct ShortMonths(Mutex<KnownShortfalls>);

#[derive(Default)]
struct KnownShortfalls {
    /// The second and the revision in which they were read. A window begins with a whole second.
    read_in: (u64, u64),
    tokens: HashMap<Arc<[u8]>, u64>,
}

impl ShortMonths {
    /// The tokens that the subject's current window lacks; usually 0.
    pub(crate) fn shortfall(
        &self,
        allowances: &Allowances,
        (limit, subject): (&Name, &[u8]),
        now: Wall,
        revision: u64,
    ) -> u64 {
        let mut known = self.0.lock();
        if known.read_in != (now.0 / 1_000, revision) {
            known.read_in = (now.0 / 1_000, revision);
            known.tokens.clear();
        }
        if let Some(tokens) = known.tokens.get(subject) {
            return *tokens;
        }
        let id = BucketId { limit: limit.clone(), subject: subject.into() };
        let (tokens, is_current) = allowances.outage().with_ledger(|_, state| {
            let token = state.buckets.buckets.get(&id).and_then(|bucket| bucket.token_plan());
            let whole = state.registry.subject_limit(&id, now, token);
            let amounts = whole.zip(state.buckets.subject_limit(&state.registry, now, &id));
            let tokens = amounts.map_or(0, |(whole, own)| whole.included.saturating_sub(own.included));
            // The workers get a change before this copy of the state does.
            (tokens, state.registry.revision >= revision)
        });
        if is_current && known.tokens.len() < SUBJECTS_MAX {
            known.tokens.insert(id.subject, tokens);
        }
        tokens
    }
}
