package zipdownload

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"granary/core/api/audit"
	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/readthrough"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/lib/limit"
	"granary/core/lib/zipstream"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

const (
	// namesMax and formBytesMax limit a selection.
	namesMax     = 10_000
	formBytesMax = 4 << 20

	// entriesMax and indexBytesMax limit the index of one download, and nodeIndexBytesMax those of all.
	entriesMax        = 50_000
	indexBytesMax     = 24 << 20
	nodeIndexBytesMax = 128 << 20
	// foldersMax limits the folders that the keys of a download imply. One key can have a thousand, and naming a
	// folder costs as much as naming a file.
	foldersMax = 50_000
	// guestIndexBytesMax limits the indexes of one key at one address. A key or an address can get half of the
	// node's memory, so this leaves space for the largest download of another guest of the same link or proxy.
	guestIndexBytesMax = nodeIndexBytesMax / 4
	// baseBytes is charged for the tasks of a download, and entryBytes for an entry without its strings.
	baseBytes  = 1 << 20
	entryBytes = 160

	// concurrency is the number of objects that a download works on at once.
	concurrency = 16
	// prefetchSizeMax is the size of the largest object that is read before its turn, and
	// nodePrefetchBytesMax limits the total size of such objects.
	prefetchSizeMax      = 512 << 10
	nodePrefetchBytesMax = 32 << 20
)

// Handlers serves ZIP downloads.
type Handlers struct {
	Memory  *Memory
	Imports *readthrough.Sources
	Audit   audit.Sink // receives an entry for each subrequest; may be nil
}

// Routes returns the route of DownloadZip.
func (h *Handlers) Routes() []access.Route {
	return []access.Route{access.NewRoute(operation.DownloadZip, h.downloadZip)}
}

// download is the state of one DownloadZip request.
type download struct {
	*Handlers
	w *response.Writer
	r *request.Request
	a *access.Authorization

	prefix  string
	headers http.Header  // of the subrequests
	client  limit.Client // the holder of the download's memory

	lock     rt.Locker // guards the remaining fields while the index is built
	reserved int64     // bytes of Memory.Indexes
	// entries is the index. Its names are object keys until nameEntries moves those to keys.
	entries []zipstream.Entry
	keys    []object.Key
}

// downloadZip sends a folder, or the selected objects and subfolders in it, as a ZIP archive.
func (h *Handlers) downloadZip(w *response.Writer, r *request.Request, a *access.Authorization) error {
	// Version 2 does not sign the query, so the holder of a URL for a listing could turn it into a download.
	if r.IsAnonymous() || r.Signature.V2 {
		return s3err.New("AccessDenied", "A ZIP download must be signed with Signature Version 4.")
	}

	// A lasting URL for a folder would be a share link that escapes the rules on who may publish. It gets only the
	// time for which any signed request can be replayed.
	if r.DescribeSignature().Age > auth.SkewMax {
		return s3err.New("AccessDenied",
			"The URL of this ZIP download has expired. Use a share link to share a folder.")
	}

	prefix := r.Params.Get("prefix")
	if !isFolderPrefix(prefix) {
		return s3err.InvalidArgument("prefix", s3err.Sanitize(prefix), "The prefix must be empty or end with a slash.")
	}
	names, err := readSelection(r, a)
	if err != nil {
		return err
	}

	// Memory is charged to the key and not to the signature, of which a link's guests can obtain any number.
	client := limit.Client{Address: limit.ClientFrom(r.Context).Address, Credential: string(a.Caller.Key.ID)}
	d := &download{
		Handlers: h,
		w:        w,
		r:        r,
		a:        a,
		prefix:   prefix,
		headers:  withoutReadConditions(r.Headers),
		client:   client,
		lock:     r.Env.NewLock(),
	}
	defer d.releaseMemory()
	if err := d.buildIndex(names); err != nil {
		return err
	}

	w.SetHeader("Cache-Control", "no-store")
	w.SetHeader("X-Content-Type-Options", "nosniff")
	if r.Headers.Get("Accept") == "application/json" {
		return d.sendSummary()
	}
	if len(names) == 1 {
		prefix += names[0]
	}
	return d.sendArchive(zipstream.CleanName(path.Base(r.BucketName+"/"+prefix) + ".zip"))
}

func isFolderPrefix(key string) bool { return key == "" || strings.HasSuffix(key, "/") }

// readSelection returns the selected names, relative to the prefix. The empty name is the whole folder.
func readSelection(r *request.Request, a *access.Authorization) ([]string, error) {
	if r.HTTP.Method == http.MethodGet {
		return []string{""}, nil
	}
	form, err := a.ReadDocument(formBytesMax, request.DigestsChecked)
	if err != nil {
		return nil, err
	}
	return parseSelection(string(form))
}

// parseSelection parses a form whose only field is a comma-separated list of percent-encoded names. A field
// for each name would not do, because browsers rewrite the line breaks in fields.
func parseSelection(form string) ([]string, error) {
	malformed := s3err.New("MalformedPOSTRequest", "The form must have one field, names, with a comma-separated "+
		"list of percent-encoded names.")
	fields, err := request.ParseParams(form)
	if err != nil || len(fields) != 1 || fields[0].Name != "names" {
		return nil, malformed
	}

	names := strings.SplitN(fields[0].Value, ",", namesMax+1)
	if len(names) > namesMax {
		return nil, s3err.New("InvalidRequest", "More than "+strconv.Itoa(namesMax)+
			" items are selected. Select fewer, or download the whole folder.")
	}

	for i := range names {
		if names[i], err = url.PathUnescape(names[i]); err != nil || names[i] == "" {
			return nil, malformed
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

func (d *download) releaseMemory() { d.Memory.ReleaseIndex(d.client, d.reserved) }

// forEach calls f concurrently for the indexes below n, which start in ascending order. The first failure
// cancels the other calls, and is returned.
func (d *download) forEach(n int, f func(ctx context.Context, i int) error) error {
	env := d.r.Env
	ctx, cancel := env.WithCancel(d.r.Context)
	defer cancel()
	var first error
	err := rt.Each(ctx, env, "zip", concurrency, n, func(ctx context.Context, i int) error {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		// A panic must also cancel the other calls, which may be waiting for this one.
		err := rt.Guard(env, "zip entry", func() error { return f(ctx, i) })
		if err != nil {
			d.lock.Lock()
			first = cmp.Or(first, err)
			d.lock.Unlock()
			cancel()
		}
		return err
	})
	return cmp.Or(first, err)
}
