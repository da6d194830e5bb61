package local

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"granary/core/lib/limit"
	"granary/core/store/table/replica"
)

// Hash is a block's address: the BLAKE3-256 hash of its uncompressed content.
type Hash [32]byte

// String returns the hash in hexadecimal.
func (h Hash) String() string { return hex.EncodeToString(h[:]) }

// Compare orders hashes by their bytes.
func (h Hash) Compare(o Hash) int { return bytes.Compare(h[:], o[:]) }

// Shards is the number of parts in which a Disk is listed. The shard of a block is the first byte of its hash. A file
// system cannot list a part of a directory in order, so smaller pages would read each directory many times.
const Shards = 256

// Errors returned by a Disk, for use with errors.Is.
var (
	ErrNotFound = errors.New("block not found")
	ErrDiskFull = replica.ErrFull
	ErrDisk     = errors.New("disk error")
	// ErrDiskReadOnly is the ErrDisk of a disk that can be read but not changed, possibly only for a while.
	ErrDiskReadOnly = fmt.Errorf("%w: the disk is read-only", ErrDisk)
	// ErrDiskAbsent is the ErrDisk of a disk that is no longer mounted. It says nothing about the disk's files.
	ErrDiskAbsent = fmt.Errorf("%w: the disk is no longer present", ErrDisk)
	// ErrReadFailed is the ErrDisk of a Read for which the drive or the file system has reported an error. It says
	// nothing about the file, which may be intact and readable later.
	ErrReadFailed = fmt.Errorf("%w", ErrDisk)
	// ErrNoDisk is the ErrDisk of a MultiDisk whose members are all offline.
	ErrNoDisk = fmt.Errorf("%w: no disk can be used", ErrDisk)
	// ErrUnsearched is the ErrNotFound of a disk that cannot search all of its files at present, and so may still have
	// the block.
	ErrUnsearched = fmt.Errorf("%w, but a part of the disk cannot be searched", ErrNotFound)
	// ErrDiskUnavailable means that the disk hangs, or that the process is out of file descriptors. Any call may return
	// it, and a change may or may not take effect. Unlike ErrDisk, it is no evidence of damage.
	ErrDiskUnavailable error = diskUnavailableError{}
	// ErrIncomplete is the ErrNotFound of a disk that has a part of the file, and cannot tell an interrupted write from
	// damage. It keeps that part until the block is written or removed. Walk returns such a block, but List does not.
	ErrIncomplete = fmt.Errorf("%w, except for an incomplete file", ErrNotFound)
)

type diskUnavailableError struct{}

func (diskUnavailableError) Error() string { return "the disk is temporarily unavailable" }

// Unwrap makes jobs, peers and clients try again later.
func (diskUnavailableError) Unwrap() error { return limit.ErrOverloaded }

// Disk stores opaque files addressed by hash. It does not verify their content; Store does. A Disk is safe
// for concurrent use, but the caller must serialize calls for the same hash. Every file visible on a freshly
// opened Disk is durable.
//
// The context only bounds the wait before an operation starts. If it ends first, the call returns its error
// and has no effect; a change that has started is not interrupted. Methods do not retain the slices
// passed to them.
type Disk interface {
	// Write atomically stores data under h, replacing any existing file, and returns once it is durable. A
	// crash leaves either the complete old file or the complete new one.
	//
	// Replacing a file with a smaller one must succeed on a full disk, as long as its reserve lasts. The exception is a
	// disk that defers the erasure of the old file, as one with packs does during a recovery hold, or while a pack has
	// other hard links. That file keeps its space meanwhile, and so does a removed one.
	//
	// Errors: ErrDiskFull or ErrDiskReadOnly, with no change; any other ErrDisk, after which either file may be
	// present. A failed sync is not retried: the disk refuses all later writes.
	Write(ctx context.Context, h Hash, data []byte) error
	// Read appends the file stored under h to dst and returns the result. On ErrNotFound or ErrDisk it
	// returns dst unchanged.
	Read(ctx context.Context, h Hash, dst []byte) ([]byte, error)
	// Remove deletes the file stored under h; a missing file is not an error. The deletion need not survive a
	// crash, and must work on a full disk. A read-only disk returns ErrDiskReadOnly.
	Remove(ctx context.Context, h Hash) error
	// List returns the hashes of all files in a shard, in ascending order. Files written or removed concurrently
	// may or may not be included.
	//
	// Errors: ErrDisk; ErrUnsearched, with the files that were found, if read errors may have hidden others.
	List(ctx context.Context, shard byte) ([]Hash, error)
	// Walk returns the next page of files in the order in which the disk reads them fastest. A walk starts at the zero
	// Position, and is complete when next is zero again. It continues after next or after any element of a page, even
	// if that file has been removed or the disk reopened. A page may be empty, and has at most a few MiB.
	//
	// A walk returns each file once, except that one written or removed meanwhile may be left out or repeated. It must
	// not follow the writes, or it might never end: a disk that appends to packs walks them from the newest to the
	// oldest, each by ascending offset. A file that such a disk verifies and moves to a new pack counts as written.
	//
	// Errors: ErrDisk, with a next that skips the part of the disk that could not be listed.
	Walk(ctx context.Context, after Position) (page []Position, next Position, err error)
	// Usage returns the disk's total and free space, and whether it is read-only. A disk that has become writable
	// again may reject changes until the next call of Usage.
	Usage(ctx context.Context) (DiskUsage, error)
}

// Position is the place of a file in a walk of its disk. Only that disk interprets Pack and Offset.
//
// Both are zero on a disk without packs, whose files are walked in the order of their hashes. The scrub stores its
// position, and version 0.2 understands only the hash.
type Position struct {
	Pack   uint64
	Offset int64
	Hash   Hash
}

// WalkShards implements Disk.Walk in the order of hashes, with one shard in each page. list has the contract of
// Disk.List.
func WalkShards(ctx context.Context, after Position,
	list func(context.Context, byte) ([]Hash, error)) (page []Position, next Position, err error) {
	shard := after.Hash[0]
	if after.Hash == lastHashOf(shard) && shard < Shards-1 {
		shard++
	}
	if shard < Shards-1 {
		next.Hash = lastHashOf(shard)
	}

	hashes, err := list(ctx, shard)
	for _, h := range hashes {
		if h.Compare(after.Hash) > 0 {
			page = append(page, Position{Hash: h})
		}
	}
	return page, next, err
}

// lastHashOf returns the highest hash of a shard.
func lastHashOf(shard byte) Hash {
	h := Hash(bytes.Repeat([]byte{0xff}, len(Hash{})))
	h[0] = shard
	return h
}

// DiskUsage is the total and free space of a disk, in bytes.
type DiskUsage struct {
	Total int64
	Free  int64 // space available to Write, excluding any reserve
	// Reserved is the space that is not available to Write, although neither data nor other programs take it.
	Reserved int64
	// ReadOnly is nil, or the ErrDiskReadOnly that Write would return.
	ReadOnly error
}

// Searcher is a Disk that can look for known blocks at a lower cost than that of List.
type Searcher interface {
	// OmitStored returns those of the given blocks of a shard that it does not find, and leaves hashes unchanged. With
	// ErrDisk, it returns those that it has not found in the readable part of the disk.
	OmitStored(ctx context.Context, shard byte, hashes []Hash) ([]Hash, error)
}

// OmitStored is Searcher.OmitStored for any disk. It returns ErrDisk only if the whole disk has failed, and
// never ErrUnsearched, so the caller must confirm each absence with a read.
func OmitStored(ctx context.Context, d Disk, shard byte, hashes []Hash) (rest []Hash, err error) {
	if s, ok := d.(Searcher); ok {
		rest, err = s.OmitStored(ctx, shard, hashes)
	} else {
		var files []Hash
		files, err = d.List(ctx, shard)
		rest = OmitListed(hashes, files)
	}
	if errors.Is(err, ErrUnsearched) {
		return rest, nil
	}
	if errors.Is(err, ErrDisk) {
		_, err = d.Usage(ctx)
	}
	return rest, err
}

// OmitListed returns the hashes that are not in a sorted list.
func OmitListed(hashes, list []Hash) (rest []Hash) {
	for _, h := range hashes {
		if _, found := slices.BinarySearchFunc(list, h, Hash.Compare); !found {
			rest = append(rest, h)
		}
	}
	return rest
}
