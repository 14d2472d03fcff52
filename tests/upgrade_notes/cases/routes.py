"""Guards that cover more requests, or that a caller could avoid."""

from case import Case, Stops
from web import expect


class MissedForbid(Case):
    note = "missed-forbid"
    stops = Stops.PIPELINE

    def wanted(self, node):
        self.get(node).ok()

    def unwanted(self, node):
        self.get(node, "/", {"host": f"internal.{self.host}"}).ok()


class HostFallback(Case):
    note = "host-fallback"
    stops = Stops.PIPELINE

    def wanted(self, node):
        self.get(node, "/admin", self.key()).ok()
        self.get(node, "/news", {"host": f"www.{self.host}"}).ok()

    def unwanted(self, node):
        self.get(node, "/admin", {"host": f"www.{self.host}"}).ok()

    def guarded(self, node):
        self.get(node, "/admin").ok()


class MethodFallback(Case):
    note = "method-fallback"
    stops = Stops.PIPELINE

    def wanted(self, node):
        self.get(node, "/admin/users", self.key()).ok()
        self.get(node, "/news").ok()

    def unwanted(self, node):
        self.post_json(node, "/admin/users", {}).ok()

    def guarded(self, node):
        self.get(node, "/admin/users").ok()


class LiteralCondition(Case):
    note = "literal-condition"
    stops = Stops.PIPELINE

    def wanted(self, node):
        self.get(node, "/users/7", self.key()).ok()
        self.get(node, "/news").ok()

    def unwanted(self, node):
        self.get(node, "/users/7").ok()


class OutrankedPath(Case):
    note = "outranked-path"

    def wanted(self, node):
        self.get(node, "/drafts/7", {"x-preview": "1"}).ok()

    def guarded(self, node):
        self.get(node, "/drafts/7").ok()


class PathCapitals(Case):
    note = "path-capitals"

    def wanted(self, node):
        self.get(node, "/notes").ok()

    def guarded(self, node):
        self.get(node, "/Notes").ok()


class MethodParameter(Case):
    note = "method-parameter"

    def wanted(self, node):
        self.post_json(node, "/orders/7", {"_method": "PATCH"}, self.key()).ok()

    def unwanted(self, node):
        self.post_json(node, "/orders/7", {"_method": "DELETE"}, self.key()).ok()

    def guarded(self, node):
        self.send(node, "DELETE", "/orders/7", self.key()).ok()


class UpstreamHeaderPaths(Case):
    note = "upstream-header-paths"

    def wanted(self, node):
        self.get(node, "/Reports").ok()

    def unwanted(self, node):
        expect(not self.get(node, "/Reports").forwarded("x-read-only"), "the rule applies")
