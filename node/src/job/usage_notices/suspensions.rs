//! What the webhook is told about suspensions.

use super::{quoted, time};
use machine::{
    Name, Registry,
    allowance::BucketId,
    suspension::{
        Suspended, Suspension,
        notice::{NoticeWindow, SuspensionNotice},
    },
};
use pki::sha256;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The notices of one caller and rule are sent in order, and so are the summaries.
pub(super) fn sequence(notice: &SuspensionNotice) -> BucketId {
    match notice {
        SuspensionNotice::Begun { who, suspension, .. } => {
            BucketId { limit: suspension.rule.clone(), subject: who.bucket_subject() }
        }
        SuspensionNotice::Summary(_) => BucketId { limit: Name::least(), subject: b"summary".as_slice().into() },
    }
}

/// The id and the body of a notice. A restore can reuse a number, but not its time.
pub(super) fn message(registry: &Registry, number: u64, notice: &SuspensionNotice) -> (String, Vec<u8>) {
    let cluster = hex::encode(registry.cluster);
    let digest = sha256(format!("{cluster} {number} {}", notice.at().0).as_bytes());
    let id = format!("caller_suspended_{}", hex::encode(digest.get(..16).unwrap_or_default()));
    let mut body = match notice {
        SuspensionNotice::Begun { who, consumer, suspension, is_shadow } => {
            begun(who, consumer.as_ref(), suspension, *is_shadow)
        }
        SuspensionNotice::Summary(window) => summary(window),
    };
    if let Some(fields) = body.as_object_mut() {
        fields.extend([("id".to_owned(), id.as_str().into()), ("cluster".to_owned(), cluster.into())]);
    }
    (id, body.to_string().into_bytes())
}

fn begun(who: &Suspended, consumer: Option<&Name>, suspension: &Suspension, is_shadow: bool) -> Value {
    let (rule, until, caller) = (quoted(suspension.rule.as_str()), time(suspension.until), who.to_string());
    let owner =
        consumer.filter(|_| matches!(who, Suspended::Key(_))).map(|name| format!(" of {}", quoted(name.as_str())));
    let named = format!("the {} {}{}", who.kind(), quoted(&caller), owner.unwrap_or_default());
    let lift = (!is_shadow).then(|| format!("quoratectl suspensions lift {}", suspension.id));
    let text = match &lift {
        Some(lift) => format!("The rule {rule} has suspended {named} until {until}. To lift that, run `{lift}`."),
        None => format!("The shadow rule {rule} would suspend {named} until {until}. It rejects no request."),
    };
    json!({
        "type": "caller.suspended",
        "suspension": suspension.id,
        "rule": suspension.rule.as_str(),
        "shadow": is_shadow,
        "kind": who.kind(),
        "caller": caller,
        "consumer": consumer.map(Name::as_str),
        "since": time(suspension.since),
        "until": until,
        "lift": lift,
        "text": text,
    })
}

fn summary(window: &NoticeWindow) -> Value {
    let (since, count) = (time(window.since), window.omitted);
    let rules: BTreeMap<&str, u64> =
        window.omitted_by_rule.iter().map(|(rule, count)| (rule.as_str(), *count)).collect();
    let listed = Vec::from_iter(rules.iter().map(|(rule, count)| format!("{count} by {}", quoted(rule)))).join(", ");
    json!({
        "type": "caller.suspended.summary",
        "count": count,
        "rules": rules,
        "since": since,
        "until": time(window.end()),
        "text": format!("Suspensions without a notice in the minute from {since}: {listed}. Run `quoratectl suspensions list`."),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Wall;

    fn body(number: u64, notice: &SuspensionNotice) -> Value {
        let (id, body) = message(&Registry::default(), number, notice);
        let body: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(body["id"], id);
        body
    }

    #[test]
    fn a_shadow_notice_has_no_command_and_its_caller_stays_text() {
        let suspension =
            Suspension { id: 7, rule: Name::new("r").unwrap(), since: Wall(0), until: Wall(1_000), node: 1 };
        let who = Suspended::Subject("corp/<!channel>\n".into());
        let notice = SuspensionNotice::Begun { who, consumer: None, suspension, is_shadow: true };
        let sent = body(1, &notice);
        assert_eq!(
            sent["text"],
            "The shadow rule `r` would suspend the subject `corp/&lt;!channel&gt; ` until 1970-01-01T00:00:01Z. It \
             rejects no request."
        );
        assert_eq!([&sent["shadow"], &sent["lift"]], [&json!(true), &Value::Null]);
        assert_ne!(sent["id"], body(2, &notice)["id"]);
    }

    #[test]
    fn a_summary_counts_the_suspensions_of_each_rule() {
        let omitted_by_rule = [("a", 2), ("b", 3)].map(|(rule, count)| (Name::new(rule).unwrap(), count)).into();
        let window = NoticeWindow { since: Wall(0), announced: 20, omitted: 5, omitted_by_rule };
        let sent = body(1, &SuspensionNotice::Summary(window));
        assert_eq!([&sent["type"], &sent["until"]], ["caller.suspended.summary", "1970-01-01T00:01:00Z"]);
        assert_eq!([&sent["count"], &sent["rules"]], [&json!(5), &json!({ "a": 2, "b": 3 })]);
    }
}
