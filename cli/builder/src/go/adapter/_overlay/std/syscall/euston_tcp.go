package syscall

import "unsafe"

// The unused part of a write permit that is kept for later writes, which then need one host call.
// The pod network buffers this much for a connection even when the pod's buffers are full.
const keptPermitBytes = 4096

type tcpSocket struct {
	socketOptions
	self, in, out source
	connecting    bool
	// The last read did not fill its buffer.
	drained bool
	permit  uint64
	peeked  []byte
}

func newTCP(family uint32) (int, error) {
	var r result
	if tcpCreate(family, &r); r.failed() {
		return -1, r.err(4)
	}
	return register(&tcpSocket{self: source{handle: *r.u32(4)}}), nil
}

func (s *tcpSocket) bind(address *flatAddress) error {
	r := address.passTo(tcpStartBind, s.self.handle, theNetwork())
	if !r.failed() {
		tcpFinishBind(s.self.handle, &r)
	}
	return r.err(1)
}

func (s *tcpSocket) connect(address *flatAddress) error {
	// As on Linux. WASI rejects port 0 as invalid.
	if address[1] == 0 {
		return ECONNREFUSED
	}
	if r := address.passTo(tcpStartConnect, s.self.handle, theNetwork()); r.failed() {
		return r.err(1)
	}
	s.connecting = true
	return EINPROGRESS
}

// finishConnect returns the value of SO_ERROR.
func (s *tcpSocket) finishConnect() Errno {
	if !s.connecting {
		return 0
	}
	var r result
	if tcpFinishConnect(s.self.handle, &r); r.err(4) == EAGAIN {
		return EINPROGRESS
	}
	if s.connecting = false; r.failed() {
		return r.err(4).(Errno)
	}
	s.in.handle, s.out.handle = *r.u32(4), *r.u32(8)
	return 0
}

func (s *tcpSocket) listen(backlog int) error {
	var r result
	if tcpSetBacklog(s.self.handle, uint64(max(backlog, 1)), &r); !r.failed() {
		tcpStartListen(s.self.handle, &r)
	}
	if !r.failed() {
		tcpFinishListen(s.self.handle, &r)
	}
	return r.err(1)
}

func (s *tcpSocket) accept() (int, Sockaddr, error) {
	var r result
	if tcpAccept(s.self.handle, &r); r.failed() {
		return -1, nil, r.err(4)
	}
	accepted := new(tcpSocket)
	accepted.self.handle, accepted.in.handle, accepted.out.handle = *r.u32(4), *r.u32(8), *r.u32(12)
	peer, err := accepted.remoteAddress()
	if err != nil {
		accepted.close()
		return -1, nil, ECONNABORTED
	}
	return register(accepted), peer, nil
}

func (s *tcpSocket) localAddress() (Sockaddr, error) {
	var r result
	tcpLocalAddress(s.self.handle, &r)
	return r.addressOrError()
}

func (s *tcpSocket) remoteAddress() (Sockaddr, error) {
	var r result
	tcpRemoteAddress(s.self.handle, &r)
	return r.addressOrError()
}

func (s *tcpSocket) shutdown(how int) error {
	if how < SHUT_RD || how > SHUT_RDWR {
		return EINVAL
	}
	var r result
	tcpShutdown(s.self.handle, uint32(how), &r)
	return r.err(1)
}

// EustonDrained reports whether a read would probably fail with EAGAIN.
func EustonDrained(fd int) bool {
	s, ok := find(fd).(*tcpSocket)
	return ok && s.drained && len(s.peeked) == 0
}

func (s *tcpSocket) read(b []byte) (int, error) {
	if len(s.peeked) > 0 || len(b) == 0 {
		n := copy(b, s.peeked)
		s.peeked = s.peeked[n:]
		return n, nil
	}
	return s.receive(b)
}

func (s *tcpSocket) peek(b []byte) (int, error) {
	if len(s.peeked) < len(b) {
		n, err := s.receive(b[len(s.peeked):])
		if n <= 0 && len(s.peeked) == 0 {
			return n, err
		}
		s.peeked = append(s.peeked, b[len(s.peeked):][:max(n, 0)]...)
	}
	return copy(b, s.peeked), nil
}

func (s *tcpSocket) receive(b []byte) (int, error) {
	if s.in.handle == 0 {
		return -1, ENOTCONN
	}
	var r result
	receiveAt(unsafe.Pointer(&b[0]))
	inputRead(s.in.handle, uint64(len(b)), &r)
	if r.failed() {
		s.drained = false
		return 0, r.streamErr(4, nil)
	}
	n := int(*r.u32(8))
	if s.drained = n < len(b); n == 0 {
		return -1, errEAGAIN
	}
	return n, nil
}

func (s *tcpSocket) write(b []byte) (int, error) {
	if s.out.handle == 0 {
		return -1, ENOTCONN
	}
	var r result
	if s.permit < uint64(len(b)) {
		if outputCheckWrite(s.out.handle, &r); r.failed() {
			s.permit = 0
			return -1, r.streamErr(8, EPIPE)
		}
		if s.permit = r[1]; s.permit == 0 {
			return -1, errEAGAIN
		}
	}
	n := min(uint64(len(b)), s.permit)
	s.permit = min(s.permit-n, keptPermitBytes)
	if outputWrite(s.out.handle, unsafe.SliceData(b), uint32(n), &r); r.failed() {
		return -1, r.streamErr(4, EPIPE)
	}
	return int(n), nil
}

func (s *tcpSocket) watch(write bool, token uint32) bool {
	switch {
	case s.in.handle == 0:
		s.self.watch(tcpSubscribe, token)
		return false
	case write:
		s.out.watch(outputSubscribe, token)
	default:
		s.in.watch(inputSubscribe, token)
	}
	return true
}

func (s *tcpSocket) close() {
	s.in.drop(dropInput)
	s.out.drop(dropOutput)
	s.self.drop(dropTCP)
}
