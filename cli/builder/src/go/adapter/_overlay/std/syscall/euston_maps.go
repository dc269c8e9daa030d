// Anonymous maps, and read-only maps of files. Wasm has no virtual memory, so the latter is a copy that the program's own writes update.

package syscall

import (
	"internal/strconv"
	"slices"
	"unsafe"
)

type fileID struct{ device, inode uint64 }

type fileMap struct {
	file   *file
	offset int64
	data   []byte
	// All later bytes are zero. Leaving them untouched saves the node's memory.
	used int
}

type anonymousMap struct {
	data    []byte
	private bool
}

type region struct{ start, end uintptr }

var (
	fileMaps []*fileMap
	// By their first byte.
	anonymousMaps map[*byte]anonymousMap
	// Sorted and zeroed. The heap never gets them, because a stale pointer into a map would then crash the collector.
	freeRegions []region
)

//go:linkname growForMap
func growForMap(n, freeStart, freeEnd uintptr) (start, end uintptr)

func wholePages(n int) uintptr { return (uintptr(n) + blockBytes - 1) &^ (blockBytes - 1) }

// allocateMap returns nil if the memory is exhausted.
func allocateMap(n int) []byte {
	if n >= 1<<32 {
		return nil
	}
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
	freeZeroed(m.data)
}

func freeZeroed(data []byte) {
	start := uintptr(unsafe.Pointer(&data[0]))
	freeRegion(region{start, start + wholePages(len(data))})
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
	switch flags &^= MAP_POPULATE | MAP_NORESERVE; {
	case length <= 0 || offset < 0 || offset%blockBytes != 0:
		return nil, EINVAL
	case flags&MAP_ANON != 0:
		return mapAnonymous(length, protection, flags&^MAP_ANON)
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

// No other process exists that could share the map.
func mapAnonymous(length, protection, flags int) ([]byte, error) {
	if protection != PROT_READ|PROT_WRITE && protection != PROT_READ || flags != MAP_SHARED && flags != MAP_PRIVATE {
		return nil, unsupported("anonymous mmap, except for plain reading and writing,")
	}
	fileMutex.Lock()
	defer fileMutex.Unlock()
	data := allocateMap(length)
	if data == nil {
		return nil, mapTooLarge(length)
	}
	if anonymousMaps == nil {
		anonymousMaps = map[*byte]anonymousMap{}
	}
	anonymousMaps[&data[0]] = anonymousMap{data, flags == MAP_PRIVATE}
	return data, nil
}

// clearPages extends to the end of the last page. It writes to no page that is already zero, which may be untouched.
func clearPages(data []byte) {
	for page := range slices.Chunk(unsafe.Slice(&data[0], wholePages(len(data))), blockBytes) {
		if *(*[blockBytes]byte)(page) != [blockBytes]byte{} {
			clear(page)
		}
	}
}

func Munmap(data []byte) error {
	fileMutex.Lock()
	defer fileMutex.Unlock()
	if len(data) > 0 && len(anonymousMaps[&data[0]].data) == len(data) {
		delete(anonymousMaps, &data[0])
		clearPages(data)
		freeZeroed(data)
		return nil
	}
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
func Madvise(data []byte, advice int) error {
	if advice == MADV_DONTNEED && len(data) > 0 {
		return discard(data)
	}
	if uint(advice) > MADV_DONTNEED {
		return unsupported("madvise " + strconv.Itoa(advice))
	}
	return nil
}

// discard zeroes a part of a private anonymous map. Any other map keeps its content.
func discard(data []byte) error {
	fileMutex.Lock()
	defer fileMutex.Unlock()
	start := uintptr(unsafe.Pointer(&data[0]))
	contains := func(whole []byte) bool {
		first := uintptr(unsafe.Pointer(&whole[0]))
		return start%blockBytes == 0 && first <= start && start+uintptr(len(data)) <= first+wholePages(len(whole))
	}
	for _, m := range anonymousMaps {
		if contains(m.data) {
			if m.private {
				clearPages(data)
			}
			return nil
		}
	}
	if !slices.ContainsFunc(fileMaps, func(m *fileMap) bool { return contains(m.data) }) {
		return EINVAL
	}
	return nil
}

// No map has changes for a file, and none is locked.

func EustonMsync([]byte, int) error { return nil }
func Munlock([]byte) error          { return nil }
