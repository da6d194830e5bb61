package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/mail"
	"granary/core/s3/lifecycle"
	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
)

func TestMain(m *testing.M) {
	repository.UseCheapKeysForTest()
	os.Exit(m.Run())
}

var testTime = time.Date(2026, 6, 1, 3, 0, 0, 0, time.UTC)

type fakeVersion struct {
	contents.Version
	text    string
	readErr error
}

// fakeCluster is a cluster with the one bucket "b", and implements Bucket for it.
type fakeCluster struct {
	config    backupapi.Backup
	bucketID  string // empty once the bucket is deleted
	items     []contents.Item
	listErr   error  // ends the listing after its first entry
	afterList func() // runs once, between the next listing and its reads
	downErr   error
	configErr error
	rules     lifecycle.Rules
	aliases   []bucketapi.Bucket // further buckets with the same contents

	mu           sync.Mutex
	keys         map[string][]*fakeVersion // newest first
	writes       int
	reads, stats []string // the keys whose content, and whose attributes alone, the last run has requested
}

func newFakeCluster(id string) *fakeCluster {
	return &fakeCluster{config: backupapi.Backup{Cluster: id}, bucketID: "1", keys: map[string][]*fakeVersion{}}
}

// put adds a version, or a delete marker if text is "-".
func (c *fakeCluster) put(key, text string) *fakeVersion {
	c.writes++
	write := fmt.Sprintf("%s%06d", c.config.Cluster, c.writes)
	v := &fakeVersion{text: text}
	v.Entry = contents.Entry{
		Key:      key,
		ID:       "v" + write,
		Write:    write,
		State:    "0",
		Marker:   text == "-",
		Size:     int64(len(text)),
		Modified: testTime,
	}
	c.keys[key] = slices.Insert(c.keys[key], 0, v)
	return v
}

func (c *fakeCluster) putDeleteMarker(key string) *fakeVersion { return c.put(key, "-") }

// overwrite replaces an object, as in a bucket without versioning.
func (c *fakeCluster) overwrite(key, text string) {
	delete(c.keys, key)
	c.put(key, text).ID = nullVersion
}

// String returns all versions, in the form "a=new,old b=-,deleted".
func (c *fakeCluster) String() string {
	var keys []string
	for _, key := range slices.Sorted(maps.Keys(c.keys)) {
		var texts []string
		for _, v := range c.keys[key] {
			texts = append(texts, v.text+v.Header("X-Amz-Tagging"))
		}
		keys = append(keys, key+"="+strings.Join(texts, ","))
	}
	return strings.Join(keys, " ")
}

func (c *fakeCluster) ReadConfig(context.Context) (*backupapi.Backup, error) {
	return new(c.config), c.configErr
}

func (c *fakeCluster) OpenBucket(name, _ string) Bucket {
	if name == mail.DirectoryBucket {
		return newFakeCluster("")
	}
	return c
}

func (c *fakeCluster) OpenMail() (MailStore, error)     { return fakeMail{}, nil }
func (c *fakeCluster) CheckReady(context.Context) error { return c.downErr }

func (c *fakeCluster) ListBuckets(context.Context) ([]bucketapi.Bucket, error) {
	if c.bucketID == "" {
		return nil, nil
	}
	return append([]bucketapi.Bucket{{Name: "b", ID: c.bucketID, Lifecycle: c.rules}}, c.aliases...), nil
}

func (c *fakeCluster) List(context.Context, string) iter.Seq2[contents.Entry, error] {
	var entries []contents.Entry
	for _, key := range slices.Sorted(maps.Keys(c.keys)) {
		for _, v := range c.keys[key] {
			entries = append(entries, v.Entry)
		}
	}
	if hook := c.afterList; hook != nil {
		c.afterList = nil
		hook()
	}
	return func(yield func(contents.Entry, error) bool) {
		for _, e := range entries {
			if !yield(e, nil) || (c.listErr != nil && !yield(contents.Entry{}, c.listErr)) {
				return
			}
		}
	}
}

func (c *fakeCluster) find(log *[]string, e contents.Entry) (*fakeVersion, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	*log = append(*log, e.Key)
	for _, v := range c.keys[e.Key] {
		if v.Write == e.Write || e.Write == "" {
			return v, nil
		}
	}
	return &fakeVersion{}, contents.ErrGone
}

func (c *fakeCluster) Stat(_ context.Context, e contents.Entry) (contents.Version, error) {
	v, err := c.find(&c.stats, e)
	return v.Version, err
}

func (c *fakeCluster) Read(_ context.Context, e contents.Entry) (contents.Version, io.ReadCloser, error) {
	v, err := c.find(&c.reads, e)
	body := io.MultiReader(strings.NewReader(v.text), iotest.ErrReader(cmp.Or(v.readErr, io.EOF)))
	return v.Version, io.NopCloser(body), err
}

func (c *fakeCluster) ReadCurrent(ctx context.Context, key string) (contents.Version, io.ReadCloser, error) {
	return c.Read(ctx, contents.Entry{Key: key})
}

func (c *fakeCluster) Restore(_ context.Context, v contents.Version, mode contents.Mode,
	open func() (io.ReadCloser, error)) (contents.Result, error) {
	text := []byte("-")
	if !v.Marker {
		body, err := open()
		if err != nil {
			return contents.Result{}, err
		}
		defer body.Close()
		if text, err = io.ReadAll(body); err != nil {
			return contents.Result{}, err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if versions := c.keys[v.Key]; len(versions) > 0 && versions[0].RestoredWrite >= v.Write {
		return contents.Result{Outcome: contents.Unchanged}, nil
	}
	restored := c.put(v.Key, string(text))
	restored.Headers, restored.Lock = v.Headers, v.Lock
	if mode == contents.Exact {
		restored.RestoredWrite = v.Write
	}
	return contents.Result{Outcome: contents.Restored, ID: restored.ID}, nil
}

func (c *fakeCluster) Items(context.Context) iter.Seq2[contents.Item, error] {
	return func(yield func(contents.Item, error) bool) {
		slices.Values(c.items)(func(item contents.Item) bool { return yield(item, nil) })
	}
}

func (c *fakeCluster) RestoreItems(_ context.Context, items iter.Seq2[contents.Item, error], _ contents.Mode) (
	map[contents.Outcome]int, error) {
	for item, err := range items {
		if err != nil {
			return nil, err
		}
		c.items = append(c.items, item)
	}
	return nil, nil
}

// fakeMail has one user, whose bucket is "b".
type fakeMail struct{}

func (fakeMail) BackUp(ctx context.Context, archive mail.Archive, _ int) ([]mail.TransferResult, error) {
	return []mail.TransferResult{{Bucket: "b", Notes: []string{"note"}}}, archive.Put(ctx, "b/messages/1", []byte("1"))
}

// fixture backs a fake cluster up into a real repository, which it opens anew for each command.
type fixture struct {
	*fakeCluster
	t           *testing.T
	destination repository.Options
	repo        *repository.Repository
	options     CreateOptions
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{
		fakeCluster: newFakeCluster("A"),
		t:           t,
		options: CreateOptions{
			Now:      func() time.Time { return testTime },
			Progress: new(Progress),
			Started:  func() {},
		},
	}
	f.destination.Location, f.destination.Passphrase = t.TempDir(), "correct horse battery"
	f.options.AllowShrink = []string{"b"} // most tests have so few objects that any deletion would keep a run
	var err error
	f.repo, err = repository.Create(t.Context(), f.destination)
	f.must(err)
	t.Cleanup(func() { f.repo.Close() })
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// expectEqual compares two values as fmt.Sprint formats them. For a cluster, see fakeCluster.String.
func (f *fixture) expectEqual(what string, got, want any) {
	f.t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		f.t.Errorf("%s: got %.300s, want %.300s", what, fmt.Sprint(got), fmt.Sprint(want))
	}
}

func (f *fixture) reopen() {
	f.must(f.repo.Close())
	repo, err := repository.Open(f.t.Context(), f.destination)
	f.must(err)
	f.repo = repo
}

func (f *fixture) tryCreate() (repository.Run, *Report, error) {
	f.reopen()
	f.reads, f.stats = nil, nil
	return Create(f.t.Context(), f.repo, f.fakeCluster, f.options)
}

// wantProblems has the numbers of the problems that a run must report.
type wantProblems struct {
	unsaved int // versions or listings that the run could not read
	losses  int // versions or locks that an earlier run has saved, and that the cluster has lost
}

// createCompleteRun adds a run, which must be complete and report no problem.
func (f *fixture) createCompleteRun() *Report {
	f.t.Helper()
	return f.createRun(wantProblems{})
}

// createRun adds a run, which must report exactly the given problems, and be complete only if there are none.
func (f *fixture) createRun(want wantProblems) *Report {
	f.t.Helper()
	run, r, err := f.tryCreate()
	f.must(err)
	got := wantProblems{unsaved: r.Unsaved.Count, losses: r.Losses.Count}
	wantComplete := want == wantProblems{}
	if got != want || run.Complete != wantComplete {
		f.t.Fatalf("run %d is complete: %v, with unsaved %q and losses %q; want %+v", run.Number, run.Complete,
			r.Unsaved.First, r.Losses.First, want)
	}
	slices.Sort(f.reads)
	return r
}

func (f *fixture) listRuns() []repository.Run {
	f.reopen()
	runs, err := f.repo.Runs(f.t.Context())
	f.must(err)
	return runs
}

// keptRuns returns the numbers of the runs that are exempt from pruning. The first run has the number 1.
func (f *fixture) keptRuns() (numbers []int) {
	for _, run := range f.listRuns() {
		if run.Kept {
			numbers = append(numbers, run.Number)
		}
	}
	return numbers
}

func (f *fixture) openNewest() *Restore {
	runs := f.listRuns()
	r, err := OpenRun(f.t.Context(), f.repo, runs[len(runs)-1])
	f.must(err)
	return r
}

// restoreAll returns a new cluster with the contents of the newest run.
func (f *fixture) restoreAll() *fakeCluster {
	f.t.Helper()
	c, r := newFakeCluster("B"), f.openNewest()
	f.must(r.RestoreAll(f.t.Context(), c))
	f.expectEqual("failures", r.Result.Failures.First, "[]")
	return c
}

func (fakeMail) Restore(_ context.Context, _ mail.Archive, o mail.RestoreOptions) ([]mail.TransferResult, error) {
	return []mail.TransferResult{{Address: "anna", Notes: []string{fmt.Sprint(len(o.Later), " later")}}}, nil
}
