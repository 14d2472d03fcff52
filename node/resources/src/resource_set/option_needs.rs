//! Warns about a setting that can have no effect. Each option says what it needs of its route, and one function says
//! whether the route has that.

use crate::document::{CredentialPlace, Destination, Method, Per, RequestVariable, Route, WhenIsolated};

/// What an option can need of its route.
#[derive(Clone, Copy)]
enum OptionNeed<'r> {
    /// A query parameter that reaches the rules.
    Parameter(&'r str),
    /// An exchanged token has the id of its key.
    KeyOrToken,
    Caller,
    /// An API key or a password.
    Key,
    KeyInHeader,
    Token,
    Reads,
    WebSockets,
    Outages,
    SeveralUpstreams,
}

impl<'r> OptionNeed<'r> {
    /// What the route does instead, if it lacks this.
    fn lack(self, route: &Route) -> Option<&'static str> {
        let mut methods = route.authenticate.methods().iter().flat_map(Method::each);
        let takes = |method| route.tools().is_empty() && (route.methods.is_empty() || route.methods.contains(&method));
        let (has, lack) = match self {
            Self::Parameter(name) => (
                !route.authenticate.places().any(|place| matches!(place, CredentialPlace::Query(own) if own == name)),
                "removes that parameter as a credential",
            ),
            Self::KeyOrToken => (methods.any(|one| *one != Method::ClientCertificate), "takes no key or token"),
            Self::Caller => (route.authenticate.identifies(), "identifies no caller"),
            Self::Key => (methods.any(|one| one.is_key() || *one == Method::Basic), "takes no key or password"),
            Self::KeyInHeader => (methods.any(|one| *one == Method::ApiKey), "takes no key in a header"),
            Self::Token => (route.authenticate.takes_tokens(), "takes no token"),
            Self::Reads => (takes(http::Method::GET), "takes no GET"),
            Self::WebSockets => (
                takes(http::Method::GET) && route.validate.is_none(),
                "opens no WebSocket, which needs GET and excludes `validate`",
            ),
            Self::Outages => (route.when_isolated != Some(WhenIsolated::Deny), "has `when_isolated: deny`"),
            Self::SeveralUpstreams => (route.destination.parts().len() > 1, "has only one upstream"),
        };
        (!has).then_some(lack)
    }

    fn of_variable(variable: &'r RequestVariable) -> Option<Self> {
        use RequestVariable as Is;
        match variable {
            Is::KeyId => Some(Self::KeyOrToken),
            Is::QueryParameter(name) => Some(Self::Parameter(name)),
            Is::Consumer | Is::Roles | Is::Attribute(_) => Some(Self::Caller),
            Is::Subject | Is::Claim(_) => Some(Self::Token),
            // A parameter that no path has is an error.
            Is::PathParameter(_)
            | Is::Ip
            | Is::Scheme
            | Is::Host
            | Is::Port
            | Is::Authority
            | Is::Method
            | Is::Path
            | Is::Query
            | Is::Uri
            | Is::Url
            | Is::RequestId
            | Is::Route
            | Is::Header(_) => None,
        }
    }

    const fn of_part(per: &Per) -> Option<Self> {
        match per {
            Per::Key | Per::Consumer | Per::Attribute(_) => Some(Self::Caller),
            Per::Claim(_) | Per::Issuer => Some(Self::Token),
            Per::Ip | Per::Header(_) | Per::Service(_) | Per::Route | Per::All | Per::Param(_) | Per::Query(_) => None,
        }
    }
}

pub(super) fn check(route: &Route, warn: &mut impl FnMut(&str, String)) {
    for (field, what, need) in needs(route) {
        if let Some(lack) = need.lack(route) {
            // Deleting one of these would let a client's key or forged header through.
            let remedy = match field {
                "key_headers" => "correct it, or move the headers to `headers.request.remove`",
                "headers.request" | "forward_auth.headers" => {
                    "correct the rule, or list its header under `remove` instead"
                }
                _ => "correct or remove it",
            };
            warn(field, format!("{what}, because the route {lack}: {remedy}"));
        }
    }
}

/// What the options that are set need, each with its field and what happens otherwise.
fn needs(route: &Route) -> Vec<(&'static str, String, OptionNeed<'_>)> {
    // Every field is named, so that a new one does not compile until it is classified here.
    let Route {
        destination,
        split_by,
        headers,
        mask,
        cache,
        accept_teams,
        key_headers,
        forward_key,
        forward_auth,
        limit_messages,
        isolated_max,
        // What these need of the route is required when it is read.
        mcp: _,
        split_return: _,
        mirror: _,
        rewrite: _,
        compress: _,
        validate: _,
        firewall: _,
        keep_request_id: _,
        anonymous_limits: _,
        limit_headers: _,
        translate: _,
        response_timeout: _,
        exact_paths: _,
        // Compared with the upstreams in `upstream_needs.rs`.
        priority: _,
        // An error in `idle_guards.rs`.
        conditions: _,
        // Compared with the limits' own settings in `limit.rs`.
        limits: _,
        origins: _,
        cost: _,
        // These have an effect on every route, if only through a client certificate or a `forbid` without a team.
        listeners: _,
        hosts: _,
        paths: _,
        methods: _,
        method_override: _,
        paths_may_hold: _,
        errors: _,
        cors: _,
        deprecated: _,
        authenticate: _,
        policies: _,
        attributes: _,
        when_isolated: _,
        on_revoke: _,
        log: _,
        body_bytes_max: _,
    } = route;
    const IDLE: &str = "it has no effect";
    let has_exemption = mask.iter().any(|mask| !mask.unless_roles.is_empty() || mask.unless_permitted.is_some());
    let is_exchange = matches!(destination, Destination::Exchange(_));
    let options = [
        (split_by.is_some(), "split_by", IDLE, OptionNeed::SeveralUpstreams),
        (has_exemption, "mask", "no caller is exempt", OptionNeed::Caller),
        (cache.is_some(), "cache", IDLE, OptionNeed::Reads),
        (!accept_teams.is_empty(), "accept_teams", IDLE, OptionNeed::Caller),
        (!key_headers.is_empty() && !is_exchange, "key_headers", "they identify no caller", OptionNeed::KeyInHeader),
        (*forward_key, "forward_key", IDLE, OptionNeed::Key),
        (*limit_messages, "limit_messages", IDLE, OptionNeed::WebSockets),
        (isolated_max.is_some(), "isolated_max", IDLE, OptionNeed::Outages),
    ];
    let set = options.into_iter().filter(|(is_set, ..)| *is_set);
    let mut needs = Vec::from_iter(set.map(|(_, field, what, need)| (field, what.to_owned(), need)));
    let parts = split_by.iter().flat_map(|by| by.per()).filter_map(OptionNeed::of_part);
    needs.extend(parts.map(|need| ("split_by", "requests are split by their address instead".to_owned(), need)));
    let of_service = forward_auth.iter().map(|service| ("forward_auth.headers", &service.headers));
    let own = [("headers.request", &headers.request), ("headers.response", &headers.response)];
    for (field, rules) in of_service.chain(own) {
        needs.extend(rules.0.iter().flat_map(|(_, action)| action.variables()).find_map(|variable| {
            let need = OptionNeed::of_variable(variable).filter(|need| need.lack(route).is_some())?;
            Some((field, format!("{variable} never has a value"), need))
        }));
    }
    needs
}

#[cfg(test)]
mod tests {
    use crate::document::Resource;

    fn warned_fields(fields: &str) -> Vec<String> {
        let file = crate::parse("a.yaml", &format!("routes: {{ r: {{ paths: [/], {fields} }} }}")).unwrap();
        let Some(Resource::Route(route)) = file.resources.values().next() else { panic!("{fields}") };
        let mut warned = Vec::new();
        super::check(route, &mut |field, _| warned.extend(field.split('.').next().map(str::to_owned)));
        warned
    }

    #[test]
    fn an_option_is_reported_only_on_a_route_that_lacks_its_need() {
        let (open, token) = ("upstream: u, authenticate: [none]", "upstream: u, authenticate: [token]");
        for (option, idle, useful) in [
            ("split_by: consumer", "split: { u: 1, v: 1 }, authenticate: [none]", "split: { u: 1, v: 1 }"),
            ("mask: [{ fields: [a], unless_roles: [b] }]", open, token),
            ("cache: {}", "upstream: u, methods: [POST]", open),
            ("cache: {}", "upstream: u, mcp: { tools: [a] }", open),
            ("accept_teams: [shop]", open, token),
            ("key_headers: [X-Key]", token, "upstream: u"),
            ("forward_key: true", token, "upstream: u, authenticate: [basic]"),
            ("limit_messages: true, limits: [l]", "upstream: u, validate: { body: s }", open),
            (
                "headers: { request: { set: { X-A: { from: key_id } } } }",
                "upstream: u, authenticate: [client_certificate]",
                token,
            ),
            (
                "headers: { request: { set: { X-A: { from: 'query:k' } } } }",
                "upstream: u, authenticate: ['token in query:k']",
                token,
            ),
            ("isolated_max: 1h", "upstream: u, when_isolated: deny", open),
        ] {
            assert_eq!(warned_fields(&format!("{option}, {idle}")), [option.split(':').next().unwrap()]);
            assert_eq!(warned_fields(&format!("{option}, {useful}")), [""; 0], "{option}");
        }
    }
}
