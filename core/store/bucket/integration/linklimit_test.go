package integration

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/world"
)

func blockHome(ctx context.Context, s *bucket.Store) error {
	b, err := s.ByName(ctx, "home")
	if err != nil {
		return err
	}
	return s.SetPublicAccessBlock(ctx, b, &policy.PublicAccessBlock{RestrictPublicBuckets: true})
}

// A link of 100 years, in a bucket that blocks public access, of an owner who is denied everything except reading,
// works until an operator sets a limit, or saves the block again. Version 0.1 has stored the link and the block.
func TestUpgradeEndsNoLink(t *testing.T) {
	w, err := world.New(world.DefaultOptions(1, netsim.UniformTopology("town", 3, 1, netsim.Path{}, netsim.Path{})))
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}
	o := &identityFixture{testCluster: &testCluster{t: t, World: w}}
	o.must(0, func(ctx context.Context, s *bucket.Store) error {
		_, errUser := s.Identities().CreateIdentity(ctx, identity.Key{
			ID:     anna,
			Policy: policyOf(`"Effect":"Deny","NotAction":["s3:Get*","s3:List*"],"Resource":"*"`),
		})
		b, err := s.Create(ctx, "home", anna)
		return errors.Join(errUser, err, bucket.BlockAllButLinksForTest(ctx, s, b))
	})
	link := o.addCenturyLink()
	const allowed, denied = true, false
	expectLink := func(wantAllowed bool) {
		t.Helper()
		o.run(time.Second)
		o.must(2, func(ctx context.Context, s *bucket.Store) (err error) {
			o.home, err = s.ByName(ctx, "home")
			return err
		})
		if d := o.decide(link, o.home, readHome); d.Allowed != wantAllowed {
			t.Errorf("the link got %+v", d)
		}
	}
	call := func(method, path, body string, status int) string {
		t.Helper()
		resp := httptest.NewRecorder()
		err := w.ServeAdmin(w.Machines[0], resp, httptest.NewRequest(method, "/v1/"+path, strings.NewReader(body)))
		if err != nil || resp.Code != status {
			t.Errorf("%s %s: %d %s, %v", path, body, resp.Code, resp.Body, err)
		}
		return resp.Body.String()
	}
	const century = `{"bucket":"home","valid_seconds":3153600000}`

	expectLink(allowed)
	call("POST", "share-links", century, http.StatusOK)

	// A limit refuses new links that exceed it, and ends an existing link once that is older than the limit.
	call("PUT", "share-limits", `{"max_lifetime_seconds":3600}`, http.StatusOK)
	expectLink(allowed)
	call("POST", "share-links", century, http.StatusBadRequest)
	o.run(10 * time.Second)
	call("PUT", "share-limits", `{"max_lifetime_seconds":10}`, http.StatusOK)
	expectLink(denied)
	call("PUT", "share-limits", `{"max_lifetime_seconds":0}`, http.StatusOK)
	expectLink(allowed)
	o.must(0, blockHome)
	expectLink(denied)
	call("POST", "share-links", century, http.StatusForbidden)
}
