//! Sorts the filters of a rule and of its backends, and reads those for headers and mirrors.

use crate::{
    KubeKind,
    spec::{
        CorsFilter, FilterSpec, HeaderFilter, HeaderSpec, MirrorFilter, ObjectReference, RedirectFilter, RewriteFilter,
        RuleBody,
    },
    status::{StatusFault, UNSUPPORTED_VALUE, fault},
};
use resources::compile::MIRRORED_ALL;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A split's maximum of upstreams, less the one that `table` may add.
const BACKENDS_MAX: usize = 15;
const INCOMPATIBLE: &str = "IncompatibleFilters";

/// The filters of a rule.
#[derive(Default)]
pub(super) struct RuleFilters<'a> {
    pub request: Option<&'a HeaderFilter>,
    pub response: Option<&'a HeaderFilter>,
    pub mirrors: Vec<&'a MirrorFilter>,
    pub redirect: Option<&'a RedirectFilter>,
    pub rewrite: Option<&'a RewriteFilter>,
    pub cors: Option<&'a CorsFilter>,
    pub extension: Option<&'a ObjectReference>,
    /// For each backend, the changes to its own requests.
    pub of_backends: Vec<Option<Value>>,
}

impl<'a> RuleFilters<'a> {
    pub(super) fn new(body: &'a RuleBody, kind: KubeKind) -> Result<Self, StatusFault> {
        if body.session_persistence.is_some() {
            return Err(unsupported("sessionPersistence is not supported"));
        }
        if body.backend_refs.len() > BACKENDS_MAX {
            return Err(unsupported(format!("too many backends (maximum {BACKENDS_MAX})")));
        }
        let mut filters = Self::default();
        body.filters.iter().try_for_each(|filter| filters.add(filter, kind))?;
        for backend in &body.backend_refs {
            // The filters of a rule's only backend are the rule's. Its headers are not, if the rule has its own or a mirror.
            let (is_only, mut own) = (body.backend_refs.len() == 1, Self::default());
            for filter in &backend.filters {
                match (filter.kind == "RequestHeaderModifier", is_only) {
                    (true, _) if !is_only || filters.request.is_some() || !filters.mirrors.is_empty() => {
                        own.add(filter, kind)?
                    }
                    (_, true) => filters.add(filter, kind)?,
                    _ => return Err(unsupported("one of several backends can have only a RequestHeaderModifier")),
                }
            }
            filters.of_backends.push(own.request.map(header_changes).transpose()?.filter(|it| *it != json!({})));
        }
        let forwards = filters.rewrite.is_some() || !filters.mirrors.is_empty() || !body.backend_refs.is_empty();
        if filters.redirect.is_some() && forwards {
            return Err(fault(INCOMPATIBLE, "a rule with RequestRedirect can have no URLRewrite, mirror or backend"));
        }
        Ok(filters)
    }

    fn add(&mut self, filter: &'a FilterSpec, kind: KubeKind) -> Result<(), StatusFault> {
        fn own<'a, T>(filter: &FilterSpec, settings: Option<&'a T>) -> Result<&'a T, StatusFault> {
            let wrong = || unsupported(format!("the filter {} needs its own settings, and no others", filter.kind));
            settings.filter(|_| filter.settings() == 1).ok_or_else(wrong)
        }
        let is_http = kind == KubeKind::HttpRoute;
        let is_repeated = match filter.kind.as_str() {
            "RequestHeaderModifier" => {
                self.request.replace(own(filter, filter.request_header_modifier.as_ref())?).is_some()
            }
            "ResponseHeaderModifier" => {
                self.response.replace(own(filter, filter.response_header_modifier.as_ref())?).is_some()
            }
            "RequestRedirect" if is_http => {
                self.redirect.replace(own(filter, filter.request_redirect.as_ref())?).is_some()
            }
            "URLRewrite" if is_http => self.rewrite.replace(own(filter, filter.url_rewrite.as_ref())?).is_some(),
            "CORS" if is_http => self.cors.replace(own(filter, filter.cors.as_ref())?).is_some(),
            "ExtensionRef" => self.extension.replace(own(filter, filter.extension_ref.as_ref())?).is_some(),
            "RequestMirror" => return own(filter, filter.request_mirror.as_ref()).map(|it| self.mirrors.push(it)),
            name => return Err(unsupported(format!("the filter {name:?} is not supported"))),
        };
        if is_repeated {
            return Err(fault(INCOMPATIBLE, format!("a rule can have only one filter of the type {}", filter.kind)));
        }
        Ok(())
    }
}

pub(super) fn unsupported(message: impl Into<String>) -> StatusFault {
    fault(UNSUPPORTED_VALUE, message)
}

pub(super) fn header_changes(filter: &HeaderFilter) -> Result<Value, StatusFault> {
    // Only the first entry of a name counts.
    let values = |headers: &[HeaderSpec]| -> BTreeMap<String, String> {
        let mut values = BTreeMap::new();
        values.extend(headers.iter().rev().map(|header| (header.name.to_ascii_lowercase(), header.value.clone())));
        values
    };
    let removed: BTreeSet<String> = filter.remove.iter().map(|name| name.to_ascii_lowercase()).collect();
    if let Some(name) = removed.iter().find(|name| name.ends_with('*')) {
        return Err(unsupported(format!("the header {name:?} cannot be removed, because a final `*` makes a pattern")));
    }
    let changes =
        [("set", json!(values(&filter.set))), ("append", json!(values(&filter.add))), ("remove", json!(removed))];
    Ok(changes.into_iter().filter(|(_, value)| *value != json!({}) && *value != json!([])).collect())
}

/// A route's field `mirror`, unless nothing is mirrored. `upstream` names the upstream of a backend that gets copies.
pub(super) fn mirror_field<'f, B>(
    mirrors: impl Iterator<Item = (B, &'f MirrorFilter)>,
    mut upstream: impl FnMut(B) -> String,
) -> Result<Option<(String, Value)>, StatusFault> {
    let (mut list, all) = (Vec::new(), u64::from(MIRRORED_ALL));
    for (backend, filter) in mirrors {
        let fraction = filter.fraction.as_ref().map(|it| [it.numerator, it.denominator.unwrap_or(100)]);
        let [part, whole] = fraction.unwrap_or([filter.percent.unwrap_or(100), 100]).map(u64::from);
        if whole == 0 || part > whole || (fraction.is_some() && filter.percent.is_some()) {
            return Err(unsupported("a mirror needs either a percent or a fraction, of at most the whole"));
        }
        match (part * all).div_ceil(whole) {
            0 => {}
            share if share % (all / 100) == 0 => {
                list.push(json!({ "upstream": upstream(backend), "percent": share * 100 / all }));
            }
            share => list.push(json!({ "upstream": upstream(backend), "fraction": format!("{share}/{all}") })),
        }
    }
    let field = if list.len() > 1 { Some(list.into()) } else { list.pop() };
    Ok(field.map(|field| ("mirror".to_owned(), field)))
}
