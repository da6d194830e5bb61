package notification

import (
	"context"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/assignment"
	"granary/core/store/bucket"
)

// State is how it goes with the webhook of a bucket.
type State struct {
	Waiting int64     // changes
	Oldest  time.Time // of those that the webhook did not take; zero: there are none
	// Dropped counts the changes that have waited too long, since the node that tells the webhook does so.
	Dropped int64
	// Error is that of the last message; empty: the webhook took it.
	Error string
}

type stateRequest struct {
	Bucket bucket.BucketID `cbor:"1,keyasint"`
}

type stateResponse struct {
	Dropped int64  `cbor:"1,keyasint,omitempty"`
	Error   string `cbor:"2,keyasint,omitempty"`
	Oldest  int64  `cbor:"3,keyasint,omitempty"` // ms since the Unix epoch; 0: none waits
}

// methodState goes from the node that an operator asked to the one that tells a webhook: it returns how that
// goes.
var methodState = rpc.NewMethod[stateRequest, stateResponse]("notify.state", rpc.Meta)

func (w *Worker) handleState(_ context.Context, _ rt.NodeID, req *stateRequest) (*stateResponse, error) {
	w.lock.Lock()
	defer w.lock.Unlock()
	for _, h := range w.hooks {
		if h.id == req.Bucket {
			resp := &stateResponse{Dropped: h.dropped}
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

// State returns how it goes with the webhook of a bucket.
//
// Errors: *quorum.Error; those of a call to the node that tells the webhook.
func (w *Worker) State(ctx context.Context, b bucket.BucketID) (s State, err error) {
	if s.Waiting, err = w.Objects.Waiting(ctx, b, bucket.Notifier); err != nil {
		return s, err
	}
	node, err := assignment.Node(w.Topology, b)
	if err != nil {
		return s, err
	}
	resp, err := methodState.Call(ctx, w.Endpoint, node, &stateRequest{b})
	if err != nil {
		return s, err
	}
	s.Dropped, s.Error = resp.Dropped, resp.Error
	if resp.Oldest != 0 {
		s.Oldest = time.UnixMilli(resp.Oldest).UTC()
	}
	return s, nil
}
