package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"
	"time"

	"granary/core/lib/pace"
	"granary/core/rt"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/wire"
	"granary/sim/world"
)

// linkTrial has three homes that store data, and a gateway in a fourth. The first home has the connection under test.
type linkTrial struct {
	*world.World
	t       *testing.T
	s3      wire.S3Client
	objects int
}

// The machines of a linkTrial.
const (
	testedHome = 0
	goodHome   = 1
	gateway    = 3
)

// homesWith returns the topology of a linkTrial, in which all homes but the first have 50 Mbit/s upstream.
func homesWith(first netsim.BitRate, delay time.Duration) netsim.Topology {
	topology := netsim.Topology{Name: "homes", Between: netsim.Path{Delay: delay}}
	for _, name := range []string{"a", "b", "c", "d"} {
		zone := netsim.Zone{Name: name, Up: 50e6, Down: 250e6, Queue: 200 * time.Millisecond}
		topology.Zones = append(topology.Zones, zone)
		topology.Nodes = append(topology.Nodes, netsim.Node{Name: name + "1", Zone: name})
	}
	topology.Zones[0].Up = first
	return topology
}

func mustPreset(t *testing.T, name string) netsim.Topology {
	t.Helper()
	topology, err := netsim.Preset(name)
	if err != nil {
		t.Fatal(err)
	}
	return topology
}

func newLinkTrial(t *testing.T, topology netsim.Topology) *linkTrial {
	o := world.DefaultOptions(1, topology)
	o.Gateways = []string{"d1"}
	w, err := world.New(o)
	l := &linkTrial{World: w, t: t}
	l.must(err)
	t.Cleanup(w.Close)
	l.must(w.FormCluster())
	key, err := w.MakeBucket("photos")
	l.must(err)
	l.s3 = w.S3Client(key, 10*time.Minute)
	l.s3.Client.Link = wire.Link{Window: 4 << 20}
	l.must(w.Sched.Run(10 * time.Second))
	return l
}

func (l *linkTrial) must(err error) {
	if l.t.Helper(); err != nil {
		l.t.Fatal(err)
	}
}

// send sends a request that must succeed, and returns its duration.
func (l *linkTrial) send(node int, req wire.Request) time.Duration {
	l.t.Helper()
	start := l.Sched.Now()
	l.must(l.Do(time.Hour, func(context.Context) error {
		resp, _, err := l.s3.Fetch(node, req)
		if err == nil && resp.Status != http.StatusOK {
			err = fmt.Errorf("%s %s: status %d", req.Method, req.Target, resp.Status)
		}
		return err
	}))
	return l.Sched.Now() - start
}

// upload stores a new object through a node, and returns the rate in Mbit/s.
func (l *linkTrial) upload(node int, size int64) float64 {
	l.t.Helper()
	l.objects++
	return megabits(size, l.send(node, world.RandomUpload(fmt.Sprint("/photos/", l.objects), size)))
}

// download reads the latest object at the gateway, and returns the rate in Mbit/s.
func (l *linkTrial) download(size int64) float64 {
	l.t.Helper()
	get := wire.Request{Method: http.MethodGet, Target: fmt.Sprint("/photos/", l.objects)}
	return megabits(size, l.send(gateway, get))
}

func megabits(bytes int64, took time.Duration) float64 { return float64(bytes) * 8e-6 / took.Seconds() }

func (l *linkTrial) wantRate(what string, rate, least float64) {
	l.t.Helper()
	if l.t.Logf("%s: %.1f Mbit/s", what, rate); rate < least {
		l.t.Errorf("%s: want at least %v Mbit/s", what, least)
	}
}

// pingDuring pings the gateway from the tested home while f runs. It returns the percentage of the pings that are lost
// on the way there, and the 90th percentile of the others' delay.
func (l *linkTrial) pingDuring(f func()) (lostPercent float64, delay time.Duration) {
	var delays []time.Duration
	sent, random := 0, rand.New(rand.NewPCG(1, 1))
	var timer *sched.Timer
	timer = l.Sched.NewTimer(func() {
		at, arrives, err := l.Net.Model().Send(l.Sched.Now(), "a1", "d1", 84, random.Uint64)
		l.Sched.Fail(err)
		if sent++; arrives {
			delays = append(delays, at-l.Sched.Now())
		}
		timer.Reset(time.Duration(random.Int64N(int64(20 * time.Millisecond))))
	})
	timer.Reset(0)
	f()
	timer.Stop()
	slices.Sort(delays)
	return 100 * float64(sent-len(delays)) / float64(sent), delays[len(delays)*9/10]
}

// Random loss limits each TCP connection, but not the link. One connection gets 3 Mbit/s here, and the link's
// bandwidth-delay product is so small that without the loss, stripes would gain nothing.
func TestUploadFillsLossyUplink(t *testing.T) {
	for _, percent := range []netsim.LossRate{0, 1, 2} {
		l := newLinkTrial(t, homesWith(15e6, 20*time.Millisecond))
		l.must(l.Net.Model().Degrade("a", netsim.AnyNode, netsim.Degradation{Loss: netsim.TotalLoss * percent / 100}))
		l.wantRate(fmt.Sprintf("the first upload at %d %% loss", percent), l.upload(testedHome, 4*mib), 6)
		l.wantRate(fmt.Sprintf("the second upload at %d %% loss", percent), l.upload(testedHome, 24*mib), 10)
	}
}

// Between neighbours, stripes are used only once the link has turned out to be slow. One connection gets 14 Mbit/s.
func TestUploadOnShortLossyPath(t *testing.T) {
	l := newLinkTrial(t, homesWith(50e6, 3*time.Millisecond))
	l.must(l.Net.Model().Degrade("a", netsim.AnyNode, netsim.Degradation{Loss: netsim.TotalLoss * 2 / 100}))
	l.upload(testedHome, 4*mib)
	l.wantRate("the second upload", l.upload(testedHome, 24*mib), 22)
}

// Blocks travel in stripes on a lossy link, whether or not the parallel connections were open when the losses began,
// and whatever capacity the node has inferred. One connection needs six seconds for a block.
func TestLossyLinkStillUsesStripes(t *testing.T) {
	for _, start := range []string{"warm", "cold", "after a large object"} {
		t.Run(start, func(t *testing.T) {
			far := netsim.Path{Delay: 50 * time.Millisecond}
			l := newLinkTrial(t, netsim.UniformTopology("far", 4, 1, far, netsim.Path{}))
			if start != "cold" {
				l.upload(testedHome, mib)
				l.must(l.Sched.Run(5 * time.Second))
			}
			loss := netsim.Degradation{Loss: netsim.TotalLoss / 100}
			l.must(l.Net.Model().Degrade(netsim.AnyNode, netsim.AnyNode, loss))
			if start == "after a large object" {
				l.upload(testedHome, 8*mib)
				l.must(l.Sched.Run(time.Minute))
			}

			var rates []float64
			for range 21 {
				rates = append(rates, l.upload(testedHome, mib))
			}
			slices.Sort(rates)
			l.wantRate("the median PUT of 1 MiB", rates[len(rates)/2], megabits(mib, time.Second))
		})
	}
}

// Single blocks refute a capacity that is too low, although none of them lasts long enough for the pacer to measure it.
func TestSingleBlocksCorrectLowCapacity(t *testing.T) {
	l := newLinkTrial(t, mustPreset(t, "lossy"))
	l.must(l.Net.Model().SetZoneRates("a", 4e6, 250e6))
	l.upload(testedHome, 4*mib)
	l.must(l.Net.Model().SetZoneRates("a", 100e6, 250e6))

	var rates []float64
	for range 16 {
		l.must(l.Sched.Run(3 * time.Second))
		rates = append(rates, l.upload(testedHome, mib))
	}
	l.wantRate("the median of the last PUTs", slices.Sorted(slices.Values(rates[9:]))[3], 12)
}

// The send window holds just one round trip of this link, so the link must never wait for a whole window to be stored.
func TestUploadFillsLongLink(t *testing.T) {
	far := netsim.Path{Delay: 150 * time.Millisecond, Bandwidth: 200e6}
	l := newLinkTrial(t, netsim.UniformTopology("far", 4, 1, far, netsim.Path{}))
	l.upload(testedHome, 32*mib)
	l.wantRate("the second upload", l.upload(testedHome, 64*mib), 120)
}

// Small blocks can fill the send window in each round trip too, although there are many more of them.
func TestSmallBlocksFillLongLink(t *testing.T) {
	const count, size = 240, 128 << 10
	l := newLinkTrial(t, netsim.UniformTopology("far", 4, 1, netsim.Path{Delay: 150 * time.Millisecond}, netsim.Path{}))
	l.upload(testedHome, 64*mib)

	start := l.Sched.Now()
	l.must(l.Do(time.Hour, func(ctx context.Context) error {
		return rt.Each(ctx, l.Env, "upload", 60, count, func(_ context.Context, i int) error {
			_, _, err := l.s3.Fetch(testedHome, world.RandomUpload(fmt.Sprint("/photos/small", i), size))
			return err
		})
	}))
	l.wantRate("the uploads together", megabits(count*size, l.Sched.Now()-start), 60)
}

// A node that was down fetches its blocks over many connections. Four would get 8 Mbit/s.
func TestCatchUpOnLossyLink(t *testing.T) {
	const size = 32 * mib
	l := newLinkTrial(t, mustPreset(t, "starlink"))
	l.Crash(l.Machines[testedHome])
	l.must(l.Sched.Run(10 * time.Second))
	l.upload(goodHome, size)
	l.must(l.Sched.Run(30 * time.Second))

	l.Boot(l.Machines[testedHome])
	hasFetched := func(blocks float64) func() bool {
		return func() bool { return l.Sched.Counter("block_resync_total") >= blocks }
	}
	l.must(l.Sched.RunUntil(time.Hour, hasFetched(1)))
	start := l.Sched.Now()
	l.must(l.Sched.RunUntil(time.Hour, hasFetched(size/mib)))
	l.wantRate("catching up", megabits(size-mib, l.Sched.Now()-start), 20)
}

// A node that restarts while it catches up resumes before it has measured a round trip.
func TestCatchUpAfterRestart(t *testing.T) {
	const size = 48 * mib
	l := newLinkTrial(t, mustPreset(t, "starlink"))
	home := l.Machines[testedHome]
	l.Crash(home)
	l.must(l.Sched.Run(10 * time.Second))
	l.upload(goodHome, size)
	l.must(l.Sched.Run(30 * time.Second))

	fetched := func() float64 { return l.Sched.Counter("block_resync_total") }
	l.Boot(home)
	l.must(l.Sched.RunUntil(time.Hour, func() bool { return fetched() >= 4 }))
	l.Kill(home)
	l.must(l.Sched.Run(time.Minute))

	l.Boot(home)
	start, before := l.Sched.Now(), fetched()
	l.must(l.Sched.RunUntil(time.Hour, func() bool { return fetched() >= before+32 }))
	l.wantRate("catching up", megabits(32*mib, l.Sched.Now()-start), 15)
}

// A download limit also applies to blocks that arrive in stripes.
func TestDownloadLimitAppliesToStripes(t *testing.T) {
	limit, err := pace.ParseTimetable("10", time.UTC, func(string) (int64, error) { return 10e6 / 8, nil })
	if err != nil {
		t.Fatal(err)
	}
	l := newLinkTrial(t, homesWith(50e6, 20*time.Millisecond))
	l.upload(goodHome, 12*mib)
	l.Crash(l.Machines[gateway])
	l.must(l.Sched.Run(time.Second))
	l.OptionsForTest().DownloadLimit = limit
	l.Boot(l.Machines[gateway])
	l.must(l.Sched.Run(10 * time.Second))

	before := l.Sched.Counter("block_stripes_total")
	if rate := l.download(12 * mib); rate > 11 || l.Sched.Counter("block_stripes_total") == before {
		t.Errorf("the download has %.1f Mbit/s, want at most 10, in stripes", rate)
	}
}

// A download is not much slower with a slow third replica than with none. Each good home has 50 Mbit/s.
func TestSlowReplicaDoesNotSlowDownloads(t *testing.T) {
	for _, name := range []string{"switched off", "slow"} {
		t.Run(name, func(t *testing.T) {
			l := newLinkTrial(t, homesWith(1e6, 12*time.Millisecond))
			l.upload(testedHome, mib) // the slow home learns its capacity, and announces it
			l.wantRate("an upload at a good home", l.upload(goodHome, 24*mib), 40)
			if backlog := l.Machines[testedHome].Node.Blocks().Forwarder.Backlog(); backlog.Blocks > 0 {
				t.Errorf("the slow home was asked to forward %d blocks", backlog.Blocks)
			}
			l.must(l.Sched.Run(time.Minute))
			if name == "switched off" {
				l.must(l.Net.Model().Isolate("a"))
				l.must(l.Sched.Run(10 * time.Second))
			}
			for range 3 {
				l.wantRate("a download", l.download(24*mib), 40)
			}
		})
	}
}

// Downloads use a home again once its link has recovered, although they have been avoiding it.
func TestRecoveredReplicaServesDownloadsAgain(t *testing.T) {
	l := newLinkTrial(t, homesWith(1e6, 12*time.Millisecond))
	l.upload(goodHome, 24*mib)
	l.must(l.Sched.Run(5 * time.Minute))
	l.download(24 * mib)

	l.must(l.Net.Model().SetZoneRates("a", 50e6, 250e6))
	l.must(l.Sched.Run(11 * time.Minute))
	usage, err := l.MeasureUplink("a", func() { l.download(24 * mib) })
	if l.must(err); usage.Sent < 4*mib {
		t.Errorf("the home sent %d bytes of 24 MiB", usage.Sent)
	}
}

// On an uplink that is known to be the bottleneck, two copies of a single block would take twice as long as one.
func TestSingleBlockCrossesSlowUplinkOnce(t *testing.T) {
	for _, kib := range []int64{1000, 1100} {
		l := newLinkTrial(t, homesWith(10e6, 12*time.Millisecond))
		l.upload(testedHome, 8*mib)
		l.must(l.Sched.Run(30 * time.Second))
		l.wantRate(fmt.Sprint(kib, " KiB"), l.upload(testedHome, kib<<10), 6.5)
	}
}

// Beside another upload that keeps the queue full, granary gets a quarter of the link, and leaves at least half.
func TestUploadGetsItsShare(t *testing.T) {
	l := newLinkTrial(t, mustPreset(t, "shared"))
	l.wantRate("the first upload", l.upload(testedHome, 16*mib), 3)
	rate := l.upload(testedHome, 24*mib)
	if l.wantRate("the second upload", rate, 4.5); rate > 10 {
		t.Error("want at most half of the 20 Mbit/s")
	}
}

// A node's first blocks take minutes beside another upload on DSL, which is longer than their timeout on a good link.
func TestFirstBlocksOnSharedDSL(t *testing.T) {
	l := newLinkTrial(t, mustPreset(t, "dslshared"))
	l.must(l.Do(time.Hour, func(ctx context.Context) error {
		return rt.Each(ctx, l.Env, "upload", 3, 3, func(_ context.Context, i int) error {
			resp, _, err := l.s3.Fetch(testedHome, world.RandomUpload(fmt.Sprint("/photos/", i), mib))
			if err == nil && resp.Status != http.StatusOK {
				err = fmt.Errorf("upload %d: status %d", i, resp.Status)
			}
			return err
		})
	}))
}

// The connections that loss requires must not hurt other traffic where the link itself drops packets or queues them.
func TestUploadSparesOtherTraffic(t *testing.T) {
	for _, c := range []struct {
		preset string
		rate   float64
	}{{"policer", 5.5}, {"short10", 7}, {"call", 2.7}, {"dsl", 0.8}} {
		l := newLinkTrial(t, mustPreset(t, c.preset))
		size := int64(c.rate*2+1) * mib
		l.upload(testedHome, size)
		lost, delay := l.pingDuring(func() { l.wantRate(c.preset, l.upload(testedHome, size), c.rate) })
		if lost > 5 || delay > 100*time.Millisecond {
			t.Errorf("%s: %.1f %% of the pings are lost, and a tenth take more than %v one way", c.preset, lost, delay)
		}
	}
}
