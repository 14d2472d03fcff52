"""The rows of growth.py. A group makes an input of a size, and yields a name, a kind and seconds for each row.

The kind is `whole` for work on the whole input, and `one` for work on one item beside it.
"""

import base64
import hashlib
import hmac
import json
import os
import shutil
import time
from pathlib import Path
from random import Random

from .site import Site, Unavailable

WORDS = ["blue", "green", "parcel", "garden", "window", "arrived", "quickly", "sturdy", "wooden", "chair", "thanks"]


def names(draw: Random, count: int) -> list[str]:
    return [f"{draw.choice(WORDS)}-{draw.getrandbits(40):x}" for _ in range(count)]


def orders(draw: Random, count: int) -> list[dict]:
    return [
        {"id": draw.getrandbits(30), "email": f"{name}@example.com", "note": " ".join(draw.choices(WORDS, k=20))}
        for name in names(draw, count)
    ]


def route(name: str, **fields) -> dict:
    return {"paths": [f"/{name}/{{*rest}}".replace("//", "/")], "upstream": "u"} | fields


def open_route(name: str, **fields) -> dict:
    return route(name, authenticate=["none"], **fields)


def key_of(site: Site, consumer: str) -> dict:
    return {"x-api-key": site.ctl("keys", "create", "--consumer", consumer, "-q").stdout.strip()}


def routes(site: Site, draw: Random, size: int):
    """Routes with a policy each, and a tenth as many upstreams and limits."""
    every = names(draw, size)
    first, some = every[0], every[::10]
    resources = {
        "upstreams": {name: {"targets": ["http://127.0.0.1:1"]} for name in some},
        "limits": {name: {"rate": "100000/s", "per": "consumer"} for name in some},
        "routes": {name: route(name, upstream=draw.choice(some), limits=[draw.choice(some)]) for name in every},
        "policies": {name: f'permit(principal in Role::"r", action, resource == Route::"{name}");' for name in every},
    }
    resources["routes"][first] = route(first)
    site.start({"consumers": {"c": {"roles": ["r"]}}})
    file, key = site.write("routes.json", resources), key_of(site, "c")
    one = site.write("one.json", {"routes": {first: route(first, methods=["GET"])}})
    case = site.write("cases.json", {"cases": [{"consumer": "c", "url": f"/{first}/a", "expect": "allow"}]})
    yield "quorate check", "whole", site.once(site.run, site.programs.quorate, "check", file)
    for verb in ("diff", "apply"):
        yield f"{verb} of all", "whole", site.once(site.ctl, verb, "-f", file)
    yield "a request", "one", site.request(f"/{first}/a", headers=key)
    yield "diff of one", "one", site.again("diff", "-f", one)
    yield "policies test", "one", site.again("policies", "test", "-f", case)
    yield "explain", "one", site.again("explain", "GET", f"/{first}/a")
    yield "routes get", "one", site.again("routes", "get", first)
    for command in ("export", "routes list", "top --once", "cluster health", "history", "upstreams health"):
        yield command, "whole", site.again(*command.split())
    yield "/metrics", "whole", site.request("/metrics", to="ops")
    call, page = site.json_api(), site.console()
    yield "JSON lists/resources", "one", call("lists/resources?kind=route&page_size=50")
    yield "JSON resources/list", "whole", call("resources/list?kind=route")
    yield "JSON audit/who-could", "one", call(f"audit/who-could?route={first}&at_ms={int(time.time() * 1000)}")
    for path in ("/", "/routes", "/policies", "/upstreams", "/traffic"):
        yield f"console {path}", "whole", page(path)
    yield "console, one route", "one", page(f"/routes?name={first}")
    yield "apply of one", "one", site.once(site.ctl, "apply", "-f", one)
    # A deletion searches all resources for references.
    yield "policies delete", "whole", site.once(site.ctl, "policies", "delete", every[1], "--yes")


def consumers(site: Site, draw: Random, size: int):
    every = names(draw, size)
    limits = {"q": {"quota": "1000000000/month", "per": "consumer"}}
    site.start({"limits": limits, "routes": {"a": route("a", policies="off", limits=["q"])}})
    file = site.write("consumers.json", {"consumers": {name: {"roles": [draw.choice(WORDS)]} for name in every}})
    keys = [{"consumer": name, "sha256": f"{draw.getrandbits(256):064x}"} for name in every]
    yield "apply of all", "whole", site.once(site.ctl, "apply", "-f", file)
    keys = site.write("keys.jsonl", "\n".join(map(json.dumps, keys)))
    yield "keys import", "whole", site.once(site.ctl, "keys", "import", keys)
    yield "a request", "one", site.request("/a/b", headers=key_of(site, every[0]))
    yield "consumers get", "one", site.again("consumers", "get", every[0])
    for command in ("consumers list", "keys list", "export", "limits report q"):
        yield command, "whole", site.again(*command.split())
    call, page = site.json_api(), site.console()
    yield "JSON keys/create", "one", call("keys/create", {"consumer": every[1]})
    for path in ("/consumers", "/keys", f"/consumers?name={every[0]}"):
        yield f"console {path.split('=')[0]}", "one", page(path)


def policies(site: Site, draw: Random, size: int):
    """Permits for all routes, beside a forbid that reads the request."""
    roles = names(draw, size)
    site.start({"consumers": {"c": {"roles": roles[:1], "team": roles[0]}}, "routes": {"a": route("a")}})
    key, forbid = key_of(site, "c"), 'forbid(principal, action, resource) when { context.path like "/a/secret*" };'
    for name, permit in (
        ("by role", 'permit(principal in Role::"NAME", action, resource);'),
        (
            "by attribute",
            'permit(principal, action, resource) when { principal has team && principal.team == "NAME" };',
        ),
    ):
        texts = {role: permit.replace("NAME", role) for role in roles} | {"no": forbid}
        yield f"apply, {name}", "whole", site.once(site.ctl, "apply", "-f", site.write("p.json", {"policies": texts}))
        yield f"a request, {name}", "one", site.request("/a/b", headers=key)


def issuers(site: Site, draw: Random, size: int):
    """A route that accepts an issuer for each customer."""
    every, secret = [f"c-{name}" for name in names(draw, size)], f"{draw.getrandbits(256):064x}"
    site.start({})
    site.ctl("secrets", "set", "s", stdin=secret)
    resources = {
        "issuers": {name: {"issuer": name, "audiences": ["a"], "shared_secret": "secret:s"} for name in every},
        "routes": {"a": route("a", policies="off", authenticate=["token:c-*"])},
    }
    yield "apply", "whole", site.once(site.ctl, "apply", "-f", site.write("issuers.json", resources))

    def encoded(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    claims = {"iss": draw.choice(every), "aud": "a", "sub": "s", "iat": int(time.time()), "exp": int(time.time()) + 600}
    signed = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "HS256"}, claims))
    token = f"{signed}.{encoded(hmac.digest(secret.encode(), signed.encode(), hashlib.sha256))}"
    yield "a request", "one", site.request("/a/b", headers={"authorization": f"Bearer {token}"})


def bodies(site: Site, draw: Random, size: int):
    """A list of orders in the request or the response, and a stream of as many events."""
    item = {"type": "object", "required": ["id"], "properties": {"email": {"type": "string", "pattern": "@"}}}
    options = {
        "nothing": {},
        "validate": {"validate": {"body": "orders"}},
        "firewall": {"firewall": {"paranoia": 1, "mode": "block"}},
        "mask": {"mask": [{"fields": ["**.email"]}]},
        "compress": {"compress": True},
        "cache": {"cache": {"ttl": "1h"}},
        "cache and compress": {"cache": {"ttl": "1h"}, "compress": True},
        "preset": {"cost": {"preset": "openai"}, "limits": ["tokens"]},
    }
    resources = {
        "schemas": {"orders": {"type": "array", "items": item}},
        "limits": {"tokens": {"quota": "1000000000000/day", "per": "route"}},
        "routes": {
            f"r{number}": open_route("", hosts=[f"r{number}.test"], **fields)
            for number, fields in enumerate(options.values())
        },
    }
    site.start(resources, has_firewall=True)
    body = json.dumps(orders(draw, size))
    site.write("orders.json", body)
    events = [{"model": "m", "choices": [{"index": 0, "delta": {"content": draw.choice(WORDS)}}]} for _ in range(size)]
    site.write("events.sse", "".join(f"data: {json.dumps(event)}\n\n" for event in events))
    for number, name in enumerate(options):
        headers = {"host": f"r{number}.test", "accept-encoding": "gzip"}
        if name == "preset":
            asked = json.dumps({"model": "m", "stream": True, "messages": [{"role": "user", "content": "Hello"}]})
            yield name, "whole", site.request("/v1/chat/completions", asked, headers)
        elif name in ("validate", "firewall"):
            yield name, "whole", site.request("/a", body, headers)
        else:
            yield name, "whole", site.request("/files/orders.json", None, headers)


def terraform(site: Site, draw: Random, size: int):
    tools = Path(os.environ.get("QUORATE_TEST_TOOLS", Path.home() / ".cargo/quorate-tools")) / "bin"
    tofu = shutil.which("tofu", path=f"{tools}:{os.environ['PATH']}")
    if not tofu:
        raise Unavailable("tofu")
    site.start({})
    (site.folder / "terraform-provider-quorate").symlink_to(site.programs.quoratectl)
    overrides = f'provider_installation {{\n dev_overrides {{\n "quorate/quorate" = "{site.folder}"\n }}\n}}\n'
    environment = {"TF_CLI_CONFIG_FILE": site.write("tofurc", overrides), "QUORATE_CONTEXT": str(site.context)}
    described = {f"r{name}": {"name": name, "spec": open_route(name)} for name in names(draw, size)}
    providers = {"required_providers": {"quorate": {"source": "quorate/quorate"}}}
    site.write("main.tf.json", {"terraform": providers, "resource": {"quorate_route": described}})
    for verb in (["apply", "-auto-approve"], ["plan"]):
        yield verb[0], "whole", site.once(site.run, tofu, *verb, environment=environment)


def importers(site: Site, draw: Random, size: int):
    every, target = names(draw, size), "http://127.0.0.1:8080"

    def nginx(lines) -> str:
        server = f"listen 80; {' '.join(lines)} location / {{ proxy_pass {target}; }}"
        return f"events {{}} http {{ server {{ {server} }} }}".replace("; ", ";\n")

    def kong(paths: list[str], plugin: str, consumers: list[dict]) -> dict:
        routed = [{"name": name, "paths": [f"/{name}"], "plugins": [{"name": plugin}]} for name in paths]
        return {"_format_version": "3.0", "services": [{"url": target, "routes": routed}], "consumers": consumers}

    def credentials(field: str) -> list[dict]:
        secret = {"secret": f"{draw.getrandbits(160):040x}"} if field == "jwt_secrets" else {}
        return [{"username": name, field: [{"key": f"key-{name}"} | secret]} for name in every]

    body = {"content": {"application/json": {"schema": {"type": "object", "required": ["id"]}}}}
    routers = {name: {"rule": f"Host(`a.test`) && PathPrefix(`/{name}`)", "service": "s"} for name in every}
    inputs = {
        "nginx, locations": nginx(f"location /{name}/ {{ proxy_pass {target}; }}" for name in every),
        "nginx, redirects": nginx(f"rewrite ^/{name}$ /new/{name} permanent;" for name in every),
        "kong, routes": kong(every, "key-auth", []),
        "kong, keys": kong(every[:3], "key-auth", credentials("keyauth_credentials")),
        "kong, JWTs": kong(every[:3], "jwt", credentials("jwt_secrets")),
        "apisix, routes": {
            "routes": [{"id": name, "uri": f"/{name}/*", "upstream": {"nodes": {"a.test:80": 1}}} for name in every]
        },
        "traefik, routers": {
            "http": {"routers": routers, "services": {"s": {"loadBalancer": {"servers": [{"url": target}]}}}}
        },
        "openapi, paths": {
            "openapi": "3.1.0",
            "servers": [{"url": target}],
            "security": [{}],
            "paths": {f"/{name}": {"post": {"requestBody": body}} for name in every},
        },
    }
    for number, (name, content) in enumerate(inputs.items()):
        file = site.write(f"{number}.{'conf' if 'nginx' in name else 'json'}", content)
        command = [site.programs.quorate, "import", name.split(",")[0], file, "-o", f"{number}.yaml"]
        yield name, "whole", site.once(site.run, *command)


# Each group with its usual size.
GROUPS = [
    (routes, 500),
    (consumers, 2000),
    (policies, 100),
    (issuers, 1000),
    (bodies, 100),
    (terraform, 20),
    (importers, 1000),
]
