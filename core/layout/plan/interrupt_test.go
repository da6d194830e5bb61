package plan

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"granary/core/layout"
	"granary/sim/testtier"
)

// TestInterrupt checks that BuildReport polls between variants, whose number grows with the cluster, and
// fails at the first poll after the deadline.
func TestInterrupt(t *testing.T) {
	testtier.SkipSlow(t)
	const nodes = 20
	in := ReportInput{Params: layout.Params{Replicas: 3, Partitions: 64}}
	for i := range nodes {
		name := fmt.Sprint("n", i)
		in.Roles = append(in.Roles, layout.Role{
			Node:     layout.NodeIDFromName(name),
			Zone:     layout.NormalizeZoneName(name),
			Capacity: 1e12,
		})
	}
	polls := 0
	in.Interrupt = func() error { polls++; return nil }
	if _, err := BuildReport(in); err != nil || polls < 2*nodes {
		t.Fatalf("%d polls for the loss of %d zones and %[2]d nodes: %v", polls, nodes, err)
	}
	for allowed := range polls {
		left := allowed
		in.Interrupt = func() error {
			if left--; left < 0 {
				return context.DeadlineExceeded
			}
			return nil
		}
		if _, err := BuildReport(in); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("interrupted after %d polls: %v", allowed, err)
		}
	}
}
