//! A real node as the judge's seller: the JSON API, and metered calls to an upstream that charges what they name.

use super::{
    book::Bill,
    judge::{Figures, Judged, Record, Seller, Verdict},
    shop::{Cycle, DAY_MS, Offer, Order, SIDE_CALLS, Write},
    story::{Call, Opening},
};
use crate::{
    run::{applying, wait_until},
    site::{FIRST_ADMIN, Site},
    wire::{Response, Wire},
};
use std::{env, fs, path::Path};
use tests::{
    Upstream, eventually,
    json::{Value, json, list, number, text},
    programs,
    upstream::Reply,
};

/// Windows last a day or longer, so this error of a `Retry-After` hides no wrong one.
const SLACK_MS: u64 = 120_000;
/// The longest `Retry-After` of a quota whose tokens may still return.
const UNCERTAIN_S: u64 = 10;

pub struct NodeSeller {
    site: Site,
    upstream: Upstream,
    key: Option<String>,
    saved_key: Option<String>,
    touches: u64,
    is_finalized: bool,
}

impl NodeSeller {
    /// Until a story is finalized, it has the previous release's level. It runs on the programs in
    /// `QUORATE_OLD_PROGRAMS`, if that is set.
    pub fn start(opening: Opening) -> Self {
        let old = env::var_os("QUORATE_OLD_PROGRAMS").filter(|_| opening != Opening::Newest);
        let mut site = Site::prepare(old.map(|folder| Path::new(&folder).join("quorate")));
        if opening != Opening::Newest {
            let file = site.node.data_dir().join("first-entry.json");
            let mut first: Value = fs::read_to_string(&file).unwrap().parse().unwrap();
            first["feature_level"] = machine::FEATURE_LEVEL_MIN.into();
            fs::write(file, first.to_string()).unwrap();
        }
        site.run();
        let upstream = Upstream::with(|seen| {
            let cost = seen.headers.get("x-cost").map(|cost| ("x-cost", cost.to_str().unwrap().to_owned()));
            Reply { headers: Vec::from_iter(cost), ..Reply::default() }
        });
        Self { site, upstream, key: None, saved_key: None, touches: 0, is_finalized: opening == Opening::Newest }
    }

    fn post(&mut self, method: &str, mut body: Value) -> Value {
        if matches!(method, "resources/apply" | "consumers/delete") {
            body["delete_credit"] = true.into();
        }
        if method == "resources/apply" {
            body["deletions_agreed"] = 1000.into();
        }
        body["write"] = self.site.request_id();
        let (status, response) = self.site.call(FIRST_ADMIN, method, &body);
        assert_eq!(status, 200, "{method} {body}: {response}");
        response
    }

    /// Changes an attribute that no limit reads. The node then reports at once, instead of within 5 s.
    fn touch(&mut self) {
        self.touches += 1;
        self.post("consumers/update", json!({ "name": "acme", "set": { "note": self.touches.to_string() } }));
    }

    fn file(&self, offer: Offer) -> Value {
        let mut bill = json!({
            "quota": quota(offer.amount, offer.cycle),
            "plans": { "pro": { "quota": quota(offer.pro_amount, offer.cycle) } },
            "per": if offer.is_shared { "attribute:org" } else { "consumer" },
            "unit": if offer.counts_cents { "cents" } else { "tokens" },
        });
        let options = [
            (offer.cycle == Cycle::Month, "window_start", json!("billing_day")),
            (offer.is_shadow, "mode", json!("shadow")),
            (offer.overage > 0, "overage", json!(offer.overage)),
        ];
        options.into_iter().filter(|it| it.0).for_each(|(_, name, value)| bill[name] = value);
        let cost = json!([{ "limit": "bill", "reserve": "header:x-max", "settle": "header:x-cost" }]);
        let route = |path: &str, limits: &[&str]| json!({ "paths": [path], "upstream": "api", "policies": "off", "limits": limits, "cost": cost });
        json!({
            "upstreams": { "api": { "targets": [self.upstream.url()] } },
            "limits": { "bill": bill, "side": { "quota": quota(SIDE_CALLS, Cycle::Day), "per": "consumer" } },
            "routes": { "one": route("/one", &["bill"]), "both": route("/both", &["bill", "side"]) },
        })
    }

    fn request(&self, call: &Call) -> String {
        let (route, key, most) =
            (if call.has_side { "both" } else { "one" }, self.key.as_ref().unwrap(), call.reserves);
        let cost = call.costs.map_or(String::new(), |cost| format!("x-cost: {cost}\r\n"));
        format!("GET /{route} HTTP/1.1\r\nhost: shop\r\nx-api-key: {key}\r\nx-max: {most}\r\n{cost}\r\n")
    }

    /// The node may still be settling the last call. A rejection with a short wait is therefore repeated until it is
    /// final, but it stays a rejection. Rejections before an upgrade are not judged, so there the last response counts.
    fn call_alone(&mut self, request: &str) -> Response {
        let is_final = |it: &Response| it.status != 429 || it.retry_after.is_none_or(|wait| wait > UNCERTAIN_S);
        let mut response = self.site.gateway.ask(request.to_owned());
        let status = response.status;
        wait_until(|| {
            if !is_final(&response) {
                response = self.site.gateway.ask(request.to_owned());
            }
            is_final(&response)
        });
        if self.is_finalized { Response { status, ..response } } else { response }
    }

    /// The use is read first, so that the other figures include all of it.
    fn figures(&mut self) -> Figures {
        let report = self.site.read("limits/report?name=bill&window=all");
        let [bill, side] =
            ["bill", "side"].map(|it| self.site.read(&format!("resources/limit-usage?name={it}&subject=acme")));
        let left = |usage: &Value| number(usage, "available") + sum(usage, "outstanding", "amount");
        let page = self.site.read("usage/records");
        Figures {
            total: (sum(&report, "rows", "used") + sum(&report, "rows", "estimated")).cast_signed(),
            credit_used: sum(&report, "rows", "credit_used"),
            overage: sum(&report, "rows", "overage"),
            balance: bill["credit_left"].as_u64().unwrap_or(0),
            left: left(&bill),
            side_left: left(&side),
            records: list(&page, "records").iter().filter(|it| it["limit"] == "bill").map(record).collect(),
        }
    }
}

impl Seller for NodeSeller {
    fn now_ms(&self) -> u64 {
        self.site.now_ms()
    }

    fn write(&mut self, write: Write) {
        let adjusting = |mut body: Value| {
            (body["name"], body["subject"]) = (json!("bill"), json!(["acme"]));
            body
        };
        let (method, body) = match write {
            Write::PutLimit(offer) => ("resources/apply", applying(&self.file(offer).to_string())),
            Write::DeleteLimit => {
                let (mut body, ids) =
                    (applying("routes: {}"), [("route", "one"), ("route", "both"), ("limit", "bill")]);
                body["delete"] = ids.into_iter().map(|(kind, name)| json!({ "kind": kind, "name": name })).collect();
                ("resources/apply", body)
            }
            Write::PutConsumer { is_pro, day } => {
                let plan = if is_pro { "pro" } else { "free" };
                let attributes = json!({ "plan": plan, "billing_day": day.to_string(), "org": "acme" });
                if self.key.is_some() {
                    ("consumers/update", json!({ "name": "acme", "set": attributes }))
                } else {
                    self.post("consumers/create", json!({ "name": "acme", "attributes": attributes }));
                    ("keys/create", json!({ "consumer": "acme" }))
                }
            }
            Write::DeleteConsumer => {
                self.key = None;
                ("consumers/delete", json!({ "name": "acme" }))
            }
            Write::Override(None, _) => ("limits/override", adjusting(json!({ "remove": true }))),
            Write::Override(Some(amount), cycle) => {
                ("limits/override", adjusting(json!({ "quota": quota(amount, cycle) })))
            }
            Write::Grant(Order { id, amount, is_credit }) => {
                ("limits/grant", adjusting(json!({ "id": id.to_string(), "amount": amount, "credit": is_credit })))
            }
            Write::TakeBack(order) => ("limits/take-back", adjusting(json!({ "id": order.id.to_string() }))),
            Write::Reset => ("resources/reset-limit", adjusting(json!({}))),
        };
        let response = self.post(method, body);
        if method == "keys/create" {
            self.key = Some(text(&response, "key").to_owned());
        }
    }

    fn correct(&mut self, record: &str, by: i64, id: usize) {
        self.post("usage/correct", json!({ "record": record, "by": by, "id": id.to_string(), "reason": "a test" }));
    }

    fn call(&mut self, calls: &[Call]) -> Vec<Verdict> {
        let requests = Vec::from_iter(calls.iter().map(|call| self.request(call)));
        let responses = match requests.as_slice() {
            [request] => vec![self.call_alone(request)],
            _ => Wire::ask_at_once(&self.site.node.gateway, &requests),
        };
        let verdict = |response: Response| match response.status {
            200 => Verdict::Admitted,
            429 => {
                let due_ms = response.retry_after.map(|wait| self.now_ms() + wait * 1_000);
                Verdict::Rejected(due_ms.map(|due_ms| due_ms - SLACK_MS..=due_ms + SLACK_MS))
            }
            _ => Verdict::Undecided,
        };
        responses.into_iter().map(verdict).collect()
    }

    fn jump_to(&mut self, wall_ms: u64) {
        self.site.skip_days(wall_ms / DAY_MS - self.now_ms() / DAY_MS);
        self.touch();
    }

    fn settle(&mut self, check: &dyn Fn(&Figures) -> Judged) -> Result<Figures, String> {
        self.touch();
        let mut result = Err(String::new());
        wait_until(|| {
            let figures = self.figures();
            result = check(&figures).map(|()| figures);
            result.is_ok()
        });
        result
    }

    fn restart(&mut self) {
        self.site.restart();
    }

    fn back_up(&mut self) {
        self.site.back_up();
        self.saved_key.clone_from(&self.key);
    }

    fn restore(&mut self) {
        self.site.node.program = programs::quorate().to_owned();
        self.site.restore();
        self.key = self.saved_key.take();
    }

    fn finalize(&mut self) {
        self.is_finalized = true;
        if std::mem::replace(&mut self.site.node.program, programs::quorate().to_owned()) != programs::quorate() {
            self.site.restart();
        }
        eventually("the upgrade is finalized", || {
            let (_, response) = self.site.call(FIRST_ADMIN, "cluster/finalize-upgrade", &json!({}));
            if response["feature_level"].as_u64() > Some(u64::from(machine::FEATURE_LEVEL_MIN)) {
                Ok(())
            } else {
                Err(response)
            }
        });
    }
}

fn quota(amount: u64, cycle: Cycle) -> String {
    format!("{amount}/{cycle:?}").to_lowercase()
}

fn sum(page: &Value, rows: &str, field: &str) -> u64 {
    list(page, rows).iter().map(|row| number(row, field)).sum()
}

fn record(record: &Value) -> Record {
    let [used, credit_used, overage, estimated, credit_estimated] =
        ["used", "credit_used", "overage", "estimated", "credit_estimated"].map(|it| record[it].as_i64().unwrap());
    let (is_pro, amount, granted) = (record["plan"] == "pro", number(record, "amount"), number(record, "granted"));
    Record {
        period: record["corrects"].as_str().unwrap_or(text(record, "id")).to_owned(),
        until_ms: number(record, "until_ms"),
        bill: Bill { is_pro, amount, granted, used, credit_used, overage, estimated, credit_estimated },
    }
}
