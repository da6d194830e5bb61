package mail

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
)

// A mailbox is stored as a checkpoint, which is an S3 object, and a log of later rows in the key-value store
// K2V. A row is either a claim, which reserves UIDs and then adds messages, or a change of existing messages.
// One more K2V item, the pointer, names the current checkpoint. Any server may write a checkpoint at any
// time.
//
// A causality token identifies the state of a K2V item that was read. A deletion with a token removes only
// that state, and a swap with a token fails if the item has changed.

const (
	// Thresholds for the replay cost of the log rows since the last checkpoint; see logTail.replayWeight. At
	// checkpointWeight, a new checkpoint is written immediately. At idleCheckpointWeight, it is written when
	// the mailbox is evicted from memory.
	checkpointWeight     = 1000
	idleCheckpointWeight = 100
	// claimMaxAge is the age at which a checkpoint deletes a UID claim that is still pending.
	claimMaxAge = 24 * time.Hour
	// recentChangesMax limits the number of deleted changes that a checkpoint continues to list.
	recentChangesMax = 10_000
	statePrefix      = "state/"
	// firstModSeq is the HighestModSeq of a newly created mailbox.
	firstModSeq = 1
)

// checkpoint is an immutable snapshot of a mailbox. It incorporates all earlier checkpoints and the log rows
// that it lists.
//
// Its S3 object consists of the header length as a varint, the header, the live messages and the expunged
// messages. Each message is encoded as its 16-byte blob ID and five varints: the UID delta, the size, the
// MODSEQ delta, the date delta and an index into the header's flags. Deltas are relative to the previous
// message.
type checkpoint struct {
	checkpointHeader
	id     uint64
	view   *View
	folded map[string]uint64 // timestamps of the incorporated rows, by sort key
}

type checkpointHeader struct {
	Folded      []checkpointedRow `cbor:"1,keyasint"` // incorporated rows that may still exist in K2V
	Flags       []Flags           `cbor:"2,keyasint"`
	Messages    int               `cbor:"3,keyasint"`
	Expunged    int               `cbor:"4,keyasint"`
	UIDNext     UID               `cbor:"5,keyasint"`
	Stamp       uint64            `cbor:"6,keyasint"`
	Forgotten   uint64            `cbor:"7,keyasint"`
	Conditional uint64            `cbor:"8,keyasint"`
}

type checkpointedRow struct {
	_     struct{} `cbor:",toarray"`
	Key   string
	Token client.CausalityToken // empty if the row must be kept (see canDeleteRow), or is deleted already
	Stamp uint64
}

func newCheckpoint(id uint64, v *View, rows []checkpointedRow) *checkpoint {
	c := &checkpoint{id: id, view: v, folded: map[string]uint64{}}
	for _, f := range rows {
		c.folded[f.Key] = f.Stamp
	}
	c.Folded = rows
	return c
}

// incorporates reports whether the checkpoint already includes the effect of a committed row. A deleted row can
// reappear after the checkpoints have stopped listing it, so a claim is also recognized by its messages.
func (c *checkpoint) incorporates(r *logRow) bool {
	if c.folded[r.key] == r.Stamp {
		return true
	}
	for i, e := range r.record.Entries {
		uid := r.First + UID(i)
		if uid >= c.view.UIDNext {
			break
		}
		if c.view.retainsMessage(Message{UID: uid, Blob: e.Blob}, 0) {
			return true
		}
	}
	return false
}

func checkpointPrefix(box MailboxID) string { return fmt.Sprintf("%s%d/", statePrefix, box) }

func checkpointObjectKey(box MailboxID, id uint64) string {
	return fmt.Sprintf("%s%d/%016x", statePrefix, box, id)
}

func (c *checkpoint) marshal() ([]byte, error) {
	v := c.view
	h := checkpointHeader{c.Folded, nil, v.Messages.Len(), v.expunged.Len(), v.UIDNext, v.HighestModSeq,
		v.expungeHorizon, v.lastConditional}
	body, index := make([]byte, 0, 28*(h.Messages+h.Expunged)), map[Flags]int{}
	var last Message
	for _, m := range v.storedMessages() {
		if _, ok := index[m.Flags]; !ok {
			index[m.Flags], h.Flags = len(h.Flags), append(h.Flags, m.Flags)
		}
		body = append(body, m.Blob[:]...)
		for _, n := range [...]int64{int64(m.UID) - int64(last.UID), int64(m.Size),
			int64(m.ModSeq - last.ModSeq), int64(m.date - last.date), int64(index[m.Flags])} {
			body = binary.AppendVarint(body, n)
		}
		last = m
	}
	head, err := codec.Marshal(h)
	return slices.Concat(binary.AppendUvarint(nil, uint64(len(head))), head, body), err
}

var errBadCheckpoint = fmt.Errorf("the checkpoint is %w", ErrDamaged)

func decodeCheckpoint(id uint64, data []byte) (*checkpoint, error) {
	var h checkpointHeader
	size, n := binary.Uvarint(data)
	if n <= 0 || size > uint64(len(data)-n) {
		return nil, errBadCheckpoint
	}
	if err := decodeValue("the checkpoint", data[n:n+int(size)], &h); err != nil {
		return nil, err
	}

	data = data[n+int(size):]
	// The counts determine an allocation, so check them against the input. Each message takes at least a blob
	// ID.
	if min(h.Messages, h.Expunged) < 0 || max(h.Messages, h.Expunged) > len(data)/len(BlobID{}) {
		return nil, errBadCheckpoint
	}

	// The UID, ModSeq and date are stored as differences from the previous message, which is why m carries
	// over. The flags are an index into the header's list.
	list := make([]Message, h.Messages+h.Expunged)
	var m Message
	for i := range list {
		var f [5]int64
		data = data[copy(m.Blob[:], data):]
		for j := range f {
			f[j], n = binary.Varint(data)
			if n <= 0 {
				return nil, errBadCheckpoint
			}
			data = data[n:]
		}
		if f[4] < 0 || f[4] >= int64(len(h.Flags)) {
			return nil, errBadCheckpoint
		}
		m = Message{m.UID + UID(f[0]), uint32(f[1]), m.ModSeq + uint64(f[2]), m.Blob, h.Flags[f[4]],
			m.date + packedDate(f[3])}
		list[i] = m
	}

	if len(data) > 0 {
		return nil, fmt.Errorf("the checkpoint is %w: %d bytes follow its messages", ErrUnsupported, len(data))
	}
	v := &View{
		Messages:        NewMessageList(list[:h.Messages]),
		UIDNext:         h.UIDNext,
		HighestModSeq:   h.Stamp,
		expunged:        NewMessageList(list[h.Messages:]),
		expungeHorizon:  h.Forgotten,
		lastConditional: h.Conditional,
	}
	v.computeTotals()
	return newCheckpoint(id, v, h.Folded), nil
}

// loadCheckpoint returns the checkpoint that p refers to. It reads from S3 unless this server has just
// written that checkpoint.
func (m *Mailbox) loadCheckpoint(ctx context.Context, p checkpointPointer) (*checkpoint, error) {
	m.lock.Lock()
	written := m.ownCheckpoint
	m.ownCheckpoint = nil
	m.lock.Unlock()

	if written != nil && written.id == p.ID {
		return written, nil
	} else if p.ID == 0 {
		return newCheckpoint(0, &View{UIDNext: 1, HighestModSeq: firstModSeq}, nil), nil
	} else if p.Size < 0 || p.Size > plaintextMax {
		return nil, errBadCheckpoint
	}

	data, err := m.bucket.getObjectRange(ctx, checkpointObjectKey(m.id, p.ID), 0, p.Size)
	if err == nil {
		data, err = m.owner.decryptBytes(ctx, checkpointObjectKey(m.id, p.ID), data)
	}
	if err != nil {
		return nil, err
	}
	return decodeCheckpoint(p.ID, data)
}

// buildCheckpoint returns the next checkpoint, made of the current view and the list of log rows that the
// view incorporates. It omits the expunged messages in drop, unless a late row has renewed their retention. The
// caller must hold m.mutex, and the view must be up to date.
func (m *Mailbox) buildCheckpoint(drop UIDSet) *checkpoint {
	v, retainedFrom := *m.View(), stampAt(m.retentionStart())
	v.expunged = NewMessageList(slices.DeleteFunc(v.expunged.Slice(), func(expunged Message) bool {
		omit := drop.Has(expunged.UID) && expunged.ModSeq < retainedFrom
		if omit {
			v.expungeHorizon = max(v.expungeHorizon, expunged.ModSeq)
		}
		return omit
	}))

	list := m.carryOverRows()
	for _, key := range slices.Sorted(maps.Keys(m.rows)) {
		switch r := m.rows[key]; {
		case r.isPending() && m.env.Wall().Sub(time.Unix(r.Since, 0).UTC()) < claimMaxAge:
		case m.canDeleteRow(r, v.UIDNext):
			list = append(list, checkpointedRow{Key: key, Token: r.token, Stamp: r.Stamp})
		case r.Stamp != 0:
			list = append(list, checkpointedRow{Key: key, Stamp: r.Stamp})
		}
	}

	// A claim can be listed as both pending and committed. Readers use the last entry of a key.
	slices.SortStableFunc(list, func(a, b checkpointedRow) int {
		return cmp.Or(strings.Compare(a.Key, b.Key), cmp.Compare(a.Stamp, b.Stamp))
	})
	return newCheckpoint(m.env.Rand("mail").Uint64()|1, &v, list)
}

// carryOverRows returns the rows of the current checkpoint that the next one must list too, because they may
// reappear although this server does not see them. The caller must hold m.mutex.
func (m *Mailbox) carryOverRows() []checkpointedRow {
	var list, recent []checkpointedRow
	recentFrom := stampAt(m.config.ConfirmedDate().Add(-clockSkewMax))
	for _, f := range m.base.Folded {
		if r := m.rows[f.Key]; r != nil && r.Stamp == f.Stamp {
			continue
		}
		isChange := strings.HasPrefix(f.Key, changePrefix)
		switch {
		case f.Token != "" && !m.pointer.Clean:
			// The row's deletion may not have reached a quorum.
			list = append(list, f)
		case f.Token == "" && !isChange:
			// The row was kept on purpose, and may be on a single replica that is offline.
			list = append(list, f)
		case isChange && f.Stamp >= recentFrom:
			// A proxy can repeat the request that wrote the row for as long as its signature is valid. Unlike a
			// claim, a change cannot be recognized by its effect.
			recent = append(recent, checkpointedRow{Key: f.Key, Stamp: f.Stamp})
		}
	}

	// The keys of changes are ordered by timestamp, so this keeps the newest.
	return append(list, recent[max(0, len(recent)-recentChangesMax):]...)
}

// canDeleteRow reports whether a log row may be deleted once a checkpoint incorporates it. The highest claim
// is kept because it determines the next UID. A recent conditional change is kept so that its key stays
// occupied, since a competing write to that key may still be in flight.
func (s *server) canDeleteRow(r *logRow, next UID) bool {
	if strings.HasPrefix(r.key, conditionalPrefix) {
		return r.Stamp < stampAt(s.config.ConfirmedDate().Add(-clockSkewMax))
	}
	return !r.isClaim() || r.last < next-1
}

// writeCheckpoint compacts the log into a new checkpoint, unless another server does so first. It uploads the
// object, swaps the pointer, and only then deletes the rows. Each row is deleted with its causality token, so
// concurrent writes survive.
func (m *Mailbox) writeCheckpoint(ctx context.Context) error {
	return m.writeCheckpointWithout(ctx, nil)
}

// writeCheckpointWithout is like writeCheckpoint, but omits the expunged messages in drop. Only garbage
// collection may drop any, because these records are its evidence.
func (m *Mailbox) writeCheckpointWithout(ctx context.Context, drop UIDSet) error {
	// The view and the pointer's token are taken under one lock. The swap below therefore succeeds only if
	// the new checkpoint includes everything in the one that it replaces.
	if err := m.lockAndRefresh(ctx, true); err != nil {
		return err
	}
	next := m.buildCheckpoint(drop)
	old := m.pointer
	token := m.pointerToken
	m.mutex.Unlock()

	// A mailbox without a pointer either has no checkpoint yet, or has lost the pointer. After a loss, a new
	// pointer would make the old checkpoint look obsolete, although it holds the only record of its messages.
	if old.ID == 0 {
		if err := m.checkNoLostMessages(ctx); err != nil {
			return err
		}
	}

	// Keep the checkpoint in memory, so that this server need not download what it has just written.
	m.lock.Lock()
	m.ownCheckpoint = next
	m.lock.Unlock()

	// The object is stored before the pointer names it. A crash in between leaves an unused object, which
	// garbage collection deletes. From here on, an error skips all remaining steps.
	data, err := next.marshal()
	if err == nil {
		data, err = m.encryptBytes(ctx, checkpointObjectKey(m.id, next.id), data)
	}
	if err == nil {
		err = m.bucket.putObject(ctx, checkpointObjectKey(m.id, next.id), data)
	}

	p := checkpointPointer{ID: next.id, Size: int64(len(data)), Stamp: next.view.HighestModSeq}
	if err == nil {
		token, err = m.swapCheckpointPointer(ctx, token, p)
	}

	// The loser of a race deletes only its own object. It must leave the rows, which the winner's checkpoint
	// may lack. After any other error the swap may or may not take effect, so both the object and the rows
	// stay.
	m.env.Sometimes("mail checkpoints collided", errors.Is(err, errConflict))
	if errors.Is(err, errConflict) {
		return m.bucket.deleteObject(ctx, checkpointObjectKey(m.id, next.id))
	} else if err == nil {
		err = m.deleteRows(ctx, next.Folded)
	}

	// The pointer is marked as clean only after all the rows that the checkpoint lists have been deleted.
	// Until then the next checkpoint lists them again, so that a row which survives a crash is not applied
	// twice. The mark only keeps that list short, so it can be skipped if the swap has returned no token.
	p.Clean = true
	if err == nil && token != "" {
		if _, err = m.swapCheckpointPointer(ctx, token, p); errors.Is(err, errConflict) {
			err = nil // the next checkpoint lists these rows again
		}
	}

	// No pointer can name the previous checkpoint again. If this step is not reached, garbage collection
	// deletes it.
	if err == nil && old.ID != 0 {
		err = m.bucket.deleteObject(ctx, checkpointObjectKey(m.id, old.ID))
	}
	return err
}

func (m *Mailbox) swapCheckpointPointer(ctx context.Context, token client.CausalityToken,
	p checkpointPointer) (client.CausalityToken, error) {
	value, err := codec.Seal(kindPointer, 1, p)
	if err != nil {
		return "", err
	}
	return m.bucket.compareAndSwap(ctx, mailboxPartition(m.id), pointerKey, token, value)
}

func (m *Mailbox) deleteRows(ctx context.Context, rows []checkpointedRow) error {
	var list []client.BatchWrite
	for _, f := range rows {
		if f.Token != "" {
			list = append(list, client.BatchWrite{PK: mailboxPartition(m.id), SK: f.Key, Token: &f.Token})
		}
	}
	return m.bucket.insertAll(ctx, list)
}
