//! Every cell of the table in `docs/rules/waits.md`: an outside part is slow, silent or gone. A test causes that, checks what
//! the cell says, and shows that unrelated requests, a revocation and SIGTERM still work. A cell without a test or a
//! reason does not compile.

mod admin_log;
mod background;
mod clients;
mod deciding;
mod files;
mod logs;
mod name_servers;
mod problems;
mod required_lines;
mod upstreams;

use tests::{Cluster, Upstream, client::get, eventually, json::text};

macro_rules! cell {
    ($state:ident, tested($test:path)) => {
        #[test]
        #[ignore = "nodes"]
        fn $state() {
            let _: Option<Outlived> = $test();
        }
    };
    ($state:ident, because($why:literal)) => {};
}

macro_rules! table {
    ($($part:ident $title:literal {
        slow: $slow:ident $slow_by:tt,
        silent: $silent:ident $silent_by:tt,
        gone: $gone:ident $gone_by:tt,
    })+) => {
        const PARTS: &[&str] = &[$($title),+];

        mod cells {
            $(mod $part {
                use super::super::*;

                cell!(slow, $slow $slow_by);
                cell!(silent, $silent $silent_by);
                cell!(gone, $gone $gone_by);
            })+
        }
    };
}

table! {
    name_servers "Name servers" {
        slow: tested(name_servers::slow),
        silent: tested(name_servers::silent),
        gone: tested(name_servers::gone),
    }
    admin_log_file "The admin log" {
        slow: tested(admin_log::slow),
        silent: tested(admin_log::silent),
        gone: tested(admin_log::gone),
    }
    own_log "The node's log" {
        slow: tested(logs::own_slow),
        silent: tested(logs::own_silent),
        gone: tested(logs::own_gone),
    }
    access_log "The access log" {
        slow: tested(logs::access_slow),
        silent: tested(logs::access_silent),
        gone: tested(logs::access_gone),
    }
    required_log "The disk of required lines" {
        slow: tested(required_lines::slow),
        silent: tested(required_lines::silent),
        gone: tested(required_lines::gone),
    }
    upstreams "Upstreams" {
        slow: tested(upstreams::slow),
        silent: tested(upstreams::silent),
        gone: tested(upstreams::gone),
    }
    clients "Clients" {
        slow: tested(clients::slow),
        silent: tested(clients::silent),
        gone: tested(clients::gone),
    }
    identity_providers "Identity providers" {
        slow: tested(deciding::slow_provider),
        silent: tested(deciding::silent_provider),
        gone: tested(deciding::gone_provider),
    }
    authorization_services "Authorization services" {
        slow: tested(deciding::slow_authorization),
        silent: tested(deciding::silent_authorization),
        gone: tested(deciding::gone_authorization),
    }
    secret_files "Secret files" {
        slow: tested(files::slow_secret),
        silent: tested(files::silent_secret),
        gone: tested(files::gone_secret),
    }
    certificate_files "Certificate files" {
        slow: tested(files::slow_certificate),
        silent: tested(files::silent_certificate),
        gone: tested(files::gone_certificate),
    }
    webhooks "Webhooks" {
        slow: tested(background::slow_webhook),
        silent: tested(background::silent_webhook),
        gone: tested(background::gone_webhook),
    }
    collector "The collector" {
        slow: tested(background::slow_collector),
        silent: tested(background::silent_collector),
        gone: tested(background::gone_collector),
    }
    backup_store "The backup store" {
        slow: tested(background::slow_store),
        silent: tested(background::silent_store),
        gone: tested(background::gone_store),
    }
    acme "The ACME server" {
        slow: tested(background::slow_acme),
        silent: tested(background::silent_acme),
        gone: tested(background::gone_acme),
    }
}

#[test]
fn the_manual_has_the_same_cells() {
    let rows = include_str!("../../docs/rules/waits.md").lines().filter(|line| line.starts_with("| **"));
    let cells: Vec<String> =
        rows.map(|row| row.split('|').skip(1).take(2).collect::<String>().replace('*', "")).collect();
    let expected = PARTS.iter().flat_map(|part| ["slow", "silent", "gone"].map(|state| format!(" {part}  {state} ")));
    assert_eq!(cells, expected.collect::<Vec<_>>());
}

/// Evidence that the nodes have outlived a fault. A test returns `None` only if it has reported a skip.
struct Outlived;

/// A caller whose route needs no outside part but its own upstream.
struct Bystander {
    _upstream: Upstream,
    key: String,
    key_id: String,
}

impl Bystander {
    /// Adds the route `/bystander` and its caller. Call it before the fault begins.
    fn join(cluster: &Cluster) -> Self {
        let upstream = Upstream::echo();
        cluster.ctl().apply(&format!(
            "upstreams: {{ bystander: {{ targets: [\"{}\"] }} }}\nconsumers: {{ bystander: {{}} }}\n\
             routes: {{ bystander: {{ paths: [/bystander], upstream: bystander, policies: off }} }}\n",
            upstream.url()
        ));
        let created = cluster.ctl().json(["keys", "create", "--consumer", "bystander"]);
        Self { _upstream: upstream, key: text(&created, "key").to_owned(), key_id: text(&created, "id").to_owned() }
    }

    /// Calls every node, revokes the key, and stops the nodes. Call it while the fault lasts.
    #[expect(clippy::unnecessary_wraps, reason = "it is the last expression of every test")]
    fn outlives(self, cluster: &mut Cluster) -> Option<Outlived> {
        let call = || get("/bystander").key(&self.key);
        for node in &cluster.nodes {
            // On a busy machine, a node can be without a lease for a moment.
            eventually("the bystander is served", || {
                let response = node.client().try_send(call())?;
                if response.status == 200 { Ok(()) } else { Err(format!("{response}")) }
            });
            // Each connection may reach another worker.
            for _ in 0..8 {
                let response = node.client().send(call());
                assert!(response.status == 200 || response.text().contains("isolated"), "{response}");
            }
        }
        cluster.ctl().json(["keys", "revoke", &self.key_id]);
        for node in &cluster.nodes {
            let response = node.client().send(call());
            assert!(response.status == 401 || response.text().contains("isolated"), "{response}");
            // A node that has only lost its lease has not outlived anything.
            eventually("the node enforces the revocation", || match node.client().send(call()) {
                response if response.status == 401 => Ok(()),
                response => Err(format!("{response}")),
            });
        }
        for node in &mut cluster.nodes {
            assert_eq!(node.stop(), Some(0), "{} must stop on SIGTERM", node.name);
        }
        Some(Outlived)
    }
}
