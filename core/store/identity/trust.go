package identity

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/store/internal/global"
)

// Limits on a trust rule.
const (
	ruleClaimsMax = 16
	claimBytesMax = 1024 // of a name and its value together
)

// TrustRule selects tokens of an OpenID Connect provider. It identifies a user's subject, a group's members,
// or the subjects that may assume a role. The rule of a role can instead name an access key or a user.
type TrustRule struct {
	Issuer string `cbor:"1,keyasint"`
	// Claims holds the required value of each claim. A value that ends in * requires only that prefix.
	Claims map[string]string `cbor:"2,keyasint"`

	// Key is an access key, or a user with all their access keys.
	Key KeyID `cbor:"3,keyasint,omitempty"`
	// Reference is the incarnation of Key that is trusted. The store sets it.
	Reference reference `cbor:"4,keyasint,omitzero"`
}

// RuleID identifies a trust rule by its content.
type RuleID string

// Compare orders rule IDs bytewise.
func (r RuleID) Compare(o RuleID) int { return cmp.Compare(r, o) }

// ID returns the SHA-256 of the rule, in hexadecimal.
func (t TrustRule) ID() RuleID {
	text := strconv.AppendQuoteToASCII(nil, t.Issuer)
	for _, name := range slices.Sorted(maps.Keys(t.Claims)) {
		text = strconv.AppendQuoteToASCII(strconv.AppendQuoteToASCII(text, name), t.Claims[name])
	}
	sum := sha256.Sum256(append(text, t.Key...))
	return RuleID(hex.EncodeToString(sum[:]))
}

// ruleOutcome is the result of comparing the claims of a token with a trust rule.
type ruleOutcome uint8

const (
	ruleContradicted ruleOutcome = iota
	ruleUndecided                // no claim contradicts the rule, but one is missing or unverified
	ruleSatisfied
)

// compare compares the claims of a verified token with the rule. Booleans and numbers are compared as text. If a claim
// is a list, one of its elements must match.
//
// What a person controls proves nothing either way. They can withhold a claim by removing its scope from the URL of
// the sign-in page, and they can enter any address at the provider as long as it need not be verified.
func (t TrustRule) compare(issuer string, claims map[string]any) ruleOutcome {
	if issuer != t.Issuer || len(t.Claims) == 0 {
		return ruleContradicted
	}
	outcome := ruleSatisfied
	for _, name := range slices.Sorted(maps.Keys(t.Claims)) {
		list, isList := claims[name].([]any)
		if !isList {
			list = []any{claims[name]}
		}
		if claims[name] == nil || IsUnverifiedClaim(claims, strings.TrimSuffix(name, "_verified")) {
			outcome = ruleUndecided
		} else if !slices.ContainsFunc(list, func(have any) bool { return matchesClaim(t.Claims[name], have) }) {
			return ruleContradicted
		}
	}
	return outcome
}

// IsUnverifiedClaim reports whether the named claim is an email address or a phone number that the provider does not
// state to have verified.
//
// Source: OpenID Connect Core 1.0, section 5.1.
func IsUnverifiedClaim(claims map[string]any, name string) bool {
	return (name == "email" || name == "phone_number") && !matchesClaim("true", claims[name+"_verified"])
}

func matchesClaim(want string, claim any) bool {
	var have string
	switch v := claim.(type) {
	case string, bool, json.Number:
		have = fmt.Sprint(v)
	case float64:
		have = strconv.FormatFloat(v, 'f', -1, 64)
	default:
		return false
	}
	if prefix, ok := strings.CutSuffix(want, "*"); ok {
		return strings.HasPrefix(have, prefix)
	}
	return have == want
}

// findProblem returns the reason why the rule is not valid for a row of the given kind, or "".
func (t TrustRule) findProblem(kind Kind) string {
	if t.Key != "" {
		if kind != KindRole || t.Key.Kind() > KindUser || t.Issuer != "" || len(t.Claims) > 0 {
			return "only a role can trust a key, and its rule names one access key or user, and no provider or claims"
		}
		return ""
	}

	if t.Issuer == "" || len(t.Claims) == 0 || len(t.Claims) > ruleClaimsMax {
		return fmt.Sprintf("want a provider, and 1 to %d claims", ruleClaimsMax)
	}
	sub := t.Claims["sub"]
	if kind == KindUser { // compared by its ID, so a star in the subject is an ordinary character
		if len(t.Claims) != 1 || sub == "" || strings.HasSuffix(sub, "*") || len(sub) > claimBytesMax {
			return "the rule of a user must be one exact value of the claim sub"
		}
		return ""
	}

	for _, name := range slices.Sorted(maps.Keys(t.Claims)) {
		value := t.Claims[name]
		if name == "" || value == "" || len(name)+len(value) > claimBytesMax ||
			strings.Contains(value[:len(value)-1], "*") {
			return fmt.Sprintf("claim %.40q: want a name and a value of at most %d bytes, with * only at its end",
				name, claimBytesMax)
		}
	}

	if kind == KindRole && !namesTenant(sub) {
		return "the rule of a role needs the claim sub, with a complete owner, namespace or host before any *, such " +
			"as repo:OWNER/* or system:serviceaccount:NAMESPACE:*"
	}
	return ""
}

// namesTenant reports whether the subject of a rule is exact, or confines its wildcard to one tenant. That matters
// because providers such as GitHub Actions issue tokens to everybody, and Kubernetes to every pod. Subjects begin
// with a type and a tenant, as in repo:OWNER/, spiffe://DOMAIN/ and system:serviceaccount:NAMESPACE:, so both must
// be complete: repo:acme* would also admit acme-evil.
func namesTenant(sub string) bool {
	prefix, isPattern := strings.CutSuffix(sub, "*")
	if !isPattern {
		return sub != ""
	}
	prefix = strings.TrimPrefix(prefix, "system:") // the types of Kubernetes have two words
	complete := prefix[:strings.LastIndexAny(prefix, ":/")+1]
	return len(strings.FieldsFunc(complete, func(r rune) bool { return r == ':' || r == '/' })) >= 2
}

// applyTrust returns row with the trust rules of k.
func (s *Store) applyTrust(ctx context.Context, row keyRow, k Key, stamp hlc.Stamp) (keyRow, error) {
	for id, r := range row.Trust.All() {
		if r.Value != nil && !slices.ContainsFunc(k.Trust, func(t TrustRule) bool { return t.ID() == id }) {
			row.Trust = row.Trust.JoinKey(id, crdt.LWW[*TrustRule]{Stamp: stamp})
		}
	}

	for _, rule := range k.Trust {
		if old := row.findRule(rule.ID()); old != nil && !s.keys.isOrphaned(*old) {
			continue
		}
		if rule.Key != "" {
			bound, err := s.bindKeyRule(ctx, rule.Key)
			if err != nil {
				return row, err
			}
			row.Trust = row.Trust.JoinKey(rule.ID(), crdt.LWW[*TrustRule]{Stamp: stamp, Value: bound})
			continue
		}

		provider, err := global.ReadQuorum(ctx, s.global, s.Providers.table, "provider", rule.Issuer)
		if err != nil {
			return row, err
		}
		if provider.State.Value == nil {
			return row, fmt.Errorf("provider %.100q: %w", rule.Issuer, ErrNoSuchProvider)
		}

		if k.Kind() == KindUser {
			others, err := s.keys.findUsers(rule.ID())
			if err != nil {
				return row, err
			}
			if at := slices.IndexFunc(others, func(o namedRow) bool { return o.id != k.ID }); at >= 0 {
				return row, invalidError(fmt.Sprintf("%s: this subject already signs in as %s", k.ID, others[at].id))
			}
		}
		row.Trust = row.Trust.JoinKey(rule.ID(), crdt.LWW[*TrustRule]{Stamp: stamp, Value: &rule})
	}
	return row, nil
}

// findRule returns the row's trust rule with the given ID, or nil.
func (k keyRow) findRule(id RuleID) *TrustRule {
	r, _ := k.Trust.Get(id)
	return r.Value
}

// matchRule returns the ID of the first of the row's trust rules that has the given outcome, or "".
func (k keyRow) matchRule(issuer string, claims map[string]any, outcome ruleOutcome) RuleID {
	for id, r := range k.Trust.All() {
		if r.Value != nil && r.Value.compare(issuer, claims) == outcome {
			return id
		}
	}
	return ""
}
