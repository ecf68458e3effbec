//! Passes `HOLDFAST_COMMIT` to the constants of the module `version`.
//!
//! It must not watch git: each commit would compile this crate again, and all that depend on it.

fn main() {
    println!("cargo::rerun-if-env-changed=HOLDFAST_COMMIT");
    let commit = std::env::var("HOLDFAST_COMMIT")
        .ok()
        .filter(|it| !it.is_empty());
    println!(
        "cargo::rustc-env=BUILD_COMMIT={}",
        commit.as_deref().unwrap_or("unknown")
    );
}
