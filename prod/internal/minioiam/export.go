// Package minioiam converts the users, groups, service accounts and policies in an export of MinIO, as written by
// "mc admin cluster iam export", to granary's identities.
//
// It never widens access. A group that cannot be converted is left out together with its members, because its
// policy may deny them something, and a user that is left out takes their service accounts along.
package minioiam

import (
	"archive/zip"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// fileBytesMax limits the uncompressed size of each file in an export.
const fileBytesMax = 256 << 20

// Plan is the result of a conversion.
type Plan struct {
	// Entries holds the groups, then the users, and then the access keys. Each depends only on earlier ones.
	Entries []identity.Key
	Omitted []Omission
}

// Omission is an entry of the export that is left out.
type Omission struct {
	Name   string `json:"name"`
	Reason string `json:"reason"`
}

// export holds the files of an export. Each maps names to entries.
type export struct {
	policies map[string]struct{ Statement []statement }
	users    map[string]struct{ SecretKey, Status string }
	groups   map[string]struct {
		Status  string
		Members []string
	}
	accounts                                      map[string]serviceAccount
	userPolicies, groupPolicies, externalPolicies map[string]struct{ Policy string }
}

type serviceAccount struct {
	Parent, SecretKey, Status, Name string
	SessionPolicy                   json.RawMessage
	Expiration                      time.Time // the start of 1970 means no expiry
	Claims                          struct {
		PolicyKind string `json:"sa-policy"`
	}
}

// Convert reads an export. Service accounts that have expired at the time now are left out.
func Convert(archive *zip.Reader, now time.Time) (*Plan, error) {
	var e export
	if err := cmp.Or(readFile(archive, "users", &e.users), readFile(archive, "policies", &e.policies),
		readFile(archive, "groups", &e.groups), readFile(archive, "svcaccts", &e.accounts),
		readFile(archive, "user_mappings", &e.userPolicies), readFile(archive, "group_mappings", &e.groupPolicies),
		readFile(archive, "stsuser_mappings", &e.externalPolicies)); err != nil {
		return nil, err
	}

	p := &Plan{}
	memberships := map[string][]identity.KeyID{}
	imported := map[identity.KeyID]bool{}
	add := func(k identity.Key, err error) {
		if err = cmp.Or(CheckDependencies(k, imported), err); err != nil {
			p.Omitted = append(p.Omitted, Omission{string(k.ID), err.Error()})
		} else {
			p.Entries, imported[k.ID] = append(p.Entries, k), true
		}
	}

	for _, name := range sortedNames(e.groups) {
		g := e.groups[name]
		k, err := e.convertIdentity(identity.GroupID(name), name, e.groupPolicies[name].Policy, g.Status)
		if k.Disabled { // it has no effect in MinIO, so its members do not depend on it
			add(k, errors.New("it is disabled"))
			continue
		}
		add(k, err)
		for _, member := range g.Members {
			memberships[member] = append(memberships[member], k.ID)
		}
	}

	for _, name := range sortedNames(e.users) {
		k, err := e.convertIdentity(identity.UserID(name), name, e.userPolicies[name].Policy, e.users[name].Status)
		k.Groups = memberships[name]
		add(k, err)
	}

	for _, name := range sortedNames(e.users) {
		add(identity.Key{ID: identity.KeyID(name), Secret: e.users[name].SecretKey, Parent: identity.UserID(name)}, nil)
	}
	for _, id := range sortedNames(e.accounts) {
		add(e.accounts[id].convert(id, now))
	}
	p.Omitted = append(p.Omitted, e.externalIdentities()...)
	return p, nil
}

// CheckDependencies returns an error unless the groups and the user that an entry depends on are imported.
func CheckDependencies(k identity.Key, imported map[identity.KeyID]bool) error {
	for _, id := range append([]identity.KeyID{k.Parent}, k.Groups...) {
		if id != "" && !imported[id] {
			return fmt.Errorf("it belongs to %s, which is not imported", id)
		}
	}
	return nil
}

func sortedNames[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// readFile decodes one file of an export. A missing file is an error, since it could hold a Deny statement.
func readFile(archive *zip.Reader, name string, into any) error {
	f, err := archive.Open("iam-assets/" + name + ".json")
	if err != nil {
		return fmt.Errorf("not an export by mc admin cluster iam export: %w", err)
	}
	defer f.Close()
	if err := json.NewDecoder(io.LimitReader(f, fileBytesMax)).Decode(into); err != nil {
		return fmt.Errorf("read %s.json in the export: %w", name, err)
	}
	return nil
}

// convertIdentity converts a user or a group, given the comma-separated names of its policies.
func (e *export) convertIdentity(id identity.KeyID, name, policies, status string) (k identity.Key, err error) {
	k = identity.Key{ID: id, Disabled: status != "enabled"}
	if err := identity.CheckIdentityName(name); err != nil {
		return k, err
	}

	var statements []statement
	for name := range strings.SplitSeq(policies, ",") {
		p, ok := e.policies[strings.TrimSpace(name)]
		if !ok && name != "" {
			return k, fmt.Errorf("its policy %q is missing from the export", name)
		}
		for _, s := range p.Statement {
			s = maps.Clone(s) // other identities may have the same policy
			delete(s, "Sid")  // two policies may use the same
			if _, err := convertStatement(s); err != nil {
				return k, err
			}
			statements = append(statements, s)
		}
	}

	if len(statements) == 0 {
		return k, nil
	}
	document, err := json.Marshal(map[string]any{"Version": "2012-10-17", "Statement": statements})
	k.Policy = string(document)
	if err == nil {
		_, err = policy.ParseIdentity(k.Policy)
	}
	return k, err
}

// convert returns the access key that replaces a service account.
func (a serviceAccount) convert(id string, now time.Time) (k identity.Key, err error) {
	k = identity.Key{ID: identity.KeyID(id), Secret: a.SecretKey, Parent: identity.UserID(a.Parent),
		Name: a.Name, Disabled: a.Status != "on"}
	if a.Expiration.Unix() > 0 {
		k.Expires = a.Expiration
		if !now.Before(k.Expires) {
			return k, errors.New("it has expired")
		}
	}
	if a.Claims.PolicyKind != "inherited-policy" {
		if k.Limit, err = convertSessionPolicy(a.SessionPolicy); err != nil {
			return k, err
		}
		_, err = policy.ParseIdentity(k.Limit)
	}
	return k, err
}

// externalIdentities lists the users and groups that have policies in MinIO, but are defined by LDAP or OpenID.
func (e *export) externalIdentities() (all []Omission) {
	const reason = "it is defined outside MinIO: use a trust rule instead"
	for _, name := range sortedNames(e.groupPolicies) {
		if _, ok := e.groups[name]; !ok {
			all = append(all, Omission{string(identity.GroupID(name)), reason})
		}
	}
	for _, name := range append(sortedNames(e.userPolicies), sortedNames(e.externalPolicies)...) {
		if _, ok := e.users[name]; !ok {
			all = append(all, Omission{string(identity.UserID(name)), reason})
		}
	}
	return all
}
