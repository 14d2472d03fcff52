//! Which fields protect. A field does if its value or its default decides that a request is stopped, or that data is
//! withheld. A field that is missing here does not compile, and `tests/protections` demands a proof for each
//! protecting one.

use super::{FieldShape, FieldTable};

macro_rules! classify {
    ($($table:ident { $(protecting: $($protecting:ident)+;)? $(other: $($other:ident)+;)? })+) => {
        /// The name of each table, and its classified fields.
        const CLASSIFIED: &[(&str, &[&str])] =
            &[$((stringify!($table), &[$($(stringify!($protecting),)+)? $($(stringify!($other),)+)?])),+];
    };
}

classify! {
    file {
        protecting: defaults listeners routes consumers limits issuers policies schemas apis suspensions teams;
        other: schema upstreams certificates owners;
    }
    defaults {
        protecting: when_isolated isolated_max on_revoke key_headers body_bytes_max limits;
        other: response_timeout allowance_wait unusual_callers errors;
    }
    errors { other: status content_type body headers; }
    listener { protecting: tls client_ca hosts; other: port; }
    upstream {
        protecting: addresses ca server_name subject_alt_names exact_paths forward_token forward_caller remove_headers
            request_headers connections_max requests_max;
        other: targets backup_targets balance cookie_domain protocol proxy_protocol retries retry_on health host
            identity_token credentials client_certificate title_case_headers connect_timeout response_timeout
            total_timeout idle_timeout connection_age_max;
    }
    addresses { protecting: operator networks; }
    target { other: url weight; }
    health { other: path statuses tcp grpc host port interval timeout; }
    fixed_host { other: fixed; }
    credentials { other: bearer basic header; }
    basic { other: user password; }
    credential_header { other: name value; }
    route {
        protecting: listeners hosts paths methods method_override match mcp allow_in_path respond decide_only
            exact_paths headers mask cors validate firewall authenticate accept_teams key_headers forward_key
            keep_request_id forward_auth policies attributes when_isolated isolated_max on_revoke log body_bytes_max
            limits anonymous_limits cost limit_messages;
        other: upstream split split_by rollback redirect exchange key_set usage mirror rewrite cache compress errors
            deprecated response_timeout limit_headers translate priority;
    }
    match { protecting: headers query params path scheme role plan attributes claims; }
    condition { protecting: regex present; }
    mcp { protecting: tools scopes; other: resource; }
    rollback { other: to errors latency; }
    respond { protecting: status; other: headers body; }
    redirect { other: to status any_host; }
    exchange { other: issuer lifetime; }
    mirror { other: upstream percent fraction; }
    rewrite { other: path reverse cookies; }
    headers { protecting: request response always; }
    header_changes { protecting: set remove; other: set_if_absent append; }
    header_value { other: from template; }
    mask { protecting: fields find headers with key unless_roles unless_permitted; }
    cache { protecting: shared vary ignore_headers; other: ttl stale_while_revalidate stale_if_error; }
    compress { other: types bytes_min encodings; }
    cors { protecting: origins methods headers expose expose_own credentials credentials_for_any_origin; other: max_age; }
    deprecated { other: since sunset link; }
    validate { protecting: body api mode responses; other: base_path; }
    firewall { protecting: paranoia mode responses exclude; }
    exclusion { protecting: rules tags targets; }
    all_of { protecting: all; }
    forward_auth { protecting: upstream path copy_headers; other: client_headers headers use_errors; }
    cost { protecting: limit preset default_max_tokens reserve prices model on_overrun; other: settle on_disconnect; }
    consumer { protecting: roles certificates; }
    limit {
        protecting: rate burst quota in_flight overage per scope mode max_subjects when_unavailable plans plan_by
            exempt_networks unbilled_statuses;
        other: delay_max unit window_start notify_at keep_windows;
    }
    plan { protecting: rate burst quota in_flight overage; }
    issuer {
        protecting: issuer jwks_url introspection shared_secret public_keys saml audiences any_audience any_lifetime
            algorithms profile allow_id_tokens bound_tokens consumer trust_addresses as_consumer roles scopes clock_skew
            ca allow_http allowed_roles;
        other: issuer_claim;
    }
    introspection { protecting: url; other: client_id client_secret cache; }
    shared_secret { protecting: current allow_short; other: previous base64; }
    suspension { protecting: after of statuses routes per for suspended_max mode except; other: notify; }
    except { protecting: routes consumers networks; }
    certificate { other: chain key acme listeners; }
    acme { other: domains terms_agreed directory contact challenge ca profile external_account; }
    external_account { other: key_id hmac_key; }
    team { protecting: hosts prefixes targets uses; }
}

const _: () = assert_classified(&[FieldShape::Table(&crate::kind::FILE)]);

/// Stops the build at the first field below these shapes that is not classified. The error is the field's name.
const fn assert_classified(mut shapes: &[FieldShape]) {
    while let [shape, rest @ ..] = shapes {
        match shape {
            FieldShape::List(item) | FieldShape::Map(item) => assert_classified(&[**item]),
            FieldShape::Either(shapes) => assert_classified(shapes),
            FieldShape::Table(table) => {
                let (mut fields, classified) = (table.fields, classified(table));
                while let [field, rest @ ..] = fields {
                    // Add this field to `classify!` above, as protecting or other.
                    assert!(contains(classified, field.name), "{}", field.name);
                    assert_classified(&[field.shape]);
                    fields = rest;
                }
            }
            _ => {}
        }
        shapes = rest;
    }
}

const fn classified(table: &FieldTable) -> &'static [&'static str] {
    let mut tables = CLASSIFIED;
    while let [(name, fields), rest @ ..] = tables {
        if contains(&[name], table.name) {
            return fields;
        }
        tables = rest;
    }
    &[]
}

/// `$schema` is listed as `schema`.
const fn contains(mut names: &[&str], wanted: &str) -> bool {
    let ([b'$', wanted @ ..] | wanted) = wanted.as_bytes();
    while let [name, rest @ ..] = names {
        if name.as_bytes().eq_ignore_ascii_case(wanted) {
            return true;
        }
        names = rest;
    }
    false
}
