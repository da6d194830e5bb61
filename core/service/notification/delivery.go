package notification

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
)

// keyHash stands for an object key in a set that may have BacklogMax elements. A collision only delays events.
type keyHash [8]byte

func hashKey(k object.Key) keyHash {
	sum := sha256.Sum256([]byte(k))
	return keyHash(sum[:])
}

// heldKeys are the keys with a failed change. Their later changes stay in the feed, and are skipped.
type heldKeys struct {
	keys   map[keyHash]bool
	err    error     // of the oldest failed change; nil if there are no keys
	oldest time.Time // time of that change, or else of the next one to deliver; zero if there is none
}

// changeError is the failure to deliver a change. Its text omits the key, because the errors of jobs are shown to
// operators who may not see the names of objects.
type changeError struct {
	error
	key object.Key
}

// Unwrap returns the cause.
func (e changeError) Unwrap() error { return e.error }

// describeWithKey returns the text of an error, and for a changeError also its key.
func describeWithKey(err error) string {
	if e, ok := errors.AsType[changeError](err); ok {
		return fmt.Sprintf("%v (key %q)", err, e.key)
	}
	return err.Error()
}

// holdKey records that the delivery of a change has failed.
func (h *heldKeys) holdKey(c *changefeed.Change, err error) {
	if h.err == nil {
		*h = heldKeys{keys: map[keyHash]bool{}, err: changeError{err, c.Key}, oldest: c.At}
	}
	h.keys[hashKey(c.Key)] = true
}

// feedScan is a pass over a webhook's change feed.
type feedScan struct {
	heldKeys
	cursor   []byte        // position of the last change that was delivered or skipped; nil at the start
	resumeAt time.Duration // earliest time at which the scan continues
	backoff  time.Duration // the last delay; 0 after a success
}

func (s *feedScan) backOff(env rt.Env) {
	s.backoff = deliveryBackoff.Next(s.backoff)
	s.resumeAt = env.Now() + rt.Jitter(env.Rand("notify"), s.backoff)
}

// deliveryProgress is a webhook's position in its bucket's change feed.
type deliveryProgress struct {
	// first makes the first attempt at each change, and only moves forward. retry repeatedly scans the feed up to
	// the cursor of first, for changes that have failed, were skipped, or have arrived late.
	first, retry feedScan
	caughtUp     bool          // first has reached the end of the feed
	findLate     bool          // retry must run even if no key is held
	rewindAt     time.Duration // earliest time at which findLate may be set
	dropped      int64
	drained      bool // the last poll found no backlog

	recent         []*recentFailure // oldest first
	recentResumeAt time.Duration    // earliest time at which one of them is retried
	refusalDelay   time.Duration    // the last delay of refusalBackoff; 0 after a success in any scan
	serialUntil    time.Duration    // until then, one key is sent at a time
}

func (p *deliveryProgress) isRetryDue(now time.Duration) bool {
	return (p.first.err != nil || p.findLate) && now >= p.retry.resumeAt
}

// isDue reports whether a poll has work to do. signaled means that a new change may have arrived.
func (p *deliveryProgress) isDue(now time.Duration, signaled bool) bool {
	return p.isRetryDue(now) || p.nextRecentFailure(now) != nil ||
		(now >= p.first.resumeAt && (signaled || !p.caughtUp || p.first.err == nil))
}

// poll is one round of deliveries to a webhook.
type poll struct {
	*Worker
	deliveryProgress
	hook    *webhookState
	backlog int64 // the number of changes at the start, less those that were acknowledged since
}

// deliverBacklog advances both scans. The failures of the webhook are recorded there, and not returned.
func (p *poll) deliverBacklog(ctx context.Context) (err error) {
	p.caughtUp = false
	p.backlog, err = p.Changes.ChangeBacklog(ctx, p.hook.id, p.hook.feed)
	p.drained = err == nil && p.backlog == 0
	if p.drained {
		p.first = feedScan{cursor: p.first.cursor}
		p.retry = feedScan{}
		p.findLate = false
		p.recent = nil
	}
	if err != nil || p.drained {
		return err
	}

	if err := p.retryRecentFailures(ctx); err != nil {
		return err
	}
	if p.isRetryDue(p.Env.Now()) {
		if err := p.retryChanges(ctx); err != nil {
			return err
		}
	}
	p.caughtUp, err = p.advanceScan(ctx, &p.first)
	if now := p.Env.Now(); p.caughtUp && p.backlog > 0 && p.first.err == nil && now >= p.rewindAt {
		p.findLate, p.rewindAt = true, now+rewindInterval
	}
	return err
}

// retryChanges advances the retry scan. Only a complete scan releases keys, because any part of the feed may have
// their skipped changes.
func (p *poll) retryChanges(ctx context.Context) error {
	complete, err := p.advanceScan(ctx, &p.retry)
	if !complete {
		if p.first.err != nil && p.retry.cursor != nil { // keep the status current during a long scan
			p.first.err, p.first.oldest = cmp.Or(p.retry.err, p.first.err), p.retry.oldest
		}
		return err
	}
	backoff := p.retry.backoff
	p.first.heldKeys = p.retry.heldKeys
	p.retry = feedScan{}
	p.findLate = false
	if p.first.err != nil {
		p.retry.backoff = backoff
		p.retry.backOff(p.Env)
	}
	return nil
}

// advanceScan delivers changes until the scan is complete, has to back off, or has used up its share of the poll.
func (p *poll) advanceScan(ctx context.Context, s *feedScan) (complete bool, err error) {
	end := p.Env.Now() + scanTimeMax
	for range p.Env.BatchLimit("notification: pages per poll", pagesPerPoll) {
		if now := p.Env.Now(); now < s.resumeAt || now >= end {
			break
		}
		readBegan := p.Env.Now()
		page, more, err := p.readPage(ctx, s)
		if err != nil {
			return false, err
		}
		if more && len(page) == 0 {
			return false, nil
		}

		// The next poll has to read the undelivered part of the page again. Delivery therefore gets at least as much
		// time as the read took. Otherwise a slow read would use up the share, and be repeated for every batch.
		readTime := p.Env.Now() - readBegan
		pageEnd := max(end, p.Env.Now()+readTime)
		for len(page) > 0 {
			if s.err == nil {
				s.oldest = page[0].At
			}
			if page, err = p.deliverBatch(ctx, s, page); err != nil {
				return false, err
			}
			if now := p.Env.Now(); len(page) > 0 && (now < s.resumeAt || now >= pageEnd) {
				return false, nil
			}
		}
		if !more {
			if s.err == nil {
				s.oldest = time.Time{}
			}
			return true, nil
		}
	}
	return false, nil
}

// readPage returns the next changes of a scan and whether more follow, after enforcing the backlog limits.
func (p *poll) readPage(ctx context.Context, s *feedScan) (page []changefeed.Change, more bool, err error) {
	page, more, err = p.readStableChanges(ctx, p.hook, s.cursor)
	if err == nil && p.countChangesToDrop(page, p.backlog) > 0 {
		if err := p.dropOldestChanges(ctx); err != nil {
			return nil, false, err
		}
		page, more, err = p.readStableChanges(ctx, p.hook, s.cursor)
	}

	isNew := func(c changefeed.Change) bool { return bytes.Compare(c.Position, p.first.cursor) > 0 }
	if i := slices.IndexFunc(page, isNew); s != &p.first && i >= 0 {
		return page[:i], false, err
	}
	return page, more, err
}

// dropOldestChanges acknowledges the changes that exceed the backlog limits, without delivering them.
func (p *poll) dropOldestChanges(ctx context.Context) error {
	for from := []byte(nil); ; {
		page, next, err := p.Changes.ListChanges(ctx, p.hook.id, p.hook.feed, from)
		n := p.countChangesToDrop(page, p.backlog)
		if err != nil {
			return err
		}
		if n == 0 {
			return nil
		}
		if err := p.ackChanges(ctx, page[:n]); err != nil {
			return err
		}
		p.dropped += int64(n)
		p.Env.Count("notifications_dropped_total", float64(n))
		p.Env.Warn("dropped event notifications that a webhook did not accept in time", "bucket", p.hook.name,
			"webhook", p.hook.label, "changes", n, "until", page[n-1].At)
		if n < len(page) || next == nil {
			return nil
		}
		from = next
	}
}

func (p *poll) ackChanges(ctx context.Context, changes []changefeed.Change) error {
	err := p.Changes.AckChanges(ctx, p.hook.id, p.hook.feed, changes)
	if err == nil {
		p.backlog -= int64(len(changes))
		p.job.AddDone(int64(len(changes)))
	}
	return err
}
