package mail

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"granary/core/mail/mime"
)

const (
	// headerIndexLevel is the feature level from which pages of header keys are stored.
	headerIndexLevel = 8
	// unsavedKeysMax is the number of new header keys at which the last page of a mailbox is written. Otherwise the
	// next SORT would write it again after each delivery.
	unsavedKeysMax = 16
	// parsedHeaderMax is the number of a header's bytes from which its keys are derived.
	parsedHeaderMax = 1 << 20
	// These estimate the bytes that a cached page takes besides its keys: once, and for each entry of its map.
	cachedPageOverhead = 256
	cachedKeysOverhead = 80
)

type headerPage = indexPage[mime.HeaderKeys]

// HeaderKeys returns the header keys of each message, or empty keys if its content no longer exists. Messages of one
// page of UIDs must be adjacent. Callers should request an IndexSpan at a time.
//
// Cost: none for cached pages, otherwise a read of each from the nearest replica. Keys that a page lacks are derived
// from the messages' summaries, and stored in the background.
func (m *Mailbox) HeaderKeys(ctx context.Context, list []*Message) ([]mime.HeaderKeys, error) {
	pages, unread := m.findHeaderPages(list)
	forEachIndexPage(ctx, m, "read the header index", unread, (*headerPage).read)

	keys := make([]mime.HeaderKeys, len(list))
	var missing []int
	m.lock.Lock()
	for i, msg := range list {
		keys[i] = pages[i].values[msg.Blob]
		if keys[i] == "" {
			missing = append(missing, i)
		}
	}
	m.lock.Unlock()

	changed := unread
	for batch := range slices.Chunk(missing, m.env.BatchLimit("mail: headers per batch", summariesPerRequest)) {
		if err := m.owner.deriveHeaderKeys(ctx, list, batch, keys); err != nil {
			return nil, err
		}
		m.lock.Lock()
		for _, i := range batch {
			if keys[i] == "" {
				continue
			}
			pages[i].values[list[i].Blob] = keys[i]
			pages[i].unsaved++
			if !slices.Contains(changed, pages[i]) {
				changed = append(changed, pages[i])
			}
		}
		m.lock.Unlock()
	}
	m.keepHeaderPages(changed)
	return keys, nil
}

func (m *Mailbox) headerPageKey(uid UID) cacheKey {
	return cacheKey{account: m.owner, box: m.id, page: uid / uidsPerPage}
}

// findHeaderPages returns the page of each message, and those among them that were not cached and are still empty.
func (m *Mailbox) findHeaderPages(list []*Message) (pages, unread []*headerPage) {
	m.lock.Lock()
	defer m.lock.Unlock()
	pages = make([]*headerPage, len(list))
	for i, msg := range list {
		if i > 0 && pages[i-1].covers(msg.UID) {
			pages[i] = pages[i-1]
		} else if cached, ok := m.cache.get(m.headerPageKey(msg.UID), m.env.Now()).(*headerPage); ok {
			pages[i] = cached
		} else {
			pages[i] = newIndexPage[mime.HeaderKeys](headerIndex, msg.UID)
			unread = append(unread, pages[i])
		}
	}
	return pages, unread
}

// deriveHeaderKeys sets keys[i] from the header of list[i] for each i in indexes, unless its content is gone.
func (a *Account) deriveHeaderKeys(ctx context.Context, list []*Message, indexes []int, keys []mime.HeaderKeys) error {
	blobs := make([]BlobID, len(indexes))
	for n, i := range indexes {
		blobs[n] = list[i].Blob
	}
	summaries, err := a.Summaries(ctx, blobs)
	if err != nil {
		return err
	}
	for n, s := range summaries {
		if s == nil {
			continue
		}
		header := bytes.NewBuffer(s.Header)
		if s.Header == nil {
			err := a.ReadListedMessage(ctx, s, 0, min(s.Root.Body, parsedHeaderMax), header)
			if errors.Is(err, ErrNoMessage) {
				continue
			} else if err != nil {
				return err
			}
		}
		keys[indexes[n]] = mime.NewHeaderKeys(header.Bytes(), s.Root.Body <= parsedHeaderMax)
	}
	return nil
}

// keepHeaderPages caches pages that were read or have grown, and starts to store those with enough new keys.
func (m *Mailbox) keepHeaderPages(pages []*headerPage) {
	var due []*headerPage
	for _, p := range pages {
		if !p.readable { // it could never be stored, so the next command tries again
			continue
		}
		isLast := m.View().UIDNext-p.first < uidsPerPage
		size := cachedPageOverhead
		m.lock.Lock()
		for _, keys := range p.values {
			size += cachedKeysOverhead + len(keys)
		}
		isWorthSaving := p.unsaved >= unsavedKeysMax || (p.unsaved > 0 && !isLast)
		if isWorthSaving && m.featureLevel >= headerIndexLevel {
			due = append(due, p)
		}
		m.lock.Unlock()
		m.owner.addToCache(m.headerPageKey(p.first), p, size)
	}
	if len(due) == 0 {
		return
	}
	m.runInBackground("header index", func(ctx context.Context) error {
		forEachIndexPage(ctx, m, "write the header index", due, (*headerPage).write)
		return nil
	})
}
