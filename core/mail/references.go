package mail

import (
	"context"
	"fmt"
	"slices"
	"time"

	s3client "granary/core/s3/client"
)

// blobReferences summarizes the records of one blob in all mailboxes. The zero value is an unreferenced blob.
type blobReferences struct {
	live     bool // it is in a mailbox that exists or can be restored
	retained bool // it was expunged or moved, and can still be restored or copied
	deleted  bool // it was expunged, or its mailbox was deleted, and the retention has ended
}

// isGarbage reports whether garbage collection may delete the blob.
func (r blobReferences) isGarbage() bool { return r == blobReferences{deleted: true} }

// accountScan is the result of reading all mailboxes of an account.
//
// Source: DESIGN.md, "Garbage collection".
type accountScan struct {
	retentionStart time.Time     // earlier deletions have expired
	boxes          []MailboxInfo // all mailboxes, including the deleted ones
	blobs          map[BlobID]blobReferences
	objects        map[string]bool // keys of the checkpoints and index pages in use
	// expiredBoxes holds the deleted mailboxes whose retention has ended. expiredRecords holds all records of
	// those mailboxes, and the expired expunges of the others.
	expiredBoxes   map[MailboxID]bool
	expiredRecords map[MailboxID][]Message
	// loggedRecords holds the expired expunges that no checkpoint has yet.
	loggedRecords map[MailboxID][]Message
	purged        deletionSet // these count as expired, whatever their age
}

// isEvidenceNeeded reports whether an expired record must be kept for a later collection. That is so while its
// blob is only retained, because the retaining record may be that of a move, which justifies no deletion.
func (s *accountScan) isEvidenceNeeded(m Message) bool {
	return s.blobs[m.Blob] == blobReferences{deleted: true, retained: true}
}

// scanAccount reads the references of all mailboxes. The deletions in purged count as expired. It drops no
// record.
func (a *Account) scanAccount(ctx context.Context, purged deletionSet) (*accountScan, error) {
	began := a.env.Wall()
	s := &accountScan{
		retentionStart: a.retentionStart(),
		blobs:          map[BlobID]blobReferences{},
		objects:        map[string]bool{},
		expiredBoxes:   map[MailboxID]bool{},
		expiredRecords: map[MailboxID][]Message{},
		loggedRecords:  map[MailboxID][]Message{},
		purged:         purged,
	}
	t, err := a.readTree(ctx)
	if err != nil {
		return nil, err
	}
	if s.boxes, err = a.retainedMailboxes(ctx, t); err != nil {
		return nil, err
	}
	for _, d := range t.Deleted {
		s.expiredBoxes[d.Info.ID] = d.At < s.retentionStart.Unix() || purged.mailboxes[d.Info.ID]
	}

	for _, box := range s.boxes { // one at a time and uncached, as the account may not fit in memory
		add := s.addMailbox
		if s.expiredBoxes[box.ID] {
			add = s.addExpiredMailbox
		}
		if err := add(ctx, a.privateMailbox(box.ID)); err != nil {
			return nil, err
		}
	}

	// Timeouts do not advance while the machine is suspended, so check the wall clock. Unix times carry no
	// monotonic reading.
	if elapsed := time.Duration(a.env.Wall().Unix()-began.Unix()) * time.Second; elapsed.Abs() > gcTimeout {
		return nil, fmt.Errorf("the wall clock moved by %v while the mailboxes were read", elapsed)
	}
	return s, nil
}

// makeExpungesDurable repeats the logged expunges of the blobs that are about to be deleted. An unacknowledged
// row may be on a single replica, and its message would return without content if that replica were lost. A
// checkpoint would serve as well, but a full store has no room for one.
func (a *Account) makeExpungesDurable(ctx context.Context, s *accountScan, blobs []BlobID) error {
	selected := map[BlobID]bool{}
	for _, blob := range blobs {
		selected[blob] = true
	}
	isOther := func(msg Message) bool { return !selected[msg.Blob] }
	for _, box := range s.boxes {
		list := slices.DeleteFunc(slices.Clone(s.loggedRecords[box.ID]), isOther)
		if len(list) == 0 {
			continue
		}
		if err := a.privateMailbox(box.ID).repeatExpunges(ctx, list); err != nil {
			return err
		}
	}
	return nil
}

// privateMailbox returns a Mailbox that is not shared with sessions, and writes no background checkpoints.
func (a *Account) privateMailbox(id MailboxID) *Mailbox {
	m := newMailbox(a, id)
	m.checkpointing = true
	return m
}

// addMailbox adds the references of a private mailbox that exists or can be restored.
func (s *accountScan) addMailbox(ctx context.Context, m *Mailbox) error {
	v, err := m.Sync(ctx)
	if err == nil {
		err = m.checkNoLostMessages(ctx)
	}
	if err != nil {
		return err
	}

	s.objects[checkpointObjectKey(m.id, m.base.id)] = true
	for _, p := range v.Messages.pages {
		s.objects[textIndex.objectKey(m.id, p.messages[0].UID)] = true
		s.objects[headerIndex.objectKey(m.id, p.messages[0].UID)] = true
	}
	for _, msg := range v.Messages.All() {
		s.addReferences(msg.Blob, blobReferences{live: true})
	}
	for _, msg := range v.expunged.Slice() {
		if msg.ModSeq >= stampAt(s.retentionStart) && !s.purged.expunges[m.id].Has(msg.UID) {
			s.addReferences(msg.Blob, blobReferences{retained: true})
			continue
		}
		s.addExpiredRecord(m.id, msg, msg.Flags.Has(Deleted))
		if _, ok := m.base.view.expunged.Find(msg.UID); !ok {
			s.loggedRecords[m.id] = append(s.loggedRecords[m.id], msg)
		}
	}
	return nil
}

// addExpiredMailbox adds the records of a deleted mailbox whose retention has ended. A damaged mailbox has
// none, so that deleting it lets garbage collection resume. Its messages then become unreferenced.
func (s *accountScan) addExpiredMailbox(ctx context.Context, m *Mailbox) error {
	v, err := m.Sync(ctx)
	if isDamaged(err) || isContentLost(err) || s3client.IsNotFound(err) {
		return nil
	} else if err != nil {
		return err
	}
	for _, msg := range v.Messages.Slice() {
		s.addExpiredRecord(m.id, msg, true)
	}
	for _, msg := range v.expunged.Slice() {
		s.addExpiredRecord(m.id, msg, msg.Flags.Has(Deleted))
	}
	return nil
}

// addExpiredRecord adds a record whose retention has ended. deleted is false if the message was only moved.
func (s *accountScan) addExpiredRecord(box MailboxID, m Message, deleted bool) {
	s.expiredRecords[box] = append(s.expiredRecords[box], m)
	s.addReferences(m.Blob, blobReferences{deleted: deleted})
}

func (s *accountScan) addReferences(blob BlobID, r blobReferences) {
	old := s.blobs[blob]
	s.blobs[blob] = blobReferences{old.live || r.live, old.retained || r.retained, old.deleted || r.deleted}
}
