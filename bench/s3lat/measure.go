package s3lat

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Store sends requests to one bucket of an endpoint over persistent connections. It is not safe for
// concurrent use.
type Store interface {
	// Do sends one request and returns its timing. key and size describe the object, if the operation has
	// one, and reading an object of a different size is an error. ListObjects lists the prefix
	// ListPrefix(key).
	Do(ctx context.Context, op Operation, key string, size int64) (Timing, error)
}

// Timing holds the latency of one request.
type Timing struct {
	Total time.Duration
	// Part is the time to first byte for GetObject, and the time after the last byte for PutObject.
	Part time.Duration
}

// SleepFunc waits, in real or in virtual time.
type SleepFunc func(ctx context.Context, d time.Duration) error

// RealSleep waits in real time.
func RealSleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Plan describes the requests of a measurement. All fields except Idle must be set.
type Plan struct {
	Count  int   // requests per operation
	WarmUp int   // number of objects that are written, listed, read and removed before measuring
	Size   int64 // object size in bytes
	Idle   time.Duration
	// Operations selects the operations to measure, from BaseOperations and ReplaceObject. Operations in
	// BaseOperations that are not selected still run, but without idle periods and unmeasured.
	Operations []Operation
}

// operationOrder returns the operations that the plan runs, in order.
func (p Plan) operationOrder() []Operation {
	if !slices.Contains(p.Operations, ReplaceObject) {
		return BaseOperations
	}
	return slices.Insert(slices.Clone(BaseOperations), 1, ReplaceObject) // after PutObject
}

// BaseOperations lists the operations that every plan runs, each of which is a complete request.
var BaseOperations = []Operation{PutObject, GetObject, ListObjects, ListBuckets, RemoveObject}

// Validate checks the plan and reports all problems at once.
func (p Plan) Validate() error {
	var errs []error
	if p.Count < 1 || p.WarmUp < 0 || p.Size < 1 || p.Idle < 0 {
		errs = append(errs, fmt.Errorf("%d requests, %d to warm up, of %d bytes after %v: "+
			"want 1, 0, 1, 0 or more", p.Count, p.WarmUp, p.Size, p.Idle))
	}
	for _, op := range p.Operations {
		if !slices.Contains(BaseOperations, op) && op != ReplaceObject {
			errs = append(errs, fmt.Errorf("operation %q: want some of %q", op, BaseOperations))
		}
	}
	return errors.Join(errs...)
}

// Latencies holds the latencies of each operation, in request order.
type Latencies map[Operation][]time.Duration

// Measure executes a plan, one request at a time. It writes all objects, reads them, lists the bucket, lists
// the buckets and removes the objects, performing each operation Count times. It stops at the first failed
// request.
func Measure(ctx context.Context, s Store, sleep SleepFunc, p Plan) (Latencies, error) {
	if err := p.Validate(); err != nil {
		return nil, err
	}
	warm := planRun{store: s, plan: Plan{Count: p.WarmUp, Size: p.Size}, prefix: "warm"}
	if err := warm.runAll(ctx); err != nil {
		return nil, fmt.Errorf("warming up: %w", err)
	}
	r := planRun{store: s, plan: p, sleep: sleep, prefix: "key", times: Latencies{}}
	return r.times, r.runAll(ctx)
}

type planRun struct {
	store  Store
	plan   Plan
	sleep  SleepFunc
	prefix string
	times  Latencies
}

func (r *planRun) runAll(ctx context.Context) error {
	for _, op := range r.plan.operationOrder() {
		for i := range r.plan.Count {
			if err := r.runRequest(ctx, op, fmt.Sprintf("%s-%04d", r.prefix, i)); err != nil {
				return fmt.Errorf("%s %d of %d: %w", op, i+1, r.plan.Count, err)
			}
		}
	}
	return nil
}

func (r *planRun) runRequest(ctx context.Context, op Operation, key string) error {
	measured := slices.Contains(r.plan.Operations, op)
	if measured && r.plan.Idle > 0 {
		if err := r.sleep(ctx, r.plan.Idle); err != nil {
			return err
		}
	}
	took, err := r.store.Do(ctx, op, key, r.plan.Size)
	if err != nil || !measured {
		return err
	}
	r.times[op] = append(r.times[op], took.Total)
	switch op {
	case GetObject:
		r.times[GetFirstByte] = append(r.times[GetFirstByte], took.Part)
	case PutObject:
		r.times[PutLastByte] = append(r.times[PutLastByte], took.Part)
	}
	return nil
}

// SummaryRows summarizes the latencies measured with plan p. template supplies the world, system and topology. rtt
// is the inter-zone round-trip time from NearestZoneRTT, and quorum is the lower bound for a reply from a
// majority of zones, from QuorumLatencyBound.
func (l Latencies) SummaryRows(template RowKey, p Plan, rtt, quorum time.Duration) []Row {
	var rows []Row
	for _, op := range Operations {
		if len(l[op]) == 0 {
			continue
		}
		b := template
		b.Operation = op
		b.Size = p.Size
		b.Idle = p.Idle
		bound := time.Duration(op.QuorumRounds()) * quorum
		rows = append(rows, Summarize(b, l[op], rtt, bound))
	}
	return rows
}
