# Which requests a route takes.

- name: hosts
  proves: [route.hosts]
  resources: { routes: { admin: { hosts: [$host, www2.shop.test] } } }
  except: { wider host: it serves the other host }
  passes: { key: $good }
  stopped: [{ host: www.shop.test, status: [404] }]
  wanted: [{ host: www2.shop.test }]

- name: listeners
  proves: [route.listeners]
  resources:
    listeners: { internal: { port: $extra_port } }
    teams: { shop: { uses: [secret/corp, secret/agency, listener/internal] } }
    routes: { admin: { listeners: [internal], authenticate: [none] }, news: { paths: [/news] } }
  alone: true
  except: { catch-all: it serves the path on its own listener }
  rejected: { decision: decide_only }
  passes: { port: extra, tls: false }
  stopped: [{ port: null, tls: null, status: [404] }]
  wanted: [{ port: null, tls: null, key: $good, path: /news }]

- name: a listener with TLS
  proves: [file.listeners, listener.tls]
  resources: { routes: { admin: {} } }
  only: [listener, no optional ports]
  passes: { key: $good, port: secure, tls: true }
  stopped: [{ tls: false, status: [0, 400] }]
  wanted: [{ certificate: good }]

- name: methods
  proves: [route.methods]
  resources: { routes: { admin: { methods: [GET, POST], authenticate: [none] } } }
  alone: true
  rejected: { catch-all: method }
  passes: { method: POST }
  stopped:
    - { method: DELETE, status: [405] }
    - { query: "?_method=DELETE", status: [403, 405] }
  wanted: [{ method: GET }, { query: "?payment_method=DELETE" }]

- name: a fixed response that blocks a path
  proves: [route.respond, respond.status]
  resources: { routes: { admin: { authenticate: [none], upstream: null, decide_only: null, respond: { status: 410 } }, news: { paths: [/news, /admin/users-guide] } } }
  passes: { key: $good, path: /news }
  stopped: [{ path: /admin/users, status: [404, 410] }]
  wanted: [{ path: /admin/users-guide }]

- name: a route for decisions is not served
  proves: [route.decide_only]
  resources: { routes: { admin: { upstream: null, decide_only: true }, news: { paths: [/news, /admin/users-guide] } } }
  except: { decision: it is served there }
  rejected: { listener: decide_only, no optional ports: decide_only }
  passes: { key: $good, path: /news }
  stopped: [{ path: /admin/users, status: [404] }]
  wanted: [{ path: /admin/users-guide }]

- name: ambiguous paths
  proves: [route.allow_in_path, upstream.exact_paths, route.exact_paths]
  resources: { routes: { admin: {}, files: { paths: ["/admin/{name}/{*rest}", "/{name}"], authenticate: [none], allow_in_path: [encoded-slash] } } }
  except: { match.path: a condition sees the decoded path }
  passes: { path: /files%2Fa }
  stopped:
    - { path: /admin%2Fusers, status: [400, 403] }
    - { path: "/admin;v=1/users", status: [400] }
    - { path: /admin/users/, status: [403] }
  wanted: [{ path: /admin%2Fgroups }, { path: /admin/users/7 }]

- name: conditions on the request
  proves: [route.match, match.headers, match.query, match.params, match.path, condition.regex, condition.present]
  resources:
    routes:
      admin:
        paths: ["/admin/{name}"]
        match:
          headers: { X-Stage: test, X-Debug: { present: false } }
          query: { v: "2" }
          params: { name: { regex: "[a-z]+" } }
          path: { regex: "/admin/u.*" }
  except: { match.path: it has that condition }
  alone: true
  rejected: { catch-all: match }
  passes: { key: $good, headers: { x-stage: test }, query: "?v=2" }
  stopped:
    - { key: null, headers: { x-stage: null }, status: [404] }
    - { headers: { x-stage: null }, status: [404] }
    - { headers: { x-debug: "1" }, status: [404] }
    - { query: "?v=1", status: [404] }
    - { path: /admin/u7, status: [404] }
    - { path: /admin/groups, status: [404] }
  wanted: [{ query: "?v=2&w=1" }, { headers: { x-debugger: "1" } }, { path: /admin/u }]

- name: a condition on the scheme
  proves: [match.scheme]
  resources: { routes: { admin: { match: { scheme: https } } } }
  alone: true
  except: { no optional ports: it has no plain port }
  rejected: { catch-all: match }
  passes: { key: $good, tls: true }
  stopped:
    - { key: null, tls: false, status: [404] }
    - { tls: false, headers: { x-forwarded-proto: https, forwarded: proto=https }, status: [404] }
  wanted: [{ headers: { x-forwarded-proto: http } }]

- name: conditions on the consumer
  proves: [match.role, match.plan, match.attributes]
  resources:
    consumers: { good: { roles: [admin], plan: pro, tier: gold } }
    routes:
      admin: { match: { role: admin } }
      plan: { paths: [/plan], match: { plan: pro } }
      tier: { paths: [/tier], match: { attributes: { tier: gold } } }
  alone: true
  rejected: { catch-all: match }
  passes: { key: $good }
  stopped:
    - { key: $bad, status: [403, 404] }
    - { key: $bad, path: /plan, status: [403, 404] }
    - { key: $bad, path: /tier, status: [403, 404] }
  wanted: [{ path: /plan }, { path: /tier }]

- name: a condition on a claim
  proves: [match.claims]
  resources:
    issuers: { corp: { issuer: corp, audiences: [api], shared_secret: "secret:corp" } }
    routes: { admin: { authenticate: ["token:corp"], match: { claims: { tenant: acme } } } }
  alone: true
  rejected: { catch-all: match }
  passes: { token: { tenant: acme } }
  stopped: [{ token: { tenant: globex }, status: [403, 404] }]
  wanted: [{ token: { tenant: [globex, acme] } }]

- name: a logged path beside a route that logs only failures
  proves: [route.log]
  resources:
    routes:
      admin: { authenticate: [none] }
      quiet: { paths: ["/admin/{*rest}"], authenticate: [none], log: failures }
  only: [plain, listener, team]
  except: { spellings: the catch-all logs them }
  passes: {}
  stopped: [{ path: /admin/Users, status: [403] }]
  wanted: [{ path: /admin/News }]
