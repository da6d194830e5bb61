package durable

import (
	"errors"
	"os"
	"syscall"
)

// SyncData makes a file's content and size durable with fdatasync. It skips other metadata such as the
// modification time, which saves a journal commit if the size is unchanged.
func SyncData(f *os.File) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = conn.Control(func(fd uintptr) {
		for {
			if failed = syscall.Fdatasync(int(fd)); failed != syscall.EINTR {
				return
			}
		}
	})
	if failed != nil {
		failed = &os.PathError{Op: "fdatasync", Path: f.Name(), Err: failed}
	}
	return errors.Join(err, failed)
}
