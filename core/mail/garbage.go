package mail

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
	"granary/core/rt"
)

const (
	// sweepEvery is how often an account is swept, by any server at which the user is logged in.
	sweepEvery = 24 * time.Hour
	// sweepMax bounds a sweep. In less time no message can move, and its old place be forgotten.
	sweepMax = skewMax / 2
)

// sweepIfDue sweeps, unless some server has done so within sweepEvery.
func (a *Account) sweepIfDue(ctx context.Context) error {
	ctx, cancel := a.env.WithTimeout(ctx, sweepMax)
	defer cancel()
	found, err := a.search(ctx, single(accountPartition, sweptKey))
	if err != nil {
		return err
	}
	last, err := load[int64](valueOf(found[0]...), kindSwept)
	if err != nil || a.env.Wall().Sub(time.Unix(max(last, a.created), 0).UTC()) < sweepEvery {
		return err
	}
	if err := a.sweep(ctx); err != nil {
		return err
	}
	value, err := codec.Seal(kindSwept, 1, a.env.Wall().Unix())
	if err == nil {
		_, err = a.insert(ctx, accountPartition, sweptKey, tokenOf(found[0]), value)
	}
	return err
}

// sweep removes old deleted mailboxes, and then the objects that no mailbox names. Young objects stay: their
// rows may be on their way.
func (a *Account) sweep(ctx context.Context) error {
	began := a.env.Wall()
	before := began.Add(-a.config.KeepDeleted - skewMax)
	t, err := a.purge(ctx, before)
	if err != nil {
		return err
	}
	named, boxes := map[string]bool{}, t.mailboxes()
	for _, d := range t.Deleted {
		boxes = append(boxes, d.Info)
	}
	for _, box := range boxes { // one at a time, and not kept: an account may be larger than the memory
		if err := newMailbox(a, box.ID).addNames(ctx, named); err != nil {
			return err
		}
	}
	// A time-out does not count while the machine sleeps. Unix times have no monotonic part.
	if took := time.Duration(a.env.Wall().Unix()-began.Unix()) * time.Second; took.Abs() > sweepMax {
		return fmt.Errorf("the clock has moved by %v during the sweep", took)
	}
	return a.eachObject(ctx, "", before, func(ctx context.Context, key string) error {
		blob, isRaw := strings.CutPrefix(key, rawPrefix)
		if isRaw = isRaw && len(blob) == 2*len(BlobID{}); named[key] ||
			!isRaw && !strings.HasPrefix(key, statePrefix) {
			return nil
		}
		owns := func(box Info) bool { return path.Dir(key) == path.Dir(stateKey(box.ID, 0)) }
		if i := slices.IndexFunc(boxes, owns); i >= 0 {
			return newMailbox(a, boxes[i].ID).removeCheckpoint(ctx, key)
		}
		if a.env.Sometimes("mail blob swept", isRaw); isRaw {
			summary := client.Deletion{PK: summaryPartition(blob), Start: blob, SingleItem: true}
			if _, err := a.k2v.DeleteBatch(ctx, []client.Deletion{summary}); err != nil {
				return err
			}
		}
		return a.deleteObject(ctx, key)
	})
}

// addNames adds the keys of the objects that a mailbox needs. It first forgets expired messages.
func (m *Mailbox) addNames(ctx context.Context, named map[string]bool) error {
	m.checkpointing = true // none in the background: nobody else has this Mailbox
	v, err := m.Sync(ctx)
	if err == nil && slices.ContainsFunc(v.expunged.Slice(), m.expired) {
		if err = m.checkpoint(ctx); err == nil {
			v, err = m.Sync(ctx)
		}
	}
	if err != nil {
		return err
	}
	named[stateKey(m.id, m.base.id)] = true
	for _, msg := range v.stored() {
		named[rawPrefix+msg.Blob.String()] = true
	}
	return nil
}

// removeCheckpoint removes the object of a checkpoint, unless the pointer names it. A swap with an unknown
// outcome may take effect at any later time. So it first writes the pointer again, and such a swap fails.
func (m *Mailbox) removeCheckpoint(ctx context.Context, key string) error {
	return m.retry(ctx, func(int) error {
		found, err := m.search(ctx, single(partitionOf(m.id), pointerKey))
		if err != nil {
			return err
		}
		p, err := load[pointer](valueOf(found[0]...), kindPointer)
		if err != nil || stateKey(m.id, p.ID) == key {
			return err
		}
		if _, err := m.swapPointer(ctx, tokenOf(found[0]), p); err != nil {
			return err
		}
		m.env.Sometimes("mail checkpoint swept", true)
		return m.deleteObject(ctx, key)
	})
}

// purge removes the mailboxes that were deleted before a time, and returns the tree without them.
func (a *Account) purge(ctx context.Context, before time.Time) (*tree, error) {
	old := func(d deletedMailbox) bool { return d.At < before.Unix() }
	t, err := a.readTree(ctx)
	if err != nil || !slices.ContainsFunc(t.Deleted, old) {
		return t, err
	}
	purged := map[MailboxID]bool{}
	for _, d := range t.Deleted {
		if purged[d.Info.ID] = old(d); old(d) {
			if _, err := a.k2v.DeleteBatch(ctx, []client.Deletion{{PK: partitionOf(d.Info.ID)}}); err != nil {
				return nil, err
			}
		}
	}
	err = a.changeTree(ctx, func(t *tree) error {
		t.Deleted = slices.DeleteFunc(t.Deleted, func(d deletedMailbox) bool { return purged[d.Info.ID] })
		return nil
	})
	if err != nil {
		return nil, err
	}
	return a.readTree(ctx)
}

// Restore brings back the mailboxes that were deleted since a time, and the messages that were expunged since
// then and are nowhere else. It reaches back by Config.KeepDeleted at most, and returns the number of
// messages. They get new UIDs, and lose the flag Deleted. The quota does not count.
func (a *Account) Restore(ctx context.Context, since time.Time) (n int, err error) {
	if oldest := a.env.Wall().Add(-a.config.KeepDeleted); since.Before(oldest) {
		since = oldest
	}
	undeleted, err := a.undelete(ctx, since)
	if err != nil {
		return 0, err
	}
	boxes, views, err := a.readAll(ctx)
	if err != nil {
		return 0, err
	}
	type place struct {
		box int
		msg Message
	}
	live, last := map[BlobID]bool{}, map[BlobID]place{} // a message that was moved returns to its last place
	for i, v := range views {
		for _, m := range v.Messages.All() {
			if live[m.Blob] = true; undeleted[boxes[i].ID] {
				n++
			}
		}
		for _, m := range v.expunged.All() {
			if m.ModSeq >= max(stampAt(since), last[m.Blob].msg.ModSeq) {
				last[m.Blob] = place{i, *m}
			}
		}
	}
	for i, v := range views {
		var list []Message
		for _, m := range v.expunged.Slice() {
			if !live[m.Blob] && last[m.Blob] == (place{i, m}) {
				m.Flags = m.Flags.Apply(Remove, Deleted)
				list = append(list, m)
			}
		}
		uids, err := a.appender(boxes[i].ID).add(ctx, entriesOf(list), nothing)
		if n += len(uids); err != nil {
			return n, err
		}
	}
	return n, nil
}

// undelete gives the mailboxes that were deleted since a time their names back, or similar ones.
func (a *Account) undelete(ctx context.Context, since time.Time) (ids map[MailboxID]bool, err error) {
	ids = map[MailboxID]bool{}
	return ids, a.changeTree(ctx, func(t *tree) error {
		clear(ids)
		for _, d := range slices.Backward(t.Deleted) { // parents are mostly deleted last
			if d.At < since.Unix() {
				continue
			}
			d.Info.UIDValidity, ids[d.Info.ID] = t.nextValidity(), true
			err := t.put(d.Info.Name, d.Info)
			for i := 1; errors.Is(err, ErrExists); i++ {
				err = t.put(fmt.Sprintf("%s (restored %d)", d.Info.Name, i), d.Info)
			}
			if err != nil {
				return err
			}
		}
		t.Deleted = slices.DeleteFunc(t.Deleted, func(d deletedMailbox) bool { return ids[d.Info.ID] })
		return nil
	})
}

// Check reads every message. It returns their number, and a line for each that is missing or damaged.
func (a *Account) Check(ctx context.Context) (n int, faults []string, err error) {
	boxes, views, err := a.readAll(ctx)
	if err != nil {
		return 0, nil, err
	}
	for b, v := range views {
		lines := make([]string, v.Messages.Len())
		err := rt.Each(ctx, a.env, "mail check", 16, len(lines), func(ctx context.Context, i int) error {
			err := a.checkMessage(ctx, *v.Messages.At(i))
			if errors.Is(err, ErrNoMessage) || errors.Is(err, ErrDamaged) {
				lines[i], err = fmt.Sprintf("%s, UID %d: %v", boxes[b].Name, v.Messages.At(i).UID, err), nil
			}
			return err
		})
		if err != nil {
			return n, faults, err
		}
		n += len(lines)
		faults = append(faults, slices.DeleteFunc(lines, func(s string) bool { return s == "" })...)
	}
	return n, faults, nil
}

func (a *Account) checkMessage(ctx context.Context, m Message) error {
	list := make([]*Summary, 1)
	if err := a.readSummaries(ctx, []BlobID{m.Blob}, []int{0}, list); err != nil {
		return err
	} else if list[0] == nil {
		return fmt.Errorf("%w: the summary of %v is missing", ErrNoMessage, m.Blob)
	}
	return a.Read(ctx, list[0], 0, list[0].Size, io.Discard)
}
