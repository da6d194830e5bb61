package object

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/store/bucket"
)

// expectUsage demands that all nodes give the same usage of the test bucket, from the replicas and from their own
// rows. The metadata charge must be that of a recount.
func (c *testCluster) expectUsage(when string, want Usage) {
	c.T.Helper()
	for _, n := range c.nodes {
		n.must(func(ctx context.Context, s *Store) error {
			recount, err := s.Inventory()
			if err != nil {
				return err
			}
			want.Metadata, want.Trash.Known = recount.usage[testBucket].Metadata, true
			all, err := s.Usage(ctx, testBucket)
			if err == nil && all != want {
				err = fmt.Errorf("%s, replicas count %+v, want %+v", when, all, want)
			}
			here, ok, failed := s.LocalUsage(testBucket)
			if failed == nil && (!ok || here != want) {
				failed = fmt.Errorf("%s, %s counts %+v (%v), want %+v", when, n.Name, here, ok, want)
			}
			return errors.Join(err, failed)
		})
	}
}

// Usage matches the client-visible state after each step and immediately after a crash. The parts of ended
// uploads are not counted, before or after collection.
func TestUsage(t *testing.T) {
	c := reclaimBlocks(t, 3, 256*kib)
	step := 0
	after := func(what string, want Usage, f func(context.Context, *Store) error) {
		t.Helper()
		step++
		c.nodes[step%3].must(f)
		c.Run(5 * time.Second)
		c.expectUsage("after "+what, want)
		n := c.nodes[(step+1)%3]
		n.crash()
		n.boot()
		n.start()
		c.Run(5 * time.Second)
		c.expectUsage("after "+what+" and a crash", want)
	}
	write := func(k Key, size int) func(context.Context, *Store) error {
		return func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, k, content(1, size))
			return err
		}
	}
	after("a small object", Usage{Objects: 1, Bytes: 100}, write("a", 100))
	after("a large one", Usage{Objects: 2, Bytes: 100 + 300*kib}, write("b", 300*kib))
	after("an empty one", Usage{Objects: 3, Bytes: 100 + 300*kib}, write("c", 0))
	after("a replacement", Usage{Objects: 3, Bytes: 100 + 50}, write("b", 50))
	after("a deletion", Usage{Objects: 2, Bytes: 50},
		func(ctx context.Context, s *Store) error { return deleteObject(ctx, s, "a") })
	after("tags", Usage{Objects: 2, Bytes: 50},
		func(ctx context.Context, s *Store) error { return setTags(ctx, s, "b", "", "x=y") })

	const part = PartSizeMin
	done, given := c.upload("done"), c.upload("given up")
	var refs []PartRef
	upload := func(u *uploadTest, n, size int) func(context.Context, *Store) error {
		return func(ctx context.Context, s *Store) error {
			ref, err := u.part(ctx, s, n, content(byte(n), size))
			refs = append(refs, ref)
			return err
		}
	}
	base := Usage{Objects: 2, Bytes: 50, Uploads: 2}
	with := func(bytes int64) Usage { u := base; u.UploadBytes = bytes; return u }
	after("a part", with(part), upload(done, 1, part))
	after("a small part", with(part+9), upload(done, 2, 9))
	after("a part again", with(part+18), upload(done, 2, 9))
	after("an empty part", with(part+18), upload(given, 1, 0))
	after("a part of another upload", with(part+18+1000), upload(given, 2, 1000))
	after("a completion", Usage{Objects: 3, Bytes: 50 + part + 9, Uploads: 1, UploadBytes: 1000},
		func(ctx context.Context, s *Store) error {
			_, err := done.complete(ctx, s, refs[0], refs[1])
			return err
		})
	after("an abort", Usage{Objects: 3, Bytes: 50 + part + 9},
		func(ctx context.Context, s *Store) error {
			return s.Uploads().AbortUpload(ctx, testBucket, given.k, given.id)
		})
	c.settle()
	c.clean()
	c.expectUsage("after garbage collection", Usage{Objects: 3, Bytes: 50 + part + 9})
}

// trashUsage returns the usage of the test bucket's trash, after comparing each node's counters with its rows.
func (c *testCluster) trashUsage() (trash TrashUsage) {
	c.T.Helper()
	c.Run(10 * time.Second)
	for _, n := range c.nodes {
		n.must(func(_ context.Context, s *Store) error {
			recount, recountErr := s.Inventory()
			u, _, err := s.LocalUsage(testBucket)
			trash = u.Trash
			return errors.Join(recountErr, err, recount.CheckUsage(testBucket, u), s.tables.Store.CheckDigests())
		})
	}
	return trash
}

// A bucket without old versions has an empty trash, however its objects became current.
func TestTrashUsageWithoutOldVersions(t *testing.T) {
	c := newClusterOf(t, 1, 0, flat(), quick())
	c.startAll()
	a := c.nodes[0]
	a.writes("unversioned", "kept")
	a.writes("converted", "old")
	c.setVersioning(bucket.Suspended)
	a.writes("suspended", "kept")
	c.setVersioning(bucket.Versioned)
	a.writes("converted", "new")
	a.writes("zero\x00byte", "kept")
	old := a.writes("conditional", "old")
	a.must(replacing("conditional", "new"))
	a.writes("deleted", string(content(1, 10_000)))
	marker := a.removes("deleted", "").Version
	if got := c.trashUsage(); got.Bytes < 10_000 || got.MarkerCopies == 0 {
		t.Errorf("with old versions, the trash is %+v", got)
	}
	a.removes("converted", NullVersion)
	a.removes("conditional", old)
	a.removes("deleted", marker)
	if got := c.trashUsage(); got != (TrashUsage{Known: true}) {
		t.Errorf("without old versions, the trash is %+v", got)
	}

	// The trash is never negative, so only a trash that is not empty shows an overestimate of the current objects.
	marker = a.removes("absent", "").Version
	got := c.trashUsage().Bytes
	a.must(func(_ context.Context, s *Store) error {
		recount, err := s.Inventory()
		if want := recount.trash[testBucket].Bytes; got != want {
			t.Errorf("the trash has %d bytes, want exactly %d", got, want)
		}
		return err
	})
	a.removes("absent", marker)
	a.must(func(ctx context.Context, s *Store) error { return setTags(ctx, s, "converted", "", "a=b") })
	if got := c.trashUsage(); got.Bytes != 0 {
		t.Errorf("tags have added %d bytes to the trash", got.Bytes)
	}
}
