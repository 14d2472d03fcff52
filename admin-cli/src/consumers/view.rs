//! The part of `consumers get` that says whether the consumer's requests pass, why not, and what it has used. The node
//! decides all of that.

use crate::exit::Failure;
use crate::limits::{non_empty, rule_text};
use crate::moment;
use crate::render::{Block, Tone};
use crate::session::Session;
use proto::admin::limits_client::LimitsClient;
use proto::admin::{ConsumerLimit, ConsumerLimitsRequest, ConsumerObstacle, LimitUsageReply};
use serde::Serialize;

/// A consumer's situation.
#[derive(Serialize)]
pub struct ConsumerView {
    /// `all`, `likely`, `some` or `none`.
    passing: String,
    obstacles: Vec<ObstacleData>,
    caveats: Vec<String>,
    limits: Vec<OwnLimitData>,
}

#[derive(Serialize)]
struct ObstacleData {
    status: u32,
    reason: String,
    cause: String,
    command: Option<String>,
    until: Option<String>,
    key: Option<String>,
    routes: Vec<String>,
    limit: Option<String>,
}

/// One subject of a limit. Counts that the cluster does not have are `None`.
#[derive(Default, Serialize)]
struct OwnLimitData {
    limit: String,
    subject: Option<String>,
    rule: String,
    /// `plan` or `override`, or empty for the limit's own amount.
    source: String,
    plan: String,
    used: Option<u64>,
    left: Option<u64>,
    credit_left: Option<u64>,
    window_end: Option<String>,
}

impl ConsumerView {
    /// `None` for a provisioner, which may not read routes and limits, and from a node of an earlier release.
    pub async fn read(session: &Session, consumer: &str) -> Result<Option<Self>, Failure> {
        let request = ConsumerLimitsRequest { consumer: consumer.to_owned(), key: String::new() };
        let call = async |channel| LimitsClient::new(channel).of_consumer(request.clone()).await;
        let reply = match session.client.read(call).await {
            Err(failure) if ["not_permitted", "unsupported"].contains(&failure.kind.as_str()) => return Ok(None),
            reply => reply?,
        };
        Ok(non_empty(reply.passing).map(|passing| Self {
            passing,
            obstacles: reply.obstacles.into_iter().map(ObstacleData::from).collect(),
            caveats: reply.caveats,
            limits: reply.limits.into_iter().flat_map(OwnLimitData::each).collect(),
        }))
    }

    /// The line among the consumer's other values.
    pub fn verdict(&self) -> (&'static str, String) {
        let text = match self.passing.as_str() {
            "all" => "pass",
            "likely" => "pass, unless a caveat applies",
            "some" => "some are rejected",
            _ => "all are rejected",
        };
        ("requests", text.to_owned())
    }

    /// The obstacles, the caveats and the limits, for people.
    pub fn blocks(&self) -> Vec<Block> {
        let mut blocks: Vec<Block> = self.obstacles.iter().map(ObstacleData::block).collect();
        let caveats = Vec::from_iter(self.caveats.iter().map(|text| (Tone::Warning, format!("Caveat: {text}."))));
        blocks.extend((!caveats.is_empty()).then_some(Block::Lines(caveats)));
        let columns = vec!["LIMIT", "SUBJECT", "AMOUNT", "USED", "LEFT", "CREDIT", "WINDOW ENDS"];
        blocks.push(Block::Table(columns, self.limits.iter().map(OwnLimitData::cells).collect(), "no limit counts it"));
        blocks
    }
}

impl From<ConsumerObstacle> for ObstacleData {
    fn from(obstacle: ConsumerObstacle) -> Self {
        let ConsumerObstacle { status, reason, cause, command, until_ms, key, routes, limit, .. } = obstacle;
        let [command, key, limit] = [command, key, limit].map(non_empty);
        Self { status, reason, cause, command, until: moment::text(until_ms), key, routes, limit }
    }
}

impl ObstacleData {
    fn block(&self) -> Block {
        let routes = if self.routes.is_empty() { String::new() } else { format!(" on {}", self.routes.join(", ")) };
        let until = self.until.as_ref().map(|end| format!(", until {end}")).unwrap_or_default();
        let mut lines = vec![(Tone::Bad, format!("{}{routes}: {}{until}.", self.status, self.cause))];
        lines.extend(self.command.iter().map(|command| (Tone::Plain, format!("  {command}"))));
        Block::Lines(lines)
    }
}

impl OwnLimitData {
    /// A limit in which the consumer has no subject yet has only its amount.
    fn each(ConsumerLimit { name, rule, plan, usage, scope, .. }: ConsumerLimit) -> Vec<Self> {
        let counted = |usage: LimitUsageReply| Self {
            left: (scope != "node" && usage.rule != "unlimited" && usage.overage_allowed != "unlimited")
                .then(|| usage.left()),
            used: usage.used.or(usage.in_use),
            credit_left: usage.credit_left,
            window_end: usage.window_end_ms.and_then(moment::text),
            limit: usage.limit,
            subject: Some(usage.subject),
            rule: usage.rule,
            source: usage.source,
            plan: usage.plan,
        };
        if usage.is_empty() {
            let source = if plan.is_empty() { "" } else { "plan" }.to_owned();
            return vec![Self { limit: name, rule, source, plan, ..Self::default() }];
        }
        usage.into_iter().map(counted).collect()
    }

    fn cells(&self) -> Vec<String> {
        let texts =
            [Some(self.limit.clone()), self.subject.clone(), Some(rule_text(&self.rule, &self.source, &self.plan))];
        let numbers = [self.used, self.left, self.credit_left].map(|number| number.map(|number| number.to_string()));
        let cells = texts.into_iter().chain(numbers).chain([self.window_end.clone()]);
        cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())).collect()
    }
}
