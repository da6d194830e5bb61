package table

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
)

const (
	// LeaseAgeUnknown is the lease age of a node that has never held a lease, or cannot tell how long it was
	// stopped.
	LeaseAgeUnknown = time.Duration(math.MaxInt64)
	// leaseAgeStoreInterval is the interval at which the lease age is persisted.
	leaseAgeStoreInterval = time.Minute
)

// keyLeaseAge is the key of the persisted lease age:
//
//	age in ns, 8 bytes | wall clock at that age, in Unix ms, 8
var keyLeaseAge = []byte(keyspace.LeaseAge)

// leaseAge is an upper bound on the time since the node's copy of the global tables was last known to be
// current. It only decreases when the lease is renewed.
//
// Neither clock suffices alone: the monotonic clock stops while the machine is off or suspended, and the wall
// clock can be set back. The age therefore advances by whichever of the two has advanced more.
type leaseAge struct {
	age   time.Duration
	now   time.Duration // monotonic clock when age was computed
	wall  time.Time     // wall clock when age was computed
	until time.Duration // end of the latest lease that age accounts for
}

// loadLeaseAge returns the lease age at the start of a process, given the persisted record or nil.
func loadLeaseAge(raw []byte, now time.Duration, wall time.Time) leaseAge {
	a := leaseAge{age: LeaseAgeUnknown, now: now, wall: wall}
	if len(raw) != 16 {
		return a
	}
	stopped := wall.Sub(time.UnixMilli(int64(binary.BigEndian.Uint64(raw[8:]))).UTC())
	if stopped >= 0 { // otherwise the clock was set back, and the downtime is unknown
		// The previous process may have run for a whole interval after it wrote the record.
		a.age = rt.AddDurations(time.Duration(binary.BigEndian.Uint64(raw)), max(stopped, leaseAgeStoreInterval))
	}
	return a
}

// advance updates the age to the given clock readings. until is the end of the latest lease.
func (a *leaseAge) advance(now time.Duration, wall time.Time, until time.Duration) {
	elapsed := max(now-a.now, wall.Sub(a.wall))
	if until != a.until {
		a.age = a.now - (until - LeaseDuration) // negative if the lease began after the previous update
	}
	a.age = rt.AddDurations(a.age, elapsed)
	a.now = now
	a.wall = wall
	a.until = until
}

func (a *leaseAge) encode() []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(a.age)), uint64(a.wall.UnixMilli()))
}

// LeaseAge returns an upper bound on the time since this node last confirmed its copy of the global tables
// with a quorum, or LeaseAgeUnknown. Neither a restart nor a change of the wall clock reduces it. The time for
// which the node was stopped is measured by the wall clock.
func (t *Tables) LeaseAge() time.Duration { return t.lease.currentAge().age }

func (l *globalLease) currentAge() leaseAge {
	l.lock.Lock()
	defer l.lock.Unlock()
	l.age.advance(l.t.env.Now(), l.t.env.Wall(), l.until)
	return l.age
}

// loadAge restores the lease age of the previous process. It leaves the age unknown if the store fails.
func (l *globalLease) loadAge() {
	now, wall := l.t.env.Now(), l.t.env.Wall()
	l.age = loadLeaseAge(nil, now, wall)
	_ = l.t.store.View(func(r kv.Reader) error {
		l.age = loadLeaseAge(r.Get(keyLeaseAge), now, wall)
		return nil
	})
}

// persistAgeLoop stores the lease age at startup and periodically, until the node stops.
func (l *globalLease) persistAgeLoop(ctx context.Context) error {
	for {
		age := l.currentAge()
		err := l.t.uncountedStore.Update(ctx, func(w kv.Writer) error {
			w.Put(keyLeaseAge, age.encode())
			if l.t.putClocks != nil {
				l.t.putClocks(w)
			}
			return nil
		})
		if err != nil && ctx.Err() == nil {
			l.t.env.Debug("failed to persist the age of the lease", "err", err)
		}
		if l.t.env.Sleep(ctx, rt.UntilTick(l.t.env, leaseAgeStoreInterval)) != nil {
			return nil
		}
	}
}

// CheckRecord validates this package's record during an offline check of a store. known is false if the record
// belongs to another package.
func CheckRecord(key, value []byte) (known bool, err error) {
	known = bytes.Equal(key, keyLeaseAge)
	if known && len(value) != 16 {
		err = fmt.Errorf("lease age of %d bytes, want 16", len(value))
	}
	return known, err
}
