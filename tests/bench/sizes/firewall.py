"""The firewall beside ModSecurity 3 in nginx, on the same rules. Neither inspects responses or writes an audit log."""

import json
from pathlib import Path
from random import Random

from .rows import open_route, orders
from .site import RULES, Site, exchange, process_seconds, repeated

MODULE = Path("/usr/lib/nginx/modules/ngx_http_modsecurity_module.so")
SHARE_MAX = 0.1


def compare(programs: Path, draw: Random) -> int:
    """Prints a row for each size, and returns how many miss the aim."""
    if not MODULE.exists():
        print(f"modsecurity: skipped without {MODULE}")
        return 0
    with Site(programs) as site:
        site.start({"routes": {"all": open_route("", firewall={"paranoia": 1, "mode": "block"})}}, has_firewall=True)
        directives = [
            "SecRuleEngine On",
            "SecRequestBodyAccess On",
            "SecAuditEngine Off",
            'SecRule REQUEST_HEADERS:Content-Type "json" "id:1,phase:1,pass,nolog,ctl:requestBodyProcessor=JSON"',
            "Include /etc/modsecurity/crs/crs-setup.conf",
            f"Include {RULES}/rules/REQUEST-*.conf",
        ]
        rules = site.write("modsecurity.conf", "\n".join(directives))
        port, nginx = site.nginx(
            f"""modsecurity on; modsecurity_rules_file {rules};
            location / {{ proxy_pass http://u; proxy_http_version 1.1; proxy_set_header Connection ""; }}""",
            f"load_module {MODULE};",
            f"upstream u {{ server 127.0.0.1:{site.upstream}; keepalive 4; }}",
        )
        headers, faults = {"host": "shop.example.com", "user-agent": "shop/2", "accept": "*/*"}, 0

        def cost(port: int, process, body: str | None) -> float:
            exchange(site.connect(port), "/orders", json.dumps({"q": "<script>alert(1)</script>"}), headers, 403)
            site.settle()
            connection = site.connect(port)
            return repeated(lambda: process_seconds(process), lambda: exchange(connection, "/a?page=3", body, headers))

        for count in (0, 10, 100, 1000):
            body = json.dumps(orders(draw, count)) if count else None
            ours, theirs = cost(site.ports["gateway"], site.node, body), cost(port, nginx, body)
            faults += ours > theirs * SHARE_MAX
            figures = f"{ours * 1e6:,.0f} µs, ModSecurity {theirs * 1e6:,.0f} µs, share {ours / theirs:.3f}"
            print(f"modsecurity: a body of {len(body or ''):,} bytes: {figures}", flush=True)
        return faults
