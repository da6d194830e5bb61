package backup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/parallel"
	"granary/netsim"
	"granary/netsim/wan"
)

// lineTopology has a delay of 100 ms in each direction. Its parameter is the rate in Mbit/s.
const lineTopology = `name = "line"
between = {delay = "100ms"}
inside = {delay = "0.25ms"}
zone = [{name = "home", up = "%dMbit/s", down = "%[1]dMbit/s", queue = "200ms"}, {name = "provider"}]
node = [{name = "owner", zone = "home"}, {name = "store", zone = "provider"}]
`

// lineTrial is one command over an emulated line.
type lineTrial struct {
	command   string // precedes the destination
	megabits  int    // per second
	hasOutage bool

	fileBytes   int64
	transferred int64 // bytes of the packets that have arrived, in both directions
	seconds     float64
}

// measureLines runs its trials at the same time, because they mostly wait.
func (b *benchmark) measureLines(ctx context.Context) error {
	if err := wan.CheckPrivileges(); err != nil {
		b.addRow("Slow lines", "skipped: "+err.Error(), "")
		return nil
	}
	trials := []*lineTrial{
		{command: "init --from", megabits: 2}, {command: "init --from", megabits: 10},
		{command: "backup restore", megabits: 2}, {command: "backup restore", megabits: 10},
		{command: "init --from", megabits: 2, hasOutage: true}, {command: "init --from", megabits: 10, hasOutage: true},
		{command: "backup create", megabits: 2, hasOutage: true},
	}
	err := parallel.All(len(trials), func(i int) error { return b.runLineTrial(ctx, fmt.Sprint(i), trials[i]) })
	if err != nil {
		return err
	}

	for _, t := range trials {
		name := fmt.Sprintf("`%s` of %d MB at %d Mbit/s", t.command, t.fileBytes/1e6, t.megabits)
		if t.hasOutage {
			name += fmt.Sprintf(", with an outage of %v", b.outage)
		}
		b.addRow(name, fmt.Sprintf("%.0f s", t.seconds), "")
		traffic := float64(t.transferred) / float64(t.fileBytes)
		if t.command == "backup create" { // it sends the interrupted packs again
			b.addRow("Its traffic, relative to the files", fmt.Sprintf("%.3g", traffic), "")
			continue
		}
		b.addTarget("Its traffic, relative to the files", traffic, 1.2)

		const unusedName = "Share of the line that carries no files"
		unused := 1 - float64(t.fileBytes)*8/1e6/t.seconds/float64(t.megabits)
		if t.command == "backup restore" { // to a directory, it fetches one file at a time
			b.addRow(unusedName, fmt.Sprintf("%.3g", unused), "")
		} else if !t.hasOutage {
			b.addTarget(unusedName, unused, 0.2)
		}
	}
	return nil
}

// putMixedFiles writes videos, photos, documents and notes that fill the line for about four minutes, or for two if
// the trial has an outage.
func (t *lineTrial) putMixedFiles(source *cluster.Cluster) error {
	for size, perMegabit := range map[int64]int{16e6: 1, 3e6: 3, 100e3: 40, 4096: 200} {
		count := perMegabit * t.megabits
		if t.hasOutage {
			count /= 2
		}
		t.fileBytes += size * int64(count)
		if err := putObjects(source, fmt.Sprint(size), count, count, size); err != nil {
			return err
		}
	}
	return nil
}

func (b *benchmark) runLineTrial(ctx context.Context, folder string, t *lineTrial) error {
	// A node dies with the thread that started it, so another trial's router must not take over and end that thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	source, _, err := cluster.StartDev(ctx, b.options(b.granary, folder+"/source"))
	if err != nil {
		return err
	}
	defer source.Close()
	store, _, err := cluster.StartDev(ctx, b.options(b.granary, folder+"/store"))
	if err != nil {
		return err
	}
	defer store.Close()
	if err := errors.Join(t.putMixedFiles(source), createBucket(store, "vault")); err != nil {
		return err
	}

	env := append(source.Nodes[0].Env(), destinationEnv(store.Key)...)
	if t.command == "backup create" {
		return b.runOverLine(ctx, t, store, env, "--new")
	}
	_, err = measureCommand(ctx, env, b.granary, "backup", "create", "http://"+store.Nodes[0].S3+"/vault", "--new")
	if err != nil {
		return err
	}
	if t.command == "backup restore" {
		return b.runOverLine(ctx, t, store, env, "--to", filepath.Join(b.dir, folder, "files"))
	}
	target, err := cluster.StartWithoutCluster(ctx, b.options(b.granary, folder+"/target"), source.Key)
	if err != nil {
		return err
	}
	defer target.Close()
	return b.runOverLine(ctx, t, store, append(target.Nodes[0].Env(), destinationEnv(store.Key)...), "--zone", "z")
}

// runOverLine runs the command at one end of the line, and relays its connections to the store at the other. The
// command reaches its node through the admin socket.
func (b *benchmark) runOverLine(ctx context.Context, t *lineTrial, store *cluster.Cluster, env []string,
	flags ...string) error {
	topology, err := netsim.ParseTopology(fmt.Appendf(nil, lineTopology, t.megabits))
	if err != nil {
		return err
	}
	network, err := wan.StartNetwork(topology, wan.Options{})
	if err != nil {
		return err
	}
	defer network.Close()
	var listener net.Listener
	err = network.RunInNamespace("store", func() (err error) {
		listener, err = net.Listen("tcp", net.JoinHostPort(network.Nodes()[1].Addr.String(), "0"))
		return err
	})
	if err != nil {
		return err
	}
	defer listener.Close()
	go harness.RelayConnections(listener, store.Nodes[0].S3, 0)

	args := slices.Concat(strings.Fields(t.command), []string{"http://" + listener.Addr().String() + "/vault"}, flags)
	return parallel.All(2, func(task int) error {
		if task == 0 {
			return network.RunInNamespace("owner", func() error {
				s, err := measureCommand(ctx, env, b.granary, args...)
				t.seconds, t.transferred = s.seconds, network.Stats(false).Bytes
				fmt.Printf("Ended: %+v, error: %v\n", *t, err)
				return err
			})
		}
		if !t.hasOutage {
			return nil
		}
		return errors.Join(harness.Sleep(ctx, time.Minute), network.Cut("home", "provider"),
			harness.Sleep(ctx, b.outage), network.Heal("home", "provider"))
	})
}
