//! `quorate-controller`: configures a Quorate cluster from Gateway API objects.
//!
//! `lease.rs` elects one process. In it, `watch.rs` keeps a copy of the objects, `reconcile.rs` translates them and has
//! `cluster.rs` apply the result, and `writer.rs` writes statuses and Services back. `pods.rs` reports the ready pods of
//! backends. The translation itself is the crate `kubernetes`. A process that loses the Lease drops all of this, so it never acts on an old copy.

mod api;
mod classes;
mod cluster;
mod lease;
mod ops;
mod options;
mod pods;
mod reconcile;
mod services;
mod watch;
mod writer;

use api::KubeApi;
use clap::Parser;
use lease::{ApiContact, LeaderLease};
use ops::ControllerHealth;
use options::ControllerOptions;
use reconcile::Reconciler;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::error::Error;
use std::process::ExitCode;
use std::sync::Arc;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::{filter::Targets, layer::SubscriberExt, util::SubscriberInitExt};
use watch::ObjectCache;

fn main() -> ExitCode {
    let options = ControllerOptions::parse();
    // Libraries log nothing: kube would quote a response that it cannot decode, which may hold a Secret.
    let own = Targets::new().with_target(env!("CARGO_CRATE_NAME"), options.log_level);
    let lines = tracing_subscriber::fmt::layer().json().flatten_event(true).with_writer(std::io::stderr);
    tracing_subscriber::registry().with(lines).with(own).init();
    match run(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "the controller cannot start");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &ControllerOptions) -> Result<(), Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(serve(options));
    // A name lookup that hangs must not delay the exit.
    runtime.shutdown_background();
    outcome
}

async fn serve(options: &ControllerOptions) -> Result<(), Box<dyn Error>> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let listener = tokio::net::TcpListener::bind(options.ops_bind).await;
    let listener = listener.map_err(|error| format!("--ops-bind {}: {error}", options.ops_bind))?;
    let api = KubeApi::from_environment().await?;
    let health = Arc::new(ControllerHealth::default());
    let mut lease = LeaderLease::new(&api, options, &health);
    tracing::info!(ops = %listener.local_addr()?, version = quoratectl::unattended::VERSION, "started");
    let terms = async {
        loop {
            let acquired = lease.acquire().await;
            let contact = ApiContact::default();
            tokio::select! {
                biased;
                () = lease.keep(acquired, &contact) => {}
                never = lead(&api, options, &health, &contact) => match never {},
            }
        }
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = ops::serve(listener, Arc::clone(&health)) => {}
        () = terms => {}
    }
    lease.release().await;
    tracing::info!("stopped");
    Ok(())
}

/// The work of the process that holds the Lease.
async fn lead(
    api: &KubeApi,
    options: &ControllerOptions,
    health: &ControllerHealth,
    contact: &ApiContact,
) -> Infallible {
    let cache = ObjectCache::new(api, options, health);
    let (writes, queue) = tokio::sync::watch::channel(Arc::default());
    let (backends, applied) = tokio::sync::watch::channel(BTreeMap::new());
    tokio::select! {
        never = cache.follow() => never,
        never = pods::run(&cache, applied, options, health, contact) => never,
        never = writer::run(api, queue, health) => never,
        never = Reconciler::new(api, &cache, options, health, backends).run(writes) => never,
    }
}
