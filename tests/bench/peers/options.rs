//! Command-line options.

use crate::{
    crowd::{EXPERIMENTS, Experiment},
    peer::{self, Peer},
    row::{ROWS, Row},
};
use std::{path::PathBuf, time::Duration};

/// The name that selects this experiment in `--rows`.
const ACCURACY: &str = "accuracy";
const SATURATION: &str = "saturation";

/// What to measure.
pub struct Options {
    /// The rows to measure.
    pub rows: Vec<&'static Row>,
    /// Whether to measure a shared limit's accuracy while its store fails. This is not a row, and runs only if named.
    pub accuracy: bool,
    /// Whether to measure an overloaded backend. This also runs only if named.
    pub saturation: bool,
    /// The experiments with many callers. These also run only if named.
    pub crowds: Vec<Experiment>,
    /// Their requests per second, where they have an open loop.
    pub rate: u32,
    /// The peers to measure.
    pub peers: Vec<Box<dyn Peer>>,
    /// The number of measurements per peer.
    pub rounds: usize,
    /// The length of each measurement.
    pub window: Duration,
    /// The core for the gateways.
    pub gateway_core: String,
    /// The core for the load generator and the upstream.
    pub load_core: String,
    /// The results file, with every round.
    pub out: PathBuf,
}

impl Options {
    /// Parses the arguments.
    ///
    /// # Errors
    /// A message for the user: an error, or the requested help.
    pub fn parse(arguments: &[String]) -> Result<Self, String> {
        let mut options = Self {
            rows: ROWS.iter().collect(),
            accuracy: false,
            saturation: false,
            crowds: Vec::new(),
            rate: 2_000,
            peers: peer::all(),
            rounds: 5,
            window: Duration::from_millis(1200),
            gateway_core: "0".to_owned(),
            load_core: "1".to_owned(),
            out: PathBuf::from(concat!(env!("CARGO_TARGET_TMPDIR"), "/peers.json")),
        };
        let mut arguments = arguments.iter().filter(|argument| *argument != "--bench");
        while let Some(argument) = arguments.next() {
            if argument == "--help" || argument == "-h" {
                return Err(help());
            }
            let value = arguments.next().ok_or_else(|| format!("{argument} wants a value\n\n{}", help()))?;
            let bad = || format!("{argument} {value}: not understood\n\n{}", help());
            match argument.as_str() {
                "--rows" => {
                    options.accuracy = value.split(',').any(|name| name == ACCURACY);
                    options.saturation = value.split(',').any(|name| name == SATURATION);
                    options.crowds =
                        EXPERIMENTS.into_iter().filter(|it| value.split(',').any(|name| name == it.0)).collect();
                    options.rows = value
                        .split(',')
                        .filter(|name| {
                            ![ACCURACY, SATURATION].contains(name) && EXPERIMENTS.iter().all(|it| it.0 != *name)
                        })
                        .map(|name| ROWS.iter().find(|row| row.name == name).ok_or_else(bad))
                        .collect::<Result<_, _>>()?;
                }
                "--peers" => {
                    let mut all = peer::all();
                    let mut chosen = Vec::new();
                    for name in value.split(',') {
                        let place = all.iter().position(|peer| peer.name() == name).ok_or_else(bad)?;
                        chosen.push(all.swap_remove(place));
                    }
                    options.peers = chosen;
                }
                "--rounds" => options.rounds = value.parse().ok().filter(|rounds| *rounds > 0).ok_or_else(bad)?,
                "--rate" => options.rate = value.parse().ok().filter(|rate| *rate > 1).ok_or_else(bad)?,
                "--seconds" => {
                    let seconds: f64 = value.parse().map_err(|_| bad())?;
                    options.window = Duration::try_from_secs_f64(seconds).map_err(|_| bad())?;
                }
                "--cores" => {
                    let (gateway, load) = value.split_once(',').ok_or_else(bad)?;
                    (options.gateway_core, options.load_core) = (gateway.to_owned(), load.to_owned());
                }
                "--out" => options.out = PathBuf::from(value),
                _ => return Err(bad()),
            }
        }
        Ok(options)
    }
}

fn help() -> String {
    let crowds = EXPERIMENTS.iter().map(|(name, title, _)| format!("    {name:<13} {title} (only if named)"));
    let rows: Vec<String> =
        ROWS.iter().map(|row| format!("    {:<13} {}", row.name, row.title)).chain(crowds).collect();
    let peers: Vec<String> = peer::all().iter().map(|peer| format!("    {}", peer.name())).collect();
    format!(
        "cargo bench -p tests --bench peers -- [OPTIONS]\n\n\
         \x20 --rows A,B      only these rows\n\
         \x20 --peers A,B     only these peers\n\
         \x20 --rounds N      how often each peer is measured in a row (5)\n\
         \x20 --seconds S     how long each time, each step of a ceiling, or a soak (1.2)\n\
         \x20 --rate N        requests a second of a soak, beside a first request, or at the first step of a ceiling (2000)\n\
         \x20 --cores G,L     where gateways run, and where load and upstream (0,1)\n\
         \x20 --out FILE      where every round is written to, as JSON; {ACCURACY} writes a .csv beside it\n\n\
         Rows:\n{}\n    {ACCURACY:<13} One limit over three gateways while its store fails (20 s a round; only if named)\n    \
         {SATURATION:<13} A backend that gets five times what it can do (half a minute each; only if named)\n\nPeers:\n{}\n\n\
         QUORATE_BIN_DIR names the folder of quorate and quoratectl (built in the profile of this program where it is not set), \
         QUORATE_BASELINE another build of quorate to compare with, \
         PEERS_VENV the Python environment that install.sh put Envoy, Traefik and nginx-current into.",
        rows.join("\n"),
        peers.join("\n")
    )
}
