//! Every reason, under its heading in `docs/reasons.md`: its code, the statuses that a client may get, the setting that
//! cures it, its cause and its remedy. Codes are stable across releases. The texts are Markdown.

use crate::{
    LineOwner::{Consumer, Issuer, Limit, Node, OtherRoute, Route, Team, Upstream},
    ReasonCure::{Command, Judgement, Line, NoSetting},
};

reasons! {
    "Request syntax" {
        LineEnd: "line-end", "400", NoSetting,
            "A line ends with a bare CR or LF.", "End lines with CR LF.";
        ControlByte: "control-byte", "400", NoSetting,
            "The head has NUL or another control character except tab.", "Remove or encode it.";
        TlsOnPlainPort: "tls-on-plain-port", "400", NoSetting,
            "The client began a TLS handshake on the HTTP port.", "Use `http://`, or the port of `gateway_tls`.";
        FoldedLine: "folded-line", "400", NoSetting,
            "A line begins with white space.", "Send each header on one line.";
        RequestLine: "request-line", "400", NoSetting,
            "The first line is not a method, a target and a version separated by single spaces. One empty line before it is tolerated.",
            "Check that the client speaks HTTP.";
        Method: "method", "400, 405", NoSetting,
            "The method is not an upper-case word (letters, digits, `-`, `_`) of at most 32 characters, also in HTTP/2. 405: it is `CONNECT` or `TRACE`.",
            "Use another method.";
        MethodOverride: "method-override", "400", Line(Route, "method_override: true"),
            "A `POST` names another method in `X-HTTP-Method-Override` or a similar header.",
            "Send the method itself.";
        MethodOverrideInvalid: "method-override-invalid", "400", NoSetting,
            "No route can honour this [method override](routes.md#method-overrides).", "Send the method itself.";
        Target: "target", "400", NoSetting,
            "A fragment; `<`, `>` or a backtick in the path; a scheme other than `http` and `https`; no path. In HTTP/2 only the last applies, and anything after `#` is dropped.",
            "Percent-encode the path.";
        HttpVersion: "http-version", "400", NoSetting,
            "The version is neither HTTP/1.1 nor HTTP/1.0.", "Use one of them, or HTTP/2.";
        FieldName: "field-name", "400", NoSetting,
            "A header name is not a token, is longer than 256 characters, or has a space before the colon. In HTTP/2, an invalid name resets the stream.",
            "Correct the name.";
        FieldValue: "field-value", "400", NoSetting,
            "An HTTP/2 header value begins or ends with white space.", "Trim the value.";
        ContentLength: "content-length", "400", NoSetting,
            "`Content-Length` is repeated, or is not 1 to 18 digits without a sign or list.", "Send one length.";
        TransferEncoding: "transfer-encoding", "400", NoSetting,
            "`Transfer-Encoding` is not a single `chunked` (in any case), or is sent in HTTP/1.0.",
            "Send `chunked` or a length.";
        TwoLengths: "two-lengths", "400", NoSetting,
            "`Content-Length` and `Transfer-Encoding` are both present.", "Send one of them, once.";
        Framing: "framing", "400", NoSetting,
            "`Content-Length` or `Transfer-Encoding` is invalid, or both are present.", "Send one of them, once.";
        HeaderValuesTooLong: "header-values-too-long", "431", NoSetting,
            "The [variables](headers.md#variables) in the route's header rules add more than 64 KiB to a message.",
            "Send shorter values, or use fewer variables.";
        TooManyFields: "too-many-fields", "431", Line(Node, "headers_max = COUNT"),
            "There are more headers than `headers_max`.", "Send fewer, or raise the setting.";
        FieldsTooLong: "fields-too-long", "431", Line(Node, "header_bytes_max = 'SIZE'"),
            "The headers exceed `header_bytes_max`.", "Shorten cookies and tokens, or raise the setting.";
        TargetTooLong: "target-too-long", "414", Line(Node, "header_bytes_max = 'SIZE'"),
            "The target exceeds `header_bytes_max`, or 65,534 bytes.", "Move the data into the body.";
        ChunkSize: "chunk-size", "400", NoSetting,
            "A chunk size is not 1 to 15 hexadecimal digits without white space.", "Correct the chunked encoding.";
        ChunkExtension: "chunk-extension", "400", NoSetting,
            "Chunk extensions have control characters or bytes outside ASCII, or exceed 8 KiB in one body.",
            "Omit the extensions.";
        ChunkEnd: "chunk-end", "400", NoSetting,
            "A chunk's length differs from its declared size.", "Correct the chunked encoding.";
        Trailer: "trailer", "400", NoSetting,
            "A trailer would be invalid as a header, or there are more than 32 or 8 KiB of them.",
            "Correct or omit the trailers.";
        Host: "host", "400", NoSetting,
            "The host is missing, repeated, has a user name or an invalid port, or differs from the target's. HTTP/1.0 may omit it.",
            "Send one valid `Host`.";
        Expect: "expect", "417", NoSetting,
            "`Expect` is not `100-continue`.", "Omit the header.";
        Path: "path", "400", Line(Route, "allow_in_path: [SYNTAX]"),
            "The path has a dot segment, an invalid escape, or [ambiguous syntax](http.md#ambiguous-paths).",
            "Normalize the path, or allow the syntax on the route.";
        OverItsLimit: "over-its-limit", "413", Line(Route, "body_bytes_max: SIZE"),
            "The body or a gRPC message exceeds `body_bytes_max`.", "Send less, or raise the route's limit.";
        DeclaredLengthOverLimit: "Content-Length is over the limit", "413", Line(Route, "body_bytes_max: SIZE"),
            "The declared length of the body exceeds `body_bytes_max`.", "Send less, or raise the route's limit.";
        BodyBrokeOff: "body-broke-off", "400", NoSetting,
            "The client did not send the whole body.", "Check the client and its network.";
        ClientStalled: "client-stalled", "-", Line(Node, "idle_timeout = 'DURATION'"),
            "The client stopped sending or reading.", "Check the client, and `body_rate_min`.";
    }
    "Routing" {
        NoMatch: "no-match", "404", Line(OtherRoute, "hosts: [HOST]` or `paths: [PATH]"),
            "No route matches the request.", "Check the URL, and the route's `match`.";
        AmbiguousMatch: "ambiguous-match", "400", NoSetting,
            "A header or query parameter that a route tests or counts by is [repeated or spelled differently](routes.md#ambiguous-values).",
            "Send it once, under its exact name.";
        OtherMethods: "other-methods", "405", Line(OtherRoute, "methods: [METHOD]"),
            "The path has routes only for other methods.", "Use a method from `Allow`.";
        OtherHost: "the connection was made for another host", "421", NoSetting,
            "The host does not match the connection's TLS server name.", "Open a connection for that host.";
        UpstreamLeadsBack: "upstream-leads-back", "508", NoSetting,
            "The request passed the cluster [three times](http.md#loop-detection).",
            "Correct the upstream's targets or their DNS names.";
        RedirectTarget: "redirect-target", "400", NoSetting,
            "No valid `Location` can be built from the request.", "Check the route's `redirect`.";
        Preflight: "preflight", "-", NoSetting,
            "Not an error: the gateway responded to a CORS preflight.", "None.";
        UnreadableDocument: "a document that it needs cannot be read", "503", NoSetting,
            "A newer release wrote the route or a resource that it uses.", "[Upgrade](upgrade.md) this node.";
        UnknownRoute: "unknown route", "404, 503", NoSetting,
            "An internal error: the matched route is unknown.", "Report it as a bug.";
        NoCache: "the route has no cache", "404, 503", NoSetting,
            "An internal error: the route has no cache.", "Report it as a bug.";
        NoOwnAnswer: "the route has no answer of its own", "404, 503", NoSetting,
            "An internal error: the route has neither an upstream nor a response.", "Report it as a bug.";
        ChangedWhileWaiting: "changed-while-waiting", "503", NoSetting,
            "The request's route, or its caller's roles or attributes, changed while it waited.",
            "Send the request again.";
        NoLease: "no-lease", "503", NoSetting,
            "The node has lost contact with a majority.",
            "Run `quoratectl cluster status`, and see [outages](outages.md).";
        LeaseEnded: "lease-ended", "503, 502, -", NoSetting,
            "The node lost contact with a majority while the request was in flight, so it could have missed a revocation or lost the request's [place](in-flight.md#failures).",
            "Restore the majority. The upstream may have received the request.";
        IsolatedMax: "isolated-max", "503", Judgement,
            "The node has served without the cluster for the route's `isolated_max`.",
            "Restore the majority, or raise `isolated_max`.";
        Removed: "removed", "503", NoSetting,
            "The node was removed from the cluster.", "Take it out of the load balancer.";
    }
    "Keys, passwords and certificates" {
        NoCredential: "no-credential", "401", Line(Route, "authenticate: [CREDENTIAL]"),
            "The request has no credential that the route accepts.",
            "Send a credential that the route's `authenticate` lists. The default is an API key in `X-Api-Key` or `Authorization: Bearer`.";
        SeveralCredentials: "several-credentials", "401", NoSetting,
            "The header, subprotocol, parameter or cookie with the credential is repeated.", "Send it once.";
        CrossSiteCookie: "cross-site-cookie", "401", Line(Route, "cors: { origins: [ORIGIN], credentials: true }"),
            "The token is in a cookie, and the unsafe request or WebSocket has no `Origin`, or that of another site.",
            "Send the token in a header.";
        MistypedKey: "mistyped-key", "401", NoSetting,
            "The key's format or checksum is wrong.", "Copy the key again.";
        UnknownKey: "unknown-key", "401", NoSetting,
            "The cluster has no such key.", "Check that the key is for this cluster.";
        WrongSecret: "wrong-secret", "401", NoSetting,
            "The secret or password does not match.", "Use the current one: the key may have been rotated.";
        RevokedKey: "revoked-key", "401", NoSetting,
            "The key was revoked.", "Create a new key.";
        PausedKey: "paused-key", "401", NoSetting,
            "The key is paused.", "If it should have access, run `keys resume`.";
        ExpiredKey: "expired-key", "401", NoSetting,
            "The key has expired.", "Create a new key.";
        DisabledConsumer: "disabled-consumer", "401", NoSetting,
            "The consumer is disabled, or a token names a deleted one.",
            "If it should have access, enable it, create it again in the same team, or run `consumers release`.";
        AddressCase: "address-case", "401", NoSetting,
            "The token's address differs only in letter case from the name of a consumer, or of a deleted one.",
            "Have the provider send the address as the consumer's name spells it.";
        TwoConsumers: "two-consumers", "401", Judgement,
            "Two credentials that are required together belong to different consumers.",
            "Send both of one consumer. If they may differ, give the route `attributes: { intended: two_consumers }`.";
        MalformedBasic: "malformed-basic", "401", NoSetting,
            "The Basic credential cannot be decoded.", "Send `USER:PASSWORD` in Base64.";
        UnknownUser: "unknown-user", "401", NoSetting,
            "No key has this user name.", "Create one with `keys create --basic-user`.";
        UnknownCertificate: "unknown-certificate", "401", Line(Consumer, "certificates: [IDENTITY]"),
            "No consumer lists the client certificate.", "Send a listed certificate.";
        CertificateWithoutCa: "certificate-without-ca", "401", NoSetting,
            "`client_ca` has several roots, and the consumer lists the certificate's name without its CA.",
            "List it as `ca:SHA256/NAME`, with the fingerprint of the consumer's own CA.";
        OtherTeamKey: "other-team-key", "401", Line(Route, "accept_teams: [TEAM]"),
            "The key or user name belongs to a team that the route does not accept.",
            "Use another credential.";
        OtherTeamCertificate: "other-team-certificate", "401", Line(Route, "accept_teams: [TEAM]"),
            "Only a consumer of a team that the route does not accept lists the client certificate.",
            "Use another credential.";
        OtherTeamToken: "other-team-token", "401", Line(Route, "accept_teams: [TEAM]"),
            "The token names the issuer, or stands for a caller, of a team that the route does not accept.",
            "Use another credential.";
        RevokedCertificate: "revoked-certificate", "401", NoSetting,
            "The client certificate was revoked.", "Issue a new certificate.";
        ExpiredCertificate: "expired-certificate", "401", NoSetting,
            "The client certificate has expired.", "Issue a new certificate.";
        CredentialEnded: "credential-ended", "401, 502, -", Line(Route, "on_revoke: finish"),
            "The credential became invalid while the request was in flight.",
            "Use a valid one.";
        PendingCredential: "pending-credential", "401", NoSetting,
            "The credential needs a password hash or an introspection that has not been done.",
            "Send the request again.";
    }
    "Tokens" {
        TokenTooLong: "token-too-long", "401", NoSetting,
            "The token exceeds the maximum length.", "Have the issuer include fewer claims.";
        MalformedToken: "malformed-token", "401", Line(Issuer, "introspection: { url: URL, client_id: CLIENT, client_secret: SECRET }"),
            "The token is not three parts of base64url without padding.",
            "Send a signed JWT.";
        EncryptedToken: "encrypted-token", "401", NoSetting,
            "The token is encrypted.", "Have the issuer sign it without encryption.";
        TokenHeader: "token-header", "401", NoSetting,
            "The token's header is not a valid JSON object.", "Correct the issuer.";
        TokenClaims: "token-claims", "401", NoSetting,
            "The token's claims are not a valid JSON object.", "Correct the issuer.";
        DuplicateMember: "duplicate-member", "401", NoSetting,
            "The token's header or claims repeat a member.", "Correct the issuer.";
        UnsignedToken: "unsigned-token", "401", NoSetting,
            "The token is not signed: its `alg` is `none`.", "Have the issuer sign its tokens.";
        SharedSecretAlgorithm: "shared-secret-algorithm", "401", Judgement,
            "The token is signed with a shared secret, and names no issuer that has `shared_secret`.",
            "Send an access token: this may be a refresh token. Set `shared_secret` only for an application that signs its own tokens.";
        UnknownAlgorithm: "unknown-algorithm", "401", NoSetting,
            "The token's `alg` is missing or unknown.", "Have the issuer sign with a supported algorithm.";
        SharedSecretUnavailable: "shared-secret-unavailable", "503", NoSetting,
            "The node cannot read the issuer's shared secret, or the secret is too short.",
            "Correct the secret: the node's log has the cause.";
        AlgorithmNotAllowed: "algorithm-not-allowed", "401", Line(Issuer, "algorithms: [ALGORITHM]"),
            "`alg` is not among the issuer's `algorithms`.", "Have the issuer use a listed algorithm.";
        AlgorithmOfAnotherKey: "algorithm-of-another-key", "401", NoSetting,
            "The key that the token names is for another algorithm.", "Correct the issuer's key set.";
        UnknownExtension: "unknown-extension", "401", NoSetting,
            "The header has `crit`, `b64` or `zip`.", "Turn the extension off at the issuer.";
        EmbeddedKey: "embedded-key", "401", NoSetting,
            "The token carries its own key.", "Sign with a key that the issuer publishes.";
        OtherTokenType: "other-token-type", "401", Judgement,
            "`typ` or `token_use` names another kind of token, such as an ID token.",
            "Send an access token. For clients that have only ID tokens, set `allow_id_tokens`.";
        UnverifiedAddress: "unverified-address", "403", Judgement,
            "The token names a consumer by an address that is not marked as verified.",
            "Verify the address at the provider. If users cannot choose theirs, set `trust_addresses`.";
        InvalidAssertion: "invalid-assertion", "400", NoSetting,
            "The SAML assertion is malformed, wrongly signed or expired.", "Correct it: the node's log has the cause.";
        ClaimMissing: "claim-missing", "401", NoSetting,
            "The token lacks a required claim, such as `aud`.", "Have the provider add it: `explain` names the claim.";
        ClaimType: "claim-type", "401", NoSetting,
            "A claim of the token has the wrong type.", "Check the claims that the issuer's settings name.";
        UnknownIssuer: "unknown-issuer", "401", NoSetting,
            "`iss` is not a trusted issuer.", "Add it under `issuers`.";
        OtherAudience: "other-audience", "401", NoSetting,
            "`aud` names none of the issuer's `audiences`, or not the `resource` of an MCP server.",
            "Request a token for this gateway, or have the provider add its audience.";
        ExpiredToken: "expired-token", "401", NoSetting,
            "The token has expired.", "Get a new token.";
        RevokedToken: "revoked-token", "401", NoSetting,
            "The token was revoked in this cluster.", "Get a new token.";
        InactiveToken: "inactive-token", "401", NoSetting,
            "The issuer reports the token as inactive.", "Get a new token.";
        TokenNotYetValid: "token-not-yet-valid", "401", Line(Issuer, "clock_skew: DURATION"),
            "`nbf` or `iat` is in the future.", "Synchronize the clocks.";
        TokenLivesTooLong: "token-lives-too-long", "401", Line(Issuer, "any_lifetime: true"),
            "The token is valid for more than 400 days.", "Have the issuer shorten its lifetime.";
        UnknownSigningKey: "unknown-signing-key", "401", NoSetting,
            "The issuer's fetched keys do not include the token's key.",
            "Check that the leader can fetch the issuer's keys.";
        WrongSignature: "wrong-signature", "401", NoSetting,
            "The signature is wrong.", "Get a new token.";
        OpaqueToken: "opaque-token", "401", NoSetting,
            "The token needs introspection, which `explain` does not perform.",
            "Send a real request, and read the access log.";
        TokenNotBound: "token-not-bound", "401", NoSetting,
            "The token is bound to a key or certificate, and the client did not prove possession.",
            "Send the DPoP proof or client certificate.";
        UnboundToken: "unbound-token", "401", Line(Issuer, "bound_tokens: false"),
            "The issuer's `bound_tokens` requires a bound token.", "Request a bound token.";
        DpopProof: "dpop-proof", "401", NoSetting,
            "The DPoP proof is invalid.", "Sign a new proof for each request.";
        DpopProofReplayed: "dpop-proof-replayed", "401", NoSetting,
            "The DPoP proof was used before.", "Sign a new proof for each request.";
        IssuerSilent: "issuer-silent", "503", NoSetting,
            "Introspection at the issuer failed.", "Check the issuer. The node's log has the error.";
        ExchangeRequest: "exchange-request", "400", NoSetting,
            "The [exchange](tokens.md#token-exchange) request is invalid.", "See `detail` in the response.";
        ExchangeAudience: "exchange-audience", "400", NoSetting,
            "The caller may not have the requested audience.", "Request one that the route and the credential allow.";
        ExchangeScope: "exchange-scope", "400", NoSetting,
            "The caller may not have the requested scope.", "Request one that the route and the credential allow.";
        ExchangeTooLong: "exchange-too-long", "400", NoSetting,
            "The new token would exceed 16 KiB.", "Request fewer scopes, or carry fewer claims.";
        UntradableCredential: "untradable-credential", "400", NoSetting,
            "This credential cannot be exchanged.", "Exchange an API key, a token or a SAML assertion.";
        NoSigningKey: "no-signing-key", "503", NoSetting,
            "The node has no signing key for the cluster's own issuer.",
            "Retry. If it persists, read the logs of this node and the leader.";
        TokenNotSigned: "token-not-signed", "503", NoSetting,
            "The node could not sign the token.", "Retry. If it persists, read the logs of this node and the leader.";
    }
    "Policies, limits and suspensions" {
        NotPermitted: "not-permitted", "403", NoSetting,
            "No policy permits the request, or one forbids it.", "`quoratectl explain` names the policies.";
        ForbidFailed: "forbid-failed", "403", NoSetting,
            "A `forbid` could not be evaluated, for example because an attribute is missing.",
            "`quoratectl explain` shows the error. Correct the attribute, or test for it with `has`.";
        NotPermittedAsRead: "not-permitted-as-read", "403", Judgement,
            "Another [reading of the path](http.md#ambiguous-paths) is not permitted, such as one in another letter case or with another ending.",
            "Send the plain path, or permit both. If the server tells paths apart by letter case and a final slash, set `exact_paths: true` on its upstream.";
        GuardedAsRead: "guarded-as-read", "403", Judgement,
            "Another [reading of the path](http.md#ambiguous-paths) matches a route with more guards, or only routes for other methods.",
            "Send the plain path, or give both routes the same guards. If the server tells paths apart by letter case and a final slash, set `exact_paths: true` on its upstream.";
        MethodParameter: "method-parameter", "403", NoSetting,
            "[`_method`](http.md#methods-in-parameters) names a method that is not permitted, or whose route has more guards.",
            "Send the method itself. `quoratectl explain` shows how that is decided.";
        McpScope: "mcp-scope", "403", NoSetting,
            "The credential lacks one of the tool's [scopes](mcp.md#scopes).", "Use a token or a key with all of them.";
        ForwardAuthDenied: "forward-auth-denied", "3xx, 4xx", NoSetting,
            "The route's [authorization service](forward-auth.md) refused the request.", "See the service's log.";
        ForwardAuthStatus: "forward-auth-status", "503", NoSetting,
            "The authorization service responded with a 5xx, 1xx or 304.",
            "Check the service and `forward_auth.path`.";
        ForwardAuthTimeout: "forward-auth-timeout", "503", Line(Upstream, "response_timeout: DURATION"),
            "The authorization service did not accept a connection or respond within its upstream's timeouts.",
            "Check the service, or raise the timeouts.";
        ForwardAuthUnreachable: "forward-auth-unreachable", "503", NoSetting,
            "The authorization service has no reachable target, or its response was broken.",
            "Check the service and its upstream's `targets`.";
        UsedUp: "used-up", "429", Command,
            "The limit in the log's `limit` field is used up.", "Wait for `Retry-After`, or raise the limit.";
        NoPlace: "no-place", "429", Command,
            "All places of the [limit on requests in flight](in-flight.md) in the log's `limit` field are in use.",
            "Send fewer requests at once, or raise `in_flight`.";
        OverTheLimit: "over-the-limit", "429", Line(Limit, "burst: COUNT` or `quota: QUOTA"),
            "The call reserves more than the limit's whole capacity.",
            "Lower the call's maximum.";
        NoAllowance: "no-allowance", "503", NoSetting,
            "The cluster granted the node no tokens or no place in time.",
            "Check the cluster, and see [outages](outages.md#short-faults).";
        TooManyBuckets: "too-many-buckets", "503", Judgement,
            "The node tracks its maximum number of buckets.", "Set `max_subjects` on limits with many subjects.";
        Admitted: "admitted", "503", NoSetting,
            "An internal error.", "Report it as a bug.";
        MessagesLimited: "messages-limited", "-", Line(Route, "limit_messages: false"),
            "A WebSocket was closed because a message exceeded a limit.", "Send fewer messages, or raise the limit.";
        NoCost: "no-cost", "400", NoSetting,
            "The [cost](costs.md) of the call cannot be read from the request.", "See `detail` in the response.";
        NoPrice: "no-price", "400", Line(Route, "cost: { prices: { MODEL: PRICE } }"),
            "The route has no price for the model.", "Call a model that has a price.";
        ReservationUsedUp: "reservation-used-up", "-", Line(Route, "cost: { on_overrun: finish }"),
            "A streamed response was cut off at its reservation.", "Reserve more.";
        SuspendedAddress: "suspended-address", "429", NoSetting,
            "The client's address is suspended, by an operator or after too many rejections.",
            "Wait for `Retry-After`, or run `quoratectl suspensions lift`.";
        SuspendedCredential: "suspended-credential", "429", NoSetting,
            "The credential is suspended after too many rejections.",
            "Wait for `Retry-After`, or run `quoratectl suspensions lift`.";
        SuspendedKey: "suspended-key", "429", NoSetting,
            "The key is suspended after too many rejections.",
            "Wait for `Retry-After`, or run `quoratectl suspensions lift`.";
        SuspendedConsumer: "suspended-consumer", "429", NoSetting,
            "The consumer is suspended, by an operator or after too many rejections.",
            "Wait for `Retry-After`, or run `quoratectl suspensions lift`.";
        SuspendedSubject: "suspended-subject", "429", NoSetting,
            "The token's subject is suspended after too many rejections.",
            "Wait for `Retry-After`, or run `quoratectl suspensions lift`.";
    }
    "Request content" {
        Firewall: "firewall", "403", Line(Route, "firewall: { exclude: [{ rules: [RULES] }] }"),
            "The [firewall](firewall.md) denied the request.",
            "The log's `firewall` field names the rules. Exclude false positives.";
        TooMuchToSearch: "too-much-to-search", "413", NoSetting,
            "The request exceeds a [bound of the firewall](firewall.md#bounds).", "Send fewer or shorter values.";
        NoFirewallRules: "no-firewall-rules", "503", Line(Node, "firewall_rules = 'FOLDER'"),
            "The route has `firewall`, and the node has no rules.", "Install the rules.";
        FirewallExclusions: "firewall-exclusions", "503", NoSetting,
            "This release cannot read the route's exclusions.", "Upgrade this node.";
        Compressed: "compressed", "415", NoSetting,
            "A filter or cost must read a body that is compressed.", "Send it without `Content-Encoding`.";
        Charset: "charset", "415", NoSetting,
            "The firewall cannot read the body's character set.", "Send UTF-8.";
        NotJson: "not-json", "415", NoSetting,
            "The body is not UTF-8 JSON.", "Correct `Content-Type`.";
        MediaType: "media-type", "415", NoSetting,
            "The API does not list the body's media type.", "Correct `Content-Type`.";
        NotInApi: "not-in-api", "404, 405", NoSetting,
            "The API has no such path or method.", "Correct the request or the OpenAPI document.";
        Parameter: "parameter", "400", NoSetting,
            "A parameter violates its schema.", "Ask the client for the field `errors` of the response.";
        Schema: "schema", "400", NoSetting,
            "The body violates its schema.", "Ask the client for the field `errors` of the response.";
        Unreadable: "unreadable", "400", NoSetting,
            "The body cannot be parsed.", "Ask the client for the field `errors` of the response.";
        NoBody: "no-body", "400", NoSetting,
            "A required body is missing.", "Correct the request.";
        UnwantedBody: "unwanted-body", "400", NoSetting,
            "The operation takes no body.", "Correct the request.";
        TooLongToCheck: "too-long-to-check", "413", Line(Route, "body_bytes_max: SIZE"),
            "The body is too long to buffer for validation.", "Send less, or raise the route's `body_bytes_max`.";
        TooLongToTranslate: "too-long-to-translate", "413", Line(Route, "body_bytes_max: SIZE"),
            "The body or its translation is too long.", "Send less, or raise the route's `body_bytes_max`.";
        NotTranslatable: "not-translatable", "400", NoSetting,
            "The body cannot be converted between JSON and a form.", "See `detail` in the response.";
    }
    "Decisions" {
        OtherListener: "other-listener", "404", NoSetting,
            "A `decide_only` route was requested on a gateway listener, or another route on the [decisions listener](decisions.md).",
            "Use the other listener, or change the route's destination.";
        DecisionEndpoint: "decision-endpoint", "404", NoSetting,
            "The path is no [endpoint](decisions.md#endpoints) of the decisions listener.", "Correct the proxy's configuration.";
        DecisionForm: "decision-form", "400", NoSetting,
            "A part of the original request is missing, repeated or invalid.",
            "Send the [form of the endpoint](decisions.md#endpoints).";
        NotADecisionClient: "not-a-decision-client", "-", Judgement,
            "The peer of a connection to the decisions listener is not in `decisions.clients`.", "Add its network.";
    }
    "MCP" {
        McpMessage: "mcp-message", "400", NoSetting,
            "The request is not one unambiguous [MCP message](mcp.md#messages): for example a batch, a repeated member, a compressed body or a WebSocket.",
            "Send one uncompressed JSON object in UTF-8, with POST.";
        McpHeaderMismatch: "mcp-header-mismatch", "400", NoSetting,
            "`Mcp-Method` or `Mcp-Name` is repeated, or differs from the body. Or a condition or limit reads an [`Mcp-Param-*` header](mcp.md#arguments-in-headers) that the server would not check.",
            "Send the values of the body, once. For such a tool, use a client of revision 2026-07-28.";
        McpOrigin: "mcp-origin", "403", Line(Route, "cors: { origins: [ORIGIN] }"),
            "The route's `cors` does not list the request's `Origin`.", "Call from a listed origin.";
        McpToolNotListed: "mcp-tool-not-listed", "403", Line(OtherRoute, "mcp: { tools: [TOOL] }"),
            "No route serves the tool for this request.", "Call a listed tool.";
        McpMaskedResult: "mcp-masked-result", "403", Line(Route, "mask: [MASKS]"),
            "A resumed stream or a task could deliver a tool's result [without its route's masks](mcp.md#masks).",
            "The base route needs the tools' masks, lifted only for callers that every group exempts.";
    }
    "Required log lines" {
        LogNotAFile: "log-not-a-file", "503", Judgement,
            "The node's access log is off, or is not a regular file.",
            "Set `access_log` to a file on every node, and restart them.";
        LogWriteFailed: "log-write-failed", "503", NoSetting,
            "The line could not be written or synced.",
            "Free up space on the log's disk, or repair it. `quoratectl cluster health` has the error.";
        LogTimeout: "log-timeout", "503", NoSetting,
            "The line was not on disk within 1 s, or an earlier write or sync has taken that long.",
            "Give the access log a faster disk.";
        LogBufferFull: "log-buffer-full", "503", NoSetting,
            "4 MiB of such lines wait on one worker.", "Give the access log a faster disk, or add nodes.";
    }
    "Overload" {
        RequestsInFlight: "requests-in-flight", "503", Line(Node, "requests_max = COUNT"),
            "`requests_max` requests are in flight.", "Look for a slow upstream, or add nodes.";
        RequestsOfClient: "requests-of-client", "503", Line(Node, "requests_per_address_max = COUNT"),
            "One client has `requests_per_address_max` requests in flight.",
            "If that client is a proxy, list it in `trusted_proxies`.";
        WorkerLate: "worker-late", "503", NoSetting,
            "A worker's event loop lagged by more than `lag_max` in four consecutive checks, at least 50 ms apart.",
            "Add CPU or nodes.";
        RequestsOfUpstream: "requests-of-upstream", "503", NoSetting,
            "One upstream has four times as many requests in flight as the node has free slots. This keeps it from starving the others.",
            "Check that upstream.";
        Memory: "memory", "503", NoSetting,
            "The process uses more than `memory_max`. New connections are closed too.", "Add memory or nodes.";
        OpenFiles: "open-files", "503", NoSetting,
            "Clients and upstreams hold all [file descriptors](connections.md#open-files) that they may. New connections are closed too.",
            "Raise the open file limit, or add nodes.";
        UpstreamSaturated: "upstream-saturated", "503", Line(Upstream, "requests_max: COUNT"),
            "The upstream is at its [concurrency limit](upstreams.md#concurrency-limits).",
            "Scale the upstream.";
        ConnectionsBusy: "connections-busy", "503", Line(Upstream, "connections_max: COUNT"),
            "All of a worker's connections to the upstream are busy.", "Add targets.";
        ConnectionsOfClient: "connections-of-client", "503", Line(Upstream, "connections_max: COUNT"),
            "The client holds too many connections to the upstream.",
            "Lower its concurrency.";
        UploadsOfClient: "uploads-of-client", "503", Line(Upstream, "connections_max: COUNT"),
            "The client's uploads hold too many connections to the upstream.",
            "Lower its concurrency.";
        BodiesHeld: "bodies-held", "503, 502", NoSetting,
            "The node's budget for buffered bodies is full. 502 if the body is a response.",
            "Add nodes, or buffer smaller bodies.";
        CredentialChecks: "credential-checks", "503", NoSetting,
            "64 password checks or 1,024 introspections are pending.", "Retry, and look for password guessing.";
        CredentialChecksOfClient: "credential-checks-of-client", "503", NoSetting,
            "16 password checks or 256 introspections are pending for this client.",
            "Retry, and look for password guessing.";
        CredentialCheckLate: "credential-check-late", "503", NoSetting,
            "A password check or introspection took more than 5 s.", "Check the node's CPU and the issuer.";
        CredentialRounds: "credential-rounds", "503", NoSetting,
            "The request needed more than four such checks.", "List fewer issuers with introspection on the route.";
        SearchTimeout: "search-timeout", "503", NoSetting,
            "The firewall needed more than 2 s.", "Add CPU or nodes.";
        PasswordHash: "password-hash", "503", NoSetting,
            "The task that hashes the password failed.", "Retry. If it persists, report it with the node's log.";
        SearchFailed: "search-failed", "503", NoSetting,
            "The firewall's task failed.", "Retry. If it persists, report it with the node's log.";
        CheckFailed: "check-failed", "503", NoSetting,
            "The task that validates or translates the body failed.",
            "Retry. If it persists, report it with the node's log.";
        Stopping: "stopping", "503", NoSetting,
            "The node stopped during a credential check.", "Retry on another node.";
    }
    "Upstreams" {
        NoTarget: "no-target", "503", NoSetting,
            "The upstream has no target to try.", "Check its targets and their DNS records.";
        ConnectRefused: "connect-refused", "503", NoSetting,
            "The connection to the target failed, or its name did not resolve.",
            "Check the target. `log_level = \"debug\"` logs the error.";
        NameUnresolved: "name-unresolved", "-", NoSetting,
            "No lookup of an ejected target's name has found an address. Its requests fail with `connect-refused`, `connect-timeout` or `no-target`.",
            "Correct the name or its DNS records. The node's log has the error.";
        ConnectTimeout: "connect-timeout", "504", Line(Upstream, "connect_timeout: DURATION"),
            "No connection was established within `connect_timeout`.", "Check the network and packet filters.";
        OutsideTeamTargets: "outside-team-targets", "503", Line(Team, "targets: [NETWORK]"),
            "The target of a team's upstream is outside the team's `targets`, or a node's port.",
            "Correct the target or its DNS records.";
        LinkLocalTarget: "link-local-target", "503", Judgement,
            "The target is a link-local or cloud metadata address.",
            "Correct the target, or set `gateway.link_local_upstreams`.";
        TlsNotAccepted: "tls-not-accepted", "503", Line(Upstream, "ca: PEM"),
            "The TLS handshake with the target failed.",
            "`quoratectl upstreams health` has the [exact cause](requests.md#failed-connections). The line cures only an unknown CA.";
        NoUpstreamCredential: "no-credential", "503", NoSetting,
            "The node cannot read the [upstream's credential](secrets.md).", "Set the secret, file or variable.";
        NoClientCertificate: "no-client-certificate", "503", NoSetting,
            "The node cannot read its client certificate for the upstream.", "Set the secret, file or variable.";
        ClosedAtOnce: "closed-at-once", "503", Judgement,
            "The target accepted the connection, and closed it or failed the HTTP/2 handshake.",
            "Check the upstream's `protocol`, `proxy_protocol` and URL scheme.";
        ProxyHeader: "proxy-header", "503", NoSetting,
            "An internal error occurred while preparing the PROXY header.", "Report it as a bug.";
        NoTls: "no-tls", "503", NoSetting,
            "An internal error occurred while preparing TLS for the upstream.", "Report it as a bug.";
        ClosedWithoutAnswer: "closed-without-answer", "502, 503", NoSetting,
            "The target closed the connection or refused the stream without a response.",
            "Check the upstream for crashes and restarts, and whether it requires `https://` or a client certificate.";
        NoAnswerInTime: "no-answer-in-time", "504", Line(Route, "response_timeout: DURATION"),
            "No response began within `response_timeout`.",
            "Check the upstream, or raise the timeout. A load balancer in front must wait longer than that.";
        WebsocketNotAccepted: "websocket-not-accepted", "502", NoSetting,
            "The upstream's WebSocket handshake was invalid.", "Check the upstream's WebSocket support.";
        UpgradeBrokeOff: "upgrade-broke-off", "502", NoSetting,
            "The upstream's connection was lost during the WebSocket handshake.",
            "Check the upstream's WebSocket support.";
        UnaskedUpgrade: "the upstream changed the protocol unasked", "502", NoSetting,
            "The upstream responded with 101 to a request that asked for no WebSocket.", "Correct the upstream.";
        Idle: "idle", "-", Line(Upstream, "idle_timeout: DURATION"),
            "A WebSocket carried no data for `idle_timeout`.", "Send pings, or raise the timeout.";
        OnlyIfCached: "only-if-cached", "504", NoSetting,
            "The request has `Cache-Control: only-if-cached`, and the response is not cached.", "Omit the directive.";
        ServerError: "server-error", "502", NoSetting,
            "The request waited for another request's cache fetch, which got a 5xx.", "Check the upstream.";
        ErrorResponses: "error-responses", "-", NoSetting,
            "A target [responded only with errors](upstreams.md#targets-that-respond-with-errors) while others succeeded, and is ejected for a time.",
            "Check that target's own log.";
        CheckTimeout: "check-timeout", "-", Judgement,
            "A health check timed out.", "Check the target and the check's timeout.";
        CheckNotAnswered: "check-not-answered", "-", NoSetting,
            "A health check got no complete response.", "Check the target and the check's timeout.";
        CheckStatus: "check-status", "-", NoSetting,
            "A health check got an unexpected status, or gRPC did not report `SERVING`.",
            "Check the target, and the check's `path` and `statuses`.";
        CheckRequest: "check-request", "-", NoSetting,
            "The health check request could not be built.", "Correct the upstream's `health`.";
    }
    "Upstream responses" {
        AnswerLineEnd: "answer-line-end", "502", NoSetting,
            "The head of the response has a bare LF or CR.", "Correct the upstream.";
        AnswerControlByte: "answer-control-byte", "502", NoSetting,
            "The head of the response has a control character.", "Correct the upstream.";
        AnswerContentLength: "answer-content-length", "502", NoSetting,
            "`Content-Length` is not a number, or has several values that differ.", "Correct the upstream.";
        AnswerTransferEncoding: "answer-transfer-encoding", "502", NoSetting,
            "The transfer coding is not `chunked`.", "Correct the upstream.";
        AnswerHeadTooLarge: "answer-head-too-large", "502", NoSetting,
            "The head has more than 128 KiB or 1,000 headers, or follows more than 32 interim responses.",
            "Send fewer headers.";
        AnswerMalformed: "answer-malformed", "502", Judgement,
            "The status line, a header or a chunk is invalid.", "Check the upstream's `protocol` and URL scheme.";
        AnswerBrokeOff: "answer-broke-off", "502, -", NoSetting,
            "The upstream did not send the whole body.", "Check the upstream for crashes and restarts.";
        AnswerStoodStill: "answer-stood-still", "502, -", Line(Upstream, "idle_timeout: DURATION"),
            "The upstream sent no body data for its `idle_timeout`. A gRPC call ends with `DEADLINE_EXCEEDED`.",
            "Have streams send heartbeats, or raise the timeout.";
        AnswerNotDecodable: "answer-not-decodable", "502, -", NoSetting,
            "The content coding or character set is unknown, or the body is corrupt or decodes to too much.",
            "Send an uncompressed UTF-8 body.";
        AnswerNotMaskable: "answer-not-maskable", "502, -", NoSetting,
            "The upstream responded, but the route's mask cannot read the body. Masks read only valid JSON, JSON lines and event streams.",
            "Serve other content, such as CSV or HTML, on a route without a mask.";
        AnswerPartial: "answer-partial", "502", NoSetting,
            "The response firewall got a byte range.", "Serve ranges on another route.";
        AnswerFirewall: "answer-firewall", "502", Line(Route, "firewall: { exclude: [{ rules: [RULES] }] }"),
            "The firewall found a leak in the response.", "The log's `firewall` field names the rules.";
        AnswerNotInApi: "answer-not-in-api", "502", NoSetting,
            "The response does not match the API.", "`quorate_invalid_responses_total` has the detailed reason.";
        AnswerTooLongToCheck: "answer-too-long-to-check", "502", NoSetting,
            "The response is too long to validate.", "Send less, or serve it on another route.";
        AnswerTooLongToTranslate: "answer-too-long-to-translate", "502", Line(Route, "body_bytes_max: SIZE"),
            "The response is too long to translate.", "Send less, or raise the route's `body_bytes_max`.";
        AnswerNotTranslatable: "answer-not-translatable", "502", NoSetting,
            "The response cannot be converted between JSON and a form.",
            "Correct the upstream's body or `Content-Type`.";
        Status: "status", "-", NoSetting,
            "Only in `quorate_invalid_responses_total`: the API does not list the status. That metric's other reasons mean the same as for [requests](#request-content).",
            "Add the status to the OpenAPI document.";
    }
    "Failures without a rejection" {
        UpstreamError: "upstream-error", "5xx", NoSetting,
            "The upstream itself responded with a 5xx, or with any HTTP error to a gRPC call.",
            "Search the upstream's log for the request id.";
        GrpcError: "grpc-error", "200", NoSetting,
            "The upstream ended the gRPC call with a status other than `OK`.",
            "Search the upstream's log for the request id.";
        SignedHeaderRemoved: "signed-header-removed", "400, 401, 403", Line(Route, "forward_key: true"),
            "The gateway removed a header that `SignedHeaders` lists, and the upstream rejected the request.",
            "Leave that header out of the [signature](recipes.md#signed-requests).";
        FixedError: "fixed-error", "404, 5xx", NoSetting,
            "The route's `respond` sets this status.", "Change the route, if it should serve again.";
        ClientLeft: "client-left", "499, -", NoSetting,
            "The client, or a load balancer in front of the gateway, disconnected before the response was complete.",
            "Compare the duration with the timeouts of the client and the load balancer, such as HAProxy's `timeout server` or nginx's `proxy_read_timeout`.";
        Slow: "slow", "-", NoSetting,
            "Only in `quoratectl requests`: the request did not fail, but took a second or more.",
            "If the upstream took the time, search its log for the request id.";
    }
    "Connections" {
        Connections: "connections", "-", Judgement,
            "The port has its maximum of connections.", "Add nodes, or raise `connections_max`.";
        Address: "address", "-", Judgement,
            "One address or certificate has its maximum of connections.",
            "If it is a proxy, list it in `trusted_proxies`.";
        Handshakes: "handshakes", "-", Judgement,
            "The maximum of TLS handshakes is in progress.", "Look for a flood, or raise `handshakes_max`.";
        Anonymous: "anonymous", "-", NoSetting,
            "The cluster port has too many connections without a certificate.",
            "Let only nodes and operators reach that port.";
        NoMemoryForConnections: "memory", "-", NoSetting,
            "The process uses more than `memory_max`.", "Add memory or nodes.";
        NoProxyHeader: "proxy-header", "-", NoSetting,
            "A trusted proxy sent no valid PROXY header.",
            "Enable the [PROXY protocol](connections.md#proxy-protocol) on every trusted proxy.";
    }
    "TLS handshakes" {
        Closed: "closed", "-", NoSetting,
            "The client disconnected.", "None if it is a TCP health check.";
        NotUnderstood: "not-understood", "-", NoSetting,
            "The client does not speak TLS.", "Use `https://`.";
        NothingInCommon: "nothing-in-common", "-", NoSetting,
            "The client supports no accepted TLS version, cipher or protocol.", "Use TLS 1.2 or later, with ECDHE.";
        RefusedByClient: "refused-by-client", "-", NoSetting,
            "The client does not trust the gateway's certificate.", "Check the certificate's names, chain and expiry.";
        NoCertificate: "no-certificate", "-", NoSetting,
            "A client certificate is required, and none was sent.", "Configure the client's certificate.";
        UnknownAuthority: "unknown-authority", "-", Judgement,
            "The certificate does not chain to `client_ca`.", "Send the intermediates, or add the CA.";
        TlsExpiredCertificate: "expired-certificate", "-", NoSetting,
            "The certificate or a CA in its chain has expired.", "Check the clocks, or issue a new certificate.";
        CertificateNotYetValid: "certificate-not-yet-valid", "-", NoSetting,
            "The certificate or a CA in its chain is not valid yet.", "Check the clocks, or issue a new certificate.";
        TlsRevokedCertificate: "revoked-certificate", "-", NoSetting,
            "The certificate or a CA in its chain is on a revocation list.", "Issue a new certificate.";
        NoRevocationList: "no-revocation-list", "-", Judgement,
            "No usable revocation list covers the certificate.", "Add its CA's list to `client_revoked`.";
        WrongPurpose: "wrong-purpose", "-", NoSetting,
            "The certificate is not for client authentication.", "Issue one with that key usage.";
        TlsWrongSignature: "wrong-signature", "-", NoSetting,
            "The certificate has a wrong signature.", "Issue a new certificate.";
        TlsAlgorithmNotAllowed: "algorithm-not-allowed", "-", NoSetting,
            "The certificate uses an unsupported algorithm.", "Issue a new certificate.";
        MalformedCertificate: "malformed-certificate", "-", NoSetting,
            "The certificate has an invalid encoding.", "Issue a new certificate.";
        InvalidCertificate: "invalid-certificate", "-", NoSetting,
            "The certificate breaks a rule of X.509.", "Issue a new certificate.";
    }
}
