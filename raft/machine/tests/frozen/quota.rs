//! The values of quotas.

use bincode::{
    config::standard,
    serde::{decode_from_slice, encode_to_vec},
};
use machine::{
    Record,
    bucket::{Bucket, BucketReport, QuotaReport},
    limit::{Quota, Rule, Window},
};

/// A bucket without a tally.
pub(crate) fn plain_record() -> Record {
    Record::Bucket(super::values::bucket(Rule::Quota(Quota { amount: 10_000, window: Window::Day })).into())
}

pub(crate) fn record() -> Record {
    let bucket = crate::quota::eventful_bucket();
    // A bucket is read without its shares and its tally, which follow it in the record.
    let (bare, _): (Bucket, _) = decode_from_slice(&encode_to_vec(&bucket, standard()).unwrap(), standard()).unwrap();
    Record::TalliedBucket(bare.into(), bucket.shares().clone(), bucket.tally().unwrap().clone().into())
}

pub(crate) fn reports() -> [BucketReport; 3] {
    [
        QuotaReport::WantsShare { target: 301, call: 302 }.into(),
        QuotaReport::Void { first: 303, last: 304 }.into(),
        QuotaReport::Charge { number: 305, tokens: 306 }.into(),
    ]
}
