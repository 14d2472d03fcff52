//! Plugins that respond instead of the upstream.

use crate::{
    answer::{self, ResponseDraft},
    draft::{Draft, RouteDraft},
    plugin::PluginUse,
    remark::RemarkKind,
};

pub fn apply(draft: &mut Draft, plugin: &PluginUse<'_>, route: &mut RouteDraft) {
    let config = plugin.config;
    // A global rule or `fault-injection` has rejected the request before this plugin runs.
    if matches!(route.answer, Some(ResponseDraft::Fixed { status: 400.., .. })) {
        return;
    }
    if plugin.name == "redirect" {
        let Some(url) = config.get("uri").text() else {
            return plugin.close(
                draft,
                route,
                "`regex_uri` is not supported: add a route with `redirect` for each path",
            );
        };
        let status = config.get("ret_code").number().unwrap_or(302);
        return match answer::redirect(route, &url, status) {
            Ok(note) => note.into_iter().for_each(|note| plugin.remark_once(draft, route, RemarkKind::Changed, note)),
            Err(reason) => plugin.close(draft, route, &reason),
        };
    }
    let abort = config.get("abort");
    let (conditions, status, content_type, body) = if plugin.name == "mocking" {
        let content_type = config.get("content_type").text().unwrap_or_else(|| "application/json".to_owned());
        let status = config.get("response_status").number().unwrap_or(200);
        (
            config.either(&["response_schema", "response_headers"]),
            status,
            Some(content_type),
            config.get("response_example"),
        )
    } else {
        let conditions = abort.either(&["percentage", "vars", "headers"]);
        (conditions, abort.get("http_status").number().unwrap_or_default(), None, abort.get("body"))
    };
    let body = body.text().unwrap_or_default();
    let answer = ResponseDraft::fixed(status, content_type, body.clone());
    match answer.filter(|_| !conditions.is_there() && !body.contains('$')) {
        Some(answer) => route.answer = Some(answer),
        None => plugin.close(
            draft,
            route,
            "conditional and templated responses are not supported: set a fixed `respond` or an `upstream`",
        ),
    }
}
