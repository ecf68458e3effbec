use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use super::*;
use crate::open_checkout;
use crate::prerequisites::which;

const NOBODY: u32 = 65534;

fn set_mode(path: &Path, mode: u32) {
    std::fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

#[test]
fn each_missing_package_is_named_before_anything_is_compiled() {
    let sh = open_checkout().unwrap();
    let programs = sh.create_temp_dir().unwrap();
    // There is no cargo, so a build would fail with another error. `echo` is a compiler that finds
    // no library.
    for (name, program) in [("bash", "bash"), ("ldd", "true"), ("cc", "echo")] {
        symlink(which(program).unwrap(), programs.path().join(name)).unwrap();
    }
    sh.set_var("PATH", programs.path());
    sh.set_var("SSL_CERT_FILE", programs.path().join("none.pem"));

    for debug in [true, false] {
        let image = Image {
            archive: None,
            name: None,
            debug,
        };
        let error = image.run(&sh).unwrap_err().to_string();

        for expected in [
            "readelf: install binutils on Debian or Ubuntu, or binutils on Fedora",
            "tar: install tar",
            "a CA bundle: SSL_CERT_FILE names",
            "the static C library: install libc6-dev on Debian or Ubuntu, or glibc-static on Fedora",
        ] {
            assert!(error.contains(expected), "{error}");
        }
        assert!(!error.contains("ldd:"), "{error}");
    }
}

/// Fedora's `/usr/lib64` has mode 555.
#[test]
fn an_ordinary_user_packs_libraries_from_a_read_only_directory() {
    let sh = open_checkout().unwrap();
    let temporary = sh.create_temp_dir().unwrap();
    let directory = temporary.path();
    sh.copy_file("deploy/image", directory).unwrap();
    sh.change_dir(directory);

    // The plugins must be static. Without a C library, this test needs no static one either.
    let libraries = sh.create_dir("lib64").unwrap();
    let script = r#"
        echo 'int one(void) { return 0; }' | cc -x c - -shared -o lib64/libone.so
        echo 'int two(void) { return 0; }' | cc -x c - -shared -o lib64/libtwo.so
        echo 'int one(void), two(void); int main(void) { return one() + two(); }' |
            cc -x c - -o holdfast -L lib64 -l one -l two "-Wl,-rpath,$1"
        echo 'void _start(void) {}' | cc -x c - -nostdlib -static -o holdfast-ipam
        cp holdfast-ipam holdfast-announce
        touch bundle.pem
        chmod -R a+rX ."#;
    cmd!(sh, "bash -ec {script} bash {libraries}")
        .quiet()
        .run()
        .unwrap();
    set_mode(directory, 0o777);
    set_mode(&libraries, 0o555);

    let mut pack = Command::from(
        cmd!(sh, "bash image ./holdfast holdfast.tar holdfast:test")
            .env("SSL_CERT_FILE", "bundle.pem")
            .env("TMPDIR", directory)
            .env("HOLDFAST_PLUGINS", directory),
    );
    // Root may write to any directory.
    if directory.metadata().unwrap().uid() == 0 {
        pack.uid(NOBODY).gid(NOBODY);
    }
    let packed = pack.output().unwrap();
    set_mode(&libraries, 0o755);
    assert!(packed.status.success(), "{packed:?}");

    // The layer is an uncompressed archive within the image.
    let image = sh.read_binary_file("holdfast.tar").unwrap();
    let image = String::from_utf8_lossy(&image);
    let find_directory = |file: &str| {
        let mut names = image.split('\0');
        names.find_map(|name| name.strip_suffix(&format!("/{file}")))
    };
    assert_eq!(find_directory("ca-certificates.crt"), Some("etc/ssl/certs"));

    let searched = find_directory("libc.so.6").expect("the C library is packed");
    for library in ["libone.so", "libtwo.so"] {
        assert_eq!(find_directory(library), Some(searched), "{library}");
    }
}
