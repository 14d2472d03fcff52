//! A team is a boundary: what its operators may write, and that nothing they do reaches others.

mod interference;
mod writes;
