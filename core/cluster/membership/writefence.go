package membership

import (
	"context"
	"errors"
	"math"
	"sync/atomic"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
)

// writeFenceRecovery is the state of a replacement store's search for the layouts that the lost store knew.
type writeFenceRecovery struct {
	*localNode
	layouts *LayoutChanger
	guardOf func(*derivedState) migration.Guard

	// validUpTo is the newest layout version under which the search need not be repeated. It changes only while
	// docs.writeMu is held.
	validUpTo atomic.Uint64
	isRunning atomic.Bool
}

// loadWriteFence notes from the stored guard whether the search has ended before this start. inDocument reports
// whether the document lists this node's store.
func (r *writeFenceRecovery) loadWriteFence(stored migration.Guard, inDocument bool) {
	isRecorded := r.docs.doc.Level >= Level4 && inDocument // older guards lack LacksWriteFence
	if isRecorded && stored.Replacement && !stored.LacksWriteFence {
		r.validUpTo.Store(stored.Newest)
	}
}

// lacksWriteFence reports whether a store with the given guard still needs LearnChosenLayout.
func (r *writeFenceRecovery) lacksWriteFence(g migration.Guard) bool {
	return g.Replacement && r.validUpTo.Load() < g.Newest
}

// startWriteFenceRecovery runs LearnChosenLayout in the background if it is needed. A replacement store thus admits
// writes long before it has copied its data, and also if it has nothing to copy.
func (r *writeFenceRecovery) startWriteFenceRecovery() {
	_, cache := r.docs.snapshot()
	if !r.lacksWriteFence(r.guardOf(cache)) || !r.isRunning.CompareAndSwap(false, true) {
		return
	}
	r.group.Go("cluster write fence", func(ctx context.Context) error {
		defer r.isRunning.Store(false)
		if err := r.learnChosenLayout(ctx); err != nil {
			r.env.Debug("the layout of this node's new store is not confirmed yet", "err", err)
		}
		return nil
	})
}

// LearnChosenLayout makes sure that a replacement store knows every layout version that the lost store can have known.
// It then has the write fence on which other nodes may have relied when they copied the lost store.
//
// Errors: ErrChanged; errors from Consensus and the store.
// Round trips: usually 1, and none after a success.
func (c *Cluster) LearnChosenLayout(ctx context.Context) error {
	return c.writeFence.learnChosenLayout(ctx)
}

// learnChosenLayout implements Cluster.LearnChosenLayout.
func (r *writeFenceRecovery) learnChosenLayout(ctx context.Context) error {
	for {
		_, cache := r.docs.snapshot()
		if !r.lacksWriteFence(r.guardOf(cache)) {
			return nil
		}

		proposal, isCertain, err := r.layouts.pollNextLayout(ctx, cache.Global)
		switch {
		case err != nil:
		case proposal != nil:
			err = r.layouts.completeProposal(ctx, proposal, cache.NewestNumber())
		case isCertain:
			err = r.confirmWriteFence(ctx, math.MaxUint64)
		default: // the voters of a newer version may know more
			err = r.confirmWriteFence(ctx, cache.NewestNumber())
		}
		if err != nil {
			return err
		}
	}
}

// pollNextLayout asks the other voters for a proposal for the successor of the newest version. Either live set will do:
// if a read quorum of the older one answers, the migration has not ended, and so no successor was chosen.
func (l *LayoutChanger) pollNextLayout(ctx context.Context, view migration.View) (proposal []byte, isCertain bool,
	failures error) {
	for _, set := range view.Live {
		if set.Version < view.Layout && len(set.Nodes) == 1 && set.Nodes[0] == l.env.Self() {
			continue
		}
		plan := migration.Plan{Newest: view.Layout, Anchor: set.Version, Step: view.Step}
		proposal, isCertain, err := l.agreement.PollVoters(ctx, layoutRegisterKey(view.Layout+1), set, plan)
		if err == nil {
			return proposal, isCertain, nil
		}
		failures = errors.Join(failures, err)
	}
	return nil, false, failures
}

// completeProposal decides and installs the successor of the version newest, for which a voter has accepted proposal.
func (l *LayoutChanger) completeProposal(ctx context.Context, proposal []byte, newest uint64) error {
	version, err := layout.OpenVersion(proposal)
	if err != nil {
		return err
	}
	if version.Number != newest+1 {
		return ErrUnsuitable
	}
	_, err = l.decideAndInstall(ctx, version)
	if err == nil && l.docs.current().NewestNumber() == newest {
		return ErrChanged
	}
	return err
}

// confirmWriteFence lets the store admit writes while its newest version is at most upTo.
func (r *writeFenceRecovery) confirmWriteFence(ctx context.Context, upTo uint64) error {
	if err := r.docs.writeMu.Lock(ctx); err != nil {
		return err
	}
	defer r.docs.writeMu.Unlock()

	_, cache := r.docs.snapshot()
	if guard := r.guardOf(cache); guard.LacksWriteFence && guard.Newest <= upTo {
		guard.LacksWriteFence = false
		err := r.store.Update(r.env.Background(), func(w kv.Writer) error { guard.Put(w); return nil })
		if err != nil {
			return err
		}
	}
	r.validUpTo.Store(max(upTo, r.validUpTo.Load()))
	return nil
}
