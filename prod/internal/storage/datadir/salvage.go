package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"granary/core/cluster/membership"
	"granary/core/lib/kv"
	"granary/core/node"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/datadir/internal/formatfile"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/refusal"
	"granary/prod/internal/storage/salvage"
	"granary/prod/internal/system/encryption"
)

// searchDepth is how far below a given directory Salvage looks, which is enough for var/lib/granary in a subvolume.
const searchDepth = 4

// Salvage writes the objects that remain on the disks of stopped nodes as files. Each path is a data directory, a
// block disk, a directory that contains some of these, or a snapshot file. Salvage modifies none of them, and never
// follows the paths that the nodes have recorded, since the disks may be mounted elsewhere now.
//
// Errors: ErrNotDataDir, ErrInUse, ErrFormat, ErrWrongEncryptionKey, and those of salvage.Run.
func Salvage(ctx context.Context, paths, keyFiles []string, opts salvage.Options) (salvage.Summary, error) {
	f := &sourceFinder{logf: opts.Logf, inspections: map[string]*Inspection{}}
	defer f.unlockAll()
	from, err := f.findSources(ctx, paths, keyFiles, opts.To)
	if code := classifyProblem(err); code != "" {
		err = refusal.New(code, err) // these errors name the remedy, which differs from that for a start
	}
	if err != nil {
		return salvage.Summary{}, err
	}
	return salvage.Run(ctx, from, opts)
}

// sourceFinder turns the paths that an operator names into salvage.Sources.
type sourceFinder struct {
	logf                       func(format string, args ...any)
	dataDirs, disks, snapshots []string               // without symbolic links
	inspections                map[string]*Inspection // of each data directory
	locks                      []*os.File
}

func (f *sourceFinder) findSources(ctx context.Context, paths, keyFiles []string,
	destination string) (from salvage.Sources, err error) {
	for _, path := range paths {
		if err := f.addPath(path); err != nil {
			return from, err
		}
		if dir, err := realPath(path); err == nil && isInside(destination, dir) {
			return from, fmt.Errorf("the destination is inside the source %s: name a folder on another disk", dir)
		}
	}

	for _, dir := range slices.Concat(f.dataDirs, f.disks) {
		if isInside(destination, dir) {
			return from, fmt.Errorf("the destination is inside the source %s: name a folder on another disk", dir)
		}
		if err := f.lockShared(dir); err != nil {
			return from, err
		}
	}
	if err := cmp.Or(salvage.CheckDestination(destination), f.inspectDataDirs(ctx)); err != nil {
		return from, err
	}

	from.Nodes = f.groupStores()
	if len(from.Nodes) == 0 {
		return from, fmt.Errorf("%w: found no metadata, without which blocks have no names and no order: add the "+
			"data directory or the other disks of any node", ErrNotDataDir)
	}
	from.ReadCoverage = func(r kv.Reader) (membership.StoreCoverage, error) {
		c, err := node.ReadStoreCoverage(r, membership.LevelMax)
		if errors.Is(err, node.ErrFormat) {
			err = fmt.Errorf("%w: %w", salvage.ErrUnsupported, err)
		}
		return c, err
	}

	if err := f.addKeysAndDisks(&from, keyFiles); err != nil {
		return from, err
	}
	for i, n := range from.Nodes {
		if len(n.Snapshots) > 1 {
			from.Nodes[i].Snapshots = sortByState(n.Snapshots,
				func(path string) *node.StoreSummary { return peekWithAnyKey(path, from.DataKeys) })
		}
		if n.Store == "" {
			continue
		}
		in := f.inspections[filepath.Dir(n.Store)]
		from.Nodes[i].Outdated = slices.ContainsFunc(append(from.DataKeys, nil),
			func(key *encryption.Key) bool { return in.isOutdatedWith(key, n.Snapshots) })
	}
	return from, nil
}

// inspectDataDirs refuses the directories of other versions. It tolerates a damaged FORMAT file, because the metadata
// store repeats its numbers. The configuration of a directory is unknown, so only its records can be inspected.
func (f *sourceFinder) inspectDataDirs(ctx context.Context) error {
	for _, dir := range f.dataDirs {
		in, err := inspect(ctx, Options{Config: config.Config{Data: config.Data{Dir: dir}}, Depth: RecordsOnly})
		switch {
		case err != nil:
			return err
		case errors.Is(in.formatErr, formatfile.ErrCorrupt):
			f.logf("warning: the %s file of %s is damaged", formatName, dir)
		case in.formatErr != nil:
			f.logf("warning: %s: %v", dir, in.formatErr)
		}
		f.inspections[dir] = in
	}
	return nil
}

// peekWithAnyKey is peekAtStore for a store that is either not encrypted, or encrypted with one of the keys.
func peekWithAnyKey(path string, keys []*encryption.Key) *node.StoreSummary {
	for _, key := range append([]*encryption.Key{nil}, keys...) {
		dir := &dataDir{key: key, tuning: Tuning{}.WithDefaults()}
		if summary := dir.peekAtStore(path); summary != nil {
			return summary
		}
	}
	return nil
}

// isOutdatedWith reports whether a start would refuse the store as outdated, if key is the right data key.
func (in *Inspection) isOutdatedWith(key *encryption.Key, snapshots []string) bool {
	in.key = key
	opts := in.viewOptions()
	opts.Log = in.lastRun.log
	in.store = nil
	err := bolt.ViewFile(in.filePath(metadataName), opts, func(r kv.Reader) (err error) {
		in.store, err = readClusterStore(r)
		return err
	})
	if err == nil && in.store != nil {
		err = in.checkStoreIsCurrent(snapshots)
	}
	predatesCluster := err == nil && in.store == nil && in.lastRun.isInCluster()
	return errors.Is(err, bolt.ErrOutdated) || predatesCluster
}

func (f *sourceFinder) addPath(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if info.Mode().IsRegular() && strings.HasSuffix(path, snapshotSuffix) {
		f.snapshots = append(f.snapshots, path)
		return nil
	}
	if !info.IsDir() {
		return fmt.Errorf("%w: %s: if it is a device or an image, mount it read-only first", ErrNotDataDir, path)
	}
	if !f.searchDir(path, searchDepth) {
		return fmt.Errorf("%w: found no files of granary in %s: check that the disk is mounted, and that this user "+
			"may read it", ErrNotDataDir, path)
	}
	return nil
}

// searchDir adds the data directories and block disks in a directory, and reports whether there are any. No single
// file identifies them, because it may be the one that is lost.
func (f *sourceFinder) searchDir(dir string, depth int) (found bool) {
	if resolved, err := realPath(dir); err == nil {
		dir = resolved
	}
	switch {
	case slices.Contains(f.disks, dir) || slices.Contains(f.dataDirs, dir):
		return true
	case diskfs.HasPacks(dir),
		hasAnyEntry(dir, "blocks/00", "blocks/ff") && hasAnyEntry(dir, diskName, lockName, "tmp"):
		f.disks = append(f.disks, dir)
		return true
	case looksLikeDataDir(dir):
		f.dataDirs = append(f.dataDirs, dir)
		found = true
		depth = 1
	case depth == 0:
		return false
	}

	entries, err := os.ReadDir(dir)
	if err != nil && filepath.Base(dir) != "lost+found" {
		f.logf("warning: %v", err)
	}
	for _, e := range entries {
		if path := filepath.Join(dir, e.Name()); e.Type() == os.ModeSymlink && hasAnyEntry(path, formatName, diskName) {
			f.logf("warning: not following the symbolic link %s: name it as a source to read it", path)
		}
		if e.IsDir() && f.searchDir(filepath.Join(dir, e.Name()), depth-1) {
			found = true
		}
	}
	return found
}

// isInside reports whether a path, which need not exist, is dir or lies below it.
func isInside(path, dir string) bool {
	resolved, err := realPath(path)
	if err != nil {
		return path != filepath.Dir(path) && isInside(filepath.Dir(path), dir)
	}
	return strings.HasPrefix(resolved+"/", dir+"/")
}

// lockShared fails if a node is using a directory, and keeps one from starting. A shared lock needs no write access.
// If the lock file is lost or the file system has no locks, no node can be running there.
func (f *sourceFinder) lockShared(dir string) error {
	file, err := os.Open(filepath.Join(dir, lockName))
	if err != nil {
		return nil
	}
	f.locks = append(f.locks, file)
	if errors.Is(syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
		return fmt.Errorf("%w: %s: stop the node first (systemctl stop granary)", ErrInUse, dir)
	}
	return nil
}

func (f *sourceFinder) unlockAll() {
	for _, file := range f.locks {
		file.Close()
	}
}

// findDisksOf returns the block disks of a data directory that are among the sources, and describes the others.
func (f *sourceFinder) findDisksOf(dir string) (found, missing []string) {
	for _, k := range f.inspections[dir].recorded.listDisks("") { // the disks are used even if the record is damaged
		i := slices.IndexFunc(f.disks, func(root string) bool { id, _ := diskfs.ReadDiskID(root); return id == k.id })
		if i >= 0 {
			found = append(found, f.disks[i])
		} else {
			missing = append(missing, k.name())
		}
	}
	return found, missing
}

// groupStores assigns the metadata stores and snapshots to nodes. A snapshot without its data directory counts as a
// node of its own.
func (f *sourceFinder) groupStores() (nodes []salvage.Node) {
	unassigned := slices.Clone(f.disks)
	for _, dir := range f.dataDirs {
		snapshots, err := listDirPaths(filepath.Join(dir, snapshotsName))
		if err != nil {
			f.logf("warning: %v", err)
		}
		disks, missing := f.findDisksOf(dir)
		for _, name := range missing {
			f.logf("warning: the block disk %s of %s is not among the sources, or cannot be identified", name, dir)
		}
		for _, root := range disks {
			snapshots = append(snapshots, diskfs.SnapshotPath(root))
		}
		unassigned = slices.DeleteFunc(unassigned, func(root string) bool { return slices.Contains(disks, root) })

		n := salvage.Node{Snapshots: sortSnapshotFiles(snapshots...)}
		if store := filepath.Join(dir, metadataName); hasStoreFiles(store) {
			n.Store = store
		}
		if !hasAnyEntry(dir, metadataName) {
			f.logf("warning: %s has no %s", dir, metadataName)
		}
		nodes = append(nodes, n)
	}

	for _, root := range unassigned {
		nodes = append(nodes, salvage.Node{Snapshots: sortSnapshotFiles(diskfs.SnapshotPath(root))})
	}
	for _, path := range f.snapshots {
		nodes = append(nodes, salvage.Node{Snapshots: []string{path}})
	}
	return slices.DeleteFunc(nodes, func(n salvage.Node) bool { return n.Store == "" && len(n.Snapshots) == 0 })
}

// sortSnapshotFiles returns the paths that are existing snapshots, with the latest date first.
func sortSnapshotFiles(paths ...string) (sorted []string) {
	times := map[string]int64{}
	for _, path := range paths {
		name, isSnapshot := strings.CutSuffix(filepath.Base(path), snapshotSuffix)
		if info, err := os.Stat(path); err == nil && isSnapshot {
			sorted, times[path] = append(sorted, path), info.ModTime().UnixNano()
			if s, ok := parseSnapshotName(name); ok { // unlike the modification time, the name survives a copy
				times[path] = s.Time.UnixNano()
			}
		}
	}
	slices.SortFunc(sorted, func(a, b string) int { return cmp.Compare(times[b], times[a]) })
	return sorted
}

// addKeysAndDisks decrypts the data keys, and gives each disk its key. A node has a copy of its data key in its data
// directory and on every disk, and one that is readable is enough.
func (f *sourceFinder) addKeysAndDisks(from *salvage.Sources, keyFiles []string) error {
	var masters []*encryption.Key
	for _, path := range keyFiles {
		keys, err := encryption.ReadKeyFile(path)
		if err != nil {
			return err
		}
		masters = append(masters, keys...)
	}
	errNoKey := func(dir string) error {
		if len(keyFiles) == 0 {
			return fmt.Errorf("%s is encrypted: pass that node's key file with --key-file", dir)
		}
		return fmt.Errorf("%w: %s is encrypted, and no given key fits: pass that node's key file (its setting "+
			"encryption.key_file) with --key-file, or leave the directory out", ErrWrongEncryptionKey, dir)
	}

	hasKey := map[string]bool{}
	for _, root := range f.disks {
		if key, _ := diskfs.ReadDataKey(root, masters); key != nil {
			from.DataKeys, hasKey[root] = append(from.DataKeys, key), true
		}
	}
	for _, path := range f.dataDirs {
		dir := f.inspections[path]
		disks, _ := f.findDisksOf(path)
		switch _, err := dir.readDataKey(masters); {
		case dir.key != nil:
			from.DataKeys = append(from.DataKeys, dir.key)
		case err == nil || slices.ContainsFunc(disks, func(root string) bool { return hasKey[root] }):
		case errors.Is(err, ErrWrongEncryptionKey):
			return errNoKey(path)
		default:
			return err
		}
	}

	for _, root := range f.disks {
		f.logf("found the block disk %s", root)
		// The first key, nil, stands for a disk without encryption.
		keys := append([]*encryption.Key{nil}, from.DataKeys...)
		i := slices.IndexFunc(keys, func(key *encryption.Key) bool {
			return diskfs.Check(diskfs.Options{Root: root, ReadOnly: true, Encryption: key}) == nil
		})
		_, err := diskfs.ReadDataKey(root, masters)
		if i >= 0 {
			keys = keys[i : i+1]
		} else if errors.Is(err, encryption.ErrDecrypt) {
			return errNoKey(root)
		} else { // every key is tried, and the hashes decide
			f.logf("  warning: reading it although its %s file is unusable (%.120v)", diskName, err)
		}
		for _, key := range keys {
			from.Disks = append(from.Disks, diskfs.NewBlockReader(root, key))
		}
	}
	return nil
}
