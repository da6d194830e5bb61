package mail

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/rt"
	s3client "granary/core/s3/client"
)

// transferConcurrency is the number of messages that a backup or restore transfers, and holds in memory, at a
// time.
const transferConcurrency = 8

// transferBackoff is the delay between the transferAttempts of one step of a backup or restore.
var transferBackoff = rt.Backoff{Min: time.Second, Max: 4 * time.Second}

const transferAttempts = 3

// TransferResult is the outcome of a backup, restore or promotion for one user.
type TransferResult struct {
	Address  string    `json:"address"`
	Bucket   string    `json:"bucket"`
	Snapshot time.Time `json:"snapshot,omitzero"` // that was written or restored; zero if there is none
	Messages int       `json:"messages"`          // in the snapshot, including retained deleted ones
	Copied   int       `json:"copied"`            // messages that had to be transferred
	// Problems describes the errors. If Snapshot is set, they concern only single messages, mailboxes or
	// aliases, or the removal of old snapshots.
	Problems []string `json:"problems,omitempty"`
	// Notes describes what a restore did and did not do for a user whose account exists, and names the messages
	// that a backup found incomplete because their delivery was running or had failed.
	Notes []string `json:"notes,omitempty"`
	// AddressRestored reports that a restore has added the user's address to the directory.
	AddressRestored bool `json:"address_restored,omitempty"`
}

func (r *TransferResult) addProblem(err error) {
	if err != nil {
		r.Problems = append(r.Problems, err.Error())
	}
}

func isDamaged(err error) bool { return errors.Is(err, ErrDamaged) }

// BackUp writes a snapshot of the directory and of each user's mail to an archive, while the store is in use.
// It needs no user's key, and transfers only the messages that the archive lacks. If keep is positive, it then
// removes all but that many snapshots of each user. With Config.Bucket, it backs up only that user.
//
// A snapshot contains every message and change that was acknowledged before the call. A user whose backup
// fails, or has Problems, keeps the earlier snapshots, and does not hold up the others.
//
// Source: DESIGN.md, "Backup and restore".
func (s *Store) BackUp(ctx context.Context, archive Archive, keep int) ([]TransferResult, error) {
	at := s.env.Wall().UTC().Truncate(time.Millisecond)
	directory, users, err := s.directory.readDirectory(ctx)
	if err != nil {
		return nil, err
	}

	// Snapshots are ordered by their dates. After the clock was set back, a new one would be pruned as the oldest.
	earlier, err := ListSnapshots(ctx, archive, cmp.Or(s.config.Bucket, DirectoryBucket))
	if err != nil {
		return nil, err
	}
	if n := len(earlier); n > 0 && !at.After(earlier[n-1]) {
		at = earlier[n-1].Add(time.Millisecond)
	}

	for i := range users {
		r := &users[i]
		r.addProblem(s.newBucket(r.Bucket).backUpUser(ctx, archive, at, r))
	}

	// The snapshot of the directory completes the backup, so nothing is pruned before it is stored.
	if directory != nil {
		name := snapshotFile(DirectoryBucket, at)
		err = archive.Put(ctx, name, directory.encode(name))
	}
	if err != nil {
		return users, err
	}
	if keep <= 0 {
		return users, nil
	}

	hasProblems := false
	for i := range users {
		r := &users[i]
		if len(r.Problems) == 0 { // an older snapshot may have what this one lacks
			r.addProblem(s.pruneSnapshots(ctx, archive, r.Bucket, keep))
		}
		hasProblems = hasProblems || len(r.Problems) > 0
	}

	// A user's older snapshot can be restored only with a snapshot of the directory that is at least as old.
	if directory == nil || hasProblems {
		return users, nil
	}
	return users, pruneDirectorySnapshots(ctx, archive, keep)
}

// OwnsObject reports whether an object in a user's bucket belongs to the account. BackUp covers these objects and all
// K2V items, but no other objects.
func OwnsObject(key string) bool {
	return strings.HasPrefix(key, rawPrefix) || strings.HasPrefix(key, statePrefix) ||
		strings.HasPrefix(key, indexPrefix)
}

// readDirectory returns all items of the directory and the users in it. With Config.Bucket, there is no
// directory and one user.
func (d *directory) readDirectory(ctx context.Context) (*archiveFile, []TransferResult, error) {
	if d.config.Bucket != "" {
		return nil, []TransferResult{{Bucket: d.config.Bucket}}, nil
	}
	b, directory := d.newBucket(DirectoryBucket), &archiveFile{}
	partitions, err := b.listPartitions(ctx, addressPartition)
	if err == nil {
		err = b.copyPartitions(ctx, directory, partitions...)
	}
	if isNoSuchBucket(err) {
		return nil, nil, fmt.Errorf("mail has no users yet: %w", err)
	} else if err != nil {
		return nil, nil, err
	}
	saved, err := decodeSavedDirectory(directory)
	return directory, saved.users, err
}

// listPartitions returns the partition keys in the index, which lags behind, and the given ones, sorted.
func (b *bucketClient) listPartitions(ctx context.Context, known ...string) ([]string, error) {
	keys, err := b.bulkK2V(requestTimeout).ListPartitionKeys(ctx)
	return slices.Compact(slices.Sorted(slices.Values(append(keys, known...)))), err
}

// copyPartitions adds the items of partitions to f, reading one partition after the other.
func (b *bucketClient) copyPartitions(ctx context.Context, f *archiveFile, partitions ...string) error {
	for _, pk := range partitions {
		found, err := b.readBatch(ctx, client.Search{PK: pk})
		if err != nil {
			return err
		}
		f.addItems(pk, found[0])
	}
	return nil
}

// backUpUser writes a snapshot of a user's bucket. Everything in the bucket is stored before anything that
// refers to it, so the backup reads in the opposite order: mailboxes, messages, content keys, profile.
func (b *bucketClient) backUpUser(ctx context.Context, archive Archive, at time.Time, r *TransferResult) error {
	began, f := b.env.Wall().Unix(), &archiveFile{}

	partitions, err := b.listPartitions(ctx, accountPartition, receiptPartition)
	if err != nil {
		return err
	}
	if err := b.copyMail(ctx, archive, f, partitions, r); err != nil {
		return err
	}

	if elapsed := time.Duration(b.env.Wall().Unix()-began) * time.Second; elapsed > b.config.KeepDeleted {
		return fmt.Errorf("the backup took %v, so that messages may have been garbage collected meanwhile: "+
			"run it again, which copies only new messages", elapsed)
	}

	rest := &archiveFile{}
	if err := b.copyPartitions(ctx, rest, slices.DeleteFunc(partitions, isCopiedSeparately)...); err != nil {
		return err
	}
	for _, e := range rest.items {
		isTreeOrProfile := e.PK == accountPartition && (e.SK == treeKey || e.SK == profileKey)
		if !isTreeOrProfile {
			f.items = append(f.items, e)
		}
	}

	if err := b.copyPartitions(ctx, f, keysPartition); err != nil {
		return err
	}
	p, stored, err := b.readStoredProfile(ctx)
	if err != nil {
		return err
	}
	f.addItems(accountPartition, stored)

	name := snapshotFile(b.name, at)
	if err := b.retryTransfer(ctx, func() error { return archive.Put(ctx, name, f.encode(name)) }); err != nil {
		return err
	}
	r.Address, r.Snapshot = p.Address, at
	return b.reportMissingSummaries(ctx, archive, f.withoutSummary, r)
}

// copyMail adds the mailboxes and their messages to the empty snapshot f. It starts again if a purge has begun
// meanwhile, which may have deleted messages that the copied mailboxes contain.
func (b *bucketClient) copyMail(ctx context.Context, archive Archive, f *archiveFile, partitions []string,
	r *TransferResult) error {
	for range transferAttempts {
		before, err := b.readBatch(ctx, itemSearch(accountPartition, purgedKey))
		if err != nil {
			return err
		}
		if err := b.copyMailboxes(ctx, f, partitions, r); err != nil {
			return err
		}
		if err := b.copyMessages(ctx, archive, f, r); err != nil {
			return err
		}
		after, err := b.readBatch(ctx, itemSearch(accountPartition, purgedKey))
		if err != nil {
			return err
		}
		if bytes.Equal(firstLiveValue(before[0]...), firstLiveValue(after[0]...)) {
			return nil
		}

		// Pruning finds the archive's messages only through the snapshots that list them.
		*f = archiveFile{messages: f.messages}
		r.Problems = nil
		r.Notes = nil
	}
	return errors.New("mail was purged repeatedly during the backup: run it again")
}

// isCopiedSeparately reports whether a backup handles a partition of a user's bucket in a step of its own, or
// omits it because it can be rebuilt. All other partitions are copied as they are.
func isCopiedSeparately(pk string) bool {
	first, _, _ := strings.Cut(pk, "/")
	return slices.Contains([]string{"box", "summary", "index", keysPartition, probePartition}, first)
}

// readStoredProfile reads the profile without caching it, and also returns its item. Errors: ErrNoUser.
func (b *bucketClient) readStoredProfile(ctx context.Context) (p profile, stored []client.Item, err error) {
	found, err := b.readBatch(ctx, itemSearch(accountPartition, profileKey))
	if err != nil {
		return p, nil, err
	} else if firstLiveValue(found[0]...) == nil {
		return p, nil, fmt.Errorf("%w: the bucket %s holds no mail account", ErrNoUser, b.name)
	}
	p, err = decodeProfile(firstLiveValue(found[0]...))
	return p, found[0], err
}

// listMessageObjects returns the size of each message's object, by blob ID.
func (b *bucketClient) listMessageObjects(ctx context.Context) (map[string]int64, error) {
	sizes := map[string]int64{}
	for marker, more := "", true; more; more = marker != "" {
		page, err := b.s3.List(ctx, rawPrefix, marker)
		if err != nil {
			return nil, err
		}
		for _, v := range page.Versions {
			if blob := strings.TrimPrefix(v.Key, rawPrefix); isBlobName(blob) {
				sizes[blob] = v.Size
			}
		}
		marker = page.NextKey
	}
	return sizes, nil
}

// copyMessages adds all messages of the bucket to the snapshot f, and uploads those that the archive lacks. It
// reports damaged messages in r.
func (b *bucketClient) copyMessages(ctx context.Context, archive Archive, f *archiveFile, r *TransferResult) error {
	sizes, err := b.listMessageObjects(ctx)
	if err != nil {
		return err
	}

	archived, err := archive.List(ctx, b.name+messagesFolder)
	if err != nil {
		return err
	}

	suspects, err := b.findSuspectMessages(ctx, sizes, archived)
	if err != nil {
		return err
	}

	for _, blob := range archived {
		if _, ok := sizes[blob]; ok {
			f.messages = append(f.messages, blob)
			delete(sizes, blob)
		}
	}

	missing := slices.Sorted(maps.Keys(sizes))
	copied, losses := make([]bool, len(missing)), make([]error, len(missing))
	err = b.transferWithSummaries(ctx, missing, func(ctx context.Context, i int, summary []byte) (err error) {
		copied[i], err = b.copyMessage(ctx, archive, missing[i], sizes[missing[i]], summary)
		if isContentLost(err) { // must not hold back the other messages
			losses[i], err = err, nil
		}
		return err
	})

	for i, blob := range missing {
		switch {
		case copied[i]:
			f.messages, r.Copied = append(f.messages, blob), r.Copied+1
		case losses[i] != nil:
			r.addProblem(fmt.Errorf("the message %s is lost, and the backup has no copy: %w", blob, losses[i]))
		default:
			suspects = append(suspects, blob)
		}
	}
	if err == nil {
		err = b.reportDamagedMessages(ctx, suspects, archived, f, r)
	}

	slices.Sort(f.messages)
	f.messages = slices.Compact(f.messages)
	r.Messages = len(f.messages)
	return err
}

// transferWithSummaries is like transferEach, but passes f the stored summary of blobs[i], or nil if it has none.
func (b *bucketClient) transferWithSummaries(ctx context.Context, blobs []string,
	f func(ctx context.Context, i int, summary []byte) error) error {
	batchSize := b.env.BatchLimit("mail: summaries per request of a backup", summariesPerRequest)
	for first := 0; first < len(blobs); first += batchSize {
		var searches []client.Search
		for _, blob := range blobs[first:min(first+batchSize, len(blobs))] {
			searches = append(searches, itemSearch(summaryPartition(blob), blob))
		}
		var summaries [][]byte
		err := b.retryTransfer(ctx, func() (err error) {
			summaries, err = b.readImmutable(ctx, searches)
			return err
		})
		if err != nil {
			return err
		}
		err = b.transferEach(ctx, len(summaries), func(ctx context.Context, i int) error {
			return f(ctx, first+i, summaries[i])
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// copyMessage uploads a message to the archive. It returns false if the summary or the object is missing.
func (b *bucketClient) copyMessage(ctx context.Context, archive Archive, blob string, size int64, summary []byte) (
	bool, error) {
	if summary == nil {
		return false, nil
	}
	content, err := b.getObjectRange(ctx, rawPrefix+blob, 0, size)
	if hasErrorCode(err, "NoSuchKey") {
		return false, nil
	} else if err != nil {
		return false, err
	}
	f := archiveFile{
		objects: []archivedObject{{rawPrefix + blob, content}},
		items:   []client.Entry{{PK: summaryPartition(blob), SK: blob, Values: []client.Value{summary}}},
	}
	name := messageFile(b.name, blob)
	err = archive.Put(ctx, name, f.encode(name))
	return err == nil, err
}

// transferEach calls the idempotent function f for each index below n, concurrently and with retries. It
// starts no further calls once one has failed for good.
func (s *server) transferEach(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	var failed atomic.Bool
	return rt.Each(ctx, s.env, "mail transfer", transferConcurrency, n, func(ctx context.Context, i int) error {
		if failed.Load() {
			return nil
		}
		err := s.retryTransfer(ctx, func() error { return f(ctx, i) })
		if err != nil {
			failed.Store(true)
		}
		return err
	})
}

// isTransient reports whether a step of a backup or a restore may succeed if it is repeated.
func isTransient(err error) bool {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return s3client.ClassifyResponse(e.Status, e.Code) == s3client.Transient
	}
	return !isDamaged(err) && s3client.Classify(err) == s3client.Transient
}

// retryTransfer repeats the idempotent function f after errors that may be temporary.
func (s *server) retryTransfer(ctx context.Context, f func() error) error {
	for attempt := 0; ; attempt++ {
		err := f()
		if err == nil || attempt+1 == transferAttempts || !isTransient(err) ||
			s.env.Sleep(ctx, transferBackoff.Delay(attempt)) != nil {
			return err
		}
	}
}
