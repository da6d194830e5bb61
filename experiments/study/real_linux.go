package study

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/pelletier/go-toml/v2"

	"granary/bench/cluster"
	"granary/bench/report"
	"granary/core/s3/auth"
	"granary/netsim"
	"granary/netsim/wan"
	"granary/sim/fault"
	"granary/sim/testbed"
)

var realSystems = map[string]report.System{
	granary:      report.Current,
	earlierBuild: report.Before,
	garage:       report.Garage,
	minio:        report.MinIO,
}

// prepareRealMode checks the privileges and the binaries, and describes them and the machine for the report.
func (s *study) prepareRealMode(ctx context.Context) (description string, err error) {
	if err := wan.CheckPrivileges(); err != nil {
		return "", err
	}
	if path := s.Programs["wan"]; path != "" {
		if _, err := os.Stat(path); err != nil {
			return "", fmt.Errorf("the emulator of -wan: %w", err)
		}
	}
	binaries := map[report.System]*string{}
	for _, v := range s.variants {
		if (v.open != nil || s.Programs["wan"] == "") && !isInitialized.Load() {
			return "", errors.New("real processes start this program again, so it must first call study.Init")
		}
		if name := v.System.Program; name != "" {
			if _, err := os.Stat(s.Programs[name]); err != nil {
				return "", fmt.Errorf("name the %s binary with -%[1]s FILE: %w", name, err)
			}
			binaries[realSystems[name]] = new(s.Programs[name])
		}
	}
	programs, err := cluster.IdentifyPrograms(ctx, binaries, "")
	if err != nil {
		return "", err
	}
	description = "Real processes,"
	for _, system := range slices.Sorted(maps.Keys(programs)) {
		description += fmt.Sprintf(" with %s %s,", system, programs[system].Version)
	}
	machine, err := report.DescribeMachine(ctx, os.TempDir())
	return fmt.Sprintf("%s on one machine (%s)", description, machine), err
}

// processes is a target that consists of real processes on an emulated network.
type processes struct {
	*variant
	ctx      context.Context
	start    time.Time
	emulator *cluster.Emulator
	cluster  *cluster.Cluster
	clients  []*http.Client          // by node
	echoes   map[string]*net.UDPConn // the sockets that answer pings, by node name
	// stopFaults stops the timer of the faults, and returns its error. It is nil until the plan has started.
	stopFaults func() error
}

// runProcesses performs one run on a new network and cluster.
func (s *study) runProcesses(ctx context.Context, v *variant, seed uint64) (r *run, err error) {
	p := &processes{variant: v, ctx: ctx, start: time.Now()}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	err = cluster.WithTempFolder(false, func(folder string) (err error) {
		defer func() { err = errors.Join(err, p.close(), cluster.CheckPanicsIn(folder)) }()
		emulator := s.Programs["wan"]
		if emulator == "" {
			emulator = filepath.Join(folder, emulatorName)
			if err := os.Symlink(self, emulator); err != nil {
				return err
			}
		}
		if err := p.startNetwork(emulator, folder, seed); err != nil {
			return fmt.Errorf("start the network: %w", err)
		}
		if err := p.startCluster(cmp.Or(s.Programs[v.System.Program], self), folder); err != nil {
			return fmt.Errorf("start the cluster: %w", err)
		}
		p.sleep(settleTime)
		if _, err := p.emulator.Stats(true); err != nil {
			return err
		}
		if r, err = measure(ctx, p, v, seed); err != nil {
			return err
		}
		stats, err := p.emulator.Stats(false)
		r.Lateness = stats.Errors.Quantile(990)
		return err
	})
	return r, err
}

// startNetwork starts the emulator with the TCP settings of an untuned Linux host.
func (p *processes) startNetwork(wanBinary, folder string, seed uint64) (err error) {
	topology, err := p.copyTopology(folder)
	if err != nil {
		return err
	}
	// As in the simulator, a link drops packets only if the topology limits its queue.
	p.emulator, err = cluster.StartEmulator(wanBinary, topology, "-seed", fmt.Sprint(seed), "-queue", "1m",
		"-sysctl", "net.ipv4.tcp_congestion_control=reno", "-sysctl", "net.ipv4.tcp_slow_start_after_idle=1",
		"-sysctl", "net.ipv4.tcp_wmem=4096 16384 4194304", "-sysctl", "net.ipv4.tcp_rmem=4096 131072 6291456")
	if err != nil {
		return err
	}
	if err := cmp.Or(p.emulator.HoldRates(), p.startEchoes()); err != nil {
		return err
	}
	isBystander := func(n wan.NodeInfo) bool { return slices.Contains(p.bystanders, n.Name) }
	p.emulator.Places = slices.DeleteFunc(p.emulator.Places, isBystander)
	p.emulator.Gateways = p.System.Gateways
	return p.emulator.SelectCongestionControl("cubic")
}

// copyTopology writes the merged topology for the emulator, with its traces in their relative places, and returns the
// path. As in the simulator, the stores of the testbed get an open port in every zone.
func (p *processes) copyTopology(folder string) (path string, err error) {
	files, document := maps.Clone(p.Inputs), object{}
	text, isFile := files[p.topologyName]
	if !isFile {
		text, err = netsim.PresetText(p.topologyName)
	}
	if err := cmp.Or(err, toml.Unmarshal(text, &document)); err != nil {
		return "", err
	}
	for _, zone := range listEntries(document["zone"]) {
		if !p.System.speaksS3() {
			delete(zone, "nat")
		}
	}
	files[p.topologyName], err = toml.Marshal(document)
	for path, data := range files {
		copied := filepath.Join(folder, "inputs", path)
		err = cmp.Or(err, os.MkdirAll(filepath.Dir(copied), 0o700), os.WriteFile(copied, data, 0o600))
	}
	return filepath.Join(folder, "inputs", p.topologyName), err
}

// startCluster starts the system, and creates the bucket.
func (p *processes) startCluster(binary, folder string) (err error) {
	for i := range p.emulator.Places {
		dial := func(context.Context, string, string) (net.Conn, error) {
			conn, err := p.emulator.Dial(i, p.cluster.Nodes[i].S3)
			if err != nil {
				return nil, testbed.ErrDown
			}
			return conn, nil
		}
		transport := &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 1000, DisableCompression: true}
		p.clients = append(p.clients, &http.Client{Transport: transport, Timeout: p.Timeout.Duration})
	}
	if p.open != nil {
		return p.startStore(binary, folder)
	}

	sys := p.System
	p.cluster, err = p.emulator.StartSystem(p.ctx, realSystems[sys.Type], cluster.Options{
		Binary:            binary,
		Folder:            folder,
		Env:               sys.Environment,
		Replicas:          sys.Replicas,
		Code:              sys.Code,
		Capacity:          nodeCapacity,
		GarageConsistency: garageConsistency[sys.Consistency],
	})
	if err != nil {
		return err
	}
	if _, err := p.sendHTTP(0, http.MethodPut, "/"+bucket, "", nil); err != nil || sys.Type != granary {
		return err
	}
	if sys.Code != "" {
		if err := p.cluster.SetCodedClass(p.ctx, bucket); err != nil {
			return err
		}
	}
	if sys.Consistency == "" {
		return nil
	}
	return p.runCommand("bucket", "consistency", bucket, sys.Consistency)
}

func (p *processes) close() (err error) {
	if p.stopFaults != nil {
		err = p.stopFaults()
	}
	for _, client := range p.clients {
		client.CloseIdleConnections()
	}
	for _, echo := range p.echoes {
		echo.Close()
	}
	if p.cluster != nil && p.open != nil {
		err = errors.Join(err, p.checkStoreExits())
	}
	if p.cluster != nil {
		err = errors.Join(err, p.cluster.Close())
	}
	if p.emulator != nil {
		if shutdownErr := p.emulator.Shutdown(); !errors.Is(shutdownErr, wan.ErrNotRunning) {
			err = errors.Join(err, shutdownErr)
		}
	}
	return err
}

func (p *processes) now() time.Duration { return time.Since(p.start) }

func (p *processes) sleep(d time.Duration) { sleepWithin(p.ctx, d) }

// sleepWithin waits for d or until ctx ends, and reports whether ctx is still live.
func sleepWithin(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func (p *processes) spawn(task func()) (wait func()) {
	var done sync.WaitGroup
	done.Go(task)
	return done.Wait
}

func (p *processes) send(node int, operation, key string, value []byte) ([]byte, error) {
	method, path, query := formatS3Request(operation, key)
	return p.sendHTTP(node, method, path, query, value)
}

func (p *processes) sendHTTP(node int, method, path, query string, value []byte) ([]byte, error) {
	url := strings.TrimSuffix("http://localhost"+path+"?"+query, "?")
	req, err := http.NewRequestWithContext(p.ctx, method, url, bytes.NewReader(value))
	if err != nil {
		return nil, err
	}
	id, secret := auth.KeyID(p.cluster.Key.ID), auth.Secret(p.cluster.Key.Secret)
	signer := auth.Signer{Key: id, Secret: secret, Region: cluster.Region, Service: "s3"}
	signed := &auth.Request{Method: req.Method, Path: path, Query: query, Host: req.Host, Header: req.Header}
	if p.open == nil {
		if _, err := signer.Sign(signed, time.Now(), auth.PayloadHash(auth.Unsigned, [32]byte{})); err != nil {
			return nil, err
		}
	}
	resp, err := p.clients[node].Do(req)
	if err != nil {
		return nil, errors.Unwrap(err) // without the method and the URL
	}
	defer resp.Body.Close()
	content, err := io.ReadAll(resp.Body)
	if err := cmp.Or(err, checkStatus(method, resp.StatusCode)); err != nil {
		return nil, err
	}
	return content, nil
}

func (p *processes) synchronize(seed uint64, position time.Duration) error {
	return p.emulator.Synchronize(seed, position)
}

// startFaults leaves its errors to close, because the plan continues until then.
func (p *processes) startFaults(plan []fault.Event) (check func() error) {
	var times []time.Duration
	for _, e := range plan {
		times = append(times, e.At, e.At+e.For)
	}
	slices.Sort(times)

	var err error
	ctx, cancel := context.WithCancel(p.ctx)
	start, state := p.now(), faultState{}
	wait := p.spawn(func() {
		for _, t := range slices.Compact(times) {
			if err == nil && sleepWithin(ctx, start+t-p.now()) {
				next := p.computeFaultState(plan, t)
				err, state = p.changeFaultState(state, next), next
			}
		}
	})
	p.stopFaults = func() error {
		cancel()
		wait()
		return err
	}
	return func() error { return nil }
}

// faultState is the set of the effects of all active faults. It is recomputed whenever a fault begins or ends, so that
// the end of one fault does not undo an overlapping one.
type faultState map[faultEffect]bool

// faultEffect is a node that is killed, paused or has lost its blocks, or a node that is isolated from a peer.
type faultEffect struct {
	kind       fault.Kind
	node, peer int
}

// computeFaultState returns the state at a time of the plan. A power cut is a kill whose TCP resets are lost.
func (p *processes) computeFaultState(plan []fault.Event, t time.Duration) faultState {
	state := faultState{}
	for _, e := range plan {
		isActive := e.At <= t && (e.For == 0 || t < e.At+e.For)
		isHit := func(i int) bool { return p.topology.Nodes[i].Name == e.On || p.topology.Nodes[i].Zone == e.On }
		for node := range p.topology.Nodes {
			if !isActive || !isHit(node) {
				continue
			}
			if e.Kind.CutsPower() {
				state[faultEffect{kind: fault.Kill, node: node}] = true
			}
			if e.Kind == fault.Kill || e.Kind == fault.Pause || e.Kind == fault.LostBlocks {
				state[faultEffect{kind: e.Kind, node: node}] = true
				continue
			}
			for peer := range p.topology.Nodes {
				if !isHit(peer) {
					state[faultEffect{fault.Isolate, min(node, peer), max(node, peer)}] = true
				}
			}
		}
	}
	return state
}

// changeFaultState applies the difference between two states. It changes the network first, so that a machine which
// loses power is cut off before its process dies.
func (p *processes) changeFaultState(old, next faultState) (err error) {
	nodes := p.cluster.Nodes
	for i, node := range nodes {
		for k, peer := range nodes {
			if cut := (faultEffect{fault.Isolate, i, k}); next[cut] && !old[cut] {
				err = errors.Join(err, p.emulator.Cut(node.Name, peer.Name))
			} else if old[cut] && !next[cut] {
				err = errors.Join(err, p.emulator.Heal(node.Name, peer.Name))
			}
		}
	}
	for i, node := range nodes {
		killed, paused := faultEffect{kind: fault.Kill, node: i}, faultEffect{kind: fault.Pause, node: i}
		lost := faultEffect{kind: fault.LostBlocks, node: i}
		losesBlocks := next[lost] && !old[lost]
		if losesBlocks {
			err = errors.Join(err, p.loseBlocks(node))
		}
		if next[killed] {
			err = errors.Join(err, node.Kill(p.ctx))
			continue
		}
		if old[killed] || (losesBlocks && !node.Running()) {
			err = errors.Join(err, node.Start())
		}
		if next[paused] {
			err = errors.Join(err, node.Signal(syscall.SIGSTOP))
		} else if old[paused] {
			err = errors.Join(err, node.Signal(syscall.SIGCONT))
		}
	}
	return err
}

func (p *processes) runCommand(args ...string) error {
	ctx, cancel := context.WithTimeout(p.ctx, time.Minute)
	defer cancel()
	_, err := p.cluster.Nodes[0].RunCommand(ctx, args...)
	return err
}

func (p *processes) changeLayout(changes []fault.Event) error {
	for _, e := range changes {
		role := fmt.Sprint("--capacity=", e.Amount<<30)
		if e.Amount == 0 {
			role = "--gateway"
		}
		if err := p.runCommand("layout", "assign", e.On, role); err != nil {
			return err
		}
	}
	return p.runCommand("layout", "apply", "--yes")
}

func (p *processes) isLayoutStable() bool { return p.cluster.Nodes[0].CheckLayoutStable(p.ctx) == nil }

func (p *processes) countZoneBytes() (map[string]int64, error) {
	stats, err := p.emulator.Stats(false)
	sent := map[string]int64{}
	for name, zone := range stats.Zones {
		sent[name] = zone.Sent
	}
	return sent, err
}
