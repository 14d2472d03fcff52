//! The cost of hostile requests in the units of the search budget, which are the same on every machine.

use super::core_rule_set::core_rules;
use crate::{FirewallMode, FirewallProfile, FirewallRules, SearchBudget, SearchOutcome, SearchResult, SearchedRequest};

const FORM: &str = "application/x-www-form-urlencoded";

fn inspect(rules: &FirewallRules, media: &str, body: &str, cost_max: u64) -> SearchResult {
    let length = body.len().to_string();
    let headers: [(&[u8], &[u8]); 5] = [
        (b"host", b"api.example.com"),
        (b"user-agent", b"a browser"),
        (b"accept", b"*/*"),
        (b"content-type", media.as_bytes()),
        (b"content-length", length.as_bytes()),
    ];
    let request = SearchedRequest {
        method: b"POST",
        target: b"/orders",
        protocol: b"HTTP/1.1",
        headers: &headers,
        body: body.as_bytes(),
        address: [192, 0, 2, 1].into(),
    };
    // Report mode, so that all rules run.
    rules.inspect(
        &FirewallProfile::new(rules, 1, FirewallMode::Report, &[]),
        &request,
        &SearchBudget { cost_max, is_over: &|| false },
    )
}

#[test]
#[ignore = "tools"]
fn a_hostile_body_costs_less_than_ten_ordinary_ones() {
    const BYTES: usize = 20_000;
    let Some(rules) = core_rules() else { return };
    let order = |one| format!(r#"{{"name":"Customer {one}","city":"Town-{one}"}}"#);
    let ordinary = format!("[{}]", (0..BYTES / 42).map(order).collect::<Vec<_>>().join(","));
    let ordinary = inspect(rules, "application/json", &ordinary, u64::MAX);
    assert_eq!(ordinary.outcome, SearchOutcome::Passed, "{:?}", ordinary.hits);

    let all_at_once = r#"' OR 1=1--\\x3c&#60;script>%u0041/*;cat+$(ls)|../ON x=\\u003c"#;
    let wide: Vec<String> = (0..BYTES / 78).map(|one| format!(r#"{{"a{one}":"{one}{all_at_once}"}}"#)).collect();
    let short: Vec<String> = (0..BYTES / 8).map(|one| format!(r#""'{one:X}""#)).collect();
    let long = |text: &str| format!("a={}", text.repeat(BYTES / text.len()));
    for (what, media, body) in [
        ("wide JSON", "application/json", format!("[{}]", wide.join(","))),
        ("short values", "application/json", format!("[{}]", short.join(","))),
        ("short names", "application/json", format!("{{{}:1}}", short.join(":1,"))),
        ("deep JSON", "application/json", "[".repeat(BYTES)),
        ("deep names", "application/json", "{\"aaaaaaaaaaaaaaaaaaaa\":".repeat(BYTES / 24)),
        ("deep XML", "text/xml", "<a b=\"c\">".repeat(BYTES / 9)),
        ("many arguments", FORM, "a&".repeat(BYTES / 2)),
        ("a long value", FORM, long(&all_at_once.replace('&', "%26"))),
        ("words", FORM, long("select")),
        ("signs", FORM, long("a=")),
        ("quotes", FORM, long("'\"`")),
        ("escapes", FORM, long("%25")),
        ("dots", FORM, long("a.")),
        // Compressed bodies are rejected based on their header, and never decompressed.
        ("no text", "application/octet-stream", long("\u{1}\u{2}")),
        (
            "many parts",
            "multipart/form-data; boundary=B",
            "--B\r\nContent-Disposition: form-data; name=a\r\n\r\n\r\n".repeat(BYTES / 50),
        ),
    ] {
        let verdict = inspect(rules, media, &body, u64::MAX);
        let (cost, most) = (verdict.cost, 10 * ordinary.cost);
        assert!(cost < most, "{what}: {cost} of {most}");
        println!("{what}: {:.1} times as much, {:?}", cost as f64 / ordinary.cost as f64, verdict.outcome);
    }
}

#[test]
#[ignore = "tools"]
fn a_request_over_the_cost_budget_does_not_pass() {
    let Some(rules) = core_rules() else { return };
    let body = "a=".to_owned() + &"b ".repeat(5_000);
    let whole = inspect(rules, FORM, &body, u64::MAX);
    assert_eq!(whole.outcome, SearchOutcome::Passed);
    let short = inspect(rules, FORM, &body, whole.cost / 2);
    assert_eq!(short.outcome, SearchOutcome::OverBudget);
    assert!(short.cost < whole.cost);
}
