package mail

import (
	"context"
	"time"

	"granary/core/lib/codec"
)

// CheckpointForTest writes a checkpoint before it is due.
func CheckpointForTest(ctx context.Context, m *Mailbox) error { return m.writeCheckpoint(ctx) }

// ReplaceKeyForTest gives the user another public key, as whoever controls a node can.
func ReplaceKeyForTest(ctx context.Context, a *Account) error {
	return a.updateProfile(ctx, func(p *profile) (err error) {
		p.Public, err = a.config.Vault.PublicKey(make([]byte, keySize))
		return err
	})
}

// EmptyBucketForTest deletes the objects and K2V items of a bucket.
func EmptyBucketForTest(ctx context.Context, s *Store, name string) error {
	return s.userByBucket(name).emptyBucket(ctx)
}

// RaiseFormatForTest gives the account a format that this build does not support, as a later version would.
func RaiseFormatForTest(ctx context.Context, a *Account) error {
	return a.updateProfile(ctx, func(p *profile) error { p.Format = formatMax + 1; return nil })
}

// FormatForTest returns the stored format of the account in a bucket.
func FormatForTest(ctx context.Context, s *Store, bucket string) (int, error) {
	p, _, err := s.newBucket(bucket).readStoredProfile(ctx)
	return int(p.Format), err
}

// CheckpointedRowsForTest returns the number of rows that the loaded checkpoint lists.
func CheckpointedRowsForTest(m *Mailbox) int { return len(m.base.Folded) }

// LeaveAliasBehindForTest stores an alias as an interrupted removal by version 0.2 left it.
func LeaveAliasBehindForTest(ctx context.Context, s *Store, alias string) error {
	return s.directory.addAddress(ctx, alias, addressEntry{Bucket: "mail-gone", Alias: true, Removing: true})
}

// PurgeMailboxesForTest purges the deleted mailboxes as if their retention had ended, but collects no
// garbage.
func PurgeMailboxesForTest(ctx context.Context, a *Account) error {
	return a.purgeMailboxes(ctx, func(deletedMailbox) bool { return true })
}

// FinishMoveForTest performs the second step of a move, which removes the messages from their source.
func FinishMoveForTest(ctx context.Context, m *Mailbox, uids UIDSet) (*View, error) {
	return m.removeMessages(ctx, uids, RemoveFlags)
}

// ExpungedRecordsForTest returns the number of expunged messages that the view still lists.
func ExpungedRecordsForTest(v *View) int { return v.expunged.Len() }

// DamageIndexForTest overwrites the index page of a message with bytes that cannot be decrypted.
func DamageIndexForTest(ctx context.Context, m *Mailbox, uid UID) error {
	return m.bucket.putObject(ctx, textIndex.objectKey(m.id, uid), make([]byte, 100))
}

// SweepAsOfForTest collects the garbage that is older than a time that lies ahead by the given duration.
func SweepAsOfForTest(ctx context.Context, a *Account, ahead time.Duration) error {
	defer func(keep time.Duration) { a.config.KeepDeleted = keep }(a.config.KeepDeleted)
	a.config.KeepDeleted = -clockSkewMax - ahead
	return a.CollectGarbage(ctx)
}

// WriteNewerRecordsForTest stores a flag change with an unknown operation in the log of INBOX, and a receipt
// with an unknown format.
func WriteNewerRecordsForTest(ctx context.Context, a *Account) error {
	r := &logRow{key: conditionalPrefix + "newer", record: logRecord{Op: 200}}
	a.assignStamp(r, 0)
	if err := a.writeRow(ctx, inboxID, r); err != nil {
		return err
	}
	return a.bucket.updateItem(ctx, receiptPartition, "newer", func([]byte) ([]byte, error) {
		return codec.Seal(kindReceipt, 1, map[int]int{1: 1})
	})
}

// NewerReceiptSurvivesForTest deletes old receipts, and reports whether that of WriteNewerRecordsForTest
// remains.
func NewerReceiptSurvivesForTest(ctx context.Context, a *Account) (bool, error) {
	if err := a.deleteOldReceipts(ctx); err != nil {
		return false, err
	}
	found, err := a.bucket.readBatch(ctx, itemSearch(receiptPartition, "newer"))
	return err == nil && firstLiveValue(found[0]...) != nil, err
}
