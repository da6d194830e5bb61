package diskfs

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/prod/internal/storage/pack"
	"granary/prod/internal/storage/warmup"
	"granary/prod/internal/system/durable"
)

// Errors that Open returns in addition to those of block.Disk, for use with errors.Is.
var (
	ErrWrongDisk = errors.New("not the expected disk")
	ErrNotEmpty  = errors.New("directory contains unrelated files")
	ErrInUse     = errors.New("disk in use by another process")
)

// ID is the random identity of a disk. The zero ID means no disk.
type ID [16]byte

// String returns the ID in hexadecimal.
func (id ID) String() string { return hex.EncodeToString(id[:]) }

// ParseID parses an ID in the format of String.
func ParseID(s string) (id ID, err error) {
	if raw, err := hex.DecodeString(s); err == nil && len(raw) == len(id) {
		return ID(raw), nil
	}
	return id, fmt.Errorf("disk ID %q: expected %d hexadecimal digits", s, 2*len(id))
}

const lockName = "LOCK"

// SnapshotPath returns the path of the metadata snapshot that a node may keep on the disk in root.
func SnapshotPath(root string) string { return filepath.Join(root, "snapshot", "metadata.db") }

// Open locks the disk in opts.Root, creating it if opts allow that. It completes or removes the temporary files of
// interrupted writes, and makes all visible blocks durable. An existing disk that cannot be changed is opened for
// reads (rule 7).
//
// Errors: ErrWrongDisk, ErrNotEmpty, ErrInUse, block.ErrDiskFull, block.ErrDisk. After the first two, the
// directory is unmodified.
//
// Cost: 256 syncs of mostly clean directories, which take tens of milliseconds, and that of pack.Open.
func Open(env rt.Env, opts Options) (*Disk, error) {
	if opts.Root == "" {
		return nil, errors.New("open disk: no directory given")
	}
	d := &Disk{env: env, opts: opts, cache: pack.CacheLimiter{IsMemoryScarce: opts.IsMemoryScarce}}
	d.writes, d.reads = make(chan struct{}, WritesMax), make(chan struct{}, ReadsMax)
	opened := false
	defer func() {
		if !opened { // also if the goroutine exits inside open
			_ = closeFile(d.lock)
		}
	}()
	if err := d.open(); err != nil {
		return nil, fmt.Errorf("open disk %s: %w", opts.Root, err)
	}
	opened = true
	return d, nil
}

// Check returns the error with which Open would reject the directory in opts.Root as the wrong disk or as not empty.
// It takes no lock and modifies nothing.
func Check(opts Options) error {
	if err := (&Disk{opts: opts}).checkRoot(byPath); err != nil {
		return fmt.Errorf("disk %s: %w", opts.Root, err)
	}
	return nil
}

// checkRoot derives the disk's key, and checks that the directory holds the expected disk or can become a new one.
func (d *Disk) checkRoot(dir durable.Dir) error {
	d.key = d.opts.Encryption.DeriveSubkey("blocks")
	m, err := readMarker(dir, d.opts.Root)
	switch {
	case err != nil:
		return err
	case m.id != ID{}:
		return d.verifyMarker(m)
	case d.opts.ID != ID{}:
		return fmt.Errorf("%w: no %s file, expected disk %s: check that it is mounted", ErrWrongDisk, markerName,
			d.opts.ID)
	case d.opts.ReadOnly:
		return fmt.Errorf("%w: the directory has no %s file", ErrWrongDisk, markerName)
	}
	return d.checkNoUnrelatedFiles()
}

func (d *Disk) open() error {
	if err := d.checkRoot(byPath); err != nil {
		return err
	}

	// The disk can be unmounted at any step. Through its path, it would then look like a new disk, or like one without
	// packs. So the directory is opened once, checked again, and used through its descriptor (rule 8).
	dir, err := d.claimRoot()
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := d.checkRoot(dir); err != nil {
		return err
	}
	d.evictCache(dir)
	if err := d.lockAndPrepare(dir); err != nil {
		return err
	}

	d.mount, _ = FindMountPoint(d.opts.Root) // the disk works without it
	d.fileSystem = LookUpMount(d.mount)
	d.device = findBlockDevice(filepath.Join(d.opts.Root, markerName))
	d.quota = d.opts.MetadataQuota
	if !d.quota.Covers(d.opts.Root) {
		d.quota = &Quota{Dir: filepath.Join(d.opts.Root, "tmp")}
	}
	if err := d.openPacks(dir); err != nil {
		return err
	}
	return d.checkSameRoot(byPath)
}

// lockAndPrepare locks the disk, prepares its directories, and verifies or writes its DISK file.
func (d *Disk) lockAndPrepare(dir durable.Dir) error {
	lockErr := d.acquireLockFile(dir)
	m, err := readMarker(dir, d.opts.Root) // read again while holding the lock
	d.id = m.id
	d.format.Store(int32(m.format))
	if err = cmp.Or(d.fallBackToReadOnly(lockErr), err); err != nil {
		return err
	}
	if d.opts.ReadOnly {
		_ = d.markReadOnly(errors.New("it was opened for inspection"))
		return d.verifyMarker(m)
	}

	if lockErr == nil {
		if err := d.fallBackToReadOnly(d.prepareDirs(dir)); err != nil {
			return wrapDiskError(err)
		}
	}
	if isNew := d.id == (ID{}) && d.opts.ID == (ID{}); isNew {
		return d.writeMarker(dir)
	}
	if err := d.verifyMarker(m); err != nil {
		return err
	}
	return d.updateWrappedKey(dir, m)
}

func (d *Disk) verifyMarker(m diskMarker) error {
	if d.opts.ID != (ID{}) && d.opts.ID != m.id {
		return fmt.Errorf("%w: found disk %s, expected %s: check whether two mount points were swapped",
			ErrWrongDisk, m.id, d.opts.ID)
	}
	if d.key == nil && m.keyCheck == nil {
		return nil
	}
	if m.keyCheck == nil {
		return fmt.Errorf("%w: the disk is not encrypted, but this node is: empty the disk", ErrWrongDisk)
	}
	if d.key == nil {
		return fmt.Errorf("%w: the disk is encrypted, but this node is not: set encryption.key_file, or restore "+
			"its data directory; empty the disk only if you do not need its blocks", ErrWrongDisk)
	}

	if id, err := d.key.Decrypt(nil, m.keyCheck, nil); err != nil || string(id) != string(m.id[:]) {
		return fmt.Errorf("%w: the disk is encrypted with the key of another data directory, or its %s file "+
			"is damaged", ErrWrongDisk, markerName)
	}
	return nil
}

// ScratchPrefix begins the names of the temporary directories with which a start tests a file system.
const ScratchPrefix = ".granary-check-"

// AllowUnmountedMarker is the entry of a new block directory, or of its ReplacementMarker, that permits it to be on no
// disk of its own.
const AllowUnmountedMarker = "allow-unmounted"

// IsIgnorable reports whether a directory counts as empty in spite of an entry with the given name. That is so for
// lost+found, AllowUnmountedMarker, and a scratch directory, which a process leaves behind if it is killed in a test.
func IsIgnorable(name string) bool {
	return name == "lost+found" || name == AllowUnmountedMarker || strings.HasPrefix(name, ScratchPrefix)
}

// checkNoUnrelatedFiles rejects a directory without a DISK file, unless it contains only files from an interrupted
// Open.
func (d *Disk) checkNoUnrelatedFiles() error {
	ours := map[string]bool{"blocks": true, "tmp": true, lockName: true, ReplacementMarker: true}
	entries, err := os.ReadDir(d.opts.Root)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return wrapDiskError(err)
	}

	for _, e := range entries {
		if e.Name() == packsName {
			return fmt.Errorf("%w: found packs, but no %s file: restore that file", ErrNotEmpty, markerName)
		}
		if !ours[e.Name()] && !IsIgnorable(e.Name()) {
			return fmt.Errorf("%w: found %q but no %s file: choose an empty directory", ErrNotEmpty, e.Name(),
				markerName)
		}
	}

	shards, err := os.ReadDir(filepath.Join(d.opts.Root, "blocks"))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return wrapDiskError(err)
	}
	for _, shard := range shards {
		inside, err := os.ReadDir(filepath.Join(d.opts.Root, "blocks", shard.Name()))
		if err != nil && !shard.Type().IsRegular() {
			return wrapDiskError(err)
		}
		if len(inside) > 0 {
			return fmt.Errorf("%w: found blocks, such as %s, but no %s file: restore that file", ErrNotEmpty,
				inside[0].Name(), markerName)
		}
	}
	return nil
}

// syncParent syncs the parent of the disk's directory, in case an interrupted Open created the directory. An
// unreadable parent is not an error: both directories were then created by another user.
func (d *Disk) syncParent() error {
	err := syncDir(byPath, filepath.Dir(filepath.Clean(d.opts.Root)))
	if errors.Is(err, os.ErrPermission) {
		return nil
	}
	return err
}

// acquireLockFile sets d.lock, which stays locked until Close or process exit. It prefers a descriptor without write
// access, which works on a read-only file system and does not prevent remounting one as such. NFS, however, grants an
// exclusive lock only to writers.
func (d *Disk) acquireLockFile(dir durable.Dir) error {
	f, err := lockFile(dir, filepath.Join(d.opts.Root, lockName), os.O_RDONLY)
	if errors.Is(err, syscall.EBADF) {
		f, err = lockFile(dir, filepath.Join(d.opts.Root, lockName), os.O_RDWR)
	}
	switch {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return ErrInUse
	case err != nil:
		return wrapDiskError(err)
	}
	d.lock = f
	return nil
}

// IsInUse reports whether a process is known to have locked the disk at root. It creates no file.
func IsInUse(root string) bool {
	f, err := byPath.Open(filepath.Join(root, lockName))
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

func lockFile(dir durable.Dir, path string, access int) (*os.File, error) {
	f, err := dir.OpenFile(path, access|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(&os.PathError{Op: "lock", Path: path, Err: err}, f.Close())
	}
	return f, nil
}

// prepareDirs creates missing directories, checks that all are writable, clears away the temporary files, and syncs
// all directories.
func (d *Disk) prepareDirs(dir durable.Dir) error {
	root := d.opts.Root
	paths := []string{filepath.Join(root, "tmp"), filepath.Join(root, "blocks")}
	for first := range blockDirs {
		paths = append(paths, d.blockDir(block.Hash{byte(first)}))
	}
	if _, err := dir.Stat(packDir(root)); err == nil {
		paths = append(paths, packDir(root))
	}

	for _, path := range paths {
		if err := dir.Mkdir(path); err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
		if err := CheckWritable(path, filepath.Join(root, markerName)); err != nil {
			return err
		}
	}
	if err := d.checkPacksWritable(); err != nil {
		return err
	}

	leftovers, err := dir.ListNames(paths[0])
	if err != nil {
		return err
	}

	for _, name := range leftovers {
		if !isTempName(name) {
			continue // it belongs to another program
		}
		if err := d.resolveTempFile(dir, filepath.Join(paths[0], name)); err != nil {
			return err
		}
	}
	return d.syncDirs(dir, append(paths, root))
}

// resolveTempFile completes the write that has left a temporary file, or removes that file (rule 12).
//
// A complete block may have been acknowledged, if the file system has undone its rename although the directory was
// synced. The metadata is not asked, because it may have lost its latest commits too. A block that it does not know is
// removed by the scrub, like that of a write that was interrupted just after its rename.
func (d *Disk) resolveTempFile(dir durable.Dir, temp string) error {
	stem, suffix, _ := strings.Cut(filepath.Base(temp), ".")
	h, isBlock := parseBlockFileName(stem)
	if !isBlock {
		return dir.Remove(temp)
	}

	value, tempErr := d.assessFile(dir, temp, h)
	present, presentErr := d.assessFile(dir, d.blockPath(h), h)
	if err := errors.Join(tempErr, presentErr); err != nil {
		d.env.Warn("keeping a temporary file, because it or its block cannot be read", "file", temp, "err", err)
		number, _ := strconv.ParseUint(suffix, 10, 64)
		d.temps.Store(max(d.temps.Load(), number)) // a new write of the block must not choose this name
		return nil
	}
	if value <= present {
		return dir.Remove(temp)
	}
	return renameFile(dir, temp, d.blockPath(h))
}

// fileValue ranks the files that a disk can have for one block.
type fileValue int

const (
	worthless fileValue = iota // missing, incomplete or corrupt
	intactFragment
	intactCopy
)

// assessFile makes a file durable, and verifies that it holds block h. It bypasses the page cache, where a failed sync
// may have left content that the drive lacks.
func (d *Disk) assessFile(dir durable.Dir, path string, h block.Hash) (fileValue, error) {
	f, err := dir.Open(path)
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ELOOP) { // rule 11
		return worthless, nil
	}
	if err != nil {
		return worthless, err
	}
	defer f.Close()
	info, statErr := f.Stat()
	if err := cmp.Or(statErr, durable.SyncFile(f)); err != nil {
		return worthless, err
	}

	warmup.Evict(f, 0, 0)
	stored, err := d.decodeBlock(h, f, info.Size(), nil)
	switch holding, corruption := local.InspectFile(h, stored); {
	case err != nil || corruption != nil:
		return worthless, err
	case holding.IsCopy():
		return intactCopy, nil
	}
	return intactFragment, nil
}

// isTempName reports whether a Disk creates files with this name in tmp.
func isTempName(name string) bool {
	stem, number, _ := strings.Cut(name, ".")
	_, isBlock := parseBlockFileName(stem)
	_, err := strconv.ParseUint(number, 10, 64)
	isNumberedFile := err == nil && (isBlock || stem+"." == spoolPrefix)
	return name == markerName || isNumberedFile
}

// syncDirs syncs directories concurrently, so that the kernel can commit them together.
func (d *Disk) syncDirs(dir durable.Dir, paths []string) error {
	if d.opts.NoSync {
		return nil
	}
	var wg sync.WaitGroup
	errs := make([]error, len(paths))
	slots := make(chan struct{}, WritesMax)
	for i, path := range paths {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			errs[i] = syncDir(dir, path)
			if errs[i] == nil && d.opts.OnProgress != nil {
				d.opts.OnProgress()
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// writeMarker writes the DISK file, which is the last step of creating a disk. Unless the disk has an ID, it
// draws one. Like updateWrappedKey, it ignores Options.NoSync.
func (d *Disk) writeMarker(dir durable.Dir) error {
	if err := d.syncParent(); err != nil {
		return wrapDiskError(err)
	}
	m := diskMarker{id: d.id, format: formatBlockFiles}
	if _, err := dir.Stat(packDir(d.opts.Root)); err == nil || dir.IsSymlink(packDir(d.opts.Root)) {
		m.format = formatPacks
	}
	if d.wantsChaCha() {
		m.format = formatChaCha
	}
	if m.id == (ID{}) {
		m.id = ID(d.env.Secret(len(ID{})))
	}
	if d.key != nil {
		m.keyCheck, m.wrappedKey = d.key.Encrypt(nil, m.id[:], nil), d.opts.WrappedKey
	}

	temp := filepath.Join(d.opts.Root, "tmp", markerName)
	if err := d.writeTemp(dir, temp, strings.NewReader(m.encode()), true); err != nil {
		return err
	}
	if err := renameFile(dir, temp, filepath.Join(d.opts.Root, markerName)); err != nil {
		return wrapDiskError(err)
	}
	if err := syncDir(dir, d.opts.Root); err != nil {
		return wrapDiskError(err)
	}

	d.id = m.id
	d.format.Store(int32(m.format))
	d.env.Info("initialized a new disk", "root", d.opts.Root, "disk", m.id.String())
	return nil
}

// HasBlocks reports whether a directory, which need not exist, contains a block. It modifies nothing.
func HasBlocks(root string) (bool, error) {
	if found, err := pack.HasData(packDir(root)); found || err != nil {
		return found, err
	}
	d := &Disk{opts: Options{Root: root}}
	for shard := range blockDirs {
		found, err := listBlockDir(d.blockDir(block.Hash{byte(shard)}), byte(shard))
		isUnreadable := err != nil && !errors.Is(err, os.ErrNotExist)
		if len(found) > 0 || isUnreadable {
			return len(found) > 0, err
		}
	}
	return false, nil
}
