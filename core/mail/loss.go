package mail

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	s3client "granary/core/s3/client"
)

// The absence of a checkpoint pointer or of the tree is also the state of a new account. The functions in this file
// tell it from a loss before anything is deleted because of it. Source: DESIGN.md, "Lost items".

// listCheckpoints returns a pointer to each checkpoint object of a mailbox.
func (b *bucketClient) listCheckpoints(ctx context.Context, box MailboxID) (list []checkpointPointer, err error) {
	prefix := checkpointPrefix(box)
	for marker, more := "", true; more; more = marker != "" {
		page, err := b.s3.List(ctx, prefix, marker)
		if err != nil {
			return nil, err
		}
		for _, v := range page.Versions {
			if id, err := strconv.ParseUint(strings.TrimPrefix(v.Key, prefix), 16, 64); err == nil {
				list = append(list, checkpointPointer{ID: id, Size: v.Size})
			}
		}
		marker = page.NextKey
	}
	return list, nil
}

// deleteCheckpoints deletes all objects under statePrefix, or under one mailbox's checkpointPrefix.
func (b *bucketClient) deleteCheckpoints(ctx context.Context, prefix string) error {
	return b.eachObjectOlderThan(ctx, prefix, b.env.Wall().Add(clockSkewMax), b.deleteObject)
}

// viewWithoutCheckpoint returns the view of a mailbox that has no checkpoint, and nil for any other. fresh is as for
// lockAndRefresh.
func (m *Mailbox) viewWithoutCheckpoint(ctx context.Context, fresh bool) (*View, error) {
	if err := m.lockAndRefresh(ctx, fresh); err != nil {
		return nil, err
	}
	defer m.mutex.Unlock()
	if m.base.id != 0 {
		return nil, nil
	}
	return m.View(), nil
}

// findLostMessages returns the messages that the mailbox lacks because the store has lost its checkpoint pointer.
//
// A first checkpoint that is unfinished or has failed leaves an object without a pointer too. But no row is deleted
// before the pointer exists, so the log then still has all messages of that object.
func (m *Mailbox) findLostMessages(ctx context.Context) ([]Message, error) {
	if v, err := m.viewWithoutCheckpoint(ctx, false); v == nil {
		return nil, err
	}
	pointers, err := m.bucket.listCheckpoints(ctx, m.id)
	if err != nil {
		return nil, err
	}

	var newest *View
	for _, p := range pointers {
		c, err := m.loadCheckpoint(ctx, p)
		switch {
		case s3client.IsNotFound(err) || isDamaged(err): // nothing can be recovered from it
		case err != nil:
			return nil, err
		case newest == nil || c.view.HighestModSeq > newest.HighestModSeq:
			newest = c.view
		}
	}
	if newest == nil {
		return nil, nil
	}

	// The log is read after the objects, so that it has every row that their writers had seen.
	v, err := m.viewWithoutCheckpoint(ctx, true)
	if v == nil {
		return nil, err
	}
	known := map[BlobID]bool{}
	for _, msg := range v.storedMessages() {
		known[msg.Blob] = true
	}
	return slices.DeleteFunc(newest.Messages.Slice(), func(msg Message) bool { return known[msg.Blob] }), nil
}

// checkNoLostMessages returns ErrDamaged if findLostMessages finds any.
func (m *Mailbox) checkNoLostMessages(ctx context.Context) error {
	lost, err := m.findLostMessages(ctx)
	if err != nil {
		return err
	}
	if len(lost) == 0 {
		return nil
	}
	return fmt.Errorf("mailbox %d is %w: it has lost its checkpoint with %d messages; to bring them back, run "+
		"granary mail restore %s --since 1s", m.id, ErrDamaged, len(lost), m.owner.address)
}

// restoreLostMessages appends the messages that findLostMessages finds, and returns their number.
func (m *Mailbox) restoreLostMessages(ctx context.Context) (int, error) {
	lost, err := m.findLostMessages(ctx)
	if err != nil {
		return 0, err
	}
	if len(lost) == 0 {
		return 0, nil
	}
	uids, err := m.appenderFor(m.id).addEntries(ctx, entriesOf(lost), noop)
	if err == nil {
		err = m.writeCheckpoint(ctx) // the new pointer shows a backup that the loss is over
	}
	return len(uids), err
}

// checkSupersedes returns ErrDamaged if the snapshot newer lacks an item of the snapshot older, taken at the given
// time, that no server would have deleted.
func (b *bucketClient) checkSupersedes(ctx context.Context, newer, older *archiveFile, at time.Time) error {
	before, err := older.decodeProfile()
	if err != nil {
		return err
	}
	after, err := newer.decodeProfile()
	if err != nil {
		return err
	}
	// A restore, a promotion and a new account discard items on purpose.
	if before.Generation != after.Generation || !bytes.Equal(before.Salt, after.Salt) {
		return nil
	}

	present := map[[2]string]bool{}
	for _, e := range newer.items {
		present[[2]string{e.PK, e.SK}] = true
	}
	for _, e := range older.items {
		if present[[2]string{e.PK, e.SK}] {
			continue
		}
		isTree := e.PK == accountPartition && e.SK == treeKey
		lost := e.PK == keysPartition || isTree
		if id, ok := parseMailboxPartition(e.PK); ok && e.SK == pointerKey {
			// The purge of a mailbox deletes its pointer too, but leaves no checkpoint.
			remains, err := b.listCheckpoints(ctx, id)
			if err != nil {
				return err
			}
			lost = len(remains) > 0
		}
		if lost {
			return fmt.Errorf("the account is %w: it has lost the K2V item %s %s, so no snapshot was deleted: restore "+
				"the user with --at %s, or accept the loss with granary mail promote", ErrDamaged, e.PK, e.SK,
				at.Format(time.RFC3339Nano))
		}
	}
	return nil
}
