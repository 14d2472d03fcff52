//! Name servers that are slow, silent or gone. Each request to the upstream needs a new connection.

use super::{Bystander, Outlived};
use crate::cluster::names::NamedSite;
use std::{fs, thread, time::Duration};
use tests::{
    eventually,
    name_server::{MockNameServer, NameServerMode},
};

/// Lookups fail after a second.
const IMPATIENT: &str = "options timeout:1 attempts:1";
const KNOWN: [(&str, &str); 2] = [("plain", "http://known.test"), ("discovered", "dns://known.test")];

pub(super) fn slow() -> Option<Outlived> {
    let (mut site, dns) = NamedSite::start("options timeout:9")?;
    let bystander = Bystander::join(&site.cluster);
    dns.set("known.test", &["127.0.0.1"], 1);
    dns.turn(NameServerMode::Slow(Duration::from_secs(3)));
    // The first lookup outlasts the request that started it.
    site.route("2s", &KNOWN);
    for (route, _) in KNOWN {
        site.until_served(route);
    }
    let before = dns.asked("known.test");
    served_until(&site, "the name is looked up again", || (dns.asked("known.test") > before + 4).then_some(()));
    assert_eq!(site.fault(), None);
    bystander.outlives(&mut site.cluster)
}

pub(super) fn silent() -> Option<Outlived> {
    let (mut site, dns) = NamedSite::start(IMPATIENT)?;
    let bystander = Bystander::join(&site.cluster);
    learn_the_name(&site, &dns);
    dns.turn(NameServerMode::Silent);
    let fault = served_until(&site, "health reports the name", || site.fault());
    assert!(fault.contains("known.test") && fault.contains(&dns.address.to_string()), "{fault}");

    // The C library now hangs for minutes on each new name.
    site.files.name_servers(&[&dns], "options timeout:30 attempts:5");
    let new: Vec<_> = (0..12).map(|number| (format!("new{number}"), format!("http://new{number}.test"))).collect();
    site.route("2s", &new.iter().map(|(route, url)| (&**route, &**url)).collect::<Vec<_>>());
    thread::scope(|scope| {
        for (route, _) in &new {
            scope.spawn(|| assert_eq!(site.status(route), 504));
        }
    });
    site.until_ejected("new0", "name-unresolved");
    let tasks = format!("/proc/{}/task", site.cluster.node(1).process.as_ref().unwrap().pid());
    served_until(&site, "four threads wait for the library, and no more", || {
        let names =
            fs::read_dir(&tasks).unwrap().filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok());
        (names.filter(|name| name.trim() == "getaddrinfo").count() == 4).then_some(())
    });
    bystander.outlives(&mut site.cluster)
}

pub(super) fn gone() -> Option<Outlived> {
    let (mut site, dns) = NamedSite::start(IMPATIENT)?;
    let bystander = Bystander::join(&site.cluster);
    learn_the_name(&site, &dns);
    drop(dns);
    site.route("30s", &[("new", "http://new.test")]);
    assert_eq!(site.status("new"), 503);
    site.until_ejected("new", "name-unresolved");
    served_until(&site, "health reports both names", || site.fault().filter(|fault| fault.contains("and 1 more")));
    bystander.outlives(&mut site.cluster)
}

fn learn_the_name(site: &NamedSite, dns: &MockNameServer) {
    dns.set("known.test", &["127.0.0.1"], 1);
    site.route("30s", &KNOWN);
    for (route, _) in KNOWN {
        site.until_served(route);
    }
}

/// Checks that no request for the known name fails, until `condition` has a value.
fn served_until<T>(site: &NamedSite, what: &str, condition: impl Fn() -> Option<T>) -> T {
    eventually(what, || {
        assert_eq!(KNOWN.map(|(route, _)| site.status(route)), [200; 2]);
        condition().ok_or("not yet")
    })
}
