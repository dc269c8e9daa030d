//go:build go1.26

package sqlite

const isGlebarez = false
