//! The state passed to every subcommand: the client, its context and the printer.

use crate::client::{AdminClient, WriteSettings};
use crate::command_line::Global;
use crate::confirm;
use crate::context::Context;
use crate::exit::Failure;
use crate::render::Printer;

/// One invocation, ready to call the cluster.
pub struct Session {
    /// The admin API client.
    pub client: AdminClient,
    /// The cluster's addresses and the operator's credentials.
    pub context: Context,
    /// Prints output in the chosen format.
    pub printer: Printer,
    /// Skip confirmation prompts.
    pub yes: bool,
}

impl Session {
    /// Loads the context and creates the client, which connects on first use.
    pub fn open(global: Global, printer: Printer) -> Result<Self, Failure> {
        let chosen = global.context.or_else(|| std::env::var("QUORATE_CONTEXT").ok());
        let context = Context::load(chosen.as_deref())?;
        let wishes = WriteSettings { if_revision: global.if_revision, no_wait: global.no_wait };
        let client = AdminClient::new(&context, global.endpoints, global.timeout, wishes)?;
        Ok(Self { client, context, printer, yes: global.yes })
    }

    /// Whether the user would be prompted.
    pub fn asks(&self) -> bool {
        confirm::asks(self.yes)
    }

    /// Prompts the user, if there is one. Time spent at the prompt does not count against the timeout.
    pub fn confirm(&self, question: &str) -> Result<(), Failure> {
        confirm::confirm(self.yes, &self.printer, question)?;
        self.client.restart();
        Ok(())
    }
}
