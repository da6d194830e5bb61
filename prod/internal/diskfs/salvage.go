package diskfs

import (
	"granary/core/store/block"
	"granary/prod/internal/encryption"
)

// NewBlockReader returns a function that reads block files from the disk in root, whatever the state of its other
// files. It takes no lock and modifies nothing. With the wrong data key, blocks read as corrupt. The function
// returns the errors of the file system.
func NewBlockReader(root string, dataKey *encryption.Key) func(block.Hash) ([]byte, error) {
	d := &Disk{opts: Options{Root: root}, key: dataKey.DeriveSubkey("blocks")}
	return func(h block.Hash) ([]byte, error) { return d.readBlockFile(h, nil) }
}
