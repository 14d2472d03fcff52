//! Which settings protect. A setting does if its value or its default decides that a request is stopped, or that data
//! is withheld. A setting that is missing here does not compile, and `tests/protections` demands a proof for each
//! protecting one.

/// Each row is a pattern that must name every field of its section.
macro_rules! classify {
    ($($section:ident $name:ident { $(protecting: $($protecting:ident)+;)? $(other: $($other:ident)+;)? })+) => {$(
        const _: fn(super::$section) = |super::$section { $($($protecting: _,)+)? $($($other: _,)+)? }| ();
    )+};
}

classify! {
    WrittenSettings node {
        other: name data_dir zone timing voters drain_delay drain_timeout disk_free_min log_level log_format admin_log
            access_log access_log_host access_log_headers gateway gateway_tls decisions cluster ops console backup
            encryption telemetry key_notices operator_login;
    }
    WrittenGateway gateway {
        protecting: connections_max connections_per_address_max requests_max requests_per_address_max lag_max memory_max
            body_rate_min headers_max header_bytes_max body_bytes_max header_timeout idle_timeout trusted_proxies
            trusted_headers https_redirect link_local_upstreams firewall_rules secret_files;
        other: bind advertise workers proxy_idle_timeout proxy_protocol listeners_bind node_header dns_servers;
    }
    WrittenGatewayTls gateway_tls {
        protecting: client_ca client_certificates client_revoked handshakes_max handshake_timeout;
        other: bind advertise certificates;
    }
    WrittenDecisions decisions { protecting: clients tls; other: bind; }
    WrittenCluster cluster { other: bind advertise peers; }
    WrittenOps ops { other: bind advertise consumer_metrics_max; }
    WrittenConsole console { other: bind advertise; }
    WrittenBackup backup {
        protecting: encryption kms_key;
        other: folder bucket region credentials_file ca virtual_host interval keep;
    }
    WrittenEncryption encryption { protecting: key_file; }
    WrittenTelemetry telemetry { other: endpoint protocol signals headers_file ca sample sample_ratio service_name; }
    WrittenKeyNotices key_notices { other: before url secret_file; }
    WrittenOperatorLogin operator_login {
        protecting: issuer client_id trust_addresses groups viewers operators security admins team_viewers team_operators;
        other: scope name expires;
    }
}
