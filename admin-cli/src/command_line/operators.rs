//! The arguments of `quoratectl operators`.

use super::RoleArg;
use crate::duration;
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use std::{path::PathBuf, time::Duration};

/// `operators`.
#[derive(Debug, Subcommand)]
pub enum OperatorsVerb {
    /// Create an operator: generate a key pair locally, get a certificate and write a context file.
    Create {
        /// Name of the operator.
        name: String,
        /// Role of the operator.
        #[arg(long, value_enum)]
        role: RoleArg,
        /// Confine a viewer or an operator to this team.
        #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
        team: Option<String>,
        #[command(flatten)]
        new: NewCertificate,
        /// Allow a provisioner to give consumers this role. Repeat it for several roles.
        #[arg(long = "allow-role", value_name = "ROLE")]
        allowed_roles: Vec<String>,
    },
    /// Issue a new certificate to an existing or expired operator, and write a context file.
    Reissue {
        /// Name of the operator.
        name: String,
        #[command(flatten)]
        new: NewCertificate,
        /// Reject the operator's other certificates from now on. By default they stay valid until they expire.
        #[arg(long)]
        revoke_earlier: bool,
    },
    /// Change an operator's role or team, or replace the roles that a provisioner may give to consumers.
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Update {
        /// Name of the operator.
        name: String,
        /// New role of the operator.
        #[arg(long, value_enum, group = "change")]
        role: Option<RoleArg>,
        /// Allow this role. Repeat it for several roles.
        #[arg(long = "allow-role", value_name = "ROLE", group = "change")]
        allowed_roles: Vec<String>,
        /// Allow no roles.
        #[arg(long, conflicts_with = "allowed_roles", group = "change")]
        no_roles: bool,
        /// Confine the operator to this team.
        #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), group = "change")]
        #[arg(conflicts_with_all = ["allowed_roles", "no_roles"])]
        team: Option<String>,
        /// Take the operator out of its team. Its role then applies to the whole cluster.
        #[arg(long, conflicts_with_all = ["team", "allowed_roles"], group = "change")]
        no_team: bool,
    },
    /// List operators.
    List,
    /// Revoke an operator's access, and list the keys, operators and join tokens that it leaves behind.
    Revoke {
        /// Name of the operator.
        name: String,
    },
    /// Delete an operator that logs in or is revoked, so that another user can have its name.
    Release {
        /// Name of the operator.
        name: String,
    },
}

/// An operator's new certificate, and where it is written.
#[derive(Args, Debug)]
pub struct NewCertificate {
    /// Expire the operator's access after this duration. By default the certificate is valid for 90 days and is
    /// renewed while in use.
    #[arg(long, value_parser = duration::parse_positive, value_name = "DURATION")]
    pub expires: Option<Duration>,
    /// Renew the certificate while in use, even with --expires. Access then expires after that long without use.
    #[arg(long, requires = "expires")]
    pub renew: bool,
    /// Register a certificate for CN=NAME and OU=operator that was signed externally by the cluster CA. Its private
    /// key is not needed.
    #[arg(long, conflicts_with = "expires", value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// Context file to write. Defaults to NAME.toml in the current directory.
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Also write ca.pem, operator.pem and operator.key into this folder, for curl and generated clients.
    #[arg(long, conflicts_with = "certificate", value_name = "DIR")]
    pub pem_dir: Option<PathBuf>,
}
