package crash

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"granary/bench/cluster"
	"granary/bench/internal/lights3"
	"granary/bench/internal/proctest"
	"granary/bench/loopdisk"
)

const (
	backupBucket      = "files"
	backupObjects     = 200
	passphraseSetting = "GRANARY_PASSPHRASE=a passphrase for tests"
	// backupRunsKept is the argument of granary backup prune.
	backupRunsKept = 2
)

// backupFiles holds the content of each key.
type backupFiles map[string][]byte

// backupTest is the state of TestBackup on one file system.
type backupTest struct {
	*proctest.T
	rand     *rand.Rand
	source   *cluster.Cluster
	disk     *loopdisk.Disk
	files    backupFiles
	runs     map[int]backupFiles // the runs that must be restorable, by number
	duration map[string]time.Duration
}

// TestBackup kills each backup command at random moments. It cuts the power of the destination as often, and fills it.
// After each fault, the backup must pass its check, and every run that was not to be pruned must restore its files.
func TestBackup(test *testing.T) {
	t := proctest.Start(test)
	skipIfUnsupported(t, loopdisk.CheckSupport(powerCutFileSystems))
	for i, fileSystem := range powerCutFileSystems {
		t.Run(fileSystem, func(t *proctest.T) {
			b := &backupTest{
				T:        t,
				rand:     rand.New(rand.NewPCG(t.Seed, uint64(i))),
				disk:     newLoopDisk(t, filepath.Join(t.Dir, "disk"), fileSystem),
				source:   t.StartDev(t.Options(passphraseSetting)),
				files:    backupFiles{},
				runs:     map[int]backupFiles{},
				duration: map[string]time.Duration{},
			}
			b.injectFaults(i)
		})
	}
}

// injectFaults injects the faults whose numbers belong to one file system.
func (b *backupTest) injectFaults(first int) {
	b.send("PUT", "", nil)
	b.changeFiles(backupObjects)
	b.Get(b.runCommand(b.Context(), "create", "--new"))
	b.verifyRuns(true)

	commands := []string{"create", "prune", "init", "restore", "check"}
	for i := first; i < 2**faultCount; i += len(powerCutFileSystems) {
		command, cutsPower := commands[i%len(commands)], i >= *faultCount
		if cutsPower {
			command = []string{"create", "create", "prune"}[i%3]
		}
		switch command {
		case "init":
			b.killRecovery()
		case "restore":
			b.killRestores()
		default:
			b.interruptWriter(command, cutsPower)
		}
	}
	b.fillDestination()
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
func (b *backupTest) interruptCommand(cutsPower bool, command string, flags ...string) bool {
	running, kill := context.WithCancel(b.Context())
	defer kill()
	delay, ended := b.randomMoment(command), make(chan error, 1)
	go func() {
		_, err := b.runCommand(running, command, flags...)
		ended <- err
	}()
	b.Sleep(delay)
	if cutsPower {
		b.Must(b.disk.CutPower())
	}
	kill()
	result := <-ended
	b.Logf("%s after %v (power cut: %v): finished: %v", command, delay.Round(time.Millisecond), cutsPower,
		result == nil)
	if cutsPower {
		b.Must(b.disk.Unmount(b.Context()))
		b.Must(b.disk.Mount())
	} else if result != nil && strings.Contains(result.Error(), "exit status") {
		b.Fatal(result)
	}
	return result == nil
}

func (b *backupTest) send(method, key string, body []byte) {
	conn := lights3.Conn{Cluster: b.source}
	defer conn.Close()
	b.Get(conn.Send(lights3.Request{Method: method, Path: "/" + backupBucket + "/" + key, Body: body}))
}

// changeFiles overwrites some objects, of which one is large.
func (b *backupTest) changeFiles(count int) {
	for _, i := range append(b.rand.Perm(backupObjects)[:count], backupObjects) {
		content := make([]byte, b.rand.IntN(20_000)+i/backupObjects*(24<<20))
		rand.NewChaCha8([32]byte(fmt.Appendf(nil, "%32d", b.rand.Uint64()))).Read(content)
		b.files[fmt.Sprint(i)] = content
		b.send("PUT", fmt.Sprint(i), content)
	}
}

// addRun changes some files, and backs them up without a fault.
func (b *backupTest) addRun() {
	b.changeFiles(10)
	b.Get(b.runCommand(b.Context(), "create"))
	b.recordNewRun(true)
}

func (b *backupTest) interruptWriter(command string, cutsPower bool) {
	var flags []string
	switch command {
	case "create":
		b.changeFiles(10)
	case "prune":
		flags = []string{"--keep", fmt.Sprint(backupRunsKept)}
		b.addRun()
		for len(b.runs) > backupRunsKept {
			delete(b.runs, slices.Min(slices.Collect(maps.Keys(b.runs))))
		}
	}
	finished := b.interruptCommand(cutsPower, command, flags...)
	b.verifyRuns(finished && command == "create")
}

// recordNewRun adds the newest run to b.runs, if it is new.
func (b *backupTest) recordNewRun(mustBeNew bool) {
	var listed []struct{ Run int }
	b.Must(json.Unmarshal([]byte(b.Get(b.runCommand(b.Context(), "list", "--json"))), &listed))
	if len(listed) == 0 {
		b.Fatal("no run is listed")
	}
	if newest := listed[len(listed)-1].Run; b.runs[newest] == nil {
		b.runs[newest] = maps.Clone(b.files)
	} else if mustBeNew {
		b.Fatal("a run that has succeeded is not listed")
	}
}

func (b *backupTest) verifyRuns(hasNewRun bool) {
	b.Get(b.runCommand(b.Context(), "check"))
	b.recordNewRun(hasNewRun)
	for number := range b.runs {
		b.verifyRun(number)
	}
}

func (b *backupTest) restoredFolder() string { return filepath.Join(b.Dir, "restored") }

func (b *backupTest) verifyRun(number int) {
	b.Get(b.runCommand(b.Context(), "restore", "--at", fmt.Sprint(number), "--to", b.restoredFolder()))
	b.compareRun(number, func(key string) ([]byte, error) {
		return os.ReadFile(filepath.Join(b.restoredFolder(), backupBucket, key))
	})
	b.Must(os.RemoveAll(b.restoredFolder()))
}

func (b *backupTest) compareRun(number int, read func(key string) ([]byte, error)) {
	for key, want := range b.runs[number] {
		if !bytes.Equal(b.Get(read(key)), want) {
			b.Fatalf("the restored file %s of run %d differs", key, number)
		}
	}
}

func (b *backupTest) newestRun() int { return slices.Max(slices.Collect(maps.Keys(b.runs))) }

func (b *backupTest) compareCluster(c *cluster.Cluster) {
	conn := lights3.Conn{Cluster: c}
	defer conn.Close()
	b.compareRun(b.newestRun(), func(key string) ([]byte, error) {
		return conn.Send(lights3.Request{Method: "GET", Path: "/" + backupBucket + "/" + key})
	})
}

// killRestores kills a restore to a directory and one into the emptied bucket, and repeats both.
func (b *backupTest) killRestores() {
	b.interruptCommand(false, "restore", "--to", b.restoredFolder())
	b.verifyRun(b.newestRun())
	for key := range b.files {
		b.send("DELETE", key, nil)
	}
	b.interruptCommand(false, "restore")
	b.Get(b.runCommand(b.Context(), "restore"))
	b.files = maps.Clone(b.runs[b.newestRun()])
	b.compareCluster(b.source)
}

// killRecovery kills granary init --from together with its node, later each time, until the node serves clients.
func (b *backupTest) killRecovery() {
	ctx, opts := b.Context(), b.Options(passphraseSetting)
	c := b.Own(cluster.StartWithoutCluster(ctx, opts, b.source.Key))
	n := c.Nodes[0]
	for delay := b.randomMoment("restore"); delay < time.Minute; delay += delay / 3 {
		running, kill := context.WithTimeout(ctx, delay)
		_, result := n.RunCommand(running, "init", "--from", b.destination(), "--zone", n.Zone)
		kill()
		b.Logf("init --from after %v: finished: %v", delay.Round(time.Millisecond), result == nil)
		b.Must(n.Kill(ctx))
		b.Must(n.Start())
		b.Must(n.WaitAdmin(ctx))
		// The command may have been killed after its last request, and is then refused.
		if result == nil || strings.Contains(result.Error(), "already belongs") {
			b.Must(n.WaitReady(ctx))
			b.compareCluster(c)
			b.Must(c.Close())
			b.Must(os.RemoveAll(opts.Folder))
			return
		} else if strings.Contains(result.Error(), "exit status") {
			b.Fatal(result)
		}
	}
	b.Fatal("the restore does not finish")
}

// fillDestination checks that a run fails on a full disk without harm, and succeeds once there is space.
func (b *backupTest) fillDestination() {
	filler := b.Own(os.Create(filepath.Join(b.disk.MountPoint, "filler")))
	size := int64(0)
	for unix.Fallocate(int(filler.Fd()), 0, size, 1<<20) == nil {
		size += 1 << 20
	}
	b.Must(filler.Truncate(size - b.rand.Int64N(20<<20)))
	b.changeFiles(10)
	if _, err := b.runCommand(b.Context(), "create"); err == nil || !strings.Contains(err.Error(), "no space") {
		b.Fatalf("a run to a full disk ended with: %v", err)
	}
	b.verifyRuns(false)
	b.Must(filler.Truncate(0))
	b.addRun()
	b.verifyRun(b.newestRun())
}
