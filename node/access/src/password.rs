//! Passwords, for callers that support nothing better (RFC 7617). A password belongs to a key and is created, rotated
//! and revoked like one. The cluster stores its argon2id hash, salted with the key's id.
//!
//! By design a hash takes about 30 ms and 12 MiB, so it is never computed on a worker thread: see [`crate::pending`].

use crate::credential::NoRandomness;
use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::rand;
use machine::key::{KeyId, SecretHash};
use units::credentials::{PASSWORD_ALPHABET, PASSWORD_CHARS};
use zeroize::Zeroizing;

/// Minimum characters in a password that an operator chooses (NIST SP 800-63B).
pub const CHARS_MIN: usize = 8;
/// Maximum bytes in a password.
pub const BYTES_MAX: usize = 256;
/// Maximum bytes in a user name.
pub const USER_BYTES_MAX: usize = 256;

/// Argon2 memory in KiB, passes and lanes. Of the OWASP-recommended settings near 30 ms, this one uses the least
/// memory. Stored hashes do not record these parameters, so other values need a new key origin.
const COST: (u32, u32, u32) = (12 * 1024, 3, 1);
/// The salt's prefix, followed by the key's id.
const SALT: &[u8] = b"quorate password";

/// Generates a password that needs no escaping in any client, form or shell.
///
/// # Errors
/// [`NoRandomness`] if the system's random source fails.
pub fn generate() -> Result<Zeroizing<String>, NoRandomness> {
    let mut random = Zeroizing::new([0; PASSWORD_CHARS]);
    rand::fill(random.as_mut()).map_err(|_| NoRandomness)?;
    let letters =
        random.iter().map(|byte| PASSWORD_ALPHABET.get(usize::from(byte % 32)).copied().map_or('a', char::from));
    Ok(Zeroizing::new(letters.collect()))
}

/// Validates a user name.
///
/// # Errors
/// A message that states the violated rule.
pub fn check_user(user: &str) -> Result<(), &'static str> {
    if user.is_empty() || user.len() > USER_BYTES_MAX {
        return Err("a user name must have 1 to 256 bytes");
    }
    // RFC 7617, section 2: the first colon ends the name.
    if user.contains(':') || user.chars().any(char::is_control) {
        return Err("a user name must not contain colons or control characters");
    }
    Ok(())
}

/// Validates a password that an operator chose.
///
/// # Errors
/// A message that states the violated rule. It never contains the password.
pub fn check_chosen(password: &str) -> Result<(), &'static str> {
    if password.chars().count() < CHARS_MIN || password.len() > BYTES_MAX {
        return Err("a password must have at least 8 characters and at most 256 bytes");
    }
    if password.chars().any(char::is_control) {
        return Err("a password must be one line without control characters");
    }
    Ok(())
}

/// Computes the hash that the cluster stores. Uses a CPU for about 30 ms, so do not call it on threads that serve
/// requests.
#[must_use]
pub fn hash(key: KeyId, password: &[u8]) -> Option<SecretHash> {
    let (memory, passes, lanes) = COST;
    let params = Params::new(memory, passes, lanes, None).ok()?;
    let mut hash = [0; 32];
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    argon2.hash_password_into(password, &[SALT, &key.0].concat(), &mut hash).ok()?;
    Some(SecretHash(hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored hashes must still match in every later release.
    #[test]
    fn the_hash_is_frozen() {
        let hash = hash(KeyId([7; 10]), b"correct horse").unwrap();
        let expected = "36ebdbdf32316067e64c0186036779f12c99296e12dc6475c9ef4280a0afeb5c";
        assert_eq!(data_encoding::HEXLOWER.encode(&hash.0), expected, "as the reference implementation has it");
    }

    #[test]
    fn generated_passwords_are_valid_and_differ() {
        let (one, other) = (generate().unwrap(), generate().unwrap());
        assert_ne!(one, other);
        assert_eq!((one.len(), check_chosen(&one)), (PASSWORD_CHARS, Ok(())));
    }

    #[test]
    fn invalid_user_names_and_passwords_are_rejected() {
        for user in ["", "a:b", "a\n", &"x".repeat(USER_BYTES_MAX + 1)] {
            assert!(check_user(user).is_err(), "{user:?}");
        }
        assert!(check_user("till 7/Zürich").is_ok());
        for password in ["", "seven77", "two\nlines!", &"x".repeat(BYTES_MAX + 1)] {
            assert!(check_chosen(password).is_err(), "{password:?}");
        }
    }
}
