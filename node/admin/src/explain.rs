//! Explains what the gateway would do with a request. The crate `access` decides, and `live_explain.rs` adds what only
//! the running cluster knows.

use super::{
    Admin, CallingOperator, cluster::now, health::HealthSource, resource_files::URL_BYTES_MAX, teams::outside,
};
use access::{
    ClientCertificate, Presented,
    credential::{Credential, Malformed, hash_of_text},
    explain::{
        AppliedLimit, Explanation, ExplanationBasis, HypotheticalRequest, explain_with, is_for_team, listener_of,
        registry_of_team,
    },
};
use machine::{Name, Registry, key::KeyId, outcome::ObjectKind};
use pki::problem::Problem;
use proto::admin::{ExplainReply, ExplainRequest, LimitUse};
use resources::{compile::Compiled, document::ListenerDocument};
use rustls_pki_types::CertificateDer;
use std::sync::Arc;
use units::credentials::redacted;

impl Admin {
    pub(super) async fn explain_request(
        &self,
        caller: &CallingOperator,
        request: ExplainRequest,
    ) -> Result<ExplainReply, Problem> {
        if request.url.len() + request.tool.len() + request.listener.len() > URL_BYTES_MAX || request.method.is_empty()
        {
            return Err(Problem::invalid("explain needs a method and a URL of bounded length"));
        }
        let view = self.read().await?;
        let now = now(&view, self.raft());
        let key_id = match request.key_id.as_str() {
            "" => None,
            text => {
                Some(text.parse().map_err(|error: machine::key::InvalidKeyId| Problem::invalid(error.to_string()))?)
            }
        };
        let client = match request.client.as_str() {
            "" => None,
            text => Some(text.parse().map_err(|_| Problem::invalid(format!("{text:?} is not an IP address")))?),
        };
        let (sealing, latest) = (self.registrar.sealing().clone(), Arc::clone(&self.latest));
        let team = caller.team.clone();
        let node = Arc::clone(&self.health);
        let explain = move |_: &_| {
            // A route with `all` may need two tokens, which are separated by white space.
            let texts = [request.key.as_str()].into_iter().chain(request.token.split_whitespace().take(2));
            let texts = texts.filter(|text| !text.is_empty()).map(Presented::Text);
            let credentials: Vec<Presented<'_>> = key_id.map(Presented::Id).into_iter().chain(texts).collect();
            let credential = Presented::Several(&credentials);
            let (method, url) = (&request.method, &request.url);
            let tool = Some(request.tool.as_str()).filter(|tool| !tool.is_empty());
            let listener = Some(request.listener.as_str()).filter(|listener| !listener.is_empty());
            let explain = |mut compiled: Compiled, registry: &Registry, team: Option<&Name>| {
                compiled.load_shared_secrets(&|reference| match reference {
                    resources::document::SecretReference::Sealed(name) => {
                        sealing.value(&view.registry, name).map_err(|error| error.to_string())
                    }
                    _ => Err("only the gateway reads it".to_owned()),
                });
                let arrival =
                    listener_of(&compiled, listener, url).map_err(|error| Problem::invalid(redacted(&error)))?;
                let certificate = match request.certificate.as_str() {
                    "" => None,
                    pem => Some(Arc::new(shown_certificate(&*node, arrival, pem).map_err(Problem::invalid)?)),
                };
                let imagined =
                    HypotheticalRequest { credential, certificate: certificate.as_ref(), method, url, client };
                let explained =
                    explain_with(&compiled, registry, now, &imagined, &request.headers, (team, tool, listener));
                if certificate.is_none() && needs_certificate(&*node, arrival.map(|(_, document)| document), url) {
                    return Ok(explained.without_handshake(arrival.map(|(name, _)| name)));
                }
                Ok::<_, Problem>(explained)
            };
            let real = explain(latest.compiled(&view.registry), &view.registry, None);
            let Some(team) = &team else {
                return match key_id.filter(|id| view.registry.keys.get(id).is_none()) {
                    Some(id) => Err(Problem::not_found(ObjectKind::Key, &id.to_string())),
                    None => real,
                };
            };
            let seen = registry_of_team(&view.registry, team);
            if !has_keys(&seen, key_id, &request.key) {
                return Err(outside(format!("the key is not among those of the team {team}")));
            }
            let own = explain(Compiled::new(&seen, &Compiled::default()), &seen, Some(team))?;
            // An error of the real explanation may name a listener that the team does not see.
            let real = real.unwrap_or_default();
            if is_for_team(&view.registry, team, url, &own, &real) { Ok(own) } else { Err(outside(foreign_url(team))) }
        };
        let explained = self.jobs.run(caller, explain).await??;
        if explained.basis == ExplanationBasis::NoRequest {
            return Err(Problem::invalid(redacted(&explained.reason)));
        }
        Ok(self.with_live_state(explained).await)
    }
}

/// The identity that the handshake on a listener gives a client with this chain. Its CA is part of that, so the chain is
/// verified if the listener or this node has CAs for clients.
fn shown_certificate(
    node: &dyn HealthSource,
    listener: Option<(&Name, &ListenerDocument)>,
    pem: &str,
) -> Result<ClientCertificate, String> {
    if let Some((name, _)) = listener.filter(|(_, document)| !document.tls) {
        return Err(format!("the listener {name} has no TLS, so no client presents a certificate: leave it out"));
    }
    let unreadable = |error: &str| format!("the certificate cannot be read: {error}");
    let chain: Vec<CertificateDer<'_>> =
        pem_blocks::all(pem.as_bytes()).map_err(|_| unreadable("its PEM is damaged"))?;
    let own = chain.first().ok_or_else(|| unreadable("it is not PEM"))?;
    let unverified = ClientCertificate::read(own).map_err(|error| unreadable(&error))?;
    let own_ca = listener.and_then(|(_, document)| document.client_ca.as_deref());
    node.identify_client(own_ca, &chain).unwrap_or(Ok(unverified)).map_err(|error| {
        format!("the certificate fails the TLS handshake ({error}): give a valid one, followed by its intermediate CAs")
    })
}

/// Whether the handshake fails for a client without a certificate. Without a listener, it uses the node's own ports.
fn needs_certificate(node: &dyn HealthSource, listener: Option<&ListenerDocument>, url: &str) -> bool {
    let has_tls = listener.map_or_else(|| node.serves_with_tls(url), |listener| listener.tls);
    let own_ca = listener.and_then(|listener| listener.client_ca.as_deref());
    own_ca.is_some() || (has_tls && matches!(node.identify_client(None, &[]), Some(Err(_))))
}

/// The error for a URL that a team may not ask about. It is the same whether or not another route serves the URL.
pub(super) fn foreign_url(team: &Name) -> String {
    format!("the URL is outside the routes of the team {team}: give a whole URL, with one of the team's hosts")
}

/// Whether the registry has the keys that were given by id and as text. A mistyped key is explained as such.
fn has_keys(registry: &Registry, id: Option<KeyId>, text: &str) -> bool {
    let has_text = match Credential::parse(text) {
        Ok(credential) => registry.keys.get(&credential.id()).is_some(),
        Err(Malformed::Foreign) => text.is_empty() || registry.key_of_hash(&hash_of_text(text)).is_some(),
        Err(Malformed::Mistyped) => true,
    };
    has_text && id.is_none_or(|id| registry.keys.get(&id).is_some())
}

pub(super) fn explain_reply(explained: Explanation) -> ExplainReply {
    ExplainReply {
        credential_headers: explained.credential_headers.into_iter().collect(),
        allowed: explained.allowed,
        stage: explained.stage.to_owned(),
        reason: redacted(&explained.reason),
        route: explained.route.map(|name| name.to_string()).unwrap_or_default(),
        consumer: explained.consumer.map(|name| name.to_string()).unwrap_or_default(),
        subject: explained.subject.unwrap_or_default(),
        policies: explained.policies,
        limits: explained.limits.into_iter().map(limit_use).collect(),
        upstream: explained.upstream.map(|name| name.to_string()).unwrap_or_default(),
        opt_outs: explained.opt_outs,
        skipped_routes: explained.skipped_routes,
        passing: String::new(),
        rejecting_limit: String::new(),
    }
}

fn limit_use(counted: AppliedLimit) -> LimitUse {
    let AppliedLimit { limit, subject, per, rule, cost, mode, scope, source, plan, .. } = counted;
    LimitUse {
        source: super::limits::source_text(source),
        plan: plan.map(String::from).unwrap_or_default(),
        limit: limit.to_string(),
        subject,
        per,
        rule,
        cost,
        mode: mode.to_owned(),
        scope: scope.to_owned(),
        remaining: None,
    }
}
