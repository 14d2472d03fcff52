//! The content of requests and responses, apart from what any route does with it.

pub(crate) mod form;
