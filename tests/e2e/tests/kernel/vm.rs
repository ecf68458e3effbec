//! A VM on the LAN, which runs scripts.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

pub struct Vm {
    qemu: Child,
    answers: BufReader<ChildStdout>,
}

impl Vm {
    /// The guest caches this machine's files, so it may miss later changes to them.
    pub fn boot() -> Vm {
        let kernel = std::env::var_os("HOLDFAST_KERNEL").expect("`cargo xtask kernel` sets it");
        let mut qemu = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/vm/boot"))
            .arg(kernel)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("bash");

        Vm {
            answers: BufReader::new(qemu.stdout.take().expect("is piped")),
            qemu,
        }
    }

    /// Runs a script, which must succeed, and returns what it printed.
    #[track_caller]
    pub fn shell(&mut self, script: &str) -> String {
        write!(self.qemu.stdin.as_ref().expect("is piped"), "{script}\0").expect("the guest runs");
        let mut fields = (&mut self.answers).split(0).map_while(Result::ok);
        let [output, code] = [(); 2]
            .map(|()| String::from_utf8(fields.next().expect("the guest runs")).expect("text"));
        assert_eq!(code, "0", "{script}\n{output}");
        output
    }
}
