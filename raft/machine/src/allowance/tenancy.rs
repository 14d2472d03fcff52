//! Tenancies: which process of a node may hold the node's shares and places. One small entry ends all of them for a
//! dead process. Each is removed later, when its bucket is next used or swept.

use super::{Acquire, Buckets};
use crate::{
    bucket::{AllowanceId, BucketReport, CrowdReport, Incarnation, PlaceReport, QuotaReport, Share},
    member::NodeId,
    time::Tick,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

/// The right of one process of a node to hold shares. An absent tenancy is free and was never taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenancy {
    /// Incremented each time the tenancy ends.
    pub number: u32,
    /// The process that holds the tenancy; `None` if it is free. The first process to ask for a share takes it.
    pub process: Option<Incarnation>,
    /// The latest request in which that process reported holding no share of some bucket, or claimed places.
    pub request: u64,
}

/// The tenancies of all nodes.
pub type Tenancies = OrdMap<NodeId, Tenancy>;

impl Share {
    /// Whether the share's tenancy has ended. If so, its holder has certainly stopped, and its tokens count as spent.
    #[must_use]
    pub fn is_over(&self, tenancies: &Tenancies) -> bool {
        tenancies.get(&self.node).is_none_or(|tenancy| tenancy.number != self.tenancy)
    }
}

impl Buckets {
    /// Determines whether a request comes from the process that holds its node's tenancy, and whether it may disown
    /// shares. Disowning needs a request number above the last one, because an older request knows nothing of shares
    /// granted since. A free tenancy goes to the first process that reports no share along with a want, or that keeps
    /// or wants places, or wants a seat. Non-members get no tenancy.
    ///
    /// [`Buckets::sessions`] cannot be used for this, because a late message from a dead process resets it.
    pub(super) fn tenant(&mut self, acquire: &Acquire, tallies: bool, has_places: bool, has_crowds: bool) -> Tenant {
        let known = self.tenancies.get(&acquire.node).copied().unwrap_or_default();
        let holds = known.process == Some(acquire.incarnation);
        let wants_share = |spent: &BucketReport| match *spent {
            BucketReport::NoShare => true,
            BucketReport::Quota(QuotaReport::WantsShare { .. }) => tallies,
            _ => false,
        };
        let claims_places = |spent: &BucketReport| match *spent {
            BucketReport::Places(PlaceReport::Keeps { places, .. } | PlaceReport::Wants { places, .. }) => places > 0,
            _ => false,
        };
        let moves_seat = |spent: &BucketReport| match *spent {
            BucketReport::Crowd(CrowdReport::Join { .. }) => has_crowds,
            BucketReport::Crowd(CrowdReport::Return { .. }) => has_crowds && holds,
            _ => false,
        };
        let says_so = |spent| {
            (!acquire.wants.is_empty() && wants_share(spent))
                || (has_places && claims_places(spent))
                || moves_seat(spent)
        };
        let says_so = acquire.reports.iter().any(|(_, spent)| says_so(spent));
        let may_disown = says_so && (known.process.is_none() || (holds && acquire.request > known.request));
        if may_disown {
            let process = Some(acquire.incarnation);
            self.tenancies.insert(acquire.node, Tenancy { process, request: acquire.request, ..known });
        }
        Tenant { number: known.number, holds: holds || may_disown, may_disown, last_named: None }
    }

    /// Ends a tenancy, and with it all shares of the node. Its process must certainly have lost its lease. Does nothing
    /// if that tenancy has already ended.
    pub fn end_tenancy(&mut self, node: NodeId, number: u32, now: Tick) {
        if let Some(tenancy) = self.tenancies.get_mut(&node).filter(|tenancy| tenancy.number == number) {
            *tenancy = Tenancy { number: number.saturating_add(1), process: None, request: 0 };
            self.places.end_tenancy(node, now);
            self.vacate_seats(node, now);
        }
    }
}

/// What a request's sender may do with its node's shares.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tenant {
    pub(super) number: u32,
    /// The sender holds the tenancy and may close shares.
    pub(super) holds: bool,
    /// The sender may report which shares it does not hold, and get new ones, and places.
    pub(super) may_disown: bool,
    /// If the request has returned a seat: the last id of an implicit share that it can name. Later ones are of a new seat.
    pub(super) last_named: Option<AllowanceId>,
}
