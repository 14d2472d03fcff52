//! The grammar of responses that the gateway generates itself.

use super::{DocumentReader, Fields, Path};
use crate::{
    document::{FixedResponse, Redirect, RedirectTarget, TokenExchange},
    pattern::{HostPattern, PathPattern},
    tree::{Value, YamlNode},
};
use http::StatusCode;
use units::Span;

/// Route fields that only apply if there is an upstream.
const UPSTREAM_ONLY_FIELDS: [&str; 10] = [
    "mirror",
    "rewrite",
    "mask",
    "cache",
    "validate",
    "firewall",
    "response_timeout",
    "priority",
    "limit_messages",
    "translate",
];

impl DocumentReader<'_> {
    /// `respond: { status: 200, headers: {...}, body: "..." }`
    pub(super) fn fixed_answer(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<FixedResponse> {
        let fields = self.fields(node, path, &["status", "headers", "body"])?;
        let status = self.field(&fields, path, "status", |reader, node, path| {
            let number = reader.number(node, path, 200, 599)?;
            u16::try_from(number).ok().and_then(|number| StatusCode::from_u16(number).ok())
        });
        let status = status.unwrap_or(StatusCode::OK);
        let headers = self.field(&fields, path, "headers", Self::header_values).unwrap_or_default();
        let body = self.field(&fields, path, "body", |reader, node, path| {
            let body = reader.text(node, path)?;
            if !body.is_empty()
                && matches!(status, StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT | StatusCode::NOT_MODIFIED)
            {
                reader.wrong(node.position, path, format!("an answer with status {} has no body", status.as_u16()));
            }
            Some(body.to_owned())
        });
        Some(FixedResponse { status, headers, body: body.unwrap_or_default() })
    }

    /// `redirect: { to: "https://{host}/new/{rest}", status: 308 }`
    pub(super) fn redirect(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        hosts: &[HostPattern],
        paths: &[PathPattern],
    ) -> Option<Redirect> {
        let fields = self.fields(node, path, &["to", "status"])?;
        let to = self.required(&fields, node, path, "to", |reader, node, path| {
            let to = reader.parsed(node, path, RedirectTarget::new)?;
            reader.check_parameters(node, path, to.parameters(), paths);
            if to.names_host() && hosts.is_empty() {
                let message = "{host} is chosen by the client: list the route's hosts, or write a fixed host here";
                reader.wrong(node.position, path, message);
            }
            Some(to)
        });
        let status = self.field(&fields, path, "status", |reader, node, path| {
            let number = reader.integer(node, path)?;
            let status = u16::try_from(number).ok().filter(|status| matches!(status, 301 | 302 | 303 | 307 | 308));
            if status.is_none() {
                reader.wrong(node.position, path, "must be 301, 302, 303, 307 or 308");
            }
            StatusCode::from_u16(status?).ok()
        });
        Some(Redirect { to: to?, status: status.unwrap_or(Redirect::STATUS) })
    }

    /// `exchange: { issuer: gateway, lifetime: 10min }`
    pub(super) fn exchange(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<TokenExchange> {
        let fields = self.fields(node, path, &["issuer", "lifetime"])?;
        let issuer = self.required(&fields, node, path, "issuer", Self::name);
        let lifetime = self.field(&fields, path, "lifetime", |reader, node, path| {
            reader.span(node, path, Span::from_ms(1000), Span::from(tokens::SIGNED_LIFE_MAX))
        });
        Some(TokenExchange { issuer: issuer?, lifetime })
    }

    /// Rejects fields that would have no effect because the route has no upstream.
    pub(super) fn without_upstream(&mut self, fields: &Fields<'_>, path: &Path<'_>) {
        const MESSAGE: &str = "has no effect: this route has no upstream";
        for key in UPSTREAM_ONLY_FIELDS {
            if let Some(node) = fields.get(key) {
                self.wrong(node.position, &Path::Key(path, key), MESSAGE);
            }
        }
        if let Some(Value::Map(entries)) = fields.get("headers").map(|node| &node.value)
            && let Some(entry) = entries.iter().find(|entry| entry.key == "request")
        {
            self.wrong(entry.key_position, &Path::Key(&Path::Key(path, "headers"), "request"), MESSAGE);
        }
    }
}
