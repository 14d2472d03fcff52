//! Tests of valid settings files, and of the errors for invalid ones.

use super::*;

fn error(text: &str) -> String {
    match parse(Path::new("node.toml"), text).and_then(settle) {
        Ok(_) => "accepted".to_owned(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn an_empty_file_is_a_node_with_defaults() {
    let settings = settle(parse(Path::new("node.toml"), "name = 'n1'").unwrap()).unwrap();
    assert_eq!(settings.name.as_str(), "n1");
    assert_eq!(settings.data_dir, Path::new("/var/lib/quorate"));
    assert_eq!(settings.cluster.bind.to_string(), "0.0.0.0:7400");
    assert_eq!(settings.gateway.plain.unwrap().bind.to_string(), "0.0.0.0:8080");
    assert!(settings.gateway.tls.is_none());
    assert_eq!(settings.ops.unwrap().bind.to_string(), "127.0.0.1:9400");
    assert_eq!(settings.voters, 3);
    assert!(settings.gateway.workers > 0);
}

#[test]
fn the_gateway_is_tested_with_the_caps_of_a_node_without_settings() {
    let settings = settle(parse(Path::new("node.toml"), "name = 'n1'").unwrap()).unwrap();
    assert_eq!(settings.gateway.caps, ClientCaps::default());
}

#[test]
fn every_cap_and_timeout_must_be_more_than_zero() {
    for name in [
        "gateway.connections_max",
        "gateway.connections_per_address_max",
        "gateway.requests_max",
        "gateway.requests_per_address_max",
        "gateway.headers_max",
        "gateway.header_timeout",
        "gateway.idle_timeout",
        "gateway.proxy_idle_timeout",
        "gateway.lag_max",
        "gateway_tls.handshakes_max",
        "gateway_tls.handshake_timeout",
    ] {
        assert_eq!(error(&format!("name = 'a'\n{name} = 0")), format!("{name}: must be more than 0"));
    }
}

#[test]
fn a_trusted_proxy_may_be_idle_for_620_seconds_or_as_long_as_any_client() {
    for (line, seconds) in [("", 620), ("idle_timeout = '1h'", 3600), ("proxy_idle_timeout = '5s'", 5)] {
        let settings = settle(parse(Path::new("node.toml"), &format!("name = 'n1'\n[gateway]\n{line}")).unwrap());
        assert_eq!(settings.unwrap().gateway.caps.proxy_idle_timeout.as_secs(), seconds, "{line}");
    }
}

#[test]
fn every_setting_can_be_written() {
    let text = r#"
        name = "n1"
        data_dir = "data"
        zone = "a"
        timing = "wan"
        voters = 5
        drain_delay = "1s"
        drain_timeout = "10s"
        disk_free_min = "1GiB"
        log_level = "info,raft=debug"
        log_format = "json"
        access_log = "./access.log"
        [gateway]
        bind = "127.0.0.1:80"
        advertise = "n1.example:80"
        workers = 3
        connections_max = 7
        headers_max = 50
        header_bytes_max = 16384
        body_bytes_max = "1MiB"
        header_timeout = "1s"
        idle_timeout = "2s"
        proxy_idle_timeout = "3s"
        trusted_proxies = ["10.0.0.0/8", "fd00::/8"]
        node_header = false
        [gateway_tls]
        bind = "127.0.0.1:443"
        advertise = "n1.example:443"
        certificates = [{ certificate = "c.pem", key = "/k.pem" }]
        [cluster]
        bind = "127.0.0.1:7000"
        advertise = "n1.example:7000"
        [ops]
        bind = "off"
        [backup]
        folder = "backups"
        interval = "1h"
        keep = 48
        [key_notices]
        before = "30d"
        url = "https://hooks.example/quorate"
        secret_file = "hook.secret"
    "#;
    let settings = settle(parse(Path::new("/etc/q/node.toml"), text).unwrap()).unwrap();
    assert_eq!(settings.data_dir, Path::new("/etc/q/data"));
    assert_eq!(settings.access_log, AccessLog::File(PathBuf::from("/etc/q/./access.log")));
    let tls = settings.gateway.tls.unwrap();
    assert_eq!(tls.certificates[0].certificate, Path::new("/etc/q/c.pem"));
    assert_eq!(tls.certificates[0].key, Path::new("/k.pem"));
    assert_eq!(tls.listener.as_ref().unwrap().advertise, "n1.example:443");
    assert_eq!(settings.gateway.trusted_proxies.len(), 2);
    assert_eq!(settings.gateway.caps.header_bytes_max, 16384);
    assert!(settings.ops.is_none());
    let backup = settings.backup.unwrap();
    assert_eq!(backup.target, BackupTarget::Folder("/etc/q/backups".into()));
    assert_eq!((backup.interval, backup.keep), (Duration::from_secs(3600), 48));
    let (url, secret_file) = settings.key_notices.webhook.unwrap();
    assert_eq!((url.host(), secret_file.as_path()), (Some("hooks.example"), Path::new("/etc/q/hook.secret")));
    assert_eq!(settings.key_notices.before, Duration::from_secs(30 * 86_400));
}

#[test]
fn advertised_addresses_are_derived_from_bind_addresses() {
    let text = "name = 'n'\n[cluster]\nbind = '0.0.0.0:7400'\nadvertise = 'n.example:7400'\n[gateway]\nbind = '127.0.0.1:1'\n[ops]\nbind = '0.0.0.0:9400'";
    let settings = settle(parse(Path::new("node.toml"), text).unwrap()).unwrap();
    assert_eq!(settings.gateway.plain.unwrap().advertise, "127.0.0.1:1");
    assert_eq!(settings.ops.unwrap().advertise, "n.example:9400");
}

#[test]
fn a_node_without_a_written_name_keeps_its_stored_one() {
    use pki::identity::{NodeIdentity, Origin};
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.toml");
    let name = |text: &str| {
        std::fs::write(&file, format!("data_dir = '.'\n{text}")).unwrap();
        load(Some(&file), WrittenSettings::default()).unwrap().name.to_string()
    };
    let identity = NodeIdentity::new([1; 16], 1, Name::new("first-container").unwrap(), Origin::Init, Vec::new());
    identity.save(&storage::layout::identity(folder.path())).unwrap();
    assert_eq!([name(""), name("name = 'other'")], ["first-container", "other"]);
}

#[test]
fn the_command_line_wins_over_the_file() {
    let file = parse(Path::new("node.toml"), "name = 'a'\nzone = 'z'\n[ops]\nbind = 'off'").unwrap();
    let over = WrittenSettings { name: Some("b".to_owned()), ..WrittenSettings::default() };
    let settings = settle(over.or(file)).unwrap();
    assert_eq!(settings.name.as_str(), "b");
    assert_eq!(settings.zone.as_deref(), Some("z"));
    assert!(settings.ops.is_none());
}

#[test]
fn errors_name_the_line_and_column() {
    let cases = [
        ("nmae = 'a'", "node.toml:1:1: unknown field `nmae`, expected one of "),
        ("name = 'a'\n[gateway]\nbnd = 'off'", "node.toml:3:1: unknown field `bnd`, expected one of "),
        ("name = 'a'\n\ndrain_delay = '5'", "node.toml:3:15: 5 has no unit: write 5s"),
        ("drain_delay = 5", "node.toml:1:15: 5 has no unit: write 5s"),
        ("[gateway]\nbind = ':80'", "node.toml:2:8: \":80\" is not an address to listen on"),
        ("name = 'a'\nname = 'b'", "node.toml:2:1: duplicate key"),
        ("name = ", "node.toml:1:8: "),
        ("[gateway_tls]\ncertificates = [{ certificate = 'a' }]", "node.toml:2:17: missing field `key`"),
        ("[gateway]\ntrusted_proxies = ['10.0.0.0/8', 'x']", "node.toml:2:34: "),
        ("timing = 'moon'", "node.toml:1:10: \"moon\" is not a timing profile"),
    ];
    for (text, expected) in cases {
        let found = error(text);
        assert!(found.starts_with(expected), "{text:?}: {found:?} should begin with {expected:?}");
    }
}

#[test]
fn only_a_header_of_proxies_can_be_trusted() {
    for (header, expected) in [
        ("X-Real-IP", "name them in gateway.trusted_proxies"),
        ("X-Tenant", "every client can send it"),
        ("X-Original-URL", "dropped from every sender"),
        ("X-Forwarded-*", "one whole name"),
    ] {
        let found = error(&format!("name = 'a'\n[gateway]\ntrusted_headers = ['{header}']"));
        assert!(found.contains("gateway.trusted_headers") && found.contains(expected), "{found}");
    }
}

#[test]
fn invalid_or_contradictory_settings_are_rejected() {
    let cases = [
        ("name = '-'", "name: a name is 1 to 128 characters"),
        ("name = 'a'\nvoters = 2", "voters: 2 is not a valid number of voters"),
        (
            "name = 'a'\n[gateway]\nproxy_protocol = true",
            "gateway.proxy_protocol: is accepted only from trusted proxies",
        ),
        ("name = 'a'\nlog_level = 'a=b=c'", "log_level: \"a=b=c\" is not a level"),
        ("name = 'a'\n[cluster]\nbind = 'off'", "cluster.bind: the cluster listener cannot be off"),
        (
            "name = 'a'\n[gateway_tls]\nbind = '0.0.0.0:1'\n[console]\nbind = '0.0.0.0:2'",
            "console.bind: needs HTTPS where others can reach it: set gateway_tls.certificates",
        ),
        ("name = 'a'\n[ops]\nconsumer_metrics_max = 10001", "ops.consumer_metrics_max: must be at most 10000"),
        ("name = 'a'\n[ops]\nbind = '127.0.0.1:8080'", "ops.bind: 127.0.0.1:8080 is also gateway.bind"),
        (
            "name = 'a'\n[gateway_tls]\ncertificates = [{ certificate = 'a', key = 'b' }]\nclient_ca = 'c'",
            "gateway.bind: must be set where clients need a certificate",
        ),
        ("name = 'a'\n[gateway_tls]\nclient_ca = 'c'", "gateway.bind: must be set where clients need a certificate"),
        ("name = 'a'\n[gateway_tls]\nadvertise = 'a:443'", "gateway_tls.advertise: applies to no port"),
        (
            "name = 'a'\n[gateway]\nbind = 'off'\n[gateway_tls]\nclient_ca = 'c'",
            "gateway_tls.client_ca: applies to no port",
        ),
        ("name = 'a'\n[backup]\nkeep = 3", "backup.folder: is required for backups"),
        (
            "name = 'a'\n[backup]\nfolder = 'b'\nbucket = 'https://s3/b'",
            "backup.bucket: and backup.folder are both set",
        ),
        ("name = 'a'\n[backup]\nbucket = 'https://s3/b'", "backup.credentials_file: is required"),
        ("name = 'a'\n[backup]\nfolder = 'b'\nkeep = 0", "backup.keep: must be more than 0"),
        ("name = 'a'\n[backup]\nfolder = 'b'\ninterval = '10ms'", "backup.interval: must be at least 1s"),
        ("name = 'a'\n[key_notices]\nurl = 'http://a'", "key_notices.secret_file: is required"),
        ("name = 'a'\n[key_notices]\nsecret_file = 'a'", "key_notices.url: is required"),
        ("name = 'a'\n[key_notices]\nurl = 'a'\nsecret_file = 'b'", "key_notices.url: invalid URL \"a\""),
        ("name = 'a'\n[gateway]\nidle_timeout = '0s'", "gateway.idle_timeout: must be more than 0"),
        ("name = 'a'\n[gateway]\nheader_bytes_max = 1", "gateway.header_bytes_max: must be between"),
    ];
    for (text, expected) in cases {
        let found = error(text);
        assert!(found.starts_with(expected), "{text:?}: {found:?} should begin with {expected:?}");
    }
}

/// `check` reports what `run` would reject, because both read the files with the same code.
#[test]
fn check_detects_a_key_that_does_not_match_its_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    let made = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
    write("a.pem", &made.cert.pem());
    write("a.key", &made.signing_key.serialize_pem());
    write("node.toml", "name = 'a'\n[gateway_tls]\ncertificates = [{ certificate = 'a.pem', key = 'a.key' }]");
    let checked = || check::check(&folder.path().join("node.toml"), clock::SystemClock);
    assert_eq!(checked(), Ok(check::Checked::NodeSettings { firewall: None, warnings: Vec::new() }));
    write("a.key", &rcgen::KeyPair::generate().unwrap().serialize_pem());
    let wrong = checked().unwrap_err().to_string();
    assert!(wrong.starts_with("gateway_tls: ") && wrong.contains("a.key: is not the private key of"), "{wrong}");
}

#[test]
fn firewall_rules_are_relative_to_the_settings_file() {
    let written = parse(Path::new("/etc/q/node.toml"), "[gateway]\nfirewall_rules = 'rules'").unwrap();
    assert_eq!(written.gateway.firewall_rules, Some(PathBuf::from("/etc/q/rules")));
}
