package fscheck

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"granary/prod/internal/network/tcp"
	"granary/prod/internal/storage/datadir/adminsock"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/refusal"
	"granary/prod/internal/system/durable"
)

// The codes of refusals that concern a file system rather than the files on it.
const (
	CodeDiskFull              refusal.Code = "disk-full"
	CodeDiskReadOnly          refusal.Code = "disk-read-only"
	codeFileSystemUnsupported refusal.Code = "file-system-unsupported"
)

// ReadOnlyAdvice follows an error from a read-only file system.
const ReadOnlyAdvice = "The file system is read-only. If the kernel's log shows errors, repair it first. Then " +
	"mount it read-write, and start the node again. granary salvage can copy objects out without writing to it. " +
	"If only the systemd service cannot write there, the cause is its sandbox: run sudo systemctl edit granary, and " +
	"add the directory to ReadWritePaths under [Service]."

// unsupportedErrors are the errors with which file systems reject what they do not implement.
var unsupportedErrors = []error{errors.ErrUnsupported, os.ErrPermission, syscall.ENODEV, syscall.EINVAL,
	syscall.ENOLCK, syscall.EIO, tcp.ErrKeyExposed}

// ExplainError adds the remedy and the code to an error from a start that was caused by a read-only, full or
// unsuitable file system. Other errors are returned unchanged.
func ExplainError(err error, dataDir string, blockDirs []string) error {
	const startAgain = ", or enlarge the file system. Then start the node again."
	is := func(target error) bool { return errors.Is(err, target) }
	switch {
	case refusal.CodeOf(err) != "":
		return err
	case is(syscall.EROFS):
		return refusal.New(CodeDiskReadOnly, err, ReadOnlyAdvice)
	case is(syscall.ENOSPC) && diskfs.CheckInodes(dataDir, 0) != nil:
		return refusal.New(CodeDiskFull, err, "The file system is out of inodes, as df -i shows. Delete files of "+
			"other programs"+startAgain)
	case durable.IsOutOfSpace(err):
		return refusal.New(CodeDiskFull, err, "The disk or its quota is full. Stop whatever is filling it, and "+
			"raise the quota, delete files of other programs"+startAgain+SnapshotAdvice)
	case !slices.ContainsFunc(unsupportedErrors, is):
		return err
	}

	// The errors are ambiguous, so try each feature by itself. A start that succeeds does not pay for this.
	dirs, features := append([]string{dataDir}, blockDirs...), dataDirFeatures
	for _, dir := range dirs {
		if missing := findMissingFeatures(dir, features); len(missing) > 0 {
			return refusal.New(codeFileSystemUnsupported, err,
				fmt.Sprintf("The file system of %s lacks %s.", dir, strings.Join(missing, " and ")),
				"Move that directory to a file system such as ext4 or XFS, or change the options of its mount: see "+
					"docs/how-to/disks.md.")
		}
		features = blockDirFeatures
	}
	return err
}

// SnapshotAdvice follows the advice about a full file system.
const SnapshotAdvice = " On ZFS and Btrfs, snapshots keep the space of deleted files."

// UnionDanger explains why a union of disks is unsupported.
const UnionDanger = "A union can lose acknowledged data in a power cut, and hides the absence of one of its disks."

// RefuseUnion returns a refusal if a directory, which need not exist, is on a union of disks. It is meant for those
// that hold no data yet.
func RefuseUnion(dir string) error {
	if !diskfs.FindFileSystem(dir).IsUnion() {
		return nil
	}
	examples := "/mnt/cache and /mnt/disk1 in place of Unraid's /mnt/user, or the branches of a mergerfs pool"
	if branches := diskfs.ListBranches(dir); len(branches) > 0 {
		examples = strings.Join(branches, " or ")
	}
	return refusal.New(codeFileSystemUnsupported, fmt.Errorf("%s is on a union of disks, such as mergerfs", dir),
		UnionDanger, "Use directories on the disks themselves, such as those in "+examples+": one for the data "+
			"directory, and one on each disk in data.disks. For a container, mount those as its volumes. See "+
			"docs/how-to/disks.md.")
}

// fileSystemFeature is something that a node needs from a file system.
type fileSystemFeature struct {
	name string
	// works tries the feature on or beside a scratch file, which has one byte and is open for reading and writing.
	works func(scratch *os.File) bool
}

var (
	blockDirFeatures = []fileSystemFeature{{"file locks", canLock}, {"durable renames", canReplaceDurably}}
	dataDirFeatures  = slices.Concat(blockDirFeatures, []fileSystemFeature{{"shared memory maps (mmap)", canMap},
		{"Unix permissions", canRestrict}, {"Unix sockets", canListen}})
)

// findMissingFeatures returns the names of the features that do not work in dir. It returns nil if not even an
// ordinary file can be written there.
func findMissingFeatures(dir string, features []fileSystemFeature) (missing []string) {
	temp, err := os.MkdirTemp(dir, diskfs.ScratchPrefix)
	if err != nil {
		return nil
	}
	defer os.RemoveAll(temp)

	scratch, err := os.CreateTemp(temp, "")
	if err != nil {
		return nil
	}
	defer scratch.Close()

	if _, err := scratch.Write([]byte{0}); err != nil {
		return nil
	}
	for _, f := range features {
		if !f.works(scratch) {
			missing = append(missing, f.name)
		}
	}
	return missing
}

func canLock(f *os.File) bool {
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
}

// canReplaceDurably gives the file system the benefit of the doubt after an I/O error, which points to the drive.
func canReplaceDurably(f *os.File) bool {
	err := durable.WriteFile(f.Name()+".new", nil, func(string) error { return nil })
	return err == nil || errors.Is(err, syscall.EIO)
}

// canMap uses the file as bbolt does: it writes with system calls, and reads through the map.
func canMap(f *os.File) bool {
	mapped, err := syscall.Mmap(int(f.Fd()), 0, 1, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		return false
	}
	defer syscall.Munmap(mapped)
	_, err = f.WriteAt([]byte{1}, 0)
	return err == nil && mapped[0] == 1
}

func canRestrict(f *os.File) bool {
	if f.Chmod(0o600) != nil {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode().Perm()&0o077 == 0
}

func canListen(f *os.File) bool {
	return adminsock.WithShortPath(filepath.Join(filepath.Dir(f.Name()), adminsock.Name), func(path string) error {
		l, err := net.Listen("unix", path)
		if err != nil {
			return err
		}
		return l.Close()
	}) == nil
}
