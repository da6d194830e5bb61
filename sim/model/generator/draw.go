package generator

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"time"

	"granary/sim/model"
)

// Options bound the steps that Draw returns.
type Options struct {
	Steps int           // their approximate number
	Span  time.Duration // the sum of the pauses in each lane
	// Scale multiplies the number of buckets, which is one to three, and of lanes, which is two to five. 0 means 1.
	Scale int
	// RoundTrip is the typical time of a round trip between nodes. Racing steps start within a few of them.
	RoundTrip time.Duration
	// Sequential makes each step wait for the previous one, so that the model determines nearly every response.
	Sequential bool
	// Prefix begins the names of all buckets, so that several lists of steps can run on one cluster.
	Prefix string
	// BlockSize is the size of a block in bytes. Some objects have several.
	BlockSize int
	// PartSizeMin is the store's minimum part size in bytes. 0 means model.PartSizeMin.
	PartSizeMin int
	// LongRequests is the number of slow requests for large objects. They run concurrently, and in addition to Steps.
	LongRequests int
	// MultipartMoves is the number of large objects that are moved with UploadPartCopy, also in addition to Steps.
	MultipartMoves int
}

// Draw returns a list of steps. It is a pure function of the random source and the options.
//
// Each lane uses only a few kinds of request, on the two keys of one folder at a time. Requests that interfere thus
// meet often, as in swarm testing (Groce et al., ISSTA 2012), and the history of each folder stays short.
func Draw(r *rand.Rand, o Options) []Step {
	o.PartSizeMin = cmp.Or(o.PartSizeMin, model.PartSizeMin)
	g := &generator{Rand: r, Options: o, webhooks: r.IntN(2) == 0}
	var buckets []*bucket
	scale := max(1, o.Scale)
	for i := range scale * (1 + r.IntN(3)) {
		buckets = append(buckets, g.setUpBucket(fmt.Sprintf("%sbucket%d", o.Prefix, i)))
	}

	lanes := max(len(buckets), scale*(2+r.IntN(4)))
	for i := range lanes {
		var l *lane
		if i >= len(buckets) && g.oneIn(4) {
			l = g.newReplacingLane(i)
		} else {
			l = g.newLane(i, buckets[i%len(buckets)])
		}
		first := len(g.steps)
		for len(g.steps)-first < o.Steps/lanes {
			l.drawBurst()
		}
		if o.Sequential {
			l.spread(g.steps[first:], o.Span/time.Duration(lanes))
		} else {
			l.spread(g.steps[first:], o.Span)
		}
	}
	for i := range o.LongRequests {
		g.drawLongRequest(lanes+i, pick(g, buckets...))
	}
	for i := range o.MultipartMoves {
		g.drawMultipartMove(lanes+o.LongRequests+i, pick(g, buckets...))
	}
	return g.steps
}

type generator struct {
	*rand.Rand
	Options
	steps    []Step
	webhooks bool // every bucket gets one
}

// bucket is what the generator remembers about a bucket.
type bucket struct {
	name    string
	locks   bool // it has object lock, or will get it
	place   bool
	folders []string
	guests  []string
}

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

func pick[T any](g *generator, list ...T) T { return list[g.IntN(len(list))] }

func (g *generator) add(s Step) {
	s.ID, s.Node = len(g.steps)+1, g.IntN(60)
	g.steps = append(g.steps, s)
}

// setUpBucket adds the steps that create a bucket with its first settings.
func (g *generator) setUpBucket(name string) *bucket {
	b := &bucket{name: name, locks: g.oneIn(4), place: g.oneIn(5)}
	if b.place {
		g.setUpPlace(b)
	} else {
		g.setUpOrdinaryBucket(b)
	}
	if g.webhooks {
		g.add(Step{Lane: SetupLane, Kind: model.SetNotification, Bucket: name, Retries: 3})
	}
	return b
}

func (g *generator) setUpOrdinaryBucket(b *bucket) {
	add := func(kind model.Kind, s model.Settings) {
		g.add(Step{Lane: SetupLane, Kind: kind, Bucket: b.name, Settings: s, Retries: 3})
	}
	add(model.CreateBucket, model.Settings{ObjectLock: model.ObjectLock{Enabled: b.locks && !g.oneIn(4)}})
	if versioning := pick(g, model.Unversioned, model.Enabled, model.Suspended); versioning != "" && !b.locks {
		add(model.PutVersioning, model.Settings{Versioning: versioning})
	}
	if g.oneIn(5) {
		add(model.PutLifecycle, model.Settings{Lifecycle: g.drawRules()})
	}
}

// lane draws the steps of one lane.
type lane struct {
	*generator
	index  int
	bucket *bucket
	// actions has each kind of action that the lane uses, repeated according to its weight.
	actions []action

	folder    string
	stepsLeft int // until the lane moves to another folder
	// racePercent is the share of the actions that start together with the previous one.
	racePercent int
	oneKey      bool // all requests are for the folder's first key
	retries     bool // the client retries, and a proxy repeats requests
	blocks      bool // objects are too large to be stored with their metadata
}

func (g *generator) newLane(index int, b *bucket) *lane {
	l := &lane{
		generator:   g,
		index:       index,
		bucket:      b,
		racePercent: pick(g, 10, 30, 50),
		retries:     g.oneIn(2),
		blocks:      g.oneIn(3),
	}
	if g.oneIn(4) {
		l.racePercent, l.actions = 0, []action{racePair}
		return l
	}
	if g.oneIn(6) {
		l.racePercent, l.actions = 0, []action{copyUpload}
		return l
	}
	for _, f := range features {
		if g.IntN(100) >= f.percent || (f.needsLocks && !b.locks) || (f.notInPlaces && b.place) {
			continue
		}
		for range pick(g, 1, 1, 2, 4) {
			l.actions = append(l.actions, f.actions...)
		}
	}
	if b.place {
		l.actions = append(l.actions, placeActions...)
	}
	return l
}

// newReplacingLane returns a lane that keeps deleting a bucket of its own. A shared bucket is seldom empty.
func (g *generator) newReplacingLane(index int) *lane {
	b := &bucket{name: fmt.Sprintf("%sscratch%d", g.Prefix, index), locks: g.oneIn(4)}
	g.setUpOrdinaryBucket(b)
	return &lane{
		generator: g,
		index:     index,
		bucket:    b,
		retries:   g.oneIn(2),
		actions:   []action{replaceBucket, replaceBucket, replaceBucket, get, changeVersioning},
	}
}

// drawBurst adds an action, and any that race with it.
func (l *lane) drawBurst() {
	if l.stepsLeft <= 0 {
		l.changeFolder()
	}
	first := len(l.steps)
	pick(l.generator, l.actions...)(l)
	rivals := 0
	for ; rivals < 2 && l.IntN(100) < l.racePercent; rivals++ {
		l.race(pick(l.generator, l.actions...))
	}

	// The next write would hide what a race has done to the null version.
	if rivals > 0 && l.oneIn(2) {
		listVersions(l)
	}
	l.stepsLeft -= len(l.steps) - first
}

// race adds an action whose first step starts shortly after the lane's latest step.
func (l *lane) race(a action) {
	first := len(l.steps)
	a(l)
	if l.Sequential {
		return
	}

	// A request that takes many round trips can be disturbed in each of them.
	s := &l.steps[first]
	s.Races = true
	if l.oneIn(3) {
		s.Pause = l.drawOffset()
	} else {
		s.Progress = 1 + l.IntN(99)
	}
}

// drawOffset returns a time between the starts of two racing requests.
func (l *lane) drawOffset() time.Duration {
	return time.Duration(l.Float64() * pick(l.generator, 0.1, 1, 2, 6) * float64(l.RoundTrip))
}

// changeFolder moves the lane to a new folder or, less often, to one that it or another lane has used.
func (l *lane) changeFolder() {
	b := l.bucket
	if len(b.folders) > 0 && l.oneIn(4) {
		l.folder, l.stepsLeft = pick(l.generator, b.folders...), 3+l.IntN(5)
		return
	}
	l.folder, l.stepsLeft = fmt.Sprint(pick(l.generator, "f", expiringPrefix), len(b.folders)), 6+l.IntN(12)
	b.folders = append(b.folders, l.folder)
	if !l.oneIn(4) {
		put(l)
	}
}

// spread distributes the span over the pauses between the bursts. Most are short, and a few are long enough for
// the store's background work.
func (l *lane) spread(steps []Step, span time.Duration) {
	weights, sum := make([]float64, len(steps)), 0.0
	for i, s := range steps {
		if !s.Races {
			// The conversion prevents a fused multiply-add, with which arm64 would compute another sum.
			weights[i] = float64(l.Float64() * pick(l.generator, 0, 0, 1, 1, 1, 1, 1, 10.0))
			sum += weights[i]
		}
	}
	for i := range steps {
		steps[i].Pause += time.Duration(weights[i] / max(sum, 1) * float64(span)).Round(time.Microsecond)
		if l.Sequential {
			steps[i].Lane = 0
		}
	}
}

// emit adds a step to the lane.
func (l *lane) emit(s Step) {
	s.Lane, s.Bucket = l.index, l.bucket.name
	if l.retries {
		s.Retries = l.IntN(3)
		if l.oneIn(10) && !l.Sequential {
			s.Repeat = pick(l.generator, l.drawOffset(), l.drawOffset(), time.Duration(l.Int64N(5e9))) + 1
		}
	}
	l.add(s)
}

// keys returns the two keys of the lane's folder. Most requests are for the first.
func (l *lane) keys() (key, other string) {
	if !l.oneKey && l.oneIn(4) {
		return l.folder + "/b", l.folder + "/a"
	}
	return l.folder + "/a", l.folder + "/b"
}

func (l *lane) key() string {
	key, _ := l.keys()
	return key
}
