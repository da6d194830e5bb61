package crash

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/internal/lights3"
	"granary/bench/loopdisk"
)

const (
	backupBucket  = "files"
	backupObjects = 200
	// backupRunsKept is the argument of granary backup prune.
	backupRunsKept = 2
)

// backupFiles holds the content of each key.
type backupFiles map[string][]byte

// backupTest is the state of CheckBackups.
type backupTest struct {
	Options
	rand     *rand.Rand
	source   *cluster.Cluster
	disk     *loopdisk.Disk
	files    backupFiles
	runs     map[int]backupFiles // the runs that must be restorable, by number
	duration map[string]time.Duration
}

// CheckBackups kills each backup command at random moments, o.Kills times in all. It also cuts the power of the
// destination o.PowerCuts times, and fills it. After each fault, the backup must pass its check, and every run that was
// not to be pruned must restore its files.
//
// Errors: errors.ErrUnsupported without root or the mkfs programs.
func CheckBackups(ctx context.Context, o Options) error {
	if err := loopdisk.CheckSupport(powerCutFileSystems); err != nil {
		return err
	}
	for i, fileSystem := range powerCutFileSystems {
		b := &backupTest{
			Options:  o,
			rand:     rand.New(rand.NewPCG(o.Seed, uint64(i))),
			files:    backupFiles{},
			runs:     map[int]backupFiles{},
			duration: map[string]time.Duration{},
		}
		b.Folder = filepath.Join(o.Folder, "backup-"+fileSystem)
		if err := b.runRound(ctx, fileSystem, i); err != nil {
			return fmt.Errorf("on %s: %w", fileSystem, err)
		}
		if err := os.RemoveAll(b.Folder); err != nil {
			return err
		}
	}
	return nil
}

func (b *backupTest) nodeOptions(folder string) cluster.Options {
	return cluster.Options{
		Binary: b.Binary,
		Folder: filepath.Join(b.Folder, folder),
		Env:    []string{"GRANARY_PASSPHRASE=a passphrase for tests"},
	}
}

// runRound injects the faults whose numbers belong to one file system.
func (b *backupTest) runRound(ctx context.Context, fileSystem string, first int) (err error) {
	if b.disk, err = loopdisk.New(filepath.Join(b.Folder, "disk"), fileSystem); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.disk.Unmount(ctx)) }()
	if b.source, _, err = cluster.StartDev(ctx, b.nodeOptions("source")); err != nil {
		return err
	}
	defer b.source.Close()
	if err := errors.Join(b.send("PUT", "", nil), b.changeFiles(backupObjects)); err != nil {
		return err
	}
	if _, err := b.runCommand(ctx, "create", "--new"); err != nil {
		return err
	}
	if err := b.verifyRuns(ctx, true); err != nil {
		return err
	}

	commands := []string{"create", "prune", "init", "restore", "check"}
	for i := first; i < b.Kills+b.PowerCuts; i += len(powerCutFileSystems) {
		command, cutsPower := commands[i%len(commands)], i >= b.Kills
		if cutsPower {
			command = []string{"create", "create", "prune"}[i%3]
		}
		switch command {
		case "init":
			err = b.killRecovery(ctx)
		case "restore":
			err = b.killRestores(ctx)
		default:
			err = b.interruptWriter(ctx, command, cutsPower)
		}
		if err != nil {
			return fmt.Errorf("fault %d, in %s: %w", i, command, err)
		}
	}
	return b.fillDestination(ctx)
}

func (b *backupTest) destination() string { return filepath.Join(b.disk.MountPoint, "backup") }

// runCommand runs a subcommand of granary backup, and notes how long it takes if it succeeds.
func (b *backupTest) runCommand(ctx context.Context, command string, flags ...string) (string, error) {
	began := time.Now()
	out, err := b.source.Nodes[0].RunCommand(ctx, append([]string{"backup", command, b.destination()}, flags...)...)
	if err == nil {
		b.duration[command] = time.Since(began)
	}
	return out, err
}

// randomMoment returns a time in a command, or just after it. It skips the start, which only derives the key.
func (b *backupTest) randomMoment(command string) time.Duration {
	start, end := b.duration["list"]*3/4, max(b.duration[command], b.duration["list"])*5/4
	return start + time.Duration(b.rand.Int64N(int64(end-start)))
}

// interruptCommand kills a command at a random moment, and reports whether it had succeeded by then.
func (b *backupTest) interruptCommand(ctx context.Context, cutsPower bool, command string, flags ...string) (bool,
	error) {
	running, kill := context.WithCancel(ctx)
	delay, ended := b.randomMoment(command), make(chan error, 1)
	go func() {
		_, err := b.runCommand(running, command, flags...)
		ended <- err
	}()
	err := harness.Sleep(ctx, delay)
	if cutsPower {
		err = errors.Join(err, b.disk.CutPower())
	}
	kill()
	result := <-ended
	b.Logf("%s after %v (power cut: %v): finished: %v", command, delay.Round(time.Millisecond), cutsPower,
		result == nil)
	if cutsPower {
		err = errors.Join(err, b.disk.Unmount(ctx), b.disk.Mount())
	} else if result != nil && strings.Contains(result.Error(), "exit status") {
		err = errors.Join(err, result)
	}
	return result == nil, err
}

func (b *backupTest) send(method, key string, body []byte) error {
	conn := lights3.Conn{Cluster: b.source}
	defer conn.Close()
	_, err := conn.Send(lights3.Request{Method: method, Path: "/" + backupBucket + "/" + key, Body: body})
	return err
}

// changeFiles overwrites some objects, of which one is large.
func (b *backupTest) changeFiles(count int) (err error) {
	for _, i := range append(b.rand.Perm(backupObjects)[:count], backupObjects) {
		content := make([]byte, b.rand.IntN(20_000)+i/backupObjects*(24<<20))
		rand.NewChaCha8([32]byte(fmt.Appendf(nil, "%32d", b.rand.Uint64()))).Read(content)
		b.files[fmt.Sprint(i)] = content
		err = errors.Join(err, b.send("PUT", fmt.Sprint(i), content))
	}
	return err
}

// addRun changes some files, and backs them up without a fault.
func (b *backupTest) addRun(ctx context.Context) error {
	if err := b.changeFiles(10); err != nil {
		return err
	}
	if _, err := b.runCommand(ctx, "create"); err != nil {
		return err
	}
	return b.recordNewRun(ctx, true)
}

func (b *backupTest) interruptWriter(ctx context.Context, command string, cutsPower bool) (err error) {
	var flags []string
	switch command {
	case "create":
		err = b.changeFiles(10)
	case "prune":
		flags, err = []string{"--keep", fmt.Sprint(backupRunsKept)}, b.addRun(ctx)
		for len(b.runs) > backupRunsKept {
			delete(b.runs, slices.Min(slices.Collect(maps.Keys(b.runs))))
		}
	}
	if err != nil {
		return err
	}
	finished, err := b.interruptCommand(ctx, cutsPower, command, flags...)
	if err != nil {
		return err
	}
	return b.verifyRuns(ctx, finished && command == "create")
}

// recordNewRun adds the newest run to b.runs, if it is new.
func (b *backupTest) recordNewRun(ctx context.Context, mustBeNew bool) error {
	var listed []struct{ Run int }
	out, err := b.runCommand(ctx, "list", "--json")
	if err = errors.Join(err, json.Unmarshal([]byte(out), &listed)); err != nil || len(listed) == 0 {
		return errors.Join(errors.New("no run is listed"), err)
	}
	if newest := listed[len(listed)-1].Run; b.runs[newest] == nil {
		b.runs[newest] = maps.Clone(b.files)
	} else if mustBeNew {
		return errors.New("a run that has succeeded is not listed")
	}
	return nil
}

func (b *backupTest) verifyRuns(ctx context.Context, hasNewRun bool) error {
	_, err := b.runCommand(ctx, "check")
	err = errors.Join(err, b.recordNewRun(ctx, hasNewRun))
	for number := range b.runs {
		err = errors.Join(err, b.verifyRun(ctx, number))
	}
	return err
}

func (b *backupTest) restoredFolder() string { return filepath.Join(b.Folder, "restored") }

func (b *backupTest) verifyRun(ctx context.Context, number int) error {
	if _, err := b.runCommand(ctx, "restore", "--at", fmt.Sprint(number), "--to", b.restoredFolder()); err != nil {
		return err
	}
	return errors.Join(b.runs[number].compare(func(key string) ([]byte, error) {
		return os.ReadFile(filepath.Join(b.restoredFolder(), backupBucket, key))
	}), os.RemoveAll(b.restoredFolder()))
}

func (f backupFiles) compare(read func(key string) ([]byte, error)) error {
	for key, want := range f {
		if got, err := read(key); err != nil || !bytes.Equal(got, want) {
			return errors.Join(fmt.Errorf("the restored file %s differs", key), err)
		}
	}
	return nil
}

func (b *backupTest) newestRun() int { return slices.Max(slices.Collect(maps.Keys(b.runs))) }

func (b *backupTest) compareCluster(c *cluster.Cluster) error {
	conn := lights3.Conn{Cluster: c}
	defer conn.Close()
	return b.runs[b.newestRun()].compare(func(key string) ([]byte, error) {
		return conn.Send(lights3.Request{Method: "GET", Path: "/" + backupBucket + "/" + key})
	})
}

// killRestores kills a restore to a directory and one into the emptied bucket, and repeats both.
func (b *backupTest) killRestores(ctx context.Context) error {
	_, err := b.interruptCommand(ctx, false, "restore", "--to", b.restoredFolder())
	err = errors.Join(err, b.verifyRun(ctx, b.newestRun()))
	for key := range b.files {
		err = errors.Join(err, b.send("DELETE", key, nil))
	}
	_, killErr := b.interruptCommand(ctx, false, "restore")
	_, restoreErr := b.runCommand(ctx, "restore")
	b.files = maps.Clone(b.runs[b.newestRun()])
	return errors.Join(err, killErr, restoreErr, b.compareCluster(b.source))
}

// killRecovery kills granary init --from together with its node, later each time, until the node serves clients.
func (b *backupTest) killRecovery(ctx context.Context) error {
	o := b.nodeOptions("new")
	c, err := cluster.StartWithoutCluster(ctx, o, b.source.Key)
	if err != nil {
		return err
	}
	defer os.RemoveAll(o.Folder)
	defer c.Close()
	n := c.Nodes[0]
	for delay := b.randomMoment("restore"); delay < time.Minute; delay += delay / 3 {
		running, kill := context.WithTimeout(ctx, delay)
		_, result := n.RunCommand(running, "init", "--from", b.destination(), "--zone", n.Zone)
		kill()
		b.Logf("init --from after %v: finished: %v", delay.Round(time.Millisecond), result == nil)
		if err := errors.Join(n.Kill(ctx), n.Start(), n.WaitAdmin(ctx)); err != nil {
			return err
		}
		// The command may have been killed after its last request, and is then refused.
		if result == nil || strings.Contains(result.Error(), "already belongs") {
			return errors.Join(n.WaitReady(ctx), b.compareCluster(c))
		} else if strings.Contains(result.Error(), "exit status") {
			return result
		}
	}
	return errors.New("the restore does not finish")
}

// fillDestination checks that a run fails on a full disk without harm, and succeeds once there is space.
func (b *backupTest) fillDestination(ctx context.Context) error {
	filler, err := os.Create(filepath.Join(b.disk.MountPoint, "filler"))
	if err != nil {
		return err
	}
	defer filler.Close()
	size := int64(0)
	for unix.Fallocate(int(filler.Fd()), 0, size, 1<<20) == nil {
		size += 1 << 20
	}
	if err := errors.Join(filler.Truncate(size-b.rand.Int64N(20<<20)), b.changeFiles(10)); err != nil {
		return err
	}
	if _, err = b.runCommand(ctx, "create"); err == nil || !strings.Contains(err.Error(), "no space") {
		return fmt.Errorf("a run to a full disk ended with: %v", err)
	}
	b.Logf("on a full disk: %v", err)
	return errors.Join(b.verifyRuns(ctx, false), filler.Truncate(0), b.addRun(ctx), b.verifyRun(ctx, b.newestRun()))
}
