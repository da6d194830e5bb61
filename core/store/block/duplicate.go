package block

import (
	"context"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

const (
	// bucketScanMax is the number of a block's references that are searched for one of a given bucket.
	bucketScanMax = 256
	// bucketQueryTimeout is how long an upload waits for a replica in its zone to search the references.
	bucketQueryTimeout = 200 * time.Millisecond
)

type bucketQuery struct {
	Hash   Hash     `cbor:"1,keyasint"`
	Bucket [16]byte `cbor:"2,keyasint"`
}

type bucketResponse struct {
	Found bool `cbor:"1,keyasint,omitempty"`
}

// methodBucketQuery asks a replica in the coordinator's zone whether it holds a block for a bucket.
var methodBucketQuery = rpc.NewMethod[bucketQuery, bucketResponse]("block.in_bucket", rpc.Meta)

// isInBucket reports whether a replica in this node's zone holds a block with a live reference from the
// bucket. The result is only a hint, since the replicas verify their copies before they accept a reference. It
// never costs a round trip to another zone, and another node is asked only if the uplink is slow.
func (s *Store) isInBucket(ctx context.Context, h Hash, bucket [16]byte) (bool, error) {
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return false, err
	}
	replicas := view.Targets()
	if slices.Contains(replicas, s.env.Self()) {
		return s.holdsForBucket(h, bucket)
	}
	i := slices.IndexFunc(replicas,
		func(id rt.NodeID) bool { return s.topology.SameZone(id) && s.endpoint.Connected(id) })
	if i < 0 || !slices.ContainsFunc(replicas, s.isRemote) || !s.uplink.isLimited() {
		return false, nil
	}
	ctx, cancel := s.env.WithTimeout(ctx, bucketQueryTimeout)
	defer cancel()
	resp, err := methodBucketQuery.Call(ctx, s.endpoint, replicas[i], &bucketQuery{Hash: h, Bucket: bucket})
	return err == nil && resp.Found, nil // without an answer, the block is sent
}

func (s *Store) handleBucketQuery(_ context.Context, _ rt.NodeID, req *bucketQuery) (*bucketResponse, error) {
	found, err := s.holdsForBucket(req.Hash, req.Bucket)
	return &bucketResponse{Found: found}, err
}

// holdsForBucket reports whether a block is present on this node and has a live reference from the bucket.
// Unreadable references count as absent; the scrub of the tables reports and repairs them.
func (s *Store) holdsForBucket(h Hash, bucket [16]byte) (found bool, err error) {
	if here, err := s.isPresent(h); err != nil || !here {
		return false, err
	}
	scanned := 0
	err = s.tables.ViewLocal(h[:], func(r *replica.Reader) error {
		return s.rows.refs.Scan(r, nil, nil, func(_ []byte, ref refRow) bool {
			scanned++
			found = ref.isLive() && ref.Bucket == bucket
			return !found && scanned < bucketScanMax
		})
	})
	return found && err == nil, nil
}
