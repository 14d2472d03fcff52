//! Imports ACME settings as `certificates`. Applying the file orders them, so the operator must have accepted the CA's
//! terms of service: in the old configuration, or with a flag.

use crate::{
    draft::{Draft, Section},
    remark::RemarkKind,
};
use serde_json::{Map, Value, json};

/// The source gateway's ACME settings.
#[derive(Clone, Debug, Default)]
pub struct AcmeDraft {
    pub domains: Vec<String>,
    pub contact: Option<String>,
    /// `None` means Let's Encrypt.
    pub directory: Option<String>,
    pub terms_agreed: bool,
    /// The listeners that present the certificates. Empty means the node's HTTPS port.
    pub listeners: Vec<String>,
}

impl AcmeDraft {
    /// Adds one certificate for each domain, so that a domain that fails validation does not block the others.
    pub fn apply(self, draft: &mut Draft, line: u32) {
        let say = |draft: &mut Draft, kind, message: &str| draft.remark_once(draft.remark(kind, line, message));
        if !self.terms_agreed && !draft.choices.acme_terms_agreed {
            let message = "ACME settings are not imported, so no certificate is ordered: read the CA's terms of \
                           service, and import again with --acme-terms-agreed";
            return say(draft, RemarkKind::Missing, message);
        }
        if self.domains.is_empty() || self.domains.iter().any(|domain| domain.contains('*')) {
            let message = "ACME certificates for wildcards or unlisted hosts are not imported: list the hosts under \
                           `certificates`, or upload a certificate (docs/certificates.md)";
            say(draft, RemarkKind::Missing, message);
        }
        for domain in self.domains.iter().filter(|domain| !domain.contains('*')) {
            if self.directory.is_none() && is_local(domain) {
                let message = format!(
                    "no certificate is ordered for {domain}, because a public CA issues none for a local name: upload one \
                     (docs/certificates.md)"
                );
                say(draft, RemarkKind::Missing, &message);
                continue;
            }
            let mut acme = Map::new();
            acme.insert("domains".to_owned(), json!([domain]));
            acme.insert("terms_agreed".to_owned(), json!(true));
            for (key, value) in [("contact", &self.contact), ("directory", &self.directory)] {
                if let Some(value) = value {
                    draft.budget.spend(1, value.len());
                    acme.insert(key.to_owned(), json!(value));
                }
            }
            if draft.budget.is_spent() {
                return;
            }
            let fields = [("acme", Value::Object(acme))].into_iter();
            let listeners = (!self.listeners.is_empty()).then(|| ("listeners", json!(self.listeners)));
            draft.shared(Section::Certificates, domain, fields.chain(listeners).collect(), Vec::new());
            let message = "applying this file orders ACME certificates, from Let's Encrypt unless `directory` is set: \
                           their hosts must reach the gateway on port 80 (docs/certificates.md)";
            say(draft, RemarkKind::Changed, message);
        }
    }
}

/// Whether a name exists only on one machine or in a private network.
fn is_local(domain: &str) -> bool {
    let domain = domain.trim_end_matches('.').to_ascii_lowercase();
    domain.rsplit_once('.').is_none_or(|(_, last)| matches!(last, "localhost" | "local" | "internal" | "arpa"))
}
