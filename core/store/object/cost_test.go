package object

import (
	"context"
	"fmt"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/bucket"
)

// storeCost is the work of the metadata stores of a cluster.
type storeCost struct{ updates, reads, readBytes, writtenBytes int }

type meteredStore struct {
	kv.Store
	cost *storeCost
}

func (s meteredStore) View(f func(kv.Reader) error) error {
	return s.Store.View(func(r kv.Reader) error { return f(meteredReader{r, s.cost}) })
}

func (s meteredStore) Update(ctx context.Context, f func(kv.Writer) error) error {
	s.cost.updates++
	return s.Store.Update(ctx, func(w kv.Writer) error { return f(meteredWriter{meteredReader{w, s.cost}, w}) })
}

type meteredReader struct {
	kv.Reader
	cost *storeCost
}

func (r meteredReader) count(value []byte) []byte {
	r.cost.reads++
	r.cost.readBytes += len(value)
	return value
}

func (r meteredReader) Get(key []byte) []byte { return r.count(r.Reader.Get(key)) }

func (r meteredReader) Ascend(start, end []byte, f func(k, v []byte) bool) {
	r.Reader.Ascend(start, end, func(k, v []byte) bool { return f(k, r.count(v)) })
}

func (r meteredReader) Descend(start, end []byte, f func(k, v []byte) bool) {
	r.Reader.Descend(start, end, func(k, v []byte) bool { return f(k, r.count(v)) })
}

type meteredWriter struct {
	meteredReader
	w kv.Writer
}

func (w meteredWriter) Delete(key []byte)        { w.w.Delete(key) }
func (w meteredWriter) Try(f func() error) error { return w.w.Try(f) }

func (w meteredWriter) Put(key, value []byte) {
	w.cost.writtenBytes += len(key) + len(value)
	w.w.Put(key, value)
}

// measure returns the cost of f and of the background writes that follow it.
func (c *testCluster) measure(f func()) storeCost {
	c.Run(time.Second)
	c.cost = storeCost{}
	f()
	c.Run(time.Second)
	return c.cost
}

// each calls f concurrently for the numbers below count.
func (n *testNode) each(count int, f func(ctx context.Context, s *Store, i int) error) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) error {
		return rt.Each(ctx, n.Env, "test", 64, count, func(ctx context.Context, i int) error { return f(ctx, s, i) })
	})
}

// removeAll deletes objects or versions in one call.
func (n *testNode) removeAll(all []RemoveRequest) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) error {
		for _, r := range s.Remove(ctx, plainBucket, all) {
			if r.Err != nil {
				return r.Err
			}
		}
		return nil
	})
}

// No way of deleting or replacing an object writes its inline content again. Only those that need a conditional
// write read it.
func TestDeletionDoesNotCopyContent(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	a, data := c.nodes[0], string(content(1, InlineMax))
	check := func(name string, mayRead bool, f func()) {
		if cost := c.measure(f); cost.writtenBytes >= InlineMax || cost.readBytes >= InlineMax && !mayRead {
			t.Errorf("%s: %+v", name, cost)
		}
	}
	for i := range 7 {
		a.writes(Key(fmt.Sprint(i)), data)
	}
	check("deletion", false, func() { a.remove("0") })
	check("batch", false, func() { a.removeAll([]RemoveRequest{{Key: "1"}, {Key: "2"}}) })
	check("overwrite", false, func() { a.writes("3", "new") })
	check("conditional", true, func() { a.removeAll([]RemoveRequest{{Key: "4", Condition: Condition{ETag: "*"}}}) })

	c.setVersioning(bucket.Versioned)
	older, newer := a.writes("k", data), a.writes("k", data)
	check("noncurrent version", true, func() { a.removes("k", older) })
	check("current version", true, func() { a.removes("k", newer) })
	check("null version", true, func() { a.removes("5", NullVersion) })
	check("delete marker", true, func() { a.removes("6", "") })
}
