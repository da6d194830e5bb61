package table

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// The coordinator's replica stores exactly those items of a batch that a peer has admitted, without a further round
// trip.
func TestOwnReplicaStoresOnlyAdmittedItems(t *testing.T) {
	for _, test := range []struct {
		name         string
		refusing     []int // the nodes that refuse the first item
		thirdIsDown  bool
		wantAdmitted bool
	}{
		{name: "both peers refuse", refusing: []int{1, 2}},
		{name: "one peer refuses, and the other is down", refusing: []int{1}, thirdIsDown: true},
		{name: "the second node refuses", refusing: []int{1}, wantAdmitted: true},
		{name: "the third node refuses", refusing: []int{2}, wantAdmitted: true},
	} {
		c := newTestCluster(t, 1, false)
		c.openConnections()
		for _, i := range test.refusing {
			c.nodes[i].refusesMark = "disputed"
		}
		if test.thirdIsDown {
			if err := c.Model.Isolate("c"); err != nil {
				t.Fatal(err)
			}
			c.Run(10 * time.Second)
		}

		n, batch := c.nodes[0], put("batch")
		var stamps []hlc.Stamp
		batch.Items = slices.Concat(n.voted(put("disputed"), &stamps).Items, n.voted(put("other"), &stamps).Items)
		var results []WriteResult
		trips := c.do(n, func(ctx context.Context) { results = n.tables.Write(ctx, batch) })

		isRefused := errors.Is(results[0].Err, &replica.Refusal{Code: "no"})
		if isRefused == test.wantAdmitted || results[1].Err != nil || trips != 1 {
			t.Errorf("%s: results %v after %d round trips", test.name, results, trips)
		}
		err := n.tables.store.View(func(r kv.Reader) error {
			for sort, want := range map[string]bool{"disputed": test.wantAdmitted, "other": true} {
				_, got, err := n.marks.Get(replica.NewReader(r, markPK), []byte(sort))
				if err != nil || got != want {
					t.Errorf("%s: the coordinator has stored %q: %v, want %v (%v)", test.name, sort, got, want, err)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
