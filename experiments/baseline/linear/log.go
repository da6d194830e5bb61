package linear

import (
	"context"
	"errors"
	"strconv"
	"time"

	"granary/experiments/baseline/site"
)

// Recorder records the history observed by clients. The zero Recorder is empty and ready to use.
type Recorder struct {
	History          []Op
	Answered, Failed int // request counts
}

// SendAndRecord sends op to the store in the given zone, waits up to timeout, and records and returns the result.
// It fills in the start and end times of op and, for a Get, the value read. No request is sent if the zone's
// node is down.
func (l *Recorder) SendAndRecord(w *site.World, zone int, timeout time.Duration, op Op) Op {
	op.Start = w.Sched.Now()
	err := w.RunOnNode(zone, timeout, func(ctx context.Context, s site.Store) error {
		switch op.Kind {
		case Put:
			return s.Put(ctx, op.Key, strconv.AppendUint(nil, op.Value, 10))
		case Remove:
			return s.Remove(ctx, op.Key)
		}
		value, err := s.Get(ctx, op.Key)
		if err == nil {
			op.Value, err = strconv.ParseUint(string(value), 10, 64)
		}
		return err
	})
	switch {
	case errors.Is(err, site.ErrDown):
		return op
	case err == nil || op.Kind == Get && errors.Is(err, site.ErrAbsent):
		op.End = w.Sched.Now()
		l.Answered++
	default:
		l.Failed++
		if op.Kind == Get { // a failed read does not constrain the history
			return op
		}
	}
	l.History = append(l.History, op)
	return op
}
