//! The controller's command line.

use clap::Parser;
use ipnet::IpNet;
use kubernetes::{ServicePermissions, TranslationSettings};
use std::net::SocketAddr;
use std::path::PathBuf;

/// Configure a Quorate cluster from Kubernetes Gateway API objects. The API server is that of $KUBECONFIG, or else that
/// of the pod.
#[derive(Debug, Parser)]
#[command(name = "quorate-controller", version = quoratectl::unattended::VERSION)]
pub struct ControllerOptions {
    /// Context file of an operator with the role `operator`. It is read again when it changes, and renewed in place.
    #[arg(long, value_name = "FILE")]
    pub context: PathBuf,
    /// Namespace of the nodes' pods.
    #[arg(long, value_parser = object_name)]
    pub namespace: String,
    /// Service of the nodes in that namespace. The Gateways' Services copy its selector.
    #[arg(long, value_name = "NAME", value_parser = object_name)]
    pub service: String,
    /// Serve the GatewayClasses with this `controllerName`.
    #[arg(long, value_name = "NAME", default_value = kubernetes::CONTROLLER_NAME)]
    pub controller_name: String,
    /// DNS domain of the Kubernetes cluster.
    #[arg(long, value_name = "DOMAIN", default_value = "cluster.local", value_parser = object_name)]
    pub cluster_domain: String,
    /// Type of the Gateways' Services.
    #[arg(long, value_name = "TYPE", default_value = "ClusterIP", value_parser = ["ClusterIP", "NodePort", "LoadBalancer"])]
    pub service_type: String,
    /// Annotate the Gateways' Services. Repeat it for several annotations.
    #[arg(long = "service-annotation", value_name = "NAME=VALUE", value_parser = annotation)]
    pub service_annotations: Vec<(String, String)>,
    /// `externalTrafficPolicy` of the Gateways' Services, for the types NodePort and LoadBalancer.
    #[arg(long, value_name = "POLICY", value_parser = ["Cluster", "Local"])]
    pub external_traffic_policy: Option<String>,
    /// Let Gateways give their Services this label. A final `*` matches any rest. Repeat it for several keys.
    #[arg(long = "allow-label", value_name = "KEY")]
    pub allowed_labels: Vec<String>,
    /// The same for annotations.
    #[arg(long = "allow-annotation", value_name = "KEY")]
    pub allowed_annotations: Vec<String>,
    /// Let Gateways ask for addresses of this network. Repeat it for several networks.
    #[arg(long = "allow-addresses", value_name = "NETWORK")]
    pub allowed_addresses: Vec<IpNet>,
    /// Send requests only to the pods in this network. Repeat it for at most 64 networks.
    #[arg(long = "pod-network", value_name = "NETWORK", default_values = ["0.0.0.0/0", "::/0"])]
    pub pod_networks: Vec<IpNet>,
    /// Serve /livez, /readyz and /metrics at this address.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:9400")]
    pub ops_bind: SocketAddr,
    /// Log at this level and above: error, warn, info or debug.
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub log_level: tracing::Level,
}

impl ControllerOptions {
    /// All that the translation needs to know, except for the cluster's facts.
    pub fn settings(&self) -> TranslationSettings {
        TranslationSettings {
            controller_name: self.controller_name.clone(),
            cluster_domain: self.cluster_domain.clone(),
            service_namespace: self.namespace.clone(),
            pod_networks: self.pod_networks.clone(),
            services: ServicePermissions {
                labels: self.allowed_labels.clone(),
                annotations: self.allowed_annotations.clone(),
                addresses: self.allowed_addresses.clone(),
                is_load_balancer: self.service_type == "LoadBalancer",
            },
            ..TranslationSettings::default()
        }
    }

    /// The name of the controller's Lease, and of the ConfigMap with its ports.
    pub fn own_name(&self) -> String {
        format!("{}-controller", self.service)
    }
}

fn object_name(text: &str) -> Result<String, &'static str> {
    crate::api::is_name(text).then(|| text.to_owned()).ok_or("use lower-case letters, digits, `-` and `.`")
}

fn annotation(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("write NAME=VALUE")
}
