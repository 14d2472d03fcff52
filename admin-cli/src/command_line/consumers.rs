//! The arguments of `quoratectl consumers`.

use clap::{Args, Subcommand};

/// `consumers`.
#[derive(Debug, Subcommand)]
pub enum ConsumersVerb {
    /// Create a consumer, unless the name is taken. Its owner is `api` or your team, and no prune deletes it.
    Create(NewConsumer),
    /// Change some roles and attributes of a consumer, and keep the others.
    Update(ConsumerUpdate),
    /// List consumers.
    List(ConsumerPage),
    /// Show a consumer: whether its requests pass now, every reason why not, and the use of its limits.
    Get {
        /// Name of the consumer.
        name: String,
    },
    /// Delete a consumer and all its keys, and reject the tokens that name it.
    Delete {
        /// Name of the consumer.
        name: String,
    },
    /// Delete a consumer, its attributes in the history and its failed requests, and print what remains.
    Erase {
        /// Name of the consumer, which may be deleted already.
        name: String,
    },
    /// Release the name of a deleted consumer: tokens that name it pass as subjects.
    Release {
        /// Name of the deleted consumer.
        name: String,
    },
    /// Disable a consumer: its keys are kept, but rejected.
    Disable {
        /// Name of the consumer.
        name: String,
    },
    /// Enable a consumer: its keys are accepted again.
    Enable {
        /// Name of the consumer.
        name: String,
    },
}

/// `consumers create`.
#[derive(Args, Debug)]
pub struct NewConsumer {
    /// Name of the consumer.
    pub name: String,
    /// Give the consumer this role. Repeat it for several roles.
    #[arg(long = "role", value_name = "ROLE")]
    pub roles: Vec<String>,
    /// Set an attribute, such as plan=pro. Repeat it for several attributes.
    #[arg(long, value_name = "NAME=VALUE", value_parser = attribute)]
    pub set: Vec<(String, String)>,
}

/// `consumers update`.
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub struct ConsumerUpdate {
    /// Name of the consumer.
    pub name: String,
    /// Add or replace an attribute, such as plan=pro.
    #[arg(long, group = "change", value_name = "NAME=VALUE", value_parser = attribute)]
    pub set: Vec<(String, String)>,
    /// Remove an attribute.
    #[arg(long, group = "change", value_name = "NAME")]
    pub unset: Vec<String>,
    /// Add a role.
    #[arg(long = "add-role", visible_alias = "role", group = "change", value_name = "ROLE")]
    pub add_roles: Vec<String>,
    /// Remove a role.
    #[arg(long = "remove-role", group = "change", value_name = "ROLE")]
    pub remove_roles: Vec<String>,
}

/// `consumers list`.
#[derive(Args, Debug)]
pub struct ConsumerPage {
    /// List only the consumers of this owner.
    #[arg(long)]
    pub owner: Option<String>,
    /// Start after the consumer with this name.
    #[arg(long, value_name = "NAME")]
    pub after: Option<String>,
    /// List at most this many consumers.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
    /// List only the consumers with this attribute, such as plan=pro. Repeat it to require several.
    #[arg(long = "where", value_name = "NAME=VALUE", value_parser = attribute)]
    pub wanted: Vec<(String, String)>,
    /// Add columns for the attribute `plan`, and for the other attributes.
    #[arg(long)]
    pub wide: bool,
}

fn attribute(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, such as plan=pro")?;
    Ok((name.to_owned(), value.to_owned()))
}
