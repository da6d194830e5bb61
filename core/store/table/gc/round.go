package gc

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// prefixesMax bounds the prefixes of a GC round, and of one message.
const prefixesMax = 4096

// roundRequest asks a replica to close a timestamp, or to raise its GC watermark, under some prefixes.
type roundRequest struct {
	Version  uint64          `cbor:"1,keyasint"` // of the layout
	Round    uint64          `cbor:"2,keyasint"` // random, not 0
	At       hlc.Stamp       `cbor:"3,keyasint"`
	Prefixes []layout.Prefix `cbor:"4,keyasint"`
}

type roundResponse struct{}

var (
	// methodClose goes from the node that collects tombstones to a replica: it closes a timestamp, so that
	// older rows come only by pulls from replicas in sync.
	methodClose = rpc.NewMethod[roundRequest, roundResponse]("table.close", rpc.Meta)
	// methodRaise goes from the node that collects tombstones to a replica: it raises the GC watermark to the
	// closed timestamp, once all replicas have equal rows.
	methodRaise = rpc.NewMethod[roundRequest, roundResponse]("table.raise", rpc.Meta)
)

func (q *roundRequest) check() error {
	if len(q.Prefixes) > prefixesMax || q.Round == 0 {
		return fmt.Errorf("GC round %d of %d prefixes: %w", q.Round, len(q.Prefixes), replica.ErrMalformedRow)
	}
	return nil
}

// errRoundOver means that a GC round cannot end at a replica: another round has begun there, or the replica
// has lost the closed timestamp.
var errRoundOver = errors.New("the replica has closed a timestamp for another GC round since")

// handleClose closes a timestamp.
//
// Errors: migration.ErrOldLayout, migration.ErrSyncing, hlc.ErrAhead.
func (c *Collector) handleClose(ctx context.Context, _ rt.NodeID, req *roundRequest) (*roundResponse, error) {
	if err := req.check(); err != nil {
		return nil, err
	}
	if req.At > c.Clock.Wall() {
		return nil, fmt.Errorf("GC round up to %v: %w", req.At, hlc.ErrAhead)
	}
	return &roundResponse{}, c.Rows.ChangeGCStates(ctx, req.Version, req.Prefixes,
		func(s *replica.GCState) error {
			s.Closed, s.Round = max(s.Closed, req.At), req.Round
			return nil
		})
}

// handleRaise raises the GC watermark.
//
// Errors: migration.ErrOldLayout, migration.ErrSyncing, errRoundOver.
func (c *Collector) handleRaise(ctx context.Context, _ rt.NodeID, req *roundRequest) (*roundResponse, error) {
	if err := req.check(); err != nil {
		return nil, err
	}
	return &roundResponse{}, c.Rows.ChangeGCStates(ctx, req.Version, req.Prefixes,
		func(s *replica.GCState) error {
			if s.Round != req.Round || s.Closed < req.At {
				return errRoundOver
			}
			s.Watermark = max(s.Watermark, req.At)
			return nil
		})
}

// Group is a replica set, and those of its prefixes that a GC round is for.
type Group struct {
	Set      layout.Set
	Prefixes []layout.Prefix
}

// Round runs one GC round. A round that stops at any step does no harm.
//
// Errors: those of the replicas that are away or not in sync, with their names.
func (c *Collector) Round(ctx context.Context, groups []Group, at hlc.Stamp) error {
	id := uint64(0)
	for id == 0 {
		id = c.Env.Rand("table/tombstones").Uint64()
	}
	var fails []error
	for _, g := range groups {
		err := c.Close(ctx, g, id, at)
		if err == nil {
			err = c.Level(ctx, g)
		} else {
			c.Env.Sometimes("a GC round waits for a replica that is away", true)
		}
		if err == nil {
			err = c.Raise(ctx, g, id, at)
		}
		told := func(f error) bool { return f.Error() == err.Error() }
		if err != nil && !slices.ContainsFunc(fails, told) {
			fails = append(fails, err)
		}
		c.job.Add(int64(len(g.Prefixes)))
	}
	return errors.Join(fails...)
}

// Close is the first step of a GC round: all replicas close the timestamp.
func (c *Collector) Close(ctx context.Context, g Group, round uint64, at hlc.Stamp) error {
	return c.everyone(ctx, methodClose, g, round, at)
}

// Raise is the last step of a GC round: all replicas raise their GC watermarks to the closed timestamp. This
// node is the last one. If another one fails, the garbage here stays above the watermark, and the next pass
// makes another round.
func (c *Collector) Raise(ctx context.Context, g Group, round uint64, at hlc.Stamp) error {
	others, last := g, g
	others.Set.Nodes = c.others(g)
	last.Set.Nodes = []rt.NodeID{c.Env.Self()}
	if err := c.everyone(ctx, methodRaise, others, round, at); err != nil {
		return err
	}
	return c.everyone(ctx, methodRaise, last, round, at)
}

// everyone calls every replica of a group.
//
// Errors: that of the first replica that fails, with its name.
func (c *Collector) everyone(ctx context.Context, method rpc.Method[roundRequest, roundResponse], g Group,
	round uint64, at hlc.Stamp) error {
	req := &roundRequest{Version: g.Set.Version, Round: round, At: at, Prefixes: g.Prefixes}
	one := func(ctx context.Context, i int) error {
		ctx, cancel := c.Env.WithTimeout(ctx, replica.WriteTimeout)
		defer cancel()
		if _, err := method.Call(ctx, c.Endpoint, g.Set.Nodes[i], req); err != nil {
			return fmt.Errorf("every replica must agree before tombstones go; replace a node that "+
				"does not come back: %s: %w", c.Topology.Describe(g.Set.Nodes[i]), err)
		}
		return nil
	}
	return rt.Each(ctx, c.Env, "GC round call", len(g.Set.Nodes), len(g.Set.Nodes), one)
}

// others are the replicas of a group but for this node.
func (c *Collector) others(g Group) []rt.NodeID {
	return slices.DeleteFunc(slices.Clone(g.Set.Nodes), func(n rt.NodeID) bool { return n == c.Env.Self() })
}

// Level is the second step of a GC round: the rows become equal at all replicas. This node syncs with each of
// the others, and then again with all but the last, which has got all rows already.
func (c *Collector) Level(ctx context.Context, g Group) error {
	ranges, source := rangesUnder(g.Prefixes), migration.Source{Fenced: g.Set.Version, Synced: g.Set.Version}
	peers := c.others(g)
	if len(peers) == 0 {
		return nil
	}
	for _, peer := range append(slices.Clone(peers), peers[:len(peers)-1]...) {
		if _, err := c.Repair.Sync(ctx, peer, ranges, source, c.Repair.Throttle(c.job)); err != nil {
			return fmt.Errorf("sync rows with %s: %w", c.Topology.Describe(peer), err)
		}
	}
	return nil
}

// rangesUnder returns the key ranges of all rows under some ordered prefixes. Adjacent prefixes share one
// range, so that a few digests compare thousands of them.
func rangesUnder(prefixes []layout.Prefix) (all []rowkey.Range) {
	for _, p := range prefixes {
		all = rowkey.Extend(all, rowkey.Under(p, p))
	}
	return all
}
