//! Membership changes: a new node serves at once and becomes a voter if one is needed. Nodes can be removed, including
//! the leader.

use tests::{
    Cluster, Upstream,
    client::get,
    ctl::Ctl,
    dev::node_status,
    eventually,
    json::{find, list, text},
};

fn wait_for_role(cluster: &Cluster, id: u64, role: &str) {
    eventually(&format!("node {id} is {role}"), || {
        let status = cluster.status();
        let is = text(&node_status(&status, id), "role").to_owned();
        if is == role || (role == "voter" && is == "leader") { Ok(()) } else { Err(status.to_string()) }
    });
}

#[test]
#[ignore = "nodes"]
fn a_fourth_node_serves_as_a_learner_and_replaces_a_demoted_voter() {
    let upstream = Upstream::echo();
    let mut cluster = Cluster::start(3);
    cluster.apply_example(&upstream.url());
    let made = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);

    let id = cluster.add(&[]);
    wait_for_role(&cluster, id, "learner");
    cluster.node(4).client().send(get("/guarded/x").key(text(&made, "key"))).ok();

    // The fence of a write includes the learner.
    let revoked = cluster.ctl_at(4).json(["keys", "revoke", text(&made, "id")]);
    let part = find(list(&revoked, "fence"), "node", id).unwrap_or_else(|| panic!("no node {id}: {revoked}"));
    assert_eq!(text(part, "state"), "applied");
    cluster.node(4).client().send(get("/guarded/x").key(text(&made, "key"))).problem(401, "unauthenticated");

    // When a voter is demoted, the new node becomes a voter in its place. The two then swap roles again.
    let follower = (1..=3).find(|place| *place != cluster.leader()).unwrap();
    let follower_name = cluster.node(follower).name.clone();
    let follower_id = cluster.id(&follower_name);
    cluster.ctl().json(["members", "demote", &follower_name]);
    wait_for_role(&cluster, follower_id, "learner");
    wait_for_role(&cluster, id, "voter");
    cluster.ctl().json(["members", "demote", &id.to_string()]);
    wait_for_role(&cluster, id, "learner");
    cluster.ctl().json(["members", "promote", &follower_name]);
    wait_for_role(&cluster, follower_id, "voter");

    // A removed node disappears from the member list and stops reporting ready. The cluster keeps accepting writes.
    cluster.ctl().json(["members", "remove", &id.to_string()]);
    eventually("the removed node leaves the member list", || {
        let members = cluster.ctl().json(["members", "list"]);
        if find(list(&members, ""), "id", id).is_none() { Ok(()) } else { Err(members.to_string()) }
    });
    cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    let mut removed = cluster.nodes.pop().unwrap();
    let ops = removed.ops();
    eventually("the removed node stops reporting ready", || match ops.try_send(get("/readyz")) {
        Ok(answer) if answer.status == 200 => Err("still ready"),
        _ => Ok(()),
    });
    removed.process.take();
    cluster.wait_until_voting(3);
}

#[test]
#[ignore = "nodes"]
fn a_node_that_joins_as_a_learner_is_not_promoted_automatically() {
    let mut cluster = Cluster::first("");
    let second = cluster.add(&["--learner"]);
    let third = cluster.add(&[]);
    wait_for_role(&cluster, third, "voter");
    wait_for_role(&cluster, second, "learner");
    // A learner does not handle writes itself: the CLI continues at a voter.
    cluster.ctl_at(2).json(["cluster", "join-token"]);
    cluster.ctl().json(["members", "promote", &second.to_string()]);
    wait_for_role(&cluster, second, "voter");
}

#[test]
#[ignore = "nodes"]
fn another_node_takes_over_when_the_leader_is_removed() {
    let upstream = Upstream::echo();
    let mut cluster = Cluster::start(3);
    cluster.apply_example(&upstream.url());
    let place = cluster.leader();
    let name = cluster.node(place).name.clone();
    let id = cluster.id(&name);
    let gone = cluster.nodes.remove(place - 1);
    let removed = cluster.ctl().json(["members", "remove", &name]);
    assert!(removed["revision"].is_u64(), "{removed}");
    let ctl = cluster.ctl();
    eventually("another node is the leader", || {
        let leader = tests::dev::leader(&ctl);
        if leader == id { Err("still the removed one") } else { Ok(()) }
    });
    let made = ctl.json_soon(&["keys", "create", "--consumer", "acme"]);
    for place in 1..=2 {
        cluster.node(place).client().send(get("/guarded/x").key(text(&made, "key"))).ok();
    }
    eventually("the removed node leaves the member list", || {
        let members = ctl.json_soon(&["members", "list"]);
        if find(list(&members, ""), "id", id).is_none() { Ok(()) } else { Err(members.to_string()) }
    });
    drop(gone);
}

#[test]
fn changes_to_unknown_members_or_the_last_voter_are_refused() {
    let cluster = Cluster::start(1);
    cluster.ctl().run_json(["members", "remove", "77"]).refused(1);
    cluster.ctl().run_json(["members", "promote", "nobody"]).refused(1);
    let refused = cluster.ctl().run_json(["members", "remove", "n1"]);
    assert_ne!(refused.code, 0, "the last voter must not be removed: {refused}");
    let refused = cluster.ctl().run_json(["members", "demote", "n1"]);
    assert_ne!(refused.code, 0, "the last voter must not be demoted: {refused}");
    cluster.ctl().json_soon(&["cluster", "join-token"]);
}

#[test]
#[ignore = "nodes"]
fn a_running_voter_keeps_its_vote_while_another_is_down_and_a_forced_removal_can_be_survived() {
    let mut cluster = Cluster::start(3);
    let ctl = cluster.ctl();
    ctl.apply("consumers: {acme: {}}");
    let key = ctl.json(["keys", "create", "--consumer", "acme"]);
    cluster.node_mut(3).kill();
    // The first attempt comes before the leader misses the third node.
    for (verb, name) in [("remove", "n2"), ("remove", "n1"), ("demote", "n2")] {
        let refused = ctl.run_json(["members", verb, name]).refused(1);
        assert_eq!(text(&refused, "type"), "voter_down", "{refused}");
        assert!(text(&refused, "message").contains("without it and n3 the cluster has no majority"), "{refused}");
    }

    ctl.json(["members", "remove", "n2", "--force"]);
    let first = cluster.ctl_at(1);
    eventually("the dead voter is removed", || {
        first.run(["cluster", "trust", "--yes"]);
        let removed = first.run(["--timeout", "5s", "members", "remove", "n3"]);
        if removed.code == 0 { Ok(()) } else { Err(removed) }
    });
    first.json_soon(&["keys", "revoke", text(&key, "id")]);
    eventually("only the first node is left", || {
        let members = first.json_soon(&["members", "list"]);
        if list(&members, "").len() == 1 { Ok(()) } else { Err(members.to_string()) }
    });
}

#[test]
#[ignore = "nodes"]
fn a_node_cannot_join_another_cluster_with_its_old_data() {
    let (mut old, new) = (Cluster::first(""), Cluster::first_beside(""));
    old.add(&[]);
    let (own, token) = (old.token(), new.token());
    // A restored cluster has the addresses of the old one.
    let peers = format!("{},{}", old.node(1).cluster, new.peer());
    old.node_mut(2).stop();
    let joined = old.node(2).quorate("join", &["--peer", &peers, "--token", &token]);
    assert!(joined.code != 0 && joined.stderr.contains("belongs to another cluster"), "{joined}");
    let again = old.node(2).quorate("join", &["--peer", &peers, "--token", &own]);
    assert!(again.code == 0 && again.stdout.contains("is already"), "{again}");
}

#[test]
#[ignore = "nodes"]
fn the_only_holder_of_the_ca_key_is_removed_only_after_it_has_handed_the_key_over() {
    let mut cluster = Cluster::first("");
    cluster.ctl().json(["cluster", "settings", "set", "--voters", "1"]);
    cluster.add(&[]);
    cluster.add(&[]);
    let refused = cluster.ctl().run_json(["members", "remove", "n1"]).refused(1);
    assert!(text(&refused, "message").contains("the only voter that holds the CA key"), "{refused}");

    cluster.ctl().json(["cluster", "settings", "set", "--voters", "3"]);
    cluster.wait_until_voting(3);
    cluster.ctl().json_soon(&["members", "remove", "n1"]);
    let removed = cluster.nodes.remove(0);
    eventually("the removed node leaves the member list", || {
        let members = cluster.ctl().json_soon(&["members", "list"]);
        if list(&members, "").len() == 2 { Ok(()) } else { Err(members.to_string()) }
    });
    drop(removed);
    // Joining needs the key.
    let fourth = cluster.prepare("n4");
    let join = fourth.quorate("join", &["--peer", &cluster.peer(), "--token", &cluster.token()]);
    assert_eq!(join.code, 0, "{join}");
}

#[test]
#[ignore = "nodes"]
fn moving_the_only_vote_warns_that_contexts_must_trust_the_next_voter() {
    let mut cluster = Cluster::first("");
    cluster.ctl().json(["cluster", "settings", "set", "--voters", "1"]);
    cluster.add(&[]);
    cluster.add(&[]);
    let demoted = cluster.ctl().run(["--no-wait", "--yes", "members", "demote", "n1"]);
    assert!(demoted.code == 0 && demoted.to_string().contains("cluster trust"), "{demoted}");
}

#[test]
#[ignore = "nodes"]
fn removing_all_voters_at_once_keeps_the_ca_key() {
    let mut cluster = Cluster::start(3);
    cluster.add(&[]);
    std::thread::scope(|scope| {
        for name in ["n1", "n2", "n3"] {
            let ctl = cluster.ctl();
            // Any of these may be rejected.
            scope.spawn(move || ctl.run(["--timeout", "5s", "--no-wait", "members", "remove", name]));
        }
    });
    cluster.node(4).wait_for_authority_key();
}

#[test]
#[ignore = "nodes"]
fn a_node_that_may_vote_again_keeps_the_ca_key_but_a_demoted_node_deletes_it() {
    let cluster = Cluster::start(3);
    cluster.nodes.iter().for_each(tests::cluster::Node::wait_for_authority_key);
    cluster.ctl().json_soon(&["cluster", "settings", "set", "--voters", "1"]);
    let learners: Vec<String> = eventually("two nodes lose their vote", || {
        // No other voter can vouch for the last one.
        cluster.ctl().run(["cluster", "trust", "--yes"]);
        let listed = cluster.ctl().run_json(["members", "list"]);
        if listed.code != 0 {
            return Err(listed.to_string());
        }
        let members = listed.done();
        let learners = list(&members, "").iter().filter(|member| text(member, "role") == "learner");
        let names: Vec<String> = learners.map(|member| text(member, "name").to_owned()).collect();
        if names.len() == 2 { Ok(names) } else { Err(members.to_string()) }
    });
    // The votes may have gone between the two commands above.
    cluster.ctl().run(["cluster", "trust", "--yes"]);
    let holds = |name: &str| cluster.nodes.iter().find(|node| node.name == name).unwrap().has_authority_key();
    cluster.ctl().json_soon(&["members", "demote", &learners[0]]);
    eventually("the demoted node deletes the key", || if holds(&learners[0]) { Err("it is there") } else { Ok(()) });
    assert!(holds(&learners[1]), "a removal of the last voter may still rely on this copy");
}

#[test]
#[ignore = "nodes"]
fn the_endpoints_of_a_context_follow_the_voters() {
    let mut cluster = Cluster::first("");
    cluster.add(&[]);
    cluster.wait_until_voting(2);
    let ctl = Ctl::new(cluster.ctl().context());
    ctl.json_soon(&["members", "list"]);
    // This context is not used again until the first node is down, so it does not know the third.
    let unused = Ctl::new(ctl.context().with_file_name("unused.toml"));
    std::fs::copy(ctl.context(), unused.context()).unwrap();
    cluster.add(&[]);
    cluster.wait_until_voting(3);
    cluster.node_mut(1).kill();
    unused.json_soon(&["members", "list"]);
    ctl.json_soon(&["members", "remove", "n1"]);
    let context = std::fs::read_to_string(ctl.context()).unwrap();
    assert_eq!([1, 2, 3].map(|place| context.contains(&cluster.node(place).cluster)), [false, true, true], "{context}");
}

#[test]
#[ignore = "nodes"]
fn a_new_node_that_is_far_behind_gets_a_snapshot() {
    let upstream = Upstream::echo();
    let mut cluster = Cluster::first("");
    cluster.apply_example(&upstream.url());
    // Import more data than a node retains in its log, using few commands.
    let directory = tempfile::tempdir().unwrap();
    for batch in 0..3 {
        let mut rows = "sha256,consumer,name,scopes,expires\n".to_owned();
        for number in 0..5000 {
            rows.push_str(&format!("{:064x},acme,bulk,,\n", batch * 5000 + number + 1));
        }
        let file = directory.path().join(format!("{batch}.csv"));
        std::fs::write(&file, rows).unwrap();
        cluster.ctl().json(["keys".as_ref(), "import".as_ref(), file.as_os_str()]);
    }
    let made = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    cluster.add(&[]);
    cluster.node(2).client().send(get("/guarded/x").key(text(&made, "key"))).ok();
    let listed = cluster.ctl_at(2).json(["consumers", "get", "acme"]);
    assert_eq!(listed["keys"], 15_001, "{listed}");
}

#[test]
#[ignore = "nodes"]
fn certificates_of_the_cluster_are_rotated() {
    let mut cluster = Cluster::start(3);
    let before = cluster.ctl().json(["ca", "status"]);
    let old = text(&list(&before, "authorities")[0], "sha256").to_owned();
    cluster.ctl().json(["--timeout", "60s", "ca", "rotate"]);
    eventually("every node has a certificate of the new authority", || {
        let status = cluster.ctl().json_soon(&["ca", "status"]);
        let nodes = list(&status, "nodes");
        let renewed = nodes.len() == 3 && nodes.iter().all(|node| node["authority_sha256"] != old.as_str());
        if renewed { Ok(()) } else { Err(status.to_string()) }
    });
    cluster.ctl().json(["--timeout", "60s", "ca", "rotate", "--finish"]);
    let after = cluster.ctl().json_soon(&["ca", "status"]);
    assert!(find(list(&after, "authorities"), "sha256", old.as_str()).is_none(), "{after}");
    // After the rotation, all nodes can still connect to each other, also after restarts, and a new node can join.
    for place in 1..=3 {
        cluster.node_mut(place).stop();
        cluster.node_mut(place).run();
        cluster.node_mut(place).wait_ready();
    }
    cluster.wait_until_voting(3);
    cluster.add(&[]);
}
