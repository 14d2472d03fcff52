//! A proxy in front of `pebble`. It adds what Debian's release lacks, renewal windows and profiles, and it misbehaves
//! for certain domains:
//!
//! | domain | fault |
//! | --- | --- |
//! | `added.test` | The certificate also has `www.added.test`. |
//! | `backdated.test` | The certificate is backdated by an hour, and expires in 20 minutes. |
//! | `overdue.test` | The renewal window of every certificate has passed. |
//! | `limited.test` | Likewise, and a renewal gets 429 with a `Retry-After` of 34 hours. |

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use rcgen::{
    CertificateParams, CertificateSigningRequestParams, CertifiedIssuer, KeyPair, SanType, SerialNumber, date_time_ymd,
};
use rustls::{ServerConfig, ServerConnection, StreamOwned, crypto::aws_lc_rs};
use rustls_pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
    time::{Duration, SystemTime},
};
use tests::{
    Client,
    acme_authority::AcmeAuthority,
    client::{Answer, call},
};

const HOUR: Duration = Duration::from_secs(3600);

/// A running proxy.
#[derive(Clone)]
pub(super) struct FaultyAuthority {
    address: String,
    certificate: String,
    pebble: Client,
    state: Arc<Mutex<AuthorityState>>,
}

#[derive(Default)]
struct AuthorityState {
    /// The payloads of the new orders.
    orders: Vec<Value>,
    /// The latest certificate request. The leader finishes one order at a time.
    request: Vec<u8>,
    /// The first domain of each certificate. The position is its serial number, less one.
    issued: Vec<String>,
    /// The positions of the revoked certificates.
    revoked: BTreeSet<usize>,
}

impl FaultyAuthority {
    pub(super) fn start(pebble: &AcmeAuthority) -> Self {
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
        let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = Arc::new(builder.with_single_cert(vec![own.cert.der().clone()], key.into()).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let proxy = Self { address, certificate: own.cert.pem(), pebble: pebble.client(), state: Arc::default() };
        let serving = proxy.clone();
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let (proxy, session) = (serving.clone(), ServerConnection::new(Arc::clone(&config)).unwrap());
                thread::spawn(move || proxy.serve(StreamOwned::new(session, stream)));
            }
        });
        proxy
    }

    /// The `acme` field of a certificate from this CA.
    pub(super) fn order(&self, domains: &[&str]) -> Value {
        let directory = format!("https://{}/dir", self.address);
        json!({ "domains": domains, "terms_agreed": true, "directory": directory, "ca": self.certificate })
    }

    /// The payloads of the new orders for a domain.
    pub(super) fn orders(&self, domain: &str) -> Vec<Value> {
        let has_domain = |order: &&Value| order["identifiers"][0]["value"] == domain;
        self.state.lock().unwrap().orders.iter().filter(has_domain).cloned().collect()
    }

    /// Moves the renewal window of a domain's latest certificate into the past.
    pub(super) fn revoke(&self, domain: &str) {
        let mut state = self.state.lock().unwrap();
        let latest = state.issued.iter().rposition(|issued| issued == domain).unwrap();
        state.revoked.insert(latest);
    }

    /// Serves one request.
    fn serve(&self, stream: StreamOwned<ServerConnection, TcpStream>) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let lines = stream.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let Some([method, path, _]) =
            head.first().and_then(|line| <[&str; 3]>::try_from(Vec::from_iter(line.split(' '))).ok())
        else {
            return Ok(());
        };
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut body)?;
        let answer = self.answer(method, path, body).map_err(io::Error::other)?;
        let stream = stream.get_mut();
        write!(
            stream,
            "HTTP/1.1 {} X\r\nconnection: close\r\ncontent-length: {}\r\n",
            answer.status,
            answer.body.len()
        )?;
        for name in ["content-type", "location", "replay-nonce", "retry-after"] {
            if let Some(value) = answer.header(name) {
                write!(stream, "{name}: {value}\r\n")?;
            }
        }
        stream.write_all(&[&b"\r\n"[..], &answer.body[..]].concat())?;
        stream.conn.send_close_notify();
        stream.flush()
    }

    fn answer(&self, method: &str, path: &str, body: Vec<u8>) -> Result<Answer, String> {
        let decoded = |text: &Value| URL_SAFE_NO_PAD.decode(text.as_str().unwrap_or_default()).unwrap();
        let signed: Value = serde_json::from_slice(&body).unwrap_or_default();
        let payload: Value = serde_json::from_slice(&decoded(&signed["payload"])).unwrap_or_default();
        // Pebble builds its URLs from `Host`, so they lead back here.
        let request = call(method, path).host(&self.address).header("user-agent", "tests").body(body);
        let mut answer = self.pebble.try_send(request.header("content-type", "application/jose+json"))?;
        let mut state = self.state.lock().unwrap();
        let mut document: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        if let Some(certificate) = path.strip_prefix("/window/") {
            let serial = URL_SAFE_NO_PAD.decode(certificate.split_once('.').unwrap().1).unwrap();
            let place = usize::from(serial[0]) - 1;
            let is_overdue = ["overdue.test", "limited.test"].contains(&state.issued[place].as_str());
            let year = if is_overdue || state.revoked.contains(&place) { 2001 } else { 2201 };
            let (start, end) = (format!("{year}-01-01T00:00:00Z"), format!("{year}-01-02T00:00:00Z"));
            (answer.status, document) = (200, json!({ "suggestedWindow": { "start": start, "end": end } }));
            answer.headers.insert("retry-after", 21_600.into());
        } else if answer.status >= 400 {
            // Pebble rejects some nonces on purpose, and the client repeats those requests.
            return Ok(answer);
        } else if path == "/dir" {
            document["renewalInfo"] = json!(format!("https://{}/window", self.address));
            document["meta"]["profiles"] = json!({ "classic": "90 days", "shortlived": "160 hours" });
        } else if payload["identifiers"].is_array() {
            document["replaces"] = payload["replaces"].clone();
            let is_limited = |order: &Value| order["identifiers"][0]["value"] == "limited.test";
            if is_limited(&payload) && state.orders.iter().any(is_limited) {
                (answer.status, document) = (429, json!({ "type": "urn:ietf:params:acme:error:rateLimited" }));
                answer.headers.insert("retry-after", (34 * 3600).into());
            }
            state.orders.push(payload);
        } else if payload["csr"].is_string() {
            state.request = decoded(&payload["csr"]);
        } else if answer.body.starts_with(b"-----BEGIN") {
            answer.body = state.issue().into();
        }
        if !document.is_null() {
            answer.body = document.to_string().into();
        }
        Ok(answer)
    }
}

impl AuthorityState {
    /// Signs the latest request, and returns the certificate in PEM.
    fn issue(&mut self) -> String {
        let mut request = CertificateSigningRequestParams::from_der(&self.request.clone().into()).unwrap();
        let params = &mut request.params;
        let SanType::DnsName(domain) = params.subject_alt_names[0].clone() else { panic!("no domain") };
        let now = date_time_ymd(1970, 1, 1) + SystemTime::UNIX_EPOCH.elapsed().unwrap();
        let left = if domain.as_str() == "backdated.test" { HOUR / 3 } else { HOUR * 24 * 90 };
        (params.not_before, params.not_after) = (now - HOUR, now + left);
        if domain.as_str() == "added.test" {
            params.subject_alt_names.push(SanType::DnsName("www.added.test".try_into().unwrap()));
        }
        self.issued.push(domain.as_str().to_owned());
        params.serial_number = Some(SerialNumber::from_slice(&[u8::try_from(self.issued.len()).unwrap()]));
        params.use_authority_key_identifier_extension = true;
        let issuer = CertifiedIssuer::self_signed(CertificateParams::default(), KeyPair::generate().unwrap()).unwrap();
        request.signed_by(&issuer).unwrap().pem()
    }
}
