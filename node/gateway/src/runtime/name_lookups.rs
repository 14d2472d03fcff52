//! The task that publishes the targets that the lookups of `dns://` and `srv://` names have found.

use crate::{
    forward::health::NodeTargets,
    state::worker::{Published, Shared},
};
use std::sync::Arc;

/// Runs until the worker that runs it stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut changes = resolver::changes();
    loop {
        if shared.published.load().compiled.upstreams.iter().any(|upstream| !upstream.names.is_empty()) {
            publish(&shared);
        }
        tokio::select! {
            _ = changes.changed() => {}
            // A result may have arrived while targets without it were being published.
            () = shared.discovery.names.notified() => {}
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
