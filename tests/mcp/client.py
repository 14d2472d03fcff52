"""client.py URL: logs in with the official Python client, calls tools, and prints what happened as JSON."""

import asyncio
import json
import sys
from typing import Any

import httpx2
from mcp import Client, MCPError
from mcp.client.auth import OAuthClientProvider
from mcp.client.streamable_http import streamable_http_client
from mcp.shared.auth import AuthorizationCodeResult, OAuthClientMetadata

# Never requested: the browser stops at the redirect.
CALLBACK = "http://127.0.0.1/callback"


class Storage:
    tokens: Any = None
    client: Any = None

    async def get_tokens(self) -> Any:
        return self.tokens

    async def set_tokens(self, tokens: Any) -> None:
        self.tokens = tokens

    async def get_client_info(self) -> Any:
        return self.client

    async def set_client_info(self, client: Any) -> None:
        self.client = client


class Browser:
    url = httpx2.URL()

    async def open(self, url: str) -> None:
        self.url = httpx2.URL(url)
        async with httpx2.AsyncClient(trust_env=False) as http:
            while not str(self.url).startswith(CALLBACK):
                self.url = self.url.join((await http.get(self.url)).headers["location"])

    async def result(self) -> AuthorizationCodeResult:
        return AuthorizationCodeResult(**self.url.params)


async def main(url: str) -> None:
    statuses: list[int] = []
    errors: list[str] = []

    async def note(response: httpx2.Response) -> None:
        if response.request.method == "POST":
            statuses.append(response.status_code)

    browser = Browser()
    metadata = OAuthClientMetadata(redirect_uris=[CALLBACK], token_endpoint_auth_method="none")
    auth = OAuthClientProvider(url, metadata, Storage(), browser.open, browser.result)
    async with (
        httpx2.AsyncClient(auth=auth, trust_env=False, timeout=30, event_hooks={"response": [note]}) as http,
        Client(streamable_http_client(url, http_client=http)) as client,
    ):

        async def call(tool: str, arguments: dict[str, Any]) -> str | int:
            try:
                return (await client.call_tool(tool, arguments)).content[0].text
            except MCPError as error:
                errors.append(str(error))
                return statuses[-1]

        tools = [tool.name for tool in (await client.list_tools()).tools]
        calls = [await call("echo", {"message": "to ann@example.com"}) for _ in range(4)]
        calls.append(await call("get-sum", {"a": 1, "b": 2}))
        weather = (await client.call_tool("get-structured-content", {"location": "Chicago"})).structured_content
        seen = {"tools": tools, "calls": calls, "errors": errors, "humidity": weather["humidity"]}
        print(json.dumps({"revision": client.protocol_version, **seen}))


asyncio.run(main(sys.argv[1]))
