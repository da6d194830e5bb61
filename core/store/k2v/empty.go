package k2v

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// holdsRequest asks whether a node holds a live item of a bucket.
type holdsRequest struct {
	Bucket bucket.BucketID `cbor:"1,keyasint"`
	// Plans are those of the partitions whose read sets the node is in: one, or two during a change of the
	// layout.
	Plans []migration.Plan `cbor:"2,keyasint"`
}

type holdsResponse struct {
	Live bool `cbor:"1,keyasint,omitempty"`
}

// methodHolds goes from the node that deletes a bucket to every node: it tells whether the node has a live
// item of the bucket.
var methodHolds = rpc.NewMethod[holdsRequest, holdsResponse]("k2v.holds", rpc.Meta)

// holdsPage is how many items one transaction reads.
const holdsPage = 1024

func (s *Store) handleHolds(ctx context.Context, _ rt.NodeID, req *holdsRequest) (*holdsResponse, error) {
	resp := &holdsResponse{}
	admit := func(r kv.Reader) error {
		for _, p := range req.Plans {
			if err := migration.AdmitRead(s.env, r, p); err != nil {
				return err
			}
		}
		return nil
	}
	// First what may be decided yet: it is an item afterwards.
	err := table.Proposed(s.tables, s.rows.items, func(at replica.Address, row itemRow) {
		resp.Live = resp.Live || bucketOf(at.PK) == req.Bucket && row.live()
	})
	if err != nil {
		return nil, err
	}
	for from, more := []byte(nil), true; more && !resp.Live; more = from != nil {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		var err error
		from, err = s.rows.items.WalkUnder(s.tables.Store, req.Bucket[:], from, holdsPage, admit,
			func(_ replica.Address, row itemRow) { resp.Live = resp.Live || countsOf(row.State).Entries > 0 })
		if err != nil {
			return nil, err
		}
	}
	return resp, nil
}

const (
	// emptyLooks is how often Empty asks while some replica has an item, which may just have been deleted.
	// emptyPause is the time between.
	emptyLooks = 3
	emptyPause = 500 * time.Millisecond
)

// Empty reports whether no node holds a live item of a bucket. It needs answers from a read quorum of every
// partition. It is called for a bucket that is locked against writes, before its deletion.
//
// Errors: *quorum.Error. Cost: one round with all nodes, each of which reads all its items of the bucket; a
// few rounds if it is not empty.
func (s *Store) Empty(ctx context.Context, b bucket.BucketID) (empty bool, err error) {
	for look := 1; ; look++ {
		if empty, err = s.lookEmpty(ctx, b); empty || err != nil || look == emptyLooks {
			return empty, err
		}
		if err := s.env.Sleep(ctx, emptyPause); err != nil {
			return false, err
		}
	}
}

func (s *Store) lookEmpty(ctx context.Context, b bucket.BucketID) (empty bool, err error) {
	err = quorum.Planned(ctx, s.env, s.topology, s.topology.GlobalView,
		func(migration.View) (fails []quorum.Failure, err error) {
			empty, fails, err = s.lookOnce(ctx, b)
			return fails, err
		})
	return empty, err
}

// lookOnce is lookEmpty with the current layout; fails are the nodes that failed.
func (s *Store) lookOnce(ctx context.Context, b bucket.BucketID) (empty bool, fails []quorum.Failure,
	err error) {
	var tallies []*quorum.Tally
	var nodes []rt.NodeID
	plans := map[rt.NodeID][]migration.Plan{}
	s.topology.EachView(func(_, _ layout.Prefix, v migration.View) {
		set := v.ReadSet().Reading()
		tallies = append(tallies, quorum.NewReadTally(set))
		for _, n := range set.Nodes {
			if plans[n] == nil {
				nodes = append(nodes, n)
			}
			if !slices.Contains(plans[n], v.Plan()) {
				plans[n] = append(plans[n], v.Plan())
			}
		}
	})
	round := quorum.Start(s.quorum, s.topology.Nearest(nodes), 0, replica.ReadTimeout,
		func(ctx context.Context, to rt.NodeID) (*holdsResponse, error) {
			return methodHolds.Call(ctx, s.endpoint, to, &holdsRequest{b, plans[to]})
		})
	defer round.Close()
	ctx, cancel := s.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	for reply := range round.Gather(ctx, 0, tallies...) {
		if reply.Err == nil && reply.Value.Live {
			return false, nil, nil
		}
		for _, t := range tallies {
			t.Add(reply.Node, reply.Answer(quorum.Stored))
		}
	}
	for _, t := range tallies {
		if t.Verdict(false) != quorum.Acked {
			s.quorum.Missed("read")
			subject := fmt.Sprintf("items of bucket %v", b)
			return false, t.Failures(), t.Missed(subject, s.topology.Describe, false)
		}
	}
	return true, nil, nil
}
