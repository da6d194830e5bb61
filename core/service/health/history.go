package health

import (
	"bytes"
	"context"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
)

// A node takes a sample of its use every sampleEvery, and keeps it for historyFor.
const (
	sampleEvery = time.Hour
	historyFor  = 7 * 24 * time.Hour
)

var (
	keyHistory  = []byte("\x02health/history")
	kindHistory = codec.Register(0x89, 1, "history of used space")
)

// sample is the use of a node at a time.
type sample struct {
	Time   int64  `cbor:"1,keyasint"` // seconds since 1970
	Used   int64  `cbor:"2,keyasint"` // bytes
	Layout uint64 `cbor:"3,keyasint"` // version
}

// history has samples, the oldest first.
type history []sample

// with adds a sample. It drops those that are old, from a clock that was ahead, or of another layout: what a
// migration has moved is no growth.
func (h history) with(now sample) history {
	return append(slices.DeleteFunc(h, func(s sample) bool {
		age := time.Unix(now.Time, 0).UTC().Sub(time.Unix(s.Time, 0).UTC())
		return age > historyFor || age < sampleEvery/2 || s.Layout != now.Layout
	}), now)
}

// growth returns the bytes per day between the first and the last sample.
func (h history) growth() int64 {
	if len(h) < 2 {
		return 0
	}
	first, last := h[0], h[len(h)-1]
	return scale(last.Used-first.Used, 24*60*60, last.Time-first.Time)
}

// keepHistory counts the blocks, and takes the samples.
func (m *Monitor) keepHistory(ctx context.Context) error {
	var h history
	err := m.KV.View(func(r kv.Reader) (err error) {
		if raw := r.Get(keyHistory); raw != nil {
			h, err = codec.Load[history](raw, kindHistory)
		}
		return err
	})
	for up := time.Duration(0); ; up += sampleEvery {
		if err == nil && (up%recountEvery == 0 || !m.counted.Load()) {
			err = m.Blocks.Recount(ctx)
			m.counted.Store(err == nil)
		}
		if err != nil && ctx.Err() == nil {
			m.Env.Warn("the use of this node's space could not be measured", "err", err)
		}
		m.growth.Store(h.growth())
		if m.Env.Sleep(ctx, sampleEvery) != nil {
			return nil
		}
		h, err = m.addSample(ctx, h)
	}
}

// addSample stores the history with the present use. While the node copies data, its use says nothing of
// growth. So it takes no sample then.
func (m *Monitor) addSample(ctx context.Context, h history) (history, error) {
	lacks, _, err := m.Blocks.Lacks(0, ^layout.Prefix(0))
	if err != nil || m.migrating() || lacks || !m.counted.Load() {
		return h, err
	}
	h = h.with(sample{m.Env.Wall().Unix(), m.used(), m.Cluster.LayoutNumber()})
	raw, err := codec.Seal(kindHistory, 1, h)
	if err != nil {
		return h, err
	}
	return h, m.KV.Update(ctx, func(w kv.Writer) error { w.Put(keyHistory, raw); return nil })
}

// CheckRecord checks the record of this package. known is false for records of other packages.
func CheckRecord(key, value []byte) (known bool, err error) {
	if known = bytes.Equal(key, keyHistory); known {
		_, err = codec.Load[history](value, kindHistory)
	}
	return known, err
}
