//! Counts how many of the Core Rule Set's tests pass.

use super::fixture::rules_and_tests;
use crate::{FirewallMode, FirewallProfile, FirewallRules, SearchBudget, SearchedRequest, SearchedResponse};
use serde::Deserialize;

#[derive(Deserialize)]
struct Case {
    test: String,
    method: String,
    uri: String,
    version: String,
    headers: Vec<(String, String)>,
    #[serde(default)]
    data: String,
    /// Rules that must match.
    expect: Vec<u32>,
    /// Rules that must not match.
    forbid: Vec<u32>,
}

#[derive(Deserialize)]
struct ResponseCase {
    test: String,
    status: u16,
    headers: Vec<(String, String)>,
    body: String,
    expect: Vec<u32>,
    forbid: Vec<u32>,
}

/// The configuration that the tests require, according to their `README.md`.
const SETUP: &str = "SecAction \"id:900005,phase:1,nolog,pass,setvar:tx.crs_validate_utf8_encoding=1,\
    setvar:tx.arg_name_length=100,setvar:tx.arg_length=400,setvar:tx.total_arg_length=64000,setvar:tx.max_num_args=255,\
    setvar:tx.max_file_size=64100,setvar:tx.combined_file_size=65535\"\n";

#[test]
fn core_rule_set_request_tests_have_the_documented_pass_count() {
    let (mut files, [tests, _]) = rules_and_tests();
    let setup = files.setup().unwrap().1.to_owned() + SETUP;
    files.insert("crs-setup.conf", setup);
    let rules = FirewallRules::compile(&files).unwrap();
    let profile = FirewallProfile::new(&rules, 4, FirewallMode::Report, &[]);
    let budget = SearchBudget { cost_max: u64::MAX, is_over: &|| false };
    let (mut passed, mut failed) = (0, Vec::new());
    for line in tests.lines() {
        let case: Case = serde_json::from_str(line).unwrap();
        let headers: Vec<(&[u8], &[u8])> =
            case.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
        let request = SearchedRequest {
            method: case.method.as_bytes(),
            target: case.uri.as_bytes(),
            protocol: case.version.as_bytes(),
            headers: &headers,
            body: case.data.as_bytes(),
            address: [127, 0, 0, 1].into(),
        };
        let verdict = rules.inspect(&profile, &request, &budget);
        let hit = |rule: &u32| verdict.hits.iter().any(|hit| hit.rule == *rule);
        if case.expect.iter().all(hit) && !case.forbid.iter().any(hit) {
            passed += 1;
        } else {
            failed.push(format!("{} {:?}", case.test, verdict.hits.iter().map(|hit| hit.rule).collect::<Vec<_>>()));
        }
    }
    println!("{passed} of {} passed\n{}", passed + failed.len(), failed.join("\n"));
    // These numbers are quoted in docs/testing.md.
    assert_eq!((passed, failed.len()), (4_921, 8));
}

#[test]
fn core_rule_set_response_tests_pass() {
    let (files, [_, tests]) = rules_and_tests();
    let rules = FirewallRules::compile(&files).unwrap();
    let profile = FirewallProfile::new(&rules, 4, FirewallMode::Report, &[]);
    let budget = SearchBudget { cost_max: u64::MAX, is_over: &|| false };
    let (mut passed, mut failed) = (0, Vec::new());
    for line in tests.lines() {
        let case: ResponseCase = serde_json::from_str(line).unwrap();
        let headers: Vec<(&[u8], &[u8])> =
            case.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
        let response = SearchedResponse { status: case.status, headers: &headers, body: case.body.as_bytes() };
        let verdict = rules.inspect_response(&profile, &response, &budget);
        let hit = |rule: &u32| verdict.hits.iter().any(|hit| hit.rule == *rule);
        if case.expect.iter().all(hit) && !case.forbid.iter().any(hit) {
            passed += 1;
        } else {
            failed.push(format!("{} {:?}", case.test, verdict.hits.iter().map(|hit| hit.rule).collect::<Vec<_>>()));
        }
    }
    println!("{passed} of {} passed\n{}", passed + failed.len(), failed.join("\n"));
    // These numbers are quoted in docs/testing.md.
    assert_eq!((passed, failed.len()), (84, 0));
}
