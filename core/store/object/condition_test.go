package object

import (
	"context"
	"errors"
	"testing"
	"time"
)

// TestConditions: every kind of object write, inline or in blocks, honors its condition. A retried request
// receives the original response.
func TestConditions(t *testing.T) {
	c := newTestCluster(t, 4, 4*kib)
	a, b := c.nodes[0], c.nodes[1]
	absent, request := Condition{Absent: true}, []byte("request")
	small, large := content(1, 100), content(2, 50*kib)
	write := func(n *testNode, k Key, data []byte, cond Condition, want error) {
		t.Helper()
		err := n.do(func(ctx context.Context, s *Store) error {
			if err := s.CheckCondition(ctx, testBucket, k, cond); err != nil {
				return err
			}
			_, err := putWith(ctx, s, plainBucket, k, data, WriteOptions{Condition: cond})
			return err
		})
		if !errors.Is(err, want) {
			t.Errorf("%s under %+v: %v, want %v", k, cond, err, want)
		}
	}
	for _, data := range [][]byte{small, large} {
		k := Key("k" + tagOf(data))
		write(a, k, data, Condition{ETag: "*"}, ErrNoSuchKey)
		write(a, k, data, Condition{Absent: true, RequestID: request}, nil)
		write(b, k, small, absent, ErrPrecondition)
		write(b, k, data, Condition{Absent: true, RequestID: request}, nil) // its answer was lost
		write(b, k, content(3, 9), Condition{Absent: true, RequestID: request}, ErrPrecondition)
		b.expectContent(k, data)
		write(b, k, large, Condition{ETag: tagOf(data)}, nil)
		a.expectContent(k, large)
		write(a, k, small, Condition{ETag: "other"}, ErrPrecondition)
		erase := func(cond Condition, want error) {
			t.Helper()
			err := a.do(func(ctx context.Context, s *Store) error {
				return s.Remove(ctx, plainBucket, []RemoveRequest{{Key: k, Condition: cond}})[0].Err
			})
			if !errors.Is(err, want) {
				t.Errorf("delete under %+v: %v, want %v", cond, err, want)
			}
		}
		erase(Condition{ETag: tagOf(content(3, 9))}, ErrPrecondition)
		erase(Condition{ETag: tagOf(large), RequestID: request}, nil)
		erase(Condition{ETag: tagOf(large), RequestID: request}, nil)
		erase(Condition{ETag: "*"}, ErrNoSuchKey)
		c.Run(time.Second)
		b.expectAbsent(k)
		write(a, k, data, absent, nil)
	}
	c.checkContentRows()
	c.checkBuffersReleased()
}

// TestConditionalComplete: a multipart upload whose condition does not hold stays open.
func TestConditionalComplete(t *testing.T) {
	c := newTestCluster(t, 5, 4*kib)
	u := c.upload("k")
	refs := u.parts(content(1, 100))
	absent := Condition{Absent: true}
	other := content(2, 10)
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		_, err := put(ctx, s, "k", other)
		return err
	})
	complete := func(want error) {
		t.Helper()
		err := c.nodes[1].do(func(ctx context.Context, s *Store) error {
			_, err := u.completeIf(ctx, s, absent, refs...)
			return err
		})
		if !errors.Is(err, want) {
			t.Errorf("complete: %v, want %v", err, want)
		}
	}
	complete(ErrPrecondition)
	c.nodes[0].expectContent("k", other)
	c.nodes[0].must(func(ctx context.Context, s *Store) error { return deleteObject(ctx, s, "k") })
	complete(nil)
	c.nodes[2].expectContent("k", content(1, 100))
	complete(nil) // repeated
	c.checkContentRows()
	c.checkBuffersReleased()
}

// TestCopyOfConditional: a copy is an independent write. It overwrites the destination regardless of how its
// source was written, and does not inherit the source's request ID.
func TestCopyOfConditional(t *testing.T) {
	c := newTestCluster(t, 6, 4*kib)
	a, b := c.nodes[0], c.nodes[1]
	request := Condition{Absent: true, RequestID: []byte("request")}
	write := func(ctx context.Context, s *Store, k Key, data []byte, cond Condition) error {
		_, err := putWith(ctx, s, plainBucket, k, data, WriteOptions{Condition: cond})
		return err
	}
	for _, data := range [][]byte{content(1, 100), content(2, 50*kib)} {
		from, to := Key("from"+tagOf(data)), Key("to"+tagOf(data))
		a.must(func(ctx context.Context, s *Store) error {
			return write(ctx, s, from, data, request)
		})
		b.must(func(ctx context.Context, s *Store) error { return write(ctx, s, to, content(3, 10), Condition{}) })
		b.must(func(ctx context.Context, s *Store) error {
			_, err := s.Copier().Copy(ctx, plainBucket, to, CopySource{
				Bucket: testBucket,
				Key:    from,
				Check:  func(Info) error { return nil },
			}, nil, WriteOptions{})
			return err
		})
		a.expectContent(to, data)
		err := a.do(func(ctx context.Context, s *Store) error {
			return write(ctx, s, to, data, request)
		})
		if !errors.Is(err, ErrPrecondition) {
			t.Errorf("the request that wrote the source, for the copy: %v, want %v", err, ErrPrecondition)
		}
	}
	c.checkBuffersReleased()
}
