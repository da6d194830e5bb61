package repair

import (
	"context"
	"time"

	"granary/core/store/block/local"
)

const (
	// resurveyInterval is the pause between two passes over the stalled blocks.
	resurveyInterval = time.Minute
	// resurveyPauseFactor is the pause after a page, as a multiple of the time that it took.
	resurveyPauseFactor = 9
)

// stalledRanks are the ranks of the blocks that resync does not fetch, in the order in which they are surveyed again.
var stalledRanks = [...]local.Rank{local.RankUnavailable, local.RankConfirmedMissing, local.RankNoSpace,
	local.RankMarkedLost}

// resurveyCursor is the position of a pass over the stalled blocks.
type resurveyCursor struct {
	rank  int           // index in stalledRanks
	after local.Hash    // the last block of that rank that was surveyed
	dueAt time.Duration // the earliest start of the next page
	since time.Duration // the end of the previous pass
}

// resurveyStalled surveys the next page of stalled blocks, if that is due. It takes the place of retryStalled while
// other blocks are being fetched, which can last for days. There may be millions, so it works a tenth of the time, and
// each block keeps its rank until its own survey.
func (j *resyncJob) resurveyStalled(ctx context.Context) error {
	cursor, began := &j.resurvey, j.s.env.Now()
	if began < cursor.dueAt {
		return nil
	}
	for cursor.rank < len(stalledRanks) {
		page, err := j.queue.ListRankAfter(stalledRanks[cursor.rank], cursor.after, j.surveyPageSize())
		if err != nil {
			return err
		}
		if len(page) > 0 {
			cursor.after = page[len(page)-1]
			err := j.surveyCopies(ctx, page)
			now := j.s.env.Now()
			cursor.dueAt = now + min(resurveyPauseFactor*(now-began), resyncBackoff.Max)
			return err
		}
		*cursor = resurveyCursor{rank: cursor.rank + 1, since: cursor.since}
	}
	j.s.gaps.forgetUpTo(cursor.since)
	*cursor = resurveyCursor{dueAt: began + resurveyInterval, since: began}
	return nil
}
