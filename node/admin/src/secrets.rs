//! Secrets that resources refer to. They are sealed here, before anything is proposed, and no call returns one.

use super::{Admin, CallingOperator, caller, cluster::crossed, name, resource_files::ATTEMPTS_MAX, write::Write};
use machine::{
    Command, Name, Registry, View, cap::SECRET_BYTES_MAX, command::Precondition, outcome::ObjectKind,
    secret::SEALING_KEY_MARKER,
};
use pki::{enrol::sealing::SealingKeyError, problem::Problem, sealing::secrets_with_values};
use proto::admin::{
    DeleteSecretRequest, ListSecretsReply, ListSecretsRequest, ResealSecretsRequest, Secret, SetSecretRequest,
    WriteResult, secrets_server::Secrets,
};
use std::{collections::BTreeMap, sync::Arc};
use tonic::{Code, Request, Response, Status};
use zeroize::Zeroizing;

#[tonic::async_trait]
impl Secrets for Admin {
    async fn set(&self, request: Request<SetSecretRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let value = Zeroizing::new(request.value);
        let write = Write::new(request.write)?;
        let name = own(name(&request.name)?)?;
        if value.is_empty() || value.len() > SECRET_BYTES_MAX {
            return Err(Problem::invalid(format!("a secret must have 1 to {SECRET_BYTES_MAX} bytes")).into());
        }
        let view = self.read().await?;
        // Before the present value is read, because it may be copied below.
        check_team(&caller, &view.registry, &name)?;
        let seen = self.seen_by(&caller, Arc::clone(&view)).await?;
        let key = self.registrar.key_to_seal_with(&view).await.map_err(no_key)?;
        let sealed = key.seal(&name, &value).map_err(|error| no_key(error.into()))?;
        if let Ok(present) = self.registrar.sealing().value(&view.registry, &name) {
            let mut places = Self::places_for_replaced_key(&seen.registry, &name, &present, &value);
            places.retain(|place| check_team(&caller, &view.registry, place).is_ok());
            for place in places {
                let sealed = key.seal(&place, &present).map_err(|error| no_key(error.into()))?;
                let write = write.step(place.as_str()).without_fence();
                let command =
                    Command::SetSecret { name: place, key: key.id(), sealed, precondition: Precondition::Any };
                self.write(&caller, &write, command).await?;
            }
        }
        let notices = Self::key_notices(&seen.registry, &name, &value);
        let command = Command::SetSecret { name, key: key.id(), sealed, precondition: write.precondition() };
        Ok(Response::new(WriteResult { notices, ..self.write(&caller, &write, command).await?.result() }))
    }

    async fn list(&self, request: Request<ListSecretsRequest>) -> Result<Response<ListSecretsReply>, Status> {
        let caller = caller(&request)?;
        let view = self.read_as(&caller).await?;
        let mut used_by: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (secret, field) in self.secrets_in_use(&caller, &view).await? {
            used_by.entry(secret.to_string()).or_default().push(field);
        }
        let closed = self.registrar.sealing().closed(&view.registry);
        let secrets = secrets_with_values(&view.registry).map(|(name, secret)| Secret {
            name: name.to_string(),
            revision: secret.revision,
            set_at_ms: secret.set_at.0,
            used_by: used_by.remove(name.as_str()).unwrap_or_default(),
            readable: closed.binary_search(name).is_err(),
        });
        Ok(Response::new(ListSecretsReply { secrets: secrets.collect() }))
    }

    async fn delete(&self, request: Request<DeleteSecretRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let mut write = Write::new(request.write)?;
        let name = name(&request.name)?;
        for attempt in 0..ATTEMPTS_MAX {
            let view = self.read().await?;
            if !resources::is_of_deleted_certificate(&view.registry, &name) {
                own(name.clone())?;
            }
            check_team(&caller, &view.registry, &name)?;
            self.check_unreferenced(&caller, &view, &name).await?;
            let command = Command::DeleteSecret {
                name: name.clone(),
                validated_against: view.registry.resources_revision,
                precondition: write.precondition(),
            };
            match self.write(&caller, &write, command).await {
                // The resources changed after the check for references.
                Err(problem) if problem.is_conflict() && write.if_revision.is_none() => {
                    write = write.step(&format!("delete {attempt}"));
                }
                done => return Ok(Response::new(done?.result())),
            }
        }
        Err(crossed(ObjectKind::Resources).into())
    }

    async fn reseal(&self, request: Request<ResealSecretsRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let write = Write::new(request.into_inner().write)?;
        let view = self.read().await?;
        let nothing = || Problem::refused("no_secrets", "there are no secrets to reseal");
        if view.registry.secrets.is_empty() {
            return Err(nothing().into());
        }
        let (registry, sealing) = (&view.registry, self.registrar.sealing());
        // The marker is written first, so that every later write uses the new key, whatever races this reseal.
        let marker = name(SEALING_KEY_MARKER)?;
        let marker_revision = registry.secrets.get(&marker).map_or(0, |secret| secret.revision);
        let mut secrets = vec![(&marker, marker_revision, Zeroizing::new(Vec::new()))];
        // Unseal all secrets before writing any.
        for (name, secret) in secrets_with_values(registry) {
            let value = sealing.value(registry, name).map_err(|error| Problem::refused("closed", error.to_string()))?;
            secrets.push((name, secret.revision, value));
        }
        let key = self.registrar.new_sealing_key(&view).await.map_err(no_key)?;
        let mut last = None;
        for (name, revision, value) in secrets {
            let sealed = key.seal(name, &value).map_err(|error| no_key(error.into()))?;
            // If an operator sets this secret concurrently, that value is kept and the reseal must be repeated.
            let precondition = Precondition::Revision(revision);
            let command = Command::SetSecret { name: name.clone(), key: key.id(), sealed, precondition };
            // No fence is needed: the values are unchanged, so no node behaves differently.
            last = Some(self.write(&caller, &write.step(name.as_str()).without_fence(), command).await?);
        }
        Ok(Response::new(last.ok_or_else(nothing)?.result()))
    }
}

impl Admin {
    /// Rejects deleting a secret that a resource refers to. A team is told only of its own resources.
    async fn check_unreferenced(&self, caller: &CallingOperator, view: &Arc<View>, name: &Name) -> Result<(), Problem> {
        let fields = |in_use: Vec<(Name, String)>| -> Vec<String> {
            in_use.into_iter().filter(|(secret, _)| secret == name).map(|(_, field)| field).take(SHOWN_MAX).collect()
        };
        let seen = self.seen_by(caller, Arc::clone(view)).await?;
        let own = fields(self.secrets_in_use(caller, &seen).await?);
        if !own.is_empty() {
            let message = format!("the secret {:?} is needed by {}", name.as_str(), own.join(", "));
            return Err(Problem::refused("referenced", message).hint("change these first"));
        }
        if caller.team.is_some() && !fields(self.secrets_in_use(caller, view).await?).is_empty() {
            let message = format!("the secret {:?} is needed outside the team", name.as_str());
            return Err(Problem::refused("referenced", message).hint("an admin can see where"));
        }
        Ok(())
    }

    /// Scans all upstreams for references to secrets.
    async fn secrets_in_use(&self, caller: &CallingOperator, view: &Arc<View>) -> Result<Vec<(Name, String)>, Problem> {
        let view = Arc::clone(view);
        self.jobs.run(caller, move |_| resources::secrets_in_use(&view.registry)).await
    }
}

/// Checks that a secret belongs to the caller's team, if the caller has one and the secret exists.
fn check_team(caller: &CallingOperator, registry: &Registry, name: &Name) -> Result<(), Problem> {
    if !registry.secrets.contains_key(name) {
        return Ok(());
    }
    caller.check_team(registry.team_of_secret(name), || format!("the secret {name:?}"))
}

/// Returns the name, unless it is reserved for one of the cluster's own secrets.
fn own(name: Name) -> Result<Name, Problem> {
    if !resources::is_internal_secret(&name) {
        return Ok(name);
    }
    let problem = Problem::refused("reserved", format!("the secret {name} is reserved for the cluster's own keys"));
    let signs = name.as_str() == resources::SIGNING_SECRET;
    Err(if signs { problem.hint("`quoratectl secrets reseal` replaces these keys") } else { problem })
}

/// Maximum referring fields listed in an error.
const SHOWN_MAX: usize = 10;

fn no_key(error: SealingKeyError) -> Problem {
    match error {
        SealingKeyError::TooFew { .. } => Problem::new(Code::Unavailable, "no_key", error.to_string())
            .hint("`quoratectl cluster status` shows which nodes are reachable"),
        SealingKeyError::Pki(error) => {
            tracing::error!(%error, "a secret cannot be sealed");
            Problem::internal("this node cannot seal secrets: see its log")
        }
    }
}
