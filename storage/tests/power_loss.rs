//! Simulates power cuts by taking images of a disk while a process writes to it. Every image must contain everything
//! acknowledged.
//!
//! Needs root, loop devices and ext4. `QUORATE_POWER_IMAGES` sets the number of images (30 for the long version).
//!
//! The file system is on a loop device whose backing file stands for the physical disk: data that ext4 has not written
//! to it is lost. The writer is paused right after an acknowledgement, and the file is copied. The copy counts only if
//! nothing was written to the device meanwhile, so it is a point-in-time image. The copy is mounted, which replays its
//! journal, and compared with the history. Then the writer resumes.
//!
//! The log must lose nothing. The checkpoint has a weaker guarantee: it returns an exact state, or nothing. The test
//! reports how often it was behind or discarded.

#![expect(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "helpers of tests fail by panicking"
)]

use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use storage::{Checkpoint, Log};

use device::{Device, run};
use form::{Form, in_both_forms};
use history::History;
use writer::Writer;

#[path = "torture/device.rs"]
mod device;
mod form;
#[path = "torture/history.rs"]
mod history;
#[path = "torture/writer.rs"]
mod writer;

const IMAGE_BYTES: u64 = 256 << 20;
/// Few enough to run in every build.
const IMAGES_DEFAULT: u64 = 4;
/// Images taken of one writer before it is killed and the next one takes over.
const IMAGES_PER_WRITER: u64 = 10;
/// How long to wait for the device to become idle. Syncs that were in flight when the writer was paused must complete.
const PATIENCE: Duration = Duration::from_secs(60);

/// Not a real test: the entry point of the writer process.
#[test]
fn writes_until_killed() {
    writer::run_if_asked();
}

fn nothing_acknowledged_is_lost_by_power_loss(form: Form) {
    let images = std::env::var("QUORATE_POWER_IMAGES")
        .map_or(IMAGES_DEFAULT, |images| images.parse().expect("QUORATE_POWER_IMAGES must be a number"));
    let dir = tempfile::tempdir().unwrap();
    let disk = dir.path().join("disk.img");
    std::fs::File::create(&disk).unwrap().set_len(IMAGE_BYTES).unwrap();
    let mounted = match Device::attach(&disk).and_then(|device| device.format(&dir.path().join("mnt"))) {
        Ok(mounted) => mounted,
        Err(why) => return prerequisites::skip(&format!("no ext4 loop device ({why}): run as root, with e2fsprogs")),
    };
    let path = mounted.at.join("data");
    let (mut steps, mut commits, mut taken) = (0, 0, 0);
    let (mut current, mut behind, mut gone) = (0, 0, 0);
    while taken < images {
        let mut writer = Writer::start("writes_until_killed", form, &path, steps, commits);
        for _ in 0..IMAGES_PER_WRITER.min(images - taken) {
            taken += 1;
            let seed = mixed(u64::from(writer.pid()) << 8 | taken);
            writer.wait(1 + seed % 1500, Duration::from_micros(seed % 3000));
            let image = dir.path().join(format!("{taken}.img"));
            let (acknowledged, committed) = cut(&writer, &mounted.device, &disk, &image);

            let copy = Device::attach(&image).and_then(|device| device.mount(&dir.path().join("copy"))).expect("mount");
            let data = form.data_dir(copy.at.join("data")).unwrap();
            let log = Log::open(&data.log(), history::settings(&data))
                .unwrap_or_else(|error| panic!("image {taken}: {error}"));
            let found = History::matching(&History::found(&log), acknowledged);
            assert!(found.is_some(), "image {taken}: the log is not what step {acknowledged} or a later one left");
            let mut checkpoint = Checkpoint::open_with(&data.checkpoint(), data.key()).unwrap();
            match history::commits_found(&mut checkpoint) {
                Ok(found) if found >= committed => current += 1,
                Ok(found) => {
                    println!("image {taken}: commit {committed} was acknowledged, the checkpoint is at {found}");
                    behind += 1;
                }
                Err(why) => {
                    println!("image {taken}: the checkpoint after commit {committed} was thrown away: {why}");
                    gone += 1;
                }
            }
            drop((log, checkpoint, data));
            drop(copy);
            std::fs::remove_file(image).unwrap();
            signal(&writer, Signal::CONT);
        }
        let (acknowledged, committed) = writer.kill();
        let data = form.data_dir(&path).unwrap();
        let log = Log::open(&data.log(), history::settings(&data)).unwrap();
        steps = History::matching(&History::found(&log), acknowledged).expect("killed");
        commits = history::commits_found(&mut Checkpoint::open_with(&data.checkpoint(), data.key()).unwrap())
            .unwrap_or(committed);
    }
    println!(
        "{images} images, {steps} steps of the log, none lost; {commits} commits: {current} checkpoints current, {behind} behind, {gone} gone"
    );
}

/// Pauses the writer, and takes a point-in-time copy of the disk. Returns the steps and commits acknowledged before
/// that.
fn cut(writer: &Writer, device: &Device, disk: &Path, image: &Path) -> (u64, u64) {
    let acknowledged = writer.acknowledged();
    signal(writer, Signal::STOP);
    let began = Instant::now();
    loop {
        let before = device.activity();
        if before.in_flight == 0 {
            run("cp", &["--sparse=always", disk.to_str().expect("ascii"), image.to_str().expect("ascii")])
                .expect("copy");
            if device.activity() == before {
                break;
            }
        }
        assert!(began.elapsed() < PATIENCE, "the device does not come to rest");
        std::thread::sleep(Duration::from_millis(1));
    }
    acknowledged
}

fn signal(writer: &Writer, signal: Signal) {
    let pid = Pid::from_raw(writer.pid() as i32).expect("pid");
    kill_process(pid, signal).expect("signal");
}

fn mixed(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

in_both_forms!(
    #[ignore = "tools"]
    nothing_acknowledged_is_lost_by_power_loss
);
