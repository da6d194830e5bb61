package repair

import (
	"context"
	"slices"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// resurveyRest determines the pause after a page of stalled blocks while other blocks are being fetched.
var resurveyRest = job.RestRatio{Factor: 9, Max: resyncBackoff.Max}

// resyncBackoff is the interval between rounds of surveys of the stalled blocks. It is reset whenever a block
// is fetched.
var resyncBackoff = rt.Backoff{Min: 10 * time.Second, Max: 2 * time.Minute}

// stalledRanks are the ranks of the blocks that resync does not fetch.
var stalledRanks = [...]local.Rank{local.RankUnavailable, local.RankConfirmedMissing, local.RankNoSpace,
	local.RankMarkedLost}

// rankProbe is the probe of one stalled rank. Each rank has its own, so that a few unavailable blocks do not wait
// behind a million that do not fit.
type rankProbe struct {
	queueProbe
	// resumeAt is the value of resyncJob.fetched at which the round continues, or 0. Finding a block fetchable is not
	// yet progress, since the fetch may fail every time.
	resumeAt int64
}

// resurveyState schedules the surveys of the stalled blocks. The worker and its survey task use it in turns.
type resurveyState struct {
	probes [len(stalledRanks)]rankProbe
	turn   int // the index of the probe that is asked first for the next page

	roundAt time.Duration // the start of the next round, or 0 if no block is stalled
	backoff time.Duration // the current interval between rounds
	fetched int64         // resyncJob.fetched at the start of the latest round
	pageAt  time.Duration // the earliest start of the next page while blocks are being fetched

	circumstances   circumstances
	exhaustiveSince time.Duration // the start of the running exhaustive round, or 0
}

// scheduleResurvey starts a round of surveys if one is due.
func (j *resyncJob) scheduleResurvey() error {
	r, now := &j.resurvey, j.s.env.Now()
	stalled, err := j.queue.ListByRank(local.RankNoSpace, local.RankUnavailable, 1)
	switch {
	case err != nil:
		return err
	case len(stalled) == 0:
		// Blocks that are being fetched may stall again at once, and must not reset the backoff in that way.
		*r = resurveyState{backoff: r.backoff, fetched: r.fetched}
		return nil
	case now < r.roundAt:
		return nil
	case r.roundAt != 0:
		j.beginResurveyRound()
	}

	if fetched := j.fetched.Load(); fetched != r.fetched {
		r.backoff, r.fetched = 0, fetched
	}
	r.backoff = resyncBackoff.Next(r.backoff)
	r.roundAt = now + r.backoff
	return nil
}

func (j *resyncJob) beginResurveyRound() {
	r := &j.resurvey
	for i := range r.probes {
		r.probes[i].beginRound()
	}
	if r.exhaustiveSince != 0 {
		return // starting over at each change could keep the round from ever ending
	}

	earlier := r.circumstances
	r.circumstances = j.s.readCircumstances()
	if !r.circumstances.mayUnblock(earlier) && !j.s.IsRechecking() {
		return
	}
	r.exhaustiveSince = j.s.env.Now()
	for i, rank := range stalledRanks {
		if rank != local.RankNoSpace { // space helps all of these alike, so any page notices it
			r.probes[i].beginExhaustiveRound()
		}
	}
}

// resurveyPage surveys the next page of stalled blocks, and reports whether a round had one left. Each block keeps its
// rank until its own survey.
func (j *resyncJob) resurveyPage(ctx context.Context) (surveyed bool, err error) {
	r := &j.resurvey
	for i := 0; i < len(r.probes) && !surveyed && err == nil; i++ {
		surveyed, err = j.probeRank(ctx, stalledRanks[r.turn], &r.probes[r.turn])
		r.turn = (r.turn + 1) % len(r.probes)
	}

	isExhaustive := func(p rankProbe) bool { return p.isExhaustive }
	if r.exhaustiveSince != 0 && !slices.ContainsFunc(r.probes[:], isExhaustive) {
		j.s.gaps.forgetUpTo(r.exhaustiveSince - 1)
		r.exhaustiveSince = 0
	}
	return surveyed, err
}

func (j *resyncJob) probeRank(ctx context.Context, rank local.Rank, p *rankProbe) (surveyed bool, err error) {
	if p.resumeAt != 0 && j.fetched.Load() >= p.resumeAt {
		p.resumeAt = 0
		p.recordProgress()
	}
	if !p.isActive() {
		return false, nil
	}

	page, err := j.queue.ListRankAfter(rank, p.after, j.surveyPageSize())
	if err != nil {
		return false, err
	}
	p.advance(page, j.surveyPageSize()) // even if the survey fails, so that one block cannot hold up the rest
	if len(page) == 0 {
		return false, nil
	}

	changes, err := j.surveyCopies(ctx, page)
	if changes.Other > 0 {
		p.recordProgress()
	}
	if changes.Fetchable > 0 {
		p.resumeAt = j.fetched.Load() + 1
	}
	return true, err
}

// resurveyStalled surveys stalled blocks for up to resyncStepTime, and reports whether any were due.
func (j *resyncJob) resurveyStalled(ctx context.Context) (busy bool, err error) {
	if err := j.scheduleResurvey(); err != nil {
		return false, err
	}
	for deadline := j.s.env.Now() + resyncStepTime; j.s.env.Now() < deadline; busy = true {
		if surveyed, err := j.resurveyPage(ctx); !surveyed || err != nil {
			return busy, err
		}
	}
	return busy, nil
}

// resurveyBesideFetches takes the place of resurveyStalled while other blocks are being fetched, which can last for
// days. It surveys one page, and works at most a tenth of the time.
func (j *resyncJob) resurveyBesideFetches(ctx context.Context) error {
	began := j.s.env.Now()
	if began < j.resurvey.pageAt {
		return nil
	}
	if err := j.scheduleResurvey(); err != nil {
		return err
	}
	_, err := j.resurveyPage(ctx)
	now := j.s.env.Now()
	j.resurvey.pageAt = now + resurveyRest.RestAfter(now-began)
	return err
}
