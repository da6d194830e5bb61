package world

import (
	"context"
	"net/http"

	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/service/nodeinfo"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/sim/check"
	"granary/sim/disk"
)

// OptionsForTest returns the world's own options. A change affects the nodes that start afterwards.
func (w *World) OptionsForTest() *Options { return &w.opts }

// ProcessInfoForTest returns the function that describes the process of m to its admin API.
func (w *World) ProcessInfoForTest(m *Machine) func(context.Context) nodeinfo.Process {
	return w.processInfoOf(m)
}

// ServeAdminForTest is like Admin, but is called from a task outside the cluster.
func (w *World) ServeAdminForTest(ctx context.Context, m *Machine, resp http.ResponseWriter, r *http.Request) error {
	return w.serveAdminInTask(ctx, m, resp, r)
}

// RunOfflineCheckForTest runs "granary check" on the metadata in r and the disks of m.
func (w *World) RunOfflineCheckForTest(r kv.Reader, m *Machine) (*node.CheckReport, error) {
	return w.runOfflineCheck(r, m)
}

// VersioningReaderForTest returns a function that reads the versioning state in a bucket's register from the
// machines' stores, without any request.
func (w *World) VersioningReaderForTest(name string) func() (bucket.Versioning, error) {
	audit := newReplicaAudit(w)
	return func() (bucket.Versioning, error) {
		registers, err := audit.readBucketRegisters()
		return registers[name].Versioning, err
	}
}

// IsPausedForTest reports whether the machine's node is up and has paused its destructive jobs.
func (m *Machine) IsPausedForTest() bool { return m.isPaused() }

// CountBucketRowsForTest returns the number of rows that the machine's running node has of the contents of buckets.
func (m *Machine) CountBucketRowsForTest() int { return m.countBucketRows() }

// DiskSizeForTest returns the sizes of the disks of a machine in Options.DiskSizes. The caller may change them.
func (m *Machine) DiskSizeForTest() *DiskSize { return &m.space.DiskSize }

// ReplaceLastDiskForTest puts image in the place of the last of the machine's extra disks.
func (m *Machine) ReplaceLastDiskForTest(image *disk.Image) {
	m.extraDisks[len(m.extraDisks)-1] = image
}

// MarkLastDiskAbsentForTest tells the node that the device of its last disk has gone. It must run in a task of the
// node.
func (m *Machine) MarkLastDiskAbsentForTest() {
	m.diskArray.MarkAbsent(m.diskID(len(m.extraDisks)), block.ErrDisk, absentDiskGrace)
}

// IsRecoverableForTest reports whether the machines store everything that a version needs.
func (d *DestructionWatcher) IsRecoverableForTest(version HeldVersion) bool {
	return d.currentState().findMissing(version) == ""
}

// RecheckForTest examines a block as if a node had changed its file. It returns the violations of its redundancy.
func (b *BlockWatcher) RecheckForTest(h block.Hash) []check.Violation {
	state := b.readState(h, (*Machine).Disks)
	b.onFileChange(h)
	return check.BlockRedundant(state, b.failureDomains(h), false)
}
