package mail

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/mail/mime"
	"granary/core/rt"
)

// UnreferencedMessage is a stored message that is in no mailbox, although there is no record of its deletion.
// Either its delivery failed or is in progress, or the store has lost its log row. Garbage collection keeps it.
type UnreferencedMessage struct {
	Blob   BlobID    `json:"-"`
	ID     string    `json:"id"` // Blob as text
	Stored time.Time `json:"stored"`
	// Restorable is false if the summary, which holds the message's key, is missing or damaged. The remaining
	// fields are then zero.
	Restorable bool   `json:"restorable"`
	Size       int64  `json:"size"`
	From       string `json:"from"`    // decoded, and chosen by the sender
	Subject    string `json:"subject"` // likewise
}

// findUnreferencedBlobs returns the blobs of the unreferenced messages, oldest first.
func (a *Account) findUnreferencedBlobs(ctx context.Context) ([]BlobID, error) {
	// The objects are listed first, so that mail which arrives during the scan is not among them.
	blobs, err := a.bucket.listBlobs(ctx)
	if err != nil {
		return nil, err
	}
	scan, err := a.scanAccount(ctx, deletionSet{})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(blobs, func(blob BlobID) bool { return scan.blobs[blob] != blobReferences{} }), nil
}

// ListUnreferenced returns the account's unreferenced messages, oldest first. It fails if a mailbox is
// unreadable.
func (a *Account) ListUnreferenced(ctx context.Context) ([]UnreferencedMessage, error) {
	blobs, err := a.findUnreferencedBlobs(ctx)
	if err != nil {
		return nil, err
	}
	list := make([]UnreferencedMessage, len(blobs))
	err = rt.Each(ctx, a.env, "mail check", 16, len(list), func(ctx context.Context, i int) (err error) {
		list[i], err = a.describeUnreferenced(ctx, blobs[i])
		return err
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}

func (a *Account) describeUnreferenced(ctx context.Context, blob BlobID) (UnreferencedMessage, error) {
	m := UnreferencedMessage{Blob: blob, ID: blob.String(), Stored: blob.CreationTime()}
	s, err := a.readSummary(ctx, blob)
	if errors.Is(err, ErrNoMessage) || isDamaged(err) {
		return m, nil
	} else if err != nil {
		return m, err
	}
	m.Restorable, m.Size = true, s.Size
	for f := range mime.Fields(s.Header) {
		if f.HasName("From") {
			m.From = f.DecodedValue()
		} else if f.HasName("Subject") {
			m.Subject = f.DecodedValue()
		}
	}
	return m, nil
}

// deliveryCutoff returns the time before which a blob must have been created for its delivery to have ended.
func (a *Account) deliveryCutoff() time.Time { return a.config.ConfirmedDate().Add(-clockSkewMax) }

// RestoreUnreferenced adds the restorable unreferenced messages to the named mailbox, which it creates if
// necessary. They have no flags. The quota is not enforced. It skips those of the last hour, whose writer may
// still add or delete them, and returns both numbers.
func (a *Account) RestoreUnreferenced(ctx context.Context, name string) (restored, skipped int, err error) {
	before := a.deliveryCutoff()
	list, err := a.ListUnreferenced(ctx)
	if err != nil {
		return 0, 0, err
	}
	var entries []messageEntry
	for _, m := range list {
		if !m.Stored.Before(before) {
			skipped++
		} else if m.Restorable {
			entries = append(entries, messageEntry{Blob: m.Blob, Size: uint32(m.Size), Date: packDate(m.Stored)})
		}
	}
	if len(entries) == 0 {
		return 0, skipped, nil
	}

	if _, err := a.CreateMailbox(ctx, name, ""); err != nil && !errors.Is(err, ErrExists) {
		return 0, 0, err
	}
	var uids []UID
	_, err = a.withMailbox(ctx, name, func(id MailboxID, confirm func(context.Context) error) (err error) {
		uids, err = a.appenderFor(id).addEntries(ctx, entries, confirm)
		return err
	})
	return len(uids), skipped, err
}

// PurgeUnreferenced permanently deletes the unreferenced messages. It keeps those of the last hour, whose
// delivery may be in progress, and returns both numbers.
func (a *Account) PurgeUnreferenced(ctx context.Context) (purged, kept int, err error) {
	if err := a.config.CheckResumed(); err != nil {
		return 0, 0, err
	}
	before := a.deliveryCutoff()
	blobs, err := a.findUnreferencedBlobs(ctx)
	if err != nil {
		return 0, 0, err
	}

	// A node that was restored since the first check may have served mailboxes that lack some references.
	if err := a.config.CheckResumed(); err != nil {
		return 0, 0, err
	}
	total := len(blobs)
	blobs = slices.DeleteFunc(blobs, func(blob BlobID) bool { return !blob.CreationTime().Before(before) })
	if err := a.bucket.deleteBlobs(ctx, blobs); err != nil {
		return 0, 0, err
	}
	return len(blobs), total - len(blobs), nil
}
