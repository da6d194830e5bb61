// Package node composes one node of the cluster out of the packages of core: everything that the product
// does, given a runtime, a transport, a store and a disk. The simulator's world and the production daemon
// build it alike.
package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"time"

	"granary/core/api/audit"
	"granary/core/api/intake"
	k2vapi "granary/core/api/k2v"
	"granary/core/api/s3"
	"granary/core/api/web"
	"granary/core/cluster/membership"
	"granary/core/cluster/paxos"
	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/s3/auth"
	"granary/core/s3/lifecycle"
	"granary/core/service/expiration"
	"granary/core/service/health"
	"granary/core/service/notification"
	"granary/core/service/quota"
	"granary/core/service/rebalance"
	"granary/core/service/replication"
	"granary/core/service/restart"
	"granary/core/service/verify"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Local keys of this package.
var (
	keyCeiling = []byte("\x01node/hlc ceiling")
	keyStore   = []byte("\x01node/store")
)

var kindStore = codec.Register(0x02, 1, "store identity")

// storeIdentity identifies a node's local store, so that a lost or restored store can be told from the one
// that voted.
type storeIdentity struct {
	ID   []byte `cbor:"1,keyasint"` // 16 random bytes
	Boot uint64 `cbor:"2,keyasint"` // number of starts
	// Nonce is random, and new at each start.
	Nonce uint64 `cbor:"3,keyasint,omitempty"`
	// Base is the number of commits at the first start since the store was trusted last.
	Base uint64 `cbor:"5,keyasint,omitempty"`
	// Forget says that the store was rolled back, and that its records of blocks are not yet compared with
	// the disk.
	Forget bool `cbor:"4,keyasint,omitempty"`
}

// Config has what a node needs.
type Config struct {
	Env       rt.Env
	Transport rpc.Transport
	KV        kv.Store
	Disk      block.Disk
	Spool     block.Spool
	Identity  rpc.Identity // the node's own seed; its key is Env.Self
	Name      string       // for people
	Addr      string       // where peers reach this node; empty: Transport.Addr
	Region    string       // of the S3 endpoint
	Domains   []string     // roots of virtual-host style names
	SigV2     auth.SigV2   // what S3 clients may sign by Signature Version 2
	Sites     []string     // domains of web sites, as web.Config has them
	Reserved  []string     // host names under which no web site is served, as web.Config has them
	SiteURL   string       // as s3.Config has it
	Compress  bool         // compress blocks
	ValueMax  int          // of one K2V value, in bytes; 0: k2v.ValueMax
	RPC       *rpc.Config  // nil: rpc.DefaultConfig
	Room      func() error // as table.Config has it; nil: there is always room for metadata
	Audit     audit.Sink   // of the requests of S3 and K2V clients; nil: none
	// Program is what this node runs. Only simulations have another level than membership.LevelMax.
	Program membership.Program
	// Encrypted says that KV and Disk encrypt what they store.
	Encrypted bool
	Rates     *limit.Rates // of each client; nil: no limit
	// Outbound reaches servers outside of the cluster.
	Outbound outbound.Client
	// BucketsMax is as s3.Config has it.
	BucketsMax int
	// GC says when garbage is collected; zero: never.
	GC table.GC
	// LifecycleDay is the day that lifecycle rules count in. It must be the same on all nodes.
	LifecycleDay lifecycle.Day
	// RemoveDelay is how long a block stays after its last reference is gone; 0: as block.Config says.
	RemoveDelay time.Duration
	// RolledBack is called when peers have seen a newer state of the store. By then the store has a new
	// identity, and the node answers nothing. The caller stops the node and opens it again. nil: the node
	// stays as it is.
	RolledBack func(error)
	// Restart is as restart.Config has it.
	Restart func()
}

// Node is a running node. Open makes it, Start lets it serve, Stop ends it.
type Node struct {
	env       rt.Env
	kv        *counted
	end       func(error)
	group     *rt.Group
	clock     *hlc.Clock
	endpoint  *rpc.Endpoint
	cluster   *membership.Cluster
	quorum    *quorum.Engine
	tables    *table.Tables
	registers *paxos.Registers
	mover     *rebalance.Mover
	blocks    *block.Store
	buckets   *bucket.Store
	objects   *object.Store
	items     *k2v.Store
	quotas    *quota.Keeper
	jobs      *job.Registry
	expiry    *expiration.Worker
	notify    *notification.Worker
	copier    *replication.Worker
	health    *health.Monitor
	verifier  *verify.Verifier
	permits   *restart.Permits
	s3        http.Handler
	k2v       http.Handler
	s3Config  s3.Config
	k2vConfig k2vapi.Config
	web       *web.Handler
	store     storeIdentity
}

// Open loads a node's state and composes it. It opens no connection and starts no task that reaches outside.
//
// Errors: of the store; codec.ErrCorrupt if a record of the node is damaged.
func Open(ctx context.Context, c Config) (*Node, error) {
	n := &Node{env: c.Env, kv: &counted{Store: c.KV}, end: c.RolledBack,
		group: rt.NewGroup(c.Env, c.Env.Background())}
	if n.end == nil {
		n.end = func(error) {}
	}
	var ceiling hlc.Stamp
	err := c.KV.View(func(r kv.Reader) (err error) {
		if raw := r.Get(keyCeiling); len(raw) == 8 {
			ceiling = hlc.Stamp(binary.BigEndian.Uint64(raw))
		}
		n.kv.commits.Store(commitsOf(r))
		if raw := r.Get(keyStore); raw != nil {
			n.store, err = codec.Load[storeIdentity](raw, kindStore)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("load the node's own records: %w", err)
	}
	if err := n.countBoot(ctx); err != nil {
		return nil, err
	}
	n.clock = hlc.New(c.Env, ceiling, n.storeCeiling)
	addr := c.Addr
	if addr == "" {
		addr = c.Transport.Addr()
	}
	n.cluster, err = membership.Open(membership.Config{Env: c.Env, Store: n.kv, Clock: n.clock,
		Group: n.group, Identity: c.Identity,
		Self:    membership.Member{Addr: addr, Name: c.Name, Encrypted: c.Encrypted},
		StoreID: n.store.ID, Incarnation: n.incarnation, Base: n.store.Base, Kept: c.KV,
		RolledBack: n.rolledBack, Program: c.Program, Stored: n.stored})
	if err != nil {
		return nil, err
	}
	if err := n.compose(c); err != nil {
		return n, err
	}
	if err := n.forget(ctx, c.Disk); err != nil {
		return n, err
	}
	if err := n.blocks.Prepare(); err != nil {
		return n, err
	}
	return n, n.tables.Prepare(ctx)
}

func (n *Node) compose(c Config) error {
	cfg := rpc.DefaultConfig()
	if c.RPC != nil {
		cfg = *c.RPC
	}
	cfg.Clock = heard{n.clock}
	cfg.Feature = uint32(c.Program.Level)
	if err := cfg.Validate(); err != nil {
		return err
	}
	n.endpoint = rpc.New(c.Env, c.Transport, cfg)
	hooks := n.cluster.Hooks()
	hooks.Piggyback, hooks.OnPiggyback = n.piggyback, n.onPiggyback
	n.endpoint.SetHooks(hooks)
	c.Transport.Admit(n.cluster.Admits)
	n.quorum = quorum.New(c.Env, n.group)
	n.jobs = job.NewRegistry(c.Env)

	rows := registerTables()
	n.tables = table.New(table.Config{Env: c.Env, Store: n.kv, Clock: n.clock, Topology: n.cluster,
		Quorum:   n.quorum,
		Endpoint: n.endpoint, Registry: &rows.registry, Group: n.group, Jobs: n.jobs,
		Room: n.room(c.Room), GC: c.GC, ComplianceClock: n.cluster.ComplianceTime})
	n.blocks = block.New(block.Config{Env: c.Env, KV: n.kv, Clock: n.clock, Disk: c.Disk, Tables: n.tables,
		Rows: rows.blocks, Topology: n.cluster, Quorum: n.quorum, Endpoint: n.endpoint, Group: n.group,
		Jobs: n.jobs, RemoveDelay: c.RemoveDelay, Compress: c.Compress, Spool: c.Spool, Room: n.room(nil)})
	n.registers = paxos.New(paxos.Config{Env: c.Env, Store: n.kv, Clock: n.clock, Stamp: bucket.StampOf,
		Topology: n.cluster, Quorum: n.quorum, Endpoint: n.endpoint})
	n.objects = object.New(object.Config{Env: c.Env, Tables: n.tables, Rows: rows.objects, Blocks: n.blocks,
		Clock: n.clock, Topology: n.cluster, Endpoint: n.endpoint, Group: n.group, Jobs: n.jobs,
		LifecycleDay: c.LifecycleDay})
	n.mover = rebalance.New(rebalance.Config{Env: c.Env, Cluster: n.cluster, Tables: n.tables,
		Registers: n.registers, Blocks: n.blocks, Endpoint: n.endpoint, Group: n.group, Jobs: n.jobs})
	n.items = k2v.New(k2v.Config{Env: c.Env, KV: n.kv, Tables: n.tables, Rows: rows.items, Clock: n.clock,
		Topology: n.cluster, Quorum: n.quorum, Endpoint: n.endpoint, Group: n.group, StoreID: n.store.ID,
		ValueMax: c.ValueMax})
	env := n.Env()
	n.buckets = bucket.New(bucket.Config{Env: env, Tables: n.tables, Rows: rows.buckets,
		Registers: n.registers, Clock: n.clock, Group: n.group,
		Objects: contents{n.objects, n.items}})
	n.quotas = quota.New(quota.Config{Env: c.Env, Objects: n.objects, Items: n.items, Buckets: n.buckets})
	n.expiry = expiration.New(expiration.Config{Env: env, KV: n.kv, Objects: n.objects, Buckets: n.buckets,
		Topology: n.cluster, Jobs: n.jobs, Day: c.LifecycleDay})
	n.notify = notification.New(notification.Config{Env: env, Objects: n.objects, Buckets: n.buckets,
		Topology: n.cluster, Endpoint: n.endpoint, Outbound: c.Outbound, Jobs: n.jobs, Region: c.Region})
	n.copier = replication.New(replication.Config{Env: env, KV: n.kv, Objects: n.objects, Buckets: n.buckets,
		Topology: n.cluster, Endpoint: n.endpoint, HTTP: c.Outbound, Jobs: n.jobs})
	n.composeAdmin(c)
	documents := intake.NewBudget(c.Env)
	n.s3Config = s3.Config{Env: env, Objects: s3.Over(n.objects), Buckets: n.buckets, Region: c.Region,
		SigV2: c.SigV2, Domain: c.Domains, SiteURL: c.SiteURL, Ready: n.Ready, Documents: documents,
		Encrypted: n.cluster.Encrypted, Rates: c.Rates, BucketsMax: c.BucketsMax, Quotas: n.quotas,
		Audit: c.Audit, Outbound: c.Outbound, LifecycleDay: c.LifecycleDay}
	n.s3 = s3.New(n.s3Config)
	n.web = web.New(web.Config{Env: c.Env, Buckets: n.buckets, Objects: n.objects, S3: n.s3,
		Domains: c.Sites, Reserved: c.Reserved, Rates: c.Rates, Audit: c.Audit})
	n.k2vConfig = k2vapi.Config{Env: env, Items: n.items, Buckets: n.buckets, Region: c.Region,
		Ready: n.Ready, Documents: documents, Rates: c.Rates, Audit: c.Audit, Quotas: n.quotas}
	n.k2v = k2vapi.New(n.k2vConfig)
	return nil
}

// stored returns the bytes of the objects and uploads that this node has.
func (n *Node) stored() (sum uint64, err error) {
	all, err := n.buckets.All()
	for i := 0; i < len(all) && err == nil; i++ {
		var u object.Usage
		u, _, err = n.objects.UsageHere(all[i].ID)
		sum += uint64(u.Bytes + u.UploadBytes)
	}
	return sum, err
}

// rows are the tables of every node.
type rows struct {
	registry replica.Registry
	objects  *object.Rows
	blocks   *block.Rows
	buckets  *bucket.Rows
	items    *k2v.Rows
}

func registerTables() *rows {
	r := &rows{}
	r.buckets = bucket.RegisterTables(&r.registry)
	r.objects = object.RegisterTables(&r.registry, r.buckets)
	r.blocks = block.RegisterTables(&r.registry)
	r.items = k2v.RegisterTables(&r.registry, r.buckets)
	return r
}

// contents has the two kinds of data that a bucket may hold.
type contents struct {
	objects *object.Store
	items   *k2v.Store
}

// Empty implements bucket.Objects.
func (c contents) Empty(ctx context.Context, b bucket.BucketID) (bool, error) {
	if empty, err := c.objects.Empty(ctx, b); err != nil || !empty {
		return false, err
	}
	return c.items.Empty(ctx, b)
}

// AbortUploads implements bucket.Objects.
func (c contents) AbortUploads(ctx context.Context, b bucket.BucketID) error {
	return c.objects.AbortUploads(ctx, b)
}

// heard is the clock for stamps of messages.
type heard struct{ *hlc.Clock }

// Merge implements rpc.Clock.
func (h heard) Merge(s hlc.Stamp) { h.Hear(s) }

// countBoot counts a start of the store. At the first one, it gives the store an identity.
func (n *Node) countBoot(ctx context.Context) error {
	if len(n.store.ID) == 0 {
		n.store.ID = n.env.Secret(16)
	}
	n.store.Boot++
	n.store.Nonce = binary.BigEndian.Uint64(n.env.Secret(8))
	return n.storeIdentity(ctx)
}

// storeIdentity writes the identity of the store, and marks the store as unverified.
func (n *Node) storeIdentity(ctx context.Context) error {
	err := n.kv.Store.Update(ctx, func(w kv.Writer) error {
		trusted, err := membership.Started(w, n.env.Self())
		if trusted {
			n.store.Base = commitsOf(w)
		}
		if err != nil {
			return err
		}
		sealed, err := codec.Seal(kindStore, 1, n.store)
		if err == nil {
			w.Put(keyStore, sealed)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("count the start in the store: %w", err)
	}
	return nil
}

func (n *Node) storeCeiling(ctx context.Context, ceiling hlc.Stamp) error {
	raw := binary.BigEndian.AppendUint64(nil, uint64(ceiling))
	return n.kv.Store.Update(ctx, func(w kv.Writer) error { w.Put(keyCeiling, raw); return nil })
}

// Start connects the node with its peers, and starts its background work.
func (n *Node) Start() {
	n.cluster.Start(n.endpoint, n.registers)
	n.endpoint.Start()
	n.tables.Start()
	n.blocks.Start()
	n.mover.Start()
	n.buckets.Start()
	n.objects.Start()
	n.items.Start()
	n.expiry.Start(n.group)
	n.notify.Start(n.group)
	n.copier.Start(n.group)
	n.health.Start(n.group)
	n.verifier.Start(n.group)
	n.group.Keep("renew clock", n.renewClock)
	n.group.Go("announce", func(ctx context.Context) error {
		if err := n.cluster.Update(ctx); err != nil && !errors.Is(err, context.Canceled) {
			n.env.Warn("the node's address could not be announced", "err", err)
		}
		return nil
	})
}

func (n *Node) renewClock(ctx context.Context) error {
	for n.env.Sleep(ctx, hlc.RenewEvery) == nil {
		if err := n.clock.Renew(ctx); err != nil && ctx.Err() == nil {
			n.env.Error("the clock's ceiling could not be stored", "err", err)
		}
	}
	return nil
}

// Stop stops the node. Background writes may finish until ctx ends; then all work is cancelled.
func (n *Node) Stop(ctx context.Context) {
	for n.quorum.Background() > 0 && n.env.Sleep(ctx, 10*time.Millisecond) == nil {
	}
	n.group.Cancel()
	if err := n.endpoint.Close(); err != nil {
		n.env.Warn("closing the endpoint", "err", err)
	}
	n.group.Wait()
}

// clusterTime is an environment whose wall clock is corrected when a majority of the storage nodes says that
// it is off by more than hlc.SkewMax. It decides when signatures, keys and tokens end, so that no node with a
// wrong clock accepts them longer.
type clusterTime struct {
	rt.Env
	clock *hlc.Clock
}

// Wall implements rt.Env.
func (t clusterTime) Wall() time.Time { return t.clock.Wall().Time() }

// Env returns the node's environment for endpoints: its wall clock is that of the cluster.
func (n *Node) Env() rt.Env { return clusterTime{n.env, n.clock} }

// Ready returns nil if the node can serve requests, else the reason.
func (n *Node) Ready() error {
	if why := n.cluster.Missing(); why != "" {
		return fmt.Errorf("%w: %s", membership.ErrNotReady, why)
	}
	return nil
}

// Serving returns nil if the node serves requests now: it is ready, and has compared its buckets and access
// keys with a quorum of the storage nodes in the last seconds. Else it returns the reason.
func (n *Node) Serving() error {
	if err := n.Ready(); err != nil {
		return err
	}
	return n.tables.FreshFor(0)
}

// S3 returns the S3 endpoint.
func (n *Node) S3() http.Handler { return n.s3 }

// K2V returns the K2V endpoint.
func (n *Node) K2V() http.Handler { return n.k2v }

// Internal returns new S3 and K2V endpoints for a service in the node's own process. They lack what is meant
// for clients outside: rates, the bound on the buckets of a key, and the audit of each request.
func (n *Node) Internal() (objects, items http.Handler) {
	s, k := n.s3Config, n.k2vConfig
	s.Rates, s.Audit, s.BucketsMax, s.Domain = nil, nil, 0, nil
	k.Rates, k.Audit = nil, nil
	k.Quotas = nil // mail writes items to delete messages, which must work at a full quota
	return s3.New(s), k2vapi.New(k)
}

// Web returns the endpoint that serves buckets as web sites.
func (n *Node) Web() *web.Handler { return n.web }

// Items returns the K2V items, as this node sees them.
func (n *Node) Items() *k2v.Store { return n.items }

// Cluster returns the node's membership.
func (n *Node) Cluster() *membership.Cluster { return n.cluster }

// Tables returns the replicated rows.
func (n *Node) Tables() *table.Tables { return n.tables }

// Blocks returns the node's blocks.
func (n *Node) Blocks() *block.Store { return n.blocks }

// Objects returns the objects, as this node sees them.
func (n *Node) Objects() *object.Store { return n.objects }

// Quotas returns the quotas, and how full buckets are.
func (n *Node) Quotas() *quota.Keeper { return n.quotas }

// Notify returns the job that tells webhooks of changes.
func (n *Node) Notify() *notification.Worker { return n.notify }

// Copier copies buckets to other stores.
func (n *Node) Copier() *replication.Worker { return n.copier }

// Jobs returns the node's background work.
func (n *Node) Jobs() *job.Registry { return n.jobs }

// Buckets returns the buckets and keys, as this node sees them.
func (n *Node) Buckets() *bucket.Store { return n.buckets }
