package health

import (
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// contentSeeksMax bounds the search for a row of one table. A node with rows under more hash prefixes than that is
// assumed to have content. The bound is low because an idle node searches whenever alerts are evaluated.
const contentSeeksMax = 6

// largeMetadataBytes is the size of the metadata from which a node is assumed to have content until it has counted its
// blocks. Right after a start, the search would delay the status by more than a second on a busy hard disk.
const largeMetadataBytes = 256 << 20

// hasContentRows reports whether this node has the row of any object or K2V item, even a recently deleted one.
func (m *Monitor) hasContentRows() (found bool) {
	if !m.counted.Load() && m.metadata.Load() >= largeMetadataBytes {
		return true
	}
	err := m.KV.View(func(r kv.Reader) error {
		found = mayHaveRows(r, replica.Object) || mayHaveRows(r, replica.K2VItem)
		return nil
	})
	return found || err != nil
}

// mayHaveRows looks for a row of a table. Each hash prefix has its own range of them, between those of other tables.
func mayHaveRows(r kv.Reader, table replica.TableID) (found bool) {
	next, end := []byte{rowkey.First}, []byte{rowkey.First + 1}
	for seeks := 0; seeks < contentSeeksMax && next != nil; seeks++ {
		from := next
		next = nil
		r.Ascend(from, end, func(key, _ []byte) bool {
			isMalformed := len(key) < rowkey.GroupLen
			found = isMalformed || replica.TableID(rowkey.Table(key)) == table
			if !found {
				next = replica.NextTableKey(key, byte(table), nil)
			}
			return false
		})
	}
	return found || next != nil
}

// HasContent reports whether any responding node stores objects, K2V items or mail.
func (s ClusterSurvey) HasContent() bool {
	for _, n := range s.cluster.Nodes {
		if r := s.reports[n.ID]; r.Blocks > 0 || r.HasContentRows {
			return true
		}
	}
	return false
}
