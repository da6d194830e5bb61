package block

import (
	"granary/core/lib/rpc"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
)

// The errors that replicas return to coordinators, with their wire codes. They are registered together because the
// order matters: an error that matches several of them is sent with the first code.
var (
	// ErrCorrupt means that a block's bytes do not match its hash.
	ErrCorrupt = rpc.RegisterError("block.corrupt", local.ErrCorrupt)
	// ErrNotFound means that a node has no file for a block.
	ErrNotFound = rpc.RegisterError("block.not_found", local.ErrNotFound)
	// ErrDiskFull means that a node has no space for a block. It shares the code of full tables.
	ErrDiskFull = local.ErrDiskFull
	// ErrReadFailed means that a disk has returned an error instead of a block, which may be intact. It also matches
	// ErrDisk.
	ErrReadFailed = rpc.RegisterError("block.read_failed", local.ErrReadFailed)
	// ErrDisk means that a disk operation failed.
	ErrDisk = rpc.RegisterError("block.disk", local.ErrDisk)
	// ErrDiskReadOnly means that a disk can be read but not changed. It shares the code of ErrDisk.
	ErrDiskReadOnly = local.ErrDiskReadOnly
	// ErrTooFewFragments means that the reachable nodes together cannot restore an erasure-coded block.
	ErrTooFewFragments = rpc.RegisterError("block.too_few_fragments", transfer.ErrTooFewFragments)
	// ErrNeedBody means that a replica received only a reference, and does not have the block.
	ErrNeedBody = rpc.RegisterError("block.need_body", local.ErrNeedBody)
	// ErrLost means that no cluster member has the block.
	ErrLost = rpc.RegisterError("block.lost", local.ErrLost)
	_       = rpc.RegisterError("block.present", local.ErrBlockPresent)
	// ErrReferenceDeleted means that a block's reference had already been deleted because its upload was aborted.
	ErrReferenceDeleted = rpc.RegisterError("block.ref_deleted", local.ErrReferenceDeleted)
)
