//! Steps in which the majority is lost, and the way back that `docs/recover.md` and `docs/outages.md` describe.

use super::{faults, invoices, keys, members, places, teams};
use crate::life::{
    billing,
    operator::{Life, output, string},
    probe::{self, Promise},
    programs::Need,
    site::{self, COMMAND_LIMIT, MEMBERS_MAX},
    traffic::{self, Credential},
};
use serde_json::Value;
use std::fs;

/// All nodes die at once, and start again.
pub fn power_cut(life: &mut Life) -> anyhow::Result<()> {
    faults::heal(life)?;
    life.journal.note("all nodes are killed");
    for place in life.site.members() {
        life.site.machines[place].kill();
    }
    start_all(life)?;
    probe::keys_agree(life)
}

fn start_all(life: &mut Life) -> anyhow::Result<()> {
    for place in life.site.places(|machine| machine.is_member && machine.process.is_none()) {
        life.site.start(place, "");
    }
    life.site.members().into_iter().try_for_each(|place| life.wait_serving(place))
}

/// Kills every node but a voter, and returns its place. Does nothing unless that ends the majority.
fn lose_majority(life: &mut Life) -> anyhow::Result<Option<usize>> {
    faults::heal(life)?;
    let voters = members::voters(life)?;
    let Some(survivor) = life.pick(&voters).filter(|_| voters.len() >= 3) else { return Ok(None) };
    // Every node has a fenced write on its disk, and so all earlier ones.
    probe::can_revoke(life)?;
    life.journal.note(format!("all nodes but {} are killed", life.name(survivor)));
    for place in life.site.members().into_iter().filter(|place| *place != survivor) {
        life.site.machines[place].kill();
    }
    Ok(Some(survivor))
}

/// One node serves alone until the others return. Afterwards the fence holds there again.
pub fn serve_isolated(life: &mut Life) -> anyhow::Result<()> {
    let Some(survivor) = lose_majority(life)? else { return Ok(()) };
    life.journal.note("quorate serve-isolated");
    let key = Credential::Key(life.bill.key.clone());
    life.until("a node serves without the cluster", |life| {
        if life.site.machines[survivor].status()["ready"] != false {
            return Err("it still has a lease".to_owned());
        }
        let ran = life.site.quorate(survivor, "serve-isolated --for 1h", COMMAND_LIMIT);
        output(&ran.map_err(|error| format!("{error:#}"))?)?;
        let status = life.status_for(survivor, &key, "valid");
        if status == 200 { Ok(()) } else { Err(format!("a valid key gets {status}")) }
    })?;
    start_all(life)?;
    probe::can_revoke(life)
}

/// The other machines are lost for good, and the survivor continues as the only member.
pub fn recover(life: &mut Life) -> anyhow::Result<()> {
    let Some(survivor) = lose_majority(life)? else { return Ok(()) };
    billing::note_disaster(life);
    continue_alone(life, survivor)?;
    resume(life)
}

/// The survivor is a voter that was down while the last usage record was written and billed.
pub fn recover_lagging_voter(life: &mut Life) -> anyhow::Result<()> {
    faults::heal(life)?;
    members::tend(life)?;
    let voters = members::voters(life)?;
    life.pick(&voters).map_or(Ok(()), |survivor| recover_behind(life, survivor))
}

/// The same with a node that has no vote, and so usually lacks the CA key.
pub fn recover_spare(life: &mut Life) -> anyhow::Result<()> {
    faults::heal(life)?;
    members::tend(life)?;
    let (members, voters) = (life.site.members(), members::voters(life)?);
    let options = if life.random.chance(300) { "--learner" } else { "" };
    let survivor = match members.iter().find(|place| !voters.contains(place)) {
        Some(spare) => *spare,
        None if members.len() < MEMBERS_MAX => members::add(life, options)?,
        None => return Ok(()),
    };
    recover_behind(life, survivor)
}

/// A billing job that has read the lost record must be told, and must then get every later one.
fn recover_behind(life: &mut Life, survivor: usize) -> anyhow::Result<()> {
    life.quietly(invoices::leave)?;
    // Every node has a fenced write on its disk, and so all earlier ones.
    probe::can_revoke(life)?;
    billing::note_disaster(life);
    life.journal.note(format!("{} stops", life.name(survivor)));
    life.stop(survivor)?;
    let ahead = billing::read_a_doomed_record(life)?;
    continue_alone(life, survivor)?;
    if let Some(ahead) = ahead {
        let (before, context) = (std::mem::replace(&mut life.billing.cursor, ahead), life.context.clone());
        billing::check_restored(life, &context, true)?;
        life.billing.cursor = before;
    }
    resume(life)
}

fn continue_alone(life: &mut Life, survivor: usize) -> anyhow::Result<()> {
    for place in life.site.members().into_iter().filter(|place| *place != survivor) {
        life.site.vacate(place)?;
    }
    life.stop(survivor)?;
    life.site.machines[survivor].has_copy = false;
    // An interrupted command prints nothing, so the preview says whether the CA is replaced.
    let preview = life.quietly(|life| life.offline(survivor, "recover -o json"))?;
    life.offline(survivor, "recover --force-new-cluster")?;
    if output(&preview).map_err(|why| Promise::NoDeadEnd.broken(why))?["new_ca"] == true {
        life.journal.note("the context gets the new CA");
        let authorities = life.site.machines[survivor].data().join("pki/authorities.pem");
        fs::copy(authorities, life.site.folder.join(&life.context).with_file_name("ca.pem"))?;
    }
    life.site.start(survivor, "");
    life.wait_serving(survivor)?;
    life.until("the context trusts the survivor", |life| members::trust(life, &[survivor]))
}

/// All nodes are replaced from a backup. A key that was revoked after it stays revoked, by a surviving directory.
pub fn restore(life: &mut Life) -> anyhow::Result<()> {
    faults::heal(life)?;
    traffic::check_bill(life)?;
    let revision = save(life)?;
    // The backup lacks this customer's record. The surviving directory has it, so the cursor stays valid.
    life.quietly(invoices::leave)?;
    traffic::spend(life, 5);
    replace_all(life, &revision)
}

/// Restores the saved backup in the place of all nodes, with one of their directories.
pub(super) fn replace_all(life: &mut Life, revision: &Value) -> anyhow::Result<()> {
    probe::can_revoke(life)?;
    billing::note_disaster(life);
    let survivor = life.any_healthy()?;
    life.stop(survivor)?;
    site::copy(&life.site.machines[survivor].data(), &life.site.folder.join("surviving"))?;
    for place in life.site.members() {
        life.site.vacate(place)?;
    }
    let place = life.site.provision()?;
    life.site.machines[place].changes = life.changes.clone();
    life.context = restore_on(life, place, revision, "--surviving surviving")?;
    life.site.machines[place].is_member = true;
    // Its programs are the newer ones, and the backup may have an older feature level.
    life.write("cluster finalize-upgrade")?;
    life.site.older = None;
    resume(life)
}

/// Checks the keys, and returns to three voters. The use since the last counts is given away, so a new bill starts.
fn resume(life: &mut Life) -> anyhow::Result<()> {
    probe::keys_agree(life)?;
    life.quietly(|life| {
        life.write(&format!("consumers delete {}", life.bill.payer))?;
        keys::open_accounts(life)
    })?;
    members::tend(life)?;
    places::check(life)?;
    life.quietly(teams::check)?;
    traffic::check_bill(life)
}

/// Restores a new backup on a free machine, as a drill. It must admit a valid key, reject a revoked one, and tell the
/// billing job if it lacks records.
pub fn rehearse(life: &mut Life) -> anyhow::Result<()> {
    let revision = save(life)?;
    // A backup from the future cannot be restored.
    if life.site.lacks(Need::DatedCommands).is_some() {
        return Ok(());
    }
    let loses_records = life.random.chance(500);
    if loses_records {
        invoices::correct(life)?;
    }
    let place = life.site.provision()?;
    life.site.machines[place].is_older = false;
    let context = restore_on(life, place, &revision, "")?;
    for secret in life.revoked.clone() {
        life.status_for(place, &Credential::Key(secret), "revoked-at-a-restored-node");
    }
    life.until("an admin can use a restored cluster", |life| {
        let line = format!("keys revoke {}", life.doomed.id);
        output(&life.site.quoratectl(&context, &[], &line, "", COMMAND_LIMIT).map_err(|error| format!("{error:#}"))?)
    })?;
    billing::check_restored(life, &context, loses_records)?;
    life.watch()?;
    life.site.vacate(place)
}

/// Saves and inspects `backup.quorate`, and returns its revision.
pub(super) fn save(life: &mut Life) -> anyhow::Result<Value> {
    let _ = fs::remove_file(life.site.folder.join("backup.quorate"));
    life.write("snapshot save backup.quorate")?;
    let place = life.any_healthy()?;
    let inspected = life.offline(place, "snapshot inspect backup.quorate -o json")?;
    Ok(output(&inspected).map_err(|why| Promise::NoDeadEnd.broken(why))?["revision"].clone())
}

/// Restores the backup on a machine, waits until the node serves, and returns the new context.
fn restore_on(life: &mut Life, place: usize, revision: &Value, options: &str) -> anyhow::Result<String> {
    let admin = life.fresh("restorer");
    let line = format!(
        "snapshot restore backup.quorate --accept-loss-after {revision} --context-dir {admin} -o json {options}"
    );
    let restored = output(&life.offline(place, &line)?).map_err(|why| Promise::NoDeadEnd.broken(why))?;
    life.site.start(place, "");
    life.wait_serving(place)?;
    Ok(string(&restored["context"]))
}
