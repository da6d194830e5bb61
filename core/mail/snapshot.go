package mail

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
)

// The functions in this file copy all mailboxes of a user at once, without the user's keys and while they
// change. Source: DESIGN.md, "Backup and restore".

const (
	// mailboxIDBlock is the number of mailbox IDs that the profile reserves at a time. The first block is
	// implied.
	mailboxIDBlock = 32
	// mailboxIDMax bounds the work that a forged profile or partition key can cause.
	mailboxIDMax = 1 << 20
)

// reserveMailboxIDs records in the profile that mailbox IDs up to last may be in use. It must succeed before a
// tree with such an ID is stored.
func (a *Account) reserveMailboxIDs(ctx context.Context, last MailboxID) error {
	a.lock.Lock()
	reserved := max(a.profile.MailboxIDs, mailboxIDBlock)
	a.lock.Unlock()
	if last <= reserved {
		return nil
	}
	return a.updateProfile(ctx, func(p *profile) error {
		p.MailboxIDs = max(p.MailboxIDs, (last/mailboxIDBlock+1)*mailboxIDBlock)
		return nil
	})
}

// highestMailboxID returns an upper bound of a user's mailbox IDs. The partition keys matter only for replicas
// whose profile lags behind.
func highestMailboxID(p *profile, partitions []string) (MailboxID, error) {
	last := max(p.MailboxIDs, mailboxIDBlock)
	for _, pk := range partitions {
		if id, ok := parseMailboxPartition(pk); ok {
			last = max(last, id)
		}
	}
	if last > mailboxIDMax {
		return 0, fmt.Errorf("the account is %w: it has a mailbox with the ID %d", ErrDamaged, last)
	}
	return last, nil
}

// mailboxCopy is a mailbox as a backup has read it. The zero value has not been read yet.
type mailboxCopy struct {
	read       bool
	pointer    checkpointPointer
	checkpoint []byte // nil if there is none, or if it is missing from the bucket
	changes    []client.Item
	claims     []client.Item
}

// copyMailboxes adds the tree, and the log and checkpoint of each mailbox, to the snapshot f.
//
// A move adds a message to one mailbox before it expunges it from another, so reading each mailbox once could
// miss it in both. The mailboxes are therefore read in rounds, until a round has taken nothing but claims,
// which were then all read after every expunge in the snapshot.
func (b *bucketClient) copyMailboxes(ctx context.Context, f *archiveFile, partitions []string,
	r *TransferResult) error {
	var boxes []mailboxCopy // by ID, starting at 1
	var tree [][]client.Item
	err := b.retryOnConflict(ctx, func(int) (err error) {
		if tree, err = b.readBatch(ctx, itemSearch(accountPartition, treeKey)); err != nil {
			return err
		}
		p, _, err := b.readStoredProfile(ctx)
		if err != nil {
			return err
		}
		last, err := highestMailboxID(&p, partitions)
		if err != nil {
			return err
		}

		// A mailbox may have been created since the previous round.
		boxes = append(boxes, make([]mailboxCopy, max(0, int(last)-len(boxes)))...)
		settled := true
		for first := 0; first < len(boxes); first += requestConcurrency {
			part := boxes[first:min(first+requestConcurrency, len(boxes))]
			ok, err := b.readMailboxRound(ctx, MailboxID(first+1), part)
			settled = settled && ok
			if err != nil {
				return err
			}
		}
		if !settled {
			return errConflict
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read the mailboxes: %w", err)
	}

	f.addItems(accountPartition, tree[0])
	for i, box := range boxes {
		if err := box.addTo(f, MailboxID(i+1)); isDamaged(err) {
			r.addProblem(err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// addTo adds the mailbox to a snapshot. Errors: ErrDamaged, after it has added all that exists.
func (c *mailboxCopy) addTo(f *archiveFile, id MailboxID) error {
	f.addItems(mailboxPartition(id), slices.Concat(c.claims, c.changes))
	if c.pointer.ID == 0 {
		return nil
	}
	// No replica of the restored mailbox can hide a row, and the tokens in the checkpoint mean nothing there.
	c.pointer.Clean = true
	value, err := codec.Seal(kindPointer, 1, c.pointer)
	if err != nil {
		return err
	}
	f.addItems(mailboxPartition(id), []client.Item{{SortKey: pointerKey, Values: []client.Value{value}}})
	if c.checkpoint == nil {
		return errMissingCheckpoint(id)
	}
	f.objects = append(f.objects, archivedObject{checkpointObjectKey(id, c.pointer.ID), c.checkpoint})
	return nil
}

func errMissingCheckpoint(id MailboxID) error {
	return fmt.Errorf("mailbox %d is %w: its checkpoint is missing", id, ErrDamaged)
}

// readMailboxRound updates the copies of consecutive mailboxes, and reports whether it took nothing but claims.
// Rows count only if the pointer is the same before and after they were read: a newer checkpoint may have
// deleted some of them, and an even newer one would no longer list them as incorporated.
func (b *bucketClient) readMailboxRound(ctx context.Context, first MailboxID, boxes []mailboxCopy) (
	settled bool, err error) {
	before, err := b.readPointers(ctx, first, len(boxes))
	if err != nil {
		return false, err
	}
	rows, err := b.readLogs(ctx, first, len(boxes))
	if err != nil {
		return false, err
	}
	after, err := b.readPointers(ctx, first, len(boxes))
	if err != nil {
		return false, err
	}

	settled = true
	for i, p := range after {
		if before[i].ID != p.ID {
			settled = false
			continue
		}

		next := mailboxCopy{read: true, pointer: p}
		for _, item := range rows[i] {
			if strings.HasPrefix(item.SortKey, claimPrefix) {
				next.claims = append(next.claims, item)
			} else if item.SortKey != pointerKey {
				next.changes = append(next.changes, item)
			}
		}

		// The checkpoint and the changes from an earlier round are kept, and only the claims are renewed.
		// Taking newer changes could add an expunge, which would require yet another round.
		if boxes[i].read && boxes[i].pointer.ID == p.ID {
			boxes[i].claims = next.claims
			continue
		}

		// If the checkpoint has been replaced, the next round finds a different pointer.
		if next.checkpoint, err = b.readCheckpointObject(ctx, first+MailboxID(i), p); err != nil {
			return false, err
		}
		boxes[i], settled = next, settled && p.ID == 0 && len(next.changes) == 0
	}
	return settled, nil
}

// readLogs returns the items of n consecutive mailboxes.
func (b *bucketClient) readLogs(ctx context.Context, first MailboxID, n int) ([][]client.Item, error) {
	searches := make([]client.Search, n)
	for i := range searches {
		searches[i].PK = mailboxPartition(first + MailboxID(i))
	}
	return b.readBatch(ctx, searches...)
}

// readPointers returns the checkpoint pointers of n consecutive mailboxes.
func (b *bucketClient) readPointers(ctx context.Context, first MailboxID, n int) ([]checkpointPointer, error) {
	searches, pointers := make([]client.Search, n), make([]checkpointPointer, n)
	for i := range searches {
		searches[i] = itemSearch(mailboxPartition(first+MailboxID(i)), pointerKey)
	}
	found, err := b.readBatch(ctx, searches...)
	for i := 0; err == nil && i < n; i++ {
		pointers[i], err = decodeUnencrypted[checkpointPointer](firstLiveValue(found[i]...), kindPointer)
	}
	return pointers, err
}

// readCheckpointObject returns the encrypted checkpoint that p refers to, or nil if it does not exist.
func (b *bucketClient) readCheckpointObject(ctx context.Context, id MailboxID, p checkpointPointer) ([]byte, error) {
	if p.ID == 0 || p.Size <= 0 || p.Size > plaintextMax {
		return nil, nil
	}
	data, err := b.getObjectRange(ctx, checkpointObjectKey(id, p.ID), 0, p.Size)
	if hasErrorCode(err, "NoSuchKey") {
		return nil, nil
	}
	return data, err
}
