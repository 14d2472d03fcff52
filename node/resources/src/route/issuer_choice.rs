//! The issuers whose tokens a method of `authenticate` accepts.

use machine::Name;
use std::fmt;

/// What follows `token` in a method.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IssuerChoice {
    /// `token`: the only issuer. Earlier releases stored it beside several.
    Any,
    /// `token:corp`
    Named(Name),
    /// `token:customer-*`: every issuer whose name begins like this, as with an issuer for each customer.
    Prefixed(Name),
}

impl IssuerChoice {
    /// Parses the text after `token:`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let parsed = match text.strip_suffix('*') {
            Some(prefix) => Name::new(prefix).map(Self::Prefixed),
            None => Name::new(text).map(Self::Named),
        };
        parsed.map_err(|error| format!("invalid issuer name: {error}"))
    }

    /// Whether this issuer is among them.
    #[must_use]
    pub fn includes(&self, issuer: &Name) -> bool {
        match self {
            Self::Any => true,
            Self::Named(name) => name == issuer,
            Self::Prefixed(prefix) => issuer.as_str().starts_with(prefix.as_str()),
        }
    }

    /// Whether every issuer that `other` can include is among them.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Any, _) => true,
            (_, Self::Named(name)) | (Self::Prefixed(_), Self::Prefixed(name)) => self.includes(name),
            _ => false,
        }
    }
}

impl fmt::Display for IssuerChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("token"),
            Self::Named(name) => write!(f, "token:{name}"),
            Self::Prefixed(prefix) => write!(f, "token:{prefix}*"),
        }
    }
}

#[cfg(test)]
mod tests {
    use machine::Registry;

    #[test]
    fn a_prefix_needs_a_route_that_no_team_reaches() {
        let file = |fields: &str| {
            let route = format!("routes: {{r: {{paths: [/], respond: {{}}, policies: off, {fields}}}}}");
            crate::parse("f", &format!("teams: {{shop: {{hosts: [shop.test]}}}}\n{route}"))
        };
        let plain = file("authenticate: ['token:c-*']").unwrap();
        let registry = Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() };
        assert!(crate::plan(&registry, &plain, false).is_ok());
        let shared = crate::plan(&registry, &file("authenticate: ['token:c-*'], accept_teams: [shop]").unwrap(), false);
        assert!(format!("{:?}", shared.err()).contains("name each issuer"));
        for wrong in ["['token:*']", "['token:a*b']", "{all: ['token:c-1', 'token:c-* in X-T']}"] {
            assert!(file(&format!("authenticate: {wrong}")).is_err(), "{wrong}");
        }
    }
}
