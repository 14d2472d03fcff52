//! Counts the partial matches of a pattern along a text that no DFA can search. That is a text with a letter outside
//! ASCII, under a pattern with a word boundary. The validator then follows each partial match over each byte, as this does.

use regex_automata::nfa::thompson::{NFA, State};

/// Follows the automaton until its first match, and passes the steps for each byte to `spend`.
pub(crate) fn follow(nfa: &NFA, text: &[u8], spend: &mut impl FnMut(usize)) {
    // For each state, the last position at which it was open.
    let mut seen_at = vec![usize::MAX; nfa.states().len()];
    spend(seen_at.len() / crate::metered::STEP_BYTES);
    let (mut open, mut moved) = (vec![nfa.start_unanchored()], Vec::new());
    for at in 0..=text.len() {
        let mut steps = 0;
        while let Some(id) = open.pop() {
            if seen_at.get_mut(id.as_usize()).is_none_or(|seen| std::mem::replace(seen, at) == at) {
                continue;
            }
            match nfa.state(id) {
                State::ByteRange { trans } => moved.extend(trans.matches(text, at).then_some(trans.next)),
                State::Sparse(ranges) => moved.extend(ranges.matches(text, at)),
                State::Dense(ranges) => moved.extend(ranges.matches(text, at)),
                State::Look { look, next } => open.extend(nfa.look_matcher().matches(*look, text, at).then_some(*next)),
                State::Union { alternates } => open.extend(alternates),
                State::BinaryUnion { alt1, alt2 } => open.extend([alt1, alt2]),
                State::Capture { next, .. } => open.push(*next),
                State::Fail => {}
                State::Match { .. } => return spend(steps),
            }
            steps += 1;
        }
        spend(steps);
        if moved.is_empty() {
            return;
        }
        std::mem::swap(&mut open, &mut moved);
    }
}
