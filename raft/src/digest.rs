//! Digests of the replicated state at selected log indexes. Two nodes that have applied the same index have the same
//! digest. Apply retains a copy of the state after each entry with a [`Command::Nothing`] or
//! [`Command::RevokeCanary`] (a proof of life), and at the interval set by
//! [`crate::Maintenance::digest_entries`]. A copy costs a few pointers. The digest is computed by the caller that asks
//! for it.

use crate::{codec, types::lock};
use machine::{Command, Entry, State};
use sha2::{Digest as _, Sha256};
use std::{collections::VecDeque, io, sync::Mutex};

/// Maximum retained states: enough for all nodes to be queried for the same index.
const MARKS_MAX: usize = 16;

/// SHA-256 of all records of a state.
pub type Digest = [u8; 32];

/// The retained states or their digests, oldest first.
#[derive(Debug)]
pub(crate) struct Marks {
    every: u64,
    kept: Mutex<VecDeque<(u64, Mark)>>,
    /// The applied index at the last query, and its digest once that index has been queried twice.
    standing: Mutex<(u64, Option<Digest>)>,
    /// The state after the last proof of life.
    proof: Mutex<Option<(u64, Mark)>>,
}

#[derive(Clone, Debug)]
enum Mark {
    State(Box<State>),
    Digest(Digest),
}

impl Marks {
    /// Retains the state at every index that is a multiple of `every`; never if it is 0.
    pub(crate) fn new(every: u64) -> Self {
        Self { every, kept: Mutex::default(), standing: Mutex::default(), proof: Mutex::default() }
    }

    /// Retains the state after this entry, if the entry is a proof of life.
    pub(crate) fn note_proof(&self, index: u64, entry: &Entry, state: &State) {
        let is_proof = |command: &Command| matches!(command, Command::Nothing | Command::RevokeCanary { .. });
        if entry.proposals.iter().any(|proposal| is_proof(&proposal.command)) {
            *lock(&self.proof) = Some((index, Mark::State(Box::new(state.clone()))));
        }
    }

    /// The digest after the last proof of life; `None` if that entry is not at `index`. The first call
    /// reads the whole state, so do not call this on a latency-sensitive thread.
    pub(crate) fn proof(&self, index: u64) -> io::Result<Option<Digest>> {
        let mark = lock(&self.proof).clone().filter(|(at, _)| *at == index).map(|(_, mark)| mark);
        let now = match mark {
            None => return Ok(None),
            Some(Mark::Digest(known)) => known,
            Some(Mark::State(state)) => digest(&state)?,
        };
        // Replace the state with its digest, unless a later entry has replaced it meanwhile.
        if let Some((_, mark)) = lock(&self.proof).as_mut().filter(|(at, _)| *at == index) {
            *mark = Mark::Digest(now);
        }
        Ok(Some(now))
    }

    /// Whether states are retained at regular intervals.
    pub(crate) const fn are_kept(&self) -> bool {
        self.every > 0
    }

    /// Retains the state if `index` is a multiple of the interval.
    pub(crate) fn note(&self, index: u64, state: &State) {
        if self.every == 0 || !index.is_multiple_of(self.every) {
            return;
        }
        let mut kept = lock(&self.kept);
        kept.push_back((index, Mark::State(Box::new(state.clone()))));
        while kept.len() > MARKS_MAX {
            kept.pop_front();
        }
    }

    /// The digest of the current state; `None` on the first call for this index. This avoids reading a state that keeps
    /// changing on every call.
    pub(crate) fn standing(&self, index: u64, state: &State) -> io::Result<Option<Digest>> {
        let mut standing = lock(&self.standing);
        match *standing {
            (last, Some(known)) if last == index => Ok(Some(known)),
            (last, None) if last == index => {
                let now = digest(state)?;
                *standing = (index, Some(now));
                Ok(Some(now))
            }
            _ => {
                *standing = (index, None);
                Ok(None)
            }
        }
    }

    /// The digests of the retained states. Reads whole states, so do not call this on a latency-sensitive thread.
    pub(crate) fn digests(&self) -> io::Result<Vec<(u64, Digest)>> {
        let mut kept = lock(&self.kept).clone();
        for (_, mark) in &mut kept {
            if let Mark::State(state) = mark {
                *mark = Mark::Digest(digest(state)?);
            }
        }
        let known = |(index, mark): &(u64, Mark)| match mark {
            Mark::Digest(digest) => Some((*index, *digest)),
            Mark::State(_) => None,
        };
        let digests: Vec<(u64, Digest)> = kept.iter().filter_map(known).collect();
        // Replace each state with its digest so that it is computed once. Skip slots whose index has changed meanwhile.
        let mut marks = lock(&self.kept);
        for (place, (index, mark)) in marks.iter_mut().enumerate() {
            let computed = kept.get(place).filter(|(other, _)| other == index);
            if let (Mark::State(_), Some((_, Mark::Digest(digest)))) = (&*mark, computed) {
                *mark = Mark::Digest(*digest);
            }
        }
        Ok(digests)
    }
}

/// Hashes a state's records in key order, which is the same on every node.
fn digest(state: &State) -> io::Result<Digest> {
    let mut hasher = Sha256::new();
    for record in state.records() {
        let bytes = codec::encode_plain(&record)?;
        hasher.update(u64::try_from(bytes.len()).unwrap_or(u64::MAX).to_le_bytes());
        hasher.update(&bytes);
    }
    Ok(hasher.finalize().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{Actor, At, Proposal, RequestId, Tick, Wall, bucket::Terms};

    fn state(tick: u64) -> State {
        State { at: At { tick: Tick(tick), wall: Wall(0) }, ..State::default() }
    }

    #[test]
    fn digests_are_equal_only_for_equal_states() {
        assert_eq!(digest(&state(1)).unwrap(), digest(&state(1)).unwrap());
        assert_ne!(digest(&state(1)).unwrap(), digest(&state(2)).unwrap());
    }

    #[test]
    fn only_the_latest_digests_are_kept() {
        let marks = Marks::new(10);
        (1..=500).for_each(|index| marks.note(index, &state(index)));
        let first = marks.digests().unwrap();
        assert_eq!(first.len(), MARKS_MAX);
        assert_eq!(first.last(), Some(&(500, digest(&state(500)).unwrap())));
        assert_eq!(marks.digests().unwrap(), first);
        marks.note(510, &state(510));
        assert_eq!(marks.digests().unwrap().last(), Some(&(510, digest(&state(510)).unwrap())));
        assert_eq!(marks.standing(511, &state(511)).unwrap(), None);
        assert_eq!(marks.standing(511, &state(511)).unwrap(), Some(digest(&state(511)).unwrap()));
        assert_eq!(marks.standing(511, &state(511)).unwrap(), Some(digest(&state(511)).unwrap()));
        assert_eq!(marks.standing(512, &state(512)).unwrap(), None);
        let off = Marks::new(0);
        off.note(0, &state(0));
        assert!(!off.are_kept() && off.digests().unwrap().is_empty());
    }

    #[test]
    fn the_digest_of_the_latest_no_op_entry_is_kept() {
        let marks = Marks::new(0);
        let entry = |command| Entry {
            proposals: vec![Proposal {
                request: RequestId { issued: Wall(0), random: 0 },
                actor: Actor::Node(1),
                command,
            }],
            at: At { tick: Tick(0), wall: Wall(0) },
            terms: Terms { ttl_us: 0, margin_us: 0 },
            acquires: Vec::new(),
        };
        marks.note_proof(7, &entry(Command::Nothing), &state(7));
        marks.note_proof(8, &entry(Command::ForgetMember { id: 1 }), &state(8));
        assert_eq!(marks.proof(7).unwrap(), Some(digest(&state(7)).unwrap()));
        assert_eq!(marks.proof(7).unwrap(), Some(digest(&state(7)).unwrap()), "asked for again");
        assert_eq!(marks.proof(8).unwrap(), None);
        marks.note_proof(9, &entry(Command::Nothing), &state(9));
        assert_eq!(marks.proof(7).unwrap(), None);
        assert_eq!(marks.proof(9).unwrap(), Some(digest(&state(9)).unwrap()));
    }
}
