package main

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

func inDirectory(run func(say report, dir string)) check {
	return func(say report) {
		dir := must(os.MkdirTemp("", "probe"))
		defer os.RemoveAll(dir)
		run(say, dir)
	}
}

func openBolt(path string) (*bbolt.DB, error) {
	return bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Millisecond})
}

func init() {
	checks["modes"] = inDirectory(func(say report, dir string) {
		defer syscall.Umask(syscall.Umask(0o027))
		file := must(os.OpenFile(dir+"/a", os.O_CREATE|os.O_WRONLY|os.O_SYNC, 0o666))
		defer file.Close()
		say(file.WriteString("synced"))
		say(os.Mkdir(dir+"/d", 0o777), must(os.Stat(dir+"/d")).Mode(), must(file.Stat()).Mode(), file.Chmod(0o755))
		header := must(tar.FileInfoHeader(must(os.Stat(dir+"/a")), ""))
		say(header.Mode, header.Uid == os.Getuid(), file.Chown(os.Getuid(), -1))
		parent, space := must(os.Open(dir)), new(unix.Statfs_t)
		say(parent.Sync(), parent.Close(), unix.Statfs(dir, space), 0 < space.Bavail && space.Bavail <= space.Blocks, space.Type != 0)
	})
	checks["paths"] = inDirectory(func(say report, dir string) {
		ok(errors.Join(os.MkdirAll(dir+"/a/b", 0o777), os.Symlink("a/b", dir+"/link"), os.WriteFile(dir+"/link/../f", nil, 0o666)))
		for _, name := range []string{"a/f", "f", "absent/../a", "a/f/.", "a/f/.."} {
			say(name, errors.Unwrap(errorOf(os.Stat(dir+"/"+name))))
		}
	})
	checks["open-files"] = inDirectory(func(say report, dir string) {
		for i := range 500 {
			defer must(os.Create(fmt.Sprint(dir, "/", i))).Close()
		}
		say(len(must(os.ReadDir(dir))))
	})
	checks["locks"] = inDirectory(func(say report, dir string) {
		first, second := must(os.Create(dir+"/a")), must(os.Create(dir+"/a"))
		defer second.Close()
		held, found := unix.Flock_t{Type: unix.F_WRLCK, Start: 9, Len: -4}, unix.Flock_t{Type: unix.F_RDLCK}
		ok(errors.Join(unix.FcntlFlock(first.Fd(), unix.F_OFD_SETLK, &held), unix.FcntlFlock(second.Fd(), unix.F_GETLK, &found)))
		say(found.Type == unix.F_WRLCK, found.Start, found.Len)
		say(unix.Flock(int(first.Fd()), unix.LOCK_EX), unix.Flock(int(second.Fd()), unix.LOCK_SH|unix.LOCK_NB))
		// The timer must run during the wait.
		time.AfterFunc(20*time.Millisecond, func() { first.Close() })
		say(unix.Flock(int(second.Fd()), unix.LOCK_SH), unix.FcntlFlock(second.Fd(), unix.F_SETLKW, &held))
	})
	checks["maps"] = inDirectory(func(say report, dir string) {
		ok(os.WriteFile(dir+"/a", bytes.Repeat([]byte("a"), 1<<16+2), 0o666))
		reader, writer := must(os.Open(dir+"/a")), must(os.OpenFile(dir+"/a", os.O_WRONLY, 0))
		data := must(unix.Mmap(int(reader.Fd()), 1<<16, 4, unix.PROT_READ, unix.MAP_SHARED))
		say(reader.Close(), data)
		say(must(writer.WriteAt([]byte("1234567"), 1<<16-2)), data)
		say(writer.Truncate(1<<16+1), data)
		say(writer.Close(), unix.Munmap(data), unix.Munmap(data))
	})
	checks["bbolt"] = inDirectory(func(say report, dir string) {
		db := must(openBolt(dir + "/db"))
		// Each value needs a larger map.
		for i := range byte(6) {
			ok(db.Update(func(tx *bbolt.Tx) error {
				return must(tx.CreateBucketIfNotExists([]byte("b"))).Put([]byte{i}, bytes.Repeat([]byte{i}, 40_000<<i))
			}))
		}
		say(errorOf(openBolt(dir+"/db")), db.Close())
		db = must(openBolt(dir + "/db"))
		defer db.Close()
		ok(db.View(func(tx *bbolt.Tx) error {
			say(<-tx.Check())
			return tx.Bucket([]byte("b")).ForEach(func(key, value []byte) error {
				say(key, bytes.Count(value, key))
				return nil
			})
		}))
	})
	podChecks["refused-maps"] = func(say report) {
		file := must(os.Open("/usr/share/zoneinfo/UTC"))
		defer file.Close()
		say(errorOf(unix.Mmap(int(file.Fd()), 0, 1, unix.PROT_WRITE, unix.MAP_SHARED)))
		say(errorOf(unix.Mmap(int(file.Fd()), 0, 1, unix.PROT_READ, unix.MAP_SHARED)))
		say(errors.Is(errorOf(unix.Mmap(int(file.Fd()), 0, 1<<30, unix.PROT_READ, unix.MAP_PRIVATE)), unix.ENOMEM))
	}
}
