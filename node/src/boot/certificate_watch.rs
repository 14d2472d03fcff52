//! Puts renewed certificate files into effect: those of the HTTPS listener, and the node's own if an outside CA signs
//! it. Contents are compared, because a renamed file or a swapped link need not look newer.

use super::BootError;
use crate::{certificate_files::CertificateStore, config::TlsListener, outside_file::OutsideFile};
use clock::SystemClock;
use console::ConsoleTls;
use gateway::GatewayHandle;
use parking_lot::Mutex;
use pki::{PEM_BYTES_MAX, PkiError, identity::NodeIdentity, outside::Holder, trust::Trust};
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::{task::spawn_blocking, time::sleep};

/// How often the files are read, so that a change takes effect within 5 s.
const INTERVAL: Duration = Duration::from_secs(4);

/// The files of the HTTPS listener, and the listeners that use them. Clones share them.
#[derive(Clone)]
pub(super) struct CertificateWatch {
    /// Locked only on blocking threads.
    store: Arc<Mutex<CertificateStore>>,
    gateway: GatewayHandle,
    console: Option<ConsoleTls>,
}

/// Loads the files of the HTTPS listener and serves those that are usable. One bad file must not take down the other
/// host names when all nodes restart after a power cut.
pub(super) fn open(files: &TlsListener) -> Result<CertificateStore, BootError> {
    let mut store = CertificateStore::new(files);
    let errors = store.read(SystemClock.utc_ms());
    if store.certificates().is_none() {
        return Err(BootError::Certificates(errors));
    }
    for error in errors {
        tracing::error!(
            %error,
            "a certificate of the HTTPS listener cannot be used, and connections for its names fail until it is fixed"
        );
    }
    Ok(store)
}

impl CertificateWatch {
    pub(super) fn new(store: CertificateStore, gateway: &GatewayHandle, console: Option<ConsoleTls>) -> Self {
        Self { store: Arc::new(Mutex::new(store)), gateway: gateway.clone(), console }
    }

    /// Reloads the files whenever they have changed. Runs until aborted.
    pub(super) async fn follow(self) {
        loop {
            sleep(INTERVAL).await;
            self.load(|store| store.read_if_changed(SystemClock.utc_ms())).await;
        }
    }

    /// Reloads the files now.
    pub(super) async fn reload(&self) {
        self.load(|store| Some(store.read(SystemClock.utc_ms()))).await;
    }

    async fn load(&self, read: fn(&mut CertificateStore) -> Option<Vec<PkiError>>) {
        let watch = self.clone();
        let loading = spawn_blocking(move || {
            let mut store = watch.store.lock();
            if let Some(errors) = read(&mut store) {
                watch.serve(&store, &errors);
            }
        });
        // After a panic, the previous certificates stay in use.
        let _ = loading.await;
    }

    fn serve(&self, store: &CertificateStore, errors: &[PkiError]) {
        for error in errors {
            tracing::error!(
                %error,
                "a file of the HTTPS listener cannot be used: its last working version stays in force until it is fixed"
            );
        }
        let Some(certificates) = store.certificates() else { return };
        if let (Some(console), Ok(config)) = (&self.console, gateway::listen::server_config(&certificates)) {
            console.replace(config);
        }
        match self.gateway.reload_certificates(certificates) {
            Ok(()) => tracing::info!(unusable = errors.len(), "the certificate files were reloaded"),
            Err(error) => {
                tracing::error!(%error, "the gateway's certificates could not be reloaded: the previous ones stay in use")
            }
        }
    }
}

/// Reloads the node's own certificate whenever `quorate certificate install` has replaced it. Runs until aborted.
pub(super) async fn follow_own(identity: NodeIdentity, trust: Trust, data_dir: PathBuf) {
    if !identity.signed_outside {
        return;
    }
    let (file, mut loaded) = (OutsideFile::new(data_dir.join("pki/node.pem"), 4 * PEM_BYTES_MAX), None);
    loop {
        let content = Some(file.read().await);
        // The first round reloads too: a node can wait for its cluster for hours before it gets here.
        if content != loaded {
            reload_own(&identity, &trust);
            loaded = content;
        }
        sleep(INTERVAL).await;
    }
}

/// Reloads the node's own certificate, and uses it only if peers would accept it.
pub(super) fn reload_own(identity: &NodeIdentity, trust: &Trust) {
    let holder = Holder::Node { cluster: &identity.cluster, id: identity.node };
    let reloaded = trust.reload(|node, authorities| {
        holder.check(&node.leaf, Some(&node.key), authorities, SystemClock.utc_ms()).map(drop).map_err(|error| {
            PkiError::Certificate(format!("the certificate in the data directory cannot be used: {error}"))
        })
    });
    match reloaded {
        Ok(()) => tracing::info!("the node's certificate was reloaded"),
        Err(error) => {
            tracing::error!(%error, "the node's certificate could not be reloaded: the previous one stays in use")
        }
    }
}
