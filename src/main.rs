//! The `holdfast` binary.

/// Commands and their outcomes are allocated on one thread and freed on another, at which glibc's
/// allocator is slow.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    // Most buffers of idle connections are never touched, but huge pages would make them resident.
    // An error only costs that memory.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);

    holdfast_server::version::set_commit(env!("BUILD_COMMIT"));
    holdfast_cli::main()
}
