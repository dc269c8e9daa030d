//! Pipes and pairs of sockets within the process, which WASI lacks. Their methods never block; `threads::waits` does that.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::rc::Rc;
use core::cell::{Cell, RefCell};
use core::ffi::c_int;
use core::mem::zeroed;
use core::slice;

use libc::{EAGAIN, EBADF, EPIPE, POLLERR, POLLHUP, POLLIN, POLLOUT, sockaddr_in, socklen_t};

use super::descriptors::{self, Data, Entry, Methods};
use crate::errno::{Result, report};
use crate::python::{Object, Py_BuildValue, number, os_error, parse};
use crate::threads::events;
use crate::threads::scheduler::{Key, wake_all};

/// That of a pair of sockets on Linux.
const CAPACITY_BYTES: usize = 208 << 10;
/// A shorter write is never split.
const ATOMIC_BYTES: usize = 4096;

#[derive(Default)]
struct Channel {
    bytes: RefCell<VecDeque<u8>>,
    /// One of its ends is closed.
    is_closed: Cell<bool>,
}

/// An end without channels is readable while the node's tokens wait.
#[derive(Default)]
struct End {
    incoming: Option<Rc<Channel>>,
    outgoing: Option<Rc<Channel>>,
    is_nonblocking: Cell<bool>,
}

static PIPE: Methods = Methods {
    free: Some(free),
    set_blocking: Some(set_blocking),
    status: Some(status),
    get_flags: Some(get_flags),
    set_flags: Some(set_flags),
    receive: Some(receive),
    send: Some(send),
    // SAFETY: libc refuses a call whose method is null.
    ..unsafe { zeroed() }
};

static SOCKET: Methods = Methods {
    names: [Some(name), Some(name)],
    shut_down: Some(shut_down),
    get_option: Some(get_option),
    set_option: Some(set_option),
    ..PIPE
};

fn end<'a>(data: Data) -> &'a End {
    // SAFETY: libc passes the data of the entry that has these methods.
    unsafe { &*data.cast() }
}

fn open(end: End, methods: &'static Methods) -> Result<c_int> {
    let data = Box::into_raw(Box::new(end)).cast();
    descriptors::insert(Entry { data, methods })
}

/// The events of `poll`, or `None` if the descriptor is no pipe.
pub fn events(fd: c_int) -> Result<Option<i16>> {
    let entry = descriptors::entry(fd)?;
    // SAFETY: An entry's methods are alive.
    let method = unsafe { (*entry.methods).set_blocking };
    if method.is_none_or(|method| method as usize != set_blocking as *const () as usize) {
        return Ok(None);
    }
    let End {
        incoming, outgoing, ..
    } = end(entry.data);
    let readable = incoming
        .as_ref()
        .map(|one| !one.bytes.borrow().is_empty() || one.is_closed.get());
    let has_room = |one: &Rc<Channel>| one.bytes.borrow().len() + ATOMIC_BYTES <= CAPACITY_BYTES;
    let is_writable = outgoing
        .iter()
        .any(|one| has_room(one) || one.is_closed.get());
    let is_readable = readable.unwrap_or(outgoing.is_none() && events::has_tokens());
    let ending = match (incoming, outgoing) {
        (Some(one), other)
            if one.is_closed.get() && other.iter().all(|other| other.is_closed.get()) =>
        {
            POLLHUP
        }
        (None, Some(one)) if one.is_closed.get() => POLLERR,
        _ => 0,
    };
    Ok(Some(
        (i16::from(is_readable) * POLLIN) | (i16::from(is_writable) * POLLOUT) | ending,
    ))
}

fn close(channel: &Option<Rc<Channel>>) {
    channel.iter().for_each(|one| one.is_closed.set(true));
    wake_all(Key::Pipes);
}

unsafe extern "C" fn free(data: Data) {
    let end = unsafe { Box::from_raw(data.cast::<End>()) };
    close(&end.incoming);
    close(&end.outgoing);
}

extern "C" fn set_blocking(data: Data, blocks: bool) -> c_int {
    end(data).is_nonblocking.set(!blocks);
    0
}

extern "C" fn get_flags(data: Data) -> c_int {
    c_int::from(end(data).is_nonblocking.get()) * libc::O_NONBLOCK
}

extern "C" fn set_flags(data: Data, flags: c_int) -> c_int {
    set_blocking(data, flags & libc::O_NONBLOCK == 0)
}

unsafe extern "C" fn status(data: Data, out: *mut libc::stat) -> c_int {
    let is_socket = end(data).incoming.is_some() && end(data).outgoing.is_some();
    unsafe {
        *out = zeroed();
        (*out).st_mode = 0o600
            | if is_socket {
                libc::S_IFSOCK
            } else {
                libc::S_IFIFO
            };
    }
    0
}

extern "C" fn receive(
    data: Data,
    buffer: Data,
    length: usize,
    flags: c_int,
    _: Data,
    _: usize,
) -> isize {
    report(|| {
        let channel = end(data).incoming.as_ref().ok_or(EBADF)?;
        let mut bytes = channel.bytes.borrow_mut();
        if bytes.is_empty() && length > 0 && !channel.is_closed.get() {
            return Err(EAGAIN);
        }
        let count = length.min(bytes.len());
        // SAFETY: The caller's buffer has `length` bytes.
        let buffer = unsafe { slice::from_raw_parts_mut(buffer.cast::<u8>(), count) };
        buffer
            .iter_mut()
            .zip(bytes.iter())
            .for_each(|(to, from)| *to = *from);
        if flags & libc::MSG_PEEK == 0 {
            bytes.drain(..count);
            wake_all(Key::Pipes);
        }
        Ok(count as isize)
    })
}

extern "C" fn send(data: Data, start: Data, length: usize, _: c_int, _: Data, _: usize) -> isize {
    report(|| {
        let channel = end(data).outgoing.as_ref().ok_or(EBADF)?;
        let mut bytes = channel.bytes.borrow_mut();
        let count = length.min(CAPACITY_BYTES - bytes.len());
        if channel.is_closed.get() {
            return Err(EPIPE);
        }
        if count < length.min(ATOMIC_BYTES) {
            return Err(EAGAIN);
        }
        // SAFETY: The caller has `length` bytes.
        bytes.extend(unsafe { slice::from_raw_parts(start.cast::<u8>(), count) });
        wake_all(Key::Pipes);
        Ok(count as isize)
    })
}

/// CPython has no Unix addresses in this build, so both ends are 127.0.0.1:0.
unsafe extern "C" fn name(_: Data, out: *mut sockaddr_in, length: *mut socklen_t) -> c_int {
    unsafe {
        if (*length as usize) < size_of::<sockaddr_in>() {
            return report(|| Err(libc::EINVAL));
        }
        (*out, *length) = (zeroed(), size_of::<sockaddr_in>() as socklen_t);
        (*out).sin_family = libc::AF_INET as _;
        (*out).sin_addr.s_addr = u32::from_ne_bytes([127, 0, 0, 1]);
    }
    0
}

extern "C" fn shut_down(data: Data, how: c_int) -> c_int {
    for (direction, channel) in [
        (libc::SHUT_RD, &end(data).incoming),
        (libc::SHUT_WR, &end(data).outgoing),
    ] {
        if how & direction != 0 {
            close(channel);
        }
    }
    0
}

unsafe extern "C" fn get_option(
    _: Data,
    level: c_int,
    option: c_int,
    out: *mut c_int,
    _: Data,
) -> c_int {
    report(|| {
        let value = match (level, option) {
            (libc::SOL_SOCKET, libc::SO_TYPE) => libc::SOCK_STREAM,
            (libc::SOL_SOCKET, libc::SO_ERROR | libc::SO_PROTOCOL) => 0,
            (libc::SOL_SOCKET, libc::SO_RCVBUF | libc::SO_SNDBUF) => CAPACITY_BYTES as c_int,
            _ => return Err(libc::ENOPROTOOPT),
        };
        unsafe { *out = value };
        Ok(0)
    })
}

/// A pair has no timeouts of its own. Other options only tune a network.
extern "C" fn set_option(_: Data, level: c_int, option: c_int, _: Data, _: socklen_t) -> c_int {
    report(|| match (level, option) {
        (libc::SOL_SOCKET, libc::SO_RCVTIMEO | libc::SO_SNDTIMEO) => Err(libc::ENOPROTOOPT),
        _ => Ok(0),
    })
}

/// `pipe(is_duplex)` returns the descriptors for reading and for writing.
pub unsafe extern "C" fn pipe(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"p", is_duplex: c_int);
    let (forward, back) = (Some(Rc::default()), (is_duplex != 0).then(Rc::default));
    let methods = if is_duplex != 0 { &SOCKET } else { &PIPE };
    let open = |incoming, outgoing| {
        open(
            End {
                incoming,
                outgoing,
                ..End::default()
            },
            methods,
        )
    };
    let both = open(forward.clone(), back.clone()).and_then(|reader| {
        // SAFETY: Any number is valid.
        let writer = open(back, forward).inspect_err(|_| _ = unsafe { libc::close(reader) })?;
        Ok((reader, writer))
    });
    // SAFETY: The values match the format.
    both.map_or_else(os_error, |(reader, writer)| unsafe {
        Py_BuildValue(c"ii".as_ptr(), reader, writer)
    })
}

/// `token_descriptor()` is readable while `take_tokens()` has a result.
pub unsafe extern "C" fn token_descriptor(_module: Object, _arguments: Object) -> Object {
    open(End::default(), &PIPE).map_or_else(os_error, |fd| number(fd as usize))
}
