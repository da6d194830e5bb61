package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"granary/core/api/admin"
	"granary/core/api/audit"
	"granary/core/api/console"
	"granary/core/cluster/quorum"
	"granary/core/lib/kv/keysum"
	"granary/core/lib/limit"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/s3/lifecycle"
	"granary/core/store/object"
	"granary/core/store/table"
	"granary/prod/acme"
	"granary/prod/bolt"
	"granary/prod/config"
	"granary/prod/diskfs"
	"granary/prod/inbound"
	"granary/prod/outbound"
	"granary/prod/sched"
	"granary/prod/tcp"
	"granary/prod/telemetry"
)

// ExitBroken is the exit code after a broken invariant or a failed sync.
const ExitBroken = 3

// StopTimeout is how long requests and background writes may take to finish when the node is stopped.
const StopTimeout = 30 * time.Second

// Options say what to run. Config must be valid.
type Options struct {
	Config config.Config
	// Dev runs a store to try things out: one node, for this machine only, with a key and a bucket.
	Dev bool
	// FromDev runs the --dev store in the data folder as a node of a cluster. LeaveDev makes that last.
	FromDev bool
	// Version is what status shows.
	Version string
	// Log is where log lines go. nil: standard error.
	Log io.Writer
	// Exit ends the process. nil: os.Exit.
	Exit func(code int)
	// Joined, if not nil, keeps the settings when the node has become a member of a cluster.
	Joined func() error
	// Signals has the signals that came before Run, and room for two. nil: none came.
	Signals chan os.Signal
}

// Daemon is a running node. Start makes it; Stop ends it.
type Daemon struct {
	opts  Options
	began time.Time
	dev   Credentials

	log       *telemetry.Log
	meter     *telemetry.Meter
	folder    *folder
	listeners *listeners
	acme      *acme.Certificates // nil: no listener needs them
	env       *sched.Env
	transport *tcp.Transport
	kv        *bolt.Store
	room      room
	disk      *blockDisks
	node      *node.Node
	servers   []*http.Server
	mail      *mailService

	audit    *telemetry.Audit // nil: none
	recent   *audit.Recent
	stopping atomic.Bool
	faults   atomic.Int64 // found by the last check of the metadata store
	failed   chan error
	stop     sync.Once
}

// Start opens the data folder and serves. On an error nothing is left open.
//
// Errors: those of the data folder; addresses in use; damaged stores.
func Start(ctx context.Context, opts Options) (d *Daemon, err error) {
	if opts.Exit == nil {
		opts.Exit = os.Exit
	}
	if opts.Log == nil {
		opts.Log = os.Stderr
	}
	d = &Daemon{opts: opts, began: time.Now(), failed: make(chan error, 4)}
	d.log, err = telemetry.NewLog(telemetry.LogOptions{Out: opts.Log, Level: opts.Config.Log.Level,
		JSON: opts.Config.Log.Format == "json"})
	if err != nil {
		return nil, err
	}
	d.meter = telemetry.NewMeter(d.log)
	if err := d.open(ctx); err != nil {
		if d.node != nil {
			ended, cancel := context.WithCancel(ctx)
			cancel()
			d.node.Stop(ended)
		}
		d.close()
		return nil, err
	}
	d.serve()
	d.log.Info("ready", "version", opts.Version, "s3", d.S3URL(), "data", opts.Config.Data.Folder,
		"node", d.env.Self().Short(), "took", time.Since(d.began).Round(time.Millisecond))
	return d, nil
}

func (d *Daemon) open(ctx context.Context) (err error) {
	c, kind := d.opts.Config, kindNode
	if d.opts.Dev || d.opts.FromDev {
		kind = kindDev
	}
	if err := checkDevSettings(d.opts); err != nil {
		return err
	}
	if d.folder, err = openFolder(c.Data.Folder, kind); err != nil {
		return err
	}
	if renewed, err := d.folder.openKey(c.Encryption); err != nil {
		return err
	} else if renewed {
		d.log.Info("the newest encryption key is in use: the older ones may be removed", "file",
			c.Encryption.KeyFile)
	}
	if err := d.openAudit(); err != nil {
		return err
	}
	if d.listeners, err = listen(d.folder, c, d.log, d.meter); err != nil {
		return err
	}
	identity, err := tcp.LoadOrCreateKey(d.folder.file(keyName), d.folder.key)
	if err != nil {
		return err
	}
	d.env = sched.New(tcp.IDOf(identity), sched.Options{Logger: d.log, Meter: d.meter, Fatal: d.broken})
	d.recent = audit.NewRecent(d.env)
	peers := tcp.Config{Identity: identity, Advertise: "none", Log: d.log, Meter: d.meter}
	if !d.opts.Dev {
		peers.Listen, peers.Advertise = c.PeerListen(), c.Peers.Advertise
	}
	if d.transport, err = tcp.Listen(peers); err != nil {
		return fmt.Errorf("%w; choose the address by peers.listen", err)
	}
	if err := d.openStores(); err != nil {
		return err
	}
	if err := d.snapshotBeforeUpgrade(ctx); err != nil {
		return err
	}
	sigV2, err := auth.ParseSigV2(c.S3.SignatureV2)
	if err != nil {
		return fmt.Errorf("s3.signature_v2: %w", err)
	}
	gc := table.GCAfter(c.Reclaim.RequestMax)
	n, err := node.Open(ctx, node.Config{Env: d.env, Transport: d.transport, KV: d.kv, Disk: d.disk.Array,
		Spool: d.disk.Spool, Identity: identity, Name: d.name(), Addr: d.transport.Addr(),
		Region: c.S3.Region, Domains: c.S3.Domains, SigV2: sigV2, Sites: c.Web.Domains,
		Reserved: reservedHosts(c), SiteURL: d.WebURL(), ValueMax: int(c.K2V.ValueMax),
		Room: d.room.check, GC: gc, RemoveDelay: min(10*time.Minute, gc.Every),
		Audit: d.noted, Encrypted: d.folder.key != nil,
		Rates:      limit.NewRates(d.env, int64(c.S3.RequestRate), int64(c.S3.ByteRate)),
		BucketsMax: c.S3.BucketsMax, Outbound: outbound.New(), Program: d.program(), Restart: d.restarter(),
		LifecycleDay: lifecycle.Day(c.Dev.LifecycleDay),
		RolledBack:   func(err error) { d.failed <- err }})
	if err != nil {
		return err
	}
	d.node = n
	if err := d.openACME(); err != nil {
		return err
	}
	if err := d.openMail(); err != nil {
		return err
	}
	if err := d.checkMetadataAtStart(ctx); err != nil {
		return err
	}
	d.node.Start()
	d.startSnapshots()
	if !d.opts.Dev {
		rt.NewGroup(d.env, d.env.Background()).Keep("disk state", d.reportDisks)
		return nil
	}
	if d.dev, err = loadOrCreateDev(d.folder); err != nil {
		return err
	}
	return prepareDev(ctx, d.node, d.dev, d.facts(ctx).Capacity)
}

// disksEvery is how often the other nodes learn about faults of the disks.
const disksEvery = 5 * time.Second

// reportDisks tells the other nodes about faults of this node's disks.
func (d *Daemon) reportDisks(ctx context.Context) error {
	for {
		d.node.Cluster().NoteDisks(d.env.Self(), d.facts(ctx).DiskState())
		if d.env.Sleep(ctx, disksEvery) != nil {
			return nil
		}
	}
}

// startSnapshots starts the snapshots of the metadata store, if they are configured.
func (d *Daemon) startSnapshots() {
	c := d.opts.Config
	if c.Metadata.Snapshots == 0 || c.Metadata.SnapshotEvery == 0 {
		return
	}
	s := d.snapshots(d.node.Jobs())
	s.job.StartEvery(rt.NewGroup(d.env, d.env.Background()), s.due, s.take)
}

// openStores opens the metadata store and the disks concurrently, because either may take long.
func (d *Daemon) openStores() error {
	c := d.opts.Config
	var disk error
	var wg sync.WaitGroup
	wg.Go(func() { disk = d.openDisk() })
	opts := bolt.DefaultOptions()
	opts.Encryption = d.folder.key
	opts.Fsync, opts.Failed = c.Metadata.Fsync, d.storeFailed
	kv, err := bolt.Open(d.env, d.folder.file(metadataName), opts)
	if err == nil {
		d.kv = kv
		d.room = room{path: d.folder.path, reserve: int64(c.Data.Reserve), stats: kv.Stats}
	}
	wg.Wait()
	return errors.Join(err, disk)
}

// openDisk opens the block disks, which must be those of the last start.
func (d *Daemon) openDisk() (err error) {
	disk, err := d.folder.openDisks(d.env, d.opts.Config.Data, d.storeFailed, false)
	if err == nil {
		d.disk = disk
	}
	return err
}

// diskOptions returns the options of a single block disk. Their ID is that of the last start, zero before the
// first.
func (f *folder) diskOptions(c config.Data) (diskfs.Options, error) {
	opts := diskfs.Options{Root: c.Blocks, Reserve: int64(c.Reserve), NoSync: !c.Fsync}
	if opts.Root == "" {
		opts.Root = f.file(blocksName)
	}
	raw, err := os.ReadFile(f.file(diskName))
	if errors.Is(err, os.ErrNotExist) {
		return opts, nil
	}
	if err == nil {
		opts.ID, err = diskfs.ParseID(strings.TrimSpace(string(raw)))
	}
	if err != nil {
		return opts, fmt.Errorf("file %s: %w", f.file(diskName), err)
	}
	return opts, nil
}

func (d *Daemon) name() string {
	if n := d.opts.Config.Node.Name; n != "" {
		return n
	}
	host, _ := os.Hostname()
	return host
}

// serve starts an HTTP server for each listener.
func (d *Daemon) serve() {
	h := d.node.Admin(admin.Config{Facts: d.facts, Ready: d.ready, Joined: d.opts.Joined,
		Metrics: d.meter.Handler(), Audit: d.noted, Recent: d.recent, Console: d.console(), Mail: d.mail,
		ObjectLockDelay: d.opts.Config.Admin.ObjectLockDelay})
	d.gauges()
	d.healthGauges()
	limits := d.opts.Config.S3
	d.serveAt(d.listeners.s3, d.server("S3", d.s3(), limits))
	if d.listeners.k2v != nil {
		d.serveAt(d.listeners.k2v, d.server("K2V", d.node.K2V(), limits))
	}
	d.serveWeb()
	d.serveMail()
	limits.HeaderMax = 64 << 10
	d.serveAt(d.listeners.socket, d.server("admin", h.Trusted(), limits))
	if d.listeners.admin != nil {
		d.serveAt(d.listeners.admin, d.server("admin", console.Pages(h.Console.S3, h.Guarded()), limits))
	}
}

func (d *Daemon) serveAt(l net.Listener, s *http.Server) {
	d.servers = append(d.servers, s)
	go func() {
		if err := inbound.Serve(s, l); !errors.Is(err, http.ErrServerClosed) {
			d.failed <- fmt.Errorf("serve at %s: %w", l.Addr(), err)
		}
	}()
}

func (d *Daemon) openAudit() (err error) {
	if d.opts.Config.Audit.File == "" {
		return nil
	}
	d.audit, err = telemetry.OpenAudit(d.opts.Config.Audit, d.log)
	return err
}

func (d *Daemon) ready() error {
	if d.stopping.Load() {
		return errors.New("the node is stopping")
	}
	err := d.node.Serving()
	switch {
	case !errors.Is(err, quorum.ErrUnavailable): // which names nodes, and anybody may ask
		return err
	case time.Since(d.began) < admin.ConnectTime:
		return errors.New("still connecting with the other nodes")
	}
	return errors.New("too few of the other storage nodes answer: see granary status")
}

// gauges registers the metrics that are computed at each read.
func (d *Daemon) gauges() {
	g := d.meter.Func
	g("ready", "1 when S3 requests are served.", func() float64 {
		if d.ready() != nil {
			return 0
		}
		return 1
	})
	g("encrypted", "1 when the node encrypts what it stores.", func() float64 {
		if d.folder.key == nil {
			return 0
		}
		return 1
	})
	g("k2v_polls", "K2V polls that wait.", func() float64 { return float64(d.node.Items().Waiting()) })
	g("block_buffers", "Buffers of blocks in use.",
		func() float64 { return float64(d.node.Blocks().BuffersUsed()) })
	g("metadata_bytes", "Size of the metadata store.",
		func() float64 { return float64(d.kv.Stats().SizeBytes) })
	g("metadata_snapshot_bytes", "Size of all snapshots of the metadata store.",
		func() float64 { return float64(snapshotBytes(d.folder.path)) })
	g("metadata_free_bytes", "Reusable space in the metadata store.",
		func() float64 { return float64(d.kv.Stats().FreeBytes) })
	g("metadata_queued", "Metadata updates that wait for the next commit.",
		func() float64 { return float64(d.kv.Stats().Queued) })
	g("metadata_commits", "Metadata commits since the start.",
		func() float64 { return float64(d.kv.Stats().Commits) })
	g("metadata_updates", "Metadata updates since the start.",
		func() float64 { return float64(d.kv.Stats().Updates) })
	g("disk_total_bytes", "Size of the block disk.",
		func() float64 { return float64(d.facts(d.env.Background()).DiskTotal) })
	g("disk_free_bytes", "Space of the block disk that blocks may still take.",
		func() float64 { return float64(d.facts(d.env.Background()).DiskFree) })
	d.meter.Table("bucket", bucketColumns, d.bucketUsage)
}

// bucketColumns are the metrics by bucket, in the order of bucketUsage.
var bucketColumns = []telemetry.Column{
	{Name: "bucket_objects", Help: "Objects in a bucket that this node has."},
	{Name: "bucket_versions", Help: "Versions and delete markers in a bucket that this node has."},
	{Name: "bucket_bytes", Help: "Size of the objects in a bucket that this node has, with their versions."},
	{Name: "bucket_uploads", Help: "Multipart uploads in progress in a bucket that this node has."},
	{Name: "bucket_upload_bytes", Help: "Size of the parts of these uploads."},
}

// bucketUsage yields the names of the buckets that this node has, and how full they are.
func (d *Daemon) bucketUsage(yield func(string, []float64) bool) {
	all, err := d.node.Buckets().All()
	for _, b := range all {
		if err != nil {
			break
		}
		var u object.Usage
		var here bool
		u, here, err = d.node.Objects().UsageHere(b.ID)
		if here && err == nil && !yield(b.Name, []float64{float64(u.Objects), float64(u.Versions),
			float64(u.Bytes), float64(u.Uploads), float64(u.UploadBytes)}) {
			return
		}
	}
	if err != nil {
		d.log.Warn("the usage of buckets is missing in the metrics", "err", err)
	}
}

// facts returns what the status shows of this process.
func (d *Daemon) facts(ctx context.Context) admin.Facts {
	c := d.opts.Config
	f := admin.Facts{
		Version: d.opts.Version, Dev: d.opts.Dev, Name: d.name(), Uptime: time.Since(d.began),
		S3Listen: reachable(d.listeners.s3.Addr()), S3TLS: c.S3.TLS(),
		S3Plain:  d.plain(d.listeners.s3),
		S3Region: c.S3.Region, S3Domains: c.S3.Domains,
		PeersAdvertise: d.transport.Addr(), MetadataFsync: c.Metadata.Fsync, BlocksFsync: c.Data.Fsync,
		Encrypted: d.folder.key != nil, MetadataBytes: d.kv.Stats().SizeBytes,
		SnapshotBytes: snapshotBytes(d.folder.path),
		Zone:          c.Node.Zone, Capacity: uint64(c.Node.Capacity),
	}
	if d.listeners.k2v != nil {
		f.K2VListen, f.K2VPlain = reachable(d.listeners.k2v.Addr()), d.plain(d.listeners.k2v)
	}
	f.Web, f.Mail, f.MetadataFaults = d.WebURL(), d.Mail(), d.faults.Load()
	if !d.opts.Dev {
		f.PeersListen = c.PeerListen()
	}
	if err := d.room.check(); err != nil {
		f.Full = err.Error()
	}
	f.Disks = d.disk.facts(ctx)
	usage, err := d.disk.Usage(ctx)
	if err != nil {
		f.DiskError = err.Error()
		return f
	}
	f.DiskTotal, f.DiskFree = usage.Total, usage.Free
	if f.Capacity == 0 {
		reserve := int64(c.Data.Reserve)
		if reserve == 0 {
			reserve = diskfs.DefaultReserve(usage.Total)
		}
		f.Capacity = uint64(max(usage.Total-reserve, 0))
	}
	return f
}

// reachable returns the address at which this machine can dial a listener.
func reachable(a net.Addr) string {
	ap, err := netip.ParseAddrPort(a.String())
	if err != nil || !ap.Addr().IsUnspecified() {
		return a.String()
	}
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), ap.Port()).String()
}

// plain reports whether clients on other machines may connect to S3 or K2V without TLS.
func (d *Daemon) plain(l net.Listener) bool {
	c := d.opts.Config.S3
	return c.PlainHTTP && !c.TLS() && !config.IsLoopback(l.Addr().String())
}

// broken ends the process after a broken invariant.
func (d *Daemon) broken(b rt.Broken) {
	d.log.Error("an invariant is broken; the node stops at once so that it does no harm", "what", b.What)
	d.end("granary stopped at once: " + b.Error() +
		"\nThis is a defect of granary; please report it with the log." +
		" All acknowledged data is on the disk.")
}

// storeFailed ends the process after a failed sync.
func (d *Daemon) storeFailed(err error) {
	d.log.Error("a store failed; the node stops at once so that nothing unsafe is acknowledged", "err", err)
	if errors.Is(err, keysum.ErrDamaged) { // not ExitBroken, so that the supervisor starts the repair
		d.log.Flush()
		d.opts.Exit(1)
		return
	}
	d.end("granary stopped at once: " + err.Error() +
		"\nThe disk did not store the data that it was given, and what it returns" +
		" later cannot be trusted. Check the disk before the next start.")
}

func (d *Daemon) end(text string) {
	d.log.Flush()
	fmt.Fprintln(d.opts.Log, text)
	d.opts.Exit(ExitBroken)
}

// S3URL returns the URL of the S3 endpoint.
func (d *Daemon) S3URL() string { return d.scheme() + reachable(d.listeners.s3.Addr()) }

// K2VURL returns the URL of the K2V endpoint, empty if there is none.
func (d *Daemon) K2VURL() string {
	if d.listeners.k2v == nil {
		return ""
	}
	return d.scheme() + reachable(d.listeners.k2v.Addr())
}

func (d *Daemon) scheme() string {
	if d.opts.Config.S3.TLS() {
		return "https://"
	}
	return "http://"
}

// AdminAddr returns the address of the admin API over TCP, empty if there is none.
func (d *Daemon) AdminAddr() string {
	if d.listeners.admin == nil {
		return ""
	}
	return d.listeners.admin.Addr().String()
}

// Data returns the absolute path of the data folder.
func (d *Daemon) Data() string {
	path, err := filepath.Abs(d.opts.Config.Data.Folder)
	if err != nil {
		return d.opts.Config.Data.Folder
	}
	return path
}

// Dev returns the access key of a --dev store.
func (d *Daemon) Dev() Credentials { return d.dev }

// Stop ends the node. The node reports that it is not ready, and accepts nothing more. Requests and
// background writes may finish until ctx ends; then they are cut. Stop reports an error if something was cut.
func (d *Daemon) Stop(ctx context.Context) (err error) {
	d.stop.Do(func() {
		d.stopping.Store(true)
		d.log.Info("stopping: finishing requests and background writes")
		err = d.mail.stop(ctx)
		for _, s := range d.servers { // S3 first: the admin API still shows the status
			if e := s.Shutdown(ctx); e != nil {
				err = fmt.Errorf("some requests took too long and were cut: %w", e)
				s.Close()
			}
		}
		d.node.Stop(ctx)
		err = errors.Join(err, d.close())
		if err != nil {
			d.log.Warn("stopped, not cleanly", "err", err)
		} else {
			d.log.Info("stopped")
		}
		d.log.Flush()
	})
	return err
}

// taskTimeout bounds the time that cancelled tasks take to end.
const taskTimeout = 5 * time.Second

// close closes everything that is open, listeners first.
func (d *Daemon) close() error {
	var errs []error
	if d.listeners != nil {
		d.listeners.close()
	}
	if d.acme != nil {
		d.acme.Close()
	}
	if d.transport != nil {
		errs = append(errs, d.transport.Close())
	}
	if d.env != nil && !d.env.Stop(taskTimeout) {
		errs = append(errs, errors.New("some tasks did not end"))
	}
	if d.kv != nil {
		errs = append(errs, d.kv.Close())
	}
	if d.disk != nil {
		errs = append(errs, d.disk.Close())
	}
	if d.folder != nil {
		errs = append(errs, d.folder.close())
	}
	if d.audit != nil {
		errs = append(errs, d.audit.Close())
	}
	return errors.Join(errs...)
}
