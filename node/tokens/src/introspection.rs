//! Parses introspection responses for opaque tokens (RFC 7662, section 2.2). They are not signed, so a response must
//! come directly from the issuer.

use crate::{
    TokenError, TrustedIssuer, VerifiedToken, claims,
    json::{self, InvalidJson, Members},
    jws,
    verify::read_claims,
};
use machine::Wall;
use serde_json::{Value, json};

/// The assumed lifetime, in seconds, of a token without `exp`. The token is introspected again much sooner; this only
/// bounds in-flight requests.
const LIFE_S: u64 = 24 * 60 * 60;

/// Builds the token that an introspection response describes. It may have any lifetime: the caller decides whether
/// [`VerifiedToken::check_life`] applies.
///
/// # Errors
/// [`TokenError`] says why the token is rejected.
pub fn introspected(answer: &[u8], issuer: &TrustedIssuer, now: Wall) -> Result<VerifiedToken, TokenError> {
    let settings = &issuer.settings;
    let mut claims = json::object(answer).map_err(|invalid| match invalid {
        InvalidJson::Duplicate => TokenError::DuplicateMember,
        InvalidJson::Syntax | InvalidJson::NotAnObject => TokenError::Claims,
    })?;
    if claims.remove("active") != Some(Value::Bool(true)) {
        return Err(TokenError::Inactive);
    }
    claims.retain(|_, value| !value.is_null());
    // Fill in claims that a token must have but a response may omit.
    let end = (now.0 / 1_000).saturating_add(LIFE_S);
    claims.entry("iss").or_insert_with(|| json!(*settings.issuer));
    claims.entry("exp").or_insert_with(|| json!(end));
    let text = serde_json::to_vec(&claims).map_err(|_| TokenError::Claims)?;
    let claims = json::members(&text).map_err(|_| TokenError::Claims)?;
    if claims::text(&claims, "iss")? != Some(&*settings.issuer) {
        return Err(TokenError::UnknownIssuer);
    }
    check_kind(&claims, !settings.any_audience)?;
    if !settings.any_audience {
        claims::check_audience(&claims, &settings.audiences)?;
    }
    let mut token = read_claims(&claims, issuer, now)?;
    token.check_bound(settings)?;
    token.claims.text = text;
    Ok(token)
}

/// Rejects refresh tokens, which are also active but must grant no access. Issuers state a token's type in different
/// claims. One of them must say that it is an access token, unless an audience is required.
fn check_kind(claims: &Members<'_>, has_audience: bool) -> Result<(), TokenError> {
    let is = |name, kinds: &[&str]| {
        let said = claims::text(claims, name)?;
        Ok(said.map(|said| kinds.iter().any(|kind| said.eq_ignore_ascii_case(kind))))
    };
    let said = [
        is("token_type", &["bearer", "dpop", "access_token"])?,
        is("token_use", &["access_token", "access"])?,
        is("typ", &["bearer", "dpop", "jwt", "at+jwt"])?,
    ];
    if said.contains(&Some(false)) {
        return Err(TokenError::OtherType);
    }
    if has_audience || said.contains(&Some(true)) { Ok(()) } else { Err(TokenError::ClaimMissing("token_type")) }
}

/// The issuer that a JSON Web Token names, or `None` for other kinds of token. Nothing is verified. The header is
/// not read, because a token with an invalid header must not be sent to another issuer either.
#[must_use]
pub fn claimed_issuer(token: &str) -> Option<String> {
    let payload = jws::decode(token.split('.').nth(1)?.as_bytes()).ok()?;
    let claims = json::members(&payload).ok()?;
    claims::text(&claims, "iss").ok().flatten().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{IssuerSettings, KeySet};
    use machine::Name;

    const NOW: Wall = Wall(1_800_000_000_000);

    fn told(audiences: &[&str], answer: &Value) -> String {
        let any_audience = audiences.is_empty();
        let audiences = audiences.iter().map(|audience| (*audience).to_owned()).collect();
        let settings = IssuerSettings::new(Name::new("opaque").unwrap(), "https://id.example.com", audiences);
        let settings = IssuerSettings { any_audience, ..settings };
        let issuer = TrustedIssuer { settings, keys: KeySet::default() };
        match introspected(answer.to_string().as_bytes(), &issuer, NOW) {
            Ok(token) => {
                format!("{} until +{}s", token.subject.unwrap_or_default(), (token.refused_from.0 - NOW.0) / 1000)
            }
            Err(error) => error.reason().to_string(),
        }
    }

    #[test]
    fn an_introspection_response_yields_a_token_or_a_rejection() {
        let active = json!({ "active": true, "sub": "alice", "token_type": "Bearer" });
        let with = |changes: Value| {
            let mut answer = active.clone();
            answer.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
            answer
        };
        for (audiences, answer, expected) in [
            (&[][..], active.clone(), "alice until +86430s"),
            (&[][..], with(json!({ "exp": 1_800_000_600 })), "alice until +630s"),
            (&[][..], with(json!({ "exp": 1_799_999_000 })), "expired-token"),
            (&[][..], with(json!({ "exp": null, "iss": null, "jti": null })), "alice until +86430s"),
            (&[][..], json!({ "active": false }), "inactive-token"),
            (&[][..], json!({ "active": "true", "sub": "alice" }), "inactive-token"),
            (&[][..], json!({ "sub": "alice" }), "inactive-token"),
            (&[][..], json!(["active"]), "token-claims"),
            (&[][..], with(json!({ "iss": "https://other.example.com" })), "unknown-issuer"),
            (&[][..], json!({ "active": true, "sub": "alice" }), "claim-missing"),
            (&[][..], with(json!({ "token_use": "refresh_token" })), "other-token-type"),
            (&["orders"][..], active.clone(), "claim-missing"),
            (&["orders"][..], with(json!({ "aud": "billing" })), "other-audience"),
            (&["orders"][..], json!({ "active": true, "sub": "alice", "aud": ["orders"] }), "alice until +86430s"),
        ] {
            assert_eq!(told(audiences, &answer), expected, "{answer}");
        }
    }
}
