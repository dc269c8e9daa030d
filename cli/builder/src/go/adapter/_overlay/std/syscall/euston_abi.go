// Values of wasi:sockets in the canonical ABI. Offsets are in bytes.

package syscall

import "unsafe"

// A result is a return area, or a record in memory.
type result [6]uint64

func (r *result) u8(at int) *uint8   { return (*uint8)(unsafe.Add(unsafe.Pointer(r), at)) }
func (r *result) u16(at int) *uint16 { return (*uint16)(unsafe.Add(unsafe.Pointer(r), at)) }
func (r *result) u32(at int) *uint32 { return (*uint32)(unsafe.Add(unsafe.Pointer(r), at)) }
func (r *result) failed() bool       { return uint8(r[0]) != 0 }

// receiveAt makes the host write the lists of its next result at p; see build/module.go. The host call
// must follow directly, because any Go function may switch goroutines or move the stack.
//
//go:nosplit
func receiveAt(p unsafe.Pointer) { *(*uint32)(unsafe.Pointer(uintptr(4096))) = uint32(uintptr(p)) }

// In the order of error-code in wasi:sockets/network.
var socketErrors = [...]Errno{
	EIO, EACCES, ENOTSUP, EINVAL, ENOMEM, ETIMEDOUT, EALREADY, EINVAL, EAGAIN, ENOTCONN, EMFILE,
	EADDRNOTAVAIL, EADDRINUSE, EHOSTUNREACH, ECONNREFUSED, ECONNRESET, ECONNABORTED, EMSGSIZE,
	ENOENT, ETIMEDOUT, EIO,
}

func (r *result) err(at int) error {
	if !r.failed() {
		return nil
	}
	return errnoErr(socketErrors[*r.u8(at)])
}

// streamErr decodes a stream-error, which has no stable way to tell its cause.
func (r *result) streamErr(at int, ifClosed error) error {
	if *r.u8(at) == 1 {
		return ifClosed
	}
	dropError(*r.u32(at + 4))
	return ECONNRESET
}

func (r *result) ipv4(at int) *[4]byte { return (*[4]byte)(unsafe.Pointer(r.u8(at))) }

func (r *result) ipv6(at int) (ip [16]byte) {
	for i := range ip {
		ip[i] = *r.u8(at + (i ^ 1))
	}
	return ip
}

func (r *result) address(at int) Sockaddr {
	port := int(*r.u16(at + 4))
	if *r.u8(at) == 0 {
		return &SockaddrInet4{Port: port, Addr: *r.ipv4(at + 6)}
	}
	return &SockaddrInet6{Port: port, Addr: r.ipv6(at + 12), ZoneId: *r.u32(at + 28)}
}

func (r *result) addressOrError() (Sockaddr, error) {
	if r.failed() {
		return nil, r.err(4)
	}
	return r.address(4), nil
}

func (r *result) setAddress(at int, a *flatAddress) {
	*r.u8(at), *r.u16(at + 4) = uint8(a[0]), uint16(a[1])
	if a[0] == 0 {
		*r.ipv4(at + 6) = [4]byte{byte(a[2]), byte(a[3]), byte(a[4]), byte(a[5])}
		return
	}
	for i, group := range a[3:11] {
		*r.u16(at + 12 + 2*i) = uint16(group)
	}
	*r.u32(at + 28) = a[11]
}

// A flatAddress is an ip-socket-address as parameters: the family, the port, and the rest.
type flatAddress [12]uint32

func flatten(address Sockaddr) (a flatAddress, err error) {
	var port int
	switch address := address.(type) {
	case *SockaddrInet4:
		port = address.Port
		for i, b := range address.Addr {
			a[2+i] = uint32(b)
		}
	case *SockaddrInet6:
		a[0], port, a[11] = 1, address.Port, address.ZoneId
		for i, b := range address.Addr {
			a[3+i/2] = a[3+i/2]<<8 | uint32(b)
		}
	default:
		return a, EAFNOSUPPORT
	}
	if port < 0 || port > 0xffff {
		return a, EINVAL
	}
	a[1] = uint32(port)
	return a, nil
}

func (a *flatAddress) passTo(call func(_, _, _, _, _, _, _, _, _, _, _, _, _, _ uint32, r *result), self, first uint32) (r result) {
	call(self, first, a[0], a[1], a[2], a[3], a[4], a[5], a[6], a[7], a[8], a[9], a[10], a[11], &r)
	return r
}

// A source is a resource of the host, with a pollable that is created at the first wait.
type source struct{ handle, pollable uint32 }

func (s *source) watch(subscribe func(uint32) uint32, token uint32) {
	if s.pollable == 0 {
		s.pollable = subscribe(s.handle)
	}
	readinessWatch(s.pollable, token)
}

func (s *source) drop(drop func(uint32)) {
	if s.pollable != 0 {
		dropPollable(s.pollable)
	}
	if s.handle != 0 {
		drop(s.handle)
	}
	*s = source{}
}
