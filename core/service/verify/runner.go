package verify

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/rt"
)

const (
	// saveEvery is how often a full verification stores its progress.
	saveEvery = 10 * time.Second
	// resumeAfter is the time from a start until it goes on. Else nodes that still connect would lack copies.
	resumeAfter = 30 * time.Second
)

var (
	keyProgress  = []byte("\x02verify/progress")
	kindProgress = codec.Register(0x88, 1, "progress of a verification")
)

// runner is a job that runs one verification after the other.
type runner struct {
	*Verifier
	job   *job.Job
	shown atomic.Pointer[Report] // never changed

	// changing is held to replace the walk, and to show or store its progress.
	changing *rt.Mutex
	walk     atomic.Pointer[walk] // nil: none is running
	saved    time.Duration        // by Env.Now
	resumeAt time.Duration
}

func newRunner(v *Verifier, name string) *runner {
	r := &runner{Verifier: v, job: v.Jobs.New(name, "objects"), changing: rt.NewMutex(v.Env)}
	r.job.SetSpeed(speed)
	return r
}

// whileAt runs f under the mutex, if w is the present walk. It reports whether it was.
func (r *runner) whileAt(ctx context.Context, w *walk, f func() error) (ran bool, err error) {
	if err := r.changing.Lock(ctx); err != nil {
		return false, err
	}
	defer r.changing.Unlock()
	if r.walk.Load() != w {
		return false, nil
	}
	return true, f()
}

func (r *runner) begin(ctx context.Context, w *walk) error {
	ran, err := r.whileAt(ctx, nil, func() error {
		err := r.save(ctx, w)
		if err == nil {
			r.run(w)
		}
		return err
	})
	if err == nil && !ran {
		return ErrRunning
	}
	return err
}

// run hands a walk to the job.
func (r *runner) run(w *walk) {
	r.job.Begin(w.Total)
	r.job.Add(w.Report.Objects)
	r.shown.Store(w.Report.clone())
	r.walk.Store(w)
	r.job.Wake()
}

func (r *runner) cancel(ctx context.Context) error {
	if w := r.walk.Load(); w != nil {
		return r.end(ctx, w, nil)
	}
	return nil
}

// end forgets a walk, and shows its result.
func (r *runner) end(ctx context.Context, w *walk, result *Report) error {
	_, err := r.whileAt(ctx, w, func() error {
		r.walk.Store(nil)
		r.shown.Store(result)
		r.job.End()
		if w.spot {
			return nil
		}
		return r.KV.Update(ctx, func(tx kv.Writer) error { tx.Delete(keyProgress); return nil })
	})
	return err
}

// step is that of the job.
func (r *runner) step(ctx context.Context) (rest time.Duration, err error) {
	w := r.walk.Load()
	if w == nil {
		return job.Idle, nil
	}
	if wait := r.resumeAt - r.Env.Now(); wait > 0 {
		return wait, nil
	}
	objects, bytes := w.Report.Objects, w.Report.Bytes
	more, err := w.step(ctx)
	if err != nil {
		return 0, err
	}
	if !more {
		return 0, r.finish(ctx, w)
	}
	_, err = r.whileAt(ctx, w, func() error {
		r.shown.Store(w.Report.clone())
		r.job.Add(w.Report.Objects - objects)
		if r.Env.Now()-r.saved < saveEvery {
			return nil
		}
		return r.save(ctx, w)
	})
	if err != nil {
		return 0, err
	}
	return 0, r.job.Pace(ctx, w.Report.Bytes-bytes)
}

// finish signs and publishes the report. Without a quorum this node shows it, and the job tries again.
func (r *runner) finish(ctx context.Context, w *walk) error {
	if w.Report.Running() {
		if err := r.conclude(w.Report); err != nil {
			return err
		}
	}
	failed := r.publish(ctx, w.Report)
	if failed == nil {
		return r.end(ctx, w, w.Report)
	}
	if _, err := r.whileAt(ctx, w, func() error { r.shown.Store(w.Report); return nil }); err != nil {
		return err
	}
	return fmt.Errorf("the other nodes do not have the report yet: %w", failed)
}

// save stores the progress of a full verification. Under the mutex.
func (r *runner) save(ctx context.Context, w *walk) error {
	if r.saved = r.Env.Now(); w.spot {
		return nil
	}
	text, err := json.Marshal(w.progress)
	if err != nil {
		return err
	}
	raw, err := codec.Seal(kindProgress, 1, text)
	if err != nil {
		return err
	}
	return r.KV.Update(ctx, func(tx kv.Writer) error { tx.Put(keyProgress, raw); return nil })
}

// resume loads what save has stored.
func (r *runner) resume() error {
	w := &walk{Verifier: r.Verifier}
	err := r.KV.View(func(tx kv.Reader) (err error) {
		if raw := tx.Get(keyProgress); raw != nil {
			w.progress, err = openProgress(raw)
		}
		return err
	})
	if err != nil || w.Report == nil {
		return err
	}
	if err := w.findBuckets(); err != nil {
		return err
	}
	if after := w.After; w.At.Name != "" {
		w.next = &after
	}
	w.Report.Bytes, r.resumeAt = w.Counted, r.Env.Now()+resumeAfter
	r.run(w)
	return nil
}

func openProgress(raw []byte) (p progress, err error) {
	text, err := codec.Load[[]byte](raw, kindProgress)
	if err == nil {
		err = json.Unmarshal(text, &p)
	}
	return p, err
}

// CheckRecord checks the record of this package. known is false for records of other packages.
func CheckRecord(key, value []byte) (known bool, err error) {
	if known = bytes.Equal(key, keyProgress); known {
		_, err = openProgress(value)
	}
	return known, err
}
