//! nginx, Traefik, Caddy and Envoy, each running its configuration from `deploy/` with only the addresses replaced.

use std::{fs, path::Path, process::Command};
use tempfile::TempDir;
use tests::{Client, client::get, eventually, free_port::free_port, process::Process, programs};

const NAMES: [&str; 4] = ["nginx", "traefik", "caddy", "envoy"];
/// The addresses in the configurations: three decisions listeners and the upstream.
const PLACES: [(&str, u16); 4] = [("10.0.0.11", 8081), ("10.0.0.12", 8081), ("10.0.0.13", 8081), ("10.0.1.10", 8080)];

pub struct DecidingProxy {
    pub name: &'static str,
    pub address: String,
    process: Process,
    _folder: TempDir,
}

impl DecidingProxy {
    pub fn are_installed() -> bool {
        NAMES.iter().all(|name| programs::installed(name).is_some())
    }

    /// `addresses` are those of three decisions listeners and of the upstream. Traefik asks only the first.
    pub fn start_all(addresses: [&str; 4]) -> [Self; 4] {
        let mut all = NAMES.map(|name| Self::start(name, addresses));
        for proxy in &mut all {
            let client = proxy.client();
            eventually(&format!("{} asks for decisions", proxy.name), || {
                assert!(proxy.process.ended().is_none(), "{} ended\n{}", proxy.name, proxy.process.tail());
                let answer = client.try_send(get("/orders/1").host("decided.test"))?;
                if answer.status == 401 { Ok(()) } else { Err(answer.to_string()) }
            });
        }
        all
    }

    pub fn client(&self) -> Client {
        Client::new(&self.address)
    }

    fn start(name: &'static str, addresses: [&str; 4]) -> Self {
        let (folder, port) = (tempfile::tempdir().unwrap(), free_port());
        let address = format!("127.0.0.1:{port}");
        let deploy = |file: &str, listens: &str, instead: &str| {
            let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(name).join(file);
            let mut text = fs::read_to_string(source).unwrap();
            assert!(text.contains(listens), "{file} does not have {listens:?}");
            for ((host, port), real) in PLACES.iter().zip(addresses) {
                text = text.replace(&format!("{host}:{port}"), real);
                text = text.replace(&format!("{host}, port_value: {port}"), &real.replace(':', ", port_value: "));
            }
            assert!(!text.contains("10.0."), "{text}");
            fs::write(folder.path().join(file), text.replacen(listens, instead, 1)).unwrap();
        };
        let mut command = Command::new(programs::installed(name).unwrap());
        match name {
            "nginx" => {
                deploy("decisions.conf", "listen 80;", &format!("listen {address};"));
                let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
                let temporary = kinds.map(|kind| format!("{kind}_temp_path {kind};\n")).concat();
                let main = format!(
                    "daemon off;\nmaster_process off;\npid nginx.pid;\nerror_log stderr;\nevents {{}}\n\
                     http {{\naccess_log off;\n{temporary}include decisions.conf;\n}}\n"
                );
                fs::write(folder.path().join("nginx.conf"), main).unwrap();
                command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(folder.path())
            }
            "traefik" => {
                deploy("traefik.yml", "\":80\"", &address);
                deploy("decisions.yml", "", "");
                command.arg("--configFile=traefik.yml")
            }
            "caddy" => {
                deploy("Caddyfile", ":80 {", &format!("{{\nadmin off\nauto_https off\n}}\n:{port} {{\nbind 127.0.0.1"));
                command.envs(["XDG_CONFIG_HOME", "XDG_DATA_HOME"].map(|variable| (variable, folder.path())));
                command.args(["run", "--config", "Caddyfile"])
            }
            _ => {
                deploy("decisions.yaml", "0.0.0.0, port_value: 80 ", &format!("127.0.0.1, port_value: {port} "));
                command.args(["-c", "decisions.yaml", "--concurrency", "1", "--disable-hot-restart"])
            }
        };
        command.current_dir(folder.path());
        Self { name, address, process: Process::start(command, &folder.path().join(name)), _folder: folder }
    }
}
