package crash

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"granary/bench/content"
	"granary/bench/internal/diskmodel"
	"granary/bench/internal/harness"
	"granary/bench/parallel"
	"granary/sim/check"
)

const (
	// historyKeys is the number of keys that a history of disk errors uses.
	historyKeys = 80
	// writesPerStep is the number of uploads and deletions in one step.
	writesPerStep = 12
	// Objects of these sizes in bytes are stored in the tree, in a value file and in a block.
	treeObjectSize  = 1400
	valueObjectSize = 8000
	blockObjectSize = 50_000
	// stepTimeout is how long a step waits for the node, which need not answer while its drive fails.
	stepTimeout = 15 * time.Second
	// driveErrorsCount is a key of historyResult.Counts.
	driveErrorsCount = "requests that the drive failed"
)

// historyStep is something that a client, the owner or the machine does in a history of disk errors.
type historyStep struct {
	name string
	// needsNode starts the node first if it is not running, as systemd would. If that fails, the step is skipped.
	needsNode bool
	// act returns the node's own errors. They are only logged, since anything may fail while the drive does.
	act func(h *errorHistory, ctx context.Context, r *rand.Rand) error
	// ending is the event, such as a kill or a power cut, that follows the step. The zero value means none.
	ending stepEnding
}

type stepEnding int

const (
	endWithKill stepEnding = iota + 1
	endWithRemount
	endWithPowerCut
)

var (
	startStep    = historyStep{name: "start", act: (*errorHistory).startNode}
	writeStep    = historyStep{name: "write and delete", needsNode: true, act: (*errorHistory).writeSomeObjects}
	readStep     = historyStep{name: "read", needsNode: true, act: (*errorHistory).readWithColdCache}
	waitStep     = historyStep{name: "wait for jobs", needsNode: true, act: (*errorHistory).waitForJobs}
	checkStep    = historyStep{name: "stop and check", act: (*errorHistory).stopAndCheck, ending: endWithKill}
	stopStep     = historyStep{name: "stop", act: (*errorHistory).stopNode, ending: endWithKill}
	killStep     = historyStep{name: "kill", act: (*errorHistory).interruptNode, ending: endWithKill}
	remountStep  = historyStep{name: "stop and remount", act: (*errorHistory).stopNode, ending: endWithRemount}
	powerCutStep = historyStep{name: "power cut", act: (*errorHistory).interruptNode, ending: endWithPowerCut}
	evictStep    = historyStep{name: "evict the page cache", act: (*errorHistory).evictCache}
	snapshotStep = newCommandStep("snapshot create")
	discardStep  = newCommandStep("lost discard --yes")

	// endingSteps leave the node stopped.
	endingSteps = []historyStep{stopStep, stopStep, killStep, killStep, checkStep, remountStep, powerCutStep}
)

func newCommandStep(line string) historyStep {
	return historyStep{
		name:      line,
		needsNode: true,
		act: func(h *errorHistory, ctx context.Context, _ *rand.Rand) error {
			_, err := h.node.RunCommand(ctx, strings.Fields(line)...)
			return err
		},
	}
}

// drawFaultSteps returns the steps during a fault. Those that provoke its errors come first.
func drawFaultSteps(r *rand.Rand, failing diskmodel.Operations) (steps []historyStep) {
	if failing&diskmodel.Reads != 0 {
		steps = append(steps, pickOne(r, evictStep, readStep))
	}
	if failing != diskmodel.Reads {
		steps = append(steps, pickOne(r, writeStep, writeStep, snapshotStep, waitStep))
	}

	activities := [][]historyStep{
		{writeStep},
		{waitStep},
		{snapshotStep},
		{readStep, waitStep, discardStep},
		{newCommandStep("scrub start"), waitStep, discardStep},
		{newCommandStep("verify --full --wait"), discardStep},
	}
	for range r.IntN(3) {
		steps = append(steps, pickOne(r, activities...)...)
	}
	for range pickOne(r, 0, 1, 1, 2, 3) {
		steps = append(steps, pickOne(r, endingSteps...))
		if failing&diskmodel.Reads != 0 {
			steps = append(steps, evictStep)
		}
		steps = append(steps, startStep)
		if r.IntN(2) == 0 {
			steps = append(steps, pickOne(r, activities...)...)
		}
	}
	if r.IntN(2) == 0 {
		steps = append(steps, pickOne(r, stopStep, killStep, remountStep, powerCutStep))
	}
	return steps
}

// runSteps runs and logs steps. It returns only errors of the test's machinery.
func (h *errorHistory) runSteps(ctx context.Context, r *rand.Rand, steps ...historyStep) error {
	restartsLeft := 3
	for _, step := range steps {
		if step.needsNode && !h.node.Running() && restartsLeft > 0 {
			restartsLeft--
			if err := h.runStep(ctx, r, startStep); err != nil {
				return err
			}
		}
		if step.needsNode && !h.node.Running() {
			continue
		}
		if err := h.runStep(ctx, r, step); err != nil {
			return err
		}
	}
	return nil
}

func (h *errorHistory) runStep(ctx context.Context, r *rand.Rand, step historyStep) error {
	before, err := h.disk.ReadCounters()
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	outcome := step.act(h, limited, r)
	after, err := h.disk.ReadCounters()
	if err != nil {
		return err
	}

	driveErrors := int(after.Since(before).Errors)
	h.counts[driveErrorsCount] += driveErrors
	h.counts["steps: "+step.name]++
	h.Logf("  %s (%d I/O errors): %s", step.name, driveErrors, describeOutcome(outcome))
	if step.ending == 0 {
		return ctx.Err()
	}
	return h.endNode(ctx, step.ending)
}

// endNode kills the node unless it has exited, and remounts the file system if the ending asks for that. The fault
// pauses for the mount itself.
func (h *errorHistory) endNode(ctx context.Context, ending stepEnding) error {
	if ending == endWithPowerCut {
		noPower := diskmodel.Fault{Operations: diskmodel.Writes, Ranges: []diskmodel.Range{diskmodel.WholeDisk}}
		if err := h.disk.SetFault(noPower); err != nil {
			return err
		}
	}
	if err := h.node.Kill(ctx); err != nil {
		return err
	}
	h.interruptedWrites.Wait()
	if ending == endWithKill {
		return nil
	}
	if err := h.disk.DropCache(); err != nil {
		return err
	}
	return h.disk.SetFault(h.fault)
}

func describeOutcome(err error) string {
	if err == nil {
		return "ok"
	}
	line, _, _ := strings.Cut(err.Error(), "\n")
	return fmt.Sprintf("%.250s", line)
}

func (h *errorHistory) startNode(ctx context.Context, _ *rand.Rand) error {
	_, err := h.node.Restart(ctx)
	if !h.node.Running() {
		return h.describeExit()
	}
	return err
}

func (h *errorHistory) stopNode(ctx context.Context, _ *rand.Rand) error {
	if !h.node.Running() {
		return nil
	}
	err := h.node.Stop(ctx)
	if h.node.ExitCode() > 0 {
		return h.describeExit()
	}
	return err
}

// describeExit returns the exit code of the node, with its last message.
func (h *errorHistory) describeExit() error {
	log := h.node.LogTail(30)
	message := log[strings.LastIndex(log, "\n    granary")+1:]
	return fmt.Errorf("exit code %d: %s", h.node.ExitCode(), strings.TrimSpace(message))
}

func (h *errorHistory) stopAndCheck(ctx context.Context, r *rand.Rand) error {
	stopErr := h.stopNode(ctx, r)
	_, err := h.node.RunCommand(ctx, "check", "--blocks")
	return errors.Join(err, stopErr)
}

// interruptNode sends SIGKILL in the middle of some writes, or of a start if the node is not running.
func (h *errorHistory) interruptNode(ctx context.Context, r *rand.Rand) error {
	delay := time.Duration(r.Int64N(int64(200 * time.Millisecond)))
	if h.node.Running() {
		h.interruptedWrites.Go(func() { _ = h.writeSomeObjects(ctx, r) }) // the recorder has their outcomes
		delay /= 4
	} else if err := h.node.Start(); err != nil {
		return err
	}
	return errors.Join(harness.Sleep(ctx, delay), h.node.Signal(syscall.SIGKILL))
}

// waitForJobs outlasts the interval of the maintenance of packs.
func (h *errorHistory) waitForJobs(ctx context.Context, _ *rand.Rand) error {
	if h.node.WaitExit(ctx, 3*time.Second) {
		return h.describeExit()
	}
	return nil
}

func (h *errorHistory) writeSomeObjects(ctx context.Context, r *rand.Rand) error {
	return h.writeObjects(ctx, r, writesPerStep)
}

// writeObjects uploads or deletes n objects.
func (h *errorHistory) writeObjects(ctx context.Context, r *rand.Rand, n int) error {
	keys := r.Perm(historyKeys)
	sizes := make([]int64, n)
	for i := range sizes {
		sizes[i] = pickOne[int64](r, treeObjectSize, valueObjectSize, valueObjectSize, blockObjectSize, blockObjectSize)
	}
	repeated := h.drawRepeatedContents(r)

	return h.sendRequests(n, 3, func(w *worker, i int) error {
		switch key := keyName(keys[i]); {
		case i >= n-len(repeated):
			return w.putContent(ctx, 0, key, repeated[n-1-i])
		case i%6 == 5:
			return w.remove(ctx, 0, key)
		default:
			return w.put(ctx, 0, key, sizes[i])
		}
	})
}

// drawRepeatedContents returns some blocks to upload again: the first ones that have not been acknowledged, as a client
// would retry them, and a random one. The node must not rely on a copy that its drive has failed to store, nor lose the
// copy that it has while it writes another.
func (h *errorHistory) drawRepeatedContents(r *rand.Rand) []content.Content {
	var acknowledged, pending []content.Content
	for _, op := range h.load.recorder.Snapshot().Ops {
		c := content.Content{ID: uint64(op.Value), Size: op.Size}
		switch {
		case op.Kind != check.Put || op.Size != blockObjectSize:
		case op.Outcome == check.OK:
			acknowledged = append(acknowledged, c)
			pending = slices.DeleteFunc(pending, func(other content.Content) bool { return other == c })
		default:
			pending = append(pending, c)
		}
	}
	if len(acknowledged) == 0 {
		return nil
	}
	return append(pending[:min(len(pending), 3)], pickOne(r, acknowledged...))
}

func (h *errorHistory) readObjects(ctx context.Context) error {
	return h.sendRequests(historyKeys, 8, func(w *worker, i int) error { return w.get(ctx, 0, keyName(i)) })
}

// sendRequests sends n requests from several clients, even if some of them fail.
func (h *errorHistory) sendRequests(n, clients int, send func(w *worker, i int) error) error {
	errs := make([]error, n)
	_ = parallel.Workers(clients, n, func(i int) error {
		errs[i] = send(h.load.newWorker(i%clients), i)
		return nil
	})
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(errs) > 0 {
		return fmt.Errorf("%d of %d requests failed, such as %w", len(errs), n, errs[0])
	}
	return nil
}

func (h *errorHistory) readWithColdCache(ctx context.Context, r *rand.Rand) error {
	evictErr := h.evictCache(ctx, r)
	return errors.Join(h.readObjects(ctx), evictErr)
}

// evictCache drops the clean pages of the drive's files, as a shortage of memory would.
func (h *errorHistory) evictCache(context.Context, *rand.Rand) (err error) {
	if h.node.Running() {
		err = evictMappedFiles(h.node.PID(), h.disk.Dir)
	}
	files, _ := h.listFiles()
	for _, path := range files {
		if f, openErr := os.Open(path); openErr == nil {
			err = errors.Join(err, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
		}
	}
	return err
}

// evictMappedFiles drops the pages that a process has mapped from files below dir, which fadvise leaves alone.
func evictMappedFiles(pid int, dir string) error {
	mappings, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		return err
	}
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return os.NewSyscallError("pidfd_open", err)
	}
	defer unix.Close(process)

	for line := range strings.Lines(string(mappings)) {
		if !strings.Contains(line, dir) {
			continue
		}
		var start, end uintptr
		if _, err := fmt.Sscanf(line, "%x-%x", &start, &end); err != nil {
			return err
		}
		region := unix.RemoteIovec{Base: start, Len: int(end - start)}
		_, _, errno := unix.Syscall6(unix.SYS_PROCESS_MADVISE, uintptr(process), uintptr(unsafe.Pointer(&region)), 1,
			unix.MADV_PAGEOUT, 0, 0)
		if errno != 0 {
			return os.NewSyscallError("process_madvise", errno)
		}
	}
	return nil
}
