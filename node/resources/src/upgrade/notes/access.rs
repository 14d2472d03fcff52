//! The breaks that can change whether a request is admitted: by its credential, its route or a policy.

use crate::upgrade::{
    NoteCase::{Rolling, Test},
    NoteCheck::{Error, Question, Traffic, Warning},
    NoteText, NoteTopic, UpgradeNote, find,
};

pub(super) const ACCESS_NOTES: &[UpgradeNote] = &[
    UpgradeNote::new(
        "served-levels",
        Test("tests/cluster/upgrade/old_levels.rs", "a_node_below_the_served_levels_starts_only_after_migrate"),
        NoteText {
            topic: NoteTopic::Levels,
            applies_if: "Your cluster runs a release before 0.15.0, or has not finalized its upgrade to 0.15.0.",
            before: "A node served requests at every older feature level.",
            now: "A node runs only beside nodes of 0.15.0, and serves only at the feature levels 27 (that of 0.15.0) \
                and 28. If its data has a lower level, `quorate run` changes nothing and exits with 78, so you can \
                reinstall the old release.",
            step: "Run `quoratectl cluster status`. If it shows a level below 27, [upgrade one release at a \
                time](docs/upgrade.md#upgrade-procedure) and finalize each upgrade, or stop all nodes and [migrate the \
                cluster](docs/upgrade.md#migration).",
        },
    )
    .found_by(&[Question(
        "If `quoratectl cluster status` shows a feature level below 27, finalize the last upgrade first, or migrate.",
    )]),
    UpgradeNote::new(
        "allowed-roles",
        Rolling,
        NoteText {
            topic: NoteTopic::Tokens,
            applies_if: "A route accepts tokens from several issuers, or from a prefix such as `token:customer-*`, and \
                a role grants something on that route.",
            before: "Every issuer could put any role into its tokens. A customer's identity provider could therefore \
                give its users your role `admin`.",
            now: "`apply` rejects the route unless each of its issuers lists the roles that it may give, in \
                [`allowed_roles`](docs/tokens.md#roles-of-several-issuers). A stored route keeps serving, but blocks \
                `finalize-upgrade`.",
            step: "Add `allowed_roles` to each issuer after all nodes are upgraded, and before you finalize. If every \
                issuer may give every role, give the route `attributes: { intended: shared_roles }` instead.",
        },
    )
    .found_by(&[Error(".authenticate", "intended: shared_roles")]),
    UpgradeNote::new(
        "missed-forbid",
        Rolling,
        NoteText {
            topic: NoteTopic::Routes,
            applies_if: "You have `forbid` policies.",
            before: "`apply` accepted a `forbid` that could not match the requests it was written for, such as one \
                that tests for the host `Internal.example.com` although hosts are compared in lower case.",
            now: "`apply` [rejects a `forbid`](docs/rules/access.md#a-forbid-that-misses) that misspells an attribute, \
                or tests for a value that no request can have. It also rejects a `forbid` that denies a path depending \
                on the caller, if only an open route serves that path. A stored policy with such a mistake blocks \
                `finalize-upgrade`.",
            step: "Correct each policy that `quorate check --upgrade` names. After the upgrade, `quoratectl cluster \
                health` names these policies too.",
        },
    )
    .found_by(&[Error("", "a `forbid`")]),
    UpgradeNote::new(
        "set-if-absent",
        Rolling,
        NoteText {
            topic: NoteTopic::Headers,
            applies_if: "A route uses `set_if_absent` to tell the upstream who the caller is, as in `set_if_absent: { \
                X-User: { from: consumer } }`.",
            before: "A client that sent `X-User` itself kept its own value, and could pose as another caller.",
            now: "`apply` rejects a request rule `set_if_absent` whose value is a variable of the caller. A stored \
                route keeps serving, but blocks `finalize-upgrade`.",
            step: "Replace `set_if_absent` with `set`, which overwrites the client's value.",
        },
    )
    .found_by(&[Error(".set_if_absent", "intended: client_header")]),
    UpgradeNote::new(
        "two-consumers",
        Rolling,
        NoteText {
            topic: NoteTopic::Tokens,
            applies_if: "A route requires two credentials together, as with `authenticate: { all: [api_key, \
                \"token:corp\"] }`.",
            before: "The two credentials could belong to different consumers.",
            now: "If both credentials name a consumer and the consumers differ, the request gets 401.",
            step: "If the consumers may differ, as with a partner's certificate beside a customer's key, give the \
                route `attributes: { intended: two_consumers }` before you upgrade.",
        },
    )
    .found_by(&[Traffic(
        find::two_consumers,
        "If the two credentials of a request may name different consumers, give the route `intended: two_consumers`.",
    )]),
    UpgradeNote::new(
        "forwarded-token",
        Rolling,
        NoteText {
            topic: NoteTopic::Tokens,
            applies_if: "An upstream has `forward_token: true`, and its route accepts an API key or a token, as with \
                `authenticate: [api_key, \"token:corp\"]`.",
            before: "If a request had both, the key identified the caller, and the upstream got the token although the \
                gateway had not verified it.",
            now: "The gateway forwards only a token that it has verified. It removes a token that is sent beside an \
                accepted key.",
            step: "If the upstream needs the token of such requests, list the token first (`[\"token:corp\", \
                api_key]`), or require both credentials with `all`.",
        },
    )
    .found_by(&[Warning(
        find::forwarded_token,
        "a token that is sent beside an accepted credential no longer reaches the upstream: list the token's method \
         first, or require both with `all`",
    )]),
    UpgradeNote::new(
        "address-case",
        Rolling,
        NoteText {
            topic: NoteTopic::Tokens,
            applies_if: "An issuer identifies consumers by their e-mail address, as with `consumer: email`.",
            before: "A token for `Ann@example.com` did not match the consumer `ann@example.com`. It passed as a caller \
                without a consumer, even if that consumer was disabled.",
            now: "A token gets 401 if its address differs from a consumer's name only in letter case.",
            step: "Give each consumer the name that your identity provider sends, with the same capital letters.",
        },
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
        NoteText {
            topic: NoteTopic::Tokens,
            applies_if: "You delete a consumer that tokens name, and another team creates a consumer with the same \
                name.",
            before: "The tokens of the deleted consumer identified the other team's new consumer.",
            now: "Those tokens [stay rejected](docs/leaving.md#tokens-of-a-deleted-customer).",
            step: "If the tokens should identify the new consumer, run `quoratectl consumers release NAME`.",
        },
    )
    .found_by(&[Traffic(
        find::namesake_tokens,
        "If a consumer needs the tokens of a deleted namesake in another team, run `consumers release NAME`.",
    )]),
    UpgradeNote::new(
        "imported-keys",
        Rolling,
        NoteText {
            topic: NoteTopic::Keys,
            applies_if: "You have imported API keys from another gateway, and the upstream of an open route checks \
                those keys itself.",
            before: "An open route removed only the keys that Quorate had issued (`qk_…`) from a request. Imported \
                keys reached the upstream.",
            now: "Every route removes imported keys too.",
            step: "Give the route `authenticate: [api_key, anonymous]` and `forward_key: true`, and admit its callers \
                with `policies: off` or a `permit`.",
        },
    )
    .found_by(&[Question(
        "If the upstream of an open route checks imported keys itself, give the route `[api_key, anonymous]` and \
         `forward_key`.",
    )]),
    UpgradeNote::new(
        "host-fallback",
        Rolling,
        NoteText {
            topic: NoteTopic::Routes,
            applies_if: "A route that needs a credential has `hosts`, and an open route leads to the same upstream.",
            before: "`apply` accepted the two routes, although a client could send another `Host` and reach the \
                protected paths through the open route.",
            now: "`apply` rejects the protected route if the open route serves the same paths and has no `hosts`. If \
                the upstream has `host: target` or a fixed `host`, it cannot tell hosts apart, so an open route with \
                other `hosts` is an error too. Stored routes keep serving, but `cluster health` names them and they \
                block `finalize-upgrade`.",
            step: "Protect the open route, or [separate the two routes by their \
                hosts](docs/rules/traffic.md#guards-on-one-host). If the way through the open route is intended, give \
                the protected route `attributes: { intended: fallback }`.",
        },
    )
    .found_by(&[Error(".hosts", "intended: fallback")]),
    UpgradeNote::new(
        "method-fallback",
        Rolling,
        NoteText {
            topic: NoteTopic::Routes,
            applies_if: "A route that needs a credential has `methods: [GET]` and `match.path` or `match.params`. An \
                open route has the same `paths` and upstream, and takes every method.",
            before: "`apply` accepted the two routes, although a `HEAD` or `POST` for a protected path reached the \
                upstream through the open route.",
            now: "`apply` rejects the protected route as the [mistake `fallback`](docs/routes.md#rejected-mistakes). \
                Stored routes keep serving, but block `finalize-upgrade`.",
            step: "Give the open route `methods` too, such as `methods: [GET]`.",
        },
    )
    .found_by(&[Error(".methods", "intended: fallback")]),
    UpgradeNote::new(
        "literal-condition",
        Rolling,
        NoteText {
            topic: NoteTopic::Routes,
            applies_if: "A route has `match.path` or `match.params`.",
            before: "`apply` accepted a condition such as `match: { path: \"/users/:id\" }`. It matches only that \
                literal text, so the route did not get `/users/7`.",
            now: "`apply` checks these conditions for the same mistakes as `paths`. It rejects `:id`, `{id}`, `/*` in \
                a regular expression, percent-encoding, a query, and a path that the route's `paths` cannot match. A \
                stored route keeps serving, but blocks `finalize-upgrade`.",
            step: "Correct the condition, for example to `match: { path: { regex: \"/users/[0-9]+\" } }`. If you mean \
                the literal text, give the route `attributes: { intended: literal }`.",
        },
    )
    .found_by(&[Error(".match.path", "intended: literal"), Error(".match.params", "intended: literal")]),
    UpgradeNote::new(
        "outranked-path",
        Rolling,
        NoteText {
            topic: NoteTopic::Routes,
            applies_if: "One route protects some paths with `match.path` or `match.params`, and another route with the \
                same `paths` wins requests by a different condition, such as a header.",
            before: "A request for a protected path that had the header went to the other route, and skipped the \
                protections of the first route.",
            now: "[Such a request gets 403](docs/rules/traffic.md#guards-by-a-condition-on-the-path), unless the route \
                that wins it has the same protections.",
            step: "If the route with the header is meant as an exception, copy the first route's `match.path` or \
                `match.params` into its `match`.",
        },
    )
    .found_by(&[Traffic(
        find::outranked_path,
        "If a route is meant as an exception to another route's condition on the path, repeat that condition in it.",
    )]),
    UpgradeNote::new(
        "path-capitals",
        Rolling,
        NoteText {
            topic: NoteTopic::Routes,
            applies_if: "A route's `match.path` or `match.params` has a capital letter, or two upstreams reach one \
                server under different names.",
            before: "A route that protected `match: { path: /Notes }` did not protect `/notes`. And a route that \
                protected `/admin` did not protect `/Admin` on a route whose upstream named the same server \
                differently.",
            now: "A condition on the path protects that path in every letter case. Two upstreams count as one server \
                if they share a port and a resolved address. In both examples, the request through an open route gets \
                403.",
            step: "If your servers do treat `/Notes` and `/notes` as different paths, set [`exact_paths: \
                true`](docs/http.md#letter-case-and-final-slashes) on their upstreams.",
        },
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
        NoteText {
            topic: NoteTopic::Routes,
            applies_if: "Clients name another HTTP method in a parameter, such as `_method=DELETE` in a `POST`.",
            before: "The gateway looked for [`_method`](docs/http.md#methods-in-parameters) only in the query and in \
                forms. A `forward_auth` service and validation against an OpenAPI document saw only the method that \
                was sent.",
            now: "`_method` also counts in the JSON body of a `POST`. The route's `forward_auth` service and its \
                OpenAPI document must also allow the named method. If another route serves the named method, that \
                route must have no suspension rule that the request's own route lacks.",
            step: "Allow the named method in your policies, your `forward_auth` service and your OpenAPI document. On \
                a route with `forward_auth`, clients must put `_method` before any file in a form.",
        },
    )
    .found_by(&[Question(
        "If clients name a method with `_method`, also in JSON, permit it in policies, authorization services and \
         OpenAPI documents.",
    )]),
];
