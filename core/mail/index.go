package mail

import (
	"context"

	"granary/core/mail/mime"
)

// SearchIndex holds the text filters of some messages of a mailbox. The index is only a cache: any filter may
// be absent, and a search adds it when it reads the message. It is safe for concurrent use.
//
// Source: DESIGN.md, "Search index".
type SearchIndex struct {
	box   *Mailbox
	pages []*filterPage
}

type filterPage = indexPage[mime.TextFilter]

// LoadIndex reads the filters of the given messages. A page that cannot be read is treated as empty. Cost: one S3
// request for each page of 256 UIDs.
func (m *Mailbox) LoadIndex(ctx context.Context, list []*Message) *SearchIndex {
	x := &SearchIndex{box: m}
	for _, msg := range list {
		if x.pageOf(msg.UID) == nil {
			x.pages = append(x.pages, newIndexPage[mime.TextFilter](textIndex, msg.UID))
		}
	}
	forEachIndexPage(ctx, m, "read the search index", x.pages, (*filterPage).read)
	return x
}

func (si *SearchIndex) pageOf(uid UID) *filterPage {
	for _, p := range si.pages {
		if p.covers(uid) {
			return p
		}
	}
	return nil
}

// Filter returns the filter of a message, or nil if it is not indexed or its page was not loaded.
func (si *SearchIndex) Filter(m *Message) mime.TextFilter {
	p := si.pageOf(m.UID)
	if p == nil {
		return nil
	}
	si.box.lock.Lock()
	defer si.box.lock.Unlock()
	return p.values[m.Blob]
}

// Add indexes a message that was passed to LoadIndex, unless it is indexed already. text is its complete
// content.
func (si *SearchIndex) Add(m *Message, s *Summary, text []byte) {
	if si.Filter(m) != nil {
		return
	}
	filter, p := mime.NewTextFilter(text, s.Root), si.pageOf(m.UID)
	si.box.lock.Lock()
	defer si.box.lock.Unlock()
	p.values[m.Blob] = filter
	p.unsaved++
}

// Save writes the pages that have new filters, or filters of expunged messages. A failure is only logged.
func (si *SearchIndex) Save(ctx context.Context) {
	forEachIndexPage(ctx, si.box, "write the search index", si.pages, (*filterPage).write)
}
