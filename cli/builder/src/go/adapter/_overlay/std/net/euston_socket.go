package net

import (
	"os"
	"time"
)

func sysSocket(family, kind, protocol int) (int, error) {
	fd, err := socketFunc(family, kind, protocol)
	return fd, os.NewSyscallError("socket", err)
}

// dialSource lets the remote address choose the family, because an IPv6 socket of WASI cannot connect to IPv4.
func dialSource(local sockaddr) sockaddr {
	switch local := local.(type) {
	case *TCPAddr:
		if local != nil && local.IP.Equal(IPv6unspecified) {
			return &TCPAddr{Port: local.Port}
		}
	case *UDPAddr:
		if local != nil && local.IP.Equal(IPv6unspecified) {
			return &UDPAddr{Port: local.Port}
		}
	}
	return local
}

// The pod network's maximum.
func maxListenerBacklog() int { return 4096 }

// Socket options have no effect in the pod network, so they cost no host call.
func (fd *netFD) checkOpen() error { return fd.pfd.RawControl(func(uintptr) {}) }

func setDefaultSockopts(_, _, _ int, _ bool) error          { return nil }
func setDefaultListenerSockopts(int) error                  { return nil }
func setDefaultMulticastSockopts(int) error                 { return nil }
func setReadBuffer(fd *netFD, _ int) error                  { return fd.checkOpen() }
func setWriteBuffer(fd *netFD, _ int) error                 { return fd.checkOpen() }
func setLinger(fd *netFD, _ int) error                      { return fd.checkOpen() }
func setNoDelay(fd *netFD, _ bool) error                    { return fd.checkOpen() }
func setKeepAlive(fd *netFD, _ bool) error                  { return fd.checkOpen() }
func setKeepAliveIdle(fd *netFD, _ time.Duration) error     { return fd.checkOpen() }
func setKeepAliveInterval(fd *netFD, _ time.Duration) error { return fd.checkOpen() }
func setKeepAliveCount(fd *netFD, _ int) error              { return fd.checkOpen() }
