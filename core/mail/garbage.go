package mail

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
	"granary/core/rt"
)

// Terms used in this file:
//
//   - A blob is the stored content of a message. Mailboxes hold entries that refer to blobs, and copies share
//     one.
//   - Expunging a message leaves a record in its mailbox, whose ModSeq is the time of the expunge. The record
//     has the flag Deleted if the user deleted the message, and lacks it if the message was only moved.
//   - The tree lists the mailboxes of an account, including the deleted ones.
//   - Deleted mail is retained for Config.KeepDeleted. A purge ends that retention early. Before it deletes
//     any blob, it stores purge marks, which cover the records that it has chosen.
//   - A mailbox is stored as a checkpoint object, a pointer that names it, and a log of later changes.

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
	last, token, err := readUnencrypted[int64](ctx, a.bucket, accountPartition, lastGCKey, kindLastGC)
	if err != nil {
		return err
	}
	if a.env.Wall().Sub(time.Unix(cmp.Or(last, a.created), 0).UTC()).Abs() < gcInterval {
		return nil
	}
	if err := a.CollectGarbage(ctx); err != nil {
		return err
	}
	if err := a.deleteOldReceipts(ctx); err != nil {
		return err
	}

	value, err := codec.Seal(kindLastGC, 1, a.env.Wall().Unix())
	if err == nil {
		_, err = a.bucket.insertItem(ctx, accountPartition, lastGCKey, token, value)
	}
	return err
}

// retentionStart returns the time before which deleted mail is too old for any server to restore or copy it.
func (s *server) retentionStart() time.Time {
	return s.config.ConfirmedDate().Add(-s.config.KeepDeleted - clockSkewMax)
}

// CollectGarbage deletes the messages and mailboxes whose retention has ended, and obsolete checkpoints and
// index pages. It keeps unreferenced messages. Store.Run calls it once a day.
//
// Source: DESIGN.md, "Garbage collection".
func (a *Account) CollectGarbage(ctx context.Context) error {
	if err := a.config.CheckResumed(); err != nil {
		return err
	}
	scan, err := a.scanAccount(ctx, deletionSet{})
	if err != nil {
		return err
	}

	// The records are dropped last, because an interrupted collection needs them again.
	if _, err := a.deleteExpiredMessages(ctx, scan); err != nil {
		return err
	}
	if err := a.deleteObsoleteObjects(ctx, scan); err != nil {
		return err
	}
	return a.dropExpiredRecords(ctx, scan)
}

// deleteExpiredMessages deletes the blobs that are garbage, and returns their number. It starts from a listing, so
// that it does not repeat the work of a collection that has timed out.
func (a *Account) deleteExpiredMessages(ctx context.Context, scan *accountScan) (int, error) {
	// A node that was restored since the caller's check may have served mailboxes that lack some references.
	if err := a.config.CheckResumed(); err != nil {
		return 0, err
	}

	blobs, err := a.bucket.listBlobs(ctx)
	if err != nil {
		return 0, err
	}
	blobs = slices.DeleteFunc(blobs, func(blob BlobID) bool { return !scan.blobs[blob].isGarbage() })
	for _, blob := range blobs {
		r := scan.blobs[blob]
		if !a.env.Always(r.deleted, "a collected message was expunged, or its mailbox was deleted") ||
			!a.env.Always(!r.live && !r.retained, "no mailbox contains or retains a collected message") {
			return 0, rt.ErrAssertion
		}
	}
	if err := a.makeExpungesDurable(ctx, scan, blobs); err != nil {
		return 0, err
	}
	if err := a.deleteRevealingPages(ctx, scan, blobs); err != nil {
		return 0, err
	}
	a.env.Sometimes("mail blob swept", len(blobs) > 0)
	return len(blobs), a.bucket.deleteBlobs(ctx, blobs)
}

// deleteObsoleteObjects deletes the old checkpoints and index pages that no mailbox uses.
func (a *Account) deleteObsoleteObjects(ctx context.Context, scan *accountScan) error {
	deleteIfUnused := func(ctx context.Context, key string) error {
		if scan.objects[key] {
			return nil
		}
		owns := func(box MailboxInfo) bool { return strings.HasPrefix(key, checkpointPrefix(box.ID)) }
		switch i := slices.IndexFunc(scan.boxes, owns); {
		case i < 0:
			return a.bucket.deleteObject(ctx, key)
		case scan.expiredBoxes[scan.boxes[i].ID]:
			return nil // left to purgeMailboxes
		default:
			return newMailbox(a, scan.boxes[i].ID).deleteObsoleteCheckpoint(ctx, key)
		}
	}
	if err := a.bucket.eachObjectOlderThan(ctx, indexPrefix, scan.retentionStart, deleteIfUnused); err != nil {
		return err
	}
	return a.bucket.eachObjectOlderThan(ctx, statePrefix, scan.retentionStart, deleteIfUnused)
}

// dropExpiredRecords removes the expired expunges and mailboxes that no later collection needs. The garbage
// that the scan has found must have been deleted.
func (a *Account) dropExpiredRecords(ctx context.Context, scan *accountScan) error {
	purge := map[MailboxID]bool{}
	for _, box := range scan.boxes {
		expired := scan.expiredRecords[box.ID]
		needless := slices.DeleteFunc(slices.Clone(expired), scan.isEvidenceNeeded)
		if scan.expiredBoxes[box.ID] {
			purge[box.ID] = len(needless) == len(expired)
		} else if len(needless) > 0 {
			err := a.privateMailbox(box.ID).writeCheckpointWithout(ctx, uidsOf(needless))
			if err != nil && !hasErrorCode(err, "InsufficientStorage") { // the records can wait for free space
				return err
			}
		}
	}
	return a.purgeMailboxes(ctx, func(d deletedMailbox) bool {
		return purge[d.Info.ID] && d.At < scan.retentionStart.Unix()
	})
}

// retainedMailboxes returns the mailboxes that may refer to messages. These include the deleted ones that
// have not been purged.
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

// deleteObsoleteCheckpoint deletes a checkpoint object unless it is the current checkpoint. A pointer swap with an
// unknown outcome could take effect at any later time, so it first rewrites the pointer, which makes any such
// swap fail.
func (m *Mailbox) deleteObsoleteCheckpoint(ctx context.Context, key string) error {
	return m.retryOnConflict(ctx, func(int) error {
		p, token, err := readUnencrypted[checkpointPointer](ctx, m.bucket, mailboxPartition(m.id), pointerKey,
			kindPointer)
		if err != nil {
			return err
		}
		if checkpointObjectKey(m.id, p.ID) == key {
			return nil
		}
		if _, err := m.swapCheckpointPointer(ctx, token, p); err != nil {
			return err
		}
		m.env.Sometimes("mail checkpoint swept", true)
		return m.bucket.deleteObject(ctx, key)
	})
}

// purgeMailboxes permanently removes the logs and checkpoints of the selected deleted mailboxes.
func (a *Account) purgeMailboxes(ctx context.Context, selected func(deletedMailbox) bool) error {
	t, err := a.readTree(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(t.Deleted, selected) {
		return nil
	}

	purged := map[MailboxID]bool{}
	for _, d := range t.Deleted {
		if !selected(d) {
			continue
		}
		purged[d.Info.ID] = true
		if _, err := a.bucket.k2v.DeleteBatch(ctx,
			[]client.DeleteRange{{PK: mailboxPartition(d.Info.ID)}}); err != nil {
			return err
		}
		// To a backup, a checkpoint that outlives its pointer means that the pointer was lost.
		if err := a.bucket.deleteCheckpoints(ctx, checkpointPrefix(d.Info.ID)); err != nil {
			return err
		}
	}

	return a.updateTree(ctx, func(t *mailboxTree) error {
		t.Deleted = slices.DeleteFunc(t.Deleted, func(d deletedMailbox) bool { return purged[d.Info.ID] })
		return nil
	})
}

// RestoreDeleted recovers the mailboxes deleted since the given time, and the messages expunged since then that no
// mailbox still contains. It looks back at most Config.KeepDeleted and returns the number of recovered
// messages. Expunged messages return with new UIDs and without the Deleted flag. The quota is not enforced.
//
// It also recovers the messages of a checkpoint whose pointer the store has lost, whatever their age.
func (a *Account) RestoreDeleted(ctx context.Context, since time.Time) (n int, err error) {
	// Garbage collection may be deleting older mail right now, which would then return without its content.
	if oldest := a.env.Wall().Add(-a.config.KeepDeleted); since.Before(oldest) {
		since = oldest
	}

	// The mailboxes come first. Their messages then count as present and are not restored a second time
	// elsewhere, and the messages that were expunged from them have a mailbox to return to.
	undeleted, err := a.restoreMailboxes(ctx, since)
	if err != nil {
		return 0, err
	}

	boxes, views, err := a.syncAllMailboxes(ctx)
	if err != nil {
		return 0, err
	}

	marks, err := a.readPurgeMarks(ctx)
	if err != nil {
		return 0, err
	}

	// A restored message counts as present too, so an interrupted call can be repeated without creating
	// duplicates.
	for i, list := range selectRestorable(boxes, views, stampAt(since), marks) {
		if undeleted[boxes[i].ID] {
			n += views[i].Messages.Len()
		}

		// A record can outlive its blob. For the others a new entry suffices, and no content is copied.
		if list, err = a.omitCollected(ctx, list); err != nil {
			return n, err
		}
		uids, err := a.appenderFor(boxes[i].ID).addEntries(ctx, entriesOf(list), noop)
		if err != nil {
			return n + len(uids), err
		}

		// A purge may have begun since the marks were read. confirmCopies reads them again now that the
		// entries are written: either the purge sees the entries and keeps their blobs, or this call sees its
		// marks, removes the entries and fails.
		if err := a.confirmCopies(ctx, []MailboxID{boxes[i].ID}, list, boxes[i].ID, uids); err != nil {
			return n, err
		}
		n += len(uids)

		// Messages that have vanished with a pointer were never expunged, so no record leads to them.
		found, err := a.mailboxByID(boxes[i].ID).restoreLostMessages(ctx)
		n += found
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// selectRestorable returns, for each mailbox, the messages to restore to it among those expunged at or after
// the timestamp since. views[i] is the state of boxes[i]. Each blob is selected at most once.
func selectRestorable(boxes []MailboxInfo, views []*View, since uint64, marks purgeMarks) [][]Message {
	type location struct {
		box int
		msg Message
	}

	// A move also expunges the message, so an expunged message is lost only if no mailbox has its blob.
	live := map[BlobID]bool{}
	purged := map[BlobID]bool{}
	for i, v := range views {
		for _, m := range v.Messages.All() {
			live[m.Blob] = true
		}
		for _, m := range v.expunged.All() {
			purged[m.Blob] = purged[m.Blob] || marks.covers(boxes[i].ID, *m)
		}
	}

	// A message that was moved and then deleted has a record in each mailbox that it has passed through. It
	// returns only to the one that it left last.
	last := map[BlobID]location{}
	for i, v := range views {
		for _, m := range v.expunged.All() {
			// A copy that has raced with a purge is withdrawn by confirmCopies. That leaves a record without
			// the flag, which is newer than the marks, and must not bring the purged message back.
			mayBeWithdrawnCopy := purged[m.Blob] && !m.Flags.Has(Deleted)
			if marks.covers(boxes[i].ID, *m) || mayBeWithdrawnCopy {
				continue
			}
			if m.ModSeq >= max(since, last[m.Blob].msg.ModSeq) {
				last[m.Blob] = location{i, *m}
			}
		}
	}

	// Going through the mailboxes again keeps the messages in their original order. They lose the flag
	// Deleted, or the client's next EXPUNGE would remove them again.
	lists := make([][]Message, len(views))
	for i, v := range views {
		for _, m := range v.expunged.Slice() {
			if !live[m.Blob] && last[m.Blob] == (location{i, m}) {
				m.Flags = m.Flags.Apply(RemoveFlags, Deleted)
				lists[i] = append(lists[i], m)
			}
		}
	}
	return lists
}

// omitCollected removes the messages whose content is gone from list. An interrupted collection leaves their
// records behind, and a server with a longer retention would restore them.
func (a *Account) omitCollected(ctx context.Context, list []Message) ([]Message, error) {
	names := make([]string, len(list))
	for i, m := range list {
		names[i] = m.Blob.String()
	}
	slices.Sort(names)
	present, err := a.bucket.selectWithSummary(ctx, names...)
	return slices.DeleteFunc(list, func(m Message) bool {
		_, ok := slices.BinarySearch(present, m.Blob.String())
		return !ok
	}), err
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
			err := a.readBlob(ctx, v.Messages.At(i).Blob, io.Discard)
			if errors.Is(err, ErrNoMessage) || errors.Is(err, ErrDamaged) || isContentLost(err) {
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

// readBlob writes a whole message to w, without using the cache. Errors: those of ReadMessage.
func (a *Account) readBlob(ctx context.Context, blob BlobID, w io.Writer) error {
	s, err := a.readSummary(ctx, blob)
	if err != nil {
		return err
	}
	return a.ReadMessage(ctx, s, w)
}
