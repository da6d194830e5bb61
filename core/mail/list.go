package mail

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"sort"
)

// pageUIDs is the number of UIDs that share a page.
const pageUIDs = 256

// List is messages in the order of their UIDs. It never changes, and neither may the messages that it hands
// out. A list shares its unchanged pages with the list that it was made from. So a change of a large mailbox
// copies little, and Diff skips most. The zero List is empty.
type List struct{ pages []page }

// page is the messages whose UIDs have the same quotient by pageUIDs, at least one, and their totals.
type page struct {
	messages []Message
	start    int // the index of the first message in the list
	bytes    int64
	unseen   int
	flags    []Flags // that messages have, each once
}

func pageOf(messages []Message) page {
	p := page{messages: messages}
	seen, last, isSeen := map[Flags]bool{"": false}, Flags(""), false
	for i := range messages {
		m := &messages[i]
		if known := false; m.Flags != last {
			last = m.Flags
			if isSeen, known = seen[last]; !known {
				isSeen, p.flags = last.Has(Seen), append(p.flags, last)
				seen[last] = isSeen
			}
		}
		if p.bytes += int64(m.Size); !isSeen {
			p.unseen++
		}
	}
	return p
}

// pageNumber returns the number of the page of the first message; without one, a number above all pages.
func pageNumber(messages []Message) UID {
	if len(messages) == 0 {
		return math.MaxUint32
	}
	return messages[0].UID / pageUIDs
}

// cutPage returns the first messages if they belong to a page, and the rest.
func cutPage(messages []Message, number UID) (first, rest []Message) {
	n := 0
	for n < len(messages) && messages[n].UID/pageUIDs == number {
		n++
	}
	return messages[:n:n], messages[n:]
}

// ListOf returns the list of messages that are ordered by UID. It keeps the slice.
func ListOf(messages []Message) (l List) {
	for len(messages) > 0 {
		var first []Message
		first, messages = cutPage(messages, pageNumber(messages))
		l.push(pageOf(first))
	}
	return l
}

// push appends a page to a list that is being made, unless the page is empty.
func (l *List) push(p page) {
	if p.start = l.Len(); len(p.messages) > 0 {
		l.pages = append(l.pages, p)
	}
}

// page returns a page; an empty one after the last.
func (l List) page(i int) page {
	if i < len(l.pages) {
		return l.pages[i]
	}
	return page{start: l.Len()}
}

// Len returns the number of messages.
func (l List) Len() int {
	if n := len(l.pages); n > 0 {
		return l.pages[n-1].start + len(l.pages[n-1].messages)
	}
	return 0
}

// At returns the message with an index, from 0 to Len()-1.
func (l List) At(i int) *Message {
	p := &l.pages[sort.Search(len(l.pages), func(k int) bool { return l.pages[k].start > i })-1]
	return &p.messages[i-p.start]
}

// pageFrom returns the index of the first page that may have a UID, or greater ones.
func (l List) pageFrom(uid UID) int {
	number := uid / pageUIDs
	return sort.Search(len(l.pages), func(k int) bool { return pageNumber(l.pages[k].messages) >= number })
}

// Find returns the index of the first message whose UID is at least uid, and whether it is uid.
func (l List) Find(uid UID) (int, bool) {
	p := l.page(l.pageFrom(uid))
	i, found := find(p.messages, uid)
	return p.start + i, found
}

// All returns the messages with their indexes.
func (l List) All() iter.Seq2[int, *Message] {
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
func (l List) Slice() []Message { return l.pick(UIDSet{{Last: math.MaxUint32}}) }

// runs calls f for the messages with some UIDs, in parts.
func (l List) runs(uids UIDSet, f func([]Message)) {
	for _, r := range uids {
		for k := l.pageFrom(r.First); k < len(l.pages) && l.pages[k].messages[0].UID <= r.Last; k++ {
			f(within(l.pages[k].messages, r))
		}
	}
}

// each calls f for the messages with some UIDs.
func (l List) each(uids UIDSet, f func(*Message)) {
	l.runs(uids, func(run []Message) {
		for i := range run {
			f(&run[i])
		}
	})
}

// pick returns a copy of the messages with some UIDs.
func (l List) pick(uids UIDSet) []Message {
	var runs [][]Message
	l.runs(uids, func(run []Message) { runs = append(runs, run) })
	return slices.Concat(runs...)
}

// Replace returns the list without the messages that have some UIDs, and with others, which are ordered by
// UID. Cost: a copy of the pages that change, and of the index of all.
func (l List) Replace(uids UIDSet, with []Message) List {
	if len(uids) == 0 && len(with) == 0 {
		return l
	}
	next := List{make([]page, 0, len(l.pages)+1)}
	for k := 0; k < len(l.pages) || len(with) > 0; {
		p, added := l.page(k), []Message(nil)
		if pageNumber(with) < pageNumber(p.messages) {
			p = page{}
		} else {
			k++
		}
		added, with = cutPage(with, min(pageNumber(with), pageNumber(p.messages)))
		next.push(p.replace(uids, added))
	}
	return next
}

func (p page) replace(uids UIDSet, with []Message) page {
	if len(with) == 0 && !uids.meets(p.messages[0].UID, p.messages[len(p.messages)-1].UID) {
		return p
	}
	kept := slices.DeleteFunc(slices.Clone(p.messages), func(m Message) bool { return uids.Has(m.UID) })
	messages := append(kept, with...)
	if len(kept) > 0 && len(with) > 0 && with[0].UID < kept[len(kept)-1].UID {
		sortByUID(messages)
	}
	if len(messages) < cap(messages)/2 {
		messages = slices.Clone(messages) // frees the room of those that have gone
	}
	return pageOf(messages)
}

// Difference is a UID whose message is not the same in two lists.
type Difference struct {
	Old, New *Message // nil in a list that lacks it
	Index    int      // of Old in its list
}

// Diff returns what differs in another list, in the order of UIDs. It skips the pages that both share.
func (l List) Diff(next List) iter.Seq[Difference] {
	return func(yield func(Difference) bool) {
		for i, j := 0, 0; i < len(l.pages) || j < len(next.pages); i, j = i+1, j+1 {
			old, now := l.page(i), next.page(j).messages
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
			if !old.diff(now, yield) {
				return
			}
		}
	}
}

// diff is Diff for one page. It returns false if yield did.
func (p page) diff(now []Message, yield func(Difference) bool) bool {
	for old := p.messages; len(old) > 0 || len(now) > 0; {
		d := Difference{Index: p.start + len(p.messages) - len(old)}
		if len(old) > 0 && (len(now) == 0 || old[0].UID <= now[0].UID) {
			d.Old, old = &old[0], old[1:]
		}
		if len(now) > 0 && (d.Old == nil || d.Old.UID == now[0].UID) {
			d.New, now = &now[0], now[1:]
		}
		if (d.Old == nil || d.New == nil || *d.Old != *d.New) && !yield(d) {
			return false
		}
	}
	return true
}

// find is List.Find for a slice that is ordered by UID.
func find(messages []Message, uid UID) (int, bool) {
	i := sort.Search(len(messages), func(i int) bool { return messages[i].UID >= uid })
	return i, i < len(messages) && messages[i].UID == uid
}

// within returns the part of a slice, ordered by UID, that is in a range.
func within(messages []Message, r Range) []Message {
	from, _ := find(messages, r.First)
	messages = messages[from:]
	return messages[:sort.Search(len(messages), func(i int) bool { return messages[i].UID > r.Last })]
}

func sortByUID(messages []Message) {
	slices.SortStableFunc(messages, func(a, b Message) int { return cmp.Compare(a.UID, b.UID) })
}
