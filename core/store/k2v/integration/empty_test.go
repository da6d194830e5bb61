package integration

import (
	"context"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/store/k2v"
	"granary/core/store/table"
	"granary/netsim"
	"granary/sim/world"
)

// The first page of the check for items takes two round trips even if more pages follow, because those do not
// return to its keys.
func TestFirstPageIsCheckedTwice(t *testing.T) {
	const roundTrip = 100 * time.Millisecond
	o := world.DefaultOptions(0, netsim.UniformTopology("town", 3, 1, netsim.Path{Delay: roundTrip / 2}, netsim.Path{}))
	o.Scan = table.ScanLimits{Rounds: 1, RunRows: 1}
	w, err := world.New(o)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}

	check := func(ctx context.Context, _ *membership.Cluster) error {
		n := w.Machines[0].Node
		owner, err := n.Identities().CreateKey(ctx, "owner", true)
		if err != nil {
			return err
		}
		b, err := n.Buckets().Create(ctx, "photos", owner.ID)
		if err != nil {
			return err
		}
		for i := range 10 {
			key := k2v.Key{Bucket: b.ID, PK: "pk", SK: fmt.Sprint(i)}
			if _, err := n.K2VStore().Insert(ctx, k2v.Write{Key: key, Value: k2v.Value{Deleted: true}}); err != nil {
				return err
			}
		}

		start := n.Env().Now()
		next, err := n.K2VStore().CheckNoItems(ctx, b.ID, nil, nil)
		if rounds := (n.Env().Now() - start).Round(roundTrip) / roundTrip; next == nil || rounds != 2 {
			t.Errorf("the check took %d round trips, and continues at %x", rounds, next)
		}
		return err
	}
	err = w.Do(time.Minute, func(ctx context.Context) error { return w.WithCluster(ctx, w.Machines[0], check) })
	if err != nil {
		t.Fatal(err)
	}
}
