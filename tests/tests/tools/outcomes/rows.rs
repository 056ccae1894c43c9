//! One row for each command that changes something.

use super::world::{USER, World};
use balas_tests::cluster::start_migration;
use balas_tests::load::Router;
use balas_tests::resp::Client;
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server, free_ports};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;

#[derive(Clone, Copy)]
pub(super) struct Row {
    pub name: &'static str,
    /// A command without which the work cannot be done. `None` if the tool takes neither an address nor a login.
    pub key_command: Option<&'static str>,
    /// The example needs a confirmation on a terminal.
    pub asks: bool,
    /// The address stands for one node, so a load balancer is refused.
    pub names_one_node: bool,
    /// Gives the command new work, whatever state the last run has left.
    pub prepare: fn(&mut World) -> Case,
}

pub(super) struct Case {
    /// The arguments, in which `@` stands for the address.
    arguments: String,
    /// The position of the node whose address is given.
    pub node: usize,
    /// The position of the node that gets the key command, if that is another one. Its address stands in place of `%`.
    pub worker: Option<usize>,
    /// Asks the nodes, without a tool.
    pub is_done: Box<dyn Fn(&World) -> bool>,
}

impl Case {
    fn new(arguments: impl Into<String>, node: usize, is_done: impl Fn(&World) -> bool + 'static) -> Case {
        Case { arguments: arguments.into(), node, worker: None, is_done: Box::new(is_done) }
    }

    /// The work is done when each running node has it.
    fn on_all(arguments: String, has_it: impl Fn(&Server) -> bool + 'static) -> Case {
        Case::new(arguments, 1, move |world| world.running().all(&has_it))
    }

    /// Returns the position of the node that gets the key command.
    pub(super) fn worker(&self) -> usize {
        self.worker.unwrap_or(self.node)
    }

    /// `address_of` gets the position of a node.
    pub(super) fn line(&self, address_of: impl Fn(usize) -> String) -> String {
        let login = if self.arguments.contains(" @") { format!(" --user {USER}") } else { String::new() };
        let word = |word: &str| match word {
            "@" => address_of(self.node),
            "%" => address_of(self.worker()),
            _ => word.to_owned(),
        };
        Vec::from_iter(self.arguments.split(' ').map(word)).join(" ") + &login
    }
}

const fn row(name: &'static str, key_command: &'static str, prepare: fn(&mut World) -> Case) -> Row {
    Row { name, key_command: Some(key_command), asks: false, names_one_node: false, prepare }
}

const fn asking(name: &'static str, key_command: &'static str, prepare: fn(&mut World) -> Case) -> Row {
    Row { asks: true, ..row(name, key_command, prepare) }
}

const fn local(name: &'static str, asks: bool, prepare: fn(&mut World) -> Case) -> Row {
    Row { key_command: None, asks, ..row(name, "", prepare) }
}

/// The rows of a group run one after the other in one deployment.
pub(super) type RowGroup = (fn() -> World, &'static [Row]);

pub(super) const GROUPS: &[RowGroup] = &[
    (
        World::cluster,
        &[
            asking("change set", "CONFIG SET", set),
            asking("change unset", "CONFIG UNSET", unset),
            asking("change delete-preserved-data", "PRESERVED-DATA DELETE", delete_preserved_data),
            asking("change save", "CONFIG REWRITE", save),
            asking("change set-user", "ACL SETUSER", set_user),
            asking("change delete-user", "ACL DELUSER", delete_user),
            asking("change set-role", "ACL SETROLE", set_role),
            asking("change delete-role", "ACL DELROLE", delete_role),
            asking("change add-password", "ACL SETUSER", add_password),
            asking("change keep-password", "ACL SETUSER", keep_password),
            asking("change load-library", "FUNCTION LOAD", load_library),
            row("copy-indexes", "FT.CREATE", copy_indexes),
            row("backup", "PSYNC", backup),
            local("backup prune", true, prune),
            asking("restore", "RESTORE", restore),
            row("cluster test", "CLUSTER NODES", test),
        ],
    ),
    (
        World::cluster,
        &[
            row("cluster failover", "CLUSTER FAILOVER", failover),
            row("cluster restart", "CLUSTER FAILOVER", restart),
            row("cluster fix", "CLUSTER SETSLOT", fix),
            row("cluster rebalance", "CLUSTER SETSLOT", rebalance),
            row("cluster remove-node", "CLUSTER FORGET", remove_node),
            asking("cluster add-node", "ACL SETUSER", add_node),
            Row { names_one_node: true, ..row("cluster create", "CLUSTER ADDSLOTS", create) },
            asking("cluster recover", "CLUSTER FAILOVER", choose_data),
            asking("cluster recover", "CLUSTER FAILOVER", recover),
        ],
    ),
    (
        World::sentinels,
        &[
            row("sentinel failover", "SENTINEL FAILOVER", |world| sentinel_failover(world, "failover")),
            asking("sentinel failover-test", "SENTINEL FAILOVER", |world| {
                sentinel_failover(world, "failover-test")
            }),
            row("sentinel restart", "SENTINEL FAILOVER", sentinel_restart),
            asking("sentinel recover", "SENTINEL FAILOVER", sentinel_recover),
        ],
    ),
    (
        World::empty,
        &[
            local("cluster up", false, |world| up(world, "cluster")),
            local("cluster failover-test", true, failover_test),
            local("cluster announce", false, announce),
            local("cluster down", true, |world| down(world, "cluster")),
            local("sentinel up", false, |world| up(world, "sentinel")),
            local("sentinel down", true, |world| down(world, "sentinel")),
        ],
    ),
    (
        World::empty,
        &[
            local("cluster kill", false, |world| fault(world, "cluster", "kill")),
            local("cluster pause", false, |world| fault(world, "cluster", "pause")),
            local("cluster resume", false, |world| fault(world, "cluster", "resume")),
            local("cluster isolate", false, |world| fault(world, "cluster", "isolate")),
            local("cluster pause-replication", false, |world| fault(world, "cluster", "pause-replication")),
            local("cluster heal", false, |world| fault(world, "cluster", "heal")),
            local("cluster reset", true, |world| reset(world, "cluster")),
        ],
    ),
    (
        World::empty,
        &[
            local("sentinel kill", false, |world| fault(world, "sentinel", "kill")),
            local("sentinel pause", false, |world| fault(world, "sentinel", "pause")),
            local("sentinel resume", false, |world| fault(world, "sentinel", "resume")),
            local("sentinel isolate", false, |world| fault(world, "sentinel", "isolate")),
            local("sentinel pause-replication", false, |world| fault(world, "sentinel", "pause-replication")),
            local("sentinel heal", false, |world| fault(world, "sentinel", "heal")),
            local("sentinel reset", true, |world| reset(world, "sentinel")),
        ],
    ),
];

fn conf(node: &Server) -> String {
    fs::read_to_string(node.dir.join("redis.conf")).unwrap()
}

/// Whether a line of ACL LIST begins like this, and whether the file has it.
fn has_rule(node: &Server, start: &str) -> [bool; 2] {
    [
        node.call(&["ACL", "LIST"]).texts().iter().any(|line| line.starts_with(start)),
        conf(node).contains(start),
    ]
}

fn on_all(world: &World, line: &str) {
    world.running().for_each(|node| assert_eq!(node.ask_line(line), "OK", "{line}"));
}

fn accepts(node: &Server, password: &str) -> bool {
    node.ask(&["AUTH", "shop", password]) == "OK"
}

fn set(world: &mut World) -> Case {
    let value = (1000 + world.round).to_string();
    Case::on_all(format!("change set timeout {value} @"), move |node| {
        node.client().config("timeout") == value && conf(node).contains(&format!("timeout {value}"))
    })
}

fn unset(world: &mut World) -> Case {
    on_all(world, "CONFIG SET timeout 999");
    on_all(world, "CONFIG REWRITE");
    Case::on_all("change unset timeout @".into(), |node| !conf(node).contains("\ntimeout "))
}

fn delete_preserved_data(world: &mut World) -> Case {
    let set = |node: &Server| node.dir.join(format!("replaced-data-{}", node.port));
    world.running().for_each(|node| std::fs::create_dir_all(set(node)).unwrap());
    Case::on_all("change delete-preserved-data @".into(), move |node| !set(node).exists())
}

fn save(world: &mut World) -> Case {
    let line = format!("timeout {}", 1000 + world.round);
    on_all(world, &format!("CONFIG SET {line}"));
    Case::on_all("change save @".into(), move |node| conf(node).contains(&line))
}

fn set_user(world: &mut World) -> Case {
    let name = format!("user u{} ", world.round);
    Case::on_all(format!("change set-{name}off @"), move |node| has_rule(node, &name) == [true; 2])
}

fn delete_user(world: &mut World) -> Case {
    on_all(world, "ACL SETUSER former on >leaked");
    on_all(world, "CONFIG REWRITE");
    Case::on_all("change delete-user former @".into(), |node| has_rule(node, "user former ") == [false; 2])
}

fn set_role(world: &mut World) -> Case {
    let name = format!("role r{} ", world.round);
    Case::on_all(format!("change set-{name}+get @"), move |node| has_rule(node, &name) == [true; 2])
}

fn delete_role(world: &mut World) -> Case {
    on_all(world, "ACL SETROLE former +get");
    on_all(world, "CONFIG REWRITE");
    Case::on_all("change delete-role former @".into(), |node| has_rule(node, "role former ") == [false; 2])
}

fn add_password(world: &mut World) -> Case {
    let password = format!("new-{}", world.round);
    fs::write(world.dir.join("password"), &password).unwrap();
    let line = "change add-password shop --password-file password @";
    Case::on_all(line.into(), move |node| accepts(node, &password) && accepts(node, "old"))
}

fn keep_password(world: &mut World) -> Case {
    on_all(world, "ACL SETUSER shop >old >kept");
    fs::write(world.dir.join("password"), "kept").unwrap();
    let line = "change keep-password shop --password-file password @";
    Case::on_all(line.into(), |node| accepts(node, "kept") && !accepts(node, "old"))
}

fn load_library(world: &mut World) -> Case {
    let name = format!("library{}", world.round);
    let code = format!("#!lua name={name}\nredis.register_function('{name}', function() end)");
    fs::write(world.dir.join("library"), code).unwrap();
    Case::on_all("change load-library library @".into(), move |node| {
        node.ask_line("FUNCTION LIST").contains(&name)
    })
}

fn copy_indexes(world: &mut World) -> Case {
    let (source, name) = (
        Server::start(Kind::Balas, &[&format!("user {USER} on nopass ~* +@all")]),
        format!("index{}", world.round),
    );
    source.ok(&["FT.CREATE", &name, "PREFIX", "1", "document:", "SCHEMA", "title", "TEXT"]);
    Case::new(format!("copy-indexes {} @", source.address()), 1, move |world| {
        let _runs = &source;
        world.nodes[..3].iter().all(|master| master.ask_line("FT._LIST").contains(&name))
    })
}

const KEYS: usize = 30;

/// Gives the keys of all shards this value.
fn fill(world: &World, value: &str) {
    let mut router = Router::new(world.entrances());
    (0..KEYS).map(|key| key.to_string()).for_each(|key| drop(router.call(&key, &["SET", &key, value])));
}

fn backup(world: &mut World) -> Case {
    let (value, directory) = (format!("value-{}-", world.round), format!("backup-{}", world.round));
    fill(world, &value);
    Case::new(format!("backup @ {directory} --from-masters"), 1, move |world| {
        let read = |name: &str| fs::read(world.dir.join(&directory).join(name)).unwrap_or_default();
        let count = |shard: usize| {
            read(&format!("shard-{}.rdb", shard + 1))
                .windows(value.len())
                .filter(|bytes| *bytes == value.as_bytes())
                .count()
        };
        !read("manifest.json").is_empty()
            && (0..3).all(|shard| count(shard).to_string() == world.nodes[shard].ask_line("DBSIZE"))
    })
}

fn prune(world: &mut World) -> Case {
    (0..2).for_each(|_| world.tool(&format!("backup {} series --dated", world.nodes[0].address())));
    Case::new("backup prune series --keep 1", 0, |world| {
        world.dir.join("series").read_dir().unwrap().count() == 1
    })
}

fn restore(world: &mut World) -> Case {
    let (seed, directory) = (world.nodes[0].address(), format!("backup-{}", world.round));
    world.tool(&format!("restore --abandon {seed}"));
    fill(world, "saved");
    world.tool(&format!("backup {seed} {directory}"));
    fill(world, "later");
    Case::new(format!("restore {directory} @ --merge"), 1, |world| {
        let mut router = Router::new(world.entrances());
        (0..KEYS)
            .map(|key| key.to_string())
            .all(|key| router.call(&key, &["GET", &key]).to_string() == "saved")
            && world.nodes[..3]
                .iter()
                .all(|master| !master.ask_line("INFO").contains("restore_state:unfinished"))
    })
}

fn test(world: &mut World) -> Case {
    let writes = |node: &Server| node.info("cmdstat_set").split(',').next().unwrap_or_default().to_owned();
    let before = Vec::from_iter(world.nodes[..3].iter().map(writes));
    Case::new("cluster test @", 1, move |world| {
        world.nodes.iter().zip(&before).all(|(node, before)| writes(node) != *before)
    })
}

/// Waits until the cluster is healthy. Returns the master and the replica of the first shard.
fn first_shard(world: &World) -> (usize, usize) {
    let seed = world.nodes[1].address();
    world.wait_for_tool(&format!(
        "cluster restart {seed} --command true --allow-outage --allow-changes --dry-run"
    ));
    if world.nodes[0].is_master() { (0, 3) } else { (3, 0) }
}

fn failover(world: &mut World) -> Case {
    let (_, replica) = first_shard(world);
    let id = world.nodes[replica].id();
    Case::new(format!("cluster failover {id} @"), replica, move |world| {
        world.running().all(|node| node.view().iter().any(|line| line.id == id && !line.slots.is_empty()))
    })
}

/// Writes the command `./restart`, which asks the test to restart a node.
fn write_restart_script(world: &World) {
    let script = world.dir.join("restart");
    fs::write(&script, "touch restart-$BALAS_PORT").unwrap();
    fs::set_permissions(script, fs::Permissions::from_mode(0o700)).unwrap();
}

fn restart(world: &mut World) -> Case {
    let (master, replica) = first_shard(world);
    write_restart_script(world);
    let (id, run_id) = (world.nodes[master].id(), world.nodes[master].info("run_id"));
    Case::new(
        format!("cluster restart @ --only {id} --command ./restart --allow-changes"),
        replica,
        move |world| world.nodes[master].info("run_id") != run_id && world.nodes[master].is_master(),
    )
}

fn has_open_slot(node: &Server) -> bool {
    node.myself().slots.iter().any(|slot| slot.starts_with('['))
}

fn fix(world: &mut World) -> Case {
    world.tool(&format!("cluster fix {}", world.nodes[1].address()));
    let slot = 16000 + world.round as u16;
    start_migration(slot, &world.nodes[2], &world.nodes[1]);
    Case::on_all("cluster fix @".into(), move |node| !has_open_slot(node))
}

fn slot_count(slots: &[String]) -> usize {
    let len = |range: &String| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(last.parse::<usize>().ok()? + 1 - first.parse::<usize>().ok()?)
    };
    slots.iter().filter_map(len).sum()
}

fn rebalance(world: &mut World) -> Case {
    world.tool(&format!("cluster fix {}", world.nodes[1].address()));
    let (id, weight) = (world.nodes[1].id(), 1.0 - world.round as f64 / 100.0);
    let share = (16384.0 * weight / (2.0 + weight)) as usize;
    Case::on_all(format!("cluster rebalance @ --key-by-key --weight {id}={weight}"), move |node| {
        node.view().iter().any(|line| line.id == id && slot_count(&line.slots).abs_diff(share) <= 2)
    })
}

fn new_node(world: &mut World) -> usize {
    world.nodes.extend(World::new_nodes(1, &[]).nodes);
    world.nodes.len() - 1
}

fn remove_node(world: &mut World) -> Case {
    let old = new_node(world);
    world.tool(&format!(
        "cluster add-node {} {} --no-slots",
        world.nodes[old].address(),
        world.nodes[1].address()
    ));
    let id = world.nodes[old].id();
    Case::new(format!("cluster remove-node {id} @"), 1, move |world| {
        world.nodes[old].view().len() == 1
            && world.nodes[..4].iter().all(|node| node.view().iter().all(|line| line.id != id))
    })
}

/// The command asks because of the node's library.
fn add_node(world: &mut World) -> Case {
    let new = new_node(world);
    world.nodes[new].call(&[
        "FUNCTION",
        "LOAD",
        "#!lua name=own\nredis.register_function('f', function() end)",
    ]);
    let case = Case::new("cluster add-node % @ --replica", 1, move |world| {
        let node = &world.nodes[new];
        node.info("master_link_status") == "up"
            && accepts(node, "old")
            && world.nodes[..4].iter().all(|other| other.view().iter().any(|line| line.port == node.port))
    });
    Case { worker: Some(new), ..case }
}

fn create(world: &mut World) -> Case {
    (world.nodes, world.entrances) = (World::new_nodes(3, &[]).nodes, 0..3);
    let arguments = format!("cluster create @ {} {}", world.nodes[1].address(), world.nodes[2].address());
    Case::new(arguments, 0, |world| {
        world.running().all(|node| node.ask_line("CLUSTER INFO").contains("cluster_slots_ok:16384"))
    })
}

fn recover(world: &mut World) -> Case {
    world.start_cluster(&["cluster-replica-no-failover yes", "cluster-node-timeout 2000"]);
    world.nodes[0].ok(&["SET", "b", "kept"]);
    world.nodes[3].wait_until_in_sync(&world.nodes[0]);
    world.nodes[0].kill();
    wait_until("the cluster is down", SOON, || {
        world.running().all(|node| node.ask_line("GET b").contains("CLUSTERDOWN"))
    });
    Case::new("cluster recover @", 3, |world| world.nodes[3].ask_line("GET b") == "kept")
}

fn choose_data(world: &mut World) -> Case {
    world.start_cluster(&[]);
    world.nodes[0].ok(&["SET", "b", "kept"]);
    world.nodes[3].wait_until_in_sync(&world.nodes[0]);
    Case::new(format!("cluster recover @ --data-from {}", world.nodes[3].id()), 3, |world| {
        world.nodes[3].ask_line("GET b") == "kept" && world.nodes[0].is_linked()
    })
}

fn sentinel_recover(world: &mut World) -> Case {
    let Case { is_done, .. } = sentinel_failover(world, "recover");
    let (old, new) = if world.nodes[0].is_master() { (0, 1) } else { (1, 0) };
    world.nodes[new].wait_until_in_sync(&world.nodes[old]);
    Case::new(
        format!("sentinel recover @ --sentinel-user {USER} --data-from {}", world.nodes[new].address()),
        2,
        is_done,
    )
}

fn sentinel_failover(world: &mut World, verb: &str) -> Case {
    world.wait_for_tool(&format!("sentinel check {}", world.nodes[2].address()));
    let old = usize::from(Group::named_port(&world.nodes[2]) == world.nodes[1].port);
    let value = world.round.to_string();
    world.nodes[old].ok(&["SET", "last", &value]);
    Case::new(format!("sentinel {verb} @ --sentinel-user {USER}"), 2, move |world| {
        let new = &world.nodes[1 - old];
        world.nodes[2..].iter().all(|sentinel| Group::named_port(sentinel) == new.port)
            && [new.info("role"), new.ask_line("GET last"), world.nodes[old].info("role")]
                == ["master", &value, "slave"]
    })
}

fn sentinel_restart(world: &mut World) -> Case {
    world.wait_for_tool(&format!("sentinel check {}", world.nodes[2].address()));
    write_restart_script(world);
    let old = usize::from(Group::named_port(&world.nodes[2]) == world.nodes[1].port);
    let (address, run_id) = (world.nodes[old].address(), world.nodes[old].info("run_id"));
    let options = format!("--only {address} --command ./restart --allow-changes --sentinel-user {USER}");
    Case::new(format!("sentinel restart @ {options}"), 2, move |world| {
        world.nodes[old].info("run_id") != run_id && world.nodes[1 - old].is_master()
    })
}

/// Returns the ports of the nodes in the directory of `up`.
fn local_ports(world: &World, kind: &str) -> Vec<u16> {
    let entries = world.dir.join(format!("balas-{kind}")).read_dir().into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

fn role_at(port: u16) -> Option<String> {
    Some(Client::connect(port).ok()?.try_call(&["ROLE"]).ok()?.items().first()?.to_string())
}

/// Returns the arguments that start a new deployment, and its ports.
fn new_deployment(world: &World, kind: &str) -> (String, Range<u16>) {
    world.try_tool(&format!("{kind} down --remove"));
    let port = free_ports(6);
    let sentinels = if kind == "sentinel" { format!(" --sentinel-port {}", port + 3) } else { String::new() };
    (format!("{kind} up --detach --port {port}{sentinels}"), port..port + 6)
}

fn up(world: &mut World, kind: &str) -> Case {
    let (arguments, ports) = new_deployment(world, kind);
    Case::new(arguments, 0, move |_| ports.clone().all(|port| role_at(port).is_some()))
}

/// Starts a deployment unless it runs, and returns its ports.
fn running(world: &World, kind: &str) -> Vec<u16> {
    let ports = local_ports(world, kind);
    if ports.len() < 6 || ports.iter().any(|port| role_at(*port).is_none()) {
        world.tool(&new_deployment(world, kind).0);
    }
    local_ports(world, kind)
}

fn failover_test(world: &mut World) -> Case {
    let ports = running(world, "cluster");
    world.wait_for_tool("cluster check");
    let roles = move || Vec::from_iter(ports.iter().map(|port| role_at(*port)));
    let before = roles();
    Case::new("cluster failover-test", 0, move |_| roles() != before && roles().iter().all(Option::is_some))
}

/// Starts a deployment, or ends its faults. Returns the port of a replica.
fn healthy_replica(world: &World, kind: &str) -> u16 {
    let is_new = local_ports(world, kind).is_empty();
    world.tool(&if is_new { new_deployment(world, kind).0 } else { format!("{kind} up --detach") });
    let is_replica = |port: &u16| role_at(*port).is_some_and(|role| role.contains("slave"));
    local_ports(world, kind).into_iter().find(is_replica).expect("a replica")
}

fn fault(world: &mut World, kind: &str, name: &'static str) -> Case {
    balas_tests::missing::needs_linux_build("partitions");
    let port = healthy_replica(world, kind);
    match name {
        "resume" => world.tool(&format!("{kind} pause {port}")),
        "heal" => world.tool(&format!("{kind} pause-replication {port}")),
        _ => {}
    }
    let dir = world.dir.join(format!("balas-{kind}/{port}"));
    let pid = fs::read_to_string(dir.join("node.pid")).unwrap();
    let log_start = fs::read(dir.join("node.log")).unwrap().len();
    Case::new(format!("{kind} {name} {port}"), 0, move |_| {
        let status = fs::read_to_string(format!("/proc/{}/status", pid.trim())).unwrap_or_default();
        let log = fs::read_to_string(dir.join("node.log")).unwrap().split_off(log_start);
        match name {
            "kill" => status.is_empty() || status.contains("(zombie)"),
            "pause" => status.contains("(stopped)"),
            "resume" => !status.contains("(stopped)"),
            "isolate" => log.contains("has partitioned this node"),
            "pause-replication" => log.contains("has paused replication"),
            _ => log.contains("has resumed replication"),
        }
    })
}

fn reset(world: &mut World, kind: &str) -> Case {
    healthy_replica(world, kind);
    let cli = format!("cli --dir balas-{kind}");
    world.tool(&format!("{cli} -e set b 1"));
    Case::new(format!("{kind} reset"), 0, move |world| world.try_tool(&format!("{cli} exists b")).1 == "0\n")
}

fn announce(world: &mut World) -> Case {
    let ports = running(world, "cluster");
    // The nodes swap their ports, differently in each round.
    let mut mapped = ports.clone();
    mapped.rotate_left(1 + world.round as usize % 5);
    let pairs = Vec::from_iter(ports.iter().copied().zip(mapped));
    let mappings = Vec::from_iter(pairs.iter().map(|(port, mapped)| format!("{port}={mapped}")));
    Case::new(format!("cluster announce localhost {}", mappings.join(" ")), 0, move |_| {
        let mut views = ports.iter().map(|port| Client::connect(*port).unwrap().ask(&["CLUSTER", "NODES"]));
        views.all(|view| {
            pairs
                .iter()
                .all(|(port, mapped)| view.contains(&format!(":{mapped}@{},localhost", port + 10_000)))
        })
    })
}

fn down(world: &mut World, kind: &'static str) -> Case {
    let ports = running(world, kind);
    Case::new(format!("{kind} down --remove"), 0, move |world| {
        local_ports(world, kind).is_empty() && ports.iter().all(|port| role_at(*port).is_none())
    })
}
