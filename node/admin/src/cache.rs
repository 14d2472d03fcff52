//! Purges cached upstream responses. Each node has its own cache. The replicated state only records which responses are
//! no longer valid.

use super::{Admin, caller, name, write::Write};
use cache::folded_path;
use machine::{Command, Registry, resource::Kind};
use pki::problem::Problem;
use proto::admin::{PurgeCacheRequest, WriteResult, cache_server::Cache};
use resources::{document::Resource, resource_set};
use strict_http::path;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Cache for Admin {
    async fn purge(&self, request: Request<PurgeCacheRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        let route = name(&request.route)?;
        let path = match request.path.as_str() {
            "" => None,
            asked => Some(canonical(asked)?),
        };
        let view = self.read().await?;
        if view.registry.document(Kind::Route, &route).is_some() {
            caller
                .check_team(view.registry.team_of_document(Kind::Route, &route), || format!("the route {route:?}"))?;
        }
        let notice = notice(&view.registry, &route);
        let done = self.write(&caller, &write, Command::PurgeCache { route, path }).await?;
        let mut result = done.result();
        result.notices.extend(notice);
        Ok(Response::new(result))
    }
}

/// The form of a path that the cache matches purges against.
fn canonical(asked: &str) -> Result<std::sync::Arc<str>, Problem> {
    let wrong = |reason: String| Problem::invalid(format!("the path {asked:?}: {reason}"));
    if asked.contains(['?', '#']) {
        return Err(wrong("a path is purged with all its query strings: omit the query".to_owned()));
    }
    path::canonical(asked)
        .map(|canonical| folded_path(&canonical.path).into())
        .map_err(|error| wrong(error.to_string()))
}

/// A notice for the operator if the purged route has no cache.
fn notice(registry: &Registry, route: &machine::Name) -> Option<String> {
    let document = registry.document(Kind::Route, route)?;
    match resource_set::stored(Kind::Route, route, document) {
        Ok(Resource::Route(stored)) if stored.cache.is_none() => {
            Some(format!("the route {route} has no cache: there is nothing to purge"))
        }
        _ => None,
    }
}
