//! Node settings as they are written: one row for each. Its key in the file, its flag, its variable, its `--help` and
//! its names and default in `docs/settings.md` follow from the row. `row` explains the notation. `config` has the rules
//! that involve several settings.

pub(super) mod bounds;
mod protection;
mod row;

use super::value::{
    AccessLog, Address, AdminLogTarget, Bind, CertificateFiles, ClientCertificates, LogFormat, OtlpProtocol,
    SampleRule, TelemetrySignal, TimingProfile,
};
use gateway::ClientCaps;
use ipnet::IpNet;
use row::settings;
use std::{
    net::{IpAddr, SocketAddr},
    num::NonZeroU16,
    path::PathBuf,
};
use units::{ByteSize, Span};

/// The gateway has these defaults, so that its tests run with them too.
const CAPS: ClientCaps = ClientCaps::DEFAULT;

settings! {
    /// Settings of a node. The command line overrides the environment, and the environment overrides the file.
    #[command(next_help_heading = "Node settings (each can also be set in the --config file; --help lists them all)")]
    WrittenSettings, "" {
        /// Name of the node, unique in the cluster. [default: the stored name, or the host name up to its first dot]
        name: String as "NAME";
        /// Folder for all of the node's data. Each node needs its own.
        data_dir: PathBuf as "FOLDER" = "/var/lib/quorate";
        /// Failure domain of the node, such as a rack or an availability zone. Shown in `cluster status`.
        /// [default: none]
        zone: String as "TEXT";
        /// Heartbeat and election timeout profile, for one site (`lan`) or several (`wan`). Must be the same on all
        /// nodes.
        timing: TimingProfile as "lan|wan" = "lan";
        /// Number of voters: 1, 3, 5 or 7. Only `init` reads it. Change it later with `quoratectl cluster settings
        /// set`.
        voters: u8 as "NUMBER" = 3, voter_count;
        /// How long the listeners keep accepting connections after SIGTERM while `/readyz` returns 503, so that load
        /// balancers can move traffic away first.
        drain_delay: Span as "TIME" = "5s";
        /// How long requests in flight may take to finish after the drain delay.
        drain_timeout: Span as "TIME" = "30s";
        /// Minimum free space on the disk of `data_dir`. Below it, a leader hands over. Only small writes are accepted
        /// if no voter can take over, or half of the voters are affected.
        disk_free_min: ByteSize as "SIZE" = "256MiB";
        /// Level of the log on standard error: `error`, `warn`, `info`, `debug`, `trace`, or directives such as
        /// `info,raft=debug`. With a plain level, the consensus engine (`openraft`) logs only errors.
        log_level: String as "LEVEL" = "info", log_filter;
        /// Log format: `text` or `json`.
        log_format: LogFormat as "text|json" = "text";
        /// Destination of the admin log, one line per call of an operator: `stderr` (the node's log), or a file (JSON,
        /// reopened on SIGHUP). The package's service uses `/var/log/quorate/admin.log` by default.
        admin_log: AdminLogTarget as "TARGET" = "stderr";
        /// Destination of the access log, one JSON line per request: `stdout`, `off`, or a file (reopened on SIGHUP).
        /// The package's service uses `/var/log/quorate/access.log` by default.
        access_log: AccessLog as "TARGET" = "stdout";
        /// Whether the access log has the host of each request.
        access_log_host: bool as "true|false" = false;
        /// Request headers to add to the access log, such as `User-Agent`. Credentials are never logged.
        /// [default: none]
        access_log_headers: Vec<String> as "NAME,…";
    }
    sections {
        gateway: WrittenGateway;
        gateway_tls: WrittenGatewayTls;
        decisions: WrittenDecisions;
        cluster: WrittenCluster;
        ops: WrittenOps;
        console: WrittenConsole;
        backup: WrittenBackup;
        encryption: WrittenEncryption;
        telemetry: WrittenTelemetry;
        key_notices: WrittenKeyNotices;
        operator_login: WrittenOperatorLogin;
    }
}

settings! {
    /// `[gateway]`: the plain HTTP listener, and settings for both gateway listeners.
    WrittenGateway, "gateway." {
        /// Listen address for plain HTTP, or `off`.
        bind: Bind as "ADDRESS" = "0.0.0.0:8080";
        /// Plain HTTP address advertised to clients. Shown in `members list`.
        /// [default: the host of `cluster.advertise` and the port of `bind`]
        advertise: Address as "ADDRESS";
        /// Number of worker threads, each with its own upstream connections. 0 means one per core.
        workers: u16 as "NUMBER" = 0;
        /// Maximum concurrent client connections. Idle connections are closed to admit new ones.
        connections_max: u32 as "NUMBER" = CAPS.connections_max, positive;
        /// Maximum connections from one address (IPv6: one /64). Addresses in `trusted_proxies` are exempt.
        /// [default: a quarter of `connections_max`]
        connections_per_address_max: u32 as "NUMBER";
        /// Maximum requests in flight. Further requests are rejected immediately with 503 `overloaded`.
        requests_max: u32 as "NUMBER" = CAPS.requests_max, positive;
        /// Maximum requests in flight from one client (IPv6: one /64). Behind `trusted_proxies`, this applies to the
        /// client that the proxy reports. [default: a tenth of `requests_max`]
        requests_per_address_max: u32 as "NUMBER";
        /// Maximum event loop lag of a worker before it rejects new requests with 503 `overloaded`.
        lag_max: Span as "TIME" = Span::from(CAPS.lag_max), positive;
        /// Maximum memory use of the process. Above it, new requests are rejected with 503 `overloaded` and new
        /// connections are closed. [default: 80 % of the current cgroup or `ulimit -d` limit, or of the machine's memory]
        memory_max: ByteSize as "SIZE";
        /// Minimum transfer rate of a request body in bytes per second, averaged over `idle_timeout` while the gateway
        /// waits for it. Slower clients are disconnected.
        body_rate_min: ByteSize as "SIZE" = CAPS.body_rate_min;
        /// Maximum number of request headers. Requests with more are rejected with 431.
        headers_max: u16 as "NUMBER" = CAPS.header_count_max, positive;
        /// Maximum total size of the request headers. Larger requests are rejected with 431.
        header_bytes_max: ByteSize as "SIZE" = size(CAPS.header_bytes_max as u64), header_size;
        /// Maximum size of a request body. Larger requests are rejected with 413.
        body_bytes_max: ByteSize as "SIZE" = size(CAPS.body_bytes_max);
        /// Timeout for receiving the request headers.
        header_timeout: Span as "TIME" = Span::from(CAPS.header_read_timeout), positive;
        /// Timeout for an idle connection, between requests or during one.
        idle_timeout: Span as "TIME" = Span::from(CAPS.idle_timeout), positive;
        /// Timeout for a trusted proxy's connection between requests. [default: 620s, or `idle_timeout` if longer]
        proxy_idle_timeout: Span as "TIME";
        /// Networks of proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` headers are trusted. [default: none]
        trusted_proxies: Vec<IpNet> as "NETWORK,…";
        /// Further headers that `trusted_proxies` overwrite and are trusted for, such as `X-Forwarded-Host`.
        /// [default: none]
        trusted_headers: Vec<String> as "NAME,…";
        /// Whether connections from `trusted_proxies` start with a PROXY protocol header.
        proxy_protocol: bool as "true|false" = false;
        /// Redirect plain HTTP requests to HTTPS on this port, usually 443. [default: no redirect]
        https_redirect: NonZeroU16 as "PORT";
        /// The IP address on which the listeners of resource files are opened.
        /// [default: that of `bind`, or else of `gateway_tls.bind`]
        listeners_bind: IpAddr as "IP";
        /// Whether responses include the `X-Quorate-Node` header.
        node_header: bool as "true|false" = true;
        /// Whether upstreams may use link-local or cloud metadata service addresses.
        link_local_upstreams: bool as "true|false" = false;
        /// Folder of the OWASP Core Rule Set, for routes with a firewall. [default: none]
        firewall_rules: PathBuf as "DIR";
        /// Folder of secret files that resources may refer to as file:PATH.
        secret_files: PathBuf as "DIR" = "/etc/quorate/secrets";
        /// DNS servers for the names of upstream targets. http:// and https:// targets fall back to the system's.
        /// [default: the servers in /etc/resolv.conf]
        dns_servers: Vec<SocketAddr> as "ADDRESS:PORT,…";
    }
}

settings! {
    /// `[gateway_tls]`: the HTTPS port, which is open if it has an address or certificates, and TLS on other ports.
    WrittenGatewayTls, "gateway_tls." {
        /// Listen address for HTTPS, or `off`. Without certificate files, the node serves the certificates stored in
        /// the cluster. [default: 0.0.0.0:8443 with certificates, else off]
        bind: Bind as "ADDRESS";
        /// HTTPS address advertised to clients. Shown in `members list`.
        /// [default: the host of `cluster.advertise` and the port of `bind`]
        advertise: Address as "ADDRESS";
        /// Server certificates, selected by SNI. The first one is the default. In the settings file, a list of tables
        /// `{ certificate = "chain.pem", key = "key.pem" }`. Reloaded when they change. [default: none]
        certificates: Vec<CertificateFiles> as "CHAIN.pem:KEY.pem,…";
        /// CA certificates (PEM) for verifying client certificates. If set, every TLS port of the gateway asks
        /// for a certificate. Reloaded when it changes. [default: none]
        client_ca: PathBuf as "FILE";
        /// Whether a client without a certificate is rejected (`required`) or served (`optional`).
        /// [default: required with `client_ca`]
        client_certificates: ClientCertificates as "required|optional";
        /// Certificate revocation lists (PEM), at least one for each CA that signs client certificates. Reloaded when
        /// they change. [default: none]
        client_revoked: Vec<PathBuf> as "FILE,…";
        /// Maximum TLS handshakes in progress. The oldest are dropped to admit new ones.
        handshakes_max: u32 as "NUMBER" = CAPS.handshakes_max, positive;
        /// Timeout for a TLS handshake.
        handshake_timeout: Span as "TIME" = Span::from(CAPS.handshake_timeout), positive;
    }
}

settings! {
    /// `[decisions]`: the listener for other proxies and applications.
    WrittenDecisions, "decisions." {
        /// Listen address for decisions on `decide_only` routes, or `off`. [default: off]
        bind: Bind as "ADDRESS";
        /// Networks of the proxies and applications that may ask. Connections from other addresses are closed. Required
        /// with `bind`. [default: none]
        clients: Vec<IpNet> as "NETWORK,…";
        /// Whether the listener uses TLS, with the certificates and the client CA of `gateway_tls`.
        tls: bool as "true|false" = false;
    }
}

settings! {
    /// `[cluster]`: the listener for nodes and operators.
    WrittenCluster, "cluster." {
        /// Listen address for other nodes and operators.
        bind: Bind as "ADDRESS" = "0.0.0.0:7400";
        /// Cluster address advertised to other nodes and operators.
        /// [default: the address of `bind`, or the host name if that is a wildcard address]
        advertise: Address as "ADDRESS";
        /// Addresses at which to look for members that have moved. Needed only once, when so many members have new
        /// addresses that the cluster cannot elect a leader. [default: none]
        peers: Vec<Address> as "ADDRESS,…";
    }
}

settings! {
    /// `[ops]`: the listener for health checks and metrics.
    WrittenOps, "ops." {
        /// Listen address for `/livez`, `/readyz`, `/serving`, `/metrics` and `/status`, or `off`. Serves plain HTTP
        /// without authentication to any client that can connect, such as a load balancer.
        bind: Bind as "ADDRESS" = "127.0.0.1:9400"; // Loopback, because it requires no credentials.
        /// Advertised address of the ops listener. Shown in `members list`.
        /// [default: the host of `cluster.advertise` and the port of `bind`]
        advertise: Address as "ADDRESS";
        /// Maximum number of consumers whose requests `/metrics` counts by name, up to 10000. Further consumers share
        /// one series. With 0, no metric names a consumer.
        consumer_metrics_max: u32 as "NUMBER" = 0, counted_consumers;
    }
}

settings! {
    /// `[console]`: the web console.
    WrittenConsole, "console." {
        /// Listen address for the web console, or `off`. A loopback address serves plain HTTP. Any other address serves
        /// HTTPS with `gateway_tls.certificates`.
        bind: Bind as "ADDRESS" = "off";
        /// Console address advertised to browsers. Printed by `quoratectl console`.
        /// [default: the host of `cluster.advertise` and the port of `bind`]
        advertise: Address as "ADDRESS";
    }
}

settings! {
    /// `[backup]`: automatic backups.
    WrittenBackup, "backup." {
        /// Folder in which the node saves periodic backups while it is the leader. It must exist.
        /// [default: none, backups are disabled]
        folder: PathBuf as "FOLDER";
        /// S3-compatible bucket to use instead of a folder: https://HOST/BUCKET or https://HOST/BUCKET/FOLDER.
        /// [default: none]
        bucket: String as "ADDRESS";
        /// Region of the bucket.
        region: String as "REGION" = "us-east-1";
        /// File with aws_access_key_id and aws_secret_access_key for the bucket. [default: none]
        credentials_file: PathBuf as "FILE";
        /// CA certificates (PEM) for verifying the object store's certificate. [default: the system's CAs]
        ca: PathBuf as "FILE";
        /// Put the bucket's name in front of the store's host name, instead of in the path.
        virtual_host: bool as "true|false" = false;
        /// Server-side encryption to request for each upload: AES256, aws:kms or aws:kms:dsse.
        /// [default: the bucket's own]
        encryption: String as "METHOD";
        /// Id, alias or ARN of the KMS key for aws:kms and aws:kms:dsse. [default: the store's own]
        kms_key: String as "KEY";
        /// Interval between backups.
        interval: Span as "TIME" = "6h", backup_interval;
        /// Number of backups to keep. Older backups are deleted.
        keep: u32 as "NUMBER" = 28, positive;
    }
}

settings! {
    /// `[encryption]`: encryption at rest.
    WrittenEncryption, "encryption." {
        /// File of keys that encrypt the data directory and backups, one per line, as `openssl rand -base64 32` prints
        /// them. A data directory is encrypted from its creation, or never. Reloaded when it changes. [default: none]
        key_file: PathBuf as "FILE";
    }
}

settings! {
    /// `[telemetry]`: export to an OpenTelemetry collector.
    WrittenTelemetry, "telemetry." {
        /// URL of an OpenTelemetry collector, such as `http://127.0.0.1:4317`. [default: none, nothing is exported]
        endpoint: String as "URL";
        /// OTLP protocol: `grpc` or `http/protobuf`.
        protocol: OtlpProtocol as "grpc|http/protobuf" = "grpc";
        /// Signals to export: `traces`, `metrics`, `logs`. [default: traces]
        signals: Vec<TelemetrySignal> as "SIGNAL,…";
        /// File of headers to send to the collector, such as credentials, with one `Name: value` per line.
        /// [default: none]
        headers_file: PathBuf as "FILE";
        /// CA certificates (PEM) for verifying the collector's certificate. [default: the system's CAs]
        ca: PathBuf as "FILE";
        /// Trace sampler: `ratio` samples by `sample_ratio`, and `parent` follows the client's decision if the request
        /// has a trace context.
        sample: SampleRule as "ratio|parent" = "ratio";
        /// Fraction of requests to trace, from 0 to 1.
        sample_ratio: f64 as "RATIO" = 0.01, ratio;
        /// Service name that the nodes report to the collector.
        service_name: String as "NAME" = "quorate";
    }
}

settings! {
    /// `[key_notices]`: notices about expiring keys.
    WrittenKeyNotices, "key_notices." {
        /// How long before a key expires to notify its caller (in `X-Quorate-Key-Expires`) and the webhook.
        before: Span as "TIME" = "14d";
        /// Webhook URL to which the leader sends signed key expiry notices. [default: none]
        url: String as "URL";
        /// File with the secret for signing the notices. [default: none]
        secret_file: PathBuf as "FILE";
    }
}

settings! {
    /// `[operator_login]`: operators who log in through an identity provider.
    WrittenOperatorLogin, "operator_login." {
        /// Identity provider for operator login, as it appears in the `iss` claim of its tokens. [default: none]
        issuer: String as "URL";
        /// Client ID of `quoratectl` at the identity provider: a public client with device authorization.
        /// [default: none]
        client_id: String as "TEXT";
        /// Scopes to request at login.
        scope: String as "TEXT" = "openid email groups";
        /// Claim that contains the operator's name.
        name: String as "CLAIM" = "email";
        /// Accept an address without the claim `email_verified`, because the provider verifies every address.
        trust_addresses: bool as "true|false" = false;
        /// Claim that lists the operator's groups.
        groups: String as "CLAIM" = "groups";
        /// Groups whose members get the viewer role. [default: none]
        viewers: Vec<String> as "GROUP,…";
        /// Groups whose members get the operator role. [default: none]
        operators: Vec<String> as "GROUP,…";
        /// Groups whose members get the security role. [default: none]
        security: Vec<String> as "GROUP,…";
        /// Groups whose members get the admin role. [default: none]
        admins: Vec<String> as "GROUP,…";
        /// Groups whose members get the viewer role in one team. [default: none]
        team_viewers: Vec<String> as "TEAM=GROUP,…";
        /// Groups whose members get the operator role in one team. [default: none]
        team_operators: Vec<String> as "TEAM=GROUP,…";
        /// Lifetime of a login.
        expires: Span as "TIME" = "8h", login_lifetime;
    }
}

/// A size as a user would write it.
fn size(bytes: u64) -> String {
    let unit = [("MiB", 1_u64 << 20), ("KiB", 1 << 10)].into_iter().find(|(_, factor)| bytes.is_multiple_of(*factor));
    unit.map_or_else(|| bytes.to_string(), |(unit, factor)| format!("{}{unit}", bytes / factor))
}

#[cfg(test)]
mod tests;
