package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// Go's in-memory network, and the other stubs that _overlay/std or a file of enabledFiles replaces, with their tests.
var removedFiles = strings.Fields(`
	net/fd_fake net/fd_wasip1 net/file_wasip1 net/interface_stub net/net_fake net/sock_stub net/sockopt_fake
	net/tcpsockopt_stub net/http/transport_default_wasm crypto/x509/root_wasm time/zoneinfo_wasip1
	os/executable_wasm os/pipe_wasm os/sys_bsd net/file_wasip1_test net/net_fake_test
	os/file_open_wasip1 os/stat_wasip1 os/dirent_wasip1 internal/poll/fd_wasip1 internal/syscall/unix/utimes_wasip1`)

// Go's own code for other systems, which runs unchanged.
var enabledFiles = strings.Fields(`
	net/fd_posix net/fd_unix net/file_stub net/sock_posix net/http/transport_default_other
	crypto/x509/root_linux time/zoneinfo_unix
	os/file_open_unix os/stat_linux os/dirent_linux internal/poll/fd_unixjs archive/tar/stat_unix archive/tar/stat_actime1`)

// An edit replaces every match in a file of the standard library, and fails if there is none.
type edit struct{ file, pattern, replacement string }

// prologue puts a statement at the start of a function, and keeps the line numbers.
func prologue(file, function, statement string) edit {
	return edit{file, `^func ` + regexp.QuoteMeta(function) + `\(.*\{$`, "$0 " + statement + ";"}
}

// override frees names for _overlay/std. Each original gets the prefix "stock".
func override(file, names string) edit {
	return edit{file, `^(func|type) (` + names + `)\b`, "$1 stock$2"}
}

func forDescriptors(file, function, results string) edit {
	return prologue(file, function, "if fd >= firstDescriptor { return "+results+" }")
}

var edits = []edit{
	override("runtime/os_wasip1.go", "exit"),
	override("runtime/os_wasip1.go", "nanotime1"),
	{"runtime/os_wasm.go", `^\tblocMax = .*`, "skipAdapterPages()"},
	{"runtime/os_wasm.go", `^const _NSIG = 0`, "const _NSIG = 32"},
	// Stores such as bbolt take this as the page size of their files, for which Wasm's 64 KiB are too large.
	{"runtime/runtime.go", `return int\(physPageSize\)`, "return 4096"},
	{"runtime/timestub.go", `sec, nsec = walltime\(\)\n.*`, "\nreturn bothClocks()"},
	{"runtime/proc.go", `(now, pollUntil, _ := pp\.timers\.check\()0`, "${1}pollIfOverdue(pp)"},
	// Unless the collector has idle work, the blocking poll follows at once, and one host call suffices.
	{"runtime/proc.go", `sched\.pollingNet\.Swap\(1\) == 0`, "gcBlackenEnabled != 0 && $0"},
	{"runtime/stack.go", `^\t// Allocate a bigger segment and move the stack\.`, "resumeIfStackSuffices(gp)"},
	{"runtime/stack.go", `(stackPreempt = uintptrMask &) -1314`, "$1 -frameBytesMax"},
	prologue("runtime/mem_wasm.go", "sbrk", "if bloc+n > 1<<32-frameBytesMax { return nil }"),
	prologue("runtime/mcache.go", "(c *mcache) refill", "countSpanRefill()"),
	prologue("runtime/mgcpacer.go", "readGOMEMLIMIT", `if gogetenv("GOMEMLIMIT") == "" { return defaultMemoryLimit() }`),
	prologue("runtime/mgclimit.go", "(l *gcCPULimiterState) limiting", "if garbageExceedsLimit() { return false }"),
	prologue("runtime/mgcpacer.go", "(c *gcControllerState) resetLive", "recordUnexamined(bytesMarked)"),
	prologue("runtime/lock_wasip1.go", "notetsleepg", "if ns < 0 { parkOnNote(n); return true }"),
	prologue("runtime/lock_wasip1.go", "notewakeup", "if n.key > 1 { wakeParkedNote(n); return }"),

	override("syscall/fs_wasip1.go", "Open|Openat|Pread|Pwrite|Seek|Fsync|Ftruncate|Truncate|Pipe"),
	override("syscall/fs_wasip1.go", "Stat|Lstat|Fstat|Chmod|Fchmod|Chown|Lchown|Fchown|UtimesNano"),
	override("syscall/fs_wasip1.go", "Chdir|Mkdir|Rmdir|Unlink|Rename|Link|Symlink|Readlink"),
	override("syscall/syscall_wasip1.go", "Getuid|Geteuid|Getgid|Getegid|Getgroups|Umask"),
	override("syscall/syscall_wasip1.go", "Getrlimit"),
	override("syscall/syscall_wasip1.go", "Kill"),
	// As on Linux, a raw call that fails returns -1.
	{"syscall/syscall_wasip1.go", `(err Errno\) \{\n\treturn) 0,`, "$1 ^uintptr(0),"},
	// The functions that linuxReplaces removes were its only users.
	{"syscall/syscall_wasip1.go", `^\t"unsafe"`, `_ "unsafe"`},
	{"syscall/syscall_wasip1.go", `^\tSIGVTARLM$`, "_"},
	forDescriptors("syscall/fs_wasip1.go", "Read", "readDescriptor(fd, b)"),
	forDescriptors("syscall/fs_wasip1.go", "Write", "writeDescriptor(fd, b)"),
	forDescriptors("syscall/fs_wasip1.go", "Close", "closeDescriptor(fd)"),
	forDescriptors("syscall/fs_wasip1.go", "fd_fdstat_get_flags", "descriptorFlags(fd)"),
	forDescriptors("syscall/syscall_wasip1.go", "SetNonblock", "nil"),
	// This function reads the mounts of WASI 0.1.
	{"syscall/fs_wasip1.go", `^func init(\(\) \{\n\tdirNameBuf)`, "func _$1"},
	// The fields that only wasip1 has take the place of Linux's padding.
	{"syscall/ztypes_linux_amd64.go", `(?s)(^type Stat_t .*?)X__pad0 +int32(.*?)X__unused +\[3\]int64`, "${1}Filetype Filetype${2}Atime, Mtime, Ctime uint64"},
	{"internal/poll/fd_unix.go", `(?s)(^func \(fd \*FD\) Read\(.*?)fd\.pd\.prepareRead\(fd\.isFile\)`, "${1}fd.prepareStreamRead()"},

	// The host computes AES-GCM, so TLS prefers it to ChaCha20.
	{"crypto/tls/cipher_suites.go", `^\thasAESGCMHardwareSupport = `, "${0}true || "},

	// Most images have a user for this call, and libraries fail without one.
	{"os/user/lookup_stubs.go", `^\tswitch runtime\.GOOS \{`, `if u.Username == "" { u.Username = syscall.EustonUserName() }; $0`},
	{"os/user/lookup_stubs.go", `^\t"strconv"`, `$0; "syscall"`},
	prologue("os/signal/signal_unix.go", "enableSignal", "watchStop(sig)"),
	prologue("os/signal/signal_unix.go", "ignoreSignal", "watchStop(sig)"),

	prologue("net/lookup_unix.go", "(r *Resolver) lookupHost", "if !r.hasOwnDial() { return hostLookupHost(ctx, host) }"),
	prologue("net/lookup_unix.go", "(r *Resolver) lookupIP", "if !r.hasOwnDial() { return hostLookupIP(ctx, network, host) }"),
	prologue("net/ipsock_posix.go", "internetSocket", `if mode == "dial" && ipVersion(net) == 0 { laddr = dialSource(laddr) }`),
	prologue("net/lookup.go", "(r *Resolver) dial", "if !r.hasNameServer() { return nil, errNoNameServer }"),
}

func adaptStandardLibrary(t *toolchain, adapter string) error {
	window, err := os.ReadFile(filepath.Join(adapter, "_overlay/stack_window.s"))
	if err != nil {
		return err
	}
	for _, name := range removedFiles {
		t.files.remove(t.source(name + ".go"))
	}
	for _, name := range enabledFiles {
		if err := enableFile(t.files, t.source(name+".go")); err != nil {
			return err
		}
	}
	loop := edit{"runtime/asm_wasm.s", `(?s)^TEXT wasm_pc_f_loop\(.*?\tLoop\n`, "${0}" + strings.ReplaceAll(string(window), "$", "$$")}
	for _, one := range append(edits, loop) {
		if err := one.apply(t); err != nil {
			return err
		}
	}
	if err := t.files.addTree(filepath.Join(adapter, "_overlay/std"), t.source("")); err != nil {
		return err
	}
	t.linux, err = deriveSyscall(t)
	return err
}

func (e edit) apply(t *toolchain) error {
	path, pattern := t.source(e.file), regexp.MustCompile("(?m)"+e.pattern)
	text, err := t.files.read(path)
	if err != nil {
		return err
	}
	if !pattern.MatchString(text) {
		return fmt.Errorf("this build of %s is not supported: its %s does not match %s", t.env.GOVERSION, e.file, e.pattern)
	}
	return t.files.write(path, pattern.ReplaceAllString(text, e.replacement))
}
