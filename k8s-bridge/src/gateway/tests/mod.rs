//! Tests of Pod selection and of the tracker.

mod model;
mod precedence;
mod tracking;
