//! The values for rates with a crowd.

use machine::{
    Name, Record, RecordKey, Tick,
    allowance::{Division, DivisionSeat},
    bucket::{BucketReport, CrowdReport},
    limit::Rate,
};

pub(super) fn record_key() -> RecordKey {
    RecordKey::Division(Name::new("visitors").unwrap())
}

pub(super) fn record() -> Record {
    let seats = vec![
        DivisionSeat { holder: Some((150, 151)), full_at: Tick(152) },
        DivisionSeat { holder: None, full_at: Tick(153) },
    ];
    let rate = Rate { tokens: 154, period_us: 155, burst: 156 };
    Record::Division(Division { generation: 157, rate, until: Tick(158), is_outgrown: true, seats }.into())
}

pub(super) fn reports() -> [BucketReport; 4] {
    [
        CrowdReport::Join { generation: 159, lasts_us: 160 },
        CrowdReport::Return { seat: 161, missing: 162 },
        CrowdReport::Named { seat: 163, missing: 164 },
        CrowdReport::Close { share: 165, missing: 166 },
    ]
    .map(BucketReport::from)
}
