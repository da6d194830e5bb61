package world

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
	"granary/core/store/block"
	"granary/core/store/table/replica"
	"granary/sim/disk"
)

// DiskSize describes the disks of a machine that can run out of space. All sizes are in bytes.
type DiskSize struct {
	// Blocks is the size of Machine.Disk.
	Blocks int64 `json:"blocks"`
	// Metadata is the size of a separate disk for the rows. If it is 0, they share Machine.Disk with the blocks.
	Metadata int64 `json:"metadata,omitempty"`
	// Reserve is the space on each disk that new data may not use, like the setting data.reserve. It must be
	// positive.
	Reserve int64 `json:"reserve"`
}

// diskStateInterval is the time between two updates of the disk state that a node sends to its peers.
const diskStateInterval = 3 * time.Second

// finiteSpace does for a simulated machine what the data directory does for a real one: it keeps data out of the
// reserve, and reports a full disk. The simulation fails if the rows use up the reserve, since a real node would stop.
type finiteSpace struct {
	DiskSize
	w *World
	m *Machine

	// These belong to the latest incarnation.
	store  *growingStore
	blocks block.Disk
}

// limitDisks applies the sizes to the machine's disks, which a fault may have replaced.
func (s *finiteSpace) limitDisks() {
	s.m.Disk.Capacity = s.Blocks
	for _, image := range s.m.Disks() {
		image.Withheld = func() int64 {
			if image == s.m.Disk && s.Metadata == 0 && s.store != nil {
				return s.Reserve + s.store.usedBytes()
			}
			return s.Reserve
		}
	}
}

// attach adds the checks of free space to the configuration of a new incarnation.
func (s *finiteSpace) attach(c *node.Config) {
	s.store, s.blocks = &growingStore{Store: c.KV, afterUpdate: s.checkReserveLasts}, c.Disk
	c.KV = s.store
	c.CheckFreeSpace = s.checkFreeSpace
	c.CheckRepairSpace = s.checkRepairSpace
	c.MeasureMetadataDisk = s.measureMetadataDisk
}

// measureMetadataDisk counts the blocks beside the metadata as free space if another disk can take them.
func (s *finiteSpace) measureMetadataDisk(context.Context) health.MetadataDisk {
	free, isShared := s.freeForRows(), s.Metadata == 0
	hasOtherDisk := false
	var freeElsewhere int64
	for _, image := range s.m.extraDisks {
		if image != s.m.draining {
			hasOtherDisk = true
			freeElsewhere += max(0, image.Capacity-image.UsedBytes()-s.Reserve)
		}
	}
	if isShared {
		free += min(s.m.Disk.UsedBytes(), freeElsewhere)
	}
	return health.MetadataDisk{
		Total:          cmp.Or(s.Metadata, s.Blocks),
		Free:           max(0, free-s.Reserve),
		RepairReserve:  max(0, min(free, s.Reserve)-s.Reserve/2),
		HoldsAllBlocks: isShared && !hasOtherDisk,
	}
}

// freeForRows returns the free space on the disk with the metadata, including the reserve.
func (s *finiteSpace) freeForRows() int64 {
	return cmp.Or(s.Metadata, s.Blocks-s.m.Disk.UsedBytes()) - s.store.usedBytes()
}

func (s *finiteSpace) checkFreeSpace() error {
	if s.freeForRows() > s.Reserve {
		return nil
	}
	return fmt.Errorf("%w: only the reserve is left", replica.ErrFull)
}

// checkRepairSpace applies the rules of production, as if the reserve had its smallest default size.
func (s *finiteSpace) checkRepairSpace() error {
	const realReserve = 256 << 20
	switch free := min(s.freeForRows(), s.Reserve) * realReserve / s.Reserve; {
	case replica.HasRoomForRepair(free, realReserve):
		return nil
	case replica.HasRoomForAllowances(free, realReserve):
		return s.checkFreeSpace()
	}
	return fmt.Errorf("%w; %w", s.checkFreeSpace(), replica.ErrReserveLow)
}

func (s *finiteSpace) checkReserveLasts() {
	if s.freeForRows()+s.store.uncommitted < 0 {
		s.w.Sched.Fail(fmt.Errorf("the metadata of %s has used up the reserve", s.m.Name))
	}
}

// describe adds the free space to the description of the machine's process.
func (s *finiteSpace) describe(ctx context.Context, info *nodeinfo.Process) {
	if err := s.checkFreeSpace(); err != nil {
		info.MetadataFull = err.Error()
	}

	// A disk counts as full when a block no longer fits, so its size is scaled with that of the blocks.
	if usage, err := s.blocks.Usage(ctx); err == nil {
		scale := int64(block.SizeMax / cmp.Or(s.w.opts.BlockSize, block.SizeMax))
		info.DiskTotal, info.DiskFree = usage.Total*scale, max(0, usage.Free-disk.PageSize)*scale
	}
}

// growingStore counts the growth of a store while its transactions are still running. A real reserve is far larger than
// a transaction, but a simulated one is not.
type growingStore struct {
	kv.Store
	uncommitted int64 // bytes
	afterUpdate func()
}

func (s *growingStore) usedBytes() int64 { return s.Stats().SizeBytes + s.uncommitted }

// Update implements kv.Store.
func (s *growingStore) Update(ctx context.Context, f func(kv.Writer) error) error {
	growing := &growingWriter{store: s}
	err := s.Store.Update(ctx, func(w kv.Writer) error {
		growing.Writer = w
		return f(growing)
	})
	s.uncommitted -= growing.added
	s.afterUpdate()
	return err
}

type growingWriter struct {
	kv.Writer
	store *growingStore
	added int64
}

// Put implements kv.Writer.
func (w *growingWriter) Put(key, value []byte) {
	growth := int64(max(0, len(value)-len(w.Get(key))))
	w.added += growth
	w.store.uncommitted += growth
	w.Writer.Put(key, value)
}

// MetadataDiskPercent returns how full the separate metadata disk of a running machine is, or 0 if it has none. The
// reserve counts as used, so the machine refuses small objects from 100 on.
func (m *Machine) MetadataDiskPercent() int {
	if m.space == nil || m.space.Metadata == 0 {
		return 0
	}
	return int(100 * (m.space.store.usedBytes() + m.space.Reserve) / m.space.Metadata)
}

// AddDisk restarts a running machine with a further block disk of the given size in bytes.
func (w *World) AddDisk(m *Machine, size int64) {
	image := disk.NewImage()
	image.Timing = w.opts.Disk
	image.NoSync = w.opts.NoSync
	image.Capacity = size
	m.extraDisks = append(m.extraDisks, image)
	w.Restart(m, m.Env)
}

// MoveDataDirectory restarts a running machine of Options.DiskSizes, with its rows on a new disk of the given size in
// bytes. If withBlocks is set, the blocks of Machine.Disk move there too.
func (w *World) MoveDataDirectory(m *Machine, size int64, withBlocks bool) {
	m.space.Metadata = size
	if withBlocks {
		m.space.Blocks, m.space.Metadata = size, 0
	}
	w.Restart(m, m.Env)
}

// DrainDisk restarts a running machine that has several disks, with a weight of 0 for the last.
func (w *World) DrainDisk(m *Machine) {
	m.draining = m.LastDisk()
	w.Restart(m, m.Env)
}

// JoinSpare boots the next of a zone's Options.Spares, and joins it to the cluster, which stages its role. It runs the
// simulation until the machine has joined.
func (w *World) JoinSpare(zone string) (*Machine, error) {
	i := slices.IndexFunc(w.spares, func(m *Machine) bool { return m.Zone == zone })
	if i < 0 {
		return nil, fmt.Errorf("zone %s has no spare machine left", zone)
	}
	m := w.spares[i]
	w.spares, w.Machines = slices.Delete(w.spares, i, i+1), append(w.Machines, m)
	w.Boot(m)
	return m, w.Do(10*time.Minute, func(ctx context.Context) error { return w.Rejoin(ctx, m) })
}
