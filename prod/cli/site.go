package cli

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	s3client "granary/core/s3/client"
	"granary/core/s3/policy"
)

// siteWorkers is how many files are sent at a time.
const siteWorkers = 8

type sitePublishCmd struct {
	Folder string `arg:"" name:"directory" help:"Directory that contains the website."`
	Bucket string `arg:"" help:"Bucket name. The bucket is created if it does not exist."`
	Delete bool   `help:"Delete objects that have no matching local file."`
	Index  string `placeholder:"NAME" help:"Index document of each directory (default: index.html)."`
	Error  string `placeholder:"KEY" help:"Error document (default: 404.html or error.html, if present)."`
}

// published counts the changes of a publication, as --json prints them.
type published struct {
	Address   string `json:"address,omitempty"`
	Uploaded  int    `json:"uploaded"`
	Unchanged int    `json:"unchanged"`
	Deleted   int    `json:"deleted"`
}

// Run uploads what has changed, makes the bucket a public web site, and prints its address.
func (c sitePublishCmd) Run(a *app) error {
	files, err := siteFiles(c.Folder)
	if err != nil {
		return err
	}
	to, err := a.s3(c.Bucket)
	if err != nil {
		return err
	}
	p := publishing{to: to, sitePublishCmd: c, files: files}
	if err := p.run(a.ctx); err != nil {
		return err
	}
	return a.print(p.done, func() {
		a.printf("%d uploaded, %d unchanged, %d deleted\n", p.done.Uploaded, p.done.Unchanged, p.done.Deleted)
		if p.done.Address == "" {
			a.printf("Static website hosting is not enabled on the server: set web.listen.\n")
			return
		}
		a.printf("%s\n", p.done.Address)
	})
}

// siteFiles returns the keys of a folder's files in the order of upload. Pages come last, so that their
// images and scripts are there first. Hidden files are left out, except .well-known. A symbolic link that
// leads out of the folder is an error, so that nothing is uploaded then.
func siteFiles(folder string) (keys []string, err error) {
	root, err := os.OpenRoot(folder)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	err = filepath.WalkDir(folder, func(name string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		hidden := name != folder && strings.HasPrefix(e.Name(), ".") && e.Name() != ".well-known"
		if hidden && e.IsDir() {
			return filepath.SkipDir
		}
		if !hidden && !e.IsDir() {
			key, err := filepath.Rel(folder, name)
			if err != nil {
				return err
			}
			if to, err := os.Stat(name); err == nil && to.IsDir() {
				return fmt.Errorf("%s is a symbolic link to a directory: replace it with a copy of the directory", name)
			}
			if _, err := root.Stat(key); err != nil {
				return fmt.Errorf("%s cannot be published (symbolic links must be relative and stay inside %s): %w",
					name, folder, err)
			}
			keys = append(keys, filepath.ToSlash(key))
		}
		return nil
	})
	if err == nil && len(keys) == 0 {
		err = fmt.Errorf("%s contains no files", folder)
	}
	slices.SortStableFunc(keys, func(a, b string) int { return rank(a) - rank(b) })
	return keys, err
}

func rank(key string) int {
	if strings.Contains(path.Base(key), ".htm") {
		return 1
	}
	return 0
}

// publishing is one run of site publish.
type publishing struct {
	sitePublishCmd
	to    *s3client.Bucket
	files []string
	etags map[string]string // of the bucket's objects, by key

	mu   sync.Mutex
	done published
}

func (p *publishing) run(ctx context.Context) error {
	if err := p.list(ctx); err != nil {
		return err
	}
	for _, last := range []int{0, 1} {
		var keys []string
		for _, key := range p.files {
			if rank(key) == last {
				keys = append(keys, key)
			}
		}
		if err := each(ctx, keys, p.upload); err != nil {
			return err
		}
	}
	if p.Delete {
		var gone []string
		for key := range p.etags {
			if !slices.Contains(p.files, key) {
				gone = append(gone, key)
			}
		}
		if err := each(ctx, gone, p.remove); err != nil {
			return err
		}
	}
	return errors.Join(p.configure(ctx), p.open(ctx))
}

// each calls f for all keys, several at a time, until one call fails.
func each(ctx context.Context, keys []string, f func(context.Context, string) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	next := make(chan string)
	var wg sync.WaitGroup
	for range siteWorkers {
		wg.Go(func() {
			for key := range next {
				if err := f(ctx, key); err != nil {
					cancel(fmt.Errorf("%s: %w", key, err))
				}
			}
		})
	}
	for _, key := range keys {
		if ctx.Err() != nil {
			break
		}
		next <- key
	}
	close(next)
	wg.Wait()
	return context.Cause(ctx)
}

// list reads the ETags of the bucket's objects. It creates a missing bucket.
func (p *publishing) list(ctx context.Context) error {
	p.etags = map[string]string{}
	for marker := ""; ; {
		page, err := p.to.List(ctx, "", marker)
		if s3client.Absent(err) {
			return p.to.CreateBucket(ctx)
		}
		if err != nil {
			return err
		}
		for _, o := range page.Versions {
			p.etags[o.Key] = o.ETag
		}
		if marker = page.NextKey; marker == "" {
			return nil
		}
	}
}

// upload sends a file unless the bucket has it.
func (p *publishing) upload(ctx context.Context, key string) error {
	f, err := os.OpenInRoot(p.Folder, filepath.FromSlash(key))
	if err != nil {
		return err
	}
	defer f.Close()
	etag := md5.New()
	size, err := io.Copy(etag, f)
	if err != nil {
		return err
	}
	if p.etags[key] == hex.EncodeToString(etag.Sum(nil)) {
		p.count(&p.done.Unchanged)
		return nil
	}
	head := make([]byte, 512)
	n, err := f.ReadAt(head, 0)
	if err != nil && err != io.EOF {
		return err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	if _, err = p.to.Put(ctx, key, siteHeaders(key, head[:n]), f, size); err == nil {
		p.count(&p.done.Uploaded)
	}
	return err
}

func (p *publishing) remove(ctx context.Context, key string) error {
	err := p.to.Delete(ctx, key, "")
	if err == nil {
		p.count(&p.done.Deleted)
	}
	return err
}

func (p *publishing) count(n *int) {
	p.mu.Lock()
	*n++
	p.mu.Unlock()
}

// siteTypes are media types that not every system knows.
var siteTypes = map[string]string{".ico": "image/x-icon", ".map": "application/json", ".md": "text/markdown",
	".txt": "text/plain; charset=utf-8", ".webmanifest": "application/manifest+json", ".woff": "font/woff",
	".woff2": "font/woff2", ".mp4": "video/mp4", ".webm": "video/webm", ".mp3": "audio/mpeg"}

// siteCodings are the content codings of compressed files, by their extensions.
var siteCodings = map[string]string{".br": "br", ".gz": "gzip", ".zst": "zstd"}

// siteHeaders returns the content type and coding of a file that begins with head. A compressed file has the
// type of its content.
func siteHeaders(key string, head []byte) http.Header {
	h := http.Header{}
	if coding := siteCodings[path.Ext(key)]; coding != "" {
		original := strings.TrimSuffix(key, path.Ext(key))
		if kind := siteType(original); kind != "" {
			return http.Header{"Content-Type": {kind}, "Content-Encoding": {coding}}
		}
	}
	kind := siteType(key)
	if kind == "" {
		kind = http.DetectContentType(head)
	}
	h["Content-Type"] = []string{kind}
	return h
}

func siteType(key string) string {
	ending := strings.ToLower(path.Ext(key))
	if kind := siteTypes[ending]; kind != "" {
		return kind
	}
	return mime.TypeByExtension(ending)
}

// siteHeader is the response header with the URL of a bucket's site.
const siteHeader = "X-Granary-Website"

// configure sets how the bucket is served as a site. It changes an existing configuration only if a flag asks
// for it.
func (p *publishing) configure(ctx context.Context) error {
	_, header, err := p.to.Setting(ctx, "website")
	if s3client.Absent(err) || err == nil && p.Index+p.Error != "" {
		index, explain := p.Index, p.Error
		if index == "" {
			index = "index.html"
		}
		for _, key := range []string{"404.html", "error.html"} {
			if explain == "" && slices.Contains(p.files, key) {
				explain = key
			}
		}
		header, err = p.to.Set(ctx, "website", []byte(siteDocument(index, explain)))
	}
	p.done.Address = header.Get(siteHeader)
	return err
}

// siteDocument returns the configuration of a site.
func siteDocument(index, explain string) string {
	escape := func(s string) string {
		var b strings.Builder
		xml.EscapeText(&b, []byte(s))
		return b.String()
	}
	text := "<IndexDocument><Suffix>" + escape(index) + "</Suffix></IndexDocument>"
	if explain != "" {
		text += "<ErrorDocument><Key>" + escape(explain) + "</Key></ErrorDocument>"
	}
	return "<WebsiteConfiguration>" + text + "</WebsiteConfiguration>"
}

// open adds public read access to the bucket's policy, and keeps the rest of it.
func (p *publishing) open(ctx context.Context) error {
	raw, _, err := p.to.Setting(ctx, "policy")
	if err != nil && !s3client.Absent(err) {
		return err
	}
	before := string(raw)
	after, err := policy.Load(p.Bucket, before).With(p.Bucket, policy.Folder(p.Bucket, "", "", policy.Reads))
	if err != nil || after.Document() == before {
		return err
	}
	_, err = p.to.Set(ctx, "policy", []byte(after.Document()))
	return err
}
