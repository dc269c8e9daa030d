// All descriptors except the standard streams. Only files block.

package syscall

import (
	"sync"
	_ "unsafe"
)

// Lower numbers belong to the WASI 0.1 adapter.
const firstDescriptor = 1024

type descriptor interface{ close() }

type pollable interface {
	// watch reports the token once, when the descriptor may be ready. It returns whether
	// the watch lasts through other calls on the descriptor.
	watch(write bool, token uint32) (lasts bool)
}

var descriptors struct {
	// Lookups need no lock, because in this package goroutines switch only at calls.
	sync.Mutex
	all  []descriptor
	free []int
}

//go:linkname setPollHooks
func setPollHooks(pollable func(int) bool, watch func(int, bool, uint32) bool)

//go:linkname wakeToken
func wakeToken(token uint32)

func init() {
	setPollHooks(func(fd int) bool {
		_, ok := find(fd).(pollable)
		return ok
	}, func(fd int, write bool, token uint32) bool {
		if d, ok := find(fd).(pollable); ok {
			return d.watch(write, token)
		}
		wakeToken(token)
		return false
	})
}

func register(d descriptor) int {
	descriptors.Lock()
	defer descriptors.Unlock()
	index := len(descriptors.all)
	if last := len(descriptors.free) - 1; last >= 0 {
		index, descriptors.free = descriptors.free[last], descriptors.free[:last]
		descriptors.all[index] = d
	} else {
		descriptors.all = append(descriptors.all, d)
	}
	return firstDescriptor + index
}

func find(fd int) descriptor {
	if index := uint(fd - firstDescriptor); index < uint(len(descriptors.all)) {
		return descriptors.all[index]
	}
	return nil
}

func closeDescriptor(fd int) error {
	descriptors.Lock()
	defer descriptors.Unlock()
	d := find(fd)
	if d == nil {
		return EBADF
	}
	descriptors.all[fd-firstDescriptor] = nil
	descriptors.free = append(descriptors.free, fd-firstDescriptor)
	d.close()
	return nil
}

// These two avoid interface methods, which would move every caller's buffer to the heap.

func readDescriptor(fd int, b []byte) (int, error) {
	switch d := find(fd).(type) {
	case *tcpSocket:
		return d.read(b)
	case *udpSocket:
		n, _, _, err := d.receive(b)
		return n, err
	case *file:
		return d.read(b, &d.offset)
	case pipeReader:
		return d.read(b)
	case device:
		return d.read(b)
	}
	return -1, EBADF
}

func writeDescriptor(fd int, b []byte) (int, error) {
	switch d := find(fd).(type) {
	case *tcpSocket:
		return d.write(b)
	case *udpSocket:
		return d.send(b, nil)
	case *file:
		return d.write(b, &d.offset)
	case pipeWriter:
		return d.write(b)
	case device:
		return d.write(b)
	}
	return -1, EBADF
}

// descriptorFlags is the result of F_GETFL.
func descriptorFlags(fd int) (uint32, error) {
	switch d := find(fd).(type) {
	case nil:
		return 0, EBADF
	case *file:
		return uint32(d.flags), nil
	}
	return FDFLAG_NONBLOCK, nil
}
