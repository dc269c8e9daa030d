//! Creates a network namespace, with or without root. See user_namespaces(7) and netdevice(7).

#![allow(unsafe_code, reason = "unshare and ioctl have no safe wrappers")]

use std::net::UdpSocket;
use std::os::fd::AsRawFd;
use std::{fs, io};

use rustix::process::{getegid, geteuid};
use rustix::thread::{CapabilitySet, CapabilitySets, UnshareFlags, set_capabilities};

/// Moves this single-threaded process into a new network namespace. Its user, group and rights stay the same.
///
/// After an error the process must exit, because it may be in a namespace that it cannot configure.
pub(super) fn enter() -> io::Result<()> {
    let (user, group) = (geteuid(), getegid());
    // In a user namespace, root could not start processes as other users.
    let flags = match user.is_root() {
        true => UnshareFlags::NEWNET,
        false => UnshareFlags::NEWNET | UnshareFlags::NEWUSER,
    };
    // SAFETY: only unsharing the table of file descriptors is unsafe.
    unsafe { rustix::thread::unshare_unsafe(flags) }?;
    if user.is_root() {
        return enable_loopback();
    }
    fs::write("/proc/self/setgroups", "deny")?;
    for (map, id) in [("uid_map", user.as_raw()), ("gid_map", group.as_raw())] {
        fs::write(format!("/proc/self/{map}"), format!("{id} {id} 1"))?;
    }
    enable_loopback()?;
    let none = CapabilitySets {
        effective: CapabilitySet::empty(),
        permitted: CapabilitySet::empty(),
        inheritable: CapabilitySet::empty(),
    };
    Ok(set_capabilities(None, none)?)
}

fn enable_loopback() -> io::Result<()> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    // SAFETY: all zeroes are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_name[..2].copy_from_slice(&b"lo".map(|byte| byte as libc::c_char));
    request.ifr_ifru.ifru_flags = libc::IFF_UP as libc::c_short;
    // SAFETY: this request reads one `ifreq`.
    match unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &request) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
