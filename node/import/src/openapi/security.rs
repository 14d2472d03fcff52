//! Derives a route's access rules from an operation's `security`, and from the operator's choices.

use super::resolved;
use crate::{
    DefaultAuth,
    draft::{Draft, Guard, Reach},
    lookup::Lookup,
    remark::RemarkKind,
};
use std::{cell::RefCell, collections::BTreeSet};

/// The entry of `key_headers` for keys that are sent like tokens.
const BEARER_HEADER: &str = "Authorization: Bearer";

/// The methods whose credentials belong to a consumer and not to a scheme, with the names of those credentials.
const STORED: [(&str, &str); 2] = [("api_key", "API keys"), ("basic", "passwords")];

/// What the security requirements of one document mean.
pub struct SecurityRules<'a> {
    root: Lookup<'a>,
    /// The method that accepts the tokens of `--issuer`.
    token: Option<String>,
    bearer_keys: bool,
    default_auth: Option<DefaultAuth>,
    /// The names of the schemes that some operation accepts, with their method.
    accepted: RefCell<BTreeSet<(&'static str, BTreeSet<String>)>>,
}

/// One way to authenticate.
struct AcceptedCredential {
    scheme: String,
    method: String,
    key_header: Option<String>,
    note: Option<String>,
    scopes: Vec<String>,
}

impl AcceptedCredential {
    fn is_in_authorization(&self) -> bool {
        let is_named = |name: &String| name.to_ascii_lowercase().starts_with("authorization");
        self.kind() != "api_key" || (self.method == "api_key" && self.key_header.as_ref().is_none_or(is_named))
    }

    /// The method without the place of its credential.
    fn kind(&self) -> &str {
        self.method.split(' ').next().unwrap_or_default()
    }
}

/// A requirement that cannot be imported. A closed route keeps its method, for the operator who opens it.
struct UnmetRequirement {
    method: Option<String>,
    reason: String,
}

impl<'a> SecurityRules<'a> {
    /// Adds the operator's issuer to the draft.
    pub fn new(draft: &mut Draft, root: Lookup<'a>) -> Self {
        let choices = draft.choices.clone();
        let token = choices.issuer.map(|issuer| draft.token_method(&issuer, &choices.audience, None));
        Self {
            root,
            token,
            bearer_keys: choices.bearer_keys,
            default_auth: choices.default_auth,
            accepted: RefCell::default(),
        }
    }

    /// Reports schemes that protect different operations in the document, but now accept the same credentials.
    pub fn report_merged(&self, draft: &mut Draft) {
        let accepted = self.accepted.borrow();
        for (method, what) in STORED {
            let lists = || accepted.iter().filter(|(own, _)| *own == method).map(|(_, schemes)| schemes);
            if lists().count() > 1 {
                let names = Vec::from_iter(lists().flatten().map(String::as_str).collect::<BTreeSet<_>>()).join(", ");
                let message = format!(
                    "several security schemes now accept the same {what}: to separate them, give consumers a role for \
                     each scheme, remove `policies: \"off\"` from its routes, and permit only that role in a policy \
                     (docs/policies.md). The schemes are {names}"
                );
                draft.report(draft.remark(RemarkKind::Exposed, 0, message), Reach::Method(method));
            }
        }
    }

    /// The access rules for a list of requirements, with remarks. Any one requirement admits a caller, so omitting one
    /// only rejects more. The route is closed if none is left.
    pub fn guard(&self, security: Lookup<'_>) -> (Guard, Vec<(RemarkKind, String)>) {
        let mut guard = Guard::default();
        let closed = |message: &str| {
            (Guard { is_closed: true, ..Guard::default() }, vec![(RemarkKind::Closed, message.to_owned())])
        };
        if !security.is_set() {
            return match self.default_auth {
                Some(DefaultAuth::None) => (guard, Vec::new()),
                Some(DefaultAuth::ApiKey) => (Guard { methods: vec!["api_key".to_owned()], ..guard }, Vec::new()),
                None => closed(
                    "the operation has no `security`: set `authenticate`, or import again with \
                                --default-auth",
                ),
            };
        }
        let alternatives = security.maps();
        if !security.is_there() || security.is_map() || alternatives.len() < security.items().len() {
            return closed("`security` is not a list of requirements: set `authenticate` on the route");
        }
        if alternatives.is_empty() || alternatives.iter().any(|alternative| alternative.all_entries().next().is_none())
        {
            return (guard, Vec::new());
        }
        let mut results: Vec<_> = alternatives.into_iter().map(|alternative| self.requirement(alternative)).collect();
        // A route takes either single credentials or one pair.
        let first_pair = results.iter().position(|one| one.as_ref().is_ok_and(|all| all.len() > 1));
        let has_single = results.iter().any(|one| one.as_ref().is_ok_and(|all| all.len() == 1));
        for (at, result) in results.iter_mut().enumerate() {
            if result.as_ref().is_ok_and(|all| all.len() > 1) && (has_single || Some(at) != first_pair) {
                let reason =
                    "a pair of credentials is not imported beside other requirements: add it to `authenticate`";
                *result = Err(UnmetRequirement { method: None, reason: reason.to_owned() });
            }
        }
        for (method, _) in STORED {
            let own = results.iter().flatten().flatten().filter(|one| one.kind() == method);
            let schemes: BTreeSet<String> = own.map(|one| one.scheme.clone()).collect();
            self.accepted.borrow_mut().extend((!schemes.is_empty()).then_some((method, schemes)));
        }
        guard.is_closed = results.iter().all(Result::is_err);
        guard.needs_all = first_pair.is_some() && !has_single;
        let add = |list: &mut Vec<String>, new: Option<String>| {
            let new = new.filter(|new| self.root.spend(list.len(), 1) && !list.contains(new));
            list.extend(new);
        };
        // The scopes with which each alternative accepts a token.
        let (mut said, mut scopes) = (Vec::new(), Vec::new());
        for result in results {
            match result {
                Ok(credentials) => {
                    for credential in credentials {
                        scopes.extend(credential.method.starts_with("token").then_some(credential.scopes));
                        add(&mut guard.methods, Some(credential.method));
                        add(&mut guard.key_headers, credential.key_header);
                        said.extend(credential.note.map(|note| (RemarkKind::Changed, note)));
                    }
                }
                Err(UnmetRequirement { method, reason }) if guard.is_closed => {
                    add(&mut guard.methods, method);
                    said.push((RemarkKind::Closed, reason));
                }
                Err(unmet) => said.push((RemarkKind::Missing, unmet.reason)),
            }
        }
        if !scopes.is_empty() && scopes.iter().all(|list| !list.is_empty()) {
            let of_keys = if guard.methods.len() > 1 && !guard.needs_all { "context.key_id != \"\" || " } else { "" };
            guard.requirements.push(format!("{of_keys}{}", Guard::scope_condition(&scopes)));
        }
        (guard, said)
    }

    /// The credentials that a caller needs together: one or two.
    fn requirement(&self, requirement: Lookup<'_>) -> Result<Vec<AcceptedCredential>, UnmetRequirement> {
        let mut all: Vec<AcceptedCredential> = Vec::new();
        let unsupported = |method, reason: String| Err(UnmetRequirement { method, reason });
        for (name, scopes) in requirement.all_entries() {
            let mut new = self.credential(name)?;
            new.scopes = scopes.texts();
            let is_read = !scopes.is_map() && new.scopes.len() == scopes.items().len();
            if !is_read || !(new.scopes.is_empty() || new.method.starts_with("token")) {
                let reason = format!(
                    "{name}: only a token's scopes are imported, so this credential is rejected: check its roles in a policy"
                );
                return unsupported(Some(new.method), reason);
            }
            if let Some(same) = all.iter_mut().find(|one| one.method == new.method && one.key_header == new.key_header)
            {
                same.scopes.extend(new.scopes);
                same.note = Some(format!("{name} shares its header with another scheme, so one credential meets both"));
            } else if all.len() > 1
                || all
                    .iter()
                    .any(|one| one.kind() == new.kind() || (one.is_in_authorization() && new.is_in_authorization()))
            {
                let reason = format!(
                    "requiring {name} with the other credentials is not imported: `authenticate.all` takes two \
                     different methods in different headers"
                );
                return unsupported(None, reason);
            } else {
                all.push(new);
            }
        }
        Ok(all)
    }

    fn credential(&self, name: &str) -> Result<AcceptedCredential, UnmetRequirement> {
        let root = self.root;
        let schemes = [root.get("components").get("securitySchemes"), root.get("securityDefinitions")];
        let scheme = resolved(root, schemes.into_iter().find(|all| all.is_there()).unwrap_or_default().get(name));
        let text = |field: &str| scheme.get(field).text().unwrap_or_default();
        let accept = |method: &str, key_header: Option<&str>, note: Option<&str>| {
            Ok(AcceptedCredential {
                scheme: name.to_owned(),
                method: method.to_owned(),
                key_header: key_header.map(str::to_owned),
                scopes: Vec::new(),
                note: note.map(|note| format!("{name}: {note}")),
            })
        };
        let reject = |method: Option<&str>, reason: &str| {
            Err(UnmetRequirement { method: method.map(str::to_owned), reason: format!("{name}: {reason}") })
        };
        match (text("type").as_str(), text("scheme").to_ascii_lowercase().as_str()) {
            ("apiKey", _) if text("in") == "header" && !text("name").is_empty() => {
                accept("api_key", Some(&text("name")), None)
            }
            ("apiKey", _) if text("in") == "query" && !text("name").is_empty() => {
                let note = "the key is removed from the query before the upstream gets it: to send it in X-Api-Key, set `forward_key`";
                accept(&format!("api_key in query:{}", text("name")), None, Some(note))
            }
            ("apiKey", _) => {
                let note = "only API keys in the query or in a header are accepted, and none in a cookie: clients must send \
                            the key in a header";
                accept("api_key", None, Some(note))
            }
            ("http", "basic") | ("basic", _) => {
                accept("basic", None, Some("create users with `quoratectl keys create --basic-user`"))
            }
            ("http", "bearer") if self.bearer_keys => accept("api_key", Some(BEARER_HEADER), None),
            ("http", "bearer") | ("oauth2" | "openIdConnect", _) => match &self.token {
                Some(method) => accept(method, None, None),
                None => reject(
                    None,
                    "bearer credentials are rejected, because their issuer is unknown: import again with --issuer, or \
                     with --bearer-keys if they are API keys",
                ),
            },
            ("mutualTLS", _) => reject(
                Some("client_certificate"),
                "client certificates are not imported: add each certificate's identity to its consumer's \
                 `certificates`",
            ),
            _ => reject(None, "unknown or unsupported security scheme: set `authenticate` on the route"),
        }
    }
}
