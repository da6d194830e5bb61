package mail

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/core/api/k2v/client"
	s3client "granary/core/s3/client"
)

// poll returns the rows that are new to a marker, from a read quorum. It waits for some up to a time.
func (m *Mailbox) poll(ctx context.Context, marker string, wait time.Duration) (client.News, error) {
	ctx, cancel := m.env.WithTimeout(ctx, wait+requestMax)
	defer cancel()
	news, err := m.k2v.PollRange(ctx, client.Search{PK: partitionOf(m.id)}, marker, wait)
	if errors.Is(err, client.ErrNothingNew) {
		return client.News{Marker: marker}, nil
	}
	return news, err
}

// listed is the marker of a mailbox that is read whole each time, every listEvery while it is open. K2V
// refuses to poll tens of thousands of recent rows while the node that wrote them is down.
const (
	listed    = "listed"
	listEvery = 10 * time.Second
)

// fetch is poll from the mailbox's marker. The caller holds the mutex, here and in the rest of this file.
func (m *Mailbox) fetch(ctx context.Context, wait time.Duration) (client.News, error) {
	if m.marker != listed {
		news, err := m.poll(ctx, m.marker, wait)
		if !hasCode(err, "InvalidRequest") {
			return news, err
		}
		m.marker, m.rows, m.shown, m.listUntil = listed, map[string]*row{}, false, m.env.Now()+recentFor
	} else if m.env.Now() > m.listUntil {
		return client.News{}, client.ErrMarkerExpired
	}
	if err := m.env.Sleep(ctx, wait/4); err != nil {
		return client.News{}, err
	}
	pk := partitionOf(m.id)
	rows, err := m.search(ctx, client.Search{PK: pk, End: pointerKey},
		client.Search{PK: pk, Prefix: conditionalPrefix})
	if err != nil {
		return client.News{}, err
	}
	last, err := m.search(ctx, single(pk, pointerKey)) // its checkpoint has all that was deleted before
	return client.News{Items: slices.Concat(append(rows, last...)...), Marker: listed}, err
}

// absorb takes the answer of a poll.
//
// Rows and pointer are not read atomically. So after a deletion, or a new pointer, one more poll must show
// that nothing else has changed: the deleted rows may be in a checkpoint that this answer does not name.
func (m *Mailbox) absorb(ctx context.Context, news client.News) (err error) {
	var rows []*row
	var sealed [][]byte
	p, token := m.pointer, m.pointerToken
	for _, item := range news.Items {
		if item.SortKey == pointerKey {
			p, err = load[pointer](valueOf(item), kindPointer)
			token = item.Token
		} else if valueOf(item) != nil {
			var r *row
			if r, err = decodeRow(item); err == nil {
				rows, sealed = append(rows, r), append(sealed, r.Sealed)
			}
		}
		if err != nil {
			return err
		}
	}
	if err := m.owner.fetchKeys(ctx, sealed...); err != nil {
		return err
	}
	for _, r := range rows {
		if err := m.openRow(ctx, r); err != nil {
			return err
		}
	}
	if m.confirmed = !news.More && p.ID == m.pointer.ID; !m.confirmed && news.Marker == listed {
		m.rows, m.shown = map[string]*row{}, false // a list has no deletions
	}
	m.marker, m.pointer, m.pointerToken = news.Marker, p, token
	for _, item := range news.Items {
		if valueOf(item) == nil {
			delete(m.rows, item.SortKey)
			m.confirmed = false
		}
	}
	top := UID(0)
	for _, r := range rows {
		old := m.rows[r.key]
		m.shown = m.shown && (r.Stamp == 0 || old != nil && old.Stamp == r.Stamp)
		if top = max(top, r.last); old == nil || r.Stamp != 0 || old.pending() && !r.pending() {
			m.rows[r.key] = r
		}
	}
	m.appender(m.id).learnTop(top)
	return nil
}

// openRow decrypts the record of a row.
func (m *Mailbox) openRow(ctx context.Context, r *row) (err error) {
	if r.seen = m.env.Now(); r.Stamp != 0 {
		err = m.owner.openValue(ctx, r.place(m.id), r.Sealed, &r.record)
	}
	r.Sealed = nil
	return err
}

// read polls once, and meanwhile loads the checkpoint that the last poll has named.
func (m *Mailbox) read(ctx context.Context, wait time.Duration) error {
	p, base := m.pointer, m.base
	loaded := func() error { return nil }
	if base == nil || base.id != p.ID {
		loaded = m.start(ctx, func(ctx context.Context) (err error) {
			base, err = m.loadCheckpoint(ctx, p)
			return err
		})
	}
	m.confirmed = false
	news, err := m.fetch(ctx, wait)
	failed := loaded()
	if errors.Is(err, client.ErrMarkerExpired) {
		m.env.Sometimes("mail marker expired", true)
		m.marker, m.rows, m.shown = "", map[string]*row{}, false
		return nil
	} else if err == nil {
		err = m.absorb(ctx, news)
	}
	if failed == nil && base != m.base {
		m.base, m.shown = base, false
	}
	if s3client.Absent(failed) && m.pointer.ID != p.ID { // the next checkpoint has replaced it
		m.env.Sometimes("mail checkpoint replaced while it was read", true)
		failed = nil
	} else if s3client.Absent(failed) {
		failed = fmt.Errorf("read the checkpoint: %w", failed)
	}
	m.confirmed = m.confirmed && failed == nil
	return errors.Join(err, failed)
}

// confirm polls until rows and checkpoint belong together.
func (m *Mailbox) confirm(ctx context.Context) error {
	for !m.confirmed {
		if err := m.read(ctx, 0); err != nil {
			return err
		}
	}
	return nil
}

// show makes the view current with the rows. It first writes what other servers must know of that view.
func (m *Mailbox) show(ctx context.Context) error {
	for range 100 {
		if err := m.confirm(ctx); err != nil || m.shown {
			return err
		}
		if err := m.step(ctx, tailOf(m.base, m.rows)); err != nil {
			return err
		}
	}
	return errors.New("the mailbox changes too fast at several servers; try again later")
}

// step does the next thing that a tail needs, or publishes its view.
func (m *Mailbox) step(ctx context.Context, t tail) error {
	if gaps, missing := t.gaps(m.base), t.missing(m.base); len(gaps) > 0 || missing != 0 {
		if m.awaited(gaps) {
			return m.read(ctx, time.Second)
		}
		m.env.Sometimes("mail UIDs skipped", len(gaps) > 0)
		m.env.Sometimes("mail stamp missing", missing != 0)
		return m.log(ctx, record{Skipped: gaps, Missing: missing})
	}
	if rec := t.repetition(m.base); len(rec.Repeats) > 0 {
		m.env.Sometimes("mail late change repeated", true)
		return m.log(ctx, rec)
	}
	v := m.replay(t)
	if late := t.lateMessages(m.base, v); len(late) > 0 {
		m.env.Sometimes("mail late message filed again", true)
		return m.refile(ctx, min(len(late), batchMax))
	}
	m.replayed = replayed{m.base, t, v}
	m.publish(v, t.weight())
	return nil
}

// replayed is the result of a replay.
type replayed struct {
	base *checkpoint
	tail tail
	view *View
}

// replay returns the state after a tail. Mostly it can go on from the last one.
func (m *Mailbox) replay(t tail) *View {
	if last := m.replayed; last.base == m.base && t.extends(last.tail) {
		return t[len(last.tail):].replay(last.view)
	}
	return t.replay(m.base.view)
}

// adopt shows the entries that this server has just written, if they follow the view. That saves the Sync of
// a session that appends to its open mailbox.
func (m *Mailbox) adopt(ctx context.Context) {
	m.lock.Lock()
	r := m.offered
	m.offered = nil
	m.lock.Unlock()
	if r == nil || m.lockCurrent(ctx, false) != nil {
		return
	}
	defer m.mutex.Unlock()
	if v := m.View(); r.First == v.UIDNext && r.floor() == v.HighestModSeq {
		m.rows[r.key], m.shown = r, false
		_ = m.show(ctx) // the next reader meets the error, if it lasts
	}
}

// awaited reports whether a claim of some UIDs is pending, and may yet be settled in time.
func (m *Mailbox) awaited(uids UIDSet) bool {
	for _, key := range slices.Sorted(maps.Keys(m.rows)) {
		r := m.rows[key]
		if r.pending() && m.env.Now()-r.seen < claimWait && (uids.Has(r.First) || uids.Has(r.last)) {
			return true
		}
	}
	return false
}

// log writes a change above all rows that the server knows.
func (m *Mailbox) log(ctx context.Context, rec record) error { return m.logAt(ctx, "", rec) }

// logAt is log under a key; empty: that of a plain change.
func (m *Mailbox) logAt(ctx context.Context, key string, rec record) error {
	r := &row{key: key, record: rec}
	if m.stamp(r, tailOf(m.base, m.rows).high(m.base)); key == "" {
		r.key = fmt.Sprintf("%s%014x%s", changePrefix, r.Stamp, m.randomDigits())
	}
	if err := m.write(ctx, m.id, r); err != nil {
		return err
	}
	m.rows[r.key], m.shown = r, false
	return nil
}

// refile gives up to n late messages new UIDs, and expunges their old ones in the same row. Another server
// may be doing that, too. So it claims first, and then waits for the claims below its own.
func (m *Mailbox) refile(ctx context.Context, n int) error {
	a := m.appender(m.id)
	r, _, err := a.claim(ctx, n)
	if err != nil {
		return err
	}
	m.confirmed = false
	for err = m.confirm(ctx); err == nil && m.awaited(UIDSet{{First: 1, Last: r.First - 1}}); {
		if err = m.read(ctx, time.Second); err == nil {
			err = m.confirm(ctx)
		}
	}
	var prev uint64
	if err == nil {
		t := tailOf(m.base, m.rows)
		late := t.lateMessages(m.base, m.replay(t))
		late = late[:min(n, len(late))]
		r.record, prev = record{Entries: entriesOf(late), Expunged: uidsOf(late)}, t.high(m.base)
	}
	m.confirmed = false
	return errors.Join(err, a.settle(ctx, r, prev))
}
