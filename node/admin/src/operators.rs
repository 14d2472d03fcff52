//! Operator accounts. The client generates the key pair. This service signs the certificate, or validates it if it was
//! signed externally, and registers it.

mod leftovers;
mod release;

use super::{Admin, CallingOperator, caller, cluster::now, consumers::names, name, write::Write};
use machine::{
    Command, Name, ProposalRejection, Registry, Wall,
    cap::CERTIFICATES_PER_OPERATOR_MAX,
    command::Precondition,
    operator::{Operator, OperatorCertificate, Role},
    outcome::ObjectKind,
    resource::Kind,
    team::TeamOperator,
};
use pki::{
    OPERATOR_LIFE, OPERATOR_LIFE_MAX, OperatorLife, PEM_BYTES_MAX,
    authority::Signed,
    enrol::{Registrar, authorities_pem, others},
    outside::Holder,
    problem::Problem,
};
use proto::admin::{
    CreateOperatorReply, CreateOperatorRequest, ListOperatorsReply, ListOperatorsRequest, OperatorInfo,
    OperatorLeftoversReply, OperatorLeftoversRequest, ReissueOperatorRequest, ReleaseOperatorRequest,
    RenewOperatorReply, RenewOperatorRequest, RevokeOperatorRequest, UpdateOperatorRequest, WriteResult,
    operators_server::Operators,
};
use std::time::Duration;
use tonic::{Request, Response, Status};

/// With this many fresh certificates, a superseded one is not renewed. That leaves room for it and for a reissue.
const FRESH_CERTIFICATES_MAX: usize = CERTIFICATES_PER_OPERATOR_MAX - 2;

/// Every command renews a certificate that lasts no longer than this, because its hour of backdating counts as age.
const ALWAYS_RENEWED_MAX: Duration = Duration::from_secs(30 * 60);

/// Covers the difference between the clocks of the nodes that sign.
const SIGNING_SKEW_MS: u64 = 60_000;

#[tonic::async_trait]
impl Operators for Admin {
    async fn create(&self, request: Request<CreateOperatorRequest>) -> Result<Response<CreateOperatorReply>, Status> {
        let caller = caller(&request)?;
        let mut request = request.into_inner();
        let write = Write::new(request.write.take())?;
        let name = name(&request.name)?;
        let role = role(&request.role)?;
        let roles = names("allowed_roles", &request.allowed_roles)?;
        if role != Role::Provisioner && !roles.is_empty() {
            return Err(only_provisioners(&name, role).into());
        }
        let team = match request.team.as_str() {
            "" => None,
            team => Some(team_for(&self.read().await?.registry, team, role)?),
        };
        let wanted = WantedCertificate {
            request_pem: &request.certificate_request_pem,
            ttl_ms: request.ttl_ms,
            has_fixed_end: request.has_fixed_end,
            signed_pem: &request.certificate_pem,
        };
        let signed = self.certificate_for(&name, &wanted).await?;
        let (sha256, not_after) = (signed.sha256, Wall(signed.not_after_ms));
        let command = if let Some(team) = team {
            let certificate = OperatorCertificate { sha256, not_after };
            Command::CreateTeamOperator(TeamOperator { name: name.clone(), role, team, certificate })
        } else if role == Role::Provisioner {
            Command::CreateProvisioner {
                name: name.clone(),
                certificate: OperatorCertificate { sha256, not_after },
                roles,
            }
        } else {
            Command::CreateOperator { name: name.clone(), role, certificate_sha256: sha256, not_after }
        };
        Ok(Response::new(self.register(&caller, &write, command, &name, signed).await?))
    }

    async fn reissue(&self, request: Request<ReissueOperatorRequest>) -> Result<Response<CreateOperatorReply>, Status> {
        let caller = caller(&request)?;
        let mut request = request.into_inner();
        let write = Write::new(request.write.take())?;
        let name = name(&request.name)?;
        check_amendable(&self.read().await?.registry, &name)?;
        if request.revoke_earlier {
            self.check_other_admin_after_step(&name)?;
        }
        let wanted = WantedCertificate {
            request_pem: &request.certificate_request_pem,
            ttl_ms: request.ttl_ms,
            has_fixed_end: request.has_fixed_end,
            signed_pem: &request.certificate_pem,
        };
        let signed = self.certificate_for(&name, &wanted).await?;
        let command = Command::ReissueOperator {
            name: name.clone(),
            certificate: OperatorCertificate { sha256: signed.sha256, not_after: Wall(signed.not_after_ms) },
            revoke_earlier: request.revoke_earlier,
            precondition: write.precondition(),
        };
        Ok(Response::new(self.register(&caller, &write, command, &name, signed).await?))
    }

    async fn list(&self, request: Request<ListOperatorsRequest>) -> Result<Response<ListOperatorsReply>, Status> {
        let caller = caller(&request)?;
        let view = self.read().await?;
        let now = now(&view, self.raft());
        let allowed = |name: &Name| view.registry.allowed_roles.get(name).into_iter().flatten();
        let operators = view
            .registry
            .operators
            .values()
            .filter(|operator| caller.sees(view.registry.team_of_operator(&operator.name)))
            .map(|operator| OperatorInfo {
                name: operator.name.to_string(),
                role: operator.role.as_str().to_owned(),
                state: state(operator, now).to_owned(),
                created_at_ms: operator.created_at.0,
                expires_at_ms: operator.not_after.0,
                certificate_sha256: hex::encode(operator.certificate_sha256),
                revision: operator.revision,
                allowed_roles: allowed(&operator.name).map(ToString::to_string).collect(),
                earlier_expires_at_ms: earlier_end(operator, now).map_or(0, |end| end.0),
                team: team_text(&view.registry, &operator.name),
            })
            .collect();
        Ok(Response::new(ListOperatorsReply { operators }))
    }

    async fn revoke(&self, request: Request<RevokeOperatorRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        let name = name(&request.name)?;
        if let Some(expected) = write.if_revision {
            let view = self.read().await?;
            // A revoked operator is not checked, so that a retry after a lost response succeeds.
            let operator = view.registry.operators.get(&name).filter(|operator| operator.revoked_at.is_none());
            if let Some(actual) = operator.map(|operator| operator.revision).filter(|actual| *actual != expected) {
                let conflict = ProposalRejection::Conflict { object: ObjectKind::Operator, expected, actual };
                return Err(Problem::from(conflict).into());
            }
        }
        self.check_other_admin_after_step(&name)?;
        let command = Command::RevokeOperator { name };
        Ok(Response::new(self.write(&caller, &write, command).await?.result()))
    }

    async fn release(&self, request: Request<ReleaseOperatorRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        Ok(Response::new(self.release_operator(&caller, request.into_inner()).await?))
    }

    async fn leftovers(
        &self,
        request: Request<OperatorLeftoversRequest>,
    ) -> Result<Response<OperatorLeftoversReply>, Status> {
        let caller = caller(&request)?;
        let name = name(&request.get_ref().name)?;
        let tokens = self.join_tokens().await?.tokens;
        let (state, wall) = (self.raft().state(), self.raft().time().wall);
        let search = move |_: &_| leftovers::of(&state, &tokens, &name, state.at.wall.max(wall));
        Ok(Response::new(self.jobs.run(&caller, search).await??))
    }

    async fn update(&self, request: Request<UpdateOperatorRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let mut request = request.into_inner();
        let write = Write::new(request.write.take())?;
        let name = name(&request.name)?;
        let roles = names("allowed_roles", &request.allowed_roles)?;
        let view = self.read().await?;
        if request.no_team || !request.team.is_empty() {
            let command = self.move_command(&view.registry, name, &request, write.precondition())?;
            return Ok(Response::new(self.write(&caller, &write, command).await?.result()));
        }
        if !request.role.is_empty() {
            let role = role(&request.role)?;
            if role != Role::Provisioner && !roles.is_empty() {
                return Err(only_provisioners(&name, role).into());
            }
            check_amendable(&view.registry, &name)?;
            if role != Role::Admin {
                self.check_other_admin_after_step(&name)?;
            }
            let precondition = write.precondition();
            let command = Command::SetOperatorRole { name, role, allowed_roles: roles, precondition };
            return Ok(Response::new(self.write(&caller, &write, command).await?.result()));
        }
        let operator = view.registry.operators.get(&name);
        let operator = operator.ok_or_else(|| Problem::not_found(ObjectKind::Operator, name.as_str()))?;
        if operator.role != Role::Provisioner {
            return Err(only_provisioners(&name, operator.role).into());
        }
        let command = Command::AllowRoles { name, roles, precondition: write.precondition() };
        Ok(Response::new(self.write(&caller, &write, command).await?.result()))
    }

    async fn renew(&self, request: Request<RenewOperatorRequest>) -> Result<Response<RenewOperatorReply>, Status> {
        let caller = caller(&request)?;
        // The lifetime of the certificate that the operator presented.
        let life = request.extensions().get::<OperatorLife>().copied();
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        let before = self.raft().view();
        let operator = before.registry.operators.get(&caller.name);
        let Some(OperatorLife::Renewable(life)) = life else {
            let message = format!("the access of operator {} expires with its certificate", caller.name);
            let hint = "an admin can issue a new certificate with `quoratectl operators reissue`";
            return Err(Problem::refused("fixed_end", message).hint(hint).into());
        };
        if life < LIFE_MIN {
            return Err(Problem::refused(
                "too_short",
                "a certificate that is valid for less than a second is not renewed",
            )
            .into());
        }
        let now = self.raft().date().at.wall;
        let was_superseded =
            operator.map_or(Ok(false), |operator| check_renewal(operator, &caller.certificate_sha256, life, now))?;
        let signed = self
            .registrar
            .sign_operator(
                &request.certificate_request_pem,
                &caller.name,
                OperatorLife::Renewable(life.min(OPERATOR_LIFE_MAX)),
            )
            .await
            .map_err(Problem::from)?;
        let command = Command::RenewOperator {
            name: caller.name.clone(),
            used: caller.certificate_sha256,
            certificate_sha256: signed.sha256,
            not_after: Wall(signed.not_after_ms),
        };
        let done = self.write(&caller, &write, command).await?;
        let view = self.applied(done.index).await?;
        let known = view.registry.operators.get(&caller.name);
        if known.is_none_or(|operator| operator.end_of(&signed.sha256).is_none()) {
            // A retry after a lost response: the first certificate is gone, and signing again gives a different one.
            return Err(Problem::refused(
                "unknown_secret",
                "an earlier attempt of this request succeeded, but its response was lost",
            )
            .into());
        }
        Ok(Response::new(RenewOperatorReply {
            result: Some(done.result()),
            certificate_pem: signed.pem,
            expires_at_ms: signed.not_after_ms,
            was_superseded,
        }))
    }
}

fn role(text: &str) -> Result<Role, Problem> {
    Role::from_name(text).ok_or_else(|| {
        let known = Role::ALL.map(Role::as_str).join(", ");
        Problem::invalid(format!("{text:?} is not a role: the roles are {known}"))
    })
}

/// Parses the field `team`, and checks that an operator with this role can join it.
fn team_for(registry: &Registry, text: &str, role: Role) -> Result<Name, Problem> {
    let team = name(text).map_err(|problem| problem.prefix("team"))?;
    if !role.fits_team() {
        let message = format!("role: an operator of the team {team} is a viewer or an operator, not {}", role.as_str());
        return Err(Problem::invalid(message).hint("the other roles act on the whole cluster"));
    }
    if !registry.is_team(&team) {
        let missing = Problem::not_found(ObjectKind::Document(Kind::Team), team.as_str());
        return Err(missing.hint("an admin defines it under `teams` in a resource file"));
    }
    Ok(team)
}

fn team_text(registry: &Registry, operator: &Name) -> String {
    registry.team_of_operator(operator).map(Name::to_string).unwrap_or_default()
}

/// Whether the certificate `used`, with the lifetime `life`, may have been renewed before. Fails if it has been so
/// often, as by a pipeline that discards each renewal, that another one would displace a certificate that is needed.
fn check_renewal(operator: &Operator, used: &[u8; 32], life: Duration, now: Wall) -> Result<bool, Problem> {
    let Some(end) = operator.end_of(used).filter(|_| operator.certificate_sha256 != *used) else { return Ok(false) };
    let life_ms = u64::try_from(life.as_millis()).unwrap_or(u64::MAX);
    // A certificate that ends later than a renewal would is a reissue with another lifetime.
    let latest = now.plus_ms(life_ms).plus_ms(SIGNING_SKEW_MS);
    let later = || operator.certificates().filter(|it| it.sha256 != *used && (end..=latest).contains(&it.not_after));
    // Other copies of the context have certificates of about the same age, which do not count.
    let fresh_from = if life <= ALWAYS_RENEWED_MAX { end } else { end.plus_ms(life_ms / 3) };
    if later().filter(|it| it.not_after >= fresh_from).count() < FRESH_CERTIFICATES_MAX {
        return Ok(later().next().is_some());
    }
    let message = format!(
        "the operator has {FRESH_CERTIFICATES_MAX} newer ones. If each run starts from the same superseded copy of the \
         context, as from a CI secret, replace that copy: quoratectl operators reissue {} --expires 1y",
        operator.name
    );
    Err(Problem::refused("superseded", message))
}

/// Checks that an admin may give this operator another certificate or role.
fn check_amendable(registry: &Registry, name: &Name) -> Result<(), Problem> {
    match registry.operators.get(name) {
        None => Err(Problem::not_found(ObjectKind::Operator, name.as_str())),
        Some(operator) if operator.revoked_at.is_some() => {
            let message = format!("operator {name} is revoked, and a revocation is final");
            Err(Problem::refused("operator_revoked", message).hint("create an operator of another name"))
        }
        Some(operator) if operator.logs_in => {
            let message = format!("operator {name} gets its certificates and its role by logging in");
            Err(Problem::refused("operator_logs_in", message).hint("change its groups at the identity provider"))
        }
        Some(_) => Ok(()),
    }
}

/// When the first of an operator's other valid certificates expires.
fn earlier_end(operator: &Operator, now: Wall) -> Option<Wall> {
    let ends = operator.replaced.iter().map(|certificate| certificate.not_after);
    ends.filter(|end| now < *end && operator.revoked_at.is_none()).min()
}

fn only_provisioners(name: &Name, role: Role) -> Problem {
    Problem::invalid(format!("allowed_roles: only a provisioner has them, and {name} has the role {}", role.as_str()))
}

/// Minimum lifetime of an operator's certificate.
const LIFE_MIN: Duration = Duration::from_secs(1);

/// The certificate that a request asks for: one that the cluster signs, or one that was signed externally.
struct WantedCertificate<'r> {
    request_pem: &'r str,
    ttl_ms: u64,
    has_fixed_end: bool,
    signed_pem: &'r str,
}

impl Admin {
    /// Checks a request to move an operator into a team or out of it, and builds its command.
    fn move_command(
        &self,
        registry: &Registry,
        name: Name,
        request: &UpdateOperatorRequest,
        precondition: Precondition,
    ) -> Result<Command, Problem> {
        if request.no_team && !request.team.is_empty() {
            return Err(Problem::invalid("give either team or no_team"));
        }
        if !request.allowed_roles.is_empty() {
            return Err(Problem::invalid("allowed_roles: cannot be combined with team or no_team"));
        }
        check_amendable(registry, &name)?;
        let operator = registry.operators.get(&name);
        let operator = operator.ok_or_else(|| Problem::not_found(ObjectKind::Operator, name.as_str()))?;
        let (role, precondition) = match (request.role.as_str(), precondition) {
            // The command repeats the present role, which must not undo a concurrent change of it.
            ("", Precondition::Any) => (operator.role, Precondition::Revision(operator.revision)),
            ("", _) => (operator.role, precondition),
            (text, _) => (role(text)?, precondition),
        };
        let team = (!request.no_team).then(|| team_for(registry, &request.team, role)).transpose()?;
        if role != Role::Admin {
            self.check_other_admin_after_step(&name)?;
        }
        Ok(Command::MoveOperator { name, role, team, precondition })
    }

    /// Rejects taking access from the only admin that is valid by a pending step of the date. The replicated state
    /// checks this by the old date, at which an admin that is rejected now may still count.
    fn check_other_admin_after_step(&self, name: &Name) -> Result<(), Problem> {
        let (view, date) = (self.raft().view(), self.raft().date());
        let admins =
            view.registry.operators.values().filter(|operator| operator.role == Role::Admin && !operator.logs_in);
        let valid: Vec<&Name> =
            admins.filter(|admin| admin.is_in_force(date.presumed())).map(|admin| &admin.name).collect();
        if date.step.is_some() && valid == [name] {
            return Err(ProposalRejection::LastAdmin { name: name.clone() }.into());
        }
        Ok(())
    }

    /// Writes the command that registers a certificate, and returns all that a context needs.
    async fn register(
        &self,
        caller: &CallingOperator,
        write: &Write,
        command: Command,
        name: &Name,
        signed: Signed,
    ) -> Result<CreateOperatorReply, Problem> {
        let done = self.write(caller, write, command).await?;
        let view = self.applied(done.index).await?;
        let known = view.registry.operators.get(name).filter(|operator| operator.end_of(&signed.sha256).is_some());
        let Some(operator) = known else {
            // A retry after a lost response: the first certificate is gone, and signing again gives a different one.
            let message =
                format!("an earlier attempt of this request succeeded, but the certificate of {name} was lost");
            let hint = format!("issue another one with `quoratectl operators reissue {name}`");
            return Err(Problem::refused("unknown_secret", message).hint(hint));
        };
        let mut addresses: Vec<String> =
            view.registry.members.get(&self.registrar.node).map(|member| member.address.clone()).into_iter().collect();
        addresses.extend(others(&view, self.registrar.node).map(|member| member.address.clone()));
        Ok(CreateOperatorReply {
            result: Some(done.result()),
            certificate_pem: signed.pem,
            authorities_pem: Registrar::anchors_pem(&view).map_err(|error| Problem::internal(error.to_string()))?,
            addresses,
            expires_at_ms: signed.not_after_ms,
            role: operator.role.as_str().to_owned(),
            team: team_text(&view.registry, name),
        })
    }

    /// Signs an operator's certificate request, or validates its externally signed certificate.
    async fn certificate_for(&self, name: &Name, request: &WantedCertificate<'_>) -> Result<Signed, Problem> {
        if !request.signed_pem.is_empty() {
            return self.signed_outside(request.signed_pem, name).await;
        }
        let life = match request.ttl_ms {
            0 => OPERATOR_LIFE.duration(),
            ttl_ms => Duration::from_millis(ttl_ms),
        };
        if !(LIFE_MIN..=OPERATOR_LIFE_MAX).contains(&life) {
            return Err(Problem::invalid(
                "an operator's certificate must be valid for between a second and five years",
            ));
        }
        let life = if request.has_fixed_end { OperatorLife::Fixed(life) } else { OperatorLife::Renewable(life) };
        Ok(self.registrar.sign_operator(request.request_pem, name, life).await?)
    }

    /// Validates a new operator's certificate that was signed externally, by a CA that the cluster trusts.
    async fn signed_outside(&self, certificate_pem: &str, name: &Name) -> Result<Signed, Problem> {
        if certificate_pem.len() > PEM_BYTES_MAX {
            return Err(Problem::invalid("the certificate is too large"));
        }
        let view = Self::read(self).await?;
        Holder::Operator(name)
            .take(certificate_pem, None, &authorities_pem(&view), self.raft().date().presumed().0)
            .map_err(|error| Problem::invalid(format!("the certificate of operator {name} cannot be used: {error}")))
    }
}

/// When the last admin certificate that is not revoked expires. After that no operator can administer the cluster.
#[must_use]
pub fn admins_end(registry: &Registry) -> Option<Wall> {
    let admins = registry.operators.values().filter(|operator| operator.role == Role::Admin);
    admins.filter(|operator| operator.revoked_at.is_none()).map(|operator| operator.not_after).max()
}

/// An operator's state, as named in the admin API.
fn state(operator: &Operator, now: Wall) -> &'static str {
    if operator.revoked_at.is_some() {
        "revoked"
    } else if now >= operator.not_after {
        "expired"
    } else {
        "active"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn admin_access_expires_with_the_last_unrevoked_admin() {
        let mut registry = Registry::default();
        assert_eq!(admins_end(&registry), None);
        let operators = [
            ("late-viewer", Role::Viewer, 900, None),
            ("revoked", Role::Admin, 800, Some(Wall(1))),
            ("early", Role::Admin, 300, None),
            ("late", Role::Admin, 500, None),
        ];
        for (name, role, not_after, revoked_at) in operators {
            let name = Name::new(name).unwrap();
            let operator = Operator {
                name: name.clone(),
                role,
                certificate_sha256: [0; 32],
                not_after: Wall(not_after),
                created_at: Wall(0),
                revoked_at,
                revision: 1,
                replaced: Vec::new(),
                logs_in: false,
            };
            registry.operators.insert(name, Arc::new(operator));
        }
        assert_eq!(admins_end(&registry), Some(Wall(500)));
    }

    #[test]
    fn a_pipeline_that_discards_its_renewals_leaves_room_for_a_reissue() {
        const DAY_MS: u64 = 86_400_000;
        let ending = |number: u8, day: u64| OperatorCertificate { sha256: [number; 32], not_after: Wall(day * DAY_MS) };
        // Certificate 0 lasts 90 days, and is renewed on day 61. The others end on these days.
        let check = |ends: &[u64]| {
            let mut replaced: Vec<_> = (0..).zip([&[90], ends].concat()).map(|(it, day)| ending(it, day)).collect();
            let last = replaced.pop().unwrap();
            let operator = Operator {
                name: Name::new("ci").unwrap(),
                role: Role::Viewer,
                certificate_sha256: last.sha256,
                not_after: last.not_after,
                created_at: Wall(0),
                revoked_at: None,
                revision: 1,
                replaced,
                logs_in: false,
            };
            check_renewal(&operator, &[0; 32], Duration::from_millis(90 * DAY_MS), Wall(61 * DAY_MS)).ok()
        };
        assert_eq!(check(&[]), Some(false));
        assert_eq!(check(&[365]), Some(false), "a reissue with a longer lifetime is no renewal");
        assert_eq!(check(&[150; 5]), Some(true));
        assert_eq!(check(&[150; 6]), None);
        assert_eq!(check(&[91, 92, 93, 150, 150, 150]), Some(true), "four copies renew independently");
    }
}
