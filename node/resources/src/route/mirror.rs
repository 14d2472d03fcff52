//! `mirror`: a second upstream that gets copies of a route's requests.

use crate::{
    compile::{CompiledUpstream, Read},
    document::Route,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Path},
    tree::YamlNode,
};
use machine::Name;
use serde::Serialize;
use std::{collections::HashMap, sync::Arc};

pub(crate) const MIRROR: FieldTable = FieldTable::new(
    "mirror",
    &[
        FieldSpec::new("upstream", Is::Name, "The upstream that gets the copies.").required(),
        FieldSpec::new("percent", Is::Integer(1, 100), "The percentage of requests to copy.").or("100"),
    ],
);

/// An upstream that gets copies of requests. Its responses are discarded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MirrorTo {
    /// The upstream's name.
    pub upstream: Name,
    /// The percentage of requests that are copied. Defaults to 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percent: Option<u32>,
}

impl DocumentReader<'_> {
    /// `mirror: { upstream: orders-next, percent: 10 }`
    pub(crate) fn mirror(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<MirrorTo> {
        let fields = self.fields(node, path, &MIRROR)?;
        let upstream = self.required(&fields, node, path, "upstream", Self::upstream_name);
        let percent = self.field(&fields, path, "percent", |reader, node, path| reader.number(node, path, 1, 100));
        Some(MirrorTo { upstream: upstream?, percent })
    }
}

/// The upstream that gets copies of a route's requests. If it is unusable, the route keeps serving without a mirror.
pub(crate) fn upstream(
    route: &Route,
    by_name: &HashMap<&Name, &Read<CompiledUpstream>>,
) -> Option<(Arc<CompiledUpstream>, u32)> {
    let mirror = route.mirror.as_ref()?;
    let upstream = by_name.get(&mirror.upstream)?.as_ref().ok()?;
    Some((Arc::clone(upstream), mirror.percent.unwrap_or(100)))
}
