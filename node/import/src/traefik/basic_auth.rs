//! The middleware `basicAuth`. Its users become consumers and get new passwords, like those of a password file.

use super::middleware::TraefikMiddleware;
use crate::{
    draft::{Draft, RouteDraft},
    htpasswd, limit,
    lookup::Lookup,
    remark::RemarkKind,
};

pub fn apply(draft: &mut Draft, middleware: &TraefikMiddleware<'_>, route: &mut RouteDraft) {
    let config = middleware.config;
    if !route.limits.is_empty() {
        middleware.say(draft, RemarkKind::Changed, &format!("an earlier limit: {}", limit::BEFORE_LOGIN));
    }
    if let Some(name) = config.any_case("headerField").text().filter(|name| !name.is_empty()) {
        route.request_headers.set(&name, crate::htpasswd::user_header());
    }
    let lists = route.rejections.iter().filter(|(problem, ..)| *problem == "forbidden");
    for status in lists.map(|(_, status, _)| *status).collect::<Vec<_>>() {
        route.checked_address_first(status);
    }
    match users(draft, middleware) {
        _ if !route.guard.methods.is_empty() || route.guard.forward_auth.is_some() => {
            middleware.close(
                draft,
                route,
                "`basicAuth` is not imported after other authentication: set `authenticate`",
            );
        }
        Ok(allowed) => {
            route.guard.methods = vec!["basic".to_owned()];
            route.guard.allowed = allowed;
            route.checked_own_users();
            route.forward_key = config.any_case("removeHeader").truth() != Some(true);
        }
        Err(reason) => {
            let message =
                format!("{reason}: set `authenticate: [basic]`, and run `quoratectl keys create --basic-user`");
            middleware.close(draft, route, &message);
        }
    }
}

/// The principals that the middleware admits.
fn users(draft: &mut Draft, middleware: &TraefikMiddleware<'_>) -> Result<Vec<String>, &'static str> {
    let mut allowed = Vec::new();
    for entry in middleware.config.any_case("users").items().into_iter().filter_map(Lookup::text) {
        let (user, hash) = entry.split_once(':').ok_or("an entry of `users` is not USER:HASH")?;
        allowed.push(format!("Consumer::\"{}\"", draft.consumer_of_user(user, hash)?));
        let message = "password hashes are not imported, so each user gets a new password when you import the file of \
                       --keys. A user whose name is already taken gets 403";
        middleware.say(draft, RemarkKind::Changed, message);
    }
    if let Some(file) = middleware.config.any_case("usersFile").literal().filter(|file| !file.is_empty()) {
        let (role, message) = htpasswd::users_of(draft, &file);
        allowed.push(role);
        middleware.say(draft, RemarkKind::Changed, &message);
    }
    if allowed.is_empty() { Err("`basicAuth` has no users") } else { Ok(allowed) }
}
