// Pipes within the program.

package syscall

import "sync"

const (
	pipeBytes = 64 << 10
	// Writes up to this size are not divided.
	pipeAtomicBytes = 4096
)

type pipe struct {
	sync.Mutex
	data []byte
	// One of the ends is closed.
	closed bool
	// The tokens of a waiting reader and writer, or 0.
	reader, writer uint32
}

type (
	pipeReader struct{ *pipe }
	pipeWriter struct{ *pipe }
)

func Pipe(fd []int) error {
	if len(fd) != 2 {
		return EINVAL
	}
	p := new(pipe)
	fd[0], fd[1] = register(pipeReader{p}), register(pipeWriter{p})
	return nil
}

func (p *pipe) wakeAndUnlock() {
	if p.reader != 0 && (p.closed || len(p.data) > 0) {
		wakeToken(p.reader)
		p.reader = 0
	}
	if p.writer != 0 && (p.closed || pipeBytes-len(p.data) >= pipeAtomicBytes) {
		wakeToken(p.writer)
		p.writer = 0
	}
	p.Unlock()
}

func (p pipeReader) read(b []byte) (int, error) {
	p.Lock()
	defer p.wakeAndUnlock()
	if len(p.data) == 0 && !p.closed {
		return -1, errEAGAIN
	}
	n := copy(b, p.data)
	p.data = p.data[n:]
	return n, nil
}

func (p pipeWriter) write(b []byte) (int, error) {
	p.Lock()
	defer p.wakeAndUnlock()
	if p.closed {
		return -1, EPIPE
	}
	n := min(len(b), pipeBytes-len(p.data))
	if n < min(len(b), pipeAtomicBytes) {
		return -1, errEAGAIN
	}
	p.data = append(p.data, b[:n]...)
	return n, nil
}

func (p *pipe) watch(write bool, token uint32) bool {
	p.Lock()
	defer p.wakeAndUnlock()
	if write {
		p.writer = token
	} else {
		p.reader = token
	}
	return false
}

func (p *pipe) close() {
	p.Lock()
	defer p.wakeAndUnlock()
	p.closed = true
}
