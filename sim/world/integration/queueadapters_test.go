package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/zeebo/blake3"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/monitorapi"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/rpc"
	"granary/core/node"
	"granary/core/service/alert"
	"granary/core/service/nodeinfo"
	"granary/core/service/notification"
	"granary/core/service/replication"
	"granary/core/store/block"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/core/store/object/model"
	"granary/core/store/object/reclaim"
	"granary/core/store/table"
	rowrepair "granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/check"
	"granary/sim/disk"
	"granary/sim/world"
)

const (
	// queueBlockSize is the size of the blocks in the tests of queues.
	queueBlockSize = 1024
	// unrelatedBlocks is the number of blocks of an unrelated object. It is too large to be stored inline, and its
	// hashes are spread over the whole of a queue.
	unrelatedBlocks = 40
)

func queueAdapters() []queueAdapter {
	return []queueAdapter{
		resyncAdapter(),
		removalAdapter(),
		trimAdapter(),
		releaseAdapter(),
		versionFlagAdapter(),
		k2vCountAdapter(),
		unreadableRowAdapter(),
		replicationAdapter(),
		notificationAdapter(),
		alertAdapter(),
	}
}

// queueOptions returns the options of a small cluster with small blocks.
func queueOptions(nodes, replicas int) world.Options {
	near := netsim.UniformTopology("near", nodes, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{})
	o := world.DefaultOptions(1, near)
	o.Replicas = replicas
	o.Partitions = 16
	o.BlockSize = queueBlockSize
	o.PingInterval = 1500 * time.Millisecond
	return o
}

// countRecords returns the number of a machine's local records with a prefix.
func countRecords(m *world.Machine, prefix string) int {
	return len(kv.Keys(m.KV.Reader(), []byte(prefix), kv.PrefixEnd([]byte(prefix))))
}

// remainingWork returns the units that a job has left to do, as in granary job list.
func remainingWork(m *world.Machine, job string) int {
	s := m.Node.Jobs().Find(job).State()
	return int(s.Total - s.Done)
}

// storeBlocks writes an object of n blocks, and returns their hashes. It waits until the cluster has space for them.
func (r *queueRig) storeBlocks(key string, n int, header ...string) (hashes []block.Hash) {
	content := uniqueContent(key, n*queueBlockSize)
	isStored := func() bool { return r.do("PUT", "/photos/"+key, content, header...).Code == http.StatusOK }
	if !r.await(5*time.Minute, isStored) {
		r.t.Fatalf("%s cannot be stored", key)
	}
	for data := range slices.Chunk(content, queueBlockSize) {
		hashes = append(hashes, blake3.Sum256(data))
	}
	return hashes
}

// replicaOf returns the machine that stores a partition key or block in a cluster with one replica.
func (r *queueRig) replicaOf(key []byte) *world.Machine {
	view, err := r.w.Machines[0].Node.Cluster().View(layout.PrefixOf(key))
	r.ok(err)
	isReplica := func(m *world.Machine) bool { return m.ID == view.Targets()[0] }
	return r.w.Machines[slices.IndexFunc(r.w.Machines, isReplica)]
}

// replaceBlockFiles restarts machines together with other block files, and lets them find out.
func (r *queueRig) replaceBlockFiles(files *disk.Image, machines ...*world.Machine) {
	for _, m := range machines {
		r.w.Kill(m)
		m.Disk.Restore(files)
		r.w.BootIfDown(m)
	}
	r.w.mustRun(r.t, 5*time.Second)
	for _, m := range machines {
		m.Node.BlockRepair().StartScrub()
	}
}

// putObjects writes n small objects whose keys begin with prefix.
func (r *queueRig) putObjects(prefix string, n int) {
	for _, key := range numberedKeys(prefix, 0, n) {
		r.expect(200, "PUT", "/photos/"+key, []byte("x"))
	}
}

// Both replicas have lost the blocks. Unrelated blocks are corrupt on only one of them.
func resyncAdapter() queueAdapter {
	fill := func(r *queueRig, n int) stuckQueue {
		m, peer := r.w.Machines[0], r.w.Machines[1]
		r.storeBlocks("stuck", n)
		saved := peer.Disk.CopyDurable()
		r.replaceBlockFiles(disk.NewImage(), m, peer)

		addUnrelated := func() func() bool {
			hashes := r.storeBlocks("unrelated", unrelatedBlocks)
			for _, h := range hashes {
				m.Disk.FlipBit(h, 0)
			}
			m.Node.BlockRepair().StartScrub()
			r.w.mustRun(r.t, 10*time.Second)
			differs := func(h block.Hash) bool { return !bytes.Equal(m.Disk.Peek(h), peer.Disk.Peek(h)) }
			return func() bool { return !slices.ContainsFunc(hashes, differs) }
		}
		return stuckQueue{
			length:       func() int { return countRecords(m, keyspace.BlockRepairQueue) },
			progress:     func() int { return remainingWork(m, repair.ResyncJob) },
			addUnrelated: addUnrelated,
			unblock:      func() { r.replaceBlockFiles(saved, peer) },
		}
	}
	return queueAdapter{
		name:     "resync",
		options:  queueOptions(2, 2),
		job:      repair.ResyncJob,
		short:    500,
		long:     1500,
		settle:   5 * time.Minute,
		period:   4 * time.Minute,
		patience: 5 * time.Minute,
		fill:     fill,
	}
}

// A former replica keeps the blocks that its successor has not fetched. A client uploads some of them again.
func removalAdapter() queueAdapter {
	fill := func(r *queueRig, n int) stuckQueue {
		from, to := r.w.Machines[0], r.w.Machines[1]
		r.storeBlocks("stuck", n)
		unrelated := r.storeBlocks("unrelated", unrelatedBlocks)
		limitBlocks(to, 1)
		r.moveRole(from, to)
		r.w.mustSettle(r.t, 1)
		resync := to.Node.Jobs().Find(repair.ResyncJob)
		resync.Pause()

		addUnrelated := func() func() bool {
			limitBlocks(to, 0)
			r.storeBlocks("unrelated", unrelatedBlocks)
			isKept := func(h block.Hash) bool { return from.Disk.Peek(h) != nil }
			return func() bool { return !slices.ContainsFunc(unrelated, isKept) }
		}
		return stuckQueue{
			length:       func() int { return countRecords(from, keyspace.BlockDeleteQueue) },
			progress:     func() int { return remainingWork(from, repair.BlockGCJob) },
			addUnrelated: addUnrelated,
			unblock:      resync.Resume,
		}
	}
	o := queueOptions(2, 1)
	o.Gateways = []string{"b1"}
	o.GC = table.GCForRequestMax(12 * time.Hour)
	o.GC.Interval = time.Minute // also the interval of handovers
	return queueAdapter{
		name:     "removal",
		options:  o,
		job:      repair.BlockGCJob,
		short:    512 - unrelatedBlocks - 1,
		long:     1500,
		settle:   3 * time.Minute,
		period:   4 * time.Minute,
		patience: 5 * time.Minute,
		fill:     fill,
	}
}

// One replica lacks the blocks, so the others must keep their copies. Another one misses the upload of the unrelated
// blocks, which are therefore copies too, but it fetches them.
func trimAdapter() queueAdapter {
	fill := func(r *queueRig, n int) stuckQueue {
		m := r.w.Machines[0]
		late := r.w.Machines[1]
		lacking := r.w.Machines[2]
		storeWithout := func(absent *world.Machine, key string, blocks int) []block.Hash {
			r.refuses = func(_ context.Context, to *world.Machine, method string) bool {
				return to == absent && strings.HasPrefix(method, "block.put")
			}
			return r.storeBlocks(key, blocks, "X-Amz-Storage-Class", "STANDARD_IA")
		}
		resync := lacking.Node.Jobs().Find(repair.ResyncJob)
		resync.Pause()
		storeWithout(lacking, "stuck", n)

		addUnrelated := func() func() bool {
			hashes := storeWithout(late, "unrelated", unrelatedBlocks)
			isCopy := func(h block.Hash) bool { return len(m.Disk.Peek(h)) >= queueBlockSize }
			return func() bool { return !slices.ContainsFunc(hashes, isCopy) }
		}
		return stuckQueue{
			length:       func() int { return countRecords(m, keyspace.BlockTrimQueue) },
			progress:     func() int { return remainingWork(m, repair.TrimJob) },
			addUnrelated: addUnrelated,
			unblock:      resync.Resume,
		}
	}
	o := queueOptions(3, 3)
	o.Code = "2+1"
	o.CodedSizeMin = queueBlockSize / 2
	o.TrimDelay = time.Minute
	return queueAdapter{
		name:     "trim",
		options:  o,
		job:      repair.TrimJob,
		short:    511,
		long:     1536,
		settle:   90 * time.Second,
		period:   2 * time.Minute,
		patience: 10 * time.Minute,
		fill:     fill,
	}
}

// The node that stores the blocks of a deleted object refuses their release. The unrelated blocks are on another node.
func releaseAdapter() queueAdapter {
	fill := func(r *queueRig, n int) stuckQueue {
		b := r.w.bucketOf(r.t, "photos")
		m, refusing := r.w.Machines[0], r.w.Machines[1]
		if r.replicaOf(model.PartitionKeyOf(b.ID)) != m {
			m, refusing = refusing, m
		}
		r.refuses = func(_ context.Context, to *world.Machine, method string) bool {
			return to == refusing && method == "block.release"
		}

		// storeAndDelete creates garbage whose blocks are all on one machine, and waits until it is queued.
		length := func() int { return countRecords(m, keyspace.ReleaseQueue) }
		storeAndDelete := func(key string, blocks int, on *world.Machine) {
			var content []byte
			for i := 0; len(content) < blocks*queueBlockSize; i++ {
				candidate := uniqueContent(fmt.Sprint(key, i), queueBlockSize)
				if h := blake3.Sum256(candidate); r.replicaOf(h[:]) == on {
					content = append(content, candidate...)
				}
			}
			want := length() + blocks
			r.expect(200, "PUT", "/photos/"+key, content)
			r.expect(204, "DELETE", "/photos/"+key, nil)
			r.ok(r.w.pollUntil(time.Hour, func() bool { return length() == want }))
		}
		storeAndDelete("stuck", n, refusing)

		addUnrelated := func() func() bool {
			storeAndDelete("unrelated", unrelatedBlocks, m)
			return func() bool { return len(m.Disk.Files()) == 0 }
		}
		return stuckQueue{
			length:       length,
			progress:     func() int { return remainingWork(m, reclaim.RefReleaseJob) },
			addUnrelated: addUnrelated,
			unblock:      func() { r.refuses = nil },
		}
	}
	o := queueOptions(2, 1)
	o.GC = table.GCForRequestMax(2 * time.Minute)
	o.Sched.Limits = map[string]int{"release: references per entry": 1, "release: references per page": 40}
	return queueAdapter{
		name:     "release",
		options:  o,
		job:      reclaim.RefReleaseJob,
		short:    80,
		long:     240,
		settle:   3 * time.Minute,
		period:   4 * time.Minute,
		patience: 30 * time.Minute, // each page that fails costs two minutes
		fill:     fill,
	}
}

// Deletions of versions were interrupted, and cannot be finished while the object row of their key is lost. In the end,
// other nodes finish them.
func versionFlagAdapter() queueAdapter {
	fill := func(r *queueRig, n int) stuckQueue {
		m := r.w.Machines[0]
		r.ok(r.w.SetVersioning("photos", bucket.Versioned))
		interruptDeletions := func(key string, n int) {
			var targets []string
			for i := range n {
				targets = append(targets, r.putVersion(key, fmt.Sprint(i)))
			}
			r.refuses = func(ctx context.Context, _ *world.Machine, method string) bool {
				return method == "table.write" && rpc.PriorityOf(ctx) == rpc.Background // the last step
			}
			for _, target := range targets {
				r.expect(204, "DELETE", target, nil)
			}
			r.w.mustRun(r.t, time.Second)
			r.refuses = nil
		}
		r.whilePaused(object.VersionJob, func() {
			interruptDeletions("stuck", n)
			r.toggleRows(r.w.Machines, replica.Object, "stuck")
		})

		addUnrelated := func() func() bool {
			interruptDeletions("unrelated", 4)
			return func() bool { return m.FlaggedRows() == n }
		}
		unblock := func() {
			job := m.Node.Jobs().Find(object.VersionJob)
			job.Pause()
			r.toggleRows(r.w.Machines, replica.Object, "stuck")
			r.await(time.Minute, func() bool { return m.FlaggedRows() == 0 })
			job.Resume()
		}
		return stuckQueue{
			length:       m.FlaggedRows,
			progress:     func() int { return remainingWork(m, object.VersionJob) },
			addUnrelated: addUnrelated,
			unblock:      unblock,
		}
	}
	return queueAdapter{
		name:        "version-flags",
		options:     queueOptions(2, 2),
		job:         object.VersionJob,
		short:       32,
		long:        128,
		progressMax: 32, // a pass is one page
		settle:      10 * time.Second,
		period:      waitingPollInterval,
		patience:    time.Minute,
		fill:        fill,
	}
}

// The node with the index of one bucket refuses writes. The index of the unrelated bucket is on another node. No job
// sends the counts, so the test reads their progress from the index.
func k2vCountAdapter() queueAdapter {
	fill := func(r *queueRig, n int) stuckQueue {
		// The counts are queued by the ID of their bucket, and the unrelated ones must come last.
		var ids []bucket.BucketID
		for i := range 8 {
			ids = append(ids, r.w.makeBucket(r.t, fmt.Sprint("bucket", i)).ID)
		}
		slices.SortFunc(ids, func(a, b bucket.BucketID) int { return bytes.Compare(a[:], b[:]) })
		stuck, refusing := ids[0], r.replicaOf(ids[0][:])
		unrelated := ids[slices.IndexFunc(ids, func(b bucket.BucketID) bool { return r.replicaOf(b[:]) != refusing })]
		r.refuses = func(_ context.Context, to *world.Machine, method string) bool {
			return to == refusing && method == "table.write" // items are written with another method
		}

		// insert writes items under partition keys of their own, and returns a count of those that the index lacks.
		insert := func(b bucket.BucketID, items int) (countUnindexed func() int) {
			var writes []k2v.Write
			for _, pk := range numberedKeys("pk", 0, items) {
				key := k2v.Key{Bucket: b, PK: pk, SK: "sk"}
				writes = append(writes, k2v.Write{Key: key, Value: k2v.Value{Bytes: []byte("v")}})
			}
			r.onNode(refusing, func(ctx context.Context, n *node.Node) error {
				return n.K2VStore().InsertBatch(ctx, writes)
			})
			return func() int {
				var page k2v.IndexPage
				r.onNode(refusing, func(ctx context.Context, n *node.Node) (err error) {
					page, err = n.K2VStore().ReadIndex(ctx, b, k2v.KeyRange{})
					return err
				})
				return items - len(page.Partitions)
			}
		}

		countUnindexed := insert(stuck, n)
		length := func() int {
			return countRecords(r.w.Machines[0], keyspace.K2VDirty) + countRecords(r.w.Machines[1], keyspace.K2VDirty)
		}
		addUnrelated := func() func() bool {
			countUnindexed := insert(unrelated, 8)
			return func() bool { return countUnindexed() == 0 }
		}
		return stuckQueue{
			length:       length,
			progress:     countUnindexed,
			addUnrelated: addUnrelated,
			unblock:      func() { r.refuses = nil },
		}
	}
	return queueAdapter{
		name:     "k2v-counts",
		options:  queueOptions(2, 1),
		short:    64,
		long:     256,
		settle:   5 * time.Second,
		period:   waitingPollInterval,
		patience: 10 * time.Second,
		fill:     fill,
	}
}

// Rows of a single node are lost, and are read again in case their file is restored. An unrelated row must be examined
// meanwhile. The queue retries each of its rows, and bounds the cost by remembering only 4,096 of them.
func unreadableRowAdapter() queueAdapter {
	fill := func(r *queueRig, n int) stuckQueue {
		m := r.w.Machines[0]
		repairer := m.Node.Tables().Repairer
		corrupt := 0
		toggle := func(name string, change int) {
			r.toggleRows(r.w.Machines, replica.K2VItem, name)
			corrupt += change
		}
		for keys := range slices.Chunk(numberedKeys("stuck", 0, n), 1000) {
			r.insertItems("pk", keys...)
		}
		r.insertItems("pk", "unrelated")
		toggle("stuck", n)
		repairer.StartScrub()

		addUnrelated := func() func() bool {
			toggle("unrelated", 1)
			r.withItemStore(func(_ context.Context, _ *k2v.Store, _ bucket.BucketID) error {
				rows := rowsOf(m, replica.K2VItem)
				_, err := repairer.QueueIfUnreadable(rows[len(rows)-1])
				return err
			})
			return func() bool { return !repairer.HasRowsAwaitingRepair() }
		}
		return stuckQueue{
			length:       func() int { return corrupt },
			progress:     func() int { return remainingWork(m, rowrepair.RowRepairJob) + repairer.CountLostRows() },
			addUnrelated: addUnrelated,
			unblock:      func() { toggle("", -corrupt) },
		}
	}
	return queueAdapter{
		name:        "unreadable-rows",
		options:     queueOptions(1, 1),
		job:         rowrepair.RowRepairJob,
		short:       4096,
		long:        7168,
		progressMax: 4096,
		settle:      45 * time.Second,
		period:      waitingPollInterval,
		patience:    time.Minute,
		fill:        fill,
	}
}

// The destination refuses some keys. Each of up to 10,000 such keys has a backoff of its own, which grows to ten
// minutes. The period lies between two of their attempts, so it measures only the cost of waiting for those.
func replicationAdapter() queueAdapter {
	fill := func(r *queueRig, n int) stuckQueue {
		e, isRefusing := r.w.newExternalStore(r.t), true
		r.setDestination(e.target())
		e.fails = func(req *http.Request) (status int, isAnswerLost bool) {
			r.requests++
			if isRefusing && strings.HasPrefix(req.URL.Path, "/there/stuck") {
				return http.StatusForbidden, false
			}
			return 0, false
		}
		r.putObjects("stuck", n)

		length := func() int { return len(r.w.versions(r.t, "photos")) - len(r.w.versions(r.t, "there")) }
		addUnrelated := func() func() bool {
			r.putObjects("unrelated", 4)
			return func() bool { return len(r.w.versions(r.t, "there")) == 4 }
		}
		return stuckQueue{
			length:       length,
			progress:     func() int { return int(r.w.replicationBacklog(r.t).Backlog) },
			addUnrelated: addUnrelated,
			unblock:      func() { isRefusing = false },
		}
	}
	return queueAdapter{
		name:     "replication",
		options:  queueOptions(1, 1),
		job:      replication.JobName,
		short:    256,
		long:     768,
		settle:   220 * time.Second,
		period:   time.Minute,
		patience: 6 * time.Minute,
		fill:     fill,
	}
}

// The webhook refuses the events of some keys.
func notificationAdapter() queueAdapter {
	fill := func(r *queueRig, n int) stuckQueue {
		isRefusing := true
		written := n
		received := check.EventLog{}
		r.w.Outside["hook"] = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			r.requests++
			body, err := io.ReadAll(req.Body)
			if isRefusing && bytes.Contains(body, []byte("stuck")) {
				w.WriteHeader(http.StatusBadRequest)
			} else if err := errors.Join(err, received.Record(bytes.NewReader(body))); err != nil {
				r.t.Error(err)
			}
		})
		r.ok(r.w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			_, err := s.SetPrivateWebhook(ctx, b, bucket.NotificationRule{URL: "http://hook/"}, false)
			return err
		}))
		r.putObjects("stuck", n)

		progress := func() int {
			status := answerOf[bucketapi.Notifications](r.client, "GET", "/v1/buckets/photos/notifications", "")
			return int(status.Destinations[0].State.Pending)
		}
		addUnrelated := func() func() bool {
			r.putObjects("unrelated", 4)
			written += 4
			return func() bool { return len(received["photos"]) == 4 }
		}
		return stuckQueue{
			length:       func() int { return written - len(received["photos"]) },
			progress:     progress,
			addUnrelated: addUnrelated,
			unblock:      func() { isRefusing = false },
		}
	}
	o := queueOptions(1, 1)
	o.Sched.Limits = map[string]int{"change feed: changes per page": 64}
	return queueAdapter{
		name:     "notifications",
		options:  o,
		job:      notification.JobName,
		short:    128,
		long:     512,
		settle:   5 * time.Minute,
		period:   4 * time.Minute,
		patience: 5 * time.Minute,
		fill:     fill,
	}
}

// The first of a destination's two recipients refuses all alerts. The second one must get a new alert.
func alertAdapter() queueAdapter {
	fill := func(r *queueRig, n int) stuckQueue {
		r.disableBackupReminder()
		isRefusing := true
		received := map[string]map[string]bool{"first": {}, "second": {}} // the keys of the alerts, by recipient
		r.w.ReceiveAlert = func(_ context.Context, _ *world.Machine, recipient string, m alert.Message) error {
			r.requests++
			if isRefusing && recipient == "first" {
				return errors.New("no such user")
			}
			for _, a := range m.Alerts {
				received[recipient][a.Key()] = true
			}
			return nil
		}
		answerOf[any](r.client, "PUT", "/v1/alerts/team", `{"url":"first,second"}`)

		name := r.w.Machines[0].Name
		r.w.LostDisks = map[string][]nodeinfo.DiskFault{}
		loseDisks := func(paths ...string) {
			for _, path := range paths {
				fault := nodeinfo.DiskFault{Path: path, Kind: nodeinfo.DataDirLost, Cause: "input/output error"}
				r.w.LostDisks[name] = append(r.w.LostDisks[name], fault)
			}
		}
		loseDisks(numberedKeys("/mnt/", 0, n)...)

		progress := func() int {
			return answerOf[[]monitorapi.AlertDestination](r.client, "GET", "/v1/alerts", "")[0].Pending
		}
		addUnrelated := func() func() bool {
			before := len(received["second"])
			loseDisks("/mnt/unrelated")
			return func() bool { return len(received["second"]) > before }
		}
		return stuckQueue{
			length:       func() int { return len(received["second"]) - len(received["first"]) },
			progress:     progress,
			addUnrelated: addUnrelated,
			unblock:      func() { isRefusing = false },
		}
	}
	return queueAdapter{
		name:     "alerts",
		options:  queueOptions(1, 1),
		short:    4,
		long:     32,
		settle:   6 * time.Minute,
		period:   5 * time.Minute,
		patience: 6 * time.Minute,
		fill:     fill,
	}
}
