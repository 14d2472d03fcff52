//! The verdicts on typical counts, each beside the nearest counts that get another one.

use super::*;

/// `served=90 upstream=10`.
fn counts(text: &str) -> WatchedCounts {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    WatchedCounts(pairs.map(|(cause, requests)| (cause.to_owned(), requests.parse().unwrap())).collect())
}

/// `before` has the five minutes, and maybe the lead-in. `controls` is `before > after`, or only the second.
fn route(before: &[&str], after: &str, controls: &str) -> WatchedRoute {
    WatchedRoute {
        name: "orders".to_owned(),
        causes: ["no-route", "upstream", "limited"].map(str::to_owned).into(),
        before: [0, 0, 1].map(|window| counts(before.get(window).unwrap_or(&""))),
        lead_ins: 5.0,
        after: counts(after),
        controls: <[&str; 2]>::from(controls.split_once('>').unwrap_or(("", controls))).map(counts),
        relatives: WatchedCounts::default(),
    }
}

fn verdict(routes: &[WatchedRoute]) -> &'static str {
    match judge(routes) {
        TrafficVerdict::Broken(_) => "broken",
        TrafficVerdict::Doubtful { .. } => "doubtful",
        TrafficVerdict::Unharmed { .. } => "unharmed",
        TrafficVerdict::TooLittle { .. } => "too little",
    }
}

#[test]
fn only_a_clear_increase_that_the_change_can_cause_is_blamed_on_it() {
    for (why, before, after, controls, expected) in [
        ("a mistyped path", &["served=100"][..], "no-route=20", "", "broken"),
        ("little traffic, all lost", &["served=5"], "no-route=8", "", "broken"),
        ("a fifth fails", &["served=990 upstream=10"], "served=80 upstream=20", "served=50", "broken"),
        ("worse than a bad baseline", &["served=50 upstream=50"], "upstream=100", "", "broken"),
        ("noise", &["served=95 upstream=5"], "served=17 upstream=3", "", "unharmed"),
        ("a small increase", &["served=99000 upstream=1000"], "served=95000 upstream=5000", "", "unharmed"),
        ("every order, which is one request in 13", &["served=1300"], "served=600 no-route=50", "", "doubtful"),
        ("five of a new kind", &["served=9000 limited=9"], "served=9000 forbidden=5", "", "doubtful"),
        ("four of a new kind", &["served=9000 limited=9"], "served=9000 forbidden=4", "", "unharmed"),
        ("five of a known kind", &["served=9000 limited=9"], "served=9000 limited=5", "", "unharmed"),
        ("failing before", &["upstream=100"], "upstream=100", "", "unharmed"),
        ("failing since a moment", &["served=900 upstream=9", "upstream=9"], "upstream=100", "", "unharmed"),
        ("another cause before", &["unreachable=100"], "served=60 upstream=40", "", "doubtful"),
        ("a cause that it cannot have", &["served=100"], "unreachable=100", "", "doubtful"),
        (
            "routine errors are no outage",
            &["served=100"],
            "upstream=100",
            "served=4 upstream=6 > served=4 upstream=6",
            "broken",
        ),
        ("a scanner beside the clients", &["served=900", "served=20"], "served=97 upstream=400", "", "doubtful"),
        ("a fifth fails and is retried", &["served=900", "served=20"], "served=80 upstream=60", "", "broken"),
        ("a quiet route's usual burst", &["served=60 limited=20"], "served=1 limited=20", "", "doubtful"),
        ("far more than its burst", &["served=60 limited=20"], "limited=60", "", "broken"),
        (
            "routine rejections",
            &["served=600 limited=400", "served=12 limited=8"],
            "served=55 limited=45",
            "",
            "unharmed",
        ),
        (
            "a new kind beside routine ones",
            &["served=12 limited=12", "served=2 limited=4"],
            "limited=30 no-route=30",
            "",
            "broken",
        ),
        ("only routine ones are left", &["served=12 limited=12", "served=2 limited=4"], "limited=60", "", "doubtful"),
        ("repaired, and broken again", &["served=20 upstream=900", "served=20"], "upstream=100", "", "doubtful"),
        ("untouched routes fail too", &["served=100"], "upstream=100", "served=2 upstream=8", "doubtful"),
        ("a stray error there is no outage", &["served=100"], "upstream=100", "upstream=1", "broken"),
        ("an outage excuses no typo", &["served=100"], "no-route=100", "upstream=10", "broken"),
        ("too few failures", &["served=100"], "no-route=4", "", "too little"),
        ("no baseline", &["served=4"], "upstream=100", "", "too little"),
        ("no traffic", &[""], "", "", "too little"),
    ] {
        assert_eq!(verdict(&[route(before, after, controls)]), expected, "{why}");
    }
}

#[test]
fn only_excused_failures_can_pass() {
    let busy = route(&["served=9000"], "served=5000", "");
    for (cause, expected) in [
        ("revoked", "unharmed"),
        ("excluded", "unharmed"),
        ("credential", "unharmed"),
        ("cluster", "doubtful"),
        ("of-a-newer-release", "doubtful"),
    ] {
        assert_eq!(verdict(&[busy.clone(), route(&["served=50"], &format!("{cause}=50"), "")]), expected, "{cause}");
    }
    let other_header =
        WatchedRoute { causes: vec![CREDENTIAL.to_owned()], ..route(&["served=50"], "credential=9", "") };
    assert_eq!(verdict(&[other_header]), "broken");
    for (before, after) in [("served=50", "no-route=4"), ("served=2", "no-route=50")] {
        assert_eq!(verdict(&[busy.clone(), route(&[before], after, "")]), "doubtful", "{before}");
    }
}

#[test]
fn an_untouched_route_speaks_against_a_change_only_with_rejections_in_place_of_responses() {
    for (after, is_told) in [("forbidden=100", true), ("served=100 forbidden=100", false), ("upstream=100", false)] {
        assert_eq!(route(&["served=900", "served=20"], after, "").side_effect().is_some(), is_told, "{after}");
    }
}

#[test]
fn an_untouched_route_reports_a_new_kind_only_if_the_change_can_cause_it() {
    for (after, is_told) in [("served=900 spelling=5", true), ("served=900 limited=5", false)] {
        let untouched = WatchedRoute { causes: vec![SPELLING.to_owned()], ..route(&["served=900"], after, "") };
        assert_eq!(untouched.side_effect().is_some(), is_told, "{after}");
    }
}

#[test]
fn a_route_that_takes_over_routine_failures_is_not_blamed() {
    for (relatives, expected) in [("served=40", "doubtful"), ("served=20 upstream=20", "broken")] {
        let heir = route(&["served=200 upstream=100", "served=8 upstream=4"], "upstream=20", "");
        assert_eq!(verdict(&[WatchedRoute { relatives: counts(relatives), ..heir }]), expected, "{relatives}");
    }
}

#[test]
fn a_busy_route_does_not_hide_a_small_one_and_small_ones_add_up() {
    let (busy, small) = (route(&["served=9000"], "served=5000", ""), route(&["served=50"], "no-route=9", ""));
    let TrafficVerdict::Broken(found) = judge(&[busy, small]) else { panic!() };
    let told: Vec<String> = found.iter().map(Regression::sentence).collect();
    assert_eq!(told, ["9 of 9 requests to orders found no route (before: 0 of 50)"]);
    assert_eq!(verdict(&vec![route(&["served=20"], "no-route=2", ""); 4]), "broken");
}
