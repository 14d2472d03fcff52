//! The rules for issuers that publish no keys, and for routes that require two credentials.

fn errors(text: &str) -> String {
    let errors = resources::parse("f", text).err().unwrap_or_default();
    errors.iter().map(|error| format!("{}: {}\n", error.field, error.message)).collect()
}

#[test]
fn an_issuer_has_one_kind_of_key() {
    let key = "{ kty: OKP, crv: Ed25519, x: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo }";
    let issuer = |fields: &str| errors(&format!("issuers: {{ a: {{ issuer: a, audiences: [a], {fields} }} }}"));
    assert_eq!(issuer(&format!("public_keys: [{key}]")), "");
    assert_eq!(issuer("shared_secret: 'secret:a', algorithms: [HS512], any_audience: false"), "");
    for (fields, error) in [
        ("shared_secret: tulip", "must be a reference to a secret"),
        (&format!("shared_secret: 'secret:a', public_keys: [{key}]"), "cannot be combined with shared_secret"),
        ("shared_secret: 'secret:a', algorithms: [RS256]", "RS256 cannot be used with shared_secret"),
        (&format!("public_keys: [{key}], algorithms: [HS256]"), "HS256 needs a secret"),
        (&format!("public_keys: [{}]", [key; 5].join(", ")), "more than 4 keys have no `kid`"),
        ("public_keys: [{ kty: oct, k: tulip }]", "private key or a secret"),
        ("public_keys: ['-----BEGIN EC PRIVATE KEY----- tulip']", "it is a private key"),
        ("public_keys: [tulip]", "it holds no key"),
        ("public_keys: []", "the list is empty"),
        ("shared_secret: 'secret:a', any_audience: true", "audiences: cannot be combined with any_audience"),
        ("shared_secret: 'secret:a', as_consumer: a, consumer: a", "cannot be combined with as_consumer"),
        ("jwks_url: cluster, any_lifetime: true", "cannot be combined with jwks_url: cluster"),
    ] {
        let errors = issuer(fields);
        assert!(errors.contains(error) && !errors.contains("tulip"), "{fields}: {errors}");
    }
}

#[test]
fn two_methods_need_two_credentials() {
    for (methods, error) in [
        ("api_key, api_key", "two different methods"),
        ("basic, token", "both methods read the header authorization"),
        ("'token:a', 'token:b in Authorization'", "both methods read the header authorization"),
        ("token, 'token:b in X-B'", "name two different issuers"),
        ("token, api_key in X-B", "set key_headers"),
        ("api_key, token in Host", "reserved header"),
    ] {
        let errors =
            errors(&format!("routes: {{ r: {{ paths: [/], upstream: u, authenticate: {{ all: [{methods}] }} }} }}"));
        assert!(errors.contains(error), "{methods}: {errors}");
    }
}

#[test]
fn no_place_carries_the_opaque_tokens_of_two_providers() {
    let issuer = |name: &str, host: &str| {
        let introspection = format!("{{ url: 'https://{host}/i', client_id: a, client_secret: 'env:A' }}");
        format!("{name}: {{ issuer: {name}, audiences: [a], introspection: {introspection} }}")
    };
    let issuers = [issuer("a", "a.test"), issuer("twin", "a.test"), issuer("b", "b.test")].join(", ");
    let route =
        |name: &str, methods: &str, more: &str| format!("{name}: {{ paths: [/], authenticate: [{methods}], {more} }}");
    let beside = |one, other| [route("r", "'token:a'", one), route("s", "'token:b'", other)].join(", ");
    for (routes, is_rejected) in [
        (route("r", "'token:a', 'token:b'", "respond: {}"), true),
        (route("r", "'token:a', 'token:twin', 'token:own'", "respond: {}"), false),
        (route("r", "'token:a', 'token:b in X-B'", "respond: {}"), false),
        (route("r", "'token:a', 'token:b in X-B'", "exchange: { issuer: own }"), true),
        (beside("respond: {}, match: { role: gold }", "respond: {}"), true),
        (
            beside(
                "respond: {}, match: { role: gold, headers: { x: a } }",
                "respond: {}, match: { headers: { x: b } }",
            ),
            false,
        ),
    ] {
        let own = "own: { issuer: own, audiences: [a], jwks_url: cluster }";
        let file = resources::parse("f", &format!("issuers: {{ {issuers}, {own} }}\nroutes: {{ {routes} }}")).unwrap();
        let errors = file.offline_errors();
        assert_eq!(errors.iter().any(|one| one.message.contains("opaque token")), is_rejected, "{routes}: {errors:?}");
    }
}

#[test]
fn stored_introspection_without_audiences_loads_and_does_not_accept_any() {
    use machine::{
        Name, Registry, Tick,
        resource::{Change, Kind},
    };
    use resources::compile::Compiled;
    let stored = r#"{"issuer":"a","introspection":{"url":"https://a.test/i","client_id":"a","client_secret":"env:A"}}"#;
    let put =
        Change::PutDocument { kind: Kind::Issuer, name: Name::new("a").unwrap(), bytes: stored.as_bytes().into() };
    let registry = Registry::default().preview(&[put], Tick(0)).unwrap();
    let compiled = Compiled::new(&registry, &Compiled::default());
    assert!(!compiled.issuers.first().unwrap().settings.any_audience);
}
