//! Names the line of configuration that cures a failed request, and where it belongs. The table of reasons has the
//! line's form, and the gateway's clue its value.

use gateway::FailureClue;
use proto::admin::FailedRequest;
use reasons::{LineOwner, Reason, ReasonCure};

const OWN_LOGIN: &str = "If that is the API's own login, send the key in another header, by default X-Api-Key.";

/// Makes the general cause and remedy of a request exact.
pub(super) fn add(request: &mut FailedRequest, reason: Reason, clue: Option<FailureClue>) {
    if let Some(cause) = clue.and_then(|clue| cause(request, clue)) {
        request.cause = cause;
    }
    if let Some(remedy) = clue.map_or_else(|| general(request, reason), |clue| exact(request, reason, clue)) {
        request.remedy = remedy;
    }
    match clue {
        Some(FailureClue::ForeignPassword) => {
            request.command =
                "quoratectl keys create --consumer CONSUMER --basic-user USER --password-stdin".to_owned();
        }
        Some(FailureClue::GrpcOverHttp1) => request.command.clear(),
        _ => {}
    }
}

fn cause(request: &FailedRequest, clue: FailureClue) -> Option<String> {
    let text = match clue {
        FailureClue::InvalidPath(error) | FailureClue::PathSyntax(error, _) => {
            return Some(format!("{error}.").replacen("the", "The", 1));
        }
        FailureClue::GrpcOverHttp1 => {
            return Some(format!("The gRPC call was forwarded over HTTP/1.1, and failed with {}.", request.status));
        }
        FailureClue::PathOfOtherRoute(_) => "An upstream may read the path as one that belongs to another route.",
        FailureClue::Preflight => "The request is a browser's CORS preflight, which never has a credential.",
        FailureClue::ForeignPassword => "Authorization has the scheme Basic, but the route accepts only API keys.",
        FailureClue::ForeignAuthorization => {
            "Authorization has another scheme or a foreign token, and no key of this cluster."
        }
        FailureClue::SignedKey => {
            "The gateway removed the key, which SignedHeaders lists, and the upstream rejected the request."
        }
        FailureClue::SignedHeader
        | FailureClue::NoHttp2
        | FailureClue::UnlistedProxy
        | FailureClue::Mebibytes(_)
        | FailureClue::Seconds(_)
        | FailureClue::Incurable => return None,
    };
    Some(text.to_owned())
}

/// The reason's own remedy, and its line with the values that the record has.
fn general(request: &FailedRequest, reason: Reason) -> Option<String> {
    let ReasonCure::Line(owner, line) = reason.cure() else { return None };
    let line = line.replace("METHOD", &request.method);
    let purpose = if reason == Reason::NoCredential { "accept another kind" } else { "allow such requests" };
    Some(format!("{} To {purpose}, add {}", request.remedy, placed(request, owner, &line)?))
}

fn exact(request: &FailedRequest, reason: Reason, clue: FailureClue) -> Option<String> {
    let with = |start: &str, owner, line: &str| Some(format!("{start} {}", placed(request, owner, line)?));
    let filled = |start: &str, value: String| {
        let ReasonCure::Line(owner, line) = reason.cure() else { return None };
        with(start, owner, &format!("{}: {value}", line.split_once(':')?.0))
    };
    match clue {
        FailureClue::InvalidPath(_) => Some("Correct the client's path: no setting allows it.".to_owned()),
        FailureClue::PathSyntax(_, needed) if request.route.is_empty() => with(
            "No route matches it either. Check paths, and add",
            LineOwner::OtherRoute,
            &format!("allow_in_path: {needed}"),
        ),
        FailureClue::PathSyntax(_, needed) => filled("Add", needed.to_string()),
        FailureClue::PathOfOtherRoute(needed) => Some(format!(
            "Send the plain path. If the upstream tells the two apart, add `allow_in_path: {needed}` to the route of the \
             plain path, which must also take this method."
        )),
        FailureClue::Preflight => {
            let owner = if request.route.is_empty() { LineOwner::OtherRoute } else { LineOwner::Route };
            with("If the page should call the API, add", owner, "cors: { origins: [ORIGIN] }")
        }
        FailureClue::ForeignPassword => with(
            &format!("{OWN_LOGIN} If the client cannot, give its consumer a copy of the password, and add"),
            LineOwner::Route,
            "authenticate: [api_key, basic]` and `forward_key: true",
        ),
        FailureClue::ForeignAuthorization => with(
            &format!("{OWN_LOGIN} If the client cannot, give it a client certificate, and add"),
            LineOwner::Route,
            "authenticate: [client_certificate]",
        ),
        FailureClue::SignedKey => filled("Add", "true".to_owned()),
        FailureClue::GrpcOverHttp1 => with("Add", LineOwner::Upstream, "protocol: http2"),
        FailureClue::NoHttp2 => {
            with("If the target runs but lacks HTTP/2, add", LineOwner::Upstream, "protocol: http1")
        }
        FailureClue::Mebibytes(count) => filled("Send less, or add", format!("{count}MiB")),
        FailureClue::Seconds(count) => filled("If such a wait is normal, add", format!("{count}s"))
            .map(|remedy| format!("{remedy} A load balancer in front of the gateway must wait longer than that.")),
        // Any client can send that header, so only the operator knows whether this one is a proxy.
        FailureClue::UnlistedProxy => Some(format!(
            "The request had X-Forwarded-For. If {} is your load balancer, all its clients count as one: list it in \
             `trusted_proxies` on each node. Otherwise: {}",
            request.client, request.remedy
        )),
        FailureClue::SignedHeader => None,
        FailureClue::Incurable => Some("Change the request or the upstream: no setting raises this bound.".to_owned()),
    }
}

/// The end of a sentence with a line and its place, and what else the line opens. `None` if the request has no such place.
fn placed(request: &FailedRequest, owner: LineOwner, line: &str) -> Option<String> {
    let named = |kind: &str, name: &str| (!name.is_empty()).then(|| format!("the {kind} {name}"));
    let place = match owner {
        LineOwner::Route => named("route", &request.route)?,
        LineOwner::Upstream => named("upstream", &request.upstream)?,
        LineOwner::OtherRoute => "the route that should serve it".to_owned(),
        LineOwner::Issuer => "the issuer of the token".to_owned(),
        LineOwner::Consumer => "the consumer".to_owned(),
        LineOwner::Limit => request
            .limit
            .as_ref()
            .and_then(|limit| named("limit", &limit.name))
            .unwrap_or_else(|| "the limit that the response names".to_owned()),
        LineOwner::Team => format!("the team of {}", named("upstream", &request.upstream)?),
        LineOwner::Node => "the settings of each node, under [gateway]".to_owned(),
    };
    Some(format!("`{line}` to {place}.{}", reasons::side_effects(line)))
}
