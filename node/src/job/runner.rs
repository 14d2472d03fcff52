//! Runs each leader job while this node leads, has caught up and has the job's feature level. A job is cancelled when
//! leadership is lost, and restarted with backoff if it ends or panics.
//!
//! Two nodes may run a job at the same time for a moment. A job that must not repeat an effect needs a precondition.

use futures::FutureExt;
use metrics::counter;
use raft::RaftRole;
use std::{
    future::pending,
    panic::{AssertUnwindSafe, resume_unwind},
    time::Duration,
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};

/// How often a node checks whether it leads.
const TICK: Duration = Duration::from_millis(250);
/// The initial and the maximum backoff before a failed job restarts. A job that ran for the maximum starts over.
const RESTART: Duration = Duration::from_secs(1);
const RESTART_MAX: Duration = Duration::from_secs(60);

/// Work that one node does for the whole cluster. Each run gets its own clone.
pub(super) trait LeaderJob: Clone + Send + 'static {
    /// The name in logs and metrics.
    const NAME: &'static str;

    /// Does the job, and never returns. It may be cancelled at any `await`: see [`uncancelled`].
    fn lead(self) -> impl Future<Output = ()> + Send;

    /// The job's duty on every node, leading or not. It is an ordinary task that starts with the node.
    fn on_every_node(self) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// A term in which this node leads, and has applied all writes of earlier leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CaughtUpTerm(u64);

/// Owns the tasks of all jobs.
pub(crate) struct JobRunner {
    leading: watch::Receiver<Option<CaughtUpTerm>>,
    tasks: JoinSet<()>,
}

impl JobRunner {
    pub(super) fn new(raft: raft::Handle) -> Self {
        let ((publish, leading), mut tasks) = (watch::channel(None), JoinSet::new());
        tasks.spawn(watch_leadership(raft, publish));
        Self { leading, tasks }
    }

    /// Adds a task that runs whether this node leads or not.
    pub(super) fn add_task(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task);
    }

    /// Adds a job. `None` is a job that the settings turn off.
    pub(super) fn add(&mut self, job: Option<impl LeaderJob>) {
        if let Some(job) = job {
            self.tasks.spawn(job.clone().on_every_node());
            self.tasks.spawn(supervise(job, self.leading.clone()));
        }
    }
}

/// Runs a step to its end even if the job is cancelled meanwhile. The step must bound its own time.
pub(super) async fn uncancelled<T: Send + 'static>(step: impl Future<Output = T> + Send + 'static) -> T {
    match tokio::spawn(step).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(output) => output,
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime is shutting down.
        Err(Err(_)) => pending().await,
    }
}

async fn watch_leadership(raft: raft::Handle, publish: watch::Sender<Option<CaughtUpTerm>>) {
    let mut caught_up_in = None;
    loop {
        let (local, view) = (raft.local(), raft.view());
        let leads = local.role == RaftRole::Leader && view.registry.is_servable();
        let leading = (leads && caught_up_in == Some(local.term)).then_some(CaughtUpTerm(local.term));
        publish.send_if_modified(|before| std::mem::replace(before, leading) != leading);
        drop(view);
        if leads && leading.is_none() && raft.read().await.is_ok() {
            caught_up_in = Some(local.term);
        } else {
            sleep(TICK).await;
        }
    }
}

async fn supervise<J: LeaderJob>(job: J, mut leading: watch::Receiver<Option<CaughtUpTerm>>) {
    // Start the counter at 0: Prometheus only detects an increase in a series that already exists.
    let failures = counter!(metric_names::LEADER_JOB_FAILURES_TOTAL, "job_name" => J::NAME);
    failures.increment(0);
    let mut backoff = RESTART;
    loop {
        let Ok(term) = leading.wait_for(Option::is_some).await.map(|now| *now) else { return };
        let (began, run) = (Instant::now(), AssertUnwindSafe(job.clone().lead()).catch_unwind());
        let has_panicked = tokio::select! {
            ended = run => ended.is_err(),
            _ = leading.wait_for(|now| *now != term) => continue,
        };
        if began.elapsed() >= RESTART_MAX {
            backoff = RESTART;
        }
        failures.increment(1);
        tracing::error!(job = J::NAME, has_panicked, restart_in = ?backoff, "a leader job failed: report this as a bug");
        sleep(backoff).await;
        backoff = RESTART_MAX.min(backoff * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::{mpsc, oneshot};

    /// Hands out a sender for each run. Sending makes the run panic, and the sender is closed when the run is cancelled.
    #[derive(Clone)]
    struct ProbeJob(mpsc::Sender<oneshot::Sender<()>>);

    impl LeaderJob for ProbeJob {
        const NAME: &'static str = "probe";

        async fn lead(self) {
            let (sender, receiver) = oneshot::channel();
            self.0.send(sender).await.unwrap();
            assert!(receiver.await.is_err(), "the test asked for this panic");
        }
    }

    #[tokio::test]
    async fn a_job_runs_once_per_term_and_restarts_after_a_panic() {
        let ((publish, leading), (started, mut runs)) = (watch::channel(None), mpsc::channel(8));
        tokio::spawn(supervise(ProbeJob(started), leading));
        let lead = async |term: Option<u64>| {
            publish.send_replace(term.map(CaughtUpTerm));
            tokio::task::yield_now().await;
        };
        lead(None).await;
        assert!(runs.is_empty());
        lead(Some(1)).await;
        let mut first = runs.recv().await.unwrap();
        lead(Some(1)).await;
        assert!(!first.is_closed(), "the same term does not interrupt the job");
        lead(Some(2)).await;
        first.closed().await;
        runs.recv().await.unwrap().send(()).unwrap();
        let mut restarted = runs.recv().await.unwrap();
        lead(None).await;
        restarted.closed().await;
        assert!(runs.is_empty());
    }

    #[tokio::test]
    async fn an_uncancelled_step_outlives_its_job() {
        let (done, is_done) = oneshot::channel();
        assert!(uncancelled(async move { done.send(()) }).now_or_never().is_none());
        is_done.await.unwrap();
    }
}
