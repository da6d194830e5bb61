package replica

import (
	"cmp"
	"context"
	"iter"
	"time"

	"granary/core/lib/kv"
	"granary/core/rt"
)

const (
	// A paced batch has between pacedItemsMin and pacedItemsMax items. An item costs about three seeks if nothing is
	// cached, so even a largest batch that meets only cold pages ends well within WriteTimeout.
	pacedItemsMin, pacedItemsMax = 8, 128
	// pacedGrowthMax is the largest factor by which a batch exceeds the previous one.
	pacedGrowthMax = 4
	// pacedBatchTime is the duration that paced batches aim for.
	pacedBatchTime = 1500 * time.Millisecond

	// sliceTime is the time after which a transaction of background work takes no further item. All other writes of
	// the node wait while it reads from the disk.
	sliceTime = 250 * time.Millisecond
	// sliceItemsMin is the number of items that a slice takes regardless of the time. Each slice also waits for the
	// writes of clients, so a batch would miss its deadline if every item had its own.
	sliceItemsMin = 4
	// sliceItemsMax exceeds the size of every message. It lets simulations, in which reads take no time, end a slice.
	sliceItemsMax = 4096
)

// Pacer divides work on many unrelated rows into batches that a congested metadata disk finishes within a deadline.
// Without congestion, it leaves the work undivided.
//
// Source: ../DESIGN.md, "Batches on congested replicas".
type Pacer struct {
	Env       rt.Env
	Congested bool
}

// Pacer returns a Pacer for work that may involve any node. It reflects the congestion at the time of the call.
func (s *Store) Pacer() Pacer {
	return Pacer{Env: s.env, Congested: s.isAnyCongested != nil && s.isAnyCongested()}
}

// Batches yields consecutive ranges [from, to) that cover [0, n). The size of each follows from the time that the
// caller has spent on the previous one. If n is 0, it yields one empty range.
func (p Pacer) Batches(n int) iter.Seq2[int, int] {
	return func(yield func(from, to int) bool) {
		if !p.Congested {
			yield(0, n)
			return
		}
		sizeMin := p.Env.BatchLimit("table: least items per paced batch", pacedItemsMin)
		p.Env.Sometimes("a batch was divided for congested replicas", n > sizeMin)
		for from, size := 0, sizeMin; ; {
			began, to := p.Env.Now(), min(from+size, n)
			if !yield(from, to) || to == n {
				return
			}
			took := max(p.Env.Now()-began, pacedBatchTime/pacedGrowthMax)
			fitting := int(time.Duration(size) * pacedBatchTime / took)
			from, size = to, min(max(fitting, sizeMin), pacedItemsMax)
		}
	}
}

// Each is like rt.Each, but finishes the calls of each batch before it starts those of the next.
func (p Pacer) Each(ctx context.Context, name string, concurrency, n int,
	f func(ctx context.Context, i int) error) (failed error) {
	for from, to := range p.Batches(n) {
		err := rt.Each(ctx, p.Env, name, concurrency, to-from,
			func(ctx context.Context, i int) error { return f(ctx, from+i) })
		failed = cmp.Or(failed, err)
	}
	return failed
}

// UpdateInSlices calls change for each index in [0, n), in order, in local write transactions like those of
// UpdateLocal. One transaction suffices unless it has to wait for the disk. Each begins with a call of admit, which
// must check whatever the changes rely on.
//
// Errors: those of UpdateLocal, admit and change. Earlier transactions stay in effect.
func (s *Store) UpdateInSlices(ctx context.Context, n int, admit func(kv.Reader) error,
	change func(rows func(pk []byte) *Tx, i int) error) error {
	itemsMax := s.env.BatchLimit("table: items per slice", sliceItemsMax)
	for next := 0; next < n; {
		err := s.updateInTurn(ctx, func(rows func([]byte) *Tx) error {
			if err := admit(rows(GlobalPK()).Records()); err != nil {
				return err
			}
			first, deadline := next, s.env.Now()+sliceTime
			for end := min(n, next+itemsMax); next < end; {
				if err := change(rows, next); err != nil {
					return err
				}
				next++
				if next-first >= sliceItemsMin && s.env.Now() >= deadline {
					break
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// updateInTurn is like UpdateLocal, but during congestion it keeps concurrent slices from adding up in one commit.
func (s *Store) updateInTurn(ctx context.Context, f func(rows func(pk []byte) *Tx) error) error {
	if s.Pacer().Congested {
		if err := s.sliceTurn.Lock(ctx); err != nil {
			return err
		}
		defer s.sliceTurn.Unlock()
	}
	return s.UpdateLocal(ctx, f)
}
