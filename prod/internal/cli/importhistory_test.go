package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"

	s3client "granary/core/s3/client"
	"granary/core/s3/importstate"
	"granary/prod/internal/importer"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// TestImportKeepsChangesOfClients runs random histories of changes in the source, imports that may be interrupted, and
// writes and deletions of clients, also just before a copy arrives. No import may undo what a client was told.
func TestImportKeepsChangesOfClients(t *testing.T) {
	store, _ := startDevStore(t, t.TempDir(), "")
	for n, mutant := range sched.MutantsToTest("import: copies are unconditional",
		"import: a running import is not recorded", "import: deleted versions are copied again") {
		t.Setenv("GRANARY_MUTANT", mutant)
		seeds := testtier.Repetitions(8, 40)
		if mutant != "" {
			seeds = 200
		}

		var violation error
		for seed := 0; seed < seeds && violation == nil; seed++ {
			to := *store
			to.Name = fmt.Sprintf("history-%d-%d", n, seed)
			violation = runImportHistory(t, to, uint64(seed))
		}
		if (violation != nil) != (mutant != "") {
			t.Errorf("mutant %q: violation: %v", mutant, violation)
		}
	}
}

// importHistory is the state of one random history. Every write has a content of its own, so ETags identify writes.
type importHistory struct {
	*testing.T
	random      *rand.Rand
	source      *fakeSource
	from, to    s3client.Bucket
	isVersioned bool
	log         []string

	written map[string]string   // by key, the ETag that a client has made current, or "" for a delete marker
	seen    map[string][]string // by key, the ETags that the destination has had
	deleted []string            // the ETags that must not return
}

// runImportHistory returns the first change of a client that an import has undone.
func runImportHistory(t *testing.T, to s3client.Bucket, seed uint64) error {
	h := &importHistory{
		T:           t,
		random:      rand.New(rand.NewPCG(seed, 0)),
		source:      &fakeSource{},
		from:        to,
		to:          to,
		isVersioned: seed%2 == 1,
		written:     map[string]string{},
		seen:        map[string][]string{},
	}
	server := httptest.NewServer(h.source)
	defer server.Close()
	h.from.Endpoint = server.URL
	h.must(to.CreateBucket(t.Context()))
	if h.isVersioned {
		h.source.settings = map[string]string{"versioning": versioningEnabled}
		h.must(to.SetVersioning(t.Context(), s3client.VersioningEnabled))
	}

	for _, key := range []string{"a", "b", "c"} {
		h.writeSource(key)
	}
	for range 8 {
		h.runImport()
		if err := h.check(); err != nil {
			return fmt.Errorf("seed %d: %w, after\n%s", seed, err, strings.Join(h.log, "\n"))
		}
		for range 2 {
			steps := []func(string){h.writeSource, h.writeSource, h.deleteInSource, h.put, h.delete, h.delete,
				h.endImport}
			steps[h.random.IntN(len(steps))](h.drawKey())
		}
	}
	return nil
}

func (h *importHistory) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatalf("%v, after\n%s", err, strings.Join(h.log, "\n"))
	}
}

func (h *importHistory) drawKey() string { return string(rune('a' + h.random.IntN(4))) }

// record logs a step, and returns its text, which no other step has.
func (h *importHistory) record(format string, args ...any) string {
	h.log = append(h.log, fmt.Sprint(len(h.log), ": ", fmt.Sprintf(format, args...)))
	return h.log[len(h.log)-1]
}

func (h *importHistory) writeSource(key string) {
	content := h.record("the source writes %s", key)
	h.source.update(func() {
		all := slices.DeleteFunc(h.source.versions, func(v fakeVersion) bool { return v.key == key && !h.isVersioned })
		for n := range all {
			all[n].latest = all[n].latest && all[n].key != key
		}
		v := fakeVersion{key: key, content: content, day: len(h.log), latest: true}
		if h.isVersioned {
			v.id = fmt.Sprint(v.day)
		}
		h.source.versions = slices.Insert(all, 0, v)
	})
}

func (h *importHistory) deleteInSource(key string) {
	h.record("the source deletes %s", key)
	h.source.update(func() {
		h.source.versions = slices.DeleteFunc(h.source.versions, func(v fakeVersion) bool { return v.key == key })
	})
}

// endImport does what granary bucket end-import does.
func (h *importHistory) endImport(string) {
	h.record("the operator ends the import")
	asImporter := h.to
	asImporter.NoReadThrough = true
	doc, _, err := asImporter.GetSubresource(h.Context(), "tagging")
	if err == nil {
		doc = bytes.ReplaceAll(doc, []byte(importstate.Running), []byte(importstate.Stopped))
		_, err = asImporter.PutSubresource(h.Context(), "tagging", doc)
	}
	if !s3client.IsAbsent(err) {
		h.must(err)
	}
}

// put may run outside the test's goroutine.
func (h *importHistory) put(key string) {
	content := h.record("a client writes %s", key)
	stored, err := h.to.Put(h.Context(), key, nil, strings.NewReader(content), int64(len(content)))
	if err != nil {
		h.Error(err)
	}
	h.written[key] = stored.ETag
}

// delete deletes a key or, in half of the cases that have one, its current version.
func (h *importHistory) delete(key string) {
	var current s3client.Version
	if all := h.list(); h.isVersioned && h.random.IntN(2) == 0 {
		if n := slices.IndexFunc(all, func(v s3client.Version) bool { return v.Key == key }); n >= 0 {
			current = all[n]
		}
	}
	err := h.to.Delete(h.Context(), key, current.VersionId)
	h.record("a client deletes %s %s: %v", key, current.VersionId, err)
	if e, ok := errors.AsType[*s3client.Error](err); ok && e.Code == "InvalidBucketState" {
		return
	}
	h.must(err)

	delete(h.written, key)
	switch {
	case !h.isVersioned:
		h.deleted = append(h.deleted, h.seen[key]...)
	case current.VersionId == "":
		h.written[key] = ""
	case !current.IsDeleteMarker():
		h.deleted = append(h.deleted, current.ETag)
	}
}

func (h *importHistory) list() []s3client.Version {
	page, err := h.to.ListVersions(h.Context(), "", "", "")
	h.must(err)
	for _, v := range page.Versions {
		h.seen[v.Key] = append(h.seen[v.Key], v.ETag)
	}
	return page.Versions
}

func (h *importHistory) check() error {
	current := map[string]string{}
	for _, v := range h.list() {
		if slices.Contains(h.deleted, v.ETag) {
			return fmt.Errorf("deleted content of %s is back", v.Key)
		}
		if v.IsLatest {
			current[v.Key] = v.ETag
		}
	}
	for key, want := range h.written {
		if current[key] != want {
			return fmt.Errorf("a client's change of %s is undone", key)
		}
	}
	return nil
}

func (h *importHistory) runImport() {
	ctx, interrupt := context.WithCancel(h.Context())
	defer interrupt()
	i := importer.New(h.to.Env, 0)
	i.Skip = []string{"tags", "locks", "cors", "website", "lifecycle", "policy"}
	i.ApplyRules = h.random.IntN(3) == 0
	i.Reopen = h.random.IntN(3) > 0
	i.Prune = func([]string) bool { return true }
	hook := &importHook{history: h, racedKey: h.drawKey(), writesLeft: h.random.IntN(8), interrupt: interrupt}
	h.record("import with rules %v, reopen %v, and at most %d writes", i.ApplyRules, i.Reopen, hook.writesLeft)

	to := &importer.Bucket{Bucket: h.to}
	to.HTTP, to.NoReadThrough = hook, true
	_, err := i.Run(ctx, []importer.BucketTask{{From: &importer.Bucket{Bucket: h.from}, To: to}})
	if ctx.Err() == nil {
		h.must(err)
	}
}

// importHook is the HTTP client of an import's destination. It lets a client write one key just before the import
// does, and interrupts the import instead of sending one of its writes.
type importHook struct {
	history   *importHistory
	interrupt func()

	mu         sync.Mutex
	racedKey   string
	writesLeft int
}

func (k *importHook) Do(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		return http.DefaultClient.Do(r)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.writesLeft == 0 {
		k.interrupt()
		r.Body.Close()
		return nil, context.Canceled
	}
	k.writesLeft--
	if path.Base(r.URL.Path) == k.racedKey {
		k.history.put(k.racedKey)
		k.racedKey = ""
	}
	return http.DefaultClient.Do(r)
}
