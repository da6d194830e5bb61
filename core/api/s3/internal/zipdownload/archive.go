package zipdownload

import (
	"bytes"
	"context"
	"fmt"
	"mime"
	"net/http"
	"strings"

	"granary/core/lib/zipstream"
	"granary/core/rt"
)

// sendSummary responds to a dry run. Pages make one first, because they cannot see why a download fails.
func (d *download) sendSummary() error {
	w, files := d.w, 0
	for _, e := range d.entries {
		if !e.IsFolder() {
			files++
		}
	}
	text := fmt.Sprintf(`{"files":%d,"bytes":%d}`, files, zipstream.Length(d.entries))
	w.SetHeader("Content-Type", "application/json")
	w.WriteHeader(http.StatusOK, int64(len(text)))
	return w.StreamBody(strings.NewReader(text), int64(len(text)))
}

// sendArchive streams the archive. Since the response has begun, any error aborts the connection.
func (d *download) sendArchive(filename string) error {
	w := d.w
	w.SetHeader("Content-Type", "application/zip")
	w.SetHeader("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": filename}))
	w.SetHeader("Accept-Ranges", "none")
	w.WriteHeader(http.StatusOK, zipstream.Length(d.entries))

	// Without the header, a browser would replace the page with an error instead of showing a failed download.
	http.NewResponseController(w.HTTP).Flush()

	// The right to write passes around a ring. Entries start and finish in order, so no two of those in
	// progress share a waiter.
	var turns [concurrency]rt.Waiter
	for i := range turns {
		turns[i] = d.r.Env.NewWaiter()
	}
	turns[0].Unpark()

	archive := zipstream.NewWriter(w, d.entries)
	err := d.forEach(len(d.entries), func(ctx context.Context, i int) error {
		if err := d.sendEntry(ctx, archive, i, turns[i%concurrency]); err != nil {
			return err
		}
		turns[(i+1)%concurrency].Unpark()
		return nil
	})
	if err != nil {
		return err
	}
	return archive.Finish()
}

// sendEntry waits for the turn of entry i, and writes it to the archive.
func (d *download) sendEntry(ctx context.Context, archive *zipstream.Writer, i int, turn rt.Waiter) error {
	e, prefetches := d.entries[i], d.Memory.Prefetches
	beginEntry := func(ctx context.Context) error {
		if err := turn.Park(ctx); err != nil {
			return err
		}
		return archive.Next()
	}
	if e.IsFolder() {
		return beginEntry(ctx)
	}

	// A large object is opened only in its turn, so that it holds no block buffers while it waits.
	if e.Size > prefetchSizeMax || !prefetches.TryAcquireShare(d.client, e.Size) {
		if err := turn.Park(ctx); err != nil {
			return err
		}
		// An error of Next is also returned by all later calls of the archive's methods.
		return d.copyObject(ctx, i, archive, func() { archive.Next() }, func(context.Context) error { return nil })
	}

	// Small objects are read early, or each would add its round trips to the download. The subrequest lasts
	// until the content is sent, so that a revocation still applies to it.
	defer prefetches.Release(d.client, e.Size)
	content := bytes.NewBuffer(make([]byte, 0, e.Size))
	return d.copyObject(ctx, i, content, func() {}, func(ctx context.Context) error {
		if err := beginEntry(ctx); err != nil {
			return err
		}
		_, err := content.WriteTo(archive)
		return err
	})
}
