//! Takes the addresses that an operator reports for the upstreams that name it.

use super::{Admin, caller, name, write::Write};
use machine::{
    Command, Name, Registry,
    address_set::AddressReport,
    cap::{ADDRESSES_PER_REPORT_MAX, ADDRESSES_PER_SET_MAX},
    resource::Kind,
};
use pki::problem::Problem;
use proto::admin::{ReportAddressesReply, ReportAddressesRequest, UpstreamAddresses, addresses_server::Addresses};
use resources::{
    document::{AddressReporter, Resource},
    resource_set,
};
use std::net::SocketAddr;
use tonic::{Request, Response, Status};

/// A report's id has this many bits, so that a client's JSON parser keeps all of them.
const ID_BITS: u32 = 52;

#[tonic::async_trait]
impl Addresses for Admin {
    async fn report(&self, request: Request<ReportAddressesRequest>) -> Result<Response<ReportAddressesReply>, Status> {
        let caller = caller(&request)?;
        let ReportAddressesRequest { write, follows, upstreams } = request.into_inner();
        let write = Write::new(write)?.without_fence();
        let size: usize = upstreams.iter().map(|one| one.addresses.len().max(1)).sum();
        if size > ADDRESSES_PER_REPORT_MAX {
            let message = format!("too many addresses: {size} (maximum {ADDRESSES_PER_REPORT_MAX})");
            return Err(Problem::invalid(message).hint("send them in several reports").into());
        }
        let view = self.read().await?;
        let (mut sets, mut skipped) = (Vec::new(), Vec::new());
        for one in upstreams {
            let upstream = name(&one.upstream)?;
            match source_of(&view.registry, &upstream).filter(|source| source.operator == caller.name) {
                Some(source) => sets.push((upstream, parsed(&one, &source)?)),
                None => skipped.push(one.upstream),
            }
        }
        let id = (u64::from_be_bytes(write.derive("report")) >> (u64::BITS - ID_BITS)).max(1);
        let done = self.write(&caller, &write, Command::ReportAddresses(AddressReport { id, follows, sets })).await?;
        Ok(Response::new(ReportAddressesReply { result: Some(done.result()), report: id, skipped }))
    }
}

fn source_of(registry: &Registry, upstream: &Name) -> Option<AddressReporter> {
    match resource_set::stored(Kind::Upstream, upstream, registry.document(Kind::Upstream, upstream)?) {
        Ok(Resource::Upstream(upstream)) => upstream.addresses,
        _ => None,
    }
}

/// Sorted, so that the same servers always give the same set.
fn parsed(reported: &UpstreamAddresses, source: &AddressReporter) -> Result<Vec<SocketAddr>, Problem> {
    let wrong = |problem: String| Problem::invalid(format!("the upstream {}: {problem}", reported.upstream));
    if reported.addresses.len() > ADDRESSES_PER_SET_MAX {
        return Err(wrong(format!("too many addresses (maximum {ADDRESSES_PER_SET_MAX})")));
    }
    let parse = |(index, text): (usize, &String)| match text.parse::<SocketAddr>() {
        Ok(address) if address.port() == 0 => Err(wrong(format!("{address} needs a port above 0"))),
        Ok(address) if source.allows(address.ip()) => Ok(SocketAddr::new(address.ip().to_canonical(), address.port())),
        Ok(address) => Err(wrong(format!("{address} is not a server within its `addresses.networks`"))),
        Err(_) => Err(wrong(format!("addresses[{index}] is not an address with a port: write 10.1.2.3:8080"))),
    };
    let mut addresses = reported.addresses.iter().enumerate().map(parse).collect::<Result<Vec<_>, _>>()?;
    addresses.sort_unstable();
    addresses.dedup();
    Ok(addresses)
}
