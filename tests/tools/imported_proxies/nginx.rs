//! Generates nginx configurations, and runs nginx on one.

use super::{OldProxy, SeededChoices};
use std::{fs, path::Path, process::Command};
use tests::{eventually, process::Process};

const NAMES: [&str; 5] = ["a.test", "b.test", "*.b.test", "x.b.test", "*.test"];
const PREFIXES: [&str; 9] = ["/", "/a", "/a/", "/a/b", "/a/b/", "/ab", "/b/", "/b/7", "/c"];
const EXACT: [&str; 4] = ["/a", "/a/b", "/b/", "/c/x.php"];
const EXPRESSIONS: [&str; 11] = [
    r"~ \.php$",
    r"~ /\.",
    r"~ ^/a/\d+",
    r"~ ^/(a|b)/c",
    r"~* ^/a/a",
    r"~ ^/[^/]+/b(/|$)",
    r"~ ^/b/?$",
    r"~ /7/",
    r"~ ^/a/(?!b|7)",
    r"~* \.(PHP|git)$",
    r"~ ^/a(/.*)?$",
];
const CONDITIONS: [&str; 13] = [
    "$request_method = POST",
    "$request_method != GET",
    "$request_method !~ ^(GET|POST)$",
    "$http_x_version = 2",
    "$http_x_version != 1",
    "$http_x_version ~ ^2",
    "$http_x_version",
    "$arg_mode = new",
    "$arg_mode = ''",
    "$scheme = http",
    "$host = a.test",
    "$host != b.test",
    "$uri ~ ^/a/b",
];
const RETURNS: [&str; 7] = [
    "return 403;",
    "return 404;",
    "return 200 'fixed text';",
    "return 410 'fixed and gone';",
    "return 302 /c;",
    "return 301 https://c.example$request_uri;",
    "return 307 $scheme://c.example/in$uri;",
];
const REWRITES: [&str; 11] = [
    "rewrite ^/a/(.*)$ /$1 break;",
    "rewrite ^/a(/.*) /v2$1 break;",
    "rewrite ^/(.*) /v2/$1 break;",
    "rewrite ^/b/(.*) /c/$1 last;",
    "rewrite ^/ab(.*)$ /b$1;",
    "rewrite ^/a/b$ /c last;",
    r"rewrite ^/a/(\d+)/b$ /users/$1 break;",
    "rewrite ^/a/([^/]+)/(.*) /$2/$1 break;",
    "rewrite ^/b/(.*)$ https://c.example/$1 permanent;",
    "rewrite ^/c/?$ /a/ redirect;",
    "rewrite ^/a/a /c/first last;",
];
const SETTINGS: [&str; 18] = [
    "proxy_set_header Host $host; proxy_set_header X-Real-IP $remote_addr;",
    "proxy_set_header X-Env prod; proxy_set_header X-Version '';",
    "proxy_set_header X-Origin $scheme://$host$request_uri;",
    "proxy_set_header X-Env $release;",
    "proxy_set_header X-Forwarded-Prefix /shop; proxy_set_header X-Account $arg_mode;",
    "add_header X-Served $request_method;",
    "add_header X-Served $release always;",
    "proxy_hide_header X-Internal;",
    "gzip on; gzip_types application/json;",
    "auth_request /ask;",
    "auth_request /ask; auth_request_set $who $upstream_http_x_user; proxy_set_header X-User $who;",
    "error_page 403 404 @sorry;",
    "auth_request /ask; error_page 401 @sorry;",
    "proxy_set_header X-Value $uri;",
    "proxy_set_header X-Value $request_method:$args:$http_x_version;",
    "proxy_set_header X-Value $server_name,$http_host,$remote_addr;",
    "set $first $uri; proxy_set_header X-Value $first;",
    "set $tier free; set $tier $tier-$arg_mode; proxy_set_header X-Value $tier;",
];
const LIMITS: [&str; 4] = [
    "limit_req zone=one;",
    "limit_req zone=two burst=1 nodelay;",
    "limit_req zone=two burst=1 nodelay; limit_req zone=one; limit_req_status 429;",
    "limit_req zone=dry; limit_req_dry_run on;",
];
/// Ways to forward to an upstream that fails.
const FAILING: [&str; 5] = [
    "proxy_next_upstream error http_503; proxy_pass http://pool-busy-SEED;",
    "proxy_next_upstream http_502 http_503; proxy_next_upstream_tries 2; proxy_pass http://pool-busy-SEED;",
    "proxy_pass http://pool-dead;",
    "proxy_next_upstream off; proxy_pass http://pool-dead;",
    "proxy_read_timeout 5ms; proxy_pass SILENT;",
];
/// What every configuration has. An upstream with a new name has a full budget of retries.
const HEAD: &str = "http {
  map $http_x_version $release { default old; 2 new; ~^2. next; }
  limit_req_zone $http_x_client zone=one:64k rate=1r/m;
  limit_req_zone $http_x_client zone=two:64k rate=1r/m;
  limit_req_zone $http_x_client zone=dry:64k rate=1r/m;
  upstream pool-busy-SEED { server @BUSY max_fails=0; server @ONE; }
  upstream pool-dead { server @DEAD max_fails=0; server @TWO; }
";
/// What every server has.
const COMMON: &str = "location = /ask { internal; auth_request off; proxy_pass CHECK/check; }
    location @sorry { return 200 'fixed apology'; }";

pub fn generate(choices: &mut SeededChoices) -> String {
    let mut text = HEAD.to_owned();
    let count = 1 + choices.few(3);
    let mut names = choices.some_of(count, &NAMES);
    // A name can have one server for each scheme.
    let has_twin = choices.below(3) == 0;
    names.extend(names.first().copied().filter(|_| has_twin));
    let marked = choices.below(2 * names.len());
    for (index, name) in names.iter().enumerate() {
        let listens: &[&str] = match index {
            0 if has_twin => &["80"],
            _ if has_twin && index == count => &["443 ssl"],
            0 => &["80", "443 ssl"],
            _ => choices.one_of(&[&["80"][..], &["443 ssl"], &["80", "443 ssl"]]),
        };
        let mark = if index == marked { " default_server" } else { "" };
        text.extend(
            listens
                .iter()
                .enumerate()
                .map(|(place, port)| format!("{}listen {port}{mark}; ", if place == 0 { "  server { " } else { "" })),
        );
        text += &format!("server_name {name}; {}\n    {COMMON}\n", choices.maybe(25, &SETTINGS[..9]));
        if choices.below(4) == 0 {
            text += &format!("    {}\n", step(choices, false));
        }
        let count = 2 + choices.below(4);
        let prefixes = choices.some_of(count, &PREFIXES);
        for prefix in &prefixes {
            let sign = choices.maybe(20, &["^~ "]);
            let inner = choices.maybe(15, &EXPRESSIONS);
            let inner = if inner.is_empty() { String::new() } else { location(choices, inner, "") };
            text += &format!("    {}\n", location(choices, &format!("{sign}{prefix}"), &inner));
        }
        let (exact, expressions) = (choices.below(2), choices.few(4));
        let exact = choices.some_of(exact, &EXACT).into_iter().map(|path| format!("= {path}"));
        for head in exact.chain(choices.some_of(expressions, &EXPRESSIONS).into_iter().map(str::to_owned)) {
            text += &format!("    {}\n", location(choices, &head, ""));
        }
        text += "  }\n";
    }
    text + "}\n"
}

fn location(choices: &mut SeededChoices, head: &str, inner: &str) -> String {
    let mut words = vec![choices.maybe(50, &SETTINGS).to_owned(), choices.maybe(30, &LIMITS).to_owned()];
    for _ in 0..choices.below(5).saturating_sub(2) {
        words.push(step(choices, true));
    }
    words.push(choices.maybe(15, &["deny all;", "internal;", "limit_except GET { deny all; }"]).to_owned());
    let upstream = choices.one_of(&["ONE", "TWO", "THREE"]);
    let path = if head.starts_with('~') { "" } else { choices.maybe(40, &["/", "/v1/", "/v1"]) };
    words.push(if choices.below(6) == 0 {
        choices.one_of(&RETURNS).to_owned()
    } else if choices.below(5) == 0 && inner.is_empty() && !words.concat().contains("proxy_pass") {
        // No other upstream may inherit the short timeout.
        choices.one_of(&FAILING).to_owned()
    } else {
        format!("proxy_pass {upstream}{path};")
    });
    words.retain(|word| !word.is_empty());
    format!("location {head} {{ {} {inner} }}", words.join(" "))
}

fn step(choices: &mut SeededChoices, is_in_location: bool) -> String {
    let body = match choices.below(6) {
        0..3 => return choices.one_of(&REWRITES).to_owned(),
        3 if is_in_location => "proxy_pass THREE;",
        _ => choices.one_of(&RETURNS),
    };
    format!("if ({}) {{ {body} }}", choices.one_of(&CONDITIONS))
}

/// Runs a configuration that has the `http` block, and listens on ports 80 and 443.
pub fn start(program: &Path, proxy: &mut OldProxy, text: &str) {
    // A new process is as cheap as a reload, and its start can be awaited.
    proxy.process = None;
    let (folder, ports) = (proxy.folder.path(), proxy.ports);
    let paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};")).concat();
    let settings = format!(
        "http {{ {paths} access_log off; log_not_found off; root none; port_in_redirect off; keepalive_requests 10000;
         ssl_certificate certificate.pem; ssl_certificate_key key.pem;"
    );
    let text = text
        .replacen("http {", &settings, 1)
        .replace("listen 80", &format!("listen 127.0.0.1:{}", ports[0]))
        .replace("listen 443", &format!("listen 127.0.0.1:{}", ports[1]));
    fs::write(folder.join("nginx.conf"), format!("daemon off; master_process off; pid pid; events {{}} {text}"))
        .unwrap();
    let mut command = Command::new(program);
    command.arg("-p").arg(folder).args(["-e", "stderr", "-c", "nginx.conf"]);
    let mut process = Process::start(command, &folder.join("nginx"));
    eventually("nginx listens", || {
        assert!(process.ended().is_none(), "{}\n{text}", process.tail());
        let pid = fs::read_to_string(folder.join("pid")).unwrap_or_default();
        (pid.trim() == process.pid().to_string()).then_some(()).ok_or("no pid yet")
    });
    proxy.process = Some(process);
}
