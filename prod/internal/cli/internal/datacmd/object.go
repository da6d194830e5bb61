package datacmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	s3client "granary/core/s3/client"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// ObjectVersion is one version of an object, in the form printed by --json.
type ObjectVersion struct {
	Key     string    `json:"key"`
	Version string    `json:"version"`
	Time    time.Time `json:"time"`
	Size    int64     `json:"size"`
	Latest  bool      `json:"latest,omitempty"`
	Deleted bool      `json:"deleted,omitempty"` // the version is a delete marker
}

type objectHistoryCmd struct {
	Bucket string `arg:"" help:"Bucket with versioning enabled."`
	Key    string `arg:"" help:"Object key."`
}

// Run lists an object's versions, newest first.
func (c objectHistoryCmd) Run(a *app.App) error {
	b, err := a.NewS3Client(c.Bucket, "")
	if err != nil {
		return err
	}

	all, err := listVersions(a.Ctx, b, c.Key, false)
	if err != nil {
		return err
	}

	return a.PrintResult(all, func() {
		t := a.NewTable("TIME (UTC)", "SIZE", "VERSION", "")
		for _, v := range all {
			size, note := display.Size(v.Size), ""
			if v.Deleted {
				size = "deleted"
			}
			if v.Latest {
				note = "latest"
			}
			t.AddRow(v.Time.Format(display.TimestampLayout), size, v.Version, note)
		}
		t.Flush("the object has no versions")
	})
}

// listVersions lists an object's versions, newest first. If prefix is set, it lists the versions of all
// objects whose keys start with key.
func listVersions(ctx context.Context, b *s3client.Bucket, key string, prefix bool) (all []ObjectVersion, err error) {
	for last, version := "", ""; ; {
		page, err := b.ListVersions(ctx, key, last, version)
		if err != nil {
			return nil, err
		}
		for _, v := range page.Versions {
			if !prefix && v.Key != key { // the exact key sorts first, so its versions are complete
				return all, nil
			}
			all = append(all, ObjectVersion{v.Key, v.VersionId, v.LastModified, v.Size, v.IsLatest,
				v.IsDeleteMarker()})
		}
		last, version = page.NextKey, page.NextVersion
		if last == "" {
			return all, nil
		}
	}
}

type objectRestoreCmd struct {
	Bucket string `arg:"" help:"Bucket with versioning enabled."`
	Key    string `arg:"" help:"Object key, or a key prefix with --prefix."`
	At     string `required:"" placeholder:"TIME" help:"A time (2026-01-31 12:00, UTC) or a duration ago (90m, 1d)."`
	Prefix bool   `help:"Treat <key> as a prefix and restore all matching objects."`
	DryRun bool   `help:"Show the result without changing any objects."`
}

// objectRestoreCounts counts the objects affected by granary object restore. It is the --json output.
type objectRestoreCounts struct {
	Restored  int               `json:"restored"`
	Deleted   int               `json:"deleted"`
	Unchanged int               `json:"unchanged"`
	Kept      int               `json:"kept,omitempty"`   // newer objects in a place with a trash
	Failed    map[string]string `json:"failed,omitempty"` // error messages by object key
}

// Run restores objects to their state at a point in time. It only adds versions and never removes any.
func (c objectRestoreCmd) Run(a *app.App) error {
	at, err := app.ParsePastTime(c.At, time.Now())
	if err != nil {
		return app.UsageError(err)
	}
	// Without versioning, a restore would permanently overwrite or delete current objects.
	b, all, err := listRestorableVersions(a, c.Bucket, c.Key, c.Prefix)
	if err != nil {
		return err
	}

	targets, unchanged := selectRestoreTargets(all, at)
	done := objectRestoreCounts{Unchanged: unchanged}
	if done.Kept, err = keepRenamedObjects(a.Ctx, b, targets); err != nil {
		return err
	}
	if !c.DryRun {
		if done.Failed, err = restoreVersions(a.Ctx, b, targets); err != nil {
			return err
		}
	}
	for key, v := range targets {
		switch {
		case done.Failed[key] != "":
		case v.Deleted:
			done.Deleted++
		default:
			done.Restored++
		}
	}

	err = a.PrintResult(done, func() {
		a.Printf("State as of %s UTC:\n", at.UTC().Format(time.DateTime))
		if c.DryRun {
			a.Printf("Dry run, no objects were changed:\n")
		}
		a.Printf("%d restored, %d deleted, %d unchanged\n", done.Restored, done.Deleted, done.Unchanged)
		if done.Kept > 0 {
			a.Printf("%s kept: a place does not record renames, so a newer name may belong to an older file\n",
				display.Count(done.Kept, "newer object"))
		}
		for _, key := range slices.Sorted(maps.Keys(done.Failed)) {
			a.Printf("failed: %q: %s\n", key, done.Failed[key])
		}
	})
	if err == nil && len(done.Failed) > 0 {
		err = fmt.Errorf("%s not restored: see docs/how-to/versioning.md",
			display.Count(len(done.Failed), "object"))
	}
	return err
}

// keepRenamedObjects removes the deletions from targets if the bucket is a place with a trash, and returns their
// number. A renamed file looks new there, and has no version at its old key from which it could be restored.
func keepRenamedObjects(ctx context.Context, b *s3client.Bucket, targets map[string]ObjectVersion) (int, error) {
	_, h, err := b.GetSubresource(ctx, "versioning")
	if err != nil || h.Get(s3client.HeaderTrash) == "" {
		return 0, err
	}
	before := len(targets)
	maps.DeleteFunc(targets, func(_ string, v ObjectVersion) bool { return v.Deleted })
	return before - len(targets), nil
}

// listRestorableVersions returns a client for a bucket, and the result of listVersions. It fails if versioning is
// not enabled, or if no object matches.
func listRestorableVersions(a *app.App, bucket, key string, prefix bool) (*s3client.Bucket, []ObjectVersion, error) {
	b, err := a.NewS3Client(bucket, "")
	if err != nil {
		return nil, nil, err
	}
	if status, err := b.VersioningStatus(a.Ctx); err != nil {
		return nil, nil, err
	} else if status != s3client.VersioningEnabled {
		return nil, nil, fmt.Errorf("versioning is not enabled on bucket %s, so this command could destroy objects: "+
			"enable it first with granary bucket versioning %[1]s --enable", bucket)
	}
	all, err := listVersions(a.Ctx, b, key, prefix)
	if err == nil && len(all) == 0 && prefix {
		err = fmt.Errorf("bucket %s has no versions under the prefix %q", bucket, key)
	} else if err == nil && len(all) == 0 {
		err = fmt.Errorf("bucket %s has no versions of the object %q: for a folder, add --prefix", bucket, key)
	}
	return b, all, err
}

// selectRestoreTargets returns, for each object that has changed since at, the version that was current then, and
// counts the unchanged objects. An object that did not exist yet is returned as deleted. all must be grouped
// by key, newest version first.
func selectRestoreTargets(all []ObjectVersion, at time.Time) (targets map[string]ObjectVersion, unchanged int) {
	targets = map[string]ObjectVersion{}
	for i := 0; i < len(all); {
		latest, target := all[i], ObjectVersion{Key: all[i].Key, Deleted: true}
		for found := false; i < len(all) && all[i].Key == latest.Key; i++ {
			if !found && !all[i].Time.Truncate(time.Second).After(at) {
				target, found = all[i], true
			}
		}
		if target.Version == latest.Version || target.Deleted && latest.Deleted {
			unchanged++
			continue
		}
		targets[latest.Key] = target
	}
	return targets, unchanged
}

// restoreVersions restores the given version of each object concurrently. It returns the error messages of
// failed restores by object key.
func restoreVersions(ctx context.Context, b *s3client.Bucket, targets map[string]ObjectVersion) (
	map[string]string, error) {
	var mu sync.Mutex
	failed := map[string]string{}
	err := forEachKeyConcurrently(ctx, slices.Sorted(maps.Keys(targets)), func(ctx context.Context, key string) error {
		if err := RestoreVersion(ctx, b, targets[key]); err != nil {
			mu.Lock()
			defer mu.Unlock()
			failed[key] = err.Error()
		}
		return nil
	})
	return failed, err
}

// RestoreVersion makes v the current version by copying it. If v represents a deletion, it deletes the
// object.
func RestoreVersion(ctx context.Context, b *s3client.Bucket, v ObjectVersion) error {
	if v.Deleted {
		return b.Delete(ctx, v.Key, "")
	}
	return b.RestoreVersion(ctx, v.Key, v.Version)
}
