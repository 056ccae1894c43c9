//! `epoll` and `poll`.

use super::{Kernel, Object, ObjectId, ProcessId, Result};
use bitflags::bitflags;
use nix::errno::Errno;
use std::collections::BTreeMap;

bitflags! {
    /// The bits of `EPOLLIN` and so on. `poll` uses the same.
    #[derive(Clone, Copy, Debug)]
    pub struct Ready: u32 {
        const IN = libc::EPOLLIN as u32;
        const OUT = libc::EPOLLOUT as u32;
        const ERR = libc::EPOLLERR as u32;
        const HUP = libc::EPOLLHUP as u32;
        const RDHUP = libc::EPOLLRDHUP as u32;
        const EDGE = libc::EPOLLET as u32;
        const _ = !0;
    }
}

/// What a poll wants to know of a file descriptor.
pub(super) struct Interest {
    pub object: ObjectId,
    wanted: Ready,
    data: u64,
    /// The count of events when an edge-triggered poll last reported this.
    reported: Option<u64>,
}

impl Kernel {
    pub(crate) fn poll_create(&mut self, process: ProcessId) -> i32 {
        let id = self.add(process, Object::Poll(BTreeMap::new()));
        self.open(id)
    }

    /// `wanted` is `None` to remove the file descriptor.
    pub(crate) fn poll_control(
        &mut self,
        process: ProcessId,
        poll: i32,
        operation: i32,
        fd: i32,
        wanted: u32,
        data: u64,
    ) -> Result<()> {
        let object = self.id(process, fd)?;
        let Object::Poll(interests) = &mut self.entry(process, poll)?.object else {
            return Err(Errno::EINVAL);
        };
        match operation {
            libc::EPOLL_CTL_DEL => {
                interests.remove(&fd).ok_or(Errno::ENOENT)?;
            }
            libc::EPOLL_CTL_ADD if interests.contains_key(&fd) => return Err(Errno::EEXIST),
            libc::EPOLL_CTL_MOD if !interests.contains_key(&fd) => return Err(Errno::ENOENT),
            _ => {
                let wanted = Ready::from_bits_retain(wanted) | Ready::ERR | Ready::HUP;
                interests.insert(fd, Interest { object, wanted, data, reported: None });
            }
        }
        self.woke(process);
        Ok(())
    }

    /// Returns what an interest reports: the events, and their count.
    fn report(&self, interest: &Interest) -> Option<(Ready, u64)> {
        let (ready, edges) = self.readiness(interest.object);
        let ready = ready & interest.wanted;
        let is_new = !interest.wanted.contains(Ready::EDGE) || interest.reported != Some(edges);
        (!ready.is_empty() && is_new).then_some((ready, edges))
    }

    fn interests(&self, process: ProcessId, poll: i32) -> Result<&BTreeMap<i32, Interest>> {
        match self.objects.get(&self.id(process, poll)?).map(|entry| &entry.object) {
            Some(Object::Poll(interests)) => Ok(interests),
            _ => Err(Errno::EINVAL),
        }
    }

    pub(crate) fn has_poll_events(&self, process: ProcessId, poll: i32) -> bool {
        let interests = self.interests(process, poll);
        interests.is_ok_and(|interests| interests.values().any(|interest| self.report(interest).is_some()))
    }

    /// Returns events with their data, in any order.
    pub(crate) fn poll_events(
        &mut self,
        process: ProcessId,
        poll: i32,
        most: usize,
    ) -> Result<Vec<(u32, u64)>> {
        let interests = self.interests(process, poll)?;
        let reports = interests.iter().filter_map(|(&fd, interest)| {
            self.report(interest).map(|(ready, edges)| (fd, ready, interest.data, edges))
        });
        let mut found: Vec<_> = reports.collect();
        self.rng.shuffle(&mut found);
        found.truncate(most);
        let Object::Poll(interests) = &mut self.entry(process, poll)?.object else {
            return Err(Errno::EINVAL);
        };
        for (fd, _, _, edges) in &found {
            interests.get_mut(fd).expect("just seen").reported = Some(*edges);
        }
        Ok(found.into_iter().map(|(_, ready, data, _)| (ready.bits(), data)).collect())
    }

    /// The result of `poll` for one file descriptor.
    pub(crate) fn poll_one(&self, process: ProcessId, fd: i32, wanted: i16) -> i16 {
        match self.id(process, fd) {
            Ok(id) => {
                let wanted = Ready::from_bits_retain(wanted as u16 as u32) | Ready::ERR | Ready::HUP;
                (self.readiness(id).0 & wanted).bits() as i16
            }
            Err(_) => libc::POLLNVAL,
        }
    }
}
