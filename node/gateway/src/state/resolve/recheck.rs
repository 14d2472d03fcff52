//! Introspects the opaque tokens of requests in flight again when their cached results expire, so that a revocation at
//! the provider also ends streams. [`crate::client::in_flight`] reads the results. If the provider is down, the streams continue.

use super::begin;
use crate::state::worker::Shared;
use access::KnownToken;
use futures::StreamExt;
use machine::Name;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::{task::JoinHandle, time::sleep};

/// Concurrent rechecks per worker and issuer. Few, because new requests wait in the same queue.
const CONCURRENT_MAX: usize = 4;
/// The pause after a failure, so that an issuer that is down does not get a call for every stream each second.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// One worker's running rechecks, by issuer. Each task ends after one pass over its tokens, or with the worker.
#[derive(Default)]
pub(crate) struct TokenRechecks(HashMap<Name, JoinHandle<()>>);

impl TokenRechecks {
    /// Starts a pass over the tokens of each issuer whose previous pass has ended.
    pub(crate) fn start(&mut self, shared: &Arc<Shared>, tokens: Vec<Arc<KnownToken>>) {
        self.0.retain(|_, pass| !pass.is_finished());
        let mut by_issuer: HashMap<Name, Vec<Arc<KnownToken>>> = HashMap::new();
        for known in tokens.into_iter().filter(|known| !self.0.contains_key(&known.token.issuer)) {
            by_issuer.entry(known.token.issuer.clone()).or_default().push(known);
        }
        for (issuer, tokens) in by_issuer {
            let shared = Arc::clone(shared);
            let pass = futures::stream::iter(tokens)
                .for_each_concurrent(CONCURRENT_MAX, move |known| recheck(Arc::clone(&shared), known));
            self.0.insert(issuer, tokio::spawn(pass));
        }
    }
}

async fn recheck(shared: Arc<Shared>, known: Arc<KnownToken>) {
    tokio::task::consume_budget().await;
    let due = shared.resolver.known.due(&known, &shared.published.load().compiled, shared.clock.presumed());
    let Some(pending) = due else { return };
    let view = Arc::clone(&shared.published.load().view);
    let is_done = match begin(&shared, &view, None, pending) {
        Ok(mut result) => result.wait_for(Option::is_some).await.is_ok_and(|result| matches!(*result, Some(Ok(())))),
        Err(_) => false,
    };
    if !is_done {
        sleep(FAILURE_PAUSE).await;
    }
}
