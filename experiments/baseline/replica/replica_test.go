package replica

import (
	"context"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/experiments/baseline/basetest"
	"granary/experiments/baseline/linear"
	"granary/experiments/baseline/site"
	"granary/sim/sched"
)

// writer writes with its own counter, since it is the only writer.
type writer struct{ *Node }

func (s *writer) Put(ctx context.Context, key string, value []byte) error {
	row := Row{Key: key, Version: s.NextVersion(s.LocalRow(key).Version.Counter), Live: true, ValueSize: len(value)}
	return s.WriteQuorum(ctx, WriteRequest{Row: row, Value: value, Commit: true})
}

func (s *writer) Remove(ctx context.Context, key string) error {
	return s.WriteQuorum(ctx, WriteRequest{Row: Row{Key: key, Version: s.NextVersion(s.LocalRow(key).Version.Counter)},
		Commit: true})
}

func open(n *site.Node) (site.Store, error) { return &writer{New(n)}, nil }

// A write has reached only one replica, and a first reader returns it from there. A later reader that
// contacts the other two replicas must return it too.
func TestWriteBack(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("replica/no write-back") {
		history := halfWritten(t, mutant)
		if bad := linear.NonLinearizableKeys(history) != nil; bad != (mutant != "") {
			t.Errorf("mutant %q: linearizable: %v:\n%+v", mutant, !bad, history)
		}
	}
}

func halfWritten(t *testing.T, mutant string) []linear.Op {
	w := basetest.StartWorld(t, open, mutant)
	zone := func(i int) string { return w.Hosts[i].Zone }
	var log linear.Recorder
	read := func(at int) linear.Op {
		return log.SendAndRecord(w, at, site.RequestTimeout, linear.Op{Client: at, Kind: linear.Get, Key: "k"})
	}
	err := w.Do(time.Hour, func(ctx context.Context) error {
		log.SendAndRecord(w, 0, site.RequestTimeout, linear.Op{Kind: linear.Put, Key: "k", Value: 1})
		m := w.Net.Model()
		w.Sched.Fail(m.Isolate(zone(0)))
		log.SendAndRecord(w, 0, 5*time.Second, linear.Op{Client: 9, Kind: linear.Put, Key: "k", Value: 2})
		w.Crash(0) // messages on their way are lost
		w.Sched.Fail(m.EndIsolation(zone(0)))
		w.Boot(0)
		if err := w.Env.Sleep(ctx, 5*time.Second); err != nil {
			return err
		}
		w.Sched.Fail(m.Cut(zone(0), zone(2)))
		if got := read(0); got.Value != 2 {
			t.Errorf("the reader at the writer's site got %d, want 2", got.Value)
		}
		w.Sched.Fail(m.Isolate(zone(0)))
		if err := w.Env.Sleep(ctx, time.Millisecond); err != nil { // so that the second read is later
			return err
		}
		read(1)
		return nil
	})
	if err != nil || log.Failed != 1 {
		t.Fatalf("%v, %d requests failed, want the second write", err, log.Failed)
	}
	return log.History
}

func TestVersions(t *testing.T) {
	for _, c := range []struct {
		a, b Version
		want int
	}{
		{Version{1, 9}, Version{2, 1}, -1},
		{Version{2, 1}, Version{2, 2}, -1},
		{Version{2, 2}, Version{2, 2}, 0},
		{Version{3, 1}, Version{2, 2}, 1},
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
	s := &storage{rows: map[string]Row{}, values: map[valueID][]byte{}, announced: map[valueID]bool{}}
	for _, r := range []WriteRequest{
		{Row: row(2), Announce: true},
		{Row: row(2), Value: []byte("two")},
		{Row: row(2), Commit: true},
		{Row: row(1), Announce: true},
		{Row: row(1), Value: []byte("one"), Commit: true},
		{Row: row(4), Announce: true},
		{Row: row(4), Value: []byte("four")},
		{Row: row(3), Value: []byte("three"), Commit: true},
	} {
		s.applyWrite(&r)
	}
	want := &storage{rows: map[string]Row{"k": row(3)},
		values: map[valueID][]byte{
			{"k", Version{Counter: 3}}: []byte("three"), {"k", Version{Counter: 4}}: []byte("four")},
		announced: map[valueID]bool{{"k", Version{Counter: 4}}: true}}
	if d := cmp.Diff(want, s, cmp.AllowUnexported(storage{}, valueID{})); d != "" {
		t.Errorf("shelf (-want +got):\n%s", d)
	}
}
