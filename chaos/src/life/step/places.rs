//! Steps with a limit on requests in flight, and its invariant. Each step holds streams while the limit or the cluster
//! changes, and ends with the upstream at rest.

use super::faults;
use crate::life::{
    operator::{Life, list},
    probe::{self, Promise},
    traffic::is_pending,
};
use serde_json::{Value, json};
use std::fs;
use tests::occupancy::OpenRequest;

/// The name of the limit, its route, its upstream, and its group at that upstream.
const NAME: &str = "parallel";
const PLACES_MAX: u64 = 6;

/// The limit as the operator has set it.
#[derive(Clone, Copy, Debug)]
pub struct PlaceLimit {
    own: u64,
    overridden: Option<u64>,
}

/// Creates the limit, or raises or lowers it.
pub fn edit(life: &mut Life) -> anyhow::Result<()> {
    let own = life.random.between(1, PLACES_MAX);
    under_load(life, |life| {
        apply(life, json!({"in_flight": own, "per": "route"}))?;
        life.place_limit = Some(PlaceLimit { own, overridden: life.place_limit.and_then(|limit| limit.overridden) });
        Ok(())
    })
}

/// Gives the route's subject an amount of its own, or ends that.
pub fn adjust(life: &mut Life) -> anyhow::Result<()> {
    let limit = existing(life)?;
    let places = life.random.between(1, PLACES_MAX);
    let overridden = (limit.overridden.is_none() || life.random.chance(500)).then_some(places);
    under_load(life, |life| set_override(life, PlaceLimit { overridden, ..limit }))
}

/// Changes the amount or makes the limit a rate, and undoes that.
pub fn rollback(life: &mut Life) -> anyhow::Result<()> {
    let limit = existing(life)?;
    let mut mistake = json!({"in_flight": limit.own + 3, "per": "route"});
    if limit.overridden.is_none() && life.random.chance(600) {
        mistake = json!({"rate": "100/s", "per": "route"});
    }
    under_load(life, |life| {
        let edited = life.quietly(|life| apply(life, mistake))?;
        // A repeated `apply` changes nothing, and names no revision to undo.
        if list(&edited["changes"]).is_empty() {
            return apply(life, json!({"in_flight": limit.own, "per": "route"})).map(drop);
        }
        let reply = life.write(&format!("rollback {}", edited["revision"]))?;
        settle(life, &reply)
    })
}

/// Deletes the limit and its route while all places are in use. The next step creates them again.
pub fn delete(life: &mut Life) -> anyhow::Result<()> {
    existing(life)?;
    under_load(life, |life| {
        life.write(&format!("routes delete {NAME}"))?;
        life.write(&format!("limits delete {NAME}"))?;
        life.place_limit = None;
        Ok(())
    })
}

/// A node dies or is cut off while every node relays streams. The others get all places, but not before they are free.
pub fn lose_holder(life: &mut Life) -> anyhow::Result<()> {
    let limit = existing(life)?;
    let mut streams = fill(life, limit.places())?;
    faults::any(life)?;
    // Only the faulty node may end its streams.
    streams.retain(|(place, _)| life.site.machines[*place].fault.is_some());
    let mut taken_over = Vec::new();
    life.under(Promise::Places, |life| {
        life.until("the healthy nodes get all places", |life| {
            taken_over.retain(|(_, stream): &(usize, OpenRequest)| stream.is_open());
            while (taken_over.len() as u64) < limit.places() {
                taken_over.push(open_anywhere(life)?);
            }
            Ok(())
        })
    })?;
    check_peak(life, limit.places())?;
    drop((streams, taken_over));
    rest(life)
}

/// At rest exactly the limit's places are free, whichever nodes ask for them.
pub fn check(life: &mut Life) -> anyhow::Result<()> {
    let Some(limit) = life.place_limit else { return Ok(()) };
    drop(fill(life, limit.places())?);
    rest(life)
}

impl PlaceLimit {
    fn places(self) -> u64 {
        self.overridden.unwrap_or(self.own)
    }
}

fn existing(life: &mut Life) -> anyhow::Result<PlaceLimit> {
    loop {
        match life.place_limit {
            Some(limit) => return Ok(limit),
            None => life.quietly(edit)?,
        }
    }
}

/// Makes a change while all places are in use, and checks the limit that results.
fn under_load(life: &mut Life, change: impl FnOnce(&mut Life) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let streams = life.place_limit.map(|limit| fill(life, limit.places())).transpose()?;
    change(life)?;
    drop(streams);
    rest(life)?;
    check(life)
}

fn apply(life: &mut Life, limit: Value) -> anyhow::Result<Value> {
    life.journal.note(format!("{NAME}: {limit}"));
    let resources = json!({
        "upstreams": {NAME: {"targets": [life.occupancy.url()], "idle_timeout": "10min"}},
        "limits": {NAME: limit},
        "routes": {NAME: {
            "paths": [format!("/{NAME}/stream")], "upstream": NAME, "policies": "off", "authenticate": ["none"],
            "limits": [NAME],
        }},
    });
    fs::write(life.site.folder.join("places.json"), resources.to_string())?;
    let reply = life.write("apply -f places.json")?;
    settle(life, &reply)?;
    Ok(reply)
}

fn set_override(life: &mut Life, limit: PlaceLimit) -> anyhow::Result<()> {
    let option = limit.overridden.map_or_else(|| "--remove".to_owned(), |places| format!("--in-flight {places}"));
    let reply = life.write(&format!("limits override {NAME} --subject {NAME} {option}"))?;
    life.place_limit = Some(limit);
    settle(life, &reply)
}

/// Waits until the healthy nodes enforce a write, by another write if this one's fence is unknown.
fn settle(life: &mut Life, reply: &Value) -> anyhow::Result<()> {
    if is_pending(reply) || life.is_unsure { probe::can_revoke(life) } else { Ok(()) }
}

/// Opens streams on healthy nodes until all places are in use, and every healthy node rejects a further one.
fn fill(life: &mut Life, places: u64) -> anyhow::Result<Vec<(usize, OpenRequest)>> {
    let mut streams: Vec<(usize, OpenRequest)> = Vec::new();
    let filled = life.under(Promise::Places, |life| {
        life.until(&format!("exactly {places} places are free"), |life| {
            // A node that loses its lease on a busy machine aborts its streams.
            streams.retain(|(_, stream)| stream.is_open());
            while (streams.len() as u64) < places {
                streams.push(open_anywhere(life).map_err(|why| format!("after {} streams: {why}", streams.len()))?);
            }
            life.site.healthy().into_iter().try_for_each(|place| match open(life, place) {
                Err(head) if head.starts_with("429") => Ok(()),
                Err(head) => Err(head),
                // The peak shows whether this one was too many.
                Ok(_) => Ok(()),
            })
        })
    });
    check_peak(life, places)?;
    filled.map(|()| streams)
}

fn open_anywhere(life: &mut Life) -> Result<(usize, OpenRequest), String> {
    let place = life.any_healthy().map_err(|error| error.to_string())?;
    Ok((place, open(life, place)?))
}

fn open(life: &Life, place: usize) -> Result<OpenRequest, String> {
    let gateway = &life.site.machines[place].gateway;
    OpenRequest::send(gateway, &format!("/{NAME}/stream"), "x-forwarded-proto: https\r\n")?.admitted()
}

fn check_peak(life: &Life, places: u64) -> anyhow::Result<()> {
    let peak = life.occupancy.take_peak(NAME) as u64;
    if peak > places {
        return Err(Promise::Places.broken(format!("the upstream had {peak} requests at once, above {places}")));
    }
    Ok(())
}

/// Waits until the upstream has no request, and starts a new peak.
fn rest(life: &mut Life) -> anyhow::Result<()> {
    life.under(Promise::Places, |life| {
        life.until("closed streams end at the upstream", |life| match life.occupancy.running(NAME) {
            0 => Ok(()),
            running => Err(format!("it has {running}")),
        })
    })?;
    life.occupancy.take_peak(NAME);
    Ok(())
}
