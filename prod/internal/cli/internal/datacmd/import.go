package datacmd

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/rt/outbound"
	s3client "granary/core/s3/client"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/config"
	"granary/prod/internal/importer"
	prodoutbound "granary/prod/internal/network/outbound"
	"granary/prod/textfile"
)

// Import is the command granary import.
type Import struct {
	Source  string   `arg:"" help:"Source S3 endpoint or local directory."`
	Buckets []string `arg:"" name:"bucket" optional:"" help:"Buckets to import (default: all), as OLD[/PREFIX][:NEW]."`
	Key     string   `placeholder:"KEY" help:"Source access key; its secret is read from standard input."`
	Owner   string   `placeholder:"KEY" help:"Access key that owns new buckets (default: the only key)."`
	Region  string   `placeholder:"REGION" help:"Source region (default: detected)."`
	Rate    string   `placeholder:"SIZE" help:"Bandwidth limit in bytes per second, such as 20M."`
	Latest  bool     `help:"Import only the latest version of each object."`
	Replace bool     `help:"Overwrite objects that are newer here than in the source, and settings that differ."`

	ApplyRules bool     `help:"End the move: apply lifecycle rules, policies and websites once all objects match."`
	Prune      bool     `help:"With --apply-rules, remove unchanged copies of what has left the source."`
	Yes        bool     `help:"With --prune, do not ask for confirmation."`
	Reopen     bool     `help:"Continue an import that has finished, instead of only comparing."`
	CopyAbsent bool     `help:"Also copy keys that may have been deleted here since an earlier import."`
	SyncTags   bool     `help:"Also compare and update the tags of objects that were imported earlier."`
	Keys       string   `placeholder:"FILE" help:"Also import these keys, one per line, which the source may not list."`
	Skip       []string `placeholder:"WHAT" help:"Do not import these properties, such as dates, locks or settings."`
	Exclude    []string `sep:"none" placeholder:"PATTERN" help:"Leave out matching files of a directory."`

	ReadThrough bool   `help:"Serve objects from the source until they are imported."`
	GarageAdmin string `placeholder:"URL" help:"Import all of a Garage cluster (set GARAGE_ADMIN_TOKEN)."`
	GarageK2V   string `name:"garage-k2v" placeholder:"URL" help:"Garage's K2V API (default: the admin port + 1)."`

	AllowDotSegments bool `help:"With --read-through, also forward keys with . or .. segments."`
	AllowHTTP        bool `name:"allow-http" help:"Accept plain HTTP to a public host for --read-through or Garage."`
}

// Help implements kong.HelpProvider.
func (Import) Help() string {
	return "A move takes two runs. The first exits with 1 if settings, such as websites, wait for the second. Then " +
		"stop the old store's applications, and repeat the command with --apply-rules. Add --prune to remove what " +
		"has left the source meanwhile.\n\n" +
		"Before a move from Garage, set k2v.listen and web.listen here if it serves those, and copy its region and " +
		"root domains to s3.region, s3.domains and web.domains. Each of its buckets needs a key with read and owner " +
		"permission."
}

// Run imports buckets and prints a comparison with the source. It fails if any key differs, or if any
// property was neither imported nor skipped.
func (imp Import) Run(a *app.App) error {
	if imp.AllowDotSegments && !imp.ReadThrough {
		return app.UsageError(errors.New("--allow-dot-segments requires --read-through"))
	}
	if imp.Prune && !imp.ApplyRules {
		return app.UsageError(errors.New("--prune requires --apply-rules"))
	}
	if imp.GarageK2V != "" && imp.GarageAdmin == "" {
		return app.UsageError(errors.New("--garage-k2v requires --garage-admin"))
	}
	for _, name := range imp.Skip {
		if !slices.Contains(importer.Properties(), name) {
			return app.UsageError(fmt.Errorf("--skip %s: must be one of %s", name,
				strings.Join(importer.Properties(), ", ")))
		}
	}
	var rate int64
	if imp.Rate != "" {
		var err error
		if rate, err = config.ParseRate(imp.Rate); err != nil || rate < importer.RateMin {
			return app.UsageError(errors.Join(err, fmt.Errorf("--rate %s: must be at least %s", imp.Rate,
				config.Size(importer.RateMin))))
		}
	}

	for _, pattern := range imp.Exclude {
		if _, err := path.Match(pattern, ""); err != nil || strings.Contains(imp.Source, "://") {
			return app.UsageError(fmt.Errorf("--exclude %s: requires a valid pattern, and a directory as the source",
				pattern))
		}
	}
	newClient := a.NewS3Client
	if imp.GarageAdmin != "" { // the environment may well name Garage, and the keys need the admin API anyway
		newClient = a.NewOperatorS3Client
	}
	to, err := newClient("", imp.Owner)
	if err != nil {
		return err
	}
	to.NoReadThrough = true

	i := importer.New(to.Env, rate)
	i.Latest = imp.Latest
	i.Replace = imp.Replace
	i.Shared = imp.ReadThrough
	i.ApplyRules = imp.ApplyRules
	i.SyncTags = imp.SyncTags
	i.Skip = imp.Skip
	i.CopyAbsent = imp.CopyAbsent
	i.Reopen = imp.Reopen

	var moves []importer.BucketTask
	var leftOut []importer.Report
	if imp.GarageAdmin != "" {
		moves, leftOut, err = imp.prepareGarageMove(a, i, to)
	} else {
		moves, err = imp.buildImportTasks(a, to)
	}
	if err == nil {
		err = imp.addExtraKeys(a, moves)
	}
	if err != nil {
		return err
	}

	i.Prepared = func() error { return imp.enableReadThrough(a, moves) }
	stop := a.ShowProgress(i.ProgressLine)
	if imp.Prune {
		i.Prune = func(plan []string) bool {
			stop()
			err := a.ConfirmPlan(imp.Yes, "The source no longer has these, so this command will:", plan)
			if err != nil {
				fmt.Fprintln(a.Err, "nothing is removed without a confirmation, which --yes also gives")
			}
			stop = a.ShowProgress(i.ProgressLine)
			return err == nil
		}
	}
	receipts, err := i.Run(a.Ctx, moves)
	stop()
	if errors.Is(err, importer.ErrVersionedSource) {
		return app.UsageError(fmt.Errorf("%w: add --latest or omit --read-through", err))
	}
	if err != nil && !importer.IsPermanentError(err) {
		return fmt.Errorf("%w\nRun the same command again to resume the import", err)
	} else if err != nil {
		return err
	}
	receipts = append(receipts, leftOut...)
	return errors.Join(a.PrintResult(receipts, func() { imp.printImportReports(a, receipts) }),
		imp.disableCompletedReadThrough(a, moves, receipts), imp.checkReceipts(receipts))
}

// checkReceipts returns an error that summarizes the incomplete buckets, or nil if there are none.
func (imp Import) checkReceipts(receipts []importer.Report) error {
	var different int64
	var omitted, pending, problems []string
	for _, r := range receipts {
		different += r.Different
		if imp.ReadThrough { // client writes during the import are expected
			different -= r.Newer
		}
		for _, o := range r.NotImported {
			if o.Pending {
				pending = append(pending, o.Property)
			} else {
				omitted = append(omitted, o.Property)
			}
		}
	}

	if different > 0 {
		problems = append(problems, "mismatch with the source in "+display.Count(int(different), "key"))
	}
	slices.Sort(omitted)
	if len(omitted) > 0 {
		problems = append(problems, "the import is incomplete: resolve what the receipt lists as not imported, or "+
			"accept it with --skip "+strings.Join(slices.Compact(omitted), ","))
	}

	// Skipping these would give exit code 0 too, but leave a public bucket private, for example.
	slices.Sort(pending)
	if len(pending) > 0 {
		problems = append(problems, "the move has not ended yet: these settings wait for an import with --apply-rules "+
			"in which all objects match: "+strings.Join(slices.Compact(pending), ", "))
	}
	if len(problems) == 0 {
		return nil
	}
	return errors.New(strings.Join(problems, "\n"))
}

// addExtraKeys tells the tasks about the keys that their sources may not list: those in the --keys file, and
// those that read-through has found.
func (imp Import) addExtraKeys(a *app.App, moves []importer.BucketTask) error {
	if imp.Keys != "" {
		if len(moves) != 1 {
			return app.UsageError(errors.New("--keys requires exactly one bucket"))
		}
		text, err := textfile.ReadList(imp.Keys)
		if err != nil {
			return app.UsageError(err)
		}
		moves[0].NamedKeys = strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
	}

	for n := range moves {
		moves[n].ExtraKeys = func() (found []string, err error) {
			if imp.ReadThrough {
				err = app.Call(a, admin.ListUnlistedKeys.For(moves[n].To.Name), nil, &found)
			}
			return found, err
		}
	}
	return nil
}

// buildImportTasks returns the source and destination of each bucket to import.
func (imp Import) buildImportTasks(a *app.App, to *s3client.Bucket) ([]importer.BucketTask, error) {
	bucket := func(of s3client.Bucket, name string) *importer.Bucket {
		of.Name = name
		return &importer.Bucket{Bucket: of}
	}
	if !strings.HasPrefix(imp.Source, "http://") && !strings.HasPrefix(imp.Source, "https://") {
		if imp.ReadThrough || imp.Keys != "" {
			return nil, app.UsageError(errors.New("--read-through and --keys require an S3 endpoint as the source"))
		}
		if len(imp.Buckets) != 1 {
			return nil, app.UsageError(fmt.Errorf("specify exactly one destination bucket for the files in %s",
				imp.Source))
		}
		return []importer.BucketTask{{
			From: &importer.DirectorySource{Root: imp.Source, Headers: fileHeaders, Exclude: imp.Exclude},
			To:   bucket(*to, imp.Buckets[0]),
		}}, nil
	}

	if _, err := outbound.ParseURL(imp.Source); err != nil {
		return nil, app.UsageError(err)
	}
	if imp.Key == "" {
		return nil, app.UsageError(errors.New("missing --key: specify an access key for the source"))
	}
	secret, err := a.ReadTrimmedSecret("secret")
	if err != nil {
		return nil, err
	}

	from, names := *to, imp.Buckets
	from.Endpoint = imp.Source
	from.Key = imp.Key
	from.Secret = secret
	from.Region = imp.Region
	from.Token, from.Traits = a.Getenv("GRANARY_IMPORT_SESSION_TOKEN"), new(s3client.Traits)
	if from.Token != "" && imp.ReadThrough {
		return nil, app.UsageError(errors.New("--read-through needs a permanent access key, because the nodes keep it"))
	}
	from.HTTP, from.NoReadThrough = prodoutbound.NewHTTPClient(), false
	if len(names) == 0 {
		names, err = from.ListBuckets(a.Ctx)
	}

	var moves []importer.BucketTask
	for _, name := range names {
		sourceName, prefix, targetName := splitBucketArgument(name)
		if prefix != "" && (imp.ReadThrough || !slices.Contains(imp.Skip, "settings")) {
			return nil, app.UsageError(fmt.Errorf("%s: a prefix requires --skip settings and excludes --read-through, "+
				"because settings and read-through apply to the source's full keys", name))
		}
		source := bucket(from, sourceName)
		source.Prefix, source.Traits = prefix, new(s3client.Traits) // each bucket can have another region
		moves = append(moves, importer.BucketTask{From: source, To: bucket(*to, targetName)})
	}
	return moves, err
}

// splitBucketArgument parses OLD[/PREFIX][:NEW]. The prefix may contain colons if NEW is given.
func splitBucketArgument(arg string) (source, prefix, target string) {
	if colon := strings.LastIndex(arg, ":"); colon >= 0 {
		arg, target = arg[:colon], arg[colon+1:]
	}
	source, prefix, _ = strings.Cut(arg, "/")
	return source, prefix, cmp.Or(target, source)
}

// printImportReports prints how each imported bucket compares with its source.
func (imp Import) printImportReports(a *app.App, all []importer.Report) {
	t := a.NewTable("BUCKET", "OBJECTS", "SIZE", "MATCHING", "NOT IN SOURCE")
	for _, r := range all {
		equal := "all found, by checksum"
		switch {
		case r.LeftOut:
			t.AddRow(r.Bucket, "", "", "not imported", "")
			continue
		case r.Different > 0:
			equal = fmt.Sprintf("all but %s", display.Count(int(r.Different), "key"))
		case slices.Contains(r.Skipped, "readback"):
			equal = "all found, by ETag"
		}
		t.AddRow(r.Bucket, r.Objects, config.Size(r.Bytes).FormatRounded(), equal, r.OnlyInDestination)
	}

	t.Flush("the access key cannot list any buckets in the source")
	for _, r := range all {
		printDifferences(a, r)
	}
	printSharedLines(a, all, listOmissions)
	printSharedLines(a, all, listRemarks)

	if len(all) > 0 && imp.GarageAdmin == "" {
		a.Printf("\nPermissions are not imported. Grant them to each additional key with:\n")
		for _, r := range all {
			a.Printf("  granary bucket allow %s --key KEY --read --write\n", r.Bucket)
		}
	}
}

// printDifferences prints the keys that a receipt names.
func printDifferences(a *app.App, r importer.Report) {
	line := func(format string, args ...any) {
		a.Printf("%s: %s\n", app.EscapeTerminalLine(r.Bucket), app.EscapeTerminalLine(fmt.Sprintf(format, args...)))
	}
	for _, d := range r.Listed {
		if d.PartitionKey != nil {
			line("K2V item %q %q: %s", *d.PartitionKey, d.Key, d.Reason)
		} else {
			a.Printf("%s/%s: %s\n", r.Bucket, app.EscapeTerminalLine(d.Key), app.EscapeTerminalLine(d.Reason))
		}
	}

	for _, d := range r.Departed {
		switch {
		case d.Removed:
			line("removed: %s %s", d.Kind, d.Name)
		case d.Kept != "":
			line("left the source: %s %s (--prune keeps it: %s)", d.Kind, d.Name, d.Kept)
		default:
			line("left the source: %s %s", d.Kind, d.Name)
		}
	}
}

// printSharedLines prints each of the receipts' lines once, after the names of all buckets that have it.
func printSharedLines(a *app.App, all []importer.Report, linesOf func(importer.Report) []string) {
	var lines []string
	buckets := map[string][]string{}
	for _, r := range all {
		for _, line := range linesOf(r) {
			if buckets[line] == nil {
				lines = append(lines, line)
			}
			buckets[line] = append(buckets[line], r.Bucket)
		}
	}
	if len(lines) > 0 {
		a.Printf("\n")
	}
	for _, line := range lines {
		names := strings.Join(slices.Compact(buckets[line]), ", ")
		if len(all) > 1 && len(buckets[line]) == len(all) {
			names = "all buckets"
		}
		a.Printf("%s\n", app.EscapeTerminalLine(names+": "+line))
	}
}

// listOmissions returns the lines of a receipt that need a decision.
func listOmissions(r importer.Report) (lines []string) {
	for _, o := range r.NotImported {
		lines = append(lines, fmt.Sprintf("not imported: %s: %s", o.Property, o.Reason))
	}
	return lines
}

// listRemarks returns the lines of a receipt that need no action.
func listRemarks(r importer.Report) (lines []string) {
	line := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	if r.Items > 0 {
		line("compared %s", display.Count(int(r.Items), "K2V item"))
	}
	if r.Recovered > 0 {
		line("copied %s again", display.Count(int(r.Recovered), "lost object"))
	}
	if r.ExtraVersions > 0 {
		line("kept %s that the source does not have", display.Count(int(r.ExtraVersions), "version"))
	}
	if len(r.Settings) > 0 {
		line("imported settings: %s", strings.Join(r.Settings, ", "))
	}
	if len(r.Skipped) > 0 {
		line("skipped on request: %s", strings.Join(r.Skipped, ", "))
	}
	for _, text := range r.Unverified {
		line("not verified: %s", text)
	}
	for _, text := range r.Notes {
		line("note: %s", text)
	}
	return lines
}

// enableReadThrough enables read-through on the destination buckets if --read-through is set, so that they
// serve missing objects from their sources.
func (imp Import) enableReadThrough(a *app.App, moves []importer.BucketTask) error {
	if !imp.ReadThrough {
		return nil
	}
	for n, m := range moves {
		var b bucketapi.Bucket
		if err := app.Call(a, admin.GetBucket.For(m.To.Name), nil, &b); err != nil {
			return err
		}
		if m.IsFinished() && b.ReadThrough == nil { // it would serve the objects that clients have deleted since
			continue
		}

		from := m.From.(*importer.Bucket)
		if err := app.Call(a, admin.SetReadThrough.For(m.To.Name), bucketapi.ImportSource{
			Endpoint:         from.Endpoint,
			Bucket:           from.Name,
			Region:           from.SigningRegion(),
			Key:              from.Key,
			Secret:           from.Secret,
			AllowDotSegments: imp.AllowDotSegments,
			AllowHTTP:        imp.AllowHTTP,
		}, nil); err != nil {
			return fmt.Errorf("enable read-through for %s: %w", m.To.Name, err)
		}

		if err := app.Call(a, admin.GetBucket.For(m.To.Name), nil, &b); err != nil {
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
	if slices.ContainsFunc(moves, func(m importer.BucketTask) bool { return !m.SharedSince.IsZero() }) {
		fmt.Fprintln(a.Err, "read-through is enabled: clients can now use this store")
	}
	return nil
}

// disableCompletedReadThrough disables read-through on the buckets that were imported completely.
func (imp Import) disableCompletedReadThrough(a *app.App, moves []importer.BucketTask,
	receipts []importer.Report) error {
	if !imp.ReadThrough {
		return nil
	}
	for n, r := range receipts[:len(moves)] {
		if moves[n].SharedSince.IsZero() {
			continue
		}
		if !r.Complete {
			fmt.Fprintf(a.Err, "%s: read-through remains enabled: run the import again for bucket %s:%[1]s only, or "+
				"run granary bucket read-through %[1]s --disable\n", r.Bucket, moves[n].SourceName())
			continue
		}
		if err := app.Call(a, admin.DisableReadThrough.For(r.Bucket), nil, nil); err != nil {
			return fmt.Errorf("disable read-through for %s: %w", r.Bucket, err)
		}
		fmt.Fprintf(a.Err, "%s: import complete, read-through is disabled\n", r.Bucket)
	}
	return nil
}
