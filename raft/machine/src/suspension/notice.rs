//! The notices of suspensions that the leader has yet to deliver. They take their numbers from the notices of quotas,
//! so one queue delivers both, and [`crate::Command::ForgetNotices`] removes both.
//!
//! The first notice opens a window of one minute. Once the window has its maximum of notices, further suspensions are
//! only counted. The first entry after its end queues that count as one summary.

use super::{Suspended, Suspension};
use crate::{
    cap::{SUSPENSION_NOTICES_MAX, SUSPENSION_NOTICES_PER_MINUTE_MAX},
    name::Name,
    record::{ChangeSink, Record, RecordKey, add_differences},
    state::State,
    time::Wall,
    usage::NOTICE_KEPT_MS,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// The length of a [`NoticeWindow`].
const WINDOW_MS: u64 = 60_000;
/// Maximum rules that a summary names. Its total also counts the others.
const SUMMARY_RULES_MAX: usize = 20;

/// A message for the webhook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SuspensionNotice {
    /// A rule has suspended a caller.
    Begun {
        /// The caller.
        who: Suspended,
        /// The consumer that the caller is, or whose key it is.
        consumer: Option<Name>,
        /// The suspension.
        suspension: Suspension,
        /// Whether the rule only lists the caller.
        is_shadow: bool,
    },
    /// A window has ended with more suspensions than notices.
    Summary(NoticeWindow),
}

/// One minute of notices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoticeWindow {
    /// When its first notice was queued.
    pub since: Wall,
    /// The suspensions that got a notice.
    pub announced: u32,
    /// The suspensions that got none.
    pub omitted: u64,
    /// The same by rule.
    pub omitted_by_rule: BTreeMap<Name, u64>,
}

/// The undelivered notices of suspensions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SuspensionNotices {
    /// The notices, by number.
    pub queued: OrdMap<u64, Arc<SuspensionNotice>>,
    /// The open window, if there is one.
    pub window: Option<NoticeWindow>,
}

impl SuspensionNotice {
    /// When it became due.
    #[must_use]
    pub fn at(&self) -> Wall {
        match self {
            Self::Begun { suspension, .. } => suspension.since,
            Self::Summary(window) => window.end(),
        }
    }
}

impl NoticeWindow {
    /// When the window ends.
    #[must_use]
    pub fn end(&self) -> Wall {
        self.since.plus_ms(WINDOW_MS)
    }
}

impl SuspensionNotices {
    /// Whether the next entry would queue a summary. An idle cluster writes none, so the leader has to.
    #[must_use]
    pub fn is_summary_due(&self, now: Wall) -> bool {
        self.window.as_ref().is_some_and(|window| window.omitted > 0 && window.end() <= now)
    }

    /// Drops the notices that name an erased consumer or one of its keys.
    pub(crate) fn erase(&mut self, name: &Name) {
        let names_it = |notice: &SuspensionNotice| match notice {
            SuspensionNotice::Begun { consumer, .. } => consumer.as_ref() == Some(name),
            SuspensionNotice::Summary(_) => false,
        };
        let erased = self.queued.iter().filter(|(_, notice)| names_it(notice));
        for number in erased.map(|(number, _)| *number).collect::<Vec<u64>>() {
            self.queued.remove(&number);
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = (RecordKey, Record)> + '_ {
        let window = self.window_record().map(|record| (RecordKey::NoticeWindow, record));
        self.queued.iter().map(record).chain(window)
    }

    pub(crate) fn changes_since(&self, earlier: &Self, each: ChangeSink<'_>) {
        add_differences(each, &earlier.queued, &self.queued, record);
        if self.window != earlier.window {
            each(RecordKey::NoticeWindow, self.window_record());
        }
    }

    fn window_record(&self) -> Option<Record> {
        self.window.clone().map(Record::NoticeWindow)
    }
}

impl State {
    /// When the oldest undelivered notice became due, among those whose quota or rule still asks for notices.
    #[must_use]
    pub fn oldest_notice(&self) -> Option<Wall> {
        let has_thresholds = |limit: &Name| self.registry.limit_plans.get(limit).is_some_and(|it| it.thresholds != 0);
        let of_quota = self.buckets.usage.notices.values().find(|notice| has_thresholds(&notice.bucket.limit));
        let notifies = |rule: &Name| self.registry.suspension_rules.get(rule).is_some_and(|it| it.options.notifies);
        let of_rule = self.suspension_notices.queued.values().find(|notice| match &***notice {
            SuspensionNotice::Begun { suspension, .. } => notifies(&suspension.rule),
            SuspensionNotice::Summary(window) => window.omitted_by_rule.keys().any(notifies),
        });
        of_quota.map(|notice| notice.at).into_iter().chain(of_rule.map(|notice| notice.at())).min()
    }

    /// Queues the notice of a new suspension, or counts it for the summary.
    pub(super) fn announce_suspension(&mut self, who: &Suspended, suspension: &Suspension, is_shadow: bool) {
        self.close_notice_window();
        let first = NoticeWindow { since: self.at.wall, ..NoticeWindow::default() };
        let window = self.suspension_notices.window.get_or_insert(first);
        if window.announced >= SUSPENSION_NOTICES_PER_MINUTE_MAX {
            window.omitted = window.omitted.saturating_add(1);
            let by_rule = &mut window.omitted_by_rule;
            if by_rule.len() < SUMMARY_RULES_MAX || by_rule.contains_key(&suspension.rule) {
                let count = by_rule.entry(suspension.rule.clone()).or_default();
                *count = count.saturating_add(1);
            }
            return;
        }
        window.announced = window.announced.saturating_add(1);
        let consumer = match who {
            Suspended::Key(id) => self.registry.keys.get(id).map(|key| key.consumer().clone()),
            Suspended::Consumer(name) => Some(name.clone()),
            Suspended::Ipv4(_) | Suspended::Ipv6Network(_) | Suspended::Subject(_) | Suspended::Credential(_) => None,
        };
        let (who, suspension) = (who.clone(), suspension.clone());
        self.queue_notice(SuspensionNotice::Begun { who, consumer, suspension, is_shadow });
    }

    /// Closes a window that has ended, and drops at most `most` expired notices.
    pub(crate) fn sweep_suspension_notices(&mut self, most: usize) {
        self.close_notice_window();
        let (queued, now) = (&mut self.suspension_notices.queued, self.at.wall);
        let expired = queued.iter().take(most).take_while(|(_, notice)| notice.at().plus_ms(NOTICE_KEPT_MS) <= now);
        for number in expired.map(|(number, _)| *number).collect::<Vec<u64>>() {
            queued.remove(&number);
        }
    }

    fn close_notice_window(&mut self) {
        let now = self.at.wall;
        let ended = self.suspension_notices.window.take_if(|window| window.end() <= now);
        if let Some(window) = ended.filter(|window| window.omitted > 0) {
            self.queue_notice(SuspensionNotice::Summary(window));
        }
    }

    fn queue_notice(&mut self, notice: SuspensionNotice) {
        let (queued, next) = (&mut self.suspension_notices.queued, &mut self.buckets.usage.counters.next_notice);
        if queued.len() >= SUSPENSION_NOTICES_MAX {
            *queued = queued.without_min().1;
        }
        queued.insert(*next, Arc::new(notice));
        *next = next.saturating_add(1);
    }
}

fn record((number, notice): (&u64, &Arc<SuspensionNotice>)) -> (RecordKey, Record) {
    (RecordKey::SuspensionNotice(*number), Record::SuspensionNotice(Arc::clone(notice)))
}
