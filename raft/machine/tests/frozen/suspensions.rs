//! The values of the variants for the options of suspension rules. Each list continues the one of the same name in
//! `teams.rs` or `zones.rs`.

use machine::{
    Name, Record, RecordKey, Wall,
    limit::{Rate, Rule},
    outcome::Field,
    resource::Change,
    suspension::{
        Suspended, Suspension, SuspensionOptions, SuspensionRule,
        notice::{NoticeWindow, SuspensionNotice},
    },
};

pub(super) const FIELD: Field = Field::SuspendedMax;
const OPTIONS: SuspensionOptions = SuspensionOptions { is_shadow: true, notifies: false, suspended_max: Some(130) };
const WHO: Suspended = Suspended::Ipv4([192, 0, 2, 131]);

pub(super) fn change() -> Change {
    let rule = Rule::Rate(Rate { tokens: 132, period_us: 133, burst: 134 });
    Change::PutSuspensionWithOptions {
        name: name("logins"),
        bytes: [1, 2].into(),
        rule,
        lasts_ms: 135,
        options: OPTIONS,
    }
}

pub(super) fn record_keys() -> Vec<RecordKey> {
    vec![RecordKey::ShadowSuspension(name("logins"), WHO), RecordKey::SuspensionNotice(136), RecordKey::NoticeWindow]
}

pub(super) fn rule_record_key() -> RecordKey {
    RecordKey::RuleSuspension(WHO, name("logins"))
}

pub(super) fn records() -> Vec<Record> {
    vec![
        Record::SuspensionRuleWithOptions(SuspensionRule { lasts_ms: 137, options: <_>::default() }, OPTIONS),
        Record::SuspensionNotice(notices().remove(0).into()),
        Record::NoticeWindow(window()),
    ]
}

pub(super) fn notices() -> Vec<SuspensionNotice> {
    let suspension = Suspension { id: 138, rule: name("logins"), since: Wall(139), until: Wall(140), node: 141 };
    vec![
        SuspensionNotice::Begun { who: WHO, consumer: Some(name("acme")), suspension, is_shadow: true },
        SuspensionNotice::Summary(window()),
    ]
}

fn window() -> NoticeWindow {
    NoticeWindow { since: Wall(142), announced: 143, omitted: 144, omitted_by_rule: [(name("logins"), 145)].into() }
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}
