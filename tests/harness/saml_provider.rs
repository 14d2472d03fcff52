//! A minimal SAML identity provider that only signs assertions. It uses the Python package `signxml`.

use crate::{
    openssl::{Openssl, Signing},
    programs,
};
use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// The `Issuer` of its assertions.
pub const ISSUER: &str = "https://idp.example/saml";
/// The audience of its assertions.
pub const AUDIENCE: &str = "https://api.example";

/// A provider with a key of its own.
#[derive(Debug)]
pub struct SamlProvider {
    python: PathBuf,
    openssl: Openssl,
}

impl SamlProvider {
    /// Creates a provider; `None` if its dependencies are not installed.
    pub fn new() -> Option<Self> {
        let (python, openssl) = (programs::python_with("signxml")?, Openssl::new()?);
        openssl.key("idp", Some(2048));
        let own = Signing {
            key: "idp",
            by: "idp",
            signing_key: None,
            subject: "/CN=idp",
            extensions: "keyUsage=digitalSignature\n",
            more: &[],
        };
        openssl.sign("idp", own);
        Some(Self { python, openssl })
    }

    /// The certificate of its key.
    pub fn certificate(&self) -> String {
        self.openssl.read("idp.pem")
    }

    /// An assertion in base64url, issued `minutes_ago` minutes ago and valid for five minutes.
    pub fn assertion(&self, audience: &str, subject: &str, minutes_ago: u32) -> String {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/saml/tests/assertions.py");
        let [key, certificate] = ["idp.key", "idp.pem"].map(|name| self.openssl.path(name));
        let output = Command::new(&self.python)
            .arg(script)
            .arg("sign")
            .args([key, certificate])
            .args([ISSUER, audience, subject, &minutes_ago.to_string()])
            .output()
            .expect("Python runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }
}
