//! Which callers are suspended, by which rules, and what happens to their requests. As in a real cluster, the state
//! machine suspends them: the tests apply the node's allowance requests to it.

mod responses;

use crate::harness::*;
use allowances::{AllowanceCaps, Allowances};
use clock::SystemClock;
use http::Request;
use machine::{At, Command, Entry, Tick, Wall, bucket::Terms, suspension::Suspension};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const TERMS: Terms = Terms { ttl_us: 20_000_000, margin_us: 1_000_000 };

struct Scene {
    cluster: Cluster,
    allowances: Arc<Allowances>,
    _upstream: Upstream,
}

impl Scene {
    /// `suspensions` holds the rules. Each rule counts every rejection independently.
    async fn new(suspensions: &str) -> Self {
        let upstream = Upstream::echo().await;
        let allowances = allowances(1, AllowanceCaps::default());
        let mut settings = settings();
        settings.allowances = Arc::clone(&allowances);
        settings.workers = 1;
        let mut files = firewall::RuleFiles::default();
        files.insert("rules/a.conf", "SecRule ARGS \"@rx attack\" \"id:10,phase:2,deny,t:none\"\n".to_owned());
        settings.firewall = Some(Arc::new(firewall::FirewallRules::compile(&files).unwrap()));
        settings.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
        let text = format!(
            "upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{ roles: [reader] }}, beta: {{ roles: [reader] }} }}
routes:
  all: {{ paths: ['/{{*rest}}'], upstream: u }}
  status: {{ paths: [/status], upstream: u, authenticate: [none] }}
policies:
  readers: permit(principal in Role::\"reader\", action == Action::\"GET\", resource);
suspensions: {{ {suspensions} }}
",
            upstream.url()
        );
        let cluster = Cluster::start_with(settings, &text).await;
        Self { cluster, allowances, _upstream: upstream }
    }

    /// Applies all pending counts to the cluster state, and enforces the resulting suspensions.
    async fn settle(&mut self) {
        soon("the end of counting", async {
            loop {
                let now_us = SystemClock.boot_us();
                if let Some(acquire) = self.allowances.collect(now_us) {
                    let request = acquire.request;
                    let wall = Wall(self.cluster.clock.wall_ms.load(Ordering::SeqCst));
                    let at = At { tick: Tick(now_us), wall };
                    let entry = Entry { at, terms: TERMS, proposals: Vec::new(), acquires: vec![acquire] };
                    self.cluster.index += 1;
                    let answer = self.cluster.state.apply_entry(self.cluster.index, &entry).answers.remove(0);
                    machine::invariant::check(&self.cluster.state).unwrap();
                    self.cluster.publish().await;
                    self.allowances.accept(request, &answer, SystemClock.boot_us());
                } else if self.allowances.holds().waiting == 0 {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        })
        .await;
    }

    /// Like `send`. Returns "200" or the problem.
    async fn ask(&mut self, client: &str, method: &str, path: &str, key: &str) -> String {
        let reply = self.send(client, method, path, key).await;
        if reply.status == 200 { "200".to_owned() } else { reply.problem() }
    }

    /// Sends a request as a client behind the trusted proxy, and waits until it is counted.
    async fn send(&mut self, client: &str, method: &str, path: &str, key: &str) -> Reply {
        let request = Request::builder().method(method).uri(path).header("x-forwarded-for", client);
        let request = if key.is_empty() { request } else { request.header("x-api-key", key) };
        let reply = ask(self.cluster.address(), request.body(full("")).unwrap()).await;
        // Once the worker has served another request, it has started to count the rejection.
        ask(self.cluster.address(), Request::get("/status").body(full("")).unwrap()).await;
        self.settle().await;
        reply
    }

    fn suspended(&self) -> Vec<(String, Suspension)> {
        let suspensions = self.cluster.state.registry.suspensions.iter();
        suspensions.map(|((who, _), one)| (format!("{} {who}", who.kind()), one.clone())).collect()
    }

    fn who(&self) -> Vec<String> {
        self.suspended().into_iter().map(|(who, _)| who).collect()
    }
}

const GUESSERS: &str = "guessers: { after: 4/min, of: [unauthenticated], per: ip, for: 10min, except: \
                        { routes: [status], networks: [203.0.113.0/24] } }";

#[tokio::test]
async fn a_client_that_guesses_keys_is_suspended_by_address() {
    let mut scene = Scene::new(GUESSERS).await;
    let key = scene.cluster.create_key("acme", None, &[]).await.text().to_string();
    let (guesser, other) = ("192.0.2.1", "192.0.2.2");
    for number in 0..5 {
        assert_eq!(scene.ask(guesser, "GET", "/a", &format!("guess{number}")).await, "401 unauthenticated");
    }
    assert_eq!(scene.who(), ["ip 192.0.2.1"]);

    // The suspension applies before any credential is checked. Exempt routes and other clients of the proxy are not
    // affected.
    let suspended = "429 suspended";
    assert_eq!(scene.ask(guesser, "GET", "/a", &key).await, suspended);
    assert_eq!(scene.ask(guesser, "GET", "/status", "").await, "200");
    assert_eq!(scene.ask(other, "GET", "/a", &key).await, "200");
    let request = Request::get("/a").header("x-forwarded-for", guesser).body(full("")).unwrap();
    assert_eq!(ask(scene.cluster.address(), request).await.headers["retry-after"], "600");

    // A suspension lasts until it is lifted, or expires by the cluster's clock.
    let (_, suspension) = scene.suspended().remove(0);
    scene.cluster.command(Command::LiftSuspension { id: suspension.id }).await;
    assert_eq!(scene.ask(guesser, "GET", "/a", &key).await, "200");
    for number in 0..5 {
        scene.ask(other, "GET", "/a", &format!("guess{number}")).await;
    }
    assert_eq!(scene.ask(other, "GET", "/a", &key).await, suspended);
    scene.cluster.clock.wall_ms.fetch_add(600_000, Ordering::SeqCst);
    assert_eq!(scene.ask(other, "GET", "/a", &key).await, "200");
}

#[tokio::test]
async fn rejections_other_than_key_guesses_suspend_no_address() {
    let mut scene = Scene::new(GUESSERS).await;
    let key = scene.cluster.create_key("acme", None, &[]).await;
    let expired: Vec<String> = {
        let mut keys = Vec::new();
        for _ in 0..6 {
            keys.push(scene.cluster.create_key("acme", Some(Wall(NOW_MS - 1)), &[]).await.text().to_string());
        }
        keys
    };
    for (number, expired) in expired.iter().enumerate() {
        // The same bad key repeated by one client, no key at all, and expired keys.
        for shown in ["the same", "", expired] {
            assert_eq!(scene.ask("192.0.2.1", "GET", "/a", shown).await, "401 unauthenticated");
        }
        // Exempt clients, and the proxy itself.
        for client in ["203.0.113.7", "127.0.0.1"] {
            assert_eq!(scene.ask(client, "GET", "/a", &format!("guess{number}")).await, "401 unauthenticated");
        }
        assert_eq!(scene.ask("192.0.2.1", "POST", "/a", &key.text()).await, "403 forbidden");
    }
    assert!(scene.who().is_empty(), "{:?}", scene.who());
}

#[tokio::test]
async fn suspending_a_key_does_not_affect_other_keys() {
    let rules = "scanners: { after: 3/min, of: [forbidden], per: key, for: 1h }, \
                 broken: { after: 3/min, of: [unauthenticated], per: key, for: 1h }, \
                 consumers: { after: 3/min, of: [forbidden], per: consumer, for: 1h, except: { consumers: [acme] } }";
    let mut scene = Scene::new(rules).await;
    let client = "192.0.2.1";
    let key = scene.cluster.create_key("acme", None, &[]).await;
    let neighbour = scene.cluster.create_key("acme", None, &[]).await.text().to_string();
    for _ in 0..4 {
        assert_eq!(scene.ask(client, "POST", "/a", &key.text()).await, "403 forbidden");
        assert_eq!(scene.ask(client, "GET", "/a", "wrong").await, "401 unauthenticated");
    }
    let who = scene.who();
    assert_eq!(who.len(), 2, "{who:?}");
    assert_eq!(who[0], format!("key {}", key.id()));
    assert_eq!(who[1], "credential (hidden)");
    for method in ["GET", "POST"] {
        assert_eq!(scene.ask(client, method, "/a", &key.text()).await, "429 suspended");
    }
    assert_eq!(scene.ask(client, "GET", "/a", "wrong").await, "429 suspended");
    assert_eq!(scene.ask(client, "GET", "/a", "also wrong").await, "401 unauthenticated");
    assert_eq!(scene.ask(client, "GET", "/a", &neighbour).await, "200");

    // Suspending a consumer affects all its keys.
    let keys = [scene.cluster.create_key("beta", None, &[]).await, scene.cluster.create_key("beta", None, &[]).await];
    for number in 0..4 {
        assert_eq!(scene.ask(client, "POST", "/a", &keys[number % 2].text()).await, "403 forbidden");
    }
    assert!(scene.who().contains(&"consumer beta".to_owned()));
    for key in keys {
        assert_eq!(scene.ask(client, "GET", "/a", &key.text()).await, "429 suspended");
    }
    assert_eq!(scene.ask(client, "GET", "/a", &neighbour).await, "200");
}

/// An operator can find out why a caller is rejected.
#[tokio::test]
async fn explain_names_the_suspension() {
    use access::{
        Presented,
        explain::{HypotheticalRequest, explain},
    };
    let mut scene = Scene::new("guessers: { after: 1/min, of: [unauthenticated], per: ip, for: 10min }").await;
    let key = scene.cluster.create_key("acme", None, &[]).await;
    for guess in ["a", "b"] {
        scene.ask("192.0.2.1", "GET", "/a", guess).await;
    }
    assert_eq!(scene.who(), ["ip 192.0.2.1"]);
    let explained = |client: Option<&str>| {
        let client = client.map(|client| client.parse().unwrap());
        let credential = Presented::Id(key.id());
        let request = HypotheticalRequest { credential, certificate: None, method: "GET", url: "/a", client };
        explain(&scene.cluster.state.registry, Wall(NOW_MS), &request)
    };
    let refused = explained(Some("192.0.2.1"));
    assert!(!refused.allowed && refused.stage == "route", "{refused:?}");
    assert!(refused.reason.starts_with("429 suspended: the ip 192.0.2.1 is suspended by guessers"), "{refused:?}");
    assert!(explained(Some("192.0.2.2")).allowed && explained(None).allowed);
}

#[tokio::test]
async fn a_constant_credential_does_not_hide_firewall_rejections() {
    let mut scene = Scene::new("attackers: { after: 4/min, of: [firewall], per: ip, for: 10min }").await;
    scene.cluster.apply("routes: { w: { paths: [/w], upstream: u, authenticate: [none], firewall: {} } }").await;
    for _ in 0..5 {
        assert_eq!(scene.ask("192.0.2.1", "GET", "/w?q=attack", "constant").await, "403 forbidden");
    }
    assert_eq!(scene.who(), ["ip 192.0.2.1"]);
}
