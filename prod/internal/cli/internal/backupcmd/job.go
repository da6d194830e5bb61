package backupcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/service/backuplog"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
)

// defaultJobName is the default of runCmd.Job. It does not contain the host's name, which changes with a container.
const defaultJobName = "nightly"

type runCmd struct {
	Create createCmd `embed:""`
	RetentionFlags
	Job  string        `default:"nightly" placeholder:"NAME" help:"Name of the job in the status (default: nightly)."`
	Wait time.Duration `placeholder:"DURATION" help:"Wait this long for the node to become ready, as after a boot."`
}

// Help explains the retention and the secrets.
func (c runCmd) Help() string {
	return "The backup stores its retention, which is 30 runs and 12 months for a new one. --keep and --keep-monthly " +
		"(or GRANARY_BACKUP_KEEP and GRANARY_BACKUP_KEEP_MONTHLY) can lengthen it, but a shorter one must be " +
		"confirmed with granary backup retention.\n\n" + c.Create.Help()
}

// jobJSON is the --json output of granary backup run. It has the output of each step that got as far as a result.
type jobJSON struct {
	Create json.RawMessage `json:"create,omitempty"`
	Prune  json.RawMessage `json:"prune,omitempty"`
}

// Run does all the work of a scheduled backup, and tells the cluster the outcome.
func (c runCmd) Run(a *app.App) error {
	if err := c.Create.resolveLocationForRun(a); err != nil {
		tryReportJob(a, c.Job, true)
		return err
	}
	c.Create.signals = new(signalTrap)
	defer c.Create.signals.release()
	err := c.saveAndPrune(a)
	tryReportJob(a, c.Job, err != nil)
	return err
}

// signalTrap makes the first SIGINT or SIGTERM cancel a command's context, so that a run saves a checkpoint and sends
// its reports. A second signal ends the process.
type signalTrap struct{ stop func() }

// install replaces a.Ctx, unless it has already done so.
func (t *signalTrap) install(a *app.App) {
	if t.stop == nil {
		a.Ctx, t.stop = signal.NotifyContext(a.Ctx, syscall.SIGINT, syscall.SIGTERM)
		context.AfterFunc(a.Ctx, t.stop)
	}
}

func (t *signalTrap) release() {
	if t.stop != nil {
		t.stop()
	}
}

func (c runCmd) saveAndPrune(a *app.App) error {
	server, err := a.NewAdminClient()
	if err != nil {
		return err
	}
	if !app.IsTerminal(a.In) { // Ctrl-C must still end a prompt for the passphrase
		c.Create.signals.install(a)
	}
	_ = a.AwaitReady(server, c.Wait) // the run reports the node's state
	if err := c.readEnvironment(a, c.Create.Destination); err != nil {
		return err
	}
	if err := c.checkRange(); err != nil {
		return err
	}
	c.Create.job = &backup.JobSettings{Retention: c.toRequest(), Flags: c.Create.formatFlags()}
	c.Create.secrets = &secrets{jobText: takeJobText(a)}

	var result jobJSON
	var record backupapi.RunReport
	var saveErr, pruneErr error
	result.Create = captureJSON(a, func() { record, saveErr = c.Create.createRun(a) })

	// A failed run is followed by a prune too, or a full destination would stay full. A refused one is not, because the
	// backup may belong to another cluster, or have lost runs.
	wasAdmitted := record.Repository != ""
	if wasAdmitted && a.Ctx.Err() == nil {
		result.Prune = captureJSON(a, func() { pruneErr = c.pruneAfterRun(a, server, record) })
	}
	return errors.Join(saveErr, pruneErr, a.PrintResult(result, func() {}))
}

// captureJSON calls step. With --json, it returns the step's output instead of printing it.
func captureJSON(a *app.App, step func()) json.RawMessage {
	var buffer bytes.Buffer
	out := a.Out
	if a.JSON {
		a.Out = &buffer
	}
	step()
	a.Out = out
	return buffer.Bytes()
}

// pruneAfterRun prunes the backup to which a run was admitted. The cluster has already been sent that run's record.
func (c runCmd) pruneAfterRun(a *app.App, server *app.Client, record backupapi.RunReport) error {
	f := newFindings(c.Create.Location)

	// Heartbeats let the status notice a job that is killed before its prune has ended. Repeating the record ends them.
	stopHeartbeats := c.Create.startHeartbeats(a, server)

	// A failed run leaves unwritten content in memory, which must not take the space that the prune needs. The backup
	// is therefore opened anew.
	err := c.Create.withRepository(a, readWrite, func(repo *repository.Repository) error {
		if repo.ID() != record.Repository {
			return errors.New("nothing was pruned, because another backup has appeared at the destination")
		}
		f.Repository = repo.ID()
		return c.pruneByStoredRetention(a, repo, f)
	})

	stopHeartbeats()
	if err := callPastCancel(a.Ctx, server, admin.RecordBackupRun, record, nil); err != nil {
		printWarning(a, "the status will not show that the job has ended: "+err.Error())
	}

	f.setOutcome(backuplog.TopicPrune, err)
	f.trySendReport(a)
	return err
}

// pruneByStoredRetention prunes a backup if it has a retention. It records any problem with the retention that the
// owner has to resolve.
func (c runCmd) pruneByStoredRetention(a *app.App, repo *repository.Repository, f *findings) error {
	runs, err := repo.Runs(a.Ctx)
	if err != nil {
		return err
	}
	if len(runs) == 0 { // the first run has failed
		return nil
	}
	stored, err := repo.Retention(a.Ctx)
	if err != nil {
		return err
	}

	problem := describeRetentionProblem(c.toRequest(), stored)
	if stored.IsZero() {
		printWarning(a, problem+". To state one, run: "+c.Create.formatRetentionCommand(anyRetention))
		f.setProblem(backuplog.TopicRetention, problem)
		return nil
	}
	f.setProblem(backuplog.TopicRetention, problem, strings.Fields(c.toRequest().Override(stored).String())...)
	prune := pruneCmd{Destination: c.Create.Destination, RetentionFlags: c.RetentionFlags, followsRun: true}
	return prune.pruneRepository(a, repo, f)
}

// formatFlags returns the flags that the job of a recovered cluster should repeat. The others either describe the
// access to the destination, or apply only once.
func (c createCmd) formatFlags() (flags []string) {
	for _, s := range c.Exclude {
		flags = append(flags, "--exclude", s.String())
	}
	if c.ExcludeSSEC {
		flags = append(flags, "--exclude-sse-c")
	}
	for _, s := range c.IncludeBackup {
		flags = append(flags, "--include-backup", s.String())
	}
	for _, bucket := range c.AllowShrink {
		flags = append(flags, "--allow-shrink", bucket)
	}
	if c.Reread != nil {
		flags = append(flags, "--reread", strconv.Itoa(int(*c.Reread)))
	}
	if c.Rate != "" {
		flags = append(flags, "--rate", c.Rate)
	}
	return flags
}

// reportJob records the outcome of a scheduled job, even after a signal.
func reportJob(a *app.App, name string, hasFailed bool) (receipt backupapi.RunReceipt, err error) {
	report := backupapi.JobReport{Name: name, Failed: hasFailed}
	err = callDespiteSignal(a, admin.RecordBackupJob, report, &receipt)
	return receipt, err
}

func tryReportJob(a *app.App, name string, hasFailed bool) {
	// A command that was typed has shown its error, and there may be no job of the default name to clear a warning.
	if hasFailed && name == defaultJobName && app.IsTerminal(a.In) {
		return
	}
	if _, err := reportJob(a, name, hasFailed); err != nil {
		printWarning(a, fmt.Sprintf("the status will not show the outcome of the job %s: %v", name, err))
	}
}

// ReportUnparsedJob takes an invocation whose arguments could not be parsed. If it is one of granary backup run, it
// tells the cluster that the job has failed. Since the parser stops at the first mistake, this function finds the flags
// that select the node and name the job by itself.
func ReportUnparsedJob(a *app.App) {
	name := defaultJobName
	targets := map[string]*string{
		"--job":    &name,
		"--admin":  &a.Admin,
		"--config": &a.Config,
		"-c":       &a.Config,
		"--data":   &a.Data,
		"-d":       &a.Data,
	}

	var words []string
	for i := 0; i < len(a.Args); i++ {
		flag, value, hasValue := strings.Cut(a.Args[i], "=")
		target := targets[flag]
		switch {
		case target != nil && hasValue:
			*target = value
		case target != nil && i+1 < len(a.Args):
			i++
			*target = a.Args[i]
		case !strings.HasPrefix(flag, "-"):
			words = append(words, a.Args[i])
		}
	}

	if len(words) >= 2 && slices.Equal(words[:2], []string{"backup", "run"}) {
		tryReportJob(a, name, true)
	}
}
