//! Headers that other gateways set on requests and responses.

use crate::secret;

/// Checks that a resource file can set a header to this value. `is_variable` means that the value is computed per
/// request.
///
/// # Errors
/// The reason why it cannot. The message never contains the value.
pub fn to_set(name: &str, value: &str, is_variable: bool) -> Result<(), &'static str> {
    if is_variable {
        return Err("values that differ from request to request have no counterpart");
    }
    if secret::is_in_header(name, value) {
        return Err(
            "secrets do not stand in resource files: `quoratectl secrets set`, then credentials of the upstream",
        );
    }
    Ok(())
}
