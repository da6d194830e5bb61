package backup

import (
	"testing"

	"granary/prod/internal/backup/contents"
)

func TestLostRowLeavesOutOnlyItsKey(t *testing.T) {
	f := newFixture(t)
	f.put("a", "1")
	lost := f.put("b", "2")
	f.createCompleteRun()

	// The cluster loses the metadata of "b". Every run reports that, saves the other keys, and keeps the run
	// that has it.
	lost.Entry = contents.Entry{Key: "b", Lost: true}
	f.put("c", "3")
	for range 2 {
		report := f.createRun(wantProblems{unsaved: 1})
		f.expectEqual("versions", report.Buckets[0].Versions, 2)
		f.expectEqual("kept runs", f.keptRuns(), "[1]")
	}

	// Excluding the key accepts the loss.
	f.options.Exclude.Paths = []Selector{{"b", "b"}}
	f.createCompleteRun()
	f.expectEqual("contents", f.restoreAll(), "a=1 c=3")
}
