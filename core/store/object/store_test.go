package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"granary/core/cluster/quorum"
	"granary/core/rt"
	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/object/model"
)

const kib = 1 << 10

// TestSizes stores objects around every size boundary and reads them from other nodes.
func TestSizes(t *testing.T) {
	c := newTestCluster(t, 1, 4*kib)
	sizes := []int{0, 1, InlineMax - 1, InlineMax, InlineMax + 1, 40 * kib, 32 * 4 * kib, 32*4*kib + 1,
		33 * 4 * kib, 33*4*kib - 1}
	for i, n := range sizes {
		data, k := content(byte(i), n), Key(fmt.Sprint("object", n))
		c.nodes[i%3].must(func(ctx context.Context, s *Store) error {
			info, err := put(ctx, s, k, data)
			if err == nil && (info.Size != int64(n) || info.ETag != tagOf(data)) {
				err = fmt.Errorf("put answered %+v", info)
			}
			return err
		})
		c.nodes[(i+1)%3].expectContent(k, data)
	}
	c.checkContentRows()
	c.checkBuffersReleased()
}

// TestUnknownLength: a body without a declared length produces the same object.
func TestUnknownLength(t *testing.T) {
	c := newTestCluster(t, 2, 64*kib)
	for _, n := range []int{0, 5, InlineMax, InlineMax + 1, 64 * kib, 128 * kib, 128*kib + 1} {
		data, k := content(3, n), Key(fmt.Sprint(n))
		c.nodes[0].must(func(ctx context.Context, s *Store) error {
			_, err := s.Put(ctx, plainBucket, k, nil, -1, newBody(data), WriteOptions{})
			return err
		})
		c.nodes[1].expectContent(k, data)
		inline := c.nodes[2].rows().objects[string(k)].Winner.Inline
		if inline != (n <= InlineMax) {
			t.Errorf("%d bytes: inline %v", n, inline)
		}
	}
	c.checkBuffersReleased()
}

// TestSegments reads an object of more than two segments of its block list, whole and in ranges.
func TestSegments(t *testing.T) {
	c := newTestCluster(t, 3, 64)
	data := bytes.Repeat(content(1, 64*8), (2*model.SegmentBlocks+40)/8)
	data = append(data, 1, 2, 3)
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		_, err := s.Put(ctx, plainBucket, "big", nil, -1, newBody(data), WriteOptions{})
		return err
	})
	c.nodes[1].expectContent("big", data)
	size := int64(len(data))
	c.nodes[2].must(func(ctx context.Context, s *Store) error {
		for _, at := range []int64{0, 64*32 - 1, 64 * 32, 64*model.SegmentBlocks - 10,
			64 * model.SegmentBlocks,
			64*2*model.SegmentBlocks - 1, size - 1, size, -1, -100, -size - 5} {
			o, err := s.Get(ctx, testBucket, "big", GetOptions{Offset: at})
			if err != nil {
				return err
			}
			off := at
			if off < 0 {
				off = max(0, size+at)
			}
			n := min(200, size-off)
			got, err := readRange(ctx, o, off, n)
			o.Close()
			if err != nil || !bytes.Equal(got, data[off:off+n]) {
				return fmt.Errorf("range at %d: %d bytes differ, error %v", at, len(got), err)
			}
		}
		return nil
	})
	c.nodes[1].must(func(ctx context.Context, s *Store) error {
		_, err := s.Copier().Copy(ctx, plainBucket, "copy", CopySource{
			Bucket: testBucket,
			Key:    "big",
			Check:  func(Info) error { return nil },
		}, nil, WriteOptions{})
		return err
	})
	c.nodes[2].expectContent("copy", data)
	c.checkBuffersReleased()
}

// TestRefusedBody: an error from a body or its Sums is returned unchanged, and no object becomes visible
// (store contract 1).
func TestRefusedBody(t *testing.T) {
	c := newTestCluster(t, 4, 4*kib)
	broken := errors.New("broken")
	n := c.nodes[0]
	for name, body := range map[string]Body{
		"inline sums": &testBody{Reader: bytes.NewReader(content(1, 10)), fail: broken},
		"block sums":  &testBody{Reader: bytes.NewReader(content(1, 100*kib)), fail: broken},
		"body":        &testBody{Reader: io.MultiReader(bytes.NewReader(content(1, 50*kib)), failingReader{broken})},
		"first read":  &testBody{Reader: failingReader{broken}},
	} {
		err := n.do(func(ctx context.Context, s *Store) error {
			_, err := s.Put(ctx, plainBucket, Key(name), nil, -1, body, WriteOptions{})
			return err
		})
		if err != broken {
			t.Errorf("%s: %v, want the body's error itself", name, err)
		}
		n.expectAbsent(Key(name))
	}
	for _, announced := range []int64{5, 15, 90 * kib, 110 * kib} {
		err := n.do(func(ctx context.Context, s *Store) error {
			data := content(1, 10)
			if announced > kib {
				data = content(1, 100*kib)
			}
			_, err := s.Put(ctx, plainBucket, "short", nil, announced, newBody(data), WriteOptions{})
			return err
		})
		if !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, ErrTooLarge) {
			t.Errorf("%d bytes announced: %v", announced, err)
		}
	}
	panics := n.do(func(ctx context.Context, s *Store) error {
		return rt.Guard(n.Env, "request", func() error {
			_, err := s.Put(ctx, plainBucket, "panic", nil, -1, newPanicBody(), WriteOptions{})
			return err
		})
	})
	if panics == nil {
		t.Error("a panic of the body vanished")
	}
	n.expectAbsent("short")
	c.checkBuffersReleased()
}

type failingReader struct{ err error }

func (r failingReader) Read([]byte) (int, error) { return 0, r.err }

type panicReader struct{}

func (panicReader) Read([]byte) (int, error) { panic(rt.InjectedPanic("bug in a body")) }

func newPanicBody() Body {
	return &testBody{Reader: io.MultiReader(bytes.NewReader(content(1, 50*kib)), panicReader{})}
}

// removeAll deletes objects, and returns one error for each.
func removeAll(ctx context.Context, s *Store, keys ...Key) (errs []error) {
	var all []RemoveRequest
	for _, k := range keys {
		all = append(all, RemoveRequest{Key: k})
	}
	for _, r := range s.Remove(ctx, plainBucket, all) {
		errs = append(errs, r.Err)
	}
	return errs
}

// TestRemove: duplicate keys share a result, invalid keys fail individually, and an empty request does not
// panic.
func TestRemove(t *testing.T) {
	c := newTestCluster(t, 5, 0)
	n := c.nodes[0]
	n.must(func(ctx context.Context, s *Store) error {
		if errs := removeAll(ctx, s); len(errs) != 0 {
			return fmt.Errorf("nothing deleted: %v", errs)
		}
		for _, k := range []Key{"a", "b"} {
			if _, err := put(ctx, s, k, []byte(k)); err != nil {
				return err
			}
		}
		errs := removeAll(ctx, s, "a", "", "b", "a")
		for i, err := range errs {
			if (err != nil) != (i == 1) || (i == 1 && !errors.Is(err, ErrBadKey)) {
				return fmt.Errorf("key %d: %v", i, err)
			}
		}
		return nil
	})
	n.expectAbsent("a")
	c.nodes[1].expectAbsent("b")
	for _, other := range c.nodes[1:] {
		if err := c.Model.Isolate(other.Name); err != nil {
			t.Fatal(err)
		}
	}
	n.must(func(ctx context.Context, s *Store) error {
		errs := removeAll(ctx, s, "x", "x")
		if errs[0] == nil || errs[1] == nil {
			return fmt.Errorf("without a quorum: %v", errs)
		}
		return nil
	})
	c.Model.ClearFaults()
	c.checkContentRows()
}

// TestClientHangsUp cancels requests midway: memory is released and no partial object becomes visible.
func TestClientHangsUp(t *testing.T) {
	c := newTestCluster(t, 6, 4*kib)
	n := c.nodes[0]
	data := content(9, 600*kib)
	n.must(func(ctx context.Context, s *Store) error { _, err := put(ctx, s, "there", data); return err })
	n.must(func(ctx context.Context, s *Store) error {
		for reads := range 20 {
			ctx, cancel := n.Env.WithCancel(ctx)
			body := &disconnectingBody{Reader: bytes.NewReader(data), after: reads * 7, cancel: cancel}
			_, err := s.Put(ctx, plainBucket, "half", nil, -1, body, WriteOptions{})
			cancel()
			if body.after < 0 && err == nil {
				return fmt.Errorf("hung up after %d reads: no error", reads*7)
			}
		}
		return nil
	})
	n.expectAbsent("half")
	n.must(func(ctx context.Context, s *Store) error {
		for blocks := range 20 {
			ctx, cancel := n.Env.WithCancel(ctx)
			o, err := s.Get(ctx, testBucket, "there", GetOptions{})
			if err != nil {
				return err
			}
			r, err := o.Open(ctx, 0, int64(len(data)))
			if err != nil {
				return err
			}
			if _, err := io.CopyN(io.Discard, r, int64(blocks)*5*kib); err != nil {
				return err
			}
			cancel()
			if _, err := io.Copy(io.Discard, r); !errors.Is(err, context.Canceled) {
				return fmt.Errorf("read after the end of the request: %v", err)
			}
			r.Close()
			o.Close()
		}
		return nil
	})
	c.checkBuffersReleased()
}

// disconnectingBody is a body whose client goes away after some reads.
type disconnectingBody struct {
	io.Reader
	after  int
	cancel func()
}

func (b *disconnectingBody) Read(p []byte) (int, error) {
	if b.after--; b.after < 0 {
		b.cancel()
		return 0, context.Canceled
	}
	return b.Reader.Read(p[:min(len(p), 1000)])
}

func (b *disconnectingBody) Sums() (BodyDigests, error) { return BodyDigests{}, nil }

func (*disconnectingBody) SSEC() *ssec.Key { return nil }

// TestDiskFaults: a corrupt or missing copy is skipped, a quorum suffices when disks are failed or full, and
// without a quorum the error names the cause.
func TestDiskFaults(t *testing.T) {
	c := newTestCluster(t, 7, 0)
	data := content(4, 100*kib)
	n := c.nodes[0]
	n.must(func(ctx context.Context, s *Store) error { _, err := put(ctx, s, "x", data); return err })
	c.Run(2e9)
	h := block.HashOf(data)
	if !n.disk.FlipBit(h, 12345) || !c.nodes[1].disk.BreakSector(h) {
		t.Fatal("the block is not where it should be")
	}
	n.expectContent("x", data)
	if c.Sched.Counter("block_corrupt_total") == 0 {
		t.Error("the damage was not counted")
	}
	n.must(func(ctx context.Context, s *Store) error { _, err := put(ctx, s, "again", data); return err })
	c.Run(2e9)
	for _, m := range c.nodes {
		if got := m.disk.Peek(h); len(got) != len(data)+1 || !bytes.Equal(got[:len(data)], data) {
			t.Errorf("%s: a damaged copy was not written again", m.Name)
		}
	}
	c.nodes[2].disk.Dead = true
	n.must(func(ctx context.Context, s *Store) error {
		_,
			err := put(ctx, s, "y", content(5, 80*kib))
		return err
	})
	c.nodes[1].disk.Capacity = c.nodes[1].disk.UsedBytes()
	err := n.do(func(ctx context.Context, s *Store) error {
		_, err := put(ctx, s, "z", content(6, 80*kib))
		return err
	})
	if !errors.Is(err, block.ErrDiskFull) || !errors.Is(err, block.ErrDisk) {
		t.Errorf("without a quorum of disks: %v", err)
	}
	n.expectAbsent("z")
	c.checkBuffersReleased()
}

// TestNoQuorum: a write that fails before its final batch is a definite failure; once that batch is sent, the
// outcome is unknown.
func TestNoQuorum(t *testing.T) {
	c := newTestCluster(t, 8, 4*kib)
	n := c.nodes[0]
	n.must(func(ctx context.Context, s *Store) error {
		_,
			err := put(ctx, s, "warm", content(1, 90*kib))
		return err
	})
	for _, m := range c.nodes[1:] {
		if err := c.Model.Isolate(m.Name); err != nil {
			t.Fatal(err)
		}
	}
	// The first write is sent on connections that still seem to work. No replica can have stored the later ones.
	for i, size := range []int{100, 100 * kib, 100} {
		unknown := i == 0
		err := n.do(func(ctx context.Context, s *Store) error {
			_, err := put(ctx, s, "k", content(2, size))
			return err
		})
		if !errors.Is(err, quorum.ErrUnavailable) || errors.Is(err, quorum.ErrUnknown) != unknown {
			t.Errorf("%d bytes without a quorum: %v", size, err)
		}
	}
	c.Model.ClearFaults()
	c.checkBuffersReleased()
}
