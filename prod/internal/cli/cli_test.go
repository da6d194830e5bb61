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
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/system/encryption"
	"granary/sim/testtier"
)

// TestConfigKey checks that the output of granary config keygen is a valid key file.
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
	testtier.SkipSlow(t)
	for name, c := range map[string]struct {
		args    string
		answers map[string]string
		in      string
	}{
		"status":         {args: "status", answers: map[string]string{"GET /v1/status": statusJSON}},
		"status-details": {args: "status --details", answers: map[string]string{"GET /v1/status": statusJSON}},
		"status-dev":     {args: "status", answers: map[string]string{"GET /v1/status": aloneJSON}},
		"status-not-ready": {
			args:    "status --ready",
			answers: map[string]string{"GET /v1/status?brief=true&probe=true": statusJSON},
		},
		"status-json": {args: "status --json", answers: map[string]string{"GET /v1/status": aloneJSON}},
		"bucket-list": {
			args: "bucket list",
			answers: map[string]string{"GET /v1/buckets": "[" + bucketJSON +
				"]"},
		},
		"disk-list": {
			args: "disk list",
			answers: map[string]string{"GET /v1/disks": `{"data_dir":"/var/lib/granary",
"metadata_bytes":16800000,"disks":[{"path":"/mnt/a","total_bytes":4000000000000,"free_bytes":900000000000,"state":"ok"},
{"path":"/mnt/b c","state":"offline","cause":"its DISK file is missing"}]}`},
		},
		"env-rclone": {
			args: "env --key me --rclone",
			answers: map[string]string{
				"GET /v1/status?brief=true": aloneJSON,
				"GET /v1/keys/me/secret":    `{"id":"GKA","secret":"s3cr3t"}`,
			},
		},
		"bucket-empty": {args: "bucket list", answers: map[string]string{"GET /v1/buckets": "[]"}},
		"clock-confirm": {
			args:    "clock confirm 2027-03-14",
			answers: map[string]string{"POST /v1/clock/confirm": `{"time":"2027-03-14T09:30:00Z"}`},
		},
		"bucket-create": {
			args:    "bucket create photos --owner GKA",
			answers: map[string]string{"POST /v1/buckets": bucketJSON},
		},
		"bucket-delete": {args: "bucket delete photos", answers: map[string]string{"DELETE /v1/buckets/photos": "{}"}},
		"bucket-info":   {args: "bucket info photos", answers: map[string]string{"GET /v1/buckets/photos": bucketJSON}},
		"bucket-info-full": {
			args:    "bucket info photos",
			answers: map[string]string{"GET /v1/buckets/photos": fullJSON},
		},
		"bucket-info-unknown": {
			args:    "bucket info photos",
			answers: map[string]string{"GET /v1/buckets/photos": unknownJSON},
		},
		"bucket-quota": {
			args:    "bucket quota photos",
			answers: map[string]string{"GET /v1/buckets/photos": bucketJSON},
		},
		"bucket-quota-set": {
			args:    "bucket quota photos --size 100G --objects 1000000",
			answers: map[string]string{"PUT /v1/buckets/photos/quota": fullJSON},
		},
		"bucket-quota-remove": {
			args:    "bucket quota photos --size 0",
			answers: map[string]string{"PUT /v1/buckets/photos/quota": bucketJSON},
		},
		"bucket-replicate": {
			args:    "bucket replicate photos",
			answers: map[string]string{"GET /v1/buckets/photos/replication": copyJSON},
		},
		"bucket-replicate-done": {
			args: "bucket replicate photos",
			answers: map[string]string{"GET /v1/buckets/photos/replication": `{
"endpoint":"https://s3.example.org","bucket":"photos","key":"GKX","deletions":true,
"state":{"pending":0,"lag_seconds":0,"pending_keys":[]}}`},
		},
		"bucket-replicate-none": {
			args:    "bucket replicate photos",
			answers: map[string]string{"GET /v1/buckets/photos/replication": "{}"},
		},
		"bucket-replicate-set": {
			args: "bucket replicate photos https://s3.example.org --key GK --region eu --prefix p",
			answers: map[string]string{"PUT /v1/buckets/photos/replication": `{"endpoint":"https://s3.example.org",
"bucket":"photos","region":"eu","key":"GK","prefix":"p"}`},
			in: "secret\n",
		},
		"bucket-replicate-url": {args: "bucket replicate photos --allow-dot-segments"},
		"bucket-replicate-key": {args: "bucket replicate photos https://s3.example.org"},
		"bucket-replicate-off": {
			args:    "bucket replicate photos --disable",
			answers: map[string]string{"DELETE /v1/buckets/photos/replication": "{}"},
		},
		"bucket-quota-bad": {args: "bucket quota photos --size much"},
		"bucket-notify": {
			args: "bucket notify photos",
			answers: map[string]string{
				"GET /v1/buckets/photos/notifications": `{"destinations":[{"url":"https://example.org/hook",` +
					`"rules":[{"events":["Object*"],"suffix":".jpg"}],"state":{"pending":3,` +
					`"oldest":"2026-03-04T05:06:07Z","dropped":2,"error":"it answers 503 Service Unavailable"}},` +
					`{"webhook":"index","rules":[{"id":"new","events":["ObjectCreated:*"]}],"state":{}}]}`},
		},
		"bucket-notify-remove": {
			args:    "bucket notify photos index --disable",
			answers: map[string]string{"POST /v1/buckets/photos/notifications/remove": `{}`},
		},
		"webhook-set": {
			args: "webhook set index https://example.org/hook --buckets app-*",
			answers: map[string]string{
				"PUT /v1/webhooks/index": `{"arn":"arn:aws:sqs:::index","url":"https://example.org/hook",` +
					`"buckets":["app-*"],"secret":"s3cr3t"}`},
		},
		"webhook-list": {
			args: "webhook list",
			answers: map[string]string{"GET /v1/webhooks": `[{"name":"index",` +
				`"arn":"arn:aws:sqs:::index","url":"https://example.org/hook","used_by":["photos"]}]`},
		},
		"webhook-delete": {
			args:    "webhook delete index",
			answers: map[string]string{"DELETE /v1/webhooks/index": `{"used_by":["photos"]}`},
		},
		"bucket-notify-none": {
			args: "bucket notify photos",
			answers: map[string]string{
				"GET /v1/buckets/photos/notifications": `{}`},
		},
		"bucket-notify-set": {
			args: "bucket notify photos https://example.org/hook --events " +
				"ObjectCreated:*,ObjectTagging:*",
			answers: map[string]string{
				"PUT /v1/buckets/photos/notifications": `{"url":"https://example.org/hook",` +
					`"rules":[{"events":["ObjectCreated:*","ObjectTagging:*"]}],"secret":"s3cr3t"}`},
		},
		"bucket-notify-off": {
			args:    "bucket notify photos --disable",
			answers: map[string]string{"DELETE /v1/buckets/photos/notifications": `{}`},
		},
		"key-quota": {
			args: "key quota GKA 1.5T",
			answers: map[string]string{"PUT /v1/keys/GKA/quota": `{"id":"GKA",
"quota_bytes":1500000000000}`},
		},
		"bucket-allow": {
			args: "bucket allow photos --key GKB --read",
			answers: map[string]string{
				"POST /v1/buckets/photos/allow": bucketJSON},
		},
		"bucket-deny": {
			args: "bucket deny photos --key GKB --write --owner",
			answers: map[string]string{
				"POST /v1/buckets/photos/deny": bucketJSON},
		},
		"bucket-cors": {args: "bucket cors photos", answers: map[string]string{"GET /v1/buckets/photos": corsJSON}},
		"bucket-lifecycle": {
			args:    "bucket lifecycle photos",
			answers: map[string]string{"GET /v1/buckets/photos": lifecycleJSON},
		},
		"bucket-lifecycle-none": {
			args:    "bucket lifecycle photos",
			answers: map[string]string{"GET /v1/buckets/photos": bucketJSON},
		},
		"bucket-lifecycle-dry-run": {
			args: "bucket lifecycle photos --dry-run",
			answers: map[string]string{
				"GET /v1/buckets/photos/lifecycle/preview": `{"objects":12,"versions":1,"uploads":0,` +
					`"bytes":1073741824,"next":"00ab"}`,
				"GET /v1/buckets/photos/lifecycle/preview?cursor=00ab": `{"objects":1,"versions":0,"uploads":2,` +
					`"bytes":1073741824}`,
			},
		},
		"bucket-cors-none": {
			args:    "bucket cors photos",
			answers: map[string]string{"GET /v1/buckets/photos": bucketJSON},
		},
		"bucket-consistency": {
			args: "bucket consistency photos monotonic",
			answers: map[string]string{
				"PUT /v1/buckets/photos/consistency": bucketJSON},
		},
		"bucket-offline-reads": {
			args: "bucket offline-reads photos --max-age 3d",
			answers: map[string]string{
				"PUT /v1/buckets/photos/offline-reads": `{"name":"photos",
"offline_reads":{"max_age_seconds":259200}}`},
		},
		"bucket-offline-reads-off": {
			args: "bucket offline-reads photos --disable",
			answers: map[string]string{
				"PUT /v1/buckets/photos/offline-reads": bucketJSON},
		},
		"bucket-offline-reads-listings": {args: "bucket offline-reads photos --listings"},
		"bucket-consistency-bad":        {args: "bucket consistency photos strong"},
		"bucket-cors-set": {
			args:    "bucket cors photos --set testdata/cors.json --json",
			answers: map[string]string{"PUT /v1/buckets/photos/cors": corsJSON},
		},
		"bucket-cors-bad": {args: "bucket cors photos --set testdata/cors-bad.json"},
		"bucket-cors-delete": {
			args:    "bucket cors photos --delete",
			answers: map[string]string{"PUT /v1/buckets/photos/cors": bucketJSON},
		},
		"bucket-allow-prefix": {
			args: "bucket allow photos --key ben --read --write --prefix home/",
			answers: map[string]string{"POST /v1/buckets/photos/allow": `{"prefix_grants":[{"key":"GKB",
"key_name":"ben","read":true,"write":true,"prefix":"home/"}]}`},
		},
		"bucket-public": {
			args: "bucket public photos --list",
			answers: map[string]string{
				"POST /v1/buckets/photos/public": `{"public_access":[{"allowed":["list"],"conditional":["read"],
"rules":["statement 1 of the policy"]},{"prefix":"drafts/"}]}`},
		},
		"bucket-private": {
			args: "bucket private photos",
			answers: map[string]string{
				"POST /v1/buckets/photos/private": bucketJSON},
		},
		"bucket-acls": {
			args: "bucket acls photos --enable --yes",
			answers: map[string]string{
				"PUT /v1/buckets/photos/acls": `{"name":"photos","acls":true,"public_list":true}`},
		},
		"bucket-policy": {
			args:    "bucket policy photos",
			answers: map[string]string{"GET /v1/buckets/photos": policyJSON},
		},
		"bucket-policy-none": {
			args:    "bucket policy photos",
			answers: map[string]string{"GET /v1/buckets/photos": bucketJSON},
		},
		"bucket-policy-set": {
			args:    "bucket policy photos --set testdata/policy.json",
			answers: map[string]string{"PUT /v1/buckets/photos/policy": policyJSON},
		},
		"bucket-policy-bad": {args: "bucket policy other --set testdata/policy.json"},
		"bucket-policy-delete": {
			args:    "bucket policy photos --delete",
			answers: map[string]string{"PUT /v1/buckets/photos/policy": bucketJSON},
		},
		"access-explain": {
			args: "access explain GKB s3:GetObject photos/a/b",
			answers: map[string]string{
				"POST /v1/buckets/photos/explain": `{"allowed":true,"rule":"the read permission of key GKB"}`},
		},
		"access-explain-version": {
			args: "access explain GKB s3:GetObject photos/a",
			answers: map[string]string{
				"POST /v1/buckets/photos/explain": `{"allowed":false,"rule":"statement 1 of the policy denies it",
				"warning":"the same request with a version id is allowed"}`},
		},
		"access-explain-no": {
			args: "access explain - s3:ListBucket photos --prefix web/ --from 192.0.2.7",
			answers: map[string]string{"POST /v1/buckets/photos/explain": `{"allowed":false,
"rule":"no grant and no statement of the policy allows it"}`},
		},
		"bucket-info-cors": {
			args:    "bucket info photos",
			answers: map[string]string{"GET /v1/buckets/photos": corsJSON},
		},
		"bucket-escaped": {args: "bucket info a/../b?c"},
		"apply":          {args: "apply -f testdata/apply.toml", answers: applyResponses},
		"apply-yes":      {args: "apply -f testdata/apply.toml --yes", answers: applyResponses},
		"apply-json":     {args: "apply -f testdata/apply.toml --json", answers: applyResponses},
		"end-sessions": {
			args: "access end-sessions",
			answers: map[string]string{
				"GET /v1/identities?kind=user": `[{"id":"user/anna"},{"id":"user/ben"}]`,
				"GET /v1/identities?kind=role": `[]`,
				"GET /v1/identities?kind=link": `[]`,
			},
		},
		"apply-same": {
			args: "apply -f testdata/apply.toml",
			answers: map[string]string{
				"GET /v1/keys": `[{"id":"GKA","name":"anna","create_buckets":true},{"id":"GKB","name":"backup"}]`,
				"GET /v1/buckets": `[{"name":"docs","owner":"GKA","grants":[
{"key":"GKA","read":true,"write":true,"owner":true},{"key":"GKB","read":true}]},{"name":"photos","owner":"GKA",
"grants":[{"key":"GKA","read":true,"write":true,"owner":true},{"key":"GKB","read":true,"write":true}]}]`,
			},
		},
		"apply-bad": {
			args: "apply -f testdata/apply.toml",
			answers: map[string]string{
				"GET /v1/keys": `[{"id":"GKA","name":"anna"},{"id":"GKB","name":"backup"},
{"id":"GKC","name":"backup"}]`,
				"GET /v1/buckets": "[]",
			},
		},
		"apply-faulty":    {args: "apply -f testdata/apply-unknown.toml"},
		"key-list":        {args: "key list", answers: map[string]string{"GET /v1/keys": "[" + keyJSON + "]"}},
		"key-create":      {args: "key create ci", answers: map[string]string{"POST /v1/keys": secretJSON}},
		"key-create-json": {args: "key create ci --json", answers: map[string]string{"POST /v1/keys": secretJSON}},
		"key-create-secret": {
			args:    "key create ci --json --show-secret",
			answers: map[string]string{"POST /v1/keys": secretJSON},
		},
		"key-import": {
			args:    "key import GKA --name ci --create-buckets",
			answers: map[string]string{"POST /v1/keys/import": keyJSON},
			in:      "the secret on stdin\n",
		},
		"key-create-lock": {
			args:    "key create ci --enable-object-lock",
			answers: map[string]string{"POST /v1/keys": secretJSON},
		},
		"object-lock-status": {
			args: "object-lock status",
			answers: map[string]string{"GET /v1/object-lock": `{
"max_retention_days":400,"delay_seconds":86400,"requests":[{"id":"0123456789ab","token":"ci",
"operation":"invite a machine","not_before":"2026-03-05T05:06:07Z","expires":"2026-03-12T05:06:07Z"}]}`},
		},
		"object-lock-cancel": {
			args:    "object-lock cancel 0123456789ab",
			answers: map[string]string{"DELETE /v1/object-lock/requests/0123456789ab": "{}"},
		},
		"object-lock-max": {
			args:    "object-lock limit 400",
			answers: map[string]string{"PUT /v1/object-lock": `{"max_retention_days":400}`},
		},
		"object-lock-max-bucket": {
			args: "object-lock limit 90 --bucket vault",
			answers: map[string]string{
				"PUT /v1/buckets/vault/max-retention": `{"name":"vault","max_retention_days":90}`},
		},

		"key-import-empty": {args: "key import GKA", in: "\n"},
		"key-delete": {
			args: "key delete GKA",
			answers: map[string]string{
				"GET /v1/keys/GKA":    `{"settings_to_review":[{"bucket":"photos","settings":["policy","website"]}]}`,
				"DELETE /v1/keys/GKA": "{}",
			},
		},
		"key-delete-unlisted": {args: "key delete GKA", answers: map[string]string{"DELETE /v1/keys/GKA": "{}"}},
		"key-info":            {args: "key info GKA", answers: map[string]string{"GET /v1/keys/GKA": keyJSON}},
		"key-info-secret": {
			args:    "key info GKA --show-secret",
			answers: map[string]string{"GET /v1/keys/GKA/secret": secretJSON},
		},
		"key-create-expires": {
			args: "key create ci --expires 90d",
			answers: map[string]string{
				"POST /v1/keys": `{"id":"GKA","name":"ci","secret":"s3cr3t","expires":"2026-04-01T12:00:00Z"}`,
			},
		},
		"key-create-expires-bad": {args: "key create ci --expires soon"},
		"key-rotate": {
			args:    "key rotate GKA --overlap 24h",
			answers: map[string]string{"POST /v1/keys/GKA/rotate": rotatedJSON},
		},
		"key-rotate-without-overlap": {args: "key rotate GKA"},
		"key-rotate-at-once": {
			args:    "key rotate GKA --overlap 0s",
			answers: map[string]string{"POST /v1/keys/GKA/rotate": secretJSON, "GET /v1/keys/GKA": keyJSON},
		},
		"key-info-rotated": {args: "key info GKA", answers: map[string]string{"GET /v1/keys/GKA": rotatedJSON}},
		"console": {
			args:    "console",
			answers: map[string]string{"POST /v1/sign-in-links": `{"url":"http://127.0.0.1:3903/#sign-in?code=C"}`},
		},
		"user-info": {
			args:    "user info anna",
			answers: map[string]string{"GET /v1/identities/user%2Fanna": userWithToken},
		},
		"user-sign-out": {
			args: "user sign-out anna",
			answers: map[string]string{
				"POST /v1/identities/user%2Fanna/sign-out": "{}",
				"GET /v1/identities/user%2Fanna":           userWithToken,
			},
		},
		"console-sign-out": {args: "console --sign-out", answers: map[string]string{"DELETE /v1/sessions": "{}"}},
		"traffic": {
			args:    "traffic",
			answers: map[string]string{"GET /v1/traffic": `[{"requests":3,"denied":1,"sent_bytes":2000},{}]`},
		},
		"denied-requests": {
			args: "denied-requests",
			answers: map[string]string{"GET /v1/denied-requests": `[{"client_address":"192.0.2.1:9","key":"GKA",
			"operation":"GetObject","bucket":"b","object":"a\nb","status":403,"error":"AccessDenied"}]`},
		},
		"token-create": {
			args:    "token create monitor --scope metrics --expires 12h",
			answers: map[string]string{"POST /v1/tokens": apiTokenJSON},
		},
		"token-create-scope": {args: "token create monitor --scope root"},
		"token-list": {
			args:    "token list",
			answers: map[string]string{"GET /v1/tokens": "[" + apiTokenJSON + "]"},
		},
		"token-list-none": {args: "token list", answers: map[string]string{"GET /v1/tokens": "[]"}},
		"token-delete":    {args: "token delete a/b", answers: map[string]string{"DELETE /v1/tokens/a%2Fb": "{}"}},
		"layout-show":     {args: "layout show", answers: map[string]string{"GET /v1/layout": layoutJSON}},
		"layout-none":     {args: "layout show", answers: map[string]string{"GET /v1/layout": noLayoutJSON}},
		"layout-assign": {
			args: "layout assign alpha --zone nice --capacity 1.5T --tag ssd",
			answers: map[string]string{
				"POST /v1/layout/assign": layoutJSON},
		},
		"layout-assign-bad": {args: "layout assign alpha --capacity lots"},
		"layout-apply": {
			args: "layout apply --version 3",
			answers: map[string]string{
				"POST /v1/layout/apply": `{"version":3}`},
		},
		"layout-apply-nothing": {
			args: "layout apply",
			answers: map[string]string{
				"POST /v1/layout/apply": `{"version":3,"unchanged":true}`},
		},
		"layout-apply-confirm": {
			args: "layout apply --confirm usable_capacity_reduced,idle_node",
			answers: map[string]string{
				"POST /v1/layout/apply": `{"version":3}`},
		},
		"layout-apply-refused": {args: "layout apply --yes --json"},
		"layout-plan": {
			args: "layout plan --bandwidth 100M",
			answers: map[string]string{
				"GET /v1/layout/plan?bandwidth=100000000": planJSON},
		},
		"layout-plan-details": {
			args:    "layout plan --details",
			answers: map[string]string{"GET /v1/layout/plan": planJSON},
		},
		"layout-plan-refused": {
			args: "layout plan",
			answers: map[string]string{
				"GET /v1/layout/plan": refusedPlanJSON},
		},
		"layout-plan-nothing": {
			args: "layout plan",
			answers: map[string]string{
				"GET /v1/layout/plan": `{"unchanged":true,"survives":"any zone"}`},
		},
		"layout-plan-bad": {args: "layout plan --bandwidth fast"},
		"layout-explain": {
			args: "layout explain",
			answers: map[string]string{
				"GET /v1/layout/explain": `{"text":"The layout holds 1 TB.\n"}`},
		},
		"layout-explain-node": {
			args: "layout explain a/b",
			answers: map[string]string{
				"GET /v1/layout/explain/a%2Fb": `{"text":"It limits.\n"}`},
		},
		"layout-simulate-server": {
			args: "layout simulate --remove alpha --add new:lyon:5T --resize b:c:1T " +
				"--staged --tolerance 1% --bandwidth 1M",
			answers: map[string]string{
				"POST /v1/layout/simulate": `{"report":` + planJSON + `}`},
		},
		"layout-simulate": {args: "layout simulate --roles " + exampleRolesFile},
		"layout-simulate-change": {args: "layout simulate --roles " + exampleRolesFile + " --resize courgette:10T " +
			"--remove celeri --add persil:neptune:1.5T --min-zones 2"},
		"layout-simulate-refused":      {args: "layout simulate --remove io --roles " + exampleRolesFile},
		"layout-simulate-refused-json": {args: "layout simulate --json --replicas 8 --roles " + exampleRolesFile},
		"layout-simulate-absent":       {args: "layout simulate --remove x --roles " + exampleRolesFile},
		"layout-simulate-twice":        {args: "layout simulate --add io:x:1T --roles " + exampleRolesFile},
		"layout-simulate-add":          {args: "layout simulate --add persil:10T"},
		"layout-simulate-resize":       {args: "layout simulate --resize io:lots"},
		"layout-simulate-no-file":      {args: "layout simulate --roles nowhere.toml"},
		"layout-simulate-bad-file":     {args: "layout simulate --roles testdata/faulty.toml"},
		"layout-simulate-previous": {args: "layout simulate --roles " + exampleRolesFile + " --previous " +
			exampleRolesFile},
		"layout-simulate-both": {args: "layout simulate --staged --roles " + exampleRolesFile},
		"layout-capacity-plan": {args: "layout capacity-plan --to 25T --price neptune=1,jupiter=2.5 --price atuin=1 " +
			"--roles " + exampleRolesFile},
		"layout-capacity-plan-new": {args: "layout capacity-plan --to 20T --price neptune=3,pluto=1 " +
			"--new-node pluto=1 --max-node-capacity 25T --unit 1T --roles " + exampleRolesFile},
		"layout-capacity-plan-nothing": {args: "layout capacity-plan --to 1T --price neptune=1 --roles " +
			exampleRolesFile},
		"layout-capacity-plan-price": {args: "layout capacity-plan --to 25T --price neptune=-1 --roles " +
			exampleRolesFile},
		"layout-capacity-plan-to":   {args: "layout capacity-plan --to much --price neptune=1"},
		"layout-capacity-plan-none": {args: "layout capacity-plan --to 25T"},
		"layout-capacity-plan-server": {
			args: "layout capacity-plan --to 25T --price neptune=1 --staged " +
				"--max-node-capacity 8T --new-node x=2",
			answers: map[string]string{
				"POST /v1/layout/capacity-plan": `{"before_bytes":30000000000000,"items":[]}`},
		},
		"layout-rebalance": {
			args: "layout rebalance --budget 500G --confirm usable_capacity_reduced",
			answers: map[string]string{
				"POST /v1/layout/rebalance": `{"version":3,"report":` + planJSON + `}`},
		},
		"layout-rebalance-dry": {
			args: "layout rebalance --budget 1T --dry-run",
			answers: map[string]string{
				"POST /v1/layout/rebalance": `{"version":3,"report":` + planJSON + `}`},
		},
		"layout-rebalance-nothing": {
			args: "layout rebalance --budget 1T",
			answers: map[string]string{
				"POST /v1/layout/rebalance": `{"version":2,"unchanged":true}`},
		},
		"layout-rebalance-bad":  {args: "layout rebalance --budget much"},
		"layout-rebalance-none": {args: "layout rebalance"},
		"layout-params-regions": {
			args: "layout params --min-regions 2",
			answers: map[string]string{
				"POST /v1/layout/params": `{"version":2,"replicas":3,"min_regions":2,"partitions":8}`},
		},
		"layout-remove": {
			args: "layout remove alpha",
			answers: map[string]string{
				"POST /v1/layout/remove": layoutJSON},
		},
		"layout-params": {
			args: "layout params --min-zones 0 --partitions 512 --tolerance 1.5%",
			answers: map[string]string{
				"POST /v1/layout/params": layoutJSON},
		},
		"layout-params-none": {args: "layout params"},
		"layout-params-bad":  {args: "layout params --tolerance 2"},
		"layout-revert": {
			args: "layout revert",
			answers: map[string]string{
				"POST /v1/layout/revert": revertedJSON},
		},
		"layout-revert-to": {
			args: "layout revert --to 1 --json",
			answers: map[string]string{
				"POST /v1/layout/revert": revertedJSON},
		},
		"layout-history": {
			args: "layout history",
			answers: map[string]string{
				"GET /v1/layout/history": historyJSON},
		},
		"layout-history-none": {args: "layout history", answers: map[string]string{"GET /v1/layout/history": "[]"}},
		"node-list":           {args: "node list", answers: map[string]string{"GET /v1/nodes": "[]"}},
		"gc-now": {
			args:    "gc --now --yes",
			answers: map[string]string{"POST /v1/gc": "{}"},
			in:      `{"yes":true}`,
		},
		"lost-list":      {args: "lost list", answers: lostPages},
		"lost-list-json": {args: "lost list --json", answers: lostPages},
		"lost-discard-kept": {
			args:    "lost discard --yes",
			answers: map[string]string{"POST /v1/lost/discard": `{"discarded":2,"kept":1}`},
		},
		"node-ok-to-stop": {
			args: "node ok-to-stop",
			answers: map[string]string{
				"POST /v1/stop-permits": `{"ok_to_stop":true,"nodes":["alpha"]}`},
		},
		"node-ok-to-stop-no": {
			args: "node ok-to-stop alpha",
			answers: map[string]string{
				"POST /v1/stop-permits?node=alpha": `{"nodes":["alpha"],"impact":"writes",
"until":"beta is up"}`},
		},
		"node-ok-to-stop-never": {
			args: "node ok-to-stop --zone paris --json",
			answers: map[string]string{
				"POST /v1/stop-permits?zone=paris": `{"nodes":["alpha","beta"],"impact":"everything"}`},
		},
		"node-connect": {
			args:    "node connect old 192.0.2.7",
			answers: map[string]string{"POST /v1/nodes/old/connect": `{"advertised":"192.0.2.1:3901"}`},
			in:      `{"address":"192.0.2.7:3901"}`,
		},
		"node-accept-loss": {
			args:    "node accept-loss old --yes",
			answers: map[string]string{"POST /v1/nodes/old/accept-loss": "{}"},
			in:      `{"yes":true}`,
		},
		"node-merge-replicas": {
			args:    "node merge-replicas --yes --skip-snapshot",
			answers: map[string]string{"POST /v1/merge": `{"started":true}`},
			in:      `{"yes":true,"skip_snapshot":true}`,
		},
		"lost-blocks": {
			args: "lost blocks",
			answers: map[string]string{
				"GET /v1/blocks/lost": lostJSON,
				"GET /v1/blocks/lost?cursor=00aa": `{"blocks":[{"block":"00bb","marked_lost":true,"objects":[
{"bucket":"photos","key":"b\n","part":7}]}]}`,
			},
		},
		"lost-blocks-none": {
			args: "lost blocks",
			answers: map[string]string{"GET /v1/blocks/lost": `{"blocks":[],
"unreachable":[{"id":"bb","name":"beta","error":"offline"}]}`},
		},
		"lost-mark-which": {args: "lost mark --yes"},
		"lost-mark": {
			args: "lost mark --all --yes",
			answers: map[string]string{
				"GET /v1/blocks/lost":             lostJSON,
				"GET /v1/blocks/lost?cursor=00aa": `{"blocks":[]}`,
				"POST /v1/blocks/mark-lost": `{"marked_lost":["00aa"],"refused":[{"block":"00cc",
"reason":"beta (zone lyon) has it"}]}`,
			},
		},
		"node-remove-now": {
			args: "node remove --now old",
			answers: map[string]string{
				"POST /v1/nodes/old/remove-now": `{"not_notified":[],"layout_version":7}`},
		},
		"node-remove-now-waits": {
			args: "node remove old --now",
			answers: map[string]string{
				"POST /v1/nodes/old/remove-now": `{"not_notified":["a","b"],"layout_version":7,
"delay_reason":"too few"}`},
		},
		"node-remove": {args: "node remove old", answers: map[string]string{"DELETE /v1/nodes/old": "{}"}},
		"node-invite": {
			args:    "node invite",
			answers: map[string]string{"POST /v1/nodes": tokenJSON, "GET /v1/nodes": `[{"id":"a"}]`},
		},
		"node-invite-encrypted": {
			args:    "node invite",
			answers: map[string]string{"POST /v1/nodes": tokenJSON, "GET /v1/nodes": `[{"id":"a","encrypted":true}]`},
		},
		"refused":         {args: "bucket info photos"},
		"refused-json":    {args: "bucket info photos --json"},
		"another-program": {args: "status", answers: map[string]string{"GET /v1/status": "<html>"}},
		"unknown-command": {args: "buckets list"},
		"unknown-flag":    {args: "status --jsn"},
		"config-faults": {args: "config check --set s3.lissen=x --set log.level=loud --set " +
			"metadata.fsync=perhaps --set x"},
		"config-faults-2":  {args: "config check --set s3.lissen=x --set log.level=loud --region US"},
		"config-show":      {args: "config show --set s3.region=eu-1 --zone paris --allow-http"},
		"config-check":     {args: "config check"},
		"config-example":   {args: "config example"},
		"help":             {args: "--help"},
		"help-all":         {args: "help --all"},
		"help-scrub":       {args: "help scrub"},
		"usage-argument":   {args: "bucket add"},
		"usage-subcommand": {args: "key revoke app"},
		"restore":          {args: "undelete photos/cat.jpg --at 1d"},
		"help-bucket":      {args: "help bucket"},
		"help-replicate":   {args: "help bucket replicate"},
		"help-unknown":     {args: "help buckets"},
		"join-bad-token":   {args: "join granary-join-nonsense --zone x"},
		"join-no-token":    {args: "join --zone x"},
		"env-nothing":      {args: "env --data nowhere"},
	} {
		t.Run(name, func(t *testing.T) {
			api := &fakeAPI{responses: c.answers}
			server := httptest.NewServer(api)
			defer server.Close()
			var out, errOut bytes.Buffer
			code := Main(context.Background(), Invocation{
				Args: strings.Fields(c.args),
				In:   strings.NewReader(c.in),
				Out:  &out,
				Err:  &errOut,
				Env: []string{"GRANARY_ADMIN_URL=" + server.URL,
					"GRANARY_DATA_DIR=no-such-folder"},
			})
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
		code := Main(context.Background(), Invocation{
			Args: []string{"key", "list", "--admin", url},
			Out:  io.Discard,
			Err:  &errOut,
			Env:  []string{"GRANARY_ADMIN_TOKEN=tok"},
		})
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
		if got := display.ShellQuote(in); got != want {
			t.Errorf("shellQuote(%q) = %s, want %s", in, got, want)
		}
	}
}
