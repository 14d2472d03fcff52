"""RouteGuards, and what one namespace cannot do to another."""

import base64
import time
import uuid

import kube
import traffic
from objects import (
    Object,
    backend,
    edit_headers,
    gateway,
    grant,
    guard,
    guarded,
    listener,
    named,
    route,
    rule,
    step,
    tls_secret,
)
from trial import Trial, case

READY = "Accepted=True Programmed=True"
UNRESOLVED = "Accepted=True ResolvedRefs=False/"


def trust(t: Trial, name: str, *hosts: str) -> Object:
    secret = t.apply(tls_secret(name, *hosts))
    t.trusted += base64.b64decode(secret["data"]["tls.crt"]).decode()
    return secret


def new_key(t: Trial, namespace: str) -> str:
    """Creates a consumer of this namespace, and returns its key."""
    consumer = f"c{uuid.uuid4().hex[:8]}"
    t.release.control("consumers", "create", consumer, "--set", f"namespace={namespace}")
    return t.release.control("keys", "create", "--consumer", consumer)["key"]


@case
def missing_or_invalid_guard_closes_the_route(t: Trial) -> None:
    key = new_key(t, "shop")
    item = t.serve(guarded("red", "/", by="door"), rule("green", "/open"), status="ResolvedRefs=False")
    closed = f"/ -> 500 \n / X-Api-Key:{key} -> 500 \n /open -> green"
    t.expect(closed)
    faults = [
        {"policies": ["permit(everything"]},
        {"authenticate": ["token:absent"]},
        {"limits": [{"name": "plan", "quota": "0/min", "per": ["weather"]}]},
        None,
    ]
    with kube.Traffic(t.address) as keyless:
        for fault in faults:
            t.status(t.apply(guard("door")), READY)
            t.expect(f"/ -> 401 \n / X-Api-Key:{key} -> red >x-api-key: \n /open -> green")
            if fault:
                t.status(t.apply(guard("door", **fault)), "Accepted=False")
            else:
                t.delete(guard("door"))
            t.status(item, "ResolvedRefs=False")
            t.expect(closed)
    assert set(keyless.outcomes) <= {401, 500}, f"requests without a key: {keyless.outcomes}"


@case
def unknown_extension_closes_the_route(t: Trial) -> None:
    unknown = step("ExtensionRef", group="other.test", kind="Login", name="door")
    t.serve(rule("red", "/private", filters=[unknown]), rule("green"), status="ResolvedRefs=False")
    t.expect("/ -> green \n /private -> 500")


@case
def other_spellings_of_a_path_do_not_bypass_its_guard(t: Trial) -> None:
    """The open rule reaches the same pods through the same port, another port, or another Service."""
    twin = {"selector": {"echo": "colours"}, "ports": [{"port": 80, "targetPort": 8001}]}
    t.apply(guard("door"), named("Service", "twin", spec=twin))
    for way in ("red", "red:81", "twin"):
        t.serve(rule(way), guarded("red", "/admin", by="door"))
        t.expect_soon("/ -> red \n /admin -> 401")
        paths = ["/Admin", "//admin", "/admin;x", "/admin%2Fx", "/%61dmin", "/x/../admin"]
        results = {path: traffic.send(t.address, path).status for path in paths}
        assert set(results.values()) <= {"400", "401", "403"}, f"through {way}: {results}"


@case
def foreign_consumer_needs_a_grant(t: Trial) -> None:
    own, foreign = (f"/ X-Api-Key:{new_key(t, namespace)}" for namespace in ("shop", "depot"))
    t.apply(guard("door", consumerNamespaces=["depot"]), grant("guest/consumers", "RouteGuard", "Consumer"))
    t.serve(guarded("red", by="door"))
    t.expect(f"{own} -> red >x-api-key: \n {foreign} -> 403")
    permission = t.apply(grant("depot/consumers", "RouteGuard", "Consumer"))
    t.expect_soon(f"{foreign} -> red >x-api-key:")
    t.delete(permission)
    t.expect_soon(f"{own} -> red >x-api-key: \n {foreign} -> 403")


@case
def limits_belong_to_their_namespace(t: Trial) -> None:
    t.open(listener(admits="All"))
    # A rate has no window that could end during the test.
    limits = [{"name": f"n{int(time.time())}", "rate": "1/day", "burst": 2, "per": ["all"]}]
    for namespace, name in [("shop", "red"), ("depot", "amber")]:
        t.apply(named("RouteGuard", f"{namespace}/door", spec={"authenticate": ["none"], "limits": limits}))
        rules = [guarded(name, f"/{namespace}", by="door"), rule(name, f"/ready-{name}")]
        t.attach(route(f"{namespace}/only", f"shop/{t.name}", *rules))
    t.status(t.apply(route("guest/only", f"shop/{t.name}", guarded("", "/guest", by="door"))), "ResolvedRefs=False")
    t.expect("/ready-red -> red")
    t.expect("""
        /guest  -> 500
        /depot  -> amber
        /depot  -> amber
        /depot  -> 429
        /shop   -> red
        /shop   -> red
        /shop   -> 429""")


@case
def policies_belong_to_their_guard(t: Trial) -> None:
    key = new_key(t, "shop")
    t.open(listener(admits="All"))
    t.apply(guard("open"), guard("shut", policies=["permit(principal, action, resource) when { false };"]))
    t.attach(route("only", t.name, guarded("red", "/open", by="open"), guarded("red", "/shut", by="shut")))
    for effect in ("permit", "forbid"):
        t.status(t.apply(guard("depot/open", policies=[f"{effect}(principal, action, resource);"])), "Accepted=True")
        t.attach(route("depot/only", f"shop/{t.name}", guarded("amber", f"/{effect}", by="open")))
        t.expect(f"/open X-Api-Key:{key} -> red >x-api-key: \n /shut X-Api-Key:{key} -> 403")


@case
def foreign_backend_has_no_side_door(t: Trial) -> None:
    alias = {"type": "ExternalName", "externalName": "amber.depot.svc.cluster.local", "ports": [{"port": 80}]}
    t.apply(named("Service", "alias", spec=alias))
    t.serve(rule("alias"), status="ResolvedRefs=False")
    t.expect("/ -> 500")
    t.serve(rule("red depot/amber"), status=UNRESOLVED + "RefNotPermitted")
    t.shares("/", {"red": 0.5, "500": 0.5})
    mirror = step("RequestMirror", backendRef=backend("depot/amber"))
    t.serve(rule("red", filters=[mirror]), status=UNRESOLVED + "RefNotPermitted")


@case
def header_values_cannot_name_secrets(t: Trial) -> None:
    edits = edit_headers("Request", put="X-A:${HOME} X-B:{host}")
    edits["requestHeaderModifier"]["set"] += [{"name": "X-C", "value": "env:HOME"}]
    t.serve(rule("red", filters=[edits]))
    t.expect("/ -> red >x-a:${HOME} >x-b:{host} >x-c:env:HOME")
    edits["requestHeaderModifier"]["set"] += [{"name": "X-D", "value": "secret:a"}]
    t.serve(rule("red", filters=[edits]), status="Accepted=False/UnsupportedValue")
    t.expect_soon("/ -> 500")


@case
def certificate_follows_its_secret_and_its_grant(t: Trial) -> None:
    permission = t.apply(grant("depot/secrets", "Gateway", "Secret"))
    trust(t, "depot/seal", "a.test")
    item = t.open(listener(tls="depot/seal"))
    t.serve(rule("red"))
    # Another namespace has a certificate for the same host, which the client does not trust.
    t.address_of(t.apply(tls_secret("guest/seal", "a.test"), gateway("guest/rival", listener(tls="seal"))))
    t.expect("https://a.test/ -> red")
    t.trusted = ""
    trust(t, "depot/seal", "a.test")
    t.expect_soon("https://a.test/ -> red")
    t.delete(permission)
    t.listener(item, "web", "ResolvedRefs=False/RefNotPermitted")
    t.expect_soon("https://a.test/ -> failed")


@case
def certificate_serves_only_the_host_of_its_listener(t: Trial) -> None:
    t.apply(grant("depot/secrets", "Gateway", "Secret"), tls_secret("depot/greedy", "a.test", "b.test"))
    trust(t, "own", "a.test")
    t.open(listener("a", "a.test", tls="own"), listener("b", "b.test", tls="depot/greedy"))
    t.serve(rule("red"))
    t.expect("https://a.test/ -> red")


@case
def namespace_cannot_take_a_host(t: Trial) -> None:
    t.open(listener("own", "a.test"), listener("wild", "*.w.test"), listener("rest", admits="All"))
    t.attach(route("only", f"{t.name}#own {t.name}#wild", rule("red", "/shop")))
    claims = [rule("amber", "/shop", "/shop/pay", "=/shop", "/")]
    t.status(t.apply(route("depot/direct", f"shop/{t.name}#own", *claims)), "Accepted=False/NotAllowedByListeners")
    t.attach(route("depot/named", f"shop/{t.name}", *claims, hosts="a.test x.w.test *.w.test b.test"))
    t.attach(route("depot/any", f"shop/{t.name}", *claims))
    t.address_of(t.apply(gateway("depot/rival", listener(host="a.test"))))
    t.attach(route("depot/rival", "rival", *claims))
    t.expect("""
        a.test/shop        -> red
        a.test/shop/pay    -> red
        a.test/other       -> 404
        x.w.test/shop/pay  -> red
        y.w.test/other     -> 404
        b.test/shop        -> amber
        c.test/shop        -> amber""")


@case
def older_route_wins_and_bad_routes_block_no_other(t: Trial) -> None:
    t.open(listener(admits="All"))
    t.attach(route("zulu", t.name, rule("red", "/taken", "/")))
    # Ages are whole seconds.
    second = int(time.time())
    kube.until("the next second", lambda: int(time.time()) > second)
    pattern = rule("amber") | {"matches": [{"path": {"type": "RegularExpression", "value": "/(["}}]}
    framing = rule("amber", "/framing", filters=[edit_headers("Request", put="Content-Length:1")])
    rules = {"late": rule("amber", "/taken"), "pattern": pattern, "framing": framing}
    for name, one in rules.items():
        item = t.apply(route(f"depot/{name}", f"shop/{t.name}", one))
        t.status(item, "Accepted=True" if name == "late" else "Accepted=False/UnsupportedValue")
    # A guarded rule is closed even if its match is invalid, but not at the cost of another namespace.
    t.apply(guard("depot/door"))
    wide = guarded("amber", by="door") | {"matches": [{"path": {"type": "RegularExpression", "value": "("}}]}
    t.status(t.apply(route("depot/wide", f"shop/{t.name}", wide)), "Accepted=False/UnsupportedValue")
    t.attach(route("after", t.name, rule("green", "/after")))
    t.expect("/ -> red \n /taken -> red \n /after -> green")
    t.delete(route("zulu", t.name))
    t.expect_soon("/taken -> amber")
