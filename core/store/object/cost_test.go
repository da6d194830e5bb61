package object

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/s3/lifecycle"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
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
		if cost := c.measure(f); cost.writtenBytes >= InlineMax || (cost.readBytes >= InlineMax && !mayRead) {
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

// A read whose caller does not want the content fetches none. It is judged by the quorum's version, even if this
// node's copy is an unwanted one.
func TestUnwantedContentIsNotRead(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	a, b := c.nodes[0], c.nodes[1]
	a.writes("k", string(content(1, InlineMax)))
	opts := GetOptions{IsUnwanted: func(info Info) bool { return info.Size == InlineMax }}
	open := func(ctx context.Context, s *Store) error {
		o, err := s.Get(ctx, plainBucket.ID, "k", opts)
		if err != nil {
			return err
		}
		defer o.Close()
		body, err := o.Open(ctx, 0, 1)
		if err != nil {
			return err
		}
		return body.Close()
	}
	var err error
	if cost := c.measure(func() { err = a.do(open) }); cost.readBytes >= InlineMax || err != errContentNotFetched {
		t.Errorf("%+v, %v", cost, err)
	}

	c.isolate(a)
	b.writes("k", "changed")
	c.Run(time.Minute)
	c.heal()
	a.must(open)
}

// phaseCost is the number of records that one phase of a test has read.
type phaseCost struct {
	name  string
	reads int
}

// measureVersions takes a key with n multipart versions through everything that happens to versions.
func measureVersions(t *testing.T, n int) (costs []phaseCost) {
	c := newClusterOf(t, 1, 0, flat(), quick())
	c.setVersioning(bucket.Versioned)
	a, k := c.nodes[0], Key(strings.Repeat("long key ", 12))
	phase := func(name string, f func()) { costs = append(costs, phaseCost{name, c.measure(f).reads}) }
	var names []string
	phase("upload", func() {
		for i := range n {
			u := c.upload(k)
			parts := u.parts([]byte(fmt.Sprint(i)), []byte(fmt.Sprint("unused ", i)))
			a.must(func(ctx context.Context, s *Store) error {
				info, err := u.complete(ctx, s, parts[0])
				names = append(names, info.VersionName)
				return err
			})
		}
	})
	phase("look up owners", func() {
		a.must(func(ctx context.Context, s *Store) error {
			refs, _, err := s.blocks.Local.Index.ListReferences(nil, 2*n)
			for _, ref := range refs {
				nodeOf(s).reclaimer.FindUnusedOwners(ctx, []block.Ref{ref.Ref})
			}
			return err
		})
	})
	phase("collect uploads", c.purge)
	phase("list", func() { a.versions(VersionsQuery{Max: 2}) })
	phase("collect after a repair", func() {
		a.update(func(open func([]byte) *replica.Tx) error {
			return a.store.rows.MarkKeyContentAsGarbage(open(model.PartitionKeyOf(testBucket)), []byte(k))
		})
		c.purge()
	})
	phase("delete the newest", func() {
		for _, name := range slices.Backward(names[n/2:]) {
			a.removes(k, name)
		}
	})
	phase("write and delete", func() {
		for range n / 2 {
			a.removes(k, a.writes(k, "text"))
		}
	})
	phase("collect versions", c.purge)
	phase("expire", func() { a.expireFrom(lifecycle.Rule{NoncurrentDays: 1}, nil) })
	a.expectContent(k, []byte(fmt.Sprint(n/2-1)))

	a.removes(k, names[n/2-1])
	c.purge()
	index := []byte(keyspace.SecondaryIndex)
	if left := kv.Keys(a.kv.Reader(), index, kv.PrefixEnd(index)); len(left) > 0 {
		t.Errorf("index records outlive their rows: %q", left)
	}
	return costs
}

// The cost per version does not grow with the number of versions of a key.
func TestCostIsLinearInVersions(t *testing.T) {
	const few, factor = 16, 6
	small, large := measureVersions(t, few), measureVersions(t, few*factor)
	for i, phase := range small {
		t.Logf("%s: %d reads, then %d", phase.name, phase.reads, large[i].reads)
		if large[i].reads > phase.reads*factor*13/10 {
			t.Errorf("%s: the reads grow faster than the versions", phase.name)
		}
	}
}
