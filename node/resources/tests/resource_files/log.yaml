routes:
  unknown: { paths: [/a], respond: {}, policies: off, log: true }
# --- step
routes:
  usual: { paths: [/a], respond: {}, policies: off, log: best-effort }
  records: { paths: [/b], respond: {}, policies: off, log: required }
# --- step
routes:
  usual: { paths: [/a], respond: {}, policies: off }
  records: { paths: [/b], respond: {}, policies: off }
