//! The admin calls and the requests that steps stand for.

use super::Run;
use crate::{
    files,
    model::Model,
    site::{DAY_MS, HOUR_MS},
    step::{Action, Bucket, COSTS, Claims, Id, Name, Number, Rights, Step, is_in_office},
};
use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, engine::general_purpose::STANDARD};
use tests::json::{Value, json};

/// Longer than a history takes, and shorter than the step to the next day.
const BRIEF_MS: u64 = 12 * HOUR_MS;
/// More than a history has resources.
const DELETIONS: u64 = 100;

impl Run {
    /// The method and the body of a step, if it is one admin call and its subject was created.
    pub(super) fn call_of(&mut self, step: &Step) -> Option<(&'static str, Value)> {
        let lasts = |is_brief: bool| if is_brief { BRIEF_MS } else { 0 };
        let key_id = |key| self.responses.get(&key).map(|it| it.get("id").unwrap_or(&it["ids"][0]).clone());
        Some(match step.action {
            Action::Apply(ref file) | Action::Prune(ref file) => {
                let mut body = applying(&files::file(&file.resources));
                (body["owner"], body["take_over"]) = (or_empty(file.owner), file.takes_over.into());
                body["prune"] = matches!(step.action, Action::Prune(_)).into();
                ("resources/apply", body)
            }
            Action::Delete(Id::Limit(name)) => {
                let routes = COSTS.map(|cost| json!({ "kind": "route", "name": files::paid_route(name, cost) }));
                let mut body = applying(&files::file(&[]));
                body["delete"] = routes.into_iter().chain([json!({ "kind": "limit", "name": name })]).collect();
                ("resources/apply", body)
            }
            Action::Delete(id) => {
                let (kind, name) = id.kind_and_name();
                ("resources/delete", json!({ "kind": kind, "name": name }))
            }
            Action::Rollback(undone) => {
                ("history/rollback", json!({ "revision": self.revision(undone)?, "deletions_agreed": DELETIONS }))
            }
            Action::SignUp(name, new) => {
                let attributes = files::attributes(&new);
                ("consumers/create", json!({ "name": name, "roles": new.role.as_slice(), "attributes": attributes }))
            }
            Action::Update(name, new) => {
                let (set, old) = (files::attributes(&new), self.model.consumer(name).unwrap_or_default());
                let unset: Vec<_> = ["plan", "org"].into_iter().filter(|name| set.get(name).is_none()).collect();
                let mut body = json!({ "name": name, "set": set, "unset": unset });
                if old.role != new.role {
                    (body["add_roles"], body["remove_roles"]) =
                        (json!(new.role.as_slice()), json!(old.role.as_slice()));
                }
                ("consumers/update", body)
            }
            Action::Disable(name) => ("resources/set-consumer-enabled", json!({ "name": name, "enabled": false })),
            Action::Enable(name) => ("resources/set-consumer-enabled", json!({ "name": name, "enabled": true })),
            Action::Leave(name) => ("consumers/delete", json!({ "name": name })),
            Action::Erase(name) => ("consumers/erase", json!({ "name": name })),
            Action::CreateKey { consumer, is_scoped, is_brief } => {
                let scopes = Vec::from_iter(is_scoped.then_some("write"));
                ("keys/create", json!({ "consumer": consumer, "scopes": scopes, "ttl_ms": lasts(is_brief) }))
            }
            Action::ImportKey { consumer, text } => {
                let key = format!("a-key-of-an-earlier-gateway-{text}");
                let hash: Vec<_> =
                    digest(&SHA256, key.as_bytes()).as_ref().iter().map(|it| format!("{it:02x}")).collect();
                self.secrets.insert(step.number, key);
                ("keys/import", json!({ "keys": [{ "consumer": consumer, "sha256": hash.concat() }] }))
            }
            Action::RotateKey { key, overlaps } => {
                ("keys/rotate", json!({ "id": key_id(key)?, "overlap_ms": lasts(overlaps) }))
            }
            Action::FinishRotation(key) => ("keys/finish-rotation", json!({ "id": key_id(key)? })),
            Action::RevokeKey(key) => ("keys/revoke", json!({ "id": key_id(key)? })),
            Action::RevokeToken(token) => {
                let issuer = self.model.claims(token)?.issuer;
                ("revocations/revoke-tokens", json!({ "issuer": issuer, "id": token.to_string() }))
            }
            Action::RevokeTokens { issuer, subject } => {
                let (subject, before_ms) = (or_empty(subject), self.issued_at(step.number) * 1000);
                let body = json!({ "issuer": issuer, "subject": subject, "issued_before_ms": before_ms });
                ("revocations/revoke-tokens", body)
            }
            Action::SetSecret(name) => {
                ("secrets/set", json!({ "name": name, "value": STANDARD.encode(shared_secret(step.number)) }))
            }
            Action::DeleteSecret(name) => ("secrets/delete", json!({ "name": name })),
            Action::Suspend { consumer, is_brief } => {
                let mut body = consumer.map_or(json!({ "ip": files::OFFICE }), |name| json!({ "consumer": name }));
                body["lasts_ms"] = if is_brief { BRIEF_MS } else { 31 * DAY_MS }.into();
                body["reason"] = "a test".into();
                ("suspensions/add", body)
            }
            Action::Lift(consumer) => {
                let added = &self.responses[&self.model.suspensions.get(&consumer)?.number];
                ("suspensions/lift", json!({ "id": added["suspension"]["id"] }))
            }
            Action::CreateOperator(name, rights) => ("operators/create", self.signing(step, operator(name, rights))),
            Action::UpdateOperator(name, rights) => {
                let mut body = operator(name, rights);
                body["no_team"] = (rights.team.is_none() && rights.gives.is_none()).into();
                ("operators/update", body)
            }
            Action::ReissueOperator { name, revokes_earlier } => {
                ("operators/reissue", self.signing(step, json!({ "name": name, "revoke_earlier": revokes_earlier })))
            }
            Action::RenewOperator => ("operators/renew", self.signing(step, json!({}))),
            Action::RevokeOperator(name) => ("operators/revoke", json!({ "name": name })),
            Action::Override { bucket, amount, is_brief } => {
                let set = |amount| json!({ "quota": format!("{amount}/day"), "lasts_ms": lasts(is_brief) });
                ("limits/override", adjusting(bucket, amount.map_or(json!({ "remove": true }), set)))
            }
            Action::Grant { bucket, order, amount } => {
                ("limits/grant", adjusting(bucket, json!({ "id": order, "amount": amount })))
            }
            Action::TakeBack { bucket, order } => ("limits/take-back", adjusting(bucket, json!({ "id": order }))),
            Action::Reset(bucket) => ("resources/reset-limit", adjusting(bucket, json!({}))),
            _ => return None,
        })
    }

    /// Adds a signing request for a new key to a call.
    fn signing(&mut self, step: &Step, mut body: Value) -> Value {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let request = rcgen::CertificateParams::default().serialize_request(&key).unwrap();
        body["certificate_request_pem"] = request.pem().unwrap().into();
        self.secrets.insert(step.number, key.serialize_pem());
        body
    }

    /// The identity provider's clock advances by a second with each number.
    fn issued_at(&self, step: Number) -> u64 {
        (self.started_ms - HOUR_MS) / 1000 + u64::from(step)
    }

    pub(super) fn token(&self, number: Number, claims: Claims) -> String {
        let (Claims { issuer, subject, consumer, role, unit }, issued) = (claims, self.issued_at(number));
        let claims = json!({
            "iss": format!("id-{issuer}"), "aud": "api", "sub": subject, "azp": consumer, "roles": role.as_slice(),
            (format!("in_{unit}")): true, "jti": number.to_string(), "iat": issued, "exp": issued + 60 * DAY_MS / 1000,
        });
        tests::token::hs256(&shared_secret(self.model.secrets[&issuer].0), claims)
    }

    pub(super) fn request(&self, credential: Option<Number>, host: &str, route: &str) -> String {
        let header = credential.map(|number| &self.secrets[&number]).map_or(String::new(), |secret| {
            format!("{} {secret}\r\n", if is_token(secret) { "authorization: Bearer" } else { "x-api-key:" })
        });
        format!("GET /{route} HTTP/1.1\r\nhost: {host}\r\nx-forwarded-for: {}\r\n{header}\r\n", address(credential))
    }

    pub(super) fn exchanging(&self, credential: Number) -> String {
        let (secret, oauth) = (&self.secrets[&credential], "urn:ietf:params:oauth");
        let kind = if is_token(secret) { &format!("{oauth}:token-type:jwt") } else { "urn:quorate:token-type:api-key" };
        let form =
            format!("grant_type={oauth}:grant-type:token-exchange&subject_token={secret}&subject_token_type={kind}");
        let (host, address, length) = (files::host(None), address(Some(credential)), form.len());
        format!(
            "POST /exchange HTTP/1.1\r\nhost: {host}\r\nx-forwarded-for: {address}\r\n\
             content-type: application/x-www-form-urlencoded\r\ncontent-length: {length}\r\n\r\n{form}"
        )
    }

    pub(super) fn explaining(&self, credential: Option<Number>, route: Name) -> Value {
        let url = format!("http://{}/{route}", host_of(&self.model, route));
        let mut body = json!({ "method": "GET", "url": url, "client": address(credential) });
        if let Some(secret) = credential.map(|number| self.secrets[&number].as_str()) {
            body[if is_token(secret) { "token" } else { "key" }] = secret.into();
        }
        body
    }
}

pub fn applying(text: &str) -> Value {
    json!({ "files": [{ "name": "file.yaml", "text": text }], "deletions_agreed": DELETIONS })
}

/// Clients follow a route to its host.
pub(super) fn host_of(model: &Model, route: Name) -> String {
    files::host(model.route(Id::Route(route)).and_then(|route| route.site))
}

fn adjusting(bucket: Bucket, mut body: Value) -> Value {
    (body["name"], body["subject"]) = (json!(bucket.0), json!([files::subject(bucket)]));
    body
}

fn operator(name: Name, Rights { role, team, gives }: Rights) -> Value {
    json!({ "name": name, "role": role, "team": or_empty(team), "allowed_roles": gives.as_slice() })
}

fn or_empty(name: Option<impl ToString>) -> Value {
    name.map_or(String::new(), |name| name.to_string()).into()
}

fn shared_secret(step: Number) -> String {
    format!("a-shared-secret-of-more-than-32-bytes-{step}")
}

fn is_token(secret: &str) -> bool {
    secret.starts_with("eyJ")
}

fn address(credential: Option<Number>) -> &'static str {
    if is_in_office(credential) { "198.51.100.7" } else { "203.0.113.9" }
}
