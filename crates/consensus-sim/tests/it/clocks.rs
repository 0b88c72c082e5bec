//! Wrong clocks neither halt the chain nor move its time.

#![allow(clippy::unwrap_used)]

use cretoai_consensus_sim::clocks;

#[test]
fn chain_decides_once_two_clocks_are_corrected() {
    for (n, seconds) in [(3, 3), (4, 3), (4, 45), (4, 100)] {
        for is_third_down in [false, true] {
            let result = clocks::two_ahead(n, seconds, seconds, is_third_down);
            assert_eq!(result, Ok(()), "n = {n}, {seconds} s, third down: {is_third_down}");
        }
    }
}

#[test]
fn candidate_that_a_quorum_of_clocks_attested_does_not_halt_the_chain() {
    clocks::attested_candidate(0).unwrap();
}

#[test]
fn brief_leap_of_all_clocks_is_not_signed() {
    for n in [1, 3, 4] {
        clocks::brief_leap(n, 0).unwrap();
    }
}

#[test]
fn suspended_chain_resumes_at_the_new_time() {
    for n in [1, 3, 4] {
        clocks::resume(n, 0).unwrap();
    }
}
