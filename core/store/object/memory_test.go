package object

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"granary/core/rt"
)

// TestRequestsExceedingMemoryComplete runs more requests than fit in memory. All write existing content, so
// each replica verifies its stored block while holding the received one, and some are streaming copies. All
// must succeed (invariants 1 to 4 of core/store/block), and one unresponsive replica must not stall the
// others.
func TestRequestsExceedingMemoryComplete(t *testing.T) {
	for _, silent := range []bool{false, true} {
		c := newTestCluster(t, 31, 0)
		data := content(3, 50*kib)
		c.nodes[0].must(func(ctx context.Context, s *Store) error {
			_,
				err := put(ctx, s, "src", data)
			return err
		})
		c.Run(time.Second)
		nodes := c.nodes
		if silent {
			nodes = nodes[:2]
			if err := c.Model.Isolate(c.nodes[2].Name); err != nil {
				t.Fatal(err)
			}
		}
		start, left := c.Sched.Now(), 0
		for _, n := range nodes {
			g := rt.NewGroup(n.Env, n.Env.Background())
			for i := range 60 {
				left++
				g.Go("request", func(ctx context.Context) error {
					if err := request(ctx, n.store, i, fmt.Sprint(n.Name, i), data); err != nil {
						t.Errorf("%s, request %d: %v", n.Name, i, err)
					}
					left--
					return nil
				})
			}
		}
		if err := c.Sched.RunUntil(time.Hour, func() bool { return left == 0 }); err != nil {
			t.Fatal(err)
		}
		if took := c.Sched.Now() - start; took > time.Minute {
			t.Errorf("silent %v: it took %v", silent, took)
		}
		c.Model.ClearFaults()
		c.checkBuffersReleased()
	}
}

// request makes one of several kinds of requests.
func request(ctx context.Context, s *Store, i int, name string, data []byte) error {
	src := CopySource{Bucket: testBucket, Key: "src", Check: func(Info) error { return nil }}
	switch i % 4 {
	case 0, 1:
		_, err := put(ctx, s, Key(name), data)
		return err
	case 2:
		got, err := get(ctx, s, "src")
		if err == nil && !bytes.Equal(got, data) {
			err = fmt.Errorf("%d bytes that differ", len(got))
		}
		return err
	}
	src.Body = func(r io.Reader) Body { return &hashingBody{Reader: r} }
	_, err := s.Copier().Copy(ctx, plainBucket, Key(name), src, nil, WriteOptions{})
	return err
}
