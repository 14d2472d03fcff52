//! The other breaks that can change what a request gets: those of filters, limits and upstreams.

use crate::upgrade::{
    NoteCase::{Rolling, Test},
    NoteCheck::{Error, Question, Traffic, Warning},
    NoteText, NoteTopic, UpgradeNote, find,
};
use machine::Feature;

/// The note whose check reads the files of a node, and is therefore part of `quorate check` itself.
pub const TEXT_SECRETS: UpgradeNote = UpgradeNote::new(
    "text-secrets",
    Test("node/src/secrets.rs", "a_file_is_read_as_the_text_that_its_editor_shows"),
    NoteText {
        topic: NoteTopic::Keys,
        applies_if: "A `file:` [secret](docs/secrets.md) holds binary data, such as a raw signing key.",
        before: "A node used the file's bytes as they were.",
        now: "The file must be text, in UTF-8 or in UTF-16 with a byte-order mark. A node cannot use any other file as \
            a secret.",
        step: "Write the key to the file in Base64, and set `base64: true` in the issuer's `shared_secret`.",
    },
);

pub(super) const REQUEST_NOTES: &[UpgradeNote] = &[
    UpgradeNote::new(
        "private-responses",
        Rolling,
        NoteText {
            topic: NoteTopic::Caches,
            applies_if: "A CDN or another shared cache stores responses to requests that have a credential in a \
                header.",
            before: "The gateway only added the credential's header to `Vary`. A CDN that ignores `Vary` could give \
                one caller's response to other callers.",
            now: "The gateway also marks such a response `Cache-Control: private`, and removes headers for CDNs such \
                as `CDN-Cache-Control`. Responses that are `public` or have `s-maxage` are exempt.",
            step: "If your cache obeys `Vary` and should store a copy for each caller, add `s-maxage` to the \
                response's `Cache-Control`. If a header rule sets `Cache-Control` only for the client's own cache, add \
                `private` to that rule, which ends the warning of `quorate check --upgrade`.",
        },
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
        NoteText {
            topic: NoteTopic::Caches,
            applies_if: "A route has `cache`, and its clients send the header `Baggage`, as Sentry's libraries do.",
            before: "The [cache](docs/cache.md) ignored `Baggage`, so requests that differed only in that header \
                shared a response.",
            now: "Requests with different values of `Baggage` get separate cached responses. If every request has its \
                own value, no request is served from the cache.",
            step: "If your responses do not depend on `Baggage`, list it in the route's `cache.ignore_headers`. If \
                they do, list it in `cache.vary`.",
        },
    )
    .found_by(&[Warning(
        find::baggage,
        "`Baggage` now separates cached responses: list it in `ignore_headers`, or in `vary` if responses depend on it",
    )]),
    UpgradeNote::new(
        "exchange-errors",
        Rolling,
        NoteText {
            topic: NoteTopic::Tokens,
            applies_if: "A client reads the errors of a [token exchange](docs/tokens.md#token-exchange).",
            before: "An error had the type `application/problem+json`, and OAuth's error code was part of the text in \
                `detail`. An invalid `subject_token` got 401.",
            now: "An error has the type `application/json`, and OAuth's error code is in the member `error`. An \
                invalid `subject_token` gets 400.",
            step: "Make the client read the code from `error`, and accept 400 for an invalid `subject_token`.",
        },
    )
    .found_by(&[Traffic(
        find::exchange_errors,
        "If a client of a token exchange reads `detail` or expects 401, make it read `error` and accept 400.",
    )]),
    UpgradeNote::new(
        "preset-operations",
        Rolling,
        NoteText {
            topic: NoteTopic::Models,
            applies_if: "A route has a cost preset, such as `cost: { preset: openai }`.",
            before: "The preset forwarded operations that it did not know, including a provider's administration API.",
            now: "The preset forwards only [the operations that it \
                knows](docs/rules/limits.md#what-a-preset-forwards): calls to models, the list of models, and single \
                stored objects. Any other method or path gets 400, such as Ollama's `/api/chat`, `/health` or `DELETE \
                /v1/models/NAME`. So does any request with a method override.",
            step: "Add each further path that your clients need to the route's `paths`. The entry must end in a \
                literal segment, as `/api/chat` and `/model/{name}/invoke` do. A catch-all such as `/{*rest}` does not \
                count.",
        },
    )
    .found_by(&[Traffic(
        find::preset_operations,
        "If clients call an operation that the preset does not know, such as `/api/chat`, list its path in `paths`.",
    )]),
    UpgradeNote::new(
        "preset-host",
        Test("node/resources/src/resource_set/upstream_needs.rs", "a_preset_needs_the_host_of_a_named_https_target"),
        NoteText {
            topic: NoteTopic::Models,
            applies_if: "A route has a cost preset, and its upstream has an `https` target with a host name but no \
                `host` field.",
            before: "`apply` accepted the route. The provider got the client's `Host` header, which providers \
                typically reject with 421 or 404.",
            now: "`apply` rejects the route until the upstream's `host` says which `Host` to send. Stored routes are \
                served as before.",
            step: "Give the upstream `host: target`. If its servers need the client's `Host`, write `host: preserve` \
                instead, and apply that after all nodes are upgraded, because 0.15.0 does not store this value.",
        },
    )
    .found_by(&[Error(".cost", "`host: target`")]),
    UpgradeNote::new(
        "multipart-costs",
        Rolling,
        NoteText {
            topic: NoteTopic::Models,
            applies_if: "A route's `cost` reads a field of the request, as in `reserve: pages or 1`, and clients send \
                multipart forms.",
            before: "The gateway did not read multipart forms, so an upload with `pages=5000` cost the default of 1.",
            now: "The gateway reads the field from the form, so that upload costs 5,000. A malformed or ambiguous form \
                gets 400.",
            step: "Check that the route's limits are large enough for the amounts that clients state in their uploads.",
        },
    )
    .found_by(&[Traffic(
        find::multipart_costs,
        "If clients send multipart forms, check that the limits fit the amounts that their fields state.",
    )]),
    UpgradeNote::new(
        "validated-forms",
        Rolling,
        NoteText {
            topic: NoteTopic::Validation,
            applies_if: "A route has `validate`, and clients send multipart forms, or JSON whose names differ from the \
                schema's in letter case.",
            before: "Multipart forms were not validated. A JSON member `Amount` was not checked against the schema of \
                `amount`.",
            now: "[Validation](docs/rules/content.md#validation) checks the fields of a multipart form, and checks \
                `Amount` against the schema of `amount`. It rejects a request that does not match.",
            step: "Correct each schema that does not describe what your clients send. To find such requests first, set \
                `mode: report` in `validate`, which reports invalid requests and rejects none.",
        },
    )
    .found_by(&[Traffic(
        find::validated_forms,
        "If clients send multipart forms, or members of JSON in another letter case, check that the schema describes \
         them.",
    )]),
    UpgradeNote::new(
        "escaped-commas",
        Rolling,
        NoteText {
            topic: NoteTopic::Validation,
            applies_if: "An OpenAPI document has a query parameter that is a comma-separated list (`explode: false`).",
            before: "Only a plain `,` separated the items, so `city=Paris%2CTX` was the one item `Paris,TX`.",
            now: "`%2C` separates items too, so that query has the two items `Paris` and `TX`.",
            step: "If an item can contain a comma, describe the parameter with `explode: true`. Clients then repeat \
                the parameter for each item.",
        },
    )
    .found_by(&[Traffic(
        find::escaped_commas,
        "If an item of a list in the query can contain a comma, describe the parameter with `explode: true`.",
    )]),
    UpgradeNote::new(
        "json-types",
        Rolling,
        NoteText {
            topic: NoteTopic::Validation,
            applies_if: "Clients send JSON as `text/json`, `application/x-amz-json-1.0`, `application/x-amz-json-1.1` \
                or `application/csp-report`, to a route that validates against an OpenAPI document.",
            before: "The document's schemas for these media types were not enforced.",
            now: "Such a body must match the document's schema for its media type, or else the schema for `*/*`.",
            step: "Check that these schemas describe what your clients send, and correct them if they do not.",
        },
    )
    .found_by(&[Traffic(
        find::json_types,
        "If clients send JSON as `text/json`, `application/x-amz-json-1.x` or `application/csp-report`, check its \
         schema.",
    )]),
    UpgradeNote::new(
        "masked-logprobs",
        Rolling,
        NoteText {
            topic: NoteTopic::Models,
            applies_if: "A route masks a language model's responses with `find`, and callers need the model's \
                `logprobs`.",
            before: "The mask left `logprobs` unchanged, so a caller could read a masked value there, token by token.",
            now: "A mask with `find` empties the members `logprobs`, `logprobsResult` and `prompt_logprobs`.",
            step: "Give the callers that need these members a role, and list that role in the mask's `unless_roles`. \
                That exempts them from the whole mask.",
        },
    )
    .found_by(&[Traffic(
        find::masked_logprobs,
        "If callers need a model's `logprobs`, exempt them from the mask with `unless_roles`.",
    )]),
    TEXT_SECRETS,
    UpgradeNote::new(
        "secret-in-response",
        Rolling,
        NoteText {
            topic: NoteTopic::Headers,
            applies_if: "A route's fixed response has a header with the value `secret:NAME`, in `respond.headers`.",
            before: "The client got the text `secret:NAME`, and not the secret's value.",
            now: "`apply` rejects the route. A stored route keeps serving, but blocks `finalize-upgrade`.",
            step: "Remove the header. If you mean to send that text, give the route `attributes: { intended: literal \
                }`.",
        },
    )
    .found_by(&[Error(".respond.headers", "intended: literal")]),
    UpgradeNote::new(
        "longer-records",
        Test(
            "raft/machine/tests/usage_ledger/retention.rs",
            "days_by_a_parameter_or_a_header_last_as_long_as_a_customers",
        ),
        NoteText {
            topic: NoteTopic::Limits,
            applies_if: "A daily quota counts by a header or a parameter, as with `per: \"header:X-Tenant\"`.",
            before: "The quota's [usage records](docs/rules/limits.md#retention-of-records) were kept for \
                `keep_windows` windows, which is 13 days by default.",
            now: "Once you finalize the upgrade, the records of such a quota are kept for at least 62 days if its \
                window is a day or longer and `keep_windows` is 13 or more. That takes more memory on every node.",
            step: "If you do not bill from such a quota, set its `keep_windows` to 12 or less.",
        },
    )
    .found_by(&[Traffic(
        find::longer_records,
        "If you do not bill a daily quota by a header or a parameter, set `keep_windows` below 13 to save memory.",
    )]),
    UpgradeNote::new(
        "organisation-terms",
        Rolling,
        NoteText {
            topic: NoteTopic::Limits,
            applies_if: "Several consumers share a limit as an [organisation](docs/limits.md#organisations), as with \
                `per: \"attribute:org\"`, and only some of them have a plan or a billing day.",
            before: "The first member by name decided both. If `ann` had no plan and `bob` had `pro`, their \
                organisation had no plan.",
            now: "Once you finalize the upgrade, the first member by name that has a plan decides the plan, so that \
                organisation has `pro`. The billing day is chosen in the same way.",
            step: "Before you finalize, give the members of each organisation the same plan and billing day, or remove \
                the values that should not count.",
        },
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
        NoteText {
            topic: NoteTopic::Limits,
            applies_if: "A [suspension rule](docs/suspensions.md#broken-upstreams) counts `statuses` or `rate-limited` \
                for each key or consumer, and has no `suspended_max`.",
            before: "The number of callers that the rule could suspend at a time was a tenth of the consumers, at \
                least 1 and at most 20.",
            now: "Once you finalize the upgrade, the rule can suspend more callers. With `per: key`, the maximum is a \
                tenth of the valid keys. The maximum is at least 2 if there are three or more keys or consumers. \
                Callers with a token that names no consumer have a separate maximum of 20.",
            step: "If a broken upstream could now get most of your customers suspended, give the rule a lower \
                `suspended_max` before you finalize.",
        },
    )
    .found_by(&[Traffic(
        find::suspension_caps,
        "If you have few active keys or few subjects of tokens, write a `suspended_max` well below their number.",
    )])
    .since(Feature::CapsByCaller),
    UpgradeNote::new(
        "tool-groups",
        Rolling,
        NoteText {
            topic: NoteTopic::Models,
            applies_if: "An MCP server has a base route and tool groups, which are further routes with `mcp.tools`.",
            before: "A call to a group's tool skipped the base route's `limits` (including default limits), `headers`, \
                `firewall`, `validate`, `cors`, `isolated_max`, `on_revoke: cut` and `when_isolated: deny`.",
            now: "As soon as a node is upgraded, a group [inherits these settings](docs/mcp.md#what-a-group-inherits) \
                from its base route, so tool calls count against the base route's quotas. A group does not inherit \
                `cost`. If a group has more than 8 limits, including the inherited ones, its calls get 503.",
            step: "Remove from the base route any quota that must not count tool calls. Give a group its own rate, \
                header rule or `validate` where the base route's does not fit, and its own `cost` if a call must count \
                as more than 1. Copy the settings that a group should inherit into the group, which ends the warning \
                of `quorate check --upgrade`. After the upgrade, `quoratectl routes get GROUP` shows all that applies \
                to the group.",
        },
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
        NoteText {
            topic: NoteTopic::Headers,
            applies_if: "A route's limit or `cost.reserve` reads a header that the `request_headers` of the route's \
                upstream set.",
            before: "`apply` accepted the route. But the limit reads the header before the upstream's rule sets it, so \
                the client chose the value that was counted.",
            now: "`apply` rejects the route as the [mistake `client_header`](docs/routes.md#rejected-mistakes). A \
                stored route keeps serving, but blocks `finalize-upgrade`.",
            step: "Count by something that the client cannot choose, such as `per: consumer`. If the client's value is \
                what you mean, give the route `attributes: { intended: client_header }`.",
        },
    )
    .found_by(&[Error("limits[", "intended: client_header"), Error(".cost", "intended: client_header")]),
    UpgradeNote::new(
        "upstream-header-paths",
        Rolling,
        NoteText {
            topic: NoteTopic::Headers,
            applies_if: "Two routes reach the same server through two upstreams that have different `request_headers`.",
            before: "A client could avoid an upstream's header rule by spelling the path differently. If the rule \
                applied to `/reports`, a request for `/Reports` reached the server through the other route, without \
                the rule.",
            now: "The gateway rejects a path that the server may read as a path of the other route, such as \
                `/Reports`. It already did so for the header rules of routes.",
            step: "If clients need such paths, give both upstreams the same `request_headers`.",
        },
    )
    .found_by(&[Traffic(
        find::upstream_header_paths,
        "If clients reach such an upstream's paths in another spelling, give all upstreams of its server the same \
         rules.",
    )]),
    UpgradeNote::new(
        "error-ejection",
        Test("tests/traffic/upstreams/servers.rs", "a_target_that_fails_alone_is_ejected"),
        NoteText {
            topic: NoteTopic::Balancing,
            applies_if: "An upstream has several servers, and does not use `balance: hash:…`.",
            before: "A server that responded only with 5xx kept getting a share of the requests, unless it failed a \
                health check.",
            now: "As soon as a node is upgraded, it [ejects](docs/upstreams.md#targets-that-respond-with-errors) a \
                server that responds only with 5xx while the others succeed: it sends that server no requests for a \
                time. Up to half of an upstream's servers can be ejected in this way.",
            step: "Check that half of the upstream's servers can carry its load. If a failing server must keep its \
                share, as in a fault test, put that server into an upstream of its own, and divide the traffic with \
                the route's `split`.",
        },
    )
    .found_by(&[Traffic(
        find::error_ejection,
        "If half of an upstream's servers cannot carry its load, add servers, because one that only fails is now \
         ejected.",
    )]),
    UpgradeNote::new(
        "request-timeout",
        Test("node/kubernetes/src/tests/rules.rs", "the_request_timeout_bounds_all_attempts_and_the_body"),
        NoteText {
            topic: NoteTopic::Kubernetes,
            applies_if: "A rule of an HTTPRoute has [`timeouts.request`](docs/rules/gateway-api.md#filters), and \
                serves long responses such as downloads or event streams.",
            before: "`timeouts.request` limited only the wait for the beginning of the response.",
            now: "Once you finalize the upgrade, `timeouts.request` limits the whole response, and the gateway cuts \
                off a response that lasts longer. A rule with `timeouts.request` also gets an upstream with \
                `total_timeout`. That upstream's name ends in a digest, so its label in metrics changes.",
            step: "Before you finalize, replace `timeouts.request` with `timeouts.backendRequest` in rules that serve \
                long responses.",
        },
    )
    .found_by(&[Traffic(
        find::request_timeout,
        "If a rule has `timeouts.request` and long responses, replace it with `backendRequest` before you finalize.",
    )])
    .since(Feature::TotalTimeouts),
    UpgradeNote::new(
        "route-retries",
        Test("node/kubernetes/src/tests/rules.rs", "only_retry_repeats_a_processed_request"),
        NoteText {
            topic: NoteTopic::Kubernetes,
            applies_if: "You rely on the gateway to retry failed requests on the controller's routes.",
            before: "After a timeout or a closed connection, the gateway repeated an idempotent request without a body \
                up to twice.",
            now: "The gateway repeats a request that a pod may have processed only if the rule has `retry`. For other \
                rules, an export shows `retries: 0` on the upstream.",
            step: "To keep the retries, install the CRDs of Gateway API 1.7, and give the rule `retry: { attempts: 2 \
                }`.",
        },
    )
    .found_by(&[Traffic(
        find::route_retries,
        "If you rely on the retries of the controller's routes, give their rules `retry`.",
    )]),
];
