//! Model tests of Pod selection.

mod model;
mod precedence;
