//! The manual's recipe for a vault, with a real Vault server and agent, and an nginx that asks for a client certificate.

use std::{fs, path::Path, process::Command};
use tests::{
    Client, Cluster,
    admin::now_ms,
    client::{call, get},
    eventually,
    free_port::{free_port, free_ports},
    json::{Value, json},
    process::Process,
    programs,
};

/// The lifetime of the certificates, in seconds.
const LIFETIME: u64 = 15;

#[test]
#[ignore = "tools"]
fn files_that_a_vault_agent_renews_take_effect() {
    let (Some(vault), Some(nginx)) = (programs::installed("vault"), programs::installed("nginx")) else { return };
    let home = tempfile::tempdir().unwrap();
    let (folder, at) = (home.path(), home.path().to_str().unwrap());
    let start = |arguments: &[&str], log: &str| {
        let mut command = Command::new(&vault);
        command.args(arguments).env_clear().env("HOME", folder).current_dir(folder);
        Process::start(command, &folder.join(log))
    };

    // The server also listens on the next port.
    let address = format!("127.0.0.1:{}", free_ports(2));
    let _server = start(&["server", "-dev", "-dev-root-token-id=root", "-dev-listen-address", &address], "server");
    let write = |path: &str, body: Value| {
        eventually(&format!("Vault accepts {path}"), || {
            let request = call("POST", &format!("/v1/{path}")).header("x-vault-token", "root").body(body.to_string());
            let response = Client::new(&address).try_send(request)?;
            if response.status < 300 { Ok(response) } else { Err(response.to_string()) }
        })
    };
    write("sys/mounts/kv", json!({ "type": "kv-v2" }));
    write("kv/data/orders", json!({ "data": { "token": "from-the-vault" } }));
    write("sys/mounts/pki", json!({ "type": "pki" }));
    let root = write("pki/root/generate/internal", json!({ "common_name": "root", "key_type": "ec", "ttl": "24h" }));
    let ca = root.json()["data"]["certificate"].as_str().unwrap().to_owned();
    fs::write(folder.join("ca.pem"), &ca).unwrap();
    let role = json!({ "allow_any_name": true, "key_type": "ec", "ttl": LIFETIME, "not_before_duration": "1s" });
    write("pki/roles/gateway", role);
    write("pki/roles/orders", json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h" }));
    let issued = write("pki/issue/orders", json!({ "common_name": "orders.test", "format": "pem_bundle" }));
    fs::write(folder.join("orders.pem"), issued.json()["data"]["certificate"].as_str().unwrap()).unwrap();
    let port = free_port();
    let _nginx = start_nginx(&nginx, folder, port);

    fs::write(folder.join("token"), "root").unwrap();
    let settings = format!(
        "vault {{ address = \"http://{address}\" }}\n\
         auto_auth {{ method \"token_file\" {{ config = {{ token_file_path = \"{at}/token\" }} }} }}\n{}",
        recipe().replace("/run/quorate-secrets", &format!("{at}/secrets")).replace("/var/lib/quorate-tls", at)
    );
    fs::write(folder.join("agent.hcl"), settings).unwrap();
    let agent = start(&["agent", "-config", "agent.hcl"], "agent");
    eventually("the agent writes the certificate", || fs::metadata(folder.join("api.pem")).map_err(|_| agent.tail()));

    let https = format!("127.0.0.1:{}", free_port());
    let settings = [
        ("QUORATE_GATEWAY_TLS_BIND", https.as_str()),
        ("QUORATE_GATEWAY_TLS_CERTIFICATES", &format!("{at}/api.pem:{at}/api.pem")),
        ("QUORATE_GATEWAY_SECRET_FILES", &format!("{at}/secrets")),
    ];
    let cluster = Cluster::start_with(1, &settings);
    let first_expires_ms = now_ms() + (LIFETIME + 1) * 1000;
    let orders = json!({
        "targets": [format!("https://127.0.0.1:{port}")], "server_name": "orders.test", "ca": ca,
        "credentials": { "bearer": format!("file:{at}/secrets/orders") },
        "client_certificate": format!("file:{at}/secrets/gateway.pem"),
    });
    let route = json!({ "paths": ["/"], "upstream": "orders", "authenticate": ["none"], "policies": "off" });
    cluster.ctl().apply(&json!({ "upstreams": { "orders": orders }, "routes": { "orders": route } }).to_string());

    // Returns the serial number of the client certificate, on a connection that has resumed a TLS session.
    let resumed_serial = || {
        let response = cluster.node(1).client().send(get("/"));
        response.text().strip_suffix(" r Bearer from-the-vault").map(str::to_owned).ok_or_else(|| response.to_string())
    };
    let first = eventually("a TLS session is resumed", resumed_serial);
    eventually("the upstream sees a renewed client certificate", || {
        resumed_serial().and_then(|serial| if serial == first { Err(serial) } else { Ok(()) })
    });
    eventually("HTTPS works after the first certificate has expired", || {
        if now_ms() < first_expires_ms {
            return Err("it is still valid".to_owned());
        }
        Client::new(&https).tls(&folder.join("ca.pem")).asking_for("api.example.com").try_send(get("/"))
    });
}

/// The blocks of the agent's configuration in the manual.
fn recipe() -> String {
    let mut is_inside = false;
    let lines = include_str!("../../docs/secrets.md").lines().filter(|line| {
        is_inside = line.starts_with("    template") || (is_inside && line.starts_with("    "));
        is_inside
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Starts an nginx that closes each connection after one response.
fn start_nginx(program: &Path, folder: &Path, port: u16) -> Process {
    let at = folder.display();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|of| format!("{of}_temp_path {at}/{of};"));
    let settings = format!(
        "daemon off; master_process off; pid {at}/pid; error_log stderr; events {{}}
http {{ access_log off; keepalive_timeout 0; {}
  server {{ listen 127.0.0.1:{port} ssl; ssl_protocols TLSv1.2 TLSv1.3; ssl_session_timeout 1h;
    ssl_certificate {at}/orders.pem; ssl_certificate_key {at}/orders.pem;
    ssl_client_certificate {at}/ca.pem; ssl_verify_client on;
    return 200 '$ssl_client_serial $ssl_session_reused $http_authorization'; }} }}",
        temporary.concat()
    );
    fs::write(folder.join("nginx.conf"), settings).unwrap();
    let mut command = Command::new(program);
    command.arg("-c").arg(folder.join("nginx.conf")).arg("-p").arg(folder);
    Process::start(command, &folder.join("nginx"))
}
