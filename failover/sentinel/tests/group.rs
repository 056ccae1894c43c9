//! Simulated groups. A failed run is repeated with its events printed.

use balas_sentinel::sim::{fail_members, wipe_all_but_one};

#[test]
fn the_failure_of_a_member_loses_no_acknowledged_write() {
    for (size, has_witness, runs) in [(3, false, 80), (3, true, 50), (5, false, 10), (5, true, 10)] {
        let run = |seed| {
            fail_members(seed, size, has_witness, false)
                .or_else(|_| fail_members(seed, size, has_witness, true))
                .unwrap_or_else(|violation| {
                    panic!("seed {seed}, {size} members, witness {has_witness}: {violation}")
                })
        };
        let elections: usize = (0..runs).map(run).sum();
        assert!(elections as u64 >= runs, "{elections} elections in {runs} runs");
    }
}

#[test]
fn two_empty_members_wait_for_the_one_with_the_data() {
    for seed in 0..30 {
        wipe_all_but_one(seed, false)
            .or_else(|_| wipe_all_but_one(seed, true))
            .unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}
