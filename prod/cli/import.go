package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"granary/core/rt/outbound"
	s3client "granary/core/s3/client"
	"granary/prod/config"
	"granary/prod/importer"
)

type importCmd struct {
	Source  string   `arg:"" help:"Source S3 endpoint or local directory."`
	Buckets []string `arg:"" name:"bucket" optional:"" help:"Buckets to import (default: all); OLD:NEW renames."`
	Key     string   `placeholder:"KEY" help:"Source access key; its secret is read from standard input."`
	Region  string   `placeholder:"REGION" help:"Source region (default: us-east-1)."`
	Rate    string   `placeholder:"SIZE" help:"Bandwidth limit in bytes per second, such as 20M."`
	Latest  bool     `help:"Import only the latest version of each object."`
	Replace bool     `help:"Overwrite objects that are newer here than in the source."`

	ReadThrough bool   `help:"Serve objects from the source until they are imported."`
	GarageAdmin string `placeholder:"URL" help:"Import keys and grants from Garage (set GARAGE_ADMIN_TOKEN)."`

	AllowDotSegments bool `help:"With --read-through, also forward keys with . or .. segments."`
}

// Run imports buckets, and prints a receipt.
func (c importCmd) Run(a *app) error {
	if c.AllowDotSegments && !c.ReadThrough {
		return usageError{errors.New("--allow-dot-segments requires --read-through")}
	}
	rate := config.Size(0)
	if c.Rate != "" {
		var err error
		if rate, err = config.ParseSize(c.Rate); err != nil || rate < importer.RateMin {
			return usageError{errors.Join(err, fmt.Errorf("--rate %s: must be at least %s", c.Rate,
				config.Size(importer.RateMin).Approx()))}
		}
	}
	to, err := a.s3("")
	if err != nil {
		return err
	}
	to.NoReadThrough = true
	moves, err := c.moves(a, to)
	if err != nil {
		return err
	}
	i := importer.New(to.Env, int64(rate))
	i.Latest, i.Replace, i.Shared = c.Latest, c.Replace, c.ReadThrough
	i.Prepared = func() error {
		if err := c.garageKeys(a, moves); err != nil {
			return err
		}
		return c.beginReadThrough(a, moves)
	}
	stop := a.watch(i.Progress)
	receipts, err := i.Run(a.ctx, moves)
	stop()
	if errors.Is(err, importer.ErrVersions) {
		return usageError{fmt.Errorf("%w: add --latest or omit --read-through", err)}
	}
	if err != nil && !s3client.Refused(err) {
		return fmt.Errorf("%w\nRun the same command again to resume the import", err)
	} else if err != nil {
		return err
	}
	different := int64(0)
	for _, r := range receipts {
		different += r.Different
		if c.ReadThrough { // clients are meant to write meanwhile
			different -= r.Newer
		}
	}
	err = errors.Join(a.print(receipts, func() { c.receipts(a, receipts) }),
		c.endReadThrough(a, moves, receipts))
	if err == nil && different > 0 {
		err = fmt.Errorf("mismatch with the source in %s", plural(int(different), "key"))
	}
	return err
}

// moves returns what is to be imported.
func (c importCmd) moves(a *app, to *s3client.Bucket) ([]importer.Move, error) {
	bucket := func(of s3client.Bucket, name string) *importer.Bucket {
		of.Name = name
		return &importer.Bucket{Bucket: of}
	}
	if !strings.HasPrefix(c.Source, "http://") && !strings.HasPrefix(c.Source, "https://") {
		if c.ReadThrough || c.GarageAdmin != "" {
			return nil, usageError{errors.New("--read-through and --garage-admin require an S3 endpoint as the source")}
		}
		if len(c.Buckets) != 1 {
			return nil, usageError{fmt.Errorf("specify exactly one destination bucket for the files in %s", c.Source)}
		}
		return []importer.Move{{From: &importer.Folder{Root: c.Source, Headers: siteHeaders},
			To: bucket(*to, c.Buckets[0])}}, nil
	}
	if _, err := outbound.ParseURL(c.Source); err != nil {
		return nil, usageError{err}
	}
	if c.Key == "" {
		return nil, usageError{errors.New("missing --key: specify an access key for the source")}
	}
	secret, err := a.readWord("secret")
	if err != nil {
		return nil, err
	}
	from, names := *to, c.Buckets
	from.Endpoint, from.Key, from.Secret, from.Region = c.Source, c.Key, secret, c.Region
	from.NoReadThrough = false
	if len(names) == 0 {
		names, err = from.Buckets(a.ctx)
	}
	var moves []importer.Move
	for _, name := range names {
		there, here, _ := strings.Cut(name, ":")
		moves = append(moves, importer.Move{From: bucket(from, there), To: bucket(*to, cmp.Or(here, there))})
	}
	return moves, err
}

// receipts prints the comparison of both sides.
func (c importCmd) receipts(a *app, all []importer.Receipt) {
	t := a.table("BUCKET", "OBJECTS", "SIZE", "MATCHING", "NOT IN SOURCE")
	for _, r := range all {
		equal := "all, by checksum"
		if r.Different > 0 {
			equal = fmt.Sprintf("all but %s", plural(int(r.Different), "key"))
		}
		t.row(r.Bucket, r.Objects, config.Size(r.Bytes).Approx(), equal, r.OnlyHere)
	}
	t.end("the access key cannot list any buckets in the source")
	for _, r := range all {
		if r.NoTags {
			a.printf("%s: the source does not return object tags\n", r.Bucket)
		}
		for _, d := range r.Listed {
			a.printf("%s/%s: %s\n", r.Bucket, escapeLine(string(d.Key)), escapeLine(d.Why))
		}
	}
	if len(all) > 0 && c.GarageAdmin == "" {
		a.printf("\nPermissions are not imported. Grant them to each additional key with:\n")
		for _, r := range all {
			a.printf("  granary bucket allow %s --key KEY --read --write\n", r.Bucket)
		}
	}
}

const (
	// drawn is the time between two looks at the progress on a terminal, and logged that in a file.
	drawn  = time.Second
	logged = time.Minute
)

// watch writes the progress of something to standard error until stop is called.
func (a *app) watch(progress func() string) (stop func()) {
	every, before, after := logged, "", "\n"
	if isTerminal(a.Err) {
		every, before, after = drawn, "\r\x1b[K", ""
	}
	ctx, cancel := context.WithCancel(a.ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for tick := time.NewTicker(every); ; {
			select {
			case <-ctx.Done():
				tick.Stop()
				io.WriteString(a.Err, before)
				return
			case <-tick.C:
				fmt.Fprint(a.Err, before, progress(), after)
			}
		}
	}()
	return func() {
		cancel()
		<-done
	}
}
