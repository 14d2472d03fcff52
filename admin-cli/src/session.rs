//! The state passed to every subcommand: the client, its context and the printer.

use crate::client::{AdminClient, WriteSettings};
use crate::command_line::Global;
use crate::confirm;
use crate::context::Context;
use crate::exit::Failure;
use crate::render::Printer;
use proto::admin::{StatusRequest, cluster_client::ClusterClient};
use std::time::Duration;

/// How long a question waits for the cluster's name.
const NAME_TIMEOUT: Duration = Duration::from_secs(2);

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
        let progress = printer.has_human_reader().then_some(printer);
        let wishes = WriteSettings { if_revision: global.if_revision, no_wait: global.no_wait, progress };
        let client = AdminClient::new(&context, global.endpoints, global.timeout, wishes)?;
        Ok(Self { client, context, printer, yes: global.yes })
    }

    /// Whether the user would be prompted.
    pub fn asks(&self) -> bool {
        confirm::asks(self.yes)
    }

    /// Prompts the user, if there is one, and names the cluster. Time spent at the prompt does not count against the
    /// timeout.
    pub fn confirm(&self, question: &str) -> Result<(), Failure> {
        let name = self.asks().then(|| self.cluster_name()).flatten();
        let cluster = name.map(|name| format!("Cluster {name}: ")).unwrap_or_default();
        confirm::confirm(self.yes, &self.printer, &format!("{cluster}{question}"))?;
        self.client.restart();
        Ok(())
    }

    /// Like [`Self::confirm`], after the warnings that may change the user's decision.
    pub fn confirm_after(&self, warnings: impl IntoIterator<Item = String>, question: &str) -> Result<(), Failure> {
        if self.asks() {
            warnings.into_iter().for_each(|warning| self.printer.notice(&format!("warning: {warning}")));
        }
        self.confirm(question)
    }

    /// `None` if the cluster has no name, or does not tell it in time. A prompt blocks this thread's runtime, so the
    /// call has a thread of its own.
    fn cluster_name(&self) -> Option<String> {
        let client =
            AdminClient::new(&self.context, self.client.endpoints(), Some(NAME_TIMEOUT), WriteSettings::default());
        let client = client.ok()?;
        let ask = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
            let call = async |channel| ClusterClient::new(channel).status(StatusRequest {}).await;
            Some(runtime.block_on(client.read(call)).ok()?.name).filter(|name| !name.is_empty())
        };
        std::thread::Builder::new().spawn(ask).ok()?.join().ok()?
    }
}
