package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// prefixesMax limits the number of hash prefixes per GC round, and so per message.
const prefixesMax = 4096

// roundRequest asks a replica to close a timestamp or to raise its GC watermark for a list of hash prefixes.
type roundRequest struct {
	Version  uint64          `cbor:"1,keyasint"` // layout version
	Round    uint64          `cbor:"2,keyasint"` // random, nonzero round ID
	At       hlc.Stamp       `cbor:"3,keyasint"`
	Prefixes []layout.Prefix `cbor:"4,keyasint"`
}

type roundResponse struct{}

var (
	// methodCloseTimestamp asks a replica to close a timestamp for a GC round, after which it accepts older rows only
	// by pulling them from in-sync replicas.
	methodCloseTimestamp = rpc.NewMethod[roundRequest, roundResponse]("table.gc_close", rpc.Meta)
	// methodRaiseWatermark asks a replica to raise its GC watermark to the closed timestamp, once all replicas have
	// identical rows.
	methodRaiseWatermark = rpc.NewMethod[roundRequest, roundResponse]("table.gc_watermark", rpc.Meta)
)

func (r *roundRequest) validate() error {
	if len(r.Prefixes) > prefixesMax || r.Round == 0 {
		return fmt.Errorf("GC round %d of %d prefixes: %w", r.Round, len(r.Prefixes), replica.ErrMalformedRow)
	}
	return nil
}

// errRoundSuperseded means that a replica cannot complete a GC round, because another round has started there
// or the replica has lost the closed timestamp.
var errRoundSuperseded = errors.New("GC round superseded by another round on the replica")

// handleCloseTimestamp raises this replica's closed timestamp and records the GC round that closed it.
//
// Errors: migration.ErrOldLayout, migration.ErrSyncing, hlc.ErrAhead, errOldProposal.
func (c *Collector) handleCloseTimestamp(ctx context.Context, _ rt.NodeID, req *roundRequest) (*roundResponse, error) {
	if err := req.validate(); err != nil {
		return nil, err
	}
	if req.At > c.Clock.Present() {
		return nil, fmt.Errorf("GC round up to %v: %w", req.At, hlc.ErrAhead)
	}

	// The timestamp is closed before the pending proposals are examined, so that no further old one can be accepted.
	// In the opposite order, one could arrive between the two steps, and its value would later appear below the
	// watermark.
	err := c.Rows.ChangeGCStates(ctx, req.Version, req.Prefixes, func(s *replica.GCState) error {
		s.Closed, s.Round = max(s.Closed, req.At), req.Round
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &roundResponse{}, c.checkNoOldProposals(req)
}

// errOldProposal means that a GC round must wait until a conditional write has been recovered.
var errOldProposal = errors.New("an old conditional write is still pending")

// checkNoOldProposals returns an error if a value up to the round's timestamp may yet be added to an unvoted row, such
// as a K2V item. A value keeps its time when its proposal is recovered, and readers take the watermark as proof that
// they have seen all older values. A voted row needs no check, because its age includes the recovery's ballot.
func (c *Collector) checkNoOldProposals(req *roundRequest) error {
	registry := c.Rows.Registry()
	var found error
	visit := func(row replica.RowQuery, a replica.Acceptor) bool {
		if a.Accepted != nil && a.Accepted.Head.Stamp <= req.At &&
			slices.Contains(req.Prefixes, layout.PrefixOf(row.PK)) {
			schema, err := registry.Schema(row.Table)
			isVoted := err == nil && schema.Voted()
			if !isVoted {
				found = errOldProposal
			}
		}
		return found == nil
	}
	err := c.Rows.KV().View(func(r kv.Reader) error {
		return registry.EachPending(r, rowkey.RangeOfPrefixes(0, 0xffff), visit)
	})
	return errors.Join(err, found)
}

// handleRaiseWatermark raises this replica's GC watermark.
//
// Errors: migration.ErrOldLayout, migration.ErrSyncing, errRoundSuperseded.
func (c *Collector) handleRaiseWatermark(ctx context.Context, _ rt.NodeID, req *roundRequest) (*roundResponse, error) {
	if err := req.validate(); err != nil {
		return nil, err
	}
	return &roundResponse{}, c.Rows.ChangeGCStates(ctx, req.Version, req.Prefixes,
		func(s *replica.GCState) error {
			// The watermark claims that this store took part in the round's sync. A store that was replaced
			// or rolled back since the close step may not have, and lacks the round's ID.
			if s.Round != req.Round || s.Closed < req.At {
				return errRoundSuperseded
			}

			if s.CopiedWatermark == hlc.StampMax {
				// A copy was abandoned, and the replica came into sync through a source without a state for this
				// prefix. This round began after the copy, so its watermark is the first that counts.
				s.CopiedWatermark = max(s.Watermark, req.At-1)
			}
			s.Watermark = max(s.Watermark, req.At)
			return nil
		})
}

// ReplicaGroup is a replica set together with the hash prefixes for which it takes part in a GC round.
type ReplicaGroup struct {
	Set      layout.QuorumSet
	Prefixes []layout.Prefix
}

// RunRound runs one GC round up to the timestamp at. For each group it closes the timestamp, syncs the
// replicas and raises their GC watermarks. A round can safely be interrupted at any step.
//
// Errors: errors that name the replicas that are unreachable or not in sync.
func (c *Collector) RunRound(ctx context.Context, groups []ReplicaGroup, at hlc.Stamp) error {
	id := uint64(0)
	for id == 0 {
		id = c.Env.Rand("table/tombstones").Uint64()
	}

	var fails []error
	for _, g := range groups {
		// Each step needs every replica, not a quorum: one that missed a tombstone would bring the row back
		// after the purge. Closing comes first, so that no old row can arrive behind the sync.
		err := c.CloseTimestamp(ctx, g, id, at)
		if err == nil {
			err = c.SyncReplicas(ctx, g)
		} else {
			c.Env.Sometimes("a GC round waits for a replica that is away", true)
		}
		if err == nil {
			err = c.RaiseWatermark(ctx, g, id, at)
		} else if skipped, ok := errors.AsType[*repair.SkippedRowsError](err); ok {
			// A row that cannot be synced holds up only its own hash prefix.
			synced := ReplicaGroup{g.Set, slices.DeleteFunc(slices.Clone(g.Prefixes), skipped.Contains)}
			err = cmp.Or(c.RaiseWatermark(ctx, synced, id, at), err)
		}

		// A failure stops only its own group. One offline node fails many groups, and is reported once.
		isDuplicate := func(f error) bool { return f.Error() == err.Error() }
		if err != nil && !slices.ContainsFunc(fails, isDuplicate) {
			fails = append(fails, err)
		}
		c.job.AddDone(int64(len(g.Prefixes)))
	}
	return errors.Join(fails...)
}

// CloseTimestamp is the first step of a GC round: all replicas stop accepting new writes with timestamps up
// to at.
func (c *Collector) CloseTimestamp(ctx context.Context, g ReplicaGroup, round uint64, at hlc.Stamp) error {
	return c.callAllReplicas(ctx, methodCloseTimestamp, g, round, at)
}

// RaiseWatermark is the last step of a GC round: all replicas raise their GC watermarks to the closed timestamp. This
// node raises its watermark last, so if another replica fails, the local tombstones stay above the watermark
// and the next pass repeats the round.
func (c *Collector) RaiseWatermark(ctx context.Context, g ReplicaGroup, round uint64, at hlc.Stamp) error {
	others, last := g, g
	others.Set.Nodes = c.otherReplicas(g)
	last.Set.Nodes = []rt.NodeID{c.Env.Self()}
	if err := c.callAllReplicas(ctx, methodRaiseWatermark, others, round, at); err != nil {
		return err
	}
	return c.callAllReplicas(ctx, methodRaiseWatermark, last, round, at)
}

// callAllReplicas sends a round request to every replica of a group in parallel.
//
// Errors: the first failure, naming the replica.
func (c *Collector) callAllReplicas(ctx context.Context, method rpc.Method[roundRequest, roundResponse], g ReplicaGroup,
	round uint64, at hlc.Stamp) error {
	// Each prefix has its own state, and the states of scattered prefixes lie on different pages.
	for from, to := range c.Rows.Pacer().Batches(len(g.Prefixes)) {
		if err := c.sendRoundRequest(ctx, method, ReplicaGroup{g.Set, g.Prefixes[from:to]}, round, at); err != nil {
			return err
		}
	}
	return nil
}

// sendRoundRequest is callAllReplicas for the prefixes of one message.
func (c *Collector) sendRoundRequest(ctx context.Context, method rpc.Method[roundRequest, roundResponse],
	g ReplicaGroup, round uint64, at hlc.Stamp) error {
	req := &roundRequest{Version: g.Set.Version, Round: round, At: at, Prefixes: g.Prefixes}
	call := func(ctx context.Context, i int) error {
		// A store that replaces a lost one waits for longer than this before it copies the closed timestamps. With
		// a longer timeout, the round could count the lost store's answer although its replacement has closed nothing.
		ctx, cancel := c.Env.WithTimeout(ctx, replica.WriteTimeout)
		defer cancel()
		_, err := method.Call(ctx, c.Endpoint, g.Set.Nodes[i], req)
		if errors.Is(err, migration.ErrOldLayout) || errors.Is(err, migration.ErrSyncing) {
			return fmt.Errorf("garbage collection resumes when %s has finished migrating or syncing: %w",
				c.Topology.Describe(g.Set.Nodes[i]), err)
		}
		if errors.Is(err, rpc.ErrRemote) {
			return fmt.Errorf("the next pass repeats a GC round that failed on %s: %w",
				c.Topology.Describe(g.Set.Nodes[i]), err)
		}
		if err != nil {
			return fmt.Errorf("garbage collection requires every replica; replace the node if it is permanently "+
				"offline: %s: %w", c.Topology.Describe(g.Set.Nodes[i]), err)
		}
		return nil
	}
	return rt.Each(ctx, c.Env, "GC round call", len(g.Set.Nodes), len(g.Set.Nodes), call)
}

// otherReplicas returns the replicas of a group except this node.
func (c *Collector) otherReplicas(g ReplicaGroup) []rt.NodeID {
	return slices.DeleteFunc(slices.Clone(g.Set.Nodes), func(n rt.NodeID) bool { return n == c.Env.Self() })
}

// SyncReplicas is the second step of a GC round: it makes the rows identical on all replicas. This node syncs with
// each peer, and then again with every peer except the last, which has already received all rows.
//
// Errors: those of Repairer.SyncCompletely. A *repair.SkippedRowsError covers all sessions.
func (c *Collector) SyncReplicas(ctx context.Context, g ReplicaGroup) error {
	ranges, source := keyRangesOf(g.Prefixes), migration.SourceRequirement{Fenced: g.Set.Version, Synced: g.Set.Version}
	peers := c.otherReplicas(g)
	if len(peers) == 0 {
		return nil
	}
	var skipped repair.SkippedRowsError
	for _, peer := range append(slices.Clone(peers), peers[:len(peers)-1]...) {
		_, err := c.Repair.SyncCompletely(ctx, peer, ranges, source, c.Repair.Throttle(c.job))
		if some, ok := errors.AsType[*repair.SkippedRowsError](err); ok {
			skipped.Add(some.Prefixes)
			skipped.Cause = cmp.Or(skipped.Cause, some.Cause)
		} else if err != nil {
			return fmt.Errorf("sync rows with %s: %w", c.Topology.Describe(peer), err)
		}
	}
	return skipped.OrNil()
}

// keyRangesOf returns the key ranges that cover a sorted list of hash prefixes. Adjacent prefixes are
// coalesced, so that a few digests can compare thousands of them.
func keyRangesOf(prefixes []layout.Prefix) (all []rowkey.Range) {
	for _, p := range prefixes {
		all = rowkey.AppendRange(all, rowkey.RangeOfPrefixes(p, p))
	}
	return all
}
