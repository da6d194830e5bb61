package mail

import (
	"context"
	"fmt"
)

// deletionSet identifies deletions by their records, and so independently of any clock. The zero value is empty.
type deletionSet struct {
	mailboxes map[MailboxID]bool
	expunges  map[MailboxID]UIDSet
}

// PurgeDeleted permanently deletes the messages that were expunged, or whose mailboxes were deleted, before the call.
// It returns their number, and works in a full store. It must not overlap with a backup or a restore of the account.
//
// Source: DESIGN.md, "A full store".
func (a *Account) PurgeDeleted(ctx context.Context) (int, error) {
	if err := a.checkResumed(); err != nil {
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

	// A node that was restored since the first check may have served mailboxes that lack some references.
	if err := a.checkResumed(); err != nil {
		return 0, err
	}
	return a.deleteExpiredMessages(ctx, scan)
}

// beginPurge returns the account's deletions. It backdates those of mailboxes, so that they cannot be restored without
// their content. Their records must still outlast any collection that is running.
func (a *Account) beginPurge(ctx context.Context) (deletionSet, error) {
	set := deletionSet{mailboxes: map[MailboxID]bool{}, expunges: map[MailboxID]UIDSet{}}
	var boxes []MailboxInfo
	err := a.updateTree(ctx, func(t *mailboxTree) error {
		clear(set.mailboxes)
		for i, d := range t.Deleted {
			t.Deleted[i].At = min(d.At, a.retentionStart().Add(gcTimeout).Unix())
			set.mailboxes[d.Info.ID] = true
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
	}
	return set, nil
}

// checkNotPurged returns ErrNoMessage if the content of an expunged message is gone. It modifies the list.
func (a *Account) checkNotPurged(ctx context.Context, expunged []Message) error {
	if len(expunged) == 0 {
		return nil
	}
	present, err := a.omitCollected(ctx, expunged)
	if err == nil && len(present) < len(expunged) {
		return fmt.Errorf("%w: it was expunged and purged", ErrNoMessage)
	}
	return err
}
