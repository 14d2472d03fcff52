//! Translates the objects of the Kubernetes Gateway API into one resource file, the secrets and Services that it needs,
//! and a status for each object. It is a pure function: it reads no clock and calls no API. The controller and
//! `quorate import gateway-api` call it. `docs/rules/gateway-api.md` has the exact behaviour.
//!
//! Gateways become listeners (`gateway`), each rule of a route becomes matches with an action (`route`), and `table`
//! arranges the matches so that Quorate's route table chooses as the standard does.
//!
//! INVARIANT: the file always passes the planner. Each piece that a user wrote is checked alone (`check`), and a piece
//! that fails is closed or left out. Watched by `src/tests/generated.rs`.

mod backend;
mod certificate;
mod check;
mod endpoints;
mod foreign;
mod gateway;
mod guard;
mod names;
mod object;
mod output;
mod ports;
mod route;
mod spec;
mod status;
mod table;
#[cfg(test)]
mod tests;

pub use certificate::PrivateKeyPem;
pub use endpoints::{BackendPods, EndpointTable};
pub use foreign::{FOREIGN_DOMAINS, foreign_annotations, is_foreign_domain};
pub use gateway::ServicePermissions;
pub use machine::cap::ADDRESSES_PER_REPORT_MAX;
pub use object::{KubeKind, KubeObjects, ObjectKey};
pub use output::GatewayTranslation;
pub use ports::{GatewayPort, GatewayService, PortLedger};
pub use status::{Enforcement, ObjectStatus};

use std::{collections::BTreeMap, ops::RangeInclusive};

/// The default `controllerName` of the GatewayClasses that are translated.
pub const CONTROLLER_NAME: &str = "quorate.dev/gateway-controller";
/// The label of every Service that leads to a Gateway's listeners.
pub const GATEWAY_LABEL: &str = "quorate.dev/gateway";
/// The beginning of the name of every secret of a translation, and of the resources of its objects.
pub const SECRET_PREFIX: &str = machine::owner::KUBERNETES_PREFIX;
/// The owner of the controller's resources.
pub const OWNER: &str = machine::owner::KUBERNETES;

/// The `supportedFeatures` of a GatewayClass, in the alphabetical order that the standard requires.
pub const SUPPORTED_FEATURES: [&str; 37] = [
    "BackendTLSPolicy",
    "BackendTLSPolicySANValidation",
    "GRPCRoute",
    "GRPCRouteNamedRouteRule",
    "Gateway",
    "GatewayAddressEmpty",
    "GatewayBackendClientCertificate",
    "GatewayFrontendClientCertificateValidation",
    "GatewayHTTPListenerIsolation",
    "GatewayHTTPSListenerDetectMisdirectedRequests",
    "GatewayPort8080",
    "GatewayStaticAddresses",
    "HTTPRoute",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendRequestHeaderModification",
    "HTTPRouteBackendTimeout",
    "HTTPRouteCORS",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestMirror",
    "HTTPRouteRequestMultipleMirrors",
    "HTTPRouteRequestPercentageMirror",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteSchemeRedirect",
    "ReferenceGrant",
];

/// The facts of an installation.
#[derive(Clone, Debug)]
pub struct TranslationSettings {
    /// Only the Gateways whose class has this `controllerName` are translated.
    pub controller_name: String,
    /// The DNS domain of the Kubernetes cluster.
    pub cluster_domain: String,
    /// The namespace of the nodes' pods, and therefore of the Gateways' Services.
    pub service_namespace: String,
    /// The ports that nodes open for listeners. The last one is kept for the responses of unresolved backends.
    pub pod_ports: RangeInclusive<u16>,
    /// The cluster's feature level. What needs a later one is not supported yet.
    pub feature_level: u32,
    /// The operator who reports the [ready pods](EndpointTable) of backends. Without one, requests go to Services.
    pub pod_operator: String,
    /// The networks that pods must lie in.
    pub pod_networks: Vec<ipnet::IpNet>,
    /// What a Gateway may ask of its Service.
    pub services: ServicePermissions,
}

impl Default for TranslationSettings {
    fn default() -> Self {
        Self {
            controller_name: CONTROLLER_NAME.to_owned(),
            cluster_domain: "cluster.local".to_owned(),
            service_namespace: "quorate".to_owned(),
            pod_ports: 10_000..=19_999,
            feature_level: machine::FEATURE_LEVEL_MAX,
            pod_operator: String::new(),
            pod_networks: Vec::new(),
            services: ServicePermissions::default(),
        }
    }
}

/// Why the cluster rejected a resource of an object. The object is then closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterRejection {
    /// The cluster's error, for the object's status.
    pub message: String,
    /// Whether the closed object was rejected too. Nothing of it then stays in the file.
    pub is_repeated: bool,
}

/// Everything that a translation depends on.
#[derive(Clone, Copy)]
pub struct TranslationInput<'a> {
    /// A complete list of each kind.
    pub objects: &'a KubeObjects,
    /// The facts of the installation.
    pub settings: &'a TranslationSettings,
    /// The ledger of the previous translation.
    pub ports: &'a PortLedger,
    /// The objects that [`GatewayTranslation::source_of`] named for the errors of an apply.
    pub rejected: &'a BTreeMap<ObjectKey, ClusterRejection>,
    /// The current time.
    pub now: jiff::Timestamp,
}

/// Remembers the checks of the previous translation. The result never depends on it.
#[derive(Default)]
pub struct GatewayTranslator {
    checks: check::PlannerChecks,
}

impl GatewayTranslator {
    /// Translates all objects. It cannot fail: an object's errors go to its status.
    pub fn translate(&mut self, input: &TranslationInput<'_>) -> GatewayTranslation {
        let mut out = GatewayTranslation::new(input);
        self.checks.use_level(input.settings.feature_level);
        let mut gateways = gateway::read(input, &mut self.checks, &mut out);
        let guards = guard::read(input, &mut self.checks, &mut out);
        let mut backends = backend::BackendSet::new(input, &mut self.checks);
        let context = route::RuleContext { input, guards: &guards, backends: &mut backends, checks: &mut self.checks };
        let mut routes = route::read(context, &mut gateways);
        let findings = table::write(&gateways, &mut routes.matches, &mut out);
        backends.write(&mut out);
        guards.report(&findings.hidden, &mut out);
        routes.report(&findings, &mut out);
        gateways.report(&mut out);
        self.checks.forget_unused();
        out
    }
}

impl TranslationInput<'_> {
    /// The message for the status of an object that the cluster has rejected.
    fn rejection(&self, key: &ObjectKey) -> Option<String> {
        self.rejected.get(key).map(|rejection| format!("the cluster rejected {key}: {}", rejection.message))
    }

    fn is_left_out(&self, key: &ObjectKey) -> bool {
        self.rejected.get(key).is_some_and(|rejection| rejection.is_repeated)
    }
}
