package load

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/parallel"
	"granary/bench/report"
)

// The suffixes of the measurements of a task.
const cpuTime, wallTime = ", CPU ms", ", wall ms"

// settleTime lets the servers finish the background work of a task.
const settleTime = 300 * time.Millisecond

// trial is the run of one suite on one system.
type trial struct {
	*settings
	report.Trial
	ctx     context.Context
	dir     string
	isLarge bool
	clients int // that run the operations of a task concurrently

	serverCPU []func() (time.Duration, error)
	closers   []func() error
}

// failure ends a trial from within a suite.
type failure struct{ error }

func check(err error) {
	if err != nil {
		panic(failure{err})
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func errorOf[T any](_ T, err error) error { return err }

// expect returns err, or an error if a result is not the right one.
func expect[T comparable](got, want T, err error) error {
	if err == nil && got != want {
		return fmt.Errorf("got %.100v, want %.100v", fmt.Sprint(got), fmt.Sprint(want))
	}
	return err
}

// run runs a suite, and stops its servers.
func (t *trial) run(suite func(*trial)) (err error) {
	defer func() {
		for _, stop := range t.closers {
			err = cmp.Or(err, stop())
		}
		if p := recover(); p != nil {
			f, ok := p.(failure)
			if !ok {
				panic(p)
			}
			t.Notef("the trial did not finish")
			err = fmt.Errorf("%s, %s: %w", t.Scenario, t.System, f.error)
		}
	}()
	check(os.MkdirAll(t.dir, 0o700))
	t.clients = 1
	suite(t)
	return nil
}

func (t *trial) isGranary() bool { return t.System == report.Current || t.System == report.Before }

// startStore starts a store of a system, whose CPU time counts from then on.
func (t *trial) startStore(system report.System, nodes int, o cluster.Options) *cluster.Cluster {
	o.Binary, o.Folder = *t.Binaries[system], filepath.Join(t.dir, fmt.Sprint("store", len(t.closers)))
	if t.cheapCPU {
		o.Env = append(o.Env, cluster.CheapProcessor)
	}
	if t.encrypted {
		o = must(o.WithEncryption(o.Folder + ".key"))
	}
	c := must(cluster.StartSystem(t.ctx, system, o, nodes))
	t.closers = append(t.closers, c.Close)
	t.serverCPU = append(t.serverCPU, func() (time.Duration, error) {
		if !c.Nodes[0].Running() {
			return 0, nil
		}
		usage, err := c.Usage()
		return usage.CPU, err
	})
	return c
}

// startForRequests starts the store of a suite of single requests.
func (t *trial) startForRequests(o cluster.Options) *cluster.Cluster {
	if !t.isLarge {
		return t.startStore(t.System, 1, o)
	}
	t.clients = 16
	return t.startStore(t.System, 3, o)
}

// settledCPU pauses, and returns the CPU time of the servers and of all commands that have ended.
func (t *trial) settledCPU() time.Duration {
	check(harness.Sleep(t.ctx, settleTime))
	var commands syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_CHILDREN, &commands))
	sum := time.Duration(commands.Utime.Nano() + commands.Stime.Nano())
	for _, read := range t.serverCPU {
		sum += must(read())
	}
	return sum
}

// measure records the mean cost of the n operations of a task. Clients in this process do not count.
func (t *trial) measure(task string, n int, op func(i int) error) {
	before, began := t.settledCPU(), time.Now()
	if err := parallel.Workers(t.clients, n, op); err != nil {
		check(fmt.Errorf("%s: %w", task, err))
	}
	elapsed := time.Since(began)
	t.RecordAll(report.Values{
		task + cpuTime:  report.Millis(t.settledCPU()-before) / float64(n),
		task + wallTime: report.Millis(elapsed) / float64(n),
	})
}

// recordMemory records the sum of the nodes' peak memory, which includes mapped files.
func (t *trial) recordMemory(c *cluster.Cluster) {
	t.Record("peak memory, MB", float64(must(c.Usage()).PeakRSS)/1e6)
}

// command returns an operation that runs a program in the trial's directory.
func (t *trial) command(env []string, line ...string) func(int) error {
	return func(int) error {
		cmd := exec.CommandContext(t.ctx, line[0], line[1:]...)
		cmd.Dir, cmd.Env = t.dir, append(env, "HOME="+t.dir, "XDG_CACHE_HOME="+t.dir)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%v: %w: %s", line, err, out)
		}
		return nil
	}
}

// random returns a stream that depends only on the seed and its arguments.
func (t *trial) random(name string, i int) *rand.ChaCha8 {
	var key [32]byte
	copy(key[:], fmt.Sprint(t.seed, " ", i, name))
	return rand.NewChaCha8(key)
}

func (t *trial) randomBytes(name string, i, size int) []byte {
	data := make([]byte, size)
	_, _ = t.random(name, i).Read(data) // it never fails
	return data
}
