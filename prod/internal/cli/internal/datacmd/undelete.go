package datacmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

type objectUndeleteCmd struct {
	Bucket string `arg:"" help:"Bucket with versioning enabled."`
	Key    string `arg:"" help:"Object key, or a key prefix such as photos/ with --prefix."`
	Prefix bool   `help:"Treat <key> as a prefix and undelete all matching objects."`
	Since  string `placeholder:"TIME" help:"Only objects deleted since a time (2026-01-31, UTC) or duration ago (2h)."`
	DryRun bool   `help:"List the objects without changing them."`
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
	b, all, err := listRestorableVersions(a, c.Bucket, c.Key, c.Prefix)
	if err != nil {
		return err
	}

	markers := selectHidingMarkers(all, since.Truncate(time.Second))
	keys := slices.Sorted(maps.Keys(markers))
	if !c.DryRun {
		err = forEachKeyConcurrently(a.Ctx, keys, func(ctx context.Context, key string) error {
			for _, version := range slices.Backward(markers[key]) { // newest last, so that a rerun finds the same date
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

	return a.PrintResult(map[string]any{"undeleted": append([]string{}, keys...)}, func() {
		if c.DryRun {
			for _, key := range keys {
				a.Printf("%s\n", app.EscapeTerminalLine(key))
			}
			a.Printf("Dry run, no objects were changed: ")
		}
		a.Printf("%s undeleted\n", display.Count(len(keys), "object"))
	})
}

// selectHidingMarkers returns, for each object that was deleted at or after since and still has a version, the IDs
// of the delete markers above that version, newest first. all must be grouped by key, newest version first.
func selectHidingMarkers(all []ObjectVersion, since time.Time) map[string][]string {
	markers := map[string][]string{}
	for i := 0; i < len(all); {
		latest, found := all[i], false
		var ids []string
		for ; i < len(all) && all[i].Key == latest.Key; i++ {
			found = found || !all[i].Deleted
			if !found {
				ids = append(ids, all[i].Version)
			}
		}
		if found && latest.Deleted && !latest.Time.Before(since) {
			markers[latest.Key] = ids
		}
	}
	return markers
}
