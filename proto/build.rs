//! Compiles the protocol files with protox, so no protoc is needed. Also generates an enum of all methods, so that a
//! table that misses one does not compile, and descriptions of the admin API's messages for code that handles them
//! field by field.

#[path = "build/descriptions.rs"]
mod descriptions;

use protox::prost_reflect::prost_types::FileDescriptorProto;
use std::{env, fs, path::Path};

/// Messages that `quoratectl -o json` prints unchanged. Others contain timestamps, which it formats as dates.
const PRINTED: [&str; 15] = [
    "AcceptRejectionsReply",
    "AccessChange",
    "FenceNode",
    "HealthProblem",
    "HealthReply",
    "LimitUse",
    "ListenerStatus",
    "NodeClock",
    "NodeListener",
    "NodeStatus",
    "Outstanding",
    "Place",
    "ResourceChange",
    "RouteCaller",
    "TransferLeaderReply",
];

#[allow(clippy::print_stdout, reason = "how a build script talks to cargo")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "admin/v1/common.proto",
        "admin/v1/health.proto",
        "admin/v1/cluster.proto",
        "admin/v1/members.proto",
        "admin/v1/dates.proto",
        "admin/v1/operators.proto",
        "admin/v1/ca.proto",
        "admin/v1/snapshots.proto",
        "admin/v1/keys.proto",
        "admin/v1/resources.proto",
        "admin/v1/history.proto",
        "admin/v1/consumers.proto",
        "admin/v1/revocations.proto",
        "admin/v1/limits.proto",
        "admin/v1/usage.proto",
        "admin/v1/lists.proto",
        "admin/v1/secrets.proto",
        "admin/v1/cache.proto",
        "admin/v1/addresses.proto",
        "admin/v1/suspensions.proto",
        "admin/v1/audit.proto",
        "admin/v1/upstreams.proto",
        "admin/v1/traffic.proto",
        "admin/v1/firewall.proto",
        "admin/v1/listeners.proto",
        "admin/v1/requests.proto",
        "admin/v1/console.proto",
        "peer/v1/peer.proto",
        "peer/v1/health.proto",
    ];

    println!("cargo:rerun-if-changed=admin");

    println!("cargo:rerun-if-changed=peer");
    let descriptors = protox::compile(files, ["."])?;

    let (mut variants, mut paths) = (String::new(), String::new());
    for file in &descriptors.file {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let variant = format!("{}{}", service.name(), method.name());
                variants.push_str(&format!("/// `{path}`\n{variant},\n"));
                let streams = method.server_streaming();
                paths.push_str(&format!("(Method::{variant}, \"{path}\", {streams}),\n"));
            }
        }
    }
    let methods = format!(
        "/// Every method of every service, of both protocols.\n\
         #[derive(Clone, Copy, Debug, PartialEq, Eq)]\npub enum Method {{\n{variants}}}\n\
         const PATHS: &[(Method, &str, bool)] = &[\n{paths}];\n"
    );
    let out = env::var("OUT_DIR")?;
    fs::write(Path::new(&out).join("methods.rs"), methods)?;
    // Metrics are left out: they are for Prometheus, and scripts use `/metrics`.
    let is_described =
        |file: &&FileDescriptorProto| file.package() == "quorate.admin.v1" && file.name() != "admin/v1/traffic.proto";
    let admin = descriptors.file.iter().filter(is_described);
    fs::write(Path::new(&out).join("descriptions.rs"), descriptions::write(admin)?)?;

    let mut builder = tonic_prost_build::configure().bytes(".quorate.peer.v1").field_attribute(
        ".quorate.admin.v1.ResourceChange.keys",
        r#"#[serde(skip_serializing_if = "crate::is_zero")]"#,
    );
    builder = builder.field_attribute(
        ".quorate.admin.v1.HealthProblem.revision",
        r#"#[serde(skip_serializing_if = "crate::is_zero")]"#,
    );
    for field in ["LimitUse.plan", "LimitUse.source", "HealthProblem.route"] {
        let path = format!(".quorate.admin.v1.{field}");
        builder = builder.field_attribute(path, r#"#[serde(skip_serializing_if = "String::is_empty")]"#);
    }
    builder = builder.field_attribute(
        ".quorate.admin.v1.Outstanding.free_in_ms",
        r#"#[serde(skip_serializing_if = "Option::is_none")]"#,
    );
    // `cluster status` prints it with the nodes.
    builder = builder.field_attribute(".quorate.admin.v1.HealthReply.encryption", "#[serde(skip)]");
    for message in PRINTED {
        builder = builder.type_attribute(format!(".quorate.admin.v1.{message}"), "#[derive(serde::Serialize)]");
    }
    // Attributes are ordered by name, as in the replicated state.
    for message in ["CreateConsumerRequest", "UpdateConsumerRequest", "ConsumerInfo"] {
        builder = builder.btree_map(format!(".quorate.admin.v1.{message}"));
    }
    builder.compile_fds(descriptors)?;
    Ok(())
}
