//! What the node asks of the running access log: to reopen its file, and whether it works.

use super::GatewayHandle;
use crate::listen::ListenerAddresses;

impl GatewayHandle {
    /// Reopens the file of the access log, after a rotation has renamed it.
    pub fn reopen_access_log(&self) {
        self.running().log.reopen();
    }

    /// Why the access log is not being written, in words that follow its name.
    #[must_use]
    pub fn access_log_fault(&self) -> Option<String> {
        self.running().log.progress.fault()
    }

    /// Why routes with `log: required` are rejected, or would be, in words that follow the name of the access log.
    #[must_use]
    pub fn required_log_fault(&self) -> Option<String> {
        let ListenerAddresses { plain, tls, decisions } = self.addresses();
        plain.or(tls).or(decisions).and_then(|_| self.running().log.required_fault())
    }
}
