//! Runs the Core Rule Set's regression tests against its rules, and measures the cost of hostile requests.

mod corpus;
mod fixture;
mod hostile;
mod rules;
