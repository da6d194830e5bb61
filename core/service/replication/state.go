package replication

import (
	"context"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/assignment"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// lateMax is how many of the waiting keys a State names.
const lateMax = 10

// State says what of a bucket is not there yet.
type State struct {
	Waiting int64 `cbor:"1,keyasint,omitempty"` // changes
	// Since is when the oldest of them was made, in ms since the Unix epoch; 0: there is none.
	Since int64  `cbor:"2,keyasint,omitempty"`
	Late  []Late `cbor:"3,keyasint,omitempty"` // the first of them
	// Listing says that the copy has not yet come to all that was in the bucket when it began. Listed counts
	// the keys that it has come to.
	Listing bool   `cbor:"4,keyasint,omitempty"`
	Listed  int64  `cbor:"5,keyasint,omitempty"`
	Failed  int    `cbor:"6,keyasint,omitempty"` // keys that could not be copied, and are tried again
	Error   string `cbor:"7,keyasint,omitempty"` // that blocks all of it
	// Lost is what the other side does not keep: "versions", "locks", "tags".
	Lost []string `cbor:"8,keyasint,omitempty"`
}

// Late is a key that the other side does not have as it is here.
type Late struct {
	Key   object.Key `cbor:"1,keyasint"`
	Since int64      `cbor:"2,keyasint"`
	Error string     `cbor:"3,keyasint,omitempty"` // of the last try; empty: its turn has not come
}

type stateRequest struct {
	Bucket bucket.BucketID `cbor:"1,keyasint"`
}

// methodState goes from the node that an operator asked to the one that copies a bucket: it tells what is not
// there yet.
var methodState = rpc.NewMethod[stateRequest, State]("copier.state", rpc.Meta)

// State tells what of a bucket is not there yet.
//
// Errors: that of the call to the node that copies the bucket.
func (w *Worker) State(ctx context.Context, b bucket.BucketID) (State, error) {
	node, err := assignment.Node(w.Topology, b)
	if err != nil {
		return State{}, err
	}
	s, err := methodState.Call(ctx, w.Endpoint, node, &stateRequest{b})
	if err != nil {
		return State{}, err
	}
	return *s, nil
}

func (w *Worker) handleState(ctx context.Context, _ rt.NodeID, q *stateRequest) (*State, error) {
	s := &State{}
	if c := w.of(q.Bucket); c != nil {
		s = c.state()
	}
	noted, err := w.noted(q.Bucket)
	if err != nil {
		return nil, err
	}
	s.Listing = s.Listing || !noted // it has not begun
	if s.Waiting, err = w.Objects.Waiting(ctx, q.Bucket, bucket.Copier); err != nil {
		return nil, err
	}
	page, _, err := w.Objects.Changes(ctx, q.Bucket, bucket.Copier, nil)
	if err != nil {
		return nil, err
	}
	seen := map[object.Key]bool{}
	for _, one := range page {
		if s.Since == 0 {
			s.Since = one.At.UnixMilli()
		}
		if one.Kind == object.Rest || seen[one.Key] || len(s.Late) == lateMax {
			continue
		}
		seen[one.Key] = true
		late := Late{Key: one.Key, Since: one.At.UnixMilli()}
		if c := w.of(q.Bucket); c != nil {
			late.Error = c.why(one.Key)
		}
		s.Late = append(s.Late, late)
	}
	return s, nil
}

// state returns what the task knows.
func (c *copying) state() *State {
	c.lock.Lock()
	defer c.lock.Unlock()
	s := &State{Listing: c.listing, Listed: c.listed, Failed: len(c.failed)}
	if c.err != nil {
		s.Error = c.err.Error()
	}
	if c.to != nil {
		for _, lost := range []struct {
			what string
			is   bool
		}{{"versions", c.b.Versioning != bucket.Unversioned && !c.to.versions},
			{"locks", c.b.ObjectLock != nil && !c.to.locks}, {"tags", c.to.noTags.Load()}} {
			if lost.is {
				s.Lost = append(s.Lost, lost.what)
			}
		}
	}
	return s
}

// why returns why a key could not be copied, "" if that is not known.
func (c *copying) why(k object.Key) string {
	c.lock.Lock()
	defer c.lock.Unlock()
	if f := c.failed[k]; f != nil {
		return f.err.Error()
	}
	return ""
}

// measure exports how far behind the other side is. page is the start of the list.
func (c *copying) measure(ctx context.Context, page []object.Change, more bool) error {
	waiting, lag := int64(len(page)), time.Duration(0)
	if len(page) > 0 {
		lag = max(0, c.w.Env.Wall().Sub(page[0].At))
	}
	if more {
		var err error
		if waiting, err = c.w.Objects.Waiting(ctx, c.id, bucket.Copier); err != nil {
			return err
		}
	}
	c.gauge(waiting, lag)
	return nil
}

func (c *copying) gauge(waiting int64, lag time.Duration) {
	c.w.Env.Gauge("copy_waiting", float64(waiting), "bucket", c.name)
	c.w.Env.Gauge("copy_lag_seconds", lag.Seconds(), "bucket", c.name)
}
