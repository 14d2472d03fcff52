//! Compiled schemas and APIs, and the validation settings of routes.

use super::Read;
use crate::{
    document::{RequestDescription, RequestValidation, Resource, Route, ValidationMode},
    resource_set,
};
use machine::{Name, Registry, resource::Kind};
use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
};
use validation::{ApiResponseRules, ApiRules, BodySchema};

/// Default maximum size of a validated body. Larger bodies are mostly files, which no schema describes.
pub const CHECKED_BYTES_DEFAULT: u64 = 1024 * 1024;
/// The largest size that a route can configure, because the whole body is buffered.
pub const CHECKED_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// A compiled JSON Schema or API description.
#[derive(Debug)]
pub struct CompiledSchema {
    /// A schema or an API.
    pub kind: Kind,
    /// The document's name.
    pub name: Name,
    /// The revision that it was compiled from.
    pub revision: u64,
    /// The rules for validating requests.
    pub rules: RequestRules,
    /// The rules for validating responses, compiled when a route first needs them.
    answers: OnceLock<Result<Arc<ApiResponseRules>, Arc<str>>>,
}

/// The rules for validating requests.
#[derive(Debug)]
pub enum RequestRules {
    /// Validates only the body.
    Body(Arc<BodySchema>),
    /// Validates the path, parameters and body.
    Api(Box<ApiRules>),
}

/// The validation settings of a route.
#[derive(Clone, Debug)]
pub struct RouteValidation {
    /// The schema or API that describes requests.
    pub schema: Arc<CompiledSchema>,
    /// The prefix of the API's paths, if it overrides the one in the API's document.
    pub base_path: Option<String>,
    /// Whether invalid requests are reported and passed instead of rejected.
    pub reports: bool,
    /// Maximum bytes of a validated body.
    pub bytes_max: u64,
    /// The settings for validating responses, or `None` if they are not validated.
    pub answers: Option<ResponseValidation>,
}

/// The response validation settings of a route.
#[derive(Clone, Debug)]
pub struct ResponseValidation {
    /// The API's description of its responses.
    pub rules: Arc<ApiResponseRules>,
    /// Whether invalid responses are reported and passed instead of rejected.
    pub reports: bool,
}

/// Compiles all schemas and APIs, reusing unchanged ones.
pub(super) fn compile_all(
    registry: &Registry,
    before: &[Arc<CompiledSchema>],
    unreadable: &mut Vec<String>,
) -> Vec<((Kind, Name), Read<CompiledSchema>)> {
    let known: HashMap<(Kind, &Name), &Arc<CompiledSchema>> =
        before.iter().map(|schema| ((schema.kind, &schema.name), schema)).collect();
    let documents = [Kind::Schema, Kind::Api]
        .into_iter()
        .flat_map(|kind| registry.documents_of(kind).map(move |(name, document)| (kind, name, document)));
    documents
        .map(|(kind, name, document)| {
            let key = (kind, name.clone());
            if let Some(schema) = known.get(&(kind, name)).filter(|schema| schema.revision == document.revision) {
                return (key, Ok(Arc::clone(schema)));
            }
            let rules = resource_set::stored(kind, name, document).and_then(|resource| match resource {
                Resource::Schema(schema) => BodySchema::compile(&schema)
                    .map(|schema| RequestRules::Body(Arc::new(schema)))
                    .map_err(|error| error.to_string()),
                Resource::Api(api) => ApiRules::compile(&api)
                    .map(|api| RequestRules::Api(Box::new(api)))
                    .map_err(|error| error.to_string()),
                _ => Err("it is neither a schema nor an api".to_owned()),
            });
            let compiled = match rules {
                Ok(rules) => {
                    let (name, revision, answers) = (name.clone(), document.revision, OnceLock::new());
                    Ok(Arc::new(CompiledSchema { kind, name, revision, rules, answers }))
                }
                Err(reason) => {
                    unreadable.push(format!("{kind} {name}: {reason}"));
                    Err(format!("{kind} {name}: {reason}").into())
                }
            };
            (key, compiled)
        })
        .collect()
}

impl CompiledSchema {
    /// The rules for validating responses, compiled on first use. `registry` must be the one that this schema was
    /// compiled from.
    fn answers(&self, registry: &Registry) -> Result<Arc<ApiResponseRules>, Arc<str>> {
        let compile = || {
            let document =
                registry.documents.get(&(self.kind, self.name.clone())).ok_or("the document no longer exists")?;
            match resource_set::stored(self.kind, &self.name, document)? {
                Resource::Api(api) => ApiResponseRules::compile(&api).map(Arc::new).map_err(|error| error.to_string()),
                _ => Err("it is not an api, so it describes no responses".to_owned()),
            }
        };
        let compiled = || compile().map_err(|reason| format!("{} {}: {reason}", self.kind, self.name).into());
        self.answers.get_or_init(compiled).clone()
    }
}

/// The validation settings of a route. On an error, the route admits nothing.
pub(super) fn of_route(
    route: &Route,
    schemas: &HashMap<(Kind, &Name), &Read<CompiledSchema>>,
    registry: &Registry,
) -> Result<Option<Arc<RouteValidation>>, Arc<str>> {
    let Some(RequestValidation { description, base_path, mode, responses }) = &route.validate else { return Ok(None) };
    let (kind, name) = description.document();
    let schema = match schemas.get(&(kind, name)) {
        Some(schema) => (*schema).clone()?,
        None => return Err(format!("unknown {kind} {name:?}").into()),
    };
    let bytes_max = route.body_bytes_max.unwrap_or(CHECKED_BYTES_DEFAULT).min(CHECKED_BYTES_MAX);
    let (base_path, reports) = (base_path.clone(), *mode == ValidationMode::Report);
    let answers = match responses {
        Some(mode) => {
            Some(ResponseValidation { rules: schema.answers(registry)?, reports: *mode == ValidationMode::Report })
        }
        None => None,
    };
    Ok(Some(Arc::new(RouteValidation { schema, base_path, reports, bytes_max, answers })))
}

/// The route's maximum body size. If the route rejects invalid bodies, it also rejects bodies too large to check. This
/// does not apply to an API, which can describe files that are not checked.
pub(crate) fn body_bytes_max(route: &Route, said: Option<u64>) -> Option<u64> {
    let is_checked = match &route.validate {
        Some(RequestValidation { description: RequestDescription::Body(_), mode, .. }) => {
            *mode == ValidationMode::Block
        }
        _ => false,
    };
    let is_searched = route.firewall.as_ref().is_some_and(|firewall| firewall.mode == ValidationMode::Block);
    if (is_checked || is_searched) && route.body_bytes_max.is_none() {
        return Some(said.unwrap_or(CHECKED_BYTES_DEFAULT).min(CHECKED_BYTES_DEFAULT));
    }
    said
}
