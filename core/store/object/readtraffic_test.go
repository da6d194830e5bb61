package object

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// trafficTest is a cluster whose node a reads the key "k", which holds data.
type trafficTest struct {
	*testCluster
	a, b, c *testNode
	data    []byte
	version string // the version ID that reads name, if any
	level   table.Consistency
}

// get reads the object, and checks its content.
func (c *trafficTest) get(ctx context.Context, s *Store) error {
	o, err := s.atLevel(c.level).Get(ctx, testBucket, "k", GetOptions{Version: c.version})
	if err != nil {
		return err
	}
	defer o.Close()
	got, err := readRange(ctx, o, 0, o.Info().Size)
	if err == nil && string(got) != string(c.data) {
		return errors.New("the read returned other content")
	}
	return err
}

// head reads the object's metadata, and checks its size.
func (c *trafficTest) head(ctx context.Context, s *Store) error {
	info, err := s.atLevel(c.level).Head(ctx, testBucket, "k", c.version)
	if err == nil && info.Size != int64(len(c.data)) {
		return fmt.Errorf("the object has %d bytes, want %d", info.Size, len(c.data))
	}
	return err
}

// overwriteAt stores a newer object on some replicas only.
func (c *trafficTest) overwriteAt(nodes ...*testNode) model.Version {
	c.data = content(2, len(c.data)+1)
	v := model.Version{
		ID:     VersionID{9},
		Stamp:  c.a.now(),
		State:  model.StateComplete,
		Size:   int64(len(c.data)),
		Inline: true,
	}
	for _, n := range nodes {
		n.merge("k", v, c.data)
	}
	return v
}

// makeGateway removes a from the replicas.
func (c *trafficTest) makeGateway() {
	c.View.Live = []layout.QuorumSet{layout.MajorityQuorumSet(1, []rt.NodeID{c.b.ID, c.c.ID})}
}

// measureRead returns the duration of a read at a, and the bytes that all nodes send for it and for its read repair.
func (c *trafficTest) measureRead(read func(context.Context, *Store) error) (took time.Duration, sent int, err error) {
	const counter, publishedWithin = "rpc_sent_bytes_total", 2 * time.Second
	c.Run(publishedWithin)
	start := c.Sched.Counter(counter)
	err = c.a.do(func(ctx context.Context, s *Store) error {
		began := c.a.Env.Now()
		defer func() { took = c.a.Env.Now() - began }()
		return read(ctx, s)
	})
	c.Run(publishedWithin)
	return took, int(c.Sched.Counter(counter) - start), err
}

// TestReadTraffic states how often the content of a small object travels between nodes for one read, including any
// repair, and how many round trips the read takes.
func TestReadTraffic(t *testing.T) {
	const size = 16 << 10
	// overheadMax covers the messages of one round trip and the pings of two seconds. It is a twentieth of the
	// two copies that a GET moves without digests.
	const overheadMax = 2 * size / 20

	for _, tc := range []struct {
		name, mutant       string
		prepare            func(*trafficTest)
		isHead, monotonic  bool
		copies, roundTrips int
	}{
		{name: "current", mutant: "table: confirmed rows count as missing", roundTrips: 1},
		{name: "current, monotonic", monotonic: true, roundTrips: 1},
		{
			name:       "current, by version ID",
			roundTrips: 1,
			prepare: func(c *trafficTest) {
				c.setVersioning(bucket.Versioned)
				c.version = c.b.writes("k", string(c.data))
			},
		},
		{name: "current, a peer is down", roundTrips: 1, prepare: func(c *trafficTest) { c.c.crash() }},
		{
			name:       "stale",
			mutant:     "table: any digest matches",
			copies:     2,
			roundTrips: 1,
			prepare:    func(c *trafficTest) { c.overwriteAt(c.b, c.c) },
		},
		{
			name:       "content is missing",
			copies:     2,
			roundTrips: 1,
			prepare: func(c *trafficTest) {
				c.a.merge("k", c.overwriteAt(c.b, c.c), nil)
			},
		},
		// The damaged replica also fetches the content from both others, to repair it.
		{
			name:       "content is damaged",
			copies:     4,
			roundTrips: 1,
			prepare: func(c *trafficTest) {
				v := c.overwriteAt(c.nodes...)
				c.a.corruptRow(replica.Content, model.ContentSortKey([]byte("k"), block.Owner(v.ID), 0))
			},
		},
		{
			name:       "row is damaged",
			copies:     2,
			roundTrips: 1,
			prepare:    func(c *trafficTest) { c.a.corruptRow(replica.Object, []byte("k")) },
		},
		{
			name:       "disk stalls",
			mutant:     "table: a read waits for its own replica",
			copies:     2,
			roundTrips: 1,
			prepare: func(c *trafficTest) {
				c.inject(requestFault{from: c.a, to: "a", method: fetchMethod, holds: true})
			},
		},
		{name: "gateway", copies: 2, roundTrips: 1, prepare: (*trafficTest).makeGateway},

		{name: "HEAD, monotonic", isHead: true, monotonic: true, roundTrips: 1},
		{
			name:       "HEAD, monotonic, gateway",
			isHead:     true,
			monotonic:  true,
			roundTrips: 1,
			prepare:    (*trafficTest).makeGateway,
		},
		{
			name:       "HEAD, monotonic, stale",
			isHead:     true,
			monotonic:  true,
			roundTrips: 1,
			prepare:    func(c *trafficTest) { c.overwriteAt(c.b, c.c) },
		},
		// Both peers send their older content, and receive the newer one in the write-back and in a read repair.
		{
			name:       "HEAD, monotonic, write-back",
			mutant:     "monotonic: a row is written back without its content",
			isHead:     true,
			monotonic:  true,
			copies:     6,
			roundTrips: 3,
			prepare:    func(c *trafficTest) { c.overwriteAt(c.a) },
		},
	} {
		for _, mutant := range sched.MutantsToTest(tc.mutant) {
			t.Run(tc.name, func(t *testing.T) {
				cluster := newClusterOf(t, 6, 0, flat(), table.GCConfig{}, mutant)
				c := &trafficTest{testCluster: cluster, data: content(1, size)}
				c.a = c.nodes[0]
				c.b = c.nodes[1]
				c.c = c.nodes[2]
				c.a.writes("k", string(c.data))
				c.Run(time.Second)
				if tc.prepare != nil {
					tc.prepare(c)
				}
				if tc.monotonic {
					c.level = table.Monotonic
				}
				read := c.get
				if tc.isHead {
					read = c.head
				}

				took, sent, err := c.measureRead(read)
				t.Logf("%v and %d bytes", took, sent)
				want := time.Duration(tc.roundTrips) * roundTrip
				if took < want || took > want+roundTrip/10 {
					err = errors.Join(err, fmt.Errorf("the read took %v, want %d round trips", took, tc.roundTrips))
				}
				if sent/size != tc.copies || (tc.copies == 0 && sent > overheadMax) {
					err = errors.Join(err, fmt.Errorf("%d bytes were sent, want %d copies", sent, tc.copies))
				}
				if (err != nil) != (mutant != "") {
					t.Errorf("mutant %q: %v", mutant, err)
				}
			})
		}
	}
}
