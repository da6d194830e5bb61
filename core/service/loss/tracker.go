package loss

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/record"
	"granary/core/rt"
	"granary/core/service/verify"
	"granary/core/store/object"
	"granary/core/store/object/inspect"
	"granary/core/store/table"
)

const (
	// trackedMax limits the number of suspected losses that a Tracker holds, and also that of the confirmed ones.
	trackedMax = 64
	// reviewInterval is how often the evidence is examined while there is any. reviewPause is the shortest time
	// between two reviews, however many requests fail.
	reviewInterval = 10 * time.Second
	reviewPause    = time.Second
)

var evidenceRecord = record.Declare[evidence](keyspace.LossEvidence, codec.Register(0x8f, 1, "loss evidence"), nil)

// evidence is the persistent state of a Tracker.
type evidence struct {
	Objects []object.SuspectedLoss `cbor:"1,keyasint,omitempty"` // confirmed losses
	// Overflowed is set if there may be more than those. It stays set until all data has been verified by a run that
	// began after OverflowedAt, in Unix milliseconds.
	Overflowed   bool  `cbor:"2,keyasint,omitempty"`
	OverflowedAt int64 `cbor:"3,keyasint,omitempty"`
	// Row is the local key of one row that is beyond repair. After a restart, it keeps the warning up while the row
	// scrub finds the others again.
	Row []byte `cbor:"4,keyasint,omitempty"`
	// Suspects are not confirmed yet. Only the tracker's task removes elements.
	Suspects []object.SuspectedLoss `cbor:"5,keyasint,omitempty"`
	// NeedsVerification is set if a suspect from the row scrub did not fit. The scrub reports each row only once.
	// It is also set if the stored evidence was damaged.
	NeedsVerification bool `cbor:"6,keyasint,omitempty"`
}

func (e evidence) isEmpty() bool {
	return len(e.Objects) == 0 && !e.Overflowed && e.Row == nil && len(e.Suspects) == 0 && !e.NeedsVerification
}

// TrackerConfig holds the dependencies of a Tracker. All fields are required.
type TrackerConfig struct {
	Env       rt.Env
	KV        kv.Store
	Tables    *table.Tables
	Objects   *object.Store
	Inspector *inspect.Inspector
	Verifier  *verify.Verifier
}

// Tracker keeps the evidence of the losses that no durable repair queue records, until the data is readable again or
// deleted. It is safe for concurrent use.
type Tracker struct {
	TrackerConfig
	wakeup rt.Waiter
	saved  *evidence // the stored record, or nil if it is unreadable; only the tracker's task uses it

	lock     rt.Locker
	evidence evidence
	dropped  bool // a loss has not fit since the suspects were last all decided
}

// NewTracker returns a node's Tracker, and subscribes it to the findings of row repair.
func NewTracker(c TrackerConfig) *Tracker {
	t := &Tracker{TrackerConfig: c, wakeup: c.Env.NewWaiter(), lock: c.Env.NewLock()}
	c.Tables.Repairer.SetDamageObserver(t)
	return t
}

// Start loads the stored evidence, and reviews it in a task of g. It must be called before any loss is reported.
func (t *Tracker) Start(g *rt.Group) {
	stored, _, err := evidenceRecord.Load(t.KV)
	t.evidence = stored
	if err != nil {
		t.Env.Warn("cannot read the record of lost data, so all rows and objects are checked again", "err", err)
		t.evidence.NeedsVerification = true
		t.Tables.Repairer.StartScrub()
	} else {
		t.saved = new(t.copyEvidence())
	}
	g.Keep("loss tracker", t.runReviews)
}

// HasLostObjects reports whether this node knows of objects whose content is on no node.
func (t *Tracker) HasLostObjects() bool {
	e := t.copyEvidence()
	return len(e.Objects) > 0 || e.Overflowed
}

// ReportSuspect has a suspected loss examined soon. It does not block.
func (t *Tracker) ReportSuspect(l object.SuspectedLoss) { t.addSuspect(l, false) }

func (t *Tracker) addSuspect(l object.SuspectedLoss, isFromScrub bool) {
	t.updateEvidence(func(e *evidence) {
		fits := slices.Contains(e.Objects, l) || t.addLocked(&e.Suspects, l)
		e.NeedsVerification = e.NeedsVerification || (isFromScrub && !fits)
	})
	t.wakeup.Unpark()
}

func (t *Tracker) addLocked(list *[]object.SuspectedLoss, l object.SuspectedLoss) (fits bool) {
	switch {
	case slices.Contains(*list, l):
	case len(*list) < trackedMax:
		*list = append(*list, l)
	default:
		t.dropped = true
		return false
	}
	return true
}

// ReportIncompleteRow implements repair.DamageObserver.
func (t *Tracker) ReportIncompleteRow(key []byte) {
	schema, at, err := t.Tables.Store.Registry().ParseKey(key)
	if err != nil {
		return
	}
	id, _, _ := schema.Describe()
	if s, ok, err := t.Inspector.SubjectOfRow(id, at); err == nil && ok && !s.Upload {
		t.addSuspect(object.SuspectedLoss{Bucket: s.Bucket, Key: s.Key, Version: s.Version}, true)
	}
}

// ReportLostRow implements repair.DamageObserver.
func (t *Tracker) ReportLostRow(key []byte) {
	if t.copyEvidence().Row == nil {
		t.updateEvidence(func(e *evidence) { e.Row = key })
		t.wakeup.Unpark()
	}
}

// forgetObjects gives up the lost objects, until they are found again.
func (t *Tracker) forgetObjects() {
	t.updateEvidence(func(e *evidence) { e.Objects, e.Overflowed = nil, false })
	t.wakeup.Unpark()
}

func (t *Tracker) copyEvidence() evidence {
	t.lock.Lock()
	defer t.lock.Unlock()
	e := t.evidence
	e.Objects, e.Suspects = slices.Clone(e.Objects), slices.Clone(e.Suspects)
	return e
}

func (t *Tracker) updateEvidence(update func(*evidence)) {
	t.lock.Lock()
	defer t.lock.Unlock()
	update(&t.evidence)
}

func (t *Tracker) runReviews(ctx context.Context) error {
	for {
		err := errors.Join(t.reviewRow(), t.dropResolved(ctx), t.confirmSuspects(ctx), t.reviewOverflow(),
			t.verifyIfNeeded(ctx), t.saveEvidence(ctx))
		if err != nil {
			t.Env.Debug("the review of lost data is incomplete", "err", err)
		}
		if err == nil && t.copyEvidence().isEmpty() {
			_ = t.wakeup.Park(ctx)
		} else if t.Env.Sleep(ctx, reviewPause) == nil {
			_ = t.wakeup.ParkFor(ctx, reviewInterval-reviewPause)
		}
		if ctx.Err() != nil {
			return nil
		}
	}
}

// reviewRow queues the remembered row for repair again, or forgets it if it is no longer unreadable.
func (t *Tracker) reviewRow() error {
	key := t.copyEvidence().Row
	if key == nil {
		return nil
	}
	unreadable, err := t.Tables.Repairer.QueueIfUnreadable(key)
	if err == nil && !unreadable {
		t.updateEvidence(func(e *evidence) { e.Row = nil })
	}
	return err
}

// dropResolved forgets the objects that are no longer lost. It stops at the first that is, since one suffices for the
// warning.
func (t *Tracker) dropResolved(ctx context.Context) error {
	for _, l := range t.copyEvidence().Objects {
		lost, err := t.Objects.LostContent().ConfirmLoss(ctx, l)
		if err != nil {
			return err
		}
		if lost {
			return nil
		}
		t.updateEvidence(func(e *evidence) {
			e.Objects = slices.DeleteFunc(e.Objects, func(other object.SuspectedLoss) bool { return other == l })
		})
	}
	return nil
}

// confirmSuspects turns the suspected losses into evidence, or drops them. It stops at one that cannot be decided now,
// and moves it behind the others.
func (t *Tracker) confirmSuspects(ctx context.Context) error {
	for _, l := range t.copyEvidence().Suspects {
		lost, err := t.Objects.LostContent().ConfirmLoss(ctx, l)
		t.lock.Lock()
		t.evidence.Suspects = slices.Delete(t.evidence.Suspects, 0, 1)
		if err != nil {
			t.evidence.Suspects = append(t.evidence.Suspects, l)
		} else if lost {
			t.addLocked(&t.evidence.Objects, l)
		}
		t.lock.Unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// reviewOverflow updates evidence.Overflowed. Dropped suspects count only if another one has been confirmed.
func (t *Tracker) reviewOverflow() error {
	t.updateEvidence(func(e *evidence) {
		if (t.dropped || e.NeedsVerification) && len(e.Objects) > 0 {
			e.Overflowed = true
			e.OverflowedAt = t.Env.Wall().UnixMilli()
			e.NeedsVerification = false
		}
		t.dropped = t.dropped && len(e.Objects) == 0 && len(e.Suspects) > 0
	})
	current := t.copyEvidence()
	if !current.Overflowed {
		return nil
	}

	_, complete, err := t.Verifier.LatestReports()
	if complete != nil && complete.Started.UnixMilli() > current.OverflowedAt {
		t.updateEvidence(func(e *evidence) { e.Overflowed = false })
	}
	return err
}

// verifyIfNeeded has a full verification examine the dropped suspects, once all others have proved to be readable.
func (t *Tracker) verifyIfNeeded(ctx context.Context) error {
	if e := t.copyEvidence(); !e.NeedsVerification || len(e.Suspects) > 0 {
		return nil
	}
	_, err := t.Verifier.BeginVerification(ctx, "", true)
	if err == nil {
		t.Env.Warn("this node could not keep track of all suspected losses, so all objects are being verified")
		t.updateEvidence(func(e *evidence) { e.NeedsVerification = false })
	}
	return err
}

// saveEvidence stores the evidence if it has changed.
func (t *Tracker) saveEvidence(ctx context.Context) error {
	e := t.copyEvidence()
	if reflect.DeepEqual(&e, t.saved) {
		return nil
	}
	err := t.KV.Update(ctx, func(w kv.Writer) error {
		if e.isEmpty() {
			w.Delete(evidenceRecord.Key)
			return nil
		}
		return evidenceRecord.Put(w, e)
	})
	if err == nil {
		t.saved = &e
	}
	return err
}
