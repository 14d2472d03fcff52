//! The tasks that resolve the names of upstreams and publish their targets. `forward/discovery.rs` has the lookups.

use crate::{
    forward::{
        discovery::{DiscoveredServers, DnsQuery, TTL_MAX, ask, question, resolver},
        health::NodeTargets,
    },
    state::worker::{Published, Shared},
};
use hickory_resolver::TokioResolver;
use metrics::counter;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

/// Minimum interval between lookups of a name, whatever its TTL.
const TTL_MIN: Duration = Duration::from_secs(1);

/// Initial backoff after a failed lookup. It doubles with each further failure.
const RETRY_MIN: Duration = Duration::from_secs(1);

const RETRY_MAX: Duration = Duration::from_secs(30);

/// Tracks the names of all upstreams, until the worker that runs it stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut resolver: Option<Arc<TokioResolver>> = None;
    loop {
        let names = names(&shared);
        let has_names = !names.is_empty();
        if has_names && resolver.is_none() {
            match self::resolver(&shared.settings.dns_servers) {
                Ok(made) => resolver = Some(Arc::new(made)),
                Err(error) => tracing::error!(%error, "cannot create a DNS resolver: upstream names are not resolved"),
            }
        }
        for question in names {
            let Some(resolver) = &resolver else { break };
            if !shared.discovery.answers.lock().contains_key(&question) {
                shared.discovery.answers.lock().insert(question.clone(), None);
                tokio::spawn(follow(Arc::clone(&shared), Arc::clone(resolver), question));
            }
        }
        // A DNS answer may have arrived while a view without it was being published.
        if has_names {
            publish(&shared);
        }
        shared.discovery.names.notified().await;
    }
}

fn names(shared: &Shared) -> Vec<DnsQuery> {
    let published = shared.published.load();
    published.compiled.upstreams.iter().flat_map(|upstream| &upstream.names).map(question).collect()
}

/// Re-resolves one name for as long as an upstream uses it.
async fn follow(shared: Arc<Shared>, resolver: Arc<TokioResolver>, question: DnsQuery) {
    let mut retry = RETRY_MIN;
    loop {
        let known = shared.discovery.answers.lock().get(&question).cloned().flatten().unwrap_or_default();
        let (ttl, failure) = match ask(&resolver, &question, &known).await {
            Ok(DiscoveredServers { servers, valid_until, failure }) => {
                if *known != *servers {
                    tracing::info!(
                        name = question.1,
                        servers = servers.len(),
                        "the DNS records of an upstream changed"
                    );
                    shared.discovery.answers.lock().insert(question.clone(), Some(servers.into()));
                    publish(&shared);
                }
                (valid_until.saturating_duration_since(std::time::Instant::now()), failure)
            }
            Err(error) => (TTL_MAX, Some(error)),
        };
        let mut wait = ttl.clamp(TTL_MIN, TTL_MAX);
        if let Some(error) = failure {
            tracing::warn!(name = question.1, error, "the DNS lookup for an upstream failed: the last result is kept");
            counter!(metric_names::DNS_FAILURES_TOTAL, "name" => question.1.clone()).increment(1);
            wait = wait.min(retry);
            retry = (retry * 2).min(RETRY_MAX);
        } else {
            retry = RETRY_MIN;
        }
        sleep(wait).await;
        // Check and remove under the lock, so that `run` sees the name as either still tracked or gone.
        let mut answers = shared.discovery.answers.lock();
        if !names(&shared).contains(&question) {
            answers.remove(&question);
            return;
        }
    }
}

/// Publishes the current targets to the workers, if they have changed.
fn publish(shared: &Shared) {
    let mut has_changed = false;
    shared.published.rcu(|published| {
        let targets = NodeTargets::of(&published.compiled.upstreams, &published.targets, &shared.discovery);
        has_changed = !targets.is_same(&published.targets);
        if !has_changed {
            return Arc::clone(published);
        }
        let Published { view, compiled, limits, firewall, .. } = &**published;
        let (view, compiled, limits) = (Arc::clone(view), Arc::clone(compiled), Arc::clone(limits));
        Arc::new(Published { view, compiled, limits, targets: Arc::new(targets), firewall: firewall.clone() })
    });
    if has_changed {
        shared.discovery.found.notify_waiters();
        shared.target_checks.notify_one();
    }
}
