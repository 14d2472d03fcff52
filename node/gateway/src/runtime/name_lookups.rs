//! The task that publishes the targets that the lookups of `dns://` and `srv://` names have found, and those that
//! operators have reported.

use crate::{
    forward::{health::NodeTargets, reported::ReportedAddresses},
    state::worker::{Published, Shared},
};
use machine::View;
use std::{sync::Arc, time::Duration};

/// How often the terms of reported addresses are checked. Without a majority, no view arrives that would end them.
const TERM_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until the worker that runs it stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut changes = resolver::changes();
    loop {
        let published = shared.published.load_full();
        let addresses = shared.reported_addresses(&published.view);
        let is_unsettled = published.targets.have_unsettled_reports();
        if is_unsettled
            || !addresses.is_same(published.targets.addresses())
            || published.targets.iter().any(|of| !of.upstream.names.is_empty())
        {
            publish(&shared);
        }
        drop(published);
        tokio::select! {
            () = tokio::time::sleep(TERM_CHECK_INTERVAL), if is_unsettled || addresses.has_terms() => {}
            _ = changes.changed() => {}
            // A result may have arrived while targets without it were being published.
            () = shared.discovery.names.notified() => {}
        }
    }
}

impl Shared {
    /// The reported addresses that may be used now.
    pub(super) fn reported_addresses(&self, view: &View) -> ReportedAddresses {
        ReportedAddresses::of(&view.registry, self.clock.presumed(), self.clock.boot_us())
    }
}

/// Publishes the current targets to the workers, if they have changed.
fn publish(shared: &Shared) {
    let mut has_changed = false;
    shared.published.rcu(|published| {
        let addresses = shared.reported_addresses(&published.view);
        let targets = NodeTargets::of(&published.compiled.upstreams, addresses, &published.targets, &shared.discovery);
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
