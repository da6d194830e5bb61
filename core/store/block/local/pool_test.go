package local

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"pgregory.net/rapid"

	"granary/core/lib/crdt/crdttest"
	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/sim/sched"
)

// inSim runs f as the only node of a simulation.
func inSim(t testing.TB, f func(ctx context.Context, env *sched.Env)) *sched.Sched {
	t.Helper()
	s := sched.New(sched.Options{Seed: 1, Shuffle: true, YieldPerMille: 50})
	t.Cleanup(s.Stop)
	env, done := s.NewEnv(rt.NodeID{1}, "node"), false
	env.Go("test", func() { f(env.Background(), env); done = true })
	if err := s.RunUntil(time.Hour, func() bool { return done }); err != nil {
		t.Fatal(err)
	}
	return s
}

// Requests for several buffers do not deadlock by each taking a part of the pool.
func TestAcquireSeveralTakesTurns(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		p := newBufferPool(env, newFreeList(env, blockMemory), "test", 4)
		err := rt.Each(ctx, env, "acquire", 8, 32, func(ctx context.Context, _ int) error {
			buffers, err := p.AcquireSeveral(ctx, 3)
			for _, b := range buffers {
				_ = env.Sleep(ctx, time.Millisecond)
				b.Release()
			}
			return err
		})
		if err != nil || p.InUse() != 0 {
			t.Errorf("%d buffers are in use: %v", p.InUse(), err)
		}
	})
}

// TestPoolIsBounded: a pool never exceeds its limit, waiters are served in turn or time out, and an idle pool
// retains few buffers (invariants 1 and 2).
func TestPoolIsBounded(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		p := newBufferPool(env, newFreeList(env, blockMemory), "test", 4)
		var held []*Buffer
		for range 4 {
			b, err := p.Acquire(ctx)
			if err != nil {
				t.Fatal(err)
			}
			held = append(held, b)
		}
		if p.TryAcquire(ctx) != nil {
			t.Error("a fifth buffer of four")
		}
		start := env.Now()
		if _, err := p.Acquire(ctx); !errors.Is(err, limit.ErrOverloaded) || env.Now()-start < BufferTimeout {
			t.Errorf("after %v: %v", env.Now()-start, err)
		}
		short, cancel := env.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err := p.Acquire(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a wait that its context ends: %v", err)
		}
		g := rt.NewGroup(env, ctx)
		got := 0
		for range 8 {
			g.Go("taker", func(ctx context.Context) error {
				b, err := p.Acquire(ctx)
				if err == nil {
					got++
					err = env.Sleep(ctx, time.Second)
					b.Release()
				}
				return err
			})
		}
		for _, b := range held {
			b.Release()
		}
		if err := g.Wait(); err != nil || got != 8 {
			t.Errorf("%d of 8 got a buffer: %v", got, err)
		}
		if p.limit.UnitsInUse() != 0 {
			t.Errorf("at rest: %d used", p.limit.UnitsInUse())
		}
	})
}

// TestDoubleReleasePanics: a negative reference count stops the node.
func TestDoubleReleasePanics(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		b, err := newBufferPool(env, newFreeList(env, blockMemory), "test", 1).Acquire(ctx)
		if err != nil {
			t.Fatal(err)
		}
		b.Retain()
		b.Release()
		b.Release()
		defer func() {
			if _, ok := recover().(rt.Broken); !ok {
				t.Error("released three times, retained once: no panic")
			}
		}()
		b.Release()
	})
}

// TestStragglersYieldBuffers: writes that continue after the quorum keep their buffers indefinitely while no
// request is waiting. Otherwise they keep them for stragglerGrace, or not at all if their replicas are
// unresponsive (invariant 3).
func TestStragglersYieldBuffers(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		p := newBufferPool(env, newFreeList(env, blockMemory), "test", 2)
		stopped, stuck := 0, false
		lag := func() {
			b, err := p.Acquire(ctx)
			if err != nil {
				t.Fatal(err)
			}
			b.Retain() // of a call that goes on
			b.MarkStraggler(func() { stopped++; b.Release() }, func() bool { return stuck })
			b.Release()
		}
		lag()
		lag()
		if err := env.Sleep(ctx, time.Minute); err != nil || stopped != 0 {
			t.Errorf("%d ended without need, %v", stopped, err)
		}
		waits := func(what string, least time.Duration) {
			start := env.Now()
			b, err := p.Acquire(ctx)
			if took := env.Now() - start; err != nil || took < least || took > least+stragglerCheckInterval {
				t.Fatalf("%s: after %v: %v, want %v", what, took, err, least)
			}
			b.Release()
		}
		waits("old calls", 0)
		lag()
		lag()
		waits("new calls", stragglerGrace)
		lag()
		lag()
		stuck = true
		waits("stuck calls", 0)
		if len(p.stragglers) != 0 || p.limit.UnitsInUse() != 0 {
			t.Errorf("%d lag, %d used", len(p.stragglers), p.limit.UnitsInUse())
		}
	})
}

func TestRefLaws(t *testing.T) {
	crdttest.CheckLaws(t, rapid.Custom(func(t *rapid.T) refRow {
		if rapid.Bool().Draw(t, "zero") {
			return refRow{}
		}

		// A reference that was restored from a block list lacks its upload. A tombstone, or the replacement of a lost
		// row, also lacks its bucket and key.
		row := rapid.SampledFrom([]refRow{
			{Bucket: [16]byte{1}, Key: []byte("k"), Upload: []byte{2}, Part: 3},
			{Bucket: [16]byte{1}, Key: []byte("k")},
			{},
		}).Draw(t, "owner")
		row.Created = hlc.Stamp(rapid.Uint64Range(0, 3).Draw(t, "made"))
		row.Deleted = hlc.Stamp(rapid.Uint64Range(0, 3).Draw(t, "deleted"))
		return row
	}))
}

// TestStoredFormRoundTrip: content survives every encoding, any flipped bit is detected, and decompressed
// output never exceeds SizeMax.
func TestStoredFormRoundTrip(t *testing.T) {
	random := make([]byte, SizeMax)
	rand.NewChaCha8([32]byte{}).Read(random)
	var numbers []byte
	for i := range 20_000 {
		numbers = fmt.Appendln(numbers, i)
	}
	for _, compress := range []bool{false, true} {
		inSim(t, func(ctx context.Context, env *sched.Env) {
			p, f := newBufferPool(env, newFreeList(env, blockMemory), "test", 2), newBlockCodec(env, compress)
			for name, data := range map[string][]byte{
				"empty":  nil,
				"byte":   {7},
				"small":  bytes.Repeat([]byte("ab"), 300),
				"random": random,
				"zeros":  make([]byte, SizeMax),
				"half": append(bytes.Clone(random[:SizeMax/2]),
					make([]byte, SizeMax/2)...),
				"late":    append(make([]byte, 100_000), random[:SizeMax-100_000]...),
				"numbers": numbers,
				"hashes":  hex.AppendEncode(nil, random[:50_000]),
			} {
				checkForm(ctx, t, p, f, name, data)
			}
			if p.limit.UnitsInUse() != 0 {
				t.Errorf("%d buffers in use", p.limit.UnitsInUse())
			}
		})
	}
}

func checkForm(ctx context.Context, t *testing.T, p *BufferPool, f *Codec, name string, data []byte) {
	t.Helper()
	buf, err := p.Acquire(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer buf.Release()
	h := HashOf(data)
	buf.Data = append(buf.Data, data...)
	stored, err := f.EncodeStored(ctx, buf)
	if err != nil || len(stored) > len(data)+TrailerLen {
		t.Fatalf("%s: %d bytes stored, %v", name, len(stored), err)
	}
	sizeMax := map[string]int{"zeros": 1000, "numbers": len(data) * 6 / 10, "hashes": len(data) * 6 / 10}[name]
	if f.compress && sizeMax > 0 && len(stored) > sizeMax {
		t.Errorf("%s: %d bytes stored", name, len(stored))
	}
	stored = bytes.Clone(stored)
	if err := f.VerifyStored(ctx, stored, h); err != nil {
		t.Errorf("%s: %v", name, err)
	}
	got, err := f.DecodeStored(ctx, append(buf.mem[:0], stored...), h, buf.mem)
	if err != nil || !bytes.Equal(got, data) {
		t.Errorf("%s: %d bytes came back, %v", name, len(got), err)
	}
	for _, bit := range []int{0, len(stored) * 4, len(stored)*8 - 1, len(stored)*8 - 8} {
		if len(data) == 0 {
			break // of nothing, both forms are the same
		}
		bad := bytes.Clone(stored)
		bad[bit/8] ^= 1 << (bit % 8)
		if err := f.VerifyStored(ctx, bad, h); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: bit %d turned over: %v", name, bit, err)
		}
	}
	for _, bad := range [][]byte{nil, stored[:len(stored)-1], make([]byte, SizeMax+2)} {
		if err := f.VerifyStored(ctx, bad, h); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: %d bytes instead: %v", name, len(bad), err)
		}
	}
}

// TestDecompressionBomb: a stored block that decompresses to more than SizeMax is reported as corrupt, using
// bounded memory.
func TestDecompressionBomb(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		f := newBlockCodec(env, true)
		e := newEncoder()
		bomb := bytes.Clone(e.encode(make([]byte, 64<<20)))
		frame := e.encode(make([]byte, SizeMax))
		for _, bad := range [][]byte{bomb, bytes.Repeat(frame, 500)} {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			err := f.VerifyStored(ctx, append(bad, formZstd), HashOf(nil))
			runtime.ReadMemStats(&after)
			if grown := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, ErrCorrupt) || grown > 16<<20 {
				t.Errorf("%d bytes: %v, %d bytes allocated", len(bad), err, grown)
			}
		}
	})
}

// BenchmarkRandomSample measures what it costs to find out that a block of random bytes does not compress: with the
// encoder that is used, and with each of the two that it chooses from.
func BenchmarkRandomSample(b *testing.B) {
	sample, e := make([]byte, sampleSize), newEncoder()
	rand.NewChaCha8([32]byte{}).Read(sample)
	b.Run("chosen", func(b *testing.B) {
		for b.Loop() {
			e.encode(sample)
		}
	})
	for _, forText := range []bool{false, true} {
		b.Run(fmt.Sprint("text=", forText), func(b *testing.B) {
			z := newZstdEncoder(forText)
			for b.Loop() {
				e.out = z.EncodeAll(sample, e.out[:0])
			}
		})
	}
}

func BenchmarkForm(b *testing.B) {
	for name, compress := range map[string]bool{"plain": false, "zstd": true} {
		b.Run(name, func(b *testing.B) {
			inSim(b, func(ctx context.Context, env *sched.Env) {
				p, f := newBufferPool(env, newFreeList(env, blockMemory), "test", 2), newBlockCodec(env, compress)
				b.SetBytes(SizeMax)
				b.ReportAllocs()
				for range b.N {
					buf, err := p.Acquire(ctx)
					if err != nil {
						b.Fatal(err)
					}
					buf.Data = buf.Data[:SizeMax]
					h := HashOf(buf.Data)
					stored, err := f.EncodeStored(ctx, buf)
					if err == nil {
						err = f.VerifyStored(ctx, stored, h)
					}
					if err != nil {
						b.Fatal(err)
					}
					buf.Release()
				}
			})
		})
	}
}

// A SizedPool gives each block a buffer that fits, and is exhausted by bytes, whatever the mix of sizes.
func TestSizedPoolIsBounded(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		p := NewMemory(env).NewSizedPool("test", 2*SizeMax)
		for range 2 {
			var held []*Buffer
			for _, size := range []int{1, sizeUnit + sizeSlack, sizeUnit + sizeSlack + 1, 200_000, SizeMax/2 + 1, 0} {
				b, err := p.Acquire(ctx, size)
				if err != nil || cap(b.Data) < size || b.IsFullSize() != (size == 0) {
					t.Fatalf("no suitable buffer for %d bytes: %v", size, err)
				}
				held = append(held, b)
			}
			if _, err := p.Acquire(ctx, 1); !errors.Is(err, limit.ErrOverloaded) {
				t.Errorf("a buffer beyond the limit: %v", err)
			}
			for _, b := range held {
				b.Release()
			}
		}
	})
}
