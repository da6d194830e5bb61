package cli

import (
	"fmt"
	"io"
	"net/http"
	"strings"

	"granary/core/api/admin/route"
)

// fakeAPI is an admin API that returns canned JSON responses and records the requests.
type fakeAPI struct {
	responses map[string]string // by method and path
	requests  []string
}

func (f *fakeAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	if r.Header.Get(route.CatchUpHeader) == "true" {
		body = append(body, "(after a catch-up)"...)
	}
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
"encrypted":true,"cipher":"AES-256-GCM"},
"stored":{"buckets":2,"objects":1200,"bytes":3400000000,"uploads":1,"upload_bytes":5000000},
"cluster":{"id":"00112233445566",
"founder":"aaaabbbbcccc",
"replicas":3,"min_zones":0,"partitions":256,"layout_version":2,"usable_bytes":1500000000000,
"layout_change":{"from":1,"to":2,"bytes":9000000000,"bytes_left":7200000000,"seconds_left":9000,
"parts":257,"readable":30,"retired":0,"syncing":["alpha","beta"],
"transferring":[],"fencing":["alpha"]}},
"nodes":[{"id":"aaaabbbbcccc",
"name":"alpha","address":"a:3901","zone":"paris","capacity_bytes":1000000000000,"partitions":256,"self":true,
"connected":true},{"id":"ddddeeeeffff","zone":"lyon","address":"b:3901","capacity_bytes":0,
"partitions":0,"connected":false,
"rtt_ms":12.34},{"id":"gggghhhhiiii","name":"old","removed":true,"connected":false,"capacity_bytes":0,
"partitions":0}],
"erasure_coding":{"code":"2+1","durability":"any zone may be lost","trim_blocks":3,"trim_bytes":3000000,
"trim_waiting":"waiting for beta"},
"warnings":[{"kind":"example","title":"something burns","cause":"It is hot.","remedy":"Put it out."}]}`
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
	"GET /v1/buckets": `[{"name":"photos","owner":"GKA","grants":[{"key":"GKA","read":true,"write":true,"owner":true},
{"key":"GKC","read":true}]},{"name":"other","grants":[{"key":"GKC","read":true}]}]`,
	"POST /v1/keys":                 `{"id":"GKB","name":"backup"}`,
	"POST /v1/buckets":              "{}",
	"POST /v1/buckets/docs/allow":   "{}",
	"POST /v1/buckets/photos/allow": "{}",
	"POST /v1/buckets/photos/deny":  "{}",
}

// exampleRolesFile is a roles file that describes an example cluster.
const exampleRolesFile = "../config/clusterfile/testdata/talk.toml"

// lostPages is a list of lost data with an empty page in the middle.
var lostPages = map[string]string{
	"GET /v1/lost": `{"next":"a","entries":[{"kind":"object","state":"lost","bucket":"photos","key":"a.jpg",
"version":"v1"},{"kind":"item","state":"uncertain","bucket":"notes","partition_key":"p","key":"s"}]}`,
	"GET /v1/lost?cursor=a": `{"next":"b","entries":[]}`,
	"GET /v1/lost?cursor=b": `{"entries":[{"kind":"record","state":"unavailable","key":"docs","detail":"bucket"}]}`,
}

const userWithToken = `{"id":"user/anna","created":"2026-01-02T03:04:05Z","keys":["GK1"],"tokens":["backdoor"]}`
