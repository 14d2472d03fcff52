"""A real Keycloak for keycloak.py: its installation, a realm through its admin API, and a user's browser."""

import base64
import functools
import hashlib
import html.parser
import http.client
import json
import os
import secrets
import shutil
import ssl
import subprocess
import sys
import tarfile
import tempfile
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import parse_qsl, quote, urlencode, urljoin, urlsplit

from kit.processes import SECONDS_MAX, fetch

VERSION = "26.7.3"
DEPENDENCY_PLUGIN = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0"
CACHE = Path(os.environ.get("QUORATE_KEYCLOAK", Path.home() / ".cache/quorate-keycloak")).resolve()
HOME = CACHE / f"keycloak-{VERSION}"
# Of every user and client. Its punctuation needs escapes in a form and in HTTP Basic.
PASSWORD = "only for: this+test&100%"
# A run is too short for the optimising compiler to pay back its time.
JAVA = {"JAVA_OPTS_APPEND": "-XX:TieredStopAtLevel=1"}
REDIRECTS_MAX = 10
# Where a login ends. The browser stops before it, so no server listens there.
CALLBACK = "http://127.0.0.1/callback"


def install():
    """Unpacks Keycloak, and builds it for a database in memory, so that each start begins with the defaults."""
    if HOME.exists():
        return
    if not shutil.which("mvn"):
        sys.exit("Install Java 25 and Maven to run Keycloak.")
    CACHE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CACHE) as folder:
        artifact = f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{VERSION}:tar.gz"
        download = ["mvn", "--batch-mode", "--quiet", f"{DEPENDENCY_PLUGIN}:copy", artifact, "-DoutputDirectory=."]
        subprocess.run(download, cwd=folder, check=True)
        with tarfile.open(Path(folder, f"keycloak-quarkus-dist-{VERSION}.tar.gz")) as archive:
            archive.extractall(folder)
        unpacked = Path(folder, HOME.name)
        subprocess.run([unpacked / "bin/kc.sh", "build", "--db=dev-mem"], env=os.environ | JAVA, check=True)
        unpacked.rename(HOME)


def start(processes, *options):
    """Returns the server's URL."""
    port = processes.port()
    address = f"127.0.0.1:{port}"
    listener = ["--http-enabled=true", "--http-host=127.0.0.1", f"--http-port={port}", "--hostname-strict=false"]
    admin = {"KC_BOOTSTRAP_ADMIN_USERNAME": "admin", "KC_BOOTSTRAP_ADMIN_PASSWORD": PASSWORD}
    command = [HOME / "bin/kc.sh", "start", "--optimized", "--cache=local", *listener, *options]
    processes.serve(*command, environment=JAVA | admin, until=lambda: fetch(address, "/realms/master")[0] == 200)
    return f"http://{address}"


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    text: str

    def json(self):
        assert self.status == 200, f"{self.status} {self.text}"
        return json.loads(self.text)


def send(method, url, *, token=None, form=None, document=None, headers=None, ca=None):
    """Sends one request, and follows no redirect."""
    parts, headers, body = urlsplit(url), dict(headers or {}), None
    assert parts.hostname == "127.0.0.1", f"{url} is not on loopback"
    if token:
        headers["Authorization"] = f"Bearer {token}"
    if form is not None:
        headers["Content-Type"], body = "application/x-www-form-urlencoded", urlencode(form)
    if document is not None:
        headers["Content-Type"], body = "application/json", json.dumps(document)
    if parts.scheme == "https":
        trust = ssl.create_default_context(cafile=ca)
        connection = http.client.HTTPSConnection(parts.netloc, timeout=SECONDS_MAX, context=trust)
    else:
        connection = http.client.HTTPConnection(parts.netloc, timeout=SECONDS_MAX)
    try:
        connection.request(method, parts._replace(scheme="", netloc="").geturl(), body, headers)
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read().decode())
    finally:
        connection.close()


def admin_token(server, ca=None):
    form = {"grant_type": "password", "client_id": "admin-cli", "username": "admin", "password": PASSWORD}
    return send("POST", f"{server}/realms/master/protocol/openid-connect/token", form=form, ca=ca).json()[
        "access_token"
    ]


@functools.cache
def mapper_kinds(server):
    information = send("GET", f"{server}/admin/serverinfo", token=admin_token(server)).json()
    return {kind["name"]: kind for kind in information["protocolMapperTypes"]["openid-connect"]}


@functools.cache
def console_texts(server):
    """The English texts of the admin console, by their keys."""
    return {text["key"]: text["value"] for text in send("GET", f"{server}/resources/master/admin/en").json()}


class Realm:
    """A new realm with Keycloak's defaults, which is deleted at the end of the `with` block."""

    def __init__(self, server, name):
        self.server, self.name, self.issuer = server, name, f"{server}/realms/{name}"
        self.clients, self.users = {}, {}

    def __enter__(self):
        realm = {"realm": self.name, "enabled": True}
        created = send("POST", f"{self.server}/admin/realms", token=admin_token(self.server), document=realm)
        assert created.status == 201, created.text
        self.admin_token = admin_token(self.server)
        return self

    def __exit__(self, *_):
        self.admin("DELETE", "")

    def admin(self, method, path, document=None):
        """Calls the admin API. Returns the document that it reads, or the id of what it creates."""
        url = f"{self.server}/admin/realms/{self.name}{path}"
        response = send(method, url, token=self.admin_token, document=document)
        if response.status == 401:  # The token lasts for a minute.
            self.admin_token = admin_token(self.server)
            response = send(method, url, token=self.admin_token, document=document)
        assert response.status < 300, f"{method} {path}: {response.status} {response.text}"
        return response.json() if method == "GET" else response.headers.get("Location", "").rpartition("/")[2]

    def add_client(self, name, **settings):
        self.clients[name] = self.admin("POST", "/clients", {"clientId": name, **settings})

    def add_application(self, name):
        """A confidential client that gets tokens through a browser, for a password, or for its service account."""
        flows = {"redirectUris": [CALLBACK], "directAccessGrantsEnabled": True, "serviceAccountsEnabled": True}
        self.add_client(name, secret=PASSWORD, **flows)
        account = self.admin("GET", f"/clients/{self.clients[name]}/service-account-user")
        self.users[account["username"]] = account["id"]

    def change_client(self, name, attributes):
        path = f"/clients/{self.clients[name]}"
        settings = self.admin("GET", path)
        settings["attributes"] |= attributes
        self.admin("PUT", path, settings)

    def add_mapper(self, client, label, values):
        """Adds a mapper to a client's dedicated scope like the admin console: by labels, with the form's defaults."""
        kind, texts = mapper_kinds(self.server)[label], console_texts(self.server)
        fields = {texts.get(field["label"], field["label"]): field for field in kind["properties"]}
        config = {field["name"]: field["defaultValue"] for field in fields.values() if "defaultValue" in field}
        config |= {fields[name]["name"]: value for name, value in values.items()}
        mapper = {"name": " ".join([label, *values.values()]), "protocol": "openid-connect", "config": config}
        mapper["protocolMapper"] = kind["id"]
        self.admin("POST", f"/clients/{self.clients[client]}/protocol-mappers/models", mapper)

    def add_user(self, name, *roles, group=None, verified=True):
        user = {"username": name, "enabled": True, "firstName": name, "lastName": "Tester"}
        user |= {"email": f"{name}@example.com", "emailVerified": verified}
        user |= {"credentials": [{"type": "password", "value": PASSWORD}], "groups": [group] if group else []}
        if group and group not in [known["path"] for known in self.admin("GET", "/groups")]:
            self.admin("POST", "/groups", {"name": group.removeprefix("/")})
        self.users[name] = self.admin("POST", "/users", user)
        for role in roles:
            self.grant(name, role)

    def change_user(self, name, **changes):
        path = f"/users/{self.users[name]}"
        self.admin("PUT", path, self.admin("GET", path) | changes)

    def grant(self, user, role, client=None):
        """Gives a user a role of the realm or of a client, and creates the role if it is new."""
        owner = f"/clients/{self.clients[client]}" if client else ""
        if role not in [known["name"] for known in self.admin("GET", f"{owner}/roles")]:
            self.admin("POST", f"{owner}/roles", {"name": role})
        found = self.admin("GET", f"{owner}/roles/{quote(role, safe='')}")
        self.admin("POST", f"/users/{self.users[user]}/role-mappings{owner or '/realm'}", [found])

    def call(self, endpoint, client, **form):
        """Calls an endpoint of OpenID Connect as a client."""
        form |= {"client_id": client, "client_secret": PASSWORD}
        return send("POST", f"{self.issuer}/protocol/openid-connect/{endpoint}", form=form)

    def tokens(self, client, user):
        return self.call(
            "token", client, grant_type="password", username=user, password=PASSWORD, scope="openid"
        ).json()

    def access_token(self, client, user):
        return self.tokens(client, user)["access_token"]


def token_by_browser(issuer, client, user, ca=None, **parameters):
    """Discovers the issuer's endpoints, and returns an access token from the authorization code flow with PKCE."""
    endpoints = send("GET", f"{issuer}/.well-known/openid-configuration", ca=ca).json()
    parameters |= {"client_id": client, "redirect_uri": CALLBACK}
    verifier = secrets.token_urlsafe()
    challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).rstrip(b"=")
    query = parameters | {"response_type": "code", "code_challenge": challenge, "code_challenge_method": "S256"}
    browser = Browser(ca)
    browser.log_in(f"{endpoints['authorization_endpoint']}?{urlencode(query)}", user)
    code = dict(parse_qsl(urlsplit(browser.url).query))["code"]
    form = {"grant_type": "authorization_code", "code": code, "code_verifier": verifier, "client_secret": PASSWORD}
    return send("POST", endpoints["token_endpoint"], form=parameters | form, ca=ca).json()["access_token"]


class Form(html.parser.HTMLParser):
    """The action and the hidden fields of the form on a page."""

    def __init__(self, page):
        super().__init__()
        self.action, self.fields = None, {}
        self.feed(page)
        assert self.action, f"this page has no form: {page}"

    def handle_starttag(self, tag, attributes):
        attributes = dict(attributes)
        if tag == "form":
            self.action = attributes["action"]
        elif tag == "input" and attributes.get("type", "").lower() == "hidden":
            self.fields[attributes["name"]] = attributes.get("value") or ""


class Browser:
    """Keeps cookies, follows redirects and submits forms."""

    def __init__(self, ca=None):
        self.ca, self.cookies, self.url, self.page = ca, {}, "", ""

    def log_in(self, url, user):
        self.visit(url)
        self.submit(username=user, password=PASSWORD)

    def submit(self, **fields):
        form = Form(self.page)
        self.visit(form.action, form.fields | fields)

    def visit(self, url, form=None):
        for _ in range(REDIRECTS_MAX):
            self.url = urljoin(self.url, url)
            if self.url.startswith(CALLBACK):
                return
            headers = {"Cookie": "; ".join(map("=".join, self.cookies.items()))} if self.cookies else {}
            response = send("GET" if form is None else "POST", self.url, form=form, headers=headers, ca=self.ca)
            for cookie in response.headers.get_all("Set-Cookie", []):
                name, _, value = cookie.partition(";")[0].partition("=")
                self.cookies[name] = value
            self.page, url, form = response.text, response.headers["Location"], None
            if not url:
                return
        raise AssertionError(f"more than {REDIRECTS_MAX} redirects, the last to {url}")
