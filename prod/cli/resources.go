package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/route"
	"granary/prod/config"
	"granary/prod/daemon"
	"granary/prod/internal/encryption"
)

// maxSecretSize is the maximum length in bytes of a secret read from standard input.
const maxSecretSize = 4 << 10

// readSecretLine reads exactly one line from standard input, without echo on a terminal. It does not read ahead, so
// later prompts can share a pipe. Spaces are preserved, because a password may start with one.
func (a *app) readSecretLine(prompt string) (string, error) {
	var line string
	var err error
	if isTerminal(a.In) {
		var typed []byte
		fmt.Fprintf(a.Err, "%s: ", prompt)
		typed, err = term.ReadPassword(int(a.In.(*os.File).Fd()))
		fmt.Fprintln(a.Err)
		line = string(typed)
	} else {
		for next := []byte{0}; err == nil && next[0] != '\n' && len(line) < maxSecretSize; {
			if _, err = io.ReadFull(a.In, next); err == nil {
				line += string(next)
			}
		}
	}
	if line = strings.TrimRight(line, "\r\n"); strings.TrimSpace(line) == "" {
		if err == nil || errors.Is(err, io.EOF) {
			err = errors.New("the input is empty")
		}
		return "", usageError{fmt.Errorf("read the %s from standard input: %w", prompt, err)}
	}
	return line, nil
}

// readTrimmedSecret is like readSecretLine, but trims surrounding whitespace.
func (a *app) readTrimmedSecret(prompt string) (string, error) {
	line, err := a.readSecretLine(prompt)
	return strings.TrimSpace(line), err
}

type bucketListCmd struct{}

// Run lists buckets.
func (bucketListCmd) Run(a *app) error {
	return callAndPrint(a, admin.ListBuckets, nil, func(list []bucketapi.Bucket) {
		t := a.newTable("BUCKET", "OWNER", "CREATED", "KEYS")
		for _, b := range list {
			t.addRow(b.Name, formatKey(b.OwnerName, b.Owner), formatTime(b.Created), len(b.Grants))
		}
		t.flush("no buckets; create one with granary bucket create NAME")
	})
}

type bucketCreateCmd struct {
	Name  string `arg:"" help:"Bucket name: 3 to 63 lowercase letters, digits, hyphens and dots."`
	Owner string `placeholder:"KEY" help:"Access key that owns the bucket (default: the only key)."`
}

// Run creates a bucket.
func (c bucketCreateCmd) Run(a *app) error {
	in := bucketapi.CreateBucketRequest{Name: c.Name, Owner: c.Owner}
	return callAndPrint(a, admin.CreateBucket, in, func(b bucketapi.Bucket) {
		a.printf("created bucket %s, owned by key %s\n", b.Name, formatKey(b.OwnerName, b.Owner))
	})
}

type bucketDeleteCmd struct {
	Name string `arg:"" help:"Bucket name. The bucket must be empty."`
}

// Run deletes a bucket.
func (c bucketDeleteCmd) Run(a *app) error {
	return callAndPrintSuccess(a, admin.DeleteBucket.For(c.Name), nil, "deleted bucket %s\n", c.Name)
}

type bucketInfoCmd struct {
	Name string `arg:"" help:"Bucket name."`
}

// Run shows a bucket's settings, usage and permissions.
func (c bucketInfoCmd) Run(a *app) error {
	return callAndPrint(a, admin.GetBucket.For(c.Name), nil, a.printBucket)
}

func formatPermissions(g bucketapi.Grant) string {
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

// Run sets a bucket's read consistency level.
func (c bucketConsistencyCmd) Run(a *app) error {
	return changeSettings(a, admin.SetConsistency.For(c.Name), bucketapi.SetConsistencyRequest{Level: c.Level},
		consistencyView)
}

// grantFlags holds the bucket, access key and permissions for bucket allow and bucket deny.
type grantFlags struct {
	Name   string `arg:"" help:"Bucket name."`
	Key    string `required:"" placeholder:"KEY" help:"Access key ID or name."`
	Read   bool   `help:"Get and list objects."`
	Write  bool   `help:"Put and delete objects."`
	Owner  bool   `help:"Delete the bucket and change its permissions."`
	Prefix string `placeholder:"PREFIX" help:"Limit to this key prefix, using the bucket policy."`

	DeleteVersions bool `help:"Delete versions permanently. Part of --write, unless it is denied."`
}

// grantOperation grants or revokes permissions on a bucket.
type grantOperation = route.ResourceOperation[bucketapi.Grant, bucketapi.Bucket]

func (g grantFlags) changeGrant(a *app, op grantOperation) error {
	in := bucketapi.Grant{Key: g.Key, Read: g.Read, Write: g.Write, Owner: g.Owner, Prefix: g.Prefix,
		DeleteVersions: g.DeleteVersions}
	if g.DeleteVersions {
		return callAndPrint(a, op.For(g.Name), in, func(b bucketapi.Bucket) {
			a.printf("the policy of bucket %s %s key %s from deleting versions\n", b.Name,
				choose(op == admin.GrantPermissions, "no longer keeps", "keeps"), g.Key)
		})
	}
	return callAndPrint(a, op.For(g.Name), in, a.printGrants)
}

type bucketAllowCmd struct{ grantFlags }

// Run grants an access key permissions on a bucket.
func (c bucketAllowCmd) Run(a *app) error { return c.changeGrant(a, admin.GrantPermissions) }

type bucketDenyCmd struct{ grantFlags }

// Run revokes an access key's permissions on a bucket.
func (c bucketDenyCmd) Run(a *app) error { return c.changeGrant(a, admin.RevokePermissions) }

func joinOrDash(list []string) string { return cmp.Or(strings.Join(list, ","), "-") }

type keyListCmd struct{}

// Run lists access keys.
func (keyListCmd) Run(a *app) error {
	return callAndPrint(a, admin.ListKeys, nil, func(list []accessapi.Key) {
		t := a.newTable("KEY", "NAME", "CREATED", "EXPIRES", "CAN CREATE BUCKETS")
		for _, k := range list {
			t.addRow(k.ID, k.Name, formatTime(k.Created), formatExpiry(k.Expires), yesNo(k.CreateBuckets))
		}
		t.flush("no access keys; create one with granary key create NAME")
	})
}

type keyCreateCmd struct {
	Name          string     `arg:"" optional:"" help:"Display name."`
	CreateBuckets bool       `help:"Allow the key to create buckets."`
	Expires       expiryFlag `placeholder:"TIME" help:"Lifetime or date, such as 90d (default: unlimited)."`
	ShowSecret    bool       `help:"Include the secret in --json output."`
	User          string     `placeholder:"NAME" help:"User that the key acts as."`
	Limit         string     `placeholder:"FILE" help:"JSON policy that narrows the user's rights for this key."`

	EnableObjectLock bool `help:"Allow the key to enable object lock on buckets."`
	SetDates         bool `help:"Allow the key to set modification dates, as an import does."`
}

// Run creates an access key.
func (c keyCreateCmd) Run(a *app) error {
	limit, err := readIdentityPolicy(c.Limit)
	if err != nil {
		return err
	}
	var k accessapi.Key
	in := accessapi.CreateKeyRequest{Name: c.Name, CreateBuckets: c.CreateBuckets, ValidSeconds: c.Expires.seconds(),
		EnableObjectLock: c.EnableObjectLock, SetDates: c.SetDates, User: c.User, Limit: limit}
	if err := callAdmin(a, admin.CreateKey, in, &k); err != nil {
		return err
	}
	shown := k
	if !c.ShowSecret {
		shown.Secret = ""
	}
	return a.printResult(shown, func() {
		name := shellQuoteIfNeeded(formatKey(k.Name, k.ID))
		if k.User != "" {
			name = k.ID
		}
		a.printf("key id   %s\nsecret   %s\n\nTo print the settings for an S3 client: granary env --key %s\n",
			k.ID, k.Secret, name)
		if !k.CreateBuckets && k.User == "" {
			a.printf("To grant access to a bucket: granary bucket allow BUCKET --key %s --read --write\n", name)
		}
	})
}

type keyImportCmd struct {
	ID            string     `arg:"" help:"Access key ID. The secret is read from standard input."`
	Name          string     `placeholder:"NAME" help:"Display name."`
	CreateBuckets bool       `help:"Allow the key to create buckets."`
	Expires       expiryFlag `placeholder:"TIME" help:"Lifetime or date, such as 90d (default: unchanged)."`

	EnableObjectLock bool `help:"Allow the key to enable object lock on buckets."`
	SetDates         bool `help:"Allow the key to set modification dates, as an import does."`
}

// Run stores an existing access key in the cluster, reading its secret from standard input.
func (c keyImportCmd) Run(a *app) error {
	secret, err := a.readTrimmedSecret("secret")
	if err != nil {
		return err
	}
	in := accessapi.CreateKeyRequest{ID: c.ID, Secret: secret, Name: c.Name, CreateBuckets: c.CreateBuckets,
		ValidSeconds: c.Expires.seconds(), EnableObjectLock: c.EnableObjectLock, SetDates: c.SetDates}
	return callAndPrint(a, admin.ImportKey, in, func(k accessapi.Key) {
		a.printf("imported key %s\n", formatKey(k.Name, k.ID))
	})
}

type keyRotateCmd struct {
	ID         string       `arg:"" help:"Access key ID or name."`
	Overlap    durationFlag `default:"24h" help:"How long the old secret remains valid (default: ${default})."`
	ShowSecret bool         `help:"Include the new secret in --json output."`
}

// Run rotates an access key's secret.
func (c keyRotateCmd) Run(a *app) error {
	var k accessapi.Key
	in := accessapi.RotateKeyRequest{OverlapSeconds: c.Overlap.seconds()}
	if err := callAdmin(a, admin.RotateKey.For(c.ID), in, &k); err != nil {
		return err
	}
	shown := k
	if !c.ShowSecret {
		shown.Secret = ""
	}
	return a.printResult(shown, func() {
		a.printf("key id   %s\nsecret   %s\n\n", k.ID, k.Secret)
		if k.OldSecretExpires.IsZero() {
			a.printf("The old secret is no longer valid.\n")
			return
		}
		a.printf("The old secret expires at %s UTC. Update all clients before then.\n", formatTime(k.OldSecretExpires))
	})
}

type keyDeleteCmd struct {
	ID string `arg:"" help:"Access key ID or name."`
}

// Run revokes an access key.
func (c keyDeleteCmd) Run(a *app) error {
	return callAndPrintSuccess(a, admin.DeleteKey.For(c.ID), nil,
		"revoked key %s and removed its permissions\n", c.ID)
}

type keyInfoCmd struct {
	ID         string `arg:"" help:"Access key ID or name."`
	ShowSecret bool   `help:"Print the secret."`
}

// Run shows an access key.
func (c keyInfoCmd) Run(a *app) error {
	op := admin.GetKey
	if c.ShowSecret {
		op = admin.GetKeySecret
	}
	return callAndPrint(a, op.For(c.ID), nil, func(k accessapi.Key) {
		a.printf("key id          %s\nname            %s\ncreated         %s\nexpires         %s\n"+
			"create buckets  %s\n", k.ID, k.Name, formatTime(k.Created), formatExpiry(k.Expires),
			yesNo(k.CreateBuckets))
		if k.User != "" {
			a.printf("user            %s\nlimited         %s\n", k.User, yesNo(k.Limit != ""))
		}
		if k.Disabled {
			a.printf("status          disabled\n")
		}
		if k.EnableObjectLock {
			a.printf("object lock     can enable\n")
		}
		if k.SetDates {
			a.printf("dates           can set\n")
		}
		if !k.OldSecretExpires.IsZero() {
			a.printf("old secret      valid until %s\n", formatTime(k.OldSecretExpires))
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
			a.printf("quota           %s in total for the buckets it owns\n", formatSize(k.QuotaBytes))
		}
	})
}

type nodeInviteCmd struct{}

// Run issues a single-use token with which a new node can join the cluster, and prints the join command.
func (nodeInviteCmd) Run(a *app) error {
	return callAndPrint(a, admin.InviteNode, nil, func(t clusterapi.JoinToken) {
		a.warnIfLoopback(t.Address)
		a.printf("The token can be used once, until %s. The new machine must be able to reach %s. On it, run:\n\n"+
			"  granary join %s --zone ZONE\n", t.Expires.Format("15:04 MST"), t.Address, t.Token)
	})
}

type configCheckCmd struct{ configFlags }

// Run loads and validates the node's configuration, and the files that it names, without starting the node.
func (c configCheckCmd) Run(a *app) error {
	loaded, err := a.loadConfig(c.configFlags)
	if err != nil {
		return err
	}
	if err := daemon.CheckConfigFiles(loaded.Config); err != nil {
		return usageError{err}
	}
	return a.printResult(map[string]any{"ok": true, "file": loaded.File}, func() {
		if loaded.File == "" {
			a.printf("the configuration is valid (no file; from defaults, environment and flags)\n")
			return
		}
		a.printf("%s is valid\n", loaded.File)
	})
}

type configShowCmd struct{ configFlags }

// Run prints the effective value of every configuration key, and the origin of the non-default values.
func (c configShowCmd) Run(a *app) error {
	loaded, err := a.loadConfig(c.configFlags)
	if err != nil {
		return err
	}
	return a.printResult(loaded.Values(), func() { a.printf("%s", loaded.FormatWithOrigins()) })
}

type configExampleCmd struct{}

// Run prints an annotated example configuration.
func (configExampleCmd) Run(a *app) error {
	return a.printResult(map[string]string{"toml": config.ExampleTOML()},
		func() { a.printf("%s", config.ExampleTOML()) })
}

type generateEncryptionKeyCmd struct{}

// Run generates a key for encryption at rest.
func (generateEncryptionKeyCmd) Run(a *app) error {
	key := encryption.GenerateMasterKey()
	return a.printResult(map[string]string{"key": key}, func() { a.printf("%s\n", key) })
}
