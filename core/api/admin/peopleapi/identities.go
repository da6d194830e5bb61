package peopleapi

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin/route"
	"granary/core/lib/phrase"
	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// Identity is a user, group or role. Some operations also describe access keys and share links in this form.
type Identity struct {
	ID      string    `json:"id"` // user/NAME, group/NAME or role/NAME
	Created time.Time `json:"created"`
	// Policy is the JSON text of the identity policy.
	Policy string `json:"policy,omitempty"`
	// Groups lists the names of the groups that operators have assigned.
	Groups []string `json:"groups,omitempty"`
	// ClaimedGroups lists the names of the groups whose trust rules a user matched at the last sign-in.
	ClaimedGroups []string `json:"claimed_groups,omitempty"`
	// Password is set if a user has a password.
	Password bool `json:"password,omitempty"`
	// InvitedUntil is the expiry of an invitation that the user has not accepted. It may be in the past.
	InvitedUntil time.Time `json:"invited_until,omitzero"`
	// SignedIn is the time of a user's last sign-in, accurate to a day.
	SignedIn time.Time   `json:"signed_in,omitzero"`
	Trust    []TrustRule `json:"trust,omitempty"`
	// Scope is the scope in the admin API that a group gives to members who sign in.
	Scope            string `json:"scope,omitempty"`
	Disabled         bool   `json:"disabled,omitempty"`
	CreateBuckets    bool   `json:"create_buckets,omitempty"`
	EnableObjectLock bool   `json:"enable_object_lock,omitempty"`
	QuotaBytes       int64  `json:"quota_bytes,omitempty"`
	// Places lists the places of a user or group. Only GetIdentity reports it.
	Places []Place `json:"places,omitempty"`
	// Keys lists the IDs of a user's access keys and share links. Only GetIdentity reports it.
	Keys []string `json:"keys,omitempty"`
	// Tokens lists the names of the admin tokens that a user has created. Only GetIdentity reports it.
	Tokens []string `json:"tokens,omitempty"`
	// Members lists the IDs of a group's members. Only GetIdentity reports it.
	Members []string `json:"members,omitempty"`
	// Names maps the IDs in keys, members and trust to display names: the name of an access key, if it has one,
	// or a description of a share link.
	Names map[string]string `json:"names,omitempty"`
}

func (i *Identity) addDisplayName(k identity.Key) {
	switch {
	case k.Share != nil:
		i.Names[string(k.ID)] = "link to " + k.Share.Bucket + "/" + k.Share.Prefix
	case k.Kind() == identity.KindAccessKey && k.Name != "":
		i.Names[string(k.ID)] = k.Name
	}
}

// TrustRule selects the tokens of an identity provider that sign in as a user, join a group or assume a role.
type TrustRule struct {
	// Provider is the provider's name. The issuer URL is accepted too, and reported if the provider was removed.
	Provider string `json:"provider"`
	// Claims holds the required value of each claim. A value that ends in * requires only that prefix.
	Claims map[string]string `json:"claims"`
	// Key is an access key or user/NAME that may assume a role. Such a rule has an empty provider and no claims.
	Key string `json:"key,omitempty"`
}

// IdentityQuery selects the identities to list.
type IdentityQuery struct {
	Kind string `query:"kind" json:"-"` // user, group, role or link; by default all users, groups and roles
}

// IdentityChange lists changes to an identity. Absent fields stay unchanged. Changing trust rules, a scope, or
// anything about a group that has a scope requires the scope admin.
type IdentityChange struct {
	// Policy is the JSON text of the identity policy. An empty string removes the policy.
	Policy       *string     `json:"policy,omitempty"`
	AddGroups    []string    `json:"add_groups,omitempty"`
	RemoveGroups []string    `json:"remove_groups,omitempty"`
	AddTrust     []TrustRule `json:"add_trust,omitempty"`
	RemoveTrust  []TrustRule `json:"remove_trust,omitempty"`
	// Scope is metrics, read, keys or admin. An empty string removes the scope.
	Scope            *string `json:"scope,omitempty"`
	Disabled         *bool   `json:"disabled,omitempty"`
	CreateBuckets    *bool   `json:"create_buckets,omitempty"`
	EnableObjectLock *bool   `json:"enable_object_lock,omitempty"`
}

// namedFields returns the fields that the change sets.
func (c IdentityChange) namedFields() (named []identity.Field) {
	add := func(field identity.Field, isSet bool) {
		if isSet {
			named = append(named, field)
		}
	}
	add(identity.FieldPolicy, c.Policy != nil)
	add(identity.FieldScope, c.Scope != nil)
	add(identity.FieldDisabled, c.Disabled != nil)
	add(identity.FieldCreateBuckets, c.CreateBuckets != nil)
	add(identity.FieldEnableObjectLock, c.EnableObjectLock != nil)
	return named
}

// CreateIdentityRequest is a request to create a user, group or role.
type CreateIdentityRequest struct {
	ID string `json:"id"` // user/NAME, group/NAME or role/NAME
	// QuotaBytes is the quota of a user or role; 0 means none. If it is absent, a user gets the default quota.
	QuotaBytes *int64 `json:"quota_bytes,omitempty"`
	// ReuseName confirms that the identity may have a name that was deleted, and inherit the access that policies
	// gave to its former holder. Without it, such a request fails with the code confirmation_required.
	ReuseName bool `json:"reuse_name,omitempty"`
	IdentityChange
}

// NamesOf returns the names in the IDs of users, groups or roles.
func NamesOf(ids []identity.KeyID) []string {
	return phrase.FormatEach(ids, identity.KeyID.Name)
}

func identityOf(k identity.Key, providers []identity.Provider) Identity {
	out := Identity{
		ID:               string(k.ID),
		Created:          k.Created,
		Policy:           k.Policy,
		Groups:           NamesOf(k.Groups),
		Password:         k.HasPassword,
		InvitedUntil:     k.InvitedUntil,
		ClaimedGroups:    NamesOf(k.Claimed),
		SignedIn:         k.SignedIn,
		Scope:            k.Scope,
		Disabled:         k.Disabled,
		CreateBuckets:    k.CreateBuckets,
		EnableObjectLock: k.EnableObjectLock,
		QuotaBytes:       k.QuotaBytes,
	}
	for _, rule := range k.Trust {
		name := rule.Issuer
		if at := slices.IndexFunc(providers, func(p identity.Provider) bool { return p.Issuer == name }); at >= 0 {
			name = providers[at].Name
		}
		if rule.Claims == nil {
			rule.Claims = map[string]string{} // clients expect an object
		}
		out.Trust = append(out.Trust, TrustRule{name, rule.Claims, string(rule.Key)})
	}
	return out
}

// ListIdentities serves GET /v1/identities.
func (h *Handler) ListIdentities(_ route.Request, in IdentityQuery) ([]Identity, error) {
	kinds, ok := map[string][]identity.Kind{
		"":      {identity.KindGroup, identity.KindRole, identity.KindUser},
		"user":  {identity.KindUser},
		"group": {identity.KindGroup},
		"role":  {identity.KindRole},
		"link":  {identity.KindShareLink},
	}[in.Kind]
	if !ok {
		return nil, route.BadRequest("invalid kind %.40q: want user, group, role or link", in.Kind)
	}
	providers, err := h.Keys.Providers.List()
	list := []Identity{}
	for i := 0; i < len(kinds) && err == nil; i++ {
		var all []identity.Key
		all, err = h.Keys.Identities(kinds[i])
		for _, k := range all {
			list = append(list, identityOf(k, providers))
		}
	}
	return list, err
}

// findIdentity returns the row of any kind that the request path names, and the providers.
func (h *Handler) findIdentity(r route.Request) (k identity.Key, providers []identity.Provider, err error) {
	if providers, err = h.Keys.Providers.List(); err != nil {
		return k, nil, err
	}
	id, err := h.Access.ResolveKeyID(r.HTTP.PathValue("id"))
	if err != nil {
		return k, nil, err
	}
	k, err = h.Keys.Key(r.Ctx, id)
	if k.ID != "" { // an expired key is returned with an error
		err = nil
	}
	return k, providers, err
}

// GetIdentity serves GET /v1/identities/{id}.
func (h *Handler) GetIdentity(r route.Request, _ route.NoBody) (Identity, error) {
	k, providers, err := h.findIdentity(r)
	if err != nil {
		return Identity{}, err
	}
	out := identityOf(k, providers)
	places, err := h.Buckets.Places(k.ID)
	if err != nil {
		return out, err
	}
	for _, b := range places {
		out.Places = append(out.Places, placeOf(b))
	}

	if out.Tokens, err = h.tokensOf(k.ID); err != nil {
		return out, err
	}

	out.Names = map[string]string{}
	for _, rule := range k.Trust {
		if rule.Key != "" {
			out.addDisplayName(identity.Key{ID: rule.Key, Name: h.Keys.KeyName(rule.Key)})
		}
	}

	if k.Kind() != identity.KindGroup {
		children, err := h.Keys.Children(k.ID)
		for _, child := range children {
			out.Keys = append(out.Keys, string(child.ID))
			out.addDisplayName(child)
		}
		return out, err
	}

	// Memberships are stored with the members, so all of them must be examined.
	for _, kind := range [...]identity.Kind{identity.KindUser, identity.KindRole, identity.KindAccessKey} {
		all, err := h.Keys.Identities(kind)
		if err != nil {
			return out, err
		}
		for _, member := range all {
			if slices.Contains(member.Groups, k.ID) || slices.Contains(member.Claimed, k.ID) {
				out.Members = append(out.Members, string(member.ID))
				out.addDisplayName(member)
			}
		}
	}
	return out, nil
}

// CreateIdentity serves POST /v1/identities.
func (h *Handler) CreateIdentity(r route.Request, in CreateIdentityRequest) (Identity, error) {
	providers, err := h.Keys.Providers.List()
	k := identity.Key{ID: identity.KeyID(in.ID), ReuseName: in.ReuseName}
	if err == nil && k.Kind() == identity.KindUser {
		k.QuotaBytes, err = h.Buckets.Cluster().DefaultQuota()
	}
	k.QuotaBytes = *cmp.Or(in.QuotaBytes, &k.QuotaBytes)
	if err == nil {
		err = h.applyIdentityChange(r, &k, in.IdentityChange, providers)
	}
	if err == nil && !in.ReuseName {
		err = h.Access.CheckReusedName(k)
	}
	if err == nil {
		k, err = h.Keys.CreateIdentity(r.Ctx, k)
	}
	return identityOf(k, providers), err
}

// UpdateIdentity serves POST /v1/identities/{id}.
func (h *Handler) UpdateIdentity(r route.Request, in IdentityChange) (Identity, error) {
	k, providers, err := h.findIdentity(r)
	if err == nil {
		change := func(k *identity.Key) error { return h.applyIdentityChange(r, k, in, providers) }
		k, err = h.Keys.UpdateIdentity(r.Ctx, k.ID, change, in.namedFields()...)
	}
	return identityOf(k, providers), err
}

// DeleteIdentity serves DELETE /v1/identities/{id}.
func (h *Handler) DeleteIdentity(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	id := identity.KeyID(r.HTTP.PathValue("id"))
	if id.Kind() == identity.KindAccessKey {
		return route.EmptyResponse{}, route.BadRequest("invalid ID %.80q: want user/NAME, group/NAME or role/NAME", id)
	}
	if err := h.checkScopeHolder(r, id); err != nil {
		return route.EmptyResponse{}, err
	}
	return route.EmptyResponse{}, h.Keys.DeleteKey(r.Ctx, id)
}

// SignOutIdentity serves POST /v1/identities/{id}/sign-out.
func (h *Handler) SignOutIdentity(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	k, _, err := h.findIdentity(r)
	if err == nil && k.Kind() == identity.KindAccessKey {
		err = route.BadRequest("the sessions of an access key end when its secret changes: use granary key rotate")
	}
	if err == nil && k.Kind() == identity.KindUser {
		err = h.checkScopeHolder(r, k.ID)
	}
	if err == nil && (k.Expires.IsZero() || h.Env.Wall().Before(k.Expires)) {
		err = h.Keys.EndSessions(r.Ctx, k.ID)
	}
	return route.EmptyResponse{}, err
}

// requireAdminScope refuses a change that decides who gets into the cluster or its admin API, unless the request
// has the highest scope. Otherwise the scope keys could raise itself.
func requireAdminScope(r route.Request, change string) error {
	if route.HasScope(r.HTTP, route.ScopeAdmin) {
		return nil
	}
	return route.Forbidden(change+" requires the scope admin",
		"create a token with that scope: granary token create NAME --scope admin")
}

// checkScopeHolder requires the scope admin if id names a group that has a scope, or a member of one. Otherwise the
// scope keys could lock out the administrators who can revoke it.
func (h *Handler) checkScopeHolder(r route.Request, id identity.KeyID) error {
	if route.HasScope(r.HTTP, route.ScopeAdmin) {
		return nil
	}
	k, err := h.Keys.Key(r.Ctx, id)
	if errors.Is(err, identity.ErrNoSuchKey) {
		return nil // it has no scope, and a repeated deletion must be able to finish the cleanup
	}
	if err != nil {
		return err
	}
	return h.checkScopedGroups(r, slices.Concat([]identity.KeyID{id}, k.Groups, k.Claimed))
}

// checkScopedGroups requires the scope admin if any of the IDs names a group that has a scope.
func (h *Handler) checkScopedGroups(r route.Request, ids []identity.KeyID) error {
	for i := 0; i < len(ids) && !route.HasScope(r.HTTP, route.ScopeAdmin); i++ {
		k, err := h.Keys.Key(r.Ctx, ids[i])
		if err != nil {
			return err
		}
		if k.Scope != "" {
			return requireAdminScope(r, "a change that concerns "+string(k.ID)+", which has a scope,")
		}
	}
	return nil
}

func groupIDsOf(names []string) (ids []identity.KeyID) {
	for _, name := range names {
		ids = append(ids, identity.GroupID(strings.TrimPrefix(name, "group/")))
	}
	return ids
}

// applyIdentityChange checks that the request may make a change, and applies it to k.
func (h *Handler) applyIdentityChange(r route.Request, k *identity.Key, in IdentityChange,
	providers []identity.Provider) error {
	if k.Scope != "" || in.Scope != nil || len(in.AddTrust)+len(in.RemoveTrust) > 0 {
		if err := requireAdminScope(r, "changing trust rules, a scope or a group that has a scope"); err != nil {
			return err
		}
	}
	if in.Scope != nil && *in.Scope != "" {
		if _, err := route.ParseScope(*in.Scope); err != nil {
			return err
		}
	}

	added, removed := groupIDsOf(in.AddGroups), groupIDsOf(in.RemoveGroups)
	concerned := slices.Concat(added, removed)
	if in.Disabled != nil && (*in.Disabled || k.Disabled) { // this removes or restores the scopes of the groups
		concerned = slices.Concat(concerned, k.Groups, k.Claimed)
	}
	if err := h.checkScopedGroups(r, concerned); err != nil {
		return err
	}

	for _, id := range removed {
		if !slices.Contains(k.Groups, id) {
			return route.BadRequest(
				"%s was not added to %.80s; a membership from a sign-in ends with the trust rule of "+
					"the group, or at the next sign-in", k.ID, id)
		}
	}
	k.Groups = slices.DeleteFunc(append(k.Groups, added...),
		func(id identity.KeyID) bool { return slices.Contains(removed, id) })
	slices.Sort(k.Groups)
	k.Groups = slices.Compact(k.Groups)

	if in.Policy != nil && *in.Policy != "" && *in.Policy != k.Policy {
		p, previous := policy.ParseIdentityOrDenyAll(*in.Policy), policy.ParseIdentityOrDenyAll(k.Policy)
		if err := cmp.Or(p.CheckOwnActions(), p.CheckConditionKeys(previous)); err != nil {
			return err
		}
	}
	k.Policy = *cmp.Or(in.Policy, &k.Policy)
	k.Scope = *cmp.Or(in.Scope, &k.Scope)
	k.Disabled = *cmp.Or(in.Disabled, &k.Disabled)
	k.CreateBuckets = *cmp.Or(in.CreateBuckets, &k.CreateBuckets)
	k.EnableObjectLock = *cmp.Or(in.EnableObjectLock, &k.EnableObjectLock)
	return h.changeTrustRules(k, in, providers)
}

func (h *Handler) changeTrustRules(k *identity.Key, in IdentityChange, providers []identity.Provider) error {
	for i, given := range slices.Concat(in.RemoveTrust, in.AddTrust) {
		key, err := h.Access.ResolveKeyID(given.Key)
		if err != nil {
			return err
		}

		rule := identity.TrustRule{Issuer: given.Provider, Claims: given.Claims, Key: key}
		if at := slices.IndexFunc(providers, func(p identity.Provider) bool { return p.Name == rule.Issuer }); at >= 0 {
			rule.Issuer = providers[at].Issuer
		}

		at := slices.IndexFunc(k.Trust, func(t identity.TrustRule) bool { return t.ID() == rule.ID() })
		switch removes := i < len(in.RemoveTrust); {
		case removes && at < 0:
			return route.BadRequest("%s has no trust rule for this key, or with this provider and exactly these claims",
				k.ID)
		case removes:
			k.Trust = slices.Delete(k.Trust, at, at+1)
		case at < 0:
			k.Trust = append(k.Trust, rule)
		}
	}
	return nil
}
