package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/lib/crdt"
	k2vstore "granary/core/store/k2v"
)

// The numbers of the access keys that testdata/garage/record.sh creates.
const (
	garageApp = iota + 1
	garageCloud
	garageWiki
	garageReader
	garageExpired
	garageUnused
)

func garageKeyID(n int) string { return fmt.Sprintf("GK%024d", n) }

// fakeGarageBucket is the recorded description of a bucket, and its content.
type fakeGarageBucket struct {
	ID            string
	GlobalAliases []string
	LocalAliases  []fakeGarageAlias
	Keys          []fakeGarageGrant

	objects fakeSource
	items   map[string]map[string]k2v.Item // by partition key and sort key
}

type fakeGarageAlias struct{ AccessKeyID, Alias string }

type fakeGarageGrant struct {
	AccessKeyID string
	Permissions struct{ Read, Owner bool }
}

// fakeGarage serves Garage's admin, S3 and K2V APIs on one address. The admin API replays the responses of a real
// Garage. The other two resolve names and check permissions as it does, and fail the test if a request would write.
type fakeGarage struct {
	t       *testing.T
	url     string
	mu      sync.Mutex
	admin   map[string]json.RawMessage // by call
	buckets []*fakeGarageBucket
}

// startFakeGarage starts a fake in which each bucket has the object "id", whose content is the bucket's ID.
func startFakeGarage(t *testing.T) *fakeGarage {
	g := &fakeGarage{t: t}
	raw, err := os.ReadFile("testdata/garage/admin.json")
	if err == nil {
		err = json.Unmarshal(raw, &g.admin)
	}
	err = errors.Join(err, json.Unmarshal(g.admin["ListBuckets"], &g.buckets))
	for _, b := range g.buckets {
		err = errors.Join(err, json.Unmarshal(g.admin["GetBucketInfo?id="+b.ID], b))
		b.objects.versions = []fakeVersion{{key: "id", content: b.ID, day: 1, latest: true}}
		b.items = map[string]map[string]k2v.Item{}
	}
	if err != nil {
		t.Fatal(err)
	}

	server := httptest.NewServer(g)
	t.Cleanup(server.Close)
	g.url = server.URL
	return g
}

// resolve returns the bucket that a name means to an access key, and the key's grant on it.
func (g *fakeGarage) resolve(key, name string) (found *fakeGarageBucket, grant fakeGarageGrant) {
	for _, b := range g.buckets {
		var own fakeGarageGrant
		if n := slices.IndexFunc(b.Keys, func(k fakeGarageGrant) bool { return k.AccessKeyID == key }); n >= 0 {
			own = b.Keys[n]
		}
		if slices.Contains(b.LocalAliases, fakeGarageAlias{key, name}) {
			return b, own
		} else if slices.Contains(b.GlobalAliases, name) || b.ID == name {
			found, grant = b, own
		}
	}
	return found, grant
}

// bucket returns the bucket that a name means to the key with the given number.
func (g *fakeGarage) bucket(key int, name string) *fakeGarageBucket {
	b, _ := g.resolve(garageKeyID(key), name)
	return b
}

// setItem gives an item of a bucket the given concurrent values, as of a minute ago.
func (g *fakeGarage) setItem(b *fakeGarageBucket, pk, sk string, values ...string) {
	g.setItemAt(b, pk, sk, time.Now().Add(-time.Minute), values...)
}

func (g *fakeGarage) setItemAt(b *fakeGarageBucket, pk, sk string, at time.Time, values ...string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	item := k2v.Item{SortKey: sk}
	item.Token = k2v.CausalityToken(k2vstore.EncodeToken(crdt.Context{{Node: 1, Time: uint64(at.UnixMilli())}}))
	for _, v := range values {
		item.Values = append(item.Values, k2v.Value(v))
	}
	if b.items[pk] == nil {
		b.items[pk] = map[string]k2v.Item{}
	}
	b.items[pk][sk] = item
}

var credentialScope = regexp.MustCompile(`Credential=(\w+)/\d+/[^/]+/(\w+)/`)

func (g *fakeGarage) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	g.mu.Lock()
	defer g.mu.Unlock()
	query := r.URL.Query()
	if r.Method != http.MethodGet && r.Method != http.MethodHead && !query.Has("search") {
		g.t.Errorf("the import has tried to change the source: %s %s", r.Method, r.URL)
	}
	if r.Header.Get("Authorization") == "Bearer token" {
		call := strings.TrimPrefix(r.URL.RequestURI(), "/v2/")
		response, ok := g.admin[strings.Replace(call, "GetKeyInfo?id", "GetKeyInfo?showSecretKey=true&id", 1)]
		if !ok && strings.HasPrefix(call, "GetKeyInfo") {
			w.WriteHeader(http.StatusNotFound)
			response = []byte(`{"code":"NoSuchAccessKey"}`)
		}
		w.Write(response)
		return
	}

	scope := credentialScope.FindStringSubmatch(r.Header.Get("Authorization"))
	if scope == nil || scope[1] == garageKeyID(garageExpired) {
		w.WriteHeader(http.StatusForbidden)
		return
	}
	name, _, _ := strings.Cut(r.URL.Path[1:], "/")
	b, grant := g.resolve(scope[1], name)
	needsOwner := query.Has("cors") || query.Has("website")
	switch {
	case b == nil:
		w.WriteHeader(http.StatusNotFound)
	case (needsOwner && !grant.Permissions.Owner) || (!needsOwner && !grant.Permissions.Read):
		w.WriteHeader(http.StatusForbidden)
	case scope[2] == "k2v":
		json.NewEncoder(w).Encode(b.answerK2V(r))
	default:
		b.objects.ServeHTTP(w, r)
	}
}

// answerK2V returns the response to ReadIndex, or to a ReadBatch with one search.
func (b *fakeGarageBucket) answerK2V(r *http.Request) any {
	var searches []k2v.Search
	if json.NewDecoder(r.Body).Decode(&searches) != nil {
		var index k2v.IndexPage
		for _, pk := range slices.Sorted(maps.Keys(b.items)) {
			index.Partitions = append(index.Partitions, k2v.PartitionCounts{PK: pk})
		}
		return index
	}

	s, result := searches[0], map[string]any{}
	var items []map[string]any
	for _, sk := range slices.Sorted(maps.Keys(b.items[s.PK])) {
		if len(items) == s.Limit {
			result["more"], result["nextStart"] = true, sk
			break
		} else if item := b.items[s.PK][sk]; sk >= s.Start {
			items = append(items, map[string]any{"sk": sk, "ct": item.Token, "v": item.Values})
		}
	}
	result["items"] = items
	return []any{result}
}

// startGuideGarage replaces the source in the import guide with a Garage that has only two of its buckets,
// and the destination with a new cluster.
func startGuideGarage(s *sandbox) {
	g := startFakeGarage(s.t)
	files := g.bucket(garageCloud, "files")
	g.setItem(files, "p", "s", "v")
	g.admin["ListBuckets"], _ = json.Marshal([]*fakeGarageBucket{files, g.bucket(garageApp, "photos")})
	for _, port := range []string{"3900", "3903", "3904"} {
		s.define("https://old.example.org:"+port, g.url)
	}
	s.define("…", "token")
	s.startSingleNode("new")
}
