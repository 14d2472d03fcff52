//! Concurrent removals of members never remove every holder of the CA key.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test that panics has failed")]

use crate::{
    property::first::first,
    restore::{apply, at_level, name},
};
use machine::{
    Actor, Command, Feature, Outcome, ProposalRejection, State,
    member::{MemberSpec, MemberStanding, NodeId},
    token::TokenSpec,
};

fn ask(state: &mut State, command: Command) -> Result<(), ProposalRejection> {
    match apply(state, Actor::Operator(name("root")), command) {
        Outcome::Refused(rejection) => Err(rejection),
        Outcome::Done { .. } | Outcome::Admitted { .. } => Ok(()),
    }
}

/// Four members that are eligible to vote.
fn cluster(level: u32) -> State {
    let mut state = at_level(level);
    for id in 2..=4 {
        let token = [id; 32];
        ask(&mut state, Command::CreateJoinToken(TokenSpec { public_key: token, ..first().join_token })).unwrap();
        let spec = MemberSpec { name: name(&format!("n{id}")), feature_level_max: level, ..first().member };
        ask(&mut state, Command::AdmitMember { token, spec, public_key: vec![id], learner: false }).unwrap();
    }
    state
}

/// A removal that was prepared while nodes 1 to 3 held the key.
fn removal(id: NodeId) -> Command {
    Command::RemoveMember { id, key_holders: (1..=3).filter(|holder| *holder != id).collect() }
}

#[test]
fn the_last_holder_stays_in_every_order() {
    for [one, two, last] in [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]] {
        for second in [removal(two), Command::SetStanding { id: two, standing: MemberStanding::Learner }] {
            let mut state = cluster(Feature::KeyHolders.level());
            ask(&mut state, removal(one)).unwrap();
            ask(&mut state, Command::ForgetMember { id: one }).unwrap();
            ask(&mut state, second).unwrap();
            assert_eq!(ask(&mut state, removal(last)), Err(ProposalRejection::KeyHoldersLeft { id: last }));
            assert!(!state.registry.members[&last].is_leaving());
            ask(&mut state, Command::RemoveMember { id: last, key_holders: [4].into() }).unwrap();
            assert!(state.registry.members[&last].is_leaving());
        }
    }
}

#[test]
fn the_command_waits_for_its_feature_level() {
    let rejected = ask(&mut cluster(Feature::KeyHolders.level() - 1), removal(1));
    assert_eq!(rejected, Err(ProposalRejection::NeedsFeatureLevel { needed: Feature::KeyHolders.level() }));
}
