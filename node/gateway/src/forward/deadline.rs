//! Deadlines of one worker's requests in flight. Almost none expires, so they are built to be cheap: each is a slot in
//! a list instead of a timer. One task scans the list every 25 ms, and sleeps while it is empty. A deadline therefore
//! fires up to two ticks late, never early.

use parking_lot::Mutex;
use std::{
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{Instant, MissedTickBehavior, interval},
};

/// How often the list is scanned: one tick.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// The deadlines of one worker.
pub(crate) struct Deadlines {
    began: Instant,
    list: Mutex<DeadlineList>,
    /// Notified when a deadline is added while the scanning task sleeps.
    some: Notify,
}

#[derive(Default)]
struct DeadlineList {
    /// The time of the last scan, in ticks since the worker started.
    now: u64,
    places: Vec<DeadlineEntry>,
    free: Vec<usize>,
    /// Whether scanning is paused until a deadline is added.
    rests: bool,
}

#[derive(Default)]
struct DeadlineEntry {
    due: u64,
    /// The latest time that `due` can be moved to.
    last: u64,
    /// Whether `due` was set after the last scan, whose time it counts from.
    is_new: bool,
    waker: Option<Waker>,
}

/// One deadline. Dropping it cancels the deadline.
pub(crate) struct Watch {
    deadlines: Arc<Deadlines>,
    index: usize,
}

/// The due time of an unused slot.
const NEVER: u64 = u64::MAX;

impl Deadlines {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), list: Mutex::default(), some: Notify::new() }
    }

    pub(crate) fn watch(self: &Arc<Self>, after: Duration) -> Watch {
        let mut list = self.list.lock();
        if std::mem::take(&mut list.rests) {
            list.now = self.now();
            self.some.notify_one();
        }
        let due = list.due(after);
        let index = match list.free.pop() {
            Some(index) => index,
            None => {
                list.places.push(DeadlineEntry::default());
                list.places.len() - 1
            }
        };
        if let Some(place) = list.places.get_mut(index) {
            (place.due, place.last, place.is_new) = (due, NEVER, true);
        }
        drop(list);
        Watch { deadlines: Arc::clone(self), index }
    }

    /// Scans the list periodically, until the worker stops.
    pub(crate) async fn check(self: Arc<Self>) {
        let mut checks = interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            checks.tick().await;
            let rests = {
                let mut list = self.list.lock();
                let now = self.now();
                // A stalled worker serves its sockets before this scan. The stall must not shorten their deadlines.
                let missed = now.saturating_sub(std::mem::replace(&mut list.now, now)).saturating_sub(1);
                for place in &mut list.places {
                    if std::mem::take(&mut place.is_new) {
                        place.due = place.due.saturating_add(missed).min(place.last);
                    }
                    if place.due <= now
                        && let Some(waker) = place.waker.take()
                    {
                        waker.wake();
                    }
                }
                list.rests = list.free.len() == list.places.len();
                list.rests
            };
            if rests {
                self.some.notified().await;
            }
        }
    }

    /// The current tick. Derived from the clock, not by counting scans, because a busy worker scans less often.
    fn now(&self) -> u64 {
        let checks = self.began.elapsed().as_millis() / CHECK_INTERVAL.as_millis();
        u64::try_from(checks).unwrap_or(NEVER - 1)
    }
}

impl DeadlineList {
    fn due(&self, after: Duration) -> u64 {
        let checks = u64::try_from(after.as_millis()).unwrap_or(NEVER).div_ceil(CHECK_INTERVAL.as_millis() as u64);
        // The current tick began up to one interval ago.
        self.now.saturating_add(checks).saturating_add(1).min(NEVER - 1)
    }
}

impl Watch {
    /// Keeps the deadline within this long from now, however often it is moved.
    pub(crate) fn end_after(&self, total: Duration) {
        let mut list = self.deadlines.list.lock();
        // After a stall, the last scan lies further back than one tick.
        let last = list.due(total).saturating_add(self.deadlines.now().saturating_sub(list.now));
        if let Some(place) = list.places.get_mut(self.index) {
            (place.due, place.last) = (place.due.min(last), last);
        }
    }

    /// Whether the time of [`Self::end_after`] is over.
    pub(crate) fn has_ended(&self) -> bool {
        let list = self.deadlines.list.lock();
        list.places.get(self.index).is_none_or(|place| place.last <= list.now)
    }

    /// Moves the deadline to this long from now.
    pub(crate) fn rearm(&self, after: Duration) {
        self.try_rearm(after);
    }

    /// Like [`Self::rearm`]. Returns `false` if the time of [`Self::end_after`] is over.
    pub(crate) fn try_rearm(&self, after: Duration) -> bool {
        let mut list = self.deadlines.list.lock();
        let due = list.due(after);
        let now = list.now;
        let Some(place) = list.places.get_mut(self.index) else { return false };
        (place.due, place.is_new) = (due.min(place.last), true);
        now < place.last
    }

    /// Ready when the deadline has passed.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut list = self.deadlines.list.lock();
        let now = list.now;
        match list.places.get_mut(self.index) {
            Some(place) if place.due > now => {
                match &mut place.waker {
                    Some(waker) => waker.clone_from(cx.waker()),
                    empty => *empty = Some(cx.waker().clone()),
                }
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut list = self.deadlines.list.lock();
        if let Some(place) = list.places.get_mut(self.index) {
            *place = DeadlineEntry { due: NEVER, last: NEVER, is_new: false, waker: None };
            list.free.push(self.index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_deadline_fires_and_never_early() {
        let deadlines = Arc::new(Deadlines::new());
        let check = tokio::spawn(deadlines.clone().check());
        for ms in [0, 1, 24, 25, 26, 120, 1] {
            // With no deadline set, scanning pauses.
            tokio::time::sleep(3 * CHECK_INTERVAL).await;
            let after = Duration::from_millis(ms);
            let began = Instant::now();
            let watch = deadlines.watch(after);
            std::future::poll_fn(|cx| watch.poll(cx)).await;
            assert!(began.elapsed() >= after, "{ms} ms took {:?}", began.elapsed());
        }
        check.abort();
    }

    #[tokio::test]
    async fn a_stall_does_not_shorten_the_next_deadline() {
        let deadlines = Arc::new(Deadlines::new());
        let _check = tokio::spawn(deadlines.clone().check());
        let _keeps_scanning = deadlines.watch(Duration::from_secs(60));
        tokio::time::sleep(2 * CHECK_INTERVAL).await;
        std::thread::sleep(8 * CHECK_INTERVAL);
        let (began, watch) = (Instant::now(), deadlines.watch(4 * CHECK_INTERVAL));
        std::future::poll_fn(|cx| watch.poll(cx)).await;
        assert!(began.elapsed() >= 3 * CHECK_INTERVAL, "{:?}", began.elapsed());
    }

    #[tokio::test]
    async fn a_stall_does_not_shorten_the_total_time() {
        let deadlines = Arc::new(Deadlines::new());
        let _check = tokio::spawn(deadlines.clone().check());
        let watch = deadlines.watch(Duration::from_secs(60));
        tokio::time::sleep(2 * CHECK_INTERVAL).await;
        std::thread::sleep(8 * CHECK_INTERVAL);
        let began = Instant::now();
        watch.end_after(4 * CHECK_INTERVAL);
        std::future::poll_fn(|cx| watch.poll(cx)).await;
        assert!(began.elapsed() >= 3 * CHECK_INTERVAL, "{:?}", began.elapsed());
        assert!(!watch.try_rearm(Duration::from_secs(60)));
    }

    #[tokio::test]
    async fn slots_are_reused_and_deadlines_can_be_rearmed() {
        let deadlines = Arc::new(Deadlines::new());
        let _check = tokio::spawn(deadlines.clone().check());
        for _ in 0..100 {
            let _one = deadlines.watch(Duration::from_secs(1));
            let _two = deadlines.watch(Duration::from_secs(1));
        }
        assert_eq!(deadlines.list.lock().places.len(), 2);
        let began = Instant::now();
        let watch = deadlines.watch(Duration::from_millis(1));
        watch.rearm(Duration::from_millis(150));
        std::future::poll_fn(|cx| watch.poll(cx)).await;
        assert!(began.elapsed() >= Duration::from_millis(150));
    }
}
