//! Whether the provider has verified an e-mail address or a phone number in a token. If not, the claim is only what the
//! user typed (OpenID Connect Core, sections 5.1 and 5.7).

use crate::{
    ClaimPath,
    json::{Json, Members},
};

/// Claims that identify a client. Some providers write such ids with an `@`.
const CLIENT_IDS: [&str; 4] = ["azp", "client_id", "cid", "appid"];

/// What a token says about an address. Of several marks, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AddressMark {
    Missing,
    Verified,
    Unverified,
}

impl AddressMark {
    /// The mark of `value`, the claim at `path`. `None` if the claim is not an address.
    pub(crate) fn of(claims: &Members<'_>, path: &str, value: &str) -> Option<Self> {
        let is_email = path.ends_with("email");
        // Providers vouch for `sub` whatever it holds.
        if !is_email && !path.ends_with("phone_number") && (path == "sub" || !value.contains('@')) {
            return None;
        }
        let find = |prefix: &str, name: &str| ClaimPath::new(&[prefix, name].concat()).find(claims);
        // Providers copy `email` into claims such as `preferred_username`. Only the top of the token and the claim's
        // own object or namespace count: users may be able to edit other objects.
        let parent = path.trim_end_matches(|letter| !matches!(letter, '.' | '/'));
        let of_email = ["", parent].into_iter().filter_map(|prefix| {
            let mark = Self::read(find(prefix, "email_verified"));
            match find(prefix, "email").and_then(Json::as_text) {
                Some(email) if email.eq_ignore_ascii_case(value) => Some(mark),
                Some(_) => (is_email && mark == Self::Unverified).then_some(mark),
                None => is_email.then_some(mark),
            }
        });
        let own = (!CLIENT_IDS.contains(&path)).then(|| Self::read(find(path, "_verified")));
        of_email.chain(own).max()
    }

    fn read(mark: Option<&Json<'_>>) -> Self {
        match mark {
            None | Some(Json::Null) => Self::Missing,
            Some(Json::Bool(true)) => Self::Verified,
            // Some providers send the mark as a string.
            Some(Json::Text(text)) if text.eq_ignore_ascii_case("true") => Self::Verified,
            Some(_) => Self::Unverified,
        }
    }
}
