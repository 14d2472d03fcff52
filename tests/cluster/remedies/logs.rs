//! The remedies for a log that cannot be written.

use super::{Cured, Row};
use crate::cluster::{
    log_reader::{FAST, LogReader, STALLED},
    required_log::routes,
};
use tests::{Cluster, Upstream, client::get};

pub(super) fn log_unavailable(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start_with(1, &[("QUORATE_ACCESS_LOG", "off")]);
    cluster.ctl().apply(&routes(&Upstream::echo()));
    row.cure(&cluster.ctl(), "set `access_log` to a regular file and restart the node", || {
        let node = cluster.node_mut(1);
        node.stop();
        // The settings file names one.
        node.environment.clear();
        node.run();
        node.wait_ready();
    })
}

pub(super) fn log_stalled(row: Row) -> Option<Cured> {
    let reader = LogReader::start();
    let cluster = Cluster::start_changed(1, |node| reader.take_output(node));
    reader.read(STALLED);
    let (client, path) = (cluster.node(1).client(), format!("/{}", "x".repeat(2_000)));
    (0..100).for_each(|_| drop(client.send(get(&path))));
    row.cure(&cluster.ctl(), "restart the program that reads the node's output", || {
        reader.close();
        reader.read(FAST);
        client.send(get("/next"));
    })
}
