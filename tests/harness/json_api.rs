//! The admin API as JSON, on one connection: for tests that make too many calls to start `quoratectl` for each.

use crate::{
    admin,
    client::{Call, Client, Connection, call, get},
    ctl::Ctl,
    json::Value,
    runtime::runtime,
};
use proto::{
    admin::{TrafficRequest, traffic_client::TrafficClient},
    describe::SERVICES,
};
use std::{collections::BTreeMap, fs, sync::LazyLock, time::Duration};
use tonic::transport::Channel;

/// Each method by its path below `/v1/`, such as `keys/create`, and whether it is called with `GET`.
pub static METHODS: LazyLock<BTreeMap<String, bool>> = LazyLock::new(|| {
    let words = |name: &str| {
        let letters = name.char_indices().flat_map(|(place, letter)| {
            (place > 0 && letter.is_uppercase()).then_some('-').into_iter().chain([letter.to_ascii_lowercase()])
        });
        letters.collect::<String>()
    };
    let methods = SERVICES.iter().flat_map(|service| service.methods.iter().map(move |method| (service, method)));
    methods
        .map(|(service, method)| (format!("{}/{}", words(service.name), words(method.name)), method.is_safe))
        .collect()
});

/// A connection that is opened again when the server has closed it between two requests.
pub struct KeptConnection {
    client: Client,
    connection: Option<Connection>,
}

/// One operator's connection to one node.
pub struct JsonOperator {
    connection: KeptConnection,
    /// For the one method that has no JSON form.
    channel: Channel,
}

impl KeptConnection {
    /// Connects on first use.
    pub fn new(client: Client) -> Self {
        Self { client, connection: None }
    }

    /// Sends a request; panics if there is no response.
    pub fn send(&mut self, call: Call) -> crate::Answer {
        if self.connection.as_ref().is_none_or(Connection::is_closed) {
            self.connection = Some(self.client.connect().expect("the listener accepts"));
        }
        let answer = self.connection.as_mut().expect("it is open").send(call);
        if answer.header("connection") == Some("close") {
            self.connection = None;
        }
        answer
    }
}

impl JsonOperator {
    /// Creates an operator with these options of `operators create`, for the cluster listener at `address`.
    pub fn create(admin: &Ctl, address: &str, name: &str, options: &[&str]) -> Self {
        let parent = tempfile::tempdir().expect("a temporary directory");
        let folder = parent.path().join("pem");
        let (path, context) = (folder.display().to_string(), parent.path().join("context.toml").display().to_string());
        admin.json([&["operators", "create", name, "--pem-dir", &path, "--out", &context], options].concat());
        let read = |file: &str| fs::read_to_string(folder.join(file)).expect("a PEM file");
        fs::write(folder.join("both.pem"), read("operator.pem") + &read("operator.key")).expect("a PEM file");
        let client = Client::new(address).tls_with_certificate(&folder.join("ca.pem"), &folder.join("both.pem"));
        Self {
            connection: KeptConnection::new(
                client.asking_for("node.quorate.internal").patience(Duration::from_secs(120)),
            ),
            channel: admin::lazy(context.as_ref(), address, Duration::from_secs(60)),
        }
    }

    /// A client with the operator's certificate, for further connections.
    pub fn client(&self) -> Client {
        self.connection.client.clone()
    }

    /// Calls a method that takes `POST` with this text, which need not be valid.
    pub fn post(&mut self, method: &str, text: String) -> crate::Answer {
        self.connection
            .send(call("POST", &format!("/v1/{method}")).header("content-type", "application/json").body(text))
    }

    /// Calls one of [`METHODS`], and returns the status and the body. A stream becomes a list. It also calls
    /// `traffic/count`, through gRPC, and returns that response as text.
    pub fn call(&mut self, method: &str, request: &Value) -> (u16, Value) {
        if method == "traffic/count" {
            let metrics = serde_json::from_value(request["metrics"].clone()).expect("a list of metrics");
            let buckets = serde_json::from_value(request["buckets"].clone()).expect("a number of buckets");
            let mut client = TrafficClient::new(self.channel.clone());
            let reply = runtime().block_on(client.count(TrafficRequest { metrics, buckets })).expect("the traffic");
            return (200, format!("{:?}", reply.into_inner()).into());
        }
        let is_get = *METHODS.get(method).unwrap_or_else(|| panic!("there is no method {method}"));
        let answer = if is_get {
            self.connection.send(get(&format!("/v1/{method}?{}", query(request))))
        } else {
            self.post(method, request.to_string())
        };
        let body = match answer.header("content-type") {
            Some("application/x-ndjson") => {
                answer.text().lines().map(|line| line.parse::<Value>().expect("a line of JSON")).collect()
            }
            _ => answer.json(),
        };
        (answer.status, body)
    }
}

fn query(request: &Value) -> String {
    let mut pairs = Vec::new();
    for (name, value) in request.as_object().expect("a request is an object") {
        for value in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let escaped: Vec<String> = text.bytes().map(|byte| format!("%{byte:02x}")).collect();
            pairs.push(format!("{name}={}", escaped.concat()));
        }
    }
    pairs.join("&")
}
