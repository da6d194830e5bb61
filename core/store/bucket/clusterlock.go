package bucket

import (
	"bytes"
	"context"
	"errors"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/store/internal/global"
)

const (
	lockPrefix = "lock/"
	// lockRenewInterval is how often the holder of a cluster lock renews it. lockTimeout is how long other
	// nodes wait for a renewal before they take the lock over.
	lockRenewInterval = 5 * time.Second
	lockTimeout       = 30 * time.Second
	// lockRetryInterval is the time between attempts to acquire a lock that is held.
	lockRetryInterval = time.Second
)

var kindLock = codec.Register(0x55, 1, "cluster lock")

// clusterLockState is the value of a cluster lock's Paxos register.
type clusterLockState struct {
	Holder  []byte `cbor:"1,keyasint,omitempty"` // random ID of the Lock call; empty if the lock is free
	Version uint64 `cbor:"2,keyasint"`           // grows with every change, including renewals
}

// errLockHeld means that another node holds a cluster lock.
var errLockHeld = errors.New("the lock is held by another node")

// AcquireLock blocks until it acquires the named cluster-wide lock. A holder that fails to renew the lock for 30
// seconds loses it, so two nodes may briefly hold it at the same time: use it to avoid duplicate work, not to
// protect data. The timeout does not depend on synchronized clocks. release must be called at most once, and
// may be called after ctx has ended.
func (s *ClusterStore) AcquireLock(ctx context.Context, name string) (release func(), err error) {
	id := s.env.Secret(16)
	last := []byte(nil)
	since := s.env.Now()
	for {
		var seen []byte
		stale := last != nil && s.env.Now()-since >= lockTimeout
		err := s.changeClusterLock(ctx, name, func(now clusterLockState, raw []byte) (clusterLockState, error) {
			isAbandoned := stale && bytes.Equal(raw, last)
			free := len(now.Holder) == 0 || bytes.Equal(now.Holder, id) || isAbandoned
			seen = raw
			if !free {
				return now, errLockHeld
			}
			return clusterLockState{Holder: id}, nil
		})
		if err == nil {
			return s.renewClusterLock(name, id), nil
		}

		// After an unknown outcome this call may already hold the lock, which the next attempt detects.
		if !errors.Is(err, errLockHeld) && !errors.Is(err, quorum.ErrUnknown) {
			return nil, err
		}
		if !bytes.Equal(seen, last) {
			last, since = seen, s.env.Now()
		}
		if err := s.env.Sleep(ctx, lockRetryInterval); err != nil {
			return nil, err
		}
	}
}

// renewClusterLock renews a cluster lock in the background until release is called.
func (s *ClusterStore) renewClusterLock(name string, id []byte) (release func()) {
	ctx, cancel := s.env.WithCancel(s.env.Background())
	s.group.Go("hold lock", func(node context.Context) error {
		to := clusterLockState{Holder: id}
		for to.Holder != nil && node.Err() == nil {
			if s.env.Sleep(ctx, lockRenewInterval) != nil {
				to = clusterLockState{} // release was called
			}
			err := s.changeClusterLock(node, name, func(now clusterLockState, _ []byte) (clusterLockState, error) {
				if !bytes.Equal(now.Holder, id) {
					return now, errLockHeld
				}
				return to, nil
			})
			if errors.Is(err, errLockHeld) {
				break // another node has taken the lock over
			}
		}
		return nil
	})
	return cancel
}

// readClusterLock returns the state of a cluster lock. Cost: one round trip.
func (s *ClusterStore) readClusterLock(ctx context.Context, name string) (clusterLockState, error) {
	raw, err := s.registers.Read(ctx, lockPrefix+name)
	if err != nil {
		return clusterLockState{}, err
	}
	return global.DecodeRegister[clusterLockState](raw, kindLock)
}

// changeClusterLock atomically applies f to the Paxos register of a cluster lock. It raises the version, unless f has.
func (s *ClusterStore) changeClusterLock(ctx context.Context, name string,
	f func(now clusterLockState, raw []byte) (clusterLockState, error)) error {
	_, err := s.registers.Change(ctx, lockPrefix+name, func(raw []byte) ([]byte, error) {
		now, err := global.DecodeRegister[clusterLockState](raw, kindLock)
		if err != nil {
			return nil, err
		}
		to, err := f(now, raw)
		if err != nil {
			return nil, err
		}
		to.Version = max(to.Version, now.Version+1)
		return codec.Seal(kindLock, 1, to)
	})
	return err
}
