//! `unbilled_statuses`: the failures of an upstream that a quota does not count. The gateway returns their tokens.

use super::Scope;
use crate::{
    field::{FieldShape as Is, FieldSpec},
    read::{DocumentReader, Fields, Path},
    tree::{Value, YamlNode},
};
use machine::{Feature, limit::Rule};
use serde::{Serialize, Serializer};

const CLIENT_ERRORS: &str = "4xx";
const SERVER_ERRORS: &str = "5xx";

pub(super) const STATUSES: FieldSpec = FieldSpec::new(
    "unbilled_statuses",
    Is::List(&Is::Either(&[Is::Integer(400, 599), Is::Choice(&[CLIENT_ERRORS, SERVER_ERRORS])])),
    "For a quota: the statuses of the upstream's failures, such as `[5xx, 429]`, whose requests return to the quota.",
)
.since(Feature::UnbilledStatuses);

/// An entry of `unbilled_statuses`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UnbilledStatus {
    /// Every status from 400 to 499.
    ClientErrors,
    /// Every status from 500 to 599.
    ServerErrors,
    /// One status.
    Exact(u16),
}

impl UnbilledStatus {
    /// Whether the entry stands for this status.
    pub const fn covers(self, status: u16) -> bool {
        match self {
            Self::ClientErrors => status / 100 == 4,
            Self::ServerErrors => status / 100 == 5,
            Self::Exact(listed) => status == listed,
        }
    }
}

impl Serialize for UnbilledStatus {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::ClientErrors => serializer.serialize_str(CLIENT_ERRORS),
            Self::ServerErrors => serializer.serialize_str(SERVER_ERRORS),
            Self::Exact(status) => serializer.serialize_u16(*status),
        }
    }
}

impl DocumentReader<'_> {
    pub(super) fn unbilled_statuses(
        &mut self,
        fields: &Fields<'_>,
        path: &Path<'_>,
        rule: Option<Rule>,
        scope: Option<Scope>,
    ) -> Vec<UnbilledStatus> {
        let listed = self.field(fields, path, "unbilled_statuses", |reader, node, path| {
            if matches!(rule, Some(Rule::Rate(_) | Rule::InFlight(_))) {
                let message = "applies only to a quota, because other limits protect the upstream: remove it";
                reader.wrong(node.position, path, message);
            } else if scope == Some(Scope::Node) {
                let message = "does not apply with scope: node, whose use is not billed: remove one of them";
                reader.wrong(node.position, path, message);
            }
            reader.list(node, path, Self::unbilled_status)
        });
        let mut statuses = listed.unwrap_or_default();
        statuses.sort_unstable();
        statuses.dedup();
        statuses
    }

    fn unbilled_status(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<UnbilledStatus> {
        match &node.value {
            Value::Text(text) if text == CLIENT_ERRORS => Some(UnbilledStatus::ClientErrors),
            Value::Text(text) if text == SERVER_ERRORS => Some(UnbilledStatus::ServerErrors),
            Value::Text(_) => {
                self.wrong(node.position, path, "must be 4xx, 5xx, or a number from 400 to 599 without quotes");
                None
            }
            _ => u16::try_from(self.number(node, path, 400, 599)?).ok().map(UnbilledStatus::Exact),
        }
    }
}
