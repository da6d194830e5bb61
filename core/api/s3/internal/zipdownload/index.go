package zipdownload

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/lib/zipstream"
	"granary/core/store/object"
)

// buildIndex finds the objects of the download, and checks that the caller may read all of them.
func (d *download) buildIndex(names []string) error {
	if err := d.reserveMemory(baseBytes); err != nil {
		return err
	}

	err := d.forEach(len(names), func(ctx context.Context, i int) error {
		key := d.prefix + names[i]
		if err := request.CheckObjectKey(key); err != nil {
			return err
		}
		if isFolderPrefix(key) {
			return d.indexFolder(ctx, key)
		}
		return d.indexObject(ctx, object.Key(key))
	})
	if err != nil {
		return err
	}

	if err := d.nameEntries(d.r.Context); err != nil {
		return err
	}
	if len(d.entries) == 0 {
		return s3err.New("NoSuchKey", "The folder is empty.")
	}

	// A denial must be found now, while it can still be sent as an error. Each object is authorized again when
	// it is read.
	return d.forEach(len(d.entries), func(ctx context.Context, i int) error {
		if d.entries[i].IsFolder() {
			return nil
		}
		w, r := d.newSubrequest(ctx, operation.GetObject, d.keys[i], discardBody())
		if err := d.a.CheckSubrequest(r); err != nil {
			return d.finishSubrequest(w, r, err)
		}
		return nil
	})
}

// indexFolder adds all objects below a prefix to the index.
func (d *download) indexFolder(ctx context.Context, prefix string) error {
	found := 0
	for page := (object.ListPage{Truncated: true}); page.Truncated; found += len(page.Entries) {
		query := object.ListQuery{Prefix: prefix, Token: page.NextToken, Max: object.PageMax}
		w, r := d.newSubrequest(ctx, operation.ListObjectsV2, "", discardBody())
		r.Params = request.Params{{Name: "prefix", Value: prefix}, {
			Name:  "max-keys",
			Value: strconv.Itoa(object.PageMax),
		}}
		err := d.serveSubrequest(w, r, func(_ *response.Writer, r *request.Request,
			a *access.Authorization) (err error) {
			if page, err = a.Objects.Lister().List(r.Context, a.Bucket.ID, query); err == nil {
				page, err = d.Imports.MergeListing(r, a, page, query)
			}
			return err
		})
		if err != nil {
			return err
		}
		for _, e := range page.Entries {
			if err := d.addEntry(e.Key, e.Size, e.Modified.Unix()); err != nil {
				return err
			}
		}
	}

	if found == 0 && prefix != d.prefix {
		return s3err.New("NoSuchKey", fmt.Sprintf("The folder %q does not exist.", s3err.Sanitize(prefix)))
	}
	return nil
}

// indexObject adds one object to the index.
func (d *download) indexObject(ctx context.Context, key object.Key) error {
	w, r := d.newSubrequest(ctx, operation.HeadObject, key, discardBody())
	if err := d.serveSubrequest(w, r, access.CallHandler); err != nil {
		return err
	}
	size, sizeErr := strconv.ParseInt(w.HTTP.Header().Get("Content-Length"), 10, 64)
	modified, timeErr := http.ParseTime(w.HTTP.Header().Get("Last-Modified"))
	if err := cmp.Or(sizeErr, timeErr); err != nil {
		return err
	}
	return d.addEntry(key, size, modified.Unix())
}

func (d *download) addEntry(key object.Key, size, modified int64) error {
	if string(key) == d.prefix && size == 0 { // the marker of the folder that the archive itself stands for
		return nil
	}
	d.lock.Lock()

	// The key is cloned so that it does not keep a listing's buffer alive.
	d.entries = append(d.entries, zipstream.Entry{Name: strings.Clone(string(key)), Size: size, Modified: modified})
	count := len(d.entries)
	d.lock.Unlock()
	if count > entriesMax {
		return errTooLarge()
	}
	return d.reserveMemory(entryBytes + len(key))
}

// nameEntries sorts the index, removes objects that were selected twice, and replaces keys with safe names.
func (d *download) nameEntries(ctx context.Context) error {
	slices.SortFunc(d.entries, func(a, b zipstream.Entry) int { return strings.Compare(a.Name, b.Name) })
	d.entries = slices.CompactFunc(d.entries, func(a, b zipstream.Entry) bool { return a.Name == b.Name })
	if d.countFolders() > foldersMax {
		return s3err.New("InvalidRequest", "There are too many folders for one ZIP file. It can hold "+
			strconv.Itoa(foldersMax)+". Download one subfolder at a time.")
	}

	d.keys = make([]object.Key, len(d.entries))
	var namer zipstream.Namer
	for i := range d.entries {
		if err := ctx.Err(); err != nil {
			return err
		}
		e := &d.entries[i]
		d.keys[i], e.Name = object.Key(e.Name), namer.NameEntry(strings.TrimPrefix(e.Name, d.prefix), e.Size)
		if err := d.reserveMemory(2 * len(e.Name)); err != nil { // the Namer keeps a folded copy
			return err
		}
	}
	return nil
}

// countFolders returns the number of distinct folders below the prefix. The index must be sorted, and hold keys.
func (d *download) countFolders() (n int) {
	previous := d.prefix
	for _, e := range d.entries {
		n, previous = n+zipstream.CountNewFolders(previous, e.Name), e.Name
	}
	return n
}

// reserveMemory charges n more bytes of the index to the download, its guest and the node.
func (d *download) reserveMemory(n int) error {
	if !d.Memory.ReserveIndex(d.client, int64(n)) {
		return s3err.New("SlowDown", "Too many ZIP downloads are in progress. Try again in a few minutes.")
	}
	d.lock.Lock()
	defer d.lock.Unlock()
	d.reserved += int64(n)
	if d.reserved > indexBytesMax {
		return errTooLarge()
	}
	return nil
}

func errTooLarge() error {
	return s3err.New("InvalidRequest", "There are too many files for one ZIP file. It can hold "+
		strconv.Itoa(entriesMax)+", or fewer if their names are long. Download one subfolder at a time.")
}
