//! Console sessions, local to this node. An operator gets a code over the admin API, using a certificate that the
//! cluster port has verified. A browser exchanges the code for a session, once. The session stores the verified
//! credentials, and every request checks them again, so revoking the operator on any node ends the session. Sessions
//! are not replicated, so signing out on this node is enough.
//!
//! Codes and session tokens are stored as SHA-256 hashes: the values in memory grant no access, and lookup timing leaks
//! nothing.

use crate::OperatorProof;
use aws_lc_rs::{
    digest::{SHA256, digest},
    rand,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

/// Long enough to get a code from the terminal to the browser.
pub(crate) const CODE_LIFE: Duration = Duration::from_secs(60);
/// A working day.
pub(crate) const SESSION_LIFE: Duration = Duration::from_secs(8 * 60 * 60);
/// Maximum pending codes per operator: more than a person can use at once.
const CODES_PER_OPERATOR_MAX: usize = 4;
/// Maximum sessions per operator: a few browsers, plus abandoned sessions.
const SESSIONS_PER_OPERATOR_MAX: usize = 16;

/// SHA-256 of a code or a session's token.
type TokenHash = [u8; 32];

/// The pending codes and the active sessions.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<SessionTable>);

#[derive(Default)]
struct SessionTable {
    codes: HashMap<TokenHash, SessionEntry>,
    sessions: HashMap<TokenHash, SessionEntry>,
}

#[derive(Clone)]
struct SessionEntry {
    operator: String,
    proof: OperatorProof,
    end: Instant,
}

impl Sessions {
    /// Creates a short-lived, single-use code that signs a browser in as this operator. `None` if no random bytes are
    /// available.
    pub(crate) fn code(&self, operator: &str, proof: OperatorProof, now: Instant) -> Option<String> {
        let (text, hash) = token()?;
        let entry = SessionEntry { operator: operator.to_owned(), proof, end: now + CODE_LIFE };
        keep(&mut self.0.lock().codes, hash, entry, CODES_PER_OPERATOR_MAX, now);
        Some(text)
    }

    /// Exchanges a code for a session token. The code is consumed.
    pub(crate) fn sign_in(&self, code: &str, now: Instant) -> Option<String> {
        let mut kept = self.0.lock();
        let entry = kept.codes.remove(&hash(code)).filter(|entry| entry.end > now)?;
        let (text, hash) = token()?;
        let entry = SessionEntry { end: now + SESSION_LIFE, ..entry };
        keep(&mut kept.sessions, hash, entry, SESSIONS_PER_OPERATOR_MAX, now);
        Some(text)
    }

    /// The credentials of a session's operator, or `None` if the session is unknown or expired.
    pub(crate) fn proof(&self, token: &str, now: Instant) -> Option<OperatorProof> {
        let kept = self.0.lock();
        kept.sessions.get(&hash(token)).filter(|entry| entry.end > now).map(|entry| entry.proof.clone())
    }

    /// Ends a session.
    pub(crate) fn sign_out(&self, token: &str) {
        self.0.lock().sessions.remove(&hash(token));
    }
}

/// Inserts an entry, evicting the operator's oldest one if the operator already has `most`. The total is therefore
/// bounded by the number of operators, and no operator can evict another's entries.
fn keep(
    entries: &mut HashMap<TokenHash, SessionEntry>,
    hash: TokenHash,
    entry: SessionEntry,
    most: usize,
    now: Instant,
) {
    entries.retain(|_, entry| entry.end > now);
    let own = |(_, other): &(&TokenHash, &SessionEntry)| other.operator == entry.operator;
    if entries.iter().filter(own).count() >= most {
        let oldest = entries.iter().filter(own).min_by_key(|(_, other)| other.end).map(|(hash, _)| *hash);
        oldest.and_then(|oldest| entries.remove(&oldest));
    }
    entries.insert(hash, entry);
}

/// 256 random bits, and their hash.
fn token() -> Option<(String, TokenHash)> {
    let mut bytes = [0; 32];
    rand::fill(&mut bytes).ok()?;
    let text = URL_SAFE_NO_PAD.encode(bytes);
    let hash = hash(&text);
    Some((text, hash))
}

fn hash(text: &str) -> TokenHash {
    let mut hash = TokenHash::default();
    hash.iter_mut().zip(digest(&SHA256, text.as_bytes()).as_ref()).for_each(|(to, from)| *to = *from);
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proof(number: u64) -> OperatorProof {
        let mut extensions = http::Extensions::new();
        extensions.insert(number);
        OperatorProof(extensions)
    }

    fn number(proof: Option<OperatorProof>) -> Option<u64> {
        proof.and_then(|proof| proof.0.get().copied())
    }

    #[test]
    fn a_sign_in_code_is_single_use_and_expires() {
        let (sessions, now) = (Sessions::default(), Instant::now());
        let code = sessions.code("ada", proof(1), now).unwrap();
        let session = sessions.sign_in(&code, now).unwrap();
        assert_eq!(number(sessions.proof(&session, now)), Some(1));
        assert_eq!(sessions.sign_in(&code, now), None, "used");
        assert_eq!(number(sessions.proof(&code, now)), None, "a code is no session");
        let late = sessions.code("ada", proof(1), now).unwrap();
        assert_eq!(sessions.sign_in(&late, now + CODE_LIFE), None);
    }

    #[test]
    fn a_session_ends_on_expiry_or_sign_out() {
        let (sessions, now) = (Sessions::default(), Instant::now());
        let sign_in = || sessions.sign_in(&sessions.code("ada", proof(1), now).unwrap(), now).unwrap();
        let (one, two) = (sign_in(), sign_in());
        sessions.sign_out(&one);
        assert!(sessions.proof(&one, now).is_none());
        assert!(sessions.proof(&two, now).is_some());
        assert!(sessions.proof(&two, now + SESSION_LIFE).is_none());
    }

    #[test]
    fn an_operator_evicts_only_its_own_sessions() {
        let (sessions, now) = (Sessions::default(), Instant::now());
        let sign_in =
            |who: &str, at: Instant| sessions.sign_in(&sessions.code(who, proof(1), at).unwrap(), at).unwrap();
        let others = sign_in("bob", now);
        let first = sign_in("ada", now);
        for second in 1..=u64::try_from(SESSIONS_PER_OPERATOR_MAX).unwrap() {
            sign_in("ada", now + Duration::from_secs(second));
        }
        assert!(sessions.proof(&first, now).is_none());
        assert!(sessions.proof(&others, now).is_some());
    }
}
