//! Runs heavy admin work (parsing, validating and planning resource files, exports, long lists) on blocking threads, so
//! that it does not delay requests. The work is bounded, because the same machine serves traffic and even a viewer can
//! trigger most of it.

use super::CallingOperator;
use machine::Name;
use parking_lot::Mutex;
use pki::problem::Problem;
use std::{collections::HashMap, sync::Arc};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::Code;

/// Concurrent jobs per node. Each operator runs at most one, so a single operator can never starve the others.
const RUNNING_MAX: usize = 2;

/// Jobs per operator, including the running one. Enough for a pipeline that checks several files in parallel, while
/// bounding the memory that their requests hold.
const ADMITTED_MAX: usize = 8;

/// Runs jobs. Clones share the limits.
#[derive(Clone)]
pub(super) struct Jobs {
    running: Arc<Semaphore>,
    /// The operators that have jobs.
    operators: Arc<Mutex<HashMap<Name, OperatorShare>>>,
}

/// One operator's job permits.
struct OperatorShare {
    /// One permit for each job, running or waiting.
    admitted: Arc<Semaphore>,
    /// A single permit, held by the operator's running job.
    turn: Arc<Semaphore>,
}

impl Default for Jobs {
    fn default() -> Self {
        Self { running: Arc::new(Semaphore::new(RUNNING_MAX)), operators: Arc::default() }
    }
}

impl Default for OperatorShare {
    fn default() -> Self {
        Self { admitted: Arc::new(Semaphore::new(ADMITTED_MAX)), turn: Arc::new(Semaphore::new(1)) }
    }
}

impl Jobs {
    /// Runs a job once it gets its permits. The job's token is cancelled when the client disconnects.
    ///
    /// # Errors
    /// The operator has too many jobs on this node already.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        caller: &CallingOperator,
        work: impl FnOnce(&CancellationToken) -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let (admitted, turn) = self.admit(&caller.name)?;
        let closed = |_| Problem::internal("this node is stopping");
        let turn = turn.acquire_owned().await.map_err(closed)?;
        let running = Arc::clone(&self.running).acquire_owned().await.map_err(closed)?;
        let abandoned = CancellationToken::default();
        let _waiting = abandoned.clone().drop_guard();
        let job = tokio::task::spawn_blocking(move || {
            // Released when the work finishes, which can be after the client has disconnected.
            let _permits = (admitted, turn, running);
            work(&abandoned)
        });
        job.await.map_err(|_| Problem::internal("the operation failed on this node: see its log"))
    }

    fn admit(&self, operator: &Name) -> Result<(OwnedSemaphorePermit, Arc<Semaphore>), Problem> {
        let mut operators = self.operators.lock();
        operators.retain(|_, share| share.admitted.available_permits() < ADMITTED_MAX);
        let share = operators.entry(operator.clone()).or_default();
        match Arc::clone(&share.admitted).try_acquire_owned() {
            Ok(admitted) => Ok((admitted, Arc::clone(&share.turn))),
            Err(_) => {
                let message =
                    format!("operator {operator} already has {ADMITTED_MAX} files or lists waiting on this node");
                Err(Problem::new(Code::Unavailable, "overloaded", message).hint("wait until they are done"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::operator::Role;
    use std::{sync::mpsc, time::Duration};

    fn operator(name: &str) -> CallingOperator {
        CallingOperator {
            name: Name::new(name).unwrap(),
            role: Role::Viewer,
            team: None,
            certificate_sha256: [0; 32],
            written: Default::default(),
        }
    }

    /// Starts a job that runs until its sender is dropped, and waits until it runs.
    async fn start(jobs: &Jobs, name: &str) -> (tokio::task::JoinHandle<()>, mpsc::Sender<()>) {
        let (end, ended) = mpsc::channel::<()>();
        let (began, begins) = tokio::sync::oneshot::channel();
        let (jobs, caller) = (jobs.clone(), operator(name));
        let job = tokio::spawn(async move {
            let work = move |_: &CancellationToken| {
                began.send(()).unwrap();
                ended.recv().unwrap_err();
            };
            jobs.run(&caller, work).await.unwrap();
        });
        begins.await.unwrap();
        (job, end)
    }

    #[tokio::test]
    async fn one_operator_cannot_use_up_all_job_capacity() {
        let jobs = Jobs::default();
        let (first, end) = start(&jobs, "busy").await;
        let mut waiting = Vec::new();
        for _ in 1..ADMITTED_MAX {
            let jobs = jobs.clone();
            waiting.push(tokio::spawn(async move { jobs.run(&operator("busy"), |_| ()).await }));
        }
        while jobs.operators.lock()["busy"].admitted.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        let refused = jobs.run(&operator("busy"), |_| ()).await.unwrap_err();
        assert_eq!(tonic::Status::from(refused).code(), Code::Unavailable);
        jobs.run(&operator("other"), |_| ()).await.unwrap();
        drop(end);
        first.await.unwrap();
        for job in waiting {
            job.await.unwrap().unwrap();
        }
    }

    #[tokio::test]
    async fn at_most_two_jobs_run_at_once() {
        let jobs = Jobs::default();
        let (one, two) = (start(&jobs, "one").await, start(&jobs, "two").await);
        let caller = operator("three");
        let mut third = std::pin::pin!(jobs.run(&caller, |_| ()));
        assert!(futures::poll!(&mut third).is_pending());
        assert_eq!(jobs.running.available_permits(), 0);
        drop((one.1, two.1));
        third.await.unwrap();
    }

    #[tokio::test]
    async fn a_job_is_cancelled_when_its_client_disconnects() {
        let jobs = Jobs::default();
        let (began, begins) = tokio::sync::oneshot::channel();
        let (say, heard) = mpsc::channel();
        let (of_client, caller) = (jobs.clone(), operator("gone"));
        let client = tokio::spawn(async move {
            let work = move |abandoned: &CancellationToken| {
                began.send(()).unwrap();
                while !abandoned.is_cancelled() {
                    std::thread::yield_now();
                }
                say.send(()).unwrap();
            };
            of_client.run(&caller, work).await
        });
        begins.await.unwrap();
        client.abort();
        tokio::task::spawn_blocking(move || heard.recv_timeout(Duration::from_secs(30)).unwrap()).await.unwrap();
    }
}
