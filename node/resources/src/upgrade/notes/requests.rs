//! The breaks that can change what a request gets.

use crate::upgrade::{
    NoteCase::{Rolling, Test},
    NoteCheck::{Error, Question, Traffic, Warning},
    UpgradeNote, find,
};
use machine::Feature;

/// The note whose check reads the files of a node, and is therefore part of `quorate check` itself.
pub const TEXT_SECRETS: UpgradeNote = UpgradeNote::new(
    "text-secrets",
    Test("node/src/secrets.rs", "a_file_is_read_as_the_text_that_its_editor_shows"),
    "A `file:` [secret](docs/secrets.md) must be text. Write a binary signing key in Base64, and set `base64: true` \
     in its `shared_secret`.",
);

/// The notes in the order of the changelog. An error belongs to the first that it fits.
pub const REQUEST_NOTES: &[UpgradeNote] = &[
    UpgradeNote::new(
        "served-levels",
        Test("tests/cluster/upgrade/old_levels.rs", "a_node_below_the_served_levels_starts_only_after_migrate"),
        "**A node runs only beside 0.15.0, and serves only at feature levels 27 and 28.** It served at lower levels \
         before. If `quoratectl cluster status` shows one, `quorate run` changes nothing and exits with 78, so you \
         can reinstall the old release. [Upgrade in steps](docs/upgrade.md#upgrade-procedure) and finalize each, or \
         stop all nodes and [migrate](docs/upgrade.md#migration).",
    )
    .found_by(&[Question(
        "If `quoratectl cluster status` shows a feature level below 27, finalize the last upgrade first, or migrate.",
    )]),
    UpgradeNote::new(
        "allowed-roles",
        Rolling,
        "If a route accepts several issuers or a prefix, and a role grants something there, give each issuer \
         [`allowed_roles`](docs/tokens.md#roles-of-several-issuers). The list can be written once all nodes are \
         upgraded, and finalizing needs it. If every issuer may give every role, give the route `intended: \
         shared_roles`.",
    )
    .found_by(&[Error(".authenticate", "intended: shared_roles")]),
    UpgradeNote::new(
        "missed-forbid",
        Rolling,
        "Correct each [`forbid` that misses](docs/rules/access.md#a-forbid-that-misses): by a misspelt attribute, a \
         value that no request has, or a path that only an open route serves. `cluster health` names them too.",
    )
    .found_by(&[Error("", "a `forbid`")]),
    UpgradeNote::new(
        "set-if-absent",
        Rolling,
        "Replace `set_if_absent` with `set` where a request's header takes a caller's variable.",
    )
    .found_by(&[Error(".set_if_absent", "intended: client_header")]),
    UpgradeNote::new(
        "two-consumers",
        Rolling,
        "Two credentials that a route requires together must name the same consumer. If they may differ, give the \
         route `attributes: { intended: two_consumers }` before you upgrade.",
    )
    .found_by(&[Traffic(
        find::two_consumers,
        "If the two credentials of a request may name different consumers, give the route `intended: two_consumers`.",
    )]),
    UpgradeNote::new(
        "forwarded-token",
        Rolling,
        "An upstream with `forward_token` no longer gets a token that was sent beside an accepted key. If it needs \
         both, require both with `all`, or list the token's method first.",
    )
    .found_by(&[Warning(
        find::forwarded_token,
        "a token that is sent beside an accepted credential no longer reaches the upstream: list the token's method \
         first, or require both with `all`",
    )]),
    UpgradeNote::new(
        "address-case",
        Rolling,
        "A token whose address differs only in letter case from a consumer's name gets 401. Name the consumer as the \
         provider spells the address.",
    )
    .found_by(&[Traffic(
        find::address_case,
        "If a provider sends an address in another letter case than the consumer's name, rename the consumer.",
    )]),
    UpgradeNote::new(
        "namesake-tokens",
        Test(
            "node/gateway/tests/gateway/tokens/names.rs",
            "the_tokens_of_a_deleted_consumer_do_not_stand_for_a_namesake_in_another_team",
        ),
        "The tokens of a deleted consumer do not stand for a namesake in another team. If they should, run `consumers \
         release NAME`.",
    )
    .found_by(&[Traffic(
        find::namesake_tokens,
        "If a consumer needs the tokens of a deleted namesake in another team, run `consumers release NAME`.",
    )]),
    UpgradeNote::new(
        "imported-keys",
        Rolling,
        "An imported key is removed on every route, like an issued one. If the upstream of an open route checks such \
         keys itself, give the route `authenticate: [api_key, anonymous]` and `forward_key: true`.",
    )
    .found_by(&[Question(
        "If the upstream of an open route checks imported keys itself, give the route `[api_key, anonymous]` and \
         `forward_key`.",
    )]),
    UpgradeNote::new(
        "host-fallback",
        Rolling,
        "`apply` rejects a protected route with `hosts` as `fallback` if another `Host` reaches its paths on the same \
         upstream through an open route: one without `hosts`, or any if the upstream has `host: target` or a fixed \
         host. Protect that route or give it `hosts`, or write `attributes: { intended: fallback }` on the protected \
         one. Stored routes keep working, and health names them.",
    )
    .found_by(&[Error(".hosts", "intended: fallback")]),
    UpgradeNote::new(
        "method-fallback",
        Rolling,
        "`apply` rejects as `fallback` a protected route with `match.path` or `match.params` that lists `GET`, beside \
         an open route on the same pattern for every method. Give the open route `methods`.",
    )
    .found_by(&[Error(".methods", "intended: fallback")]),
    UpgradeNote::new(
        "literal-condition",
        Rolling,
        "`apply` rejects as `literal` a `match.path` or `match.params` with a mistake of `paths`: `:id`, `{id}`, `/*` \
         in an expression, percent-encoding, a query, or a path that the route cannot get. Correct it, or write \
         `intended: literal`.",
    )
    .found_by(&[Error(".match.path", "intended: literal"), Error(".match.params", "intended: literal")]),
    UpgradeNote::new(
        "outranked-path",
        Rolling,
        "A request that a header or a similar condition takes from a route with `match.path` or `match.params` gets \
         403, unless its own route has the same guards. Repeat the condition on the path in the route that is meant \
         as an exception.",
    )
    .found_by(&[Traffic(
        find::outranked_path,
        "If a route is meant as an exception to another route's condition on the path, repeat that condition in it.",
    )]),
    UpgradeNote::new(
        "path-capitals",
        Rolling,
        "A condition on the path with a capital letter guards every letter case, and two upstreams with a common port \
         and resolved address guard each other's spellings. If the servers tell letter case apart, set `exact_paths`.",
    )
    .found_by(&[
        Traffic(
            find::path_capitals,
            "If clients need a path that differs from a condition only in letter case, set `exact_paths`.",
        ),
        Question("If two upstreams resolve to one server that tells letter case apart, set `exact_paths`."),
    ]),
    UpgradeNote::new(
        "method-parameter",
        Rolling,
        "[`_method`](docs/http.md#methods-in-parameters) also counts in the JSON of a `POST`. The method that it \
         names must also pass the route's authorization service and OpenAPI document, and its own route must have no \
         further rule for suspensions. Permit the method there. With `forward_auth`, put the parameter before any \
         file of a form.",
    )
    .found_by(&[Question(
        "If clients name a method with `_method`, also in JSON, permit it in policies, authorization services and \
         OpenAPI documents.",
    )]),
    UpgradeNote::new(
        "private-responses",
        Rolling,
        "A response to a credential is `private` unless it is `public` or has `s-maxage`, and it loses headers such \
         as `CDN-Cache-Control`. To let a cache that obeys `Vary` store it for each caller, set `s-maxage`. If only \
         the client should store it, a header rule can say `private` itself.",
    )
    .found_by(&[
        Warning(
            find::private_responses,
            "a response to a credential is now `private`: write `s-maxage` in `Cache-Control` if a cache that obeys \
             `Vary` may store it, or else `private`",
        ),
        Question("If a CDN stores your upstreams' responses for each caller, make them send `s-maxage`."),
    ]),
    UpgradeNote::new(
        "baggage",
        Rolling,
        "The [cache](docs/cache.md) keeps requests apart by `Baggage`. If your responses do not depend on it, as with \
         Sentry's trace data, list it in `cache.ignore_headers`. If they do, list it in `cache.vary`.",
    )
    .found_by(&[Warning(
        find::baggage,
        "`Baggage` now separates cached responses: list it in `ignore_headers`, or in `vary` if responses depend on it",
    )]),
    UpgradeNote::new(
        "exchange-errors",
        Rolling,
        "A failed [token exchange](docs/tokens.md#token-exchange) has the type `application/json`, and an invalid \
         `subject_token` gets 400 instead of 401. Read the code from `error`, not from `detail`.",
    )
    .found_by(&[Traffic(
        find::exchange_errors,
        "If a client of a token exchange reads `detail` or expects 401, make it read `error` and accept 400.",
    )]),
    UpgradeNote::new(
        "preset-operations",
        Rolling,
        "**A cost preset forwards only the operations that it knows**: calls to models, the list of models, and \
         single stored objects. Any other method or path gets 400, such as Ollama's `/api/chat`, `/health`, `DELETE \
         /v1/models/NAME`, and any request with a method override. List the path in the route's `paths`. A pattern \
         counts if it ends in a literal segment.",
    )
    .found_by(&[Traffic(
        find::preset_operations,
        "If clients call an operation that the preset does not know, such as `/api/chat`, list its path in `paths`.",
    )]),
    UpgradeNote::new(
        "preset-host",
        Test("node/resources/src/resource_set/upstream_needs.rs", "a_preset_needs_the_host_of_a_named_https_target"),
        "**`apply` rejects a preset whose upstream has a named `https` target and no `host`.** Stored resources are \
         served as before. Give the upstream `host: target`, or `host: preserve` if its servers need the client's \
         `Host`. 0.15.0 does not store `preserve`, so apply that once the nodes are upgraded.",
    )
    .found_by(&[Error(".cost", "`host: target`")]),
    UpgradeNote::new(
        "multipart-costs",
        Rolling,
        "**A cost that reads a field also reads it from a multipart form.** Such a call got the default before. A \
         malformed or ambiguous form gets 400. Check that the limits of routes with uploads fit the stated amounts.",
    )
    .found_by(&[Traffic(
        find::multipart_costs,
        "If clients send multipart forms, check that the limits fit the amounts that their fields state.",
    )]),
    UpgradeNote::new(
        "validated-forms",
        Rolling,
        "[Validation](docs/rules/content.md#validation) checks the fields of a multipart form, and a member of JSON \
         whose name differs from the schema's only in letter case. Correct a schema that does not describe what your \
         clients send. `mode: report` shows such requests first.",
    )
    .found_by(&[Traffic(
        find::validated_forms,
        "If clients send multipart forms, or members of JSON in another letter case, check that the schema describes \
         them.",
    )]),
    UpgradeNote::new(
        "escaped-commas",
        Rolling,
        "**In a query, `%2C` separates the items of a list as `,` does.** If an item can contain a comma, describe \
         the parameter with `explode: true`.",
    )
    .found_by(&[Traffic(
        find::escaped_commas,
        "If an item of a list in the query can contain a comma, describe the parameter with `explode: true`.",
    )]),
    UpgradeNote::new(
        "json-types",
        Rolling,
        "**An OpenAPI document's schema for a request in `text/json`, `application/x-amz-json-1.0`, `1.1` or \
         `application/csp-report` is enforced**, and so is that of `*/*` for these types. Correct the schema if it is \
         wrong.",
    )
    .found_by(&[Traffic(
        find::json_types,
        "If clients send JSON as `text/json`, `application/x-amz-json-1.x` or `application/csp-report`, check its \
         schema.",
    )]),
    UpgradeNote::new(
        "masked-logprobs",
        Rolling,
        "**A mask with `find` empties `logprobs`, `logprobsResult` and `prompt_logprobs`.** Exempt the callers that \
         need them with `unless_roles`.",
    )
    .found_by(&[Traffic(
        find::masked_logprobs,
        "If callers need a model's `logprobs`, exempt them from the mask with `unless_roles`.",
    )]),
    TEXT_SECRETS,
    UpgradeNote::new(
        "secret-in-response",
        Rolling,
        "`apply` rejects `secret:NAME` in `respond.headers`, which was sent as text. Remove the header, or give the \
         route `attributes: { intended: literal }`.",
    )
    .found_by(&[Error(".respond.headers", "intended: literal")]),
    UpgradeNote::new(
        "longer-records",
        Test(
            "raft/machine/tests/usage_ledger/retention.rs",
            "days_by_a_parameter_or_a_header_last_as_long_as_a_customers",
        ),
        "From level 28, daily and longer [records](docs/rules/limits.md#retention-of-records) by a header or a \
         parameter last 62 days, which takes more memory. Set `keep_windows` below 13 on quotas that you do not bill.",
    )
    .found_by(&[Traffic(
        find::longer_records,
        "If you do not bill a daily quota by a header or a parameter, set `keep_windows` below 13 to save memory.",
    )]),
    UpgradeNote::new(
        "organisation-terms",
        Rolling,
        "From level 28, an organisation has the plan of its first consumer by name that has one, and likewise the \
         billing day. Before you finalize, make the members of each organisation agree.",
    )
    .found_by(&[Warning(
        find::organisation_terms,
        "once the upgrade is finalized, a later member decides this for the consumer's organisation: make its members \
         agree",
    )])
    .since(Feature::OrganisationTerms),
    UpgradeNote::new(
        "suspension-caps",
        Test("raft/machine/tests/suspensions.rs", "the_default_cap_follows_the_callers_that_a_rule_counts"),
        "From level 28, a [suspension rule](docs/suspensions.md#broken-upstreams) without `suspended_max` can suspend \
         more callers at a time. Its cap was a tenth of the consumers. With `per: key` it now follows the valid keys, \
         it is at least 2 among three or more keys or consumers, and subjects of tokens have a further 20. If a broken \
         upstream could then suspend most of your customers, write a lower `suspended_max`.",
    )
    .found_by(&[Traffic(
        find::suspension_caps,
        "If you have few active keys or few subjects of tokens, write a `suspended_max` well below their number.",
    )])
    .since(Feature::CapsByCaller),
    UpgradeNote::new(
        "tool-groups",
        Rolling,
        "**A group of MCP tools [inherits](docs/mcp.md#what-a-group-inherits) from its base route as soon as a node \
         is upgraded.** Tool calls skipped that route's `limits`, including default ones, and its `headers`, \
         `firewall`, `validate`, `cors`, `isolated_max`, `on_revoke: cut` and `when_isolated: deny`. A group does not \
         inherit `cost`, so give it its own if a call must count as more than 1. A group with more than 8 limits in \
         all gets 503. Remove from the base route any quota that must not count calls. Repeat in the group what it \
         should inherit, and give it its own rate, header rule or `validate` where the base route's does not fit. \
         `routes get GROUP` shows the result.",
    )
    .found_by(&[
        Warning(
            find::tool_groups,
            "the group now inherits this from its base route: repeat it in the group, give the group a value of its \
             own, or remove it from the base route",
        ),
        Error("", "give the group its own"),
        Error("", "with those of its base routes"),
    ]),
    UpgradeNote::new(
        "upstream-header-limit",
        Rolling,
        "`apply` rejects as `client_header` a limit or `reserve` that reads a header which the `request_headers` of \
         the route's upstream set, because the client chooses the value that is read. Count by consumer, or give the \
         route `attributes: { intended: client_header }`.",
    )
    .found_by(&[Error("limits[", "intended: client_header"), Error(".cost", "intended: client_header")]),
    UpgradeNote::new(
        "upstream-header-paths",
        Rolling,
        "If two routes reach one server through upstreams with different `request_headers`, a path that the server \
         may read as one of the other route is rejected, as with the routes' own header rules. Give both upstreams \
         the same rules.",
    )
    .found_by(&[Traffic(
        find::upstream_header_paths,
        "If clients reach such an upstream's paths in another spelling, give all upstreams of its server the same \
         rules.",
    )]),
    UpgradeNote::new(
        "error-ejection",
        Test("tests/traffic/upstreams/servers.rs", "a_target_that_fails_alone_is_ejected"),
        "**A target that responds only with 5xx while others succeed is \
         [ejected](docs/upstreams.md#targets-that-respond-with-errors) as soon as a node is upgraded.** It kept a \
         share of the requests before. If an upstream has several servers and no `balance: hash:…`, check that half \
         of them can carry the load. If a failing server must keep its share, as in a test of faults, give it an \
         upstream of its own in a `split`.",
    )
    .found_by(&[Traffic(
        find::error_ejection,
        "If half of an upstream's servers cannot carry its load, add servers, because one that only fails is now \
         ejected.",
    )]),
    UpgradeNote::new(
        "request-timeout",
        Test("node/kubernetes/src/tests/rules.rs", "the_request_timeout_bounds_all_attempts_and_the_body"),
        "**From level 28, the Gateway API's [`timeouts.request`](docs/rules/gateway-api.md#filters) cuts a response \
         that lasts longer.** It limited only the wait for the response's beginning. For downloads and event streams, \
         replace it with `backendRequest`. Such a rule then has an upstream with `total_timeout`, whose name ends in \
         a digest, also in metrics.",
    )
    .found_by(&[Traffic(
        find::request_timeout,
        "If a rule has `timeouts.request` and long responses, replace it with `backendRequest` before you finalize.",
    )])
    .since(Feature::TotalTimeouts),
    UpgradeNote::new(
        "route-retries",
        Test("node/kubernetes/src/tests/rules.rs", "only_retry_repeats_a_processed_request"),
        "The controller's routes no longer repeat a request after a timeout or a closed connection. They did so \
         twice, and an export now shows `retries: 0`. To keep the retries, install the CRDs of Gateway API 1.7, and \
         give the rule `retry: { attempts: 2 }`.",
    )
    .found_by(&[Traffic(
        find::route_retries,
        "If you rely on the retries of the controller's routes, give their rules `retry`.",
    )]),
];
