package mail

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
)

// Each user's account is stored in one bucket, as S3 objects and as items of the key-value store K2V. Terms
// used in this file:
//
//   - The profile is the item that makes a bucket an account. Without it, nobody can log in or deliver mail.
//     Servers cache it for cacheTTL.
//   - A message consists of an object with its content and an item with its summary.
//   - The tree lists the mailboxes. Each mailbox consists of a checkpoint object and a log of items.
//   - A delivery receipt records that the user has received a message, so that the sender's retry is skipped.

// staleWriteWindow is how long a server may go on writing to an account after its profile was deleted.
const staleWriteWindow = cacheTTL + requestTimeout

// RestoreOptions selects what Restore restores. The zero value selects the newest snapshot of all users.
type RestoreOptions struct {
	At      time.Time // use the newest snapshots that are not later than this
	Address string    // restore only the user with this primary address
	// NewCluster states that no server has used this store yet, although its buckets may exist.
	NewCluster bool
	// Later has the archives that were written after this one, the newest first.
	Later []Archive
}

// Restore recreates users from an archive, without their keys. With Config.Bucket, it restores only that
// bucket. Every restored mailbox has a new UIDVALIDITY, since it may reuse UIDs and MODSEQs that were issued
// after the snapshot.
//
// A user whose address or account is missing gets back the aliases that the snapshot lists, except those that
// now belong to others, which are reported as Problems. All other users keep the aliases that they have.
//
// A password that a later snapshot lacks or has changed is revoked, and so are all of a user who was removed later.
//
// Restore never changes an existing account. Such an account has a result without a Snapshot. An interrupted
// call can be repeated; until an account is complete, nobody can log in to it and deliveries fail temporarily.
//
// Unless the store has never had mail, Restore waits 90 seconds before it fills the first account.
//
// Errors: ErrNoUser if the archive has no snapshot of the directory, or that lacks the address.
func (s *Store) Restore(ctx context.Context, archive Archive, o RestoreOptions) ([]TransferResult, error) {
	later, err := s.readLaterState(ctx, archive, o)
	if err != nil {
		return nil, err
	}
	users, lacksAccount := []TransferResult{{Bucket: s.config.Bucket}}, []bool{true}
	mustWait := true
	if s.config.Bucket == "" {
		_, err := s.newBucket(DirectoryBucket).readBatch(ctx, itemSearch(accountPartition, profileKey))
		mustWait = !isNoSuchBucket(err) && !o.NewCluster
		if users, lacksAccount, err = s.directory.restoreDirectory(ctx, archive, o); err != nil {
			return nil, err
		}
	}

	// A user may have been removed just now. A server that has not noticed would write to the restored account
	// with a content key that the snapshot lacks, and make the mailbox unreadable. One wait covers all users,
	// because all were found missing before it.
	waitForServers := func() error {
		if !mustWait {
			return nil
		}
		err := s.env.Sleep(ctx, staleWriteWindow)
		mustWait = err != nil
		return err
	}

	for i := range users {
		if lacksAccount[i] {
			r := &users[i]
			r.addProblem(s.newBucket(r.Bucket).restoreUser(ctx, archive, o.At, later, waitForServers, r))
		}
	}
	return users, nil
}

// readSnapshot returns the newest snapshot of a bucket that is not later than limit, and its time.
func readSnapshot(ctx context.Context, archive Archive, bucket string, limit time.Time) (*archiveFile, time.Time,
	error) {
	times, err := ListSnapshots(ctx, archive, bucket)
	times = slices.DeleteFunc(times, func(at time.Time) bool { return !limit.IsZero() && at.After(limit) })
	if err != nil {
		return nil, time.Time{}, err
	} else if len(times) == 0 {
		return nil, time.Time{}, fmt.Errorf("%w: the backup has no suitable snapshot of the bucket %s", ErrNoUser,
			bucket)
	}
	at := times[len(times)-1]
	f, err := readArchiveFile(ctx, archive, snapshotFile(bucket, at))
	return f, at, err
}

// ensureBucket creates the bucket unless it exists. An existing one may belong to the user.
func (b *bucketClient) ensureBucket(ctx context.Context) error {
	if _, err := b.readBatch(ctx, itemSearch(accountPartition, profileKey)); !isNoSuchBucket(err) {
		return err
	}
	if err := b.s3.CreateBucket(ctx); !hasErrorCode(err, "BucketAlreadyOwnedByYou") {
		return err
	}
	return nil
}

// restoreUser fills a user's bucket from the newest snapshot that is not later than limit, unless the bucket
// holds an account. It calls beforeWriting before it changes anything, and describes its work in r.
func (b *bucketClient) restoreUser(ctx context.Context, archive Archive, limit time.Time, later laterState,
	beforeWriting func() error, r *TransferResult) error {
	// The steps below delete mailboxes, so they require a definite answer that there is no account.
	if p, _, err := b.readStoredProfile(ctx); err == nil {
		r.Address = p.Address
		return nil
	} else if !errors.Is(err, ErrNoUser) && !isNoSuchBucket(err) {
		return err
	}

	f, at, err := readSnapshot(ctx, archive, b.name, limit)
	if err != nil {
		return err
	}

	// The profile is held back until the end. An interrupted restore thus leaves no account that could be
	// used while it is incomplete, and the next call starts over.
	p, err := f.decodeProfile()
	if err != nil {
		return err
	}
	if err := later.revokeChangedPasswords(ctx, &p, at, r); err != nil {
		return err
	}
	f.items = slices.DeleteFunc(f.items, isProfileEntry)

	// A backup reads the receipts after the mailboxes, so it may have the receipt of a message that it lacks.
	// That receipt would make the account discard the sender's retry.
	f.items = slices.DeleteFunc(f.items, func(e client.Entry) bool {
		return e.PK == receiptPartition && strings.HasPrefix(e.SK, deliveryReceiptPrefix)
	})

	// Servers that still have the profile of a removed account in their cache must have stopped writing.
	if err := beforeWriting(); err != nil {
		return err
	}
	if err := b.ensureBucket(ctx); err != nil {
		return err
	}

	// As in a delivery, the messages are stored before the mailboxes that refer to them.
	if err := b.restoreMessages(ctx, archive, f.messages, r); err != nil {
		return err
	}
	if err := b.restoreMailboxItems(ctx, f, &p); err != nil {
		return err
	}

	// The account will reuse UIDs that were issued after the snapshot. markRestored gives all mailboxes a new
	// UIDVALIDITY, which makes IMAP clients discard their caches. The write requires that there is still no
	// profile, so it cannot replace one that was created meanwhile.
	p.markRestored(b.env.Wall())
	value, err := codec.Seal(kindProfile, 1, p)
	if err == nil {
		_, err = b.compareAndSwap(ctx, accountPartition, profileKey, "", value)
	}
	if err == nil {
		r.Address = p.Address
		r.Snapshot = at
	}
	return err
}

// restoreMessages stores the messages that the bucket lacks. Damaged ones are reported in r, and skipped.
func (b *bucketClient) restoreMessages(ctx context.Context, archive Archive, blobs []string, r *TransferResult) error {
	objects, err := b.listMessageObjects(ctx)
	if err != nil {
		return err
	}

	// An object does not imply its summary, because the bucket may have lost only its K2V items.
	present, err := b.selectWithSummary(ctx, slices.Sorted(maps.Keys(objects))...)
	if err != nil {
		return err
	}

	r.Messages = len(blobs)
	blobs = slices.DeleteFunc(blobs, func(blob string) bool {
		_, ok := slices.BinarySearch(present, blob)
		return ok
	})
	damage := make([]error, len(blobs))
	err = b.transferEach(ctx, len(blobs), func(ctx context.Context, i int) error {
		f, err := readArchiveFile(ctx, archive, messageFile(b.name, blobs[i]))
		if isDamaged(err) {
			damage[i] = err
			return nil
		} else if err != nil {
			return err
		}
		return b.storeArchiveFile(ctx, f)
	})
	if err != nil {
		return err
	}

	for _, err := range damage {
		r.addProblem(err)
		if err == nil {
			r.Copied++
		}
	}
	return nil
}

// restoreMailboxItems stores the items and checkpoints of a snapshot. It first deletes the tree, the logs and
// the checkpoints that the lost account or an interrupted restore of a different snapshot may have left, and raises
// p.MailboxIDs above all of them.
func (b *bucketClient) restoreMailboxItems(ctx context.Context, f *archiveFile, p *profile) error {
	partitions, err := b.listPartitions(ctx)
	if err != nil {
		return err
	}

	for _, e := range f.items {
		partitions = append(partitions, e.PK)
	}
	if p.MailboxIDs, err = highestMailboxID(p, partitions); err != nil {
		return err
	}

	leftovers := []client.DeleteRange{{PK: accountPartition, Start: treeKey, SingleItem: true}}
	for id := range p.MailboxIDs {
		leftovers = append(leftovers, client.DeleteRange{PK: mailboxPartition(id + 1)})
	}

	for part := range slices.Chunk(leftovers, requestConcurrency) {
		request, cancel := b.env.WithTimeout(ctx, requestTimeout)
		_, err := b.k2v.DeleteBatch(request, part)
		cancel()
		if err != nil {
			return err
		}
	}
	if err := b.deleteCheckpoints(ctx, statePrefix); err != nil {
		return err
	}
	return b.retryTransfer(ctx, func() error { return b.storeArchiveFile(ctx, f) })
}

// storeArchiveFile writes the items of f to the bucket, and then its objects.
func (b *bucketClient) storeArchiveFile(ctx context.Context, f *archiveFile) error {
	for part := range slices.Chunk(f.items, 500) {
		if err := b.bulkK2V(4*requestTimeout).Replace(ctx, part); err != nil {
			return err
		}
	}
	for _, o := range f.objects {
		if err := b.putObject(ctx, o.key, o.content); err != nil {
			return err
		}
	}
	return nil
}
