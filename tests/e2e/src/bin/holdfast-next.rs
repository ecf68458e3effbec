//! `holdfast` with the feature `next-rules`, which stands for a future release in the upgrade
//! tests.

fn main() -> std::process::ExitCode {
    holdfast_cli::main()
}
