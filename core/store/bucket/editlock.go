package bucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table"
)

const (
	// editLockTimeout is how long a waiter must see an edit lock unchanged before it takes the lock over. It affects
	// only latency.
	editLockTimeout = 10 * time.Second
	// editLockWaitMax limits the wait for an edit lock. It is below the timeout of an admin request.
	editLockWaitMax = 25 * time.Second
	// editLockPollInterval is the mean time between two reads of a lock that is held.
	editLockPollInterval = 50 * time.Millisecond
	// editLockPrefix begins the names of edit locks. All versions must agree on these names.
	editLockPrefix = "settings of "
)

var (
	errEditLockBusy = errors.New("other changes are still in progress: retry the request")
	errEditLockLost = errors.New("the change took so long that another one has started: retry the request")
)

// editLock serializes the changes to one row of a global table across the cluster. The fields of such a row are
// last-writer-wins registers, so two concurrent edits of one field would otherwise both succeed, and one be lost.
//
// It is a cluster lock whose version is also a fencing token, which keeps it safe when a holder stalls or a clock is
// wrong:
//
//  1. Each write carries a timestamp that its holder has stored as the lock's version. Versions only grow, so a
//     delayed write loses against the writes of all later holders.
//  2. A holder reports success only if it finds that it still has the lock after its last write. Every later holder
//     therefore reads all acknowledged writes.
//
// An editLock must be used by one task at a time.
type editLock struct {
	s      *ClusterStore
	name   string
	holder []byte // this node's ID, followed by random bytes

	proposed bool      // the register may name this holder
	reserved hlc.Stamp // the version that this holder has stored, or 0 once a write has used it
	written  bool      // a timestamp has been handed out

	versioning *table.Barrier // set if the holder has enabled versioning; see EditSettings
}

// IsEditLock reports whether a Paxos register is an edit lock. See paxos.Config.IsUrgent.
func IsEditLock(register string) bool { return strings.HasPrefix(register, lockPrefix+editLockPrefix) }

// editLockKey is the context key of the held editLock with this name.
type editLockKey string

// withEditLock runs edit while it holds the edit lock of a subject. Calls with the context that edit receives share
// the lock.
//
// Errors: the error from edit; *quorum.Error, which matches quorum.ErrUnknown if edit may have taken effect.
// Cost: about seven round trips, and the wait for other edits of the subject.
func (s *ClusterStore) withEditLock(ctx context.Context, subject string,
	edit func(context.Context, *editLock) error) error {
	name := editLockPrefix + subject
	if l, ok := ctx.Value(editLockKey(name)).(*editLock); ok {
		return edit(ctx, l)
	}

	// Only one task per node competes for the register.
	wait, cancel := s.env.WithTimeout(ctx, editLockWaitMax)
	defer cancel()
	leave, err := s.editQueues.Lock(wait, name)
	if err != nil {
		return quorum.CoordinatorError("change", name, errEditLockBusy, false)
	}
	defer leave()

	self := s.env.Self()
	l := &editLock{s: s, name: name, holder: slices.Concat(self[:], s.env.Secret(16))}
	err = l.acquire(wait)
	if err == nil {
		err = edit(context.WithValue(ctx, editLockKey(name), l), l)
	}
	if !l.proposed {
		return err
	}

	// The release has its own task, so that a request that was canceled does not make the next one wait.
	released := rt.NewFuture[struct{}](s.env)
	s.group.Go("release edit lock", func(ctx context.Context) error {
		released.Set(struct{}{}, l.release(ctx))
		return nil
	})
	if err != nil {
		return err
	}
	if !l.written {
		return nil
	}
	_, err = released.Get(ctx)
	return quorum.WrapPartialFailure(name, err)
}

// acquire waits until the lock is free or abandoned, and takes it.
func (l *editLock) acquire(ctx context.Context) error {
	env, self := l.s.env, l.s.env.Self()
	var seen clusterLockState
	var seenSince time.Duration
	for {
		// Unlike an attempt to take the lock, a read does not preempt the holder's release.
		var now clusterLockState
		err := l.retryContended(ctx, func() (err error) {
			now, err = l.s.readClusterLock(ctx, l.name)
			return err
		})
		if err != nil {
			return err
		}
		if now.Version != seen.Version {
			seen, seenSince = now, env.Now()
		}

		// This task is first in this node's queue, so an earlier holder on this node has finished or crashed.
		abandoned := bytes.HasPrefix(seen.Holder, self[:]) || env.Now()-seenSince >= editLockTimeout
		if len(seen.Holder) == 0 || abandoned {
			l.proposed = true
			err := l.reserveStamp(ctx, hlc.Stamp(seen.Version), func(now clusterLockState) bool {
				return now.Version <= seen.Version || len(now.Holder) == 0 || l.isHolder(now)
			})
			if !errors.Is(err, errLockHeld) {
				return err
			}
		}

		if l.pause(ctx) != nil {
			return quorum.CoordinatorError("change", l.name, errEditLockBusy, false)
		}
	}
}

func (l *editLock) isHolder(now clusterLockState) bool { return bytes.Equal(now.Holder, l.holder) }

// reserveStamp stores this holder in the register, with a new version above head. It returns errLockHeld unless the
// register's state is allowed.
func (l *editLock) reserveStamp(ctx context.Context, head hlc.Stamp, allowed func(clusterLockState) bool) error {
	stamp, err := l.s.clock.NowAfter(ctx, head)
	if err != nil {
		return err
	}
	err = l.changeRegister(ctx, func(now clusterLockState, _ []byte) (clusterLockState, error) {
		if !allowed(now) {
			return now, errLockHeld
		}
		stamp = max(stamp, hlc.Stamp(now.Version+1))
		return clusterLockState{Holder: l.holder, Version: uint64(stamp)}, nil
	})
	if err == nil {
		l.reserved = stamp
	}
	return err
}

// stampAfter returns the timestamp for one write. head is the newest timestamp in the row, as read from a quorum under
// the lock.
func (l *editLock) stampAfter(ctx context.Context, head hlc.Stamp) (hlc.Stamp, error) {
	if l.reserved <= head {
		err := l.reserveStamp(ctx, head, l.isHolder)
		if errors.Is(err, errLockHeld) {
			err = quorum.CoordinatorError("change", l.name, errEditLockLost, l.written)
		}
		if err != nil {
			return 0, err
		}
	}
	stamp := l.reserved
	l.reserved, l.written = 0, true
	return stamp, nil
}

// release frees the lock. It returns nil if this holder still had the lock, even if it then failed to free it.
func (l *editLock) release(ctx context.Context) error {
	ctx, cancel := l.s.env.WithTimeout(ctx, editLockWaitMax)
	defer cancel()
	held := false
	err := l.changeRegister(ctx, func(now clusterLockState, _ []byte) (clusterLockState, error) {
		if !l.isHolder(now) {
			return now, errEditLockLost
		}
		held = true
		return clusterLockState{}, nil
	})
	if held {
		return nil
	}
	return err
}

// changeRegister applies an idempotent function to the lock's register.
func (l *editLock) changeRegister(ctx context.Context,
	f func(clusterLockState, []byte) (clusterLockState, error)) error {
	return l.retryContended(ctx, func() error { return l.s.changeClusterLock(ctx, l.name, f) })
}

// retryContended repeats an operation on the register while it fails because other nodes compete for the lock.
func (l *editLock) retryContended(ctx context.Context, operation func() error) error {
	for {
		err := operation()
		if !errors.Is(err, quorum.ErrUnknown) && !errors.Is(err, quorum.ErrPreempted) {
			return err
		}
		if l.pause(ctx) != nil {
			return fmt.Errorf("lock the %s: %w", l.name, err)
		}
	}
}

func (l *editLock) pause(ctx context.Context) error {
	return l.s.env.Sleep(ctx, rt.Jitter(l.s.env.Rand("bucket/edit lock"), editLockPollInterval))
}
