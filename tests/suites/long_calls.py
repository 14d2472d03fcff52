"""Holds a WebSocket, a gRPC call and a download open, and checks how the gateway ends them when it is cut off.

    long_calls.py serve PORT              # the download
    long_calls.py hold HOST:PORT KEY      # prints "open" once all three run, and exits when they have ended
"""

import contextlib
import http.client
import http.server
import queue
import sys
import time

import grpc
from websockets.exceptions import ConnectionClosedError
from websockets.sync.client import connect

PIECE = bytes(128 * 1024)
PATIENCE_SECONDS = 60


class Download(http.server.BaseHTTPRequestHandler):
    """A body with a declared length, which the gateway splices, and which never ends."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", str(1 << 40))
        self.end_headers()
        with contextlib.suppress(OSError):
            while True:
                self.wfile.write(PIECE)
                time.sleep(0.05)


def hold(address, key):
    messages = queue.Queue()
    messages.put(b"hello")
    method = grpc.insecure_channel(address).stream_stream("/suite.Calls/TwoStreams")
    call = method(iter(messages.get, None), metadata=[("x-api-key", key)], timeout=PATIENCE_SECONDS)
    assert next(call) == b"hello"

    connection = http.client.HTTPConnection(address, timeout=PATIENCE_SECONDS)
    connection.request("GET", "/download", headers={"x-api-key": key})
    download = connection.getresponse()
    assert download.read(len(PIECE)) == PIECE

    with connect(f"ws://{address}/socket", additional_headers={"x-api-key": key}, proxy=None) as socket:
        socket.send("hello")
        assert socket.recv(PATIENCE_SECONDS) == "hello"
        print("open", flush=True)

        deadline = time.monotonic() + PATIENCE_SECONDS
        with contextlib.suppress(ConnectionResetError):
            while download.read(len(PIECE)):
                assert time.monotonic() < deadline, "the download goes on"
        with contextlib.suppress(ConnectionClosedError):
            socket.recv(PATIENCE_SECONDS)
        assert socket.close_code == 1013, socket.close_code
    assert call.code() == grpc.StatusCode.INTERNAL, call.code()
    messages.put(None)


if sys.argv[1] == "serve":
    http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Download).serve_forever()
else:
    hold(*sys.argv[2:])
