package mail

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"granary/core/lib/codec"
)

// The content of a message is a blob, which all copies of the message share. Expunging a message leaves a
// record in its mailbox, and a deleted mailbox stays in the account's tree of mailboxes. Both retain their
// blobs for a while, so that they can be restored. A purge ends that retention early: it chooses the existing
// deletions, scans all mailboxes, and deletes the blobs that nothing else refers to.

// deletionSet identifies deletions by their records, and so independently of any clock. The zero value is empty.
type deletionSet struct {
	mailboxes map[MailboxID]bool
	expunges  map[MailboxID]UIDSet
}

// purgeMarks has an entry for each mailbox whose deletions a purge has chosen, with the highest ModSeq among its
// expunges. A purge stores the marks before its scan, and a copy reads them after it has written its entries. Either
// the scan finds the copy, or the copy finds the mark.
type purgeMarks map[MailboxID]uint64

// purgeCounter is the entry of purgeMarks that counts purges, so that a backup notices each. No mailbox has this ID.
const purgeCounter MailboxID = 0

// covers reports whether a purge has ended the retention of an expunged message.
func (p purgeMarks) covers(box MailboxID, expunged Message) bool { return expunged.ModSeq <= p[box] }

var errPurged = fmt.Errorf("%w: it was deleted and purged", ErrNoMessage)

// PurgeDeleted permanently deletes the messages that were expunged, or whose mailboxes were deleted, before the call.
// It returns their number, and works in a full store.
//
// Source: DESIGN.md, "A full store".
func (a *Account) PurgeDeleted(ctx context.Context) (int, error) {
	if err := a.config.CheckResumed(); err != nil {
		return 0, err
	}

	// The deletions are chosen before the scan. A message that changes its mailbox during the scan can be missed in
	// both, but is then retained by its new record in the source.
	purged, err := a.beginPurge(ctx)
	if err != nil {
		return 0, err
	}
	scan, err := a.scanAccount(ctx, purged)
	if err != nil {
		return 0, err
	}
	return a.deleteExpiredMessages(ctx, scan)
}

// beginPurge marks and returns the account's deletions. It backdates those of mailboxes, so that they cannot be
// restored without their content. Their records must still outlast any collection that is running.
func (a *Account) beginPurge(ctx context.Context) (deletionSet, error) {
	set := deletionSet{mailboxes: map[MailboxID]bool{}, expunges: map[MailboxID]UIDSet{}}
	var boxes []MailboxInfo
	marks := purgeMarks{}
	err := a.updateTree(ctx, func(t *mailboxTree) error {
		clear(set.mailboxes)
		clear(marks)
		for i, d := range t.Deleted {
			t.Deleted[i].At = min(d.At, a.retentionStart().Add(gcTimeout).Unix())
			set.mailboxes[d.Info.ID] = true
			marks[d.Info.ID] = 0
		}
		boxes = t.existingMailboxes()
		return nil
	})
	if err != nil {
		return set, err
	}

	for _, box := range boxes {
		v, err := a.privateMailbox(box.ID).Sync(ctx)
		if err != nil {
			return set, err
		}
		set.expunges[box.ID] = uidsOf(v.expunged.Slice())
		for _, m := range v.expunged.All() {
			marks[box.ID] = max(marks[box.ID], m.ModSeq)
		}
	}
	return set, a.raisePurgeMarks(ctx, marks)
}

// raisePurgeMarks merges marks into the stored ones.
func (a *Account) raisePurgeMarks(ctx context.Context, marks purgeMarks) error {
	return a.bucket.updateItem(ctx, accountPartition, purgedKey, func(old []byte) ([]byte, error) {
		stored, err := decodeUnencrypted[purgeMarks](old, kindPurged)
		if err != nil {
			return nil, err
		}
		for _, id := range slices.Sorted(maps.Keys(stored)) {
			marks[id] = max(marks[id], stored[id])
		}
		marks[purgeCounter] = stored[purgeCounter] + 1
		return codec.Seal(kindPurged, 1, marks)
	})
}

func (a *Account) readPurgeMarks(ctx context.Context) (purgeMarks, error) {
	marks, _, err := readUnencrypted[purgeMarks](ctx, a.bucket, accountPartition, purgedKey, kindPurged)
	return marks, err
}

// confirmCopies must follow the addition of list to a mailbox under the given UIDs. If a purge may delete the content
// of any of the messages, it removes all copies again. sources are the mailboxes that have the originals.
//
// Errors: ErrNoMessage. Cost: one round trip, or three if a source has ever been purged.
func (a *Account) confirmCopies(ctx context.Context, sources []MailboxID, list []Message, to MailboxID,
	uids []UID) error {
	if len(uids) == 0 {
		return nil
	}
	purged, err := a.isAnyPurged(ctx, sources, list)
	if err != nil {
		return err
	}
	if !purged {
		return nil
	}
	return errors.Join(errPurged, a.revertAddition(ctx, to, uids, RemoveFlags))
}

// isAnyPurged reports whether a purge may delete the blob of any message in list. The caller has just written
// copies of these messages, and sources are the mailboxes that they came from.
func (a *Account) isAnyPurged(ctx context.Context, sources []MailboxID, list []Message) (bool, error) {
	// If no source has a mark yet, any purge of them scans later, finds the copies and keeps their blobs.
	marks, err := a.readPurgeMarks(ctx)
	isMarked := func(id MailboxID) bool {
		_, ok := marks[id]
		return ok
	}
	if err != nil {
		return false, err
	}
	if !slices.ContainsFunc(sources, isMarked) {
		return false, nil
	}

	// Marks are never removed, so this one may be from a purge that has nothing to do with these messages.
	// The current state of the originals decides.
	t, err := a.readTree(ctx)
	if err != nil {
		return false, err
	}

	live := map[BlobID]bool{}
	purged := map[BlobID]bool{}
	hasDeletedSource := false
	for _, id := range sources {
		if !slices.ContainsFunc(t.Names, func(box MailboxInfo) bool { return box.ID == id }) {
			// A deleted mailbox is purged as a whole, so any of the messages may be affected.
			hasDeletedSource = true
			continue
		}
		v, err := a.mailboxByID(id).Sync(ctx)
		if err != nil {
			return false, err
		}

		// A UID can name another message in each source, so the findings are recorded under the blob that was
		// found.
		for _, m := range list {
			if i, ok := v.Messages.Find(m.UID); ok {
				live[v.Messages.At(i).Blob] = true
			} else if i, ok := v.expunged.Find(m.UID); ok && marks.covers(id, *v.expunged.At(i)) {
				purged[v.expunged.At(i).Blob] = true
			}
		}
	}

	// An original that is still in a mailbox protects its blob, whatever has happened to other records of it.
	isPurged := func(m Message) bool { return !live[m.Blob] && (purged[m.Blob] || hasDeletedSource) }
	return slices.ContainsFunc(list, isPurged), nil
}

// checkNotPurged returns ErrNoMessage if the content of an expunged message is gone. It modifies the list.
func (a *Account) checkNotPurged(ctx context.Context, expunged []Message) error {
	if len(expunged) == 0 {
		return nil
	}
	present, err := a.omitCollected(ctx, expunged)
	if err == nil && len(present) < len(expunged) {
		return errPurged
	}
	return err
}
