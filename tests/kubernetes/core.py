"""The core requirements of Gateway API v1.6 for HTTP and gRPC. A case is named after the official test of its requirement.

The backends red, green and blue are in the namespace shop, and amber and violet in depot.
"""

import base64

from objects import (
    Object,
    backend,
    edit_headers,
    gateway,
    grant,
    listener,
    named,
    near_misses,
    route,
    rule,
    step,
    tls_secret,
)
from trial import CONTROLLER, SOUND, Trial, api, case, get

UNRESOLVED = "Accepted=True ResolvedRefs=False/"


def trust(t: Trial, name: str, *hosts: str) -> Object:
    secret = t.apply(tls_secret(name, *hosts))
    t.trusted += base64.b64decode(secret["data"]["tls.crt"]).decode()
    return secret


@case("GatewayClassObservedGenerationBump")
def class_status_follows_its_generation(t: Trial) -> None:
    for generation, text in enumerate(["before", "after"], 1):
        item = t.apply(named("GatewayClass", "second", spec={"controllerName": CONTROLLER, "description": text}))
        assert t.status(item, "Accepted=True")["metadata"]["generation"] == generation


@case("GatewayObservedGenerationBump")
def gateway_status_follows_its_generation(t: Trial) -> None:
    t.open(listener("one", "one.test"))
    item = t.open(listener("one", "one.test"), listener("two", "two.test"))
    assert get(item)["metadata"]["generation"] == 2
    t.listeners(item, one=0, two=0)


@case("GatewayListenerUnsupportedProtocol")
def unknown_protocol_disables_only_its_listener(t: Trial) -> None:
    odd, rejected = listener("odd", protocol="GOPHER", port=70), "Accepted=False/UnsupportedProtocol"
    alone, mixed = t.apply(gateway("odd-alone", odd)), t.apply(gateway("odd-mixed", listener(), odd))
    t.status(alone, "Accepted=False/ListenersNotValid")
    t.listeners(alone, rejected, kinds="", odd=0)
    t.status(mixed, "Accepted=True/ListenersNotValid Programmed=True")
    t.listener(mixed, "odd", rejected, kinds="")
    t.listener(mixed, "web", SOUND)


@case("GatewayInvalidParametersRef")
def unknown_parameters_reject_the_gateway(t: Trial) -> None:
    parameters = {"parametersRef": {"group": "other.test", "kind": "Tuning", "name": "fast"}}
    t.status(t.apply(gateway(t.name, infrastructure=parameters)), "Accepted=False/InvalidParameters")


@case("GatewayInvalidRouteKind")
def unknown_route_kinds_are_reported_and_left_out(t: Trial) -> None:
    for name, known in [("kinds-none", ""), ("kinds-some", "HTTPRoute")]:
        item = t.apply(gateway(name, listener(kinds=["MailRoute", *known.split()])))
        t.listeners(item, "ResolvedRefs=False/InvalidRouteKinds", kinds=known, web=0)


@case("GatewayInvalidTLSConfiguration")
def unusable_certificates_are_reported(t: Trial) -> None:
    trust(t, "good", "a.test")
    t.apply(named("Secret", "garbage", type="kubernetes.io/tls", stringData={"tls.crt": "no", "tls.key": "no"}))
    references = [{"name": "absent"}, {"name": "garbage"}]
    references += [{"name": "good", "group": "other.test"}, {"name": "good", "kind": "ConfigMap"}]
    for item in [t.apply(gateway(f"tls-{index}", listener(tls=to))) for index, to in enumerate(references)]:
        t.listeners(item, "ResolvedRefs=False/InvalidCertificateRef Programmed=False", web=0)


@case("GatewayModifyListeners")
def listeners_can_be_added_and_removed(t: Trial) -> None:
    trust(t, "safe", "safe.test")
    safe, plain = listener("safe", "safe.test", tls="safe"), listener("plain", "plain.test")
    t.open(safe)
    t.serve(rule("red"))
    t.listeners(t.open(safe, plain), safe=1, plain=1)
    t.expect("https://safe.test/ -> red \n plain.test/ -> red")
    t.listeners(t.open(plain), plain=1)
    t.expect("plain.test/ -> red")
    t.expect_soon("https://safe.test/ -> failed")


def foreign_certificate(t: Trial, *grants: Object) -> Object:
    trust(t, "depot/seal", "seal.test")
    return t.apply(*grants, gateway(t.name, listener(tls="depot/seal")))


@case("GatewaySecretMissingReferenceGrant")
def foreign_secret_needs_a_grant(t: Trial) -> None:
    t.listeners(foreign_certificate(t), "ResolvedRefs=False/RefNotPermitted Programmed=False", web=0)


@case("GatewaySecretInvalidReferenceGrant")
def grant_for_a_secret_must_match_in_every_field(t: Trial) -> None:
    item = foreign_certificate(t, *near_misses("depot", "Gateway", "Secret", "seal"))
    t.listeners(item, "ResolvedRefs=False/RefNotPermitted Programmed=False", web=0)


@case("GatewaySecretReferenceGrantAllInNamespace")
def grant_may_cover_all_secrets(t: Trial, only: str | None = None) -> None:
    item = foreign_certificate(t, grant("depot/secrets", "Gateway", "Secret", only))
    t.listeners(item, web=0)
    t.address = t.address_of(item)
    t.expect("https://seal.test/ -> 404")
    # A certificate need not have a DNS name.
    t.apply(tls_secret("depot/seal"))
    t.listeners(t.open(listener("renamed", tls="depot/seal")), renamed=0)


@case("GatewaySecretReferenceGrantSpecific")
def grant_may_name_one_secret(t: Trial) -> None:
    grant_may_cover_all_secrets(t, only="seal")


@case("GatewayWithAttachedRoutes")
def listeners_count_accepted_routes_even_if_unresolved(t: Trial) -> None:
    item = t.open(listener(host="a.test", admits={"kubernetes.io/metadata.name": "shop"}, kinds=["HTTPRoute"]))
    t.attach(route("first", t.name, rule("red")))
    t.listeners(item, web=1)
    # The second route loses every request to the first, and still counts.
    t.status(t.apply(route("second", t.name, rule("red"))), "Accepted=True/Accepted")
    stray = t.apply(route("stray", t.name, rule("red"), hosts="b.test"))
    t.status(stray, "Accepted=False/NoMatchingListenerHostname")
    t.listeners(item, web=2)
    broken = t.apply(gateway("no-certificate", listener(tls="absent")))
    t.status(t.apply(route("third", "no-certificate#web", rule("absent"))), "ResolvedRefs=False")
    t.listeners(broken, "Programmed=False ResolvedRefs=False", web=1)


@case("HTTPRouteSimpleSameNamespace")
def route_without_matches_takes_every_request(t: Trial) -> None:
    t.serve(rule("red"))
    t.expect("""
        /                                     -> red
        POST b.test:80/a/b?c=d&e  x-note:hi   -> red
        /a%2Fb;c=d//e                         -> red""")


@case("HTTPRouteCrossNamespace")
def listener_admits_namespaces_by_label(t: Trial) -> None:
    t.open(listener(admits={"tier": "storage"}))
    t.attach(route("depot/inside", f"shop/{t.name}", rule("amber")))
    t.status(t.apply(route("outside", t.name, rule("red", "/red"))), "Accepted=False/NotAllowedByListeners")
    t.expect("/ -> amber \n /red -> amber")


def unattached(t: Trial, item: Object, reason: str) -> None:
    parent = t.open()
    t.status(t.apply(item), f"Accepted=False/{reason} ResolvedRefs=True/ResolvedRefs")
    t.listeners(parent, web=0)
    t.expect("/ -> 404")


@case("HTTPRouteInvalidCrossNamespaceParentRef")
def listener_admits_only_its_own_namespace_by_default(t: Trial) -> None:
    unattached(t, route("depot/only", f"shop/{t.name}", rule("amber")), "NotAllowedByListeners")


@case("HTTPRouteInvalidParentRefNotMatchingSectionName")
def route_cannot_attach_to_an_absent_listener(t: Trial) -> None:
    unattached(t, route("only", f"{t.name}#absent:80", rule("red")), "NoMatchingParent")


@case("HTTPRouteObservedGenerationBump")
def route_status_follows_its_generation(t: Trial) -> None:
    for generation, name in enumerate(["red", "green"], 1):
        assert get(t.serve(rule(name)))["metadata"]["generation"] == generation
        t.expect(f"/ -> {name}")


@case("HTTPRouteMultipleGateways")
def gateways_share_only_the_routes_that_name_both(t: Trial) -> None:
    east, west = t.open(suffix="-east"), t.open(suffix="-west")
    t.attach(
        route("both", f"{t.name}-east {t.name}-west", rule("red", "/both")),
        route("east", f"{t.name}-east", rule("green")),
        route("west", f"{t.name}-west", rule("blue")),
    )
    for item, name in [(east, "green"), (west, "blue")]:
        t.address = t.address_of(item)
        t.expect(f"/both -> red \n / -> {name}")


@case("HTTPRouteExactPathMatching")
def exact_path_matches_only_itself(t: Trial) -> None:
    t.serve(rule("red", "=/tea"), rule("green", "=/rice"))
    t.expect("""
        /tea        -> red
        /rice       -> green
        /           -> 404
        /tea/black  -> 404
        /rice/      -> 404
        /Rice       -> 404""")


@case("HTTPRouteMatching")
def any_match_selects_its_rule_and_prefixes_end_at_slashes(t: Trial) -> None:
    t.serve(rule("red", "/", "size:s"), rule("green", "/new", "size:l"))
    t.expect("""
        /           -> red
        /tea        -> red
        /  Size:s   -> red
        /  Size:l   -> green
        /new        -> green
        /new/       -> green
        /new/tea    -> green
        /newer      -> red
        /a/new/tea  -> red""")


@case("HTTPRouteMatchingAcrossRoutes")
def precedence_holds_across_routes(t: Trial) -> None:
    t.open()
    t.attach(
        route("wide", t.name, rule("red", "/", "size:s"), hosts="a.test b.test"),
        route("narrow", t.name, rule("green", "/new", "size:l"), hosts="a.test"),
    )
    t.expect("""
        a.test/             -> red
        a.test/tea          -> red
        a.test/tea  Size:s  -> red
        a.test/     Size:l  -> green
        a.test/new          -> green
        a.test/new/tea      -> green
        b.test/tea          -> red
        b.test/new          -> red""")


@case("HTTPRoutePathMatchOrder")
def exact_paths_precede_prefixes_and_long_prefixes_short_ones(t: Trial) -> None:
    exact = [rule("red", "=/a"), rule("green", "=/a/b"), rule("blue", "=/a/b/c")]
    t.serve(rule("blue", "/a/"), rule("red", "/a/x/"), rule("green", "/a/x/y"), *exact)
    t.expect("""
        /a        -> red
        /a/b      -> green
        /a/b/c    -> blue
        /a/z      -> blue
        /a/x/z    -> red
        /a/x/y/z  -> green""")


def by_headers(t: Trial, kind: str, url: str, port: int, none: str) -> None:
    red, green = f"red:{port}", f"green:{port}"
    sizes = [rule(red, "size:s"), rule(green, "size:l"), rule(red, "size:l leaf:mint")]
    t.serve(*sizes, rule(red, "leaf:sage", "leaf:dill"), rule(green, "leaf:bay", "leaf:rue"), kind=kind)
    t.expect(f"""
        {url}  Size:s            -> red
        {url}  Size:l            -> green
        {url}  Size:l Leaf:mint  -> red
        {url}  Size:l Leaf:sage  -> green
        {url}  Leaf:sage         -> red
        {url}  Leaf:dill         -> red
        {url}  Leaf:bay          -> green
        {url}  Leaf:rue          -> green
        {url}  Leaf:mint         -> {none}
        {url}  Leaf:oak          -> {none}
        {url}  Other:s           -> {none}""")


@case("HTTPRouteHeaderMatching")
def more_headers_win_and_then_the_first_rule(t: Trial) -> None:
    by_headers(t, "HTTPRoute", "/", 80, "404")


def by_listener(t: Trial, kind: str, scheme: str, port: int, none: str) -> None:
    hosts = {"apex": "a.test", "www": "www.a.test", "rest": "*.a.test", "other": "*.b.test"}
    t.open(*(listener(name, host) for name, host in hosts.items()))
    parents = {"red": f"{t.name}#apex", "green": f"{t.name}#www", "blue": f"{t.name}#rest {t.name}#other"}
    t.attach(*(route(name, parent, rule(f"{name}:{port}"), kind=kind) for name, parent in parents.items()))
    t.expect(f"""
        {scheme}://a.test/tea.Pot/Fill      -> red
        {scheme}://www.a.test/tea.Pot/Fill  -> green
        {scheme}://x.a.test/tea.Pot/Fill    -> blue
        {scheme}://x.y.a.test/tea.Pot/Fill  -> blue
        {scheme}://x.y.b.test/tea.Pot/Fill  -> blue
        {scheme}://b.test/tea.Pot/Fill      -> {none}
        {scheme}://c.test/tea.Pot/Fill      -> {none}""")


@case("HTTPRouteListenerHostnameMatching")
def most_specific_listener_takes_the_request(t: Trial) -> None:
    by_listener(t, "HTTPRoute", "http", 80, "404")


@case("HTTPRouteHostnameIntersection")
def route_serves_the_hosts_that_it_shares_with_a_listener(t: Trial) -> None:
    item = t.open(listener("a", "www.a.test"), listener("b", "*.b.test"), listener("c", "*.c.test"))
    t.attach(
        route("same", t.name, rule("red", "/1"), hosts="z.test *.z.test www.a.test"),
        route("narrower", t.name, rule("green", "/2"), hosts="z.test b.test x.b.test x.y.b.test"),
        route("wider", t.name, rule("blue", "/3"), hosts="z.test *.a.test"),
        route("both-wild", t.name, rule("red", "/4"), hosts="*.c.test"),
    )
    apart = t.apply(route("apart", t.name, rule("red", "/5"), hosts="x.a.test b.test"))
    t.status(apart, "Accepted=False/NoMatchingListenerHostname")
    t.listeners(item, a=2, b=1, c=1)
    absent = "z.test/1 x.z.test/1 x.b.test/1 www.a.test/9 z.test/2 b.test/2 y.b.test/2 www.a.test/2 x.b.test/9 z.test/3"
    absent += " x.a.test/3 x.b.test/3 c.test/4 x.b.test/4 www.a.test/4 x.c.test/9 x.a.test/5 b.test/5"
    t.expect("""
        www.a.test/1                        -> red
        www.a.test/1  Host:www.a.test:4321  -> red
        x.b.test/2                          -> green
        x.y.b.test/2                        -> green
        www.a.test/3                        -> blue
        x.c.test/4                          -> red
        x.y.c.test/4                        -> red""")
    t.expect("\n".join(f"{url} -> 404" for url in absent.split()))
    t.open(suffix="-any")
    t.attach(route("listed", f"{t.name}-any", rule("green"), hosts="d.test x.d.test"))
    t.expect("d.test/ -> green \n x.d.test/ -> green \n y.d.test/ -> 404 \n e.test/ -> 404")


@case("HTTPRouteHTTPSListener")
def https_listeners_end_tls_and_route_by_host(t: Trial) -> None:
    trust(t, "seal", "a.test", "b.test", "c.test")
    t.open(listener("any", tls="seal"), listener("b", "b.test", tls="seal"))
    t.attach(route("a", t.name, rule("red"), hosts="a.test"), route("b", f"{t.name}#b", rule("green")))
    t.expect("https://a.test/ -> red \n https://b.test/ -> green \n https://c.test/ -> 404")


@case("HTTPRouteRequestHeaderModifier")
def request_headers_are_set_added_and_removed(t: Trial) -> None:
    edits = {
        "/put": edit_headers("Request", put="X-Cup:new"),
        "/add": edit_headers("Request", add="X-Tag:new"),
        "/cut": edit_headers("Request", remove="X-Old"),
        "/all": edit_headers("Request", put="X-Cup:1 X-Pot:2", add="X-Tag:3 X-Lid:4", remove="X-Old X-Gone"),
    }
    t.serve(*(rule("red", path, filters=[edits[path]]) for path in edits))
    t.expect("""
        /put  X-Kept:a                   -> red >x-cup:new
        /put  X-Kept:a X-Cup:a           -> red >x-cup:new
        /add  X-Kept:a                   -> red >x-tag:new
        /add  X-Kept:a X-Tag:a           -> red >x-tag:a,new
        /cut  X-Kept:a X-Old:a           -> red >x-old:
        /all  X-Pot:a X-Lid:a X-Gone:a   -> red >x-cup:1 >x-pot:2 >x-tag:3 >x-lid:a,4 >x-old: >x-gone:
        /all  x-cup:a x-TAG:a X-OLD:a    -> red >x-cup:1 >x-tag:a,3 >x-old:""")


@case("HTTPRouteRedirectHostAndStatus")
def redirect_replaces_the_host_and_keeps_the_path(t: Trial) -> None:
    t.serve(
        rule(None, "/found", filters=[step("RequestRedirect", hostname="new.test")]),
        rule(None, "/moved", filters=[step("RequestRedirect", hostname="new.test", statusCode=301)]),
    )
    t.expect("""
        /found        -> 302 location=http://new.test/found
        /moved/a?b=c  -> 301 location=http://new.test/moved/a?b=c""")


@case("HTTPRouteWeight")
def weights_divide_the_requests(t: Trial) -> None:
    t.serve(rule("red*3 green*1 blue*0", "/"), rule("red*1 blue*0", "=/ready"))
    t.expect("/ready -> red")
    t.shares("/", {"red": 0.75, "green": 0.25})


@case("HTTPRouteServiceTypes")
def headless_services_and_own_endpoint_slices_are_backends(t: Trial) -> None:
    pods = api("GET", "/api/v1/namespaces/shop/pods?labelSelector=echo%3Dcolours")["items"]
    endpoints = [{"addresses": [pod["status"]["podIP"]], "conditions": {"ready": True}} for pod in pods]
    headless = {"clusterIP": "None"}
    services = {"manual": {}, "bare": headless | {"selector": {"echo": "colours"}}, "bare-manual": headless}
    for name, spec in services.items():
        t.apply(named("Service", name, spec=spec | {"ports": [{"name": "web", "port": 80, "targetPort": 8001}]}))
    t.serve(*(rule(name, f"/{name}") for name in services))
    # The endpoints appear after the route.
    for name in ("manual", "bare-manual"):
        fields = {"addressType": "IPv4", "endpoints": endpoints, "ports": [{"name": "web", "port": 8001}]}
        t.apply(named("EndpointSlice", name, {"kubernetes.io/service-name": name}, **fields))
    t.expect_soon("/manual -> red \n /bare -> red \n /bare-manual -> red")


@case("HTTPRouteNoBackendRefs")
def rule_without_backends_responds_500(t: Trial) -> None:
    t.serve(rule(None, "=/omitted"), rule("", "=/empty"), rule("red"))
    t.expect("/tea -> red \n /omitted -> 500 \n /empty -> 500")


@case("HTTPRouteInvalidNonExistentBackendRef")
def absent_backend_responds_500(t: Trial) -> None:
    t.serve(rule("absent"), status=UNRESOLVED + "BackendNotFound")
    t.expect("/ -> 500")


@case("HTTPRouteInvalidBackendRefUnknownKind")
def backend_of_an_unknown_kind_responds_500(t: Trial) -> None:
    odd = backend("red") | {"group": "other.test", "kind": "Bucket"}
    t.serve(rule(None, backendRefs=[odd]), status=UNRESOLVED + "InvalidKind")
    t.expect("/tea -> 500")


@case("HTTPRouteInvalidCrossNamespaceBackendRef")
def foreign_backend_needs_a_grant(t: Trial) -> None:
    t.serve(rule("depot/amber"), status=UNRESOLVED + "RefNotPermitted")
    t.expect("/ -> 500")


@case("HTTPRouteInvalidReferenceGrant")
def grant_for_a_backend_must_match_in_every_field(t: Trial) -> None:
    t.apply(*near_misses("depot", "HTTPRoute", "Service", "amber"))
    foreign_backend_needs_a_grant(t)


@case("HTTPRoutePartiallyInvalidViaInvalidReferenceGrant")
def forbidden_backend_closes_only_its_rule(t: Trial) -> None:
    t.apply(grant("depot/amber", "HTTPRoute", "Service", "amber"))
    t.serve(rule("depot/violet", "/new"), rule("depot/amber"), status=UNRESOLVED + "RefNotPermitted")
    t.expect_soon("/ -> amber \n /new -> 500")


@case("HTTPRouteReferenceGrant")
def backend_is_reachable_while_its_grant_exists(t: Trial) -> None:
    permission = t.apply(grant("depot/amber", "HTTPRoute", "Service", "amber"))
    item = t.serve(rule("depot/amber"))
    t.expect("/ -> amber")
    t.delete(permission)
    t.status(item, UNRESOLVED + "RefNotPermitted")
    t.expect("/ -> 500")


@case("GRPCExactMethodMatching")
def grpc_methods_select_backends(t: Trial) -> None:
    t.serve(rule("red:81", "@tea.Pot/Fill"), rule("green:81", "@tea.Pot/FillUp"), kind="GRPCRoute")
    t.expect("""
        grpc://a.test/tea.Pot/Fill    -> red
        grpc://a.test/tea.Pot/FillUp  -> green
        grpc://a.test/tea.Pot/Pour    -> UNIMPLEMENTED
        grpc://a.test/tea.Cup/Fill    -> UNIMPLEMENTED""")


@case("GRPCRouteHeaderMatching")
def grpc_metadata_selects_backends(t: Trial) -> None:
    by_headers(t, "GRPCRoute", "grpc://a.test/tea.Pot/Fill", 81, "UNIMPLEMENTED")


@case("GRPCRouteListenerHostnameMatching")
def grpc_authority_selects_the_listener(t: Trial) -> None:
    by_listener(t, "GRPCRoute", "grpc", 81, "UNIMPLEMENTED")


@case("GRPCRouteWeight")
def weights_divide_the_calls(t: Trial) -> None:
    t.serve(rule("red:81*3 green:81*1 blue:81*0"), rule("red:81", "@tea.Pot/Ready"), kind="GRPCRoute")
    t.expect("grpc://a.test/tea.Pot/Ready -> red")
    t.shares("grpc://a.test/tea.Pot/Fill", {"red": 0.75, "green": 0.25})
