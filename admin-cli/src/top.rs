//! `quoratectl top`: a live view of the cluster in a terminal. This file does the polling. `top/picture.rs` interprets
//! the responses, `top/frame.rs` and `top/columns.rs` lay them out, and `top/screen.rs` drives the terminal.

mod columns;
mod frame;
mod picture;
mod screen;

use crate::client::{ANSWER_BYTES_MAX, refused};
use crate::command_line::Top;
use crate::exit::Failure;
use crate::render::{Block, CommandOutput, Format};
use crate::session::Session;
use picture::{CounterInterval, Picture};
use proto::admin::cluster_client::ClusterClient;
use proto::admin::traffic_client::TrafficClient;
use proto::admin::upstreams_client::UpstreamsClient;
use proto::admin::{
    StatusReply, StatusRequest, TrafficReply, TrafficRequest, UpstreamHealthReply, UpstreamHealthRequest,
};
use screen::{Screen, UserInput};
use std::io::{self, IsTerminal};
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

/// Time between the two samples from which a single frame's rates are computed.
const ONCE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a node's response. The node queries the other nodes itself and omits those that do not respond.
const PATIENCE: Duration = Duration::from_secs(4);
/// Number of limit buckets to request: more than a screen has lines.
const BUCKETS: u32 = 50;
/// Width of a single frame when there is no terminal.
const WIDTH: u16 = 120;

/// The cluster's state at one poll.
struct ClusterSample {
    status: StatusReply,
    traffic: TrafficReply,
    health: UpstreamHealthReply,
    /// Why the traffic is missing.
    traffic_failure: Option<Failure>,
    /// Why the health of targets is missing.
    health_failure: Option<Failure>,
    at: Instant,
}

/// Shows the live view until the user quits, or prints a single frame.
pub async fn run(session: &Session, top: Top) -> Result<(), Failure> {
    let is_live = !top.once && session.printer.format() == Format::Table && io::stdout().is_terminal();
    if is_live { live(session, top.interval).await } else { once(session).await }
}

async fn once(session: &Session) -> Result<(), Failure> {
    let mut proved = true;
    let first = take_sample(session, &mut proved).await?;
    tokio::time::sleep(ONCE_INTERVAL).await;
    let second = take_sample(session, &mut proved).await?;
    let picture = second.picture(&first);
    let width = screen::size().filter(|_| io::stdout().is_terminal()).map_or(WIDTH, |(width, _)| width);
    let lines = frame::lines(&picture, usize::from(width), usize::MAX);
    let text = lines.iter().map(|line| format!("{}\n", line.text.trim_end())).collect();
    session.printer.answer(&CommandOutput::new(picture, vec![Block::Text(text)]))?;
    second.traffic_failure.or(first.traffic_failure).map_or(Ok(()), Err)
}

async fn live(session: &Session, interval: Duration) -> Result<(), Failure> {
    let mut screen = Screen::open()?;
    let (mut before, mut shown): (Option<ClusterSample>, Option<Picture>) = (None, None);
    let mut proved = true;
    loop {
        let sampled = tokio::select! {
            sampled = take_sample(session, &mut proved) => sampled,
            pressed = screen.pressed() => match pressed {
                UserInput::Quit => return Ok(()),
                UserInput::Other => continue,
            },
        };
        let trouble = match sampled {
            Ok(new) => {
                shown = Some(new.picture(before.as_ref().unwrap_or(&new)));
                before = Some(new);
                None
            }
            // Keep the last picture on screen: an outage is when it is needed.
            Err(failure) => Some(failure.message),
        };
        let next = Instant::now() + interval;
        loop {
            screen.draw(|width, height| frame::live(shown.as_ref(), trouble.as_deref(), width, height))?;
            match tokio::time::timeout_at(next, screen.pressed()).await {
                Ok(UserInput::Quit) => return Ok(()),
                // Redraw, because the terminal may have been resized.
                Ok(UserInput::Other) => {}
                Err(_) => break,
            }
        }
    }
}

/// Takes a sample from one node over one connection. Without a majority no node can prove its membership, yet that is
/// when this view is needed. The first node that responds is then trusted until there is a leader again.
async fn take_sample(session: &Session, proved: &mut bool) -> Result<ClusterSample, Failure> {
    session.client.restart();
    if *proved {
        match session.client.read(ask).await {
            Err(failure) if failure.is_no_leader() => *proved = false,
            sampled => return sampled,
        }
    }
    let sample = session.client.read_unproved(ask).await?;
    *proved = sample.status.leader != 0;
    Ok(sample)
}

async fn ask(channel: Channel) -> Result<Response<ClusterSample>, Status> {
    let request = TrafficRequest { metrics: picture::METRICS.map(str::to_owned).to_vec(), buckets: BUCKETS };
    let mut cluster = ClusterClient::new(channel.clone());
    let mut traffic = TrafficClient::new(channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
    let mut upstreams = UpstreamsClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
    let (status, traffic, health) = tokio::join!(
        cluster.status(within(StatusRequest {})),
        traffic.count(within(request)),
        upstreams.health(within(UpstreamHealthRequest {})),
    );
    // Leader and reachability are worth showing even if the other calls fail.
    let (traffic_failure, health_failure) = (traffic.as_ref().err().map(refused), health.as_ref().err().map(refused));
    let traffic = traffic.map(Response::into_inner).unwrap_or_default();
    let health = health.map(Response::into_inner).unwrap_or_default();
    Ok(Response::new(ClusterSample {
        status: status?.into_inner(),
        traffic,
        health,
        traffic_failure,
        health_failure,
        at: Instant::now(),
    }))
}

fn within<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(PATIENCE);
    request
}

impl ClusterSample {
    fn picture(&self, before: &Self) -> Picture {
        let seconds = self.at.duration_since(before.at).as_secs_f64();
        let counted = CounterInterval { now: &self.traffic, before: &before.traffic, seconds };
        let message = |failure: &Option<Failure>| failure.as_ref().map(|failure| failure.message.clone());
        let (traffic_error, targets_error) = (message(&self.traffic_failure), message(&self.health_failure));
        Picture { traffic_error, targets_error, ..Picture::new(&self.status, &counted, &self.health) }
    }
}
