//! The exact cause of a failed connection to a target, where its reason code covers several. Requests do not carry it:
//! it is looked up when a failed request is recorded, or when an operator asks about the targets.

use super::health::UpstreamTargets;
use reasons::Reason;
use resources::compile::HandshakeFailure;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Why a target cannot be reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConnectCause {
    /// No lookup of this name has found an address.
    Unresolved(Arc<str>),
    /// The last TLS handshake that failed.
    Handshake(Arc<HandshakeFailure>),
}

impl ConnectCause {
    /// One word for it, if it has one.
    #[must_use]
    pub fn code(&self) -> Option<&'static str> {
        match self {
            Self::Unresolved(_) => Some(Reason::NameUnresolved.code()),
            Self::Handshake(failure) => failure.code(),
        }
    }
}

impl UpstreamTargets {
    pub(super) fn note_handshake(&self, target: usize, failure: HandshakeFailure) {
        if let Some(health) = self.targets.get(target) {
            *health.handshake.lock() = Some(Arc::new(failure));
        }
    }

    /// The cause for a request that has failed with `reason`. `tried` is its last target.
    #[cold]
    pub(crate) fn cause_of_request(&self, tried: Option<&str>, reason: Reason) -> Option<ConnectCause> {
        let index = || self.upstream.targets.iter().position(|target| Some(&*target.text) == tried);
        match reason {
            Reason::NoTarget => {
                self.hosts.unresolved(&self.upstream).pop().map(|(name, _)| ConnectCause::Unresolved(name))
            }
            Reason::TlsNotAccepted | Reason::ConnectRefused | Reason::ConnectTimeout => self.cause(index()?, reason),
            // These replace the reason of the connection, which has ejected the target.
            Reason::ForwardAuthUnreachable | Reason::ForwardAuthTimeout => {
                let index = index()?;
                let (reason, _) = (*self.targets.get(index)?.away.lock())?;
                self.cause(index, reason)
            }
            _ => None,
        }
    }

    pub(super) fn cause(&self, target: usize, reason: Reason) -> Option<ConnectCause> {
        match self.hosts.explain(target, reason) {
            Reason::NameUnresolved => {
                Some(ConnectCause::Unresolved(self.upstream.targets.get(target)?.host.as_str().into()))
            }
            Reason::TlsNotAccepted => self.targets.get(target)?.handshake.lock().clone().map(ConnectCause::Handshake),
            _ => None,
        }
    }
}
