package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"granary/core/cluster/membership"
	"granary/core/lib/kv"
	"granary/core/node"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon/internal/adminsock"
	"granary/prod/internal/daemon/internal/formatfile"
	"granary/prod/internal/daemon/internal/provision"
	"granary/prod/internal/diskfs"
	"granary/prod/internal/durable"
	"granary/prod/internal/encryption"
	"granary/prod/internal/point"
)

// Errors from opening a data directory, for use with errors.Is.
var (
	ErrInUse            = errors.New("data directory is in use")
	ErrFormat           = node.ErrFormat
	ErrNotDataDir       = errors.New("not a data directory")
	ErrWrongDataDirKind = errors.New("wrong kind of data directory")
	ErrWrongOwner       = errors.New("data directory is owned by another user")
)

// File names in a data directory.
const (
	formatName   = formatfile.Name
	versionName  = "VERSION" // version of the program that ran last
	lockName     = "LOCK"
	keyName      = "node.key"
	metadataName = "metadata.db"
	diskName     = "DISK"
	blocksName   = "blocks"
	devName      = "dev.json"
	socketName   = adminsock.Name
	configName   = "granary.toml"
	spareKeyName = keyName + ".spare"
	lastRunName  = "LASTRUN" // see lastRun
	holdName     = "HOLD"    // see recoveryHold
	// damagedSuffix is appended to the name of a key file that has been replaced.
	damagedSuffix = ".damaged"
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

// openDataDir locks the data directory for a node of the given kind, if the inspection allows a start. Only then does
// it initialize a new directory, or rebuild the small files of an existing one.
//
// Errors: ErrInUse, ErrWrongDataDirKind, ErrWrongOwner, those of inspectFiles, inspection.problem, and a refusal to
// create the store that create describes.
func openDataDir(ctx context.Context, c config.Config, kind string, create config.Init) (*inspection, error) {
	check := func(in *inspection) error {
		if err := in.checkStart(true); err != nil || in.kind != "" || !create.Requested {
			return err
		}
		return provision.Request{Init: create, Config: c}.CheckCanBegin(listBlockDirs(c.Data))
	}

	in, err := inspectFiles(c)
	if err == nil && in.kind == "" { // a refusal must not even create the directory, which may be a mount point
		err = check(in)
	}
	if err == nil {
		in, err = lockAndInspect(ctx, c, createDataDir)
	}
	if err != nil {
		return nil, err
	}
	if in.kind != "" {
		if err := checkDataDirKind(in.kind, kind); err != nil {
			return nil, errors.Join(fmt.Errorf("open data directory %s: %w", in.path, err), in.close())
		}
	}

	if err := check(in); err != nil {
		return nil, errors.Join(err, in.close())
	}
	if err := errors.Join(in.initialize(kind, create.Requested), in.rebuildFiles()); err != nil {
		return nil, errors.Join(err, in.close())
	}
	return in, nil
}

// checkStart returns the reason why a node cannot start in the directory, if there is one. mayBeLate is as for
// checkAnyDiskUsable.
func (in *inspection) checkStart(mayBeLate bool) error {
	if in.problem != nil {
		return in.problem
	}
	dir := *in.dataDir
	if dir.key == nil && in.config.Encryption.KeyFile != "" {
		dir.key = newDataKey() // like the one that the first start will create, it fits no existing disk
	}
	return dir.checkDisksUsable(in.config.Data, mayBeLate)
}

// initialize writes the FORMAT file of a new directory. creating is formatfile.File.Creating.
func (in *inspection) initialize(kind string, creating bool) error {
	if in.kind != "" {
		return nil
	}
	in.kind = kind
	return formatfile.File{StoreFormat: node.InitialFormat(), Kind: kind, Creating: creating}.Write(in.path)
}

// lockAndInspect calls prepare with the directory's path, locks the directory, and inspects it completely. The caller
// has made sure with inspectFiles that the directory is not somebody else's.
func lockAndInspect(ctx context.Context, c config.Config, prepare func(path string) error) (*inspection, error) {
	locked := &dataDir{path: c.Data.Dir}
	err := prepare(locked.path)
	if err == nil {
		err = locked.takeLock()
	}
	if err != nil {
		return nil, fmt.Errorf("open data directory %s: %w", locked.path, err)
	}
	in, err := inspectFiles(c) // again, because the last holder of the lock may have changed the files
	if err != nil {
		return nil, errors.Join(err, locked.close())
	}
	in.lock = locked.lock
	in.inspectStore(ctx)
	return in, nil
}

// lockExistingDataDir locks and inspects an existing data directory of any kind, even a damaged one. It modifies no
// file but the lock.
//
// Errors: ErrInUse, ErrWrongOwner, and those of inspectFiles.
func lockExistingDataDir(ctx context.Context, c config.Config) (*inspection, error) {
	in, err := inspectFiles(c)
	if err != nil {
		return nil, err
	}
	if in.kind != "" {
		return lockAndInspect(ctx, c, checkOwner)
	}
	if in.problem != nil {
		return nil, in.problem
	}
	return nil, fmt.Errorf("open data directory %s: %w: it has no %s file", in.path, ErrNotDataDir, formatName)
}

func checkDataDirKind(have, want string) error {
	switch {
	case have == want:
		return nil
	case have == formatfile.KindDev:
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
		if diskfs.IsIgnorable(e.Name()) {
			continue
		}
		switch e.Name() {
		case lockName, configName, formatName + ".tmp", configName + ".tmp":
		case keyName, spareKeyName, dataKeyName: // a node that lost its disk may keep its identity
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
func (dd *dataDir) takeLock() error {
	file, err := os.OpenFile(filepath.Join(dd.path, lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}

	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil {
		dd.lock = file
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
	name := lookUpUserName(int(owner.Uid))
	return fmt.Errorf("%w: its owner is %s, but this process runs as root: start the node as a service "+
		"(systemctl start granary), or run this command as that user (sudo -u %s); %s", ErrWrongOwner, name, name,
		adviseContainerUser(owner))
}

func (dd *dataDir) filePath(name string) string { return filepath.Join(dd.path, name) }

func (dd *dataDir) close() error { return dd.lock.Close() }

// writeDurable atomically and durably writes a file that only its owner can read.
func writeDurable(path, content string) error {
	return durable.WriteFile(path, []byte(content),
		func(step string) error { return point.Pass("daemon/file-" + step) })
}

// DataFormat is the format of the data directories that this build creates.
const DataFormat = node.DataFormat

// raiseLevel locks the programs that do not support a feature level out of the directory.
func (dd *dataDir) raiseLevel(level membership.FeatureLevel) error {
	return formatfile.Update(dd.path, func(file *formatfile.File) { file.Level = max(file.Level, level) })
}

// admitStore checks the format of a metadata store that may have been copied from elsewhere, and raises the
// directory's level to the store's.
func (dd *dataDir) admitStore(store kv.Store) error {
	var format node.StoreFormat
	err := store.View(func(r kv.Reader) (err error) {
		format, err = node.ReadStoreFormat(r, membership.LevelMax)
		return err
	})
	if err != nil {
		return err
	}
	if file, err := formatfile.Read(dd.path); err != nil || file.Level >= format.Level {
		return err
	}
	return dd.raiseLevel(format.Level)
}
