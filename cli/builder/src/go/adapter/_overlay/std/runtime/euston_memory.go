// Linear memory, which the heap shares with the WASI 0.1 adapter and the host's results.

package runtime

import "unsafe"

// nextHostResult is the cursor of the allocator that build/module.go appends.
//
//go:nosplit
func nextHostResult() *uint32 { return (*uint32)(unsafe.Pointer(uintptr(4096))) }

// The adapter grows the memory at its first call, so the heap must begin after that.
func skipAdapterPages() {
	var count, bytes size
	args_sizes_get(&count, &bytes)
	blocMax = uintptr(currentMemory()) * physPageSize
	bloc, heapStart = blocMax, blocMax
}

var heapStart uintptr

func containerLimit() int64 {
	if limit, ok := parseByteCount(gogetenv("EUSTON_MEMORY_LIMIT")); ok {
		return limit
	}
	return 4 << 30
}

// defaultMemoryLimit leaves a reserve for fragmentation, because linear memory never shrinks.
func defaultMemoryLimit() int64 { return max(containerLimit()-int64(heapStart), 0) / 5 * 4 }

// growForMap permanently takes n zeroed bytes, or fewer if they extend the caller's free region. It returns an
// empty region near the container's limit, where growth would end the program.
//
//go:linkname growForMap syscall.growForMap
func growForMap(n, freeStart, freeEnd uintptr) (start, end uintptr) {
	limit := uintptr(containerLimit())
	systemstack(func() {
		if freeEnd == bloc {
			n -= freeEnd - freeStart
		}
		if n = memRound(n); bloc+n <= limit-limit/16 && sbrk(n) != nil {
			start, end = bloc-n, bloc
			// GOMEMLIMIT then includes it.
			memstats.other_sys.add(int64(n))
			gcController.mappedReady.Add(int64(n))
		}
	})
	return start, end
}

// garbageExceedsLimit overrides the CPU limiter, which stops assists and lets the heap grow freely. One pause of the
// process during a collection enables it, and the container's limit applies to untouched pages too.
// The limiter still applies if live data exceeds the limit, so that a leak ends the program instead of stalling it.
func garbageExceedsLimit() bool {
	c := &gcController
	limit := uint64(c.memoryLimit.Load())
	used := c.mappedReady.Load() - c.heapFree.load()
	return used > limit+limit/16 && used+c.heapMarked < limit+c.heapLive.Load()+unexamined
}

// The bytes that were allocated during the last collection. It has marked them, although they may be garbage.
var unexamined uint64

func recordUnexamined(marked uint64) {
	live := gcController.heapLive.Load()
	unexamined = min(live-min(gcController.triggered, live), marked)
}

// withHostResult runs a host call whose result has an unknown size, and keeps that result until read
// returns. The host writes it beyond the end of the heap, so call must not allocate.
//
//go:linkname withHostResult
func withHostResult(call, read func()) {
	var start unsafe.Pointer
	var length uintptr
	systemstack(func() {
		*nextHostResult() = uint32(bloc)
		call()
		blocMax = uintptr(currentMemory()) * physPageSize
		length = memRound(uintptr(*nextHostResult()) - bloc)
		start = sbrk(length)
	})
	read()
	if length > 0 {
		sysFreeOS(start, length)
	}
}
