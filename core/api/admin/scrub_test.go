package admin_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/repairapi"
	"granary/core/store/block"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// TestScrub checks that a request starts the scrubs of both blocks and rows, and that the status reports the former.
func TestScrub(t *testing.T) {
	w := newCluster(t)
	var s repairapi.ScrubStatus
	w.must("GET", "/v1/scrub", "", &s)
	if s.Current != nil || s.Last != nil {
		t.Errorf("before any: %+v", s)
	}

	content, m := strings.Repeat("a", 100_000), w.Machines[0]
	w.must("PUT", s3Path("/photos/a"), content, nil)
	w.wait(time.Second)
	m.Disk.FlipBit(block.HashOf([]byte(content)), 999)
	w.corruptRow(replica.Object)
	w.must("POST", "/v1/scrub", "", nil)
	started := w.Env.Wall()
	w.wait(time.Minute)
	text := w.must("GET", "/v1/scrub", "", &s)
	if p := s.Current; p == nil || s.Last == nil || p.Started.Sub(started).Abs() > time.Second || p.Ended == nil ||
		p.Repaired != 1 || p.Disks[0].Corrupt != 1 {
		t.Errorf("after a scrub: %s", text)
	}
	if s := w.status(); !strings.Contains(s.Warnings.String(), "has returned 1 corrupt row") {
		t.Errorf("warnings %q", s.Warnings)
	}
}

// corruptRow flips a bit of the first row of a table on the first node.
func (w *cluster) corruptRow(table replica.TableID) {
	var key []byte
	image := w.Machines[0].KV
	image.Reader().Ascend([]byte{rowkey.First}, nil, func(k, _ []byte) bool {
		key = slices.Clone(k)
		return replica.TableID(k[3]) != table
	})
	image.FlipValueBitFrom(key, func() uint64 { return 0 })
}
