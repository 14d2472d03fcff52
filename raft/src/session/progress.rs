//! Judges from a member's reports whether it keeps up with the log, and so needs no heartbeats if it is a learner.

/// A session's previous report.
#[derive(Debug, Default)]
pub(crate) struct ReportedProgress {
    /// The index that the member enforced, and the leader's commit index at that time.
    previous: Option<(u64, u64)>,
}

impl ReportedProgress {
    /// Records a report. Returns whether the member has advanced since the previous one, or had nothing to advance to.
    /// The first report of a session proves neither: after a restart, a node has to be told the commit index again.
    pub(crate) fn keeps_up(&mut self, enforced: u64, committed: u64) -> bool {
        let previous = self.previous.replace((enforced, committed));
        previous.is_some_and(|(was_enforced, was_committed)| enforced > was_enforced || enforced >= was_committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_keeps_up_unless_it_stands_still_behind_the_commit_index() {
        let mut progress = ReportedProgress::default();
        assert!(!progress.keeps_up(5, 5));
        assert!(progress.keeps_up(5, 9), "the commit may be on its way");
        assert!(!progress.keeps_up(5, 9));
        assert!(progress.keeps_up(7, 12));
        assert!(progress.keeps_up(12, 12) && progress.keeps_up(12, 12));
    }
}
