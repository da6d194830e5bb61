package bucket

import (
	"context"
	"fmt"
	"time"

	"granary/core/lib/codec"
	"granary/core/store/internal/global"
)

// delayedRequestPrefix is the name prefix of the files that store delayed requests.
const delayedRequestPrefix = "object-lock/requests/"

// DelayedRequest is an admin API request that could destroy data under object lock, and takes effect only if
// it is repeated after a waiting period. It is replicated to every node, so that every node can warn about
// it.
type DelayedRequest struct {
	// ID is a hash of the admin token, the operation and all its arguments.
	ID        string `cbor:"1,keyasint"`
	Token     string `cbor:"2,keyasint"` // name of the admin token
	Operation string `cbor:"3,keyasint"` // human-readable description
	// Ready and Expires delimit the period in which the request can be repeated, in Unix milliseconds.
	Ready   int64 `cbor:"4,keyasint"`
	Expires int64 `cbor:"5,keyasint"`
	// Reading is the compliance clock's value at Ready. As with a retention, the waiting period ends only
	// when both the wall clock and the compliance clock have passed it.
	Reading time.Duration `cbor:"6,keyasint"`
}

// ShortID returns the prefix of the ID that operators see.
func (d DelayedRequest) ShortID() string { return fmt.Sprintf("%.12s", d.ID) }

// DelayedRequests returns the unexpired delayed requests in this node's copy, sorted by ID.
func (s *ClusterStore) DelayedRequests() (all []DelayedRequest, err error) {
	names, err := s.ListFiles(delayedRequestPrefix)
	if err != nil {
		return nil, err
	}

	for _, name := range names {
		var r DelayedRequest
		raw, err := s.LocalFile(name)
		if err == nil && raw != nil { // raw is nil if the file was just deleted
			err = codec.Unmarshal(raw, &r)
		}
		if err != nil {
			return nil, err
		}
		if s.env.Wall().UnixMilli() < r.Expires {
			all = append(all, r)
		}
	}
	return all, nil
}

// PutDelayedRequest stores a delayed request, replacing any earlier request with the same ID. Cost: two round
// trips.
//
// Errors: *quorum.Error.
func (s *ClusterStore) PutDelayedRequest(ctx context.Context, r DelayedRequest) error {
	raw, err := codec.Marshal(r)
	if err != nil {
		return err
	}
	return s.WriteFile(ctx, delayedRequestPrefix+r.ID, raw)
}

// ClaimDelayedRequest acquires the cluster-wide lock for executing a delayed request, and confirms with a
// quorum that the request has not been used or cancelled. The caller must delete the request before releasing
// the lock.
//
// Errors: ErrNoSuchFile if the request no longer exists; *quorum.Error.
func (s *ClusterStore) ClaimDelayedRequest(ctx context.Context, r DelayedRequest) (release func(), err error) {
	if release, err = s.AcquireLock(ctx, delayedRequestPrefix); err != nil {
		return nil, err
	}
	var stored DelayedRequest
	row, err := global.ReadQuorum(ctx, s.global, s.files, "file", delayedRequestPrefix+r.ID)
	if err == nil && row.State.Value.Live {
		err = codec.Unmarshal(row.State.Value.Data, &stored)
	}
	if err == nil && stored != r { // a resubmitted request has the same ID but a new waiting period
		err = fmt.Errorf("delayed request %.12s: %w", r.ID, ErrNoSuchFile)
	}
	if err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// DeleteDelayedRequest removes a delayed request. Cost: two round trips.
//
// Errors: *quorum.Error.
func (s *ClusterStore) DeleteDelayedRequest(ctx context.Context, id string) error {
	return s.WriteFile(ctx, delayedRequestPrefix+id, nil)
}
