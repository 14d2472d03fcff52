//! The law of administration: a change can be undone, or it needed consent. Every admin write runs without `--yes`, and
//! is undone as the manual says. Afterwards every secret works, and every amount, count and record is as before.

#![expect(clippy::indexing_slicing, reason = "a test fails by a panic")]

#[path = "undo/shop.rs"]
mod shop;

use chaos::life::coverage;
use proto::Method;
use serde_json::{Value, json};
use shop::{CONSUMERS, LIMITS, Shop};

/// The errors that ask for consent, or for another step first.
const GUARDS: &str = "deletes_keys deletes_credit deletes_overrides deletes_history deletes_audit restarts_quota \
                      outdated_export changes_sign_ups revokes_future_tokens rotation_in_progress secret_in_use";

/// How the law treats an admin write.
enum Treatment {
    /// Command lines, each with the one that undoes it. See [`Shop::filled`] for their placeholders.
    Lines(&'static [(&'static str, &'static str)]),
    /// Generated changes of resources.
    Generated(fn(&mut Shop)),
    /// Its stated purpose is to destroy this.
    Destroys(&'static str),
    /// `quoratectl` has no command for it, or it needs more than this cluster.
    NotRun(&'static str),
}

/// `None` unless it is an admin write.
fn treatment(method: Method) -> Option<Treatment> {
    use Treatment::{Destroys, Generated, Lines, NotRun};
    Some(match method {
        Method::ResourcesApply => Generated(applies),
        Method::HistoryRollback => Generated(rollbacks),
        Method::RevocationsRevokeTokens => Generated(revocations),
        Method::ResourcesDelete => Lines(&[
            ("limits delete idle", "rollback {revision} --yes"),
            ("limits delete dealt", "rollback {revision} --yes"),
            ("limits delete granted", "rollback {revision} --yes"),
            ("limits delete prepaid", "rollback {revision} --yes"),
            ("routes delete used", "rollback {revision} --yes"),
        ]),
        Method::ConsumersCreate => Lines(&[("consumers create new", "consumers delete new")]),
        Method::ConsumersUpdate => Lines(&[("consumers update paid --unset plan", "rollback {revision} --yes")]),
        Method::ResourcesSetConsumerEnabled => Lines(&[("consumers disable keyed", "consumers enable keyed")]),
        Method::KeysCreate => Lines(&[("keys create --consumer paid", "keys revoke {id}")]),
        Method::KeysImport => Lines(&[("keys import {keys}", "")]),
        Method::KeysRotate => Lines(&[
            ("keys rotate {keyed} --overlap 7d", ""),
            ("keys rotate {rotating} --overlap 30d", ""),
            ("keys renew --ending-within 14d --expires 90d", ""),
        ]),
        Method::KeysPause | Method::KeysResume => Lines(&[("keys pause {rotating}", "keys resume {rotating}")]),
        Method::KeysUpdate => {
            Lines(&[("keys update {keyed} --name new --scopes read", "keys update {keyed} --no-scopes")])
        }
        Method::KeysFinishRotation => Lines(&[("keys rotate {rotating} --finish", "")]),
        Method::LimitsOverride => Lines(&[
            (
                "limits override granted --subject granted --quota 1/month",
                "limits override granted --subject granted --remove",
            ),
            (
                "limits override dealt --subject dealt --remove",
                "limits override dealt --subject dealt --quota 500/month",
            ),
        ]),
        Method::LimitsGrant => Lines(&[
            (
                "limits grant granted --subject granted --amount 7 --id a",
                "limits take-back granted --subject granted --id a",
            ),
            (
                "limits grant prepaid --subject prepaid --amount 7 --id b --credit",
                "limits take-back prepaid --subject prepaid --id b",
            ),
        ]),
        Method::LimitsTakeBack => Lines(&[(
            "limits take-back prepaid --subject prepaid --id order",
            "limits grant prepaid --subject prepaid --amount 30 --id again --credit",
        )]),
        Method::UsageCorrect => Lines(&[(
            "usage correct {record} --by 1 --id a --reason r",
            "usage correct {record} --by -1 --id b --reason r",
        )]),
        Method::SuspensionsAdd | Method::SuspensionsLift => {
            Lines(&[("suspensions add --consumer keyed --for 1h --reason r", "suspensions lift {id}")])
        }
        Method::SecretsReseal => Lines(&[("secrets reseal", "")]),
        Method::OperatorsCreate => {
            Lines(&[("operators create new --role viewer --out {folder}/new", "operators revoke new")])
        }
        Method::OperatorsReissue => Lines(&[("operators reissue second --out {folder}/reissued", "")]),
        Method::OperatorsUpdate => {
            Lines(&[("operators update second --role viewer", "operators update second --role admin")])
        }
        Method::CaRotate => Lines(&[("ca rotate", "")]),
        Method::ClusterCreateJoinToken => Lines(&[("cluster join-token", "")]),
        Method::ClusterPutSettings => Lines(&[
            ("cluster settings set --voters 5", "cluster settings set --voters 3"),
            ("cluster settings set --audit-entries 10", "cluster settings set --audit-entries 100000"),
        ]),
        Method::SnapshotsSave => Lines(&[("snapshot save {folder}/backup", "")]),

        Method::KeysRevoke => Destroys("the key that it names"),
        Method::ConsumersDelete | Method::ConsumersErase => {
            Destroys("the consumer that it names, except for its credit")
        }
        Method::ConsumersRelease | Method::OperatorsRelease => Destroys("the mark that keeps a name from being used"),
        Method::RevocationsRevokeCertificate => Destroys("the certificate that it names"),
        Method::RevocationsAcceptUndatedTokens => NotRun("it undoes a part of each generated revocation"),
        Method::OperatorsRevoke | Method::ClusterRevokeJoinToken => Destroys("the access that it names"),
        Method::CachePurge => Destroys("cached responses"),
        Method::ClusterAcceptRejections => Destroys("the warning about the revision that it names"),
        Method::AddressesReport => NotRun("only the Gateway API controller calls it"),
        Method::ResourcesResetLimit => Destroys("the count that it names; records keep the use"),
        Method::SecretsSet | Method::SecretsDelete => Destroys("the value of the secret that it names"),
        Method::CaFinish => Destroys("the trust in the previous CA, once nothing depends on it"),
        Method::MembersRemove => Destroys("the membership that it names"),
        Method::ClusterFinalizeUpgrade => Destroys("the way back to the previous release"),
        Method::DatesAcceptDate => Destroys("the time up to the new date"),

        Method::EnrolJoin | Method::MembersDemote | Method::MembersPromote | Method::ClusterTransferLeader => {
            NotRun("it needs further nodes; the life test checks keys and bills after it")
        }
        Method::OperatorsRenew | Method::ClusterProveMembership => NotRun("quoratectl calls it by itself"),
        Method::LoginsBegin | Method::LoginsFinish => NotRun("it needs an identity provider, and writes one operator"),
        _ => return None,
    })
}

#[test]
fn the_law_knows_every_admin_write() {
    for method in Method::all() {
        assert_eq!(treatment(method).is_some(), coverage::method(method).is_some(), "{method:?}");
        if let Some(Treatment::Destroys(reason) | Treatment::NotRun(reason)) = treatment(method) {
            assert!(!reason.is_empty(), "{method:?}");
        }
    }
}

#[test]
fn the_law_edits_every_field_of_a_limit() {
    let schema: Value = serde_json::from_str(include_str!("../../../deploy/resources.schema.json")).expect("JSON");
    for field in schema["definitions"]["limit"]["properties"].as_object().expect("the fields of a limit").keys() {
        assert!(limit_edits().iter().any(|edit| edit.get(field).is_some()), "no edit has {field}");
    }
}

#[test]
#[ignore = "generated"]
fn a_change_can_be_undone_or_needed_consent() {
    let mut shop = Shop::start();
    for treatment in Method::all().filter_map(treatment) {
        match treatment {
            Treatment::Lines(lines) => lines.iter().for_each(|(line, undo)| shop.judge(line, "", undo)),
            Treatment::Generated(trials) => trials(&mut shop),
            Treatment::Destroys(_) | Treatment::NotRun(_) => {}
        }
    }
    assert!(shop.violations.is_empty(), "{}", shop.violations.join("\n"));
    let unseen = Vec::from_iter(GUARDS.split(' ').filter(|guard| !shop.guards.contains(*guard)));
    assert!(unseen.is_empty() && shop.undone > 30, "no write met {unseen:?}, and {} were undone", shop.undone);
}

/// Files that lack one resource, that edit one field of a limit, that are outdated, and that are very large.
fn applies(shop: &mut Shop) {
    const UNDO: &str = "rollback {revision} --yes";
    for (section, name) in LIMITS.map(|it| ("limits", it)).into_iter().chain(CONSUMERS.map(|it| ("consumers", it))) {
        let mut file = shop.file();
        file[section].as_object_mut().expect("a section").remove(name);
        if section == "limits" {
            file["routes"].as_object_mut().expect("a section").remove(name);
        }
        shop.judge("apply -f - --prune", &file.to_string(), UNDO);
    }
    let edits = limit_edits();
    for (name, edit) in LIMITS.iter().flat_map(|name| edits.iter().map(move |edit| (name, edit))) {
        shop.judge("apply -f -", &json!({ "limits": { *name: edit } }).to_string(), UNDO);
    }
    // An operator does not notice these, so nothing undoes them.
    let route = |authenticate: &str| json!({ "paths": ["/free"], "upstream": "up", "policies": "off", "authenticate": [authenticate] });
    for (line, file) in [
        ("apply -f -", json!({ "routes": { "free": route("basic") } })),
        ("apply -f -", json!({ "limits": { "idle": { "quota": "5/month", "per": "consumer" } } })),
        ("apply -f -", json!({ "consumers": { "idle": { "plan": "pro" } } })),
        ("apply -f -", json!({ "schemas": { "later": {} } })),
        ("routes delete free", Value::Null),
        ("limits delete idle", Value::Null),
        ("consumers erase idle", Value::Null),
    ] {
        shop.judge_export_before(line, &file.to_string());
    }
    for format in ["yaml", "json"] {
        shop.judge("apply -f -", &shop.outdated_export(format), "");
    }
    let large = |version: u8| {
        let schema = json!({ "description": version.to_string().repeat(250_000) });
        json!({ "schemas": serde_json::Map::from_iter((0..17).map(|place| (format!("s{place}"), schema.clone()))) })
    };
    shop.prepare("apply -f -", &large(1).to_string());
    shop.judge("apply -f -", &large(2).to_string(), UNDO);
    shop.rebuild();
}

/// Limits that differ from those of the shop in one field, or in the fields that another kind of limit needs.
fn limit_edits() -> Vec<Value> {
    let of_quota = json!({
        "quota": "1/month", "per": "key", "scope": "node", "unit": "cents", "mode": "shadow", "overage": 5,
        "when_unavailable": "local", "plan_by": "tier", "unbilled_statuses": ["5xx"],
        "plans": { "top": "unlimited" }, "window_start": "day", "notify_at": ["50%"], "keep_windows": 0,
    });
    let edited = of_quota.as_object().into_iter().flatten().map(|(field, value)| {
        let mut limit = shop::limit();
        limit[field] = value.clone();
        limit
    });
    let others = [
        json!({ "quota": "100/day", "per": "consumer" }),
        json!({ "quota": "100/month", "per": "ip", "max_subjects": 1 }),
        json!({ "rate": "100/s", "burst": 200, "delay_max": "1s", "exempt_networks": ["192.0.2.0/24"], "per": "consumer" }),
        json!({ "in_flight": 100, "per": "consumer" }),
    ];
    edited.chain(others).collect()
}

/// Revocations of an issuer and of a subject, with cutoffs in the past, at present and in the future.
fn revocations(shop: &mut Shop) {
    let ahead = |hours: i64| jiff::Timestamp::now() + jiff::SignedDuration::from_hours(hours);
    for whose in ["", " --subject ada"] {
        for cutoff in ["1h".to_owned(), "0s".to_owned(), ahead(1).to_string(), ahead(365 * 24).to_string()] {
            shop.judge_revocation(whose, &format!(" --issued-before {cutoff}"));
        }
    }
    shop.judge_revocation(" --subject ada", "");
}

/// The rollback of each resource's creation.
fn rollbacks(shop: &mut Shop) {
    for place in 0..shop.creations.len() {
        shop.judge(&format!("rollback {}", shop.creations[place]), "", "rollback {revision} --yes");
    }
}
