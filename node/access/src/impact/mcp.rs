//! Notes on the tools that a change opens, closes or moves. No consumer's decision on a route shows them.

use resources::compile::CompiledRoute;
use std::sync::Arc;

/// Maximum tools named in one list of a note.
const NAMED_MAX: usize = 10;

pub(super) fn note(old: Option<&Arc<CompiledRoute>>, new: Option<&Arc<CompiledRoute>>) -> Option<String> {
    let name = &old.or(new)?.name;
    let (before, after) = (old.and_then(|route| route.mcp()), new.and_then(|route| route.mcp()));
    if before.is_some() && after.is_none() && new.is_some() {
        return Some(format!("the route {name} no longer has `mcp`, so it forwards the calls of all tools"));
    }
    let [needed, needs] = [before, after].map(|mcp| mcp.map_or([].as_slice(), |mcp| mcp.needed_scopes()));
    let of_scopes = (before.is_some() && after.is_some() && needed != needs).then(|| match needs {
        [] => "no longer needs scopes".to_owned(),
        _ => format!("now needs the scopes {}", needs.join(", ")),
    });
    let [before, after] = [before, after].map(|mcp| mcp.map_or([].as_slice(), |mcp| &mcp.tools));
    let changes = [("now serves", only_in(after, before)), ("no longer serves", only_in(before, after))];
    let changes = changes.into_iter().filter_map(|(verb, tools)| Some(format!("{verb} the tools {}", tools?)));
    let changes = Vec::from_iter(changes.chain(of_scopes)).join(", and ");
    (!changes.is_empty()).then(|| format!("the route {name} {changes}"))
}

/// Both lists are sorted.
fn only_in(one: &[String], other: &[String]) -> Option<String> {
    let tools = Vec::from_iter(one.iter().filter(|tool| other.binary_search(tool).is_err()));
    let more = (tools.len() > NAMED_MAX).then(|| format!("{} more", tools.len() - NAMED_MAX));
    let named = tools.iter().take(NAMED_MAX).map(|tool| format!("{tool:?}")).chain(more);
    (!tools.is_empty()).then(|| Vec::from_iter(named).join(", "))
}
