package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/s3/cors"
	"granary/core/s3/policy"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
)

// testEnv is as much of an rt.Env as the API needs, for ordinary goroutines.
type testEnv struct {
	rt.Env
	lines []string
}

var epoch = time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)

var self, other = rt.NodeID{1}, rt.NodeID{2}

// noLock is a lock of tests that are one task.
type noLock struct{}

func (noLock) Lock()   {}
func (noLock) Unlock() {}

// noWaiter is what wakes a job that no worker runs.
type noWaiter struct{ rt.Waiter }

func (noWaiter) Unpark() {}

func (e *testEnv) RecordPanic(*rt.PanicError) {}
func (e *testEnv) PanicCount() int64          { return 0 }
func (e *testEnv) Self() rt.NodeID            { return self }
func (e *testEnv) NewLock() rt.Locker         { return noLock{} }
func (e *testEnv) NewWaiter() rt.Waiter       { return noWaiter{} }
func (e *testEnv) Now() time.Duration         { return time.Second }
func (e *testEnv) Wall() time.Time            { return epoch }

func (e *testEnv) WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, d)
}

func (e *testEnv) WithCancel(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}

// Spawn runs f at once, to its end.
func (e *testEnv) Spawn(_ string, f func())         { f() }
func (e *testEnv) Gauge(string, float64, ...string) {}
func (e *testEnv) Info(msg string, kv ...any)       { e.lines = append(e.lines, fmt.Sprint(msg, kv)) }
func (e *testEnv) Warn(msg string, kv ...any)       { e.lines = append(e.lines, fmt.Sprint(msg, kv)) }
func (e *testEnv) Error(msg string, kv ...any)      { e.lines = append(e.lines, fmt.Sprint(msg, kv)) }
func (e *testEnv) Count(string, float64, ...string) {}

func (e *testEnv) logged(text string) bool {
	return strings.Contains(strings.Join(e.lines, "\n"), text)
}
func (f *fakeBuckets) LocalBuckets() ([]bucket.Bucket, error) { return f.buckets, f.err }
func (f *fakeBuckets) Keys() ([]identity.Key, error)          { return f.keys, f.err }
func (f *fakeCluster) Status() membership.Status              { return f.status }
func (f *fakeCluster) SyncWithVoters(context.Context) error   { return f.err }
func (f *fakeCluster) LayoutHistory() []migration.PastVersion { return f.past }

// fakeBuckets keeps buckets and keys in memory.
type fakeBuckets struct {
	Buckets // nil: the other methods are tested with real nodes
	KeyStore
	buckets []bucket.Bucket
	keys    []identity.Key
	tokens  []identity.AdminToken
	stale   error // returned by AwaitLease
	err     error // returned by all other methods
}

func (f *fakeBuckets) Recoveries() []bucket.Recovery { return nil }

func (f *fakeBuckets) DelayedRequests() ([]bucket.DelayedRequest, error) { return nil, nil }

func (f *fakeBuckets) ClusterMaxRetention() (int, error) { return bucket.DefaultMaxRetentionDays, nil }

func (f *fakeBuckets) ByName(_ context.Context, name string) (bucket.Bucket, error) {
	for _, b := range f.buckets {
		if b.Name == name {
			return b, f.err
		}
	}
	return bucket.Bucket{}, cmp.Or(f.err, fmt.Errorf("bucket %q: %w", name, bucket.ErrNoSuchBucket))
}

func (f *fakeBuckets) ByNameFromQuorum(ctx context.Context, name string) (bucket.Bucket, error) {
	return f.ByName(ctx, name)
}

func (f *fakeBuckets) EditSettings(ctx context.Context, name string,
	edit func(context.Context, bucket.Bucket) error) error {
	b, err := f.ByName(ctx, name)
	if err != nil {
		return err
	}
	return edit(ctx, b)
}

func (f *fakeBuckets) StaleStatements() ([]bucket.StaleStatement, error) { return nil, nil }

func (f *fakeBuckets) KeyName(id identity.KeyID) string {
	for _, k := range f.keys {
		if k.ID == id {
			return k.Name
		}
	}
	return ""
}

func (f *fakeBuckets) Create(ctx context.Context, name string, owner identity.KeyID) (bucket.Bucket, error) {
	if b, err := f.ByName(ctx, name); err == nil {
		return b, fmt.Errorf("bucket %q: %w", name, bucket.ErrBucketExists)
	}
	b := bucket.Bucket{ID: bucketID(name), Name: name, Owner: owner, Created: epoch,
		Grants: []bucket.Grant{{Key: owner, Read: true, Write: true, Owner: true}}}
	f.buckets = append(f.buckets, b)
	return b, f.err
}

func (f *fakeBuckets) Delete(_ context.Context, b bucket.Bucket) error {
	if b.Name == "full" {
		return fmt.Errorf("bucket %q: %w", b.Name, bucket.ErrBucketNotEmpty)
	}
	f.buckets = slices.DeleteFunc(f.buckets, func(x bucket.Bucket) bool { return x.Name == b.Name })
	return f.err
}

func (f *fakeBuckets) SetCORS(_ context.Context, b bucket.Bucket, rules cors.Rules) error {
	if err := rules.Check(); len(rules) > 0 && err != nil {
		return err
	}
	i := slices.IndexFunc(f.buckets, func(x bucket.Bucket) bool { return x.Name == b.Name })
	f.buckets[i].CORS = rules
	return f.err
}

func (f *fakeBuckets) SetPolicy(_ context.Context, b bucket.Bucket, p *policy.Policy) error {
	i := slices.IndexFunc(f.buckets, func(x bucket.Bucket) bool { return x.Name == b.Name })
	f.buckets[i].Policy = p
	return f.err
}

func (f *fakeBuckets) SetOwnership(_ context.Context, b bucket.Bucket, o bucket.Ownership) error {
	i := slices.IndexFunc(f.buckets, func(x bucket.Bucket) bool { return x.Name == b.Name })
	f.buckets[i].Ownership = o
	return f.err
}

func (f *fakeBuckets) SetQuota(_ context.Context, b bucket.Bucket, change func(*bucket.Quota)) (bucket.Quota, error) {
	i := slices.IndexFunc(f.buckets, func(x bucket.Bucket) bool { return x.Name == b.Name })
	change(&f.buckets[i].Quota)
	return f.buckets[i].Quota, f.err
}

func (f *fakeBuckets) SetKeyQuota(_ context.Context, id identity.KeyID, bytes int64) (identity.Key, error) {
	i := slices.IndexFunc(f.keys, func(x identity.Key) bool { return x.ID == id })
	if i < 0 {
		return identity.Key{}, identity.ErrNoSuchKey
	}
	f.keys[i].QuotaBytes = bytes
	return f.keys[i], f.err
}

func (f *fakeBuckets) SetStorageClass(_ context.Context, b bucket.Bucket, class string) error {
	i := slices.IndexFunc(f.buckets, func(x bucket.Bucket) bool { return x.Name == b.Name })
	f.buckets[i].StorageClass = class
	return f.err
}

func (f *fakeBuckets) SetOfflineReads(_ context.Context, b bucket.Bucket, o bucket.OfflineReads) error {
	i := slices.IndexFunc(f.buckets, func(x bucket.Bucket) bool { return x.Name == b.Name })
	f.buckets[i].OfflineReads = o
	return f.err
}

func (f *fakeBuckets) SetConsistency(_ context.Context, b bucket.Bucket, level table.Consistency) error {
	i := slices.IndexFunc(f.buckets, func(x bucket.Bucket) bool { return x.Name == b.Name })
	f.buckets[i].Consistency = level
	return f.err
}

func (f *fakeBuckets) ChangeGrant(ctx context.Context, name string, key identity.KeyID, change func(*bucket.Grant)) (
	bucket.Bucket, error) {
	b, err := f.ByName(ctx, name)
	if err != nil {
		return b, err
	}
	g, _ := b.Grant(key)
	change(&g)
	i := slices.IndexFunc(f.buckets, func(x bucket.Bucket) bool { return x.Name == b.Name })
	grants := slices.DeleteFunc(slices.Clone(b.Grants), func(x bucket.Grant) bool { return x.Key == g.Key })
	if g.Read || g.Write || g.Owner {
		grants = append(grants, g)
	}
	f.buckets[i].Grants = grants
	return f.buckets[i], f.err
}

func (f *fakeBuckets) Key(_ context.Context, id identity.KeyID) (identity.Key, error) {
	for _, k := range f.keys {
		if k.ID == id {
			return k, f.err
		}
	}
	return identity.Key{}, cmp.Or(f.err, fmt.Errorf("access key %q: %w", id, identity.ErrNoSuchKey))
}

func (f *fakeBuckets) PutKey(_ context.Context, k identity.Key) (identity.Key, error) {
	if k.ID == "" {
		k.ID, k.Secret = "GKNEW", "new secret"
	}
	k.Created = epoch
	f.keys = append(f.keys, k)
	return k, f.err
}

func (f *fakeBuckets) UpdateIdentity(_ context.Context, id identity.KeyID, change func(*identity.Key) error) (
	identity.Key, error) {
	k := &f.keys[slices.IndexFunc(f.keys, func(k identity.Key) bool { return k.ID == id })]
	err := change(k)
	return *k, err
}

func (f *fakeBuckets) RotateKey(ctx context.Context, id identity.KeyID, overlap time.Duration) (identity.Key, error) {
	k, err := f.Key(ctx, id)
	k.PreviousSecret, k.PreviousSecretUntil, k.Secret = k.Secret, epoch.Add(overlap), "rotated secret"
	return k, err
}

func (f *fakeBuckets) BackupConfig(context.Context) (all []bucket.BackupEntry, err error) {
	for _, k := range f.keys {
		all = append(all, bucket.BackupEntry{Key: k.ID, Row: []byte(k.Secret)})
	}
	return all, f.err
}

func (f *fakeBuckets) RestoreEntry(_ context.Context, one bucket.BackupEntry) (*bucket.ReplicationTarget, error) {
	f.keys = append(f.keys, identity.Key{ID: one.Key, Secret: string(one.Row)})
	return nil, f.err
}

func (f *fakeBuckets) AwaitLease(context.Context) error { return f.stale }

func (f *fakeBuckets) Tokens() ([]identity.AdminToken, error) { return f.tokens, f.err }

// Token implements KeyStore. The secret of a token is its name.
func (f *fakeBuckets) Token(secret string) (identity.AdminToken, error) {
	for _, t := range f.tokens {
		if t.Name == secret {
			return t, nil
		}
	}
	return identity.AdminToken{}, identity.ErrNoSuchToken
}

func (f *fakeBuckets) CreateToken(_ context.Context, t identity.AdminToken) (identity.AdminToken, string, error) {
	t.Created = epoch
	f.tokens = append(f.tokens, t)
	return t, t.Name, f.err
}

func (f *fakeBuckets) DeleteToken(_ context.Context, name string) error {
	_, err := f.Token(name)
	f.tokens = slices.DeleteFunc(f.tokens, func(t identity.AdminToken) bool { return t.Name == name })
	return err
}

func (f *fakeBuckets) DeleteKey(ctx context.Context, id identity.KeyID) error {
	_, err := f.Key(ctx, id)
	f.keys = slices.DeleteFunc(f.keys, func(x identity.Key) bool { return x.ID == id })
	return err
}

// fakeCluster remembers what it was asked.
type fakeCluster struct {
	Cluster // nil: the other methods are tested with real nodes
	status  membership.Status
	err     error // of everything
	params  layout.Params
	role    layout.Role
	removed rt.NodeID
	removal membership.RemovalResult
	lost    []rt.NodeID
	retired rt.NodeID
	to      uint64
	past    []migration.PastVersion
	adopted *layout.Version
}

// live makes the fake a cluster of two replicas with a layout of what its nodes offer.
func (f *fakeCluster) live() {
	f.want(nil)
	f.status.Layout, _ = layout.Assign(f.status.Roles, f.status.Params, nil)
	f.want(nil)
}

// want stages roles: those that the nodes offer, as change leaves them.
func (f *fakeCluster) want(change func(*layout.Role)) {
	f.status.Roles = nil
	for _, n := range f.status.Nodes {
		r := layout.Role{Node: n.ID, Zone: n.Zone, Capacity: n.Capacity}
		if change != nil {
			change(&r)
		}
		f.status.Roles = append(f.status.Roles, r)
	}
	slices.SortFunc(f.status.Roles, func(a, b layout.Role) int { return a.Node.Compare(b.Node) })
	if f.status.Layout != nil {
		f.status.Pending = layout.DiffRoles(f.status.Layout.Roles, f.status.Roles)
	}
}

func (f *fakeCluster) ApplyVersion(_ context.Context, v *layout.Version) error {
	f.adopted = v
	return f.err
}

func (f *fakeCluster) StageParams(_ context.Context, change func(*layout.Params)) error {
	change(&f.status.Params)
	f.status.PendingParams = true
	return f.err
}

func (f *fakeCluster) StageRoleRemoval(_ context.Context, n rt.NodeID) error {
	f.retired = n
	return f.err
}

func (f *fakeCluster) StageRevert(_ context.Context, to uint64) error {
	f.to = to
	return f.err
}

func (f *fakeCluster) Bootstrap(_ context.Context, p layout.Params, r layout.Role) error {
	f.params, f.role, f.status.ID = p, r, make([]byte, 16)
	return f.err
}

func (f *fakeCluster) JoinWith(_ context.Context, _ membership.JoinToken, r layout.Role) error {
	f.role, f.status.ID = r, make([]byte, 16)
	return f.err
}

func (f *fakeCluster) NewJoinToken(context.Context) (membership.JoinToken, error) {
	return membership.JoinToken{Addr: "a:1", Node: self, Secret: make([]byte, 32)}, f.err
}

func (f *fakeCluster) StageRole(_ context.Context, r layout.Role) error {
	f.role = r
	return f.err
}

func (f *fakeCluster) ConnectAt(_ context.Context, _ rt.NodeID, addr string) (string, error) {
	return addr, nil
}

func (f *fakeCluster) MarkNodeLost(_ context.Context, n rt.NodeID) error {
	f.lost = append(f.lost, n)
	return f.err
}

func (f *fakeCluster) RemoveEmptyMember(_ context.Context, n rt.NodeID) error {
	f.removed = n
	return f.err
}

func (f *fakeCluster) RemoveNow(_ context.Context, n rt.NodeID) (membership.RemovalResult, error) {
	f.removed = n
	return f.removal, f.err
}

// fakeBlocks is a store whose scrubs are said.
type fakeBlocks struct {
	started   int
	now, last repair.ScrubPass
	lost      []repair.LostBlock
	after     block.Hash
	gone      []block.Hash
	why       []error
	err       error // of MarkLost
}

func (f *fakeBlocks) ListLost(after block.Hash) ([]repair.LostBlock, error) {
	f.after = after
	return f.lost, nil
}

func (f *fakeBlocks) CountUnavailable() (n int64, err error) {
	for _, l := range f.lost {
		if !l.MarkedLost {
			n++
		}
	}
	return n, nil
}

func (f *fakeBlocks) MarkLost(_ context.Context, list []block.Hash) ([]error, error) {
	f.gone = list
	return f.why, f.err
}

// fakeRows counts the scrubs that were begun.
type fakeRows struct{ started, collected int }

func (f *fakeRows) StartScrub()                             { f.started++ }
func (f *fakeRows) ExpediteClusterGC(context.Context) error { f.collected++; return nil }

func (f *fakeBlocks) StartScrub()                               { f.started++ }
func (f *fakeBlocks) ScrubStatus() (now, last repair.ScrubPass) { return f.now, f.last }

// world is an API over fakes: two nodes, a key, a bucket.
type world struct {
	env     *testEnv
	cluster *fakeCluster
	buckets *fakeBuckets
	facts   nodeinfo.Process
	ready   error
	jobs    *job.Registry
	blocks  *fakeBlocks
	rows    *fakeRows
	config  Config
	api     *Handler
}

const aSecret = "the secret of GKA"

func newWorld() *world {
	w := &world{env: &testEnv{},
		facts: nodeinfo.Process{Version: "v1", Name: "here", Uptime: time.Hour,
			S3Listen: "127.0.0.1:3900", S3Region: "us-east-1",
			MetadataFsync: true, BlocksFsync: true, DiskTotal: 100e9, DiskFree: 50e9,
			Zone: "paris", Capacity: 99e9},
		buckets: &fakeBuckets{keys: []identity.Key{{ID: "GKA", Secret: aSecret, Name: "a", Created: epoch}}},
		cluster: &fakeCluster{status: membership.Status{ID: make([]byte, 16), Founder: self,
			Params: layout.Params{Replicas: 2, Partitions: 8},
			Nodes: []membership.NodeStatus{
				{ID: self, Member: membership.MemberInfo{Name: "here", Addr: "h:1"}, Zone: "paris",
					Capacity: 99e9, Connected: true},
				{ID: other, Member: membership.MemberInfo{Name: "there", Addr: "t:1"}, Zone: "lyon",
					Capacity: 99e9, Connected: true},
			}}}}
	w.buckets.Create(context.Background(), "photos", "GKA")
	w.jobs, w.blocks, w.rows = job.NewRegistry(w.env), &fakeBlocks{}, &fakeRows{}
	w.config = Config{Env: w.env, Cluster: w.cluster, Buckets: w.buckets, Keys: w.buckets,
		ProcessInfo: func(context.Context) nodeinfo.Process { return w.facts }, Ready: func() error { return w.ready },
		Jobs: w.jobs, Blocks: w.blocks, Rows: w.rows,
		Metrics: func(bool) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "metrics!") })
		}}
	w.api = New(w.config)
	for _, scope := range route.Scopes {
		w.buckets.CreateToken(context.Background(), identity.AdminToken{Name: "for " + scope, Scope: scope})
	}
	return w
}

// reconfigure replaces the API with one that has a changed configuration.
func (w *world) reconfigure(change func(*Config)) {
	change(&w.config)
	w.api = New(w.config)
}

// routeScopes returns the scope that the router requires for each of its patterns.
func (w *world) routeScopes() map[string]route.Scope {
	scopes := map[string]route.Scope{}
	for _, d := range append(Operations(), &route.Description{Path: "/"}) {
		path := strings.NewReplacer("{", "", "}", "").Replace(d.Path)
		pattern, needed := w.api.router.Match(httptest.NewRequest(d.Method, path, nil))
		scopes[pattern] = needed
	}
	return scopes
}

// do asks, on the trusted side, and decodes the answer into out; it returns the status and the answer's text.
func (w *world) do(t *testing.T, method, path, body string, out any) (int, string) {
	t.Helper()
	rec := httptest.NewRecorder()
	w.api.WithoutAuth().ServeHTTP(rec, httptest.NewRequest(method, path, strings.NewReader(body)))
	text := rec.Body.String()
	if out != nil {
		if err := json.Unmarshal([]byte(text), out); err != nil {
			t.Fatalf("%s %s: %v in %s", method, path, err, text)
		}
	}
	return rec.Code, text
}

// must is do that fails the test unless the answer is 200.
func (w *world) must(t *testing.T, method, path, body string, out any) string {
	t.Helper()
	code, text := w.do(t, method, path, body, out)
	if code != http.StatusOK {
		t.Fatalf("%s %s: %d %s", method, path, code, text)
	}
	return text
}

// bucketID is the id that the fake gives a bucket.
func bucketID(name string) (id bucket.BucketID) {
	copy(id[:], name)
	return id
}

func (f *fakeBuckets) CallerFor(ctx context.Context, id identity.KeyID, _ string) (*identity.Caller, error) {
	k, err := f.Key(ctx, id)
	return identity.NewCaller(k), err
}

func (*fakeBlocks) CorruptDisks() []repair.CorruptDisk { return nil }
func (*fakeBlocks) TrimBacklog() local.TrimBacklog     { return local.TrimBacklog{} }
func (*fakeRows) UnsupportedRowError() error           { return nil }
func (*fakeRows) CountLostRows() int                   { return 0 }
func (*fakeRows) CorruptRows() (int64, error)          { return 0, nil }
