//! `quoratectl operators`: the identities that may administer the cluster. A new operator's key pair is generated here,
//! and only the public key leaves this machine. Alternatively, an externally signed certificate is registered without
//! its private key.

mod pem_files;
mod revoke;

use crate::command_line::{NewCertificate, OperatorsVerb, RoleArg};
use crate::context::ContextFile;
use crate::exit::Failure;
use crate::file::{self, StagedFile};
use crate::interruption::interruptible;
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use crate::written::Written;
use crate::{duration, moment};
use clap::ValueEnum;
use pem_files::PemFiles;
use proto::admin::operators_client::OperatorsClient;
use proto::admin::{
    CreateOperatorReply, CreateOperatorRequest, ListOperatorsRequest, ReissueOperatorRequest, ReleaseOperatorRequest,
    UpdateOperatorRequest,
};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde::Serialize;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeroize::{Zeroize, Zeroizing};

/// Enough for a certificate plus any text that tools write around it.
const CERTIFICATE_BYTES_MAX: u64 = 16 * 1024;

/// Runs an `operators` subcommand.
pub async fn run(session: &Session, verb: OperatorsVerb) -> Result<CommandOutput, Failure> {
    match verb {
        OperatorsVerb::Create { name, role, team, new, allowed_roles } => {
            let (role, team) = (role_name(role), team.unwrap_or_default());
            let request = CreateOperatorRequest { name, role, team, allowed_roles, ..CreateOperatorRequest::default() };
            issue(session, Issuance::First, request, new).await
        }
        OperatorsVerb::Reissue { name, new, revoke_earlier } => {
            if revoke_earlier {
                session.confirm(&format!("Reject all present certificates of operator {name}?"))?;
            }
            let request = CreateOperatorRequest { name, ..CreateOperatorRequest::default() };
            issue(session, Issuance::Further { revoke_earlier }, request, new).await
        }
        OperatorsVerb::Update { name, role, allowed_roles, no_roles, team, no_team } => {
            let role = role.map(role_name).unwrap_or_default();
            if role == "provisioner" && allowed_roles.is_empty() && !no_roles {
                let hint = "add --allow-role for each of them, or --no-roles";
                return Err(Failure::usage("a provisioner needs the list of roles that it may give", hint));
            }
            let team = team.unwrap_or_default();
            update(session, UpdateOperatorRequest { write: None, name, allowed_roles, role, team, no_team }).await
        }
        OperatorsVerb::List => list(session).await,
        OperatorsVerb::Revoke { name } => {
            session.confirm_after(revoke::warnings(session, &name).await, &format!("Revoke operator {name}?"))?;
            revoke::run(session, &name).await
        }
        OperatorsVerb::Release { name } => {
            session.confirm(&format!("Delete operator {name}, and let another user log in under that name?"))?;
            let call = async |channel, write| {
                let request = ReleaseOperatorRequest { write: Some(write), name: name.clone() };
                OperatorsClient::new(channel).release(request).await
            };
            let result = session.client.write("quoratectl operators list", call).await?;
            Ok(Written::from(result).answer(format!("The name {name} is released.")))
        }
    }
}

fn role_name(role: RoleArg) -> String {
    role.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Whether a certificate is for a new operator or an existing one.
#[derive(Clone, Copy)]
enum Issuance {
    First,
    Further { revoke_earlier: bool },
}

async fn issue(
    session: &Session,
    issuance: Issuance,
    request: CreateOperatorRequest,
    new: NewCertificate,
) -> Result<CommandOutput, Failure> {
    // It may come from the terminal, so it is read before any file is staged.
    let certificate = new.certificate.map(|path| file::read_text(&path, CERTIFICATE_BYTES_MAX)).transpose()?;
    // First, because the context may be written into the same folder.
    let pem_files = new.pem_dir.as_deref().map(PemFiles::open).transpose()?;
    let out = new_file(&request.name, new.out)?;
    let expires = new.expires.map(|life| (life, new.renew));
    let issue = async {
        match certificate {
            Some((pem, _)) => register(session, issuance, request, pem, out).await,
            None => create(session, issuance, request, expires, out, pem_files).await,
        }
    };
    interruptible(issue, "its write may have taken effect: check quoratectl operators list").await
}

#[derive(Serialize)]
struct CreatedOperatorData {
    name: String,
    role: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    team: String,
    context: String,
    endpoints: Vec<String>,
    expires_at: Option<String>,
    #[serde(flatten)]
    written: Written,
}

/// Opens the new context file. Called before contacting the cluster, because a certificate is useless if its key cannot
/// be saved.
fn new_file(name: &str, out: Option<PathBuf>) -> Result<(NewFile, PathBuf), Failure> {
    if out.is_none() && (name.is_empty() || name.contains(['/', '\0'])) {
        return Err(Failure::usage(format!("`{name}` is not a valid file name"), "name the context file with --out"));
    }
    let path = out.unwrap_or_else(|| PathBuf::from(format!("{name}.toml")));
    Ok((NewFile::open(&path)?, path))
}

/// Gets a certificate for a locally generated key. `expires` holds the certificate's lifetime and whether it may
/// still be renewed.
async fn create(
    session: &Session,
    issuance: Issuance,
    request: CreateOperatorRequest,
    expires: Option<(Duration, bool)>,
    (file, path): (NewFile, PathBuf),
    pem_files: Option<PemFiles>,
) -> Result<CommandOutput, Failure> {
    let (name, role) = (request.name.clone(), request.role.clone());
    let (key, certificate_request_pem) = key_pair(&name)?;
    let check =
        format!("quoratectl operators list; if {name} is there, run operators reissue {name}: its key was not kept");
    let request = CreateOperatorRequest {
        certificate_request_pem,
        ttl_ms: expires.map_or(0, |(life, _)| duration::millis(life)),
        has_fixed_end: expires.is_some_and(|(_, renews)| !renews),
        ..request
    };
    let reply = ask(session, issuance, &check, &request).await?;
    let mut context = context(session, &name, &reply);
    context.key_pem = Some(key.to_string());
    let text = toml::to_string_pretty(&context).map_err(|error| Failure::local(format!("the context: {error}")))?;
    context.key_pem.zeroize();
    file.write(Zeroizing::new(text).as_bytes())?;
    let mut told = format!("Its context, with its private key: {}", path.display());
    if let Some(pem_files) = pem_files {
        told = format!("{told}\nIts PEM files, which do not renew: {}", pem_files.folder.display());
        pem_files.write(&reply, &key)?;
    }
    answer(name, role, &path, context.endpoints, reply, &told)
}

/// Registers an operator with an externally signed certificate. The private key is not needed.
async fn register(
    session: &Session,
    issuance: Issuance,
    request: CreateOperatorRequest,
    certificate_pem: String,
    (file, path): (NewFile, PathBuf),
) -> Result<CommandOutput, Failure> {
    let (name, role) = (request.name.clone(), request.role.clone());
    let request = CreateOperatorRequest { certificate_pem, ..request };
    let reply = ask(session, issuance, "quoratectl operators list", &request).await?;
    let key = format!("{name}.key");
    let mut context = context(session, &name, &reply);
    context.key = Some(PathBuf::from(&key));
    let text = toml::to_string_pretty(&context).map_err(|error| Failure::local(format!("the context: {error}")))?;
    file.write(text.as_bytes())?;
    let told = format!("Its context: {}; its private key belongs beside it, as {key}", path.display());
    answer(name, role, &path, context.endpoints, reply, &told)
}

async fn ask(
    session: &Session,
    issuance: Issuance,
    check: &str,
    request: &CreateOperatorRequest,
) -> Result<CreateOperatorReply, Failure> {
    let call = async |channel, write| {
        let request = CreateOperatorRequest { write: Some(write), ..request.clone() };
        let Issuance::Further { revoke_earlier } = issuance else {
            return OperatorsClient::new(channel).create(request).await;
        };
        let request = ReissueOperatorRequest {
            write: request.write,
            name: request.name,
            certificate_request_pem: request.certificate_request_pem,
            ttl_ms: request.ttl_ms,
            certificate_pem: request.certificate_pem,
            has_fixed_end: request.has_fixed_end,
            revoke_earlier,
        };
        OperatorsClient::new(channel).reissue(request).await
    };
    session.client.write(check, call).await
}

/// Builds the new operator's context, without the private key.
fn context(session: &Session, name: &str, reply: &CreateOperatorReply) -> ContextFile {
    let known = &session.context.endpoints;
    ContextFile {
        cluster: session.context.cluster.clone(),
        operator: name.to_owned(),
        endpoints: if reply.addresses.is_empty() { known } else { &reply.addresses }.clone(),
        voters: session.client.voters(),
        voter_addresses: session.client.voter_addresses(),
        ca_pem: Some(reply.authorities_pem.clone()),
        certificate_pem: Some(reply.certificate_pem.clone()),
        ..ContextFile::default()
    }
}

fn answer(
    name: String,
    role: String,
    path: &Path,
    endpoints: Vec<String>,
    reply: CreateOperatorReply,
    told: &str,
) -> Result<CommandOutput, Failure> {
    let written = Written::from_answer(reply.result)?;
    // An older node does not name the role.
    let role = if reply.role.is_empty() { role } else { reply.role };
    let people = vec![
        Block::Text(format!(
            "Operator {name} ({}) until {}.\n{told}",
            role_text(&role, &reply.team),
            moment::text_or(reply.expires_at_ms, "revoked"),
        )),
        Block::Text(written.sentence()),
    ];
    let notices = written.notices();
    let data = CreatedOperatorData {
        name,
        role,
        team: reply.team,
        context: path.display().to_string(),
        endpoints,
        expires_at: moment::text(reply.expires_at_ms),
        written,
    };
    Ok(CommandOutput::new(data, people).with_notices(notices))
}

/// A role, with the team to which it is confined, if any.
pub fn role_text(role: &str, team: &str) -> String {
    if team.is_empty() { role.to_owned() } else { format!("{role} of the team {team}") }
}

/// The destination of the new context.
enum NewFile {
    /// A file that does not exist yet.
    Aside(StagedFile),
    /// A device or a pipe, such as `/dev/stdout`.
    Stream(File, PathBuf),
}

impl NewFile {
    fn open(path: &Path) -> Result<Self, Failure> {
        match std::fs::metadata(path) {
            Ok(there) if there.file_type().is_char_device() || there.file_type().is_fifo() => {
                let opened = OpenOptions::new().write(true).open(path);
                opened.map(|file| Self::Stream(file, path.to_owned())).map_err(|error| file::unwritable(path, &error))
            }
            _ if path.symlink_metadata().is_ok() => {
                Err(Failure::usage(format!("{} already exists", path.display()), "choose another file with --out"))
            }
            _ => Ok(Self::Aside(StagedFile::create(path, 0o600)?)),
        }
    }

    fn write(self, bytes: &[u8]) -> Result<(), Failure> {
        match self {
            Self::Aside(aside) => {
                aside.write(bytes)?;
                aside.publish()
            }
            Self::Stream(mut stream, path) => stream.write_all(bytes).map_err(|error| file::unwritable(&path, &error)),
        }
    }
}

/// Generates a key pair. Returns the private key and a certificate signing request, both as PEM.
pub fn key_pair(name: &str) -> Result<(Zeroizing<String>, String), Failure> {
    let made = || -> Result<_, rcgen::Error> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        let mut subject = DistinguishedName::new();
        subject.push(DnType::CommonName, name);
        subject.push(DnType::OrganizationalUnitName, "operator");
        params.distinguished_name = subject;
        let request = params.serialize_request(&key)?.pem()?;
        Ok((Zeroizing::new(key.serialize_pem()), request))
    };
    made().map_err(|error| Failure::local(format!("cannot generate a key pair: {error}")))
}

#[derive(Serialize)]
struct OperatorData {
    name: String,
    role: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    team: String,
    state: String,
    created_at: Option<String>,
    expires_at: Option<String>,
    certificate_sha256: String,
    revision: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    allowed_roles: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    earlier_expires_at: Option<String>,
}

async fn list(session: &Session) -> Result<CommandOutput, Failure> {
    let call = async |channel| OperatorsClient::new(channel).list(ListOperatorsRequest {}).await;
    let reply = session.client.read(call).await?;
    let has_roles = reply.operators.iter().any(|operator| !operator.allowed_roles.is_empty());
    let has_earlier = reply.operators.iter().any(|operator| operator.earlier_expires_at_ms != 0);
    let has_teams = reply.operators.iter().any(|operator| !operator.team.is_empty());
    let rows = reply
        .operators
        .iter()
        .map(|operator| {
            let mut row = vec![
                operator.name.clone(),
                operator.role.clone(),
                operator.state.clone(),
                moment::text_or(operator.created_at_ms, "-"),
                moment::text_or(operator.expires_at_ms, "never"),
            ];
            row.extend(
                has_teams.then(|| if operator.team.is_empty() { "-".to_owned() } else { operator.team.clone() }),
            );
            row.extend(has_earlier.then(|| moment::text_or(operator.earlier_expires_at_ms, "-")));
            row.extend(has_roles.then(|| operator.allowed_roles.join(",")));
            row
        })
        .collect();
    let data: Vec<OperatorData> = reply
        .operators
        .into_iter()
        .map(|operator| OperatorData {
            name: operator.name,
            role: operator.role,
            team: operator.team,
            state: operator.state,
            created_at: moment::text(operator.created_at_ms),
            expires_at: moment::text(operator.expires_at_ms),
            certificate_sha256: operator.certificate_sha256,
            revision: operator.revision,
            allowed_roles: operator.allowed_roles,
            earlier_expires_at: moment::text(operator.earlier_expires_at_ms),
        })
        .collect();
    let mut columns = vec!["NAME", "ROLE", "STATE", "CREATED", "EXPIRES"];
    columns.extend(has_teams.then_some("TEAM"));
    columns.extend(has_earlier.then_some("EARLIER CERTIFICATE EXPIRES"));
    columns.extend(has_roles.then_some("ALLOWED ROLES"));
    Ok(CommandOutput::new(data, vec![Block::Table(columns, rows, "no operators")]))
}

async fn update(session: &Session, request: UpdateOperatorRequest) -> Result<CommandOutput, Failure> {
    let UpdateOperatorRequest { name, role, allowed_roles, team, no_team, .. } = &request;
    let roles = if allowed_roles.is_empty() { "none".to_owned() } else { allowed_roles.join(", ") };
    let told = match role.as_str() {
        "" if *no_team => format!("Operator {name} has no team: its role applies to the whole cluster."),
        _ if *no_team => format!("Operator {name} has the role {role} in the whole cluster."),
        "" if !team.is_empty() => format!("Operator {name} is confined to the team {team}."),
        _ if !team.is_empty() => format!("Operator {name} has the role {role}, and is confined to the team {team}."),
        "" => format!("The roles that {name} may give: {roles}."),
        "provisioner" => format!("Operator {name} has the role {role}. The roles that it may give: {roles}."),
        _ => format!("Operator {name} has the role {role}."),
    };
    let call = async |channel, write| {
        OperatorsClient::new(channel).update(UpdateOperatorRequest { write: Some(write), ..request.clone() }).await
    };
    let result = session.client.write("quoratectl operators list", call).await?;
    Ok(Written::from(result).answer(told))
}
