//! Lists, adds and lifts suspensions of callers.

use super::{Admin, CallingOperator, caller, cluster::now, name, teams::outside, write::Write};
use machine::{
    Command, Registry, cap,
    manual_suspension::{ManualSuspension, NewSuspension, SuspensionTarget},
};
use pki::problem::Problem;
use proto::admin::{
    AddSuspensionReply, AddSuspensionRequest, LiftSuspensionRequest, ListSuspensionsReply, ListSuspensionsRequest,
    Suspension, WriteResult, suspensions_server::Suspensions,
};
use std::{
    cmp::Reverse,
    net::{IpAddr, Ipv4Addr},
};
use tonic::{Request, Response, Status};

/// The shortest prefix of a suspended IPv4 network. A wider one is taken for a slip, such as `/2` for `/24`.
const IPV4_BITS_MIN: u8 = 8;
/// The same for IPv6.
const IPV6_BITS_MIN: u8 = 16;
/// The bits that precede an IPv4 address in its IPv6 form.
const MAPPED_BITS: u8 = 96;

#[tonic::async_trait]
impl Suspensions for Admin {
    async fn list(&self, request: Request<ListSuspensionsRequest>) -> Result<Response<ListSuspensionsReply>, Status> {
        let caller = caller(&request)?;
        let view = self.read().await?;
        let (registry, now) = (&view.registry, now(&view, self.raft()));
        // Rules count the rejections on all routes, so their suspensions belong to no team.
        let shadows = registry.shadow_suspensions.iter().map(|((_, who), one)| (who, one, true));
        let by_rule = registry.suspensions.iter().map(|((who, _), one)| (who, one, false)).chain(shadows);
        let by_rule = by_rule.filter(|(_, one, _)| caller.team.is_none() && one.until > now);
        let by_rule = by_rule.map(|(who, one, shadow)| Suspension {
            id: one.id,
            kind: who.kind().to_owned(),
            caller: who.to_string(),
            rule: one.rule.to_string(),
            since_ms: one.since.0,
            until_ms: one.until.0,
            node: one.node,
            shadow,
            ..Suspension::default()
        });
        let by_hand = registry.manual_suspensions.iter().filter(|(_, one)| one.until > now);
        let by_hand =
            by_hand.filter(|(who, _)| is_visible(&caller, registry, who)).map(|(who, one)| manual(&caller, who, one));
        let mut suspensions: Vec<Suspension> = by_rule.chain(by_hand).collect();
        suspensions.sort_unstable_by_key(|one| Reverse(one.id));
        Ok(Response::new(ListSuspensionsReply { suspensions }))
    }

    async fn add(&self, request: Request<AddSuspensionRequest>) -> Result<Response<AddSuspensionReply>, Status> {
        let caller = caller(&request)?;
        let AddSuspensionRequest { write, consumer, ip, lasts_ms, reason } = request.into_inner();
        let write = Write::new(write)?;
        if write.if_revision.is_some() {
            return Err(Problem::invalid("write.if_revision: a suspension has no revision: leave it out").into());
        }
        let who = match (consumer.is_empty(), ip.is_empty()) {
            (false, true) => SuspensionTarget::Consumer(name(&consumer).map_err(|problem| problem.prefix("consumer"))?),
            (true, false) => network(&ip).map_err(|problem| problem.prefix("ip"))?,
            _ => return Err(Problem::invalid("give either `consumer` or `ip`").into()),
        };
        check_terms(lasts_ms, &reason)?;
        let view = self.read().await?;
        match (who.consumer(), &caller.team) {
            (Some(consumer), _) => caller.check_consumer(&view.registry, consumer)?,
            (None, Some(team)) => {
                let message = format!("ip: a network reaches all routes, which is outside the team {team}");
                return Err(outside(message).hint("suspend one of the team's consumers, or ask an admin").into());
            }
            (None, None) => {}
        }
        let lasts_ms = self.outlasting_step(lasts_ms).min(cap::SUSPENSION_MS_MAX);
        let command = Command::Suspend(NewSuspension { who: who.clone(), lasts_ms, reason });
        let done = self.write(&caller, &write, command).await?;
        let mut result = done.result();
        let earlier = view.registry.manual_suspensions.get(&who);
        let replaced = earlier.filter(|one| one.id < done.revision && one.until > now(&view, self.raft()));
        result.notices.extend(replaced.map(|one| format!("this replaces the suspension {} by {}", one.id, one.by)));
        let after = self.applied(done.index).await?;
        let added = after.registry.manual_suspensions.get(&who).filter(|one| one.id == done.revision);
        Ok(Response::new(AddSuspensionReply {
            result: Some(result),
            suspension: added.map(|one| manual(&caller, &who, one)),
        }))
    }

    async fn lift(&self, request: Request<LiftSuspensionRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        // The replicated state lets a team lift only what its own operators added.
        let command = Command::LiftSuspension { id: request.id };
        Ok(Response::new(self.write(&caller, &write, command).await?.result()))
    }
}

/// Whether the operator may see a manual suspension.
fn is_visible(caller: &CallingOperator, registry: &Registry, who: &SuspensionTarget) -> bool {
    caller.team.is_none() || who.consumer().and_then(|name| registry.team_of_consumer(name)) == caller.team.as_ref()
}

fn manual(caller: &CallingOperator, who: &SuspensionTarget, one: &ManualSuspension) -> Suspension {
    Suspension {
        id: one.id,
        kind: who.kind().to_owned(),
        caller: who.to_string(),
        since_ms: one.since.0,
        until_ms: one.until.0,
        by: one.by.to_string(),
        reason: one.reason.to_string(),
        outside_team: caller.team.is_some() && caller.team != one.team,
        ..Suspension::default()
    }
}

fn check_terms(lasts_ms: u64, reason: &str) -> Result<(), Problem> {
    if !(1..=cap::SUSPENSION_MS_MAX).contains(&lasts_ms) {
        return Err(Problem::invalid("a suspension must last between 1ms and 31d")
            .hint("to block a caller for longer, disable the consumer or write a `forbid` policy"));
    }
    if reason.len() > cap::LABEL_BYTES_MAX || reason.contains(char::is_control) {
        return Err(Problem::invalid(format!("reason: must be one line of at most {} bytes", cap::LABEL_BYTES_MAX)));
    }
    Ok(())
}

/// Parses an address or a network, and rejects what looks like a slip. A text that is neither may be a pasted secret, so
/// it is not repeated.
fn network(text: &str) -> Result<SuspensionTarget, Problem> {
    let malformed = || Problem::invalid("must be an address or a network, such as 192.0.2.7 or 2001:db8::/48");
    let (address, bits) = text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
    let (address, offset) = match address.parse().map_err(|_| malformed())? {
        IpAddr::V4(address) => (address.to_ipv6_mapped(), MAPPED_BITS),
        IpAddr::V6(address) => (address, 0),
    };
    let bits = bits.map_or(Some(128), |bits| bits.parse::<u8>().ok()?.checked_add(offset));
    let bits = bits.filter(|bits| *bits <= 128).ok_or_else(malformed)?;
    let who = SuspensionTarget::network(address.octets(), bits);
    let bits_min = if address.to_ipv4_mapped().is_some() { MAPPED_BITS + IPV4_BITS_MIN } else { IPV6_BITS_MIN };
    let has_all_ipv4 =
        bits <= MAPPED_BITS && who == SuspensionTarget::network(Ipv4Addr::UNSPECIFIED.to_ipv6_mapped().octets(), bits);
    if bits < bits_min || has_all_ipv4 {
        let widest = format!("a /{IPV4_BITS_MIN}, or a /{IPV6_BITS_MIN} of IPv6");
        return Err(Problem::invalid(format!("{text} is too wide: a suspension covers at most {widest}"))
            .hint("to block more, write a `forbid` policy, whose effect `quoratectl diff` shows"));
    }
    if who != (SuspensionTarget::Network { bits, first: address.octets() }) {
        return Err(Problem::invalid(format!("{text} is not the first address of its network"))
            .hint(format!("write {who} for the network, or leave out the prefix length for one address")));
    }
    Ok(who)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_parsed_and_slips_are_rejected() {
        for (text, shown) in [
            ("192.0.2.7", "192.0.2.7"),
            ("10.0.0.0/8", "10.0.0.0/8"),
            ("::ffff:192.0.2.0/120", "192.0.2.0/24"),
            ("2001:db8::/48", "2001:db8::/48"),
        ] {
            assert_eq!(network(text).unwrap().to_string(), shown);
        }
        let wide = ["0.0.0.0/0", "192.0.0.0/2", "::/0", "::/64", "::ffff:0:0/96", "2000::/3"];
        for text in wide.into_iter().chain(["192.0.2.7/24", "192.0.2.0/33", "192.0.2.0/200", "192.0.2.0/", "acme"]) {
            assert!(network(text).is_err(), "{text}");
        }
    }
}
