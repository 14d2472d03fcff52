//! From applied to enforced: hands each new View to the caller's workers, and records the index that they enforce.
//! Apply does not wait for this, and a View is skipped if a newer one exists. Entries that only serve allowances arrive
//! many times a second and change nothing that workers decide by, so they count as enforced without notifying waiting
//! tasks.

mod durable;

use crate::{applied::AppliedState, bugs, start::Publish};
use allowances::inject_bug;
use durable::InForce;
use std::{io, sync::Arc};
use tokio::sync::watch;

/// Publishes Views until the state machine stops. `enforced` advances, and `put_in_force` runs, only once every worker
/// has the View. `enforced` also waits for `sync`: see [`durable`].
pub(crate) async fn publish<F: Future<Output = io::Result<()>>>(
    applied: watch::Receiver<Arc<AppliedState>>,
    publish: Publish,
    enforced: watch::Sender<u64>,
    sync: impl Fn() -> F,
    put_in_force: impl FnMut(&AppliedState),
) {
    let (in_force, to_report) = watch::channel(InForce::default());
    futures::future::join(
        hand_to_workers(applied, publish, in_force, put_in_force),
        durable::report(to_report, enforced, sync),
    )
    .await;
}

async fn hand_to_workers(
    mut applied: watch::Receiver<Arc<AppliedState>>,
    publish: Publish,
    in_force: watch::Sender<InForce>,
    mut put_in_force: impl FnMut(&AppliedState),
) {
    let mut published = None;
    loop {
        let now = Arc::clone(&applied.borrow_and_update());
        let (view, news, index) = (Arc::clone(&now.view), now.news, now.index());
        let is_news = published.is_none_or(|published| news > published);
        if is_news {
            inject_bug!(LeaseBeforeTheState if published.is_some(), bugs::slow_workers().await);
            inject_bug!(EnforcedBeforePublished if published.is_some(), {
                put_in_force(&now);
                in_force.send_replace(InForce { index, published: index });
                bugs::slow_workers().await;
            });
            'publish: {
                inject_bug!(SkipsStates if index.is_multiple_of(10), break 'publish);
                publish(view).await;
            }
            published = Some(index);
        }
        put_in_force(&now);
        in_force.send_replace(InForce { index, published: published.unwrap_or(index) });
        if applied.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::form::{LogIdForm, StoredMembershipForm};
    use futures::FutureExt;
    use machine::State;
    use std::sync::Mutex;
    use tokio::sync::Semaphore;

    fn at(index: u64) -> Arc<AppliedState> {
        let last = Some(LogIdForm { term: 1, node: 1, index });
        Arc::new(AppliedState::new(State::default(), last, StoredMembershipForm::default()))
    }

    #[tokio::test]
    async fn the_enforced_index_waits_for_workers_and_stale_views_are_skipped() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let gate = Arc::new(Semaphore::new(0));
        let (noted, waits) = (Arc::clone(&seen), Arc::clone(&gate));
        let workers: Publish = Arc::new(move |view| {
            let (noted, waits) = (Arc::clone(&noted), Arc::clone(&waits));
            async move {
                waits.acquire().await.unwrap().forget();
                noted.lock().unwrap().push(view.index);
            }
            .boxed()
        });
        let (applied, receive) = watch::channel(at(1));
        let (enforced, mut enforces) = watch::channel(0);
        let task = tokio::spawn(publish(receive, workers, enforced, || async { Ok(()) }, |_| ()));
        tokio::task::yield_now().await;
        for index in 2..=9 {
            applied.send_replace(at(index));
        }
        assert_eq!(*enforces.borrow(), 0, "published is not enforced");
        gate.add_permits(1);
        enforces.wait_for(|index| *index == 1).await.unwrap();
        gate.add_permits(1);
        enforces.wait_for(|index| *index == 9).await.unwrap();
        assert_eq!(*seen.lock().unwrap(), [1, 9]);
        drop(applied);
        task.await.unwrap();
    }

    #[tokio::test]
    async fn allowance_only_entries_are_enforced_without_notifications() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let noted = Arc::clone(&seen);
        let workers: Publish = Arc::new(move |view| {
            noted.lock().unwrap().push(view.index);
            async {}.boxed()
        });
        let (applied, receive) = watch::channel(at(1));
        let (enforced, mut enforces) = watch::channel(0);
        let in_force = watch::Sender::new(0);
        let (notes, mut noted) = (in_force.clone(), in_force.subscribe());
        let task = tokio::spawn(publish(
            receive,
            workers,
            enforced,
            || async { Ok(()) },
            move |applied| {
                notes.send_replace(applied.index());
            },
        ));
        enforces.wait_for(|index| *index == 1).await.unwrap();
        applied.send_replace(Arc::new(AppliedState { news: 1, ..AppliedState::clone(&at(2)) }));
        noted.wait_for(|index| *index == 2).await.unwrap();
        tokio::task::yield_now().await;
        assert_eq!(*enforces.borrow(), 2);
        assert!(!enforces.has_changed().unwrap(), "an entry without news notifies no task");
        applied.send_replace(at(3));
        enforces.changed().await.unwrap();
        assert_eq!(*seen.lock().unwrap(), [1, 3]);
        drop(applied);
        task.await.unwrap();
    }
}
