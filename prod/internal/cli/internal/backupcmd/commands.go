package backupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/prod/internal/backup"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/config"
)

// Backup groups the backup commands.
type Backup struct {
	Job     runCmd     `cmd:"" name:"run" help:"Do the whole nightly job: save, verify, prune and report."`
	Create  createCmd  `cmd:"" help:"Add a run with everything in the cluster to a backup."`
	List    listCmd    `cmd:"" help:"List the runs of a backup, their files, or the runs that hold a file."`
	Check   checkCmd   `cmd:"" help:"Read a whole backup, and report any damage."`
	Restore restoreCmd `cmd:"" help:"Restore files or mail into this cluster or a directory (see also: init --from)."`
	Prune   pruneCmd   `cmd:"" help:"Delete old runs from a backup."`
	Forget  forgetCmd  `cmd:"" help:"Stop warning about a destination that is no longer used."`

	Retention    retentionCmd  `cmd:"" help:"Show or change how many runs a backup keeps."`
	Reminder     reminderCmd   `cmd:"" help:"Set whether the status warns about a cluster without a backup."`
	Report       reportCmd     `cmd:"" help:"Tell the status whether a scheduled backup job has succeeded."`
	SaveSettings configFileCmd `cmd:"" help:"Write only keys and settings to a file, without any objects."`

	CheckPassphrase  checkPassphraseCmd  `cmd:"" help:"Test whether your own copy of the passphrase opens a backup."`
	ChangePassphrase changePassphraseCmd `cmd:"" help:"Change the passphrase of a backup."`
}

// Destination holds the arguments that identify a backup.
type Destination struct {
	Location string `arg:"" optional:"" name:"dest" help:"Directory or https://HOST/BUCKET (default: the job's)."`
	Key      string `placeholder:"KEY" help:"Access key of an S3 destination (default: GRANARY_BACKUP_KEY)."`
	Region   string `placeholder:"REGION" help:"Its region (default: GRANARY_BACKUP_REGION, or detected)."`
	Rate     string `placeholder:"SIZE" help:"Bytes per second to or from the destination, such as 20M."`

	secrets *secrets // nil unless the command needs them after it has opened the backup
	// mayAskCluster lets the backup that the status shows be the default. Only commands that read it set this, because
	// a node must not choose where data is sent or deleted.
	mayAskCluster bool
}

// secrets holds the secrets that have opened a backup, because standard input cannot be read twice.
type secrets struct {
	opened     repository.Destination // with the access key, its secret and the region
	passphrase app.Secret             // has no readings until it is read
	hasFlaw    bool                   // the passphrase works, but may not be the one that its owner knows
	jobText    string                 // the content of jobEnvFile, if that was standard input
}

// access is the way in which a command opens a backup.
type access int

const (
	readOnly access = iota
	readWrite
	createNew
)

// recordName returns the name under which the cluster records the runs to a location.
func recordName(location string) string {
	if (repository.Destination{Location: location}).IsS3() {
		return strings.TrimRight(repository.RedactURL(location), "/")
	}
	absolute, _ := filepath.Abs(location)
	return cmp.Or(absolute, location)
}

// formatArguments returns the arguments with which another command opens the same backup.
func (d Destination) formatArguments() string { return d.formatWithRegionFlag("--region") }

func (d Destination) formatWithRegionFlag(regionFlag string) string {
	text := display.ShellQuoteIfNeeded(d.Location)
	if d.Key != "" {
		text += " --key " + display.ShellQuoteIfNeeded(d.Key)
	}
	if d.Region != "" {
		text += " " + regionFlag + " " + display.ShellQuoteIfNeeded(d.Region)
	}
	return text
}

// readOptions returns the options for opening the backup, without the passphrase. d.secrets must not be nil.
func (d Destination) readOptions(a *app.App) (o repository.Options, err error) {
	o.Destination = repository.Destination{Location: d.Location, Key: d.Key, Region: d.Region}
	o.Warn = func(text string) { printWarning(a, text) }
	// A configuration that cannot be read may forbid compression, but must not prevent a backup or a restore.
	loaded, configErr := config.Load(a.ConfigSources(nil))
	o.Uncompressed = configErr != nil || !loaded.Config.Data.Compress
	if o.IsS3() {
		o.Destination = d.lookUpAccess(a)
	}
	if err := o.Destination.Validate(); err != nil {
		return o, app.UsageError(err)
	}
	if d.Rate != "" {
		rate, err := config.ParseRate(d.Rate)
		if err != nil {
			return o, app.UsageError(fmt.Errorf("--rate: %w", err))
		}
		o.RateLimit = rate
	}
	o.Secret = cmp.Or(d.secrets.opened.Secret, o.Secret)
	if o.IsS3() && o.Secret == "" {
		o.Secret, err = a.ReadTrimmedSecret("secret")
	}
	d.secrets.opened = o.Destination
	return o, err
}

// openRepository opens the backup. It reads the secret of an S3 destination first, and then the passphrase.
func (d Destination) openRepository(a *app.App, mode access) (repo *repository.Repository, err error) {
	d.secrets = cmp.Or(d.secrets, new(secrets))
	o, err := d.readOptions(a)
	if err != nil {
		return nil, err
	}
	o.ReadOnly = mode == readOnly

	s, isFirst := d.secrets, d.secrets.passphrase.Readings == nil
	if isFirst {
		if s.passphrase, err = d.readPassphrase(a, mode); err != nil {
			return nil, err
		}
	}
	open := repository.Open
	if mode == createNew {
		open = repository.Create
	}
	err = s.passphrase.Try(repository.ErrPassphrase, func(word string) (err error) {
		o.Passphrase = word
		repo, err = open(a.Ctx, o)
		return err
	})
	hasJobPassphrase := d.lookUpSetting(a, app.PassphraseEnv) != a.Getenv(app.PassphraseEnv)
	switch {
	case !isFirst || !errors.Is(err, repository.ErrPassphrase):
	case d.lookUpSetting(a, app.FormerPassphraseEnv) != "":
		err = fmt.Errorf("%w. If this disk was away when the job's passphrase was changed, repeat "+
			"`granary backup change-passphrase` with it", err)
	case hasJobPassphrase:
		err = fmt.Errorf("%w in %s: correct it, or override it with %s", err, jobEnvFile, app.PassphraseEnv)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", d.Location, err)
	}

	if flaw := s.passphrase.FindFlaw(o.Passphrase); isFirst && flaw != "" {
		s.hasFlaw = true
		printWarning(a, "the passphrase "+flaw+", "+doubtfulPassphraseAdvice)
	}
	return repo, nil
}

// withRepository calls f with the opened backup.
func (d Destination) withRepository(a *app.App, mode access, f func(*repository.Repository) error) error {
	defer repository.LimitMemory()()
	repo, err := d.openRepository(a, mode)
	if err != nil {
		return err
	}
	return errors.Join(f(repo), repo.Close())
}

// chooseRun returns the run with the number at, or the last one that had begun by that time. An empty at selects the
// newest run.
func chooseRun(runs []repository.Run, at string, now time.Time) (repository.Run, error) {
	if len(runs) == 0 {
		return repository.Run{}, repository.ErrNoRuns
	}
	matches := func(repository.Run) bool { return true }
	if number, err := strconv.Atoi(at); err == nil {
		matches = func(run repository.Run) bool { return run.Number == number }
	} else if at != "" {
		limit, err := app.ParseUpperTimeLimit(at, now)
		if err != nil {
			return repository.Run{}, app.UsageError(fmt.Errorf("--at: %w", err))
		}
		matches = func(run repository.Run) bool { return !run.Start.Truncate(time.Second).After(limit) }
	}
	for _, run := range slices.Backward(runs) {
		if matches(run) {
			return run, nil
		}
	}
	return repository.Run{}, fmt.Errorf("--at %s: the backup has no such run; its oldest is %s", at,
		describeRun(runs[0]))
}

func describeRun(run repository.Run) string {
	return fmt.Sprintf("run %d of %s", run.Number, run.Start.UTC().Format(display.TimestampLayout))
}

// confirmRisks returns an error unless there are no risks, or the user accepts them.
func confirmRisks(a *app.App, yes bool, risks []string) error {
	text := strings.Join(risks, ";\n")
	if len(risks) == 0 || yes || a.AskToContinue(text) {
		return nil
	}
	return fmt.Errorf("%s.\nNothing was restored. To restore anyway, add --yes", text)
}

func showProgress(a *app.App, p *backup.Progress) (stop func()) {
	return a.ShowProgress(func() string {
		return fmt.Sprintf("%d versions, items and messages; %s read", p.Entries.Load(), display.Size(p.Bytes.Load()))
	})
}

func printWarning(a *app.App, text string) {
	fmt.Fprintf(a.Err, "warning: %s\n", app.EscapeTerminalText(text))
}

// printMessages uses standard error with --json, so that the messages are never lost.
func printMessages(a *app.App, label string, m *backup.Messages) {
	texts := slices.Clip(m.First)
	if more := m.Count - len(m.First); more > 0 {
		texts = append(texts, fmt.Sprintf("%d more", more))
	}
	for _, text := range texts {
		if a.JSON {
			printWarning(a, label+": "+text)
		} else {
			a.Printf("%s: %s\n", label, text)
		}
	}
}
