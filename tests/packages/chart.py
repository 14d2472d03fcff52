#!/usr/bin/env python3
"""Checks what the Helm chart renders. It needs neither root nor built programs."""

import json
import pathlib
import shutil
import subprocess
import tempfile

import kubernetes_validate
import yaml
from versions import CURRENT, LATER

DEPLOY = pathlib.Path(__file__).resolve().parents[2] / "deploy"
CHART = DEPLOY / "helm/quorate"
# The selector of the first release. Kubernetes rejects an upgrade that changes it.
SELECTOR = {"app.kubernetes.io/name": "quorate", "app.kubernetes.io/instance": "quorate"}
OLD_POD = SELECTOR | {"statefulset.kubernetes.io/pod-name": "quorate-0"}
EVERYTHING = """
settings: { decisions_bind: "0.0.0.0:8081", decisions_clients: [10.0.0.0/8] }
serviceMonitor: { enabled: true }
tls: { secretName: web }
backups: { claim: shared }
encryption: { secretName: keys }
image: { pullSecrets: [{ name: x }] }
service: { type: LoadBalancer, externalTrafficPolicy: Local, annotations: { a: b } }
nodeSelector: { role: edge }
tolerations: [{ key: edge, operator: Exists }]
extraEnv: [{ name: HTTPS_PROXY, value: "http://proxy.test:3128" }]
envFrom: [{ secretRef: { name: upstreams } }]
podAnnotations: { a: b }
extraVolumes: [{ name: rules, configMap: { name: rules } }]
extraVolumeMounts: [{ name: rules, mountPath: /etc/quorate/rules }]
"""
PLATFORM = """
commonLabels: { team: edge, tier: any }
podLabels: { tier: gateway }
priorityClassName: critical
runtimeClassName: sandbox
schedulerName: other
dnsConfig: { options: [{ name: ndots, value: "3" }] }
hostAliases: [{ ip: 192.0.2.1, hostnames: [a.test] }]
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms: [{ matchExpressions: [{ key: a, operator: Exists }] }] }
  podAntiAffinity: { requiredDuringSchedulingIgnoredDuringExecution: [{ topologyKey: rack }] }
topologySpreadConstraints: [{ topologyKey: rack, maxSkew: 1, whenUnsatisfiable: DoNotSchedule }]
podSecurityContext: { runAsNonRoot: true }
securityContext: { allowPrivilegeEscalation: false }
helperResources: { limits: { memory: 100Mi } }
serviceAccount: { name: edge, annotations: { role: backups } }
extraContainers: [{ name: logs, image: logs }]
extraInitContainers: [{ name: agent, image: agent, restartPolicy: Always }]
service: { type: LoadBalancer, labels: { tier: public }, loadBalancerClass: a.test/b, loadBalancerSourceRanges: [192.0.2.0/24] }
"""
POOL = "pool: { enabled: true }\n"


def helm(values, *arguments):
    command = ["helm", *arguments, "--namespace", "gateway", "--values", "-"]
    return subprocess.run(command, input=values, capture_output=True, text=True, check=False)


def render(values="", chart=CHART):
    done = helm(values, "template", "quorate", chart)
    assert done.returncode == 0, done.stderr
    return {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(done.stdout) if one}


def pod(documents, kind="StatefulSet", name="quorate"):
    return documents[kind, name]["spec"]["template"]["spec"]


def environment(spec):
    variables = [one for one in spec["containers"][0]["env"] if one["name"].startswith("QUORATE_")]
    found = {one["name"].removeprefix("QUORATE_").lower(): one.get("value") for one in variables}
    assert len(found) == len(variables), variables
    return found


def selects(selector, labels):
    expressions = selector.get("matchExpressions", [])
    assert all(one["operator"] == "Exists" for one in expressions)
    return selector["matchLabels"].items() <= labels.items() and all(one["key"] in labels for one in expressions)


def test_all_documents_are_valid():
    documents = list(yaml.safe_load_all((DEPLOY / "kubernetes/pool.yaml").read_text()))
    for scaling in ("autoscaling: { enabled: true }", "pool: { enabled: true, autoscaling: { enabled: true } }"):
        linted = helm(EVERYTHING + scaling, "lint", "--strict", CHART)
        assert linted.returncode == 0, linted.stdout
        documents += [one for one in render(EVERYTHING + scaling).values() if one not in documents]
    documents += render(PLATFORM + POOL + "restore: { backup: /a }").values()
    for document in documents:
        # Its schema is the Prometheus operator's.
        if document["kind"] != "ServiceMonitor":
            kubernetes_validate.validate(document, "1.37", strict=True)


def test_versions_are_that_of_the_workspace() -> None:
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    collection = yaml.safe_load((DEPLOY / "ansible/galaxy.yml").read_text())
    assert [chart["version"], chart["appVersion"], collection["version"]] == [CURRENT] * 3
    pool = next(yaml.safe_load_all((DEPLOY / "kubernetes/pool.yaml").read_text()))
    assert pool["spec"]["template"]["spec"]["containers"][0]["image"] == f"quorate:{CURRENT}"


def test_a_tag_may_be_given_as_a_version() -> None:
    image = pod(render(f"image: {{ tag: {LATER} }}"))["containers"][0]["image"]
    assert image == "quorate:" + LATER.replace("+", "_")


def test_metrics_have_the_job_and_cluster_that_alerts_expect():
    for values, cluster in (("", "gateway/quorate"), (", cluster: main", "main")):
        documents = render(f"serviceMonitor: {{ enabled: true{values} }}")
        monitor = documents["ServiceMonitor", "quorate"]["spec"]
        assert documents["Service", "quorate-nodes"]["metadata"]["labels"][monitor["jobLabel"]] == "quorate"
        relabeling = {"action": "replace", "targetLabel": "cluster", "replacement": cluster}
        assert monitor["endpoints"][0]["relabelings"] == [relabeling]


def test_settings_reach_the_node_as_written():
    cases = {
        "gateway_body_bytes_max": ("10485760", "10485760"),
        "disk_free_min": ("107374182400", "107374182400"),
        "gateway_workers": ("0", "0"),
        "telemetry_sample_ratio": ("0.00001", "0.00001"),
        "gateway_trusted_proxies": ("[10.0.0.0/8, 'fd00::/8']", "10.0.0.0/8,fd00::/8"),
        "operator_login_admins": ("[12345678, a&b]", "12345678,a&b"),
        "log_level": ("info,raft=debug", "info,raft=debug"),
        "gateway_node_header": ("false", "false"),
        "access_log": ("off", "off"),
        "admin_log": ("/var/log/quorate/admin.log", "/var/log/quorate/admin.log"),
        "encryption_key_file": ("null", "unset"),
        "gateway_dns_servers": ("[]", "unset"),
        "backup_keep": ("null", "unset"),
    }
    values = "settings:\n" + "".join(f"  {name}: {written}\n" for name, (written, _) in cases.items())
    found = environment(pod(render(values)))
    for name, (_, expected) in cases.items():
        assert found.get(name, "unset") == expected, (name, found)


def test_port_443_is_open_exactly_when_nodes_listen():
    for values, bind, port in (
        ("", None, None),
        ("tls: { enabled: true }", "0.0.0.0:8443", 8443),
        ("tls: { secretName: web }", None, 8443),
        ("settings: { gateway_tls_bind: '0.0.0.0:9443' }", "0.0.0.0:9443", 9443),
        ("{ tls: { enabled: true }, settings: { gateway_tls_bind: off } }", "off", None),
    ):
        documents = render(values)
        ports = {one["name"]: one["containerPort"] for one in pod(documents)["containers"][0]["ports"]}
        served = {one["port"]: ports[one["targetPort"]] for one in documents["Service", "quorate"]["spec"]["ports"]}
        assert (environment(pod(documents)).get("gateway_tls_bind"), served.get(443)) == (bind, port), values


def test_the_grace_period_outlasts_the_drain():
    for values, seconds in (
        ("", 60),
        ("settings: { drain_timeout: 5min }", 330),
        ("settings: { drain_delay: 1500ms, drain_timeout: 1h30m }", 5422),
        ("settings: { drain_delay: null, drain_timeout: 1s }", 60),
        ("terminationGracePeriodSeconds: 1000000", 1000000),
    ):
        documents = render(POOL + values)
        assert pod(documents, "Deployment", "quorate-pool")["terminationGracePeriodSeconds"] == seconds, values
        assert pod(documents)["containers"][0]["livenessProbe"]["terminationGracePeriodSeconds"] == seconds, values


def test_a_load_balancer_keeps_addresses_and_has_time_to_leave_a_host() -> None:
    for values, policy, of_gateways, seconds in (
        ("", None, False, 0),
        ("service: { type: LoadBalancer }", "Local", False, 30),
        ("service: { type: LoadBalancer, externalTrafficPolicy: Cluster }", "Cluster", False, 30),
        ("controller: { enabled: true }", None, True, 30),
        ("controller: { enabled: true, service: { type: NodePort } }", None, False, 0),
    ):
        documents = render(POOL + values)
        assert documents["Service", "quorate"]["spec"].get("externalTrafficPolicy") == policy, values
        assert ("--external-traffic-policy=Local" in str(documents)) == of_gateways, values
        pool, hold = pod(documents, "Deployment", "quorate-pool"), pod(documents)["containers"][1]
        assert pool["terminationGracePeriodSeconds"] == 60 + seconds, values
        assert pool["containers"][0].get("lifecycle") == ({"preStop": {"sleep": {"seconds": 30}}} if seconds else None)
        assert {"name": "BALANCER_SECONDS", "value": str(seconds)} in hold["env"], values
    short = render("controller: { enabled: true }\nterminationGracePeriodSeconds: 70")
    assert pod(short)["containers"][0]["lifecycle"] == {"preStop": {"sleep": {"seconds": 10}}}


def test_a_voter_is_held_for_the_grace_period_less_the_drain() -> None:
    for values, grace, held in (
        ("", 604800, ["604740"]),
        ("terminationGracePeriodSeconds: 2000060", 2000060, ["2000000"]),
        ("terminationGracePeriodSeconds: 60", 60, []),
    ):
        spec = pod(render(values))
        found = [one["value"] for each in spec["containers"] for one in each["env"] if one["name"] == "HOLD_SECONDS"]
        assert (spec["terminationGracePeriodSeconds"], found) == (grace, held), values
        assert ("lifecycle" in spec["containers"][0]) == bool(held)


def test_no_container_that_listens_has_credentials() -> None:
    for container in pod(render())["containers"]:
        assert not {"account", "tmp"} & {one["name"] for one in container["volumeMounts"]}, container["name"]


def test_platform_values_reach_their_objects() -> None:
    documents, values = render(PLATFORM + POOL), yaml.safe_load(PLATFORM)
    assert all(one["metadata"]["labels"]["team"] == "edge" for one in documents.values())
    nodes = [documents[key]["spec"]["template"] for key in (("StatefulSet", "quorate"), ("Deployment", "quorate-pool"))]
    job = documents["CronJob", "quorate-renew"]["spec"]["jobTemplate"]["spec"]["template"]
    added = values["extraContainers"] + values["extraInitContainers"]
    for template in [*nodes, job]:
        spec = template["spec"]
        assert {"team": "edge", "tier": "gateway"}.items() <= template["metadata"]["labels"].items()
        for name in ("priorityClassName", "runtimeClassName", "schedulerName", "dnsConfig", "hostAliases"):
            assert spec[name] == values[name], name
        assert (spec["serviceAccountName"], spec["securityContext"]) == ("edge", values["podSecurityContext"])
        for own in (one for one in spec["containers"] + spec.get("initContainers", []) if one not in added):
            assert own["securityContext"] == values["securityContext"]
            assert (own["resources"] == values["helperResources"]) == (own["name"] in ("hold", "leave", "renew"))
    for spec in (template["spec"] for template in nodes):
        assert [spec["containers"][-1], spec["initContainers"][0]] == added
        assert all(spec[name] == values[name] for name in ("affinity", "topologySpreadConstraints"))
    assert job["spec"]["affinity"].keys() == {"nodeAffinity"}
    assert documents["ServiceAccount", "edge"]["metadata"]["annotations"] == {"role": "backups"}
    assert documents["RoleBinding", "quorate"]["subjects"][0]["name"] == "edge"
    assert ("ServiceAccount", "own") not in render("serviceAccount: { create: false, name: own }")
    service = documents["Service", "quorate"]
    assert service["metadata"]["labels"]["tier"] == "public"
    assert all(service["spec"][name] == values["service"][name] for name in ("loadBalancerClass", "loadBalancerSourceRanges"))


def test_the_controller_and_its_listeners_are_reachable_only_if_it_is_on() -> None:
    controller = {"podSelector": {"matchLabels": SELECTOR | {"app.kubernetes.io/name": "quorate-controller"}}}
    for is_on in (False, True):
        rules = render(f"controller: {{ enabled: {is_on} }}")["NetworkPolicy", "quorate"]["spec"]["ingress"]
        assert ({"ports": [{"port": 10000, "endPort": 19999}], "from": []} in rules) == is_on
        assert [controller in one["from"] for one in rules if one["ports"] == [{"port": "cluster"}]] == [is_on]


def test_a_restore_changes_no_pod() -> None:
    documents = render("restore: { backup: /a, acceptLossAfter: 12345678, quotas: reset }")
    wish = json.loads(documents["ConfigMap", "quorate-join"]["data"]["restore.json"])
    assert wish == {"backup": "/a", "acceptLossAfter": "12345678", "quotas": "reset", "name": "/a@12345678"}
    assert pod(documents) == pod(render())


def test_placement_and_volumes_reach_every_pod():
    documents, values = render(EVERYTHING + POOL), yaml.safe_load(EVERYTHING)
    nodes = [pod(documents), pod(documents, "Deployment", "quorate-pool")]
    for spec in [*nodes, documents["CronJob", "quorate-renew"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]]:
        assert (spec["nodeSelector"], spec["tolerations"]) == (values["nodeSelector"], values["tolerations"])
    for spec in nodes:
        assert values["extraVolumes"][0] in spec["volumes"]
        assert "gateway_tls_certificates" in environment(spec)
        [keys] = [one for one in spec["volumes"] if one.get("secret", {}).get("secretName") == "keys"]
        for container in spec["containers"][:1] + spec.get("initContainers", [])[:1]:
            [mount] = [one for one in container["volumeMounts"] if one["name"] == keys["name"]]
            key_file = f"{mount['mountPath']}/{keys['secret']['items'][0]['path']}"
            assert {"name": "QUORATE_ENCRYPTION_KEY_FILE", "value": key_file} in container["env"] and "subPath" not in mount
            assert values["extraVolumeMounts"][0] in container["volumeMounts"]
            assert values["extraEnv"][0] in container["env"]
            assert container["envFrom"] == values["envFrom"]
    for key in [("StatefulSet", "quorate"), ("Deployment", "quorate-pool")]:
        assert documents[key]["spec"]["template"]["metadata"]["annotations"] == values["podAnnotations"]
    assert documents["Service", "quorate"]["spec"]["externalTrafficPolicy"] == "Local"


def test_each_voter_needs_a_host_that_accepts_it() -> None:
    hosts, zones = pod(render("{ replicas: 6, voters: 5 }"))["topologySpreadConstraints"]
    assert (hosts["minDomains"], hosts["nodeTaintsPolicy"], zones["nodeTaintsPolicy"]) == (5, "Honor", "Honor")
    # Kubernetes rejects `minDomains` beside ScheduleAnyway.
    # A release that reuses the values of an earlier chart has no `hostPerVoter`, and may run on fewer hosts.
    for values in ("spread: { hosts: ScheduleAnyway }", "spread: { hostPerVoter: null }"):
        assert "minDomains" not in pod(render(values))["topologySpreadConstraints"][0]


def test_spares_follow_the_voters() -> None:
    for values, eligible in (("", 3), ("{ replicas: 6, spares: 2 }", 5)):
        found = {one["name"]: one.get("value") for one in pod(render(values))["initContainers"][0]["env"]}
        assert (found["QUORATE_VOTERS"], found["ELIGIBLE"]) == ("3", str(eligible))
        assert len(found["VOTERS"].split(",")) == eligible
    scaler = render("{ spares: 1, autoscaling: { enabled: true } }")["HorizontalPodAutoscaler", "quorate"]
    assert scaler["spec"]["minReplicas"] == 4


def test_pool_pods_serve_but_do_not_count_as_voters():
    documents = render(POOL)
    standalone = next(yaml.safe_load_all((DEPLOY / "kubernetes/pool.yaml").read_text()))["spec"]["template"]
    assert "https" not in [one["name"] for one in standalone["spec"]["containers"][0]["ports"]]
    pool = documents["Deployment", "quorate-pool"]["spec"]
    assert not selects(pool["selector"], OLD_POD)
    selectors = [one["labelSelector"] for one in pod(documents)["topologySpreadConstraints"]]
    selectors.append(documents["PodDisruptionBudget", "quorate"]["spec"]["selector"])
    for template in (pool["template"], standalone):
        labels = template["metadata"]["labels"]
        assert SELECTOR.items() <= labels.items()
        assert all(selects(one, OLD_POD) and not selects(one, labels) for one in selectors)


def test_ipv6_pods_listen_on_ipv6_and_advertise_with_brackets():
    documents = render(POOL + "ipFamily: IPv6\ntls: { secretName: web }")
    pool = environment(pod(documents, "Deployment", "quorate-pool"))
    assert pool["cluster_advertise"] == "[$(POD_ADDRESS)]:7400"
    for found in (pool, environment(pod(documents))):
        binds = [found[f"{name}_bind"] for name in ("gateway", "gateway_tls", "cluster", "ops")]
        assert binds == ["[::]:8080", "[::]:8443", "[::]:7400", "[::]:9400"]
    # The node must still demand a decision about plain HTTP, which asks for no client certificate.
    assert "gateway_bind" not in environment(pod(render("ipFamily: IPv6\nsettings: { gateway_tls_client_ca: /ca }")))


def test_an_upgrade_keeps_selectors_and_needs_no_new_values():
    """`helm upgrade --reuse-values` renders the new templates with the defaults of the installed chart."""
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    first = "replicas voters image settings storage backups resources readiness spread networkPolicy autoscaling"
    values = {name: values[name] for name in first.split()}
    values |= {"service": {"type": "ClusterIP"}, "tls": {"secretName": ""}, "serviceMonitor": {"enabled": False}}
    with tempfile.TemporaryDirectory() as folder:
        chart = shutil.copytree(CHART, pathlib.Path(folder) / "quorate")
        (chart / "values.yaml").write_text(yaml.safe_dump(values))
        for changes in ("", EVERYTHING + "pool: { enabled: true, autoscaling: { enabled: true } }", POOL):
            documents = render(changes, chart)
            assert documents == render(changes)
            assert documents["StatefulSet", "quorate"]["spec"]["selector"] == {"matchLabels": SELECTOR}
            for service in ("quorate", "quorate-nodes"):
                assert documents["Service", service]["spec"]["selector"] == SELECTOR


def test_the_decisions_listener_is_reachable_only_inside_the_cluster() -> None:
    for off in ("", "settings: { decisions_bind: off }"):
        assert "decisions" not in str(render(off))
    own = [{"podSelector": {"matchLabels": {"a": "b"}}}]
    for written, sources in (("null", [{"namespaceSelector": {}}]), (own, own)):
        documents = render(EVERYTHING + POOL + f"networkPolicy: {{ decisions: {written} }}")
        service = documents["Service", "quorate-decisions"]["spec"]
        assert "type" not in service and service["selector"] == SELECTOR
        assert [(one["port"], one["targetPort"]) for one in service["ports"]] == [(8081, "decisions")]
        for spec in (pod(documents), pod(documents, "Deployment", "quorate-pool")):
            assert {"name": "decisions", "containerPort": 8081} in spec["containers"][0]["ports"]
        rules = documents["NetworkPolicy", "quorate"]["spec"]["ingress"]
        assert {"ports": [{"port": "decisions"}], "from": sources} in rules


def test_values_that_cannot_work_are_rejected():
    for values, message in (
        (POOL + "autoscaling: { enabled: true }", "either pool.enabled or autoscaling.enabled"),
        ("service: { externalTrafficPolicy: Local }", "needs service.type"),
        ("{ encryption: { secretName: keys }, settings: { encryption_key_file: /keys } }", "either encryption.secretName or"),
        ("replicas: 1", "replicas must be at least 3"),
        ("settings: { gateway_body_bytes_maxx: 1 }", "settings.gateway_body_bytes_maxx is not a node setting"),
        ("podLabels: { app.kubernetes.io/name: other }", "app.kubernetes.io/name"),
        ("service: { loadBalancerClass: a.test/b }", "need service.type LoadBalancer"),
        ("serviceAccount: { create: false, annotations: { a: b } }", "needs serviceAccount.create"),
        ("{ controller: { enabled: true }, settings: { console_bind: '0.0.0.0:10443' } }", "needs another port"),
        ("restore: { acceptLossAfter: 5 }", "needs restore.backup"),
        ("spares: 1", "replicas must be at least 4"),
        ("settings: { gateway: { workers: 2 } }", "gateway"),
    ):
        done = helm(values, "template", "quorate", CHART)
        assert done.returncode != 0 and message in done.stderr, (values, done.stderr)


def check():
    for name, test in globals().items():
        if name.startswith("test_"):
            test()


if __name__ == "__main__":
    check()
