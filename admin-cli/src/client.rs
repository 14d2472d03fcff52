//! The admin API client. A call fails over between nodes until its deadline, and a write is applied once however often
//! it is sent. Connections are in `client/transport.rs`, membership proofs in `client/proof.rs`, error
//! classification in `client/problem.rs`, and what follows from a write's fence in `client/fence.rs`.

pub mod fence;
mod problem;
mod proof;
pub mod transport;

pub use problem::{NO_MAJORITY, NOT_VOUCHED, failure as refused};
pub use proof::{Voters, sha256};

use crate::context::{Context, StoredAuthorities, keep_voters};
use crate::duration;
use crate::exit::{Exit, Failure};
use crate::render::Printer;
use crate::request::WriteId;
use fence::WriteReply;
use problem::CallOutcome;
use proto::admin::cluster_client::ClusterClient;
use proto::admin::{GetSettingsRequest, ProveMembershipRequest, WriteOptions};
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Response, Status};

/// Large because a response may hold a full export.
pub const ANSWER_BYTES_MAX: usize = 256 * 1024 * 1024;
/// A node that does not complete the handshake in this time is skipped in favour of the others.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Attempts to learn the voters after a change of them, during which a node may briefly be unable to read.
const FOLLOW_ATTEMPTS: usize = 3;
/// The pause after each of those attempts.
const FOLLOW_PAUSE: Duration = Duration::from_millis(200);
/// Maximum endpoints per command, including those learned from other nodes. A cluster has at most seven voters.
const ENDPOINTS_MAX: usize = 64;
/// Shorter connect timeout for the first round over the endpoints: if some machines are down, another usually responds.
const CONNECT_TIMEOUT_FIRST: Duration = Duration::from_secs(1);
/// Initial backoff between rounds over the endpoints. An election takes about this long, so faster retries do not help.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
/// Maximum backoff between rounds.
pub const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The timeout without `--timeout`, until a node names a longer one for its timing.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(15);
/// The longest timeout that a node can name.
const TIMEOUT_NAMED_MAX: Duration = Duration::from_secs(120);
/// The most of the timeout that is kept for the response to a write, which may hold the only copy of a new key.
const RESPONSE_MARGIN_MAX: Duration = Duration::from_secs(2);

/// Write options for this invocation.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteSettings {
    /// The revision that the object must still have.
    pub if_revision: Option<u64>,
    /// Do not wait for the nodes.
    pub no_wait: bool,
    /// Where a write says what it is waiting for.
    pub progress: Option<Printer>,
}

/// A client for the cluster's admin API.
pub struct AdminClient {
    /// The context's endpoints, plus those learned from nodes.
    endpoints: RefCell<Vec<String>>,
    tls: TlsConnector,
    timeout: Cell<Duration>,
    /// Whether the timeout follows the cluster's timing, because the user has set none.
    follows_timing: bool,
    deadline: Cell<Instant>,
    wishes: WriteSettings,
    current: RefCell<CurrentEndpoint>,
    /// The context file, which stores the voters' key fingerprints.
    context: PathBuf,
    stored_authorities: StoredAuthorities,
    voters: RefCell<Voters>,
    /// The voters' addresses, as last stored in the context.
    voter_addresses: RefCell<Vec<String>>,
    /// The CAs in the last membership proof.
    authorities_pem: RefCell<String>,
    /// Whether the endpoints come from the context, and not from `--endpoint`.
    follows_voters: bool,
    /// Whether to accept nodes that cannot prove that they are voters.
    unproved: Cell<bool>,
}

/// The endpoint in use and the connection to it.
#[derive(Default)]
struct CurrentEndpoint {
    endpoint: usize,
    channel: Option<Channel>,
    /// The fingerprint of the node's key.
    key: String,
}

/// Why an endpoint was skipped. The request was not sent to it.
struct Unusable {
    failure: Failure,
    /// Whether the failure may be transient.
    passes: bool,
}

impl AdminClient {
    /// Creates a client for one command and starts its timeout. `endpoints`, if not empty, replace the context's.
    /// Without a `timeout`, it follows the cluster's timing.
    pub fn new(
        context: &Context,
        endpoints: Vec<String>,
        timeout: Option<Duration>,
        wishes: WriteSettings,
    ) -> Result<Self, Failure> {
        let follows_voters = endpoints.is_empty();
        let endpoints = if follows_voters { &context.endpoints } else { &endpoints };
        let endpoints = endpoints.iter().map(|text| transport::endpoint(text)).collect::<Result<Vec<_>, _>>()?;
        let (follows_timing, timeout) = (timeout.is_none(), timeout.unwrap_or(TIMEOUT_DEFAULT));
        let deadline =
            Instant::now().checked_add(timeout).ok_or_else(|| Failure::usage("--timeout is too long", ""))?;
        let tls = transport::tls(context)?;
        Ok(Self {
            endpoints: RefCell::new(endpoints),
            tls,
            timeout: Cell::new(timeout),
            follows_timing,
            deadline: Cell::new(deadline),
            wishes,
            current: RefCell::default(),
            context: context.path.clone(),
            stored_authorities: context.stored_authorities.clone(),
            voters: RefCell::new(context.voters.clone()),
            voter_addresses: RefCell::new(context.voter_addresses.clone()),
            authorities_pem: RefCell::default(),
            follows_voters,
            unproved: Cell::new(false),
        })
    }

    /// Restarts the timeout: before the next of several steps, or after the user has answered a question.
    pub fn restart(&self) {
        if let Some(deadline) = Instant::now().checked_add(self.timeout()) {
            self.deadline.set(deadline);
        }
    }

    /// The timeout for one step, or for the gap between two messages of a stream.
    pub fn timeout(&self) -> Duration {
        self.timeout.get()
    }

    /// Performs a read-only call.
    pub async fn read<T>(&self, call: impl AsyncFn(Channel) -> Result<Response<T>, Status>) -> Result<T, Failure> {
        self.ask(None, async |channel, _| call(channel).await).await
    }

    /// The addresses of the nodes that this client tries.
    pub fn endpoints(&self) -> Vec<String> {
        self.endpoints.borrow().clone()
    }

    /// The keys of the cluster's voters.
    pub fn voters(&self) -> Voters {
        self.voters.borrow().clone()
    }

    /// The addresses of the cluster's voters.
    pub fn voter_addresses(&self) -> Vec<String> {
        self.voter_addresses.borrow().clone()
    }

    /// Like `read`, but accepts nodes that cannot prove that they are voters. Without a majority, no node can.
    pub async fn read_unproved<T>(
        &self,
        call: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        self.restart();
        self.unproved.set(true);
        self.elsewhere();
        let answer = self.read(call).await;
        self.unproved.set(false);
        self.elsewhere();
        answer
    }

    /// Forgets the voters known to the context and trusts those that the endpoints report. Returns their number.
    pub async fn trust_endpoints(&self) -> Result<usize, Failure> {
        self.voters.borrow_mut().clear();
        self.until_proved(|| !self.voters.borrow().is_empty()).await?;
        let hint = "name a voter with --endpoint";
        match self.voters.borrow().len() {
            0 => Err(Failure::new(Exit::Refused, NOT_VOUCHED, "no responding node can prove that it may vote", hint)),
            voters => Ok(voters),
        }
    }

    /// The cluster's CAs in PEM, as a voter has signed for them. Empty if none does.
    pub async fn authorities_pem(&self) -> Result<String, Failure> {
        self.until_proved(|| !self.authorities_pem.borrow().is_empty()).await?;
        Ok(self.authorities_pem.borrow().clone())
    }

    /// Connects to one endpoint after another, until a proof has told enough. A learner responds too, but has no proof.
    async fn until_proved(&self, is_enough: impl Fn() -> bool) -> Result<(), Failure> {
        for _ in 0..self.endpoints_len() {
            self.elsewhere();
            match self.read(async |channel| ClusterClient::new(channel).get_settings(GetSettingsRequest {}).await).await
            {
                // The call only makes the connection. A provisioner is denied it, after the node has given its proof.
                Err(failure) if failure.kind != "not_permitted" => return Err(failure),
                _ if is_enough() => break,
                _ => {}
            }
        }
        Ok(())
    }

    /// Refreshes the voter set from the node used last. Called after a voter change, because the remaining voters may
    /// all be unknown to the context.
    pub async fn follow_voters(&self) {
        let (channel, key) = {
            let current = self.current.borrow();
            (current.channel.clone(), current.key.clone())
        };
        if let Some(channel) = channel {
            // This node has already proved that it is a voter, so its own signature is enough. A lasting failure is
            // ignored because the next command will run into it again.
            for _ in 0..FOLLOW_ATTEMPTS {
                if self.prove(&channel, &key, &Voters::from([key.clone()])).await.is_ok() {
                    return;
                }
                tokio::time::sleep(FOLLOW_PAUSE).await;
            }
        }
    }

    /// Performs a write, applied at most once. `check` is the command to suggest to the user if the outcome stays
    /// unknown. A committed write returns its response even if a node is still pending: see [`fence::checked`].
    pub async fn write<T: WriteReply>(
        &self,
        check: &str,
        call: impl AsyncFn(Channel, WriteOptions) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        let attempt = async |channel: Channel, options: WriteOptions| {
            let progress = fence::show_progress(self.wishes.progress, channel.clone(), options.clone());
            tokio::select! {
                biased;
                response = call(channel, options) => response,
                never = progress => match never {},
            }
        };
        let reply = self.ask(Some(check), attempt).await?;
        fence::record(&reply);
        Ok(reply)
    }

    /// Drops the connection and moves to the next endpoint, for example after a stream broke.
    pub fn elsewhere(&self) {
        self.current.borrow_mut().channel = None;
        self.next_endpoint();
    }

    /// Converts a status received in the middle of a stream into a failure.
    pub fn failure(&self, status: &Status) -> Failure {
        match problem::verdict(status) {
            CallOutcome::Final(failure) | CallOutcome::Unwelcome(failure) | CallOutcome::Outdated(failure, _) => {
                failure
            }
            CallOutcome::Elsewhere { failure, .. } => Failure { exit: Exit::Unreachable, ..failure },
        }
    }

    async fn ask<T>(
        &self,
        check: Option<&str>,
        call: impl AsyncFn(Channel, WriteOptions) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        let mut request = new_request(WriteId::new())?;
        let mut redated = false;
        // Whether the write was sent and may have been applied. From then on the request id must not change: a new id
        // could apply the write twice.
        let mut doubt = false;
        let mut pause = PAUSE_FIRST;
        let mut connect_timeout = CONNECT_TIMEOUT_FIRST;
        // The endpoints' failures in the latest round.
        let mut reasons: Vec<Failure> = Vec::new();
        loop {
            let mut worth_waiting = doubt;
            let mut tried = 0;
            while tried < self.endpoints_len() {
                if self.remaining().is_zero() {
                    return Err(self.gave_up(check.filter(|_| doubt), reasons));
                }
                if tried == 0 {
                    reasons.clear();
                }
                let channel = match self.channel(self.endpoints_len() - tried, connect_timeout).await {
                    Ok(channel) => channel,
                    Err(Unusable { failure, passes }) => {
                        worth_waiting |= passes;
                        reasons.push(failure);
                        self.next_endpoint();
                        tried += 1;
                        continue;
                    }
                };
                let answer = tokio::time::timeout(self.remaining(), call(channel, self.options(request))).await;
                let verdict = match answer {
                    Ok(Ok(response)) => return Ok(response.into_inner()),
                    Ok(Err(status)) => problem::verdict(&status),
                    Err(_) => return Err(self.gave_up(check, reasons)),
                };
                match verdict {
                    CallOutcome::Outdated(failure, cluster_ms) => {
                        if redated || doubt || cluster_ms == 0 {
                            return Err(self.refusal(failure, doubt));
                        }
                        redated = true;
                        request = new_request(WriteId::at(cluster_ms))?;
                        continue;
                    }
                    CallOutcome::Final(failure) => return Err(self.refusal(failure, doubt)),
                    CallOutcome::Unwelcome(failure) => reasons.push(failure),
                    CallOutcome::Elsewhere { failure, doubt: unsure, broken, ask } => {
                        doubt |= unsure && check.is_some();
                        worth_waiting = true;
                        let message = match failure.kind.as_str() {
                            // This message already names the node.
                            NO_MAJORITY => failure.message,
                            _ => format!("{}: {}", self.endpoint(), failure.message),
                        };
                        reasons.push(Failure { message, ..failure });
                        if broken {
                            self.current.borrow_mut().channel = None;
                        }
                        self.learn(ask);
                    }
                }
                self.next_endpoint();
                tried += 1;
            }
            let was_first = std::mem::replace(&mut connect_timeout, CONNECT_TIMEOUT) == CONNECT_TIMEOUT_FIRST;
            if is_majority_unreachable(&reasons) || !(worth_waiting || was_first) || self.remaining() <= pause {
                return Err(self.gave_up(check.filter(|_| doubt), reasons));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Returns the connection to the current endpoint. A new connection attempt leaves time for the untried endpoints.
    async fn channel(&self, untried: usize, within: Duration) -> Result<Channel, Unusable> {
        if let Some(channel) = self.current.borrow().channel.clone() {
            return Ok(channel);
        }
        let share = self.remaining() / u32::try_from(untried.max(1)).unwrap_or(u32::MAX);
        let (channel, key) = transport::connect(&self.endpoint(), &self.tls, share.min(within))
            .await
            .map_err(|failure| Unusable { failure, passes: false })?;
        if !self.unproved.get() {
            let known = self.voters.borrow().clone();
            match self.prove(&channel, &key, &known).await {
                // A context with no known voters has nothing to check the proof against.
                Err(_) if known.is_empty() => {}
                proved => proved?,
            }
        }
        let mut current = self.current.borrow_mut();
        current.channel = Some(channel.clone());
        current.key = key;
        Ok(channel)
    }

    /// Makes a node prove that it is a voter, and learns the current voter set.
    async fn prove(&self, channel: &Channel, key: &str, known: &Voters) -> Result<(), Unusable> {
        let mut challenge = [0; proof::CHALLENGE_BYTES];
        let random = aws_lc_rs::rand::fill(&mut challenge);
        random.map_err(|_| Unusable { failure: no_random_bytes(), passes: false })?;
        let request = ProveMembershipRequest { challenge: challenge.to_vec(), voters: known.iter().cloned().collect() };
        let mut client = ClusterClient::new(channel.clone());
        let answer = tokio::time::timeout(self.remaining(), client.prove_membership(request)).await;
        let answer = answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response in time")));
        self.follow_timing(answer.as_ref().map_or_else(Status::metadata, Response::metadata));
        let proof = answer.map_err(|status| self.unproved(&status))?.into_inner();
        let proof::ProvedCluster { voters, addresses, authorities_pem } = proof::check(&proof, &challenge, key, known)
            .map_err(|why| Unusable {
                failure: Failure::new(Exit::Unreachable, NOT_VOUCHED, format!("{}: {why}", self.endpoint()), ""),
                passes: false,
            })?;
        if voters != *self.voters.borrow() || addresses != *self.voter_addresses.borrow() {
            // If the context cannot be written, it keeps its old voter list.
            let _ = keep_voters(&self.context, &voters, &addresses);
        }
        // If the context cannot be written, it keeps its CAs, which a bridge connects to the next one.
        let _ = self.stored_authorities.learn(&authorities_pem);
        self.authorities_pem.replace(authorities_pem);
        self.voters.replace(voters);
        if self.follows_voters {
            self.learn(addresses.clone());
        }
        self.voter_addresses.replace(addresses);
        Ok(())
    }

    /// Extends the default timeout to the one that a node names.
    fn follow_timing(&self, metadata: &MetadataMap) {
        let named = metadata.get(proto::WRITE_TIMEOUT).and_then(|ms| ms.to_str().ok()?.parse().ok());
        let Some(named) = named.filter(|_| self.follows_timing).map(Duration::from_millis) else { return };
        let more = named.min(TIMEOUT_NAMED_MAX).saturating_sub(self.timeout());
        self.timeout.set(self.timeout() + more);
        self.deadline.set(self.deadline.get() + more);
    }

    /// Classifies an error response to a proof request.
    fn unproved(&self, status: &Status) -> Unusable {
        let (failure, passes) = match problem::verdict(status) {
            CallOutcome::Final(failure) | CallOutcome::Unwelcome(failure) | CallOutcome::Outdated(failure, _) => {
                (failure, false)
            }
            CallOutcome::Elsewhere { failure, ask, .. } => {
                self.learn(ask);
                (failure, true)
            }
        };
        let message = match failure.kind.as_str() {
            // This message already names the node.
            NO_MAJORITY => failure.message,
            _ => format!("{}: {}", self.endpoint(), failure.message),
        };
        Unusable { failure: Failure { message, ..failure }, passes }
    }

    fn endpoint(&self) -> String {
        self.endpoints.borrow().get(self.current.borrow().endpoint).cloned().unwrap_or_default()
    }

    fn endpoints_len(&self) -> usize {
        self.endpoints.borrow().len()
    }

    /// Adds these addresses to the endpoints. Each node still has to prove that it is a voter.
    fn learn(&self, addresses: Vec<String>) {
        let mut endpoints = self.endpoints.borrow_mut();
        for address in addresses {
            if !endpoints.contains(&address) && endpoints.len() < ENDPOINTS_MAX {
                endpoints.push(address);
            }
        }
    }

    fn next_endpoint(&self) {
        let count = self.endpoints_len();
        if count > 1 {
            let mut current = self.current.borrow_mut();
            current.endpoint = (current.endpoint + 1) % count;
            current.channel = None;
        }
    }

    /// What a dry run takes from the options of a write.
    pub fn precondition(&self) -> Option<WriteOptions> {
        self.wishes.if_revision.map(|revision| WriteOptions { if_revision: Some(revision), ..WriteOptions::default() })
    }

    fn remaining(&self) -> Duration {
        self.deadline.get().saturating_duration_since(Instant::now())
    }

    fn options(&self, request: WriteId) -> WriteOptions {
        let remaining = self.remaining();
        let within = remaining.saturating_sub((remaining / 4).min(RESPONSE_MARGIN_MAX));
        let within_ms = u32::try_from(duration::millis(within).max(1)).unwrap_or(u32::MAX);
        let mut options = WriteOptions {
            if_revision: self.wishes.if_revision,
            no_wait: self.wishes.no_wait,
            respond_within_ms: within_ms,
            ..WriteOptions::default()
        };
        request.put(&mut options);
        options
    }

    fn refusal(&self, failure: Failure, doubt: bool) -> Failure {
        if doubt {
            failure.with_hint("an earlier attempt of this command got no response and may have taken effect")
        } else {
            failure
        }
    }

    /// Builds the final failure. `check` is set if a write may have been applied.
    fn gave_up(&self, check: Option<&str>, reasons: Vec<Failure>) -> Failure {
        let told = told(&reasons);
        if let Some(check) = check {
            return Failure::new(
                Exit::Unreachable,
                "outcome_unknown",
                format!("no response to the write: its outcome is unknown, and it may still take effect{told}"),
                format!("check before you repeat it: {check}"),
            );
        }
        if let Some(unwelcome) = reasons.iter().find(|failure| failure.exit == Exit::NotPermitted) {
            return unwelcome.clone();
        }
        if reasons.iter().any(|failure| failure.kind == NOT_VOUCHED) {
            return Failure::new(
                Exit::Unreachable,
                NOT_VOUCHED,
                format!(
                    "the request was not sent: a second voter that this context knows must confirm that the responding \
                     node is a member, and none did{told}"
                ),
                "if a node was removed, take it out of the endpoints; if the cluster has replaced all voters that the \
                 context knew, or has only one left, run quoratectl cluster trust",
            );
        }
        if let Some(lost) = reasons.iter().find(|failure| failure.kind == NO_MAJORITY) {
            return lost.clone();
        }
        if reasons.iter().any(|failure| failure.kind == "no_leader") {
            return Failure::new(
                Exit::Unreachable,
                "no_leader",
                format!("the cluster has no leader, so nothing was done{told}"),
                "a majority of the voters must be running and must reach each other: quoratectl cluster status",
            );
        }
        if !reasons.is_empty() && reasons.iter().all(|failure| failure.kind == "unreachable") {
            return Failure::new(
                Exit::Unreachable,
                "unreachable",
                format!("no node of the cluster could be reached{told}"),
                "check the endpoints of the context (or --endpoint) and that the nodes are running",
            );
        }
        let timeout = duration::text(duration::millis(self.timeout()));
        Failure::new(Exit::Unreachable, "timed_out", format!("no response within {timeout}{told}"), "")
    }
}

/// Whether retrying is pointless: no reachable node can reach a majority.
fn is_majority_unreachable(reasons: &[Failure]) -> bool {
    reasons.iter().any(|failure| failure.kind == NO_MAJORITY)
        && reasons.iter().all(|failure| [NO_MAJORITY, "learner", "unreachable"].contains(&failure.kind.as_str()))
}

fn new_request(request: Option<WriteId>) -> Result<WriteId, Failure> {
    request.ok_or_else(no_random_bytes)
}

fn no_random_bytes() -> Failure {
    Failure::local("the system's random number generator failed")
}

fn told(reasons: &[Failure]) -> String {
    reasons.iter().map(|failure| format!("\n  {}", failure.message)).collect()
}
