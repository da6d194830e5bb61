//go:build mutants

package object

import (
	"testing"
	"time"
)

// If a row is merged without waiting for its block, a crash of two nodes leaves the row without the block.
func TestCommitBeforeBlockLosesData(t *testing.T) {
	const sync = 300 * time.Millisecond
	data := content(3, 1<<20)
	c := newSlowDiskCluster(t, sync, "speculative: rows do not wait")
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

// If only the object row protects the parts of an upload, deleting one of its versions destroys the other.
func TestForgottenCompletionLosesContent(t *testing.T) {
	c := reclaimCluster(t, 1, "reclaim: parts go with one of two completions")
	if kept := c.deleteOneOfTwoCompletions(0); c.nodes[0].version("k", kept) == "one" {
		t.Error("the loss of a version's parts is not noticed")
	}
}

// If a transition amends whichever version the row holds, it changes the class of a new object.
func TestUncheckedTransitionChangesOverwrite(t *testing.T) {
	if overwritesThatWereTransitioned(t, "transition: amends any version") == 0 {
		t.Error("the transition of an overwrite is not noticed")
	}
}
