package tracing

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/core/api/audit"
	"granary/core/lib/rpc"
	"granary/core/lib/timing"
	"granary/core/rt"
)

const (
	// readInterval is the pause between two reads of the nodes' rings.
	readInterval = 200 * time.Millisecond
	// readTimeout limits one read of a node's ring.
	readTimeout = 2 * time.Second
	// readConcurrency is the number of nodes that are read at the same time.
	readConcurrency = 32
	// Follow collects requests for at least followMin, which bounds the rate of admin requests, and waits for the
	// first one for up to followMax. It returns earlier once it has batchFull requests.
	followMin = time.Second
	followMax = 3 * time.Second
	batchFull = 2000
)

// TracedRequest is a completed S3 or K2V request, with its audit log entry and its phases.
type TracedRequest struct {
	// Time is when the request ended, by the clock of the node that served it.
	Time time.Time `json:"time"`
	// Node is the name of that node.
	Node string `json:"node"`
	audit.Entry
	// PhasesMillis divides the duration into rate_limit, client_body, client_read, poll, queue, uplink, blocks,
	// commit, metadata and other. Phases that took no time are omitted.
	PhasesMillis map[string]float64 `json:"phases_ms"`
	// SlowestReplica is the name and zone of the replica for which the request waited longest, if any.
	SlowestReplica string `json:"slowest_replica,omitempty"`
	// ReplicaWaitMillis is the longest single wait for that replica.
	ReplicaWaitMillis float64 `json:"replica_wait_ms,omitempty"`
}

// TraceBatch is the next part of the live trace.
type TraceBatch struct {
	// Requests holds the matching requests, oldest first.
	Requests []TracedRequest `json:"requests"`
	// Cursor is an opaque value with which the next call continues after these requests.
	Cursor string `json:"cursor"`
	// Gaps lists the nodes of which requests are or may be missing.
	Gaps []TraceGap `json:"gaps,omitempty"`
}

// TraceGap describes why the trace of one node is incomplete.
type TraceGap struct {
	// Node is the node's name and zone.
	Node string `json:"node"`
	// Dropped is the number of requests, matching or not, that the node overwrote before they were read.
	Dropped int64 `json:"dropped,omitempty"`
	// Interrupted is set if the node restarted, or stopped recording because the trace was not read for 30 seconds.
	Interrupted bool `json:"interrupted,omitempty"`
	// Error is the reason why the node could not be read. Later calls try it again.
	Error string `json:"error,omitempty"`
}

type readRequest struct {
	From   position `cbor:"1,keyasint"`
	Filter Filter   `cbor:"2,keyasint"`
}

type readResponse struct {
	// Requests is a JSON array of TracedRequest, so that the audit log entry needs no second wire format.
	Requests []byte   `cbor:"1,keyasint,omitempty"`
	Next     position `cbor:"2,keyasint"`
	More     bool     `cbor:"3,keyasint,omitempty"`
	Dropped  int64    `cbor:"4,keyasint,omitempty"`
	Gap      bool     `cbor:"5,keyasint,omitempty"`
}

// methodRead asks a node for the client requests that it has completed since a position, for the live trace.
var methodRead = rpc.NewMethod[readRequest, readResponse]("trace.read", rpc.Meta)

func (t *Tracer) handleRead(_ context.Context, _ rt.NodeID, req *readRequest) (*readResponse, error) {
	p := t.ring.read(req.From, &req.Filter)
	list := make([]TracedRequest, len(p.requests))
	for i := range list {
		list[i] = t.describeRequest(&p.requests[i])
	}
	encoded, err := json.Marshal(list)
	return &readResponse{Requests: encoded, Next: p.next, More: p.more, Dropped: p.dropped, Gap: p.gap}, err
}

func (t *Tracer) describeRequest(c *completedRequest) TracedRequest {
	r := TracedRequest{Time: c.ended, Node: t.Name, Entry: c.entry, PhasesMillis: map[string]float64{}}
	for p, d := range c.stats.Phases {
		if ms := toMillis(d); ms > 0 {
			r.PhasesMillis[timing.Phase(p).String()] = ms
		}
	}
	if !c.stats.Replica.IsZero() {
		r.SlowestReplica, r.ReplicaWaitMillis = t.Cluster.Describe(c.stats.Replica), toMillis(c.stats.ReplicaWait)
	}
	return r
}

// ErrBadCursor is returned for a cursor that is not the result of an earlier call.
var ErrBadCursor = errors.New("invalid cursor: pass the cursor of the previous response, or none to start")

// cursor holds a reader's position on each node, by short node ID.
type cursor map[string]position

// String encodes the cursor as a comma-separated list of NODE.RECORDING.NEXT.
func (c cursor) String() string {
	var list []string
	for _, node := range slices.Sorted(maps.Keys(c)) {
		list = append(list, fmt.Sprintf("%s.%x.%x", node, c[node].Recording, c[node].Next))
	}
	return strings.Join(list, ",")
}

func parseCursor(text string) (cursor, error) {
	c := cursor{}
	if text == "" {
		return c, nil
	}
	for part := range strings.SplitSeq(text, ",") {
		node, numbers, _ := strings.Cut(part, ".")
		var p position
		if _, err := fmt.Sscanf(numbers, "%x.%x", &p.Recording, &p.Next); err != nil {
			return nil, ErrBadCursor
		}
		c[node] = p
	}
	if c.String() != text {
		return nil, ErrBadCursor
	}
	return c, nil
}

// nodeReader follows the ring of one node during one call of Follow.
type nodeReader struct {
	node     rt.NodeID
	at       position
	more     bool
	requests []TracedRequest
	gap      TraceGap // without Node
}

// Follow returns the requests that match f and that nodes have completed since the given cursor. If nodes is
// empty, it reads all members. With an empty cursor it starts the trace, and returns only a cursor. Otherwise it
// returns after one to three seconds, or earlier with a full batch. A call may be repeated with the same cursor.
//
// Errors: ErrBadCursor; the context's error. Failures of nodes are reported in the batch.
func (t *Tracer) Follow(ctx context.Context, nodes []rt.NodeID, after string, f Filter) (TraceBatch, error) {
	positions, err := parseCursor(after)
	if err != nil {
		return TraceBatch{}, err
	}
	if len(nodes) == 0 {
		nodes = t.Cluster.MemberIDs()
	}
	if len(nodes) == 0 { // this node is in no cluster yet
		nodes = []rt.NodeID{t.Env.Self()}
	}

	readers := make([]nodeReader, len(nodes))
	for i, node := range nodes {
		readers[i] = nodeReader{node: node, at: positions[node.Short()]}
	}

	for began := t.Env.Now(); ctx.Err() == nil; {
		err := rt.Each(ctx, t.Env, "trace read", readConcurrency, len(readers), func(ctx context.Context, i int) error {
			t.readNode(ctx, &readers[i], f)
			return nil
		})

		count, more := 0, false
		for _, r := range readers {
			count, more = count+len(r.requests), more || r.more
		}

		elapsed := t.Env.Now() - began
		if err != nil || after == "" || count >= batchFull || (count > 0 && elapsed >= followMin) ||
			elapsed >= followMax {
			return t.assembleBatch(readers), err
		}

		// A node with more requests is read again at once.
		if !more {
			_ = t.Env.Sleep(ctx, readInterval) // the loop checks ctx
		}
	}
	return TraceBatch{}, ctx.Err()
}

// readNode reads the next page of a node's ring. After a failure it leaves the node alone until the next call of
// Follow, so that its timeout delays the other nodes only once.
func (t *Tracer) readNode(ctx context.Context, r *nodeReader, f Filter) {
	if r.gap.Error != "" {
		return
	}
	ctx, cancel := t.Endpoint.WithTimeout(ctx, readTimeout, r.node)
	defer cancel()
	var list []TracedRequest
	resp, err := methodRead.Call(ctx, t.Endpoint, r.node, &readRequest{From: r.at, Filter: f})
	if err == nil {
		err = json.Unmarshal(resp.Requests, &list)
	}
	if err != nil {
		r.gap.Error, r.more = err.Error(), false
		return
	}
	r.at = resp.Next
	r.more = resp.More
	r.requests = append(r.requests, list...)
	r.gap.Dropped, r.gap.Interrupted = r.gap.Dropped+resp.Dropped, r.gap.Interrupted || resp.Gap
}

func (t *Tracer) assembleBatch(readers []nodeReader) TraceBatch {
	b, positions := TraceBatch{Requests: []TracedRequest{}}, cursor{}
	for _, r := range readers {
		b.Requests, positions[r.node.Short()] = append(b.Requests, r.requests...), r.at
		if r.gap != (TraceGap{}) {
			r.gap.Node = t.Cluster.Describe(r.node)
			b.Gaps = append(b.Gaps, r.gap)
		}
	}
	slices.SortStableFunc(b.Requests, func(a, b TracedRequest) int { return a.Time.Compare(b.Time) })
	b.Cursor = positions.String()
	return b
}
