//! Groups, whose members each run a server and a voter that fail together.

use super::check::Violation;
use super::scenario::settle;
use super::server::Dir;
use super::world::{DOWN_AFTER_MS, Host, HostState, MASTER_NAME, World};
use crate::{Address, Group, Membership};

/// The number of failures in a run. The group recovers fully from each.
const FAILURES: usize = 4;

/// What a member finds in its directory when it starts again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MemberDir {
    /// The voter's file is current, whatever has happened to the data.
    With(Dir),
    /// An earlier version of the voter's file, and the data without its latest writes.
    Old,
    Empty,
}

impl World {
    /// Returns a group whose members have not started. A witness is the last member.
    fn group(seed: u64, size: usize, has_witness: bool) -> World {
        let addresses = Vec::from_iter((1..=size).map(|number| format!("10.0.0.{number}:6379")));
        let witness = if has_witness { addresses[size - 1].as_str() } else { "" };
        let group =
            Group::parse(MASTER_NAME, &addresses.join(" "), witness, DOWN_AFTER_MS).expect("a valid group");
        let mut world = World::new(seed, group.servers().count(), size, group.majority(), DOWN_AFTER_MS);
        (0..world.sentinels().end).for_each(|host| world.crash(host));
        let member = |address: &Address| Membership { group: group.clone(), address: address.clone() };
        world.become_group(group.members().iter().map(member).collect());
        world.wait_for_replicas();
        world
    }

    /// Returns the server, unless the member is a witness, and the voter.
    fn hosts_of(&self, member: usize) -> Vec<Host> {
        let server = self.servers().contains(&member).then_some(member);
        server.into_iter().chain([self.sentinels().start + member]).collect()
    }

    fn crash_member(&mut self, member: usize) {
        self.hosts_of(member).into_iter().for_each(|host| self.crash(host));
    }

    fn start_member(&mut self, member: usize, dir: MemberDir) {
        let voter = self.sentinels().start + member;
        let chosen = self.rng.usize(..);
        let files = self.files_mut(voter);
        let (kept, dir) = match dir {
            MemberDir::With(dir) => (files.len(), dir),
            MemberDir::Old => (chosen % (files.len() + 1), Dir::Behind(50)),
            MemberDir::Empty => (0, Dir::Lost),
        };
        files.truncate(kept);
        let text = files.last().cloned();
        let membership = self.members[member].clone();
        let state = text.and_then(|text| membership.read_file(&text));
        if !membership.is_witness() {
            let server = self.server_mut(member);
            server.master = membership.first_master(state.as_ref(), None);
            server.group = state.is_some().then(|| membership.group.clone());
            self.start_server(member, dir);
        }
        self.start_sentinel(voter, |cx| crate::SentinelMachine::new_voter(cx, membership, state));
    }

    /// Blocks the messages from one member to another.
    fn block(&mut self, from: usize, to: usize) {
        let receivers = self.hosts_of(to);
        for sender in self.hosts_of(from) {
            self.blocked.extend(receivers.iter().map(|&receiver| (sender, receiver)));
        }
    }

    fn isolate_member(&mut self, member: usize) {
        for other in (0..self.members.len()).filter(|&other| other != member) {
            self.block(member, other);
            self.block(other, member);
        }
    }

    fn is_in_doubt(&mut self, member: usize) -> bool {
        self.call(self.sentinels().start + member, |machine, cx| machine.is_in_doubt(cx))
    }

    /// Waits until all members agree, and checks that the master has every acknowledged write.
    fn recover(&mut self) -> Result<(), Violation> {
        self.pass(3000)?;
        settle(self)?;
        self.pass(3000)?;
        settle(self)?;
        if let Some(member) = (0..self.members.len()).find(|&member| self.is_in_doubt(member)) {
            return self.violation("voters-name-the-master", format!("member {member} is in doubt"));
        }
        self.check_acknowledged_writes()
    }

    /// Starts the members at random times. One of them may crash while the group forms.
    fn form(&mut self) -> Result<(), Violation> {
        let mut order = Vec::from_iter(0..self.members.len());
        self.rng.shuffle(&mut order);
        for &member in &order {
            let delay_ms = self.rng.i64(0..2000);
            self.pass(delay_ms)?;
            self.start_member(member, MemberDir::Empty);
        }
        if self.rng.bool() {
            let (member, delay_ms) = (self.rng.usize(..order.len()), self.rng.i64(0..1500));
            self.pass(delay_ms)?;
            self.crash_member(member);
            self.pass(delay_ms)?;
            self.start_member(member, MemberDir::With(Dir::Intact));
        }
        settle(self)?;
        self.pass(500)
    }

    /// Lets one member fail for a while.
    fn fail_member(&mut self) -> Result<(), Violation> {
        let size = self.members.len();
        let member = if self.rng.u8(..3) > 0 { self.master() } else { self.rng.usize(..size) };
        let durations = [0..300, 0..DOWN_AFTER_MS, 4500..8000, 8000..90_000];
        let duration = durations[self.rng.usize(..durations.len())].clone();
        let duration_ms = self.rng.i64(duration);
        self.clients.fixed = Some(self.address(self.master()));
        let kind = self.rng.u8(..8);
        match kind {
            0..=2 => self.crash_member(member),
            // A power failure, in which no connection is closed.
            3 => {
                self.isolate_member(member);
                self.crash_member(member);
            }
            4 => self.hosts_of(member).into_iter().for_each(|host| self.pause(host)),
            5 => self.isolate_member(member),
            _ => {
                for other in (0..size).filter(|&other| other != member) {
                    let directions = self.rng.u8(..4);
                    (directions & 1 != 0).then(|| self.block(member, other));
                    (directions & 2 != 0).then(|| self.block(other, member));
                }
            }
        }
        self.pass(duration_ms)?;
        if kind == 5 && duration_ms > DOWN_AFTER_MS && !self.is_in_doubt(member) {
            return self.violation("a-lone-voter-names-no-master", format!("member {member} names one"));
        }
        self.blocked.clear();
        if self.state(self.sentinels().start + member) == HostState::Crashed {
            let with = [Dir::Intact, Dir::Intact, Dir::Behind(20), Dir::WithoutData].map(MemberDir::With);
            let dirs = [&with[..], &[MemberDir::Old, MemberDir::Empty, MemberDir::Empty]].concat();
            let dir = dirs[self.rng.usize(..dirs.len())];
            self.start_member(member, dir);
        }
        self.hosts_of(member).into_iter().for_each(|host| self.repair(host, false));
        self.recover()
    }
}

/// Forms a group, and lets its members fail one after another, while clients write. Returns the number of elections.
pub fn fail_members(seed: u64, size: usize, has_witness: bool, verbose: bool) -> Result<usize, Violation> {
    let mut world = World::group(seed, size, has_witness);
    world.verbose = verbose;
    world.form()?;
    (0..FAILURES).try_for_each(|_| world.fail_member())?;
    Ok(world.checker.elections_won)
}

/// Two of three members lose their directories while the third is down. They must wait for it, and take its data.
pub fn wipe_all_but_one(seed: u64, verbose: bool) -> Result<(), Violation> {
    let mut world = World::group(seed, 3, false);
    world.verbose = verbose;
    world.form()?;
    world.recover()?;
    let survivor = world.rng.usize(..3);
    (0..3).for_each(|member| world.crash_member(member));
    let written = world.clients.accepted.len();
    (0..3)
        .filter(|&member| member != survivor)
        .for_each(|member| world.start_member(member, MemberDir::Empty));
    world.pass(120_000)?;
    if world.clients.accepted.len() > written {
        return world.violation("empty-members-wait", "an empty member has accepted writes".to_owned());
    }
    world.start_member(survivor, MemberDir::With(Dir::Intact));
    world.recover()
}
