package repairapi

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// A merged page must end where the shortest page ends, or the next one would skip blocks of that node.
func TestMergeLostBlocks(t *testing.T) {
	x, y := LostObject{Key: "x"}, LostObject{Key: "y"}
	got := mergeLostBlocks([]LostBlocks{
		{Blocks: []LostBlock{{"02", true, []LostObject{x}}, {"09", false, nil}}, Next: "09"},
		{Blocks: []LostBlock{{"01", true, nil}, {"02", false, []LostObject{x, y}}, {"03", false, nil}}, Next: "03"},
		{Blocks: []LostBlock{{"04", false, nil}}}})
	want := LostBlocks{Blocks: []LostBlock{{"01", true, nil}, {"02", false, []LostObject{x, y}}, {"03", false, nil}},
		Next: "03"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
