//! The Terraform provider over the whole lifecycle of a cluster's resources, driven by the real OpenTofu binary.

use rustix::process::{Pid, Signal, kill_process_group};
use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{
    Cluster, Upstream,
    client::get,
    ctl::Ctl,
    eventually,
    free_port::free_port,
    json::{Value, find, list, text},
    process::Process,
    programs,
};

/// Every kind of resource: some as individual Terraform resources, some in resource files.
const CONFIGURATION: &str = r#"
terraform {
  required_providers {
    quorate = { source = "quorate/quorate" }
  }
}

variable "upstream" { type = string }
variable "password" { type = string }
variable "request" { type = string }
variable "port" { type = number }
variable "rate" { default = "100/s" }
variable "pause" { default = "10min" }
variable "places" {
  type    = number
  default = 4
}
variable "internal" {
  type    = list(string)
  default = ["stock", "billing"]
}

resource "quorate_secret" "upstream" {
  name  = "orders"
  value = var.password
}
resource "quorate_upstream" "orders" {
  name = "orders"
  spec = {
    targets     = [var.upstream]
    credentials = { header = { name = "X-Upstream-Key", value = "secret:${quorate_secret.upstream.name}" } }
  }
}
resource "quorate_limit" "burst" {
  name = "burst"
  spec = { rate = var.rate, per = "consumer" }
}
resource "quorate_limit" "parallel" {
  name = "parallel"
  spec = { in_flight = var.places, per = "consumer", plans = { pro = { in_flight = 32 } } }
}
resource "quorate_schema" "order" {
  name = "order"
  spec = { type = "object", required = ["id"], properties = { id = { type = "integer" } } }
}
resource "quorate_api" "orders" {
  name = "orders"
  spec = { openapi = "3.1.0", info = { title = "Orders", version = "1" }, paths = {} }
}
resource "quorate_issuer" "corp" {
  name = "corp"
  spec = { issuer = "https://id.example.com", jwks_url = "https://id.example.com/jwks.json", audiences = ["orders"] }
}
resource "quorate_suspension" "guessers" {
  name = "guessers"
  spec = { after = "1000/min", of = ["unauthenticated"], statuses = [401], per = "ip", for = var.pause, mode = "shadow" }
}
resource "quorate_certificate" "shop" {
  name = "shop"
  spec = { acme = { domains = ["shop.test"], terms_agreed = true, directory = "https://127.0.0.1:1/none" } }
}
resource "quorate_listener" "side" {
  name = "side"
  spec = { port = var.port }
}
resource "quorate_defaults" "all" {
  spec = { body_bytes_max = "1MiB" }
}
resource "quorate_route" "orders" {
  name = "orders"
  spec = {
    paths    = ["/orders/{*rest}"]
    upstream = quorate_upstream.orders.name
    limits   = [quorate_limit.burst.name, quorate_limit.parallel.name]
  }
}
resource "quorate_consumer" "acme" {
  name = "acme"
  spec = { roles = ["reader"], plan = "gold" }
}
resource "quorate_policy" "readers" {
  name = "readers"
  spec = "permit(principal in Role::\"reader\", action == Action::\"GET\", resource == Route::\"${quorate_route.orders.name}\");"
}
resource "quorate_key" "acme" {
  consumer = quorate_consumer.acme.name
  name     = "terraform"
  scopes   = ["orders"]
  lasts    = "90d"
}
resource "quorate_team" "shop" {
  name = "shop"
  spec = { hosts = ["shop.invalid"] }
}
resource "quorate_operator" "ann" {
  name                    = "ann"
  role                    = "viewer"
  team                    = quorate_team.shop.name
  certificate_request_pem = var.request
}
resource "quorate_settings" "cluster" {
  learner_expiry = "36h"
  voter_timeout  = "0s"
  leader_zones   = []
}
resource "quorate_resources" "internal" {
  files = [yamlencode({
    upstreams = { for name in var.internal : name => { targets = [var.upstream] } }
    routes = { for name in var.internal : name => {
      paths = ["/${name}"], upstream = name, authenticate = ["none"], policies = "off"
    } }
  })]
}

output "key" {
  value     = quorate_key.acme.key
  sensitive = true
}
"#;

/// A Terraform working directory, with the binary, context and variables used to run it.
struct Terraform {
    program: PathBuf,
    folder: tempfile::TempDir,
    context: PathBuf,
    node: String,
    variables: Vec<(&'static str, String)>,
}

impl Terraform {
    fn new(program: PathBuf, cluster: &Cluster, variables: &[(&'static str, String)]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        // The same plugin layout that the Debian package installs under /usr/share.
        for registry in ["registry.terraform.io", "registry.opentofu.org"] {
            let provider = folder.path().join(format!("plugins/{registry}/quorate/quorate/0.1.0/linux_amd64"));
            fs::create_dir_all(&provider).unwrap();
            symlink(programs::quoratectl(), provider.join("terraform-provider-quorate_v0.1.0")).unwrap();
        }
        fs::write(folder.path().join("main.tf"), CONFIGURATION).unwrap();
        let (context, node) = (cluster.ctl().context().to_owned(), cluster.node(1).cluster.clone());
        let this = Self { program, folder, context, node, variables: variables.to_vec() };
        this.run(&["init", "-no-color", "-plugin-dir=plugins"]);
        this
    }

    fn set(&mut self, name: &'static str, value: &str) {
        self.variables.retain(|(known, _)| *known != name);
        self.variables.push((name, value.to_owned()));
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.current_dir(self.folder.path()).args(arguments);
        command.env("QUORATE_CONTEXT", &self.context).env("CHECKPOINT_DISABLE", "1").env("TF_IN_AUTOMATION", "1");
        command.env("TF_CLI_CONFIG_FILE", "/dev/null");
        command.envs(self.variables.iter().map(|(name, value)| (format!("TF_VAR_{name}"), value)));
        command
    }

    fn try_run(&self, arguments: &[&str]) -> (bool, String) {
        let ran = self.command(arguments).output().unwrap();
        let [stdout, stderr] = [&ran.stdout, &ran.stderr].map(|text| String::from_utf8_lossy(text).into_owned());
        (ran.status.success(), stdout + &stderr)
    }

    fn run(&self, arguments: &[&str]) -> String {
        let (is_done, told) = self.try_run(arguments);
        assert!(is_done, "{arguments:?} at {}: {told}", self.node);
        told
    }

    fn apply(&self) -> String {
        self.run(&["apply", "-no-color", "-auto-approve"])
    }

    /// Runs `plan`. Returns the address, actions and change details of each resource that would change.
    fn plan(&self) -> Vec<(String, String, Value)> {
        self.run(&["plan", "-no-color", "-out=plan"]);
        let shown: Value = serde_json::from_str(&self.run(&["show", "-json", "plan"])).unwrap();
        let changes = shown["resource_changes"].as_array().cloned().unwrap_or_default();
        let changes = changes.iter().map(|change| {
            let actions: Vec<&str> = list(&change["change"], "actions").iter().filter_map(Value::as_str).collect();
            (text(change, "address").to_owned(), actions.join(" "), change["change"].clone())
        });
        changes.filter(|(_, actions, _)| actions != "no-op").collect()
    }

    fn changes(&self) -> Vec<(String, String)> {
        self.plan().into_iter().map(|(address, actions, _)| (address, actions)).collect()
    }
}

/// The number of changes to resources. The cluster's own tasks raise the revision too.
fn applies(ctl: &Ctl) -> usize {
    list(&ctl.json(["audit"]), "").iter().filter(|entry| entry["action"] == "resources.apply").count()
}

/// A certificate signing request. Its private key is discarded.
fn certificate_request() -> String {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut parameters = rcgen::CertificateParams::default();
    parameters.distinguished_name.push(rcgen::DnType::CommonName, "ann");
    parameters.serialize_request(&key).unwrap().pem().unwrap()
}

fn changed(changes: &[(&str, &str)]) -> Vec<(String, String)> {
    changes.iter().map(|(address, actions)| ((*address).to_owned(), (*actions).to_owned())).collect()
}

#[test]
#[ignore = "tools"]
fn terraform_creates_updates_and_destroys_cluster_resources() {
    let Some(program) = programs::installed("tofu") else { return };
    let (cluster, upstream) = (Cluster::start(1), Upstream::echo());
    let ctl = cluster.ctl();
    let before = ctl.run(["export"]).stdout.split_once('\n').map(|(_, text)| text.to_owned());
    let variables = [
        ("upstream", upstream.url()),
        ("password", "s3cr3t-1".to_owned()),
        ("request", certificate_request()),
        ("port", free_port().to_string()),
    ];
    let mut terraform = Terraform::new(program, &cluster, &variables);

    // One apply creates everything. The resources work, and the next plan is empty.
    let told = terraform.apply();
    assert!(!told.contains("s3cr3t") && !told.contains("qk_"), "{told}");
    let key = terraform.run(&["output", "-raw", "key"]);
    let client = cluster.node(1).client();
    let echo = client.send(get("/orders/1").key(&key)).ok().text();
    assert!(echo.contains("s3cr3t-1"), "{echo}");
    client.send(get("/stock")).ok();
    assert_eq!(ctl.json(["listeners", "status"])[0]["open"], true);
    assert_eq!(terraform.changes(), []);

    // The provider owns its resources, and a state from before owners has an empty plan.
    assert_eq!(ctl.json(["routes", "get", "orders"])["owner"], "terraform");
    assert!(list(&ctl.run_file("diff", "{}", &["--prune"]).done(), "changes").is_empty());
    let export = ctl.run(["export"]).stdout;
    ctl.run_file("apply", export.split_once("\nowners:").unwrap().0, &["--take-over"]).done();
    assert!(ctl.json(["routes", "get", "orders"])["owner"].is_null());
    assert_eq!(terraform.changes(), []);

    // Drift is detected and corrected.
    ctl.apply("limits: { burst: { rate: 5/s, per: consumer } }");
    ctl.json(["routes", "delete", "billing"]);
    ctl.run_with_input(["secrets", "set", "orders"], "another\n");
    let keys = ctl.json(["keys", "list"]);
    ctl.json(["keys", "revoke", text(&list(&keys, "")[0], "id")]);
    ctl.json(["operators", "update", "ann", "--role", "operator", "--no-team"]);
    let drift = [
        ("quorate_key.acme", "create"),
        ("quorate_limit.burst", "update"),
        ("quorate_operator.ann", "update"),
        ("quorate_resources.internal", "update"),
        ("quorate_secret.upstream", "update"),
    ];
    assert_eq!(terraform.changes(), changed(&drift));
    terraform.apply();
    assert_eq!(terraform.changes(), []);
    assert_eq!(find(list(&ctl.json(["operators", "list"]), ""), "name", "ann").unwrap()["team"], "shop");
    client.send(get("/billing")).ok();
    client.send(get("/orders/1").key(&key)).problem(401, "unauthenticated");
    let key = terraform.run(&["output", "-raw", "key"]);

    // An equivalent value is not a change, as in `quoratectl diff`. An invalid value fails the plan, and the error
    // names the field.
    terraform.set("pause", "600s");
    let file = "suspensions: { guessers: { after: 1000/min, of: [unauthenticated], statuses: [401], per: ip, for: 600s, mode: shadow } }";
    assert!(list(&ctl.run_file("diff", file, &[]).done(), "changes").is_empty());
    assert_eq!(terraform.changes(), []);
    terraform.set("rate", "many");
    let (is_done, told) = terraform.try_run(&["plan", "-no-color"]);
    assert!(!is_done && told.contains("limits.burst.rate"), "{told}");
    terraform.set("rate", "100/s");

    // A limit on requests in flight changes in place.
    terraform.set("places", "2");
    assert_eq!(terraform.changes(), changed(&[("quorate_limit.parallel", "update")]));
    terraform.apply();
    let answer = client.send(get("/orders/1").key(&key)).ok();
    let policy = answer.header("ratelimit-policy").unwrap();
    assert!(policy.ends_with(r#""parallel";q=2;qu="concurrent-requests""#), "{answer}");

    // A change to resource files is one revision, which includes both deletions and additions.
    terraform.set("internal", r#"["stock", "returns"]"#);
    let plan = terraform.plan();
    let [(address, _, change)] = plan.as_slice() else { panic!("{plan:?}") };
    assert_eq!(address, "quorate_resources.internal");
    let names = |when: &str| change[when]["resources"].as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    assert_eq!(names("after"), ["route.returns", "route.stock", "upstream.returns", "upstream.stock"]);
    let applies_before = applies(&ctl);
    terraform.apply();
    assert_eq!(applies(&ctl), applies_before + 1);
    client.send(get("/returns")).ok();
    client.send(get("/billing")).problem(404, "no-route");

    // Import existing resources. Attributes that the cluster does not return are updated in place from the
    // configuration.
    let id = text(find(list(&ctl.json(["keys", "list"]), ""), "state", "active").unwrap(), "id").to_owned();
    let imports = [
        ("quorate_route.orders", "orders"),
        ("quorate_policy.readers", "readers"),
        ("quorate_defaults.all", "defaults"),
        ("quorate_key.acme", id.as_str()),
        ("quorate_operator.ann", "ann"),
        ("quorate_settings.cluster", "cluster"),
    ];
    terraform.run(&[["state", "rm"].as_slice(), &imports.map(|(address, _)| address)].concat());
    let blocks = imports.map(|(address, id)| format!("import {{\n  to = {address}\n  id = \"{id}\"\n}}\n"));
    fs::write(terraform.folder.path().join("imports.tf"), blocks.concat()).unwrap();
    let left = [("quorate_key.acme", "update"), ("quorate_operator.ann", "update")];
    assert_eq!(terraform.changes(), changed(&left));
    terraform.apply();
    assert_eq!(terraform.changes(), []);
    client.send(get("/orders/1").key(&key)).ok();

    // `destroy` removes everything, except that operators stay listed as revoked.
    terraform.run(&["destroy", "-no-color", "-auto-approve"]);
    let after = ctl.run(["export"]).stdout.split_once('\n').map(|(_, text)| text.to_owned());
    assert_eq!(after, before);
    assert!(list(&ctl.json(["secrets", "list"]), "").is_empty());
    let operators = ctl.json(["operators", "list"]);
    assert_eq!(find(list(&operators, ""), "name", "ann").unwrap()["state"], "revoked");
    client.send(get("/orders/1").key(&key)).problem(404, "no-route");
}

/// The provider supports every kind that a resource file can hold. The list of kinds comes from the parser's error
/// message for an unknown kind.
#[test]
fn the_terraform_provider_supports_every_resource_kind() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/resources/src/lib.rs");
    let source = fs::read_to_string(source).unwrap();
    let (_, listed) = source.split_once("expected one of ").expect("the list of kinds");
    let listed = listed.split('"').next().unwrap();
    for kind in listed.split(", ") {
        let resource = format!("resource \"quorate_{kind}\"");
        assert!(CONFIGURATION.contains(&resource), "{kind} has no resource in Terraform, or is not tested here");
    }
}

#[test]
#[ignore = "tools"]
fn a_key_is_edited_in_place_and_keeps_an_operators_pause() {
    let Some(program) = programs::installed("tofu") else { return };
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply("consumers: { acme: {} }");
    let terraform = Terraform::new(program, &cluster, &[]);
    let provider = CONFIGURATION.split_once("variable").unwrap().0;
    let applied = |attributes: &str| {
        let key = format!("resource \"quorate_key\" \"ci\" {{\n consumer = \"acme\"\n {attributes}\n}}\n");
        fs::write(terraform.folder.path().join("main.tf"), format!("{provider}{key}")).unwrap();
        terraform.apply();
        assert_eq!(terraform.changes(), []);
        let keys = ctl.json(["keys", "list"]);
        let [key] = list(&keys, "") else { panic!("the key was replaced: {keys}") };
        format!("{} {} {}", text(key, "state"), text(key, "name"), key["scopes"])
    };
    assert_eq!(applied("paused = true\n name = \"one\""), "paused one []");
    assert_eq!(applied("paused = false\n name = \"two\"\n scopes = [\"read\"]"), r#"active two ["read"]"#);
    ctl.json(["keys", "pause", text(&ctl.json(["keys", "list"])[0], "id")]);
    assert_eq!(applied("name = \"three\""), "paused three []");
    assert_eq!(applied("name = \"three\"\n paused = false"), "active three []");
}

#[test]
#[ignore = "tools"]
fn an_interrupted_apply_records_every_key_that_it_created() {
    const KEYS: usize = 300;
    let Some(program) = programs::installed("tofu") else { return };
    let cluster = Cluster::start(1);
    cluster.ctl().apply("consumers: { acme: {} }");
    let terraform = Terraform::new(program, &cluster, &[]);
    let provider = CONFIGURATION.split_once("variable").unwrap().0;
    let keys = format!("resource \"quorate_key\" \"many\" {{\n count = {KEYS}\n consumer = \"acme\"\n}}\n");
    fs::write(terraform.folder.path().join("main.tf"), format!("{provider}{keys}")).unwrap();
    for (signal, log) in [(Signal::INT, "interrupted"), (Signal::TERM, "terminated")] {
        let command = terraform.command(&["apply", "-no-color", "-auto-approve", "-refresh=false"]);
        let mut apply = Process::start_and_keep(command, &terraform.folder.path().join(log));
        eventually("a key is created", || apply.stdout().find("Creation complete").ok_or_else(|| apply.tail()));
        // A terminal signals the whole process group, which includes the provider.
        kill_process_group(Pid::from_raw(apply.pid().try_into().unwrap()).unwrap(), signal).unwrap();
        apply.exit_code();
        let created = list(&cluster.ctl().json(["keys", "list"]), "").len();
        assert!(created < KEYS, "the apply ended before the signal");
        assert_eq!(terraform.run(&["state", "list"]).lines().count(), created, "{}", apply.tail());
        assert!(!apply.stderr().contains("Plugin did not respond"), "{}", apply.tail());
    }
}

/// Every setting for plans, some in another spelling than the cluster's, and an override of each kind.
const PLANS: &str = r#"
variable "quota" { default = "50/month" }

resource "quorate_consumer" "acme" {
  name = "acme"
  spec = { tier = "pro", billing_day = "17" }
}
resource "quorate_limit" "monthly" {
  name = "monthly"
  spec = {
    quota        = "3/month"
    per          = "consumer"
    plans        = { pro = { quota = "6/month" }, enterprise = "unlimited" }
    plan_by      = "tier"
    window_start = "billing_day"
    notify_at    = ["100%", "80%"]
    keep_windows = 24
  }
}
resource "quorate_limit" "burst" {
  name = "burst"
  spec = { rate = "10/s", per = "consumer", scope = "node", plan_by = "plan", plans = { pro = { rate = "20/s", burst = 20 } } }
}
resource "quorate_route" "usage" {
  name = "usage"
  spec = { paths = ["/usage"], usage = [quorate_limit.monthly.name], policies = "off" }
}
resource "quorate_limit_override" "monthly" {
  limit   = quorate_limit.monthly.name
  subject = quorate_consumer.acme.name
  quota   = var.quota
}
resource "quorate_limit_override" "burst" {
  limit   = quorate_limit.burst.name
  subject = quorate_consumer.acme.name
  rate    = "100/s"
  burst   = 200
}
"#;

#[test]
#[ignore = "tools"]
fn terraform_manages_plans_and_overrides() {
    let Some(program) = programs::installed("tofu") else { return };
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let mut terraform = Terraform::new(program, &cluster, &[]);
    let main = terraform.folder.path().join("main.tf");
    let configuration = format!("{}{PLANS}", CONFIGURATION.split_once("variable").unwrap().0);
    fs::write(&main, &configuration).unwrap();
    let of =
        |limit: &str, more: &[&str]| ctl.json([&["limits", "override", limit, "--subject", "acme"], more].concat());
    let rule = |limit: &str| of(limit, &["--show"])["rule"].clone();

    terraform.apply();
    assert_eq!([rule("monthly"), rule("burst")], ["50/month", "100/s, burst 200"]);
    // A grant is no drift.
    ctl.json(["limits", "grant", "monthly", "--subject", "acme", "--amount", "5"]);
    assert_eq!(terraform.changes(), []);

    // A removal is drift, and so is an end.
    of("burst", &["--remove"]);
    of("monthly", &["--quota", "50/month", "--for", "7d"]);
    let drift = [("quorate_limit_override.burst", "create"), ("quorate_limit_override.monthly", "update")];
    assert_eq!(terraform.changes(), changed(&drift));
    terraform.set("quota", "unlimited");
    terraform.apply();
    assert_eq!([rule("monthly"), rule("burst")], ["unlimited", "100/s, burst 200"]);
    assert!(of("monthly", &["--show"])["until"].is_null());

    // An import leaves nothing to change.
    let imports = [
        ("quorate_limit.monthly", "monthly"),
        ("quorate_route.usage", "usage"),
        ("quorate_limit_override.monthly", "monthly/acme"),
        ("quorate_limit_override.burst", "burst/acme"),
    ];
    terraform.run(&[["state", "rm"].as_slice(), &imports.map(|(address, _)| address)].concat());
    for (address, id) in imports {
        terraform.run(&["import", "-no-color", address, id]);
    }
    assert_eq!(terraform.changes(), []);

    terraform.set("quota", "5/day");
    let (is_done, told) = terraform.try_run(&["apply", "-no-color", "-auto-approve"]);
    assert!(!is_done && told.contains("must be a quota with the same window"), "{told}");

    // Without its resource, the subject has its plan's amount and its grant.
    fs::write(&main, configuration.split_once("resource \"quorate_limit_override\"").unwrap().0).unwrap();
    terraform.apply();
    assert!(rule("burst").is_null());
    assert_eq!(ctl.json(["limits", "usage", "monthly", "--subject", "acme"])["rule"], "11/month");

    // A plan fails for credit and for enforced rules, before anything is destroyed.
    terraform.set("quota", "unlimited");
    ctl.json(["limits", "grant", "monthly", "--subject", "acme", "--amount", "7", "--credit", "--id", "paid"]);
    let rule_text = r#"@id("closed") forbid(principal, action, resource == Route::"other");"#;
    assert_eq!(ctl.run_with_input("cluster settings set --enforce-rules -".split(' '), rule_text).code, 0);
    for (from, to, option, error) in [
        ("", "", "-destroy", "7 of credit left"),
        ("keep_windows = 24", "unit = \"cents\"", "-refresh=true", "7 of credit left"),
        ("name = \"acme\"", "name = \"renamed\"", "-refresh=true", "7 of credit left"),
        ("usage\"", "other\"", "-refresh=true", "rule closed"),
    ] {
        fs::write(&main, configuration.replace(from, to)).unwrap();
        let (is_done, told) = terraform.try_run(&["plan", "-no-color", option]);
        assert!(!is_done && told.contains(error), "{to}: {told}");
    }
}

#[test]
#[ignore = "tools"]
fn terraform_creates_over_nothing_and_deletes_no_key_of_others() {
    let Some(program) = programs::installed("tofu") else { return };
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply("consumers: { acme: { plan: pro } }\nlimits: { monthly: { quota: 5/month, per: consumer } }");
    ctl.json("limits override monthly --subject acme --quota 9/month".split(' '));
    assert_eq!(ctl.run_with_input(["secrets", "set", "erp"], "a value").code, 0);
    let terraform = Terraform::new(program, &cluster, &[]);
    let apply = |kind: &str, body: &str| {
        let resource =
            if kind.is_empty() { String::new() } else { format!("resource \"quorate_{kind}\" \"one\" {{\n{body}\n}}") };
        let head = CONFIGURATION.split_once("variable").unwrap().0;
        fs::write(terraform.folder.path().join("main.tf"), format!("{head}{resource}")).unwrap();
        terraform.try_run(&["apply", "-no-color", "-auto-approve"])
    };
    let consumer = |name: &str| {
        [
            ("consumer", format!("name = \"{name}\"\nspec = {{}}")),
            ("resources", format!("files = [\"consumers: {{ {name}: {{}} }}\"]")),
        ]
    };
    let others = [
        ("secret", "name = \"erp\"\nvalue = \"other\"".to_owned()),
        ("limit_override", "limit = \"monthly\"\nsubject = \"acme\"\nquota = \"1/month\"".to_owned()),
    ];
    let revision = cluster.status()["revision"].clone();
    for (kind, body) in consumer("acme").into_iter().chain(others) {
        let (is_done, told) = apply(kind, &body);
        assert!(!is_done && told.contains("already exists") && told.contains("import"), "{kind}: {told}");
    }
    assert_eq!(cluster.status()["revision"], revision);

    for (kind, body) in consumer("fresh") {
        assert!(apply(kind, &body).0, "{kind}");
        let key = ctl.json(["keys", "create", "--consumer", "fresh"]);
        let (is_done, told) = apply("", "");
        assert!(!is_done && told.contains("valid keys"), "{kind}: {told}");
        ctl.json(["keys", "revoke", text(&key, "id")]);
        assert!(apply("", "").0, "{kind}");
    }
}

#[test]
#[ignore = "tools"]
fn terraform_revokes_no_key_for_a_deletion_that_will_fail() {
    let Some(program) = programs::installed("tofu") else { return };
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let terraform = Terraform::new(program, &cluster, &[]);
    let head = CONFIGURATION.split_once("variable").unwrap().0;
    let configure = |resources: &str| fs::write(terraform.folder.path().join("main.tf"), [head, resources].concat());
    // More consumers than Terraform plans at once.
    let customers = r#"
resource "quorate_consumer" "all" {
  count = 12
  name  = "c${count.index}"
  spec  = {}
}
resource "quorate_key" "all" {
  count    = 24
  consumer = quorate_consumer.all[count.index % 12].name
}
"#;
    let valid = || list(&ctl.json(["keys", "list", "--state", "active"]), "").len();
    for (left, verb) in [(customers, "destroy"), ("", "apply")] {
        configure(customers).unwrap();
        terraform.apply();
        let foreign = ctl.json(["keys", "create", "--consumer", "c7"]);
        configure(left).unwrap();
        let (is_done, told) = terraform.try_run(&[verb, "-no-color", "-auto-approve"]);
        assert!(!is_done, "{verb}: {told}");
        assert!(told.contains(text(&foreign, "id")), "{verb}: {told}");
        assert_eq!(valid(), 25, "{verb}");

        ctl.json(["keys", "revoke", text(&foreign, "id")]);
        terraform.run(&[verb, "-no-color", "-auto-approve"]);
        assert_eq!(valid(), 0, "{verb}");
    }

    // One call at a time, a consumer can be planned before its keys.
    configure(customers).unwrap();
    terraform.apply();
    configure("").unwrap();
    terraform.run(&["apply", "-no-color", "-auto-approve", "-parallelism=1"]);
    assert_eq!(valid(), 0);
}
