package verify

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/record"
	"granary/core/rt"
)

const (
	// saveInterval is how often a full verification persists its progress.
	saveInterval = 10 * time.Second
	// resumeDelay is how long a restarted node waits before it resumes a verification. Without it, the copies
	// on nodes that have not reconnected yet would count as unanswered.
	resumeDelay = 30 * time.Second
)

var progressRecord = record.Declare[[]byte](keyspace.VerifyProgress,
	codec.Register(0x88, 1, "verification progress"), checkProgress)

// verificationRunner is a background job that runs one verification at a time.
type verificationRunner struct {
	*Verifier
	job    *job.Job
	latest atomic.Pointer[Report] // the report is immutable once stored

	// mu is held to replace the current verification, and to publish or save its progress.
	mu       *rt.Mutex
	current  atomic.Pointer[verification] // nil if no verification is running
	saved    time.Duration                // on the Env.Now clock
	resumeAt time.Duration

	// mustStartOver is set from the discovery of damage to the saved progress until another verification begins.
	mustStartOver atomic.Bool
}

func newRunner(v *Verifier, spec job.Spec) *verificationRunner {
	return &verificationRunner{Verifier: v, job: v.Jobs.NewJob(spec), mu: rt.NewMutex(v.Env)}
}

// runIfCurrent runs f under the mutex if w is still the current verification, and reports whether it did.
func (r *verificationRunner) runIfCurrent(ctx context.Context, w *verification, f func() error) (ran bool, err error) {
	if err := r.mu.Lock(ctx); err != nil {
		return false, err
	}
	defer r.mu.Unlock()
	if r.current.Load() != w {
		return false, nil
	}
	return true, f()
}

func (r *verificationRunner) startVerification(ctx context.Context, w *verification) error {
	ran, err := r.runIfCurrent(ctx, nil, func() error {
		err := r.saveProgress(ctx, w)
		if err == nil {
			r.setCurrentVerification(w)
		}
		return err
	})
	if err == nil && !ran {
		return ErrRunning
	}
	return err
}

// setCurrentVerification makes w the current verification and wakes the job.
func (r *verificationRunner) setCurrentVerification(w *verification) {
	r.job.ResumePass(w.Report.Objects, w.Total)
	r.latest.Store(w.Report.clone())
	r.current.Store(w)
	r.mustStartOver.Store(false)
	r.job.Wake()
}

func (r *verificationRunner) cancelCurrent(ctx context.Context) error {
	if w := r.current.Load(); w != nil {
		return r.endVerification(ctx, w, nil)
	}
	return nil
}

// endVerification discards a verification and its saved progress, and makes result the latest report.
func (r *verificationRunner) endVerification(ctx context.Context, w *verification, result *Report) error {
	_, err := r.runIfCurrent(ctx, w, func() error {
		r.current.Store(nil)
		r.latest.Store(result)
		r.job.EndPass()
		if w.spot {
			return nil
		}
		return r.KV.Update(ctx, func(tx kv.Writer) error { tx.Delete(progressRecord.Key); return nil })
	})
	return err
}

// runStep advances the current verification by one step. It is the job's step function.
func (r *verificationRunner) runStep(ctx context.Context) (rest time.Duration, err error) {
	w := r.current.Load()
	if w == nil && !r.mustStartOver.Load() {
		return job.Idle, nil
	}
	if wait := r.resumeAt - r.Env.Now(); wait > 0 {
		return wait, nil
	}
	if w == nil {
		// The name of the bucket, if there was one, has been lost with the progress.
		_, err := r.BeginVerification(ctx, "", true)
		return 0, err
	}

	objects, bytes := w.Report.Objects, w.Report.Bytes-w.resumedBytes
	more, err := w.advance(ctx)
	if err != nil {
		return 0, err
	}
	if !more {
		return 0, r.publishAndEnd(ctx, w)
	}

	_, err = r.runIfCurrent(ctx, w, func() error {
		r.latest.Store(w.Report.clone())
		r.job.AddDone(w.Report.Objects - objects)
		r.job.SetRemainingWork(w.estimateRemainingWork())
		if r.Env.Now()-r.saved < saveInterval {
			return nil
		}
		return r.saveProgress(ctx, w)
	})
	if err != nil {
		return 0, err
	}
	return 0, r.job.Rest(ctx, job.Work{Bytes: w.Report.Bytes - w.resumedBytes - bytes})
}

// publishAndEnd signs and publishes the report. Without a quorum, the report is visible only on this node and
// the job retries.
func (r *verificationRunner) publishAndEnd(ctx context.Context, w *verification) error {
	if w.Report.Running() {
		if err := r.finalizeReport(w.Report); err != nil {
			return err
		}
	}
	failed := r.publishReport(ctx, w.Report)
	if failed == nil {
		return r.endVerification(ctx, w, w.Report)
	}
	if _, err := r.runIfCurrent(ctx, w, func() error { r.latest.Store(w.Report); return nil }); err != nil {
		return err
	}
	return fmt.Errorf("failed to publish the report to the other nodes: %w", failed)
}

// saveProgress persists the progress of a full verification. The caller must hold r.mu.
func (r *verificationRunner) saveProgress(ctx context.Context, w *verification) error {
	r.saved = r.Env.Now()
	if w.spot {
		return nil
	}
	text, err := json.Marshal(w.savedProgress)
	if err != nil {
		return err
	}
	return progressRecord.Save(ctx, r.KV, text)
}

// resumeSaved resumes the verification persisted by saveProgress, if there is one.
func (r *verificationRunner) resumeSaved() error {
	w := &verification{Verifier: r.Verifier}
	text, exists, err := progressRecord.Load(r.KV)
	if !exists {
		return err
	}
	if damage := cmp.Or(err, json.Unmarshal(text, &w.savedProgress)); damage != nil {
		r.Env.Warn("the progress of the verification is damaged, so it starts over for all buckets", "err", damage)
		r.resumeAt = r.Env.Now() + resumeDelay
		r.mustStartOver.Store(true)
		return nil
	}
	if w.Report == nil {
		return nil
	}
	if err := w.collectRemainingBuckets(); err != nil {
		return err
	}

	if w.At.Name != "" {
		after := w.After
		w.next, w.items.pending = &after, true
	}
	w.Report.Bytes, r.resumeAt = w.Counted, r.Env.Now()+resumeDelay
	r.setCurrentVerification(w)
	return nil
}

// checkProgress checks the stored form of a savedProgress.
func checkProgress(text []byte) error { return json.Unmarshal(text, &savedProgress{}) }
