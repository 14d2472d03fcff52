//! JSON masking, with input in chunks of any size.

use super::*;
use crate::{MaskRule, Replacement, ValueKind};
use proptest::prelude::*;

fn rules(rules: &[(&[&str], &[ValueKind], &str)]) -> Arc<MaskRules> {
    let rule = |(fields, find, with): &(&[&str], &[ValueKind], &str)| MaskRule {
        fields: fields.iter().map(|field| field.parse().unwrap()).collect(),
        find: find.to_vec(),
        headers: Vec::new(),
        with: Replacement::from((*with).to_owned()),
    };
    Arc::new(MaskRules::new(rules.iter().map(rule).collect()))
}

/// The masked output for a response that arrives in chunks of `piece` bytes.
fn masked(rules: &Arc<MaskRules>, text: &[u8], piece: usize) -> Result<String, MaskError> {
    let mut masker = JsonMasker::new(Arc::clone(rules), u64::MAX);
    let mut out = Vec::new();
    for piece in text.chunks(piece) {
        masker.push(piece, &mut out)?;
    }
    masker.finish(&mut out)?;
    Ok(String::from_utf8(out).unwrap())
}

fn check(rules: &Arc<MaskRules>, text: &str, expected: &str) {
    for piece in [1, 2, 3, 7, 1000] {
        assert_eq!(masked(rules, text.as_bytes(), piece).as_deref(), Ok(expected), "{text} by {piece}");
    }
}

#[test]
fn fields_are_masked_and_all_else_stays_as_it_was() {
    let rules = rules(&[(&["customer.card", "**.ssn"], &[], "last4"), (&["*.note"], &[], "-")]);
    check(
        &rules,
        r#" { "customer" : {"card": "4111-1111-1111-1234", "name":"\u00e9\"" , "n": 1.50e3},"card":"open" } "#,
        r#" { "customer" : {"card": "***1234", "name":"\u00e9\"" , "n": 1.50e3},"card":"open" } "#,
    );
    // Array elements have the path of their array. Values other than strings are masked as a whole, except `null`.
    check(
        &rules,
        r#"{"customer":[{"card":123456789012},{"card":true},{"card":null},{"card":{"a":["}",{"b":"]"}]}},7]}"#,
        r#"{"customer":[{"card":"***9012"},{"card":"***"},{"card":null},{"card":"***"},7]}"#,
    );
    // `**` matches at any depth, including zero. Escaped and duplicate names match too.
    check(
        &rules,
        r#"[{"ssn":"1","a":{"s\u0073n":"123456789","b":[[{"ssn":2,"ssn":"3"}]]}},{"x":{"note":"n","y":{"note":"n"}}}]"#,
        r#"[{"ssn":"***","a":{"s\u0073n":"***6789","b":[[{"ssn":"***","ssn":"***"}]]}},{"x":{"note":"-","y":{"note":"n"}}}]"#,
    );
}

#[test]
fn a_json_path_masks_its_field_and_a_member_of_that_very_name() {
    for (path, text) in [
        ("$.a", r#"{"a":7,"$":{"a":7},"b":{"a":1}}"#),
        ("b[].a", r#"{"b":[{"a":7}],"b[]":{"a":7},"a":1}"#),
        ("$.b[0].a", r#"{"b":[{"a":7},{"a":7}]}"#),
        ("$[*].a", r#"[{"a":7,"b":1}]"#),
        ("$..a", r#"{"a":7,"b":{"a":7}}"#),
        ("$['a.b'].c", r#"{"a.b":{"c":7},"a":{"b":{"c":1}}}"#),
    ] {
        check(&rules(&[(&["other", path], &[], "-")]), text, &text.replace('7', "\"-\""));
    }
}

/// In each text, the sevens are to be masked.
#[test]
fn a_path_masks_the_fields_of_each_of_its_readings() {
    for (path, text) in [
        ("a.*.s", r#"{"a":[{"s":7,"t":1},{"k":{"s":7}},[{"s":7}]],"s":1}"#),
        ("a.*.s", r#"{"a":{"k":{"s":7},"l":[{"s":7}],"s":1}}"#),
        ("*.s", r#"[{"s":7,"t":1}]"#),
        ("**.a.*.s", r#"{"x":[{"a":[{"s":7}]}]}"#),
        ("a.*.*.s", r#"{"a":[[{"s":7}],{"s":1}]}"#),
        ("a.*", r#"{"a":[7,null,{"k":7},[7]],"b":[1]}"#),
        ("a.**", r#"[{"a":[7,7]},{"a":7},{"b":1}]"#),
        ("a[*].s", r#"{"a":{"k":{"s":7},"s":7}}"#),
        ("a[].s", r#"{"a":[{"s":7,"k":{"s":1}}]}"#),
        ("a.b.s", r#"{"a.b.s":7,"a.b":{"s":7},"a":{"b.s":7},"a.b.s.t":1,"b.s":1}"#),
        ("**.s", r#"{"a.s":7,"s.a":1}"#),
    ] {
        check(&rules(&[(&[path], &[], "-")]), text, &text.replace('7', "\"-\""));
    }
    check(&rules(&[(&["a.*"], &[], "-")]), r#"{"a":["x","{"]}"#, r#"{"a":["-","-"]}"#);
}

#[test]
fn a_path_leads_into_json_within_a_string() {
    let quoted = |text: &str| serde_json::json!({ "a": text }).to_string();
    for path in ["a.s", "**.s"] {
        let rules = rules(&[(&[path], &[], "-")]);
        for (text, expected) in [
            (r#"{"s": 1, "t": "é"}"#, r#"{"s": "-", "t": "é"}"#),
            (r#"[note] [{"s":"x"}] {"#, r#"[note] [{"s":"-"}] {"#),
            (r#"{"t":1,"s":"12"#, "***"),
            (r#"{"t": NaN, "s": 1}"#, "***"),
            ("{'s': 1}", "***"),
            (&format!(r#"{} {{"s": 1}}"#, "[x".repeat(300)), "***"),
            ("[1, 2", "[1, 2"),
            ("", ""),
        ] {
            check(&rules, &quoted(text), &quoted(expected));
        }
        check(&rules, r#"{"a":"{\u0022t\":\/}"}"#, r#"{"a":"{\u0022t\":\/}"}"#);
    }
    let deep = (0..6).fold(r#"{"s":"secret"}"#.to_owned(), |text, _| quoted(&text));
    assert!(!masked(&rules(&[(&["**.s"], &[], "-")]), deep.as_bytes(), 9).unwrap().contains("secret"));
}

#[test]
fn names_and_searched_strings_that_cannot_be_read_are_rejected() {
    let (fields, find) = (rules(&[(&["tél"], &[], "-")]), rules(&[(&[], &[ValueKind::Email], "-")]));
    assert_eq!(masked(&fields, b"{\"t\xe9l\":1}", 3), Err(MaskError::NotUtf8));
    assert_eq!(masked(&fields, br#"{"t\xe9l":1}"#, 3), Err(MaskError::NotJson));
    assert_eq!(masked(&find, b"[\"a@m\xfcller.example\"]", 3), Err(MaskError::NotUtf8));
    assert_eq!(masked(&find, br#"["a\u{40}b.example"]"#, 3), Err(MaskError::NotJson));
    check(&fields, r#"{"tél":1}"#, r#"{"tél":"-"}"#);
    let long = format!("[\"{}\"]", "é".repeat(HELD_BYTES_MAX));
    assert_eq!(masked(&find, long.as_bytes(), 4097).unwrap(), r#"["***"]"#);
}

#[test]
fn newline_delimited_json_is_read_under_its_usual_types() {
    for media in ["application/x-ndjson", "application/ndjson", "application/jsonl"] {
        assert!(rules(&[(&["a"], &[], "-")]).masker(1, media).is_some(), "{media}");
    }
}

#[test]
fn hashes_are_deterministic_and_depend_on_the_key() {
    let hashing = |key: Option<&[u8]>| {
        let rules = rules(&[(&["email", "n"], &[], "hash"), (&[], &[ValueKind::Card], "hash")]);
        assert!(rules.set_key(0, key), "the first is news");
        assert!(!rules.set_key(0, key));
        rules.set_key(1, key);
        rules
    };
    let text = r#"{"email":"ann@example.com","b":{"email":1},"n":7,"note":"to 4111111111111111"}"#;
    // openssl dgst -sha256 -hmac "a key of the right length"
    let expected = r#"{"email":"64f7b38026319400f0306935ab3c0640","b":{"email":1},"n":"9f024cf13ac653c11dc9e1efe7ccbf1f","note":"to 2b5fad796947c1f31da42da40b0cc5a7"}"#;
    check(&hashing(Some(b"a key of the right length")), text, expected);
    assert_ne!(masked(&hashing(Some(b"another key of that length")), text.as_bytes(), 9).unwrap(), expected);
    check(&hashing(Some(b"a key of the right length")), r#"{"n":true}"#, r#"{"n":"***"}"#);
    // Without a key, the value is replaced by `***`.
    check(&hashing(None), text, r#"{"email":"***","b":{"email":1},"n":"***","note":"to ***"}"#);
}

#[test]
fn a_trailing_double_star_masks_each_child_of_a_field() {
    let rules = rules(&[(&["a.**"], &[], "***")]);
    check(&rules, r#"{"a":{"b":1,"c":{"d":2}},"e":3}"#, r#"{"a":{"b":"***","c":"***"},"e":3}"#);
}

#[test]
fn values_are_found_in_strings_names_and_numbers() {
    let rules = rules(&[(&[], &[ValueKind::Email, ValueKind::Iban], "***"), (&[], &[ValueKind::Card], "last4")]);
    check(
        &rules,
        r#"{"a":"write to x\u0040example.com, \"soon\"","b@example.com":[4111111111111111,"DE89 3704 0044 0532 0130 00"]}"#,
        r#"{"a":"write to ***, \"soon\"","***":["***1111","***"]}"#,
    );
    // Values without a match are copied verbatim, even with half a surrogate pair.
    check(&rules, r#"["\u0041\ud83d\/",4111111111111112]"#, r#"["\u0041\ud83d\/",4111111111111112]"#);
}

#[test]
fn text_too_long_to_scan_is_masked_or_rejected() {
    let long = format!(r#"{{"a":"{}","b":1}}"#, "x".repeat(HELD_BYTES_MAX + 1));
    let found = rules(&[(&[], &[ValueKind::Email], "-")]);
    assert_eq!(masked(&found, long.as_bytes(), 4096).unwrap(), r#"{"a":"***","b":1}"#);
    let field = rules(&[(&["a"], &[], "last4")]);
    assert_eq!(masked(&field, long.as_bytes(), 4096).unwrap(), r#"{"a":"***","b":1}"#);
    let other = rules(&[(&["b"], &[], "-")]);
    assert_eq!(masked(&other, long.as_bytes(), 4096).unwrap(), long.replace(":1}", ":\"-\"}"));
    let name = format!(r#"{{"{}":1}}"#, "x".repeat(HELD_BYTES_MAX + 1));
    assert_eq!(masked(&other, name.as_bytes(), 4096), Err(MaskError::TooLarge));
    assert_eq!(masked(&other, "[".repeat(1000).as_bytes(), 4096), Err(MaskError::TooLarge));
}

/// The CPU time of this thread in microseconds, which other load on the machine does not inflate.
fn ran_us() -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    text.split(' ').next().unwrap().parse::<u64>().unwrap() / 1_000
}

/// Two cases need no test here: compressed responses are not decompressed, and endless responses are streamed.
#[test]
fn a_hostile_response_costs_less_than_ten_ordinary_ones() {
    const BYTES: usize = 1 << 17;
    let order = r#"{"id":4711,"customer":{"name":"Alice Miller","email":"a@b.example","card":"4111111111111111"},"note":"Please ring the bell"}"#;
    let list = |item: &str| format!("[{}]", vec![item; BYTES / (item.len() + 1)].join(","));
    let deep = format!("{}1{}", r#"{"card":["#.repeat(250), "]}".repeat(250));
    for (what, rules) in [
        ("fields", rules(&[(&["customer.email", "**.card"], &[], "***")])),
        ("find", rules(&[(&[], &[ValueKind::Email, ValueKind::Iban, ValueKind::Card], "***")])),
    ] {
        // Take the best of three runs, because the machine is shared.
        let cost = |text: &str| {
            let runs = (0..3).map(|_| {
                let began = ran_us();
                masked(&rules, text.as_bytes(), 16 * 1024).unwrap();
                ran_us() - began
            });
            runs.min().unwrap()
        };
        let ordinary = cost(&list(order));
        for (hostile, text) in [
            ("deep", list(&deep)),
            ("wide", list("1")),
            ("names", list(r#"{"card":1}"#)),
            ("brackets", format!("[\"{}\"]", "[x".repeat(BYTES / 2))),
            ("digits", format!("[\"{}\"]", "4111 1111-".repeat(BYTES / 10))),
            ("at signs", format!("[\"{}\"]", "a@".repeat(BYTES / 2))),
            ("escapes", format!("[\"{}\"]", r"\u0061\u0040".repeat(BYTES / 12))),
        ] {
            let cost = cost(&text);
            println!("{what}, {hostile}: {:.1} times as much", cost as f64 / ordinary as f64);
            assert!(cost < 10 * ordinary, "{what}, {hostile}: {cost} us, an ordinary one {ordinary}");
        }
    }
}

#[test]
fn invalid_json_is_rejected() {
    let rules = rules(&[(&["ssn"], &[], "***")]);
    for text in [
        "<html>",
        "{ssn:1}",
        "{'ssn':1}",
        r#"{"ssn" 1}"#,
        r#"{"a":1 "ssn":2}"#,
        r#"{"a":1,}"#,
        "[1}",
        "]",
        r#"{"a":/**/1}"#,
        "nul",
        "NaN",
        "+1",
        "1x",
        "{\"a\":\"b\"\u{feff}}",
    ] {
        assert_eq!(masked(&rules, text.as_bytes(), 3), Err(MaskError::NotJson), "{text}");
    }
    for text in ["{", "[1", r#"{"a""#, r#""abc"#, r#""abc\""#] {
        assert_eq!(masked(&rules, text.as_bytes(), 3), Err(MaskError::Truncated), "{text}");
    }
    check(&rules, "", "");
    check(&rules, "{\"ssn\":1}\n{\"ssn\":2}\n3", "{\"ssn\":\"***\"}\n{\"ssn\":\"***\"}\n3");
}

fn json() -> impl Strategy<Value = serde_json::Value> {
    let text = prop_oneof![
        "[a-c]{0,3}",
        "\\PC{0,8}",
        "[\\[{][\\[\\]{}\",:1b ]{0,12}",
        Just("a@b.example \\ \"4111 1111 1111 1111\"".to_owned())
    ];
    let leaf = prop_oneof![
        Just(serde_json::Value::Null),
        any::<bool>().prop_map(Into::into),
        any::<i32>().prop_map(Into::into),
        text.prop_map(Into::into),
    ];
    leaf.prop_recursive(5, 60, 5, |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..5).prop_map(Into::into),
            proptest::collection::vec(("[a-c]", inner), 0..5)
                .prop_map(|members| serde_json::Value::Object(members.into_iter().collect())),
        ]
    })
}

/// The reference implementation: masks `**.a` in a whole value in memory.
fn mask_a(value: &mut serde_json::Value) {
    match value {
        serde_json::Value::Object(members) => {
            for (name, value) in members {
                if name == "a" && !value.is_null() {
                    *value = "***".into();
                } else {
                    mask_a(value);
                }
            }
        }
        serde_json::Value::Array(items) => items.iter_mut().for_each(mask_a),
        _ => {}
    }
}

proptest! {
    #[test]
    fn chunk_boundaries_do_not_change_the_output(value in json(), piece in 1_usize..20, pretty: bool) {
        let text = if pretty { serde_json::to_string_pretty(&value).unwrap() } else { value.to_string() };
        let fields = rules(&[(&["**.a"], &[], "***")]);
        let mut expected = value;
        mask_a(&mut expected);
        let out = masked(&fields, text.as_bytes(), piece).unwrap();
        prop_assert_eq!(serde_json::from_str::<serde_json::Value>(&out).unwrap(), expected);
        let both = rules(&[(&["**.b", "a.c"], &[ValueKind::Email, ValueKind::Card], "last4")]);
        prop_assert_eq!(masked(&both, text.as_bytes(), piece), masked(&both, text.as_bytes(), usize::MAX));
    }

    #[test]
    fn hostile_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200), piece in 1_usize..20) {
        let rules = rules(&[(&["**.a"], &[ValueKind::Email, ValueKind::Card, ValueKind::Iban], "last4")]);
        let mut masker = JsonMasker::new(rules, u64::MAX);
        let mut out = Vec::new();
        let _ = bytes.chunks(piece).try_for_each(|piece| masker.push(piece, &mut out));
        let _ = masker.finish(&mut out);
    }
}
