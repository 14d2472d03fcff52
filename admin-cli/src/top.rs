//! `quoratectl top`: the cluster as it is now, for those who have only a terminal. Here: what is asked, and when. What the answers mean is
//! in `top/picture.rs`, how that looks in `top/frame.rs`, and what a terminal needs in `top/screen.rs`.

mod frame;
mod picture;
mod screen;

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

/// Between the two looks of a single frame: rates need some time.
const ONCE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node may take to tell. It asks the others itself, and leaves out those that do not answer.
const PATIENCE: Duration = Duration::from_secs(4);
/// Buckets that are asked for: more than a screen has lines.
const BUCKETS: u32 = 50;
/// Of a single frame where there is no terminal.
const WIDTH: u16 = 120;

/// One look at the cluster.
struct ClusterSample {
    status: StatusReply,
    traffic: TrafficReply,
    health: UpstreamHealthReply,
    at: Instant,
}

/// Shows it until the user leaves, or once.
pub async fn run(session: &Session, top: Top) -> Result<(), Failure> {
    let is_live = !top.once && session.printer.format() == Format::Table && io::stdout().is_terminal();
    if is_live { live(session, top.interval).await } else { once(session).await }
}

async fn once(session: &Session) -> Result<(), Failure> {
    let mut proved = true;
    let first = look(session, &mut proved).await?;
    tokio::time::sleep(ONCE_INTERVAL).await;
    let second = look(session, &mut proved).await?;
    let picture = second.picture(&first);
    let width = screen::size().map_or(WIDTH, |(width, _)| width);
    let lines = frame::lines(&picture, usize::from(width), usize::MAX);
    let text = lines.iter().map(|line| format!("{}\n", line.text.trim_end())).collect();
    session.printer.answer(&CommandOutput::new(picture, vec![Block::Text(text)]))
}

async fn live(session: &Session, interval: Duration) -> Result<(), Failure> {
    let mut screen = Screen::open()?;
    let (mut before, mut shown): (Option<ClusterSample>, Option<Picture>) = (None, None);
    let mut proved = true;
    loop {
        let looked = tokio::select! {
            looked = look(session, &mut proved) => looked,
            pressed = screen.pressed() => match pressed {
                UserInput::Quit => return Ok(()),
                UserInput::Other => continue,
            },
        };
        let trouble = match looked {
            Ok(new) => {
                shown = Some(new.picture(before.as_ref().unwrap_or(&new)));
                before = Some(new);
                None
            }
            // What was seen last stays: that is when it is looked at.
            Err(failure) => Some(failure.message),
        };
        let next = Instant::now() + interval;
        loop {
            screen.draw(|width, height| frame::live(shown.as_ref(), trouble.as_deref(), width, height))?;
            match tokio::time::timeout_at(next, screen.pressed()).await {
                Ok(UserInput::Quit) => return Ok(()),
                // The size may be another one.
                Ok(UserInput::Other) => {}
                Err(_) => break,
            }
        }
    }
}

/// Asks one node for everything, over one connection. Without a majority no node can prove that it is one of the cluster, and that is
/// when people look: then the first that answers is believed, until there is a leader again.
async fn look(session: &Session, proved: &mut bool) -> Result<ClusterSample, Failure> {
    session.client.restart();
    if *proved {
        match session.client.read(ask).await {
            Err(failure) if failure.is_no_leader() => *proved = false,
            looked => return looked,
        }
    }
    let look = session.client.read_unproved(ask).await?;
    *proved = look.status.leader != 0;
    Ok(look)
}

async fn ask(channel: Channel) -> Result<Response<ClusterSample>, Status> {
    let request = TrafficRequest { metrics: picture::METRICS.map(str::to_owned).to_vec(), buckets: BUCKETS };
    let (mut cluster, mut traffic, mut upstreams) =
        (ClusterClient::new(channel.clone()), TrafficClient::new(channel.clone()), UpstreamsClient::new(channel));
    let (status, traffic, health) = tokio::join!(
        cluster.status(within(StatusRequest {})),
        traffic.count(within(request)),
        upstreams.health(within(UpstreamHealthRequest {})),
    );
    // Who leads and who answers is worth showing alone.
    let traffic = traffic.map(Response::into_inner).unwrap_or_default();
    let health = health.map(Response::into_inner).unwrap_or_default();
    Ok(Response::new(ClusterSample { status: status?.into_inner(), traffic, health, at: Instant::now() }))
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
        Picture::new(&self.status, &counted, &self.health)
    }
}
