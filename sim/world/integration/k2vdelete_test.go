package integration

import (
	"slices"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/sim/sched"
)

// A client that trims a log up to an empty checkpoint deletes nothing.
func TestK2VDeleteBatchWithEmptyEnd(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: an empty end is no bound") {
		runPollCluster(t, 1, time.Millisecond, mutant, func(c *pollCluster) {
			c.write(0, "", k2v.Value("x"), "\x00", "1", "2")
			deleted, err := c.clients[0].DeleteBatch(c.ctx, []k2v.DeleteRange{{PK: "p", End: new("")}})
			if err != nil || slices.Equal(deleted, []int{0}) != (mutant == "") {
				t.Errorf("mutant %q: %v items deleted, %v", mutant, deleted, err)
			}
		})
	}
}
