package quorum

import (
	"context"
	"errors"
	"testing"

	"granary/core/cluster/migration"
	"granary/core/rt"
)

type layoutSource func(rt.NodeID) error

func (s layoutSource) FetchDocument(_ context.Context, node rt.NodeID) error { return s(node) }

// TestRefreshLayout checks that a rejected request is retried whenever its plan has changed, however the new
// layout arrived.
func TestRefreshLayout(t *testing.T) {
	old, lost := migration.ErrOldLayout, errors.New("connection lost")
	for name, c := range map[string]struct {
		answers []error // of the replicas
		fetch   error   // what each fetch returns
		enough  int     // fetches after which the plan is another
		fetched int
		again   bool
	}{
		"the first tells":           {answers: []error{lost, old, old}, enough: 1, fetched: 1, again: true},
		"only the second tells":     {answers: []error{old, old}, enough: 2, fetched: 2, again: true},
		"gossip was faster":         {answers: []error{old, old}, enough: 0, fetched: 0, again: true},
		"the fetch fails, too late": {answers: []error{old}, fetch: lost, enough: 1, fetched: 1, again: true},
		"none tells":                {answers: []error{old, old}, enough: 3, fetched: 2},
		"none refused":              {answers: []error{lost, lost}, enough: 0, fetched: 0},
	} {
		var fails []ReplicaFailure
		for i, err := range c.answers {
			fails = append(fails, ReplicaFailure{rt.NodeID{byte(i)}, err})
		}
		fetched := 0
		source := layoutSource(func(rt.NodeID) error { fetched++; return c.fetch })
		again := RefreshLayout(t.Context(), source, fails, func() bool { return fetched >= c.enough })
		if again != c.again || fetched != c.fetched {
			t.Errorf("%s: %v after %d fetches, want %v after %d", name, again, fetched, c.again, c.fetched)
		}
	}
}
