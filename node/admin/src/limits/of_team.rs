//! Which subjects of its own limit a team may name. A reply shows the plan of the subject's consumer, and an error shows
//! whether any consumer has an attribute's value. A team could otherwise read the attributes of all consumers.

use crate::{CallingOperator, usage::find};
use machine::{
    Name, State,
    allowance::BucketId,
    key::KeyId,
    plan::{OWN_PART_PREFIX, SUBJECT_SEPARATOR},
};
use pki::problem::Problem;
use resources::{document::Per, subject};
use tonic::Code;

impl CallingOperator {
    /// Checks that the limit is the team's, and that the subject names only its consumers or is already counted there.
    pub(crate) fn check_team_subject(
        &self,
        state: &State,
        name: &Name,
        written: &[String],
        overflow: bool,
    ) -> Result<(), Problem> {
        let registry = &state.registry;
        self.check_limit(registry, name)?;
        let limit = find(registry, name)?;
        // The method reports a malformed subject.
        let Some(named) = subject::read_any(&limit, written, registry).ok().filter(|_| !overflow) else {
            return Ok(());
        };
        let id = BucketId { limit: name.clone(), subject: named.bytes.into() };
        let is_counted = state.buckets.buckets.contains_key(&id) || state.buckets.places.buckets.contains_key(&id);
        if is_counted || registry.adjustments.get(name, &id.subject).is_some() {
            return Ok(());
        }
        let mut encoded = id.subject.split(|byte| *byte == SUBJECT_SEPARATOR);
        let check_consumer = |text: &str| Name::new(text).map_or(Ok(()), |name| self.check_consumer(registry, &name));
        for (per, text) in limit.per.iter().zip(written) {
            let part = String::from_utf8_lossy(encoded.next().unwrap_or_default());
            match (per, text.strip_prefix(OWN_PART_PREFIX)) {
                (Per::Consumer, _) => check_consumer(text)?,
                (Per::Key, _) => text.parse::<KeyId>().map_or(Ok(()), |key| self.check_key(registry, key))?,
                (Per::Attribute(_), Some(own)) => check_consumer(own)?,
                (Per::Attribute(attribute), None) if !text.is_empty() => {
                    let mut sharers = registry.sharers_of(attribute, &part);
                    if !sharers.any(|consumer| self.sees(registry.team_of_consumer(&consumer.name))) {
                        let message = format!("limit {name:?}: no consumer of the team has this value of {attribute}");
                        return Err(Problem::new(Code::NotFound, "not_found", message));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}
