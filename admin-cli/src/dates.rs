//! `quoratectl cluster accept-date`: confirms a forward step of the voters' clocks.

use crate::exit::Failure;
use crate::moment;
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use crate::written::Written;
use proto::admin::dates_client::DatesClient;
use proto::admin::{AcceptDateRequest, GetDateRequest};
use serde::Serialize;

#[derive(Serialize)]
struct AcceptedDateData {
    date: String,
    step_ms: u64,
    #[serde(flatten)]
    written: Written,
}

/// Accepts the step that the user has seen, or any step if there is no prompt.
pub async fn accept(session: &Session) -> Result<CommandOutput, Failure> {
    let step_ms = if session.asks() { Some(confirm(session).await?) } else { None };
    let call = async |channel, write| {
        DatesClient::new(channel).accept_date(AcceptDateRequest { write: Some(write), step_ms }).await
    };
    let reply = session.client.write("quoratectl cluster clock", call).await?;
    let (date, written) = (moment::text_or(reply.wall_ms, "unknown"), Written::from_answer(reply.result)?);
    let text = match reply.step_ms {
        0 => format!("No step of the date is pending. The cluster's date is {date}."),
        _ => format!("The cluster's date is now {date}.\n{}", written.sentence()),
    };
    let notices = written.notices();
    let data = AcceptedDateData { date, step_ms: reply.step_ms, written };
    Ok(CommandOutput::new(data, vec![Block::Text(text)]).with_notices(notices))
}

/// Asks the user, and returns the size of the step that the question named.
async fn confirm(session: &Session) -> Result<u64, Failure> {
    let date = session.client.read(async |channel| DatesClient::new(channel).get_date(GetDateRequest {}).await).await?;
    let [from, to] = [0, date.step_ms].map(|ms| moment::text_or(date.wall_ms.saturating_add(ms), "unknown"));
    session.confirm(&match date.step_ms {
        0 => format!("No step of the date is pending. Confirm the cluster's date, {from}?"),
        _ => format!(
            "Move the cluster's date from {from} to {to}? Quota windows close and keys expire. This cannot be undone."
        ),
    })?;
    Ok(date.step_ms)
}
