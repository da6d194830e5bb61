package s3

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"mime"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"granary/core/lib/limit"
	"granary/core/lib/zipstream"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// This file implements DownloadZip, an extension of S3 that docs/reference/zip.md describes.
//
// A download first builds an index of all its objects. The central directory needs that memory anyway, and this
// way the response has a length, and most failures occur while an error message can still be sent.

const (
	// zipNamesMax and zipFormBytesMax limit a selection.
	zipNamesMax     = 10_000
	zipFormBytesMax = 4 << 20

	// zipEntriesMax and zipIndexBytesMax limit the index of one download, and zipNodeIndexBytesMax those of all.
	zipEntriesMax        = 50_000
	zipIndexBytesMax     = 24 << 20
	zipNodeIndexBytesMax = 128 << 20
	// zipGuestIndexBytesMax limits the indexes of one key at one address. A key or an address can get half of the
	// node's memory, so this leaves space for the largest download of another guest of the same link or proxy.
	zipGuestIndexBytesMax = zipNodeIndexBytesMax / 4
	// zipBaseBytes is charged for the tasks of a download, and zipEntryBytes for an entry without its strings.
	zipBaseBytes  = 1 << 20
	zipEntryBytes = 160

	// zipConcurrency is the number of objects that a download works on at once.
	zipConcurrency = 16
	// zipPrefetchSizeMax is the size of the largest object that is read before its turn, and
	// zipNodePrefetchBytesMax limits the total size of such objects.
	zipPrefetchSizeMax      = 512 << 10
	zipNodePrefetchBytesMax = 32 << 20
)

// DownloadZip runs other operations, so naming it in their table would be an initialization cycle.
func init() { operations[opDownloadZip].run = (*request).downloadZip }

// zipDownload is the state of one DownloadZip request.
type zipDownload struct {
	outer   *request
	prefix  string
	headers http.Header  // of the subrequests
	client  limit.Client // the holder of the download's memory
	guest   limit.Client // one name for the pair of client's address and key

	lock     rt.Locker // guards the remaining fields while the index is built
	reserved int64     // bytes of Handler.zipIndexes
	// entries is the index. Its names are object keys until nameEntries moves those to keys.
	entries []zipstream.Entry
	keys    []object.Key
}

// downloadZip sends a folder, or the selected objects and subfolders in it, as a ZIP archive.
func (c *request) downloadZip() error {
	// Version 2 does not sign the query, so the holder of a URL for a listing could turn it into a download.
	if c.isAnonymous() || c.verified.V2 {
		return newError("AccessDenied", "A ZIP download must be signed with Signature Version 4.")
	}
	// A lasting URL for a folder would be a share link that escapes the rules on who may publish. It gets only the
	// time for which any signed request can be replayed.
	if c.describeSignature().Age > auth.SkewMax {
		return newError("AccessDenied", "The URL of this ZIP download has expired. Use a share link to share a folder.")
	}
	prefix := c.params.get("prefix")
	if !isFolderPrefix(prefix) {
		return invalidArgument("prefix", sanitizeForMessage(prefix), "The prefix must be empty or end with a slash.")
	}
	names, err := c.readZipSelection()
	if err != nil {
		return err
	}

	// Memory is charged to the key and not to the signature, of which a link's guests can obtain any number.
	z := &zipDownload{outer: c, prefix: prefix, headers: withoutReadConditions(c.headers), lock: c.h.env.NewLock(),
		client: limit.Client{Address: limit.ClientFrom(c.ctx).Address, Credential: string(c.caller.Key.ID)}}
	z.guest.Credential = z.client.Address + " " + z.client.Credential
	defer z.releaseMemory()
	if err := z.buildIndex(names); err != nil {
		return err
	}

	c.setHeader("Cache-Control", "no-store")
	c.setHeader("X-Content-Type-Options", "nosniff")
	if c.headers.Get("Accept") == "application/json" {
		return z.sendSummary()
	}
	if len(names) == 1 {
		prefix += names[0]
	}
	return z.sendArchive(zipstream.CleanName(path.Base(c.bucketName+"/"+prefix) + ".zip"))
}

func isFolderPrefix(key string) bool { return key == "" || strings.HasSuffix(key, "/") }

// readZipSelection returns the selected names, relative to the prefix. The empty name is the whole folder.
func (c *request) readZipSelection() ([]string, error) {
	if c.http.Method == http.MethodGet {
		return []string{""}, nil
	}
	form, err := c.readBufferedBody(zipFormBytesMax, digestsChecked)
	if err != nil {
		return nil, err
	}
	return parseZipSelection(string(form))
}

// parseZipSelection parses a form whose only field is a comma-separated list of percent-encoded names. A field
// for each name would not do, because browsers rewrite the line breaks in fields.
func parseZipSelection(form string) ([]string, error) {
	malformed := newError("MalformedPOSTRequest", "The form must have one field, names, with a comma-separated "+
		"list of percent-encoded names.")
	fields, err := parseParams(form)
	if err != nil || len(fields) != 1 || fields[0].name != "names" {
		return nil, malformed
	}
	names := strings.SplitN(fields[0].value, ",", zipNamesMax+1)
	if len(names) > zipNamesMax {
		return nil, newError("InvalidRequest", "More than "+itoa(zipNamesMax)+" items are selected. Select fewer, "+
			"or download the whole folder.")
	}
	for i := range names {
		if names[i], err = url.PathUnescape(names[i]); err != nil || names[i] == "" {
			return nil, malformed
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// buildIndex finds the objects of the download, and checks that the caller may read all of them.
func (z *zipDownload) buildIndex(names []string) error {
	if err := z.reserveMemory(zipBaseBytes); err != nil {
		return err
	}
	err := z.forEach(len(names), func(ctx context.Context, i int) error {
		key := z.prefix + names[i]
		if err := checkObjectKey(key); err != nil {
			return err
		}
		if isFolderPrefix(key) {
			return z.indexFolder(ctx, key)
		}
		return z.indexObject(ctx, object.Key(key))
	})
	if err != nil {
		return err
	}
	if err := z.nameEntries(); err != nil {
		return err
	}
	if len(z.entries) == 0 {
		return newError("NoSuchKey", "The folder is empty.")
	}
	return z.forEach(len(z.entries), func(ctx context.Context, i int) error {
		if z.entries[i].IsFolder() {
			return nil
		}
		c := z.newSubrequest(ctx, opGetObject, z.keys[i])
		if err := c.authorizeAction(&z.outer.bucket, c.op.action, c.key); err != nil {
			return c.finishSubrequest(err)
		}
		return nil
	})
}

// indexFolder adds all objects below a prefix to the index.
func (z *zipDownload) indexFolder(ctx context.Context, prefix string) error {
	found := 0
	for page := (object.ListPage{Truncated: true}); page.Truncated; found += len(page.Entries) {
		query := object.ListQuery{Prefix: prefix, Token: page.NextToken, Max: object.PageMax}
		c := z.newSubrequest(ctx, opListObjectsV2, "")
		c.params = queryParams{{"prefix", prefix}, {"max-keys", itoa(object.PageMax)}}
		err := z.serveSubrequest(c, func() (err error) {
			if page, err = c.objects.List(c.ctx, c.bucket.ID, query); err == nil {
				page, err = c.mergeImportSourceListing(page, query)
			}
			return err
		})
		if err != nil {
			return err
		}
		for _, e := range page.Entries {
			if err := z.addEntry(e.Key, e.Size, e.Modified.Unix()); err != nil {
				return err
			}
		}
	}
	if found == 0 && prefix != z.prefix {
		return newError("NoSuchKey", fmt.Sprintf("The folder %q does not exist.", sanitizeForMessage(prefix)))
	}
	return nil
}

// indexObject adds one object to the index.
func (z *zipDownload) indexObject(ctx context.Context, key object.Key) error {
	c := z.newSubrequest(ctx, opHeadObject, key)
	if err := z.serveSubrequest(c, c.runOperation); err != nil {
		return err
	}
	size, sizeErr := strconv.ParseInt(c.w.Header().Get("Content-Length"), 10, 64)
	modified, timeErr := http.ParseTime(c.w.Header().Get("Last-Modified"))
	if err := cmp.Or(sizeErr, timeErr); err != nil {
		return err
	}
	return z.addEntry(key, size, modified.Unix())
}

func (z *zipDownload) addEntry(key object.Key, size, modified int64) error {
	if string(key) == z.prefix && size == 0 { // the marker of the folder that the archive itself stands for
		return nil
	}
	z.lock.Lock()
	// The key is cloned so that it does not keep a listing's buffer alive.
	z.entries = append(z.entries, zipstream.Entry{Name: strings.Clone(string(key)), Size: size, Modified: modified})
	count := len(z.entries)
	z.lock.Unlock()
	if count > zipEntriesMax {
		return errZipTooLarge()
	}
	return z.reserveMemory(zipEntryBytes + len(key))
}

// nameEntries sorts the index, removes objects that were selected twice, and replaces keys with safe names.
func (z *zipDownload) nameEntries() error {
	slices.SortFunc(z.entries, func(a, b zipstream.Entry) int { return strings.Compare(a.Name, b.Name) })
	z.entries = slices.CompactFunc(z.entries, func(a, b zipstream.Entry) bool { return a.Name == b.Name })
	z.keys = make([]object.Key, len(z.entries))
	var namer zipstream.Namer
	for i := range z.entries {
		e := &z.entries[i]
		z.keys[i], e.Name = object.Key(e.Name), namer.NameEntry(strings.TrimPrefix(e.Name, z.prefix), e.Size)
		if err := z.reserveMemory(2 * len(e.Name)); err != nil { // the Namer keeps a folded copy
			return err
		}
	}
	return nil
}

// reserveMemory charges n more bytes of the index to the download, its guest and the node.
func (z *zipDownload) reserveMemory(n int) error {
	h := z.outer.h
	h.zipGuests.TryAcquireShare(z.guest, int64(n)) // cannot fail, since the capacity is unlimited
	if h.zipGuests.UnitsHeldBy(z.guest) > zipGuestIndexBytesMax || !h.zipIndexes.TryAcquireShare(z.client, int64(n)) {
		h.zipGuests.Release(z.guest, int64(n))
		return newError("SlowDown", "Too many ZIP downloads are in progress. Try again in a few minutes.")
	}
	z.lock.Lock()
	defer z.lock.Unlock()
	if z.reserved += int64(n); z.reserved > zipIndexBytesMax {
		return errZipTooLarge()
	}
	return nil
}

func (z *zipDownload) releaseMemory() {
	z.outer.h.zipIndexes.Release(z.client, z.reserved)
	z.outer.h.zipGuests.Release(z.guest, z.reserved)
}

func errZipTooLarge() error {
	return newError("InvalidRequest", "There are too many files for one ZIP file. It can hold "+itoa(zipEntriesMax)+
		", or fewer if their names are long. Download one subfolder at a time.")
}

// forEach calls f concurrently for the indexes below n, which start in ascending order. The first failure
// cancels the other calls, and is returned.
func (z *zipDownload) forEach(n int, f func(ctx context.Context, i int) error) error {
	env := z.outer.h.env
	ctx, cancel := env.WithCancel(z.outer.ctx)
	defer cancel()
	var first error
	err := rt.Each(ctx, env, "zip", zipConcurrency, n, func(ctx context.Context, i int) error {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		// A panic must also cancel the other calls, which may be waiting for this one.
		err := rt.Guard(env, "zip entry", func() error { return f(ctx, i) })
		if err != nil {
			z.lock.Lock()
			first = cmp.Or(first, err)
			z.lock.Unlock()
			cancel()
		}
		return err
	})
	return cmp.Or(first, err)
}

// sendSummary responds to a dry run. Pages make one first, because they cannot see why a download fails.
func (z *zipDownload) sendSummary() error {
	c, files := z.outer, 0
	for _, e := range z.entries {
		if !e.IsFolder() {
			files++
		}
	}
	text := fmt.Sprintf(`{"files":%d,"bytes":%d}`, files, zipstream.Length(z.entries))
	c.setHeader("Content-Type", "application/json")
	c.writeHeader(http.StatusOK, int64(len(text)))
	return c.streamBody(strings.NewReader(text), int64(len(text)))
}

// sendArchive streams the archive. Since the response has begun, any error aborts the connection.
func (z *zipDownload) sendArchive(filename string) error {
	c := z.outer
	c.setHeader("Content-Type", "application/zip")
	c.setHeader("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": filename}))
	c.setHeader("Accept-Ranges", "none")
	c.writeHeader(http.StatusOK, zipstream.Length(z.entries))
	// Without the header, a browser would replace the page with an error instead of showing a failed download.
	http.NewResponseController(c.w).Flush()

	// The right to write passes around a ring. Entries start and finish in order, so no two of those in
	// progress share a waiter.
	var turns [zipConcurrency]rt.Waiter
	for i := range turns {
		turns[i] = c.h.env.NewWaiter()
	}
	turns[0].Unpark()
	archive := zipstream.NewWriter(countingResponse{c}, z.entries)
	err := z.forEach(len(z.entries), func(ctx context.Context, i int) error {
		if err := z.sendEntry(ctx, archive, i, turns[i%zipConcurrency]); err != nil {
			return err
		}
		turns[(i+1)%zipConcurrency].Unpark()
		return nil
	})
	if err != nil {
		return err
	}
	return archive.Finish()
}

// sendEntry waits for the turn of entry i, and writes it to the archive.
func (z *zipDownload) sendEntry(ctx context.Context, archive *zipstream.Writer, i int, turn rt.Waiter) error {
	e, prefetches := z.entries[i], z.outer.h.zipPrefetches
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
	if e.Size > zipPrefetchSizeMax || !prefetches.TryAcquireShare(z.client, e.Size) {
		if err := beginEntry(ctx); err != nil {
			return err
		}
		c := z.newSubrequest(ctx, opGetObject, z.keys[i])
		return z.serveSubrequest(c, func() error { return c.copyContent(archive, e.Size) })
	}

	// Small objects are read early, or each would add its round trips to the download. The subrequest lasts
	// until the content is sent, so that a revocation still applies to it.
	defer prefetches.Release(z.client, e.Size)
	content := bytes.NewBuffer(make([]byte, 0, e.Size))
	c := z.newSubrequest(ctx, opGetObject, z.keys[i])
	return z.serveSubrequest(c, func() error {
		if err := c.copyContent(content, e.Size); err != nil {
			return err
		}
		if err := beginEntry(c.ctx); err != nil {
			return err
		}
		_, err := content.WriteTo(archive)
		return err
	})
}

// countingResponse writes to the response of a request, and counts the bytes.
type countingResponse struct{ c *request }

// Write implements io.Writer.
func (w countingResponse) Write(p []byte) (int, error) {
	n, err := w.c.w.Write(p)
	w.c.sent += int64(n)
	return n, err
}
