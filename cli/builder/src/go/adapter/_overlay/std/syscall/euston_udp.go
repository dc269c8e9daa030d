package syscall

import (
	"sync"
	"unsafe"
)

type udpSocket struct {
	socketOptions
	handle uint32
	// Both exist once the socket is bound.
	in, out source
}

// The host returns a whole datagram, however small the caller's buffer is.
var (
	datagramLock sync.Mutex
	datagram     struct {
		record result
		_      [1 << 16]byte
	}
)

func newUDP(family uint32) (int, error) {
	var r result
	if udpCreate(family, &r); r.failed() {
		return -1, r.err(4)
	}
	return register(&udpSocket{handle: *r.u32(4)}), nil
}

func (s *udpSocket) bind(address *flatAddress) error {
	r := address.passTo(udpStartBind, s.handle, theNetwork())
	if !r.failed() {
		udpFinishBind(s.handle, &r)
	}
	if r.failed() {
		return r.err(1)
	}
	return s.openStreams(0, &flatAddress{})
}

func (s *udpSocket) ensureBound(peer *flatAddress) error {
	if s.in.handle != 0 {
		return nil
	}
	return s.bind(&flatAddress{peer[0]})
}

func (s *udpSocket) connect(peer *flatAddress) error {
	if err := s.ensureBound(peer); err != nil {
		return err
	}
	return s.openStreams(1, peer)
}

func (s *udpSocket) openStreams(hasPeer uint32, peer *flatAddress) error {
	s.in.drop(dropIncoming)
	s.out.drop(dropOutgoing)
	r := peer.passTo(udpStream, s.handle, hasPeer)
	if !r.failed() {
		s.in.handle, s.out.handle = *r.u32(4), *r.u32(8)
	}
	return r.err(4)
}

func (s *udpSocket) localAddress() (Sockaddr, error) {
	var r result
	udpLocalAddress(s.handle, &r)
	return r.addressOrError()
}

func (s *udpSocket) remoteAddress() (Sockaddr, error) {
	var r result
	udpRemoteAddress(s.handle, &r)
	return r.addressOrError()
}

func (s *udpSocket) receive(b []byte) (n, flags int, from Sockaddr, err error) {
	if s.in.handle == 0 {
		return 0, 0, nil, ENOTCONN
	}
	datagramLock.Lock()
	defer datagramLock.Unlock()
	var r result
	receiveAt(unsafe.Pointer(&datagram))
	incomingReceive(s.in.handle, 1, &r)
	if r.failed() {
		return 0, 0, nil, r.err(4)
	}
	if *r.u32(8) == 0 {
		return 0, 0, nil, errEAGAIN
	}
	record := &datagram.record
	data := unsafe.Slice((*byte)(unsafe.Pointer(uintptr(*record.u32(0)))), *record.u32(4))
	if len(data) > len(b) {
		flags = MSG_TRUNC
	}
	return copy(b, data), flags, record.address(8), nil
}

func (s *udpSocket) send(b []byte, to Sockaddr) (int, error) {
	var record, r result
	if to != nil {
		peer, err := flatten(to)
		if err == nil {
			err = s.ensureBound(&peer)
		}
		if err != nil {
			return 0, err
		}
		*record.u8(8) = 1
		record.setAddress(12, &peer)
	} else if s.out.handle == 0 {
		return 0, EDESTADDRREQ
	}
	if outgoingCheckSend(s.out.handle, &r); !r.failed() && r[1] > 0 {
		record[0] = uint64(uintptr(unsafe.Pointer(unsafe.SliceData(b)))) | uint64(len(b))<<32
		outgoingSend(s.out.handle, &record, 1, &r)
	}
	if r.failed() {
		return 0, r.err(8)
	}
	if r[1] == 0 {
		return 0, errEAGAIN
	}
	return len(b), nil
}

func (s *udpSocket) watch(write bool, token uint32) bool {
	switch {
	case s.in.handle == 0:
		wakeToken(token)
	case write:
		s.out.watch(outgoingSubscribe, token)
	default:
		s.in.watch(incomingSubscribe, token)
	}
	return false
}

func (s *udpSocket) close() {
	s.in.drop(dropIncoming)
	s.out.drop(dropOutgoing)
	dropUDP(s.handle)
}
