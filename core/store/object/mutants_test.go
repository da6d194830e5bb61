//go:build mutants

package object

import (
	"testing"
	"time"
)

// A row that does not wait for its block is there without it when two nodes crash.
func TestRowThatDoesNotWait(t *testing.T) {
	const sync = 300 * time.Millisecond
	data := content(3, 1<<20)
	c := slowly(t, sync, "speculative: rows do not wait")
	if took, err := c.putAt("k", data); err != nil || took > roundTrip+50*time.Millisecond {
		t.Fatalf("%v, %v", took, err)
	}
	c.isolate(c.nodes[0])
	for _, n := range c.nodes[1:] {
		n.crash()
	}
	for _, n := range c.nodes[1:] {
		n.boot()
	}
	if err := c.nodes[1].reads("k", data); err == nil {
		t.Error("a row that did not wait for its block is not noticed")
	}
}
