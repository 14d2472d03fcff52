//! From enforced to reported. A node that restarts alone serves from its own disk, so it must not report a write as
//! enforced before a restart would apply that write again. The log's committed marker is not synced when it is written;
//! this task syncs it. Leases do not wait for that.

use std::io;
use tokio::sync::watch;

/// How far the workers have come.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct InForce {
    /// The index that they enforce.
    pub(crate) index: u64,
    /// The index at which they last got a View. Later entries only served allowances, and need no sync.
    pub(crate) published: u64,
}

/// Advances `enforced` to `in_force`, after a `sync` if the View has changed. Only such changes notify waiting tasks.
pub(crate) async fn report<F: Future<Output = io::Result<()>>>(
    mut in_force: watch::Receiver<InForce>,
    enforced: watch::Sender<u64>,
    sync: impl Fn() -> F,
) {
    let mut synced = 0;
    while in_force.changed().await.is_ok() {
        let InForce { index, published } = *in_force.borrow_and_update();
        let is_news = published > synced;
        // A log that has failed stops the node.
        if is_news && sync().await.is_err() {
            return;
        }
        synced = published;
        enforced.send_if_modified(|enforced| {
            let further = index > *enforced;
            *enforced = index.max(*enforced);
            further && is_news
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::pin::pin;
    use tokio::sync::Semaphore;

    #[test]
    fn a_write_is_reported_only_after_a_sync_and_allowances_need_none() {
        let disk = Semaphore::new(0);
        let (in_force, receive) = watch::channel(InForce::default());
        let (enforced, mut reported) = watch::channel(0);
        let sync = || async { disk.acquire().await.map(|permit| permit.forget()).map_err(io::Error::other) };
        let mut task = pin!(report(receive, enforced, sync));
        let mut step = || {
            assert!(task.as_mut().now_or_never().is_none());
            (reported.has_changed().unwrap(), *reported.borrow_and_update())
        };
        in_force.send_replace(InForce { index: 5, published: 5 });
        assert_eq!(step(), (false, 0));
        // The sync under way may not cover this write.
        in_force.send_replace(InForce { index: 6, published: 6 });
        disk.add_permits(1);
        assert_eq!(step(), (true, 5));
        disk.add_permits(1);
        assert_eq!(step(), (true, 6));
        in_force.send_replace(InForce { index: 9, published: 6 });
        assert_eq!(step(), (false, 9));
    }
}
