package transfer

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/lib/kv/memkv"
	"granary/core/lib/link"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/table/replica"
	simnet "granary/sim/net"
	"granary/sim/sched"
	"granary/sim/testcluster"
)

// oneFileDisk holds one file.
type oneFileDisk struct {
	local.Disk
	stored []byte
	reads  int
}

func (d *oneFileDisk) Read(_ context.Context, _ local.Hash, dst []byte) ([]byte, error) {
	d.reads++
	if d.stored == nil {
		return dst, local.ErrNotFound
	}
	return append(dst, d.stored...), nil
}

// formPlain is the trailer of an uncompressed block.
const formPlain = 0

// newStripeServer returns a server that can receive and serve stripes, but cannot store a block.
func newStripeServer(env *sched.Env, d local.Disk) *server {
	store := local.New(local.Config{
		Env:  env,
		KV:   memkv.Open(env, memkv.NewDiskImage(), memkv.Options{}),
		Disk: d,
		Rows: local.RegisterTables(&replica.Registry{}),
	})
	s := newServer(Config{Env: env, Local: store, Group: rt.NewGroup(env, env.Background())}, nil, nil)
	s.stretchTimeout = func(base time.Duration, _ ...rt.NodeID) time.Duration { return base }
	return s
}

// stripeRequests makes the stripes of a block.
func stripeRequests(h local.Hash, stored []byte, transfer uint64) (reqs []*writeStripeRequest) {
	for off := 0; off < len(stored); off += stripeBytes {
		reqs = append(reqs, &writeStripeRequest{
			Hash:     h,
			Transfer: transfer,
			Size:     len(stored),
			Offset:   off,
			Data:     stored[off:min(off+stripeBytes, len(stored))],
		})
	}
	reqs[0].Ref = &replica.Row{}
	return reqs
}

// together calls f for 0 to n-1, each in a task, and returns the errors.
func together(ctx context.Context, env rt.Env, n int, f func(ctx context.Context, i int) error) []error {
	errs := make([]error, n)
	g := rt.NewGroup(env, ctx)
	for i := range n {
		g.Go("stripe", func(ctx context.Context) error {
			errs[i] = f(ctx, i)
			return nil
		})
	}
	g.Wait()
	return errs
}

// A block whose stripes do not match its hash is refused by a single response, and its buffer is released.
func TestStripesAreVerified(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		s := newStripeServer(env, nil)
		stored := append(pattern(5*stripeBytes+77), formPlain)
		reqs := stripeRequests(local.Hash{1}, stored, 7)
		answers := 0
		for i, err := range together(ctx, env, len(reqs), func(ctx context.Context, i int) error {
			_, err := s.handleWriteStripe(ctx, rt.NodeID{9}, reqs[i])
			return err
		}) {
			if errors.Is(err, local.ErrCorrupt) {
				answers++
			} else if !errors.Is(err, rpc.ErrUnanswered) {
				t.Errorf("stripe %d of a block that is another: %v, want local.ErrCorrupt or nothing", i, err)
			}
		}
		if answers != 1 {
			t.Errorf("%d of %d stripes were answered, want one", answers, len(reqs))
		}
		if n := s.inbound.InUse(); n != 0 || len(s.transfers) != 0 {
			t.Errorf("%d buffers and %d transfers are left over", n, len(s.transfers))
		}
	})
}

// A striped write lives only as long as its calls, so cancelling them frees all its state. Two senders may
// use the same transfer ID independently.
func TestCancelledStripesAreFreed(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		s := newStripeServer(env, nil)
		reqs := stripeRequests(local.Hash{1}, append(pattern(3*stripeBytes), formPlain), 7)
		short, cancel := env.WithTimeout(ctx, time.Second)
		defer cancel()
		for i, err := range together(short, env, 4, func(ctx context.Context, i int) error {
			_, err := s.handleWriteStripe(ctx, rt.NodeID{byte(i % 2)}, reqs[i/2])
			return err
		}) {
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("call %d of two unfinished transfers: %v, want DeadlineExceeded", i, err)
			}
		}
		if n := s.inbound.InUse(); n != 0 || len(s.transfers) != 0 {
			t.Errorf("%d buffers and %d transfers are left over", n, len(s.transfers))
		}
	})
}

func TestMalformedStripesAreRefused(t *testing.T) {
	good := stripeRequests(local.Hash{1}, append(pattern(3*stripeBytes), formPlain), 7)[1]
	for name, spoil := range map[string]func(*writeStripeRequest){
		"empty block":            func(r *writeStripeRequest) { r.Size = 0 },
		"block too large":        func(r *writeStripeRequest) { r.Size = local.SizeMax + local.TrailerLen + 1 },
		"before the block":       func(r *writeStripeRequest) { r.Offset = -stripeBytes },
		"behind the block":       func(r *writeStripeRequest) { r.Offset = 4 * stripeBytes },
		"between two stripes":    func(r *writeStripeRequest) { r.Offset++ },
		"too short":              func(r *writeStripeRequest) { r.Data = r.Data[1:] },
		"a reference in between": func(r *writeStripeRequest) { r.Ref = &replica.Row{} },
		"none at the beginning":  func(r *writeStripeRequest) { r.Offset = 0 },
	} {
		bad := *good
		spoil(&bad)
		if err := bad.validate(); !errors.Is(err, rpc.ErrMalformed) {
			t.Errorf("%s: %v, want ErrMalformed", name, err)
		}
	}
	if err := good.validate(); err != nil {
		t.Errorf("a good stripe: %v", err)
	}
	inSim(t, func(ctx context.Context, env *sched.Env) {
		s := newStripeServer(env, nil)
		short, cancel := env.WithTimeout(ctx, time.Second)
		defer cancel()
		errs := together(short, env, 2, func(ctx context.Context, _ int) error {
			_, err := s.handleWriteStripe(ctx, rt.NodeID{}, good)
			return err
		})
		if !slices.ContainsFunc(errs, func(err error) bool { return errors.Is(err, rpc.ErrMalformed) }) {
			t.Errorf("a stripe that came twice: %v", errs)
		}
	})
}

// A striped read reads the block from disk once, and holds it until all stripes have been requested or the
// timeout expires.
func TestStripedReads(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		stored := append(pattern(4*stripeBytes+5), formPlain)
		d := &oneFileDisk{stored: stored}
		s := newStripeServer(env, d)
		readStripe := func(i, n int) ([]byte, error) {
			resp, err := s.handleReadStripe(ctx, rt.NodeID{9}, &readStripeRequest{
				Hash:     local.Hash{1},
				Transfer: uint64(n),
				Stripes:  n,
				Offset:   i * stripeBytes,
			})
			if err != nil {
				return nil, err
			}
			if resp.Size != len(stored) {
				t.Errorf("stripe %d is of %d bytes, want %d", i, resp.Size, len(stored))
			}
			return resp.Data, nil
		}
		const asked = 7 // two more than there are
		got := make([][]byte, asked)
		for i, err := range together(ctx, env, asked, func(_ context.Context, i int) (err error) {
			got[i], err = readStripe(i, asked)
			return err
		}) {
			if err != nil {
				t.Errorf("stripe %d: %v", i, err)
			}
		}
		if whole := slices.Concat(got...); !slices.Equal(whole, stored) || d.reads != 1 {
			t.Errorf("%d bytes of %d came, in %d readings of the disk", len(whole), len(stored), d.reads)
		}
		if _, err := readStripe(0, 3); err != nil {
			t.Error(err)
		}
		env.Sleep(ctx, stripedReadTimeout/2)
		if n := s.serving.InUse(); n != 1 {
			t.Errorf("%d buffers are held for a striped read that was begun, want 1", n)
		}
		env.Sleep(ctx, stripedReadTimeout)
		reads := d.reads
		if _, err := readStripe(1, 3); !errors.Is(err, local.ErrNotFound) || d.reads != reads {
			t.Errorf("a stripe that is asked for too late: %v, %d readings; want local.ErrNotFound and none", err,
				d.reads-reads)
		}
		if n := s.serving.InUse(); n != 0 || len(s.stripedReads) != 1 {
			t.Errorf("%d buffers are left over of %d striped reads that lack one stripe, want 0 of 1", n,
				len(s.stripedReads))
		}
		if _, err := readStripe(2, 3); !errors.Is(err, local.ErrNotFound) {
			t.Errorf("the last stripe, too late: %v, want local.ErrNotFound", err)
		}
		env.Sleep(ctx, time.Millisecond)
		if len(s.stripedReads) != 0 {
			t.Errorf("%d striped reads are left over after the last stripe", len(s.stripedReads))
		}
		d.stored = nil
		if _, err := readStripe(0, 5); !errors.Is(err, local.ErrNotFound) {
			t.Errorf("a block that is not here: %v, want local.ErrNotFound", err)
		}
		env.Sleep(ctx, getTimeout+stripedReadTimeout)
		if len(s.stripedReads) != 0 {
			t.Errorf("%d striped reads are left over when no request can come any more", len(s.stripedReads))
		}
		for _, bad := range []readStripeRequest{{Stripes: 0}, {Stripes: 1000}, {Stripes: 1, Offset: 1},
			{Stripes: 1, Offset: -stripeBytes}} {
			if _, err := s.handleReadStripe(ctx, rt.NodeID{}, &bad); !errors.Is(err, rpc.ErrMalformed) {
				t.Errorf("%+v: %v, want ErrMalformed", bad, err)
			}
		}
	})
}

// A striped read waits for a serving buffer as long as a read in one piece does. On a slow uplink, other downloads can
// hold all buffers for much longer than stripedReadTimeout.
func TestStripedReadWaitsForBuffer(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		stored := append(pattern(5), formPlain)
		s := newStripeServer(env, &oneFileDisk{stored: stored})
		for range servingMax {
			buf := s.serving.TryAcquire(ctx)
			env.Go("slow download", func() {
				env.Sleep(ctx, servingTimeout-time.Second)
				buf.Release()
			})
		}
		resp, err := s.handleReadStripe(ctx, rt.NodeID{9}, &readStripeRequest{Hash: local.Hash{1}, Stripes: 1})
		if err != nil || !slices.Equal(resp.Data, stored) {
			t.Errorf("got %+v, %v; want the block", resp, err)
		}
	})
}

// The reader slices its buffer by the size in a response, so it must not trust a faulty replica with that number.
func TestStripeResponsesAreValidated(t *testing.T) {
	const sizeMax = 3 * stripeBytes
	for _, c := range []struct {
		size, offset, length int
		valid                bool
	}{
		{size: sizeMax, length: stripeBytes, valid: true},
		{size: stripeBytes + 5, offset: stripeBytes, length: 5, valid: true},
		{size: 5, offset: stripeBytes, valid: true},
		{size: 5, length: 4},
		{size: 5, offset: stripeBytes, length: 5},
		{size: sizeMax + 1, length: stripeBytes},
		{size: -1},
	} {
		resp := readStripeResponse{Size: c.size, Data: make([]byte, c.length)}
		if got := resp.isValid(c.offset, sizeMax); got != c.valid {
			t.Errorf("%+v: isValid returned %v", c, got)
		}
	}
}

// A node's rate is estimated from the bytes that it delivers. A fetch stalls if it stops, or if it only trickles
// compared with the node's recent rate or that of an alternative.
func TestFetchStalls(t *testing.T) {
	c := testcluster.New(t, testcluster.FlatTopology(1, 0), 0, sched.Options{Seed: 1}, simnet.DefaultOptions())
	h := c.Hosts[0]
	h.Boot(func() {
		links := newLinks(Config{Env: h.Env, Endpoint: h.Endpoint})
		fast, slow := rt.NodeID{1}, rt.NodeID{2}
		fetch := func(from rt.NodeID, took time.Duration, progress, delivered int, others ...rt.NodeID) (stalled bool) {
			call := &fetchCall{from: from}
			links.watchFetch(call)
			defer links.unwatchFetch(call)
			links.beginFetch(call, 1e6)
			defer links.endFetch(call, delivered)
			h.Env.Sleep(h.Env.Background(), took)
			call.source.received.Add(int64(progress))
			return links.isStalled(call, others)
		}
		meterOf := func(id rt.NodeID) *link.Meter { return &links.sources[sourceKey{node: id}].meter }

		if fetch(fast, 100*time.Millisecond, 1, 5e5) || fetch(fast, 700*time.Millisecond, 1, 0) {
			t.Error("a fetch stalled at an unknown or a tolerable rate")
		}
		if m := meterOf(fast); m.Rate() != 5e6 || m.InFlight() != 0 {
			t.Errorf("a failed fetch still counts: %+v", m)
		}
		if fetch(slow, time.Second, 1e5, 0) || !fetch(slow, time.Second, 1e5, 0, fast) {
			t.Error("a slow fetch should stall if, and only if, a much faster node is left to ask")
		}
		if rate := meterOf(slow).Rate(); rate != 1e5 {
			t.Errorf("the node that lost against a hedge has the rate %d, want that of its progress", rate)
		}
		if !fetch(fast, 900*time.Millisecond, 1, 0) || !fetch(fast, time.Millisecond, 0, 0) {
			t.Error("a fetch that trickled or stopped did not stall")
		}

		h.Env.Sleep(h.Env.Background(), time.Minute)
		if fetch(slow, 30*time.Second, 1e5, 0, fast) {
			t.Error("rates still count after a minute")
		}
	})
}

func pattern(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i*7 + i>>8)
	}
	return b
}
