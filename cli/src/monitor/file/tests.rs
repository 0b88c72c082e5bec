#![allow(clippy::unwrap_used)]

use super::*;
use cretoai_types::{Hash, Sequence};

fn anchor() -> Anchor {
    Anchor::new(Hash::ZERO, Sequence(1), Hash::ZERO, 1)
}

#[test]
fn torn_line_is_replaced_and_any_other_file_is_left_alone() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("chain.anchors");
    let append = || AnchorFile::open(&path)?.append(anchor(), 2, None).map(|line| line.index);
    assert_eq!([append().unwrap(), append().unwrap()], [0, 1]);
    let whole = fs::read_to_string(&path).unwrap();
    for (cut, index) in [(1, 2), (2, 1), (100, 1)] {
        fs::write(&path, &whole[..whole.len() - cut]).unwrap();
        assert_eq!([append().unwrap(), append().unwrap()], [index, index + 1]);
    }
    let running = AnchorFile::open(&path).unwrap();
    assert!(append().is_err());
    drop(running);
    fs::write(&path, "notes").unwrap();
    assert!(append().is_err() && fs::read(&path).unwrap() == b"notes");
}

/// Takes two anchors, lets another program act, and takes two more. Returns the times in the
/// file, and those in the files of former anchors.
fn times_after(change: impl FnOnce(&Path)) -> (Vec<u64>, Vec<u64>) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("chain.anchors");
    let mut running = AnchorFile::open(&path).unwrap();
    let mut append = |seen_ms| running.append(anchor(), seen_ms, None).unwrap().seen_ms;
    assert_eq!([1, 2].map(&mut append), [1, 2]);
    change(&path);
    assert_eq!([8, 9].map(&mut append), [8, 9]);
    let times = |path: &Path| {
        let text = fs::read_to_string(path).unwrap_or_default();
        let lines = Vec::from_iter(text.lines().filter_map(Observation::parse));
        assert!(lines.is_empty() || Anchors::decode(text.as_bytes(), None).is_ok(), "{text}");
        Vec::from_iter(lines.iter().map(|line| line.seen_ms))
    };
    let files = fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().path());
    let former = files.filter(|it| *it != path && it.extension() == path.extension());
    (times(&path), former.flat_map(|it| times(&it)).collect())
}

/// Replaces the file with a new one that has its first lines.
fn replace(path: &Path, lines: usize) {
    let text = fs::read_to_string(path).unwrap();
    files::write(path, String::from_iter(text.split_inclusive('\n').take(lines)).as_bytes())
        .unwrap();
}

#[test]
fn anchors_follow_the_path_of_a_file_that_is_replaced_or_deleted() {
    assert_eq!(times_after(|path| replace(path, 3)), (vec![1, 2, 8, 9], vec![]));
    assert_eq!(times_after(|path| replace(path, 2)), (vec![1, 8, 9], vec![1, 2]));
    assert_eq!(times_after(|path| fs::remove_file(path).unwrap()), (vec![8, 9], vec![1, 2]));
    assert_eq!(times_after(|path| fs::write(path, "").unwrap()), (vec![8, 9], vec![]));
}

#[test]
fn anchor_of_a_monitor_that_got_past_the_lock_is_not_overwritten() {
    let times = times_after(|path| {
        fs::remove_file(path.with_added_extension("lock")).unwrap();
        AnchorFile::open(path).unwrap().append(anchor(), 5, None).unwrap();
    });
    assert_eq!(times, (vec![1, 2, 5, 8, 9], vec![]));
}

#[test]
fn file_of_the_same_length_does_not_displace_the_anchors() {
    let times = times_after(|path| {
        let other = path.with_extension("other");
        let mut monitor = AnchorFile::open(&other).unwrap();
        for seen_ms in [3, 4] {
            monitor.append(anchor(), seen_ms, None).unwrap();
        }
        monitor.file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        fs::rename(other, path).unwrap();
    });
    assert_eq!(times, (vec![3, 4, 8, 9], vec![1, 2]));
}

#[test]
fn anchors_go_on_beside_a_file_that_has_become_unusable() {
    let directory = |path: &Path| fs::remove_file(path).and_then(|()| fs::create_dir(path));
    assert_eq!(times_after(|path| directory(path).unwrap()), (vec![], vec![1, 2, 8, 9]));
    let replaced = times_after(|path| files::write(path, b"notes").unwrap());
    assert_eq!(replaced, (vec![], vec![1, 2, 8, 9]));
    assert_eq!(times_after(|path| fs::write(path, "notes").unwrap()), (vec![], vec![8, 9]));
}

#[test]
fn last_anchor_is_still_checked_after_the_file_has_lost_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("chain.anchors");
    let mut running = AnchorFile::open(&path).unwrap();
    running.append(anchor(), 1, None).unwrap();
    fs::remove_file(&path).unwrap();
    running.reopen().unwrap();
    assert_eq!(running.last.map(|line| line.seen_ms), Some(1));
}
