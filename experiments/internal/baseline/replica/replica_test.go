package replica

import (
	"context"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/core/lib/kv"
	"granary/sim/check"
	"granary/sim/sched"
	"granary/sim/testbed"
)

// writer writes with its own counter, since it is the only writer.
type writer struct{ *Node }

func (w *writer) Put(ctx context.Context, key string, value []byte) error {
	held, err := w.LocalRow(key)
	if err != nil {
		return err
	}
	row := Row{Key: key, Version: w.NextVersion(held.Version.Counter), Live: true, ValueSize: len(value)}
	return w.WriteQuorum(ctx, WriteRequest{Row: row, Value: value, Commit: true})
}

func startCluster(t *testing.T, mutant string) *testbed.Cluster {
	c, err := testbed.NewCluster(testbed.Config{Seed: 1, Mutants: []string{mutant}},
		func(n *testbed.Node) (testbed.Store, error) { return &writer{New(n)}, nil })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// A write has reached only one replica, and a first reader returns it from there. A later reader that
// contacts the other two replicas must return it too.
func TestWriteBack(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("replica/no write-back") {
		c := startCluster(t, mutant)
		err := c.Do(time.Hour, func(ctx context.Context) error {
			c.Put("a1", "k", 1)
			m, a1 := c.Net.Model(), c.Machines[0]
			c.Sched.Fail(m.Isolate("a"))
			c.Put("a1", "k", 2)
			c.Crash(a1) // messages on their way are lost
			c.BootIfDown(a1)
			c.Sched.Fail(m.EndIsolation("a"))
			if err := c.Env.Sleep(ctx, 5*time.Second); err != nil {
				return err
			}
			c.Sched.Fail(m.Cut("a", "c"))
			if got := c.Get("a1", "k"); got.Value != 2 {
				t.Errorf("the reader in the writer's zone got %v, want v2", got)
			}
			c.Sched.Fail(m.Isolate("a"))
			c.Get("b1", "k")
			return nil
		})
		if ok := c.History.CountOutcome(check.OK); err != nil || ok != 3 {
			t.Fatalf("%v, %d requests succeeded, want all but the second write", err, ok)
		}
		if found, _, err := testbed.Linearizable(&c.History); err != nil || (found != nil) != (mutant != "") {
			t.Errorf("mutant %q: %v, %v", mutant, found, err)
		}
	}
}

func TestVersions(t *testing.T) {
	for _, c := range []struct {
		a, b Version
		want int
	}{
		{a: Version{1, 9}, b: Version{2, 1}, want: -1},
		{a: Version{2, 1}, b: Version{2, 2}, want: -1},
		{a: Version{2, 2}, b: Version{2, 2}, want: 0},
		{a: Version{3, 1}, b: Version{2, 2}, want: 1},
	} {
		if got := c.a.Compare(c.b); got != c.want || c.b.Compare(c.a) != -c.want {
			t.Errorf("%v against %v: %d, want %d", c.a, c.b, got, c.want)
		}
	}
}

// A replica keeps the newest row regardless of arrival order, and retains only the values of that row and of
// announced versions.
func TestStorageKeepsNewestRow(t *testing.T) {
	row := func(counter uint64) Row { return Row{Key: "k", Version: Version{Counter: counter}, Live: true} }
	requests := []WriteRequest{
		{Row: row(2), Announce: true},
		{Row: row(2), Value: []byte("two")},
		{Row: row(2), Commit: true},
		{Row: row(1), Announce: true},
		{Row: row(1), Value: []byte("one"), Commit: true},
		{Row: row(4), Announce: true},
		{Row: row(4), Value: []byte("four")},
		{Row: row(3), Value: []byte("three"), Commit: true},
	}
	c := startCluster(t, "")
	err := c.Do(time.Hour, func(context.Context) error {
		return c.RunOn("a1", time.Minute, func(ctx context.Context, s testbed.Store) (err error) {
			for i := 0; i < len(requests) && err == nil; i++ {
				err = s.(*writer).WriteQuorum(ctx, requests[i])
			}
			return err
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	tx := c.Machines[0].KV.Reader()
	var keys []string
	for _, key := range kv.Keys(tx, nil, nil) {
		keys = append(keys, string(key))
	}
	if d := cmp.Diff([]string{"announced/4.0/k", "row/k", "value/3.0/k", "value/4.0/k"}, keys); d != "" {
		t.Errorf("stored keys (-want +got):\n%s", d)
	}
	if got, err := loadRow(tx, "k"); err != nil || got != row(3) {
		t.Errorf("the row is %v, %v", got, err)
	}
}
