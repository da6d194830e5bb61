package object

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/lib/codec"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// setVersioning changes the versioning of the test bucket at all nodes. Later requests do not know it.
func (c *testCluster) setVersioning(as bucket.Versioning) { c.T.Helper(); c.setBucket(as, 0) }

// setBucket is setVersioning that also says who takes the changes.
func (c *testCluster) setBucket(as bucket.Versioning, consumers bucket.ChangeConsumers) {
	c.T.Helper()
	c.setBucketAt(c.nodes, as, consumers)
	c.settings.ID, c.settings.Versioning = testBucket, as
}

// setBucketAt is like setBucket, but the other nodes miss the change.
func (c *testCluster) setBucketAt(nodes []*testNode, as bucket.Versioning, consumers bucket.ChangeConsumers) {
	c.T.Helper()
	value, err := codec.Marshal(struct {
		Count      uint64                 `cbor:"1,keyasint"`
		Versioning bucket.Versioning      `cbor:"4,keyasint"`
		Consumers  bucket.ChangeConsumers `cbor:"5,keyasint"`
	}{uint64(c.Sched.Now()), as, consumers})
	if err != nil {
		c.T.Fatal(err)
	}
	for _, n := range nodes {
		n.must(func(ctx context.Context, _ *Store) error {
			return n.tables.Apply(ctx, replica.GlobalPK(),
				[]replica.Row{{Table: replica.WriteLock, Sort: testBucket[:], Value: value}})
		})
	}
}

// writes stores an object and returns the name of its version.
func (n *testNode) writes(k Key, data string) (version string) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) error {
		i, err := put(ctx, s, k, []byte(data))
		version = i.VersionName
		return err
	})
	return version
}

// removes deletes an object or a version, and returns the version that it names.
func (n *testNode) removes(k Key, version string) (r RemoveResult) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) error {
		b := &bucket.Bucket{ID: testBucket, Versioning: n.c.settings.Versioning}
		r = s.Remove(ctx, b, []RemoveRequest{{Key: k, Version: version}})[0]
		return r.Err
	})
	return r
}

// version reads a version of an object: its content, or an error in words.
func (n *testNode) version(k Key, version string) (text string) {
	n.c.T.Helper()
	err := n.do(func(ctx context.Context, s *Store) error {
		o, err := s.Get(ctx, testBucket, k, GetOptions{Version: version})
		if err != nil {
			return err
		}
		defer o.Close()
		data, err := readRange(ctx, o, 0, o.Info().Size)
		text = string(data)
		return err
	})
	var marker *DeleteMarkerError
	switch {
	case err == nil:
		return text
	case errors.As(err, &marker):
		return "marker"
	case errors.Is(err, ErrNoSuchKey), errors.Is(err, ErrNoSuchVersion):
		return "-"
	}
	return err.Error()
}

// versions lists all versions in pages, in words: key, size, and what it is.
func (n *testNode) versions(q VersionsQuery) string {
	n.c.T.Helper()
	var all []string
	n.must(func(ctx context.Context, s *Store) error {
		for range 1000 {
			page, err := s.Lister().ListVersions(ctx, testBucket, q)
			if err != nil {
				return err
			}
			for _, v := range page.Versions {
				text := fmt.Sprintf("%s:%d", v.Key, v.Size)
				if v.Marker {
					text = string(v.Key) + ":marker"
				}
				if v.Version == NullVersion {
					text += "0"
				}
				if v.Latest {
					text += "*"
				}
				all = append(all, text)
			}
			all = append(all, page.Prefixes...)
			if !page.Truncated {
				return nil
			}
			q.KeyMarker, q.VersionMarker = page.NextKey, page.NextVersion
		}
		return errors.New("the listing does not end")
	})
	return strings.Join(all, " ")
}

// lists compares the versions of everything, in pages of several sizes.
func (n *testNode) lists(want string) {
	n.c.T.Helper()
	for _, size := range []int{1, 2, 3, PageMax} {
		if got := n.versions(VersionsQuery{Max: size}); got != want {
			n.c.T.Errorf("pages of %d: %s\nwant %s", size, got, want)
		}
	}
}

// expect compares what a node reads of versions.
func (n *testNode) expect(k Key, want ...string) {
	n.c.T.Helper()
	for i := 0; i < len(want); i += 2 {
		if got := n.version(k, want[i]); got != want[i+1] {
			n.c.T.Errorf("version %q of %s: %.80q, want %.80q", want[i], k, got, want[i+1])
		}
	}
}

// TestVersions: an object that predates versioning becomes the null version. Each write adds a version and
// each deletion a delete marker. Deleting the newest version by ID restores the previous one.
func TestVersions(t *testing.T) {
	for _, size := range []int{1, 50 * kib} { // in a row, and in blocks
		c := newTestCluster(t, 21, 16*kib)
		a, b := c.nodes[0], c.nodes[1]
		text := func(s string, n int) string { return strings.Repeat(s, n*size) }
		if v := a.writes("k", text("a", 1)); v != "" {
			t.Errorf("without versions, one is called %q", v)
		}
		a.writes("old", text("o", 1))
		c.setVersioning(bucket.Versioned)
		a.lists(fmt.Sprintf("k:%d0* old:%[1]d0*", size))
		two := b.writes("k", text("b", 2))
		three := a.writes("k", text("c", 3))
		mark := b.removes("k", "")
		if !mark.Marker || mark.Version == "" {
			t.Errorf("a deletion leaves %+v", mark)
		}
		a.expect("k", "", "marker", mark.Version, "marker", three, text("c", 3), two, text("b", 2), "null",
			text("a", 1))
		b.lists(fmt.Sprintf("k:marker* k:%d k:%d k:%d0 old:%[3]d0*", 3*size, 2*size, size))
		if r := a.removes("k", mark.Version); !r.Marker {
			t.Errorf("a marker was deleted: %+v", r)
		}
		b.expect("k", "", text("c", 3), mark.Version, "-")
		b.removes("k", two)
		a.expect("k", "", text("c", 3), two, "-")
		b.removes("k", two) // again
		a.removes("k", three)
		b.expect("k", "", text("a", 1), "null", text("a", 1))
		a.lists(fmt.Sprintf("k:%d0* old:%[1]d0*", size))
		four := b.writes("k", text("d", 1))
		a.removes("k", "null")
		a.expect("k", "null", "-", "", text("d", 1))
		a.removes("k", four)
		b.removes("old", "null")
		a.expect("k", "", "-", four, "-")
		b.lists("")
		c.checkContentRows()
		c.checkBuffersReleased()
	}
}

// TestSuspended: while versions are suspended, writes and deletions replace the null version, and nothing
// else.
func TestSuspended(t *testing.T) {
	c := newTestCluster(t, 22, 0)
	a, b := c.nodes[0], c.nodes[1]
	a.writes("k", "a")
	c.setVersioning(bucket.Versioned)
	one := a.writes("k", "one")
	c.setVersioning(bucket.Suspended)
	if v := b.writes("k", "bb"); v != NullVersion {
		t.Errorf("written as %q", v)
	}
	a.expect("k", "", "bb", "null", "bb", one, "one")
	a.lists("k:20* k:3")
	if r := a.removes("k", ""); r != (RemoveResult{NullVersion, true, nil}) {
		t.Errorf("%+v", r)
	}
	b.lists("k:marker0* k:3")
	b.expect("k", "", "marker", "null", "marker")
	c.setVersioning(bucket.Versioned)
	two := b.writes("k", "four")
	b.lists("k:4* k:marker0 k:3")
	a.removes("k", two)
	b.expect("k", "", "marker")
	a.removes("k", "null")
	b.expect("k", "", "one")
	c.setVersioning(bucket.Suspended)
	b.writes("k", "bb")
	b.removes("k", "null")
	a.expect("k", "", "one", "null", "-")
	c.checkContentRows()
	c.checkBuffersReleased()
}

// TestListedVersions: pages, prefixes and delimiters, also where a null version is between others.
func TestListedVersions(t *testing.T) {
	c := newTestCluster(t, 23, 0)
	a := c.nodes[0]
	a.writes("d/plain", "a")
	c.setVersioning(bucket.Versioned)
	for _, k := range []Key{"a", "d/x", "d/y", "e\x00", "e"} {
		a.writes(k, "1")
		c.setVersioning(bucket.Suspended)
		a.writes(k, "22")
		c.setVersioning(bucket.Versioned)
		a.writes(k, "333")
		a.writes(k, "4444")
	}
	of := func(k string) string { return strings.ReplaceAll("k:4* k:3 k:20 k:1", "k", k) }
	a.lists(strings.Join([]string{of("a"), "d/plain:10*", of("d/x"), of("d/y"), of("e"), of("e\x00")}, " "))
	for size := 1; size < 12; size++ {
		got := a.versions(VersionsQuery{Delimiter: "/", Max: size})
		if want := []string{of("a"), "d/", of("e"), of("e\x00")}; len(strings.Fields(got)) != 13 ||
			(size == 1 && got != strings.Join(want, " ")) {
			t.Errorf("folded in pages of %d: %s", size, got)
		}
		if got := a.versions(VersionsQuery{Prefix: "d/x", Max: size}); got != of("d/x") {
			t.Errorf("one key in pages of %d: %s", size, got)
		}
	}
	first := base64.RawURLEncoding.EncodeToString(bytes.Repeat([]byte{0xff}, 16))
	for _, q := range []VersionsQuery{{Prefix: "e"}, {Delimiter: "/"}} {
		q.KeyMarker = "d/plain"
		q.VersionMarker = first
		q.Max = PageMax
		if got := a.versions(q); strings.Contains(got, "plain") {
			t.Errorf("a marker outside of %+v is listed: %s", q, got)
		}
	}
	err := a.do(func(ctx context.Context, s *Store) error {
		_, err := s.Lister().ListVersions(ctx, testBucket, VersionsQuery{KeyMarker: "a", VersionMarker: "?", Max: 1})
		return err
	})
	if !errors.Is(err, ErrBadVersion) {
		t.Errorf("a marker that is no version: %v", err)
	}
}

// runConcurrently runs functions at the same time, on one node after the other.
func (c *testCluster) runConcurrently(all ...func(context.Context, *Store) error) {
	c.T.Helper()
	left := len(all)
	for i, f := range all {
		n := c.nodes[i%len(c.nodes)]
		n.Env.Go("test", func() {
			if err := f(n.Env.Background(), n.store); err != nil {
				c.T.Errorf("%d: %v", i, err)
			}
			left--
		})
	}
	if err := c.Sched.RunUntil(time.Hour, func() bool { return left == 0 }); err != nil {
		c.T.Fatal(err)
	}
}

func removing(k Key, version string) func(context.Context, *Store) error {
	return func(ctx context.Context, s *Store) error {
		return s.Remove(ctx, plainBucket, []RemoveRequest{{Key: k, Version: version}})[0].Err
	}
}

// TestConcurrentVersionChanges races version deletions, writes and conditional writes. The current object
// must always be the newest remaining version.
func TestConcurrentVersionChanges(t *testing.T) {
	for seed := range uint64(12) {
		c := newTestCluster(t, 100+seed, 0)
		c.setVersioning(bucket.Versioned)
		a := c.nodes[0]
		var names []string
		for i := range 4 {
			names = append(names, a.writes("k", strings.Repeat("x", i+1)))
		}
		var last string
		work := []func(context.Context, *Store) error{removing("k", names[3]), removing("k", names[2]),
			removing("k", names[3])}
		if seed%2 == 1 {
			work[2] = func(ctx context.Context, s *Store) error {
				var opts WriteOptions
				if seed%4 == 1 {
					opts.Condition.ETag = "*"
				}
				i, err := putWith(ctx, s, versionedBucket, "k", []byte("new"), opts)
				last = i.VersionName
				return err
			}
		}
		c.runConcurrently(work...)
		if last != "" {
			a.expect("k", last, "new", "", "new")
			a.lists("k:3* k:2 k:1")
			a.removes("k", last)
		}
		a.expect("k", "", "xx", names[3], "-", names[2], "-", names[1], "xx", names[0], "x")
		a.lists("k:2* k:1")
		c.runConcurrently(removing("k", names[0]), removing("k", names[1]))
		a.expect("k", "", "-")
		a.lists("")
		c.Run(time.Second)
		c.checkContentRows()
	}
}

// TestRetriedWriteLeavesOneVersion: a write that is retried because its first timestamp was too old leaves
// exactly one version, above the delete marker that caused the retry.
func TestRetriedWriteLeavesOneVersion(t *testing.T) {
	c := newTestCluster(t, 24, 16*kib)
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	for _, size := range []int{10, 50 * kib} {
		k := Key(fmt.Sprint(size))
		data := string(content(1, size))
		ahead := model.Version{
			ID:         VersionID{1},
			Stamp:      a.now().Add(time.Second),
			State:      model.StateMarker,
			Versioning: bucket.Versioned,
		}
		for _, n := range c.nodes {
			n.merge(k, ahead, nil)
		}
		name := a.writes(k, data)
		c.Run(time.Second)
		a.expect(k, "", data, name, data)
		want := fmt.Sprintf("%s:%d* %s:marker", k, size, k)
		if got := a.versions(VersionsQuery{Prefix: string(k), Max: 9}); got != want {
			t.Errorf("%s, want %s", got, want)
		}
		a.removes(k, name)
		a.expect(k, "", "marker")
	}
	c.checkContentRows()
}

// A completion cannot withdraw an attempt, so it must not be superseded by a write that its node has missed.
func TestCompletionAfterMissedWriteLeavesOneVersion(t *testing.T) {
	c := newTestCluster(t, 25, 4*kib)
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	u := c.upload("k")
	refs := u.parts([]byte("one"))
	ahead := model.Version{
		ID:         VersionID{1},
		Stamp:      a.now().Add(5 * time.Second),
		State:      model.StateMarker,
		Versioning: bucket.Versioned,
	}
	for _, n := range c.nodes[1:] {
		n.merge("k", ahead, nil)
	}

	if _, _, err := u.timeCompletion(refs...); err != nil {
		t.Fatal(err)
	}
	c.Run(time.Second)
	if got, want := a.versions(VersionsQuery{Max: 9}), "k:3* k:marker"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// TestVersionOfUpload: a multipart upload that is completed twice is one version.
func TestVersionOfUpload(t *testing.T) {
	c := newTestCluster(t, 25, 4*kib)
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	a.writes("k", "before")
	u := c.upload("k")
	data := content(1, 50*kib)
	refs := u.parts(data)
	var names []string
	for range 2 {
		a.must(func(ctx context.Context, s *Store) error {
			i, err := u.complete(ctx, s, refs...)
			names = append(names, i.VersionName)
			return err
		})
	}
	if names[0] != names[1] || names[0] == "" {
		t.Errorf("completed as %q", names)
	}
	a.lists(fmt.Sprintf("k:%d* k:6", len(data)))
	a.expect("k", names[0], string(data))
}

// TestVersionedRoundTrips: writes and reads in a versioned bucket take one round trip.
func TestVersionedRoundTrips(t *testing.T) {
	c := newTestCluster(t, 26, 0)
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	name := a.writes("k", "x")
	c.Run(time.Second)
	for what, f := range map[string]func(context.Context, *Store) error{
		"write": func(ctx context.Context, s *Store) error {
			_, err := putWith(ctx, s, versionedBucket, "k", []byte("y"), WriteOptions{})
			return err
		},
		"read": func(ctx context.Context, s *Store) error { _, err := get(ctx, s, "k"); return err },
		"read of a version": func(ctx context.Context, s *Store) error {
			_, err := s.Head(ctx, testBucket, "k", name)
			return err
		},
	} {
		begun := c.Sched.Now()
		a.must(f)
		if took := c.Sched.Now() - begun; took > roundTrip*5/4 {
			t.Errorf("%s: %v", what, took)
		}
	}
}

// TestDeletedVersionFreesSpace: a version's content is kept until the version is deleted by ID and is then
// freed, whether it came from a single request, a copy or a multipart upload.
func TestDeletedVersionFreesSpace(t *testing.T) {
	c := reclaimCluster(t, 51)
	a := c.nodes[0]
	data := content(1, 70*kib)
	a.writes("k", string(data))
	c.setVersioning(bucket.Versioned)
	names := []string{"null", a.writes("k", string(content(2, 50*kib)))}
	u := c.upload("k")
	refs := u.parts(content(3, 40*kib))
	a.must(func(ctx context.Context, s *Store) error {
		i, err := u.complete(ctx, s, refs...)
		names = append(names, i.VersionName)
		return err
	})
	a.must(func(ctx context.Context, s *Store) error {
		i, err := s.Copier().Copy(ctx, plainBucket, "k", CopySource{
			Bucket:  testBucket,
			Key:     "k",
			Version: "null",
			Check:   func(Info) error { return nil },
		}, nil, WriteOptions{})
		names = append(names, i.VersionName)
		return err
	})
	a.removes("k", "")
	c.settle()

	// expectOnlyVersions checks that exactly the versions with these indexes in names can be read.
	expectOnlyVersions := func(left ...int) {
		t.Helper()
		c.settle()
		want := [][]byte{data, content(2, 50*kib), content(3, 40*kib), data}
		for i, name := range names {
			text := "-"
			for _, n := range left {
				if n == i {
					text = string(want[i])
				}
			}
			c.nodes[i%3].expect("k", name, text)
		}
		c.clean()
	}
	expectOnlyVersions(0, 1, 2, 3)
	a.removes("k", names[1])
	expectOnlyVersions(0, 2, 3)
	a.removes("k", names[2])
	a.removes("k", names[0])
	expectOnlyVersions(3)
	a.removes("k", names[3])
	expectOnlyVersions()
}

// TestTagsOfVersions: tags change on the requested version, and on the object if that version is current.
func TestTagsOfVersions(t *testing.T) {
	c := newTestCluster(t, 27, 0)
	a, b := c.nodes[0], c.nodes[1]
	a.writes("k", "0")
	c.setVersioning(bucket.Versioned)
	one := a.writes("k", "1")
	two := a.writes("k", "2")
	for _, set := range [][2]string{{"null", "n="}, {one, "a="}, {two, "b="}, {"", "c="}} {
		b.must(func(ctx context.Context, s *Store) error {
			return setTags(ctx, s, "k", set[0], set[1])
		})
	}
	tags := func(name string) (tags string) {
		a.must(func(ctx context.Context, s *Store) error {
			i, err := s.Head(ctx, testBucket, "k", name)
			for _, h := range i.Headers {
				tags += h.Value
			}
			return err
		})
		return tags
	}
	if got := tags("null") + tags(one) + tags(two) + tags(""); got != "n=a=c=c=" {
		t.Errorf("tags are %s", got)
	}
	a.removes("k", two)
	if got := tags(""); got != "a=" {
		t.Errorf("the version that returned has tags %s", got)
	}
	a.expect("k", "", "1")
}

// TestVersionReadsAtEachConsistency: a version is read at each level of consistency, also while a replica lacks it.
func TestVersionReadsAtEachConsistency(t *testing.T) {
	c := newTestCluster(t, 28, 0)
	c.setVersioning(bucket.Versioned)
	a, late := c.nodes[0], c.nodes[2]
	c.isolate(late)
	old := a.writes("k", "old")
	a.writes("k", "new")
	a.writes("gone", "x")
	gone := a.removes("gone", "").Version
	c.Model.ClearFaults()
	c.Run(time.Second)
	for _, level := range []table.Consistency{table.ReadAfterWrite, table.Monotonic} {
		late.must(func(ctx context.Context, s *Store) error {
			s = s.atLevel(level)
			i, err := s.Head(ctx, testBucket, "k", old)
			if err == nil && i.Size != 3 {
				err = fmt.Errorf("%v: %+v", level, i)
			}
			if _, marked := s.Head(ctx, testBucket, "gone", gone); !errors.Is(marked, ErrDeleteMarker) {
				err = errors.Join(err, fmt.Errorf("%v: a delete marker: %v", level, marked))
			}
			return err
		})
	}
	c.heal()
	a.expect("k", old, "old", "", "new")
	c.checkContentRows()
}

// TestListVersionsWhileReplaced: each object from before versioning is in every listing, also if a version
// replaces it at that moment.
func TestListVersionsWhileReplaced(t *testing.T) {
	c := newTestCluster(t, 44, 0)
	const objects = 40
	for i := range objects {
		c.nodes[0].writes(Key(fmt.Sprint(i)), "old")
	}
	c.setVersioning(bucket.Versioned)
	var last VersionsPage
	c.runConcurrently(func(ctx context.Context, s *Store) error {
		for i := range objects {
			if _, err := put(ctx, s, Key(fmt.Sprint(i)), []byte("new")); err != nil {
				return err
			}
		}
		return nil
	}, func(ctx context.Context, s *Store) (err error) {
		for err == nil && len(last.Versions) < 2*objects {
			if last, err = s.Lister().ListVersions(ctx, testBucket, VersionsQuery{Max: PageMax}); err != nil {
				return err
			}
			old := 0
			for _, v := range last.Versions {
				if v.Version == NullVersion {
					old++
				}
			}
			if old != objects {
				t.Errorf("a listing of %d versions has %d of %d objects", len(last.Versions), old, objects)
			}
		}
		return err
	})
}
