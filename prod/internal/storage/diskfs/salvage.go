package diskfs

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"sync"

	"granary/core/store/block"
	"granary/prod/internal/storage/pack"
	"granary/prod/internal/system/encryption"
)

// BlockReader reads blocks from a disk, whatever the state of its other files. It includes those that were removed but
// not erased yet. It takes no lock and modifies nothing. Its errors are those of the file system.
type BlockReader struct {
	disk          *Disk
	openPacks     func() error
	locateUnnamed func() (map[block.Hash][]pack.Location, error)
}

// NewBlockReader returns a reader of the disk in root. With the wrong data key, blocks read as corrupt.
func NewBlockReader(root string, dataKey *encryption.Key) *BlockReader {
	d := &Disk{opts: Options{Root: root}, key: dataKey.DeriveSubkey("blocks")}
	r := &BlockReader{disk: d}
	r.openPacks = sync.OnceValue(func() (err error) {
		d.packs, err = pack.Open(byPath, pack.Options{Dir: packDir(root), ReadOnly: true, IncludeRemoved: true})
		return err
	})
	r.locateUnnamed = sync.OnceValues(func() (map[block.Hash][]pack.Location, error) {
		if err := r.openPacks(); err != nil {
			return nil, err
		}
		all, err := d.packs.LocateUnnamed(byPath)
		byHash := map[block.Hash][]pack.Location{}
		for _, at := range all {
			byHash[at.Hash] = append(byHash[at.Hash], at)
		}
		return byHash, err
	})
	return r
}

// Read returns the data of a block's record or file.
func (r *BlockReader) Read(h block.Hash) ([]byte, error) {
	packErr := r.openPacks()
	if packErr == nil {
		data, err := r.disk.readBlock(context.Background(), h, nil)
		if errors.Is(err, fs.ErrNotExist) {
			err = cmp.Or(r.disk.PackScanError(), err) // the block may be in that pack
		}
		return data, err
	}
	if data, err := r.disk.readBlockFile(h, nil); err == nil {
		return data, nil
	}
	return nil, packErr
}

// SearchUnnamed yields the data of each apparent record of a block in the packs that have lost their names. The caller
// must compare it with the hash, because an upload can imitate such a record.
func (r *BlockReader) SearchUnnamed(h block.Hash) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		byHash, err := r.locateUnnamed()
		for _, at := range byHash[h] {
			if !yield(r.readLocation(at)) {
				return
			}
		}
		if err != nil {
			yield(nil, err)
		}
	}
}

func (r *BlockReader) readLocation(at pack.Location) ([]byte, error) {
	f, err := byPath.Open(at.Path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return r.disk.decodeBlock(at.Hash, io.NewSectionReader(f, at.Offset, at.Size), at.Size, nil)
}
