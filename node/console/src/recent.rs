//! Caches the latest responses from other nodes. A query takes as long as the slowest node, and a dead node never
//! responds. So only one query of each kind is in flight at a time, shared by all viewers, and pages show the latest
//! response with its age.
//!
//! INVARIANT: an operator of a team neither reads nor fills a cache that others use. Watched by
//! `no_page_shows_a_team_the_data_of_others`.

use crate::{
    ConsoleHost,
    api::{Api, ReadAt},
};
use parking_lot::Mutex;
use proto::admin::{
    HealthReply, HealthRequest, StatusReply, StatusRequest, UpstreamHealthReply, UpstreamHealthRequest,
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{sync::watch, time::timeout};
use tonic::Response;

/// A response younger than this is not refreshed.
const FRESH: Duration = Duration::from_millis(900);
/// A response younger than this is shown at once and refreshed in the background, for the next page.
const RECENT: Duration = Duration::from_secs(3);
/// How long a page waits for a refresh when it has an old response.
const PATIENCE: Duration = Duration::from_millis(400);
/// How long a page waits when it has no response yet.
const FIRST_RESPONSE_WAIT: Duration = Duration::from_millis(2_500);

/// Timeout for a query. It is long because a node without a majority asks the others one by one.
const ASK_TIMEOUT: Duration = Duration::from_secs(15);
/// An older verdict on health says nothing about the present.
const HEALTH_AGE_MAX: Duration = Duration::from_secs(15);
/// A response that was cached for one operator is dropped at this age.
const OWN_AGE_MAX: Duration = Duration::from_secs(60);

/// The latest responses about other nodes.
#[derive(Default)]
pub(crate) struct RecentResponses {
    status: Arc<RecentResponse<StatusReply>>,
    health: Arc<RecentResponse<HealthReply>>,
    targets: Arc<RecentResponse<UpstreamHealthReply>>,
    team_health: OwnResponses<HealthReply>,
    team_targets: OwnResponses<UpstreamHealthReply>,
}

/// A cache for each operator of a team, by the team and the operator's name.
type OwnResponses<T> = Mutex<BTreeMap<(String, String), Arc<RecentResponse<T>>>>;

/// A response and its age.
#[derive(Clone, Debug)]
pub(crate) struct Dated<T> {
    pub answer: Arc<T>,
    pub age: Duration,
}

/// The cache for one kind of response.
struct RecentResponse<T> {
    last: watch::Sender<Option<(Instant, Arc<T>)>>,
    /// Whether a query is in flight.
    is_asked: AtomicBool,
}

impl<T> Default for RecentResponse<T> {
    fn default() -> Self {
        Self { last: watch::Sender::new(None), is_asked: AtomicBool::default() }
    }
}

impl RecentResponses {
    /// The cluster's status. `None` for a team.
    pub(crate) async fn status(&self, admin: &Api) -> Option<Dated<StatusReply>> {
        if admin.confined.is_some() {
            return None;
        }
        let mut client = admin.cluster(ReadAt::Here);
        self.status.get(async move { client.status(StatusRequest {}).await.ok().map(Response::into_inner) }).await
    }

    /// The verdict on the cluster's health, unless it is outdated. A team gets only the problems of its routes.
    pub(crate) async fn health(&self, admin: &Api, host: &dyn ConsoleHost) -> Option<Arc<HealthReply>> {
        let mut client = admin.cluster(ReadAt::Here);
        let cache = admin.confined.as_ref().map_or_else(|| Arc::clone(&self.health), |who| own(&self.team_health, who));
        let of_team = admin.confined.as_ref().map(|(team, _)| host.team_health(team));
        let health = cache.get(async move {
            match of_team {
                Some(health) => Some(health.await),
                None => client.health(HealthRequest {}).await.ok().map(Response::into_inner),
            }
        });
        health.await.filter(|health| health.age < HEALTH_AGE_MAX).map(|health| health.answer)
    }

    /// The health of upstream targets, as each node sees it.
    pub(crate) async fn targets(&self, admin: &Api) -> Option<Dated<UpstreamHealthReply>> {
        let mut client = admin.upstreams(ReadAt::Here);
        let cache =
            admin.confined.as_ref().map_or_else(|| Arc::clone(&self.targets), |who| own(&self.team_targets, who));
        cache.get(async move { client.health(UpstreamHealthRequest {}).await.ok().map(Response::into_inner) }).await
    }
}

fn own<T>(caches: &OwnResponses<T>, operator: &(String, String)) -> Arc<RecentResponse<T>> {
    let mut all = caches.lock();
    all.retain(|_, cache| {
        let is_recent = cache.last.borrow().as_ref().is_some_and(|(at, _)| at.elapsed() < OWN_AGE_MAX);
        is_recent || Arc::strong_count(cache) > 1
    });
    Arc::clone(all.entry(operator.clone()).or_default())
}

impl<T: Send + Sync + 'static> RecentResponse<T> {
    /// Returns the latest response. If it is stale, starts a refresh unless one is in flight, and may wait briefly for
    /// it.
    async fn get(self: &Arc<Self>, ask: impl Future<Output = Option<T>> + Send + 'static) -> Option<Dated<T>> {
        let mut answers = self.last.subscribe();
        let known = answers.borrow_and_update().as_ref().map(|(at, _)| at.elapsed());
        if known.is_none_or(|age| age > FRESH) {
            self.ask(ask);
            let patience = match known {
                Some(age) if age < RECENT => Duration::ZERO,
                Some(_) => PATIENCE,
                None => FIRST_RESPONSE_WAIT,
            };
            let _ = timeout(patience, answers.changed()).await;
        }
        let last = answers.borrow().clone();
        last.map(|(at, answer)| Dated { answer, age: at.elapsed() })
    }

    fn ask(self: &Arc<Self>, ask: impl Future<Output = Option<T>> + Send + 'static) {
        if self.is_asked.swap(true, Ordering::AcqRel) {
            return;
        }
        let this = Arc::clone(self);
        tokio::spawn(async move {
            if let Ok(Some(answer)) = timeout(ASK_TIMEOUT, ask).await {
                this.last.send_replace(Some((Instant::now(), Arc::new(answer))));
            }
            this.is_asked.store(false, Ordering::Release);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stale_response_is_shown_while_the_refresh_hangs() {
        let recent = Arc::new(RecentResponse::<u64>::default());
        assert_eq!(recent.get(async { Some(1) }).await.map(|dated| *dated.answer), Some(1));
        // Backdate the response by `RECENT`.
        recent.last.send_modify(|last| {
            if let Some((at, _)) = last {
                *at = at.checked_sub(RECENT).unwrap_or(*at);
            }
        });
        let dated = recent.get(std::future::pending()).await.unwrap();
        assert_eq!(*dated.answer, 1);
        assert!(dated.age > RECENT);
    }
}
