//! Bounds the load that limits put on the leader: how often it writes an entry, and how much a node asks for at once.
//! Neither affects safety, because a late or missing request only leaves tokens in the bucket.

/// The pause between two entries for each member, because every member receives and applies every entry.
const PAUSE_PER_MEMBER_US: u64 = 500;
/// The shortest and the longest pause: 400 and 40 entries a second. A recall needs up to three entries within 100 ms.
const PAUSE_US: (u64, u64) = (2_500, 25_000);

/// Several times what the close of a share takes.
const RETURN_PER_SHARE_US: u64 = 50;

/// The smallest budget, and the budget of a new process.
const ITEMS_MIN: usize = 32;
const ITEMS_FIRST: usize = 2_048;
/// How long a node remembers a slow reply, and a delay that smaller requests did not shorten.
const MEMORY_US: u64 = 10_000_000;

/// The minimum interval between two log entries with requests for tokens.
#[must_use]
pub fn entry_pause_us(members: usize) -> u64 {
    (members as u64).saturating_mul(PAUSE_PER_MEMBER_US).clamp(PAUSE_US.0, PAUSE_US.1)
}

/// How long a node that stops may take to return so many shares, beyond the wait for its first reply.
#[must_use]
pub fn return_time_us(shares: usize) -> u64 {
    shares.min(crate::local_tokens::ROWS_MAX) as u64 * RETURN_PER_SHARE_US
}

/// How many wants and reports (*items*) a node puts into one request. The budget shrinks when replies are slow.
///
/// Without it, a slow reply makes the next request larger, and that makes the next reply slower still. In the end every
/// grant has expired before it arrives. But if a disk or the network is the cause, smaller requests only serve fewer
/// callers. So cuts that do not help are undone.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestBudget {
    items: usize,
    /// How long a grant lasts.
    lifetime_us: u64,
    /// The slow request that began the latest cuts, and their number. `None` once the budget has recovered.
    cuts: Option<(RoundTrip, u32)>,
    /// The latest request that was slow in spite of cuts.
    unavoidable: Option<RoundTrip>,
    /// Whether the last request left out waiting requests, and whether it left out accounts that were due.
    pub(crate) leaves_waiting: bool,
    pub(crate) leaves_due: bool,
}

#[derive(Clone, Copy, Debug)]
struct RoundTrip {
    items: usize,
    took_us: u64,
    ended_us: u64,
}

impl RequestBudget {
    pub(crate) const fn new(lifetime_us: u64) -> Self {
        Self {
            items: ITEMS_FIRST,
            lifetime_us,
            cuts: None,
            unavoidable: None,
            leaves_waiting: false,
            leaves_due: false,
        }
    }

    /// A budget that never restricts a request.
    pub(crate) const fn unlimited() -> Self {
        Self { items: usize::MAX, ..Self::new(u64::MAX) }
    }

    /// The most wants for waiting requests. Each comes with about one report. While renewals and reports are behind
    /// they get most of the budget, because one renewal serves many requests.
    pub(crate) const fn waiting_wants(&self) -> usize {
        self.items / if self.leaves_due { 4 } else { 2 }
    }

    /// The size at which a request is full, if waiting requests take `waiting` items of it.
    pub(crate) fn full_at(&self, waiting: usize) -> usize {
        self.items.max(waiting.saturating_add(self.items / 4))
    }

    /// Records that a request of `items` was answered or abandoned after `took_us`.
    pub(crate) fn measure(&mut self, items: usize, took_us: u64, now_us: u64) {
        let is_recent = |trip: &RoundTrip| now_us.saturating_sub(trip.ended_us) < MEMORY_US;
        self.unavoidable = self.unavoidable.filter(is_recent);
        self.cuts = self.cuts.filter(|(first, _)| is_recent(first) && self.items < first.items);
        let target_us = self.target_us();
        if took_us > target_us {
            self.shrink_or_undo(RoundTrip { items, took_us, ended_us: now_us }, target_us);
        } else if self.leaves_waiting || self.leaves_due {
            self.items = self.items.saturating_add(if took_us < target_us / 3 { self.items } else { self.items / 8 });
        }
    }

    fn shrink_or_undo(&mut self, slow: RoundTrip, target_us: u64) {
        let is_small = slow.items <= 2 * ITEMS_MIN;
        let is_as_slow =
            |first: &RoundTrip| (is_small || slow.items <= first.items / 4) && slow.took_us >= first.took_us / 2;
        let kept_items = match self.cuts {
            // The request after the first cut proves nothing: it may queue behind the large requests of other nodes.
            Some((first, 2..)) if is_as_slow(&first) => Some(first.items),
            Some((_, 2..)) if is_small => Some(self.items),
            None if self.items == ITEMS_MIN => Some(self.items),
            _ => None,
        };
        if let Some(items) = kept_items {
            (self.items, self.cuts, self.unavoidable) = (items, None, Some(slow));
            return;
        }
        // A smaller request says nothing about the size at which requests become slow.
        if slow.items > ITEMS_MIN {
            let fitting = (slow.items as u64).saturating_mul(target_us / 8 * 5) / slow.took_us;
            self.items = usize::try_from(fitting).unwrap_or(usize::MAX).clamp(ITEMS_MIN, self.items);
            self.cuts.get_or_insert((slow, 0));
        }
        if let Some((_, count)) = &mut self.cuts {
            *count = count.saturating_add(1);
        }
    }

    /// The longest acceptable round trip. Where a delay is unavoidable, the leader works for most of a round trip only
    /// if that is several times as long.
    fn target_us(&self) -> u64 {
        let unavoidable_us = self.unavoidable.map_or(0, |trip| trip.took_us);
        unavoidable_us.saturating_mul(4).clamp(self.lifetime_us / 20, self.lifetime_us / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The budget and the round trip after a minute of full requests, each of which takes `fixed_us` and 100 µs an item.
    fn settled(mut budget: RequestBudget, now_us: &mut u64, fixed_us: u64) -> (RequestBudget, u64) {
        let (until_us, mut took_us) = (*now_us + 60_000_000, 0);
        budget.leaves_due = true;
        while *now_us < until_us {
            took_us = fixed_us + 100 * budget.items as u64;
            *now_us += took_us;
            budget.measure(budget.items, took_us, *now_us);
        }
        (budget, took_us)
    }

    #[test]
    fn the_budget_follows_the_leader_and_allows_for_a_slow_disk() {
        let mut now_us = 0;
        let (budget, took_us) = settled(RequestBudget::new(2_000_000), &mut now_us, 2_000);
        assert!((60_000..120_000).contains(&took_us), "{took_us}");
        let (budget, took_us) = settled(budget, &mut now_us, 150_000);
        assert!(budget.items > 500 && took_us < 1_200_000, "{budget:?} in {took_us}");
        let (_, took_us) = settled(budget, &mut now_us, 2_000);
        assert!(took_us < 120_000, "{took_us}");
    }

    #[test]
    fn the_smallest_budget_grows_although_every_reply_is_slow() {
        let budget = RequestBudget { items: ITEMS_MIN, ..RequestBudget::new(2_000_000) };
        assert!(settled(budget, &mut 0, 150_000).0.items > 500);
    }

    #[test]
    fn a_small_request_that_meets_an_election_keeps_the_budget() {
        let mut budget = RequestBudget::new(2_000_000);
        budget.measure(4, 900_000, 1);
        assert_eq!(budget.items, ITEMS_FIRST);
    }
}
