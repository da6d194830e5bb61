package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/core/lib/golden"
	"granary/prod/internal/encryption"
	"granary/sim/testtier"
)

// fakeAPI is an admin API that returns canned JSON responses and records the requests.
type fakeAPI struct {
	responses map[string]string // by method and path
	requests  []string
}

func (f *fakeAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	f.requests = append(f.requests, strings.TrimSpace(fmt.Sprint(r.Method, " ", r.URL, " ", string(body))))
	answer, ok := f.responses[r.Method+" "+r.URL.String()]
	if !ok {
		w.WriteHeader(http.StatusNotFound)
		answer = `{"code":"no_such_thing","message":"there is no such thing","hint":"look elsewhere"}`
	}
	io.WriteString(w, answer)
}

const (
	statusJSON = `{"version":"v1","fault_tolerance":{"loss":"nothing","text":"nothing; stopped now: some reads",
"buckets":["photos","docs"]},"ready":false,"not_ready_reason":"1 more node needed","node":{"id":"aaaabbbbcccc",
"name":"alpha",
"uptime_seconds":3725.5},"s3":{"endpoint":"http://127.0.0.1:3900","region":"us-east-1"},
"storage":{"metadata_bytes":1234567,
"disk_total_bytes":500000000000,"disk_free_bytes":400000000000,
"encrypted":true},"stored":{"buckets":2,"objects":1200,"bytes":3400000000,"uploads":1,"upload_bytes":5000000},
"cluster":{"id":"00112233445566",
"founder":"aaaabbbbcccc",
"replicas":3,"min_zones":0,"partitions":256,"layout_version":2,"usable_bytes":1500000000000,
"layout_change":{"from":1,"to":2,"parts":257,"readable":30,"retired":0,"syncing":["alpha","beta"],
"transferring":[],"fencing":["alpha"]}},
"nodes":[{"id":"aaaabbbbcccc",
"name":"alpha","address":"a:3901","zone":"paris","capacity_bytes":1000000000000,"partitions":256,"self":true,
"connected":true},{"id":"ddddeeeeffff","zone":"lyon","address":"b:3901","capacity_bytes":0,
"partitions":0,"connected":false,
"rtt_ms":12.34},{"id":"gggghhhhiiii","name":"old","removed":true,"connected":false,"capacity_bytes":0,
"partitions":0}],
"erasure_coding":{"code":"2+1","durability":"any zone may be lost","trim_blocks":3,"trim_bytes":3000000,
"trim_waiting":"waiting for beta"},
"warnings":[{"kind":"example","text":"something burns"}]}`
	aloneJSON = `{"version":"v1","dev":true,"ready":true,"node":{"id":"aaaabbbbcccc","name":"alpha",
"uptime_seconds":1},
"s3":{"endpoint":"http://127.0.0.1:3900","region":"us-east-1"},"storage":{"metadata_bytes":0,
"disk_total_bytes":0,
"disk_free_bytes":0},"warnings":[]}`
	bucketJSON = `{"name":"photos","id":"00ff","owner":"GKA","created":"2026-03-04T05:06:07Z",
"consistency":"monotonic","versioning":"enabled","owner_name":"ci",
"grants":[{"key":"GKA","key_name":"ci","read":true,"write":true,"owner":true},{"key":"GKB","read":true}]}`
	fullJSON = `{"name":"photos","id":"00ff","owner":"GKA","created":"2026-03-04T05:06:07Z",
"consistency":"monotonic","quota_bytes":100000000000,"quota_objects":1000000,
"usage":{"objects":1200,"bytes":3400000000,"uploads":1,"upload_bytes":5000000},"grants":[]}`
	unknownJSON = `{"name":"photos","id":"00ff","owner":"GKA","created":"2026-03-04T05:06:07Z",
"consistency":"monotonic","usage_error":"read: 1 of 3 replicas answered, need 2","grants":[]}`
	corsJSON = `{"name":"photos","id":"00ff","owner":"GKA","created":"2026-03-04T05:06:07Z",
"grants":[],"consistency":"read-after-write",
"CORSRules":[{"AllowedOrigins":["https://shop.example","null"],"AllowedMethods":["GET","PUT"],
"AllowedHeaders":["*"],"ExposeHeaders":["ETag"],"MaxAgeSeconds":600},{"AllowedOrigins":["*"],
"AllowedMethods":["GET"]}]}`
	lifecycleJSON = `{"name":"photos","id":"00ff","owner":"GKA","created":"2026-03-04T05:06:07Z",
"grants":[],"consistency":"read-after-write","lifecycle":[{"id":"logs","prefix":"log/","days":30},
{"id":"old","disabled":true,"tags":[{"key":"a","value":"1"}],"noncurrent_days":7}]}`
	policyJSON = `{"name":"photos","id":"00ff","owner":"GKA","created":"2026-03-04T05:06:07Z",
"grants":[{"key":"GKA","read":true,"write":true,"owner":true}],"consistency":"monotonic","public":true,
"policy":{"Version":"2012-10-17","Statement":[{"Sid":"everybody reads web/","Effect":"Allow","Principal":"*",
"Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/web/*"}]}}`
	keyJSON = `{"id":"GKA","name":"ci","create_buckets":true,"created":"2026-03-04T05:06:07Z",
"buckets":["photos","docs"]}`
	secretJSON = `{"id":"GKA","name":"ci","secret":"s3cr3t","create_buckets":false,
"created":"2026-03-04T05:06:07Z"}`
	layoutJSON = `{"version":2,"replicas":3,"min_zones":2,"partitions":256,"usable_bytes":1000000000000,
"roles":[
{"node":"aaaabbbbcccc","name":"alpha","zone":"paris","capacity_bytes":1000000000000,"partitions":256,
"tags":["ssd","new"]}],
"staged":[{"node":"ddddeeeeffff","to":{"node":"ddddeeeeffff","zone":"lyon","capacity_bytes":5000000000}},
{"node":"aaaabbbbcccc","name":"alpha","from":{"node":"aaaabbbbcccc","zone":"paris","capacity_bytes":0}}],
"staged_params":{"replicas":3,"min_zones":0,"partitions":512,"tolerance":150}}`
	revertedJSON = `{"version":2,"replicas":3,"min_zones":2,"partitions":256,"usable_bytes":1000000000000,
"roles":[],"staged":[]}`
	historyJSON = `[{"version":1,"hash":"00","created":"2026-03-04T05:06:07Z","replicas":3,"min_zones":0,
"partitions":256,"tolerance":0,"usable_bytes":1000000000000,"moves":768,"changes":[
{"node":"aaaabbbbcccc","name":"alpha","to":{"node":"aaaabbbbcccc","zone":"paris",
"capacity_bytes":1000000000000}}]},
{"version":2,"hash":"01","created":"2026-03-05T05:06:07Z","live":true,"replicas":3,"min_zones":2,
"partitions":256,"tolerance":100,"usable_bytes":2000000000000,"moves":1,"changes":[
{"node":"ddddeeeeffff","from":{"node":"ddddeeeeffff","zone":"lyon","capacity_bytes":5000000000}}]}]`
	noLayoutJSON = `{"version":0,"replicas":3,"min_zones":0,"partitions":256,"roles":[],"staged":[],
"not_ready_reason":"2 more nodes needed"}`
	planJSON = `{"refusals":[],"warnings":[
{"code":"usable_capacity_reduced","text":"usable capacity falls from 14.9 TB to 10 TB","remedy":"add capacity",
"confirm":true},
{"code":"few_partitions","text":"128 would be more","confirm":false}],"confirm":true,"version":3,
"settings":{"replicas":3,"min_zones":3,"partitions":256,"partitions_advised":128,"tolerance":0},
"usable":{"before_bytes":14883720930048,"after_bytes":10000000000000,"optimum_bytes":10000000000000,
"bound_bytes":10000000000000,"partition_size_bytes":39062500000},
"lp":{"usable_bytes":10000000000000,"reached":1,"program":"classes"},
"limit":{"level":"zone","spread":3,"full":[],"limiting":["neptune"],"text":"neptune limits"}}`
	refusedPlanJSON = `{"version":3,"refusals":[{"code":"too_few_nodes","text":"2 storing nodes, 3 needed",
"remedy":"add nodes"}]}`
	lostJSON = `{"blocks":[{"block":"00aa","objects":[{"bucket":"photos","key":"a b.jpg"},
{"bucket":"0011","key":"c"}]}],"next":"00aa"}`
	rotatedJSON = `{"id":"GKA","secret":"new","name":"ci","create_buckets":false,
"created":"2026-03-04T05:06:07Z","expires":"2026-06-04T05:06:07Z",
"old_secret_expires":"2026-03-05T05:06:07Z"}`
	copyJSON = `{"endpoint":"https://s3.example.org","bucket":"backup","key":"GKX","prefix":"paris/","state":{
"pending":12,"lag_seconds":95,"pending_keys":[{"key":"a.jpg","since":"2026-03-04T05:06:07Z",
"error":"PUT \"paris/a.jpg\": status 403: AccessDenied"},
{"key":"b.jpg","since":"2026-03-04T05:07:07Z"}],"listing":true,"listed":12000,
"failed":1,"unsupported":["versions","tags"]}}`
	apiTokenJSON = `{"name":"monitor","scope":"metrics","created":"2026-03-04T05:06:07Z",
"expires":"2026-03-04T17:06:07Z","secret":"granary-admin-XYZ"}`
	tokenJSON = `{"token":"granary-join-XYZ","expires":"2026-03-04T05:06:07Z","address":"a.example:3901"}`
)

// applyResponses describe a cluster that already has one key and one bucket of testdata/apply.toml.
var applyResponses = map[string]string{
	"GET /v1/keys": `[{"id":"GKA","name":"anna","create_buckets":true},{"id":"GKC","name":"carl"}]`,
	"GET /v1/buckets": `[{"name":"photos","grants":[{"key":"GKA","read":true,"write":true,"owner":true},
{"key":"GKC","read":true}]},{"name":"other","grants":[{"key":"GKC","read":true}]}]`,
	"POST /v1/keys":                 `{"id":"GKB","name":"backup"}`,
	"POST /v1/buckets":              "{}",
	"POST /v1/buckets/docs/allow":   "{}",
	"POST /v1/buckets/photos/allow": "{}",
	"POST /v1/buckets/photos/deny":  "{}",
}

// exampleRolesFile is a roles file that describes an example cluster.
const exampleRolesFile = "../internal/roles/testdata/talk.toml"

// TestConfigKey checks that the output of granary config keygen is a valid key file.
// lostPages is a list of lost data with an empty page in the middle.
var lostPages = map[string]string{
	"GET /v1/lost": `{"next":"a","entries":[{"kind":"object","state":"lost","bucket":"photos","key":"a.jpg",
"version":"v1"},{"kind":"item","state":"uncertain","bucket":"notes","partition_key":"p","key":"s"}]}`,
	"GET /v1/lost?cursor=a": `{"next":"b","entries":[]}`,
	"GET /v1/lost?cursor=b": `{"entries":[{"kind":"record","state":"unavailable","key":"docs","detail":"bucket"}]}`,
}

func TestConfigKey(t *testing.T) {
	var out bytes.Buffer
	if code := Main(t.Context(), Invocation{Args: []string{"config", "keygen"}, Out: &out, Err: &out}); code != 0 {
		t.Fatalf("exit %d: %s", code, &out)
	}
	path := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(path, out.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	if keys, err := encryption.ReadKeyFile(path); err != nil || len(keys) != 1 {
		t.Errorf("%d keys, %v", len(keys), err)
	}
}

// TestGolden runs commands against a fake admin API, and compares their output and requests with the golden
// files in testdata. The -update flag rewrites those files.
func TestGolden(t *testing.T) {
	testtier.SkipIfShort(t)
	for name, c := range map[string]struct {
		args    string
		answers map[string]string
		in      string
	}{
		"status":           {"status", map[string]string{"GET /v1/status": statusJSON}, ""},
		"status-dev":       {"status", map[string]string{"GET /v1/status": aloneJSON}, ""},
		"status-not-ready": {"status --ready", map[string]string{"GET /v1/status": statusJSON}, ""},
		"status-json":      {"status --json", map[string]string{"GET /v1/status": aloneJSON}, ""},
		"bucket-list":      {"bucket list", map[string]string{"GET /v1/buckets": "[" + bucketJSON + "]"}, ""},
		"bucket-empty":     {"bucket list", map[string]string{"GET /v1/buckets": "[]"}, ""},
		"clock-confirm": {"clock confirm 2027-03-14",
			map[string]string{"POST /v1/clock/confirm": `{"time":"2027-03-14T09:30:00Z"}`}, ""},
		"bucket-create": {"bucket create photos --owner GKA",
			map[string]string{"POST /v1/buckets": bucketJSON}, ""},
		"bucket-delete": {"bucket delete photos", map[string]string{"DELETE /v1/buckets/photos": "{}"}, ""},
		"bucket-info":   {"bucket info photos", map[string]string{"GET /v1/buckets/photos": bucketJSON}, ""},
		"bucket-info-full": {"bucket info photos",
			map[string]string{"GET /v1/buckets/photos": fullJSON}, ""},
		"bucket-info-unknown": {"bucket info photos",
			map[string]string{"GET /v1/buckets/photos": unknownJSON}, ""},
		"bucket-quota": {"bucket quota photos",
			map[string]string{"GET /v1/buckets/photos": bucketJSON}, ""},
		"bucket-quota-set": {"bucket quota photos --size 100G --objects 1000000",
			map[string]string{"PUT /v1/buckets/photos/quota": fullJSON}, ""},
		"bucket-quota-remove": {"bucket quota photos --size 0",
			map[string]string{"PUT /v1/buckets/photos/quota": bucketJSON}, ""},
		"bucket-replicate": {"bucket replicate photos",
			map[string]string{"GET /v1/buckets/photos/replication": copyJSON}, ""},
		"bucket-replicate-done": {"bucket replicate photos", map[string]string{"GET /v1/buckets/photos/replication": `{
"endpoint":"https://s3.example.org","bucket":"photos","key":"GKX","deletions":true,
"state":{"pending":0,"lag_seconds":0,"pending_keys":[]}}`}, ""},
		"bucket-replicate-none": {"bucket replicate photos",
			map[string]string{"GET /v1/buckets/photos/replication": "{}"}, ""},
		"bucket-replicate-set": {"bucket replicate photos https://s3.example.org --key GK --region eu --prefix p",
			map[string]string{"PUT /v1/buckets/photos/replication": `{"endpoint":"https://s3.example.org",
"bucket":"photos","region":"eu","key":"GK","prefix":"p"}`}, "secret\n"},
		"bucket-replicate-url": {"bucket replicate photos --allow-dot-segments", nil, ""},
		"bucket-replicate-key": {"bucket replicate photos https://s3.example.org", nil, ""},
		"bucket-replicate-off": {"bucket replicate photos --disable",
			map[string]string{"DELETE /v1/buckets/photos/replication": "{}"}, ""},
		"bucket-quota-bad": {"bucket quota photos --size much", nil, ""},
		"bucket-notify": {"bucket notify photos", map[string]string{
			"GET /v1/buckets/photos/notifications": `{"destinations":[{"url":"https://example.org/hook",` +
				`"rules":[{"events":["Object*"],"suffix":".jpg"}],"state":{"pending":3,` +
				`"oldest":"2026-03-04T05:06:07Z","dropped":2,"error":"it answers 503 Service Unavailable"}},` +
				`{"webhook":"index","rules":[{"id":"new","events":["ObjectCreated:*"]}],"state":{}}]}`}, ""},
		"bucket-notify-remove": {"bucket notify photos index --disable",
			map[string]string{"POST /v1/buckets/photos/notifications/remove": `{}`}, ""},
		"webhook-set": {"webhook set index https://example.org/hook --buckets app-*", map[string]string{
			"PUT /v1/webhooks/index": `{"arn":"arn:aws:sqs:::index","url":"https://example.org/hook",` +
				`"buckets":["app-*"],"secret":"s3cr3t"}`}, ""},
		"webhook-list": {"webhook list", map[string]string{"GET /v1/webhooks": `[{"name":"index",` +
			`"arn":"arn:aws:sqs:::index","url":"https://example.org/hook","used_by":["photos"]}]`}, ""},
		"webhook-delete": {"webhook delete index",
			map[string]string{"DELETE /v1/webhooks/index": `{"used_by":["photos"]}`}, ""},
		"bucket-notify-none": {"bucket notify photos", map[string]string{
			"GET /v1/buckets/photos/notifications": `{}`}, ""},
		"bucket-notify-set": {"bucket notify photos https://example.org/hook --events " +
			"ObjectCreated:*,ObjectTagging:*", map[string]string{
			"PUT /v1/buckets/photos/notifications": `{"url":"https://example.org/hook",` +
				`"rules":[{"events":["ObjectCreated:*","ObjectTagging:*"]}],"secret":"s3cr3t"}`}, ""},
		"bucket-notify-off": {"bucket notify photos --disable",
			map[string]string{"DELETE /v1/buckets/photos/notifications": `{}`}, ""},
		"key-quota": {"key quota GKA 1.5T", map[string]string{"PUT /v1/keys/GKA/quota": `{"id":"GKA",
"quota_bytes":1500000000000}`}, ""},
		"bucket-allow": {"bucket allow photos --key GKB --read", map[string]string{
			"POST /v1/buckets/photos/allow": bucketJSON}, ""},
		"bucket-deny": {"bucket deny photos --key GKB --write --owner", map[string]string{
			"POST /v1/buckets/photos/deny": bucketJSON}, ""},
		"bucket-cors": {"bucket cors photos", map[string]string{"GET /v1/buckets/photos": corsJSON}, ""},
		"bucket-lifecycle": {"bucket lifecycle photos",
			map[string]string{"GET /v1/buckets/photos": lifecycleJSON}, ""},
		"bucket-lifecycle-none": {"bucket lifecycle photos",
			map[string]string{"GET /v1/buckets/photos": bucketJSON}, ""},
		"bucket-lifecycle-dry-run": {"bucket lifecycle photos --dry-run", map[string]string{
			"GET /v1/buckets/photos/lifecycle/preview": `{"objects":12,"versions":1,"uploads":0,` +
				`"bytes":1073741824,"next":"00ab"}`,
			"GET /v1/buckets/photos/lifecycle/preview?cursor=00ab": `{"objects":1,"versions":0,"uploads":2,` +
				`"bytes":1073741824}`}, ""},
		"bucket-cors-none": {"bucket cors photos",
			map[string]string{"GET /v1/buckets/photos": bucketJSON}, ""},
		"bucket-consistency": {"bucket consistency photos monotonic", map[string]string{
			"PUT /v1/buckets/photos/consistency": bucketJSON}, ""},
		"bucket-offline-reads": {"bucket offline-reads photos --max-age 3d", map[string]string{
			"PUT /v1/buckets/photos/offline-reads": `{"name":"photos",
"offline_reads":{"max_age_seconds":259200}}`}, ""},
		"bucket-offline-reads-off": {"bucket offline-reads photos --disable", map[string]string{
			"PUT /v1/buckets/photos/offline-reads": bucketJSON}, ""},
		"bucket-offline-reads-listings": {"bucket offline-reads photos --listings", nil, ""},
		"bucket-consistency-bad":        {"bucket consistency photos strong", nil, ""},
		"bucket-cors-set": {"bucket cors photos --set testdata/cors.json --json",
			map[string]string{"PUT /v1/buckets/photos/cors": corsJSON}, ""},
		"bucket-cors-bad": {"bucket cors photos --set testdata/cors-bad.json", nil, ""},
		"bucket-cors-delete": {"bucket cors photos --delete",
			map[string]string{"PUT /v1/buckets/photos/cors": bucketJSON}, ""},
		"bucket-allow-prefix": {"bucket allow photos --key ben --read --write --prefix home/",
			map[string]string{"POST /v1/buckets/photos/allow": `{"prefix_grants":[{"key":"GKB","key_name":"ben",
"read":true,"write":true,"prefix":"home/"}]}`}, ""},
		"bucket-public": {"bucket public photos --list", map[string]string{
			"POST /v1/buckets/photos/public": `{"public_prefixes":[{"prefix":"","list":true}]}`}, ""},
		"bucket-private": {"bucket private photos", map[string]string{
			"POST /v1/buckets/photos/private": bucketJSON}, ""},
		"bucket-acls": {"bucket acls photos --enable", map[string]string{
			"PUT /v1/buckets/photos/acls": `{"name":"photos","acls":true,"public_list":true}`}, ""},
		"bucket-policy": {"bucket policy photos",
			map[string]string{"GET /v1/buckets/photos": policyJSON}, ""},
		"bucket-policy-none": {"bucket policy photos",
			map[string]string{"GET /v1/buckets/photos": bucketJSON}, ""},
		"bucket-policy-set": {"bucket policy photos --set testdata/policy.json",
			map[string]string{"PUT /v1/buckets/photos/policy": policyJSON}, ""},
		"bucket-policy-bad": {"bucket policy other --set testdata/policy.json", nil, ""},
		"bucket-policy-delete": {"bucket policy photos --delete",
			map[string]string{"PUT /v1/buckets/photos/policy": bucketJSON}, ""},
		"access-explain": {"access explain GKB s3:GetObject photos/a/b", map[string]string{
			"POST /v1/buckets/photos/explain": `{"allowed":true,"rule":"the read permission of key GKB"}`},
			""},
		"access-explain-version": {"access explain GKB s3:GetObject photos/a", map[string]string{
			"POST /v1/buckets/photos/explain": `{"allowed":false,"rule":"statement 1 of the policy denies it",
				"warning":"the same request with a version id is allowed"}`}, ""},
		"access-explain-no": {"access explain - s3:ListBucket photos --prefix web/ --from 192.0.2.7",
			map[string]string{"POST /v1/buckets/photos/explain": `{"allowed":false,
"rule":"no grant and no statement of the policy allows it"}`}, ""},
		"bucket-info-cors": {"bucket info photos", map[string]string{"GET /v1/buckets/photos": corsJSON}, ""},
		"bucket-escaped":   {"bucket info a/../b?c", nil, ""},
		"apply":            {"apply -f testdata/apply.toml", applyResponses, ""},
		"apply-yes":        {"apply -f testdata/apply.toml --yes", applyResponses, ""},
		"apply-json":       {"apply -f testdata/apply.toml --json", applyResponses, ""},
		"apply-same": {"apply -f testdata/apply.toml", map[string]string{
			"GET /v1/keys": `[{"id":"GKA","name":"anna","create_buckets":true},{"id":"GKB","name":"backup"}]`,
			"GET /v1/buckets": `[{"name":"docs","grants":[{"key":"GKA","read":true,"write":true,"owner":true},
{"key":"GKB","read":true}]},{"name":"photos","grants":[{"key":"GKA","read":true,"write":true,"owner":true},
{"key":"GKB","read":true,"write":true}]}]`}, ""},
		"apply-bad": {"apply -f testdata/apply.toml", map[string]string{
			"GET /v1/keys": `[{"id":"GKA","name":"anna"},{"id":"GKB","name":"backup"},
{"id":"GKC","name":"backup"}]`,
			"GET /v1/buckets": "[]"}, ""},
		"apply-faulty":    {"apply -f testdata/apply-unknown.toml", nil, ""},
		"key-list":        {"key list", map[string]string{"GET /v1/keys": "[" + keyJSON + "]"}, ""},
		"key-create":      {"key create ci", map[string]string{"POST /v1/keys": secretJSON}, ""},
		"key-create-json": {"key create ci --json", map[string]string{"POST /v1/keys": secretJSON}, ""},
		"key-create-secret": {"key create ci --json --show-secret",
			map[string]string{"POST /v1/keys": secretJSON}, ""},
		"key-import": {"key import GKA --name ci --create-buckets",
			map[string]string{"POST /v1/keys/import": keyJSON},
			"the secret on stdin\n"},
		"key-create-lock": {"key create ci --enable-object-lock",
			map[string]string{"POST /v1/keys": secretJSON}, ""},
		"object-lock-status": {"object-lock status", map[string]string{"GET /v1/object-lock": `{
"max_retention_days":400,"delay_seconds":86400,"requests":[{"id":"0123456789ab","token":"ci",
"operation":"invite a machine","not_before":"2026-03-05T05:06:07Z","expires":"2026-03-12T05:06:07Z"}]}`}, ""},
		"object-lock-cancel": {"object-lock cancel 0123456789ab",
			map[string]string{"DELETE /v1/object-lock/requests/0123456789ab": "{}"}, ""},
		"object-lock-max": {"object-lock limit 400",
			map[string]string{"PUT /v1/object-lock": `{"max_retention_days":400}`}, ""},
		"object-lock-max-bucket": {"object-lock limit 90 --bucket vault", map[string]string{
			"PUT /v1/buckets/vault/max-retention": `{"name":"vault","max_retention_days":90}`}, ""},

		"key-import-empty": {"key import GKA", nil, "\n"},
		"key-delete":       {"key delete GKA", map[string]string{"DELETE /v1/keys/GKA": "{}"}, ""},
		"key-info":         {"key info GKA", map[string]string{"GET /v1/keys/GKA": keyJSON}, ""},
		"key-info-secret": {"key info GKA --show-secret",
			map[string]string{"GET /v1/keys/GKA/secret": secretJSON}, ""},
		"key-create-expires": {"key create ci --expires 90d",
			map[string]string{"POST /v1/keys": secretJSON}, ""},
		"key-create-expires-bad": {"key create ci --expires soon", nil, ""},
		"key-rotate": {"key rotate GKA",
			map[string]string{"POST /v1/keys/GKA/rotate": rotatedJSON}, ""},
		"key-rotate-at-once": {"key rotate GKA --overlap 0s",
			map[string]string{"POST /v1/keys/GKA/rotate": secretJSON}, ""},
		"key-info-rotated": {"key info GKA", map[string]string{"GET /v1/keys/GKA": rotatedJSON}, ""},
		"console": {"console",
			map[string]string{"POST /v1/sign-in-links": `{"url":"http://127.0.0.1:3903/#sign-in?code=C"}`}, ""},
		"console-sign-out": {"console --sign-out", map[string]string{"DELETE /v1/sessions": "{}"}, ""},
		"traffic": {"traffic",
			map[string]string{"GET /v1/traffic": `[{"requests":3,"denied":1,"sent_bytes":2000},{}]`}, ""},
		"denied-requests": {"denied-requests",
			map[string]string{"GET /v1/denied-requests": `[{"client_address":"192.0.2.1:9","key":"GKA",
			"operation":"GetObject","bucket":"b","object":"a\nb","status":403,"error":"AccessDenied"}]`}, ""},
		"token-create": {"token create monitor --scope metrics --expires 12h",
			map[string]string{"POST /v1/tokens": apiTokenJSON}, ""},
		"token-create-scope": {"token create monitor --scope root", nil, ""},
		"token-list": {"token list",
			map[string]string{"GET /v1/tokens": "[" + apiTokenJSON + "]"}, ""},
		"token-list-none": {"token list", map[string]string{"GET /v1/tokens": "[]"}, ""},
		"token-delete":    {"token delete a/b", map[string]string{"DELETE /v1/tokens/a%2Fb": "{}"}, ""},
		"layout-show":     {"layout show", map[string]string{"GET /v1/layout": layoutJSON}, ""},
		"layout-none":     {"layout show", map[string]string{"GET /v1/layout": noLayoutJSON}, ""},
		"layout-assign": {"layout assign alpha --zone nice --capacity 1.5T --tag ssd", map[string]string{
			"POST /v1/layout/assign": layoutJSON}, ""},
		"layout-assign-bad": {"layout assign alpha --capacity lots", nil, ""},
		"layout-apply": {"layout apply --version 3", map[string]string{
			"POST /v1/layout/apply": `{"version":3}`}, ""},
		"layout-apply-nothing": {"layout apply", map[string]string{
			"POST /v1/layout/apply": `{"version":3,"unchanged":true}`}, ""},
		"layout-apply-confirm": {"layout apply --confirm usable_capacity_reduced,idle_node", map[string]string{
			"POST /v1/layout/apply": `{"version":3}`}, ""},
		"layout-apply-refused": {"layout apply --yes --json", nil, ""},
		"layout-plan": {"layout plan --bandwidth 100M", map[string]string{
			"GET /v1/layout/plan?bandwidth=100000000": planJSON}, ""},
		"layout-plan-details": {"layout plan --details", map[string]string{"GET /v1/layout/plan": planJSON}, ""},
		"layout-plan-refused": {"layout plan", map[string]string{
			"GET /v1/layout/plan": refusedPlanJSON}, ""},
		"layout-plan-nothing": {"layout plan", map[string]string{
			"GET /v1/layout/plan": `{"unchanged":true,"survives":"any zone"}`}, ""},
		"layout-plan-bad": {"layout plan --bandwidth fast", nil, ""},
		"layout-explain": {"layout explain", map[string]string{
			"GET /v1/layout/explain": `{"text":"The layout holds 1 TB.\n"}`}, ""},
		"layout-explain-node": {"layout explain a/b", map[string]string{
			"GET /v1/layout/explain/a%2Fb": `{"text":"It limits.\n"}`}, ""},
		"layout-simulate-server": {"layout simulate --remove alpha --add new:lyon:5T --resize b:c:1T " +
			"--staged --tolerance 1% --bandwidth 1M", map[string]string{
			"POST /v1/layout/simulate": `{"report":` + planJSON + `}`}, ""},
		"layout-simulate": {"layout simulate --roles " + exampleRolesFile, nil, ""},
		"layout-simulate-change": {"layout simulate --roles " + exampleRolesFile + " --resize courgette:10T " +
			"--remove celeri --add persil:neptune:1.5T --min-zones 2", nil, ""},
		"layout-simulate-refused":      {"layout simulate --remove io --roles " + exampleRolesFile, nil, ""},
		"layout-simulate-refused-json": {"layout simulate --json --replicas 8 --roles " + exampleRolesFile, nil, ""},
		"layout-simulate-absent":       {"layout simulate --remove x --roles " + exampleRolesFile, nil, ""},
		"layout-simulate-twice":        {"layout simulate --add io:x:1T --roles " + exampleRolesFile, nil, ""},
		"layout-simulate-add":          {"layout simulate --add persil:10T", nil, ""},
		"layout-simulate-resize":       {"layout simulate --resize io:lots", nil, ""},
		"layout-simulate-no-file":      {"layout simulate --roles nowhere.toml", nil, ""},
		"layout-simulate-bad-file":     {"layout simulate --roles testdata/faulty.toml", nil, ""},
		"layout-simulate-previous": {"layout simulate --roles " + exampleRolesFile + " --previous " +
			exampleRolesFile, nil, ""},
		"layout-simulate-both": {"layout simulate --staged --roles " + exampleRolesFile, nil, ""},
		"layout-capacity-plan": {"layout capacity-plan --to 25T --price neptune=1,jupiter=2.5 --price atuin=1 " +
			"--roles " + exampleRolesFile, nil, ""},
		"layout-capacity-plan-new": {"layout capacity-plan --to 20T --price neptune=3,pluto=1 --new-node pluto=1 " +
			"--max-node-capacity 25T --unit 1T --roles " + exampleRolesFile, nil, ""},
		"layout-capacity-plan-nothing": {"layout capacity-plan --to 1T --price neptune=1 --roles " +
			exampleRolesFile, nil, ""},
		"layout-capacity-plan-price": {"layout capacity-plan --to 25T --price neptune=-1 --roles " +
			exampleRolesFile, nil, ""},
		"layout-capacity-plan-to":   {"layout capacity-plan --to much --price neptune=1", nil, ""},
		"layout-capacity-plan-none": {"layout capacity-plan --to 25T", nil, ""},
		"layout-capacity-plan-server": {"layout capacity-plan --to 25T --price neptune=1 --staged " +
			"--max-node-capacity 8T --new-node x=2", map[string]string{
			"POST /v1/layout/capacity-plan": `{"before_bytes":30000000000000,"items":[]}`}, ""},
		"layout-rebalance": {"layout rebalance --budget 500G --confirm usable_capacity_reduced", map[string]string{
			"POST /v1/layout/rebalance": `{"version":3,"report":` + planJSON + `}`}, ""},
		"layout-rebalance-dry": {"layout rebalance --budget 1T --dry-run", map[string]string{
			"POST /v1/layout/rebalance": `{"version":3,"report":` + planJSON + `}`}, ""},
		"layout-rebalance-nothing": {"layout rebalance --budget 1T", map[string]string{
			"POST /v1/layout/rebalance": `{"version":2,"unchanged":true}`}, ""},
		"layout-rebalance-bad":  {"layout rebalance --budget much", nil, ""},
		"layout-rebalance-none": {"layout rebalance", nil, ""},
		"layout-params-regions": {"layout params --min-regions 2", map[string]string{
			"POST /v1/layout/params": `{"version":2,"replicas":3,"min_regions":2,"partitions":8}`},
			""},
		"layout-remove": {"layout remove alpha", map[string]string{
			"POST /v1/layout/remove": layoutJSON}, ""},
		"layout-params": {"layout params --min-zones 0 --partitions 512 --tolerance 1.5%", map[string]string{
			"POST /v1/layout/params": layoutJSON}, ""},
		"layout-params-none": {"layout params", nil, ""},
		"layout-params-bad":  {"layout params --tolerance 2", nil, ""},
		"layout-revert": {"layout revert", map[string]string{
			"POST /v1/layout/revert": revertedJSON}, ""},
		"layout-revert-to": {"layout revert --to 1 --json", map[string]string{
			"POST /v1/layout/revert": revertedJSON}, ""},
		"layout-history": {"layout history", map[string]string{
			"GET /v1/layout/history": historyJSON}, ""},
		"layout-history-none": {"layout history", map[string]string{"GET /v1/layout/history": "[]"}, ""},
		"node-list":           {"node list", map[string]string{"GET /v1/nodes": "[]"}, ""},
		"gc-now": {"gc --now --yes", map[string]string{"POST /v1/gc": "{}"},
			`{"yes":true}`},
		"lost-list":      {"lost list", lostPages, ""},
		"lost-list-json": {"lost list --json", lostPages, ""},
		"lost-discard-kept": {"lost discard --yes",
			map[string]string{"POST /v1/lost/discard": `{"discarded":2,"kept":1}`}, ""},
		"node-ok-to-stop": {"node ok-to-stop", map[string]string{
			"POST /v1/stop-permits": `{"ok_to_stop":true,"nodes":["alpha"]}`}, ""},
		"node-ok-to-stop-no": {"node ok-to-stop alpha", map[string]string{
			"POST /v1/stop-permits?node=alpha": `{"nodes":["alpha"],"impact":"writes",
"until":"beta is up"}`}, ""},
		"node-ok-to-stop-never": {"node ok-to-stop --zone paris --json", map[string]string{
			"POST /v1/stop-permits?zone=paris": `{"nodes":["alpha","beta"],"impact":"everything"}`}, ""},
		"node-connect": {"node connect old 192.0.2.7",
			map[string]string{"POST /v1/nodes/old/connect": `{"advertised":"192.0.2.1:3901"}`},
			`{"address":"192.0.2.7:3901"}`},
		"node-accept-loss": {"node accept-loss old --yes",
			map[string]string{"POST /v1/nodes/old/accept-loss": "{}"}, `{"yes":true}`},
		"node-merge-replicas": {"node merge-replicas --yes --skip-snapshot",
			map[string]string{"POST /v1/merge": `{"started":true}`}, `{"yes":true,"skip_snapshot":true}`},
		"block-lost": {"block lost", map[string]string{"GET /v1/blocks/lost": lostJSON,
			"GET /v1/blocks/lost?cursor=00aa": `{"blocks":[{"block":"00bb","marked_lost":true,"objects":[
{"bucket":"photos","key":"b\n","part":7}]}]}`}, ""},
		"block-lost-none": {"block lost", map[string]string{"GET /v1/blocks/lost": `{"blocks":[],
"unreachable":[{"id":"bb","name":"beta","error":"offline"}]}`}, ""},
		"block-mark-lost-which": {"block mark-lost --yes", nil, ""},
		"block-mark-lost": {"block mark-lost --all --yes", map[string]string{
			"GET /v1/blocks/lost": lostJSON, "GET /v1/blocks/lost?cursor=00aa": `{"blocks":[]}`,
			"POST /v1/blocks/mark-lost": `{"marked_lost":["00aa"],"refused":[{"block":"00cc",
"reason":"beta (zone lyon) has it"}]}`}, ""},
		"node-remove-now": {"node remove --now old", map[string]string{
			"POST /v1/nodes/old/remove-now": `{"not_notified":[],"layout_version":7}`}, ""},
		"node-remove-now-waits": {"node remove old --now", map[string]string{
			"POST /v1/nodes/old/remove-now": `{"not_notified":["a","b"],"layout_version":7,
"delay_reason":"too few"}`}, ""},
		"node-remove":     {"node remove old", map[string]string{"DELETE /v1/nodes/old": "{}"}, ""},
		"node-invite":     {"node invite", map[string]string{"POST /v1/nodes": tokenJSON}, ""},
		"refused":         {"bucket info photos", nil, ""},
		"refused-json":    {"bucket info photos --json", nil, ""},
		"another-program": {"status", map[string]string{"GET /v1/status": "<html>"}, ""},
		"unknown-command": {"buckets list", nil, ""},
		"unknown-flag":    {"status --jsn", nil, ""},
		"config-faults": {"config check --set s3.lissen=x --set log.level=loud --set " +
			"metadata.fsync=perhaps --set x", nil, ""},
		"config-faults-2": {"config check --set s3.lissen=x --set log.level=loud --region US", nil, ""},
		"config-show":     {"config show --set s3.region=eu-1 --zone paris --allow-http", nil, ""},
		"config-check":    {"config check", nil, ""},
		"config-example":  {"config example", nil, ""},
		"help":            {"--help", nil, ""},
		"help-bucket":     {"help bucket", nil, ""},
		"help-replicate":  {"help bucket replicate", nil, ""},
		"help-unknown":    {"help buckets", nil, ""},
		"join-bad-token":  {"join granary-join-nonsense --zone x", nil, ""},
		"join-no-token":   {"join --zone x", nil, ""},
		"env-nothing":     {"env --data nowhere", nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			api := &fakeAPI{responses: c.answers}
			server := httptest.NewServer(api)
			defer server.Close()
			var out, errOut bytes.Buffer
			code := Main(context.Background(), Invocation{Args: strings.Fields(c.args),
				In: strings.NewReader(c.in), Out: &out,
				Err: &errOut, Env: []string{"GRANARY_ADMIN_URL=" + server.URL,
					"GRANARY_DATA_DIR=no-such-folder"}})
			got := fmt.Sprintf("$ granary %s\n%s", c.args, out.String())
			if errOut.Len() > 0 {
				got += "-- error\n" + errOut.String()
			}
			got += fmt.Sprintf("-- exit %d\n", code)
			for _, line := range api.requests {
				got += "-- asked " + line + "\n"
			}
			golden.Check(t, filepath.Join("testdata", name+".txt"),
				strings.ReplaceAll(got, server.URL, "URL"))
		})
	}
}

// TestAdminTokenRequiresTLS checks that GRANARY_ADMIN_TOKEN is sent as a bearer token, but never to a remote
// host without TLS.
func TestAdminTokenRequiresTLS(t *testing.T) {
	var got string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		got = r.Header.Get("Authorization")
		io.WriteString(w, "[]")
	}))
	defer server.Close()
	run := func(url string) (int, string) {
		var errOut bytes.Buffer
		code := Main(context.Background(), Invocation{Args: []string{"key", "list", "--admin", url},
			Out: io.Discard, Err: &errOut,
			Env: []string{"GRANARY_ADMIN_TOKEN=tok"}})
		return code, errOut.String()
	}
	if code, text := run(server.URL); code != 0 || got != "Bearer tok" {
		t.Errorf("exit %d, sent %q: %s", code, got, text)
	}
	got = ""
	if code, text := run("http://192.0.2.1:3902"); code != ExitUsage ||
		!strings.Contains(text, "without TLS") {
		t.Errorf("a token beyond loopback without TLS: exit %d: %s", code, text)
	}
	if code, _ := run("192.0.2.1:3902"); code != ExitUsage {
		t.Errorf("an address that is no URL: exit %d", code)
	}
}

func TestShellQuote(t *testing.T) {
	for in, want := range map[string]string{"a b": "'a b'", "it's $x": `'it'\''s $x'`, "": "''"} {
		if got := shellQuote(in); got != want {
			t.Errorf("shellQuote(%q) = %s, want %s", in, got, want)
		}
	}
}
