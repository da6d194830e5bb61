package health

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/record"
)

// A node samples its used space every sampleInterval and keeps the samples for historyRetention.
const (
	sampleInterval   = time.Hour
	historyRetention = 7 * 24 * time.Hour
)

var historyRecord = record.Declare[usageHistory](keyspace.UsageHistory, codec.Register(0x89, 1, "usage history"), nil)

// usageSample is a node's used space at one point in time.
type usageSample struct {
	Time   int64  `cbor:"1,keyasint"` // seconds since the Unix epoch
	Used   int64  `cbor:"2,keyasint"` // bytes
	Layout uint64 `cbor:"3,keyasint"` // layout version
}

// usageHistory is a list of usage samples, oldest first.
type usageHistory []usageSample

// withSample returns the history with a new sample appended. It drops expired samples, samples from a clock
// that was ahead, and samples from another layout version, because data moved by a migration is not growth.
func (h usageHistory) withSample(now usageSample) usageHistory {
	return append(slices.DeleteFunc(h, func(s usageSample) bool {
		age := time.Unix(now.Time, 0).UTC().Sub(time.Unix(s.Time, 0).UTC())
		return age > historyRetention || age < sampleInterval/2 || s.Layout != now.Layout
	}), now)
}

// dailyGrowth returns the average growth between the first and last samples, in bytes per day.
func (h usageHistory) dailyGrowth() int64 {
	if len(h) < 2 {
		return 0
	}
	first, last := h[0], h[len(h)-1]
	return mulDiv(last.Used-first.Used, 24*60*60, last.Time-first.Time)
}

// runUsageSampler periodically recounts the node's blocks and samples its used space, until ctx ends.
func (m *Monitor) runUsageSampler(ctx context.Context) error {
	h, _, err := historyRecord.Load(m.KV)
	if err != nil {
		m.Env.Warn("failed to load the usage history of this node", "err", err)
	}
	m.growth.Store(h.dailyGrowth())

	var recountAt time.Duration // on the Env.Now clock
	recountIfDue := func(ctx context.Context) error {
		if m.counted.Load() && m.Env.Now() < recountAt {
			return nil
		}
		recountAt = m.Env.Now() + recountInterval
		err := m.Blocks.Local.Index.RecountUsedBytes(ctx)
		m.counted.Store(err == nil)
		return err
	}
	if err := recountIfDue(ctx); err != nil && ctx.Err() == nil {
		m.Env.Warn("failed to measure the used space of this node", "err", err)
	}

	interval := func() time.Duration { return sampleInterval }
	m.Jobs.RunEvery(ctx, "sample-used-space", interval, func(ctx context.Context) (err error) {
		h, err = m.recordUsageSample(ctx, h)
		m.growth.Store(h.dailyGrowth())
		return errors.Join(err, recountIfDue(ctx))
	})
	return nil
}

// recordUsageSample appends the current usage to the history and persists it. It takes no sample during a migration
// or resync, when changes in usage do not reflect growth.
func (m *Monitor) recordUsageSample(ctx context.Context, h usageHistory) (usageHistory, error) {
	lacks, _, _, err := m.Blocks.Local.Index.Repairs.HasMissing(0, ^layout.Prefix(0))
	if err != nil || m.isMigrating() || lacks || !m.counted.Load() {
		return h, err
	}
	h = h.withSample(usageSample{m.Env.Wall().Unix(), m.Space.UsedBytes(), m.Cluster.LayoutNumber()})
	return h, historyRecord.Save(ctx, m.KV, h)
}
