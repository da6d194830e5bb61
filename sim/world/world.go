// Package world builds simulated clusters: production nodes from core, running on a simulated network with
// simulated metadata stores and disks. Nodes can be crashed, restarted and partitioned, and the whole run is
// determined by one seed. The scenario tests that use such clusters are in the subdirectory integration.
//
// This package is part of granary's public API.
package world

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"granary/core/api/audit"
	"granary/core/cluster/membership"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/core/lib/pace"
	"granary/core/lib/rpc"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/s3/lifecycle"
	"granary/core/service/alert"
	"granary/core/service/nodeinfo"
	"granary/core/store/block"
	"granary/core/store/block/array"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/core/store/table/repair"
	"granary/netsim"
	"granary/sim/disk"
	"granary/sim/machine"
	"granary/sim/net"
	"granary/sim/outside"
	"granary/sim/sched"
)

// Options configure a simulated cluster: its scheduler, network, disks and node settings. Start from
// DefaultOptions.
type Options struct {
	Sched         sched.Options
	Net           net.Options
	Topology      netsim.Topology // one machine is created per node, except for Bystanders
	Bystanders    []string        // see machine.Options
	Replicas      int
	Code          string        // erasure code of the first layout, such as "2+1"; overrides Replicas
	Capacity      uint64        // capacity of every node that is not a gateway, in bytes
	Gateways      []string      // names of the nodes that store no data
	CommitLatency time.Duration // latency of a metadata store commit
	Disk          disk.Timing
	NoSync        bool // disk syncs have no effect
	Compress      bool
	// PauseAntiEntropy starts nodes with anti-entropy paused until World.ResumeAntiEntropy is called.
	PauseAntiEntropy bool
	// EncodeSelf makes nodes serialize even the RPCs that they send to themselves.
	EncodeSelf bool
	// PingInterval is the interval between pings on a connection; 0 uses the value of rpc.DefaultConfig.
	PingInterval time.Duration
	// GC configures tombstone garbage collection; the zero value disables it.
	GC table.GCConfig
	// Scan sizes the work of listings; the zero value selects the limits of production.
	Scan table.ScanLimits
	// StartTimeMax bounds the random delay between process start and opening the node.
	StartTimeMax time.Duration
	// LifecycleDay is the length of a day for lifecycle rules, in whole seconds; zero means a calendar day.
	LifecycleDay lifecycle.DayLength
	// UploadLimit and DownloadLimit are the bandwidth limits of every node; see node.Config.
	UploadLimit, DownloadLimit pace.Timetable
	// SlowRequest is the threshold of the slow-request log; 0 disables it. Requests are timed either way, which
	// does not affect the schedule, but looking up a replica's name for a log line does.
	SlowRequest time.Duration
	// BucketsMax is the maximum number of buckets per access key; 0 means no limit.
	BucketsMax int
	// ExtraDisks is the number of block disks that each machine has besides Machine.Disk. Faults do not affect them.
	ExtraDisks int
	// WatchDisks makes the nodes notice block disks that hang, and report all disk faults, as the daemon does.
	// It costs a task for each disk operation.
	WatchDisks bool
	// BlockSize, PartSizeMin, CodedSizeMin and TrimDelay are passed to node.Config.
	BlockSize, PartSizeMin, CodedSizeMin int
	TrimDelay                            time.Duration
	// Partitions is the number of partitions; 0 means that of layout.DefaultParams.
	Partitions int
	// FeatureLevel, if not 0, makes FormCluster create the cluster at this level instead of membership.LevelMax, as
	// after a rolling upgrade that has not been finished.
	FeatureLevel membership.FeatureLevel
	// RestoredRun, if not empty, makes FormCluster create a cluster that is restoring this run of a backup.
	RestoredRun string
	// Capacities overrides Capacity for single machines, by name.
	Capacities map[string]uint64
	// DiskSizes gives single machines, by name, disks that both their rows and their blocks can fill.
	DiskSizes map[string]DiskSize
	// Spares names the machines that are neither booted nor part of World.Machines until World.JoinSpare adds them.
	Spares []string
	// Intercept, if not nil, is the rpc.Config.Intercept of all nodes. It runs in a task of the machine to.
	Intercept func(ctx context.Context, from rt.NodeID, to *Machine, method string,
		handle func(context.Context) error) error
	// Audit, if not nil, receives the audit log of all nodes.
	Audit audit.Sink
	// Region, if not empty, replaces the constant Region. The clients of this package still sign for that constant.
	Region string
	// AnyRegion, Domains and SigV2 are passed to node.Config.
	AnyRegion bool
	Domains   []string
	SigV2     auth.SigV2Mode
	// Encrypted is the initial value of Machine.Encrypted.
	Encrypted bool
	// CheckFreeSpace, if not nil, is the node.Config.CheckFreeSpace of the machines that are not in DiskSizes.
	CheckFreeSpace func(*Machine) error
	// WrapStore, if not nil, lets a test intercept a node's metadata store.
	WrapStore func(*sched.Env, kv.Store) kv.Store
}

// DefaultOptions returns the options of a world with the topology's nodes, three replicas and fast disks.
func DefaultOptions(seed uint64, t netsim.Topology) Options {
	return Options{
		Sched:    sched.Options{Seed: seed},
		Net:      net.DefaultOptions(),
		Topology: t,
		Replicas: 3,
		Capacity: 1 << 40,
		Disk:     disk.Timing{},
	}
}

// Machine is a simulated host that runs a granary node.
type Machine struct {
	*machine.Machine
	Node *node.Node // nil while the machine is down
	// Program is the software version that the machine runs from its next boot.
	Program membership.BuildInfo
	// RecordLevel stands for the FORMAT file in tests; see node.Config.RecordLevel.
	RecordLevel func(membership.FeatureLevel) error
	// Encrypted is whether the machine advertises encrypted disks from its next boot.
	Encrypted bool
	// SyncDelay is extra latency added to every commit of the machine's metadata store.
	SyncDelay time.Duration
	// StoreHung blocks the commits of the machine's metadata store.
	StoreHung bool
	// WriteDelay is like SyncDelay, but is added for each record of a commit.
	WriteDelay time.Duration
	// MetadataPadding is a number of bytes that count toward the machine's capacity without being stored.
	MetadataPadding int64
	// Congested is whether the machine's metadata store reports that its disk cannot keep up.
	Congested bool
	// StoreProgressAt is the result of node.Config.LastKVProgress.
	StoreProgressAt time.Duration
	// RecoveryHold stands for the daemon's recovery hold; see node.Config.KeepUnreferenced.
	RecoveryHold bool

	// Snapshots counts the metadata snapshots that the machine's nodes were asked to take.
	Snapshots int

	space        *finiteSpace // nil unless the machine is in Options.DiskSizes
	draining     *disk.Image  // see World.DrainDisk
	extraDisks   []*disk.Image
	diskArray    *array.Array // of the latest incarnation, if the machine has several disks or watches them
	probesDisk   bool         // set by DisconnectLastDisk
	watchesDisks bool         // Options.WatchDisks
	destroyed    bool
	// restoredSnapshot is the store that RollBackToSnapshot installed, until it has been given a new identity. A fault
	// may replace the store before that.
	restoredSnapshot *memkv.DiskImage
	// replacedStore describes the store that restoredSnapshot has replaced.
	replacedStore membership.StoreMembership
	// awaitsRelease is set while the recovery hold of a restore step does not end by itself.
	awaitsRelease bool

	pauseLimitResetsAt time.Time // see node.Config
	vmPauses           []*vmPause
}

// Region is the region of the S3 endpoints, unless Options.Region is set.
const Region = "sim"

// World is a simulated cluster: its machines, their network and the scheduler that runs them in virtual time.
type World struct {
	*machine.Cluster
	Machines []*Machine // Cluster.Machines, with their nodes
	// Outside holds the external HTTP servers that nodes can reach.
	Outside outside.Servers
	// ReceiveAlert receives the alerts of all nodes, in a task of the sending node. If nil, deliveries fail.
	ReceiveAlert func(ctx context.Context, from *Machine, url string, m alert.Message) error
	// AlertURLError, if not nil, is why every URL of an alert destination is invalid.
	AlertURLError error
	// LostDisks holds the disks that each machine reports as lost, by machine name. They keep working.
	LostDisks map[string][]nodeinfo.DiskFault
	// EditProcessInfo, if not nil, can change what a machine reports about its process, such as its settings.
	EditProcessInfo func(context.Context, *Machine, *nodeinfo.Process)
	opts            Options
	spares          []*Machine
	watcher         *BlockWatcher // nil until WatchBlocks is called

	destruction *DestructionWatcher // nil until WatchDestruction is called
	exposure    *ExposureWatcher    // nil until WatchExposure is called
}

// New creates the machines and boots their nodes, without forming a cluster. The caller must close the world.
func New(o Options) (*World, error) {
	if day := o.LifecycleDay.Duration(); day < time.Second || day%time.Second != 0 {
		return nil, fmt.Errorf("LifecycleDay is %v, but must be a whole number of seconds, and at least one", day)
	}
	c, err := machine.NewCluster(machine.Options{
		Sched:      o.Sched,
		Net:        o.Net,
		Topology:   o.Topology,
		Bystanders: o.Bystanders,
		Disk:       o.Disk,
		NoSync:     o.NoSync,
	})
	if err != nil {
		return nil, err
	}
	o.Region = cmp.Or(o.Region, Region)
	w := &World{Cluster: c, opts: o, Outside: outside.Servers{}}
	for _, host := range c.Machines {
		m := &Machine{Machine: host, Encrypted: o.Encrypted, watchesDisks: o.WatchDisks}
		m.Program.Level = membership.LevelMax
		if o.FeatureLevel != 0 && len(w.Machines) == 0 {
			m.Program.Level = o.FeatureLevel // a cluster starts at the level of its founder
		}
		for range o.ExtraDisks {
			image := disk.NewImage()
			image.Timing, image.NoSync = o.Disk, o.NoSync
			m.extraDisks = append(m.extraDisks, image)
		}
		m.Process = machine.Process{
			Start: func(env *sched.Env) error { return w.startNode(m, env) },
			Stopping: func() {
				m.Node = nil
				m.recordNodeExit(w.Sched.Now())
			},
		}
		if size, ok := o.DiskSizes[m.Name]; ok {
			m.space = &finiteSpace{DiskSize: size, w: w, m: m}
		}
		if slices.Contains(o.Spares, m.Name) {
			w.spares = append(w.spares, m)
			continue
		}
		w.Machines = append(w.Machines, m)
		w.Boot(m)
	}
	return w, nil
}

// startNode opens and starts the node of a new incarnation of m.
func (w *World) startNode(m *Machine, env *sched.Env) error {
	n, err := w.openNode(m, env)
	if errors.Is(err, membership.ErrOldVersion) {
		env.Warn("node failed to start", "error", err)
		w.Kill(m)
		return nil
	}
	if err != nil {
		return err
	}
	if w.opts.PauseAntiEntropy {
		n.Jobs().Find(repair.AntiEntropyJob).Pause()
	}
	n.Merger().EnableSnapshots(m.takeSnapshot)
	n.Start()
	m.Node = n
	if m.space != nil || m.watchesDisks {
		w.startPublishingDiskState(m)
	}
	if m.probesDisk {
		m.startDiskProbe()
	}
	if m.awaitsRelease {
		n.RestoreReferences() // as the daemon does while a hold needs an operator
	}
	return nil
}

func (w *World) openNode(m *Machine, env *sched.Env) (*node.Node, error) {
	if limit := w.opts.StartTimeMax; limit > 0 {
		delay := time.Duration(env.Rand("start").Int64N(int64(limit)))
		if err := env.Sleep(env.Background(), delay); err != nil {
			return nil, err
		}
	}
	transport, err := w.Net.NewTransport(env, m.Name, m.Identity)
	if err != nil {
		return nil, err
	}
	if m.space != nil {
		m.space.limitDisks()
	}
	d, err := m.openDisks(env, func(image *disk.Image) (block.Disk, error) {
		image.OnChange = func(h block.Hash) { w.watcher.onFileChange(h) }
		image.OnDiscard = func(h block.Hash, old []byte) { w.destruction.onDiscard(m, image, h, old) }
		return disk.Open(env, image)
	})
	if err != nil {
		return nil, err
	}
	m.diskArray, _ = d.(*array.Array)
	spool := m.Disk.Spool
	if m.watchesDisks {
		m.diskArray.WatchForHangs()
		spool = m.createWatchedSpoolFile
	}
	var store kv.Store = memkv.Open(env, m.KV, memkv.Options{
		Latency: func(writes int, _ int64) time.Duration {
			return w.opts.CommitLatency + m.SyncDelay + time.Duration(writes)*m.WriteDelay
		},
		Sync:     func() error { return m.syncStore(env) },
		OnCommit: func(key []byte) { w.watcher.onCommit(m, key) },
		OnDurable: func(before kv.Reader, keys [][]byte) {
			w.destruction.onCommit(m, before, keys)
			w.exposure.onCommit(m, before, keys)
		},
		OnFailure: func(err error) { w.onStoreFailure(m, env, err) },
	})
	store = paddedStore{store, m}
	if w.opts.WrapStore != nil {
		store = w.opts.WrapStore(env, store)
	}
	if m.restoredSnapshot == m.KV {
		if _, err := node.RenewStoreIdentity(env.Background(), env, store, d, m.replacedStore); err != nil {
			return nil, err
		}
		m.restoredSnapshot = nil
	}
	cfg := rpc.DefaultConfig()
	cfg.EncodeSelf = w.opts.EncodeSelf
	if w.opts.PingInterval > 0 {
		cfg.PingEvery = w.opts.PingInterval
	}
	if intercept := w.opts.Intercept; intercept != nil {
		cfg.Intercept = func(ctx context.Context, from rt.NodeID, method string, f func(context.Context) error) error {
			return intercept(ctx, from, m, method, f)
		}
	}
	config := node.Config{
		Env:                env,
		Transport:          transport,
		KV:                 store,
		Disk:               d,
		Spool:              spool,
		BucketsMax:         w.opts.BucketsMax,
		IsCongested:        func() bool { return m.Congested },
		LastKVProgress:     func() time.Duration { return m.StoreProgressAt },
		Identity:           m.Identity,
		Program:            m.Program,
		Encrypted:          m.Encrypted,
		RecordLevel:        m.RecordLevel,
		Name:               m.Name,
		Region:             w.opts.Region,
		AnyRegion:          w.opts.AnyRegion,
		Compress:           w.opts.Compress,
		RPC:                &cfg,
		Scan:               w.opts.Scan,
		Domains:            w.opts.Domains,
		SigV2:              w.opts.SigV2,
		Cores:              cmp.Or(w.opts.Sched.CPU.Cores, 4), // without a CPU model, hashing takes no time
		LifecycleDay:       w.opts.LifecycleDay,
		UploadLimit:        w.opts.UploadLimit,
		DownloadLimit:      w.opts.DownloadLimit,
		GC:                 w.opts.GC,
		RemoveDelay:        min(10*time.Minute, w.opts.GC.Interval),
		Outbound:           w.Outside.Client(env),
		KeepUnreferenced:   func() bool { return m.RecoveryHold },
		BlockSize:          w.opts.BlockSize,
		PartSizeMin:        w.opts.PartSizeMin,
		CodedSizeMin:       w.opts.CodedSizeMin,
		TrimDelay:          w.opts.TrimDelay,
		AlertSender:        alertSender{w, m},
		ProcessInfo:        w.processInfoOf(m),
		PasswordKDF:        FastKDF,
		Audit:              w.opts.Audit,
		SlowRequest:        w.opts.SlowRequest,
		Instruments:        passiveInstruments{w.Sched},
		RestartAfterPause:  func(resetsAt time.Time) { w.restartAfterPause(m, env, resetsAt) },
		PauseLimitResetsAt: m.pauseLimitResetsAt,
		OnRollback:         func(error) { w.Restart(m, env) },
		Restart:            func() { w.Restart(m, env) },
	}
	if check := w.opts.CheckFreeSpace; check != nil {
		config.CheckFreeSpace = func() error { return check(m) }
	}
	if m.space != nil {
		m.space.attach(&config)
	}
	return node.Open(env.Background(), config)
}

// JoinVia joins m to the cluster with a join token issued by via, which dials m if m cannot dial it.
func (w *World) JoinVia(ctx context.Context, m, via *Machine, role layout.Role) error {
	var token membership.JoinToken
	err := w.RunOn(ctx, via, func(ctx context.Context, n *node.Node) (err error) {
		if w.opts.Topology.CanDial(m.Name, via.Name) {
			token, err = n.Cluster().Inviter().NewJoinToken(ctx)
		} else {
			token, err = n.Cluster().Inviter().NewJoinTokenAt(ctx, w.Net.Addr(m.Name))
		}
		return err
	})
	if err != nil {
		return err
	}
	return w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error {
		return n.Cluster().Joiner().JoinWith(ctx, token, role)
	})
}

// ResumeAntiEntropy resumes anti-entropy on all nodes.
func (w *World) ResumeAntiEntropy() {
	w.opts.PauseAntiEntropy = false
	for _, m := range w.Machines {
		if !m.Down() {
			m.Node.Jobs().Find(repair.AntiEntropyJob).Resume()
		}
	}
}

// ServeS3 returns the S3 handler of machine i and the environment in which it must run. The last result is
// false if the machine is down.
func (w *World) ServeS3(i int) (*sched.Env, http.Handler, bool) {
	m := w.Machines[i]
	if m.Down() {
		return nil, nil, false
	}
	return m.Env, m.Node.S3(), true
}

// runOnTimeout bounds RunOn, because a node that crashes during the call never responds.
const runOnTimeout = time.Minute

// RunOn runs f as a task of m's node and waits up to a minute for its result. It must be called from a task
// outside the cluster.
func (w *World) RunOn(ctx context.Context, m *Machine, f func(ctx context.Context, n *node.Node) error) error {
	if m.Down() {
		return fmt.Errorf("machine %s is down", m.Name)
	}
	ctx, cancel := w.Env.WithTimeout(ctx, runOnTimeout)
	defer cancel()
	result := rt.NewFuture[struct{}](w.Env)
	n, env := m.Node, m.Env
	env.Go("on", func() { result.Set(struct{}{}, f(env.Background(), n)) })
	_, err := result.Get(ctx)
	return err
}

// WithCluster runs f on the membership state of m's node, as an operator command would.
func (w *World) WithCluster(ctx context.Context, m *Machine,
	f func(context.Context, *membership.Cluster) error) error {
	return w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error { return f(ctx, n.Cluster()) })
}

// WithBucketStore runs f on the buckets and identities of m's node, as an operator command would.
func (w *World) WithBucketStore(ctx context.Context, m *Machine, f func(context.Context, *bucket.Store) error) error {
	return w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error { return f(ctx, n.Buckets()) })
}

// keyWithAllRights returns a new access key that may create buckets and enable object lock.
func keyWithAllRights(name string) identity.Key {
	return identity.Key{Name: name, CreateBuckets: true, EnableObjectLock: true}
}

// MakeBucket creates an access key and a bucket owned by it, through the first machine. It runs the
// simulation until both exist.
func (w *World) MakeBucket(name string) (identity.Key, error) { return w.MakeBucketFor(name, "", "") }

// MakeBucketFor is like MakeBucket, for a key with the given ID and secret. If the ID is empty, both are random.
func (w *World) MakeBucketFor(name, id, secret string) (key identity.Key, err error) {
	key = keyWithAllRights("of the world")
	key.ID, key.Secret = identity.KeyID(id), secret
	err = w.Do(time.Minute, func(ctx context.Context) error {
		return w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) (err error) {
			if key, err = n.Identities().PutKey(ctx, key); err != nil {
				return err
			}
			_, err = n.Buckets().Create(ctx, name, key.ID)
			return err
		})
	})
	return key, err
}

// WithBucket runs f on the named bucket at the first machine, and runs the simulation until f returns.
// Changes reach the other nodes asynchronously.
func (w *World) WithBucket(name string,
	f func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error) error {
	return w.Do(time.Minute, func(ctx context.Context) error {
		return w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
			b, err := n.Buckets().ByName(ctx, name)
			if errors.Is(err, quorum.ErrUnavailable) {
				// Just after FormCluster, the first heartbeats can take longer than one request waits for them.
				b, err = n.Buckets().ByName(ctx, name)
			}
			if err != nil {
				return err
			}
			return f(ctx, n.Buckets(), b)
		})
	})
}

// SetConsistency sets a bucket's consistency level, using WithBucket.
func (w *World) SetConsistency(name string, level table.Consistency) error {
	return w.WithBucket(name, func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetConsistency(ctx, b, level)
	})
}

// SetVersioning sets a bucket's versioning state, using WithBucket.
func (w *World) SetVersioning(name string, v bucket.Versioning) error {
	return w.WithBucket(name, func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetVersioning(ctx, b, v)
	})
}

// EnableObjectLock enables object lock on a bucket, using WithBucket.
func (w *World) EnableObjectLock(name string) error {
	return w.WithBucket(name, func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetObjectLock(ctx, b, bucket.ObjectLock{})
	})
}

// FormCluster creates a cluster on the first machine, joins the other machines to it and applies the first
// layout. It runs the simulation until every node uses that layout.
func (w *World) FormCluster() error {
	if err := w.Sched.RunUntil(time.Minute, func() bool { return w.allUp() }); err != nil {
		return err
	}
	err := w.Do(10*time.Minute, func(ctx context.Context) error {
		for i, m := range w.Machines {
			if err := w.addMember(ctx, i, m); err != nil {
				return fmt.Errorf("machine %s: %w", m.Name, err)
			}
		}
		err := w.WithCluster(ctx, w.Machines[0], func(ctx context.Context, c *membership.Cluster) error {
			params, err := layout.Params{Replicas: w.opts.Replicas}.WithCode(w.opts.Code)
			if err != nil {
				return err
			}
			return c.LayoutChanger().StageParams(ctx, func(p *layout.Params) {
				p.Replicas, p.Data = params.Replicas, params.Data
			})
		})
		if err != nil {
			return err
		}
		if err := w.Env.Sleep(ctx, 5*time.Second); err != nil { // until all nodes know each other
			return err
		}
		return w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
			_, err := n.Cluster().LayoutChanger().ApplyStaged(ctx) // the first layout may lack nodes that joined late
			return err
		})
	})
	if err != nil {
		return err
	}
	return w.Sched.RunUntil(10*time.Minute, func() bool { return w.firstLayoutInUse() })
}

// addMember makes machine i a cluster member. The first machine creates the cluster and, where allowed,
// requests more replicas than there are machines. This defers the first layout until all machines have
// joined, so that no migration follows it.
func (w *World) addMember(ctx context.Context, i int, m *Machine) error {
	role := w.InitialRole(m)
	if i > 0 {
		return w.JoinVia(ctx, m, w.Machines[0], role)
	}
	params := layout.DefaultParams()
	params.Partitions = cmp.Or(w.opts.Partitions, params.Partitions)
	if params.Replicas = w.opts.Replicas; len(w.Machines) < layout.ReplicasMax {
		params.Replicas = len(w.Machines) + 1
	}
	err := w.WithCluster(ctx, m, func(ctx context.Context, c *membership.Cluster) error {
		if w.opts.RestoredRun != "" {
			return c.Joiner().BootstrapFromBackup(ctx, params, role, w.opts.RestoredRun, "")
		}
		return c.Joiner().Bootstrap(ctx, params, role)
	})
	if err != nil || w.opts.FeatureLevel == 0 {
		return err
	}

	m.Program.Level = membership.LevelMax
	w.Restart(m, m.Env)
	for m.Down() && err == nil {
		err = w.Env.Sleep(ctx, time.Second)
	}
	return err
}

// InitialRole returns a machine's role in the first layout.
func (w *World) InitialRole(m *Machine) layout.Role {
	role := layout.Role{Node: m.ID, Zone: layout.ZoneName(m.Zone), Capacity: w.opts.Capacity}
	if capacity, ok := w.opts.Capacities[m.Name]; ok {
		role.Capacity = capacity
	}
	if slices.Contains(w.opts.Gateways, m.Name) {
		role.Capacity = 0
	}
	return role
}

func (w *World) allUp() bool {
	return !slices.ContainsFunc(w.Machines, (*Machine).Down)
}

// LayoutSettled reports whether all machines that were not destroyed are up and in sync with the same layout, with no
// migration in progress.
func (w *World) LayoutSettled() bool {
	for _, m := range w.Machines {
		if m.destroyed {
			continue
		}
		if !m.InSync() || m.Node.Cluster().Layouts().Migrating() ||
			m.Node.Cluster().LayoutNumber() != w.Machines[0].Node.Cluster().LayoutNumber() {
			return false
		}
	}
	return true
}

// firstLayoutInUse reports whether every node uses a layout that includes all storage nodes, with no migration in
// progress.
func (w *World) firstLayoutInUse() bool {
	for _, m := range w.Machines {
		if m.Down() {
			return false
		}
		c := m.Node.Cluster()
		l := c.Layouts()
		if l.Layout == nil || l.Migrating() ||
			len(l.Layout.StorageNodes()) != len(w.Machines)-len(w.opts.Gateways) {
			return false
		}
	}
	return true
}
