package datacmd

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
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
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/bucketcmd"
	"granary/prod/internal/system/parallel"
)

// transferWorkers is the number of concurrent requests that forEachKeyConcurrently makes.
const transferWorkers = 8

type websitePublishCmd struct {
	Folder string `arg:"" name:"directory" help:"Directory that contains the website."`
	Bucket string `arg:"" help:"Bucket name. The bucket is created if it does not exist."`
	Owner  string `placeholder:"KEY" help:"Access key that owns a new bucket (default: the only key)."`
	Delete bool   `help:"Delete objects that have no matching local file."`
	Index  string `placeholder:"NAME" help:"Index document of each directory (default: index.html)."`
	Error  string `placeholder:"KEY" help:"Error document (default: 404.html or error.html, if present)."`
	Yes    bool   `help:"Confirm that the objects which a private bucket already has become public too."`
}

// publishResult is the --json output of granary website publish: the website's URL and the file counts.
type publishResult struct {
	Address   string `json:"address,omitempty"`
	Uploaded  int    `json:"uploaded"`
	Unchanged int    `json:"unchanged"`
	Deleted   int    `json:"deleted"`
}

// Run uploads new and changed files, enables public static website hosting on the bucket, and prints the URL.
func (c websitePublishCmd) Run(a *app.App) error {
	files, err := listWebsiteFiles(c.Folder)
	if err != nil {
		return err
	}

	to, err := a.NewS3Client(c.Bucket, c.Owner)
	if err != nil {
		return err
	}

	p := websitePublisher{bucket: to, websitePublishCmd: c, files: files}
	if err := p.run(a); err != nil {
		return err
	}

	return a.PrintResult(p.result, func() {
		a.Printf("%d uploaded, %d unchanged, %d deleted\n", p.result.Uploaded, p.result.Unchanged, p.result.Deleted)
		if p.result.Address == "" {
			a.Printf("Static website hosting is not enabled on the server: set web.listen.\n")
			return
		}
		a.Printf("%s\n", p.result.Address)
		if app.IsLocalURL(p.result.Address) {
			a.Printf("This address works only on the node's own machine. To share the website, set web.listen and " +
				"web.domains: see docs/how-to/website.md\n")
		}
	})
}

// listWebsiteFiles returns the object keys for a directory's files in upload order. HTML pages come last, so
// that their images and scripts already exist. Hidden files are skipped, except .well-known. A symbolic link
// that leaves the directory is an error, which is detected before any upload.
func listWebsiteFiles(folder string) (keys []string, err error) {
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

	slices.SortStableFunc(keys, func(a, b string) int { return uploadPhase(a) - uploadPhase(b) })
	return keys, err
}

// uploadPhase returns a number from 0 to 3. A precompressed file follows its original, or it could seem outdated.
func uploadPhase(key string) (phase int) {
	if strings.Contains(path.Base(key), ".htm") {
		phase = 2
	}
	if contentEncodings[path.Ext(key)] != "" {
		phase++
	}
	return phase
}

// websitePublisher holds the state of one run of granary website publish.
type websitePublisher struct {
	websitePublishCmd
	bucket *s3client.Bucket
	files  []string
	etags  map[string]string // ETags of the bucket's existing objects, by key

	mu     sync.Mutex
	result publishResult
}

func (p *websitePublisher) run(a *app.App) error {
	ctx := a.Ctx
	if err := p.loadETags(ctx); err != nil {
		return err
	}
	others := maps.Clone(p.etags)
	for _, key := range p.files {
		delete(others, key)
	}
	stale := slices.Sorted(maps.Keys(others))
	if err := p.confirmOpening(a, stale); err != nil {
		return err
	}

	for phase := range 4 {
		keys := slices.DeleteFunc(slices.Clone(p.files), func(key string) bool { return uploadPhase(key) != phase })
		if err := forEachKeyConcurrently(ctx, keys, p.uploadFile); err != nil {
			return err
		}
	}

	if p.Delete {
		if err := forEachKeyConcurrently(ctx, stale, p.deleteObject); err != nil {
			return err
		}
	}
	return errors.Join(p.configureWebsite(ctx), p.allowPublicRead(ctx))
}

// forEachKeyConcurrently calls f for every key concurrently, and stops at the first error.
func forEachKeyConcurrently(ctx context.Context, keys []string, f func(context.Context, string) error) error {
	return parallel.ForEach(ctx, transferWorkers, parallel.Values(keys), func(ctx context.Context, key string) error {
		if err := f(ctx, key); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		return nil
	})
}

// loadETags lists the ETags of the bucket's objects, or creates the bucket if it does not exist.
func (p *websitePublisher) loadETags(ctx context.Context) error {
	p.etags = map[string]string{}
	for marker := ""; ; {
		page, err := p.bucket.List(ctx, "", marker)
		if s3client.IsNotFound(err) {
			return p.bucket.CreateBucket(ctx)
		}
		if err != nil {
			return err
		}
		for _, o := range page.Versions {
			p.etags[o.Key] = o.ETag
		}
		marker = page.NextKey
		if marker == "" {
			return nil
		}
	}
}

// uploadFile uploads a file, unless its MD5 matches the ETag of the existing object.
func (p *websitePublisher) uploadFile(ctx context.Context, key string) error {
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
		p.incrementCounter(&p.result.Unchanged)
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
	if _, err = p.bucket.Put(ctx, key, websiteHeaders(key, head[:n]), f, size); err == nil {
		p.incrementCounter(&p.result.Uploaded)
	}
	return err
}

func (p *websitePublisher) deleteObject(ctx context.Context, key string) error {
	err := p.bucket.Delete(ctx, key, "")
	if err == nil {
		p.incrementCounter(&p.result.Deleted)
	}
	return err
}

func (p *websitePublisher) incrementCounter(n *int) {
	p.mu.Lock()
	*n++
	p.mu.Unlock()
}

// extraContentTypes maps file extensions to media types that some systems' MIME databases lack.
var extraContentTypes = map[string]string{
	".ico":         "image/x-icon",
	".map":         "application/json",
	".md":          "text/markdown",
	".txt":         "text/plain; charset=utf-8",
	".webmanifest": "application/manifest+json",
	".woff":        "font/woff",
	".woff2":       "font/woff2",
	".mp4":         "video/mp4",
	".webm":        "video/webm",
	".mp3":         "audio/mpeg",
}

// contentEncodings maps the extensions of compressed files to their Content-Encoding.
var contentEncodings = map[string]string{".br": "br", ".gz": "gzip", ".zst": "zstd"}

// websiteHeaders is like fileHeaders, but gives a precompressed file a Content-Encoding and the type of its
// uncompressed content, so that browsers decompress it. A tar archive is a download, and must arrive unchanged.
func websiteHeaders(key string, head []byte) http.Header {
	coding := contentEncodings[path.Ext(key)]
	original := strings.TrimSuffix(key, path.Ext(key))
	kind := contentTypeOf(original)
	if coding == "" || kind == "" || strings.EqualFold(path.Ext(original), ".tar") {
		return fileHeaders(key, head)
	}
	return http.Header{"Content-Type": {kind}, "Content-Encoding": {coding}}
}

// fileHeaders returns the Content-Type header for a file, given its key and first bytes.
func fileHeaders(key string, head []byte) http.Header {
	return http.Header{"Content-Type": {cmp.Or(contentTypeOf(key), http.DetectContentType(head))}}
}

func contentTypeOf(key string) string {
	ext := strings.ToLower(path.Ext(key))
	if kind := extraContentTypes[ext]; kind != "" {
		return kind
	}
	return mime.TypeByExtension(ext)
}

// websiteURLHeader is the response header that carries the URL of a bucket's website.
const websiteURLHeader = "X-Granary-Website"

// configureWebsite sets the bucket's website configuration. An existing configuration is replaced only if
// --index or --error is set.
func (p *websitePublisher) configureWebsite(ctx context.Context) error {
	_, header, err := p.bucket.GetSubresource(ctx, "website")
	if s3client.IsNotFound(err) || (err == nil && p.Index+p.Error != "") {
		index, errorDoc := p.Index, p.Error
		index = cmp.Or(index, bucketcmd.DefaultIndexDocument)
		for _, key := range []string{"404.html", "error.html"} {
			if errorDoc == "" && slices.Contains(p.files, key) {
				errorDoc = key
			}
		}
		header, err = p.bucket.PutSubresource(ctx, "website", []byte(websiteConfigXML(index, errorDoc)))
	}
	p.result.Address = header.Get(websiteURLHeader)
	return err
}

// websiteConfigXML returns the body of a PutBucketWebsite request.
func websiteConfigXML(index, errorDoc string) string {
	escape := func(s string) string {
		var b strings.Builder
		xml.EscapeText(&b, []byte(s))
		return b.String()
	}
	text := "<IndexDocument><Suffix>" + escape(index) + "</Suffix></IndexDocument>"
	if errorDoc != "" {
		text += "<ErrorDocument><Key>" + escape(errorDoc) + "</Key></ErrorDocument>"
	}
	return "<WebsiteConfiguration>" + text + "</WebsiteConfiguration>"
}

// confirmOpening asks for consent if the publication would make other objects than the directory's files public.
func (p *websitePublisher) confirmOpening(a *app.App, others []string) error {
	if len(others) == 0 || p.Delete {
		return nil
	}
	document, err := p.publicPolicy(a.Ctx)
	if document == "" {
		return err
	}
	return a.ConfirmPlan(p.Yes, fmt.Sprintf("The bucket %s is not public yet. This command will:", p.Bucket), []string{
		"Upload the files of " + p.Folder + ".",
		fmt.Sprintf("Let anybody read the whole bucket, including its other objects: %d, such as %q.", len(others),
			others[0]),
	})
}

// allowPublicRead adds anonymous read access to the bucket policy.
func (p *websitePublisher) allowPublicRead(ctx context.Context) error {
	document, err := p.publicPolicy(ctx)
	if document != "" {
		_, err = p.bucket.PutSubresource(ctx, "policy", []byte(document))
	}
	return err
}

// publicPolicy returns the bucket policy with anonymous read access added, or "" if it has that or there is an error.
func (p *websitePublisher) publicPolicy(ctx context.Context) (string, error) {
	raw, _, err := p.bucket.GetSubresource(ctx, "policy")
	if err != nil && !s3client.IsNotFound(err) {
		return "", err
	}
	before := string(raw)
	after, err := policy.ParseOrDenyAll(p.Bucket, before).WithStatements(p.Bucket, policy.FolderStatement(p.Bucket,
		"", "", policy.AccessRead))
	if err != nil || after.Document() == before {
		return "", err
	}
	return after.Document(), nil
}
