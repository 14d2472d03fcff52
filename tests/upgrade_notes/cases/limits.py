"""Limits, costs, and the presets that meter language models."""

from case import Case, Stops
from web import Reply


class PresetOperations(Case):
    note = "preset-operations"

    def respond(self, request):
        return Reply({"usage": {"prompt_tokens": 1, "completion_tokens": 1, "total_tokens": 2}})

    def wanted(self, node):
        self.call(node, "/v1/chat/completions")
        self.call(node, "/api/chat")

    def unwanted(self, node):
        self.call(node, "/user/new")

    def call(self, node, path):
        call = {"model": "large", "messages": [{"role": "user", "content": "Hello"}]}
        self.post_json(node, path, call, self.key()).ok()


class MultipartCosts(Case):
    note = "multipart-costs"

    def wanted(self, node):
        self.post_multipart(node, "/", {"pages": 5000}, self.key()).ok()


class OrganisationTerms(Case):
    note = "organisation-terms"
    stops = Stops.LEVEL

    def wanted(self, node):
        self.get(node, "/", self.key()).ok()


class ToolGroups(Case):
    note = "tool-groups"

    def respond(self, request):
        return Reply({"jsonrpc": "2.0", "id": 1, "result": {"content": []}})

    def wanted(self, node):
        self.call(node, self.key())

    def guarded(self, node):
        self.call(node, {})

    def call(self, node, headers):
        message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "lookup"}}
        self.post_json(node, "/mcp", message, headers).ok()


class UpstreamHeaderLimit(Case):
    note = "upstream-header-limit"
    stops = Stops.PIPELINE

    def wanted(self, node):
        self.get(node, "/", self.key() | {"x-tenant": "a"}).ok()
