package repair

import (
	"context"
	"errors"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
)

// addAnswer adds the response of one node to the results of its batch.
func addAnswer(results []local.SurveyResult, b transfer.ReplicaBatch, a transfer.PresenceResponse) {
	for n, at := range b.Indexes {
		if held, ok := a.RecordedHolding(n); ok {
			addHolding(&results[at], held, a)
		}
		if n < len(a.Sizes) {
			results[at].Size = max(results[at].Size, a.Sizes[n])
		}
		results[at].Unanswered = results[at].Unanswered || n >= len(a.Have) || a.Layout < results[at].Layout
	}
	markInTransit(results, b, a)
}

// addHolding adds a copy or a fragment from a node's response to the result for its block. An unconfirmed one proves
// neither that the block exists nor that it is lost.
func addHolding(result *local.SurveyResult, held local.Holding, from transfer.PresenceResponse) {
	if from.Unconfirmed {
		result.Unconfirmed, result.Unanswered = append(result.Unconfirmed, held), true
	} else {
		result.Holdings = append(result.Holdings, held)
	}
}

func markInTransit(results []local.SurveyResult, b transfer.ReplicaBatch, a transfer.PresenceResponse) {
	for _, n := range a.Sending {
		if n >= 0 && n < len(b.Indexes) {
			results[b.Indexes[n]].InTransit = true
		}
	}
}

// surveyBlocks asks the replicas which of the blocks they hold, and which are in transit to this node. It also
// asks the coordinators that the replicas name.
func (s *Service) surveyBlocks(ctx context.Context, page []local.Hash) ([]local.SurveyResult, error) {
	replicas, views, err := s.blocks.GroupByReplica(page)
	if err != nil {
		return nil, err
	}

	results := make([]local.SurveyResult, len(page))
	for i, h := range page {
		results[i].InTransit = s.blocks.Sender.IsSendingTo(h, s.env.Self())
	}

	replicas = slices.DeleteFunc(replicas, func(b transfer.ReplicaBatch) bool { return b.Node == s.env.Self() })
	answers, err := s.queryPresence(ctx, page, replicas)
	replicaAnswers := answers
	var coordinators []transfer.ReplicaBatch
	for i, a := range answers {
		indexes := replicas[i].Indexes
		addAnswer(results, replicas[i], a)
		for _, c := range a.Coordinators {
			if c.Index >= 0 && c.Index < len(indexes) {
				coordinators = addToBatch(coordinators, c.Node, indexes[c.Index])
			}
		}
	}

	// A coordinator is asked only whether it is still sending. Its silence does not count as a missing answer, since
	// it stores no copy.
	if err == nil && len(coordinators) > 0 {
		answers, err = s.fetcher.QueryPresence(ctx, page, coordinators, false)
		for i, a := range answers {
			markInTransit(results, coordinators[i], a)
		}
	}

	// The remaining steps are expensive, and apply only to the blocks that the replicas cannot restore.
	if err == nil {
		err = s.surveyFormerReplicas(ctx, page, views, results)
	}
	if err == nil {
		err = s.surveyAllMembers(ctx, page, results)
	}
	if err == nil {
		s.findUnused(ctx, page, results)
		denials := slices.Concat(listDenials(results, views, replicas, replicaAnswers), s.listUnasked(results, views))
		err = s.confirmAbsence(ctx, page, views, denials, results)
	}
	return results, errors.Join(err, ctx.Err())
}

// surveyAllMembers repeats the survey with every member for the erasure-coded blocks that the replicas cannot
// restore. A former replica may hold a fragment that is needed, and drops it once this node reports that it is in
// sync.
func (s *Service) surveyAllMembers(ctx context.Context, page []local.Hash, results []local.SurveyResult) error {
	indexes, fence, err := s.index.FindUndecodable(page, results)
	if err != nil {
		return err
	}
	if len(indexes) == 0 {
		return nil
	}

	// Discard the first answers. The replicas are asked again, and their files must not be counted twice.
	for _, i := range indexes {
		results[i] = local.SurveyResult{AllMembers: true, Layout: fence}
	}
	s.env.Sometimes("a survey asked all members for fragments", true)
	var members []transfer.ReplicaBatch
	for _, id := range s.topology.DataHolders() {
		if id != s.env.Self() {
			members = append(members, transfer.ReplicaBatch{Node: id, Indexes: indexes})
		}
	}

	answers, err := s.queryPresence(ctx, page, members)
	var silent []string
	for i, a := range answers {
		addAnswer(results, members[i], a)
		if len(a.Have) == 0 {
			silent = append(silent, s.topology.Describe(members[i].Node))
		}
	}
	s.resync.silent.Store(&silent)
	return err
}

// listDenials returns, for each replica, the blocks that it has no record of and that a migration would stop waiting
// for. views has an element for each result, and answers for each replica.
func listDenials(results []local.SurveyResult, views []migration.View, replicas []transfer.ReplicaBatch,
	answers []transfer.PresenceResponse) (denials []transfer.ReplicaBatch) {
	for i, replica := range replicas {
		for n, at := range replica.Indexes {
			isMigrating := len(views[at].Live) > 1 || views[at].MayHaveFormerReplicas()
			if !isMigrating || !needsConfirmation(results[at]) {
				continue
			}
			if _, held := answers[i].Holding(n); !held {
				denials = addToBatch(denials, replica.Node, at)
			}
		}
	}
	return denials
}

// listUnasked returns, for each member outside the live sets, the blocks that a straggler would stop waiting for. Any
// of those members may be a former replica, which drops its blocks once the straggler is in sync.
func (s *Service) listUnasked(results []local.SurveyResult, views []migration.View) (unasked []transfer.ReplicaBatch) {
	for at, view := range views {
		if !view.MayHaveFormerReplicas() || !needsConfirmation(results[at]) {
			continue
		}
		for _, id := range s.topology.DataHolders() {
			if id != s.env.Self() && !slices.Contains(view.Targets(), id) {
				unasked = addToBatch(unasked, id, at)
			}
		}
	}
	return unasked
}

// needsConfirmation reports whether a result would rank a block that may be in use as missing everywhere.
func needsConfirmation(r local.SurveyResult) bool {
	return !r.InTransit && !r.Unanswered && !r.Unused && local.Redundancy(r.Holdings) == 0
}

// confirmAbsence has nodes search their disks for the blocks that they have not reported. The records omit the
// files of a disk that is offline or has only just returned, and the end of a migration would make those files
// unreferenced. A block therefore counts as unanswered unless the search succeeds, and on a replica finds nothing. A
// copy on another member becomes a source. That member's fragments have been counted by surveyAllMembers.
func (s *Service) confirmAbsence(ctx context.Context, page []local.Hash, views []migration.View,
	denials []transfer.ReplicaBatch, results []local.SurveyResult) error {
	if len(denials) == 0 {
		return nil
	}
	found := make([]*transfer.PresenceResponse, len(denials))
	err := rt.Each(ctx, s.env, "confirm absence", len(denials), len(denials), func(ctx context.Context, i int) error {
		req := &transfer.PresenceQuery{}
		for _, at := range denials[i].Indexes {
			req.Hashes = append(req.Hashes, page[at][:])
		}
		ctx, cancel := s.env.WithTimeout(ctx, searchTimeout)
		defer cancel()
		resp, err := methodSearchDisks.Call(ctx, s.endpoint, denials[i].Node, req)
		if err == nil && len(resp.Have) == len(req.Hashes) {
			found[i] = resp
		}
		return nil
	})

	for i, denial := range denials {
		for n, at := range denial.Indexes {
			hasSearched := found[i] != nil
			isOnReplica := hasSearched && found[i].Have[n] != 0 && slices.Contains(views[at].Targets(), denial.Node)
			if !hasSearched || isOnReplica {
				results[at].Unanswered = true
			} else if held, ok := found[i].Holding(n); ok && held.IsCopy() {
				results[at].Holdings = append(results[at].Holdings, held)
			}
		}
	}
	return err
}

// addToBatch adds a block index to the batch of a node, unless the batch already contains it.
func addToBatch(batches []transfer.ReplicaBatch, node rt.NodeID, index int) []transfer.ReplicaBatch {
	i := slices.IndexFunc(batches, func(b transfer.ReplicaBatch) bool { return b.Node == node })
	if i < 0 {
		return append(batches, transfer.ReplicaBatch{Node: node, Indexes: []int{index}})
	}
	if !slices.Contains(batches[i].Indexes, index) {
		batches[i].Indexes = append(batches[i].Indexes, index)
	}
	return batches
}

// OwnerChecker reports which of the references belong to an owner that nothing uses at present, such as an interrupted
// upload or a deleted object. It must report false if it cannot tell.
type OwnerChecker func(ctx context.Context, refs []local.Ref) (unused []bool)

// findUnused sets SurveyResult.unused for the blocks that cannot be restored and have only unused owners.
func (s *Service) findUnused(ctx context.Context, page []local.Hash, results []local.SurveyResult) {
	var refs []local.Ref
	var indexes []int // the block of each reference
	for i, h := range page {
		if s.checkOwners == nil || results[i].InTransit || local.Redundancy(results[i].Holdings) > 0 {
			continue
		}
		live, err := s.index.LiveRefs(h) // a corrupt row may hide an owner that is in use
		results[i].Unused = err == nil && len(live) > 0 && len(live) < local.LiveRefsMax
		if results[i].Unused {
			refs, indexes = append(refs, live...), append(indexes, slices.Repeat([]int{i}, len(live))...)
		}
	}
	if len(refs) == 0 {
		return
	}
	for n, unused := range s.checkOwners(ctx, refs) {
		results[indexes[n]].Unused = results[indexes[n]].Unused && unused
	}
}
