package datacmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	s3client "granary/core/s3/client"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/system/parallel"
)

type objectUndeleteCmd struct {
	Bucket string `arg:"" help:"Bucket with versioning enabled."`
	Key    string `arg:"" help:"Object key, or a key prefix such as photos/ with --prefix."`
	Prefix bool   `help:"Treat <key> as a prefix and undelete all matching objects."`
	Since  string `placeholder:"TIME" help:"Only objects deleted since a time (2026-01-31, UTC) or duration ago (2h)."`
	DryRun bool   `help:"List the objects without changing them."`
}

// undeleteResult is the --json output of granary object undelete.
type undeleteResult struct {
	Undeleted []string `json:"undeleted"`
	skippedKeys
}

// skippedKeys lists the keys whose current version is a delete marker, but that cannot be undeleted.
type skippedKeys struct {
	Renamed   []string `json:"renamed,omitempty"`
	NoVersion []string `json:"no_version,omitempty"`
}

// Run removes the delete markers that hide objects. It never removes a version that has content.
func (c objectUndeleteCmd) Run(a *app.App) error {
	var since time.Time
	if c.Since != "" {
		var err error
		if since, err = app.ParsePastTime(c.Since, time.Now()); err != nil {
			return app.UsageError(err)
		}
	}
	// With suspended versioning, a concurrent write could replace the null marker before it is deleted by its ID.
	b, err := openVersionedBucket(a, c.Bucket)
	if err != nil {
		return err
	}
	scope := keyScope{c.Key, c.Prefix}
	all, err := listVersions(a.Ctx, b, scope)
	if err != nil {
		return err
	} else if len(all) == 0 {
		return scope.noVersionsError(c.Bucket)
	}

	markers, skipped := selectHidingMarkers(all, since)
	keys := slices.Sorted(maps.Keys(markers))
	if !c.DryRun {
		err = forEachKeyConcurrently(a.Ctx, keys, parallel.NoContent, func(ctx context.Context, key string) error {
			for _, version := range markers[key] {
				if err := b.Delete(ctx, key, version); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err != nil {
		return fmt.Errorf("%w\nRun the same command again to undelete the remaining objects", err)
	}

	return a.PrintResult(undeleteResult{append([]string{}, keys...), skipped}, func() {
		if c.DryRun {
			for _, key := range keys {
				a.Printf("%s\n", app.EscapeTerminalLine(key))
			}
			a.Printf("Dry run, no objects were changed: ")
		}
		a.Printf("%s undeleted\n", display.Count(len(keys), "object"))
		printKeys(a, "skipped, because it was renamed (see granary object restore)", skipped.Renamed)
		printKeys(a, "skipped, because no version is left", skipped.NoVersion)
	})
}

// selectHidingMarkers returns, for each object that was deleted at or after since and still has a version, the IDs
// of the delete markers above that version. all must be grouped by key, newest version first.
//
// The IDs are in the order of removal. The latest deletion is last, so that a repetition after an interruption
// selects the object again.
func selectHidingMarkers(all []s3client.Version, since time.Time) (markers map[string][]string, skipped skippedKeys) {
	markers = map[string][]string{}
	for key, history := range groupByKey(all) {
		var renames, deletions []string
		var deletedAt time.Time // a rename above a deletion concerns another file that had the name afterwards
		n := 0
		for ; n < len(history) && history[n].IsDeleteMarker(); n++ {
			if history[n].IsRenamed {
				renames = append(renames, history[n].VersionId)
				continue
			}
			if len(deletions) == 0 {
				deletedAt = history[n].LastModified
			}
			deletions = append(deletions, history[n].VersionId)
		}

		switch {
		case n == 0 || history[0].LastModified.Before(since):
		case history[n-1].IsRenamed: // the newest version has moved away, and any that is left is outdated
			skipped.Renamed = append(skipped.Renamed, key)
		case deletedAt.Before(since):
		case n == len(history):
			skipped.NoVersion = append(skipped.NoVersion, key)
		default:
			slices.Reverse(deletions)
			markers[key] = append(renames, deletions...)
		}
	}
	return markers, skipped
}
