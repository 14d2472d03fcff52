//! What a node reports after it has served without the cluster: the quota use that it admitted locally, and the periods
//! in which an operator made it serve all routes. Request ids make each report count once.

use crate::{allowance::BucketId, time::Wall};
use serde::{Deserialize, Serialize};

/// The feature level that adds these reports, and the resource fields `when_unavailable` and `isolated_max`.
pub const ISOLATION_LEVEL: u32 = 11;

/// Maximum buckets in one report, which bounds the time to apply it. Further ones are ignored.
pub const LOCAL_USES_MAX: usize = 2_048;

/// The tokens of a quota that one node admitted without the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalUse {
    /// The quota's bucket.
    pub bucket: BucketId,
    /// The end of the window in which they were admitted. They count in no other window.
    pub window_end: Wall,
    /// Tokens that were certainly spent.
    pub used: u64,
    /// Tokens that a crashed process may have spent.
    pub unconfirmed: u64,
}
