//! Calls dev's cluster as its first operator, as `quoratectl` would.

use super::{
    DevError, example,
    home::{DevDirectory, Layout},
};
use clock::SystemClock;
use pki::{PkiError, certificate::read_all, dial::dial_with, random, trust::client_config};
use prost::Message;
use proto::admin::{
    ApplyReply, ApplyRequest, CreateJoinTokenRequest, CreateKeyRequest, ExplainReply, ExplainRequest, FailedRequest,
    FinalizeUpgradeRequest, ListFailuresRequest, ListResourcesRequest, Place, Problem, ResourceFile, ResourceName,
    ShowKeyRequest, StatusReply, StatusRequest, WriteOptions, cluster_client::ClusterClient, keys_client::KeysClient,
    requests_client::RequestsClient, resources_client::ResourcesClient,
};
use rustls::ClientConfig;
use rustls_pki_types::PrivateKeyDer;
use std::{path::PathBuf, time::Duration};
use tonic::{Code, Status, transport::Channel};

/// How long dialing a node may take.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a call is retried while the cluster settles.
const PATIENCE: Duration = Duration::from_secs(30);
/// The delay between retries.
const PAUSE: Duration = Duration::from_millis(100);

/// The first operator, with the addresses of all nodes.
pub(super) struct DevOperator {
    addresses: Vec<String>,
    config: ClientConfig,
}

impl DevOperator {
    /// Loads the context that `init` wrote.
    pub(super) fn of(home: &DevDirectory, layout: &Layout) -> Result<Self, DevError> {
        let folder = home.context_folder();
        let read = |file: PathBuf| std::fs::read_to_string(&file).map_err(|source| PkiError::File { file, source });
        let authorities = read_all(&read(folder.join("ca.pem"))?)?;
        let certificates = read_all(&read(folder.join("operator.pem"))?)?;
        let key_file = folder.join("operator.key");
        let key = pem_blocks::first::<PrivateKeyDer<'_>>(read(key_file.clone())?.as_bytes())
            .map_err(|_| PkiError::Damaged { file: key_file, what: "holds no private key".to_owned() })?;
        let addresses = layout.nodes.iter().map(|node| node.cluster.to_string()).collect();
        Ok(Self { addresses, config: client_config(&authorities, certificates, key)? })
    }

    /// Creates a join token.
    pub(super) async fn join_token(&self) -> Result<String, DevError> {
        let write = Some(write()?);
        let ttl_ms = 10 * 60 * 1000;
        self.ask(async |channel| {
            let request = CreateJoinTokenRequest { write: write.clone(), ttl_ms, learner: false, nodes: 0 };
            Ok(ClusterClient::new(channel).create_join_token(request).await?.into_inner().token)
        })
        .await
    }

    /// Applies resource files, and deletes other resources in the same revision.
    pub(super) async fn apply(&self, files: ApplyRequest, delete: Vec<ResourceName>) -> Result<ApplyReply, DevError> {
        let (write, deletions_agreed) = (Some(write()?), u64::MAX);
        let request = ApplyRequest { write, delete, deletions_agreed, ..files };
        self.ask(async |channel| Ok(ResourcesClient::new(channel).apply(request.clone()).await?.into_inner())).await
    }

    /// What the gateway would do with a request.
    pub(super) async fn explain(&self, request: ExplainRequest) -> Result<ExplainReply, DevError> {
        self.ask(async |channel| Ok(ResourcesClient::new(channel).explain(request.clone()).await?.into_inner())).await
    }

    /// The latest failed requests of all nodes, newest first.
    pub(super) async fn failures(&self) -> Result<Vec<FailedRequest>, DevError> {
        self.ask(async |channel| {
            Ok(RequestsClient::new(channel).list(ListFailuresRequest::default()).await?.into_inner().requests)
        })
        .await
    }

    /// Whether any upstream has a target with this URL.
    pub(super) async fn has_target(&self, url: &str) -> Result<bool, DevError> {
        self.ask(async |channel| {
            let request = ListResourcesRequest { kind: "upstream".to_owned(), effective: false };
            let upstreams = ResourcesClient::new(channel).list(request).await?.into_inner().resources;
            Ok(upstreams.iter().any(|upstream| upstream.json.contains(&format!("\"{url}\""))))
        })
        .await
    }

    /// A key, or `None` if it was deleted.
    pub(super) async fn key(&self, key_id: &str) -> Result<Option<proto::admin::KeyInfo>, DevError> {
        self.ask(async |channel| match KeysClient::new(channel).show(ShowKeyRequest { id: key_id.to_owned() }).await {
            Ok(key) => Ok(Some(key.into_inner())),
            Err(status) if status.code() == Code::NotFound => Ok(None),
            Err(status) => Err(status),
        })
        .await
    }

    /// Creates a key for the first consumer, creating the example's consumer if there is none.
    pub(super) async fn create_example_key(&self) -> Result<String, DevError> {
        let consumers = self
            .ask(async |channel| {
                let request = ListResourcesRequest { kind: "consumer".to_owned(), effective: false };
                Ok(ResourcesClient::new(channel).list(request).await?.into_inner().resources)
            })
            .await?;
        let consumer = match consumers.first() {
            Some(consumer) => consumer.name.clone(),
            None => {
                let text = format!("consumers:\n  {}: {{}}\n", example::CONSUMER);
                let file = ResourceFile { name: "consumer.yaml".to_owned(), text, attached: Vec::new() };
                self.apply(ApplyRequest { files: vec![file], ..ApplyRequest::default() }, Vec::new()).await?;
                example::CONSUMER.to_owned()
            }
        };
        let write = Some(write()?);
        self.ask(async |channel| {
            let request = CreateKeyRequest {
                write: write.clone(),
                consumer: consumer.clone(),
                name: "made by quorate dev".to_owned(),
                ..CreateKeyRequest::default()
            };
            Ok(KeysClient::new(channel).create(request).await?.into_inner().key)
        })
        .await
    }

    /// Raises the feature level, and returns the new one.
    pub(super) async fn finalize_upgrade(&self) -> Result<u32, DevError> {
        let write = Some(write()?);
        self.ask(async |channel| {
            let request = FinalizeUpgradeRequest { write: write.clone() };
            Ok(ClusterClient::new(channel).finalize_upgrade(request).await?.into_inner().feature_level)
        })
        .await
    }

    /// The cluster's status.
    pub(super) async fn status(&self) -> Result<StatusReply, DevError> {
        self.ask(async |channel| Ok(ClusterClient::new(channel).status(StatusRequest {}).await?.into_inner())).await
    }

    /// Waits until there is a leader, all nodes are reachable and up to date, and the expected number of them vote.
    pub(super) async fn wait_until_whole(
        &self,
        nodes: usize,
        voters: usize,
        timeout: Duration,
    ) -> Result<(), DevError> {
        let deadline = tokio::time::Instant::now() + timeout;
        loop {
            let status = self.status().await?;
            let voting = status.nodes.iter().filter(|node| matches!(node.role.as_str(), "leader" | "voter")).count();
            let there = status.nodes.iter().filter(|node| node.reachable && node.lag == 0).count();
            if status.leader != 0 && voting == voters && there == nodes {
                return Ok(());
            }
            if tokio::time::Instant::now() >= deadline {
                return Err(DevError::Cluster(format!(
                    "the cluster was not complete in {} s: {there} of {nodes} nodes are up to date, {voting} of \
                     {voters} vote",
                    timeout.as_secs()
                )));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Tries the nodes in turn until one responds.
    async fn ask<T>(&self, ask: impl AsyncFn(Channel) -> Result<T, Status>) -> Result<T, DevError> {
        let deadline = tokio::time::Instant::now() + PATIENCE;
        let mut last = "there are no nodes".to_owned();
        while tokio::time::Instant::now() < deadline {
            for address in &self.addresses {
                let channel = match dial_with(address.clone(), self.config.clone(), DIAL_TIMEOUT).await {
                    Ok(channel) => channel,
                    Err(error) => {
                        last = format!("{address}: {error}");
                        continue;
                    }
                };
                match ask(channel).await {
                    Ok(answer) => return Ok(answer),
                    Err(status) if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) => {
                        last = format!("{address}: {}", status.message());
                    }
                    Err(status) => return Err(DevError::Cluster(in_words(&status))),
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(DevError::Unreachable(last))
    }
}

fn write() -> Result<WriteOptions, DevError> {
    let random: [u8; 16] = random()?;
    Ok(WriteOptions {
        request_random: random.to_vec(),
        request_issued_ms: SystemClock.utc_ms(),
        ..WriteOptions::default()
    })
}

/// Formats an error with every location that it names.
fn in_words(status: &Status) -> String {
    match Problem::decode(status.details()) {
        Ok(problem) if problem.places.len() > 1 => problem.places.iter().map(place_text).collect::<Vec<_>>().join("\n"),
        _ => status.message().to_owned(),
    }
}

/// An error or warning with its location, as `quorate check` prints it.
pub(super) fn place_text(place: &Place) -> String {
    let Place { file, line, column, field, message } = place.clone();
    if file.is_empty() && field.is_empty() {
        return message;
    }
    resources::Diagnostic { file, line, column, field, message }.to_string()
}
