package mail

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"granary/core/mail/mime"
	"granary/core/rt"
	s3client "granary/core/s3/client"
)

const (
	indexPrefix = "index/"
	// indexPageMax bounds the size of a stored index page in bytes: uidsPerPage values of 16 KiB, with room
	// for their encoding.
	indexPageMax = 5 << 20
	// IndexSpan is the number of consecutive UIDs, starting at a multiple of it, for which a caller should
	// load an index at a time. They have at most 16 MiB of values.
	IndexSpan = 4 * uidsPerPage
)

// indexKind describes an index: a value that is derived from each message's content, stored in encrypted pages.
//
// Source: DESIGN.md, "Search index".
type indexKind struct {
	suffix      string // of the keys of its objects
	version     string // pages of another version are discarded
	consistency string // of reads; empty for the bucket's own
}

var (
	textIndex = indexKind{version: mime.FilterVersion}
	// Header keys are cheap to derive again, so an outdated page from the nearest replica will do.
	headerIndex = indexKind{suffix: ".headers", version: mime.HeaderKeysVersion, consistency: "eventual"}
)

// objectKey returns the key of the page that holds the value of a message.
func (k indexKind) objectKey(id MailboxID, uid UID) string {
	return fmt.Sprintf("%s%016x/%06x", indexPrefix, uint64(id), uid/uidsPerPage) + k.suffix
}

// indexValue is the type of an index's values.
type indexValue interface{ ~[]byte | ~string }

// indexPage holds the values of the messages in one page of UIDs.
type indexPage[T indexValue] struct {
	kind     indexKind
	first    UID
	readable bool // the stored page was read, is absent or is damaged, so that it may be overwritten

	// The remaining fields are guarded by server.lock.
	values  map[BlobID]T
	unsaved int // the number of values added since the page was read or written
}

// storedIndexPage is the encrypted content of an index object.
type storedIndexPage struct {
	Version string         `cbor:"1,keyasint"` // indexKind.version
	Filters []storedFilter `cbor:"2,keyasint"`
}

// storedFilter is the value of a message in an index of any kind.
type storedFilter struct {
	Blob   BlobID `cbor:"1,keyasint"`
	Filter []byte `cbor:"2,keyasint"`
}

func newIndexPage[T indexValue](kind indexKind, uid UID) *indexPage[T] {
	return &indexPage[T]{kind: kind, first: uid - uid%uidsPerPage, values: map[BlobID]T{}}
}

func (p *indexPage[T]) covers(uid UID) bool { return p.first == uid-uid%uidsPerPage }

// forEachIndexPage calls f for all pages concurrently. It only logs errors, so that no command fails because of an
// index.
func forEachIndexPage[T indexValue](ctx context.Context, m *Mailbox, work string, pages []*indexPage[T],
	f func(*indexPage[T], context.Context, *Mailbox) error) {
	if len(pages) == 0 {
		return
	}
	err := rt.Each(ctx, m.env, "mail index", 8, len(pages), func(ctx context.Context, i int) error {
		ctx, cancel := m.env.WithTimeout(ctx, requestTimeout)
		defer cancel()
		return f(pages[i], ctx, m)
	})
	if ctx.Err() == nil {
		m.logFailure(work, err)
	}
}

// read loads the stored values into a page that is not shared yet.
func (p *indexPage[T]) read(ctx context.Context, m *Mailbox) error {
	key, reader := p.kind.objectKey(m.id, p.first), m.bucket.s3
	reader.Consistency = p.kind.consistency
	var stored storedIndexPage
	sealed, err := reader.Get(ctx, key, indexPageMax)
	if err == nil {
		err = m.owner.decryptValue(ctx, key, sealed, &stored)
	}
	isUseless := errors.Is(err, ErrDamaged) || errors.Is(err, s3client.ErrLength) || isContentLost(err)
	if isUseless || s3client.IsNotFound(err) {
		stored, err = storedIndexPage{}, nil
	}
	p.readable = err == nil
	if p.readable && stored.Version == p.kind.version {
		p.values = make(map[BlobID]T, len(stored.Filters))
		for _, f := range stored.Filters {
			p.values[f.Blob] = T(f.Filter)
		}
	}
	return err
}

// write stores the page if it has new values, or values of expunged messages, which it omits. If two servers write a
// page concurrently, the values of one are lost and later derived again.
func (p *indexPage[T]) write(ctx context.Context, m *Mailbox) error {
	list := m.View().Messages.copyMessages(UIDSet{{First: p.first, Last: p.first + uidsPerPage - 1}})
	stored, isStored := storedIndexPage{Version: p.kind.version}, map[BlobID]bool{}
	m.lock.Lock()
	for _, msg := range list {
		if value, ok := p.values[msg.Blob]; ok && !isStored[msg.Blob] {
			isStored[msg.Blob] = true
			stored.Filters = append(stored.Filters, storedFilter{msg.Blob, []byte(value)})
		}
	}
	changed := p.unsaved > 0 || len(stored.Filters) < len(p.values)
	p.unsaved = 0
	m.lock.Unlock()
	if !changed || !p.readable {
		return nil
	}

	key := p.kind.objectKey(m.id, p.first)
	sealed, err := m.encryptValue(ctx, key, stored)
	if err != nil {
		return err
	}
	return m.bucket.putObject(ctx, key, sealed)
}

// deleteRevealingPages deletes the header pages that may have the keys of a message whose retention has ended, so that
// its subject and addresses do not outlive it. A purge of blobs also deletes all text filters, because no record may be
// left of the mailboxes from which a message was moved. Only a purge is worth rebuilding them from the bodies.
func (a *Account) deleteRevealingPages(ctx context.Context, scan *accountScan, blobs []BlobID) error {
	isPurge := scan.purged.expunges != nil && len(blobs) > 0
	isExpired := map[string]bool{}
	for _, box := range scan.boxes {
		for _, m := range scan.expiredRecords[box.ID] {
			isExpired[headerIndex.objectKey(box.ID, m.UID)] = true
		}
	}
	if len(isExpired) == 0 && !isPurge {
		return nil
	}
	deleteIfRevealing := func(ctx context.Context, key string) error {
		if isExpired[key] || (isPurge && !strings.HasSuffix(key, headerIndex.suffix)) {
			return a.bucket.deleteObject(ctx, key)
		}
		return nil
	}
	return a.bucket.eachObjectOlderThan(ctx, indexPrefix, a.env.Wall().Add(clockSkewMax), deleteIfRevealing)
}
