package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/netsim"
	"granary/sim/world"
)

// writeInterval is the mean time between two writes of a client.
const writeInterval = time.Second

// conflictStats counts the concurrent values that clients read from a single K2V item during one run.
type conflictStats struct {
	reads, values int
	// number of concurrent values: highest and lowest in any read, and after the final merge
	maxValues, minValues, finalValues int
	rejected                          int // writes rejected with ItemFull
}

func (c conflictStats) meanValuesPerRead() float64 {
	return float64(c.values) / float64(max(c.reads, 1))
}

// newCluster returns a simulated cluster with a bucket and three nodes in three zones, 100 ms of round-trip
// time apart. It also returns a function that creates a K2V client in a given zone.
func newCluster(seed uint64) (*world.World, func(zone int) *client.Client, error) {
	topology, err := netsim.Preset("3dc-100ms-flat")
	if err != nil {
		return nil, nil, err
	}
	w, err := world.New(world.DefaultOptions(seed, topology))
	if err != nil {
		return nil, nil, err
	}
	if err := w.FormCluster(); err != nil {
		w.Close()
		return nil, nil, err
	}
	key, err := w.MakeBucket("bucket")
	return w, func(zone int) *client.Client {
		return &client.Client{
			HTTP:     w.K2VHTTPClient(zone % len(w.Machines)),
			Endpoint: "http://sim",
			Bucket:   "bucket",
			Region:   world.Region,
			Key:      auth.KeyID(key.ID),
			Secret:   auth.Secret(key.Secret),
			Now:      w.Env.Wall,
		}
	}, err
}

// runContention runs clients that each read and write the same item from their own zone about once a second,
// and counts the concurrent values in their reads. At the end, one client reads and writes once more.
func runContention(seed uint64, clients, writes int, tokens bool) (c conflictStats, err error) {
	w, at, err := newCluster(seed)
	if err != nil {
		return c, err
	}
	defer w.Close()
	c.minValues = 1 << 30
	err = w.Do(time.Hour, func(ctx context.Context) error {
		g := rt.NewGroup(w.Env, ctx)
		for i := range clients {
			draw := rand.New(rand.NewPCG(seed, uint64(i)))
			g.Go("client", func(ctx context.Context) error {
				for n := range writes {
					w.Env.Sleep(ctx, time.Duration(draw.Int64N(int64(2*writeInterval))))
					if err := c.readThenWrite(ctx, at(i), fmt.Sprintf("%d of %d", n, i), tokens); err != nil {
						return err
					}
				}
				return nil
			})
		}
		if err := g.Wait(); err != nil {
			return err
		}
		if err := c.readThenWrite(w.Env.Background(), at(0), "the end", tokens); err != nil {
			return err
		}
		item, err := at(1).Read(w.Env.Background(), "pk", "sk")
		c.finalValues = len(item.Values)
		return err
	})
	return c, err
}

// readThenWrite reads the item and writes v, passing the read's causality token if tokens is set.
func (c *conflictStats) readThenWrite(ctx context.Context, k *client.Client, v string, tokens bool) error {
	item, err := k.Read(ctx, "pk", "sk")
	if err != nil && !errors.Is(err, client.ErrNoSuchItem) {
		return err
	}
	if n := len(item.Values); n > 0 {
		c.reads, c.values = c.reads+1, c.values+n
		c.maxValues, c.minValues = max(c.maxValues, n), min(c.minValues, n)
	}
	if !tokens {
		item.Token = ""
	}
	_, err = k.Insert(ctx, "pk", "sk", item.Token, client.Value(v))
	if refused, ok := errors.AsType[*client.Error](err); ok && refused.Code == "ItemFull" {
		c.rejected++
		return nil
	}
	return err
}
