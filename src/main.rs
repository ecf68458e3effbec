//! The `holdfast` binary.

/// Commands and their outcomes are allocated on one thread and freed on another, at which glibc's
/// allocator is slow.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    holdfast_server::version::set_commit(env!("BUILD_COMMIT"));
    holdfast_cli::main()
}
