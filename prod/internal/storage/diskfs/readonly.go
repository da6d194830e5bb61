package diskfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
)

// accessWrite is W_OK of access(2).
const accessWrite = 2

// CheckWritable returns an error if files cannot be created in dir, because its file system is read-only or for lack
// of permission. file must be an existing file on the same file system. Nothing is written.
func CheckWritable(dir, file string) error {
	if err := syscall.Access(dir, accessWrite); err != nil {
		return &os.PathError{Op: "write to", Path: dir, Err: err}
	}

	// After an error, recent versions of ext4 refuse writes without changing the flags of the mount, which are all that
	// access(2) looks at.
	f, err := byPath.OpenFile(file, os.O_WRONLY, 0)
	if errors.Is(err, syscall.EROFS) {
		return &os.PathError{Op: "write to", Path: dir, Err: syscall.EROFS}
	}
	_ = closeFile(f) // nothing was written
	return nil
}

// isRefusal reports whether the file system rejected a change without attempting it. Unlike an I/O error, that leaves
// no doubt about the files. A directory is missing only if somebody has deleted it, and prepareDirs creates it again.
func isRefusal(err error) bool {
	return errors.Is(err, syscall.EROFS) || errors.Is(err, os.ErrPermission) || errors.Is(err, os.ErrNotExist)
}

// markReadOnly makes the disk reject changes until refreshReadOnly finds it writable, and returns the resulting error.
func (d *Disk) markReadOnly(cause error) error {
	if pathErr, ok := errors.AsType[*os.PathError](cause); ok {
		cause = pathErr
	}
	err := fmt.Errorf("%w: %w", block.ErrDiskReadOnly, cause)
	d.readOnly.Set(err)
	return err
}

// noteRefusal returns the error for a change that failed with err, and whose cleanup returned cleanupErr. If the file
// system refused the change, the disk becomes read-only.
func (d *Disk) noteRefusal(err, cleanupErr error) error {
	if d.failure.Get() != nil || !isRefusal(err) || !d.isPresent() {
		return errors.Join(err, cleanupErr)
	}
	return d.markReadOnly(err)
}

// isPresent reports whether the directory still holds this disk.
func (d *Disk) isPresent() bool {
	id, err := ReadDiskID(d.opts.Root)
	return err == nil && id == d.id && d.checkSameRoot(byPath) == nil
}

// refreshReadOnly notices whether the disk has become read-only or writable, and returns why it is read-only.
func (d *Disk) refreshReadOnly() error {
	if d.readOnly.Get() == nil {
		if err := d.checkTempWritable(); err != nil {
			_ = d.noteRefusal(err, nil) // other errors are left to Probe
		}
	} else if !d.opts.ReadOnly && d.failure.Get() == nil && d.resuming.TryLock() {
		defer d.resuming.Unlock()
		d.resumeWrites()
	}
	return d.readOnly.Get()
}

func (d *Disk) checkTempWritable() error {
	return CheckWritable(filepath.Join(d.opts.Root, "tmp"), filepath.Join(d.opts.Root, markerName))
}

// resumeWrites does the part of Open that needs a writable disk, and then lets the disk accept changes. The caller
// must hold d.resuming.
func (d *Disk) resumeWrites() {
	if d.readOnly.Get() == nil || !d.isPresent() {
		return
	}
	dir, err := d.openRoot()
	if err != nil {
		return
	}
	defer dir.Close()

	if d.lock == nil {
		err = d.acquireLockFile(dir)
	}
	if err == nil {
		err = d.prepareDirs(dir)
	}
	switch {
	case err == nil:
		d.readOnly.Set(nil)
	case errors.Is(err, syscall.EIO): // possibly a failed sync, which must not be retried (rule 4)
		_ = d.markFailed(err)
	default:
		_ = d.markReadOnly(err)
	}
}

// fallBackToReadOnly lets Open continue with an existing disk after err, if the error only prevents changes.
func (d *Disk) fallBackToReadOnly(err error) error {
	if err == nil {
		return nil
	}
	preventsOnlyChanges := isRefusal(err) || durable.IsOutOfSpace(err)
	if d.id == (ID{}) || !preventsOnlyChanges {
		return err
	}
	_ = d.markReadOnly(err)
	return nil
}
