package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/s3/auth"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/check"
	"granary/sim/wire"
)

// Credential describes a credential of the identity topic. Each has a principal and a group of its own, and gets
// its rights from that group's policy.
type Credential struct {
	Kind string `json:"kind"` // a name in credentialKinds
	// SignsIn makes the user and the membership come from a sign-in, and not from an operator.
	SignsIn    bool          `json:"signsin,omitempty"`
	Revocation string        `json:"revocation"`
	At         time.Duration `json:"at"` // time of the revocation, from the start of the faults
}

var (
	anyRevocations = []string{"none", "disable", "disable", "delete principal", "rotate", "leave group", "delete group",
		"deny"}
	childRevocations   = append(slices.Clone(anyRevocations), "delete row")
	sessionRevocations = append(slices.Clone(anyRevocations), "remove rule", "remove provider")

	keySessionRevocations = append(slices.Clone(childRevocations), "sign out")
	linkRevocations       = append(slices.Clone(childRevocations), "block public access", "limit lifetime")
	// The principal of an assumed role is the role, and its row is the access key of the user who assumed it.
	assumedRevocations = append(slices.Clone(keySessionRevocations), "remove rule", "disable user", "delete user",
		"sign out user", "remove allow")
)

// credentialKinds lists the kinds of credential with the revocations that apply to them.
var credentialKinds = []struct {
	name        string
	revocations []string
}{
	{"key", childRevocations}, {"limited key", childRevocations}, {"key session", keySessionRevocations},
	{"link", linkRevocations}, {"user session", sessionRevocations}, {"role session", sessionRevocations},
	{"assumed role", assumedRevocations},
}

// The objects that credentials try to read. Principals may read the first two, and limits allow the first and
// the last.
const (
	objectInside  = "shared/inside"
	objectOutside = "private/outside"
	objectForeign = "shared/foreign"
)

// issuers holds the provider that stays, and the one that is removed.
var issuers = [...]string{"https://stays.example", "https://removed.example"}

// credentialHolder is the client that holds one credential.
type credentialHolder struct {
	*simulation
	Credential
	all             []*credentialHolder
	name            string
	principal, row  identity.KeyID
	rand            *rand.Rand
	client          wire.S3Client
	requests, steps check.CredentialHistory
}

func (h *credentialHolder) isLimited() bool { return h.Kind != "key" }

func (h *credentialHolder) issuer() string {
	if h.Revocation == "remove provider" {
		return issuers[1]
	}
	return issuers[0]
}

func (h *credentialHolder) claims(extra bool) map[string]any {
	return map[string]any{"sub": "job:" + h.name, "team": h.name, "extra": extra}
}

// issueAll stores the objects and the providers, and issues the plan's credentials through different nodes.
func (sim *simulation) issueAll(ctx context.Context, holders []*credentialHolder) error {
	owner := sim.w.S3Client(sim.key, time.Minute)
	for _, key := range []string{objectInside, objectOutside, objectForeign} {
		err := sim.retrySetup(ctx, func() error {
			resp, body, err := owner.Fetch(0, wire.Request{
				Method: http.MethodPut,
				Target: "/" + bucketName + "/" + key,
				Body:   strings.NewReader("x"),
				Length: 1,
			})
			if err == nil && resp.Status != http.StatusOK {
				err = fmt.Errorf("put %s: %s", key, body)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	err := sim.retrySetup(ctx, func() error {
		return sim.onStore(ctx, 0, func(ctx context.Context, s *bucket.Store) error {
			return errors.Join(s.Identities().Providers.Put(ctx, identity.Provider{
				Issuer:   issuers[0],
				Name:     "stays",
				Audience: "sim",
			}),
				s.Identities().Providers.Put(ctx,
					identity.Provider{Issuer: issuers[1], Name: "removed", Audience: "sim"}),
				ensureIdentity(ctx, s, identity.Key{
					ID:    identity.GroupID("extra"),
					Trust: []identity.TrustRule{{Issuer: issuers[0], Claims: map[string]string{"extra": "true"}}},
				}))
		})
	})
	err = errors.Join(err, sim.w.Env.Sleep(ctx, propagationTime))
	for i := 0; i < len(holders) && err == nil; i++ {
		c := sim.plan.Config.Credentials[i]
		h := &credentialHolder{
			simulation: sim,
			Credential: c,
			all:        holders,
			name:       fmt.Sprint("p", i),
			rand:       rand.New(rand.NewPCG(sim.plan.Seed, uint64(1000+i))),
			client:     sim.w.S3Client(identity.Key{}, 3*time.Second),
		}
		h.requests.Name = fmt.Sprintf("%s %+v", h.name, c)
		h.steps.Name, holders[i] = "running request of "+h.requests.Name, h
		err = sim.retrySetup(ctx, func() error { return sim.onStore(ctx, i%len(sim.w.Machines), h.issue) })
	}
	return err
}

// retrySetup repeats a step of the setup, which Buggify can make fail before any fault has begun.
func (sim *simulation) retrySetup(ctx context.Context, step func() error) (err error) {
	for range 20 {
		if err = step(); err == nil || sim.w.Env.Sleep(ctx, time.Second) != nil {
			break
		}
	}
	return err
}

// ensureIdentity creates a user, group or role, or completes an earlier attempt to do so.
func ensureIdentity(ctx context.Context, s *bucket.Store, k identity.Key) error {
	k.ReuseName = true
	_, err := s.Identities().CreateIdentity(ctx, k)
	if errors.Is(err, identity.ErrIdentityExists) {
		_, err = s.Identities().UpdateIdentity(ctx, k.ID, func(*identity.Key) error { return nil })
	}
	return err
}

// createPrincipal creates the holder's group and its user or role, and returns the latter with its trust rule.
func (h *credentialHolder) createPrincipal(ctx context.Context, s *bucket.Store) (identity.Key, identity.RuleID,
	error) {
	ruleOn := func(claim string) []identity.TrustRule {
		return []identity.TrustRule{{
			Issuer: h.issuer(),
			Claims: map[string]string{claim: h.claims(false)[claim].(string)},
		}}
	}
	group := identity.Key{
		ID:     identity.GroupID(h.name),
		Policy: readPolicy("Allow", objectInside, objectOutside),
		Trust:  ruleOn("team"),
	}
	if err := ensureIdentity(ctx, s, group); err != nil {
		return identity.Key{}, "", err
	}
	if h.SignsIn {
		return s.Identities().SingleSignOn.SignIn(ctx, h.issuer(), h.claims(false), h.name)
	}
	k := identity.Key{ID: identity.UserID(h.name), Groups: []identity.KeyID{group.ID}}
	if h.Kind == "role session" {
		k.ID, k.Trust = identity.RoleID(h.name), ruleOn("sub")
	}
	if h.Kind == "assumed role" {
		k.Groups, k.Policy = nil, `{"Statement":{"Effect":"Allow","Action":"sts:AssumeRole","Resource":"*"}}`
	}
	if err := ensureIdentity(ctx, s, k); err != nil || h.Kind != "role session" {
		return k, "", err
	}
	return s.Identities().SingleSignOn.MatchRole(ctx, k.ID, h.issuer(), h.claims(false))
}

func (h *credentialHolder) issue(ctx context.Context, s *bucket.Store) error {
	k, rule, err := h.createPrincipal(ctx, s)
	if err != nil {
		return err
	}
	h.principal = k.ID
	limit, end := readPolicy("Allow", "shared/*"), h.w.Env.Wall().Add(12*time.Hour)
	switch h.Kind {
	case "key", "key session":
		k, err = s.Identities().PutKey(ctx, identity.Key{Parent: k.ID})
		rule = ""
	case "assumed role":
		return h.assumeRole(ctx, s, identity.Session{Use: identity.UseS3, Expires: end, Policy: limit})
	case "limited key":
		k, err = s.Identities().PutKey(ctx, identity.Key{Parent: k.ID, Limit: limit})
	case "link":
		k, err = s.Identities().PutKey(ctx, identity.Key{
			Parent:  k.ID,
			Expires: end,
			Share:   &identity.Share{Bucket: bucketName, Prefix: "shared/"},
		})
	}
	c := identity.Credentials{ID: k.ID, Secret: k.Secret}
	if h.row = k.ID; err == nil && strings.HasSuffix(h.Kind, "session") {
		c, err = s.Identities().IssueSession(k,
			identity.Session{Use: identity.UseS3, Expires: end, Rule: rule, Policy: limit})
	}
	signer := &h.client.Signer
	signer.Key = auth.KeyID(c.ID)
	signer.Secret = auth.Secret(c.Secret)
	signer.Token = c.Token
	return err
}

// assumeRole creates a role that trusts the holder's user, and assumes it with a new access key of that user.
func (h *credentialHolder) assumeRole(ctx context.Context, s *bucket.Store, session identity.Session) error {
	role := identity.Key{
		ID:     identity.RoleID(h.name),
		Groups: []identity.KeyID{identity.GroupID(h.name)},
		Trust:  []identity.TrustRule{{Key: h.principal}},
	}
	k, err := s.Identities().PutKey(ctx, identity.Key{Parent: h.principal})
	if err := errors.Join(err, ensureIdentity(ctx, s, role)); err != nil {
		return err
	}
	found, err := s.Identities().FindSigner(ctx, k.ID, "")
	who, errCaller := s.Identities().ResolveCaller(ctx, found, k.Secret)
	if err := errors.Join(err, errCaller); err != nil {
		return err
	}
	c, err := s.Identities().AssumeRole(ctx, who, role.ID, policy.Request{}, session)
	h.principal, h.row = role.ID, k.ID
	signer := &h.client.Signer
	signer.Key = auth.KeyID(c.ID)
	signer.Secret = auth.Secret(c.Secret)
	signer.Token = c.Token
	return err
}

// alsoRevokes reports whether the holder's revocation ends the credential of another holder too.
func (h *credentialHolder) alsoRevokes(other *credentialHolder) bool {
	if h.Revocation == "block public access" || h.Revocation == "limit lifetime" {
		return other.Kind == "link"
	}
	return h.Revocation == "remove provider" && other.Revocation == h.Revocation
}

func (h *credentialHolder) revoke(ctx context.Context, s *bucket.Store) (err error) {
	update := func(id identity.KeyID, change func(*identity.Key)) error {
		_, err := s.Identities().UpdateIdentity(ctx, id, func(k *identity.Key) error { change(k); return nil })
		return err
	}
	switch group, user := identity.GroupID(h.name), identity.UserID(h.name); h.Revocation {
	case "disable":
		return update(h.principal, func(k *identity.Key) { k.Disabled = true })
	case "deny":
		return update(h.principal, func(k *identity.Key) { k.Policy = readPolicy("Deny", "*") })
	case "remove rule":
		return update(h.principal, func(k *identity.Key) { k.Trust = nil })
	case "leave group":
		if h.SignsIn {
			return update(group, func(k *identity.Key) { k.Trust = nil })
		}
		return update(h.principal, func(k *identity.Key) { k.Groups = nil })
	case "delete principal":
		return s.Identities().DeleteKey(ctx, h.principal)
	case "delete row":
		return s.Identities().DeleteKey(ctx, h.row)
	case "delete group":
		return s.Identities().DeleteKey(ctx, group)
	case "remove provider":
		return s.Identities().Providers.Delete(ctx, h.issuer())
	case "sign out":
		return s.Identities().EndSessions(ctx, h.principal)
	case "disable user":
		return update(user, func(k *identity.Key) { k.Disabled = true })
	case "remove allow":
		return update(user, func(k *identity.Key) { k.Policy = "" })
	case "delete user":
		return s.Identities().DeleteKey(ctx, user)
	case "sign out user":
		return s.Identities().EndSessions(ctx, user)
	case "limit lifetime":
		return s.Cluster().SetMaxLinkSeconds(ctx, 1)
	case "block public access":
		b, err := s.ByName(ctx, bucketName)
		if err != nil {
			return err
		}
		return s.SetPublicAccessBlock(ctx, b, &policy.PublicAccessBlock{RestrictPublicBuckets: true})
	case "rotate":
		_, err = s.Identities().RotateKey(ctx, h.row, 0)
		return err
	}
	return fmt.Errorf("unknown revocation %q", h.Revocation)
}
