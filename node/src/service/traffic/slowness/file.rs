//! The file `latencies` in the data directory: the baselines, so that a node that restarts during an incident does not
//! learn it as usual. Nothing depends on the file, and nothing waits for it to be written.

use super::{ROUTES_MAX, SlownessDetector, TARGETS_MAX, baseline::LatencyHistogram, series::LatencySeries};
use clock::SystemClock;
use machine::Name;
use pki::private_files::PrivateFiles;
use serde::{Deserialize, Serialize};
use std::thread::{self, JoinHandle};

const FILE: &str = "latencies";
/// The time between two writes, and the shorter time after which new baselines are written.
const SAVE_MS: u64 = 10 * 60_000;
const SAVE_NEW_MS: u64 = 30_000;
/// An older file is ignored, because the routes may have changed on purpose meanwhile.
const AGE_MAX_MS: u64 = 60 * 60_000;

/// The file, and what was last written to it.
pub(super) struct BaselineFile {
    files: PrivateFiles,
    saved_ms: u64,
    saved_baselines: usize,
    writing: Option<JoinHandle<()>>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SavedBaselines {
    /// Milliseconds since 1970.
    at_ms: u64,
    routes: Vec<(String, LatencyHistogram)>,
    /// By route, upstream and URL.
    targets: Vec<([String; 3], LatencyHistogram)>,
}

impl BaselineFile {
    pub(super) fn new(files: PrivateFiles) -> Self {
        Self { files, saved_ms: 0, saved_baselines: 0, writing: None }
    }

    /// The baselines of the previous process. None if the file is absent, damaged or old.
    pub(super) async fn read(&self) -> SlownessDetector {
        let files = self.files.clone();
        let read = move || {
            let text = files.read(FILE).ok()??;
            Some(serde_json::from_slice::<SavedBaselines>(&text).ok()?.restore(SystemClock.utc_ms()))
        };
        tokio::task::spawn_blocking(read).await.ok().flatten().unwrap_or_default()
    }

    /// Begins to write the file, unless the last write is recent or still runs.
    pub(super) fn save_if_due(&mut self, detector: &SlownessDetector, now_ms: u64) {
        let baselines = detector.routes.values().filter_map(LatencySeries::baseline).count();
        let pause_ms = if baselines > self.saved_baselines { SAVE_NEW_MS } else { SAVE_MS };
        let is_busy = self.writing.as_ref().is_some_and(|thread| !thread.is_finished());
        if baselines == 0 || now_ms < self.saved_ms + pause_ms || is_busy {
            return;
        }
        (self.saved_ms, self.saved_baselines) = (now_ms, baselines);
        let (files, saved) = (self.files.clone(), SavedBaselines::of(detector, SystemClock.utc_ms()));
        let write = move || {
            let Ok(bytes) = serde_json::to_vec(&saved) else { return };
            if let Err(error) = files.write(FILE, &bytes) {
                tracing::warn!(%error, "cannot save the usual latencies: a restart would have to learn them again");
            }
        };
        self.writing = thread::Builder::new().name("latencies".to_owned()).spawn(write).ok();
    }
}

impl SavedBaselines {
    pub(super) fn of(detector: &SlownessDetector, at_ms: u64) -> Self {
        let routes =
            detector.routes.iter().filter_map(|(route, series)| Some((route.to_string(), series.baseline()?.clone())));
        let targets = detector.targets.iter().filter_map(|((route, upstream, url), series)| {
            Some(([route.to_string(), upstream.to_string(), url.to_string()], series.baseline()?.clone()))
        });
        Self { at_ms, routes: routes.collect(), targets: targets.collect() }
    }

    pub(super) fn restore(self, utc_ms: u64) -> SlownessDetector {
        if utc_ms.abs_diff(self.at_ms) > AGE_MAX_MS {
            return SlownessDetector::default();
        }
        let routes = (self.routes.into_iter().take(ROUTES_MAX))
            .filter_map(|(route, usual)| Some((Name::new(&route).ok()?, LatencySeries::restored(usual))));
        let targets = self.targets.into_iter().take(TARGETS_MAX).filter_map(|([route, upstream, url], usual)| {
            Some(((Name::new(&route).ok()?, Name::new(&upstream).ok()?, url.into()), LatencySeries::restored(usual)))
        });
        SlownessDetector { routes: routes.collect(), targets: targets.collect() }
    }
}
