# What the caller may do.

- name: a permit for a role
  proves: [file.policies, route.policies, consumer.roles, issuer.roles]
  resources:
    issuers: { corp: { issuer: corp, audiences: [api], shared_secret: "secret:corp", roles: groups } }
    consumers: { good: { roles: [admin] } }
    routes: { admin: { authenticate: [api_key, "token:corp"] } }
    policies: { everyone: null, admins: 'permit(principal in Role::"admin", action, resource);' }
  except: { policies off: that is the opt-out }
  passes: { key: $good }
  stopped:
    - { key: $bad, status: [403] }
    - { key: null, token: { roles: [admin] }, status: [403] }
    - { key: null, token: { iss: agency, roles: [admin] }, secret: $secret-of-the-agency, status: [401] }
  wanted: [{ key: null, token: { groups: [admin] } }]

- name: the roles of an issuer
  proves: [issuer.allowed_roles]
  resources:
    issuers: { corp: { issuer: corp, audiences: [api], shared_secret: "secret:corp", allowed_roles: [buyer] } }
    routes: { admin: { authenticate: ["token:corp"] } }
    policies: { everyone: null, known: 'permit(principal, action, resource) when { principal in [Role::"admin", Role::"buyer"] };' }
  except: { policies off: that is the opt-out }
  passes: { token: { roles: [buyer] } }
  stopped: [{ token: { roles: [admin] }, status: [403] }]
  wanted: [{ token: { roles: [admin, buyer] } }]

- name: a block list
  proves: [gateway.trusted_proxies]
  resources:
    routes: { admin: {} }
    policies: &blocked { blocked: 'forbid(principal, action, resource) when { context.client.isInRange(ip("127.0.66.0/24")) };' }
  passes: { key: $good }
  stopped:
    - { from: 127.0.66.9, status: [403] }
    - { from: 127.0.66.9, headers: { x-forwarded-for: 127.0.0.7, x-real-ip: 127.0.0.7, forwarded: for=127.0.0.7 }, status: [403] }
  wanted: [{ from: 127.0.67.1 }, { headers: { x-forwarded-for: 127.0.66.9 } }]

- name: a block list on an open route
  resources:
    routes: { admin: { authenticate: [none] } }
    policies: *blocked
  passes: {}
  stopped: [{ from: 127.0.66.9, status: [403] }]
  wanted: [{ from: 127.0.67.1 }]

- name: a block list on a fixed response
  resources:
    routes: { admin: { authenticate: [none], upstream: null, respond: { body: details } } }
    policies: *blocked
  rejected: { decision: decide_only }
  passes: {}
  stopped: [{ from: 127.0.66.9, status: [403] }]
  wanted: [{ from: 127.0.67.1 }]

- name: an allow list on an open route
  resources:
    routes: { admin: { authenticate: [none] } }
    policies: { office: 'forbid(principal, action, resource == Route::"admin") unless { context.client.isInRange(ip("127.0.77.0/24")) };' }
  passes: { from: 127.0.77.1 }
  stopped: [{ from: null, status: [403] }]
  wanted: [{ from: 127.0.77.254 }]

- name: a forbid on a path
  resources:
    routes: { admin: { paths: ["/admin/{*rest}"] } }
    policies: { users: 'forbid(principal, action, resource) when { context.path == "/admin/users" };' }
  passes: { key: $good, path: /admin/news }
  stopped: [{ path: /admin/users, status: [403] }]
  wanted: [{ path: /admin/users2 }, { path: /admin/users/7 }]

- name: a permit for the caller's own tenant
  resources:
    consumers: &tenants { good: { tenant: users }, bad: { tenant: others } }
    routes: { admin: { paths: ["/admin/{tenant}"], attributes: { area: tenants } } }
    policies:
      everyone: null
      own: 'permit(principal, action, resource) when { resource has area && context.params.tenant == principal.tenant };'
  except: { policies off: that is the opt-out }
  rejected: &without_parameter { match.path: the parameter }
  passes: { key: $good }
  stopped: [{ key: $bad, status: [403] }, { path: /admin/others, status: [403] }, { path: /admin/Users, status: [403] }]
  wanted: [{ key: $bad, path: /admin/others }, { query: "?tenant=others" }]

- name: a forbid on other tenants
  resources:
    consumers: *tenants
    routes: { admin: { paths: ["/admin/{tenant}"] } }
    policies:
      own: 'forbid(principal, action, resource == Route::"admin") unless { principal has tenant && context.params.tenant == principal.tenant };'
  rejected: *without_parameter
  passes: { key: $good }
  stopped: [{ key: $bad, status: [403] }]
  wanted: [{ key: $bad, path: /admin/others }]

- name: a forbid on a parameter
  resources:
    routes: { admin: { paths: ["/admin/{page}"] } }
    policies: { users: 'forbid(principal, action, resource == Route::"admin") when { context.params.page == "users" };' }
  rejected: *without_parameter
  passes: { key: $good, path: /admin/news }
  stopped: [{ path: /admin/users, status: [403] }, { path: /admin/Users, status: [403] }]
  wanted: [{ path: /admin/users2 }, { path: /admin/News }]

- name: a forbid on a host
  resources:
    routes: { admin: { hosts: [$host, www.shop.test] } }
    policies: { users: 'forbid(principal, action, resource == Route::"admin") when { context.host == "$host" };' }
  passes: { key: $good, host: www.shop.test }
  stopped: [{ host: $host, status: [403] }]
  wanted: [{ query: "?host=$host" }]

- name: a forbid on an attribute of the route
  proves: [route.attributes]
  resources:
    consumers: { good: { roles: [admin] } }
    routes: { admin: { attributes: { area: admin } }, news: { paths: [/news], attributes: { area: admins } } }
    policies:
      admins: 'forbid(principal, action, resource) when { resource has area && resource.area == "admin" } unless { principal in Role::"admin" };'
  passes: { key: $good }
  stopped: [{ key: $bad, status: [403] }]
  wanted: [{ key: $bad, path: /news }]

- name: a forbid that fails
  resources:
    consumers: { good: { network: 127.0.0.0/8 }, bad: { network: "192.0.2.0/24, 198.51.100.0/24" } }
    routes: { admin: {} }
    policies:
      own-network: 'forbid(principal, action, resource) when { principal has network } unless { context.client.isInRange(ip(principal.network)) };'
  passes: { key: $good }
  stopped: [{ key: $bad, status: [403] }]
  wanted: [{ from: 127.255.255.1 }]

- name: a forbid on a subject
  resources:
    issuers: { corp: { issuer: corp, audiences: [api], shared_secret: "secret:corp", consumer: azp } }
    routes: { admin: { authenticate: ["token:corp"] } }
    policies: { denied: 'forbid(principal == Subject::"corp/mallory", action, resource);' }
  passes: { token: {} }
  stopped:
    - { token: { sub: mallory }, status: [403] }
    - { token: { sub: mallory, azp: good }, status: [403] }
  wanted: [{ token: { sub: mallory2, azp: good } }]

- name: a forbid on a subject without its issuer
  resources:
    issuers: &corp { corp: { issuer: corp, audiences: [api], shared_secret: "secret:corp" } }
    routes: { admin: { authenticate: ["token:corp"] } }
    policies: { denied: 'forbid(principal == Subject::"mallory", action, resource);' }
  only: [plain, team, policies off]
  rejected: { all: mallory }
  passes: { token: {} }
  stopped: [{ token: { sub: mallory }, status: [403] }]
  wanted: [{ token: { sub: mallory2 } }]

- name: scopes
  proves: [issuer.scopes]
  resources:
    issuers: { corp: { issuer: corp, audiences: [api], shared_secret: "secret:corp", scopes: grants } }
    routes: { admin: { authenticate: ["token:corp"] } }
    policies: { scope: 'forbid(principal, action, resource == Route::"admin") unless { context.scopes.contains("admin") };' }
  passes: { token: { grants: admin } }
  stopped: [{ token: { grants: read, scope: admin }, status: [403] }]
  wanted: [{ token: { grants: read admin } }]

- name: environments
  resources:
    consumers: { good: { env: prod }, bad: { env: staging } }
    routes: { admin: { attributes: { env: prod } }, news: { paths: [/news], attributes: { env: staging } } }
  passes: { key: $good }
  stopped: [{ key: $bad, status: [403] }]
  wanted: [{ key: $bad, path: /news }]

- name: an environment in another case
  resources:
    consumers: { good: { env: prod }, bad: { Env: staging } }
    routes: { admin: { attributes: { env: prod } } }
  only: [plain, team]
  rejected: { all: Env }
  passes: { key: $good }
  stopped: [{ key: $bad, status: [403] }]
  wanted: [{ query: "?env=staging" }]

- name: a forbid on a method
  proves: [route.method_override]
  resources:
    routes: { admin: {} }
    policies: &deletes { deletes: 'forbid(principal, action == Action::"DELETE", resource == Route::"admin");' }
  passes: { key: $good, method: POST }
  stopped:
    - { method: DELETE, status: [403] }
    - { method: delete, status: [400, 403, 405, 501] }
    - { headers: { x-http-method-override: DELETE }, status: [400, 403] }
    - { query: "?_method=DELETE", status: [403] }
  wanted: [{ method: PUT }, { query: "?payment_method=DELETE" }]

- name: a forbid on a method in a form
  resources:
    routes: { admin: {} }
    policies: *deletes
  except: { decision: it does not see the body }
  passes: { key: $good, method: POST, headers: { content-type: application/x-www-form-urlencoded }, body: note=a }
  stopped: [{ body: note=a&_method=DELETE, status: [403] }]
  wanted: [{ body: note=a&payment_method=DELETE }, { body: "payments[0].method=DELETE" }]

- name: tools
  proves: [route.mcp, mcp.tools]
  resources:
    routes: { mcp: { mcp: {} }, search: { mcp: { tools: [search] } } }
  alone: true
  rejected: &beside_tools { decision: decide_only, catch-all: without checking tool calls }
  passes:
    key: $good
    method: POST
    headers: { content-type: application/json }
    body: &search '{"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "search"}}'
  stopped: [{ body: '{"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "delete"}}', status: [403] }]
  wanted:
    - { body: '{"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "search", "arguments": {"name": "delete"}}}' }

- name: the scopes of tools
  proves: [mcp.scopes]
  resources:
    issuers: { corp: { issuer: "https://id.shop.test", audiences: ["https://$host/admin/users"], shared_secret: "secret:corp" } }
    routes:
      mcp: { authenticate: ["token:corp"], mcp: { resource: "https://$host/admin/users", scopes: [read] } }
      search: { authenticate: ["token:corp"], mcp: { tools: [search], scopes: [read, write] } }
  alone: true
  rejected: *beside_tools
  passes:
    token: { iss: "https://id.shop.test", aud: "https://$host/admin/users", scope: read write }
    method: POST
    headers: { content-type: application/json }
    body: *search
  stopped: [{ token: { scope: read }, status: [403] }]
  wanted: [{ token: { scope: write list read } }]
