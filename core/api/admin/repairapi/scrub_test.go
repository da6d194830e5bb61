package repairapi

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/core/store/block/local"
	"granary/core/store/block/repair"
)

func TestRunningScrubPass(t *testing.T) {
	got := scrubPassOf(repair.ScrubPass{
		Began:   5000,
		Missing: 4,
		Healed:  3,
		Disks:   []local.ScrubResult{{Name: "/mnt/a", Checked: 10, Bad: 2}, {Name: "/mnt/b", Failed: "gone"}},
	})
	want := &ScrubPass{
		Started:  time.Unix(5, 0),
		Missing:  4,
		Repaired: 3,
		Disks:    []ScrubDisk{{Name: "/mnt/a", Checked: 10, Corrupt: 2}, {Name: "/mnt/b", Failed: "gone"}},
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("(-want +got):\n%s", d)
	}
}
