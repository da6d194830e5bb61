package identity

import "testing"

func TestRoleRuleConfinesItsWildcardToOneTenant(t *testing.T) {
	for sub, valid := range map[string]bool{
		"":                             false,
		"*":                            false,
		"//*":                          false,
		"job":                          true,
		"repo:*":                       false,
		"repo:acme*":                   false,
		"repo:acme/*":                  true,
		"repo:acme/site:ref:refs/v*":   true,
		"project_path:acme/*":          true,
		"https://*":                    false,
		"https://ci.example*":          false,
		"https://ci.example/*":         true,
		"spiffe://example.org/*":       true,
		"system:serviceaccount:*":      false,
		"system:serviceaccount:prod*":  false,
		"system:serviceaccount:prod:*": true,
	} {
		rule := TrustRule{Issuer: "https://id.example", Claims: map[string]string{"sub": sub}}
		if problem := rule.findProblem(KindRole); (problem == "") != valid {
			t.Errorf("sub=%s: got the problem %q, want valid: %v", sub, problem, valid)
		}
	}
}
