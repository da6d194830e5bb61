package abd

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/store/table"
	"granary/sim/machine"
	"granary/sim/stopwatch"
	"granary/sim/testbed"
	"granary/sim/world"
)

func TestLatency(t *testing.T) {
	for _, writeBack := range []bool{true, false} {
		c, err := testbed.NewCluster(testbed.Config{Seed: 1}, Open(writeBack))
		must(t, err)
		printLatency(t, fmt.Sprint("ABD, write-back ", writeBack), c.Cluster, func(method string) error {
			return c.RunOn("a1", time.Minute, func(ctx context.Context, s testbed.Store) (err error) {
				if method == "PUT" {
					return s.Put(ctx, "key", make([]byte, 256))
				}
				_, err = s.Get(ctx, "key")
				return err
			})
		})
	}
	for _, level := range []table.Consistency{table.Monotonic, table.ReadAfterWrite} {
		w, err := world.New(world.DefaultOptions(1, testbed.DefaultTopology()))
		must(t, err)
		must(t, w.FormCluster())
		key, err := w.MakeBucket("bucket")
		must(t, errors.Join(err, w.SetConsistency("bucket", level)))
		client := stopwatch.NewClient(w, 0, key)
		printLatency(t, fmt.Sprint("granary, ", level), w.Cluster, func(method string) error {
			_, err := client.TimeRequest(method, "/bucket/key", map[string]int64{"PUT": 256}[method])
			return err
		})
	}
}

// printLatency prints the mean latency of 50 writes and of 50 reads, in virtual time, and closes the cluster.
func printLatency(t *testing.T, name string, c *machine.Cluster, request func(method string) error) {
	defer c.Close()
	must(t, c.Sched.Run(10*time.Second)) // connections open
	fmt.Printf("%-26s", name)
	for _, method := range []string{"PUT", "GET"} {
		start := c.Sched.Now()
		for range 50 {
			must(t, c.Do(time.Minute, func(context.Context) error { return request(method) }))
		}
		fmt.Printf("  %s %3d ms", method, (c.Sched.Now()-start).Milliseconds()/50)
	}
	fmt.Println()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
