//! A WebSocket has its own rules for cookies and tokens, and some proxies do not say that a request is one.

use super::{DECIDED, DecisionScene, PROXIED};
use tests::{admin::now_ms, client::get, json::json};

const SECRET: &str = "the shared secret of the issuer in this test";

impl DecisionScene {
    pub(super) fn assert_handshakes_are_alike(&self) {
        let token = self.accept_tokens();
        let cookie = format!("auth={token}");
        let offer = get("/socket")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA==");
        let handshake = |name: &str, value: &str| offer.clone().header("connection", "upgrade").header(name, value);
        let offering = |subprotocols: String| handshake("sec-websocket-protocol", &subprotocols);
        for (what, request, status) in [
            ("a token beside a subprotocol", offering(format!("chat, bearer.{token}")), 200),
            ("a token as the only subprotocol", offering(format!("bearer.{token}")), 200),
            ("a cookie on a page", get("/socket").header("cookie", &cookie), 200),
            ("a cookie from another site", handshake("cookie", &cookie).header("origin", "http://other.test"), 401),
            ("no Connection", offer.clone().header("authorization", &format!("Bearer {token}")), 200),
        ] {
            self.assert_alike(what, &request, status);
        }
        let of_own_site = handshake("cookie", &cookie).header("origin", &format!("http://{DECIDED}")).host(DECIDED);
        for proxy in &self.proxies {
            assert_eq!(proxy.client().send(of_own_site.clone()).status, 200, "{}", proxy.name);
        }
    }

    /// Adds the routes of `/socket`, and returns a token for them.
    fn accept_tokens(&self) -> String {
        self.cluster.ctl().run_with_input(["-o", "json", "secrets", "set", "app"], SECRET).done();
        let fields = "paths: [/socket], policies: off, authenticate: ['token:app', 'token:app in cookie:auth']";
        self.cluster.ctl().apply(&format!(
            "issuers: {{ app: {{ issuer: app, audiences: [api], shared_secret: 'secret:app' }} }}
routes:
  socket: {{ hosts: [{PROXIED}], upstream: api, {fields} }}
  socket-decided: {{ hosts: [{DECIDED}], decide_only: true, {fields} }}"
        ));
        let claims = json!({ "iss": "app", "aud": "api", "sub": "user", "exp": now_ms() / 1000 + 900 });
        tests::token::hs256(SECRET, claims)
    }
}
