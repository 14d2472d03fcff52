//! The clap definition of the command line: names, arguments and help. Each command is implemented in its noun's file.

mod keys;
mod nodes;

pub use keys::{KeyStateArg, KeysVerb, RenewKeys, RotateKey};
pub use nodes::{ClusterVerb, JoinTokenVerb, MemberArg, MembersVerb, NewJoinToken, Replace, SettingsSet, SettingsVerb};

use crate::render::Format;
use crate::{audit_chain, duration, moment};
use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Administers a Quorate cluster. Any node takes any command.
#[derive(Debug, Parser)]
#[command(
    name = "quoratectl",
    version = env!("QUORATE_VERSION"),
    propagate_version = true,
    max_term_width = 100,
    after_help = EXIT_CODES
)]
pub struct CommandLine {
    /// What holds for every command.
    #[command(flatten)]
    pub global: Global,
    /// What to do.
    #[command(subcommand)]
    pub command: AdminCommand,
}

const EXIT_CODES: &str = "\
Exit codes: 0 done, 1 refused by the cluster, 2 wrong usage, 3 no leader or unreachable,
4 not permitted, 5 conflict (revision, already exists).
Commands that destroy something ask first on a terminal; without one they do not ask.
`apply --prune` that deletes most of what is there needs --yes then.";

/// What holds for every command.
#[derive(Args, Debug)]
pub struct Global {
    /// A context file, or the name of one in $QUORATE_HOME/contexts (~/.config/quorate/contexts).
    /// Without it, $QUORATE_CONTEXT.
    // Clap does not read the variable, because it would then list the option in every usage line as if it were
    // required.
    #[arg(long, global = true, value_name = "FILE|NAME")]
    pub context: Option<String>,
    /// Asks these nodes instead of the context's.
    #[arg(long = "endpoint", global = true, value_name = "HOST:PORT", value_delimiter = ',')]
    pub endpoints: Vec<String>,
    /// How to print.
    #[arg(short, long, global = true, value_enum, default_value_t)]
    pub output: Format,
    /// How long the command may take.
    #[arg(long, global = true, value_parser = duration::parse_positive, default_value = "15s", value_name = "DURATION")]
    pub timeout: Duration,
    /// Refuses a write unless the thing was last changed at this revision.
    #[arg(long, global = true, value_name = "REVISION")]
    pub if_revision: Option<u64>,
    /// Does not wait until every node enforces a write.
    #[arg(long, global = true)]
    pub no_wait: bool,
    /// Does not ask before something is destroyed.
    #[arg(short, long, global = true)]
    pub yes: bool,
}

/// The nouns.
#[derive(Debug, Subcommand)]
pub enum AdminCommand {
    /// The cluster as a whole.
    #[command(subcommand)]
    Cluster(ClusterVerb),
    /// The nodes that belong to the cluster.
    #[command(subcommand)]
    Members(MembersVerb),
    /// Logs an operator in through an identity provider, and keeps the certificate in the context.
    Login,
    /// Who may administer.
    #[command(subcommand)]
    Operators(OperatorsVerb),
    /// The cluster's certificate authorities.
    #[command(subcommand)]
    Ca(CaVerb),
    /// Backups.
    #[command(subcommand)]
    Snapshot(SnapshotVerb),
    /// API keys.
    #[command(subcommand)]
    Keys(KeysVerb),
    /// Tokens of the issuers that are trusted.
    #[command(subcommand)]
    Tokens(TokensVerb),
    /// Client certificates.
    #[command(subcommand)]
    Certs(CertsVerb),
    /// Who calls.
    #[command(subcommand)]
    Consumers(ConsumersVerb),
    /// Which requests go where.
    #[command(subcommand)]
    Routes(ResourceVerb),
    /// Where requests go.
    #[command(subcommand)]
    Upstreams(UpstreamsVerb),
    /// How often they may.
    #[command(subcommand)]
    Limits(LimitsVerb),
    /// Who may what, in Cedar.
    #[command(subcommand)]
    Policies(PoliciesVerb),
    /// Whose tokens are trusted.
    #[command(subcommand)]
    Issuers(ResourceVerb),
    /// Credentials that resources refer to.
    #[command(subcommand)]
    Secrets(SecretsVerb),
    /// Answers of upstreams that nodes have stored.
    #[command(subcommand)]
    Cache(CacheVerb),
    /// The rules by which nodes search requests for attacks.
    #[command(subcommand)]
    Firewall(FirewallVerb),
    /// What the bodies of requests look like.
    #[command(subcommand)]
    Schemas(ResourceVerb),
    /// What the requests of whole APIs look like.
    #[command(subcommand)]
    Apis(ResourceVerb),
    /// Certificates of the HTTPS listener: uploaded, or ordered by the cluster.
    #[command(subcommand)]
    Certificates(ResourceVerb),
    /// Who is refused for a while after too many refusals.
    #[command(subcommand)]
    Suspensions(SuspensionsVerb),
    /// Applies resource files: all of them in one revision, or nothing.
    Apply(Apply),
    /// Shows what applying resource files would change.
    Diff(Diff),
    /// Prints all resources as a resource file; applying it changes nothing.
    Export,
    /// Checks resource files against the cluster.
    Validate(Validate),
    /// Which route, identity, policy and limit decide about a request, without sending it.
    Explain(Explain),
    /// Who changed what, and when.
    Audit(Audit),
    /// The cluster as it is now, until `q` is pressed.
    Top(Top),
    /// Print an address that opens the web console of a node, signed in as you.
    Console,
    /// Prints a completion script for a shell.
    Completions {
        /// The shell.
        shell: Shell,
    },
}

/// `top`.
#[derive(Args, Debug)]
pub struct Top {
    /// Prints it once. So do other formats than tables, and an output that is no terminal.
    #[arg(long)]
    pub once: bool,
    /// How long after one look at the cluster the next is taken.
    #[arg(long, value_parser = duration::parse_positive, default_value = "2s", value_name = "DURATION")]
    pub interval: Duration,
}

/// What an operator may do.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum RoleArg {
    /// Reads.
    Viewer,
    /// Changes keys and resources.
    Operator,
    /// Also revokes operators, and replaces the cluster's keys.
    Security,
    /// Also members, operators and certificates.
    Admin,
}

/// `operators`.
#[derive(Debug, Subcommand)]
pub enum OperatorsVerb {
    /// Makes a key pair here, has it certified, and writes a context file with it.
    Create {
        /// The operator's name.
        name: String,
        /// What it may do.
        #[arg(long, value_enum)]
        role: RoleArg,
        /// End the access after this time. Without it the certificate lasts 90 days, and is renewed while it is used.
        #[arg(long, value_parser = duration::parse_positive, value_name = "DURATION")]
        expires: Option<Duration>,
        /// Renew the certificate while it is used, also with --expires: the access ends when it is not used for so long.
        #[arg(long, requires = "expires")]
        renew: bool,
        /// A certificate that the cluster's authority signed outside, for CN=NAME and OU=operator; its private key stays
        /// where it is.
        #[arg(long, conflicts_with = "expires", value_name = "FILE")]
        certificate: Option<PathBuf>,
        /// The context file to write; without it, NAME.toml here.
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// All of them.
    List,
    /// Refuses an operator from now on.
    Revoke {
        /// The operator's name.
        name: String,
    },
}

/// `ca`.
#[derive(Debug, Subcommand)]
pub enum CaVerb {
    /// The authorities, and which one signed each node's certificate.
    Status,
    /// Adds a new authority that signs from now on; the one before stays trusted until --finish.
    Rotate {
        /// Trusts the authority before no more.
        #[arg(long)]
        finish: bool,
        /// Finishes although a node still uses a certificate of the authority before: it will be cut off.
        #[arg(long, requires = "finish")]
        force: bool,
    },
}

/// `snapshot`.
#[derive(Debug, Subcommand)]
pub enum SnapshotVerb {
    /// Saves the whole replicated state as of now.
    Save {
        /// The file to write; it must not exist.
        file: PathBuf,
    },
    /// Says what a snapshot file holds and whether it is whole, without a cluster. The program `quorate` does it, which must lie beside
    /// this one or on the PATH.
    Inspect {
        /// The snapshot file.
        file: PathBuf,
    },
}

/// `tokens`.
#[derive(Debug, Subcommand)]
pub enum TokensVerb {
    /// Revoke tokens before they expire, on every node.
    Revoke(RevokeTokens),
}

/// `tokens revoke`.
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("which").required(true).multiple(true).args(["jti", "subject", "issued_before"]))]
pub struct RevokeTokens {
    /// The issuer: its name in the resource file, or the `iss` of its tokens.
    #[arg(long)]
    pub issuer: String,
    /// The `jti` of one token.
    #[arg(long, conflicts_with_all = ["subject", "issued_before"])]
    pub jti: Option<String>,
    /// The `sub` of the tokens. Tokens that are issued later are accepted.
    #[arg(long)]
    pub subject: Option<String>,
    /// Tokens that were issued before this time, or so long ago; 0s or nothing for now.
    #[arg(long, value_parser = moment::parse_since, value_name = "DURATION|TIME")]
    pub issued_before: Option<u64>,
    /// When the one token expires, if you know it: its revocation is forgotten then.
    #[arg(long, requires = "jti", value_parser = moment::parse_expiry, value_name = "DURATION|TIME")]
    pub expires: Option<u64>,
}

/// `certs`.
#[derive(Debug, Subcommand)]
pub enum CertsVerb {
    /// Revoke a client certificate, on every node.
    Revoke {
        /// The SHA-256 of its DER, with or without colons: `openssl x509 -noout -fingerprint -sha256`.
        #[arg(long, value_name = "FINGERPRINT")]
        sha256: String,
        /// When it expires, if you know it: its revocation is forgotten then.
        #[arg(long, value_parser = moment::parse_expiry, value_name = "DURATION|TIME")]
        expires: Option<u64>,
    },
}

/// `routes`, `upstreams`, `issuers`, `schemas`, `apis`, `certificates`.
#[derive(Debug, Subcommand)]
pub enum ResourceVerb {
    /// All of them.
    List,
    /// One, as a resource file would say it.
    Get {
        /// Its name.
        name: String,
    },
    /// Deletes one that nothing refers to.
    Delete {
        /// Its name.
        name: String,
    },
}

/// `consumers`.
#[derive(Debug, Subcommand)]
pub enum ConsumersVerb {
    /// What all resources can do.
    #[command(flatten)]
    Resource(ResourceVerb),
    /// Refuses all its keys from now on; they stay as they are.
    Disable {
        /// Its name.
        name: String,
    },
    /// Takes its keys again.
    Enable {
        /// Its name.
        name: String,
    },
}

/// `upstreams`.
#[derive(Debug, Subcommand)]
pub enum UpstreamsVerb {
    /// What all resources can do.
    #[command(flatten)]
    Resource(ResourceVerb),
    /// Show which servers are well, as every node sees them.
    Health {
        /// Of this upstream alone.
        name: Option<String>,
    },
}

/// `secrets`.
#[derive(Debug, Subcommand)]
pub enum SecretsVerb {
    /// Set a secret from standard input. It is sealed, and never shown again.
    Set {
        /// Its name: resources refer to it as secret:NAME.
        name: String,
    },
    /// List their names, not their values.
    List,
    /// Delete a secret that no resource refers to.
    Delete {
        /// Its name.
        name: String,
    },
    /// Seal all secrets again with a new key, after a node was lost to others. Their values stay.
    Reseal,
}

/// `cache`.
#[derive(Debug, Subcommand)]
pub enum CacheVerb {
    /// Remove the stored answers of a route, on every node.
    Purge {
        /// The route.
        route: String,
        /// Only those to this path, and to what lies below it.
        #[arg(long)]
        path: Option<String>,
    },
}

/// `firewall`.
#[derive(Debug, Subcommand)]
pub enum FirewallVerb {
    /// Show which rules each node has.
    Rules,
}

/// `policies`.
#[derive(Debug, Subcommand)]
pub enum PoliciesVerb {
    /// What all resources can do.
    #[command(flatten)]
    Resource(ResourceVerb),
    /// Compare decisions with what you expect, without sending a request. Exit code 1 if one differs.
    Test(PoliciesTest),
}

/// `policies test`.
#[derive(Args, Debug)]
pub struct PoliciesTest {
    /// The cases, YAML or JSON; `-` is standard input. `docs/policies.md` describes the fields.
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub cases: PathBuf,
    /// Decide as if these resource files were applied.
    #[arg(short, long, value_name = "FILE|FOLDER", num_args = 1..)]
    pub resources: Vec<PathBuf>,
}

/// `limits`.
#[derive(Debug, Subcommand)]
pub enum LimitsVerb {
    /// What all resources can do.
    #[command(flatten)]
    Resource(ResourceVerb),
    /// What is left of a limit for one subject, and which nodes hold how much of it.
    Usage(LimitUsage),
}

/// `suspensions`.
#[derive(Debug, Subcommand)]
pub enum SuspensionsVerb {
    /// List who is suspended, since when, why and until when.
    List,
    /// Lift a suspension: every node lets the caller pass when the command returns.
    Lift {
        /// Its number, as the list shows it.
        id: u64,
    },
    /// The rules by which callers are suspended.
    #[command(subcommand)]
    Rules(ResourceVerb),
}

/// `limits usage`.
#[derive(Args, Debug)]
pub struct LimitUsage {
    /// Its name.
    pub name: String,
    /// Whom it counts: the parts of its `per` in their order, with commas between them, or once for each part. A key is
    /// its id (of a whole key the id alone is used, the secret stays here), a header its value, or nothing where
    /// requests come without it.
    #[arg(long, value_name = "S", allow_hyphen_values = true)]
    pub subject: Vec<String>,
    /// The bucket that all share for whom `max_subjects` has no room.
    #[arg(long, conflicts_with = "subject")]
    pub overflow: bool,
}

/// Which resource files.
#[derive(Args, Debug)]
pub struct ResourceFiles {
    /// A resource file, YAML or JSON, or a folder with such files; `-` is standard input. Several are read as one.
    #[arg(short, long = "file", value_name = "FILE|FOLDER", required = true)]
    pub files: Vec<PathBuf>,
}

/// `apply`.
#[derive(Args, Debug)]
pub struct Apply {
    /// Which files.
    #[command(flatten)]
    pub files: ResourceFiles,
    /// Deletes what the files do not name. If that is more than half of all resources, of the routes or of the keys, it needs
    /// --yes, or an answer on the terminal.
    #[arg(long)]
    pub prune: bool,
    /// Changes nothing: as `diff`.
    #[arg(long)]
    pub dry_run: bool,
}

/// `diff`.
#[derive(Args, Debug)]
pub struct Diff {
    /// Which files.
    #[command(flatten)]
    pub files: ResourceFiles,
    /// As `apply --prune`.
    #[arg(long)]
    pub prune: bool,
}

/// `validate`.
#[derive(Args, Debug)]
pub struct Validate {
    /// Which files.
    #[command(flatten)]
    pub files: ResourceFiles,
}

/// `explain`.
#[derive(Args, Debug)]
pub struct Explain {
    /// A whole API key; `-` reads it from standard input, where other users do not see it.
    #[arg(long, conflicts_with = "key_id")]
    pub key: Option<String>,
    /// The id of a key.
    #[arg(long, value_name = "ID")]
    pub key_id: Option<String>,
    /// A bearer token; `-` reads it from standard input.
    #[arg(long, conflicts_with_all = ["key", "key_id"])]
    pub token: Option<String>,
    /// The client's certificate in PEM, for routes that ask for one.
    #[arg(long, value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// The client's address, for policies that read it and to see whether it is suspended.
    #[arg(long, value_name = "ADDRESS")]
    pub client: Option<IpAddr>,
    /// The HTTP method.
    pub method: String,
    /// The URL, or a path.
    pub url: String,
}

/// `audit`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Audit {
    /// What to do instead.
    #[command(subcommand)]
    pub verb: Option<AuditVerb>,
    /// Not before: how long ago, or a time.
    #[arg(long, value_parser = moment::parse_since, value_name = "DURATION|TIME")]
    pub since: Option<u64>,
    /// By this operator alone.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub actor: String,
    /// Goes on with what is changed from now on; one line each.
    #[arg(long)]
    pub follow: bool,
}

/// `audit policy` and the like.
#[derive(Debug, Subcommand)]
pub enum AuditVerb {
    /// Hold the configuration against rules. Exits with 1 if one is broken that is no warning.
    Policy(AuditPolicy),
    /// Check that no entry was changed, added or left out since it was written.
    Verify(AuditVerify),
    /// Tell who had access to a route at a time of the past.
    WhoCould(AuditWhoCould),
}

/// `audit who-could`.
#[derive(Args, Debug)]
pub struct AuditWhoCould {
    /// When: how long ago, or a time.
    #[arg(long, value_parser = moment::parse_since, value_name = "DURATION|TIME")]
    pub at: u64,
    /// The name of the route.
    pub route: String,
}

/// `audit verify`.
#[derive(Args, Debug)]
pub struct AuditVerify {
    /// A backup, or the output of `quoratectl audit -o json`. [default: the log of the cluster]
    pub file: Option<PathBuf>,
    /// The newest digest of an earlier check, which must still be in the log.
    #[arg(long, value_parser = audit_chain::parse_digest, value_name = "DIGEST")]
    pub since: Option<String>,
}

/// `audit policy`.
#[derive(Args, Debug)]
pub struct AuditPolicy {
    /// Judge what the cluster would have if these resource files were applied.
    #[arg(short, long = "file", value_name = "FILE|FOLDER", num_args = 1..)]
    pub files: Vec<PathBuf>,
    /// Your own rules, in Cedar, instead of the shipped ones; `-` is standard input.
    #[arg(long, value_name = "FILE")]
    pub rules: Option<PathBuf>,
    /// Print a report in Markdown, with the evidence of each finding.
    #[arg(long)]
    pub markdown: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_definition_is_consistent() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn invalid_argument_combinations_are_rejected() {
        let parse = |line: &str| CommandLine::try_parse_from(line.split(' '));
        assert!(parse("quoratectl explain --key a --key-id b GET /").is_err());
        assert!(parse("quoratectl explain --key-id b GET / -o json").is_ok());
        assert!(parse("quoratectl ca rotate --force").is_err());
        assert!(parse("quoratectl cluster settings set").is_err());
        assert!(parse("quoratectl cluster settings").is_ok());
        assert!(parse("quoratectl keys rotate k --overlap 7x").is_err());
    }
}
