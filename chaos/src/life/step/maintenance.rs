//! Planned downtime, and the rotation of the encryption keys. Nothing crashes, so the bills must stay exact.

use super::faults;
use crate::life::{
    operator::{Life, list},
    traffic,
};
use rustix::process::Signal;

/// Stops all nodes, one after the other, while they have unreported use. Then starts them again.
pub fn stop_all(life: &mut Life) -> anyhow::Result<()> {
    faults::heal(life)?;
    traffic::spend(life, 12);
    life.journal.note("all nodes are stopped");
    let members = life.site.members();
    members.iter().try_for_each(|place| life.stop(*place))?;
    members.iter().for_each(|place| life.site.start(*place, ""));
    members.iter().try_for_each(|place| life.wait_serving(*place))
}

/// Adds a key to the key file, or removes the older of two. So other steps meet a rotation that is half done.
pub fn rotate_encryption(life: &mut Life) -> anyhow::Result<()> {
    faults::heal(life)?;
    let keys = match life.site.keys.as_slice() {
        [only] => vec![only.clone(), tests::key_file::new_key()],
        keys => keys[1..].to_vec(),
    };
    let count = keys.len();
    life.journal.note(if count == 1 { "the older encryption key is removed" } else { "an encryption key is added" });
    life.site.write_keys(keys)?;
    for place in life.site.members() {
        // An earlier copy of the disk may need the removed key.
        life.site.machines[place].has_copy &= count > 1;
        if life.random.chance(800) {
            life.site.machines[place].signal(Signal::HUP);
        }
    }
    life.until("every node uses the keys of the file", |life| {
        let status = life.ask("cluster status")?;
        let mut staying = list(&status["nodes"]).iter().filter(|node| node["role"] != "leaving");
        if staying.all(|node| list(&node["encryption_key_ids"]).len() == count) {
            Ok(())
        } else {
            Err(status.to_string())
        }
    })
}
