//! Opens the TCP socket of an upstream connection, within the descriptors that the data plane may use.

use connections::FileBudget;
use std::{io, net::SocketAddr, os::fd::AsRawFd};
use tokio::net::{TcpSocket, TcpStream};

/// Connects to an address. The descriptor is checked first, because an attempt holds it until its timeout.
pub(crate) async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if socket.as_raw_fd() >= FileBudget::current().all_below {
        return Err(io::Error::from_raw_os_error(uapi::c::EMFILE));
    }
    socket.connect(address).await
}

/// Whether the node lacks a descriptor. That says nothing about the target.
pub(crate) fn is_out_of_files(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(uapi::c::EMFILE | uapi::c::ENFILE))
}
