//! What the figures of one subject of a limit mean, for every program that shows or judges them.

use crate::admin::LimitUsageReply;

impl LimitUsageReply {
    /// The tokens or places that the subject has left. Tokens that nodes hold count, because they can still be spent
    /// there.
    #[must_use]
    pub fn left(&self) -> u64 {
        if let Some(in_use) = self.in_use {
            return self.limit_value.saturating_sub(in_use);
        }
        let held = self.outstanding.iter().map(|node| node.amount).fold(self.available, u64::saturating_add);
        self.outstanding.iter().map(|node| node.owed).fold(held, u64::saturating_sub)
    }

    /// Says that too little is left for a request.
    #[must_use]
    pub fn shortage(&self) -> String {
        let Self { limit, subject, .. } = self;
        let nearly = if self.left() > 0 { "nearly " } else { "" };
        match self.window_end_ms {
            _ if self.prepaid => format!("The credit of {limit} is {nearly}spent for {subject}"),
            _ if self.in_use.is_some() => format!("The limit {limit} has no free place for {subject}"),
            Some(_) => format!("The quota {limit} is {nearly}used up for {subject}"),
            None => format!("The rate limit {limit} is {nearly}used up for {subject}"),
        }
    }

    /// When a new window refills the quota. `None` for other limits, and if the subject has only its credit.
    #[must_use]
    pub fn refills_ms(&self) -> Option<u64> {
        self.window_end_ms.filter(|_| !self.prepaid)
    }
}
