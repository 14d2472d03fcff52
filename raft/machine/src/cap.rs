//! Every cap on a collection in the replicated state, with its reason. Anything over a cap is rejected; nothing is
//! evicted unless the cap says so. A cap never shrinks, or an older state could not be read. It grows only with a
//! feature level, or nodes of two releases would disagree.

/// API keys. A million easily fit in a node's memory; beyond that, tokens are the better credential.
pub const KEYS_MAX: usize = 2_000_000;
/// Consumers. There is no use for more consumers than keys.
pub const CONSUMERS_MAX: usize = 1_000_000;
/// Marks of deleted consumers without a team: enough to delete all consumers at once. A deletion withdraws access and
/// must succeed, so at the cap it evicts the oldest mark.
pub const BARRED_NAMES_MAX: usize = CONSUMERS_MAX;
/// The same for each team. It is smaller, because it multiplies by the number of teams.
pub const BARRED_NAMES_PER_TEAM_MAX: usize = 100_000;
/// Documents of one kind. Routing cost is flat up to here, and a larger file would be unreadable for people.
pub const DOCUMENTS_PER_KIND_MAX: usize = 50_000;
/// Bytes of one document. Policies and routes are written by hand; this bounds a log entry.
pub const DOCUMENT_BYTES_MAX: usize = 256 * 1024;
/// Bytes of an API description. These are generated: one with a few hundred operations has a few hundred KiB.
pub const API_BYTES_MAX: usize = 1024 * 1024;
/// Changes in one apply; bounds a log entry. Larger sets are staged: see [`crate::stage`].
pub const CHANGES_PER_APPLY_MAX: usize = 20_000;
/// Bytes in one apply. With the document caps it bounds a log entry, which must reach a follower before the follower's
/// election timeout, even over a slow link.
pub const APPLY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Parts of a stage. Bounds the memory and snapshot space taken by a stage that is never applied.
pub const STAGED_PARTS_MAX: usize = 128;
/// How long a stage waits for its next part or to be applied.
pub const STAGED_KEPT_MS: u64 = 10 * 60 * 1000;
/// Keys in one import; bounds a log entry.
pub const KEYS_PER_IMPORT_MAX: usize = 10_000;
/// Operators. Enough for people and programs; this is not a directory service.
pub const OPERATORS_MAX: usize = 10_000;
/// Users that have an operator, or stay revoked after the release of its name. A login scans them.
pub const OPERATOR_SUBJECTS_MAX: usize = 10 * OPERATORS_MAX;
/// Certificates of one operator: one for each copy of a CLI context that renews independently.
pub const CERTIFICATES_PER_OPERATOR_MAX: usize = 8;
/// Zones in which the leader should be. A cluster has at most this many voters.
pub const LEADER_ZONES_MAX: usize = 7;
/// Members. With more, the leader's sessions would crowd out its other work.
pub const MEMBERS_MAX: usize = 100;
/// Join tokens. They are created one at a time, by hand.
pub const JOIN_TOKENS_MAX: usize = 1_000;
/// CAs. A rotation needs two at a time; the rest is headroom for a rotation that went wrong.
pub const AUTHORITIES_MAX: usize = 4;
/// Bytes of an issuer's filtered keys: on the order of a hundred RSA keys. Real sets have two to ten.
pub const KEY_SET_BYTES_MAX: usize = 64 * 1024;
/// Bytes of the text that records where an issuer's keys were fetched.
pub const KEY_SET_SOURCE_BYTES_MAX: usize = 8 * 1024;
/// Revocations of third-party tokens and certificates: about 100 MB. If there are too many single tokens, revoke by
/// subject or issuer.
pub const REVOCATIONS_MAX: usize = 250_000;
/// The part of that cap reserved for revoking all tokens of an issuer, which must always succeed.
pub const REVOCATIONS_RESERVED: usize = 1_000;
/// With this many revocations, one that reaches [`TOKEN_LIFE_MAX_MS`] is merged into a revocation of its issuer, so that
/// old revocations leave room for new ones.
pub const REVOCATIONS_LASTING_MAX: usize = 10_000;
/// Bytes of an issuer, subject or token id. A token with a longer one is rejected.
pub const REVOKED_TEXT_BYTES_MAX: usize = 1024;
/// A signed token's maximum lifetime from issue. Only tokens that are introspected may live longer.
pub const TOKEN_LIFE_MAX_MS: u64 = 400 * 24 * 60 * 60 * 1000;
/// The largest clock skew that may be configured between an issuer and the cluster.
pub const CLOCK_SKEW_MAX_MS: u64 = 10 * 60 * 1000;
/// Secrets that resources refer to: one per upstream, plus a few more.
pub const SECRETS_MAX: usize = 10_000;
/// Bytes of a secret's plain text. Credentials are sent in a header.
pub const SECRET_BYTES_MAX: usize = 8 * 1024;
/// Bytes of a secret's cipher text, including nonce and tag.
pub const SEALED_BYTES_MAX: usize = SECRET_BYTES_MAX + 64;
/// Individually purged paths per route. Beyond this, the whole route is purged.
pub const PURGED_PATHS_MAX: usize = 32;
/// Callers suspended at a time: a few MB. At the cap, a new suspension evicts the one that expires first.
pub const SUSPENSIONS_MAX: usize = 10_000;
/// Callers that shadow rules list at a time: a sample that is large enough to judge a rule.
pub const SHADOW_SUSPENSIONS_MAX: usize = 1_000;
/// Notices of suspensions in one minute. An attacker with many addresses must not flood the webhook.
pub const SUSPENSION_NOTICES_PER_MINUTE_MAX: u32 = 20;
/// Undelivered notices of suspensions: eight hours of the maximum rate. At the cap, a new one evicts the oldest.
pub const SUSPENSION_NOTICES_MAX: usize = 10_000;
/// A suspension's maximum length in milliseconds: 31 days. Use a policy to block a caller for longer.
pub const SUSPENSION_MS_MAX: u64 = 31 * 24 * 60 * 60 * 1000;
/// Manual suspensions at a time, for each team and for the rest of the cluster. Use a policy for longer lists.
pub const MANUAL_SUSPENSIONS_MAX: usize = 1_000;
/// Keys in one report of their last use: about 50 KB.
pub const KEYS_PER_USE_REPORT_MAX: usize = 4_096;
/// Consecutive suspensions written to the audit log per minute. An attacker with many addresses must not fill the log.
pub const SUSPENSIONS_AUDITED_MAX: usize = 20;
/// Notes of the cluster's internal tasks: one per task.
pub const NOTES_MAX: usize = 64;
/// Bytes of one note. About ten signing keys take 5 kB.
pub const NOTE_BYTES_MAX: usize = 64 * 1024;
/// Roles, scopes or attributes of one object.
pub const LABELS_MAX: usize = 64;
/// Bytes of one attribute or label.
pub const LABEL_BYTES_MAX: usize = 1024;
/// Bytes of an address, zone or version of a member.
pub const MEMBER_TEXT_BYTES_MAX: usize = 256;
/// Bytes of a member's public key: an RSA key of 8,192 bits has 1,062.
pub const PUBLIC_KEY_BYTES_MAX: usize = 2 * 1024;
/// Bytes of a certificate in PEM.
pub const CERTIFICATE_BYTES_MAX: usize = 16 * 1024;
/// The largest allowed value of `audit_entries_max`.
pub const AUDIT_ENTRIES_MAX: u64 = 1_000_000;
/// Bytes of an audit entry's subject. A longer one is truncated.
pub const AUDIT_SUBJECT_BYTES_MAX: usize = 512;
/// Audit entries chained at once when the feature level is raised: as many as the default settings keep. That took 0.26
/// s in an unoptimised build, and nothing else is applied meanwhile.
pub const AUDIT_CHAINED_AT_ONCE_MAX: u64 = 100_000;
/// Resource changes kept in the history: several a day for many years.
pub const HISTORY_MAX: usize = 50_000;
/// Bytes of the history: small next to a cluster's keys, yet enough for thousands of route and policy changes.
pub const HISTORY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes of history for one change; bounds a record. A change that replaces more restarts the history.
pub const HISTORY_CHANGE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// How long an operator's addresses are used after its last report. Another server may get one of them meanwhile.
pub const ADDRESS_TERM_MS: u64 = 15_000;
/// Reported addresses of one upstream. Each node uses at most 256 of them.
pub const ADDRESSES_PER_SET_MAX: usize = 1_024;
/// Addresses in one report, where an empty set counts as one; bounds an entry.
pub const ADDRESSES_PER_REPORT_MAX: usize = 8_192;
/// Reported addresses of all upstreams: more than Kubernetes has pods.
pub const ADDRESSES_MAX: usize = 262_144;
/// How long a request id is remembered. An older one is rejected.
pub const REQUEST_AGE_MAX_MS: u64 = 24 * 60 * 60 * 1000;
/// How far ahead of the cluster's clock a request id may be. Node clocks agree more closely than this.
pub const REQUEST_AHEAD_MAX_MS: u64 = 60 * 60 * 1000;
/// Remembered requests. At the cap, new admin writes are rejected until some requests are a day old.
pub const REQUESTS_MAX: usize = 4_000_000;
/// The part of that cap reserved for nodes' proposals on behalf of the cluster. A flood of admin writes must not stop a
/// member from leaving.
pub const REQUESTS_RESERVED: usize = 10_000;
/// How long an expired join token is kept, so that a node presenting it is told that it expired.
pub const JOIN_TOKEN_KEPT_MS: u64 = 24 * 60 * 60 * 1000;
/// The maximum for a limit's tokens per period, burst or quota. With the cap on the period, it keeps every product
/// within 128 bits: a full bucket has `burst·period` units, 2.7·10^24, and converting it to another period multiplies
/// by a period again.
pub const LIMIT_TOKENS_MAX: u64 = 1_000_000_000_000;
/// A rate's longest period: 31 days. See [`LIMIT_TOKENS_MAX`].
pub const LIMIT_PERIOD_MAX_US: u64 = 31 * 24 * 60 * 60 * 1_000_000;
/// Stored (not full) buckets of all limits: about what fits in a node's memory beside its keys. At the cap, a want for
/// a new bucket is denied for [`NO_ROOM_DUE_US`].
pub const BUCKETS_MAX: usize = 4_000_000;
/// The retry delay for a bucket that is over the cap, or whose limit does not exist.
pub const NO_ROOM_DUE_US: u64 = 1_000_000;
/// Node requests in one entry: more than there are members. Any excess gets an empty reply.
pub const ACQUIRES_PER_ENTRY_MAX: usize = 1_024;
/// Wants in one node request. With the next three caps, it bounds the time to serve a request. Any excess is ignored,
/// and the node asks again.
pub const WANTS_PER_ACQUIRE_MAX: usize = 16_384;
/// Limits on one client request. A want with more is ignored.
pub const PARTS_PER_WANT_MAX: usize = 8;
/// Reports in one node request. Any excess is ignored; reports are cumulative and are sent again.
pub const REPORTS_PER_ACQUIRE_MAX: usize = 32_768;
/// Bytes of a bucket's subject. A want with a longer one is ignored.
pub const SUBJECT_BYTES_MAX: usize = 256;
/// Waiting requests that one want may claim. No node has capacity for more.
pub const WAITING_MAX: u64 = 1_000_000;
/// Allowances of one bucket: several per member. At the cap, nothing is granted until some end.
pub const ALLOWANCES_PER_BUCKET_MAX: usize = 1_024;
/// Expired allowances of a quota that are remembered until the window ends. Their holders have crashed or will close
/// them soon. Beyond the cap the oldest are dropped, and their remaining tokens stay spent.
pub const EXPIRED_ALLOWANCES_MAX: usize = 64;
/// The maximum for an allowance's lifetime, and for the margin after it. With more, a dead node would tie up its tokens
/// for too long.
pub const TERMS_MAX_US: u64 = 60_000_000;
/// Granted shares in all buckets. Each share keeps its bucket stored, so this leaves capacity for other buckets. At
/// the cap, nodes get allowances instead, which expire on their own.
pub const SHARES_MAX: usize = BUCKETS_MAX / 2;
/// Buckets of limits on requests in flight in which nodes hold places: five times what one node can have in use. At
/// the cap, a new bucket gets none.
pub const PLACE_BUCKETS_MAX: usize = 1_000_000;
/// Processes that hold places of one bucket: one for each member, and those whose tenancy has just ended.
pub const PLACE_HOLDERS_MAX: usize = 2 * MEMBERS_MAX;
/// Rates that are divided for a crowd at a time. At the cap, the callers of a further rate get buckets.
pub const DIVISIONS_MAX: usize = 32;
/// The longest time in which the shares of a divided rate fill. A crash costs every subject one share for that long.
pub const DIVISION_FILL_MAX_US: u64 = 60_000_000;
/// How long a rate can stay divided after the last report of a crowd.
pub const DIVISION_LASTS_MAX_US: u64 = 600_000_000;
/// Shares that one entry recalls. Recalls are repeated while requests find too few tokens.
pub const RECALLS_PER_ENTRY_MAX: usize = 65_536;
/// How long no share of a bucket is granted after it could not serve all waiting requests, in microseconds. A contended
/// bucket is better served from one place.
pub const SHARES_PAUSE_US: u64 = 10_000_000;
/// A node's share of a quota is `amount / members` divided by this. It is small because, when a tenancy ends, the share
/// counts as spent for the rest of the window.
pub const QUOTA_SHARE_PART: u64 = 10;
/// Buckets that one entry sweeps when more than half of [`BUCKETS_MAX`] are stored.
pub const CROWDED_SWEEP_PER_ENTRY_MAX: usize = 1_024;
/// Old audit entries or requests that each new one may evict: two, so that a backlog shrinks.
pub const EVICTED_PER_INSERT_MAX: usize = 2;
/// Expired items of each kind (request ids, join tokens) that one entry sweeps, so that no entry is slow.
pub const SWEEP_PER_ENTRY_MAX: usize = 64;

/// Subjects whose unconfirmed tokens one command returns. Other entries wait a few milliseconds for these.
pub const FORGIVEN_SUBJECTS_MAX: usize = 256;
