//! `cargo test --workspace` tries a sample of each large randomized or exhaustive test, and
//! `cargo xtask ci --full` tries all its cases.
//!
//! This crate must have no dependencies, so that the tests of any crate can use it.

/// Returns `full` if `HOLDFAST_FULL_SIZE` is 1, as in the full run, and else `sample`.
pub fn choose_size<T>(sample: T, full: T) -> T {
    let value = std::env::var_os("HOLDFAST_FULL_SIZE").unwrap_or_default();
    match value.to_str() {
        Some("" | "0") => sample,
        Some("1") => full,
        _ => panic!(
            "HOLDFAST_FULL_SIZE: `{}` is invalid: expected 0 or 1",
            value.display()
        ),
    }
}
