package gc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// globalBatchMax limits the number of deleted global rows that one round collects, and so the size of its messages and
// transactions.
const globalBatchMax = 256

// birthRangesRequest lists the range tombstones of a round.
type birthRangesRequest struct {
	Version uint64               `cbor:"1,keyasint"` // layout version
	Ranges  []replica.BirthRange `cbor:"2,keyasint"`
}

type confirmRangesResponse struct {
	Deleted []byte `cbor:"1,keyasint"` // see replica.Store.ConfirmRanges
}

var (
	// methodConfirmRanges asks a member to confirm that all its global rows that were born in some ranges are deleted.
	methodConfirmRanges = rpc.NewMethod[birthRangesRequest, confirmRangesResponse]("table.gc_confirm_ranges", rpc.Meta)
	// methodDeleteRanges asks a member to store the range tombstones that all members have confirmed.
	methodDeleteRanges = rpc.NewMethod[birthRangesRequest, roundResponse]("table.gc_delete_ranges", rpc.Meta)
)

var errDeletionsDiffer = errors.New("the members do not have the same deletions yet")

func (r *birthRangesRequest) validate() error {
	inverted := func(b replica.BirthRange) bool { return b.First > b.Last }
	if len(r.Ranges) > globalBatchMax || slices.ContainsFunc(r.Ranges, inverted) {
		return fmt.Errorf("GC round of %d ranges: %w", len(r.Ranges), replica.ErrMalformedRow)
	}
	return nil
}

func (c *Collector) handleConfirmRanges(ctx context.Context, _ rt.NodeID, req *birthRangesRequest) (
	*confirmRangesResponse, error) {
	view, err := c.Topology.GlobalView()
	if err = errors.Join(err, req.validate()); err != nil {
		return nil, err
	}
	deleted, err := c.Rows.ConfirmRanges(ctx, req.Ranges, func(r kv.Reader) error {
		if view.Layout == req.Version && slices.Contains(view.Learners, c.Env.Self()) {
			return nil
		}
		// A voter that is not in sync may lack a live row that it has acknowledged.
		return migration.AdmitIfNotMigrating(c.Env, r, req.Version)
	})
	return &confirmRangesResponse{deleted}, err
}

func (c *Collector) handleDeleteRanges(ctx context.Context, _ rt.NodeID, req *birthRangesRequest) (*roundResponse,
	error) {
	if err := req.validate(); err != nil {
		return nil, err
	}
	return &roundResponse{}, c.Rows.PutRangeTombstones(ctx, req.Ranges)
}

// collectGlobalRows replaces the deleted global rows that were born up to at with range tombstones. Since it needs
// every member anyway, only the first voter runs it.
//
// A member that does not confirm is no failure of the job. A gateway may be off for months, which costs only a few
// small rows and must not slow down the collection of objects.
func (c *Collector) collectGlobalRows(ctx context.Context, at hlc.Stamp) error {
	for {
		view, err := c.Topology.GlobalView()
		isLayoutStable := err == nil && len(view.Live) == 1
		if !isLayoutStable || slices.Index(view.Live[0].Nodes, c.Env.Self()) != 0 {
			return nil
		}

		ranges, more, err := c.Rows.PlanRanges(at, c.Env.BatchLimit("gc: global rows per round", globalBatchMax))
		if err != nil {
			return err
		}
		if len(ranges) == 0 {
			return nil
		}
		if err := c.runGlobalRound(ctx, view.Targets(), &birthRangesRequest{view.Layout, ranges}); err != nil {
			c.Env.Sometimes("the collection of deleted keys waited for a member", true)
			c.Env.Info("the records of deleted keys are kept until every member has confirmed the deletion", "err", err)
			return nil
		}

		c.Env.Sometimes("deleted keys were collected", true)
		c.Env.Info("collected the records of deleted keys", "ranges", len(ranges))
		if err := c.throttle(ctx, 0); err != nil {
			return err
		}
		if !more {
			return nil
		}
	}
}

// runGlobalRound has all members confirm some range tombstones, and then store them. It can be interrupted at any
// point: the first step stores nothing, and anti-entropy completes the second.
func (c *Collector) runGlobalRound(ctx context.Context, members []rt.NodeID, req *birthRangesRequest) error {
	confirmed, err := callMembers(ctx, c, methodConfirmRanges, members, req)
	if err != nil {
		return err
	}
	for _, resp := range confirmed {
		if !bytes.Equal(resp.Deleted, confirmed[0].Deleted) {
			return errDeletionsDiffer
		}
	}

	// No member stores a range until all have confirmed it. Anti-entropy spreads a range from a single member, and
	// it removes every row born in it, so it would destroy a live key that only a member which had yet to answer
	// knows.
	_, err = callMembers(ctx, c, methodDeleteRanges, members, req)
	return err
}

// callMembers sends a request to all members in parallel. An error names the first member that failed.
func callMembers[R any](ctx context.Context, c *Collector, method rpc.Method[birthRangesRequest, R],
	members []rt.NodeID, req *birthRangesRequest) ([]*R, error) {
	ctx, cancel := c.Env.WithTimeout(ctx, replica.WriteTimeout)
	defer cancel()
	responses := make([]*R, len(members))
	return responses, rt.Each(ctx, c.Env, "global GC call", len(members), len(members),
		func(ctx context.Context, i int) (err error) {
			if responses[i], err = method.Call(ctx, c.Endpoint, members[i], req); err != nil {
				return fmt.Errorf("%s: %w", c.Topology.Describe(members[i]), err)
			}
			return nil
		})
}
