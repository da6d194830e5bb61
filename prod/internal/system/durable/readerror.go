package durable

import (
	"errors"
	"slices"
	"syscall"
)

// IsReadError reports whether err, the result of an attempt to open or read a file, means that the drive or the file
// system could not deliver the data. Such an error is no evidence about the data, which may be intact and readable
// later, for example once a loose cable has been fixed. A failed write can have the same error numbers, so the caller
// must know which operation has failed.
func IsReadError(err error) bool {
	errno, ok := errors.AsType[syscall.Errno](err)
	return ok && (slices.Contains(readErrors, errno) || slices.Contains(systemReadErrors, errno))
}

// readErrors are the error numbers of failed reads on all systems. EBADMSG is a wrong checksum in the file system's own
// structures, and the last three come from network and FUSE file systems.
var readErrors = []syscall.Errno{
	syscall.EIO, syscall.ENXIO, syscall.ENODEV, syscall.EBADMSG, syscall.ETIMEDOUT, syscall.ESTALE, syscall.ENOTCONN,
}
