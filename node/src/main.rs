//! The program `quorate`: parses the command line and dispatches. The commands are implemented in the library.

use clap::{CommandFactory, Parser};
use clock::SystemClock;
use quorate::{
    admin_log, boot,
    command::{dev, init, inspect, join, migrate, operators, renew, restore, start_hint},
    command_line::{self, CertificateVerb, Init, LocalOperatorsVerb, LocalSnapshotVerb, NodeCommand, NodeCommandLine},
    config::{self, NodeConfig, check, value::TelemetrySignal},
    faults, isolation, logging,
    ops::telemetry,
    ownership::DirectoryOwner,
};
use std::{
    io::Write,
    panic::{self, AssertUnwindSafe},
    path::{Path, PathBuf},
    process::ExitCode,
};
use units::credentials::redacted;

/// mimalloc suits the workload: many small, short-lived allocations on many threads.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The exit code of a Rust program that has panicked.
const PANICKED: u8 = 101;
/// The exit code of a node without usable data (`EX_CONFIG`). The systemd unit does not restart it.
const NO_DATA: u8 = 78;

fn main() -> ExitCode {
    let line = match NodeCommandLine::try_parse() {
        Ok(line) => line,
        Err(error) => return misused(&error),
    };
    let obeyed = line.unsafe_test_faults.map_or(Ok(()), faults::obey);
    let performing = || obeyed.map_err(anyhow::Error::from).and_then(|()| perform(line.command));
    // The message of a panic may still be in the log's queue.
    let (code, last) = match panic::catch_unwind(AssertUnwindSafe(performing)) {
        Ok(Ok(())) => (ExitCode::SUCCESS, None),
        Ok(Err(error)) => {
            let lacks_data = error.downcast_ref().is_some_and(boot::BootError::lacks_data);
            let code = if lacks_data { ExitCode::from(NO_DATA) } else { ExitCode::FAILURE };
            (code, Some(format!("quorate: {}\n", units::text::escaped(&redacted(&error.to_string())))))
        }
        Err(_) => (ExitCode::from(PANICKED), None),
    };
    admin_log::finish();
    logging::finish(last);
    code
}

/// Prints help, the version or a usage error. The error may quote a join token that is in the wrong place.
fn misused(error: &clap::Error) -> ExitCode {
    let text = error.to_string();
    let shown = redacted(&text);
    let _ =
        if error.use_stderr() && shown != text { std::io::stderr().write_all(shown.as_bytes()) } else { error.print() };
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(u8::MAX))
}

fn perform(command: NodeCommand) -> anyhow::Result<()> {
    let clock = SystemClock;
    match command {
        NodeCommand::Dev(options) => {
            if let Some(folder) = &options.data_dir {
                let owner = DirectoryOwner::of(folder);
                owner.check_run(&folder.join("dev.json"), || format!("{}quorate dev …", owner.run_as()))?;
            }
            runtime()?.block_on(dev::run(&options))?;
        }
        NodeCommand::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut NodeCommandLine::command(), "quorate", &mut script);
            print(&String::from_utf8_lossy(&script))?;
        }
        NodeCommand::Man { folder } => std::fs::create_dir_all(&folder)
            .and_then(|()| clap_mangen::generate_to(NodeCommandLine::command(), &folder))
            .map_err(|error| anyhow::anyhow!("cannot write man pages into {}: {error}", folder.display()))?,
        NodeCommand::Init(options) => print(&begin(*options, clock)?)?,
        NodeCommand::Join(options) => {
            let command_line::JoinArgs { config, settings, joining, certificate, csr_out, output } = *options;
            let settings = config::load(config.as_deref(), settings)?;
            logging::start(&settings.log, None);
            let joined = prepare(&settings, || {
                Ok(match (certificate, csr_out) {
                    (Some(certificate), _) => join::finish(&settings, &certificate, clock)?,
                    (None, Some(file)) => runtime()?.block_on(join::request(&settings, joining, &file, clock))?,
                    (None, None) => runtime()?.block_on(join::join(&settings, joining, clock))?,
                })
            })?;
            print(&joined.report(&settings, config.as_deref(), output))?;
        }
        NodeCommand::Run(options) => {
            logging::detach()?;
            let mut settings = config::load(options.config.as_deref(), options.settings)?;
            settings.peers.extend(options.joining.peers.iter().cloned());
            let join = join::wish(options.joining)?;
            let (owner, joins) = (DirectoryOwner::of(&settings.data_dir), join.is_some());
            // Machine templates start a node as root with a join token, and no operator is there to read an error.
            if !joins {
                owner.check_run(&settings.data_dir.join("log"), || {
                    start_hint::here(&settings, options.config.as_deref())
                })?;
            }
            let sends_log =
                settings.telemetry.as_ref().is_some_and(|told| told.signals.contains(&TelemetrySignal::Logs));
            logging::start(&settings.log, sends_log.then(telemetry::log_layer));
            for (setting, warning) in config::unserved_addresses(&settings) {
                tracing::warn!("{setting}: {warning}");
            }
            for variable in config::ignored_variables() {
                tracing::warn!(variable, "this environment variable is not a setting: see `quorate run --help`");
            }
            if let Some(file) = options.unsafe_test_faults {
                faults::obey(file)?;
            }
            let running = boot::RunOptions { join, stop_with_stdin: options.stop_with_stdin };
            let runtime = runtime()?;
            let ran = runtime.block_on(boot::run(settings, running));
            // A read of standard input cannot be interrupted, so a stopped node does not wait for it.
            runtime.shutdown_background();
            if joins && let Err(error) = owner.take_over() {
                tracing::warn!(%error, "the files that root created do not belong to the data directory's owner yet");
            }
            ran?;
        }
        NodeCommand::Check(options) => {
            let variables = units::variables::FileVariables::from_options(&options.variable_files, &options.variables)
                .map_err(anyhow::Error::msg)?;
            if options.upgrade {
                let checked = check::upgrade::check(&options.files, variables.as_ref(), clock);
                let report = checked.map_err(anyhow::Error::msg)?;
                print(&report.to_string())?;
                print(&format!("{}\n", report.verdict().map_err(anyhow::Error::msg)?))?;
                return Ok(());
            }
            let checked = check::check_all(&options.files, variables.as_ref(), clock).map_err(anyhow::Error::msg)?;
            let names: Vec<String> = options.files.iter().map(|file| file.display().to_string()).collect();
            print(&format!("{}: {checked}\n", names.join(", ")))?;
            let (check::Checked::NodeSettings { warnings, .. } | check::Checked::Resources { warnings, .. }) = checked;
            warnings.iter().try_for_each(|warning| writeln!(std::io::stderr(), "warning: {warning}"))?;
        }
        NodeCommand::Schema => print(&resources::json_schema())?,
        NodeCommand::Import(options) => import::command::perform(&options)?,
        NodeCommand::Certificate(CertificateVerb::Request { csr_out, config, settings }) => {
            let settings = config::load(config.as_deref(), *settings)?;
            print(&prepare(&settings, || Ok(renew::request(&settings, config.as_deref(), &csr_out)?))?)?;
        }
        NodeCommand::Certificate(CertificateVerb::Install { certificate, config, settings }) => {
            let settings = config::load(config.as_deref(), *settings)?;
            print(&prepare(&settings, || Ok(renew::install(&settings, &certificate, clock)?))?)?;
        }
        NodeCommand::Migrate(options) => {
            let settings = config::load(options.config.as_deref(), options.settings.clone())?;
            print(&prepare(&settings, || Ok(migrate::migrate(&settings, &options)?))?)?;
        }
        NodeCommand::ServeIsolated { duration, config, settings } => {
            let settings = config::load(config.as_deref(), *settings)?;
            print(&isolation::order::give(&settings.data_dir, duration)?)?;
        }
        NodeCommand::Recover(options) => {
            let settings = config::load(options.config.as_deref(), options.settings)?;
            let target = restore::RestoreTarget::SameCluster { is_confirmed: options.force_new_cluster };
            recover(&settings, target, &options.surviving, options.config.as_deref(), options.output)?;
        }
        NodeCommand::Snapshot(LocalSnapshotVerb::Inspect { file, keys, output }) => {
            print(&inspect::report(&file, keys, output)?)?
        }
        NodeCommand::Snapshot(LocalSnapshotVerb::Audit { file, keys }) => print(&inspect::audit(&file, keys)?)?,
        NodeCommand::Operators(LocalOperatorsVerb::Create { operator, role, config, context_dir, settings }) => {
            let settings = config::load(config.as_deref(), *settings)?;
            let making = operators::create(&settings, &operator, role.into(), context_dir, clock);
            let context = runtime()?.block_on(making)?;
            print(&operators::report(&context, role.into()))?;
        }
        NodeCommand::Snapshot(LocalSnapshotVerb::Restore(options)) => {
            let command_line::RestoreArgs { file, config, operator, context_dir, token_ttl, output, .. } = &*options;
            let settings = config::load(config.as_deref(), options.settings.clone())?;
            let new = init::NewCluster::from_options(operator, context_dir.clone(), *token_ttl, None)?;
            let target = restore::RestoreTarget::NewCluster {
                backup: file,
                accept_loss_after: options.accept_loss_after,
                new: &new,
                quotas: match (options.exhaust_quotas, options.reset_quotas) {
                    (true, _) => restore::QuotaRestore::Exhaust,
                    (false, true) => restore::QuotaRestore::Reset,
                    (false, false) => restore::QuotaRestore::Continue,
                },
            };
            recover(&settings, target, &options.surviving, config.as_deref(), *output)?;
        }
    }
    Ok(())
}

/// `quorate recover` and `quorate snapshot restore`.
fn recover(
    settings: &NodeConfig,
    target: restore::RestoreTarget<'_>,
    surviving: &[PathBuf],
    config: Option<&Path>,
    output: command_line::Output,
) -> anyhow::Result<()> {
    let outcome = prepare(settings, || Ok(restore::restore(settings, target, surviving, SystemClock)?))?;
    print(&outcome.report(settings, config, output))?;
    Ok(std::io::stderr().write_all(outcome.warnings().as_bytes())?)
}

/// `quorate init`, with certificates signed by the cluster or externally.
fn begin(options: Init, clock: SystemClock) -> anyhow::Result<String> {
    let config = options.config.as_deref();
    let settings = config::load(config, options.settings)?;
    let inside = options.ca_certificate.clone().zip(options.ca_key);
    let new = init::NewCluster::from_options(&options.operator, options.context_dir, options.token_ttl, inside)?;
    if let Some((authority, folder)) = options.ca_certificate.zip(options.csr_out) {
        let begun = prepare(&settings, || Ok(init::outside::request(&settings, &new, &authority, &folder, clock)?))?;
        return Ok(begun.report(&settings, config, options.output));
    }
    let prepared = prepare(&settings, || {
        Ok(match options.certificate.zip(options.operator_certificate) {
            Some((node, operator)) => init::outside::finish(&settings, &new, &node, &operator, clock)?,
            None => init::init(&settings, &new, clock)?,
        })
    })?;
    Ok(prepared.report(&settings, config, options.output))
}

/// Runs `work` on a node's data directory. If root runs it, the new files are then given to the directory's owner.
fn prepare<T>(settings: &NodeConfig, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let owner = DirectoryOwner::of(&settings.data_dir);
    let done = work();
    if let Err(error) = owner.take_over() {
        let folder = settings.data_dir.display();
        let what = format!("quorate: the files that root created in {folder} do not belong to its owner yet: {error}");
        writeln!(std::io::stderr(), "{what}")?;
    }
    done
}

/// The control plane's runtime. The data plane has its own threads, so these never wait behind requests.
fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cores.clamp(2, 8))
        .thread_name("control")
        .thread_stack_size(policy::STACK_BYTES)
        .enable_all()
        .build()?;
    Ok(runtime)
}

fn print(text: &str) -> std::io::Result<()> {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}
