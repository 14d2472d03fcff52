//! `quoratectl contexts`: lists the contexts, and stores which one commands use. It contacts no cluster.

use super::{ContextFile, contexts_dir, find, names, table};
use crate::command_line::ContextsVerb;
use crate::exit::Failure;
use crate::file;
use crate::render::{Block, CommandOutput};
use serde::Serialize;
use std::path::{Path, PathBuf};

/// The file among the contexts that holds the name of the one in use.
const USED_FILE: &str = "current";
/// No file name is longer.
const USED_BYTES_MAX: u64 = 1024;

#[derive(Serialize)]
struct ContextData {
    name: String,
    /// Whether commands use it.
    current: bool,
    cluster: String,
    operator: String,
    /// Empty if the file cannot be read.
    endpoints: Vec<String>,
    path: PathBuf,
}

/// Runs a `contexts` subcommand. `option` is the value of `--context`.
pub fn run(verb: ContextsVerb, option: Option<String>) -> Result<CommandOutput, Failure> {
    let dir = contexts_dir().ok_or_else(|| Failure::usage("neither QUORATE_HOME nor HOME is set", ""))?;
    let variable = std::env::var("QUORATE_CONTEXT").ok().filter(|name| !name.is_empty());
    match verb {
        ContextsVerb::List => Ok(list(&dir, option.or(variable).as_deref())),
        ContextsVerb::Use { name } => {
            let warning = "warning: QUORATE_CONTEXT is set, and commands in this shell use that context instead";
            Ok(select(&dir, name)?.with_notices(variable.map(|_| warning.to_owned())))
        }
    }
}

/// The name that `contexts use` has stored. An unreadable file is an error, because another context may be production.
pub(super) fn used(dir: &Path) -> Result<Option<String>, Failure> {
    let path = dir.join(USED_FILE);
    if !path.exists() {
        return Ok(None);
    }
    let (text, _) = file::read_text(&path, USED_BYTES_MAX)?;
    Ok(Some(text.trim().to_owned()).filter(|name| !name.is_empty()))
}

fn list(dir: &Path, chosen: Option<&str>) -> CommandOutput {
    let current = find(chosen, Some(dir)).ok();
    let mut notices = Vec::new();
    let mut contexts = Vec::new();
    for name in names(dir) {
        let (data, problem) = describe(dir, name, current.as_deref());
        notices.extend(problem.map(|failure| format!("warning: {}", failure.message)));
        contexts.push(data);
    }
    let elsewhere = current.filter(|_| contexts.iter().all(|one| !one.current));
    notices.extend(elsewhere.map(|path| format!("note: commands use {}", path.display())));
    let row = |one: &ContextData| {
        let cells = [one.name.clone(), one.operator.clone(), one.cluster.clone(), one.endpoints.join(", ")];
        let cells = cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell });
        [if one.current { "*" } else { "" }.to_owned()].into_iter().chain(cells).collect()
    };
    let rows = contexts.iter().map(row).collect();
    let table = Block::Table(vec!["CURRENT", "NAME", "OPERATOR", "CLUSTER", "ENDPOINTS"], rows, "no contexts");
    CommandOutput::new(contexts, vec![table]).with_notices(notices)
}

fn select(dir: &Path, name: String) -> Result<CommandOutput, Failure> {
    let known = names(dir);
    if !known.contains(&name) {
        let hint = match known.as_slice() {
            [] => "copy a context file to NAME.toml in that directory".to_owned(),
            names => format!("available contexts: {}", names.join(", ")),
        };
        return Err(Failure::usage(format!("no context `{name}` in {}", dir.display()), hint));
    }
    let (data, problem) = describe(dir, name, None);
    problem.map_or(Ok(()), Err)?;
    file::replace(&dir.join(USED_FILE), format!("{}\n", data.name).as_bytes(), 0o644)?;
    let text = format!("Commands use the context {}.", data.name);
    Ok(CommandOutput::new(ContextData { current: true, ..data }, vec![Block::Text(text)]))
}

/// A context's fields, and why they are empty if it cannot be read. It may lack a certificate, which `login` adds.
fn describe(dir: &Path, name: String, current: Option<&Path>) -> (ContextData, Option<Failure>) {
    let path = dir.join(format!("{name}.toml"));
    let read = table(&path).and_then(|(table, shown)| {
        let wrong = |error: toml::de::Error| Failure::usage(format!("{shown}: {}", error.message()), "");
        table.try_into::<ContextFile>().map_err(wrong)
    });
    let problem = read.as_ref().err().cloned();
    let ContextFile { cluster, operator, endpoints, .. } = read.unwrap_or_default();
    let is_current = current.is_some_and(|current| current.canonicalize().ok() == path.canonicalize().ok());
    (ContextData { name, current: is_current, cluster, operator, endpoints, path }, problem)
}
