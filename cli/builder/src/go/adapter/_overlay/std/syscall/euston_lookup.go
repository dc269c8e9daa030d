package syscall

type lookup struct{ stream source }

// EustonStartLookup returns a descriptor that is readable when EustonNextAddress has a result.
// The name must be valid UTF-8.
func EustonStartLookup(name string) (int, error) {
	var r result
	if lookupStart(theNetwork(), name, &r); r.failed() {
		return -1, r.err(4)
	}
	return register(&lookup{source{handle: *r.u32(4)}}), nil
}

// EustonNextAddress returns nil after the last address.
func EustonNextAddress(fd int) ([]byte, error) {
	var r result
	if lookupNext(find(fd).(*lookup).stream.handle, &r); r.failed() || *r.u8(2) == 0 {
		return nil, r.err(2)
	}
	if *r.u8(4) == 0 {
		return r.ipv4(6)[:], nil
	}
	ip := r.ipv6(6)
	return ip[:], nil
}

func (l *lookup) watch(_ bool, token uint32) bool {
	l.stream.watch(lookupSubscribe, token)
	return false
}

func (l *lookup) close() { l.stream.drop(dropLookup) }
