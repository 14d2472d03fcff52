//! Which connection is closed when a new one would exceed a limit.

use super::*;

fn client(address: &str) -> ClientKey {
    ClientKey::at(address.parse().unwrap())
}

/// A connection as its listener holds it.
struct Open {
    state: Arc<ConnectionState>,
    _permit: ConnectionPermit,
}

fn admit(limiter: &Arc<ConnectionLimiter>, address: &str, phase: ConnectionPhase) -> Option<Open> {
    let state = Arc::<ConnectionState>::default();
    let permit = limiter.admit(Some(client(address)), &state, &ConnectionMeter::new("test", Reason::Connections))?;
    state.set(phase);
    Some(Open { state, _permit: permit })
}

fn are_ended(open: &[Open]) -> Vec<bool> {
    open.iter().map(|one| one.state.is_ended()).collect()
}

#[test]
fn an_ipv6_network_is_one_client_distinct_from_ipv4_clients() {
    assert_eq!(client("2001:db8::1"), client("2001:db8::ffff:1"));
    let all = ["2001:db8::1", "2001:db8:0:1::1", "::1", "0.0.0.0", "192.0.2.1", "192.0.2.2"].map(client);
    assert_eq!(all.into_iter().collect::<std::collections::BTreeSet<_>>().len(), all.len());
}

#[test]
fn the_client_with_the_most_idle_connections_is_evicted_first() {
    let limiter = ConnectionLimiter::new(6, 6);
    let mut open: Vec<_> = ["192.0.2.1", "192.0.2.2", "192.0.2.2", "192.0.2.2", "192.0.2.2", "192.0.2.3"]
        .map(|address| admit(&limiter, address, ConnectionPhase::Started).unwrap())
        .into();
    // The oldest connection is its client's only one, so it stays open while another client has more.
    open.push(admit(&limiter, "192.0.2.4", ConnectionPhase::Silent).unwrap());
    assert_eq!(are_ended(&open), [false, true, false, false, false, false, false]);
    open.push(admit(&limiter, "192.0.2.2", ConnectionPhase::Silent).unwrap());
    assert_eq!(are_ended(&open), [false, true, true, false, false, false, false, false]);
    assert_eq!(limiter.open(), 6, "what is closed does not count, even before its task has ended");
    drop(open);
    assert_eq!(limiter.open(), 0);
    assert!(limiter.shards.iter().all(|shard| shard.lock().clients.is_empty()), "nothing is kept of who is gone");
}

#[test]
fn a_connection_with_a_request_in_progress_is_never_closed() {
    let limiter = ConnectionLimiter::new(3, 3);
    let mut open: Vec<_> = [ConnectionPhase::Active, ConnectionPhase::Idle, ConnectionPhase::Active]
        .map(|phase| admit(&limiter, "192.0.2.1", phase).unwrap())
        .into();
    open.push(admit(&limiter, "192.0.2.2", ConnectionPhase::Active).unwrap());
    assert_eq!(are_ended(&open), [false, true, false, false]);
    assert!(admit(&limiter, "192.0.2.3", ConnectionPhase::Silent).is_none(), "all others are active");
    assert_eq!(limiter.open(), 3);
    open.remove(0);
    assert!(admit(&limiter, "192.0.2.3", ConnectionPhase::Silent).is_some());
}

#[test]
fn a_client_at_its_cap_evicts_its_own_connections() {
    let limiter = ConnectionLimiter::new(100, 2);
    let other = admit(&limiter, "192.0.2.2", ConnectionPhase::Silent).unwrap();
    let mut open = vec![
        admit(&limiter, "192.0.2.1", ConnectionPhase::Idle).unwrap(),
        admit(&limiter, "192.0.2.1", ConnectionPhase::Silent).unwrap(),
        admit(&limiter, "192.0.2.1", ConnectionPhase::Active).unwrap(),
    ];
    assert_eq!(are_ended(&open), [false, true, false], "what has served before is worth more");
    open.push(admit(&limiter, "192.0.2.1", ConnectionPhase::Active).unwrap());
    assert_eq!(are_ended(&open), [true, true, false, false]);
    assert!(admit(&limiter, "192.0.2.1", ConnectionPhase::Silent).is_none());
    assert!(!other.state.is_ended());
    assert_eq!(limiter.open(), 3);
}

#[test]
fn connections_of_proxies_are_not_counted_together() {
    let limiter = ConnectionLimiter::new(4, 1);
    let meter = ConnectionMeter::new("test", Reason::Connections);
    let admit_proxy = || {
        let state = Arc::<ConnectionState>::default();
        limiter.admit(None, &state, &meter).map(|permit| Open { state, _permit: permit })
    };
    let proxy = [admit_proxy().unwrap(), admit_proxy().unwrap(), admit_proxy().unwrap(), admit_proxy().unwrap()];
    assert!(admit(&limiter, "192.0.2.1", ConnectionPhase::Silent).is_some());
    assert_eq!(are_ended(&proxy), [true, false, false, false]);
}

#[test]
fn a_connection_flood_from_one_client_does_not_evict_others() {
    let limiter = ConnectionLimiter::new(1_000, 1_000);
    let others: Vec<_> =
        (1..=100).map(|last| admit(&limiter, &format!("192.0.2.{last}"), ConnectionPhase::Silent).unwrap()).collect();
    let attack: Vec<_> =
        (0..3_000).map(|_| admit(&limiter, "198.51.100.1", ConnectionPhase::Started).unwrap()).collect();
    assert!(others.iter().all(|one| !one.state.is_ended()));
    assert!(attack.iter().filter(|one| !one.state.is_ended()).count() <= 900);
}

/// Each round, two threads admit four connections each to a new limiter with room for three.
#[test]
fn concurrent_admissions_evict_only_the_excess_and_reject_none() {
    for (per_client_max, addresses) in [(3, ["192.0.2.1", "192.0.2.1"]), (8, ["192.0.2.1", "192.0.2.2"])] {
        let limiters: Vec<_> = (0..2_000).map(|_| ConnectionLimiter::new(3, per_client_max)).collect();
        let start = std::sync::Barrier::new(2);
        let rounds = |address| {
            let round = |limiter| {
                start.wait();
                [(); 4].map(|()| admit(limiter, address, ConnectionPhase::Silent))
            };
            limiters.iter().flat_map(round).collect::<Vec<_>>()
        };
        let admitted = std::thread::scope(|scope| {
            addresses.map(|address| scope.spawn(move || rounds(address))).map(|thread| thread.join().unwrap())
        });
        let rejected = admitted.iter().flatten().filter(|one| one.is_none()).count();
        let not_at_limit = limiters.iter().filter(|limiter| limiter.open() != 3).count();
        assert_eq!((rejected, not_at_limit), (0, 0), "{addresses:?}");
    }
}

#[tokio::test]
async fn an_ended_connection_wakes_its_task() {
    let state = Arc::<ConnectionState>::default();
    let task = tokio::spawn({
        let state = Arc::clone(&state);
        async move { state.ended().await }
    });
    tokio::task::yield_now().await;
    assert!(state.end_if_idle());
    task.await.unwrap();
    state.set(ConnectionPhase::Active);
    assert!(state.is_ended(), "there is no way back");
}
