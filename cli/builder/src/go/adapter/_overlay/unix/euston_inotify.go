//go:build go1.26

// inotify(7), by comparing the watched files every second. A rename appears as a deletion and a creation.

package unix

import (
	"encoding/binary"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"
)

type inotify struct {
	sync.Mutex
	watches map[int]*inotifyWatch
	last    int
	// The events of removed watches.
	pending [][]byte
}

type inotifyWatch struct {
	path string
	mask uint32
	// By name, and "" for the watched file itself.
	files map[string]os.FileInfo
}

// By the descriptor from which the events are read.
var inotifies sync.Map

// InotifyInit1 supports only IN_NONBLOCK, and a descriptor that is read through os.NewFile.
func InotifyInit1(flags int) (int, error) {
	var ends [2]int
	if flags&IN_NONBLOCK == 0 {
		return -1, ENOSYS
	}
	if err := syscall.Pipe(ends[:]); err != nil {
		return -1, err
	}
	in := &inotify{watches: map[int]*inotifyWatch{}}
	inotifies.Store(ends[0], in)
	go func() {
		out := os.NewFile(uintptr(ends[1]), "inotify")
		defer out.Close()
		defer inotifies.CompareAndDelete(ends[0], in)
		for {
			time.Sleep(time.Second)
			// The empty write fails once the reader has closed.
			for _, event := range append(in.scan(), nil) {
				if _, err := out.Write(event); err != nil {
					return
				}
			}
		}
	}()
	return ends[0], nil
}

func withInotify(fd int, use func(*inotify) (int, error)) (int, error) {
	found, _ := inotifies.Load(fd)
	in, ok := found.(*inotify)
	if !ok {
		return -1, EBADF
	}
	in.Lock()
	defer in.Unlock()
	return use(in)
}

func InotifyAddWatch(fd int, path string, mask uint32) (int, error) {
	return withInotify(fd, func(in *inotify) (_ int, err error) {
		added := &inotifyWatch{mask: mask}
		if added.path, err = filepath.Abs(path); err != nil {
			return -1, err
		}
		if added.files, err = added.list(); err != nil {
			return -1, errors.Unwrap(err)
		}
		for id, old := range in.watches {
			if os.SameFile(old.files[""], added.files[""]) {
				if mask&IN_MASK_ADD != 0 {
					mask |= old.mask
				}
				old.mask = mask
				return id, nil
			}
		}
		in.last++
		in.watches[in.last] = added
		return in.last, nil
	})
}

func InotifyRmWatch(fd int, id uint32) (int, error) {
	return withInotify(fd, func(in *inotify) (int, error) {
		if in.watches[int(id)] == nil {
			return -1, EINVAL
		}
		delete(in.watches, int(id))
		in.pending = append(in.pending, encodeEvent(int(id), IN_IGNORED, ""))
		return 0, nil
	})
}

func (w *inotifyWatch) list() (map[string]os.FileInfo, error) {
	stat := os.Stat
	if w.mask&IN_DONT_FOLLOW != 0 {
		stat = os.Lstat
	}
	self, err := stat(w.path)
	files := map[string]os.FileInfo{"": self}
	if err != nil || !self.IsDir() {
		return files, err
	}
	entries, err := os.ReadDir(w.path)
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil {
			files[entry.Name()] = info
		}
	}
	return files, err
}

func (in *inotify) scan() (events [][]byte) {
	in.Lock()
	defer in.Unlock()
	events, in.pending = in.pending, nil
	for id, w := range in.watches {
		report := func(kind uint32, name string, file os.FileInfo) {
			if kind &= w.mask | IN_IGNORED; kind != 0 {
				if name != "" && file.IsDir() {
					kind |= IN_ISDIR
				}
				events = append(events, encodeEvent(id, kind, name))
			}
		}
		files, err := w.list()
		if os.IsNotExist(err) || err == nil && !os.SameFile(files[""], w.files[""]) {
			compareFiles(w.files, nil, report)
			report(IN_DELETE_SELF, "", nil)
			report(IN_IGNORED, "", nil)
			delete(in.watches, id)
		} else if err == nil {
			compareFiles(w.files, files, report)
			w.files = files
		}
	}
	return events
}

func compareFiles(before, after map[string]os.FileInfo, report func(uint32, string, os.FileInfo)) {
	for _, name := range slices.Sorted(maps.Keys(after)) {
		old, now := before[name], after[name]
		changed := old == nil || old.Size() != now.Size() || !old.ModTime().Equal(now.ModTime())
		if old == nil {
			report(IN_CREATE, name, now)
		} else if !os.SameFile(old, now) || changed && now.Mode()&os.ModeSymlink != 0 {
			report(IN_MOVED_TO, name, now)
			continue
		}
		if changed && now.Mode().IsRegular() {
			report(IN_MODIFY, name, now)
			report(IN_CLOSE_WRITE, name, now)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if name != "" && after[name] == nil {
			report(IN_DELETE, name, before[name])
		}
	}
}

func encodeEvent(id int, mask uint32, name string) (event []byte) {
	var padded []byte
	if name != "" {
		padded = append([]byte(name), make([]byte, SizeofInotifyEvent-len(name)%SizeofInotifyEvent)...)
	}
	for _, field := range []uint32{uint32(id), mask, 0, uint32(len(padded))} {
		event = binary.LittleEndian.AppendUint32(event, field)
	}
	return append(event, padded...)
}
