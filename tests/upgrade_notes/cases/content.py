"""Caches, validation, masks and fixed responses."""

from case import Case, Stops, unique
from web import Reply, expect, wait_for


class PrivateResponses(Case):
    note = "private-responses"

    def wanted(self, node):
        rules = ", ".join(self.get(node, "/", self.key()).ok().headers.get_all("cache-control", []))
        expect("private" not in rules, f"a shared cache does not store it: {rules}")


class Baggage(Case):
    note = "baggage"

    def wanted(self, node):
        self.expect_shared(node, "baggage")

    def guarded(self, node):
        self.expect_shared(node, "x-org-id")

    def expect_shared(self, node, header):
        path = f"/{unique()}"

        def is_hit(value):
            return "; hit" in self.get(node, path, {header: value}).ok().headers["cache-status"]

        wait_for("the response to be cached", lambda: is_hit("id=1"))
        expect(is_hit("id=2"), f"{header} separates cached responses")


class ValidatedForms(Case):
    note = "validated-forms"

    def wanted(self, node):
        self.post_multipart(node, "/orders", {"amount": 5, "note": "gift"}).ok()

    def unwanted(self, node):
        self.post_multipart(node, "/orders", {"amount": -5}).ok()


class JsonTypes(Case):
    note = "json-types"

    def wanted(self, node):
        self.post_json(node, "/orders", {"amount": 5, "note": "gift"}, {"content-type": "text/json"}).ok()

    def unwanted(self, node):
        self.post_json(node, "/orders", {"amount": -5}, {"content-type": "text/json"}).ok()


class EscapedCommas(Case):
    note = "escaped-commas"

    def wanted(self, node):
        self.get(node, "/orders?city=Paris%2CTX").ok()

    def guarded(self, node):
        self.get(node, "/orders?city=Oslo").ok()


class MaskedLogprobs(Case):
    note = "masked-logprobs"

    def respond(self, request):
        return Reply({"choices": [{"logprobs": {"content": [{"token": "Hello", "logprob": -0.1}]}}]})

    def wanted(self, node):
        self.expect_logprobs(node, self.key())

    def unwanted(self, node):
        self.expect_logprobs(node, self.key("-other"))

    def expect_logprobs(self, node, key):
        expect(self.get(node, "/", key).ok().json()["choices"][0]["logprobs"], "`logprobs` is empty")


class SecretInResponse(Case):
    note = "secret-in-response"
    stops = Stops.PIPELINE

    def wanted(self, node):
        self.get(node).ok()

    def unwanted(self, node):
        expect("x-service-key" in self.get(node).ok().headers, "the reference is not sent")
