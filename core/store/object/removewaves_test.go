package object

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// newClusterWithInlineVersions returns a cluster with enough large inline versions for several waves, and the requests
// that remove them.
func newClusterWithInlineVersions(t *testing.T) (*testCluster, []RemoveRequest) {
	c := newTestCluster(t, 1, 0)
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	var removals []RemoveRequest
	for i := range 30 {
		k := Key(fmt.Sprint(i))
		removals = append(removals, RemoveRequest{Key: k, Version: a.writes(k, strings.Repeat("x", InlineMax))})
	}
	c.Run(time.Second)
	return c, removals
}

// A request whose peers are silent waits for the timeouts of one wave, not for those of each.
func TestWavesEndWithoutQuorum(t *testing.T) {
	c, removals := newClusterWithInlineVersions(t)
	a := c.nodes[0]
	c.inject(requestFault{from: a, to: "bc", holds: true})

	var results []RemoveResult
	began := c.Sched.Now()
	a.Do(func(ctx context.Context) { results = a.store.Remove(ctx, versionedBucket, removals) })
	if took := c.Sched.Now() - began; took > 2*replica.WriteTimeout {
		t.Errorf("the request took %v", took)
	}
	for i, r := range results {
		if r.Err == nil || r.Version != removals[i].Version {
			t.Errorf("version %d: %+v, want its ID and an error", i, r)
		}
	}
	err := results[len(results)-1].Err
	if !errors.Is(err, quorum.ErrUnavailable) || errors.Is(err, quorum.ErrUnknown) {
		t.Errorf("the last version was not attempted: %v, want a definite ErrUnavailable", err)
	}
}

// The repetitions of a version in one request do not compete for its row.
func TestRepeatedVersionIsDeletedOnce(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	a.writes("k", "kept")
	deleteNewVersion := func(repetitions int) time.Duration {
		r := RemoveRequest{Key: "k", Version: a.writes("k", "deleted")}
		c.Run(time.Second)
		var results []RemoveResult
		began := c.Sched.Now()
		a.Do(func(ctx context.Context) {
			results = a.store.Remove(ctx, versionedBucket, slices.Repeat([]RemoveRequest{r}, repetitions))
		})
		for i, result := range results {
			if result != (RemoveResult{Version: r.Version}) {
				t.Errorf("repetition %d of %d: %+v", i, repetitions, result)
			}
		}
		return c.Sched.Now() - began
	}

	if once, repeated := deleteNewVersion(1), deleteNewVersion(20); repeated > once+roundTrip/2 {
		t.Errorf("the request took %v, but %v without repetitions", repeated, once)
	}
	a.lists("k:4*")
}

// A contended version fails alone, even if it is the only version of its wave.
func TestContendedVersionDoesNotEndWaves(t *testing.T) {
	c, removals := newClusterWithInlineVersions(t)
	a := c.nodes[0]

	// The slow requests make the second wave a probe, and let a writer at another node preempt each of its ballots.
	const probe = waveBytesFirst / (deletionBytes + deletedTransfers*InlineMax)
	c.inject(requestFault{from: a, to: "bc", method: paxosMethod, delay: 8 * roundTrip})
	b, contended := c.nodes[1], removals[probe]
	done := false
	b.Env.Go("contend", func() {
		for round := 0; !done; round++ {
			tags := fmt.Sprint("round=", round)
			_, _ = b.store.SetTags(b.Env.Background(), versionedBucket, contended.Key, contended.Version, tags)
			_ = b.Env.Sleep(b.Env.Background(), time.Millisecond)
		}
	})

	var results []RemoveResult
	a.Do(func(ctx context.Context) { results = a.store.Remove(ctx, versionedBucket, removals) })
	done = true
	for i, r := range results {
		if (r.Err != nil) != (i == probe) {
			t.Errorf("version %d: %v; want an error only for version %d", i, r.Err, probe)
		}
	}
}
