//! The traffic of each team, kept apart from the cluster's when it is sampled. A team's pages read only its own history,
//! so they cannot show the requests of others, not even those that a route had under an earlier owner.

use super::{ClusterTraffic, MergedReports};
use crate::{NodeReport, TrafficReport};
use std::collections::BTreeMap;

/// The histories of all teams.
#[derive(Default)]
pub(super) struct TeamHistories {
    teams: BTreeMap<String, ClusterTraffic>,
    /// The history of a team without requests.
    idle: ClusterTraffic,
}

/// One interval's reports, divided among the teams.
pub(super) struct TeamReports {
    /// Which nodes have reported, without their counts and gauges.
    nodes: Vec<NodeReport>,
    teams: BTreeMap<String, MergedReports>,
}

impl TeamReports {
    /// `route_teams` has the team of each route that has one.
    pub(super) fn of(reports: &[NodeReport], route_teams: &BTreeMap<String, String>) -> Self {
        let mut teams: BTreeMap<String, MergedReports> = BTreeMap::new();
        for report in reports.iter().filter_map(|node| node.report.as_ref()).filter(|report| report.span_ms > 0) {
            for (route, counts) in &report.routes {
                let Some(team) = route_teams.get(route) else { continue };
                let merged = teams.entry(team.clone()).or_default();
                merged.total.add(counts, report.span_ms);
                merged.routes.entry(route.clone()).or_default().add(counts, report.span_ms);
            }
        }
        let bare = |report: &TrafficReport| TrafficReport { span_ms: report.span_ms, ..TrafficReport::default() };
        let node = |node: &NodeReport| NodeReport {
            id: node.id,
            name: node.name.clone(),
            report: node.report.as_ref().map(bare),
        };
        Self { nodes: reports.iter().map(node).collect(), teams }
    }
}

impl TeamHistories {
    pub(super) fn of(&mut self, team: &str) -> &mut ClusterTraffic {
        self.teams.get_mut(team).unwrap_or(&mut self.idle)
    }

    pub(super) fn add(&mut self, tick: u64, TeamReports { nodes, mut teams }: TeamReports) {
        for team in teams.keys() {
            self.teams.entry(team.clone()).or_insert_with(|| self.idle.clone());
        }
        self.teams.retain(|team, traffic| {
            traffic.add(tick, nodes.clone(), teams.remove(team).unwrap_or_default());
            !traffic.routes.is_empty() || traffic.long.iter().any(|series| !series.samples.is_empty())
        });
        self.idle.add(tick, nodes, MergedReports::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::tests::node, report::tests::counts};

    #[test]
    fn a_team_has_only_the_requests_of_its_routes_while_they_were_its_own() {
        let mut histories = TeamHistories::default();
        let reports = [node(1, 5_000, &[("moved", counts(3, &[])), ("other", counts(0, &[("502", "", 50)]))])];
        for (tick, team) in (0..).zip(["bank", "bank", "shop"]) {
            histories.add(tick, TeamReports::of(&reports, &[("moved".to_owned(), team.to_owned())].into()));
        }
        let mut requests = |team| histories.of(team).total.lately().requests();
        assert_eq!([requests("bank"), requests("shop"), requests("new")], [6, 3, 0]);
        let shop = histories.of("shop");
        assert_eq!((shop.ticks.len(), shop.routes.len(), shop.harmed.len()), (3, 1, 0));
    }
}
