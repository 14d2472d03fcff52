//! Ctrl-C, and the signal with which a pipeline cancels a job, for commands that have something left to do then.

use crate::exit::Failure;
use tokio::signal::unix::{SignalKind, signal};

/// Waits for either signal, and says that `what` was interrupted. From this call on, neither ends the process.
pub fn interruption(what: &str) -> impl Future<Output = Failure> {
    let signals = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
    async move {
        let (Ok(mut interrupt), Ok(mut terminate)) = signals else { return std::future::pending().await };
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        Failure::local(format!("{what} was interrupted"))
    }
}

/// Drops `work` at a signal, which removes its staged files, and fails with `hint`. It must not wait for the terminal.
pub async fn interruptible<T>(work: impl Future<Output = Result<T, Failure>>, hint: &str) -> Result<T, Failure> {
    tokio::select! {
        failure = interruption("the command") => Err(failure.with_hint(hint)),
        result = work => result,
    }
}
