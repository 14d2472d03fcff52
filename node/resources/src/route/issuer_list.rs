//! An `authenticate` with more than [`crate::read::LIST_MAX`] entries, as for an issuer for each customer. It names the
//! same issuers at each place of a token, so a request tries each place once and not each entry.

use super::authenticate::Method;
use machine::Name;
use std::collections::HashSet;

/// Maximum entries of such a list. No more fit into a stored route.
pub(super) const METHODS_MAX: usize = 20_000;
/// Maximum places of tokens and other methods in it.
const ATTEMPTS_MAX: usize = 16;

/// What a long list amounts to.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct IssuerList {
    /// The methods in their order, each once and without its issuer.
    pub(super) attempts: Vec<Method>,
    pub(super) issuers: HashSet<Name>,
}

impl IssuerList {
    /// `None` unless each issuer is listed exactly once at each place.
    pub(super) fn of(methods: &[Method]) -> Option<Self> {
        let (mut attempts, mut entries) = (Vec::new(), HashSet::new());
        for method in methods {
            let attempt = without_issuer(method)?;
            let place = attempts.iter().position(|known| *known == attempt).unwrap_or(attempts.len());
            attempts.extend((place == attempts.len()).then_some(attempt));
            if place >= ATTEMPTS_MAX || !entries.insert((place, method.issuer())) {
                return None;
            }
        }
        let issuers: HashSet<Name> = methods.iter().filter_map(Method::issuer).cloned().collect();
        let expected = attempts.iter().map(|attempt| if attempt.is_token() { issuers.len() } else { 1 });
        (expected.sum::<usize>() == methods.len()).then_some(Self { attempts, issuers })
    }

    pub(super) fn has(&self, method: &Method) -> bool {
        without_issuer(method).is_some_and(|attempt| self.attempts.contains(&attempt))
            && method.issuer().is_none_or(|issuer| self.issuers.contains(issuer))
    }
}

/// `None` for a method that a long list cannot have.
fn without_issuer(method: &Method) -> Option<Method> {
    match method {
        Method::Token(Some(_)) => Some(Method::Token(None)),
        Method::TokenIn(Some(_), name) => Some(Method::TokenIn(None, name.clone())),
        Method::TokenAt(Some(_), place) => Some(Method::TokenAt(None, place.clone())),
        Method::Token(None) | Method::TokenIn(None, _) | Method::TokenAt(None, _) | Method::All(_) => None,
        Method::ApiKey | Method::KeyAt(_) | Method::ClientCertificate | Method::Basic => Some(method.clone()),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_long_list_must_name_each_issuer_once_at_each_place() {
        let listed: String = (0..300).map(|number| format!("'token:i{number}', 'token:i{number} in X-T', ")).collect();
        let parse = |more: &str| {
            crate::parse("f", &format!("routes: {{r: {{paths: [/], upstream: u, authenticate: [{listed}{more}]}}}}"))
        };
        assert!(parse("api_key, anonymous").is_ok());
        for more in ["token", "'token:other'", "'token:i1'", "'token:i1 in X-U'", "{all: [api_key, 'token:i1']}"] {
            assert!(parse(more).is_err(), "{more}");
        }
        let json = parse("").unwrap().resources.into_values().next().unwrap().json();
        assert_eq!(crate::fields_level(machine::resource::Kind::Route, json.as_bytes()), 27);
    }
}
