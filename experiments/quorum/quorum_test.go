package main

import (
	"bytes"
	"encoding/csv"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"granary/sim/check"
	"granary/sim/testtier"
)

const ms = time.Millisecond

// reduced returns the parameters of a run of about a second.
func reduced() params {
	p := defaultParams()
	p.reads, p.jitters = 300, []time.Duration{0, 20 * ms, 50 * ms}
	return p
}

func TestOutputIsDeterministic(t *testing.T) {
	testtier.SkipSlow(t)
	p := reduced()
	p.reads = 100
	var tables [2][]byte
	for i := range tables {
		results, err := measureAll(p)
		if err != nil {
			t.Fatal(err)
		}
		tables[i] = resultsCSV(p, results)
	}
	if !bytes.Equal(tables[0], tables[1]) {
		t.Errorf("two runs differ:\n%s\n%s", tables[0], tables[1])
	}
	p.seed++
	other, err := measureAll(p)
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Equal(tables[0], resultsCSV(p, other)) {
		t.Error("another seed gives the same table: the seed is not used")
	}
}

// measureQuorums measures the quorum sizes that do or do not always intersect, and compares them with the model.
func measureQuorums(t *testing.T, intersect bool) (params, []result) {
	p := reduced()
	p.sizes = slices.DeleteFunc(p.sizes, func(q quorumSizes) bool { return q.alwaysIntersect(p.zones) != intersect })
	results, err := measureAll(p)
	if err != nil || len(results) == 0 {
		t.Fatalf("%d results: %v", len(results), err)
	}
	for _, c := range results {
		if model := predictedStaleFraction(p, c.size, c.jitter); !near(c.stale, p.reads, model) {
			t.Errorf("%+v, jitter %v: %d stale reads of %d, the model says %.1f", c.size, c.jitter, c.stale,
				p.reads, model*float64(p.reads))
		}
	}
	return p, results
}

// Quorums that intersect never miss a write, whatever the jitter.
func TestReadAfterWriteUnderJitter(t *testing.T) {
	_, results := measureQuorums(t, true)
	for _, c := range results {
		if c.stale != 0 {
			t.Errorf("%+v, jitter %v: %d stale reads, want none", c.size, c.jitter, c.stale)
		}
	}
}

// Quorums that need not intersect miss some writes once there is enough jitter.
func TestReadAfterWriteUnderJitterNeedsIntersectingQuorums(t *testing.T) {
	p, results := measureQuorums(t, false)
	for _, c := range results {
		if c.jitter == p.delay && c.stale == 0 {
			t.Errorf("%+v, jitter %v: no stale read", c.size, c.jitter)
		}
	}
}

// The checker agrees with a simple rule: operations do not overlap here, so a read must return the write
// before it.
func TestCountStaleReads(t *testing.T) {
	p := reduced()
	for _, q := range []quorumSizes{{1, 2}, {2, 2}} {
		w, err := newWorld(p, q, 50*ms)
		if err != nil {
			t.Fatal(err)
		}
		c := result{size: q}
		if err := w.runTrials(p.reads, &c); err != nil {
			t.Fatal(err)
		}
		w.sched.Stop()
		plain, latest := 0, check.ValueID(0)
		for _, op := range w.history.Ops {
			if op.Kind == check.Put {
				latest = op.Value
			} else if op.Value != latest {
				plain++
			}
		}
		got, err := countStaleReads(&w.history)
		if err != nil || got != plain {
			t.Errorf("%+v: judged %d (%v), by the plain rule %d", q, got, err, plain)
		}
	}
}

// The closed-form model agrees with random sampling.
func TestModelMatchesSampling(t *testing.T) {
	p := defaultParams()
	r := rand.New(rand.NewPCG(1, 2))
	const draws = 100_000
	for _, jitter := range []time.Duration{ms, 20 * ms, 35 * ms, 50 * ms} {
		leg := func() float64 { return float64(p.delay-jitter) + 2*float64(jitter)*r.Float64() }
		write2, read2 := 0, 0
		for range draws {
			toReader, toThird := leg(), leg()
			if toReader > toThird+leg() {
				write2++
			}
			asked := leg()
			third, writers := asked+leg(), max(leg()+leg(), toReader)
			if third < writers && toThird > asked {
				read2++
			}
		}
		for _, c := range []struct {
			size  quorumSizes
			stale int
		}{
			{size: quorumSizes{2, 1}, stale: write2},
			{size: quorumSizes{1, 2}, stale: read2},
		} {
			if model := predictedStaleFraction(p, c.size, jitter); !near(c.stale, draws, model) {
				t.Errorf("%+v, jitter %v: %d of %d draws, the model says %.0f", c.size, jitter, c.stale,
					draws, model*draws)
			}
		}
	}
}

// The committed data supports the verdict of README.md.
func TestDataSupportsVerdict(t *testing.T) {
	data, err := os.ReadFile("data.csv")
	if err != nil {
		t.Fatal(err)
	}
	rows, err := csv.NewReader(bytes.NewReader(data)).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	p := defaultParams()
	if len(rows) != 1+len(p.sizes)*len(p.jitters) || !bytes.HasPrefix(data, []byte(header)) {
		t.Fatalf("%d lines, want one for each cell below %s", len(rows), header)
	}
	most := map[quorumSizes]int{}
	for _, row := range rows[1:] {
		var n [5]int // write, read, jitter, reads, stale
		for i := range n {
			if n[i], err = strconv.Atoi(row[i]); err != nil {
				t.Fatal(err)
			}
		}
		q, jitter := quorumSizes{n[0], n[1]}, time.Duration(n[2])*ms
		model := predictedStaleFraction(p, q, jitter)
		if n[3] != p.reads || !near(n[4], n[3], model) {
			t.Errorf("%v: %d stale reads, the model says %.0f", row, n[4], model*float64(n[3]))
		}
		most[q] = max(most[q], n[4])
	}
	for q, stale := range most {
		if q.alwaysIntersect(p.zones) != (stale == 0) {
			t.Errorf("%+v: at most %d stale reads", q, stale)
		}
	}
}

// near reports whether a count of n is within four standard deviations of the expected share.
func near(count, n int, share float64) bool {
	deviation := math.Sqrt(share * (1 - share) * float64(n))
	return math.Abs(float64(count)-share*float64(n)) <= 4*deviation+0.5
}

func TestWilson(t *testing.T) {
	for _, c := range []struct {
		count, n  int
		low, high float64
	}{
		{count: 0, n: 10_000, low: 0, high: 3.8},
		{count: 10_000, n: 10_000, low: 9996.2, high: 10_000},
		{count: 50, n: 100, low: 40.4, high: 59.6},
	} {
		low, high := wilsonInterval(c.count, c.n)
		if math.Abs(low-c.low) > 0.1 || math.Abs(high-c.high) > 0.1 {
			t.Errorf("wilson(%d, %d) = %.1f, %.1f; want %.1f, %.1f", c.count, c.n, low, high, c.low, c.high)
		}
	}
}

// The model's predictions for three replicas are not reported for five.
func TestNoPredictionForOtherReplicaCounts(t *testing.T) {
	for zones, want := range map[int]string{3: "10000", 5: ""} {
		p := defaultParams()
		p.zones = zones
		var r result
		r.size = quorumSizes{write: 1, read: 1}
		fields := bytes.Split(resultsCSV(p, []result{r})[len(header):], []byte(","))
		if got := string(fields[7]); got != want {
			t.Errorf("%d replicas: the model column is %q, want %q", zones, got, want)
		}
	}
}
