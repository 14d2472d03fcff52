//! What nginx does for a proxied request although no directive says so. Each default is imported or reported.

use super::{BlockScope, NginxGlobals, location::close, remark, syntax::Directive};
use crate::{
    draft::{Draft, RouteDraft},
    remark::RemarkKind,
};

/// nginx's default for `client_max_body_size`.
const BODY_SIZE: &str = "1MiB";
/// The response headers that nginx withholds and that describe the upstream.
const HIDDEN: [&str; 2] = ["Server", "X-Accel-Redirect"];

/// Applies the defaults to a route that forwards. Without `pass` it served files, and is closed.
pub fn apply(
    draft: &mut Draft,
    shared: &NginxGlobals<'_>,
    scope: &BlockScope<'_>,
    pass: Option<&Directive>,
    route: &mut RouteDraft,
) {
    let mut say = |directive, message: &str| draft.remark_once(remark(RemarkKind::Changed, directive, message));
    match scope.nearest_one("client_max_body_size").map(|one| (one, super::location::size(one.word(0)))) {
        Some((_, Some(size))) => route.body_bytes_max = Some(size),
        Some((maximum, None)) if maximum.word(0).starts_with('0') => {
            say(maximum, "client_max_body_size 0: bodies above 64 MiB now get 413: raise `body_bytes_max`");
        }
        Some((maximum, None)) => close(route, maximum, "client_max_body_size is not a size: set `body_bytes_max`"),
        None => {
            route.body_bytes_max = Some(BODY_SIZE.to_owned());
            if let Some(pass) = pass.filter(|_| !shared.is_whole) {
                let message = "bodies above 1 MiB get 413, as by default in nginx: if the `http` block has another \
                               client_max_body_size, change `body_bytes_max`";
                say(pass, message);
            }
        }
    }
    let Some(pass) = pass else { return };
    let upgrades = |one: &&Directive| one.word(0).eq_ignore_ascii_case("upgrade") && !one.word(1).is_empty();
    if !of_module(scope, Some(pass), "set_header").iter().any(upgrades) {
        let message = "nginx did not pass on Upgrade, but clients can now open WebSockets to the upstream: reject them \
                       there if they are unwanted";
        say(pass, message);
    }
    if scope.nearest_one("ignore_invalid_headers").is_none_or(|one| one.word(0) != "off") {
        let message = "nginx dropped request headers with names such as X.Role and, by default, X_Role: the upstream now \
                       gets them, unless the route sets or removes X-Role";
        say(pass, message);
    }
    let message = "the upstream's X-Accel-* headers have no effect: X-Accel-Redirect is removed instead of followed, and \
                   clients get the others and X-Pad";
    say(pass, message);
    let hidden = of_module(scope, Some(pass), "hide_header").into_iter().map(|one| one.word(0));
    let passed = of_module(scope, Some(pass), "pass_header");
    let count = hidden.len();
    for name in HIDDEN.into_iter().chain(hidden) {
        if draft.budget.spend(passed.len() + count, 8)
            && !passed.iter().any(|one| one.word(0).eq_ignore_ascii_case(name))
        {
            route.response_headers.remove(name);
        }
    }
}

/// The largest body that a block accepts, in bytes.
pub fn body_bytes(scope: &BlockScope<'_>) -> u64 {
    let size = scope.nearest_one("client_max_body_size").map_or("1m", |one| one.word(0)).to_ascii_lowercase();
    let units = [('k', 1 << 10), ('m', 1 << 20), ('g', 1 << 30)];
    let scaled = units.into_iter().find_map(|(letter, unit): (char, u64)| Some((size.strip_suffix(letter)?, unit)));
    let (number, unit) = scaled.unwrap_or((size.as_str(), 1));
    number.parse::<u64>().ok().filter(|number| *number > 0).map_or(u64::MAX, |number| number.saturating_mul(unit))
}

/// The directives such as `proxy_set_header` or `grpc_set_header` that apply to `pass`. Each module inherits its own.
pub fn of_module<'a>(scope: &BlockScope<'a>, pass: Option<&Directive>, suffix: &str) -> Vec<&'a Directive> {
    let module = if pass.is_some_and(|pass| pass.name == "grpc_pass") { "grpc" } else { "proxy" };
    scope.nearest(&[&format!("{module}_{suffix}")])
}
