package mail

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"granary/core/api/k2v/client"
)

// ErrOtherKeys means that a backup is encrypted with keys that the user's account does not have, usually because the
// user has been removed and added again since.
var ErrOtherKeys = errors.New("the saved mail is encrypted with the keys of a former account")

// ListSavedUsers returns the Address and Bucket of each user in an archive's newest snapshot, sorted by address.
//
// Errors: ErrNoUser if the archive has no snapshot, ErrDamaged.
func ListSavedUsers(ctx context.Context, archive Archive) ([]TransferResult, error) {
	directory, _, err := readSnapshot(ctx, archive, DirectoryBucket, time.Time{})
	if err != nil {
		return nil, err
	}
	saved, err := decodeSavedDirectory(directory)
	return saved.users, err
}

// savedAccount decrypts a user's snapshot directly from an archive. It makes no request to the store, and is safe for
// concurrent use.
type savedAccount struct {
	*Account    // has the keys of the snapshot, and no bucket
	archive     Archive
	folder      string                   // the name of the bucket that was saved
	partitions  map[string][]client.Item // by partition key
	checkpoints map[string][]byte        // by object key
	blobs       []string                 // the saved messages, sorted
}

// openSavedAccount opens the newest snapshot of the user who had the account's address.
//
// Errors: ErrNoUser, ErrOtherKeys, ErrDamaged, ErrUnsupported.
func (a *Account) openSavedAccount(ctx context.Context, archive Archive, formerPassword string) (*savedAccount, error) {
	users, err := ListSavedUsers(ctx, archive)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(users, func(u TransferResult) bool { return u.Address == a.address })
	if i < 0 {
		return nil, fmt.Errorf("%w: the backup does not include %s", ErrNoUser, a.address)
	}
	bucket := users[i].Bucket

	snapshot, _, err := readSnapshot(ctx, archive, bucket, time.Time{})
	if err != nil {
		return nil, err
	}
	p, err := snapshot.decodeProfile()
	if err != nil {
		return nil, err
	}
	roots, err := a.findSavedRoots(ctx, bucket, &p, formerPassword)
	if err != nil {
		return nil, err
	}

	s := &savedAccount{
		Account:     newAccount(&user{server: a.server, profile: &p}, &p),
		archive:     archive,
		folder:      bucket,
		blobs:       snapshot.messages,
		partitions:  map[string][]client.Item{},
		checkpoints: map[string][]byte{},
	}
	for _, e := range snapshot.items {
		s.partitions[e.PK] = append(s.partitions[e.PK], client.Item{SortKey: e.SK, Values: e.Values})
	}
	for _, o := range snapshot.objects {
		s.checkpoints[o.key] = o.content
	}

	s.roots = roots
	s.cacheWrappedKeys(s.partitions[keysPartition])
	return s, nil
}

// findSavedRoots returns the root keys for a saved profile. An account retains all of its earlier root keys, so only
// the profile of another account needs a password. Errors: ErrOtherKeys.
func (a *Account) findSavedRoots(ctx context.Context, bucket string, saved *profile, password string) ([]byte, error) {
	a.lock.Lock()
	roots := a.roots
	a.lock.Unlock()
	for root := range slices.Chunk(roots, keySize) {
		if public, err := a.config.Vault.PublicKey(root); err == nil && bytes.Equal(public, saved.Public) {
			return roots, nil
		}
	}

	key, err := a.config.Vault.DeriveKey(ctx, password, saved.Salt)
	if err != nil {
		return nil, err
	}
	roots = a.userByBucket(bucket).tryPasswords(saved, a.config.Vault.Cipher(key), true)
	if roots == nil {
		return nil, ErrOtherKeys
	}
	return roots, nil
}

// findValue returns the value of an item, or nil if the snapshot lacks it.
func (s *savedAccount) findValue(pk, sk string) []byte {
	for _, item := range s.partitions[pk] {
		if item.SortKey == sk {
			return firstLiveValue(item)
		}
	}
	return nil
}

// savedListing is the content of a mailbox in a snapshot.
type savedListing struct {
	MailboxInfo
	isDeleted bool
	messages  []Message
	// deleted has the messages that were in no mailbox any more, but whose content was still retained.
	deleted []Message
	err     error // why the mailbox cannot be read
}

// listMailboxes returns the mailboxes of the snapshot, followed by the deleted ones that were still retained.
func (s *savedAccount) listMailboxes(ctx context.Context) (boxes []savedListing, err error) {
	tree, err := s.decodeTree(ctx, s.findValue(accountPartition, treeKey))
	if err != nil {
		return nil, err
	}
	for _, info := range tree.existingMailboxes() {
		boxes = append(boxes, savedListing{MailboxInfo: info})
	}
	for _, d := range tree.Deleted {
		boxes = append(boxes, savedListing{MailboxInfo: d.Info, isDeleted: true})
	}

	// A move also expunges a message, so one blob can have several records. It belongs to its last mailbox.
	isLive, lastChange := map[BlobID]bool{}, map[BlobID]uint64{}
	for i := range boxes {
		box := &boxes[i]
		view, err := s.replayMailbox(ctx, box.ID)
		if err != nil {
			box.err = err
			continue
		}
		box.deleted = view.expunged.Slice()
		for _, m := range view.Messages.Slice() {
			if box.isDeleted {
				m.ModSeq = math.MaxUint64 // it has not moved on
				box.deleted = append(box.deleted, m)
			} else {
				box.messages = append(box.messages, m)
				isLive[m.Blob] = true
			}
		}
		for _, m := range box.deleted {
			lastChange[m.Blob] = max(lastChange[m.Blob], m.ModSeq)
		}
	}
	for i := range boxes {
		boxes[i].deleted = slices.DeleteFunc(boxes[i].deleted, func(m Message) bool {
			_, hasContent := slices.BinarySearch(s.blobs, m.Blob.String()) // a purge leaves the records behind
			return !hasContent || isLive[m.Blob] || m.ModSeq < lastChange[m.Blob]
		})
	}
	return boxes, nil
}

// replayMailbox replays the saved log of a mailbox. It omits the repairs of Mailbox.updateView, which only change UIDs
// and MODSEQs.
func (s *savedAccount) replayMailbox(ctx context.Context, id MailboxID) (*View, error) {
	base, err := s.loadCheckpoint(ctx, id)
	if err != nil {
		return nil, err
	}
	rows := map[string]*logRow{}
	for _, item := range s.partitions[mailboxPartition(id)] {
		if item.SortKey == pointerKey {
			continue
		}
		r, err := decodeRow(item)
		if err == nil && r.Stamp != 0 {
			err = s.decryptValue(ctx, r.associatedData(id), r.Sealed, &r.record)
		}
		if err != nil {
			return nil, err
		}
		rows[r.key] = r
	}
	return tailOf(base, rows).applyTo(base.view), nil
}

func (s *savedAccount) loadCheckpoint(ctx context.Context, id MailboxID) (*checkpoint, error) {
	p, err := decodeUnencrypted[checkpointPointer](s.findValue(mailboxPartition(id), pointerKey), kindPointer)
	if err != nil {
		return nil, err
	}
	if p.ID == 0 {
		return newCheckpoint(0, &View{UIDNext: 1, HighestModSeq: firstModSeq}, nil), nil
	}
	key := checkpointObjectKey(id, p.ID)
	data, err := s.decryptBytes(ctx, key, s.checkpoints[key])
	if err != nil {
		return nil, err
	}
	return decodeCheckpoint(p.ID, data)
}

// readMessage returns the text of a saved message. Errors: ErrDamaged, also if the archive lacks it.
func (s *savedAccount) readMessage(ctx context.Context, blob BlobID) ([]byte, error) {
	name := messageFile(s.folder, blob.String())
	f, err := readArchiveFile(ctx, s.archive, name)
	if err != nil {
		return nil, err
	}
	errIncomplete := fmt.Errorf("the backup file %s is %w: it is incomplete", name, ErrDamaged)
	if len(f.items) != 1 || len(f.objects) != 1 {
		return nil, errIncomplete
	}

	summary, _, err := s.decryptSummary(ctx, blob, f.items[0].Values[0])
	if err != nil {
		return nil, err
	}

	var text bytes.Buffer
	content := f.objects[0].content
	err = s.decryptMessage(summary, 0, summary.Size, &text, func(from, to int64) ([]byte, error) {
		if to > int64(len(content)) {
			return nil, errIncomplete
		}
		return content[from:to], nil
	})
	return text.Bytes(), err
}
