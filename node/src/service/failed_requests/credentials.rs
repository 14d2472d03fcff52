//! Tells an operator which credentials a route accepts, and where it looks for them. Clients never get these words.

use resources::{
    compile::CompiledRoute,
    document::{CredentialPlace, Destination, IssuerChoice, Method},
    key_header::KeyHeader,
};

/// The remedy for a request without a credential. `None` if the route has become open since, and for a token exchange,
/// which reads the body.
pub(super) fn remedy(route: &CompiledRoute) -> Option<String> {
    if route.authenticate.methods().is_empty() || matches!(route.destination(), Destination::Exchange(_)) {
        return None;
    }
    Some(format!("Send what the route accepts: {}.", any_of(route.authenticate.methods(), &route.key_headers)))
}

fn any_of(methods: &[Method], key_headers: &[KeyHeader]) -> String {
    Vec::from_iter(methods.iter().map(|method| credential(method, key_headers))).join("; or ")
}

fn credential(method: &Method, key_headers: &[KeyHeader]) -> String {
    match method {
        Method::ApiKey => {
            let headers = Vec::from_iter(key_headers.iter().map(|header| capitalized(&header.to_string())));
            format!("an API key in {}", headers.join(" or "))
        }
        Method::KeyAt(at) => format!("an API key in {}", place(at)),
        Method::ClientCertificate => "a client certificate".to_owned(),
        Method::Basic => "a user name and password in Authorization: Basic".to_owned(),
        Method::Token(issuers) => format!("{} in Authorization: Bearer", token(issuers)),
        Method::TokenIn(issuers, header) => format!("{} in {}", token(issuers), capitalized(header.as_str())),
        Method::TokenAt(issuers, at) => format!("{} in {}", token(issuers), place(at)),
        Method::All(methods) => {
            Vec::from_iter(methods.iter().map(|method| credential(method, key_headers))).join(", together with ")
        }
    }
}

fn token(issuers: &IssuerChoice) -> String {
    match issuers {
        IssuerChoice::Any => "a token".to_owned(),
        IssuerChoice::Named(name) => format!("a token of the issuer {name}"),
        IssuerChoice::Prefixed(prefix) => format!("a token of one of the issuers {prefix}*"),
    }
}

fn place(at: &CredentialPlace) -> String {
    match at {
        CredentialPlace::Query(name) => format!("the query parameter {name}"),
        CredentialPlace::Cookie(name) => format!("the cookie {name}"),
    }
}

/// `X-Api-Key` for `x-api-key`, as the manual writes headers.
fn capitalized(header: &str) -> String {
    let mut text = String::new();
    for letter in header.chars() {
        let begins_word = text.is_empty() || text.ends_with(['-', ' ']);
        text.push(if begins_word { letter.to_ascii_uppercase() } else { letter });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_method_is_named_with_the_place_of_its_credential() {
        let words = |methods: &[Method]| any_of(methods, &KeyHeader::defaults());
        assert_eq!(words(&[Method::ApiKey]), "an API key in X-Api-Key or Authorization: Bearer");
        let corp = IssuerChoice::Named(machine::Name::new("corp").unwrap());
        let in_cookie = Method::TokenAt(corp, CredentialPlace::Cookie("session".to_owned()));
        assert_eq!(
            words(&[in_cookie, Method::Basic]),
            "a token of the issuer corp in the cookie session; or a user name and password in Authorization: Basic"
        );
        let both = Method::All(vec![Method::ClientCertificate, Method::Token(IssuerChoice::Any)]);
        assert_eq!(words(&[both]), "a client certificate, together with a token in Authorization: Bearer");
    }
}
