package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// slowLine is a connection that carries a KiB a second.
type slowLine struct {
	*testBody
	env rt.Env
	got bytes.Buffer
}

func (l *slowLine) wait(n int) error {
	return l.env.Sleep(l.env.Background(), time.Duration(n)*time.Second/kib)
}

// Read implements io.Reader.
func (l *slowLine) Read(p []byte) (int, error) {
	n, err := l.testBody.Read(p[:min(len(p), kib)])
	if late := l.wait(n); late != nil {
		return n, late
	}
	return n, err
}

// Write implements io.Writer.
func (l *slowLine) Write(p []byte) (int, error) {
	if err := l.wait(len(p)); err != nil {
		return 0, err
	}
	return l.got.Write(p)
}

// TestSlowClients: slow clients that far outnumber the buffers delay neither a fast client nor each other,
// and all transfer the correct bytes. On a node whose disk is too full to spool, downloads continue in memory
// and uploads take turns.
func TestSlowClients(t *testing.T) {
	// Uploads and downloads may each hold 16 buffers. Depending on the order of the tasks, a few downloads also find
	// enough free memory to read ahead.
	const size, usedMax = 48 * kib, 2*16 + 4
	data := content(3, size)
	for _, full := range []bool{false, true} {
		c := newTestCluster(t, 5, 16*kib)
		n, left := c.nodes[0], 0
		n.must(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, "src", data)
			return err
		})
		g := rt.NewGroup(n.Env, n.Env.Background())
		client := func(f func(context.Context, *slowLine) error) {
			left++
			g.Go("slow client", func(ctx context.Context) error {
				if err := f(ctx, &slowLine{testBody: newBody(data), env: n.Env}); err != nil {
					t.Errorf("full disk %v: %v", full, err)
				}
				left--
				return nil
			})
		}
		clients := 100
		if full {
			clients, n.disk.Capacity = 20, 1
		}
		for i := range clients {
			client(func(ctx context.Context, to *slowLine) error { return download(ctx, n.store, to, data) })
			client(func(ctx context.Context, from *slowLine) error {
				_, err := n.store.Put(ctx, plainBucket, Key(fmt.Sprint("slow", i)), nil, size, from, WriteOptions{})
				return err
			})
		}
		c.Run(10 * time.Second)
		if used := n.store.blocks.BuffersUsed(); !full && used > usedMax {
			t.Errorf("%d slow clients hold %d buffers, want %d at most", 2*clients, used, usedMax)
		}
		began, busy := c.Sched.Now(), left
		n.must(func(ctx context.Context, s *Store) (err error) {
			if !full {
				_, err = put(ctx, s, "quick", data)
			}
			if err == nil {
				_, err = get(ctx, s, "src")
			}
			return err
		})
		if took := c.Sched.Now() - began; took > time.Second || busy < clients {
			t.Errorf("full disk %v: beside %d slow clients quick ones take %v", full, busy, took)
		}
		if err := c.Sched.RunUntil(time.Hour, func() bool { return left == 0 }); err != nil {
			t.Fatal(err)
		}
		for i := range clients {
			n.expectContent(Key(fmt.Sprint("slow", i)), data)
		}
		c.checkBuffersReleased()
	}
}

// TestSlowClientCannotMonopolizeMemory: on a full disk, slow downloads from one address hold all buffers.
// Other clients obtain buffers within seconds, because one slow download yields for each waiter.
func TestSlowClientCannotMonopolizeMemory(t *testing.T) {
	const (
		size  = 100 * kib
		slow  = 100
		quick = 5
	)
	data := content(3, size)
	c := newTestCluster(t, 5, 0)
	n, ended := c.nodes[0], 0
	n.must(func(ctx context.Context, s *Store) error {
		_, err := put(ctx, s, "src", data)
		return err
	})
	n.disk.Capacity = 1
	g := rt.NewGroup(n.Env, n.Env.Background())
	for range slow {
		g.Go("slow client", func(ctx context.Context) error {
			ctx = limit.WithClient(ctx, limit.Client{Address: "192.0.2.1"})
			err := download(ctx, n.store, &slowLine{testBody: newBody(data), env: n.Env}, data)
			if errors.Is(err, rpc.ErrOverloaded) {
				ended++
			}
			return nil
		})
	}
	c.Run(15 * time.Second)
	if used := n.store.blocks.BuffersUsed(); used < 64 {
		t.Fatalf("%d slow clients hold only %d buffers", slow, used)
	}
	before, began := ended, c.Sched.Now()
	for i := range quick {
		n.must(func(ctx context.Context, s *Store) error {
			_, err := get(limit.WithClient(ctx, limit.Client{Address: fmt.Sprint("198.51.100.", i)}), s, "src")
			return err
		})
	}
	if took := c.Sched.Now() - began; took > 20*time.Second || ended-before > slow/2 {
		t.Errorf("%d quick clients took %v and ended %d of %d slow ones", quick, took, ended-before, slow)
	}
	g.Cancel()
	c.checkBuffersReleased()
}

func download(ctx context.Context, s *Store, to *slowLine, want []byte) error {
	o, err := s.Get(ctx, testBucket, "src", GetOptions{})
	if err != nil {
		return err
	}
	defer o.Close()
	r, err := o.Open(ctx, 0, int64(len(want)))
	if err != nil {
		return err
	}
	defer r.Close()
	if _, err := io.Copy(to, r); err != nil || !bytes.Equal(to.got.Bytes(), want) {
		return fmt.Errorf("a download of %d bytes: %w", to.got.Len(), err)
	}
	return nil
}
