package block

import "granary/core/store/block/local"

// The types that every user of a Store needs. Package local defines them, because it is the lowest layer.
type (
	// Hash is a block's address: the BLAKE3-256 hash of its uncompressed content.
	Hash = local.Hash
	// Owner identifies the holder of a block reference: an object version or one attempt to upload a part.
	Owner = local.Owner
	// Ref is a reference that keeps a block alive. [local.Ref] describes its fields.
	Ref = local.Ref
	// Buffer is reference-counted, pooled memory for one block. [local.Buffer] describes its methods.
	Buffer = local.Buffer
	// Disk stores the block files of a node. [local.Disk] states its contract.
	Disk = local.Disk
	// Position is the place of a file in a walk of its Disk.
	Position = local.Position
	// DiskUsage is the total and free space of a Disk.
	DiskUsage = local.DiskUsage
)

// SizeMax is the maximum size of a block, in bytes before compression.
const SizeMax = local.SizeMax

// HashOf returns the hash of a block's content.
func HashOf(data []byte) Hash { return local.HashOf(data) }
