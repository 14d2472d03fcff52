//! PEM text from an environment variable. It is filled in as one line, which fits wherever YAML or JSON takes a text, and
//! keeps the line numbers of remarks. Its line breaks return when the value is read.

/// Encloses the labels, as in `-----BEGIN PUBLIC KEY-----`.
const DASHES: &str = "-----";

/// Whether a text is PEM blocks and nothing else.
pub fn is_pem(text: &str) -> bool {
    let text = text.trim();
    text.starts_with("-----BEGIN ")
        && text.ends_with(DASHES)
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte.is_ascii_whitespace() || b"+/=-".contains(&byte))
}

/// A value as one line. `None` if it has several and is not PEM text.
pub fn folded(value: String) -> Option<String> {
    if !value.contains(['\n', '\r']) {
        return Some(value);
    }
    let value = value.replace('\u{feff}', "");
    is_pem(&value).then(|| value.split_ascii_whitespace().collect::<Vec<_>>().join(" "))
}

/// Restores the line breaks of PEM text that is one line. Returns any other text unchanged.
pub fn unfolded(text: &str) -> String {
    if !is_pem(text) || text.trim().contains('\n') {
        return text.to_owned();
    }
    let parts = text.trim().split(DASHES).enumerate();
    let parts = parts.map(|(at, part)| if at % 2 == 0 { part.replace(' ', "\n") } else { part.to_owned() });
    parts.collect::<Vec<_>>().join(DASHES) + "\n"
}
