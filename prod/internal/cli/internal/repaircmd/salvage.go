package repaircmd

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"granary/core/s3/ssec"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/datadir"
	"granary/prod/internal/storage/salvage"
	"granary/prod/textfile"
)

// Salvage is the command granary salvage.
type Salvage struct {
	Dirs     []string `arg:"" name:"dir" help:"Data directories, block disks, their mount points, or snapshot files."`
	To       string   `required:"" placeholder:"FOLDER" help:"A new or empty folder for the files."`
	KeyFile  []string `sep:"none" placeholder:"FILE" help:"The key file of an encrypted node. Can be repeated."`
	SSECKey  []string `name:"sse-c-key" sep:"none" placeholder:"FILE" help:"A 32-byte SSE-C key. Can be repeated."`
	Bucket   []string `placeholder:"NAME" help:"Write only these buckets."`
	Versions bool     `help:"Also write noncurrent versions."`
}

// Run writes the objects on the disks of stopped nodes as files, and fails if any may be missing. It reads no
// configuration.
func (sal Salvage) Run(a *app.App) error {
	opts := salvage.Options{To: sal.To, Buckets: sal.Bucket, Versions: sal.Versions}
	for _, path := range sal.SSECKey {
		secret, err := textfile.ReadRaw(path, textfile.SecretMax) // the key is binary
		if err == nil && len(secret) != ssec.KeySize {
			err = fmt.Errorf("%s has %d bytes, but an SSE-C key has %d", path, len(secret), ssec.KeySize)
		}
		if err != nil {
			return app.UsageError(err)
		}
		opts.SSECKeys = append(opts.SSECKeys, ssec.NewKey([ssec.KeySize]byte(secret)))
	}
	opts.Logf = func(format string, args ...any) {
		fmt.Fprintln(a.Err, app.EscapeTerminalText(fmt.Sprintf(format, args...)))
	}
	reported := time.Now()
	opts.Progress = func(s salvage.Summary) {
		if time.Since(reported) > 10*time.Second {
			reported = time.Now()
			opts.Logf("%s so far", describeSalvagedFiles(s))
		}
	}

	s, err := datadir.Salvage(a.Ctx, sal.Dirs, sal.KeyFile, opts)
	if err != nil {
		return err
	}
	if err = a.PrintResult(s, func() { sal.printSummary(a, s) }); err == nil && !s.Complete() {
		err = errors.New("some objects may be missing: keep the disks, and see docs/how-to/last-resorts.md")
	}
	if err != nil && s.ReadErrors > 0 {
		err = fmt.Errorf("%w\nA disk has returned read errors for %s, which may be intact. Check its cable and power "+
			"supply, or copy it with ddrescue, and then run salvage again", err,
			display.Count(int(s.ReadErrors), "object"))
	}
	return err
}

func describeSalvagedFiles(s salvage.Summary) string {
	return fmt.Sprintf("%s (%s)", display.Count(int(s.Recovered+s.Stale), "object"),
		config.Size(s.Bytes).FormatRounded())
}

func (sal Salvage) printSummary(a *app.App, s salvage.Summary) {
	a.Printf("written    %s in %s\n", describeSalvagedFiles(s), sal.To)
	for _, line := range []struct {
		n            int64
		noun, format string
	}{
		{s.Stale, "object", "stale      %s among them may have been overwritten or deleted later\n"},
		{s.Partial, "object", "partial    %s with missing ranges\n"},
		{s.Lost, "object", "lost       %s\n"},
		{s.Encrypted, "object", "encrypted  %s with SSE-C: pass the key with --sse-c-key\n"},
		{s.Gaps, "key range", "gaps       %s in which further objects may have existed\n"},
		{s.K2VItems, "K2V item", "skipped    %s: K2V data and mailboxes are not exported\n"},
	} {
		if line.n > 0 {
			a.Printf(line.format, display.Count(int(line.n), line.noun))
		}
	}
	a.Printf("left out   locks, checksums, parts, delete markers, rename records, incomplete uploads,\n" +
		"           access keys and bucket settings\n")
	if !sal.Versions {
		a.Printf("           noncurrent versions, unless you add --versions\n")
	}
	a.Printf("manifest   %s\n", filepath.Join(sal.To, salvage.ManifestName))
}
