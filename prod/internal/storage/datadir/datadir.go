package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/rt"
	"granary/prod/internal/storage/datadir/internal/formatfile"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/otherstore"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/encryption"
	"granary/prod/internal/system/failpoint"
)

// Errors from opening a data directory, for use with errors.Is.
var (
	ErrInUse            = errors.New("data directory is in use")
	ErrFormat           = node.ErrFormat
	ErrNotDataDir       = errors.New("not a data directory")
	ErrWrongDataDirKind = errors.New("wrong kind of data directory")
	ErrWrongOwner       = errors.New("data directory is owned by another user")
)

// DevCredentialsName is the file in a data directory that holds the access key of a --dev store.
const DevCredentialsName = "dev.json"

// File names in a data directory.
const (
	formatName   = formatfile.Name
	versionName  = "VERSION" // version of the program that ran last
	lockName     = "LOCK"
	keyName      = "node.key"
	metadataName = "metadata.db"
	diskName     = "DISK"
	blocksName   = "blocks"
	devName      = DevCredentialsName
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

// taskTimeout is how long an offline command waits for canceled tasks to exit.
const taskTimeout = 5 * time.Second

// dataDir gives access to the files of a data directory.
type dataDir struct {
	path   string
	tuning Tuning          // with its defaults
	lock   *dirLock        // nil unless this process has locked the directory
	key    *encryption.Key // the data key; nil if the directory is not encrypted

	wrappedKey []byte            // key, encrypted with a master key
	masterKeys []*encryption.Key // see Options.MasterKeys
}

// requireDataDir returns an error unless the directory has been initialized. It may be damaged.
func (in *Inspection) requireDataDir() error {
	in.assertComplete()
	if in.kind != "" {
		return nil
	}
	if in.problem != nil {
		return in.problem
	}
	return fmt.Errorf("open data directory %s: %w: it has no %s file", in.path, ErrNotDataDir, formatName)
}

// claim prepares for writing to a directory that need not exist yet. It creates the directory and restricts it to its
// owner. If Inspect has not locked it, claim does, and renews the inspection. It refuses to put the first data on a
// union of disks.
func (in *Inspection) claim(ctx context.Context) error {
	in.assertComplete()
	if err := in.checkUnusedDataDir(); err != nil {
		return err
	}
	if err := createDataDir(in.path); err != nil {
		return fmt.Errorf("open data directory %s: %w", in.path, err)
	}
	if in.lock != nil {
		return nil
	}
	return in.lockAndInspect(ctx)
}

// assertComplete keeps a command from using a store that it has neither locked nor examined.
func (in *Inspection) assertComplete() {
	if in.opts.Depth != Complete {
		rt.Break("a command needs a complete inspection of %s, but its depth is %d", in.path, in.opts.Depth)
	}
}

// initialize writes the FORMAT file of a new directory. creating is formatfile.File.Creating.
func (in *Inspection) initialize(kind string, creating bool) error {
	if in.kind != "" {
		return nil
	}
	in.kind = kind
	return formatfile.File{StoreFormat: node.InitialFormat(), Kind: kind, Creating: creating}.Write(in.path)
}

// rebuildFiles carries out the repairs. A damaged key file is kept, because it may be the intact key of another node.
func (in *Inspection) rebuildFiles() error {
	for _, r := range in.listRepairs() {
		path := in.filePath(r.name)
		if old, err := os.ReadFile(path); err == nil && len(old) > 0 && r.name != formatName {
			if err := writeDurable(path+damagedSuffix, string(old)); err != nil {
				return err
			}
		}
		if err := writeDurable(path, r.content()); err != nil {
			return err
		}
	}
	return nil
}

// checkNoUnrelatedFiles rejects a directory without a FORMAT file if it contains files other than those that may exist
// before the first start.
func checkNoUnrelatedFiles(path string) error {
	if err := otherstore.CheckDir(path); err != nil {
		return fmt.Errorf("%w: %w\nChoose an empty directory for granary", ErrNotDataDir, err)
	}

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
	if err := checkOwner(dd.path); err != nil {
		return err
	}
	file, err := os.OpenFile(filepath.Join(dd.path, lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}

	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil {
		dd.lock = dd.newDirLock(file)
		return nil
	}

	holder, _ := readLockFile(file)
	file.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return fmt.Errorf("%w by process %s: stop that process first, or query it with granary status", ErrInUse,
			holder)
	}
	return fmt.Errorf("lock %s: %w", file.Name(), err)
}

// checkOwner prevents root from writing to another user's data directory, because that user could not read
// the new files.
func checkOwner(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return nil
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || owner.Uid == 0 {
		return nil
	}
	name := lookUpUserName(int(owner.Uid))
	return fmt.Errorf("%w: its owner is %s, but this process runs as root: start the node as a service "+
		"(sudo systemctl start granary), or run this command as that user (sudo -u %s)%s", ErrWrongOwner, name, name,
		adviseContainerUser(owner))
}

func (dd *dataDir) filePath(name string) string { return filepath.Join(dd.path, name) }

// writeDurable atomically and durably writes a file that only its owner can read.
func writeDurable(path, content string) error { return writeDurableIn(durable.Dir{}, path, content) }

func writeDurableIn(dir durable.Dir, path, content string) error {
	return dir.WriteFile(path, []byte(content),
		func(step string) error { return failpoint.Pass("datadir/file-" + step) })
}

// DataFormat is the format of the data directories that this build creates.
const DataFormat = node.DataFormat

// raiseLevel locks the programs that do not support a feature level out of the directory.
func (dd *dataDir) raiseLevel(level membership.FeatureLevel) error {
	if err := dd.checkPresence(); err != nil {
		return err
	}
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
	file, err := formatfile.Read(dd.path)
	if err != nil {
		return err
	}
	if file.Level >= format.Level {
		return nil
	}
	return dd.raiseLevel(format.Level)
}

// IsDevDataDir reports whether a data directory holds a --dev store.
func IsDevDataDir(data string) bool {
	kind, err := formatfile.ReadKind(data)
	return err == nil && kind == formatfile.KindDev
}

// HoldsNode reports whether a directory has the FORMAT file, the key or the metadata of a node, intact or not.
func HoldsNode(data string) bool { return hasAnyEntry(data, formatName, keyName, metadataName) }

// ConvertDevDataDir permanently converts the data directory of a running --dev store into a cluster node's.
func ConvertDevDataDir(data string) error {
	return formatfile.Update(data, func(f *formatfile.File) { f.Kind = formatfile.KindNode })
}
