package diskfs

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"granary/core/store/block/local"
	"granary/prod/internal/storage/warmup"
	"granary/prod/internal/system/durable"
)

// Probe detects the loss of a directory that is not being used. It only asks questions that the kernel answers
// from its caches, so it does not keep a disk spinning. For the same reason, it misses a drive that is still
// attached and fails only when it is read.
type Probe struct {
	dir     durable.Dir // decides whether file may be a symbolic link
	file    string
	content string
	device  blockDevice
	err     error // why content is unknown

	root dirIdentity // zero unless the directory is that of a Disk
}

// NewProbe returns a probe of the directory that contains file, which must be small and must never change, except
// for the format number of a DISK file.
func NewProbe(file string) *Probe { return newProbe(durable.Dir{}, file) }

func newProbe(dir durable.Dir, file string) *Probe {
	content, err := dir.ReadFile(file)
	return &Probe{dir: dir, file: file, content: string(content), device: findBlockDevice(file), err: err}
}

// Probe returns a probe of the disk's directory. It also fails if the same disk has been mounted from another
// device, as after a USB disk has dropped out, because the Disk then has to be opened again.
func (d *Disk) Probe() *Probe {
	p := newProbe(byPath, filepath.Join(d.opts.Root, markerName))
	p.root = d.root
	return p
}

// Check returns an error if the directory was removed, unmounted or replaced, if its file system was shut down,
// or, on Linux, if its device was detached. It is safe for concurrent use.
func (p *Probe) Check() error {
	content, err := p.dir.ReadFile(p.file)
	switch {
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE), errors.Is(err, syscall.ENOMEM):
		return nil // the process is short of resources, which says nothing about the disk
	case errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("%s has disappeared, so the disk was unmounted or erased", p.file)
	case err != nil:
		return err
	case p.err == nil && !isEqualButForFormat(string(content), p.content):
		return fmt.Errorf("%s has changed, so it is damaged or another disk was mounted in its place", p.file)
	}
	if p.root != (dirIdentity{}) {
		path := filepath.Dir(p.file)
		if found, err := identifyDir(p.dir, path); err == nil && found != p.root {
			return fmt.Errorf("%s was mounted from another device, or replaced by a copy", path)
		}
	}
	return p.CheckDevice()
}

// CheckDevice returns an error if the directory is still on its original device, and that device was detached.
func (p *Probe) CheckDevice() error { return p.device.check(p.file) }

// explainIOError turns an I/O error into local.ErrDiskAbsent if the whole drive is gone, so that no file is blamed for
// it. Other errors are returned unchanged.
func (d *Disk) explainIOError(err error) error {
	if !durable.IsReadError(err) || errors.Is(err, local.ErrDiskAbsent) { // writes fail with the same numbers
		return err
	}
	marker := filepath.Join(d.opts.Root, markerName)
	if cause := d.device.check(marker); cause != nil {
		return d.absenceError(fmt.Errorf("%w: %w", cause, err))
	}

	// If this read fails, the file stays out of the cache, so a Probe and Open fail too until the drive works again.
	if cause := readFromDrive(marker); durable.IsReadError(cause) {
		return d.absenceError(cause)
	}
	return err
}

// readFromDrive reads a small file after evicting it from the page cache, which is possible only on Linux.
func readFromDrive(path string) error {
	f, err := byPath.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	warmup.Evict(f, 0, 0)
	_, err = io.Copy(io.Discard, f)
	return err
}

// CheckDrive writes and syncs a small file on the disk in root, which no cache can do in place of the drive. It writes
// nothing unless root holds the disk with the given ID.
//
// Errors: ErrWrongDisk, or the error of the file system.
func CheckDrive(root string, id ID) error {
	found, err := ReadDiskID(root)
	if err != nil {
		return err
	}
	if found != id {
		return fmt.Errorf("%w: %s does not hold disk %s", ErrWrongDisk, root, id)
	}
	if _, err := durable.IsSyncSlow(filepath.Join(root, "tmp", spoolPrefix+"0"), 1, 0); err != nil {
		return fmt.Errorf("a test write has failed: %w", err)
	}
	return nil
}
