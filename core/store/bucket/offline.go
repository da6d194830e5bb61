package bucket

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/store/table"
)

// Bounds of OfflineReads.MaxAge.
const (
	OfflineAgeMin = time.Minute
	OfflineAgeMax = 365 * 24 * time.Hour
)

// ErrInvalidOfflineReads means that a maximum age is out of range.
var ErrInvalidOfflineReads = errors.New("invalid setting for offline reads")

// OfflineReads allows a node that is cut off from the cluster to serve reads of a bucket from its own copy. The
// zero value disables offline reads.
type OfflineReads struct {
	// MaxAge is how long after its last lease a node may serve the bucket. A revoked access key can read at such a
	// node for the same time.
	MaxAge time.Duration `cbor:"1,keyasint,omitempty"`
	// Listings also allows listings, which may lack objects.
	Listings bool `cbor:"2,keyasint,omitempty"`
}

// SetOfflineReads replaces a bucket's setting for offline reads. A node that is already cut off keeps the
// previous setting. Concurrent updates are resolved by last writer wins. Cost: two round trips.
//
// Errors: ErrInvalidOfflineReads; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetOfflineReads(ctx context.Context, b Bucket, o OfflineReads) error {
	if o != (OfflineReads{}) && (o.MaxAge < OfflineAgeMin || o.MaxAge > OfflineAgeMax) {
		return fmt.Errorf("%w: the maximum age is %v, but must be between 1 minute and 365 days",
			ErrInvalidOfflineReads, o.MaxAge)
	}
	return offlineReadsSetting.set(ctx, s, b, o)
}

// AdmitOfflineRead decides whether a read of the named bucket is served offline. If so, it returns a context
// for which table.IsOffline holds, and the time since the node's last lease. In that context, buckets and access
// keys are looked up in this node's copy without a lease. Otherwise it returns ctx, and the request takes the
// ordinary path.
//
// Cost: one lock while the node holds its lease. During the first seconds without one, it waits for a renewal.
func (s *Store) AdmitOfflineRead(ctx context.Context, name string) (_ context.Context, age time.Duration) {
	if table.IsOffline(ctx) { // a page of a website is served entirely offline
		return ctx, s.tables.LeaseAge()
	}
	if s.tables.HoldsLease() || s.checkOfflineRead(name, 0) != nil || !s.tables.IsCutOff(ctx) ||
		s.checkOfflineRead(name, 0) != nil { // the wait has aged the lease
		return ctx, 0
	}
	s.env.Count("offline_reads_total", 1)
	return table.WithOfflineReads(ctx), s.tables.LeaseAge()
}

// checkOfflineRead returns nil if this node may serve the named bucket offline for at least margin.
func (s *Store) checkOfflineRead(name string, margin time.Duration) error {
	if err := CheckName(name); err != nil {
		return err
	}
	row, err := s.buckets.ReadLocal(s.global, s.rows.buckets, name)
	if err != nil {
		return err
	}
	b, ok := row.toBucket(name, s.policies)
	if !ok || s.tables.LeaseAge() >= b.OfflineReads.MaxAge-margin {
		return table.ErrOffline
	}
	return s.tables.CheckOfflineReplica(b.ID[:])
}
