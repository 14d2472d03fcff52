// The rules of `quoratectl audit policy` where none are given. Copy them, and change them to what your team has agreed on.

@id("open-route")
@message("the route is unauthenticated: set `authenticate`, or the attribute `public`")
forbid (principal, action, resource is Route)
when { resource.open && !(resource.attributes has public) };

@id("no-policies")
@message("the route admits every identified caller: turn `policies` on, and permit the callers that need it")
forbid (principal, action, resource is Route)
when { !resource.open && !resource.policies };

@id("no-limit")
@message("the route has no limit: add one to `limits`, and to `anonymous_limits` if it has those")
forbid (principal, action, resource is Route)
when { (resource.limits.isEmpty() || resource.anonymous_limits.isEmpty()) && !resource.upstreams.isEmpty() };

@id("sensitive-unmasked")
@message("the route has the attribute `sensitive`, but does not mask its responses: add a `mask`")
forbid (principal, action, resource is Route)
when { resource.attributes has sensitive && resource.masks == 0 };

@id("credential-in-query")
@severity("warning")
@message("URLs with credentials reach browser histories and the logs of other proxies: let clients use a header")
forbid (principal, action, resource is Route)
when { resource.credential_in_query };

@id("plain-upstream")
@message("the upstream is reached without TLS: use https in its targets")
forbid (principal, action, resource is Upstream)
when { resource.plain };

@id("plain-issuer")
@message("an attacker on the network can replace its keys and sign tokens: use https")
forbid (principal, action, resource is Issuer)
when { resource.plain };

@id("endless-key")
@severity("warning")
@message("the key never expires: create a new one with --expires, or rotate it")
forbid (principal, action, resource is Key)
when { !resource.ends };
