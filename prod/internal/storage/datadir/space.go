package datadir

import (
	"context"
	"fmt"

	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/prod/internal/storage/diskfs"
)

// watchSpace restores the ballast, and looks for room while a quota is reached.
func (st *Storage) watchSpace(context.Context) {
	if st.ballast.NeedsRestore() && st.dir.checkPresence() == nil {
		missing := st.restoreBallast(st.kv.PauseWrites)
		st.snapshots.yieldToQuota(missing)
	}
}

// restoreBallast is like Ballast.Restore, but checks that the data directory is still present just before it writes.
// The ballast looks deleted as soon as the directory is unmounted, and pauseWrites can wait minutes for a checkpoint.
func (st *Storage) restoreBallast(pauseWrites func(func())) (missing int64) {
	return st.ballast.Restore(func(write func()) {
		pauseWrites(func() {
			if st.dir.checkPresence() == nil {
				write()
			}
		})
	})
}

// watchPressure is separate from watchSpace, because slow block disks can delay it.
func (st *Storage) watchPressure(ctx context.Context) {
	if st.dir.checkPresence() == nil {
		st.updatePressure(ctx)
	}
}

// listBlockDisks returns the block disks on the file system of the data directory, and the others that accept blocks.
func (st *Storage) listBlockDisks() (shared, others []local.MemberDisk) {
	for _, m := range st.disk.MemberDisks() {
		switch {
		case !m.IsOnline():
		case fileDisk(m).Quota() == st.ballast.Quota:
			shared = append(shared, m)
		case m.Weight > 0 && m.IsWritable():
			others = append(others, m)
		}
	}
	return shared, others
}

// measureMetadataDisk measures the room for metadata. That includes the space of expendable snapshots, and of the
// blocks that updatePressure would move to other disks.
func (st *Storage) measureMetadataDisk() health.MetadataDisk {
	shared, others := st.listBlockDisks()
	disk := st.space.MeasureDisk(func(space diskfs.Space) int64 {
		snapshots := st.snapshots.expendableBytes()
		if len(shared) == 0 || st.hold.isActive() {
			return snapshots
		}
		var freeElsewhere int64
		for _, m := range others {
			usage, _ := m.Disk.Usage(st.env.Background()) // zero after an error
			freeElsewhere += usage.Free
		}

		// Blocks are not counted by disk, so the files of other programs can be mistaken for them.
		unexplained := space.Total - space.Free - st.kv.Stats().SizeBytes - snapshots
		return snapshots + max(0, min(unexplained, st.node.Blocks().Local.Index.UsedBytes(), freeElsewhere))
	})
	disk.HoldsAllBlocks = len(shared) > 0 && len(others) == 0
	return disk
}

// updatePressure sets the pressure of the block disks on the file system of the data directory. Otherwise
// they could fill it, and small objects would be refused, while other disks have room.
func (st *Storage) updatePressure(ctx context.Context) {
	quota := st.ballast.Quota
	shared, others := st.listBlockDisks()
	space, err := quota.MeasureSpace(st.dir.path, int64(st.opts.Config.Data.Reserve))
	if err != nil {
		return
	}
	if len(shared) > 0 && len(others) > 0 && !quota.IsReached() {
		space.Free += st.snapshots.deletableBytes() // or blocks would move back and forth with each snapshot
	}
	measureOthers := func() (most int64) {
		if st.hold.isActive() {
			return 0 // a moved block would not be erased
		}
		for _, m := range others {
			usage, _ := m.Disk.Usage(ctx) // zero after an error
			most = max(most, usage.Free)
		}
		return most
	}
	for _, m := range shared {
		pressure := choosePressure(m.Pressure, space, measureOthers)
		if len(others) == 0 {
			pressure = local.NoPressure
		} else if quota.WasReached() {
			pressure = max(pressure, local.AvoidWrites)
		}
		st.disk.SetPressure(m.ID, pressure)
	}
}

// choosePressure returns the next pressure of a disk that shares the given space with the metadata. The thresholds are
// far apart, because each evacuation costs a pass over all disks, and its blocks must not move back.
func choosePressure(now local.SpacePressure, space diskfs.Space, freeElsewhere func() int64) local.SpacePressure {
	headroom := diskfs.DefaultReserve(space.Total)
	switch spare := space.Spare(); {
	case spare >= 2*headroom:
		return local.NoPressure
	case now == local.Evacuate && spare < headroom && freeElsewhere() > 2*block.SizeMax,
		spare < headroom/2 && freeElsewhere() > 32*block.SizeMax:
		return local.Evacuate
	}
	return local.AvoidWrites
}

// quotaWarnings explains why a disk is full although df shows free space.
func (st *Storage) quotaWarnings() (list health.Warnings) {
	add := func(quota *diskfs.Quota, path string) {
		if quota.IsReached() {
			list.Add(health.Warning{
				Kind:    warning.DiskFull,
				Subject: path,
				Title:   fmt.Sprintf("the file system of %s has probably reached a quota", path),
				Cause:   "It refuses writes although it reports free space.",
				Remedy:  "Raise the quota, or free up at least 128 MiB.",
			})
		}
	}
	add(st.ballast.Quota, st.dir.path)
	for _, m := range st.disk.MemberDisks() {
		if disk := fileDisk(m); m.IsOnline() && disk.Quota() != st.ballast.Quota {
			add(disk.Quota(), m.Name)
		}
	}
	return list
}
