//! The cluster as a command sees it: a call that finds a node that answers, within the deadline, and a write that is
//! done once however often it had to be sent. Connections are in `client/transport.rs`, what nodes must prove in `client/proof.rs`, the
//! meaning of refusals in `client/problem.rs`.

mod problem;
mod proof;
pub mod transport;

pub use problem::{NO_MAJORITY, failure as refused};
pub use proof::{Voters, sha256};

use crate::context::{Context, keep_voters};
use crate::duration;
use crate::exit::{Exit, Failure};
use crate::request::WriteId;
use problem::{CallOutcome, NOT_VOUCHED};
use proto::admin::cluster_client::ClusterClient;
use proto::admin::{GetSettingsRequest, ProveMembershipRequest, WriteOptions};
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tonic::transport::Channel;
use tonic::{Response, Status};

/// An answer may be a whole export.
pub const ANSWER_BYTES_MAX: usize = 256 * 1024 * 1024;
/// A node that does not even shake hands in this time is passed over while there are others.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Nodes that a command tries, those that other nodes have named included: there are at most seven voters.
const ENDPOINTS_MAX: usize = 64;
/// The same in the first round over all endpoints: behind machines that are gone there is mostly one that answers.
const CONNECT_TIMEOUT_FIRST: Duration = Duration::from_secs(1);
/// Between rounds over all endpoints: an election takes about this long, and there is no use in hammering.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
/// The longest of these pauses.
pub const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The longest that the cluster waits for its nodes before it answers a write.
const FENCE_MAX: Duration = Duration::from_secs(10);

/// How this invocation wants its writes.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteSettings {
    /// The revision that the thing must still have.
    pub if_revision: Option<u64>,
    /// Do not wait for the nodes.
    pub no_wait: bool,
}

/// Speaks to the cluster.
pub struct AdminClient {
    /// Those of the context, and those that nodes have named since.
    endpoints: RefCell<Vec<String>>,
    tls: TlsConnector,
    timeout: Duration,
    deadline: Cell<Instant>,
    wishes: WriteSettings,
    current: RefCell<CurrentEndpoint>,
    /// The context file, which keeps the voters' keys.
    context: PathBuf,
    voters: RefCell<Voters>,
    /// Whether nodes are asked that cannot prove that they are voters.
    unproved: Cell<bool>,
}

/// The endpoint whose turn it is, and the connection to it.
#[derive(Default)]
struct CurrentEndpoint {
    endpoint: usize,
    channel: Option<Channel>,
    /// The fingerprint of the node's key.
    key: String,
}

/// Why an endpoint was not asked. Nothing was sent to it.
struct Unusable {
    failure: Failure,
    /// Whether that may be different in a moment.
    passes: bool,
}

impl AdminClient {
    /// A client for one command: the time starts to run. `endpoints` replace those of the context, if there are any.
    pub fn new(
        context: &Context,
        endpoints: Vec<String>,
        timeout: Duration,
        wishes: WriteSettings,
    ) -> Result<Self, Failure> {
        let endpoints = if endpoints.is_empty() { &context.endpoints } else { &endpoints };
        let endpoints = endpoints.iter().map(|text| transport::endpoint(text)).collect::<Result<Vec<_>, _>>()?;
        let deadline =
            Instant::now().checked_add(timeout).ok_or_else(|| Failure::usage("--timeout is too long", ""))?;
        let tls = transport::tls(context)?;
        Ok(Self {
            endpoints: RefCell::new(endpoints),
            tls,
            timeout,
            deadline: Cell::new(deadline),
            wishes,
            current: RefCell::default(),
            context: context.path.clone(),
            voters: RefCell::new(context.voters.clone()),
            unproved: Cell::new(false),
        })
    }

    /// Restarts the timeout: before the next of several steps, or after the user has answered a question.
    pub fn restart(&self) {
        if let Some(deadline) = Instant::now().checked_add(self.timeout) {
            self.deadline.set(deadline);
        }
    }

    /// How long one step, or the silence between two pieces of a stream, may last.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Asks something that changes nothing.
    pub async fn read<T>(&self, call: impl AsyncFn(Channel) -> Result<Response<T>, Status>) -> Result<T, Failure> {
        self.ask(None, async |channel, _| call(channel).await).await
    }

    /// The addresses of the nodes that are asked.
    pub fn endpoints(&self) -> Vec<String> {
        self.endpoints.borrow().clone()
    }

    /// The keys of the cluster's voters.
    pub fn voters(&self) -> Voters {
        self.voters.borrow().clone()
    }

    /// The same of nodes that cannot prove that they are voters: where there is no majority, none can.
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

    /// Forgets the voters that the context knows, and believes those that the endpoints name. How many these are.
    pub async fn trust_endpoints(&self) -> Result<usize, Failure> {
        self.voters.borrow_mut().clear();
        self.elsewhere();
        self.read(async |channel| ClusterClient::new(channel).get_settings(GetSettingsRequest {}).await).await?;
        match self.voters.borrow().len() {
            0 => {
                Err(Failure::new(Exit::Refused, NOT_VOUCHED, "the node that answers cannot prove that it may vote", ""))
            }
            voters => Ok(voters),
        }
    }

    /// Asks the node that was asked last who may vote now: after a change of voters, because those that are left may be none that the
    /// context knew.
    pub async fn follow_voters(&self) {
        let (channel, key) = {
            let current = self.current.borrow();
            (current.channel.clone(), current.key.clone())
        };
        if let Some(channel) = channel {
            // That this node may vote was proved before, so its own word is enough. What fails here is found again by the next command.
            let _ = self.prove(&channel, &key, &Voters::from([key.clone()])).await;
        }
    }

    /// Changes something, once. `check` is the command line that shows whether it happened, should that stay unknown.
    pub async fn write<T>(
        &self,
        check: &str,
        call: impl AsyncFn(Channel, WriteOptions) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        self.ask(Some(check), call).await
    }

    /// Asks another node next: the one before broke off.
    pub fn elsewhere(&self) {
        self.current.borrow_mut().channel = None;
        self.pass_on();
    }

    /// A status that came in the middle of a stream.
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
        // Whether the write was sent and may have happened. From then on the request id must not change: a second one
        // could do the thing a second time.
        let mut doubt = false;
        let mut pause = PAUSE_FIRST;
        let mut connect_timeout = CONNECT_TIMEOUT_FIRST;
        // What the endpoints said when they were last asked.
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
                        self.pass_on();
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
                            // It says which node it is from.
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
                self.pass_on();
                tried += 1;
            }
            let was_first = std::mem::replace(&mut connect_timeout, CONNECT_TIMEOUT) == CONNECT_TIMEOUT_FIRST;
            if is_hopeless(&reasons) || !(worth_waiting || was_first) || self.remaining() <= pause {
                return Err(self.gave_up(check.filter(|_| doubt), reasons));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// The connection to the endpoint whose turn it is; a new one leaves time for those that are still to be tried.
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
                // A context that knows no voter yet has nothing to compare with.
                Err(_) if known.is_empty() => {}
                proved => proved?,
            }
        }
        let mut current = self.current.borrow_mut();
        current.channel = Some(channel.clone());
        current.key = key;
        Ok(channel)
    }

    /// Has a node prove that it may vote, and learns who else may.
    async fn prove(&self, channel: &Channel, key: &str, known: &Voters) -> Result<(), Unusable> {
        let mut challenge = [0; proof::CHALLENGE_BYTES];
        let random = aws_lc_rs::rand::fill(&mut challenge);
        random.map_err(|_| Unusable { failure: no_random_bytes(), passes: false })?;
        let request = ProveMembershipRequest { challenge: challenge.to_vec(), voters: known.iter().cloned().collect() };
        let mut client = ClusterClient::new(channel.clone());
        let answer = tokio::time::timeout(self.remaining(), client.prove_membership(request)).await;
        let answer = answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time")));
        let proof = answer.map_err(|status| self.unproved(&status))?.into_inner();
        let voters = proof::check(&proof, &challenge, key, known).map_err(|why| Unusable {
            failure: Failure::new(Exit::Unreachable, NOT_VOUCHED, format!("{}: {why}", self.endpoint()), ""),
            passes: false,
        })?;
        if voters != *self.voters.borrow() {
            // A context that cannot be written goes on with the voters that it names.
            let _ = keep_voters(&self.context, &voters);
        }
        self.voters.replace(voters);
        Ok(())
    }

    /// What it means that a node refuses to prove anything.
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
            // It says which node it is from.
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

    /// Asks these nodes too, from now on. Each has to prove that it may vote.
    fn learn(&self, addresses: Vec<String>) {
        let mut endpoints = self.endpoints.borrow_mut();
        for address in addresses {
            if !endpoints.contains(&address) && endpoints.len() < ENDPOINTS_MAX {
                endpoints.push(address);
            }
        }
    }

    fn pass_on(&self) {
        let count = self.endpoints_len();
        if count > 1 {
            let mut current = self.current.borrow_mut();
            current.endpoint = (current.endpoint + 1) % count;
            current.channel = None;
        }
    }

    fn remaining(&self) -> Duration {
        self.deadline.get().saturating_duration_since(Instant::now())
    }

    fn options(&self, request: WriteId) -> WriteOptions {
        // The cluster must answer before this side stops listening, or a write that is done looks lost.
        let fence = (self.remaining() * 2 / 3).min(FENCE_MAX);
        let mut options = WriteOptions {
            if_revision: self.wishes.if_revision,
            no_wait: self.wishes.no_wait,
            fence_timeout_ms: u32::try_from(duration::millis(fence).max(1)).unwrap_or(u32::MAX),
            ..WriteOptions::default()
        };
        request.put(&mut options);
        options
    }

    fn refusal(&self, failure: Failure, doubt: bool) -> Failure {
        if doubt {
            failure.with_hint("an earlier attempt of this command got no answer and may have taken effect")
        } else {
            failure
        }
    }

    /// `check` where a write may have happened.
    fn gave_up(&self, check: Option<&str>, reasons: Vec<Failure>) -> Failure {
        let told = told(&reasons);
        if let Some(check) = check {
            return Failure::new(
                Exit::Unreachable,
                "outcome_unknown",
                format!("the write was sent, but no answer came: it may have happened, or may yet happen{told}"),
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
                    "no voter that the context knows vouches for the nodes that answer, so nothing was asked of them{told}"
                ),
                "a removed node looks like this: take it out of the endpoints; if the cluster has replaced all voters that the context \
                 knew: quoratectl cluster trust",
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
        let timeout = duration::text(duration::millis(self.timeout));
        Failure::new(Exit::Unreachable, "timed_out", format!("no answer within {timeout}{told}"), "")
    }
}

/// Whether waiting is useless: no node that can be reached reaches a majority.
fn is_hopeless(reasons: &[Failure]) -> bool {
    reasons.iter().any(|failure| failure.kind == NO_MAJORITY)
        && reasons.iter().all(|failure| [NO_MAJORITY, "learner", "unreachable"].contains(&failure.kind.as_str()))
}

fn new_request(request: Option<WriteId>) -> Result<WriteId, Failure> {
    request.ok_or_else(no_random_bytes)
}

fn no_random_bytes() -> Failure {
    Failure::local("this system gives no random bytes")
}

fn told(reasons: &[Failure]) -> String {
    reasons.iter().map(|failure| format!("\n  {}", failure.message)).collect()
}
