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
	"maps"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	s3client "granary/core/s3/client"
	"granary/core/s3/policy"
	"granary/core/s3/website"
	"granary/prod/internal/cli/internal/accesscmd"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/bucketcmd"
	"granary/prod/internal/system/parallel"
)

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
	Address   string   `json:"address,omitempty"`
	Owner     string   `json:"owner,omitempty"` // set if the bucket is new
	Uploaded  int      `json:"uploaded"`
	Unchanged int      `json:"unchanged"`
	Deleted   int      `json:"deleted"`
	Skipped   []string `json:"skipped,omitempty"`
}

// Run uploads new and changed files, enables public static website hosting on the bucket, and prints the URL.
func (c websitePublishCmd) Run(a *app.App) error {
	site, err := listWebsiteFiles(c.Folder)
	if err != nil {
		return err
	}
	if len(site.files) == 0 {
		return fmt.Errorf("%s contains no files to publish%s", c.Folder, describeSkipped(site.skipped))
	}

	to, err := a.NewS3Client(c.Bucket, c.Owner)
	if err != nil {
		return err
	}

	p := websitePublisher{bucket: to, websitePublishCmd: c, websiteFiles: site}
	p.result.Skipped = site.skipped
	if err := p.run(a); err != nil {
		return err
	}

	p.result.Uploaded = int(p.changed.Load())
	p.result.Unchanged = len(p.files) - p.result.Uploaded
	return a.PrintResult(p.result, func() {
		r := p.result
		a.Printf("%d uploaded, %d unchanged, %d deleted%s\n", r.Uploaded, r.Unchanged, r.Deleted,
			describeSkipped(r.Skipped))
		a.Printf("%s", describeAddress(r.Address, c.Bucket))
		if r.Owner != "" {
			a.Printf("The bucket %s is new, and owned by key %s.\n", c.Bucket, r.Owner)
		}
	})
}

func describeSkipped(keys []string) string {
	if len(keys) == 0 {
		return ""
	}
	example := max(0, slices.IndexFunc(keys, func(key string) bool { return !isHidden(key) })) // the less expected kind
	return fmt.Sprintf(", %d skipped (hidden, or no file inside the directory), such as %q", len(keys), keys[example])
}

// describeAddress returns the lines that say where a bucket's website is served.
func describeAddress(address, bucket string) string {
	u, err := url.Parse(address)
	if err != nil || address == "" {
		return "Static website hosting is not enabled on the server: set web.listen.\n"
	}
	text := address + "\n"
	switch {
	case u.Hostname() == bucket:
		return text + "The name " + bucket + " must point at a node in DNS.\n"
	case app.IsLocalURL(address):
		text += "This address works only on the node's own machine. To share the website, see docs/how-to/website.md\n"
	}
	if strings.Contains(bucket, ".") {
		text += "If the name " + bucket + " points at a node in DNS, the website is also at " +
			strings.Replace(address, u.Hostname(), bucket, 1) + "\n"
	}
	return text
}

// uploadPhase returns a number from 0 to 3. Pages come last, so that their images and scripts already exist. A
// precompressed file follows its original, or it would not be served.
func uploadPhase(key string) (phase int) {
	if strings.Contains(path.Base(key), ".htm") {
		phase = 2
	}
	if _, coding := website.CutCoding(key); coding != "" {
		phase++
	}
	return phase
}

// websitePublisher holds the state of one run of granary website publish.
type websitePublisher struct {
	websitePublishCmd
	*websiteFiles
	bucket  *s3client.Bucket
	objects map[string]s3client.Version // the bucket's objects before the run, by key
	written sync.Map                    // the keys that the run has uploaded

	changed atomic.Int64 // the files that the bucket did not have as they are
	result  publishResult
}

func (p *websitePublisher) run(a *app.App) error {
	ctx := a.Ctx
	err := p.listObjects(ctx)
	if s3client.IsNotFound(err) {
		return p.publishNewBucket(a)
	}
	if err != nil {
		return err
	}
	var stale, kept []string
	for _, key := range slices.DeleteFunc(slices.Sorted(maps.Keys(p.objects)), p.hasFile) {
		if p.Delete && !p.isUnread(key) {
			stale = append(stale, key)
		} else {
			kept = append(kept, key)
		}
	}
	if err := p.checkPublicAccessBlock(ctx); err != nil {
		return err
	}
	if err := p.confirmOpening(a, kept); err != nil {
		return err
	}

	if err := p.uploadFiles(ctx); err != nil {
		return err
	}
	deleteObject := func(ctx context.Context, key string) error { return p.bucket.Delete(ctx, key, "") }
	if err := forEachKeyConcurrently(ctx, stale, parallel.NoContent, deleteObject); err != nil {
		return err
	}
	p.result.Deleted = len(stale)
	return errors.Join(p.configureWebsite(ctx), p.allowPublicRead(ctx))
}

// publishNewBucket changes the settings during the uploads, except for the policy that opens the finished website.
func (p *websitePublisher) publishNewBucket(a *app.App) error {
	if err := p.bucket.CreateBucket(a.Ctx); err != nil {
		return err
	}
	findOwner := func(context.Context) error { return p.findOwner(a) }
	if err := parallel.Run(a.Ctx, findOwner, p.configureWebsite, p.uploadFiles); err != nil {
		return err
	}
	return p.allowPublicRead(a.Ctx)
}

func (p *websitePublisher) uploadFiles(ctx context.Context) error {
	for phase := range 4 {
		isOfOtherPhase := func(key string) bool { return uploadPhase(key) != phase }
		keys := slices.DeleteFunc(slices.Sorted(maps.Keys(p.files)), isOfOtherPhase)
		if err := forEachKeyConcurrently(ctx, keys, p.sizeOfFile, p.uploadFile); err != nil {
			return err
		}
	}
	return nil
}

func (p *websitePublisher) hasFile(key string) bool { return p.files[key].path != "" }

func (p *websitePublisher) sizeOfFile(key string) int64 { return p.files[key].size }

// forEachKeyConcurrently is parallel.ForEach for keys. Its error names the key.
func forEachKeyConcurrently(ctx context.Context, keys []string, sizeOf func(key string) int64,
	f func(context.Context, string) error) error {
	return parallel.ForEach(ctx, parallel.Values(keys), sizeOf, func(ctx context.Context, key string) error {
		if err := f(ctx, key); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		return nil
	})
}

func (p *websitePublisher) listObjects(ctx context.Context) error {
	p.objects = map[string]s3client.Version{}
	for marker := ""; ; {
		page, err := p.bucket.List(ctx, "", marker)
		for _, o := range page.Versions {
			p.objects[o.Key] = o
		}
		marker = page.NextKey
		if err != nil || marker == "" {
			return err
		}
	}
}

// findOwner records the owner of a new bucket, whom the server may have chosen.
func (p *websitePublisher) findOwner(a *app.App) error {
	p.result.Owner = p.bucket.Key
	if p.result.Owner != "" {
		return nil
	}
	var b bucketapi.Bucket
	err := app.Call(a, admin.GetBucket.For(p.Bucket), nil, &b)
	p.result.Owner = accesscmd.FormatKey(b.OwnerName, b.Owner)
	return err
}

// mayPrecedeOriginal reports whether a key is a precompressed variant that is current in the directory, but may be
// older than its original in the bucket, so that it is not served. A listing has only whole seconds.
func (p *websitePublisher) mayPrecedeOriginal(key string) bool {
	original, coding := website.CutCoding(key)
	if coding == "" || !p.hasFile(original) || p.files[key].modified < p.files[original].modified {
		return false
	}
	_, isWritten := p.written.Load(original)
	return isWritten || !p.objects[key].LastModified.After(p.objects[original].LastModified)
}

// uploadFile uploads a file, unless the bucket already serves it.
func (p *websitePublisher) uploadFile(ctx context.Context, key string) error {
	f, err := os.OpenInRoot(p.root, p.files[key].path) // it may have become a link since it was listed
	if err != nil {
		return err
	}
	defer f.Close()

	etag := md5.New()
	size, err := io.Copy(etag, f)
	if err != nil {
		return err
	}
	head := make([]byte, 512)
	n, err := f.ReadAt(head, 0)
	if err != nil && err != io.EOF {
		return err
	}
	headers := websiteHeaders(key, head[:n])

	// Another tool may have uploaded a compressed file without its encoding, and browsers then cannot read it.
	isUnchanged := p.objects[key].ETag == hex.EncodeToString(etag.Sum(nil))
	if coding := headers.Get("Content-Encoding"); isUnchanged && coding != "" {
		served, _, err := p.bucket.Head(ctx, key, "")
		if err != nil {
			return err
		}
		isUnchanged = served.Get("Content-Encoding") == coding
	}
	if !isUnchanged {
		p.changed.Add(1) // a failed run prints no counts
	} else if !p.mayPrecedeOriginal(key) {
		return nil
	}

	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	p.written.Store(key, true)
	_, err = p.bucket.Put(ctx, key, headers, f, size)
	return err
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
			if errorDoc == "" && p.hasFile(key) {
				errorDoc = key
			}
		}
		header, err = p.bucket.PutSubresource(ctx, "website", s3client.WebsiteDocument(index, errorDoc))
	}
	p.result.Address = header.Get(websiteURLHeader)
	return err
}

// checkPublicAccessBlock refuses a bucket whose policy would have no effect for visitors. The node itself refuses a new
// policy under BlockPublicPolicy.
func (p *websitePublisher) checkPublicAccessBlock(ctx context.Context) error {
	raw, _, err := p.bucket.GetSubresource(ctx, "publicAccessBlock")
	if s3client.IsPermanentError(err) { // there is none, or the key has been given only what publishing needs
		return nil
	}
	var block policy.PublicAccessBlock
	if err == nil {
		err = xml.Unmarshal(raw, &block)
	}
	if block.RestrictPublicBuckets {
		return fmt.Errorf("nothing was published, because the bucket %s blocks public access: to let visitors in, "+
			"run granary bucket block-public %[1]s --disable", p.Bucket)
	}
	return err
}

// confirmOpening asks for consent if the publication would make other objects than the directory's files public, or
// those that incomplete uploads will create.
func (p *websitePublisher) confirmOpening(a *app.App, others []string) error {
	document, err := p.publicPolicy(a.Ctx)
	if document == "" {
		return err
	}
	var exposed string
	if len(others) > 0 {
		exposed = fmt.Sprintf("its other objects: %d, such as %q", len(others), others[0])
	} else if key, err := p.bucket.FindUpload(a.Ctx); err != nil {
		return err
	} else if key == "" {
		return nil
	} else {
		exposed = fmt.Sprintf("its incomplete uploads once they are completed, such as %q", key)
	}
	return a.ConfirmPlan(p.Yes, fmt.Sprintf("The bucket %s is not public yet. This command will:", p.Bucket), []string{
		"Upload the files of " + p.Folder + ".",
		"Let anybody read the whole bucket, including " + exposed + ".",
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
	h, err := p.bucket.HeadBucket(ctx, nil)
	if err != nil {
		return "", err
	}
	name, before := cmp.Or(h.Get(s3client.HeaderAliasOf), p.Bucket), string(raw) // a policy knows no aliases
	after, err := policy.ParseOrDenyAll(name, before).WithStatements(name,
		policy.FolderStatement(name, "", "", policy.AccessRead))
	if err != nil || after.Document() == before {
		return "", err
	}
	return after.Document(), nil
}
