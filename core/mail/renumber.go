package mail

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"
)

// A message that appears after clients may have seen a higher UID gets a new UID. Several servers may attempt that
// at once, and only one may succeed. The callers of the methods in this file must hold Mailbox.mutex.
//
// Source: DESIGN.md, "Renumbering".

const (
	// renumberBytesMax limits the record of a renumbering, which must fit into the 128 KiB of a conditional write.
	renumberBytesMax = 120 << 10
	// renumberEntryBytes bounds the space that a message takes in that record, apart from its flags.
	renumberEntryBytes = 64
)

// countRenumberable returns how many messages from the start of late fit into one renumbering.
func (m *Mailbox) countRenumberable(late []Message) int {
	late = late[:min(len(late), claimBatchLimit(m.env))]
	size := 0
	for i, msg := range late {
		size += renumberEntryBytes + len(msg.Flags)
		if size > renumberBytesMax {
			return max(i, 1)
		}
	}
	return len(late)
}

// renumberLateMessages assigns new UIDs to up to n late messages, and expunges their old UIDs in the same log row.
// It claims the UIDs first, and decides which messages are still late only once all lower renumberings have ended.
//
// Errors: errConflict, after which the caller must read the log and start again.
func (m *Mailbox) renumberLateMessages(ctx context.Context, n int) error {
	a := m.appenderFor(m.id)
	r, _, err := a.claimUIDs(ctx, n, forRenumbering)
	if err != nil {
		return err
	}

	var prev uint64
	err = m.settleClaimsBelow(ctx, r.First)
	if err == nil {
		t := tailOf(m.base, m.rows)
		late := t.lateMessages(m.base, m.replayTail(t))
		late = late[:min(n, m.countRenumberable(late))]
		r.record = logRecord{Entries: entriesOf(late), Expunged: uidsOf(late)}
		prev = t.highestStamp(m.base)
	}

	// A server with a higher claim may abort this one at any moment, so the commit is conditional. Abandoning the
	// claim has the same effect as an abort, and needs no condition.
	r.ifUnchanged = len(r.record.Entries) > 0
	m.consistent = false
	return errors.Join(err, a.finishClaim(ctx, r, prev))
}

// settleClaimsBelow waits for the pending claims below a UID, and aborts the renumberings among them that take too
// long. Afterwards, the cached log is consistent, and includes every lower renumbering that will ever commit.
//
// Errors: errConflict.
func (m *Mailbox) settleClaimsBelow(ctx context.Context, uid UID) error {
	m.consistent = false
	if err := m.readUntilConsistent(ctx); err != nil {
		return err
	}

	// The wait applies to all claims, because version 0.5 may have left a renumbering that it did not mark.
	for m.hasPendingClaim(UIDSet{{First: 1, Last: uid - 1}}) {
		if err := m.pollLogOnce(ctx, time.Second); err != nil {
			return err
		}
		if err := m.readUntilConsistent(ctx); err != nil {
			return err
		}
	}

	for _, key := range slices.Sorted(maps.Keys(m.rows)) {
		if r := m.rows[key]; r.isRenumbering() && r.isPending() && r.last < uid {
			m.consistent = false
			if err := m.abortRenumbering(ctx, key); err != nil {
				return err
			}
		}
	}
	return m.readUntilConsistent(ctx)
}

// abortRenumbering abandons the claim of a renumbering on behalf of its server, which then cannot commit it.
//
// Errors: errConflict if that server may have committed first.
func (m *Mailbox) abortRenumbering(ctx context.Context, key string) error {
	// The cache keeps the first token of a pending claim, which a repeated request may have made stale.
	found, err := m.bucket.readBatch(ctx, itemSearch(mailboxPartition(m.id), key))
	if err != nil {
		return err
	}
	if firstLiveValue(found[0]...) == nil {
		return nil // a checkpoint has deleted the claim, and includes its messages if it had any
	}

	r, err := decodeRow(found[0][0])
	switch {
	case err != nil:
		return err
	case r.Stamp != 0:
		return errConflict // the commit may be on a single replica so far, so the next read can still miss it
	case !r.isPending():
		return nil
	}

	r.ifUnchanged = true
	err = m.appenderFor(m.id).finishClaim(ctx, r, 0)
	m.env.Sometimes("mail renumbering aborted", err == nil)
	return err
}
