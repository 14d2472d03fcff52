//! The operators page: who can administer the cluster, with which role, and until when. It changes nothing, because an
//! operator's private key is generated on the operator's own machine.

use super::{PageContent, Visit, list};
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::{Html, html},
    parts::{ago, badge, empty, link, section},
};
use proto::admin::{ListOperatorsRequest, OperatorInfo};

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let content = html!(
        "{}<p class=\"quiet\">An admin creates and revokes operators with <code>quoratectl operators</code>.</p>",
        listed(visit, None).await?
    );
    Ok(section("operators", "Who has access", &content).into())
}

/// The table of one team's operators, or of all that the visitor may see. Active ones come first.
pub(super) async fn listed(visit: &Visit, team: Option<&str>) -> Result<Html, ApiFailure> {
    let mut operators = read(visit.admin.operators(ReadAt::Here).list(ListOperatorsRequest {})).await?.operators;
    operators.retain(|operator| team.is_none_or(|team| operator.team == team));
    operators.sort_by_key(|operator| operator.state != "active");
    let has_teams = team.is_none() && operators.iter().any(|operator| !operator.team.is_empty());
    let text = |one: &OperatorInfo| format!("{} {} {} {}", one.name, one.role, one.team, one.state);
    let none = empty("No operators", &"An admin creates one with quoratectl operators create --team.");
    Ok(list::whole(visit, "search", &operators, text, |operator| row(visit, operator, has_teams), &none))
}

fn row(visit: &Visit, operator: &OperatorInfo, has_teams: bool) -> Vec<(&'static str, Html)> {
    let OperatorInfo { name, role, team, .. } = operator;
    let you = (*name == visit.operator.name).then(|| html!(" {}", badge("idle", "You")));
    let mut row = vec![("Name", html!("{}{}", name, you)), ("Role", html!("{}", role))];
    if has_teams {
        row.push(("Team", if team.is_empty() { html!("–") } else { link("/teams", &[("name", team)], team) }));
    }
    let (state, expires_ms) = match operator.state.as_str() {
        "active" => (badge("good", "Active"), operator.expires_at_ms),
        "expired" => (badge("warn", "Expired"), operator.expires_at_ms),
        "revoked" => (badge("bad", "Revoked"), 0),
        other => (badge("idle", other), operator.expires_at_ms),
    };
    row.extend([
        ("State", state),
        ("Created", ago(operator.created_at_ms, visit.here.now_ms)),
        ("Certificate expires", ago(expires_ms, visit.here.now_ms)),
        ("Audit log", link("/audit", &[("since", "month"), ("actor", name)], &format!("Changes by {name}"))),
    ]);
    row
}
