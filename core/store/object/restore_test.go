package object

import (
	"context"
	"fmt"
	"testing"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/sim/sched"
)

// A version is restored while some messages of its deletion as a noncurrent version are delayed. If it can be read
// afterwards, it stays.
func TestRestorationPreemptsExpiration(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: a restoration preempts nothing",
		"versions: a preempted deletion is not checked again", "conditional: a preemption withdraws nothing") {
		var problems []string
		for _, to := range []string{"abc", "bc"} {
			for first := 1; first <= 2; first++ { // Prepare and Accept
				c := newClusterOf(t, 1, 0, flat(), table.GCConfig{}, mutant)
				c.setVersioning(bucket.Versioned)
				a, b := c.nodes[0], c.nodes[1]
				version, marker := a.writes("k", "1"), a.removes("k", "").Version

				release := c.inject(requestFault{from: a, to: to, method: paxosMethod, first: first, holds: true})
				a.Env.Go("expire", func() {
					request := []RemoveRequest{NoncurrentRemoval("k", version)}
					a.store.Remove(a.Env.Background(), versionedBucket, request)
				})
				c.Run(3 * roundTrip)
				reconnect := c.inject(requestFault{from: b, to: "a"})
				b.removes("k", marker)
				b.expectContent("k", []byte("1"))

				reconnect()
				release()
				c.Run(time.Minute)
				if err := b.reads("k", []byte("1")); err != nil {
					problems = append(problems, fmt.Sprintf("request %d to %s: %v", first, to, err))
				}
			}
		}
		expectDetected(t, mutant, problems)
	}
}

// The ballot that a restoration leaves in a version row is neither a change nor a part of the trash.
func TestRestorationLeavesNoTrace(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	c.setVersioning(bucket.Versioned)
	c.startAll()
	a := c.nodes[0]
	a.writes("k", "1")
	marker := a.removes("k", "").Version
	c.setBucket(bucket.Versioned, bucket.Notifier)
	a.removes("k", marker)
	c.Run(10 * time.Second)
	if got, want := a.changes(bucket.Notifier), "gone k"+marker+" 0"; got != want {
		t.Errorf("the feed has %q, want %q", got, want)
	}
	a.must(func(ctx context.Context, s *Store) error {
		u, err := s.Usage(ctx, testBucket)
		if u.Trash != (TrashUsage{Known: true}) {
			t.Errorf("the trash has %+v", u.Trash)
		}
		return err
	})
}
