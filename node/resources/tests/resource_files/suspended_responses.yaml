# --- step
suspensions:
  logins: { after: 20/min, statuses: [401], routes: [login], per: ip, for: 15min, mode: enforce, notify: false }
  scrapers:
    after: 300/min
    of: [rate-limited]
    statuses: [403, 404]
    per: key
    for: 1h
    suspended_max: 50
    mode: shadow
    notify: true
upstreams: { u: { targets: [http://a] } }
routes: { login: { paths: [/login], upstream: u, authenticate: [none] } }
# --- step
suspensions:
  ranges: { after: 5/min, statuses: [399, 500, 4xx], per: ip, for: 1h, suspended_max: 0 }
  twice: { after: 5/min, statuses: [401, 401], routes: [login, login], per: ip, for: 1h, suspended_max: 10001 }
  empty: { after: 5/min, statuses: [], routes: [], per: ip, for: 1h, mode: report, notify: ops }
  both: { after: 5/min, statuses: [401], routes: [login], per: ip, for: 1h, except: { routes: [login] } }
# --- step
suspensions: { lost: { after: 5/min, statuses: [401], routes: [login, gone], per: ip, for: 1h } }
# --- step, prune
suspensions: { logins: { after: 20/min, statuses: [401], routes: [login], per: ip, for: 15min } }
# --- step
suspensions: { scrapers: { after: 300/min, statuses: [403, 404], per: key, for: 1h } }
# --- step
routes: { login: { paths: [/login], decide_only: true, authenticate: [none] } }
# --- step
routes: { asked: { paths: [/asked], decide_only: true, authenticate: [none] } }
# --- step
suspensions: { blind: { after: 5/min, statuses: [401], routes: [asked], per: ip, for: 1h } }
