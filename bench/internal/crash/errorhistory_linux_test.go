package crash

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"granary/bench/cluster"
	"granary/bench/internal/diskmodel"
	"granary/bench/internal/harddisk"
)

// A history ends once effectiveFaults faults have each failed a request. It draws at most faultsMax.
const effectiveFaults, faultsMax = 2, 30

// errorHistory is the state of one history of TestErrors.
type errorHistory struct {
	historyOptions
	// rand draws the settings and the steps. A choice that depends on the state of the node uses forkRand, so that it
	// does not change the later ones.
	rand   *rand.Rand
	counts map[string]int // see historyResult

	disk     *diskmodel.Disk
	dataArea []diskmodel.Range // the free space of the new file system
	fault    diskmodel.Fault   // zero while the drive works
	node     *cluster.Node
	load     *Load

	interruptedWrites sync.WaitGroup // see interruptNode
}

// runErrorHistory runs the history of o.Seed on a new file system.
func runErrorHistory(ctx context.Context, o historyOptions) (result historyResult, err error) {
	h := &errorHistory{
		historyOptions: o,
		rand:           rand.New(rand.NewPCG(o.Seed, 0)),
		counts:         map[string]int{},
		node:           &cluster.Node{},
	}
	if err := h.createDisk(ctx); err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, h.disk.Close()) }()

	failure := h.createNode(ctx)
	if failure == nil {
		failure = h.runFaults(ctx)
	}
	if err := errors.Join(h.setFault(diskmodel.Fault{}), h.node.Kill(context.WithoutCancel(ctx))); err != nil {
		return result, errors.Join(failure, err)
	}

	damage, err := h.disk.CheckFileSystem()
	if damage != "" {
		result.Damage = fmt.Sprintf("the result of the history: %s\n%s", describeOutcome(failure), damage)
		return result, nil
	}
	return historyResult{Counts: h.counts}, errors.Join(failure, err)
}

func (h *errorHistory) forkRand() *rand.Rand { return rand.New(rand.NewPCG(h.rand.Uint64(), 0)) }

// drawSetting reports whether the history has a setting, which one in n histories have.
func (h *errorHistory) drawSetting(name string, n int) bool {
	isSet := h.rand.IntN(n) == 0
	if isSet {
		h.Logf("with %s", name)
		h.counts["histories with "+name]++
	}
	return isSet
}

func (h *errorHistory) createDisk(ctx context.Context) (err error) {
	fileSystem := diskmodel.Ext4
	if h.drawSetting("XFS instead of ext4", 2) {
		fileSystem = diskmodel.XFS
	}
	image := filepath.Join(h.Folder, "image")
	if err := diskmodel.Format(image, fileSystem, 2); err != nil {
		return err
	}
	h.disk, err = diskmodel.Mount(ctx, image, h.Folder, fileSystem, func(dir string) *exec.Cmd {
		return exec.Command("/proc/self/exe", harddisk.DeviceCommand, "-image", image, "-dir", dir)
	})
	return err
}

// drawNodeOptions chooses the configuration of the node, and which of its directories are on the failing drive.
func (h *errorHistory) drawNodeOptions(ctx context.Context) (cluster.Options, error) {
	opts := cluster.Options{Binary: h.Binary, Folder: h.disk.Dir, LogFolder: h.Folder}
	if h.drawSetting("only the blocks on the failing drive", 6) {
		opts.Folder = h.Folder
		opts.Env = append(opts.Env, "GRANARY_DATA_DISKS="+filepath.Join(h.disk.Dir, "blocks"))
	} else if h.drawSetting("only the metadata on the failing drive", 6) {
		opts.Env = append(opts.Env, "GRANARY_DATA_BLOCK_DIR="+filepath.Join(h.Folder, "blocks"))
	}

	var switches []string // a binary without failpoints ignores them
	if h.drawSetting("constant snapshots and compactions", 3) {
		opts.Env = append(opts.Env, "GRANARY_METADATA_SNAPSHOT_EVERY=1s")
		switches = append(switches, `bolt/force-compaction=return("yes")`, `pack/force-compaction=return("yes")`)
	}
	if h.drawSetting("block files instead of packs", 8) {
		switches = append(switches, `diskfs/no-packs=return("yes")`)
	}
	opts.Env = append(opts.Env, "GO_FAILPOINTS="+strings.Join(switches, ";"))

	if !h.drawSetting("encryption", 2) {
		return opts, nil
	}
	key, err := cluster.RunStandalone(ctx, opts, "config", "keygen")
	if err != nil {
		return opts, err
	}
	keyFile := filepath.Join(h.Folder, "encryption.key")
	opts.Env = append(opts.Env, "GRANARY_ENCRYPTION_KEY_FILE="+keyFile)
	return opts, os.WriteFile(keyFile, []byte(key), 0o600)
}

// createNode starts a node, and gives it files of every kind.
func (h *errorHistory) createNode(ctx context.Context) (err error) {
	if err := h.disk.SetDelays(false); err != nil {
		return err
	}
	if h.dataArea, err = h.disk.LocateFreeSpace(); err != nil {
		return err
	}
	opts, err := h.drawNodeOptions(ctx)
	if err != nil {
		return err
	}
	c, err := cluster.StartFirstNode(ctx, opts, 1)
	if err != nil {
		return err
	}
	h.node = c.Nodes[0]
	if err := c.CreateDefaultKey(ctx); err != nil {
		return err
	}
	if h.load, err = NewLoad(ctx, c, h.Seed, 0); err != nil {
		return err
	}

	if err := h.writeObjects(ctx, h.forkRand(), 4*writesPerStep); err != nil {
		return err
	}
	if _, err := h.node.RunCommand(ctx, "snapshot", "create"); err != nil {
		return err
	}
	if err := h.writeObjects(ctx, h.forkRand(), writesPerStep); err != nil {
		return err
	}
	return h.disk.SetDelays(h.drawSetting("the delays of a hard disk", 6))
}

// runFaults runs the faults of the history, and then the final checks.
func (h *errorHistory) runFaults(ctx context.Context) error {
	for drawn, effective := 0, 0; effective < effectiveFaults; drawn++ {
		if drawn == faultsMax {
			return fmt.Errorf("only %d of %d faults have failed a request", effective, drawn)
		}
		isEffective, err := h.runFault(ctx)
		if err != nil {
			return err
		}
		if isEffective {
			effective++
		}
		if err := h.checkRecovery(ctx); err != nil {
			return err
		}
	}

	// Until now, the page cache may have hidden what the drive lacks.
	if err := h.runStep(ctx, h.forkRand(), pickOne(h.rand, remountStep, powerCutStep)); err != nil {
		return err
	}
	report, checkErr := h.node.RunCommand(ctx, "check", "--blocks")
	if err := h.checkService(ctx, h.forkRand()); err != nil {
		return fmt.Errorf("objects are lost or unavailable after the final remount: %w", err)
	}
	if checkErr != nil {
		return fmt.Errorf("every object is readable, but: %w\n%s", checkErr, report)
	}
	h.counts["acknowledged operations"] = countOps(h.load.recorder).ok
	return h.load.checkBucketUsage(ctx)
}

// runFault makes the drive fail during some steps, and reports whether any request has failed.
func (h *errorHistory) runFault(ctx context.Context) (isEffective bool, err error) {
	if h.rand.IntN(4) == 0 {
		if err := h.runStep(ctx, h.forkRand(), pickOne(h.rand, endingSteps...)); err != nil {
			return false, err
		}
	}
	target, fault, err := h.drawFault(h.forkRand())
	if err != nil {
		return false, err
	}
	h.Logf("the drive fails %v in %s (skip %d, limit %d): %.80s", fault.Operations, target, fault.Skip, fault.Limit,
		fmt.Sprint(fault.Ranges))
	if err := h.setFault(fault); err != nil {
		return false, err
	}

	errorsBefore := h.counts[driveErrorsCount]
	if err := h.runSteps(ctx, h.forkRand(), drawFaultSteps(h.forkRand(), fault.Operations)...); err != nil {
		return false, err
	}
	isEffective = h.counts[driveErrorsCount] > errorsBefore
	if isEffective {
		h.counts["faults in "+target]++
		h.counts["faults of "+fault.Operations.String()]++
	}
	h.Logf("the drive works again")
	return isEffective, h.setFault(diskmodel.Fault{})
}

func (h *errorHistory) setFault(f diskmodel.Fault) error {
	h.fault = f
	return h.disk.SetFault(f)
}

// checkRecovery checks that the node serves all objects after a fault. It does as little for that as possible, because
// a restart or a remount would discard the state that the fault has left behind.
func (h *errorHistory) checkRecovery(ctx context.Context) error {
	r := h.forkRand()
	if h.node.Running() {
		if h.checkService(ctx, r) == nil {
			return nil
		}
		if err := h.runStep(ctx, r, stopStep); err != nil {
			return err
		}
	}

	var failure error
	fileSystemErr := h.probeWrite()
	if fileSystemErr == nil {
		failure = h.checkService(ctx, r)
		if failure == nil {
			return nil
		}
		// A file system can also stop some time after the error that makes it do so.
		fileSystemErr = cmp.Or(h.probeWrite(), h.probeReads())
	}

	if fileSystemErr != nil {
		h.Logf("  the file system has not recovered: %v", fileSystemErr)
		h.counts["remounts that the file system needed"]++
	}
	if err := h.runStep(ctx, r, remountStep); err != nil {
		return err
	}
	if err := h.checkService(ctx, r); err != nil {
		return fmt.Errorf("objects are lost or unavailable, although the drive works and has been remounted: %w", err)
	}
	if fileSystemErr == nil {
		return fmt.Errorf("no data is lost, but the node did not recover without a remount: %w", failure)
	}
	return nil
}

// probeWrite fails if the file system has shut down or become read-only.
func (h *errorHistory) probeWrite() error {
	f, err := os.CreateTemp(h.disk.Dir, "probe")
	if err != nil {
		return err
	}
	_, err = f.WriteString("probe")
	return errors.Join(err, f.Sync(), f.Close(), os.Remove(f.Name()))
}

// probeReads fails if the kernel still returns an I/O error for some file. If the first write to a part of a file has
// failed, ext4 of Linux 7.3 can do so until a remount, without asking the drive.
func (h *errorHistory) probeReads() error {
	files, _ := h.listFiles()
	for _, path := range files {
		if _, err := os.ReadFile(path); errors.Is(err, syscall.EIO) {
			return err
		}
	}
	return nil
}

// checkService starts the node if necessary, reads every key, checks all operations so far, and writes more objects.
func (h *errorHistory) checkService(ctx context.Context, r *rand.Rand) (err error) {
	defer func() { h.Logf("  verify: %s", describeOutcome(err)) }()
	if !h.node.Running() {
		if _, err := h.node.Restart(ctx); err != nil {
			return err
		}
	}
	since := h.load.recorder.NextEvent()
	if err := h.readObjects(ctx); err != nil {
		return err
	}
	if err := checkHistory(h.load.recorder, since); err != nil {
		return err
	}
	return h.writeObjects(ctx, r, writesPerStep)
}

func pickOne[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }
