package notification

import (
	"context"
	"slices"
	"time"

	"granary/core/store/object/changefeed"
)

// A retry scan can take hours if the webhook keeps refusing many events. While one is in progress, the keys that have
// failed most recently are therefore also retried individually.
const (
	recentFailuresMax = 1024
	recentAgeMax      = 15 * time.Minute
	recentDelayMin    = 5 * time.Second
)

// recentFailure is a key that the first scan has begun to hold.
type recentFailure struct {
	key               keyHash
	cursor            []byte // precedes the undelivered changes of the key
	failedAt, retryAt time.Duration
}

// addRecentFailure records that the change after the first scan's cursor has failed.
func (p *deliveryProgress) addRecentFailure(key keyHash, now time.Duration) {
	if len(p.recent) == recentFailuresMax {
		p.recent = p.recent[1:]
	}
	f := &recentFailure{key: key, cursor: p.first.cursor, failedAt: now, retryAt: now + recentDelayMin}
	p.recent = append(p.recent, f)
}

// nextRecentFailure returns the newest failure whose retry is due, or nil.
func (p *deliveryProgress) nextRecentFailure(now time.Duration) *recentFailure {
	if p.retry.cursor == nil || now < p.recentResumeAt {
		return nil
	}
	for _, f := range slices.Backward(p.recent) {
		if now >= f.retryAt && now < f.failedAt+recentAgeMax && p.first.keys[f.key] {
			return f
		}
	}
	return nil
}

// retryRecentFailures retries keys until one fails, or they have used up their share of the poll.
func (p *poll) retryRecentFailures(ctx context.Context) error {
	for end := p.Env.Now() + scanTimeMax; p.Env.Now() < end; {
		f := p.nextRecentFailure(p.Env.Now())
		if f == nil {
			break
		}
		if err := p.retryKey(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

// retryKey delivers the changes of one key in the next page, and releases the key if none can remain.
func (p *poll) retryKey(ctx context.Context, f *recentFailure) error {
	s := &feedScan{cursor: f.cursor}
	page, more, err := p.readPage(ctx, s)
	own := slices.DeleteFunc(slices.Clone(page), func(c changefeed.Change) bool { return hashKey(c.Key) != f.key })
	for err == nil && s.err == nil && len(own) > 0 {
		own, err = p.deliverBatch(ctx, s, own)
	}

	switch now := p.Env.Now(); {
	case err != nil:
		return err
	case s.err != nil:
		f.retryAt, p.recentResumeAt = now+(now-f.failedAt), s.resumeAt
	case !more:
		delete(p.first.keys, f.key)
		delete(p.retry.keys, f.key)
		p.recent = slices.DeleteFunc(p.recent, func(other *recentFailure) bool { return other.key == f.key })
	case len(page) == 0:
		f.retryAt = now + pollInterval
	default:
		f.cursor = page[len(page)-1].Position
	}
	return nil
}
