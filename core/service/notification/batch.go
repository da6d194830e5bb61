package notification

import (
	"context"
	"slices"
	"sync/atomic"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
)

// attempt is the delivery of one change.
type attempt struct {
	change   *changefeed.Change
	rules    []bucket.NotificationRule // the matching rules, each of which yields a message
	accepted bool                      // no message is left to send
	err      error                     // nil if the change was accepted or not sent
	slow     bool                      // a message took more than half of postTimeout
}

// batch is a run of consecutive changes that are acknowledged together.
type batch struct {
	attempts []*attempt   // for all changes, in the order of the feed
	byKey    [][]*attempt // for the changes to send
	toSend   []changefeed.Change
}

// newBatch returns the longest batch at the start of page that has at most sendMax changes to send.
func newBatch(page []changefeed.Change, rules []bucket.NotificationRule, held map[keyHash]bool, sendMax int) (b batch) {
	index := map[object.Key]int{}
	for i := 0; i < len(page) && len(b.toSend) < sendMax; i++ {
		c := &page[i]
		a := &attempt{change: c, rules: matchingRules(rules, c)}
		a.accepted = len(a.rules) == 0
		b.attempts = append(b.attempts, a)
		if a.accepted || held[hashKey(c.Key)] {
			continue
		}
		if _, ok := index[c.Key]; !ok {
			index[c.Key], b.byKey = len(b.byKey), append(b.byKey, nil)
		}
		b.byKey[index[c.Key]], b.toSend = append(b.byKey[index[c.Key]], a), append(b.toSend, *c)
	}
	return b
}

// suggestsQueueing reports whether some messages were slow to succeed and others slow to fail, as happens when they
// wait for each other at the webhook.
func (b batch) suggestsQueueing() bool {
	return slices.ContainsFunc(b.attempts, func(a *attempt) bool { return a.slow && a.accepted }) &&
		slices.ContainsFunc(b.attempts, func(a *attempt) bool { return a.slow && !a.accepted })
}

// deliverBatch delivers changes from the start of page, advances the scan past them, and returns the rest.
func (p *poll) deliverBatch(ctx context.Context, s *feedScan, page []changefeed.Change) ([]changefeed.Change, error) {
	// The rules are read after the page, so that no change is filtered by rules that it postdates.
	rules, to, err := p.readRules(ctx, p.hook)
	if err != nil {
		return nil, err
	}
	b := newBatch(page, rules, s.keys, p.Env.BatchLimit("notification: changes per batch", batchChangesMax))

	// The mark precedes the first message. If the node crashed after a message but before the mark, a retry of the
	// write could withdraw a version ID that the webhook has seen, and no deletion event would follow.
	if err := p.Changes.MarkPublished(ctx, p.hook.id, p.hook.feed, b.toSend); err != nil {
		return nil, err
	}
	if err := p.sendBatch(ctx, to, b); err != nil {
		return nil, err
	}

	// A change is acknowledged only after its message. A crash in between repeats an event, whereas the
	// opposite order would lose it.
	var accepted []changefeed.Change
	for _, a := range b.attempts {
		if a.accepted {
			accepted = append(accepted, *a.change)
		}
	}
	if err := p.ackChanges(ctx, accepted); err != nil {
		return nil, err
	}
	return page[p.recordOutcomes(s, b):], nil
}

// recordOutcomes holds the keys that have failed, and moves the cursor up to the first change that is neither accepted
// nor held. It returns the number of changes that the cursor has passed.
func (p *poll) recordOutcomes(s *feedScan, b batch) (passed int) {
	if slices.ContainsFunc(b.byKey, func(key []*attempt) bool { return key[0].accepted }) {
		s.backoff, p.refusalDelay = 0, 0
	} else if s != &p.first && len(b.byKey) > 0 {
		p.refusalDelay = refusalBackoff.Next(p.refusalDelay)
		s.resumeAt = p.Env.Now() + p.refusalDelay
	}
	if b.suggestsQueueing() {
		p.serialUntil = p.Env.Now() + serialPeriod
	}

	for i, a := range b.attempts {
		if a.err != nil {
			if s == &p.first {
				p.addRecentFailure(hashKey(a.change.Key), p.Env.Now())
			}
			s.holdKey(a.change, a.err)
		} else if !a.accepted && !s.keys[hashKey(a.change.Key)] {
			s.backOff(p.Env) // sendBatch has given up
			return i
		}
		s.cursor = a.change.Position
	}
	return len(b.attempts)
}

// sendBatch sends the changes of several keys concurrently, and those of each key in order until one fails. It starts
// no further key while the webhook appears to be down.
func (p *poll) sendBatch(ctx context.Context, to bucket.Webhook, b batch) error {
	concurrency := concurrentKeys
	if p.Env.Now() < p.serialUntil {
		concurrency = 1
	}
	var outages atomic.Int32 // consecutive failures that suggest an outage
	return rt.Each(ctx, p.Env, "notify key", concurrency, len(b.byKey), func(ctx context.Context, i int) error {
		if outages.Load() >= outageFailuresMin {
			return nil
		}
		for _, a := range b.byKey[i] {
			if err := p.job.WaitWhilePaused(ctx); err != nil {
				return err
			}
			a.err = p.sendChange(ctx, to, a)
			a.accepted = a.err == nil
			if suggestsOutage(a.err) {
				outages.Add(1)
			} else {
				outages.Store(0)
			}
			if !a.accepted {
				break
			}
		}
		return ctx.Err()
	})
}

// sendChange posts the messages of one change.
func (p *poll) sendChange(ctx context.Context, to bucket.Webhook, a *attempt) error {
	if err := p.hook.slots.Acquire(ctx, 1); err != nil {
		return err
	}
	defer p.hook.slots.Release(1)
	for _, rule := range a.rules {
		body, err := buildMessage(p.Region, p.hook.name, rule.ID, a.change)
		if err == nil {
			start := p.Env.Now()
			err = p.postMessage(ctx, to, body)
			a.slow = p.Env.Now()-start > postTimeout/2
		}
		if err != nil {
			return err
		}
	}
	return nil
}
