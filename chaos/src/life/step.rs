//! What the operator does: one file for each family of steps, and one line in [`ALL`] for each step. A step checks its
//! own effect. It does nothing if the cluster's state gives it nothing to do.

pub(super) mod access;
pub(super) mod disaster;
pub(super) mod faults;
mod invoices;
pub(super) mod keys;
mod maintenance;
pub(super) mod members;
pub(super) mod places;
mod prepaid;
mod resources;
pub(super) mod rolling;
pub(super) mod teams;

pub(super) use access::Colleague;
pub(super) use keys::Key;
pub(super) use places::PlaceLimit;
pub(super) use teams::Team;

use super::{
    calendar::ACCEPT_DATE,
    catalog::TOKEN_SECRET,
    operator::{Life, output, string},
    probe::HEALTH,
    programs::Need::{self, DatedCommands, Disks, Encryption, Help, Namespaces, OlderRelease},
};
use std::time::Duration;

/// One kind of step.
#[derive(Debug)]
pub struct Step {
    /// Its name in reports, and for `--only` and `--without`.
    pub name: &'static str,
    pub(super) need: Need,
    /// How often it is drawn, relative to the others. Slow steps are rarer.
    pub(super) weight: usize,
    is_routine: bool,
    /// Whether it is a mistake that an older release may not guard against. It then waits for the upgrade.
    is_mistake: bool,
    action: fn(&mut Life) -> anyhow::Result<()>,
}

/// Every step.
pub const ALL: &[Step] = &[
    routine("sign-up", keys::sign_up),
    routine("change-plan", keys::change_plan),
    routine("disable-customer", keys::disable_customer),
    routine("delete-customer", keys::delete_customer),
    routine("create-key", keys::create),
    routine("import-key", keys::import),
    routine("rotate-key", keys::rotate),
    routine("renew-keys", keys::renew),
    routine("revoke-key", keys::revoke),
    routine("revoke-token", keys::revoke_token),
    routine("revoke-certificate", keys::revoke_certificate),
    lasting("revoke-streams", 2, keys::revoke_with_streams),
    routine("apply", resources::apply),
    routine("rollback", resources::rollback),
    routine("delete-route", resources::delete_route),
    routine("purge-cache", resources::purge_cache),
    routine("adjust-quota", resources::adjust_quota),
    lasting("mistype-quota", 3, invoices::mistype_quota),
    lasting("customer-leaves", 3, invoices::leave),
    lasting("correct-usage", 3, invoices::correct),
    lasting("sell-credit", 2, invoices::sell_credit),
    lasting("take-back", 2, invoices::take_back),
    lasting("long-call", 1, prepaid::outlast_a_window).mistake(),
    routine("edit-places", places::edit),
    lasting("override-places", 3, places::adjust),
    lasting("rollback-places", 3, places::rollback),
    lasting("delete-places", 2, places::delete),
    lasting("lose-place-holder", 2, places::lose_holder),
    routine("lift-suspension", resources::lift_suspension),
    lasting("team-apply", 3, teams::apply),
    lasting("team-sign-up", 3, teams::sign_up),
    lasting("suspend-customer", 3, teams::suspend),
    lasting("erase-customer", 3, teams::erase),
    routine("renew-https", resources::renew_https),
    routine("reseal", resources::reseal),
    routine("check-files", resources::check_files),
    lasting("mismatched-key", 2, resources::mismatched_key).mistake(),
    lasting("new-key-first", 1, resources::new_key_first).needs(HEALTH),
    routine("create-operator", access::create_operator),
    routine("revoke-operator", access::revoke_operator),
    routine("stale-context", access::use_stale_context),
    routine("allow-roles", access::allow_roles),
    routine("change-role", access::change_role).needs(Help("operators update", "--role")),
    routine("reissue-operator", access::reissue).needs(Help("operators", "reissue")),
    lasting("rescue-admin", 2, access::rescue_admin).needs(DatedCommands),
    lasting("rotate-ca", 4, access::rotate_ca),
    lasting("rotate-encryption", 3, maintenance::rotate_encryption).needs(Encryption),
    lasting("join", 3, members::join),
    lasting("pool", 1, members::pool),
    lasting("remove", 4, members::remove).mistake(),
    lasting("replace", 1, members::replace),
    lasting("demote", 2, members::demote).mistake(),
    lasting("promote", 2, members::promote),
    lasting("transfer-leader", 6, members::transfer_leader),
    lasting("cluster-settings", 2, members::change_settings),
    lasting("move-vote", 1, members::move_vote).needs(Help("cluster settings set", "--voter-timeout")),
    lasting("restart", 2, rolling::restart),
    lasting("stop-all", 2, maintenance::stop_all),
    lasting("setting", 3, rolling::change_setting),
    lasting("timing", 3, rolling::change_timing),
    lasting("renumber", 1, rolling::renumber),
    lasting("upgrade", 4, rolling::upgrade).needs(OlderRelease),
    lasting("finalize", 2, rolling::finalize),
    lasting("kill", 3, faults::kill),
    lasting("pause", 1, faults::pause),
    lasting("cut", 4, faults::cut).needs(Namespaces),
    lasting("close-port", 2, faults::close_port).mistake().needs(Namespaces),
    lasting("wrong-address", 1, faults::wrong_address).mistake(),
    lasting("return-elsewhere", 1, faults::return_elsewhere).mistake(),
    lasting("exchange-addresses", 1, faults::exchange_addresses).mistake(),
    lasting("crash-loop", 1, members::crash_loop).mistake(),
    lasting("fill-disk", 2, faults::fill_disk).mistake().needs(Disks),
    lasting("wrong-clock", 1, faults::wrong_clock),
    lasting("wrong-date", 1, faults::wrong_date).needs(ACCEPT_DATE),
    lasting("old-disk", 3, faults::old_disk).mistake(),
    lasting("power-cut", 1, disaster::power_cut),
    lasting("serve-isolated", 1, disaster::serve_isolated),
    lasting("recover", 1, disaster::recover).needs(DatedCommands),
    lasting("recover-lagging", 1, disaster::recover_lagging_voter).mistake().needs(DatedCommands),
    lasting("recover-spare", 1, disaster::recover_spare).mistake().needs(DatedCommands),
    lasting("restore", 1, disaster::restore).needs(DatedCommands),
    lasting("restore-deleted", 1, prepaid::restore_after_a_deletion).mistake().needs(DatedCommands),
];

/// A cheap step that changes no node, member or CA.
const fn routine(name: &'static str, action: fn(&mut Life) -> anyhow::Result<()>) -> Step {
    Step { name, need: Need::Nothing, weight: 6, is_routine: true, is_mistake: false, action }
}

const fn lasting(name: &'static str, weight: usize, action: fn(&mut Life) -> anyhow::Result<()>) -> Step {
    Step { name, need: Need::Nothing, weight, is_routine: false, is_mistake: false, action }
}

impl Step {
    const fn needs(self, need: Need) -> Self {
        Self { need, ..self }
    }

    const fn mistake(self) -> Self {
        Self { is_mistake: true, ..self }
    }

    /// Takes the step alone, twice, with an interruption, or during a new fault. An earlier fault may still last.
    pub(super) fn take(&self, life: &mut Life) -> anyhow::Result<()> {
        life.journal.begin("fault", false, life.calendar.days);
        if life.random.chance(300) {
            faults::heal(life)?;
        }
        let manner = life.random.between(0, 99);
        if manner < if self.is_routine { 4 } else { 15 } {
            faults::any(life)?;
        }
        life.journal.begin(self.name, self.is_routine, life.calendar.days);
        if !life.site.meets(self.need) || (self.is_mistake && life.site.has_older_member()) {
            return Ok(());
        }
        // A command takes about 0.1 s, so it is killed before, during or after its write.
        life.interruption = (70..85).contains(&manner).then(|| Duration::from_millis(life.random.between(20, 300)));
        for _ in 0..if manner < 85 { 1 } else { 2 } {
            (self.action)(life)?;
        }
        life.interruption = None;
        life.watch()
    }
}

/// Installs three nodes, and the resources that every later step relies on.
pub(super) fn install(life: &mut Life) -> anyhow::Result<()> {
    let first = life.site.provision()?;
    let made = life.offline(first, "init -o json --context-dir admin")?;
    life.context = string(&output(&made).map_err(anyhow::Error::msg)?["context"]);
    life.site.machines[first].is_member = true;
    life.site.start(first, "");
    life.wait_serving(first)?;
    members::tend(life)?;
    life.quietly(|life| {
        life.write_with("secrets set tokens", TOKEN_SECRET)?;
        resources::renew_https(life)?;
        keys::open_accounts(life)?;
        places::edit(life)
    })
}
