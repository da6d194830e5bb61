package netsim

import (
	"fmt"
	"slices"
	"time"
)

// These types mirror a [[zone]] of the TOML file, like those in parse.go.
type (
	fileZone struct {
		Name         string           `toml:"name"`
		Up           *string          `toml:"up"`
		Down         *string          `toml:"down"`
		Queue        *string          `toml:"queue"`
		UpQueue      *string          `toml:"up_queue"`
		DownQueue    *string          `toml:"down_queue"`
		Schedule     []fileStep       `toml:"schedule"`
		UpTrace      *string          `toml:"up_trace"`
		DownTrace    *string          `toml:"down_trace"`
		DelayTrace   *string          `toml:"delay_trace"`
		Extra        filePercentiles  `toml:"extra"`
		Bursts       fileBursts       `toml:"bursts"`
		Reorder      fileReordering   `toml:"reorder"`
		CrossTraffic fileCrossTraffic `toml:"cross_traffic"`
		NAT          bool             `toml:"nat"`
	}
	fileStep struct {
		For   *string `toml:"for"`
		Up    *string `toml:"up"`
		Down  *string `toml:"down"`
		Delay *string `toml:"delay"`
	}
	fileBursts struct {
		Every  *string `toml:"every"`
		Length *string `toml:"length"`
		Loss   *string `toml:"loss"`
	}
	fileReordering struct {
		Share *string `toml:"share"`
		Delay *string `toml:"delay"`
	}
	fileCrossTraffic struct {
		Uploads int     `toml:"uploads"`
		Up      *string `toml:"up"`
		Down    *string `toml:"down"`
	}
)

func (v *topologyValidator) convertZone(f fileZone, readTrace readFunc) Zone {
	what := fmt.Sprintf("zone %q", f.Name)
	z := Zone{Name: f.Name, NAT: f.NAT}
	readLimit(v, what+": up", f.Up, rateUnits, &z.Up)
	readLimit(v, what+": down", f.Down, rateUnits, &z.Down)
	readLimit(v, what+": queue", f.Queue, timeUnits, &z.Queue)
	readLimit(v, what+": up_queue", f.UpQueue, timeUnits, &z.UpQueue)
	readLimit(v, what+": down_queue", f.DownQueue, timeUnits, &z.DownQueue)
	// A Zone cannot distinguish an unlimited queue in one direction from an absent key.
	isUnlimited := func(queue *string) bool { return queue != nil && *queue == noLimit }
	if z.Queue != 0 && (isUnlimited(f.UpQueue) || isUnlimited(f.DownQueue)) {
		v.addProblem("%s: queue limits both directions; to leave one unlimited, set only up_queue or down_queue", what)
	}

	v.convertSchedule(what+": schedule", f.Schedule, &z)
	loadTrace(v, what+": up_trace", f.UpTrace, readTrace, parseRateTrace, &z.UpSchedule)
	loadTrace(v, what+": down_trace", f.DownTrace, readTrace, parseRateTrace, &z.DownSchedule)
	loadTrace(v, what+": delay_trace", f.DelayTrace, readTrace, parseDelayTrace, &z.DelaySchedule)

	z.Extra = v.convertPercentiles(what+": extra", f.Extra)
	readQuantity(v, what+": bursts: every", f.Bursts.Every, timeUnits, &z.Bursts.Every)
	readQuantity(v, what+": bursts: length", f.Bursts.Length, timeUnits, &z.Bursts.Length)
	readQuantity(v, what+": bursts: loss", f.Bursts.Loss, lossUnits, &z.Bursts.Loss)
	readQuantity(v, what+": reorder: share", f.Reorder.Share, lossUnits, &z.Reorder.Share)
	readQuantity(v, what+": reorder: delay", f.Reorder.Delay, timeUnits, &z.Reorder.Delay)

	z.CrossTraffic.Uploads = f.CrossTraffic.Uploads
	readQuantity(v, what+": cross_traffic: up", f.CrossTraffic.Up, rateUnits, &z.CrossTraffic.Up)
	readQuantity(v, what+": cross_traffic: down", f.CrossTraffic.Down, rateUnits, &z.CrossTraffic.Down)
	return z
}

// convertSchedule sets the schedules of z for the settings that the steps mention.
func (v *topologyValidator) convertSchedule(what string, steps []fileStep, z *Zone) {
	durations := make([]time.Duration, len(steps))
	var up, down, delay []*string
	for i, step := range steps {
		if step.For == nil || step == (fileStep{For: step.For}) {
			v.addProblem(`%s: step %d needs "for", and at least one of up, down and delay`, what, i+1)
			return
		}
		readQuantity(v, fmt.Sprintf("%s: step %d: for", what, i+1), step.For, timeUnits, &durations[i])
		up = append(up, step.Up)
		down = append(down, step.Down)
		delay = append(delay, step.Delay)
	}
	z.UpSchedule = convertSteps[BitRate](v, what+": up", durations, up, rateUnits)
	z.DownSchedule = convertSteps[BitRate](v, what+": down", durations, down, rateUnits)
	z.DelaySchedule = convertSteps[time.Duration](v, what+": delay", durations, delay, timeUnits)
}

// convertSteps returns the schedule of one setting, or nil if no step has a value for it. A step without a value
// keeps that of the previous step.
func convertSteps[T BitRate | time.Duration](
	v *topologyValidator, what string, durations []time.Duration, values []*string, units []unit,
) *Schedule[T] {
	first := slices.IndexFunc(values, func(s *string) bool { return s != nil })
	if first < 0 {
		return nil
	}
	if first > 0 {
		v.addProblem("%s: step %d sets it, so the first step must too", what, first+1)
		return nil
	}
	s := &Schedule[T]{}
	var value T
	for i, duration := range durations {
		readQuantity(v, fmt.Sprintf("%s: step %d", what, i+1), values[i], units, &value)
		s.Steps = append(s.Steps, Step[T]{Duration: duration, Value: value})
	}
	return s
}

// loadTrace reads and parses the named trace into *to, unless name is nil.
func loadTrace[T BitRate | time.Duration](
	v *topologyValidator, what string, name *string, read readFunc, parse func([]byte) (*Schedule[T], error),
	to **Schedule[T],
) {
	if name == nil {
		return
	}
	if *to != nil {
		v.addProblem("%s: the schedule sets the same value; remove one", what)
		return
	}
	data, err := read(*name)
	if err == nil {
		*to, err = parse(data)
	}
	if err != nil {
		v.addProblem("%s: %q: %v", what, *name, err)
	}
}
