package object

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"
)

// TestSetTagsPreservesContent: setting tags on an inline or block object preserves its content and
// modification time. A later write replaces the tags, and a copy is independent of later tag changes.
func TestSetTagsPreservesContent(t *testing.T) {
	c := newTestCluster(t, 7, 4*kib)
	a, b := c.nodes[0], c.nodes[1]
	for _, data := range [][]byte{content(1, 100), content(2, 50*kib)} {
		k := Key("k" + tagOf(data))
		tag := func(n *testNode, want error, tags string) {
			t.Helper()
			err := n.do(func(ctx context.Context, s *Store) error {
				return setTags(ctx, s, k, "", tags)
			})
			if !errors.Is(err, want) {
				t.Fatalf("set tags: %v, want %v", err, want)
			}
		}
		head := func(n *testNode) (i Info) {
			n.must(func(ctx context.Context, s *Store) (err error) {
				i, err = s.Head(ctx, testBucket, k, "")
				return err
			})
			return i
		}
		write := func(n *testNode, data []byte) {
			n.must(func(ctx context.Context, s *Store) error {
				_, err := put(ctx, s, k, data)
				return err
			})
		}
		tag(a, ErrNoSuchKey, "a=1")
		write(a, data)
		was := head(b)
		tag(b, nil, "a=1")
		tag(a, nil, "a=2&b=")
		is := head(b)
		if !slices.Equal(is.Headers, []Header{{Name: HeaderTagging, Value: "a=2&b="}}) || is.Stamp != was.Stamp ||
			is.Version != was.Version {
			t.Errorf("%+v after its tags were set, before %+v", is, was)
		}
		a.expectContent(k, data)
		b.must(func(ctx context.Context, s *Store) error {
			if _, err := put(ctx, s, "copy", content(4, 10)); err != nil {
				return err
			}
			_, err := s.Copier().Copy(ctx, plainBucket, "copy", CopySource{
				Bucket: testBucket,
				Key:    k,
				Check:  func(Info) error { return nil },
			}, nil, WriteOptions{})
			return err
		})
		a.expectContent("copy", data)
		write(b, content(3, 60*kib))
		if kept := head(a).Headers; kept != nil {
			t.Errorf("a new object has %v", kept)
		}
		tag(b, nil, "c=")
		a.must(func(ctx context.Context, s *Store) error { return deleteObject(ctx, s, k) })
		tag(b, ErrNoSuchKey, "")
		b.expectAbsent(k)
		write(b, data)
		c.Run(time.Second)
		a.expectContent(k, data)
	}
	c.checkContentRows()
	c.checkBuffersReleased()
}
