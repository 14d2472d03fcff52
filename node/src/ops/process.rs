//! The metrics that Prometheus expects of every process: CPU time, memory, files and threads.

use std::fmt::Write;

/// Writes the process metrics in the text format. Values that the system does not provide are left out.
pub(super) fn render(text: &mut String) {
    let process = metrics_process::collector::collect();
    let number = |value: Option<u64>| value.map(super::metrics::number);
    for (name, kind, value) in [
        ("process_cpu_seconds_total", "counter", process.cpu_seconds_total),
        ("process_resident_memory_bytes", "gauge", number(process.resident_memory_bytes)),
        ("process_virtual_memory_bytes", "gauge", number(process.virtual_memory_bytes)),
        ("process_open_fds", "gauge", number(process.open_fds)),
        ("process_max_fds", "gauge", number(process.max_fds)),
        ("process_start_time_seconds", "gauge", number(process.start_time_seconds)),
        ("process_threads", "gauge", number(process.threads)),
    ] {
        if let Some(value) = value {
            let _ = writeln!(text, "# TYPE {name} {kind}\n{name} {value}\n");
        }
    }
}
