package study

import (
	"math"
	"slices"
	"time"

	"gonum.org/v1/gonum/floats"
	"gonum.org/v1/gonum/stat"
	"gonum.org/v1/gonum/stat/distuv"
)

// The phases of a run. Every request after the warm-up belongs to wholeRun, and to one of the last three.
const (
	warmup   = "warmup"
	wholeRun = "all"
	before   = "before" // no fault has begun
	during   = "during" // a fault is active, data is migrating, or nodes are catching up after a fault
	after    = "after"
)

// phaseAt returns the phase at a time before the end of the run.
func (r *run) phaseAt(t time.Duration) string {
	switch {
	case t < 0:
		return warmup
	case slices.ContainsFunc(r.Faults, func(p period) bool { return p.From <= t && t < p.To }):
		return during
	case slices.ContainsFunc(r.Faults, func(p period) bool { return p.From <= t }):
		return after
	}
	return before
}

// sample holds the outcomes of some requests.
type sample struct {
	requests, failed, stale, wentBack int
	latencies                         []float64 // of the successful requests, in ms; sorted by percentile
	// completed and bytes count the successful requests that ended within a phase, which lasted for seconds.
	completed, bytes, seconds float64
	// valueBytes is the total size of the values of the requests in latencies.
	valueBytes  float64
	uplinkBytes int64
}

func (s *sample) add(q *request) {
	s.requests++
	if q.Failure != "" {
		s.failed++
		return
	}
	s.latencies, s.valueBytes = append(s.latencies, millis(q.Latency)), s.valueBytes+float64(q.Size)
	if q.Stale {
		s.stale++
	}
	if q.WentBack {
		s.wentBack++
	}
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// percentile returns the smallest latency that perMille thousandths of the requests did not exceed, or NaN if no
// request succeeded.
func (s *sample) percentile(perMille int) float64 {
	if len(s.latencies) == 0 {
		return math.NaN()
	}
	slices.Sort(s.latencies)
	return s.latencies[(len(s.latencies)*perMille+999)/1000-1]
}

// samplePhase returns the sample of the selected requests that began in a phase. Throughput instead counts those that
// ended in it, because an overloaded system would otherwise be credited with work that it does later.
func (r *run) samplePhase(phase string, isSelected func(*request) bool) *sample {
	end := r.End
	isInPhase := func(t time.Duration) bool { return 0 <= t && t < end && (phase == wholeRun || r.phaseAt(t) == phase) }
	s := &sample{}
	for i := range r.Requests {
		q := &r.Requests[i]
		if !isSelected(q) {
			continue
		}
		if isInPhase(q.Start) {
			s.add(q)
		}
		if q.Failure == "" && isInPhase(q.Start+q.Latency) {
			s.completed, s.bytes = s.completed+1, s.bytes+float64(q.Size)
		}
	}

	borders := []time.Duration{0, end}
	for _, p := range r.Faults {
		borders = append(borders, min(p.From, end), min(p.To, end))
	}
	slices.Sort(borders)
	for i, from := range borders[:len(borders)-1] {
		if isInPhase(from) {
			s.seconds += (borders[i+1] - from).Seconds()
		}
	}
	return s
}

// metric is a column of summary.csv that is computed for each run, and then averaged over the seeds.
type metric struct {
	name  string
	value func(*run, *sample) float64 // NaN if the run has no value
	// perMille is set for a percentile.
	perMille int
	// needsAllRuns is set if the runs without a value are the slowest ones, so that the mean of the others is too low.
	needsAllRuns bool
}

func percentileMetric(name string, perMille int) metric {
	value := func(_ *run, s *sample) float64 { return s.percentile(perMille) }
	return metric{name: name, value: value, perMille: perMille}
}

func (s *sample) percentOf(count int) float64 { return 100 * float64(count) / float64(s.requests) }

// megabitsPerSecond returns the rate of the successful requests while each was in progress.
func (s *sample) megabitsPerSecond() float64 { return 8 * s.valueBytes / 1e3 / floats.Sum(s.latencies) }

var metrics = []metric{
	{name: "mean_ms", value: func(_ *run, s *sample) float64 { return stat.Mean(s.latencies, nil) }},
	percentileMetric("p50_ms", 500),
	percentileMetric("p90_ms", 900),
	percentileMetric("p99_ms", 990),
	percentileMetric("p999_ms", 999),
	{name: "max_ms", value: func(_ *run, s *sample) float64 { return s.percentile(1000) }},
	{name: "ok_per_s", value: func(_ *run, s *sample) float64 { return s.completed / s.seconds }},
	{name: "mb_per_s", value: func(_ *run, s *sample) float64 { return s.bytes / 1e6 / s.seconds }},
	{name: "request_mbit_s", value: func(_ *run, s *sample) float64 { return s.megabitsPerSecond() }},
	{name: "failed_percent", value: func(_ *run, s *sample) float64 { return s.percentOf(s.failed) }},
	{name: "stale_percent", value: func(_ *run, s *sample) float64 { return s.percentOf(s.stale) }},
	{name: "went_back_percent", value: func(_ *run, s *sample) float64 { return s.percentOf(s.wentBack) }},
	{name: "zone_mb", value: func(r *run, _ *sample) float64 { return float64(r.ZoneBytes) / 1e6 }},
	{name: "uplink_mb", value: func(_ *run, s *sample) float64 { return float64(s.uplinkBytes) / 1e6 }},
	{name: "stored_mb", value: func(r *run, _ *sample) float64 { return r.storedMegabytes() }},
	{name: "catch_up_s", value: func(r *run, _ *sample) float64 { return r.catchUpSeconds() }, needsAllRuns: true},
}

// storedMegabytes returns the size of all nodes' blocks, or NaN if it was not measured.
func (r *run) storedMegabytes() float64 {
	if r.CatchUp == nil {
		return math.NaN()
	}
	return float64(r.CatchUp.StoredBytes) / 1e6
}

// catchUpSeconds returns the length of the catch-up, or NaN if it was not measured or did not finish.
func (r *run) catchUpSeconds() float64 {
	if r.CatchUp == nil || !r.CatchUp.IsComplete {
		return math.NaN()
	}
	return (r.CatchUp.Period.To - r.CatchUp.Period.From).Seconds()
}

// tailSamplesMin is the number of requests that must lie above a percentile, in all runs together.
const tailSamplesMin = 10

// estimate returns the mean of the metric over the runs, and the ends of its 95 % confidence interval by Student's t
// distribution. The interval is NaN for a single run, and all three are NaN for a percentile with too few samples.
func (m metric) estimate(runs []*run, samples []*sample) (mean, low, high float64) {
	var values []float64
	tail, isThin := 0, false
	for i, s := range samples {
		if value := m.value(runs[i], s); !math.IsNaN(value) {
			values = append(values, value)
		}
		above := len(s.latencies) * (1000 - m.perMille) / 1000
		tail, isThin = tail+above, isThin || above == 0
	}
	hasTooFewSamples := m.perMille > 0 && (isThin || tail < tailSamplesMin)
	switch nan := math.NaN(); {
	case len(values) == 0 || hasTooFewSamples || (m.needsAllRuns && len(values) < len(runs)):
		return nan, nan, nan
	case len(values) == 1:
		return values[0], nan, nan
	}
	n := float64(len(values))
	mean, deviation := stat.MeanStdDev(values, nil)
	half := distuv.StudentsT{Sigma: 1, Nu: n - 1}.Quantile(0.975) * stat.StdErr(deviation, n)
	return mean, max(mean-half, 0), mean + half // no metric can be negative
}
