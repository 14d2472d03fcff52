//! Tells an operator what one of its writes is waiting for. This is information only: the response to the write decides
//! whether it succeeded.

use super::{Write, request_id};
use crate::{Admin, CallingOperator};
use machine::{Name, Outcome, RequestId};
use parking_lot::Mutex;
use pki::problem::Problem;
use proto::admin::{WriteProgressReply, WriteProgressRequest};
use std::collections::BTreeMap;

/// The fenced writes in progress on this node, by operator and the id that its client sent. The value is the id of the
/// current step. An entry lasts no longer than its call.
#[derive(Default)]
pub(crate) struct WaitingWrites(Mutex<BTreeMap<(Name, RequestId), RequestId>>);

/// Removes a write from [`WaitingWrites`] when it is dropped.
pub(super) struct WaitingWrite<'a> {
    all: &'a WaitingWrites,
    key: (Name, RequestId),
}

impl WaitingWrites {
    pub(super) fn enter(&self, caller: &CallingOperator, write: &Write) -> WaitingWrite<'_> {
        let key = (caller.name.clone(), write.call);
        self.0.lock().insert(key.clone(), write.request);
        WaitingWrite { all: self, key }
    }
}

impl Drop for WaitingWrite<'_> {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.key);
    }
}

impl Admin {
    /// The progress of a write of the caller. Empty unless the write is committed and waits on this node.
    pub(crate) async fn progress_of(
        &self,
        caller: &CallingOperator,
        request: &WriteProgressRequest,
    ) -> Result<WriteProgressReply, Problem> {
        let call = request_id(&request.request_random, request.request_issued_ms)
            .ok_or_else(|| Problem::invalid("request_random must be 16 bytes"))?;
        let step = self.waiting.0.lock().get(&(caller.name.clone(), call)).copied();
        let Some((Outcome::Done { revision }, index)) = step.and_then(|step| self.raft().outcome_of(&step)) else {
            return Ok(WriteProgressReply::default());
        };
        let members = self.led(self.raft().observe()).await?.members;
        let waited_for = members.iter().filter(|member| member.enforced < index && member.authority_ms > Some(0));
        let waiting_for = waited_for.map(|member| self.raft().name_of(member.node)).collect();
        Ok(WriteProgressReply { revision, waiting_for })
    }
}
