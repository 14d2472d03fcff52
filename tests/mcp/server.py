"""An MCP server of the current revision, which the reference server does not speak. Prints its URL."""

import socket

import uvicorn
from mcp.server.mcpserver import MCPServer

server = MCPServer("current")


@server.tool()
def echo(message: str) -> str:
    return f"Echo: {message}"


@server.tool(name="get-sum")
def get_sum(a: int, b: int) -> int:
    return a + b


@server.tool(name="get-structured-content")
def weather(location: str) -> dict[str, int]:
    return {"humidity": len(location)}


listener = socket.create_server(("127.0.0.1", 0))
print(f"http://127.0.0.1:{listener.getsockname()[1]}", flush=True)
uvicorn.Server(uvicorn.Config(server.streamable_http_app(), log_level="warning")).run([listener])
