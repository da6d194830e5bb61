package transfer

import (
	"context"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
)

const (
	// bucketQueryTimeout is how long an upload waits for a replica in its zone to search the references.
	bucketQueryTimeout = 200 * time.Millisecond
)

type bucketQuery struct {
	Hash   local.Hash `cbor:"1,keyasint"`
	Bucket [16]byte   `cbor:"2,keyasint"`
}

type bucketResponse struct {
	Found bool `cbor:"1,keyasint,omitempty"`
}

// methodFindDuplicate asks a replica in the coordinator's zone whether it holds a block for a bucket.
var methodFindDuplicate = rpc.NewMethod[bucketQuery, bucketResponse]("block.find_duplicate", rpc.Meta)

// IsInBucket reports whether a replica in this node's zone holds a block with a live reference from the
// bucket. The result is only a hint, since the replicas verify their copies before they accept a reference. It
// never costs a round trip to another zone, and another node is asked only if the uplink is slow.
func (s *Sender) IsInBucket(ctx context.Context, h local.Hash, bucket [16]byte) (bool, error) {
	view, err := s.Topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return false, err
	}
	replicas := view.Targets()
	if slices.Contains(replicas, s.Env.Self()) {
		return s.Local.Index.HoldsForBucket(h, bucket)
	}
	i := slices.IndexFunc(replicas,
		func(id rt.NodeID) bool { return s.Topology.SameZone(id) && s.Endpoint.Connected(id) })
	if i < 0 || !slices.ContainsFunc(replicas, s.links.isRemote) || !s.links.uplink.isLimited() {
		return false, nil
	}
	ctx, cancel := s.Env.WithTimeout(ctx, bucketQueryTimeout)
	defer cancel()
	resp, err := methodFindDuplicate.Call(ctx, s.Endpoint, replicas[i], &bucketQuery{Hash: h, Bucket: bucket})
	return err == nil && resp.Found, nil // without an answer, the block is sent
}

func (s *server) handleBucketQuery(_ context.Context, _ rt.NodeID, req *bucketQuery) (*bucketResponse, error) {
	found, err := s.Local.Index.HoldsForBucket(req.Hash, req.Bucket)
	return &bucketResponse{Found: found}, err
}
