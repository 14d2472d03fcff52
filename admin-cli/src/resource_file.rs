//! `apply`, `diff`, `export` and `validate`: resource files. The cluster parses and validates them; this file treats
//! them as text.

mod attached;

mod markdown;
mod watch;

use crate::command_line::{Apply, Diff, OwnerArgs, ResourceFiles, Validate, VariableArgs};
use crate::exit::{Exit, Failure};
use crate::file;
use crate::history::history;
use crate::render::{Block, CommandOutput, Format, Tone, place_text};
use crate::resources::resources;
use crate::session::Session;
use crate::written::Written;
use proto::admin::{
    self, AccessChange, ApplyReply, ApplyRequest, ExportRequest, ExportRevisionRequest, FileVariable, Place,
    ResourceChange, ValidateRequest,
};
use serde::Serialize;
use std::path::PathBuf;
use units::variables::FileVariables;
use watch::{TrafficWatch, WatchData};

/// The type of the failure with which `diff --exit-code` ends if there are differences.
pub const DIFFERS: &str = "differs";
/// Larger than the cluster's limit, so that users see the cluster's error message.
const FILES_BYTES_MAX: u64 = 65 * 1024 * 1024;
/// Maximum resources named in a confirmation prompt; the rest are only counted.
const NAMED_MAX: usize = 20;
/// Maximum lines of access changes to print; the rest are only counted.
const ACCESS_LINES_MAX: usize = 100;

#[derive(Serialize)]
struct ApplyData {
    changes: Vec<ResourceChange>,
    warnings: Vec<Place>,
    #[serde(flatten)]
    written: Written,
    #[serde(skip_serializing_if = "Option::is_none")]
    watch: Option<WatchData>,
}

#[derive(Serialize)]
struct DiffData {
    revision: u64,
    changes: Vec<ResourceChange>,
    warnings: Vec<Place>,
    access: Vec<AccessChange>,
    access_notes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    violations: Vec<Place>,
}

/// Applies files.
pub async fn apply(session: &Session, apply: Apply) -> Result<CommandOutput, Failure> {
    let request = request(session, &apply.files, &apply.owner, apply.prune)?;
    let request = ApplyRequest { message: apply.message.unwrap_or_default(), ..request };
    if apply.dry_run {
        return previewed(session, compare(session, request).await?);
    }
    let mut deletions_agreed = if session.yes { u64::MAX } else { 0 };
    // The user agrees to the deletions at this revision. At a later one, the same files can delete other resources.
    let mut shown_revision = None;
    if session.asks() {
        let preview = ApplyRequest { dry_run: true, compare_access: true, check_credit: true, ..request.clone() };
        let planned = ask(session, ApplyRequest { write: session.client.precondition(), ..preview }).await?;
        let gone = Vec::from_iter(planned.changes.iter().filter(|change| change.action == "delete").cloned());
        if !gone.is_empty() || planned.needs_confirmation {
            session.confirm_after(planned.warnings.iter().map(place_text), &question(&gone))?;
            (deletions_agreed, shown_revision) = (u64::MAX, planned.result.map(|result| result.revision));
        }
    }
    let owner = apply.owner.owner.map(|owner| format!(" --owner {owner}")).unwrap_or_default();
    let check = format!("quoratectl diff{}{owner} (no changes: it was applied)", arguments(&apply.files));
    let request = ApplyRequest { deletions_agreed, delete_credit: session.yes, ..request };
    let watch = match apply.watch {
        Some(time) => Some(TrafficWatch::begin(session, time).await?),
        None => None,
    };
    let reply = session
        .client
        .write(&check, async |channel, mut write| {
            write.if_revision = write.if_revision.or(shown_revision);
            let request = ApplyRequest { write: Some(write), ..request.clone() };
            resources(channel).apply(request).await
        })
        .await?;
    let Some(watch) = watch else { return applied(reply) };
    let interruption = crate::interruption::interruption("the watch");
    // People see the changes at once. Programs get one document at the end.
    if session.printer.format() == Format::Table {
        session.printer.answer(&applied(reply.clone())?)?;
    }
    let (data, notices, failure) = watch.follow(session, &reply, interruption).await;
    let output = match session.printer.format() {
        Format::Table => CommandOutput::new((), data.blocks()).with_notices(notices),
        _ => applied_and_watched(reply, Some(data))?,
    };
    ended(session, output, failure)
}

/// The output of `--dry-run`, which fails if the change violates the cluster's rules.
pub fn previewed(session: &Session, mut reply: ApplyReply) -> Result<CommandOutput, Failure> {
    let refusal = refusal(&mut reply);
    ended(session, shown(reply)?, refusal)
}

/// Returns an output, or prints it before a failure.
fn ended(session: &Session, output: CommandOutput, failure: Option<Failure>) -> Result<CommandOutput, Failure> {
    match failure {
        Some(failure) => session.printer.answer(&output).and(Err(failure)),
        None => Ok(output),
    }
}

/// The output for changes that were applied.
pub fn applied(reply: ApplyReply) -> Result<CommandOutput, Failure> {
    applied_and_watched(reply, None)
}

fn applied_and_watched(reply: ApplyReply, watch: Option<WatchData>) -> Result<CommandOutput, Failure> {
    let written = Written::from_answer(reply.result)?;
    let rows: Vec<Vec<String>> = reply
        .changes
        .iter()
        .map(|change| vec![change.action.clone(), change.kind.clone(), change.name.clone()])
        .collect();
    let mut people = vec![Block::Table(vec!["ACTION", "KIND", "NAME"], rows, "nothing to change")];
    people.push(Block::Text(written.sentence()));
    let mut notices = warnings(&reply.warnings);
    notices.extend(written.notices());
    let data = ApplyData { changes: reply.changes, warnings: reply.warnings, written, watch };
    Ok(CommandOutput::new(data, people).with_notices(notices))
}

/// Builds the confirmation prompt for a change that deletes these resources.
fn question(gone: &[ResourceChange]) -> String {
    if gone.is_empty() {
        return "Apply this change?".to_owned();
    }
    let mut named: Vec<String> =
        gone.iter().take(NAMED_MAX).map(|change| format!("{} {}", change.kind, change.name)).collect();
    if gone.len() > NAMED_MAX {
        named.push(format!("and {} more", gone.len() - NAMED_MAX));
    }
    let keys: u64 = gone.iter().map(|change| change.keys).sum();
    let keys = match keys {
        0 => String::new(),
        1 => ", and an API key, which cannot be restored".into(),
        keys => format!(", and {keys} API keys, which cannot be restored"),
    };
    format!("This deletes {}{keys}. Continue?", named.join(", "))
}

/// Shows what applying files would change.
pub async fn diff(session: &Session, diff: Diff) -> Result<(), Failure> {
    if diff.markdown && session.printer.format() != Format::Table {
        return Err(Failure::usage("--markdown and --output exclude each other", ""));
    }
    let planned = async { compare(session, request(session, &diff.files, &diff.owner, diff.prune)?).await };
    let mut reply = match planned.await {
        // The comment must not stay empty, or keep the text of an earlier commit.
        Err(failure) if diff.markdown => return session.printer.raw(&markdown::failure(&failure)).and(Err(failure)),
        planned => planned?,
    };
    let differs = (diff.exit_code && !reply.changes.is_empty()).then(|| Failure::new(Exit::Refused, DIFFERS, "", ""));
    let failure = refusal(&mut reply).or(differs);
    if diff.markdown {
        session.printer.raw(&markdown::comment(&reply))?;
    } else {
        session.printer.answer(&shown(reply)?)?;
    }
    failure.map_or(Ok(()), Err)
}

/// The failure for a dry run whose change violates the cluster's rules. It takes their lines from the warnings.
pub fn refusal(reply: &mut ApplyReply) -> Option<Failure> {
    reply.warnings.retain(|warning| !reply.violations.contains(warning));
    let message = "the cluster would reject this change, because it violates enforced rules";
    let hint = "correct the files, or ask an admin to change the rules";
    let failure = Failure::new(Exit::Refused, "violates_rules", message, hint);
    (!reply.violations.is_empty()).then(|| Failure { places: reply.violations.clone(), ..failure })
}

/// Reads the files of an `apply` or a `diff`.
fn request(session: &Session, files: &ResourceFiles, owner: &OwnerArgs, prune: bool) -> Result<ApplyRequest, Failure> {
    let (files, variables) = read(session, &files.files, &files.variables)?;
    let (owner, take_over) = (owner.owner.clone().unwrap_or_default(), owner.take_over);
    let (fill_variables, variables) = (variables.is_some(), variables.unwrap_or_default());
    Ok(ApplyRequest { files, prune, owner, take_over, variables, fill_variables, ..ApplyRequest::default() })
}

/// Reads files, and their variables if any option names some. The cluster fills them in.
pub fn read(
    session: &Session,
    files: &[PathBuf],
    options: &VariableArgs,
) -> Result<(Vec<admin::ResourceFile>, Option<Vec<FileVariable>>), Failure> {
    read_with(session, files, variables(options)?.as_ref())
}

/// Reads the variables that the options name. `None` if `$` is text.
pub fn variables(options: &VariableArgs) -> Result<Option<FileVariables>, Failure> {
    FileVariables::from_options(&options.variable_files, &options.variables)
        .map_err(|message| Failure::usage(message, ""))
}

/// Like [`read`], with variables that have been read. Their file may be a pipe, which can be read only once.
pub fn read_with(
    session: &Session,
    files: &[PathBuf],
    variables: Option<&FileVariables>,
) -> Result<(Vec<admin::ResourceFile>, Option<Vec<FileVariable>>), Failure> {
    if files.is_empty() && variables.is_some() {
        return Err(Failure::usage("variables fill resource files, and none is given", ""));
    }
    let files = read_filling(files, variables)?;
    session.client.restart();
    let Some(variables) = variables else { return Ok((files, None)) };
    let pairs = variables.pairs().map(|(name, value)| FileVariable { name: name.clone(), value: value.clone() });
    Ok((files, Some(pairs.collect())))
}

/// Prints all resources. Table and YAML output print the cluster's text with its revision; JSON output converts that
/// text. JSON has no comments, so it is refused if the text says that resources are left out.
pub async fn export(session: &Session, past: Option<u64>) -> Result<(), Failure> {
    let export = async |channel| match past {
        Some(revision) => history(channel).export(ExportRevisionRequest { revision }).await,
        None => resources(channel).export(ExportRequest {}).await,
    };
    let reply = session.client.read(export).await?;
    // The text begins with one comment for each resource that the node cannot read.
    let left_out: Vec<&str> = reply.text.lines().map_while(|line| line.strip_prefix("# ")).collect();
    if session.printer.format() != Format::Json {
        for note in &left_out {
            session.printer.notice(&format!("warning: {note}: applying this export with --prune deletes it"));
        }
        let revision = reply.revision;
        if past.is_some() {
            return session
                .printer
                .raw(&format!("# The resources as they were at revision {revision}.\n{}", reply.text));
        }
        return session.printer.raw(&(units::export::heading(revision) + &reply.text));
    }
    if let Some(first) = left_out.first() {
        return Err(Failure::new(
            Exit::Refused,
            "incomplete_export",
            format!("the export would be incomplete: {first}"),
            "ask a node of the newer release with --endpoint, or export as YAML, which lists all that is left out",
        ));
    }
    // Strict booleans, because `off` is not a boolean in a resource file.
    let options = serde_saphyr::options! { strict_booleans: true, budget: None };
    let value: serde_json::Value = serde_saphyr::from_str_with_options(&reply.text, options)
        .map_err(|error| Failure::local(format!("the export cannot be converted to JSON: {error}")))?;
    session.printer.answer(&CommandOutput::new(value, Vec::new()))
}

/// Validates files.
pub async fn validate(session: &Session, validate: Validate) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        resources: u32,
        warnings: Vec<Place>,
    }
    let (files, variables) = read(session, &validate.files.files, &validate.files.variables)?;
    let checked = match files.as_slice() {
        [only] => only.name.clone(),
        several => format!("{} files", several.len()),
    };
    let request =
        ValidateRequest { files, fill_variables: variables.is_some(), variables: variables.unwrap_or_default() };
    let reply = session.client.read(async |channel| resources(channel).validate(request.clone()).await).await?;
    let noun = if reply.resources == 1 { "resource" } else { "resources" };
    let text = format!("{checked}: {} {noun}, no errors.", reply.resources);
    let data = Data { resources: reply.resources, warnings: reply.warnings.clone() };
    Ok(CommandOutput::new(data, vec![Block::Text(text)]).with_notices(warnings(&reply.warnings)))
}

/// `variables` fill the paths of attached files.
fn read_filling(files: &[PathBuf], variables: Option<&FileVariables>) -> Result<Vec<admin::ResourceFile>, Failure> {
    let mut left = FILES_BYTES_MAX;
    let mut read = Vec::new();
    for path in units::folder::files(files, variables).map_err(|message| Failure::usage(message, ""))? {
        let (text, name) = file::read_text(&path, left)?;
        left = left.saturating_sub(text.len() as u64);
        let attached = attached::read(&path, &text, variables, &mut left)?;
        read.push(admin::ResourceFile { name, text, attached });
    }
    Ok(read)
}

/// Formats the files and their variables as arguments, without the values.
fn arguments(files: &ResourceFiles) -> String {
    let paths = files.files.iter().map(|path| format!(" -f {}", path.display()));
    let variable_files = files.variables.variable_files.iter().map(|path| format!(" --var-file {}", path.display()));
    let names =
        files.variables.variables.iter().filter_map(|pair| Some(format!(" --var {}=…", pair.split_once('=')?.0)));
    paths.chain(variable_files).chain(names).collect()
}

/// Plans a request without applying it, and reports which consumers gain or lose access.
async fn compare(session: &Session, request: ApplyRequest) -> Result<ApplyReply, Failure> {
    let (write, deletions_agreed) = (session.client.precondition(), if session.yes { u64::MAX } else { 0 });
    ask(
        session,
        ApplyRequest {
            write,
            deletions_agreed,
            delete_credit: session.yes,
            dry_run: true,
            compare_access: true,
            ..request
        },
    )
    .await
}

async fn ask(session: &Session, request: ApplyRequest) -> Result<ApplyReply, Failure> {
    session.client.read(async |channel| resources(channel).apply(request.clone()).await).await
}

/// The output of a dry run.
pub fn shown(reply: ApplyReply) -> Result<CommandOutput, Failure> {
    let revision = reply.result.as_ref().map_or(0, |result| result.revision);
    let mut people: Vec<Block> = reply.changes.iter().map(change_block).collect();
    if people.is_empty() {
        people.push(Block::Text("no changes".into()));
    }
    if !reply.access.is_empty() {
        people.push(Block::Text(access_text(&reply.access)));
    }
    let mut notices = warnings(&reply.warnings);
    notices.extend(reply.access_notes.iter().map(|note| format!("note: {note}")));
    let data = DiffData {
        revision,
        warnings: reply.warnings,
        changes: reply.changes,
        access: reply.access,
        access_notes: reply.access_notes,
        violations: reply.violations,
    };
    Ok(CommandOutput::new(data, people).with_notices(notices))
}

/// One change, with its diff.
pub fn change_block(change: &ResourceChange) -> Block {
    let heading = (Tone::Heading, format!("{} {} {}", change.action, change.kind, change.name));
    let diff = change.diff.split_terminator('\n').map(|line| (Tone::of_diff(line), line.to_owned()));
    Block::Lines([heading].into_iter().chain(diff).collect())
}

/// Formats one line for each route that a consumer gains or loses.
fn access_text(access: &[AccessChange]) -> String {
    let mut lines = Vec::new();
    for change in access {
        let AccessChange { consumer, route, gains, loses, depends, policies, anyone } = change;
        let consumer = if *anyone { "anyone, without a credential," } else { consumer.as_str() };
        let by = match policies.as_slice() {
            [] => String::new(),
            [only] => format!(" (policy {only})"),
            several => format!(" (policies {})", several.join(", ")),
        };
        for (methods, verb, rest) in
            [(gains, "gains", ""), (loses, "loses", ""), (depends, "may gain or lose", ", depending on the request")]
        {
            if !methods.is_empty() {
                lines.push(format!("{consumer} {verb} {route} {}{rest}{by}", methods.join(", ")));
            }
        }
    }
    if lines.len() > ACCESS_LINES_MAX {
        let more = lines.len() - ACCESS_LINES_MAX;
        lines.truncate(ACCESS_LINES_MAX);
        lines.push(format!("and {more} more: -o json lists them"));
    }
    lines.join("\n")
}

pub fn warnings(places: &[Place]) -> Vec<String> {
    places.iter().map(|place| format!("warning: {}", place_text(place))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_changes_are_printed_one_per_line() {
        let methods = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let change = AccessChange {
            consumer: "acme".to_owned(),
            route: "orders".to_owned(),
            gains: methods(&["GET"]),
            loses: methods(&["POST", "PUT"]),
            depends: Vec::new(),
            policies: methods(&["readers"]),
            anyone: false,
        };
        let open = AccessChange { gains: Vec::new(), loses: Vec::new(), depends: methods(&["GET"]), ..change.clone() };
        assert_eq!(
            access_text(&[change.clone(), open]),
            "acme gains orders GET (policy readers)\nacme loses orders POST, PUT (policy readers)\n\
             acme may gain or lose orders GET, depending on the request (policy readers)"
        );
        let many = access_text(&vec![change; ACCESS_LINES_MAX]);
        assert!(many.ends_with(&format!("\nand {ACCESS_LINES_MAX} more: -o json lists them")), "{many}");
    }
}
