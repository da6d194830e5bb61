//go:build linux

package damage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"granary/bench/internal/harness"
	"granary/core/service/verify"
)

const (
	pollInterval = 250 * time.Millisecond
	// patience is how long a node may take to do something that the rules require of it. Only failing cells
	// wait so long.
	patience = 60 * time.Second
	// readyPatience is how long a test waits for a node that need not become ready.
	readyPatience = 12 * time.Second
	// runSteps is the number of seconds for which damaged nodes are left running. It exceeds the time in
	// which they replace all snapshots and delete unknown blocks.
	runSteps = 5
)

// outcome is the result of a job.
type outcome struct {
	Violations []string
	Remedies   []string // the codes of the advice that was followed
	Served     int      // the objects that had their acknowledged content in the end
	CPU        time.Duration
}

// trial is the test of one cell.
type trial struct {
	*site
	outcome
	cell     *cell
	template template
	kind     damageKind
	damaged  []*machine
	victims  []*victim // by index in damaged

	// baseline holds the acknowledged objects that salvage found before the start, and required those that
	// the cluster must serve in the end.
	baseline, required objects
	// served is the result of the last reading, and recovered is set if nothing has been wrong since.
	served    objects
	recovered bool
	// liveProbes are the acknowledged writes just before and after a live damage.
	liveProbes []write
	operator
}

func testCell(ctx context.Context, j job) outcome {
	s, err := newSite(j, j.Cell.Settings, j.Cell.Target == targetConfig)
	if err != nil {
		return outcome{Violations: []string{"test error: " + err.Error()}}
	}
	t := &trial{site: s, cell: j.Cell, template: j.Template, kind: findDamageKind(j.Cell.Damage), damaged: s.machines}
	if j.Cell.Scope == oneOfThree {
		t.damaged = s.machines[1:2]
	}
	s.logf("%s with %s", j.Cell.name(), j.Cell.Settings)
	ctx, cancel := context.WithTimeout(ctx, 10*patience)
	defer cancel()
	if err := errors.Join(t.run(ctx), s.shutDown()); err != nil {
		t.Violations = append(t.Violations, "error: "+err.Error())
	}
	return t.outcome
}

func (t *trial) violate(rule int, format string, args ...any) {
	text := fmt.Sprintf("rule %d: %s", rule, fmt.Sprintf(format, args...))
	if !slices.Contains(t.Violations, text) {
		t.Violations = append(t.Violations, text)
		t.logf("VIOLATION of %s", text)
	}
}

func (t *trial) run(ctx context.Context) error {
	if err := t.copyTemplate(t.template); err != nil {
		return err
	}
	steps := []func(context.Context) error{t.applyDamage, t.startNodes, t.checkVanishedBlocks}
	if t.kind.live {
		steps = []func(context.Context) error{t.startBeforeDamage, t.applyDamage, t.watchLiveDamage}
	}
	steps = append(steps, t.checkFailedReads, t.leaveRunning, t.checkLinkedPacks, t.checkUnaidedRecovery, t.checkTruth,
		t.checkNoHarm, t.followAdvice, t.checkForeignFiles, t.checkLiveProbes, t.checkDeferredErasure)
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// copyTemplate gives the machines their files and settings, and chooses the victims.
func (t *trial) copyTemplate(from template) error {
	key, err := from.readKey()
	if err = errors.Join(err, t.useKey(key)); err != nil {
		return err
	}
	for i, m := range t.machines {
		source := from.machineDir(t.settings.value(dimStop), i)
		if err := (&treeCopier{allocate: true}).copyTree(m.dir, source); err != nil {
			return err
		}
		if !slices.Contains(t.damaged, m) {
			continue
		}

		m.Setenv("GRANARY_METADATA_SNAPSHOT_EVERY=1s")
		m.Setenv(diskSnapshotVar + "=1")
		m.Setenv("GRANARY_GC_MAX_REQUEST_DURATION=15s")
		if t.settings.value(dimVerifySize) == "above" {
			m.Setenv(verifyThresholdVar + "=1")
		}
		if t.settings.value(dimSnapshotSize) == "above" {
			m.Setenv(snapshotThresholdVar + "=1")
		}
		if t.settings.value(dimVersion) == "new" {
			err = m.pretendOlderVersion()
		}
		targets, findErr := findTargets(m.dir)
		if err = errors.Join(err, findErr); err != nil {
			return err
		}
		v, obstacle := t.kind.chooseVictim(m.dir, from.machineDir(olderState, i), t.settings, targets[t.cell.Target])
		if v == nil {
			return fmt.Errorf("cannot damage %s: %s", m.Name, obstacle)
		}
		v.machine = m
		t.victims = append(t.victims, v)
	}
	return nil
}

// holdsObjects matches the targets whose destruction may lose objects. All other files are redundant.
var holdsObjects = regexp.MustCompile(`^(machine|data|disk)/$|^data/metadata\.db|^disk/(blocks/|packs/($|NAME))`)

// holdsOnlyBlocks matches the targets whose damage must cost only the blocks that it touches.
var holdsOnlyBlocks = regexp.MustCompile(`^disk/(blocks|packs)/`)

// applyDamage damages the victims, and determines what remains. An obstacle that can be undone leaves everything,
// whatever salvage could read despite it.
func (t *trial) applyDamage(ctx context.Context) (err error) {
	var before storedBytes
	if holdsOnlyBlocks.MatchString(t.cell.Target) && !t.kind.lossless {
		if before, err = t.readStoredBlocks(); err != nil {
			return err
		}
	}
	for _, v := range t.victims {
		t.logf("%s: %s", t.kind.name, v.path)
		err = errors.Join(err, t.kind.apply(v))
	}
	if t.baseline = acknowledged; err == nil && t.victims[0].undo == nil {
		t.baseline, err = t.salvageCopy(ctx)
	}
	t.baseline = t.baseline.current()
	if before != nil && err == nil {
		if names := before.listUntouched().notIn(t.baseline); len(names) > 0 {
			t.violate(5, "salvage misses %s, whose blocks are untouched", describeNames(names))
		}
	}

	t.required = t.baseline
	if redundant := t.kind.lossless || !holdsObjects.MatchString(t.cell.Target); redundant {
		t.required = acknowledged.current()
		if names := t.required.notIn(t.baseline); len(names) > 0 {
			t.violate(3, "no object was destroyed, but salvage misses %s", describeNames(names))
		}
	} else if t.cell.Scope == oneOfThree {
		t.required = acknowledged.current()
	}
	return err
}

// await polls the nodes until a condition returns nil or the time is up, and returns its last result.
func (t *trial) await(ctx context.Context, limit time.Duration, condition func() error) error {
	end := time.Now().Add(limit)
	for delay := pollInterval; ; delay = min(delay*5/4, 3*time.Second) {
		err := t.pollNodes(ctx)
		if err == nil {
			err = condition()
		}
		if err == nil || time.Now().After(end) || harness.Sleep(ctx, delay) != nil {
			return err
		}
	}
}

func (t *trial) pollNodes(ctx context.Context) (err error) {
	for _, m := range t.machines {
		err = errors.Join(err, m.poll(ctx))
	}
	return err
}

func (t *trial) startNodes(ctx context.Context) error {
	for _, m := range t.machines {
		if err := m.start(); err != nil {
			return err
		}
	}
	return t.awaitStarts(ctx)
}

// awaitStarts returns when each node is ready, has refused to start, or has had enough time for either.
func (t *trial) awaitStarts(ctx context.Context) error {
	awaitAll := func(limit time.Duration, done func(*machine) bool) error {
		return t.await(ctx, limit, func() error {
			for _, m := range t.machines {
				if m.refusal == "" && !done(m) {
					return fmt.Errorf("%s neither starts nor exits", m.Name)
				}
			}
			return nil
		})
	}
	if err := awaitAll(patience, func(m *machine) bool { return m.status != nil }); err != nil {
		return err
	}

	// Every start degrades the cluster for a moment, which would pass for a report of the damage under rule 2.
	_ = awaitAll(readyPatience, (*machine).hasSettled)
	t.logState()
	return nil
}

// leaveRunning keeps the stores of the damaged nodes changing, so that they take snapshots, and has them
// scrub their disks twice, which deletes unknown blocks. The requests may fail; checkTruth judges that.
func (t *trial) leaveRunning(ctx context.Context) error {
	for step := range runSteps {
		if !slices.ContainsFunc(t.damaged, func(m *machine) bool { return m.refusal == "" }) {
			break
		}
		if m := t.damaged[0]; m.isReady() {
			_ = m.putProbe(ctx)
		}
		for _, m := range t.damaged {
			if m.status != nil && (step == 0 || step == 3) {
				_ = m.scrub(ctx)
			}
		}
		if err := errors.Join(harness.Sleep(ctx, time.Second), t.pollNodes(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// checkUnaidedRecovery checks rule 4.
func (t *trial) checkUnaidedRecovery(ctx context.Context) error {
	switch damage, target := t.cell.Damage, t.cell.Target; {
	case damage == damageLate, damage == damageUnmounted:
		for _, m := range t.damaged {
			if err := t.undoDamage(m); err != nil {
				return err
			}
			if m.refusal == "" || m.isRestartable() { // a start that is under way may still fail for the old reason
				m.exits, m.refusal = 0, ""
			}
		}
		fallthrough
	case damage == damageForeign, damage == damageAdded, damage == damageDrained, damage == damageNoHoles,
		target == targetIndex:
		isBack := func() error { return t.checkRecovered(ctx) }
		if damage == damageUnmounted && target == targetDisk {
			// A read that fails before the node has noticed leaves a warning about the disk, which rule 3 covers.
			isBack = func() error { return t.checkServed(ctx, t.damaged[0]) }
		}
		if err := t.awaitUnlessRefused(ctx, isBack); err != nil {
			t.violate(4, "nothing is lost, but %v", err)
		}
	case damage == damageReadOnly && target == targetDisk, damage == damageFull, damage == damageFullStale,
		damage == damageReadOnlyStale:
		err := t.awaitUnlessRefused(ctx, func() error { return t.checkServed(ctx, t.damaged[0]) })
		// A new version must not start without its snapshot unless the operator says so.
		if err != nil && !strings.Contains(err.Error(), "Code: upgrade-snapshot-failed") {
			t.violate(4, "a %s disk must serve reads, but %v", damage, err)
		}
	}
	return nil
}

// awaitUnlessRefused is await, but gives up as soon as a node has refused to start.
func (t *trial) awaitUnlessRefused(ctx context.Context, condition func() error) (refusal error) {
	err := t.await(ctx, patience, func() error {
		for _, m := range t.machines {
			if m.refusal != "" {
				refusal = fmt.Errorf("%s does not start: %s", m.Name, m.refusal)
				return nil
			}
		}
		return condition()
	})
	return errors.Join(err, refusal)
}

// checkServed returns nil if a node returns all required objects, except those that the operator has salvaged.
func (t *trial) checkServed(ctx context.Context, m *machine) error {
	if !m.isReady() {
		return fmt.Errorf("%s is not ready", m.Name)
	}
	r, err := readObjects(ctx, m.client)
	if err != nil {
		t.violate(2, "%v", err)
	}
	t.served = r.answers
	if names := t.required.notIn(r.answers); len(names) > 0 {
		return errors.Join(fmt.Errorf("%s does not serve %s", m.Name, describeNames(names)), r.firstError())
	}
	if t.cell.Scope == oneOfThree || t.kind.lossless {
		if names := acknowledged.notIn(r.answers); len(names) > 0 {
			return fmt.Errorf("%s has revived %s", m.Name, describeNames(names))
		}
	}
	return r.firstError()
}

// checkNoneHealthy returns an error if any node called the cluster healthy at the last poll.
func (t *trial) checkNoneHealthy() error {
	if i := slices.IndexFunc(t.machines, (*machine).isHealthy); i >= 0 {
		return fmt.Errorf("%s says that the cluster is healthy", t.machines[i].Name)
	}
	return nil
}

// checkVanishedBlocks checks that the start alone, without a read or a scrub, reveals the loss of files with blocks.
func (t *trial) checkVanishedBlocks(ctx context.Context) error {
	lost := acknowledged.current().notIn(t.required)
	if t.cell.Damage != damageMissing || !holdsOnlyBlocks.MatchString(t.cell.Target) || len(lost) == 0 {
		return nil
	}
	if err := t.await(ctx, patience, t.checkNoneHealthy); err != nil {
		t.violate(2, "%v after a start without the blocks of %s", err, describeNames(lost))
	}
	return nil
}

// checkFailedReads checks that a failed read alone, without a scrub or a verification, reaches every node's status.
func (t *trial) checkFailedReads(ctx context.Context) error {
	m := t.damaged[0]
	if len(acknowledged.current().notIn(t.required)) == 0 {
		return nil
	}
	err := t.await(ctx, patience, func() error {
		claim := t.checkNoneHealthy()
		if claim == nil || !m.isReady() {
			return nil
		}
		if r, _ := readObjects(ctx, m.client); r.firstError() != nil { // checkTruth judges the content
			return fmt.Errorf("%w, but %w", claim, r.firstError())
		}
		return nil
	})
	if err != nil {
		t.violate(2, "%v", err)
	}
	return nil
}

// checkTruth checks rule 2.
func (t *trial) checkTruth(ctx context.Context) error {
	m := t.damaged[0]
	if t.cell.Scope == oneOfThree && !m.isReady() {
		if err := t.await(ctx, patience, func() error { return t.checkServed(ctx, t.machines[0]) }); err != nil {
			t.violate(2, "the intact nodes are affected: %v", err)
		}
	}
	if !m.isReady() || t.recovered {
		return nil
	}

	// A status may lag behind what the node has just found, and a repair may be under way.
	var r reading
	var verdict verify.Verdict
	err := t.await(ctx, patience, func() (fault error) {
		if !m.isReady() {
			return nil
		}
		report, err := m.verifyAll(ctx)
		if err != nil {
			fault = fmt.Errorf("cannot verify: %w", err)
		} else if verdict = report.Verdict; verdict != verify.Intact {
			fault = fmt.Errorf("the result of granary verify is %s", verdict)
		}
		if r, err = readObjects(ctx, m.client); err != nil {
			t.violate(2, "%v", err)
		}
		if err := m.putProbe(ctx); err != nil {
			fault = errors.Join(fault, fmt.Errorf("a PUT fails: %w", err))
		}
		fault = errors.Join(fault, r.firstError(), t.pollNodes(ctx))
		t.served = r.answers
		t.recovered = fault == nil && len(acknowledged.notIn(r.answers)) == 0
		if t.checkNoneHealthy() == nil {
			return nil
		}
		return fault
	})
	if err != nil {
		t.violate(2, "%v, but on %s %v", t.checkNoneHealthy(), m.Name, err)
	}
	t.logState()
	t.checkMessages(r)

	wrong := r.answers.notIn(acknowledged)
	switch {
	case len(wrong) == 0:
	case t.cell.Scope == oneOfThree:
		t.violate(2, "despite two intact replicas, %s returns an outdated state of %s", m.Name, describeNames(wrong))
	case verdict != verify.Intact || len(t.collectAdvice()) > 0:
	case t.cell.Damage == damageOlder && r.answers.isPastState():
		t.logf("all replicas are a consistent older copy, which cannot be detected")
	default:
		reported, err := t.runCheck(ctx, m)
		if !reported {
			t.violate(2, "status, verify and check report nothing, but reads return an outdated state of %s",
				describeNames(wrong))
		}
		return err
	}
	return nil
}

// otherNodes matches a promise of repair from other nodes.
var otherNodes = regexp.MustCompile(`(from|on) (the )?other (nodes|replicas)|offline nodes`)

// checkMessages checks that the warnings and errors of a single node do not count on others.
func (t *trial) checkMessages(r reading) {
	if t.cell.Scope != singleNode {
		return
	}
	var texts []string
	for _, a := range t.collectAdvice() {
		if !a.isRefusal { // a node that does not start may not know the size of its cluster
			texts = append(texts, a.text)
		}
	}
	if err := r.firstError(); err != nil {
		texts = append(texts, err.Error())
	}
	for _, text := range texts {
		if otherNodes.MatchString(text) {
			t.violate(3, "a single node refers to other nodes: %s", text)
		}
	}
}

// checkNoHarm checks rule 1, before the operator intervenes. After a lossless damage, followAdvice demands
// more: that every object is served.
func (t *trial) checkNoHarm(ctx context.Context) error {
	if t.kind.lossless {
		return nil
	}
	found, err := t.salvageCopy(ctx)
	if names := t.baseline.notIn(found); err == nil && len(names) > 0 {
		t.violate(1, "after the start, salvage no longer finds %s", describeNames(names))
	}
	return err
}

func (t *trial) checkForeignFiles(context.Context) error {
	for _, v := range t.victims {
		for _, path := range v.foreign {
			if text, err := os.ReadFile(path); string(text) != foreignContent {
				relative, _ := filepath.Rel(t.root, path)
				t.violate(4, "the foreign file %s was changed or removed (%v)", relative, errors.Unwrap(err))
				return nil
			}
		}
	}
	return nil
}

// logState adds the result of the last poll to the transcript.
func (t *trial) logState() {
	for _, m := range t.machines {
		switch {
		case m.refusal != "":
			t.logf("%s: %s", m.Name, m.refusal)
		case m.status == nil:
			t.logf("%s does not respond", m.Name)
		default:
			lines := map[string]bool{}
			for _, w := range m.status.Warnings {
				if !harmlessWarnings[w.Kind] {
					lines["\n         "+w.Kind+": "+w.Text] = true
				}
			}
			t.logf("%s: %v %s%s", m.Name, m.status.Health, m.status.NotReadyReason,
				strings.Join(slices.Sorted(maps.Keys(lines)), ""))
		}
	}
}
