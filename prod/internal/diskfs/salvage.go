package diskfs

import (
	"context"
	"sync"

	"granary/core/store/block"
	"granary/prod/internal/encryption"
	"granary/prod/internal/pack"
)

// NewBlockReader returns a function that reads blocks from the disk in root, whatever the state of its other files. It
// includes those that were removed but not erased yet. It takes no lock and modifies nothing. With the wrong data key,
// blocks read as corrupt. The function returns the errors of the file system.
func NewBlockReader(root string, dataKey *encryption.Key) func(block.Hash) ([]byte, error) {
	d := &Disk{opts: Options{Root: root}, key: dataKey.DeriveSubkey("blocks")}
	openPacks := sync.OnceValue(func() (err error) {
		d.packs, err = pack.Open(byPath, pack.Options{Dir: packDir(root), ReadOnly: true, IncludeRemoved: true})
		return err
	})
	return func(h block.Hash) ([]byte, error) {
		packErr := openPacks()
		if packErr == nil {
			return d.readBlock(context.Background(), h, nil)
		}
		if data, err := d.readBlockFile(h, nil); err == nil {
			return data, nil
		}
		return nil, packErr
	}
}
