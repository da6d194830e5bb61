package mail

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/rt"
)

// Adding a message takes three writes. Its content is uploaded as a blob. A claim, which is a row in the
// mailbox's log, reserves its IMAP UID. Once both are stored, the claim is rewritten with the message's
// entry, which names the blob and makes the message visible. Until then the claim is pending.

const (
	// claimBytesMax limits the record of a claim, which must fit into the 128 KiB of a conditional write.
	// claimEntryBytes bounds the space that a message takes in it, apart from its flags: 35 bytes for the entry, and
	// 11 for the old UID in a renumbering.
	claimBytesMax   = 120 << 10
	claimEntryBytes = 46
	// claimWait is how long a reader waits for the messages of a pending UID claim that precedes a visible
	// message. blobWait is how long a writer keeps its UIDs reserved while it waits for message uploads.
	claimWait = 2 * time.Second
	blobWait  = claimWait / 2
	// overlapMax is the largest append, in bytes, that is uploaded concurrently with its UID claim. Larger
	// appends are uploaded before the UIDs are claimed.
	overlapMax = 1 << 20
	// highestUIDTTL is how long a server trusts its cached value of the highest claimed UID.
	highestUIDTTL = time.Second
)

// appender assigns UIDs to the new messages of one mailbox, batching all requests that are waiting on this
// server into one claim. It does not need the user's private keys.
//
// Source: DESIGN.md, "UIDs".
type appender struct {
	*user
	id MailboxID

	// The remaining fields are guarded by server.lock.
	waiting          []*appendRequest
	running          bool          // a worker task is draining waiting
	highestUID       UID           // highest UID known to be claimed by any server
	highestUIDExpiry time.Duration // 0 if highestUID has never been read
}

// appendRequest is a queued request to add messages to a mailbox.
type appendRequest struct {
	entries []messageEntry
	ready   *rt.Future[struct{}] // set once the blobs are stored
	done    *rt.Future[UID]      // the first assigned UID, or errConflict if ready was set too late
	isCopy  bool                 // the blobs were stored before the request
}

// claimPurpose is the kind of messages for which a server claims UIDs.
type claimPurpose int

const (
	forUploads     claimPurpose = iota + 1 // only new messages, which a full store refuses
	forCopies                              // at least one message that is stored already
	forRenumbering                         // late messages of the same mailbox
)

// claimError is a failure to claim UIDs or to keep them. Unlike any other failure, it proves that no entry will reach
// the log.
type claimError struct{ error }

// Unwrap returns the cause.
func (e claimError) Unwrap() error { return e.error }

func (u *user) appenderFor(id MailboxID) *appender {
	u.lock.Lock()
	defer u.lock.Unlock()
	if u.appenders[id] == nil {
		u.appenders[id] = &appender{user: u, id: id}
	}
	return u.appenders[id]
}

// appendMessages is like storeMessages, but first checks the size limit and the quota.
func (u *user) appendMessages(ctx context.Context, id MailboxID, list []MessageToAppend,
	confirm func(context.Context) error) ([]UID, error) {
	size := int64(0)
	for _, m := range list {
		if err := checkMessageSize(m.Bytes, u.config.MessageMax); err != nil {
			return nil, err
		}
		size += int64(len(m.Bytes))
	}
	if err := u.checkQuota(ctx, size); err != nil {
		return nil, err
	}
	return u.storeMessages(ctx, id, list, confirm)
}

func checkMessageSize(message []byte, limit int64) error {
	if int64(len(message)) > limit {
		return fmt.Errorf("%w: %d bytes, the limit is %d", ErrTooBig, len(message), limit)
	}
	return nil
}

// storeMessages uploads messages, adds them to a mailbox and returns their UIDs. confirm runs concurrently
// with the uploads, and if it fails, no message is added. After an error, the UIDs are those of the first
// messages, which were added nevertheless. The user's profile must have been read.
func (u *user) storeMessages(ctx context.Context, id MailboxID, list []MessageToAppend,
	confirm func(context.Context) error) ([]UID, error) {
	entries := make([]messageEntry, len(list))
	size := int64(0)
	for i, m := range list {
		if m.Date.IsZero() {
			m.Date = u.env.Wall()
		}
		entries[i] = messageEntry{Blob: u.newID(), Size: uint32(len(m.Bytes)), Date: packDate(m.Date), Flags: m.Flags}
		size += int64(len(m.Bytes))
	}

	// No entry is written unless store succeeds, so after a failure nothing can refer to the blobs.
	store := func(ctx context.Context) error {
		err := rt.Each(ctx, u.env, "mail blobs", 16, len(list)+1, func(ctx context.Context, i int) error {
			if i > 0 {
				return u.storeBlob(ctx, entries[i-1].Blob, list[i-1].Bytes)
			}
			return confirm(ctx)
		})
		if err != nil {
			u.discardUploads(entries)
		}
		return err
	}

	// A small upload overlaps with the claim, which saves round trips. A large one goes first, because it
	// would outlast blobWait, and readers would wait for its pending claim in vain.
	if size > int64(u.env.BatchLimit("mail: bytes uploaded during a claim", overlapMax)) || len(list) > 8 {
		if err := store(ctx); err != nil {
			return nil, err
		}
		store = noop
	}

	uids, err := u.appenderFor(id).appendEntries(ctx, entries, false, store)
	if err == nil {
		u.addUsage(size)
	} else if errors.As(err, new(claimError)) {
		// The remaining entries can never appear. After any other error an entry may still appear, so its blob
		// must stay.
		u.discardUploads(entries[len(uids):])
	}
	return uids, err
}

// discardUploads tries to delete the blobs of new entries that will never be written to a log. Only their
// writer knows that, so garbage collection would keep them as unreferenced messages.
func (u *user) discardUploads(entries []messageEntry) {
	blobs := make([]BlobID, len(entries))
	for i, e := range entries {
		blobs[i] = e.Blob
	}
	u.runInBackground("discard uploads", func(ctx context.Context) error { return u.bucket.deleteBlobs(ctx, blobs) })
}

// addEntries is appendEntries for messages that are already stored.
func (a *appender) addEntries(ctx context.Context, entries []messageEntry, prepare func(context.Context) error) (
	[]UID, error) {
	return a.appendEntries(ctx, entries, true, prepare)
}

// appendEntries adds entries to the mailbox and returns their UIDs. prepare runs concurrently with the UID
// claim, and the entries become visible only after it has succeeded. A full store accepts only copies.
func (a *appender) appendEntries(ctx context.Context, entries []messageEntry, isCopy bool,
	prepare func(context.Context) error) (uids []UID, err error) {
	ready := rt.NewFuture[struct{}](a.env)
	waitPrepare := a.runAsync(ctx, func(ctx context.Context) error {
		err := rt.Guard(a.env, "mail blobs", func() error { return prepare(ctx) })
		ready.Set(struct{}{}, err)
		return err
	})

	for rest := entries; len(rest) > 0; rest = entries[len(uids):] {
		part := rest[:countClaimable(a.env, rest)]
		var first UID
		if first, err = a.enqueueRequest(part, isCopy, ready).Get(ctx); errors.Is(err, errConflict) {
			if _, err = ready.Get(ctx); err == nil {
				first, err = a.enqueueRequest(part, isCopy, ready).Get(ctx)
			}
		}
		if err != nil {
			break
		}
		for i := range part {
			uids = append(uids, first+UID(i))
		}
	}

	if prepareErr := waitPrepare(); prepareErr != nil {
		return nil, prepareErr
	}
	a.lock.Lock()
	m := a.mailboxIfOpen()
	a.lock.Unlock()
	if m != nil && err == nil {
		m.publishOwnAppend(ctx)
	}
	return uids, err
}

func (a *appender) enqueueRequest(entries []messageEntry, isCopy bool, ready *rt.Future[struct{}]) *rt.Future[UID] {
	req := &appendRequest{entries, ready, rt.NewFuture[UID](a.env), isCopy}
	a.lock.Lock()
	a.waiting = append(a.waiting, req)
	a.lock.Unlock()
	a.startWorker()
	return req.done
}

// startWorker starts the task that processes the queued append requests, unless it is already running.
func (a *appender) startWorker() {
	a.lock.Lock()
	running := a.running
	a.running = true
	a.lock.Unlock()

	if running {
		return
	}
	a.runInBackground("append", func(ctx context.Context) error {
		for err := a.loadHighestUID(ctx); ; err = nil {
			batch := a.nextBatch()
			if batch == nil {
				return nil
			} else if err == nil {
				err = rt.Guard(a.env, "mail append", func() error { return a.commitBatch(ctx, batch) })
			} else {
				err = claimError{err}
			}
			for _, req := range batch {
				req.done.Set(0, err) // affects only requests that received no UID
			}
		}
	})
}

// countClaimable returns how many entries from the start of a list fit into one claim. The first always does.
func countClaimable(env rt.Env, entries []messageEntry) int {
	entries = entries[:min(len(entries), env.BatchLimit("mail: messages per claim", claimBytesMax/claimEntryBytes))]
	size := 0
	for i, e := range entries {
		size += claimEntryBytes + len(e.Flags)
		if size > claimBytesMax {
			return max(i, 1)
		}
	}
	return len(entries)
}

// nextBatch dequeues the append requests for one claim. If the queue is empty, it returns nil and the worker must
// exit.
func (a *appender) nextBatch() (batch []*appendRequest) {
	a.lock.Lock()
	defer a.lock.Unlock()
	var entries []messageEntry
	for len(a.waiting) > 0 {
		entries = append(entries, a.waiting[0].entries...)
		if batch != nil && countClaimable(a.env, entries) < len(entries) {
			break
		}
		batch, a.waiting = append(batch, a.waiting[0]), a.waiting[1:]
	}
	a.running = batch != nil
	if !a.running {
		a.waiting = nil
	}
	return batch
}

// commitBatch adds the messages of a batch to the mailbox. It starts again with new UIDs if its claim is aborted.
func (a *appender) commitBatch(ctx context.Context, batch []*appendRequest) error {
	var attemptErr error
	err := a.retryOnConflict(ctx, func(int) error {
		unanswered := slices.DeleteFunc(slices.Clone(batch), func(req *appendRequest) bool { return req.done.Done() })
		attemptErr = a.tryCommitBatch(ctx, unanswered)
		return attemptErr
	})
	if errors.Is(attemptErr, errConflict) {
		return claimError{err}
	}
	return err
}

// tryCommitBatch claims UIDs and writes the entries of the requests whose blobs are stored within blobWait.
//
// Errors: errConflict if the claim was aborted.
func (a *appender) tryCommitBatch(ctx context.Context, batch []*appendRequest) error {
	purpose, n := forUploads, 0
	for _, req := range batch {
		n += len(req.entries)
		if req.isCopy {
			purpose = forCopies
		}
	}
	r, prev, err := a.claimUIDs(ctx, n, purpose)
	if err != nil {
		return claimError{err}
	}

	// An entry is written only after its blob. It is visible as soon as the row is, so a crash would otherwise
	// leave a message without content. The wait is bounded because readers wait for a pending claim too.
	waitCtx, cancel := a.env.WithTimeout(ctx, blobWait)
	defer cancel()
	firsts := make([]UID, len(batch))
	for i, req := range batch {
		if _, err := req.ready.Get(waitCtx); err != nil {
			a.env.Sometimes("mail blob not ready for its claim", !req.ready.Done())
			req.done.Set(0, errConflict)
			continue
		}
		firsts[i] = r.First + UID(len(r.record.Entries))
		r.record.Entries = append(r.record.Entries, req.entries...)
	}

	if err := a.finishClaim(ctx, r, prev); errors.Is(err, errConflict) {
		return a.confirmAborted(ctx, r.key)
	} else if err != nil {
		return err
	}
	a.lock.Lock()
	if m := a.mailboxIfOpen(); m != nil && r.Stamp != 0 {
		m.lastAppend = r
	}
	a.lock.Unlock()

	// Only now may the senders be told. Until the row is rewritten, a crash leaves a claim without messages.
	for i, req := range batch {
		req.done.Set(firsts[i], nil)
	}
	return nil
}

// mailboxIfOpen returns the appender's mailbox if a session has it open, and nil otherwise. The caller must
// hold server.lock.
func (a *appender) mailboxIfOpen() *Mailbox {
	if a.account == nil || a.account.mailboxes[a.id] == nil || a.account.mailboxes[a.id].openCount == 0 {
		return nil
	}
	return a.account.mailboxes[a.id]
}

// finishClaim rewrites the log row of a pending UID reservation in its final state: committed with its
// messages, or abandoned if it has none. Abandoning a claim has the same effect as an abort, so its owner needs no
// condition for that.
//
// Errors: errConflict if the claim is abortable and has changed.
func (a *appender) finishClaim(ctx context.Context, r *logRow, prev uint64) error {
	r.Since = 0
	if len(r.record.Entries) > 0 {
		r.ifUnchanged = r.isAbortable()
		a.assignStamp(r, prev)
	}
	for _, e := range r.record.Entries {
		r.Bytes += int64(e.Size)
	}
	return a.writeRow(ctx, a.id, r)
}

// claimUIDs reserves n UIDs exclusively. It returns the pending claim row and the highest timestamp observed.
//
// Errors: ErrLimit. Cost: two round trips, or three if another server has claimed UIDs since this server's
// last claim.
func (a *appender) claimUIDs(ctx context.Context, n int, purpose claimPurpose) (r *logRow, prev uint64, err error) {
	err = a.retryOnConflict(ctx, func(attempt int) error {
		// After two conflicts, skip a random number of UIDs. Otherwise a busy server could starve this one.
		skip := a.env.Rand("mail").Uint64N(1 << max(0, 2*min(attempt-1, 5)))
		if r, prev, err = a.tryClaim(ctx, n, skip, purpose); errors.Is(err, errStaleHighestUID) {
			r, prev, err = a.tryClaim(ctx, n, skip, purpose)
		}
		return err
	})
	return r, prev, err
}

// errStaleHighestUID means that a claim overlapped earlier claims because the cached highest UID was stale.
var errStaleHighestUID = fmt.Errorf("%w: the cached highest UID was stale", errConflict)

// tryClaim makes one attempt to claim n UIDs. It writes its claim and then reads the competing claims, so of
// two conflicting servers at least one sees the other and abandons its claim. If the cached highest UID has
// expired, it also reads concurrently with the write to detect a conflict sooner.
//
// Errors: errConflict, errStaleHighestUID, ErrLimit.
func (a *appender) tryClaim(ctx context.Context, n int, skip uint64, purpose claimPurpose) (r *logRow, prev uint64,
	err error) {
	format, err := a.upgradeFormat(ctx)
	if err != nil {
		return nil, 0, err
	}

	a.lock.Lock()
	first, fresh := uint64(a.highestUID)+1+skip, a.env.Now() < a.highestUIDExpiry
	a.highestUID = UID(min(first+uint64(n)-1, math.MaxUint32))
	a.lock.Unlock()

	if first+uint64(n) > math.MaxUint32 {
		return nil, 0, fmt.Errorf("%w: the mailbox has run out of UIDs; move its messages to a new mailbox", ErrLimit)
	}
	r = &logRow{First: UID(first), last: UID(first) + UID(n) - 1, Since: max(a.env.Wall().Unix(), 1)}
	r.purpose, r.Conditional = purpose, format >= formatConditional
	r.key = claimKey(r.last, a.randomSuffix())
	if purpose == forRenumbering {
		r.key += renumberingSuffix
	}

	waitEarlyCheck := func() error { return nil }
	if !fresh {
		waitEarlyCheck = a.runAsync(ctx, func(ctx context.Context) error {
			if _, err := a.checkClaimConflict(ctx, r); errors.Is(err, errConflict) {
				return errStaleHighestUID
			}
			return nil // the check after the write is authoritative
		})
	}

	writeErr := a.writeRow(ctx, a.id, r)
	err = waitEarlyCheck()
	if writeErr != nil {
		return nil, 0, writeErr
	} else if err == nil {
		prev, err = a.checkClaimConflict(ctx, r)
		a.env.Sometimes("mail claims collided", errors.Is(err, errConflict))
	}
	if err != nil {
		a.runInBackground("leave a claim", func(ctx context.Context) error { return a.finishClaim(ctx, r, 0) })
	}
	return r, prev, err
}

// lastRowsSearch returns a K2V search for the n rows with the highest keys under prefix. It includes
// tombstones, because a deleted row may have been incorporated into a checkpoint.
func (a *appender) lastRowsSearch(prefix string, n int) client.Search {
	return client.Search{PK: mailboxPartition(a.id), Prefix: prefix, Reverse: true, Limit: n, Tombstones: true}
}

// checkClaimConflict reads the end of the log and returns the highest timestamp found. It returns errConflict if
// another claim includes a UID at or above claim.First.
func (a *appender) checkClaimConflict(ctx context.Context, claim *logRow) (prev uint64, err error) {
	found, err := a.bucket.readBatch(ctx, a.lastRowsSearch(claimPrefix, 3), a.lastRowsSearch(changePrefix, 1),
		a.lastRowsSearch(conditionalPrefix, 1), itemSearch(mailboxPartition(a.id), pointerKey))
	if err != nil {
		return 0, err
	}

	p, err := decodeUnencrypted[checkpointPointer](firstLiveValue(found[3]...), kindPointer)
	if err != nil {
		return 0, err
	}

	prev = p.Stamp
	top := UID(0)
	exclusive := true
	for _, item := range slices.Concat(found[:3]...) {
		r, err := decodeRow(item)
		if err != nil {
			return 0, err
		}
		prev, top = max(prev, r.Stamp), max(top, r.last)
		exclusive = exclusive && (r.key == claim.key || r.last < claim.First)
	}

	a.observeUID(top)
	if !exclusive {
		return 0, errConflict
	}
	return prev, nil
}

// loadHighestUID reads the highest claimed UID from the log, unless this server has read it before.
func (a *appender) loadHighestUID(ctx context.Context) (err error) {
	a.lock.Lock()
	known := a.highestUIDExpiry != 0
	a.lock.Unlock()
	if !known {
		_, err = a.checkClaimConflict(ctx, &logRow{First: math.MaxUint32})
	}
	return err
}

// observeUID updates the cached highest UID with a UID that some server has claimed.
func (a *appender) observeUID(uid UID) {
	a.lock.Lock()
	defer a.lock.Unlock()
	a.highestUID, a.highestUIDExpiry = max(a.highestUID, uid), a.env.Now()+highestUIDTTL
}
