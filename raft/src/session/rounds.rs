//! Shares one quorum round among the lease renewals that arrive together, so that the number of rounds does not grow
//! with the number of members.

use crate::types::lock;
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{sync::watch, time::Instant};

/// The quorum rounds of one leadership.
#[derive(Debug, Default)]
pub(crate) struct QuorumRounds(Arc<Mutex<NextRound>>);

#[derive(Debug, Default)]
struct NextRound {
    /// The future result of a round that has callers and has not begun.
    result: Option<watch::Receiver<Option<u64>>>,
    not_before: Option<Instant>,
}

impl QuorumRounds {
    /// The read index of a round that begins after this call; `None` if the round fails.
    ///
    /// The first caller of a round provides it: `prepare` returns a future that ends the wait early, and the round
    /// itself, which must be bounded in time and do nothing until it is polled. A round begins at once, or `gap` after
    /// the previous one began.
    pub(crate) async fn join<H, R>(&self, gap: Duration, prepare: impl FnOnce() -> (H, R)) -> Option<u64>
    where
        H: Future<Output = ()> + Send + 'static,
        R: Future<Output = Option<u64>> + Send + 'static,
    {
        let mut result = {
            let mut next = lock(&self.0);
            let not_before = next.not_before.filter(|not_before| *not_before > Instant::now());
            let begin = || {
                let ((hurry, round), rounds) = (prepare(), Arc::clone(&self.0));
                let (finished, result) = watch::channel(None);
                tokio::spawn(async move {
                    if let Some(not_before) = not_before {
                        let _: Result<_, _> = tokio::time::timeout_at(not_before, hurry).await;
                    }
                    // INVARIANT: no caller joins a round that has begun, because its confirmation could be older than
                    // that caller's report (`a_caller_never_gets_a_round_that_began_before_it`).
                    *lock(&rounds) = NextRound { result: None, not_before: Some(Instant::now() + gap) };
                    if let Some(index) = round.await {
                        finished.send_replace(Some(index));
                    }
                });
                result
            };
            next.result.get_or_insert_with(begin).clone()
        };
        result.wait_for(Option::is_some).await.ok().and_then(|index| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt, future::join_all};
    use std::future::{pending, ready};
    use tokio::sync::oneshot;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[tokio::test]
    async fn callers_that_arrive_together_share_a_round() {
        let rounds = QuorumRounds::default();
        let callers = (1..=50).map(|index| rounds.join(Duration::ZERO, move || (pending(), ready(Some(index)))));
        assert_eq!(join_all(callers).await, [Some(1); 50]);
        assert_eq!(rounds.join(Duration::ZERO, || (pending(), ready(None))).await, None, "the round has failed");
    }

    #[tokio::test]
    async fn a_caller_never_gets_a_round_that_began_before_it() {
        let rounds = QuorumRounds::default();
        let ((begins, has_begun), (finish, finished)) = (oneshot::channel(), oneshot::channel());
        let slow = async move {
            begins.send(()).unwrap();
            finished.await.ok()
        };
        let mut first = Box::pin(rounds.join(Duration::ZERO, || (pending(), slow)));
        assert_eq!((&mut first).now_or_never(), None);
        has_begun.await.unwrap();
        let mut second = Box::pin(rounds.join(Duration::ZERO, || (pending(), ready(Some(2)))));
        assert_eq!((&mut second).now_or_never(), None);
        finish.send(1).unwrap();
        assert_eq!((first.await, second.await), (Some(1), Some(2)));
    }

    #[tokio::test]
    async fn the_next_round_waits_for_the_gap_unless_it_is_hurried() {
        let rounds = QuorumRounds::default();
        assert_eq!(rounds.join(HOUR, || (pending(), ready(Some(1)))).await, Some(1));
        let (hurry, hurried) = oneshot::channel::<()>();
        let mut second = Box::pin(rounds.join(HOUR, || (hurried.map(drop), ready(Some(2)))));
        for _ in 0..5 {
            assert_eq!((&mut second).now_or_never(), None);
            tokio::task::yield_now().await;
        }
        drop(hurry);
        assert_eq!(second.await, Some(2));
    }
}
