//! The ends of a flow at which nginx responds itself: `return`, its own errors, and redirects.

use super::{FlowState, ServerFlow};
use crate::{
    answer::ResponseDraft,
    nginx::{answer, error_page, remark, syntax::Directive},
    ordered::{OrderedRule, ReplacementStyle, RequestSet},
    remark::RemarkKind,
};

impl<'f, 'a> ServerFlow<'f, 'a> {
    pub(super) fn respond(
        &mut self,
        directive: &'a Directive,
        requests: &RequestSet,
        state: FlowState<'f, 'a>,
        rules: &mut Vec<OrderedRule>,
    ) {
        // `return URL` is `return 302 URL`.
        let (status, text) =
            directive.word(0).parse().map_or((302, directive.word(0)), |status| (status, directive.word(1)));
        if matches!(status, 301 | 302 | 303 | 307 | 308) && !text.is_empty() {
            let url = answer::ReturnUrl::of(text, &self.server.label, &requests.path);
            let moved = match state.location.filter(|_| url.groups.is_some() && state.branch.is_none()) {
                Some(location) => {
                    let both = location.expression().zip(url.groups.as_ref());
                    let style = ReplacementStyle::WholePath;
                    self.moved(requests, both.and_then(|(one, path)| one.rewrites(path, style, &self.draft.budget)))
                }
                None => vec![requests.with(url.path.clone())],
            };
            return moved.into_iter().for_each(|one| self.redirect(directive, url.redirect(status), one, state, rules));
        }
        if status >= 400 && text.is_empty() {
            return self.refuse(directive, status, requests, state, rules);
        }
        match answer::fixed(&self.scope(state), status, text) {
            Ok(answer) => self.emit(directive, Some(answer), requests, state, rules),
            Err(reason) => {
                self.emit(directive, None, requests, FlowState { closed_by: Some((directive, reason)), ..state }, rules)
            }
        }
    }

    /// Responds with an error of nginx itself, or with the `error_page` for it.
    pub(super) fn refuse(
        &mut self,
        cause: &'a Directive,
        status: u16,
        requests: &RequestSet,
        state: FlowState<'f, 'a>,
        rules: &mut Vec<OrderedRule>,
    ) {
        let sent = if matches!(status, 444 | 600..) { 404 } else { status };
        if answer::CLOSING.contains(&status) {
            let message = format!("`return {status}` closed the connection, but the route responds {sent}");
            self.draft.remark_once(remark(RemarkKind::Changed, cause, message));
        }
        let (page, response) = error_page::find(self.draft, self.server, &self.scope(state), status).unzip();
        let response = response.or_else(|| ResponseDraft::fixed(sent.into(), None, String::new()));
        self.emit(cause, response, requests, FlowState { page, ..state }, rules);
    }

    pub(super) fn redirect(
        &mut self,
        cause: &'a Directive,
        redirect: answer::RedirectResult,
        mut requests: RequestSet,
        state: FlowState<'f, 'a>,
        rules: &mut Vec<OrderedRule>,
    ) {
        let (origin, query, status) = match redirect {
            Ok((ResponseDraft::Redirect { origin, query, status }, note)) => {
                if let Some(note) = note {
                    self.draft.remark_once(remark(RemarkKind::Changed, cause, note));
                }
                (origin, query, status)
            }
            Ok(_) => return,
            Err(reason) => {
                return self.emit(
                    cause,
                    None,
                    &requests,
                    FlowState { closed_by: Some((cause, reason)), ..state },
                    rules,
                );
            }
        };
        let own = requests.scheme;
        // Without a TLS server, routes match both schemes, and a redirect to HTTPS would loop.
        let host = origin.strip_prefix("https://").and_then(|authority| authority.split(':').next());
        let is_own = |host: &str| {
            host == "{host}" || self.hosts.is_empty() || self.hosts.iter().any(|own| crate::path::is_within(host, own))
        };
        let loops = own.is_none() && requests.path.is_unchanged() && host.is_some_and(is_own) && !self.server.has_tls();
        let schemes = match own {
            None if origin.starts_with("$scheme") => vec![Some("http"), Some("https")],
            None if loops => vec![Some("http")],
            own => vec![own],
        };
        for scheme in schemes {
            requests.scheme = scheme;
            let origin = origin.replace("$scheme", scheme.unwrap_or_default());
            self.emit(
                cause,
                Some(ResponseDraft::Redirect { origin, query: query.clone(), status }),
                &requests,
                state,
                rules,
            );
        }
        if loops && state.depth + usize::from(state.location.is_some()) > 1 {
            requests.scheme = Some("https");
            self.refuse(self.server.directive, 404, &requests, state, rules);
        }
    }
}
