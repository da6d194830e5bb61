package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"sync"

	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
)

// rule is a promise of the backup. The error of a history wraps the rule that it breaks.
type rule string

const (
	ruleRestore      rule = "a complete run restores exactly, unless the test has damaged it"
	ruleWarning      rule = "after a round of verification, the status warns or a check passes"
	ruleRetention    rule = "a prune removes nothing that the retention keeps"
	ruleSubstitute   rule = "a prune keeps the nearest intact run before a damaged kept or monthly one"
	ruleProgress     rule = "short attempts finish a run, and advance the verification"
	ruleRecovery     rule = "a damaged backup gets an intact run again, at the latest after backup forget"
	ruleNoFalseAlarm rule = "nothing fails or warns of damage without a cause"
)

func (r rule) Error() string { return string(r) }

func (r rule) brokenf(format string, args ...any) error {
	return fmt.Errorf("%s\nThis breaks the rule that %w", fmt.Sprintf(format, args...), r)
}

// observedRun is a run that the backup lists.
type observedRun struct {
	repository.Run
	restoreErr error // nil if the run is complete and restores exactly
}

func findRun(runs []observedRun, id repository.RunID) (observedRun, bool) {
	for _, run := range runs {
		if run.ID == id {
			return run, true
		}
	}
	return observedRun{}, false
}

// inspect opens the backup for reading, so that the checks neither repair anything nor tell the commands about damage.
func (h *history) inspect(f func(context.Context, *repository.Repository) error) error {
	defer repository.UseDestinationForTest(&process{disk: h.disk})()
	ctx := context.Background()
	repo, err := repository.Open(ctx, repository.Options{Passphrase: historyPassphrase, ReadOnly: true})
	if err != nil {
		return err
	}
	return errors.Join(f(ctx, repo), repo.Close())
}

// readStoredRetention returns zero after an error, which observeRuns reports.
func (h *history) readStoredRetention() (stored retention) {
	_ = h.inspect(func(ctx context.Context, repo *repository.Repository) (err error) {
		stored, err = repo.Retention(ctx)
		return err
	})
	return stored
}

// observeRuns lists and restores all runs. A run that it sees for the first time must have the cluster's present state.
// No damage excuses a restore that succeeds with other contents.
func (h *history) observeRuns() (observed []observedRun, err error) {
	err = h.inspect(func(ctx context.Context, repo *repository.Repository) error {
		runs, err := repo.Runs(ctx)
		for _, run := range runs {
			if _, isKnown := h.saved[run.ID]; !isKnown {
				h.saved[run.ID] = savedState{maps.Clone(h.owner.objects), h.owner.isVersioned}
			}
			got, restoreErr := restoreObjects(ctx, repo, run)
			if want := h.saved[run.ID].objects; restoreErr == nil && !maps.EqualFunc(got, want, slices.Equal) {
				return ruleRestore.brokenf("run %d restores %.8q instead of %.8q", run.Number, got, want)
			}
			observed = append(observed, observedRun{run, restoreErr})
		}
		return err
	})
	return observed, err
}

// assessDamage finds out what the test has just destroyed. No later command may lose anything else.
func (h *history) assessDamage() error {
	runs, err := h.observeRuns()
	if errors.Is(err, ruleRestore) {
		return err
	}
	stored := h.readStoredRetention()
	isShortened := longerOf(stored, h.promised) != stored

	hadTwoCopies := h.damageCount == 1 && !h.wasDisturbed
	switch {
	case hadTwoCopies && (err != nil || len(runs) < len(h.runs)):
		return ruleRestore.brokenf("one damaged file hides a run (%v)", err)
	case hadTwoCopies && isShortened:
		return ruleRetention.brokenf("one damaged file shortens the retention to %+v", stored)
	case err != nil:
		return errDestroyed
	case isShortened:
		h.promised = stored
	}
	h.runs = runs
	return nil
}

// checkCommand follows each command of the cluster that owns the backup. For retained, see checkRuns.
func (h *history) checkCommand(p *process, retained retention) error {
	if p.err != nil && p.active == "" && h.damageCount == 0 {
		return ruleNoFalseAlarm.brokenf("the command has failed: %v", p.err)
	}
	if err := h.checkRuns(retained); err != nil {
		return err
	}
	if stored := h.readStoredRetention(); len(h.runs) > 0 && longerOf(stored, h.promised) != stored {
		return ruleRetention.brokenf("the stored retention has fallen from %+v to %+v", h.promised, stored)
	}
	return nil
}

// checkRuns compares the runs with those before a command that may prune by retained, or not at all if that is zero.
func (h *history) checkRuns(retained retention) (err error) {
	all := slices.Clone(h.runs) // including the added and the removed ones
	if h.runs, err = h.observeRuns(); err != nil {
		return err
	}
	for _, run := range h.runs {
		old, existed := findRun(all, run.ID)
		mustRestore := existed && old.restoreErr == nil
		if !existed {
			// A new run shares content with earlier ones without reading it.
			mustRestore = run.Complete && !h.hasChangedPack
			all = append(all, run)
			h.expectKeptRun(all)
		}
		if mustRestore && run.restoreErr != nil {
			return ruleRestore.brokenf("run %d cannot be restored: %v", run.Number, run.restoreErr)
		}
	}
	return h.checkRemovals(all, retained)
}

// expectKeptRun marks the run before the newest one as kept if the bucket was emptied between them.
func (h *history) expectKeptRun(all []observedRun) {
	if len(all) < 2 {
		return
	}
	hasObjects := func(run observedRun) bool {
		return slices.ContainsFunc(objectKeys, h.saved[run.ID].objects.hasCurrent)
	}
	previous := &all[len(all)-2]
	if h.damageCount == 0 && previous.Complete && hasObjects(*previous) && !hasObjects(all[len(all)-1]) {
		previous.Kept = true
	}
}

// checkRemovals checks ruleRetention and ruleSubstitute for those of all runs that are no longer listed.
func (h *history) checkRemovals(all []observedRun, retained retention) error {
	isKnownDamaged := map[repository.RunID]bool{}
	if len(all) > len(h.runs) && h.damageCount > 0 {
		err := h.inspect(func(ctx context.Context, repo *repository.Repository) error {
			damaged, err := repo.FindDamagedRuns(ctx)
			for _, d := range damaged {
				isKnownDamaged[d.Run.ID] = true
			}
			return err
		})
		if err != nil {
			return err
		}
	}

	newerComplete, months := 0, map[string]bool{}
	damagedNumber := 0 // of a later kept or monthly run that has no substitute so far
	for _, run := range slices.Backward(all) {
		month := run.Start.UTC().Format("January 2006")
		isRecent := run.Complete && newerComplete < retained.Keep
		isMonthly := run.Complete && !months[month] && len(months) < retained.KeepMonthly
		if run.Complete {
			newerComplete++
			months[month] = true
		}

		now, remains := findRun(h.runs, run.ID)
		switch {
		case run.Kept && !now.Kept:
			return ruleRetention.brokenf("run %d is no longer kept, although nobody has released it", run.Number)
		case !remains && (isRecent || isMonthly || retained == retention{}):
			return ruleRetention.brokenf("run %d is gone despite the retention %+v", run.Number, retained)
		case !remains && damagedNumber != 0 && run.restoreErr == nil:
			return ruleSubstitute.brokenf("run %d is gone, although run %d is damaged", run.Number, damagedNumber)
		case isKnownDamaged[run.ID] && (now.Kept || isMonthly):
			damagedNumber = run.Number
		case remains && run.Complete && !isKnownDamaged[run.ID]:
			damagedNumber = 0
		}
	}
	return nil
}

// listWarnings returns the kinds of the warnings in the cluster's status.
func (h *history) listWarnings() (map[string]bool, error) {
	var s statusapi.Status
	p := &process{disk: h.disk, cluster: h.owner}
	p.execute(func(a *app.App) error { return app.Call(a, admin.GetStatus, statusapi.StatusQuery{}, &s) })
	kinds := map[string]bool{}
	for _, w := range s.Warnings {
		kinds[string(w.Kind)] = true
	}
	return kinds, p.err
}

// checkCopy runs backup check on a copy of the destination, and keeps the result from the cluster.
func (h *history) checkCopy() *process {
	p := &process{disk: h.disk.clone(), cluster: h.owner}
	return p.execute(func(a *app.App) error {
		return checkCmd{Destination{Location: historyLocation}}.checkBackup(a, newFindings(historyLocation))
	})
}

// checkWarning checks ruleWarning. Warnings about other matters, such as a bucket that has shrunk, do not count.
func (h *history) checkWarning() error {
	warnings, err := h.listWarnings()
	if err != nil {
		return err
	}
	if warnings["backup-damaged"] && h.damageCount == 0 {
		return ruleNoFalseAlarm.brokenf("the status warns of damage")
	}
	if warnings["backup-damaged"] || warnings["backup-failed"] || h.isLossAccepted {
		return nil
	}

	// A round is over once runs have read every file that a check reads, apart from those written since the damage.
	check := h.checkCopy()
	isRoundOver := !slices.ContainsFunc(check.download, func(name string) bool { return h.unverified[name] })
	if isRoundOver && check.err != nil {
		return ruleWarning.brokenf("there is no warning, but a check fails: %v\n%s", check.err, &check.output)
	}
	return nil
}

// makeShortAttempts checks ruleProgress on a machine that is on for long enough to download two packs of data. The
// attempts must add a run, and between them verify more packs than one can.
func (h *history) makeShortAttempts(ending faultKind) error {
	const packsPerAttempt = 2
	short := fault{kind: ending, uptime: packsPerAttempt*slowDownload + slowDownload/2}
	attemptsMax := 6 + 2*h.damageCount // the repair of a pack takes an attempt of its own

	known := len(h.saved)
	existing := h.disk.listNewestFirst("p")
	verified := map[string]bool{}
	isUnverified := func(name string) bool { return slices.Contains(existing, name) && !verified[name] }
	for range attemptsMax {
		p, err := h.attemptRun("run", 1, short)
		if err != nil {
			return err
		}
		if p.err != nil && p.active == "" {
			return nil // the damage needs the owner's attention, and a long attempt would fail too
		}
		for _, name := range p.download {
			if name[0] == 'p' {
				verified[name] = true
			}
		}
		if len(h.saved) == known {
			continue
		}
		if len(verified) > packsPerAttempt || !slices.ContainsFunc(h.checkCopy().download, isUnverified) {
			return nil
		}
	}
	return ruleProgress.brokenf("%d attempts have added %d runs, and verified %d packs of data", attemptsMax,
		len(h.saved)-known, len(verified))
}

// restoreObjects restores all versions of a complete run into memory.
func restoreObjects(ctx context.Context, repo *repository.Repository, run repository.Run) (objects, error) {
	if !run.Complete {
		return nil, errors.New("the run is incomplete")
	}
	r, err := backup.OpenRun(ctx, repo, run)
	if err != nil {
		return nil, err
	}
	sink := &restoreSink{objects: objects{}, entries: map[string][]contents.Entry{}}
	if err := r.RestoreAll(ctx, sink); err != nil {
		return nil, err
	}
	if r.Result.Failures.Count > 0 {
		return nil, errors.New(r.Result.Failures.First[0])
	}
	return sink.objects, nil
}

// restoreSink is as much of a cluster with one bucket as a restore needs. It is much cheaper than a simulated one.
type restoreSink struct {
	backup.Cluster
	backup.Bucket

	mu      sync.Mutex
	objects objects
	entries map[string][]contents.Entry // like objects
}

func (s *restoreSink) OpenBucket(string, string) backup.Bucket { return s }
func (s *restoreSink) CheckReady(context.Context) error        { return nil }

func (s *restoreSink) Restore(_ context.Context, v contents.Version, _ contents.Mode,
	open func() (io.ReadCloser, error)) (contents.Result, error) {
	var content []byte
	if !v.Marker {
		body, err := open()
		if err != nil {
			return contents.Result{}, err
		}
		defer body.Close()
		if content, err = io.ReadAll(body); err != nil {
			return contents.Result{}, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	v.RestoredWrite = v.Write
	s.objects[v.Key] = append(s.objects[v.Key], string(content))
	s.entries[v.Key] = append(s.entries[v.Key], v.Entry)
	return contents.Result{Outcome: contents.Restored}, nil
}

func (s *restoreSink) List(context.Context, string) iter.Seq2[contents.Entry, error] {
	return func(yield func(contents.Entry, error) bool) {
		for _, key := range slices.Sorted(maps.Keys(s.entries)) {
			for _, e := range slices.Backward(s.entries[key]) {
				if !yield(e, nil) {
					return
				}
			}
		}
	}
}
