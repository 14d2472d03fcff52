//! Keys, certificates and revocation lists created by `openssl`, including ones that no honest CA would sign.

use crate::programs;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

/// A configuration under which `openssl ca` signs anything.
const SETTINGS: &str = "[ca]
default_ca = any
[any]
database = index
new_certs_dir = .
crlnumber = number
rand_serial = yes
unique_subject = no
default_md = sha256
default_startdate = 20200101000000Z
default_enddate = 20400101000000Z
default_crl_days = 30
policy = names
[names]
commonName = optional
[req]
distinguished_name = names
";

/// A working folder for `openssl`. Files are addressed by name: `NAME.key` is a key, `NAME.pem` a certificate.
#[derive(Debug)]
pub struct Openssl {
    program: PathBuf,
    folder: TempDir,
}

/// The parameters of a certificate to sign.
#[derive(Clone, Copy, Debug)]
pub struct Signing<'a> {
    /// The name of the subject's key.
    pub key: &'a str,
    /// The name of the issuer's certificate, or the certificate's own name if it is self-signed.
    pub by: &'a str,
    /// The name of the signing key. `None` uses the issuer's key.
    pub signing_key: Option<&'a str>,
    /// `/CN=orders`
    pub subject: &'a str,
    /// The extensions in `openssl` syntax, one per line.
    pub extensions: &'a str,
    /// Further arguments of `openssl ca`.
    pub more: &'a [&'a str],
}

impl Openssl {
    /// Creates an empty folder; `None` if openssl is not installed.
    pub fn new() -> Option<Self> {
        let program = programs::installed("openssl")?;
        let folder = tempfile::tempdir().expect("a temporary directory");
        for (name, text) in [("settings", SETTINGS), ("index", ""), ("number", "01")] {
            fs::write(folder.path().join(name), text).expect("a file can be written");
        }
        Some(Self { program, folder })
    }

    /// A file of the folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The text of a file.
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    /// Puts a file into the folder.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        fs::write(&path, text).expect("a file can be written");
        path
    }

    /// Runs `openssl` in the folder and returns its output.
    pub fn run(&self, arguments: &[&str]) -> String {
        let output =
            Command::new(&self.program).args(arguments).current_dir(self.folder.path()).output().expect("openssl runs");
        assert!(output.status.success(), "openssl {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Generates a key: RSA with `rsa_bits` bits, or EC if that is `None`.
    pub fn key(&self, name: &str, rsa_bits: Option<u32>) {
        let file = format!("{name}.key");
        let (algorithm, option) = match rsa_bits {
            Some(bits) => ("RSA", format!("rsa_keygen_bits:{bits}")),
            None => ("EC", "ec_paramgen_curve:P-256".to_owned()),
        };
        self.run(&["genpkey", "-quiet", "-algorithm", algorithm, "-pkeyopt", &option, "-out", &file]);
        let request = format!("{name}.csr");
        self.run(&["req", "-new", "-config", "settings", "-key", &file, "-subj", "/CN=x", "-out", &request]);
    }

    /// Signs a certificate.
    pub fn sign(&self, name: &str, signing: Signing<'_>) {
        let Signing { key, by, signing_key, subject, extensions, more } = signing;
        fs::write(self.path("extensions"), extensions).expect("a file can be written");
        let (request, certificate) = (format!("{key}.csr"), format!("{by}.pem"));
        let (signing_key, out) = (format!("{}.key", signing_key.unwrap_or(by)), format!("{name}.pem"));
        let by: &[&str] = if by == name { &["-selfsign"] } else { &["-cert", &certificate] };
        let arguments = ["ca", "-batch", "-notext", "-utf8", "-config", "settings", "-extfile", "extensions"];
        let named = ["-in", &request, "-subj", subject, "-keyfile", &signing_key, "-out", &out];
        self.run(&[&arguments[..], &named, by, more].concat());
    }

    /// Marks a certificate as revoked in all later revocation lists. It does not matter which `authority` is given.
    pub fn revoke(&self, name: &str, authority: &str) {
        let (revoked, certificate, key) =
            (format!("{name}.pem"), format!("{authority}.pem"), format!("{authority}.key"));
        self.run(&["ca", "-config", "settings", "-cert", &certificate, "-keyfile", &key, "-revoke", &revoked]);
    }

    /// Generates a CA's revocation list, with everything revoked so far.
    pub fn revocation_list(&self, authority: &str, more: &[&str]) -> PathBuf {
        let [certificate, key, list] = ["pem", "key", "crl"].map(|kind| format!("{authority}.{kind}"));
        let arguments =
            ["ca", "-gencrl", "-config", "settings", "-cert", &certificate, "-keyfile", &key, "-out", &list];
        self.run(&[&arguments[..], more].concat());
        self.path(&list)
    }

    /// SHA-256 of a certificate.
    pub fn fingerprint(&self, name: &str) -> String {
        let printed = self.run(&["x509", "-noout", "-fingerprint", "-sha256", "-in", &format!("{name}.pem")]);
        printed.trim().rsplit('=').next().expect("a fingerprint").replace(':', "").to_ascii_lowercase()
    }

    /// The path of the `openssl` binary.
    pub fn program(&self) -> &Path {
        &self.program
    }
}
