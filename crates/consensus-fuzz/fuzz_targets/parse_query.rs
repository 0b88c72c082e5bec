//! Any text is refused at a position inside it, or compiles to a scan. Nothing panics.

#![no_main]

use cretoai_search::{Goal, Query, Scan, Scanner, Search};

libfuzzer_sys::fuzz_target!(|text: &str| {
    let parse_time = |time: &str, _| Ok(time.len() as u64);
    match Query::parse(text, 0, parse_time) {
        Err(error) => assert!(error.position <= text.chars().count() && !error.message.is_empty()),
        Ok(query) => {
            // The advice reads the text as KQL too.
            assert!(query.advice().iter().all(|advice| !advice.message.is_empty()));
            let mut search = Search::default();
            search.event.query = Some(query.into());
            drop(Scanner::new(&Scan { search, goal: Goal::Fields, budget: 1 }));
        }
    }
});
