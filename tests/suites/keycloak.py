#!/usr/bin/env python3
"""Executes "Keycloak" of docs/tokens.md with a real Keycloak and a real node, in a network that has only loopback.

    tests/suites/keycloak.py [FOLDER_WITH_PROGRAMS] [PART_OF_A_NAME...]

The folder defaults to QUORATE_BIN_DIR. It needs Java 25, Maven, openssl, ip and unshare. It installs Keycloak into
QUORATE_KEYCLOAK, by default ~/.cache/quorate-keycloak.

Each case has a new realm and a new node. Where it can, it shows that a request is rejected before a step of the page,
and admitted after it.
"""

import base64
import json
import re
import ssl
import sys
import tomllib
from pathlib import Path
from urllib.parse import quote
from xml.etree import ElementTree

sys.path.append(str(Path(__file__).resolve().parents[1]))

import keycloak_server
from harness import ClusterOfOne, Results, attempt, command_line, isolate
from keycloak_server import PASSWORD, Browser, Form, admin_token, send, token_by_browser
from keycloak_site import PAGE, Guide, Site, table
from kit.processes import Processes, wait_for

ADMITTED = "200"
DEVICE_GRANT = "oauth2.device.authorization.grant.enabled"


def says(text):
    return re.compile(re.escape(text))


def rejected_with(text):
    return re.compile(rf"(?s)^exit [1-9].*{re.escape(text)}")


def labels(site):
    """The other cases use the admin API. A reader uses the admin console, and looks for the page's bold words there."""
    server = site.realm.server
    shown = {*keycloak_server.console_texts(server).values(), *keycloak_server.mapper_kinds(server)}
    named = set(re.findall(r"\*\*(.+?)\*\*", " ".join(site.guide.text.split())))
    site.check(f"the admin console has the page's {len(named)} labels", named - shown, set())


def tokens(site):
    realm, guide = site.realm, site.guide
    site.cluster.apply(guide.resources)
    site.check("a token without the mapper is rejected", site.order(), "401 other-audience")
    site.add_audience("web", guide.audience)
    site.check("a user with the role is admitted", site.order(), ADMITTED)
    realm.add_user("bob")
    site.check("a user without it is rejected", site.order("bob"), "403 not-permitted")

    def service_account():
        return site.get(realm.call("token", "web", grant_type="client_credentials").json()["access_token"])

    site.check("a service account without the role is rejected", service_account(), "403 not-permitted")
    realm.grant("service-account-web", guide.role)
    site.check("a service account with it is admitted", service_account(), ADMITTED)
    realm.add_application("other")
    site.check("another client of the realm is rejected", site.order(client="other"), "401 other-audience")


def default_audience(site):
    """Without a mapper the audience is `account`, for every client. Listing it would admit them all."""
    site.cluster.apply(site.guide.resources)
    site.add_audience("web", site.guide.audience)
    site.realm.add_application("other")
    site.check("the page's audience is admitted", site.order(), ADMITTED)
    explain = [*site.cluster.quoratectl(), "explain", "--token", "-", "GET", f"{site.url}/orders/7"]
    explained = attempt(*explain, stdin=site.realm.access_token("other", "alice")).stdout
    site.check("explain sends the operator to the provider", explained, says("have the provider add"))
    of_account = site.guide.with_issuer("audiences: [account]")
    applied = attempt(*site.cluster.quoratectl(), "apply", "-f", "-", stdin=of_account)
    site.check(
        "apply rejects `account`", f"exit {applied.returncode}: {applied.stdout}", rejected_with("Audience mapper")
    )
    site.check("a client without the mapper stays rejected", site.order(client="other"), "401 other-audience")


def id_tokens(site):
    """An ID token has its client's id as audience, and no roles. It must not get a user past a `forbid`."""
    realm, client = site.realm, site.guide.audience
    realm.add_application(client)
    site.add_audience(client, site.guide.audience)
    realm.add_user("bob", "barred")
    site.cluster.apply(site.guide.resources)
    site.bar("barred")
    issued = realm.tokens(client, "bob")
    site.check("an access token is admitted", site.order(client=client), ADMITTED)
    site.check("a barred user's access token is rejected", site.get(issued["access_token"]), "403 not-permitted")
    site.check("his ID token is rejected", site.get(issued["id_token"]), "401 other-token-type")
    site.check("his refresh token is rejected", site.get(issued["refresh_token"]), "401 shared-secret-algorithm")


def client_roles(site, row):
    realm, guide = site.realm, site.guide
    site.add_audience("web", guide.audience)
    realm.add_client("orders-api")
    for user, client in (("bob", "orders-api"), ("carol", "web")):
        realm.add_user(user)
        realm.grant(user, guide.role, client)
    site.cluster.apply(guide.resources)
    site.check("a client's role does not count at first", site.order("bob"), "403 not-permitted")
    site.cluster.apply(guide.with_issuer(guide.value("`(roles: .+?)`", row).replace("CLIENT", "orders-api")))
    site.check("it counts with the row's field", site.order("bob"), ADMITTED)
    site.check("another client's role does not", site.order("carol"), "403 not-permitted")
    site.check("the realm's role no longer does", site.order("alice"), "403 not-permitted")


def introspection(site, row):
    realm, guide = site.realm, site.guide
    client = guide.value("confidential client `(.+?)`", row)
    url = guide.value("`url` is `(.+?)`", row).replace("ISSUER", realm.issuer)
    realm.add_client(client, secret=PASSWORD)
    site.add_audience("web", guide.audience)
    site.cluster.ctl("secrets", "set", "keycloak", stdin=PASSWORD)
    settings = {"url": url, "client_id": client, "client_secret": "secret:keycloak"}
    site.cluster.apply(guide.with_issuer(f"introspection: {json.dumps(settings)}"))
    site.check("a token without the second mapper is rejected", site.order(), "401 inactive-token")
    site.add_audience("web", client)
    site.check("with it, a user with the role is admitted", site.order(), ADMITTED)
    realm.add_user("bob")
    site.check("a user without the role is rejected", site.order("bob"), "403 not-permitted")
    token = realm.access_token("web", "alice")
    assert realm.call("revoke", "web", token=token).status == 200
    site.check("a token that Keycloak has revoked is rejected", site.get(token), "401 inactive-token")


def mcp(site, row):
    """The client knows only the server's URL, and finds Keycloak through the gateway's metadata."""
    realm, guide, resource = site.realm, site.guide, f"{site.url}/mcp"
    guide.value("`resource`, in an Audience mapper and in `audiences`", row)
    site.add_audience("web", guide.audience)
    site.cluster.apply(guide.with_issuer(f'audiences: [{guide.audience}, "{resource}"]'))
    route = {"paths": ["/mcp"], "upstream": "orders", "authenticate": ["token:keycloak"], "mcp": {"resource": resource}}
    site.add(routes={"mcp": route}, policies={"mcp": 'permit(principal, action, resource == Route::"mcp");'})
    site.check("the API's token is admitted to the API", site.order(), ADMITTED)

    def ping(token):
        return send("POST", resource, token=token, document={"jsonrpc": "2.0", "id": 1, "method": "ping"})

    metadata = re.search('resource_metadata="(.+?)"', ping(None).headers["WWW-Authenticate"])[1]
    [issuer] = send("GET", metadata).json()["authorization_servers"]
    site.check("the metadata names the realm", issuer, realm.issuer)
    outcome = site.outcome(ping(token_by_browser(issuer, "web", "alice", resource=resource)))
    site.check("asking Keycloak for the resource is not enough", outcome, "401 other-audience")
    site.add_audience("web", resource)
    outcome = site.outcome(ping(token_by_browser(issuer, "web", "alice", resource=resource)))
    site.check("a token with the mapper is admitted", outcome, ADMITTED)


def rfc9068(site, row):
    realm, guide = site.realm, site.guide
    site.add_audience("web", guide.audience)
    site.cluster.apply(guide.with_issuer(row))
    site.check("a default token is rejected", site.order(), "401 other-token-type")
    guide.value(r"`at\+jwt` header type", row)
    realm.change_client("web", attributes={"access.token.header.type.rfc9068": "true"})
    site.check("the header type is not enough", site.order(), "401 claim-missing")
    claim = guide.value("Hardcoded claim mapper for `(.+?)`", row)
    realm.add_mapper("web", "Hardcoded claim", {"Token Claim Name": claim, "Claim value": "web"})
    site.check("with the claim too, it is admitted", site.order(), ADMITTED)


def saml(site, row):
    realm, guide = site.realm, site.guide
    add_saml_client(site, guide.value("`(roles: .+?)`", row))
    namespace = guide.value("must declare `(.+?)`", row)

    def order(xml):
        response = exchange(site, xml)
        return site.get(response.json()["access_token"]) if response.status == 200 else site.outcome(response)

    rejected = "400 invalid-assertion"
    site.check("an unsigned assertion is rejected", order(assertion(realm, "alice", namespace)), rejected)
    guide.value(r"\*\*Sign assertions\*\*", row)
    realm.change_client(guide.audience, attributes={"saml.assertion.signature": "true"})
    signed = assertion(realm, "alice", namespace)
    site.check("a signed one is exchanged, and its role admits", order(signed), ADMITTED)
    site.check("an edited one is rejected", order(signed.replace(">alice<", ">bob<")), rejected)
    site.check(f"one without {namespace} is rejected", order(re.sub(f' {namespace}=".+?"', "", signed)), rejected)

    # Keycloak writes one attribute for each role, in no fixed order.
    realm.add_user("bob", "first", "second")
    signed = assertion(realm, "bob", namespace)
    site.check("a user without the role is rejected", order(signed), "403 not-permitted")
    roles = [one.findtext("{*}AttributeValue") for one in ElementTree.fromstring(signed).iterfind(".//{*}Attribute")]
    payload = exchange(site, signed).json()["access_token"].split(".")[1]
    claims = json.loads(base64.urlsafe_b64decode(payload + "=="))
    site.check("the token has every role of the assertion", sorted(claims["roles"]), sorted(roles))
    site.bar(min("first", "second", key=roles.index))
    site.check("a forbid on a role that is not the last holds", order(signed), "403 not-permitted")
    site.check("and admits another user", order(assertion(realm, "alice", namespace)), ADMITTED)


def add_saml_client(site, roles):
    """The page's issuer verifies assertions, and its route takes the tokens for which they are exchanged."""
    realm, guide = site.realm, site.guide
    start = {"saml_idp_initiated_sso_url_name": "api", "saml_assertion_consumer_url_post": f"{site.url}/saml"}
    realm.add_client(guide.audience, protocol="saml", attributes=start)
    descriptor = ElementTree.fromstring(send("GET", f"{realm.issuer}/protocol/saml/descriptor").text)
    pem = ssl.DER_cert_to_PEM_cert(base64.b64decode(descriptor.findtext(".//{*}X509Certificate")))
    site.add(issuers={"own": {"issuer": "https://api.example.com", "audiences": ["orders"], "jwks_url": "cluster"}})
    site.cluster.apply(guide.with_issuer(roles, f"saml: {json.dumps(pem)}").replace("token:keycloak", "token:own"))
    route = {"paths": ["/token"], "methods": ["POST"], "exchange": {"issuer": "own"}, "policies": "off"}
    site.add(routes={"token": route | {"authenticate": ["token:keycloak"]}})


def assertion(realm, user, namespace):
    """Logs in, and cuts the assertion out of its response. It gets the response's declaration of the namespace."""
    browser = Browser()
    browser.log_in(f"{realm.issuer}/protocol/saml/clients/api", user)
    response = base64.b64decode(Form(browser.page).fields["SAMLResponse"]).decode()
    declaration = re.search(f' {namespace}=".+?"', response)[0]
    return "<saml:Assertion" + declaration + re.search("(?s)<saml:Assertion(.*</saml:Assertion>)", response)[1]


def exchange(site, xml):
    form = {
        "grant_type": "urn:ietf:params:oauth:grant-type:token-exchange",
        "subject_token_type": "urn:ietf:params:oauth:token-type:saml2",
        "subject_token": base64.urlsafe_b64encode(xml.encode()).rstrip(b"="),
    }

    def decided():
        response = send("POST", f"{site.url}/token", form=form)
        return response.status != 503 and response

    return wait_for("the cluster has a signing key", decided, seconds=60)


def behind_the_gateway(site, row):
    """The gateway terminates TLS. Keycloak's URLs must name the gateway, which also fetches the keys through itself."""
    realm, guide, ca = site.realm, site.guide, site.cluster.certificate
    front = f"https://127.0.0.1:{site.cluster.tls_port}"
    issuer = realm.issuer.replace(realm.server, front)
    route = {"paths": ["/realms/{*rest}", "/admin/{*rest}"], "upstream": "keycloak", "authenticate": ["none"]}
    site.add(upstreams={"keycloak": {"targets": [realm.server]}}, routes={"keycloak": route})
    forged = {"X-Forwarded-Host": "forged.example.com", "X-Forwarded-Proto": "http", "X-Forwarded-Port": "1"}
    discovered = send("GET", f"{issuer}/.well-known/openid-configuration", headers=forged, ca=ca).json()
    site.check("the issuer is the gateway's URL, whatever a client claims", discovered["issuer"], issuer)

    site.add_audience("web", guide.audience)
    site.cluster.apply(guide.with_issuer(f"ca: {json.dumps(ca.read_text())}").replace(realm.server, front))
    token = token_by_browser(issuer, "web", "alice", ca=ca)
    site.check("a login through the gateway is admitted", site.get(token), ADMITTED)
    site.check("a token from Keycloak's own address is rejected", site.order(), "401 unknown-issuer")

    def read(role):
        url = f"{front}/admin/realms/{realm.name}/roles/{quote(role, safe='')}"
        return site.outcome(send("GET", url, token=admin_token(front, ca), ca=ca))

    realm.grant("alice", "sales/europe")
    site.check("the admin API reads a role", read(guide.role), ADMITTED)
    site.check("a role with a slash is rejected", read("sales/europe"), "400 path")
    field = guide.value("`(allow_in_path: .+?)`", row)
    site.cluster.apply(f"routes: {{ keycloak: {json.dumps(route).removesuffix('}')}, {field} }} }}")
    site.check("with the row's field, it is read", read("sales/europe"), ADMITTED)


def add_login_client(site):
    """Returns the client's id, and the group of admins."""
    client = site.guide.value(r"Create the client `(.+?)` without \*\*Client authentication\*\*")
    site.guide.value(r"with \*\*OAuth 2.0 Device Authorization Grant\*\*")
    site.realm.add_client(client, publicClient=True, attributes={DEVICE_GRANT: "true"})
    [group] = tomllib.loads(site.guide.login)["operator_login"]["admins"]
    site.realm.add_user("ada", group=group)
    return client, group


def add_group_mapper(site, client):
    claim = site.guide.value(r"\*\*Group Membership\*\* mapper with the claim name `(.+?)`")
    site.realm.add_mapper(client, "Group Membership", {"Token Claim Name": claim})


def operator_login(site):
    client, group = add_login_client(site)
    site.check("without the mapper, the login is rejected", site.log_in("ada"), rejected_with("in no group"))
    site.check("and gives no access", site.administers("ada"), False)
    add_group_mapper(site, client)
    site.check("with it, a member logs in", site.log_in("ada"), says("Logged in as ada@example.com (admin)"))
    site.check("and is an admin", site.administers("ada"), True)
    site.realm.add_user("bob", group="/sales")
    site.check("another group is rejected, and named", site.log_in("bob"), rejected_with("/sales"))
    site.realm.add_user("carol", group=group, verified=False)
    site.check("an unverified address is rejected", site.log_in("carol"), rejected_with("not verified"))


def revoked_operator(site):
    """A revoked operator is still in the group, and gets another verified address."""
    add_group_mapper(site, add_login_client(site)[0])
    site.check("she logs in", site.log_in("ada"), says("Logged in as ada@example.com"))
    site.realm.change_user("ada", email="ada.second@example.com")
    site.check("she keeps her name with a new address", site.log_in("ada"), says("Logged in as ada@example.com"))
    site.cluster.ctl("operators", "revoke", "ada@example.com", "--yes")
    site.check("the revocation ends her access", site.administers("ada"), False)
    site.realm.change_user("ada", email="ada.third@example.com")
    site.check("another address does not bring her back", site.log_in("ada"), rejected_with("was revoked"))


def login_with_pkce(site):
    realm, (client, _) = site.realm, add_login_client(site)
    add_group_mapper(site, client)
    realm.change_client(client, attributes={"pkce.code.challenge.method": "S256"})
    site.check("Keycloak rejects a login without PKCE", realm.call("auth/device", client).text, says("code_challenge"))
    site.check("quoratectl logs in", site.log_in("ada"), says("Logged in as ada@example.com (admin)"))
    realm.change_client(client, attributes={DEVICE_GRANT: "false"})
    explanation = json.loads(realm.call("auth/device", client).text)["error_description"]
    site.check("a rejected login shows Keycloak's explanation", site.log_in("ada"), rejected_with(explanation))


ROWS = {
    client_roles: "A client's roles",
    introspection: "Introspection",
    mcp: "MCP",
    rfc9068: "profile: rfc9068",
    saml: "SAML",
    behind_the_gateway: "Keycloak behind the gateway",
}
CASES = [labels, tokens, default_audience, id_tokens, *ROWS, operator_login, revoked_operator, login_with_pkce]


def execute(selected, programs, server):
    results, guide = Results(), Guide(server)
    for row in table().keys() - ROWS.values():
        results.fail(PAGE.name, f"The row {row!r} has no case.")
    for case in CASES:
        if case.__name__ in selected:
            with results.part(case.__name__), ClusterOfOne(programs) as cluster:
                site = Site(cluster, guide, server, results)
                if case in ROWS:
                    case(site, ROWS[case])
                else:
                    case(site)
    return results


def main():
    programs, selected = command_line(__doc__, [case.__name__ for case in CASES])
    keycloak_server.install()
    isolate()
    with Processes() as processes:
        options = re.findall(r"`(--\S+)`", table()[ROWS[behind_the_gateway]])
        results = execute(selected, programs, keycloak_server.start(processes, *options))
    results.finish()


if __name__ == "__main__":
    main()
