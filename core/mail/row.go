package mail

import (
	"context"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
)

// The sort keys of a mailbox's rows begin so.
const (
	changePrefix      = "c" // then the stamp, and random digits
	claimPrefix       = "m" // then the last UID of the claim, and random digits
	pointerKey        = "s"
	conditionalPrefix = "u" // then the stamp of the conditional change before
)

func partitionOf(id MailboxID) string { return fmt.Sprintf("box/%d", id) }

func claimKey(last UID, random string) string {
	return fmt.Sprintf("%s%08x%s", claimPrefix, last, random)
}

// row is an item of a mailbox. One server writes it. A change is written once. A claim is written twice:
// pending, and then left or with entries.
type row struct {
	// First is the first UID of a claim. The key has the last.
	First UID `cbor:"1,keyasint,omitempty"`
	// Since is the time of a pending claim, in Unix seconds; else 0.
	Since int64 `cbor:"2,keyasint,omitempty"`
	// Stamp orders the records, and is their MODSEQ: about the time in microseconds, and above Prev. Prev is
	// the greatest stamp that the writer knew. Both are 0 in a claim without entries.
	Stamp  uint64 `cbor:"3,keyasint,omitempty"`
	Prev   uint64 `cbor:"4,keyasint,omitempty"`
	Bytes  int64  `cbor:"5,keyasint,omitempty"` // of the entries, for the quota
	Sealed []byte `cbor:"6,keyasint,omitempty"` // the record

	key    string
	token  client.Token
	last   UID
	record record
	seen   time.Duration // when this server read it
}

// record is the encrypted part of a row: what happens to the mailbox.
type record struct {
	// Entries are new messages, from row.First on. They may be fewer than the claim has UIDs.
	Entries []entry `cbor:"1,keyasint,omitempty"`
	// Op and Flags change the flags of the messages in Changed.
	Changed  UIDSet `cbor:"2,keyasint,omitempty"`
	Op       Op     `cbor:"3,keyasint,omitempty"`
	Flags    Flags  `cbor:"4,keyasint,omitempty"`
	Expunged UIDSet `cbor:"5,keyasint,omitempty"`

	// Skipped has UIDs that the writer has passed without a message. One that comes later needs a new UID.
	Skipped UIDSet `cbor:"6,keyasint,omitempty"`
	// Missing is the least stamp that the writer has passed without its row; 0: none.
	Missing uint64 `cbor:"7,keyasint,omitempty"`
	// Repeats has the stamps of late rows, and Touched their messages, which get this row's stamp as MODSEQ.
	// That counts only over the checkpoint Base.
	Repeats []uint64 `cbor:"8,keyasint,omitempty"`
	Touched UIDSet   `cbor:"9,keyasint,omitempty"`
	Base    uint64   `cbor:"10,keyasint,omitempty"`
	// Forgotten says that a late row has overtaken expunges that the checkpoint no longer lists.
	Forgotten bool `cbor:"11,keyasint,omitempty"`
}

// entry is a message without its UID.
type entry struct {
	_     struct{} `cbor:",toarray"`
	Blob  BlobID
	Size  uint32
	Date  date
	Flags Flags
}

func entriesOf(list []Message) []entry {
	entries := make([]entry, len(list))
	for i, m := range list {
		entries[i] = entry{Blob: m.Blob, Size: m.Size, Date: m.date, Flags: m.Flags}
	}
	return entries
}

// pointer is the row that names the checkpoint. Conditional writes replace it.
type pointer struct {
	ID    uint64 `cbor:"1,keyasint"` // 0: there is none yet
	Size  int64  `cbor:"2,keyasint"` // of its object
	Stamp uint64 `cbor:"3,keyasint"` // the greatest in it
	// Clean says that a write quorum has deleted the rows that the checkpoint lists.
	Clean bool `cbor:"4,keyasint,omitempty"`
}

func (r *row) isClaim() bool { return strings.HasPrefix(r.key, claimPrefix) }
func (r *row) pending() bool { return r.Since != 0 }

// place is where a record may be opened. It covers the fields that are not encrypted.
func (r *row) place(id MailboxID) string {
	return fmt.Sprintf("%s/%s %d %d %d", partitionOf(id), r.key, r.First, r.Stamp, r.Prev)
}

// decodeRow returns the row of an item, without its record. A deleted one has only its key and UIDs.
func decodeRow(item client.Item) (*row, error) {
	r := &row{}
	for _, value := range item.Values { // a write that was repeated leaves several
		if value != nil && r.Stamp == 0 && (r.First == 0 || r.pending()) {
			decoded, err := load[row](value, kindRow)
			if r = &decoded; err != nil {
				return nil, fmt.Errorf("row %s: %w", item.SortKey, err)
			}
		}
	}
	if r.key, r.token = item.SortKey, item.Token; r.isClaim() {
		if _, err := fmt.Sscanf(r.key, claimPrefix+"%8x", &r.last); err != nil || r.First > r.last {
			return nil, fmt.Errorf("row %s is %w", r.key, ErrDamaged)
		}
	}
	return r, nil
}

func stampAt(t time.Time) uint64 { return uint64(max(t.UnixMicro(), 1)) }

// stamp gives a row a stamp above prev. The random part keeps the stamps of two servers apart.
func (s *server) stamp(r *row, prev uint64) {
	r.Prev, r.Stamp = prev, max(stampAt(s.env.Wall()), prev+1)+s.env.Rand("mail").Uint64N(1000)
}

func (s *server) randomDigits() string { return hex.EncodeToString(s.env.Secret(8)) }

// write stores a row of a mailbox, in place of what its token covers. A conditional one must be new.
//
// Errors: errCollision for a conditional row.
func (u *user) write(ctx context.Context, id MailboxID, r *row) (err error) {
	if r.Stamp != 0 {
		if r.Sealed, err = u.sealValue(ctx, r.place(id), r.record); err != nil {
			return err
		}
	}
	value, err := codec.Seal(kindRow, 1, r)
	if r.Sealed = nil; err != nil {
		return err
	}
	insert := u.insert
	if strings.HasPrefix(r.key, conditionalPrefix) {
		insert = u.swap
	}
	token, err := insert(ctx, partitionOf(id), r.key, r.token, value)
	if err == nil {
		r.token = token
	}
	return err
}
