package local

import (
	"context"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// SurveyResult is the state of one block on the other nodes.
type SurveyResult struct {
	Holdings   []Holding // what the other nodes hold
	Size       uint32    // stored size of their largest file
	Unanswered bool      // some node did not respond, and counts as having nothing
	InTransit  bool      // some node is sending the block to this node
	Unused     bool      // the block cannot be restored, and no object needs it
	// Unconfirmed has the holdings that other nodes have recorded, but whose files may be gone.
	Unconfirmed []Holding
	// AllMembers is set if every member was asked, and not only the replicas. A member that had not raised its
	// fence to layout then counts as unanswered, because it may still accept writes under an older one.
	AllMembers bool
	Layout     uint64
}

// entryAfterSurvey returns the entry that follows from the survey of a queued block.
func (ix *Index) entryAfterSurvey(rows *replica.Reader, h Hash, entry repairRecord,
	result SurveyResult) (repairRecord, error) {
	r := rows.Records()
	entry = entry.withUnused(result.Unused)
	ix.env.Sometimes("no object needed a block that cannot be restored", result.Unused)
	if result.InTransit {
		ix.env.Sometimes("resync left a block to its sender", true)
		ix.Repairs.expect(h)
		return entry.withRank(RankInTransit), nil
	}

	need, err := ix.assessRepair(rows, h)
	if result.rank(need) == 0 {
		// An unconfirmed record is no evidence of a copy, but the block is fetched to find out. Otherwise nothing could
		// be rescued from a disk that fails too often to be searched completely.
		result.Holdings = slices.Concat(result.Holdings, result.Unconfirmed)
	}
	copies := result.rank(need)
	guard, _ := migration.ReadGuard(r)
	switch {
	case copies > 0 && ix.Repairs.hasSpaceFor(r, h):
		// This comes before the error, so that an unreadable reference does not fail the survey of an available
		// block.
		entry.CopySize = int(result.copySize(need, ix.Trims.codedSizeMin))
		return entry.withRank(min(Rank(copies), RankMany)), nil
	case err != nil:
		return entry, err
	case !need.Needed:
		return repairRecord{}, nil
	case copies > 0:
		return entry.withRank(RankNoSpace), nil
	case result.Unanswered:
		// The silent node may hold the last copy, so migrations keep waiting for the block.
		return entry.withRank(RankUnavailable), nil
	case need.Coded && (!result.AllMembers || result.Layout != guard.Newest):
		return entry.withRank(RankUnknown), nil // the references or the layout changed during the survey
	default:
		// Migrations do not wait for this rank, so it requires a current answer from every possible holder (rule E7).
		ix.env.Sometimes("every replica lacks a block", true)
		return entry.withRank(RankConfirmedMissing), nil
	}
}

// rank returns how many files must be lost before the block cannot be repaired, or 0 if it cannot be repaired now.
func (r SurveyResult) rank(need RepairNeed) int {
	holdings := r.Holdings
	if need.Present {
		holdings = append(slices.Clip(holdings), need.held)
	}
	if n := Redundancy(holdings); n > 0 || !slices.Contains(holdings, need.Want) {
		return n
	}
	return 1 // the former holder of this node's position has the fragment
}

// copySize returns the value for RepairEntry.CopySize.
func (r SurveyResult) copySize(need RepairNeed, codedSizeMin int) uint32 {
	hasFragments := slices.ContainsFunc(r.Holdings, func(h Holding) bool { return !h.IsCopy() })
	if hasFragments || need.Present || (need.Coded && int(r.Size) >= codedSizeMin) {
		return 0
	}
	return r.Size
}

// RankChanges counts the entries of the repair queue that a survey has changed.
type RankChanges struct {
	Fetchable int // the blocks can now be fetched
	Other     int // they have left the queue, or wait for another reason than before
}

// RankBlocks stores the ranks that follow from a survey of queued blocks, in one transaction. It commits nothing if the
// survey has only confirmed the entries.
func (ix *Index) RankBlocks(ctx context.Context, page []Hash, results []SurveyResult) (changes RankChanges, err error) {
	rankBlock := func(rows *replica.Reader, i int) (old, updated repairRecord, err error) {
		old = readRepairRecord(rows.Records(), page[i])
		if old.isQueued {
			updated, err = ix.entryAfterSurvey(rows, page[i], old, results[i])
		}
		return old, updated, err
	}

	// This also brings the references into the cache, so that the write transaction does not wait for seeks.
	isOutdated := false
	err = ix.kv.View(func(r kv.Reader) error {
		for i := range page {
			old, updated, err := rankBlock(replica.NewReader(r, page[i][:]), i)
			if err != nil {
				return err
			}
			isOutdated = isOutdated || updated != old
		}
		return nil
	})
	if err != nil {
		return changes, err
	}
	if !isOutdated {
		return changes, nil
	}

	err = ix.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		for i, h := range page {
			tx := rows(h[:])
			old, updated, err := rankBlock(&tx.Reader, i)
			if err != nil {
				return err
			}
			if updated == old {
				continue
			}

			ix.Repairs.replaceEntry(tx, h, old, updated)
			if updated.Rank.IsFetchable() {
				ix.putFetchOrder(tx, h, updated.Rank)
				changes.Fetchable++
			} else {
				changes.Other++
			}
		}
		return nil
	})
	return changes, err
}

// FindUndecodable returns the indexes in page of the erasure-coded blocks that this node needs, and cannot restore
// from the files that a survey has found. fence is this node's write fence in the same transaction.
func (ix *Index) FindUndecodable(page []Hash, results []SurveyResult) (indexes []int, fence uint64, err error) {
	err = ix.kv.View(func(r kv.Reader) error {
		guard, _ := migration.ReadGuard(r)
		fence = guard.Newest
		for i, h := range page {
			if results[i].InTransit || Redundancy(results[i].Holdings) > 0 {
				continue
			}
			need, err := ix.assessRepair(replica.NewReader(r, h[:]), h)
			if err != nil {
				return err
			}
			if need.Needed && results[i].rank(need) == 0 && (need.Coded || need.Present || results[i].Holdings != nil) {
				indexes = append(indexes, i)
			}
		}
		return nil
	})
	return indexes, fence, err
}
