//! Pauses, resumes and updates keys. The core decides what an operator may do; this file adds the messages.

use super::{key_id, scopes};
use crate::{Admin, CallingOperator, write::Write};
use machine::{
    Command, Feature, View,
    key::{KeyId, KeyPause},
};
use pki::problem::Problem;
use proto::admin::{PauseKeyRequest, ResumeKeyRequest, UpdateKeyRequest, WriteResult};
use std::sync::Arc;
use tonic::Code;

impl Admin {
    pub(super) async fn pause_key(
        &self,
        caller: &CallingOperator,
        request: PauseKeyRequest,
    ) -> Result<WriteResult, Problem> {
        let write = Write::new(request.write)?;
        let id = key_id(&request.id)?;
        self.read_for_edit(caller, id).await?;
        let pause = if caller.is_provisioner() { KeyPause::Provisioner } else { KeyPause::Operator };
        let command = Command::SetKeyPause { id, pause: Some(pause), precondition: write.precondition() };
        Ok(self.write(caller, &write, command).await?.result())
    }

    pub(super) async fn resume_key(
        &self,
        caller: &CallingOperator,
        request: ResumeKeyRequest,
    ) -> Result<WriteResult, Problem> {
        let write = Write::new(request.write)?;
        let id = key_id(&request.id)?;
        let view = self.read_for_edit(caller, id).await?;
        let is_held = view.registry.keys.get(&id).is_some_and(|key| key.pause() == Some(KeyPause::Operator));
        if is_held && caller.is_provisioner() && !self.is_retry(&write) {
            let message = format!("an operator has paused the key {id}, so a provisioner cannot resume it");
            let hint = format!("ask an operator to run `quoratectl keys resume {id}`");
            return Err(Problem::new(Code::PermissionDenied, "not_permitted", message).hint(hint));
        }
        let command = Command::SetKeyPause { id, pause: None, precondition: write.precondition() };
        Ok(self.write(caller, &write, command).await?.result())
    }

    pub(super) async fn update_key(
        &self,
        caller: &CallingOperator,
        request: UpdateKeyRequest,
    ) -> Result<WriteResult, Problem> {
        let write = Write::new(request.write)?;
        let id = key_id(&request.id)?;
        self.read_for_edit(caller, id).await?;
        let scopes = request.scopes.map(|list| scopes(&list.names)).transpose()?;
        if request.name.is_none() && scopes.is_none() {
            return Err(Problem::invalid("the request changes nothing").hint("set `name`, `scopes` or both"));
        }
        let command = Command::UpdateKey { id, label: request.name, scopes, precondition: write.precondition() };
        Ok(self.write(caller, &write, command).await?.result())
    }

    /// Reads the state, and checks that the caller may see the key and that every member can read an edit.
    async fn read_for_edit(&self, caller: &CallingOperator, id: KeyId) -> Result<Arc<View>, Problem> {
        let view = self.read().await?;
        caller.check_key(&view.registry, id)?;
        view.registry.require(Feature::KeyEdits)?;
        Ok(view)
    }
}

/// A pause as the field `paused_by` has it.
pub(super) const fn pause_text(pause: Option<KeyPause>) -> &'static str {
    match pause {
        None => "",
        Some(KeyPause::Provisioner) => "provisioner",
        Some(KeyPause::Operator) => "operator",
    }
}

pub(super) fn parse_pause(text: &str) -> Result<Option<KeyPause>, Problem> {
    let known = [None, Some(KeyPause::Provisioner), Some(KeyPause::Operator)];
    let found = known.into_iter().find(|pause| pause_text(*pause) == text);
    found.ok_or_else(|| Problem::invalid("must be `operator` or `provisioner`"))
}
