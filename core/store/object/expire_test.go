package object

import (
	"context"
	"fmt"
	"testing"
	"time"

	"granary/core/s3/lifecycle"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
	"granary/core/store/object/expiry"
)

// expiryFixture is the test bucket with a rule, and the days that have passed.
type expiryFixture struct {
	bucket.Bucket
	days int
}

func expires(rule lifecycle.Rule) *expiryFixture {
	return &expiryFixture{Bucket: bucket.Bucket{ID: testBucket, Lifecycle: lifecycle.Rules{rule}}}
}

// at expires the bucket at a node, in pages, and returns what went, in words. The preview of another node
// must say the same.
func (e *expiryFixture) at(n, other *testNode) string {
	n.c.T.Helper()
	n.c.Run(time.Second)
	walk := func(n *testNode, step func(*Store) func(context.Context, *bucket.Bucket, time.Time,
		[]byte) (expiry.Stats, error)) (all expiry.Stats) {
		n.must(func(ctx context.Context, s *Store) error {
			now := n.Env.Wall().Add(time.Duration(e.days) * 24 * time.Hour)
			for from := []byte(nil); ; {
				done, err := step(s)(ctx, &e.Bucket, now, from)
				all.Objects, all.Versions = all.Objects+done.Objects, all.Versions+done.Versions
				all.Uploads, all.Bytes = all.Uploads+done.Uploads, all.Bytes+done.Bytes
				if from = done.Next; from == nil || err != nil {
					return err
				}
			}
		})
		return all
	}
	preview := walk(other, func(s *Store) func(context.Context, *bucket.Bucket, time.Time, []byte) (expiry.Stats,
		error) {
		return nodeOf(s).expirer.PreviewExpiration
	})
	done := walk(n, func(s *Store) func(context.Context, *bucket.Bucket, time.Time, []byte) (expiry.Stats, error) {
		return nodeOf(s).expirer.ExpirePage
	})
	if fmt.Sprint(preview) != fmt.Sprint(done) {
		n.c.T.Errorf("the preview says %+v, and then %+v goes", preview, done)
	}
	return fmt.Sprintf("%d objects, %d versions, %d uploads, %d bytes", done.Objects, done.Versions,
		done.Uploads, done.Bytes)
}

// TestExpire: as days pass, exactly the objects that the lifecycle rules select are deleted, although a node
// is down.
func TestExpire(t *testing.T) {
	c := newTestCluster(t, 31, 16*kib)
	a, b := c.nodes[0], c.nodes[1]
	a.writes("a", "stays")
	a.writes("log/a", "text")
	a.writes("log/large", string(content(1, 50*kib)))
	a.writes("log/tagged", "text")
	a.must(func(ctx context.Context, s *Store) error {
		return setTags(ctx, s, "log/tagged", "", "keep=yes")
	})
	a.upload("up", content(2, 20*kib), 1)
	c.Run(time.Second)
	e := expires(lifecycle.Rule{Days: 3, Filter: lifecycle.Filter{Prefix: "log/"}})
	for _, days := range []int{0, 2} {
		if e.days = days; e.at(a, b) != "0 objects, 0 versions, 0 uploads, 0 bytes" {
			t.Errorf("something went after %d days", days)
		}
	}
	c.nodes[2].crash()
	e.Lifecycle[0].Tags = tagging.Set{{Key: "keep", Value: "yes"}}
	e.days = 4
	if got := e.at(b, a); got != "1 objects, 0 versions, 0 uploads, 4 bytes" {
		t.Errorf("by tags: %s", got)
	}
	e.Lifecycle[0].Tags = nil
	if got := e.at(b, a); got != fmt.Sprintf("2 objects, 0 versions, 0 uploads, %d bytes", 50*kib+4) {
		t.Errorf("by prefix: %s", got)
	}
	for _, k := range []Key{"log/a", "log/large", "log/tagged"} {
		a.expectAbsent(k)
	}
	if e.days = 9; e.at(a, b) != fmt.Sprintf("0 objects, 0 versions, 1 uploads, %d bytes", 20*kib) {
		t.Error("an abandoned upload stays")
	}
	a.expectContent("a", []byte("stays"))
}

// TestExpireReplaced: an object survives expiration if it is overwritten concurrently, or was overwritten or
// tagged while the evaluating node was offline.
func TestExpireReplaced(t *testing.T) {
	for seed := range uint64(8) {
		c := newTestCluster(t, 32+seed, 0)
		a := c.nodes[0]
		b := c.nodes[1]
		last := c.nodes[2]
		e := expires(lifecycle.Rule{Days: 1, Filter: lifecycle.Filter{SizeMax: 3}})
		now := a.Env.Wall().Add(48 * time.Hour)
		all := []func(context.Context, *Store) error{func(ctx context.Context, s *Store) error {
			_, err := nodeOf(s).expirer.ExpirePage(ctx, &e.Bucket, now, nil)
			return err
		}}
		for i := range 20 {
			k := Key(fmt.Sprint("k", i))
			a.writes(k, "old")
			all = append(all, func(ctx context.Context, s *Store) error {
				_, err := put(ctx, s, k, []byte("newer"))
				return err
			})
		}
		c.runConcurrently(all...)
		for i := range 20 {
			b.expectContent(Key(fmt.Sprint("k", i)), []byte("newer"))
		}
		for _, k := range []Key{"expires", "replaced", "tagged"} {
			a.writes(k, "old")
		}
		c.Run(time.Second)
		c.isolate(last)
		a.writes("replaced", "newer")
		a.must(func(ctx context.Context, s *Store) error {
			return setTags(ctx, s, "tagged", "", "a=1")
		})
		c.Model.ClearFaults()
		last.must(func(ctx context.Context, s *Store) error {
			page, err := nodeOf(s).expirer.ExpirePage(ctx, &e.Bucket, now, nil)
			if err == nil && page.Objects != 1 {
				t.Errorf("seed %d: %+v went", seed, page)
			}
			return err
		})
		a.expectContent("replaced", []byte("newer"))
		a.expectContent("tagged", []byte("old"))
		a.expectAbsent("expires")
	}
}

// TestExpireVersions: in a versioned bucket, an expired object leaves a delete marker. Noncurrent versions
// are deleted permanently, and finally so is the marker.
func TestExpireVersions(t *testing.T) {
	c := newTestCluster(t, 41, 0)
	a, b := c.nodes[0], c.nodes[1]
	a.writes("k", "1")
	c.setVersioning(bucket.Versioned)
	a.writes("k", "22")
	a.writes("k", "333")
	a.writes("other", "4444")
	c.Run(time.Second)
	e := expires(lifecycle.Rule{NoncurrentDays: 1, NoncurrentKept: 1})
	e.Versioning, e.days = bucket.Versioned, 2
	if got := e.at(a, b); got != "0 objects, 1 versions, 0 uploads, 1 bytes" {
		t.Errorf("but for one: %s", got)
	}
	b.lists("k:3* k:2 other:4*")
	e.Lifecycle = lifecycle.Rules{{Days: 1, Filter: lifecycle.Filter{Prefix: "k"}}}
	if got := e.at(b, a); got != "1 objects, 0 versions, 0 uploads, 0 bytes" {
		t.Errorf("expired: %s", got)
	}
	c.Run(time.Second)
	a.lists("k:marker* k:3 k:2 other:4*")
	e.Lifecycle = lifecycle.Rules{{NoncurrentDays: 1, Markers: true}}
	if got := e.at(a, b); got != "0 objects, 2 versions, 0 uploads, 5 bytes" {
		t.Errorf("replaced: %s", got)
	}
	c.Run(time.Second)
	if got := e.at(b, a); got != "0 objects, 1 versions, 0 uploads, 0 bytes" {
		t.Errorf("the marker: %s", got)
	}
	a.lists("other:4*")
}

// TestExpireRestoredMarker: a lone delete marker also expires if it became current by the deletion of a newer
// version.
func TestExpireRestoredMarker(t *testing.T) {
	c := newTestCluster(t, 45, 0)
	a, b := c.nodes[0], c.nodes[1]
	c.setVersioning(bucket.Versioned)
	a.removes("k", "")
	a.removes("k", a.writes("k", "newer"))
	e := expires(lifecycle.Rule{Markers: true})
	e.Versioning, e.days = bucket.Versioned, 2
	e.at(a, b)
	a.lists("")
}

// TestExpireLocked: no rule deletes a version that is locked.
func TestExpireLocked(t *testing.T) {
	c := newTestCluster(t, 43, 0)
	a, b := c.nodes[0], c.nodes[1]
	c.setVersioning(bucket.Versioned)
	held := a.writes("k", "held")
	a.must(func(ctx context.Context, s *Store) error { return s.SetLegalHold(ctx, testBucket, "k", held, true) })
	a.writes("k", "newer")
	c.Run(time.Second)
	e := expires(lifecycle.Rule{NoncurrentDays: 1})
	e.Versioning, e.days = bucket.Versioned, 2
	if got := e.at(a, b); got != "0 objects, 0 versions, 0 uploads, 0 bytes" {
		t.Errorf("expired: %s", got)
	}
	a.must(func(ctx context.Context, s *Store) error { return s.SetLegalHold(ctx, testBucket, "k", held, false) })
	if got := e.at(a, b); got != "0 objects, 1 versions, 0 uploads, 4 bytes" {
		t.Errorf("expired: %s", got)
	}
}

// TestExpireStaleVersions: a node has missed the deletion that made an old version current again. It must not
// expire that version as noncurrent, nor treat a delete marker as the key's only version.
func TestExpireStaleVersions(t *testing.T) {
	c := newTestCluster(t, 42, 0)
	a, last := c.nodes[0], c.nodes[2]
	c.setVersioning(bucket.Versioned)
	a.writes("k", "old")
	newer := a.writes("k", "newer")
	mark := a.removes("m", "")
	c.Run(time.Second)
	c.isolate(last)
	a.removes("k", newer)
	a.removes("m", mark.Version)
	a.writes("m", "behind")
	a.removes("m", "")
	c.Model.ClearFaults()
	e := expires(lifecycle.Rule{NoncurrentDays: 1, Markers: true})
	e.Versioning = bucket.Versioned
	last.must(func(ctx context.Context, s *Store) error {
		page, err := nodeOf(s).expirer.ExpirePage(ctx, &e.Bucket, last.Env.Wall().Add(48*time.Hour), nil)
		if err == nil && page.Versions != 0 {
			t.Errorf("%+v went", page)
		}
		return err
	})
	a.lists("k:3* m:marker* m:6")
}
