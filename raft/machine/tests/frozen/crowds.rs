//! The values for rates with a crowd.

use machine::{
    At, Name, Record, RecordKey, Tick,
    allowance::{Division, DivisionSeat},
    bucket::{BucketReport, CrowdReport, Meter},
    limit::{Rate, Rule},
};

pub(super) fn record_key() -> RecordKey {
    RecordKey::Division(Name::new("visitors").unwrap())
}

pub(super) fn record() -> Record {
    Record::Division(division().into())
}

pub(super) fn shrunk_record() -> Record {
    Record::ShrunkDivision(division().into(), vec![167, 0])
}

pub(super) fn shrunk_report() -> BucketReport {
    CrowdReport::Shrunk { seat: 168, one_of: 169 }.into()
}

pub(super) fn lowered_meter() -> Meter {
    let at = At { tick: Tick(170), ..At::default() };
    let mut meter = Meter::spent(Rule::Rate(Rate { tokens: 171, period_us: 172, burst: 173 }), at);
    meter.give_back(9, 0);
    meter.change_rate(Rate { tokens: 174, period_us: 175, burst: 76 }, 0);
    meter
}

fn division() -> Division {
    let seats = vec![
        DivisionSeat { holder: Some((150, 151)), full_at: Tick(152), shrunk_to: 0 },
        DivisionSeat { holder: None, full_at: Tick(153), shrunk_to: 0 },
    ];
    let rate = Rate { tokens: 154, period_us: 155, burst: 156 };
    Division { generation: 157, rate, until: Tick(158), is_outgrown: true, seats }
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
