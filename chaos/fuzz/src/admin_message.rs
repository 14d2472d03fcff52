//! Admin and join requests. Each is either rejected or becomes a command that leaves the core's state valid.

use crate::{base, pieces::choice};
use machine::{Actor, Name, Proposal, invariant};
use quorate::fuzzing::admin_command;

/// Runs one request. The first byte selects its type.
pub fn run(bytes: &[u8]) {
    let (verb, message) = choice(bytes);
    let Some((request, command)) = admin_command(verb, message, &base::view()) else { return };
    let mut state = base::state().clone();
    let mut at = state.at;
    at.wall = at.wall.plus_ms(1);
    for actor in [Actor::Operator(Name::new("root").expect("a name")), Actor::Node(1)] {
        // Apply it once as received, and once with a valid issue time.
        for request in [request, machine::RequestId { issued: at.wall, ..request }] {
            let proposal = Proposal { request, actor: actor.clone(), command: command.clone() };
            let written = raft::codec::encode(&proposal).expect("a request of bounded length");
            assert_eq!(raft::codec::decode(&written).as_ref(), Ok(&proposal));
            let outcome = state.apply(1_000, at, &proposal).outcome;
            assert_eq!(invariant::check(&state), Ok(()), "after {proposal:?}: {outcome:?}");
        }
    }
}
