package unix

import "syscall"

var (
	RecvfromInet4 = recvfrom[syscall.SockaddrInet4]
	RecvfromInet6 = recvfrom[syscall.SockaddrInet6]
	RecvmsgInet4  = recvmsg[syscall.SockaddrInet4]
	RecvmsgInet6  = recvmsg[syscall.SockaddrInet6]
	SendtoInet4   = syscall.Sendto
	SendtoInet6   = syscall.Sendto
	SendmsgNInet4 = sendmsg[syscall.SockaddrInet4]
	SendmsgNInet6 = sendmsg[syscall.SockaddrInet6]
)

func sendmsg[A any](fd int, p, oob []byte, to *A, flags int) (int, error) {
	if to == nil {
		return syscall.SendmsgN(fd, p, oob, nil, flags)
	}
	return syscall.SendmsgN(fd, p, oob, to, flags)
}

func recvfrom[A any](fd int, p []byte, flags int, from *A) (int, error) {
	n, _, _, err := recvmsg(fd, p, nil, flags, from)
	return n, err
}

func recvmsg[A any](fd int, p, oob []byte, flags int, from *A) (n, oobn, recvflags int, err error) {
	n, oobn, recvflags, sender, err := syscall.Recvmsg(fd, p, oob, flags)
	if sender, ok := sender.(*A); ok {
		*from = *sender
	}
	return n, oobn, recvflags, err
}
