package mail

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"sort"
)

// uidsPerPage is the size of the UID range that one page of a MessageList covers.
const uidsPerPage = 256

// MessageList is an immutable list of messages sorted by UID. Callers must not modify the messages that it
// returns. A derived list shares its unchanged pages with the original, so a change to a large mailbox copies
// little and Diff skips most of it. The zero value is an empty list.
type MessageList struct{ pages []messagePage }

// messagePage is a non-empty run of messages that share the same UID/uidsPerPage, together with their totals.
type messagePage struct {
	messages []Message
	start    int // index of the page's first message in the list
	bytes    int64
	unseen   int
	flags    []Flags // the distinct flag sets of the messages
}

func newMessagePage(messages []Message) messagePage {
	p := messagePage{messages: messages}
	seen := map[Flags]bool{"": false}
	last := Flags("")
	isSeen := false
	for i := range messages {
		m := &messages[i]
		if m.Flags != last {
			last = m.Flags
			var known bool
			isSeen, known = seen[last]
			if !known {
				isSeen, p.flags = last.Has(Seen), append(p.flags, last)
				seen[last] = isSeen
			}
		}
		p.bytes += int64(m.Size)
		if !isSeen {
			p.unseen++
		}
	}
	return p
}

// pageNumber returns the page number of the first message. For an empty slice it returns a number above every
// page.
func pageNumber(messages []Message) UID {
	if len(messages) == 0 {
		return math.MaxUint32
	}
	return messages[0].UID / uidsPerPage
}

// cutPage splits messages into the leading messages that belong to the given page, and the rest.
func cutPage(messages []Message, number UID) (first, rest []Message) {
	n := 0
	for n < len(messages) && messages[n].UID/uidsPerPage == number {
		n++
	}
	return messages[:n:n], messages[n:]
}

// NewMessageList returns a list of messages, which must be sorted by UID. It takes ownership of the slice.
func NewMessageList(messages []Message) (l MessageList) {
	for len(messages) > 0 {
		var first []Message
		first, messages = cutPage(messages, pageNumber(messages))
		l.appendPage(newMessagePage(first))
	}
	return l
}

// appendPage appends a page to a list under construction. An empty page is ignored.
func (l *MessageList) appendPage(p messagePage) {
	p.start = l.Len()
	if len(p.messages) > 0 {
		l.pages = append(l.pages, p)
	}
}

// pageAt returns page i, or an empty page if i is past the end.
func (l MessageList) pageAt(i int) messagePage {
	if i < len(l.pages) {
		return l.pages[i]
	}
	return messagePage{start: l.Len()}
}

// Len returns the number of messages.
func (l MessageList) Len() int {
	if n := len(l.pages); n > 0 {
		return l.pages[n-1].start + len(l.pages[n-1].messages)
	}
	return 0
}

// At returns the message at index i, which must be in [0, Len()).
func (l MessageList) At(i int) *Message {
	p := &l.pages[sort.Search(len(l.pages), func(k int) bool { return l.pages[k].start > i })-1]
	return &p.messages[i-p.start]
}

// pageIndexOf returns the index of the first page that can contain uid or a higher UID.
func (l MessageList) pageIndexOf(uid UID) int {
	number := uid / uidsPerPage
	return sort.Search(len(l.pages), func(k int) bool { return pageNumber(l.pages[k].messages) >= number })
}

// Find returns the index of the first message with a UID of at least uid, and whether it is an exact match.
func (l MessageList) Find(uid UID) (int, bool) {
	p := l.pageAt(l.pageIndexOf(uid))
	i, found := findUID(p.messages, uid)
	return p.start + i, found
}

// All iterates over the messages and their indexes.
func (l MessageList) All() iter.Seq2[int, *Message] {
	return func(yield func(int, *Message) bool) {
		for _, p := range l.pages {
			for i := range p.messages {
				if !yield(p.start+i, &p.messages[i]) {
					return
				}
			}
		}
	}
}

// Slice returns a copy of the messages.
func (l MessageList) Slice() []Message { return l.copyMessages(UIDSet{{Last: math.MaxUint32}}) }

// eachRun calls f for each contiguous run, within a page, of the messages in uids.
func (l MessageList) eachRun(uids UIDSet, f func([]Message)) {
	for _, r := range uids {
		for k := l.pageIndexOf(r.First); k < len(l.pages) && l.pages[k].messages[0].UID <= r.Last; k++ {
			f(sliceInRange(l.pages[k].messages, r))
		}
	}
}

// eachMessage calls f for each message in uids.
func (l MessageList) eachMessage(uids UIDSet, f func(*Message)) {
	l.eachRun(uids, func(run []Message) {
		for i := range run {
			f(&run[i])
		}
	})
}

// copyMessages returns a copy of the messages in uids.
func (l MessageList) copyMessages(uids UIDSet) []Message {
	var runs [][]Message
	l.eachRun(uids, func(run []Message) { runs = append(runs, run) })
	return slices.Concat(runs...)
}

// Replace returns a new list that omits the messages in uids and adds the messages in with, which must be
// sorted by UID.
//
// Cost: copies the changed pages and the page index.
func (l MessageList) Replace(uids UIDSet, with []Message) MessageList {
	if len(uids) == 0 && len(with) == 0 {
		return l
	}
	next := MessageList{make([]messagePage, 0, len(l.pages)+1)}
	for k := 0; k < len(l.pages) || len(with) > 0; {
		p, added := l.pageAt(k), []Message(nil)
		if pageNumber(with) < pageNumber(p.messages) {
			p = messagePage{}
		} else {
			k++
		}
		added, with = cutPage(with, min(pageNumber(with), pageNumber(p.messages)))
		next.appendPage(p.replaceMessages(uids, added))
	}
	return next
}

func (p messagePage) replaceMessages(uids UIDSet, with []Message) messagePage {
	if len(with) == 0 && !uids.intersects(p.messages[0].UID, p.messages[len(p.messages)-1].UID) {
		return p
	}
	kept := slices.DeleteFunc(slices.Clone(p.messages), func(m Message) bool { return uids.Has(m.UID) })
	messages := append(kept, with...)
	if len(kept) > 0 && len(with) > 0 && with[0].UID < kept[len(kept)-1].UID {
		sortByUID(messages)
	}
	if len(messages) < cap(messages)/2 {
		messages = slices.Clone(messages) // release the capacity left by removed messages
	}
	return newMessagePage(messages)
}

// MessageDiff describes a message that differs between two lists.
type MessageDiff struct {
	Old, New *Message // nil if the message is absent from that list
	Index    int      // index of Old in the old list
}

// Diff iterates over the differences between l and next in UID order. It skips pages that the lists share.
func (l MessageList) Diff(next MessageList) iter.Seq[MessageDiff] {
	return func(yield func(MessageDiff) bool) {
		for i, j := 0, 0; i < len(l.pages) || j < len(next.pages); i, j = i+1, j+1 {
			old, now := l.pageAt(i), next.pageAt(j).messages
			switch cmp.Compare(pageNumber(old.messages), pageNumber(now)) {
			case -1:
				now, j = nil, j-1
			case 1:
				old.messages, i = nil, i-1
			default:
				if &old.messages[0] == &now[0] {
					continue
				}
			}
			if !old.diffMessages(now, yield) {
				return
			}
		}
	}
}

// diffMessages yields the differences between a page and its next version. It returns false if yield did.
func (p messagePage) diffMessages(next []Message, yield func(MessageDiff) bool) bool {
	for old := p.messages; len(old) > 0 || len(next) > 0; {
		d := MessageDiff{Index: p.start + len(p.messages) - len(old)}
		if len(old) > 0 && (len(next) == 0 || old[0].UID <= next[0].UID) {
			d.Old, old = &old[0], old[1:]
		}
		if len(next) > 0 && (d.Old == nil || d.Old.UID == next[0].UID) {
			d.New, next = &next[0], next[1:]
		}
		if (d.Old == nil || d.New == nil || *d.Old != *d.New) && !yield(d) {
			return false
		}
	}
	return true
}

// findUID is like MessageList.Find, but searches a slice sorted by UID.
func findUID(messages []Message, uid UID) (int, bool) {
	i := sort.Search(len(messages), func(i int) bool { return messages[i].UID >= uid })
	return i, i < len(messages) && messages[i].UID == uid
}

// sliceInRange returns the subslice of messages, which must be sorted by UID, that lies in r.
func sliceInRange(messages []Message, r UIDRange) []Message {
	from, _ := findUID(messages, r.First)
	messages = messages[from:]
	return messages[:sort.Search(len(messages), func(i int) bool { return messages[i].UID > r.Last })]
}

func sortByUID(messages []Message) {
	slices.SortStableFunc(messages, func(a, b Message) int { return cmp.Compare(a.UID, b.UID) })
}
