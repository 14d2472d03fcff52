//! Runs the tours in `docs/` as a reader would, and checks that the commands print what the pages show.
//!
//! A tour is a section with code blocks. A line that starts with `$ ` is a command, and the lines below it are its
//! expected output, in which `…` matches anything. `$ cat FILE` shows a file that the reader creates first. The ports
//! are those of `quorate dev --base-port 18080`, `$KEY` is the key that it prints, and `$LEADER` is the
//! process id of node 1. The guide to a paid API runs on a cluster whose date the test sets, so that months can pass.

use crate::dated::{DatedCluster, faults};
use regex::Regex;
use std::{fmt::Write, fs, path::Path, process::Command, sync::LazyLock};
use tests::{Cluster, Dev, Upstream, programs};

/// The page and heading of each tour, ordered so that no tour is affected by state from an earlier one.
const TOURS: [(&str, &str); 6] = [
    ("compliance.md", "# Compliance"),
    ("cache.md", "## Example"),
    ("masking.md", "## Example"),
    ("validation.md", "## Example"),
    ("firewall.md", "## Example"),
    ("suspensions.md", "## Example"),
];
/// The guide whose sections are one tour.
const PAID_API: &str = "paid-api.md";
/// Separates the outputs of two commands.
const SEPARATOR: char = '\x1e';
/// Matches output that differs between runs.
static CHANGING: LazyLock<Regex> = LazyLock::new(|| {
    let patterns = [
        r"\d{4}-\d\d-\d\dT[0-9:.]+Z",
        r"\b[0-9a-z]{16,}\b",
        r"(?i)\brevision:? +\d+",
        r"\(\d+ ms\)",
        // Ids of suspensions are revisions.
        r"(?m)^\d+ +(?:ip\b|\d{4}-[0-9T:.-]+Z)",
        r"(?i)\bsuspensions? (?:lift )?\d+",
        r"(?:\d+ )?-> \d+",
        r"\d+ guesses",
        r"\bnode-\d\b",
        r"(?i)\b(?:age|retry-after): \d+",
        r"\bttl=\d+",
        r"\b\d+ s\b",
    ];
    Regex::new(&patterns.join("|")).unwrap()
});

/// The comment with which that guide waits until the nodes have reported their use, and what the test runs for it.
const REPORTS_ARRIVE: &str = "# Wait for the reports.";
const REPORTS_ARRIVE_SCRIPT: &str =
    "for try in $(seq 100); do quoratectl limits report monthly --csv | grep -q 'Z,3,' && break; sleep 0.2; done";
/// The comment with which that guide lets a month end.
const MONTH_ENDS: &str = "# Wait until the 17th.";
/// Moves all clocks, also that of `quoratectl`, to 01:00 on the next 17th, and waits for the month's record. The step
/// skips the 10 s in which nodes report on a window, so a fenced change without effect first recalls what they hold.
const MONTH_ENDS_SCRIPT: &str = r#"
quoratectl() { faketime --exclude-monotonic -f "+$OFFSET" quoratectl "$@"; }
end_month() {
    local day=$(( ($(date +%s) + OFFSET) / 86400 + 1 )) file try
    quoratectl limits override monthly --subject initech --remove
    for try in $(seq 100); do
        quoratectl -o json limits report monthly | jq -e -n 'input | all(.held == 0)' && break
        sleep 0.3
    done
    until [ "$(date -u -d "@$((day * 86400))" +%d)" = 17 ]; do day=$((day + 1)); done
    OFFSET=$((day * 86400 + 3600 - $(date +%s)))
    for file in $FAULTS; do echo "utc_offset_ms = ${OFFSET}000" >"$file.new" && mv "$file.new" "$file"; done
    for try in $(seq 100); do
        quoratectl cluster accept-date --yes
        quoratectl -o json usage records | jq -e -n "[inputs.records[].until] | index(\"$(date -u -d "@$((day * 86400))" +%FT%TZ)\")" && return
        sleep 0.3
    done
}
"#;

/// The cluster that a tour's commands talk to.
struct Stage {
    /// The addresses of the three gateways, of the echo upstream, and of a listener.
    addresses: Vec<String>,
    environment: Vec<(&'static str, String)>,
    /// Runs before the first command.
    prelude: &'static str,
}

impl From<&Dev> for Stage {
    fn from(dev: &Dev) -> Self {
        let ready = dev.ready();
        let environment = vec![
            ("QUORATE_CONTEXT", ready.context.display().to_string()),
            ("KEY", dev.key().to_owned()),
            ("LEADER", dev.node(1).pid.to_string()),
        ];
        let addresses = ready.nodes.iter().map(|node| &node.gateway).chain(&ready.echo).cloned().collect();
        Self { addresses, environment, prelude: "" }
    }
}

/// A command and its documented output.
struct Step {
    command: String,
    prints: String,
}

/// This tour kills a node, so it needs a cluster of its own.
#[test]
#[ignore = "tools"]
fn the_five_minute_tour_works_as_described() {
    type_tours(&Dev::start(), &[("tour.md", "## Keys, limits and a lost leader")]);
}

#[test]
#[ignore = "tools"]
fn the_guide_to_a_paid_api_works_as_described() {
    let Some(_) = programs::installed("faketime").and_then(|_| programs::installed("openssl")) else { return };
    let (dated, echo) = (DatedCluster::start(3), Upstream::echo());
    let nodes = &dated.cluster.nodes;
    let environment = vec![
        ("QUORATE_CONTEXT", dated.ctl().context().display().to_string()),
        ("FAULTS", Vec::from_iter(nodes.iter().map(|node| faults(node).display().to_string())).join(" ")),
        ("OFFSET", (dated.offset_ms / 1000).to_string()),
    ];
    let addresses = nodes.iter().map(|node| node.gateway.clone()).chain([echo.url()]).collect();
    type_tours(Stage { addresses, environment, prelude: MONTH_ENDS_SCRIPT }, &[(PAID_API, "# A paid API")]);
}

#[test]
#[ignore = "tools"]
fn the_guides_to_sign_ups_and_owners_work_as_described() {
    type_tours(&Dev::start(), &[("sign-ups.md", "## Example")]);
    type_tours(&Dev::start(), &[("teams.md", "### Example with two owners")]);
}

#[test]
#[ignore = "tools"]
fn the_guides_to_traffic_access_and_limits_work_as_described() {
    let Some(_) = programs::installed("openssl") else { return };
    let pages = [
        "routes",
        "upstreams",
        "headers",
        "authentication",
        "keys",
        "tokens",
        "limits",
        "in-flight",
        "costs",
        "listeners",
    ];
    let pages = pages.map(|page| format!("{page}.md"));
    let dev = Dev::start();
    let mut stage = Stage::from(&dev);
    stage.addresses.push(tests::free_port::free_port().to_string());
    type_tours(stage, &pages.each_ref().map(|page| (page.as_str(), "## Example")));
}

#[test]
#[ignore = "tools"]
fn the_guide_to_failing_targets_works_as_described() {
    let dev = Dev::start();
    let mut stage = Stage::from(&dev);
    stage.addresses.push(tests::free_port::free_port().to_string());
    type_tours(stage, &[("upstreams.md", "## Targets that respond with errors")]);
}

#[test]
#[ignore = "tools"]
fn the_guide_to_failed_requests_works_as_described() {
    type_tours(&Dev::start(), &[("requests.md", "## Example")]);
}

#[test]
#[ignore = "tools"]
fn the_guide_to_unbilled_failures_works_as_described() {
    type_tours(&Dev::start(), &[("billing.md", "## Unbilled failures")]);
}

#[test]
#[ignore = "tools"]
fn the_guide_to_mcp_works_as_described() {
    type_tours(&Dev::start(), &[("mcp.md", "## Example")]);
}

#[test]
#[ignore = "tools"]
fn the_guide_to_decisions_works_as_described() {
    let address = format!("127.0.0.1:{}", tests::free_port::free_port());
    let settings = [("QUORATE_DECISIONS_BIND", address.as_str()), ("QUORATE_DECISIONS_CLIENTS", "127.0.0.1/32")];
    let cluster = tests::Cluster::start_with(1, &settings);
    let environment = vec![
        ("QUORATE_CONTEXT", cluster.ctl().context().display().to_string()),
        ("GATEWAY", cluster.node(1).gateway.clone()),
        ("DECISIONS", address),
    ];
    type_tours(Stage { addresses: Vec::new(), environment, prelude: "" }, &[("decisions.md", "## Example")]);
}

#[test]
#[ignore = "tools"]
fn the_guide_to_rollbacks_works_as_described() {
    type_tours(&Dev::start(), &[("history.md", "## Example")]);
}

#[test]
#[ignore = "tools"]
fn the_guide_to_teams_works_as_described() {
    type_tours(&Dev::start(), &[("teams.md", "## Example")]);
}

#[test]
#[ignore = "tools"]
fn the_guide_to_changes_through_git_works_as_described() {
    let (production, staging, echo) = (Cluster::first(""), Cluster::first_beside(""), Upstream::echo());
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join("contexts")).unwrap();
    for (name, cluster) in [("staging", &staging), ("production", &production)] {
        let context = home.path().join(format!("contexts/{name}.toml"));
        cluster.ctl().json(["operators", "create", "ann", "--role", "admin", "--out", context.to_str().unwrap()]);
    }
    let gateway = &production.nodes[0].gateway;
    // The tour has one gateway, which stands for the page's first port.
    let addresses = vec![gateway.clone(), "18084".to_owned(), "18088".to_owned(), echo.url()];
    let environment = vec![("QUORATE_HOME", home.path().display().to_string()), ("QUORATE_CONTEXT", String::new())];
    type_tours(Stage { addresses, environment, prelude: "" }, &[("gitops.md", "## From pull request to production")]);
}

/// Runs the tours of the features. Requires a fresh three-node cluster with the Core Rule Set.
pub fn type_all(dev: &Dev) {
    type_tours(dev, &TOURS);
}

fn type_tours(stage: impl Into<Stage>, tours: &[(&str, &str)]) {
    let stage = stage.into();
    for program in ["curl", "jq"] {
        if programs::installed(program).is_none() {
            return;
        }
    }
    let mut wrong = String::new();
    for (page, heading) in tours {
        let steps = steps(page, heading);
        assert!(!steps.is_empty(), "docs/{page} has no commands below `{heading}`");
        let printed = type_steps(&stage, &steps);
        if steps.iter().zip(&printed).any(|(step, printed)| !is_like(&step.prints, printed)) {
            write!(wrong, "\ndocs/{page}, {heading}: the commands print\n\n").unwrap();
            for (step, printed) in steps.iter().zip(&printed) {
                let mark = if is_like(&step.prints, printed) { "" } else { "   <-- other than on the page" };
                let text = format!("$ {}{mark}\n{printed}", step.command);
                text.lines().for_each(|line| writeln!(wrong, "    {line}").unwrap());
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

fn steps(page: &str, heading: &str) -> Vec<Step> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page);
    let text = fs::read_to_string(file).unwrap();
    let is_within = |line: &&str| page == PAID_API || !line.starts_with('#');
    let lines = text.lines().skip_while(|line| *line != heading).skip(1).take_while(is_within);
    let mut steps: Vec<Step> = Vec::new();
    let mut is_session = false;
    for line in lines {
        let Some(line) = line.strip_prefix("    ") else {
            // An empty line does not end a block.
            is_session &= line.is_empty();
            if let Some(step) = steps.last_mut().filter(|_| is_session) {
                step.prints.push('\n');
            }
            continue;
        };
        if let Some(command) = line.strip_prefix("$ ") {
            is_session = true;
            steps.push(Step { command: command.to_owned(), prints: String::new() });
        } else if let Some(step) = steps.last_mut().filter(|_| is_session) {
            match step.command.ends_with('\\') {
                true => write!(step.command, "\n{line}").unwrap(),
                false => writeln!(step.prints, "{line}").unwrap(),
            }
        }
    }
    steps
}

/// Runs the steps in one shell and returns the output of each.
fn type_steps(stage: &Stage, steps: &[Step]) -> Vec<String> {
    let real = stage.addresses.iter().map(|address| address.rsplit(':').next().unwrap());
    let ports: Vec<(&str, &str)> = ["18080", "18084", "18088", "18092", "10080"].into_iter().zip(real).collect();
    let mut script = format!("exec 2>&1\n{}", stage.prelude);
    for Step { command, prints } in steps {
        match command.strip_prefix("cat ") {
            Some(file) => write!(script, "cat > {file} <<'END'\n{}\nEND\ncat {file}", prints.trim_end()).unwrap(),
            None if command == MONTH_ENDS => script.push_str("end_month >/dev/null 2>&1"),
            None if command == REPORTS_ARRIVE => script.push_str(REPORTS_ARRIVE_SCRIPT),
            None => script.push_str(command),
        }
        // Preserve the exit status, because the next command may read `$?`.
        write!(script, "\nstatus=$?; printf '{SEPARATOR}'; (exit $status)\n").unwrap();
    }
    for (shown, real) in &ports {
        script = script.replace(shown, real);
    }
    let folder = tempfile::tempdir().unwrap();
    let programs = programs::quoratectl().parent().unwrap().display();
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap_or_default());
    let mut shell = Command::new("bash");
    shell.env("PATH", path).envs(stage.environment.iter().cloned());
    let output = shell.arg("-c").arg(&script).current_dir(&folder).output().unwrap();
    let mut printed = String::from_utf8_lossy(&output.stdout).into_owned();
    for (shown, real) in &ports {
        for before in [":", "port: "] {
            printed = printed.replace(&format!("{before}{real}"), &format!("{before}{shown}"));
        }
    }
    let mut printed: Vec<String> = printed.split(SEPARATOR).map(str::to_owned).collect();
    assert!(printed.len() > steps.len(), "the shell has ended early: {printed:?}\n{script}");
    printed.truncate(steps.len());
    printed
}

/// Whether the output matches the page, ignoring column widths and values that differ between runs.
fn is_like(page: &str, printed: &str) -> bool {
    let plain = |text: &str| {
        let text = CHANGING.replace_all(text, "#").into_owned();
        let lines = text.trim().lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
        // Whether a write shows its progress depends on how long it waits.
        lines.filter(|line| !line.contains(" is committed; waiting for ")).collect::<Vec<_>>().join("\n")
    };
    let pattern = regex::escape(&plain(page)).replace('…', "(?s:.*)");
    Regex::new(&format!("^(?:{pattern})$")).unwrap().is_match(&plain(printed))
}
