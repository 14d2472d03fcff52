//! The commands that manage the cluster's nodes: `cluster` and `members`.

use crate::duration;
use clap::{Args, Subcommand};
use std::time::Duration;

/// `cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterVerb {
    /// Role, term, applied index, lag and version of each node, unreachable ones too.
    Status,
    /// Says what the loss of nodes, zones or links would cost, by the state of the cluster now.
    Whatif {
        /// A node by its number or name, `zone:NAME`, or `link:A/B` between two of these. May be given several times.
        #[arg(long, required = true, value_name = "NODE|zone:NAME|link:A/B")]
        lose: Vec<String>,
    },
    /// Hands leadership over.
    TransferLeader {
        /// The voter that shall lead, by its number or name; without it, whichever is best.
        #[arg(value_name = "NODE")]
        to: Option<String>,
    },
    /// Makes a token with which one node can join, and vote if the cluster wants another voter.
    #[command(args_conflicts_with_subcommands = true)]
    JoinToken {
        /// What to do with those that are there; without it another one is made.
        #[command(subcommand)]
        verb: Option<JoinTokenVerb>,
        /// What it is good for.
        #[command(flatten)]
        new: NewJoinToken,
    },
    /// The cluster's clocks, and how far each node's is from them.
    Clock,
    /// The cluster's settings.
    Settings {
        /// What to do with them; without it they are shown.
        #[command(subcommand)]
        verb: Option<SettingsVerb>,
    },
    /// Trusts the voters that the endpoints name now. Needed only after all voters that the context knew are gone.
    Trust,
    /// Lets the cluster use what all its nodes support by now. There is no way back to the release before.
    FinalizeUpgrade,
}

/// `cluster join-token`.
#[derive(Clone, Debug, Subcommand)]
pub enum JoinTokenVerb {
    /// Those with which nodes can still join.
    List,
    /// Takes one back. Nodes that have joined with it stay.
    Revoke {
        /// As `list` and the audit log name it.
        #[arg(value_name = "ID")]
        id: String,
    },
}

/// A join token that is made.
#[derive(Args, Clone, Debug)]
pub struct NewJoinToken {
    /// The node never votes unless promoted, and never holds the key of the cluster's authority.
    #[arg(long)]
    pub learner: bool,
    /// For nodes that come and go: so many at a time can be members by it. They never vote, and each leaves the cluster when it stops.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100), value_name = "N")]
    pub nodes: Option<u32>,
    /// How long it is good for.
    #[arg(long, value_parser = duration::parse_positive, default_value = "1h", value_name = "DURATION")]
    pub expires: Duration,
}

/// `cluster settings`.
#[derive(Debug, Subcommand)]
pub enum SettingsVerb {
    /// Shows them.
    Get,
    /// Changes those that are given.
    Set(SettingsSet),
}

/// `cluster settings set`.
#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
pub struct SettingsSet {
    /// How many nodes vote: 3, 5 or 7; 1 for a cluster that needs not outlive a machine.
    #[arg(long, value_parser = voters, value_name = "N")]
    pub voters: Option<u32>,
    /// How long a learner may be silent before it is removed.
    #[arg(long, value_parser = duration::parse, value_name = "DURATION")]
    pub learner_expiry: Option<Duration>,
    /// How many audit entries are kept.
    #[arg(long, value_name = "N")]
    pub audit_entries: Option<u64>,
}

fn voters(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(voters @ (1 | 3 | 5 | 7)) => Ok(voters),
        _ => Err("it must be 1, 3, 5 or 7: an even number of voters bears no more failures than one less".into()),
    }
}

/// `members`.
#[derive(Debug, Subcommand)]
pub enum MembersVerb {
    /// All of them, with their addresses.
    List,
    /// Lets a node become a voter again.
    Promote(MemberArg),
    /// Makes a voter a learner for good: it serves, and never votes.
    Demote(MemberArg),
    /// Takes a node out of the cluster.
    Remove(MemberArg),
    /// Removes a node that is gone for good, and makes a join token for another one with its name.
    Replace(Replace),
}

/// `members replace`.
#[derive(Args, Debug)]
pub struct Replace {
    /// Which.
    #[command(flatten)]
    pub member: MemberArg,
    /// How long the join token is good for.
    #[arg(long, value_parser = duration::parse_positive, default_value = "1h", value_name = "DURATION")]
    pub expires: Duration,
}

/// Which member.
#[derive(Args, Debug)]
pub struct MemberArg {
    /// Its number or its name.
    #[arg(value_name = "NODE")]
    pub member: String,
}
