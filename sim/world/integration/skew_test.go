package integration

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// from returns the client at another node.
func (c *client) from(i int) *client {
	other := *c
	other.at = i
	return &other
}

// expect is do with an expected status.
func (c *client) expect(status int, method, target string, body []byte) *answer {
	c.t.Helper()
	a := c.do(method, target, body)
	if a.Code != status {
		c.t.Fatalf("%s %s at node %d: status %d, want %d: %s", method, target, c.at, a.Code, status, a.Body)
	}
	return a
}

// expectOnAllNodes requires every node to return body for the object; nil: no object.
func (c *client) expectOnAllNodes(target string, body []byte) {
	c.t.Helper()
	for i := range c.w.Machines {
		status := http.StatusOK
		if body == nil {
			status = http.StatusNotFound
		}
		if got := c.from(i).expect(status, "GET", target, nil); body != nil &&
			!bytes.Equal(got.Body.Bytes(), body) {
			c.t.Errorf("%s at node %d: %q, want %q", target, i, got.Body, body)
		}
	}
}

// TestSkewedClocks: acknowledged writes are visible whatever the clock of a coordinator shows, also a DELETE
// followed by a PUT and a PUT followed by a DELETE.
func TestSkewedClocks(t *testing.T) {
	for _, skew := range []time.Duration{-10 * time.Minute, -59 * time.Second, -time.Second, time.Second,
		59 * time.Second} {
		t.Run(skew.String(), func(t *testing.T) {
			w, c := flatWorld(t, 3)
			c.expect(200, "PUT", "/bucket", nil)
			w.Machines[3].SetWallOffset(skew)
			wrong, right := c.from(3), c.from(0)
			for i := range 3 {
				key := fmt.Sprintf("/bucket/key%d", i)
				right.expect(200, "PUT", key, []byte("first"))
				wrong.expect(200, "PUT", key, []byte("second"))
				c.expectOnAllNodes(key, []byte("second"))
				right.expect(200, "PUT", key, []byte("third"))
				c.expectOnAllNodes(key, []byte("third"))
				wrong.expect(204, "DELETE", key, nil)
				c.expectOnAllNodes(key, nil)
				right.expect(200, "PUT", key, []byte("fourth"))
				c.expectOnAllNodes(key, []byte("fourth"))
				right.expect(204, "DELETE", key, nil)
				wrong.expect(200, "PUT", key, []byte("fifth"))
				c.expectOnAllNodes(key, []byte("fifth"))
			}
		})
	}
}

// TestWritesBeyondMaxSkewAreRejected checks that writes from a node whose timestamps are ten minutes ahead are
// rejected, without affecting other nodes' writes.
func TestWritesBeyondMaxSkewAreRejected(t *testing.T) {
	o, isExplained := world.DefaultOptions(4, presetTopology(t, "3dc-100ms-flat")), false
	o.Sched.Log = func(l sched.LogLine) {
		line := l.String()
		if strings.Contains(line, "request failed") && strings.Contains(line, "check the clocks") {
			isExplained = true
		}
	}
	w, c := warmWorld(t, o)
	c.expect(200, "PUT", "/bucket", nil)
	w.Machines[3].SetWallOffset(10 * time.Minute)
	clock := w.Machines[3].Node.Clock()
	clock.Merge(clock.Wall().Add(10 * time.Minute)) // its timestamps would not follow the jump by themselves
	w.Machines[3].Node.Tables().StoreLocallyFirstForTest()
	wrong, right := c.from(3), c.from(0)
	right.expect(200, "PUT", "/bucket/before", []byte("one"))
	if a := wrong.do("PUT", "/bucket/ahead", []byte("x")); a.Code != http.StatusServiceUnavailable || !isExplained {
		t.Errorf("the write from the future: %d %s", a.Code, a.Body)
	}
	if err := w.Sched.Run(time.Minute); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		body := []byte{byte(i)}
		right.expect(200, "PUT", "/bucket/before", body)
		right.expect(200, "PUT", "/bucket/ahead", body) // one replica may have the other write
		c.expectOnAllNodes("/bucket/before", body)
	}
	if off := w.Machines[3].Node.Cluster().Status().ClockOffset; off < 9*time.Minute {
		t.Errorf("its status says %v", off)
	}
	for _, m := range w.Machines[:3] {
		if off := m.Node.Cluster().Clocks().ClockOffset(); off > time.Second || off < -time.Second {
			t.Errorf("%s thinks that it is off by %v", m.Name, off)
		}
	}
}

// TestBootWithAWrongClock starts a node whose clock is beyond the maximum skew, ahead or behind. The node
// corrects its clock from its peers and then serves normally.
func TestBootWithAWrongClock(t *testing.T) {
	for _, skew := range []time.Duration{-10 * time.Minute, 10 * time.Minute} {
		w, c := flatWorld(t, 7)
		c.expect(200, "PUT", "/bucket", nil)
		w.Crash(w.Machines[3])
		w.Sched.Run(time.Second)
		w.Machines[3].SetWallOffset(skew)
		w.Boot(w.Machines[3])
		if err := w.Sched.Run(30 * time.Second); err != nil {
			t.Fatal(err)
		}
		for i := range 3 {
			key, other := fmt.Sprintf("/bucket/key%d", i), fmt.Sprintf("/bucket/other%d", i)
			c.from(3).expect(200, "PUT", key, []byte("wrong"))
			c.expectOnAllNodes(key, []byte("wrong"))
			c.expect(200, "PUT", key, []byte("right"))
			c.expectOnAllNodes(key, []byte("right"))
			c.expect(200, "PUT", other, []byte("right"))
			c.from(3).expect(204, "DELETE", other, nil)
			c.expectOnAllNodes(other, nil)
		}
	}
}

// TestClocksCorrected: all clocks were ten minutes ahead and are corrected. All keys remain writable, and a
// node that restarts afterwards serves too.
func TestClocksCorrected(t *testing.T) {
	w, c := flatWorld(t, 5)
	for _, m := range w.Machines {
		m.SetWallOffset(10 * time.Minute)
	}
	w.mustRun(t, 10*time.Second) // until the nodes have accepted the jump
	c.expect(200, "PUT", "/bucket", nil)
	c.expect(200, "PUT", "/bucket/key", []byte("later"))
	for _, m := range w.Machines {
		m.SetWallOffset(0)
	}
	for i := range w.Machines {
		body := []byte{byte(i)}
		c.from(i).expect(200, "PUT", "/bucket/key", body)
		c.expectOnAllNodes("/bucket/key", body)
		c.from(i).expect(200, "PUT", fmt.Sprintf("/bucket/other%d", i), body)
	}
	w.Crash(w.Machines[2])
	if err := w.Sched.Run(time.Second); err != nil {
		t.Fatal(err)
	}
	w.Boot(w.Machines[2])
	if err := w.Sched.Run(30 * time.Second); err != nil {
		t.Fatal(err)
	}
	c.from(2).expect(200, "PUT", "/bucket/key", []byte("after"))
	c.expectOnAllNodes("/bucket/key", []byte("after"))
}

// TestTwoNodesKeepOwnClocks checks that in a two-node cluster, where no majority can identify the wrong
// clock, each node uses its own, so that signatures stay valid on the correct node.
func TestTwoNodesKeepOwnClocks(t *testing.T) {
	o := world.DefaultOptions(8, netsim.UniformTopology("two", 2, 1, netsim.Path{Delay: 10 * time.Millisecond},
		netsim.Path{}))
	o.Replicas = 2
	w, err := newFormedCluster(t, o)
	if err != nil {
		t.Fatal(err)
	}
	w.Machines[1].SetWallOffset(-time.Hour)
	if err := w.Sched.Run(30 * time.Second); err != nil {
		t.Fatal(err)
	}
	right := w.Machines[0]
	if off := right.Node.Env().Wall().Sub(right.Env.Wall()); off.Abs() > time.Millisecond {
		t.Errorf("the node that is right is %v off", off)
	}
}
