package openapi_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/jsonschema-go/jsonschema"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/api/admin"
	"granary/core/api/admin/route"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon"
	"granary/prod/internal/daemon/openapi"
	"granary/sim/paniclog"
)

// validator checks JSON against the published document. Unlike the document, it rejects undocumented fields in
// responses.
type validator struct {
	t     *testing.T
	paths map[string]map[string]operationObject
	// bodies has one property for each body of the document, named by the text of its schema.
	bodies *jsonschema.Resolved
}

const errorSchema = `{"$ref":"#/$defs/Error"}`

type operationObject struct {
	RequestBody bodyObject
	Responses   map[string]bodyObject
}

type bodyObject struct {
	Content map[string]struct{ Schema json.RawMessage }
}

func newValidator(t *testing.T) *validator {
	var document struct {
		Paths      map[string]map[string]operationObject
		Components struct{ Schemas map[string]*jsonschema.Schema }
	}
	text, _ := generate(t) // TestDocumentIsCurrent compares it with the published one
	if err := json.Unmarshal([]byte(strings.ReplaceAll(text, schemaPrefix, "#/$defs/")), &document); err != nil {
		t.Fatal(err)
	}
	for _, s := range document.Components.Schemas {
		s.AdditionalProperties = nothing()
	}
	schemas := map[string]json.RawMessage{errorSchema: []byte(errorSchema)}
	for _, methods := range document.Paths {
		for _, op := range methods {
			for _, body := range []bodyObject{op.RequestBody, op.Responses["200"]} {
				for _, c := range body.Content {
					schemas[string(c.Schema)] = c.Schema
				}
			}
		}
	}
	root := jsonschema.Schema{
		Defs:                 document.Components.Schemas,
		Properties:           map[string]*jsonschema.Schema{},
		AdditionalProperties: nothing(),
	}
	for name, raw := range schemas {
		root.Properties[name] = &jsonschema.Schema{}
		if err := json.Unmarshal(raw, root.Properties[name]); err != nil {
			t.Fatal(err)
		}
	}
	bodies, err := root.Resolve(nil)
	if err != nil {
		t.Fatal(err)
	}
	return &validator{t, document.Paths, bodies}
}

// nothing returns a schema that no value matches.
func nothing() *jsonschema.Schema { return &jsonschema.Schema{Not: &jsonschema.Schema{}} }

func (v *validator) operation(d *route.Description) operationObject {
	return v.paths[d.Path][strings.ToLower(d.Method)]
}

// validate returns an error unless body matches a schema of the document.
func (v *validator) validate(schema json.RawMessage, body []byte) error {
	var value any
	if err := json.Unmarshal(body, &value); err != nil {
		return err
	}
	return v.bodies.Validate(object{string(schema): value})
}

// fill sets v to a sample value. Pointers, slices and maps get one element down to the given depth, and are nil
// below it. At depth 0, v keeps its zero value.
func fill(v reflect.Value, depth int) {
	switch t := v.Type(); {
	case depth == 0 || !v.CanSet():
	case t == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(1e9, 0)))
	case t == reflect.TypeFor[json.RawMessage]():
		v.SetBytes([]byte("{}"))
	case t.Kind() == reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i), depth-1)
		}
	case t.Kind() == reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		fill(v.Elem(), depth)
	case t.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(t, 1, 1))
		fill(v.Index(0), depth)
	case t.Kind() == reflect.Map:
		value := reflect.New(t.Elem()).Elem()
		fill(value, depth)
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(reflect.Zero(t.Key()), value)
	case t.Kind() == reflect.String:
		v.SetString("text")
	case t.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.CanInt():
		v.SetInt(-1)
	case v.CanUint():
		v.SetUint(1)
	case v.CanFloat():
		v.SetFloat(0.5)
	}
}

// TestSchemasMatchEncoding checks every schema against encoding/json, including fields that only rare states set.
// Responses must match with zero values at any depth, and with every field set.
func TestSchemasMatchEncoding(t *testing.T) {
	const maxDepth = 7
	v := newValidator(t)
	check := func(d *route.Description, schema json.RawMessage, of reflect.Type, depth int) {
		sample := reflect.New(of)
		fill(sample.Elem(), depth)
		body, err := json.Marshal(sample.Interface())
		if err == nil {
			err = v.validate(schema, body)
		}
		if err != nil {
			t.Errorf("%s: %v in %s", d.Pattern(), err, body)
		}
	}
	for _, d := range admin.Operations() {
		if !isDescribable(d) {
			continue
		}
		if d.Body != nil {
			check(d, v.operation(d).RequestBody.Content[route.MediaJSON].Schema, d.Body, maxDepth)
		}
		for depth := 1; depth <= maxDepth && strings.HasSuffix(d.MediaType, "json"); depth++ {
			check(d, v.operation(d).Responses["200"].Content[d.MediaType].Schema, d.Output, depth)
		}
	}
}

// checkedNode is a real node whose requests and responses are checked against the document.
type checkedNode struct {
	*validator
	daemon *daemon.Daemon
	client *http.Client
	router *http.ServeMux
	routes map[string]*route.Description // by pattern
}

func startCheckedNode(t *testing.T) *checkedNode {
	c := config.Default()
	c.Data.Dir = t.TempDir()
	c.Data.Fsync = false
	c.Metadata.Fsync = false
	c.Node.Name = "alpha"
	c.S3.Listen = "127.0.0.1:0"
	c.Peers.Listen = "127.0.0.1:0"
	c.Admin.Listen = "127.0.0.1:0"
	d, err := daemon.Start(context.Background(), daemon.Options{
		Config:  c,
		Version: "test",
		Log:     paniclog.NewWriter(t.Error),
		Exit:    func(code int) { panic(fmt.Sprint("exit ", code)) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.StopWithShortTimeout() })
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return daemon.DialAdmin(ctx, c.Data.Dir) }
	n := &checkedNode{newValidator(t), d, &http.Client{Transport: &http.Transport{DialContext: dial}},
		http.NewServeMux(), map[string]*route.Description{}}
	for _, d := range admin.Operations() {
		n.router.Handle(d.Pattern(), http.NotFoundHandler())
		n.routes[d.Pattern()] = d
	}
	return n
}

// send sends a request, given as a method, a path and an optional body, and returns the response.
func (n *checkedNode) send(line string) (status int, body string) {
	n.t.Helper()
	words := strings.SplitN(line+" ", " ", 3)
	r, err := http.NewRequest(words[0], "http://node"+words[1], strings.NewReader(strings.TrimSpace(words[2])))
	if err != nil {
		n.t.Fatal(err)
	}
	_, pattern := n.router.Handler(r)
	op := n.operation(n.routes[pattern])
	if r.ContentLength > 0 {
		if err := n.validate(op.RequestBody.Content[route.MediaJSON].Schema, []byte(words[2])); err != nil {
			n.t.Errorf("%s: the document forbids this request: %v", line, err)
		}
	}
	resp, err := n.client.Do(r)
	if err != nil {
		n.t.Fatal(err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		n.t.Fatal(err)
	}
	mediaType, _, _ := strings.Cut(resp.Header.Get("Content-Type"), ";")
	documented, ok := op.Responses[fmt.Sprint(resp.StatusCode)]
	schema := documented.Content[mediaType].Schema
	if !ok {
		schema = json.RawMessage(errorSchema)
	}
	if schema == nil {
		n.t.Errorf("%s: undocumented media type %s", line, mediaType)
	} else if !ok || mediaType == route.MediaJSON {
		if err := n.validate(schema, raw); err != nil {
			n.t.Errorf("%s: %v in %s", line, err, raw)
		}
	}
	return resp.StatusCode, string(raw)
}

// mustSend sends one request per line, each of which must succeed.
func (n *checkedNode) mustSend(lines string) {
	n.t.Helper()
	for line := range strings.Lines(strings.TrimSpace(lines)) {
		if status, body := n.send(strings.TrimSpace(line)); status != http.StatusOK {
			n.t.Errorf("%s: %d %s", line, status, body)
		}
	}
}

// awaitReady polls until the node has a layout, which it computes in the background after init.
func (n *checkedNode) awaitReady() {
	n.t.Helper()
	for end := time.Now().Add(time.Minute); ; {
		if _, body := n.send("GET /v1/status"); strings.Contains(body, `"ready":true`) {
			return
		} else if time.Now().After(end) {
			n.t.Fatalf("the node is not ready after a minute: %s", body)
		}
	}
}

// readEverything sends every GET request that does not return a stream.
func (n *checkedNode) readEverything(mustSucceed bool) {
	n.t.Helper()
	names := strings.NewReplacer("buckets/{name}/trash", "buckets/family/trash",
		"buckets/{name}", "buckets/photos", "{id}", "GKTEST", "{node}", "alpha",
		"contents/versions", "contents/versions?bucket=photos", "contents/items", "contents/items?bucket=photos",
		"/presign", "/presign?op=list&key=GKTEST", "/v1/size", "/v1/size?text=1G")
	for _, d := range admin.Operations() {
		if d.Method != http.MethodGet || (d.MediaType != route.MediaJSON && d.MediaType != route.MediaText) {
			continue
		}
		if line := "GET " + names.Replace(d.Path); mustSucceed && d.Scope != route.ScopeUser {
			n.mustSend(line)
		} else {
			n.send(line)
		}
	}
}

// TestRealResponses checks a node's responses and errors against the document: before the node has a cluster, with
// an empty cluster, and with data and settings.
func TestRealResponses(t *testing.T) {
	n := startCheckedNode(t)
	if _, served := n.send("GET /v1/openapi.json"); served != openapi.Document {
		t.Errorf("the node serves another document: %.200s", served)
	}
	n.readEverything(false)
	n.mustSend(`POST /v1/init {"replicas":1,"zone":"paris","capacity_bytes":10000000000}`)
	n.awaitReady()
	n.readEverything(false)
	n.mustSend(`
		POST /v1/keys/import {"id":"GKTEST","secret":"the-secret-of-GKTEST","name":"ci"}
		POST /v1/buckets {"name":"photos"}
		POST /v1/keys {"name":"guest","valid_seconds":60}`)
	s3, err := minio.New(strings.TrimPrefix(n.daemon.S3URL(), "http://"), &minio.Options{
		Creds:  credentials.NewStaticV4("GKTEST", "the-secret-of-GKTEST", ""),
		Region: "us-east-1",
	})
	if err == nil {
		_, err = s3.PutObject(t.Context(), "photos", "a", strings.NewReader(strings.Repeat("a", 1e5)), 1e5,
			minio.PutObjectOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	const policy = `{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",` +
		`"Resource":"arn:aws:s3:::photos/*"}]}`
	n.mustSend(`
		POST /v1/buckets/photos/allow {"key":"guest","read":true}
		PUT /v1/buckets/photos/policy {"policy":` + policy + `}
		PUT /v1/buckets/photos/cors {"CORSRules":[{"AllowedOrigins":["*"],"AllowedMethods":["GET"]}]}
		PUT /v1/buckets/photos/quota {"quota_bytes":5000000000}
		PUT /v1/buckets/photos/website {"index":"index.html"}
		POST /v1/buckets/photos/website/edit {"index":"a.html","previous":{"index":"index.html"}}
		PUT /v1/buckets/photos/offline-reads {"max_age_seconds":60}
		PUT /v1/buckets/photos/max-retention {"max_retention_days":7}
		PUT /v1/buckets/photos/notifications {"url":"http://127.0.0.1:9/"}
		PUT /v1/buckets/photos/versioning {"enabled":true}
		POST /v1/buckets/photos/lifecycle/rules {"noncurrent_days":30}
		POST /v1/buckets/photos/lifecycle/edit {"id":"uploads","abort_upload_days":7}
		POST /v1/buckets/photos/lifecycle/run
		PUT /v1/buckets/photos/storage-class {"class":"STANDARD_IA"}
		POST /v1/buckets/photos/public {"prefix":"web/"}
		POST /v1/buckets/photos/tags {"set":{"team":"a"}}
		POST /v1/buckets/photos/explain {"action":"s3:GetObject","object":"a"}
		PUT /v1/webhooks/events {"url":"http://127.0.0.1:9/"}
		POST /v1/keys/guest/rotate {"overlap_seconds":60}
		POST /v1/tokens {"name":"monitor","scope":"read"}
		POST /v1/sign-in-links {"scope":"read"}
		PUT /v1/providers/home {"issuer":"https://id.example","client_id":"console","skip_check":true}
		POST /v1/share-links {"bucket":"photos","prefix":"web/","valid_seconds":60}
		POST /v1/identities {"id":"group/family"}
		POST /v1/places {"owner":"group/family"}
		POST /v1/buckets/family/trash/restore {"files":[{"key":"a","version":"null"}]}
		POST /v1/buckets/family/trash/empty {"before":"2026-01-01T00:00:00Z"}
		PUT /v1/buckets/photos/owner {"owner":"guest"}
		POST /v1/nodes
		POST /v1/verify
		POST /v1/scrub
		POST /v1/snapshots
		POST /v1/upgrade/finish
		POST /v1/backup/runs {"destination":"/disk","event":"completed","repository":"a","run":"b"}
		POST /v1/backup/findings {"destination":"/disk","round_runs":30,"findings":[{"topic":"prune","text":"full"}]}
		POST /v1/backup/jobs {"name":"nightly","failed":true}
		PUT /v1/backup/reminder {"enabled":false}
		DELETE /v1/warnings/plain-http/acknowledgement
		POST /v1/layout/assign {"node":"alpha","capacity_bytes":20000000000,"tags":["ssd"]}
		POST /v1/layout/simulate {"add":[{"name":"beta","zone":"lyon","capacity_bytes":10000000000}]}
		POST /v1/layout/capacity-plan {"target_bytes":50000000000,"prices":{"paris":20}}
		GET /v1/status?brief`)
	n.readEverything(true)
	for _, action := range []string{"inspect", "recreate"} {
		status, body := n.send(`POST /v1/backup/` + action + ` {"bucket":"name","row":""}`)
		if status != http.StatusBadRequest {
			t.Errorf("%s with an empty row: %d %s, want status 400", action, status, body)
		}
	}
	n.mustSend(`POST /v1/layout/params {"replicas":3}`)
	if _, body := n.send("POST /v1/layout/apply"); !strings.Contains(body, `"notices"`) {
		t.Errorf("an impossible layout: %s, want an error with the planner's notices", body)
	}
}
