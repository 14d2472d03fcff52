//! The metrics that Prometheus expects of every process: CPU time, memory, files and threads.

use std::fmt::Write;

/// Writes the process metrics in the text format. Values that the system does not provide are left out.
pub(super) fn render(text: &mut String) {
    let process = metrics_process::collector::collect();
    let number = |value: Option<u64>| value.map(super::metrics::number);
    for (name, kind, value) in [
        (metric_names::PROCESS_CPU_SECONDS_TOTAL, "counter", process.cpu_seconds_total),
        (metric_names::PROCESS_RESIDENT_MEMORY_BYTES, "gauge", number(process.resident_memory_bytes)),
        (metric_names::PROCESS_VIRTUAL_MEMORY_BYTES, "gauge", number(process.virtual_memory_bytes)),
        (metric_names::PROCESS_OPEN_FDS, "gauge", number(process.open_fds)),
        (metric_names::PROCESS_MAX_FDS, "gauge", number(process.max_fds)),
        (metric_names::PROCESS_START_TIME_SECONDS, "gauge", number(process.start_time_seconds)),
        (metric_names::PROCESS_THREADS, "gauge", number(process.threads)),
    ] {
        if let Some(value) = value {
            let _ = writeln!(text, "# TYPE {name} {kind}\n{name} {value}\n");
        }
    }
}
