//! A recovery from a lagging voter or a spare, and the billing job whose cursor must notice what it loses.

use super::{
    AccountRun,
    judge::{Judged, Seller},
    shop::Write,
    story::{Call, Move},
};
use crate::trio::{SECOND_US, name};
use machine::{
    Command, State,
    member::MemberStanding,
    usage_ledger::{CursorError, UsageCursor, UsageRecord},
};
use std::collections::BTreeMap;

/// Reads the records of the quota `bill` through a stored cursor.
#[derive(Default)]
pub struct InvoiceJob {
    cursor: Option<UsageCursor>,
    billed: BTreeMap<String, UsageRecord>,
    /// Whether it has read records that a recovery has lost since its last run.
    has_lost_records: bool,
}

impl InvoiceJob {
    /// The cursor must fail if, and only if, it has passed lost records. Every kept record must arrive once.
    pub fn run(&mut self, state: &State) -> Judged {
        let read = |after| state.usage_records(after, Some(&name("bill")), usize::MAX);
        let mut page = read(self.cursor);
        match (&page, std::mem::take(&mut self.has_lost_records)) {
            (Err(CursorError::Restored { resume }), true) => page = read(Some(*resume)),
            (_, true) => return Err(format!("Cursor: it has passed lost records, and gets {page:?}")),
            _ => {}
        }
        // Records of short windows expire.
        if let Err(CursorError::Expired { resume, .. }) = page {
            page = read(Some(resume));
        }
        let page = page.map_err(|error| format!("Cursor: {error}"))?;
        self.cursor = Some(page.cursor);
        for (_, record) in page.records {
            if let Some(first) = self.billed.insert(state.record_id(record.number), record) {
                return Err(format!("Cursor: the id of {first:?} comes again"));
            }
        }
        let kept = read(None).unwrap().records;
        match kept.iter().find(|(_, record)| self.billed.get(&state.record_id(record.number)) != Some(record)) {
            Some((_, record)) => Err(format!("Cursor: it has skipped {record:?}")),
            None => Ok(()),
        }
    }
}

impl AccountRun {
    /// The book never learns of what the survivor lacks, so all later figures must be as if that had not happened.
    pub(super) fn recover(&mut self) -> Judged {
        self.judge.take(&Move::Audit)?;
        let (seller, shop) = (&mut self.judge.seller, &self.judge.shop);
        let place = *seller.trio.random.pick(&[0, 1, 2]).unwrap();
        if seller.trio.random.chance(300) {
            seller
                .trio
                .write(Command::SetStanding { id: seller.trio.nodes[place].id, standing: MemberStanding::Learner });
        }
        seller.restart();
        self.invoices.run(&seller.trio.state)?;
        let (copy, attributes, known) = (seller.trio.state.clone(), seller.attributes.clone(), self.invoices.cursor);
        if seller.trio.random.chance(700) {
            seller.call(&[Call { node: (place + 1) % 3, reserves: 1, costs: Some(1), has_side: false }]);
            seller.write(Write::PutConsumer { is_pro: !shop.is_pro, day: shop.day });
            seller.wait(4 * SECOND_US);
            self.invoices.run(&seller.trio.state)?;
            self.invoices.has_lost_records = self.invoices.cursor != known;
        }
        seller.attributes = attributes;
        seller.trio.recover(place, copy);
        seller.fence();
        let loss = if self.invoices.has_lost_records { "which has lost billed records" } else { "without a loss" };
        self.judge.transcript.push(format!("Node {place} continues alone, {loss}"));
        Ok(())
    }
}
