//! Offers a backend five times its capacity, and measures how many responses still arrive in time.
//!
//! The backend handles a few requests concurrently, each in 10 ms, and queues the rest in arrival order. Like most
//! backends, it does not notice when a client has gone.

use crate::{load::Shape, options::Options, peer::Peer, row::Stack, site::Site};
use std::{
    cell::{Cell, RefCell},
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    task::LocalSet,
    time::{Instant, interval, sleep, timeout},
};

/// The backend's concurrency and service time.
const AT_A_TIME: usize = 8;
const SERVICE: Duration = Duration::from_millis(10);
/// The offered load, as a multiple of the backend's capacity.
const TIMES: u32 = 5;
/// The client timeout. Later responses do not count.
const PATIENCE: Duration = Duration::from_millis(500);
/// Time for adaptive gateways to converge.
const SETTLE: Duration = Duration::from_secs(5);
const DURATION: Duration = Duration::from_secs(15);
/// Requests are started in batches at this interval.
const TICK: Duration = Duration::from_millis(5);
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n";
const ANSWER: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// The outcomes of the requests.
#[derive(Default)]
struct Outcome {
    offered: Cell<u32>,
    refused: Cell<u32>,
    /// The latencies of timely successful responses, in microseconds.
    good: RefCell<Vec<u128>>,
    /// Idle connections.
    idle: RefCell<Vec<TcpStream>>,
}

/// Measures every peer that supports this experiment, and prints the table.
pub fn run(options: &Options) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let best = runtime.block_on(LocalSet::new().run_until(async { best(backend().await).await }));
    println!(
        "\n## A backend that can answer {best} requests a second gets {}\n\n\
         | | how | answers in {} ms, a second | of what it can do | p50 ms | p99 ms | refused, a second |\n\
         | --- | --- | ---: | ---: | ---: | ---: | ---: |",
        best * TIMES,
        PATIENCE.as_millis()
    );
    for peer in options.peers.iter().filter(|peer| peer.version().is_some() && !peer.is_for_latency()) {
        for stack in [Stack::Plain, Stack::Throttled] {
            let tasks = LocalSet::new();
            match runtime.block_on(tasks.run_until(once(peer.as_ref(), stack, best, &options.gateway_core))) {
                None => {}
                Some(Err(text)) => println!("| {} | void: {text} |", peer.name()),
                Some(Ok((how, outcome))) => println!("{}", line(peer.name(), &how, best, &outcome)),
            }
        }
    }
}

fn line(peer: &str, how: &str, best: u32, outcome: &Outcome) -> String {
    let seconds = u32::try_from(DURATION.as_secs()).expect("some seconds");
    let mut good = outcome.good.borrow_mut();
    good.sort_unstable();
    let at = |percent: usize| good.get(good.len() * percent / 100).map_or(f64::NAN, |us| *us as f64 / 1e3);
    let per_second = u32::try_from(good.len()).expect("a number of requests") / seconds;
    format!(
        "| {peer} | {how} | {per_second} | {} % | {:.0} | {:.0} | {} |",
        per_second * 100 / best,
        at(50),
        at(99),
        outcome.refused.get() / seconds
    )
}

async fn once(peer: &dyn Peer, stack: Stack, best: u32, core: &str) -> Option<Result<(String, Rc<Outcome>), String>> {
    let mut site = Site::start(Shape::Small);
    site.upstream = backend().await;
    let solution = peer.solve(stack, &site)?;
    let how = solution.how();
    // Start on another thread: starting blocks until the gateway is up, and the gateway may call the backend.
    let core = core.to_owned();
    let (sent, started) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || drop(sent.send(solution.start(&core))));
    let running = match started.await.expect("it has started") {
        Ok(running) => running,
        Err(text) => return Some(Err(text)),
    };
    load(running.address, best * TIMES, SETTLE).await;
    Some(Ok((how, load(running.address, best * TIMES, DURATION).await)))
}

/// Sends `per_second` requests per second, regardless of responses.
async fn load(address: SocketAddr, per_second: u32, lasts: Duration) -> Rc<Outcome> {
    let outcome = Rc::new(Outcome::default());
    let (began, mut ticks) = (Instant::now(), interval(TICK));
    while began.elapsed() < lasts {
        ticks.tick().await;
        let due = began.elapsed().as_micros() * u128::from(per_second) / 1_000_000;
        while u128::from(outcome.offered.get()) < due {
            outcome.offered.set(outcome.offered.get() + 1);
            let outcome = Rc::clone(&outcome);
            tokio::task::spawn_local(async move {
                let came = Instant::now();
                let idle = outcome.idle.borrow_mut().pop();
                let Ok(Some((stream, is_good))) = timeout(PATIENCE, ask(address, idle)).await else { return };
                if is_good {
                    outcome.good.borrow_mut().push(came.elapsed().as_micros());
                } else {
                    outcome.refused.set(outcome.refused.get() + 1);
                }
                outcome.idle.borrow_mut().push(stream);
            });
        }
    }
    outcome
}

/// Sends one request. Returns the connection and whether the status was 200, or `None` if there was no response.
async fn ask(address: SocketAddr, idle: Option<TcpStream>) -> Option<(TcpStream, bool)> {
    let mut stream = match idle {
        Some(stream) => stream,
        None => TcpStream::connect(address).await.ok()?,
    };
    stream.set_nodelay(true).ok()?;
    stream.write_all(REQUEST).await.ok()?;
    let (mut answer, mut filled) = ([0; 4096], 0);
    loop {
        let count = stream.read(answer.get_mut(filled..)?).await.ok().filter(|count| *count > 0)?;
        filled += count;
        let text = String::from_utf8_lossy(&answer[..filled]).to_lowercase();
        let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
        let length = head.lines().find_map(|line| line.strip_prefix("content-length:")?.trim().parse::<usize>().ok());
        if length.is_some_and(|length| body.len() >= length) {
            return Some((stream, head.starts_with("http/1.1 200")));
        }
    }
}

/// Measures the backend's capacity in requests per second, by keeping it saturated.
async fn best(backend: SocketAddr) -> u32 {
    let answered = Rc::new(Cell::new(0));
    for _ in 0..2 * AT_A_TIME {
        let answered = Rc::clone(&answered);
        tokio::task::spawn_local(async move {
            let mut idle = None;
            while let Some((stream, _)) = ask(backend, idle.take()).await {
                idle = Some(stream);
                answered.set(answered.get() + 1);
            }
        });
    }
    sleep(Duration::from_secs(1)).await;
    let before = answered.get();
    sleep(Duration::from_secs(3)).await;
    (answered.get() - before) / 3
}

/// Starts a backend, which runs as long as its tasks do.
async fn backend() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("an address");
    let at_a_time = Arc::new(Semaphore::new(AT_A_TIME));
    tokio::task::spawn_local(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let at_a_time = Arc::clone(&at_a_time);
            tokio::task::spawn_local(async move {
                let _ = stream.set_nodelay(true);
                let mut request = Vec::new();
                while stream.read_buf(&mut request).await.is_ok_and(|count| count > 0) {
                    if !request.ends_with(b"\r\n\r\n") {
                        continue;
                    }
                    request.clear();
                    let place = at_a_time.acquire().await.expect("it is not closed");
                    sleep(SERVICE).await;
                    drop(place);
                    if stream.write_all(ANSWER).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}
