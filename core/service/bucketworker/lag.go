package bucketworker

import (
	"context"
	"slices"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// LagThreshold is the age of its oldest pending change at which a consumer of a bucket's changes counts as behind.
const LagThreshold = 5 * time.Minute

// lagTimeout bounds the time that CollectLags waits for other nodes.
const lagTimeout = 2 * time.Second

// Lag describes a consumer of a bucket's changes that is behind, has stopped or omits data. It contains no URLs,
// object keys or error messages, so that every operator may see it.
type Lag struct {
	Bucket   string        `cbor:"1,keyasint"`
	Consumer string        `cbor:"2,keyasint,omitempty"` // a phrase such as "webhook thumbnails"
	Age      time.Duration `cbor:"3,keyasint,omitempty"` // of the oldest pending change; 0 if there is none
	Stopped  bool          `cbor:"4,keyasint,omitempty"` // an error prevents all progress
	// Omitted lists the properties of objects that the destination has dropped unexpectedly.
	Omitted []string `cbor:"5,keyasint,omitempty"`
}

// LagRequest asks a node for its LagReport.
type LagRequest struct{}

// LagReport lists the lags of one service on one node.
type LagReport struct {
	Lags []Lag `cbor:"1,keyasint,omitempty"`
}

// CollectLags calls method on each node, and returns the lags that the nodes report. It omits the nodes that do not
// answer promptly, whose buckets are about to be reassigned.
func CollectLags(ctx context.Context, env rt.Env, endpoint *rpc.Endpoint, method rpc.Method[LagRequest, LagReport],
	nodes []rt.NodeID) []Lag {
	ctx, cancel := endpoint.WithTimeout(ctx, lagTimeout, nodes...)
	defer cancel()
	lags := make([][]Lag, len(nodes))
	_ = rt.Each(ctx, env, "collect lags", len(nodes), len(nodes), func(ctx context.Context, i int) error {
		if report, err := method.Call(ctx, endpoint, nodes[i], &LagRequest{}); err == nil {
			lags[i] = report.Lags
		}
		return nil
	})
	return slices.Concat(lags...)
}
