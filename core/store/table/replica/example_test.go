package replica_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv/memkv"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// highScore is the row of a minimal table. The higher of two scores wins.
type highScore struct {
	Points int `cbor:"1,keyasint"`
}

var kindHighScore = codec.Register(0xf9, 1, "high score")

// A minimal table needs an identity, an encoding and a join. This example merges two writes into one replica;
// package table sends such rows to a quorum of replicas.
func ExampleTableDef() {
	var registry replica.Registry
	scores := replica.Register(&registry, replica.TableDef[highScore]{
		ID:    250,
		Name:  "high score",
		Kind:  kindHighScore,
		PKLen: 4,
		Join:  func(a, b highScore) highScore { return highScore{max(a.Points, b.Points)} },
	})

	withStore(&registry, func(ctx context.Context, store *replica.Store) error {
		game, player := []byte("pong"), []byte("alice") // the partition key and the sort key
		for _, points := range []int{21, 15} {
			row, err := scores.EncodeRow(player, highScore{points})
			if err != nil {
				return err
			}
			if err := store.Apply(ctx, game, []replica.Row{row}); err != nil {
				return err
			}
		}
		return store.ViewLocal(game, func(r *replica.Reader) error {
			best, _, err := scores.Get(r, player)
			fmt.Println(best.Points)
			return err
		})
	})
	// Output: 21
}

// withStore runs f on a simulated node with an empty in-memory store, and prints any error.
func withStore(registry *replica.Registry, f func(context.Context, *replica.Store) error) {
	s := sched.New(sched.Options{})
	defer s.Stop()
	env := s.NewEnv(rt.NodeID{1}, "node")
	var failed error
	env.Go("example", func() {
		failed = f(env.Background(), replica.NewStore(replica.StoreConfig{
			Env:      env,
			Registry: registry,
			KV:       memkv.Open(env, memkv.NewDiskImage(), memkv.Options{}),
			Clock:    hlc.New(env, 0, func(context.Context, hlc.Stamp) error { return nil }),
		}))
	})
	stopped := s.Run(time.Minute)
	if err := errors.Join(failed, stopped); err != nil {
		fmt.Println(err)
	}
}
