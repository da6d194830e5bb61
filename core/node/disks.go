package node

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/kv"
	"granary/core/lib/stall"
	"granary/core/rt"
	"granary/core/service/nodeinfo"
	"granary/core/store/block/local"
	"granary/core/store/space"
)

// hungStoreInterval is how often an update checks whether a hung metadata disk has returned.
const hungStoreInterval = time.Second

// diskFaultKinds has the fault that is reported for each state other than local.DiskInUse. The bits in pings, the
// reports to other nodes and the warnings all derive from these faults.
var diskFaultKinds = [...]nodeinfo.DiskFaultKind{
	local.DiskReadOnly:    nodeinfo.DiskReadOnly,
	local.DiskWritesFail:  nodeinfo.DiskWritesFail,
	local.DiskHung:        nodeinfo.DiskHung,
	local.DiskHungAtStart: nodeinfo.DiskHung,
	local.DiskAbsent:      nodeinfo.DiskAbsent,
	local.DiskBroken:      nodeinfo.DiskBroken,
}

// watchedStore is a kv.Store that notices when its commits hang. Commits are sequential, and cannot be left behind
// like the operations of a block disk, so it only needs the time of the last progress.
type watchedStore struct {
	kv.Store
	env        rt.Env
	updates    atomic.Int64 // calls in progress
	progressAt atomic.Int64 // when the last commit ended, or an idle store got work; on the Env.Now clock

	lastDiskProgress func() time.Duration // see Config.LastKVProgress
}

// Update implements kv.Store. While the disk hangs, it waits outside the queue of the store, which would keep the data
// of every abandoned update.
func (s *watchedStore) Update(ctx context.Context, f func(kv.Writer) error) error {
	for s.isHung() {
		if err := s.env.Sleep(ctx, hungStoreInterval); err != nil {
			return err
		}
	}

	// The time is stored first, so that isHung never combines this update with the time of an old one.
	if s.updates.Load() == 0 {
		s.progressAt.Store(int64(s.env.Now()))
	}
	s.updates.Add(1)
	defer s.updates.Add(-1)
	err := s.Store.Update(ctx, f)
	if err == nil || !errors.Is(err, ctx.Err()) {
		s.progressAt.Store(int64(s.env.Now()))
	}
	return err
}

func (s *watchedStore) isHung() bool {
	if s.updates.Load() == 0 {
		return false
	}
	progressAt := time.Duration(s.progressAt.Load())
	if s.lastDiskProgress != nil {
		progressAt = max(progressAt, s.lastDiskProgress())
	}
	return s.env.Now()-progressAt >= stall.Timeout
}

// IsMetadataHung reports whether the metadata disk has stopped responding. It does not block.
func (n *Node) IsMetadataHung() bool {
	return n.commits.isHung() || (n.dataDirWatchdog != nil && n.dataDirWatchdog.Err() != nil)
}

// createSpaceAdmission creates the component that all stores ask whether there is room for a write.
func (n *Node) createSpaceAdmission(c Config) {
	n.space = space.New(space.Config{
		Env:              c.Env,
		CheckDisk:        c.CheckFreeSpace,
		CheckDiskReserve: c.CheckRepairSpace,
		Topology:         n.cluster,
		BlockSizeMax:     local.SizeMax,
		MeasureBlockDisks: func(ctx context.Context) (int64, error) {
			usage, err := c.Disk.Usage(ctx)
			return usage.Free, err
		},
	})
}

// checkDisksRespond returns an error if hung disks keep the node from serving requests. It can do without its block
// disks if the other replicas form a quorum.
func (n *Node) checkDisksRespond() error {
	if n.IsMetadataHung() {
		return errors.New("the metadata disk does not respond: see granary status")
	}
	disks := n.blocks.Local.MemberDisks()
	if !slices.ContainsFunc(disks, local.MemberDisk.IsUnresponsive) ||
		slices.ContainsFunc(disks, local.MemberDisk.IsOnline) {
		return nil
	}
	v := n.cluster.Layouts().Layout
	if v == nil {
		return nil
	}
	others := 0
	for _, r := range v.Roles {
		if r.IsStorageNode() && r.Node != n.env.Self() && n.cluster.Reaches(r.Node) &&
			n.cluster.Disks().DiskStateOf(r.Node)&membership.NoUsableDisk == 0 {
			others++
		}
	}
	if role, _ := v.Role(n.env.Self()); role.IsStorageNode() &&
		min(others, v.Params.Replicas-1) < v.Params.WriteQuorum() {
		return errors.New("no block disk responds: see granary status")
	}
	return nil
}

// DescribeDiskFaults adds the states of the disks to the faults of the file systems that the host's probes have
// found, and sets NoWritableDisk. dataDir is the path of the metadata. It does not access any disk.
func (n *Node) DescribeDiskFaults(f *nodeinfo.Process, dataDir string) {
	if n.IsMetadataHung() {
		f.AddDiskFault(dataDir, nodeinfo.DataDirHung, stall.ErrHung)
	}
	f.NoWritableDisk = true
	for _, m := range n.blocks.Local.MemberDisks() {
		if m.State() == local.DiskInUse {
			f.NoWritableDisk = false
		} else {
			f.AddDiskFault(m.Name, diskFaultKinds[m.State()], m.Cause())
		}
	}
	n.health.SetFailedDisks(f.FailedDisks())
}
