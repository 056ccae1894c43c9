//! Simulated groups whose list of Sentinels changes.

use balas_sentinel::sim::{partition_sentinels, replace_sentinels};

#[test]
fn a_group_survives_a_machine_failure_after_its_sentinels_were_replaced() {
    for seed in 0..40 {
        replace_sentinels(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}

#[test]
fn forgetting_partitioned_sentinels_loses_no_write() {
    let has_forgotten = |&seed: &u64| {
        partition_sentinels(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"))
    };
    let count = (0..36).filter(has_forgotten).count();
    assert!(count >= 12, "peers were forgotten in {count} partitions");
}
