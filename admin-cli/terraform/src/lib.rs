//! Terraform's plugin protocol, version 6: provider startup, authentication, requests and responses. Resource types and
//! their behaviour are not defined here. Requests are passed to the caller, which may handle them sequentially or
//! concurrently.

mod handshake;
mod service;
pub mod value;

pub use handshake::{ServeError, is_started_by_terraform, serve};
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

/// Where an attribute's value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttributeSource {
    /// Required in the configuration.
    Configuration,
    /// Optional in the configuration.
    OptionalInConfiguration,
    /// Optional in the configuration, otherwise computed by the provider.
    Both,
    /// Computed by the provider.
    Provider,
}

/// An attribute of a resource, or of the provider.
#[derive(Clone, Copy, Debug)]
pub struct Attribute {
    /// The name used in configurations.
    pub name: &'static str,
    /// A type in JSON: `"string"`, `["list","string"]`, `"dynamic"`.
    pub kind: &'static str,
    /// The description shown to users.
    pub description: &'static str,
    /// Where the value comes from.
    pub value_source: AttributeSource,
    /// Whether Terraform must not print it.
    pub is_sensitive: bool,
}

/// The schemas of a provider and its resource types.
#[derive(Clone, Debug, Default)]
pub struct Schemas {
    /// The provider's own attributes.
    pub provider: &'static [Attribute],
    /// The description and attributes of each resource type, by type name.
    pub resources: BTreeMap<String, (&'static str, &'static [Attribute])>,
}

/// A request from Terraform. States are objects; a null state means that the resource does not exist. Private bytes
/// belong to the provider, and Terraform stores them with the state.
#[derive(Clone, Debug)]
pub enum ProviderRequest {
    /// Configures the provider. Sent before the other requests.
    Configure {
        /// The attributes of the provider.
        config: Value,
    },
    /// Reads a resource's current state.
    Read {
        /// The type of the resource.
        kind: String,
        /// The last known state.
        state: Value,
        /// The stored private bytes.
        private: Vec<u8>,
    },
    /// Plans a change without applying it.
    Plan {
        /// The type of the resource.
        kind: String,
        /// The current state.
        prior: Value,
        /// The state that the configuration asks for. Computed attributes keep their current value or are null.
        proposed: Value,
        /// The stored private bytes.
        private: Vec<u8>,
    },
    /// Applies a planned change.
    Apply {
        /// The type of the resource.
        kind: String,
        /// The current state.
        prior: Value,
        /// The planned state, with all values that are known by now.
        planned: Value,
        /// The private bytes from the plan.
        private: Vec<u8>,
    },
    /// Imports an existing resource.
    Import {
        /// The type of the resource.
        kind: String,
        /// The id that the user gave.
        id: String,
    },
}

/// The provider's response to a request.
#[derive(Clone, Debug)]
pub struct ProviderResponse {
    /// The resource's current or planned state.
    pub state: Value,
    /// Private bytes for Terraform to store.
    pub private: Vec<u8>,
    /// For a plan: changed attributes that force the resource to be replaced.
    pub replace: Vec<&'static str>,
    /// Errors and warnings for the user.
    pub remarks: Vec<ProviderDiagnostic>,
}

impl ProviderResponse {
    /// Creates a response with only a state.
    #[must_use]
    pub const fn state(state: Value) -> Self {
        Self { state, private: Vec::new(), replace: Vec::new(), remarks: Vec::new() }
    }

    /// Sets the private bytes.
    #[must_use]
    pub fn keep(mut self, private: impl Into<Vec<u8>>) -> Self {
        self.private = private.into();
        self
    }
}

/// An error or a warning.
#[derive(Clone, Debug)]
pub struct ProviderDiagnostic {
    /// True for an error, false for a warning.
    pub is_error: bool,
    /// A one-line summary.
    pub summary: String,
    /// What to do about it; may be empty.
    pub detail: String,
    /// The attribute that the diagnostic refers to.
    pub attribute: Option<&'static str>,
}

/// A pending call from Terraform. Dropping it returns an error to Terraform.
#[derive(Debug)]
pub struct ProviderCall {
    /// The request.
    pub ask: ProviderRequest,
    answer: oneshot::Sender<ProviderResponse>,
}

impl ProviderCall {
    /// Splits the call into its request and a function that sends the response.
    pub fn split(self) -> (ProviderRequest, impl FnOnce(ProviderResponse)) {
        let Self { ask, answer } = self;
        // Terraform may have stopped waiting.
        (ask, move |said| drop(answer.send(said)))
    }
}
