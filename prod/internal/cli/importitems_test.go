package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	s3client "granary/core/s3/client"
	"granary/prod/internal/importer"
	"granary/sim/testtier"
)

// drawItems returns random keys: some for good items, and one for each kind of bad one.
func drawItems(seed uint64, kinds []string) (good []string, bad map[string]string) {
	random, bad := rand.New(rand.NewPCG(seed, 0)), map[string]string{}
	for n := range 12 + len(kinds) {
		key := fmt.Sprintf("%s%c%d", []string{"", "a/", "a/b/", "z/"}[random.IntN(4)], 'a'+random.IntN(26), n)
		if n < len(kinds) {
			bad[key] = kinds[n]
		} else {
			good = append(good, key)
		}
	}
	slices.Sort(good)
	return good, bad
}

// expectItems checks that an import has failed, has named exactly the bad keys, and has copied exactly the good ones.
func expectItems(t *testing.T, p *process, to s3client.Bucket, good, bad []string) {
	t.Helper()
	code, text := p.awaitExit()
	var receipts []importer.Report
	list := text[max(0, strings.Index(text, "[")):]
	if err := json.NewDecoder(strings.NewReader(list)).Decode(&receipts); err != nil {
		t.Fatalf("%s: exit %d: %s", to.Name, code, text)
	}
	var named, copied []string
	for _, d := range receipts[0].Listed {
		named = append(named, d.Key)
	}
	slices.Sort(named)
	page, err := to.List(t.Context(), "", "")
	for _, v := range page.Versions {
		if content, _ := to.Get(t.Context(), v.Key, 100); string(content) == v.Key {
			copied = append(copied, v.Key)
		}
	}
	if err != nil || code != min(len(bad), 1) || !slices.Equal(named, bad) || !slices.Equal(copied, good) ||
		len(page.Versions) != len(good) || strings.Contains(text, "again") {
		t.Errorf("%s: exit %d, %v: %s\nnamed %q, want %q\ncopied %q, want %q", to.Name, code, err, text, named, bad,
			copied, good)
	}
}

// Whatever is no file gets a line in the receipt, unless it is excluded, and all files arrive.
func TestImportPassesOverBadFiles(t *testing.T) {
	dir := t.TempDir()
	store, _ := startDevStore(t, dir, "")
	makers := map[string]func(name string) error{
		"dangling link":  func(name string) error { return os.Symlink("nowhere", name) },
		"circular link":  func(name string) error { return os.Symlink(filepath.Base(name), name) },
		"directory link": func(name string) error { return os.Symlink(".", name) },
		"device":         func(name string) error { return os.Symlink(os.DevNull, name) },
		"pipe":           func(name string) error { return syscall.Mkfifo(name, 0o600) },
	}
	if os.Geteuid() != 0 {
		makers["unreadable"] = func(name string) error { return os.WriteFile(name, []byte("x"), 0) }
	}
	for seed := range uint64(testtier.Repetitions(2, 10)) {
		to := *store
		to.Name = fmt.Sprint("files-", seed)
		good, bad := drawItems(seed, slices.Sorted(maps.Keys(makers)))
		files := map[string]string{to.Name + "/a/cache/x": "excluded", to.Name + "/z/y.tmp": "excluded"}
		for _, key := range good {
			files[to.Name+"/"+key] = key
		}
		writeFiles(t, dir, files)
		args := []string{"import", to.Name, to.Name, "--json", "--exclude", "a/cache/", "--exclude", "*.tmp"}
		var exclusions []string
		for key, kind := range bad {
			name := filepath.Join(dir, to.Name, key)
			if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), makers[kind](name)); err != nil {
				t.Fatal(err)
			}
			exclusions = append(exclusions, "--exclude", path.Base(key))
		}
		expectItems(t, startGranary(t, dir, args...), to, good, slices.Sorted(maps.Keys(bad)))
		expectItems(t, startGranary(t, dir, append(args, exclusions...)...), to, good, nil)
	}
}

// Two cameras give their files the same names. The newer file is no newer version of the other.
func TestImportKeepsCopyOfAnotherSource(t *testing.T) {
	dir := t.TempDir()
	to, _ := startDevStore(t, dir, "")
	to.Name = "photos"
	writeFiles(t, dir, map[string]string{"first/a": "one", "second/a": "other"})
	earlier := time.Now().Add(-time.Hour)
	if err := os.Chtimes(filepath.Join(dir, "first/a"), earlier, earlier); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args, want string
		code       int
	}{{"first photos", "one", 0}, {"second photos", "one", 1}, {"second photos --replace", "other", 0}} {
		code, text := startGranary(t, dir, strings.Fields("import "+c.args)...).awaitExit()
		if got, err := to.Get(t.Context(), "a", 100); string(got) != c.want || code != c.code {
			t.Errorf("import %s: exit %d, content %q, %v:\n%s", c.args, code, got, err, text)
		}
	}
}

// An object that the source does not deliver as it has listed it gets a line in the receipt, and all others arrive.
func TestImportPassesOverBadObjects(t *testing.T) {
	dir := t.TempDir()
	store, _ := startDevStore(t, dir, "")
	refusals := map[string]int{
		"AccessDenied":       http.StatusForbidden,
		"InvalidObjectState": http.StatusForbidden,
		"InvalidRequest":     http.StatusBadRequest, // as for SSE-C
		"NoSuchKey":          http.StatusNotFound,
	}
	for seed := range uint64(testtier.Repetitions(2, 10)) {
		good, bad := drawItems(seed, append(slices.Sorted(maps.Keys(refusals)), "empty", "short"))
		f := &fakeSource{}
		for _, key := range slices.Concat(good, slices.Sorted(maps.Keys(bad))) {
			f.versions = append(f.versions, fakeVersion{key: key, content: key, day: 1, latest: true})
		}
		source := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			kind := bad[strings.TrimPrefix(r.URL.Path, "/old/")]
			switch {
			case kind == "" || r.Method != http.MethodGet || r.URL.RawQuery != "":
				f.ServeHTTP(w, r)
			case kind == "short":
				fmt.Fprint(w, "x")
			case kind != "empty":
				w.WriteHeader(refusals[kind])
				fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", kind)
			}
		}))
		c := importCase{t, dir, source.URL, *store}
		c.to.Name = fmt.Sprint("objects-", seed)
		expectItems(t, c.start("--json"), c.to, good, slices.Sorted(maps.Keys(bad)))
		source.Close()
	}
}
