package diskfs

import (
	"path/filepath"

	"granary/prod/internal/system/durable"
)

// Eviction selects the files that Open removes from the page cache; see durable.Dir.EvictTree.
type Eviction int

const (
	// EvictNothing suits a disk on which no sync has failed.
	EvictNothing Eviction = iota
	// EvictAllButBlockFiles makes the cache agree with the disk after a failed sync. There can be millions of block
	// files, but each gets its name only after its sync has succeeded, and never changes afterwards.
	EvictAllButBlockFiles
	// EvictAll lets a check find damage that the cache would hide.
	EvictAll
)

// evictCache implements Options.Evict. One file that cannot be opened must not keep the disk from serving the others,
// so errors are left to the readers of that file. A pack is evicted again when its scan is retried.
func (d *Disk) evictCache(dir durable.Dir) {
	if d.opts.Evict == EvictNothing {
		return
	}
	root := d.opts.Root
	paths := []string{filepath.Join(root, markerName), packDir(root), filepath.Dir(SnapshotPath(root))}
	if d.opts.Evict == EvictAll {
		paths = append(paths, filepath.Join(root, "blocks"))
	}

	for _, path := range paths {
		_ = dir.EvictTree(path, d.opts.OnProgress)
	}
}
