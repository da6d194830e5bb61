// Package minioiam converts the users, groups, service accounts and policies in an export of MinIO, as written by
// "mc admin cluster iam export", to granary's identities.
//
// It never widens access. A group that cannot be converted is left out together with its members, because its
// policy may deny them something, and a user that is left out takes their service accounts along.
//
// The same text means different things in the two stores, so policies are translated: for each statement and each of
// granary's actions, the package works out the resources and conditions under which MinIO applies the statement to
// such a request. Where granary cannot express the result, it permits less, and reports a [Loss].
// [ConvertBucketPolicy] does the same for bucket policies.
//
// Source: the answers of MinIO RELEASE.2025-01-20T14-49-07Z, which "make clients ONLY=import-minio-access" compares
// with granary's for random policies.
package minioiam

import (
	"archive/zip"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/core/s3/policy"
	"granary/core/store/identity"
	"granary/prod/textfile"
)

// fileBytesMax limits the uncompressed size of each file in an export.
const fileBytesMax textfile.Limit = 32 << 20

// Plan is the result of a conversion.
type Plan struct {
	// Entries holds the groups, then the users, and then the access keys. Each depends only on earlier ones.
	Entries []identity.Key
	Omitted []Omission
	// Losses describes, for each access key, what it may no longer be able to do.
	Losses map[identity.KeyID][]Loss
}

// Omission is an entry of the export that is left out.
type Omission struct {
	Name   string `json:"name"`
	Reason string `json:"reason"`
}

// export holds the files of an export. Each maps names to entries.
type export struct {
	policies map[string]json.RawMessage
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

	p := &Plan{Losses: map[identity.KeyID][]Loss{}}
	statementsOf := map[string][]statement{} // by user, including those of their groups
	memberships := map[string][]identity.KeyID{}
	isLockedOut := map[string]bool{}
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
		k := identity.Key{ID: identity.GroupID(name)}
		if g.Status != "enabled" {
			// MinIO refuses all requests of its members, even those that their own policies allow.
			for _, member := range g.Members {
				isLockedOut[member] = true
			}
			add(k, errors.New("it is disabled, which locks its members out of MinIO, so they are disabled here"))
			continue
		}
		statements, err := e.readPolicies(e.groupPolicies[name].Policy)
		if err == nil {
			k.Policy, err = convertIdentityPolicy(statements, selectIdentityBuckets)
		}
		add(k, cmp.Or(identity.CheckIdentityName(name), err))
		for _, member := range union(g.Members) {
			memberships[member] = append(memberships[member], k.ID)
			statementsOf[member] = append(statementsOf[member], statements...)
		}
	}

	spellings := e.countSpellings()
	userIDs := map[string]identity.KeyID{} // by the name in MinIO
	for _, name := range sortedNames(e.users) {
		statements, err := e.readPolicies(e.userPolicies[name].Policy)
		statementsOf[name] = append(statementsOf[name], statements...)

		// A name in MinIO is also an access key ID, and often has capitals. Here, only the key can keep them.
		newName := strings.ToLower(name)
		if newName != name && (spellings[newName] > 1 || e.dependsOnName(name, statementsOf[name])) {
			newName = name
		}
		userIDs[name] = identity.UserID(newName)

		k := identity.Key{
			ID:       userIDs[name],
			Groups:   memberships[name],
			Disabled: e.users[name].Status != "enabled" || isLockedOut[name],
		}
		if err == nil {
			k.Policy, err = convertUserPolicy(statements, permissions{statementsOf[name]})
		}
		add(k, cmp.Or(identity.CheckIdentityName(newName), err))
	}

	for _, name := range sortedNames(e.users) {
		add(identity.Key{ID: identity.KeyID(name), Secret: e.users[name].SecretKey, Parent: userIDs[name]}, nil)
		p.Losses[identity.KeyID(name)] = permissions{statementsOf[name]}.findLosses(keyLosses)
	}
	for _, id := range sortedNames(e.accounts) {
		account := e.accounts[id]
		k, losses, err := account.convert(id, statementsOf[account.Parent], now)
		k.Parent = cmp.Or(userIDs[account.Parent], k.Parent)
		add(k, err)
		p.Losses[k.ID] = losses
	}
	p.Omitted = append(p.Omitted, e.externalIdentities()...)
	return p, nil
}

// countSpellings returns the number of users with each name in lower case. It includes the root user and external users
// if they have service accounts, since those must not pass to another user.
func (e *export) countSpellings() map[string]int {
	names := sortedNames(e.users)
	for _, account := range e.accounts {
		names = append(names, account.Parent)
	}
	counts := map[string]int{}
	for _, name := range union(names) {
		counts[strings.ToLower(name)]++
	}
	return counts
}

// dependsOnName reports whether a user's statements, or those of their service accounts, may use the user's name.
func (e *export) dependsOnName(user string, statements []statement) bool {
	text := encodePolicy(statements)
	for _, account := range e.accounts {
		if account.Parent == user {
			text += string(account.SessionPolicy)
		}
	}
	return strings.Contains(text, "aws:username") || strings.Contains(text, "aws:userid")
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
	text, err := textfile.ReadFrom(f, name+".json", fileBytesMax)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("%s.json: %w", name, err)
	}
	return nil
}

// readPolicies returns the statements of the policies in a comma-separated list of names.
func (e *export) readPolicies(names string) (all []statement, err error) {
	for _, name := range union(strings.Split(names, ",")) {
		if name == "" {
			continue
		}
		document, ok := e.policies[strings.TrimSpace(name)]
		if !ok {
			return nil, fmt.Errorf("its policy %q is missing from the export", name)
		}
		statements, err := parsePolicy(document)
		if err != nil {
			return nil, err
		}
		all = append(all, statements...)
	}
	return all, nil
}

// convertIdentityPolicy returns a valid document with the converted statements, followed by the extra ones as they
// are. It returns "" if there are none.
func convertIdentityPolicy(statements []statement, selectBuckets bucketSelector, extra ...statement) (string, error) {
	converted, err := convertStatements(statements, selectBuckets)
	if err != nil {
		return "", err
	}
	document := encodePolicy(append(converted, extra...))
	if document == "" {
		return "", nil
	}
	p, err := policy.ParseIdentity(document)
	if err != nil {
		return "", err
	}
	return p.Document(), cmp.Or(p.CheckOwnActions(), p.CheckConditionKeys(nil))
}

// convertUserPolicy converts a user's own statements. all also has those of their groups.
func convertUserPolicy(own []statement, all permissions) (string, error) {
	if listing := all.bucketListStatement(); listing.isDeny() {
		return convertIdentityPolicy(own, selectIdentityBuckets, listing)
	}
	return convertIdentityPolicy(own, selectIdentityBuckets) // users need no Allow to list their buckets
}

// convert returns the access key that replaces a service account, given the statements of its user.
func (a serviceAccount) convert(id string, inherited []statement, now time.Time) (identity.Key, []Loss, error) {
	k := identity.Key{
		ID:       identity.KeyID(id),
		Secret:   a.SecretKey,
		Parent:   identity.UserID(a.Parent),
		Name:     a.Name,
		Disabled: a.Status != "on",
	}
	if a.Expiration.Unix() > 0 {
		k.Expires = a.Expiration
		if !now.Before(k.Expires) {
			return k, nil, errors.New("it has expired")
		}
	}
	if a.Claims.PolicyKind == "inherited-policy" {
		return k, permissions{inherited}.findLosses(keyLosses), nil
	}

	own, err := parsePolicy(a.SessionPolicy)
	if err != nil {
		return k, nil, err
	}
	if len(own) == 0 {
		return k, nil, errors.New("its policy has no statements")
	}
	// The extra statement also ensures that the limit is not empty, which would mean that there is none.
	all := permissions{inherited, own}
	k.Limit, err = convertIdentityPolicy(own, selectLimitBuckets, all.bucketListStatement())
	return k, all.findLosses(keyLosses), err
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
