//! `quoratectl keys import` for a user list written by `quorate import htpasswd`. Each user gets a new password, which
//! is printed once. Password hashes from other gateways are not imported.

use super::{all, csv::CsvColumns, keys};
use crate::exit::{Exit, Failure};
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use proto::admin::{CreateKeyRequest, ListKeysRequest, Place};
use serde::Serialize;
use std::collections::HashSet;

const COLUMNS: CsvColumns = CsvColumns { known: &["basic_user", "consumer"], required: ["basic_user", "consumer"] };

#[derive(Serialize)]
struct UserData {
    id: String,
    consumer: String,
    basic_user: String,
    password: String,
}

/// Whether a file lists users rather than keys.
pub(super) fn is_list(text: &str) -> bool {
    COLUMNS.find_header(text).is_some()
}

/// Prints each new password immediately, so that none is lost if the command is interrupted. Safe to repeat.
pub(super) async fn run(session: &Session, text: &str, file: &str) -> Result<CommandOutput, Failure> {
    let users = parse(text, file)?;
    let there = all(session, ListKeysRequest::default(), usize::MAX).await?.keys;
    let there: HashSet<&str> =
        there.iter().filter(|key| key.basic && key.state != "revoked").map(|key| key.name.as_str()).collect();
    let (mut made, mut existing) = (0, 0);
    for (basic_user, consumer) in users {
        if there.contains(basic_user.as_str()) {
            existing += 1;
            continue;
        }
        session.client.restart();
        let check = "repeat the same import: users who have a password keep it; rotate any password that was not shown";
        let request = CreateKeyRequest { basic_user, consumer, ..CreateKeyRequest::default() };
        let made_key = session.client.write(check, async |channel, write| {
            keys(channel).create(CreateKeyRequest { write: Some(write), ..request.clone() }).await
        });
        let reply = made_key.await?;
        let line = format!("{}  {}  {}", reply.basic_user, reply.key, reply.consumer);
        let data =
            UserData { id: reply.id, consumer: reply.consumer, basic_user: reply.basic_user, password: reply.key };
        session.printer.item(&CommandOutput::new(data, vec![Block::Text(line)]))?;
        made += 1;
    }
    let there = if existing == 0 { String::new() } else { format!("; existing passwords kept: {existing}") };
    Ok(CommandOutput::printed(vec![format!("new passwords: {made}{there}")]))
}

/// Parses the list into pairs of user name and consumer.
fn parse(text: &str, file: &str) -> Result<Vec<(String, String)>, Failure> {
    let mut places = Vec::new();
    let mut users = Vec::new();
    COLUMNS.read(text, &mut places, |row, places| match (row.text("basic_user"), row.text("consumer").trim()) {
        ("", _) | (_, "") => {
            places.push(Place {
                line: row.line,
                message: "expected a user name and a consumer".into(),
                ..Place::default()
            });
        }
        (user, consumer) => users.push((user.to_owned(), consumer.to_owned())),
    });
    if places.is_empty() {
        return Ok(users);
    }
    let places: Vec<Place> = places.into_iter().map(|place| Place { file: file.to_owned(), ..place }).collect();
    let message = format!("{file} has lines that are not valid users");
    Err(Failure { places, ..Failure::new(Exit::Usage, "invalid", message, "no password was created") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_lists_are_parsed_from_quoted_csv() {
        let text = "basic_user,consumer\n\"till 7\",till-7\n\"a \"\"b\"\", c\",b\n";
        assert!(is_list(text) && !is_list("sha256,consumer\n"));
        let users = parse(text, "f").unwrap();
        assert_eq!(users, [("till 7".into(), "till-7".into()), ("a \"b\", c".into(), "b".into())]);
        let failure = parse("basic_user,consumer\nalice\n", "f").unwrap_err();
        assert_eq!((failure.places.len(), failure.places[0].line), (1, 2));
    }
}
