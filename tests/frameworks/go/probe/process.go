package main

import (
	"bytes"
	"crypto/rand"
	"embed"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/signal"
	"os/user"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"sync/atomic"
	"syscall"
	"text/template"
	"time"
	"unsafe"
)

//go:embed pages/*.html
var pages embed.FS

var (
	garbage  []byte
	lastLink *link
)

func depth(n int) int {
	if n == 0 {
		return largeFrame(n)
	}
	return depth(n-1) + 1
}

//go:noinline
func largeFrame(n int) int {
	var frame [100_000]byte
	frame[n] = 1
	return bytes.IndexByte(frame[:], 1)
}

type link struct {
	next  *link
	value float64
}

//go:noinline
func ring() *link {
	first := &link{value: 1}
	first.next = &link{first, 2}
	return first
}

// spin reports whether its registers, which alone refer to the ring, have survived.
func spin(stop *atomic.Bool) bool {
	rounds, sum := 0, 0.0
	// On Wasm, Load is a call, which is rare here.
	for at := ring(); rounds%1_000_000 != 0 || !stop.Load(); at = at.next.next {
		rounds, sum = rounds+1, sum+at.value+at.next.value
	}
	return sum == 3*float64(rounds)
}

// recurse has no loop, and would take years unless it is stopped.
func recurse(levels int, stop *atomic.Bool) {
	if levels > 0 && !stop.Load() {
		recurse(levels-1, stop)
		recurse(levels-1, stop)
	}
}

func init() {
	checks["build-tags"] = func(say report) { say(selectedFor) }
	checks["templates"] = func(say report) {
		var text strings.Builder
		ok(must(template.ParseFS(pages, "pages/*")).Execute(&text, "embed"))
		ok(must(template.ParseGlob("probe/pages/*.html")).Execute(&text, "disk"))
		say(&text)
	}
	checks["files"] = func(say report) {
		dir := must(os.MkdirTemp("", "probe"))
		ok(os.WriteFile(dir+"/a", []byte("text"), 0o600))
		ok(os.Rename(dir+"/a", dir+"/b"))
		say(string(must(os.ReadFile(dir+"/b"))), must(os.ReadDir(dir)))
		root := must(os.OpenRoot(dir))
		say(errorOf(os.Open(dir+"/\xff")) != nil, errorOf(root.Open("\xff")) != nil, errorOf(root.Stat("\xff")) != nil)
		say(root.Chtimes("\xff", time.Now(), time.Now()) != nil, root.Rename("\xff", "c") != nil)
		say(root.Close(), os.RemoveAll(dir), errorOf(os.Open("/absent")))
		// /etc/ssl/certs is a mount, and has ca-certificates.crt.
		say(errorOf(os.Stat("/etc/ssl/certsca-certificates.crt")))
		say(os.WriteFile("/dev/null", []byte("x"), 0), must(os.ReadFile("/dev/null")), filepath.IsAbs(must(os.Executable())))
	}
	checks["pipe"] = func(say report) {
		r, w, err := os.Pipe()
		ok(err)
		defer r.Close()
		sent := make([]byte, 1<<20)
		must(rand.Read(sent))
		go func() {
			must(w.Write(sent))
			w.Close()
		}()
		say(bytes.Equal(must(io.ReadAll(r)), sent), bytes.Count(sent, []byte{0}) < len(sent)/100)
	}
	checks["time"] = func(say report) {
		summer := time.Unix(1_720_000_000, 0)
		say(summer, summer.In(must(time.LoadLocation("America/New_York"))), errorOf(time.LoadLocation("No/Where")))
		file := must(os.CreateTemp("", "probe"))
		say(time.Since(must(file.Stat()).ModTime()).Abs() < time.Minute, file.Close(), os.Remove(file.Name()))
	}
	checks["signals"] = func(say report) {
		received := make(chan os.Signal, 1)
		signal.Notify(received, syscall.SIGHUP, syscall.SIGUSR1)
		for _, one := range []os.Signal{syscall.SIGHUP, syscall.SIGUSR1} {
			say(must(os.FindProcess(os.Getpid())).Signal(one), <-received)
		}
		signal.Stop(received)
		say(syscall.Kill(os.Getpid(), syscall.SIGUSR1), syscall.Kill(os.Getpid(), 0))
	}
	checks["recursion"] = func(say report) {
		// The second round runs on a stack that has already grown.
		for range 2 {
			var value any
			say(json.Unmarshal([]byte(strings.Repeat("[", 10_000)+strings.Repeat("]", 10_000)), &value), depth(500_000))
		}
	}
	checks["preemption"] = func(say report) {
		var done atomic.Bool
		time.AfterFunc(time.Millisecond, func() { done.Store(true) })
		for !done.Load() {
			garbage = make([]byte, 100)
		}
		time.AfterFunc(time.Millisecond, func() { done.Store(false) })
		for done.Load() {
			time.Now()
		}
		say("the timers ran")
	}
	checks["preemption-without-calls"] = func(say report) {
		var stop, stopAgain atomic.Bool
		time.AfterFunc(time.Millisecond, func() {
			// This frees and reuses whatever the collector has not found.
			runtime.GC()
			for range 100_000 {
				lastLink = &link{value: -1}
			}
			stop.Store(true)
		})
		say(spin(&stop))
		time.AfterFunc(time.Millisecond, func() { stopAgain.Store(true) })
		recurse(60, &stopAgain)
	}
	checks["large-frame-at-preemption"] = func(say report) {
		grew := make(chan bool)
		go func() {
			var sum int
			time.Now()
			for i := range 100_000_000 {
				sum += i
			}
			before := uintptr(unsafe.Pointer(&sum))
			time.Now()
			largeFrame(0)
			grew <- before != uintptr(unsafe.Pointer(&sum))
		}()
		say(<-grew)
	}
	podChecks["user"] = func(say report) { say(must(user.Current()).Username, must(os.UserHomeDir())) }
	podChecks["hostname"] = func(say report) { say(must(os.Hostname())) }
	podChecks["too-many-files"] = func(say report) {
		for {
			file, err := os.Open("/etc/hostname")
			if err != nil {
				say(errors.Unwrap(err))
				return
			}
			defer file.Close()
		}
	}
	// Without a memory limit, the collector would let the heap grow to twice what is kept.
	podChecks["memory"] = func(say report) {
		var kept [150][]byte
		for i := range 4 * len(kept) {
			if i == len(kept) {
				enableLimiter()
			}
			kept[i%len(kept)] = make([]byte, 1<<20)
		}
		runtime.KeepAlive(&kept)
		say("kept", len(kept), "MiB")
	}
}

// enableLimiter uses up the collector's share of CPU time, as a pause of the process during a collection does.
func enableLimiter() {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(1))
	sample := []metrics.Sample{{Name: "/gc/limiter/last-enabled:gc-cycle"}, {Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(sample)
	// The heap grows only if the limiter is already enabled.
	cycle, heapMax := sample[0].Value.Uint64(), sample[1].Value.Uint64()+8<<20
	for ; sample[0].Value.Uint64() == cycle && sample[1].Value.Uint64() < heapMax; metrics.Read(sample) {
		garbage = make([]byte, 64<<10)
	}
}
