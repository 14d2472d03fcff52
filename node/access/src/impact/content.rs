//! Compares what an admitted request gets from two versions of a route: its upstream and its masks. Also names the
//! changed fields whose effect no comparison shows.

use super::{Pairs, RouteOutlook, listed};
use crate::authorize;
use machine::consumer::Consumer;
use policy::{Outlook, PolicyOutlook, RoutePolicies};
use resources::{
    compile::CompiledRoute,
    document::{Destination, Mask, Route},
    route::spellings::Respelling,
};
use std::{cell::Cell, collections::BTreeSet};

/// The notes on a route that exists before and after, as far as they hold for all callers. `policies` are the changed ones.
pub(super) fn notes(old: &CompiledRoute, new: &CompiledRoute, policies: &BTreeSet<&str>) -> Vec<String> {
    let (name, mut notes) = (&new.name, Vec::new());
    notes.extend(other_upstreams(old, new).map(|upstreams| format!("the route {name} now forwards to {upstreams}")));
    let (masks, present) = (old.mask_settings(), new.mask_settings());
    if masks.iter().any(|mask| !present.iter().any(|other| other.hides_all_of(mask)))
        || Mask::are_overtaken(masks, present)
    {
        notes.push(format!("every caller of the route {name} may see values that a mask hid"));
    } else if new.authenticate.takes_tokens() && has_other_mask_rules(old, new, policies) {
        notes.push(format!("tokens on the route {name} may see values that a mask hid"));
    }
    if (old.respelling, new.respelling) == (Respelling::ByPolicies, Respelling::None) {
        notes.push(format!(
            "callers may gain paths of the route {name} that its policies deny in another letter case or with another ending"
        ));
    }
    if old.requires_log && !new.requires_log {
        notes.push(format!("the route {name} may now serve requests that are not logged"));
    } else if old.logs_successes() && !new.logs_successes() {
        notes.push(format!("the route {name} no longer logs its successful requests"));
    }
    let fields = uncompared(old, new).join("`, `");
    notes
        .extend((!fields.is_empty()).then(|| format!("the change of `{fields}` on the route {name} was not compared")));
    notes
}

/// Names the consumers for which a mask applied, and may no longer apply.
pub(super) fn lifted_masks(
    [old, new]: [&RouteOutlook<'_>; 2],
    consumers: &Pairs<'_>,
    policies: &BTreeSet<&str>,
) -> Option<String> {
    let (masks, present) = (old.route.mask_settings(), new.route.mask_settings());
    // A mask that is gone has a note for every caller.
    if masks.is_empty() || !masks.iter().all(|mask| present.iter().any(|other| other.hides_all_of(mask))) {
        return None;
    }
    let has_other_rules = has_other_mask_rules(old.route, new.route, policies);
    let gains = |was: &Consumer, is: &Consumer| {
        let is_same =
            (&was.roles, &was.attributes, old.identifies(was)) == (&is.roles, &is.attributes, new.identifies(is));
        if is_same && !has_other_rules {
            return false;
        }
        let then = applying(old, was, |outlook| outlook == Outlook::Allowed);
        let now = applying(new, is, |outlook| outlook != Outlook::Denied);
        then.iter().any(|mask| !now.iter().any(|other| other.hides_all_of(mask)))
            && new.compared_methods().any(|method| new.decide(Some(is), false, method).0 != Outlook::Denied)
    };
    let names = consumers.iter().filter(|(_, (was, is))| was.zip(*is).is_some_and(|(was, is)| gains(was, is)));
    let names = listed(names.map(|(name, _)| name.to_string()))?;
    Some(format!("{names} may see values that a mask of the route {} hid", new.route.name))
}

/// Names the callers that begin or cease to meet a route's conditions, so that their requests move. A caller that the
/// route does not identify meets none.
pub(super) fn moving_callers([old, new]: [Option<&RouteOutlook<'_>>; 2], consumers: &Pairs<'_>) -> Option<String> {
    let readers = Vec::from_iter([old, new].into_iter().flatten().filter(|side| side.reads_caller()));
    let name = &readers.first()?.route.name;
    let (old, new) = (old.or(new)?, new.or(old)?);
    let moves = |(was, is): (&Consumer, &Consumer)| {
        let [knew, knows] = [(old, was), (new, is)].map(|(side, it)| side.identifies(it));
        readers.iter().any(|side| knew != knows && side.may_choose(is) || side.may_choose(was) != side.may_choose(is))
    };
    let names = consumers.iter().filter(|(_, (was, is))| was.zip(*is).is_some_and(moves));
    let names = match old.route.identifies_like(new.route) {
        true => listed(names.map(|(name, _)| name.to_string()))?,
        false => "every caller".to_owned(),
    };
    Some(format!("{names} may move to or from the route {name} by its `match`: what that gains was not compared"))
}

/// Whether the same caller can get other masks from the two versions of a route.
pub(super) fn has_other_mask_rules(old: &CompiledRoute, new: &CompiledRoute, policies: &BTreeSet<&str>) -> bool {
    let (masks, present) = (old.mask_settings(), new.mask_settings());
    let has_other_policies = || {
        (&old.written().attributes, &old.team) != (&new.written().attributes, &new.team)
            || [old, new].into_iter().any(|route| over_mask_policies(route, |own| own.are_of_any(policies).into()) > 0)
    };
    masks.iter().any(|mask| !present.contains(mask))
        || (masks.iter().any(has_exception) && !old.identifies_like(new))
        || (masks.iter().any(|mask| mask.unless_permitted.is_some()) && has_other_policies())
}

/// The most evaluations of a statement that a route and its masks take for one consumer.
pub(super) fn evaluations(side: &RouteOutlook<'_>) -> usize {
    side.evaluations()
        + over_mask_policies(side.route, |own| PolicyOutlook::new(own).map_or(0, |outlook| outlook.statements()))
}

/// Sums a number over the policies of each mask.
fn over_mask_policies(route: &CompiledRoute, of: impl Fn(&RoutePolicies) -> usize) -> usize {
    let sum = Cell::new(0);
    let add = |policies: &RoutePolicies, _: &str| {
        sum.set(sum.get() + of(policies));
        false
    };
    let _ = route.masks_for(|_| false, add);
    sum.get()
}

/// Whether a request may lose a mask if it moves to another route. An exception may hold on one route only.
pub(super) fn may_lose_masks(from: &CompiledRoute, to: &CompiledRoute) -> bool {
    from.mask_settings().iter().any(|mask| has_exception(mask) || !to.mask_settings().contains(mask))
        || Mask::are_overtaken(from.mask_settings(), to.mask_settings())
}

pub(super) fn has_exception(mask: &Mask) -> bool {
    mask.unless_permitted.is_some() || !mask.unless_roles.is_empty()
}

/// The upstreams that get requests only from `new`, as part of a sentence.
pub(super) fn other_upstreams(old: &CompiledRoute, new: &CompiledRoute) -> Option<String> {
    let [old, new] = [old, new].map(|route| {
        BTreeSet::from_iter(route.destination().parts().into_iter().filter(|part| part.1 > 0).map(|part| part.0))
    });
    let names = Vec::from_iter(new.difference(&old).map(|name| format!("the upstream {name}")));
    (!names.is_empty()).then(|| names.join(" and "))
}

/// The masks that apply to a consumer, if policies lift a mask for the outlooks that `lifts` accepts.
fn applying<'r>(side: &'r RouteOutlook<'_>, consumer: &Consumer, lifts: fn(Outlook) -> bool) -> Vec<&'r Mask> {
    let route = side.route;
    if !side.identifies(consumer) {
        return route.mask_settings().iter().collect();
    }
    let principal = authorize::principal_of(consumer);
    let active = route.masks_for(
        |role| principal.roles.contains(&role.as_str()),
        |policies, action| {
            lifts(PolicyOutlook::new(policies).map_or(Outlook::Depends, |it| it.of(&principal, action).0))
        },
    );
    let masks = (0..u64::BITS).zip(route.mask_settings());
    masks.filter(|(index, _)| (active >> index) & 1 == 1).map(|(_, mask)| mask).collect()
}

/// The changed fields that can admit a request or alter what it reaches, and whose effect is not compared.
fn uncompared(before: &CompiledRoute, after: &CompiledRoute) -> Vec<&'static str> {
    let (old, new) = (before.written(), after.written());
    // Every field is named, so that a new one does not compile until it is classified here.
    let Route {
        paths_may_hold,
        rewrite,
        method_override,
        forward_key,
        headers,
        validate,
        firewall,
        cors,
        cache,
        mirror,
        translate,
        // Read below in its compiled form, which includes the default.
        key_headers: _,
        // Compared, but for groups of tools, conditions on parameters and routes without an upstream.
        listeners,
        hosts,
        paths,
        conditions,
        destination,
        // Compared.
        methods: _,
        mcp: _,
        exact_paths: _,
        authenticate: _,
        accept_teams: _,
        policies: _,
        attributes: _,
        forward_auth: _,
        mask: _,
        log: _,
        // They decide how much, how long and in which form, and not who reaches what.
        limits: _,
        origins: _,
        anonymous_limits: _,
        cost: _,
        limit_headers: _,
        limit_messages: _,
        body_bytes_max: _,
        priority: _,
        response_timeout: _,
        when_isolated: _,
        isolated_max: _,
        on_revoke: _,
        split_by: _,
        split_return: _,
        keep_request_id: _,
        compress: _,
        errors: _,
        deprecated: _,
    } = new;
    let is_group = !new.tools().is_empty();
    let may_test_parameters =
        (conditions.is_some() || after.reads_parameters()) && paths.iter().any(|path| path.shape().contains('{'));
    let serves = |is: fn(&Destination) -> bool| is(destination) && *destination != old.destination;
    let changes = [
        ("allow_in_path", *paths_may_hold != old.paths_may_hold),
        ("rewrite", *rewrite != old.rewrite),
        ("method_override", *method_override && !old.method_override),
        ("key_headers", after.authenticate.identifies() && after.key_headers != before.key_headers),
        ("forward_key", *forward_key && !old.forward_key),
        ("headers", *headers != old.headers || new.request_rules() != old.request_rules()),
        ("validate", old.validate.is_some() && *validate != old.validate),
        ("firewall", old.firewall.is_some() && *firewall != old.firewall),
        ("cors", cors.is_some() && *cors != old.cors),
        ("cache", cache.is_some() && *cache != old.cache),
        ("mirror", !mirror.is_empty() && *mirror != old.mirror),
        ("translate", *translate != old.translate),
        ("listeners", is_group && *listeners != old.listeners),
        ("hosts", is_group && *hosts != old.hosts),
        ("paths", (is_group || may_test_parameters) && *paths != old.paths),
        ("match", is_group && *conditions != old.conditions),
        ("split", matches!(old.destination, Destination::Split(_)) && *destination != old.destination),
        ("exchange", serves(|it| matches!(it, Destination::Exchange(_)))),
        ("usage", serves(|it| matches!(it, Destination::Usage(_)))),
        ("decide_only", serves(|it| matches!(it, Destination::DecideOnly))),
    ];
    changes.into_iter().filter_map(|(field, is_changed)| is_changed.then_some(field)).collect()
}
