//! User names and passwords in `Authorization: Basic` (RFC 7617), for clients that support nothing better. Each pair is
//! a key of a consumer, looked up by user name. If a password's hash is not cached, the caller of [`crate::decide()`]
//! must compute it.

use super::{CredentialLocation, Identity, Presented, Unidentified, api_key};
use crate::{
    decide::Rules,
    password,
    pending::{PasswordCheck, PendingCredential},
};
use data_encoding::BASE64;
use http::{HeaderMap, header};
use machine::{
    Wall,
    key::{Key, KeyOrigin},
};
use reasons::Reason;
use resources::compile::CompiledRoute;
use std::str;
use zeroize::Zeroizing;

/// Upper bound on the length of a valid `user:password`.
const SHOWN_BYTES_MAX: usize = password::USER_BYTES_MAX + 1 + password::BYTES_MAX;

/// Looks up the key for the presented user name and password, and its consumer.
pub(super) fn identify(
    rules: &Rules<'_>,
    route: &CompiledRoute,
    presented: Presented<'_>,
    now: impl FnOnce() -> Wall,
) -> Result<(Identity, CredentialLocation<'static>), Unidentified> {
    let registry = &rules.view.registry;
    let headers = match presented {
        Presented::Headers(headers) => headers,
        Presented::Id(id) => {
            let key =
                registry.keys.get(&id).filter(|key| key.origin == KeyOrigin::Password).ok_or(Reason::UnknownKey)?;
            return Ok((api_key::check(rules.view, key, None, now)?, CredentialLocation::Nowhere));
        }
        Presented::Text(_) | Presented::Several(_) | Presented::Proven(_) | Presented::Nothing => {
            return Err(Reason::NoCredential.into());
        }
    };
    let shown = authorization(headers)?;
    let colon = shown.iter().position(|byte| *byte == b':').ok_or(Reason::MalformedBasic)?;
    let (user, password) = shown.split_at(colon);
    let password = password.strip_prefix(b":").unwrap_or_default();
    // A user name that is not UTF-8 matches no user, but the password is still hashed as usual.
    let of_user = str::from_utf8(user).ok().and_then(|user| registry.key_of_user(user));
    // Otherwise any route could be used to guess the passwords of a team.
    let key = of_user.filter(|key| rules.compiled.accepts_consumer(route, key.consumer()));
    let resolved = rules.resolved.ok_or(Reason::UnknownUser)?;
    let digest = resolved.digest(&shown);
    let Some(hash) = resolved.hash_of(&digest, key) else {
        let check = PasswordCheck::new(key.cloned(), Zeroizing::new(password.to_vec()), digest);
        return Err(Unidentified::pending(PendingCredential::Password(check)));
    };
    let key = key.ok_or(if of_user.is_some() { Reason::OtherTeamKey } else { Reason::UnknownUser })?;
    Ok((api_key::check(rules.view, key, Some(&hash), now)?, CredentialLocation::Authorization))
}

/// The key of the user that the request's Basic credentials name, whatever the password.
pub(super) fn named_key<'r>(headers: &HeaderMap, registry: &'r machine::Registry) -> Option<&'r Key> {
    let shown = authorization(headers).ok()?;
    registry.key_of_user(str::from_utf8(shown.split(|byte| *byte == b':').next()?).ok()?)
}

/// The decoded `user:password`.
fn authorization(headers: &HeaderMap) -> Result<Zeroizing<Vec<u8>>, Reason> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let value = values.next().ok_or(Reason::NoCredential)?.as_bytes();
    if values.next().is_some() {
        return Err(Reason::SeveralCredentials);
    }
    let encoded = match value.split_at_checked(6) {
        Some((scheme, encoded)) if scheme.eq_ignore_ascii_case(b"basic ") => encoded.trim_ascii(),
        _ => return Err(Reason::NoCredential),
    };
    if encoded.len() > BASE64.encode_len(SHOWN_BYTES_MAX) {
        return Err(Reason::MalformedBasic);
    }
    BASE64.decode(encoded).map(Zeroizing::new).map_err(|_| Reason::MalformedBasic)
}
