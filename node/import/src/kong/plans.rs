//! Finds the limit plugins of single consumers and consumer groups, and ranks them as Kong does.

use super::config::{Config, KongRoute, name_entity, owner_name, reference};
use crate::{budget::ITEM_BYTES, lookup::Lookup, plans::ScopedLimit, plugin::PluginUse};
use std::collections::BTreeMap;

/// The plugins that become plans.
pub const LIMITS: [&str; 2] = ["rate-limiting", "rate-limiting-advanced"];

/// Limit plugins, keyed by whether they belong to a group, and by the name or id of their consumer or group.
pub struct ScopedLimits<'a>(BTreeMap<(bool, String), Vec<ScopedLimit<'a>>>);

pub fn is_limit(plugin: Lookup<'_>) -> bool {
    plugin.get("name").text().is_some_and(|name| LIMITS.contains(&name.as_str()))
}

/// The rank of a limit on the route with this index; `None` if it does not apply. Any rank is above that of the route's
/// own plugin, unless that names both its route and its service.
pub fn rank(limit: &ScopedLimit<'_>, route: &KongRoute<'_>) -> Option<u8> {
    if limit.route.is_some_and(|own| own != route.index) || limit.service.is_some_and(|own| Some(own) != route.service)
    {
        return None;
    }
    let (of_consumer, of_group) = match (limit.route, limit.service) {
        (Some(_), Some(_)) => (8, 7),
        (Some(_), None) => (6, 4),
        (None, Some(_)) => (5, 3),
        (None, None) if route.pinned.iter().any(|own| own.name == limit.plugin.name) => return None,
        (None, None) => (2, 1),
    };
    Some(if limit.is_of_group { of_group } else { of_consumer })
}

impl<'a> ScopedLimits<'a> {
    pub fn new(config: &Config<'a>) -> Self {
        let (mut routes, mut services) = (BTreeMap::new(), BTreeMap::new());
        // Each entity with plugins, and what they apply to unless they say so: a route, a service, a consumer or a group.
        let mut owners = vec![(config.root, None, None, None)];
        for route in &config.routes {
            name_entity(&mut routes, route.node, route.index);
            owners.push((route.node, Some(route.index), None, None));
        }
        for (index, service) in config.services.iter().enumerate() {
            name_entity(&mut services, service.node, index);
            owners.push((service.node, None, Some(index), None));
        }
        for (section, is_of_group) in [("consumers", false), ("consumer_groups", true)] {
            for node in config.root.get(section).maps() {
                let name = node.either(&["username", "name", "custom_id", "id"]).text();
                owners.push((node, None, None, name.map(|name| (is_of_group, name))));
            }
        }
        let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (owner, route, service, caller) in owners {
            for node in owner.get("plugins").maps().into_iter().filter(|node| is_limit(*node)) {
                let group = reference(node.get("consumer_group")).map(|group| (true, config.group_name(group)));
                let caller =
                    reference(node.get("consumer")).map(|name| (false, name)).or(group).or_else(|| caller.clone());
                let Some(caller) = caller.filter(|_| node.get("enabled").truth() != Some(false)) else { continue };
                // A reference to something that is not in the file matches nothing.
                let index = |field: &str, known: &BTreeMap<String, usize>| {
                    reference(node.get(field)).map(|name| known.get(&name).copied().unwrap_or(usize::MAX))
                };
                let (route, service) = (index("route", &routes).or(route), index("service", &services).or(service));
                let of_route = route.and_then(|index| Some(owner_name(config.routes.get(index)?.node, "route", index)));
                let of_service =
                    || service.and_then(|index| Some(owner_name(config.services.get(index)?.node, "service", index)));
                let owner = of_route.or_else(of_service).unwrap_or_else(|| "all".to_owned());
                let name = node.get("name").text().unwrap_or_default();
                let mut plugin = PluginUse::new(&name, node.get("config"), node.get("name").line(), &owner);
                plugin.scope = super::config::scope(route, service);
                let is_of_group = caller.0;
                found.entry(caller).or_default().push(ScopedLimit { plugin, is_of_group, route, service });
            }
        }
        Self(found)
    }

    /// A consumer's limits, and the name for a plan that has them.
    pub fn of(&self, config: &Config<'a>, consumer: Lookup<'a>, names: Vec<String>) -> (String, Vec<ScopedLimit<'a>>) {
        let own = names.into_iter().collect::<std::collections::BTreeSet<_>>().into_iter().map(|name| (false, name));
        let keys = own.chain(config.groups_of(consumer).into_iter().map(|group| (true, group)));
        let found = keys.filter_map(|key| self.0.get_key_value(&key));
        let found: Vec<_> = found.take_while(|(_, limits)| consumer.spend(limits.len(), 4 * ITEM_BYTES)).collect();
        let name = match found.first() {
            Some(((false, _), _)) => consumer.either(&["username", "custom_id", "id"]).text().unwrap_or_default(),
            _ => found.iter().map(|((_, group), _)| group.as_str()).collect::<Vec<_>>().join("+"),
        };
        (name, found.into_iter().flat_map(|(_, limits)| limits).cloned().collect())
    }
}
