//! Imports nginx and Apache password files. Each user becomes a consumer and gets a new password when the user list is
//! imported.
//!
//! The hashes are not imported. The common formats (`$apr1$`, `{SHA}`, DES) are cheap to crack, and they would end up
//! on every node and in every backup, which otherwise hold only argon2id hashes.

use crate::{
    draft::{Draft, Section},
    mistake,
    remark::RemarkKind,
};
use resources::Diagnostic;
use serde_json::json;
use std::collections::BTreeSet;

/// Maximum length of a user name for password authentication.
const USER_BYTES_MAX: usize = 256;
/// The role given to all users of the file.
const GROUP: &str = "users";

/// Reads a file with a user name, a colon and a hash on each line.
///
/// # Errors
/// If a line has a different format.
pub fn read(draft: &mut Draft, text: &str) -> Result<(), Vec<Diagnostic>> {
    let lines = (1u32..).zip(text.lines().map(|line| line.trim_end_matches('\r')));
    let mut users = Vec::new();
    let mut mistakes = Vec::new();
    for (number, line) in lines.filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#')) {
        match line.split_once(':') {
            Some((user, _)) if !user.is_empty() => users.push((number, user)),
            // Do not quote the line: it may be a password.
            _ => mistakes.push(mistake(&draft.file, number, "is no user name, colon and hash of a password")),
        }
    }
    if !mistakes.is_empty() {
        return Err(mistakes);
    }
    let role = draft.role(GROUP);
    let message = format!(
        "passwords: each user gets a new one. Write authenticate: [basic] on the routes that they may use, and permit them to the role {role}"
    );
    draft.remarks.push(draft.remark(RemarkKind::Changed, 0, message));
    let mut seen = BTreeSet::new();
    for (number, user) in users {
        let remark = |draft: &Draft, message: String| vec![draft.remark(RemarkKind::Missing, number, message)];
        if user.len() > USER_BYTES_MAX || user.chars().any(char::is_control) {
            let remarks =
                remark(draft, format!("the user {user:?}: a name has at most 256 bytes and no control characters"));
            draft.leave_out(Section::Consumers, "user", remarks);
            continue;
        }
        if user.trim_start().starts_with(['=', '+', '-', '@']) && user.contains(['(', '|', '!']) {
            let message =
                format!("the user {user:?}: a spreadsheet would run this name in the list of users as a formula");
            draft.leave_out(Section::Consumers, "user", remark(draft, message));
            continue;
        }
        if !seen.insert(user) {
            let remarks = remark(draft, format!("the user {user:?} is there before: the first line counted"));
            draft.leave_out(Section::Consumers, user, remarks);
            continue;
        }
        let consumer = draft.new_consumer(user);
        let message = format!("the user {user:?} is the consumer {consumer} here, and goes on with the same user name");
        let is_renamed = consumer != user;
        let remarks = is_renamed.then(|| draft.remark(RemarkKind::Changed, number, message)).into_iter().collect();
        draft.put(Section::Consumers, consumer.clone(), json!({ "roles": [role] }), remarks);
        draft.users.push((user.to_owned(), consumer));
    }
    Ok(())
}
