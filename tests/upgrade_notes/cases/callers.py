"""Credentials, roles, and what an upstream learns of its caller."""

import hashlib
from urllib.parse import urlencode

from case import Case, Stops
from web import expect


class AllowedRoles(Case):
    note = "allowed-roles"
    stops = Stops.PIPELINE
    needs_new_release = True

    def wanted(self, node):
        self.get(node, "/", self.bearer(roles=["admin"])).ok()

    def unwanted(self, node):
        self.get(node, "/", self.bearer(iss="partner", roles=["admin"])).ok()

    def guarded(self, node):
        self.get(node, "/", self.bearer()).ok()


class SetIfAbsent(Case):
    note = "set-if-absent"
    stops = Stops.PIPELINE

    def wanted(self, node):
        expect(self.get(node, "/", self.key()).forwarded("x-user") == self.note, "the upstream gets another name")

    def unwanted(self, node):
        name = self.get(node, "/", self.key() | {"x-user": "boss"}).forwarded("x-user")
        expect(name == "boss", "the client's header is replaced")


class TwoConsumers(Case):
    note = "two-consumers"

    def wanted(self, node):
        self.get(node, "/", self.key() | self.bearer()).ok()

    def guarded(self, node):
        self.get(node, "/", self.key()).ok()


class ForwardedToken(Case):
    note = "forwarded-token"

    def wanted(self, node):
        self.get(node, "/", self.key()).ok()
        self.expect_forwarded(node, self.bearer())

    def unwanted(self, node):
        self.expect_forwarded(node, self.bearer(secret="not the secret of the issuer"))

    def expect_forwarded(self, node, token):
        expect(self.get(node, "/", self.key() | token).forwarded("authorization"), "the upstream gets no token")


class AddressCase(Case):
    note = "address-case"

    def wanted(self, node):
        self.get(node, "/", self.bearer(email="Ann@example.com", email_verified=True)).ok()

    def unwanted(self, node):
        self.get(node, "/", self.bearer(email="ANN@example.com", email_verified=True)).ok()


class ImportedKeys(Case):
    note = "imported-keys"
    secret = "a-key-of-the-old-gateway-0123456789"

    def install(self):
        super().install()
        digest = hashlib.sha256(self.secret.encode()).hexdigest()
        self.cluster.ctl("keys", "import", self.cluster.write("keys.csv", f"sha256,consumer\n{digest},{self.note}\n"))

    def wanted(self, node):
        self.get(node).ok()
        expect(self.get(node, "/", {"x-api-key": self.secret}).forwarded("x-api-key"), "the upstream gets no key")


class ExchangeErrors(Case):
    """The step is the client's: it learns the standard's response to an invalid token."""

    note = "exchange-errors"

    def wanted(self, node):
        form = {
            "grant_type": "urn:ietf:params:oauth:grant-type:token-exchange",
            "subject_token_type": "urn:quorate:token-type:api-key",
            "subject_token": "an-unknown-key-0123456789",
        }
        response = self.send(node, "POST", "/", {"content-type": "application/x-www-form-urlencoded"}, urlencode(form))
        is_standard = response.status == 400 and response.json().get("error") == "invalid_request"
        expect(response.status == 401 or (self.has_stepped and is_standard), "the client does not know the response")
