package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	s3client "granary/core/s3/client"
)

// objectVersion is a version of an object, as --json prints it.
type objectVersion struct {
	Key     string    `json:"key"`
	Version string    `json:"version"`
	Time    time.Time `json:"time"`
	Size    int64     `json:"size"`
	Latest  bool      `json:"latest,omitempty"`
	Deleted bool      `json:"deleted,omitempty"` // a delete marker
}

type objectHistoryCmd struct {
	Bucket string `arg:"" help:"Bucket with versioning enabled."`
	Key    string `arg:"" help:"Object key."`
}

// Run lists the versions of an object, the newest first.
func (c objectHistoryCmd) Run(a *app) error {
	b, err := a.s3(c.Bucket)
	if err != nil {
		return err
	}
	all, err := versions(a.ctx, b, c.Key, false)
	if err != nil {
		return err
	}
	return a.print(all, func() {
		t := a.table("TIME (UTC)", "SIZE", "VERSION", "")
		for _, v := range all {
			size, note := fmt.Sprint(v.Size), ""
			if v.Deleted {
				size = "deleted"
			}
			if v.Latest {
				note = "latest"
			}
			t.row(v.Time.Format(secondLayout), size, v.Version, note)
		}
		t.end("the object has no versions")
	})
}

// versions lists the versions of an object, the newest first. With prefix it lists those of all objects whose
// keys begin with key.
func versions(ctx context.Context, b *s3client.Bucket, key string, prefix bool) (all []objectVersion,
	err error) {
	for last, version := "", ""; ; {
		page, err := b.ListVersions(ctx, key, last, version)
		if err != nil {
			return nil, err
		}
		for _, v := range page.Versions {
			if !prefix && v.Key != key { // the key itself comes first
				return all, nil
			}
			all = append(all, objectVersion{v.Key, v.VersionId, v.LastModified, v.Size, v.IsLatest,
				v.Marker()})
		}
		if last, version = page.NextKey, page.NextVersion; last == "" {
			return all, nil
		}
	}
}

type objectRestoreCmd struct {
	Bucket string `arg:"" help:"Bucket with versioning enabled."`
	Key    string `arg:"" help:"Object key, or a key prefix with --prefix."`
	At     string `required:"" placeholder:"TIME" help:"Time (2026-01-31T12:00:05Z) or duration ago (90m)."`
	Prefix bool   `help:"Treat <key> as a prefix and restore all matching objects."`
	DryRun bool   `help:"Show the result without changing any objects."`
}

// restored counts the objects of a restoration, as --json prints them.
type restored struct {
	Restored  int               `json:"restored"`
	Deleted   int               `json:"deleted"`
	Unchanged int               `json:"unchanged"`
	Failed    map[string]string `json:"failed,omitempty"` // why, by key
}

// Run brings objects back to what they were at a time. That adds versions, and removes none.
func (c objectRestoreCmd) Run(a *app) error {
	at, err := parseTime(c.At, time.Now())
	if err != nil {
		return usageError{err}
	}
	b, err := a.s3(c.Bucket)
	if err != nil {
		return err
	}
	// Without versions a restoration would destroy something.
	if kept, err := b.Versioning(a.ctx); err != nil {
		return err
	} else if kept != s3client.Enabled {
		return fmt.Errorf("versioning is not enabled on bucket %s, so a restore could destroy objects: enable it "+
			"first with aws s3api put-bucket-versioning", c.Bucket)
	}
	all, err := versions(a.ctx, b, c.Key, c.Prefix)
	if err != nil {
		return err
	}
	then, unchanged := statesAt(all, at)
	done := restored{Unchanged: unchanged}
	if !c.DryRun {
		if done.Failed, err = bringAllBack(a.ctx, b, then); err != nil {
			return err
		}
	}
	for key, v := range then {
		switch {
		case done.Failed[key] != "":
		case v.Deleted:
			done.Deleted++
		default:
			done.Restored++
		}
	}
	err = a.print(done, func() {
		if c.DryRun {
			a.printf("Dry run, no objects were changed:\n")
		}
		a.printf("%d restored, %d deleted, %d unchanged\n", done.Restored, done.Deleted, done.Unchanged)
		for _, key := range slices.Sorted(maps.Keys(done.Failed)) {
			a.printf("failed: %q: %s\n", key, done.Failed[key])
		}
	})
	if err == nil && len(done.Failed) > 0 {
		err = fmt.Errorf("%s not restored: see docs/how-to/versioning.md",
			plural(len(done.Failed), "object"))
	}
	return err
}

// statesAt returns the states at a time of the objects that have changed since, by key, and the number of
// the others. all has the newest version of each key first.
func statesAt(all []objectVersion, at time.Time) (then map[string]objectVersion, unchanged int) {
	then = map[string]objectVersion{}
	for i := 0; i < len(all); {
		now, was := all[i], objectVersion{Key: all[i].Key, Deleted: true}
		for found := false; i < len(all) && all[i].Key == now.Key; i++ {
			if !found && !all[i].Time.Truncate(time.Second).After(at) {
				was, found = all[i], true
			}
		}
		if was.Version == now.Version || was.Deleted && now.Deleted {
			unchanged++
			continue
		}
		then[now.Key] = was
	}
	return then, unchanged
}

// bringAllBack brings back a version of each key. It returns why that failed, by key.
func bringAllBack(ctx context.Context, b *s3client.Bucket, then map[string]objectVersion) (
	map[string]string, error) {
	var mu sync.Mutex
	failed := map[string]string{}
	err := each(ctx, slices.Sorted(maps.Keys(then)), func(ctx context.Context, key string) error {
		if err := bringBack(ctx, b, then[key]); err != nil {
			mu.Lock()
			defer mu.Unlock()
			failed[key] = err.Error()
		}
		return nil
	})
	return failed, err
}

// bringBack makes a version the present one, by a copy. An object that was deleted then is deleted.
func bringBack(ctx context.Context, b *s3client.Bucket, v objectVersion) error {
	if v.Deleted {
		return b.Delete(ctx, v.Key, "")
	}
	return b.Copy(ctx, v.Key, v.Version)
}

// secondLayout is a time as history prints it, which restore reads.
const secondLayout = "2006-01-02T15:04:05Z"

// parseTime reads a time in UTC, or a duration before now.
func parseTime(text string, now time.Time) (time.Time, error) {
	if ago, err := time.ParseDuration(text); err == nil && ago >= 0 {
		return now.Add(-ago), nil
	}
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return at, fmt.Errorf("invalid time %q: expected a time like %s, or a duration like 90m", text, secondLayout)
	}
	return at, nil
}
