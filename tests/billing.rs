//! The usage ledger as a billing job sees it: records, corrections, credit and restores.

mod credit;
mod edits;
mod exact;
mod records;
mod restore;
mod stops;
mod stripe;
mod unbilled;
mod who_pays;

use crate::dated::{DatedCluster, HOUR_MS};
use std::{collections::BTreeMap, time::Duration};
use tests::{
    Ctl, Upstream,
    client::{Call, get},
    ctl::Ran,
    eventually,
    json::{Value, list, text},
    upstream::Reply,
    wait::eventually_within,
};

/// The settings of a route whose calls reserve 100, and cost what the upstream says.
const METERED: &str = "cost: { reserve: 100, settle: 'header:x-cost' }";
/// Three times the 10 s within which nodes report, and records are written.
const REPORTED_WITHIN: Duration = Duration::from_secs(30);

/// A cluster with customers. Each limit has a route of its name. The upstream returns the request's `x-cost`, with the
/// status in its `x-status`, after the milliseconds in its `x-wait`.
struct Shop {
    dated: DatedCluster,
    upstream: Upstream,
    keys: BTreeMap<String, Value>,
}

impl Shop {
    fn start(nodes: usize) -> Self {
        let upstream = Upstream::with(|seen| {
            let header = |name| seen.headers.get(name).map(|value| value.to_str().unwrap().to_owned());
            let after = Duration::from_millis(header("x-wait").map_or(0, |ms| ms.parse().unwrap()));
            let status = header("x-status").map_or(200, |status| status.parse().unwrap());
            let headers = Vec::from_iter(header("x-cost").map(|cost| ("x-cost", cost)));
            Reply { status, headers, after, ..Reply::default() }
        });
        let dated = DatedCluster::start(nodes);
        dated.ctl().apply(&format!("upstreams: {{ up: {{ targets: ['{}'] }} }}", upstream.url()));
        Self { dated, upstream, keys: BTreeMap::new() }
    }

    fn ctl(&self) -> Ctl {
        self.dated.ctl()
    }

    /// Runs a command line with `-o json`.
    fn run(&self, line: &str) -> Ran {
        self.ctl().run_json(line.split(' '))
    }

    fn limit(&self, name: &str, settings: &str) -> Value {
        self.limit_with_route(name, settings, "")
    }

    fn limit_with_route(&self, name: &str, settings: &str, route: &str) -> Value {
        self.ctl().apply(&format!(
            "limits: {{ {name}: {{ {settings} }} }}
routes: {{ {name}: {{ paths: [/{name}], upstream: up, policies: off, limits: [{name}], {route} }} }}"
        ))
    }

    fn customer(&mut self, name: &str, plan: &str) {
        self.run(&format!("consumers create {name} --set plan={plan}")).done();
        self.keys.insert(name.to_owned(), self.run(&format!("keys create --consumer {name}")).done());
    }

    fn call(&self, customer: &str, limit: &str) -> Call {
        get(&format!("/{limit}")).key(text(&self.keys[customer], "key"))
    }

    /// The status of a request, which is repeated while the node asks for that.
    fn status(&self, place: usize, call: &Call) -> u16 {
        eventually("the node decides a request", || match self.dated.cluster.node(place).client().send(call.clone()) {
            response if response.header("retry-after") == Some("1") => Err(response.to_string()),
            response => Ok(response.status),
        })
    }

    /// Makes `count` requests, and returns how many were served.
    fn served(&self, customer: &str, limit: &str, count: usize) -> usize {
        (0..count).filter(|_| self.status(1, &self.call(customer, limit)) == 200).count()
    }

    #[track_caller]
    fn spend(&self, customer: &str, limit: &str, count: usize) {
        assert_eq!(self.served(customer, limit, count), count);
    }

    /// Restarts the only node first, which reports all it holds. A step of the date skips the 10 s in which nodes report
    /// on a window, so their use would arrive as corrections.
    fn next_day(&mut self) {
        let node = self.dated.cluster.node_mut(1);
        assert_eq!(node.stop(), Some(0));
        node.run();
        node.wait_ready();
        self.dated.go_to(self.dated.midnight_ms() + HOUR_MS);
    }

    fn records(&self, limit: &str) -> Vec<Value> {
        list(&self.ctl().json_soon(&["usage", "records", "--limit", limit]), "records").to_vec()
    }

    fn report(&self, limit: &str) -> Vec<Value> {
        list(&self.ctl().json_soon(&["limits", "report", limit, "--window", "all"]), "").to_vec()
    }

    /// Waits until these fields of a limit's records are as expected, and returns the records.
    fn expect_records(&self, limit: &str, fields: &str, expected: &Value) -> Vec<Value> {
        expect(&format!("the records of {limit}"), || self.records(limit), fields, expected)
    }

    fn expect_report(&self, limit: &str, fields: &str, expected: &Value) -> Vec<Value> {
        expect(&format!("the report of {limit}"), || self.report(limit), fields, expected)
    }
}

fn expect(what: &str, read: impl Fn() -> Vec<Value>, fields: &str, expected: &Value) -> Vec<Value> {
    eventually_within(REPORTED_WITHIN, what, || {
        let rows = read();
        let actual = columns(&rows, fields);
        if actual == *expected { Ok(rows) } else { Err(format!("{fields}: {actual}, not {expected}, in {rows:?}")) }
    })
}

/// The values of these space-separated fields, as one list for each row.
fn columns(rows: &[Value], fields: &str) -> Value {
    rows.iter().map(|row| fields.split(' ').map(|field| row[field].clone()).collect::<Value>()).collect()
}

fn total(rows: &[Value], field: &str) -> i64 {
    rows.iter().map(|row| row[field].as_i64().unwrap()).sum()
}
