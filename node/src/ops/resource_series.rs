//! The counters and gauges whose labels name a resource. The exporter cannot remove a series, so they are kept here.
//!
//! The series of a deleted resource go in two steps. They leave `/metrics` once scrapers have had time to see their last
//! values. The node's own readers compare totals over up to an hour, so the series leave memory only later.

use machine::resource::Kind;
use metrics::Key;
use metrics_exporter_prometheus::formatting::{sanitize_label_key, sanitize_label_value, write_type_line};
use parking_lot::{Mutex, RwLock};
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt::Write,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// The labels that name a resource. A metric has at most one, as its first label.
const LABELS: [(&str, SeriesOwner); 8] = [
    ("route", SeriesOwner::Document(Kind::Route)),
    ("upstream", SeriesOwner::Document(Kind::Upstream)),
    ("limit", SeriesOwner::Document(Kind::Limit)),
    ("issuer", SeriesOwner::Document(Kind::Issuer)),
    ("suspension", SeriesOwner::Document(Kind::Suspension)),
    ("policy", SeriesOwner::Document(Kind::Policy)),
    ("name", SeriesOwner::TargetName),
    ("consumer", SeriesOwner::Consumer),
];

/// What a label names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SeriesOwner {
    Document(Kind),
    /// The DNS name of a target.
    TargetName,
    Consumer,
}

/// How long the series of a deleted resource stay.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeriesRetention {
    pub(crate) shown: Duration,
    pub(crate) kept: Duration,
}

impl Default for SeriesRetention {
    /// Prometheus scrapes once a minute by default, and `apply --watch` lasts up to an hour.
    fn default() -> Self {
        Self { shown: Duration::from_secs(60), kept: Duration::from_secs(2 * 60 * 60) }
    }
}

/// A set of resources, each as its rendered label: `route="orders"`.
pub(super) type ResourceLabels = HashSet<String>;

/// The series of all resources: for each of [`LABELS`], by the resource's name.
#[derive(Default)]
pub(super) struct ResourceSeries([RwLock<HashMap<String, SeriesGroup>>; LABELS.len()]);

/// The series of one resource.
#[derive(Default)]
struct SeriesGroup {
    series: Vec<Arc<StoredSeries>>,
    /// Whether a handle was requested since the last sweep.
    is_requested: AtomicBool,
    absence: Mutex<Option<ResourceAbsence>>,
}

struct StoredSeries {
    key: Key,
    labels: String,
    is_counter: bool,
    /// A count, or the bits of a gauge's number.
    value: Arc<AtomicU64>,
}

#[derive(Clone, Copy)]
struct ResourceAbsence {
    /// The sum of the counters. Requests that outlast their route still add to it.
    counted: u64,
    shown_until: Instant,
    kept_until: Instant,
}

impl ResourceSeries {
    /// The value of a series, which is created if needed. `None` if the key names no resource.
    pub(super) fn get(&self, key: &Key, is_counter: bool) -> Option<Arc<AtomicU64>> {
        let label = key.labels().next()?;
        let groups = self.0.get(LABELS.iter().position(|(name, _)| *name == label.key())?)?;
        if let Some(value) = groups.read().get(label.value()).and_then(|group| group.find(key)) {
            return Some(value);
        }
        let mut groups = groups.write();
        let group = groups.entry(label.value().to_owned()).or_default();
        group.find(key).or_else(|| {
            let series = StoredSeries { key: key.clone(), labels: labels_text(key), is_counter, value: Arc::default() };
            let value = Arc::clone(&series.value);
            group.series.push(Arc::new(series));
            Some(value)
        })
    }

    /// Notes which resources exist, and removes the series whose time has ended. Returns the resources of those.
    pub(super) fn sweep(
        &self,
        exists: impl Fn(SeriesOwner, &str) -> bool,
        retention: SeriesRetention,
        now: Instant,
    ) -> ResourceLabels {
        let mut removed = ResourceLabels::new();
        for ((label, owner), groups) in LABELS.iter().zip(&self.0) {
            let has_ended = |(name, group): (&String, &SeriesGroup)| {
                // Requests without a route have the empty name.
                group.follow(name.is_empty() || exists(*owner, name), retention, now).then(|| name.clone())
            };
            let ended: Vec<String> = groups.read().iter().filter_map(has_ended).collect();
            for name in ended {
                let mut groups = groups.write();
                if groups.get(&name).is_some_and(SeriesGroup::is_unused) {
                    groups.remove(&name);
                    removed.insert(label_text(label, &name));
                }
            }
        }
        removed
    }

    /// The deleted resources whose series scrapers no longer get.
    pub(super) fn hidden(&self, now: Instant) -> ResourceLabels {
        let mut hidden = ResourceLabels::new();
        for ((label, _), groups) in LABELS.iter().zip(&self.0) {
            let is_hidden = |group: &SeriesGroup| group.absence.lock().is_some_and(|it| it.shown_until <= now);
            hidden.extend(groups.read().iter().filter(|it| is_hidden(it.1)).map(|(name, _)| label_text(label, name)));
        }
        hidden
    }

    /// Writes the series of the wanted metrics in the text format.
    pub(super) fn render(&self, text: &mut String, is_wanted: impl Fn(&str) -> bool, hidden: &ResourceLabels) {
        // A worker may need a new series, so the locks are not held while the text is written.
        let mut wanted = Vec::new();
        for ((_, owner), groups) in LABELS.iter().zip(&self.0) {
            let groups = groups.read();
            let all = groups.values().flat_map(|group| group.shown(*owner));
            wanted.extend(all.filter(|series| is_wanted(series.key.name())).cloned());
        }
        let mut metrics: BTreeMap<(&str, bool), String> = BTreeMap::new();
        for series in wanted.iter().filter(|series| !hidden.contains(first_label(&series.labels))) {
            let (name, labels, value) = (series.key.name(), &series.labels, series.value.load(Relaxed));
            let lines = metrics.entry((name, series.is_counter)).or_default();
            let _ = match series.is_counter {
                true => writeln!(lines, "{name}{{{labels}}} {value}"),
                false => writeln!(lines, "{name}{{{labels}}} {}", f64::from_bits(value)),
            };
        }
        for ((name, is_counter), lines) in metrics {
            write_type_line(text, name, None, None, if is_counter { "counter" } else { "gauge" });
            text.extend([lines.as_str(), "\n"]);
        }
    }
}

impl SeriesGroup {
    /// A route without any request shows only the counters from which alerts see its first failure.
    fn shown(&self, owner: SeriesOwner) -> impl Iterator<Item = &Arc<StoredSeries>> {
        let is_idle = owner == SeriesOwner::Document(Kind::Route)
            && self.series.iter().all(|series| !series.is_counter || series.value.load(Relaxed) == 0);
        let is_needed = |series: &StoredSeries| !series.is_counter || series.key.name() == metric_names::REQUESTS_TOTAL;
        self.series.iter().filter(move |series| !is_idle || is_needed(series))
    }

    fn find(&self, key: &Key) -> Option<Arc<AtomicU64>> {
        self.is_requested.store(true, Relaxed);
        let is_same = |series: &&Arc<StoredSeries>| series.key.get_hash() == key.get_hash() && series.key == *key;
        self.series.iter().find(is_same).map(|series| Arc::clone(&series.value))
    }

    /// Notes whether the resource exists. Returns whether its series may be removed.
    fn follow(&self, exists: bool, retention: SeriesRetention, now: Instant) -> bool {
        let (was_requested, mut absence) = (self.is_requested.swap(false, Relaxed), self.absence.lock());
        *absence = (!exists).then(|| {
            let counters = self.series.iter().filter(|series| series.is_counter);
            let counted = counters.map(|series| series.value.load(Relaxed)).fold(0, u64::wrapping_add);
            let new = ResourceAbsence { counted, shown_until: now + retention.shown, kept_until: now + retention.kept };
            absence.filter(|known| known.counted == counted).unwrap_or(new)
        });
        !was_requested && absence.is_some_and(|it| it.kept_until <= now)
    }

    /// A series whose handle is still held must stay, or a route of the same name could count into one that is gone.
    fn is_unused(&self) -> bool {
        !self.is_requested.load(Relaxed) && self.series.iter().all(|series| Arc::strong_count(&series.value) == 1)
    }
}

/// The labels of a key in the text format, without braces.
pub(super) fn labels_text(key: &Key) -> String {
    key.labels().map(|label| label_text(label.key(), label.value())).collect::<Vec<_>>().join(",")
}

/// The first of such labels. The names of resources contain no commas.
pub(super) fn first_label(labels: &str) -> &str {
    labels.split(',').next().unwrap_or_default()
}

fn label_text(name: &str, value: &str) -> String {
    format!("{}=\"{}\"", sanitize_label_key(name), sanitize_label_value(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics::Label;

    /// A new label must be classified, or its series would stay after their resource is deleted.
    #[test]
    fn every_label_names_a_resource_or_has_few_values() {
        // The series of a certificate or of rules that are gone have a value that says so, for their alerts.
        let others = "action cause certificate class code commit decision digest direction job_name kind listener mode opt_out outcome \
            part priority problem reason result role scope severity signal stage state status version waiting_for worker";
        for metric in metric_names::ALL {
            for (place, label) in metric.labels.iter().enumerate() {
                let names_resource = place == 0 && LABELS.iter().any(|(name, _)| name == label);
                assert!(names_resource || others.split(' ').any(|other| other == *label), "{}: {label}", metric.name);
            }
        }
    }

    #[test]
    fn series_stay_while_they_count_or_are_held() {
        let (all, began, retention) = (ResourceSeries::default(), Instant::now(), SeriesRetention::default());
        let handle = all.get(&Key::from_parts("calls_total", vec![Label::new("route", "a")]), true).unwrap();
        let at = |minutes: u64| began + Duration::from_secs(minutes * 60);
        let sweep = |exists, minutes| all.sweep(|_, _| exists, retention, at(minutes)).len();
        assert_eq!([sweep(false, 0), all.hidden(at(0)).len(), all.hidden(at(1)).len()], [0, 0, 1]);
        handle.fetch_add(1, Relaxed);
        assert_eq!([sweep(false, 2), all.hidden(at(2)).len(), all.hidden(at(3)).len()], [0, 0, 1]);
        assert_eq!([sweep(true, 4), all.hidden(at(5)).len()], [0, 0]);
        assert_eq!([sweep(false, 5), sweep(false, 200)], [0, 0]);
        drop(handle);
        assert_eq!(sweep(false, 201), 1);
    }
}
