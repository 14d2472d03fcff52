"""The extended features of Gateway API v1.6 that the controller claims. The cases are named as those of core.py."""

import itertools
import uuid
from collections.abc import Iterator

import core
import traffic
from objects import Object, backend, edit_headers, listener, named, new_path, new_prefix, route, rule, step
from trial import Trial, case, eventually, get

EDITS = edit_headers("Request", put="X-Cup:1", add="X-Tag:2", remove="X-Old")
EDITED = "X-Cup:a X-Tag:a X-Old:a -> red >x-cup:1 >x-tag:a,2 >x-old:"


def redirect(path: str, /, **fields: object) -> Object:
    return rule(None, path, filters=[step("RequestRedirect", **fields)])


for code in (303, 307, 308):

    @case(f"HTTPRoute{code}Redirect", f"HTTPRoute{code}RedirectStatusCode")
    def redirect_has_its_status(t: Trial, status: int = code) -> None:
        t.serve(redirect("/", statusCode=status))
        t.expect(f"POST a.test/form -> {status} location=http://a.test/form")


@case("HTTPRouteMethodMatching", "HTTPRouteMethodMatching")
def method_ranks_below_the_path_and_above_headers(t: Trial) -> None:
    t.serve(
        rule("blue", "size:xl"),
        rule("red", "POST", "/a GET", "/c PATCH", "/d DELETE size:m", "/e"),
        rule("green", "GET", "PATCH", "PUT size:s"),
        rule("blue", "/b POST size:l"),
    )
    t.expect("""
        POST    /            -> red
        GET     /            -> green
        HEAD    /            -> 404
        GET     /a           -> red
        POST    /b  size:l   -> blue
        POST    /b           -> red
        PUT     /   size:s   -> green
        PUT     /            -> 404
        PATCH   /c           -> red
        DELETE  /d  size:m   -> red
        DELETE  /d           -> 404
        PATCH   /e           -> red
        PATCH   /   size:xl  -> green
        DELETE  /   size:xl  -> blue""")


@case("HTTPRouteQueryParamMatching", "HTTPRouteQueryParamMatching")
def query_ranks_below_the_path_and_headers(t: Trial) -> None:
    t.serve(
        rule("red", "?leaf=mint", "/c ?leaf=bay", "/d size:m ?leaf=rue", "/e"),
        rule("green", "?leaf=sage", "size:s ?leaf=mint"),
        rule("blue", "?leaf=sage ?cup=big", "?LEAF=Mint", "/b size:l ?leaf=mint", "size:xl"),
    )
    t.expect("""
        /?leaf=mint            -> red
        /?leaf=mint&other=1    -> red
        /?leaf=sage            -> green
        /?leaf=sage&cup=big    -> blue
        /?leaf=sage&cup=small  -> green
        /?LEAF=Mint            -> blue
        /?leaf=mint   size:s   -> green
        /b?leaf=mint  size:l   -> blue
        /c?leaf=bay            -> red
        /d?leaf=rue   size:m   -> red
        /e?leaf=sage           -> red
        /?leaf=sage   size:xl  -> blue
        /                      -> 404
        /?cup=big              -> 404
        /?leaf=mintsage        -> 404
        /?leaf=bay             -> 404
        /d?leaf=rue            -> 404""")


@case("HTTPRouteRedirectPath", "HTTPRoutePathRedirect")
def redirect_replaces_the_prefix_or_the_path(t: Trial) -> None:
    t.serve(
        redirect("/1", path=new_prefix("/new")),
        redirect("/2", path=new_path("/new")),
        redirect("/3", path=new_prefix("/new"), hostname="b.test", statusCode=301),
        redirect("/4", path=new_path("/new"), hostname="b.test", statusCode=301),
    )
    t.expect("""
        a.test/1      -> 302 location=http://a.test/new
        a.test/1/x/y  -> 302 location=http://a.test/new/x/y
        a.test/2/x/y  -> 302 location=http://a.test/new
        a.test/3/x    -> 301 location=http://b.test/new/x
        a.test/4/x    -> 301 location=http://b.test/new""")


@case("HTTPRouteRewritePath", "HTTPRoutePathRewrite")
def rewrite_replaces_the_prefix_or_the_path(t: Trial) -> None:
    paths = {"/a/b": new_prefix("/new"), "/cut": new_prefix("/"), "/all": new_path("/new")}
    rules = [rule("red", old, filters=[step("URLRewrite", path=new)]) for old, new in paths.items()]
    t.serve(*rules, rule("red", "/edit", filters=[step("URLRewrite", path=new_prefix("/new")), EDITS]))
    t.expect(f"""
        /a/b/c?d=e  -> red path=/new/c?d=e
        /cut/c      -> red path=/c
        /cut        -> red path=/
        /all/c      -> red path=/new
        /edit/c {EDITED} path=/new/c""")


@case("HTTPRouteRewriteHost", "HTTPRouteHostRewrite")
def rewrite_replaces_the_host(t: Trial) -> None:
    t.serve(
        rule("red", "/", filters=[step("URLRewrite", hostname="b.test")]),
        rule("red", "/edit", filters=[step("URLRewrite", hostname="c.test"), EDITS]),
        rule("red", "/same"),
    )
    t.expect(f"/tea -> red host=b.test \n /edit {EDITED} host=c.test \n /same -> red")


@case("HTTPRouteResponseHeaderModifier", "HTTPRouteResponseHeaderModification")
def response_headers_are_set_added_and_removed(t: Trial) -> None:
    edits = edit_headers("Response", put="X-Cup:3", add="x-TAG:4", remove="X-Old")
    t.serve(rule("red", "/", filters=[edits]), rule("red", "/both", filters=[edits, EDITS]))
    t.expect(f"""
        /                                                -> red <x-cup:3 <x-tag:4
        /  echo-header:x-cup:a,X-Tag:a,X-OLD:a,X-Kept:a  -> red <x-cup:3 <x-tag:a,4 <x-old: <x-kept:a
        /both {EDITED} <x-cup:3 <x-tag:4""")


@case("HTTPRouteRequestMirror", "HTTPRouteRequestMirror")
def mirror_receives_a_copy(t: Trial) -> None:
    mirror = step("RequestMirror", backendRef=backend("green"))
    t.serve(rule("red", "/", filters=[mirror]), rule("red", "/edit", filters=[EDITS, mirror]))
    t.expect(f"/ -> red \n /edit {EDITED}")
    green = get(named("Service", "green"))["spec"]["clusterIP"]
    for path in ("/", "/edit"):
        count, asked = uuid.uuid4().hex, itertools.count(1)
        t.expect(f"{path} echo-count:{count} -> red\n" * 5)

        def check(count: str = count, asked: Iterator[int] = asked) -> None:
            copies = traffic.send(green, "/", {"echo-count": count}).seen["count"] - next(asked)
            assert copies == 5, f"{copies} of 5 requests were mirrored"

        eventually(check)


@case("HTTPRouteTimeoutRequest", "HTTPRouteRequestTimeout")
def slow_response_becomes_504(t: Trial, field: str = "request") -> None:
    t.serve(rule("red", "/short", timeouts={field: "1500ms"}), rule("red", "/none", timeouts={field: "0s"}))
    t.expect("/short -> red \n /short echo-delay:10000 -> 504 \n /none echo-delay:2000 -> red")


@case("HTTPRouteTimeoutBackendRequest", "HTTPRouteBackendTimeout")
def slow_backend_becomes_504(t: Trial) -> None:
    slow_response_becomes_504(t, "backendRequest")


@case("HTTPRouteNamedRule", "HTTPRouteNamedRouteRule")
def rules_may_have_names(t: Trial) -> None:
    t.serve(rule("red", "/a", name="first"), rule("green", "/b"))
    t.expect("/a -> red \n /b -> green")


@case("GRPCRouteNamedRule", "GRPCRouteNamedRouteRule")
def grpc_rules_may_have_names(t: Trial) -> None:
    t.serve(rule("red:81", "@tea.Pot/Fill", name="first"), rule("green:81", "@tea.Pot/Pour"), kind="GRPCRoute")
    t.expect("grpc://a.test/tea.Pot/Fill -> red \n grpc://a.test/tea.Pot/Pour -> green")


@case("HTTPRouteBackendProtocolH2C", "HTTPRouteBackendProtocolH2C")
def service_port_selects_http2(t: Trial) -> None:
    t.serve(rule("red:81", "/2"), rule("red", "/1"))
    t.expect("""
        /2              -> red version=HTTP/2.0
        h2c://a.test/2  -> red version=HTTP/2.0
        h2c://a.test/1  -> red version=HTTP/1.1""")


@case("HTTPRouteBackendProtocolWebSocket", "HTTPRouteBackendProtocolWebSocket")
def websocket_messages_pass(t: Trial) -> None:
    t.serve(rule("red:82"))
    t.expect("ws://a.test/chat -> 101")


@case("GatewayWithAttachedRoutesWithPort8080", "GatewayPort8080")
def gateway_listens_on_other_ports(t: Trial) -> None:
    item = t.open(listener(), listener("other", port=8080))
    t.attach(route("a", f"{t.name}#web", rule("red")))
    t.listeners(item, web=1, other=0)
    t.attach(route("b", f"{t.name}#other", rule("green")))
    t.expect("a.test/ -> red \n a.test:8080/ -> green")


@case("HTTPRouteListenerPortMatching", "HTTPRouteParentRefPort")
def route_attaches_to_the_listeners_of_a_port(t: Trial) -> None:
    t.open(*(listener(f"{host}{port}", f"{host}.test", port=port) for host in "ab" for port in (80, 81, 82)))
    parents = {"red": ":80", "green": ":81", "blue": "#a82:82"}
    t.attach(*(route(name, t.name + parent, rule(name)) for name, parent in parents.items()))
    t.status(t.apply(route("contrary", f"{t.name}#b82:80", rule("red"))), "Accepted=False/NoMatchingParent")
    t.expect("""
        a.test/     -> red
        a.test:81/  -> green
        b.test:81/  -> green
        a.test:82/  -> blue
        b.test:82/  -> 404""")


@case("HTTPRouteInvalidParentRefNotMatchingListenerPort", "HTTPRouteDestinationPortMatching")
def route_cannot_attach_to_an_absent_port(t: Trial) -> None:
    core.unattached(t, route("only", f"{t.name}:99", rule("red")), "NoMatchingParent")


@case("GatewayHTTPListenerIsolation", "GatewayHTTPListenerIsolation")
def request_sees_only_the_routes_of_its_listener(t: Trial) -> None:
    hosts = {"any": None, "wide": "*.a.test", "deep": "*.b.a.test", "one": "c.b.a.test"}
    t.open(*(listener(name, host) for name, host in hosts.items()))
    requests = {name: (host or "z.test").replace("*", "x") for name, host in hosts.items()}
    rows = [f"{requests[at]}/{name} -> {'red' if at == name else 404}" for at in hosts for name in hosts]
    for claimed in ("", "z.test *.a.test *.b.a.test c.b.a.test"):
        t.attach(*(route(name, f"{t.name}#{name}", rule("red", f"/{name}"), hosts=claimed) for name in hosts))
        t.expect("\n".join(rows))
