package datacmd

import (
	"context"
	"fmt"
	"iter"
	"strings"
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
	Renamed bool      `json:"renamed,omitempty"` // a rename in a place with a trash has left the delete marker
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

	listed, err := listVersions(a.Ctx, b, keyScope{key: c.Key})
	if err != nil {
		return err
	}
	var all []ObjectVersion
	for _, v := range listed {
		all = append(all, ObjectVersion{
			Key:     v.Key,
			Version: v.VersionId,
			Time:    v.LastModified,
			Size:    v.Size,
			Latest:  v.IsLatest,
			Deleted: v.IsDeleteMarker(),
			Renamed: v.IsRenamed,
		})
	}

	return a.PrintResult(all, func() {
		t := a.NewTable("TIME (UTC)", "SIZE", "VERSION", "")
		for _, v := range all {
			size, note := display.Size(v.Size), ""
			if v.Renamed {
				size = "renamed"
			} else if v.Deleted {
				size = "deleted"
			}
			if v.Latest {
				note = "latest"
			}
			t.AddRow(v.Time.Format(versionTimeLayout), size, v.Version, note)
		}
		t.Flush("the object has no versions")
	})
}

// keyScope selects the objects to which a command applies: one key, or all keys that start with it.
type keyScope struct {
	key      string
	isPrefix bool
}

func (s keyScope) contains(key string) bool {
	isUnderPrefix := s.isPrefix && strings.HasPrefix(key, s.key)
	return key == s.key || isUnderPrefix
}

// noVersionsError returns the error for a scope that selects no object.
func (s keyScope) noVersionsError(bucket string) error {
	if s.isPrefix {
		return fmt.Errorf("bucket %s has no versions under the prefix %q", bucket, s.key)
	}
	return fmt.Errorf("bucket %s has no versions of the object %q: for a folder, add --prefix", bucket, s.key)
}

// listVersions lists the versions of the objects in a scope, by key and then newest first.
func listVersions(ctx context.Context, b *s3client.Bucket, scope keyScope) (all []s3client.Version, err error) {
	err = visitVersions(ctx, b, scope, func(v s3client.Version) { all = append(all, v) })
	return all, err
}

// visitVersions is like listVersions, but passes each version to visit.
func visitVersions(ctx context.Context, b *s3client.Bucket, scope keyScope, visit func(s3client.Version)) error {
	for last, version := "", ""; ; {
		page, err := b.ListVersions(ctx, scope.key, last, version)
		if err != nil {
			return err
		}
		for _, v := range page.Versions {
			if !scope.contains(v.Key) { // the exact key sorts first, so its versions are complete
				return nil
			}
			visit(v)
		}
		last, version = page.NextKey, page.NextVersion
		if last == "" {
			return nil
		}
	}
}

// groupByKey yields each key of a version listing with its versions.
func groupByKey(all []s3client.Version) iter.Seq2[string, []s3client.Version] {
	return func(yield func(string, []s3client.Version) bool) {
		for start, end := 0, 0; start < len(all); start = end {
			for end < len(all) && all[end].Key == all[start].Key {
				end++
			}
			if !yield(all[start].Key, all[start:end]) {
				return
			}
		}
	}
}

// openVersionedBucket returns a client for a bucket. It fails unless versioning is enabled.
func openVersionedBucket(a *app.App, bucket string) (*s3client.Bucket, error) {
	b, err := a.NewS3Client(bucket, "")
	if err != nil {
		return nil, err
	}
	status, err := b.VersioningStatus(a.Ctx)
	switch {
	case err != nil, status == s3client.VersioningEnabled:
	case status == "":
		err = fmt.Errorf("bucket %s has never had versioning, so it keeps no deleted or older versions. If you have a "+
			"backup, find the files with granary backup list, and get them back with granary backup restore.\n"+
			"Without one, they cannot be recovered. To keep versions in future, run granary bucket versioning %[1]s "+
			"--enable", bucket)
	default:
		err = fmt.Errorf("versioning is suspended on bucket %s, so this command could destroy objects: enable it "+
			"first with granary bucket versioning %[1]s --enable. Files that were written during the suspension have "+
			"no older versions, and need granary backup restore", bucket)
	}
	return b, err
}

// printedKeysMax is the number of keys that printKeys shows.
const printedKeysMax = 20

// printKeys prints the first few keys, each after a label.
func printKeys(a *app.App, label string, keys []string) {
	for _, key := range keys[:min(len(keys), printedKeysMax)] {
		a.Printf("%s: %q\n", label, key)
	}
	if len(keys) > printedKeysMax {
		a.Printf("and %d more, which --json lists\n", len(keys)-printedKeysMax)
	}
}

// versionTimeLayout is the time format that object history prints and object restore accepts.
const versionTimeLayout = "2006-01-02T15:04:05.000Z"
