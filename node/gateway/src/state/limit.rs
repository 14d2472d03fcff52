//! The limits that a node and its workers keep between requests. Requests are charged in `admission`.

pub(crate) mod costs;
pub(crate) mod delays;
pub(crate) mod fields;
pub(crate) mod kept;
pub(crate) mod local;
pub(crate) mod locals;
pub(crate) mod open_calls;
pub(crate) mod places;
pub(crate) mod sets;
mod short_months;
pub(crate) mod slots;
mod subjects;
