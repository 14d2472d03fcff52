//! `exempt_networks` and `delay_max`: the requests that a limit does not count, and those that it lets wait.

use super::LimitMode;
use crate::{
    field::{FieldShape as Is, FieldSpec},
    kind::suspension::network,
    read::{DocumentReader, Fields, Path},
};
use ipnet::IpNet;
use machine::limit::Rule;
use units::Span;

/// The longest delay. Most clients and load balancers give up after a minute.
const DELAY_MS_MAX: u64 = 60_000;

pub(super) const EXEMPT_NETWORKS: FieldSpec = FieldSpec::new(
    "exempt_networks",
    Is::List(&Is::Text),
    "For a rate or `in_flight`: networks whose requests are neither counted nor rejected.",
);
pub(super) const DELAY_MAX: FieldSpec =
    FieldSpec::new("delay_max", Is::Duration, "For a rate: how long a request may wait for its tokens, up to `1min`.")
        .or("no delay");

impl DocumentReader<'_> {
    pub(super) fn exempt_networks(&mut self, fields: &Fields<'_>, path: &Path<'_>, rule: Option<Rule>) -> Vec<IpNet> {
        let networks = self.field(fields, path, "exempt_networks", |reader, node, path| {
            if matches!(rule, Some(Rule::Quota(_))) {
                let message = "does not apply to a quota, which counts every request: remove it, and give these \
                    callers an unlimited plan";
                reader.wrong(node.position, path, message);
            }
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, network))
        });
        networks.unwrap_or_default()
    }

    pub(super) fn delay_max(
        &mut self,
        fields: &Fields<'_>,
        path: &Path<'_>,
        rule: Option<Rule>,
        mode: Option<LimitMode>,
    ) -> Option<Span> {
        self.field(fields, path, "delay_max", |reader, node, path| {
            if matches!(rule, Some(Rule::Quota(_) | Rule::InFlight(_))) {
                reader.wrong(node.position, path, "applies only to a rate: remove it");
            } else if mode == Some(LimitMode::Shadow) {
                reader.wrong(node.position, path, "has no effect with mode: shadow, which delays nothing: remove it");
            }
            reader.span(node, path, Span::from_ms(1), Span::from_ms(DELAY_MS_MAX))
        })
    }
}
