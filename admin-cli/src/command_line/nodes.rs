//! The commands that manage the cluster's nodes: `cluster` and `members`.

use crate::duration;
use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

/// `cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterVerb {
    /// Show the role, term, applied index, lag and version of each node, including unreachable nodes.
    Status,
    /// Judge the cluster as ok, degraded or failing, and list its problems. Exits with 1 unless it is ok.
    Health,
    /// Confirm that a revision is meant to reject requests. This ends its health warning `route_harmed`.
    AcceptRejections {
        /// The revision that the warning names.
        revision: u64,
    },
    /// Show the impact of losing nodes, zones or links, based on the current state of the cluster.
    Whatif {
        /// Node (ID or name), `zone:NAME`, or `link:A/B` between two nodes or zones. Can be repeated.
        #[arg(long, required = true, value_name = "NODE|zone:NAME|link:A/B")]
        lose: Vec<String>,
    },
    /// Transfer leadership to another voter.
    TransferLeader {
        /// ID or name of the new leader. By default the best candidate is chosen.
        #[arg(value_name = "NODE")]
        to: Option<String>,
    },
    /// Create a join token for one node, which becomes a voter if the cluster needs another.
    #[command(args_conflicts_with_subcommands = true)]
    JoinToken {
        /// An action on existing tokens. Without one, a new token is created.
        #[command(subcommand)]
        verb: Option<JoinTokenVerb>,
        /// Options for the new token.
        #[command(flatten)]
        new: NewJoinToken,
    },
    /// Show the cluster's clocks and each node's offset from them.
    Clock,
    /// Confirm a forward step of the voters' clocks, instead of waiting 15 minutes. It cannot be undone.
    AcceptDate,
    /// Show or change cluster-wide settings.
    Settings {
        /// An action on the settings. Without one, they are shown.
        #[command(subcommand)]
        verb: Option<SettingsVerb>,
    },
    /// Trust the voters that the endpoints currently report. Needed only if all voters known to the context are gone.
    Trust,
    /// Enable the features that all nodes support. Afterwards, a downgrade to the previous release is not possible.
    FinalizeUpgrade,
}

/// `cluster join-token`.
#[derive(Clone, Debug, Subcommand)]
pub enum JoinTokenVerb {
    /// List valid join tokens.
    List,
    /// Revoke a join token. Nodes that already joined with it remain members.
    Revoke {
        /// ID of the token, as shown by `list` and in the audit log.
        #[arg(value_name = "ID")]
        id: String,
    },
}

/// Options for a new join token.
#[derive(Args, Clone, Debug)]
pub struct NewJoinToken {
    /// Join the node as a learner: it never votes unless promoted, and never holds the key of the cluster CA.
    #[arg(long)]
    pub learner: bool,
    /// Create a token for an autoscaled pool of up to N nodes at a time. These nodes never vote, and each leaves the
    /// cluster when it stops.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100), value_name = "N")]
    pub nodes: Option<u32>,
    /// Lifetime of the token.
    #[arg(long, value_parser = duration::parse_positive, default_value = "1h", value_name = "DURATION")]
    pub expires: Duration,
}

/// `cluster settings`.
#[derive(Debug, Subcommand)]
pub enum SettingsVerb {
    /// Show the cluster settings.
    Get,
    /// Change the given cluster settings.
    Set(SettingsSet),
}

/// `cluster settings set`.
#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
pub struct SettingsSet {
    /// Number of voters: 3, 5 or 7, or 1 if the cluster need not survive the loss of a machine.
    #[arg(long, value_parser = voters, value_name = "N")]
    pub voters: Option<u32>,
    /// How long a learner may be unreachable before it is removed.
    #[arg(long, value_parser = duration::parse, value_name = "DURATION")]
    pub learner_expiry: Option<Duration>,
    /// How long a voter may be unreachable before a spare takes over its vote: at least 30s, or 0s for never.
    #[arg(long, value_parser = duration::parse, value_name = "DURATION")]
    pub voter_timeout: Option<Duration>,
    /// Zones in which the leader should be, separated by commas. An empty text allows any zone.
    #[arg(long, value_name = "ZONES")]
    pub leader_zones: Option<String>,
    /// Number of audit log entries to keep.
    #[arg(long, value_name = "N")]
    pub audit_entries: Option<u64>,
    /// Name of the cluster, which confirmations and the console show. An empty name removes it.
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Reject writes that add a violation of the compliance rules in this file, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    pub enforce_rules: Option<PathBuf>,
    /// Stop enforcing compliance rules.
    #[arg(long, conflicts_with = "enforce_rules")]
    pub no_enforce_rules: bool,
}

fn voters(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(voters @ (1 | 3 | 5 | 7)) => Ok(voters),
        _ => Err("it must be 1, 3, 5 or 7: an even number of voters adds no fault tolerance".into()),
    }
}

/// `members`.
#[derive(Debug, Subcommand)]
pub enum MembersVerb {
    /// List members and their addresses.
    List,
    /// Make a learner eligible to become a voter.
    Promote(MemberArg),
    /// Demote a voter to a learner. It keeps serving traffic, but never votes unless promoted.
    Demote(LosingVote),
    /// Remove a node from the cluster.
    Remove(LosingVote),
    /// Remove a dead node, and create a join token for a replacement with the same name.
    Replace(Replace),
}

/// `members replace`.
#[derive(Args, Debug)]
pub struct Replace {
    /// The member to replace.
    #[command(flatten)]
    pub member: MemberArg,
    /// Lifetime of the join token.
    #[arg(long, value_parser = duration::parse_positive, default_value = "1h", value_name = "DURATION")]
    pub expires: Duration,
}

/// `members demote` and `members remove`.
#[derive(Args, Debug)]
pub struct LosingVote {
    /// The member.
    #[command(flatten)]
    pub member: MemberArg,
    /// Take the vote of a running voter although another voter is down. This can end the majority.
    #[arg(long)]
    pub force: bool,
}

/// The member that a command acts on.
#[derive(Args, Debug)]
pub struct MemberArg {
    /// ID or name of the node.
    #[arg(value_name = "NODE")]
    pub member: String,
}
