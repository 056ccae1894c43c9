//! sentinel.conf gives the same state when it is read again, with any text from operators or other instances.

use super::*;

const WORDS: [&str; 24] = [
    "",
    " ",
    "a",
    "m",
    "\n",
    "\r",
    "\t",
    "\0",
    "\"",
    "'",
    "\\",
    "\\x41",
    "#",
    ",",
    "é",
    "\u{a0}",
    "\u{2028}",
    "\u{feff}",
    "0",
    "7",
    "-1",
    "9223372036854775807",
    "yes",
    "no",
];
const HOSTS: [&str; 6] =
    ["10.0.0.7", "::1", "known", "other", "unknown", "10.0.0.7 1\nsentinel auth-user m x"];
const MASTER_OPTIONS: [&str; 11] = [
    "quorum",
    "down-after-milliseconds",
    "failover-timeout",
    "parallel-syncs",
    "master-reboot-down-after-period",
    "notification-script",
    "client-reconfig-script",
    "auth-user",
    "auth-pass",
    "crash-detection",
    "rename-command",
];
const GLOBAL_OPTIONS: [&str; 7] = [
    "deny-scripts-reconfig",
    "resolve-hostnames",
    "announce-hostnames",
    "announce-ip",
    "announce-port",
    "sentinel-user",
    "sentinel-pass",
];

fn pick<'a>(rng: &mut fastrand::Rng, words: &[&'a str]) -> &'a str {
    words[rng.usize(..words.len())]
}

fn text(rng: &mut fastrand::Rng) -> String {
    let count = if rng.bool() { 1 } else { rng.usize(..5) };
    (0..count).map(|_| pick(rng, &WORDS)).collect()
}

/// Makes a random change. It may be refused.
fn change(bench: &mut Bench, rng: &mut fastrand::Rng) {
    let (value, other, host) = (text(rng), text(rng), pick(rng, &HOSTS));
    match rng.u8(..6) {
        0 => {
            let words = [pick(rng, &MASTER_OPTIONS), &value, &other];
            let _ = bench.call(|machine, cx| machine.set(cx, "m", &words, |_| true));
        }
        1 => {
            let mut options = bench.machine.options().clone();
            let value = pick(rng, &[&value, "yes", "no"]);
            let _ = options.set(pick(rng, &GLOBAL_OPTIONS), value);
            let _ = bench.call(|machine, cx| machine.set_options(cx, options));
        }
        2 => drop(bench.call(|machine, cx| machine.monitor(cx, MasterConf::new(value, address(MASTER), 1)))),
        3 => {
            let (master, epoch) = (pick(rng, &HOSTS), rng.u64(..) >> rng.u32(..64));
            bench.hello(&format!("{host},{},{value},{},m,{master},6379,{epoch}", rng.u16(..3), rng.u8(..)));
        }
        4 => {
            let master = bench.machine.master_address("m").expect("monitored").clone();
            let epoch = rng.u64(..) >> rng.u32(..64);
            bench.call(|machine, cx| machine.is_master_down_by_addr(cx, &master, epoch, Some(&value)));
        }
        _ => {
            let info = format!("role:master\nslave0:ip={host},port=1\nslave1:ip={value},port=2\n");
            let master = bench.machine.master_address("m").expect("monitored").host.clone();
            bench.infos.insert(master, info);
            bench.pass(11_000);
        }
    }
}

#[test]
fn sentinel_conf_gives_the_same_state_when_it_is_read_again() {
    for seed in 0..60 {
        let (mut bench, mut rng) = (Bench::new(), fastrand::Rng::with_seed(seed));
        bench.hosts.resolved("known", vec![[10, 0, 0, 8].into()]);
        bench.hosts.resolved("other", vec![[10, 0, 0, 9].into()]);
        let mut file = "port 1\n".to_owned();
        for _ in 0..60 {
            change(&mut bench, &mut rng);
            let conf = bench.machine.conf();
            file = conf.rewrite(&file);
            assert_eq!(SentinelConf::parse(&file, |_| true), Ok(conf), "seed {seed}:\n{file}");
        }
    }
}
