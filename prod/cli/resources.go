package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strconv"
	"strings"

	"golang.org/x/term"

	"granary/core/api/admin"
	"granary/core/s3/lifecycle"
	"granary/prod/config"
	"granary/prod/encryption"
)

// secretMax bounds a line of standard input that holds a secret, in bytes.
const secretMax = 4 << 10

// readLine reads a line of standard input, and no more. Spaces stay: a password may begin with one.
func (a *app) readLine(what string) (string, error) {
	var line string
	var err error
	if isTerminal(a.In) {
		var typed []byte
		fmt.Fprintf(a.Err, "%s: ", what)
		typed, err = term.ReadPassword(int(a.In.(*os.File).Fd()))
		fmt.Fprintln(a.Err)
		line = string(typed)
	} else {
		for next := []byte{0}; err == nil && next[0] != '\n' && len(line) < secretMax; {
			if _, err = io.ReadFull(a.In, next); err == nil {
				line += string(next)
			}
		}
	}
	if line = strings.TrimRight(line, "\r\n"); strings.TrimSpace(line) == "" {
		if err == nil || errors.Is(err, io.EOF) {
			err = errors.New("the input is empty")
		}
		return "", usageError{fmt.Errorf("read the %s from standard input: %w", what, err)}
	}
	return line, nil
}

// readWord is readLine for what has no spaces around it.
func (a *app) readWord(what string) (string, error) {
	line, err := a.readLine(what)
	return strings.TrimSpace(line), err
}

func bucketPath(name string) string { return "/v1/buckets/" + url.PathEscape(name) }
func keyPath(id string) string      { return "/v1/keys/" + url.PathEscape(id) }

type bucketListCmd struct{}

// Run lists buckets.
func (bucketListCmd) Run(a *app) error {
	var list []admin.Bucket
	if err := a.ask("GET", "/v1/buckets", nil, &list); err != nil {
		return err
	}
	return a.print(list, func() {
		t := a.table("BUCKET", "OWNER", "CREATED", "KEYS")
		for _, b := range list {
			t.row(b.Name, b.Owner, day(b.Created), len(b.Grants))
		}
		t.end("no buckets; create one with granary bucket create NAME")
	})
}

type bucketCreateCmd struct {
	Name  string `arg:"" help:"Bucket name: 3 to 63 lowercase letters, digits, hyphens and dots."`
	Owner string `placeholder:"KEY" help:"Access key that owns the bucket (default: the only key)."`
}

// Run creates a bucket.
func (c bucketCreateCmd) Run(a *app) error {
	var b admin.Bucket
	if err := a.ask("POST", "/v1/buckets", admin.NewBucket{Name: c.Name, Owner: c.Owner}, &b); err != nil {
		return err
	}
	return a.print(b, func() { a.printf("created bucket %s, owned by key %s\n", b.Name, b.Owner) })
}

type bucketDeleteCmd struct {
	Name string `arg:"" help:"Bucket name. The bucket must be empty."`
}

// Run deletes a bucket.
func (c bucketDeleteCmd) Run(a *app) error {
	if err := a.ask("DELETE", bucketPath(c.Name), nil, nil); err != nil {
		return err
	}
	return a.print(admin.Done{}, func() { a.printf("deleted bucket %s\n", c.Name) })
}

type bucketInfoCmd struct {
	Name string `arg:"" help:"Bucket name."`
}

// Run shows a bucket.
func (c bucketInfoCmd) Run(a *app) error {
	var b admin.Bucket
	if err := a.ask("GET", bucketPath(c.Name), nil, &b); err != nil {
		return err
	}
	return a.print(b, func() { a.bucket(b) })
}

func (a *app) bucket(b admin.Bucket) {
	a.printf("bucket   %s\nid       %s\nowner    %s\ncreated  %s\nreads    %s\n", b.Name, b.ID, b.Owner,
		day(b.Created), b.Consistency)
	a.printBucketUsage(b)
	a.quota(b.Quota)
	a.printBucketLock(b)
	if s := b.ReadThrough; s != nil {
		a.printf("import   missing objects are read from %s/%s\n", s.Endpoint, s.Bucket)
	}
	if b.CopyTo != nil {
		a.printf("replica  %s/%s, see granary bucket replicate %s\n", b.CopyTo.Endpoint, b.CopyTo.Bucket,
			b.Name)
	}
	a.printf("\n")
	t := a.table("KEY", "PERMISSIONS")
	for _, g := range b.Grants {
		t.row(g.Key, permissions(g))
	}
	t.end("no key has access; see granary bucket allow")
	if len(b.Policy) > 0 {
		public := "grants no public access"
		if b.Public {
			public = "grants PUBLIC access"
		}
		a.printf("\nThe bucket policy %s; see granary bucket policy %s\n", public, b.Name)
	}
	if len(b.Rules) > 0 {
		a.printf("\n")
		a.rules(b)
	}
}

func permissions(g admin.Grant) string {
	var list []string
	for _, p := range []struct {
		name string
		has  bool
	}{{"read", g.Read}, {"write", g.Write}, {"owner", g.Owner}} {
		if p.has {
			list = append(list, p.name)
		}
	}
	if len(list) == 0 {
		return "none"
	}
	return strings.Join(list, ", ")
}

type bucketConsistencyCmd struct {
	Name  string `arg:"" help:"Bucket name."`
	Level string `arg:"" enum:"read-after-write,monotonic,eventual" help:"Consistency level: ${enum}."`
}

// Run sets the level.
func (c bucketConsistencyCmd) Run(a *app) error {
	var b admin.Bucket
	err := a.ask("PUT", bucketPath(c.Name)+"/consistency", admin.Consistency{Level: c.Level}, &b)
	if err != nil {
		return err
	}
	return a.print(b, func() { a.bucket(b) })
}

// grantFlags name a key and permissions.
type grantFlags struct {
	Name   string `arg:"" help:"Bucket name."`
	Key    string `required:"" placeholder:"KEY" help:"Access key ID or name."`
	Read   bool   `help:"Get and list objects."`
	Write  bool   `help:"Put and delete objects."`
	Owner  bool   `help:"Delete the bucket and change its permissions."`
	Prefix string `placeholder:"PREFIX" help:"Limit to this key prefix, using the bucket policy."`
}

func (g grantFlags) run(a *app, what string) error {
	if g.Prefix != "" {
		return g.folder(a, what)
	}
	var b admin.Bucket
	in := admin.Grant{Key: g.Key, Read: g.Read, Write: g.Write, Owner: g.Owner}
	if err := a.ask("POST", bucketPath(g.Name)+"/"+what, in, &b); err != nil {
		return err
	}
	return a.print(b, func() { a.bucket(b) })
}

type bucketAllowCmd struct{ grantFlags }

// Run grants permissions.
func (c bucketAllowCmd) Run(a *app) error { return c.run(a, "allow") }

type bucketDenyCmd struct{ grantFlags }

// Run removes permissions.
func (c bucketDenyCmd) Run(a *app) error { return c.run(a, "deny") }

type bucketCORSCmd struct {
	Name   string `arg:"" help:"Bucket name."`
	Set    string `xor:"change" placeholder:"FILE" help:"Set the rules from a put-bucket-cors JSON file."`
	Delete bool   `xor:"change" help:"Delete the rules."`
}

// corsFileMax bounds a file of rules, in bytes.
const corsFileMax = 1 << 20

// Run shows or sets rules.
func (c bucketCORSCmd) Run(a *app) error {
	var rules admin.CORS
	if c.Set != "" {
		f, err := os.Open(c.Set)
		if err != nil {
			return usageError{err}
		}
		defer f.Close()
		d := json.NewDecoder(io.LimitReader(f, corsFileMax))
		d.DisallowUnknownFields()
		if err := d.Decode(&rules); err != nil {
			return usageError{fmt.Errorf("file %s: %w", c.Set, err)}
		}
		if err := rules.Rules.Check(); err != nil {
			return usageError{fmt.Errorf("file %s: %w", c.Set, err)}
		}
	}
	var b admin.Bucket
	var err error
	if c.Set != "" || c.Delete {
		err = a.ask("PUT", bucketPath(c.Name)+"/cors", rules, &b)
	} else {
		err = a.ask("GET", bucketPath(c.Name), nil, &b)
	}
	if err != nil {
		return err
	}
	return a.print(b.CORS, func() { a.rules(b) })
}

type bucketLifecycleCmd struct {
	Name   string `arg:"" help:"Bucket name."`
	DryRun bool   `help:"Show how much the rules would expire today."`
}

// Run shows the lifecycle rules, or what they would delete.
func (c bucketLifecycleCmd) Run(a *app) error {
	if c.DryRun {
		return c.preview(a)
	}
	var b admin.Bucket
	if err := a.ask("GET", bucketPath(c.Name), nil, &b); err != nil {
		return err
	}
	return a.print(append(lifecycle.Rules{}, b.Lifecycle...), func() {
		t := a.table("RULE", "OBJECTS", "ACTION")
		for _, r := range b.Lifecycle {
			does := r.String()
			if r.Disabled {
				does = "disabled: " + does
			}
			t.row(r.ID, r.Filter.String(), does)
		}
		t.end("no lifecycle rules; set them with S3's PutBucketLifecycleConfiguration")
		a.printf("\nMultipart uploads that match no rule are aborted %d days after their last part.\n",
			lifecycle.UploadDays)
	})
}

// preview adds up what would go of all parts of the bucket.
func (c bucketLifecycleCmd) preview(a *app) error {
	var all admin.Expiring
	for from := ""; ; {
		var part admin.Expiring
		if err := a.ask("GET", bucketPath(c.Name)+"/lifecycle/preview?from="+from, nil, &part); err != nil {
			return err
		}
		all.Objects, all.Versions = all.Objects+part.Objects, all.Versions+part.Versions
		all.Uploads, all.Bytes = all.Uploads+part.Uploads, all.Bytes+part.Bytes
		if from = part.Next; from == "" {
			break
		}
	}
	return a.print(all, func() {
		t := a.table("WOULD EXPIRE TODAY", "AMOUNT")
		t.row("objects", strconv.FormatInt(all.Objects, 10))
		t.row("noncurrent versions and delete markers", strconv.FormatInt(all.Versions, 10))
		t.row("incomplete multipart uploads", strconv.FormatInt(all.Uploads, 10))
		t.row("space freed", approx(all.Bytes))
		t.end("")
	})
}

// rules prints the CORS rules of a bucket.
func (a *app) rules(b admin.Bucket) {
	t := a.table("ORIGINS", "METHODS", "HEADERS", "EXPOSED", "MAX AGE (S)")
	for _, r := range b.Rules {
		age := "-"
		if r.MaxAge != nil {
			age = strconv.Itoa(int(*r.MaxAge))
		}
		t.row(some(r.Origins), some(r.Methods), some(r.Headers), some(r.Expose), age)
	}
	t.end("no CORS rules: cross-origin requests are not allowed; see granary bucket cors --help")
}

func some(list []string) string { return cmp.Or(strings.Join(list, ","), "-") }

type keyListCmd struct{}

// Run lists access keys.
func (keyListCmd) Run(a *app) error {
	var list []admin.Key
	if err := a.ask("GET", "/v1/keys", nil, &list); err != nil {
		return err
	}
	return a.print(list, func() {
		t := a.table("KEY", "NAME", "CREATED", "EXPIRES", "CAN CREATE BUCKETS")
		for _, k := range list {
			t.row(k.ID, k.Name, day(k.Created), end(k.Expires), yes(k.CreateBuckets))
		}
		t.end("no access keys; create one with granary key create NAME")
	})
}

type keyCreateCmd struct {
	Name          string `arg:"" optional:"" help:"Display name."`
	CreateBuckets bool   `help:"Allow the key to create buckets."`
	Expires       span   `placeholder:"TIME" help:"Lifetime, such as 90d or 12h (default: unlimited)."`
	ShowSecret    bool   `help:"Include the secret in --json output."`

	EnableObjectLock bool `help:"Allow the key to enable object lock on buckets."`
}

// Run creates an access key.
func (c keyCreateCmd) Run(a *app) error {
	var k admin.Key
	in := admin.NewKey{Name: c.Name, CreateBuckets: c.CreateBuckets, ValidSeconds: c.Expires.seconds(),
		EnableObjectLock: c.EnableObjectLock}
	if err := a.ask("POST", "/v1/keys", in, &k); err != nil {
		return err
	}
	shown := k
	if !c.ShowSecret {
		shown.Secret = ""
	}
	return a.print(shown, func() {
		a.printf("key id   %s\nsecret   %s\n\nTo show the secret again: granary key info %s --show-secret\n",
			k.ID, k.Secret, k.ID)
		if !k.CreateBuckets {
			a.printf("To grant access to a bucket: granary bucket allow BUCKET --key %s --read --write\n", k.ID)
		}
	})
}

type keyImportCmd struct {
	ID            string `arg:"" help:"Access key ID. The secret is read from standard input."`
	Name          string `placeholder:"NAME" help:"Display name."`
	CreateBuckets bool   `help:"Allow the key to create buckets."`
	Expires       span   `placeholder:"TIME" help:"Lifetime, such as 90d (default: keep the current expiry)."`

	EnableObjectLock bool `help:"Allow the key to enable object lock on buckets."`
}

// Run imports an access key.
func (c keyImportCmd) Run(a *app) error {
	secret, err := a.readWord("secret")
	if err != nil {
		return err
	}
	var k admin.Key
	in := admin.NewKey{ID: c.ID, Secret: secret, Name: c.Name, CreateBuckets: c.CreateBuckets,
		ValidSeconds: c.Expires.seconds(), EnableObjectLock: c.EnableObjectLock}
	if err := a.ask("POST", "/v1/keys/import", in, &k); err != nil {
		return err
	}
	return a.print(k, func() { a.printf("imported key %s\n", k.ID) })
}

type keyRotateCmd struct {
	ID         string `arg:"" help:"Access key ID or name."`
	Overlap    span   `default:"24h" help:"How long the old secret remains valid (default: ${default})."`
	ShowSecret bool   `help:"Include the new secret in --json output."`
}

// Run gives an access key a new secret.
func (c keyRotateCmd) Run(a *app) error {
	var k admin.Key
	in := admin.Rotation{OverlapSeconds: c.Overlap.seconds()}
	if err := a.ask("POST", keyPath(c.ID)+"/rotate", in, &k); err != nil {
		return err
	}
	shown := k
	if !c.ShowSecret {
		shown.Secret = ""
	}
	return a.print(shown, func() {
		a.printf("key id   %s\nsecret   %s\n\n", k.ID, k.Secret)
		if k.FormerSecretUntil.IsZero() {
			a.printf("The old secret is no longer valid.\n")
			return
		}
		a.printf("The old secret expires at %s UTC. Update all clients before then.\n", day(k.FormerSecretUntil))
	})
}

type keyDeleteCmd struct {
	ID string `arg:"" help:"Access key ID or name."`
}

// Run revokes an access key.
func (c keyDeleteCmd) Run(a *app) error {
	if err := a.ask("DELETE", keyPath(c.ID), nil, nil); err != nil {
		return err
	}
	return a.print(admin.Done{}, func() { a.printf("revoked key %s and removed its permissions\n", c.ID) })
}

type keyInfoCmd struct {
	ID         string `arg:"" help:"Access key ID or name."`
	ShowSecret bool   `help:"Print the secret."`
}

// Run shows an access key.
func (c keyInfoCmd) Run(a *app) error {
	path := keyPath(c.ID)
	if c.ShowSecret {
		path += "/secret"
	}
	var k admin.Key
	if err := a.ask("GET", path, nil, &k); err != nil {
		return err
	}
	return a.print(k, func() {
		a.printf("key id          %s\nname            %s\ncreated         %s\nexpires         %s\n"+
			"create buckets  %s\n", k.ID, k.Name, day(k.Created), end(k.Expires), yes(k.CreateBuckets))
		if k.EnableObjectLock {
			a.printf("object lock     can enable\n")
		}
		if !k.FormerSecretUntil.IsZero() {
			a.printf("old secret      valid until %s\n", day(k.FormerSecretUntil))
		}
		if k.Secret != "" {
			a.printf("secret          %s\n", k.Secret)
		}
		buckets := "none"
		if len(k.Buckets) > 0 {
			buckets = strings.Join(k.Buckets, ", ")
		}
		a.printf("buckets         %s\n", buckets)
		if k.QuotaBytes > 0 {
			a.printf("quota           %s in total for the buckets it owns\n", approx(k.QuotaBytes))
		}
	})
}

type inviteCmd struct{}

// Run issues a join token.
func (inviteCmd) Run(a *app) error {
	var t admin.JoinToken
	if err := a.ask("POST", "/v1/nodes", nil, &t); err != nil {
		return err
	}
	return a.print(t, func() {
		a.onlyHere(t.Address)
		a.printf("The token can be used once, until %s. The new machine must be able to reach %s. On it, run:\n\n"+
			"  granary join %s --zone ZONE\n", t.Expires.Format("15:04 MST"), t.Address, t.Token)
	})
}

type configCheckCmd struct{ settings }

// Run checks the configuration.
func (c configCheckCmd) Run(a *app) error {
	loaded, err := a.load(c.settings)
	if err != nil {
		return err
	}
	return a.print(map[string]any{"ok": true, "file": loaded.File}, func() {
		if loaded.File == "" {
			a.printf("the configuration is valid (no file; from defaults, environment and flags)\n")
			return
		}
		a.printf("%s is valid\n", loaded.File)
	})
}

type configShowCmd struct{ settings }

// Run shows the configuration.
func (c configShowCmd) Run(a *app) error {
	loaded, err := a.load(c.settings)
	if err != nil {
		return err
	}
	return a.print(loaded.Values(), func() { a.printf("%s", loaded.Show()) })
}

type configExampleCmd struct{}

// Run prints the example.
func (configExampleCmd) Run(a *app) error {
	return a.print(map[string]string{"toml": config.Example()}, func() { a.printf("%s", config.Example()) })
}

type configKeyCmd struct{}

// Run generates a key for encryption at rest.
func (configKeyCmd) Run(a *app) error {
	key := encryption.NewSecret()
	return a.print(map[string]string{"key": key}, func() { a.printf("%s\n", key) })
}
