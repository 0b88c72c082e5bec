//! Seeded lives of a log. The ledger never has a fragment or a copy, and a finished import leaves
//! it with every terminated line. A refusal writes nothing, and its advice works.
//!
//! Text logs start with a header, and all logs have a line that recurs. The program keeps the live
//! file open, and some of the files that it has closed lack their last line end.

use super::{IMPORT, Lab};
use flate2::{Compression, write::GzEncoder};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::HashSet,
    fs,
    io::{Read, Write},
    net::TcpStream,
    process::Stdio,
    sync::mpsc,
    time::Duration,
};

const HEADER: &str = "#Version: 1.0\n#Fields: id status\n";
const RECURRING: [&str; 2] = ["healthy", r#"{"healthy":true}"#];

/// Whether several files may have the line. Without the journal, it may be stored once too often
/// or, by `--skip-stored`, once too seldom.
fn is_shared(line: &str) -> bool {
    line.starts_with('#') || RECURRING.contains(&line)
}

struct Life {
    lab: Lab,
    rng: StdRng,
    is_json: bool,
    /// All that the program has logged. The live file has the bytes from `rotated` to `flushed`.
    text: String,
    rotated: usize,
    flushed: usize,
    /// The rotated files that are not compressed.
    plain: Vec<String>,
    /// The journals of the machine that imports, and of the other one.
    journals: [u32; 2],
    used: HashSet<u32>,
    is_interrupted: bool,
}

impl Life {
    fn flush(&mut self, end: usize) {
        self.flushed = end;
        self.lab.write("logs/app.log", &self.text[self.rotated..end]);
    }

    fn log(&mut self) {
        if !self.is_json && self.text.len() == self.rotated {
            self.text += HEADER;
        }
        for _ in 0..self.rng.random_range(1..12) {
            let id = self.text.len();
            let line =
                if self.is_json { format!("{{\"id\":{id}}}\n") } else { format!("{id} paid\n") };
            self.text += &line.repeat(if self.rng.random_ratio(1, 6) { 2 } else { 1 });
            if self.rng.random_ratio(1, 4) {
                self.text.extend([RECURRING[usize::from(self.is_json)], "\n"]);
            }
        }
        let end = self.rng.random_range(self.flushed..=self.text.len());
        self.flush(end);
    }

    fn rotate(&mut self) {
        self.log();
        let name = format!("logs/app.log.{}", self.text.len());
        let end = self.text.len() - usize::from(self.rng.random_ratio(1, 2));
        self.lab.write_aged(&name, &self.text[self.rotated..end], Duration::from_secs(7_200));
        self.plain.push(name);
        self.rotated = self.text.len();
        self.flush(self.rotated);
    }

    fn compress(&mut self) {
        for path in self.plain.drain(..).map(|name| self.lab.directory.path().join(name)) {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(&fs::read(&path).unwrap()).unwrap();
            fs::write(path.with_added_extension("gz"), encoder.finish().unwrap()).unwrap();
            fs::remove_file(path).unwrap();
        }
    }

    fn stored(&self) -> Vec<String> {
        let mut events = self.lab.intake.lock().unwrap().events.clone();
        events.retain(|event| !event.contains("creto.import"));
        events.sort();
        events
    }

    /// Runs an import, and returns its refusal. A killed one stores a part of its first request.
    fn attempt(&mut self, flags: &str, is_killed: bool) -> Option<String> {
        let (failing, arrivals) = mpsc::channel();
        self.lab.intake.lock().unwrap().failing = is_killed.then_some(failing);
        let live = self.lab.directory.path().join("logs/app.log");
        let _writer = fs::File::options().append(true).open(live).unwrap();
        let arguments = format!("{IMPORT} --concurrency 1 --journal {}{flags}", self.journals[0]);
        let mut command = self.lab.command(&arguments);
        let mut import = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        while is_killed && import.try_wait().unwrap().is_none() {
            if let Ok(_held) = arrivals.recv_timeout(Duration::from_millis(10)) {
                import.kill().unwrap();
                import.wait().unwrap();
            }
        }
        let output = import.wait_with_output().unwrap();
        // The intake serves in order, so no request of a killed import is left after this one.
        let mut barrier = TcpStream::connect(self.lab.url.trim_start_matches("http://")).unwrap();
        barrier.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        barrier.read_to_end(&mut Vec::new()).unwrap();
        self.is_interrupted = !output.status.success();
        output
            .status
            .code()
            .filter(|code| *code != 0)
            .map(|_| String::from_utf8(output.stderr).unwrap())
    }

    fn import(&mut self, is_killed: bool) {
        self.used.insert(self.journals[0]);
        let before = self.stored();
        if let Some(refusal) = self.attempt("", is_killed) {
            assert!(self.used.len() > 1, "the only journal is in doubt: {refusal}");
            assert!(refusal.contains("--skip-stored") && self.stored() == before, "{refusal}");
            assert_eq!(self.attempt(" --skip-stored", is_killed), None);
        }
        if !self.is_interrupted {
            let lines = self.text[..self.flushed].split_inclusive('\n');
            let mut whole: Vec<_> =
                lines.filter(|line| line.ends_with(['\n', '}'])).map(str::trim).collect();
            whole.sort_unstable();
            let mut stored = self.stored();
            if self.used.len() > 1 {
                stored.dedup_by(|one, other| one == other && is_shared(one));
                whole.dedup_by(|one, other| one == other && is_shared(one));
            }
            assert_eq!(stored, whole);
        }
    }
}

#[test]
fn each_event_of_a_log_is_stored_once_explored() {
    for seed in cretoai_test_support::seeds(5, 20) {
        let mut life = Life {
            lab: Lab::new(),
            rng: StdRng::seed_from_u64(seed),
            is_json: seed % 2 == 0,
            text: String::new(),
            rotated: 0,
            flushed: 0,
            plain: Vec::new(),
            journals: [0, 1],
            used: HashSet::new(),
            is_interrupted: false,
        };
        life.log();
        for step in 2..7 {
            let is_killed = life.rng.random_ratio(1, 3);
            life.import(is_killed);
            for _ in 0..2 {
                match life.rng.random_range(0..7) {
                    0 => life.rotate(),
                    1 => life.compress(),
                    2 => life.journals[0] = step,
                    // An interrupted import is finished on its machine, or its journal is lost.
                    3 if !life.is_interrupted => life.journals.reverse(),
                    _ => life.log(),
                }
            }
        }
        life.flush(life.text.len());
        life.import(false);
    }
}
