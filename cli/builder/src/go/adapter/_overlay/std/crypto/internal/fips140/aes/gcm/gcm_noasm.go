// AES-GCM on euston:ciphers, because Wasm has no instructions for it. Go's own code serves the other sizes.

package gcm

import (
	"crypto/internal/fips140/aes"
	"unsafe"
)

//go:wasmimport euston:ciphers/aes-gcm@0.1.0 seal
//go:noescape
func hostSeal(key *byte, keyBytes uint32, nonce *byte, nonceBytes uint32, text *byte, textBytes uint32, data *byte, dataBytes uint32, r *[3]uint32)

//go:wasmimport euston:ciphers/aes-gcm@0.1.0 open
//go:noescape
func hostOpen(key *byte, keyBytes uint32, nonce *byte, nonceBytes uint32, text *byte, textBytes uint32, data *byte, dataBytes uint32, r *[3]uint32)

type gcmPlatformData struct {
	key      [32]byte
	keyBytes int
}

func checkGenericIsExpected() {}

func initGCM(g *GCM) { g.key, g.keyBytes = aes.EustonKey(&g.cipher) }

// callHost lets the host write its result directly to out; see build/module.go. The host has read its arguments
// by then, so out may be the text. No goroutine switch or move of the stack may come between the cursor and the
// call, and none can in a function without loops and other calls.
//
//go:noinline
func callHost(opens bool, out []byte, g *GCM, nonce, text, data []byte) (supported, succeeded bool) {
	const hostUnsupported = 0
	if g.tagSize != gcmTagSize || g.nonceSize != gcmStandardNonceSize || g.keyBytes == 24 {
		return false, false
	}
	// A result<list<u8>, error> has its case in the first byte, and the error in the fifth.
	var r [3]uint32
	// The allocator needs an address even for an empty result.
	cursor := unsafe.Pointer(&r)
	if len(out) > 0 {
		cursor = unsafe.Pointer(&out[0])
	}
	*(*uint32)(unsafe.Pointer(uintptr(4096))) = uint32(uintptr(cursor))
	key, n, t, d := &g.key[0], unsafe.SliceData(nonce), unsafe.SliceData(text), unsafe.SliceData(data)
	if opens {
		hostOpen(key, uint32(g.keyBytes), n, uint32(len(nonce)), t, uint32(len(text)), d, uint32(len(data)), &r)
	} else {
		hostSeal(key, uint32(g.keyBytes), n, uint32(len(nonce)), t, uint32(len(text)), d, uint32(len(data)), &r)
	}
	succeeded = uint8(r[0]) == 0
	return succeeded || uint8(r[1]) != hostUnsupported, succeeded
}

func seal(out []byte, g *GCM, nonce, plaintext, data []byte) {
	if _, succeeded := callHost(false, out, g, nonce, plaintext, data); !succeeded {
		sealGeneric(out, g, nonce, plaintext, data)
	}
}

func open(out []byte, g *GCM, nonce, ciphertext, data []byte) error {
	switch supported, succeeded := callHost(true, out, g, nonce, ciphertext, data); {
	case !supported:
		return openGeneric(out, g, nonce, ciphertext, data)
	case !succeeded:
		return errOpen
	}
	return nil
}
