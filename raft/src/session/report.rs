//! The node's side of its session: finds the leader, reports the index that this node enforces, and receives the
//! cluster's time and its lease to admit requests. A leader reports to itself, without a stream.
//!
//! A report is sent on every change and at least once per report interval. Only one is in flight at a time, and changes
//! accumulate meanwhile. The number of reports therefore depends on the round trip time, not on the number of writes.
//! Allowance requests are sent independently, also one at a time.

use crate::{
    adapt::{engine::LeaderTerm, network::MESSAGE_BYTES_MAX},
    codec::{self, CodecError},
    lead::LeaseGrant,
    node::Node,
    session::{
        leader_state::{LeaderState, Recalls, recalled},
        refresher::PendingRequest,
        renewals::Renewals,
        schedule::ReportSchedule,
        succession,
        table::MemberReport,
    },
    status,
};
use ::session::date::{ClusterDate, DateStep};
use allowances::inject_bug;
use machine::{At, Tick, Wall, allowance::AcquireReply, member::NodeId};
use proto::peer::{Advice, Report, leader_client::LeaderClient};
use std::{sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

/// Delay before retrying a leader that could not be reached.
const PAUSE: Duration = Duration::from_millis(50);

/// Capacity of the outgoing queue: a report, an allowance request, replacements for abandoned requests, and the
/// goodbye.
const OUTGOING_QUEUE_MAX: usize = 8;

/// Why a session ended.
enum SessionEnd {
    /// The leader has changed or is unknown, or this node is stopping.
    Moved,
    /// The session failed, for this reason.
    Broken(String),
    /// The leader says that this node is not a member.
    Removed,
}

/// Maintains the session until the node stops.
pub(crate) async fn report(node: Arc<Node>) {
    let mut leaders = node.watch_leader();
    let mut stopping = node.watch_stopping();
    let mut said_why = String::new();
    let mut led_by = None;
    while !*stopping.borrow_and_update() {
        let leader = *leaders.borrow_and_update();
        if leader != led_by {
            node.set_session_status(status::SessionStatus::Seeking);
            node.service().forget_leader();
            led_by = leader;
        }
        let pause = match leader {
            Some(leader) if leader == node.id => {
                tokio::select! {
                    () = here(&node) => {}
                    () = serve_here(&node) => {}
                    () = recall_here(&node) => {}
                }
                PAUSE
            }
            Some(leader) => match there(&node, leader).await {
                SessionEnd::Moved => Duration::ZERO,
                SessionEnd::Broken(why) => {
                    if why != said_why {
                        tracing::debug!(leader, why, "no session with the leader");
                        said_why = why;
                    }
                    node.set_session_status(status::SessionStatus::Seeking);
                    inject_bug!(StaysAlone, break);
                    PAUSE
                }
                SessionEnd::Removed => {
                    node.set_session_status(status::SessionStatus::Removed);
                    node.timing.report
                }
            },
            None => {
                node.set_session_status(status::SessionStatus::Seeking);
                node.timing.report
            }
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            // Raft has stopped on this node, so there is nothing more to report.
            changed = leaders.changed() => if changed.is_err() { break },
            _ = stopping.changed() => {}
        }
    }
    node.set_session_status(status::SessionStatus::Seeking);
}

/// Reports locally while this node is the leader.
async fn here(node: &Arc<Node>) {
    let mut enforced = node.watch_enforced();
    let mut leader_state = node.watch_leader_state();
    let mut leaders = node.watch_leader();
    let mut stopping = node.watch_stopping();
    let mut renewals: Option<(LeaderTerm, Renewals)> = None;
    let mut schedule = ReportSchedule::new(node.timing.report, Instant::now());
    loop {
        if *leaders.borrow_and_update() != Some(node.id) {
            return;
        }
        let held: Option<Arc<LeaderState>> = leader_state.borrow_and_update().clone();
        enforced.mark_unchanged();
        let mut next = Instant::now() + node.timing.report;
        if let Some(held) = held {
            schedule.sent(Instant::now());
            let mut has_renewed = false;
            // Read the clock before building the report: the lease counts from here.
            let sent_us = node.clock.boot_us();
            let mut renewed = match renewals.take() {
                Some((leader_term, renewed)) if leader_term == held.leader_term => renewed,
                _ => Renewals::default(),
            };
            held.report(node.id, node.process(), said(node), Some(node.spec()));
            if !node.is_stopping()
                && renewed.is_due(node.timing.report)
                && let Some(grant) = node.lead_grant(&held, node.id, node.process()).await
            {
                node.granted(sent_us, grant);
                has_renewed = true;
            }
            renewals = Some((held.leader_term, renewed));
            let date = held.date(&node.raft_status().voters);
            schedule.answered(Instant::now(), date.at.tick.0, has_renewed);
            next = schedule.next();
            node.hear(date, node.clock.boot_us(), held.began_at);
            node.set_session_status(status::SessionStatus::Open);
        }
        if *stopping.borrow_and_update() {
            return;
        }
        tokio::select! {
            _ = enforced.changed() => {}
            _ = leader_state.changed() => {}
            changed = leaders.changed() => if changed.is_err() { return },
            _ = stopping.changed() => {}
            () = tokio::time::sleep_until(next) => {}
        }
    }
}

/// Serves this node's own allowance requests while it is the leader.
async fn serve_here(node: &Arc<Node>) {
    let mut requests = node.request_queue().watch();
    loop {
        let pending: Option<Arc<PendingRequest>> = requests.borrow_and_update().clone();
        let served = async {
            while let Some(pending) = &pending {
                match node.lead_acquire(pending.acquire.clone(), pending.record.len()).await {
                    Ok(answer) => return node.answered(pending.acquire.request, &answer),
                    Err(_) => tokio::time::sleep(PAUSE).await,
                }
            }
        };
        let changed = async {
            served.await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = changed => {}
            // The request was replaced or cleared.
            changed = requests.changed() => if changed.is_err() { return },
        }
    }
}

fn recalls_of(said: &Advice) -> Result<Recalls, CodecError> {
    let allowances =
        if said.allowance_recalls.is_empty() { Vec::new() } else { codec::decode(&said.allowance_recalls)? };
    Ok(Recalls { shares: codec::decode(&said.recalls)?, allowances })
}

/// Handles this node's own recalls while it is the leader.
async fn recall_here(node: &Arc<Node>) {
    let mut leader_states = node.watch_leader_state();
    loop {
        let leader_state: Option<Arc<LeaderState>> = leader_states.borrow_and_update().clone();
        let closed = async {
            let Some(mut recalls) = leader_state.map(|leader_state| leader_state.recalls()) else {
                return std::future::pending().await;
            };
            loop {
                node.recalled(&recalled(&mut recalls, node.id).await);
            }
        };
        tokio::select! {
            () = closed => {}
            changed = leader_states.changed() => if changed.is_err() { return },
        }
    }
}

/// Runs a session with a remote leader until it fails or the leader changes.
async fn there(node: &Arc<Node>, leader: NodeId) -> SessionEnd {
    // Subscribed before the dial, because a receiver reports only later changes.
    let (mut leaders, mut stopping) = (node.watch_leader(), node.watch_stopping());
    if *stopping.borrow() {
        stopping.mark_changed();
    }
    let link = match node.link_to_leader(leader).await {
        Ok(link) => link,
        Err(error) => return SessionEnd::Broken(error.to_string()),
    };
    let (send, reports) = mpsc::channel(OUTGOING_QUEUE_MAX);
    let mut enforced = node.watch_enforced();
    let mut certificate = node.certificate.clone();
    let mut spec = node.watch_spec();
    let mut requests = node.request_queue().watch();
    let mut client = LeaderClient::new(link.channel.clone())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);

    // Read the clock before sending the report: the lease in its reply counts from here.
    let mut sent_us = node.clock.boot_us();
    let mut schedule = ReportSchedule::new(node.timing.report, Instant::now());
    let mut sequence = 1;
    if send.try_send(message(node, sequence, true)).is_err() {
        return SessionEnd::Moved;
    }
    let open = tokio::time::timeout(node.timing.silence, client.session(ReceiverStream::new(reports)));
    let opened = tokio::select! {
        opened = open => opened,
        () = node.succeeded(leader) => return SessionEnd::Moved,
    };
    let mut advice = match opened {
        Ok(Ok(advice)) => advice.into_inner(),
        Ok(Err(status)) => {
            node.peers.blame(&link, &status);
            return ended(&status);
        }
        Err(_) => {
            node.peers.complain(&link);
            return SessionEnd::Broken("the leader did not respond".to_owned());
        }
    };
    let (mut answered, mut news, mut moved) = (false, false, false);
    let mut began_at = None;
    // Resend a request that a previous leader left without a reply.
    requests.mark_changed();
    let mut deadline = Instant::now() + node.timing.silence;
    loop {
        if answered && (news || Instant::now() >= schedule.next()) {
            enforced.mark_unchanged();
            certificate.mark_unchanged();
            sent_us = node.clock.boot_us();
            sequence += 1;
            if send.try_send(message(node, sequence, moved)).is_err() {
                return SessionEnd::Broken("the session has ended".to_owned());
            }
            (answered, news, moved) = (false, false, false);
            deadline = Instant::now() + node.timing.silence;
            schedule.sent(Instant::now());
        }
        tokio::select! {
            said = advice.message() => match said {
                Ok(Some(said)) if !said.answer.is_empty() => match answer_of(&said) {
                    Ok(answer) => node.answered(said.request, &answer),
                    Err(error) => return SessionEnd::Broken(format!("the leader's response: {error}")),
                },
                Ok(Some(said)) if !said.recalls.is_empty() => match recalls_of(&said) {
                    Ok(recalls) => node.recalled(&recalls),
                    Err(error) => return SessionEnd::Broken(format!("the leader's allowance recalls: {error}")),
                },
                // The reply to the one report in flight. Its lease counts from when that report was sent.
                Ok(Some(said)) if said.sequence == sequence => {
                    let Advice { tick_us, committed, lease_ttl_us: ttl_us, read_index, .. } = said;
                    if ttl_us > 0 {
                        node.granted(sent_us, LeaseGrant { ttl_us, read_index });
                    }
                    if let Some(held_us) = said.held_us {
                        let now_us = node.clock.boot_us();
                        let round_trip = Duration::from_micros(now_us.saturating_sub(sent_us).saturating_sub(held_us));
                        node.service().measured(round_trip, &node.timing, now_us);
                    }
                    let committed = *began_at.get_or_insert(committed);
                    node.hear(date_of(&said), sent_us, committed);
                    node.set_session_status(status::SessionStatus::Open);
                    schedule.answered(Instant::now(), tick_us, ttl_us > 0);
                    answered = true;
                }
                Ok(Some(_)) => {}
                Ok(None) => return SessionEnd::Broken("the leader has ended the session".to_owned()),
                Err(status) => {
                    node.peers.blame(&link, &status);
                    return ended(&status);
                }
            },
            Ok(()) = requests.changed() => {
                let pending = requests.borrow_and_update().clone();
                if let Some(pending) = pending
                    && send.try_send(asking(node.id, &pending)).is_err()
                {
                    return SessionEnd::Broken("the session's send queue is full or closed".to_owned());
                }
            }
            _ = enforced.changed() => news = true,
            _ = spec.changed() => (news, moved) = (true, true),
            Ok(()) = certificate.changed() => news = true,
            changed = leaders.changed() => {
                if changed.is_err() || *leaders.borrow_and_update() != Some(leader) {
                    return SessionEnd::Moved;
                }
            }
            _ = stopping.changed() => {
                // Send the goodbye once, and give the stream a moment to deliver it. If it is lost, a timeout has the
                // same effect later.
                if send.try_send(message(node, sequence + 1, false)).is_ok() {
                    let _: Result<_, _> = tokio::time::timeout(PAUSE, async {
                        while let Ok(Some(_)) = advice.message().await {}
                    }).await;
                }
                return SessionEnd::Moved;
            }
            () = tokio::time::sleep_until(if answered { schedule.next() } else { deadline }) => {
                if !answered {
                    node.peers.complain(&link);
                    return SessionEnd::Broken("the leader did not respond".to_owned());
                }
            }
        }
    }
}

fn date_of(said: &Advice) -> ClusterDate {
    ClusterDate {
        at: At { tick: Tick(said.tick_us), wall: Wall(said.wall_ms) },
        step: (said.step_ms > 0).then_some(DateStep {
            ahead_ms: said.step_ms,
            since: Wall(said.step_since_ms),
            is_downtime: said.step_is_downtime,
        }),
        is_continuous: !said.wall_is_from_log,
    }
}

fn answer_of(said: &Advice) -> Result<AcquireReply, CodecError> {
    let answer: AcquireReply = codec::decode(&said.answer)?;
    let shares = if said.shares.is_empty() { Vec::new() } else { codec::decode(&said.shares)? };
    let places = if said.places.is_empty() { Vec::new() } else { codec::decode(&said.places)? };
    Ok(AcquireReply { shares, places, ..answer })
}

fn ended(status: &tonic::Status) -> SessionEnd {
    match status.code() {
        Code::NotFound => SessionEnd::Removed,
        code => SessionEnd::Broken(format!("{code:?}: {}", status.message())),
    }
}

fn said(node: &Node) -> MemberReport {
    let certificate = node.certificate.borrow().clone();
    let date = node.date();
    MemberReport {
        enforced: node.enforced(),
        utc_ms: node.clock.utc_ms(),
        wall_ms: if date.is_continuous { date.at.wall.0 } else { 0 },
        authority_sha256: certificate.authority_sha256,
        not_after_ms: certificate.not_after_ms,
        endorsed_at: certificate.endorsed_at,
        disk_low: node.disk.check(),
        disk_full: node.disk.is_short(),
        has_just_restarted: node.has_just_restarted(),
        leaving: node.is_stopping(),
        delays: node.delays(),
    }
}

fn asking(node: NodeId, pending: &PendingRequest) -> Report {
    Report { node, acquire: pending.record.clone(), ..Report::default() }
}

fn message(node: &Node, sequence: u64, with_spec: bool) -> Report {
    let said = said(node);
    let spec = if with_spec { codec::encode(&node.spec()).unwrap_or_default() } else { bytes::Bytes::new() };
    Report {
        node: node.id,
        enforced: said.enforced,
        utc_ms: said.utc_ms,
        wall_ms: said.wall_ms,
        spec,
        certificate_authority_sha256: said.authority_sha256.into(),
        certificate_not_after_ms: said.not_after_ms,
        endorsed_at: said.endorsed_at,
        disk_low: said.disk_low,
        disk_full: said.disk_full,
        has_just_restarted: said.has_just_restarted,
        leaving: said.leaving,
        round_trip_us: said.delays.round_trip_us(),
        sync_us: said.delays.sync_us(),
        sequence,
        process: node.incarnation,
        lock: node.process().lock.map_or(0, u64::from),
        granted: if sequence == 1 { succession::granted(node) } else { None },
        ..Report::default()
    }
}
