// Finds the mount of a path. The host resolves the rest, and follows links only within that mount.

package syscall

import (
	"internal/stringslite"
	"sync"
	"unsafe"
)

const (
	AT_FDCWD            = -100
	AT_SYMLINK_NOFOLLOW = 0x100
	AT_REMOVEDIR        = 0x200

	pathBytesMax = 4096
	linksMax     = 40
)

type mount struct {
	handle uint32
	// It ends with a slash.
	prefix string
}

var mounts = sync.OnceValue(func() (all []mount) {
	// After any call of euston:files, the host reports too many open files instead of trapping.
	user()
	var r result
	withHostResult(func() { hostMounts(&r) }, func() {
		for _, one := range unsafe.Slice((*[3]uint32)(unsafe.Pointer(uintptr(*r.u32(0)))), *r.u32(4)) {
			if name := hostText(one[1], one[2]); isAbs(name) {
				all = append(all, mount{one[0], joinPath("/", name+"/")})
			}
		}
	})
	return all
})

func init() {
	start, _ := Getenv("PWD")
	cwd = joinPath("/", start+"/.")
}

// changeErr corrects the error of a change, for which the host does not report EROFS.
func (m *mount) changeErr(err error) error {
	if err == EPERM {
		const mutateDirectory = 1 << 5
		var r result
		if fileFlags(m.handle, &r); !r.failed() && *r.u8(1)&mutateDirectory == 0 {
			return EROFS
		}
	}
	return err
}

// A location is a path as the host takes it.
type location struct {
	*mount
	base uint32
	// Relative to base. If it is empty, base is the file itself.
	name     string
	absolute string
}

func (l location) isMountPoint() bool { return len(l.absolute) <= len(l.prefix) }

// inMount takes an absolute path without "..".
func inMount(path string) (location, error) {
	l, all, slashed := location{name: ".", absolute: path}, mounts(), path+"/"
	for i, m := range all {
		if stringslite.HasPrefix(slashed, m.prefix) && (l.mount == nil || len(m.prefix) > len(l.prefix)) {
			l.mount, l.base = &all[i], m.handle
		}
	}
	if l.mount == nil {
		return l, ENOENT
	}
	if !l.isMountPoint() {
		l.name = path[len(l.prefix):]
	}
	return l, nil
}

// checkPath also refuses what is not UTF-8, on which the host would trap.
func checkPath(path string) error {
	for i, r := range path {
		if r == 0 || r == '\uFFFD' && !stringslite.HasPrefix(path[i:], "\uFFFD") {
			return EINVAL
		}
	}
	switch {
	case path == "":
		return ENOENT
	case len(path) >= pathBytesMax:
		return ENAMETOOLONG
	}
	return nil
}

func locate(dirfd int, path string) (l location, err error) {
	if err := checkPath(path); err != nil {
		return l, err
	}
	var parent *file
	start := cwd
	if isAbs(path) {
		start = "/"
	} else if dirfd != AT_FDCWD {
		if parent, err = findFile(dirfd, ENOTDIR); err != nil {
			return l, err
		}
		start = parent.absolute
	}
	// ".." may leave a mount, and after a link it means the parent of the link's target.
	for {
		at := stringslite.Index("/"+path+"/", "/../")
		if at < 0 {
			break
		}
		if start, err = realDirectory(start + "/" + path[:at+2]); err != nil {
			return l, err
		}
		parent, path = nil, path[at+1:]
	}
	l, err = inMount(joinPath(start, path))
	if parent != nil && parent.mount == l.mount {
		// The directory may have been renamed.
		l.base, l.name = parent.base, path
	} else if path == "." || stringslite.HasSuffix(stringslite.TrimSuffix(path, "/"), "/.") || path == "./" {
		l.name += "/."
	}
	return l, err
}

// atPath runs a call with fileMutex held.
func atPath(dirfd int, path string, call func(location) error) error {
	fileMutex.Lock()
	defer fileMutex.Unlock()
	l, err := locate(dirfd, path)
	if err != nil {
		return err
	}
	return call(l)
}

// realDirectory resolves each link and ".." in the absolute path of a directory.
func realDirectory(rest string) (string, error) {
	real, name := "/", ""
	for links := 0; rest != ""; {
		name, rest, _ = stringslite.Cut(rest, "/")
		next := joinPath(real, name)
		if len(next) <= len(real) || leadsToMount(next) {
			real = next
			continue
		}
		var st Stat_t
		l, err := inMount(next)
		if err == nil {
			err = l.stat(false, &st)
		}
		switch {
		case err != nil:
			return "", err
		case st.Filetype == FILETYPE_DIRECTORY:
			real = next
		case st.Filetype != FILETYPE_SYMBOLIC_LINK:
			return "", ENOTDIR
		case links == linksMax:
			return "", ELOOP
		default:
			target, err := l.readLink()
			if err != nil {
				return "", err
			}
			if links, rest = links+1, target+"/"+rest; isAbs(target) {
				real = "/"
			}
		}
	}
	return real, nil
}

// The parents of a mount point need not exist on the host.
func leadsToMount(path string) bool {
	for _, m := range mounts() {
		if stringslite.HasPrefix(m.prefix, path+"/") {
			return true
		}
	}
	return false
}

func (l location) enter() error {
	real, err := realDirectory(l.absolute)
	if err == nil {
		cwd = real
	}
	return err
}

func Chdir(path string) error { return atPath(AT_FDCWD, path, location.enter) }
func Fchdir(fd int) error     { return atFile(fd, ENOTDIR, (*file).enter) }
