//! How `recover` keeps the cluster: a surviving member stays, with its id and key, and removes the others. The CA stays
//! too if any copy has its key. Otherwise no node could join or renew, so a new CA replaces it.

use super::{apply, source::unusable};
use crate::{command::init::InitError, directory::Directory};
use clock::SystemClock;
use machine::{
    Actor, Command, Name, Registry, Wall,
    authority::Phase,
    lineage::Fork,
    operator::{Operator, Role},
};
use pki::{
    authority::{self, SigningAuthority},
    certificate::is_signed_by,
    identity::NodeIdentity,
    random,
    store::Store,
    trust::authorities_from_pem,
};
use raft::Recovered;
use std::sync::Arc;

/// The member that continues alone.
pub(super) struct SurvivingMember<'a> {
    pub(super) directory: &'a Directory,
    pub(super) identity: &'a NodeIdentity,
    /// Its advertised address.
    pub(super) address: &'a str,
}

/// Who signs the certificates of the recovered cluster.
pub(super) enum RecoveredAuthority {
    External,
    Kept(Arc<SigningAuthority>),
    /// No copy has the key.
    Replaced,
}

/// The admin in whose name a recovery does what a node may not. It exists only while the command runs.
pub(super) fn acting_admin() -> Result<Name, InitError> {
    let name = format!("recovery-{}", hex::encode(random::<4>()?));
    Name::new(&name).map_err(|error| InitError::Request(error.to_string()))
}

impl RecoveredAuthority {
    pub(super) fn find(identity: &NodeIdentity, registry: &Registry, stores: &[Store]) -> Result<Self, InitError> {
        if identity.signed_outside {
            return Ok(Self::External);
        }
        let Some(active) = registry.active_authority() else { return Ok(Self::Replaced) };
        let held = stores.iter().find_map(|store| store.authority(&active.sha256).transpose()).transpose()?;
        Ok(held.map_or(Self::Replaced, Self::Kept))
    }
}

impl SurvivingMember<'_> {
    /// Writes the directory. `carry_over` completes the state, and may act as `admin`.
    ///
    /// The order makes an interruption harmless: the CA's key comes before the state that names it, and a node renews
    /// its own certificate if that is still missing.
    pub(super) fn continue_alone(
        &self,
        mut recovered: Recovered,
        (authority, admin): (RecoveredAuthority, &Name),
        clock: SystemClock,
        carry_over: impl FnOnce(&mut Recovered) -> Result<Fork, InitError>,
    ) -> Result<Fork, InitError> {
        let node = self.identity.node;
        for command in recovered.state.registry.commands_to_continue_alone(node) {
            apply(&mut recovered, clock, Actor::Node(node), command)?;
        }
        add_admin(&mut recovered.state.registry, admin);
        let signer = match authority {
            RecoveredAuthority::External => None,
            RecoveredAuthority::Kept(signer) => Some(signer),
            RecoveredAuthority::Replaced => Some(Arc::new(replace_authority(&mut recovered, admin, clock)?)),
        };
        signer.iter().try_for_each(|signer| self.directory.store.save_authority(signer))?;
        let fork = carry_over(&mut recovered)?;
        recovered.state.registry.operators.remove(admin);
        let registry = recovered.state.registry.clone();
        recovered.become_only_member(&self.directory.folders(), node, self.address)?;
        signer.iter().try_for_each(|signer| self.certify(signer, &registry, clock))?;
        Ok(fork)
    }

    /// Gives the node a new certificate if none of the cluster's CAs has signed its own.
    fn certify(&self, signer: &SigningAuthority, registry: &Registry, clock: SystemClock) -> Result<(), InitError> {
        let (store, NodeIdentity { cluster, node, .. }) = (&self.directory.store, self.identity);
        let pem: String = registry.authorities.values().map(|one| one.certificate_pem.as_str()).collect();
        let own = store.node()?.ok_or_else(|| unusable(self.directory.path(), "pki/node.pem is missing"))?;
        if authorities_from_pem(&pem)?.iter().any(|trusted| is_signed_by(&own.leaf, &trusted.certificate)) {
            return Ok(());
        }
        let key_pem = store.node_key_pem()?;
        let request = authority::csr_for_key(&key_pem)?;
        let signed = signer.sign_node_at(&request, *cluster, *node, self.address, clock.utc_ms())?;
        store.save_authorities(&pem)?;
        Ok(store.save_node(&key_pem, &signed.pem)?)
    }
}

/// It has no certificate, so no client can act as it.
fn add_admin(registry: &mut Registry, name: &Name) {
    let admin = Operator {
        name: name.clone(),
        role: Role::Admin,
        certificate_sha256: [0; 32],
        not_after: Wall(u64::MAX),
        created_at: Wall(0),
        revoked_at: None,
        revision: registry.revision,
        replaced: Vec::new(),
        logs_in: false,
    };
    registry.operators.insert(name.clone(), Arc::new(admin));
}

/// Makes a new CA the only one. Operators keep their access, because the cluster knows their certificates.
fn replace_authority(
    recovered: &mut Recovered,
    admin: &Name,
    clock: SystemClock,
) -> Result<SigningAuthority, InitError> {
    let registry = &mut recovered.state.registry;
    let new = SigningAuthority::create(registry.cluster, clock.utc_ms())?;
    // Each names the CA that a joining node must find.
    registry.join_tokens.clear();
    let removals = |is_active: bool| {
        let old = registry.authorities.values().filter(|old| (old.phase == Phase::Active) == is_active);
        old.map(|old| Command::RemoveAuthority { sha256: old.sha256 }).collect::<Vec<_>>()
    };
    let (sha256, certificate_pem) = (new.sha256(), new.certificates_pem().to_owned());
    let additions = vec![
        Command::AddAuthority { sha256, certificate_pem },
        Command::SetAuthorityPhase { sha256, phase: Phase::Active },
    ];
    for command in [removals(false), additions, removals(true)].into_iter().flatten() {
        apply(recovered, clock, Actor::Operator(admin.clone()), command)?;
    }
    Ok(new)
}
