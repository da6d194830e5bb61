package table

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/zeebo/blake3"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// readCheck asks a replica to confirm that a query returns the same rows there as on the replica that served
// a speculative read.
type readCheck struct {
	Query  replica.Query  `cbor:"1,keyasint"`
	Digest []byte         `cbor:"2,keyasint"` // of the rows; see digestRows
	Plan   migration.Plan `cbor:"3,keyasint,omitzero"`

	// confirmers are the replicas that form a read quorum together with the replica that served the read.
	confirmers []rt.NodeID
}

// FetchSpeculatively runs a query on the nearest replica only, so that a write that depends on the result
// need not wait for a quorum read. A Write with the returned SpeculativeCommit carries the rest of that read:
// no replica applies it until a second replica, which completes a read quorum, has found the same rows. If
// none does, the write fails and commit.Ready stays unset; the caller should then use Fetch and write again,
// which needs Tables.MayRepeatWrites. The caller must close the result.
//
// ok is false if speculation would save nothing or is impossible: the read quorum is nearby, no replica is
// nearby, two replicas do not form a read quorum, or the read failed.
//
// Source: DESIGN.md, "Speculative reads".
func (t *Tables) FetchSpeculatively(ctx context.Context, name string, pk, args []byte,
	subject string) (f *FetchResult, commit *SpeculativeCommit, ok bool) {
	view, err := t.viewOfPK(pk)
	if err != nil {
		return nil, nil, false
	}

	// Speculation pays off only if the first reply is nearly free, and the second would cost a distant round
	// trip.
	nodes := t.topology.Nearest(view.ReadSet().Nodes)
	if len(nodes) < 2 || t.endpoint.Estimate(nodes[0]).IsFar() || !t.endpoint.Estimate(nodes[1]).IsFar() ||
		len(confirmersOf(view.ReadSet().ForReads(), nodes[0])) == 0 {
		return nil, nil, false
	}

	// The digest stands for the rows of exactly one replica. After a hedged request, that need not be the
	// nearest one, so the confirmers are derived from the replica that did reply.
	if f, err = t.Fetch(ctx, name, pk, args, subject, ReadOptions{Consistency: Eventual}); err != nil {
		return nil, nil, false
	}
	first := f.replies[0]
	digest, err := digestRows(first.Value.Rows)
	if err != nil || len(f.replies) > 1 {
		f.Close()
		return nil, nil, false
	}
	return f, &SpeculativeCommit{
		Ready: rt.NewFuture[struct{}](t.env),
		read: &readCheck{
			Query:      replica.Query{Name: name, Args: args},
			Digest:     digest,
			Plan:       f.view.Plan(),
			confirmers: confirmersOf(f.view.ReadSet().ForReads(), first.Node),
		},
	}, true
}

// confirmersOf returns the other replicas of a read set that form a quorum together with first.
func confirmersOf(set layout.QuorumSet, first rt.NodeID) []rt.NodeID {
	return slices.DeleteFunc(slices.Clone(set.Nodes), func(second rt.NodeID) bool {
		if second == first {
			return true
		}
		tally := quorum.NewReadTally(set)
		tally.Add(first, quorum.WriteAnswer{Vote: quorum.Stored})
		tally.Add(second, quorum.WriteAnswer{Vote: quorum.Stored})
		return tally.Verdict(false) != quorum.Acked
	})
}

// digestRows returns a hash of the result of a query.
func digestRows(rows []replica.Row) ([]byte, error) {
	if len(rows) == 0 {
		rows = nil
	}
	raw, err := codec.Marshal(rows)
	sum := blake3.Sum256(raw)
	return sum[:], err
}

// confirmRead repeats a speculative read on this replica, with the checks of any other read.
//
// Errors: ErrPrecondition if the rows differ or this replica cannot serve the read.
func (t *Tables) confirmRead(pk []byte, check *readCheck) error {
	var digest []byte
	err := t.store.View(func(r kv.Reader) error {
		if err := migration.AdmitRead(t.env, r, check.Plan); err != nil {
			return err
		}
		rows, err := t.runQuery(replica.NewReader(r, pk), check.Query)
		if err == nil {
			digest, err = digestRows(rows)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("%w: %v", ErrPrecondition, err)
	}

	if !slices.Equal(digest, check.Digest) {
		return fmt.Errorf("%w: the rows differ from those that the coordinator read", ErrPrecondition)
	}
	return nil
}

// confirmNewest checks that this replica has no newer state of a write's voted rows.
//
// The replies to a quorum read would have advanced the coordinator's clock past every acknowledged write. Without them
// its timestamp can be too low, and the other rows of the write would remain although the voted one has lost.
//
// Errors: ErrPrecondition.
func (t *Tables) confirmNewest(w *writeRequest) error {
	return t.store.View(func(r kv.Reader) error {
		for _, row := range slices.Concat(w.Items...) {
			superseded, err := t.isSuperseded(r, w.PK, row)
			if err != nil {
				return fmt.Errorf("%w: %v", ErrPrecondition, err)
			}
			if superseded {
				return fmt.Errorf("%w: the replica has a newer row", ErrPrecondition)
			}
		}
		return nil
	})
}

// isSuperseded reports whether row belongs to a voted table, and is older than the local row.
func (t *Tables) isSuperseded(r kv.Reader, pk []byte, row replica.Row) (bool, error) {
	s, err := t.Store.Registry().Schema(row.Table)
	if err != nil {
		return false, err
	}
	if !s.Voted() {
		return false, nil
	}
	stored := r.Get(replica.NewReader(r, pk).KeyOf(row.Table, row.Sort))
	if stored == nil {
		return false, nil
	}
	local, err := s.Unseal(stored)
	if err != nil {
		return false, err
	}
	have, haveErr := s.Head(local)
	head, err := s.Head(row.Value)
	return head.Compare(have) < 0, cmp.Or(haveErr, err)
}

// sendForConfirmation sends a write that depends on a speculative read to one replica. The first replica that
// confirms the read releases the write to all others.
func (s *speculativeAttempt) sendForConfirmation(ctx context.Context, to rt.NodeID,
	req *writeRequest) (*writeResponse, error) {
	if !slices.Contains(s.read.confirmers, to) {
		s.countGivenUp()
		return nil, ErrPrecondition
	}
	ctx, cancel := s.t.env.WithTimeout(ctx, speculativeWait) // leaves the caller time for a quorum read
	defer cancel()
	resp, err := methodSpeculative.Call(ctx, s.t.endpoint, to, &speculativeRequest{Write: *req, Read: s.read})
	if err != nil {
		s.countGivenUp()
		return nil, err
	}
	s.Ready.Set(struct{}{}, nil)
	return resp, nil
}
