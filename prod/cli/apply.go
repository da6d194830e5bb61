package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"granary/core/api/admin"
	"granary/core/s3/policy"
	"granary/core/s3/website"
)

type applyCmd struct {
	File string `short:"f" required:"" placeholder:"FILE" help:"TOML file of keys, buckets and permissions."`
	Yes  bool   `help:"Apply the changes instead of only listing them."`
}

// declaration says which keys and buckets exist, and which keys may use the buckets. Nothing else is changed
// by it: not the keys and buckets without a name in it.
type declaration struct {
	Keys map[string]struct {
		CreateBuckets    bool `toml:"create_buckets"`
		EnableObjectLock bool `toml:"enable_object_lock"`
	} `toml:"keys"`
	Buckets map[string]struct {
		Owner string      `toml:"owner"`
		Read  []string    `toml:"read"`
		Write []string    `toml:"write"`
		Site  *admin.Site `toml:"site"`
	} `toml:"buckets"`
}

// declarationMax bounds such a file, in bytes.
const declarationMax = 1 << 20

// Run shows what the file would change, and with --yes changes it.
func (c applyCmd) Run(a *app) error {
	d, err := readDeclaration(c.File)
	if err != nil {
		return usageError{fmt.Errorf("file %s: %w", c.File, err)}
	}
	var keys []admin.Key
	var buckets []admin.Bucket
	err = errors.Join(a.ask("GET", "/v1/keys", nil, &keys), a.ask("GET", "/v1/buckets", nil, &buckets))
	if err != nil {
		return err
	}
	p := &applyPlan{a: a, ids: map[string]string{}, names: map[string]string{}}
	for _, k := range keys {
		p.know(k)
	}
	p.keys(d, keys)
	p.buckets(d, buckets)
	if len(p.faults) > 0 {
		return usageError{fmt.Errorf("file %s: %s", c.File, strings.Join(slices.Compact(p.faults), "\n"))}
	}
	return p.run(c)
}

func readDeclaration(path string) (d declaration, err error) {
	f, err := os.Open(path)
	if err != nil {
		return d, err
	}
	defer f.Close()
	err = toml.NewDecoder(io.LimitReader(f, declarationMax)).DisallowUnknownFields().Decode(&d)
	var unknown *toml.StrictMissingError
	if errors.As(err, &unknown) {
		line, _ := unknown.Errors[0].Position()
		err = fmt.Errorf("line %d: unknown setting %s", line, strings.Join(unknown.Errors[0].Key(), "."))
	}
	return d, err
}

// applyPlan collects the changes that make a cluster what a file declares.
type applyPlan struct {
	a *app
	// ids are those of the keys, by name and by id. A key that is to be created has its name.
	ids    map[string]string
	names  map[string]string // of the keys, by id
	steps  []applyStep
	faults []string
}

type applyStep struct {
	what string
	do   func() error
}

func (p *applyPlan) step(do func() error, format string, args ...any) {
	p.steps = append(p.steps, applyStep{fmt.Sprintf(format, args...), do})
}

func (p *applyPlan) fault(format string, args ...any) {
	p.faults = append(p.faults, fmt.Sprintf(format, args...))
}

// ambiguous is the id of a name that several keys have.
const ambiguous = ""

func (p *applyPlan) know(k admin.Key) {
	if _, taken := p.ids[k.Name]; taken {
		p.ids[k.Name] = ambiguous
	} else if k.Name != "" {
		p.ids[k.Name] = k.ID
	}
	p.ids[k.ID], p.names[k.ID] = k.ID, k.Name
}

// keys plans the keys that do not exist.
func (p *applyPlan) keys(d declaration, have []admin.Key) {
	for _, name := range slices.Sorted(maps.Keys(d.Keys)) {
		want := d.Keys[name]
		id, exists := p.ids[name]
		if !exists {
			p.ids[name] = name
			p.step(func() error {
				var k admin.Key
				in := admin.NewKey{Name: name, CreateBuckets: want.CreateBuckets,
					EnableObjectLock: want.EnableObjectLock}
				err := p.a.ask("POST", "/v1/keys", in, &k)
				p.ids[name] = k.ID
				return err
			}, "create key %s", name)
			continue
		}
		for _, k := range have {
			if k.ID == id && k.CreateBuckets != want.CreateBuckets {
				p.fault("keys.%s: create_buckets is %v and cannot be changed", name, k.CreateBuckets)
			}
			if k.ID == id && k.EnableObjectLock != want.EnableObjectLock {
				p.fault("keys.%s: enable_object_lock is %v and cannot be changed", name, k.EnableObjectLock)
			}
		}
	}
}

// buckets plans the buckets that do not exist, and all grants in those of the file.
func (p *applyPlan) buckets(d declaration, have []admin.Bucket) {
	for _, name := range slices.Sorted(maps.Keys(d.Buckets)) {
		b := d.Buckets[name]
		want := map[string]admin.Grant{}
		grant := func(key string, more admin.Grant) {
			id, ok := p.ids[key]
			switch {
			case !ok:
				p.fault("buckets.%s: unknown key %q: declare it as [keys.%s]", name, key, key)
			case id == ambiguous:
				p.fault("buckets.%s: several keys are named %q: use the key ID", name, key)
			}
			g := want[id]
			want[id] = admin.Grant{Read: g.Read || more.Read, Write: g.Write || more.Write,
				Owner: g.Owner || more.Owner}
		}
		grant(b.Owner, admin.Grant{Read: true, Write: true, Owner: true})
		for _, key := range b.Read {
			grant(key, admin.Grant{Read: true})
		}
		for _, key := range b.Write {
			grant(key, admin.Grant{Write: true})
		}
		now := map[string]admin.Grant{}
		found := admin.Bucket{Name: name}
		if i := slices.IndexFunc(have, func(b admin.Bucket) bool { return b.Name == name }); i >= 0 {
			found = have[i]
			for _, g := range found.Grants {
				now[g.Key] = g
			}
		} else {
			now[p.ids[b.Owner]] = want[p.ids[b.Owner]]
			p.step(func() error {
				return p.a.ask("POST", "/v1/buckets", admin.NewBucket{Name: name, Owner: p.ids[b.Owner]}, nil)
			}, "create bucket %s, owned by %s", name, b.Owner)
		}
		p.grants(name, now, want)
		if b.Site != nil {
			p.site(found, *b.Site)
		}
	}
}

// site plans that a bucket is a web site. Everybody may read it then, unless a part of it is public already.
func (p *applyPlan) site(b admin.Bucket, want admin.Site) {
	want.Index = cmp.Or(want.Index, "index.html")
	if err := (&website.Site{Index: want.Index, Error: want.Error}).Check(); err != nil {
		p.fault("buckets.%s.site: %v", b.Name, err)
	}
	if b.Site == nil || *b.Site != want {
		p.step(func() error { return p.a.ask("PUT", bucketPath(b.Name)+"/site", want, nil) },
			"host %s as a static website: index %s, error page %s", b.Name, want.Index, cmp.Or(want.Error, "none"))
	}
	if b.Public {
		return
	}
	p.step(func() error {
		everybody := policy.Folder(b.Name, "", "", policy.Reads)
		open, err := policy.Load(b.Name, string(b.Policy)).With(b.Name, everybody)
		if err != nil {
			return err
		}
		in := admin.Policy{Policy: []byte(open.Document())}
		return p.a.ask("PUT", bucketPath(b.Name)+"/policy", in, nil)
	}, "allow anonymous reads of %s", b.Name)
}

// grants plans the changes between the grants in a bucket, by the ids of their keys.
func (p *applyPlan) grants(bucket string, now, want map[string]admin.Grant) {
	for _, id := range slices.Sorted(maps.Keys(want)) {
		p.grant(bucket, "allow", "grant key %s on %s: %s", id, without(want[id], now[id]))
	}
	for _, id := range slices.Sorted(maps.Keys(now)) {
		p.grant(bucket, "deny", "revoke from key %s on %s: %s", id, without(now[id], want[id]))
	}
}

// grant plans one change for a key, unless g is nothing.
func (p *applyPlan) grant(bucket, verb, format, key string, g admin.Grant) {
	if !g.Read && !g.Write && !g.Owner {
		return
	}
	p.step(func() error {
		g.Key = cmp.Or(p.ids[key], key) // it may be the id of a revoked key
		return p.a.ask("POST", bucketPath(bucket)+"/"+verb, g, nil)
	}, format, cmp.Or(p.names[key], key), bucket, permissions(g))
}

// without returns the permissions that g has and other has not.
func without(g, other admin.Grant) admin.Grant {
	return admin.Grant{Read: g.Read && !other.Read, Write: g.Write && !other.Write,
		Owner: g.Owner && !other.Owner}
}

// run prints the steps, and does them with --yes.
func (p *applyPlan) run(c applyCmd) error {
	list := []string{}
	for _, s := range p.steps {
		if c.Yes {
			if err := s.do(); err != nil {
				return fmt.Errorf("%s: %w\n%d of %d changes were applied; run the command again to apply the rest",
					s.what, err, len(list), len(p.steps))
			}
		}
		list = append(list, s.what)
	}
	return p.a.print(map[string]any{"changes": list, "made": c.Yes}, func() {
		for _, what := range list {
			p.a.printf("%s\n", what)
		}
		switch {
		case len(list) == 0:
			p.a.printf("No changes: the cluster already matches %s.\n", c.File)
		case c.Yes:
			p.a.printf("\nChanges applied. To show a key's secret: granary key info KEY --show-secret\n")
		default:
			p.a.printf("\nNo changes were made. Add --yes to apply them.\n")
		}
	})
}
