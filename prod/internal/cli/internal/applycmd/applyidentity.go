package applycmd

import (
	"maps"
	"slices"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
	"granary/core/store/identity"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/peoplecmd"
)

// identityManifest declares a user, group or role. Its fields replace the current ones, so an absent field
// removes the setting.
type identityManifest struct {
	Policy        string                `toml:"policy"` // file name, relative to the manifest
	Groups        []string              `toml:"groups"`
	Trust         []peopleapi.TrustRule `toml:"trust"`
	Scope         string                `toml:"scope"`
	CreateBuckets bool                  `toml:"create_buckets"`
}

// mentionsIdentities reports whether the manifest declares or refers to a user, group or role. Only then are they
// listed, since there may be thousands.
func (m applyManifest) mentionsIdentities() bool {
	for _, b := range m.Buckets {
		if strings.Contains(b.Owner+strings.Join(slices.Concat(b.Read, b.Write), ""), "/") {
			return true
		}
	}
	for _, k := range m.Keys {
		if k.User != "" {
			return true
		}
	}
	return len(m.Users)+len(m.Groups)+len(m.Roles) > 0
}

// identitiesOf returns the declared groups, users or roles by name.
func (m applyManifest) identitiesOf(kind identity.Kind) map[string]identityManifest {
	switch kind {
	case identity.KindGroup:
		return m.Groups
	case identity.KindUser:
		return m.Users
	default:
		return m.Roles
	}
}

// planIdentities plans the creation and the changes of the declared groups, users and roles, in that
// order because each can refer to the former.
func (p *applyPlan) planIdentities(d applyManifest, existing []peopleapi.Identity) {
	current := map[string]peopleapi.Identity{}
	for _, i := range existing {
		current[i.ID], p.ids[i.ID] = i, i.ID
	}

	for _, kind := range []identity.Kind{identity.KindGroup, identity.KindUser, identity.KindRole} {
		declared := d.identitiesOf(kind)
		for _, name := range slices.Sorted(maps.Keys(declared)) {
			id := string(kind.ID(name))
			if err := identity.CheckIdentityName(name); err != nil {
				p.addProblem("%ss.%s: %v", kind, name, err)
			}
			have, exists := current[id]
			in, changed := p.diffIdentity(kind.String()+"s."+name, have, declared[name])
			p.ids[id] = id
			if !exists {
				p.newIDs[kind.String()+"s."+name] = id
				p.addStep(func() error {
					return app.Call(p.a, admin.CreateIdentity, peopleapi.CreateIdentityRequest{
						ID:             id,
						IdentityChange: in,
					}, nil)
				}, "create %s", id)
			} else if len(changed) > 0 {
				p.addStep(func() error { return app.Call(p.a, admin.UpdateIdentity.For(id), in, nil) },
					"change %s: %s", id, strings.Join(changed, ", "))
			}
		}
	}
}

// subtractList returns the elements of list whose text differs from that of every element of other.
func subtractList[T any](list, other []T, text func(T) string) []T {
	return slices.DeleteFunc(slices.Clone(list), func(v T) bool {
		return slices.ContainsFunc(other, func(o T) bool { return text(o) == text(v) })
	})
}

// diffIdentity returns the change from have to want, and the names of the settings that it affects.
func (p *applyPlan) diffIdentity(section string, have peopleapi.Identity, want identityManifest) (
	in peopleapi.IdentityChange, changed []string) {
	document, err := peoplecmd.ReadIdentityPolicy(p.resolvePath(want.Policy))
	if err != nil {
		p.addProblem("%s: policy: %v", section, err)
	}
	for _, group := range want.Groups {
		if _, ok := p.ids[string(identity.GroupID(group))]; !ok {
			p.addProblem("%s: unknown group %q: declare it as [groups.%s]", section, group, group)
		}
	}

	if document != have.Policy {
		in.Policy, changed = &document, append(changed, "policy")
	}
	if want.Scope != have.Scope {
		in.Scope, changed = &want.Scope, append(changed, "scope")
	}
	if want.CreateBuckets != have.CreateBuckets {
		in.CreateBuckets, changed = &want.CreateBuckets, append(changed, "create_buckets")
	}

	in.AddGroups = subtractList(want.Groups, have.Groups, strings.Clone)
	in.RemoveGroups = subtractList(have.Groups, want.Groups, strings.Clone)
	if len(in.AddGroups) > 0 ||
		len(in.RemoveGroups) > 0 {
		changed = append(changed, "groups")
	}

	for i, rule := range want.Trust {
		// A key that this plan creates has no ID yet. It keeps its name, which the node resolves.
		if id, ok := p.ids[rule.Key]; ok && rule.Key != "" && id != ambiguousID {
			want.Trust[i].Key = id
		} else if rule.Key != "" {
			p.addProblem("%s: trust: the key or user %q is unknown or ambiguous", section, rule.Key)
		}
	}
	in.AddTrust = subtractList(want.Trust, have.Trust, peoplecmd.FormatTrustRule)
	in.RemoveTrust = subtractList(have.Trust, want.Trust, peoplecmd.FormatTrustRule)
	if len(in.AddTrust) > 0 ||
		len(in.RemoveTrust) > 0 {
		changed = append(changed, "trust")
	}
	return in, changed
}
