//! Random moves of a [`Shop`], with amounts so small that quota, credit and overage all run out.

use super::*;
use machine::{isolation::LocalUse, limit::Rate, resource::Kind};

/// A xorshift generator.
#[derive(Clone)]
pub(super) struct Dice(u64);

impl Dice {
    pub(super) const fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub(super) const fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 16) % end
    }

    fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[usize::try_from(self.below(among.len() as u64)).unwrap()]
    }
}

impl Shop {
    /// One command of an operator, which may be rejected.
    pub(super) fn operate(&mut self, dice: &mut Dice) {
        let window = self.state.registry.limits[&name("bill")].rule.window().unwrap_or(Window::Hour);
        let (amount, id) = (1 + dice.below(9), dice.below(12).to_string());
        let action = match dice.below(14) {
            0 | 1 => AdjustmentAction::Grant { amount, id: Some(id) },
            2 | 3 => AdjustmentAction::Credit { amount, id: Some(id) },
            4..=6 => AdjustmentAction::TakeBack { id },
            7 => AdjustmentAction::Reset,
            8 => {
                let rule = Rule::Quota(Quota { amount, window });
                AdjustmentAction::Override { rule, text: String::new(), lasts_ms: dice.pick(&[None, Some(HOUR_MS)]) }
            }
            9 => AdjustmentAction::RemoveOverride,
            10 | 11 => {
                if dice.below(4) == 0 {
                    self.change(Change::DeleteConsumer { name: name("acme") });
                }
                return self.put_consumer("acme", &[("plan", dice.pick(&["free", "basic", "pro"]))]);
            }
            _ => {
                let window = dice.pick(&[window, window, Window::Hour, Window::Day]);
                return self.put_limit(amount, window, dice.pick(&["", r#""overage":4"#]));
            }
        };
        let adjustment =
            LimitAdjustment { bucket: acme(), subject: String::new(), consumer: Some(name("acme")), action };
        self.propose(Actor::Operator(name("root")), Command::AdjustLimit(Box::new(adjustment)));
    }

    /// Closes an allowance whose calls have cost `used`, as a node does.
    pub(super) fn settle(&mut self, close: AllowanceUse, used: u64) {
        let served = BucketReport::Use(UseReport::Served { allowance: close.allowance, used });
        let charge = QuotaReport::Charge { number: self.requests, tokens: used.saturating_sub(close.spent) }.into();
        let reports = [served, AllowanceUse { spent: used.min(close.spent), ..close }.into(), charge];
        self.ask(reports.map(|report| (acme(), report)).into(), Vec::new());
    }

    /// Any move, including faults and rare edits. `held` has the allowances that are not closed.
    pub(super) fn play(&mut self, dice: &mut Dice, held: &mut Vec<AllowanceUse>) {
        match dice.below(40) {
            0..=11 => self.operate(dice),
            12..=21 => held.extend(self.hold(1 + dice.below(8))),
            22..=29 if !held.is_empty() => {
                let close = held.remove(dice.pick(&[0, held.len() - 1]));
                self.settle(close, dice.below(close.spent + 4));
            }
            30 => {
                let rule = Rule::Rate(Rate { tokens: 1, period_us: HOUR_MS * 1_000, burst: 9 });
                self.change(Change::PutLimit { name: name("bill"), bytes: b"{}".as_slice().into(), rule });
                self.spend(1);
                self.put_limit(7, Window::Day, "");
            }
            31 => {
                self.change(Change::DeleteDocument { kind: Kind::Limit, name: name("bill") });
                self.put_limit(7, Window::Hour, "");
            }
            32 => self.put_limit(9, Window::Month, dice.pick(&["", r#""unit":"cents""#, r#""mode":"shadow""#])),
            33 => self.put_consumer("acme", &[("day", dice.pick(&["2", "5"])), ("plan", dice.pick(&["free", "top"]))]),
            34 => self.write(Command::ForgiveUnconfirmed { bucket: acme(), subject: String::new() }),
            35 => {
                let window = self.state.registry.limits[&name("bill")].rule.window().unwrap();
                let window_end = dice.pick(&[window.start(self.at.wall), window.end(self.at.wall)]);
                let local = LocalUse { bucket: acme(), window_end, used: dice.below(4), unconfirmed: dice.below(2) };
                self.propose(Actor::Node(1), Command::BookLocalUse(vec![local]));
            }
            36 => {
                let record = self.records().last().map_or(0, |record| record.number);
                self.correct(record, dice.pick(&[-2, 1]), &self.requests.to_string());
            }
            _ => self.pass(dice.pick(&[1, 3_000, 11_000, HOUR_MS, HOUR_MS, DAY_MS])),
        }
    }
}
