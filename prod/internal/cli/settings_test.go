package cli

import (
	"encoding/json"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	s3client "granary/core/s3/client"
	"granary/core/store/bucket"
	"granary/prod/internal/cli/internal/app"
	"granary/sim/testtier"
)

// testStore runs commands in this process against a server in another.
type testStore struct {
	t      *testing.T
	dir    string
	server *process
	env    []string
	in     string // standard input of every command
}

// startTestStore starts a --dev store with the access key anna.
func startTestStore(t *testing.T, flags ...string) *testStore {
	testtier.SkipSlow(t)
	s := &testStore{t: t, dir: t.TempDir()}
	s.server = startGranary(t, s.dir, append([]string{"server", "--dev", "--s3-listen", "127.0.0.1:0"}, flags...)...)
	s.server.awaitOutput(`eval "\$\(granary env\)"`)
	s.run(0, "", "key create anna")
	return s
}

// run runs a command, in which DIR stands for the test's directory, and checks its exit code and its output.
func (s *testStore) run(code int, pattern, command string) string {
	s.t.Helper()
	var out strings.Builder
	args := strings.Fields(strings.ReplaceAll(command+" --data DIR/granary-data", "DIR", s.dir))
	got := Main(s.t.Context(), Invocation{Args: args, Env: s.env, In: strings.NewReader(s.in), Out: &out, Err: &out})
	if got != code || !regexp.MustCompile(pattern).MatchString(out.String()) {
		s.t.Fatalf("granary %s: exit %d:\n%s\nwant exit %d and %q", command, got, &out, code, pattern)
	}
	return out.String()
}

// client returns an S3 client with the settings that granary env prints for anna.
func (s *testStore) client(name string) *s3client.Bucket {
	var vars map[string]string
	if err := json.Unmarshal([]byte(s.run(0, "", "env --key anna --json --show-secret")), &vars); err != nil {
		s.t.Fatal(err)
	}
	a := &app.App{}
	for name, value := range vars {
		a.Env = append(a.Env, name+"="+value)
	}
	b, err := a.NewS3Client(name, "")
	if err != nil {
		s.t.Fatal(err)
	}
	return b
}

// settingCase describes where a bucket setting can be shown and set.
type settingCase struct {
	name     string   // as in the console's "// setting:" comments
	fields   []string // of bucket.Bucket
	path     string   // of the admin operation, after the bucket's name
	commands []string // B stands for the bucket
	manifest string   // has the same effect as the commands
	info     string   // pattern for granary bucket info that matches only afterwards
	// exempt gives the reason why no command of its own and no manifest sets it, and consoleExempt the reason why
	// the console lacks it.
	exempt, consoleExempt string
}

// settingCases is in an order in which the commands can be run on one bucket.
var settingCases = []settingCase{
	{
		name:     "versioning",
		fields:   []string{"Versioning"},
		path:     "versioning",
		info:     `versioning +enabled`,
		commands: []string{"bucket versioning B --enable"},
		manifest: `versioning = true`,
	},
	{
		name:     "object-lock",
		fields:   []string{"ObjectLock"},
		path:     "object-lock",
		info:     `compliance mode for 14 days`,
		commands: []string{"bucket lock B --compliance 2w --yes"},
		manifest: `object_lock = { mode = "compliance", retention = "14d" }`,
	},
	{
		name:     "max-retention",
		fields:   []string{"MaxRetentionDays"},
		path:     "max-retention",
		info:     `retention +365 days`,
		commands: []string{"object-lock limit 1y --bucket B"},
		manifest: `max_retention = "1y"`,
	},
	{
		name:   "lifecycle",
		fields: []string{"Lifecycle"},
		path:   "lifecycle/rules",
		info: `for a/\*: objects move to GLACIER at once; ` +
			`noncurrent versions expire after 30 days; uploads are aborted after 1 day`,
		commands: []string{"bucket lifecycle B --prefix a/ --expire-noncurrent 30d",
			"bucket lifecycle B --prefix a/ --abort-uploads 1d",
			"bucket lifecycle B --prefix a/ --transition now --transition-class GLACIER --run"},
		manifest: `lifecycle = [{ prefix = "a/", expire_noncurrent = "30d", abort_uploads = "1d", ` +
			`transition = "now", transition_class = "GLACIER" }]`,
	},
	{
		name:     "policy",
		fields:   []string{"Policy"},
		path:     "public",
		info:     `anybody can read and list under web/`,
		commands: []string{"bucket public B --prefix web/ --list"},
		manifest: `public = [{ prefix = "web/", list = true }]`,
	},
	{
		name:     "acls",
		fields:   []string{"Ownership", "PublicRead"},
		path:     "acls",
		info:     `ACLs +enabled.*\n.*anonymous list`,
		commands: []string{"bucket acls B --enable --public-list"},
		manifest: "acls = true\nacl_public_list = true",
	},
	{
		name:     "website",
		fields:   []string{"Website"},
		path:     "website",
		info:     `index a.html, error page 404.html`,
		commands: []string{"bucket website B --error 404.html", "bucket website B --index a.html"},
		manifest: `website = { index = "a.html", error = "404.html" }`,
	},
	{
		name:     "cors",
		fields:   []string{"CORS"},
		path:     "cors/rules",
		info:     `CORS +GET, PUT from https://a.example`,
		commands: []string{"bucket cors B --allow https://a.example --methods get,put"},
		manifest: `cors = [{ origins = ["https://a.example"], methods = ["GET", "PUT"] }]`,
	},
	{
		name:   "notifications",
		fields: []string{"PrivateWebhooks", "NotificationRules"},
		path:   "notifications",
		info:   `notifications +a private webhook for \*.jpg.*\n +shared for \*: ObjectCreated:\*\n`,
		commands: []string{"bucket notify B http://127.0.0.1:1/token --suffix .jpg",
			"bucket notify B shared --events ObjectCreated:*"},
		manifest: `notify = [{ url = "http://127.0.0.1:1/token", suffix = ".jpg" },
			{ webhook = "shared", events = ["ObjectCreated:*"] }]`,
	},
	{
		name:     "replication",
		fields:   []string{"Replication"},
		path:     "replication",
		info:     `/mirror/, with deletions`,
		commands: []string{"bucket replicate B ENDPOINT --bucket mirror --key KEYID --deletions"},
		manifest: `replicate = { url = "ENDPOINT", bucket = "mirror", key = "KEYID", ` +
			`secret_env = "S", deletions = true }`,
	},
	{
		name:   "read-through",
		fields: []string{"Source"},
		path:   "read-through",
		exempt: "granary import sets it and removes it again, which TestImportReadThrough covers",
	},
	{
		name:          "trash",
		fields:        []string{"Trash"},
		path:          "trash",
		consoleExempt: "every new place has it",
		exempt:        "only places have it, and manifests declare none; TestTrashCommands covers its commands",
	},
	{
		name:     "quota",
		fields:   []string{"Quota"},
		path:     "quota",
		info:     `quota +7 objects, 5(\.0+)? ?G`,
		commands: []string{"bucket quota B --size 5G --objects 7"},
		manifest: `quota = { size = "5G", objects = 7 }`,
	},
	{
		name:     "consistency",
		fields:   []string{"Consistency", "HasDefaultConsistency"},
		path:     "consistency",
		info:     `consistency +read-after-write`,
		commands: []string{"bucket consistency B read-after-write"},
		manifest: `consistency = "read-after-write"`,
	},
	{
		name:     "storage-class",
		fields:   []string{"StorageClass"},
		path:     "storage-class",
		info:     `class +GLACIER_IR .full`,
		commands: []string{"bucket storage-class B glacier_ir"},
		manifest: `storage_class = "GLACIER_IR"`,
	},
	{
		name:     "offline-reads",
		fields:   []string{"OfflineReads"},
		path:     "offline-reads",
		info:     `up to 3 days`,
		commands: []string{"bucket offline-reads B --max-age 3d"},
		manifest: `offline_reads = { max_age = "3d" }`,
	},
	{
		name:     "tags",
		fields:   []string{"Tags"},
		path:     "tags",
		info:     `tags +a=1\n +b=2\n`,
		commands: []string{"bucket tags B a=1 c=3", "bucket tags B b=2 --remove c"},
		manifest: `tags = { a = "1", b = "2" }`,
	},
	{
		name:     "encryption",
		fields:   []string{"Encryption"},
		path:     "encryption",
		info:     `SSE-C +blocked`,
		commands: []string{"bucket encryption B --block-sse-c"},
		manifest: `block_sse_c = true`,
	},
}

// blockPublicCase comes last, because it hides the bucket's public ACL.
var blockPublicCase = settingCase{
	name:     "public-access-block",
	fields:   []string{"PublicAccessBlock"},
	path:     "public-access-block",
	info:     `all public access is blocked`,
	commands: []string{"bucket block-public B --enable"},
	manifest: `block_public = true`,
}

// notSettings gives the reason why each remaining field of bucket.Bucket has no settingCase.
var notSettings = map[string]string{
	"ID":                "fixed",
	"Name":              "fixed",
	"Owner":             "fixed",
	"Created":           "fixed",
	"Place":             "fixed",
	"BypassTrash":       "never stored",
	"PolicyBindings":    "derived from the policy",
	"ReservedFor":       "derived from the owner",
	"Grants":            "permissions, which have their own commands and tests",
	"MFADeleteDisabled": "it has no effect, and only records how an S3 client wrote the versioning configuration",
}

// TestEverySettingIsEverywhere fails if a field of the store's bucket has no case, no admin operation, or no form
// in the console. TestEverySettingCanBeSet runs the cases.
func TestEverySettingIsEverywhere(t *testing.T) {
	scripts, err := filepath.Glob("../../../core/api/console/static/*.js")
	if err != nil {
		t.Fatal(err)
	}
	var console string
	for _, path := range scripts {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		console += string(text)
	}
	var inConsole []string
	for _, m := range regexp.MustCompile(`// setting: (.*)`).FindAllStringSubmatch(console, -1) {
		inConsole = append(inConsole, strings.Split(m[1], ", ")...)
	}
	covered := slices.Collect(maps.Keys(notSettings))
	for _, c := range append(settingCases, blockPublicCase) {
		covered = append(covered, c.fields...)
		if !slices.ContainsFunc(admin.Operations(), func(d *route.Description) bool {
			return d.Method != http.MethodGet && d.Path == "/v1/buckets/{name}/"+c.path
		}) {
			t.Errorf("%s: the admin API cannot set it", c.name)
		}
		if c.exempt == "" && (len(c.commands) == 0 || c.manifest == "" || c.info == "") {
			t.Errorf("%s: the case needs commands, a manifest and a pattern, or the reason for an exemption", c.name)
		}
		if c.consoleExempt == "" && !slices.Contains(inConsole, c.name) {
			t.Errorf("%s: no form of the console has the comment // setting: %[1]s", c.name)
		}
	}
	for _, f := range reflect.VisibleFields(reflect.TypeFor[bucket.Bucket]()) {
		if !slices.Contains(covered, f.Name) {
			t.Errorf("bucket.Bucket.%s: add the setting to the admin API, bucket info, a command, apply and the "+
				"console, and describe it in settingCases", f.Name)
		}
	}
}

// TestEverySettingCanBeSet sets each setting with commands on one bucket, and with a manifest on another.
// Both must show it, and end up the same. Empty values in the manifest then turn off all that is reversible.
func TestEverySettingCanBeSet(t *testing.T) {
	s := startTestStore(t)
	anna := s.client("")
	s.in, s.env = anna.Secret+"\n", []string{"S=" + anna.Secret}
	s.run(0, "", "webhook set shared http://127.0.0.1:1/")
	for _, name := range []string{"by-command", "mirror"} {
		s.run(0, "owned by key anna", "bucket create --owner anna "+name)
	}
	fill := strings.NewReplacer(" B", " by-command", "ENDPOINT", anna.Endpoint, "KEYID", anna.Key).Replace
	const header = "[buckets.by-file]\nowner = 'anna'\n"
	apply := func(manifest string) {
		t.Helper()
		writeFiles(t, s.dir, map[string]string{"f.toml": manifest})
		s.run(0, "Changes applied", "apply --yes -f DIR/f.toml")
		s.run(0, "^No changes", "apply -f DIR/f.toml")
	}
	settingsOf := func(name string) string {
		_, rest, _ := strings.Cut(s.run(0, "", "bucket info "+name), "\n\n")
		return strings.ReplaceAll(rest, name, "B")
	}
	defaults, manifest := settingsOf("by-command"), header
	for _, cases := range [][]settingCase{settingCases, {blockPublicCase}} {
		for _, c := range cases {
			for _, command := range c.commands {
				s.run(0, "", fill(command))
			}
			manifest += fill(c.manifest) + "\n"
		}
		apply(manifest)
		want := settingsOf("by-command")
		if got := settingsOf("by-file"); got != want {
			t.Fatalf("the manifest gives\n%s\nbut the commands give\n%s", got, want)
		}
		for _, c := range cases {
			if info := regexp.MustCompile(c.info); c.exempt == "" &&
				(info.MatchString(defaults) || !info.MatchString(want)) {
				t.Errorf("%s: %q must match these settings, but not the defaults:\n%s", c.name, c.info, want)
			}
		}
		manifest = header
	}
	apply(header + `object_lock = {}
		max_retention = "0"
		lifecycle = []
		public = []
		block_public = false
		acls = false
		website = { enabled = false }
		cors = []
		notify = []
		replicate = {}
		quota = {}
		consistency = "monotonic"
		offline_reads = {}
		storage_class = "STANDARD"
		tags = {}
		block_sse_c = false`)
	s.run(0, "", "bucket lock mirror --no-default-retention --yes")
	if got, want := settingsOf("by-file"), settingsOf("mirror"); got != want {
		t.Errorf("the empty settings give\n%s\nwant\n%s", got, want)
	}
}

// TestCommandsKeepOtherRules checks that changing one rule keeps those that an S3 client has set.
func TestCommandsKeepOtherRules(t *testing.T) {
	s := startTestStore(t)
	s.run(0, "", "bucket create photos --owner anna")
	s.run(0, "", "webhook set shared http://127.0.0.1:1/")
	b := s.client("photos")
	before := map[string]string{
		"lifecycle": `<LifecycleConfiguration><Rule><ID>theirs</ID><Status>Enabled</Status><Filter><And><Prefix>a` +
			`</Prefix></And></Filter><Expiration><Days>9</Days></Expiration></Rule></LifecycleConfiguration>`,
		"policy": `{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",` +
			`"Resource":"arn:aws:s3:::photos/theirs/*"}]}`,
		"cors": `<CORSConfiguration><CORSRule><AllowedOrigin>https://theirs.example</AllowedOrigin>` +
			`<AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>`,
		"tagging": `<Tagging><TagSet><Tag><Key>theirs</Key><Value>1</Value></Tag></TagSet></Tagging>`,
		"website": `<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument><RoutingRules>` +
			`<RoutingRule><Redirect><HostName>theirs.example</HostName></Redirect></RoutingRule></RoutingRules>` +
			`</WebsiteConfiguration>`,
		"notification": `<NotificationConfiguration><QueueConfiguration><Id>theirs</Id><Queue>arn:aws:sqs:::shared` +
			`</Queue><Event>s3:ObjectRemoved:*</Event></QueueConfiguration></NotificationConfiguration>`,
	}
	get := func(name string) string {
		document, _, err := b.GetSubresource(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		return string(document)
	}
	for name, document := range before {
		if _, err := b.PutSubresource(t.Context(), name, []byte(document)); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		before[name] = get(name)
	}
	s.run(1, "has no lifecycle rule", "bucket lifecycle photos --id thiers --expire 5d")
	s.run(0, "", "bucket lifecycle photos --expire 5d")
	s.run(0, "under ours/, by statement 2.*\n.*under theirs/, by statement 1", "bucket public photos --prefix ours/")
	s.run(0, "anna .* write under ours/", "bucket allow photos --key anna --write --prefix ours/")
	s.run(0, "", "bucket cors photos --allow https://ours.example")
	s.run(0, "", "bucket tags photos ours=1")
	s.run(0, "", "bucket website photos --index ours.html")
	s.run(0, "", "bucket notify photos shared --prefix ours")
	for name := range before {
		if now := get(name); !strings.Contains(now, "theirs") || now == before[name] {
			t.Errorf("%s is %s; it was %s", name, now, before[name])
		}
	}
	s.run(0, "", "bucket lifecycle photos --expire 0")
	s.run(0, "", "bucket private photos --prefix ours/")
	s.run(1, "has no public prefix", "bucket private photos --prefix theirs/")
	s.run(0, "", "bucket deny photos --key anna --write --prefix ours/")
	s.run(0, "", "bucket cors photos --remove https://ours.example")
	s.run(0, "", "bucket tags photos --remove ours")
	s.run(0, "", "bucket website photos --index index.html")
	delete(before, "notification")
	for name, want := range before {
		if got := get(name); got != want {
			t.Errorf("%s is %s, want %s", name, got, want)
		}
	}
	s.run(0, "public +off", "bucket private photos")
}

// TestIrreversibleChangesNeedConfirmation checks that a refused change of object lock leaves nothing behind.
func TestIrreversibleChangesNeedConfirmation(t *testing.T) {
	s := startTestStore(t)
	s.run(0, "", "bucket create vault --owner anna")
	s.run(0, "", "object-lock limit 90d --bucket vault")
	s.run(1, "can never be disabled", "bucket lock vault --governance 1d")
	s.run(1, "exceeds the maximum", "bucket lock vault --governance 1y --yes")
	s.run(0, "versioning +off\nobject lock +off", "bucket lock vault")
	s.run(0, "versioning +enabled", "bucket lock vault --governance 1d --yes")
	s.run(0, "governance mode for 2 days", "bucket lock vault --governance 2d")
	s.run(1, "not even an operator", "bucket lock vault --compliance 2d")
	s.run(0, "", "bucket lock vault --compliance 2d --yes")
	s.run(1, "not even an operator", "bucket lock vault --compliance 3d")
	s.run(0, "compliance mode for 1 day", "bucket lock vault --compliance 1d")
	s.run(1, "cannot be suspended", "bucket versioning vault --suspend")
}

// TestOperatorS3 checks that commands reach objects without an access key, leave no key behind, are recorded in
// the audit log, need the keys scope, and are bound by object lock.
func TestOperatorS3(t *testing.T) {
	s := startTestStore(t, "--admin-listen", "127.0.0.1:0", "--set", "audit.file=audit.log")
	keys := s.run(0, "", "key list")
	writeFiles(t, s.dir, map[string]string{"files/a/1": "one", "files/a/2 +%?": "two", "files/b": "three"})
	s.run(0, "", "bucket create vault --owner anna")
	s.run(0, "", "bucket lock vault --compliance 1d --yes")
	s.run(0, "vault +3 ", "import DIR/files vault")
	s.run(0, "3 uploaded", "website publish DIR/files blog --owner anna")
	s.run(0, "owner +anna", "bucket info blog")
	s.run(1, "no such access key", "website publish DIR/files other --owner nobody")

	anna := s.client("vault")
	if _, err := anna.Put(t.Context(), "a//../3", nil, strings.NewReader("3"), 1); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"a/1", "a/1", "a/2 +%?", "a//../3", "a/never", "b"} {
		if err := anna.Delete(t.Context(), key, ""); err != nil {
			t.Fatal(err)
		}
	}
	s.run(1, "add --prefix", "object undelete vault a/")
	s.run(0, "^0 objects", "object undelete vault a/ --prefix --since 2999-01-01")
	s.run(0, "a/1\n.*\nDry run.* 3 objects", "object undelete vault a/ --prefix --dry-run")
	s.run(0, "^3 objects undeleted", "object undelete vault a/ --prefix --since 1h")
	if page, err := anna.List(t.Context(), "", ""); err != nil || len(page.Versions) != 3 {
		t.Errorf("the bucket has %v, %v; want the three objects under a/", page, err)
	}

	var status statusapi.Status
	if err := json.Unmarshal([]byte(s.run(0, "", "status --json")), &status); err != nil {
		t.Fatal(err)
	}
	useToken := func(scope string) {
		s.env = nil
		token, _, _ := strings.Cut(s.run(0, "", "token create my/"+scope+" --scope "+scope), "\n")
		s.env = []string{"GRANARY_ADMIN_URL=" + status.Console.URL, "GRANARY_ADMIN_TOKEN=" + token}
	}
	useToken("read")
	s.run(1, "requires keys", "object history vault a/1")
	useToken("keys")
	version := regexp.MustCompile(`(\S+) +latest`).FindStringSubmatch(s.run(0, "latest", "object history vault a/1"))[1]
	operator, err := (&app.App{Ctx: t.Context(), Invocation: app.Invocation{Env: s.env}}).NewS3Client("vault", "")
	if err != nil {
		t.Fatal(err)
	}
	err = operator.Delete(t.Context(), "a/1", version)
	if err == nil || !strings.Contains(err.Error(), "AccessDenied") {
		t.Errorf("deleting a locked version: %v", err)
	}
	s.run(0, "^"+regexp.QuoteMeta(keys)+"$", "key list")
	s.in = "0123456789abcdef\n"
	s.run(1, "reserved", "key import operator")
	log, err := os.ReadFile(filepath.Join(s.dir, "audit.log"))
	for _, want := range []string{`"key":"operator","verified":true,"operation":"PutObject"`,
		`"key":"operator:my%2Fkeys","verified":true,"operation":"ListObjectVersions"`} {
		if !strings.Contains(string(log), want) {
			t.Errorf("the audit log lacks %s: %v", want, err)
		}
	}
	anna.Key, anna.Secret = "operator", "authenticated by the admin API"
	if _, err := anna.List(t.Context(), "", ""); err == nil || !strings.Contains(err.Error(), "InvalidAccessKeyId") {
		t.Errorf("the operator's key at the S3 endpoint: %v", err)
	}
}
