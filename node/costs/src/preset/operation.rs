//! The operation that a request's path names, and whether its response can report what it costs. Compatible servers add
//! operations of their own, and a route can rewrite paths, so an unknown operation is accepted.

use super::Preset;

/// Operations that run within their request, or only stop or check work. They are accepted below any path.
const ACCEPTED: &[&str] = &[
    "completions",
    "responses",
    "compact",
    "embeddings",
    "moderations",
    "rerank",
    "decisions",
    "messages",
    "interactions",
    "generatecontent",
    "streamgeneratecontent",
    "embedcontent",
    "batchembedcontents",
    "cachedcontents",
    "predict",
    "rawpredict",
    "streamrawpredict",
    "counttokens",
    "computetokens",
    "inputtokens",
    "transcriptions",
    "speech",
    "generations",
    "cancel",
    "pause",
    "stop",
    "archive",
    "hangup",
    "reject",
    "validate",
];

const BATCH: &str = "a batch does not report its usage, so it cannot be metered: send single requests";
const SESSION: &str = "a session or run continues after its response, so it cannot be metered: send single requests";
const JOB: &str = "a job does not report its usage, so it cannot be metered: ask for a route without a cost preset";
const CREDENTIAL: &str = "calls with a credential of the provider cannot be metered: send each call to this gateway";

/// The segments of a path, without what servers may ignore: letter case, `_` and `-`, parameters and empty segments.
pub(super) struct OperationPath(Vec<String>);

impl OperationPath {
    /// Reads a percent-decoded path.
    pub(super) fn new(path: &str) -> Self {
        let mut segments = Vec::new();
        // A proxy behind the gateway may decode the path before it looks for the query.
        for segment in path.split(['?', '#']).next().unwrap_or_default().split(['/', '\\']) {
            match segment.split(';').next().unwrap_or_default().trim() {
                ".." => drop(segments.pop()),
                segment => segments.extend(segment.split(':').map(word).filter(|word| !word.is_empty())),
            }
        }
        // What precedes the API's version belongs to the upstream's address.
        let is_version = |word: &String| word.strip_prefix('v').is_some_and(|rest| rest.starts_with(char::is_numeric));
        segments.drain(..segments.iter().position(is_version).unwrap_or(0));
        Self(segments)
    }

    /// The last segment, or the part after Google's colon.
    pub(super) fn operation(&self) -> &str {
        self.0.last().map_or("", String::as_str)
    }

    /// Whether the operation is in this group, such as `images`.
    pub(super) fn is_in(&self, group: &str) -> bool {
        self.0.iter().rev().nth(1).is_some_and(|segment| segment == group)
    }

    /// Why a write to this path cannot be metered, as a sentence for the client.
    pub(super) fn unmetered(&self, preset: Preset) -> Option<&'static str> {
        if ACCEPTED.contains(&self.operation()) {
            return None;
        }
        self.0.iter().rev().find_map(|segment| match segment.as_str() {
            "batches" | "batchgeneratecontent" | "asyncbatchembedcontent" | "batchpredictionjobs" => Some(BATCH),
            "modelinvocationjob" => Some(BATCH),
            "realtime" | "live" | "sessions" | "runs" | "bidigeneratecontent" | "reasoningengines" => Some(SESSION),
            "automations" | "triggers" | "dreams" => Some(SESSION),
            // Anthropic's deployments run agents on a schedule. Azure's are models.
            "deployments" if preset == Preset::Anthropic => Some(SESSION),
            "finetuning" | "finetunes" | "tuningjobs" | "tunedmodels" | "customjobs" | "pipelinejobs" => Some(JOB),
            "videos" | "predictlongrunning" | "asyncinvoke" | "uploadtofilesearchstore" | "importfile" => Some(JOB),
            "clientsecrets" | "authtokens" | "apikeys" | "adminapikeys" | "serviceaccounts" => Some(CREDENTIAL),
            "key" | "keys" | "revealtoken" | "rotatetoken" => Some(CREDENTIAL),
            _ => None,
        })
    }
}

/// The letters and digits of a segment, without a format suffix.
fn word(segment: &str) -> String {
    let mut word = segment.to_ascii_lowercase();
    word.truncate(word.strip_suffix(".json").unwrap_or(&word).len());
    word.retain(char::is_alphanumeric);
    word
}
