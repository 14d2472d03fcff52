//! The remedy for name servers that fail.

use super::{Cured, Row};
use crate::cluster::names::NamedSite;
use tests::name_server::{MockNameServer, NameServerMode};

pub(super) fn names_unresolved(row: Row) -> Option<Cured> {
    let (site, old) = NamedSite::start("")?;
    let new = MockNameServer::start();
    old.turn(NameServerMode::Failing);
    new.set("orders.test", &["127.0.0.1"], 1);
    site.route("2s", &[("orders", "dns://orders.test")]);
    let cured =
        row.cure(&site.cluster.ctl(), "name others in `/etc/resolv.conf`", || site.files.name_servers(&[&new], ""));
    site.until_served("orders");
    cured
}
