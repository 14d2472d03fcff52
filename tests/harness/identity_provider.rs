//! A real OpenID Connect provider: npm's `oidc-provider`, on Node.js. `npm ci --prefix tests/identity_provider` installs it.

use crate::{
    client::{Call, Client, call, get},
    free_port::free_port,
    json::text,
    process::Process,
    programs,
};
use std::{path::Path, process::Command};
use tempfile::TempDir;

/// The audience of its tokens.
pub const AUDIENCE: &str = "https://api.example.com";

/// A provider with one client, `acme`.
#[derive(Debug)]
pub struct IdentityProvider {
    address: String,
    /// Its process.
    pub process: Process,
    _directory: TempDir,
}

impl IdentityProvider {
    /// Starts the provider; `None` if it is not installed.
    pub fn start() -> Option<Self> {
        Self::start_with(None)
    }

    /// Like `start`, with the client `app`, whose users log in through a browser and return to `redirect_uri`.
    pub fn for_browsers(redirect_uri: &str) -> Option<Self> {
        Self::start_with(Some(redirect_uri))
    }

    fn start_with(redirect_uri: Option<&str>) -> Option<Self> {
        let node = programs::installed("node")?;
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("identity_provider");
        if !folder.join("node_modules").is_dir() {
            programs::skip("the identity provider is not installed: npm ci --prefix tests/identity_provider");
            return None;
        }
        let directory = tempfile::tempdir().expect("a temporary directory");
        let address = format!("127.0.0.1:{}", free_port());
        let mut command = Command::new(node);
        command.arg(folder.join("server.mjs")).env("ISSUER", format!("http://{address}"));
        command.env("REDIRECT_URI", redirect_uri.unwrap_or_default());
        let process = Process::start(command, &directory.path().join("provider"));
        let mut provider = Self { address, process, _directory: directory };
        crate::eventually("the identity provider answers", || {
            assert!(provider.process.ended().is_none(), "it ended\n{}", provider.process.tail());
            provider.client().try_send(get("/fetched"))
        });
        Some(provider)
    }

    /// The `iss` claim of its tokens.
    pub fn issuer(&self) -> String {
        format!("http://{}", self.address)
    }

    fn client(&self) -> Client {
        Client::new(&self.address)
    }

    /// A new token, signed with this algorithm.
    pub fn token(&self, algorithm: &str) -> String {
        self.issue(&format!("alg={algorithm}"))
    }

    /// A new opaque token, which only the provider can read.
    pub fn opaque_token(&self) -> String {
        self.issue("opaque=1")
    }

    /// A new token that is bound to the key of this proof (RFC 9449), which must be for a POST to [`Self::token_url`].
    pub fn bound_token(&self, proof: &str) -> String {
        self.ask(Self::request("").header("dpop", proof))
    }

    /// The token endpoint.
    pub fn token_url(&self) -> String {
        format!("{}/token", self.issuer())
    }

    fn issue(&self, more: &str) -> String {
        self.ask(Self::request(more))
    }

    fn request(more: &str) -> Call {
        call("POST", "/token")
            .header("authorization", "Basic YWNtZTpzZWNyZXQ=")
            .header("content-type", "application/x-www-form-urlencoded")
            .body(format!("grant_type=client_credentials&scope=read&{more}"))
    }

    fn ask(&self, request: Call) -> String {
        // A proof covers the URL, which includes the host.
        let answer = self.client().send(request.host(&self.address));
        assert_eq!(answer.status, 200, "{answer}");
        text(&answer.json(), "access_token").to_owned()
    }

    /// Approves a login, as a user would by typing this code in a browser.
    pub fn approve(&self, code: &str) {
        let answer = self.client().send(call("POST", &format!("/approve?{code}")));
        assert_eq!(answer.status, 200, "{answer}");
    }

    /// Gives the user who approves logins these claims, such as `sub=1&email=ada@example.com`. Its groups stay.
    pub fn set_user(&self, claims: &str) {
        assert_eq!(self.client().send(call("POST", &format!("/user?{claims}"))).status, 200);
    }

    /// Signs with new keys from now on.
    pub fn rotate(&self) {
        assert_eq!(self.client().send(call("POST", "/rotate")).status, 200);
    }

    /// How often its keys were fetched.
    pub fn fetched(&self) -> u64 {
        String::from_utf8_lossy(&self.client().send(get("/fetched")).body).parse().expect("a number")
    }
}
