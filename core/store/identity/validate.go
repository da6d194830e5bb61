package identity

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"granary/core/s3/policy"
)

// SelfRole is the reserved role name with which an access key asks for temporary credentials of its own.
const SelfRole = "self"

var identityName = regexp.MustCompile(`^[a-z0-9][a-z0-9._@-]{0,63}$`)

// CheckIdentityName validates the name of a user, role or group.
//
// Errors: ErrInvalidKey.
func CheckIdentityName(name string) error {
	if identityName.MatchString(name) {
		return nil
	}
	return invalidError(fmt.Sprintf("the name %.70q is not valid: use up to 64 lower-case letters, digits and "+
		"the characters . _ @ -, without spaces, and start with a letter or digit", name))
}

// invalidError is ErrInvalidKey with a message that does not mention access keys.
type invalidError string

// Error returns the message.
func (e invalidError) Error() string { return string(e) }

// Unwrap returns ErrInvalidKey.
func (invalidError) Unwrap() error { return ErrInvalidKey }

// validateIdentity checks that the fields of k suit its kind, and reports all violations together.
func (k Key) validateIdentity() error {
	var faults []error
	kind := k.Kind()
	refuse := func(wrong bool, format string, args ...any) {
		if wrong {
			faults = append(faults, invalidError(fmt.Sprintf("%.80s: ", k.Describe())+fmt.Sprintf(format, args...)))
		}
	}

	if kind >= KindUser {
		faults = append(faults, CheckIdentityName(k.ID.Name()))
		refuse(k.Parent != "" || !k.Expires.IsZero(), "only access keys and share links have a parent or expire")
	}

	hasPermissions := k.CreateBuckets || k.EnableObjectLock || k.SetDates || k.QuotaBytes != 0
	refuse(k.ID == RoleID(SelfRole), "the name is reserved")
	refuse(k.QuotaBytes < 0, "the quota must not be negative")
	refuse(k.Parent != "" && (hasPermissions || k.Policy != "" || len(k.Groups) > 0),
		"it acts as %s: set the policy, groups, permissions and quota there", k.Parent)
	refuse(k.Limit != "" && (k.Parent == "" || kind != KindAccessKey), "only the access key of a user has a limit")
	refuse(kind == KindGroup && (hasPermissions || len(k.Groups) > 0 || k.Disabled),
		"a group has no permissions besides its policy and grants, cannot be disabled, and cannot join a group")
	refuse(kind != KindGroup && k.Scope != "", "only groups have a scope")
	refuse(kind < KindUser && len(k.Trust) > 0, "only users, groups and roles have trust rules")
	refuse(len(k.Groups) > MembershipsMax, "%d groups; at most %d", len(k.Groups), MembershipsMax)
	refuse(len(k.Trust) > TrustRulesMax, "%d trust rules; at most %d", len(k.Trust), TrustRulesMax)
	refuse(slices.ContainsFunc(k.Groups, func(id KeyID) bool { return id.Kind() != KindGroup }),
		"the ID of a group must have the form group/NAME")
	for _, rule := range k.Trust {
		problem := rule.findProblem(kind)
		refuse(problem != "", "trust rule: %s", problem)
	}

	documents := []string{k.Policy, k.Limit}
	if k.Share != nil {
		refuse(k.Parent == "" || k.Expires.IsZero(), "a share link needs a parent and an expiry time")
		refuse(k.Share.FileBytesMax < 0, "the maximum size of a file must not be negative")
		refuse(k.Share.File && (k.Share.Upload || k.Share.Prefix == ""), "a link to a file needs a key, and only reads")
		documents = append(documents, k.Share.limit())
	}

	for _, document := range documents {
		if document != "" {
			_, err := policy.ParseIdentity(document)
			faults = append(faults, err)
			refuse(document != policy.Compact(document), "a policy of this size must be stored without white space")
		}
	}
	return errors.Join(faults...)
}

// Length limits of the fields of an access key, in bytes.
const (
	KeyIDMax     = 128
	KeySecretMax = 128
	KeyNameMax   = 128
)

// Validate checks the ID, secret and name of k, and reports all violations together.
//
// Errors: ErrInvalidKey.
func (k Key) Validate() error {
	var faults []error
	check := func(ok bool, why string, most int) {
		if !ok {
			faults = append(faults, fmt.Errorf("access key %.40q: %w: %s %d", k.ID, ErrInvalidKey, why, most))
		}
	}
	check(isPrintable(string(k.ID)) && !strings.ContainsAny(string(k.ID), "/,= ") && len(k.ID) <= KeyIDMax,
		"the ID must be printable ASCII without spaces, '/', ',' or '=', with a length of 1 to", KeyIDMax)
	check(isPrintable(k.Secret) && len(k.Secret) <= KeySecretMax,
		"the secret must be printable ASCII, with a length of 1 to", KeySecretMax)
	check(len(k.Name) <= KeyNameMax, "the length of the name in bytes must be at most", KeyNameMax)
	return errors.Join(faults...)
}

// isPrintable reports whether s is non-empty and consists only of visible ASCII characters and spaces.
func isPrintable(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' })
}
