package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

const (
	// namePrefix is the key prefix of the registers of names.
	namePrefix = "bucket/"
	// sweepEvery is the mean time between two searches for names that were decided and not published.
	sweepEvery = time.Minute
	// sweepMax bounds the names that one search publishes.
	sweepMax = 100
)

var kindNameRecord = codec.Register(0x52, 1, "bucket name")

// nameRecord is the value of a name's register: the latest creation or deletion. Zero: there was none.
type nameRecord struct {
	Stamp       hlc.Stamp         `cbor:"1,keyasint"`
	Incarnation bucketIncarnation `cbor:"2,keyasint"`
	// WriteLock counts the changes of the bucket's write lock. Locked is its current state.
	WriteLock uint64 `cbor:"3,keyasint,omitempty"`
	Locked    bool   `cbor:"4,keyasint,omitempty"`
	// Versioning is that of the bucket. WriteLock counts its changes, too.
	Versioning Versioning `cbor:"5,keyasint,omitempty"`
	// ObjectLock says that the bucket must keep versions for ever.
	ObjectLock bool `cbor:"6,keyasint,omitempty"`
	// Consumers take the changes of the bucket. WriteLock counts their changes, too.
	Consumers Consumer `cbor:"7,keyasint,omitempty"`
}

// row is the name record as a bucket row. A creation gives the owner all permissions.
func (n nameRecord) row() bucketRow {
	row := bucketRow{Incarnation: crdt.LWW[bucketIncarnation]{Stamp: n.Stamp, Value: n.Incarnation}}
	if n.Incarnation.Live {
		row.Grants = row.Grants.With(n.Incarnation.Owner, allOf(n.Stamp))
	}
	return row
}

func (n nameRecord) equal(o nameRecord) bool {
	return n.Stamp == o.Stamp && n.Incarnation.equal(o.Incarnation)
}

func openNameRecord(value []byte) (nameRecord, error) {
	if value == nil {
		return nameRecord{}, nil
	}
	return codec.Load[nameRecord](value, kindNameRecord)
}

// StampOf returns what a later value of a register of this package must exceed: a timestamp, or a number of
// changes. See register.Config.Stamp.
func StampOf(key string, value []byte) hlc.Stamp {
	if !strings.HasPrefix(key, namePrefix) {
		return 0
	}
	n, err := openNameRecord(value)
	if err != nil {
		return 0
	}
	return max(n.Stamp, hlc.Stamp(n.WriteLock))
}

// errEarly means that a name record has a timestamp that the present change would not exceed.
var errEarly = errors.New("timestamp too early")

// changeName changes a name record in its register, and publishes the decision. f returns the next
// incarnation, or an error to refuse the change; it may return the current one unchanged. decided is the
// record in the register, also when f refuses.
func (s *Store) changeName(ctx context.Context, name string,
	f func(now nameRecord) (bucketIncarnation, error)) (decided nameRecord, err error) {
	row, err := local(s, s.rows.buckets, name)
	if err != nil {
		return nameRecord{}, err
	}
	// used if the register was never set
	before := nameRecord{Stamp: row.Incarnation.Stamp, Incarnation: row.Incarnation.Value}
	decided = before
	for refused := false; ; {
		stamp, err := s.clock.After(ctx, decided.Stamp)
		if err != nil {
			return nameRecord{}, err
		}
		_, err = s.registers.Change(ctx, namePrefix+name, func(value []byte) ([]byte, error) {
			now, err := openNameRecord(value)
			if value == nil {
				now = before
			}
			decided = now
			if err != nil {
				return nil, err
			}
			incarnation, err := f(now)
			next := nameRecord{Stamp: now.Stamp, Incarnation: incarnation}
			refused = err != nil
			switch {
			case refused:
				return nil, err
			case next.equal(now):
				return value, nil
			case now.Stamp >= stamp:
				return nil, errEarly
			}
			next.Stamp = stamp
			if incarnation.Live {
				next.Incarnation.Created = ms(stamp)
			}
			decided = next
			return codec.Seal(kindNameRecord, 1, next)
		})
		if errors.Is(err, errEarly) {
			continue
		}
		if err == nil || refused && !errors.Is(err, quorum.ErrUnavailable) {
			unpublished := s.publish(ctx, name, decided)
			err = cmp.Or(err, quorum.Incomplete(fmt.Sprintf("bucket %q", name), unpublished))
		}
		return decided, err
	}
}

// decided returns the record of a name from its register, and publishes it if this node did not know it.
func (s *Store) decided(ctx context.Context, name string) (nameRecord, error) {
	value, err := s.registers.Read(ctx, namePrefix+name)
	if err != nil {
		return nameRecord{}, err
	}
	n, err := openNameRecord(value)
	if err != nil || n.Stamp == 0 {
		return nameRecord{}, err
	}
	return n, s.publish(ctx, name, n)
}

// publish writes a decided name record to the bucket's row: here before it returns, on other nodes in the
// background. If that fails, a sweep of the nodes that accepted the record publishes it.
func (s *Store) publish(ctx context.Context, name string, n nameRecord) error {
	known, err := local(s, s.rows.buckets, name)
	if err != nil || known.Incarnation.Stamp >= n.Stamp {
		return err
	}
	row, err := s.rows.buckets.Row([]byte(name), n.row())
	if err != nil {
		return err
	}
	if err := s.tables.Apply(ctx, replica.GlobalPK(), []replica.Row{row}); err != nil {
		return err
	}
	s.group.Go("publish bucket", func(ctx context.Context) error {
		if err := s.writeGlobal(ctx, name, row); err != nil {
			s.env.Debug("a bucket's name is not published yet", "bucket", name, "err", err)
		}
		return nil
	})
	return nil
}

// Start begins the background work: it publishes names whose coordinators stopped before they could, releases
// write locks that interrupted deletions left, and ends running requests that are no longer allowed.
func (s *Store) Start() {
	s.group.Keep("check running requests", s.checkRunning)
	s.group.Keep("sweep names", func(ctx context.Context) error {
		for {
			if s.env.Sleep(ctx, rt.Jitter(s.env.Rand("bucket/sweep"), sweepEvery)) != nil {
				return nil
			}
			if err := s.sweep(ctx); err != nil && ctx.Err() == nil {
				s.env.Warn("names of buckets could not be published", "err", err)
			}
			if err := s.sweepWriteLocks(ctx); err != nil && ctx.Err() == nil {
				s.env.Warn("a bucket whose deletion was interrupted stays locked", "err", err)
			}
		}
	})
}

// sweep publishes names that this node accepted as a voter and that its rows lack.
func (s *Store) sweep(ctx context.Context) error {
	accepted := map[string]nameRecord{}
	var names []string
	err := s.registers.Accepted(namePrefix, func(key string, value []byte) bool {
		n, err := openNameRecord(value)
		if err == nil {
			name := strings.TrimPrefix(key, namePrefix)
			names, accepted[name] = append(names, name), n
		}
		return true
	})
	if err != nil {
		return err
	}
	published := 0
	for _, name := range names {
		known, err := local(s, s.rows.buckets, name)
		if err != nil {
			return err
		}
		if known.Incarnation.Stamp >= accepted[name].Stamp {
			continue
		}
		if _, err := s.decided(ctx, name); err != nil {
			return fmt.Errorf("bucket %q: %w", name, err)
		}
		if published++; published == sweepMax {
			return nil
		}
	}
	return nil
}
