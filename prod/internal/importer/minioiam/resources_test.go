package minioiam

import (
	"cmp"
	"os"
	"strings"
	"testing"
	"time"

	"granary/core/s3/policy"
)

// isAllowed reports whether a policy lets the user anna list BUCKET, or download BUCKET/KEY.
func isAllowed(document, resource string) bool {
	r := policy.Request{Key: "user/anna", Action: "s3:ListBucket"}
	r.Bucket, r.Object, _ = strings.Cut(resource, "/")
	if r.Object != "" {
		r.Action = "s3:GetObject"
	}
	effect, _ := policy.ParseIdentityOrDenyAll(document).Evaluate(&r)
	return effect == policy.Allow
}

// TestResourcesKeepTheirMeaning compares the converted policies of groups, users and service accounts with the answers
// of a real MinIO, which testdata/decisions.py has recorded.
func TestResourcesKeepTheirMeaning(t *testing.T) {
	recorded, err := os.ReadFile("testdata/decisions.txt")
	if err != nil {
		t.Fatal(err)
	}
	requests, decisions, _ := strings.Cut(string(recorded), "\n")
	if decisions == "" {
		t.Fatal("no decisions are recorded")
	}

	for line := range strings.Lines(decisions) {
		answers, statements, _ := strings.Cut(strings.TrimSpace(line), " ")
		plan, err := Convert(newExport(t, statements), time.Time{})
		if err != nil || len(plan.Omitted) > 0 {
			t.Fatalf("%s: %+v, %v", statements, plan, err)
		}

		for _, entry := range plan.Entries {
			converted := cmp.Or(entry.Policy, entry.Limit)
			if entry.ID == "anna" {
				continue // the user's own key has no policy
			}
			for i, request := range strings.Fields(requests) {
				if inMinIO, here := answers[i] == '+', isAllowed(converted, request); here != inMinIO {
					t.Errorf("%s has access to %s: %t, unlike in MinIO, under %s", entry.ID, request, here, converted)
				}
			}
		}
	}
}

func TestVariablesThatMinIODoesNotExpandAreRefused(t *testing.T) {
	for _, variable := range []string{"${AWS:UserName}", "${*}", "${?}", "${$}"} {
		statement := `{"Effect":"Allow","Action":["s3:*"],"Resource":["arn:aws:s3:::home/` + variable + `"]}`
		plan, err := Convert(newExport(t, statement), time.Time{})
		if err != nil || len(plan.Entries) > 0 || !strings.Contains(plan.Omitted[0].Reason, variable) {
			t.Errorf("%s: %+v, %v", variable, plan, err)
		}
	}
}
