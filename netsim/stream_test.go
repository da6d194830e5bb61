package netsim

import (
	"errors"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// pass drives s until no event is pending, or until limit, and returns the time of the last arrival.
func pass(s *Stream, limit time.Duration) (last time.Duration) {
	for {
		at, ok := s.NextEventTime()
		if !ok || at > limit {
			return last
		}
		before := s.ArrivedBytes()
		s.AdvanceTo(at)
		if s.ArrivedBytes() > before {
			last = at
		}
	}
}

func mustStream(t interface {
	Helper()
	Fatal(...any)
}, m *Model, tcp TCPParams) *Stream {
	t.Helper()
	s, err := m.NewStream("a1", "b1", tcp, 100*ms, seeded(1), nil)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func flat() Topology { return UniformTopology("flat", 2, 1, Path{Delay: 50 * ms}, Path{}) }

// slowStart is a simple reference for a perfect path: the window doubles every round trip. It returns the
// time of that many rounds, and half a round for the last train.
func slowStart(bytes, window int64) time.Duration {
	rounds := time.Duration(0)
	for bytes > window {
		bytes -= window
		window *= 2
		rounds++
	}
	return rounds*100*ms + 50*ms
}

func TestSlowStartFromTenSegments(t *testing.T) {
	for _, bytes := range []int64{1, 14_600, 14_601, 43_800, 43_801, 102_200, 1 << 20, 4 << 20} {
		s := mustStream(t, mustModel(t, flat()), DefaultTCP())
		s.Send(0, int(bytes))
		if got, want := pass(s, time.Hour), slowStart(bytes, 14_600); got != want || s.ArrivedBytes() != bytes {
			t.Errorf("%d bytes: %d there at %v, want all at %v", bytes, s.ArrivedBytes(), got, want)
		}
	}
}

// A warm connection sends a megabyte in one window. A connection that was idle for several
// retransmission timeouts restarts with the initial window.
func TestRestartAfterIdle(t *testing.T) {
	for _, c := range []struct {
		rest time.Duration
		keep bool
		want time.Duration
	}{
		{rest: 0, keep: false, want: 50 * ms},
		{rest: 10 * time.Second, keep: false, want: 650 * ms},
		{rest: 10 * time.Second, keep: true, want: 50 * ms},
	} {
		tcp := DefaultTCP()
		tcp.KeepWindow = c.keep
		s := mustStream(t, mustModel(t, flat()), tcp)
		s.Send(0, 4<<20)
		now := pass(s, time.Hour)
		s.Consume(now, 4<<20)
		now += 200 * ms // the last acknowledgements, and the window's update
		s.AdvanceTo(now)
		now += c.rest
		s.Send(now, 1<<20)
		if took := pass(s, time.Hour) - now; took != c.want {
			t.Errorf("rest %v, keep %v: took %v, want %v", c.rest, c.keep, took, c.want)
		}
	}
}

// Small messages on a busy connection never grow the congestion window, so a subsequent megabyte goes through
// slow start.
func TestSmallMessagesDoNotOpenTheWindow(t *testing.T) {
	s := mustStream(t, mustModel(t, flat()), DefaultTCP())
	now := time.Duration(0)
	for range 1000 {
		s.Send(now, 500)
		now += 10 * ms
		for at, ok := s.NextEventTime(); ok && at <= now; at, ok = s.NextEventTime() {
			s.AdvanceTo(at)
		}
	}
	if limit := int64(2 * 14_600); s.cc.cwnd > limit {
		t.Errorf("congestion window %d, want at most %d", s.cc.cwnd, limit)
	}
}

// Two streams that share a link together use exactly its bandwidth, once their windows have opened.
func TestStreamsFillALink(t *testing.T) {
	topo := flat()
	topo.Between.Bandwidth = 200e6
	m := mustModel(t, topo)
	streams := []*Stream{mustStream(t, m, DefaultTCP()), mustStream(t, m, DefaultTCP())}
	const bytes = 32 << 20
	for _, s := range streams {
		s.Send(0, bytes)
	}
	now := time.Duration(0)
	for streams[0].ArrivedBytes()+streams[1].ArrivedBytes() < 2*bytes {
		at, next := time.Duration(1<<62), (*Stream)(nil)
		for _, s := range streams {
			if due, ok := s.NextEventTime(); ok && due < at {
				at, next = due, s
			}
		}
		next.AdvanceTo(at)
		next.Consume(at, int(next.ArrivedBytes()-next.consumed))
		now = at
	}
	least := time.Duration(2 * bytes / 1460 * 1500 * 8 * 1000 / 200) // at 200 Mbit/s, in ns
	if now < least || now > least+time.Second {
		t.Errorf("64 MiB took %v, want %v and at most 1 s to start", now, least)
	}
}

// A packet lost in the middle of a flow is recovered in about one round trip, and a lost final packet after
// the retransmission timeout.
func TestLossIsDelay(t *testing.T) {
	script := func(lost ...int) (RandFunc, *int) {
		n := 0
		return func() uint64 {
			n++
			for _, l := range lost {
				if n == l {
					return 0
				}
			}
			return 1 << 63
		}, &n
	}
	topo := flat()
	topo.Links = []Link{{From: "a", To: "b", Path: Path{Delay: 50 * ms, Loss: 1}}}
	for _, c := range []struct {
		name  string
		bytes []int // sent 10 ms apart
		lost  []int // which packets are lost
		want  time.Duration
	}{
		{name: "none", bytes: []int{100, 100}, want: 60 * ms},
		{
			name:  "the first: noticed when the second is acknowledged",
			bytes: []int{100, 100},
			lost:  []int{1},
			want:  160 * ms,
		},
		{
			name:  "the last: a time-out after the latest acknowledgement",
			bytes: []int{100, 100},
			lost:  []int{2},
			want:  100*ms + 300*ms + 50*ms,
		},
		{
			name:  "both: a probe repeats the last, and its acknowledgement reveals the first",
			bytes: []int{100, 100},
			lost:  []int{1, 2},
			want:  300*ms + 100*ms + 50*ms,
		},
		{
			name:  "the last of several segments: a probe after two round trips",
			bytes: []int{2 * 1460, 2 * 1460},
			lost:  []int{3, 4},
			want:  100*ms + 202*ms + 100*ms + 50*ms,
		},
		{
			name:  "three times: a probe, a time-out, and a doubled one",
			bytes: []int{100},
			lost:  []int{1, 2, 3},
			want:  300*ms + 300*ms + 600*ms + 50*ms,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := mustModel(t, topo)
			draw, _ := script(c.lost...)
			s, err := m.NewStream("a1", "b1", DefaultTCP(), 100*ms, draw, nil)
			if err != nil {
				t.Fatal(err)
			}
			total := int64(0)
			for i, n := range c.bytes {
				s.Send(time.Duration(i)*10*ms, n)
				total += int64(n)
			}
			if got := pass(s, time.Hour); got != c.want || s.ArrivedBytes() != total {
				t.Errorf("%d of %d bytes there at %v, want all at %v", s.ArrivedBytes(), total, got, c.want)
			}
		})
	}
}

// A cut delays the bytes. They arrive with the first retransmission after the cut has healed.
func TestCutDelaysBytes(t *testing.T) {
	m := mustModel(t, flat())
	s := mustStream(t, m, DefaultTCP())
	if err := m.Cut("a", "b"); err != nil {
		t.Fatal(err)
	}
	s.Send(0, 100_000)
	if pass(s, 10*time.Second); s.ArrivedBytes() != 0 {
		t.Fatalf("%d bytes went through a cut", s.ArrivedBytes())
	}
	if err := m.Heal("a", "b"); err != nil {
		t.Fatal(err)
	}
	// After the probe at 0.202 s, the time-out is 300 ms and doubles: tries 0.3, 0.9, 2.1, 4.5, 9.3 and 18.9 s later.
	for s.ArrivedBytes() == 0 {
		at, ok := s.NextEventTime()
		if !ok {
			t.Fatal("nothing is due")
		}
		if s.AdvanceTo(at); s.ArrivedBytes() > 0 && at != 19_152*ms {
			t.Errorf("first bytes at %v, want 19.152s", at)
		}
	}
	if pass(s, time.Hour); s.ArrivedBytes() != 100_000 {
		t.Errorf("%d bytes arrived, want all", s.ArrivedBytes())
	}
}

// If only the return path is cut, bytes arrive exactly once until the window is full.
func TestCutOfReturnPath(t *testing.T) {
	m := mustModel(t, flat())
	s := mustStream(t, m, DefaultTCP())
	if err := m.CutOneWay("b", "a"); err != nil {
		t.Fatal(err)
	}
	s.Send(0, 100_000)
	if pass(s, 10*time.Second); s.ArrivedBytes() != 14_600 || s.UnackedBytes() != 100_000 {
		t.Errorf("%d arrived, %d not acknowledged; want 14600, 100000", s.ArrivedBytes(), s.UnackedBytes())
	}
	m.ClearFaults()
	if pass(s, time.Hour); s.ArrivedBytes() != 100_000 {
		t.Errorf("%d bytes arrived, want all", s.ArrivedBytes())
	}
}

// A receiver that stops reading stops the sender when the receive buffer is full. Reading lets it continue.
func TestReceiveWindow(t *testing.T) {
	tcp := DefaultTCP()
	tcp.Receive = 64 << 10
	s := mustStream(t, mustModel(t, flat()), tcp)
	s.Send(0, 200_000)
	now := pass(s, time.Hour)
	if s.ArrivedBytes() != tcp.Receive {
		t.Fatalf("%d bytes arrived unread, want %d", s.ArrivedBytes(), tcp.Receive)
	}
	for now += time.Second; s.ArrivedBytes() < 200_000; now += time.Second {
		before := s.ArrivedBytes()
		s.Consume(now, int(s.ArrivedBytes()-s.consumed))
		pass(s, now+time.Second)
		if s.ArrivedBytes() == before {
			t.Fatalf("stuck at %d bytes", before)
		}
	}
}

// After HaltSender, the bytes in flight arrive and no other event is pending.
func TestHalt(t *testing.T) {
	m := mustModel(t, flat())
	s := mustStream(t, m, DefaultTCP())
	s.Send(0, 100_000)
	s.HaltSender()
	if pass(s, time.Hour); s.ArrivedBytes() != 14_600 {
		t.Errorf("%d bytes arrived, want the first window", s.ArrivedBytes())
	}
	s = mustStream(t, m, DefaultTCP())
	if err := m.Cut("a", "b"); err != nil {
		t.Fatal(err)
	}
	s.Send(time.Hour, 100)
	s.HaltSender()
	if at, ok := s.NextEventTime(); ok {
		t.Errorf("due at %v after the end", at)
	}
}

// WatchAcks makes NextEventTime include acknowledgements.
func TestWatch(t *testing.T) {
	s := mustStream(t, mustModel(t, flat()), DefaultTCP())
	s.Send(0, 100)
	s.AdvanceTo(50 * ms)
	if at, ok := s.NextEventTime(); ok {
		t.Errorf("due at %v, without Watch", at)
	}
	s.WatchAcks(true)
	if at, ok := s.NextEventTime(); at != 100*ms || !ok {
		t.Errorf("due %v, %v; want 100ms", at, ok)
	}
	if s.AdvanceTo(100 * ms); s.UnackedBytes() != 0 {
		t.Errorf("%d bytes not acknowledged", s.UnackedBytes())
	}
}

// Under any network faults, bytes arrive in order and at most once, and all arrive after the network heals.
// NextEventTime is never in the past.
func TestStreamsDeliver(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := mustModel(t, drawImpairments(t, drawTopology(t)))
		tcp := DefaultTCP()
		tcp.Receive = rapid.SampledFrom([]int64{3000, 64 << 10, 4 << 20}).Draw(t, "receive")
		tcp.Window = rapid.SampledFrom([]int64{1460, 20_000, 4 << 20}).Draw(t, "window")
		tcp.Train = rapid.IntRange(1, 20).Draw(t, "train")
		deaf := false
		s, err := m.NewStream("a1", "b2", tcp, 0, seeded(rapid.Uint64().Draw(t, "seed")),
			func(time.Duration) bool { return !deaf })
		if err != nil {
			t.Fatal(err)
		}
		d := driver{t: t, s: s}
		for range rapid.IntRange(1, 30).Draw(t, "actions") {
			d.until(d.now + time.Duration(rapid.IntRange(0, 500).Draw(t, "pause"))*ms)
			actions := []string{"send", "send", "consume", "cut forward", "cut backward", "heal",
				"toggle deafness"}
			switch rapid.SampledFrom(actions).Draw(t, "action") {
			case "send":
				n := rapid.IntRange(1, 100_000).Draw(t, "bytes")
				d.sent += int64(n)
				s.Send(d.now, n)
			case "consume":
				s.Consume(d.now, rapid.IntRange(0, int(s.ArrivedBytes()-s.consumed)).Draw(t, "consume"))
			case "cut forward":
				err = m.CutOneWay("a", "b")
			case "cut backward":
				err = m.CutOneWay("b2", "a1")
			case "heal":
				m.ClearFaults()
			case "toggle deafness":
				deaf = !deaf
			}
			if err != nil {
				t.Fatal(err)
			}
			d.check()
		}
		m.ClearFaults()
		deaf = false
		for range 100_000 {
			if s.Consume(d.now, int(s.ArrivedBytes()-s.consumed)); s.ArrivedBytes() == d.sent {
				return
			}
			at, ok := s.NextEventTime()
			if !ok {
				t.Fatalf("%d of %d bytes, and nothing is due", s.ArrivedBytes(), d.sent)
			}
			d.until(at)
		}
		t.Fatalf("%d of %d bytes at %v", s.ArrivedBytes(), d.sent, d.now)
	})
}

// drawImpairments gives the first zone of topo some of the properties of a bad connection.
func drawImpairments(t *rapid.T, topo Topology) Topology {
	z := &topo.Zones[0]
	if rapid.Bool().Draw(t, "stalls") {
		z.Extra = &DelayDistribution{Percentiles: []Percentile{{500_000, ms}, {million, 500 * ms}}}
	}
	if rapid.Bool().Draw(t, "bursts") {
		z.Bursts = LossBursts{Every: time.Second, Length: 100 * ms, Loss: TotalLoss}
	}
	if rapid.Bool().Draw(t, "reordering") {
		z.Reorder = Reordering{Share: 200_000, Delay: 300 * ms}
	}
	if rapid.Bool().Draw(t, "outages") {
		z.Up, z.UpQueue = 0, 50*ms
		z.UpSchedule = &Schedule[BitRate]{Steps: []Step[BitRate]{{time.Second, 2e6}, {300 * ms, 0}}}
	}
	return topo
}

// driver steps a stream through time and checks its invariants.
type driver struct {
	t       *rapid.T
	s       *Stream
	now     time.Duration
	sent    int64
	arrived int64
}

func (d *driver) until(end time.Duration) {
	for {
		at, ok := d.s.NextEventTime()
		if ok && at < d.now {
			d.t.Fatalf("due at %v, and it is %v", at, d.now)
		}
		if !ok || at > end {
			d.now = end
			return
		}
		d.now = at
		d.s.AdvanceTo(at)
		d.check()
	}
}

func (d *driver) check() {
	s := d.s
	if s.acked > s.arrived || s.arrived > s.sent || s.sent > s.queued || s.queued != d.sent {
		d.t.Fatalf("acked %d, arrived %d, sent %d, queued %d of %d",
			s.acked, s.arrived, s.sent, s.queued, d.sent)
	}
	if s.consumed > s.arrived || s.arrived > s.consumed+s.tcp.Receive || s.arrived < d.arrived {
		d.t.Fatalf("consumed %d, arrived %d before %d", s.consumed, s.arrived, d.arrived)
	}
	d.arrived = s.arrived
	flight := int64(0)
	lost := 0
	waits := 0
	for _, t := range s.trains {
		switch t.state {
		case trainMissing:
			lost++
			flight += t.size
		case trainInFlight:
			flight += t.size
		case trainQueued:
			waits++
		}
	}
	if flight != s.inFlight || lost != s.lost || waits != len(s.retransmits) || (lost > 0 && s.rtoDeadline == 0) {
		d.t.Fatalf("flight %d is %d, lost %d is %d, again %d is %d, alarm %v",
			s.inFlight, flight, s.lost, lost, len(s.retransmits), waits, s.rtoDeadline)
	}
}

func TestTCPValidate(t *testing.T) {
	m := mustModel(t, flat())
	if _, err := m.NewStream("a1", "b1", TCPParams{}, 0, nil, nil); !errors.Is(err, ErrTCP) {
		t.Errorf("zero numbers: %v", err)
	}
	if _, err := m.NewStream("a1", "x", DefaultTCP(), 0, nil, nil); !errors.Is(err, ErrUnknownName) {
		t.Errorf("no such node: %v", err)
	}
}

func BenchmarkStream64MiB(b *testing.B) {
	topo := flat()
	topo.Between.Bandwidth = 1e9
	for range b.N {
		s := mustStream(b, mustModel(b, topo), DefaultTCP())
		s.Send(0, 64<<20)
		for s.ArrivedBytes() < 64<<20 {
			at, _ := s.NextEventTime()
			s.AdvanceTo(at)
			s.Consume(at, int(s.ArrivedBytes()-s.consumed))
		}
	}
}

// joined returns a connection: two streams, whose acknowledgements travel with data.
func joined(t *testing.T, tcp TCPParams, topo Topology) (there, back *Stream) {
	m := mustModel(t, topo)
	there = mustStream(t, m, tcp)
	back, err := m.NewStream("b1", "a1", tcp, 100*ms, seeded(2), nil)
	if err != nil {
		t.Fatal(err)
	}
	PairStreams(there, back)
	return there, back
}

// A request's acknowledgement is piggybacked on the response, or sent after AckDelay if there is none. A
// train of two or more segments is acknowledged immediately.
func TestAcksArePiggybacked(t *testing.T) {
	for _, c := range []struct {
		question, answer int
		known            time.Duration
	}{
		{question: 100, answer: 100, known: 103 * ms},
		{question: 100, answer: 0, known: 140 * ms},
		{question: 2_920, answer: 0, known: 100 * ms},
	} {
		there, back := joined(t, DefaultTCP(), flat())
		there.WatchAcks(true)
		there.Send(0, c.question)
		answered := false
		for there.UnackedBytes() > 0 {
			at, ok := there.NextEventTime()
			if other, has := back.NextEventTime(); has && (!ok || other < at) {
				back.AdvanceTo(other)
				continue
			}
			there.AdvanceTo(at)
			if there.ArrivedBytes() > 0 && !answered && c.answer > 0 {
				answered = true
				back.Send(at+3*ms, c.answer)
			}
			if there.UnackedBytes() == 0 && at != c.known {
				t.Errorf("%d bytes, answer of %d: known to have arrived at %v, want %v", c.question,
					c.answer, at, c.known)
			}
		}
	}
}

// An acknowledgement may be handled after other traffic has advanced the model's clock. The data that it releases is
// then sent at the current time.
func TestOverdueAckDoesNotSendInThePast(t *testing.T) {
	m := mustModel(t, flat())
	s := mustStream(t, m, DefaultTCP())
	s.Send(0, int(s.CongestionWindow())+1)
	s.AdvanceTo(60 * ms)
	mustStream(t, m, DefaultTCP()).Send(150*ms, 1)
	if got := pass(s, time.Hour); got != 200*ms {
		t.Errorf("the last byte arrived at %v, want 200ms", got)
	}
}
