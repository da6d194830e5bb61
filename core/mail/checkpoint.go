package mail

import (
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

const (
	// A tail of this weight gets a checkpoint at once; one of the second when the mailbox is dropped.
	checkpointWeight     = 1000
	idleCheckpointWeight = 100
	// claimMax is the age at which a pending claim is deleted.
	claimMax    = 24 * time.Hour
	statePrefix = "state/"
	// firstModSeq is the HighestModSeq of a new mailbox.
	firstModSeq = 1
)

// checkpoint is a mailbox after the rows that it lists, and after all checkpoints before. It never changes.
//
// Its object has the length of the header as a varint, the header, and then the messages: those of the view,
// and the expunged ones. Each has the blob's 16 bytes and five varints: the distance to the UID before, the
// size, the distances to the MODSEQ and the date before, and the index of the flags.
type checkpoint struct {
	checkpointHeader
	id     uint64
	view   *View
	folded map[string]uint64 // stamps by key
}

type checkpointHeader struct {
	Folded      []foldedRow `cbor:"1,keyasint"` // rows that may not be deleted yet
	Flags       []Flags     `cbor:"2,keyasint"`
	Messages    int         `cbor:"3,keyasint"`
	Expunged    int         `cbor:"4,keyasint"`
	UIDNext     UID         `cbor:"5,keyasint"`
	Stamp       uint64      `cbor:"6,keyasint"`
	Forgotten   uint64      `cbor:"7,keyasint"`
	Conditional uint64      `cbor:"8,keyasint"`
}

type foldedRow struct {
	_     struct{} `cbor:",toarray"`
	Key   string
	Token client.Token // empty: the row stays; see deletable
	Stamp uint64
}

func newCheckpoint(id uint64, v *View, rows []foldedRow) *checkpoint {
	c := &checkpoint{id: id, view: v, folded: map[string]uint64{}}
	for _, f := range rows {
		c.folded[f.Key] = f.Stamp
	}
	c.Folded = rows
	return c
}

func stateKey(box MailboxID, id uint64) string {
	return fmt.Sprintf("%s%d/%016x", statePrefix, box, id)
}

func (c *checkpoint) encode() ([]byte, error) {
	v := c.view
	h := checkpointHeader{c.Folded, nil, v.Messages.Len(), v.expunged.Len(), v.UIDNext, v.HighestModSeq,
		v.forgotten, v.conditional}
	body, index := make([]byte, 0, 28*(h.Messages+h.Expunged)), map[Flags]int{}
	var last Message
	for _, m := range v.stored() {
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

var errCheckpoint = fmt.Errorf("the checkpoint is %w", ErrDamaged)

func decodeCheckpoint(id uint64, data []byte) (*checkpoint, error) {
	var h checkpointHeader
	size, n := binary.Uvarint(data)
	if n <= 0 || size > uint64(len(data)-n) || codec.Unmarshal(data[n:n+int(size)], &h) != nil {
		return nil, errCheckpoint
	}
	data = data[n+int(size):]
	if min(h.Messages, h.Expunged) < 0 || max(h.Messages, h.Expunged) > len(data)/len(BlobID{}) {
		return nil, errCheckpoint
	}
	list := make([]Message, h.Messages+h.Expunged)
	var m Message
	for i := range list {
		var f [5]int64
		data = data[copy(m.Blob[:], data):]
		for j := range f {
			if f[j], n = binary.Varint(data); n <= 0 {
				return nil, errCheckpoint
			}
			data = data[n:]
		}
		if f[4] < 0 || f[4] >= int64(len(h.Flags)) {
			return nil, errCheckpoint
		}
		m = Message{m.UID + UID(f[0]), uint32(f[1]), m.ModSeq + uint64(f[2]), m.Blob, h.Flags[f[4]],
			m.date + date(f[3])}
		list[i] = m
	}
	v := &View{Messages: ListOf(list[:h.Messages]), UIDNext: h.UIDNext, HighestModSeq: h.Stamp,
		expunged: ListOf(list[h.Messages:]), forgotten: h.Forgotten, conditional: h.Conditional}
	v.count()
	return newCheckpoint(id, v, h.Folded), nil
}

// loadCheckpoint reads the checkpoint that a pointer names.
func (m *Mailbox) loadCheckpoint(ctx context.Context, p pointer) (*checkpoint, error) {
	m.lock.Lock()
	own := m.written
	m.written = nil
	m.lock.Unlock()
	if own != nil && own.id == p.ID {
		return own, nil
	} else if p.ID == 0 {
		return newCheckpoint(0, &View{UIDNext: 1, HighestModSeq: firstModSeq}, nil), nil
	} else if p.Size < 0 || p.Size > plainMax {
		return nil, errCheckpoint
	}
	data, err := m.get(ctx, stateKey(m.id, p.ID), 0, p.Size)
	if err == nil {
		data, err = m.owner.open(ctx, stateKey(m.id, p.ID), data)
	}
	if err != nil {
		return nil, err
	}
	return decodeCheckpoint(p.ID, data)
}

// expired reports whether a message was expunged so long ago that no server would restore or copy it.
func (s *server) expired(m Message) bool {
	return m.ModSeq < stampAt(s.env.Wall().Add(-s.config.KeepDeleted-skewMax))
}

// fold returns the next checkpoint: the present view, and the rows that are in it. The caller holds the
// mutex, and the view is current.
func (m *Mailbox) fold() *checkpoint {
	v := *m.View()
	v.expunged = ListOf(slices.DeleteFunc(v.expunged.Slice(), func(gone Message) bool {
		if m.expired(gone) {
			v.forgotten = max(v.forgotten, gone.ModSeq)
		}
		return m.expired(gone)
	}))
	var list []foldedRow
	for _, f := range m.base.Folded {
		if r := m.rows[f.Key]; !m.pointer.Clean && (r == nil || r.Stamp != f.Stamp) {
			list = append(list, f) // a replica may still have it
		}
	}
	for _, key := range slices.Sorted(maps.Keys(m.rows)) {
		switch r := m.rows[key]; {
		case r.pending() && m.env.Wall().Sub(time.Unix(r.Since, 0).UTC()) < claimMax:
		case m.deletable(r, v.UIDNext):
			list = append(list, foldedRow{Key: key, Token: r.token, Stamp: r.Stamp})
		case r.Stamp != 0:
			list = append(list, foldedRow{Key: key, Stamp: r.Stamp})
		}
	}
	return newCheckpoint(m.env.Rand("mail").Uint64()|1, &v, list)
}

// deletable reports whether a row may go once a checkpoint has it. The last claim tells the next UID. A
// recent conditional change keeps its key taken, since another write of that key may be on its way.
func (s *server) deletable(r *row, next UID) bool {
	if strings.HasPrefix(r.key, conditionalPrefix) {
		return r.Stamp < stampAt(s.env.Wall().Add(-skewMax))
	}
	return !r.isClaim() || r.last < next-1
}

// checkpoint replaces the rows by a new checkpoint, unless another server is faster. It stores the object,
// swaps the pointer, and only then deletes the rows, each by its token: what was written meanwhile stays.
func (m *Mailbox) checkpoint(ctx context.Context) error {
	if err := m.lockCurrent(ctx, true); err != nil {
		return err
	}
	next, old, token := m.fold(), m.pointer, m.pointerToken
	m.mutex.Unlock()
	m.lock.Lock()
	m.written = next
	m.lock.Unlock()
	data, err := next.encode()
	if err == nil {
		data, err = m.seal(ctx, stateKey(m.id, next.id), data)
	}
	if err == nil {
		err = m.put(ctx, stateKey(m.id, next.id), data)
	}
	p := pointer{ID: next.id, Size: int64(len(data)), Stamp: next.view.HighestModSeq}
	if err == nil {
		token, err = m.swapPointer(ctx, token, p)
	}
	m.env.Sometimes("mail checkpoints collided", errors.Is(err, errCollision))
	if errors.Is(err, errCollision) {
		return m.deleteObject(ctx, stateKey(m.id, next.id))
	} else if err == nil {
		err = m.deleteRows(ctx, next.Folded)
	}
	if p.Clean = true; err == nil && token != "" {
		if _, err = m.swapPointer(ctx, token, p); errors.Is(err, errCollision) {
			err = nil // the next checkpoint lists the rows again
		}
	}
	if err == nil && old.ID != 0 {
		err = m.deleteObject(ctx, stateKey(m.id, old.ID))
	}
	return err
}

func (m *Mailbox) swapPointer(ctx context.Context, token client.Token, p pointer) (client.Token, error) {
	value, err := codec.Seal(kindPointer, 1, p)
	if err != nil {
		return "", err
	}
	return m.swap(ctx, partitionOf(m.id), pointerKey, token, value)
}

func (m *Mailbox) deleteRows(ctx context.Context, rows []foldedRow) error {
	var list []client.Insertion
	for _, f := range rows {
		if f.Token != "" {
			list = append(list, client.Insertion{PK: partitionOf(m.id), SK: f.Key, Token: &f.Token})
		}
	}
	return m.insertAll(ctx, list)
}
