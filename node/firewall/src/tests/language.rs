//! Every operator and transformation, and the variables of a request, each in a rule of its own. The rules run through
//! the whole evaluator, so a prefilter or byte class that wrongly skips a value fails these tests too.

use crate::{FirewallMode, FirewallProfile, FirewallRules, RuleFiles, SearchBudget, SearchedRequest};

const FORM: &str = "application/x-www-form-urlencoded";

/// Whether a rule matches a request with this body.
fn rule_matches([variable, operator, actions]: [&str; 3], media: &str, body: &str) -> bool {
    let mut files = RuleFiles::default();
    files.insert("rules/a.conf", format!("SecRule {variable} \"{operator}\" \"id:1,phase:2,deny,{actions}\"\n"));
    files.insert("rules/words.data", "# plum\nsour cherry\nquince\n".to_owned());
    files.insert("rules/networks.data", "# office\n192.0.2.0/25\n2001:db8::/32\n".to_owned());
    let rules = FirewallRules::compile(&files).unwrap();
    assert!(rules.unsupported().is_empty(), "{:?}", rules.unsupported());
    let request = SearchedRequest {
        method: b"POST",
        target: b"/shop/c%61rt.php?page=2",
        protocol: b"HTTP/1.1",
        headers: &[(b"content-type", media.as_bytes()), (b"cookie", b"theme=dark; cart=7")],
        body: body.as_bytes(),
        address: [192, 0, 2, 1].into(),
    };
    let budget = SearchBudget { cost_max: u64::MAX, is_over: &|| false };
    let result = rules.inspect(&FirewallProfile::new(&rules, 1, FirewallMode::Report, &[]), &request, &budget);
    result.hits.iter().any(|hit| hit.rule == 1)
}

fn value_matches(operator: &str, actions: &str, value: impl AsRef<[u8]>) -> bool {
    let encoded: String = value.as_ref().iter().map(|byte| format!("%{byte:02x}")).collect();
    rule_matches(["ARGS:v", operator, actions], FORM, &format!("v={encoded}"))
}

#[test]
fn each_operator_and_its_negation_tell_two_values_apart() {
    for (operator, matching, other) in [
        ("^pea(?:r|ch)$", "peach", "peas"),
        ("@rx (?i)sour.cherry", "SOUR\nCherry", "sourcherry"),
        ("@rx ^[0-9]+$", "fig\n12", "fig 12"),
        ("@pm fig quince", "a QUINCE tree", "quinc e"),
        ("@pmFromFile words.data", "Sour Cherry jam", "cherry"),
        ("@pmf words.data", "quince", "# plum"),
        ("@ipMatch 198.51.100.7,192.0.2.0/25", "192.0.2.127", "192.0.2.128"),
        ("@ipMatchFromFile networks.data", "2001:db8::1", "2001:db9::1"),
        ("@ipMatchF networks.data", "192.0.2.1", "office"),
        ("@validateByteRange 9,97-122", "az{", "a\tz"),
        ("@validateUrlEncoding", "5%2", "5%25"),
        ("@detectSQLi", "7' or 'a'='a", "7 or more"),
        ("@detectXSS", "<b onclick=pay()>", "3 < 4"),
        ("@streq fig", "fig", "Fig"),
        ("@streq %{REQUEST_METHOD}", "POST", "GET"),
        ("@contains fig", "configure", "fi"),
        ("@strmatch fig", "configure", "fog"),
        ("@beginsWith fig", "figure", "config"),
        ("@endsWith fig", "config", "figure"),
        ("@within fig pear", "pear", "fig pears"),
        ("@eq 10", "10", "11"),
        ("@gt 9", "10", "9"),
        ("@ge 10", "10", "9"),
        ("@lt 0", "-1", "0"),
        ("@le 9", "9", "10"),
    ] {
        let outcomes = |operator: &str| [matching, other].map(|value| value_matches(operator, "t:none", value));
        assert_eq!(outcomes(operator), [true, false], "{operator}");
        assert_eq!(outcomes(&format!("!{operator}")), [false, true], "!{operator}");
    }
    assert!(value_matches("@validateUtf8Encoding", "t:none", b"\xc0\xaf"));
    assert!(!value_matches("@validateUtf8Encoding", "t:none", "Köln"));
    assert!(value_matches("@unconditionalMatch", "t:none", "fig"));
    assert!(!value_matches("@noMatch", "t:none", "fig"));
}

#[test]
fn each_transformation_reveals_a_value_that_does_not_match_without_it() {
    for (name, from, to) in [
        ("base64Decode", "cGVhcg==", "pear"),
        ("base64DecodeExt", "cGVhcg", "pear"),
        ("cmdLine", "T^y'pe ;, /Fig", "type/fig"),
        ("compressWhitespace", "sour\t\r\n cherry", "sour cherry"),
        ("cssDecode", r"\70 e\000061r", "pear"),
        ("escapeSeqDecode", r"\x70\145ar", "pear"),
        ("hexDecode", "70656172", "pear"),
        ("hexEncode", "pear", "70656172"),
        ("htmlEntityDecode", "&#112;&#x65;ar&gt;", "pear>"),
        ("jsDecode", r"\u0070\x65\141r", "pear"),
        ("length", "Köln", "5"),
        ("lowercase", "PeAr", "pear"),
        ("normalizePath", "/fig/..//./pear", "/pear"),
        ("normalisePath", "fig/../../pear", "../pear"),
        ("normalizePathWin", r"\fig\..\pear", "/pear"),
        ("normalisePathWin", r"fig\pear", "fig/pear"),
        ("removeComments", "pe/* fig */ar", "pear"),
        ("removeCommentsChar", "p/*e*/a--r#", "pear"),
        ("removeNulls", "pe\0ar", "pear"),
        ("removeWhitespace", " p\te\nar", "pear"),
        ("replaceComments", "sour/* fig */cherry", "sour cherry"),
        ("replaceNulls", "sour\0cherry", "sour cherry"),
        ("trim", " pear\t", "pear"),
        ("trimLeft", " pear", "pear"),
        ("trimRight", "pear ", "pear"),
        ("uppercase", "pear", "PEAR"),
        ("urlDecode", "sour+%63herry", "sour cherry"),
        ("urlDecodeUni", "%u0070%uff45%61r", "pear"),
        ("utf8toUnicode", "Köln", "K%u00f6ln"),
        ("urlDecode,t:base64Decode,t:lowercase", "UEVBUg%3D%3D", "pear"),
    ] {
        for operator in [format!("@streq {to}"), format!("@rx ^{}$", regex::escape(to))] {
            assert!(value_matches(&operator, &format!("t:{name}"), from), "{name}, {operator}");
            assert!(!value_matches(&operator, &format!("t:{name},t:none"), from), "{name}, {operator}");
        }
    }
}

#[test]
fn each_variable_holds_its_part_of_the_request() {
    let form = (FORM, "fruit=pear");
    let json = ("application/json", r#"{"order": {"fruits": ["pe\u0061r"]}}"#);
    let xml = ("text/xml", r#"<order size="large">pe&#97;r</order>"#);
    let disposition = "Content-Disposition: form-data; name=photo; filename=fig.png";
    let part = format!("--B\r\n{disposition}\r\n\r\n12345\r\n--B--\r\n");
    let upload = ("multipart/form-data; boundary=B", part.as_str());
    for (variable, (media, body), present, absent) in [
        ("ARGS", form, "pear", "fruit"),
        ("ARGS|!ARGS:fruit", form, "2", "pear"),
        ("ARGS:/^fr/", form, "pear", "2"),
        ("&ARGS", form, "2", "pear"),
        ("ARGS_GET", form, "2", "pear"),
        ("ARGS_POST", form, "pear", "2"),
        ("ARGS_NAMES", form, "fruit", "pear"),
        ("ARGS_GET_NAMES", form, "page", "fruit"),
        ("ARGS_POST_NAMES", form, "fruit", "page"),
        ("ARGS_COMBINED_SIZE", form, "14", "5"),
        ("ARGS:json.order.fruits", json, "pear", "2"),
        ("XML:/*", xml, "pear", "order"),
        ("XML://@*", xml, "large", "pear"),
        ("FILES", upload, "fig.png", "photo"),
        ("FILES_NAMES", upload, "photo", "fig.png"),
        ("FILES_COMBINED_SIZE", upload, "5", "0"),
        ("MULTIPART_PART_HEADERS", upload, disposition, "12345"),
        ("MULTIPART_STRICT_ERROR", upload, "0", "1"),
        ("REQBODY_ERROR", ("application/json", "{"), "1", "0"),
        ("REQBODY_PROCESSOR", json, "JSON", "XML"),
        ("REQUEST_BODY", form, "fruit=pear", "pear"),
        ("REQUEST_BODY_LENGTH", form, "10", "0"),
        ("REQUEST_COOKIES:cart", form, "7", "dark"),
        ("REQUEST_COOKIES_NAMES", form, "cart", "7"),
        ("REQUEST_HEADERS:Content-Type", xml, "text/xml", "theme=dark; cart=7"),
        ("REQUEST_HEADERS_NAMES", xml, "cookie", "text/xml"),
        ("REQUEST_BASENAME", form, "cart.php", "shop"),
        ("REQUEST_FILENAME", form, "/shop/cart.php", "cart.php"),
        ("REQUEST_LINE", form, "POST /shop/c%61rt.php?page=2 HTTP/1.1", "POST"),
        ("REQUEST_METHOD", form, "POST", "GET"),
        ("REQUEST_PROTOCOL", form, "HTTP/1.1", "1.1"),
        ("REQUEST_URI", form, "/shop/cart.php?page=2", "/shop/cart.php"),
        ("REQUEST_URI_RAW", form, "/shop/c%61rt.php?page=2", "/shop/cart.php?page=2"),
        ("QUERY_STRING", form, "page=2", "?page=2"),
        ("REMOTE_ADDR", form, "192.0.2.1", "192.0.2.2"),
    ] {
        let holds = |value| rule_matches([variable, &format!("@streq {value}"), "t:none"], media, body);
        assert_eq!([present, absent].map(holds), [true, false], "{variable}");
    }
}
