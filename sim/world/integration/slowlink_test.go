package integration

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/service/warning"
	"granary/netsim"
	"granary/sim/wire"
	"granary/sim/world"
)

// slowHome is a cluster on a preset whose first home has a bad link. The fourth node is a gateway.
type slowHome struct {
	*world.World
	t  *testing.T
	s3 wire.S3Client
}

// newSlowHome forms the cluster. The home's cross traffic is off until the test calls shareUplink.
func newSlowHome(t *testing.T, seed uint64, preset string, nat bool) *slowHome {
	h := &slowHome{t: t}
	topology, err := netsim.Preset(preset)
	h.must(err)
	topology.Zones[0].CrossTraffic = netsim.CrossTraffic{}
	if nat { // the founder needs an open port
		topology.Zones[0].NAT = true
		topology.Nodes[0], topology.Nodes[1] = topology.Nodes[1], topology.Nodes[0]
	}
	o := world.DefaultOptions(seed, topology)
	o.Gateways = []string{"d1"}
	o.StartTimeMax = time.Second // so that the nodes do not ping in step
	h.World, err = world.New(o)
	h.must(err)
	t.Cleanup(h.Close)
	h.must(h.FormCluster())
	key, err := h.MakeBucket("photos")
	h.must(err)
	h.s3 = h.S3Client(key, time.Minute)
	h.must(h.Sched.Run(20 * time.Second))
	return h
}

func (h *slowHome) must(err error) {
	if h.t.Helper(); err != nil {
		h.t.Fatal(err)
	}
}

// homeIndex returns the index of the node behind the bad link.
func (h *slowHome) homeIndex() int {
	if h.Machines[0].Name == "a1" {
		return 0
	}
	return 1
}

func (h *slowHome) home() *world.Machine  { return h.Machines[h.homeIndex()] }
func (h *slowHome) other() *world.Machine { return h.Machines[2] }

func (h *slowHome) shareUplink() {
	h.must(h.Net.Model().SetCrossTraffic(h.Sched.Now(), "a", netsim.CrossTraffic{Uploads: 1}))
}

// checkRequests writes and reads small objects at the home.
func (h *slowHome) checkRequests(count int) {
	h.t.Helper()
	for i := range count {
		put := world.RandomUpload(fmt.Sprint("/photos/", i), 1000)
		for _, req := range []wire.Request{put, {Method: http.MethodGet, Target: put.Target}} {
			h.must(h.Do(time.Hour, func(context.Context) error {
				resp, body, err := h.s3.Fetch(h.homeIndex(), req)
				if err == nil && resp.Status != http.StatusOK {
					h.t.Errorf("%s %s: status %d: %s", req.Method, req.Target, resp.Status, body)
				}
				return err
			}))
		}
	}
}

// watchConnections fails the test if a node loses its connection to another one.
func (h *slowHome) watchConnections() {
	for _, m := range h.Machines {
		for _, peer := range h.Machines {
			if !m.Node.Cluster().Reaches(peer.ID) {
				h.t.Errorf("%s considers %s offline at %v", m.Name, peer.Name, h.Sched.Now())
				return
			}
		}
	}
	h.Sched.After(100*time.Millisecond, h.watchConnections)
}

func (h *slowHome) fetchStatus(m *world.Machine) (s statusapi.Status) {
	h.must(h.Do(time.Minute, func(ctx context.Context) error {
		return admin.GetStatus.Call(ctx, h.AdminClient(m), statusapi.StatusQuery{}, &s)
	}))
	return s
}

func forOpenPortAndNAT(t *testing.T, test func(h *slowHome)) {
	for _, nat := range []bool{false, true} {
		for seed := range uint64(2) {
			t.Run(fmt.Sprintf("nat=%v/seed=%d", nat, seed), func(t *testing.T) {
				test(newSlowHome(t, seed, "dslshared", nat))
			})
		}
	}
}

func TestUploadOfAnotherDeviceTakesNoNodeOffline(t *testing.T) {
	forOpenPortAndNAT(t, func(h *slowHome) {
		h.watchConnections()
		h.shareUplink()
		h.checkRequests(40)
	})
}

// The delay rises faster than any estimate can follow, as when the rate of a mobile link collapses.
func TestSuddenQueueTakesNoNodeOffline(t *testing.T) {
	forOpenPortAndNAT(t, func(h *slowHome) {
		h.watchConnections()
		for range 8 {
			h.must(h.Net.Model().Degrade("a", netsim.AnyNode, netsim.Degradation{Delay: 2300 * time.Millisecond}))
			h.must(h.Sched.Run(5 * time.Second)) // requests would shorten the silence
			h.checkRequests(2)
			h.must(h.Net.Model().Degrade("a", netsim.AnyNode, netsim.Degradation{}))
			h.must(h.Sched.Run(40*time.Second + 130*time.Millisecond)) // the estimates recover, and the phase shifts
		}
	})
}

func TestNodeStartsBehindFullQueue(t *testing.T) {
	forOpenPortAndNAT(t, func(h *slowHome) {
		h.Kill(h.home())
		h.shareUplink() // so the other nodes have not measured the queue either
		h.must(h.Sched.Run(time.Minute))
		h.Boot(h.home())
		h.must(h.Sched.RunUntil(time.Minute, func() bool { return !h.home().Down() }))
		h.checkRequests(10)
		h.watchConnections()
		h.checkRequests(10)
	})
}

// A change of a grant takes a dozen round trips, each of which lasts over two seconds, plus any retransmission.
func TestGrantsChangeBehindFullQueue(t *testing.T) {
	h := newSlowHome(t, 1, "dslshared", false)
	h.shareUplink()
	h.must(h.Net.Model().Degrade("a", netsim.AnyNode, netsim.Degradation{Loss: 20_000}))
	h.must(h.Net.Model().Degrade(netsim.AnyNode, "a", netsim.Degradation{Loss: 20_000, Delay: 500 * time.Millisecond}))
	h.must(h.Sched.Run(time.Minute))
	for range 10 {
		for _, change := range []route.ResourceOperation[bucketapi.Grant, bucketapi.Bucket]{
			admin.RevokePermissions, admin.GrantPermissions,
		} {
			h.must(h.Do(time.Hour, func(ctx context.Context) error {
				grant := bucketapi.Grant{Key: "of the world", Read: true}
				return change.For("photos").Call(ctx, h.AdminClient(h.home()), grant, nil)
			}))
		}
	}
}

func TestDeadNodeIsNoticedInTime(t *testing.T) {
	limits := map[string]time.Duration{"clean20": 3500 * time.Millisecond, "dslshared": 18 * time.Second}
	for name, limit := range limits {
		t.Run(name, func(t *testing.T) {
			h := newSlowHome(t, 1, name, false)
			if name == "dslshared" {
				h.shareUplink()
			}
			h.must(h.Sched.Run(30 * time.Second))
			h.must(h.Net.Model().Isolate("a"))
			h.must(h.Sched.RunUntil(limit, func() bool { return !h.other().Node.Cluster().Reaches(h.home().ID) }))
		})
	}
}

func TestStatusReportsBadLinks(t *testing.T) {
	for preset, want := range map[string]string{
		"clean20":   "",
		"dslshared": warning.LinkSlow,
		"lossy24":   warning.LinkLossy,
	} {
		t.Run(preset, func(t *testing.T) {
			h := newSlowHome(t, 1, preset, false)
			if want == warning.LinkSlow {
				h.shareUplink()
			}
			h.must(h.Sched.Run(5 * time.Minute))
			for _, m := range []*world.Machine{h.home(), h.other()} {
				start := h.Sched.Now()
				s := h.fetchStatus(m)
				t.Logf("%s, after %v:\n%v", m.Name, h.Sched.Now()-start, s.Warnings)
				kinds := []string{warning.LinkSlow, warning.LinkLossy, warning.NodeOffline, warning.ClockOffset}
				for _, kind := range kinds {
					if s.Warnings.HasKind(kind) != (kind == want) {
						t.Errorf("%s: wrong about %s", m.Name, kind)
					}
				}
				if s.Stored.Error != "" {
					t.Errorf("%s: no usage: %s", m.Name, s.Stored.Error)
				}
				for _, n := range s.Nodes {
					if n.WarningsIncomplete {
						t.Errorf("%s lacks the warnings of %s", m.Name, n.Name)
					}
				}
			}
		})
	}
}
