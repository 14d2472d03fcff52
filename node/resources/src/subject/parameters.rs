//! The parameters of a request's path and query that its limits count by. Values are decoded, so that two spellings of
//! one value share a bucket. A caller must not be counted under one value while the upstream reads another.

use crate::{
    compile::{CompiledLimit, CompiledRoute},
    document::Per,
    route::conditions::RequestReadings,
};

/// The value of each counted parameter that a request has.
#[derive(Debug, Default)]
pub struct CountedParameters(Box<[(Per, Vec<u8>)]>);

/// A parameter for which upstreams may read different values.
#[derive(Debug, thiserror::Error)]
#[error("the value of {0} is ambiguous: send one value, under exactly this name")]
pub struct AmbiguousParameter(Per);

impl CountedParameters {
    /// Reads what `limits` count by. `paths` are the canonical path, then the others that an upstream may read it as.
    ///
    /// # Errors
    /// If an enforced limit counts by an ambiguous parameter. For a shadow limit, the request then has no value.
    pub fn read<'r>(
        route: &CompiledRoute,
        limits: impl Iterator<Item = &'r CompiledLimit>,
        paths: &(impl Iterator<Item = &'r str> + Clone),
        query: Option<&str>,
    ) -> Result<Self, AmbiguousParameter> {
        let (readings, mut found) = (RequestReadings::default(), Vec::new());
        for (limit, per) in limits.flat_map(|limit| limit.per.iter().map(move |per| (limit, per))) {
            let value = match (per, query) {
                (Per::Param(name), _) => of_path(route, name, paths.clone()),
                (Per::Query(name), Some(query)) => readings.only_value(query, name),
                _ => continue,
            };
            match value {
                ParameterValue::One(value) => found.push((per.clone(), value)),
                ParameterValue::Ambiguous if limit.is_enforced => return Err(AmbiguousParameter(per.clone())),
                ParameterValue::Ambiguous | ParameterValue::Absent => {}
            }
        }
        Ok(Self(found.into()))
    }

    /// The value of a parameter, if the request has one.
    #[must_use]
    pub fn get(&self, wanted: &Per) -> Option<&[u8]> {
        self.0.iter().find(|(per, _)| per == wanted).map(|(_, value)| value.as_slice())
    }
}

/// What upstreams may read for a parameter.
pub(crate) enum ParameterValue {
    Absent,
    One(Vec<u8>),
    Ambiguous,
}

fn of_path<'r>(route: &CompiledRoute, name: &str, paths: impl Iterator<Item = &'r str>) -> ParameterValue {
    let mut values = paths.filter_map(|path| route.pattern(path)?.decoded(name, path));
    let Some(first) = values.next() else { return ParameterValue::Absent };
    if values.all(|other| other == first) { ParameterValue::One(first) } else { ParameterValue::Ambiguous }
}
