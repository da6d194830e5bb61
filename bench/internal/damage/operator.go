//go:build linux

package damage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/core/api/admin/statusapi"
)

// operator is the state of the person who follows the advice.
type operator struct {
	salvaged     objects // written by an advised granary salvage, and not yet uploaded again
	isNewCluster bool    // granary init has been run, so the access key and the buckets are gone
	hasSalvaged  bool
	lastAction   time.Time
}

var commandLine = regexp.MustCompile(`(?m)^  granary (.*)$`)

// disasterCommand matches the commands that a refusal names for the case that the other replicas are damaged too.
var disasterCommand = regexp.MustCompile("`granary ([^`]*)`")

// obstacleCodes are the refusals and warnings whose remedy is to free space, or to fix a mount, permissions or
// the list of disks.
var obstacleCodes = []string{"permission-denied", "data-dir-read-only", "data-dir-full", "upgrade-snapshot-failed",
	"disk-full", "disk-nearly-full", "disk-out-of-inodes", "disk-read-only", "disk-failed", "disk-corruption",
	"node-nearly-full", "disk-unlisted", "packs-hard-linked"}

// obstacleErrors are the system's errors that reveal the same causes in any message.
var obstacleErrors = regexp.MustCompile(`permission denied|no space left on device|read-only file system`)

// configCodes are the refusals and warnings that show the operator a setting or a path that they did not choose.
var configCodes = []string{"config-invalid", "encryption-key", "disk-failed", "disk-unrecognized", "disk-unlisted"}

// warningCommands maps the kinds of warnings to the commands that their texts must name.
var warningCommands = map[string][]string{
	"disk-corruption":      {"scrub start"},
	"metadata-corruption":  {"scrub start"},
	"disk-failed":          {"disk adopt"},
	"replicas-deadlocked":  {"node merge-replicas"},
	"merge-unconfirmed":    {"node confirm-recovery"},
	"recovery-unconfirmed": {"node confirm-recovery"},
	"recovery-hold":        {"snapshot release"},
	"node-offline":         {"node remove"},
	"duplicate-name":       {"node remove"},
}

// chooseRemedy returns what the operator does about a piece of advice, or nil if it gives them nothing to do
// now.
func (t *trial) chooseRemedy(a advice) func(context.Context, advice) error {
	v := t.victimOn(a.machine)
	isObstacle := slices.Contains(obstacleCodes, a.code) || obstacleErrors.MatchString(a.text)
	switch {
	case a.code == "":
		return nil
	case v != nil && v.undo != nil && isObstacle:
		return t.removeObstacle
	case v != nil && t.cell.Target == targetConfig && slices.Contains(configCodes, a.code):
		return t.copyFileBack
	case a.isRefusal && commandLine.MatchString(a.text):
		return t.runCommandLines
	case a.isRefusal && v != nil && !holdsObjects.MatchString(t.cell.Target) &&
		strings.Contains(a.text, filepath.Base(v.path)):
		return t.copyFileBack
	case a.isRefusal:
		return nil
	case a.code == codeNoCluster:
		return func(ctx context.Context, a advice) error { return t.initOrJoin(ctx, a.machine) }
	case a.code == "objects-unreadable", a.code == "blocks-unavailable", a.code == "rows-lost":
		return t.cleanUpLoss
	case a.code == "snapshot-failed" && strings.Contains(a.text, "or delete it") && t.hasAllObjects():
		return t.deleteDiskSnapshot
	case a.code == "node-offline" && !t.isReplaced(a.subject), a.code == "duplicate-name" && t.isMovingData():
		return nil
	case a.code == "metadata-damaged" && strings.Contains(a.text, "granary check") &&
		time.Since(t.lastAction) > 2*attemptInterval: // the advice applies only if the warning persists
		return func(ctx context.Context, a advice) error { _, err := t.runCheck(ctx, a.machine); return err }
	case a.code == "recovery-hold" && (!t.hasAllObjects() ||
		slices.ContainsFunc(t.collectAdvice(), func(other advice) bool { return other.code != a.code })):
		return nil // it gives data up, so it comes last
	case warningCommands[a.code] != nil:
		return t.runNamedCommands
	}
	return nil
}

func (t *trial) hasAllObjects() bool {
	return len(t.salvaged) == 0 && len(t.required.notIn(t.served)) == 0
}

// deleteDiskSnapshot deletes the snapshot that a warning names.
func (t *trial) deleteDiskSnapshot(_ context.Context, a advice) error {
	for _, disk := range blockDisks(a.machine.dir, t.settings) {
		if path := filepath.Join(disk, "snapshot"); strings.Contains(a.text, path) {
			return os.RemoveAll(path)
		}
	}
	return errors.New("it names no snapshot")
}

func (t *trial) victimOn(m *machine) *victim {
	if i := slices.Index(t.damaged, m); i >= 0 {
		return t.victims[i]
	}
	return nil
}

// isReplaced reports whether a node ID is known to belong to none of the machines.
func (t *trial) isReplaced(id string) bool {
	return !slices.ContainsFunc(t.machines, func(m *machine) bool {
		return m.status == nil || m.status.Cluster == nil || m.status.Node.ID == id
	})
}

// isMovingData reports whether a change of the layout or a merge of replicas is pending or in progress.
func (t *trial) isMovingData() bool {
	return slices.ContainsFunc(t.machines, func(m *machine) bool {
		return m.status != nil && m.status.Cluster != nil && m.status.Cluster.Migration != nil
	}) || slices.ContainsFunc(t.collectAdvice(), func(a advice) bool {
		return a.code == "layout-staged" || a.code == "replicas-merging"
	})
}

// undoDamage removes the cause of a lossless damage from one machine.
func (t *trial) undoDamage(m *machine) error {
	v := t.victimOn(m)
	undo := v.undo
	v.undo = nil
	t.logf("the %s damage of %s ends", t.kind.name, m.Name)
	return undo()
}

func (t *trial) removeObstacle(ctx context.Context, a advice) error {
	if err := t.undoDamage(a.machine); err != nil || (!a.isRefusal && !strings.Contains(a.text, "restart the node")) {
		return err
	}
	return errors.Join(a.machine.Stop(ctx), a.machine.start())
}

// copyFileBack restores a small file, such as the configuration, from the operator's backup.
func (t *trial) copyFileBack(ctx context.Context, a advice) error {
	v := t.victimOn(a.machine)
	return errors.Join(a.machine.Stop(ctx), (&treeCopier{}).copyTree(v.path, v.older), a.machine.start())
}

// runCommand runs a command of granary on a machine, and adds it to the transcript.
func (t *trial) runCommand(ctx context.Context, m *machine, args ...string) (string, error) {
	out, err := m.RunCommand(ctx, args...)
	t.logf("%s$ granary %s\n%s%v", m.Name, strings.Join(args, " "), out, err)

	// The operator has no terminal, and confirms every step that was advised.
	if err != nil && strings.Contains(err.Error(), "with --yes") && !slices.Contains(args, "--yes") {
		return t.runCommand(ctx, m, append(args, "--yes")...)
	}

	// A block disk that has been deleted together with its file system needs a replacement before it can be adopted.
	if err != nil && strings.Contains(err.Error(), "--allow-unmounted") && !exists(args[2]) {
		t.logf("%s gets an empty disk at %s", m.Name, args[2])
		if err := mountDisk(args[2]); err != nil {
			return out, err
		}
		return t.runCommand(ctx, m, args...)
	}
	return out, err
}

// runCommandLines runs the commands of a refusal in order, and then starts the node unless they have.
func (t *trial) runCommandLines(ctx context.Context, a advice) error {
	m := a.machine
	lines := commandLine.FindAllStringSubmatch(a.text, -1)
	if t.cell.Scope != oneOfThree {
		if strings.Contains(a.text, "` instead of the commands below") {
			lines = nil
		}
		lines = append(disasterCommand.FindAllStringSubmatch(a.text, -1), lines...)
	}
	startsAnew := t.cell.Scope == singleNode && strings.Contains(a.text, "give the node empty directories")
	for _, line := range lines {
		args := strings.Fields(line[1])
		if startsAnew && args[0] != "salvage" {
			return errors.Join(t.emptyDisks(m), t.initOrJoin(ctx, m))
		}
		if t.cell.Scope == singleNode && strings.HasPrefix(line[1], "node reset") {
			t.violate(3, "a single node is advised to reset: %s", a.text)
		}

		var err error
		switch args[0] {
		case "init", "join":
			return t.initOrJoin(ctx, m)
		case "server":
			return m.start(args...)
		case "check": // it fails if it has further advice
			_, err = t.runCheck(ctx, m)
			return err
		case "salvage":
			err = t.runSalvage(ctx, m, args)
		default:
			_, err = t.runCommand(ctx, m, args...)
		}
		if err != nil {
			return err
		}
	}
	return m.start()
}

// emptyDisks stands for moving the files of a stopped node elsewhere. Only its configuration stays.
func (t *trial) emptyDisks(m *machine) (err error) {
	t.logf("%s gets empty directories", m.Name)
	mounts := mountPoints(m.dir, t.settings)
	for _, mount := range mounts {
		paths, _ := filepath.Glob(mount + "/*")
		for _, path := range paths {
			if !slices.Contains(mounts, path) && filepath.Base(path) != "granary.toml" {
				err = errors.Join(err, os.RemoveAll(path))
			}
		}
	}
	return err
}

func (t *trial) runSalvage(ctx context.Context, m *machine, args []string) error {
	folder, err := os.MkdirTemp(t.root, "rescued")
	i := slices.Index(args, "FOLDER")
	if err != nil || i < 0 {
		return errors.Join(err, fmt.Errorf("%v has no FOLDER", args))
	}
	args[i], t.hasSalvaged = folder, true
	_, _ = t.runCommand(ctx, m, args...) // it fails if anything is lost
	found, err := readSalvaged(folder)
	for name, c := range found {
		if c.ID > t.salvaged[name].ID { // of the files from several nodes, the operator takes the newest
			t.salvaged[name] = c
		}
	}
	return err
}

// uploadSalvaged stores the salvaged objects that a ready node does not have.
func (t *trial) uploadSalvaged(ctx context.Context, m *machine) error {
	if t.isNewCluster {
		key, err := m.CreateKey(ctx, "new", "--create-buckets")
		if err = errors.Join(err, t.useKey(key)); err != nil {
			return err
		}
		if err := t.createBuckets(ctx); err != nil {
			return err
		}
		t.isNewCluster = false
	}
	for name, c := range t.salvaged {
		if stored, _ := readObject(ctx, m.client, name); stored.ID < c.ID {
			if err := (write{name, c}).send(ctx, m.client); err != nil {
				return fmt.Errorf("upload the salvaged object %s: %w", name, err)
			}
		}
		delete(t.salvaged, name)
	}
	return nil
}

var joinToken = regexp.MustCompile(`granary-join-[\w-]+`)

// initOrJoin makes a machine join the cluster of the others, or creates a cluster if none of them is in one.
func (t *trial) initOrJoin(ctx context.Context, m *machine) (err error) {
	args := []string{"init", "--replicas", fmt.Sprint(len(t.machines))}
	i := slices.IndexFunc(t.machines, func(m *machine) bool { return m.status != nil && m.status.Cluster != nil })
	if i >= 0 {
		out, err := t.runCommand(ctx, t.machines[i], "node", "invite")
		if err != nil {
			return err
		}
		args = []string{"join", joinToken.FindString(out)}
	} else {
		t.isNewCluster = true
	}

	if args = append(args, "--zone", m.Zone); m.Running() {
		_, err = t.runCommand(ctx, m, args...)
	} else {
		err = m.start(args...)
	}
	if err != nil {
		return err
	}
	return t.await(ctx, patience, func() error {
		if m.refusal == "" && (m.status == nil || m.status.Cluster == nil) {
			return fmt.Errorf("%s is not in a cluster after granary %s", m.Name, args[0])
		}
		return nil
	})
}

// findCommand returns the arguments of a command in running text: its name, and the flags, paths and node IDs
// that follow it. It returns nil if the text does not name the command.
func findCommand(text, name string) []string {
	_, rest, ok := strings.Cut(text, "granary "+name)
	if !ok {
		return nil
	}
	args := strings.Fields(name)
	for i, word := range strings.Fields(rest) {
		word = strings.ReplaceAll(word, "'", "") // the quotes around a path
		arg := strings.TrimRight(word, ".,;:)`")
		isNodeID := i == 0 && strings.HasSuffix(name, " remove")
		if !isNodeID && !strings.HasPrefix(arg, "--") && !strings.HasPrefix(arg, "/") {
			break
		}
		if args = append(args, arg); arg != word {
			break
		}
	}
	return args
}

// runNamedCommands runs the commands in the text of a warning.
func (t *trial) runNamedCommands(ctx context.Context, a advice) (err error) {
	m := a.machine
	if strings.Contains(a.text, "stop the node") {
		if err := m.Stop(ctx); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, m.start()) }()
	}
	for _, name := range warningCommands[a.code] {
		args := findCommand(a.text, name)
		if args == nil {
			return fmt.Errorf("it does not name granary %s", name)
		}
		_, err := t.runCommand(ctx, m, args...)
		if err != nil && strings.Contains(err.Error(), "repeat with --skip-snapshot") {
			_, err = t.runCommand(ctx, m, append(args, "--skip-snapshot")...)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// findValueFileCopies returns the damaged or missing value files of a machine's victim that a snapshot has in their
// original state, as a map from the path in the store to that of the copy.
func (t *trial) findValueFileCopies(m *machine) map[string]string {
	copies := map[string]string{}
	inDataDir, _ := filepath.Glob(m.DataDir + "/snapshots/*.db-values/*")
	onDisks, _ := filepath.Glob(m.dir + "/disk?/snapshot/metadata.db-values/*")
	for _, path := range append(inDataDir, onDisks...) {
		name := filepath.Join("data", "metadata.db-values", filepath.Base(path))
		live := filepath.Join(m.dir, name)
		original := filepath.Join(t.template.machineDir(t.settings.value(dimStop), slices.Index(t.machines, m)), name)
		if v := t.victimOn(m); v != nil && strings.HasPrefix(live, v.path) && exists(original) &&
			haveSameContent(path, original) && !haveSameContent(live, original) {
			copies[live] = path
		}
	}
	return copies
}

func (t *trial) copyValueFilesBack(ctx context.Context, m *machine, copies map[string]string) error {
	err := m.Stop(ctx)
	for live, path := range copies {
		t.logf("copying %s back", path)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(live), 0o700), (&treeCopier{}).copyTree(live, path))
	}
	return errors.Join(err, m.start())
}

// cleanUpLoss deletes the objects that the node lists as lost for good, and verifies the rest.
func (t *trial) cleanUpLoss(ctx context.Context, a advice) error {
	m := a.machine
	if copies := t.findValueFileCopies(m); len(copies) > 0 {
		if !strings.Contains(a.text, "back from a snapshot") {
			return nil // the warning about the rows says what to do first
		}
		return t.copyValueFilesBack(ctx, m, copies)
	}
	if slices.ContainsFunc(t.collectAdvice(), advice.namesSalvage) && !t.hasSalvaged {
		return errors.Join(m.Stop(ctx),
			t.runSalvage(ctx, m, []string{"salvage", m.dir, "--key-file", t.keyFile(), "--to", "FOLDER"}), m.start())
	}
	if len(t.salvaged) > 0 {
		return nil // they are uploaded first
	}
	out, _ := t.runCommand(ctx, m, "lost", "list", "--json") // it may fail because the list is not empty
	var list []struct{ Kind, Bucket, Key, Version, State string }
	if err := json.Unmarshal([]byte(out), &list); err != nil {
		return fmt.Errorf("granary lost list: %w", err)
	}
	for _, lost := range list {
		if lost.Kind != "object" || lost.State != "lost" {
			continue
		}
		err := m.client.RemoveObject(ctx, lost.Bucket, lost.Key, minio.RemoveObjectOptions{VersionID: lost.Version})
		if err != nil {
			return fmt.Errorf("delete the lost object %s: %w", lost.Key, err)
		}
	}
	for _, name := range []string{"lost discard", "lost mark"} {
		if args := findCommand(a.text, name); args != nil {
			if _, err := t.runCommand(ctx, m, args...); err != nil {
				return err
			}
		}
	}
	_, err := m.verifyAll(ctx)
	return err
}

// runCheck stops a node and reports whether granary check finds a fault. If it also names a remedy, the node
// stays stopped, as if it had refused to start.
func (t *trial) runCheck(ctx context.Context, m *machine) (reported bool, err error) {
	// A damaged node may have exited with an error, or do so now. Only one that goes on running is a failure.
	if err := m.Stop(ctx); m.Running() {
		return false, err
	}
	_, fault := t.runCommand(ctx, m, "check", "--blocks")
	if fault != nil && codeLine.MatchString(fault.Error()) {
		m.refusal, m.status = fault.Error(), nil
		return true, nil
	}
	return fault != nil, m.start()
}

// isOwnWarning reports whether a warning is not merely relayed from another node, on which it has more details.
func isOwnWarning(s *statusapi.Status, node string) bool { return node == "" || node == s.Node.ID }
