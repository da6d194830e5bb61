package testbed_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"granary/sim/testbed"
	"granary/sim/testbed/abd"
)

// unreplicated is a store that keeps each node's writes to itself.
type unreplicated map[string][]byte

func openUnreplicated(*testbed.Node) (testbed.Store, error) { return unreplicated{}, nil }

func (u unreplicated) Put(_ context.Context, key string, value []byte) error {
	u[key] = value
	return nil
}

func (u unreplicated) Get(_ context.Context, key string) ([]byte, error) {
	if value, ok := u[key]; ok {
		return value, nil
	}
	return nil, testbed.ErrNotFound
}

// A campaign finds that a store does not replicate, and reduces the failure to one write and one read.
func Example() {
	campaign := testbed.Campaign{Open: openUnreplicated, NoFaults: true}
	failure := campaign.Search(1, 10)
	small, err := campaign.Shrink(failure.Plan)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(len(failure.Plan.Ops), "requests shrink to", len(small.Ops))
	fmt.Println(campaign.Run(small).Violations[0].Kind)
	// Output:
	// 100 requests shrink to 2
	// not linearizable
}

// A plan can be written by hand. Here a zone is partitioned, and only its own client is affected.
func ExampleParsePlan() {
	plan, err := testbed.ParsePlan(`
		fault 1s partition a for 20s
		op 2s b1 put key v1
		op 3s c1 get key
		op 4s a1 get key
		late 0s a1 get key`)
	if err != nil {
		log.Fatal(err)
	}
	for _, op := range (testbed.Campaign{Open: abd.Open(true)}).Run(plan).History.Ops {
		fmt.Println(op)
	}
	// Output:
	// [1, 2] client 1 put "key" at b1: v1, 2 bytes ok
	// [3, 4] client 2 get "key" at c1: v1, 2 bytes ok
	// [5, 6] client 0 get "key" at a1: unknown (no quorum)
	// [8, 9] client 0 get "key" at a1: v1, 2 bytes ok
}

// A Cluster runs a script. An acknowledged write survives a power cut of all machines.
func ExampleCluster() {
	c, err := testbed.NewCluster(testbed.Config{Seed: 1}, abd.Open(true))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	err = c.Do(time.Minute, func(ctx context.Context) error {
		fmt.Println("put:", c.Put("a1", "key", 1).Outcome)
		for _, m := range c.Machines {
			c.Crash(m)
			c.BootIfDown(m)
		}
		if err := c.Env.Sleep(ctx, time.Second); err != nil {
			return err
		}
		fmt.Println("get:", c.Get("c1", "key").Value)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// put: ok
	// get: v1
}
