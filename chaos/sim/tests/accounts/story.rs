//! Generates the story of one customer. A move that does not apply is skipped, so every part of a story is a story.

use super::shop::{Cycle, Offer};

#[derive(Clone, Copy, Debug)]
pub struct Call {
    pub node: usize,
    pub reserves: u64,
    /// `None` if the upstream reports none.
    pub costs: Option<u64>,
    /// Whether the quota `side` counts it too.
    pub has_side: bool,
}

#[derive(Clone, Debug)]
pub enum Move {
    /// One after the other.
    Calls(Vec<Call>),
    /// At once.
    Crowd(Vec<Call>),
    /// Reserves one token more than the room, then the room. That call costs so many percent of it.
    Probe {
        node: usize,
        percent: u64,
    },
    SwitchPlan,
    /// Moves the billing day on by so many days.
    Postpone(u64),
    Override(Option<u64>),
    Grant(u64),
    Credit(u64),
    TakeBack(usize),
    Reset,
    /// Takes use off one of the records.
    Waive(usize, u64),
    Amounts {
        amount: u64,
        overage: u64,
    },
    Window(Cycle),
    SwitchUnit,
    SwitchPer,
    SwitchMode,
    /// Deletes the consumer, and signs up a namesake.
    Namesake,
    /// Deletes the limit, and creates it again.
    Recreate,
    /// A jump of the date ends the window.
    Jump,
    /// Waits for the reports, and compares all figures.
    Audit,
    Restart,
    /// A backup, these calls, and a restore with the surviving state.
    Restore(Vec<Call>),
    /// The same, but the customer signs up and buys this credit twice after the backup. The order with this index, if any,
    /// is taken back. All of that is repeated after the restore.
    Latecomer {
        amount: u64,
        refunded: usize,
        /// Whether the backup lacks the limit too.
        with_limit: bool,
        calls: Vec<Call>,
    },
    Finalize,
}

/// How a story begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opening {
    Newest,
    /// Before an upgrade, with the moves in which even feature level 20 agrees with the book.
    Tame,
    /// Before an upgrade, with all moves. The story ends with it, because the book cannot follow level 20.
    Wild,
}

pub struct Story {
    pub opening: Opening,
    pub offer: Offer,
    pub moves: Vec<Move>,
}

pub struct Teller<'a> {
    /// Returns a random number below its argument.
    pub below: &'a mut dyn FnMut(u64) -> u64,
    cycles: &'a [Cycle],
    /// Multiplies all amounts. Only large ones get standing shares.
    pub scale: u64,
}

/// The kinds of moves that [`Teller::any`] numbers. The first ones are tame.
const KINDS: u64 = 23;
const TAME_KINDS: u64 = 8;

impl Opening {
    pub const fn of(seed: u64) -> Self {
        match seed % 8 {
            0 | 1 => Self::Tame,
            2 => Self::Wild,
            _ => Self::Newest,
        }
    }
}

impl<'a> Teller<'a> {
    pub fn new(below: &'a mut dyn FnMut(u64) -> u64, cycles: &'a [Cycle]) -> Self {
        let mut teller = Self { below, cycles, scale: 1 };
        teller.scale = teller.pick(&[1, 10, 1_000]);
        teller
    }

    pub fn story(&mut self, opening: Opening, length: u64) -> Story {
        let offer = Offer {
            amount: self.amount(&[0, 5, 9]),
            pro_amount: 20 * self.scale,
            overage: self.amount(&[0, 0, 4]),
            cycle: self.pick(self.cycles),
            counts_cents: false,
            is_shared: false,
            is_shadow: false,
        };
        // With half of the kinds, each meets the others more often.
        let kinds: Vec<u64> = (0..KINDS).filter(|kind| *kind == 0 || self.one_in(2)).collect();
        let upgrade = if opening == Opening::Newest { 0 } else { 1 + (self.below)(length - 1) };
        let mut moves = Vec::new();
        for place in 1..=if opening == Opening::Wild { upgrade } else { length } {
            let is_tame = opening == Opening::Tame && place <= upgrade;
            if self.one_in(2) {
                moves.push(self.traffic(is_tame));
            } else {
                let kind = if is_tame { (self.below)(TAME_KINDS) } else { self.pick(&kinds) };
                moves.extend(is_tame.then_some(Move::Audit).into_iter().chain([self.any(kind)]));
            }
            moves.extend((place == upgrade).then_some(Move::Finalize));
        }
        if opening != Opening::Wild && self.one_in(2) {
            moves.extend(self.runaway());
        }
        Story { opening, offer, moves }
    }

    /// A call that costs as much as the largest quota, or more. It comes last, because its debt would reject all others.
    fn runaway(&mut self) -> [Move; 7] {
        let (node, costs) = (self.place(), Some(self.pick(&[1, 3]) * 10_u64.pow(12)));
        let (call, probe) = (Call { node, reserves: 1, costs, has_side: false }, Move::Probe { node, percent: 0 });
        let end = if self.one_in(2) { Move::Jump } else { Move::Reset };
        [probe.clone(), Move::Credit(self.scale), Move::Audit, Move::Calls(vec![call]), Move::Audit, probe, end]
    }

    fn traffic(&mut self, is_tame: bool) -> Move {
        match (self.below)(6) {
            0 => Move::Crowd(
                (0..6)
                    .map(|_| self.call(true))
                    .map(|it| Call { costs: Some(it.reserves), has_side: false, ..it })
                    .collect(),
            ),
            1 | 2 => {
                let percent = self.pick(&[0, 0, 80, 100, if is_tame { 100 } else { 160 }]);
                Move::Probe { node: self.place(), percent }
            }
            _ => Move::Calls(self.calls(is_tame)),
        }
    }

    fn any(&mut self, kind: u64) -> Move {
        let size = 1 + (self.below)(8 * self.scale);
        match kind {
            0 => Move::Credit(size),
            1 => Move::Grant(size),
            2 => Move::SwitchPlan,
            3 => {
                let amount = self.amount(&[0, 3, 14]);
                Move::Override((!self.one_in(3)).then_some(amount))
            }
            4 => Move::Reset,
            5 | 8 => Move::Jump,
            6 => Move::Namesake,
            7 | 9 => Move::Waive(self.place(), size),
            10 | 11 => Move::TakeBack(self.place()),
            12 => Move::Amounts { amount: self.amount(&[0, 5, 9]), overage: self.amount(&[0, 4, 30]) },
            13 | 14 => Move::Window(self.pick(self.cycles)),
            15 => Move::SwitchUnit,
            16 => Move::SwitchPer,
            17 => Move::SwitchMode,
            18 => Move::Recreate,
            19 => Move::Postpone(self.pick(&[1, 3, 20])),
            20 if self.one_in(2) => Move::Restart,
            21 if self.one_in(2) => Move::Restore(self.calls(false)),
            21 => Move::Latecomer {
                amount: size,
                refunded: self.place(),
                with_limit: self.one_in(2),
                calls: self.calls(true),
            },
            _ => Move::Audit,
        }
    }

    fn calls(&mut self, is_tame: bool) -> Vec<Call> {
        (0..self.pick(&[1, 1, 2, 5])).map(|_| self.call(is_tame)).collect()
    }

    pub fn call(&mut self, is_tame: bool) -> Call {
        let most = self.pick(&[4, 4 * self.scale]);
        let reserves = 1 + (self.below)(most);
        let costs = match (self.below)(8) {
            0 if !is_tame => None,
            1 if !is_tame => Some(reserves + (self.below)(12 * self.scale)),
            2 | 3 => Some((self.below)(reserves)),
            _ => Some(reserves),
        };
        Call { node: self.place(), reserves, costs, has_side: self.one_in(6) }
    }

    fn amount(&mut self, from: &[u64]) -> u64 {
        self.pick(from) * self.scale
    }

    pub fn place(&mut self) -> usize {
        self.pick(&[0, 1, 2])
    }

    pub fn one_in(&mut self, count: u64) -> bool {
        (self.below)(count) == 0
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[usize::try_from((self.below)(from.len() as u64)).unwrap()]
    }
}

/// The law that a failure names.
pub fn law(failure: &str) -> &str {
    failure.split(':').next().unwrap_or_default()
}

/// Removes moves while the same law fails, and returns the last failure.
pub fn shrink<T: Clone>(
    mut moves: Vec<T>,
    mut failure: String,
    mut replays: usize,
    run: impl Fn(&[T]) -> Result<(), String>,
) -> String {
    for size in [8, 2, 1, 1] {
        for place in (0..moves.len()).step_by(size).rev().take(replays) {
            replays -= 1;
            let fewer = [&moves[..place], &moves[moves.len().min(place + size)..]].concat();
            if let Some(again) = run(&fewer).err().filter(|again| law(again) == law(&failure)) {
                (moves, failure) = (fewer, again);
            }
        }
    }
    failure
}
