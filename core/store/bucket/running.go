package bucket

import (
	"container/list"
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/rt"
)

// checkEvery is the time between two checks of the running requests.
const checkEvery = time.Second

// ErrRevoked means that a running request is no longer allowed.
var ErrRevoked = errors.New("what allowed the request was revoked while it ran")

// Use is what allowed a request that is running.
type Use struct {
	Key    KeyID // that signed it; empty: none
	Secret string
	Bucket Bucket
	Writes bool
	// Allowed reports whether the bucket still allows the request, after its grants or policy changed.
	Allowed func(*Bucket) bool
	// Cut ends what the request exchanges with its client. It may be called several times. Nil: nothing is
	// cut.
	Cut func()
}

// running has the running requests, in the order of their start.
type running struct {
	lock rt.Locker
	list list.List // of *request
}

// request is one running request.
type request struct {
	Use
	cancel context.CancelFunc
	ended  error // why it was cancelled; nil: it was not
	over   bool
}

// Run calls f for a request that may take long. The context of f ends when the request is no longer allowed:
// its key was revoked or has expired, or the bucket was changed. That takes at most table.LeaseFor. It also
// ends when this node is cut off, and cannot know that.
//
// Errors: those of f. If its context ended so, they are replaced by ErrRevoked, or for a node that is cut off
// by quorum.ErrUnavailable. An error that says that a write may have happened stays.
func (s *Store) Run(ctx context.Context, u Use, f func(context.Context) error) (err error) {
	r := &request{Use: u}
	ctx, r.cancel = s.env.WithCancel(ctx)
	s.running.lock.Lock()
	at := s.running.list.PushBack(r)
	s.running.lock.Unlock()
	defer func() {
		s.running.lock.Lock()
		s.running.list.Remove(at)
		r.over = true
		s.running.lock.Unlock()
		r.cancel()
		unknown := u.Writes && (errors.Is(err, quorum.ErrUnknown) || errors.Is(err, context.Canceled))
		if r.ended != nil && err != nil && !unknown {
			err = r.ended
		}
	}()
	return f(ctx)
}

// checkRunning ends the running requests that are no longer allowed. A node counts as cut off when two checks
// in a row see the end of the lease near. So a node that was paused can renew its lease first.
func (s *Store) checkRunning(ctx context.Context) error {
	var before error // of the lease, in the last check
	for s.env.Sleep(ctx, checkEvery) == nil {
		s.running.lock.Lock()
		all := make([]*request, 0, s.running.list.Len())
		for e := s.running.list.Front(); e != nil; e = e.Next() {
			all = append(all, e.Value.(*request))
		}
		s.running.lock.Unlock()
		if len(all) == 0 {
			continue
		}
		lease := s.tables.FreshFor(2 * checkEvery)
		cutOff := before != nil && lease != nil
		before = lease
		c := check{s: s, secrets: map[KeyID][]string{}, buckets: map[string]*Bucket{}}
		for _, r := range all {
			if cutOff {
				s.running.end(r, lease)
			} else if c.revoked(r) {
				s.running.end(r, ErrRevoked)
			}
		}
	}
	return nil
}

// end ends a request, unless it is over.
func (l *running) end(r *request, why error) {
	l.lock.Lock()
	defer l.lock.Unlock()
	if r.over {
		return
	}
	r.ended = why
	r.cancel()
	if r.Cut != nil {
		r.Cut()
	}
}

// check is one check of all running requests. It reads each row once, from this node's copy.
type check struct {
	s       *Store
	secrets map[KeyID][]string // nil: this node does not know the key yet
	buckets map[string]*Bucket // nil: it does not know the bucket yet
}

// revoked reports whether what allowed a request is gone.
func (c *check) revoked(r *request) bool {
	if r.Key != "" {
		valid, seen := c.secrets[r.Key]
		if !seen {
			valid = c.s.knownSecrets(r.Key)
			c.secrets[r.Key] = valid
		}
		if valid != nil && !slices.Contains(valid, r.Secret) {
			return true
		}
	}
	b, seen := c.buckets[r.Bucket.Name]
	if !seen {
		row, err := local(c.s, c.s.rows.buckets, r.Bucket.Name)
		if known, ok := row.bucket(r.Bucket.Name, c.s.policies); ok && err == nil {
			b = &known
		}
		c.buckets[r.Bucket.Name] = b
	}
	return b != nil && b.ID == r.Bucket.ID && !r.Allowed(b)
}

// knownSecrets returns the valid secrets of a key: none if it was revoked, nil if this node's rows do not
// tell.
func (s *Store) knownSecrets(id KeyID) []string {
	row, err := local(s, s.rows.keys, string(id))
	if err != nil || row.State.Stamp == 0 {
		return nil
	}
	k, ok := row.key(id)
	if !ok {
		return []string{}
	}
	return append([]string{}, k.secrets(s.env.Wall())...)
}
