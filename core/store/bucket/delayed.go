package bucket

import (
	"context"
	"fmt"
	"time"

	"granary/core/lib/codec"
)

// delayedFolder is the prefix of the files that hold delayed requests.
const delayedFolder = "object-lock/requests/"

// DelayedRequest is a request to the admin API that could destroy locked data, and must therefore be repeated
// after a waiting period. Every node stores it, so that every node can warn about it.
type DelayedRequest struct {
	// ID is a hash of the token and of the operation with all its arguments.
	ID        string `cbor:"1,keyasint"`
	Token     string `cbor:"2,keyasint"` // its name
	Operation string `cbor:"3,keyasint"` // for people
	// Ready and Expires bound the time in which the request can be repeated, in ms since the Unix epoch.
	Ready   int64 `cbor:"4,keyasint"`
	Expires int64 `cbor:"5,keyasint"`
	// Reading is the compliance clock at Ready. Like a retention, the wait ends only when both have passed.
	Reading time.Duration `cbor:"6,keyasint"`
}

// DelayedRequests lists the requests that this node knows and that have not expired, ordered by ID.
func (s *Store) DelayedRequests() (all []DelayedRequest, err error) {
	names, err := s.Files(delayedFolder)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		var r DelayedRequest
		raw, err := s.LocalFile(name)
		if err == nil && raw != nil { // nil: it was just deleted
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

// PutDelayedRequest stores a request, in place of an earlier one with its ID. Rounds: 2.
//
// Errors: *quorum.Error.
func (s *Store) PutDelayedRequest(ctx context.Context, r DelayedRequest) error {
	raw, err := codec.Marshal(r)
	if err != nil {
		return err
	}
	return s.WriteFile(ctx, delayedFolder+r.ID, raw)
}

// ClaimDelayedRequest takes a cluster-wide lock for carrying out a request, and confirms at a quorum that the
// request has not been used or cancelled. The caller deletes the request before it releases the lock.
//
// Errors: ErrNoSuchFile if the request is gone; *quorum.Error.
func (s *Store) ClaimDelayedRequest(ctx context.Context, r DelayedRequest) (release func(), err error) {
	if release, err = s.Lock(ctx, delayedFolder); err != nil {
		return nil, err
	}
	var stored DelayedRequest
	row, err := readQuorum(ctx, s, s.rows.files, "file", delayedFolder+r.ID)
	if err == nil && row.State.Value.Live {
		err = codec.Unmarshal(row.State.Value.Data, &stored)
	}
	if err == nil && stored != r { // a new waiting period has the same ID
		err = fmt.Errorf("delayed request %.12s: %w", r.ID, ErrNoSuchFile)
	}
	if err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// DeleteDelayedRequest removes a request. Rounds: 2.
//
// Errors: *quorum.Error.
func (s *Store) DeleteDelayedRequest(ctx context.Context, id string) error {
	return s.WriteFile(ctx, delayedFolder+id, nil)
}
