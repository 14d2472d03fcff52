//! The names of generated resources, and host names.
//!
//! A namespace has no dot, and no Kubernetes name has `_`, `+` or `@`. With these as separators, two objects never get
//! the same name. A name depends only on its own object, so edits of others do not change it.

use crate::{ObjectKey, SECRET_PREFIX};
use sha2::{Digest, Sha256};

/// Maximum bytes of `NAMESPACE.NAME` in a resource's name. It leaves 44 of 128 bytes for the rest, and is longer than
/// any namespace with a digest.
const OBJECT_BYTES_MAX: usize = 84;
/// Hexadecimal digits of a digest.
const DIGEST_DIGITS: usize = 16;
/// Maximum bytes of a DNS label, and of the value of a Kubernetes label.
pub(crate) const LABEL_BYTES_MAX: usize = 63;

/// `k8s_shop.orders`
pub(crate) fn resource(key: &ObjectKey) -> String {
    format!("{SECRET_PREFIX}{}", object(key))
}

/// `shop.orders`. Followed by `+`, such names sort as `shop/orders` does.
pub(crate) fn object(key: &ObjectKey) -> String {
    let whole = format!("{}.{}", key.namespace, key.name);
    if whole.len() <= OBJECT_BYTES_MAX {
        return whole;
    }
    format!("{}@{}", start(&whole, OBJECT_BYTES_MAX - DIGEST_DIGITS - 1), digest(&whole))
}

/// The name of a Gateway's Service. It always has a digest, because a DNS label has no separator to spare.
pub(crate) fn service(gateway: &ObjectKey) -> String {
    let readable = format!("gateway-{}-{}", gateway.namespace, gateway.name).replace('.', "-");
    format!("{}-{}", start(&readable, LABEL_BYTES_MAX - DIGEST_DIGITS - 1), digest(&gateway.to_string()))
}

pub(crate) fn digest(text: &str) -> String {
    start(&hex::encode(Sha256::digest(text)), DIGEST_DIGITS).to_owned()
}

/// The first bytes of an ASCII text.
pub(crate) fn start(text: &str, bytes: usize) -> &str {
    text.get(..bytes).unwrap_or(text)
}

/// Whether the text is a DNS label in lower case, as a namespace is.
pub(crate) fn is_label(text: &str) -> bool {
    text.len() <= LABEL_BYTES_MAX && !text.contains('.') && is_domain(text)
}

/// Whether the text is a DNS name in lower case, as the names of most objects are.
pub(crate) fn is_domain(text: &str) -> bool {
    let is_part = |part: &str| {
        let is_plain = part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        is_plain && !part.is_empty() && !part.starts_with('-') && !part.ends_with('-')
    };
    text.len() <= 253 && text.split('.').all(is_part)
}

/// Whether the text is a DNS name, or `*.` and one.
pub(crate) fn is_hostname(text: &str) -> bool {
    is_domain(text.strip_prefix("*.").unwrap_or(text))
}

/// Whether `wide` matches every host that `narrow` matches. The empty hostname matches all hosts.
pub(crate) fn covers(wide: &str, narrow: &str) -> bool {
    wide.is_empty() || wide == narrow || wide.strip_prefix('*').is_some_and(|domain| narrow.ends_with(domain))
}

/// The hostnames that cover one, the most specific first: `a.b.c`, `*.b.c`, `*.c` and the empty one.
pub(crate) fn covering(host: &str) -> Vec<String> {
    let name = host.strip_prefix("*.").unwrap_or(host);
    let wildcards = name.match_indices('.').filter_map(|(at, _)| Some(format!("*{}", name.get(at..)?)));
    let any = (!host.is_empty()).then(String::new);
    std::iter::once(host.to_owned()).chain(wildcards).chain(any).collect()
}
