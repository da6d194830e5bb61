package admin

import (
	"net/http"
	"strings"
	"testing"

	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
)

func TestScrub(t *testing.T) {
	w := newWorld()
	var s repairapi.ScrubStatus
	w.must(t, "GET", "/v1/scrub", "", &s)
	if s.Current != nil || s.Last != nil {
		t.Errorf("before any: %+v", s)
	}
	w.blocks.now = repair.ScrubPass{Began: epoch.UnixMilli(), Missing: 4, Healed: 3,
		Disks: []local.ScrubResult{{Name: "/mnt/a", Checked: 10, Bad: 2}, {Name: "/mnt/b", Failed: "gone"}}}
	w.must(t, "POST", "/v1/scrub", "", &s)
	if w.blocks.started != 1 || w.rows.started != 1 {
		t.Errorf("%d scrubs of blocks and %d of rows began, want one each", w.blocks.started, w.rows.started)
	}
	if s.Current == nil || s.Current.Ended != nil || !s.Current.Started.Equal(epoch) || s.Current.Missing != 4 ||
		s.Current.Repaired != 3 || s.Current.Disks[0].Corrupt != 2 || s.Current.Disks[1].Failed != "gone" {
		t.Errorf("%+v", s.Current)
	}
	w.blocks.last, w.blocks.now.Ended = w.blocks.now, epoch.UnixMilli()
	w.must(t, "GET", "/v1/scrub", "", &s)
	if s.Current.Ended == nil || s.Last == nil {
		t.Errorf("%+v", s)
	}
	w.facts.Disks = []nodeinfo.Disk{{Path: "/mnt/a"}, {Path: "/mnt/b", Error: "is it mounted?"}}
	w.facts.DiskFaults = []nodeinfo.DiskFault{{Path: "/mnt/b", Kind: nodeinfo.DiskAbsent, Cause: "is it mounted?"}}
	var status statusapi.Status
	w.must(t, "GET", "/v1/status", "", &status)
	if len(status.Storage.Disks) != 2 ||
		!strings.Contains(status.Warnings.String(), "/mnt/b is offline") {
		t.Errorf("%+v", status)
	}
	w.reconfigure(func(c *Config) { c.Blocks = nil })
	var refused route.Error
	if code, _ := w.do(t, "GET", "/v1/scrub", "", &refused); code != http.StatusNotFound {
		t.Errorf("%d %+v", code, refused)
	}
}
