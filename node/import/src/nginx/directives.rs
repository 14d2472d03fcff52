//! Remarks on directives that the importer does not handle. Most of them tune nginx's internals and mean nothing
//! elsewhere.

use super::{remark, syntax::Directive};
use crate::{draft::Draft, later::UnsupportedFeature, remark::RemarkKind};

/// Directives that are either handled or meaningless outside nginx. A trailing `*` matches any suffix.
const KNOWN: [&str; 84] = [
    "user",
    "worker_*",
    "pid",
    "events",
    "http",
    "stream",
    "mail",
    "load_module",
    "env",
    "daemon",
    "error_log",
    "access_log",
    "log_*",
    "server",
    "location",
    "upstream",
    "map",
    "map_*",
    "geo",
    "split_clients",
    "types",
    "types_*",
    "default_type",
    "charset*",
    "listen",
    "server_name",
    "server_name_*",
    "server_names_*",
    "server_tokens",
    "root",
    "alias",
    "index",
    "try_files",
    "internal",
    "sendfile*",
    "tcp_*",
    "keepalive_*",
    "resolver*",
    "client_body_*",
    "client_header_*",
    "client_max_body_size",
    "send_timeout",
    "lingering_*",
    "large_client_header_buffers",
    "reset_timedout_connection",
    "underscores_in_headers",
    "ignore_invalid_headers",
    "merge_slashes",
    "gzip*",
    "brotli*",
    "ssl_*",
    "http2*",
    "http3*",
    "quic_*",
    "proxy_pass",
    "proxy_http_version",
    "error_page",
    "proxy_buffer*",
    "proxy_request_buffering",
    "proxy_busy_*",
    "proxy_max_temp_*",
    "proxy_temp_*",
    "proxy_next_upstream*",
    "proxy_socket_keepalive",
    "proxy_read_timeout",
    "proxy_send_timeout",
    "proxy_connect_timeout",
    "proxy_set_header",
    "proxy_hide_header",
    "proxy_ignore_*",
    "proxy_headers_hash_*",
    "proxy_ssl_server_name",
    "proxy_ssl_session_reuse",
    "proxy_ssl_verify*",
    "add_header",
    "expires",
    "etag",
    "open_file_cache*",
    "limit_req*",
    "return",
    "rewrite",
    "set",
    "satisfy",
    "if",
];
/// More directives of the same kind.
const KNOWN_TOO: [&str; 29] = [
    "break",
    "proxy_method",
    "proxy_pass_request_headers",
    "chunked_transfer_encoding",
    "stub_status",
    "proxy_ssl_certificate*",
    "proxy_ssl_name",
    "allow",
    "deny",
    "auth_*",
    "limit_except",
    "grpc_pass",
    "grpc_*",
    "fastcgi_*",
    "uwsgi_*",
    "scgi_*",
    "access_by_lua*",
    "autoindex*",
    "set_by_lua*",
    "hash_bucket_size",
    "variables_hash_*",
    "aio*",
    "directio*",
    "output_buffers",
    "postpone_output",
    "client_*",
    "recursive_error_pages",
    "port_in_redirect",
    "absolute_redirect",
];

/// Adds a remark for each directive that had an effect and has no equivalent.
pub fn remark_unknown(draft: &mut Draft, level: &[Directive]) {
    // An authorization service gets a GET without a body, whatever its location says.
    let is_of_subrequests = level.iter().any(|one| one.name == "internal");
    for directive in level {
        let name = directive.name.as_str();
        let fits = |known: &&str| known.strip_suffix('*').map_or(*known == name, |begin| name.starts_with(begin));
        if KNOWN.iter().chain(&KNOWN_TOO).any(fits) {
            continue;
        }
        let (kind, message) = match name {
            "set_real_ip_from" | "real_ip_header" | "real_ip_recursive" => (
                RemarkKind::Changed,
                "client address settings are not imported: list your load balancers in \
                 gateway.trusted_proxies on each node"
                    .to_owned(),
            ),
            "limit_conn" | "limit_conn_zone" | "limit_conn_status" | "limit_conn_log_level" => {
                let message = "concurrency limits are not imported: set gateway.requests_per_address_max on each node, \
                               or `requests_max` on the upstream";
                (RemarkKind::Changed, message.to_owned())
            }
            "proxy_pass_request_body" if is_of_subrequests || directive.word(0) == "on" => continue,
            "proxy_intercept_errors" if directive.word(0) == "off" => continue,
            "proxy_redirect" if matches!(directive.word(0), "off" | "default") => continue,
            "mirror" => (
                RemarkKind::Missing,
                "`mirror` is not imported, so requests are not mirrored: set `mirror` on the route".to_owned(),
            ),
            "proxy_ssl_trusted_certificate" => (
                RemarkKind::Missing,
                format!("`{name}` is not imported: put the CA certificates in the upstream's `ca`"),
            ),
            "proxy_cache" if directive.word(0) != "off" => {
                (RemarkKind::Changed, UnsupportedFeature::Cache.as_str().to_owned())
            }
            _ if name.starts_with("proxy_cache") => continue,
            _ => (RemarkKind::Missing, format!("`{name}` is not supported and is ignored")),
        };
        if draft.is_news(&message) {
            draft.remarks.push(remark(kind, directive, message));
        }
    }
}
