package aes

import "crypto/internal/fips140deps/byteorder"

// EustonKey returns the key, with which its expansion begins (FIPS 197, section 5.2), and its length.
func EustonKey(c *Block) (key [32]byte, length int) {
	words := c.rounds - 6
	for i, word := range c.enc[:words] {
		byteorder.BEPutUint32(key[4*i:], word)
	}
	return key, 4 * words
}
