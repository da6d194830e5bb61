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
	// pollWait is the timeout of one long poll on an open mailbox. viewMaxAge is how long a view counts as
	// recent.
	pollWait   = 5 * time.Minute
	viewMaxAge = 10 * time.Minute
	// rangesMax is the maximum number of UID ranges in one log row.
	rangesMax = 50_000
)

// Mailbox is an open mailbox, shared by all of the user's sessions on this server. Once the mailbox is
// deleted, its methods return ErrNoMailbox. It is safe for concurrent use.
type Mailbox struct {
	*user
	owner *Account
	id    MailboxID

	mutex        *rt.Mutex // guards this group of fields
	marker       string
	listUntil    time.Duration // when to retry polling, if marker is listingMarker
	rows         map[string]*logRow
	pointer      checkpointPointer
	pointerToken client.CausalityToken
	base         *checkpoint
	lastReplay   replayResult
	consistent   bool // rows and base form a consistent snapshot
	published    bool // view reflects rows and base

	// The remaining fields are guarded by server.lock.
	view                    *View
	changed                 *rt.Future[struct{}] // set when view is replaced
	tailWeight              int                  // weight of the log tail behind view
	syncsStarted, syncsDone uint64               // sequence numbers of the last Sync to start and to succeed
	currentAt               time.Duration        // when view was last known to be up to date
	lastUsed                time.Duration
	openCount               int                // number of sessions that have the mailbox open
	stopWatcher             context.CancelFunc // cancels watchLog; nil until first opened
	lastAppend              *logRow            // last claim committed by this server; see publishOwnAppend
	ownCheckpoint           *checkpoint        // written by this server, kept until it becomes base
	checkpointing           bool
	deleted                 bool
}

func newMailbox(a *Account, id MailboxID) *Mailbox {
	return &Mailbox{
		user:    a.user,
		owner:   a,
		id:      id,
		mutex:   rt.NewMutex(a.env),
		rows:    map[string]*logRow{},
		changed: rt.NewFuture[struct{}](a.env),
	}
}

// addSession counts a session that has opened the mailbox. The first session starts the watchLog task.
func (m *Mailbox) addSession() {
	m.lock.Lock()
	defer m.lock.Unlock()
	m.openCount++
	if m.openCount == 1 && !m.deleted {
		watcher := rt.NewGroup(m.env, m.env.Background())
		m.stopWatcher = watcher.Cancel
		watcher.Keep("mail watcher", m.watchLog)
	}
}

// Close releases the mailbox. Call it once for each successful OpenMailbox.
func (m *Mailbox) Close() {
	m.lock.Lock()
	defer m.lock.Unlock()
	m.openCount, m.lastUsed = m.openCount-1, m.env.Now()
	if m.openCount == 0 && m.stopWatcher != nil {
		m.stopWatcher()
	}
}

// markDeleted marks the mailbox as deleted, wakes its waiters and stops its watcher. The caller must hold
// server.lock.
func (m *Mailbox) markDeleted() {
	m.deleted, m.owner.usageStale = true, true
	m.changed.Set(struct{}{}, nil)
	if m.stopWatcher != nil {
		m.stopWatcher()
	}
}

// watchBackoff is the delay after consecutive failures to follow a mailbox.
var watchBackoff = rt.Backoff{Min: time.Second / 2, Max: 30 * time.Second}

// watchLog follows the changes made by all servers until ctx ends. Only persistent failures are reported.
func (m *Mailbox) watchLog(ctx context.Context) error {
	for pause := time.Duration(0); m.env.Sleep(ctx, pause) == nil; {
		err := m.awaitChanges(ctx)
		pause = watchBackoff.Next(pause)
		if err == nil {
			pause = 0
		} else if ctx.Err() == nil && pause > 10*time.Second {
			m.logFailure("follow a mailbox", err)
		}
	}
	return nil
}

// awaitChanges long-polls once for new log rows and publishes the resulting view.
func (m *Mailbox) awaitChanges(ctx context.Context) error {
	if err := m.lockAndRefresh(ctx, false); err != nil {
		return err
	}
	marker, began := m.marker, m.env.Now()
	m.mutex.Unlock()
	if marker == listingMarker {
		err := m.env.Sleep(ctx, listingInterval)
		if err == nil {
			_, err = m.Sync(ctx)
		}
		return err
	}

	news, pollErr := m.pollRows(ctx, marker, pollWait)
	if err := m.mutex.Lock(ctx); err != nil {
		return err
	}
	defer m.mutex.Unlock()

	switch {
	case pollErr != nil:
		m.consistent = false
		return pollErr
	case m.marker != marker || !m.consistent: // a Sync ran concurrently; the next poll returns any rows it missed
		return nil
	}

	if err := m.mergePollResult(ctx, news); err != nil {
		return err
	}
	return m.updateViewAsOf(ctx, began)
}

// updateViewAsOf calls updateView and, on success, records that the view was up to date at the time began.
func (m *Mailbox) updateViewAsOf(ctx context.Context, began time.Duration) error {
	err := m.updateView(ctx)
	if err == nil {
		m.lock.Lock()
		m.currentAt = max(m.currentAt, began)
		m.lock.Unlock()
	}
	return err
}

// publishView replaces the view, wakes its waiters, and starts a background checkpoint if one is due. The
// caller must hold m.mutex.
func (m *Mailbox) publishView(v *View, weight int) {
	m.published = true
	due := weight >= checkpointWeight || (weight > 1 && m.env.Buggify("mail early checkpoint", 0.2))
	m.lock.Lock()
	old, changed := m.view, m.changed
	m.view = v
	m.tailWeight = weight
	m.changed = rt.NewFuture[struct{}](m.env)
	m.owner.usageStale = m.owner.usageStale || (old != nil && old.Bytes != v.Bytes)
	due = due && !m.checkpointing
	m.checkpointing = m.checkpointing || due
	m.lock.Unlock()

	changed.Set(struct{}{}, nil)
	if !due {
		return
	}

	m.runInBackground("checkpoint", func(ctx context.Context) error {
		defer func() {
			m.lock.Lock()
			defer m.lock.Unlock()
			m.checkpointing = false
		}()
		if err := m.writeCheckpoint(ctx); err != nil {
			return err
		}
		_, err := m.Sync(ctx)
		return err
	})
}

// evictIfIdle evicts the mailbox from memory if it has been unused for mailboxIdle. It checkpoints a long log
// tail, so that the next load is fast.
func (m *Mailbox) evictIfIdle(ctx context.Context) error {
	m.lock.Lock()
	idle, weight := m.openCount == 0 && m.env.Now()-m.lastUsed > mailboxIdle, m.tailWeight
	if idle && m.owner.mailboxes[m.id] == m {
		delete(m.owner.mailboxes, m.id)
	}
	m.lock.Unlock()
	if idle && weight >= idleCheckpointWeight {
		return m.writeCheckpoint(ctx)
	}
	return nil
}

// lockAndRefresh acquires m.mutex and brings the view up to date with the cached rows. If fresh is true, it also
// reads the log, so the view includes every write acknowledged before the call. On error, m.mutex is not
// held.
func (m *Mailbox) lockAndRefresh(ctx context.Context, fresh bool) error {
	m.lock.Lock()
	before := m.syncsStarted
	m.lock.Unlock()
	if err := m.mutex.Lock(ctx); err != nil {
		return err
	}

	m.lock.Lock()
	deleted := m.deleted
	fresh = fresh && m.syncsDone <= before
	if fresh { // otherwise a concurrent caller's read covers this call
		m.syncsStarted++
	}
	m.lock.Unlock()

	var err error
	switch {
	case deleted:
		err = ErrNoMailbox
	case !fresh:
		err = m.updateView(ctx)
	default:
		m.consistent = false
		if err = m.updateViewAsOf(ctx, m.env.Now()); err == nil {
			m.lock.Lock()
			m.syncsDone = m.syncsStarted
			m.lock.Unlock()
		}
	}
	if err != nil {
		m.mutex.Unlock()
	}
	return err
}

// View returns the latest view without making a request. The pointer stays the same until the mailbox
// changes.
func (m *Mailbox) View() *View {
	m.lock.Lock()
	defer m.lock.Unlock()
	return m.view
}

// Sync returns a view that includes every write acknowledged by any server before the call. Cost: one round
// trip.
func (m *Mailbox) Sync(ctx context.Context) (*View, error) {
	if err := m.lockAndRefresh(ctx, true); err != nil {
		return nil, err
	}
	defer m.mutex.Unlock()
	return m.View(), nil
}

// recentView returns a view that was up to date at most viewMaxAge ago.
func (m *Mailbox) recentView(ctx context.Context) (*View, error) {
	m.lock.Lock()
	v, age := m.view, m.env.Now()-m.currentAt
	m.lock.Unlock()
	if age < viewMaxAge {
		return v, nil
	}
	return m.Sync(ctx)
}

// WaitForChange blocks until the latest view differs from seen, and returns it. It makes no request of its own.
func (m *Mailbox) WaitForChange(ctx context.Context, seen *View) (*View, error) {
	for {
		m.lock.Lock()
		v := m.view
		changed := m.changed
		deleted := m.deleted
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

// checkKeywords returns ErrLimit if a keyword in flags is too long, or if adding flags would exceed the
// mailbox's keyword limit. The count is based on the cached view, if there is one.
func (a *Account) checkKeywords(id MailboxID, flags Flags) error {
	names := flags.keywordNames()
	if slices.ContainsFunc(names, func(name string) bool { return len(name) > keywordLenMax }) {
		return fmt.Errorf("%w: a keyword can be at most %d bytes long", ErrLimit, keywordLenMax)
	} else if len(names) == 0 {
		return nil
	}
	have := a.cachedKeywords(id)
	if n := len(FlagsOf(slices.Concat(have, names)...).List()); n > max(KeywordsMax, len(have)) {
		return fmt.Errorf("%w: a mailbox can have at most %d keywords", ErrLimit, KeywordsMax)
	}
	return nil
}

// affectedUIDs classifies the messages in uids for a STORE. modified holds the messages with a ModSeq above
// unchangedSince, and changed holds the remaining messages whose flags the operation would alter.
func (v *View) affectedUIDs(uids UIDSet, op FlagOp, flags Flags, unchangedSince uint64) (changed, modified UIDSet) {
	from, differs := Flags("?"), false
	v.Messages.eachMessage(uids, func(m *Message) {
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

// logChanges selects UIDs from the current view with pick, logs them in as many records as needed, and
// returns the resulting view. A record may list its UIDs twice.
func (m *Mailbox) logChanges(ctx context.Context, pick func(*View) UIDSet, newRecord func(UIDSet) logRecord) (*View,
	error) {
	if err := m.lockAndRefresh(ctx, false); err != nil {
		return nil, err
	}
	defer m.mutex.Unlock()
	for part := range slices.Chunk(pick(m.View()), m.env.BatchLimit("mail: UID ranges per log row", rangesMax/2)) {
		if err := m.logChange(ctx, newRecord(part)); err != nil {
			return nil, err
		}
	}
	if err := m.updateView(ctx); err != nil {
		return nil, err
	}
	return m.View(), nil
}

// StoreFlags changes the flags of the messages in uids, ignoring UIDs that do not exist, and returns a view that
// includes the change. A message whose flags do not change keeps its ModSeq.
//
// Errors: ErrLimit. Cost: one round trip, regardless of the number of messages.
func (m *Mailbox) StoreFlags(ctx context.Context, uids UIDSet, op FlagOp, flags Flags) (*View, error) {
	if err := m.owner.checkKeywords(m.id, flags); err != nil && op != RemoveFlags {
		return nil, err
	}
	return m.logChanges(ctx, func(v *View) UIDSet {
		changed, _ := v.affectedUIDs(uids, op, flags, ^uint64(0))
		return changed
	}, func(part UIDSet) logRecord { return logRecord{Changed: part, Op: op, Flags: flags} })
}

// StoreFlagsIfUnchanged is a conditional StoreFlags (UNCHANGEDSINCE, RFC 7162). It changes only messages with
// a ModSeq of at most unchangedSince, and returns the others as modified. Of two calls for the same message
// and ModSeq, only one changes it, even on different servers.
//
// Errors: ErrLimit. Cost: four round trips.
func (m *Mailbox) StoreFlagsIfUnchanged(ctx context.Context, uids UIDSet, op FlagOp, flags Flags,
	unchangedSince uint64) (
	v *View, modified UIDSet, err error) {
	if err := m.owner.checkKeywords(m.id, flags); err != nil && op != RemoveFlags {
		return nil, nil, err
	}
	err = m.retryOnConflict(ctx, func(int) error {
		if err := m.lockAndRefresh(ctx, true); err != nil {
			return err
		}
		defer m.mutex.Unlock()

		var changed UIDSet
		var err error
		changed, modified = m.View().affectedUIDs(uids, op, flags, unchangedSince)
		if len(changed) > rangesMax {
			return fmt.Errorf("%w: a conditional STORE can affect at most %d UID ranges", ErrLimit, rangesMax)
		} else if len(changed) > 0 {
			key := fmt.Sprintf("%s%014x", conditionalPrefix, m.View().lastConditional)
			err = m.logChangeAt(ctx, key, logRecord{Changed: changed, Op: op, Flags: flags})
		}

		m.env.Sometimes("mail conditional changes collided", errors.Is(err, errConflict))
		if err == nil {
			err = m.updateView(ctx)
		}
		v = m.View()
		return err
	})
	return v, modified, err
}

// Expunge removes the messages in uids, regardless of their flags. Cost: one round trip.
func (m *Mailbox) Expunge(ctx context.Context, uids UIDSet) (*View, error) {
	return m.removeMessages(ctx, uids, AddFlags)
}

// removeMessages expunges messages, and applies op to their Deleted flag in the same log row. Garbage
// collection distinguishes a deleted message from a moved one by that flag.
func (m *Mailbox) removeMessages(ctx context.Context, uids UIDSet, op FlagOp) (*View, error) {
	return m.logChanges(ctx, func(v *View) (present UIDSet) {
		v.Messages.eachMessage(uids, func(m *Message) { present = present.Add(m.UID) })
		return present
	}, func(part UIDSet) logRecord { return logRecord{Changed: part, Op: op, Flags: Deleted, Expunged: part} })
}

// repeatExpunges logs the removal of expunged messages again. That has no effect unless the earlier rows are lost.
func (m *Mailbox) repeatExpunges(ctx context.Context, list []Message) error {
	for _, op := range []FlagOp{AddFlags, RemoveFlags} {
		var uids UIDSet
		for _, msg := range list {
			if msg.Flags.Has(Deleted) == (op == AddFlags) {
				uids = uids.Add(msg.UID)
			}
		}
		_, err := m.logChanges(ctx, func(*View) UIDSet { return uids }, func(part UIDSet) logRecord {
			return logRecord{Changed: part, Op: op, Flags: Deleted, Expunged: part}
		})
		if err != nil {
			return err
		}
	}
	return nil
}
