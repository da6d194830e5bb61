package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/statusapi"
	k2v "granary/core/api/k2v/client"
	"granary/core/rt"
	"granary/core/s3/auth"
	s3client "granary/core/s3/client"
	"granary/prod/internal/system/sched"
)

// garageCase is a move from a fakeGarage to a new cluster.
type garageCase struct {
	*sandbox
	garage *fakeGarage
	status statusapi.Status
}

func startGarageCase(t *testing.T) garageCase {
	c := garageCase{sandbox: newSandbox(t), garage: startFakeGarage(t)}
	c.startSingleNode("oak")
	c.status = c.awaitStatus(func(statusapi.Status) bool { return true })
	return c
}

// expectImport runs the import, and checks its exit code and that its output matches each pattern. args may
// start with another source. The environment names Garage, as it does for someone who has been using it.
func (c garageCase) expectImport(code int, args string, patterns ...string) {
	c.t.Helper()
	if !strings.HasPrefix(args, "http") {
		args = c.garage.url + " --garage-k2v " + c.garage.url + " " + args
	}
	var out strings.Builder
	got := Main(c.t.Context(), Invocation{
		Out:  &out,
		Err:  &out,
		In:   strings.NewReader(""),
		Args: strings.Fields("import --garage-admin " + c.garage.url + " " + args),
		Env: append(slices.Clip(c.env), "GRANARY_DATA_DIR="+filepath.Join(c.dir, c.at), "GARAGE_ADMIN_TOKEN=token",
			"AWS_ENDPOINT_URL="+c.garage.url, "AWS_ACCESS_KEY_ID="+garageKeyID(garageApp), "AWS_SECRET_ACCESS_KEY=s"),
	})

	text := out.String()
	missing := slices.DeleteFunc(patterns, func(p string) bool { return regexp.MustCompile(p).MatchString(text) })
	if got != code || len(missing) > 0 || strings.Contains(text, strings.Repeat("0", 63)) {
		c.t.Fatalf("%s: exit %d:\n%s\nwant %d, no secret, and %q", args, got, text, code, missing)
	}
}

// expectBuckets checks the name, owner, grants and quota of every bucket.
func (c garageCase) expectBuckets(want ...string) {
	c.t.Helper()
	var all []bucketapi.Bucket
	if err := json.Unmarshal([]byte(c.run("granary bucket list --json")), &all); err != nil {
		c.t.Fatal(err)
	}
	letter := func(set bool, text string) string { return map[bool]string{true: text}[set] }
	var got []string
	for _, b := range all {
		var grants []string
		for _, g := range b.Grants {
			grants = append(grants, g.KeyName+":"+letter(g.Read, "r")+letter(g.Write, "w")+letter(g.Owner, "o"))
		}
		slices.Sort(grants)
		got = append(got, fmt.Sprint(b.Name, " ", b.OwnerName, " ", grants, b.Quota))
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("buckets:\n%q\nwant:\n%q", got, want)
	}
}

// expectOrigin checks, with a key's secret from Garage, that a bucket has only the object of the given original.
func (c garageCase) expectOrigin(key int, name string, original *fakeGarageBucket) {
	c.t.Helper()
	b := s3client.Bucket{
		Env:      sched.New(rt.NodeID{}, sched.Options{}),
		HTTP:     http.DefaultClient,
		Name:     name,
		Endpoint: c.status.S3.Endpoint,
		Key:      garageKeyID(key),
		Secret:   fmt.Sprintf("%064d", key),
	}
	if content, err := b.Get(c.t.Context(), "id", 100); string(content) != original.ID || err != nil {
		c.t.Errorf("%s has the object of %s, %v; want that of %s", name, content, err, original.ID)
	}
}

func (c garageCase) k2vClient(key int, bucket string) *k2v.Client {
	return &k2v.Client{
		HTTP:     http.DefaultClient,
		Endpoint: c.status.K2V,
		Bucket:   bucket,
		Region:   c.status.S3.Region,
		Key:      auth.KeyID(garageKeyID(key)),
		Secret:   auth.Secret(fmt.Sprintf("%064d", key)),
		Now:      time.Now,
	}
}

// expectItem checks the concurrent values of an item.
func (c garageCase) expectItem(in *k2v.Client, pk, sk string, want ...string) {
	c.t.Helper()
	item, err := in.Read(c.t.Context(), pk, sk)
	if got := fmt.Sprintf("%q", item.LiveValues()); got != fmt.Sprintf("%q", want) || err != nil {
		c.t.Errorf("item %s %s: %s, %v; want %q", pk, sk, got, err, want)
	}
}

// expectWebsite checks the status of a page of blog.example.org, and returns its content.
func (c garageCase) expectWebsite(path string, status int) string {
	c.t.Helper()
	port := regexp.MustCompile(`:\d+`).FindString(c.status.Web)
	r, _ := http.NewRequestWithContext(c.t.Context(), http.MethodGet, "http://127.0.0.1"+port+path, nil)
	r.Host = "blog.example.org"
	resp, err := http.DefaultClient.Do(r)
	if err != nil || resp.StatusCode != status {
		c.t.Fatalf("%s: %v, %v; want status %d", path, resp, err, status)
	}
	defer resp.Body.Close()
	content, _ := io.ReadAll(resp.Body)
	return string(content)
}

// TestImportFromGarage moves all of a Garage to a new cluster, and resolves what the receipts name.
func TestImportFromGarage(t *testing.T) {
	c := startGarageCase(t)
	g := c.garage
	photos := g.bucket(garageApp, "photos")
	notes := g.bucket(garageApp, "notes")
	blog := g.bucket(garageApp, "blog")
	cloudData := g.bucket(garageCloud, "data")
	wikiData := g.bucket(garageWiki, "data")
	wikiPhotos := g.bucket(garageWiki, "photos")
	blog.objects.versions = append(blog.objects.versions,
		fakeVersion{key: "index.html", content: "hello", day: 1, latest: true},
		fakeVersion{key: "404.html", content: "sorry", day: 1, latest: true})
	notes.objects.settings = map[string]string{"cors": "<CORSConfiguration><CORSRule><AllowedMethod>GET" +
		"</AllowedMethod><AllowedOrigin>*</AllowedOrigin></CORSRule></CORSConfiguration>"}
	g.setItem(notes, "p", "concurrent", "", "2")

	c.expectImport(1, "", `key GK0*5 "expired": skipped: expired`,
		`data: not imported: buckets: Garage's bucket `+cloudData.ID[:16]+`: its name collides .* `+wikiData.ID[:16],
		`data: not imported: buckets: Garage's bucket `+wikiData.ID[:16],
		`photos: not imported: buckets: Garage's bucket `+wikiPhotos.ID[:16],
		`orphan: not imported: buckets: .*no key may read it`,
		`photos: note: it is also named pictures`, `notes: imported settings: cors`, `notes: compared 1 K2V item`,
		`notes: note: the owner is .*gets all permissions \(in Garage: owner\)`,
		`blog.example.org: not imported: website: .*--apply-rules`, `blog.example.org: note: .*anonymous S3 reads`,
		`blog.example.org: not imported: cors: .*garage bucket allow`)
	c.expectWebsite("/", http.StatusNotFound)

	c.expectImport(2, "data", "the local name of 2 buckets")
	c.expectImport(2, "photos pictures", "listed already")
	c.expectImport(1, wikiPhotos.ID[:16]+":photos", "its name collides")
	c.expectImport(0, fmt.Sprintf("pictures %.16s:wiki-photos %.16s:wiki-data %.16s", wikiPhotos.ID, wikiData.ID,
		cloudData.ID))
	for range 2 { // the names that were chosen are found again
		c.expectImport(0, "--apply-rules --skip buckets,cors", `blog.example.org: imported settings: website, policy`,
			`orphan: note: .* was left out`, `photos: imported settings: quota`,
			`wiki-data: note: .*stop using its name "data": in Garage, other keys`)
	}

	c.expectBuckets("blog.example.org imported-buckets [app:rw imported-buckets:rwo] {0 0}",
		"data cloud [cloud:rwo] {0 0}", "files cloud [cloud:rwo] {0 0}", "notes app [app:rwo reader:r] {0 0}",
		"photos app [app:rwo reader:r] {1000000 100}", "wiki-data wiki [wiki:rwo] {0 0}",
		"wiki-photos wiki [wiki:rwo] {0 0}")
	c.expectOrigin(garageReader, "photos", photos)
	c.expectOrigin(garageReader, "pictures", photos)
	c.expectOrigin(garageApp, "blog", blog)
	c.expectOrigin(garageCloud, "files", g.bucket(garageCloud, "files"))
	c.expectOrigin(garageReader, "notes", notes) // which in Garage has no name for this key
	c.expectOrigin(garageCloud, "data", cloudData)
	c.expectOrigin(garageWiki, "wiki-data", wikiData)
	c.expectOrigin(garageWiki, "wiki-photos", wikiPhotos)
	c.expectItem(c.k2vClient(garageReader, "notes"), "p", "concurrent", "", "2")
	if got := c.expectWebsite("/", http.StatusOK) + c.expectWebsite("/none", http.StatusNotFound); got != "hellosorry" {
		t.Errorf("the website serves %q", got)
	}
	if keys := c.run("granary key list"); !strings.Contains(keys, garageKeyID(garageUnused)) ||
		strings.Contains(keys, garageKeyID(garageExpired)) {
		t.Errorf("want all keys but the expired one:\n%s", keys)
	}

	// Neither a rotated key nor a raised quota is undone.
	c.run("granary key rotate reader --overlap 24h")
	c.run("granary bucket quota photos --size 1G")
	c.runLines("granary bucket unalias pictures\ngranary bucket alias photos images")
	c.expectImport(1, "photos", `not imported: aliases: "pictures"`, "Garage does not know it as images")
	c.expectImport(1, "photos --reopen", "not imported: keys: .*different secret",
		"not imported: quota: .*different one")
}

// TestImportFromGarageNamesAllNeeds checks that a node without listeners gets one refusal, before anything is written.
func TestImportFromGarageNamesAllNeeds(t *testing.T) {
	c := garageCase{sandbox: newSandbox(t), garage: startFakeGarage(t)}
	c.at = "oak"
	c.startNode("oak", "GRANARY_K2V_LISTEN= GRANARY_WEB_LISTEN= granary init --replicas 1 --zone paris")
	c.awaitSettled()
	c.garage.setItem(c.garage.bucket(garageApp, "notes"), "p", "s", "v")
	c.expectImport(1, "", "nothing was imported", "set k2v.listen", "set web.listen", "its name collides",
		"no key may read all of blog.example.org: run garage bucket allow")
	c.expectBuckets()
	if keys := c.run("granary key list"); strings.Contains(keys, garageKeyID(garageApp)) {
		t.Errorf("keys were imported:\n%s", keys)
	}
}

// TestImportFromGarageKeepsRevocations checks that a repeated import gives nothing back, and says so.
func TestImportFromGarageKeepsRevocations(t *testing.T) {
	c := startGarageCase(t)
	c.garage.admin["GetNodeStatistics?node=*"] = c.garage.admin["GetNodeStatistics without items"]
	wiki := "GetKeyInfo?showSecretKey=true&id=" + garageKeyID(garageWiki)
	c.garage.admin[wiki] = bytes.Replace(c.garage.admin[wiki], []byte("null"), []byte(`"2099-01-01T00:00:00Z"`), 1)
	buckets := "photos " + c.garage.bucket(garageWiki, "data").ID
	c.expectImport(0, buckets)

	c.run("granary key delete reader")
	c.run("granary bucket deny photos --key app --write")
	c.secret = fmt.Sprintf("%064d", garageWiki)
	c.run("granary key import " + garageKeyID(garageWiki) + " --name wiki --expires 1d")
	before := c.run("granary key list")
	c.expectImport(1, buckets, `keys: the key GK0+4: .*deleted here.*--reuse-name`,
		`keys: the key GK0+1 has fewer permissions here`, `"wiki": may create buckets in Garage, but not here`,
		`"wiki": expires earlier here`)
	c.expectBuckets("data wiki [wiki:rwo] {0 0}", "photos app [app:ro] {1000000 100}")
	if after := c.run("granary key list"); after != before {
		t.Errorf("the keys have changed from\n%s\nto\n%s", before, after)
	}
	c.expectImport(0, buckets+" --skip keys")
}

// TestImportFromGarageIntoExistingBuckets checks that a bucket which the cluster already has is used only on request,
// or if an interrupted import has created it.
func TestImportFromGarageIntoExistingBuckets(t *testing.T) {
	c := startGarageCase(t)
	c.garage.admin["GetNodeStatistics?node=*"] = c.garage.admin["GetNodeStatistics without items"]
	c.run("granary key create me")
	c.run("granary bucket create photos --owner me")
	c.expectImport(0, c.garage.url+" "+c.garage.bucket(garageCloud, "data").ID) // K2V is not needed
	c.run("granary bucket create files --owner cloud")

	c.expectImport(1, "--owner me", "photos: not imported: buckets: .*collides with that of a bucket here",
		`files +1 .*all found`, `blog.example.org: note: the owner is \w+ "me"`)
	if grants := c.run("granary bucket info photos"); strings.Contains(grants, "reader") {
		t.Errorf("the keys of Garage got access to an unrelated bucket:\n%s", grants)
	}
	c.expectImport(0, "photos", `photos +1 .*all found`)
	c.expectImport(1, c.status.S3.Endpoint+" photos", "is granary, and not Garage")
}

// TestImportFromGarageNeverGuessesBucket checks that Garage's data and keys reach no bucket that only looks like the
// right one.
func TestImportFromGarageNeverGuessesBucket(t *testing.T) {
	c := startGarageCase(t)
	c.expectImport(0, "files:first", `first +1 .*all found`)
	c.expectImport(0, "files:second", `second +1 .*all found`)
	c.run("granary bucket create data --owner cloud")
	c.run("granary key create me")
	c.run("granary bucket allow data --key me --read")
	c.run("granary bucket create notes --owner me")

	c.expectImport(1, "files", "not imported: buckets: .*first, second")

	// An ID does not name the bucket here, and an interrupted import leaves none that others can read.
	c.expectImport(1, c.garage.bucket(garageApp, "notes").ID, "notes: not imported: buckets: .*bucket here")
	c.expectImport(1, c.garage.bucket(garageCloud, "data").ID, "data: not imported: buckets: .*bucket here")
}

// TestImportGarageItems checks that K2V items are copied or named, and that later runs keep the writes of clients.
func TestImportGarageItems(t *testing.T) {
	c := startGarageCase(t)
	g := c.garage
	files := c.garage.bucket(garageCloud, "files")
	here := c.k2vClient(garageCloud, "files")
	write := func(sk string, v k2v.Value) {
		t.Helper()
		old, _ := here.Read(t.Context(), "p", sk)
		if _, err := here.Insert(t.Context(), "p", sk, old.Token, v); err != nil {
			t.Fatal(err)
		}
	}
	for _, sk := range []string{"changed", "client's", "deleted", "gone", "both"} {
		g.setItem(files, "p", sk, "old")
	}
	g.setItem(files, "p", "half", "1", "2")
	c.expectImport(1, g.url+" files --garage-k2v "+c.status.K2V, "nothing was imported", "--garage-k2v.*not Garage")
	c.expectBuckets()
	c.env = append(c.env, "K2V_ENDPOINT="+g.url)
	c.expectImport(1, "files", "not imported: k2v: .*does not identify itself as granary")
	c.expectImport(1, "files --read-through", "needs all K2V items first")
	c.env = c.env[:len(c.env)-1]
	c.expectImport(0, "files", "compared 6 K2V items")

	write("client's", k2v.Value("mine"))
	write("deleted", nil)
	write("half", k2v.Value("1")) // resolves the concurrent values
	g.setItemAt(files, "p", "changed", time.Now().Add(time.Hour), "new")
	write("both", k2v.Value("mine"))
	g.setItemAt(files, "p", "both", time.Now().Add(time.Hour), "new")
	delete(files.items["p"], "gone")
	c.expectImport(1, "files", `files +1 +64 B +all but 4 keys +1\n`, `K2V item "p" "client's": newer in the dest`,
		`K2V item "p" "deleted": newer`, `K2V item "p" "both": written here by a client`)
	c.expectItem(here, "p", "both", "mine")
	c.expectItem(here, "p", "changed", "new")
	c.expectItem(here, "p", "client's", "mine")
	c.expectItem(here, "p", "deleted")
	c.expectItem(here, "p", "half", "1")
	c.expectImport(1, "files --copy-absent", "all but 4 keys")
	here.Replicates = true // as in an interrupted first run
	if err := here.Replace(t.Context(), []k2v.Entry{
		{PK: "p", SK: "half", Values: []k2v.Value{k2v.Value("2")}, Time: math.MaxInt64},
	}); err != nil {
		t.Fatal(err)
	}
	here.Replicates = false
	c.expectImport(1, "files --copy-absent", "all but 3 keys")
	c.expectItem(here, "p", "half", "1", "2")
	c.expectImport(1, "files --read-through", "needs all K2V items first.*newer here: 3") // they may be stale copies
	c.expectImport(0, "files --replace")
	c.expectItem(here, "p", "client's", "old")

	for n := range 250 {
		g.setItem(files, "many", fmt.Sprintf("%03d", n), fmt.Sprint(n))
	}
	g.setItem(files, "many", "100 large", strings.Repeat("x", 1<<20+1))
	g.setItem(files, "many", "", "v")
	g.setItem(files, "", "s", "v")
	c.expectImport(1, "files --read-through", "compared 258 K2V items", "all but 3 keys", `item "many" "100 large"`,
		`item "many" "": .*empty`, `item "" "s": .*empty`, "read-through remains enabled")
	if items, _, err := here.ReadPage(t.Context(), "many", ""); len(items) != 250 || err != nil {
		t.Errorf("%d items, %v; want 250", len(items), err)
	}

	// Once clients use the bucket, their writes are kept regardless of Garage's clock.
	write("changed", k2v.Value("mine"))
	c.expectImport(1, "files --read-through --replace", `"changed": newer`)
	c.expectItem(here, "p", "changed", "mine")
}
