package mail

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/mail/mime"
	"granary/core/rt"
	s3client "granary/core/s3/client"
)

const (
	indexPrefix = "index/"
	// indexPageMax bounds the size of a stored index page in bytes: uidsPerPage filters of 16 KiB, with room
	// for their encoding.
	indexPageMax = 5 << 20
	// IndexSpan is the number of consecutive UIDs, starting at a multiple of it, for which a caller should
	// load the index at a time. They have at most 16 MiB of filters.
	IndexSpan = 4 * uidsPerPage
)

// SearchIndex holds the text filters of some messages of a mailbox. The index is only a cache: any filter may
// be absent, and a search adds it when it reads the message. It is safe for concurrent use.
//
// Source: DESIGN.md, "Search index".
type SearchIndex struct {
	box   *Mailbox
	pages []*indexPage
}

// indexPage holds the filters of the messages in one page of UIDs.
type indexPage struct {
	first    UID
	readable bool // the stored page was read, is absent or is damaged, so that it may be overwritten

	// The remaining fields are guarded by server.lock.
	filters map[BlobID]mime.TextFilter
	added   bool
}

// storedIndexPage is the encrypted content of an index object.
type storedIndexPage struct {
	Version string         `cbor:"1,keyasint"` // mime.FilterVersion
	Filters []storedFilter `cbor:"2,keyasint"`
}

type storedFilter struct {
	Blob   BlobID `cbor:"1,keyasint"`
	Filter []byte `cbor:"2,keyasint"`
}

// indexObjectKey returns the key of the object that holds the filter of a message.
func indexObjectKey(id MailboxID, uid UID) string {
	return fmt.Sprintf("%s%016x/%06x", indexPrefix, uint64(id), uid/uidsPerPage)
}

// LoadIndex reads the filters of the given messages. A page that cannot be read is treated as empty, so that a
// search never fails because of the index. Cost: one S3 request for each page of 256 UIDs.
func (m *Mailbox) LoadIndex(ctx context.Context, uids []UID) *SearchIndex {
	x := &SearchIndex{box: m}
	for _, uid := range uids {
		if x.pageOf(uid) == nil {
			x.pages = append(x.pages, &indexPage{first: uid - uid%uidsPerPage, filters: map[BlobID]mime.TextFilter{}})
		}
	}
	x.forEachPage(ctx, "read the search index", x.readPage)
	return x
}

// forEachPage calls f for all pages concurrently, and logs its errors.
func (si *SearchIndex) forEachPage(ctx context.Context, work string, f func(context.Context, *indexPage) error) {
	err := rt.Each(ctx, si.box.env, "mail index", 8, len(si.pages), func(ctx context.Context, i int) error {
		ctx, cancel := si.box.env.WithTimeout(ctx, requestTimeout)
		defer cancel()
		return f(ctx, si.pages[i])
	})
	if ctx.Err() == nil {
		si.box.logFailure(work, err)
	}
}

func (si *SearchIndex) pageOf(uid UID) *indexPage {
	for _, p := range si.pages {
		if p.first == uid-uid%uidsPerPage {
			return p
		}
	}
	return nil
}

func (si *SearchIndex) readPage(ctx context.Context, p *indexPage) error {
	key := indexObjectKey(si.box.id, p.first)
	var stored storedIndexPage
	sealed, err := si.box.bucket.s3.Get(ctx, key, indexPageMax)
	if err == nil {
		err = si.box.owner.decryptValue(ctx, key, sealed, &stored)
	}
	if s3client.IsNotFound(err) || errors.Is(err, ErrDamaged) || errors.Is(err, s3client.ErrLength) {
		stored, err = storedIndexPage{}, nil
	}
	p.readable = err == nil
	if p.readable && stored.Version == mime.FilterVersion {
		for _, f := range stored.Filters {
			p.filters[f.Blob] = f.Filter
		}
	}
	return err
}

// Filter returns the filter of a message that was passed to LoadIndex, or nil if it is not indexed.
func (si *SearchIndex) Filter(m *Message) mime.TextFilter {
	si.box.lock.Lock()
	defer si.box.lock.Unlock()
	return si.pageOf(m.UID).filters[m.Blob]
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
	p.filters[m.Blob], p.added = filter, true
}

// Save writes the pages that have new filters, or filters of expunged messages, which it drops. A failure is
// only logged. If two servers write a page concurrently, the filters of one are lost and later rebuilt.
func (si *SearchIndex) Save(ctx context.Context) {
	si.forEachPage(ctx, "write the search index", func(ctx context.Context, p *indexPage) error {
		list := si.box.View().Messages.copyMessages(UIDSet{{First: p.first, Last: p.first + uidsPerPage - 1}})
		stored := storedIndexPage{Version: mime.FilterVersion}
		si.box.lock.Lock()
		for _, m := range list {
			isCopy := func(f storedFilter) bool { return f.Blob == m.Blob }
			if f := p.filters[m.Blob]; f != nil && !slices.ContainsFunc(stored.Filters, isCopy) {
				stored.Filters = append(stored.Filters, storedFilter{m.Blob, f})
			}
		}

		changed := p.added || len(stored.Filters) < len(p.filters)
		si.box.lock.Unlock()
		if !changed || !p.readable {
			return nil
		}

		key := indexObjectKey(si.box.id, p.first)
		sealed, err := si.box.encryptValue(ctx, key, stored)
		if err != nil {
			return err
		}
		return si.box.bucket.putObject(ctx, key, sealed)
	})
}
