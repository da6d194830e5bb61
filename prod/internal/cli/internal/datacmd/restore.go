package datacmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	s3client "granary/core/s3/client"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/system/parallel"
)

// restoreOmissions lists the properties that a restored object does not take from the version that it copies.
const restoreOmissions = "dates, version IDs, ACLs, locks, and composite checksums with their parts and ETags"

// uninheritedHeaders lists the headers that CopyObject does not take from its source.
var uninheritedHeaders = []string{"X-Amz-Storage-Class", "X-Amz-Website-Redirect-Location"}

type objectRestoreCmd struct {
	Bucket string `arg:"" help:"Bucket with versioning enabled."`
	Key    string `arg:"" help:"Object key, or a key prefix with --prefix."`
	At     string `required:"" placeholder:"TIME" help:"A time (2026-01-31 12:00, UTC), a date's start or an age (1d)."`
	Prefix bool   `help:"Treat <key> as a prefix and restore all matching objects."`
	DryRun bool   `help:"Show the result without changing any objects."`

	DeleteNewer bool `help:"Delete objects that have no version from that time, even if it has only expired."`
}

// restoreResult is the --json output of granary object restore.
type restoreResult struct {
	Restored  int `json:"restored"`
	Deleted   int `json:"deleted"`
	Unchanged int `json:"unchanged"`
	// Kept counts the objects that have no version from the requested time and were not deleted. KeptKeys lists them.
	Kept     int               `json:"kept,omitempty"`
	KeptKeys []string          `json:"kept_keys,omitempty"`
	Failed   map[string]string `json:"failed,omitempty"`   // error messages by object key
	LeftOut  string            `json:"left_out,omitempty"` // restoreOmissions, if any object was restored
}

// lastIncludedTime returns the time of the last change that a restore keeps, given --at and its parsed value. A time
// without a fraction includes its whole second, because Last-Modified and most tools omit the milliseconds.
func lastIncludedTime(text string, at time.Time) time.Time {
	if at.Nanosecond() == 0 && !strings.ContainsAny(text, ".,") {
		return at.Add(time.Second - 1)
	}
	return at
}

// Run restores objects to their state at a point in time. It only adds versions and never removes any.
func (c objectRestoreCmd) Run(a *app.App) error {
	at, err := app.ParsePastTime(c.At, time.Now())
	if err != nil {
		return app.UsageError(err)
	}
	// Without versioning, a restore would permanently overwrite or delete current objects.
	b, err := openVersionedBucket(a, c.Bucket)
	if err != nil {
		return err
	}
	scope := keyScope{c.Key, c.Prefix}
	all, err := listVersionsAndRenames(a.Ctx, b, scope)
	if err != nil {
		return err
	}
	histories := buildHistories(all, scope)
	if len(histories) == 0 {
		return scope.noVersionsError(c.Bucket)
	}

	plan := planRestore(histories, lastIncludedTime(c.At, at))
	restored, err := findRestoredKeys(a.Ctx, b, plan, histories)
	if err != nil {
		return err
	}
	result, err := c.execute(a.Ctx, b, plan, restored)
	if err != nil {
		return err
	}
	err = a.PrintResult(result, func() { c.printResult(a, at, result) })
	if err == nil && len(result.Failed) > 0 {
		err = fmt.Errorf("%s not restored: see docs/how-to/versioning.md", display.Count(len(result.Failed), "object"))
	}
	return err
}

// listVersionsAndRenames lists the versions in a scope, and the files elsewhere that were renamed from a key in it.
func listVersionsAndRenames(ctx context.Context, b *s3client.Bucket, scope keyScope) ([]s3client.Version, error) {
	_, h, err := b.GetSubresource(ctx, "versioning")
	if err != nil {
		return nil, err
	}
	if h.Get(s3client.HeaderTrash) == "" {
		// The bucket may have had a trash earlier.
		all, err := listVersions(ctx, b, scope)
		if err != nil {
			return all, err
		}
		if !slices.ContainsFunc(all, func(v s3client.Version) bool { return v.IsRenamed }) {
			return all, nil
		}
	}

	var all []s3client.Version
	wasInScope := func(former s3client.FormerVersion) bool { return scope.contains(former.Key) }
	err = visitVersions(ctx, b, keyScope{isPrefix: true}, func(v s3client.Version) {
		if scope.contains(v.Key) || slices.ContainsFunc(formerVersions(&v), wasInScope) {
			all = append(all, v)
		}
	})
	return all, err
}

// findRestoredKeys returns the keys in p.copies whose current version already equals the one to be copied, as it does
// after an earlier run. Otherwise a command that ran out of quota would spend any new quota on the same objects.
func findRestoredKeys(ctx context.Context, b *s3client.Bucket, p restorePlan, histories map[string]keyHistory) (
	map[string]bool, error) {
	candidates := slices.DeleteFunc(slices.Sorted(maps.Keys(p.copies)), func(key string) bool {
		then, now := p.copies[key], histories[key].current
		return now == nil || now.ETag == "" || now.ETag != then.ETag || now.Size != then.Size
	})

	restored := map[string]bool{}
	var mu sync.Mutex
	err := forEachKeyConcurrently(ctx, candidates, parallel.NoContent, func(ctx context.Context, key string) error {
		want, wantErr := readCopiedProperties(ctx, b, p.copies[key])
		have, haveErr := readCopiedProperties(ctx, b, histories[key].current)
		if wantErr == nil && haveErr == nil && maps.Equal(want, have) { // after an error, the copy is attempted
			mu.Lock()
			defer mu.Unlock()
			restored[key] = true
		}
		return nil
	})
	return restored, err
}

// readCopiedProperties returns the headers, metadata and tags that copyVersion takes from a version.
func readCopiedProperties(ctx context.Context, b *s3client.Bucket, v *s3client.Version) (map[string]string, error) {
	h, _, err := b.Head(ctx, v.Key, v.VersionId)
	if err != nil {
		return nil, err
	}
	tags, err := b.Tags(ctx, v.Key, v.VersionId)
	properties := map[string]string{"X-Amz-Tagging": tags.String()}
	for name, values := range h {
		if strings.HasPrefix(name, "Content-") || strings.HasPrefix(name, "X-Amz-Meta-") ||
			name == "Cache-Control" || name == "Expires" || slices.Contains(uninheritedHeaders, name) {
			properties[name] = strings.Join(values, ",")
		}
	}
	return properties, err
}

// execute carries out a plan, except for the copies to keys that are restored already. The failure of one object does
// not stop the others.
func (c objectRestoreCmd) execute(ctx context.Context, b *s3client.Bucket, p restorePlan,
	restored map[string]bool) (restoreResult, error) {
	result := restoreResult{Unchanged: p.unchanged + len(restored), Failed: maps.Clone(p.unknown)}
	var mu sync.Mutex
	changeEach := func(keys []string, succeeded *int, change func(context.Context, string) error) error {
		return forEachKeyConcurrently(ctx, keys, parallel.NoContent, func(ctx context.Context, key string) error {
			var err error
			if !c.DryRun {
				err = change(ctx, key)
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				result.Failed[key] = err.Error()
			} else {
				*succeeded++
			}
			return nil
		})
	}

	copies := slices.DeleteFunc(slices.Sorted(maps.Keys(p.copies)), func(key string) bool { return restored[key] })
	err := changeEach(copies, &result.Restored,
		func(ctx context.Context, key string) error { return copyVersion(ctx, b, key, p.copies[key]) })
	if err != nil {
		return result, err
	}
	if result.Restored > 0 {
		result.LeftOut = restoreOmissions
	}

	// The deletions come last, so that a renamed file loses its new name only after it has its old one again.
	var deletions []string
	for _, key := range slices.Sorted(maps.Keys(p.newer)) {
		if c.DeleteNewer && p.mayDelete(key, result.Failed) {
			deletions = append(deletions, key)
		} else {
			result.KeptKeys = append(result.KeptKeys, key)
		}
	}
	result.Kept = len(result.KeptKeys)
	err = changeEach(deletions, &result.Deleted,
		func(ctx context.Context, key string) error { return b.Delete(ctx, key, "") })
	return result, err
}

// copyVersion makes a copy of v the current version of a key.
func copyVersion(ctx context.Context, b *s3client.Bucket, key string, v *s3client.Version) error {
	source, _, err := b.Head(ctx, v.Key, v.VersionId)
	if e, ok := errors.AsType[*s3client.Error](err); ok && e.Status == http.StatusBadRequest {
		return fmt.Errorf("%w: the version is probably encrypted with SSE-C", err) // a HEAD response has no message
	} else if err != nil {
		return err
	}

	h := http.Header{}
	for _, name := range uninheritedHeaders {
		if value := source.Get(name); value != "" {
			h.Set(name, value)
		}
	}
	return b.CopyVersion(ctx, key, v.Key, v.VersionId, h)
}

func (c objectRestoreCmd) printResult(a *app.App, at time.Time, r restoreResult) {
	a.Printf("State as of %s UTC:\n", at.UTC().Format(time.DateTime+".999"))
	if c.DryRun {
		a.Printf("Dry run, no objects were changed:\n")
	}
	a.Printf("%d restored, %d deleted, %d unchanged\n", r.Restored, r.Deleted, r.Unchanged)
	for _, key := range slices.Sorted(maps.Keys(r.Failed)) {
		a.Printf("failed: %q: %s\n", key, r.Failed[key])
	}

	printKeys(a, "kept", r.KeptKeys)
	if r.Kept > 0 && c.DeleteNewer {
		a.Printf("%s kept: each may be a renamed file that this run has not restored under its old name.\n",
			display.Count(r.Kept, "object"))
	} else if r.Kept > 0 {
		a.Printf("%s kept without a version from that time: each is newer, was renamed, or its version has expired "+
			"or been deleted. To delete them, add --delete-newer.\n", display.Count(r.Kept, "object"))
	}
	if r.LeftOut != "" {
		a.Printf("Left out: %s.\n", r.LeftOut)
	}
}
