package monitorapi

import (
	"errors"
	"time"
	"unicode/utf8"

	"granary/core/api/admin/route"
	"granary/core/api/tracing"
	"granary/core/rt"
)

// TraceQuery selects the requests of the live trace. A request must match every parameter that is set.
type TraceQuery struct {
	// Cursor is the cursor of the previous response. Without it, the trace starts now.
	Cursor string `query:"cursor" json:"-"`
	// Node is the name or ID of the node that served the request.
	Node string `query:"node" json:"-"`
	// Bucket is the name of the bucket.
	Bucket string `query:"bucket" json:"-"`
	// Prefix is a prefix of the object key or K2V partition key.
	Prefix string `query:"prefix" json:"-"`
	// Key is the name or ID of an access key.
	Key string `query:"key" json:"-"`
	// Operation is an S3 or K2V operation, such as PutObject.
	Operation string `query:"operation" json:"-"`
	// Status is an HTTP status such as 404, a class such as 5xx, or "errors" for 400 and above.
	Status string `query:"status" json:"-"`
	// MinDuration is a duration such as 500ms. The wait of a long poll does not count.
	MinDuration string `query:"min_duration" json:"-"`
}

// TraceRequests serves GET /v1/trace.
func (h *Handler) TraceRequests(r route.Request, q TraceQuery) (batch tracing.TraceBatch, err error) {
	filter, err := h.parseTraceFilter(q)
	if err != nil {
		return batch, err
	}

	var nodes []rt.NodeID
	if q.Node != "" {
		n, err := route.FindNode(h.Cluster.Status(), q.Node)
		if err != nil {
			return batch, err
		}
		nodes = append(nodes, n.ID)
	}

	if batch, err = h.Tracer.Follow(r.Ctx, nodes, q.Cursor, filter); errors.Is(err, tracing.ErrBadCursor) {
		err = route.BadRequest("%v", err)
	} else if err != nil && rt.Abandoned(h.Env, r.HTTP.Context()) {
		// Disconnecting is the normal way to end a trace, and must not be logged as a failure.
		return tracing.TraceBatch{Requests: []tracing.TracedRequest{}, Cursor: q.Cursor}, nil
	}
	return batch, err
}

func (h *Handler) parseTraceFilter(q TraceQuery) (f tracing.Filter, err error) {
	key, err := h.Access.ResolveKeyID(q.Key)
	if err != nil {
		return f, err
	}
	if !utf8.ValidString(q.Bucket) || !utf8.ValidString(q.Key) || !utf8.ValidString(q.Operation) {
		return f, route.BadRequest("bucket, key and operation must be valid UTF-8")
	}
	f = tracing.Filter{Bucket: q.Bucket, Prefix: []byte(q.Prefix), AccessKey: string(key), Operation: q.Operation}
	if f.StatusMin, f.StatusMax, err = tracing.ParseStatus(q.Status); err != nil {
		return f, route.BadRequest("%v", err)
	}
	if q.MinDuration != "" {
		if f.DurationMin, err = time.ParseDuration(q.MinDuration); err != nil || f.DurationMin < 0 {
			return f, route.BadRequest("invalid minimum duration %.40q: want a duration such as 500ms", q.MinDuration)
		}
	}
	return f, nil
}
