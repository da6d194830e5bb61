package repairapi

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// A merged page must end where the shortest page ends, or the next one would skip blocks of that node.
func TestMergeLostBlocks(t *testing.T) {
	x, y := LostObject{Key: "x"}, LostObject{Key: "y"}
	got := mergeLostBlocks([]LostBlocks{
		{Blocks: []LostBlock{{Block: "02", MarkedLost: true, Objects: []LostObject{x}}, {Block: "09"}}, Next: "09"},
		{
			Blocks: []LostBlock{{Block: "01", MarkedLost: true}, {Block: "02", Objects: []LostObject{x, y}},
				{Block: "03"}},
			Next: "03",
		},
		{Blocks: []LostBlock{{Block: "04"}}}})
	want := LostBlocks{
		Blocks: []LostBlock{{Block: "01", MarkedLost: true}, {Block: "02", Objects: []LostObject{x, y}},
			{Block: "03"}},
		Next: "03",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
