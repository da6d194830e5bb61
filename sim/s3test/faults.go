package s3test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"runtime/debug"
	"slices"
	"time"

	"granary/sim/world"
)

// Crash cuts the power of a node, which loses the data that it has not synced. Its open requests fail with a connection
// reset, and it refuses connections until [Cluster.Restart] or [Cluster.Heal] is called.
func (c *Cluster) Crash(node int) {
	c.checkNode(node)
	c.script(fmt.Sprint("crash ", node), func() { c.sim.crashNode(node) })
}

// Restart starts a node again, and crashes it first if it is running. It does not wait until the node is ready.
func (c *Cluster) Restart(node int) {
	c.checkNode(node)
	c.script(fmt.Sprint("restart ", node), func() {
		c.sim.crashNode(node)
		c.sim.bootNode(node)
	})
}

// Partition cuts the network between the given nodes and all others, until [Cluster.Heal] is called. Clients still
// reach every node. It panics if there are no other nodes.
func (c *Cluster) Partition(node int, others ...int) {
	nodes := append([]int{node}, others...)
	for _, node := range nodes {
		c.checkNode(node)
	}
	slices.Sort(nodes)
	nodes = slices.Compact(nodes)
	if len(nodes) == c.sim.options.Nodes {
		panic(fmt.Sprintf("s3test: Partition was given all nodes, %v, but must leave one on the other side", nodes))
	}
	c.script(fmt.Sprint("partition ", nodes), func() { c.sim.partitionNodes(nodes...) })
}

// SlowDisk adds a delay to each sync of a node's disk, until [Cluster.Heal] is called. It panics unless the delay is
// positive and at most a minute.
func (c *Cluster) SlowDisk(node int, delay time.Duration) {
	c.checkNode(node)
	if delay <= 0 || delay > syncDelayMax {
		panic(fmt.Sprintf("s3test: the delay of SlowDisk is %v, but must be positive and at most %v", delay,
			syncDelayMax))
	}
	c.script(fmt.Sprint("slow disk ", node, delay), func() { c.sim.slowDisk(node, delay) })
}

// FillDisk makes a node refuse new data, until [Cluster.Heal] is called. Uploads fail with status 507 if too few
// replicas have free space, such as one of three.
func (c *Cluster) FillDisk(node int) {
	c.checkNode(node)
	c.script(fmt.Sprint("fill disk ", node), func() { c.sim.fillDisk(node) })
}

// Heal ends all crashes, partitions and disk faults, and waits until the nodes have recovered and any slow sync has
// finished. After a crash or a partition, that takes at least three seconds. Later requests can cause new random
// faults; [Cluster.SetFaults] prevents that.
func (c *Cluster) Heal() {
	c.script("heal", func() {
		c.sim.endNodeFaults()
		c.sim.awaitRecovery()
	})
}

// SetFaults replaces [Options.Faults], so that a test can prepare or verify its data undisturbed. A fault that has
// already begun continues. It panics if a probability is invalid.
func (c *Cluster) SetFaults(f Faults) {
	if err := f.validate(); err != nil {
		panic(err)
	}
	c.control(fmt.Sprint("set faults ", f), func() {
		c.sim.probabilities = f
		if !c.sim.hasNodeFault() {
			c.sim.endRandomFault() // one may have been drawn that has not begun yet
		}
	})
}

// LoseNextResponse resets the connection of the next successful PUT, POST or DELETE request for which match returns
// true. The write takes effect, but the client does not learn that. The reads of K2V that use POST do not count.
//
// A nil match accepts any request. Otherwise, match gets a copy of the request without its body, in another goroutine,
// and must neither block nor use the cluster. Each call causes one fault. [Cluster.Close] fails if it has not occurred,
// or if match has panicked.
func (c *Cluster) LoseNextResponse(match func(*http.Request) bool) {
	c.LoseNextResponseWith(ConnectionReset, match)
}

// Loss is a way in which the response to a successful write is lost. Clients tell them apart: for example, Rust's
// object_store repeats a conditional write after the second and the third, but not after the first.
type Loss int

const (
	// ConnectionReset fails the request with ECONNRESET, as when the server's machine has restarted.
	ConnectionReset Loss = iota
	// ConnectionClosed ends the connection in an orderly way, with [io.EOF], as when the server's process has exited.
	ConnectionClosed
	// ServiceUnavailable answers with status 503, as a proxy does that has lost its own connection to the server.
	ServiceUnavailable

	lossCount = iota
)

// LoseNextResponseWith is like [Cluster.LoseNextResponse], but loses the response in the given way.
func (c *Cluster) LoseNextResponseWith(loss Loss, match func(*http.Request) bool) {
	if loss < 0 || loss >= lossCount {
		panic(fmt.Sprintf("s3test: %d is not a Loss", loss))
	}
	c.arm(armedFault{lostResponse, loss, match})
}

// BreakNextDownload ends the body of the next successful GET request halfway, with [io.ErrUnexpectedEOF]. Listings
// count too, but empty bodies do not. [Cluster.LoseNextResponse] describes match.
func (c *Cluster) BreakNextDownload(match func(*http.Request) bool) {
	c.arm(armedFault{kind: brokenDownload, match: match})
}

// ThrottleNextRequest answers the next request with 503 SlowDown instead of executing it. [Cluster.LoseNextResponse]
// describes match.
func (c *Cluster) ThrottleNextRequest(match func(*http.Request) bool) {
	c.arm(armedFault{kind: slowDown, match: match})
}

// control runs f in the simulation. That fails only if the cluster has stopped, for which Close gives the reason.
func (c *Cluster) control(sortKey string, f func()) { c.driver.do(context.Background(), sortKey, f) }

// script changes the faults of the nodes. It first ends any random fault, whose end would otherwise undo the change.
func (c *Cluster) script(sortKey string, change func()) {
	c.control(sortKey, func() {
		c.sim.endRandomFault()
		change()
	})
}

// requestFault is a kind of fault that affects one request. Its value is the name of the method that scripts it.
type requestFault string

const (
	lostResponse   requestFault = "LoseNextResponse"
	brokenDownload requestFault = "BreakNextDownload"
	slowDown       requestFault = "ThrottleNextRequest"
)

// armedFault is a scripted fault that waits for its request.
type armedFault struct {
	kind  requestFault
	loss  Loss // for lostResponse
	match func(*http.Request) bool
}

func (c *Cluster) arm(fault armedFault) {
	c.control(string(fault.kind), func() { c.sim.armed = append(c.sim.armed, fault) })
}

// takeFault reports whether r suffers a fault of the given kind: in the step of a sweep, by script, or with the given
// probability. For a lost response, it also returns the way of the loss.
func (s *simulation) takeFault(kind requestFault, probability float64, r *request) (Loss, bool) {
	if r.isCalm {
		return 0, false
	}
	if r.trial != nil && r.trial == s.trial && r.trial.takeFault(kind, r) {
		return r.trial.step.fault.loss, true
	}
	for i, fault := range s.armed {
		if fault.kind == kind && (fault.match == nil || s.callMatch(fault, r)) {
			s.armed = slices.Delete(s.armed, i, i+1)
			return fault.loss, true
		}
	}
	if s.random.Float64() < probability {
		return Loss(s.random.IntN(lossCount)), true
	}
	return 0, false
}

// callMatch runs the application's match function in a goroutine of its own. A panic or t.Fatal then cannot unwind the
// simulation, and the watchdog attributes the goroutine to the application if it blocks.
func (s *simulation) callMatch(fault armedFault, r *request) (matches bool) {
	s.isMatching.Store(true)
	defer s.isMatching.Store(false)

	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if v := recover(); v != nil && s.matchErr == nil {
				s.matchErr = fmt.Errorf("s3test: the function passed to %s has panicked: %v\n%s", fault.kind, v,
					debug.Stack())
			}
		}()
		matches = fault.match(r.Clone(context.Background()))
	}()
	<-done
	return matches
}

// nodeFaults holds the present faults of a node. The zero value is a healthy node.
type nodeFaults struct {
	isCrashed bool
	isCutOff  bool
	isSlow    bool
	isFull    bool
}

func (s *simulation) hasNodeFault() bool {
	return slices.ContainsFunc(s.nodes, func(f nodeFaults) bool { return f != nodeFaults{} })
}

func (s *simulation) crashNode(node int) {
	if !s.nodes[node].isCrashed {
		s.record("FAULT: node %d crashes", node)
		s.nodes[node].isCrashed = true
		s.listeners.setCrashed(node, true)
		s.Crash(s.Machines[node])
		s.Machines[node].SetPaused(true) // or a boot could still finish in this instant, and mark the node as running
	}
}

func (s *simulation) bootNode(node int) {
	s.record("node %d restarts", node)
	s.nodes[node].isCrashed = false
	s.listeners.setCrashed(node, false)
	s.BootIfDown(s.Machines[node])
	s.postponeRecovery(reconnectTime)
}

func (s *simulation) partitionNodes(nodes ...int) {
	s.record("FAULT: a partition separates nodes %v from the others", nodes)
	for _, node := range nodes {
		s.nodes[node].isCutOff = true
		for other, m := range s.Machines {
			if !slices.Contains(nodes, other) {
				s.Sched.Fail(s.Net.Model().Cut(s.Machines[node].Name, m.Name))
			}
		}
	}
}

func (s *simulation) slowDisk(node int, delay time.Duration) {
	s.record("FAULT: the disk of node %d takes %v for each sync", node, delay)
	s.nodes[node].isSlow = true
	s.setSyncDelay(s.Machines[node], delay)
}

// setSyncDelay affects only future syncs, so it notes how long those that have already begun can take.
func (s *simulation) setSyncDelay(m *world.Machine, delay time.Duration) {
	s.postponeRecovery(m.SyncDelay)
	m.SyncDelay = delay
	m.Disk.Timing.Sync = func(*rand.Rand) time.Duration { return delay }
}

func (s *simulation) fillDisk(node int) {
	s.record("FAULT: the disk of node %d is full", node)
	s.nodes[node].isFull = true
	s.Machines[node].Disk.Capacity = max(s.Machines[node].Disk.UsedBytes(), 1)
}

func (s *simulation) endNodeFaults() {
	s.Net.Model().HealAllCuts()
	for node, m := range s.Machines {
		faults := s.nodes[node]
		s.nodes[node] = nodeFaults{}
		if faults.isCutOff {
			s.record("the partition of node %d ends", node)
			s.postponeRecovery(reconnectTime)
		}
		if faults.isSlow || faults.isFull {
			s.record("the disk of node %d is healthy again", node)
			s.setSyncDelay(m, 0)
			m.Disk.Capacity = 0
		}
		if faults.isCrashed {
			s.bootNode(node)
		}
	}
}

// awaitRecovery waits until the nodes have recovered, or until another fault begins.
func (s *simulation) awaitRecovery() {
	deadline := s.Sched.Now() + time.Hour
	for !s.hasRecovered() && !s.hasNodeFault() {
		if s.Sched.Now() > deadline {
			s.Sched.Fail(errors.New("the nodes have not recovered an hour after the last fault"))
		}
		s.sleep(50 * time.Millisecond)
	}
}

// reconnectTime is how long a connection may still look open after a restart or a partition, although it is dead or
// stalled. A node finds out only when it sends a ping or retransmits.
const reconnectTime = 3 * time.Second

func (s *simulation) postponeRecovery(d time.Duration) {
	s.earliestRecoveryAt = max(s.earliestRecoveryAt, s.Sched.Now()+d)
}

// hasRecovered reports whether the faults that have ended no longer affect the nodes.
func (s *simulation) hasRecovered() bool {
	return s.Sched.Now() >= s.earliestRecoveryAt && s.allNodesReady()
}

// allNodesReady reports whether all nodes accept requests, and are connected to each other.
func (s *simulation) allNodesReady() bool {
	for _, m := range s.Machines {
		isDisconnected := func(peer *world.Machine) bool { return peer != m && !m.Node.IsConnectedTo(peer.ID) }
		if !m.HoldsLease() || !m.RollbackChecked() || slices.ContainsFunc(s.Machines, isDisconnected) {
			return false
		}
	}
	return true
}

// drawNodeFault may schedule a fault, for a request that is on its way to the given node. Tying faults to requests
// makes them hit the application whatever its pace, and leaves idle periods free to be skipped.
func (s *simulation) drawNodeFault(node int) {
	if s.randomFault != nil || s.hasNodeFault() || !s.hasRecovered() {
		return
	}

	// The node that serves the request is the most interesting victim.
	if s.random.IntN(2) == 0 {
		node = s.random.IntN(len(s.nodes))
	}
	var begin func()
	switch p := s.probabilities; {
	case s.random.Float64() < p.Crash:
		begin = func() { s.crashNode(node) }
	case s.random.Float64() < p.Partition && len(s.nodes) > 1:
		begin = func() { s.partitionNodes(node) }
	case s.random.Float64() < p.SlowDisk:
		begin = func() { s.slowDisk(node, time.Duration(50+s.random.IntN(451))*time.Millisecond) }
	case s.random.Float64() < p.FullDisk:
		begin = func() { s.fillDisk(node) }
	default:
		return
	}

	// A write takes the client's round trip, and one or two between the nodes if there are several.
	requestTime := 2 * clientDelayMin
	if len(s.nodes) > 1 {
		requestTime = max(requestTime, 4*s.options.Delay)
	}
	delay := s.drawDuration(0, requestTime)

	// Half of the faults are short enough for an SDK's retries to outlast them.
	length := s.drawDuration(100*time.Millisecond, time.Second)
	if s.random.IntN(2) == 0 {
		length *= 10
	}
	s.randomFault = s.Sched.After(delay, func() {
		begin()
		s.randomFault = s.Sched.After(length, s.endRandomFault)
	})
}

// endRandomFault cancels or ends the random fault, if there is one. No scripted fault exists at the same time.
func (s *simulation) endRandomFault() {
	if s.randomFault != nil {
		s.randomFault.Stop()
		s.randomFault = nil
		s.endNodeFaults()
	}
}

func (s *simulation) drawDuration(least, most time.Duration) time.Duration {
	return least + time.Duration(s.random.Int64N(int64(most-least)))
}

func (s *simulation) sleep(d time.Duration) {
	s.Env.Sleep(s.Env.Background(), d) // this context never ends
}
