//! Translates a route's `vars`: a list of comparisons such as `[http_x_version, "==", "2"]`, optionally nested under
//! `AND` and `OR`.

use crate::{
    draft::TestDraft,
    lookup::Lookup,
    matcher::{self, DEPTH_MAX, MatchDraft},
    secret,
};

/// The alternatives of the list. `None` if it has no equivalent.
pub fn read(vars: Lookup<'_>) -> Option<Vec<MatchDraft>> {
    if vars.is_map() && vars.has_content() { None } else { group(&vars.items(), 0) }
}

fn group(items: &[Lookup<'_>], depth: usize) -> Option<Vec<MatchDraft>> {
    let word = items.first().and_then(|first| first.lenient().text());
    let mut inner = items.iter().skip(usize::from(word.is_some())).map(|item| {
        (depth < DEPTH_MAX && item.lenient().text().is_none()).then(|| group(&item.items(), depth + 1)).flatten()
    });
    match word.as_deref() {
        None | Some("AND") => inner.try_fold(vec![MatchDraft::default()], |all, one| matcher::both(&all, &one?)),
        Some("OR") => inner.try_fold(Vec::new(), |all, one| matcher::any(all, one?)).filter(|all| !all.is_empty()),
        Some(variable) => match items {
            [_, operator, value] => comparison(variable, &operator.lenient().text()?.to_ascii_lowercase(), *value),
            _ => None,
        },
    }
}

fn comparison(variable: &str, operator: &str, value: Lookup<'_>) -> Option<Vec<MatchDraft>> {
    let test = match operator {
        "==" => TestDraft::OneOf(vec![value.text()?]),
        "in" => TestDraft::OneOf(Some(value.texts()).filter(|values| !values.is_empty())?),
        "~~" | "~*" => TestDraft::search(&value.text()?, operator == "~*")?,
        _ => return None,
    };
    let name = ["arg_", "http_", "cookie_"].into_iter().find_map(|kind| variable.strip_prefix(kind));
    if name.is_some_and(|name| value.texts().iter().any(|text| secret::is_compared(name, text))) {
        return Some(vec![MatchDraft::secret()]);
    }
    if let Some(name) = variable.strip_prefix("arg_") {
        return Some(vec![MatchDraft::query(name, test)]);
    }
    if let Some(name) = variable.strip_prefix("http_") {
        return Some(vec![MatchDraft::header(&name.replace('_', "-"), test)]);
    }
    let TestDraft::OneOf(values) = test else { return None };
    if let Some(name) = variable.strip_prefix("cookie_") {
        let values: Vec<String> = values.iter().map(|value| regex::escape(value)).collect();
        let cookie = format!("(.*; *)?(?i:{})=({})(;.*)?", regex::escape(name), values.join("|"));
        return Some(vec![MatchDraft::header("cookie", TestDraft::regex(cookie)?)]);
    }
    match variable {
        "request_method" => Some(vec![MatchDraft { methods: values, ..MatchDraft::default() }]),
        "scheme" => values.iter().map(|scheme| MatchDraft::scheme(scheme)).collect(),
        _ => None,
    }
}
