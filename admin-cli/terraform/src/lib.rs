//! Terraform's plugin protocol, version 6: how a provider is started, proves itself, is asked and answers. What resources there are and what
//! they do is not here: questions go to who serves them, one by one or side by side.

mod handshake;
mod service;
pub mod value;

pub use handshake::{ServeError, is_asked_for, serve};
pub use rmpv::Value;

use std::collections::BTreeMap;
use tokio::sync::oneshot;

#[allow(missing_docs, clippy::all, clippy::pedantic, reason = "generated; the protocol files carry the comments")]
mod protocol {
    tonic::include_proto!("tfplugin6");
}
#[allow(missing_docs, clippy::all, clippy::pedantic, reason = "generated; the protocol files carry the comments")]
mod plugin {
    tonic::include_proto!("plugin");
}

/// Who says what an attribute is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttributeSource {
    /// The configuration, always.
    Configuration,
    /// The configuration, if it wants to.
    ConfigurationMaybe,
    /// The configuration if it wants to, otherwise the provider.
    Both,
    /// The provider.
    Provider,
}

/// An attribute of a resource, or of the provider.
#[derive(Clone, Copy, Debug)]
pub struct Attribute {
    /// As configurations name it.
    pub name: &'static str,
    /// A type in JSON: `"string"`, `["list","string"]`, `"dynamic"`.
    pub kind: &'static str,
    /// For people.
    pub description: &'static str,
    /// Who says what it is.
    pub said_by: AttributeSource,
    /// Whether Terraform must not print it.
    pub is_sensitive: bool,
}

/// What a provider has.
#[derive(Clone, Debug, Default)]
pub struct Schemas {
    /// How it is configured.
    pub provider: &'static [Attribute],
    /// Its resources by type, each with what it is.
    pub resources: BTreeMap<String, (&'static str, &'static [Attribute])>,
}

/// What Terraform wants to know, or to be done. States are objects; one that is null stands for a resource that is not there. Private bytes are
/// the provider's own: Terraform keeps them with the state.
#[derive(Clone, Debug)]
pub enum ProviderRequest {
    /// Comes first.
    Configure {
        /// The attributes of the provider.
        config: Value,
    },
    /// How a resource is now.
    Read {
        /// Its type.
        kind: String,
        /// How it was.
        state: Value,
        /// As they were kept.
        private: Vec<u8>,
    },
    /// What a change would do. It does nothing.
    Plan {
        /// The type of the resource.
        kind: String,
        /// How it is.
        prior: Value,
        /// How the configuration wants it; what only the provider says is as it is, or null.
        proposed: Value,
        /// As they were kept.
        private: Vec<u8>,
    },
    /// Do what was planned.
    Apply {
        /// The type of the resource.
        kind: String,
        /// How it is.
        prior: Value,
        /// What was planned, with all that is known by now.
        planned: Value,
        /// As they were planned.
        private: Vec<u8>,
    },
    /// Find what is there already.
    Import {
        /// The type of the resource.
        kind: String,
        /// As the user names it.
        id: String,
    },
}

/// What a provider answers.
#[derive(Clone, Debug)]
pub struct ProviderResponse {
    /// How the resource is, or will be.
    pub state: Value,
    /// For Terraform to keep.
    pub private: Vec<u8>,
    /// Of a plan: attributes that cannot be changed, so that the resource must be made again.
    pub replace: Vec<&'static str>,
    /// For the user.
    pub remarks: Vec<ProviderDiagnostic>,
}

impl ProviderResponse {
    /// The resource is, or will be, like this.
    #[must_use]
    pub const fn state(state: Value) -> Self {
        Self { state, private: Vec::new(), replace: Vec::new(), remarks: Vec::new() }
    }

    /// Keeps these bytes with it.
    #[must_use]
    pub fn keep(mut self, private: impl Into<Vec<u8>>) -> Self {
        self.private = private.into();
        self
    }
}

/// An error or a warning.
#[derive(Clone, Debug)]
pub struct ProviderDiagnostic {
    /// Whether something was not done.
    pub is_error: bool,
    /// In one line.
    pub summary: String,
    /// What to do about it; may be empty.
    pub detail: String,
    /// The attribute that it is about.
    pub attribute: Option<&'static str>,
}

/// A question of Terraform's. One that is dropped is answered with an error.
#[derive(Debug)]
pub struct ProviderCall {
    /// What it wants.
    pub ask: ProviderRequest,
    answer: oneshot::Sender<ProviderResponse>,
}

impl ProviderCall {
    /// Splits it into what is asked and where the answer goes.
    pub fn split(self) -> (ProviderRequest, impl FnOnce(ProviderResponse)) {
        let Self { ask, answer } = self;
        // Terraform may have stopped waiting.
        (ask, move |said| drop(answer.send(said)))
    }
}
