package mail

import (
	"slices"
	"time"
)

// Message is the per-mailbox metadata of a message, as held in a View.
type Message struct {
	UID    UID
	Size   uint32 // bytes
	ModSeq uint64 // below 2^53
	Blob   BlobID
	Flags  Flags
	date   packedDate
}

// packedDate holds Unix seconds in its upper bits, and the UTC offset in minutes plus zoneBias in its lowest
// 12 bits.
type packedDate int64

const zoneBias = 1 << 11

func packDate(t time.Time) packedDate {
	_, offset := t.Zone()
	return packedDate(t.Unix()<<12 | int64(offset/60+zoneBias)&(1<<12-1))
}

// Date returns the message's IMAP internal date, with its time zone.
func (m *Message) Date() time.Time {
	zone := time.FixedZone("", 60*(int(m.date&(1<<12-1))-zoneBias))
	return time.Unix(int64(m.date>>12), 0).UTC().In(zone)
}

func uidsOf(list []Message) UIDSet {
	ranges := make([]UIDRange, len(list))
	for i, m := range list {
		ranges[i] = UIDRange{First: m.UID, Last: m.UID}
	}
	return slices.Clone(UnionRanges(ranges))
}

// View is an immutable snapshot of a mailbox, shared between sessions. Any message added in a later view of
// the same Mailbox has a UID of at least UIDNext.
type View struct {
	Messages      MessageList
	UIDNext       UID
	HighestModSeq uint64   // at least 1
	Keywords      []string // keywords in use, sorted
	Bytes         int64    // total size of the messages
	Unseen        int      // number of messages without the Seen flag

	expunged        MessageList // kept until garbage collection; ModSeq is the time of the expunge
	expungeHorizon  uint64      // expunges up to this ModSeq may no longer be listed
	lastConditional uint64      // timestamp of the last conditional change
}

// Vanished returns the UIDs expunged after the given ModSeq. If that ModSeq predates the retained expunge
// history, it returns every unused UID below UIDNext (RFC 7162 §3.2.6).
func (v *View) Vanished(since uint64) (set UIDSet) {
	if since < v.expungeHorizon {
		return subtractUIDs(UIDSet{{First: 1, Last: v.UIDNext - 1}}, uidsOf(v.Messages.Slice()))
	}
	for _, m := range v.expunged.All() {
		if m.ModSeq > since {
			set = set.Add(m.UID)
		}
	}
	return set
}

// retainsMessage reports whether m is present in the view or was expunged after the given ModSeq.
func (v *View) retainsMessage(m Message, since uint64) bool {
	if i, ok := v.Messages.Find(m.UID); ok {
		return v.Messages.At(i).Blob == m.Blob
	}
	i, ok := v.expunged.Find(m.UID)
	return ok && v.expunged.At(i).Blob == m.Blob && v.expunged.At(i).ModSeq > since
}

// storedMessages returns a copy of the live messages followed by the expunged messages.
func (v *View) storedMessages() []Message { return append(v.Messages.Slice(), v.expunged.Slice()...) }

// computeTotals sets Keywords, Bytes and Unseen from the view's pages.
func (v *View) computeTotals() {
	var names []string
	known := map[Flags]bool{}
	v.Bytes, v.Unseen = 0, 0
	for _, p := range v.Messages.pages {
		v.Bytes, v.Unseen = v.Bytes+p.bytes, v.Unseen+p.unseen
		for _, f := range p.flags {
			if !known[f] {
				known[f], names = true, append(names, f.List()...)
			}
		}
	}
	v.Keywords = FlagsOf(names...).keywordNames()
}
