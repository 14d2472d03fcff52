//! Reports the ready pods of backends to the cluster, beside the applies, which never delay it.
//!
//! Each report renews all addresses for a term. None is sent while the EndpointSlices may be out of date, so that nodes
//! go back to the Services' names before another pod can have one of the addresses.

use crate::lease::ApiContact;
use crate::ops::{ControllerHealth, ControllerPart};
use crate::options::ControllerOptions;
use crate::reconcile::described;
use crate::watch::ObjectCache;
use kubernetes::{ADDRESSES_PER_REPORT_MAX, BackendPods};
use proto::admin::addresses_client::AddressesClient;
use proto::admin::{ReportAddressesRequest, UpstreamAddresses, WriteOptions};
use quoratectl::unattended::{Failure, UnattendedSession};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::transport::Channel;

/// A third of the term.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// The least time between two reports, which joins the changes of a rollout.
const GATHER_TIME: Duration = Duration::from_millis(100);
/// The limit of one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The pods of each upstream.
pub type WantedPods = BTreeMap<String, BackendPods>;

/// What the cluster is known to hold.
#[derive(Default)]
struct ReportedPods {
    /// Of the last report, or 0 if the next one must be complete.
    follows: u64,
    upstreams: BTreeMap<String, (BackendPods, Vec<SocketAddr>)>,
}

/// Follows the EndpointSlices, and the backends of the applied translations.
pub async fn run(
    cache: &ObjectCache<'_>,
    mut backends: Receiver<WantedPods>,
    options: &ControllerOptions,
    health: &ControllerHealth,
    contact: &ApiContact,
) -> Infallible {
    let (mut session, mut reported, mut due) = (None::<UnattendedSession>, ReportedPods::default(), Instant::now());
    loop {
        tokio::select! {
            Ok(()) = backends.changed() => {}
            () = cache.pods_changed.notified() => {}
            () = sleep_until(due) => {}
        }
        while !contact.is_recent() {
            sleep(GATHER_TIME).await;
        }
        let began = Instant::now();
        let changes = reported.changes(cache, &backends.borrow_and_update());
        match changes {
            Some(changes) if !changes.is_empty() || (due <= began && reported.follows != 0) => {
                let report = async {
                    let open = session.take().filter(|session| !session.is_outdated());
                    let open = open.map_or_else(|| UnattendedSession::open(&options.context, CALL_TIMEOUT), Ok)?;
                    reported.send(session.insert(open), changes).await
                };
                let outcome = report.await;
                due = if outcome.is_ok() { began + RENEWAL_INTERVAL } else { began };
                match outcome {
                    Ok(()) => health.report(ControllerPart::Pods, Ok(())),
                    // An upstream was deleted, or another process has reported.
                    Err(failure) if failure.kind == "conflict" => reported = ReportedPods::default(),
                    Err(failure) => {
                        (session, reported) = (None, ReportedPods::default());
                        health.report(ControllerPart::Pods, Err(described("no pods are reported", failure)));
                        sleep(GATHER_TIME * 4).await;
                    }
                }
            }
            _ if due <= began => due = began + RENEWAL_INTERVAL,
            _ => {}
        }
        sleep_until(began + GATHER_TIME).await;
    }
}

type PodChange = (String, (BackendPods, Vec<SocketAddr>));

impl ReportedPods {
    /// The upstreams whose addresses differ from the reported ones. `None` if the EndpointSlices are not current.
    fn changes(&mut self, cache: &ObjectCache<'_>, wanted: &WantedPods) -> Option<Vec<PodChange>> {
        // Only a complete report withdraws an upstream.
        if self.upstreams.keys().any(|name| !wanted.contains_key(name)) {
            *self = Self::default();
        }
        cache.read_pods(|table, has_changed| {
            let change = |(name, pods): (&String, &BackendPods)| {
                let before =
                    self.upstreams.get(name).filter(|(known, _)| known == pods).map(|(_, addresses)| addresses);
                let addresses = (before.is_none() || has_changed(&pods.service)).then(|| table.addresses(pods))?;
                if let Some(address) = table.refused(pods) {
                    tracing::warn!(service = %pods.service, %address, "a pod outside controller.podNetworks gets no requests");
                }
                (before != Some(&addresses)).then(|| (name.clone(), (pods.clone(), addresses)))
            };
            wanted.iter().filter_map(change).collect()
        })
    }

    /// Sends at least one report.
    async fn send(&mut self, session: &UnattendedSession, mut changes: Vec<PodChange>) -> Result<(), Failure> {
        loop {
            let mut size = 0;
            let fits = |(_, (_, addresses)): &&PodChange| {
                size += addresses.len().max(1);
                size <= ADDRESSES_PER_REPORT_MAX
            };
            let rest = changes.split_off(changes.iter().take_while(fits).count());
            let of_change = |(name, (_, addresses)): &PodChange| UpstreamAddresses {
                upstream: name.clone(),
                addresses: addresses.iter().map(ToString::to_string).collect(),
            };
            let (follows, upstreams) = (self.follows, Vec::from_iter(changes.iter().map(of_change)));
            let call = async |channel: Channel, write: WriteOptions| {
                let request = ReportAddressesRequest { write: Some(write), follows, upstreams: upstreams.clone() };
                AddressesClient::new(channel).report(request).await
            };
            let reply = session.write(call).await?;
            self.follows = reply.report;
            self.upstreams.extend(changes);
            // The next report names them again.
            self.upstreams.retain(|name, _| !reply.skipped.contains(name));
            if rest.is_empty() {
                return Ok(());
            }
            changes = rest;
        }
    }
}
