package zipdownload

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/s3err"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

func TestZipIndexIsBounded(t *testing.T) {
	for length, want := range map[int]int{10: entriesMax, 1000: indexBytesMax / (1000 + entryBytes)} {
		key, added := object.Key(strings.Repeat("k", length)), 0
		env := lockEnv{}
		z := &download{Handlers: &Handlers{Memory: NewMemory(env)}, lock: env.NewLock()}
		for z.addEntry(key, 1, 0) == nil {
			added++
		}
		if added != want {
			t.Errorf("the index took %d keys of %d bytes, want %d", added, length, want)
		}
	}
}

func TestZipNamingIsBounded(t *testing.T) {
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	const depth = 1000
	for _, c := range []struct {
		name     string
		ctx      context.Context
		trees    int // each has depth folders, and two files at the bottom
		accepted func(error) bool
	}{
		{
			name:     "at the limit",
			ctx:      t.Context(),
			trees:    foldersMax / depth,
			accepted: func(err error) bool { return err == nil },
		},
		{
			name:     "above the limit",
			ctx:      t.Context(),
			trees:    foldersMax/depth + 1,
			accepted: func(err error) bool { return strings.Contains(fmt.Sprint(err), "too many folders") },
		},
		{
			name:     "client has left",
			ctx:      canceled,
			trees:    1,
			accepted: func(err error) bool { return errors.Is(err, context.Canceled) },
		},
	} {
		env := lockEnv{}
		d := &download{Handlers: &Handlers{Memory: NewMemory(env)}, lock: env.NewLock(), prefix: "top/"}
		for i := range 2 * c.trees {
			key := fmt.Sprintf("top/%d%s%d", i/2, strings.Repeat("/", depth), i)
			if err := d.addEntry(object.Key(key), 1, 0); err != nil {
				t.Fatal(err)
			}
		}
		if err := d.nameEntries(c.ctx); !c.accepted(err) {
			t.Errorf("%s: unexpected result %v", c.name, err)
		}
	}
}

//fuzz:others
func FuzzZipSelection(f *testing.F) {
	f.Add("names=a%2Cb%252C%2F")
	f.Add("names=%25&names=")
	f.Fuzz(func(t *testing.T, form string) {
		names, err := parseSelection(form)
		if err != nil {
			return
		}
		again, err := parseSelection(zipSelectionForm(names))
		if err != nil || !slices.Equal(names, again) || slices.Contains(names, "") {
			t.Errorf("%q became %q: %v", names, again, err)
		}
	})
}

func zipSelectionForm(names []string) string {
	var escaped []string
	for _, name := range names {
		escaped = append(escaped, url.PathEscape(name))
	}
	return "names=" + url.QueryEscape(strings.Join(escaped, ","))
}

// lockEnv is as much of an rt.Env as semaphores need if nobody waits.
type lockEnv struct{ rt.Env }

func (lockEnv) NewLock() rt.Locker { return new(sync.Mutex) }

func TestZipRefusesSignatureVersion2(t *testing.T) {
	r := &request.Request{Signature: auth.Verified{Mechanism: auth.ByQuery, V2: true}}
	if err := new(Handlers).downloadZip(nil, r, nil); s3err.From(err, false).Name != "AccessDenied" {
		t.Errorf("got %v, want AccessDenied", err)
	}
}
