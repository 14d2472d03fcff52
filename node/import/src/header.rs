//! Headers that other gateways set on requests and responses.

/// Substrings of header names whose values are almost always secrets.
const SECRET: [&str; 9] =
    ["authorization", "apikey", "api-key", "api_key", "token", "secret", "password", "cookie", "credential"];

/// Checks that a resource file can set a header to this value. `is_variable` means that the value is computed per
/// request.
///
/// # Errors
/// The reason why it cannot. The message never contains the value.
pub fn to_set(name: &str, value: &str, is_variable: bool) -> Result<(), &'static str> {
    let lower = name.to_ascii_lowercase();
    if is_variable {
        return Err("values that differ from request to request have no counterpart");
    }
    if SECRET.iter().any(|part| lower.contains(part)) && !value.is_empty() {
        return Err(
            "secrets do not stand in resource files: `quoratectl secrets set`, then credentials of the upstream",
        );
    }
    Ok(())
}
