//! A node that is silent over the end of a window, and wrong clocks at a boot. The real clock of a leader decides what
//! those do to the date.

use super::{AccountRun, Call, DAY_MS, Event, Judge, Judged, Move, SECOND_US, Seller};
use session::clock::ClusterClock;

const MINUTE_MS: u64 = 60_000;

impl AccountRun {
    pub(super) fn silent(&mut self, credit: u64, seconds: u64) -> Judged {
        // The window's record is written before the node reports, and has the amount of the last use before it.
        let call = Call { node: 2, reserves: 1, costs: Some(1), has_side: false };
        for event in [Move::Credit(credit + 1), Move::Calls(vec![call]), Move::Audit].map(Event::Told) {
            self.take(&event)?;
        }
        self.take(&Event::NearEnd(1_900))?;
        let spent = self.judge.shop.book().room().max(1);
        self.judge.take(&Move::Calls(vec![Call { reserves: spent, costs: Some(spent), ..call }]))?;
        let Judge { seller, shop, withheld, .. } = &mut self.judge;
        let left_ms = shop.end_ms.saturating_sub(seller.now_ms());
        if left_ms < MINUTE_MS {
            let silent_us = left_ms * 1_000 + seconds * SECOND_US;
            seller.trio.nodes[2].muted_us = seller.trio.now_us + silent_us + 3 * SECOND_US;
            seller.wait(silent_us);
            shop.pass(seller.now_ms());
            *withheld = u64::MAX / 2;
            let reserves = shop.book().room() + 1;
            self.judge.take(&Move::Calls(vec![Call { node: 0, reserves, costs: Some(0), has_side: false }]))?;
            // Other nodes repeat a rejection for up to 10 s after a silent node has returned.
            self.judge.seller.wait(14 * SECOND_US);
            self.judge.withheld = 0;
        }
        self.take(&Event::Told(Move::Audit))
    }

    /// No window ends, so the quota is not given twice.
    pub(super) fn wrong_boot(&mut self, error_ms: i64, minutes: u64) -> Judged {
        self.judge.take(&Move::Restart)?;
        match self.boot(error_ms, minutes) {
            0 => self.judge.take(&Move::Probe { node: 0, percent: 0 }),
            gained_ms => Err(format!("Date: it has gained {gained_ms} ms")),
        }
    }

    /// The date follows clocks that stay wrong, but no record expires. Nothing else can be judged afterwards.
    pub(super) fn lasting_wrong_boot(&mut self) -> Judged {
        let records = |run: &Self| run.judge.seller.trio.state.usage_records(None, None, usize::MAX).unwrap().records;
        let before = records(self);
        let gained_ms = self.boot((4_000 * DAY_MS).cast_signed(), 15);
        (0..3).for_each(|_| drop(self.judge.seller.trio.enter(Vec::new(), Vec::new())));
        let is_kept = records(self).starts_with(&before);
        if gained_ms < 4_000 * DAY_MS {
            return Err(format!("Date: it has gained only {gained_ms} ms"));
        }
        if is_kept { Ok(()) } else { Err("Written records: some have expired by a wrong date".to_owned()) }
    }

    /// Lets the date gain what a leader's clock gains on the true time, and returns that.
    fn boot(&mut self, error_ms: i64, minutes: u64) -> u64 {
        let seller = &mut self.judge.seller;
        let mut clock = ClusterClock::anchor(seller.trio.state.at, 0);
        let (start_ms, mut gained_ms) = (seller.now_ms(), 0);
        for (minute, error_ms) in (0..=minutes).map(|minute| (minute, error_ms)).chain([(minutes, 0)]) {
            let (now_us, true_ms) = (minute * MINUTE_MS * 1_000, start_ms + minute * MINUTE_MS);
            clock.steer(now_us, 3, &[true_ms.saturating_add_signed(error_ms); 3]);
            gained_ms = clock.now(now_us).wall.0.saturating_sub(true_ms);
        }
        seller.jump_to(start_ms + gained_ms);
        gained_ms
    }
}
