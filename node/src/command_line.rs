//! The command line of `quorate`. The commands are implemented in `init`, `enrol`, `boot`, `dev`, `config::check`,
//! `import`, `inspect` and `renew`.

use crate::config::WrittenSettings;
use clap::{Args, Parser, Subcommand, ValueEnum};
use std::path::PathBuf;
use units::Span;

/// An API gateway whose nodes agree.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = env!("QUORATE_VERSION"), max_term_width = 120)]
pub struct NodeCommandLine {
    /// What to do.
    #[command(subcommand)]
    pub command: NodeCommand,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Start a whole cluster on this machine, to try things out.
    Dev(Dev),
    /// Prepare the data directory of a new cluster's first node, and print a join token for the second.
    Init(Box<Init>),
    /// Prepare the data directory of a node that joins a cluster.
    Join(Box<JoinArgs>),
    /// Run a node.
    Run(Box<RunArgs>),
    /// Say whether a file of node settings, or a resource file, is in order.
    Check(CheckArgs),
    /// Turn the configuration of another gateway into a resource file.
    Import(import::command::ImportOptions),
    /// Renew the node's certificate, where certificates are signed outside.
    #[command(subcommand)]
    Certificate(CertificateVerb),
    /// Go on as the only member of the cluster, when the majority of its nodes is gone for good.
    Recover(Box<Recover>),
    /// Look at backups, and restore them.
    #[command(subcommand)]
    Snapshot(LocalSnapshotVerb),
    /// Make an operator on the machine of a node that votes, when no other admin is left.
    #[command(subcommand)]
    Operators(LocalOperatorsVerb),
}

/// `quorate operators`.
#[derive(Clone, Debug, Subcommand)]
pub enum LocalOperatorsVerb {
    /// Make an operator through the node that runs here. The audit log says that the node did it.
    Create {
        /// Its name; it must be new.
        #[arg(value_name = "NAME")]
        operator: String,
        /// What it may do.
        #[arg(long, default_value = "admin", value_name = "viewer|operator|admin")]
        role: OperatorRole,
        /// A file of node settings.
        #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
        config: Option<PathBuf>,
        /// Where to write its context for quoratectl. [default: a folder with its name, here]
        #[arg(long, value_name = "FOLDER")]
        context_dir: Option<PathBuf>,
        /// Settings of the node.
        #[command(flatten)]
        settings: Box<WrittenSettings>,
    },
}

/// What an operator may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OperatorRole {
    /// Read everything but secrets.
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
    /// How many nodes. [default: 3]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes: Option<u8>,
    /// Where to keep everything; a cluster that is there already goes on. Without it, a temporary folder that is
    /// removed at the end.
    #[arg(long, value_name = "FOLDER")]
    pub data_dir: Option<PathBuf>,
    /// The first of the ports to use, one after the other; 0 picks free ones.
    #[arg(long, default_value_t = 0, value_name = "PORT")]
    pub base_port: u16,
    /// A resource file to apply, instead of the example.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The upstream of the example configuration, instead of the echo server.
    #[arg(long, value_name = "URL")]
    pub upstream: Option<String>,
    /// Do not start the echo server.
    #[arg(long)]
    pub no_echo: bool,
    /// A file to write, as JSON, once all nodes are ready: addresses, process ids, the API key.
    #[arg(long, value_name = "FILE")]
    pub ready_file: Option<PathBuf>,
    /// The folder of the OWASP Core Rule Set, for routes with a firewall.
    #[arg(long, value_name = "FOLDER")]
    pub firewall_rules: Option<PathBuf>,
    /// The authority of client certificates, in PEM: clients of HTTPS may show one that it has signed.
    #[arg(long, value_name = "FILE")]
    pub client_ca: Option<PathBuf>,
    /// Start a node again when its process ends.
    #[arg(long)]
    pub restart: bool,
}

/// `quorate init`.
#[derive(Clone, Debug, Args)]
pub struct Init {
    /// A file of node settings.
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The name of the first operator, an admin.
    #[arg(long, env = "QUORATE_INIT_OPERATOR", default_value = "admin", value_name = "NAME")]
    pub operator: String,
    /// Where to write the first operator's context for quoratectl. [default: the folder `operator` of the data directory]
    #[arg(long, env = "QUORATE_INIT_CONTEXT_DIR", value_name = "FOLDER")]
    pub context_dir: Option<PathBuf>,
    /// How long the join token lasts.
    #[arg(long, env = "QUORATE_INIT_TOKEN_TTL", default_value = "1h", value_name = "TIME")]
    pub token_ttl: Span,
    /// The certificate of an authority to use instead of a new one; it must be self-signed, and its own.
    #[arg(long, env = "QUORATE_INIT_CA_CERTIFICATE", requires = "signing", value_name = "FILE")]
    pub ca_certificate: Option<PathBuf>,
    /// The private key of that authority.
    #[arg(long, env = "QUORATE_INIT_CA_KEY", requires = "ca_certificate", group = "signing", value_name = "FILE")]
    pub ca_key: Option<PathBuf>,
    /// Have certificates signed outside, so that no node holds that key: writes the requests to sign into this folder.
    #[arg(long, requires = "ca_certificate", group = "signing", value_name = "FOLDER")]
    pub csr_out: Option<PathBuf>,
    /// The node's certificate, by its request: the second step after --csr-out.
    #[arg(long, requires = "operator_certificate", conflicts_with = "csr_out", value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// The first operator's certificate, by its request.
    #[arg(long, requires = "certificate", value_name = "FILE")]
    pub operator_certificate: Option<PathBuf>,
    /// What to print.
    #[arg(short, long, default_value = "text", value_name = "text|json")]
    pub output: Output,
    /// Settings of the node.
    #[command(flatten)]
    pub settings: WrittenSettings,
}

/// `quorate join`.
#[derive(Clone, Debug, Args)]
pub struct JoinArgs {
    /// A file of node settings.
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// How to join.
    #[command(flatten)]
    pub joining: JoinOptions,
    /// Where certificates are signed outside: get a number in the cluster, and write the request to sign into this file.
    #[arg(long, value_name = "FILE")]
    pub csr_out: Option<PathBuf>,
    /// The certificate, by that request: the second step after --csr-out.
    #[arg(long, conflicts_with = "csr_out", value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// What to print.
    #[arg(short, long, default_value = "text", value_name = "text|json")]
    pub output: Output,
    /// Settings of the node.
    #[command(flatten)]
    pub settings: WrittenSettings,
}

/// How to join a cluster.
#[derive(Clone, Debug, Default, Args)]
pub struct JoinOptions {
    /// The cluster listener of a node of the cluster; may be given several times. A node that has joined asks there too, if it
    /// finds no leader where the members were before.
    #[arg(long = "peer", env = "QUORATE_JOIN_PEER", value_delimiter = ',', value_name = "HOST:PORT")]
    pub peers: Vec<String>,
    /// The join token. Better in a file or the environment: other users of the machine can read command lines.
    #[arg(long, env = "QUORATE_JOIN_TOKEN", hide_env_values = true, value_name = "TOKEN")]
    pub token: Option<String>,
    /// A file that holds the join token.
    #[arg(long, env = "QUORATE_JOIN_TOKEN_FILE", conflicts_with = "token", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Never vote, unless promoted.
    #[arg(long, env = "QUORATE_JOIN_LEARNER")]
    pub learner: bool,
    /// How long to go on trying while no node of the cluster answers.
    #[arg(long, env = "QUORATE_JOIN_TIMEOUT", value_name = "TIME")]
    pub join_timeout: Option<Span>,
}

/// `quorate run`.
#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    /// A file of node settings.
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// How to join first, if the data directory is new.
    #[command(flatten)]
    pub joining: JoinOptions,
    /// Stop when standard input ends: how `quorate dev` makes sure that no node outlives it.
    #[arg(long, hide = true)]
    pub stop_with_stdin: bool,
    /// Get wrong what this file says: for tests of the product, and a danger to everything else.
    #[arg(long, hide = true, value_name = "FILE")]
    pub unsafe_test_faults: Option<PathBuf>,
    /// Settings of the node.
    #[command(flatten)]
    pub settings: WrittenSettings,
}

/// `quorate check`.
#[derive(Clone, Debug, Args)]
pub struct CheckArgs {
    /// Node settings (TOML) or a resource file (YAML or JSON).
    pub file: PathBuf,
}

/// `quorate certificate`.
#[derive(Clone, Debug, Subcommand)]
pub enum CertificateVerb {
    /// Make a new key and write the request to sign it. The node goes on with the certificate that it has.
    Request {
        /// Where to write the request.
        #[arg(long, value_name = "FILE")]
        csr_out: PathBuf,
        /// A file of node settings.
        #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
        config: Option<PathBuf>,
        /// Settings of the node.
        #[command(flatten)]
        settings: Box<WrittenSettings>,
    },
    /// Check the certificate that was signed and put it into the data directory. SIGHUP makes a running node use it.
    Install {
        /// The certificate.
        #[arg(long, value_name = "FILE")]
        certificate: PathBuf,
        /// A file of node settings.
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
    /// A file of node settings.
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Do it. Without this, say what would be given up and change nothing.
    #[arg(long)]
    pub force_new_cluster: bool,
    /// What to print.
    #[arg(short, long, default_value = "text", value_name = "text|json")]
    pub output: Output,
    /// Settings of the node.
    #[command(flatten)]
    pub settings: WrittenSettings,
}

/// `quorate snapshot`.
#[derive(Clone, Debug, Subcommand)]
pub enum LocalSnapshotVerb {
    /// Say what a snapshot file holds, and whether it is whole. Reads all of it; exit code 1 if it is damaged.
    Inspect {
        /// The snapshot file.
        file: PathBuf,
        /// What to print.
        #[arg(short, long, default_value = "text", value_name = "text|json")]
        output: Output,
    },
    /// Print the audit log that a snapshot file holds, a line of JSON for each entry.
    Audit {
        /// The snapshot file.
        file: PathBuf,
    },
    /// Make the first node of a new cluster from a snapshot file, in an empty data directory.
    Restore(Box<RestoreArgs>),
}

/// `quorate snapshot restore`.
#[derive(Clone, Debug, Args)]
pub struct RestoreArgs {
    /// The snapshot file.
    pub file: PathBuf,
    /// A file of node settings.
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The revision of the snapshot: says that every change after it is given up.
    #[arg(long, value_name = "REVISION")]
    pub accept_loss_after: Option<u64>,
    /// The data directory of a node of the old cluster, which is stopped: what was revoked there stays revoked. May be given
    /// several times.
    #[arg(long = "surviving", value_name = "FOLDER")]
    pub surviving: Vec<PathBuf>,
    /// Start all quotas unused. Without this option each quota counts as used up until its present window ends, because
    /// its use since the snapshot is unknown.
    #[arg(long)]
    pub reset_quotas: bool,
    /// The name of the first operator, an admin. One of that name in the snapshot is replaced.
    #[arg(long, default_value = "admin", value_name = "NAME")]
    pub operator: String,
    /// Where to write the operator's context for quoratectl. [default: the folder `operator` of the data directory]
    #[arg(long, value_name = "FOLDER")]
    pub context_dir: Option<PathBuf>,
    /// How long the join token lasts.
    #[arg(long, default_value = "1h", value_name = "TIME")]
    pub token_ttl: Span,
    /// What to print.
    #[arg(short, long, default_value = "text", value_name = "text|json")]
    pub output: Output,
    /// Settings of the node.
    #[command(flatten)]
    pub settings: WrittenSettings,
}

/// What a command prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// For people.
    Text,
    /// For programs: one JSON object.
    Json,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_clap_definition_is_valid() {
        NodeCommandLine::command().debug_assert();
    }

    /// The flag and the environment variable of every setting are derived from its name in the file by one rule.
    #[test]
    fn settings_have_the_same_name_everywhere() {
        let command = NodeCommandLine::command();
        let run = command.find_subcommand("run").unwrap();
        let mut settings = 0;
        for argument in run
            .get_arguments()
            .filter(|argument| argument.get_help_heading().is_some_and(|heading| heading.starts_with("Node settings")))
        {
            let name = argument.get_id().as_str().replace('.', "_");
            assert_eq!(argument.get_long().unwrap(), name.replace('_', "-"));
            assert_eq!(argument.get_env().unwrap().to_str().unwrap(), format!("QUORATE_{}", name.to_uppercase()));
            settings += 1;
        }
        assert!(settings > 25, "{settings}");
    }
}
