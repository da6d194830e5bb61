package bucketapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"granary/core/api/admin/route"
	"granary/core/cluster/quorum"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// PublicPrefix is a key prefix under which everybody may read objects.
type PublicPrefix struct {
	Prefix string `json:"prefix"` // empty for the whole bucket
	// List also lets everybody list the keys under the prefix.
	List bool `json:"list,omitempty"`
}

// MakePrivateRequest is a request to revoke public access.
type MakePrivateRequest struct {
	// Prefix selects the PublicPrefix to remove. It is ignored if All is set.
	Prefix string `json:"prefix,omitempty"`
	// All removes every statement that makes the policy public, and disables ACLs.
	All bool `json:"all,omitempty"`
}

// CheckPolicyPrefix rejects a key prefix that a policy cannot match literally.
func CheckPolicyPrefix(prefix string) error {
	if strings.ContainsAny(prefix, "*?$") || prefix != strings.TrimSpace(prefix) {
		return route.BadRequest(
			"the prefix %.200q must not begin or end with a space, or contain *, ? or $, which are "+
				"wildcards and variables in policies", prefix)
	}
	return nil
}

// prefixGrantsOf returns the permissions that the policy's generated statements grant (see
// policy.FolderStatement), in their order. The Key of a public grant is empty. Statements that were written by
// hand are not reported. lists tells, for each grant, whether it includes listing.
func prefixGrantsOf(b *bucket.Bucket) (grants []Grant, lists []bool) {
	var document struct{ Statement []json.RawMessage }
	if b.Policy == nil || json.Unmarshal([]byte(b.Policy.Document()), &document) != nil {
		return nil, nil
	}

	for _, raw := range document.Statement {
		key, access, prefix, ok := parseFolderStatement(b.Name, raw)
		if !ok {
			continue
		}
		i := slices.IndexFunc(grants, func(g Grant) bool { return g.Key == key && g.Prefix == prefix })
		if i < 0 {
			i = len(grants)
			grants = append(grants, Grant{Key: key, Prefix: prefix})
			lists = append(lists, false)
		}
		grants[i].Read = grants[i].Read || access == policy.AccessRead
		grants[i].Write = grants[i].Write || access == policy.AccessWrite
		lists[i] = lists[i] || access == policy.AccessList
	}
	return grants, lists
}

// parseFolderStatement is the inverse of policy.FolderStatement. ok is false for any other statement.
func parseFolderStatement(name string, raw json.RawMessage) (key string, access policy.Access, prefix string,
	ok bool) {
	var s policy.Statement
	d := json.NewDecoder(bytes.NewReader(raw))
	d.DisallowUnknownFields()
	if d.Decode(&s) != nil {
		return "", "", "", false
	}
	key, rest, _ := strings.Cut(s.Sid, " ")
	verb, prefix, _ := strings.Cut(rest, " ")
	if s.Principal == "*" {
		key = ""
	}
	got, _ := json.Marshal(s) // neither can fail: they hold only JSON values
	want, _ := json.Marshal(policy.FolderStatement(name, prefix, key, policy.Access(verb)))
	return key, policy.Access(verb), prefix, bytes.Equal(got, want)
}

// describePrefixGrants sets the public prefixes and the prefix grants of out.
func (h *Handler) describePrefixGrants(b *bucket.Bucket, out *Bucket) {
	effective := *b
	effective.Policy = h.Buckets.EffectivePolicy(b)
	grants, lists := prefixGrantsOf(&effective)
	for i, g := range grants {
		switch {
		case g.Key != "":
			g.KeyName = h.Keys.KeyName(identity.KeyID(g.Key))
			out.PrefixGrants = append(out.PrefixGrants, g)
		case g.Read:
			out.PublicPrefixes = append(out.PublicPrefixes, PublicPrefix{g.Prefix, lists[i]})
		}
	}
}

// replaceFolderStatements removes a principal's generated statements for a prefix that are in remove, and adds
// those in add. It keeps all other statements.
func (h *Handler) replaceFolderStatements(r route.Request, b *bucket.Bucket, prefix, key string,
	remove, add []policy.Access) error {
	if err := CheckPolicyPrefix(prefix); err != nil {
		return err
	}
	var sids []string
	for _, access := range remove {
		sids = append(sids, policy.FolderSid(prefix, key, access))
	}

	var statements []policy.Statement
	for _, access := range add {
		statements = append(statements, policy.FolderStatement(b.Name, prefix, key, access))
	}

	return h.Buckets.EditPolicy(r.Ctx, b, func(p *policy.Policy) (*policy.Policy, error) {
		p, err := p.WithoutStatements(b.Name, sids...)
		if err != nil {
			return nil, err
		}
		return p.WithStatements(b.Name, statements...)
	})
}

// MakePublic lets everybody read the objects under a prefix. It replaces the earlier setting of that prefix.
func (h *Handler) MakePublic(r route.Request, in PublicPrefix) (Bucket, error) {
	add := []policy.Access{policy.AccessRead}
	if in.List {
		add = append(add, policy.AccessList)
	}
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		if b.PublicAccessBlock != nil && b.PublicAccessBlock.RestrictPublicBuckets {
			return errPublicBlocked(b, "RestrictPublicBuckets")
		}
		return h.replaceFolderStatements(r, b, in.Prefix, "", []policy.Access{policy.AccessList}, add)
	})
}

// errPublicBlocked returns the error for public access that an option of the public access block forbids.
func errPublicBlocked(b *bucket.Bucket, option string) *route.Error {
	e := route.ToError(bucket.ErrPublicBlocked)
	e.Message = fmt.Sprintf("bucket %q: the public access block (%s) forbids this public access", b.Name, option)
	return e
}

// MakePrivate serves POST /v1/buckets/{name}/private.
func (h *Handler) MakePrivate(r route.Request, in MakePrivateRequest) (Bucket, error) {
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		if !in.All {
			grants, _ := prefixGrantsOf(b)
			if !slices.ContainsFunc(grants, func(g Grant) bool { return g.Key == "" && g.Prefix == in.Prefix }) {
				return errNoSuchRule(b, "public prefix %.200q", in.Prefix)
			}
			both := []policy.Access{policy.AccessRead, policy.AccessList}
			return h.replaceFolderStatements(r, b, in.Prefix, "", both, nil)
		}

		// Both settings are written even if they appear to be private. A failed request may have left another value
		// on a node that the read has missed, and that value would spread later.
		err := h.Buckets.EditPolicy(r.Ctx, b, func(p *policy.Policy) (*policy.Policy, error) {
			if !p.IsPublic() {
				return p, nil
			}
			return p.WithoutPublicAccess(b.Name)
		})
		if err != nil {
			return err
		}
		b.Ownership, b.PublicRead = bucket.OwnerEnforced, false
		return quorum.WrapPartialFailure("ACLs of bucket "+b.Name, h.Buckets.SetOwnership(r.Ctx, *b, b.Ownership))
	})
}

// PreviewPrivateQuery has the fields of a MakePrivateRequest.
type PreviewPrivateQuery struct {
	Prefix string `query:"prefix" json:"-"` // the public prefix to remove
	All    bool   `query:"all" json:"-"`    // removes all public access instead
}

// PreviewPrivate serves GET /v1/buckets/{name}/private/preview.
func (h *Handler) PreviewPrivate(r route.Request, b bucket.Bucket, in PreviewPrivateQuery) (
	[]bucket.FolderAccess, error) {
	var err error
	if in.All {
		b.Ownership = bucket.OwnerEnforced
		b.Policy, err = b.Policy.WithoutPublicAccess(b.Name)
	} else {
		b.Policy, err = b.Policy.WithoutStatements(b.Name, policy.FolderSid(in.Prefix, "", policy.AccessRead),
			policy.FolderSid(in.Prefix, "", policy.AccessList))
	}
	return b.DescribeAccess(nil), err
}

// changePrefixGrant grants or revokes an access key's permissions on a prefix, by editing the bucket policy.
func (h *Handler) changePrefixGrant(r route.Request, id identity.KeyID, in Grant, allow bool) (Bucket, error) {
	var kinds []policy.Access
	if in.Read {
		kinds = append(kinds, policy.AccessRead, policy.AccessList)
	}
	if in.Write {
		kinds = append(kinds, policy.AccessWrite)
	}
	if id == "" || in.Owner || len(kinds) == 0 {
		return Bucket{}, route.BadRequest(
			"a prefix requires an access key and the read or write permission, and cannot " +
				"be combined with the owner permission")
	}

	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		if allow {
			if err := h.checkPrefixGrantee(b, id); err != nil {
				return err
			}
			return h.replaceFolderStatements(r, b, in.Prefix, string(id), nil, kinds)
		}
		grants, _ := prefixGrantsOf(b)
		if !slices.ContainsFunc(grants, func(g Grant) bool { return g.Key == string(id) && g.Prefix == in.Prefix }) {
			return errNoSuchRule(b, "permission of the access key %.140q on the prefix %.200q", in.Key, in.Prefix)
		}
		return h.replaceFolderStatements(r, b, in.Prefix, string(id), kinds, nil)
	})
}

// checkPrefixGrantee refuses a prefix grant that would allow its access key nothing. A policy has one binding for each
// name, so binding the name anew would also give the key the statements of its predecessor.
func (h *Handler) checkPrefixGrantee(b *bucket.Bucket, id identity.KeyID) error {
	for _, binding := range b.PolicyBindings {
		if binding.Name == string(id) && h.Keys.IsKeptByUser(binding) {
			e := route.BadRequest("in the policy of bucket %q, the name %s stands for user/%s and a deleted access key",
				b.Name, id, id)
			e.Hint = "revoke the prefix grants of that name, or set the whole policy again to include the new key"
			return e
		}
	}
	return nil
}

// changeVersionDeletion forbids an access key to delete versions, or lifts that ban, by editing the bucket policy.
func (h *Handler) changeVersionDeletion(r route.Request, id identity.KeyID, in Grant, allow bool) (Bucket, error) {
	if in != (Grant{Key: in.Key, DeleteVersions: true}) {
		return Bucket{}, route.BadRequest(
			"the permission to delete versions cannot be combined with a prefix or with " +
				"other permissions")
	}
	if _, err := h.Keys.Key(r.Ctx, id); err != nil { // a mistyped name would protect nothing
		return Bucket{}, err
	}

	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		if !allow && slices.ContainsFunc(b.Grants, func(g bucket.Grant) bool { return g.Key == id && g.Owner }) {
			return route.BadRequest("the key %.140q has the owner permission, so it could lift this restriction: use "+
				"another key", in.Key)
		}
		ban := policy.DenyVersionDeletion(b.Name, string(id))
		return h.Buckets.EditPolicy(r.Ctx, b, func(p *policy.Policy) (*policy.Policy, error) {
			p, err := p.WithoutStatements(b.Name, ban.Sid)
			if err != nil {
				return p, err
			}
			if allow {
				return p, nil
			}
			return p.WithStatements(b.Name, ban)
		})
	})
}

// SetPublicAccessBlock replaces a bucket's public access block, or removes it if no option is set.
func (h *Handler) SetPublicAccessBlock(r route.Request, in policy.PublicAccessBlock) (Bucket, error) {
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		b.PublicAccessBlock = &in
		if in == (policy.PublicAccessBlock{}) {
			b.PublicAccessBlock = nil
		}
		return h.Buckets.SetPublicAccessBlock(r.Ctx, *b, b.PublicAccessBlock)
	})
}

// SetACLs enables or disables ACLs by changing a bucket's ownership controls, and sets the bucket's own ACL.
func (h *Handler) SetACLs(r route.Request, in SetACLsRequest) (Bucket, error) {
	publicList := in.PublicList != nil && *in.PublicList
	if publicList && !in.Enabled {
		return Bucket{}, route.BadRequest("public listing is an ACL, and requires that ACLs are enabled")
	}
	if in.Enabled && !in.Confirm {
		if err := h.checkDormantACLs(r.Ctx, r.HTTP.PathValue("name")); err != nil {
			return Bucket{}, err
		}
	}

	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		block := cmp.Or(b.PublicAccessBlock, &policy.PublicAccessBlock{})
		if publicList && (block.BlockPublicAcls || block.IgnorePublicAcls) {
			return errPublicBlocked(b, "BlockPublicAcls or IgnorePublicAcls")
		}
		if !in.Enabled {
			b.Ownership, b.PublicRead = bucket.OwnerEnforced, false
		} else if !b.Ownership.EnablesACLs() {
			b.Ownership = bucket.OwnerPreferred
		}
		if err := h.Buckets.SetOwnership(r.Ctx, *b, b.Ownership); err != nil {
			return err
		}
		if in.PublicList == nil {
			return nil
		}
		b.PublicRead = publicList
		return quorum.WrapPartialFailure("ACL of bucket "+b.Name, h.Buckets.SetPublicRead(r.Ctx, *b, publicList))
	})
}

// SetPolicy serves PUT /v1/buckets/{name}/policy.
func (h *Handler) SetPolicy(r route.Request, in SetPolicyRequest) (Bucket, error) {
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) (err error) {
		var current json.RawMessage
		if b.Policy != nil {
			current = json.RawMessage(b.Policy.Document())
		}
		if err := in.check(b, "policy", current); err != nil {
			return err
		}

		var p *policy.Policy
		if len(in.Policy) > 0 {
			if p, err = policy.Parse(b.Name, string(in.Policy)); err != nil {
				return err
			}
		}
		if err := p.CheckConditionKeys(b.Policy); err != nil {
			return err
		}
		err = h.Buckets.SetPolicy(r.Ctx, *b, p)
		b.Policy, b.PolicyBindings = p, nil
		return err
	})
}
