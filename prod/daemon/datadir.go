package daemon

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"granary/core/node"
	"granary/prod/config"
	"granary/prod/internal/durable"
	"granary/prod/internal/encryption"
	"granary/prod/point"
)

// Errors from opening a data directory, for use with errors.Is.
var (
	ErrInUse            = errors.New("data directory is in use")
	ErrFormat           = node.ErrFormat
	ErrNotDataDir       = errors.New("not a data directory")
	ErrWrongDataDirKind = errors.New("wrong kind of data directory")
	ErrWrongOwner       = errors.New("data directory is owned by another user")
)

// Kinds of data directories.
const (
	kindNode = "node" // a current or future cluster member
	kindDev  = "dev"  // created by --dev
)

// File names in a data directory.
const (
	formatName   = "FORMAT"
	versionName  = "VERSION" // version of the program that ran last
	lockName     = "LOCK"
	keyName      = "node.key"
	metadataName = "metadata.db"
	diskName     = "DISK"
	blocksName   = "blocks"
	devName      = "dev.json"
	socketName   = "admin.sock"
	configName   = "granary.toml"
	// restoredName is the store that a restore is preparing.
	restoredName = metadataName + ".restored.tmp"
	// snapshotsName is a subdirectory.
	snapshotsName = "snapshots"
)

// dataDir is a data directory locked by this process.
type dataDir struct {
	path string
	lock *os.File
	key  *encryption.Key // the data key; nil if the directory is not encrypted

	wrappedKey []byte // key, encrypted with a master key
}

// openDataDir locks a data directory of the given kind. It initializes the directory if it is missing or
// empty.
//
// Errors: ErrInUse, ErrFormat, ErrNotDataDir, ErrWrongDataDirKind, ErrWrongOwner, or a file system error.
func openDataDir(path, kind string) (*dataDir, error) {
	f, err := acquireDataDir(path, kind)
	if err != nil {
		return nil, fmt.Errorf("open data directory %s: %w", path, err)
	}
	return f, nil
}

func acquireDataDir(path, kind string) (*dataDir, error) {
	have, err := readDataDirKind(path)
	if err != nil {
		return nil, err
	}
	if have == "" {
		if err := checkNoUnrelatedFiles(path); err != nil {
			return nil, err
		}
	}
	if err := createDataDir(path); err != nil {
		return nil, err
	}
	f := &dataDir{path: path}
	if err := f.takeLock(); err != nil {
		return nil, err
	}
	if have, err = readDataDirKind(path); err == nil && have == "" { // check again while holding the lock
		have, err = kind, formatFile{StoreFormat: node.InitialFormat(), kind: kind}.write(path)
	}
	if err == nil {
		err = checkDataDirKind(have, kind)
	}
	if err != nil {
		f.lock.Close()
		return nil, err
	}
	return f, nil
}

// lockExistingDataDir locks an existing data directory of any kind. It modifies only the lock file.
//
// Errors: ErrNotDataDir, ErrInUse, ErrFormat, ErrWrongEncryptionKey, ErrWrongOwner, or a file system error.
func lockExistingDataDir(c config.Config) (*dataDir, error) {
	path := c.Data.Dir
	kind, err := readDataDirKind(path)
	if err == nil && kind == "" {
		err = fmt.Errorf("%w: it has no %s file", ErrNotDataDir, formatName)
	}
	f := &dataDir{path: path}
	if err == nil {
		err = checkOwner(path)
	}
	if err == nil {
		err = f.takeLock()
	}
	if err != nil {
		return nil, fmt.Errorf("open data directory %s: %w", path, err)
	}
	if _, err := readFormatFile(path); err != nil { // the last holder of the lock may have raised the level
		return nil, errors.Join(err, f.close())
	}
	if err := f.loadDataKeyReadOnly(c.Encryption); err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

func checkDataDirKind(have, want string) error {
	switch {
	case have == want:
		return nil
	case have == kindDev:
		return fmt.Errorf("%w: it holds a --dev store; start it with granary server --dev, make it the first "+
			"node of a cluster with granary init, or choose another directory with --data", ErrWrongDataDirKind)
	}
	return fmt.Errorf("%w: it belongs to a cluster node; start it without --dev, or choose another directory "+
		"with --data", ErrWrongDataDirKind)
}

// checkNoUnrelatedFiles rejects a directory without a FORMAT file if it contains files other than those that may exist
// before the first start.
func checkNoUnrelatedFiles(path string) error {
	entries, err := os.ReadDir(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		switch e.Name() {
		case lockName, configName, formatName + ".tmp", "lost+found":
		case keyName, dataKeyName: // a node that lost its disk may keep its identity
		default:
			return fmt.Errorf("%w: it contains %q but no %s file: choose an empty directory", ErrNotDataDir, e.Name(),
				formatName)
		}
	}
	return nil
}

// createDataDir creates the directory if it is missing, and restricts it to its owner.
func createDataDir(path string) error {
	if err := durable.MkdirAll(filepath.Dir(filepath.Clean(path))); err != nil {
		return err
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	if err := checkOwner(path); err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return fmt.Errorf("%w: it is a file", ErrNotDataDir)
	}
	if info.Mode().Perm()&0o077 != 0 {
		if err := os.Chmod(path, 0o700); err != nil {
			return fmt.Errorf("other users can read it, and its permissions cannot be changed: %w", err)
		}
	}
	err = durable.SyncDir(filepath.Dir(filepath.Clean(path)))
	if errors.Is(err, os.ErrPermission) {
		return nil // the parent directory belongs to another user
	}
	return err
}

// takeLock acquires the lock file, which stays locked until close or process exit.
func (f *dataDir) takeLock() error {
	file, err := os.OpenFile(filepath.Join(f.path, lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil {
		f.lock = file
		file.Truncate(0)
		fmt.Fprintf(file, "%d\n", os.Getpid())
		return nil
	}
	holder, _ := io.ReadAll(io.LimitReader(file, 20))
	file.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return fmt.Errorf("%w by process %s: stop that process first, or query it with granary status", ErrInUse,
			strings.TrimSpace(string(holder)))
	}
	return fmt.Errorf("lock %s: %w", file.Name(), err)
}

// checkOwner prevents root from writing to another user's data directory, because that user could not read
// the new files.
func checkOwner(path string) error {
	info, err := os.Stat(path)
	if err != nil || os.Geteuid() != 0 {
		return err
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || owner.Uid == 0 {
		return nil
	}
	name := strconv.Itoa(int(owner.Uid))
	if u, err := user.LookupId(name); err == nil {
		name = u.Username
	}
	return fmt.Errorf("%w: its owner is %s, but this process runs as root: start the node as a service "+
		"(systemctl start granary), or run this command as that user (sudo -u %s)", ErrWrongOwner, name, name)
}

func (f *dataDir) filePath(name string) string { return filepath.Join(f.path, name) }

func (f *dataDir) close() error { return f.lock.Close() }

// writeDurable atomically and durably writes a file that only its owner can read.
func writeDurable(path, content string) error {
	return durable.WriteFile(path, []byte(content),
		func(step string) error { return point.Pass("daemon/file-" + step) })
}
