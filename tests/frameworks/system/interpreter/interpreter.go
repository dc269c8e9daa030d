// Package interpreter performs the operations of tests/frameworks/system/README.md.
package interpreter

import (
	"bufio"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"
)

var codes = map[error]string{
	syscall.EACCES: "EACCES", syscall.EAGAIN: "EAGAIN", syscall.EBADF: "EBADF", syscall.EBUSY: "EBUSY",
	syscall.ECONNREFUSED: "ECONNREFUSED", syscall.ECONNRESET: "ECONNRESET", syscall.EEXIST: "EEXIST", syscall.EINVAL: "EINVAL",
	syscall.EISDIR: "EISDIR", syscall.ELOOP: "ELOOP", syscall.ENAMETOOLONG: "ENAMETOOLONG", syscall.ENOENT: "ENOENT",
	syscall.ENOTDIR: "ENOTDIR", syscall.ENOTEMPTY: "ENOTEMPTY", syscall.EPERM: "EPERM", syscall.EPIPE: "EPIPE",
	os.ErrDeadlineExceeded: "ETIMEDOUT", io.EOF: "end", nil: "ok",
}

func code(err error) string {
	for known, name := range codes {
		if errors.Is(err, known) {
			return name
		}
	}
	return err.Error()
}

func result(value any, err error) string {
	if err != nil {
		return code(err)
	}
	return fmt.Sprint(value)
}

func parse(text string, base int) int64 {
	value, err := strconv.ParseInt(text, base, 64)
	if err != nil {
		panic(err)
	}
	return value
}

func number(text string) int64 { return parse(text, 10) }

func milliseconds(text string) time.Duration { return time.Duration(number(text)) * time.Millisecond }

func data(text string) []byte {
	length, start, _ := strings.Cut(text, ":")
	content, first := make([]byte, number(length)), int(number(start))
	for index := range content {
		content[index] = byte((first + index) % 251)
	}
	return content
}

func digest(content []byte) string {
	sum := sha256.Sum256(content)
	return fmt.Sprintf("%d %x", len(content), sum[:4])
}

// The directory of the current sequence.
var root string

// Run answers the lines of the standard input.
func Run(directory string) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		fmt.Println(perform(directory, words[0], words[1:]))
	}
}

func perform(directory, name string, words []string) string {
	switch name {
	case "begin":
		syscall.Umask(0o22)
		root = directory + "/" + words[0]
		return code(errors.Join(os.MkdirAll(root, 0o777), os.Chdir(root)))
	case "end":
		closeAll(files)
		closeAll(connections)
		return code(errors.Join(os.Chdir("/"), os.RemoveAll(root)))
	case "sleep":
		time.Sleep(milliseconds(words[0]))
		return "ok"
	case "listen":
		return result(listen())
	case "accept":
		return code(accept(words[0]))
	case "connect":
		return code(connect(words[0], words[1], words[2]))
	case "send", "receive", "idle", "flood", "flush", "shutdown", "hangup", "reset":
		if open := connections[words[0]]; open != nil {
			return open.perform(name, words[1:])
		}
		return "unopened"
	case "close", "read", "write", "pread", "pwrite", "seek", "ftruncate", "fsync", "fstat", "fchmod", "flock", "lock", "holder":
		if file := files[words[0]]; file != nil {
			return onFile(file, name, words[1:])
		}
		return "unopened"
	}
	return onPath(name, words)
}

func closeAll[T io.Closer](slots map[string]T) {
	for _, open := range slots {
		open.Close()
	}
	clear(slots)
}
