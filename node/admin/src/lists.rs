//! Sorted and searchable lists of resources and keys, a page at a time. This file translates requests and replies.
//! `rows.rs` says what can be sorted and searched, `index.rs` keeps the indexes, and `page.rs` selects a page from them.

mod index;
mod page;
mod rows;

pub(super) use index::ListIndexes;

use super::{Admin, CallingOperator, caller, cluster::now, keys, name, resource_files::object};
use machine::{Name, Registry, View, Wall, resource::Kind};
use page::{ListQuery, PageCursor, SelectedRows};
use pki::problem::Problem;
use proto::admin::{KeyPage, KeyPageRequest, ResourceInfo, ResourcePage, ResourcePageRequest, lists_server::Lists};
use resources::ResourceKind;
use rows::{Facet, Listed, RowId};
use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};
use tonic::{Request, Response, Status};

/// Rows in a page by default, and at most.
const PAGE_ROWS: u32 = 50;
const PAGE_ROWS_MAX: u32 = 200;
/// Keys counted for each consumer in a list. One consumer may have all the keys of a cluster.
const KEYS_COUNTED_MAX: usize = 1_000;

#[tonic::async_trait]
impl Lists for Admin {
    async fn resources(&self, request: Request<ResourcePageRequest>) -> Result<Response<ResourcePage>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let kind = object(&request.kind)?;
        let view = self.read().await?;
        let plan = plan_attribute(&caller, &view.registry)?;
        let query = resource_query(kind, &plan, &request)?;
        let SelectedRows { rows, info } = self.select(&caller, &view, query).await?;
        let mut resources: Vec<_> = rows.iter().filter_map(|row| resource_info(&view.registry, kind, row)).collect();
        self.add_certificate_state(&view.registry, &mut resources);
        if request.effective {
            resources = self.summarize_list(&caller, view, kind, resources).await?;
        }
        Ok(Response::new(ResourcePage { resources, page: Some(info), plan_attribute: plan.to_string() }))
    }

    async fn keys(&self, request: Request<KeyPageRequest>) -> Result<Response<KeyPage>, Status> {
        let caller = caller(&request)?;
        let view = self.read().await?;
        let now = now(&view, self.raft());
        let SelectedRows { rows, info } = self.select(&caller, &view, key_query(request.get_ref(), now)?).await?;
        let (uses, keys) = (self.recorded_uses(), rows.iter().filter_map(|row| row.key(&view.registry)));
        let keys = keys.map(|key| uses.describe(key, keys::info(key, now))).collect();
        Ok(Response::new(KeyPage { keys, page: Some(info) }))
    }
}

impl Admin {
    /// Runs as a job, because the first use of an index builds it.
    async fn select(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        query: ListQuery,
    ) -> Result<SelectedRows, Problem> {
        let (view, indexes) = (Arc::clone(view), Arc::clone(&self.lists));
        let team = caller.team.clone();
        let select = move |_: &_| match team {
            None => query.select(&mut indexes.lock(), &view.registry),
            // The shared indexes would show the rows of others in counts, cuts and page tokens.
            Some(team) => {
                query.select(&mut ListIndexes::default(), &resources::team::seen_by(&view.registry, &team, false))
            }
        };
        self.jobs.run(caller, select).await
    }
}

/// The attribute that names a consumer's plan in most of the limits that the caller may see.
pub(super) fn plan_attribute(caller: &CallingOperator, registry: &Registry) -> Result<Name, Problem> {
    let mut counts: BTreeMap<&Name, usize> = BTreeMap::new();
    let seen =
        registry.limit_plans.iter().filter(|(limit, _)| caller.sees(registry.team_of_document(Kind::Limit, limit)));
    let with_plans = seen.map(|(_, plans)| plans).filter(|plans| !plans.rules.is_empty());
    for attribute in with_plans.filter_map(|plans| plans.plan_attribute.as_ref()) {
        *counts.entry(attribute).or_default() += 1;
    }
    let commonest = counts.into_iter().min_by_key(|(_, count)| Reverse(*count));
    commonest.map_or_else(|| name(rows::PLAN), |(attribute, _)| Ok(attribute.clone()))
}

/// Checks the field `page_size`, and applies its default.
pub(super) fn page_size(asked: u32) -> Result<usize, Problem> {
    match asked {
        0 => Ok(PAGE_ROWS as usize),
        1..=PAGE_ROWS_MAX => Ok(asked as usize),
        _ => Err(Problem::invalid(format!("page_size: must be at most {PAGE_ROWS_MAX}"))),
    }
}

fn resource_query(kind: ResourceKind, plan: &Name, request: &ResourcePageRequest) -> Result<ListQuery, Problem> {
    let (listed, is_consumer) = (Listed::Resources(kind), kind == ResourceKind::Consumer);
    let sort = match request.sort.as_str() {
        "" | "name" => Facet::Id,
        "owner" => Facet::Owner,
        "changed" => Facet::Changed,
        "plan" if is_consumer => Facet::Plan(plan.clone()),
        "state" if is_consumer => Facet::State,
        _ => return Err(Problem::invalid("sort: must be name, owner or changed; for consumers also plan or state")),
    };
    if !is_consumer && [&request.plan, &request.role, &request.state].iter().any(|text| !text.is_empty()) {
        return Err(Problem::invalid("plan, role and state: only consumers have them"));
    }
    if !["", rows::ENABLED, rows::DISABLED].contains(&request.state.as_str()) {
        return Err(Problem::invalid("state: must be enabled or disabled"));
    }
    Ok(ListQuery {
        listed,
        search: search(&request.search)?,
        filters: filters([
            (Facet::Plan(plan.clone()), &request.plan),
            (Facet::Role, &request.role),
            (Facet::Owner, &request.owner),
            (Facet::State, &request.state),
        ]),
        key_state: None,
        sort,
        descending: request.descending,
        cursor: PageCursor::read(listed, &request.page_token)?,
        size: page_size(request.page_size)?,
    })
}

fn key_query(request: &KeyPageRequest, now: Wall) -> Result<ListQuery, Problem> {
    let sort = match request.sort.as_str() {
        "" | "id" => Facet::Id,
        "consumer" => Facet::Consumer,
        "created" => Facet::Created,
        "expires" => Facet::Expires,
        _ => return Err(Problem::invalid("sort: must be id, consumer, created or expires")),
    };
    let state = (!request.state.is_empty()).then(|| keys::parse_state(&request.state)).transpose()?;
    Ok(ListQuery {
        listed: Listed::Keys,
        search: search(&request.search)?,
        filters: filters([(Facet::Consumer, &request.consumer), (Facet::State, &request.state)]),
        key_state: state.map(|state| (state, now)),
        sort,
        descending: request.descending,
        cursor: PageCursor::read(Listed::Keys, &request.page_token)?,
        size: page_size(request.page_size)?,
    })
}

fn search(text: &str) -> Result<String, Problem> {
    let text = text.trim().to_lowercase();
    if text.len() > rows::TERM_BYTES_MAX {
        return Err(Problem::invalid(format!("search: must have at most {} bytes", rows::TERM_BYTES_MAX)));
    }
    Ok(text)
}

fn filters<const N: usize>(fields: [(Facet, &String); N]) -> Vec<(Facet, String)> {
    fields.into_iter().filter(|(_, text)| !text.is_empty()).map(|(facet, text)| (facet, text.clone())).collect()
}

fn resource_info(registry: &Registry, kind: ResourceKind, row: &RowId) -> Option<ResourceInfo> {
    let RowId::Name(name) = row else { return None };
    let described = resources::document_json(registry, kind, name.as_str())?;
    let consumer = registry.consumers.get(name).filter(|_| kind == ResourceKind::Consumer);
    Some(ResourceInfo {
        kind: kind.as_str().to_owned(),
        name: name.to_string(),
        revision: described.revision,
        json: described.json,
        enabled: consumer.is_some_and(|consumer| consumer.enabled),
        keys: consumer.map_or(0, |_| registry.keys_of(name).take(KEYS_COUNTED_MAX).count() as u64),
        owner: resources::owner_of(registry, kind, name).map(ToString::to_string).unwrap_or_default(),
        ..ResourceInfo::default()
    })
}

#[cfg(test)]
mod tests;
