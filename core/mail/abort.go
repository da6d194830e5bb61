package mail

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"
)

// A server may expose a message only once it knows the outcome of all lower claims. It waits for a pending one, and
// then aborts it. The abort and the owner's commit are conditional writes of one item, so at most one succeeds. The
// callers of the methods of Mailbox in this file must hold its mutex.
//
// Source: DESIGN.md, "Stalled claims".

// skipUIDs settles the claims of UIDs that lie below a committed claim, and logs those that have remained unused.
//
// Errors: errConflict.
func (m *Mailbox) skipUIDs(ctx context.Context, gaps UIDSet) error {
	if err := m.settleClaims(ctx, gaps); err != nil {
		return err
	}

	// Gaps that have appeared meanwhile are not settled yet.
	filled := subtractUIDs(gaps, tailOf(m.base, m.rows).unrecordedUIDGaps(m.base))
	unused := subtractUIDs(gaps, filled)
	if len(unused) == 0 {
		return nil
	}
	m.env.Sometimes("mail UIDs skipped", true)
	return m.logChange(ctx, logRecord{Skipped: unused})
}

// settleClaims waits for the pending claims of uids, and aborts the abortable ones that take too long. A higher claim
// must have passed its check. Afterwards, the cached log is consistent, and includes every abortable claim of uids that
// will ever commit.
//
// Errors: errConflict.
func (m *Mailbox) settleClaims(ctx context.Context, uids UIDSet) error {
	// A poll is no snapshot, so the one that has shown the higher claim may have missed a lower one.
	m.consistent = false
	if err := m.readUntilConsistent(ctx); err != nil {
		return err
	}

	for m.hasPendingClaim(uids) {
		if err := m.pollLogOnce(ctx, time.Second); err != nil {
			return err
		}
		if err := m.readUntilConsistent(ctx); err != nil {
			return err
		}
	}

	for _, key := range slices.Sorted(maps.Keys(m.rows)) {
		if r := m.rows[key]; r.isPending() && r.isAbortable() && uids.Has(r.last) {
			m.consistent = false
			final, err := m.appenderFor(m.id).abortClaim(ctx, key)
			if err != nil {
				return err
			}
			if final != nil && final.Stamp != 0 {
				return errConflict // the commit may be on a single replica so far, so the next read can still miss it
			}
		}
	}
	return m.readUntilConsistent(ctx)
}

// hasPendingClaim reports whether a UID reservation that starts or ends in uids still awaits its messages,
// and was first read less than claimWait ago.
func (m *Mailbox) hasPendingClaim(uids UIDSet) bool {
	for _, key := range slices.Sorted(maps.Keys(m.rows)) {
		r := m.rows[key]
		if r.isPending() && m.env.Now()-r.readAt < claimWait && (uids.Has(r.First) || uids.Has(r.last)) {
			return true
		}
	}
	return false
}

// abortClaim abandons an abortable claim if it is still pending, so that its owner cannot commit it. It returns the
// claim's final state, or nil if a checkpoint has deleted it. That checkpoint includes its messages, if it had any.
//
// Errors: errConflict if the owner may have committed first.
func (a *appender) abortClaim(ctx context.Context, key string) (*logRow, error) {
	// The first token of a pending claim does not suffice, because a repeated request may have made it stale.
	found, err := a.bucket.readBatch(ctx, itemSearch(mailboxPartition(a.id), key))
	if err != nil {
		return nil, err
	}
	if firstLiveValue(found[0]...) == nil {
		return nil, nil
	}
	r, err := decodeRow(found[0][0])
	if err != nil {
		return nil, err
	}
	if !r.isPending() {
		return r, nil
	}
	if slices.ContainsFunc(found[0][0].Values, isTombstone) {
		return nil, nil // a proxy has repeated the claim after its deletion
	}

	r.ifUnchanged = true
	err = a.finishClaim(ctx, r, 0)
	a.env.Sometimes("mail claim aborted", err == nil && r.Conditional)
	a.env.Sometimes("mail renumbering aborted", err == nil && strings.HasSuffix(key, renumberingSuffix))
	return r, err
}

// errCommitUnknown means that the messages of a claim may or may not have been added.
var errCommitUnknown = errors.New("storing the message took too long, and its outcome is unknown; try again")

// confirmAborted decides whether this server may claim new UIDs for messages whose commit the store has refused. The
// refusal does not suffice, because a proxy may have sent a copy of the commit, and that may succeed.
//
// Errors: errConflict if the claim will never commit, so that a new one adds each message only once. Never nil.
func (a *appender) confirmAborted(ctx context.Context, key string) error {
	var final *logRow
	err := a.retryOnConflict(ctx, func(int) (err error) {
		final, err = a.abortClaim(ctx, key)
		return err
	})
	if err != nil {
		return err
	}
	if final == nil || final.Stamp != 0 {
		return errCommitUnknown
	}
	a.env.Sometimes("mail aborted claim repeated", true)
	return errConflict
}
