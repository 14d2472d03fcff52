//! Finds out what [`access::decide()`] cannot know at once about a credential: the hash of a password, and what an issuer says of a
//! token that only it can read. The request waits; its worker does not.
//!
//! Guessing is cheap for a client and dear for the node, so all of it is bounded: how much is under way, how much of that one
//! client has, and how much of it is done at the same time. What several requests need is found out once. It goes on when the
//! client leaves: otherwise a client could have begun as much as it likes.

use crate::{
    context::RequestContext, forward::credential, overload::ClientRequests, traces::TracedStage, worker::Shared,
};
use access::{
    PendingCredential, ResolvedCredentials, TokenQuestion,
    problem::{ProblemType, Rejection},
};
use machine::Name;
use metrics::counter;
use parking_lot::Mutex;
use resources::compile::{ClaimSource, IntrospectionServer};
use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Semaphore, watch},
    time::timeout,
};
use zeroize::Zeroizing;

/// Passwords that are under way at the same time. With one processor for hashes the last one waits some 2 s.
const PASSWORDS_MAX: usize = 64;
/// The same of tokens about which their issuer is asked.
const TOKENS_MAX: usize = 1_024;
/// Questions that issuers have to answer at the same time, each over a connection of its own.
const QUESTIONS_MAX: usize = 32;
/// One client may begin a fourth of what is under way: another one's waits behind so many at most.
const CLIENT_SHARE: usize = 4;
/// How long a request waits.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// How long an issuer may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// How often one request waits: a route can take tokens of several issuers.
const ROUNDS_MAX: u8 = 4;

/// What a node finds out about credentials.
pub(crate) struct CredentialResolver {
    /// What is known.
    pub(crate) known: ResolvedCredentials,
    passwords: ResolverQueue,
    tokens: ResolverQueue,
    /// Issuers that did not answer when they were last asked.
    silent: Mutex<HashSet<Name>>,
}

/// What of one kind is under way.
struct ResolverQueue {
    under_way: Mutex<HashMap<[u8; 32], ResolverResult>>,
    under_way_max: usize,
    clients: ClientRequests,
    /// One permit for each that is worked on.
    working: Arc<Semaphore>,
}

/// Told when something was found out, or why it could not be.
type ResolverResult = watch::Receiver<Option<Result<(), Rejection>>>;

/// Something's place among what is under way.
struct ResolverPermit {
    shared: Arc<Shared>,
    pending: Arc<PendingCredential>,
    client: Option<IpAddr>,
}

impl ResolverQueue {
    fn new(under_way_max: usize, working_max: usize) -> Self {
        let working = Arc::new(Semaphore::new(working_max));
        Self { under_way: Mutex::default(), under_way_max, clients: ClientRequests::default(), working }
    }
}

impl CredentialResolver {
    /// For a node with so many workers: half as many processors hash passwords.
    pub(crate) fn new(workers: usize) -> Self {
        Self {
            known: ResolvedCredentials::default(),
            passwords: ResolverQueue::new(PASSWORDS_MAX, (workers / 2).max(1)),
            tokens: ResolverQueue::new(TOKENS_MAX, QUESTIONS_MAX),
            silent: Mutex::default(),
        }
    }

    const fn queue(&self, pending: &PendingCredential) -> &ResolverQueue {
        match pending {
            PendingCredential::Password(_) => &self.passwords,
            PendingCredential::Token(_) => &self.tokens,
        }
    }
}

/// Waits until it is known what the credential of a request needs.
///
/// # Errors
/// It cannot be found out now. That says nothing about the credential.
pub(crate) async fn resolve(context: &mut RequestContext, pending: PendingCredential) -> Result<(), Rejection> {
    if context.resolved >= ROUNDS_MAX {
        return Err(overloaded("credential-rounds"));
    }
    context.resolved += 1;
    let mut settled = begin(&context.connection.worker.shared, context.counted_client(), pending)?;
    context.enter(TracedStage::Authenticate);
    let resolved = match timeout(WAIT_MAX, settled.wait_for(Option::is_some)).await {
        Ok(Ok(outcome)) => outcome.clone().unwrap_or(Ok(())),
        // Its worker has ended, or there is too much before it.
        Ok(Err(_)) | Err(_) => Err(overloaded("credential-check-late")),
    };
    context.leave();
    resolved
}

/// Begins to find something out, unless that is under way already.
fn begin(
    shared: &Arc<Shared>,
    client: Option<IpAddr>,
    pending: PendingCredential,
) -> Result<ResolverResult, Rejection> {
    let queue = shared.resolver.queue(&pending);
    let mut under_way = queue.under_way.lock();
    if let Some(settled) = under_way.get(pending.digest()) {
        return Ok(settled.clone());
    }
    if under_way.len() >= queue.under_way_max {
        return Err(overloaded("credential-checks"));
    }
    if client.is_some_and(|client| !queue.clients.enter(client, queue.under_way_max / CLIENT_SHARE)) {
        return Err(overloaded("credential-checks-of-client"));
    }
    let (settle, settled) = watch::channel(None);
    under_way.insert(*pending.digest(), settled.clone());
    drop(under_way);
    let place = ResolverPermit { shared: Arc::clone(shared), pending: Arc::new(pending), client };
    tokio::spawn(async move {
        let outcome = place.find_out().await;
        // First it is known, then not under way any more, and then those are told who wait: none of them begins it again.
        drop(place);
        let _ = settle.send(Some(outcome));
    });
    Ok(settled)
}

impl Drop for ResolverPermit {
    fn drop(&mut self) {
        let queue = self.shared.resolver.queue(&self.pending);
        queue.under_way.lock().remove(self.pending.digest());
        if let Some(client) = self.client {
            queue.clients.leave(client);
        }
    }
}

impl ResolverPermit {
    async fn find_out(&self) -> Result<(), Rejection> {
        let queue = self.shared.resolver.queue(&self.pending);
        let stopping = |_| overloaded("stopping");
        let permit = Arc::clone(&queue.working).acquire_owned().await.map_err(stopping)?;
        match &*self.pending {
            PendingCredential::Token(question) => {
                let asked = self.ask(question).await;
                drop(permit);
                asked
            }
            PendingCredential::Password(check) => {
                let pending = Arc::clone(&self.pending);
                let hashing = tokio::task::spawn_blocking(move || {
                    let hash = match &*pending {
                        PendingCredential::Password(check) => check.hash(),
                        PendingCredential::Token(_) => None,
                    };
                    drop(permit);
                    hash
                });
                let hash = hashing.await.ok().flatten().ok_or_else(|| overloaded("password-hash"))?;
                self.shared.resolver.known.note_password(check, hash);
                count("password", "done");
                Ok(())
            }
        }
    }

    async fn ask(&self, question: &TokenQuestion) -> Result<(), Rejection> {
        let shared = &self.shared;
        let introspection = &question.introspection;
        let server = match &introspection.source {
            ClaimSource::Server(server) => server,
            ClaimSource::Saml(certificates) => return self.read_assertion(question, Arc::clone(certificates)).await,
        };
        let answer = match self.secret(server).await {
            Ok(secret) => {
                let asking = shared.settings.introspector.ask(Arc::clone(server), secret, question.token.clone());
                let answer = timeout(ANSWER_TIMEOUT, asking).await;
                answer.unwrap_or_else(|_| Err(format!("no answer within {ANSWER_TIMEOUT:?}")))
            }
            Err(error) => Err(format!("the gateway has no client secret: {error}")),
        };
        let issuer = &introspection.issuer.settings.name;
        match answer {
            Ok(answer) => {
                if shared.resolver.silent.lock().remove(issuer) {
                    tracing::info!(%issuer, "an issuer answers again when it is asked about tokens");
                }
                count("token", "done");
                shared.resolver.known.note_token(question, &answer, shared.clock.time().wall);
                Ok(())
            }
            Err(error) => {
                if shared.resolver.silent.lock().insert(issuer.clone()) {
                    tracing::warn!(%issuer, url = %server.url, %error, "an issuer cannot be asked about tokens: those that are not known yet are refused");
                }
                count("token", "failed");
                Err(Rejection::new(ProblemType::IdentityUnavailable, "issuer-silent"))
            }
        }
    }

    /// Reads an assertion on a thread where XML holds up no request.
    async fn read_assertion(&self, question: &TokenQuestion, certificates: Arc<str>) -> Result<(), Rejection> {
        let (token, now) = (question.token.clone(), self.shared.clock.time().wall);
        let reading = tokio::task::spawn_blocking(move || saml::read(&token, &certificates, now.0));
        let read = reading.await.map_err(|_| overloaded("stopping"))?;
        let issuer = &question.introspection.issuer.settings.name;
        let answer = read.map(|claims| serde_json::Value::Object(claims).to_string()).unwrap_or_else(|error| {
            tracing::info!(%issuer, %error, "a SAML assertion is refused");
            r#"{"active":false}"#.to_owned()
        });
        count("assertion", "done");
        self.shared.resolver.known.note_token(question, answer.as_bytes(), now);
        Ok(())
    }

    /// With what the gateway identifies itself to the issuer. It may be in a file.
    async fn secret(&self, server: &IntrospectionServer) -> Result<Zeroizing<Vec<u8>>, String> {
        let view = Arc::clone(&self.shared.published.load().view);
        let secrets = Arc::clone(&self.shared.settings.secrets);
        let reference = server.client_secret.clone();
        let finding = tokio::task::spawn_blocking(move || {
            let secret = secrets.value(&view.registry, &reference)?;
            Ok(Zeroizing::new(credential::one_line(&secret)?.to_vec()))
        });
        finding.await.unwrap_or_else(|_| Err("this node is stopping".to_owned()))
    }
}

fn count(kind: &'static str, result: &'static str) {
    counter!("quorate_credential_checks_total", "kind" => kind, "result" => result).increment(1);
}

const fn overloaded(reason: &'static str) -> Rejection {
    Rejection::new(ProblemType::Overloaded, reason)
}
