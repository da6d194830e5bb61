package world

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/store/block"
	"granary/sim/check"
	"granary/sim/disk"
)

// CheckIntegrity runs the offline integrity check of "granary check" on every machine. It reads the current contents
// of the metadata store and every block on disk, including data that is not yet durable.
func (w *World) CheckIntegrity() (all []check.Violation, err error) {
	for _, m := range w.Machines {
		report, err := w.runOfflineCheck(m.KV.Reader(), m)
		if err != nil {
			return all, fmt.Errorf("check of %s: %w", m.Name, err)
		}
		for _, fault := range slices.Concat(report.Faults, report.DisposableFaults) {
			all = append(all, check.Violation{
				Kind: check.Inconsistent,
				Op:   -1,
				By:   -1,
				Key:  "store of " + m.Name,
				Text: fault,
			})
		}
	}
	return all, nil
}

func (w *World) runOfflineCheck(r kv.Reader, m *Machine) (*node.CheckReport, error) {
	d, err := m.openDisks(w.Env, func(image *disk.Image) (block.Disk, error) { return readOnlyDisk{Image: image}, nil })
	if err != nil {
		return nil, err
	}
	stopped := node.OfflineChecker{Env: w.Env, KV: r, Disk: d, Content: true}
	return stopped.Check(w.Env.Background())
}

// ContainsText reports whether text appears verbatim in any row or block stored on the machine.
func (m *Machine) ContainsText(text string) (found bool) {
	has := func(data []byte) bool { return bytes.Contains(data, []byte(text)) }
	m.KV.Reader().Ascend(nil, nil, func(key, value []byte) bool {
		found = has(key) || has(value)
		return !found
	})
	inBlock := func(h block.Hash) bool { return has(m.Disk.Peek(h)) }
	return found || slices.ContainsFunc(m.Disk.Files(), inBlock)
}

// readOnlyDisk is a block.Disk that reads a disk image directly, without latency or faults.
type readOnlyDisk struct {
	block.Disk // nil, so that any write panics
	*disk.Image
}

// Read appends the content of block h to dst, or returns block.ErrNotFound.
func (d readOnlyDisk) Read(_ context.Context, h block.Hash, dst []byte) ([]byte, error) {
	data := d.Peek(h)
	if data == nil {
		return dst, block.ErrNotFound
	}
	return append(dst, data...), nil
}

// List returns the hashes of a shard in ascending order.
func (d readOnlyDisk) List(_ context.Context, shard byte) ([]block.Hash, error) {
	return d.FilesInShards(shard, shard), nil
}

// DescribeMigration describes each running machine's view of all nodes' progress in the current layout
// migration, for error messages.
func (w *World) DescribeMigration() (s string) {
	for _, m := range w.Machines {
		if m.Down() {
			continue
		}
		st := m.Node.Cluster().Status()
		if st.Layout == nil {
			s += fmt.Sprintf("\n%s has no layout", m.Name)
			continue
		}
		s += fmt.Sprintf("\n%s layout %d before %v:", m.Name, st.Layout.Number, st.Before != nil)
		for _, n := range st.Nodes {
			s += fmt.Sprintf(" %s=%d/%d/%d", n.Member.Name, n.Synced, n.RegistersTransferred, n.ReadFenced)
		}
		for _, j := range m.Node.Jobs().States() {
			if j.Name == "rebalance" {
				s += fmt.Sprintf(" job %d/%d %s", j.Done, j.Total, j.Error)
			}
		}
	}
	return s
}
