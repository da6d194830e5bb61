package notification

import (
	"context"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/assignment"
	"granary/core/store/bucket"
)

// DeliveryStatus reports the backlog and last error of a bucket's webhook.
type DeliveryStatus struct {
	Backlog int64     // number of undelivered changes
	Oldest  time.Time // time of the oldest change that the webhook has not accepted; zero if there is none
	// Dropped is the number of changes dropped for exceeding the backlog limits since the current node took
	// over delivery.
	Dropped int64
	// Error is the error of the last delivery attempt, or empty if it succeeded.
	Error string
}

type statusRequest struct {
	Bucket bucket.BucketID `cbor:"1,keyasint"`
}

type statusResponse struct {
	Dropped int64  `cbor:"1,keyasint,omitempty"`
	Error   string `cbor:"2,keyasint,omitempty"`
	Oldest  int64  `cbor:"3,keyasint,omitempty"` // ms since the Unix epoch; 0 if there is no backlog
}

// methodStatus asks the node that delivers a bucket's notifications for its delivery status.
var methodStatus = rpc.NewMethod[statusRequest, statusResponse]("notify.state", rpc.Meta)

func (w *Worker) handleStatus(_ context.Context, _ rt.NodeID, req *statusRequest) (*statusResponse, error) {
	w.lock.Lock()
	defer w.lock.Unlock()
	for _, h := range w.hooks {
		if h.id == req.Bucket {
			resp := &statusResponse{Dropped: h.dropped}
			if !h.oldest.IsZero() {
				resp.Oldest = h.oldest.UnixMilli()
			}
			if h.err != nil {
				resp.Error = h.err.Error()
			}
			return resp, nil
		}
	}
	return nil, nil
}

// Status returns the delivery status of a bucket's webhook. It may be called on any node.
//
// Errors: *quorum.Error; an RPC error from the node that delivers the notifications.
func (w *Worker) Status(ctx context.Context, b bucket.BucketID) (s DeliveryStatus, err error) {
	if s.Backlog, err = w.Objects.ChangeBacklog(ctx, b, bucket.Notifier); err != nil {
		return s, err
	}
	node, err := assignment.NodeForBucket(w.Topology, b)
	if err != nil {
		return s, err
	}
	resp, err := methodStatus.Call(ctx, w.Endpoint, node, &statusRequest{b})
	if err != nil {
		return s, err
	}
	s.Dropped, s.Error = resp.Dropped, resp.Error
	if resp.Oldest != 0 {
		s.Oldest = time.UnixMilli(resp.Oldest).UTC()
	}
	return s, nil
}
