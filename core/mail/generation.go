package mail

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
)

// An account that is restored or promoted has lost the end of its history, and would reuse the UIDs and MODSEQs
// in it. It therefore starts a new generation, in which every mailbox has a new UIDVALIDITY. The operator
// cannot change the encrypted tree, so the generation is recorded in the profile, and readers of the tree
// apply it.

// generationMargin is how far the UIDVALIDITYs of a new generation are ahead of the clock, in seconds. Those of
// the lost history can be ahead too, because of clock skew and of mailboxes that were created in a burst.
const generationMargin = 24 * 60 * 60

// markRestored starts a new generation of the account.
func (p *profile) markRestored(now time.Time) { p.Generation = max(p.Generation+1, now.Unix()) }

// enterGeneration gives every mailbox a new UIDVALIDITY if the tree is from before the profile's generation.
// All servers compute the same values, so these need not be stored until the tree changes. It also skips the
// mailbox IDs under which the lost history may have left rows.
func (t *mailboxTree) enterGeneration(p *profile) {
	if t.Generation >= p.Generation {
		return
	}
	t.Generation, t.LastID = p.Generation, max(t.LastID, p.MailboxIDs)
	t.LastValidity = max(t.LastValidity, uint32(p.Generation+generationMargin))
	for _, box := range t.existingMailboxes() {
		t.LastValidity++
		t.ensureName(box.Name).UIDValidity = t.LastValidity
	}
}

// errRetired means that this server has discarded its state of the user. The next login or delivery loads it anew.
var errRetired = errors.New("the account has been restored, replaced or removed; log in again")

// checkGeneration retires this server's state of the user if the stored profile p belongs to a different generation,
// or to a different account in the same bucket. The caller must hold server.lock.
//
// Errors: errRetired.
func (u *user) checkGeneration(p *profile) error {
	if u.firstProfile == nil {
		u.firstProfile = p
	}
	// The salt is random and never changes, so it identifies the account.
	if p.Generation != u.firstProfile.Generation || !bytes.Equal(p.Salt, u.firstProfile.Salt) {
		u.retire()
	}
	if u.retired {
		return errRetired
	}
	return nil
}

// retire discards this server's state of the user, including its content key, and ends the sessions. The caller
// must hold server.lock.
func (u *user) retire() {
	u.retired = true
	u.profile = &profile{}
	u.profileExpiry = 0
	if u.users[u.bucket.name] == u {
		delete(u.users, u.bucket.name)
	}
	if a := u.account; a != nil {
		u.cache.removeAccount(a)
		for _, id := range slices.Sorted(maps.Keys(a.mailboxes)) {
			a.mailboxes[id].markDeleted()
		}
		u.account = nil
	}
}

// Promote turns buckets that bucket replication has filled into working accounts, without the users' keys.
// Replication must have stopped. Every mailbox gets a new UIDVALIDITY. With Config.Bucket, it promotes only
// that user.
//
// A replica may lack a content key that its newest log rows need. Promote deletes such rows, which would make
// their mailbox unreadable, and reports them and any missing checkpoint as Problems.
func (s *Store) Promote(ctx context.Context) ([]TransferResult, error) {
	_, users, err := s.directory.readDirectory(ctx)
	for i := range users {
		users[i].addProblem(s.newBucket(users[i].Bucket).promoteUser(ctx, &users[i]))
	}
	return users, err
}

func (b *bucketClient) promoteUser(ctx context.Context, r *TransferResult) error {
	p, _, err := b.readStoredProfile(ctx)
	if err != nil {
		return err
	}

	r.Address = p.Address
	partitions, err := b.listPartitions(ctx)
	if err != nil {
		return err
	}

	last, err := highestMailboxID(&p, partitions)
	if err != nil {
		return err
	}

	err = b.updateItem(ctx, accountPartition, profileKey, func(old []byte) ([]byte, error) {
		p, err := decodeProfile(old)
		if err != nil {
			return old, err
		}
		if old == nil {
			return old, nil
		}
		p.MailboxIDs = max(p.MailboxIDs, last)
		p.markRestored(b.env.Wall())
		return codec.Seal(kindProfile, 1, p)
	})

	for first := MailboxID(1); err == nil && first <= last; first += mailboxIDBlock {
		err = b.repairReplicatedMailboxes(ctx, first, r)
	}
	return err
}

// repairReplicatedMailboxes makes the mailboxIDBlock mailboxes from the ID first on readable, as far as
// possible, in a bucket that replication has filled. It reports every loss in r.
//
// A mailbox consists of a checkpoint object, a pointer that names it, and a log of rows with later changes.
// Rows and checkpoints are encrypted with content keys, which are stored in the same bucket. Replication
// copies all of these independently, so it may have stopped after a row but before its key, or after a
// pointer but before its checkpoint.
func (b *bucketClient) repairReplicatedMailboxes(ctx context.Context, first MailboxID, r *TransferResult) error {
	logs, err := b.readLogs(ctx, first, mailboxIDBlock)
	if err != nil {
		return err
	}

	// The keys are read after the rows, so that no row is deleted which a running server has just written.
	keys, err := b.readBatch(ctx, client.Search{PK: keysPartition})
	if err != nil {
		return err
	}

	hasKey := map[string]bool{}
	for _, item := range keys[0] {
		hasKey[item.SortKey] = true
	}

	// An encrypted value begins with the ID of its key, so this test needs no password.
	lacksKey := func(sealed []byte) bool { return len(sealed) >= len(keyID{}) && !hasKey[keyID(sealed).String()] }
	for i, items := range logs {
		id := first + MailboxID(i)
		var unreadable []client.BatchWrite
		for _, item := range items {
			// One row that cannot be decrypted makes its whole mailbox unreadable. A malformed row stays,
			// since nothing shows that its key is missing.
			if item.SortKey != pointerKey {
				if row, err := decodeRow(item); err == nil && lacksKey(row.Sealed) {
					unreadable = append(unreadable,
						client.BatchWrite{PK: mailboxPartition(id), SK: item.SortKey, Token: &item.Token})
				}
				continue
			}

			// An unusable checkpoint is only reported. Deleting its pointer would hide the loss of all
			// messages in it.
			p, err := decodeUnencrypted[checkpointPointer](firstLiveValue(item), kindPointer)
			if err != nil {
				return err
			}
			if data, err := b.readCheckpointObject(ctx, id, p); err != nil {
				return err
			} else if p.ID != 0 && (data == nil || lacksKey(data)) {
				r.addProblem(errMissingCheckpoint(id))
			}
		}

		// A write without a value is a deletion. Its token confines it to the state that was read above.
		if err := b.insertAll(ctx, unreadable); err != nil {
			return err
		} else if len(unreadable) > 0 {
			r.addProblem(fmt.Errorf("mailbox %d: dropped %d changes whose key was not replicated", id, len(unreadable)))
		}
	}
	return nil
}
