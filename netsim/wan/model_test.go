//go:build linux

package wan

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"granary/netsim"
)

// BenchmarkModelAgainstLinux sends the same bytes over a new connection of Linux's Cubic, and over netsim.Stream, for
// several presets. It reports the mean time of each, and their ratio.
func BenchmarkModelAgainstLinux(b *testing.B) {
	const runs = 15
	for _, c := range []struct {
		preset string
		bytes  int
	}{
		{"3dc-100ms-flat", 16 << 20}, {"clean20", 8 << 20}, {"short10", 4 << 20}, {"policer", 4 << 20},
		{"cable", 8 << 20}, {"wifi", 8 << 20}, {"bursts", 8 << 20}, {"lossy24", 2 << 20}, {"lossy", 1 << 20},
		{"starlink", 2 << 20}, {"shared", 2 << 20},
	} {
		b.Run(c.preset, func(b *testing.B) {
			topo, err := netsim.Preset(c.preset)
			if err != nil {
				b.Fatal(err)
			}
			var real, model time.Duration
			for seed := range uint64(runs) {
				real += timeRealTransfer(b, topo, c.bytes, seed+1) / runs
				model += timeModelTransfer(b, topo, c.bytes, seed+1) / runs
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(real.Seconds(), "linux-s")
			b.ReportMetric(model.Seconds(), "model-s")
			b.ReportMetric(model.Seconds()/real.Seconds(), "model/linux")
		})
	}
}

// timeRealTransfer returns the time to connect from a1 to b1 and deliver the bytes, between untuned hosts.
func timeRealTransfer(b *testing.B, topo netsim.Topology, bytes int, seed uint64) time.Duration {
	untuned := map[string]string{
		"net.ipv4.tcp_congestion_control": "reno",
		"net.ipv4.tcp_wmem":               "4096 16384 4194304",
		"net.ipv4.tcp_rmem":               "4096 131072 6291456",
	}
	n := up(b, topo, Options{Seed: seed, Queue: time.Minute, Congestion: "cubic", Sysctl: untuned})
	defer n.Close()
	start := time.Now()
	if _, err := transfer(n, make([]byte, bytes)); err != nil {
		b.Fatal(err)
	}
	return time.Since(start)
}

// timeModelTransfer is timeRealTransfer for the model.
func timeModelTransfer(b *testing.B, topo netsim.Topology, bytes int, seed uint64) time.Duration {
	m, err := netsim.NewModel(topo)
	if err != nil {
		b.Fatal(err)
	}
	path := topo.Between
	if i := slices.IndexFunc(topo.Links, func(l netsim.Link) bool { return l.From == "a" && l.To == "b" }); i >= 0 {
		path = topo.Links[i].Path
	}
	handshake := 2 * path.Delay
	s, err := m.NewStream("a1", "b1", netsim.DefaultTCP(), handshake, rand.NewPCG(seed, 0).Uint64, nil)
	if err != nil {
		b.Fatal(err)
	}
	now := handshake
	s.Send(now, bytes)
	for s.ArrivedBytes() < int64(bytes) {
		before := s.ArrivedBytes()
		now, _ = s.NextEventTime()
		s.AdvanceTo(now)
		s.Consume(now, int(s.ArrivedBytes()-before))
	}
	return now
}
