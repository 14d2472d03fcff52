//! The clients and the upstream, and the two invariants that compare them with the cluster: the fence and the bill.

use super::{
    billing,
    operator::{Life, list},
    probe::Promise,
};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tests::{
    Answer, Client, Upstream,
    client::{Call, get},
    upstream::Reply,
};

/// Timeout for a request to a healthy node.
const PATIENCE: Duration = Duration::from_secs(20);
/// Timeout for a request to a faulty node, which may hold it for a lease. The upstream sees it if it is admitted later.
const FAULTY_PATIENCE: Duration = Duration::from_secs(1);
/// How long the upstream holds a request for `/free/stream/…`. Longer than any wait for its end.
const STREAM_LENGTH: Duration = Duration::from_secs(600);
/// How long it holds a request for `/prepaid/long/…`. The gateway waits for 30 s.
const LONG_CALL: Duration = Duration::from_secs(22);
/// What it reports as the cost of every request.
pub const CALL_COST: u64 = 100;
/// How many revoked secrets every probe tries again.
const REVOKED_KEPT: usize = 4;

/// The upstream. It counts requests by path, and responds with that count.
#[derive(Debug)]
pub struct Backend {
    upstream: Upstream,
    counts: Arc<Mutex<BTreeMap<String, u64>>>,
}

/// What a client shows.
#[derive(Clone, Debug)]
pub enum Credential {
    Key(String),
    Token(String),
    /// A file with a certificate and its key.
    Certificate(PathBuf),
}

/// The account of the one customer whose use is followed through the years.
#[derive(Debug, Default)]
pub struct Bill {
    pub payer: String,
    pub key: String,
}

impl Backend {
    pub fn start(host: IpAddr) -> Self {
        let counts = Arc::new(Mutex::new(BTreeMap::<String, u64>::new()));
        let counted = Arc::clone(&counts);
        let upstream = Upstream::at(host, 0, move |seen| {
            let mut counts = counted.lock().unwrap_or_else(PoisonError::into_inner);
            let count = counts.entry(seen.target.clone()).or_default();
            *count += 1;
            let held = [("/free/stream/", STREAM_LENGTH), ("/prepaid/long/", LONG_CALL)];
            let after = held.iter().find(|(path, _)| seen.target.starts_with(path)).map_or(Duration::ZERO, |it| it.1);
            let headers = vec![("x-cost", CALL_COST.to_string())];
            Reply { body: count.to_string().into(), headers, after, ..Reply::default() }
        });
        Self { upstream, counts }
    }

    pub fn url(&self) -> String {
        self.upstream.url()
    }

    pub fn received(&self, path: &str) -> u64 {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner).get(path).copied().unwrap_or(0)
    }

    /// Fails if a request has arrived that was sent after its credential was revoked.
    pub fn check_fence(&self) -> anyhow::Result<()> {
        let counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        match counts.keys().find_map(|path| path.split_once("/revoked-at-")) {
            Some((_, node)) => Err(Promise::Fence.broken(format!("{node} admitted a revoked credential"))),
            None => Ok(()),
        }
    }
}

impl Life {
    /// Sends a request to a node's plain listener, as a proxy that has terminated TLS.
    pub fn send(&self, place: usize, call: Call) -> Result<Answer, String> {
        self.client(place, false).try_send(call.header("x-forwarded-proto", "https"))
    }

    fn client(&self, place: usize, is_tls: bool) -> Client {
        let machine = &self.site.machines[place];
        let patience = if machine.fault.is_some() { FAULTY_PATIENCE } else { PATIENCE };
        Client::new(if is_tls { &machine.gateway_tls } else { &machine.gateway }).patience(patience)
    }

    /// The status of a request with a credential; 0 without a response.
    pub fn status_for(&self, place: usize, credential: &Credential, rest: &str) -> u16 {
        let answer = match credential {
            Credential::Key(key) => self.send(place, get(&format!("/free/{rest}")).key(key)),
            Credential::Token(token) => {
                self.send(place, get(&format!("/token/{rest}")).header("authorization", &format!("Bearer {token}")))
            }
            Credential::Certificate(file) => {
                let client = self.client(place, true);
                let client = client.tls_with_certificate(&self.site.folder.join("files/ca.pem"), file);
                client.try_send(get(&format!("/certificate/{rest}")))
            }
        };
        answer.map_or(0, |answer| answer.status)
    }

    /// Whether a node is ready, and admits the payer's key once there is one.
    pub fn serves(&self, place: usize) -> Result<(), String> {
        let status = self.site.machines[place].status();
        if status["ready"] != true {
            return Err(format!(
                "it is {}, with {}; its log ends:\n{}",
                status["not_ready"],
                status["raft"],
                self.log(place, 3)
            ));
        }
        if self.bill.key.is_empty() {
            return Ok(());
        }
        match self.status_for(place, &Credential::Key(self.bill.key.clone()), "valid") {
            200 => Ok(()),
            status => Err(format!("a valid key gets {status}")),
        }
    }

    /// Waits until a node completes a handshake with the certificate in the cluster.
    pub fn wait_for_handshake(&mut self, place: usize) -> anyhow::Result<()> {
        let client = self.client(place, true).tls(&self.site.folder.join("files/ca.pem"));
        self.until(&format!("{} completes a handshake", self.name(place)), |_| client.connect().map(drop))
    }

    /// Waits until every healthy member responds to a credential with this status.
    pub fn expect(&mut self, credential: &Credential, wanted: u16, what: &str) -> anyhow::Result<()> {
        for place in self.site.healthy() {
            self.until(&format!("{what} gets {wanted} from {}", self.name(place)), |life| {
                let status = life.status_for(place, credential, "valid");
                if status == wanted { Ok(()) } else { Err(format!("it gets {status}")) }
            })?;
        }
        Ok(())
    }

    /// Checks that no node admits a credential, right after the command that revoked it has given this reply.
    pub fn check_fence(&mut self, reply: &Value, credential: &Credential) -> anyhow::Result<()> {
        if is_pending(reply) {
            return self.under(Promise::Fence, |life| life.expect(credential, 401, "a revoked credential"));
        }
        // Faulty nodes first: their leases are running out.
        let mut places = self.site.places(|machine| machine.is_awake());
        places.sort_by_key(|place| self.site.machines[*place].fault.is_none());
        for place in places {
            self.status_for(place, credential, &format!("revoked-at-{}", self.name(place)));
        }
        self.backend.check_fence()
    }

    /// Like [`Self::check_fence`] for a secret that stays revoked, which later probes try again.
    pub fn bury(&mut self, reply: &Value, secret: &str) -> anyhow::Result<()> {
        self.revoked.insert(0, secret.to_owned());
        self.revoked.truncate(REVOKED_KEPT);
        self.check_fence(reply, &Credential::Key(secret.to_owned()))
    }
}

/// Whether a write's fence did not end: the reply is missing, or it says that a node may have the older state.
pub fn is_pending(reply: &Value) -> bool {
    reply.is_null() || list(&reply["fence"]).iter().any(|node| node["state"] == "pending")
}

/// The payer sends requests that count against its quota.
pub fn spend(life: &mut Life, requests: u64) {
    for _ in 0..requests {
        let Ok(place) = life.any_healthy() else { return };
        let (payer, key) = (life.bill.payer.clone(), life.bill.key.clone());
        billing::send(life, place, &payer, &key);
    }
}

/// Checks the usage records.
pub fn check_bill(life: &mut Life) -> anyhow::Result<()> {
    billing::check(life, &[])
}
