// Package vmpause lets a node learn from its peers that all of its clocks have stood still, as in a paused virtual
// machine. Such a node believes that its leases and deadlines are still running, and must restart.
//
// Every ping carries a reading of the sender's monotonic clock. From these readings and its own clock, the receiver
// maintains a lower bound on the sender's clock, and sends it back in the hello of every new connection. A node whose
// clock is below that bound has lost time. Peers close silent connections within seconds, so after a longer pause the
// node reads such a hello before it can send them any row.
//
// A delayed message only lowers the bound, and wall clocks play no part. A busy or stopped process, a partition and a
// step of the date can therefore not be mistaken for a pause.
//
// A machine that was suspended needs no peer, because its operating system counts the time asleep. See DESIGN.md for
// both cases.
//
// This package is not public API, and may change at any time.
package vmpause

import (
	"errors"
	"time"

	"granary/core/lib/codec"
	"granary/core/rt"
)

const (
	// lagMin is the least lag behind a peer's bound that counts as a pause.
	lagMin = 2 * time.Second
	// driftDivisor lets a peer's clock run a tenth slower than this node's. Oscillators are far more accurate, but
	// chrony changes the rate of the monotonic clock by up to a twelfth while it corrects the date.
	driftDivisor = 10

	// A node cannot verify a peer's report. It therefore restarts for at most restartBurst reports in a row, and
	// regains one restart in each restartInterval.
	restartBurst    = 5
	restartInterval = time.Hour
)

// ErrPaused ends a connection whose hello has revealed a pause of this node.
var ErrPaused = errors.New("this node was paused and is restarting")

// Config holds the dependencies of a Detector.
type Config struct {
	Env rt.Env
	// Run is a random, non-zero number that changes at every start of the node, as the origin of its clock does.
	Run uint64
	// Describe returns a node's name for the log.
	Describe func(rt.NodeID) string
	// Restart ends the process at once, as a crash would, and starts it again with the given LimitResetsAt. If it is
	// nil, reports are ignored.
	Restart func(limitResetsAt time.Time)
	// LimitResetsAt is the date from which earlier restarts no longer count toward the limit on restarts. It is the
	// argument of the previous process's call to Restart, or zero.
	LimitResetsAt time.Time
}

// Detector tracks the clocks of a node's peers, and checks their reports about the node's own clock. It is safe for
// concurrent use.
type Detector struct {
	cfg      Config
	lock     rt.Locker
	readings map[rt.NodeID]reading
}

// reading is a value of a peer's monotonic clock.
type reading struct {
	run        uint64 // the peer's Config.Run
	value      time.Duration
	receivedAt time.Duration // on this node's clock
}

// lowerBound returns the least value that the peer's clock can have now if it has kept running.
func (r reading) lowerBound(now time.Duration) time.Duration {
	age := max(now-r.receivedAt, 0)
	return rt.AddDurations(r.value, age-age/driftDivisor)
}

// report states that the monotonic clock of one run of the receiver should have reached a certain value.
type report struct {
	Run     uint64        `cbor:"1,keyasint"`
	AtLeast time.Duration `cbor:"2,keyasint"`
}

// New returns a Detector without any readings.
func New(c Config) *Detector {
	return &Detector{cfg: c, lock: c.Env.NewLock(), readings: map[rt.NodeID]reading{}}
}

// Run returns Config.Run, which the node's pings must carry.
func (d *Detector) Run() uint64 { return d.cfg.Run }

// RecordPing records that the given run of a peer has sent a ping when its monotonic clock showed sentAt.
func (d *Detector) RecordPing(peer rt.NodeID, run uint64, sentAt time.Duration) {
	now := d.cfg.Env.Now()
	d.lock.Lock()
	defer d.lock.Unlock()

	// Keep the reading with the higher bound. A ping from after a pause would otherwise erase the evidence of it.
	if known := d.readings[peer]; known.run != run || sentAt > known.lowerBound(now) {
		d.readings[peer] = reading{run: run, value: sentAt, receivedAt: now}
	}
}

// EncodeReport returns the bytes to attach to a hello for a peer, or nil if the peer has never sent a reading.
func (d *Detector) EncodeReport(peer rt.NodeID) []byte {
	now := d.cfg.Env.Now()
	d.lock.Lock()
	known, ok := d.readings[peer]
	d.lock.Unlock()
	if !ok {
		return nil
	}
	return codec.MustMarshal(report{Run: known.run, AtLeast: known.lowerBound(now)})
}

// CheckReport examines the result of a peer's EncodeReport, and calls Config.Restart if it shows a pause of this node.
//
// Errors: ErrPaused if Config.Restart was called and has returned; an error of package codec for a malformed report.
func (d *Detector) CheckReport(peer rt.NodeID, raw []byte) error {
	var r report
	if err := codec.UnmarshalEnvelope(raw, &r); err != nil {
		return err
	}
	env := d.cfg.Env
	lag := max(r.AtLeast, 0) - env.Now()
	if r.Run != d.cfg.Run || lag < lagMin || d.cfg.Restart == nil {
		return nil
	}

	// The limit follows the date, because a machine that is paused for most of each day accumulates little running
	// time.
	date := env.Wall()
	used := max(d.cfg.LimitResetsAt.Sub(date), 0)
	if used > 2*restartBurst*restartInterval {
		used = 0 // restarts alone cannot explain this, so the date has been set back
	}
	if used > (restartBurst-1)*restartInterval {
		env.Error("a peer reports that this machine was paused, but too many such reports have restarted the node; "+
			"restart it yourself if it was paused, and otherwise check the clocks of both machines",
			"peer", d.cfg.Describe(peer), "for", lag.Round(time.Second))
		return nil
	}

	env.Sometimes("a peer reported a pause", true)
	env.Warn("a peer reports that this machine was paused; restarting to drop outdated requests and leases",
		"peer", d.cfg.Describe(peer), "for", lag.Round(time.Second))
	d.cfg.Restart(date.Add(used + restartInterval))
	return ErrPaused
}

// HasReading reports whether the given run of a peer has sent a reading of its clock.
func (d *Detector) HasReading(peer rt.NodeID, run uint64) bool {
	d.lock.Lock()
	defer d.lock.Unlock()
	return d.readings[peer].run == run
}
