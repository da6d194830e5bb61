package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/s3/policy"
	"granary/core/store/bucket"
)

// Every node sees a bucket policy and a public access block being set, replaced and removed. A policy that
// names an unknown key is rejected, as is a public policy when public policies are blocked.
func TestPolicy(t *testing.T) {
	w := newTestCluster(t, 11)
	b, err := w.create(0, "photos", "me")
	if err != nil {
		t.Fatal(err)
	}
	parse := func(principal string) *policy.Policy {
		p, err := policy.Parse("photos", `{"Statement":{"Effect":"Allow","Principal":`+principal+
			`,"Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*"}}`)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	public := parse(`"*"`)
	set := func(p *policy.Policy) error {
		return w.on(0, func(ctx context.Context, s *bucket.Store) error { return s.SetPolicy(ctx, b, p) })
	}
	block := func(block *policy.PublicAccessBlock) {
		t.Helper()
		err := w.on(1, func(ctx context.Context, s *bucket.Store) error {
			return s.SetPublicAccessBlock(ctx, b, block)
		})
		if err != nil {
			t.Fatal(err)
		}
		w.run(time.Second)
		if b, err = w.find(0, "photos"); err != nil {
			t.Fatal(err)
		}
	}
	stranger := policy.Request{Action: "s3:GetObject", Object: "a"}
	const allowed, denied = true, false
	expectStranger := func(when string, wantAllowed bool) {
		t.Helper()
		w.run(time.Second)
		for i := range 3 {
			got, err := w.find(i, "photos")
			if d := got.Decide(callerOf(stranger.Key), stranger); err != nil || d.Allowed != wantAllowed {
				t.Errorf("%s, node %d: %+v, %v", when, i, d, err)
			}
		}
	}

	// A public policy opens the bucket on every node.
	expectStranger("at first", denied)
	if err := set(public); err != nil {
		t.Fatal(err)
	}
	expectStranger("public", allowed)

	// A public access block overrides that policy, and refuses a new one.
	block(&policy.PublicAccessBlock{RestrictPublicBuckets: true, BlockPublicPolicy: true})
	expectStranger("restricted", denied)
	if err := set(public); !errors.Is(err, bucket.ErrPublicBlocked) {
		t.Errorf("blocked: %v", err)
	}

	// A block without any flag is stored, but has no effect.
	block(&policy.PublicAccessBlock{})
	if b.PublicAccessBlock == nil {
		t.Error("a block of nothing is none")
	}
	expectStranger("a block of nothing", allowed)
	block(nil)
	if b.PublicAccessBlock != nil {
		t.Errorf("a block that was taken away: %+v", b.PublicAccessBlock)
	}
	if err := set(parse(`{"AWS":"GKNOBODY"}`)); !errors.Is(err, policy.ErrMalformed) {
		t.Errorf("an unknown key: %v", err)
	}
	if err := set(nil); err != nil {
		t.Fatal(err)
	}
	expectStranger("taken away", denied)
}

// A policy cannot deny an owner the management of the policy itself, but it can deny other actions that a
// grant allows.
func TestDecide(t *testing.T) {
	denial, err := policy.Parse("b",
		`{"Statement":{"Sid":"none","Effect":"Deny","Principal":"*","Action":"s3:*",`+
			`"Resource":["arn:aws:s3:::b","arn:aws:s3:::b/*"]}}`)
	if err != nil {
		t.Fatal(err)
	}
	b := bucket.Bucket{
		Name: "b",
		Grants: []bucket.Grant{{Key: "GK1", Read: true, Owner: true}, {
			Key:  "GK2",
			Read: true,
		}},
	}
	for _, tt := range []struct {
		key    string
		action policy.Action
		policy *policy.Policy
		want   bucket.AccessDecision
	}{
		{
			key:    "GK2",
			action: "s3:GetObject",
			want:   bucket.AccessDecision{Allowed: true, Rule: "the read permission of key GK2"},
		},
		{
			key:    "GK2",
			action: "s3:GetObject",
			policy: denial,
			want:   bucket.AccessDecision{ExplicitDeny: true, Rule: "statement 1 (none) of the policy denies it"},
		},
		{
			key:    "GK2",
			action: "s3:PutObject",
			want:   bucket.AccessDecision{Rule: "no grant and no statement of the policy allows it"},
		},
		{
			key:    "GK1",
			action: "s3:DeleteBucket",
			policy: denial,
			want:   bucket.AccessDecision{ExplicitDeny: true, Rule: "statement 1 (none) of the policy denies it"},
		},
		{
			key:    "GK1",
			action: "s3:PutBucketPolicy",
			policy: denial,
			want: bucket.AccessDecision{
				Allowed: true,
				Rule:    "the owner permission, which always allows managing the policy",
			},
		},
		{
			key:    "GK2",
			action: "s3:PutBucketPolicy",
			policy: denial,
			want:   bucket.AccessDecision{ExplicitDeny: true, Rule: "statement 1 (none) of the policy denies it"},
		},
		{
			key:    "GK1",
			action: "s3:CreateBucket",
			want: bucket.AccessDecision{
				Rule: "key GK1 lacks the create-buckets permission, and no identity policy allows it"},
		},
		{
			key:    "GK1",
			action: "s3:Unknown",
			want:   bucket.AccessDecision{Rule: "s3:Unknown is not a bucket or object action"},
		},
	} {
		b.Policy = tt.policy
		if got := b.Decide(callerOf(tt.key), policy.Request{Action: tt.action, Object: "a"}); got != tt.want {
			t.Errorf("%s %s: %+v, want %+v", tt.key, tt.action, got, tt.want)
		}
	}
}

// Statements with a wildcard principal never allow owner actions, and allow no action under
// RestrictPublicBuckets, whether or not the request is signed. Statements that name the key still apply.
func TestWildcardPrincipal(t *testing.T) {
	const resources = `"Resource":["arn:aws:s3:::b","arn:aws:s3:::b/*"]`
	p, err := policy.Parse("b", `{"Statement":[
		{"Effect":"Allow","Principal":"*","Action":"s3:*",`+resources+`},
		{"Effect":"Allow","Principal":{"AWS":"named"},"Action":"s3:*",`+resources+`}]}`)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		key            string
		action         policy.Action
		restrict, want bool
	}{
		{key: "stranger", action: "s3:GetObject", want: true},
		{key: "stranger", action: "s3:GetObject", restrict: true, want: false},
		{key: "", action: "s3:GetObject", restrict: true, want: false},
		{key: "reader", action: "s3:GetObject", restrict: true, want: true},
		{key: "reader", action: "s3:PutObject", restrict: true, want: false},
		{key: "named", action: "s3:GetObject", restrict: true, want: true},
		{key: "", action: "s3:PutBucketPolicy", want: false},
		{key: "stranger", action: "s3:PutBucketPolicy", want: false},
		{key: "stranger", action: "s3:BypassGovernanceRetention", want: false},
		{key: "reader", action: "s3:DeleteBucket", want: false},
		{key: "named", action: "s3:PutBucketPolicy", want: true},
	} {
		b := bucket.Bucket{
			Name:              "b",
			Policy:            p,
			Grants:            []bucket.Grant{{Key: "reader", Read: true}},
			PublicAccessBlock: &policy.PublicAccessBlock{RestrictPublicBuckets: tt.restrict},
		}
		if got := b.Decide(callerOf(tt.key), policy.Request{Action: tt.action}); got.Allowed != tt.want {
			t.Errorf("%+v: %+v", tt, got)
		}
	}
}
