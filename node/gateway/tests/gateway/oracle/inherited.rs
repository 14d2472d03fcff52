//! Writes parts of routes where the routes inherit them. The model does not know, so every law must hold as before.

use super::case::*;
use serde_json::Value;

/// Makes the limits of one route the default ones. Routes with the same limits then list none, and routes without any
/// decline them.
pub fn move_limits_to_defaults(file: &mut Value) {
    let routes = file["routes"].as_object_mut().unwrap();
    // A metered cost needs a list of the route's own.
    let movable = |route: &Value| route.get("limits").filter(|_| route.get("cost").is_none()).cloned();
    let Some(limits) = routes.values().find_map(movable) else { return };
    for route in routes.values_mut() {
        if route.get("limits").is_none() {
            route["limits"] = "off".into();
        } else if movable(route).as_ref() == Some(&limits) {
            route.as_object_mut().unwrap().remove("limits");
        }
    }
    file["defaults"]["limits"] = limits;
}

/// Gives a route's literal request rules to its upstream, unless a mirror or a group of tools needs them too.
pub fn move_rules_to_upstream(file: &mut Value, route: &RouteSketch) {
    if route.goal != Goal::Upstream || route.has(Opt::Mirror) || route.is_mcp {
        return;
    }
    for kind in ["set_if_absent", "remove", "append"] {
        let own = file["routes"][&route.name].pointer_mut("/headers/request").and_then(Value::as_object_mut);
        if let Some(rules) = own.and_then(|own| own.remove(kind)) {
            file["upstreams"][&route.name]["request_headers"][kind] = rules;
        }
    }
}
