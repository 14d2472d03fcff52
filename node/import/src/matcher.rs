//! Boolean rules that select a route, such as Kong's expressions and APISIX's `vars`, as lists of alternatives. Each
//! alternative becomes a route. `None` always means that a rule has no equivalent.

use crate::draft::{ConditionsDraft, TestDraft};

/// Maximum alternatives of one rule.
const ALTERNATIVES_MAX: usize = 64;
/// Maximum nesting of a rule, which bounds stack use.
pub const DEPTH_MAX: usize = 16;

/// Why a route that compares with a secret is left out.
pub const COMPARES_SECRET: &str = "a condition compares with what looks like a secret, which is not copied: add a route \
                                   that requires an API key, and import the secret as that key";

/// What a request must have. An empty list matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MatchDraft {
    pub hosts: Vec<String>,
    pub methods: Vec<String>,
    pub paths: Vec<PathTest>,
    pub conditions: ConditionsDraft,
    /// Whether a comparison with a secret is missing from `conditions`.
    pub has_secret: bool,
}

/// How a path is compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathTest {
    Exact(String),
    Prefix(String),
    /// An expression that matches from the start of the path.
    Regex(String),
}

impl MatchDraft {
    /// A test of one header.
    pub fn header(name: &str, test: TestDraft) -> Self {
        let headers = [(name.to_ascii_lowercase(), test)].into();
        Self { conditions: ConditionsDraft { headers, ..ConditionsDraft::default() }, ..Self::default() }
    }

    /// A test of one query parameter.
    pub fn query(name: &str, test: TestDraft) -> Self {
        let query = [(name.to_owned(), test)].into();
        Self { conditions: ConditionsDraft { query, ..ConditionsDraft::default() }, ..Self::default() }
    }

    /// Stands for a comparison with a secret.
    pub fn secret() -> Self {
        Self { has_secret: true, ..Self::default() }
    }

    pub fn scheme(scheme: &str) -> Option<Self> {
        let scheme = Some(["http", "https"].into_iter().find(|known| *known == scheme)?);
        Some(Self { conditions: ConditionsDraft { scheme, ..ConditionsDraft::default() }, ..Self::default() })
    }
}

/// Returns the alternatives of a whole rule.
///
/// # Errors
/// If one of them compares with a secret.
pub fn without_secrets(all: Vec<MatchDraft>) -> Result<Vec<MatchDraft>, &'static str> {
    if all.iter().any(|one| one.has_secret) { Err(COMPARES_SECRET) } else { Ok(all) }
}

/// The alternatives of "one and the other".
pub fn both(one: &[MatchDraft], other: &[MatchDraft]) -> Option<Vec<MatchDraft>> {
    fn either<T: Clone + PartialEq>(one: &[T], other: &[T]) -> Option<Vec<T>> {
        (one.is_empty() || other.is_empty() || one == other).then(|| if one.is_empty() { other } else { one }.to_vec())
    }
    if one.len() * other.len() > ALTERNATIVES_MAX {
        return None;
    }
    let pairs = one.iter().flat_map(|left| other.iter().map(move |right| (left, right)));
    let joined = pairs.map(|(left, right)| {
        Some(MatchDraft {
            hosts: either(&left.hosts, &right.hosts)?,
            methods: either(&left.methods, &right.methods)?,
            paths: either(&left.paths, &right.paths)?,
            conditions: left.conditions.and(&right.conditions)?,
            has_secret: left.has_secret || right.has_secret,
        })
    });
    joined.collect()
}

/// The alternatives of "one or the other". Those that differ only in their hosts, methods or paths are joined.
pub fn any(mut one: Vec<MatchDraft>, other: Vec<MatchDraft>) -> Option<Vec<MatchDraft>> {
    fn join<T: Clone + PartialEq>(known: &mut Vec<T>, new: &[T]) {
        if known.is_empty() || new.is_empty() {
            known.clear();
        } else {
            let missing: Vec<T> = new.iter().filter(|item| !known.contains(item)).cloned().collect();
            known.extend(missing);
        }
    }
    for new in other {
        let is_close = |known: &&mut MatchDraft| {
            let same = [known.hosts == new.hosts, known.methods == new.methods, known.paths == new.paths];
            known.conditions == new.conditions && same.into_iter().filter(|is_same| !is_same).count() <= 1
        };
        match one.iter_mut().find(is_close) {
            Some(known) => {
                join(&mut known.hosts, &new.hosts);
                join(&mut known.methods, &new.methods);
                join(&mut known.paths, &new.paths);
                known.has_secret |= new.has_secret;
            }
            None => one.push(new),
        }
    }
    (one.len() <= ALTERNATIVES_MAX).then_some(one)
}
