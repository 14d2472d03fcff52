//! Plans with owners, consumers' attributes, and the warnings about limits.

use super::*;
use crate::parse;
use machine::Tick;

fn planned(registry: &Registry, text: &str, owner: Option<&str>, removal: &Removal) -> Result<ChangePlan, PlanError> {
    let claim = OwnerClaim::As { owner: owner.map(|owner| Name::new(owner).unwrap()), take_over: false };
    plan_removing(registry, &parse("a.yaml", text).unwrap(), removal, &claim)
}

fn with(text: &str, owner: &str) -> Registry {
    let empty = Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() };
    empty.preview(&planned(&empty, text, Some(owner), &Removal::Nothing).unwrap().changes, Tick(0)).unwrap()
}

fn messages(plan: &ChangePlan) -> Vec<&str> {
    plan.warnings.iter().map(|warning| warning.message.as_str()).collect()
}

#[test]
fn a_resource_of_another_owner_may_be_repeated_but_not_deleted() {
    let registry = with("consumers: { acme: {} }", "shop");
    let repeated = planned(&registry, "consumers: { acme: {} }", Some("billing"), &Removal::Nothing).unwrap();
    assert!(repeated.changes.is_empty() && messages(&repeated)[0].contains("it keeps that owner"));
    let acme = Removal::These([(ResourceKind::Consumer, Name::new("acme").unwrap())].into());
    assert!(matches!(planned(&registry, "{}", Some("billing"), &acme), Err(PlanError::Owned(_))));
    let edited = "consumers: { acme: { plan: pro } }\nowners: { shop: [consumer/acme, route/gone] }";
    assert!(matches!(planned(&registry, edited, Some("billing"), &Removal::Nothing), Err(PlanError::Owned(_))));
    assert_eq!(planned(&registry, edited, None, &Removal::Nothing).unwrap().changes.len(), 1);
}

#[test]
fn a_file_without_an_owner_may_change_but_not_prune_what_terraform_wrote() {
    let registry = with("consumers: { acme: {}, other: {} }", "terraform");
    let changed = "consumers: { acme: { plan: pro } }";
    let plan = planned(&registry, changed, None, &Removal::Unnamed).unwrap();
    assert!(matches!(plan.changes.as_slice(), [Change::PutConsumer { .. }]));
    assert_eq!(messages(&plan), ["belongs to terraform, whose next run undoes this change"]);
    assert!(matches!(planned(&registry, changed, Some("shop"), &Removal::Nothing), Err(PlanError::Owned(_))));
}

#[test]
fn mistakes_in_the_owners_section_are_reported() {
    for (section, told) in [
        ("{ a: [orders] }", "owners.a[0]: write the kind"),
        ("{ a: [rout/orders] }", "unknown resource kind"),
        ("{ a: route/orders }", "owners.a: must be a list"),
        ("{ a: [route/x], b: [route/x] }", "owners.b[0]: is also listed for a"),
    ] {
        let error = parse("a.yaml", &format!("owners: {section}")).unwrap_err()[0].to_string();
        assert!(error.contains(told), "{error}");
    }
}

#[test]
fn a_switch_that_looks_like_a_setting_names_the_command() {
    let error = parse("a.yaml", "consumers: { acme: { disabled: true } }").unwrap_err();
    assert!(error[0].message.contains("quoratectl consumers disable"), "{error:?}");
}

#[test]
fn a_plain_whole_number_needs_no_quotes_as_an_attribute() {
    let read = |text: &str| parse("a.yaml", text).map(|file| file.resources);
    let quoted = read("consumers: { a: { billing_day: '17' } }").unwrap();
    for text in ["# é\nconsumers:\n  a:\n    billing_day: 17", r#"{"consumers":{"a":{"billing_day":17}}}"#] {
        assert_eq!(read(text).unwrap(), quoted, "{text}");
    }
    for number in ["0x11", "1.50", "-0"] {
        let error = read(&format!("consumers: {{ a: {{ zip: {number} }} }}")).unwrap_err();
        assert!(error[0].message.contains("put it in quotes"), "{number}: {error:?}");
    }
}

#[test]
fn a_change_that_can_restart_the_counts_of_a_limit_gets_a_warning() {
    let file = |fields: &str| format!("limits: {{ w: {{ {fields} }} }}");
    let (monthly, rate) = ("quota: 5/month, per: consumer", "rate: 5/s, per: consumer");
    for (one, other, is_warned, has_report) in [
        (monthly, "quota: 5/min, per: consumer", true, true),
        (monthly, rate, true, true),
        (monthly, "quota: 5/month, per: key", true, true),
        (monthly, "quota: 5/month, per: consumer, scope: node", true, true),
        ("quota: 5/day, per: key, scope: node", "quota: 5/hour, per: key, scope: node", true, false),
        (rate, "rate: 5/s, per: key", true, false),
        (monthly, "quota: 9/month, per: consumer", false, false),
        (rate, "rate: 5/min, per: consumer", false, false),
    ] {
        for (before, after) in [(one, other), (other, one)] {
            let plan = planned(&with(&file(before), "shop"), &file(after), Some("shop"), &Removal::Nothing).unwrap();
            let all = messages(&plan).join("\n");
            let found = (all.contains("change"), all.contains("limits report w --window all"), all.contains("grants"));
            assert_eq!(found, (is_warned, has_report, false), "{before} to {after}: {all}");
        }
    }
}
