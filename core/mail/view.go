package mail

import (
	"cmp"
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

// find returns the index of the first message whose UID is at least uid, and whether it is uid.
func find(list []Message, uid UID) (int, bool) {
	return slices.BinarySearchFunc(list, uid, func(m Message, uid UID) int { return cmp.Compare(m.UID, uid) })
}

// each calls f for the messages of a list, ordered by UID, that are in a set.
func each(list []Message, uids UIDSet, f func(*Message)) {
	for _, r := range uids {
		for i, _ := find(list, r.First); i < len(list) && list[i].UID <= r.Last; i++ {
			f(&list[i])
		}
	}
}

func sortByUID(list []Message) {
	slices.SortStableFunc(list, func(a, b Message) int { return cmp.Compare(a.UID, b.UID) })
}

// View is a state of a mailbox. It never changes, and sessions share it. In a later view of the same Mailbox
// new messages have UIDs from UIDNext on.
type View struct {
	Messages      []Message // by UID
	UIDNext       UID
	HighestModSeq uint64   // at least 1
	Keywords      []string // that messages have, sorted
	Bytes         int64    // of all messages
	Unseen        int      // messages without Seen

	expunged    []Message // by UID; ModSeq says when. They can be restored
	forgotten   uint64    // a client below this ModSeq may lack an expunge that is not listed any more
	conditional uint64    // the stamp of the last conditional change

	// id tells views apart. One that differs from the view parent only in some messages has their UIDs in
	// changed.
	id, parent *byte
	changed    UIDSet
}

// ChangedSince returns UIDs that include all whose flags or ModSeq differ in an older view. It saves a pass
// over both views. ok is false if it does not know them, or if messages have come or gone.
func (v *View) ChangedSince(old *View) (uids UIDSet, ok bool) {
	return v.changed, old != nil && v.parent != nil && v.parent == old.id
}

// Find returns the index of the first message whose UID is at least uid, and whether it is uid.
func (v *View) Find(uid UID) (int, bool) { return find(v.Messages, uid) }

// Vanished returns the UIDs that were expunged after a ModSeq. For a very old one it returns all UIDs below
// UIDNext that no message has (RFC 7162 §3.2.6).
func (v *View) Vanished(since uint64) (set UIDSet) {
	if since < v.forgotten {
		return without(UIDSet{{First: 1, Last: v.UIDNext - 1}}, uidsOf(v.Messages))
	}
	for _, m := range v.expunged {
		if m.ModSeq > since {
			set = set.Add(m.UID)
		}
	}
	return set
}

// keeps reports whether the view has a message, or has expunged it after a ModSeq.
func (v *View) keeps(m Message, since uint64) bool {
	if i, ok := v.Find(m.UID); ok {
		return v.Messages[i].Blob == m.Blob
	}
	i, ok := find(v.expunged, m.UID)
	return ok && v.expunged[i].Blob == m.Blob && v.expunged[i].ModSeq > since
}

// recount is count for a view with the messages of another. It reads only those that have changed, and
// returns false if one has other keywords.
func (v *View) recount(before *View) bool {
	var from, to Flags
	unseen := 0 // what one change from these flags to those adds
	for _, r := range v.changed {
		for i, _ := v.Find(r.First); i < len(v.Messages) && v.Messages[i].UID <= r.Last; i++ {
			if old, now := before.Messages[i].Flags, v.Messages[i].Flags; old != from || now != to {
				if from, to, unseen = old, now, 0; !slices.Equal(from.keywords(), to.keywords()) {
					return false
				} else if from.Has(Seen) && !to.Has(Seen) {
					unseen = 1
				} else if to.Has(Seen) && !from.Has(Seen) {
					unseen = -1
				}
			}
			v.Unseen += unseen
		}
	}
	return true
}

// count sets Keywords, Bytes and Unseen.
func (v *View) count() {
	var names []string
	seen, last := map[Flags]bool{"": false}, Flags("")
	isSeen := false
	v.Bytes, v.Unseen = 0, 0
	for i := range v.Messages {
		m := &v.Messages[i]
		if known := false; m.Flags != last {
			last = m.Flags
			if isSeen, known = seen[last]; !known {
				isSeen, names = last.Has(Seen), append(names, last.List()...)
				seen[last] = isSeen
			}
		}
		if v.Bytes += int64(m.Size); !isSeen {
			v.Unseen++
		}
	}
	v.Keywords = FlagsOf(names...).keywords()
}
