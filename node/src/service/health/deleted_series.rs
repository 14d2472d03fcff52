//! Tells the metrics which resources exist, so that the series of deleted ones go away.

use crate::{
    faults,
    ops::{SeriesOwner, SeriesRetention, start_metrics},
};
use gateway::GatewayHandle;
use machine::{Name, resource::Kind};
use std::{cell::LazyCell, collections::HashSet, time::Duration};

/// Compares the series with the resources that the gateway serves. Blocks.
pub(super) fn follow(gateway: &GatewayHandle) {
    let Some(metrics) = start_metrics() else { return };
    let (view, compiled) = gateway.published();
    let target_names: LazyCell<HashSet<&str>, _> = LazyCell::new(|| {
        let discovered = compiled.upstreams.iter().flat_map(|upstream| &upstream.names).map(|it| it.name.as_str());
        let plain = compiled.upstreams.iter().flat_map(|upstream| &upstream.targets).map(|it| it.host.as_str());
        discovered.chain(plain).collect()
    });
    let exists = |owner: SeriesOwner, name: &str| match owner {
        // The cluster also counts by limits that have no document.
        SeriesOwner::Document(Kind::Limit) if view.registry.limits.contains_key(name) => true,
        SeriesOwner::Document(kind) => {
            Name::new(name).is_ok_and(|name| view.registry.documents.contains_key(&(kind, name)))
        }
        SeriesOwner::TargetName => target_names.contains(name),
        // The label of the shared series is no valid name.
        SeriesOwner::Consumer => Name::new(name).ok().is_none_or(|name| view.registry.consumers.contains_key(&name)),
    };
    let shortened = faults::at_start().and_then(|faults| faults.deleted_metrics_ms);
    let shortened =
        shortened.map(|ms| ms.map(Duration::from_millis)).map(|[shown, kept]| SeriesRetention { shown, kept });
    metrics.follow_resources(exists, shortened.unwrap_or_default());
}
