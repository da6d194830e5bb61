package mail

import (
	"slices"
	"time"
)

// Message is what a view knows of a message.
type Message struct {
	UID    UID
	Size   uint32 // bytes
	ModSeq uint64 // below 2^53
	Blob   BlobID
	Flags  Flags
	date   date
}

// date is a time in Unix seconds, and in its lowest 12 bits the minutes by which its zone is ahead of UTC.
type date int64

const zoneBias = 1 << 11

func dateOf(t time.Time) date {
	_, offset := t.Zone()
	return date(t.Unix()<<12 | int64(offset/60+zoneBias)&(1<<12-1))
}

// Date returns the internal date, with its zone.
func (m *Message) Date() time.Time {
	zone := time.FixedZone("", 60*(int(m.date&(1<<12-1))-zoneBias))
	return time.Unix(int64(m.date>>12), 0).UTC().In(zone)
}

func uidsOf(list []Message) UIDSet {
	ranges := make([]Range, len(list))
	for i, m := range list {
		ranges[i] = Range{First: m.UID, Last: m.UID}
	}
	return slices.Clone(Union(ranges))
}

// View is a state of a mailbox. It never changes, and sessions share it. In a later view of the same Mailbox
// new messages have UIDs from UIDNext on.
type View struct {
	Messages      List
	UIDNext       UID
	HighestModSeq uint64   // at least 1
	Keywords      []string // that messages have, sorted
	Bytes         int64    // of all messages
	Unseen        int      // messages without Seen

	expunged    List   // ModSeq says when. They can be restored
	forgotten   uint64 // a client below this ModSeq may lack an expunge that is not listed any more
	conditional uint64 // the stamp of the last conditional change
}

// Vanished returns the UIDs that were expunged after a ModSeq. For a very old one it returns all UIDs below
// UIDNext that no message has (RFC 7162 §3.2.6).
func (v *View) Vanished(since uint64) (set UIDSet) {
	if since < v.forgotten {
		return without(UIDSet{{First: 1, Last: v.UIDNext - 1}}, uidsOf(v.Messages.Slice()))
	}
	for _, m := range v.expunged.All() {
		if m.ModSeq > since {
			set = set.Add(m.UID)
		}
	}
	return set
}

// keeps reports whether the view has a message, or has expunged it after a ModSeq.
func (v *View) keeps(m Message, since uint64) bool {
	if i, ok := v.Messages.Find(m.UID); ok {
		return v.Messages.At(i).Blob == m.Blob
	}
	i, ok := v.expunged.Find(m.UID)
	return ok && v.expunged.At(i).Blob == m.Blob && v.expunged.At(i).ModSeq > since
}

// stored returns a copy of the messages, and then of the expunged ones.
func (v *View) stored() []Message { return append(v.Messages.Slice(), v.expunged.Slice()...) }

// count sets Keywords, Bytes and Unseen.
func (v *View) count() {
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
	v.Keywords = FlagsOf(names...).keywords()
}
