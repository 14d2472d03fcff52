//! The command line of `quorate`. The commands are implemented in `init`, `enrol`, `boot`, `dev`, `config::check`,
//! `import`, `inspect` and `renew`.

mod examples;

use crate::config::{WrittenEncryption, WrittenSettings};
use clap::{Args, Parser, Subcommand, ValueEnum};
use std::path::PathBuf;
use units::Span;

/// An API gateway whose nodes agree.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = env!("QUORATE_VERSION"), max_term_width = 120, after_help = examples::PROGRAM)]
pub struct NodeCommandLine {
    /// The command to run.
    #[command(subcommand)]
    pub command: NodeCommand,
    /// Run the command with the faults listed in this file. For testing only: unsafe for any other use.
    #[arg(long, hide = true, value_name = "FILE")]
    pub unsafe_test_faults: Option<PathBuf>,
}

/// The command to run.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Start a local cluster for development and evaluation.
    #[command(after_help = examples::DEV)]
    Dev(Dev),
    /// Initialize the data directory of a new cluster's first node, and print a join token for the second.
    #[command(after_help = examples::INIT)]
    Init(Box<Init>),
    /// Initialize the data directory of a node that joins an existing cluster.
    #[command(after_help = examples::JOIN)]
    Join(Box<JoinArgs>),
    /// Run a node.
    #[command(after_help = examples::RUN)]
    Run(Box<RunArgs>),
    /// Validate a node settings file, or resource files.
    #[command(after_help = examples::CHECK)]
    Check(CheckArgs),
    /// Print the JSON Schema of resource files, for editors.
    #[command(after_help = examples::SCHEMA)]
    Schema,
    /// Convert another gateway's configuration to a resource file.
    #[command(after_help = examples::IMPORT)]
    Import(Box<import::command::ImportOptions>),
    /// Renew the node's certificate when certificates are signed externally.
    #[command(subcommand)]
    Certificate(CertificateVerb),
    /// Serve all routes on this machine's node during an outage, giving up revocation fences and exact limits.
    #[command(after_help = examples::SERVE_ISOLATED)]
    ServeIsolated {
        /// How long, at most 24h. It also ends when the node gets a lease. 0s ends it now.
        #[arg(long = "for", value_name = "TIME")]
        duration: Span,
        /// Node settings file (TOML).
        #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
        config: Option<PathBuf>,
        /// Settings of the node.
        #[command(flatten)]
        settings: Box<WrittenSettings>,
    },
    /// Recover from the permanent loss of a majority by making this node the only member. It need not be a voter.
    #[command(after_help = examples::RECOVER)]
    Recover(Box<Recover>),
    /// Prepare a stopped node whose data is older than the previous release.
    #[command(after_help = examples::MIGRATE)]
    Migrate(Box<crate::command::migrate::MigrateArgs>),
    /// Inspect and restore snapshots (backups).
    #[command(subcommand)]
    Snapshot(LocalSnapshotVerb),
    /// Create an operator from a voter's machine, when no admin has access.
    #[command(subcommand)]
    Operators(LocalOperatorsVerb),
    /// Print a shell completion script.
    Completions {
        /// Shell to generate the script for.
        shell: clap_complete::Shell,
    },
    /// Write a man page for each command.
    Man {
        /// Folder for the pages. It is created if necessary.
        folder: PathBuf,
    },
}

/// `quorate operators`.
#[derive(Clone, Debug, Subcommand)]
pub enum LocalOperatorsVerb {
    /// Create an operator through the node running on this machine. The audit log records the node as the actor.
    Create {
        /// Name of the operator. It must not exist yet.
        #[arg(value_name = "NAME")]
        operator: String,
        /// Role of the operator.
        #[arg(long, default_value = "admin", value_name = "viewer|operator|admin")]
        role: OperatorRole,
        /// Node settings file (TOML).
        #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
        config: Option<PathBuf>,
        /// Folder for the operator's quoratectl context.
        /// [default: a folder named after the operator, in the current directory]
        #[arg(long, value_name = "FOLDER")]
        context_dir: Option<PathBuf>,
        /// Settings of the node.
        #[command(flatten)]
        settings: Box<WrittenSettings>,
    },
}

/// An operator's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OperatorRole {
    /// Read everything except secrets.
    Viewer,
    /// Also change keys, consumers and resources.
    Operator,
    /// Also change members, operators, settings and certificates.
    Admin,
}

impl From<OperatorRole> for machine::operator::Role {
    fn from(role: OperatorRole) -> Self {
        match role {
            OperatorRole::Viewer => Self::Viewer,
            OperatorRole::Operator => Self::Operator,
            OperatorRole::Admin => Self::Admin,
        }
    }
}

/// `quorate dev`.
#[derive(Clone, Debug, Args)]
pub struct Dev {
    /// Number of nodes. [default: 3]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes: Option<u8>,
    /// Folder for all data. An existing cluster in it is resumed. Defaults to a temporary folder that is removed on
    /// exit.
    #[arg(long, value_name = "FOLDER")]
    pub data_dir: Option<PathBuf>,
    /// First port of the consecutive range to use. 0 picks free ports.
    #[arg(long, default_value_t = 0, value_name = "PORT")]
    pub base_port: u16,
    /// Resource file, or folder of resource files, to apply instead of the example configuration.
    #[arg(long, value_name = "FILE|FOLDER")]
    pub config: Option<PathBuf>,
    /// Fill ${NAME} in the values of resource files. Repeat it for several variables.
    #[arg(long = "var", value_name = "NAME=VALUE")]
    pub variables: Vec<String>,
    /// Read variables from a file with NAME=VALUE on each line. --var and later files override it.
    #[arg(long = "var-file", value_name = "FILE")]
    pub variable_files: Vec<PathBuf>,
    /// Proxy all paths to this API instead of the echo server, and require an API key for all of them.
    #[arg(long, value_name = "URL")]
    pub upstream: Option<String>,
    /// Limit each consumer to this many requests across all nodes, such as 100/min. The unit is s, min, hour, day, week
    /// or month.
    #[arg(long, value_name = "AMOUNT", conflicts_with = "config")]
    pub limit: Option<String>,
    /// Apply the resource file again each time it is saved. Resources that are removed from it are deleted, except
    /// consumers.
    #[arg(long)]
    pub watch: bool,
    /// Do not start the echo server.
    #[arg(long)]
    pub no_echo: bool,
    /// JSON file to write once all nodes are ready, with their addresses, their process IDs and the API key.
    #[arg(long, value_name = "FILE")]
    pub ready_file: Option<PathBuf>,
    /// Folder of the OWASP Core Rule Set, for routes with a firewall.
    #[arg(long, value_name = "FOLDER")]
    pub firewall_rules: Option<PathBuf>,
    /// CA certificate (PEM) for verifying client certificates, which are optional for HTTPS clients.
    #[arg(long, value_name = "FILE")]
    pub client_ca: Option<PathBuf>,
    /// Restart a node when its process exits.
    #[arg(long)]
    pub restart: bool,
}

/// `quorate init`.
#[derive(Clone, Debug, Args)]
pub struct Init {
    /// Node settings file (TOML).
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Name of the first operator, who gets the admin role.
    #[arg(long, env = "QUORATE_INIT_OPERATOR", default_value = "admin", value_name = "NAME")]
    pub operator: String,
    /// Folder for the first operator's quoratectl context. Required with encryption.
    /// [default: `operator` in the data directory]
    #[arg(long, env = "QUORATE_INIT_CONTEXT_DIR", value_name = "FOLDER")]
    pub context_dir: Option<PathBuf>,
    /// Lifetime of the join token.
    #[arg(long, env = "QUORATE_INIT_TOKEN_TTL", default_value = "1h", value_name = "TIME")]
    pub token_ttl: Span,
    /// Certificate of an existing CA to use instead of creating one. It must be a single self-signed certificate.
    #[arg(long, env = "QUORATE_INIT_CA_CERTIFICATE", requires = "signing", value_name = "FILE")]
    pub ca_certificate: Option<PathBuf>,
    /// Private key of the CA given by --ca-certificate.
    #[arg(long, env = "QUORATE_INIT_CA_KEY", requires = "ca_certificate", group = "signing", value_name = "FILE")]
    pub ca_key: Option<PathBuf>,
    /// Write certificate signing requests (CSRs) to this folder for external signing, so that no node holds the CA key.
    #[arg(long, requires = "ca_certificate", group = "signing", value_name = "FOLDER")]
    pub csr_out: Option<PathBuf>,
    /// Signed certificate of the node (second step, after --csr-out).
    #[arg(long, requires = "operator_certificate", conflicts_with = "csr_out", value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// Signed certificate of the first operator (second step, after --csr-out).
    #[arg(long, requires = "certificate", value_name = "FILE")]
    pub operator_certificate: Option<PathBuf>,
    /// Output format.
    #[arg(short, long, default_value = "text", value_name = "text|json")]
    pub output: Output,
    /// Settings of the node.
    #[command(flatten)]
    pub settings: WrittenSettings,
}

/// `quorate join`.
#[derive(Clone, Debug, Args)]
pub struct JoinArgs {
    /// Node settings file (TOML).
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Options for joining.
    #[command(flatten)]
    pub joining: JoinOptions,
    /// For externally signed certificates: get a node ID from the cluster, and write the certificate signing request
    /// (CSR) to this file.
    #[arg(long, value_name = "FILE")]
    pub csr_out: Option<PathBuf>,
    /// Signed certificate of the node (second step, after --csr-out).
    #[arg(long, conflicts_with = "csr_out", value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// Output format.
    #[arg(short, long, default_value = "text", value_name = "text|json")]
    pub output: Output,
    /// Settings of the node.
    #[command(flatten)]
    pub settings: WrittenSettings,
}

/// Options for joining a cluster.
#[derive(Clone, Debug, Default, Args)]
pub struct JoinOptions {
    /// Cluster address of an existing member. Can be repeated. After joining, the node also tries these addresses if it
    /// finds no leader at the members' known addresses.
    #[arg(long = "peer", env = "QUORATE_JOIN_PEER", value_delimiter = ',', value_name = "HOST:PORT")]
    pub peers: Vec<String>,
    /// Join token. Prefer --token-file or the environment variable, because other users of the machine can read command
    /// lines.
    #[arg(long, env = "QUORATE_JOIN_TOKEN", hide_env_values = true, value_name = "TOKEN")]
    pub token: Option<String>,
    /// File that contains the join token.
    #[arg(long, env = "QUORATE_JOIN_TOKEN_FILE", conflicts_with = "token", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Join as a learner, which never votes unless promoted.
    #[arg(long, env = "QUORATE_JOIN_LEARNER")]
    pub learner: bool,
    /// How long to retry joining while no member responds. [default: 30s]
    #[arg(long, env = "QUORATE_JOIN_TIMEOUT", value_name = "TIME")]
    pub join_timeout: Option<Span>,
}

/// `quorate run`.
#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    /// Node settings file (TOML).
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Options for joining first, if the data directory is new.
    #[command(flatten)]
    pub joining: JoinOptions,
    /// Stop when standard input is closed. `quorate dev` uses this so that no node outlives it.
    #[arg(long, hide = true)]
    pub stop_with_stdin: bool,
    /// Inject the faults listed in this file. For testing only: unsafe for any other use.
    #[arg(long, hide = true, value_name = "FILE")]
    pub unsafe_test_faults: Option<PathBuf>,
    /// Settings of the node.
    #[command(flatten)]
    pub settings: WrittenSettings,
}

/// `quorate check`.
#[derive(Clone, Debug, Args)]
pub struct CheckArgs {
    /// Node settings file (TOML), or resource files (YAML or JSON) and folders of them, which are read as one.
    #[arg(required = true, value_name = "FILE|FOLDER")]
    pub files: Vec<PathBuf>,
    /// Name the steps that the upgrade from the previous release needs, and exit with 1 if there is one. Takes resource
    /// files and node settings together.
    #[arg(long)]
    pub upgrade: bool,
    /// Fill ${NAME} in the values of resource files. Repeat it for several variables.
    #[arg(long = "var", value_name = "NAME=VALUE")]
    pub variables: Vec<String>,
    /// Read variables from a file with NAME=VALUE on each line. --var and later files override it.
    #[arg(long = "var-file", value_name = "FILE")]
    pub variable_files: Vec<PathBuf>,
}

/// `quorate certificate`.
#[derive(Clone, Debug, Subcommand)]
pub enum CertificateVerb {
    /// Generate a new key and write a certificate signing request (CSR). The node keeps using its current certificate.
    Request {
        /// File to write the CSR to.
        #[arg(long, value_name = "FILE")]
        csr_out: PathBuf,
        /// Node settings file (TOML).
        #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
        config: Option<PathBuf>,
        /// Settings of the node.
        #[command(flatten)]
        settings: Box<WrittenSettings>,
    },
    /// Verify a signed certificate and install it in the data directory. A running node loads it within 5 seconds.
    Install {
        /// Signed certificate to install.
        #[arg(long, value_name = "FILE")]
        certificate: PathBuf,
        /// Node settings file (TOML).
        #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
        config: Option<PathBuf>,
        /// Settings of the node.
        #[command(flatten)]
        settings: Box<WrittenSettings>,
    },
}

/// `quorate recover`.
#[derive(Clone, Debug, Args)]
pub struct Recover {
    /// Node settings file (TOML).
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Perform the recovery. Without this option, only show what would be lost.
    #[arg(long)]
    pub force_new_cluster: bool,
    /// Data directory of another stopped node, a backup, or a folder of either. The longest log is continued, and the CA
    /// key is taken from any directory that has it. Can be repeated.
    #[arg(long = "surviving", value_name = "PATH")]
    pub surviving: Vec<PathBuf>,
    /// Output format.
    #[arg(short, long, default_value = "text", value_name = "text|json")]
    pub output: Output,
    /// Settings of the node.
    #[command(flatten)]
    pub settings: WrittenSettings,
}

/// `quorate snapshot`.
#[derive(Clone, Debug, Subcommand)]
pub enum LocalSnapshotVerb {
    /// Show the contents of a snapshot file and verify its integrity. Reads the entire file, and exits with 1 if it is
    /// corrupt.
    #[command(after_help = examples::INSPECT)]
    Inspect {
        /// Snapshot file.
        file: PathBuf,
        /// The keys of an encrypted backup.
        #[command(flatten)]
        keys: BackupKeyOptions,
        /// Output format.
        #[arg(short, long, default_value = "text", value_name = "text|json")]
        output: Output,
    },
    /// Print the audit log in a snapshot file, one JSON line per entry.
    Audit {
        /// Snapshot file.
        file: PathBuf,
        /// The keys of an encrypted backup.
        #[command(flatten)]
        keys: BackupKeyOptions,
    },
    /// Restore a snapshot file into an empty data directory, as the first node of a new cluster.
    #[command(after_help = examples::RESTORE)]
    Restore(Box<RestoreArgs>),
}

/// Where a command without a data directory finds the keys of an encrypted backup.
#[derive(Clone, Debug, Args)]
pub struct BackupKeyOptions {
    /// Node settings file (TOML). It is read only for the key file of an encrypted backup.
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The key file.
    #[command(flatten)]
    pub encryption: WrittenEncryption,
}

/// `quorate snapshot restore`.
#[derive(Clone, Debug, Args)]
pub struct RestoreArgs {
    /// Snapshot file, data directory of a stopped node, or a folder of either, from which the newest intact one is taken.
    pub file: PathBuf,
    /// Node settings file (TOML).
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Revision of the snapshot. Confirms that all later changes will be lost.
    #[arg(long, value_name = "REVISION")]
    pub accept_loss_after: Option<u64>,
    /// Data directory of a stopped node of the old cluster, a later backup, or a folder of either. Its revocations and
    /// quota counts are carried over. Can be repeated.
    #[arg(long = "surviving", value_name = "FOLDER")]
    pub surviving: Vec<PathBuf>,
    /// Count every quota as used up until its current window ends, so that none is exceeded.
    #[arg(long, conflicts_with = "reset_quotas")]
    pub exhaust_quotas: bool,
    /// Reset all quotas to unused. By default they continue from the newest known counts.
    #[arg(long)]
    pub reset_quotas: bool,
    /// Name of the first operator, who gets the admin role. Replaces an operator with the same name in the snapshot.
    #[arg(long, default_value = "admin", value_name = "NAME")]
    pub operator: String,
    /// Folder for the operator's quoratectl context. Required with encryption.
    /// [default: `operator` in the data directory]
    #[arg(long, value_name = "FOLDER")]
    pub context_dir: Option<PathBuf>,
    /// Lifetime of the join token.
    #[arg(long, default_value = "1h", value_name = "TIME")]
    pub token_ttl: Span,
    /// Output format.
    #[arg(short, long, default_value = "text", value_name = "text|json")]
    pub output: Output,
    /// Settings of the node.
    #[command(flatten)]
    pub settings: WrittenSettings,
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable text.
    Text,
    /// One JSON object, for scripts.
    Json,
}

#[cfg(test)]
mod tests;
