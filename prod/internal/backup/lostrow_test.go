package backup

import (
	"testing"

	"granary/prod/internal/backup/contents"
)

func TestLostRowLeavesOutOnlyItsKey(t *testing.T) {
	f := newFixture(t)
	f.put("a", "1")
	lost := f.put("b", "2")
	f.create(0, 0)
	lost.Entry = contents.Entry{Key: "b", Lost: true}
	f.put("c", "3")
	for range 2 {
		f.expect("versions", f.create(1, 0).Buckets[0].Versions, 2)
		f.expect("kept runs", f.keptRuns(), "[1]")
	}
	f.options.Exclude.Paths = []Selector{{"b", "b"}}
	f.create(0, 0)
	f.expect("contents", f.restoreAll(), "a=1 c=3")
}
