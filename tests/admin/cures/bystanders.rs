//! Requests that a remedy is not about. They are sent before and after each one, and whatever they gain must be named.

use super::{CureBench, PASSWORD_OF_ANN, token};
use std::{collections::BTreeSet, thread};
use tests::{
    Client,
    client::{Call, call, get},
};

const ANY_CALLER: &str = "every caller that has such a credential";
const OF_TEAM: &str = "every key, certificate and token of that team";
const OF_ISSUER: &str = "all tokens of the issuer";

pub(super) struct Bystander {
    client: Client,
    call: Call,
    /// A remedy that lets this request in must have one of these texts.
    named_by: Vec<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BystanderGain {
    Routed,
    Served,
    CredentialForwarded,
    ReadableByPage,
}

/// What a request got. `None` if that says nothing about access, such as a timeout or a used-up limit.
type BystanderGains = Option<BTreeSet<BystanderGain>>;

impl CureBench {
    pub(super) fn add_bystanders(&mut self) {
        let ctl = self.cluster.ctl();
        self.with(&[]).apply();
        let create = "-o json keys create --consumer it --basic-user ann --password-stdin";
        ctl.run_with_input(create.split(' '), "a long password of ann").done();
        ctl.apply("consumers: { bystander: {} }");
        let (key, valid) = (ctl.key("bystander"), token("app", "api", [0, 7200]));
        let bearer = |issuer, audience, life| get("/a").bearer(&token(issuer, audience, life));
        let keyed = |method, path| call(method, path).key(&key);
        let cookie = |origin| call("POST", "/a").header("cookie", &format!("t={valid}")).header("origin", origin);
        let plain = [
            (get("/a"), vec![]),
            (get("/a").key("no key of this cluster"), vec![]),
            (get("/a").header("authorization", "Basic bm86b25l"), vec![]),
            (keyed("GET", "/a"), vec![]),
            (keyed("DELETE", "/a"), vec![]),
            (keyed("GET", "/other"), vec![]),
            (keyed("GET", "/a%2fb"), vec!["encoded-slash"]),
            (keyed("GET", "/a;b"), vec!["semicolon"]),
            (keyed("GET", "/a//b"), vec!["empty-segment"]),
            (keyed("GET", "/other?name=select"), vec!["check nothing on the route"]),
            (keyed("POST", "/a").header("x-http-method-override", "DELETE"), vec!["Every POST"]),
            (keyed("GET", "/a").header("origin", "https://app.test"), vec!["Pages of that origin"]),
            (keyed("GET", "/a").header("origin", "https://other.test"), vec![]),
            (get("/a").key(&ctl.key("guest")), vec![OF_TEAM]),
            (get("/a").header("authorization", PASSWORD_OF_ANN), vec![ANY_CALLER]),
            (get("/a").bearer(&valid), vec![OF_ISSUER]),
            (get(&format!("/a?t={valid}")), vec![ANY_CALLER]),
            (get("/a").bearer("opaque-too"), vec![OF_ISSUER]),
            (bearer("guests", "api", [0, 7200]), vec![OF_TEAM]),
            (bearer("app", "other", [0, 7200]), vec![]),
            (bearer("app", "api", [0, 900 * 86_400]), vec![OF_ISSUER]),
            (bearer("unknown", "api", [0, 7200]), vec![]),
            (cookie("https://app.test"), vec!["Pages of that origin"]),
            (cookie("https://other.test"), vec![]),
        ];
        let client = self.cluster.node(1).client();
        self.bystanders.extend(plain.map(|(call, named_by)| Bystander { client: client.clone(), call, named_by }));
        for (name, named_by) in [("own", vec![ANY_CALLER, "That certificate"]), ("guest", vec![OF_TEAM])] {
            let client = Client::new(&self.secure).tls_with_certificate(&self.file("server"), &self.file(name));
            self.bystanders.push(Bystander { client, call: get("/a"), named_by });
        }
    }

    /// Sends all at once, because some trials have a slow upstream.
    pub(super) fn gains(&self) -> Vec<BystanderGains> {
        let round = self.upstream.seen().len();
        let mark = |index: usize| format!("{round}-{index}");
        let answers = thread::scope(|scope| {
            let sent = Vec::from_iter(self.bystanders.iter().enumerate().map(|(index, one)| {
                let call = one.call.clone().host("localhost").header("x-bystander", &mark(index));
                scope.spawn(move || one.client.try_send(call).ok())
            }));
            Vec::from_iter(sent.into_iter().map(|thread| thread.join().unwrap()))
        });
        let seen = self.upstream.seen().split_off(round);
        let gains = answers.into_iter().enumerate().map(|(index, answer)| {
            let answer = answer.filter(|answer| matches!(answer.status, 200 | 400 | 401 | 403..=405))?;
            let mut arrived =
                seen.iter().filter(|it| it.headers.get("x-bystander").is_some_and(|it| *it == mark(index)));
            let is_forwarded = arrived
                .any(|it| ["x-api-key", "authorization", "cookie"].iter().any(|name| it.headers.contains_key(*name)));
            let gains = [
                (BystanderGain::Routed, !matches!(answer.status, 404 | 405)),
                (BystanderGain::Served, answer.status == 200),
                (BystanderGain::CredentialForwarded, is_forwarded),
                (BystanderGain::ReadableByPage, answer.header("access-control-allow-origin").is_some()),
            ];
            Some(gains.into_iter().filter(|(_, has)| *has).map(|(gain, _)| gain).collect())
        });
        gains.collect()
    }

    pub(super) fn note_unnamed_gains(&mut self, remedy: &str, before: &[BystanderGains]) {
        let says = |text: &str| remedy.contains(text);
        let mut unnamed = Vec::new();
        for ((one, before), after) in self.bystanders.iter().zip(before).zip(self.gains()) {
            let (Some(before), Some(after)) = (before, after) else { continue };
            let is_let_in = one.named_by.iter().any(|text| says(text))
                || (!before.contains(&BystanderGain::Routed) && says("all its callers"));
            let is_named = |gain: &&BystanderGain| match gain {
                // The request still has to pass the route's guards.
                BystanderGain::Routed => true,
                BystanderGain::Served | BystanderGain::ReadableByPage => is_let_in,
                BystanderGain::CredentialForwarded => {
                    says("the keys and passwords of all callers")
                        || (is_let_in && !before.contains(&BystanderGain::Served))
                }
            };
            unnamed.extend(after.difference(before).filter(|gain| !is_named(gain)).map(|gain| (*gain, &one.call)));
        }
        self.unnamed.extend(unnamed.iter().map(|gain| format!("{remedy}: {gain:?}")));
    }
}
