package mail

import (
	"cmp"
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
	// gcInterval is the interval between garbage collections of an account. Any server on which the user is
	// logged in may run one.
	gcInterval = 24 * time.Hour
	// gcTimeout limits the duration of a garbage collection. It is too short for a message to be moved and
	// for its record in the source mailbox to expire, which would hide the message from the scan.
	gcTimeout = clockSkewMax / 2
)

// collectGarbageIfDue runs garbage collection unless some server has done so within gcInterval.
func (a *Account) collectGarbageIfDue(ctx context.Context) error {
	ctx, cancel := a.env.WithTimeout(ctx, gcTimeout)
	defer cancel()
	found, err := a.bucket.readBatch(ctx, itemSearch(accountPartition, lastGCKey))
	if err != nil {
		return err
	}

	last, err := decodeUnencrypted[int64](firstLiveValue(found[0]...), kindLastGC)
	if err != nil || a.env.Wall().Sub(time.Unix(cmp.Or(last, a.created), 0).UTC()).Abs() < gcInterval {
		return err
	}
	if err := a.collectGarbage(ctx); err != nil {
		return err
	}
	if err := a.deleteOldReceipts(ctx); err != nil {
		return err
	}

	value, err := codec.Seal(kindLastGC, 1, a.env.Wall().Unix())
	if err == nil {
		_, err = a.bucket.insertItem(ctx, accountPartition, lastGCKey, causalityTokenOf(found[0]), value)
	}
	return err
}

// checkResumed returns the reason why no garbage may be collected at present, or nil.
func (a *Account) checkResumed() error {
	if a.config.CheckResumed == nil {
		return nil
	}
	return a.config.CheckResumed()
}

// collectGarbage purges expired deleted mailboxes and then deletes the objects that no mailbox references.
// Recent objects are kept, because the log rows that reference them may still be in flight.
func (a *Account) collectGarbage(ctx context.Context) error {
	if err := a.checkResumed(); err != nil {
		return err
	}

	began := a.env.Wall()
	before := a.config.ConfirmedDate().Add(-a.config.KeepDeleted - clockSkewMax)
	t, err := a.purgeMailboxes(ctx, before)
	if err != nil {
		return err
	}

	boxes, err := a.retainedMailboxes(ctx, t)
	if err != nil {
		return err
	}
	referenced := map[string]bool{}
	for _, box := range boxes { // one at a time and uncached, as the account may not fit in memory
		if err := newMailbox(a, box.ID).collectReferencedObjects(ctx, referenced); err != nil {
			return err
		}
	}

	// Timeouts do not advance while the machine is suspended, so also check the wall clock. Unix times carry
	// no monotonic reading.
	if elapsed := time.Duration(a.env.Wall().Unix()-began.Unix()) * time.Second; elapsed.Abs() > gcTimeout {
		return fmt.Errorf("the wall clock moved by %v during garbage collection", elapsed)
	}

	// A node that was restored since the first check may have served mailboxes that lack some references.
	if err := a.checkResumed(); err != nil {
		return err
	}

	return a.bucket.eachObjectOlderThan(ctx, "", before, func(ctx context.Context, key string) error {
		blob, isRaw := strings.CutPrefix(key, rawPrefix)
		isRaw = isRaw && len(blob) == 2*len(BlobID{})
		if referenced[key] ||
			!isRaw && !strings.HasPrefix(key, statePrefix) && !strings.HasPrefix(key, indexPrefix) {
			return nil
		}

		owns := func(box MailboxInfo) bool { return path.Dir(key) == path.Dir(checkpointObjectKey(box.ID, 0)) }
		if i := slices.IndexFunc(boxes, owns); i >= 0 {
			return newMailbox(a, boxes[i].ID).deleteObsoleteCheckpoint(ctx, key)
		}

		// The summary goes first. Only the object leads to it, so an interruption would otherwise leave it
		// behind for good.
		a.env.Sometimes("mail blob swept", isRaw)
		if isRaw {
			summary := client.DeleteRange{PK: summaryPartition(blob), Start: blob, SingleItem: true}
			if _, err := a.bucket.k2v.DeleteBatch(ctx, []client.DeleteRange{summary}); err != nil {
				return err
			}
		}
		return a.bucket.deleteObject(ctx, key)
	})
}

// retainedMailboxes returns the mailboxes whose messages count as referenced. These include the deleted ones that
// have not been purged, which can still be restored.
func (a *Account) retainedMailboxes(ctx context.Context, t *mailboxTree) ([]MailboxInfo, error) {
	boxes := t.existingMailboxes()
	for _, d := range t.Deleted {
		boxes = append(boxes, d.Info)
	}

	p, err := a.recentProfile(ctx)
	if err != nil {
		return nil, err
	}
	highest, err := highestMailboxID(p, nil)
	if err != nil {
		return nil, err
	}

	// A log under an ID that the tree has not allocated shows that the store has lost the tree, or its newest
	// versions. That mailbox returns when its ID is allocated again.
	for first := t.LastID + 1; first <= highest; first += mailboxIDBlock {
		logs, err := a.bucket.readLogs(ctx, first, int(min(mailboxIDBlock, highest-first+1)))
		if err != nil {
			return nil, err
		}
		for i, items := range logs {
			if len(items) > 0 {
				boxes = append(boxes, MailboxInfo{ID: first + MailboxID(i)})
			}
		}
	}
	return boxes, nil
}

// collectReferencedObjects adds the keys of the objects that the mailbox references to the set. If the mailbox has
// expired messages, it first drops them by writing a checkpoint.
func (m *Mailbox) collectReferencedObjects(ctx context.Context, referenced map[string]bool) error {
	m.checkpointing = true // suppress background checkpoints; this Mailbox is private
	v, err := m.Sync(ctx)
	if err == nil {
		err = m.checkNoLostMessages(ctx)
	}
	if err == nil && slices.ContainsFunc(v.expunged.Slice(), m.isPastRetention) {
		if err = m.writeCheckpoint(ctx); err == nil {
			v, err = m.Sync(ctx)
		}
	}
	if err != nil {
		return err
	}

	referenced[checkpointObjectKey(m.id, m.base.id)] = true
	for _, p := range v.Messages.pages {
		referenced[indexObjectKey(m.id, p.messages[0].UID)] = true
	}

	for _, msg := range v.storedMessages() {
		referenced[rawPrefix+msg.Blob.String()] = true
	}
	return nil
}

// deleteObsoleteCheckpoint deletes a checkpoint object unless it is the current checkpoint. A pointer swap with an
// unknown outcome could take effect at any later time, so it first rewrites the pointer, which makes any such
// swap fail.
func (m *Mailbox) deleteObsoleteCheckpoint(ctx context.Context, key string) error {
	return m.retryOnConflict(ctx, func(int) error {
		found, err := m.bucket.readBatch(ctx, itemSearch(mailboxPartition(m.id), pointerKey))
		if err != nil {
			return err
		}
		p, err := decodeUnencrypted[checkpointPointer](firstLiveValue(found[0]...), kindPointer)
		if err != nil || checkpointObjectKey(m.id, p.ID) == key {
			return err
		}
		if _, err := m.swapCheckpointPointer(ctx, causalityTokenOf(found[0]), p); err != nil {
			return err
		}
		m.env.Sometimes("mail checkpoint swept", true)
		return m.bucket.deleteObject(ctx, key)
	})
}

// purgeMailboxes permanently removes the mailboxes deleted before the given time, and returns the updated
// tree.
func (a *Account) purgeMailboxes(ctx context.Context, before time.Time) (*mailboxTree, error) {
	old := func(d deletedMailbox) bool { return d.At < before.Unix() }
	t, err := a.readTree(ctx)
	if err != nil || !slices.ContainsFunc(t.Deleted, old) {
		return t, err
	}

	purged := map[MailboxID]bool{}
	for _, d := range t.Deleted {
		purged[d.Info.ID] = old(d)
		if old(d) {
			if _, err := a.bucket.k2v.DeleteBatch(ctx,
				[]client.DeleteRange{{PK: mailboxPartition(d.Info.ID)}}); err != nil {
				return nil, err
			}
			// To a backup, a checkpoint that outlives its pointer means that the pointer was lost.
			if err := a.bucket.deleteCheckpoints(ctx, checkpointPrefix(d.Info.ID)); err != nil {
				return nil, err
			}
		}
	}

	err = a.updateTree(ctx, func(t *mailboxTree) error {
		t.Deleted = slices.DeleteFunc(t.Deleted, func(d deletedMailbox) bool { return purged[d.Info.ID] })
		return nil
	})
	if err != nil {
		return nil, err
	}
	return a.readTree(ctx)
}

// RestoreDeleted recovers the mailboxes deleted since the given time, and the messages expunged since then that no
// mailbox still contains. It looks back at most Config.KeepDeleted and returns the number of recovered
// messages. Expunged messages return with new UIDs and without the Deleted flag. The quota is not enforced.
//
// It also recovers the messages of a checkpoint whose pointer the store has lost, whatever their age.
func (a *Account) RestoreDeleted(ctx context.Context, since time.Time) (n int, err error) {
	if oldest := a.env.Wall().Add(-a.config.KeepDeleted); since.Before(oldest) {
		since = oldest
	}

	undeleted, err := a.restoreMailboxes(ctx, since)
	if err != nil {
		return 0, err
	}

	boxes, views, err := a.syncAllMailboxes(ctx)
	if err != nil {
		return 0, err
	}

	type location struct {
		box int
		msg Message
	}

	// A move also expunges the message, so an expunged message is lost only if no mailbox has its blob.
	live, last := map[BlobID]bool{}, map[BlobID]location{} // a moved message is restored to its most recent mailbox
	for i, v := range views {
		for _, m := range v.Messages.All() {
			live[m.Blob] = true
			if undeleted[boxes[i].ID] {
				n++
			}
		}
		for _, m := range v.expunged.All() {
			if m.ModSeq >= max(stampAt(since), last[m.Blob].msg.ModSeq) {
				last[m.Blob] = location{i, *m}
			}
		}
	}

	for i, v := range views {
		var list []Message
		for _, m := range v.expunged.Slice() {
			if !live[m.Blob] && last[m.Blob] == (location{i, m}) {
				m.Flags = m.Flags.Apply(RemoveFlags, Deleted)
				list = append(list, m)
			}
		}
		uids, err := a.appenderFor(boxes[i].ID).addEntries(ctx, entriesOf(list), noop)
		n += len(uids)
		if err != nil {
			return n, err
		}

		found, err := a.mailboxByID(boxes[i].ID).restoreLostMessages(ctx)
		n += found
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// restoreMailboxes reinstates the mailboxes deleted since the given time and returns their IDs. A mailbox
// gets its original name, with a suffix if that name is now in use.
func (a *Account) restoreMailboxes(ctx context.Context, since time.Time) (ids map[MailboxID]bool, err error) {
	ids = map[MailboxID]bool{}
	return ids, a.updateTree(ctx, func(t *mailboxTree) error {
		clear(ids)
		for _, d := range slices.Backward(t.Deleted) { // parents are usually deleted after their children
			if d.At < since.Unix() {
				continue
			}
			d.Info.UIDValidity, ids[d.Info.ID] = t.nextUIDValidity(), true
			err := t.linkMailbox(d.Info.Name, d.Info)
			for i := 1; errors.Is(err, ErrExists); i++ {
				err = t.linkMailbox(fmt.Sprintf("%s (restored %d)", d.Info.Name, i), d.Info)
			}
			if err != nil {
				return err
			}
		}
		t.Deleted = slices.DeleteFunc(t.Deleted, func(d deletedMailbox) bool { return ids[d.Info.ID] })
		return nil
	})
}

// VerifyMessages verifies the account by reading every message. It returns the number of messages and a description of
// each missing or damaged message, and of each lost checkpoint.
func (a *Account) VerifyMessages(ctx context.Context) (n int, problems []string, err error) {
	boxes, views, err := a.syncAllMailboxes(ctx)
	if err != nil {
		return 0, nil, err
	}

	for b, v := range views {
		if err := a.mailboxByID(boxes[b].ID).checkNoLostMessages(ctx); isDamaged(err) {
			problems = append(problems, fmt.Sprintf("%s: %v", boxes[b].Name, err))
		} else if err != nil {
			return n, problems, err
		}

		lines := make([]string, v.Messages.Len())
		err := rt.Each(ctx, a.env, "mail check", 16, len(lines), func(ctx context.Context, i int) error {
			err := a.checkMessage(ctx, *v.Messages.At(i))
			if errors.Is(err, ErrNoMessage) || errors.Is(err, ErrDamaged) {
				lines[i], err = fmt.Sprintf("%s, UID %d: %v", boxes[b].Name, v.Messages.At(i).UID, err), nil
			}
			return err
		})
		if err != nil {
			return n, problems, err
		}
		n += len(lines)
		problems = append(problems, slices.DeleteFunc(lines, func(s string) bool { return s == "" })...)
	}
	return n, problems, nil
}

func (a *Account) checkMessage(ctx context.Context, m Message) error {
	list := make([]*Summary, 1)
	if err := a.readSummaries(ctx, []BlobID{m.Blob}, []int{0}, list); err != nil {
		return err
	} else if list[0] == nil {
		return fmt.Errorf("%w: the summary of %v is missing", ErrNoMessage, m.Blob)
	}
	return a.ReadMessage(ctx, list[0], 0, list[0].Size, io.Discard)
}
