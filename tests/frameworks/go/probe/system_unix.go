//go:build unix

package main

const selectedFor = "unix"
