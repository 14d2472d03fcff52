//! The PROXY protocol towards upstreams that want it. A connection starts with the client's address, so it serves only
//! one client connection, like a connection that a client has authenticated.

use proxy_header::{ProxiedAddress, ProxyHeader};
use reasons::Reason;
use resources::document::ProxyProtocol;
use std::net::{IpAddr, SocketAddr};
use tokio::{io::AsyncWriteExt, net::TcpStream};

/// Sends the PROXY header on a new connection. Without a `client`, it marks the connection as the gateway's own.
pub(super) async fn introduce(
    stream: &mut TcpStream,
    version: ProxyProtocol,
    client: Option<IpAddr>,
) -> Result<(), Reason> {
    let target = stream.peer_addr().map_err(|_| Reason::ClosedAtOnce)?;
    let header =
        client.map_or_else(ProxyHeader::with_local, |client| ProxyHeader::with_address(addresses(client, target)));
    let mut bytes = Vec::new();
    let written = match version {
        ProxyProtocol::V1 => header.encode_v1(&mut bytes),
        ProxyProtocol::V2 => header.encode_v2(&mut bytes),
    };
    written.map_err(|_| Reason::ProxyHeader)?;
    stream.write_all(&bytes).await.map_err(|_| Reason::ClosedAtOnce)
}

/// Maps both addresses to one family, as the protocol requires. The client's port is 0, since it is unknown behind
/// other proxies.
fn addresses(client: IpAddr, target: SocketAddr) -> ProxiedAddress {
    let (source, destination) = match (client, target.ip()) {
        (IpAddr::V4(client), IpAddr::V6(address)) => (client.to_ipv6_mapped().into(), address.into()),
        (IpAddr::V6(client), IpAddr::V4(address)) => (client.into(), address.to_ipv6_mapped().into()),
        same => same,
    };
    ProxiedAddress::stream(SocketAddr::new(source, 0), SocketAddr::new(destination, target.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mixed_address_families_are_mapped_to_ipv6() {
        let line = |client: &str, target: &str| {
            let mut line = Vec::new();
            let addresses = addresses(client.parse().unwrap(), target.parse().unwrap());
            ProxyHeader::with_address(addresses).encode_v1(&mut line).unwrap();
            String::from_utf8(line).unwrap()
        };
        assert_eq!(line("192.0.2.1", "10.0.0.1:80"), "PROXY TCP4 192.0.2.1 10.0.0.1 0 80\r\n");
        assert_eq!(line("192.0.2.1", "[::1]:80"), "PROXY TCP6 ::ffff:192.0.2.1 ::1 0 80\r\n");
        assert_eq!(line("2001:db8::1", "10.0.0.1:80"), "PROXY TCP6 2001:db8::1 ::ffff:10.0.0.1 0 80\r\n");
    }
}
