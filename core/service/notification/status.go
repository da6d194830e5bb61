package notification

import (
	"context"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/bucketworker"
	"granary/core/store/bucket"
)

// DeliveryStatus reports the backlog and last error of one webhook of a bucket.
type DeliveryStatus struct {
	Backlog int64     // number of undelivered changes
	Oldest  time.Time // time of the oldest change that the webhook has not accepted; zero if there is none
	// Dropped is the number of changes dropped for exceeding the backlog limits since the current node took
	// over delivery.
	Dropped int64
	// Error is the error and the key of the oldest change that has failed, or empty if there is none.
	Error string
}

type statusRequest struct {
	Bucket bucket.BucketID        `cbor:"1,keyasint"`
	Feed   bucket.ChangeConsumers `cbor:"2,keyasint,omitempty"`
}

type statusResponse struct {
	Dropped int64  `cbor:"1,keyasint,omitempty"`
	Error   string `cbor:"2,keyasint,omitempty"`
	Oldest  int64  `cbor:"3,keyasint,omitempty"` // ms since the Unix epoch; 0 if there is no backlog
}

// methodStatus asks the node that delivers a bucket's notifications for its delivery status.
var methodStatus = rpc.NewMethod[statusRequest, statusResponse]("notification.status", rpc.Meta)

func (w *Worker) handleStatus(_ context.Context, _ rt.NodeID, req *statusRequest) (*statusResponse, error) {
	w.lock.Lock()
	defer w.lock.Unlock()
	for _, h := range w.byBucket[req.Bucket] {
		if h.feed == req.Feed {
			resp := &statusResponse{Dropped: h.dropped}
			if !h.first.oldest.IsZero() {
				resp.Oldest = h.first.oldest.UnixMilli()
			}
			if err := h.lastError(); err != nil {
				resp.Error = describeWithKey(err)
			}
			return resp, nil
		}
	}
	return nil, nil
}

// Status returns the delivery status of the webhook that consumes a feed of a bucket. It may
// be called on any node.
//
// Errors: *quorum.Error; an RPC error from the node that delivers the notifications.
func (w *Worker) Status(ctx context.Context, b bucket.BucketID, feed bucket.ChangeConsumers) (s DeliveryStatus,
	err error) {
	if s.Backlog, err = w.Changes.ChangeBacklog(ctx, b, feed); err != nil {
		return s, err
	}
	node, err := bucketworker.NodeForBucket(w.Topology, b)
	if err != nil {
		return s, err
	}
	resp, err := methodStatus.Call(ctx, w.Endpoint, node, &statusRequest{b, feed})
	if err != nil {
		return s, err
	}
	s.Dropped, s.Error = resp.Dropped, resp.Error
	if resp.Oldest != 0 {
		s.Oldest = time.UnixMilli(resp.Oldest).UTC()
	}
	return s, nil
}

// methodLags asks a node for the webhooks to which its deliveries are behind.
var methodLags = rpc.NewMethod[bucketworker.LagRequest, bucketworker.LagReport]("notification.lags", rpc.Meta)

func (w *Worker) handleLags(context.Context, rt.NodeID, *bucketworker.LagRequest) (*bucketworker.LagReport, error) {
	w.lock.Lock()
	defer w.lock.Unlock()
	report := &bucketworker.LagReport{}
	for _, h := range w.active {
		if age := w.Env.Wall().Sub(h.first.oldest); !h.first.oldest.IsZero() && age >= bucketworker.LagThreshold {
			report.Lags = append(report.Lags, bucketworker.Lag{Bucket: h.name, Consumer: h.label, Age: age})
		}
	}
	return report, nil
}

// Lags returns the webhooks to which the deliveries of the given nodes are behind.
//
// Cost: one call to each node.
func (w *Worker) Lags(ctx context.Context, nodes []rt.NodeID) []bucketworker.Lag {
	return bucketworker.CollectLags(ctx, w.Env, w.Endpoint, methodLags, nodes)
}
