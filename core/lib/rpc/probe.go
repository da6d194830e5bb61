package rpc

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/pace"
)

// While a node sends Bulk data to other zones, it sends probes on its Meta connections, and each peer answers
// with a report of the probe's queueing delay and of the data that has arrived. The probes do not use the
// Bulk connections, where the wait for TCP's congestion window would look like a queue in the network.

const (
	// probeBytesMin is the amount of data within one keepalive round that starts the probes.
	probeBytesMin = 32 << 10
	// probeInterval is the interval between rounds of probes, and probesPerRound the maximum number of probes
	// in a round. With more peers than that, each is probed less often.
	probeInterval  = 25 * time.Millisecond
	probesPerRound = 3
	// probeLinger is how long a peer is still probed after the last data was sent to it or arrived there.
	probeLinger = 250 * time.Millisecond
	// reportLifetime is how long a report stays current after the next one was due.
	reportLifetime = 150 * time.Millisecond
	// foregroundLinger is how long the traffic counts as foreground after the last foreground frame.
	foregroundLinger = 500 * time.Millisecond

	probeSize  = 8 + 8
	reportSize = 8 + 8 + 8 + 8
)

// pathMeasurements holds the delay measurements of one Meta connection, which are valid only for one pair of clocks.
// It is guarded by the connection's lock.
type pathMeasurements struct {
	inbound    pace.MinFilter // one-way delay from the peer, plus the offset between the clocks
	rtt        pace.MinFilter
	jitter     pace.Jitter
	delays     [2]time.Duration // queueing delays in the last two reports
	delivered  pace.RateMeter
	received   int64 // the peer's count of Bulk bytes in the last report
	reportedAt time.Duration
	admitted   int64         // peerTraffic.admitted when last checked
	activeAt   time.Duration // when data was last seen to leave or arrive
}

// queueDelay returns the current queueing delay to the peer, ignoring a single late probe.
func (p *pathMeasurements) queueDelay() time.Duration { return min(p.delays[0], p.delays[1]) }

// isActive reports whether data may still be on its way to the peer.
func (p *pathMeasurements) isActive(now time.Duration) bool {
	return p.activeAt != 0 && now-p.activeAt < probeLinger+p.rtt.Min()+p.queueDelay()
}

// encodeWordsFrame encodes a probe or a report.
func encodeWordsFrame(kind frameKind, words ...int64) []byte {
	b := newFrame(8 * len(words))
	for _, w := range words {
		b = binary.BigEndian.AppendUint64(b, uint64(w))
	}
	return finishFrame(b, kind, 0, 0)
}

// parseWords decodes a probe or a report, whose length has been validated.
func parseWords(b []byte) (words [reportSize / 8]int64, err error) {
	for i := range len(b) / 8 {
		words[i] = int64(binary.BigEndian.Uint64(b[8*i:]))
		if words[i] < 0 {
			return words, fmt.Errorf("%w: negative number in a probe or report", errFrame)
		}
	}
	return words, nil
}

// recordPing updates the base delay from the peer, using the send time in a ping's token. The base delay is
// therefore known before a transfer begins, without additional idle traffic.
func (c *conn) recordPing(token uint64) {
	if token == 0 || c.class != Meta {
		return
	}
	now := c.env.Now()
	c.lock.Lock()
	defer c.lock.Unlock()
	c.measured.inbound.Add(now, now-time.Duration(token))
}

// recordPong updates the base round-trip time and, unless either node is sending data, the jitter.
func (c *conn) recordPong(now, rtt time.Duration) {
	c.ep.classifyLink(c.peer)
	probedAt := time.Duration(c.peer.traffic.probedAt.Load())
	idle := !c.ep.uplink.probing.Load() && (probedAt == 0 || now-probedAt > time.Second)
	c.lock.Lock()
	defer c.lock.Unlock()
	c.measured.rtt.Add(now, rtt)
	if idle {
		c.measured.jitter.Add(rtt)
	}
}

// sendProbe sends a probe, which also announces this node's uplink rate.
func (c *conn) sendProbe(rate int64) {
	var err error
	c.lock.Lock()
	if c.ready {
		err = c.enqueueControlFrame(encodeWordsFrame(kindProbe, int64(c.env.Now()), rate))
	}
	c.unlockAndCloseIf(err)
}

// onProbe answers a probe with a report.
func (c *conn) onProbe(b []byte) error {
	words, err := parseWords(b)
	if err != nil {
		return err
	}
	sentAt := words[0]
	now := c.env.Now()
	traffic := &c.peer.traffic
	c.peer.estimator.RecordPeerLimit(now, words[1])
	traffic.probedAt.Store(int64(now))
	c.lock.Lock()
	defer c.lock.Unlock()
	delay := max(c.measured.inbound.Add(now, now-time.Duration(sentAt)), 0)
	return c.enqueueControlFrame(encodeWordsFrame(kindReport, sentAt, int64(now), int64(delay),
		traffic.received.Load()))
}

// onReport records the answer to a probe.
func (c *conn) onReport(b []byte) error {
	words, err := parseWords(b)
	if err != nil {
		return err
	}

	now := c.env.Now()
	rtt := now - time.Duration(words[0])
	peerTime := words[1]
	delay := time.Duration(words[2])
	received := words[3]
	if rtt < 0 {
		return fmt.Errorf("%w: report of a probe that was never sent", errFrame)
	}

	c.peer.estimator.RecordResponse()
	c.lock.Lock()
	defer c.lock.Unlock()
	p := &c.measured

	// A queue in one direction lengthens the round trip by as much. Any further one-way delay is the result of
	// a clock that drifts or jumps.
	p.delays = [2]time.Duration{min(delay, p.rtt.Add(now, rtt)), p.delays[0]}
	p.delivered.Add(time.Duration(peerTime), received)
	if received-p.received > ungatedBytesMax && now-p.reportedAt < time.Second {
		p.activeAt = now
	}
	p.received, p.reportedAt = received, now
	return nil
}

// probeLoop runs the probes and the controller during transfers, and sleeps in between.
func (ep *Endpoint) probeLoop(ctx context.Context) error {
	u := ep.uplink
	for u.wake.Park(ctx) == nil {
		if u.recent.Load() < probeBytesMin {
			continue
		}
		u.probing.Store(true)
		run := prober{ep: ep}
		u.steer(func(c *pace.Controller) { c.Resume(ep.env.Now()) })
		for run.probeOnce() && ep.env.Sleep(ctx, run.interval()) == nil {
		}
		u.recent.Store(0)
		u.probing.Store(false)
	}
	return nil
}

// steer calls f with the controller, and applies the resulting rate.
func (u *uplink) steer(f func(*pace.Controller)) {
	u.lock.Lock()
	f(&u.controller)
	rate := u.controller.Rate()
	u.lock.Unlock()
	u.paced.SetRate(rate)
}

// prober is the state of probeLoop during one period of activity.
type prober struct {
	ep           *Endpoint
	turn         int // index of the next peer to probe
	foregroundAt time.Duration
	external     pace.RateMeter // traffic through paceExternal
}

// interval returns the time until the next round. It is longer on slow links, to limit the overhead.
func (p *prober) interval() time.Duration {
	if rate := p.ep.Uplink().Rate; rate != 0 && rate < 1<<20 {
		return 2 * probeInterval
	}
	return probeInterval
}

// probeOnce passes the latest reports to the controller and sends a round of probes. It returns false if no
// data is being sent.
func (p *prober) probeOnce() bool {
	ep := p.ep
	u := p.ep.uplink
	now := p.ep.env.Now()
	p.external.Add(now, u.external.Load())
	if u.foreground.Swap(false) {
		p.foregroundAt = now
	}

	active, idle, backlogged := ep.surveyLinks(now)
	limited := u.paced.Waiting()
	if len(active) == 0 && !limited && now-time.Duration(u.externalAt.Load()) > time.Second {
		return false
	}

	targets := ep.addReferences(active, idle)
	rounds := time.Duration((len(targets) + probesPerRound - 1) / probesPerRound)
	if s, ok := combineReports(targets, now, rounds*p.interval()+reportLifetime); ok {
		s.Delivered += p.external.Rate()
		s.Foreground = p.foregroundAt != 0 && now-p.foregroundAt < foregroundLinger
		s.Limited, s.Backlogged = limited, backlogged
		u.steer(func(c *pace.Controller) { c.Update(s); u.sample = s })
	}

	rate := ep.Uplink().Rate
	for range min(len(targets), probesPerRound) {
		p.turn++
		targets[p.turn%len(targets)].sendProbe(rate)
	}
	return true
}

// surveyLinks returns the Meta connections to the paced peers that data is being sent to, and to the other
// paced peers. backlogged reports whether data for each active peer is waiting for TCP.
func (ep *Endpoint) surveyLinks(now time.Duration) (active, idle []*conn, backlogged bool) {
	// Collect the connections first, so that the endpoint's lock is released before theirs are taken.
	ep.lock.Lock()
	conns := ep.connsWhere(func(c *conn) bool {
		return c.peer.isPaced() && (c == c.peer.meta.c || (c.class == Bulk && !c.parallel.Load() && !c.isIdleBulk()))
	})
	ep.lock.Unlock()

	var blocked []*peer
	for _, c := range conns {
		c.lock.Lock()
		admitted := c.peer.traffic.admitted.Load()
		if admitted != c.measured.admitted || c.peer.traffic.waiting.Load() > 0 {
			c.measured.admitted, c.measured.activeAt = admitted, now
		}

		switch {
		case c.class == Bulk:
			if c.queuedBytes >= dataMax {
				blocked = append(blocked, c.peer)
			}
		case !c.ready:
		case c.measured.isActive(now):
			active = append(active, c)
		default:
			idle = append(idle, c)
		}
		c.lock.Unlock()
	}
	unblocked := func(c *conn) bool { return !slices.Contains(blocked, c.peer) && c.peer.traffic.blocked.Load() == 0 }
	return active, idle, len(active) > 0 && !slices.ContainsFunc(active, unblocked)
}

// addReferences adds idle peers to the active ones until they span two zones, if possible. Only a queue on
// this node's uplink delays the probes to both.
func (ep *Endpoint) addReferences(active, idle []*conn) []*conn {
	var first string
	for i, c := range slices.Concat(active, idle) {
		zone := ep.hooks.Zone(c.peer.id)
		if i > 0 && zone == first {
			continue
		}
		if i >= len(active) {
			active = append(active, c)
		}
		first = zone
		if i > 0 {
			break
		}
	}
	return active
}

// combineReports summarizes the reports that are at most maxAge old. The uplink's queueing delay is the least
// of any path, and the round-trip time the greatest. ok is false if there is no such report.
func combineReports(conns []*conn, now, maxAge time.Duration) (s pace.Sample, ok bool) {
	s.Now = now
	for _, c := range conns {
		c.lock.Lock()
		if p := &c.measured; p.reportedAt != 0 && now-p.reportedAt <= maxAge {
			if delay, jitter := p.queueDelay(), p.jitter.Allowance(); !ok || delay-jitter < s.Delay-s.Jitter {
				s.Delay, s.Jitter = delay, jitter
			}
			s.RTT, ok = max(s.RTT, p.rtt.Min()), true
			s.Delivered += p.delivered.Rate()
		}
		c.lock.Unlock()
	}
	return s, ok
}
