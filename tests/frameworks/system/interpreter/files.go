package interpreter

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"
)

var files = map[string]*os.File{}

var openFlags = map[string]int{
	"RDONLY": os.O_RDONLY, "WRONLY": os.O_WRONLY, "RDWR": os.O_RDWR, "CREAT": os.O_CREATE, "EXCL": os.O_EXCL, "TRUNC": os.O_TRUNC,
	"APPEND": os.O_APPEND, "SYNC": os.O_SYNC, "DIRECTORY": syscall.O_DIRECTORY, "NOFOLLOW": syscall.O_NOFOLLOW,
}

// The package syscall has no names for Linux's F_OFD_GETLK, F_OFD_SETLK and F_OFD_SETLKW.
var lockCommands = map[string]map[string]int{
	"process": {"find": syscall.F_GETLK, "try": syscall.F_SETLK, "wait": syscall.F_SETLKW},
	"file":    {"find": 36, "try": 37, "wait": 38},
}

func mode(text string) os.FileMode { return os.FileMode(parse(text, 8)) }

func describe(info os.FileInfo, err error) string {
	if err != nil {
		return code(err)
	}
	var modified any = "recent"
	if info.ModTime().Unix() <= 1e9 {
		modified = info.ModTime().UnixMilli()
	}
	text := fmt.Sprintf("%c %o %v", info.Mode().String()[0], info.Mode().Perm(), modified)
	if info.Mode().IsRegular() {
		text += fmt.Sprintf(" %d %d", info.Size(), info.Sys().(*syscall.Stat_t).Nlink)
	}
	return text
}

func open(slot, path, names string, mode os.FileMode) error {
	flags := 0
	for name := range strings.SplitSeq(names, ",") {
		flags |= openFlags[name]
	}
	file, err := os.OpenFile(path, flags, mode)
	if err != nil {
		return err
	}
	info, err := file.Stat()
	if err == nil && info.IsDir() {
		slot = "directory"
	}
	files[slot].Close()
	files[slot] = file
	return err
}

func many(path string, count int64) string {
	content := make([]byte, count)
	for index := range content {
		file, err := os.Open(path)
		if err != nil {
			return code(err)
		}
		defer file.Close()
		file.Read(content[index : index+1])
	}
	return digest(content)
}

func lock(file *os.File, how string, words []string) string {
	kind := map[string]int16{"shared": syscall.F_RDLCK, "exclusive": syscall.F_WRLCK, "unlocked": syscall.F_UNLCK}[words[1]]
	region := syscall.Flock_t{Type: kind, Start: number(words[2]), Len: number(words[3])}
	err := syscall.FcntlFlock(file.Fd(), lockCommands[words[0]][how], &region)
	if how == "find" && region.Type != syscall.F_UNLCK {
		return result(fmt.Sprint(region.Start, region.Len), err)
	}
	return code(err)
}

func onFile(file *os.File, name string, words []string) string {
	switch name {
	case "close":
		return code(file.Close())
	case "read":
		buffer := make([]byte, number(words[0]))
		count, err := file.Read(buffer)
		return digest(buffer[:count]) + " " + code(err)
	case "pread":
		buffer := make([]byte, number(words[0]))
		count, err := file.ReadAt(buffer, number(words[1]))
		return digest(buffer[:count]) + " " + code(err)
	case "write":
		return result(file.Write(data(words[0])))
	case "pwrite":
		return result(file.WriteAt(data(words[0]), number(words[1])))
	case "seek":
		return result(file.Seek(number(words[0]), int(number(words[1]))))
	case "ftruncate":
		return code(file.Truncate(number(words[0])))
	case "fsync":
		return code(file.Sync())
	case "fstat":
		return describe(file.Stat())
	case "fchmod":
		return code(file.Chmod(mode(words[0])))
	case "flock":
		flags := map[string]int{"shared": syscall.LOCK_SH, "exclusive": syscall.LOCK_EX, "unlocked": syscall.LOCK_UN, "try": syscall.LOCK_NB}
		return code(syscall.Flock(int(file.Fd()), flags[words[0]]|flags[words[1]]))
	case "lock":
		return lock(file, words[4], words)
	case "holder":
		return lock(file, "find", words)
	}
	panic(name)
}

func onPath(name string, words []string) string {
	switch path := words[0]; name {
	case "open":
		return code(open(words[0], words[1], words[2], mode(words[3])))
	case "umask":
		return fmt.Sprint(syscall.Umask(int(mode(words[0]))))
	case "many":
		return many(path, number(words[1]))
	case "truncate":
		return code(os.Truncate(path, number(words[1])))
	case "stat":
		return describe(os.Stat(path))
	case "lstat":
		return describe(os.Lstat(path))
	case "same":
		one, _ := os.Stat(path)
		other, err := os.Stat(words[1])
		return result(os.SameFile(one, other), err)
	case "chmod":
		return code(os.Chmod(path, mode(words[1])))
	case "utimes":
		return code(os.Chtimes(path, time.Unix(1, 0), time.UnixMilli(number(words[1]))))
	case "mkdir":
		return code(os.Mkdir(path, mode(words[1])))
	case "rmdir":
		return code(os.Remove(path))
	case "unlink":
		return code(syscall.Unlink(path))
	case "rename":
		return code(os.Rename(path, words[1]))
	case "link":
		return code(os.Link(path, words[1]))
	case "symlink":
		if path[0] == '/' {
			path = root + path
		}
		return code(os.Symlink(path, words[1]))
	case "readlink":
		target, err := os.Readlink(path)
		return result(strings.TrimPrefix(target, root), err)
	case "list":
		return result(os.ReadDir(path))
	case "readfile":
		content, err := os.ReadFile(path)
		return result(digest(content), err)
	case "writefile":
		return code(os.WriteFile(path, data(words[1]), 0o666))
	case "appendfile":
		file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
		if err != nil {
			return code(err)
		}
		defer file.Close()
		return result(file.Write(data(words[1])))
	}
	panic(name)
}
