// The host's functions for files, and their errors, in the canonical ABI.

package syscall

import "unsafe"

// In the order of error-code in wasi:filesystem/types.
var fileErrors = [...]Errno{
	EACCES, EAGAIN, EALREADY, EBADF, EBUSY, EDEADLK, EDQUOT, EEXIST, EFBIG, EILSEQ, EINPROGRESS, EINTR, EINVAL,
	EIO, EISDIR, ELOOP, EMLINK, EMSGSIZE, ENAMETOOLONG, ENODEV, ENOENT, ENOLCK, ENOMEM, ENOSPC, ENOTDIR,
	ENOTEMPTY, ENOTRECOVERABLE, ENOTSUP, ENOTTY, ENXIO, EOVERFLOW, EPERM, EPIPE, EROFS, ESPIPE, ETXTBSY, EXDEV,
}

// By the numbers of Linux, which euston:files uses.
var linuxErrors = [...]Errno{
	1: EPERM, 2: ENOENT, 4: EINTR, 9: EBADF, 11: EAGAIN, 12: ENOMEM, 13: EACCES, 16: EBUSY, 20: ENOTDIR, 21: EISDIR,
	22: EINVAL, 23: ENFILE, 24: EMFILE, 28: ENOSPC, 30: EROFS, 35: EDEADLK, 36: ENAMETOOLONG, 37: ENOLCK, 38: ENOSYS,
	40: ELOOP, 75: EOVERFLOW, 95: ENOTSUP, 116: ESTALE, 122: EDQUOT,
}

func (r *result) fileErr(at int) error {
	if !r.failed() {
		return nil
	}
	return errnoErr(fileErrors[*r.u8(at)])
}

func (r *result) linuxErr(at int) error {
	if !r.failed() {
		return nil
	}
	if number := int(*r.u32(at)); number < len(linuxErrors) && linuxErrors[number] != 0 {
		return errnoErr(linuxErrors[number])
	}
	return EIO
}

// hostText copies a string that the host has returned.
func hostText(address, length uint32) string {
	return string(unsafe.Slice((*byte)(unsafe.Pointer(uintptr(address))), length))
}

//go:linkname withHostResult runtime.withHostResult
func withHostResult(call, read func())

//go:wasmimport euston:files/unix@0.1.0 user
//go:noescape
func hostUser(r *result)

//go:wasmimport euston:files/unix@0.1.0 stat
//go:noescape
func fileStat(base uint32, path string, follows bool, r *[10]uint64)

//go:wasmimport euston:files/unix@0.1.0 set-mode
//go:noescape
func fileSetMode(base uint32, path string, mode uint32, r *result)

//go:wasmimport euston:files/unix@0.1.0 set-creation-modes
func setCreationModes(file, directory uint32)

//go:wasmimport euston:files/unix@0.1.0 space
//go:noescape
func fileSpace(base uint32, r *result)

//go:wasmimport euston:files/unix@0.1.0 file-system-type
//go:noescape
func fileSystemType(base uint32, r *result)

//go:wasmimport euston:files/unix@0.1.0 lock
//go:noescape
func fileLock(file, kind uint32, r *result)

//go:wasmimport euston:files/unix@0.1.0 lock-range
//go:noescape
func fileLockRange(file, owner uint32, start, length int64, kind uint32, r *result)

//go:wasmimport euston:files/unix@0.1.0 find-lock
//go:noescape
func fileFindLock(file, owner uint32, start, length int64, kind uint32, r *result)

//go:wasmimport wasi:filesystem/preopens@0.2.12 get-directories
//go:noescape
func hostMounts(r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.open-at
//go:noescape
func fileOpen(self uint32, follows bool, path string, how, access uint32, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.get-flags
//go:noescape
func fileFlags(self uint32, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.read
//go:noescape
func fileRead(self uint32, n, offset int64, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.write
//go:noescape
func fileWrite(self uint32, p *byte, n uint32, offset int64, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.append-via-stream
//go:noescape
func fileAppender(self uint32, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.set-size
//go:noescape
func fileSetSize(self uint32, size int64, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.sync
//go:noescape
func fileSync(self uint32, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.sync-data
//go:noescape
func fileSyncData(self uint32, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.set-times-at
//go:noescape
func fileSetTimes(self uint32, follows bool, path string, aKind uint32, aSec int64, aNsec, mKind uint32, mSec int64, mNsec uint32, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.create-directory-at
//go:noescape
func fileMkdir(self uint32, path string, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.remove-directory-at
//go:noescape
func fileRmdir(self uint32, path string, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.unlink-file-at
//go:noescape
func fileUnlink(self uint32, path string, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.rename-at
//go:noescape
func fileRename(self uint32, path string, newBase uint32, newPath string, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.link-at
//go:noescape
func fileLink(self uint32, follows bool, path string, newBase uint32, newPath string, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.symlink-at
//go:noescape
func fileSymlink(self uint32, target, path string, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.readlink-at
//go:noescape
func fileReadlink(self uint32, path string, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]descriptor.read-directory
//go:noescape
func fileEntries(self uint32, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [resource-drop]descriptor
func dropFile(self uint32)

//go:wasmimport wasi:filesystem/types@0.2.12 [method]directory-entry-stream.read-directory-entry
//go:noescape
func entriesNext(self uint32, r *result)

//go:wasmimport wasi:filesystem/types@0.2.12 [resource-drop]directory-entry-stream
func dropEntries(self uint32)

//go:wasmimport wasi:filesystem/types@0.2.12 filesystem-error-code
//go:noescape
func fileErrorCode(failure uint32, r *result)

//go:wasmimport wasi:io/streams@0.2.12 [method]output-stream.blocking-flush
//go:noescape
func outputFlush(self uint32, r *result)
