defaults:
  errors:
    404: { content_type: text/html, body: "<h1>{title}</h1>\n<p>{request_id}</p>\n" }
routes:
  plain: { paths: [/plain], respond: {}, authenticate: [none], compress: false, errors: {} }
  short: { paths: [/short], respond: {}, authenticate: [none], compress: true }
  long:
    paths: [/long]
    respond: {}
    authenticate: [none]
    compress: { types: [Text/HTML, "*+json"], bytes_min: 2KiB, encodings: [gzip, br] }
    errors:
      rate-limited: { status: 503, content_type: application/json, body: '{"wait":{retry_after}}' }
      default: { body: "" }
# --- step
defaults:
  errors:
    "404": { status: 410 }
routes:
  plain: { paths: [/plain], respond: {}, authenticate: [none] }
  short: { paths: [/short], respond: {}, authenticate: [none], compress: {} }
  long: { paths: [/long], respond: {}, authenticate: [none], compress: { encodings: [gzip] } }
# --- step
routes:
  a: { paths: [/a], respond: {}, compress: gzip }
  b: { paths: [/b], respond: {}, compress: { types: [], encodings: [deflate] } }
  c: { paths: [/c], respond: {}, compress: { types: [json, "text/html; charset=utf-8", "*/html"], encodings: [br, br] } }
  d:
    paths: [/d]
    respond: {}
    errors:
      rate_limited: { body: a }
      wrong-secret: { body: a }
      500: { body: a }
      400: {}
      401: { status: 200 }
      403: { content_type: text/html }
      404: { content_type: "text/plain; a=b, text/html", body: a }
      405: { content_type: "text/html; charset=latin1", body: a }
      413: { body: "{request-id}" }
      414: { body: "{reason}" }
      415: { content_type: application/json, body: '{"id":{request_id}}' }
      417: { content_type: text/javascript, body: 'alert("{detail}")' }
