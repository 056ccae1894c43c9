//! Tests of host names.

use super::*;

fn with_names() -> Bench {
    let mut bench = Bench::new();
    let options = GlobalOptions { resolve_hostnames: true, ..GlobalOptions::default() };
    assert_eq!(bench.call(|machine, cx| machine.set_options(cx, options)), Ok(()));
    bench
}

fn resolve(bench: &mut Bench, name: &str, ip: &str) {
    bench.hosts.resolved(name, vec![ip.parse().expect("an IP address")]);
    bench.call(|machine, cx| machine.step(cx, SentinelInput::NameResolved));
}

#[test]
fn a_replica_with_a_name_is_added_once_when_the_name_is_resolved() {
    let mut bench = with_names();
    bench.infos.insert(
        MASTER.to_owned(),
        "role:master\nslave0:ip=a,port=6379\nslave1:ip=a.example,port=6379\n".to_owned(),
    );
    bench.pass(1000);
    assert_eq!(bench.machine.conf().masters[0].replicas, []);
    resolve(&mut bench, "a", NEW_REPLICA);
    resolve(&mut bench, "a.example", NEW_REPLICA);
    assert_eq!(bench.machine.conf().masters[0].replicas, [address("a")]);

    assert_eq!(bench.call(|machine, cx| machine.set_options(cx, GlobalOptions::default())), Ok(()));
    assert_eq!(bench.machine.conf().masters[0].replicas, [address(NEW_REPLICA)]);
}

#[test]
fn a_hello_message_waits_for_the_name_of_the_new_master() {
    let mut bench = with_names();
    bench.pass(1000);
    bench.hello("10.0.1.1,26379,aaaa,3,m,new,6379,3");
    assert_eq!(bench.machine.master_address("m"), Some(&address(MASTER)));
    resolve(&mut bench, "new", NEW_REPLICA);
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)));
}

#[test]
fn a_master_that_is_also_known_as_a_replica_is_not_made_its_own_replica() {
    let mut bench = Bench::new();
    let info = format!("run_id:{}\n{}", "1".repeat(40), bench.infos[MASTER]);
    bench.infos.extend([MASTER, OLD_REPLICA].map(|host| (host.to_owned(), info.clone())));
    bench.pass(45_000);
    assert!(!bench.commands.iter().any(|command| command.contains("SLAVEOF")), "{:#?}", bench.commands);
}
