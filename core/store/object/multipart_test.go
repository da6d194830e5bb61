package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/rt"
	"granary/core/s3/ssec"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// uploadTest is an upload in progress, driven from any node.
type uploadTest struct {
	c  *testCluster
	k  Key
	id UploadID
}

func (c *testCluster) upload(k Key) *uploadTest {
	c.T.Helper()
	u := &uploadTest{c: c, k: k}
	c.nodes[0].must(func(ctx context.Context, s *Store) (err error) {
		u.id, err = s.Uploads().CreateUpload(ctx, testBucket, k, []Header{{Name: "Expires", Value: "b"}}, "", "", nil,
			UploadOptions{})
		return err
	})
	return u
}

func (u *uploadTest) part(ctx context.Context, s *Store, n int, data []byte) (PartRef, error) {
	info, err := s.Uploads().PutPart(ctx, testBucket, u.k, u.id, n, int64(len(data)),
		etagBody{bytes.NewReader(data), tagOf(data)}, PartOptions{})
	return PartRef{Number: n, ETag: info.ETag}, err
}

func (u *uploadTest) complete(ctx context.Context, s *Store, parts ...PartRef) (Info, error) {
	return u.completeIf(ctx, s, Condition{}, parts...)
}

func (u *uploadTest) completeIf(ctx context.Context, s *Store, cond Condition, parts ...PartRef) (Info, error) {
	return s.Uploads().CompleteUpload(ctx, plainBucket, u.k, u.id,
		CompleteOptions{
			Parts:     parts,
			Size:      -1,
			Condition: cond,
			Combine: func(_ UploadInfo, parts []PartInfo) (BodyDigests, error) {
				return BodyDigests{
					ETag:      fmt.Sprintf("whole-%d", len(parts)),
					Checksums: []Checksum{{Algo: "CRC32", Value: "AAAAAA==-2", Type: "COMPOSITE"}},
				}, nil
			},
		})
}

// parts uploads contents as parts 1, 3, 5, … from different nodes.
func (u *uploadTest) parts(contents ...[]byte) (refs []PartRef) {
	u.c.T.Helper()
	for i, data := range contents {
		u.c.nodes[i%3].must(func(ctx context.Context, s *Store) error {
			ref, err := u.part(ctx, s, 2*i+1, data)
			refs = append(refs, ref)
			return err
		})
	}
	return refs
}

// TestMultipart creates an object whose parts are not block-aligned, reads it whole, by part and across
// parts, and copies it.
func TestMultipart(t *testing.T) {
	c := newTestCluster(t, 21, 256*kib)
	u := c.upload("multi")
	one := content(1, PartSizeMin+77)
	two := content(2, PartSizeMin)
	three := content(3, 999)
	refs := u.parts(one, two, three)
	u.c.nodes[1].must(func(ctx context.Context, s *Store) error {
		info, err := u.complete(ctx, s, refs...)
		if err == nil && (info.ETag != "whole-3" || info.Parts != 3 || len(info.Headers) != 1) {
			err = fmt.Errorf("complete answered %+v", info)
		}
		return err
	})
	whole := slices.Concat(one, two, three)
	for _, n := range c.nodes {
		n.expectContent("multi", whole)
	}
	knows := func(ctx context.Context, s *Store, k Key) error {
		o, err := s.Get(ctx, testBucket, k, GetOptions{Offset: ObjectMax})
		if err != nil {
			return err
		}
		defer o.Close()
		for i, data := range [][]byte{one, two, three} {
			want := PartInfo{
				Number:    2*i + 1,
				Size:      int64(len(data)),
				Checksums: []Checksum{{Algo: "CRC32", Value: tagOf(data), Type: "COMPOSITE"}},
			}
			if got := o.Parts()[i]; !reflect.DeepEqual(got, want) {
				return fmt.Errorf("part of %s: %+v, want %+v", k, got, want)
			}
		}
		return nil
	}
	c.nodes[0].must(func(ctx context.Context, s *Store) error { return knows(ctx, s, "multi") })
	c.nodes[2].must(func(ctx context.Context, s *Store) error {
		o, err := s.Get(ctx, testBucket, "multi", GetOptions{Part: 3})
		if err != nil {
			return err
		}
		defer o.Close()
		off, n, err := o.version.PartRange(3)
		if err != nil || off != int64(len(one)) || n != int64(len(two)) {
			return fmt.Errorf("part 3 is %d bytes from %d: %v", n, off, err)
		}
		got, err := readRange(ctx, o, off-10, n+20)
		if err == nil && !bytes.Equal(got, whole[off-10:off+n+10]) {
			err = errors.New("the range across parts differs")
		}
		return err
	})
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		_, err := s.Copier().Copy(ctx, plainBucket, "copy", CopySource{
			Bucket: testBucket,
			Key:    "multi",
			Check:  func(Info) error { return nil },
		}, nil, WriteOptions{})
		if err == nil {
			err = knows(ctx, s, "copy")
		}
		return err
	})
	c.nodes[1].expectContent("copy", whole)
	c.checkBuffersReleased()
}

// TestPartUploadedTwice: a part uploaded twice with the same bytes counts once, and its blocks stay intact
// whichever attempt is used.
func TestPartUploadedTwice(t *testing.T) {
	c := newTestCluster(t, 22, 64*kib)
	u := c.upload("again")
	data, other := content(1, 100*kib), content(2, 120*kib)
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		for _, d := range [][]byte{data, data, other} {
			if _, err := u.part(ctx, s, 4, d); err != nil {
				return err
			}
		}
		parts, more, _, err := s.Uploads().ListParts(ctx, testBucket, u.k, u.id, 0, 10)
		if err != nil || more || len(parts) != 1 || parts[0].ETag != tagOf(other) {
			return fmt.Errorf("listed %+v, more %v, %v", parts, more, err)
		}
		for range model.PartAttemptsMax - 3 {
			if _, err := u.part(ctx, s, 4, []byte("x")); err != nil {
				return err
			}
		}
		if _, err := u.part(ctx, s, 4, data); !errors.Is(err, ErrInvalidPart) {
			return fmt.Errorf("too many attempts: %v", err)
		}
		_, err = u.complete(ctx, s, PartRef{Number: 4, ETag: tagOf(data)})
		return err
	})
	c.nodes[1].expectContent("again", data)
	c.checkBuffersReleased()
}

// withControl adds the case without a mutant, which shows that the one of withUncheckedCommits is not enough.
func withControl(mutants []string) []string { return slices.Compact(append(mutants, "")) }

// withUncheckedCommits adds to a mutant the one without which a commit would supply or miss the block lists itself.
func withUncheckedCommits(mutant string) []string {
	if !sched.MutantsBuilt {
		return nil
	}
	return []string{mutant, "object: a commit does not check its block lists"}
}

// TestCompletionOfUnacknowledgedPart: the upload of a part fails after one replica has stored it. The client finds the
// part with ListParts and completes the upload. The object survives the loss of that replica.
func TestCompletionOfUnacknowledgedPart(t *testing.T) {
	for _, mutant := range withControl(sched.MutantsToTest("multipart: a block list stays on one replica",
		"multipart: a part is written back without its block list")) {
		var problems []string
		for _, level := range []table.Consistency{table.ReadAfterWrite, table.Monotonic} {
			c := newClusterOf(t, 1, 0, flat(), table.GCConfig{}, withUncheckedCommits(mutant)...)
			u := c.upload("k")
			a := c.nodes[0]
			options := table.ReadOptions{Consistency: level}
			c.Run(time.Second)
			reconnect := c.inject(requestFault{from: c.nodes[1], to: "bc", method: writeMethod})
			err := c.nodes[1].do(func(ctx context.Context, s *Store) error {
				_, err := u.part(ctx, s, 1, []byte("one"))
				return err
			})
			if !errors.Is(err, quorum.ErrUnknown) {
				t.Fatalf("the upload of the part returned %v, want an unknown outcome", err)
			}
			reconnect()

			a.must(func(ctx context.Context, s *Store) error {
				s = s.WithOptions(options)
				parts, _, _, err := s.Uploads().ListParts(ctx, testBucket, u.k, u.id, 0, 1)
				if err != nil || len(parts) != 1 {
					return fmt.Errorf("listed %v: %v", parts, err)
				}

				// A request that fails must not make the part appear to be durable.
				if _, err := u.complete(ctx, s, PartRef{Number: 1, ETag: "other"}); !errors.Is(err, ErrInvalidPart) {
					return fmt.Errorf("the completion with a wrong ETag returned %v", err)
				}
				_, err = u.complete(ctx, s, PartRef{Number: 1, ETag: parts[0].ETag})
				return err
			})
			a.crash()
			problems = append(problems, problemsOf(c.nodes[1].compareObject("k", "one"))...)
		}
		expectDetected(t, mutant, problems)
	}
}

// TestCompleteTwice: a retried completion returns the same version and overwrites no later write; a different
// part list conflicts.
func TestCompleteTwice(t *testing.T) {
	c := newTestCluster(t, 23, 0)
	u := c.upload("k")
	refs := u.parts([]byte("one"))
	n := c.nodes[0]
	var first Info
	n.must(func(ctx context.Context, s *Store) (err error) {
		first,
			err = u.complete(ctx, s, refs...)
		return err
	})
	c.nodes[1].must(func(ctx context.Context, s *Store) error {
		again, err := u.complete(ctx, s, refs...)
		if err == nil && (again.Version != first.Version || again.Stamp != first.Stamp) {
			err = fmt.Errorf("the retry answers %+v, the first %+v", again, first)
		}
		return err
	})
	n.must(func(ctx context.Context, s *Store) error {
		_,
			err := put(ctx, s, "k", []byte("later"))
		return err
	})
	for _, m := range c.nodes {
		m.must(func(ctx context.Context, s *Store) error {
			again, err := u.complete(ctx, s, refs...)
			if err == nil && again.Stamp != first.Stamp {
				err = fmt.Errorf("stamped again: %+v", again)
			}
			return err
		})
		m.expectContent("k", []byte("later"))
	}
	for _, err := range []error{
		n.do(func(ctx context.Context, s *Store) error {
			_, err := u.complete(ctx, s, PartRef{Number: 2, ETag: "other"})
			return err
		}),
		n.do(func(ctx context.Context, s *Store) error {
			_,
				err := u.part(ctx, s, 2, []byte("late"))
			return err
		}),
		n.do(func(ctx context.Context, s *Store) error { return s.Uploads().AbortUpload(ctx, testBucket, u.k, u.id) }),
	} {
		if !errors.Is(err, ErrUploadConflict) && !errors.Is(err, ErrNoSuchUpload) {
			t.Errorf("after the completion: %v", err)
		}
	}
	c.checkContentRows()
}

// TestSlowComplete: a completion that stalls while its retry succeeds and the object is overwritten must not
// resurrect the object.
func TestSlowComplete(t *testing.T) {
	c := newTestCluster(t, 24, 0)
	u := c.upload("k")
	refs := u.parts([]byte("one"))
	slow := c.nodes[0]
	entered, resume := rt.NewFuture[struct{}](slow.Env), rt.NewFuture[struct{}](slow.Env)
	var slowErr error
	ended := false
	slow.Env.Go("slow complete", func() {
		ctx := slow.Env.Background()
		s := slow.store.atLevel(table.Monotonic)
		_, slowErr = s.Uploads().CompleteUpload(ctx, plainBucket, u.k, u.id, CompleteOptions{
			Parts: refs,
			Size:  -1,
			Combine: func(UploadInfo, []PartInfo) (BodyDigests, error) {
				entered.Set(struct{}{}, nil)
				_, err := resume.Get(ctx)
				return BodyDigests{ETag: "whole-1"}, err
			},
		})
		ended = true
	})
	if err := c.Sched.RunUntil(time.Minute, entered.Done); err != nil {
		t.Fatal(err)
	}
	c.nodes[1].must(func(ctx context.Context, s *Store) error {
		_,
			err := u.complete(ctx, s, refs...)
		return err
	})
	c.nodes[1].must(func(ctx context.Context, s *Store) error {
		_,
			err := put(ctx, s, "k", []byte("later"))
		return err
	})
	c.Run(time.Second)
	slow.must(func(context.Context, *Store) error { resume.Set(struct{}{}, nil); return nil })
	if err := c.Sched.RunUntil(time.Minute, func() bool { return ended }); err != nil {
		t.Fatal(err)
	}
	if slowErr != nil {
		t.Errorf("the slow Complete: %v, want the result of the other", slowErr)
	}
	for _, n := range c.nodes {
		n.expectContent("k", []byte("later"))
	}
	if c.Sched.RareStateCounts()["two completions of one upload met"] == 0 {
		t.Error("the story did not happen")
	}
	c.checkContentRows()
}

// TestAbort: an aborted upload accepts no parts and no completion, even at a replica that learns of the abort
// late.
func TestAbort(t *testing.T) {
	c := newTestCluster(t, 25, 0)
	u := c.upload("k")
	refs := u.parts([]byte("one"))
	late := c.nodes[2]
	if err := c.Model.Isolate(late.Name); err != nil {
		t.Fatal(err)
	}
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		return s.Uploads().AbortUpload(ctx, testBucket, u.k, u.id)
	})
	c.Run(time.Minute)
	c.Model.ClearFaults()
	c.Run(10 * time.Second)
	for i, n := range c.nodes {
		for what, err := range map[string]error{
			"part": n.do(func(ctx context.Context, s *Store) error {
				_,
					err := u.part(ctx, s, i+1, []byte("x"))
				return err
			}),
			"complete": n.do(func(ctx context.Context, s *Store) error {
				_,
					err := u.complete(ctx, s, refs...)
				return err
			}),
			"abort": n.do(func(ctx context.Context, s *Store) error {
				return s.Uploads().AbortUpload(ctx, testBucket, u.k, u.id)
			}),
			"list": n.do(func(ctx context.Context, s *Store) error {
				_, _, _, err := s.Uploads().ListParts(ctx, testBucket, u.k, u.id, 0, 1)
				return err
			}),
		} {
			if !errors.Is(err, ErrNoSuchUpload) {
				t.Errorf("%s after the abort at %s: %v", what, n.Name, err)
			}
		}
		n.expectAbsent("k")
	}
	c.checkBuffersReleased()
}

// TestLatePart: the replicas refuse a part whose upload was aborted while its body was being read.
func TestLatePart(t *testing.T) {
	c := newTestCluster(t, 26, 0)
	u := c.upload("k")
	n := c.nodes[0]
	body := &pausedBody{}
	err := n.do(func(ctx context.Context, s *Store) error {
		body.before = func() {
			_ = n.Env.Sleep(ctx, time.Second) // the upload was found by now
			if err := s.Uploads().AbortUpload(ctx, testBucket, u.k, u.id); err != nil {
				t.Error(err)
			}
		}
		_, err := s.Uploads().PutPart(ctx, testBucket, u.k, u.id, 1, -1, body, PartOptions{})
		return err
	})
	if !errors.Is(err, ErrNoSuchUpload) {
		t.Errorf("part of an upload aborted meanwhile: %v", err)
	}
	c.checkBuffersReleased()
}

// pausedBody calls before when it is read, and is empty.
type pausedBody struct{ before func() }

func (b *pausedBody) Read([]byte) (int, error)   { b.before(); return 0, io.EOF }
func (b *pausedBody) Sums() (BodyDigests, error) { return BodyDigests{ETag: "e"}, nil }

func (*pausedBody) SSEC() *ssec.Key { return nil }

// TestCopyPart creates parts from byte ranges of an object.
func TestCopyPart(t *testing.T) {
	c := newTestCluster(t, 27, 64*kib)
	n := c.nodes[0]
	data := content(5, 300*kib)
	n.must(func(ctx context.Context, s *Store) error { _, err := put(ctx, s, "src", data); return err })
	u := c.upload("dst")
	for _, r := range []struct {
		start, end int64
		want       error
	}{
		{start: 0, end: 0, want: nil},
		{start: 0, end: 1, want: nil},
		{start: 65000, end: 200_001, want: nil},
		{start: 10, end: 5, want: ErrInvalidRange},
		{start: 0, end: 1 << 30, want: ErrInvalidRange},
		{start: -1, end: 5, want: ErrInvalidRange},
	} {
		end := r.end
		if end == 0 {
			end = int64(len(data))
		}
		err := n.do(func(ctx context.Context, s *Store) error {
			info, err := s.Uploads().CopyPart(ctx, testBucket, u.k, u.id, 1, CopySource{
				Bucket: testBucket,
				Key:    "src",
				Start:  r.start,
				End:    r.end,
				Check:  func(Info) error { return nil },
				Body:   func(src io.Reader) Body { return &hashingBody{Reader: src} },
			}, PartOptions{})
			if err == nil && (info.Size != end-r.start || info.ETag != tagOf(data[r.start:end])) {
				err = fmt.Errorf("%+v", info)
			}
			return err
		})
		if !errors.Is(err, r.want) {
			t.Errorf("bytes %d to %d: %v, want %v", r.start, r.end, err, r.want)
		}
	}
	c.checkBuffersReleased()
}

// hashingBody is a body that hashes what it reads.
type hashingBody struct {
	io.Reader
	all []byte
}

func (b *hashingBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	b.all = append(b.all, p[:n]...)
	return n, err
}

func (b *hashingBody) Sums() (BodyDigests, error) { return BodyDigests{ETag: tagOf(b.all)}, nil }

func (*hashingBody) SSEC() *ssec.Key { return nil }

// TestListUploads pages through uploads whose keys contain zero bytes and are prefixes of each other.
func TestListUploads(t *testing.T) {
	c := newTestCluster(t, 28, 0)
	keys := []Key{"a", "a\x00", "a\x00\x00b", "a/", "a/b", "a/b/c", "ab", "b"}
	for _, k := range keys {
		c.upload(k)
		if k == "a" || k == "a/b" {
			c.upload(k)
		}
	}
	u := c.upload("gone")
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		return s.Uploads().AbortUpload(ctx, testBucket, u.k, u.id)
	})
	for _, q := range []struct{ prefix, delimiter, want string }{
		{prefix: "", delimiter: "", want: "a a a\x00 a\x00\x00b a/ a/b a/b a/b/c ab b"},
		{prefix: "a\x00", delimiter: "", want: "a\x00 a\x00\x00b"},
		{prefix: "", delimiter: "/", want: "a a a\x00 a\x00\x00b P:a/ ab b"},
		{prefix: "a/", delimiter: "/", want: "a/ a/b a/b P:a/b/"},
		{prefix: "", delimiter: "\x00", want: "a a P:a\x00 a/ a/b a/b a/b/c ab b"},
		{prefix: "", delimiter: "\xff", want: "a a a\x00 a\x00\x00b a/ a/b a/b a/b/c ab b"},
	} {
		for _, max := range []int{1, 2, 3, 100} {
			c.nodes[1].must(func(ctx context.Context, s *Store) error {
				got, err := listUploads(ctx, s, q.prefix, q.delimiter, max)
				if err == nil && strings.Join(got, " ") != q.want {
					err = fmt.Errorf("prefix %q, delimiter %q, pages of %d: %q, want %q", q.prefix, q.delimiter, max,
						strings.Join(got, " "), q.want)
				}
				return err
			})
		}
	}
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		page, err := s.Uploads().ListUploads(ctx, testBucket, "a/", "/", "a/", "", 10)
		if err == nil && len(page.Uploads) != 2 {
			err = fmt.Errorf("behind the key a/ itself: %+v", page)
		}
		if _, bad := s.Uploads().ListUploads(ctx, testBucket, "", "", "a", "zz", 10); !errors.Is(bad, ErrBadToken) {
			err = fmt.Errorf("malformed marker: %v", bad)
		}
		return err
	})
}

// listUploads pages through a listing and returns it in one order.
func listUploads(ctx context.Context, s *Store, prefix, delimiter string, max int) (all []string, err error) {
	key, id := "", ""
	for pages := 0; pages < 100; pages++ {
		page, err := s.Uploads().ListUploads(ctx, testBucket, prefix, delimiter, key, id, max)
		if err != nil {
			return nil, err
		}
		if n := len(page.Uploads) + len(page.Prefixes); n > max {
			return nil, fmt.Errorf("%d entries, at most %d", n, max)
		}
		var entries []string
		for _, u := range page.Uploads {
			entries = append(entries, string(u.Key))
		}
		for _, p := range page.Prefixes {
			entries = append(entries, "P:"+p)
		}
		slices.SortStableFunc(entries, func(a, b string) int {
			return strings.Compare(strings.TrimPrefix(a, "P:"), strings.TrimPrefix(b, "P:"))
		})
		all = append(all, entries...)
		if !page.Truncated {
			return all, nil
		}
		key, id = page.NextKey, page.NextUpload
	}
	return nil, errors.New("no end of pages")
}

// TestListParts pages through many parts, some of them uploaded twice.
func TestListParts(t *testing.T) {
	c := newTestCluster(t, 29, 0)
	u := c.upload("k")
	n := c.nodes[0]
	n.must(func(ctx context.Context, s *Store) error {
		for i := range 30 {
			for range 1 + i%2 {
				if _, err := u.part(ctx, s, 1+i*7, []byte{byte(i)}); err != nil {
					return err
				}
			}
		}
		return nil
	})
	for _, max := range []int{1, 7, 30, 100} {
		c.nodes[1].must(func(ctx context.Context, s *Store) error {
			after := 0
			for i := 0; ; {
				parts, more, info, err := s.Uploads().ListParts(ctx, testBucket, u.k, u.id, after, max)
				if err != nil || info.ID != u.id || more != (i+len(parts) < 30) || (more && len(parts) != max) {
					return fmt.Errorf("%d parts after %d, more %v: %v", len(parts), after, more, err)
				}
				for _, p := range parts {
					if p.Number != 1+i*7 {
						return fmt.Errorf("part %d where %d is next", p.Number, 1+i*7)
					}
					i, after = i+1, p.Number
				}
				if !more {
					return nil
				}
			}
		})
	}
}

// An object is readable although one replica of the quorum has missed its part, and the other its completion.
func TestPartAndCompletionOnDifferentReplicas(t *testing.T) {
	for _, missesCompletion := range []string{"c", "b"} {
		c := newTestCluster(t, 1, 0)
		u, a := c.upload("k"), c.nodes[0]
		reconnect := c.inject(requestFault{from: a, to: "c", method: "table."})
		parts := u.parts([]byte("one"))
		c.Run(time.Second)
		reconnect()

		c.inject(requestFault{from: a, to: missesCompletion, method: writeMethod})
		if _, _, err := u.timeCompletion(parts...); err != nil {
			t.Fatal(err)
		}
		c.Run(time.Second)
		a.crash()
		if err := c.nodes[1].reads("k", []byte("one")); err != nil {
			t.Errorf("%s has missed the completion: %v", missesCompletion, err)
		}
	}
}

// A read of a multipart object reports the loss of its first block list.
func TestLostBlockListOfPart(t *testing.T) {
	c := reclaimCluster(t, 1)
	u, a := c.upload("k"), c.nodes[0]
	if _, _, err := u.timeCompletion(u.parts([]byte("one"))...); err != nil {
		t.Fatal(err)
	}
	c.Run(time.Second)
	owner := a.rows().objects["k"].Winner.Parts[0].Owner
	for _, n := range c.nodes {
		n.corruptRow(replica.Content, model.ContentSortKey([]byte("k"), owner, 0))
	}
	a.awaitRowRepair()
	if err := a.reads("k", nil); !errors.Is(err, replica.ErrLost) {
		t.Errorf("the read returned %v, want the content to be lost", err)
	}
}
