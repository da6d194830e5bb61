package datadir

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/refusal"
	"granary/prod/internal/storage/wal"
	"granary/prod/internal/system/durable"
)

// An I/O error is no evidence about the data: a loose cable causes the same error as a bad sector. It therefore takes
// precedence over every diagnosis that was derived from it, such as a lost key or a damaged record, and its advice
// begins with the steps that lose nothing.

// readOperations are the values of fs.PathError.Op for the calls that only read.
var readOperations = []string{"read", "open", "stat", "lstat", "fstatat", "readdirent", "fdopendir"}

// findIOError returns the first error in the tree of err with which a drive has failed an operation on a file, or nil.
func findIOError(err error) *fs.PathError {
	switch e := err.(type) {
	case *fs.PathError:
		if durable.IsReadError(e) {
			return e
		}
	case interface{ Unwrap() error }:
		return findIOError(e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, cause := range e.Unwrap() {
			if found := findIOError(cause); found != nil {
				return found
			}
		}
	}
	return nil
}

// isReadFailure reports whether err was caused by a file that the drive could not read.
func isReadFailure(err error) bool {
	cause := findIOError(err)
	return cause != nil && slices.Contains(readOperations, cause.Op)
}

// IsDiskFailure reports whether an error from starting or stopping a node was caused by a failed sync, or by an I/O
// error of a drive.
func IsDiskFailure(err error) bool {
	return errors.Is(err, durable.ErrSyncFailed) || findIOError(err) != nil
}

// checkEntriesReadable returns an error if the drive cannot tell which files a directory has. The inspection would take
// them for missing, and might, for example, overlook a recovery hold.
func checkEntriesReadable(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if e.Type().IsRegular() { // a directory may be the mount point of a block disk
			_, statErr := os.Lstat(filepath.Join(dir, e.Name()))
			err = errors.Join(err, statErr)
		}
	}
	if isReadFailure(err) {
		return err
	}
	return nil
}

const writeFailureAdvice = "The disk has failed to store data. Check its cable and power supply, look for errors in " +
	"sudo dmesg, and if it is a thin volume, make sure that its pool has free space. Then start the node again: see " +
	"docs/how-to/recover.md."

// readFailureAdvice has the steps that lose nothing. A remount is among them because, after a failed write to a new
// part of a file, ext4 can fail all reads of that part until then, without asking the drive.
var readFailureAdvice = []string{
	"The drive has returned a read error, so the data may well be intact. Check its cable and power supply, look for " +
		"errors in sudo dmesg, and start the node again. If the error repeats, mount the file system anew or reboot, " +
		"because the kernel can remember a fault that has passed.",
	"If the error stays, copy the disk with ddrescue before you change anything on it, and continue with the copy: " +
		"see docs/how-to/recover.md.",
}

// fileServerAdvice replaces the advice about drives for an error on a network share.
const fileServerAdvice = "The file server has failed to answer, or has lost the node's file locks, so the data may " +
	"well be intact. Check the server and the network, mount the share anew, and start the node again: see " +
	"docs/how-to/disks.md."

// isFileServerFailure reports whether err is a disk failure on a network share. A failed sync may name no file, and is
// then put down to the data directory.
func isFileServerFailure(err error, dataDir string) bool {
	cause := cmp.Or(findIOError(err), &fs.PathError{Path: dataDir})
	return IsDiskFailure(err) && !durable.IsOutOfSpace(err) && diskfs.LookUpMount(absolutePath(cause.Path)).IsRemote()
}

// ExplainConfigReadError returns the refusal for a configuration file that its drive has failed to read. That file is
// often in the data directory, and is then the first to meet a fault.
func ExplainConfigReadError(err error) error {
	if isFileServerFailure(err, "") {
		return refusal.New(codeDiskUnreadable, err, fileServerAdvice)
	}
	return refusal.New(codeDiskUnreadable, err, readFailureAdvice...)
}

// explainReadFailure returns the refusal for an error for which isReadFailure holds.
func explainReadFailure(ctx context.Context, opts Options, err error) error {
	steps := slices.Clone(readFailureAdvice)

	// The small files are rebuilt, or get their own advice, once they are on a copy of the disk.
	if slices.Contains(bolt.FilePaths(metadataName), filepath.Base(findIOError(err).Path)) {
		consequence := codeMetadataLost
		if errors.Is(err, wal.ErrUnreadable) {
			consequence = codeMetadataOutdated
		}
		steps = append(steps,
			"Follow the remaining steps only if none of this helps, because they give up the unreadable part.")
		steps = append(steps, newAdvisor(ctx, opts).adviseOn(consequence)...)
	}
	return refusal.New(codeDiskUnreadable, err, steps...)
}
