package backupcmd

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/alecthomas/kong"

	"granary/core/api/admin/statusapi"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/sim/model/driver"
)

const (
	historyLocation   = "/simulated/backup"
	historyPassphrase = "correct horse battery staple"
)

type retention = repository.Retention

// formatRetention returns the flags that state a retention. The zero value has none.
func formatRetention(r retention) string {
	if r == (retention{}) {
		return ""
	}
	return fmt.Sprintf("--keep %d --keep-monthly %d", r.Keep, r.KeepMonthly)
}

func longerOf(a, b retention) retention {
	return retention{Keep: max(a.Keep, b.Keep), KeepMonthly: max(a.KeepMonthly, b.KeepMonthly)}
}

// history is the state of a history that is being executed.
type history struct {
	disk     *disk
	owner    *simulatedCluster   // the cluster that is backed up
	clusters []*simulatedCluster // all that were started

	stated   retention // by the flags of the job
	promised retention // the least that the backup must have stored

	runs  []observedRun // as listed after the latest command, oldest first
	saved map[repository.RunID]savedState

	wasDisturbed   bool // some command has had a fault
	hasOpenAttempt bool // the latest attempt at a run has not added one
	isLossAccepted bool // with backup forget, on the present cluster
	damageCount    int
	hasChangedPack bool // a pack may have damage that nothing has noticed yet
	// unverified has the files that existed at the latest damage, and that no run has verified since.
	unverified map[string]bool
}

// savedState is the state of the bucket at the time of a run.
type savedState struct {
	objects     objects
	isVersioned bool
}

// errDestroyed ends a history in which the test has damaged all copies of something that opening the backup needs.
var errDestroyed = errors.New("the backup cannot be opened any more")

// emptyBackup has only the keys. All histories share them, because deriving a key takes longer than a history.
var emptyBackup = sync.OnceValues(func() (*disk, error) {
	repository.UseCheapKeysForTest()
	d := &disk{files: map[string]file{}, now: time.Date(2026, 1, 27, 3, 0, 0, 0, time.UTC)}
	defer repository.UseDestinationForTest(&process{disk: d})()
	repo, err := repository.Create(context.Background(), repository.Options{Passphrase: historyPassphrase})
	if err != nil {
		return nil, err
	}
	return d, repo.Close()
})

// runHistory returns the first violation of a rule. It replaces global state, so no other test may run in parallel.
func runHistory(steps []step) error {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // so that a replay runs the workers in the same order
	reader, transport := rand.Reader, http.DefaultTransport
	defer func() { rand.Reader, http.DefaultTransport = reader, transport }()
	rand.Reader = newSeededRandom(0)

	empty, err := emptyBackup()
	if err != nil {
		return err
	}
	h := &history{disk: empty.clone(), saved: map[repository.RunID]savedState{}}
	defer func() {
		for _, c := range h.clusters {
			c.Close()
		}
	}()
	if h.owner, err = h.startCluster(nil); err != nil {
		return err
	}

	for i, s := range steps {
		if *showCommands {
			fmt.Printf("\n== %d. %s\n", i+1, s.description)
		}
		rand.Reader = newSeededRandom(s.seed)
		if err := s.apply(h); errors.Is(err, errDestroyed) {
			return nil
		} else if err != nil {
			return fmt.Errorf("step %d (%s): %w", i+1, s.description, err)
		}
	}
	return nil
}

// execute calls command with the process as its destination and its connection to the cluster.
func (p *process) execute(command func(*app.App) error) *process {
	a := &app.App{}
	a.Env = []string{"GRANARY_ADMIN_URL=http://127.0.0.1:1", "GRANARY_PASSPHRASE=" + historyPassphrase}
	a.In = strings.NewReader("")
	a.Out = p
	a.Err = p
	a.Ctx, p.cancel = context.WithCancel(context.Background())
	defer p.cancel()
	defer repository.UseDestinationForTest(p)()
	http.DefaultTransport = p
	p.err = command(a)
	return p
}

// runCommand runs a subcommand of granary backup.
func (h *history) runCommand(c *simulatedCluster, f fault, command, flags string) *process {
	args := append([]string{command, historyLocation}, strings.Fields(flags)...)
	parsed, err := kong.Must(new(Backup), app.DurationMapper).Parse(args)
	if err != nil {
		panic(err)
	}
	h.disk.advance(5 * time.Minute)
	p := &process{disk: h.disk, cluster: c, fault: f}
	p.execute(func(a *app.App) error { return parsed.Run(a) })
	h.wasDisturbed = h.wasDisturbed || p.active != ""
	if *showCommands {
		fmt.Printf("$ %s %s\n%sresult after %d points: %v\n", command, flags, &p.output, p.points, p.err)
	}
	return p
}

func (h *history) enableVersioning() error {
	h.owner.isVersioned = true
	return h.owner.send(driver.S3, "PUT", "/"+bucketName+"?versioning",
		"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
}

func (h *history) backUp(command string, reread int, f fault) error {
	_, err := h.attemptRun(command, reread, f)
	return err
}

// attemptRun lets a day pass, and runs the job or backup create.
func (h *history) attemptRun(command string, reread int, f fault) (*process, error) {
	h.disk.advance(day)
	flags, retained := fmt.Sprint("--reread ", reread), retention{}
	if command == "run" {
		if len(h.runs) == 0 {
			h.promised = retention{} // there is nothing to protect yet
		}
		flags, retained = flags+" "+formatRetention(h.stated), longerOf(h.stated, h.promised)
		if retained == (retention{}) {
			retained = h.readStoredRetention() // an interrupted job may have stored one
		}
	}
	p := h.runCommand(h.owner, f, command, flags)
	if command == "run" && p.err == nil {
		h.promised = retained
	}

	for _, name := range p.download[:p.handled] {
		delete(h.unverified, name)
	}
	if isWholeRound := reread == 1 && !h.hasOpenAttempt && p.err == nil; isWholeRound {
		h.unverified, h.hasChangedPack = nil, false
	}

	known := len(h.saved)
	if err := h.checkCommand(p, retained); err != nil {
		return p, err
	}
	h.hasOpenAttempt = len(h.saved) == known
	if p.active != "" {
		return p, nil // the status takes an hour to notice a command that has fallen silent
	}
	return p, h.checkWarning()
}

func (h *history) prune(stated retention, f fault) error {
	if len(h.runs) == 0 {
		return nil
	}
	retained := longerOf(stated, h.promised)
	p := h.runCommand(h.owner, f, "prune", formatRetention(stated))
	if p.err == nil && !h.promised.IsZero() {
		h.promised = retained
	}
	return h.checkCommand(p, retained)
}

func (h *history) confirmRetention(stated retention, f fault) error {
	p := h.runCommand(h.owner, f, "retention", formatRetention(stated))
	if p.err == nil || h.readStoredRetention() == stated {
		h.stated, h.promised = stated, stated
	}
	return h.checkCommand(p, retention{})
}

func (h *history) releaseRun(f fault) error {
	i := slices.IndexFunc(h.runs, func(run observedRun) bool { return run.Kept })
	if i < 0 {
		return nil
	}
	h.runs[i].Kept = false
	return h.checkCommand(h.runCommand(h.owner, f, "prune", fmt.Sprint("--release ", h.runs[i].Number)), retention{})
}

func (h *history) check(f fault) error {
	if len(h.runs) == 0 {
		return nil
	}
	return h.checkCommand(h.runCommand(h.owner, f, "check", ""), retention{})
}

func (h *history) forget() error {
	h.runCommand(h.owner, fault{}, "forget", "")
	h.isLossAccepted = h.damageCount > 0
	return nil
}

// runOtherCluster points the job of an unrelated cluster, which has the same passphrase, at the backup.
func (h *history) runOtherCluster(stated retention) error {
	if len(h.runs) == 0 {
		return nil
	}
	other, err := h.startCluster(nil)
	if err != nil {
		return err
	}
	stored, known := h.readStoredRetention(), len(h.saved)
	for _, flag := range []string{"", " --new"} {
		if p := h.runCommand(other, fault{}, "run", formatRetention(stated)+flag); p.err == nil {
			return ruleRetention.brokenf("the job of another cluster has succeeded")
		}
	}
	if err := h.checkRuns(retention{}); err != nil {
		return err
	}
	if h.readStoredRetention() != stored || len(h.saved) != known {
		return ruleRetention.brokenf("another cluster has changed the retention or added a run")
	}
	return nil
}

// recoverCluster replaces the cluster by one that is restored from the newest run, in the way of granary init --from.
// The job's settings are lost with the old machine.
func (h *history) recoverCluster(stated retention) error {
	if len(h.runs) == 0 || h.runs[len(h.runs)-1].restoreErr != nil {
		return nil
	}
	dataDir, err := os.MkdirTemp("", "granary-history-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dataDir)

	p := &process{disk: h.disk}
	p.execute(func(a *app.App) error {
		recovery, err := OpenRecovery(a, historyLocation, RecoveryFlags{})
		if err != nil {
			return err
		}
		defer recovery.Close()
		if p.cluster, err = h.startCluster(recovery.Origin()); err != nil {
			return err
		}
		server, err := a.NewAdminClient()
		if err != nil {
			return err
		}
		server.DataDir = dataDir
		return recovery.Restore(a, server, statusapi.Status{})
	})
	if p.err != nil {
		return ruleRestore.brokenf("the recovery has failed: %v", p.err)
	}

	// The next run shows whether the new cluster really has these objects.
	state := h.saved[h.runs[len(h.runs)-1].ID]
	h.owner = p.cluster
	h.stated = stated
	h.isLossAccepted = false
	h.owner.objects, h.owner.isVersioned = maps.Clone(state.objects), state.isVersioned
	return h.owner.send(driver.Admin, "POST", "/v1/merge/confirm", "")
}

type damageKind string

const (
	removeFile     damageKind = "remove"
	removeWithCopy damageKind = "remove with its copy" // for the index
	flipBit        damageKind = "flip a bit"
	truncateFile   damageKind = "truncate"
)

// damage describes a change to one file of the destination.
type damage struct {
	prefix   string // of the file's name
	age      int    // the number of newer files with that prefix, modulo the number of all
	kind     damageKind
	permille int // the position in the file
}

func (h *history) damageFile(d damage) error {
	names := h.disk.listNewestFirst(d.prefix)
	if len(names) == 0 {
		return nil
	}
	name := names[d.age%len(names)]
	f := h.disk.files[name]
	position := len(f.data) * d.permille / 1000
	switch {
	case d.kind == truncateFile:
		f.data = f.data[:position]
		h.disk.files[name] = f
	case d.kind == flipBit && len(f.data) > 0:
		f.data = bytes.Clone(f.data)
		f.data[position] ^= 1
		h.disk.files[name] = f
		h.hasChangedPack = h.hasChangedPack || isPack(name)
	default:
		delete(h.disk.files, name)
	}
	h.damageCount++
	if d.kind == removeWithCopy {
		delete(h.disk.files, "c"+name)
		h.damageCount++
	}
	if *showCommands {
		fmt.Println(name)
	}

	h.hasOpenAttempt = true // the damage may remove the run that has ended the latest attempt
	h.unverified = map[string]bool{}
	for name := range h.disk.files {
		h.unverified[name] = true
	}
	return h.assessDamage()
}

// runWholeRound runs the job without a fault, and reports whether it has verified everything.
func (h *history) runWholeRound() (isVerified bool, err error) {
	for range 2 { // the first may only finish an interrupted run
		p, err := h.attemptRun("run", 1, fault{})
		if err != nil {
			return false, err
		}
		if p.err == nil && h.unverified == nil {
			return true, nil
		}
	}
	return false, nil
}

// settle ends a history with a whole round of verification, which must leave an intact run. If the status then warns
// of damage, backup forget must end that warning for good.
func (h *history) settle() error {
	isVerified, err := h.runWholeRound()
	if err == nil && !isVerified {
		if err = h.forget(); err == nil {
			isVerified, err = h.runWholeRound()
		}
	}
	if err != nil {
		return err
	}
	if !isVerified {
		return ruleRecovery.brokenf("the job keeps failing: %v", h.runCommand(h.owner, fault{}, "run", "").err)
	}
	if newest := h.runs[len(h.runs)-1]; newest.restoreErr != nil {
		return ruleRecovery.brokenf("run %d cannot be restored: %v", newest.Number, newest.restoreErr)
	}

	warnings, err := h.listWarnings()
	if err != nil {
		return err
	}
	if !warnings["backup-damaged"] {
		return nil
	}

	if err := errors.Join(h.forget(), h.backUp("run", 1, fault{})); err != nil {
		return err
	}
	warnings, err = h.listWarnings()
	if warnings["backup-damaged"] {
		return ruleNoFalseAlarm.brokenf("the warning about an accepted loss has returned")
	}
	return err
}
