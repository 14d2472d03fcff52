//! Tests with small rule sets: exclusions, errors and unsupported features.

use crate::{
    FirewallMode, FirewallProfile, FirewallRules, RuleExclusion, RuleFiles, RulesError, SearchBudget, SearchOutcome,
    SearchedRequest,
};
use std::collections::BTreeSet;

const SQL: &str =
    "SecRule ARGS|REQUEST_COOKIES \"@detectSQLi\" \"id:10,phase:2,deny,t:none,msg:'SQL',tag:'attack-sqli'\"\n";

fn compile(text: &str) -> Result<FirewallRules, RulesError> {
    let mut files = RuleFiles::default();
    files.insert("rules/a.conf", text.to_owned());
    files.insert("rules/list.data", "# words\nevil\n".to_owned());
    FirewallRules::compile(&files)
}

/// The outcome and the rules that matched with their variables.
fn inspect(rules: &FirewallRules, exclusions: &[RuleExclusion], target: &str) -> (SearchOutcome, Vec<String>) {
    let request = SearchedRequest {
        method: b"GET",
        target: target.as_bytes(),
        protocol: b"HTTP/1.1",
        headers: &[(b"Cookie", b"a=1; b=2")],
        body: b"",
        address: [192, 0, 2, 1].into(),
    };
    let budget = SearchBudget { cost_max: u64::MAX, is_over: &|| false };
    let verdict = rules.inspect(&FirewallProfile::new(rules, 1, FirewallMode::Block, exclusions), &request, &budget);
    (verdict.outcome, verdict.hits.iter().map(|hit| format!("{} {}", hit.rule, hit.variable)).collect())
}

#[test]
fn exclusions_skip_rules_by_id_tag_or_target() {
    let rules = compile(SQL).unwrap();
    let attack = "/?q=1%27%20or%20%271%27=%271";
    assert_eq!(inspect(&rules, &[], attack), (SearchOutcome::Denied, vec!["10 ARGS:q".to_owned()]));
    let exclusion = |ids: &[&'static str], tags: &[&'static str], targets: &[&'static str]| {
        RuleExclusion::new(ids.iter().copied(), tags.iter().copied(), targets.iter().copied())
    };
    for (ids, tags, targets, outcome) in [
        (&["10"][..], &[][..], &[][..], SearchOutcome::Passed),
        (&["1-20"], &[], &["ARGS:Q"], SearchOutcome::Passed),
        (&[], &["attack-sqli"], &[], SearchOutcome::Passed),
        (&[], &[], &["ARGS:/^q$/"], SearchOutcome::Passed),
        (&["11"], &["attack-xss"], &[], SearchOutcome::Denied),
        (&["10"], &[], &["ARGS:other", "REQUEST_COOKIES"], SearchOutcome::Denied),
    ] {
        let one = exclusion(ids, tags, targets).unwrap();
        assert_eq!(inspect(&rules, &[one], attack).0, outcome, "{ids:?} {tags:?} {targets:?}");
    }
    for (ids, targets) in
        [(&[][..], &[][..]), (&["x"], &[]), (&["9-1"], &[]), (&["1"], &["ARG:x"]), (&["1"], &["TX:a"])]
    {
        assert!(exclusion(ids, &[], targets).is_err(), "{ids:?} {targets:?}");
    }
}

#[test]
fn rules_set_variables_skip_and_chain() {
    let rules = compile(
        "SecAction \"id:1,phase:1,pass,nolog,setvar:tx.Score=2,setvar:'tx.limit=5'\"\n\
         SecRule TX:score \"@eq 3\" \"id:2,phase:1,pass,skipAfter:END\"\n\
         SecRule ARGS \"@pmFromFile list.data\" \"id:3,phase:1,pass,capture,setvar:'tx.score=+%{tx.limit}',setvar:tx.w_%{tx.0}=1\"\n\
         SecMarker END\n\
         SecRule TX:score \"@ge 7\" \"id:4,phase:2,deny,chain\"\n    SecRule TX:/^w_/ \"!@eq 0\" \"chain\"\n    SecRule ARGS:a \"@streq x\"\n",
    )
    .unwrap();
    assert_eq!(inspect(&rules, &[], "/?a=x&b=EVIL+words").1, ["3 ARGS:b", "4 ARGS:a"]);
    assert_eq!(inspect(&rules, &[], "/?a=x&b=good").0, SearchOutcome::Passed);
    assert_eq!(inspect(&rules, &[], "/?a=y&b=evil").0, SearchOutcome::Passed);
}

#[test]
fn rule_errors_are_reported_with_their_position() {
    for (text, told) in [
        ("SecRule ARGS", "rules/a.conf:1: a rule needs variables and an operator"),
        ("\nSecRule ARGS \"x\" \"phase:1\"", "rules/a.conf:2: the rule has no id"),
        ("SecRule ARGS \"x\" \"id:1,phase:9\"", "rules/a.conf:1: invalid phase `9`"),
        ("SecRule ARGS \"x\" \"id:1,chain\"", "rules/a.conf:1: the rule has `chain`, but no rule follows it"),
        ("SecRule ARGS \"x\" \"id:1,skipAfter:NO\"", "rules/a.conf:1: unknown marker `NO`"),
    ] {
        assert_eq!(compile(text).unwrap_err().to_string(), told);
    }
}

#[test]
fn only_rules_of_the_core_rule_set_are_skipped() {
    for (rule, reason) in [
        (r#"ARGS "@geoLookup" "id:ID""#, "the operator `@geolookup` is not supported"),
        (
            r#"ARGS "@rx (?=a)" "id:ID""#,
            "the pattern is not supported: look-around, including look-ahead and look-behind, is not supported",
        ),
        (r#"ARGS "@pmFromFile no.data" "id:ID""#, "file `no.data` not found"),
        (r#"GEO:CODE "x" "id:ID""#, "the variable `GEO` is not supported"),
        (r#"ARGS "x" "id:ID,t:sha1""#, "the transformation `sha1` is not supported"),
        (r#"RESPONSE_BODY "x" "id:ID,phase:4,exec:/bin/a""#, "the action `exec` is not supported"),
    ] {
        let with_id = |id| compile(&format!("SecRule {}\nSecUploadDir /tmp\n", rule.replace("ID", id)));
        let rules = with_id("900001,ver:'OWASP_CRS/4.0.0'").unwrap();
        let listed = rules.unsupported().iter().map(|one| format!("{} {} {}", one.place, one.rule, one.reason));
        let directive = "rules/a.conf:2 0 the directive `secuploaddir` is not supported";
        let expected = [format!("rules/a.conf:1 900001 {reason}"), directive.to_owned()];
        assert_eq!(BTreeSet::from_iter(listed), BTreeSet::from(expected));
        for id in ["1", "999001", "9500001"] {
            let expected = format!("rules/a.conf:1: the rule {id} cannot be evaluated: {reason}: correct or remove it");
            assert_eq!(with_id(id).unwrap_err().to_string(), expected);
        }
    }
    let added = compile(&format!("{SQL}SecRuleUpdateTargetById 10 REQUEST_HEADERS\n")).unwrap_err();
    assert!(added.to_string().starts_with("rules/a.conf:2: `REQUEST_HEADERS` cannot be added"), "{added}");
}

#[test]
fn a_body_with_two_content_types_is_an_error() {
    let rules = compile("SecRule REQBODY_ERROR \"!@eq 0\" \"id:10,phase:2,deny,t:none\"\n").unwrap();
    let request = SearchedRequest {
        method: b"POST",
        target: b"/",
        protocol: b"HTTP/1.1",
        headers: &[(b"content-type", b"text/plain"), (b"content-type", b"application/x-www-form-urlencoded")],
        body: b"q=1",
        address: [192, 0, 2, 1].into(),
    };
    let budget = SearchBudget { cost_max: u64::MAX, is_over: &|| false };
    let verdict = rules.inspect(&FirewallProfile::new(&rules, 1, FirewallMode::Block, &[]), &request, &budget);
    assert_eq!(verdict.outcome, SearchOutcome::Denied);
}

/// The rules that match a form with one part, whose content is `evil`: 10 for that content as an argument, 11 for the
/// file name `a b.php`, and 200002 for a body error.
fn rules_matching_part(parameters: &str) -> Vec<u32> {
    let rules = compile(
        "SecRule ARGS:q \"@streq evil\" \"id:10,phase:2,deny,t:none\"\n\
         SecRule FILES \"@streq a b.php\" \"id:11,phase:2,deny,t:none\"\n",
    )
    .unwrap();
    let body = format!("--B\r\nContent-Disposition: form-data; name=q; {parameters}\r\n\r\nevil\r\n--B--\r\n");
    let request = SearchedRequest {
        method: b"POST",
        target: b"/",
        protocol: b"HTTP/1.1",
        headers: &[(b"content-type", b"multipart/form-data; boundary=B")],
        body: body.as_bytes(),
        address: [192, 0, 2, 1].into(),
    };
    let budget = SearchBudget { cost_max: u64::MAX, is_over: &|| false };
    let verdict = rules.inspect(&FirewallProfile::new(&rules, 1, FirewallMode::Block, &[]), &request, &budget);
    verdict.hits.iter().map(|hit| hit.rule).collect()
}

#[test]
fn a_part_that_some_parsers_read_as_a_field_is_an_argument() {
    for parameters in ["filename=\"\"", "filename=", "filename*=utf-8''a.txt"] {
        assert_eq!(rules_matching_part(parameters), [10], "{parameters}");
    }
    assert!(rules_matching_part("filename=a.txt").is_empty());
}

#[test]
fn both_file_names_of_a_part_are_inspected() {
    for (parameters, expected) in [
        ("filename=a.txt; filename*=utf-8''a.txt", &[][..]),
        ("filename=\"a b.php\"; filename*=utf-8''a.txt", &[11]),
        ("filename=a.txt; filename*=UTF-8'en'a%20b%2Ephp", &[11]),
        ("filename*=utf-8''a%20b.php; filename=a.txt", &[11]),
        ("filename=a.txt; filename*=utf-8''", &[10]),
        ("filename=a.txt; filename*=utf-16''a%00", &[200_002]),
        ("filename*=utf-8''a; filename*=utf-8''b", &[200_002]),
    ] {
        assert_eq!(rules_matching_part(parameters), expected, "{parameters}");
    }
}
