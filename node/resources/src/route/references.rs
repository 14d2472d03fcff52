//! The documents that a route refers to, and the teams whose callers it accepts.

use super::Route;
use crate::{
    field::{FieldShape as Is, FieldSpec},
    read::{DocumentReader, Path},
    resource_set::limits_named_by,
    tree::YamlNode,
};
use machine::{Name, resource::Kind};

pub(crate) const ACCEPT_TEAMS: FieldSpec = FieldSpec::new(
    "accept_teams",
    Is::List(&Is::Name),
    "Other teams whose consumers and tokens this route accepts, with the roles and attributes that those teams give them.",
);

impl Route {
    /// The upstreams, limits, issuers, schemas, APIs and listeners that the route names, each with its field.
    ///
    /// INVARIANT: every field is named, so that a new one does not compile until it is decided whether it refers to
    /// anything. A team's boundary depends on this list.
    #[must_use]
    pub fn references(&self) -> Vec<(String, Kind, &Name)> {
        let Self {
            destination,
            validate,
            authenticate,
            listeners,
            // In `upstreams`, as is `split_return`, which names a part of the split.
            mirror: _,
            forward_auth: _,
            split_return: _,
            // In `limits_named_by`.
            limits: _,
            origins: _,
            anonymous_limits: _,
            // In `secrets_of`.
            mask: _,
            // Lets others in, and uses nothing of theirs.
            accept_teams: _,
            // No references.
            hosts: _,
            paths: _,
            methods: _,
            conditions: _,
            mcp: _,
            paths_may_hold: _,
            exact_paths: _,
            split_by: _,
            rewrite: _,
            headers: _,
            cache: _,
            compress: _,
            errors: _,
            cors: _,
            deprecated: _,
            firewall: _,
            key_headers: _,
            forward_key: _,
            keep_request_id: _,
            method_override: _,
            policies: _,
            attributes: _,
            cost: _,
            translate: _,
            limit_headers: _,
            limit_messages: _,
            when_isolated: _,
            isolated_max: _,
            on_revoke: _,
            log: _,
            body_bytes_max: _,
            response_timeout: _,
            priority: _,
        } = self;
        let mut all: Vec<_> = self.upstreams().map(|(name, field)| (field, Kind::Upstream, name)).collect();
        all.extend(limits_named_by(self).map(|(field, name)| (field, Kind::Limit, name)));
        all.extend(destination.issuer().map(|(name, field)| (field.to_owned(), Kind::Issuer, name)));
        for (index, method) in authenticate.methods().iter().enumerate() {
            let issuers = method.each().iter().filter_map(|one| one.issuer());
            all.extend(issuers.map(|name| (format!("authenticate[{index}]"), Kind::Issuer, name)));
        }
        if let Some(validate) = validate {
            let (kind, name) = validate.description.document();
            all.push((validate.description.field().to_owned(), kind, name));
        }
        all.extend(listeners.documents().map(|(field, name)| (field, Kind::Listener, name)));
        all
    }
}

impl DocumentReader<'_> {
    pub(super) fn accepted_teams(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<Name>> {
        let teams = self.list(node, path, Self::name)?;
        self.reject_duplicates(node, path, &teams, |name| format!("the team {name:?}"));
        Some(teams)
    }
}
