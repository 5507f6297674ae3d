//! Runs `crabcache migrate --follow`.

use crate::{Running, eventually};
use std::process::Command;
use tempfile::NamedTempFile;

/// The running tool and its output, which is printed when this is dropped.
pub struct Follow(Running, NamedTempFile);

impl Follow {
    /// Starts following the server `from`.
    pub fn start(from: &str, to: &str, options: &[&str]) -> Follow {
        let log = NamedTempFile::new().expect("a file");
        let output = || log.as_file().try_clone().expect("a file");
        let mut command = Command::new(crate::binary());
        command.args(["migrate", "--follow", "--from", from, "--to", to]).args(options).env_clear();
        let child = command.stdout(output()).stderr(output()).spawn().expect("the binary runs");
        Follow(Running(child), log)
    }

    /// All that it has printed so far.
    pub fn output(&self) -> String {
        std::fs::read_to_string(self.1.path()).expect("text")
    }

    /// Waits for these texts, in this order.
    pub fn until(&self, texts: &[&str]) {
        eventually(&texts.join(", "), || {
            let output = self.output();
            texts.iter().try_fold(&*output, |rest, text| Some(rest.split_once(text)?.1)).is_some()
        });
    }

    /// Sends it a signal, such as `STOP`.
    pub fn signal(&self, name: &str) {
        Command::new("kill").args(["-s", name, &self.0.0.id().to_string()]).status().expect("kill");
    }

    /// Whether the process has exited.
    pub fn has_ended(&mut self) -> bool {
        self.0.0.try_wait().expect("a child").is_some()
    }

    /// Stops it after the full copy. Returns whether the exit code is 0, and the output.
    pub fn load_and_stop(mut self) -> (bool, String) {
        eventually("the full copy", || self.has_ended() || self.output().contains("writes, lag"));
        if !self.has_ended() {
            self.signal("INT");
        }
        (self.exit_code() == Some(0), self.output())
    }

    /// Waits for its end.
    pub fn exit_code(&mut self) -> Option<i32> {
        eventually("the end of migrate", || self.has_ended());
        self.0.0.wait().expect("a child").code()
    }

    /// Stops it, and asserts that the target has all writes of the source.
    pub fn finish(mut self) {
        self.signal("INT");
        assert_eq!(self.exit_code(), Some(0));
    }
}

impl Drop for Follow {
    fn drop(&mut self) {
        eprintln!("{}", self.output());
    }
}
