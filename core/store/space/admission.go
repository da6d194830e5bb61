// Package space decides whether there is room for a write: on this node, by its capacity and its metadata disk, and on
// the replicas, by what they have announced. It sends no message, and reserves nothing. The health monitor supplies the
// capacity, the block index its size, and pings the free space of other nodes.
//
// This package is part of granary's public API.
package space

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/errcode"
	"granary/core/rt"
)

// ErrFull means that a node has too little free space for more data. The operation had no effect.
var ErrFull = errcode.Register("table.disk_full", errors.New("disk full"))

// refusalMemory is how long a refused row counts as a lack of room. A migration retries its copy sooner.
const refusalMemory = time.Minute

// Topology is the part of membership.Cluster that an Admission uses.
type Topology interface {
	Layouts() migration.Layouts
	View(layout.Prefix) (migration.View, error)
	Describe(rt.NodeID) string
	IsFull(rt.NodeID) bool
}

// Config holds the dependencies of an Admission. Only the checks of other nodes need the last three.
type Config struct {
	Env rt.Env
	// CheckDisk, if not nil, returns an error that wraps ErrFull if the metadata disk has only its reserve left. It
	// must not block.
	CheckDisk func() error
	// CheckDiskReserve is like CheckDisk for the writes that may use a part of the reserve. Its error may also wrap
	// replica.ErrReserveLow.
	CheckDiskReserve func() error

	Topology Topology
	// MeasureBlockDisks returns the free bytes of the disks for blocks.
	MeasureBlockDisks func(context.Context) (int64, error)
	BlockSizeMax      int64
}

// Admission admits a node's writes by space. Its checks return an error that wraps ErrFull, and only CheckUploadFits
// may block. Writes in progress may exceed the capacity. It is safe for concurrent use.
//
// A nil Admission admits everything, for a store that runs outside a node.
type Admission struct {
	c Config

	limit            atomic.Int64 // enforced capacity in bytes; 0 means no limit
	metadata, blocks atomic.Int64 // bytes
	refusesRowsUntil atomic.Int64 // on the Env.Now clock

	scarceMu rt.Locker
	scarce   map[rt.NodeID]int64 // free bytes of the nodes that have less than ampleSpace
}

// New returns an Admission without a capacity.
func New(c Config) *Admission {
	return &Admission{c: c, scarceMu: c.Env.NewLock(), scarce: map[rt.NodeID]int64{}}
}

// Update sets the capacity to enforce, or 0 for none, and the size of the metadata, both in bytes.
func (a *Admission) Update(limit, metadata int64) {
	a.metadata.Store(metadata)
	a.limit.Store(limit)
}

// AddBlockBytes records a change in the total size of the node's blocks.
func (a *Admission) AddBlockBytes(change int64) {
	if a != nil {
		a.blocks.Add(change)
	}
}

// UsedBytes returns the size of the node's blocks and metadata.
func (a *Admission) UsedBytes() int64 { return max(0, a.blocks.Load()) + a.metadata.Load() }

// CheckContent fails if this node has no room for a client's row with content.
func (a *Admission) CheckContent() error {
	if a == nil {
		return nil
	}
	return a.check(a.c.CheckDisk, 0)
}

// CheckBlock fails if this node may store no further block. The block's own disk can still refuse it.
func (a *Admission) CheckBlock() error {
	if a == nil {
		return nil
	}
	return a.check(a.c.CheckDiskReserve, 0)
}

// CheckRow fails if this node has no room for a row that has no content, or that some replica has already accepted. It
// fails later than CheckContent, because GC rounds need identical replicas, and listings and migrations must complete
// pending conditional writes.
func (a *Admission) CheckRow() error {
	if a == nil {
		return nil
	}
	err := a.checkRoomForRows()
	if errors.Is(err, ErrFull) {
		a.refusesRowsUntil.Store(int64(a.c.Env.Now() + refusalMemory))
	}
	return err
}

// RefusesRows reports whether CheckRow fails, or has just done so. A node that hovers around its limit cannot catch up
// either, even if every periodic measurement finds a little room.
func (a *Admission) RefusesRows() bool {
	return errors.Is(a.checkRoomForRows(), ErrFull) || int64(a.c.Env.Now()) < a.refusesRowsUntil.Load()
}

// checkRoomForRows lets rows exceed the capacity by 5 % or by 64 MiB, whichever is more.
func (a *Admission) checkRoomForRows() error {
	return a.check(a.c.CheckDiskReserve, max(a.limit.Load()/20, 64<<20))
}

// IsAtCapacity reports whether the node's data has reached its capacity.
func (a *Admission) IsAtCapacity() bool { return a.check(nil, 0) != nil }

// IsMetadataDiskFull reports whether CheckBlock fails on account of the metadata disk.
func (a *Admission) IsMetadataDiskFull() bool {
	return a != nil && a.c.CheckDiskReserve != nil && errors.Is(a.c.CheckDiskReserve(), ErrFull)
}

// check fails if checkDisk does, or if the data exceeds the capacity by excess bytes.
func (a *Admission) check(checkDisk func() error, excess int64) error {
	if checkDisk != nil { // first, because only its error can wrap replica.ErrReserveLow
		if err := checkDisk(); err != nil {
			return err
		}
	}
	if limit := a.limit.Load(); limit > 0 && a.UsedBytes()-excess >= limit {
		return fmt.Errorf("%w: the node has reached its capacity of %d bytes: see granary usage", ErrFull, limit)
	}
	return nil
}
