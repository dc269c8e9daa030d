//! The calls of libc that wait for descriptors or time. They let other threads run, and fail with EINTR for a signal.

use alloc::vec::Vec;
use core::ffi::{c_int, c_void};
use core::mem::zeroed;
use core::slice;

use libc::{
    EAGAIN, EBADF, EINTR, EINVAL, POLLHUP, POLLIN, POLLNVAL, POLLOUT, pollfd, sockaddr, socklen_t,
    timespec, timeval,
};

use super::host::{HOST, host};
use super::nanoseconds;
use super::scheduler::{self, Cause, Key, NEVER, Wait, current, deadline_after};
use crate::errno::{Result, check, report};
use crate::global::Global;
use crate::python::{Object, holds_gil, none, os_error, parse};
use crate::unix::{descriptors, pipes};

const MSG_DONTWAIT: c_int = 0x40;
const TIMER_ABSTIME: c_int = 1;
const SET_DESCRIPTORS_MAX: usize = 1024;

/// How libc's `poll` is to wait. It is taken before any switch.
static REQUEST: Global<Option<Wait>> = Global::new(None);
/// The token with which that `poll` is only to watch its pollables.
static WATCH: Global<Option<u32>> = Global::new(None);
/// Why a wait has ended. It is taken before any switch too.
static CAUSE: Global<Cause> = Global::new(Cause::Woken);
/// Counts the events after which a descriptor that was ready may not exist.
static CLOSINGS: Global<u32> = Global::new(0);

/// wasi-libc's `fd_set`.
#[repr(C)]
pub struct Set {
    count: usize,
    all: [c_int; SET_DESCRIPTORS_MAX],
}

/// Replaces libc's import of `wasi:io/poll.poll`.
pub unsafe extern "C" fn poll_pollables(start: *const u32, count: usize, out: *mut [usize; 2]) {
    let pollables = unsafe { slice::from_raw_parts(start, count) };
    let mut ready = Vec::new();
    if let Some(token) = WATCH.replace(None) {
        pollables.iter().for_each(|one| (host().watch)(*one, token));
    } else if let Some(request) = REQUEST.replace(None) {
        let (closings, cause);
        (closings, (cause, ready)) = (
            CLOSINGS.get(),
            scheduler::wait_for_host(Wait {
                pollables,
                ..request
            }),
        );
        CAUSE.replace(cause);
        if closings != CLOSINGS.get() {
            ready = Vec::new();
        }
    } else {
        while ready.is_empty() {
            ready = scheduler::wait_for_host(Wait {
                pollables,
                ..Wait::ENDLESS
            })
            .1;
        }
    }
    // libc frees a list that is not empty.
    let ready = if ready.is_empty() {
        &[]
    } else {
        &*ready.leak()
    };
    unsafe { *out = [ready.as_ptr() as usize, ready.len()] };
}

/// Replaces libc's import of `pollable.block`. Its callers repeat their attempt, except for a sleep, whose pollable no other thread has.
pub extern "C" fn block(pollable: u32) {
    scheduler::wait_for_host(Wait {
        pollables: &[pollable],
        ..Wait::ENDLESS
    });
}

pub extern "C" fn drop_pollable(pollable: u32) {
    CLOSINGS.replace(CLOSINGS.get().wrapping_add(1));
    scheduler::forget(pollable);
    (host().drop_pollable)(pollable);
}

pub extern "C" fn give_way() -> c_int {
    if !holds_gil() {
        scheduler::pause();
    }
    0
}

pub extern "C" fn sleep(clock: usize, flags: c_int, time: &timespec, left: *mut timespec) -> c_int {
    // SAFETY: A clock's ID is an address.
    if clock != unsafe { core::mem::transmute::<libc::clockid_t, usize>(libc::CLOCK_MONOTONIC) } {
        return libc::ENOTSUP;
    }
    let is_relative = flags & TIMER_ABSTIME == 0;
    let deadline = match is_relative {
        true => deadline_after(nanoseconds(time)),
        false => nanoseconds(time),
    };
    let wait = Wait {
        deadline,
        // Only a caller that asks for the time left is known to go on sleeping.
        ends_for_signal: !is_relative || !left.is_null(),
        ..Wait::ENDLESS
    };
    if scheduler::wait_for_host(wait).0 != Cause::Signal {
        return 0;
    }
    // SAFETY: The caller passes null, or a place for the time.
    if let Some(left) = unsafe { left.as_mut() } {
        let rest = deadline.saturating_sub((host().now)());
        (left.tv_sec, left.tv_nsec) = ((rest / 1_000_000_000) as _, (rest % 1_000_000_000) as _);
    }
    EINTR
}

/// Has libc check descriptors that are no pipes.
fn poll_host(all: &mut [pollfd], wait: Wait<'static>) -> Result<Cause> {
    REQUEST.replace(Some(wait));
    CAUSE.replace(Cause::Timeout);
    // SAFETY: The count is that of the array.
    let result = check(unsafe { libc::poll(all.as_mut_ptr(), all.len() as _, -1) });
    REQUEST.replace(None);
    result.map(|_| CAUSE.get())
}

/// Waits once, which may end early without an event.
fn poll_once(all: &mut [pollfd], deadline: u64) -> Cause {
    let mut wait = Wait {
        deadline,
        ends_for_signal: true,
        ..Wait::ENDLESS
    };
    let (mut others, mut indices) = (Vec::new(), Vec::new());
    for (index, one) in all.iter_mut().enumerate() {
        let events = one.events & (POLLIN | POLLOUT);
        one.revents = match (one.fd >= 0).then(|| pipes::events(one.fd)) {
            None => 0,
            Some(Err(_)) => POLLNVAL,
            Some(Ok(Some(found))) => {
                wait.key = Some(Key::Pipes);
                found & (events | !(POLLIN | POLLOUT))
            }
            Some(Ok(None)) => {
                others.push(pollfd { events, ..*one });
                indices.push(index);
                0
            }
        };
        if one.revents != 0 {
            wait.deadline = 0;
        }
    }
    if others.is_empty() {
        return scheduler::wait_for_host(wait).0;
    }
    let cause = poll_host(&mut others, wait).unwrap_or_else(|_| {
        // libc fails the whole call for a socket that is not connected.
        for one in &mut others {
            let probe = Wait {
                deadline: 0,
                ..wait
            };
            if poll_host(slice::from_mut(one), probe).is_err() {
                one.revents = POLLHUP | (one.events & POLLOUT);
            }
        }
        Cause::Timeout
    });
    for (index, one) in indices.into_iter().zip(others) {
        all[index].revents = one.revents;
    }
    cause
}

/// `watch(fd, token)` has the node report the token once, when a socket may be readable. No wait costs more for that.
pub unsafe extern "C" fn watch(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"iI", fd: c_int, token: u32);
    WATCH.replace(Some(token));
    let mut one = pollfd {
        fd,
        events: POLLIN,
        revents: 0,
    };
    // SAFETY: There is one descriptor.
    let result = check(unsafe { libc::poll(&raw mut one, 1, -1) });
    WATCH.replace(None);
    result.map_or_else(os_error, |_| none())
}

fn poll_until(all: &mut [pollfd], deadline: u64) -> Result<c_int> {
    let mut until = deadline;
    loop {
        let cause = poll_once(all, until);
        let count = all.iter().filter(|one| one.revents != 0).count();
        until = match cause {
            _ if count > 0 => return Ok(count as c_int),
            Cause::Signal => return Err(EINTR),
            Cause::Timeout if until == deadline => return Ok(0),
            Cause::Timeout => deadline,
            // Something has changed. It is found without a switch.
            Cause::Woken | Cause::Ready => 0,
        };
    }
}

fn deadline_of(timeout: Option<u64>) -> u64 {
    match timeout {
        None => NEVER,
        Some(0) => 0,
        Some(nanoseconds) => deadline_after(nanoseconds),
    }
}

fn duration(time: &timeval) -> u64 {
    let whole = (time.tv_sec as u64).saturating_mul(1_000_000_000);
    whole.saturating_add(time.tv_usec as u64 * 1_000)
}

pub unsafe extern "C" fn poll(start: *mut pollfd, count: usize, milliseconds: c_int) -> c_int {
    let all = match count {
        0 => &mut [],
        _ => unsafe { slice::from_raw_parts_mut(start, count) },
    };
    let timeout = u64::try_from(milliseconds).ok();
    report(|| poll_until(all, deadline_of(timeout.map(|time| time * 1_000_000))))
}

/// WASI's sockets have no out-of-band data, which the third set is for.
pub extern "C" fn select(
    _limit: c_int,
    readers: Option<&mut Set>,
    writers: Option<&mut Set>,
    failing: Option<&mut Set>,
    timeout: Option<&timeval>,
) -> c_int {
    let (mut sets, mut all) = (
        [(readers, POLLIN), (writers, POLLOUT), (failing, 0)],
        Vec::new(),
    );
    for (set, events) in &sets {
        let members = set.iter().flat_map(|set| &set.all[..set.count]);
        all.extend(members.map(|&fd| pollfd {
            fd,
            events: *events,
            revents: 0,
        }));
    }
    report(|| {
        if timeout.is_some_and(|time| time.tv_sec < 0 || time.tv_usec < 0) {
            return Err(EINVAL);
        }
        all.iter()
            .try_for_each(|one| pipes::events(one.fd).map(drop))?;
        all.retain(|one| one.events != 0);
        poll_until(&mut all, deadline_of(timeout.map(duration)))?;
        if all.iter().any(|one| one.revents == POLLNVAL) {
            return Err(EBADF);
        }
        all.retain(|one| one.revents != 0);
        for (set, events) in &mut sets {
            let Some(set) = set else { continue };
            set.count = 0;
            for one in all.iter().filter(|one| one.events == *events) {
                set.all[set.count] = one.fd;
                set.count += 1;
            }
        }
        Ok(all.len() as c_int)
    })
}

/// Keeps an open file alive during a call, as Linux does if another thread closes the descriptor. `call` gets its current number.
fn using<T>(fd: c_int, call: impl FnOnce(&dyn Fn() -> c_int) -> T) -> T {
    let own = &current().descriptor;
    own.replace(Some((fd, false)));
    let result = call(&|| own.get().map_or(fd, |(fd, _)| fd));
    if let Some((copy, true)) = own.replace(None) {
        close(copy);
    }
    result
}

pub extern "C" fn close(fd: c_int) -> c_int {
    for thread in scheduler::others() {
        if thread.descriptor.get() == Some((fd, false))
            && let Ok(copy) = descriptors::duplicate(fd)
        {
            thread.descriptor.replace(Some((copy, true)));
            scheduler::resume(thread, Cause::Woken);
        }
    }
    CLOSINGS.replace(CLOSINGS.get().wrapping_add(1));
    // SAFETY: Any number is valid.
    unsafe { libc::close(fd) }
}

fn is_blocking(fd: c_int) -> bool {
    // SAFETY: The command takes no argument.
    let flags = unsafe { libc::fcntl(fd, libc::F_GETFL) };
    flags < 0 || flags & libc::O_NONBLOCK == 0
}

/// The deadline from the socket's option for that direction.
fn socket_deadline(fd: c_int, events: i16) -> u64 {
    let option = match events {
        POLLIN => libc::SO_RCVTIMEO,
        _ => libc::SO_SNDTIMEO,
    };
    // SAFETY: The option has this type, for which zero is valid.
    let time = unsafe {
        let (mut time, mut length) = (zeroed::<timeval>(), size_of::<timeval>() as socklen_t);
        let out = (&raw mut time).cast();
        libc::getsockopt(fd, libc::SOL_SOCKET, option, out, &raw mut length);
        time
    };
    deadline_of(Some(duration(&time)).filter(|time| *time > 0))
}

/// Repeats a call that does not block, until it succeeds as the descriptor's mode and the `flags` of the call demand.
fn transfer<T>(
    fd: c_int,
    events: i16,
    flags: c_int,
    attempt: impl Fn(c_int, c_int) -> Result<T>,
) -> Result<T> {
    if HOST.get().is_none() {
        return attempt(fd, flags);
    }
    match attempt(fd, flags | MSG_DONTWAIT) {
        Err(EAGAIN) if flags & MSG_DONTWAIT == 0 && is_blocking(fd) => {}
        done => return done,
    }
    let deadline = socket_deadline(fd, events);
    using(fd, |fd| {
        loop {
            let cause = poll_once(
                &mut [pollfd {
                    fd: fd(),
                    events,
                    revents: 0,
                }],
                deadline,
            );
            match (attempt(fd(), flags | MSG_DONTWAIT), cause) {
                (Err(EAGAIN), Cause::Signal) => return Err(EINTR),
                (Err(EAGAIN), _) if deadline == NEVER || (host().now)() < deadline => {}
                (done, _) => return done,
            }
        }
    })
}

/// Makes a call that blocks in libc, once the descriptor is readable.
pub fn when_readable<T>(fd: c_int, call: impl Fn(c_int) -> Result<T>) -> Result<T> {
    if HOST.get().is_none() || !is_blocking(fd) {
        return call(fd);
    }
    using(fd, |fd| {
        loop {
            let mut one = [pollfd {
                fd: fd(),
                events: POLLIN,
                revents: 0,
            }];
            match poll_once(&mut one, NEVER) {
                _ if one[0].revents != 0 => return call(fd()),
                Cause::Signal => return Err(EINTR),
                _ => {}
            }
        }
    })
}

/// libc reports each failure of a connection as EIO, which is no `ConnectionError`.
fn check_connection(count: isize) -> Result<isize> {
    check(count).map_err(|code| match code {
        libc::EIO => libc::ECONNRESET,
        other => other,
    })
}

pub unsafe extern "C" fn receive_from(
    fd: c_int,
    buffer: *mut c_void,
    length: usize,
    flags: c_int,
    peer: *mut sockaddr,
    peer_length: *mut socklen_t,
) -> isize {
    let attempt = |fd, flags| {
        check_connection(unsafe { libc::recvfrom(fd, buffer, length, flags, peer, peer_length) })
    };
    report(|| transfer(fd, POLLIN, flags, attempt))
}

pub unsafe extern "C" fn send_to(
    fd: c_int,
    data: *const c_void,
    length: usize,
    flags: c_int,
    peer: *const sockaddr,
    peer_length: socklen_t,
) -> isize {
    let attempt = |fd, flags| {
        check_connection(unsafe { libc::sendto(fd, data, length, flags, peer, peer_length) })
    };
    report(|| transfer(fd, POLLOUT, flags, attempt))
}

pub unsafe extern "C" fn accept_with_flags(
    fd: c_int,
    peer: *mut sockaddr,
    length: *mut socklen_t,
    flags: c_int,
) -> c_int {
    report(|| {
        when_readable(fd, |fd| {
            check(unsafe { libc::accept4(fd, peer, length, flags) })
        })
    })
}

pub unsafe extern "C" fn accept(fd: c_int, peer: *mut sockaddr, length: *mut socklen_t) -> c_int {
    unsafe { accept_with_flags(fd, peer, length, 0) }
}

pub unsafe extern "C" fn connect(fd: c_int, peer: *const sockaddr, length: socklen_t) -> c_int {
    report(|| using(fd, |_| check(unsafe { libc::connect(fd, peer, length) })))
}
