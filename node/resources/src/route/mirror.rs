//! `mirror`: further upstreams that get copies of a route's requests.

use crate::{
    compile::{CompiledUpstream, Read},
    document::Route,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Path},
    tree::{Value, YamlNode},
};
use machine::Name;
use serde::{Serialize, Serializer};
use std::{collections::HashMap, fmt, sync::Arc};

/// Maximum mirrors of a route. Each copy takes one of a worker's few places for copies.
const MIRRORS_MAX: usize = 8;
/// The share of a compiled mirror that gets every request.
pub const MIRRORED_ALL: u32 = 1_000_000;

const MIRROR: FieldTable = FieldTable::new(
    "mirror",
    &[
        FieldSpec::new("upstream", Is::Name, "The upstream that gets the copies.").required(),
        FieldSpec::new("percent", Is::Integer(1, 100), "The percentage of requests to copy.").or("100"),
        FieldSpec::new("fraction", Is::Text, "Instead of `percent`, a share such as `1/1000`."),
    ],
);

pub(super) const FIELD: FieldSpec = FieldSpec::new(
    "mirror",
    Is::Either(&[Is::Table(&MIRROR), Is::List(&Is::Table(&MIRROR))]),
    "An upstream that gets copies of requests, or a list of at most 8.",
)
.upstream_only();

/// An upstream that gets copies of requests. Its responses are discarded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MirrorTo {
    /// The upstream's name.
    pub upstream: Name,
    /// The percentage of requests that are copied. Defaults to 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percent: Option<u32>,
    /// A finer share, instead of `percent`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fraction: Option<MirroredFraction>,
}

/// A numerator above 0, and a denominator from that to [`MIRRORED_ALL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirroredFraction(u32, u32);

impl MirroredFraction {
    fn read(text: &str) -> Result<Self, String> {
        let numbers =
            text.split_once('/').and_then(|(part, whole)| Some(Self(part.parse().ok()?, whole.parse().ok()?)));
        let valid = numbers.filter(|Self(part, whole)| 0 < *part && part <= whole && *whole <= MIRRORED_ALL);
        valid.ok_or_else(|| format!("{text:?} is not a fraction from 1/{MIRRORED_ALL} to 1/1: write 1/1000"))
    }
}

impl fmt::Display for MirroredFraction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0, self.1)
    }
}

impl Serialize for MirroredFraction {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl MirrorTo {
    /// The copied share, out of [`MIRRORED_ALL`].
    fn share(&self) -> u32 {
        let MirroredFraction(part, whole) = self.fraction.unwrap_or(MirroredFraction(self.percent.unwrap_or(100), 100));
        u32::try_from(u64::from(part) * u64::from(MIRRORED_ALL) / u64::from(whole)).unwrap_or(MIRRORED_ALL)
    }
}

/// A single mirror is stored without a list, as every release reads it.
pub(super) fn serialize<S: Serializer>(mirrors: &[MirrorTo], serializer: S) -> Result<S::Ok, S::Error> {
    match mirrors {
        [only] => only.serialize(serializer),
        several => several.serialize(serializer),
    }
}

impl DocumentReader<'_> {
    /// `mirror: { upstream: orders-next, percent: 10 }`, or a list of such.
    pub(super) fn mirrors(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<MirrorTo>> {
        if !matches!(node.value, Value::List(_)) {
            return self.mirror(node, path).map(|only| vec![only]);
        }
        let mirrors = self.list(node, path, Self::mirror)?;
        if mirrors.len() > MIRRORS_MAX {
            self.wrong(node.position, path, format!("too many mirrors: {} (maximum {MIRRORS_MAX})", mirrors.len()));
        }
        Some(mirrors)
    }

    fn mirror(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<MirrorTo> {
        let fields = self.fields(node, path, &MIRROR)?;
        let upstream = self.required(&fields, node, path, "upstream", Self::upstream_name);
        let percent = self.field(&fields, path, "percent", |reader, node, path| reader.number(node, path, 1, 100));
        let fraction = self
            .field(&fields, path, "fraction", |reader, node, path| reader.parsed(node, path, MirroredFraction::read));
        if percent.is_some() && fraction.is_some() {
            self.wrong(
                node.position,
                &Path::Key(path, "fraction"),
                "cannot be combined with percent: keep one of the two",
            );
        }
        Some(MirrorTo { upstream: upstream?, percent, fraction })
    }
}

impl Route {
    /// The upstreams that get copies, each with its field.
    pub(super) fn mirrored_upstreams(&self) -> impl Iterator<Item = (&Name, String)> {
        self.mirror.iter().enumerate().map(|(index, mirror)| match self.mirror.len() {
            1 => (&mirror.upstream, "mirror.upstream".to_owned()),
            _ => (&mirror.upstream, format!("mirror[{index}].upstream")),
        })
    }
}

/// The upstreams that get copies of a route's requests. If one is unusable, the route keeps serving without it.
pub(crate) fn upstreams(
    route: &Route,
    by_name: &HashMap<&Name, &Read<CompiledUpstream>>,
) -> Vec<(Arc<CompiledUpstream>, u32)> {
    let usable = |mirror: &MirrorTo| Some((Arc::clone(by_name.get(&mirror.upstream)?.as_ref().ok()?), mirror.share()));
    route.mirror.iter().filter_map(usable).collect()
}
