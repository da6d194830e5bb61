package mail

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/api/k2v/client"
	s3client "granary/core/s3/client"
)

// pollRows returns the log rows written since marker, read from a quorum. If there are none, it long-polls
// for up to wait.
func (m *Mailbox) pollRows(ctx context.Context, marker string, wait time.Duration) (client.RangeChanges, error) {
	ctx, cancel := m.env.WithTimeout(ctx, wait+requestTimeout)
	defer cancel()
	news, err := m.bucket.k2v.PollRange(ctx, client.Search{PK: mailboxPartition(m.id)}, marker, wait)
	if errors.Is(err, client.ErrNotModified) {
		return client.RangeChanges{Marker: marker}, nil
	}
	return news, err
}

// listingMarker replaces the poll marker of a mailbox that has fallen back to listing its whole log, which it
// does every listingInterval while it is open. The fallback is needed because K2V rejects a poll over tens of
// thousands of recent rows while the node that wrote them is down.
const (
	listingMarker   = "listed"
	listingInterval = 10 * time.Second
)

// fetchRows polls from the mailbox's marker, or lists the whole log if K2V rejects the poll. The caller must
// hold m.mutex, as for the other methods in the rest of this file.
func (m *Mailbox) fetchRows(ctx context.Context, wait time.Duration) (client.RangeChanges, error) {
	if m.marker != listingMarker {
		news, err := m.pollRows(ctx, m.marker, wait)
		if !hasErrorCode(err, "InvalidRequest") {
			return news, err
		}
		m.listUntil = m.env.Now() + viewMaxAge
		m.marker = listingMarker
		m.rows = map[string]*logRow{}
		m.published = false
	} else if m.env.Now() > m.listUntil {
		return client.RangeChanges{}, client.ErrMarkerExpired
	}

	if err := m.env.Sleep(ctx, wait/4); err != nil {
		return client.RangeChanges{}, err
	}
	pk := mailboxPartition(m.id)
	rows, err := m.bucket.readBatch(ctx, client.Search{PK: pk, End: pointerKey},
		client.Search{PK: pk, Prefix: conditionalPrefix})
	if err != nil {
		return client.RangeChanges{}, err
	}

	// Read last, so its checkpoint covers all deleted rows.
	last, err := m.bucket.readBatch(ctx, itemSearch(pk, pointerKey))
	return client.RangeChanges{Items: slices.Concat(append(rows, last...)...), Marker: listingMarker}, err
}

// mergePollResult merges the result of a poll into the cached rows and checkpoint pointer.
//
// The rows and the pointer are not read atomically, so deleted rows may belong to a checkpoint that the
// result does not reference yet. After a deletion or a pointer change, the state counts as consistent only
// once a further poll shows neither.
func (m *Mailbox) mergePollResult(ctx context.Context, news client.RangeChanges) (err error) {
	var rows []*logRow
	var sealed [][]byte
	p, token := m.pointer, m.pointerToken
	for _, item := range news.Items {
		if item.SortKey == pointerKey {
			p, err = decodeUnencrypted[checkpointPointer](firstLiveValue(item), kindPointer)
			token = item.Token
		} else if firstLiveValue(item) != nil {
			var r *logRow
			if r, err = decodeRow(item); err == nil {
				rows, sealed = append(rows, r), append(sealed, r.Sealed)
			}
		}
		if err != nil {
			return err
		}
	}

	// Decode and decrypt everything before changing any state, so that a failed poll can be repeated from the
	// same marker.
	if err := m.owner.fetchContentKeys(ctx, sealed...); err != nil {
		return err
	}
	for _, r := range rows {
		if err := m.decryptRow(ctx, r); err != nil {
			return err
		}
	}

	m.consistent = !news.More && p.ID == m.pointer.ID
	if !m.consistent && news.Marker == listingMarker {
		// A listing does not report deletions. Its own rows were read before the new pointer, so they may have
		// been deleted too, and only the next listing counts.
		m.rows = map[string]*logRow{}
		m.published = false
		rows = nil
	}
	m.marker = news.Marker
	m.pointer = p
	m.pointerToken = token

	for _, item := range news.Items {
		if m.showsDeletion(item) {
			delete(m.rows, item.SortKey)
			m.consistent = false
		}
	}

	top := UID(0)
	for _, r := range rows {
		old := m.rows[r.key]
		isKnown := old != nil && old.Stamp == r.Stamp
		m.published = m.published && (r.Stamp == 0 || isKnown)
		top = max(top, r.last)
		endsPendingClaim := old != nil && old.isPending() && !r.isPending()
		if old == nil || r.Stamp != 0 || endsPendingClaim {
			m.rows[r.key] = r
		}
	}
	m.appenderFor(m.id).observeUID(top)
	return nil
}

// showsDeletion reports whether a polled item shows that its cached row was deleted. A proxy can repeat the
// first write of a claim after the deletion, which leaves a pending claim beside the tombstone.
func (m *Mailbox) showsDeletion(item client.Item) bool {
	if firstLiveValue(item) == nil {
		return true
	}
	cached := m.rows[item.SortKey]
	if !slices.ContainsFunc(item.Values, isTombstone) || cached == nil || cached.Stamp == 0 {
		return false
	}
	r, err := decodeRow(item)
	return err == nil && r.Stamp == 0
}

// decryptRow decrypts a log row's record and notes when the row was read.
func (m *Mailbox) decryptRow(ctx context.Context, r *logRow) (err error) {
	r.readAt = m.env.Now()
	if r.Stamp != 0 {
		err = m.owner.decryptValue(ctx, r.associatedData(m.id), r.Sealed, &r.record)
	}
	r.Sealed = nil
	return err
}

// pollLogOnce polls once. Concurrently, it loads the checkpoint referenced by the previous poll, if that is not
// loaded yet.
func (m *Mailbox) pollLogOnce(ctx context.Context, wait time.Duration) error {
	p, base := m.pointer, m.base
	waitLoad := func() error { return nil }
	if base == nil || base.id != p.ID {
		waitLoad = m.runAsync(ctx, func(ctx context.Context) (err error) {
			base, err = m.loadCheckpoint(ctx, p)
			return err
		})
	}

	m.consistent = false
	news, err := m.fetchRows(ctx, wait)
	loadErr := waitLoad()
	if errors.Is(err, client.ErrMarkerExpired) {
		m.env.Sometimes("mail marker expired", true)
		m.marker = ""
		m.rows = map[string]*logRow{}
		m.published = false
		return nil
	} else if err == nil {
		err = m.mergePollResult(ctx, news)
	}

	if loadErr == nil && base != m.base {
		m.base, m.published = base, false
	}
	if s3client.IsNotFound(loadErr) && m.pointer.ID != p.ID { // a newer checkpoint has replaced it
		m.env.Sometimes("mail checkpoint replaced while it was read", true)
		loadErr = nil
	} else if s3client.IsNotFound(loadErr) {
		loadErr = fmt.Errorf("read checkpoint: %w", loadErr)
	}
	m.consistent = m.consistent && loadErr == nil
	return errors.Join(err, loadErr)
}

// readUntilConsistent polls until the cached rows and the checkpoint form a consistent snapshot.
func (m *Mailbox) readUntilConsistent(ctx context.Context) error {
	for !m.consistent {
		if err := m.pollLogOnce(ctx, 0); err != nil {
			return err
		}
	}
	return nil
}

// updateView publishes a view of the cached rows, after writing any repair rows that other servers need in
// order to agree with that view.
func (m *Mailbox) updateView(ctx context.Context) error {
	return m.retryOnConflict(ctx, func(int) error { return m.tryUpdateView(ctx) })
}

// tryUpdateView is one attempt of updateView. It returns errConflict if it has lost the race for a claim.
func (m *Mailbox) tryUpdateView(ctx context.Context) error {
	for range 100 {
		if err := m.readUntilConsistent(ctx); err != nil {
			return err
		}
		if m.published {
			return nil
		}
		if err := m.repairOrPublish(ctx, tailOf(m.base, m.rows)); err != nil {
			return err
		}
	}
	return errors.New("too many concurrent changes to the mailbox on other servers; try again later")
}

// repairOrPublish takes one step towards a view of the log: it records missing UIDs or rows, or gives delayed
// messages a new MODSEQ or UID. If none of these is needed, it publishes the view.
func (m *Mailbox) repairOrPublish(ctx context.Context, t logTail) error {
	if gaps := t.unrecordedUIDGaps(m.base); len(gaps) > 0 {
		return m.skipUIDs(ctx, gaps)
	}
	if missing := t.lowestMissingStamp(m.base); missing != 0 {
		m.env.Sometimes("mail stamp missing", true)
		return m.logChange(ctx, logRecord{Missing: missing})
	}

	v := m.replayTail(t)
	if rec := t.buildModSeqRepair(m.base, v); len(rec.Repeats) > 0 {
		m.env.Sometimes("mail late change repeated", true)
		return m.logChange(ctx, rec)
	}

	if late := t.lateMessages(m.base, v); len(late) > 0 {
		m.env.Sometimes("mail late message filed again", true)
		return m.renumberLateMessages(ctx, countClaimable(m.env, entriesOf(late)))
	}

	m.lastReplay = replayResult{m.base, t, v}
	m.publishView(v, t.replayWeight())
	return nil
}

// replayResult caches the view produced by replaying a log tail on a checkpoint.
type replayResult struct {
	base *checkpoint
	tail logTail
	view *View
}

// replayTail returns the view after applying t to the checkpoint. It usually continues incrementally from the
// previous replay.
func (m *Mailbox) replayTail(t logTail) *View {
	if last := m.lastReplay; last.base == m.base && t.hasPrefix(last.tail) {
		return t[len(last.tail):].applyTo(last.view)
	}
	return t.applyTo(m.base.view)
}

// publishOwnAppend adds the messages that this server has just appended to the view, if they directly follow
// it in the log. This saves a Sync when a session appends to its open mailbox.
func (m *Mailbox) publishOwnAppend(ctx context.Context) {
	m.lock.Lock()
	r := m.lastAppend
	m.lastAppend = nil
	m.lock.Unlock()
	if r == nil || m.lockAndRefresh(ctx, false) != nil {
		return
	}
	defer m.mutex.Unlock()
	if v := m.View(); r.First == v.UIDNext && r.seenUpTo() == v.HighestModSeq {
		m.rows[r.key], m.published = r, false
		_ = m.updateView(ctx) // a persistent error surfaces on the next read
	}
}

// logChange appends a change to the log, with a timestamp above all rows that this server has seen.
func (m *Mailbox) logChange(ctx context.Context, rec logRecord) error {
	return m.logChangeAt(ctx, "", rec)
}

// logChangeAt is like logChange but writes the row under the given sort key. An empty key generates the key
// of an unconditional change.
func (m *Mailbox) logChangeAt(ctx context.Context, key string, rec logRecord) error {
	r := &logRow{key: key, record: rec}
	m.assignStamp(r, tailOf(m.base, m.rows).highestStamp(m.base))
	if key == "" {
		r.key = fmt.Sprintf("%s%014x%s", changePrefix, r.Stamp, m.randomSuffix())
	}
	if err := m.writeRow(ctx, m.id, r); err != nil {
		return err
	}
	m.rows[r.key], m.published = r, false
	return nil
}
