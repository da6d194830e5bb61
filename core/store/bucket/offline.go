package bucket

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/s3/cors"
	"granary/core/store/identity"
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
// previous setting.
//
// Errors: ErrInvalidOfflineReads; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetOfflineReads(ctx context.Context, b Bucket, o OfflineReads) error {
	if o != (OfflineReads{}) && (o.MaxAge < OfflineAgeMin || o.MaxAge > OfflineAgeMax) {
		return fmt.Errorf("%w: the maximum age is %v, but must be between 1 minute and 365 days",
			ErrInvalidOfflineReads, o.MaxAge)
	}
	return offlineReadsSetting.set(ctx, s, b, o)
}

// OfflineRead is the permission to serve one request offline. Its methods replace those of Store with the same
// names: they look up the bucket and access keys in this node's copy, without a lease.
type OfflineRead struct {
	s      *Store
	bucket string
}

// AdmitOfflineRead decides whether a read of the named bucket is served offline. If not, it returns nil, and the
// request takes the ordinary path.
//
// Cost: one lock while the node holds its lease. During the first seconds without one, it waits for a renewal.
func (s *Store) AdmitOfflineRead(ctx context.Context, name string) *OfflineRead {
	if s.tables.HoldsLease() || s.checkOfflineRead(name, 0) != nil || !s.tables.IsCutOff(ctx) ||
		s.checkOfflineRead(name, 0) != nil { // the wait has aged the lease
		return nil
	}
	s.env.Count("offline_reads_total", 1)
	return &OfflineRead{s: s, bucket: name}
}

// Age returns the time since the node's last lease.
func (o *OfflineRead) Age() time.Duration { return o.s.tables.LeaseAge() }

// Resolve looks up the admitted bucket. Any other name takes the ordinary path, as does a bucket that has been
// deleted since its admission.
func (o *OfflineRead) Resolve(ctx context.Context, name string) (Bucket, error) {
	if b, ok := o.readAdmittedBucket(name); ok {
		return b, nil
	}
	return o.s.Resolve(ctx, name)
}

// ResolveLocal is like Resolve for an anonymous request.
func (o *OfflineRead) ResolveLocal(ctx context.Context, name string) (Bucket, error) {
	if b, ok := o.readAdmittedBucket(name); ok {
		return b, nil
	}
	return o.s.ResolveLocal(ctx, name)
}

func (o *OfflineRead) readAdmittedBucket(name string) (Bucket, bool) {
	if name != o.bucket {
		return Bucket{}, false
	}
	b, ok, _ := o.s.Names().resolveRow(name, true, o.s.Names().readLocalRow) // the ordinary path reports an error
	return b, ok
}

// CORS returns the CORS rules of the admitted bucket.
func (o *OfflineRead) CORS(ctx context.Context, name string) (cors.Rules, error) {
	b, err := o.ResolveLocal(ctx, name)
	return b.CORS, err
}

// FindSigner is identity.Store.FindSignerOffline.
func (o *OfflineRead) FindSigner(ctx context.Context, id identity.KeyID, token string) (identity.Signer, error) {
	return o.s.identities.FindSignerOffline(ctx, id, token)
}

// ResolveCaller returns the caller behind a result of FindSigner.
func (o *OfflineRead) ResolveCaller(ctx context.Context, s identity.Signer, secret string) (*identity.Caller, error) {
	return o.s.identities.ResolveCaller(ctx, s, secret)
}

// RunRevocable is like Store.RunRevocable, but tolerates the partition until the bucket's maximum age.
func (o *OfflineRead) RunRevocable(ctx context.Context, u RequestAuthorization, f func(context.Context) error) error {
	return o.s.runRequest(ctx, &runningRequest{RequestAuthorization: u, offline: true}, f)
}

// checkOfflineRead returns nil if this node may serve the named bucket offline for at least margin.
func (s *Store) checkOfflineRead(name string, margin time.Duration) error {
	if err := CheckName(name); err != nil {
		return err
	}
	b, ok, err := s.Names().resolveRow(name, true, s.Names().readLocalRow)
	if err != nil {
		return err
	}
	if !ok || s.tables.LeaseAge() >= b.OfflineReads.MaxAge-margin {
		return table.ErrOffline
	}
	return s.tables.CheckOfflineReplica(b.ID[:])
}
