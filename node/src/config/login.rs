//! `[operator_login]`: the identity provider of operators, and the role and team that each of its groups grants.

use super::{ConfigError, setting, written::WrittenOperatorLogin};
use machine::{Name, operator::Role};
use std::{fmt, time::Duration};

/// Settings for operator login through an identity provider.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginSettings {
    /// The provider, as its tokens name it in `iss`.
    pub issuer: String,
    /// The client id of `quoratectl` at the provider. It is a public client.
    pub client_id: String,
    /// The OAuth scope to request.
    pub scope: String,
    /// The claim with the name of an operator.
    pub name: String,
    /// Whether an address without `email_verified` counts as verified.
    pub trust_addresses: bool,
    /// The claim that lists groups.
    pub groups: String,
    /// The groups that grant each role.
    pub roles: Vec<(Role, Vec<String>)>,
    /// The groups that grant a role in one team, in the order of the settings.
    pub teams: Vec<TeamGroup>,
    /// How long a login lasts.
    pub expires: Duration,
}

/// A group whose members get a role in one team.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TeamGroup {
    /// The group, as the provider names it.
    pub group: String,
    /// The role that it grants.
    pub role: Role,
    /// The team to which its members are confined.
    pub team: Name,
}

impl LoginSettings {
    /// The role and team of a member of the groups for which `is_in` holds. The strongest role wins. Of equal roles, one
    /// without a team wins, and then the first in the settings. Grants never add up.
    #[must_use]
    pub fn grant(&self, is_in: impl Fn(&str) -> bool) -> Option<(Role, Option<Name>)> {
        let whole = self.roles.iter().filter(|(_, groups)| groups.iter().any(|group| is_in(group)));
        let confined = self.teams.iter().filter(|one| is_in(&one.group)).map(|one| (one.role, Some(one.team.clone())));
        whole.map(|(role, _)| (*role, None)).chain(confined).min_by_key(|(role, _)| std::cmp::Reverse(*role))
    }
}

/// Nodes compare a digest of this text. Without teams, it equals the text of a node before 0.8.0.
/// `trust_addresses` is compared on its own, because a node before 0.15.0 cannot have it.
impl fmt::Debug for LoginSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { issuer, client_id, scope, name, trust_addresses: _, groups, roles, teams, expires } = self;
        let mut text = f.debug_struct("LoginSettings");
        text.field("issuer", issuer).field("client_id", client_id).field("scope", scope).field("name", name);
        text.field("groups", groups).field("roles", roles).field("expires", expires);
        if !teams.is_empty() {
            text.field("teams", teams);
        }
        text.finish()
    }
}

pub(super) fn settle(written: WrittenOperatorLogin) -> Result<Option<LoginSettings>, ConfigError> {
    let roles = [
        (Role::Viewer, &written.viewers),
        (Role::Operator, &written.operators),
        (Role::Security, &written.security),
        (Role::Admin, &written.admins),
    ];
    let roles: Vec<(Role, Vec<String>)> =
        roles.into_iter().filter_map(|(role, groups)| Some((role, groups.clone()?))).collect();
    let mut teams = team_groups("operator_login.team_viewers", Role::Viewer, written.team_viewers.as_deref())?;
    teams.extend(team_groups("operator_login.team_operators", Role::Operator, written.team_operators.as_deref())?);
    let Some(issuer) = written.issuer.clone() else {
        let needed =
            || setting("operator_login.issuer", "is required: the identity provider, as its tokens name it".to_owned());
        return if roles.is_empty() && teams.is_empty() && written.client_id.is_none() {
            Ok(None)
        } else {
            Err(needed())
        };
    };
    if !issuer.starts_with("https://") && !issuer.starts_with("http://127.0.0.1:") {
        let message = "must begin with https://: an attacker on the network could become an admin".to_owned();
        return Err(setting("operator_login.issuer", message));
    }
    let client_id = written.client_id.clone().ok_or_else(|| {
        setting("operator_login.client_id", "is required: the client id of quoratectl at the provider".to_owned())
    })?;
    if teams.is_empty() && roles.iter().all(|(_, groups)| groups.is_empty()) {
        let message = "or another role needs a group: otherwise no operator can log in".to_owned();
        return Err(setting("operator_login.admins", message));
    }
    Ok(Some(LoginSettings {
        issuer,
        client_id,
        scope: written.scope()?,
        name: written.name()?,
        trust_addresses: written.trust_addresses()?,
        groups: written.groups()?,
        roles,
        teams,
        expires: written.expires()?.duration(),
    }))
}

/// Parses the entries `TEAM=GROUP` of a setting. A team's name has no `=`, and a group's may.
fn team_groups(name: &'static str, role: Role, written: Option<&[String]>) -> Result<Vec<TeamGroup>, ConfigError> {
    let read = |text: &String| {
        let parts = text.split_once('=').filter(|(_, group)| !group.is_empty());
        let (team, group) = parts
            .ok_or_else(|| setting(name, format!("has {text:?}: write TEAM=GROUP, such as shop=shop-developers")))?;
        let team = Name::new(team).map_err(|error| setting(name, format!("has the team {team:?}: {error}")))?;
        Ok(TeamGroup { group: group.to_owned(), role, team })
    };
    written.unwrap_or_default().iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(team_operators: &[&str]) -> WrittenOperatorLogin {
        let list = |texts: &[&str]| Some(texts.iter().map(|text| (*text).to_owned()).collect());
        WrittenOperatorLogin {
            issuer: Some("https://id.example.com".to_owned()),
            client_id: Some("quoratectl".to_owned()),
            viewers: list(&["staff"]),
            operators: list(&["sre"]),
            team_viewers: list(&["shop=support"]),
            team_operators: list(team_operators),
            ..WrittenOperatorLogin::default()
        }
    }

    #[test]
    fn a_member_of_several_groups_gets_one_grant() {
        let settings = settle(written(&["shop=cn=shop", "blog=blog"])).unwrap().unwrap();
        for (groups, expected) in [
            (&["support"][..], Some("viewer shop")),
            (&["support", "staff"], Some("viewer -")),
            (&["staff", "blog"], Some("operator blog")),
            (&["support", "blog"], Some("operator blog")),
            (&["blog", "cn=shop"], Some("operator shop")),
            (&["blog", "sre"], Some("operator -")),
            (&["shop"], None),
        ] {
            let grant = settings.grant(|group| groups.contains(&group));
            let text =
                grant.map(|(role, team)| format!("{} {}", role.as_str(), team.as_ref().map_or("-", Name::as_str)));
            assert_eq!(text.as_deref(), expected, "{groups:?}");
        }
    }

    #[test]
    fn trust_addresses_does_not_change_the_text_that_nodes_compare() {
        let text = |trust_addresses| format!("{:?}", settle(WrittenOperatorLogin { trust_addresses, ..written(&[]) }));
        assert_eq!(text(Some(true)), text(None));
    }

    #[test]
    fn an_entry_without_a_team_or_a_group_is_rejected() {
        for entry in ["shop", "shop=", "=developers", "a b=developers"] {
            let error = settle(written(&[entry])).unwrap_err().to_string();
            assert!(error.contains("operator_login.team_operators"), "{error}");
        }
    }
}
