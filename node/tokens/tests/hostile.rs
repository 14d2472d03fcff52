//! Tokens that must be rejected, each with its reason. `docs/internals/hostile-tokens.md` lists them;
//! `UPDATE_GOLDEN=1` writes it.

#![allow(clippy::indexing_slicing, clippy::panic, clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "support/signer.rs"]
mod signer;

use aws_lc_rs::hmac;
use machine::{Name, Wall};
use serde_json::{Value, json};
use signer::{Signer, base64};
use std::{fmt::Write, fs, path::PathBuf};
use tokens::{Algorithm, ClaimPath, IssuerSettings, KeySet, TokenError, TokenProfile, TrustedIssuer, verify};

const NOW: u64 = 1_800_000_000;

struct Case {
    what: &'static str,
    token: String,
    reason: &'static str,
}

struct World {
    ours: Signer,
    theirs: Signer,
    issuers: Vec<TrustedIssuer>,
}

fn issuer(name: &str, url: &str, keys: &Value, change: impl FnOnce(&mut IssuerSettings)) -> TrustedIssuer {
    let mut settings = IssuerSettings::new(Name::new(name).unwrap(), url, vec!["orders".to_owned()]);
    change(&mut settings);
    let keys = KeySet::import(keys.to_string().as_bytes()).unwrap().keys;
    TrustedIssuer { settings, keys }
}

impl World {
    fn new() -> Self {
        let (ours, theirs) = (Signer::new(), Signer::new());
        let issuers = vec![
            issuer("corp", "https://id.example", &ours.key_set(), |settings| {
                settings.consumer = Some(ClaimPath::new("azp"));
                settings.roles = ClaimPath::new("realm_access.roles");
            }),
            issuer("strict", "https://strict.example", &ours.key_set(), |settings| {
                settings.profile = TokenProfile::Rfc9068
            }),
            issuer("narrow", "https://narrow.example", &ours.key_set(), |settings| {
                settings.algorithms = vec![Algorithm::Es256];
            }),
            issuer("bound", "https://bound.example", &ours.key_set(), |settings| settings.bound_only = true),
            issuer("other", "https://other.example", &theirs.key_set(), |_| {}),
        ];
        Self { ours, theirs, issuers }
    }

    fn judge(&self, token: &str) -> Result<(), TokenError> {
        verify(token, &self.issuers, Wall(NOW * 1_000)).map(drop)
    }

    /// A valid token with some claims changed. `null` removes a claim.
    fn claims(&self, changes: &Value) -> String {
        self.ours.sign(Algorithm::Es256, &claims(changes))
    }

    /// An otherwise valid token with this header text. It is signed with ES256, whatever the header says.
    fn header(&self, header: &str) -> String {
        self.ours.sign_text(Algorithm::Es256, header, &claims(&json!({})).to_string())
    }

    /// An otherwise valid token with this text as its claims.
    fn text(&self, claims: &str) -> String {
        self.ours.sign_text(Algorithm::Es256, r#"{"alg":"ES256","kid":"p256"}"#, claims)
    }
}

fn claims(changes: &Value) -> Value {
    let mut claims = json!({
        "iss": "https://id.example", "aud": "orders", "sub": "alice", "jti": "4711",
        "iat": NOW - 60, "exp": NOW + 600, "scope": "read write", "realm_access": { "roles": ["reader"] },
    });
    let members = claims.as_object_mut().unwrap();
    for (name, value) in changes.as_object().unwrap() {
        match value {
            Value::Null => drop(members.remove(name)),
            value => drop(members.insert(name.clone(), value.clone())),
        }
    }
    claims
}

#[expect(clippy::too_many_lines, reason = "a table")]
fn cases(world: &World) -> Vec<Case> {
    let mut cases = Vec::new();
    let mut add = |what, reason, token: String| cases.push(Case { what, token, reason });
    let good = world.claims(&json!({}));
    let parts: Vec<&str> = good.split('.').collect();
    let (header, payload, signature) = (parts[0], parts[1], parts[2]);
    let fields = |changes: Value| world.claims(&changes);

    // Algorithms.
    let unsigned = |alg: &str| format!("{}.{payload}.", base64(json!({ "alg": alg }).to_string()));
    add("`alg: none` without a signature", "unsigned-token", unsigned("none"));
    add("`alg: nOnE`", "unsigned-token", unsigned("nOnE"));
    add("`alg: none` with the signature of another token", "unsigned-token", unsigned("none") + signature);
    add("no `alg`", "unknown-algorithm", world.header(r#"{"kid":"p256"}"#));
    add("`alg` is a list", "unknown-algorithm", world.header(r#"{"alg":["ES256"],"kid":"p256"}"#));
    add("`alg: es256`, in lower case", "unknown-algorithm", world.header(r#"{"alg":"es256","kid":"p256"}"#));
    add("`alg: ES256K`", "unknown-algorithm", world.header(r#"{"alg":"ES256K","kid":"p256"}"#));
    let confused = |key: &[u8]| {
        let message = format!("{}.{payload}", base64(r#"{"alg":"HS256","kid":"rsa"}"#));
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message.as_bytes());
        format!("{message}.{}", base64(tag.as_ref()))
    };
    let published = world.ours.jwk("rsa").to_string();
    add("HS256 with the published key as the secret", "shared-secret-algorithm", confused(published.as_bytes()));
    add("HS256 with an empty secret", "shared-secret-algorithm", confused(b""));
    add(
        "RS256 with the `kid` of an elliptic key",
        "algorithm-of-another-key",
        world.ours.sign_text(Algorithm::Rs256, r#"{"alg":"RS256","kid":"p256"}"#, &claims(&json!({})).to_string()),
    );
    add(
        "ES384 with the `kid` of a P-256 key",
        "algorithm-of-another-key",
        world.ours.sign_text(Algorithm::Es384, r#"{"alg":"ES384","kid":"p256"}"#, &claims(&json!({})).to_string()),
    );
    add(
        "RS256 where the issuer's settings allow ES256 alone",
        "algorithm-not-allowed",
        world.ours.sign(Algorithm::Rs256, &claims(&json!({ "iss": "https://narrow.example" }))),
    );
    add(
        "signed with PS256, but says RS256",
        "wrong-signature",
        world.ours.sign_text(Algorithm::Ps256, r#"{"alg":"RS256","kid":"rsa"}"#, &claims(&json!({})).to_string()),
    );

    // Signatures.
    add("a signature of zeros", "wrong-signature", format!("{header}.{payload}.{}", base64([0; 64])));
    add("no signature", "wrong-signature", format!("{header}.{payload}."));
    add("half a signature", "wrong-signature", format!("{header}.{payload}.{}", &signature[..44]));
    let other = fields(json!({ "sub": "root" }));
    let other = other.split('.').nth(1).unwrap();
    add("other claims under a good signature", "wrong-signature", format!("{header}.{other}.{signature}"));
    add(
        "signed by a stranger under our `kid`",
        "wrong-signature",
        world.theirs.sign(Algorithm::Es256, &claims(&json!({}))),
    );
    add(
        "signed by another trusted issuer",
        "wrong-signature",
        world.theirs.sign(Algorithm::Rs256, &claims(&json!({ "iss": "https://id.example" }))),
    );
    let raw = {
        use base64::Engine as _;
        base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(signature).unwrap()
    };
    let mut der = vec![0x30, 68, 2, 32];
    der.extend(&raw[..32]);
    der.extend([2, 32]);
    der.extend(&raw[32..]);
    add("an ECDSA signature in DER", "wrong-signature", format!("{header}.{payload}.{}", base64(der)));

    // Keys.
    let attacker = world.theirs.jwk("p256");
    let embedded = json!({ "alg": "ES256", "jwk": attacker }).to_string();
    add(
        "brings its own key in `jwk`",
        "embedded-key",
        world.theirs.sign_text(Algorithm::Es256, &embedded, &claims(&json!({})).to_string()),
    );
    let remote = |name: &str| json!({ "alg": "ES256", "kid": "evil", name: "https://evil.example/keys" }).to_string();
    add(
        "`jku` to a stranger's keys",
        "unknown-signing-key",
        world.theirs.sign_text(Algorithm::Es256, &remote("jku"), &claims(&json!({})).to_string()),
    );
    add(
        "`x5u` to a stranger's certificate",
        "unknown-signing-key",
        world.theirs.sign_text(Algorithm::Es256, &remote("x5u"), &claims(&json!({})).to_string()),
    );
    add(
        "signed by a stranger, without a `kid`",
        "unknown-signing-key",
        world.theirs.sign_text(Algorithm::Es256, r#"{"alg":"ES256"}"#, &claims(&json!({})).to_string()),
    );
    add("`kid` of no known key", "unknown-signing-key", world.header(r#"{"alg":"ES256","kid":"p257"}"#));
    add("`kid` that is a path", "unknown-signing-key", world.header(r#"{"alg":"ES256","kid":"../../../dev/null"}"#));
    add("`kid` that is SQL", "unknown-signing-key", world.header(r#"{"alg":"ES256","kid":"' OR '1'='1"}"#));
    add(
        "`kid` with a zero byte behind a good one",
        "unknown-signing-key",
        world.header(r#"{"alg":"ES256","kid":"p256\u0000"}"#),
    );
    add("`kid` is a number", "token-header", world.header(r#"{"alg":"ES256","kid":256}"#));

    // Extensions and types.
    add(
        "`crit` with an unknown extension",
        "unknown-extension",
        world.header(r#"{"alg":"ES256","kid":"p256","crit":["exp"],"exp":1}"#),
    );
    add("an empty `crit`", "unknown-extension", world.header(r#"{"alg":"ES256","kid":"p256","crit":[]}"#));
    add(
        "`b64: false`",
        "unknown-extension",
        world.header(r#"{"alg":"ES256","kid":"p256","b64":false,"crit":["b64"]}"#),
    );
    add(
        "`b64: false` without `crit`",
        "unknown-extension",
        world.header(r#"{"alg":"ES256","kid":"p256","b64":false}"#),
    );
    add("compressed", "unknown-extension", world.header(r#"{"alg":"ES256","kid":"p256","zip":"DEF"}"#));
    add("a DPoP proof", "other-token-type", world.header(r#"{"alg":"ES256","kid":"p256","typ":"dpop+jwt"}"#));
    add("a logout token", "other-token-type", world.header(r#"{"alg":"ES256","kid":"p256","typ":"logout+jwt"}"#));
    add("`typ` is an object", "token-header", world.header(r#"{"alg":"ES256","kid":"p256","typ":{}}"#));
    add(
        "`typ: JWT` where RFC 9068 is asked for",
        "other-token-type",
        fields(json!({ "iss": "https://strict.example", "client_id": "c" })),
    );
    add(
        "`at+jwt` without `client_id` where RFC 9068 is asked for",
        "claim-missing",
        world.ours.sign_text(
            Algorithm::Es256,
            r#"{"alg":"ES256","kid":"p256","typ":"at+jwt"}"#,
            &claims(&json!({ "iss": "https://strict.example" })).to_string(),
        ),
    );

    // Structure and encoding.
    add("nothing", "malformed-token", String::new());
    add("two parts", "malformed-token", format!("{header}.{payload}"));
    add("four parts", "malformed-token", format!("{good}.{signature}"));
    add("five parts: encrypted", "encrypted-token", format!("{good}.{signature}.{signature}"));
    add("with padding", "malformed-token", format!("{good}=="));
    add("in the other alphabet of base64", "malformed-token", format!("{header}.{payload}.+/{}", &signature[2..]));
    add("a space in it", "malformed-token", format!("{header} .{payload}.{signature}"));
    add("a trailing newline", "malformed-token", format!("{good}\n"));
    // The last of the 86 characters has four unused bits.
    let respelled =
        (b'A'..=b'Z').map(char::from).find(|last| !good.ends_with(*last) && !"AQgw".contains(*last)).unwrap();
    add("another spelling of the same signature", "malformed-token", format!("{}{respelled}", &good[..good.len() - 1]));
    add("longer than 16 KiB", "token-too-long", fields(json!({ "groups": "x".repeat(16 * 1024) })));
    add("the header is a list", "token-header", world.header(r#"["ES256"]"#));
    add("the header is not JSON", "token-header", world.header("alg=ES256"));
    add("`alg` twice in the header", "duplicate-member", world.header(r#"{"alg":"none","alg":"ES256","kid":"p256"}"#));
    add("the claims are another token", "token-claims", world.text(&good));
    add("the claims are a list", "token-claims", world.text("[]"));
    add(
        "the claims are nested 200 deep",
        "token-claims",
        world.text(&format!("{{\"a\":{}{}}}", "[".repeat(200), "]".repeat(200))),
    );
    let text = claims(&json!({})).to_string();
    let twice = |member: &str| format!("{{{member},{}", &text[1..]);
    add("`sub` twice", "duplicate-member", world.text(&twice(r#""sub":"root""#)));
    add("`iss` twice, once escaped", "duplicate-member", world.text(&twice(r#""is\u0073":"https://evil.example""#)));
    add("a nested claim twice", "duplicate-member", world.text(&twice(r#""x":{"role":"user","role":"admin"}"#)));

    // Issuer and audience.
    add("no `iss`", "claim-missing", fields(json!({ "iss": null })));
    add("an issuer that is not trusted", "unknown-issuer", fields(json!({ "iss": "https://evil.example" })));
    add("a trusted `iss` with an extra slash", "unknown-issuer", fields(json!({ "iss": "https://id.example/" })));
    add(
        "`iss` is a list with a trusted one",
        "claim-type",
        fields(json!({ "iss": ["https://evil.example", "https://id.example"] })),
    );
    add("no `aud`", "claim-missing", fields(json!({ "aud": null })));
    add("for another audience", "other-audience", fields(json!({ "aud": "billing" })));
    add("an audience that begins like ours", "other-audience", fields(json!({ "aud": "orders-admin" })));
    add("an empty list of audiences", "other-audience", fields(json!({ "aud": [] })));
    add("`aud` is an object", "claim-type", fields(json!({ "aud": { "orders": true } })));
    add("`aud` lists ours and a number", "claim-type", fields(json!({ "aud": ["orders", 1] })));

    // Time.
    add("no `exp`", "claim-missing", fields(json!({ "exp": null })));
    add("expired", "expired-token", fields(json!({ "exp": NOW - 30 })));
    add("`exp` is text", "claim-type", fields(json!({ "exp": (NOW + 600).to_string() })));
    add("`exp` is negative", "claim-type", fields(json!({ "exp": -1 })));
    add("`exp` in milliseconds", "claim-type", fields(json!({ "exp": (NOW + 600) * 1_000 })));
    add("`exp` is 1e400", "token-claims", world.text(&text.replace(&(NOW + 600).to_string(), "1e400")));
    add("`nbf` in an hour", "token-not-yet-valid", fields(json!({ "nbf": NOW + 3_600 })));
    add("`nbf` is text", "claim-type", fields(json!({ "nbf": "0" })));
    add("issued in an hour", "token-not-yet-valid", fields(json!({ "iat": NOW + 3_600, "exp": NOW + 7_200 })));
    add("lives for ten years", "token-lives-too-long", fields(json!({ "exp": NOW + 315_360_000 })));
    add(
        "ends in ten years and does not say when it was issued",
        "token-lives-too-long",
        fields(json!({ "exp": NOW + 315_360_000, "iat": null })),
    );

    // Identity claims.
    add("`sub` is a number", "claim-type", fields(json!({ "sub": 1 })));
    add("`jti` is too long to be revoked", "claim-type", fields(json!({ "jti": "x".repeat(1_025) })));
    add("the consumer is a list", "claim-type", fields(json!({ "azp": ["acme", "umbrella"] })));
    add("roles are an object", "claim-type", fields(json!({ "realm_access": { "roles": { "admin": true } } })));
    add("scopes with a number among them", "claim-type", fields(json!({ "scope": ["read", 7] })));
    add("bound in a way that is not known", "claim-type", fields(json!({ "cnf": { "kid": "k" } })));
    add(
        "bound to nothing, where the issuer's tokens must be",
        "unbound-token",
        fields(json!({ "iss": "https://bound.example" })),
    );
    add("bound to a thumbprint that is too short", "claim-type", fields(json!({ "cnf": { "jkt": "AAAA" } })));
    cases
}

#[test]
fn hostile_tokens_are_refused_each_for_its_reason() {
    let world = World::new();
    assert_eq!(world.judge(&world.claims(&json!({}))), Ok(()));
    let bound = json!({ "iss": "https://bound.example", "cnf": { "jkt": base64([7; 32]) } });
    assert_eq!(world.judge(&world.claims(&bound)), Ok(()));
    let cases = cases(&world);
    assert!(cases.len() >= 60);
    let mut wrong = String::new();
    let mut table = String::new();
    for Case { what, token, reason } in cases {
        let told = world.judge(&token).map_or_else(|error| error.reason().code(), |()| "accepted");
        if told != reason {
            writeln!(wrong, "{what}: {told}, not {reason}").unwrap();
        }
        writeln!(table, "| {what} | `{reason}` |").unwrap();
    }
    assert!(wrong.is_empty(), "\n{wrong}");
    let text = format!(
        "# Hostile tokens\n\n\
         This table lists the [tokens](../tokens.md) that are rejected, and why. A test builds each of them and writes\n\
         the table.\n\n\
         | Defect in an otherwise valid token | reason |\n| --- | --- |\n{table}"
    );
    let file = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs/internals/hostile-tokens.md");
    if std::env::var_os("UPDATE_GOLDEN").is_some_and(|value| value == "1") {
        fs::write(&file, &text).unwrap();
    }
    assert_eq!(fs::read_to_string(&file).unwrap_or_default(), text, "run again with UPDATE_GOLDEN=1");
}
