//! Plain nginx: keys in a `map`, and a local limit with `limit_req`. `nginx_redis` extends this configuration.

use super::{Group, Peer, Program, Programs, Rule, Solution, Together, find, free_address, text, version, words};
use crate::{
    row::Stack,
    site::{RATE, Site, write},
};
use std::{fmt::Write, fs, path::PathBuf};

/// The request headers that Quorate adds, with values of the same lengths.
const EQUAL_HEADERS: [&str; 7] = [
    "cdn-loop gateway-0123456789abcdef0123456789abcdef",
    "x-forwarded-for $remote_addr",
    "x-forwarded-proto $scheme",
    "x-forwarded-host $host",
    "via '2.0 gateway'",
    "x-request-id $request_id",
    "traceparent 00-$request_id-0123456789abcdef-00",
];

/// A build of nginx.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Nginx {
    /// The distribution's, which has the Lua module.
    #[default]
    System,
    /// One that can proxy HTTP/2 to an upstream: 1.29.4 or later.
    Current,
}

impl Nginx {
    fn program(self) -> Option<PathBuf> {
        find(self.name(), None)
    }
}

impl Peer for Nginx {
    fn name(&self) -> &'static str {
        match self {
            Self::System => "nginx",
            Self::Current => "nginx-current",
        }
    }

    fn version(&self) -> Option<String> {
        version(&self.program()?, "-v")
    }

    fn install(&self) -> &'static str {
        match self {
            Self::System => "apt-get install nginx-light",
            Self::Current => "tests/bench/peers/install.sh FOLDER; PEERS_VENV",
        }
    }

    fn solve(&self, stack: Stack, site: &Site) -> Option<Box<dyn Solution>> {
        let mut wanted = Wanted { build: *self, stack, ..Wanted::default() };
        if matches!(stack, Stack::LocalLimit | Stack::Full) {
            writeln!(wanted.http, "limit_req_zone $http_x_api_key zone=clients:10m rate={RATE}r/s;").expect("a String");
            wanted.location = "limit_req zone=clients burst=100000 nodelay; limit_req_status 429;".to_owned();
        }
        let how = match stack {
            Stack::Plain | Stack::Tls => "",
            Stack::Keys => "map",
            Stack::LocalLimit => "limit_req",
            Stack::Grpc(_) => "grpc_pass",
            Stack::Http2Upstream | Stack::Http2Both(_) if *self == Self::Current => "proxy_http_version 2",
            Stack::GlobalLimit | Stack::Throttled | Stack::Http2Upstream | Stack::Http2Both(_) => return None,
            Stack::Full => "map + limit_req (local) + access log",
        };
        Some(Box::new(wanted.configure(how, Vec::new(), site)))
    }

    /// Each instance counts on its own.
    fn together(&self, rule: &Rule, site: &Site, core: &str) -> Option<Result<Box<dyn Together>, String>> {
        let gateway = |_| {
            let wanted = Wanted {
                build: *self,
                http: format!("limit_req_zone $http_x_api_key zone=clients:10m rate={}r/s;\n", rule.rate),
                location: format!("limit_req zone=clients burst={} nodelay; limit_req_status 429;", rule.burst),
                ..Wanted::default()
            };
            wanted.configure("", Vec::new(), site).programs
        };
        Some(Group::start(None, (0..rule.gateways).flat_map(gateway).collect(), core))
    }
}

/// The features to configure, beyond proxying.
#[derive(Default)]
pub struct Wanted {
    /// The build to run.
    pub build: Nginx,
    /// Selects the protocols, the check of keys and the access log. A limit needs extra directives.
    pub stack: Stack,
    /// Extra directives at the top of the file.
    pub main: String,
    /// Extra directives in the `http` block.
    pub http: String,
    /// Extra directives in the only `location` block.
    pub location: String,
}

impl Wanted {
    /// Writes the configuration. `programs` are started before nginx.
    pub fn configure(mut self, how: &str, mut programs: Vec<Program>, site: &Site) -> Programs {
        let nginx = self.build.program().expect("it is installed");
        let folder = site.folder("nginx");
        let address = free_address();
        let mut server = String::new();
        if self.stack.checks_keys() {
            let keys = site.key_file(&folder, "", " c#;");
            writeln!(
                self.http,
                "map_hash_max_size 131072; map_hash_bucket_size 128;\n\
                 map $http_x_api_key $client {{ default \"\"; include {}; }}",
                text(&keys)
            )
            .expect("a String");
            server.push_str("if ($client = \"\") { return 401; }\n");
        }
        if self.stack.is_tls() {
            writeln!(
                server,
                "ssl_certificate {}; ssl_certificate_key {}; ssl_protocols TLSv1.3; ssl_session_cache shared:s:1m;",
                text(&site.certificate),
                text(&site.key)
            )
            .expect("a String");
        }
        let log = if self.stack == Stack::Full {
            "access_log access.log combined buffer=64k flush=1s;"
        } else {
            "access_log off;"
        };
        // If nginx is started as root, its workers run as another user by default, who may not read these folders.
        let user = if rustix::process::geteuid().is_root() { "user root;" } else { "" };
        let Self { main, http, location, .. } = self;
        let listen = if self.stack.is_tls() { "ssl http2" } else { "" };
        let (upstream, pass) = (site.upstream_of(self.stack), pass(self.stack));
        let configuration = write(
            &folder,
            "nginx.conf",
            &format!(
                "{main}{user}
worker_processes 1; daemon off; pid nginx.pid; error_log error.log crit;
events {{ worker_connections 4096; }}
http {{
  {log} keepalive_requests 100000000; keepalive_timeout 300s;
  client_body_temp_path temporary/body; proxy_temp_path temporary/proxy; fastcgi_temp_path temporary/fastcgi;
  uwsgi_temp_path temporary/uwsgi; scgi_temp_path temporary/scgi;
  upstream up {{ server {upstream}; keepalive 256; keepalive_requests 100000000; }}
  {http}
  server {{
    listen {address} {listen} backlog=1024;
    {server}
    location / {{
      {location}
      {pass}
      proxy_buffers 16 64k; proxy_max_temp_file_size 0;
    }}
  }}
}}
"
            ),
        );
        fs::create_dir(folder.join("temporary")).expect("a folder");
        let prefix = format!("{}/", text(&folder));
        let command = words(&[text(&nginx), "-c", text(&configuration), "-p", &prefix, "-e", "error.log"]);
        let check = [command.clone(), words(&["-t"])].concat();
        programs.push(Program { name: "nginx", command, environment: Vec::new(), address, folder });
        Programs { how: how.to_owned(), programs, checks_keys: self.stack.checks_keys(), check: Some(check) }
    }
}

/// The directives that pass a request to the upstream.
fn pass(stack: Stack) -> String {
    let (module, directives) = match stack {
        Stack::Grpc(_) => ("grpc", "grpc_pass grpc://up;"),
        _ if stack.speaks_http2() => ("proxy", "proxy_pass http://up; proxy_http_version 2;"),
        _ => ("proxy", "proxy_pass http://up; proxy_http_version 1.1; proxy_set_header Connection '';"),
    };
    if !stack.has_equal_headers() {
        return directives.to_owned();
    }
    let headers = EQUAL_HEADERS.map(|header| format!("{module}_set_header {header};")).join(" ");
    format!("{directives} {headers} add_header x-request-id $request_id; add_header x-quorate-node n3;")
}
