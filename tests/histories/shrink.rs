//! Shortens a history that fails: it removes steps, and then resources of files, while the same rule is broken.

use crate::{
    run::{Failure, run},
    step::{Action, File, Id, Spec, Step},
};

pub fn shrink(mut failure: Failure, mut replays: usize) -> Failure {
    let mut attempt = |failure: &mut Failure, steps: Vec<Step>| {
        let Some(left) = replays.checked_sub(1) else { return };
        replays = left;
        if let Some(again) =
            run(&steps).1.filter(|it| (it.breach.0, it.breach.1) == (failure.breach.0, failure.breach.1))
        {
            *failure = again;
        }
    };
    for size in [6, 1] {
        let numbers: Vec<_> = failure.steps.iter().rev().skip(1).map(|step| step.number).collect();
        for removed in numbers.chunks(size) {
            let steps = failure.steps.iter().filter(|step| !removed.contains(&step.number)).cloned().collect();
            attempt(&mut failure, steps);
        }
    }
    for (place, mut step) in failure.steps.clone().into_iter().enumerate().rev() {
        for resource in (0..resources(&mut step).map_or(0, |all| all.len())).rev() {
            let mut steps = failure.steps.clone();
            if let Some(all) = steps.get_mut(place).and_then(resources) {
                all.remove(resource);
                attempt(&mut failure, steps);
            }
        }
    }
    failure
}

fn resources(step: &mut Step) -> Option<&mut Vec<(Id, Spec)>> {
    match &mut step.action {
        Action::Apply(File { resources, .. })
        | Action::Prune(File { resources, .. })
        | Action::Watch { others: resources, .. } => Some(resources),
        _ => None,
    }
}
