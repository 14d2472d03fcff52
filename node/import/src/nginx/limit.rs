//! `limit_req`: one leaky bucket per value of a variable, local to each machine.

mod zones;

pub use zones::ZoneUses;

use super::{BlockScope, NginxGlobals, remark};
use crate::{
    draft::{Draft, RouteDraft},
    remark::RemarkKind,
};
use serde_json::{Map, json};

/// Adds the limits that apply to a location.
pub fn apply(draft: &mut Draft, shared: &NginxGlobals<'_>, scope: &BlockScope<'_>, route: &mut RouteDraft) {
    let mut of_guests = Vec::new();
    for limit in scope.nearest(&["limit_req"]) {
        let name = limit.words.iter().find_map(|word| word.strip_prefix("zone=")).unwrap_or_default();
        let Some(zone) = shared.zones.get(name) else {
            route.remarks.push(remark(
                RemarkKind::Exposed,
                limit,
                format!(
                    "limit_req: unknown zone {name}, so the limit is not imported: include its limit_req_zone and \
                         import again"
                ),
            ));
            continue;
        };
        let rate = zone.words.iter().find_map(|word| word.strip_prefix("rate=")).and_then(rate);
        let (Some(per), Some(rate)) = (subject(zone.word(0)), rate) else {
            let message = format!(
                "limit_req_zone {name}: unsupported key or rate, so the limit is not imported: add a limit \
                         per IP address, header or route"
            );
            route.remarks.push(remark(RemarkKind::Exposed, zone, message));
            continue;
        };
        let per = route.guard.subject_instead_of(&per).map_or(per, str::to_owned);
        if zone.word(0).ends_with("uri") && per == "route" {
            let message = format!(
                "limit_req_zone {name}: all paths of a route now share one limit instead of one each: raise \
                         the rate, or split the route"
            );
            draft.remark_once(remark(RemarkKind::Changed, zone, message));
        } else if per == "route" {
            let message = format!(
                "limit_req_zone {name}: each route now counts separately, so a host with several routes admits more \
                 requests: divide the rate among them"
            );
            draft.remark_once(remark(RemarkKind::Exposed, zone, message));
        }
        if let Some(header) = per.strip_prefix("header:") {
            let message = format!(
                "limit_req_zone {name}: requests without the header {header} were not counted, but now share one \
                 count: to exempt them, add a route without the limit that matches `present: false`"
            );
            draft.remark_once(remark(RemarkKind::Changed, zone, message));
        }
        if scope.nearest_one("auth_basic").is_some_and(|one| one.word(0) != "off") {
            draft.remark_once(remark(RemarkKind::Changed, limit, format!("limit_req: {}", crate::limit::BEFORE_LOGIN)));
        }
        let burst =
            limit.words.iter().find_map(|word| word.strip_prefix("burst=")).and_then(|text| text.parse::<u64>().ok());
        let waits = burst.is_some() && !limit.words.iter().any(|word| word == "nodelay");
        let message = "limit_req without nodelay: requests within the burst now pass immediately instead of being \
                       delayed: lower `burst` if the upstream needs it";
        if waits && draft.is_news(message) {
            route.remarks.push(remark(RemarkKind::Changed, limit, message));
        }
        let mut fields = Map::new();
        fields.insert("rate".to_owned(), json!(rate));
        // nginx's `burst` counts requests in addition to the first.
        fields.insert("burst".to_owned(), json!(burst.unwrap_or_default().saturating_add(1)));
        fields.insert("per".to_owned(), json!(per));
        fields.insert("scope".to_owned(), json!("node"));
        if scope.nearest_one("limit_req_dry_run").is_some_and(|one| one.word(0) == "on") {
            fields.insert("mode".to_owned(), json!("shadow"));
        }
        let own = shared.zone_uses.put(draft, name, limit, "burst", fields);
        if !route.limits.contains(&own) {
            // A guest sends no credential, and nginx does not count an empty key.
            of_guests.extend((per != "key").then(|| own.clone()));
            route.limits.push(own);
        }
    }
    route.anonymous_limits = (of_guests != route.limits).then_some(of_guests);
}

/// Converts `10r/s` to `10/s`.
fn rate(text: &str) -> Option<String> {
    let (number, unit) = text.split_once("r/")?;
    let unit = match unit {
        "s" => "s",
        "m" => "min",
        _ => return None,
    };
    Some(format!("{}/{unit}", number.parse::<u64>().ok().filter(|number| *number > 0)?))
}

/// Maps a zone's key variable to a limit's `per`.
fn subject(variable: &str) -> Option<String> {
    match variable {
        "$binary_remote_addr" | "$remote_addr" => Some("ip".to_owned()),
        "$server_name" | "$host" | "$uri" | "$request_uri" => Some("route".to_owned()),
        _ => {
            let name = variable.strip_prefix("$http_")?;
            let is_name = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
            is_name.then(|| format!("header:{}", name.replace('_', "-")))
        }
    }
}
