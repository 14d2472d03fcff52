//! The rows of `docs/maxima.md`. Each value comes from the product's constant; the words beside it are written here.

use super::{assert_current, row};
use machine::{Name, adjustment, cap, plan, usage};
use std::{collections::BTreeSet, fs, path::Path};

/// The constants of `cap.rs` that have no row. They bound the cluster's own messages and work, or follow from a row.
const INTERNAL: &[&str] = &[
    "CHANGES_PER_APPLY_MAX",
    "APPLY_BYTES_MAX",
    "STAGED_PARTS_MAX",
    "STAGED_KEPT_MS",
    "ADDRESS_TERM_MS",
    "KEY_SET_SOURCE_BYTES_MAX",
    "SEALED_BYTES_MAX",
    "KEYS_PER_USE_REPORT_MAX",
    "SUSPENSIONS_AUDITED_MAX",
    "NOTES_MAX",
    "NOTE_BYTES_MAX",
    "PUBLIC_KEY_BYTES_MAX",
    "AUDIT_CHAINED_AT_ONCE_MAX",
    "REQUEST_AHEAD_MAX_MS",
    "JOIN_TOKEN_KEPT_MS",
    "NO_ROOM_DUE_US",
    "ACQUIRES_PER_ENTRY_MAX",
    "WANTS_PER_ACQUIRE_MAX",
    "REPORTS_PER_ACQUIRE_MAX",
    "WAITING_MAX",
    "ALLOWANCES_PER_BUCKET_MAX",
    "EXPIRED_ALLOWANCES_MAX",
    "TERMS_MAX_US",
    "SHARES_MAX",
    "PLACE_HOLDERS_MAX",
    "DIVISION_FILL_MAX_US",
    "DIVISION_LASTS_MAX_US",
    "RECALLS_PER_ENTRY_MAX",
    "SHARES_PAUSE_US",
    "QUOTA_SHARE_PART",
    "CROWDED_SWEEP_PER_ENTRY_MAX",
    "EVICTED_PER_INSERT_MAX",
    "SWEEP_PER_ENTRY_MAX",
    "FORGIVEN_SUBJECTS_MAX",
];

#[test]
fn the_page_of_maxima_is_current() {
    assert_current("maxima.md", &rows());
}

/// Each row with its heading.
pub(super) fn rows() -> Vec<(&'static str, String)> {
    let sections = [
        ("Resources", resources()),
        ("Consumers and keys", consumers_and_keys()),
        ("Tokens", tokens()),
        ("Suspensions", suspensions()),
        ("Limits and billing", limits_and_billing()),
        ("The cluster", cluster()),
        ("History and audit", history_and_audit()),
        ("The admin API", admin_api()),
    ];
    let rows = sections.into_iter().flat_map(|(heading, rows)| rows.into_iter().map(move |text| (heading, text)));
    rows.collect()
}

#[test]
fn every_cap_has_a_row_or_is_internal() {
    let caps = source("raft/machine/src/cap.rs");
    let all: BTreeSet<&str> = caps.lines().filter_map(|line| line.strip_prefix("pub const ")).map(first_word).collect();
    // A row is the only place where this file writes the path of a cap.
    let listed: BTreeSet<&str> =
        include_str!("maxima.rs").split(concat!("cap", "::")).skip(1).map(first_word).collect();
    let wrong = Vec::from_iter(all.iter().copied().filter(|name| listed.contains(name) == INTERNAL.contains(name)));
    assert!(wrong.is_empty(), "each of {wrong:?} needs either a row or a place in INTERNAL");
    let gone = Vec::from_iter(INTERNAL.iter().copied().filter(|name| !all.contains(name)));
    assert!(gone.is_empty(), "cap.rs no longer has {gone:?}");
}

fn resources() -> Vec<String> {
    vec![
        row(&["Length of a name", &bytes(Name::BYTES_MAX), "It is rejected."]),
        row(&[
            "Resources of one kind, such as routes; consumers have their own maximum",
            &count(cap::DOCUMENTS_PER_KIND_MAX),
            "The change is rejected.",
        ]),
        row(&["Stored size of one resource", &bytes(cap::DOCUMENT_BYTES_MAX), "The change is rejected."]),
        row(&["Stored size of one API description", &bytes(cap::API_BYTES_MAX), "The change is rejected."]),
        row(&["Reported addresses of one upstream", &count(cap::ADDRESSES_PER_SET_MAX), "The report is rejected."]),
        row(&["Addresses in one report", &count(cap::ADDRESSES_PER_REPORT_MAX), "The report is rejected."]),
        row(&["Reported addresses of all upstreams", &count(cap::ADDRESSES_MAX), "The report is rejected."]),
        row(&["Secrets", &count(cap::SECRETS_MAX), "A further one is rejected."]),
        row(&["Size of a secret", &bytes(cap::SECRET_BYTES_MAX), "It is rejected."]),
        row(&[
            "Paths of one route that are purged from the cache one by one",
            &count(cap::PURGED_PATHS_MAX),
            "The whole route is purged.",
        ]),
    ]
}

fn consumers_and_keys() -> Vec<String> {
    vec![
        row(&["Consumers", &count(cap::CONSUMERS_MAX), "A further one is rejected."]),
        row(&["Barred names of deleted consumers", &count(cap::BARRED_NAMES_MAX), "The oldest is released."]),
        row(&["Further barred names of each team", &count(cap::BARRED_NAMES_PER_TEAM_MAX), "The oldest is released."]),
        row(&["API keys", &count(cap::KEYS_MAX), "A further one is rejected."]),
        row(&[
            "Roles, attributes or certificates of a consumer, each; scopes of a key",
            &count(cap::LABELS_MAX),
            "The change is rejected.",
        ]),
        row(&[
            "An attribute's value, a key's name, a change's message, a suspension's reason or a purged path",
            &bytes(cap::LABEL_BYTES_MAX),
            "It is rejected.",
        ]),
        row(&[
            "Overlap of a rotated key's two secrets",
            &millis(declared("node/admin/src/keys.rs", "OVERLAP_MAX_MS")),
            "The rotation is rejected.",
        ]),
    ]
}

fn tokens() -> Vec<String> {
    vec![
        row(&["An issuer's fetched keys", &bytes(cap::KEY_SET_BYTES_MAX), "The fetched set is rejected."]),
        row(&["An issuer's `clock_skew`", &millis(cap::CLOCK_SKEW_MAX_MS), "It is rejected."]),
        row(&[
            "Lifetime of a signed token",
            &millis(cap::TOKEN_LIFE_MAX_MS),
            "The token is rejected, unless its issuer has `any_lifetime`.",
        ]),
        row(&["A token's subject or id", &bytes(cap::REVOKED_TEXT_BYTES_MAX), "The token is rejected."]),
        row(&[
            "Revocations of tokens and certificates",
            &count(cap::REVOCATIONS_MAX - cap::REVOCATIONS_RESERVED),
            "Only all tokens of an issuer can still be revoked.",
        ]),
        row(&[
            "Revocations, including those of whole issuers",
            &count(cap::REVOCATIONS_MAX),
            "A further one is rejected.",
        ]),
        row(&[
            "Revocations up to which old ones are kept one by one",
            &count(cap::REVOCATIONS_LASTING_MAX),
            "An old one is [merged into a revocation of its issuer](rules/access.md#many-revocations).",
        ]),
    ]
}

fn suspensions() -> Vec<String> {
    vec![
        row(&[
            "Suspensions by rules",
            &count(cap::SUSPENSIONS_MAX),
            "A new suspension replaces the one that expires first.",
        ]),
        row(&[
            "Callers that shadow rules list",
            &count(cap::SHADOW_SUSPENSIONS_MAX),
            "Further callers are not listed.",
        ]),
        row(&[
            "Manual suspensions, for each team and for the rest of the cluster",
            &count(cap::MANUAL_SUSPENSIONS_MAX),
            "A further one is rejected.",
        ]),
        row(&["Length of a suspension", &millis(cap::SUSPENSION_MS_MAX), "It is rejected."]),
        row(&[
            "Notices of suspensions in a minute",
            &count(cap::SUSPENSION_NOTICES_PER_MINUTE_MAX),
            "Further ones are counted in a summary.",
        ]),
        row(&["Undelivered notices of suspensions", &count(cap::SUSPENSION_NOTICES_MAX), "The oldest is dropped."]),
    ]
}

fn limits_and_billing() -> Vec<String> {
    vec![
        row(&["Limits of a route", &count(cap::PARTS_PER_WANT_MAX), "The route is rejected."]),
        row(&["Amount of a rate, burst, quota or grant", &count(cap::LIMIT_TOKENS_MAX), "It is rejected."]),
        row(&["Period of a rate", &millis(cap::LIMIT_PERIOD_MAX_US / 1_000), "It is rejected."]),
        row(&[
            "Requests that a node [delays](rules/limits.md#delays)",
            &format!("1/{} of `requests_max`", declared("node/gateway/src/state/limit/delays.rs", "DELAYED_PART")),
            "A further one gets 429. One subject gets at most half of them.",
        ]),
        row(&["Plans of a limit", &count(plan::PLANS_MAX), "The limit is rejected."]),
        row(&["A quota's `keep_windows`", &count(plan::WINDOWS_KEPT_MAX), "It is rejected."]),
        row(&[
            "Buckets of all cluster-wide rates and quotas; a full bucket need not be stored",
            &count(cap::BUCKETS_MAX),
            "A subject that needs a new bucket gets no tokens.",
        ]),
        row(&[
            "Buckets of `in_flight` limits in which nodes hold places",
            &count(cap::PLACE_BUCKETS_MAX),
            "A new bucket gets no places.",
        ]),
        row(&["Length of a bucket's subject", &bytes(cap::SUBJECT_BYTES_MAX), "It is counted under its hash."]),
        row(&[
            "Rates that are divided for a [crowd](rules/limits.md#crowds)",
            &count(cap::DIVISIONS_MAX),
            "The subjects of a further rate get buckets.",
        ]),
        row(&[
            "Subjects with an override, a grant or credit, over all limits",
            &count(adjustment::ADJUSTMENTS_MAX),
            "The command for a further subject is rejected.",
        ]),
        row(&[
            "Ids of grants that one subject remembers",
            &count(adjustment::GRANT_IDS_MAX),
            "A grant with a new id is rejected.",
        ]),
        row(&["Length of a grant's id", &bytes(adjustment::GRANT_ID_BYTES_MAX), "The grant is rejected."]),
        row(&[
            "Pairs of a quota and a subject with [usage records](rules/limits.md#retention-of-records)",
            &count(usage::HISTORIES_MAX),
            "A customer's record displaces the oldest. Any other further pair gets none.",
        ]),
        row(&[
            "Such pairs, for a quota that is not monthly to add one",
            &count(usage::SHORT_HISTORIES_MAX),
            "Only customers and monthly quotas get records for further subjects.",
        ]),
        row(&["Undelivered notices of usage", &count(usage::NOTICES_MAX), "The oldest is dropped."]),
    ]
}

fn cluster() -> Vec<String> {
    vec![
        row(&["Members", &count(cap::MEMBERS_MAX), "A further node cannot join."]),
        row(&["A member's address or zone", &bytes(cap::MEMBER_TEXT_BYTES_MAX), "It is rejected."]),
        row(&["Leader zones", &count(cap::LEADER_ZONES_MAX), "The setting is rejected."]),
        row(&["Join tokens", &count(cap::JOIN_TOKENS_MAX), "A new one replaces an expired one, or is rejected."]),
        row(&["CAs of the cluster", &count(cap::AUTHORITIES_MAX), "A further one is rejected."]),
        row(&["A CA's certificate, in PEM", &bytes(cap::CERTIFICATE_BYTES_MAX), "It is rejected."]),
        row(&[
            "Operators",
            &count(cap::OPERATORS_MAX),
            "A further one is rejected. A login first removes an expired user of single sign-on.",
        ]),
        row(&["Known users of single sign-on", &count(cap::OPERATOR_SUBJECTS_MAX), "A further one cannot log in."]),
        row(&[
            "Certificates of an operator",
            &count(cap::CERTIFICATES_PER_OPERATOR_MAX),
            "A new one [displaces another](rules/tools.md#copies-of-a-context).",
        ]),
    ]
}

fn history_and_audit() -> Vec<String> {
    vec![
        row(&["Changes in the [history](history.md)", &count(cap::HISTORY_MAX), "The oldest are dropped."]),
        row(&["Size of the history", &bytes(cap::HISTORY_BYTES_MAX), "The oldest changes are dropped."]),
        row(&[
            "Size of what one change replaces",
            &bytes(cap::HISTORY_CHANGE_BYTES_MAX),
            "It needs [consent](resources.md#consent), and the history starts again.",
        ]),
        row(&["The setting `audit_entries_max`", &count(cap::AUDIT_ENTRIES_MAX), "It is rejected."]),
        row(&[
            "An audit entry's subject",
            &bytes(cap::AUDIT_SUBJECT_BYTES_MAX),
            "That of a change continues in further entries.",
        ]),
    ]
}

fn admin_api() -> Vec<String> {
    vec![
        row(&[
            "Size of a request, except one with resource files",
            &bytes(declared("node/admin/src/lib.rs", "REQUEST_BYTES_MAX")),
            "It is rejected.",
        ]),
        row(&[
            "Resource files in a request",
            &count(declared("node/admin/src/resource_files.rs", "FILES_MAX")),
            "The request is rejected.",
        ]),
        row(&[
            "Total size of those files",
            &bytes(declared("node/resources/src/tree.rs", "TEXT_BYTES_MAX")),
            "The request is rejected.",
        ]),
        row(&["Keys in one import request", &count(cap::KEYS_PER_IMPORT_MAX), "The request is rejected."]),
        row(&[
            "Policy test cases in a request",
            &count(declared("node/admin/src/policies.rs", "CASES_MAX")),
            "The request is rejected.",
        ]),
        row(&[
            "Consumers on a page",
            &count(declared("node/admin/src/consumers.rs", "PAGE_MAX")),
            "The page has the maximum.",
        ]),
        row(&["Keys on a page", &count(declared("node/admin/src/keys.rs", "PAGE_MAX")), "The page has the maximum."]),
        row(&[
            "Revisions on a page",
            &count(declared("node/admin/src/history.rs", "REVISIONS_MAX")),
            "The request is rejected.",
        ]),
        row(&[
            "Subjects on a page of a usage report",
            &count(declared("node/admin/src/limits.rs", "PAGE_SUBJECTS_MAX")),
            "The request is rejected.",
        ]),
        row(&[
            "Usage records on a page",
            &count(declared("node/admin/src/usage_records.rs", "PAGE_RECORDS_MAX")),
            "The request is rejected.",
        ]),
        row(&["Age of a write's request id", &millis(cap::REQUEST_AGE_MAX_MS), "The write is rejected."]),
        row(&[
            "Writes whose outcomes are remembered for retries",
            &count(cap::REQUESTS_MAX - cap::REQUESTS_RESERVED),
            "Writes are rejected until older ones expire. Revocations still succeed.",
        ]),
    ]
}

/// Reads a constant that this package cannot import. It must be a number, or a product of numbers.
fn declared(file: &str, name: &str) -> u64 {
    let text = source(file);
    let (_, rest) = text.split_once(&format!("const {name}: ")).unwrap_or_else(|| panic!("{file} has no {name}"));
    let expression = rest.split_once(" = ").unwrap().1.split_once(';').unwrap().0;
    expression.split(" * ").map(|factor| factor.replace('_', "").parse::<u64>().expect(name)).product()
}

fn source(file: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)).expect(file)
}

fn first_word(text: &str) -> &str {
    text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').next().unwrap_or_default()
}

fn bytes(value: impl TryInto<u64>) -> String {
    in_largest_unit(number(value), &[(1024 * 1024, "MiB"), (1024, "KiB"), (1, "bytes")])
}

fn millis(value: u64) -> String {
    in_largest_unit(value, &[(86_400_000, "d"), (60_000, "min"), (1, "ms")])
}

/// Uses the first of `units` that divides the value.
fn in_largest_unit(value: u64, units: &[(u64, &str)]) -> String {
    let (size, unit) = units.iter().copied().find(|(size, _)| value.is_multiple_of(*size)).unwrap();
    format!("{} {unit}", count(value / size))
}

/// Writes a number with commas between its thousands.
fn count(value: impl TryInto<u64>) -> String {
    let digits = number(value).to_string();
    let groups = digits.as_bytes().rchunks(3).rev().map(|group| std::str::from_utf8(group).unwrap());
    Vec::from_iter(groups).join(",")
}

fn number(value: impl TryInto<u64>) -> u64 {
    value.try_into().unwrap_or_else(|_| panic!("a maximum fits in 64 bits"))
}
