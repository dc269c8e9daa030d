// Read-only maps of files. Wasm has no virtual memory, so a map is a copy that the program's own writes update.

package syscall

import (
	"internal/strconv"
	"slices"
	"unsafe"
)

const (
	PROT_READ  = 1
	PROT_WRITE = 2

	MAP_SHARED   = 1
	MAP_PRIVATE  = 2
	MAP_POPULATE = 0x8000

	MADV_NORMAL     = 0
	MADV_RANDOM     = 1
	MADV_SEQUENTIAL = 2
	MADV_WILLNEED   = 3
)

type fileID struct{ device, inode uint64 }

type fileMap struct {
	file   *file
	offset int64
	data   []byte
	// All later bytes are zero. Leaving them untouched saves the node's memory.
	used int
}

type region struct{ start, end uintptr }

var (
	fileMaps []*fileMap
	// Sorted and zeroed. The heap never gets them, because a stale pointer into a map would then crash the collector.
	freeRegions []region
)

//go:linkname growForMap
func growForMap(n, freeStart, freeEnd uintptr) (start, end uintptr)

func wholePages(n int) uintptr { return (uintptr(n) + blockBytes - 1) &^ (blockBytes - 1) }

// allocateMap returns nil if the memory is exhausted.
func allocateMap(n int) []byte {
	var last region
	for i := range freeRegions {
		if last = freeRegions[i]; last.end-last.start >= wholePages(n) {
			if freeRegions[i].start += wholePages(n); freeRegions[i].start == last.end {
				freeRegions = slices.Delete(freeRegions, i, i+1)
			}
			return unsafe.Slice((*byte)(unsafe.Pointer(last.start)), n)
		}
	}
	start, end := growForMap(wholePages(n), last.start, last.end)
	if start == end {
		return nil
	}
	freeRegion(region{start, end})
	return allocateMap(n)
}

func freeRegion(freed region) {
	from, _ := slices.BinarySearchFunc(freeRegions, freed, func(a, b region) int { return int(a.end - b.start) })
	to := from
	for ; to < len(freeRegions) && freeRegions[to].start <= freed.end; to++ {
		freed = region{min(freed.start, freeRegions[to].start), max(freed.end, freeRegions[to].end)}
	}
	freeRegions = slices.Replace(freeRegions, from, to, freed)
}

func (m *fileMap) load() error {
	n, err := m.file.fill(m.data, m.offset)
	if m.used = max(m.used, n); err == nil {
		m.clearFrom(n)
	}
	return err
}

func (m *fileMap) clearFrom(n int) {
	if n < m.used {
		clear(m.data[n:m.used])
		m.used = n
	}
}

func (m *fileMap) free() {
	m.clearFrom(0)
	start := uintptr(unsafe.Pointer(&m.data[0]))
	freeRegion(region{start, start + wholePages(len(m.data))})
}

// identify sets the file's id, which few programs need.
func (f *file) identify() (err error) {
	if f.id == (fileID{}) {
		var st Stat_t
		err = f.stat(true, &st)
		f.id = fileID{st.Dev, st.Ino}
	}
	return err
}

func (f *file) isMapped() bool {
	return slices.ContainsFunc(fileMaps, func(m *fileMap) bool { return m.file == f })
}

// eachMap also visits the maps that other descriptors have of the file.
func (f *file) eachMap(visit func(*fileMap) error) error {
	for _, m := range fileMaps {
		err := f.identify()
		if err == nil && m.file.id == f.id {
			err = visit(m)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (f *file) updateMaps(written []byte, offset int64) error {
	return f.eachMap(func(m *fileMap) error {
		at := int(offset - m.offset)
		if start, end := max(at, 0), min(at+len(written), len(m.data)); start < end {
			copy(m.data[start:end], written[start-at:])
			m.used = max(m.used, end)
		}
		return nil
	})
}

func (f *file) truncateMaps(size int64) error {
	return f.eachMap(func(m *fileMap) error {
		m.clearFrom(int(max(size-m.offset, 0)))
		return nil
	})
}

type mapTooLarge int

func (n mapTooLarge) Error() string {
	return "mmap of " + strconv.Itoa(int(n)) + " bytes exceeds the container's memory limit, because a Wasm sandbox holds a whole map in memory"
}

func (mapTooLarge) Unwrap() error { return ENOMEM }

func Mmap(fd int, offset int64, length, protection, flags int) (data []byte, err error) {
	switch flags &^= MAP_POPULATE; {
	case length <= 0 || offset < 0 || offset%blockBytes != 0:
		return nil, EINVAL
	case protection != PROT_READ || flags != MAP_SHARED && flags != MAP_PRIVATE:
		return nil, unsupported("mmap, except for reading a file,")
	}
	err = atFile(fd, ENODEV, func(f *file) error {
		if !f.canRead() {
			return EACCES
		}
		// The copy would miss the writes of other pods. They cannot reach the container's root.
		if flags == MAP_SHARED && !f.locked && f.prefix != "/" {
			return unsupported("mmap with MAP_SHARED of a volume's file without flock")
		}
		if err := f.identify(); err != nil {
			return err
		}
		m := &fileMap{file: f, offset: offset, data: allocateMap(length)}
		if m.data == nil {
			return mapTooLarge(length)
		}
		if err := m.load(); err != nil {
			m.free()
			return err
		}
		fileMaps, data = append(fileMaps, m), m.data
		return nil
	})
	return data, err
}

func Munmap(data []byte) error {
	fileMutex.Lock()
	defer fileMutex.Unlock()
	at := slices.IndexFunc(fileMaps, func(m *fileMap) bool { return len(m.data) == len(data) && &m.data[0] == &data[0] })
	if at < 0 {
		return EINVAL
	}
	m := fileMaps[at]
	fileMaps = slices.Delete(fileMaps, at, at+1)
	if m.free(); m.file.closed && !m.file.isMapped() {
		dropFile(m.file.base)
	}
	return nil
}

// Madvise accepts the advice about reading ahead, which a complete copy satisfies.
func Madvise(_ []byte, advice int) error {
	if uint(advice) > MADV_WILLNEED {
		return unsupported("madvise " + strconv.Itoa(advice))
	}
	return nil
}

func Mlock([]byte) error   { return unsupported("mlock") }
func Munlock([]byte) error { return nil }
