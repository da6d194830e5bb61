package cli

import (
	"fmt"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/prod/internal/importer"
)

// enableReadThrough enables read-through on the destination buckets if --read-through is set, so that they
// serve missing objects from their sources.
func (c importCmd) enableReadThrough(a *app, moves []importer.BucketTask) error {
	if !c.ReadThrough {
		return nil
	}
	for n, m := range moves {
		from := m.From.(*importer.Bucket)
		if err := callAdmin(a, admin.SetReadThrough.For(m.To.Name), bucketapi.ImportSource{Endpoint: from.Endpoint,
			Bucket: from.Name, Region: from.Region, Key: from.Key, Secret: from.Secret,
			AllowDotSegments: c.AllowDotSegments}, nil); err != nil {
			return fmt.Errorf("enable read-through for %s: %w", m.To.Name, err)
		}
		var b bucketapi.Bucket
		if err := callAdmin(a, admin.GetBucket.For(m.To.Name), nil, &b); err != nil {
			return err
		} else if b.ReadThrough == nil {
			return fmt.Errorf("read-through for %s was disabled concurrently", m.To.Name)
		}
		if m.ListsOutOfOrder() {
			fmt.Fprintf(a.Err, "%s: the source does not list keys in byte order, so listings of more than one page "+
				"can omit or repeat objects until the import is complete\n", m.To.Name)
		}
		moves[n].SharedSince = time.Unix(b.ReadThrough.Since, 0)
	}
	fmt.Fprintln(a.Err, "read-through is enabled: clients can now use this store")
	return nil
}

// disableCompletedReadThrough disables read-through on the buckets that were imported completely.
func (c importCmd) disableCompletedReadThrough(a *app, moves []importer.BucketTask, receipts []importer.Report) error {
	if !c.ReadThrough {
		return nil
	}
	for n, r := range receipts {
		if !r.Complete {
			fmt.Fprintf(a.Err, "%s: read-through remains enabled: run the import again for bucket %s:%[1]s only, or "+
				"run granary bucket read-through %[1]s --disable\n", r.Bucket, moves[n].From.(*importer.Bucket).Name)
			continue
		}
		if err := callAdmin(a, admin.DisableReadThrough.For(r.Bucket), nil, nil); err != nil {
			return fmt.Errorf("disable read-through for %s: %w", r.Bucket, err)
		}
		fmt.Fprintf(a.Err, "%s: import complete, read-through is disabled\n", r.Bucket)
	}
	return nil
}

type bucketReadThroughCmd struct {
	Name    string `arg:"" help:"Bucket name."`
	Disable bool   `help:"Disable read-through. Objects not yet imported become unavailable."`
}

// Run shows or disables a bucket's read-through, which serves objects that have not been imported yet from
// the import source.
func (c bucketReadThroughCmd) Run(a *app) error {
	if c.Disable {
		if err := callAdmin(a, admin.DisableReadThrough.For(c.Name), nil, nil); err != nil {
			return err
		}
	}
	var b bucketapi.Bucket
	if err := callAdmin(a, admin.GetBucket.For(c.Name), nil, &b); err != nil {
		return err
	}
	return a.printResult(b.ReadThrough, func() {
		if s := b.ReadThrough; s != nil {
			a.printf("%s reads missing objects from %s/%s\n", b.Name, s.Endpoint, s.Bucket)
			return
		}
		a.printf("read-through is disabled for %s\n", b.Name)
	})
}
