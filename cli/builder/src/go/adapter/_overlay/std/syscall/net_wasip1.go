// The socket calls of Unix, on wasi:sockets 0.2.

package syscall

import "sync"

type socket interface {
	bind(*flatAddress) error
	connect(*flatAddress) error
	localAddress() (Sockaddr, error)
	remoteAddress() (Sockaddr, error)
	options() *sync.Map
}

// Options have no effect in the pod network. They are kept so that a program can read them back.
type socketOptions struct{ values sync.Map }

func (o *socketOptions) options() *sync.Map { return &o.values }

var network uint32

func theNetwork() uint32 {
	if network == 0 {
		network = instanceNetwork()
	}
	return network
}

func findSocket[S socket](fd int) (none S, _ error) {
	switch d := find(fd).(type) {
	case S:
		return d, nil
	case socket:
		return none, EOPNOTSUPP
	case nil:
		if fd < 0 || fd >= firstDescriptor {
			return none, EBADF
		}
	}
	return none, ENOTSOCK
}

func Socket(family, kind, protocol int) (int, error) {
	hostFamily := hostFlags(family == AF_INET6)
	// Every socket has both properties.
	switch kind &^= SOCK_CLOEXEC | SOCK_NONBLOCK; {
	case family != AF_INET && family != AF_INET6:
		return -1, EAFNOSUPPORT
	case kind == SOCK_RAW:
		// As in a container without CAP_NET_RAW.
		return -1, EPERM
	case kind == SOCK_STREAM && (protocol == 0 || protocol == IPPROTO_TCP):
		return newTCP(hostFamily)
	case kind == SOCK_DGRAM && (protocol == 0 || protocol == IPPROTO_UDP):
		return newUDP(hostFamily)
	}
	return -1, EPROTONOSUPPORT
}

func Bind(fd int, address Sockaddr) error    { return withAddress(fd, address, socket.bind) }
func Connect(fd int, address Sockaddr) error { return withAddress(fd, address, socket.connect) }

func withAddress(fd int, address Sockaddr, call func(socket, *flatAddress) error) error {
	s, err := findSocket[socket](fd)
	if err != nil {
		return err
	}
	flat, err := flatten(address)
	if err != nil {
		return err
	}
	return call(s, &flat)
}

func Listen(fd, backlog int) error {
	s, err := findSocket[*tcpSocket](fd)
	if err != nil {
		return err
	}
	return s.listen(backlog)
}

func Accept(fd int) (int, Sockaddr, error) {
	s, err := findSocket[*tcpSocket](fd)
	if err != nil {
		return -1, nil, err
	}
	return s.accept()
}

func Shutdown(fd, how int) error {
	s, err := findSocket[*tcpSocket](fd)
	if err != nil {
		return err
	}
	return s.shutdown(how)
}

func Getsockname(fd int) (Sockaddr, error) {
	s, err := findSocket[socket](fd)
	if err != nil {
		return nil, err
	}
	return s.localAddress()
}

func Getpeername(fd int) (Sockaddr, error) {
	s, err := findSocket[socket](fd)
	if err != nil {
		return nil, err
	}
	return s.remoteAddress()
}

func SetsockoptInt(fd, level, option, value int) error {
	s, err := findSocket[socket](fd)
	if err == nil {
		s.options().Store([2]int{level, option}, value)
	}
	return err
}

func GetsockoptInt(fd, level, option int) (int, error) {
	s, err := findSocket[socket](fd)
	if err != nil {
		return -1, err
	}
	if tcp, ok := s.(*tcpSocket); ok && level == SOL_SOCKET && option == SO_ERROR {
		return int(tcp.finishConnect()), nil
	}
	if value, ok := s.options().Load([2]int{level, option}); ok {
		return value.(int), nil
	}
	return -1, ENOPROTOOPT
}

func Recvfrom(fd int, p []byte, flags int) (int, Sockaddr, error) {
	n, _, _, from, err := Recvmsg(fd, p, nil, flags)
	return n, from, err
}

func Recvmsg(fd int, p, oob []byte, flags int) (n, oobn, recvflags int, from Sockaddr, err error) {
	s, err := findSocket[socket](fd)
	tcp, isTCP := s.(*tcpSocket)
	switch flags &^= MSG_DONTWAIT; {
	case err != nil:
	case isTCP && flags == MSG_PEEK:
		n, err = tcp.peek(p)
	case flags != 0:
		err = EOPNOTSUPP
	case isTCP:
		n, err = tcp.read(p)
	default:
		n, recvflags, from, err = s.(*udpSocket).receive(p)
	}
	return n, 0, recvflags, from, err
}

func Sendto(fd int, p []byte, flags int, to Sockaddr) error {
	_, err := SendmsgN(fd, p, nil, to, flags)
	return err
}

func SendmsgN(fd int, p, oob []byte, to Sockaddr, flags int) (int, error) {
	s, err := findSocket[*udpSocket](fd)
	if err != nil {
		return 0, err
	}
	if len(oob) > 0 || flags&^MSG_DONTWAIT != 0 {
		return 0, EOPNOTSUPP
	}
	return s.send(p, to)
}
