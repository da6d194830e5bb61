package mail

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/rt"
)

const (
	// pollWait is how long one poll of an open mailbox waits; recentFor how long its view counts as recent.
	pollWait  = 5 * time.Minute
	recentFor = 10 * time.Minute
	// rangesMax bounds the ranges of UIDs in one row.
	rangesMax = 50_000
	// keywordsMax bounds the keywords of a mailbox, and keywordMax the bytes of each.
	keywordsMax = 64
	keywordMax  = 100
)

// Mailbox is an open mailbox. Sessions share it. After the mailbox was deleted its methods fail with
// ErrNoMailbox. Safe for concurrent use.
type Mailbox struct {
	*user
	owner *Account
	id    MailboxID

	mutex        *rt.Mutex // guards the fields up to the empty line
	marker       string
	listUntil    time.Duration // when to try polls again, if the marker is listed
	rows         map[string]*row
	pointer      pointer
	pointerToken client.Token
	base         *checkpoint
	replayed     replayed
	confirmed    bool // rows and base belong together
	shown        bool // the view has them

	// The server's lock guards the rest.
	view          *View
	changed       *rt.Future[struct{}] // is set when the view is replaced
	weight        int                  // of the view's tail
	begun, synced uint64               // the number of the last Sync that began to read, and that succeeded
	current       time.Duration        // when the view was last known to be current
	used          time.Duration
	opened        int                // by so many sessions
	unwatch       context.CancelFunc // nil while nobody has it open
	offered       *row               // the last entries that this server has written, for adopt
	written       *checkpoint        // by this server, until it is the base
	checkpointing bool
	deleted       bool
}

func newMailbox(a *Account, id MailboxID) *Mailbox {
	return &Mailbox{user: a.user, owner: a, id: id, mutex: rt.NewMutex(a.env), rows: map[string]*row{},
		changed: rt.NewFuture[struct{}](a.env)}
}

// retain counts a session that has opened the mailbox. The first one starts the task that follows changes.
func (m *Mailbox) retain() {
	m.lock.Lock()
	defer m.lock.Unlock()
	if m.opened++; m.opened == 1 && !m.deleted {
		watcher := rt.NewGroup(m.env, m.env.Background())
		m.unwatch = watcher.Cancel
		watcher.Keep("mail watcher", m.watch)
	}
}

// Close ends what one Open began.
func (m *Mailbox) Close() {
	m.lock.Lock()
	defer m.lock.Unlock()
	if m.opened, m.used = m.opened-1, m.env.Now(); m.opened == 0 && m.unwatch != nil {
		m.unwatch()
	}
}

// end tells all who use the mailbox that it was deleted. The caller holds the lock.
func (m *Mailbox) end() {
	m.deleted, m.owner.recount = true, true
	if m.changed.Set(struct{}{}, nil); m.unwatch != nil {
		m.unwatch()
	}
}

// watchBackoff is the delay after consecutive failures to follow a mailbox.
var watchBackoff = rt.Backoff{Min: time.Second / 2, Max: 30 * time.Second}

// watch follows the changes made by all servers until ctx ends. Only persistent failures are reported.
func (m *Mailbox) watch(ctx context.Context) error {
	for pause := time.Duration(0); m.env.Sleep(ctx, pause) == nil; {
		err := m.follow(ctx)
		if pause = watchBackoff.Next(pause); err == nil {
			pause = 0
		} else if ctx.Err() == nil && pause > 10*time.Second {
			m.report("follow a mailbox", err)
		}
	}
	return nil
}

// follow waits for new rows, and shows them.
func (m *Mailbox) follow(ctx context.Context) error {
	if err := m.lockCurrent(ctx, false); err != nil {
		return err
	}
	marker, began := m.marker, m.env.Now()
	if m.mutex.Unlock(); marker == listed {
		err := m.env.Sleep(ctx, listEvery)
		if err == nil {
			_, err = m.Sync(ctx)
		}
		return err
	}
	news, failed := m.poll(ctx, marker, pollWait)
	if err := m.mutex.Lock(ctx); err != nil {
		return err
	}
	defer m.mutex.Unlock()
	switch {
	case failed != nil:
		m.confirmed = false
		return failed
	case m.marker != marker || !m.confirmed: // a Sync was faster; the next poll has what it missed
		return nil
	}
	if err := m.absorb(ctx, news); err != nil {
		return err
	}
	return m.showAsOf(ctx, began)
}

// showAsOf is show after a poll that began at a time.
func (m *Mailbox) showAsOf(ctx context.Context, began time.Duration) error {
	err := m.show(ctx)
	if err == nil {
		m.lock.Lock()
		m.current = max(m.current, began)
		m.lock.Unlock()
	}
	return err
}

// publish replaces the view, and starts a checkpoint if one is due. The caller holds the mutex.
func (m *Mailbox) publish(v *View, weight int) {
	m.shown = true
	due := weight >= checkpointWeight || weight > 1 && m.env.Buggify("mail early checkpoint", 0.2)
	m.lock.Lock()
	old, changed := m.view, m.changed
	m.view, m.weight, m.changed = v, weight, rt.NewFuture[struct{}](m.env)
	m.owner.recount = m.owner.recount || old != nil && old.Bytes != v.Bytes
	due = due && !m.checkpointing
	m.checkpointing = m.checkpointing || due
	m.lock.Unlock()
	changed.Set(struct{}{}, nil)
	if !due {
		return
	}
	m.background("checkpoint", func(ctx context.Context) error {
		defer func() {
			m.lock.Lock()
			defer m.lock.Unlock()
			m.checkpointing = false
		}()
		if err := m.checkpoint(ctx); err != nil {
			return err
		}
		_, err := m.Sync(ctx)
		return err
	})
}

// dropIfIdle frees the memory of a mailbox that nobody uses. Its next reader should find a short tail.
func (m *Mailbox) dropIfIdle(ctx context.Context) error {
	m.lock.Lock()
	idle, weight := m.opened == 0 && m.env.Now()-m.used > mailboxIdle, m.weight
	if idle && m.owner.boxes[m.id] == m {
		delete(m.owner.boxes, m.id)
	}
	m.lock.Unlock()
	if idle && weight >= idleCheckpointWeight {
		return m.checkpoint(ctx)
	}
	return nil
}

// lockCurrent takes the mutex, and makes the view current with the rows. With fresh it has all that was
// acknowledged before the call. After an error the mutex is free.
func (m *Mailbox) lockCurrent(ctx context.Context, fresh bool) error {
	m.lock.Lock()
	before := m.begun
	m.lock.Unlock()
	if err := m.mutex.Lock(ctx); err != nil {
		return err
	}
	m.lock.Lock()
	deleted := m.deleted
	if fresh = fresh && m.synced <= before; fresh { // else another caller has read for this one
		m.begun++
	}
	m.lock.Unlock()
	var err error
	switch {
	case deleted:
		err = ErrNoMailbox
	case !fresh:
		err = m.show(ctx)
	default:
		m.confirmed = false
		if err = m.showAsOf(ctx, m.env.Now()); err == nil {
			m.lock.Lock()
			m.synced = m.begun
			m.lock.Unlock()
		}
	}
	if err != nil {
		m.mutex.Unlock()
	}
	return err
}

// View returns the newest view, without waiting. It is the same pointer until something changes.
func (m *Mailbox) View() *View {
	m.lock.Lock()
	defer m.lock.Unlock()
	return m.view
}

// Sync returns a view that has all that was acknowledged before, at any server. Cost: one round trip.
func (m *Mailbox) Sync(ctx context.Context) (*View, error) {
	if err := m.lockCurrent(ctx, true); err != nil {
		return nil, err
	}
	defer m.mutex.Unlock()
	return m.View(), nil
}

// recent returns a view that was current at most recentFor ago.
func (m *Mailbox) recent(ctx context.Context) (*View, error) {
	m.lock.Lock()
	v, age := m.view, m.env.Now()-m.current
	m.lock.Unlock()
	if age < recentFor {
		return v, nil
	}
	return m.Sync(ctx)
}

// Wait waits until the newest view is another one than seen, and returns it. It costs no request.
func (m *Mailbox) Wait(ctx context.Context, seen *View) (*View, error) {
	for {
		m.lock.Lock()
		v, changed, deleted := m.view, m.changed, m.deleted
		m.lock.Unlock()
		if deleted {
			return nil, ErrNoMailbox
		} else if v != seen {
			return v, nil
		}
		if _, err := changed.Get(ctx); err != nil {
			return nil, err
		}
	}
}

// checkKeywords returns ErrLimit if a mailbox would have too many keywords with some flags, as far as known.
func (a *Account) checkKeywords(id MailboxID, flags Flags) error {
	names := flags.keywords()
	if slices.ContainsFunc(names, func(name string) bool { return len(name) > keywordMax }) {
		return fmt.Errorf("%w: a keyword has at most %d bytes", ErrLimit, keywordMax)
	} else if len(names) == 0 {
		return nil
	}
	var have []string
	if v := a.box(id).View(); v != nil {
		have = v.Keywords
	}
	if n := len(FlagsOf(slices.Concat(have, names)...).List()); n > max(keywordsMax, len(have)) {
		return fmt.Errorf("%w: a mailbox has at most %d keywords", ErrLimit, keywordsMax)
	}
	return nil
}

// affected returns the UIDs of a set whose flags an operation changes, and those that changed after a ModSeq.
func (v *View) affected(uids UIDSet, op Op, flags Flags, unchangedSince uint64) (changed, modified UIDSet) {
	from, differs := Flags("?"), false
	v.Messages.each(uids, func(m *Message) {
		if m.Flags != from {
			from, differs = m.Flags, m.Flags.Apply(op, flags) != m.Flags
		}
		if m.ModSeq > unchangedSince {
			modified = modified.Add(m.UID)
		} else if differs {
			changed = changed.Add(m.UID)
		}
	})
	return changed, modified
}

// change writes a record for each part of a set of UIDs, which it picks from the current view.
func (m *Mailbox) change(ctx context.Context, pick func(*View) UIDSet, of func(UIDSet) record) (*View,
	error) {
	if err := m.lockCurrent(ctx, false); err != nil {
		return nil, err
	}
	defer m.mutex.Unlock()
	for part := range slices.Chunk(pick(m.View()), rangesMax) {
		if err := m.log(ctx, of(part)); err != nil {
			return nil, err
		}
	}
	if err := m.show(ctx); err != nil {
		return nil, err
	}
	return m.View(), nil
}

// Store changes the flags of the messages with some UIDs; others in the set are ignored. The view that it
// returns has the change. Messages that keep their flags keep their ModSeq.
//
// Errors: ErrLimit. Cost: one round trip, for any number of messages.
func (m *Mailbox) Store(ctx context.Context, uids UIDSet, op Op, flags Flags) (*View, error) {
	if err := m.owner.checkKeywords(m.id, flags); err != nil && op != Remove {
		return nil, err
	}
	return m.change(ctx, func(v *View) UIDSet {
		changed, _ := v.affected(uids, op, flags, ^uint64(0))
		return changed
	}, func(part UIDSet) record { return record{Changed: part, Op: op, Flags: flags} })
}

// StoreIf is Store for the messages whose ModSeq is at most unchangedSince. It also returns the others. Of
// two calls for one message and ModSeq only one changes it, at whichever servers.
//
// Errors: ErrLimit. Cost: four round trips.
func (m *Mailbox) StoreIf(ctx context.Context, uids UIDSet, op Op, flags Flags, unchangedSince uint64) (
	v *View, modified UIDSet, err error) {
	if err := m.owner.checkKeywords(m.id, flags); err != nil && op != Remove {
		return nil, nil, err
	}
	err = m.retry(ctx, func(int) error {
		if err := m.lockCurrent(ctx, true); err != nil {
			return err
		}
		defer m.mutex.Unlock()
		var changed UIDSet
		var err error
		if changed, modified = m.View().affected(uids, op, flags, unchangedSince); len(changed) > rangesMax {
			return fmt.Errorf("%w: a conditional change has at most %d ranges of UIDs", ErrLimit, rangesMax)
		} else if len(changed) > 0 {
			key := fmt.Sprintf("%s%014x", conditionalPrefix, m.View().conditional)
			err = m.logAt(ctx, key, record{Changed: changed, Op: op, Flags: flags})
		}
		if m.env.Sometimes("mail conditional changes collided", errors.Is(err, errCollision)); err == nil {
			err = m.show(ctx)
		}
		v = m.View()
		return err
	})
	return v, modified, err
}

// Expunge removes the messages with some UIDs, whatever their flags are. Cost: one round trip.
func (m *Mailbox) Expunge(ctx context.Context, uids UIDSet) (*View, error) {
	return m.change(ctx, func(v *View) (present UIDSet) {
		v.Messages.each(uids, func(m *Message) { present = present.Add(m.UID) })
		return present
	}, func(part UIDSet) record { return record{Expunged: part} })
}
