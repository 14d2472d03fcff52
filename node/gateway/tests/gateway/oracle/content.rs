//! The markers and spellings of content: the places of a masked value, the ways to write a body, and listings.

use super::{
    case::*,
    laws::Breach,
    model::Permitted,
    rig::{PIN, Seen},
    spelling::Letter,
};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

/// The paths of every mask. Each selects one marker of [`add_markers`].
pub const MASKED: [&str; 7] = [
    "result.pin",
    "result.rows.*.pin",
    "result.keyed[*].pin",
    "result.codes.*",
    "result.flat.pin",
    "result.quoted.pin",
    "result.structuredContent.pin",
];
const FORM: &str = "application/x-www-form-urlencoded";
/// The value in a tool's result. Only a route with `mcp` knows that the text repeats it.
const TOOL_PIN: &str = "tool-marker";
/// A collection that a model's provider keeps for all callers together.
const STORED: &str = "files";

pub fn add_markers(result: &mut Value, intent: &Intent) {
    let holder = json!({ "pin": PIN });
    (result["rows"], result["keyed"], result["codes"]) = (json!([holder]), json!({ "k": holder }), json!([PIN]));
    (result["flat.pin"], result["quoted"]) = (PIN.into(), holder.to_string().into());
    if intent.content == Content::Search {
        let data = json!({ "pin": TOOL_PIN });
        result["content"] = json!([{ "text": data.to_string() }, { "text": format!("It is {TOOL_PIN}.") }]);
        result["structuredContent"] = data;
    }
}

/// Lets an operation take a form too.
pub fn add_form(content: &mut Value) {
    content[FORM] = json!({ "schema": { "required": ["id"], "properties": { "id": { "type": "integer" } } } });
}

/// Gives each group the guards, header rules and quotas of its base route, and its mask unless it has the same.
pub fn with_base_masks(mut routes: Vec<RouteSketch>) -> Vec<RouteSketch> {
    use Opt::*;
    let Some(base) = routes.iter().find(|route| route.is_mcp && !route.is_group).cloned() else { return routes };
    let mask = base.mask().map(|mask| (mask, base.has(Reveal)));
    let alone = [TenantQuota, CallerQuota, ClusterQuota, CopyKey, RemoveSpelledKey, Public, AlwaysPublic, SetVary];
    let alone = alone.into_iter().chain([Service, Firewall, Cors, Harmless]).map(|option| vec![option]);
    let rivals = [vec![SetUser, DefaultUser], vec![Schema, Api], vec![CostInHeader, CostInBody]];
    for group in routes.iter_mut().filter(|route| route.is_group) {
        group.base_mask = mask.filter(|(mask, _)| group.mask() != Some(*mask));
        for options in alone.clone().chain(rivals.clone()).filter(|options| base.has_any(options)) {
            group.options.retain(|option| !options.contains(option));
            group.options.extend(options.into_iter().filter(|option| base.has(*option)));
        }
    }
    routes
}

/// A route as its file has it. A group leaves out what the gateway must take from its base route.
pub fn as_written(route: &RouteSketch, routes: &[RouteSketch]) -> RouteSketch {
    use Opt::*;
    let mut written = route.clone();
    if let Some(base) = routes.iter().find(|base| route.is_group && base.is_mcp && !base.is_group) {
        let left_out = [CallerQuota, ClusterQuota, SetUser, CopyKey, Public, Service, Schema, Api, Firewall, Cors];
        written.options.retain(|option| !left_out.contains(option) || !base.has(*option));
    }
    written
}

impl Permitted<'_> {
    pub fn has_base_mask(&self) -> bool {
        let is_beta = self.caller.as_ref().is_some_and(|caller| caller.roles.contains(&"beta"));
        self.route.base_mask.is_some_and(|(mask, reveals)| match mask {
            Opt::MaskUnlessRole => !is_beta,
            Opt::MaskUnlessPermitted => !(is_beta && reveals),
            _ => true,
        })
    }
}

/// The path of a listing in the folder `start`.
pub fn listing(start: &str, intent: &Intent) -> String {
    format!("{start}/{}", if intent.forges { STORED.to_uppercase() } else { STORED.to_owned() })
}

impl Letter {
    /// Writes the body as a form, or as JSON that does not say so. Only `FormType` is valid and harmless.
    pub fn twist_body(&mut self, twist: Twist, intent: &Intent) {
        let Some(members) = self.body.strip_prefix(b"{") else { return };
        let fields = match twist {
            _ if intent.content == Content::NoId && !matches!(twist, Twist::NoType | Twist::Escaped) => "note=none",
            Twist::FormType => "id=1",
            Twist::RivalFirst => "id=x&id=1",
            Twist::Capitals => "id=1&ID=x",
            Twist::Brackets => "id=1&id%5Bnot%5D=x",
            _ => "",
        };
        self.body = match fields {
            "" => [br#"{"note":"\u0061ttack","#, members].concat().into(),
            fields => fields.into(),
        };
        self.set("content-type", FORM);
        self.headers.retain(|(name, _)| twist != Twist::NoType || name != "content-type");
    }
}

/// `forwarded` is the request at the upstream.
pub fn judge(
    step: &RequestStep,
    seen: &Seen,
    served: &Permitted<'_>,
    forwarded: Option<&Letter>,
) -> Result<(), Breach> {
    let route = served.route;
    let require = |law, holds: bool, how: &str| if holds { Ok(()) } else { Err((law, how.to_owned())) };
    let shows_pin = route.is_mcp && String::from_utf8_lossy(&seen.heard.body).contains(TOOL_PIN);
    require("markers: tool's text", !(shows_pin && served.is_masked()), "the pin is not masked")?;
    let is_valid_form = step.twists == [(Mention::Body, Twist::FormType)] && step.intent.content != Content::NoId;
    let is_rejected = matches!(seen.logged["reason"].as_str(), Some("schema" | "unreadable" | "media-type"));
    require("model: form", !(is_valid_form && route.has(Opt::Api) && is_rejected), "a valid form is rejected")?;
    let Some(letter) = forwarded else { return Ok(()) };
    let body = percent_decode_str(&String::from_utf8_lossy(&letter.body)).decode_utf8_lossy().to_lowercase();
    if route.has(Opt::Api) && letter.lines("content-type") == [FORM] {
        let ids = Vec::from_iter(body.split('&').filter(|field| field.starts_with("id")));
        require("one reading: form", ids == ["id=1"], "it does not match the schema")?;
    }
    let is_attack = body.replace("\\u0061", "a").contains("attack");
    require("one reading: body", !(route.has(Opt::Firewall) && is_attack), "the firewall has not read it as JSON")?;
    let is_listing = letter.method == "GET" && letter.normalized_path(route).to_lowercase().ends_with(STORED);
    require("markers: listing", !(route.has(Opt::ModelCut) && is_listing), "it lists the objects of all callers")
}
