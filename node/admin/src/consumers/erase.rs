//! Erases a consumer, and says what remains. Each node drops the consumer's failed requests by itself, when it finds the
//! erasure in the audit log.

use super::may_read;
use crate::{Admin, CallingOperator, name, resource_files::gains_of_deleted_consumer, write::Write};
use machine::{
    Command, Name, Registry,
    plan::{BILLED_DAYS, ConsumerPart, WINDOWS_KEPT},
    resource::Kind,
};
use pki::problem::Problem;
use proto::admin::{EraseConsumerReply, EraseConsumerRequest, ErasureRemainder};
use std::collections::BTreeSet;

impl Admin {
    pub(super) async fn erase_consumer(
        &self,
        caller: &CallingOperator,
        request: EraseConsumerRequest,
    ) -> Result<EraseConsumerReply, Problem> {
        let name = name(&request.name).map_err(|problem| problem.prefix("name"))?;
        // An idempotency key that is reused for another consumer must not make this erasure a retry.
        let write = &Write::new(request.write)?.without_digest().step(&format!("erase consumer {name}"));
        let view = self.read().await?;
        let registry = &view.registry;
        let mut gains = Vec::new();
        if !self.is_retry(write) && registry.consumers.contains_key(&name) {
            caller.check_consumer(registry, &name)?;
            self.check_consumer_deletion(caller, &view, &name, request.delete_credit).await?;
            gains = gains_of_deleted_consumer(&view, &name);
        }
        let is_of_file = registry.consumers.contains_key(&name) && !registry.is_sign_up(&name);
        let command = Command::EraseConsumer { name, precondition: write.precondition() };
        let mut result = self.write(caller, write, command).await?.result();
        result.notices.extend(gains);
        if is_of_file {
            let notice = "remove the consumer from its resource file too, or the next `apply` creates it again";
            result.notices.push(notice.to_owned());
        }
        Ok(EraseConsumerReply { result: Some(result), remains: remains(caller, registry) })
    }
}

fn remains(caller: &CallingOperator, registry: &Registry) -> Vec<ErasureRemainder> {
    let limits = registry.limit_plans.iter().filter(|(name, _)| may_read(caller, registry, Kind::Limit, name));
    let attributes = limits.filter_map(|(_, plans)| match &plans.consumer_part {
        Some(ConsumerPart::Attribute(_, attribute)) => Some(attribute),
        _ => None,
    });
    let attributes = Vec::from_iter(attributes.map(Name::as_str).collect::<BTreeSet<&str>>()).join(", ");
    let named = if attributes.is_empty() { attributes } else { format!(" ({attributes})") };
    let audited = format!("{} newer entries exist", registry.settings.audit_entries_max);
    let counted = format!("name, key ids, attribute values that name buckets{named}");
    let billed =
        format!("`keep_windows` windows have passed (by default {WINDOWS_KEPT}, and at least {BILLED_DAYS} days)");
    [
        ("audit", "name, key ids, reasons of suspensions", audited.as_str()),
        ("history", "name, roles, policies that name it", "newer changes push them out"),
        ("usage", &counted, &billed),
        ("raft-log", "everything, on the disks of the nodes", "new snapshots replace the log and the older snapshots"),
        ("logs", "name, key ids, addresses, paths, limit subjects", "you delete access logs, traces and exports"),
        ("backups", "everything", "the backups taken before now are deleted"),
        ("barred-names", "a digest of the name, to reject its tokens", "you run `consumers release`"),
    ]
    .into_iter()
    .map(|(place, what, until)| ErasureRemainder { place: place.into(), what: what.into(), until: until.into() })
    .collect()
}
