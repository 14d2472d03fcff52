//! The entries of a consumer's `certificates`: a fingerprint (`sha256:…`), a name (`dns:orders.example`), or a name under
//! the fingerprint of a CA (`ca:…/dns:orders.example`). They are stored and looked up as text.

use machine::cap;

/// Whether an entry is a name that any trusted CA could sign.
#[must_use]
pub fn lacks_authority(identity: &str) -> bool {
    !identity.starts_with("sha256:") && !identity.starts_with("ca:")
}

/// A name under a CA. The CA comes first, because a name can end with any text.
#[must_use]
pub fn under_authority(fingerprint: &str, name: &str) -> String {
    format!("ca:{fingerprint}/{name}")
}

/// Converts the domain of an `email:` name to lower case (RFC 5280, section 7.5). Returns other names unchanged.
#[must_use]
pub fn with_lowercase_domain(name: &str) -> String {
    match name.rsplit_once('@').filter(|_| name.starts_with("email:")) {
        Some((local, domain)) => format!("{local}@{}", domain.to_ascii_lowercase()),
        None => name.to_owned(),
    }
}

/// Normalizes an entry to the form used for lookups.
pub(crate) fn parse(text: &str) -> Result<String, String> {
    let Some(rest) = text.strip_prefix("ca:") else { return without_authority(text) };
    let wrong =
        || format!("{text:?}: write the CA's SHA-256 fingerprint and a name, as in ca:1f0c…/dns:orders.example");
    let (authority, name) = rest.split_once('/').filter(|(_, name)| lacks_authority(name)).ok_or_else(wrong)?;
    let identity = under_authority(&fingerprint(authority).ok_or_else(wrong)?, &without_authority(name)?);
    if identity.len() > cap::LABEL_BYTES_MAX {
        return Err(format!("must have at most {} bytes", cap::LABEL_BYTES_MAX));
    }
    Ok(identity)
}

fn without_authority(text: &str) -> Result<String, String> {
    let wrong = || format!("{text:?} is not a certificate identity: write uri:…, dns:…, email:…, cn:… or sha256:…");
    let (kind, name) = text.split_once(':').ok_or_else(wrong)?;
    if name.is_empty() || name.len() > cap::LABEL_BYTES_MAX - "sha256:".len() {
        return Err(wrong());
    }
    match kind {
        "dns" if name.contains('*') => Err(format!("{text:?}: wildcards are not supported; write the full name")),
        "dns" => Ok(text.to_ascii_lowercase()),
        "uri" | "email" | "cn" => Ok(with_lowercase_domain(text)),
        "sha256" => match fingerprint(name) {
            Some(digits) => Ok(format!("sha256:{digits}")),
            None => Err(format!("{text:?}: SHA-256 has 64 hexadecimal digits")),
        },
        _ => Err(wrong()),
    }
}

fn fingerprint(text: &str) -> Option<String> {
    // openssl writes it with colons and in capitals.
    let digits = text.replace(':', "").to_ascii_lowercase();
    (digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(digits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_under_a_ca_is_normalized() {
        let (written, digits) = (["AB"; 32].join(":"), "ab".repeat(32));
        for (name, stored) in [("email:Ann@ACME.test", "email:Ann@acme.test"), ("uri:a://B@C/d", "uri:a://B@C/d")] {
            assert_eq!(parse(&format!("ca:{written}/{name}")), Ok(format!("ca:{digits}/{stored}")));
        }
        let long = format!("/cn:{}", "a".repeat(1000));
        for rest in
            ["", "/", "0/dns:a", "/dns:*.a", &format!("/sha256:{digits}"), &format!("/ca:{digits}/dns:a"), &long]
        {
            assert!(parse(&format!("ca:{digits}{rest}")).is_err(), "{rest}");
        }
    }
}
