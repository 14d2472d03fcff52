"""Puts a node between the runner of the Connect conformance suite and its reference server or client.

    protocols_adapter.py server|client SETTINGS_AS_JSON

The runner starts this program as the implementation under test, and exchanges protobuf messages with it on standard
input and output. This program passes them to the reference implementation. Where a message has a server's address, it
points the node's route at that server, and writes the node's address and certificate instead.
"""

import json
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from kit.processes import run

# Field numbers, from the suite's server_compat.proto and client_compat.proto.
HTTP_VERSION = 2
SERVER_RESPONSE_ADDRESS = 1, 2, 3
CLIENT_REQUEST_ADDRESS = 6, 7, 8
# Wire types of protobuf. These messages have no others at their top level.
VARINT, LENGTH_PREFIXED = 0, 2


@dataclass
class Gateway:
    """The node, as far as another process needs it."""

    quoratectl: list[str]
    plain_port: int
    tls_port: int
    certificate: str

    def forward_to(self, port, http_version, certificate=""):
        """Routes every request to a server on loopback, which speaks TLS if it has a certificate."""
        upstream = {"targets": [f"http://127.0.0.1:{port}"], "protocol": f"http{http_version}"}
        if certificate:
            upstream |= {"targets": [f"https://127.0.0.1:{port}"], "ca": certificate}
        route = {"paths": ["/", "/{*rest}"], "upstream": "suite", "authenticate": ["none"]}
        resources = {"upstreams": {"suite": upstream}, "routes": {"suite": route}}
        run(*self.quoratectl, "apply", "-f", "-", stdin=json.dumps(resources))

    def port(self, tls):
        return self.tls_port if tls else self.plain_port


def main():
    mode, settings = sys.argv[1], json.loads(sys.argv[2])
    gateway = Gateway(**settings["gateway"])
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    program = Path(settings["tools"], f"reference{mode}")
    if mode == "server":
        reference = subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    else:
        # Its results go straight to the runner.
        reference = subprocess.Popen([program], stdin=subprocess.PIPE)
    try:
        if mode == "server":
            adapt_server(reference, gateway, settings["upstream_version"])
        else:
            adapt_client(reference, gateway)
        reference.stdin.close()
        reference.wait()
    finally:
        reference.kill()


def adapt_server(reference, gateway, upstream_version):
    """The runner asks for one server. With `upstream_version`, that speaks another HTTP version than the client."""
    request = read_message(sys.stdin.buffer)
    version = upstream_version or value_of(request, HTTP_VERSION)
    write_message(reference.stdin, replaced(request, {HTTP_VERSION: version}))
    response = read_message(reference.stdout)
    port, certificate = server_in(response, SERVER_RESPONSE_ADDRESS)
    gateway.forward_to(port, version, certificate)
    write_message(sys.stdout.buffer, redirected(response, SERVER_RESPONSE_ADDRESS, gateway))


def adapt_client(reference, gateway):
    """The runner describes one call in each message. It finishes all calls to a server before it starts the next."""
    routed = None
    while request := read_message(sys.stdin.buffer):
        port, certificate = server_in(request, CLIENT_REQUEST_ADDRESS)
        server = port, value_of(request, HTTP_VERSION), certificate
        if server != routed:
            gateway.forward_to(*server)
            routed = server
        write_message(reference.stdin, redirected(request, CLIENT_REQUEST_ADDRESS, gateway))


def server_in(message, address):
    _, port, certificate = address
    return value_of(message, port), (value_of(message, certificate) or b"").decode()


def redirected(message, address, gateway):
    host, port, certificate = address
    tls = bool(value_of(message, certificate))
    trusted = gateway.certificate.encode() if tls else b""
    return replaced(message, {host: b"127.0.0.1", port: gateway.port(tls), certificate: trusted})


def value_of(message, number):
    return dict(message).get(number)


def replaced(message, values):
    return [field for field in message if field[0] not in values] + list(values.items())


def read_message(stream):
    """Returns the next message as pairs of a field number and an integer or bytes. It is empty at the stream's end."""
    remaining = int.from_bytes(stream.read(4))

    def take(count):
        nonlocal remaining
        remaining -= count
        return stream.read(count)

    def take_varint():
        [byte] = take(1)
        return byte if byte < 0x80 else byte - 0x80 + (take_varint() << 7)

    message = []
    while remaining > 0:
        number, wire_type = divmod(take_varint(), 8)
        assert wire_type in (VARINT, LENGTH_PREFIXED), f"field {number} has the wire type {wire_type}"
        message.append((number, take_varint() if wire_type == VARINT else take(take_varint())))
    return message


def write_message(stream, message):
    encoded = bytearray()
    for number, value in message:
        if isinstance(value, int):
            encoded += varint(number * 8 + VARINT) + varint(value)
        else:
            encoded += varint(number * 8 + LENGTH_PREFIXED) + varint(len(value)) + value
    stream.write(len(encoded).to_bytes(4) + encoded)
    stream.flush()


def varint(value):
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + varint(value >> 7)


if __name__ == "__main__":
    main()
