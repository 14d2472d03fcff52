//! The response to a dry run: the plan, who gains or loses access, and what would make the cluster reject the change.

use super::{reply, warnings};
use crate::{Admin, CallingOperator};
use access::{AccessDifference, AccessImpact};
use machine::{Name, View, resource::Change};
use pki::problem::Problem;
use proto::admin::{AccessChange, ApplyReply, Place, WriteResult};
use resources::{ChangePlan, Diagnostic, ResourceFile, ResourceKind, compliance::enforced::AddedViolation};
use std::sync::Arc;

impl Admin {
    pub(crate) async fn preview(
        &self,
        caller: &CallingOperator,
        view: Arc<View>,
        plan: ChangePlan,
        compare_access: bool,
    ) -> Result<ApplyReply, Problem> {
        let result = WriteResult { revision: view.registry.revision, ..WriteResult::default() };
        let violations = self.violations_by(caller, &view, &plan.changes).await?.into_iter();
        let violations = warnings(violations.filter(|one| one.is_error).map(|one| violation(None, one)).collect());
        let mut first = violations.clone();
        // Only a warning, because the key is often stored between the preview and the change.
        let mismatches = self.key_problems(&view.registry, &plan.changes).into_iter();
        first.extend(mismatches.map(|message| Place { message, ..Place::default() }));
        let impact = match compare_access {
            true => self.access_impact(caller, Arc::clone(&view), &plan.changes).await?,
            false => AccessImpact::default(),
        };
        // The requests of a deleted route lose their route, or go to another one. The plan warns of that.
        let is_deleted = |route: &Name| {
            let kind = machine::resource::Kind::Route;
            plan.changes.contains(&Change::DeleteDocument { kind, name: route.clone() })
        };
        let lost = self.lost_access_warnings(&view, &impact.differences).await.into_iter();
        let place = |(route, message)| Place { field: format!("routes.{route}"), message, ..Place::default() };
        first.extend(lost.filter(|(route, _)| !is_deleted(route)).map(place));
        let access = impact.differences.into_iter().map(access_change).collect();
        let mut preview = ApplyReply { access, access_notes: impact.notes, violations, ..reply(Some(plan), result) };
        preview.warnings.splice(..0, first);
        Ok(preview)
    }
}

/// A violation at its resource, with its position if there is a file.
pub(super) fn violation(file: Option<&Arc<ResourceFile>>, violation: AddedViolation) -> Diagnostic {
    let AddedViolation { kind, name, message, .. } = violation;
    let kind = kind.to_lowercase().parse().unwrap_or(ResourceKind::Consumer);
    match (file, Name::new(&name)) {
        (Some(file), Ok(name)) => file.place(kind, &name, "", None, message),
        _ => {
            Diagnostic { file: String::new(), line: 0, column: 0, field: format!("{}.{name}", kind.section()), message }
        }
    }
}

fn access_change(difference: AccessDifference) -> AccessChange {
    let AccessDifference { consumer, is_anyone, route, gains, loses, depends, policies } = difference;
    let (consumer, route) = (consumer.to_string(), route.to_string());
    AccessChange { consumer, route, gains, loses, depends, policies, anyone: is_anyone }
}
