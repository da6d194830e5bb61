package timekeeping

import (
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/link"
	"granary/core/rt"
)

// Config holds the dependencies of a Keeper. All fields are required.
type Config struct {
	Env   rt.Env
	Clock *hlc.Clock
	// Lock guards both the Keeper's state and the membership that the functions below read, so that readings are
	// always counted against the current voters. The Keeper holds it while it calls them.
	Lock rt.Locker
	// Voters returns the nodes whose clocks count.
	Voters func() layout.QuorumSet
	// Sources returns the nodes from which this one is copying its data, or nil. The clocks catch up with their
	// majority too, because a majority of the voters may consist of new stores, whose clocks have just started.
	Sources func() []rt.NodeID
	// IsMember reports whether a node belongs to the cluster.
	IsMember func(rt.NodeID) bool
	// IsAlone reports whether this node may serve requests without having heard from any other.
	IsAlone func() bool
}

// Keeper holds one node's readings of its peers' clocks, and its compliance clock. It is safe for concurrent use.
type Keeper struct {
	Config     // its Lock guards the fields below
	clocks     peerClocks
	compliance complianceClock
}

// New returns a Keeper that adjusts c.Clock. Call Load before any other method.
func New(c Config) *Keeper {
	return &Keeper{Config: c, clocks: peerClocks{readings: map[rt.NodeID]clockReading{}}}
}

// HasReadings reports whether any peer's clocks are known. The caller must hold Config.Lock.
func (k *Keeper) HasReadings() bool { return len(k.clocks.readings) > 0 }

// Reading holds the clocks that a peer reported in one message.
type Reading struct {
	Wall       time.Time
	Stamp      hlc.Stamp     // its newest HLC timestamp
	Compliance time.Duration // its compliance clock
	RoundTrip  time.Duration // of the exchange
}

// Record stores a peer's reading, and forgets those of nodes that are no longer members. Call Adjust afterwards.
func (k *Keeper) Record(peer rt.NodeID, r Reading) {
	now := k.Env.Now()
	k.Lock.Lock()
	defer k.Lock.Unlock()
	k.clocks.readings[peer] = clockReading{
		at:         now,
		delay:      r.RoundTrip / 2,
		stamp:      r.Stamp,
		wallAtZero: r.Wall.Add(-now),
		compliance: rt.AddDurations(r.Compliance, -now),
	}
	for id := range k.clocks.readings { //det:ok the keys are deleted, in any order
		if !k.IsMember(id) {
			delete(k.clocks.readings, id)
		}
	}
}

const (
	// ClockWarn is the offset between this node's wall clock and the cluster median above which the node logs
	// a warning.
	ClockWarn = time.Second
	// ReadingMaxAge is how long a reading of a peer's wall clock remains valid.
	ReadingMaxAge = time.Minute
)

// peerClocks holds the clock readings that peers reported in their gossip responses.
type peerClocks struct {
	readings map[rt.NodeID]clockReading
	offset   time.Duration // of the local wall clock from the median
	// corrected is the local wall clock after the adjustment that a majority last agreed on, in the form of
	// clockReading.wallAtZero. It is zero before the first comparison.
	corrected time.Time
	warned    bool
}

type clockReading struct {
	at    time.Duration // time of the reading, on the local monotonic clock
	delay time.Duration // estimated age of the reading on arrival
	stamp hlc.Stamp     // peer's newest HLC timestamp
	// wallAtZero is the peer's wall clock at the moment when the local monotonic clock was zero, so jumps of
	// the local wall clock do not affect it.
	wallAtZero time.Time
	// compliance is the peer's compliance clock minus the local monotonic clock.
	compliance time.Duration
}

// Adjust compares the local clocks with the recorded readings, and passes the result to the HLC.
//
// Timestamps in ordinary messages advance the HLC by at most hlc.SkewMax (see hlc.Clock.MergeBounded), so
// that one bad clock cannot move all others. Here, a timestamp that a majority of the storage nodes has
// reached is merged without that limit. This lets a node that is far behind catch up, including a new node in
// a cluster whose clocks were once far ahead. If a majority of the wall clocks differs from this node's by
// more than hlc.SkewMax in the same direction, the node corrects its wall clock reading before it issues
// timestamps.
func (k *Keeper) Adjust() {
	own := k.Clock.Reached()
	now, self := k.Env.Now(), k.Env.Self()
	origin := k.Env.Wall().Add(-now)

	k.Lock.Lock()
	voters := k.Voters()
	offset, correction := k.clocks.compareClocks(voters.Nodes, self, now, origin)
	k.clocks.offset, k.clocks.corrected = offset, origin.Add(correction)
	result := hlc.Comparison{Alone: k.IsAlone()}
	if correction.Abs() > hlc.SkewMax {
		result.Corrected = k.clocks.corrected
	}
	if k.clocks.hasAgreement(voters, self, now) {
		result.Agreed = k.clocks.corrected
	}
	k.Clock.SetComparison(result)
	var reached hlc.Stamp
	for _, nodes := range [][]rt.NodeID{voters.Nodes, k.Sources()} {
		reached = max(reached, k.clocks.majorityStamp(nodes, self, own))
		k.advanceComplianceClock(nodes)
	}
	warn := max(offset, -offset) > ClockWarn
	changed := warn != k.clocks.warned
	k.clocks.warned = warn
	k.Lock.Unlock()

	k.Clock.Merge(reached)
	k.Env.Gauge("clock_offset_seconds", offset.Seconds())
	switch {
	case changed && warn:
		k.Env.Warn("this node's clock differs from its peers': synchronize it, for example with NTP", "offset", offset,
			"tolerated", hlc.SkewMax)
	case changed:
		k.Env.Info("this node's clock agrees with its peers' again", "offset", offset)
	}
}

// majorityStamp returns the newest HLC timestamp that a majority of the nodes is known to have reached, or zero.
func (p *peerClocks) majorityStamp(nodes []rt.NodeID, self rt.NodeID, own hlc.Stamp) hlc.Stamp {
	var stamps []hlc.Stamp
	for _, id := range nodes {
		if id == self {
			stamps = append(stamps, own)
		} else if r, ok := p.readings[id]; ok {
			stamps = append(stamps, r.stamp)
		}
	}
	reached, _ := majorityReading(len(nodes), stamps)
	return reached
}

// compareClocks compares the local clock with the voters' readings. offset is how far the local wall clock is
// ahead of the median of all fresh readings, including its own. correction is the largest adjustment that a
// majority of the voters agrees the local clock needs. origin is the local wall clock at monotonic time zero.
//
// While a voter has no fresh reading, this node votes with its corrected clock. Otherwise one node of three
// would fall back to its wrong clock as soon as another node stopped.
func (p *peerClocks) compareClocks(voters []rt.NodeID, self rt.NodeID, now time.Duration,
	origin time.Time) (offset, correction time.Duration) {
	var walls, votes []time.Duration
	for _, id := range voters {
		r, ok := p.readings[id]
		if id == self {
			r, ok = clockReading{at: now, wallAtZero: origin}, true
		}
		if ok && now-r.at <= ReadingMaxAge {
			// On a slow link, nearly all of the delay may be in one direction, and would look like an offset.
			ahead, doubt := r.wallAtZero.Add(r.delay).Sub(origin), max(r.delay-link.SlowRTT/2, 0)
			walls = append(walls, ahead-min(max(ahead, -doubt), doubt))
			votes = append(votes, ahead)
		}
	}

	majority := len(voters)/2 + 1
	slices.Sort(walls)
	slices.Sort(votes)
	if len(walls) < len(voters) && slices.Contains(voters, self) && !p.corrected.IsZero() {
		votes[slices.Index(votes, 0)] = p.corrected.Sub(origin)
		slices.Sort(votes)
	}
	if n := len(votes); n >= majority {
		correction = max(votes[n-majority], 0) + min(votes[majority-1], 0)
	}

	if !slices.Contains(voters, self) {
		walls = append(walls, 0)
		slices.Sort(walls)
	}
	return -(walls[(len(walls)-1)/2]/2 + walls[len(walls)/2]/2), correction
}

// hasAgreement reports whether a read quorum of the voters, which a node needs anyway to serve requests, agrees with
// the corrected clock. It must include a peer, and outnumber the voters that are known to disagree.
func (p *peerClocks) hasAgreement(voters layout.QuorumSet, self rt.NodeID, now time.Duration) bool {
	agreeing, dissenting := []rt.NodeID{self}, 0
	for _, id := range voters.Nodes {
		switch r, ok := p.readings[id]; {
		case !ok || now-r.at > ReadingMaxAge:
		case r.wallAtZero.Sub(p.corrected).Abs() <= hlc.SkewMax:
			agreeing = append(agreeing, id)
		default:
			dissenting++
		}
	}
	return len(agreeing) > max(1, dissenting) &&
		voters.HasReadQuorum(func(id rt.NodeID) bool { return slices.Contains(agreeing, id) })
}

// Offset returns how far this node's wall clock is ahead of the median of the members' clocks, negative
// if it is behind. It is zero before the first comparison.
func (k *Keeper) Offset() time.Duration {
	k.Lock.Lock()
	defer k.Lock.Unlock()
	return k.clocks.offset
}

// HasWarned reports whether the latest message that Adjust has logged is its warning.
func (k *Keeper) HasWarned() bool {
	k.Lock.Lock()
	defer k.Lock.Unlock()
	return k.clocks.warned
}
