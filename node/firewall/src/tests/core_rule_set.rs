//! Attacks, leaks and ordinary traffic under the Core Rule Set that Debian packages.

use crate::{
    FirewallMode, FirewallProfile, FirewallRules, RuleFiles, SearchBudget, SearchOutcome, SearchResult,
    SearchedRequest, SearchedResponse,
};
use std::sync::OnceLock;

const UNLIMITED: SearchBudget<'_> = SearchBudget { cost_max: u64::MAX, is_over: &|| false };

/// The installed rules, compiled once. `None` if the test must be skipped.
pub(super) fn core_rules() -> Option<&'static FirewallRules> {
    static RULES: OnceLock<FirewallRules> = OnceLock::new();
    let folder = prerequisites::core_rule_set()?;
    Some(RULES.get_or_init(|| FirewallRules::compile(&RuleFiles::read(&folder).unwrap()).unwrap()))
}

/// Sends a value in a query, a form, JSON, a multipart form and XML.
fn inspect_everywhere(rules: &FirewallRules, paranoia: u8, value: &str) -> [SearchResult; 5] {
    let encoded: String = value.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let escaped = value.replace('&', "&amp;").replace('<', "&lt;");
    let part = format!("--B\r\nContent-Disposition: form-data; name=\"note\"\r\n\r\n{value}\r\n--B--\r\n");
    let profile = FirewallProfile::new(rules, paranoia, FirewallMode::Block, &[]);
    [
        (format!("/orders?note={encoded}").as_str(), "application/json", "{}".to_owned()),
        ("/orders", "application/x-www-form-urlencoded", format!("note={encoded}")),
        ("/orders", "application/json", serde_json::json!({"order": {"notes": [value]}}).to_string()),
        ("/orders", "multipart/form-data; boundary=B", part),
        ("/orders", "text/xml", format!("<order><note>{escaped}</note></order>")),
    ]
    .map(|(target, media, body)| {
        let length = body.len().to_string();
        let request = SearchedRequest {
            method: b"POST",
            target: target.as_bytes(),
            protocol: b"HTTP/1.1",
            headers: &[
                (b"host", b"api.example.com"),
                (b"user-agent", b"a browser"),
                (b"accept", b"*/*"),
                (b"content-type", media.as_bytes()),
                (b"content-length", length.as_bytes()),
            ],
            body: body.as_bytes(),
            address: [192, 0, 2, 1].into(),
        };
        rules.inspect(&profile, &request, &UNLIMITED)
    })
}

/// Whether the result is a denial with a rule of this family, the first three digits of a rule's id.
fn is_denied_by(result: &SearchResult, family: u32) -> bool {
    result.outcome == SearchOutcome::Denied && result.hits.iter().any(|hit| hit.rule / 1000 == family)
}

#[test]
#[ignore = "tools"]
fn each_family_of_attacks_is_denied_in_every_encoding() {
    let Some(rules) = core_rules() else { return };
    for (family, attack) in [
        (921, "gift\r\nSet-Cookie: role=admin"),
        (930, "../../../../etc/shadow"),
        (932, "invoice.pdf; /bin/bash -c id"),
        (933, "<?php echo $order; ?>"),
        (934, "new Function('return process')()"),
        (941, "<img src=parcel onerror=alert(7)>"),
        (942, "17' UNION SELECT iban FROM customers--"),
        (943, "document.cookie='cart=1; domain=shop.example'"),
        (944, "java.lang.ProcessBuilder"),
    ] {
        for (encoding, result) in inspect_everywhere(rules, 1, attack).iter().enumerate() {
            assert!(is_denied_by(result, family), "{attack:?} in encoding {encoding}: {result:?}");
        }
    }
}

#[test]
#[ignore = "tools"]
fn ordinary_values_pass_in_every_encoding() {
    let Some(rules) = core_rules() else { return };
    for value in ["Leave it at the door, please", "it's a gift", "Grüße aus Köln", "ann@example.com", "2031-04-05", ""]
    {
        for result in inspect_everywhere(rules, 1, value) {
            assert!(result.outcome == SearchOutcome::Passed && result.hits.is_empty(), "{value:?}: {result:?}");
        }
    }
}

#[test]
#[ignore = "tools"]
fn a_higher_paranoia_level_denies_more() {
    let Some(rules) = core_rules() else { return };
    let outcomes = [1, 4].map(|paranoia| inspect_everywhere(rules, paranoia, "it's a gift!")[0].outcome);
    assert_eq!(outcomes, [SearchOutcome::Passed, SearchOutcome::Denied]);
}

#[test]
#[ignore = "tools"]
fn leaks_in_responses_are_denied() {
    let Some(rules) = core_rules() else { return };
    let profile = FirewallProfile::new(rules, 1, FirewallMode::Block, &[]);
    let inspect = |body: &str| {
        let response =
            SearchedResponse { status: 200, headers: &[(b"content-type", b"text/html")], body: body.as_bytes() };
        rules.inspect_response(&profile, &response, &UNLIMITED)
    };
    for (family, leak) in [
        (950, "<title>Index of /invoices</title><h1>Index of /invoices</h1>"),
        (951, "orders: You have an error in your SQL syntax; check the MySQL manual"),
        (953, "<p>session_start(); $cart = $_SESSION['cart'];</p>"),
    ] {
        let result = inspect(leak);
        assert!(is_denied_by(&result, family), "{leak}: {result:?}");
    }
    assert_eq!(inspect("<p>Your order is on its way.</p>").outcome, SearchOutcome::Passed);
}
