package object

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/feature"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/core/rt"
	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/expiry"
	"granary/core/store/object/model"
	"granary/core/store/object/reclaim"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/disk"
	simnet "granary/sim/net"
	"granary/sim/testcluster"
	"granary/sim/testtier"
)

// roundTrip is that between any two nodes of a testCluster.
const roundTrip = 100 * time.Millisecond

// testCluster has three nodes, each in a zone of its own, that all hold everything.
type testCluster struct {
	*testcluster.Cluster
	nodes          []*testNode
	blockSize      int64
	compress       bool
	gc             table.GCConfig
	orphanPageRefs int
	cost           storeCost
	settings       bucket.Bucket // returned by every lookup of a bucket
	faults         []*requestFault
	// seekTime, if not zero, is added to a commit for each record, and makes the nodes report congestion.
	seekTime time.Duration
	// atPreviousLevel disables the features of the newest feature level.
	atPreviousLevel bool
}

// requireFeature implements feature.Gates.
func (c *testCluster) requireFeature(feature.Feature) error {
	if c.atPreviousLevel {
		return errors.New("the upgrade is not finished")
	}
	return nil
}

// testNode is a machine and the store that runs on it.
type testNode struct {
	*testcluster.Host
	c    *testCluster
	kv   *memkv.DiskImage
	disk *disk.Image

	store      *Store
	changeFeed *changefeed.Feed
	expirer    *expiry.Expirer
	reclaimer  *reclaim.Reclaimer
	deleter    BucketDeleter
	blocks     *block.Store
	repair     *repair.Service
	tables     *table.Tables
	local      kv.Store
	ahead      time.Duration // of its compliance clock
}

// topologyOf adds a node's compliance clock to the static topology.
type topologyOf struct {
	testcluster.Topology
	n *testNode
}

func (o topologyOf) RetentionTime() time.Duration { return o.Env.Now() + o.n.ahead }
func (o topologyOf) RetentionEnd(date time.Time) (time.Duration, error) {
	return rt.AddDurations(o.RetentionTime(), date.Sub(o.Env.Wall())), nil
}

func newTestCluster(t testing.TB, seed uint64, blockSize int64) *testCluster {
	t.Helper()
	return newClusterOf(t, seed, blockSize, flat(), table.GCConfig{})
}

// flat has three zones with a machine each, no jitter.
func flat() netsim.Topology { return testcluster.FlatTopology(3, roundTrip) }

func newClusterOf(t testing.TB, seed uint64, blockSize int64, topo netsim.Topology, gc table.GCConfig,
	mutants ...string) *testCluster {
	t.Helper()
	testtier.SkipSlow(t, "TestSizes", "TestRemove", "TestNoQuorum", "TestDiskFaults", "TestVersions",
		"TestMultipart", "TestConditions", "TestRetention")
	o := simnet.DefaultOptions()
	o.TCP.InitialWindow, o.TCP.KeepWindow = 1<<16, true
	c := &testCluster{
		blockSize: blockSize,
		gc:        gc,
		Cluster:   testcluster.New(t, topo, roundTrip, testcluster.SchedOptions(seed, mutants...), o),
	}
	for _, h := range c.Hosts {
		n := &testNode{Host: h, c: c, kv: memkv.NewDiskImage(), disk: disk.NewImage()}
		c.nodes, h.Intercept = append(c.nodes, n), n.intercept
		n.boot()
	}
	c.Run(time.Second)
	return c
}

// boot starts the node on what its machine holds.
func (n *testNode) boot() { n.Boot(n.compose) }

func (n *testNode) compose() {
	d, err := disk.Open(n.Env, n.disk)
	if err != nil {
		panic(err)
	}
	latency := func(writes int, _ int64) time.Duration { return time.Duration(writes) * n.c.seekTime }
	n.local = meteredStore{memkv.Open(n.Env, n.kv, memkv.Options{Latency: latency}), &n.c.cost}
	reg, topology := &replica.Registry{}, topologyOf{testcluster.Topology{Host: n.Host}, n}
	rows, refs := model.RegisterTables(reg, bucket.RegisterTables(reg)), local.RegisterTables(reg)
	n.tables = table.New(table.Config{
		Features:    n.c.requireFeature,
		Env:         n.Env,
		Store:       n.local,
		Clock:       n.Clock,
		Topology:    topology,
		Quorum:      n.Quorum,
		Endpoint:    n.Endpoint,
		Registry:    reg,
		Group:       n.Group,
		Jobs:        n.Jobs,
		GC:          n.c.gc,
		IsCongested: func() bool { return n.c.seekTime > 0 },
	})
	files := local.New(local.Config{
		Env:      n.Env,
		KV:       n.local,
		Clock:    n.Clock,
		Disk:     d,
		Tables:   n.tables.Store,
		Rows:     refs,
		Layout:   topology,
		Jobs:     repair.RegisterJobs(job.NewRegistry(n.Env)),
		Compress: n.c.compress,
	})
	n.blocks = block.New(block.Config{
		Env:      n.Env,
		Local:    files,
		Clock:    n.Clock,
		Tables:   n.tables,
		Topology: topology,
		Quorum:   n.Quorum,
		Endpoint: n.Endpoint,
		Group:    n.Group,
		Spool:    n.disk.Spool,
	})
	n.reclaimer = reclaim.New(reclaim.Config{
		Env:      n.Env,
		Tables:   n.tables,
		Rows:     rows,
		Blocks:   n.blocks,
		Clock:    n.Clock,
		Topology: topology,
		Endpoint: n.Endpoint,
		Jobs:     n.Jobs,
		Group:    n.Group,
		PageRefs: n.c.orphanPageRefs,
	})
	n.store = New(Config{
		Env:          n.Env,
		Tables:       n.tables,
		Rows:         rows,
		Blocks:       n.blocks,
		Clock:        n.Clock,
		Topology:     topology,
		Group:        n.Group,
		Jobs:         n.Jobs,
		BlockSize:    n.c.blockSize,
		LookUpBucket: func(context.Context, string) (bucket.Bucket, error) { return n.c.settings, nil },
	})
	n.changeFeed = changefeed.New(changefeed.Config{
		Env:      n.Env,
		Tables:   n.tables,
		Rows:     rows,
		Clock:    n.Clock,
		ListKeys: n.store.Lister().ListVersionedKeys,
	})
	n.expirer = expiry.New(expiry.Config{
		Env:        n.Env,
		Store:      n.tables.Store,
		Rows:       rows,
		Objects:    n.store.Lifecycle(),
		Uploads:    n.store.Uploads(),
		Topology:   topology,
		Endpoint:   n.Endpoint,
		CheckRules: func(context.Context, *bucket.Bucket) error { return nil },
	})
	n.deleter = BucketDeleter{Env: n.Env, Tables: n.tables, Rows: rows, Clock: n.Clock}
	n.repair = repair.New(repair.Config{
		Env:         n.Env,
		Blocks:      n.blocks,
		KV:          n.local,
		Topology:    topology,
		Endpoint:    n.Endpoint,
		Group:       n.Group,
		CheckOwners: n.reclaimer.FindUnusedOwners,
	})
	n.Endpoint.Start()
}

// startJobs starts the background jobs for objects, as a real node does.
func (n *testNode) startJobs() {
	n.reclaimer.Releases.Start(n.Group)
	n.store.Start()
	n.reclaimer.Orphans.Start(n.Group)
}

// nodeOf returns the node on which a store runs.
func nodeOf(s *Store) *testNode { return s.topology.(topologyOf).n }

// crash cuts the node's power.
func (n *testNode) crash() { n.Crash(func() { n.disk.PowerCut(n.c.Sched.Rand("power")) }) }

// do runs f as a task of a node to its end, and returns its error.
func (n *testNode) do(f func(ctx context.Context, s *Store) error) (err error) {
	n.c.T.Helper()
	n.Do(func(ctx context.Context) { err = f(ctx, n.store) })
	return err
}

// must is do that expects no error.
func (n *testNode) must(f func(ctx context.Context, s *Store) error) {
	n.c.T.Helper()
	if err := n.do(f); err != nil {
		n.c.T.Fatal(err)
	}
}

// checkBuffersReleased checks that every node has given back all memory for blocks once all is over.
func (c *testCluster) checkBuffersReleased() {
	c.T.Helper()
	c.Run(2 * time.Minute)
	for _, n := range c.nodes {
		if used := n.blocks.BuffersUsed(); used != 0 {
			c.T.Errorf("%s: %d block buffers never came back", n.Name, used)
		}
	}
}

// testBody is content whose ETag is a hash of it.
type testBody struct {
	io.Reader
	fail error // of Sums
}

func newBody(data []byte) *testBody { return &testBody{Reader: bytes.NewReader(data)} }

func (b *testBody) Sums() (BodyDigests, error) { return BodyDigests{ETag: "etag"}, b.fail }

func (*testBody) SSEC() *ssec.Key { return nil }

// etagBody is a body whose ETag and checksum tell its content.
type etagBody struct {
	io.Reader
	tag string
}

func (b etagBody) Sums() (BodyDigests, error) {
	return BodyDigests{ETag: b.tag, Checksums: []Checksum{{Algo: "CRC32", Value: b.tag}}}, nil
}

func (etagBody) SSEC() *ssec.Key { return nil }

func tagOf(data []byte) string {
	h := block.HashOf(data)
	return hex.EncodeToString(h[:8])
}

var (
	testBucket = bucket.BucketID{7}
	// plainBucket and versionedBucket are the settings of testBucket as a writer may see them.
	plainBucket     = &bucket.Bucket{ID: testBucket}
	versionedBucket = &bucket.Bucket{ID: testBucket, Versioning: bucket.Versioned}
)

func content(seed byte, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = seed + byte(i*7) + byte(i>>8) + byte(i>>16)
	}
	return b
}

// put stores data and returns what Put does.
func put(ctx context.Context, s *Store, k Key, data []byte) (Info, error) {
	return putWith(ctx, s, plainBucket, k, data, WriteOptions{})
}

func putWith(ctx context.Context, s *Store, b *bucket.Bucket, k Key, data []byte, o WriteOptions) (Info, error) {
	return s.Put(ctx, b, k, nil, int64(len(data)), etagBody{bytes.NewReader(data), tagOf(data)}, o)
}

func deleteObject(ctx context.Context, s *Store, k Key) error {
	return s.Remove(ctx, plainBucket, []RemoveRequest{{Key: k}})[0].Err
}

func setTags(ctx context.Context, s *Store, k Key, version, tags string) error {
	_, err := s.SetTags(ctx, plainBucket, k, version, tags)
	return err
}

// get reads all of an object.
func get(ctx context.Context, s *Store, k Key) ([]byte, error) {
	o, err := s.Get(ctx, testBucket, k, GetOptions{})
	if err != nil {
		return nil, err
	}
	defer o.Close()
	return readRange(ctx, o, 0, o.Info().Size)
}

func readRange(ctx context.Context, o *Object, off, n int64) ([]byte, error) {
	r, err := o.Open(ctx, off, n)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	data, err := io.ReadAll(r)
	if err == nil && int64(len(data)) != n {
		err = fmt.Errorf("%d bytes where %d were asked for", len(data), n)
	}
	return data, err
}

// expectContent reads an object at a node and compares it.
func (n *testNode) expectContent(k Key, data []byte) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) error {
		got, err := get(ctx, s, k)
		if err == nil && !bytes.Equal(got, data) {
			err = fmt.Errorf("object %s at %s: %d bytes that differ from the %d stored", model.QuoteKey(k), n.Name,
				len(got),
				len(data))
		}
		return err
	})
}

// expectAbsent expects that an object is not found.
func (n *testNode) expectAbsent(k Key) {
	n.c.T.Helper()
	err := n.do(func(ctx context.Context, s *Store) error {
		_,
			err := s.Head(ctx, testBucket, k, "")
		return err
	})
	if !errors.Is(err, ErrNoSuchKey) {
		n.c.T.Errorf("object %s at %s: %v, want it not to exist", model.QuoteKey(k), n.Name, err)
	}
}

// rowsAt is what one node holds of the test bucket.
type rowsAt struct {
	objects  map[string]model.ObjectRow
	payloads map[VersionID]bool
	garbage  map[string]model.GarbageRow
	uploads  int
	versions []model.ObjectRow
}

func (n *testNode) rows() rowsAt {
	n.c.T.Helper()
	all := rowsAt{map[string]model.ObjectRow{}, map[VersionID]bool{}, map[string]model.GarbageRow{}, 0, nil}
	n.must(func(ctx context.Context, s *Store) error {
		return n.tables.Store.ViewLocal(model.PartitionKeyOf(testBucket), func(r *replica.Reader) error {
			return errors.Join(
				s.rows.Objects.Scan(r, nil, nil, func(k []byte, v model.ObjectRow) bool {
					all.objects[string(k)] = v
					return true
				}),
				s.rows.Versions.Scan(r, nil, nil, func(_ []byte, v model.ObjectRow) bool {
					all.versions = append(all.versions, v)
					return true
				}),
				s.rows.Contents.Scan(r, nil, nil, func(k []byte, c model.ContentRow) bool {
					if id, _ := model.OwnerOfSortKey(k); len(c.Hashes) == 0 {
						all.payloads[VersionID(id)] = true
					}
					return true
				}),
				s.rows.Garbage.Scan(r, nil, nil, func(k []byte, v model.GarbageRow) bool {
					all.garbage[string(k)] = v
					return true
				}),
				s.rows.Uploads.Scan(r, nil, nil, func([]byte, model.UploadRow) bool { all.uploads++; return true }))
		})
	})
	return all
}

// checkContentRows checks, at every node, that each payload belongs to a winner, and that each winner's is there.
func (c *testCluster) checkContentRows() {
	c.T.Helper()
	for _, n := range c.nodes {
		rows := n.rows()
		need := map[VersionID]bool{}
		for _, o := range slices.Concat(slices.Collect(maps.Values(rows.objects)), rows.versions) {
			if o.Winner.Exists() && o.Winner.Inline {
				need[o.Winner.ID] = true
			}
		}
		for id := range rows.payloads {
			if !need[id] {
				c.T.Errorf("%s: payload %v lingers", n.Name, id)
			}
		}
		for id := range need {
			if !rows.payloads[id] {
				c.T.Errorf("%s: payload %v is missing", n.Name, id)
			}
		}
	}
}
