// Error numbers are the only constants that keep the values of WASI, whose calls return them unchanged.

package main

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// An error that WASI lacks has this plus its number on Linux, which is beyond WASI's numbers.
const linuxErrnoBase = 100

const linuxENOSYS = "38"

var (
	wasiErrno  = regexp.MustCompile(`\t(E\w+) +Errno = (\d+)`)
	linuxErrno = regexp.MustCompile(`\t(E\w+) += (?:syscall\.)?Errno\((\w+)\)`)
	// The rows of the tables in package syscall and in package unix.
	messageRow = regexp.MustCompile(`\t(\w+): +(".*"),`)
	nameRow    = regexp.MustCompile(`\t\{(\d+), "(E\w+)"`)
)

// An errnoMap gives WASI's number for one of Linux.
type errnoMap map[int]int

func parseNumber(text string) int {
	n, _ := strconv.ParseInt(text, 0, 32)
	return int(n)
}

func newErrnoMap(wasi, linux string) errnoMap {
	numbers, m := map[string]int{}, errnoMap{}
	for _, match := range wasiErrno.FindAllStringSubmatch(wasi, -1) {
		numbers[match[1]] = parseNumber(match[2])
	}
	for _, match := range linuxErrno.FindAllStringSubmatch(linux, -1) {
		if number, ok := numbers[match[1]]; ok {
			m[parseNumber(match[2])] = number
		}
	}
	return m
}

func (m errnoMap) translate(linux string) int {
	if number, ok := m[parseNumber(linux)]; ok {
		return number
	}
	return linuxErrnoBase + parseNumber(linux)
}

// renumber changes the constants and the table of names in derived source.
func (m errnoMap) renumber(source string) string {
	for pattern, group := range map[*regexp.Regexp]int{linuxErrno: 2, nameRow: 1} {
		source = pattern.ReplaceAllStringFunc(source, func(found string) string {
			at := pattern.FindStringSubmatchIndex(found)[2*group:]
			return fmt.Sprint(found[:at[0]], m.translate(found[at[0]:at[1]]), found[at[1]:])
		})
	}
	return source
}

// withLinuxMessages gives errors the text that they have on Linux, which programs log and compare.
func (m errnoMap) withLinuxMessages(wasi, linux string) string {
	linux, _, _ = strings.Cut(linux, "var signals")
	var rows string
	for _, match := range messageRow.FindAllStringSubmatch(linux, -1) {
		// WASI's text for ENOSYS is an expression, and stays.
		if match[1] != linuxENOSYS {
			rows += fmt.Sprintf("%d: %s, ", m.translate(match[1]), match[2])
		}
	}
	wasi = messageRow.ReplaceAllStringFunc(wasi, func(row string) string {
		if strings.Contains(linux, row[:strings.Index(row, ":")]+" ") {
			return ""
		}
		return row
	})
	return strings.Replace(wasi, "var errorstr = [...]string{", "var errorstr = [...]string{"+rows, 1)
}
