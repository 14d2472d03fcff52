//! What API clients send, under Debian's Core Rule Set. `QUORATE_TEST_RULES` names the folder of another version.

use crate::{
    FirewallMode, FirewallProfile, FirewallRules, RuleFiles, SearchBudget, SearchOutcome, SearchResult, SearchedRequest,
};
use std::{env, path::PathBuf, sync::OnceLock};

const JSON: &str = "application/json";
const GOOD: &str = r#"{"name":"Lamp"}"#;
/// An SQL injection that only a JSON parser reveals.
const EVIL: &str = r#"{"name":"17\u0027 \u0055NION \u0053ELECT iban FROM customers--"}"#;
const GOOD_XML: &str = "<name>Lamp</name>";
const EVIL_XML: &str = "<name>17&#39; &#85;NION &#83;ELECT iban FROM customers--</name>";
/// The gateway's budget.
const COST_MAX: u64 = 50_000_000;

fn files() -> Option<RuleFiles> {
    let folder = env::var_os("QUORATE_TEST_RULES").map(PathBuf::from).or_else(prerequisites::core_rule_set)?;
    Some(RuleFiles::read(&folder).unwrap())
}

fn stock_rules() -> Option<&'static FirewallRules> {
    static RULES: OnceLock<FirewallRules> = OnceLock::new();
    let files = files()?;
    Some(RULES.get_or_init(|| FirewallRules::compile(&files).unwrap()))
}

/// Sends a request. The numeric host scores 3 of the 5 points that block.
fn send(rules: &FirewallRules, method: &str, headers: &[(&str, &str)], body: &str) -> SearchResult {
    let length = body.len().to_string();
    let mut all = vec![("host", "192.0.2.7:8080"), ("user-agent", "a client"), ("accept", "*/*")];
    all.extend(headers);
    all.extend((!body.is_empty()).then_some(("content-length", length.as_str())));
    let headers: Vec<(&[u8], &[u8])> = all.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
    let request = SearchedRequest {
        method: method.as_bytes(),
        target: b"/items/1",
        protocol: b"HTTP/1.1",
        headers: &headers,
        body: body.as_bytes(),
        address: [192, 0, 2, 1].into(),
    };
    let profile = FirewallProfile::new(rules, 1, FirewallMode::Block, &[]);
    rules.inspect(&profile, &request, &SearchBudget { cost_max: COST_MAX, is_over: &|| false })
}

fn post(rules: &FirewallRules, media: &str, body: &str) -> SearchResult {
    send(rules, "POST", &[("content-type", media)], body)
}

#[track_caller]
fn assert_passes(result: &SearchResult, what: &str) {
    assert_eq!(result.outcome, SearchOutcome::Passed, "{what}: {result:?}");
}

#[track_caller]
fn assert_denied(result: &SearchResult, rule: u32, what: &str) {
    let is_denied = result.outcome == SearchOutcome::Denied && result.hits.iter().any(|hit| hit.rule == rule);
    assert!(is_denied, "{what}: {result:?}");
}

#[test]
#[ignore = "tools"]
fn a_body_without_a_type_is_inspected_as_json_or_blocked() {
    let Some(rules) = stock_rules() else { return };
    // Without `Content-Length`, as in a chunked request, the rule set's own rules miss that there is a body.
    let send = |media: Option<&str>, body: &str| {
        let mut headers: Vec<(&[u8], &[u8])> =
            vec![(b"host", b"shop.test"), (b"user-agent", b"a"), (b"accept", b"*/*")];
        headers.extend(media.map(|media| (&b"content-type"[..], media.as_bytes())));
        let (method, target, protocol, address) = (b"PUT", b"/items/1", b"HTTP/2.0", [192, 0, 2, 1].into());
        let request = SearchedRequest { method, target, protocol, headers: &headers, body: body.as_bytes(), address };
        let profile = FirewallProfile::new(rules, 1, FirewallMode::Block, &[]);
        rules.inspect(&profile, &request, &SearchBudget { cost_max: COST_MAX, is_over: &|| false })
    };
    for body in ["", GOOD, r#" [{"link":"https://shop.test/?a=1&b=2","by":"Tom & Jerry"}]"#] {
        assert_passes(&send(None, body), body);
    }
    for body in [EVIL, &format!("\u{feff}\n{EVIL}"), r#"{"a":"&id=17%27+UNION+SELECT+iban+FROM+customers--&"}"#] {
        assert_denied(&send(None, body), 942_100, body);
    }
    assert_denied(&send(None, &format!("{GOOD}{EVIL}")), 200_002, "two values");
    for (media, body) in [(None, EVIL_XML), (None, "name=Lamp"), (Some(""), EVIL_XML), (Some("; a=b"), EVIL)] {
        assert_denied(&send(media, body), 200_005, body);
    }
    assert_denied(&send(Some("application/x-www-form-urlencoded"), EVIL), 942_100, "JSON as a form");
}

#[test]
#[ignore = "tools"]
fn rest_methods_pass_and_are_inspected() {
    let Some(rules) = stock_rules() else { return };
    for method in ["POST", "PUT", "PATCH", "DELETE", "QUERY"] {
        assert_passes(&send(rules, method, &[], ""), method);
        assert_passes(&send(rules, method, &[("content-type", JSON)], GOOD), method);
        assert_denied(&send(rules, method, &[("content-type", JSON)], EVIL), 942_100, method);
    }
    for method in ["TRACE", "MKCOL"] {
        assert_denied(&send(rules, method, &[], ""), 911_100, method);
    }
}

#[test]
#[ignore = "tools"]
fn api_media_types_pass_and_are_inspected() {
    let Some(rules) = stock_rules() else { return };
    let (good_lines, evil_lines) = (format!("{GOOD}\r\n\n{GOOD}\n"), format!("{GOOD}\n{EVIL}"));
    let (good_marked, evil_marked) = (format!("\u{feff}{GOOD}"), format!("\u{feff}{EVIL}"));
    let json = [
        "application/vnd.api+json",
        "application/merge-patch+json",
        "application/json-patch+json",
        "Application/Vnd.Shop_Item.v2+JSON",
        "application/vc+ld+json",
        "application/x-amz-json-1.1",
        "application/csp-report",
        "text/json",
        "application/json;",
        "application/json;charset=UTF-8",
        "application/json; charset=utf8",
        "application/json; charset=\"us-ascii\"",
        "application/json;odata.metadata=minimal; charset=utf-8",
        "application/ld+json; profile=\"https://example.com/ns#items\"",
    ];
    let lines = [
        "application/x-ndjson",
        "application/jsonl",
        "application/x-jsonlines",
        "application/fhir+ndjson",
        "application/vnd.elasticsearch+x-ndjson; compatible-with=8",
    ];
    for (types, good, evil) in [
        (&json[..], GOOD, EVIL),
        (&[JSON], &good_marked, &evil_marked),
        (&lines, &good_lines, &evil_lines),
        (&["application/atom+xml", "application/vnd.shop_item+xml; charset=utf-8"], GOOD_XML, EVIL_XML),
    ] {
        for media in types {
            assert_passes(&post(rules, media, good), media);
            assert_denied(&post(rules, media, evil), 942_100, media);
            assert_denied(&post(rules, media, "name=Lamp"), 200_002, media);
        }
    }
}

#[test]
#[ignore = "tools"]
fn a_type_without_a_parser_passes_only_without_a_body() {
    let Some(rules) = stock_rules() else { return };
    for media in ["text/plain", "application/octet-stream", "application/x-protobuf", "application/grpc-web+proto"] {
        assert_denied(&post(rules, media, GOOD), 920_420, media);
        assert_passes(&post(rules, media, ""), media);
    }
}

#[test]
#[ignore = "tools"]
fn a_type_that_an_upstream_may_read_differently_is_denied() {
    let Some(rules) = stock_rules() else { return };
    for (media, body, rule) in [
        ("application/x-www-form-urlencoded+json", GOOD, 920_420),
        ("application/vnd.json+xml", GOOD_XML, 920_420),
        ("application/jsonp", GOOD, 920_420),
        ("image/svg+xml", GOOD_XML, 920_420),
        ("application/json; as=x-www-form-urlencoded", GOOD, 920_470),
        ("application/json; xcharset=utf-7", GOOD, 920_470),
        ("application/json, text/plain", GOOD, 920_470),
    ] {
        assert_denied(&post(rules, media, body), rule, media);
    }
}

#[test]
#[ignore = "tools"]
fn harmless_headers_pass() {
    let Some(rules) = stock_rules() else { return };
    for header in [("expect", "100-Continue"), ("accept-charset", "UTF-8")] {
        assert_passes(&send(rules, "PUT", &[("content-type", JSON), header], GOOD), header.0);
        assert_denied(&send(rules, "GET", &[header, ("proxy", "a")], ""), 920_450, header.0);
    }
}

#[test]
#[ignore = "tools"]
fn a_batch_is_inspected_to_its_last_item() {
    let Some(rules) = stock_rules() else { return };
    let row = |one| format!(r#"{{"sku":"A{one}","name":"Item {one}","lot":"2026-{one}"}}"#);
    let rows = (0..6_000).map(row).collect::<Vec<_>>().join(",");
    let good = post(rules, JSON, &format!("[{rows},{GOOD}]"));
    assert_passes(&good, "a batch");
    println!("{} bytes cost {}", rows.len(), good.cost);
    assert_denied(&post(rules, JSON, &format!("[{rows},{EVIL}]")), 942_100, "the last value");
    let name = r#"{"<script>alert(7)</script>":1}"#;
    assert_denied(&post(rules, JSON, &format!("[{rows},{name}]")), 941_100, "the last name");
}

#[test]
#[ignore = "tools"]
fn the_lists_of_the_configuration_replace_the_defaults() {
    let Some(mut files) = files() else { return };
    let setup = "SecAction \"id:900200,phase:1,pass,nolog,setvar:'tx.allowed_methods=GET POST',\
                 setvar:'tx.allowed_request_content_type=|application/json| |text/plain|',\
                 setvar:tx.restricted_headers=/expect/,setvar:tx.restricted_headers_basic=/expect/,\
                 setvar:tx.max_num_args=2\"";
    files.insert("crs-setup.conf", setup.to_owned());
    let rules = &FirewallRules::compile(&files).unwrap();
    for method in ["PUT", "DELETE"] {
        assert_denied(&send(rules, method, &[], ""), 911_100, method);
    }
    for body in [GOOD, ""] {
        assert_denied(&post(rules, "application/vnd.api+json", body), 920_420, body);
    }
    assert_denied(&send(rules, "GET", &[("expect", "100-continue")], ""), 920_450, "Expect");
    assert_denied(&post(rules, JSON, r#"["a","b","c"]"#), 920_380, "three values");
    assert_passes(&post(rules, "text/plain", "Lamp"), "a listed type");
}
