//! Brings a translation into the Quorate cluster, and finds out whether every node enforces it.
//!
//! The first apply sends the whole file and prunes. Later ones send only the difference, on the condition that no
//! resource has changed since the previous one. If one has, the whole file is sent again. An apply that changes nothing
//! writes no revision, but still has a fence.

mod blame;
mod evidence;

use blame::SectionAndName;
use kubernetes::{Enforcement, GatewayTranslation, OWNER, ObjectKey, SECRET_PREFIX, TranslationSettings};
use proto::admin::cluster_client::ClusterClient;
use proto::admin::listeners_client::ListenersClient;
use proto::admin::resources_client::ResourcesClient;
use proto::admin::secrets_client::SecretsClient;
use proto::admin::{
    ApplyRequest, DeleteSecretRequest, ListResourcesRequest, ListSecretsRequest, ListenerStatusRequest, ResourceFile,
    ResourceName, Secret, SetSecretRequest, StatusRequest, WriteOptions, WriteResult,
};
use quoratectl::unattended::{ANSWER_BYTES_MAX, Exit, Failure, UnattendedSession};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::Channel;

/// The limit of one call: enough for the whole file, or for a fence with the timing `wan`.
const CALL_TIMEOUT: Duration = Duration::from_secs(45);
/// The whole file is applied this often even if nothing indicates a difference.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
/// Attempts of one apply: after conflicts, and after deletions that the cluster refuses.
const ATTEMPTS_MAX: usize = 8;
/// After this many conflicts the whole file is applied without a condition, so that a busy owner cannot starve it.
const CONFLICTS_MAX: usize = 3;
/// The sections of a translation, and their kinds.
const SECTIONS: [(&str, &str); 6] = [
    ("certificates", "certificate"),
    ("limits", "limit"),
    ("listeners", "listener"),
    ("policies", "policy"),
    ("routes", "route"),
    ("upstreams", "upstream"),
];

/// The connection to the cluster, and what the cluster is known to hold.
pub struct ClusterWriter {
    session: UnattendedSession,
    applied: Option<AppliedResources>,
    /// The controller's secrets that the cluster can read. `None` if they must be listed.
    secrets: Option<BTreeSet<String>>,
    /// The cluster's feature level, or 0 if it must be read.
    level: u32,
}

struct AppliedResources {
    resources: BTreeMap<SectionAndName, Arc<str>>,
    revision: u64,
    /// When the whole file was last applied.
    resynced: Instant,
}

/// The result of an apply that the cluster has decided.
pub enum ApplyOutcome {
    Committed(WriteResult),
    /// Nothing was changed because of these objects, each with the cluster's message.
    Rejected(BTreeMap<ObjectKey, String>),
}

impl ClusterWriter {
    /// Reads the context. The first call connects.
    pub fn open(context: &Path) -> Result<Self, Failure> {
        Ok(Self { session: UnattendedSession::open(context, CALL_TIMEOUT)?, applied: None, secrets: None, level: 0 })
    }

    /// Whether the context file has changed. It may now name another cluster.
    pub fn is_outdated(&self) -> bool {
        self.session.is_outdated()
    }

    /// Puts the cluster's facts into the settings, and returns whether they have changed. With `is_due`, it looks for
    /// a finalized upgrade.
    pub async fn describe(&mut self, settings: &mut TranslationSettings, is_due: bool) -> Result<bool, Failure> {
        if self.level == 0 || (is_due && self.level < TranslationSettings::default().feature_level) {
            let ask = async |channel: Channel| ClusterClient::new(channel).status(StatusRequest {}).await;
            self.level = self.session.read(ask).await?.feature_level;
        }
        let has_changed =
            (settings.feature_level, settings.pod_operator.as_str()) != (self.level, self.session.operator());
        (settings.feature_level, settings.pod_operator) = (self.level, self.session.operator().to_owned());
        Ok(has_changed)
    }

    /// Whether the cluster is known to hold this translation.
    pub fn holds(&self, translation: &GatewayTranslation) -> bool {
        self.applied.as_ref().is_some_and(|applied| applied.resources == translation.resources)
    }

    /// Forgets what the cluster holds if that may have changed. Also deletes the controller's secrets that are not
    /// `needed`, and renews its certificate.
    pub async fn check(&mut self, needed: &BTreeSet<String>) -> Result<(), Failure> {
        let Some(applied) = &self.applied else { return Ok(()) };
        let is_unchanged = match self.revision(Some(applied.revision)).await {
            Err(failure) if failure.kind == "conflict" => false,
            outcome => outcome.map(|_| applied.resynced.elapsed() < RESYNC_INTERVAL)?,
        };
        let listed = self.list_secrets().await?;
        let mut readable = readable(&listed);
        if !is_unchanged || self.secrets.as_ref().is_some_and(|known| !known.is_subset(&readable)) {
            (self.applied, self.secrets) = (None, None);
            return Ok(());
        }
        for Secret { name, .. } in listed.iter().filter(|one| one.used_by.is_empty() && !needed.contains(&one.name)) {
            let delete = async |channel: Channel, write: WriteOptions| {
                let request = DeleteSecretRequest { write: unfenced(write), name: name.clone() };
                SecretsClient::new(channel).delete(request).await
            };
            if let Err(failure) = self.session.write(delete).await {
                tracing::warn!(secret = name, error = failure.message, "an unused secret was not deleted");
            }
            readable.remove(name);
        }
        self.secrets = Some(readable);
        if let Err(warning) = self.session.renew_if_due().await {
            tracing::warn!("{warning}");
        }
        Ok(())
    }

    /// Sets the translation's secrets, and applies its resources in one revision.
    pub async fn apply(&mut self, translation: &GatewayTranslation) -> Result<ApplyOutcome, Failure> {
        // The resources that the cluster lets the controller delete. `None` until it has refused one.
        let mut deletable: Option<BTreeSet<SectionAndName>> = None;
        let (mut attempts, mut conflicts) = (0, 0);
        loop {
            let culprits = self.set_secrets(translation).await?;
            if !culprits.is_empty() {
                return Ok(ApplyOutcome::Rejected(culprits));
            }
            let revision = match &self.applied {
                Some(applied) => Some(applied.revision),
                // The condition stops the late request of a controller that has lost the Lease.
                None if conflicts < CONFLICTS_MAX => Some(self.revision(None).await?),
                None => None,
            };
            let request = self.request(translation, deletable.as_ref());
            let call = async |channel: Channel, write: WriteOptions| {
                let write = Some(WriteOptions { if_revision: revision, ..write });
                resources(channel).apply(ApplyRequest { write, ..request.clone() }).await
            };
            let failure = match self.session.write(call).await {
                Ok(reply) => {
                    let result = reply.result.ok_or_else(|| Failure::malformed("result"))?;
                    if !reply.changes.is_empty() {
                        tracing::info!(revision = result.revision, changes = reply.changes.len(), "applied");
                    }
                    let resynced = self.applied.as_ref().map_or_else(Instant::now, |applied| applied.resynced);
                    let (resources, revision) = (translation.resources.clone(), result.revision);
                    self.applied = Some(AppliedResources { resources, revision, resynced });
                    return Ok(ApplyOutcome::Committed(result));
                }
                Err(failure) => failure,
            };
            attempts += 1;
            if attempts == ATTEMPTS_MAX || failure.exit == Exit::Unreachable {
                return Err(failure);
            }
            if failure.kind == "conflict" {
                (self.applied, self.secrets, conflicts) = (None, None, conflicts + 1);
                continue;
            }
            let culprits = blame::at_fields(&failure, translation);
            if !culprits.is_empty() {
                return Ok(ApplyOutcome::Rejected(culprits));
            }
            let mut unwanted = match deletable {
                Some(unwanted) => unwanted,
                None => self.unwanted(translation).await?,
            };
            let needed = blame::resources(&failure, unwanted.iter());
            if needed.is_empty() {
                let culprits = blame::in_messages(&failure, translation);
                return if culprits.is_empty() { Err(failure) } else { Ok(ApplyOutcome::Rejected(culprits)) };
            }
            tracing::warn!(resources = ?needed, reason = failure.message, "resources stay, because they are in use");
            unwanted.retain(|resource| !needed.contains(resource));
            deletable = Some(unwanted);
        }
    }

    /// Whether every node enforces the translation, given the fence of its apply.
    pub async fn enforcement(&self, translation: &GatewayTranslation, fenced: &WriteResult) -> Enforcement {
        if let Some(problem) = evidence::unconfirmed(&fenced.fence) {
            return Enforcement::Pending(problem);
        }
        let ask = async |channel: Channel| ListenersClient::new(channel).status(ListenerStatusRequest {}).await;
        let own = translation.resources.keys().filter(|(section, _)| *section == "listeners");
        match self.session.read(ask).await {
            Ok(reply) => evidence::of_listeners(own.map(|(_, name)| name.as_str()), &reply.listeners),
            Err(failure) => Enforcement::Pending(format!("The listeners' state is unknown ({}).", failure.kind)),
        }
    }

    fn request(&self, translation: &GatewayTranslation, deletable: Option<&BTreeSet<SectionAndName>>) -> ApplyRequest {
        let before = self.applied.as_ref().map(|applied| &applied.resources);
        let changed =
            translation.resources.iter().filter(|(id, json)| before.and_then(|all| all.get(*id)) != Some(*json));
        let gone: Vec<&SectionAndName> = match (deletable, before) {
            (Some(deletable), _) => deletable.iter().collect(),
            (None, Some(before)) => before.keys().filter(|id| !translation.resources.contains_key(*id)).collect(),
            (None, None) => Vec::new(),
        };
        let name = |(section, name): &SectionAndName| {
            let kind = SECTIONS.iter().find(|(known, _)| known == section).map_or(*section, |(_, kind)| *kind);
            ResourceName { kind: kind.to_owned(), name: name.clone() }
        };
        ApplyRequest {
            prune: before.is_none() && deletable.is_none(),
            delete: gone.into_iter().map(name).collect(),
            deletions_agreed: u64::MAX,
            ..request(file(changed))
        }
    }

    /// The cluster's revision. Fails with `conflict` if a resource has changed after `since`.
    async fn revision(&self, since: Option<u64>) -> Result<u64, Failure> {
        let write = Some(WriteOptions { if_revision: since, ..WriteOptions::default() });
        let request = ApplyRequest { write, dry_run: true, ..request("{}".to_owned()) };
        let reply = self.session.read(async |channel| resources(channel).apply(request.clone()).await).await?;
        reply.result.map(|result| result.revision).ok_or_else(|| Failure::malformed("revision"))
    }

    /// The controller's resources in the cluster that the translation lacks.
    async fn unwanted(&self, translation: &GatewayTranslation) -> Result<BTreeSet<SectionAndName>, Failure> {
        let mut unwanted = BTreeSet::new();
        for (section, kind) in SECTIONS {
            let list = async |channel| {
                resources(channel).list(ListResourcesRequest { kind: kind.to_owned(), effective: false }).await
            };
            let own = self.session.read(list).await?.resources.into_iter().filter(|one| one.owner == OWNER);
            unwanted.extend(own.map(|one| (section, one.name)).filter(|id| !translation.resources.contains_key(id)));
        }
        Ok(unwanted)
    }

    /// Sets those that the cluster lacks. A name never changes its value. Returns the objects whose secrets are rejected.
    async fn set_secrets(&mut self, translation: &GatewayTranslation) -> Result<BTreeMap<ObjectKey, String>, Failure> {
        let mut culprits = BTreeMap::new();
        let mut present = match self.secrets.take() {
            Some(present) => present,
            None => readable(&self.list_secrets().await?),
        };
        for (name, key) in &translation.secrets {
            if present.contains(name) {
                continue;
            }
            let set = async |channel: Channel, write: WriteOptions| {
                let value = key.expose().as_bytes().to_vec();
                SecretsClient::new(channel)
                    .set(SetSecretRequest { write: unfenced(write), name: name.clone(), value })
                    .await
            };
            match (self.session.write(set).await, translation.source_of(&format!("secrets.{name}"))) {
                (Ok(_), _) => present.extend([name.clone()]),
                (Err(failure), Some(source)) if failure.exit == Exit::Refused && failure.kind != "internal" => {
                    culprits.insert(source, failure.message);
                }
                (Err(failure), _) => return Err(failure),
            }
        }
        self.secrets = Some(present);
        Ok(culprits)
    }

    async fn list_secrets(&self) -> Result<Vec<Secret>, Failure> {
        let list = async |channel: Channel| SecretsClient::new(channel).list(ListSecretsRequest {}).await;
        let mut secrets = self.session.read(list).await?.secrets;
        secrets.retain(|secret| secret.name.starts_with(SECRET_PREFIX));
        Ok(secrets)
    }
}

fn readable(secrets: &[Secret]) -> BTreeSet<String> {
    secrets.iter().filter(|secret| secret.readable).map(|secret| secret.name.clone()).collect()
}

/// The fence of the next apply covers every earlier write.
fn unfenced(write: WriteOptions) -> Option<WriteOptions> {
    Some(WriteOptions { no_wait: true, ..write })
}

fn resources(channel: Channel) -> ResourcesClient<Channel> {
    ResourcesClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

fn request(text: String) -> ApplyRequest {
    let file = ResourceFile { name: OWNER.to_owned(), text, attached: Vec::new() };
    ApplyRequest { files: vec![file], owner: OWNER.to_owned(), ..ApplyRequest::default() }
}

/// A resource file of these resources.
fn file<'a>(resources: impl Iterator<Item = (&'a SectionAndName, &'a Arc<str>)>) -> String {
    let mut sections: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for ((section, name), json) in resources {
        sections.entry(section).or_default().push(format!("\"{name}\": {json}"));
    }
    let sections = sections.iter().map(|(section, lines)| format!("\"{section}\": {{\n{}}}", lines.join(",\n")));
    format!("{{{}}}", sections.collect::<Vec<_>>().join(",\n"))
}
