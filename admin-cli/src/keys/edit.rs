//! The calls that pause, resume and update a key. `quoratectl` and the Terraform provider share them.

use super::keys;
use crate::exit::Failure;
use crate::session::Session;
use proto::admin::{PauseKeyRequest, ResumeKeyRequest, ScopeList, UpdateKeyRequest, WriteResult};

/// Pauses or resumes a key.
pub async fn set_paused(session: &Session, id: &str, paused: bool) -> Result<WriteResult, Failure> {
    let call = async |channel, write| match paused {
        true => keys(channel).pause(PauseKeyRequest { write: Some(write), id: id.to_owned() }).await,
        false => keys(channel).resume(ResumeKeyRequest { write: Some(write), id: id.to_owned() }).await,
    };
    session.client.write(&format!("quoratectl keys show {id}"), call).await
}

/// Replaces a key's name and scopes. `None` keeps either.
pub async fn update(
    session: &Session,
    id: &str,
    name: Option<String>,
    scopes: Option<Vec<String>>,
) -> Result<WriteResult, Failure> {
    let scopes = scopes.map(|names| ScopeList { names });
    let request = UpdateKeyRequest { write: None, id: id.to_owned(), name, scopes };
    let call =
        async |channel, write| keys(channel).update(UpdateKeyRequest { write: Some(write), ..request.clone() }).await;
    session.client.write(&format!("quoratectl keys show {id}"), call).await
}
