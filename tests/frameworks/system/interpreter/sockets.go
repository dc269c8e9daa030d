package interpreter

import (
	"cmp"
	"net"
	"time"
)

type connection struct {
	*net.TCPConn
	// Yields the first error of the queued calls when the last has returned.
	queued chan error
}

var (
	connections = map[string]*connection{}
	listener    *net.TCPListener
)

func listen() (port int, err error) {
	if listener, err = net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}); err != nil {
		return 0, err
	}
	return listener.Addr().(*net.TCPAddr).Port, nil
}

func accept(slot string) error {
	defer listener.Close()
	socket, err := listener.Accept()
	return keep(slot, socket, err)
}

func connect(slot, host, port string) error {
	socket, err := net.Dial("tcp", net.JoinHostPort(host, port))
	return keep(slot, socket, err)
}

func keep(slot string, socket net.Conn, err error) error {
	if err == nil {
		connections[slot] = &connection{socket.(*net.TCPConn), make(chan error)}
		close(connections[slot].queued)
	}
	return err
}

func (c *connection) enqueue(call func() error) string {
	previous, next := c.queued, make(chan error, 1)
	c.queued = next
	go func() {
		next <- cmp.Or(<-previous, call())
		close(next)
	}()
	return "ok"
}

func (c *connection) receive(total, chunk int) string {
	content, filled := make([]byte, total), 0
	for filled < total {
		count, err := c.Read(content[filled:min(total, filled+chunk)])
		if filled += count; err != nil {
			return digest(content[:filled]) + " " + code(err)
		}
	}
	return digest(content) + " ok"
}

func (c *connection) flood(patience time.Duration) error {
	err, part := <-c.queued, make([]byte, 1<<16)
	for count := 0; count < 1024 && err == nil; count++ {
		c.SetWriteDeadline(time.Now().Add(patience))
		_, err = c.Write(part)
	}
	return err
}

func (c *connection) perform(name string, words []string) string {
	switch name {
	case "send":
		var parts net.Buffers
		for _, text := range words {
			parts = append(parts, data(text))
		}
		return c.enqueue(func() error {
			_, err := parts.WriteTo(c.TCPConn)
			return err
		})
	case "shutdown":
		return c.enqueue(c.CloseWrite)
	case "hangup":
		return c.enqueue(c.Close)
	case "flush":
		return code(<-c.queued)
	case "receive":
		return c.receive(int(number(words[0])), int(number(words[1])))
	case "idle":
		c.SetReadDeadline(time.Now().Add(milliseconds(words[0])))
		defer c.SetReadDeadline(time.Time{})
		return c.receive(1, 1)
	case "flood":
		return code(c.flood(milliseconds(words[0])))
	case "reset":
		return code(cmp.Or(c.SetLinger(0), c.Close()))
	}
	panic(name)
}
