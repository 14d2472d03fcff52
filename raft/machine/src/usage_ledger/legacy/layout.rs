//! The stored form of an account's periods, which is frozen. It has the counts of levels 17 to 20, which are 0 in an
//! account with a book.

use super::{CountedAccount, OvertakenUse, WindowCounts};
use crate::{
    bucket::Incarnation,
    member::NodeId,
    time::Wall,
    usage_ledger::{
        period::{AccountPeriods, BookedAllowance, Period, PeriodEnd, PeriodTerms},
        record::UsageFigures,
    },
};
use serde::{Deserialize, Serialize};

/// The periods of one subject that can still change, as they are stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountLayout {
    periods: Vec<PeriodLayout>,
    month_end: Wall,
    receipts: Vec<((NodeId, Incarnation), u64)>,
    overtaken: Option<Box<OvertakenUse>>,
    kept_until: Wall,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PeriodLayout {
    terms: PeriodTerms,
    from: Wall,
    row: Wall,
    ended: Option<(Wall, PeriodEnd)>,
    edits: u64,
    unwritten: UsageFigures,
    written_doubt: u64,
    record: Option<u64>,
    counts: WindowCounts,
    allowances: Vec<BookedAllowance>,
    noticed: Wall,
    heard: Wall,
    restored_at: Option<Wall>,
}

/// Moves the fields that a [`Period`] and its layout have in common. A new field does not compile until it is listed.
macro_rules! convert {
    ($value:expr => $from:ident { $($dropped:tt)* } => $to:ident { $($added:tt)* }) => {
        convert!($value, $from { $($dropped)* }, $to { $($added)* };
            terms from row ended edits unwritten written_doubt record allowances noticed heard restored_at)
    };
    ($value:expr, $from:ident { $($dropped:tt)* }, $to:ident { $($added:tt)* }; $($field:ident)+) => {{
        let $from { $($field,)+ $($dropped)* } = $value;
        $to { $($field,)+ $($added)* }
    }};
}

impl From<&AccountPeriods> for AccountLayout {
    fn from(periods: &AccountPeriods) -> Self {
        let AccountPeriods { list, month_end, receipts, kept_until } = periods.clone();
        let layout = |period| convert!(period => Period {} => PeriodLayout { counts: WindowCounts::default() });
        Self { periods: list.into_iter().map(layout).collect(), month_end, receipts, overtaken: None, kept_until }
    }
}

impl From<AccountLayout> for AccountPeriods {
    fn from(AccountLayout { periods, month_end, receipts, kept_until, .. }: AccountLayout) -> Self {
        let mut list = Vec::with_capacity(periods.len());
        list.extend(periods.into_iter().map(|layout| convert!(layout => PeriodLayout { counts: _ } => Period {})));
        Self { list, month_end, receipts, kept_until }
    }
}

impl From<&CountedAccount> for AccountLayout {
    fn from(account: &CountedAccount) -> Self {
        let mut layout = Self { overtaken: account.overtaken.clone(), ..Self::from(&account.periods) };
        layout.periods.iter_mut().zip(&account.counts).for_each(|(period, counts)| period.counts = *counts);
        layout
    }
}

impl From<AccountLayout> for CountedAccount {
    fn from(mut layout: AccountLayout) -> Self {
        let (counts, overtaken) = (layout.periods.iter().map(|it| it.counts).collect(), layout.overtaken.take());
        Self { periods: layout.into(), counts, overtaken }
    }
}
