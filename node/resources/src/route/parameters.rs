//! The values of a path's parameters that policies read as `context.params`.
//!
//! A server may take `Internal` for `internal`, so a request is also decided with each spelling of a value that a policy
//! denies. These spellings are no readings of the path: a limit still counts the value that the client sent.

use super::{CompiledRoute, spellings::Respelling};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use policy::{ContextUse, RoutePolicies};
use std::borrow::Cow;
use strict_http::path::spelling;

/// Maximum combinations of spellings for one path. Each costs an evaluation of the policies.
const COMBINATIONS_MAX: usize = 64;

/// [`spelling`] compares percent-encoded texts.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');

impl CompiledRoute {
    /// Whether a policy that decides on the route's requests or masks reads `context.params`.
    #[must_use]
    pub fn reads_parameters(&self) -> bool {
        self.all_policies().any(|policies| policies.context() == ContextUse::Parameters)
    }

    /// The names and values of the parameters of `path`, in each spelling that `policies` must permit. The client's comes
    /// first. `path` is the request's `written` one, or a reading of it. `None` if the spellings are too many.
    #[must_use]
    pub fn parameter_spellings(
        &self,
        policies: &RoutePolicies,
        path: &str,
        written: &str,
    ) -> Option<Vec<Vec<(&str, String)>>> {
        let mut all: Vec<Vec<(&str, String)>> = vec![Vec::new()];
        for (name, value) in self.parameters(path, written) {
            let others = match self.respelling {
                Respelling::None => Vec::new(),
                Respelling::ByRoutes | Respelling::ByPolicies => denied_spellings(policies, name, &value),
            };
            if all.len() * (1 + others.len()) > COMBINATIONS_MAX {
                return None;
            }
            let earlier = std::mem::take(&mut all);
            for spelled in [value].into_iter().chain(others) {
                all.extend(
                    earlier.iter().map(|known| Vec::from_iter(known.iter().cloned().chain([(name, spelled.clone())]))),
                );
            }
        }
        Some(all)
    }

    /// A reading need not match the route, as `/files/a/b` for `/files/a%2Fb` on `/files/{name}`. A parameter then has the
    /// reading's segment if it still begins at the same place, and its written value otherwise.
    fn parameters(&self, path: &str, written: &str) -> Vec<(&str, String)> {
        let matched = self.pattern(path);
        let Some(pattern) = matched.or_else(|| self.pattern(written)) else { return Vec::new() };
        let mut found = Vec::new();
        for name in pattern.parameters() {
            let is_in_place = matched.is_some() || pattern.begin_alike(name, path, written);
            let value = pattern.decoded(name, path).filter(|_| is_in_place).or_else(|| pattern.decoded(name, written));
            // Leaving out a value that is not UTF-8 would lift a `forbid` that tests for it with `has`.
            found.extend(value.map(|bytes| (name, String::from_utf8_lossy(&bytes).into_owned())));
        }
        found
    }
}

/// The other spellings of a parameter's value that match a literal which the policies deny.
fn denied_spellings(policies: &RoutePolicies, name: &str, value: &str) -> Vec<String> {
    let denied = policies.denied_parameters().filter(|(parameter, _)| *parameter == name);
    let denied = Vec::from_iter(denied.map(|(_, pieces)| encoded_pieces(pieces)));
    if denied.is_empty() {
        return Vec::new();
    }
    let patterns: Vec<&[String]> = denied.iter().map(|pieces| &**pieces).collect();
    let found = spelling::matching(&encoded(value), &patterns);
    found.iter().map(|text| percent_decode_str(text).decode_utf8_lossy().into_owned()).collect()
}

fn encoded_pieces(pieces: &[String]) -> Cow<'_, [String]> {
    if pieces.iter().all(|piece| encoded(piece).len() == piece.len()) {
        return Cow::Borrowed(pieces);
    }
    Cow::Owned(pieces.iter().map(|piece| encoded(piece).into_owned()).collect())
}

fn encoded(text: &str) -> Cow<'_, str> {
    utf8_percent_encode(text, ENCODED).into()
}
