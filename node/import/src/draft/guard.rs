//! A route's access rules, and the policies that express them.

use crate::network;
use serde_json::{Map, Value, json};
use std::fmt::Write;

/// A route's access rules. The default admits every caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guard {
    /// Authentication methods: `api_key`, `token`, `client_certificate`. Empty for an open route.
    pub methods: Vec<String>,
    /// Whether a caller needs a credential for the first of `methods`, which identifies it, and for one of the others.
    pub needs_all: bool,
    /// The field `forward_auth`.
    pub forward_auth: Option<Value>,
    /// The headers that carry API keys.
    pub key_headers: Vec<String>,
    /// Allowed principals, such as `Role::"partner"`. Empty allows every authenticated caller.
    pub allowed: Vec<String>,
    /// Denied principals.
    pub denied: Vec<String>,
    /// If not empty, callers must come from one of these networks.
    pub allowed_networks: Vec<String>,
    /// Networks from which callers are denied.
    pub denied_networks: Vec<String>,
    /// Further Cedar conditions on the client's address.
    pub address_conditions: Vec<String>,
    /// Cedar conditions that an identified caller must also meet.
    pub requirements: Vec<String>,
    /// The callers that need no credential although the route has `methods`.
    pub guests: Option<GuestAccess>,
    /// The route rejects all requests, because its original protection has no equivalent.
    pub is_closed: bool,
}

/// Which callers without a credential a route admits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuestAccess {
    All,
    /// Those that meet this Cedar condition.
    When(String),
}

impl Guard {
    /// The reason why policies cannot express these rules, if any.
    pub fn inexpressible_reason(&self) -> Option<&'static str> {
        let lists = [&self.allowed_networks, &self.denied_networks];
        if lists.iter().any(|list| !list.is_empty() && network::in_any(list).is_none()) {
            return Some("the address list has an invalid IP network: correct it and import again");
        }
        let names_callers = [&self.allowed, &self.denied, &self.requirements].iter().any(|list| !list.is_empty());
        (self.methods.is_empty() && names_callers && !self.is_closed)
            .then_some("its access list names callers, but nothing identifies them: set `authenticate`")
    }

    /// Whether the client's address decides on access.
    pub fn reads_address(&self) -> bool {
        self.denies_addresses() || matches!(self.guests, Some(GuestAccess::When(_)))
    }

    /// Whether some addresses are denied even with a credential.
    pub fn denies_addresses(&self) -> bool {
        [&self.allowed_networks, &self.denied_networks, &self.address_conditions].iter().any(|list| !list.is_empty())
    }

    /// What a limit must count by instead of a place such as `header:apikey` or `query:jwt`, if a credential is read from
    /// there. A credential has several spellings, such as `Bearer K` and `bearer K`, and each would get its own count.
    pub fn subject_instead_of(&self, place: &str) -> Option<&'static str> {
        let is_header = |name: &str| {
            let name = name.split(':').next().unwrap_or(name);
            place.strip_prefix("header:").is_some_and(|own| own.eq_ignore_ascii_case(name))
        };
        let reads = |method: &String| match method.split_once(" in ") {
            Some((_, own)) if own.contains(':') => own == place,
            Some((_, header)) => is_header(header),
            None if method == "api_key" => self.key_headers.iter().any(|name| is_header(name)),
            None => (method == "basic" || method.starts_with("token")) && is_header("authorization"),
        };
        let has_keys = self.methods.iter().all(|method| method == "basic" || method.starts_with("api_key"));
        self.methods.iter().any(reads).then_some(if has_keys { "key" } else { "consumer" })
    }

    /// Whether the route lists `anonymous` after its methods.
    pub fn admits_guests(&self) -> bool {
        self.guests.is_some() && !self.methods.is_empty() && !self.needs_all && !self.is_closed
    }

    /// Admits only clients from these networks, among those that are admitted so far.
    pub fn require_networks(&mut self, networks: Vec<String>) {
        if self.allowed_networks.is_empty() {
            self.allowed_networks = networks;
        } else if !networks.is_empty() && networks != self.allowed_networks {
            // An invalid list takes the first place, where it closes the route.
            match network::in_any(&networks) {
                Some(condition) => self.address_conditions.push(condition),
                None => self.allowed_networks = networks,
            }
        }
    }

    /// Whether these rules may admit a caller that `other` rejects.
    pub fn admits_more_than(&self, other: &Self) -> bool {
        let is_part = |part: &[String], all: &[String]| part == all || part.iter().all(|one| all.contains(one));
        // An empty list allows every caller.
        let allows_more =
            |own: &[String], other: &[String]| !other.is_empty() && (own.is_empty() || !is_part(own, other));
        let accepts_more = match (self.needs_all, other.needs_all) {
            (false, false) => allows_more(&self.methods, &other.methods),
            (true, false) => self.methods.split_first().is_none_or(|(first, rest)| {
                !other.methods.is_empty() && !other.methods.contains(first) && !is_part(rest, &other.methods)
            }),
            (false, true) => true,
            (true, true) => self.methods.first() != other.methods.first() || !is_part(&self.methods, &other.methods),
        };
        let has_more_guests = self.guests.is_some()
            && !other.methods.is_empty()
            && other.guests != Some(GuestAccess::All)
            && self.guests != other.guests;
        !self.is_closed
            && (other.is_closed
                || accepts_more
                || has_more_guests
                || !is_part(&other.address_conditions, &self.address_conditions)
                || (other.forward_auth.is_some() && self.forward_auth != other.forward_auth)
                || allows_more(&self.allowed, &other.allowed)
                || allows_more(&self.allowed_networks, &other.allowed_networks)
                || !is_part(&other.requirements, &self.requirements)
                || !is_part(&other.denied, &self.denied)
                || !is_part(&other.denied_networks, &self.denied_networks))
    }

    /// Adds the authentication and policy fields to a route.
    pub fn write(&self, fields: &mut Map<String, Value>) {
        if let Some(service) = &self.forward_auth {
            fields.insert("forward_auth".to_owned(), service.clone());
        }
        if self.methods.is_empty() {
            // A closed route keeps the default method, because `none` evaluates no policy.
            if !self.is_closed {
                let method = if self.has_conditions() { "anonymous" } else { "none" };
                fields.insert("authenticate".to_owned(), json!([method]));
            }
            return;
        }
        if let Some((first, others)) = self.methods.split_first().filter(|_| self.needs_all) {
            let pairs: Vec<Value> = others.iter().map(|other| json!({ "all": [first, other] })).collect();
            let methods = if let [one] = pairs.as_slice() { one.clone() } else { json!(pairs) };
            fields.insert("authenticate".to_owned(), methods);
        } else if self.admits_guests() {
            fields.insert(
                "authenticate".to_owned(),
                self.methods.iter().map(String::as_str).chain(["anonymous"]).collect(),
            );
        } else if self.methods != ["api_key"] {
            fields.insert("authenticate".to_owned(), json!(self.methods));
        }
        if !self.key_headers.is_empty() {
            fields.insert("key_headers".to_owned(), json!(self.key_headers));
        }
        if !self.has_conditions() && !self.is_closed {
            fields.insert("policies".to_owned(), json!("off"));
        }
    }

    /// The Cedar condition that a caller has all scopes of one of these lists.
    pub fn scope_condition(lists: &[Vec<String>]) -> String {
        let quoted = |scope: &String| format!("\"{}\"", scope.escape_default());
        let of_list = |scopes: &Vec<String>| {
            format!("context.scopes.containsAll([{}])", scopes.iter().map(quoted).collect::<Vec<_>>().join(", "))
        };
        lists.iter().map(of_list).collect::<Vec<_>>().join(" || ")
    }

    /// Whether there are conditions beyond authentication.
    fn has_conditions(&self) -> bool {
        self.reads_address() || [&self.allowed, &self.denied, &self.requirements].iter().any(|list| !list.is_empty())
    }

    /// The policy for the named route; `None` if it needs none. That of a closed route only forbids, so that its
    /// restrictions hold whatever an operator permits when opening it.
    pub fn policy(&self, route: &str) -> Option<String> {
        if !self.has_conditions() {
            return None;
        }
        let resource = format!("resource == Route::\"{route}\"");
        let mut text = match self.allowed.as_slice() {
            _ if self.is_closed => String::new(),
            [] if self.methods.is_empty() => format!("permit(principal is Anonymous, action, {resource});\n"),
            [] => format!("permit(principal, action, {resource});\n"),
            [one] => format!("permit(principal in {one}, action, {resource});\n"),
            several => {
                format!("permit(principal, action, {resource}) when {{ principal in [{}] }};\n", several.join(", "))
            }
        };
        if let Some(guests) = self.guests.as_ref().filter(|_| self.admits_guests()) {
            text.push_str(&match guests {
                GuestAccess::All => format!("permit(principal is Anonymous, action, {resource});\n"),
                GuestAccess::When(test) => {
                    format!("permit(principal is Anonymous, action, {resource}) when {{ {test} }};\n")
                }
            });
        }
        let denied = (!self.denied.is_empty()).then(|| format!("principal in [{}]", self.denied.join(", ")));
        let allowed =
            (self.is_closed && !self.allowed.is_empty()).then(|| format!("principal in [{}]", self.allowed.join(", ")));
        let forbidden = [
            ("unless", allowed),
            ("when", denied),
            ("when", network::in_any(&self.denied_networks)),
            ("unless", network::in_any(&self.allowed_networks)),
        ];
        let exempt = if self.admits_guests() { "principal is Anonymous || " } else { "" };
        let required = self.requirements.iter().map(|condition| format!("{exempt}{condition}"));
        let required =
            self.address_conditions.iter().cloned().chain(required).map(|condition| ("unless", Some(condition)));
        for (word, condition) in forbidden.into_iter().chain(required) {
            if let Some(condition) = condition {
                // Writing to a string cannot fail.
                let _ = writeln!(text, "forbid(principal, action, {resource}) {word} {{ {condition} }};");
            }
        }
        (!text.is_empty()).then_some(text)
    }
}
