//! The clap definition of the command line: names, arguments and help. Each command is implemented in its noun's file.

mod consumers;
mod examples;
mod files;
mod help;
mod history;
mod keys;
mod limits;
mod nodes;
mod operators;
mod requests;
mod routes;
#[cfg(test)]
mod suggestions;
mod suspensions;
mod usage;
mod verbs;

pub use consumers::{ConsumerPage, ConsumerUpdate, ConsumersVerb, NewConsumer};
pub use files::{Apply, Diff, OwnerArgs, ResourceFiles, Validate, VariableArgs};
pub use history::{HistoryQuery, Rollback};
pub use keys::{KeysVerb, RenewKeys, RotateKey, UpdateKey};
pub use limits::{InFlightAmount, LimitGrant, LimitOverride, LimitReport, LimitTakeBack, LimitUsage, LimitsVerb};
pub use nodes::{
    ClusterVerb, JoinTokenVerb, LosingVote, MemberArg, MembersVerb, NewJoinToken, Replace, SettingsSet, SettingsVerb,
};
pub use operators::{NewCertificate, OperatorsVerb};
pub use requests::RequestsVerb;
pub use routes::RoutesVerb;
pub use suspensions::AddSuspension;
pub use usage::{CorrectRecord, RecordsQuery, UsageVerb};
pub use verbs::meant;

use crate::render::Format;
use crate::{audit_chain, duration, moment};
use clap::{Args, Command, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The command tree, with its order, its aliases and its examples.
pub fn definition() -> Command {
    let root = help::with_kinds(verbs::with_aliases(CommandLine::command()));
    help::ordered(examples::added(root, ""))
}

/// Parses the arguments of the program. Only a line that ends in help or an error pays for rendering the groups.
pub fn parse(arguments: Vec<OsString>) -> Result<CommandLine, clap::Error> {
    let matches = definition().try_get_matches_from(&arguments);
    let matches = matches.or_else(|_| help::grouped(definition()).try_get_matches_from(arguments))?;
    CommandLine::from_arg_matches(&matches).map_err(|error| error.format(&mut definition()))
}

/// Manage a Quorate cluster. Any node accepts any command.
#[derive(Debug, Parser)]
#[command(
    name = "quoratectl",
    version = env!("QUORATE_VERSION"),
    propagate_version = true,
    max_term_width = 100,
    after_help = EXIT_CODES
)]
pub struct CommandLine {
    /// Options for every command.
    #[command(flatten)]
    pub global: Global,
    /// The command to run.
    #[command(subcommand)]
    pub command: AdminCommand,
}

const EXIT_CODES: &str = "\
Exit codes:
  0  Success
  1  Rejected by the cluster
  2  Usage error
  3  No leader, no reachable node, or a node has not confirmed the write in time (`pending`)
  4  Permission denied
  5  Conflict: another revision, another owner, or the object exists already

Destructive commands ask for confirmation only on a terminal. Without a terminal, a change needs
--yes if it deletes most of the resources, or loses what no rollback restores, such as valid keys,
credit or the counts of a quota. A command needs no --yes for deleting the object that it names.";

/// Options for every command.
#[derive(Args, Debug)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Context file, or the name of a context in $QUORATE_HOME/contexts (~/.config/quorate/contexts). Defaults to
    /// $QUORATE_CONTEXT.
    // Not read by clap, which would then name it in every usage line as if it had to be given.
    #[arg(long, global = true, value_name = "FILE|NAME")]
    pub context: Option<String>,
    /// Connect to these nodes instead of the context's endpoints.
    #[arg(long = "endpoint", global = true, value_name = "HOST:PORT", value_delimiter = ',')]
    pub endpoints: Vec<String>,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t)]
    pub output: Format,
    /// Timeout for the command [default: 15s, or 34.5s if the cluster's timing is wan].
    #[arg(long, global = true, value_parser = duration::parse_positive, value_name = "DURATION")]
    pub timeout: Option<Duration>,
    /// Reject a write unless the object was last changed at this revision.
    #[arg(long, global = true, value_name = "REVISION")]
    pub if_revision: Option<u64>,
    /// Do not wait until every node enforces a write.
    #[arg(long, global = true)]
    pub no_wait: bool,
    /// Skip confirmation prompts, and consent to losses that no rollback restores.
    #[arg(short, long, global = true)]
    pub yes: bool,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub enum AdminCommand {
    /// Inspect and manage the cluster.
    #[command(subcommand)]
    Cluster(ClusterVerb),
    /// Manage cluster members.
    #[command(subcommand)]
    Members(MembersVerb),
    /// List contexts, and choose the one that commands use.
    #[command(subcommand)]
    Contexts(ContextsVerb),
    /// Log in through an identity provider and save the certificate in the context.
    Login,
    /// Manage operators, who administer the cluster.
    #[command(subcommand)]
    Operators(OperatorsVerb),
    /// Manage the cluster's certificate authorities (CAs).
    #[command(subcommand)]
    Ca(CaVerb),
    /// Save and inspect snapshots (backups).
    #[command(subcommand)]
    Snapshot(SnapshotVerb),
    /// Manage API keys.
    #[command(subcommand)]
    Keys(KeysVerb),
    /// Revoke tokens from trusted issuers.
    #[command(subcommand)]
    Tokens(TokensVerb),
    /// Revoke client certificates (for server certificates, see `certificates`).
    #[command(subcommand)]
    Certs(CertsVerb),
    /// Manage API consumers.
    #[command(subcommand)]
    Consumers(ConsumersVerb),
    /// Manage routes.
    #[command(subcommand)]
    Routes(RoutesVerb),
    /// Manage upstreams.
    #[command(subcommand)]
    Upstreams(UpstreamsVerb),
    /// Manage rate limits, quotas and limits on requests in flight.
    #[command(subcommand)]
    Limits(LimitsVerb),
    /// Read and correct the usage records of quotas, for billing.
    #[command(subcommand)]
    Usage(UsageVerb),
    /// Manage authorization policies (Cedar).
    #[command(subcommand)]
    Policies(PoliciesVerb),
    /// Manage trusted token issuers.
    #[command(subcommand)]
    Issuers(ResourceVerb),
    /// Manage the secrets that resources refer to.
    #[command(subcommand)]
    Secrets(SecretsVerb),
    /// Manage the response cache.
    #[command(subcommand)]
    Cache(CacheVerb),
    /// Inspect the web application firewall.
    #[command(subcommand)]
    Firewall(FirewallVerb),
    /// Manage JSON schemas for request bodies.
    #[command(subcommand)]
    Schemas(ResourceVerb),
    /// Manage OpenAPI descriptions for request validation.
    #[command(subcommand)]
    Apis(ResourceVerb),
    /// Manage HTTPS server certificates, uploaded or ordered through ACME.
    #[command(subcommand)]
    Certificates(ResourceVerb),
    /// Manage callers that are suspended after too many rejected requests.
    #[command(subcommand)]
    Suspensions(SuspensionsVerb),
    /// Manage the further ports on which nodes accept requests.
    #[command(subcommand)]
    Listeners(ListenersVerb),
    /// Manage the territories of teams.
    #[command(subcommand)]
    Teams(ResourceVerb),
    /// Apply resource files atomically, in one revision.
    Apply(Apply),
    /// Show what applying resource files would change.
    Diff(Diff),
    /// Print all resources as a resource file that can be applied without causing changes.
    Export {
        /// Print the resources as they were at this revision.
        #[arg(long)]
        revision: Option<u64>,
    },
    /// Show earlier versions of resources: who changed what, and when.
    History(HistoryQuery),
    /// Undo the resource changes of one revision, as a new revision.
    Rollback(Rollback),
    /// Validate resource files against the cluster.
    Validate(Validate),
    /// Show the route, identity, policies and limits for a request, without sending it.
    Explain(Explain),
    /// Look up recent requests that were rejected or failed.
    #[command(subcommand)]
    Requests(RequestsVerb),
    /// Show the audit log, or run an audit check.
    Audit(Audit),
    /// Show a live view of the cluster (press `q` to quit).
    Top(Top),
    /// Print a URL that signs you in to a node's web console.
    Console,
    /// Print a shell completion script.
    Completions {
        /// Shell to generate the script for.
        shell: Shell,
    },
    /// Write a man page for each command.
    Man {
        /// Folder for the pages. It is created if necessary.
        folder: std::path::PathBuf,
    },
}

/// `contexts`.
#[derive(Debug, Subcommand)]
pub enum ContextsVerb {
    /// List the contexts in $QUORATE_HOME/contexts. Needs no cluster.
    List,
    /// Use this context for commands without --context and $QUORATE_CONTEXT.
    Use {
        /// Name of the context.
        name: String,
    },
}

/// `top`.
#[derive(Args, Debug)]
pub struct Top {
    /// Print one frame and exit. Implied if the output format is not `table`, or the output is not a terminal.
    #[arg(long)]
    pub once: bool,
    /// Refresh interval.
    #[arg(long, value_parser = duration::parse_positive, default_value = "2s", value_name = "DURATION")]
    pub interval: Duration,
}

/// An operator's role.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum RoleArg {
    /// Manage only the consumers of the owner `api`, their keys and their usage.
    Provisioner,
    /// Read everything except secrets.
    Viewer,
    /// Also change keys, consumers and resources.
    Operator,
    /// Also revoke operators, rotate the cluster CA and reseal secrets.
    Security,
    /// Also change members, operators, settings and certificates.
    Admin,
}

/// `ca`.
#[derive(Debug, Subcommand)]
pub enum CaVerb {
    /// Show the CAs, and which one signed each node's certificate.
    Status,
    /// Print the cluster's CAs in PEM, for clients such as curl.
    Export {
        /// Replace this file instead, in one step.
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Add a new CA that signs all new certificates. The old CA stays trusted until --finish.
    Rotate {
        /// Finish the rotation: stop trusting the old CA.
        #[arg(long)]
        finish: bool,
        /// Finish even if a node still uses a certificate from the old CA. That node will be cut off from the cluster.
        #[arg(long, requires = "finish")]
        force: bool,
    },
}

/// `snapshot`.
#[derive(Debug, Subcommand)]
pub enum SnapshotVerb {
    /// Save a snapshot of the entire replicated state.
    Save {
        /// File to write. It must not exist.
        file: PathBuf,
    },
    /// Show the contents of a snapshot file and verify its integrity. Needs no cluster, but needs `quorate` next to
    /// this program or on the PATH.
    Inspect {
        /// Snapshot file.
        file: PathBuf,
    },
}

/// `tokens`.
#[derive(Debug, Subcommand)]
pub enum TokensVerb {
    /// Revoke tokens on every node before they expire.
    Revoke(RevokeTokens),
    /// Accept tokens without `iat` again after a revocation. Old ones pass too, so end them at the provider first.
    AcceptUndated {
        /// Issuer of the tokens: its name in the resource file, or their `iss` claim.
        #[arg(long)]
        issuer: String,
        /// Subject that was revoked. Without it, only the revocation of the whole issuer is affected.
        #[arg(long)]
        subject: Option<String>,
    },
}

/// `tokens revoke`.
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("which").required(true).multiple(true).args(["jti", "subject", "issued_before"]))]
pub struct RevokeTokens {
    /// Issuer of the tokens: its name in the resource file, or their `iss` claim.
    #[arg(long)]
    pub issuer: String,
    /// Revoke the token with this `jti` claim.
    #[arg(long, conflicts_with_all = ["subject", "issued_before"])]
    pub jti: Option<String>,
    /// Revoke the tokens with this `sub` claim. Tokens issued later are accepted.
    #[arg(long)]
    pub subject: Option<String>,
    /// Revoke tokens issued before this time, or more than this duration ago. 0s means now. A future time needs --yes.
    #[arg(long, value_parser = moment::parse_cutoff, value_name = "DURATION|TIME")]
    pub issued_before: Option<u64>,
    /// Expiry of the token given by --jti, if known. The revocation is discarded after that time.
    #[arg(long, requires = "jti", value_parser = moment::parse_expiry, value_name = "DURATION|TIME")]
    pub expires: Option<u64>,
}

/// `certs`.
#[derive(Debug, Subcommand)]
pub enum CertsVerb {
    /// Revoke a client certificate on every node.
    Revoke {
        /// SHA-256 fingerprint of the certificate (DER), with or without colons, as printed by
        /// `openssl x509 -noout -fingerprint -sha256`.
        #[arg(long, value_name = "FINGERPRINT")]
        sha256: String,
        /// Expiry of the certificate, if known. The revocation is discarded after that time.
        #[arg(long, value_parser = moment::parse_expiry, value_name = "DURATION|TIME")]
        expires: Option<u64>,
    },
}

/// The subcommands of every kind of resource in `KINDS` of `help.rs`, which puts the kind's name into their help.
#[derive(Debug, Subcommand)]
pub enum ResourceVerb {
    /// List all resources of this kind.
    List,
    /// Show a resource in resource file format.
    Get {
        /// Name of the resource.
        name: String,
    },
    /// Delete a resource that nothing refers to.
    Delete {
        /// Name of the resource.
        name: String,
    },
}

/// `upstreams`.
#[derive(Debug, Subcommand)]
pub enum UpstreamsVerb {
    /// The subcommands that all resource kinds share.
    #[command(flatten)]
    Resource(ResourceVerb),
    /// Show the health of upstream targets, as seen by each node.
    Health {
        /// Show only this upstream.
        name: Option<String>,
    },
}

/// `listeners`.
#[derive(Debug, Subcommand)]
pub enum ListenersVerb {
    /// The subcommands that all resource kinds share.
    #[command(flatten)]
    Resource(ResourceVerb),
    /// Show whether each node has opened each listener.
    Status,
}

/// `secrets`.
#[derive(Debug, Subcommand)]
pub enum SecretsVerb {
    /// Set a secret from standard input. The value is encrypted and never shown again.
    Set {
        /// Name of the secret. Resources refer to it as secret:NAME.
        name: String,
        /// Keep white space at the start or the end of the secret. Otherwise it is an error.
        #[arg(long)]
        keep_white_space: bool,
    },
    /// List secrets, without their values.
    List,
    /// Delete a secret that no resource refers to.
    Delete {
        /// Name of the secret.
        name: String,
    },
    /// Re-encrypt all secrets with a new key, after a node was compromised. Their values do not change.
    Reseal,
}

/// `cache`.
#[derive(Debug, Subcommand)]
pub enum CacheVerb {
    /// Purge the cached responses of a route on every node.
    Purge {
        /// Name of the route.
        route: String,
        /// Purge only this path and the paths below it.
        #[arg(long)]
        path: Option<String>,
    },
}

/// `firewall`.
#[derive(Debug, Subcommand)]
pub enum FirewallVerb {
    /// Show the firewall rules loaded on each node.
    Rules,
}

/// `policies`.
#[derive(Debug, Subcommand)]
pub enum PoliciesVerb {
    /// The subcommands that all resource kinds share.
    #[command(flatten)]
    Resource(ResourceVerb),
    /// Test policy decisions against expected results, without sending requests. Exits with 1 if any differs.
    Test(PoliciesTest),
}

/// `policies test`.
#[derive(Args, Debug)]
pub struct PoliciesTest {
    /// File of test cases (YAML or JSON), or `-` for standard input. `docs/policies.md` describes the fields.
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub cases: PathBuf,
    /// Test as if these resource files were applied.
    #[arg(short, long, value_name = "FILE|FOLDER", num_args = 1..)]
    pub resources: Vec<PathBuf>,
    #[command(flatten)]
    pub variables: VariableArgs,
    /// The owner.
    #[command(flatten)]
    pub owner: OwnerArgs,
    /// Test without the resources that `apply --prune` would delete.
    #[arg(long)]
    pub prune: bool,
}

/// `suspensions`.
#[derive(Debug, Subcommand)]
pub enum SuspensionsVerb {
    /// List suspended callers, with the start, reason and end of each suspension.
    List,
    /// Suspend a consumer or a network. Every node rejects it when the command returns.
    Add(AddSuspension),
    /// Lift a suspension. It has ended on every node when the command returns.
    Lift {
        /// ID of the suspension, as shown by `list`.
        id: u64,
    },
    /// Manage suspension rules.
    #[command(subcommand)]
    Rules(ResourceVerb),
}

/// `explain`.
#[derive(Args, Debug)]
pub struct Explain {
    /// Full API key. Use `-` to read it from standard input, which hides it from other users of the machine.
    #[arg(long, allow_hyphen_values = true)]
    pub key: Option<String>,
    /// ID of an API key.
    #[arg(long, value_name = "ID")]
    pub key_id: Option<String>,
    /// Bearer token, or two separated by a space. Use `-` to read it from standard input.
    #[arg(long, allow_hyphen_values = true)]
    pub token: Option<String>,
    /// Client certificate (PEM), for routes that ask for one.
    #[arg(long, value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// Client IP address, used by policies and to check for a suspension.
    #[arg(long, value_name = "ADDRESS")]
    pub client: Option<IpAddr>,
    /// Request header, for routes with `match`, or with the credential. Repeat it for several headers.
    #[arg(long = "header", short = 'H', value_name = "NAME: VALUE")]
    pub headers: Vec<String>,
    /// Tool that the request calls, for routes with `mcp`.
    #[arg(long, value_name = "NAME")]
    pub tool: Option<String>,
    /// Listener on which the request arrives. [default: the ports of the node's settings]
    #[arg(long, value_name = "NAME")]
    pub listener: Option<String>,
    /// HTTP method of the request.
    pub method: String,
    /// URL or path of the request.
    pub url: String,
}

/// `audit`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Audit {
    /// A check to run instead of showing the log.
    #[command(subcommand)]
    pub verb: Option<AuditVerb>,
    /// Show only entries since this time, or since this duration ago.
    #[arg(long, value_parser = moment::parse_since, value_name = "DURATION|TIME")]
    pub since: Option<u64>,
    /// Show only changes made by this operator.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub actor: String,
    /// Show only entries whose subject or consumer contains this text, such as `policy/readers` or a key's id.
    #[arg(long, value_name = "TEXT")]
    pub subject: Option<String>,
    /// Stream new entries as they are written, one per line.
    #[arg(long)]
    pub follow: bool,
}

/// `audit policy` and the like.
#[derive(Debug, Subcommand)]
pub enum AuditVerb {
    /// Check the configuration against compliance rules. Exits with 1 if a rule other than a warning is violated.
    Policy(AuditPolicy),
    /// Verify that no audit log entry was changed, inserted or removed.
    Verify(AuditVerify),
    /// Show who had access to a route at a past time.
    WhoCould(AuditWhoCould),
}

/// `audit who-could`.
#[derive(Args, Debug)]
pub struct AuditWhoCould {
    /// Time to check: a timestamp, or a duration ago.
    #[arg(long, value_parser = moment::parse_since, value_name = "DURATION|TIME")]
    pub at: u64,
    /// Name of the route.
    pub route: String,
}

/// `audit verify`.
#[derive(Args, Debug)]
pub struct AuditVerify {
    /// Backup file, or the output of `quoratectl audit -o json`. [default: the cluster's audit log]
    pub file: Option<PathBuf>,
    /// Newest digest from an earlier verification. It must still be in the log.
    #[arg(long, value_parser = audit_chain::parse_digest, value_name = "DIGEST")]
    pub since: Option<String>,
}

/// `audit policy`.
#[derive(Args, Debug)]
pub struct AuditPolicy {
    /// Check the configuration as if these resource files were applied.
    #[arg(short, long = "file", value_name = "FILE|FOLDER", num_args = 1..)]
    pub files: Vec<PathBuf>,
    #[command(flatten)]
    pub variables: VariableArgs,
    /// File of Cedar rules to use instead of the built-in rules, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    pub rules: Option<PathBuf>,
    /// Print a Markdown report with the evidence for each finding.
    #[arg(long)]
    pub markdown: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_is_consistent() {
        definition().debug_assert();
    }

    #[test]
    fn invalid_argument_combinations_are_rejected() {
        let parse = |line: &str| CommandLine::try_parse_from(line.split(' '));
        assert!(parse("quoratectl explain --key-id b GET / -o json").is_ok());
        // A missing value must not turn the next option into what is revoked.
        assert!(parse("quoratectl tokens revoke --issuer corp --subject --issued-before=1h").is_err());
        assert!(parse("quoratectl tokens revoke --issuer corp --jti --yes").is_err());
        assert!(parse("quoratectl ca rotate --force").is_err());
        assert!(parse("quoratectl cluster settings set").is_err());
        assert!(parse("quoratectl cluster settings").is_ok());
        assert!(parse("quoratectl keys rotate k --overlap 7x").is_err());
    }

    /// One in 64 random base64url strings starts with a hyphen.
    #[test]
    fn values_issued_by_other_systems_may_start_with_a_hyphen() {
        for line in [
            "quoratectl explain --token -TMJOoV GET /orders",
            "quoratectl explain --key --MJOoV GET /orders",
            "quoratectl tokens revoke --issuer corp --jti=-TMJOoV",
            "quoratectl tokens revoke --issuer corp --subject=-TMJOoV",
        ] {
            CommandLine::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }
}
