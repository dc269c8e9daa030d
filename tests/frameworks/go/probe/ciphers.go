package main

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/tls"
	"hash/crc32"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
)

func init() {
	// The host computes some of these sizes, and Go's own code the others.
	checks["aes-gcm"] = func(say report) {
		source := rand.NewChaCha8([32]byte{})
		random := func(length int) []byte {
			data := make([]byte, length)
			must(source.Read(data))
			return data
		}
		for _, size := range []struct{ key, nonce, tag, text, data int }{
			{16, 12, 16, 0, 0}, {32, 12, 16, 0, 5}, {16, 12, 16, 1, 0}, {32, 12, 16, 16385, 13},
			{24, 12, 16, 17, 1}, {16, 8, 16, 17, 1}, {16, 12, 12, 17, 1}, {16, 12, 16, 1<<20 - 8, 1},
		} {
			block := must(aes.NewCipher(random(size.key)))
			gcm := must(cipher.NewGCMWithNonceSize(block, size.nonce))
			if size.tag != gcm.Overhead() {
				gcm = must(cipher.NewGCMWithTagSize(block, size.tag))
			}
			nonce, text, data := random(size.nonce), random(size.text), random(size.data)
			sealed := gcm.Seal(nil, nonce, text, data)
			// In place, between two bytes that must stay.
			buffer := append(append([]byte{7}, text...), bytes.Repeat([]byte{7}, size.tag+1)...)
			inPlace := gcm.Seal(buffer[:1], nonce, buffer[1:][:size.text], data)[1:]
			say(size, crc32.ChecksumIEEE(sealed), bytes.Equal(inPlace, sealed))
			say(bytes.Equal(must(gcm.Open(inPlace[:0], nonce, inPlace, data)), text), buffer[0], buffer[len(buffer)-1])
			if size.text == 0 {
				say(gcm.Open(nil, nonce, sealed, data))
			}
			sealed[0] ^= 1
			say(errorOf(gcm.Open(sealed[:0], nonce, sealed, data)), bytes.Count(sealed[:size.text], []byte{0}))
		}
	}
	podChecks["tls-cipher"] = func(say report) {
		server := httptest.NewTLSServer(http.NotFoundHandler())
		defer server.Close()
		say(tls.CipherSuiteName(must(server.Client().Get(server.URL)).TLS.CipherSuite))
	}
}
