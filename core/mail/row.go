package mail

import (
	"context"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
)

// Sort keys and sort key prefixes in a mailbox's K2V partition.
const (
	changePrefix      = "c" // followed by the timestamp and a random suffix
	claimPrefix       = "m" // followed by the claim's last UID and a random suffix
	pointerKey        = "s"
	conditionalPrefix = "u" // followed by the previous conditional change's timestamp
)

// renumberingSuffix ends the sort key of a renumbering's claim. It follows the random suffix, which is hexadecimal.
const renumberingSuffix = "r"

func mailboxPartition(id MailboxID) string { return fmt.Sprintf("box/%d", id) }

// parseMailboxPartition is the inverse of mailboxPartition. It reports false for any other partition key.
func parseMailboxPartition(pk string) (MailboxID, bool) {
	text, ok := strings.CutPrefix(pk, "box/")
	id, err := strconv.ParseUint(text, 10, 64)
	return MailboxID(id), ok && err == nil
}

func claimKey(last UID, random string) string {
	return fmt.Sprintf("%s%08x%s", claimPrefix, last, random)
}

// logRow is one K2V item in a mailbox's operation log. Each row has a single writer. A change is written
// once. A UID claim is written twice: first as pending, and then as either committed with entries or
// abandoned. The only exception is that any server may abort a pending claim whose commit is conditional.
type logRow struct {
	// First is the first UID of a claim. The last UID is part of the sort key.
	First UID `cbor:"1,keyasint,omitempty"`
	// Since is the creation time of a pending claim in Unix seconds, and 0 for any other row.
	Since int64 `cbor:"2,keyasint,omitempty"`
	// Stamp is the timestamp that orders the row in the log and serves as its MODSEQ. It approximates Unix
	// microseconds and always exceeds Prev, the highest timestamp that the writer had seen. Both are 0 in a
	// claim without entries.
	Stamp  uint64 `cbor:"3,keyasint,omitempty"`
	Prev   uint64 `cbor:"4,keyasint,omitempty"`
	Bytes  int64  `cbor:"5,keyasint,omitempty"` // total size of the entries, for the quota
	Sealed []byte `cbor:"6,keyasint,omitempty"` // the encrypted logRecord
	// Conditional is set in every claim from format 2 on. Servers that know only format 1 would skip such a claim
	// without aborting it. The field stops them, because they cannot decode it.
	Conditional bool `cbor:"7,keyasint,omitempty"`

	// purpose is set in the claims that this server makes.
	purpose claimPurpose
	// ifUnchanged makes the write of the row conditional on its token.
	ifUnchanged bool

	key    string
	token  client.CausalityToken
	last   UID
	record logRecord
	readAt time.Duration // when this server read the row
}

// logRecord is the encrypted payload of a log row: the operation to apply to the mailbox.
type logRecord struct {
	// Entries are new messages, with consecutive UIDs starting at logRow.First. A claim may have fewer
	// entries than UIDs.
	Entries []messageEntry `cbor:"1,keyasint,omitempty"`
	// Op and Flags describe a flag change to the messages in Changed.
	Changed  UIDSet `cbor:"2,keyasint,omitempty"`
	Op       FlagOp `cbor:"3,keyasint,omitempty"`
	Flags    Flags  `cbor:"4,keyasint,omitempty"`
	Expunged UIDSet `cbor:"5,keyasint,omitempty"`

	// Skipped lists UIDs that the writer skipped because it saw no message for them. A message that later
	// appears with such a UID must be assigned a new UID.
	Skipped UIDSet `cbor:"6,keyasint,omitempty"`
	// Missing is the lowest timestamp for which the writer proceeded without having seen the row, or 0.
	Missing uint64 `cbor:"7,keyasint,omitempty"`
	// Repeats lists the timestamps of the late rows that this record reannounces. Touched lists their
	// messages, which receive this row's timestamp as their MODSEQ. The repair is valid only relative to the
	// checkpoint with the ID Base.
	Repeats []uint64 `cbor:"8,keyasint,omitempty"`
	Touched UIDSet   `cbor:"9,keyasint,omitempty"`
	Base    uint64   `cbor:"10,keyasint,omitempty"`
	// Forgotten is true if a late row predates expunges in the checkpoint, which Touched does not list.
	Forgotten bool `cbor:"11,keyasint,omitempty"`
}

// messageEntry is the log's representation of a new message. Its UID is implied by its position in the claim.
type messageEntry struct {
	_     struct{} `cbor:",toarray"`
	Blob  BlobID
	Size  uint32
	Date  packedDate
	Flags Flags
}

func entriesOf(list []Message) []messageEntry {
	entries := make([]messageEntry, len(list))
	for i, m := range list {
		entries[i] = messageEntry{Blob: m.Blob, Size: m.Size, Date: m.date, Flags: m.Flags}
	}
	return entries
}

// checkpointPointer is the K2V item that identifies a mailbox's current checkpoint. It is updated only by
// conditional writes.
type checkpointPointer struct {
	ID    uint64 `cbor:"1,keyasint"` // 0 before the first checkpoint
	Size  int64  `cbor:"2,keyasint"` // size of the S3 object
	Stamp uint64 `cbor:"3,keyasint"` // highest timestamp in the checkpoint
	// Clean is true once the rows that the checkpoint lists have been deleted on a write quorum.
	Clean bool `cbor:"4,keyasint,omitempty"`
}

func (r *logRow) isClaim() bool   { return strings.HasPrefix(r.key, claimPrefix) }
func (r *logRow) isPending() bool { return r.Since != 0 }

// isAbortable reports whether the claim's owner commits it only by a conditional write.
func (r *logRow) isAbortable() bool {
	return r.Conditional || strings.HasSuffix(r.key, renumberingSuffix)
}

// associatedData returns the associated data for the row's encrypted record. It authenticates the row's key,
// first UID and timestamps.
func (r *logRow) associatedData(id MailboxID) string {
	return fmt.Sprintf("%s/%s %d %d %d", mailboxPartition(id), r.key, r.First, r.Stamp, r.Prev)
}

// decodeRow decodes a K2V item as a log row, leaving its record encrypted. For a tombstone, only the key, the
// token and a claim's last UID are set.
func decodeRow(item client.Item) (*logRow, error) {
	r := &logRow{}
	for _, value := range item.Values { // a retried write leaves concurrent values
		if value != nil && r.Stamp == 0 && (r.First == 0 || r.isPending()) {
			decoded, err := decodeUnencrypted[logRow](value, kindRow)
			r = &decoded
			if err != nil {
				return nil, fmt.Errorf("row %s: %w", item.SortKey, err)
			}
		}
	}
	r.key, r.token = item.SortKey, item.Token
	if r.isClaim() {
		if _, err := fmt.Sscanf(r.key, claimPrefix+"%8x", &r.last); err != nil || r.First > r.last {
			return nil, fmt.Errorf("row %s is %w", r.key, ErrDamaged)
		}
	}
	return r, nil
}

func stampAt(t time.Time) uint64 { return uint64(max(t.UnixMicro(), 1)) }

// assignStamp gives the row a timestamp above prev. A random offset makes equal timestamps on different
// servers unlikely.
func (s *server) assignStamp(r *logRow, prev uint64) {
	r.Prev, r.Stamp = prev, max(stampAt(s.env.Wall()), prev+1)+s.env.Rand("mail").Uint64N(1000)
}

func (s *server) randomSuffix() string { return hex.EncodeToString(s.env.Secret(8)) }

// writeRow encrypts and stores a log row, superseding the values covered by its causality token. A
// conditional change is written only if its key is unused.
//
// Errors: errConflict, for a conditional change or if ifUnchanged is set.
func (u *user) writeRow(ctx context.Context, id MailboxID, r *logRow) (err error) {
	if _, err := u.recentProfile(ctx); err != nil { // checks the format
		return err
	}
	if r.Stamp != 0 {
		if r.Sealed, err = u.encryptValue(ctx, r.associatedData(id), r.record); err != nil {
			return err
		}
	}

	value, err := codec.Seal(kindRow, 1, r)
	r.Sealed = nil
	if err != nil {
		return err
	}

	insert := u.bucket.insertItem
	if strings.HasPrefix(r.key, conditionalPrefix) {
		insert = u.bucket.compareAndSwap
	} else if r.ifUnchanged {
		insert = u.bucket.replaceIfUnchanged
	} else if r.purpose == forUploads && r.isPending() {
		insert = u.bucket.withoutReserve().insertItem
	}

	token, err := insert(ctx, mailboxPartition(id), r.key, r.token, value)
	if err == nil {
		r.token = token
	}
	return err
}
