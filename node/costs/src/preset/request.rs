//! Reads a request to a language model API. The client chooses all of it, so a request is rejected if the upstream may
//! read it differently, or if its response would not report the usage.

use super::{
    ModelCall, OutputBound, Preset, UsageRequest, form,
    json::JsonSpan,
    models::{self, ModelRole, NamedModels, check_name},
    operation::OperationPath,
    prompt,
};
use crate::{
    Decimal, StatedMaximum,
    request::{form_names, resembles_json},
    scan::folded,
};
use http::{HeaderMap, Method, Uri, header};
use percent_encoding::percent_decode_str;

/// Maximum length of a value that is read. Anything longer is neither a number nor a model with a price.
pub(super) const VALUE_BYTES_MAX: usize = 256;
/// The headers with which some servers let a request choose another method.
const METHOD_OVERRIDES: [&str; 3] = ["x-http-method-override", "x-http-method", "x-method-override"];

/// A request whose body has been read.
#[derive(Clone, Copy, Debug)]
pub struct ModelRequest<'r> {
    /// The method.
    pub method: &'r Method,
    /// The path and query that the upstream will receive.
    pub uri: &'r Uri,
    /// The headers.
    pub headers: &'r HeaderMap,
    /// The whole body.
    pub body: &'r [u8],
}

impl Preset {
    /// Reads what a request may cost.
    ///
    /// # Errors
    /// A sentence for the client, if the request cannot be metered.
    pub fn read(self, request: ModelRequest<'_>) -> Result<ModelCall, String> {
        let path = percent_decode_str(request.uri.path()).decode_utf8_lossy();
        let path = path.trim_end_matches('/');
        let segments = OperationPath::new(path, self);
        let operation = segments.operation();
        self.check_head(request)?;
        let mut call = ModelCall {
            preset: self,
            is_free: runs_no_model(request, &segments),
            models: NamedModels::default(),
            prompt: 0,
            output: OutputBound::default(),
            usage_request: None,
        };
        if call.is_free {
            return Ok(call);
        }
        if let Some(reason) = segments.unmetered(self) {
            return Err(reason.into());
        }
        // A proxy behind the gateway may decode the path before it looks for the query.
        let before_query = path.split_once(['?', '#']).map(|(start, _)| self.path_models(start));
        let mut in_path = self.path_models(path).into_iter().chain(before_query.into_iter().flatten());
        call.models.in_path = in_path.next().map(|model| check_name(model).map(|()| model.to_owned())).transpose()?;
        in_path.try_for_each(|model| call.models.add(model, ModelRole::Substitute))?;
        for (_, model) in query(request).filter(|(name, _)| name == "model" || name.starts_with("model[")) {
            call.models.add(&model, ModelRole::Substitute)?;
        }
        if request.body.is_empty() {
            call.output.choices = 1;
            return Ok(call);
        }
        let Some(body) = JsonSpan::object(request.body) else {
            // Audio and images are uploaded as forms.
            if self != Self::OpenAi || !is_multipart(request) || matches!(operation, "completions" | "responses") {
                return Err("the body determines the cost of the request, so it must be a JSON object in UTF-8".into());
            }
            call.output.choices =
                form::read(request.headers, request.body, segments.is_in("images"), &mut call.models)?;
            call.prompt = prompt::MEDIA_TOKENS;
            return Ok(call);
        };
        check_other_readings(request)?;
        // The background of an image is a colour.
        for name in ["background", "deferred"].into_iter().filter(|_| !segments.is_in("images")) {
            if flag(body, name)? {
                return Err(format!("a {name} call does not report its usage, so it cannot be metered: omit {name}"));
            }
        }
        let only_counts = matches!(operation, "counttokens" | "inputtokens");
        call.models.in_body = self.body_model(body, "model")?;
        if call.models.in_body.is_none() && self == Self::Gemini && operation == "interactions" {
            call.models.in_body = self.body_model(body, "agent")?;
        }
        if !only_counts {
            call.models.find_further(self, body)?;
        }
        call.prompt = prompt::estimate(body);
        call.output = match (self, operation) {
            (_, "embeddings" | "embedcontent" | "batchembedcontents") => OutputBound::default(),
            _ if only_counts => OutputBound::default(),
            (Self::OpenAi, _) => {
                let is_completion =
                    operation == "completions" || (operation != "responses" && member(body, &["messages"])?.is_some());
                call.usage_request = if is_completion { usage_request(body)? } else { None };
                openai_output(body, is_completion)?
            }
            (Self::Anthropic, _) => anthropic_output(body, &call.models)?,
            (Self::Gemini, _) => gemini_output(body)?,
        };
        Ok(call)
    }

    fn check_head(self, request: ModelRequest<'_>) -> Result<(), &'static str> {
        let mut upgrades = request.headers.get_all(header::UPGRADE).iter();
        if request.method == Method::CONNECT
            || upgrades.any(|to| String::from_utf8_lossy(to.as_bytes()).to_ascii_lowercase().contains("websocket"))
        {
            return Err("a WebSocket cannot be metered: use HTTP requests");
        }
        if self != Self::Gemini {
            return Ok(());
        }
        // Google's APIs share parameters that remove fields from a response, change its format, or change the method.
        let hides_usage = |(name, value): (String, String)| match name.trim_start_matches('$') {
            "alt" => !(value.to_ascii_lowercase().starts_with("json") || value.eq_ignore_ascii_case("sse")),
            name => matches!(name, "fields" | "callback" | "httpmethod"),
        };
        if query(request).any(hides_usage)
            || ["x-goog-fieldmask", "x-http-method-override"].iter().any(|name| request.headers.contains_key(*name))
        {
            return Err("the response must report its usage: omit field masks, method overrides and other formats");
        }
        Ok(())
    }

    /// The models in `/deployments/NAME/…` of Azure, in the older `/v1/engines/NAME/…`, or in `/models/NAME:OPERATION` of
    /// Google. If a path names several, the upstream may use any.
    fn path_models<'p>(self, path: &'p str) -> Vec<&'p str> {
        if self != Self::OpenAi {
            return Vec::from_iter(path.rsplit_once('/').and_then(|(_, last)| Some(last.rsplit_once(':')?.0)));
        }
        let segments: Vec<&str> = path.split(['/', '\\']).filter(|segment| !segment.is_empty()).collect();
        let named = segments.windows(2).zip([""].iter().chain(&segments)).filter_map(|(pair, before)| {
            let [collection, name] = *pair else { return None };
            // Other servers have `/engines/v1/…` and `/engines/llama.cpp/v1/…`, which name no model.
            let is_engine = collection.eq_ignore_ascii_case("engines") && before.eq_ignore_ascii_case("v1");
            (is_engine || collection.eq_ignore_ascii_case("deployments")).then_some(name)
        });
        // The upstream may end a name at a parameter.
        let cut = |name: &'p str| name.split_once(';').map(|(start, _)| start);
        named.flat_map(|name| [Some(name), cut(name)]).flatten().collect()
    }

    fn body_model(self, body: JsonSpan<'_>, field: &str) -> Result<Option<String>, String> {
        let Some(value) = member(body, &[field])? else { return Ok(None) };
        let model = value.string().filter(|model| model.len() <= VALUE_BYTES_MAX);
        let model = model.ok_or_else(|| format!("{field} must be a string of at most {VALUE_BYTES_MAX} bytes"))?;
        check_name(&model)?;
        let name = model.strip_prefix("models/").filter(|_| self == Self::Gemini);
        Ok(Some(name.unwrap_or(&model).to_owned()))
    }
}

/// Whether the upstream can only read, stop or delete something for this request.
fn runs_no_model(request: ModelRequest<'_>, path: &OperationPath) -> bool {
    let reads = (request.method.is_safe() || request.method == Method::DELETE) && request.body.is_empty();
    // Some SDKs send an empty object in place of no body.
    let stops = path.only_stops()
        && matches!(request.body.trim_ascii(), b"" | b"{}")
        && !query(request).any(|(name, _)| name == "model");
    (reads || stops)
        && !request.headers.keys().any(|name| METHOD_OVERRIDES.contains(&name.as_str().replace('_', "-").as_str()))
        && !query(request).any(|(name, _)| matches!(name.trim_start_matches('$'), "httpmethod" | "_method"))
}

/// The decoded parameters of the query, with their names in lower case.
fn query(request: ModelRequest<'_>) -> impl Iterator<Item = (String, String)> {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let pairs = request.uri.query().unwrap_or_default().split('&');
    // Some servers also split at `;`.
    let parts = pairs.clone().filter(|pair| pair.contains(';')).flat_map(|pair| pair.split(';'));
    let pairs = pairs.chain(parts).filter_map(|pair| pair.split_once('='));
    pairs.map(move |(name, value)| (decoded(name).to_ascii_lowercase(), decoded(value)))
}

/// Rejects JSON in which a server that obeys `Content-Type` would find other fields. Many clients declare a form by default.
fn check_other_readings(request: ModelRequest<'_>) -> Result<(), &'static str> {
    for declared in request.headers.get_all(header::CONTENT_TYPE) {
        let declared = String::from_utf8_lossy(declared.as_bytes()).to_ascii_lowercase();
        if declared.contains("x-www-form-urlencoded")
            && form_names(request.body).any(|name| models::is_priced_by(&name))
        {
            return Err("the body can be read as JSON and as a form: declare it as application/json");
        }
    }
    Ok(())
}

fn is_multipart(request: ModelRequest<'_>) -> bool {
    let media_type = request.headers.get(header::CONTENT_TYPE).map(|value| value.as_bytes().to_ascii_lowercase());
    media_type.is_some_and(|media_type| media_type.starts_with(b"multipart/form-data")) && !resembles_json(request.body)
}

/// Each API ignores the other's maximum, so that must not lower the reservation.
fn openai_output(body: JsonSpan<'_>, is_completion: bool) -> Result<OutputBound, String> {
    let mut choices = positive(maximum(body, &["n"])?).max(positive(maximum(body, &["best_of"])?)).unwrap_or(1);
    let stated = if is_completion {
        // Each of several prompts gets its own completions. An array of numbers is one prompt.
        let prompts = member(body, &["prompt"])?.into_iter().flat_map(JsonSpan::items);
        let prompts = prompts.filter(|prompt| prompt.is_array() || prompt.raw_string().is_some()).count();
        choices = choices.saturating_mul(prompts.max(1) as u64);
        maximum(body, &["max_completion_tokens"])?.or(maximum(body, &["max_tokens"])?)
    } else {
        maximum(body, &["max_output_tokens"])?
    };
    Ok(OutputBound { choices, stated: positive(stated), least: 0, extra: 0 })
}

/// Thinking is part of `max_tokens`. A fallback model may have a higher maximum, and an advisor has its own.
fn anthropic_output(body: JsonSpan<'_>, models: &NamedModels) -> Result<OutputBound, String> {
    let stated = positive(maximum(body, &["max_tokens"])?);
    Ok(OutputBound { choices: 1, stated, least: models.substitute_tokens, extra: models.helper_tokens })
}

/// Google's APIs accept each name in two spellings.
fn gemini_output(body: JsonSpan<'_>) -> Result<OutputBound, String> {
    let Some(config) = member(body, &["generationConfig", "generation_config"])? else {
        return Ok(OutputBound { choices: 1, stated: None, least: 0, extra: 0 });
    };
    let thinking = member(config, &["thinkingConfig", "thinking_config"])?;
    let budget = thinking.map(|thinking| maximum(thinking, &["thinkingBudget", "thinking_budget"])).transpose()?;
    Ok(OutputBound {
        choices: positive(maximum(config, &["candidateCount", "candidate_count"])?).unwrap_or(1),
        stated: positive(maximum(config, &["maxOutputTokens", "max_output_tokens"])?),
        least: 0,
        extra: budget.and_then(positive).unwrap_or(0),
    })
}

/// The change that makes a stream of completions report its usage, if the client has not asked for that.
fn usage_request(body: JsonSpan<'_>) -> Result<Option<UsageRequest>, String> {
    if !flag(body, "stream")? {
        return Ok(None);
    }
    let Some(options) = any_member(body, &["stream_options"])? else {
        return Ok(Some(UsageRequest::first_in(body, r#""stream_options":{"include_usage":true},"#)));
    };
    if options.text == b"null" || (options.is_object() && options.members().next().is_none()) {
        return Ok(Some(UsageRequest::in_place_of(options, r#"{"include_usage":true}"#)));
    }
    if !options.is_object() {
        return Err("stream_options must be an object".into());
    }
    Ok(match any_member(options, &["include_usage"])? {
        Some(value) if value.text == b"true" => None,
        Some(value) => Some(UsageRequest::in_place_of(value, "true")),
        None => Some(UsageRequest::first_in(options, r#""include_usage":true,"#)),
    })
}

/// Reads a Boolean. Lenient servers also take `1` and `"yes"` as true, so these are errors.
fn flag(object: JsonSpan<'_>, name: &str) -> Result<bool, String> {
    match member(object, &[name])?.map(|value| value.text) {
        Some(b"true") => Ok(true),
        Some(b"false") | None => Ok(false),
        Some(_) => Err(format!("{name} must be true or false")),
    }
}

fn maximum(object: JsonSpan<'_>, spellings: &[&str]) -> Result<StatedMaximum, String> {
    let Some(value) = member(object, spellings)? else { return Ok(StatedMaximum::Absent) };
    stated_maximum(value, &spellings.join(" or "))
}

pub(super) fn stated_maximum(value: JsonSpan<'_>, name: &str) -> Result<StatedMaximum, String> {
    let text = Some(value.raw_string().unwrap_or(value.text)).filter(|text| text.len() <= VALUE_BYTES_MAX);
    let stated = text.map(StatedMaximum::read).filter(|stated| *stated != StatedMaximum::Unreadable);
    stated.ok_or_else(|| format!("{name} must be a number"))
}

/// A maximum that is a bound. Servers may read anything below 1 as "no limit".
pub(super) fn positive(stated: StatedMaximum) -> Option<u64> {
    match stated {
        StatedMaximum::AtMost(number) if number >= Decimal::ONE => Some(number.rounded_up()),
        _ => None,
    }
}

/// Like [`any_member`], but `null` counts as absent.
fn member<'t>(object: JsonSpan<'t>, spellings: &[&str]) -> Result<Option<JsonSpan<'t>>, String> {
    Ok(any_member(object, spellings)?.filter(|value| value.text != b"null"))
}

/// The member with one of these names. Parsers differ on repeated names and on letter case, so both are errors.
fn any_member<'t>(object: JsonSpan<'t>, spellings: &[&str]) -> Result<Option<JsonSpan<'t>>, String> {
    let mut found = None;
    for (name, value) in object.members() {
        if let Some(spelling) = spellings.iter().find(|spelling| folded(spelling).eq(folded(&name)))
            && (found.replace(value).is_some() || *spelling != name)
        {
            return Err(format!("{spelling} determines the cost of the request: state it once, in this spelling"));
        }
    }
    Ok(found)
}
