//! Publishes each new `View` on this node: first to the TLS settings, then to the gateway's workers. Only then does the
//! view count as enforced.

use gateway;
use machine::View;
use parking_lot::Mutex;
use pki::trust::Trust;
use std::sync::Arc;

/// Publishes views. Clones share state.
#[derive(Clone)]
pub(super) struct Publishing {
    trust: Trust,
    slot: Arc<Mutex<GatewaySlot>>,
}

/// The gateway, once it runs, and the view that it must start with.
#[derive(Default)]
struct GatewaySlot {
    latest: Option<Arc<View>>,
    gateway: Option<gateway::GatewayHandle>,
}

impl Publishing {
    pub(super) fn new(trust: Trust) -> Self {
        Self { trust, slot: Arc::default() }
    }

    /// The callback that Raft calls with each new view. Before the gateway runs, a view counts as enforced at once,
    /// because no worker could still be using an older one.
    pub(super) fn publish(&self) -> raft::Publish {
        let publishing = self.clone();
        Arc::new(move |view| {
            let publishing = publishing.clone();
            Box::pin(async move {
                if let Err(error) = publishing.trust.follow(&view) {
                    tracing::error!(
                        %error,
                        "the cluster's CA certificates cannot be used: the previous ones stay in force"
                    );
                }
                let gateway = {
                    let mut slot = publishing.slot.lock();
                    slot.latest = Some(Arc::clone(&view));
                    slot.gateway.clone()
                };
                if let Some(gateway) = gateway {
                    gateway.publish(view).await;
                }
            })
        })
    }

    /// Starts the gateway with the newest view. Holding the lock ensures that the gateway never starts with a view
    /// older than one that already counts as enforced.
    pub(super) fn start<E>(
        &self,
        at_least: Arc<View>,
        start: impl FnOnce(Arc<View>) -> Result<gateway::GatewayHandle, E>,
    ) -> Result<gateway::GatewayHandle, E> {
        let mut slot = self.slot.lock();
        let newest = match &slot.latest {
            Some(latest) if latest.index > at_least.index => Arc::clone(latest),
            _ => at_least,
        };
        let gateway = start(newest)?;
        slot.gateway = Some(gateway.clone());
        Ok(gateway)
    }
}
