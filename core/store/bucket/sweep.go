package bucket

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/core/rt"
	"granary/core/store/internal/global"
)

// fullSweepInterval is the time between sweeps that examine every bucket name. The first sweep after a start does
// so to find the work of the previous process, and later ones restore a row that no replica could repair.
const fullSweepInterval = 24 * time.Hour

// acceptedNames holds the bucket names for which this node has accepted a record that may be unpublished.
type acceptedNames struct {
	fullSweepAt time.Duration // used only by the sweep

	lock  rt.Locker
	names map[string]bool
}

// addRegister adds the name of a Paxos register, if it is that of a bucket.
func (a *acceptedNames) addRegister(key string) {
	if name, ok := strings.CutPrefix(key, namePrefix); ok {
		a.lock.Lock()
		defer a.lock.Unlock()
		a.names[name] = true
	}
}

// takeAll removes and returns all names, in order.
func (a *acceptedNames) takeAll() []string {
	a.lock.Lock()
	names := a.names
	a.names = map[string]bool{}
	a.lock.Unlock()
	return slices.Sorted(maps.Keys(names))
}

// publishAcceptedNames publishes the name records that this node accepted as a Paxos voter but that are missing from
// its bucket rows.
func (s *Store) publishAcceptedNames(ctx context.Context) (err error) {
	if now := s.env.Now(); now >= s.accepted.fullSweepAt {
		err := s.registers.ScanAccepted(namePrefix, func(key string, _ []byte) bool {
			s.accepted.addRegister(key)
			return true
		})
		if err != nil {
			return err
		}
		s.accepted.fullSweepAt = now + fullSweepInterval
	}

	// A name is put back unless its row is seen to be current, so the next sweep continues after an error.
	attempts := 0
	for _, name := range s.accepted.takeAll() {
		if err == nil && attempts < sweepMax {
			var published bool
			if published, err = s.isPublished(name); published {
				continue
			}
			if attempts++; err == nil {
				_, err = s.readNameRecord(ctx, name)
			}
			if err != nil {
				err = fmt.Errorf("bucket %q: %w", name, err)
			}
		}
		s.accepted.addRegister(namePrefix + name)
	}
	return err
}

// isPublished reports whether this node's row of a bucket includes the last name record that the node accepted.
func (s *Store) isPublished(name string) (bool, error) {
	var accepted nameRecord
	err := s.registers.ScanAccepted(namePrefix+name, func(key string, value []byte) bool {
		if n, err := decodeNameRecord(value); err == nil && key == namePrefix+name {
			accepted = n
		}
		return false
	})
	if err != nil {
		return false, err
	}
	known, err := global.ReadLocal(s.global, s.rows.buckets, name)
	return err == nil && known.Incarnation.Stamp >= accepted.Stamp, err
}

// deleteExpiredLinksDaily deletes old share links until the node stops. The first pass comes early, for the sake of
// nodes that never run for a whole day.
func (s *Store) deleteExpiredLinksDaily(ctx context.Context) error {
	for wait := time.Hour; s.env.Sleep(ctx, rt.Jitter(s.env.Rand("bucket/links"), wait)) == nil; {
		wait = fullSweepInterval
		if err := s.identities.DeleteExpiredLinks(ctx); err != nil && ctx.Err() == nil {
			s.env.Warn("failed to delete expired share links", "err", err)
		}
	}
	return nil
}
