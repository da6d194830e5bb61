package diskfs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/prod/internal/storage/pack"
	"granary/prod/internal/system/durable"
)

// ReplacementMarker is a directory that marks an empty disk as the replacement of the one that was at its path. Since
// it is on the new disk, a bare mount point is never mistaken for that.
const ReplacementMarker = "REPLACEMENT"

// Adopt makes opts.Root a disk that Open accepts with the returned ID. opts.ID is the disk that was expected there,
// or zero. No block is changed, and Adopt can be repeated after a crash.
//
// An intact DISK file is kept. Otherwise a new one is written, and the old one is saved as DISK.replaced. A directory
// without blocks gets a new ID, so that the node notices that the blocks of the expected disk are gone.
//
// Errors: ErrWrongDisk if the disk was written with another key, ErrInUse, block.ErrDiskFull, block.ErrDisk.
func Adopt(env rt.Env, opts Options) (ID, error) {
	d := &Disk{env: env, opts: opts, key: opts.Encryption.DeriveSubkey("blocks")}
	defer func() { _ = closeFile(d.lock) }()
	d.opts.ID = ID{}
	if err := d.adopt(opts.ID); err != nil {
		return ID{}, fmt.Errorf("adopt disk %s: %w", opts.Root, err)
	}
	return d.id, nil
}

func (d *Disk) adopt(expected ID) error {
	dir, err := d.claimRoot()
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := d.acquireLockFile(dir); err != nil {
		return err
	}
	m, err := readMarker(dir, d.opts.Root)
	if err != nil && !errors.Is(err, ErrWrongDisk) {
		return err
	}
	if m.id != (ID{}) {
		// If the ID and the key check disagree, either of them still identifies a disk of this node.
		err := d.verifyMarker(m)
		needsNewMarker := err != nil && (m.id == expected || d.canDecrypt(m.keyCheck))
		wouldDropKey := d.key == nil && m.wrappedKey != nil // that may be the last copy of the data key
		if !needsNewMarker || wouldDropKey {
			d.id = m.id
			return err
		}
	}

	used, err := HasBlocks(d.opts.Root)
	if absence := d.checkSameRoot(byPath); absence != nil {
		return absence // an empty mount point does not show that the disk has no blocks
	}
	if err == nil {
		err = errors.Join(d.prepareDirs(dir), d.saveOldMarker(dir))
	}
	if err != nil {
		return wrapDiskError(err)
	}
	if used {
		d.id = expected
	}
	return d.writeMarker(dir)
}

func (d *Disk) canDecrypt(keyCheck []byte) bool {
	if d.key == nil {
		return false
	}
	_, err := d.key.Decrypt(nil, keyCheck, nil)
	return err == nil
}

// saveOldMarker keeps a copy of a damaged DISK file, which may have the last copy of another node's data key.
func (d *Disk) saveOldMarker(dir durable.Dir) error {
	path := filepath.Join(d.opts.Root, markerName)
	old, err := dir.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return dir.WriteFile(path+".replaced", old, func(string) error { return nil })
}

// samplesPerShard is the number of block files, and of records, that SampleHasFragments reads in each shard.
const samplesPerShard = 2

// SampleHasFragments reports whether a few hundred blocks of the unencrypted disk in root include an erasure-coded
// fragment. Reading all would take hours. It takes no lock, modifies nothing, and ignores unreadable blocks.
func SampleHasFragments(ctx context.Context, root string) (found bool, err error) {
	d := &Disk{opts: Options{Root: root}}
	if d.packs, err = pack.Open(byPath, pack.Options{Dir: packDir(root), ReadOnly: true}); err != nil {
		return false, err
	}
	isFragment := func(h block.Hash) bool {
		stored, err := d.readBlock(ctx, h, nil)
		return err == nil && !local.HoldingOf(stored).IsCopy()
	}
	for i := 0; i < local.Shards && !found && ctx.Err() == nil; i++ {
		files, _ := listBlockDir(d.blockDir(block.Hash{byte(i)}), byte(i))
		for _, hashes := range [][]block.Hash{files, d.packs.List(byPath, byte(i))} {
			found = found || slices.ContainsFunc(hashes[:min(len(hashes), samplesPerShard)], isFragment)
		}
	}
	return found, ctx.Err()
}
