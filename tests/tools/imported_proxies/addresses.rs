//! `allow`, `deny` and `satisfy any`, from several loopback addresses.

use super::{ImportBench, nginx};
use base64::{Engine, prelude::BASE64_STANDARD};
use rustix::net::{self, AddressFamily, SocketType};
use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};
use tests::{cluster::quorate, programs};

const SOURCES: [&str; 6] = ["127.0.0.1", "127.0.0.2", "127.0.1.5", "127.0.1.9", "127.0.2.1", "127.9.0.70"];
const PASSWORD: &str = "a-long-password";

/// The access rules of each location. `LOGIN` asks for a password, and `MANY` allows 80 networks.
const RULES: [&str; 16] = [
    "",
    "allow 127.0.1.0/24; deny all;",
    "deny 127.0.1.0/24;",
    "deny 127.0.1.5; allow 127.0.1.0/24; deny all;",
    "allow 127.0.1.5; deny 127.0.1.0/24;",
    "deny 127.0.0.2; allow 127.0.1.9; deny 127.0.0.0/16; allow all; deny 127.9.0.70;",
    "allow ::1; allow 127.0.2.7/24; deny all;",
    "MANY deny all;",
    "limit_except GET { allow 127.0.0.2; deny all; }",
    "satisfy any; allow 127.0.0.2; deny all;",
    "satisfy any; deny all;",
    "LOGIN",
    "satisfy any; allow 127.0.1.0/24; deny all; LOGIN",
    "satisfy any; deny 127.0.1.5; allow 127.0.1.0/24; LOGIN",
    "satisfy any; deny all; LOGIN",
    "allow 127.0.1.0/24; deny all; LOGIN",
];

#[test]
#[ignore = "tools"]
fn address_rules_admit_the_same_clients_as_nginx() {
    let Some(program) = programs::installed("nginx") else { return };
    let folder = tempfile::tempdir().unwrap();
    let users = folder.path().join("staff");
    fs::write(&users, format!("ada:{{PLAIN}}{PASSWORD}\n")).unwrap();
    let login = format!("auth_basic staff; auth_basic_user_file {};", users.display());
    let many: String = (0..80).map(|last| format!("allow 127.9.0.{last}; ")).collect();
    let location = |(number, rules): (usize, &&str)| {
        format!("location /{number}/ {{ {} proxy_pass ONE; }}\n", rules.replace("LOGIN", &login).replace("MANY", &many))
    };
    let locations: String = RULES.iter().enumerate().map(location).collect();
    // A location without rules of its own inherits the server's.
    let text = format!("http {{ server {{ listen 80; listen 443 ssl; deny 127.0.2.1; {locations} }} }}");
    let mut bench = ImportBench::start();
    let pair = bench.import("nginx", &program, nginx::start, &text);
    assert!(pair.remarks.iter().all(|remark| remark.starts_with("changed: ")), "{}", pair.description);

    let role = pair.remarks.iter().find_map(|remark| remark.split_once("--role ")?.1.split('`').next()).unwrap();
    let ctl = bench.dev.ctl();
    ctl.apply(&quorate(&["import", "htpasswd", users.to_str().unwrap(), "--role", role]).stdout);
    let consumer = format!("ada@{role}");
    let create = ["-o", "json", "keys", "create", "--consumer", &consumer, "--basic-user", "ada", "--password-stdin"];
    ctl.run_with_input(create, PASSWORD).done();

    let gateways = [
        SocketAddr::from(([127, 0, 0, 1], bench.old.ports[0])),
        bench.dev.node(1).gateway.trim_start_matches("http://").parse().unwrap(),
    ];
    let mut statuses = BTreeSet::new();
    for (number, rules) in RULES.iter().enumerate() {
        for source in SOURCES {
            for (method, password) in
                [("GET", None), ("DELETE", None), ("GET", Some(PASSWORD)), ("GET", Some("wrong-password"))]
            {
                let [old, new] = gateways.map(|to| status(source, to, &format!("{method} /{number}/a"), password));
                let is_reported = match (old, new) {
                    // A wrong password never falls back to anonymous access.
                    (200, 401) => rules.starts_with("satisfy any") && password == Some("wrong-password"),
                    // Authentication comes before the address rules.
                    (403, 401) => rules.ends_with("LOGIN") && password != Some(PASSWORD),
                    _ => false,
                };
                assert!(
                    old == new || is_reported,
                    "{rules} {method} from {source} with {password:?}: {old}, now {new}"
                );
                statuses.insert(new);
            }
        }
    }
    assert_eq!(Vec::from_iter(statuses), [200, 401, 403]);
}

/// Sends one request from an address.
fn status(source: &str, gateway: SocketAddr, request: &str, password: Option<&str>) -> u16 {
    let socket = net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    net::bind(&socket, &SocketAddr::new(source.parse().unwrap(), 0)).unwrap();
    net::connect(&socket, &gateway).unwrap();
    let mut stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let header = |password| format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(format!("ada:{password}")));
    let login = password.map(header).unwrap_or_default();
    let head = format!("{request} HTTP/1.1\r\nHost: a.test\r\n{login}Connection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).unwrap();
    line.split(' ').nth(1).unwrap().parse().unwrap()
}
